//! The leader's lease table: which processes may hold a lease, and which index each enforces. From these it derives
//! when a write is enforced everywhere (the fence).
//!
//! The order is essential. The leader *first* records a grant, then takes `read_index`, then confirms that it still
//! leads, and only then replies. If the grant were recorded at the reply, a fence could miss a lease in flight.
//!
//! A fence counts processes, because a member runs twice if its disk was cloned. A new leader does not know which
//! processes hold the leases of its predecessor. Its fences wait until those leases have expired, or until the
//! predecessor has listed them ([`LeaseTable::outstanding`], [`LeaseTable::inherit`]).

mod member;

use crate::with_drift;
use machine::{bucket::Incarnation, member::NodeId};
use member::{HeldLease, LeaseHolder, MemberLeases};
use std::{collections::BTreeMap, num::NonZeroU64};

/// The leader's lease table. Created again in each term.
#[derive(Clone, Debug)]
pub struct LeaseTable {
    /// How long a granted lease lasts for its holder, in microseconds.
    ttl_us: u64,
    /// How long a fence waits for a lease to expire, by the leader's clock.
    wait_us: u64,
    members: BTreeMap<NodeId, MemberLeases>,
    /// The time of the last grant to each process of a node. Kept per process so that a restarted node cannot keep its
    /// previous process's shares alive.
    processes: BTreeMap<(NodeId, Incarnation), u64>,
}

/// One process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessId {
    /// Differs after each restart.
    pub incarnation: Incarnation,
    /// The lock that the process holds on its data directory, if it is known. Processes with the same lock never run at
    /// the same time, so a restart is told from a clone by it.
    pub lock: Option<NonZeroU64>,
}

/// A lease that may still be valid, as a former leader lists it for its successor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutstandingLease {
    /// The member that holds it.
    pub node: NodeId,
    /// `None` if the former leader does not know the process either.
    pub process: Option<ProcessId>,
    /// The lease has certainly expired after this time, by the former leader's clock.
    pub left_us: u64,
}

/// The members that a fence waits for, with their leases as of the write's commit.
#[derive(Clone, Debug)]
pub struct PendingFence {
    index: u64,
    waits: Vec<FenceWait>,
}

#[derive(Clone, Debug)]
struct FenceWait {
    node: NodeId,
    /// What this leader had granted to the node's processes before the write.
    granted: Vec<HeldLease>,
    /// When the leases that the last poll waited for have certainly expired, by the leader's clock.
    over_us: u64,
    state: Option<Fenced>,
}

/// How a member satisfied a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fenced {
    /// It reported that it enforces the write, and no other process of it is known to have missed the write.
    Applied,
    /// It can no longer hold a lease from before the write.
    Expired,
}

impl LeaseTable {
    /// The table of a new leader. It cannot know what the previous leader granted, so it assumes that unknown processes
    /// of every member were granted a lease at the instant of its election.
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
        let assumed = MemberLeases::assumed_until(now_us.saturating_add(wait_us));
        let members = members.into_iter().map(|id| (id, assumed.clone())).collect();
        Self { ttl_us, wait_us, members, processes: BTreeMap::new() }
    }

    /// Records that a lease is granted to this process of a node. Call it before `read_index` is taken.
    pub fn grant(&mut self, node: NodeId, process: ProcessId, now_us: u64) {
        let wait_us = self.wait_us;
        self.members.entry(node).or_default().grant(process, now_us, now_us.saturating_add(wait_us));
        self.processes.retain(|(of, _), granted_us| *of != node || now_us < granted_us.saturating_add(wait_us));
        self.processes.insert((node, process.incarnation), now_us);
    }

    /// The leases of this and all earlier leaders that may still be valid. Complete only once this leadership has ended.
    #[must_use]
    pub fn outstanding(&self, now_us: u64) -> Vec<OutstandingLease> {
        let of_member = |(node, member): (&NodeId, &MemberLeases)| member.outstanding(*node, now_us);
        self.members.iter().flat_map(of_member).collect()
    }

    /// Replaces the unknown processes by those that the directly preceding leader lists as [`Self::outstanding`]. Only
    /// the first call has an effect.
    pub fn inherit(&mut self, leases: &[OutstandingLease], now_us: u64) {
        for (node, member) in &mut self.members {
            member.inherit(leases.iter().filter(|lease| lease.node == *node).map(|lease| HeldLease {
                holder: lease.process.map_or(LeaseHolder::Unknown, LeaseHolder::Process),
                over_us: now_us.saturating_add(with_drift(lease.left_us)),
            }));
        }
    }

    /// Whether every lease of this process has certainly expired. The cluster may then end its tenancy.
    #[must_use]
    pub fn is_process_over(&self, node: NodeId, process: Incarnation, now_us: u64) -> bool {
        let earlier_us = self.members.get(&node).and_then(MemberLeases::earlier_over_us);
        let own_us = self.processes.get(&(node, process)).map(|granted_us| granted_us.saturating_add(self.wait_us));
        own_us.max(earlier_us).is_none_or(|over_us| now_us >= over_us)
    }

    /// Whether another process of the node has held a lease since the last lease of this one expired.
    #[must_use]
    pub fn is_replaced(&self, node: NodeId, process: Incarnation) -> bool {
        let mut of_node = self.processes.range((node, 0)..=(node, Incarnation::MAX));
        !self.processes.contains_key(&(node, process)) && of_node.next().is_some()
    }

    /// Records the log index that a process reports enforcing. Returns whether that could settle a fence.
    pub fn report(&mut self, node: NodeId, process: ProcessId, enforced: u64) -> bool {
        self.members.entry(node).or_default().report(process, enforced)
    }

    /// How long a lease lasts for its holder, in microseconds from before it sent its request.
    #[must_use]
    pub const fn ttl_us(&self) -> u64 {
        self.ttl_us
    }

    /// When every lease that a node may hold has certainly expired; `None` if it never had one or has released it.
    #[must_use]
    pub fn over_us(&self, node: NodeId) -> Option<u64> {
        self.members.get(&node)?.over_us()
    }

    /// The most time that a node's lease can have left; `None` if it never had one or has released it.
    #[must_use]
    pub fn remaining_us(&self, node: NodeId, now_us: u64) -> Option<u64> {
        let margin_us = self.wait_us.saturating_sub(self.ttl_us);
        Some(self.over_us(node)?.saturating_sub(margin_us).saturating_sub(now_us))
    }

    /// Records that a process has released its lease for good, and will ignore any grant still in flight.
    pub fn gave_up(&mut self, node: NodeId, process: ProcessId) {
        self.members.entry(node).or_default().release(process);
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
        let wait = |node| {
            let granted = self.members.get(&node).map(MemberLeases::granted).unwrap_or_default();
            FenceWait { node, granted, over_us: 0, state: None }
        };
        PendingFence { index, waits: members.into_iter().map(wait).collect() }
    }
}

impl PendingFence {
    /// Checks the table again. Returns whether the write is enforced everywhere.
    pub fn poll(&mut self, leases: &LeaseTable, now_us: u64) -> bool {
        for wait in self.waits.iter_mut().filter(|wait| wait.state.is_none()) {
            let Some(member) = leases.members.get(&wait.node) else {
                wait.state = Some(Fenced::Expired);
                continue;
            };
            let (over_us, then) = member.fenced(&wait.granted, self.index);
            wait.over_us = over_us;
            wait.state = (now_us >= over_us).then_some(then);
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
mod tests;
