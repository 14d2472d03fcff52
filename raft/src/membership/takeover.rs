//! Plans to give the vote of a voter that stays silent to a spare, so that the cluster survives a further failure.
//!
//! INVARIANT: the number of voters never changes (`a_vote_moves_in_one_change_and_the_count_stays`). One joint change
//! swaps one voter. Promoting first would raise the quorum while a voter is dead, and demoting first would lower it.

use super::{ClusterView, STEADY, Step, in_zone_of};
use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::Instant;

/// The longest gap between two observations that still counts as continuous. After a longer one, this node was paused or
/// did not lead, and knows nothing about the time in between.
const GAP_MAX: Duration = Duration::from_secs(5);

/// Since when the leader has seen each member fit to vote.
#[derive(Debug, Default)]
pub(super) struct Steadiness {
    since: BTreeMap<NodeId, Instant>,
    last: Option<Instant>,
}

impl Steadiness {
    /// Records the members that are fit now. Returns those that have been so for [`STEADY`].
    pub(super) fn observe(&mut self, fit: impl Iterator<Item = NodeId>, now: Instant) -> BTreeSet<NodeId> {
        if self.last.replace(now).is_some_and(|last| now.duration_since(last) > GAP_MAX) {
            self.since.clear();
        }
        self.since = fit.map(|id| (id, self.since.get(&id).copied().unwrap_or(now))).collect();
        self.since.iter().filter(|(_, since)| now.duration_since(**since) >= STEADY).map(|(id, _)| *id).collect()
    }
}

/// Plans to move the vote of the voter that has been silent longest, to a spare in the zone with the fewest voters.
pub(super) fn plan(cluster: &ClusterView) -> Option<Step> {
    let others = cluster.voters.iter().filter(|id| **id != cluster.me && cluster.is_eligible(**id));
    let (silent_ms, from) = others.filter_map(|id| Some((*cluster.silent_ms.get(id)?, *id))).max()?;
    // An isolated leader hears no voter. It must not record a move that it cannot carry out.
    let has_majority = cluster.voters.intersection(&cluster.reachable).count() * 2 > cluster.voters.len();
    if cluster.voter_timeout_ms == 0 || silent_ms <= cluster.voter_timeout_ms || !has_majority {
        return None;
    }
    let staying: BTreeSet<NodeId> = cluster.voters.iter().copied().filter(|id| *id != from).collect();
    let spares =
        cluster.fresh().into_iter().filter(|id| cluster.steady.contains(id) && !cluster.restarted.contains(id));
    let to = spares.min_by_key(|id| (in_zone_of(cluster, &staying, *id), *id))?;
    Some(Step::MoveVote { from, to })
}

/// The voters after a move.
pub(super) fn voters_after(cluster: &ClusterView, from: NodeId, to: NodeId) -> BTreeSet<NodeId> {
    cluster.voters.iter().map(|id| if *id == from { to } else { *id }).collect()
}

#[cfg(test)]
mod tests {
    use super::{
        super::{
            plan,
            tests::{newcomer, three, vote},
        },
        *,
    };
    use machine::member::MemberStanding;

    const MOVE: Option<Step> = Some(Step::MoveVote { from: 3, to: 4 });

    /// Node 3 has been silent for just over the timeout, and node 4 is a spare.
    fn with_dead_voter() -> ClusterView {
        let mut cluster = ClusterView { voter_timeout_ms: 30_000, steady: [1, 2, 4].into(), ..three() };
        newcomer(&mut cluster, 4, MemberStanding::Eligible);
        cluster.reachable.remove(&3);
        cluster.silent_ms.insert(3, 30_001);
        cluster
    }

    #[test]
    fn a_vote_moves_in_one_change_and_the_count_stays() {
        let mut cluster = with_dead_voter();
        assert_eq!(plan(&cluster), MOVE);
        cluster.voters = voters_after(&cluster, 3, 4);
        assert_eq!((plan(&cluster), cluster.voters), (None, [1, 2, 4].into()));
    }

    #[test]
    fn a_vote_stays_unless_every_condition_holds() {
        type Spoil = fn(&mut ClusterView);
        let spoilers: [(&str, Spoil); 8] = [
            ("the timeout is off", |cluster| cluster.voter_timeout_ms = 0),
            ("the timeout has not passed", |cluster| cluster.voter_timeout_ms = 30_001),
            ("the spare is new", |cluster| cluster.steady.clear()),
            ("the spare is behind", |cluster| cluster.behind.extend([(4, 100_000)])),
            ("the spare is not endorsed", |cluster| cluster.endorsed.clear()),
            ("the spare is a learner", |cluster| cluster.wanted.extend([(4, MemberStanding::Learner)])),
            ("the spare is down", |cluster| cluster.reachable = [1, 2].into()),
            ("the majority is lost", |cluster| cluster.reachable = [1, 4].into()),
        ];
        for (why, spoil) in spoilers {
            let mut cluster = with_dead_voter();
            spoil(&mut cluster);
            assert_eq!(plan(&cluster), None, "{why}");
        }
    }

    #[test]
    fn a_former_voter_does_not_expire_and_can_be_a_spare() {
        let mut cluster = ClusterView { voters: [1, 2, 4].into(), former_voters: [3].into(), ..with_dead_voter() };
        cluster.silent_ms.insert(3, cluster.learner_expiry_ms + 1);
        assert_eq!(plan(&cluster), None);
        cluster.silent_ms.extend([(3, 0), (2, 30_001)]);
        (cluster.reachable, cluster.steady) = ([1, 3, 4].into(), [3].into());
        assert_eq!(plan(&cluster), Some(Step::MoveVote { from: 2, to: 3 }));
    }

    #[test]
    fn votes_prefer_an_empty_zone_and_return_to_one_after_its_outage() {
        let mut cluster = with_dead_voter();
        newcomer(&mut cluster, 5, MemberStanding::Eligible);
        cluster.steady.insert(5);
        cluster.zones = [(1, "a"), (2, "b"), (3, "c"), (4, "a"), (5, "c")].map(|(id, zone)| (id, zone.into())).into();
        assert_eq!(plan(&cluster), Some(Step::MoveVote { from: 3, to: 5 }));
        cluster.reachable.remove(&5);
        assert_eq!(plan(&cluster), MOVE);
        cluster.voters = voters_after(&cluster, 3, 4);
        assert_eq!(plan(&cluster), None);
        cluster.reachable.insert(3);
        cluster.silent_ms.insert(3, 0);
        assert_eq!(plan(&cluster), vote([1, 2, 3]));
    }

    #[test]
    fn a_member_is_steady_after_thirty_seconds_without_a_break() {
        let (mut steadiness, start) = (Steadiness::default(), Instant::now());
        let mut at = |second, fit: &[NodeId]| {
            Vec::from_iter(steadiness.observe(fit.iter().copied(), start + Duration::from_secs(second)))
        };
        for second in 0..30 {
            assert!(at(second, if second == 10 { &[4] } else { &[4, 5] }).is_empty());
        }
        assert_eq!(at(30, &[4, 5]), [4]);
        assert!(at(60, &[4, 5]).is_empty(), "this node saw nothing for 30 s");
    }
}
