//! Measures limits with many nodes and many callers, up to and beyond what the leader can serve.
//!
//! The buckets, the nodes' tokens and the pace of entries are real. The leader is a model without faults: it needs a fixed
//! time for each want and report. Every admission is checked against the limit.

use super::{random::Random, replica::TERMS, world::SECOND_US};
use imbl::OrdMap;
use machine::{
    At, FEATURE_LEVEL_MAX, Name, Tick, Wall,
    allowance::{Acquire, BucketId, Buckets, Served, Sharing},
    bucket::{Limit, Meter, WHOLE_RATE},
    cap::SWEEP_PER_ENTRY_MAX,
    limit::{Rate, Rule},
};
use session::{
    lease::Lease,
    local_tokens::{LocalTokens, RefreshSettings, Slot, TokenResult, admit},
    pacing::entry_pause_us,
};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

const STEP_US: u64 = 500;
/// The time of a commit, besides that of its wants and reports.
const COMMIT_US: u64 = 1_000;
/// The timing and the caps of a node with the `lan` profile.
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: 5_000,
    renew_us: SECOND_US,
    election_us: 900_000,
    idle_us: 1_500_000,
    patience_us: TERMS.ttl_us,
    return_us: 200_000,
    share_idle_us: 300 * SECOND_US,
};
const WAIT_US: u64 = 3_300_000;
const WAITING_MAX: usize = 10_000;

/// A cluster and its traffic.
#[derive(Clone, Copy, Debug)]
pub struct Crowd {
    /// The cluster's size.
    pub nodes: u64,
    /// The number of callers, each with a bucket of its own.
    pub callers: u64,
    /// The number of nodes over which each caller's requests are spread.
    pub spread: u64,
    /// Each caller's limit.
    pub rate: Rate,
    /// Requests a second of all callers, at random times.
    pub per_second: u64,
    /// The leader's time for one want or report, in microseconds.
    pub item_us: u64,
    /// During the measurement, a slow disk delays each commit by a random time in this range.
    pub disk_us: (u64, u64),
    /// The length of the measurement. The same traffic runs for half as long before it.
    pub seconds: u64,
    /// Whether nodes get standing shares, beside allowances.
    pub has_shares: bool,
    /// Whether nodes ask for less when replies are slow.
    pub has_budget: bool,
}

/// What happened during the measurement.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrowdFigures {
    /// Requests made.
    pub requests: u64,
    /// Requests admitted.
    pub admitted: u64,
    /// Requests that a single token bucket for each caller would have admitted.
    pub ideal: u64,
    /// Requests that found no tokens on their node.
    pub waited: u64,
    /// Log entries.
    pub entries: u64,
    /// Wants and reports in those entries.
    pub items: u64,
    /// Admissions beyond a limit, during the whole run.
    pub excess: u64,
}

/// The one bucket of a request, and its cost.
type RequestParts = [(Arc<Slot>, u64); 1];

struct CrowdNode {
    tokens: LocalTokens,
    /// The waiting requests of each caller, by their deadlines.
    queues: BTreeMap<u64, (RequestParts, VecDeque<u64>)>,
    waiting: usize,
    wake_us: u64,
}

/// For each caller, a bucket that is offered every request, and one that is charged every admission.
struct Referee {
    rule: Rule,
    meters: BTreeMap<u64, [Meter; 2]>,
    figures: CrowdFigures,
}

impl Referee {
    fn takes(&mut self, caller: u64, is_admission: bool, now_us: u64) -> bool {
        let full = || Meter::full(self.rule, at(0));
        let [offered, charged] = self.meters.entry(caller).or_insert_with(|| [full(), full()]);
        let meter = if is_admission { charged } else { offered };
        meter.credit(Tick(now_us), 0, WHOLE_RATE);
        let has = meter.has(1);
        meter.take(u64::from(has));
        has
    }

    fn judge(&mut self, caller: u64, result: TokenResult, now_us: u64) {
        if matches!(result, TokenResult::Admitted { .. }) {
            self.figures.admitted += 1;
            self.figures.excess += u64::from(!self.takes(caller, true, now_us));
        }
    }
}

/// The cluster's time, which is 1 % slow so that it is never fast.
const fn at(now_us: u64) -> At {
    At { tick: Tick(now_us / 100 * 99), wall: Wall(now_us / 1_000) }
}

impl CrowdNode {
    fn new(id: u64, crowd: &Crowd) -> Self {
        let mut tokens = LocalTokens::new(id, id, PACE).with_lease(Arc::new(Lease::until(u64::MAX)));
        if crowd.has_shares {
            tokens.enforce_limits([], 0, 0);
        }
        let tokens = if crowd.has_budget { tokens } else { tokens.without_budget() };
        Self { tokens, queues: BTreeMap::new(), waiting: 0, wake_us: u64::MAX }
    }

    fn request(&mut self, caller: u64, id: &BucketId, referee: &mut Referee, now_us: u64) {
        let parts = [(self.tokens.slot(id, referee.rule.burst(), now_us), 1)];
        let result = admit(&parts, now_us);
        referee.judge(caller, result, now_us);
        if result == TokenResult::Dry {
            referee.figures.waited += 1;
            if self.waiting < WAITING_MAX {
                self.tokens.wait(&parts);
                self.queues.entry(caller).or_insert((parts, VecDeque::new())).1.push_back(now_us + WAIT_US);
                (self.waiting, self.wake_us) = (self.waiting + 1, now_us);
            }
        }
    }

    /// Serves the waiting requests, and drops those that have waited too long.
    fn serve(&mut self, referee: &mut Referee, now_us: u64) {
        self.queues.retain(|caller, (parts, deadlines)| {
            while let Some(deadline_us) = deadlines.front() {
                if *deadline_us > now_us {
                    let result = admit(parts, now_us);
                    if result == TokenResult::Dry {
                        return true;
                    }
                    referee.judge(*caller, result, now_us);
                }
                deadlines.pop_front();
                self.tokens.done_waiting(parts);
                self.waiting -= 1;
            }
            false
        });
        self.wake_us = now_us;
    }

    fn collect(&mut self, now_us: u64) -> Option<Acquire> {
        if self.wake_us > now_us {
            return None;
        }
        let acquire = self.tokens.collect(now_us);
        self.wake_us = self.tokens.next_us().unwrap_or(u64::MAX);
        acquire
    }
}

impl Crowd {
    /// Callers that stay on `spread` of `nodes` nodes, and send half of their limit of 60 a minute with a burst of 10.
    #[must_use]
    pub const fn light(nodes: u64, spread: u64) -> Self {
        Self {
            nodes,
            callers: 50,
            spread,
            rate: Rate { tokens: 60, period_us: 60 * SECOND_US, burst: 10 },
            per_second: 25,
            item_us: 10,
            disk_us: (0, 0),
            seconds: 120,
            has_shares: true,
            has_budget: true,
        }
    }

    /// Busy callers without shares, at a leader that serves 4,000 wants and reports a second. Each caller sends four
    /// requests a second to each of three nodes.
    #[must_use]
    pub const fn busy(callers: u64) -> Self {
        let rate = Rate { tokens: 1_000, period_us: SECOND_US, burst: 1_000 };
        Self {
            callers,
            rate,
            per_second: 12 * callers,
            item_us: 250,
            seconds: 16,
            has_shares: false,
            ..Self::light(3, 3)
        }
    }

    /// Callers that each send a single request, at the same leader.
    #[must_use]
    pub const fn new_callers(nodes: u64, per_second: u64) -> Self {
        Self { nodes, spread: nodes, callers: u64::MAX / 2, per_second, has_shares: true, ..Self::busy(0) }
    }

    /// Runs the traffic.
    #[must_use]
    pub fn run(&self, seed: u64) -> CrowdFigures {
        let Ok(name) = Name::new("rate") else { return CrowdFigures::default() };
        let rule = Rule::Rate(self.rate);
        let limits = OrdMap::unit(name.clone(), Limit { rule, generation: 1, changed: Tick(0), spent_until: Wall(0) });
        let sharing = Sharing::at_level(FEATURE_LEVEL_MAX, u32::try_from(self.nodes).unwrap_or(0));
        let sharing = if self.has_shares { sharing } else { Sharing::default() };
        let mut nodes: BTreeMap<u64, CrowdNode> = (0..self.nodes).map(|id| (id, CrowdNode::new(id, self))).collect();
        let mut referee = Referee { rule, meters: BTreeMap::new(), figures: CrowdFigures::default() };
        let (mut buckets, mut random) = (Buckets::default(), Random::new(seed));
        let (mut queued, mut serves_us) = (BTreeMap::new(), 0);
        let mut in_flight: Option<(u64, Vec<Acquire>, Served)> = None;
        let (mut arrives_ns, mut swept) = (0, None);
        let begins_us = self.seconds * SECOND_US / 2;
        for now_us in (0..3 * begins_us / STEP_US).map(|step| step * STEP_US) {
            if now_us == begins_us {
                referee.figures = CrowdFigures { excess: referee.figures.excess, ..CrowdFigures::default() };
            }
            while arrives_ns / 1_000 <= now_us {
                arrives_ns += random.between(0, 2_000 * SECOND_US / self.per_second);
                let caller = random.between(0, self.callers - 1);
                let id = BucketId { limit: name.clone(), subject: caller.to_be_bytes().as_slice().into() };
                referee.figures.requests += 1;
                referee.figures.ideal += u64::from(referee.takes(caller, false, now_us));
                if let Some(node) = nodes.get_mut(&((caller + random.between(1, self.spread)) % self.nodes)) {
                    node.request(caller, &id, &mut referee, now_us);
                }
            }
            if let Some((_, acquires, served)) = in_flight.take_if(|(done_us, ..)| *done_us <= now_us) {
                deliver(&mut nodes, &acquires, &served, &mut referee, now_us);
            }
            if in_flight.is_none() && serves_us <= now_us && !queued.is_empty() {
                let acquires: Vec<Acquire> = std::mem::take(&mut queued).into_values().collect();
                let items: u64 = acquires.iter().map(|it| (it.wants.len() + it.reports.len()) as u64).sum();
                (referee.figures.entries, referee.figures.items) =
                    (referee.figures.entries + 1, referee.figures.items + items);
                let served = buckets.serve(&limits, at(now_us), TERMS, sharing, &acquires);
                swept = buckets.sweep(&limits, at(now_us), swept.as_ref(), SWEEP_PER_ENTRY_MAX);
                let is_slow = self.disk_us.1 > 0 && now_us >= begins_us;
                let commit_us = COMMIT_US + if is_slow { random.between(self.disk_us.0, self.disk_us.1) } else { 0 };
                in_flight = Some((now_us + commit_us + items * self.item_us, acquires, served));
                serves_us = now_us + entry_pause_us(nodes.len());
            }
            queued.extend(nodes.iter_mut().filter_map(|(id, node)| Some((*id, node.collect(now_us)?))));
        }
        referee.figures
    }
}

fn deliver(
    nodes: &mut BTreeMap<u64, CrowdNode>,
    acquires: &[Acquire],
    served: &Served,
    referee: &mut Referee,
    now_us: u64,
) {
    for (acquire, answer) in acquires.iter().zip(&served.answers) {
        if let Some(node) = nodes.get_mut(&acquire.node) {
            node.tokens.accept(acquire.request, answer, now_us);
            node.serve(referee, now_us);
        }
    }
    for recall in &served.recalls {
        if let Some(node) = nodes.get_mut(&recall.node) {
            node.tokens.recall([recall], now_us);
            node.wake_us = now_us;
        }
    }
}
