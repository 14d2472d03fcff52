//! The HTTP client for outside servers: identity providers, certificate authorities, object stores, webhooks and
//! collectors. Redirects are not followed, and response sizes are bounded. The caller bounds the time. `outbound` makes
//! the connections, and applies `HTTPS_PROXY` and the link-local check.
//!
//! A server may close an idle connection while a request is on its way, and the client cannot tell whether the request
//! was processed. So only requests that are safe to repeat use pooled connections. Any other gets a new connection.

use crate::outbound::{self, OutboundStream, with_causes};
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::body::{Body, Incoming};
use hyper_util::{
    client::legacy::{self, Client},
    rt::{TokioExecutor, TokioIo, TokioTimer},
};
use parking_lot::Mutex;
use resources::{compile::CompiledTarget, document::Target, team::TeamTargets};
use std::{
    collections::HashMap,
    error::Error,
    io,
    sync::Arc,
    task::{Context, Poll},
    time::{Duration, UNIX_EPOCH},
};
use tokio::time::timeout;

/// How long an unused connection stays open. Servers and load balancers commonly close theirs after 60 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum unused connections to one server.
const IDLE_CONNECTIONS_MAX: usize = 32;
/// Maximum servers with a pool. Responses name further URLs, so the configuration does not bound them.
const SERVERS_MAX: usize = 64;

/// The media type of a form.
pub(crate) const FORM: &str = "application/x-www-form-urlencoded";

/// Why a request failed. No message contains the URL's path or query, which may be secret.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HttpError {
    /// The URL or a header is malformed.
    #[error("invalid URL or header: {0}")]
    Request(#[from] http::Error),
    /// The URL does not name a server, or the CA certificate is unusable.
    #[error("{0}")]
    Target(String),
    /// No connection was established, so nothing was sent.
    #[error("{}", with_causes(.0.source().unwrap_or(.0)))]
    Connect(legacy::Error),
    /// The connection failed, and the server may have processed the request.
    #[error("{}", with_causes(&**.0))]
    Interrupted(Box<dyn Error + Send + Sync>),
    /// The response body exceeds this many bytes.
    #[error("the response is too large (maximum {0} bytes)")]
    TooLarge(usize),
    /// The response is a redirect.
    #[error("the response is {0}: redirects are not followed, so configure the final URL")]
    Redirect(StatusCode),
    /// The response has another status that is not 2xx.
    #[error("the response is {0}")]
    Status(StatusCode),
}

/// A request extension that marks a `POST` as safe to repeat.
#[derive(Clone, Copy)]
pub(crate) struct Repeatable;

/// A server's origin, and the CA certificate that it is verified with.
type ServerKey = (String, Option<String>);

/// Sends requests to any server. Clones share their connections.
#[derive(Clone, Debug)]
pub(crate) struct OutboundClient {
    link_local: bool,
    /// The servers that it may reach, if it acts for a team.
    team: Option<Arc<TeamTargets>>,
    servers: Arc<Mutex<HashMap<ServerKey, ServerClient>>>,
}

/// Sends requests to one server. Only the path and query of a request's URL are used. Clones share their connections.
#[derive(Clone, Debug)]
pub(crate) struct ServerClient {
    connector: ServerConnector,
    pool: Client<ServerConnector, Full<Bytes>>,
}

#[derive(Clone, Debug)]
struct ServerConnector {
    target: Arc<CompiledTarget>,
    link_local: bool,
}

impl OutboundClient {
    /// `link_local` if this node's settings allow servers at link-local addresses.
    pub(crate) fn new(link_local: bool) -> Self {
        Self { link_local, team: None, servers: Arc::default() }
    }

    /// The client for a resource. One for a team reaches only the team's targets, and shares no connection with `self`.
    pub(crate) fn within(&self, team: Option<TeamTargets>) -> Self {
        team.map_or_else(|| self.clone(), |team| Self { team: Some(Arc::new(team)), ..Self::new(self.link_local) })
    }

    /// Like [`ServerClient::send`], to the server in the request's URL. `ca` replaces the system's CA certificates.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        ca: Option<&str>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        self.server(request.uri(), ca)?.send(request, bytes_max).await
    }

    /// Like [`ServerClient::open`], to the server in the request's URL.
    pub(crate) async fn open(&self, request: Request<Full<Bytes>>) -> Result<Response<Incoming>, HttpError> {
        self.server(request.uri(), None)?.open(request).await
    }

    fn server(&self, url: &Uri, ca: Option<&str>) -> Result<ServerClient, HttpError> {
        let target = Target::of(url).map_err(HttpError::Target)?;
        let key = (target.to_string(), ca.map(str::to_owned));
        if let Some(server) = self.servers.lock().get(&key) {
            return Ok(server.clone());
        }
        let target = CompiledTarget::with_ca(&target, ca).map_err(HttpError::Target)?.within(self.team.as_ref());
        let mut servers = self.servers.lock();
        if servers.len() >= SERVERS_MAX {
            servers.clear();
        }
        Ok(servers.entry(key).or_insert_with(|| ServerClient::new(target, self.link_local)).clone())
    }
}

impl ServerClient {
    /// `link_local` if the server may be at a link-local address.
    pub(crate) fn new(target: CompiledTarget, link_local: bool) -> Self {
        let connector = ServerConnector { target: Arc::new(target), link_local };
        let pool = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(IDLE_CONNECTIONS_MAX)
            .build(connector.clone());
        Self { connector, pool }
    }

    /// Sends a request and reads the whole response, whatever its status.
    pub(crate) async fn send(
        &self,
        request: Request<Full<Bytes>>,
        bytes_max: usize,
    ) -> Result<Response<Bytes>, HttpError> {
        let response = if request.method().is_safe() || request.extensions().get::<Repeatable>().is_some() {
            match self.pool.request(self.addressed(request.clone())?).await.map_err(HttpError::from) {
                Err(HttpError::Interrupted(_)) => self.open(request).await,
                response => response,
            }
        } else {
            self.open(request).await
        };
        let (head, body) = response?.into_parts();
        match Limited::new(body, bytes_max).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge(bytes_max)),
            Err(error) => Err(HttpError::Interrupted(error)),
        }
    }

    /// Sends a request of any size once, over a new connection. The caller bounds the response body.
    pub(crate) async fn open<B>(&self, request: Request<B>) -> Result<Response<Incoming>, HttpError>
    where
        B: Body<Data = Bytes> + Send + Unpin + 'static,
        B::Error: Into<Box<dyn Error + Send + Sync>>,
    {
        let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(self.connector.clone());
        Ok(client.request(self.addressed(request)?).await?)
    }

    /// Adds the default headers, and gives the URL the origin by which the pool finds its connections.
    fn addressed<B>(&self, mut request: Request<B>) -> Result<Request<B>, HttpError> {
        let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
        *request.uri_mut() = Uri::builder().scheme("http").authority("server").path_and_query(path).build()?;
        request.headers_mut().entry(header::HOST).or_insert_with(|| self.connector.target.authority.clone());
        request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static("quorate"));
        Ok(request)
    }
}

impl tower::Service<Uri> for ServerConnector {
    type Response = TokioIo<Box<dyn OutboundStream>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let Self { target, link_local } = self.clone();
        // The pool finishes a connection in the background, after the request's own timeout has ended.
        Box::pin(async move { timeout(IDLE_TIMEOUT, outbound::connect(&target, link_local)).await? })
    }
}

impl HttpError {
    /// Fails unless the status is 2xx.
    pub(crate) fn check(status: StatusCode) -> Result<(), Self> {
        match status {
            status if status.is_success() => Ok(()),
            status if status.is_redirection() => Err(Self::Redirect(status)),
            status => Err(Self::Status(status)),
        }
    }
}

impl From<legacy::Error> for HttpError {
    fn from(error: legacy::Error) -> Self {
        if error.is_connect() { Self::Connect(error) } else { Self::Interrupted(error.into()) }
    }
}

/// The body of a response whose status is 2xx.
pub(crate) fn success(response: Response<Bytes>) -> Result<Bytes, HttpError> {
    HttpError::check(response.status()).map(|()| response.into_body())
}

/// The delay that a `Retry-After` header asks for, as seconds or as a date. `now` is the time since 1970.
pub(crate) fn retry_after(value: &HeaderValue, now: Duration) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    text.parse()
        .map(Duration::from_secs)
        .ok()
        .or_else(|| Some(httpdate::parse_http_date(text).ok()?.duration_since(UNIX_EPOCH).ok()?.saturating_sub(now)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::{server::conn::http1, service::service_fn};
    use tokio::net::TcpListener;

    /// A server that logs each request with the number of its connection. It closes the connection without a response
    /// on `/drop`, and on `/stale` if the connection is the first.
    async fn server() -> (String, Arc<Mutex<Vec<String>>>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (url, log) = (format!("http://{}", listener.local_addr().unwrap()), Arc::new(Mutex::new(Vec::new())));
        let shared = Arc::clone(&log);
        tokio::spawn(async move {
            for number in 1..100 {
                let (stream, log) = (listener.accept().await.unwrap().0, Arc::clone(&shared));
                let respond = service_fn(move |request: Request<Incoming>| {
                    log.lock().push(format!("{number} {} {}", request.method(), request.uri()));
                    let response = Response::builder().header(header::LOCATION, "/");
                    std::future::ready(match (request.uri().path(), number) {
                        ("/drop", _) | ("/stale", 1) => Err("closed"),
                        ("/moved", _) => Ok(response.status(302).body(Full::<Bytes>::default()).unwrap()),
                        _ => Ok(response.body(Full::from("body")).unwrap()),
                    })
                });
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), respond));
            }
        });
        (url, log)
    }

    async fn send(client: &OutboundClient, method: &str, url: String, bytes_max: usize) -> Result<Bytes, HttpError> {
        let request = Request::builder().method(method).uri(url).body(Full::default())?;
        client.send(request, None, bytes_max).await.and_then(success)
    }

    #[tokio::test]
    async fn only_safe_requests_reuse_a_connection_and_are_repeated() {
        let ((url, log), client) = (server().await, OutboundClient::new(false));
        assert_eq!(send(&client, "GET", format!("{url}?a"), 4).await.unwrap(), "body");
        let dropped = send(&client, "POST", format!("{url}/drop"), 4).await;
        assert!(matches!(dropped, Err(HttpError::Interrupted(_))), "{dropped:?}");
        assert_eq!(send(&client, "GET", format!("{url}/stale"), 4).await.unwrap(), "body");
        assert_eq!(*log.lock(), ["1 GET /?a", "2 POST /drop", "1 GET /stale", "3 GET /stale"]);
    }

    #[tokio::test]
    async fn redirects_and_large_responses_are_errors() {
        let ((url, log), client) = (server().await, OutboundClient::new(false));
        assert!(matches!(send(&client, "GET", format!("{url}/moved"), 4).await, Err(HttpError::Redirect(_))));
        assert!(matches!(send(&client, "GET", url, 3).await, Err(HttpError::TooLarge(3))));
        assert_eq!(log.lock().len(), 2);
    }
}
