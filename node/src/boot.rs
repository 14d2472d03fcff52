//! A node's lifecycle, from settings to shutdown. This is the only file that wires all components together. Nothing
//! listens until the settings, the data directory and the keys are validated. The gateway accepts no request until the
//! node has every write that was acknowledged while it was down, unless it is alone ([`catching_up`]).

mod catching_up;
mod certificate_watch;
mod departure;
mod error;
mod expiry;
mod gateway_settings;
mod late_keys;
mod locked_out;
mod lost_files;
mod migration;
mod publishing;
mod signals;
mod systemd;
mod tasks;

pub use error::BootError;

use crate::{
    admin_log::AdminLog,
    certificate_files::CertificateStore,
    cluster_port::{ClusterPort, Gate},
    config::{NodeConfig, value::TimingProfile},
    directory::{Directory, DirectoryError},
    faults,
    isolation::IsolationKeeper,
    job::{self, issuers::IssuerKeys},
    key_file::KeyWatch,
    load, ops,
    ops::telemetry::Telemetry,
    secrets::{self, NodeSecrets},
    service::{
        cache_invalidation::CacheInvalidation,
        failed_requests,
        key_uses::{self, KeyUseReader},
        local_gateway::LocalGateway,
        logins::OperatorLogins,
        web_console,
    },
};
use certificate_watch::CertificateWatch;
use clock::SystemClock;
use connections::raise_file_limit;
use console::{Console, ConsoleTls};
use departure::FinalMembership;
use futures::FutureExt;
use gateway::listen::{CertificateError, server_config};
use gateway_settings::{NodeClock, gateway_settings};
use machine::{Outcome, command::Initialize};
use pki::{
    PkiError, authority,
    certificate::{CertificateSubject, speaker},
    dial::dialer,
    enrol::{
        Registrar, endorse,
        newcomer::{self, Join},
        sealing,
        service::EnrolService,
    },
    identity::NodeIdentity,
    members::MemberKeys,
    renewal,
    store::Store,
    trust::Trust,
};
use proto::{
    admin::{
        firewall_server::FirewallServer, listeners_server::ListenersServer, logins_server::LoginsServer,
        requests_server::RequestsServer, traffic_server::TrafficServer, upstreams_server::UpstreamsServer,
    },
    peer::{
        key_uses_server::KeyUsesServer, node_health_server::NodeHealthServer, nodes_server::NodesServer,
        stored_answers_server::StoredAnswersServer,
    },
};
use publishing::Publishing;
use signals::{ShutdownReason, Signals};
use std::{net::SocketAddr, path::Path, sync::Arc, time::Duration};
use tasks::Tasks;
use tokio::{net::TcpListener, sync::Notify};
use tokio_util::task::AbortOnDropHandle;
use tonic::service::Routes;

/// Options for running a node.
#[derive(Clone, Debug)]
pub struct RunOptions {
    /// How to join first, if the data directory is new.
    pub join: Option<Join>,
    /// Stop when standard input ends.
    pub stop_with_stdin: bool,
}

/// Runs a node until it is told to stop.
///
/// # Errors
/// [`BootError`]: the node could not start, or it had a local failure.
pub async fn run(settings: NodeConfig, running: RunOptions) -> Result<(), BootError> {
    let recorder = ops::start_metrics();
    raise_file_limit();
    let mut signals = Signals::receive(running.stop_with_stdin).map_err(BootError::Signals)?;
    tokio::select! {
        () = late_keys::wait(settings.encryption.as_ref()) => {}
        _ = signals.told(), if settings.encryption.is_some() => return Ok(()),
    }
    let prepared = prepare(&settings, running.join.as_ref()).await?;
    let bound = listen(&settings).await?;
    let mut tasks = Tasks::default();
    let timing = raft::Timing::of(match settings.timing {
        TimingProfile::Lan => raft::Profile::Lan,
        TimingProfile::Wan => raft::Profile::Wan,
    });
    let condition = Arc::new(ops::Condition::new(&settings, recorder));
    condition.is_node(prepared.identity.node, prepared.identity.cluster, prepared.trust.clone());
    let telemetry = settings.telemetry.as_ref().map(|told| Telemetry::start(told, settings.name.as_str(), &condition));
    let telemetry = telemetry.transpose().map_err(BootError::Telemetry)?;
    if let Some(listener) = bound.ops {
        tasks.add(ops::serve(listener, Arc::clone(&condition), settings.gateway.proxy_protocol));
    }
    tasks.add(tokio::spawn(systemd::report(Arc::clone(&condition))));

    let publishing = Publishing::new(prepared.trust.clone());
    let consensus = begin_consensus(&settings, &prepared, timing, &publishing, bound.cluster).await?;
    let Consensus { raft, registrar, issuers, local, answers, port, console } = consensus;
    condition.has_raft(raft.clone());
    if let Some(newcomers) = faults::at_start().and_then(|faults| faults.crowd_newcomers) {
        raft.allowances().set_crowd_settings(allowances::CrowdSettings { newcomers, ..Default::default() });
    }
    let isolation = IsolationKeeper::open(prepared.directory.files(), &prepared.identity, raft.clone())?;
    tasks.add(tokio::spawn(Arc::clone(&isolation).keep()));
    prepared.key_watch.iter().for_each(|watch| tasks.add(tokio::spawn(watch.clone().follow())));
    let console_tls = prepared.console_tls(&settings)?;
    // Start the console before the gateway, which waits for a leader, so that it can show why there is none.
    if let (Some(console), Some(listener)) = (console, bound.console) {
        console.serve(listener, console_tls.clone()).into_iter().for_each(|task| tasks.add(task));
    }
    tasks.add(endorse::start(registrar.clone()));
    tasks.add(renewal::start(registrar.clone()));
    let unknown_key = issuers.unknown_key();
    let _jobs = job::start(&settings, &prepared.identity, &registrar, issuers, &local, prepared.directory.files());
    let keys = MemberKeys::told(&prepared.identity.peers, prepared.identity.peers_revision);
    let (named, searching, identify) =
        (settings.peers.clone(), raft.clone(), pki::dial::identifier(prepared.trust.clone(), keys, raft.timing().dial));
    tasks.add(tokio::spawn(async move { searching.search(&named, &identify).await }));

    let traces = telemetry.as_ref().and_then(Telemetry::traces);
    let beginning = begin_serving(&settings, &prepared, &local, &publishing, unknown_key, traces);
    let locked_out = locked_out::wait(
        raft.clone(),
        prepared.trust.clone(),
        &prepared.identity,
        prepared.directory.path(),
        settings.peers.clone(),
    );
    let lost_files = lost_files::wait(raft.clone(), &prepared.directory, prepared.identity.name.as_str());
    let mut fatal = futures::future::select(Box::pin(locked_out), Box::pin(lost_files)).map(|it| it.factor_first().0);
    let begun = tokio::select! {
        begun = beginning => Ok(begun),
        ended = signals.ending(&raft, &mut fatal) => Err(ended),
    };
    let (gateway, ended) = match begun {
        Ok(Ok(gateway)) => {
            failed_requests::file::restore(gateway.clone(), raft.state(), prepared.directory.files()).await;
            condition.has_gateway(gateway.clone());
            local.set_running(gateway.clone());
            let gateway::listen::ListenerAddresses { plain, tls, decisions } = gateway.addresses();
            let [http, https, decisions] = [plain, tls, decisions].map(|one| one.map(tracing::field::display));
            tracing::info!(http, https, decisions, "the gateway is accepting requests");
            let key_arrived = Arc::new(Notify::new());
            let secret_files = Arc::clone(&local.health.secret_files);
            tasks.add(tokio::spawn(secrets::refresh(gateway.clone(), secret_files, Arc::clone(&key_arrived))));
            tasks.add(tokio::spawn(answers.tell(gateway.clone(), registrar.clone())));
            tasks.add(tokio::spawn(sealing::keep(registrar, key_arrived)));
            let trust = prepared.trust.clone();
            let identity = prepared.identity.clone();
            let certificates = prepared.certificates.map(|store| CertificateWatch::new(store, &gateway, console_tls));
            certificates.iter().for_each(|watch| tasks.add(tokio::spawn(watch.clone().follow())));
            let data_dir = prepared.directory.path().to_owned();
            tasks.add(tokio::spawn(certificate_watch::follow_own(identity.clone(), trust.clone(), data_dir)));
            let files = signals::Reloaded {
                hangup: signals.hangup.take(),
                certificates,
                keys: prepared.key_watch,
                firewall_rules: settings.gateway.firewall_rules.clone(),
            };
            let reloading = signals::reload_on_hangup(files, identity, trust, gateway.clone());
            tasks.add(tokio::spawn(reloading));
            tasks.add(tokio::spawn(expiry::warn_before_expiry(gateway.clone(), SystemClock)));
            tasks.add(tokio::spawn(load::measure(settings.gateway.workers, SystemClock)));
            (Some(gateway), signals.ending(&raft, &mut fatal).await)
        }
        Ok(Err(error)) => {
            raft.stop().await;
            return Err(error);
        }
        // The gateway has not started, so there are no clients to wait for.
        Err(ShutdownReason::Told { .. }) => (None, ShutdownReason::Told { in_a_hurry: true }),
        Err(ended) => (None, ended),
    };
    condition.drains();
    systemd::stopping(settings.drain_delay.saturating_add(settings.drain_timeout));
    let was_away = ended == ShutdownReason::Removed && (gateway.is_none() || raft.lease().expiry_us() == 0);
    // A node that leaves the cluster would never learn of a later erasure.
    let will_return = ended != ShutdownReason::Removed && !raft.is_of_pool();
    let ended = end(&settings, ended, &mut signals, gateway, &local, port, &isolation).await;
    if will_return && ended.is_ok() {
        failed_requests::file::save(&local, prepared.directory.files()).await;
    }
    if let Some(telemetry) = telemetry {
        telemetry.finish().await;
    }
    ended?.settle(&prepared.directory, was_away)
}

/// The inputs that are validated before anything listens.
struct BootInputs {
    directory: Directory,
    identity: NodeIdentity,
    first_entry: Option<Initialize>,
    level_min: u32,
    trust: Trust,
    key_watch: Option<KeyWatch>,
    certificates: Option<CertificateStore>,
    firewall: Option<Arc<firewall::FirewallRules>>,
}

impl BootInputs {
    /// The console's TLS configuration. `None` if the console is off or bound to loopback.
    fn console_tls(&self, settings: &NodeConfig) -> Result<Option<ConsoleTls>, BootError> {
        let Some(listener) = settings.console.as_ref().filter(|listener| !listener.bind.ip().is_loopback()) else {
            return Ok(None);
        };
        let certificates = self.certificates.as_ref().and_then(CertificateStore::certificates);
        let config = certificates.map_or(Err(CertificateError::None), |shown| server_config(&shown));
        let config = config.map_err(|error| BootError::Listen {
            address: listener.bind,
            setting: "console.bind",
            source: std::io::Error::other(error),
        })?;
        Ok(Some(ConsoleTls::new(config)))
    }
}

/// Opens the data directory and reads all keys. If the directory is new and `join` says how, joins the cluster first.
async fn prepare(settings: &NodeConfig, join: Option<&Join>) -> Result<BootInputs, BootError> {
    let firewall = settings.gateway.firewall_rules.as_deref().map(firewall_rules).transpose()?.map(Arc::new);
    let directory = Directory::open(settings).map_err(|error| match error {
        DirectoryError::Storage(error @ storage::Error::Corrupt { .. }) => {
            let remedy = raft::rejoin_remedy(settings.name.as_str(), &settings.data_dir);
            raft::StartError::Damaged(format!("{error}. {remedy}")).into()
        }
        error => BootError::Directory(error),
    })?;
    directory.refuse_if_pending()?;
    let identity = match (&directory.identity, join) {
        (Some(identity), _) => identity.clone(),
        (None, Some(join)) => {
            let identity_file = directory.data.identity();
            newcomer::join(&settings.member_spec(), &directory.store, &identity_file, join, SystemClock).await?
        }
        (None, None) => {
            return Err(BootError::NotPrepared {
                folder: directory.path().to_owned(),
                name: settings.name.to_string(),
            });
        }
    };
    let first_entry = directory.first_entry()?;
    let level_min = migration::level_min(&directory, &identity, first_entry.as_ref())?;
    let trust = load_trust(&directory, &identity, SystemClock)?;
    let certificates = settings.gateway.tls.as_ref().map(certificate_watch::open).transpose()?;
    let key_watch = KeyWatch::start(settings.encryption.as_ref(), &directory);
    Ok(BootInputs { directory, identity, first_entry, level_min, trust, key_watch, certificates, firewall })
}

/// Loads the firewall rules, and logs those that this release cannot evaluate.
pub(crate) fn firewall_rules(folder: &Path) -> Result<firewall::FirewallRules, firewall::RulesError> {
    let rules = firewall::FirewallRules::compile(&firewall::RuleFiles::read(folder)?)?;
    for firewall::UnsupportedRule { rule, place, reason } in rules.unsupported() {
        tracing::warn!(rule, %place, reason, "a firewall rule is not evaluated");
    }
    tracing::info!(rules = rules.len(), digest = rules.digest(), folder = %folder.display(), "firewall rules are loaded");
    Ok(rules)
}

/// Listeners that are bound.
struct Bound {
    cluster: TcpListener,
    ops: Option<TcpListener>,
    console: Option<TcpListener>,
}

/// Binds the listeners that start first. Also probes the gateway's addresses to fail early, because those are only
/// bound once the node has caught up.
async fn listen(settings: &NodeConfig) -> Result<Bound, BootError> {
    crate::config::fixed_binds(settings).for_each(|(_, address)| crate::outbound::NODE_PORTS.add(address));
    let cluster = bind(settings.cluster.bind, "cluster.bind").await?;
    for (address, setting) in [
        (settings.gateway.plain.as_ref().map(|listener| listener.bind), "gateway.bind"),
        (settings.gateway.tls.as_ref().and_then(|tls| Some(tls.listener.as_ref()?.bind)), "gateway_tls.bind"),
        (settings.gateway.decisions.as_ref().map(|decisions| decisions.bind), "decisions.bind"),
    ] {
        if let Some(address) = address {
            drop(bind(address, setting).await?);
        }
    }
    let ops = match &settings.ops {
        Some(listener) => Some(bind(listener.bind, "ops.bind").await?),
        None => None,
    };
    let console = match &settings.console {
        Some(listener) => Some(bind(listener.bind, "console.bind").await?),
        None => None,
    };
    Ok(Bound { cluster, ops, console })
}

async fn bind(address: SocketAddr, setting: &'static str) -> Result<TcpListener, BootError> {
    TcpListener::bind(address).await.map_err(|source| BootError::Listen { address, setting, source })
}

/// Consensus and its network services.
struct Consensus {
    raft: raft::Handle,
    registrar: Registrar,
    issuers: IssuerKeys,
    local: LocalGateway,
    answers: CacheInvalidation,
    port: ClusterPort,
    console: Option<Console>,
}

async fn begin_consensus(
    settings: &NodeConfig,
    prepared: &BootInputs,
    timing: raft::Timing,
    publishing: &Publishing,
    listener: TcpListener,
) -> Result<Consensus, BootError> {
    let BootInputs { directory, identity, trust, .. } = prepared;
    let keys = MemberKeys::told(&identity.peers, identity.peers_revision).trusted_at(trust.stored_at());
    let dial = dialer(trust.clone(), keys.clone(), timing.dial);
    let raft = raft::start(raft::Start {
        node: identity.node,
        spec: settings.member_spec(),
        folders: directory.folders(),
        expect_data: identity.took_part,
        level_min: prepared.level_min,
        peers: identity.peers.iter().map(|peer| (peer.node, peer.address.clone())).collect(),
        timing,
        maintenance: maintenance(settings),
        dial: Arc::clone(&dial),
        clock: Arc::new(SystemClock),
        publish: publishing.publish(),
        certificate: trust.certificate(),
        environment: raft::Environment::System,
    })
    .await
    .map_err(|error| migration::explain(error, directory))?;
    refuse_mixed_data(&raft, directory, identity)?;
    let registrar = Registrar::new(identity, raft.clone(), trust.clone(), dial, SystemClock)?;
    let gate = Gate::new(raft.clone(), identity, keys, AdminLog::start(settings)?);
    let address = settings.cluster.bind;
    let link_local = settings.gateway.link_local_upstreams;
    let (firewall, webhook) = (prepared.firewall.is_some(), settings.key_notices.webhook.is_some());
    let allows = admin::NodeCapabilities { link_local_upstreams: link_local, firewall, webhook };
    let issuers = IssuerKeys::new(registrar.clone(), link_local);
    let local = LocalGateway::new(registrar.clone());
    local.health.key_watch.get_or_init(|| prepared.key_watch.clone());
    let answers = CacheInvalidation::default();
    let logins = OperatorLogins::new(registrar.clone(), settings.operator_login.clone(), link_local);
    let services = routes(&raft, &registrar, &issuers, &local, logins, allows)
        .add_service(StoredAnswersServer::new(answers.clone()));
    let console = settings.console.as_ref().map(|listener| {
        let near = Routes::new(UpstreamsServer::new(local.clone())).add_service(ListenersServer::new(local.clone()));
        let near = admin::add_local_services(
            near,
            &registrar,
            allows,
            Arc::new(KeyUseReader::new(local.clone())),
            Arc::new(local.clone()),
        );
        web_console::start(&settings.name, listener, &local, &gate, [&services, &near])
    });
    let services = services.add_service(web_console::SignIn::server(console.clone(), settings.name.clone()));
    let port = ClusterPort::serve(listener, trust.clone(), gate, services).map_err(|source| BootError::Listen {
        address,
        setting: "cluster.bind",
        source,
    })?;
    tracing::info!(
        node = identity.node,
        name = %identity.name,
        cluster = %hex::encode(identity.cluster),
        %address,
        version = env!("QUORATE_BUILD_VERSION"),
        "the node has started"
    );
    Ok(Consensus { raft, registrar, issuers, local, answers, port, console })
}

/// The schedule for snapshots and checkpoints. Fault injection can shorten it, so that a test of a few minutes sees
/// many.
fn maintenance(settings: &NodeConfig) -> raft::Maintenance {
    let faults = faults::at_start().unwrap_or_default();
    let maintenance = raft::Maintenance {
        disk_low_bytes: settings.disk_free_min,
        digest_entries: faults.digest_entries,
        ..raft::Maintenance::default()
    };
    match faults.snapshot_entries {
        Some(entries) => raft::Maintenance {
            snapshot_entries: entries,
            keep_entries: entries / 10,
            checkpoint_every: Duration::from_secs(3),
            ..maintenance
        },
        None => maintenance,
    }
}

pub(crate) fn routes(
    raft: &raft::Handle,
    registrar: &Registrar,
    issuers: &IssuerKeys,
    local: &LocalGateway,
    logins: OperatorLogins,
    allows: admin::NodeCapabilities,
) -> Routes {
    let (services, uses) = (raft.services(), KeyUseReader::new(local.clone()));
    let routes = Routes::new(services.raft)
        .add_service(services.leader)
        .add_service(services.contact)
        .add_service(EnrolService::server(registrar.clone()))
        .add_service(issuers.server())
        .add_service(NodeHealthServer::new(local.clone()))
        .add_service(NodesServer::new(local.clone()))
        .add_service(TrafficServer::new(local.clone()))
        .add_service(RequestsServer::new(local.clone()))
        .add_service(FirewallServer::new(local.clone()))
        .add_service(ListenersServer::new(local.clone()))
        .add_service(UpstreamsServer::new(local.clone()))
        .add_service(KeyUsesServer::new(uses.clone()))
        .add_service(LoginsServer::new(logins));
    admin::add_services(routes, registrar, allows, Arc::new(uses), Arc::new(local.clone()))
}

/// Joins consensus, waits until this node has every acknowledged write or is alone, then starts the gateway.
async fn begin_serving(
    settings: &NodeConfig,
    prepared: &BootInputs,
    local: &LocalGateway,
    publishing: &Publishing,
    unknown_key: Arc<Notify>,
    traces: Option<gateway::TraceOptions>,
) -> Result<gateway::GatewayHandle, BootError> {
    let BootInputs { directory, identity, first_entry, certificates, firewall, .. } = prepared;
    let (registrar, raft) = (&local.registrar, local.registrar.raft());
    let progress = AbortOnDropHandle::new(tokio::spawn(catching_up::log_progress(raft.clone())));
    begin_cluster(raft, directory, identity, first_entry.as_ref()).await?;
    migration::wait(raft).await;
    let has_caught_up = catching_up::wait(raft).await;
    drop(progress);
    // Fetch sealing keys now, so that a new node can unseal all secrets from its first request. Later fetches run in
    // the background.
    if has_caught_up {
        let _ = tokio::time::timeout(SEALING_KEYS_TIMEOUT, registrar.fetch_sealing_keys(&raft.view())).await;
    }
    let clock = Arc::new(NodeClock::new(SystemClock, raft.clone()));
    let certificates = certificates.as_ref().and_then(CertificateStore::certificates);
    let (folder, files) = (settings.gateway.secret_files.clone(), Arc::clone(&local.health.secret_files));
    let secrets = NodeSecrets::new(registrar.sealing().clone(), folder, files);
    let settings = gateway::GatewayOptions {
        traces,
        ..gateway_settings(settings, certificates, raft, unknown_key, secrets, firewall.clone())
    };
    let (node, view) = (identity.node, raft.view());
    let publishing = publishing.clone();
    // Blocking: it binds sockets, starts threads and compiles every route.
    let started = tokio::task::spawn_blocking(move || {
        let began = std::time::Instant::now();
        let started = publishing.start(view, |first| gateway::start(settings, node, clock, first));
        let compiling_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        started.inspect(|_| tracing::info!(compiling_ms, "the routes are compiled"))
    });
    match started.await {
        Ok(started) => Ok(started?),
        Err(error) => Err(BootError::Failed(error.to_string())),
    }
}

/// Stops the node in order: load balancers stop sending requests, then those in flight finish, then consensus stops.
/// A second signal shortens only the first two steps: the later ones report the node's use.
async fn end(
    settings: &NodeConfig,
    ended: ShutdownReason,
    signals: &mut Signals,
    gateway: Option<gateway::GatewayHandle>,
    local: &LocalGateway,
    port: ClusterPort,
    isolation: &Arc<IsolationKeeper>,
) -> Result<FinalMembership, BootError> {
    let raft = local.registrar.raft();
    let (delay, timeout, is_hurried) = match &ended {
        ShutdownReason::Told { in_a_hurry: false } => (settings.drain_delay, settings.drain_timeout, false),
        ShutdownReason::Told { in_a_hurry: true } | ShutdownReason::Removed => (Duration::ZERO, HURRY, true),
        ShutdownReason::Failed(reason) => return Err(BootError::Failed(reason.clone())),
    };
    let reason = if ended == ShutdownReason::Removed { "removed from the cluster" } else { "stop signal" };
    tracing::info!(reason, "the node is stopping");
    // Hand over leadership early, so that the cluster keeps working while this node drains. Otherwise `stop` does it.
    let hands_over = raft.local().role == raft::RaftRole::Leader && !delay.is_zero();
    let handing_over = async {
        if hands_over && let Err(error) = raft.transfer_leader(None).await {
            tracing::info!(%error, "leadership was not handed over");
        }
    };
    let handing_over = tokio::time::timeout(delay, handing_over);
    let leaving = async {
        if let (Some(gateway), false) = (&gateway, is_hurried) {
            gateway.leave(delay).await;
        }
    };
    let drain = |timeout| futures::future::OptionFuture::from(gateway.as_ref().map(|gateway| gateway.drain(timeout)));
    let draining = async {
        let _ = tokio::join!(handing_over, leaving);
        drain(timeout).await;
    };
    tokio::select! {
        () = draining => {}
        () = signals.again() => {
            tracing::info!("received a second stop signal: ending the drain");
            drain(HURRY.min(timeout)).await;
        }
    }
    drop(gateway);
    isolation.finish().await;
    if ended != ShutdownReason::Removed {
        key_uses::days::finish(local).await;
    }
    let membership = departure::stop(raft, &ended).await;
    port.stop(PORT_TIMEOUT).await;
    tracing::info!("the node has stopped");
    Ok(membership)
}

/// The drain timeout when the node must stop at once.
const HURRY: Duration = Duration::from_secs(1);
/// How long the cluster port gets at shutdown to finish sending responses to operators.
const PORT_TIMEOUT: Duration = Duration::from_millis(300);

/// Loads the data directory's keys and certificates, and checks that they belong to this node.
fn load_trust(directory: &Directory, identity: &NodeIdentity, clock: SystemClock) -> Result<Trust, BootError> {
    let store = &directory.store;
    let mixed = |message: String| BootError::Mixed { folder: directory.path().to_owned(), message };
    let rejoin = || raft::rejoin_remedy(identity.name.as_str(), directory.path());
    let certificate =
        store.node()?.ok_or_else(|| mixed(format!("pki/node.pem, its certificate, is missing. {}", rejoin())))?;
    let own = CertificateSubject::Node { cluster: identity.cluster, id: identity.node };
    if speaker(&certificate.leaf) != Some(own) {
        return Err(mixed(format!(
            "pki/node.pem is not the certificate of node {} of cluster {}: it is damaged, or the directory mixes \
             files from different nodes",
            identity.node,
            hex::encode(identity.cluster)
        )));
    }
    let trust = Trust::load(store.clone())?.joined_at(identity.peers_revision);
    let ended = trust.shown()?.not_after_ms <= clock.utc_ms();
    if ended && identity.signed_outside {
        return Err(mixed(
            "the node's certificate, pki/node.pem, has expired: renew it with `quorate certificate request` and `quorate \
             certificate install`"
                .to_owned(),
        ));
    }
    if ended && !revive(store, identity, &trust, clock)? {
        return Err(mixed(format!(
            "its certificate, pki/node.pem, expired while the node was down, and the node cannot renew it. {}",
            rejoin()
        )));
    }
    Ok(trust)
}

/// Signs a new certificate for a node whose own expired while it was down, if it holds the key of a CA that it trusts.
fn revive(store: &Store, identity: &NodeIdentity, trust: &Trust, clock: SystemClock) -> Result<bool, PkiError> {
    for trusted in store.trusted()? {
        if let Some(authority) = store.authority(&trusted.sha256)? {
            let key_pem = store.node_key_pem()?;
            let request_pem = authority::csr_for_key(&key_pem)?;
            let signed = authority.sign_node(&request_pem, identity.cluster, identity.node, clock.utc_ms())?;
            trust.show(&key_pem, &signed.pem)?;
            tracing::info!("the node's certificate had expired; it has signed a new one");
            return Ok(true);
        }
    }
    Ok(false)
}

/// Checks that the state that Raft loaded belongs to the same cluster as the rest of the data directory.
fn refuse_mixed_data(raft: &raft::Handle, directory: &Directory, identity: &NodeIdentity) -> Result<(), BootError> {
    let registry = &raft.view().registry;
    if registry.is_initialized() && registry.cluster != identity.cluster {
        return Err(BootError::Mixed {
            folder: directory.path().to_owned(),
            message: format!(
                "the data belongs to cluster {} but the identity to cluster {}: the directory mixes files from \
                 different nodes",
                hex::encode(registry.cluster),
                hex::encode(identity.cluster)
            ),
        });
    }
    Ok(())
}

/// Proposes the first entry of a new cluster, and records that this node has taken part in consensus.
async fn begin_cluster(
    raft: &raft::Handle,
    directory: &Directory,
    identity: &NodeIdentity,
    first_entry: Option<&Initialize>,
) -> Result<(), BootError> {
    if let Some(first_entry) = first_entry {
        while !raft.view().registry.is_initialized() {
            match raft.bootstrap(first_entry.clone()).await {
                Ok(Outcome::Refused(refusal)) => return Err(BootError::FirstEntry(refusal.to_string())),
                Ok(Outcome::Done { .. } | Outcome::Admitted { .. }) => break,
                Err(error) => {
                    tracing::warn!(%error, "the new cluster is not initialized yet: retrying");
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }
    let mut views = raft.watch();
    // This only fails when Raft itself has stopped.
    let _ = views.wait_for(|view| view.registry.is_initialized()).await;
    if !identity.took_part {
        identity.clone().after_taking_part().save(&directory.data.identity())?;
    }
    Ok(directory.forget_first_entry()?)
}

/// How long startup waits for the sealing keys.
const SEALING_KEYS_TIMEOUT: Duration = Duration::from_secs(5);

/// The delay between retries of startup steps that need the cluster.
const RETRY: Duration = Duration::from_millis(100);
