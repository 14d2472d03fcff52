//! Recovery: one surviving data directory becomes the only member of a cluster.

use crate::{
    harness::{Cluster, Real, done, folders, operator, request, token, until},
    restart::{cut_log, eager, has_all, writes},
};
use allowances::Clock;
use machine::{
    Actor, Command, Outcome, RequestId, Wall,
    member::{MemberStanding, NodeId},
};
use raft::{Fence, Maintenance, Recovered, StartError};
use std::fs;

/// Makes a stopped node the only member, as `quorate recover` does.
fn recover(cluster: &Cluster, id: NodeId) -> u64 {
    let folders = folders(&cluster.seats[&id].dir);
    let mut recovered = Recovered::read(&folders).unwrap();
    let others: Vec<NodeId> = recovered.state.registry.members.keys().copied().filter(|member| *member != id).collect();
    for (number, other) in others.into_iter().enumerate() {
        let leave = Command::SetStanding { id: other, standing: MemberStanding::Leaving };
        for (step, command) in [leave, Command::ForgetMember { id: other }].into_iter().enumerate() {
            let request = RequestId { issued: Wall(Real.utc_ms()), random: (number * 2 + step) as u128 };
            let outcome = recovered.apply(request, Actor::Node(id), command);
            assert!(matches!(outcome, Outcome::Done { .. }), "{outcome:?}");
        }
    }
    let index = recovered.index();
    recovered.become_only_member(&folders, id, &cluster.seats[&id].address).unwrap();
    index
}

async fn survives_alone(maintenance: Maintenance) {
    let is_eager = maintenance.snapshot_bytes == 1;
    let mut cluster = Cluster::of_with(3, maintenance).await;
    let mut hashes = writes(&cluster, 2, 30).await;
    if is_eager {
        cut_log(&cluster, 3).await;
    }
    cluster.agree().await;
    cluster.stop_all().await;

    // Recovery can be repeated after an interruption, with the same result.
    let first = recover(&cluster, 3);
    assert!(recover(&cluster, 3) > first);
    cluster.start_with_peers(3, Vec::new()).await;
    assert_eq!(cluster.leader().await, 3);
    until("a read", async || cluster.node(3).read().await.ok()).await;
    assert!(has_all(&cluster, 3, &hashes));
    assert_eq!(cluster.node(3).view().registry.members.keys().copied().collect::<Vec<_>>(), [3]);

    // The result is a normal cluster: it accepts writes, restarts, and admits new members.
    hashes.extend(writes(&cluster, 3, 5).await);
    cluster.stop(3).await;
    cluster.start_with_peers(3, Vec::new()).await;
    let newcomer = cluster.join().await;
    assert_eq!(newcomer, 4, "numbers are not used again");
    cluster.all_vote(2).await;
    cluster.agree().await;
    assert!(has_all(&cluster, newcomer, &hashes));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_three_recovers_alone_from_its_log() {
    survives_alone(Maintenance { disk_low_bytes: 0, ..Maintenance::default() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_of_three_recovers_alone_from_its_snapshot() {
    survives_alone(eager()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_that_may_have_been_acknowledged_are_kept() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    for other in (1..=3).filter(|id| *id != leader) {
        cluster.links.isolate(other, true);
    }
    // The entry is only on the leader's disk. Recovery cannot distinguish it from an entry that a majority has.
    let before = cluster.node(leader).local().last_index;
    let (hash, command) = token();
    let handle = cluster.node(leader);
    let proposing = tokio::spawn(async move { handle.propose(request(), operator(), command, Fence::None).await });
    until("the entry", async || (cluster.node(leader).local().last_index > before).then_some(())).await;
    cluster.stop_all().await;
    assert!(proposing.await.unwrap().map(done).is_err());
    for other in 1..=3 {
        cluster.links.isolate(other, false);
    }

    recover(&cluster, leader);
    cluster.start_with_peers(leader, Vec::new()).await;
    until("a read", async || cluster.node(leader).read().await.ok()).await;
    assert!(has_all(&cluster, leader, &[hash]));
}

/// A stopped cluster whose node 3 was recovered while its checkpoint could be neither written nor deleted. The node's
/// checkpoint is intact, but older than its snapshot and than the start of its log.
async fn recovered_with_a_stale_checkpoint() -> Cluster {
    let mut cluster = Cluster::of(3).await;
    cluster.agree().await;
    cluster.stop_all().await;
    let checkpoint = folders(&cluster.seats[&3].dir).checkpoint;
    let aside = checkpoint.with_extension("aside");
    fs::rename(&checkpoint, &aside).unwrap();
    fs::write(&checkpoint, b"").unwrap();
    recover(&cluster, 3);
    fs::remove_file(&checkpoint).unwrap();
    fs::rename(&aside, &checkpoint).unwrap();
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_newer_snapshot_replaces_a_stale_checkpoint() {
    let mut cluster = recovered_with_a_stale_checkpoint().await;
    cluster.start_with_peers(3, Vec::new()).await;
    let view = until("a read", async || cluster.node(3).read().await.ok()).await;
    assert_eq!(view.registry.members.keys().copied().collect::<Vec<_>>(), [3]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_with_only_a_stale_checkpoint_does_not_start() {
    let cluster = recovered_with_a_stale_checkpoint().await;
    fs::remove_dir_all(folders(&cluster.seats[&3].dir).snapshots).unwrap();
    let (start, ..) = cluster.ingredients(3, Vec::new());
    let error = raft::start(start).await.unwrap_err();
    assert!(matches!(&error, StartError::Damaged(why) if why.contains("no readable snapshot")), "{error}");
}
