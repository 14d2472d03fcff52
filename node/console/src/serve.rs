//! The console's listener: HTTP/1.1, over TLS unless it is bound to loopback. Checks the session before any page is
//! rendered.

use crate::{
    Browser, BrowserAction, Console, ConsoleState,
    api::{Api, ApiFailure},
    layout,
    pages::{self, Visit},
    request::{BadRequest, PageRequest, session},
    respond::{PageResponse, asset, page, see_other},
    sessions::SESSION_LIFE,
};
use connections::{
    ClientKey, ConnectionLimiter, ConnectionMeter, ConnectionPhase, ConnectionState, FIRST_BYTES_TIMEOUT,
};
use http::{Method, Request, StatusCode};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::ServerConfig;
use std::{
    convert::Infallible,
    fmt, io,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_rustls::TlsAcceptor;

/// Maximum concurrent connections. A browser opens six, and there are few operators.
const CONNECTIONS_MAX: usize = 256;
/// Maximum connections from one address, which many operators may share.
const CONNECTIONS_PER_ADDRESS_MAX: usize = 64;
/// How long a browser may take to send the request headers.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a handshake may take.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Total timeout for a request, including its body and a write's fence.
const REQUEST_TIMEOUT: Duration = crate::api::WRITE_TIMEOUT.saturating_add(Duration::from_secs(10));
/// The header with which `console.js` marks its polling.
const REFRESH: &str = "quorate-refresh";

/// The console's TLS configuration. Clones share it, so certificates can be replaced at runtime.
#[derive(Clone)]
pub struct ConsoleTls(Arc<Mutex<Arc<ServerConfig>>>);

impl ConsoleTls {
    /// Wraps the initial TLS configuration.
    #[must_use]
    pub fn new(config: Arc<ServerConfig>) -> Self {
        Self(Arc::new(Mutex::new(config)))
    }

    /// Replaces the TLS configuration for new connections.
    pub fn replace(&self, config: Arc<ServerConfig>) {
        *self.0.lock() = config;
    }
}

impl fmt::Debug for ConsoleTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ConsoleTls")
    }
}

/// Accepts connections until the task is aborted.
pub(crate) async fn serve(listener: TcpListener, tls: Option<ConsoleTls>, console: Console) {
    let limiter =
        ConnectionLimiter::new(connections::FileBudget::current().fit(CONNECTIONS_MAX), CONNECTIONS_PER_ADDRESS_MAX);
    let meter = ConnectionMeter::new("console", reasons::Reason::Connections);
    // The cookie name includes the port: browsers do not separate cookies by port, and the nodes of `quorate dev` share
    // an address.
    let port = listener.local_addr().map_or(0, |address| address.port());
    let origin = Arc::new(ConsoleOrigin::new(tls.is_some(), port));
    loop {
        let (stream, client) = match listener.accept().await {
            Ok((stream, peer)) => (stream, ClientKey::at(peer.ip())),
            Err(error) => {
                tracing::warn!(%error, "the console could not accept a connection");
                limiter.make_room(None);
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        let state = Arc::<ConnectionState>::default();
        let Some(permit) = limiter.admit(Some(client), &state, &meter) else { continue };
        let (console, origin, tls) = (console.clone(), Arc::clone(&origin), tls.clone());
        tokio::spawn(async move {
            tokio::select! {
                // Connection errors, such as a browser disconnecting, are ignored.
                _ = serve_connection(stream, tls, &state, &console, &origin) => {}
                () = state.ended() => {}
            }
            drop(permit);
        });
    }
}

async fn serve_connection(
    stream: TcpStream,
    tls: Option<ConsoleTls>,
    state: &ConnectionState,
    console: &Console,
    origin: &ConsoleOrigin,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let address = stream.peer_addr()?;
    let Some(tls) = tls else { return speak(stream, address, state, console, origin).await };
    timeout(FIRST_BYTES_TIMEOUT, stream.readable()).await??;
    state.set(ConnectionPhase::Started);
    let config = Arc::clone(&tls.0.lock());
    let stream = timeout(HANDSHAKE_TIMEOUT, TlsAcceptor::from(config).accept(stream)).await??;
    speak(stream, address, state, console, origin).await
}

async fn speak(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    address: SocketAddr,
    state: &ConnectionState,
    console: &Console,
    origin: &ConsoleOrigin,
) -> io::Result<()> {
    let service = service_fn(|request: Request<Incoming>| async move {
        state.set(ConnectionPhase::Active);
        let answered = timeout(REQUEST_TIMEOUT, answer_recorded(request, address, console, origin)).await;
        state.set(ConnectionPhase::Idle);
        Ok::<_, Infallible>(answered.unwrap_or_else(|_| {
            let late = ApiFailure::new(StatusCode::GATEWAY_TIMEOUT, "The request timed out", "The outcome is unknown.");
            page(late.status, layout::outside(&late.to_html()))
        }))
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEADER_TIMEOUT)
        .serve_connection(TokioIo::new(stream), service);
    connection.await.map_err(io::Error::other)
}

/// The scheme and cookie name that browsers use for this console.
struct ConsoleOrigin {
    scheme: &'static str,
    cookie: String,
}

impl ConsoleOrigin {
    fn new(has_tls: bool, port: u16) -> Self {
        // With this prefix, browsers accept the cookie only over TLS and only from this host.
        let (scheme, prefix) = if has_tls { ("https", "__Host-") } else { ("http", "") };
        Self { scheme, cookie: format!("{prefix}quorate-{port}") }
    }

    fn set_cookie(&self, token: &str, life: Duration) -> String {
        let secure = if self.scheme == "https" { "; Secure" } else { "" };
        format!("{}={token}; Path=/; Max-Age={}; HttpOnly; SameSite=Strict{secure}", self.cookie, life.as_secs())
    }
}

/// Responds, and tells the admin log. Assets are left out, and [`sign_in`] keeps its own record.
async fn answer_recorded(
    request: Request<Incoming>,
    address: SocketAddr,
    Console(console): &Console,
    origin: &ConsoleOrigin,
) -> PageResponse {
    let is_post = request.method() == Method::POST;
    let browser = Browser { address, is_refresh: !is_post && request.headers().contains_key(REFRESH) };
    let action = match request.uri().path() {
        "/sign-in" => None,
        "/sign-out" if is_post => Some(BrowserAction::CloseSession),
        path => asset(path, None).is_none().then_some(BrowserAction::Page(path)),
    };
    let end = action.map(|action| {
        let token = session(request.headers(), &origin.cookie);
        let proof = token.and_then(|token| console.sessions.proof(&token, Instant::now()));
        console.host.record(action, browser, proof.as_ref())
    });
    let response = answer(request, browser, console, origin).await;
    if let Some(end) = end {
        end(response.status());
    }
    response
}

async fn answer(
    request: Request<Incoming>,
    browser: Browser,
    console: &Arc<ConsoleState>,
    origin: &ConsoleOrigin,
) -> PageResponse {
    let is_known = |token: &str| console.sessions.proof(token, Instant::now()).is_some();
    let request = match PageRequest::read(request, origin.scheme, &origin.cookie, is_known).await {
        Ok(request) => request,
        Err(bad) => {
            let trouble = refused(bad);
            return page(trouble.status, layout::outside(&trouble.to_html()));
        }
    };
    if let Some(asset) = asset(&request.path, request.etag.as_deref()) {
        return asset;
    }
    if request.path == "/sign-in" {
        return sign_in(console, &request, browser, origin);
    }
    let Some(token) = &request.session else { return sign_in_page(console, StatusCode::UNAUTHORIZED, "") };
    if request.path == "/sign-out" && request.is_post {
        console.sessions.sign_out(token);
        return see_other("/sign-in", Some(&origin.set_cookie("", Duration::ZERO)));
    }
    let Some(mut proof) = console.sessions.proof(token, Instant::now()) else {
        return sign_in_page(console, StatusCode::UNAUTHORIZED, "You are signed out.");
    };
    let operator = match console.host.operator(&proof) {
        Ok(operator) => operator,
        Err(why) => {
            // This certificate can never regain access, so drop the session.
            console.sessions.sign_out(token);
            return sign_in_page(console, StatusCode::UNAUTHORIZED, &format!("You are signed out: {why}."));
        }
    };
    proof.0.insert(browser);
    let visit = Visit {
        console: Arc::clone(console),
        here: console.host.here(),
        admin: Api::new(console.services.clone(), proof, &operator),
        operator,
        path: request.path.clone(),
        fields: request.fields,
        is_form: request.is_post,
    };
    pages::answer(visit, &request.path).await
}

fn refused(bad: BadRequest) -> ApiFailure {
    match bad {
        BadRequest::Method => {
            ApiFailure::new(StatusCode::METHOD_NOT_ALLOWED, "Method not allowed", "Only pages and forms are served.")
        }
        BadRequest::Body => ApiFailure::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            "The form is too large",
            "Apply large resource files with quoratectl apply -f FILE.",
        ),
        BadRequest::CrossSite => ApiFailure::new(
            StatusCode::FORBIDDEN,
            "Rejected: this request did not come from the console",
            "A page of another site sent this request, and nothing was done. If it was you, open the console and try again there.",
        ),
    }
}

fn sign_in(console: &ConsoleState, request: &PageRequest, browser: Browser, origin: &ConsoleOrigin) -> PageResponse {
    if !request.is_post {
        return sign_in_page(console, StatusCode::OK, "");
    }
    let token = console.sessions.sign_in(request.fields.get("code"), Instant::now());
    let proof = token.as_ref().and_then(|token| console.sessions.proof(token, Instant::now()));
    let end = console.host.record(BrowserAction::OpenSession, browser, proof.as_ref());
    end(if token.is_some() { StatusCode::OK } else { StatusCode::UNAUTHORIZED });
    match token {
        Some(token) => see_other("/", Some(&origin.set_cookie(&token, SESSION_LIFE))),
        None => sign_in_page(
            console,
            StatusCode::FORBIDDEN,
            "This code is not valid. A code works once, within a minute, on the node that issued it.",
        ),
    }
}

fn sign_in_page(console: &ConsoleState, status: StatusCode, notice: &str) -> PageResponse {
    page(status, layout::sign_in(&console.host.here().name, notice))
}
