//! The scheduler: real time, the network and its faults, crashes and pauses, and clients, random and adversarial.

use super::{
    Outcome,
    accounts::Account,
    adversary::Attack,
    crowds::{self, CrowdMove},
    endings::Ending,
    levels::RunLevels,
    mutation::Mutation,
    node::{Context, LocalClock, Node, Packet, Wake},
    places::{self, PlaceMove},
    quotas,
    random::Random,
    replica::{Change, Replica},
    scenario::{LateAcks, Scenario, Scene},
    sharing::{self, Move},
    trace::Trace,
    worker::Request,
};
use machine::{
    FEATURE_LEVEL_MAX, Name,
    allowance::BucketId,
    limit::{Quota, Rate, Rule, Window},
    member::NodeId,
    time::Wall,
};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, BinaryHeap},
};

const TICK_US: u64 = 5_000;
pub(super) const SECOND_US: u64 = 1_000_000;
/// The index of the first light caller's bucket.
pub(super) const FIRST_SUBJECT: usize = 3;

pub(super) enum Event {
    Tick(NodeId),
    Packet {
        from: NodeId,
        to: NodeId,
        packet: Packet,
    },
    Wake {
        node: NodeId,
        wake: Wake,
    },
    Arrival,
    Fault,
    Restart(NodeId),
    Heal,
    Write,
    /// The next call in the costs scenario.
    Call,
    /// The next request in the quota scenario.
    Quota,
    Adversary(Attack),
    Scene(Scene),
    Share(Move),
    Places(PlaceMove),
    Crowd(CrowdMove),
    /// Cuts one direction of a link.
    Cut(NodeId, NodeId),
}

/// A run.
pub struct World {
    pub(super) real_us: u64,
    pub(super) random: Random,
    pub(super) mutation: Option<Mutation>,
    pub(super) scenario: Scenario,
    pub(super) late_acks: Option<LateAcks>,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) voters: Vec<NodeId>,
    learners: Vec<NodeId>,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    numbers: u64,
    pub(super) cut: BTreeSet<(NodeId, NodeId)>,
    pub(super) down: BTreeSet<NodeId>,
    pub(super) paused: BTreeMap<NodeId, u64>,
    loss: u64,
    duplication: u64,
    reorder: u64,
    pub(super) heals_us: u64,
    ends_us: u64,
    gap_us: u64,
    /// The request interval for half the limit's rate. A node whose demand is met gets large allowances in advance.
    pub(super) warm_gap_us: u64,
    pub(super) buckets: Vec<BucketId>,
    pub(super) writes: u64,
    removes: bool,
    changes_limits: bool,
    hostile: bool,
    /// Whether some calls of the quota scenario cost many times their reservation.
    pub(super) has_costly_calls: bool,
    /// The node whose replies are delayed.
    pub(super) slow: Option<NodeId>,
    /// The node whose requests to the leader are delayed.
    pub(super) late_requests: Option<NodeId>,
    /// Only the adversary makes requests.
    pub(super) silent: bool,
    pub(super) trace: Trace,
    /// The number of requests of a steady load.
    pub(super) requests: u64,
    /// The approximate end of the quota's window.
    pub(super) window_ends_us: u64,
    /// The nodes' past requests, for scenarios that replay them much later.
    pub(super) asked: BTreeMap<NodeId, Vec<Packet>>,
    /// A selectively partitioned node: only its session with the leader works, or everything except that.
    pub(super) keyhole: Option<(NodeId, Keyhole)>,
}

/// The traffic that passes a selective partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keyhole {
    /// Only the session with the leader, without delay.
    Session,
    /// Only log replication.
    Log,
}

/// The counters so far.
#[derive(Clone, Copy, Debug)]
pub(super) struct Count {
    pub(super) requests: u64,
    pub(super) admitted: u64,
    pub(super) unavailable: u64,
    pub(super) entries: u64,
    pub(super) asked: u64,
}

impl World {
    /// Builds the world for a seed.
    pub fn new(scenario: Scenario, seed: u64, mutation: Option<Mutation>) -> Self {
        let mut random = Random::new(seed);
        // A scripted scenario has only its own faults.
        let is_about_shares = scenario.is_about_shares();
        let is_about_quotas = scenario == Scenario::Quotas;
        let by_chance = matches!(scenario, Scenario::Chance | Scenario::Costs | Scenario::Places | Scenario::Crowds)
            || is_about_quotas
            || is_about_shares;
        let voter_count = if random.chance(250) && by_chance { 5 } else { 3 };
        let voters: Vec<NodeId> = (1..=voter_count).collect();
        let learner_count = random.between(0, 1);
        let learner_count = if by_chance { learner_count } else { 0 };
        let learners: Vec<NodeId> = (voter_count + 1..=voter_count + learner_count).collect();
        let all: Vec<NodeId> = voters.iter().chain(&learners).copied().collect();
        let hostile = random.chance(500) || scenario != Scenario::Chance;
        let tokens = random.between(20, 150);
        let burst = random.between(tokens / 5 + if is_about_shares { 6 } else { 2 }, tokens * 2);
        let rate = match scenario {
            Scenario::Steady(load) => Rule::Rate(load.rate),
            Scenario::Crowds => crowds::rule(&mut random),
            _ => Rule::Rate(Rate { tokens, period_us: SECOND_US, burst }),
        };
        let narrow = Rule::Rate(Rate { tokens: 10, period_us: SECOND_US, burst: random.between(1, 30) });
        let amount = random.between(30, 200) * if is_about_shares { 3 } else { 1 };
        let quota = Rule::Quota(Quota { amount, window: Window::Minute });
        let quota = if is_about_quotas { quotas::rule(&mut random) } else { quota };
        let names = ["rate", "narrow", "quota"].map(|name| Name::new(name).ok());
        let mut limits: Vec<(Name, Rule)> =
            names.into_iter().zip([rate, narrow, quota]).filter_map(|(name, rule)| Some((name?, rule))).collect();
        limits.extend(scenario.is_about_places().then(|| places::limit(&mut random)).flatten());
        // A window ends in the middle of the run.
        let window_ends_ms = random.between(4_000, 9_000);
        let wall = Wall(1_795_348_800_000 + 60_000 - window_ends_ms);
        let mut initial = Replica::new(&limits, &all, wall);
        // Some runs have only allowances, which shares would otherwise relieve of much of their work.
        let has_shares = is_about_quotas || is_about_shares || (by_chance && random.chance(500));
        initial.crowd = (scenario == Scenario::Crowds).then(|| crowds::settings(&mut random));
        initial.levels = match scenario {
            Scenario::Crowds => Some(RunLevels::only(FEATURE_LEVEL_MAX)),
            Scenario::Costs | Scenario::Places | Scenario::ParallelCallers => Some(RunLevels::of(seed)),
            _ => has_shares.then(|| RunLevels::of(seed)),
        };
        let mut nodes = BTreeMap::new();
        let extreme = random.chance(500);
        for id in &all {
            // Half of the assumed error: two machines differ by at most all of it.
            let rate_ppm = match (extreme, random.chance(500)) {
                _ if matches!(scenario, Scenario::Steady(_)) => 0,
                _ if scenario == Scenario::FastClocks => 5_000,
                _ if scenario == Scenario::SlowClock => {
                    if *id == 1 {
                        5_000
                    } else {
                        -5_000
                    }
                }
                (true, true) => 5_000,
                (true, false) => -5_000,
                (false, _) => i64::try_from(random.between(0, 10_000)).unwrap_or(0) - 5_000,
            };
            let clock = LocalClock { rate_ppm, offset_us: random.between(0, 1 << 40) };
            let mut node = Node::new(*id, clock, (&voters, &learners), initial.clone(), mutation);
            node.publish_us = if random.chance(150) { 200_000 } else { 2_000 };
            node.stalls =
                if random.chance(500) && by_chance && !scenario.is_exact() { random.between(1, 25) } else { 0 };
            if random.chance(150) && scenario == Scenario::Chance {
                node.utc_error_ms = i64::try_from(random.between(0, 1 << 38)).unwrap_or(0) - (1 << 37);
            }
            nodes.insert(*id, node);
        }
        let lossy = random.chance(400) && by_chance && !scenario.is_exact();
        let heals_us = random.between(7, 11)
            * SECOND_US
            * if is_about_shares || is_about_quotas || matches!(scenario, Scenario::Places | Scenario::Crowds) {
                2
            } else {
                1
            };
        let heals_us = if matches!(scenario, Scenario::Steady(_)) { u64::MAX / 4 } else { heals_us };
        let subjects = |limit: &Name| BucketId { limit: limit.clone(), subject: b"anna".as_slice().into() };
        let mut world = Self {
            real_us: 0,
            mutation,
            scenario,
            late_acks: None,
            nodes,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            numbers: 0,
            cut: BTreeSet::new(),
            down: BTreeSet::new(),
            paused: BTreeMap::new(),
            loss: if lossy { random.between(1, 60) } else { 0 },
            duplication: if lossy { random.between(1, 100) } else { 0 },
            reorder: if by_chance && !scenario.is_exact() { random.between(0, 30) } else { 0 },
            heals_us,
            ends_us: heals_us
                + match scenario {
                    Scenario::Crowds => crowds::CALM_US,
                    _ if scenario.is_about_places() => places::RECOVERY_US + SECOND_US,
                    _ => 7 * SECOND_US,
                },
            gap_us: SECOND_US / random.between(tokens / 3 + 1, tokens * 3),
            warm_gap_us: 2 * SECOND_US / tokens,
            buckets: limits
                .iter()
                .map(|(name, _)| subjects(name))
                .chain(
                    if is_about_quotas { limits.last() } else { limits.first() }
                        .into_iter()
                        .flat_map(|(name, _)| sharing::subjects(name)),
                )
                .collect(),
            writes: 0,
            removes: !learners.is_empty() && !is_about_quotas,
            changes_limits: random.chance(200) && initial.crowd.is_none(),
            hostile,
            has_costly_calls: seed.is_multiple_of(2),
            slow: (random.chance(300) && by_chance && !scenario.is_exact()).then(|| random.between(1, voter_count)),
            late_requests: None,
            silent: !by_chance,
            trace: Trace::new(&limits),
            requests: 0,
            window_ends_us: window_ends_ms * 1_000,
            asked: BTreeMap::new(),
            keyhole: None,
            voters,
            learners,
            random,
        };
        world.trace.is_tallied = initial.levels.is_some();
        for id in all {
            world.schedule(id * 300, Event::Tick(id));
        }
        match initial.crowd {
            Some(_) => world.begin_crowd(),
            None => world.schedule(if is_about_shares { heals_us } else { 1_500_000 }, Event::Arrival),
        }
        if by_chance && !scenario.is_exact() {
            world.schedule(1_800_000, Event::Write);
        }
        // Half of the adversaries run without random faults, which would only get in their way.
        if by_chance
            && !scenario.is_exact()
            && (!hostile || is_about_quotas || world.random.chance(if is_about_shares { 200 } else { 500 }))
        {
            world.schedule(2_000_000, Event::Fault);
        }
        world.schedule(heals_us, Event::Heal);
        if let Some((at_us, scene)) = scenario.opening() {
            world.schedule(at_us, Event::Scene(scene));
        } else if scenario.is_exact() {
            world.schedule(2_000_000, Event::Share(Move::Account(Account::Open { bucket: FIRST_SUBJECT })));
        } else if is_about_shares {
            let patience_us = 4 * SECOND_US;
            world.schedule(1_500_000, Event::Share(Move::Light));
            if scenario == Scenario::NextWindow {
                let at_us = world.window_ends_us - 1_200_000;
                world.schedule(at_us, Event::Share(Move::End(Ending::LastSecond)));
            } else {
                world.schedule(2_000_000, Event::Share(Move::Choose { bucket: FIRST_SUBJECT, patience_us }));
            }
        } else if scenario.is_about_places() {
            world.schedule(places::START_US, Event::Places(PlaceMove::Begin));
        } else if is_about_quotas {
            world.schedule(1_500_000, Event::Quota);
            world.schedule(1_500_000, Event::Call);
        } else if scenario == Scenario::Costs {
            world.schedule(1_500_000, Event::Call);
        } else if hostile && initial.crowd.is_none() {
            world.schedule(1_500_000, Event::Adversary(Attack::Elsewhere { node: 1, until_us: 0 }));
        }
        world
    }

    /// Runs up to an instant.
    pub(super) fn run_until(&mut self, until_us: u64) {
        while let Some(Reverse((at_us, number))) = self.queue.peek().copied() {
            if at_us > until_us {
                return;
            }
            self.queue.pop();
            self.real_us = at_us;
            if let Some(event) = self.events.remove(&number) {
                self.handle(event);
            }
        }
    }

    pub(super) fn count(&self) -> Count {
        Count {
            requests: self.requests,
            admitted: self.trace.admits.len() as u64,
            unavailable: self.trace.unavailable,
            entries: self.trace.entries as u64,
            asked: self.trace.asked,
        }
    }

    pub(super) fn verdict(&self) -> Result<(), String> {
        self.trace.check()
    }

    /// The most tokens that any one node holds.
    pub(super) fn held_most(&self) -> u64 {
        self.voters.iter().map(|id| self.held_tokens(*id)).max().unwrap_or(0)
    }

    fn held_tokens(&self, id: NodeId) -> u64 {
        self.held(id).iter().map(|held| held.remaining).sum()
    }

    /// Permanently crashes the follower that holds the most tokens. Returns how many it held.
    pub(super) fn crash_a_follower(&mut self) -> u64 {
        let followers = self.nodes.values().filter(|node| !node.is_ready_leader()).map(|node| node.id);
        let Some(id) = followers.max_by_key(|id| self.held_tokens(*id)) else { return 0 };
        self.down.insert(id);
        self.held_tokens(id)
    }

    /// Runs to the end and checks.
    pub fn run(mut self) -> Outcome {
        let mut admitted_before = 0;
        let measured_from_us = self.ends_us - 3 * SECOND_US;
        while let Some(Reverse((at_us, number))) = self.queue.pop() {
            if at_us > self.ends_us {
                break;
            }
            if at_us >= measured_from_us && self.real_us < measured_from_us {
                admitted_before = self.admitted_of_rate();
            }
            self.real_us = at_us;
            if let Some(event) = self.events.remove(&number) {
                self.handle(event);
            }
        }
        self.all().into_iter().for_each(|id| drop(self.abandon_calls(id)));
        let verdict = self.trace.check().and_then(|()| self.full_rate_is_reached(admitted_before));
        let verdict =
            verdict.and_then(|()| if self.scenario == Scenario::Quotas { self.quotas_are_settled() } else { Ok(()) });
        let verdict =
            verdict.and_then(|()| if self.scenario.is_about_places() { self.places_are_kept() } else { Ok(()) });
        Outcome {
            admits: self.trace.admits.len() as u64 + self.place_admits(),
            refused: self.trace.refused,
            isolated: self.trace.isolated,
            unavailable: self.trace.unavailable,
            writes: self.trace.acknowledged.len() as u64,
            entries: self.trace.entries as u64,
            shares: self.trace.shares,
            by_share: self.trace.by_share(),
            verdict,
        }
    }

    fn admitted_of_rate(&self) -> usize {
        self.trace.admits.iter().filter(|admit| admit.spent.iter().any(|(id, _)| id.limit.as_str() == "rate")).count()
    }

    /// Liveness: no token is lost permanently. In the last three seconds, long after healing and under saturating
    /// demand, almost the full rate must be admitted.
    fn full_rate_is_reached(&self, admitted_before: usize) -> Result<(), String> {
        if let Some(settings) = self.nodes.values().find_map(|node| node.initial.crowd) {
            return self.crowd_is_served(settings);
        }
        let Some(Rule::Rate(rate)) = self.first_rule() else { return Ok(()) };
        let admitted = self.admitted_of_rate().saturating_sub(admitted_before) as u64;
        let expected = rate.tokens * 3 * 88 / 100;
        // A burst of under 20 ms of traffic, or of only a few tokens, cannot be fully used.
        if rate.burst >= rate.tokens / 10 && admitted + 3 < expected {
            return Err(format!("liveness: {admitted} admitted in three seconds of {}/s after healing", rate.tokens));
        }
        Ok(())
    }

    pub(super) fn schedule(&mut self, delay_us: u64, event: Event) {
        self.numbers += 1;
        self.queue.push(Reverse((self.real_us + delay_us, self.numbers)));
        self.events.insert(self.numbers, event);
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Tick(id) => {
                self.act(id, |node, context| node.tick(context));
                // After a pause the timer thread may be the last to run.
                let delay_us = self.resumes_in(id).map_or(TICK_US, |resumes_us| resumes_us + TICK_US);
                self.schedule(delay_us, Event::Tick(id));
            }
            Event::Packet { from, to, packet } => match self.resumes_in(to) {
                Some(delay_us) => self.schedule(delay_us, Event::Packet { from, to, packet }),
                None => self.act(to, |node, context| node.receive(from, packet, context)),
            },
            Event::Wake { node, wake } => match self.resumes_in(node) {
                Some(delay_us) => self.schedule(delay_us, Event::Wake { node, wake }),
                None => self.act(node, |node, context| node.wake(wake, context)),
            },
            Event::Arrival => self.arrival(),
            Event::Fault => self.fault(),
            Event::Restart(id) => self.restart(id),
            Event::Heal => self.heal(),
            Event::Write => self.write(),
            Event::Quota => self.next_quota_request(),
            Event::Call => self.next_call(),
            Event::Adversary(attack) => self.attack(attack),
            Event::Scene(scene) => self.scene(scene),
            Event::Share(next) => self.share_move(next),
            Event::Places(next) => self.place_move(next),
            Event::Crowd(next) => self.crowd_move(next),
            Event::Cut(from, to) => {
                self.cut.insert((from, to));
            }
        }
    }

    fn resumes_in(&self, id: NodeId) -> Option<u64> {
        self.paused.get(&id).filter(|until_us| **until_us > self.real_us).map(|until_us| until_us - self.real_us)
    }

    pub(super) fn act(&mut self, id: NodeId, what: impl FnOnce(&mut Node, &mut Context<'_>)) {
        if self.down.contains(&id) || self.resumes_in(id).is_some() {
            return;
        }
        let (mut out, mut later) = (Vec::new(), Vec::new());
        if let Some(node) = self.nodes.get_mut(&id) {
            let mut context = Context {
                real_us: self.real_us,
                random: &mut self.random,
                mutation: self.mutation,
                out: &mut out,
                later: &mut later,
                trace: &mut self.trace,
            };
            what(node, &mut context);
        }
        for (to, packet) in out {
            self.carry(id, to, packet);
        }
        for (delay_us, wake) in later {
            self.schedule(delay_us, Event::Wake { node: id, wake });
        }
        self.check_places();
    }

    fn carry(&mut self, from: NodeId, to: NodeId, packet: Packet) {
        if from == to {
            return self.schedule(1, Event::Packet { from, to, packet });
        }
        self.remember(from, &packet);
        self.remember_crowd(from, &packet);
        if let Some(passes) = self.passes_keyhole(from, to, &packet) {
            if passes {
                self.schedule(5, Event::Packet { from, to, packet });
            }
            return;
        }
        if self.cut.contains(&(from, to)) || self.random.chance(self.loss) {
            return;
        }
        let copies = if self.random.chance(self.duplication) { 2 } else { 1 };
        for _ in 0..copies {
            let delay_us = if let Some(delay_us) = self.held_up_us(from, to, &packet) {
                delay_us
            } else if self.scenario == Scenario::Chance && self.slow == Some(to) && self.random.chance(800) {
                self.random.between(100_000, 1_500_000)
            } else if self.random.chance(self.reorder) {
                self.random.between(2_000, 400_000)
            } else {
                self.random.between(150, 1_500)
            };
            self.schedule(delay_us, Event::Packet { from, to, packet: packet.clone() });
        }
    }

    pub(super) fn all(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    fn arrival(&mut self) {
        // While the adversary is active, other clients stay off its buckets. After healing, demand exceeds every limit.
        let healed = self.real_us >= self.heals_us;
        let quiet = self.hostile && !healed;
        // In share scenarios one node gets all this traffic, so the other nodes' shares must be returned.
        let all = if self.scenario.is_about_shares() { vec![1] } else { self.all() };
        if let Some(node) = self.random.pick(&all).copied() {
            let combination: Vec<usize> = if quiet || healed {
                vec![0]
            } else {
                match self.random.between(0, 9) {
                    0 => vec![1],
                    1 => vec![0, 1],
                    2..=4 => vec![2],
                    _ => vec![0],
                }
            };
            if !quiet || (!self.silent && self.random.chance(30)) {
                self.request(node, &combination);
            }
        }
        let gap_us = if healed { self.gap_us.min(SECOND_US / 450) } else { self.gap_us };
        let next_us = self.random.between(1, gap_us * 2);
        self.schedule(next_us, Event::Arrival);
    }

    pub(super) fn request(&mut self, id: NodeId, combination: &[usize]) {
        self.request_with(id, combination, false);
    }

    pub(super) fn request_with(&mut self, id: NodeId, combination: &[usize], serves_isolated: bool) {
        let combination: Vec<BucketId> =
            combination.iter().filter_map(|place| self.buckets.get(*place).cloned()).collect();
        let started_us = self.real_us;
        self.act(id, |node, context| {
            let request = Request::new(node.process, started_us, combination, serves_isolated);
            node.go_on(request, context);
        });
    }

    /// Sends a request whose worker pauses for `stops_us` after reading the clock and the lease, before taking tokens.
    pub(super) fn request_of_a_stopped_worker(&mut self, id: NodeId, bucket: usize, stops_us: u64) {
        let combination: Vec<BucketId> = self.buckets.get(bucket).cloned().into_iter().collect();
        let started_us = self.real_us;
        self.act(id, |node, context| {
            let request = Request::new(node.process, started_us, combination, true).stopping(stops_us);
            node.go_on(request, context);
        });
    }

    /// The rule of the limit that applies to most requests.
    pub(super) fn first_rule(&self) -> Option<Rule> {
        let id = self.buckets.first()?;
        self.nodes.values().find_map(|node| node.rule(id))
    }

    fn fault(&mut self) {
        if self.real_us + SECOND_US / 2 >= self.heals_us {
            return;
        }
        let all = self.all();
        match self.random.between(0, 9) {
            0..=2 => {
                // Partition a random group: in both directions, or only outbound, or only inbound.
                let group: BTreeSet<NodeId> = all.iter().copied().filter(|_| self.random.chance(400)).collect();
                let way = self.random.between(0, 3);
                for from in &all {
                    for to in all.iter().filter(|to| group.contains(from) != group.contains(to)) {
                        if way >= 2 || (way == 0) == group.contains(from) {
                            self.cut.insert((*from, *to));
                        }
                    }
                }
            }
            3 => {
                // Partition only the leader.
                let leader = self.nodes.values().find(|node| node.is_ready_leader()).map(|node| node.id);
                if let Some(leader) = leader {
                    self.isolate(leader);
                }
            }
            4 | 5 => self.cut.clear(),
            6 | 7 => {
                if let Some(id) = self.random.pick(&all).copied() {
                    self.down.insert(id);
                    let delay_us = self.random.between(100_000, 2_500_000);
                    self.schedule(delay_us, Event::Restart(id));
                }
            }
            _ => {
                if let Some(id) = self.random.pick(&all).copied() {
                    let until_us = self.real_us + self.random.between(100_000, 3_500_000);
                    self.paused.insert(id, until_us);
                }
            }
        }
        let next_us = self.random.between(200_000, 1_500_000);
        self.schedule(next_us, Event::Fault);
    }

    pub(super) fn isolate(&mut self, id: NodeId) {
        for other in self.all().into_iter().filter(|other| *other != id) {
            self.cut.insert((id, other));
            self.cut.insert((other, id));
        }
    }

    fn restart(&mut self, id: NodeId) {
        if !self.down.remove(&id) {
            return;
        }
        let jitter = self.random.next();
        let calls = self.abandon_calls(id);
        if let Some(node) = self.nodes.get_mut(&id) {
            node.restart(&self.voters, &self.learners, self.real_us, jitter, self.mutation);
            node.calls = calls;
        }
    }

    fn heal(&mut self) {
        self.cut.clear();
        (self.keyhole, self.late_requests) = (None, None);
        self.slow = None;
        self.late_acks = None;
        self.loss = 0;
        self.duplication = 0;
        self.reorder = 0;
        self.paused.clear();
        for node in self.nodes.values_mut() {
            node.stalls = 0;
        }
        for id in self.all() {
            self.restart(id);
        }
    }

    fn write(&mut self) {
        if self.real_us >= self.heals_us {
            return;
        }
        let change = self.change();
        self.write_change(change);
        let next_us = self.random.between(50_000, 700_000);
        self.schedule(next_us, Event::Write);
    }

    pub(super) fn write_change(&mut self, change: Change) {
        // The write may also go to a deposed leader that does not know it yet.
        let leaders: Vec<NodeId> =
            self.nodes.values().filter(|node| node.is_ready_leader()).map(|node| node.id).collect();
        if let Some(leader) = self.random.pick(&leaders).copied() {
            self.writes += 1;
            let write = self.writes;
            self.act(leader, |node, context| node.write(write, change, context));
        }
    }

    fn change(&mut self) -> Change {
        if self.removes && self.real_us > 3 * SECOND_US && self.random.chance(300) {
            self.removes = false;
            if let Some(learner) = self.learners.first() {
                return Change::Remove(*learner);
            }
        }
        if self.changes_limits && self.random.chance(200) {
            let tokens = self.random.between(20, 150);
            let burst = self.random.between(tokens / 5 + 2, tokens * 2);
            if let Ok(name) = Name::new("rate") {
                return Change::SetLimit(name, Rule::Rate(Rate { tokens, period_us: SECOND_US, burst }));
            }
        }
        Change::Revoke
    }
}
