//! The state of one worker thread: the current view, prepared for this thread, and everything that is better not shared
//! between threads (upstream connections, cached decisions, random numbers, the access log's buffer).
//!
//! The locks here are never contended, because only their own thread takes them. They exist because a future must be
//! `Send` to be spawned, even if it never leaves its thread.

mod hand_over;

use super::{
    anomalies::{self, Habits},
    challenges::AcmeChallenges,
    consumer_meters::ConsumerMeters,
    draining::Draining,
    failures::{WorkerFailures, record_us},
    latency::{RouteLatencies, WorkerLag},
    limit::kept::{NodeLimits, RouteLimits, WorkerLimits},
    log::LogBuffer,
    meter::{CacheMeter, RouteMeter, StageMeters},
    overload::{ClientRequests, Overload},
    rejections::RejectionCounts,
    resolve::CredentialResolver,
    splits::SplitMeter,
};
use crate::{
    client::{
        in_flight::RequestsInFlight,
        key_use::{KeyUses, RecentKeyUses},
    },
    forward::{Deadlines, UpstreamPool, discovery::Discovery, health::NodeTargets},
    io::{held::HeldBodies, random::Random},
    options::{GatewayClock, GatewayOptions},
    state::{
        cache::NodeCache, connections::ClientConnections, date::DateField, filters::RouteFilters,
        forward_auth::AuthService, header_rules::CallerHeaders, mirror::Mirror,
    },
};
use ::firewall::FirewallRules;
use access::{CallerTokens, DecisionCache, KeyCache, LimitSelection, TokenCache};
use allowances::inject_bug;
use arc_swap::{ArcSwap, ArcSwapOption};
use connections::{ConnectionState, IdMap};
use http::HeaderValue;
use machine::{Registry, View, member::NodeId};
use parking_lot::Mutex;
use resources::compile::{Compiled, SharedList};
use std::{
    hash::RandomState,
    net::IpAddr,
    sync::{
        Arc, Once,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};
use tokens::{SigningKeys, dpop::Replays};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// The state that all workers share.
pub(crate) struct Shared {
    pub(crate) settings: GatewayOptions,
    pub(crate) node: NodeId,
    /// The node id as the value of `X-Quorate-Node`.
    pub(crate) node_header: HeaderValue,
    pub(crate) clock: Arc<dyn GatewayClock>,
    /// The current view. A request loads it after it has begun, and so sees everything published before then.
    pub(crate) published: ArcSwap<Published>,
    pub(crate) connections: ClientConnections,
    pub(crate) overload: Overload,
    pub(crate) client_requests: ClientRequests,
    /// The response cache.
    pub(crate) cache: Arc<NodeCache>,
    /// The memory budget for bodies that are fully buffered for validation or caching.
    pub(crate) held_bodies: Arc<HeldBodies>,
    /// Bounds how many long bodies are validated or searched concurrently, because each takes a CPU.
    pub(crate) validations: Arc<Semaphore>,
    /// Resolves credentials that cannot be checked synchronously.
    pub(crate) resolver: CredentialResolver,
    /// Proofs of possession that were used on this node.
    pub(crate) proofs: Mutex<Replays>,
    /// The keys with which the cluster signs tokens, or `None` until they are needed.
    pub(crate) signing_keys: ArcSwapOption<SigningKeys>,
    /// The responses to pending ACME challenges.
    pub(crate) challenges: ArcSwap<AcmeChallenges>,
    /// Rejections not yet reported to the cluster.
    pub(crate) rejections: Mutex<RejectionCounts>,
    /// The key with which the workers' records of failed requests tell clients apart.
    pub(crate) client_names: RandomState,
    /// The counters by consumer, if the node's settings ask for them.
    pub(crate) consumer_meters: Option<Box<ConsumerMeters>>,
    /// When each key secret was last presented.
    pub(crate) key_uses: KeyUses,
    /// The baselines of caller behaviour.
    pub(crate) habits: Mutex<Habits>,
    pub(crate) in_flight: AtomicUsize,
    /// Those of them that a rate delays.
    pub(crate) delayed: AtomicUsize,
    /// For each header of the access log, whether a route has accepted credentials in it.
    pub(crate) withheld_headers: Box<[AtomicBool]>,
    /// Why the last reload of the firewall rules failed, or empty if it succeeded.
    pub(crate) firewall_problem: Mutex<String>,
    /// When an invalid upstream response was last logged, by the boot clock. 0 means never.
    pub(crate) invalid_response_logged_us: AtomicU64,
    /// Notified when the health of a target needs checking.
    pub(crate) target_checks: Notify,
    /// Until when on the boot clock the node's readiness waits for the first lookups and checks of its targets.
    pub(crate) learns_until_us: AtomicU64,
    /// Finds the servers that upstream names resolve to.
    pub(crate) discovery: Discovery,
    pub(crate) draining: Draining,
    /// Cancelled to stop the workers.
    pub(crate) stop: CancellationToken,
}

/// A view, and what was compiled from it.
pub(crate) struct Published {
    pub(crate) view: Arc<View>,
    pub(crate) compiled: Arc<Compiled>,
    pub(crate) limits: Arc<NodeLimits>,
    pub(crate) targets: Arc<NodeTargets>,
    /// The rules for routes with a firewall, or `None` if the node has none.
    pub(crate) firewall: Option<Arc<FirewallRules>>,
}

/// The state of one worker thread.
pub(crate) struct Worker {
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    pub(crate) log: Arc<LogBuffer>,
    /// Recent requests that were rejected or failed.
    pub(crate) failures: WorkerFailures,
    pub(crate) deadlines: Arc<Deadlines>,
    pub(crate) in_flight: Arc<RequestsInFlight>,
    /// Asks the worker to check its requests in flight: see [`crate::runtime::maintenance`].
    pub(crate) checks: mpsc::Sender<RevocationCheck>,
    pub(crate) stages: StageMeters,
    pub(crate) connections: Mutex<IdMap<Arc<ConnectionState>>>,
    /// Bytes of request bodies that wait for a connection to their upstream.
    pub(crate) buffered_bytes: Arc<AtomicUsize>,
    /// A scratch buffer for encoding the subject of a limit.
    pub(crate) scratch: Mutex<Vec<u8>>,
    /// The number of background waits for an allowance, by shadow limits and by rejection counting.
    pub(crate) shadows: Arc<AtomicUsize>,
    /// The number of mirrored requests in flight.
    pub(crate) mirrored: Arc<AtomicUsize>,
    /// Whether the worker lags so much that it rejects new requests.
    pub(crate) is_late: AtomicBool,
    pub(crate) lag: WorkerLag,
    next_connection: AtomicU64,
    pub(crate) date: DateField,
    pub(crate) random: Random,
    /// Recent callers, if anomaly detection is on.
    pub(crate) seen: Mutex<anomalies::SeenCallers>,
    /// Uses of keys that are not yet in [`Shared::key_uses`].
    pub(crate) key_uses: RecentKeyUses,
    /// Tokens that this worker has verified.
    pub(crate) tokens: Mutex<TokenCache>,
    /// The tokens that identify callers to upstreams.
    pub(crate) caller_tokens: Mutex<CallerTokens>,
    local: Mutex<Local>,
}

/// Asks a worker to cancel the requests of revoked credentials. The worker replies when none is left.
pub(crate) type RevocationCheck = oneshot::Sender<()>;

struct Local {
    /// The source from which `snapshot` was built.
    published: Arc<Published>,
    snapshot: Arc<Snapshot>,
}

/// The current view and routing plan of one worker.
pub(crate) struct Snapshot {
    pub(crate) view: Arc<View>,
    pub(crate) plan: Arc<RoutingPlan>,
    /// The accepted keys. Shared only by snapshots whose views have the same keys.
    pub(crate) keys: Arc<Mutex<KeyCache>>,
}

/// The lease and the view by which a request is decided: see [`Worker::current_view`].
pub(crate) struct CurrentView {
    /// Boot clock time.
    pub(crate) now_us: u64,
    pub(crate) has_lease: bool,
    pub(crate) snapshot: Arc<Snapshot>,
}

/// The compiled resources, with this worker's state for each.
pub(crate) struct RoutingPlan {
    pub(crate) compiled: Arc<Compiled>,
    /// Indexed like the compiled routes.
    pub(crate) route_states: RouteStates,
    /// The metrics of requests that match no route.
    pub(crate) unrouted: RouteMeter,
    /// Whether any route has a CORS policy.
    pub(crate) has_cors: bool,
    /// Whether any route caches responses.
    pub(crate) has_cache: bool,
    /// Whether the routes were searched for [`Shared::withheld_headers`].
    pub(crate) credentials_searched: Once,
    pub(crate) decisions: Arc<Mutex<DecisionCache>>,
    pub(crate) limits: Arc<WorkerLimits>,
    /// One pool for each upstream, however many routes share it. Sorted by the upstream's name.
    pub(crate) pools: Arc<[Arc<UpstreamPool>]>,
}

/// A worker's state for each route.
#[derive(Clone, Default)]
pub(crate) struct RouteStates(SharedList<RouteState>);

/// A worker's state for one route.
pub(crate) struct RouteState {
    /// `None` if the route has no upstream, or none that this release can read.
    pub(crate) pool: Option<Arc<UpstreamPool>>,
    /// The parts of a split, with their weights.
    split: Vec<(Arc<UpstreamPool>, u32)>,
    /// The request counts of the parts, if the split can be rolled back.
    pub(crate) split_meter: Option<Arc<SplitMeter>>,
    /// The destinations of request copies.
    pub(crate) mirrors: Box<[Arc<Mirror>]>,
    /// `None` if the route has no `forward_auth`.
    pub(crate) auth_service: Option<Box<AuthService>>,
    /// Whether the route's own options need `pipeline/arrival.rs`.
    pub(crate) changes_on_arrival: bool,
    /// False if the route has `log: failures`.
    pub(crate) logs_successes: bool,
    pub(crate) caller_headers: CallerHeaders,
    pub(crate) meter: RouteMeter,
    /// Kept when the route changes, because requests may be waiting.
    pub(crate) latencies: Arc<RouteLatencies>,
    /// `None` if the route has no cache.
    pub(crate) cache_meter: Option<CacheMeter>,
    pub(crate) limits: super::limit::sets::RouteLimitSets,
    pub(crate) filters: RouteFilters,
}

impl Shared {
    /// Whether the node holds a valid lease at this boot clock time.
    pub(crate) fn holds_lease(&self, boot_us: u64) -> bool {
        inject_bug!(IgnoresTheLease, return true);
        self.settings.lease.is_valid(boot_us)
    }
}

impl RouteStates {
    #[inline]
    pub(crate) fn get(&self, route: usize) -> Option<&RouteState> {
        self.0.get(route).map(Arc::as_ref)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RouteState> {
        self.0.iter().map(Arc::as_ref)
    }
}

impl RouteState {
    /// All pools that the route sends requests to.
    pub(crate) fn pools(&self) -> impl Iterator<Item = &Arc<UpstreamPool>> {
        let split = self.split.iter().map(|(pool, _)| pool);
        let service = self.auth_service.iter().flat_map(|service| &service.pool);
        self.pool.iter().chain(split).chain(self.mirrors.iter().map(|mirror| mirror.pool())).chain(service)
    }

    /// A `choice` with which [`Self::pool`] selects the first wanted part of a split, of those with any weight.
    pub(crate) fn choice_of(&self, is_wanted: impl Fn(&UpstreamPool) -> bool) -> Option<u64> {
        let part = self.split.iter().position(|(pool, weight)| *weight > 0 && is_wanted(pool))?;
        Some(self.split.iter().take(part).map(|(_, weight)| u64::from(*weight)).sum())
    }

    /// The pool for a request, or `None` if a required document cannot be read. `choice` selects the part of a split.
    pub(crate) fn pool(&self, registry: &Registry, choice: impl FnOnce() -> u64) -> Option<&Arc<UpstreamPool>> {
        if let Some(to) = self.split_meter.as_ref().and_then(|meter| meter.returned_to(registry)) {
            return self.split.iter().map(|(pool, _)| pool).find(|pool| pool.upstream().name == *to);
        }
        let total: u64 = self.split.iter().map(|(_, weight)| u64::from(*weight)).sum();
        if total == 0 {
            return self.pool.as_ref();
        }
        let mut left = choice() % total;
        let part = self.split.iter().find(|(_, weight)| match left.checked_sub(u64::from(*weight)) {
            Some(behind) => {
                left = behind;
                false
            }
            None => true,
        });
        part.map(|(pool, _)| pool)
    }
}

impl Worker {
    pub(crate) fn new(
        index: usize,
        shared: Arc<Shared>,
        log: Arc<LogBuffer>,
        checks: mpsc::Sender<RevocationCheck>,
    ) -> Self {
        let published = shared.published.load_full();
        let random = Random::default();
        let plan = Arc::new(RoutingPlan::new(&published, None, index, &random));
        let snapshot = Arc::new(Snapshot { view: published.view.clone(), plan, keys: Arc::default() });
        Self {
            index,
            failures: WorkerFailures::new(
                shared.settings.workers,
                shared.client_names.clone(),
                record_us(shared.clock.boot_us()),
            ),
            shared,
            log,
            deadlines: Arc::new(Deadlines::new()),
            in_flight: Arc::default(),
            checks,
            stages: StageMeters::new(index),
            connections: Mutex::default(),
            buffered_bytes: Arc::default(),
            scratch: Mutex::default(),
            shadows: Arc::default(),
            mirrored: Arc::default(),
            is_late: AtomicBool::new(false),
            lag: WorkerLag::default(),
            next_connection: AtomicU64::new(0),
            date: DateField::default(),
            random,
            seen: Mutex::default(),
            key_uses: RecentKeyUses::default(),
            tokens: Mutex::default(),
            caller_tokens: Mutex::default(),
            local: Mutex::new(Local { published, snapshot }),
        }
    }

    /// Reads the clock, the lease and the view. Call it after the request has begun, and again after each wait.
    #[inline]
    pub(crate) fn current_view(&self) -> CurrentView {
        // The order is essential. A view read before the lease can be older than a lease that was renewed in between.
        // A clock read before the request began can make a lease look valid that had already expired by then.
        let now_us = self.shared.clock.boot_us();
        let has_lease = self.shared.holds_lease(now_us);
        CurrentView { now_us, has_lease, snapshot: self.snapshot() }
    }

    /// The current snapshot. Call it only after the request has begun.
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        let published = self.shared.published.load();
        let mut local = self.local.lock();
        if !Arc::ptr_eq(&published, &local.published) {
            let before = &local.published;
            let is_same = Arc::ptr_eq(&published.compiled, &before.compiled)
                && Arc::ptr_eq(&published.targets, &before.targets)
                && published.firewall.as_ref().map(Arc::as_ptr) == before.firewall.as_ref().map(Arc::as_ptr);
            let plan = if is_same {
                local.snapshot.plan.clone()
            } else {
                let before = Some((&**before, &*local.snapshot.plan));
                Arc::new(RoutingPlan::new(&published, before, self.index, &self.random))
            };
            // INVARIANT: no cached key survives a change of the keys: `key_creation_and_revocation_apply_on_open_connections`.
            let has_same_keys = published.view.registry.keys.ptr_eq(&before.view.registry.keys);
            let keys = if has_same_keys { Arc::clone(&local.snapshot.keys) } else { Arc::default() };
            local.snapshot = Arc::new(Snapshot { view: published.view.clone(), plan, keys });
            local.published = Arc::clone(&published);
        }
        local.snapshot.clone()
    }

    /// Whether an address belongs to a trusted proxy.
    pub(crate) fn trusts(&self, address: IpAddr) -> bool {
        self.shared.settings.trusted_proxies.iter().any(|network| network.contains(&address))
    }

    pub(crate) fn next_connection(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }
}

impl RoutingPlan {
    /// This worker's state for the limits that [`access::select_limits`] selected.
    #[inline]
    pub(crate) fn selected_limits(
        &self,
        route: Option<usize>,
        selection: Option<LimitSelection>,
    ) -> Option<&RouteLimits> {
        let (route, selection) = route.zip(selection)?;
        let sets = &self.route_states.get(route)?.limits;
        sets.usual.get(selection.index()).or_else(|| sets.get(self.compiled.routes.get(route)?, selection))
    }
}
