//! The web console: pages over the admin services, rendered on the server, on a listener of its own. It has no way of its
//! own to read or change anything: every page calls the services that `quoratectl` calls, through the same gate, as the
//! operator who has signed in.
//!
//! It is opened when something is wrong. So no page waits for the cluster: lists come from what this node has applied, and
//! what other nodes must be asked for is shown as it was last known, with its age (`recent`).
//!
//! - `sessions`: codes, and who is signed in.
//! - `serve`: the listener. `request`: what browsers send. `respond`: what they get, and the headers that protect it.
//! - `api`: calls of the admin services. `recent`: their last answers, for all who look.
//! - `history`: what the node has counted in the last minutes. `graph` draws it.
//! - `html`, `parts`, `layout`: markup, from values to the whole page.
//! - `pages`: one file for each page, and the list of them.

mod api;
mod graph;
mod history;
mod html;
mod layout;
mod outlook;
mod pages;
mod parts;
mod recent;
mod request;
mod respond;
mod serve;
mod sessions;

use history::History;
use http::{Request, Response};
use recent::RecentAnswers;
use sessions::Sessions;
use std::{convert::Infallible, fmt, sync::Arc, time::Duration, time::Instant};
use tokio::{net::TcpListener, task::JoinHandle};
use tonic::body::Body;
use tower::util::BoxCloneSyncService;

pub use serve::ConsoleTls;

/// The admin services behind their gate, for callers inside the process.
pub type GatedService = BoxCloneSyncService<Request<Body>, Response<Body>, Infallible>;

/// The admin services, twice.
#[derive(Clone, Debug)]
pub struct GatedServices {
    /// Reads see everything that was acknowledged, and need a leader for it. For writes, and what they are checked against.
    pub cluster: GatedService,
    /// Reads see what this node has applied, and never wait for others.
    pub local: GatedService,
}

/// What the gate judges an operator by, as it was when the operator asked for the console.
#[derive(Clone, Debug)]
pub struct OperatorProof(pub http::Extensions);

/// An operator, as the cluster knows it now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignedInOperator {
    /// Its name.
    pub name: String,
    /// viewer, operator or admin.
    pub role: &'static str,
    /// Whether the role reaches for keys and resources.
    pub may_write: bool,
}

/// The node that serves the console, as it knows itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalNode {
    /// Its number.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Who leads, as far as it knows.
    pub leader: Option<u64>,
    /// Since a leader last answered it, or, on the leader, a majority.
    pub leader_heard_ms: Option<u64>,
    /// What is left of its lease to admit requests.
    pub authority_ms: u64,
    /// The revision that it has applied.
    pub revision: u64,
    /// The cluster's calendar, as it reckons it.
    pub now_ms: u64,
    /// Why consensus has stopped here, if it has.
    pub failed: Option<String>,
    /// Its disk has less room than the low watermark.
    pub disk_low: bool,
}

/// Requests that the node has counted since it started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// By route, status and whether they were admitted.
    pub requests: Vec<(String, String, bool, u64)>,
    /// Refusals by problem and reason.
    pub refusals: Vec<(String, String, u64)>,
}

/// What the console needs of the node that serves it.
pub trait ConsoleHost: Send + Sync + 'static {
    /// The node, without asking others.
    fn here(&self) -> LocalNode;
    /// Who an operator is now.
    ///
    /// # Errors
    /// Why it may do nothing any more.
    fn operator(&self, proof: &OperatorProof) -> Result<SignedInOperator, String>;
    /// What was counted so far. May block for some milliseconds.
    fn counts(&self) -> RequestCounts;
}

/// The console of a node. Clones are the same.
#[derive(Clone)]
pub struct Console(Arc<ConsoleState>);

struct ConsoleState {
    host: Box<dyn ConsoleHost>,
    services: GatedServices,
    /// `https://node1.example.com:9500`
    address: String,
    sessions: Sessions,
    recent: RecentAnswers,
    history: History,
}

impl Console {
    /// A console that browsers reach at this address.
    #[must_use]
    pub fn new(host: Box<dyn ConsoleHost>, services: GatedServices, address: String) -> Self {
        let (sessions, recent, history) = Default::default();
        Self(Arc::new(ConsoleState { host, services, address, sessions, recent, history }))
    }

    /// An address that signs a browser in as this operator, once, and how long it is good for. `None` if the system gives
    /// no random bytes.
    #[must_use]
    pub fn sign_in_address(&self, operator: &str, proof: OperatorProof) -> Option<(String, Duration)> {
        let code = self.0.sessions.code(operator, proof, Instant::now())?;
        // Behind `#`, because browsers send no fragment: the code comes into no log and no proxy.
        Some((format!("{}/sign-in#{code}", self.0.address), sessions::CODE_LIFE))
    }

    /// Serves on a listener that is bound, until the tasks are aborted.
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
