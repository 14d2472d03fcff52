//! The admin API: one file for each kind of object, named as in the command line, the protocol and the replicated
//! state. A service turns a request into a command (all random and secret values are generated and hashed here),
//! proposes it, and reports the outcome. The cluster port has already authenticated the caller and checked its role.
//! The replicated state checks the role again.

mod addresses;
mod audit;
mod busy_routes;
mod ca;
mod cache;
mod certificates;
mod closed_listeners;
mod cluster;
mod compliance;
mod consent;
mod consumers;
mod dates;
mod explain;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod health;
mod history;
mod jobs;
mod join_tokens;
mod json_api;
mod key_uses;
mod keys;
mod latest;
mod limits;
mod lists;
mod live_explain;
mod majority;
mod members;
mod operators;
mod owners;
mod passwords;
mod pasted;
mod policies;
mod provisioners;
mod request_bounds;
mod required_log;
mod resource_files;
mod revocations;
mod secrets;
mod snapshots;
mod stale_indexes;
mod suspensions;
mod teams;
mod upgrade;
mod usage;
mod usage_records;
mod whatif;
mod write;

pub use health::{ClusterHealth, HealthSource, cluster_health};
pub use json_api::{JsonApi, JsonCall, OwnResponseObserver, WithJson};
pub use key_uses::{KeyUseSource, NodeKeyUse};
pub use keys::created_key_id;
pub use limits::{check_override, earlier_grant};
pub use operators::admins_end;
pub use request_bounds::bounded_body;
pub use upgrade::UpgradeReviews;
pub use write::WrittenRevision;

use jobs::Jobs;
use machine::{Name, Registry, View, Wall, operator::Role};
use pki::{enrol::Registrar, problem::Problem};
use proto::admin::{
    addresses_server::AddressesServer, audit_server::AuditServer, ca_server::CaServer, cache_server::CacheServer,
    cluster_server::ClusterServer, consumers_server::ConsumersServer, dates_server::DatesServer,
    history_server::HistoryServer, keys_server::KeysServer, limits_server::LimitsServer, lists_server::ListsServer,
    members_server::MembersServer, operators_server::OperatorsServer, resources_server::ResourcesServer,
    revocations_server::RevocationsServer, secrets_server::SecretsServer, snapshots_server::SnapshotsServer,
    suspensions_server::SuspensionsServer, usage_server::UsageServer,
};
use std::{ops::Deref, sync::Arc};
use tonic::{Code, Request, service::Routes};

/// Maximum size of a request, sized for a key import.
const REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum size of a request with resource files: their text, plus space for their names.
const FILES_REQUEST_BYTES_MAX: usize = resources::TEXT_BYTES_MAX + 1024 * 1024;

/// The calling operator. Stored in the extensions of every admin request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallingOperator {
    /// The operator's name in the registry.
    pub name: Name,
    /// The operator's role.
    pub role: Role,
    /// The team to which the operator is confined, if any.
    pub team: Option<Name>,
    /// SHA-256 of the certificate that the operator presented.
    pub certificate_sha256: [u8; 32],
    /// What this call has written so far.
    pub written: WrittenRevision,
}

impl CallingOperator {
    /// Checks that the operator is still valid and has at least the role `needed`.
    ///
    /// # Errors
    /// The operator is unknown, revoked or expired, its role is insufficient, or its team has changed.
    pub fn check(&self, registry: &Registry, now: Wall, needed: Role) -> Result<(), Problem> {
        let unknown = |message: String| {
            Problem::new(Code::Unauthenticated, "unauthenticated", message)
                .hint("an admin can create another one with `quoratectl operators create`")
        };
        let name = &self.name;
        match registry.operators.get(name) {
            None => Err(unknown(format!("there is no operator {name}"))),
            Some(operator) if operator.revoked_at.is_some() => {
                Err(unknown(format!("the access of operator {name} has been revoked")))
            }
            Some(operator) if operator.end_of(&self.certificate_sha256).is_none_or(|end| now >= end) => {
                let hint = if operator.logs_in {
                    "run `quoratectl login`".to_owned()
                } else {
                    format!("an admin can issue a new one with `quoratectl operators reissue {name}`")
                };
                Err(unknown(format!("the certificate of operator {name} has expired")).hint(hint))
            }
            Some(operator) if operator.role < needed => Err(Problem::new(
                Code::PermissionDenied,
                "not_permitted",
                format!("this needs the role {}, and {name} is {}", needed.as_str(), operator.role.as_str()),
            )),
            // A stream must not outlast the team for which it was filtered.
            Some(_) if registry.team_of_operator(name) != self.team.as_ref() => Err(Problem::new(
                Code::PermissionDenied,
                "not_permitted",
                format!("the team of operator {name} has changed"),
            )
            .hint("run the command again")),
            Some(_) => Ok(()),
        }
    }
}

/// The read consistency of the services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReadFrom {
    /// Reads include every write acknowledged before the call. This needs a leader.
    Cluster,
    /// Reads return what this node has applied, and never wait.
    ThisNode,
}

/// All admin services. Clones share their state. It is behind `dyn`, so that the compiler need not walk all its types to
/// see that each async method is `Send`.
#[derive(Clone)]
struct Admin(Arc<dyn Deref<Target = AdminState> + Send + Sync>);

impl Deref for Admin {
    type Target = AdminState;

    fn deref(&self) -> &AdminState {
        &self.0
    }
}

struct AdminState {
    reads: ReadFrom,
    registrar: Registrar,
    settings: NodeCapabilities,
    jobs: Jobs,
    /// The memory that calls with resource files have claimed.
    claimed_bytes: Arc<std::sync::atomic::AtomicUsize>,
    waiting: write::WaitingWrites,
    latest: Arc<latest::LatestResources>,
    lists: Arc<parking_lot::Mutex<lists::ListIndexes>>,
    low: Arc<parking_lot::Mutex<limits::LowSubjectIndexes>>,
    _stale_indexes: Arc<tokio_util::task::AbortOnDropHandle<()>>,
    uses: Arc<dyn KeyUseSource>,
    health: Arc<dyn HealthSource>,
}

impl Admin {
    fn raft(&self) -> &raft::Handle {
        self.registrar.raft()
    }

    /// The state to read from: every acknowledged write or only the locally applied ones, depending on `reads`.
    async fn read(&self) -> Result<Arc<View>, Problem> {
        match self.reads {
            ReadFrom::Cluster => self.led(self.raft().read()).await,
            ReadFrom::ThisNode => Ok(self.raft().view()),
        }
    }
}

/// The features that this node's settings allow resources to use.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeCapabilities {
    /// Whether upstreams may be link-local.
    pub link_local_upstreams: bool,
    /// Whether the node has firewall rules, which routes with a firewall need.
    pub firewall: bool,
    /// Whether the node has a webhook, which `notify_at` needs.
    pub webhook: bool,
}

/// Adds the admin services of a node. Call it within a Tokio runtime.
#[must_use]
pub fn add_services(
    routes: Routes,
    registrar: &Registrar,
    settings: NodeCapabilities,
    uses: Arc<dyn KeyUseSource>,
    health: Arc<dyn HealthSource>,
) -> Routes {
    add(routes, registrar, (settings, ReadFrom::Cluster), uses, health)
}

/// Adds the same services for readers that must not wait for the cluster: they respond from this node's applied state.
/// Do not use them for writes, which are validated against the state that is read.
#[must_use]
pub fn add_local_services(
    routes: Routes,
    registrar: &Registrar,
    settings: NodeCapabilities,
    uses: Arc<dyn KeyUseSource>,
    health: Arc<dyn HealthSource>,
) -> Routes {
    add(routes, registrar, (settings, ReadFrom::ThisNode), uses, health)
}

fn add(
    routes: Routes,
    registrar: &Registrar,
    (settings, reads): (NodeCapabilities, ReadFrom),
    uses: Arc<dyn KeyUseSource>,
    health: Arc<dyn HealthSource>,
) -> Routes {
    let (lists, low) = (Arc::default(), Arc::default());
    let stale_indexes = stale_indexes::start(registrar.raft().clone(), Arc::clone(&lists), Arc::clone(&low));
    let state = AdminState {
        reads,
        settings,
        registrar: registrar.clone(),
        jobs: Jobs::default(),
        claimed_bytes: Arc::default(),
        waiting: write::WaitingWrites::default(),
        latest: Arc::default(),
        lists,
        low,
        _stale_indexes: Arc::new(stale_indexes),
        uses,
        health,
    };
    let admin = Admin(Arc::new(Box::new(state)));
    routes
        .add_service(ClusterServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(DatesServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(MembersServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(OperatorsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(CaServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(SnapshotsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(ConsumersServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(KeysServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(ResourcesServer::new(admin.clone()).max_decoding_message_size(FILES_REQUEST_BYTES_MAX))
        .add_service(HistoryServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(RevocationsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(SecretsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(LimitsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(UsageServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(ListsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(AddressesServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(CacheServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(SuspensionsServer::new(admin.clone()).max_decoding_message_size(REQUEST_BYTES_MAX))
        .add_service(AuditServer::new(admin).max_decoding_message_size(FILES_REQUEST_BYTES_MAX))
}

/// The calling operator.
///
/// # Errors
/// The request has not passed the gate as an operator's.
pub fn caller<T>(request: &Request<T>) -> Result<CallingOperator, Problem> {
    request
        .extensions()
        .get()
        .cloned()
        .ok_or_else(|| Problem::new(Code::Unauthenticated, "unauthenticated", "this needs an operator certificate"))
}

/// Parses a name that a client sent.
fn name(text: &str) -> Result<Name, Problem> {
    Name::new(text).map_err(|error| Problem::invalid(format!("{text:?}: {error}")))
}
