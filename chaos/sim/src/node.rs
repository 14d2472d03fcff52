//! One simulated process: the consensus model plus the real session code (lease table, lease, tokens and clocks).

use super::{
    consensus::{Consensus, Disk, ELECTION_MAX_US, Message},
    costs::Calls,
    leader::Leading,
    mutation::Mutation,
    places::{Relay, misreport_places},
    random::Random,
    replica::{Change, Payload, Replica, TERMS},
    trace::{Admit, Trace},
    worker::{Halfway, Request},
};
use imbl::OrdMap;
use machine::{
    Name,
    allowance::{Acquire, AcquireReply, BucketId, Grant, Recall, Refill},
    bucket::{BucketReport, Limit},
    limit::Rule,
    member::NodeId,
    time::Wall,
};
use session::{
    lease::{Lease, LeaseKeeper},
    local_tokens::{self, LocalTokens, RefreshSettings, Slot},
};
use std::{collections::BTreeMap, sync::Arc};

/// The lease duration: one renewal interval plus three times the longest election timeout.
pub const LEASE_US: u64 = RENEWAL_US + 3 * ELECTION_MAX_US;
const RENEWAL_US: u64 = 500_000;
const REPEAT_US: u64 = 150_000;
const CYCLE_US: u64 = 4_000;
pub(super) const ALLOWANCE_WAIT_US: u64 = 250_000;
const CLOCK_CACHE_US: u64 = 5_000;
const PACE: RefreshSettings = RefreshSettings {
    cycle_us: CYCLE_US,
    renew_us: 1_000_000,
    election_us: ELECTION_MAX_US,
    idle_us: 500_000,
    patience_us: TERMS.ttl_us,
    return_us: TERMS.ttl_us / 10,
    share_idle_us: 8_000_000,
};

/// A message between nodes.
#[derive(Clone, Debug)]
pub enum Packet {
    /// A consensus message.
    Raft(Message<Payload>),
    /// A node's report to the leader, which also requests a lease.
    Report { sequence: u64, process: u64, enforced: u64, utc_ms: u64, acquire: Option<Acquire> },
    /// A lease.
    Granted { sequence: u64, process: u64, ttl_us: u64, read_index: u64 },
    /// Shares that the leader recalls.
    Recalled(Vec<Recall>),
    /// An allowance of a quota that the leader recalls.
    AllowanceRecalled(Recall),
    /// The reply to an acquire.
    Answered { request: u64, process: u64, answer: AcquireReply },
}

/// An event that a node schedules for itself.
#[derive(Clone, Debug)]
pub enum Wake {
    /// The workers now have the View at this index.
    Published { process: u64, index: u64, report: bool, state: Enforced },
    /// Resumes the numbered request, which has taken tokens from its first limit, with its remaining limits.
    GoOn { process: u64, number: u64 },
    /// With [`Mutation::ShareBeforeLease`]: the delayed lease check.
    Decide { process: u64, now_us: u64, admit: Admit },
    /// With [`Mutation::ShareDroppedAfterLease`]: drops shares, which should have happened before the lease took
    /// effect.
    DropShares { process: u64, state: Enforced },
    /// With [`Mutation::ReportedBeforeClosed`]: closes shares, which should have happened before the report.
    CloseShares { process: u64, recalls: Vec<Recall> },
    /// Resumes a stalled request.
    Request(Request),
    /// The numbered call has ended.
    EndCall { process: u64, number: u64 },
    /// The numbered request that holds a place has ended.
    EndRelay { process: u64, number: u64 },
    /// Wakes the task that requests allowances.
    Ask { process: u64 },
}

/// The parts of a state that the refresher must know before the node enforces that state.
#[derive(Clone, Debug)]
pub struct Enforced {
    tenancy: u32,
    limits: OrdMap<Name, Limit>,
    crowd: Option<Box<machine::State>>,
}

/// A node's clock, which maps real microseconds to local ones.
#[derive(Clone, Copy, Debug)]
pub struct LocalClock {
    /// The rate error in parts per million; at most half of the assumed error between two machines.
    pub rate_ppm: i64,
    /// Local time at real time 0.
    pub offset_us: u64,
}

impl LocalClock {
    /// Local time.
    pub fn local(&self, real_us: u64) -> u64 {
        let scaled = i128::from(real_us) * (1_000_000 + i128::from(self.rate_ppm)) / 1_000_000;
        self.offset_us + u64::try_from(scaled).unwrap_or(0)
    }

    /// The first real time at which the clock shows `local_us`.
    pub fn real(&self, local_us: u64) -> u64 {
        let local = i128::from(local_us) - i128::from(self.offset_us);
        let rate = 1_000_000 + i128::from(self.rate_ppm);
        u64::try_from((local * 1_000_000 + rate - 1) / rate).unwrap_or(0)
    }
}

/// A node's access to the simulated world during one step.
pub struct Context<'a> {
    /// Real time.
    pub real_us: u64,
    /// The run's random numbers.
    pub random: &'a mut Random,
    /// The injected bug, if any.
    pub mutation: Option<Mutation>,
    /// Packets to send.
    pub out: &'a mut Vec<(NodeId, Packet)>,
    /// Events to schedule, with delays in real time.
    pub later: &'a mut Vec<(u64, Wake)>,
    /// The run's trace.
    pub trace: &'a mut Trace,
}

/// One simulated process.
pub struct Node {
    /// The node id.
    pub id: NodeId,
    /// Its clock.
    pub clock: LocalClock,
    /// The error of its UTC clock.
    pub utc_error_ms: i64,
    /// The maximum delay until its workers have a new View.
    pub publish_us: u64,
    /// How often a request stalls between two steps, in thousandths.
    pub stalls: u64,
    /// The process id, which changes with each restart.
    pub process: u64,
    pub(super) consensus: Consensus<Payload>,
    pub(super) replica: Replica,
    pub(super) initial: Replica,
    pub(super) voters: usize,
    pub(super) view: u64,
    pub(super) lease: Arc<Lease>,
    lease_keeper: LeaseKeeper,
    pub(super) tokens: LocalTokens,
    pub(super) slots: BTreeMap<BucketId, Arc<Slot>>,
    pub(super) waiting: Vec<Request>,
    pub(super) asks_soon: bool,
    sequence: u64,
    sent: BTreeMap<u64, u64>,
    reported_us: u64,
    acquire_sent_us: u64,
    first_sent_us: u64,
    session_leader: Option<NodeId>,
    pub(super) cached_us: u64,
    pub(super) leading: Option<Leading>,
    /// Only with [`Mutation::AllowanceReusedAfterRestart`]: the grants that the next process inherits, each with its
    /// local expiry time.
    remembered: Vec<(Grant, u64)>,
    /// The limits as the refresher last saw them.
    pub(super) limits: OrdMap<Name, Limit>,
    /// Requests whose worker paused between two limits.
    pub(super) halfway: BTreeMap<u64, Halfway>,
    pub(super) halfways: u64,
    /// Only with [`Mutation::EndInAnotherTerm`]: tenancies found to be over, and the term of that check.
    pub(super) looked_over: BTreeMap<(NodeId, u32), u64>,
    /// Only with injected bugs: extra reports for the next request.
    extra: Vec<(BucketId, BucketReport)>,
    /// Only with [`Mutation::ForgetsBeforeClose`]: the implicit shares whose close was sent.
    pub(super) closed_once: std::collections::BTreeSet<u64>,
    /// Calls whose cost is not known yet.
    pub(super) calls: Calls,
    /// Requests under a limit on requests in flight.
    pub(super) relay: Relay,
}

impl Node {
    /// A node with an empty disk.
    pub fn new(
        id: NodeId,
        clock: LocalClock,
        (voters, learners): (&[NodeId], &[NodeId]),
        initial: Replica,
        mutation: Option<Mutation>,
    ) -> Self {
        let lease = Arc::new(Lease::default());
        let of_shares = match mutation {
            Some(Mutation::ShareWithoutLease | Mutation::ShareBeforeLease) => Arc::new(Lease::until(u64::MAX)),
            _ => Arc::clone(&lease),
        };
        let consensus = Consensus::start(id, voters, learners, Disk::default(), clock.local(0), id * 77_777);
        let limits = initial.limits.clone();
        let mut tokens = LocalTokens::new(id, id * 1_000, PACE).with_lease(of_shares);
        tokens.set_crowd_settings(initial.crowd.unwrap_or_default());
        Self {
            id,
            clock,
            utc_error_ms: 0,
            publish_us: 500,
            stalls: 0,
            process: id * 1_000,
            consensus,
            replica: initial.clone(),
            initial,
            voters: voters.len(),
            view: 0,
            lease,
            lease_keeper: LeaseKeeper::default(),
            tokens,
            slots: BTreeMap::new(),
            waiting: Vec::new(),
            asks_soon: false,
            sequence: 0,
            sent: BTreeMap::new(),
            reported_us: 0,
            acquire_sent_us: 0,
            first_sent_us: 0,
            session_leader: None,
            cached_us: clock.local(0),
            leading: None,
            remembered: Vec::new(),
            limits,
            halfway: BTreeMap::new(),
            halfways: 0,
            looked_over: BTreeMap::new(),
            extra: Vec::new(),
            closed_once: Default::default(),
            calls: Calls::default(),
            relay: Relay::default(),
        }
    }

    /// Starts a new process from the disk's contents.
    pub fn restart(
        &mut self,
        voters: &[NodeId],
        learners: &[NodeId],
        real_us: u64,
        jitter: u64,
        mutation: Option<Mutation>,
    ) {
        let disk = self.consensus.disk().clone();
        let mut next = Self::new(self.id, self.clock, (voters, learners), self.initial.clone(), mutation);
        next.consensus = Consensus::start(self.id, voters, learners, disk, self.clock.local(real_us), jitter);
        next.process = self.process + 1;
        next.tokens = next.tokens.of_process(next.process);
        next.utc_error_ms = self.utc_error_ms;
        next.publish_us = self.publish_us;
        next.stalls = self.stalls;
        next.cached_us = self.clock.local(real_us);
        if mutation == Some(Mutation::AllowanceReusedAfterRestart) {
            next.remembered = std::mem::take(&mut self.remembered);
            next.hold_again(self.clock.local(real_us));
        }
        *self = next;
    }

    /// The injected bug: loads the previous process's grants into the new process.
    fn hold_again(&mut self, now_us: u64) {
        let old = std::mem::take(&mut self.remembered);
        for (grant, ends_us) in old.into_iter().filter(|(_, ends_us)| *ends_us > now_us) {
            let slot = self.tokens.slot(&grant.bucket, 1_000, now_us);
            self.tokens.wait(&[(Arc::clone(&slot), 1)]);
            let asked = self.tokens.collect(now_us).map(|acquire| acquire.request);
            self.tokens.done_waiting(&[(slot, 1)]);
            let grant = Grant { ttl_us: ends_us - now_us, ..grant };
            let answer = AcquireReply { grants: vec![grant.clone()], ..AcquireReply::default() };
            self.tokens.accept(asked.unwrap_or(0), &answer, now_us);
            self.remembered.push((grant, ends_us));
        }
    }

    /// Whether it leads and may stamp entries.
    pub fn is_ready_leader(&self) -> bool {
        self.consensus.leads() && self.leading.as_ref().is_some_and(|leading| leading.clock.is_some())
    }

    /// As leader: whether all of `holder`'s allowances from a bucket have expired.
    pub fn has_written_off(&self, id: &BucketId, holder: NodeId, real_us: u64) -> bool {
        let Some(clock) = self.leading.as_ref().and_then(|leading| leading.clock.as_ref()) else { return true };
        let tick = clock.now(self.clock.local(real_us)).tick.0;
        let Some(bucket) = self.replica.buckets.buckets.get(id) else { return true };
        let mut of_holder = bucket.allowances().values().filter(|allowance| allowance.node == holder);
        of_holder.all(|allowance| allowance.expires.0 <= tick)
    }

    /// The remaining time of its lease.
    pub fn lease_left_us(&self, real_us: u64) -> u64 {
        self.lease.remaining_us(self.clock.local(real_us))
    }

    /// Its share of a bucket, if any.
    pub fn held_share(&self, id: &BucketId, real_us: u64) -> Option<local_tokens::HeldShare> {
        self.tokens.peek(id).and_then(|slot| slot.held_share(self.clock.local(real_us)))
    }

    /// The number of a node's tenancy, in the state that this node has applied.
    pub fn tenancy(&self, node: NodeId) -> u32 {
        self.replica.buckets.tenancies.get(&node).map_or(0, |tenancy| tenancy.number)
    }

    /// Whether it is waiting for the leader's reply to an acquire.
    pub fn is_asking(&self) -> bool {
        self.tokens.under_way().is_some()
    }

    /// As leader: a bucket's unallocated tokens.
    pub fn available(&self, id: &BucketId, real_us: u64) -> u64 {
        let Some(clock) = self.leading.as_ref().and_then(|leading| leading.clock.as_ref()) else { return 0 };
        let at = clock.now(self.clock.local(real_us));
        self.replica.buckets.peek(&self.replica.limits, at, id).map_or(0, |bucket| bucket.available())
    }

    /// Whether it leads and is about to end a node's tenancy.
    pub fn is_ending(&self, node: NodeId) -> bool {
        self.leading.as_ref().is_some_and(|leading| leading.ending.contains_key(&node))
    }

    /// Its allowances from a bucket.
    pub fn held(&self, id: &BucketId) -> Vec<local_tokens::HeldAllowance> {
        self.slots.get(id).map(|slot| slot.held()).unwrap_or_default()
    }

    pub(super) fn now(&self, context: &Context<'_>) -> u64 {
        self.clock.local(context.real_us)
    }

    /// One tick of the timer thread, which runs a few hundred times per second.
    pub fn tick(&mut self, context: &mut Context<'_>) {
        let now_us = self.now(context);
        if now_us >= self.cached_us + CLOCK_CACHE_US {
            self.cached_us = now_us;
        }
        let jitter = context.random.next();
        let mut out = Vec::new();
        self.consensus.tick(now_us, jitter, &mut out);
        send(out, context);
        self.follow(context);
        if now_us >= self.reported_us + RENEWAL_US {
            self.report(None, context);
        }
        self.tick_calls(context);
        self.tick_relay(context);
        self.ask(context);
        let (gone, waiting): (Vec<_>, Vec<_>) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|request| request.gives_up_us.is_some_and(|end| now_us >= end));
        self.waiting = waiting;
        for request in gone {
            context.trace.unavailable += 1;
            let parts = self.parts(&request.combination, now_us);
            self.tokens.done_waiting(&parts);
        }
        self.lead(context);
    }

    /// Handles an incoming packet.
    pub fn receive(&mut self, from: NodeId, packet: Packet, context: &mut Context<'_>) {
        let now_us = self.now(context);
        match packet {
            Packet::Raft(message) => {
                let jitter = context.random.next();
                let mut out = Vec::new();
                let elected = self.consensus.receive(from, message, now_us, jitter, &mut out);
                send(out, context);
                if elected {
                    self.elected(context);
                }
                self.follow(context);
                self.lead(context);
            }
            Packet::Report { sequence, process, enforced, utc_ms, acquire } => {
                self.serve(from, sequence, process, enforced, utc_ms, acquire, context);
            }
            Packet::Granted { sequence, process, ttl_us, read_index } => {
                let Some(sent_us) = (process == self.process).then(|| self.sent.remove(&sequence)).flatten() else {
                    return;
                };
                let from_us = if context.mutation == Some(Mutation::LeaseFromReply) { now_us } else { sent_us };
                let read_index = if context.mutation == Some(Mutation::LeaseWithoutIndex) { 0 } else { read_index };
                self.lease_keeper.granted(&self.lease, from_us, ttl_us, read_index);
            }
            Packet::Recalled(recalls) => self.recalled(recalls, context),
            Packet::AllowanceRecalled(recall) => {
                self.tokens.recall_allowances(&[recall], now_us);
                self.ask(context);
            }
            Packet::Answered { request, process, answer } => {
                if process == self.process {
                    self.answered(request, answer, context);
                }
            }
        }
    }

    /// Handles a scheduled event.
    pub fn wake(&mut self, wake: Wake, context: &mut Context<'_>) {
        match wake {
            Wake::Published { process, index, report, state } => {
                if process == self.process && index > self.view {
                    self.view = index;
                    // First drop the shares that this state ends, then activate the lease that waits for this state.
                    if context.mutation == Some(Mutation::ShareDroppedAfterLease) {
                        let delay_us = context.random.between(500, 20_000);
                        context.later.push((delay_us, Wake::DropShares { process, state }));
                    } else {
                        self.enforce_shares(&state, context);
                    }
                    if context.mutation != Some(Mutation::AppliedBeforePublished) {
                        self.lease_keeper.enforced(&self.lease, index);
                    }
                    // Buckets are not part of the View, so only entries that change the View trigger a report.
                    if report {
                        self.report(None, context);
                    }
                }
            }
            Wake::GoOn { process, number } => {
                if let Some(halfway) = self.halfway.remove(&number).filter(|_| process == self.process) {
                    self.end_halfway(halfway, context);
                }
            }
            Wake::Decide { process, now_us, admit } => {
                if process == self.process && self.lease.is_valid(now_us) {
                    context.trace.admits.push(admit);
                }
            }
            Wake::DropShares { process, state } => {
                if process == self.process {
                    self.enforce_shares(&state, context);
                }
            }
            Wake::CloseShares { process, recalls } => {
                if process == self.process {
                    self.tokens.recall(&recalls, self.clock.local(context.real_us));
                }
            }
            Wake::Request(request) => {
                if request.process == self.process {
                    self.go_on(request, context);
                }
            }
            Wake::EndCall { process, number } => {
                if process == self.process {
                    self.end_call(number, context);
                }
            }
            Wake::EndRelay { process, number } => {
                if process == self.process {
                    self.end_relay(number, context);
                }
            }
            Wake::Ask { process } => {
                if process == self.process {
                    self.asks_soon = false;
                    self.ask(context);
                }
            }
        }
    }

    /// Sends a report to the leader, which also requests a lease.
    pub fn report(&mut self, mut acquire: Option<Acquire>, context: &mut Context<'_>) {
        let Some(leader) = self.consensus.leader() else { return };
        acquire.iter_mut().for_each(|acquire| misreport_places(acquire, context.mutation));
        acquire.iter_mut().for_each(|acquire| self.misreport_crowd(acquire, context.mutation));
        let now_us = self.now(context);
        self.sequence += 1;
        self.sent.insert(self.sequence, now_us);
        while self.sent.len() > 64 {
            self.sent.pop_first();
        }
        self.reported_us = now_us;
        let enforced = match context.mutation {
            Some(Mutation::AppliedBeforePublished) => self.replica.applied as u64,
            _ => self.view,
        };
        context.out.push((
            leader,
            Packet::Report {
                sequence: self.sequence,
                process: self.process,
                enforced,
                utc_ms: self.utc_ms(context),
                acquire,
            },
        ));
    }

    fn utc_ms(&self, context: &Context<'_>) -> u64 {
        let true_ms = self.initial.at.wall.0 + context.real_us / 1_000;
        true_ms.saturating_add_signed(self.utc_error_ms)
    }

    /// Sends the refresher's next acquire. Resends a pending one if the leader has changed or has not replied.
    fn ask(&mut self, context: &mut Context<'_>) {
        let now_us = self.now(context);
        self.drop_light_slots(now_us);
        if let Some(mut acquire) = self.tokens.collect(now_us) {
            if context.mutation == Some(Mutation::AsksWhileHolding) {
                let holds = |id: &BucketId| self.tokens.peek(id).is_some_and(|slot| slot.held_share(now_us).is_some());
                let asked = acquire.wants.iter().flat_map(|want| &want.parts).map(|part| &part.bucket);
                let held: Vec<_> = asked.filter(|id| holds(id)).map(|id| (id.clone(), BucketReport::NoShare)).collect();
                acquire.reports.extend(held);
            }
            acquire.reports.append(&mut self.extra);
            context.trace.asked += 1;
            self.acquire_sent_us = now_us;
            self.first_sent_us = now_us;
            self.session_leader = self.consensus.leader();
            self.report(Some(acquire), context);
        } else if let Some(acquire) = self.tokens.under_way() {
            let changed = self.consensus.leader().is_some() && self.session_leader != self.consensus.leader();
            if changed || now_us >= self.acquire_sent_us + REPEAT_US || !self.extra.is_empty() {
                let mut again = acquire.clone();
                again.reports.append(&mut self.extra);
                self.acquire_sent_us = now_us;
                self.session_leader = self.consensus.leader();
                self.report(Some(again), context);
            }
        }
    }

    fn answered(&mut self, request: u64, mut answer: AcquireReply, context: &mut Context<'_>) {
        let now_us = self.now(context);
        let mut request = request;
        match context.mutation {
            Some(Mutation::DuplicateAnswerAccepted) => {
                request = self.tokens.under_way().map_or(request, |acquire| acquire.request);
            }
            Some(Mutation::AllowanceFromReply) => {
                answer.grants.iter_mut().for_each(|grant| grant.ttl_us += now_us.saturating_sub(self.first_sent_us));
            }
            Some(Mutation::AllowanceReusedAfterRestart) => {
                let ends = |grant: &Grant| (grant.clone(), self.first_sent_us + grant.ttl_us);
                self.remembered.extend(answer.grants.iter().map(ends));
                self.remembered.retain(|(_, ends_us)| *ends_us > now_us);
            }
            Some(Mutation::TakesOldRule) => {
                answer.shares.iter_mut().for_each(|grant| grant.generation = u64::MAX);
            }
            Some(Mutation::ShareRefillsUnscaled) => {
                for grant in &mut answer.shares {
                    if let Refill::Rate { tokens, period_us } = &mut grant.refill {
                        (*tokens, *period_us) = (*tokens * 100, *period_us * 99);
                    }
                }
            }
            _ => {}
        }
        self.misread_places(&mut answer, context.mutation);
        let sent_us = self.first_sent_us;
        let now_us = if context.mutation == Some(Mutation::ShareRefillsFromSending) { sent_us } else { now_us };
        if self.tokens.accept(request, &answer, now_us) {
            for request in std::mem::take(&mut self.waiting) {
                self.go_on(request, context);
            }
            self.retry_calls(context);
            self.serve_waiting(context);
        }
    }

    /// Applies committed entries, and publishes the result to the workers after a short delay.
    pub(super) fn follow(&mut self, context: &mut Context<'_>) {
        let before = self.replica.applied;
        let mut report = false;
        while self.replica.applied < self.consensus.commit() {
            let number = self.replica.applied + 1;
            let Some(entry) = self.consensus.entry(number).map(Arc::clone) else { break };
            let served = self.replica.apply(&entry.payload, context.mutation);
            report |= matches!(entry.payload, Payload::Write { .. });
            if let Payload::Write { change: Change::Remove(node), .. } = &entry.payload {
                self.consensus.stop_sending(*node);
            }
            self.trace_applied(number, &entry.payload, &served.answers, context);
            if self.consensus.leads() && entry.term == self.consensus.term() {
                self.applied_as_leader(number, &entry.payload, served, context);
            }
        }
        if self.replica.applied > before {
            let index = self.replica.applied as u64;
            if context.mutation == Some(Mutation::AppliedBeforePublished) {
                self.lease_keeper.enforced(&self.lease, index);
            }
            let delay_us = context.random.between(1, self.publish_us.max(1));
            let tenancy = self.replica.buckets.tenancies.get(&self.id).map_or(0, |tenancy| tenancy.number);
            let crowd = self.replica.crowd_state(context.mutation);
            let state = Enforced { tenancy, limits: self.replica.limits.clone(), crowd };
            context.later.push((delay_us, Wake::Published { process: self.process, index, report, state }));
        }
    }

    /// Drops the shares that this state invalidates, before a lease that requires this state takes effect.
    fn enforce_shares(&mut self, state: &Enforced, context: &Context<'_>) {
        let now_us = self.now(context);
        if context.mutation != Some(Mutation::KeepsOldRule) {
            let changed = state.limits.iter().filter(|(name, limit)| self.limits.get(*name) != Some(*limit));
            changed.for_each(|(name, limit)| self.tokens.limit_changed(name, Some(limit), now_us));
            self.limits = state.limits.clone();
        }
        if context.mutation == Some(Mutation::LateCloseWhileSpendable) {
            for (id, slot) in &self.slots {
                let ended = slot.held_standing().into_iter().filter(|held| held.tenancy < state.tenancy);
                self.extra
                    .extend(ended.map(|held| (id.clone(), BucketReport::share(held.share, held.burst, held.level))));
            }
            if !self.extra.is_empty() {
                return;
            }
        }
        let tenancy = if context.mutation == Some(Mutation::ShareOutlivesTenancy) { 0 } else { state.tenancy };
        if self.replica.levels.is_some() {
            self.tokens.enforce_limits(&state.limits, tenancy, now_us);
        }
        state.crowd.iter().for_each(|state| self.tokens.enforce_crowds(state, now_us));
    }

    /// Handles the leader's recall of shares.
    fn recalled(&mut self, recalls: Vec<Recall>, context: &mut Context<'_>) {
        let now_us = self.now(context);
        for recall in &recalls {
            self.relay.round = self.relay.round.max(recall.round().unwrap_or(0));
            let held = self.tokens.peek(&recall.bucket).and_then(|slot| slot.held_share(now_us));
            let held = held.filter(|held| held.share == recall.share);
            match (context.mutation, held) {
                (Some(Mutation::ReportedBeforeClosed), Some(held)) => {
                    self.extra.push((recall.bucket.clone(), BucketReport::share(held.share, held.burst, held.level)));
                }
                (Some(Mutation::DisownsTooEarly), None) => {
                    self.extra.push((recall.bucket.clone(), BucketReport::share(recall.share, u64::MAX, 0)));
                }
                _ => {}
            }
        }
        if context.mutation == Some(Mutation::ReportedBeforeClosed) {
            let delay_us = context.random.between(5_000, 300_000);
            return context.later.push((delay_us, Wake::CloseShares { process: self.process, recalls }));
        }
        if context.mutation != Some(Mutation::DisownsTooEarly) {
            self.tokens.recall(&recalls, now_us);
        }
        self.ask(context);
    }

    fn trace_applied(&self, number: usize, payload: &Payload, answers: &[AcquireReply], context: &mut Context<'_>) {
        for grant in answers.iter().flat_map(|answer| &answer.grants) {
            let window = self.replica.buckets.buckets.get(&grant.bucket).map_or(Wall(0), |bucket| bucket.window_end());
            context.trace.granted(grant.allowance, &grant.bucket, grant.amount, window);
        }
        for grant in answers.iter().flat_map(|answer| &answer.shares) {
            let window = self.replica.buckets.buckets.get(&grant.bucket).map_or(Wall(0), |bucket| bucket.window_end());
            context.trace.granted(grant.share, &grant.bucket, u64::MAX, window);
            context.trace.shared(grant.share, number);
        }
        if let Payload::Acquires { acquires, .. } = payload {
            for part in acquires.iter().flat_map(|acquire| &acquire.wants).flat_map(|want| &want.parts) {
                if let Some(bucket) = self.replica.buckets.buckets.get(&part.bucket) {
                    context.trace.bucket(&part.bucket, bucket, context.real_us);
                }
            }
        }
        if number > context.trace.entries {
            context.trace.record_crowd(&self.replica, number, payload, context.real_us);
            context.trace.record_accounts(&self.replica, payload, context.real_us);
        }
        context.trace.entry(number, payload);
        context.trace.tenancies(&self.replica.buckets.tenancies, context.real_us);
    }

    /// The rule of a bucket's limit, for the checker: see [`Trace`].
    pub fn rule(&self, id: &BucketId) -> Option<Rule> {
        self.replica.limits.get(&id.limit).map(|limit| limit.rule)
    }
}

pub(super) fn send(out: Vec<(NodeId, Message<Payload>)>, context: &mut Context<'_>) {
    context.out.extend(out.into_iter().map(|(to, message)| (to, Packet::Raft(message))));
}
