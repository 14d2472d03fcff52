//! The plans of the membership loop.

use super::*;

/// A healthy cluster in which nodes 1 to 3 vote and node 1 leads.
pub(super) fn three() -> ClusterView {
    let all = BTreeSet::from([1, 2, 3]);
    ClusterView {
        me: 1,
        wanted: all.iter().map(|id| (*id, MemberStanding::Eligible)).collect(),
        voters_wanted: 3,
        learner_expiry_ms: 60_000,
        voters: all.clone(),
        known: all.clone(),
        settled: true,
        behind: all.iter().map(|id| (*id, 0)).collect(),
        reachable: all.clone(),
        endorsed: all.clone(),
        silent_ms: all.iter().map(|id| (*id, 0)).collect(),
        ..ClusterView::default()
    }
}

pub(super) fn newcomer(cluster: &mut ClusterView, id: NodeId, standing: MemberStanding) {
    cluster.wanted.insert(id, standing);
    cluster.known.insert(id);
    cluster.reachable.insert(id);
    cluster.endorsed.insert(id);
    cluster.behind.insert(id, 0);
    cluster.silent_ms.insert(id, 0);
}

pub(super) fn vote(voters: impl IntoIterator<Item = NodeId>) -> Option<Step> {
    Some(Step::Vote(voters.into_iter().collect()))
}

#[test]
fn a_healthy_or_empty_cluster_needs_no_step() {
    assert_eq!(plan(&three()), None);
    assert_eq!(plan(&ClusterView::default()), None, "not even a first entry");
}

#[test]
fn a_newcomer_follows_first_and_votes_when_it_is_up_to_date() {
    let mut cluster = ClusterView { voters: [1, 2].into(), known: [1, 2].into(), ..three() };
    assert_eq!(plan(&cluster), Some(Step::Follow(3)));
    cluster.known.insert(3);
    cluster.behind.insert(3, CAUGHT_UP_LAG_MAX + 1);
    assert_eq!(plan(&cluster), None);
    cluster.behind.insert(3, CAUGHT_UP_LAG_MAX);
    cluster.reachable.remove(&3);
    assert_eq!(plan(&cluster), None);
    cluster.reachable.insert(3);
    cluster.endorsed.remove(&3);
    assert_eq!(plan(&cluster), None, "those who lag would not follow it");
    cluster.endorsed.insert(3);
    assert_eq!(plan(&cluster), vote([1, 2, 3]));
}

#[test]
fn a_fourth_node_and_a_learner_do_not_vote() {
    let mut cluster = three();
    newcomer(&mut cluster, 4, MemberStanding::Eligible);
    assert_eq!(plan(&cluster), None);
    cluster.wanted.insert(3, MemberStanding::Learner);
    assert_eq!(plan(&cluster), vote([1, 2, 4]), "demoted, and the fourth steps in");
    cluster.wanted.insert(4, MemberStanding::Learner);
    assert_eq!(plan(&cluster), vote([1, 2]));
}

#[test]
fn a_removed_leader_keeps_the_voters_that_follow_it_until_a_successor_is_ready() {
    let mut cluster = three();
    cluster.wanted.extend([(1, MemberStanding::Leaving), (2, MemberStanding::Leaving)]);
    cluster.behind.insert(3, CAUGHT_UP_LAG_MAX + 1);
    assert!(matches!(plan(&cluster), Some(Step::Hold(_))), "{:?}", plan(&cluster));
    newcomer(&mut cluster, 4, MemberStanding::Eligible);
    assert_eq!(plan(&cluster), vote([1, 3, 4]));
}

#[test]
fn of_two_removed_voters_the_later_one_leads() {
    let mut cluster = ClusterView { revisions: [(1, 5), (2, 6), (3, 7)].into(), ..three() };
    cluster.wanted.extend([(1, MemberStanding::Leaving), (2, MemberStanding::Leaving)]);
    assert_eq!(plan(&cluster), Some(Step::HandOver(2)), "node 3 may refuse node 1");
    assert_eq!(plan(&ClusterView { me: 2, ..cluster.clone() }), Some(Step::HandOver(3)));
    cluster.reachable.remove(&2);
    assert_eq!(plan(&cluster), Some(Step::HandOver(3)));
}

#[test]
fn a_joint_configuration_is_completed_first() {
    assert_eq!(plan(&ClusterView { joint: true, ..three() }), Some(Step::Settle));
    assert_eq!(plan(&ClusterView { joint: true, settled: false, ..three() }), None, "it is on its way");
}

#[test]
fn a_leaving_voter_is_replaced_removed_and_forgotten() {
    let mut cluster = three();
    newcomer(&mut cluster, 4, MemberStanding::Eligible);
    cluster.wanted.insert(2, MemberStanding::Leaving);
    assert_eq!(plan(&cluster), vote([1, 3, 4]));
    cluster.voters = [1, 3, 4].into();
    assert_eq!(plan(&cluster), Some(Step::LetGo([2].into())));
    cluster.awaited.insert(2);
    assert_eq!(plan(&cluster), None, "it runs, and has use to report");
    cluster.reachable.remove(&2);
    assert_eq!(plan(&cluster), Some(Step::LetGo([2].into())));
    cluster.known.remove(&2);
    cluster.silent_ms.insert(2, 3_600_000);
    assert_eq!(plan(&cluster), None, "it may still serve");
    cluster.over.insert(2);
    assert_eq!(plan(&cluster), Some(Step::Propose(1, Command::ForgetMember { id: 2 })));
}

#[test]
fn a_removed_leader_hands_over_first() {
    let mut cluster = three();
    cluster.wanted.insert(1, MemberStanding::Leaving);
    assert_eq!(plan(&cluster), Some(Step::HandOver(2)));
    cluster.behind.insert(2, 10_000);
    assert_eq!(plan(&cluster), Some(Step::HandOver(3)));
    cluster.reachable.remove(&3);
    assert!(matches!(plan(&cluster), Some(Step::Hold(_))));
}

#[test]
fn the_last_voter_stays_until_another_can_take_over() {
    let mut cluster = ClusterView { voters: [1].into(), known: [1].into(), ..three() };
    cluster.wanted = BTreeMap::from([(1, MemberStanding::Leaving)]);
    assert!(matches!(plan(&cluster), Some(Step::Hold(_))));
    newcomer(&mut cluster, 2, MemberStanding::Eligible);
    assert_eq!(plan(&cluster), vote([1, 2]), "it gets a vote, and then the lead");
    cluster.voters.insert(2);
    assert_eq!(plan(&cluster), Some(Step::HandOver(2)));
}

#[test]
fn a_removal_always_leaves_a_reachable_majority() {
    let mut cluster = three();
    cluster.reachable.remove(&3);
    cluster.wanted.insert(2, MemberStanding::Leaving);
    assert!(matches!(plan(&cluster), Some(Step::Hold(_))), "1 and 3 would be left, and 3 is not heard of");
    cluster.wanted.insert(2, MemberStanding::Eligible);
    cluster.wanted.insert(3, MemberStanding::Leaving);
    assert_eq!(plan(&cluster), vote([1, 2]), "the one that is gone can go");
}

#[test]
fn reducing_voters_keeps_the_leader_and_reachable_nodes() {
    let mut cluster = ClusterView { voters_wanted: 1, ..three() };
    assert_eq!(plan(&cluster), vote([1]));
    for id in [4, 5] {
        newcomer(&mut cluster, id, MemberStanding::Eligible);
    }
    cluster.voters = [1, 2, 3, 4, 5].into();
    cluster.voters_wanted = 3;
    cluster.reachable.remove(&2);
    assert_eq!(plan(&cluster), vote([1, 3, 4]));
}

#[test]
fn votes_are_spread_over_zones() {
    let zones = |of: &[(NodeId, &str)]| of.iter().map(|(id, zone)| (*id, (*zone).to_owned())).collect();
    let mut cluster = three();
    for id in [4, 5] {
        newcomer(&mut cluster, id, MemberStanding::Eligible);
    }
    // Two voter positions are free: each zone without a voter gets one.
    cluster.voters = [1].into();
    cluster.zones = zones(&[(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "c")]);
    assert_eq!(plan(&cluster), vote([1, 4, 5]));
    // One zone has a majority of the voters: it gives up one, but not the leader.
    cluster.voters = [1, 2, 4].into();
    assert_eq!(plan(&cluster), vote([1, 4, 5]));
    cluster.voters = [1, 4, 5].into();
    assert_eq!(plan(&cluster), None);
    // With two zones, one always has a majority, so a swap gains nothing.
    cluster.zones = zones(&[(1, "a"), (2, "a"), (3, "a"), (4, "b"), (5, "b")]);
    assert_eq!(plan(&cluster), None);
    cluster.voters = [1, 2, 3].into();
    assert_eq!(plan(&cluster), vote([1, 2, 4]));
    // The voters stay spread over the zones when their number is reduced.
    cluster.zones = zones(&[(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c")]);
    cluster.voters = [1, 2, 3, 4, 5].into();
    assert_eq!(plan(&cluster), vote([1, 3, 5]));
}

#[test]
fn a_silent_learner_is_removed_but_a_silent_voter_is_not() {
    let mut cluster = three();
    newcomer(&mut cluster, 4, MemberStanding::Learner);
    cluster.silent_ms.extend([(2, 100_000), (4, 100_000)]);
    cluster.reachable.remove(&4);
    let step = Step::Propose(1, Command::SetStanding { id: 4, standing: MemberStanding::Leaving });
    assert_eq!(plan(&cluster), Some(step));
    cluster.learner_expiry_ms = 0;
    assert_eq!(plan(&cluster), None);
}

#[test]
fn a_learner_that_keeps_changing_its_spec_delays_no_other_step() {
    let spec = MemberSpec {
        name: machine::Name::new("four").unwrap(),
        address: "four:7400".into(),
        gateway_address: String::new(),
        gateway_tls_address: String::new(),
        ops_address: String::new(),
        zone: None,
        version: "9".into(),
        feature_level_max: 1,
    };
    let mut cluster = ClusterView { respecified: vec![(4, spec.clone())], ..three() };
    newcomer(&mut cluster, 4, MemberStanding::Learner);
    let update = Some(Step::Propose(4, Command::UpdateMember { id: 4, spec }));
    assert_eq!(plan(&cluster), update);
    cluster.wanted.insert(2, MemberStanding::Leaving);
    assert_eq!(plan(&cluster), vote([1, 3]), "the removed voter loses its vote first");
    cluster.reachable.remove(&3);
    assert_eq!(plan(&cluster), update, "a removal that waits does not block the update");
}

#[test]
fn a_changed_member_address_is_proposed_as_an_update() {
    let name = machine::Name::new("two").unwrap();
    let spec = MemberSpec {
        name,
        address: "two:7400".into(),
        gateway_address: String::new(),
        gateway_tls_address: String::new(),
        ops_address: String::new(),
        zone: None,
        version: "9".into(),
        feature_level_max: 1,
    };
    let cluster = ClusterView { respecified: vec![(2, spec.clone())], ..three() };
    assert_eq!(plan(&cluster), Some(Step::Propose(2, Command::UpdateMember { id: 2, spec })));
}

#[test]
fn a_node_with_a_low_disk_gets_no_vote_and_loses_its_vote_first() {
    let mut cluster = ClusterView { voters: [1].into(), low_disks: [2].into(), ..three() };
    assert_eq!(plan(&cluster), vote([1, 3]));
    for id in [4, 5] {
        newcomer(&mut cluster, id, MemberStanding::Eligible);
    }
    cluster.voters = [1, 2, 3, 4, 5].into();
    assert_eq!(plan(&cluster), vote([1, 3, 4]));
}

#[test]
fn no_new_voter_makes_up_for_one_that_is_down() {
    let mut cluster = ClusterView { voters_wanted: 5, reachable: [1, 2].into(), ..three() };
    newcomer(&mut cluster, 4, MemberStanding::Eligible);
    assert_eq!(plan(&cluster), None);
    cluster.reachable.insert(3);
    cluster.restarted.insert(3);
    assert_eq!(plan(&cluster), None, "node 3 may be in a crash loop");
    cluster.restarted.clear();
    assert_eq!(plan(&cluster), vote([1, 2, 3, 4]));
}

#[test]
fn a_node_that_has_just_restarted_gets_only_a_vote_that_keeps_the_quorum() {
    let mut cluster = ClusterView { voters: [1].into(), restarted: [2, 3].into(), ..three() };
    assert_eq!(plan(&cluster), None);
    cluster.voters.insert(2);
    assert_eq!(plan(&cluster), vote([1, 2, 3]));
}
