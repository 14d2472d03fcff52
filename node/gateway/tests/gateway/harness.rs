//! Shared test helpers: a single-node cluster that applies commands, upstreams, and small clients.

use access::credential::Credential;
use allowances::{AllowanceCaps, Allowances, Lease, RefreshSettings};
use bytes::Bytes;
use clock::SystemClock;
use futures::future::BoxFuture;
use gateway::{AccessLogTarget, ClientCaps, GatewayHandle, GatewayOptions};
use http::{HeaderMap, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, combinators::BoxBody};
use hyper::{body::Incoming, client::conn, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use machine::{
    At, Command, Name, Outcome, Proposal, RequestId, State, Tick, View, Wall,
    command::{Actor, Initialize, Precondition},
    key::KeyId,
    member::{MemberSpec, NodeId},
    settings::Settings as ClusterSettings,
};
use resources::{ChangePlan, compile::IntrospectionServer, document::SecretReference};
use std::{
    convert::Infallible,
    future::Future,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};
use zeroize::Zeroizing;

/// The timeout for every wait. Longer than anything takes on a busy machine.
pub const PATIENCE: Duration = Duration::from_secs(30);

pub type AnyBody = BoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

pub fn full(text: impl Into<Bytes>) -> AnyBody {
    Full::new(text.into()).map_err(|never: Infallible| match never {}).boxed()
}

/// An address that refuses connections until a test listens on it. Its port stays bound, so the kernel gives it to no
/// other test.
pub fn refusing_address() -> SocketAddr {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    Box::leak(Box::new(socket)).local_addr().unwrap()
}

/// Awaits a future. Panics after 30 s.
pub async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("{what} did not come"))
}

/// Polls until a condition holds. Panics after 30 s.
pub async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    soon(what, async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

pub struct TestClock {
    pub wall_ms: AtomicU64,
    /// The boot clock after [`Self::slow_down`], and 0 before.
    slow_us: AtomicU64,
}

#[allow(dead_code, reason = "benchmarks keep the real clock")]
impl TestClock {
    /// From now on, the boot clock advances by a microsecond each time it is read.
    pub fn slow_down(&self) {
        self.slow_us.store(SystemClock.boot_us(), Ordering::SeqCst);
    }

    /// Advances the slowed boot clock.
    pub fn skip_seconds(&self, seconds: u64) {
        assert_ne!(self.slow_us.fetch_add(seconds * 1_000_000, Ordering::SeqCst), 0);
    }
}

impl gateway::GatewayClock for TestClock {
    fn boot_us(&self) -> u64 {
        match self.slow_us.load(Ordering::SeqCst) {
            0 => SystemClock.boot_us(),
            _ => self.slow_us.fetch_add(1, Ordering::SeqCst),
        }
    }
    fn time(&self) -> At {
        At { tick: Tick(42), wall: Wall(self.wall_ms.load(Ordering::SeqCst)) }
    }
}

/// A single-node cluster and its gateway.
pub struct Cluster {
    pub state: State,
    pub index: u64,
    pub gateway: GatewayHandle,
    pub clock: Arc<TestClock>,
}

pub const NOW_MS: u64 = 1_800_000_000_000;

pub fn settings() -> GatewayOptions {
    GatewayOptions {
        plain: Some("127.0.0.1:0".parse().unwrap()),
        tls: None,
        decisions: None,
        listeners: Some(gateway::ListenerOptions { address: [127, 0, 0, 1].into(), reserved: Vec::new(), tls: None }),
        workers: 2,
        drain_delay: Duration::from_secs(5),
        trusted_proxies: Vec::new(),
        trusted_headers: gateway::TrustedHeaders::default(),
        proxy_protocol: false,
        https_redirect: None,
        names_node: true,
        link_local_upstreams: false,
        node_ports: Arc::default(),
        dns_servers: Vec::new(),
        firewall: None,
        habits_after: Duration::from_secs(86_400),
        consumer_metrics_max: 0,
        access_log: AccessLogTarget::Off,
        access_log_fields: gateway::AccessLogFields::default(),
        access_log_writer: gateway::LogWriterOptions::new("0123456789abcdef"),
        traces: None,
        caps: ClientCaps::default(),
        lease: Arc::new(Lease::until(u64::MAX)),
        allowances: allowances(7, AllowanceCaps::default()),
        key_notice: Duration::from_secs(14 * 86_400),
        unknown_key: Arc::default(),
        introspector: Arc::new(NoIssuer),
        secrets: Arc::new(Secrets),
    }
}

/// A secret source in which each environment variable's value is its own name. Other references fail.
#[derive(Debug)]
pub struct Secrets;

impl gateway::SecretSource for Secrets {
    fn value(&self, _: &machine::Registry, reference: &SecretReference) -> Result<Zeroizing<Vec<u8>>, String> {
        match reference {
            SecretReference::Environment(name) => Ok(Zeroizing::new(name.clone().into_bytes())),
            _ => Err("there is none".to_owned()),
        }
    }
}

/// An introspector whose every call fails.
#[derive(Debug)]
pub struct NoIssuer;

impl gateway::TokenIntrospector for NoIssuer {
    fn ask(
        &self,
        _: Arc<IntrospectionServer>,
        _: Zeroizing<Vec<u8>>,
        _: Zeroizing<String>,
    ) -> BoxFuture<'static, Result<Bytes, String>> {
        Box::pin(async { Err("there is none".to_owned()) })
    }
}

/// How a test node asks for allowances.
pub const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 1_000,
    renew_us: 200_000,
    election_us: 100_000,
    idle_us: 1_000_000,
    patience_us: 1_000_000,
    return_us: 100_000,
    share_idle_us: 300_000_000,
};

/// Creates a node's ledger. The node gets allowances only if a [`crate::bank::Bank`] serves the ledger.
pub fn allowances(node: NodeId, caps: AllowanceCaps) -> Arc<Allowances> {
    Arc::new(Allowances::new(node, 1, PACE, caps, Arc::new(SystemClock)))
}

impl Cluster {
    pub async fn start(resources: &str) -> Self {
        Self::start_with(settings(), resources).await
    }

    pub async fn start_with(settings: GatewayOptions, resources: &str) -> Self {
        let clock = Arc::new(TestClock { wall_ms: AtomicU64::new(NOW_MS), slow_us: AtomicU64::new(0) });
        let gateway = gateway::start(settings, 7, clock.clone(), Arc::new(View::default())).unwrap();
        let mut cluster = Self { state: State::default(), index: 0, gateway, clock };
        let name = |text: &str| Name::new(text).unwrap();
        let member = MemberSpec {
            name: name("n1"),
            address: "127.0.0.1:1".into(),
            gateway_address: String::new(),
            gateway_tls_address: String::new(),
            ops_address: String::new(),
            zone: None,
            version: "0".into(),
            feature_level_max: machine::FEATURE_LEVEL_MAX,
        };
        let initialize = Initialize {
            cluster: [1; 16],
            feature_level: machine::FEATURE_LEVEL_MAX,
            settings: ClusterSettings::default(),
            authority_sha256: [2; 32],
            authority_pem: "pem".into(),
            member,
            public_key: Vec::new(),
            operator: name("root"),
            operator_certificate_sha256: [3; 32],
            operator_not_after: Wall(NOW_MS * 2),
            join_token: machine::token::TokenSpec {
                public_key: [4; 32],
                reply_key: [0; 32],
                learner: false,
                not_after: Wall(NOW_MS * 2),
            },
        };
        cluster.done(Actor::Bootstrap, Command::Initialize(Box::new(initialize))).await;
        cluster.apply(resources).await;
        cluster
    }

    /// Applies a command and publishes the resulting view.
    pub async fn done(&mut self, actor: Actor, command: Command) {
        self.index += 1;
        let now = Wall(self.clock.wall_ms.load(Ordering::SeqCst));
        let request = RequestId { issued: now, random: u128::from(self.index) };
        let at = At { tick: Tick(self.index), wall: now };
        let applied = self.state.apply(self.index, at, &Proposal { request, actor, command });
        assert!(!matches!(applied.outcome, Outcome::Refused(_)), "{applied:?}");
        self.publish().await;
    }

    pub async fn command(&mut self, command: Command) {
        self.done(Actor::Operator(Name::new("root").unwrap()), command).await;
    }

    pub async fn publish(&self) {
        let view = View { index: self.index, at: self.state.at, registry: self.state.registry.clone() };
        self.gateway.publish(Arc::new(view)).await;
    }

    pub async fn apply(&mut self, text: &str) {
        let file = resources::parse("test", text).unwrap_or_else(|places| panic!("{places:#?}"));
        let plan = resources::plan(&self.state.registry, &file, false).unwrap_or_else(|places| panic!("{places:#?}"));
        let ChangePlan { changes, validated_against, .. } = plan;
        self.command(Command::ApplyResources { validated_against, changes }).await;
    }

    pub async fn create_key(&mut self, consumer: &str, not_after: Option<Wall>, scopes: &[&str]) -> Credential {
        let credential = Credential::generate().unwrap();
        self.command(Command::CreateKey {
            id: credential.id(),
            consumer: Name::new(consumer).unwrap(),
            label: None,
            scopes: scopes.iter().map(|scope| machine::key::KeyScope::new(scope).unwrap()).collect(),
            hash: credential.hash(),
            not_after,
        })
        .await;
        credential
    }

    /// Registers a key that was generated elsewhere.
    #[allow(dead_code, reason = "a benchmark compares gateways under one key")]
    pub async fn adopt_key(&mut self, text: &str, consumer: &str) {
        let credential = Credential::parse(text).unwrap();
        self.command(Command::CreateKey {
            id: credential.id(),
            consumer: Name::new(consumer).unwrap(),
            label: None,
            scopes: Default::default(),
            hash: credential.hash(),
            not_after: None,
        })
        .await;
    }

    pub async fn revoke_key(&mut self, id: KeyId) {
        self.command(Command::RevokeKey { id, precondition: Precondition::Any }).await;
    }

    pub async fn pause_key(&mut self, id: KeyId, is_paused: bool) {
        let pause = is_paused.then_some(machine::key::KeyPause::Operator);
        self.command(Command::SetKeyPause { id, pause, precondition: Precondition::Any }).await;
    }

    /// Replaces the scopes of a key, and renames it.
    pub async fn set_scopes(&mut self, id: KeyId, scopes: &[&str]) {
        let scopes = Some(scopes.iter().map(|scope| machine::key::KeyScope::new(scope).unwrap()).collect());
        let label = Some("renamed".to_owned());
        self.command(Command::UpdateKey { id, label, scopes, precondition: Precondition::Any }).await;
    }

    pub fn address(&self) -> SocketAddr {
        self.gateway.addresses().plain.unwrap()
    }
}

/// An HTTP/1.1 server with a handler that the test provides.
pub struct Upstream {
    pub address: SocketAddr,
    /// The number of accepted connections.
    pub accepted: Arc<AtomicUsize>,
}

impl Upstream {
    pub async fn start<F, R>(answer: F) -> Self
    where
        F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
        R: Future<Output = Response<AnyBody>> + Send + 'static,
    {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let accepted = Arc::new(AtomicUsize::new(0));
        let (counter, answer) = (accepted.clone(), Arc::new(answer));
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                counter.fetch_add(1, Ordering::SeqCst);
                tokio::spawn(serve(stream, answer.clone()));
            }
        });
        Self { address, accepted }
    }

    /// Starts an upstream that echoes each request as JSON.
    pub async fn echo() -> Self {
        Self::start(echo).await
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

pub async fn serve<S, F, R>(stream: S, answer: Arc<F>)
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    F: Fn(Request<Incoming>) -> R + Send + Sync + 'static,
    R: Future<Output = Response<AnyBody>> + Send + 'static,
{
    let service = service_fn(move |request| {
        let answer = answer.clone();
        async move { Ok::<_, Infallible>(answer(request).await) }
    });
    let _ = hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
}

/// Responds with the request's method, target, headers and body length, as JSON.
pub async fn echo(request: Request<Incoming>) -> Response<AnyBody> {
    let (parts, body) = request.into_parts();
    let length = body.collect().await.map(|body| body.to_bytes().len()).unwrap_or(usize::MAX);
    let headers: Vec<(String, String)> = parts
        .headers
        .iter()
        .map(|(name, value)| (name.to_string(), String::from_utf8_lossy(value.as_bytes()).into_owned()))
        .collect();
    let json = serde_json::json!({
        "method": parts.method.as_str(), "target": parts.uri.to_string(), "headers": headers, "body_length": length,
    });
    Response::builder().header("content-type", "application/json").body(full(json.to_string())).unwrap()
}

/// A resource file with one upstream `u`, a catch-all route permitted to role `reader`, an open route under `/open/`,
/// and consumer `acme` with that role.
pub fn resources(url: &str) -> String {
    format!(
        "upstreams: {{ u: {{ targets: ['{url}'] }} }}
consumers: {{ acme: {{ roles: [reader] }} }}
routes:
  all: {{ paths: ['/{{*rest}}'], upstream: u }}
  open: {{ paths: ['/open/{{*rest}}'], upstream: u, authenticate: [none] }}
policies:
  readers: permit(principal in Role::\"reader\", action, resource);
"
    )
}

/// A response with its complete body.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Reply {
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }

    /// The status and problem type, such as `403 forbidden`. Asserts that the response is a well-formed problem.
    pub fn problem(&self) -> String {
        assert_eq!(self.headers["content-type"], "application/problem+json", "{self:?}");
        let json = self.json();
        assert_eq!(json["status"], self.status.as_u16());
        assert_eq!(json["request_id"].as_str().unwrap(), self.headers["x-request-id"].to_str().unwrap());
        // The node id is 7, or 8 in tests with a second node.
        assert!(matches!(self.headers["x-quorate-node"].to_str().unwrap(), "7" | "8"));
        format!("{} {}", self.status.as_u16(), json["type"].as_str().unwrap())
    }

    /// A header as an echoing upstream received it.
    pub fn received(&self, name: &str) -> Option<String> {
        let json = self.json();
        let found: Vec<&str> = json["headers"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|pair| pair[0] == name)
            .map(|pair| pair[1].as_str().unwrap())
            .collect();
        (!found.is_empty()).then(|| found.join(" | "))
    }
}

/// A persistent client connection.
pub enum Client {
    Http1(conn::http1::SendRequest<AnyBody>),
    Http2(conn::http2::SendRequest<AnyBody>),
}

impl Client {
    pub async fn connect(address: SocketAddr) -> Self {
        Self::http1(TcpStream::connect(address).await.unwrap()).await
    }

    pub async fn http1<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S) -> Self {
        let (sender, connection) = conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self::Http1(sender)
    }

    pub async fn http2<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(stream: S) -> Self {
        let (sender, connection) = conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self::Http2(sender)
    }

    pub async fn send(&mut self, mut request: Request<AnyBody>) -> Result<Response<Incoming>, hyper::Error> {
        match self {
            Self::Http1(sender) => {
                if !request.headers().contains_key("host") {
                    request.headers_mut().insert("host", "api.test".parse().unwrap());
                }
                sender.ready().await?;
                soon("an answer", sender.send_request(request)).await
            }
            Self::Http2(sender) => {
                if request.uri().authority().is_none() {
                    *request.uri_mut() = format!("http://api.test{}", request.uri()).parse().unwrap();
                }
                sender.ready().await?;
                soon("an answer", sender.send_request(request)).await
            }
        }
    }

    pub async fn ask(&mut self, request: Request<AnyBody>) -> Reply {
        let (parts, body) = self.send(request).await.unwrap().into_parts();
        let body = soon("a body", body.collect()).await.unwrap().to_bytes();
        Reply { status: parts.status, headers: parts.headers, body }
    }

    pub async fn get(&mut self, path: &str, key: &str) -> Reply {
        self.ask(get(path, key)).await
    }
}

pub fn get(path: &str, key: &str) -> Request<AnyBody> {
    let request = Request::builder().uri(path);
    let request = if key.is_empty() { request } else { request.header("x-api-key", key) };
    request.body(full("")).unwrap()
}

/// Sends one request on a new connection.
pub async fn ask(address: SocketAddr, request: Request<AnyBody>) -> Reply {
    Client::connect(address).await.ask(request).await
}

/// Sends raw bytes, and reads until the gateway closes the connection.
pub async fn raw(address: SocketAddr, bytes: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    let mut reply = Vec::new();
    let _ = soon("the end of the connection", stream.read_to_end(&mut reply)).await;
    String::from_utf8_lossy(&reply).into_owned()
}
