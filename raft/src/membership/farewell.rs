//! The last report of a running member that is removed. It has use to report and tokens to return, which needs its
//! session. So it stays in Raft's membership without a vote, learns of its removal from the log, and stops. The leader
//! lets it go after its goodbye, or after one lease and the time to return its shares.

use crate::node::Node;
use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// Since when the leader has waited for each removed member.
#[derive(Default)]
pub(super) struct Farewells(BTreeMap<NodeId, Instant>);

impl Farewells {
    /// Takes the removed members without a vote that Raft still knows, and returns those whose time is not up.
    pub(super) fn observe(&mut self, removed: &BTreeSet<NodeId>, patience: Duration, now: Instant) -> BTreeSet<NodeId> {
        self.0.retain(|id, _| removed.contains(id));
        let is_in_time = |id: &NodeId| now.duration_since(*self.0.entry(*id).or_insert(now)) < patience;
        removed.iter().copied().filter(is_in_time).collect()
    }
}

/// How long the leader waits for the goodbye of a member that it reaches. That can take several times as long as a stop
/// may, because no later process returns what is left.
pub(super) fn patience_us(lease_us: u64, buckets: usize) -> u64 {
    lease_us.saturating_add(6 * ::session::pacing::return_time_us(buckets))
}

impl Node {
    /// Whether this node is removed, and no majority can need it any more. Only a node that has caught up with its
    /// leader knows that: a recovery can make a removed node a member again.
    pub(crate) fn is_dismissed(&self) -> bool {
        let (view, standing) = (self.view(), self.raft_status());
        let is_removed = view.registry.members.get(&self.id).is_some_and(|own| own.is_leaving());
        let has_no_vote = standing.settled && !standing.voters.contains(&self.id);
        is_removed && has_no_vote && self.has_caught_up()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_member_is_awaited_for_one_lease() {
        let (mut farewells, start) = (Farewells::default(), Instant::now());
        let mut at = |seconds, removed: &[NodeId]| {
            let removed = removed.iter().copied().collect();
            Vec::from_iter(farewells.observe(&removed, Duration::from_secs(2), start + Duration::from_secs(seconds)))
        };
        assert_eq!([at(0, &[4]), at(1, &[4, 5]), at(2, &[4, 5])], [vec![4], vec![4, 5], vec![5]]);
        assert!(at(3, &[4, 5]).is_empty());
    }
}
