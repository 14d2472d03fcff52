//! The leader's lease table: when each member was granted a lease, and which index it enforces. From these it derives
//! when a write is enforced everywhere (the fence).
//!
//! The order is essential. The leader *first* records a grant, then takes `read_index`, then confirms that it still
//! leads, and only then replies. If the grant were recorded at the reply, a fence could miss a lease in flight.

use crate::with_drift;
use machine::{bucket::Incarnation, member::NodeId};
use std::collections::BTreeMap;

/// The leader's lease table. Created again in each term.
#[derive(Clone, Debug)]
pub struct LeaseTable {
    /// How long a granted lease lasts for its holder, in microseconds.
    ttl_us: u64,
    /// How long a fence waits for a lease to expire, by the leader's clock.
    wait_us: u64,
    members: BTreeMap<NodeId, MemberLease>,
    /// The time of the last grant to each process of a node. Kept per process so that a restarted node cannot keep its
    /// previous process's shares alive.
    processes: BTreeMap<(NodeId, Incarnation), u64>,
}

#[derive(Clone, Copy, Debug, Default)]
struct MemberLease {
    /// The time of the last grant; `None` if the member never had a lease or has released it.
    granted_us: Option<u64>,
    /// The log index that all workers of the node enforce.
    enforced: u64,
    /// The latest time at which an earlier leader may have granted a lease to any process of the node.
    assumed_us: Option<u64>,
}

/// The members that a fence waits for, with their leases as of the write's commit.
#[derive(Clone, Debug)]
pub struct PendingFence {
    index: u64,
    waits: Vec<FenceWait>,
}

#[derive(Clone, Copy, Debug)]
struct FenceWait {
    node: NodeId,
    /// When the node's lease from before the write has certainly expired, by the leader's clock.
    over_us: u64,
    state: Option<Fenced>,
}

/// How a member satisfied a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fenced {
    /// It reported that it enforces the write.
    Applied,
    /// It can no longer hold a lease from before the write.
    Expired,
}

impl LeaseTable {
    /// The table of a new leader. It cannot know what the previous leader granted, so it assumes that every member was
    /// granted a lease at the instant of its election.
    pub fn elected(ttl_us: u64, now_us: u64, members: impl IntoIterator<Item = NodeId>) -> Self {
        Self::with_wait(ttl_us, with_drift(ttl_us), now_us, members)
    }

    /// Like `elected`, if the leases of earlier leaders may last for `earlier_us` more. A lease that outlasts this
    /// leader's own is recorded as a grant in the future, so no grant of this leader shortens the wait for it.
    pub fn succeeding(ttl_us: u64, earlier_us: u64, now_us: u64, members: impl IntoIterator<Item = NodeId>) -> Self {
        let longer_us = with_drift(earlier_us).saturating_sub(with_drift(ttl_us));
        Self::elected(ttl_us, now_us.saturating_add(longer_us), members)
    }

    /// Like `elected` with a different wait, for simulations that show why the margin is needed.
    pub fn with_wait(ttl_us: u64, wait_us: u64, now_us: u64, members: impl IntoIterator<Item = NodeId>) -> Self {
        let granted = MemberLease { granted_us: Some(now_us), enforced: 0, assumed_us: Some(now_us) };
        let members = members.into_iter().map(|id| (id, granted)).collect();
        Self { ttl_us, wait_us, members, processes: BTreeMap::new() }
    }

    /// Records that a lease is granted. Call it before `read_index` is taken.
    pub fn grant(&mut self, node: NodeId, now_us: u64) {
        let member = self.members.entry(node).or_default();
        member.granted_us = Some(member.granted_us.map_or(now_us, |before| before.max(now_us)));
    }

    /// Records that a lease is granted to this process of a node. Call it before `read_index` is taken.
    pub fn grant_process(&mut self, node: NodeId, process: Incarnation, now_us: u64) {
        self.grant(node, now_us);
        let wait_us = self.wait_us;
        self.processes.retain(|(of, _), granted_us| *of != node || now_us < granted_us.saturating_add(wait_us));
        self.processes.insert((node, process), now_us);
    }

    /// Whether every lease of this process has certainly expired. The cluster may then end its tenancy.
    #[must_use]
    pub fn is_process_over(&self, node: NodeId, process: Incarnation, now_us: u64) -> bool {
        let assumed_us = self.members.get(&node).and_then(|member| member.assumed_us);
        let granted_us = self.processes.get(&(node, process)).copied().max(assumed_us);
        granted_us.is_none_or(|granted_us| now_us >= granted_us.saturating_add(self.wait_us))
    }

    /// Whether another process of the node has held a lease since the last lease of this one expired.
    #[must_use]
    pub fn is_replaced(&self, node: NodeId, process: Incarnation) -> bool {
        let mut of_node = self.processes.range((node, 0)..=(node, Incarnation::MAX));
        !self.processes.contains_key(&(node, process)) && of_node.next().is_some()
    }

    /// Records the log index that a member reports enforcing.
    pub fn report(&mut self, node: NodeId, enforced: u64) {
        let member = self.members.entry(node).or_default();
        member.enforced = member.enforced.max(enforced);
    }

    /// How long a lease lasts for its holder, in microseconds from before it sent its request.
    #[must_use]
    pub const fn ttl_us(&self) -> u64 {
        self.ttl_us
    }

    /// The highest log index that a node has reported enforcing; 0 if it has reported none.
    #[must_use]
    pub fn enforced(&self, node: NodeId) -> u64 {
        self.members.get(&node).map_or(0, |member| member.enforced)
    }

    /// When every lease that a node may hold has certainly expired; `None` if it never had one or has released it.
    #[must_use]
    pub fn over_us(&self, node: NodeId) -> Option<u64> {
        let granted_us = self.members.get(&node)?.granted_us?;
        Some(granted_us.saturating_add(self.wait_us))
    }

    /// The most time that a node's lease can have left; `None` if it never had one or has released it.
    #[must_use]
    pub fn remaining_us(&self, node: NodeId, now_us: u64) -> Option<u64> {
        let granted_us = self.members.get(&node)?.granted_us?;
        Some(granted_us.saturating_add(self.ttl_us).saturating_sub(now_us))
    }

    /// Records that a member has released all leases granted so far, and will ignore any grant still in flight.
    pub fn gave_up(&mut self, node: NodeId) {
        if let Some(member) = self.members.get_mut(&node) {
            member.granted_us = None;
        }
    }

    /// Removes a member whose lease has expired and that the replicated state has forgotten.
    pub fn forget(&mut self, node: NodeId) {
        self.members.remove(&node);
        self.processes.retain(|(of, _), _| *of != node);
    }

    /// Creates the fence for a write just committed at `index`. It covers the members of the replicated state at that
    /// index, including leaving ones.
    ///
    /// The fence uses the table as it is now. A later grant carries a `read_index` that includes the write, so it must
    /// not extend the wait. Otherwise a node that keeps renewing but is stuck applying would block every fence.
    pub fn fence(&self, index: u64, members: impl IntoIterator<Item = NodeId>) -> PendingFence {
        let wait = |node| FenceWait { node, over_us: self.over_us(node).unwrap_or(0), state: None };
        PendingFence { index, waits: members.into_iter().map(wait).collect() }
    }
}

impl PendingFence {
    /// Checks the table again. Returns whether the write is enforced everywhere.
    pub fn poll(&mut self, leases: &LeaseTable, now_us: u64) -> bool {
        for wait in self.waits.iter_mut().filter(|wait| wait.state.is_none()) {
            if leases.enforced(wait.node) >= self.index {
                wait.state = Some(Fenced::Applied);
            } else if now_us >= wait.over_us || leases.over_us(wait.node).is_none() {
                // Also covers a node that has since released its leases: any later grant includes the write.
                wait.state = Some(Fenced::Expired);
            }
        }
        self.waits.iter().all(|wait| wait.state.is_some())
    }

    /// When to poll again even if no report arrives: the next expiry of a lease that the fence waits for.
    #[must_use]
    pub fn next_us(&self) -> Option<u64> {
        self.waits.iter().filter(|wait| wait.state.is_none()).map(|wait| wait.over_us).min()
    }

    /// The state of each member; `None` while the fence is still waiting for it.
    pub fn states(&self) -> impl Iterator<Item = (NodeId, Option<Fenced>)> {
        self.waits.iter().map(|wait| (wait.node, wait.state))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: u64 = 2_000_000;

    #[test]
    fn a_write_waits_for_every_member_to_enforce_it_or_to_lose_its_lease() {
        let mut leases = LeaseTable::elected(TTL, 0, [1, 2, 3]);
        leases.grant(1, 500_000);
        leases.grant(2, 600_000);
        let mut fence = leases.fence(10, [1, 2, 3]);
        leases.report(1, 10);
        leases.report(2, 9);
        assert!(!fence.poll(&leases, 700_000));
        leases.report(2, 12);
        assert!(!fence.poll(&leases, with_drift(TTL) - 1));
        assert!(fence.poll(&leases, with_drift(TTL)));
        let states: Vec<_> = fence.states().collect();
        assert_eq!(states, [(1, Some(Fenced::Applied)), (2, Some(Fenced::Applied)), (3, Some(Fenced::Expired))]);
    }

    #[test]
    fn an_earlier_leaders_longer_lease_is_waited_for_despite_new_grants() {
        let over_us = with_drift(5 * TTL);
        let mut leases = LeaseTable::succeeding(TTL, 5 * TTL, 0, [1]);
        leases.grant_process(1, 70, 1_000);
        let mut fence = leases.fence(10, [1]);
        assert!(!fence.poll(&leases, over_us - 1) && !leases.is_process_over(1, 70, over_us - 1));
        assert!(fence.poll(&leases, over_us) && leases.is_process_over(1, 70, over_us));
        assert_eq!(LeaseTable::succeeding(TTL, TTL / 2, 0, [1]).over_us(1), Some(with_drift(TTL)));
    }

    #[test]
    fn a_later_grant_does_not_extend_the_wait() {
        let mut leases = LeaseTable::elected(TTL, 0, [1]);
        let mut fence = leases.fence(10, [1]);
        leases.grant(1, 1_900_000);
        assert!(fence.poll(&leases, with_drift(TTL)));
    }

    #[test]
    fn a_member_that_gave_its_lease_up_is_not_waited_for() {
        let mut leases = LeaseTable::elected(TTL, 0, [1]);
        let mut fence = leases.fence(10, [1]);
        assert_eq!(leases.remaining_us(1, 500_000), Some(1_500_000));
        leases.gave_up(1);
        assert_eq!((leases.over_us(1), leases.remaining_us(1, 500_000)), (None, None));
        assert!(fence.poll(&leases, 1));
        assert_eq!(fence.states().collect::<Vec<_>>(), [(1, Some(Fenced::Expired))]);
        leases.grant(1, 700_000);
        assert!(!leases.fence(11, [1]).poll(&leases, 800_000), "it is back, and counts again");
    }

    #[test]
    fn a_restarted_node_does_not_keep_its_dead_process_alive() {
        let mut leases = LeaseTable::elected(TTL, 0, [1]);
        assert!(!leases.is_process_over(1, 70, with_drift(TTL) - 1), "an earlier leader may have granted it a lease");
        leases.grant_process(1, 70, 1_000_000);
        leases.grant_process(1, 71, 1_500_000);
        let over_us = 1_000_000 + with_drift(TTL);
        assert!(!leases.is_process_over(1, 70, over_us - 1));
        leases.grant_process(1, 71, over_us - 1);
        assert!(leases.is_process_over(1, 70, over_us) && !leases.is_process_over(1, 71, over_us));
    }

    #[test]
    fn a_member_that_never_had_a_lease_does_not_delay_a_fence() {
        let leases = LeaseTable::elected(TTL, 0, [1]);
        let mut fence = leases.fence(10, [9]);
        assert!(fence.poll(&leases, 0));
    }
}
