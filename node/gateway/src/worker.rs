//! What one worker thread holds: the view in force, prepared for this thread, and everything that is better not shared
//! between threads (upstream connections, remembered decisions, random numbers, the access log's buffer).
//!
//! The locks here are never contended: their thread alone takes them, again and again. They are there because a future
//! must be `Send` to be spawned, also where it never leaves its thread.

use super::{
    GatewayClock, GatewayOptions,
    caching::NodeCache,
    challenges::AcmeChallenges,
    draining::Draining,
    firewall::RouteFirewall,
    forward::{Deadlines, Mirror, UpstreamPool, discovery::Discovery, health::NodeTargets},
    habits::{self, Habits},
    in_flight::RequestsInFlight,
    key_use::KeyUses,
    limit::{NodeLimits, RouteLimits, WorkerLimits},
    overload::{ClientRequests, Overload},
    random::Random,
    record::{CacheMeter, LogBuffer, RouteMeter, StageMeters},
    resolve::CredentialResolver,
    splits::SplitMeter,
    suspension::RejectionCounts,
    validate::HeldBodies,
};
use crate::listen::{admission::ClientConnections, connection::Connection, http1::DateField};
use ::firewall::FirewallRules;
use access::{CallerTokens, DecisionCache, TokenCache, problem::Rejection};
use allowances::inject_bug;
use arc_swap::{ArcSwap, ArcSwapOption};
use http::HeaderValue;
use machine::{Registry, View, member::NodeId};
use parking_lot::Mutex;
use resources::compile::{Compiled, CompiledRoute};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
    },
};
use tokens::{SigningKeys, dpop::Replays};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// What all workers share.
pub(crate) struct Shared {
    pub(crate) settings: GatewayOptions,
    pub(crate) node: NodeId,
    /// The node's number as `X-Quorate-Node` says it.
    pub(crate) node_header: HeaderValue,
    pub(crate) clock: Arc<dyn GatewayClock>,
    /// What is in force. A request reads it after it has begun: whatever was published before is seen.
    pub(crate) published: ArcSwap<Published>,
    pub(crate) connections: ClientConnections,
    pub(crate) overload: Overload,
    pub(crate) client_requests: ClientRequests,
    /// Stored answers.
    pub(crate) cache: Arc<NodeCache>,
    /// Bodies that are held as a whole: they are validated, or will be stored.
    pub(crate) held_bodies: Arc<HeldBodies>,
    /// Long bodies that are validated at the same time: each takes a processor.
    pub(crate) validations: Arc<Semaphore>,
    /// What is found out about credentials that cannot be judged at once.
    pub(crate) resolver: CredentialResolver,
    /// Proofs of possession that were used on this node.
    pub(crate) proofs: Mutex<Replays>,
    /// The keys with which the cluster signs tokens; none before they are needed.
    pub(crate) signing_keys: ArcSwapOption<SigningKeys>,
    /// What authorities may ask for that issue certificates.
    pub(crate) challenges: ArcSwap<AcmeChallenges>,
    /// Refusals of which the cluster does not know yet.
    pub(crate) rejections: Mutex<RejectionCounts>,
    /// When the secrets of keys were last shown.
    pub(crate) key_uses: KeyUses,
    /// What callers usually do.
    pub(crate) habits: Mutex<Habits>,
    pub(crate) in_flight: AtomicUsize,
    /// Why the firewall's rules are older than their files; empty if they are not.
    pub(crate) firewall_problem: Mutex<String>,
    /// When the log last told of an answer that its API does not describe.
    pub(crate) answers_told_us: AtomicU64,
    /// Told when the health of a target is to be looked at.
    pub(crate) target_checks: Notify,
    /// The servers that names of upstreams stand for.
    pub(crate) discovery: Discovery,
    pub(crate) draining: Draining,
    /// Cancelled when the workers are to end.
    pub(crate) stop: CancellationToken,
}

/// A view, and what was compiled from it.
pub(crate) struct Published {
    pub(crate) view: Arc<View>,
    pub(crate) compiled: Arc<Compiled>,
    pub(crate) limits: Arc<NodeLimits>,
    pub(crate) targets: Arc<NodeTargets>,
    /// What routes with a firewall search their requests for; none if the node has no such rules.
    pub(crate) firewall: Option<Arc<FirewallRules>>,
}

/// One worker thread's own.
pub(crate) struct Worker {
    pub(crate) index: usize,
    pub(crate) shared: Arc<Shared>,
    pub(crate) log: Arc<LogBuffer>,
    pub(crate) deadlines: Arc<Deadlines>,
    pub(crate) in_flight: Arc<RequestsInFlight>,
    /// Asks the worker to look through what is in flight: see [`super::maintenance`].
    pub(crate) checks: mpsc::Sender<RevocationCheck>,
    pub(crate) stages: StageMeters,
    pub(crate) connections: Mutex<HashMap<u64, Arc<Connection>>>,
    /// Bytes of request bodies that wait for a connection to their upstream.
    pub(crate) buffered_bytes: AtomicUsize,
    /// Where it is written whom a limit counts.
    pub(crate) scratch: Mutex<Vec<u8>>,
    /// Requests that limits in shadow are still to count.
    pub(crate) shadows: Arc<AtomicUsize>,
    /// Copies of requests that are on their way.
    pub(crate) mirrored: Arc<AtomicUsize>,
    /// Whether it gets to things so late that new requests are refused.
    pub(crate) is_late: AtomicBool,
    next_connection: AtomicU64,
    pub(crate) date: DateField,
    pub(crate) random: Random,
    /// Who called lately, if that is watched.
    pub(crate) seen: Mutex<habits::SeenCallers>,
    /// Tokens that were verified here.
    pub(crate) tokens: Mutex<TokenCache>,
    /// Those that tell upstreams who calls.
    pub(crate) caller_tokens: Mutex<CallerTokens>,
    local: Mutex<Local>,
}

/// Asks a worker to cancel the requests of revoked credentials. Answered when none is left.
pub(crate) type RevocationCheck = oneshot::Sender<()>;

struct Local {
    /// What `snapshot` was made from.
    published: Arc<Published>,
    snapshot: Arc<Snapshot>,
}

/// What is in force, prepared for one worker.
pub(crate) struct Snapshot {
    pub(crate) view: Arc<View>,
    pub(crate) plan: Arc<RoutingPlan>,
}

/// The compiled resources with what this worker keeps for each.
pub(crate) struct RoutingPlan {
    pub(crate) compiled: Arc<Compiled>,
    /// By the index of the route.
    pub(crate) route_states: Vec<RouteState>,
    /// For requests that no route takes.
    pub(crate) unrouted: RouteMeter,
    /// Whether some route says which pages may read its answers.
    pub(crate) has_cors: bool,
    /// Whether answers of some route are stored.
    pub(crate) has_cache: bool,
    pub(crate) decisions: Mutex<DecisionCache>,
    pub(crate) limits: WorkerLimits,
    /// Each once, whatever routes share it.
    pub(crate) pools: Vec<Arc<UpstreamPool>>,
}

/// What a worker keeps for a route.
pub(crate) struct RouteState {
    /// None where the route has no upstream, or none that this release can read.
    pub(crate) pool: Option<Arc<UpstreamPool>>,
    /// The parts of a split, with their weights.
    split: Vec<(Arc<UpstreamPool>, u32)>,
    /// What becomes of them, if the split may go back.
    pub(crate) split_meter: Option<Arc<SplitMeter>>,
    /// Where copies of its requests go, if they are mirrored.
    pub(crate) mirror: Option<Arc<Mirror>>,
    pub(crate) meter: RouteMeter,
    /// None where nothing is stored.
    pub(crate) cache_meter: Option<CacheMeter>,
    pub(crate) limits: RouteLimits,
    /// What its requests are searched for, or why they cannot be.
    pub(crate) firewall: Option<Result<Arc<RouteFirewall>, Rejection>>,
}

impl Shared {
    /// Whether the node holds a valid lease at an instant of the boot clock.
    pub(crate) fn holds_lease(&self, boot_us: u64) -> bool {
        inject_bug!(IgnoresTheLease, return true);
        self.settings.lease.is_valid(boot_us)
    }
}

impl RouteState {
    /// All that it sends requests to.
    pub(crate) fn pools(&self) -> impl Iterator<Item = &Arc<UpstreamPool>> {
        let split = self.split.iter().map(|(pool, _)| pool);
        self.pool.iter().chain(split).chain(self.mirror.iter().map(|mirror| mirror.pool()))
    }

    /// Where a request goes; none if a document that it needs cannot be read. `choice` decides between the parts of a split.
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
        let snapshot = Arc::new(Snapshot { view: published.view.clone(), plan });
        Self {
            index,
            shared,
            log,
            deadlines: Arc::new(Deadlines::new()),
            in_flight: Arc::default(),
            checks,
            stages: StageMeters::new(index),
            connections: Mutex::default(),
            buffered_bytes: AtomicUsize::new(0),
            scratch: Mutex::default(),
            shadows: Arc::default(),
            mirrored: Arc::default(),
            is_late: AtomicBool::new(false),
            next_connection: AtomicU64::new(0),
            date: DateField::default(),
            random,
            seen: Mutex::default(),
            tokens: Mutex::default(),
            caller_tokens: Mutex::default(),
            local: Mutex::new(Local { published, snapshot }),
        }
    }

    /// What is in force now, for a request that has begun.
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
                let before = Some(&*local.snapshot.plan);
                Arc::new(RoutingPlan::new(&published, before, self.index, &self.random))
            };
            local.snapshot = Arc::new(Snapshot { view: published.view.clone(), plan });
            local.published = Arc::clone(&published);
        }
        local.snapshot.clone()
    }

    pub(crate) fn next_connection(&self) -> u64 {
        self.next_connection.fetch_add(1, Ordering::Relaxed)
    }
}

impl RoutingPlan {
    fn new(published: &Published, before: Option<&Self>, worker: usize, random: &Random) -> Self {
        let compiled = Arc::clone(&published.compiled);
        let known: HashMap<*const _, &Arc<UpstreamPool>> = before
            .iter()
            .flat_map(|plan| &plan.route_states)
            .flat_map(RouteState::pools)
            .map(|pool| (Arc::as_ptr(pool.targets()), pool))
            .collect();
        // Routes to the same upstream share its connections, and keep them over an edit elsewhere.
        let pools: HashMap<*const _, Arc<UpstreamPool>> = published
            .targets
            .iter()
            .map(|targets| {
                let pool = known.get(&Arc::as_ptr(targets)).map(|pool| Arc::clone(pool));
                let pool =
                    pool.unwrap_or_else(|| Arc::new(UpstreamPool::new(Arc::clone(targets), worker, random.next())));
                (Arc::as_ptr(targets.document()), pool)
            })
            .collect();
        let limits = WorkerLimits::of(&published.limits, before.map(|plan| &plan.limits));
        let known_meter = |route: &CompiledRoute| {
            let before = before.filter(|_| route.split_return().is_some())?;
            let index = before.compiled.routes.binary_search_by(|other| other.name.cmp(&route.name)).ok()?;
            before.route_states.get(index)?.split_meter.as_ref()
        };
        let route_states = compiled
            .routes
            .iter()
            .map(|route| RouteState {
                pool: route
                    .upstream
                    .as_ref()
                    .ok()
                    .and_then(|upstream| pools.get(&Arc::as_ptr(upstream.as_ref()?)).cloned()),
                split: route
                    .split
                    .iter()
                    .filter_map(|(upstream, weight)| Some((pools.get(&Arc::as_ptr(upstream)).cloned()?, *weight)))
                    .collect(),
                split_meter: SplitMeter::of(route, known_meter(route)),
                mirror: route.mirror.as_ref().and_then(|(upstream, percent)| {
                    let pool = pools.get(&Arc::as_ptr(upstream)).cloned()?;
                    Some(Arc::new(Mirror::new(route, pool, *percent)))
                }),
                meter: RouteMeter::new(route.name.as_str(), worker),
                cache_meter: route.cache.as_ref().map(|_| CacheMeter::new(route.name.as_str())),
                limits: RouteLimits::of(route, &limits),
                firewall: RouteFirewall::of(route, published.firewall.as_ref()),
            })
            .collect();
        Self {
            has_cache: compiled.routes.iter().any(|route| route.cache.is_some()),
            has_cors: compiled.routes.iter().any(|route| route.cors.is_some()),
            compiled,
            route_states,
            unrouted: RouteMeter::new("", worker),
            decisions: Mutex::default(),
            limits,
            pools: pools.into_values().collect(),
        }
    }
}
