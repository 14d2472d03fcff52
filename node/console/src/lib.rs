//! The web console: server-rendered pages over the admin services, on a separate listener. It has no access path of its
//! own: every page calls the same services as `quoratectl`, through the same gate, as the signed-in operator.
//!
//! Operators open the console during incidents, so no page waits for the cluster. Lists come from this node's applied
//! state. Data from other nodes is shown as last known, with its age (`recent`).
//!
//! The services confine an operator of a team. What the console keeps across sessions, it confines itself: `recent` and
//! `history` give such an operator nothing that was read or counted for others.
//!
//! - `sessions`: sign-in codes and sessions.
//! - `serve`: the listener. `request`: parses browser requests. `respond`: builds responses and their security headers.
//! - `api`: calls to the admin services. `recent`: their latest responses.
//! - `report`: a node's recent requests. `history`: those of all nodes for the last minutes. `graph` draws them, and
//!   `harm` finds the failing routes in them.
//! - `html`, `parts`, `layout`: markup, from values to the whole page.
//! - `pages`: one file for each page, and the list of them.

mod api;
mod graph;
mod harm;
mod history;
mod html;
mod layout;
mod pages;
mod parts;
mod recent;
mod report;
mod request;
mod respond;
mod serve;
mod sessions;

use futures::future::BoxFuture;
use history::History;
use http::{Request, Response, StatusCode};
use recent::RecentResponses;
use sessions::Sessions;
use std::{collections::BTreeMap, convert::Infallible, fmt, net::SocketAddr, sync::Arc, time::Duration, time::Instant};
use tokio::{net::TcpListener, task::JoinHandle};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

pub use report::{
    CounterReading, LATENCY_BOUNDS, NodeGauges, ReportCursor, RequestCounts, TrafficReport, TrafficReporter,
};
pub use serve::ConsoleTls;

/// The admin services behind their gate, for callers inside the process.
pub type GatedService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The admin services, at two levels of read consistency.
#[derive(Clone, Debug)]
pub struct GatedServices {
    /// Reads see every acknowledged write, which needs a leader. Used for writes and for the reads that validate them.
    pub cluster: GatedService,
    /// Reads see what this node has applied, and never wait for others.
    pub local: GatedService,
}

/// The credentials by which the gate authenticates an operator, captured when the operator requested the console.
#[derive(Clone, Debug)]
pub struct OperatorProof(pub http::Extensions);

/// The sender of a request to the console. It is in the extensions of each call that the request causes.
#[derive(Clone, Copy, Debug)]
pub struct Browser {
    /// The browser's address, which may differ from the one that asked for the sign-in code.
    pub address: SocketAddr,
    /// Whether the script of an open page sent the request, to keep the page current.
    pub is_refresh: bool,
}

/// What a browser asks for, as the admin log tells it.
#[derive(Clone, Copy, Debug)]
pub enum BrowserAction<'a> {
    /// To exchange a sign-in code for a session.
    OpenSession,
    /// To sign out.
    CloseSession,
    /// The page or form at this path.
    Page(&'a str),
}

/// Ends the record of a browser's request with its status. If it is dropped instead, the request was abandoned.
pub type EndOfRequest = Box<dyn FnOnce(StatusCode) + Send>;

/// An operator, as the cluster knows it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedInOperator {
    /// The operator's name.
    pub name: String,
    /// viewer, operator or admin.
    pub role: &'static str,
    /// Whether the role may change keys and resources.
    pub may_write: bool,
    /// The team to which the operator is confined.
    pub team: Option<String>,
}

/// The local status of the node that serves the console.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalNode {
    /// The node's id.
    pub id: u64,
    /// The node's name.
    pub name: String,
    /// The cluster's name or, if it has none, the beginning of its id.
    pub cluster: String,
    /// Time since this node last heard from a leader or, on the leader, from a majority.
    pub leader_heard_ms: Option<u64>,
    /// Time left on the node's lease to admit requests.
    pub authority_ms: u64,
    /// The revision that the node has applied.
    pub revision: u64,
    /// The node's estimate of the cluster's wall-clock time.
    pub now_ms: u64,
}

/// One member's response to a request for its recent traffic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeReport {
    /// The node's id.
    pub id: u64,
    /// The node's name.
    pub name: String,
    /// `None` if the node did not respond in time.
    pub report: Option<TrafficReport>,
}

/// The interface that the console needs from the node that serves it.
pub trait ConsoleHost: Send + Sync + 'static {
    /// The node's local status. Contacts no other node.
    fn here(&self) -> LocalNode;
    /// Looks up the operator's current name and role.
    ///
    /// # Errors
    /// The reason why the operator no longer has access.
    fn operator(&self, proof: &OperatorProof) -> Result<SignedInOperator, String>;
    /// Begins the admin log's record of a request. Some pages show only what the console has cached, and call no service.
    fn record(&self, action: BrowserAction<'_>, browser: Browser, proof: Option<&OperatorProof>) -> EndOfRequest;
    /// Asks every member for its requests since its cursor, which is found by the member's id.
    fn traffic(&self, cursors: BTreeMap<u64, ReportCursor>) -> BoxFuture<'_, Vec<NodeReport>>;
    /// Whether the route exists in the state that this node has applied.
    fn has_route(&self, route: &str) -> bool;
    /// The health problems of a team's routes. Queries all nodes.
    fn team_health(&self, team: &str) -> BoxFuture<'static, proto::admin::HealthReply>;
    /// The team of each route that has one, by the route's name. May block.
    fn route_teams(&self) -> BTreeMap<String, String>;
    /// Whether the team owns the route and the upstream that the finding names.
    fn concerns_team(&self, found: &proto::admin::Slowness, team: &str) -> bool;
    /// Whether the consumer was created without a resource file.
    fn is_sign_up(&self, consumer: &str) -> bool;
    /// Checks the amount of an override without setting it.
    ///
    /// # Errors
    /// Those that the write would get.
    fn check_override(&self, request: &proto::admin::OverrideLimitRequest) -> Result<(), tonic::Status>;
    /// The amount that the subject was granted with the request's id, if that id counts already.
    fn earlier_grant(&self, request: &proto::admin::GrantLimitRequest) -> Option<u64>;
    /// The id of the key that a write with these options creates.
    fn created_key_id(&self, write: proto::admin::WriteOptions) -> Option<String>;
}

/// The console of a node. Clones share state.
#[derive(Clone)]
pub struct Console(Arc<ConsoleState>);

struct ConsoleState {
    host: Box<dyn ConsoleHost>,
    services: GatedServices,
    /// `https://node1.example.com:9500`
    address: String,
    sessions: Sessions,
    recent: RecentResponses,
    history: History,
}

impl Console {
    /// A console that browsers reach at this address.
    #[must_use]
    pub fn new(host: Box<dyn ConsoleHost>, services: GatedServices, address: String) -> Self {
        let (sessions, recent, history) = Default::default();
        Self(Arc::new(ConsoleState { host, services, address, sessions, recent, history }))
    }

    /// Creates a single-use URL that signs a browser in as this operator, and returns it with its lifetime. `None` if
    /// the system provides no random bytes.
    #[must_use]
    pub fn sign_in_address(&self, operator: &str, proof: OperatorProof) -> Option<(String, Duration)> {
        let code = self.0.sessions.code(operator, proof, Instant::now())?;
        // The code goes in the fragment, which browsers do not send, so it reaches no log or proxy.
        Some((format!("{}/sign-in#{code}", self.0.address), sessions::CODE_LIFE))
    }

    /// Serves on a bound listener until the returned tasks are aborted.
    #[must_use]
    pub fn serve(&self, listener: TcpListener, tls: Option<ConsoleTls>) -> [JoinHandle<()>; 2] {
        let counting = tokio::spawn(history::keep(self.clone()));
        [tokio::spawn(serve::serve(listener, tls, self.clone())), counting]
    }
}

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Console").field("address", &self.0.address).finish_non_exhaustive()
    }
}
