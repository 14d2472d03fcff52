//! The fence: a write is acknowledged when every member enforces it or can no longer hold a lease from before it.

use crate::harness::{Cluster, PATIENCE, done, operator, request, token, until};
use raft::{Fence, FenceState, Profile, Timing};
use std::time::Duration;

/// The index of the View that a node's workers have. The node reports it later, after a sync.
fn workers_index(cluster: &Cluster, id: u64) -> u64 {
    cluster.running().find(|(running, _)| *running == id).unwrap().1.enforced.borrow().index
}

fn state(fence: &[(u64, FenceState)], node: u64) -> FenceState {
    fence.iter().find(|(id, _)| *id == node).unwrap().1
}

/// A cluster of three nodes that all hold a lease, with the ids of the leader and the two followers.
async fn three() -> (Cluster, u64, [u64; 2]) {
    let cluster = Cluster::of(3).await;
    for id in 1..=3 {
        cluster.has_lease(id).await;
    }
    let leader = cluster.leader().await;
    let others = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>();
    (cluster, leader, [others[0], others[1]])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_waits_out_the_lease_of_a_node_that_does_not_enforce() {
    let (cluster, leader, [slow, other]) = three().await;
    let gate = cluster.seats[&slow].running.as_ref().unwrap().gate.clone();
    gate.send_replace(false);

    let (_, command) = token();
    let fence = Fence::Within(Duration::from_millis(50));
    let written = done(cluster.node(leader).propose(request(), operator(), command, fence).await.unwrap());
    assert_eq!(state(&written.fence, slow), FenceState::Pending, "it may still decide by the state before");

    let (_, command) = token();
    let fence = Fence::Within(PATIENCE);
    let written = done(cluster.node(leader).propose(request(), operator(), command, fence).await.unwrap());
    let authorized = cluster.is_authorized(slow);
    let local = cluster.node(slow).local();
    assert_eq!(state(&written.fence, slow), FenceState::Expired);
    assert_eq!(state(&written.fence, leader), FenceState::Applied);
    assert_eq!(state(&written.fence, other), FenceState::Applied);
    assert!(!authorized, "what it was granted since needs the state that it does not enforce");
    assert!(local.enforced < written.index, "{local:?}");

    gate.send_replace(true);
    cluster.has_lease(slow).await;
    assert!(workers_index(&cluster, slow) >= written.index, "the lease comes with the state");
    let written = cluster.write(leader).await;
    assert_eq!(state(&written.fence, slow), FenceState::Applied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_waits_out_an_isolated_node_but_not_a_cleanly_stopped_one() {
    let (mut cluster, leader, [cut, stopped]) = three().await;
    cluster.links.isolate(cut, true);
    let written = cluster.write(leader).await;
    assert!(!cluster.is_authorized(cut), "it could still decide by the state before");
    assert_eq!(state(&written.fence, cut), FenceState::Expired);
    assert_eq!(state(&written.fence, stopped), FenceState::Applied);
    cluster.links.isolate(cut, false);
    cluster.has_lease(cut).await;
    assert!(workers_index(&cluster, cut) >= written.index, "the lease comes with the state");
    until("the node to come back", async || {
        let written = cluster.write(leader).await;
        (state(&written.fence, cut) == FenceState::Applied).then_some(())
    })
    .await;

    let lease = cluster.node(stopped).lease();
    cluster.stop(stopped).await;
    assert_eq!(lease.remaining_us(0), 0, "given up");
    until("the goodbye to arrive", async || {
        let observed = cluster.node(leader).observe().await.ok()?;
        let member = observed.members.into_iter().find(|member| member.node == stopped)?;
        // A released lease is `None`, and an expired one is 0. A goodbye may get lost, so try again after an expiry.
        if member.authority_ms == Some(0) {
            cluster.start(stopped).await;
            cluster.has_lease(stopped).await;
            cluster.stop(stopped).await;
        }
        (!member.reachable && member.authority_ms.is_none()).then_some(())
    })
    .await;
    let (_, command) = token();
    let fence = Fence::Within(PATIENCE);
    let written = done(cluster.node(leader).propose(request(), operator(), command, fence).await.unwrap());
    assert_eq!(state(&written.fence, stopped), FenceState::Expired);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_waits_out_the_previous_leaders_leases() {
    let (cluster, _, [cut, heir]) = three().await;
    cluster.links.isolate(cut, true);
    assert_eq!(cluster.node(heir).transfer_leader(Some(heir)).await, Ok(heir));
    let written = cluster.write(heir).await;
    let authorized = cluster.is_authorized(cut);
    assert_eq!(state(&written.fence, cut), FenceState::Expired, "the new leader has never heard of it");
    assert!(!authorized, "it could still decide by the state before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_no_node_has_lease() {
    let (cluster, leader, others) = three().await;
    for other in others {
        cluster.links.isolate(other, true);
    }
    for id in [leader, others[0], others[1]] {
        until("the lease to end", async || (!cluster.is_authorized(id)).then_some(())).await;
    }
    for other in others {
        cluster.links.isolate(other, false);
    }
    for id in 1..=3 {
        cluster.has_lease(id).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fence_outlives_the_leader_that_began_it() {
    let (cluster, leader, [heir, slow]) = three().await;
    let gate = cluster.seats[&slow].running.as_ref().unwrap().gate.clone();
    gate.send_replace(false);
    let (hash, command) = token();
    let node = cluster.node(leader);
    let waits =
        tokio::spawn(
            async move { node.propose(request(), operator(), command, Fence::Within(PATIENCE)).await.unwrap() },
        );
    until("the write to be applied", async || {
        cluster.node(heir).view().registry.join_tokens.contains_key(&hash).then_some(())
    })
    .await;
    assert_eq!(cluster.node(heir).transfer_leader(Some(heir)).await, Ok(heir));
    gate.send_replace(true);
    let written = done(waits.await.unwrap());
    for node in [leader, heir] {
        assert_eq!(state(&written.fence, node), FenceState::Applied, "{written:?}");
    }
    // On a slow machine the node's lease may have expired before the gate was opened.
    assert_ne!(state(&written.fence, slow), FenceState::Pending, "{written:?}");
}

/// Three nodes that hold leases of `wan` from node 1, which leads. The other two have `lan`.
async fn led_with_wan() -> Cluster {
    let (mut cluster, ..) = three().await;
    cluster.timing = Timing::of(Profile::Wan);
    cluster.stop(1).await;
    cluster.start(1).await;
    cluster.timing = Timing::of(Profile::Lan);
    until("long leases", async || {
        let _ = cluster.node(2).transfer_leader(Some(1)).await;
        (1..=3).all(|id| cluster.node(id).local().authority_ms > 8_000).then_some(())
    })
    .await;
    cluster
}

/// Writes through node 2 until a fence lists node 1 as expired, and checks that it is.
async fn assert_first_is_fenced(cluster: &Cluster) {
    until("a fence", async || {
        let written = cluster.node(2).propose(request(), operator(), token().1, Fence::Within(PATIENCE)).await.ok()?;
        (state(&written.fence, 1) == FenceState::Expired).then_some(())
    })
    .await;
    assert!(!cluster.is_authorized(1), "it could still decide by the state before");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in-process"]
async fn a_lan_leader_waits_out_the_leases_of_a_wan_leader() {
    let cluster = led_with_wan().await;
    cluster.links.isolate(1, true);
    assert_first_is_fenced(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in-process"]
async fn longer_leases_are_waited_out_after_the_majority_restarts() {
    let mut cluster = led_with_wan().await;
    cluster.links.isolate(1, true);
    for id in [2, 3] {
        cluster.stop(id).await;
    }
    for id in [2, 3] {
        cluster.start(id).await;
    }
    assert_first_is_fenced(&cluster).await;
}
