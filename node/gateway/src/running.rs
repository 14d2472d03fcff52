//! The running data plane: its threads and listeners, the views that it is given, and its end.

use super::{
    GatewayClock, GatewayOptions, GatewayStartError, Worker,
    caching::{NodeCache, OutdatedUrl},
    challenges::AcmeChallenges,
    draining::{DrainStage, Draining},
    exchange, filter,
    forward::{
        UpstreamLoad,
        discovery::{self, Discovery},
        health::{self, NodeTargets, TargetStatus},
    },
    key_use::{KeyUseReport, KeyUses},
    limit::NodeLimits,
    maintenance,
    overload::{self, ClientRequests, Overload},
    record::LogWriter,
    resolve::CredentialResolver,
    splits,
    splits::SplitStatus,
    suspension,
    validate::HeldBodies,
    worker::{Published, RevocationCheck, Shared},
};
use crate::{
    listen,
    listen::{
        CertificateError, Certificates, Expiry, Listener, ListenerAddresses, admission::ClientConnections,
        connection::Connection, tls::ListenerCertificates,
    },
};
use ::firewall::FirewallRules;
use arc_swap::{ArcSwap, ArcSwapOption};
use futures::future::BoxFuture;
use http::HeaderValue;
use machine::{View, key::SecretHash, member::NodeId};
use metrics::gauge;
use parking_lot::Mutex;
use resources::compile::Compiled;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// Looks that wait for one worker. Views are published one after the other, so there is one.
const LOOKS_MAX: usize = 4;

/// How long a connection without a request in flight may still bring one after the listeners have closed, if its client
/// could not be told before: longer than a TLS handshake takes around the world.
const LAST_CALL: Duration = Duration::from_secs(2);

/// The running data plane. Clones are the same one; when the last is dropped, it stops.
#[derive(Clone)]
pub struct GatewayHandle(Arc<RunningGateway>);

struct RunningGateway {
    shared: Arc<Shared>,
    addresses: ListenerAddresses,
    certificates: Option<Arc<ListenerCertificates>>,
    workers: Vec<Arc<Worker>>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    log: LogWriter,
    /// Views are published one after the other.
    turn: tokio::sync::Mutex<()>,
}

/// What the data plane says of itself.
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
    /// Documents that this release cannot read, and why; the routes that need them are refused.
    pub unreadable: Vec<String>,
    /// Whether some route is served without a lease too.
    pub serves_isolated: bool,
}

/// The firewall rules of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FirewallStatus {
    /// How many look at requests; 0 if the node has none.
    pub rules: usize,
    /// Equal on two nodes if their rules are.
    pub digest: String,
    /// Why they are older than their files; empty if they are not.
    pub problem: String,
}

/// Binds the listeners and starts the workers, which enforce `first` from their first request on. The recorder of
/// metrics must be installed before: handles are made once and kept.
///
/// # Errors
/// [`GatewayStartError`] says what could not be had; nothing is left running.
pub fn start(
    settings: GatewayOptions,
    node: NodeId,
    clock: Arc<dyn GatewayClock>,
    first: Arc<View>,
) -> Result<GatewayHandle, GatewayStartError> {
    let count = settings.workers.max(1);
    let certificates = settings.tls.as_ref().map(|(_, files)| ListenerCertificates::new(files.clone()).map(Arc::new));
    let certificates = certificates.transpose()?;
    let tls = certificates.as_ref().map(|certificates| Arc::clone(&certificates.tls));
    let mut addresses = ListenerAddresses::default();
    let mut listeners: Vec<Vec<Listener>> = Vec::new();
    listeners.resize_with(count, Vec::new);
    for (address, tls) in [(settings.plain, None), (settings.tls.as_ref().map(|(address, _)| *address), tls.clone())] {
        let Some(address) = address else { continue };
        let (bound, opened) = listen::open(address, count)?;
        if tls.is_some() {
            addresses.tls = Some(bound)
        } else {
            addresses.plain = Some(bound)
        }
        for (of_worker, socket) in listeners.iter_mut().zip(opened) {
            of_worker.push(Listener { socket, tls: tls.clone() });
        }
    }
    if let Some(rules) = &settings.firewall {
        crate::firewall::tell_rules(rules, None);
    }
    let (log, buffers) = LogWriter::start(&settings.access_log, count)?;
    let compiled = Arc::new(Compiled::new(&first.registry, &Compiled::default()));
    note(&compiled);
    splits::tell_returns(&first.registry);
    let limits = Arc::new(NodeLimits::of(&compiled.limits, &NodeLimits::default()));
    let discovery = Discovery::default();
    let targets = Arc::new(NodeTargets::of(&compiled.upstreams, &NodeTargets::default(), &discovery));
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
        key_uses: KeyUses::new(clock.boot_us()),
        habits: Mutex::default(),
        in_flight: AtomicUsize::new(0),
        answers_told_us: AtomicU64::new(0),
        target_checks: Notify::new(),
        discovery,
        draining: Draining::default(),
        stop: CancellationToken::new(),
        clock,
        settings,
    });
    let first = shared.published.load_full();
    first.targets.find_credentials(&first.view.registry, &*shared.settings.secrets);
    filter::find_mask_keys(&first.compiled, &first.view.registry, &*shared.settings.secrets);
    if first.compiled.signs_tokens() {
        exchange::find_keys(&shared, &first.view.registry);
    }
    if let Some(certificates) = &certificates {
        let now = shared.clock.time().wall;
        certificates.find(&first.compiled.certificates, &first.view.registry, &*shared.settings.secrets, now);
    }
    let mut running = RunningGateway {
        shared: Arc::clone(&shared),
        addresses,
        certificates,
        workers: Vec::new(),
        threads: Mutex::default(),
        log,
        turn: tokio::sync::Mutex::default(),
    };
    for (index, (buffer, listeners)) in buffers.into_iter().zip(listeners).enumerate() {
        let (checks, asked) = mpsc::channel(LOOKS_MAX);
        let worker = Arc::new(Worker::new(index, Arc::clone(&shared), buffer, checks));
        let thread = run(Arc::clone(&worker), listeners, asked).map_err(GatewayStartError::Worker)?;
        running.workers.push(worker);
        running.threads.lock().push(thread);
    }
    Ok(GatewayHandle(Arc::new(running)))
}

/// Runs one worker on a thread of its own.
fn run(
    worker: Arc<Worker>,
    listeners: Vec<Listener>,
    asked: mpsc::Receiver<RevocationCheck>,
) -> std::io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .event_interval(crate::batch::TASKS_PER_POLL)
        .enable_all()
        .build()?;
    let thread = thread::Builder::new().name(format!("worker-{}", worker.index)).stack_size(policy::STACK_BYTES);
    thread.spawn(move || {
        runtime.block_on(async {
            tokio::spawn(Arc::clone(&worker.deadlines).look());
            tokio::spawn(overload::probe(Arc::clone(&worker)));
            tokio::spawn(maintenance::run(Arc::clone(&worker), asked));
            if worker.index == 0 {
                tokio::spawn(health::run(Arc::clone(&worker.shared)));
                tokio::spawn(discovery::run(Arc::clone(&worker.shared)));
            }
            for listener in listeners {
                worker.shared.draining.listener_opened();
                tokio::spawn(listen::accept(Arc::clone(&worker), listener));
            }
            worker.shared.stop.cancelled().await;
        });
        // Ends what is still in flight; each is recorded as it goes.
        drop(runtime);
    })
}

impl GatewayHandle {
    /// Makes a view the one that decides. When the future resolves, every request that begins from then on is decided by
    /// it (or a later one), on every worker. Must be called in the order of the views.
    pub fn publish(&self, view: Arc<View>) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.0);
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let before = running.shared.published.load_full();
            if view.index < before.view.index {
                return;
            }
            let (registry, of_before) = (&view.registry, &before.view.registry);
            suspension::announce(of_before, registry, running.shared.node, running.shared.clock.time().wall);
            let has_same_rules = registry.resources_revision == before.compiled.revision
                && registry.feature_level == of_before.feature_level
                && registry.key_sets.ptr_eq(&of_before.key_sets);
            let may_end = !registry.keys.ptr_eq(&of_before.keys)
                || !registry.consumers.ptr_eq(&of_before.consumers)
                || !registry.revocations.ptr_eq(&of_before.revocations)
                // An issuer may be trusted no more.
                || (!has_same_rules && !before.compiled.issuers.is_empty());
            let (compiled, limits, targets) = if has_same_rules {
                (Arc::clone(&before.compiled), Arc::clone(&before.limits), Arc::clone(&before.targets))
            } else {
                let compiled = compile(Arc::clone(&view), Arc::clone(&before.compiled)).await;
                let limits = NodeLimits::of(&compiled.limits, &before.limits);
                let targets = NodeTargets::of(&compiled.upstreams, &before.targets, &running.shared.discovery);
                (compiled, Arc::new(limits), Arc::new(targets))
            };
            if !has_same_rules || !registry.secrets.ptr_eq(&of_before.secrets) {
                running.find_credentials(&view, &compiled, &targets).await;
            }
            if !registry.notes.ptr_eq(&of_before.notes) {
                running.shared.challenges.store(Arc::new(AcmeChallenges::of(registry)));
            }
            if !registry.split_returns.ptr_eq(&of_before.split_returns) {
                splits::tell_returns(registry);
            }
            // A request loads this after it has begun, so every request that begins after the store is decided by it.
            // Only earlier requests whose credential is no longer valid have to be waited for.
            let firewall = before.firewall.clone();
            running.shared.published.store(Arc::new(Published { view, compiled, limits, targets, firewall }));
            running.shared.target_checks.notify_one();
            running.shared.discovery.look();
            if may_end {
                running.cut().await;
            }
        })
    }

    /// Looks again for the credentials of upstreams, the keys of masks and certificates: a file may have changed, or a key to secrets arrived.
    pub fn refresh_credentials(&self) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.0);
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let published = running.shared.published.load_full();
            running.find_credentials(&published.view, &published.compiled, &published.targets).await;
        })
    }

    /// Searches requests by other firewall rules from now on. Where they could not be read, those before stay, and
    /// [`Self::firewall`] says why.
    pub fn reload_firewall(&self, rules: Result<FirewallRules, String>) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.0);
        Box::pin(async move {
            let _turn = running.turn.lock().await;
            let shared = &running.shared;
            gauge!("quorate_firewall_reload_failed").set(f64::from(u8::from(rules.is_err())));
            let rules = match rules {
                Ok(rules) => rules,
                Err(problem) => {
                    *shared.firewall_problem.lock() = problem;
                    return;
                }
            };
            shared.firewall_problem.lock().clear();
            let before = shared.published.load_full();
            crate::firewall::tell_rules(&rules, before.firewall.as_deref());
            shared.published.store(Arc::new(Published {
                view: Arc::clone(&before.view),
                compiled: Arc::clone(&before.compiled),
                limits: Arc::clone(&before.limits),
                targets: Arc::clone(&before.targets),
                firewall: Some(Arc::new(rules)),
            }));
        })
    }

    /// By which rules this node searches requests.
    #[must_use]
    pub fn firewall(&self) -> FirewallStatus {
        let shared = &self.0.shared;
        let published = shared.published.load();
        let rules = published.firewall.as_ref();
        FirewallStatus {
            rules: rules.map_or(0, |rules| rules.len()),
            digest: rules.map(|rules| rules.digest().to_owned()).unwrap_or_default(),
            problem: shared.firewall_problem.lock().clone(),
        }
    }

    /// Waits for writes that have outdated stored answers, for the other nodes.
    pub fn outdated(&self) -> BoxFuture<'static, Vec<OutdatedUrl>> {
        let running = Arc::clone(&self.0);
        Box::pin(async move { running.shared.cache.invalidations.next().await })
    }

    /// Outdates what this node has stored: another one has taken these writes.
    pub fn outdate(&self, urls: &[OutdatedUrl]) {
        urls.iter().for_each(|url| self.0.shared.cache.outdate_url(url));
    }

    /// The number of the log entry behind which the state is by which the workers decide.
    #[must_use]
    pub fn decides_by(&self) -> u64 {
        self.0.shared.published.load().view.index
    }

    /// Whether the view that the workers decide by accepts `text` as the cluster's canary key.
    #[must_use]
    pub fn accepts_canary(&self, text: &str) -> bool {
        let shared = &self.0.shared;
        access::accepts_canary(&shared.published.load().view, text, shared.clock.time().wall)
    }

    /// Where the listeners are, with the ports that the system chose.
    #[must_use]
    pub fn addresses(&self) -> ListenerAddresses {
        self.0.addresses
    }

    /// Asks clients to look elsewhere while everything is still served, new connections too. Resolves after the delay.
    pub fn leave(&self, delay: Duration) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.0);
        Box::pin(async move {
            running.shared.draining.reach(DrainStage::Leaving);
            tokio::time::sleep(delay / 2).await;
            running.shared.draining.reach(DrainStage::Parting);
            tokio::time::sleep(delay / 2).await;
        })
    }

    /// Takes no new connections, lets requests in flight finish for at most this long, then ends what is left. It cannot
    /// be started again. Without [`GatewayHandle::leave`] before it, connections that are idle end unannounced.
    pub fn drain(&self, at_most: Duration) -> BoxFuture<'static, ()> {
        let running = Arc::clone(&self.0);
        Box::pin(async move {
            let shared = &running.shared;
            let announced = shared.draining.stage() > DrainStage::Serving;
            shared.draining.close(if announced { LAST_CALL.min(at_most / 2) } else { Duration::ZERO });
            running.each_connection(Connection::wake);
            let emptied = shared.draining.emptied(&shared.connections);
            if tokio::time::timeout(at_most, emptied).await.is_err() {
                running.each_connection(Connection::end);
            }
            // Threads are waited for off the runtime: they may belong to the one that polls this.
            let _ = tokio::task::spawn_blocking(move || running.stop()).await;
        })
    }

    /// Shows other certificates from the next handshake on.
    ///
    /// # Errors
    /// If they cannot be used; the ones before stay.
    pub fn reload_certificates(&self, certificates: Certificates) -> Result<(), CertificateError> {
        match &self.0.certificates {
            Some(shown) => shown.reload(certificates, self.0.shared.clock.time().wall),
            None => Ok(()),
        }
    }

    /// When the certificates that it shows end.
    #[must_use]
    pub fn expiries(&self) -> Vec<Expiry> {
        self.0.certificates.as_ref().map(|shown| shown.tls.load().expiries()).unwrap_or_default()
    }

    /// Reopens the file of the access log, after a rotation has renamed it.
    pub fn reopen_access_log(&self) {
        self.0.log.reopen();
    }

    /// Every target of every upstream, as this node sees it.
    #[must_use]
    pub fn targets(&self) -> Vec<TargetStatus> {
        let shared = &self.0.shared;
        shared.published.load().targets.status(shared.clock.boot_us())
    }

    /// When these secrets of keys were last shown to this node.
    #[must_use]
    pub fn key_uses(&self, secrets: &[SecretHash]) -> KeyUseReport {
        let shared = &self.0.shared;
        shared.key_uses.report(secrets, shared.clock.boot_us())
    }

    /// The requests of upstreams that do not get all that comes.
    #[must_use]
    pub fn loads(&self) -> Vec<UpstreamLoad> {
        self.0.shared.published.load().targets.loads()
    }

    /// What becomes of the requests of splits that may go back.
    #[must_use]
    pub fn splits(&self) -> Vec<SplitStatus> {
        let mut all = Vec::new();
        for worker in &self.0.workers {
            let snapshot = worker.snapshot();
            let meters = snapshot.plan.route_states.iter().filter_map(|route_state| route_state.split_meter.as_ref());
            meters.for_each(|meter| meter.add_to(&mut all));
        }
        all
    }

    /// What it says of itself.
    #[must_use]
    pub fn status(&self) -> Status {
        let shared = &self.0.shared;
        let published = shared.published.load();
        Status {
            enforced: published.view.index,
            revision: published.view.registry.revision,
            connections: shared.connections.open(),
            in_flight: shared.in_flight.load(Ordering::Relaxed),
            routes: published.compiled.routes.len(),
            unreadable: published.compiled.unreadable.clone(),
            serves_isolated: published.compiled.routes.iter().any(|route| route.serves_isolated),
        }
    }
}

impl RunningGateway {
    /// Has every worker look through what it has in flight, and waits until nothing is left whose credential holds no
    /// more. A worker that has ended has nothing in flight.
    async fn cut(&self) {
        let mut checks = Vec::new();
        for worker in &self.workers {
            let (done, look) = oneshot::channel();
            if worker.checks.send(done).await.is_ok() {
                checks.push(look);
            }
        }
        for look in checks {
            let _ = look.await;
        }
    }

    async fn find_credentials(&self, view: &Arc<View>, compiled: &Arc<Compiled>, targets: &Arc<NodeTargets>) {
        let signs = compiled.signs_tokens();
        let masks = compiled.routes.iter().any(|route| route.mask_keys().next().is_some());
        let certificates = self.certificates.clone().filter(|shown| shown.follows_cluster(&compiled.certificates));
        if signs || masks || targets.have_credentials() || certificates.is_some() {
            let (view, compiled) = (Arc::clone(view), Arc::clone(compiled));
            let (targets, shared) = (Arc::clone(targets), Arc::clone(&self.shared));
            let finding = move || {
                targets.find_credentials(&view.registry, &*shared.settings.secrets);
                filter::find_mask_keys(&compiled, &view.registry, &*shared.settings.secrets);
                if signs {
                    exchange::find_keys(&shared, &view.registry);
                }
                if let Some(certificates) = certificates {
                    let now = shared.clock.time().wall;
                    certificates.find(&compiled.certificates, &view.registry, &*shared.settings.secrets, now);
                }
            };
            // If it fails, the values of before stay, and new upstreams have none.
            let _ = tokio::task::spawn_blocking(finding).await;
        }
    }

    fn each_connection(&self, act: impl Fn(&Connection)) {
        for worker in &self.workers {
            let connections: Vec<Arc<Connection>> = worker.connections.lock().values().cloned().collect();
            connections.iter().for_each(|connection| act(connection));
        }
    }

    /// Ends the threads. Blocks until they are gone and the log is written.
    fn stop(&self) {
        self.signal_stop();
        let threads = std::mem::take(&mut *self.threads.lock());
        for thread in threads {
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

async fn compile(view: Arc<View>, before: Arc<Compiled>) -> Arc<Compiled> {
    let compiling = tokio::task::spawn_blocking(move || Compiled::new(&view.registry, &before));
    let compiled = compiling.await.unwrap_or_else(|error| {
        // Nothing is served rather than what is no longer in force.
        tracing::error!(%error, "the resources could not be compiled: no route is served");
        Compiled::default()
    });
    note(&compiled);
    Arc::new(compiled)
}

/// Says what cannot be read, in the log and the metrics.
fn note(compiled: &Compiled) {
    for unreadable in &compiled.unreadable {
        tracing::error!(document = %unreadable, "this release cannot read a document: the routes that need it are refused");
    }
    gauge!("quorate_resources_unreadable").set(u32::try_from(compiled.unreadable.len()).unwrap_or(u32::MAX));
    gauge!("quorate_routes").set(u32::try_from(compiled.routes.len()).unwrap_or(u32::MAX));
}
