//! The state of one leadership. It begins when the first entry of the leader's own term is applied. At that point
//! everything that earlier leaders committed is applied too, so the leader may serve requests. The member table, the
//! lease table and the clocks begin and end with it.

use crate::{
    adapt::engine::{LeaderTerm, RaftStatus},
    applied::AppliedState,
    lease_horizon::LeaseHorizon,
    session::{
        date::{self, DateAcceptance},
        rounds::QuorumRounds,
        succession::LastLeadership,
        table::{LastReport, MemberReport, MemberTable},
    },
    status::FenceState,
    timing::Timing,
    types::lock,
};
use ::session::{
    clock::{ClusterClock, MajorityUtc},
    date::ClusterDate,
    denials::{DenialReview, ReviewedEntry},
    lease_table::{Fenced, LeaseTable, OutstandingLease, ProcessId},
};
use allowances::Clock;
use machine::{
    At, Entry, RequestId, State, Wall,
    allowance::{AcquireReply, Recall, Tenancies},
    member::{MemberSpec, NodeId},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::{Notify, broadcast, watch},
    time::Instant,
};

/// How long a leader that never received the time from another leader waits for a majority's UTC before it timestamps
/// entries. After all nodes were down, the time in the log is as old as the last write.
const TIME_QUORUM_WAIT_US: u64 = 1_000_000;

/// Maximum interval between a fence's checks. Timers do not count time during which the machine was suspended, but
/// leases do.
const FENCE_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Maximum recall messages queued for a session. Overflow is harmless, because a recall is repeated for as long as it
/// is needed.
const RECALLS_MAX: usize = 16;

/// The state of one leadership.
pub(crate) struct LeaderState {
    pub(crate) leader_term: LeaderTerm,
    /// An index in the leader's own term. Everything committed by earlier leaders is at or before it.
    pub(crate) began_at: u64,
    /// The leadership whose entries precede this one's. No later one can have granted a lease.
    predecessor: Option<LeaderTerm>,
    pub(crate) rounds: QuorumRounds,
    /// Notified when a step of the date begins or ends its wait.
    pub(crate) step_changed: Notify,
    clock: Arc<dyn Clock>,
    inner: Mutex<LeaderTables>,
    news: watch::Sender<()>,
    requests: AtomicU64,
    recalls: broadcast::Sender<Arc<Recalls>>,
    denials: Mutex<DenialReview>,
}

/// What the leader asks nodes to return.
#[derive(Default)]
pub(crate) struct Recalls {
    /// Standing shares and places.
    pub(crate) shares: Vec<Recall>,
    pub(crate) allowances: Vec<Recall>,
}

impl Recalls {
    const fn is_empty(&self) -> bool {
        self.shares.is_empty() && self.allowances.is_empty()
    }
}

struct LeaderTables {
    table: MemberTable,
    leases: LeaseTable,
    clock: ClusterClock,
    /// Whether the wall clock comes from an earlier leader or from a majority of the voters.
    led: bool,
    specs: BTreeMap<NodeId, MemberSpec>,
    /// Tenancies that are about to end. Their nodes get no lease until the end is applied.
    ending: BTreeMap<NodeId, u32>,
}

impl LeaderState {
    /// Begins a leadership on this state. `heard` is the previous leader's date, extrapolated to now. The leases
    /// of earlier leaders last for at most `earlier_us` more.
    fn begin(
        leader_term: LeaderTerm,
        applied: &AppliedState,
        heard: Option<ClusterDate>,
        earlier_us: u64,
        timing: &Timing,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let last = applied.state.at;
        // Read after the election, so it is later than every grant of an earlier leader: a leader grants no lease after
        // a majority has voted for another.
        let now_us = clock.boot_us();
        let members = applied.state.registry.members.keys().copied();
        // Only the wall clock is carried forward. A tick that jumped forward would expire allowances that are still
        // being spent.
        let wall = heard.map_or(last.wall, |heard| heard.at.wall.max(last.wall));
        let mut cluster_clock = ClusterClock::anchor(At { tick: last.tick, wall }, now_us);
        if let Some(heard) = heard.filter(|heard| heard.is_continuous) {
            cluster_clock.resume(now_us, wall, heard.presumed(), heard.step.is_some_and(|step| step.is_downtime));
        } else if let Some(is_downtime) = date::noted(&applied.state.registry) {
            cluster_clock.resume(now_us, wall, Wall(clock.utc_ms()), is_downtime);
        }
        let mut leases = LeaseTable::succeeding(timing.lease_us(), earlier_us, now_us, members);
        if applied.state.registry.members.len() == 1 {
            // A copy of the only member would lead a cluster of its own.
            leases.inherit(&[], now_us);
        }
        let inner = LeaderTables {
            table: MemberTable::open(now_us, timing.silence),
            leases,
            clock: cluster_clock,
            led: heard.is_some(),
            specs: BTreeMap::new(),
            ending: BTreeMap::new(),
        };
        let began_at = applied.index();
        Self {
            leader_term,
            began_at,
            predecessor: applied.previous_leader.map(|last| LeaderTerm { term: last.term, node: last.node }),
            rounds: QuorumRounds::default(),
            step_changed: Notify::new(),
            clock,
            inner: Mutex::new(inner),
            news: watch::Sender::new(()),
            requests: AtomicU64::new(0),
            recalls: broadcast::Sender::new(RECALLS_MAX),
            denials: Mutex::new(DenialReview::new(timing.lease_us())),
        }
    }

    /// Records the report of a member's process.
    pub(crate) fn report(&self, node: NodeId, process: ProcessId, said: MemberReport, spec: Option<MemberSpec>) {
        let now_us = self.clock.boot_us();
        let mut inner = lock(&self.inner);
        let news = inner.leases.report(node, process, said.enforced) || said.leaving;
        if said.leaving {
            inner.leases.gave_up(node, process);
        }
        if let Some(spec) = spec {
            inner.specs.insert(node, spec);
        }
        inner.table.report(node, now_us, said);
        drop(inner);
        if news {
            self.news.send_replace(());
        }
    }

    /// The leases that may still be valid. Complete only once this leadership has ended.
    pub(crate) fn outstanding(&self) -> Vec<OutstandingLease> {
        lock(&self.inner).leases.outstanding(self.clock.boot_us())
    }

    /// Learns which processes hold the leases of earlier leaders, if `from` is the leadership directly before this one.
    pub(crate) fn inherit(&self, from: LeaderTerm, leases: &[OutstandingLease]) {
        if self.predecessor == Some(from) {
            lock(&self.inner).leases.inherit(leases, self.clock.boot_us());
            self.news.send_replace(());
        }
    }

    /// The cluster's current time, steered by the UTC that these voters report.
    pub(crate) fn time(&self, voters: &BTreeSet<NodeId>) -> At {
        self.date(voters).at
    }

    /// Like [`LeaderState::time`], with the pending step of the date.
    pub(crate) fn date(&self, voters: &BTreeSet<NodeId>) -> ClusterDate {
        // Read under the lock: a report that is newer than this time would look like a step.
        let mut inner = lock(&self.inner);
        self.steer(&mut inner, voters, self.clock.boot_us())
    }

    /// Makes the wall clock follow the pending step, unless that differs from `expected_ms`.
    pub(crate) fn accept_date(&self, voters: &BTreeSet<NodeId>, expected_ms: Option<u64>) -> DateAcceptance {
        let mut inner = lock(&self.inner);
        let now_us = self.clock.boot_us();
        let step = self.steer(&mut inner, voters, now_us).step;
        let unexpected = step.filter(|step| expected_ms.is_some_and(|expected_ms| !step.is_about(expected_ms)));
        let accepted_ms = if unexpected.is_none() { inner.clock.accept() } else { 0 };
        self.step_changed.notify_one();
        let unexpected_ms = unexpected.map_or(0, |step| step.ahead_ms);
        DateAcceptance { wall: inner.clock.now(now_us).wall, accepted_ms, unexpected_ms }
    }

    fn steer(&self, inner: &mut LeaderTables, voters: &BTreeSet<NodeId>, now_us: u64) -> ClusterDate {
        let before = inner.clock.date(now_us);
        if !before.is_continuous {
            // This node has restarted, but another voter may have kept the time.
            let kept =
                voters.iter().filter_map(|voter| inner.table.heard(*voter)).map(|heard| heard.said.wall_ms).max();
            if let Some(wall) = kept.filter(|wall_ms| *wall_ms > 0).map(Wall) {
                inner.clock.resume(now_us, wall, wall, false);
            }
        }
        let reported = inner.table.utc_ms(voters.iter().copied(), now_us);
        inner.led |= reported.len() > voters.len() / 2;
        inner.clock.steer(now_us, voters.len(), &reported);
        let date = inner.clock.date(now_us);
        if date.step.map(|step| step.since) != before.step.map(|step| step.since) {
            self.step_changed.notify_one();
        }
        date
    }

    /// How many milliseconds a member's UTC is ahead of the voters'. `None` unless the member has reported recently, and
    /// so has a majority of the voters whose clocks agree.
    pub(crate) fn off_by_ms(&self, node: NodeId, voters: &BTreeSet<NodeId>) -> Option<i64> {
        let inner = lock(&self.inner);
        let now_us = self.clock.boot_us();
        let own = inner.table.utc_ms(std::iter::once(node), now_us).first().copied()?;
        MajorityUtc::of(voters.len(), &inner.table.utc_ms(voters.iter().copied(), now_us))?.offset_ms(own)
    }

    /// Whether proposals may be stamped with [`LeaderState::time`].
    pub(crate) fn knows_time(&self, voters: &BTreeSet<NodeId>) -> bool {
        self.time(voters);
        let inner = lock(&self.inner);
        inner.led || inner.table.open_us(self.clock.boot_us()) > TIME_QUORUM_WAIT_US
    }

    /// Calls `read` with the member table and the current boot clock time.
    pub(crate) fn with_table<T>(&self, read: impl FnOnce(&MemberTable, u64) -> T) -> T {
        let now_us = self.clock.boot_us();
        read(&lock(&self.inner).table, now_us)
    }

    /// A member's last report.
    pub(crate) fn heard(&self, node: NodeId) -> Option<LastReport> {
        lock(&self.inner).table.heard(node).cloned()
    }

    /// The spec that a member last reported.
    pub(crate) fn spec(&self, node: NodeId) -> Option<MemberSpec> {
        lock(&self.inner).specs.get(&node).cloned()
    }

    /// Forgets a member's reported spec until it is reported again.
    pub(crate) fn forget_spec(&self, node: NodeId) {
        lock(&self.inner).specs.remove(&node);
    }

    /// Records a lease grant to one process of a node. Call this after the report has arrived and before `read_index`
    /// is taken.
    ///
    /// Returns `false`, and records nothing, while a tenancy of the node is about to end. The node's next lease then
    /// requires a state in which that tenancy has ended.
    #[must_use]
    pub(crate) fn grant(&self, node: NodeId, process: ProcessId) -> bool {
        // Recorded under the lock, so that any later fence or tenancy check sees the grant.
        let mut inner = lock(&self.inner);
        if inner.ending.contains_key(&node) {
            return false;
        }
        let now_us = self.clock.boot_us();
        inner.leases.grant(node, process, now_us);
        true
    }

    /// The tenancies in this leader's applied state whose process can no longer hold a lease. Their nodes get no lease
    /// until the end of the tenancy is applied.
    pub(crate) fn tenancies_over(&self, tenancies: &Tenancies) -> Vec<(NodeId, u32)> {
        let mut inner = lock(&self.inner);
        let now_us = self.clock.boot_us();
        let LeaderTables { ending, leases, .. } = &mut *inner;
        ending.retain(|node, number| tenancies.get(node).is_some_and(|tenancy| tenancy.number == *number));
        for (node, tenancy) in tenancies {
            if tenancy.process.is_some_and(|process| leases.is_process_over(*node, process, now_us)) {
                ending.insert(*node, tenancy.number);
            }
        }
        ending.iter().map(|(node, number)| (*node, *number)).collect()
    }

    /// Reviews the denials among the `answers` to an entry that `state` includes. Returns the allowances to recall.
    pub(crate) fn review(&self, entry: &Entry, state: &State, answers: &mut [AcquireReply]) -> Vec<Recall> {
        let is_gone = &|node, process| {
            !state.registry.members.contains_key(&node) || lock(&self.inner).leases.is_replaced(node, process)
        };
        let entry = ReviewedEntry {
            acquires: &entry.acquires,
            at: state.at,
            limits: &state.registry,
            buckets: &state.buckets,
            is_gone,
        };
        lock(&self.denials).review(&entry, answers, self.clock.boot_us())
    }

    /// Sends recalls to nodes, over their current sessions.
    pub(crate) fn recall(&self, recalls: Recalls) {
        if !recalls.is_empty() {
            // Fails if there is no session: then there is no node to ask.
            let _: Result<_, _> = self.recalls.send(recalls.into());
        }
    }

    /// Subscribes to future recalls.
    pub(crate) fn recalls(&self) -> broadcast::Receiver<Arc<Recalls>> {
        self.recalls.subscribe()
    }

    /// How long a lease lasts.
    pub(crate) fn lease_us(&self) -> u64 {
        lock(&self.inner).leases.ttl_us()
    }

    /// The longest that a member may still hold a lease; `None` if it certainly holds none.
    pub(crate) fn lease_left_us(&self, node: NodeId) -> Option<u64> {
        let inner = lock(&self.inner);
        inner.leases.remaining_us(node, self.clock.boot_us())
    }

    /// Whether all leases of this member have certainly expired, by this leader's clock.
    pub(crate) fn is_over(&self, node: NodeId) -> bool {
        let inner = lock(&self.inner);
        inner.leases.over_us(node).is_none_or(|over_us| self.clock.boot_us() >= over_us)
    }

    /// Drops the lease records of a member that the replicated state has forgotten, and that therefore gets no more
    /// grants.
    pub(crate) fn forget(&self, node: NodeId) {
        lock(&self.inner).leases.forget(node);
    }

    /// Sets the current members, and drops the reports of all other nodes.
    pub(crate) fn set_members(&self, members: &BTreeSet<NodeId>) {
        let now_us = self.clock.boot_us();
        let mut inner = lock(&self.inner);
        inner.table.set_members(members, now_us);
        inner.specs.retain(|node, _| members.contains(node));
    }

    /// A unique request id for the leader's own proposals. It is built from the term, the node id and a counter.
    pub(crate) fn request(&self, issued: Wall) -> RequestId {
        let count = self.requests.fetch_add(1, Ordering::Relaxed);
        let random =
            u128::from(self.leader_term.term) << 64 | u128::from(self.leader_term.node) << 40 | u128::from(count);
        RequestId { issued, random }
    }

    /// Waits until each of these members enforces the entry at `index` or can no longer hold a lease from before it,
    /// for at most `within`. The entry must have been committed before this leadership ended.
    pub(crate) async fn fence(&self, index: u64, members: &[NodeId], within: Duration) -> Vec<(NodeId, FenceState)> {
        let deadline = Instant::now() + within;
        let mut news = self.news.subscribe();
        let mut fence = lock(&self.inner).leases.fence(index, members.iter().copied());
        loop {
            news.mark_unchanged();
            let (settled, now_us) = {
                let inner = lock(&self.inner);
                let now_us = self.clock.boot_us();
                (fence.poll(&inner.leases, now_us), now_us)
            };
            if settled || Instant::now() >= deadline {
                return fence.states().map(|(node, state)| (node, state.into())).collect();
            }
            let over_us = fence.next_us().map_or(u64::MAX, |over_us| over_us.saturating_sub(now_us));
            let pause = FENCE_CHECK_INTERVAL.min(Duration::from_micros(over_us.saturating_add(1)));
            let next_check = deadline.min(Instant::now() + pause);
            // `self` holds the sender, so only a change or the timeout ends the wait.
            let _: Result<_, _> = tokio::time::timeout_at(next_check, news.changed()).await;
        }
    }
}

/// Waits for the next recalls addressed to `node`. Never resolves once the leadership has ended.
pub(crate) async fn recalled(recalls: &mut broadcast::Receiver<Arc<Recalls>>, node: NodeId) -> Recalls {
    loop {
        match recalls.recv().await {
            Ok(all) => {
                let select = |all: &[Recall]| all.iter().filter(|recall| recall.node == node).cloned().collect();
                let of_node = Recalls { shares: select(&all.shares), allowances: select(&all.allowances) };
                if !of_node.is_empty() {
                    return of_node;
                }
            }
            Err(broadcast::error::RecvError::Lagged(_)) => {}
            Err(broadcast::error::RecvError::Closed) => std::future::pending().await,
        }
    }
}

impl From<Option<Fenced>> for FenceState {
    fn from(fenced: Option<Fenced>) -> Self {
        match fenced {
            Some(Fenced::Applied) => Self::Applied,
            Some(Fenced::Expired) => Self::Expired,
            None => Self::Pending,
        }
    }
}

/// Creates and drops the [`LeaderState`] as this node gains and loses leadership. Runs until Raft stops.
#[expect(clippy::too_many_arguments, reason = "the parts of the node that a leadership is built from")]
pub(crate) async fn keep(
    leader_state: watch::Sender<Option<Arc<LeaderState>>>,
    last_leadership: LastLeadership,
    mut standing: watch::Receiver<Arc<RaftStatus>>,
    mut applied: watch::Receiver<Arc<AppliedState>>,
    heard: impl Fn() -> Option<ClusterDate>,
    horizon: Arc<LeaseHorizon>,
    timing: Timing,
    clock: Arc<dyn Clock>,
) {
    loop {
        let leader_term = standing.borrow_and_update().leader_term;
        let last = Arc::clone(&applied.borrow_and_update());
        let held = leader_state.borrow().as_ref().map(|leader_state| leader_state.leader_term);
        if held != leader_term {
            let begins = leader_term.filter(|leader_term| last.last.is_some_and(|last| leader_term.made(last)));
            if held.is_some() || begins.is_some() {
                let next = begins.map(|leader_term| {
                    tracing::info!(term = leader_term.term, "this node leads");
                    let earlier_us = horizon.left_us();
                    Arc::new(LeaderState::begin(leader_term, &last, heard(), earlier_us, &timing, Arc::clone(&clock)))
                });
                match &next {
                    Some(next) => last_leadership.begin(next),
                    None => tracing::info!("this node is no longer the leader"),
                }
                leader_state.send_replace(next);
            }
        }
        let ended = tokio::select! {
            changed = standing.changed() => changed.is_err(),
            changed = applied.changed() => changed.is_err(),
        };
        if ended {
            leader_state.send_replace(None);
            return;
        }
    }
}
