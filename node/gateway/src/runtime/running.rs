//! The running data plane: its threads and listeners, the publication of views, and shutdown.

mod access_log;
mod failures;
mod first_checks;
mod namesakes;
mod readings;

use super::{
    health_checks, maintenance, name_lookups,
    ports::{LAST_CALL, ListenerPorts, PortStatus},
};
use crate::{
    action::token_exchange,
    admission::suspension,
    client::key_use::{KeyUseReport, KeyUses},
    filter,
    forward::{
        UpstreamLoad,
        discovery::Discovery,
        health::{NodeTargets, TargetStatus},
        reported::ReportedAddresses,
    },
    io::held::HeldBodies,
    listen::{self, Listener, ListenerAddresses, deferral::AcceptDeferral},
    options::{GatewayClock, GatewayOptions, GatewayStartError},
    state::{
        cache::{NodeCache, invalidations::OutdatedUrl},
        challenges::AcmeChallenges,
        connections::ClientConnections,
        consumer_meters::ConsumerMeters,
        draining::{DrainStage, Draining},
        limit::kept::NodeLimits,
        log::LogWriter,
        overload::{self, ClientRequests, Overload},
        resolve::CredentialResolver,
        splits::{self, SplitStatus},
        worker::{Published, RevocationCheck, Shared, Worker},
    },
    tls::{CertificateError, Certificates, Expiry, ListenerCertificates},
};
use ::firewall::FirewallRules;
use arc_swap::{ArcSwap, ArcSwapOption};
use connections::ConnectionState;
use futures::future::BoxFuture;
use http::HeaderValue;
use machine::{View, key::SecretHash, member::NodeId};
use metrics::gauge;
use parking_lot::Mutex;
use resources::compile::Compiled;
use std::{
    borrow::Borrow,
    hash::RandomState,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Capacity of a worker's queue of revocation checks. Views are published one at a time, so at most one is queued.
const REVOCATION_CHECKS_MAX: usize = 4;

/// A handle to the running data plane. Clones share it, and it stops when the last one is dropped.
#[derive(Clone)]
pub struct GatewayHandle(
    // A trait object, so that the compiler need not walk every type of the data plane to prove that a handle is `Send`.
    // It repeats that walk in each `async_trait` method (rust-lang/rust#87012), at ten seconds per method.
    Arc<dyn Borrow<Arc<RunningGateway>> + Send + Sync>,
);

struct RunningGateway {
    shared: Arc<Shared>,
    addresses: ListenerAddresses,
    deferral: AcceptDeferral,
    certificates: Arc<ListenerCertificates>,
    ports: Arc<ListenerPorts>,
    workers: Vec<Arc<Worker>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    log: LogWriter,
    /// Ensures that views are published one at a time.
    turn: tokio::sync::Mutex<()>,
}

/// The status of the data plane.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The log index that every worker enforces.
    pub enforced: u64,
    /// The cluster revision at that index.
    pub revision: u64,
    /// Open client connections.
    pub connections: usize,
    /// Requests in flight.
    pub in_flight: usize,
    /// Routes that are served.
    pub routes: usize,
    /// Documents that this release cannot read, with the reasons. Routes that need them reject requests.
    pub unreadable: Vec<String>,
    /// Whether any route is served even without a lease.
    pub serves_isolated: bool,
}

/// The firewall rules of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirewallStatus {
    /// The number of rules, or 0 if the node has none.
    pub rules: usize,
    /// Equal on two nodes if they have the same rules.
    pub digest: String,
    /// Why the last reload of the rule files failed, or empty if it succeeded.
    pub problem: String,
}

/// Binds the listeners and starts the workers, which enforce `first` from their first request on. The metrics recorder
/// must already be installed, because metric handles are created once and kept.
///
/// # Errors
/// [`GatewayStartError`] says what failed. Nothing is left running.
pub fn start(
    settings: GatewayOptions,
    node: NodeId,
    clock: Arc<dyn GatewayClock>,
    first: Arc<View>,
) -> Result<GatewayHandle, GatewayStartError> {
    let count = settings.workers.max(1);
    let decisions = settings.decisions.as_ref();
    let files = settings.tls.as_ref().map(|(_, files)| files).or_else(|| decisions?.tls.as_ref());
    let of_listeners = || settings.listeners.as_ref()?.tls.as_ref();
    let certificates = Arc::new(ListenerCertificates::new(files.or_else(of_listeners).cloned(), files.is_some())?);
    let tls = certificates.of_settings.clone();
    let mut addresses = ListenerAddresses::default();
    let mut listeners: Vec<Vec<Listener>> = Vec::new();
    listeners.resize_with(count, Vec::new);
    let decisions_tls = tls.clone().filter(|_| decisions.is_some_and(|decisions| decisions.tls.is_some()));
    for (address, tls, is_for_decisions, chosen) in [
        (settings.plain, None, false, &mut addresses.plain),
        (settings.tls.as_ref().map(|(address, _)| *address), tls, false, &mut addresses.tls),
        (decisions.map(|decisions| decisions.address), decisions_tls, true, &mut addresses.decisions),
    ] {
        let Some(address) = address else { continue };
        let (bound, opened) = listen::open(address, count)?;
        settings.node_ports.add(*chosen.insert(bound));
        for (of_worker, socket) in listeners.iter_mut().zip(opened) {
            listen::end_vanished_clients(&socket, settings.caps.idle_timeout);
            of_worker.push(Listener { socket, tls: tls.clone(), is_for_decisions });
        }
    }
    let sockets = listeners.iter().flatten().map(|listener| &listener.socket);
    let deferral = AcceptDeferral::begin(sockets, settings.drain_delay);
    if let Some(rules) = &settings.firewall {
        filter::export_rules_metric(rules, None);
    }
    let (log, buffers) = LogWriter::start(&settings.access_log, &settings.access_log_writer, count)?;
    let compiled = Arc::new(super::issuer_secrets::compile(&first.registry, &Compiled::default(), &*settings.secrets));
    note(&compiled);
    splits::export_returns_metric(&first.registry);
    let limits = Arc::new(NodeLimits::of(&compiled.limits, &NodeLimits::default()));
    let discovery = Discovery::new(settings.dns_servers.clone());
    let reported = ReportedAddresses::of(&first.registry, clock.presumed(), clock.boot_us());
    let targets = Arc::new(NodeTargets::of(&compiled.upstreams, reported, &NodeTargets::default(), &discovery));
    let challenges = AcmeChallenges::of(&first.registry);
    let shared = Arc::new(Shared {
        node,
        node_header: HeaderValue::from(node),
        published: ArcSwap::from_pointee(Published {
            view: first,
            compiled,
            limits,
            targets,
            firewall: settings.firewall.clone(),
        }),
        firewall_problem: Mutex::default(),
        connections: ClientConnections::new(&settings.caps),
        overload: Overload::default(),
        client_requests: ClientRequests::default(),
        cache: Arc::new(NodeCache::new(settings.caps.memory_bytes_max)),
        held_bodies: Arc::new(HeldBodies::new(settings.caps.memory_bytes_max)),
        validations: Arc::new(Semaphore::new(count)),
        resolver: CredentialResolver::new(count),
        proofs: Mutex::default(),
        signing_keys: ArcSwapOption::empty(),
        challenges: ArcSwap::from_pointee(challenges),
        rejections: Mutex::default(),
        client_names: RandomState::new(),
        consumer_meters: ConsumerMeters::new(settings.consumer_metrics_max),
        key_uses: KeyUses::new(clock.boot_us()),
        habits: Mutex::default(),
        in_flight: AtomicUsize::new(0),
        delayed: AtomicUsize::new(0),
        withheld_headers: settings.access_log_fields.headers.iter().map(|_| false.into()).collect(),
        invalid_response_logged_us: AtomicU64::new(0),
        target_checks: Notify::new(),
        learns_until_us: AtomicU64::new(clock.boot_us().saturating_add(first_checks::LEARNING_MAX_US)),
        discovery,
        draining: Draining::default(),
        stop: CancellationToken::new(),
        clock,
        settings,
    });
    let first = shared.published.load_full();
    first.targets.find_credentials(&first.view.registry, &*shared.settings.secrets);
    filter::find_mask_keys(&first.compiled, &first.view.registry, &*shared.settings.secrets);
    super::issuer_secrets::prepare_client_secrets(&first.compiled, &first.view.registry, &*shared.settings.secrets);
    if first.compiled.signs_tokens() {
        token_exchange::find_keys(&shared, &first.view.registry);
    }
    if certificates.is_used_by(&first.compiled) {
        certificates.find(&first.compiled, &first.view.registry, &*shared.settings.secrets, shared.clock.presumed());
    }
    let mut running = RunningGateway {
        shared: Arc::clone(&shared),
        addresses,
        deferral,
        ports: ListenerPorts::new(Arc::clone(&shared), Arc::clone(&certificates), Vec::new()),
        certificates: Arc::clone(&certificates),
        workers: Vec::new(),
        threads: Mutex::default(),
        log,
        turn: tokio::sync::Mutex::default(),
    };
    let mut runtimes = Vec::new();
    for (index, (buffer, listeners)) in buffers.into_iter().zip(listeners).enumerate() {
        let (checks, asked) = mpsc::channel(REVOCATION_CHECKS_MAX);
        let worker = Arc::new(Worker::new(index, Arc::clone(&shared), buffer, checks));
        let (thread, runtime) = run(Arc::clone(&worker), listeners, asked).map_err(GatewayStartError::Worker)?;
        runtimes.push((Arc::clone(&worker), runtime));
        running.workers.push(worker);
        running.threads.lock().push(thread);
    }
    running.ports = ListenerPorts::new(shared, certificates, runtimes);
    drop(running.ports.follow(&first.compiled.listeners));
    Ok(GatewayHandle(Arc::new(Arc::new(running))))
}

/// Runs one worker on a thread of its own.
fn run(
    worker: Arc<Worker>,
    listeners: Vec<Listener>,
    asked: mpsc::Receiver<RevocationCheck>,
) -> std::io::Result<(JoinHandle<()>, tokio::runtime::Handle)> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .event_interval(crate::io::batch::TASKS_PER_POLL)
        .enable_all()
        .build()?;
    let thread = thread::Builder::new().name(format!("worker-{}", worker.index)).stack_size(policy::STACK_BYTES);
    let handle = runtime.handle().clone();
    let thread = thread.spawn(move || {
        #[cfg(target_os = "linux")]
        crate::runtime::time_slice::shorten();
        runtime.block_on(async {
            tokio::spawn(Arc::clone(&worker.deadlines).check());
            tokio::spawn(overload::probe(Arc::clone(&worker)));
            tokio::spawn(maintenance::run(Arc::clone(&worker), asked));
            if worker.index == 0 {
                tokio::spawn(health_checks::run(Arc::clone(&worker.shared)));
                tokio::spawn(name_lookups::run(Arc::clone(&worker.shared)));
            }
            for listener in listeners {
                worker.shared.draining.listener_opened();
                tokio::spawn(listen::accept(Arc::clone(&worker), listener));
            }
            worker.shared.stop.cancelled().await;
        });
        // Drops the requests still in flight, each of which records itself.
        drop(runtime);
    })?;
    Ok((thread, handle))
}

impl GatewayHandle {
    fn running(&self) -> &Arc<RunningGateway> {
        (*self.0).borrow()
    }

    /// Publishes a view. Once the future resolves, every new request on every worker is decided by this view or a later
    /// one. Must be called in the order of the views.
    pub fn publish(&self, view: Arc<View>) -> BoxFuture<'static, ()> {
        let running = Arc::clone(self.running());
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let before = running.shared.published.load_full();
            if view.index < before.view.index {
                return;
            }
            let (registry, of_before) = (&view.registry, &before.view.registry);
            suspension::announce(of_before, registry, running.shared.node, running.shared.clock.time().wall);
            let has_same_rules = before.compiled.has_documents_of(registry)
                && registry.feature_level == of_before.feature_level
                && registry.key_sets.ptr_eq(&of_before.key_sets)
                && (registry.secrets.ptr_eq(&of_before.secrets) || !before.compiled.has_shared_secrets());
            let has_moved = registry.has_teams() && !registry.owners.ptr_eq(&of_before.owners);
            let may_end = !registry.keys.ptr_eq(&of_before.keys)
                || !registry.consumers.ptr_eq(&of_before.consumers)
                || !registry.revocations.ptr_eq(&of_before.revocations)
                || !registry.manual_suspensions.ptr_eq(&of_before.manual_suspensions)
                // A route may no longer accept a caller's team.
                || has_moved
                // An issuer may no longer be trusted, or a policy may deny a request.
                || !has_same_rules;
            let compiled = if !has_same_rules {
                compile(&running.shared, Arc::clone(&view), Arc::clone(&before.compiled)).await
            } else if registry.consumers.ptr_eq(&of_before.consumers) && !has_moved {
                Arc::clone(&before.compiled)
            } else {
                follow_consumers(Arc::clone(&view), Arc::clone(&before.compiled)).await
            };
            let (limits, targets) = running.node_state(&before, &view, &compiled);
            if !has_same_rules || !registry.secrets.ptr_eq(&of_before.secrets) {
                running.find_credentials(&view, &compiled, &targets).await;
            }
            if !registry.notes.ptr_eq(&of_before.notes) || registry.has_teams() != of_before.has_teams() {
                running.shared.challenges.store(Arc::new(AcmeChallenges::of(registry)));
            }
            if !registry.split_returns.ptr_eq(&of_before.split_returns) {
                splits::export_returns_metric(registry);
            }
            let deleted = running.forget_replaced(&before, registry);
            // A request loads this after it has begun, so every request that begins after the store is decided by the
            // new view. Only earlier requests whose credential is no longer valid have to be waited for.
            let (firewall, listeners) = (before.firewall.clone(), Arc::clone(&compiled.listeners));
            running.shared.published.store(Arc::new(Published { view, compiled, limits, targets, firewall }));
            let released = running.ports.follow(&listeners);
            running.shared.target_checks.notify_one();
            running.shared.discovery.check();
            if may_end {
                running.cancel_revoked().await;
            }
            running.forget_consumers(&before.limits, of_before, &deleted);
            released.await;
        })
    }

    /// Reloads upstream credentials, mask keys, shared secrets and certificates. A file may have changed, or the key
    /// that opens sealed secrets may have arrived.
    pub fn refresh_credentials(&self) -> BoxFuture<'static, ()> {
        let running = Arc::clone(self.running());
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let published = running.shared.published.load_full();
            running.find_credentials(&published.view, &published.compiled, &published.targets).await;
            if published.compiled.has_shared_secrets() {
                running.refresh_shared_secrets(published).await;
            }
        })
    }

    /// Replaces the firewall rules. If the new rules could not be read, the previous ones stay and [`Self::firewall`]
    /// reports why.
    pub fn reload_firewall(&self, rules: Result<FirewallRules, String>) -> BoxFuture<'static, ()> {
        let running = Arc::clone(self.running());
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let shared = &running.shared;
            gauge!(metric_names::FIREWALL_RELOAD_FAILED).set(f64::from(u8::from(rules.is_err())));
            let rules = match rules {
                Ok(rules) => rules,
                Err(problem) => {
                    *shared.firewall_problem.lock() = problem;
                    return;
                }
            };
            shared.firewall_problem.lock().clear();
            let before = shared.published.load_full();
            filter::export_rules_metric(&rules, before.firewall.as_deref());
            shared.published.store(Arc::new(Published {
                view: Arc::clone(&before.view),
                compiled: Arc::clone(&before.compiled),
                limits: Arc::clone(&before.limits),
                targets: Arc::clone(&before.targets),
                firewall: Some(Arc::new(rules)),
            }));
            shared.discovery.check();
        })
    }

    /// The status of this node's firewall rules.
    #[must_use]
    pub fn firewall(&self) -> FirewallStatus {
        let shared = &self.running().shared;
        let published = shared.published.load();
        let rules = published.firewall.as_ref();
        FirewallStatus {
            rules: rules.map_or(0, |rules| rules.len()),
            digest: rules.map(|rules| rules.digest().to_owned()).unwrap_or_default(),
            problem: shared.firewall_problem.lock().clone(),
        }
    }

    /// Waits for URLs whose cached responses were invalidated by writes, to be sent to the other nodes.
    pub fn outdated(&self) -> BoxFuture<'static, Vec<OutdatedUrl>> {
        let running = Arc::clone(self.running());
        Box::pin(async move { running.shared.cache.invalidations.next().await })
    }

    /// Invalidates this node's cached responses for URLs that were written through another node.
    pub fn outdate(&self, urls: &[OutdatedUrl]) {
        urls.iter().for_each(|url| self.running().shared.cache.outdate_url(url));
    }

    /// The log index of the view that the workers decide by.
    #[must_use]
    pub fn decides_by(&self) -> u64 {
        self.running().shared.published.load().view.index
    }

    /// Whether the view that the workers decide by accepts `text` as the cluster's canary key.
    #[must_use]
    pub fn accepts_canary(&self, text: &str) -> bool {
        let shared = &self.running().shared;
        access::accepts_canary(&shared.published.load().view, text, shared.clock.time().wall)
    }

    /// The listener addresses, with the ports that the system chose.
    #[must_use]
    pub fn addresses(&self) -> ListenerAddresses {
        self.running().addresses
    }

    /// Whether any listener uses TLS.
    #[must_use]
    pub fn uses_tls(&self) -> bool {
        self.running().certificates.is_in_use()
    }

    /// The listeners of the resources that this node has tried to open. `None` if its settings let it open none.
    #[must_use]
    pub fn listeners(&self) -> Option<Vec<PortStatus>> {
        self.running().shared.settings.listeners.as_ref().map(|_| self.running().ports.status())
    }

    /// Asks clients to move to other nodes while still serving everything, including new connections. Resolves after
    /// `delay`.
    pub fn leave(&self, delay: Duration) -> BoxFuture<'static, ()> {
        let running = Arc::clone(self.running());
        Box::pin(async move {
            running.deferral.end();
            running.ports.drain(|stages| stages.reach(DrainStage::Leaving));
            tokio::time::sleep(delay / 2).await;
            running.ports.drain(|stages| stages.reach(DrainStage::Parting));
            tokio::time::sleep(delay / 2).await;
        })
    }

    /// Stops accepting connections for good, gives requests in flight up to `at_most` to finish, then closes the rest.
    /// Unless [`GatewayHandle::leave`] was called first, idle connections close without notice.
    pub fn drain(&self, at_most: Duration) -> BoxFuture<'static, ()> {
        let running = Arc::clone(self.running());
        Box::pin(async move {
            let shared = &running.shared;
            running.deferral.end();
            let announced = shared.draining.stage() > DrainStage::Serving;
            let last_call = if announced { LAST_CALL.min(at_most / 2) } else { Duration::ZERO };
            running.ports.drain(|stages| stages.close(last_call));
            running.ports.each_connection(ConnectionState::wake);
            if !shared.draining.is_emptied_within(&shared.connections, at_most).await {
                running.ports.each_connection(ConnectionState::end);
            }
            // Join the threads off the runtime, because one of them may be polling this future.
            let _ = tokio::task::spawn_blocking(move || running.stop()).await;
        })
    }

    /// Presents new certificates from the next handshake on.
    ///
    /// # Errors
    /// If the certificates cannot be used. The previous ones stay.
    pub fn reload_certificates(&self, certificates: Certificates) -> Result<(), CertificateError> {
        self.running().certificates.reload(certificates, self.running().shared.clock.presumed())
    }

    /// The verifier of client certificates on a listener with this `client_ca`. Without one, the node's if it has CAs.
    #[must_use]
    pub fn client_verifier(&self, ca: Option<&str>) -> Option<Result<Arc<listen::ClientVerifier>, CertificateError>> {
        self.running().certificates.client_verifier(ca).transpose()
    }

    /// When the listener's certificates expire.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.running().certificates.expiries()
    }

    /// Each certificate that the cluster stores: its name, when the version that is served expires, and why the current
    /// version cannot be used. May block.
    #[must_use]
    pub fn stored_certificates(&self) -> Vec<(machine::Name, Option<u64>, Option<String>)> {
        self.running().certificates.stored()
    }

    /// The view that the workers decide by, and its compiled resources.
    #[must_use]
    pub fn published(&self) -> (Arc<View>, Arc<Compiled>) {
        let published = self.running().shared.published.load();
        (Arc::clone(&published.view), Arc::clone(&published.compiled))
    }

    /// A sentence for each resource that reads a header which this node drops from its trusted proxies' requests.
    #[must_use]
    pub fn dropped_headers(&self) -> Vec<String> {
        let shared = &self.running().shared;
        shared.settings.dropped_headers(&shared.published.load().compiled)
    }

    /// Every target of every upstream, as this node sees it.
    #[must_use]
    pub fn targets(&self) -> Vec<TargetStatus> {
        let shared = &self.running().shared;
        shared.published.load().targets.status(shared.clock.boot_us())
    }

    /// When these key secrets were last presented to this node.
    #[must_use]
    pub fn key_uses(&self, secrets: &[SecretHash]) -> KeyUseReport {
        let shared = &self.running().shared;
        self.running().workers.iter().for_each(|worker| worker.key_uses.flush(&shared.key_uses));
        shared.key_uses.report(secrets, shared.clock.boot_us())
    }

    /// The load of each throttled upstream.
    #[must_use]
    pub fn loads(&self) -> Vec<UpstreamLoad> {
        self.running().shared.published.load().targets.loads()
    }

    /// The request counts of the splits that can be rolled back (`split_return`).
    #[must_use]
    pub fn splits(&self) -> Vec<SplitStatus> {
        let mut all = Vec::new();
        for worker in &self.running().workers {
            let snapshot = worker.snapshot();
            let meters = snapshot.plan.route_states.iter().filter_map(|route_state| route_state.split_meter.as_ref());
            meters.for_each(|meter| meter.add_to(&mut all));
        }
        all
    }

    /// The current status of the data plane.
    #[must_use]
    pub fn status(&self) -> Status {
        let shared = &self.running().shared;
        let published = shared.published.load();
        Status {
            enforced: published.view.index,
            revision: published.view.registry.revision,
            connections: shared.connections.open(),
            in_flight: shared.in_flight.load(Ordering::Relaxed),
            routes: published.compiled.routes.len(),
            unreadable: published.compiled.unreadable.clone(),
            serves_isolated: published
                .compiled
                .routes
                .iter()
                .any(|route| crate::admission::isolation::opt_out(shared, &published.view, route).is_ok()),
        }
    }
}

impl RunningGateway {
    /// Has every worker check its requests in flight, and waits until none with an invalid credential is left. A worker
    /// that has stopped has nothing in flight.
    async fn cancel_revoked(&self) {
        let mut checks = Vec::new();
        for worker in &self.workers {
            let (done, check) = oneshot::channel();
            if worker.checks.send(done).await.is_ok() {
                checks.push(check);
            }
        }
        for check in checks {
            let _ = check.await;
        }
    }

    /// The node's state for the limits and upstreams of `compiled`. Keeps all of it if they have not changed, by which
    /// workers know that they can keep theirs.
    fn node_state(&self, before: &Published, view: &View, compiled: &Compiled) -> (Arc<NodeLimits>, Arc<NodeTargets>) {
        let limits = match Arc::ptr_eq(&compiled.limits, &before.compiled.limits) {
            true => Arc::clone(&before.limits),
            false => Arc::new(NodeLimits::of(&compiled.limits, &before.limits)),
        };
        let reported = || self.shared.reported_addresses(view);
        let targets = match Arc::ptr_eq(&compiled.upstreams, &before.compiled.upstreams) {
            true => Arc::clone(&before.targets),
            false => {
                Arc::new(NodeTargets::of(&compiled.upstreams, reported(), &before.targets, &self.shared.discovery))
            }
        };
        (limits, targets)
    }

    /// Publishes the resources again if a shared secret has changed. The caller holds the turn.
    async fn refresh_shared_secrets(&self, before: Arc<Published>) {
        let (of, source) = (Arc::clone(&before), Arc::clone(&self.shared.settings.secrets));
        let are_stale = move || super::issuer_secrets::are_stale(&of.compiled, &of.view.registry, &*source);
        if !tokio::task::spawn_blocking(are_stale).await.unwrap_or(true) {
            return;
        }
        let view = Arc::clone(&before.view);
        let compiled = compile(&self.shared, Arc::clone(&view), Arc::clone(&before.compiled)).await;
        let (limits, targets) = self.node_state(&before, &view, &compiled);
        self.find_credentials(&view, &compiled, &targets).await;
        let firewall = before.firewall.clone();
        self.shared.published.store(Arc::new(Published { view, compiled, limits, targets, firewall }));
        self.shared.discovery.check();
        self.cancel_revoked().await;
    }

    async fn find_credentials(&self, view: &Arc<View>, compiled: &Arc<Compiled>, targets: &Arc<NodeTargets>) {
        let signs = compiled.signs_tokens();
        let masks = compiled.features.masked().any(|route| route.mask_keys().next().is_some());
        let certificates = self.certificates.is_used_by(compiled).then(|| Arc::clone(&self.certificates));
        if signs || masks || targets.have_credentials() || certificates.is_some() || !compiled.introspections.is_empty()
        {
            let (view, compiled) = (Arc::clone(view), Arc::clone(compiled));
            let (targets, shared) = (Arc::clone(targets), Arc::clone(&self.shared));
            let finding = move || {
                targets.find_credentials(&view.registry, &*shared.settings.secrets);
                filter::find_mask_keys(&compiled, &view.registry, &*shared.settings.secrets);
                super::issuer_secrets::prepare_client_secrets(&compiled, &view.registry, &*shared.settings.secrets);
                if signs {
                    token_exchange::find_keys(&shared, &view.registry);
                }
                if let Some(certificates) = certificates {
                    let now = shared.clock.presumed();
                    certificates.find(&compiled, &view.registry, &*shared.settings.secrets, now);
                }
            };
            // If this fails, the previous values stay, and new upstreams have no credential.
            let _ = tokio::task::spawn_blocking(finding).await;
        }
    }

    /// Stops the threads. Each caller blocks until they have exited, and a bounded time for the access log.
    fn stop(&self) {
        self.signal_stop();
        let mut threads = self.threads.lock();
        for thread in threads.drain(..) {
            let _ = thread.join();
        }
        self.log.stop();
    }

    fn signal_stop(&self) {
        self.shared.stop.cancel();
    }
}

impl Drop for RunningGateway {
    fn drop(&mut self) {
        self.signal_stop();
    }
}

async fn compile(shared: &Shared, view: Arc<View>, before: Arc<Compiled>) -> Arc<Compiled> {
    let source = Arc::clone(&shared.settings.secrets);
    let compiling =
        tokio::task::spawn_blocking(move || super::issuer_secrets::compile(&view.registry, &before, &*source));
    let compiled = compiling.await.unwrap_or_else(no_routes);
    note(&compiled);
    Arc::new(compiled)
}

/// Like [`compile`], if only consumers have changed. Reads no secrets, and repeats no errors in the log.
async fn follow_consumers(view: Arc<View>, before: Arc<Compiled>) -> Arc<Compiled> {
    let following = tokio::task::spawn_blocking(move || before.with_consumers_of(&view.registry));
    Arc::new(following.await.unwrap_or_else(no_routes))
}

/// Serves no routes rather than an outdated configuration.
fn no_routes(error: tokio::task::JoinError) -> Compiled {
    tracing::error!(%error, "the resources could not be compiled: no route is served");
    Compiled::default()
}

/// Reports unreadable documents in the log and the metrics, and updates the route count.
fn note(compiled: &Compiled) {
    for unreadable in &compiled.unreadable {
        tracing::error!(document = %unreadable, "this release cannot read a document: requests to the routes that need it are rejected");
    }
    gauge!(metric_names::RESOURCES_UNREADABLE).set(u32::try_from(compiled.unreadable.len()).unwrap_or(u32::MAX));
    gauge!(metric_names::ROUTES).set(u32::try_from(compiled.routes.len()).unwrap_or(u32::MAX));
}

#[cfg(test)]
mod tests;
