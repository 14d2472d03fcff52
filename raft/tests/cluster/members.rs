//! Adding, changing and removing members.

use crate::harness::{Cluster, done, link::Held, name, operator, request, token, until};
use machine::{
    Actor, Command, Outcome,
    cap::MEMBERS_MAX,
    command::Precondition,
    member::{MemberSpec, MemberStanding, NodeId},
    settings::Settings,
};
use raft::{Fence, ProposeError, SessionStatus};
use std::sync::atomic::Ordering;

async fn set_standing(cluster: &Cluster, through: NodeId, id: NodeId, standing: MemberStanding) {
    let command = Command::SetStanding { id, standing };
    done(cluster.node(through).propose(request(), operator(), command, Fence::None).await.unwrap());
}

/// Isolates a node and waits until the leader reports it as unreachable.
async fn isolate(cluster: &Cluster, leader: NodeId, gone: NodeId) {
    cluster.links.isolate(gone, true);
    until("the node to be missed", async || {
        let observed = cluster.node(leader).observe().await.ok()?;
        (!observed.members.iter().find(|member| member.node == gone)?.reachable).then_some(())
    })
    .await;
}

async fn voters(cluster: &Cluster, through: NodeId, expected: &[NodeId]) {
    until(&format!("voters {expected:?}"), async || {
        let observed = cluster.node(through).observe().await.ok()?;
        let voters: Vec<_> = observed.members.iter().filter(|member| member.voter).map(|member| member.node).collect();
        (voters == expected && observed.settled).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_leader_hands_over_leaves_and_is_forgotten() {
    let mut cluster = Cluster::of(3).await;
    let fourth = cluster.join().await;
    cluster.all_vote(3).await;
    let leader = cluster.leader().await;
    // The fourth node is not a voter yet, so it cannot propose for an operator.
    let voter = (1..=3).find(|id| *id != leader).unwrap();
    set_standing(&cluster, voter, leader, MemberStanding::Leaving).await;
    let mut stay: Vec<_> = (1..=4).filter(|id| *id != leader).collect();
    stay.sort_unstable();
    voters(&cluster, fourth, &stay).await;
    until("the removed node to know", async || {
        (cluster.node(leader).local().session == SessionStatus::Removed).then_some(())
    })
    .await;
    until("the removed node to be forgotten", async || {
        let view = cluster.node(fourth).read().await.ok()?;
        (!view.registry.members.contains_key(&leader)).then_some(())
    })
    .await;
    cluster.write(fourth).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_misses_the_reply_to_its_own_demotion_leaves_the_retry_to_a_voter() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let id = (1..=3).find(|id| *id != leader).unwrap();
    let (write, command) = (request(), Command::SetStanding { id, standing: MemberStanding::Learner });
    let calls = || cluster.links.calls.load(Ordering::Relaxed);
    cluster.node(id).read().await.unwrap();
    cluster.links.hold([Held::AnswersOf(leader)]);
    let losing_the_reply = async {
        until("the demotion", async || cluster.node(id).remembers(&write).then_some(())).await;
        cluster.links.isolate(id, true);
        cluster.links.hold([]);
        until("the broken link", async || (cluster.node(id).local().session != SessionStatus::Open).then_some(()))
            .await;
        cluster.links.isolate(id, false);
        calls()
    };
    let node = cluster.node(id);
    let proposing = node.propose(write, operator(), command.clone(), Fence::None);
    let (proposed, before) = tokio::join!(proposing, losing_the_reply);
    // On a stalled machine, a new leader may reply after all.
    assert!(matches!(proposed, Err(ProposeError::Unknown) | Ok(_)), "{proposed:?}");
    assert!(calls() - before < 50, "the node repeated a proposal that the leader rejects");
    done(cluster.node(leader).propose(write, operator(), command, Fence::None).await.unwrap());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removal_that_would_leave_no_majority_waits() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let [gone, removed] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else { panic!() };
    isolate(&cluster, leader, gone).await;
    set_standing(&cluster, leader, removed, MemberStanding::Leaving).await;
    until("the reason to be told", async || {
        let observed = cluster.node(removed).observe().await.ok()?;
        observed.held.contains("too few").then_some(())
    })
    .await;
    cluster.write(leader).await;
    voters(&cluster, leader, &[1, 2, 3]).await;
    cluster.links.isolate(gone, false);
    let mut stay = [leader, gone];
    stay.sort_unstable();
    voters(&cluster, leader, &stay).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_learner_serves_without_a_vote_until_it_is_promoted() {
    let mut cluster = Cluster::of_one().await;
    let learner = cluster.admit(true).await;
    cluster.start(learner).await;
    until("the learner to follow", async || {
        (cluster.node(learner).local().session == SessionStatus::Open).then_some(())
    })
    .await;
    let propose = async || {
        let written = cluster.node(learner).propose(request(), operator(), Command::Nothing, Fence::None).await;
        written.map(|written| written.outcome)
    };
    assert_eq!(propose().await, Err(ProposeError::Learner));
    voters(&cluster, learner, &[1]).await;
    set_standing(&cluster, 1, learner, MemberStanding::Eligible).await;
    voters(&cluster, learner, &[1, 2]).await;
    propose().await.unwrap();
    set_standing(&cluster, 1, learner, MemberStanding::Learner).await;
    voters(&cluster, learner, &[1]).await;
    assert_eq!(propose().await, Err(ProposeError::Learner));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopped_learner_is_removed_after_the_learner_expiry() {
    let mut cluster = Cluster::of_one().await;
    let settings = Settings { learner_expiry_ms: 1_000, ..Settings::default() };
    let command = Command::PutSettings { settings, precondition: Precondition::Any };
    done(cluster.node(1).propose(request(), operator(), command, Fence::None).await.unwrap());
    let learner = cluster.admit(true).await;
    cluster.start(learner).await;
    until("the learner to follow", async || {
        (cluster.node(learner).local().session == SessionStatus::Open).then_some(())
    })
    .await;
    cluster.stop(learner).await;
    until("the learner to be removed", async || {
        (!cluster.node(1).view().registry.members.contains_key(&learner)).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_moved_is_found_at_its_new_address() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let mover = (1..=3).find(|id| *id != leader).unwrap();
    cluster.stop(mover).await;
    let dir = cluster.seats[&mover].dir.clone();
    cluster.seat(mover).await;
    cluster.seats.get_mut(&mover).unwrap().dir = dir;
    let address = cluster.seats[&mover].address.clone();
    cluster.start(mover).await;
    until("the new address to be written down", async || {
        let view = cluster.node(leader).view();
        (view.registry.members[&mover].address == address).then_some(())
    })
    .await;
    cluster.agree().await;
}

/// Of three voters, one is dead and one lags. The two survivors keep working, although the lagging one does not know
/// that the other is a member.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_lags_follows_a_leader_that_it_does_not_know() {
    let mut cluster = Cluster::of(3).await;
    cluster.node(1).transfer_leader(Some(1)).await.unwrap();
    isolate(&cluster, 1, 2).await;
    set_standing(&cluster, 1, 3, MemberStanding::Leaving).await;
    let fourth = cluster.join().await;
    voters(&cluster, 1, &[1, 2, fourth]).await;
    cluster.crash(1).await;
    assert!(!cluster.node(2).view().registry.members.contains_key(&fourth));
    cluster.links.isolate(2, false);
    until("the new node to lead", async || (cluster.node(2).local().leader == Some(fourth)).then_some(())).await;
    cluster.write(fourth).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_dead_pool_member_yields_its_place_in_a_full_cluster() {
    let mut cluster = Cluster::of_one().await;
    let (token, Command::CreateJoinToken(spec)) = token() else { panic!("not a join token") };
    let pool = Command::CreatePoolToken { spec, nodes_max: u32::try_from(MEMBERS_MAX).unwrap() };
    done(cluster.node(1).propose(request(), operator(), pool, Fence::None).await.unwrap());
    let admit = async |cluster: &Cluster, id: NodeId| {
        cluster.links.isolate(id, true);
        let spec = MemberSpec { name: name(&format!("n{id}")), ..cluster.spec(1) };
        let command = Command::AdmitMember { token, spec, public_key: Vec::new(), learner: true };
        let written = cluster.node(1).propose(request(), Actor::Node(1), command, Fence::None).await.ok()?;
        matches!(written.outcome, Outcome::Admitted { .. }).then_some(())
    };
    let last = MEMBERS_MAX as NodeId;
    for id in 2..=last {
        admit(&cluster, id).await.unwrap();
    }
    // Only the leader that has admitted a member gives it time to start.
    cluster.stop(1).await;
    cluster.start(1).await;

    until("the successor to be admitted", async || admit(&cluster, last + 1).await).await;
    let view = cluster.node(1).read().await.unwrap();
    assert_eq!(view.registry.members.values().filter(|member| !member.is_leaving()).count(), MEMBERS_MAX);
}
