//! Leader failure and leadership transfer.

use crate::harness::{Cluster, Real, done, link::Held, operator, request, token, until};
use allowances::Clock;
use machine::Outcome;
use raft::{Fence, RaftRole, TransferError};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_stops_hands_over_and_nothing_is_lost() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let before = cluster.write(leader).await;
    cluster.stop(leader).await;
    let next = cluster.leader().await;
    assert_ne!(next, leader);
    let other = (1..=3).find(|id| *id != leader && *id != next).unwrap();
    let after = cluster.write(other).await;
    assert!(after.index > before.index);
    cluster.start(leader).await;
    cluster.agree().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_vanishes_is_replaced_and_comes_back_as_a_follower() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let others: Vec<_> = (1..=3).filter(|id| *id != leader).collect();
    cluster.links.isolate(leader, true);
    // Propose through a follower that still points to the old leader. The write is forwarded, retried and applied once.
    let (hash, command) = token();
    let id = request();
    let written = until("a write without the leader", async || {
        cluster.node(others[0]).propose(id, operator(), command.clone(), Fence::None).await.ok()
    })
    .await;
    assert!(matches!(written.outcome, Outcome::Done { .. }));
    let view = until("a read", async || cluster.node(others[1]).read().await.ok()).await;
    assert!(view.registry.join_tokens.contains_key(&hash));

    let term = cluster.node(others[0]).local().term;
    cluster.links.isolate(leader, false);
    until("the old leader to follow", async || {
        let local = cluster.node(leader).local();
        (local.role == RaftRole::Follower && local.applied >= written.index).then_some(())
    })
    .await;
    assert!(cluster.node(leader).view().registry.join_tokens.contains_key(&hash));
    cluster.write(leader).await;
    assert_eq!(cluster.node(others[0]).local().term, term, "a node that was cut off must not depose the leader");
}

/// Only responses to new requests confirm that a leader still leads. Responses to earlier requests prove nothing: if a
/// bad link or a paused process delayed them, another leader may have been elected since.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_responses_do_not_confirm_a_leader() {
    let cluster = Cluster::of(3).await;
    let pause = || tokio::time::sleep(Duration::from_millis(20));
    // On a busy machine the read may fail while the links are held. That confirms nothing, but such a round does not count.
    let mut conclusive = 0;
    for round in 0..100 {
        let leader = cluster.leader().await;
        let [one, other] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else { panic!() };
        let asked = cluster.node(leader);
        let last = asked.local().last_index;
        cluster.links.hold([Held::AnswersOf(one), Held::AnswersOf(other)]);
        let writing = tokio::spawn({
            let asked = asked.clone();
            async move { asked.propose(request(), operator(), token().1, Fence::None).await }
        });
        until("the followers to have the entry", async || {
            [one, other].iter().all(|id| cluster.node(*id).local().last_index > last).then_some(())
        })
        .await;
        pause().await;

        // From here on, none of the leader's requests arrive.
        cluster.links.hold([Held::AnswersOf(one), Held::AnswersOf(other), Held::CallsOf(leader)]);
        let reading = tokio::spawn(async move { asked.read().await });
        pause().await;
        // The first response commits the entry. The leader then tries to send the commit to the other follower, whose
        // old response arrives after that.
        cluster.links.hold([Held::AnswersOf(other), Held::CallsOf(leader)]);
        pause().await;
        cluster.links.hold([Held::CallsOf(leader)]);
        pause().await;
        let ended_early = reading.is_finished();
        cluster.links.hold([]);
        let (read, _) = (reading.await.unwrap(), writing.await.unwrap());
        assert!(!(ended_early && read.is_ok()), "round {round}: no follower has confirmed the leader yet");
        conclusive += u32::from(!ended_early);
        if conclusive == 20 {
            return;
        }
    }
    panic!("the read waited for a confirmation in only {conclusive} of 100 rounds");
}

/// The heartbeats share one call, so a late response could be mistaken for the response to the next heartbeat.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_late_response_to_a_heartbeat_does_not_confirm_the_leader() {
    let cluster = Cluster::of(3).await;
    let mut conclusive = 0;
    for round in 0..100 {
        let leader = cluster.leader().await;
        let responses = || [1, 2, 3].into_iter().filter(|id| *id != leader).map(Held::AnswersOf);
        let read = || {
            let asked = cluster.node(leader);
            tokio::spawn(async move { asked.read().await })
        };
        cluster.links.hold(responses());
        let first = read();
        // Longer than a heartbeat interval.
        tokio::time::sleep(Duration::from_millis(120)).await;
        cluster.links.hold(responses().chain([Held::CallsOf(leader)]));
        let second = read();
        tokio::time::sleep(Duration::from_millis(110)).await;
        cluster.links.hold([Held::CallsOf(leader)]);
        tokio::time::sleep(Duration::from_millis(20)).await;
        let ended_early = second.is_finished();
        cluster.links.hold([]);
        let (_, second) = (first.await.unwrap(), second.await.unwrap());
        assert!(
            !(ended_early && second.is_ok()),
            "round {round}: no request has reached a follower since the read began"
        );
        conclusive += u32::from(!ended_early);
        if conclusive == 5 {
            return;
        }
    }
    panic!("the read waited for a confirmation in only {conclusive} of 100 rounds");
}

/// Heartbeats that still arrive keep the follower from voting for a leader that can hear it. Nothing else causes a dial
/// here: the log is idle, the follower keeps its lease, and the third voter does not reach it either.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_dials_again_when_its_heartbeats_get_no_response() {
    let cluster = Cluster::of(3).await;
    cluster.agree().await;
    let leader = cluster.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    cluster.has_lease(follower).await;
    let before = cluster.links.dials(leader, follower);
    cluster.links.hold([Held::AnswersOf(follower)]);
    // On a busy machine, an election may end the heartbeats first.
    let is_deposed = || cluster.node(leader).local().role != RaftRole::Leader;
    until("another dial", async || (cluster.links.dials(leader, follower) > before || is_deposed()).then_some(()))
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn quorum_rounds_do_not_open_new_calls() {
    let cluster = Cluster::of(3).await;
    let calls = || cluster.links.calls.load(Ordering::Relaxed);
    // A slow heartbeat or an election opens new calls, so a busy machine may need several attempts.
    until("twenty reads without a new call", async || {
        let (leader, before) = (cluster.node(cluster.leader().await), calls());
        for _ in 0..20 {
            leader.read().await.ok()?;
        }
        (calls() == before).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_on_request_through_any_node() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let [to, through] = [1, 2, 3].into_iter().filter(|id| *id != leader).collect::<Vec<_>>()[..] else { panic!() };
    assert_eq!(cluster.node(through).transfer_leader(Some(to)).await, Ok(to));
    assert_eq!(cluster.leader().await, to);
    cluster.write(leader).await;
    let next = cluster.node(to).transfer_leader(None).await.unwrap();
    assert_ne!(next, to);
    assert_eq!(cluster.leader().await, next);
    let refused = cluster.node(to).transfer_leader(Some(77)).await.unwrap_err();
    assert!(matches!(refused, TransferError::Refused(_)), "{refused:?}");
    done(cluster.write(through).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashed_leaders_restart_and_catch_up() {
    let mut cluster = Cluster::of(3).await;
    let mut last = cluster.write(1).await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        cluster.crash(leader).await;
        let other = (1..=3).find(|id| *id != leader).unwrap();
        last = until("a write", async || {
            let (_, command) = token();
            let written = cluster.node(other).propose(request(), operator(), command, Fence::None).await.ok()?;
            (written.index > last.index).then_some(written)
        })
        .await;
        cluster.start(leader).await;
        cluster.agree().await;
    }
    assert!(cluster.running().all(|(_, running)| running.handle.view().index >= last.index));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_partitions_transfers_and_restarts() {
    let mut cluster = Cluster::of(3).await;
    let (over, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let more_writes = async || {
        let before = count.load(Ordering::Relaxed);
        until("five more writes", async || (count.load(Ordering::Relaxed) >= before + 5).then_some(())).await;
    };
    let writers: Vec<_> = (1..=3)
        .map(|through| {
            let (node, over, count) = (cluster.node(through), Arc::clone(&over), Arc::clone(&count));
            tokio::spawn(async move {
                let mut acknowledged = Vec::new();
                while !over.load(Ordering::Relaxed) {
                    let (hash, command) = token();
                    // A write fails if the node is stopped, partitioned or without a leader. Nothing is guaranteed for
                    // such a write.
                    if let Ok(written) = node.propose(request(), operator(), command, Fence::None).await {
                        assert!(matches!(written.outcome, Outcome::Done { .. }), "{written:?}");
                        acknowledged.push(hash);
                        count.fetch_add(1, Ordering::Relaxed);
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                acknowledged
            })
        })
        .collect();
    for round in 0..4 {
        more_writes().await;
        let leader = cluster.leader().await;
        if round % 2 == 0 {
            cluster.links.isolate(leader, true);
            let other = (1..=3).find(|id| *id != leader).unwrap();
            until("another leader", async || {
                let local = cluster.node(other).local();
                (local.leader.is_some() && local.leader != Some(leader)).then_some(())
            })
            .await;
            cluster.links.isolate(leader, false);
        } else {
            let _ = cluster.node(leader).transfer_leader(None).await;
        }
    }
    more_writes().await;
    over.store(true, Ordering::Relaxed);
    let mut acknowledged = Vec::new();
    for writer in writers {
        acknowledged.extend(writer.await.unwrap());
    }
    cluster.agree().await;
    cluster.stop_all().await;
    for id in 1..=3 {
        cluster.start(id).await;
    }
    cluster.leader().await;
    cluster.agree().await;
    let registry = cluster.node(1).view().registry.clone();
    let lost = acknowledged.iter().filter(|hash| !registry.join_tokens.contains_key(*hash)).count();
    assert_eq!(lost, 0, "of {} acknowledged writes", acknowledged.len());
    assert!(cluster.running().all(|(_, running)| running.handle.view().registry == registry));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_wrong_date_hands_over_and_cluster_time_is_unaffected() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    cluster.seats[&leader].clock.ahead_ms.store(86_400_000, Ordering::Relaxed);
    let next = until("another leader", async || {
        let now = cluster.leader().await;
        (now != leader).then_some(now)
    })
    .await;
    let wall = cluster.node(next).time().wall.0;
    assert!(wall < Real.utc_ms() + 3_600_000, "one machine's date moved the cluster's");
    // A transfer to the best candidate does not go back to the node with the wrong date.
    let heir = until("a transfer", async || {
        // The leader can tell whose date is wrong only after the members have reported to it.
        let observed = cluster.node(next).observe().await.ok()?;
        if observed.members.iter().any(|member| !member.reachable) {
            return None;
        }
        cluster.node(next).transfer_leader(None).await.ok()
    })
    .await;
    assert_ne!(heir, leader);
}
