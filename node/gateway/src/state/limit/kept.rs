//! The limit state that is kept between requests: per node, per worker, and per worker and route. Decisions on requests
//! are made in `admission/limit.rs`.

use super::{
    delays::DelayQueues,
    fields::RateLimitFields,
    local::Now,
    locals::LocalBuckets,
    open_calls::OpenCalls,
    places::LocalPlaces,
    short_months::ShortMonths,
    slots::{Entries, SlotCharge, Slots},
    subjects::Subjects,
};
use crate::state::{
    limit::costs::RouteCosts,
    meter::{CostMeter, LimitMeter},
    worker::Worker,
};
use access::LimitSelection;
use allowances::{ImplicitTokens, Slot, SlotOrigin};
use machine::{Name, Wall, allowance::BucketId, limit::Rule};
use resources::{
    compile::{CompiledLimit, CompiledRoute},
    document::{Per, Scope},
    subject::OVERFLOW,
};
use std::{
    cmp::Reverse,
    collections::HashMap,
    sync::{Arc, OnceLock},
    time::Duration,
};

/// The default number of subjects that get their own bucket in a limit with `scope: node`: about ten megabytes.
pub(crate) const LOCAL_SUBJECTS_MAX: u32 = 100_000;

/// The state of a limit that all workers of a node share.
pub(crate) struct NodeLimit {
    pub(crate) compiled: Arc<CompiledLimit>,
    /// The buckets, if the limit has `scope: node`.
    pub(crate) locals: Option<Arc<LocalBuckets>>,
    /// The subjects in use, for a cluster limit whose subjects are chosen by clients.
    subjects: Option<Arc<Subjects>>,
    /// The requests in flight that the node counts by itself. They outlast every edit of the limit.
    pub(crate) places: Option<Arc<LocalPlaces>>,
    pub(crate) open_calls: Arc<OpenCalls>,
    /// The delayed requests, if the limit has `delay_max`.
    pub(crate) delays: Option<Arc<DelayQueues>>,
    pub(crate) meter: LimitMeter,
}

/// All limits of a node, by name.
#[derive(Default)]
pub(crate) struct NodeLimits(HashMap<Name, Arc<NodeLimit>>);

/// A limit together with one worker's state for it.
pub(crate) struct WorkerLimit {
    pub(crate) node: Arc<NodeLimit>,
    /// The cached slots, used only by cluster limits.
    pub(crate) slots: Slots,
    /// Used only by cluster quotas with billing days.
    pub(crate) short_months: ShortMonths,
    /// Created for the first route that meters its calls against the limit.
    costs: OnceLock<Arc<CostMeter>>,
}

/// Where the tokens of a cluster limit come from.
pub(crate) enum ChargeSource {
    /// They are taken already.
    Implicit(ImplicitTokens),
    Slot(Arc<Slot>),
}

/// The limits of one worker, by name.
#[derive(Default)]
pub(crate) struct WorkerLimits(HashMap<Name, Arc<WorkerLimit>>);

/// The limits of a route, for one worker.
#[derive(Clone, Default)]
pub(crate) struct RouteLimits {
    /// The limits that can reject a request, in the order in which the route lists them.
    pub(crate) enforced: Vec<Arc<WorkerLimit>>,
    /// Indices into `enforced` of the limits on requests in flight, in the order in which their places are taken.
    pub(crate) places: Vec<usize>,
    /// Whether any of those is a cluster limit.
    pub(crate) has_cluster_places: bool,
    /// Indices into `enforced` of the rates and quotas with `scope: node`.
    pub(crate) locals: Vec<usize>,
    /// Indices into `enforced` of the rates and quotas of the cluster.
    pub(crate) shared: Vec<usize>,
    /// The limits that count but never reject.
    pub(crate) shadow: Vec<Arc<WorkerLimit>>,
    fields: RateLimitFields,
    pub(crate) cost: u64,
    /// The metered costs, if the route has any.
    pub(crate) told: Option<Box<RouteCosts>>,
    /// The operator's `allowance_wait`.
    pub(crate) wait: Option<Duration>,
    /// Whether all enforced cluster limits have `when_unavailable: local`.
    pub(crate) admit_locally: bool,
    /// Whether each WebSocket message counts as a request.
    pub(crate) of_messages: bool,
    /// Whether any of the enforced cluster limits is a quota.
    pub(crate) has_cluster_quota: bool,
    /// Whether rates and node limits only reserve their tokens, until the request's required log line is on disk.
    pub(crate) holds_rates: bool,
    /// Whether the limits are charged after the authorization service has admitted the request.
    pub(crate) follows_service: bool,
    /// Whether any of the limits has plans.
    pub(crate) has_plans: bool,
    /// Whether any of the enforced limits has `delay_max`.
    pub(crate) delays: bool,
    /// Whether any of the caller's limits exempts networks or counts by a parameter.
    pub(crate) reads_request: bool,
}

impl WorkerLimit {
    pub(crate) fn name(&self) -> &Name {
        &self.node.compiled.name
    }

    pub(crate) fn is_cluster_quota(&self) -> bool {
        self.node.locals.is_none() && matches!(self.node.compiled.rule, Rule::Quota(_))
    }

    pub(crate) fn cost_meter(&self) -> Arc<CostMeter> {
        Arc::clone(self.costs.get_or_init(|| Arc::new(CostMeter::new(self.name().as_str()))))
    }

    /// Gets the slot of a subject that is not cached, and caches it unless the subject is a quota's light caller. `None` if the node has its maximum of slots.
    #[cold]
    pub(crate) fn fetch(&self, worker: &Worker, subject: &[u8]) -> Option<Arc<Slot>> {
        self.fetch_counting(worker, subject, None)
    }

    /// Like [`WorkerLimit::fetch`], but a rate with a crowd serves the request from an implicit share if it can.
    pub(crate) fn take_or_fetch(&self, worker: &Worker, subject: &[u8], cost: u64) -> Option<ChargeSource> {
        let cost = matches!(self.node.compiled.rule, Rule::Rate(_)).then_some(cost);
        let tokens = cost.and_then(|cost| self.take_implicit(worker, subject, cost));
        tokens
            .map(ChargeSource::Implicit)
            .or_else(|| self.fetch_counting(worker, subject, cost).map(ChargeSource::Slot))
    }

    /// Takes tokens from a subject's implicit share. The subject counts against `max_subjects` like one with a slot.
    pub(crate) fn take_implicit(&self, worker: &Worker, subject: &[u8], cost: u64) -> Option<ImplicitTokens> {
        let (shared, name) = (&worker.shared, self.name());
        let has_room = |subjects: &Arc<Subjects>| subjects.track(subject, &shared.published.load().view.registry);
        let may_take = shared.settings.allowances.has_seat(name) && self.node.subjects.as_ref().is_none_or(has_room);
        may_take.then(|| shared.settings.allowances.take_implicit(name, subject, cost))?
    }

    /// With a `cost`, a new slot counts towards a crowd.
    #[cold]
    fn fetch_counting(&self, worker: &Worker, subject: &[u8], cost: Option<u64>) -> Option<Arc<Slot>> {
        let (limit, published) = (&self.node.compiled, worker.shared.published.load());
        let (subjects, registry) = (self.node.subjects.as_ref(), &published.view.registry);
        let overflows = subjects.is_some_and(|subjects| !subjects.track(subject, registry));
        if overflows {
            self.node.meter.overflowed.increment(1);
            if let Some(slot) = self.slots.find(OVERFLOW) {
                return Some(slot);
            }
        }
        let id = BucketId { limit: limit.name.clone(), subject: if overflows { OVERFLOW } else { subject }.into() };
        let (slot, origin) = worker.shared.settings.allowances.slot_counting(&id, limit.rule.burst(), cost)?;
        if origin == SlotOrigin::InUse || !self.is_cluster_quota() {
            match subjects.filter(|_| !overflows).map(|subjects| subjects.permit(&id.subject, registry)) {
                // Its place has gone to another subject since it was tracked.
                Some(None) => {}
                permit => self.slots.keep(id.subject, Arc::clone(&slot), permit.flatten()),
            }
        }
        Some(slot)
    }

    /// The slot of a subject of which this worker, or for a quota this node, has tokens. Creates no bucket.
    pub(crate) fn known(&self, worker: &Worker, subject: &[u8]) -> Option<Arc<Slot>> {
        self.slots.find(subject).or_else(|| {
            let id = || BucketId { limit: self.name().clone(), subject: subject.into() };
            let is_light = self.is_cluster_quota() && worker.shared.settings.allowances.knows(&id());
            is_light.then(|| self.fetch(worker, subject))?
        })
    }

    /// Whether a subject that was just charged has shared the overflow bucket.
    pub(crate) fn has_overflowed(&self, subject: &[u8]) -> bool {
        let is_counted =
            |subjects: &Arc<Subjects>| self.slots.with(subject, |_| ()).is_some() || subjects.counts(subject);
        self.node.subjects.as_ref().is_some_and(|subjects| !is_counted(subjects))
    }
}

impl NodeLimits {
    /// Builds the shared state of these limits. Unchanged limits and existing counts are carried over from `before`.
    pub(crate) fn of(limits: &[Arc<CompiledLimit>], before: &Self) -> Self {
        let share = |limit: &Arc<CompiledLimit>| {
            let known = before.0.get(&limit.name);
            if let Some(known) = known.filter(|known| Arc::ptr_eq(&known.compiled, limit)) {
                return Arc::clone(known);
            }
            let counts_the_same = |of: &CompiledLimit| {
                (&of.per, of.scope, of.subjects_max) == (&limit.per, limit.scope, limit.subjects_max)
                    // Slow requests still use the old rule. Shared buckets would refill at each switch between the two.
                    && (limit.scope != Scope::Node || keeps_level(of.rule, limit.rule))
            };
            let new_places = || limit.rule.is_in_flight().then(|| Arc::new(LocalPlaces::new(limit.name.as_str())));
            let places = known.and_then(|known| known.places.clone()).or_else(new_places);
            let known = known.filter(|known| counts_the_same(&known.compiled));
            let (locals, subjects) = match known {
                Some(known) => (known.locals.clone(), known.subjects.clone()),
                None if limit.scope == Scope::Node => {
                    (Some(Arc::new(LocalBuckets::new(limit.subjects_max.unwrap_or(LOCAL_SUBJECTS_MAX)))), None)
                }
                None => (None, limit.subjects_max.map(|most| Arc::new(Subjects::new(most, &limit.per)))),
            };
            let meter = LimitMeter::new(limit.name.as_str(), limit.is_enforced);
            let open_calls = known.map_or_else(Arc::default, |known| Arc::clone(&known.open_calls));
            let delays = limit.delay_max.map(|_| known.and_then(|known| known.delays.clone()).unwrap_or_default());
            Arc::new(NodeLimit { compiled: Arc::clone(limit), locals, subjects, places, open_calls, delays, meter })
        };
        Self(limits.iter().map(|limit| (limit.name.clone(), share(limit))).collect())
    }

    /// The buckets of each limit with `scope: node`.
    pub(crate) fn locals(&self) -> impl Iterator<Item = (&Name, &LocalBuckets)> {
        self.0.iter().filter_map(|(name, limit)| Some((name, limit.locals.as_deref()?)))
    }

    /// Drops the node buckets that have refilled, in one shard of each limit per call, and the idle callers of crowds.
    pub(crate) fn sweep(&self, worker: &Worker) {
        let now = now(worker, None);
        self.locals().for_each(|(_, locals)| locals.sweep(now));
        self.0.values().filter_map(|limit| limit.subjects.as_ref()).for_each(|subjects| subjects.age(now.us));
    }
}

impl WorkerLimits {
    /// Builds a worker's state of these limits. Unchanged limits are carried over from `before`.
    pub(crate) fn of(limits: &NodeLimits, before: Option<&Self>) -> Self {
        let keep = |(name, node): (&Name, &Arc<NodeLimit>)| {
            let known = before.and_then(|before| before.0.get(name)).filter(|known| Arc::ptr_eq(&known.node, node));
            let new = || {
                Arc::new(WorkerLimit {
                    node: Arc::clone(node),
                    slots: Slots::default(),
                    short_months: ShortMonths::default(),
                    costs: OnceLock::new(),
                })
            };
            (name.clone(), known.cloned().unwrap_or_else(new))
        };
        let kept: HashMap<_, _> = limits.0.iter().map(keep).collect();
        // A long request keeps its old plan alive. Clear replaced limits so that it does not also keep slots and
        // permits.
        for (name, limit) in before.iter().flat_map(|before| &before.0) {
            if !kept.get(name).is_some_and(|kept| Arc::ptr_eq(kept, limit)) {
                limit.slots.clear();
                limit.costs.get().into_iter().for_each(|meter| meter.flush());
            }
        }
        Self(kept)
    }

    pub(crate) fn get(&self, name: &Name) -> Option<&Arc<WorkerLimit>> {
        self.0.get(name)
    }

    /// Adds the costs that this worker has counted to the node's metrics.
    pub(crate) fn flush_costs(&self) {
        self.0.values().filter_map(|limit| limit.costs.get()).for_each(|meter| meter.flush());
    }

    /// Evicts the slots that were not used since the last call, and returns them for the caller to drop.
    pub(crate) fn age(&self) -> Vec<Entries> {
        // A subject without its permit could take the places of the overflow bucket in addition to its own.
        let capped = self.0.values().filter(|it| it.node.subjects.is_some() && it.node.compiled.rule.is_in_flight());
        capped.for_each(|limit| limit.slots.renew(|slot| slot.places().is_some_and(|places| places.used > 0)));
        self.0.values().map(|limit| limit.slots.age()).filter(|entries| !entries.is_empty()).collect()
    }
}

impl RouteLimits {
    /// Whether the route has no limits, enforced or shadow.
    pub(crate) fn is_empty(&self) -> bool {
        self.enforced.is_empty() && self.shadow.is_empty()
    }

    pub(crate) fn of<'l>(
        route: &CompiledRoute,
        selection: LimitSelection,
        find: impl Fn(&Name) -> Option<&'l Arc<WorkerLimit>>,
    ) -> Self {
        let (enforced, shadow): (Vec<_>, Vec<_>) = selection
            .limits(route)
            .filter_map(|limit| find(&limit.name).cloned())
            .partition(|limit| limit.node.compiled.is_enforced);
        let compiled = |index: &usize| enforced.get(*index).map(|limit| &*limit.node.compiled);
        let (mut places, with_tokens): (Vec<_>, Vec<_>) =
            (0..enforced.len()).partition(|index| compiled(index).is_some_and(|limit| limit.rule.is_in_flight()));
        // The narrowest limit goes first, so that a caller above its own limit takes no place that others share.
        let is_of_all = |limit: &CompiledLimit| limit.per.iter().all(|per| matches!(per, Per::Route | Per::All));
        places.sort_by_key(|index| compiled(index).map(|limit| (is_of_all(limit), limit.rule.burst(), &limit.name)));
        let has_cluster_places = places.iter().filter_map(compiled).any(|limit| limit.scope == Scope::Cluster);
        let (locals, shared): (Vec<_>, Vec<_>) = with_tokens
            .into_iter()
            .partition(|place| enforced.get(*place).is_some_and(|limit| limit.node.locals.is_some()));
        let fields = RateLimitFields::of(enforced.iter().map(|limit| &*limit.node.compiled), route.limit_headers());
        let is_metered = selection.limits(route).any(|limit| route.metered_costs().of(&limit.name).is_some());
        let told = RouteCosts::of(route.metered_costs(), &enforced, &shadow).filter(|_| is_metered);
        let (cost, wait, of_messages) = (route.cost, route.allowance_wait, route.limits_messages());
        let admit_locally = !has_cluster_places && shared.iter().filter_map(compiled).all(|limit| limit.admits_locally);
        let has_plans = enforced.iter().chain(&shadow).any(|limit| limit.node.compiled.plans.is_some());
        let has_cluster_quota = enforced.iter().any(|limit| limit.is_cluster_quota());
        let reads_request = |limit: &Arc<CompiledLimit>| {
            !limit.exempt_networks.is_empty()
                || limit.per.iter().any(|per| matches!(per, Per::Param(_) | Per::Query(_)))
        };
        Self {
            delays: enforced.iter().any(|limit| limit.node.delays.is_some()),
            reads_request: selection.of_request(route).any(reads_request),
            has_cluster_quota,
            holds_rates: route.requires_log,
            follows_service: selection.follows_service(route),
            enforced,
            places,
            has_cluster_places,
            locals,
            shared,
            shadow,
            fields,
            cost,
            told,
            wait,
            admit_locally,
            of_messages,
            has_plans,
        }
    }

    /// Whether the enforced limit at `place` is a quota of the cluster.
    pub(crate) fn is_cluster_quota(&self, place: usize) -> bool {
        self.enforced.get(place).is_some_and(|limit| limit.is_cluster_quota())
    }

    /// The route's rate limit headers.
    pub(crate) const fn fields(&self) -> &RateLimitFields {
        &self.fields
    }

    pub(crate) fn local(&self, place: usize) -> Option<(&NodeLimit, &LocalBuckets)> {
        let limit = &self.enforced.get(place)?.node;
        Some((limit, limit.locals.as_deref()?))
    }

    pub(crate) fn meter(&self, place: usize, which: impl Fn(&LimitMeter) -> &metrics::Counter) {
        if let Some(limit) = self.enforced.get(place) {
            which(&limit.node.meter).increment(1);
        }
    }
}

/// Whether a node bucket keeps its level when its rule changes from `old` to `new`. Otherwise it starts full.
fn keeps_level(old: Rule, new: Rule) -> bool {
    match (old, new) {
        (Rule::Rate(_), Rule::Rate(_)) => true,
        (Rule::Quota(old), Rule::Quota(new)) => old.window == new.window,
        _ => false,
    }
}

/// The index of the part that kept a request from being admitted: the one that is exhausted for the longest time, or
/// else the first that neither an allowance nor a standing share covers.
pub(crate) fn blocking_part(parts: &[SlotCharge], now_us: u64) -> usize {
    let short = parts.iter().enumerate().filter(|(_, (slot, cost))| slot.remaining(now_us) < *cost);
    let blocking = short.min_by_key(|(_, (slot, cost))| {
        let has_share = slot.held_share(now_us).is_some_and(|share| share.level >= *cost);
        (Reverse(slot.refused_us(*cost, now_us)), has_share)
    });
    blocking.map_or(0, |(part, _)| part)
}

/// The current time for a rule. Rates skip the cluster's wall clock: only quotas need it, and it costs more to read
/// than this machine's clock.
pub(crate) fn now(worker: &Worker, rule: Option<Rule>) -> Now {
    let wall = if matches!(rule, Some(Rule::Rate(_))) { Wall::default() } else { worker.shared.clock.time().wall };
    Now { us: worker.shared.clock.boot_us(), wall }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::limit::{Quota, Rate, Window};

    fn limits(rule: Rule, before: &NodeLimits) -> NodeLimits {
        let limit = CompiledLimit {
            name: Name::new("flood").unwrap(),
            revision: 1,
            rule,
            per: Vec::new(),
            scope: Scope::Node,
            is_enforced: true,
            subjects_max: None,
            exempt_networks: Vec::new(),
            delay_max: None,
            unbilled_statuses: Vec::new(),
            unit: None,
            admits_locally: false,
            plans: None,
        };
        NodeLimits::of(&[Arc::new(limit)], before)
    }

    fn admits(limits: &NodeLimits) -> bool {
        let limit = limits.0.values().next().unwrap();
        limit.locals.as_ref().unwrap().reserve(limit.compiled.rule, b"a", 1, Now::default(), true).is_ok()
    }

    #[test]
    fn requests_under_a_replaced_rule_do_not_refill_a_node_bucket() {
        let daily = Rule::Quota(Quota { amount: 1, window: Window::Day });
        let hourly = Rule::Quota(Quota { amount: 1, window: Window::Hour });
        let rate = Rule::Rate(Rate { tokens: 1, period_us: 1_000_000, burst: 1 });
        for (old, new) in [(rate, daily), (daily, rate), (hourly, daily)] {
            let old = limits(old, &NodeLimits::default());
            let new = limits(new, &old);
            assert!(admits(&new));
            admits(&old);
            assert!(!admits(&new) && !admits(&old));
        }
    }
}
