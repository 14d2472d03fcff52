//! Proposals and reads: each is executed once, in order, and within bounds.

use crate::harness::{Cluster, PATIENCE, done, operator, request, token, until};
use futures::future::join_all;
use machine::{Command, Outcome, ProposalRejection};
use raft::{Fence, Maintenance, ProposeError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_the_original_outcome_and_changes_nothing() {
    let cluster = Cluster::of(3).await;
    let (id, (hash, command)) = (request(), token());
    let first = done(cluster.node(1).propose(id, operator(), command.clone(), Fence::None).await.unwrap());
    for through in [2, 3, 1] {
        let again = cluster.node(through).propose(id, operator(), command.clone(), Fence::None).await.unwrap();
        assert_eq!((&again.outcome, again.index), (&first.outcome, first.index));
    }
    // The same command under another id is a new request, and is rejected because the token already exists.
    let other = cluster.node(2).propose(request(), operator(), command, Fence::None).await.unwrap();
    assert!(matches!(other.outcome, Outcome::Refused(ProposalRejection::AlreadyExists { .. })), "{other:?}");
    let view = cluster.node(3).read().await.unwrap();
    assert!(view.registry.join_tokens.contains_key(&hash));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_through_any_node_sees_acknowledged_writes() {
    let cluster = Cluster::of(3).await;
    for round in 0..5 {
        for (writer, reader) in [(1, 2), (2, 3), (3, 1)] {
            let (hash, command) = token();
            let written = cluster.node(writer).propose(request(), operator(), command, Fence::None).await.unwrap();
            done(written);
            let view = cluster.node(reader).read().await.unwrap();
            assert!(view.registry.join_tokens.contains_key(&hash), "round {round}: {writer} to {reader}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_writes_on_all_nodes_are_batched_and_all_applied() {
    let cluster = Cluster::of(3).await;
    let before = cluster.node(1).view();
    let writes = (0..300_u64).map(|number| {
        let node = cluster.node(number % 3 + 1);
        async move {
            let (hash, command) = token();
            done(node.propose(request(), operator(), command, Fence::None).await.unwrap());
            hash
        }
    });
    let hashes = join_all(writes).await;
    let view = cluster.node(2).read().await.unwrap();
    assert!(hashes.iter().all(|hash| view.registry.join_tokens.contains_key(hash)));
    assert_eq!(view.registry.revision - before.registry.revision, 300);
    assert!(view.index - before.index < 300, "they should have shared entries");
    cluster.agree().await;
    for (id, running) in cluster.running() {
        assert_eq!(running.handle.view().registry, view.registry, "node {id}");
    }
}

#[tokio::test]
async fn an_oversized_proposal_is_rejected_before_it_is_sent() {
    let cluster = Cluster::of_one().await;
    let command = Command::AddAuthority { sha256: [9; 32], certificate_pem: "x".repeat(9 * 1024 * 1024) };
    let error = cluster.node(1).propose(request(), operator(), command, Fence::None).await.unwrap_err();
    assert!(matches!(error, ProposeError::TooLarge { bytes, max } if bytes > max), "{error:?}");
    cluster.write(1).await;
}

#[tokio::test]
async fn a_disk_below_its_watermark_rejects_only_large_writes() {
    let mut cluster = Cluster::of_one().await;
    cluster.write(1).await;
    cluster.stop(1).await;
    cluster.maintenance = Maintenance { disk_low_bytes: u64::MAX, ..cluster.maintenance };
    cluster.start(1).await;
    until("the disk to be looked at", async || cluster.node(1).local().disk_low.then_some(())).await;
    let large = Command::AddAuthority { sha256: [9; 32], certificate_pem: "x".repeat(100 * 1024) };
    let error = cluster.node(1).propose(request(), operator(), large, Fence::None).await.unwrap_err();
    assert_eq!(error, ProposeError::DiskFull);
    cluster.write(1).await;
    until("a read", async || cluster.node(1).read().await.ok()).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "in-process"]
async fn without_a_majority_no_write_is_acknowledged() {
    let cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.links.isolate(id, true);
    }
    let (hash, command) = token();
    let node = cluster.node(leader);
    let id = request();
    let proposed = tokio::time::timeout(PATIENCE, node.propose(id, operator(), command.clone(), Fence::None)).await;
    let error = proposed.expect("bounded").unwrap_err();
    assert!(matches!(error, ProposeError::Unknown | ProposeError::NoLeader), "{error:?}");
    assert!(tokio::time::timeout(PATIENCE, node.read()).await.expect("bounded").is_err());

    for id in 1..=3 {
        cluster.links.isolate(id, false);
    }
    // Retrying the same request is safe, whatever the outcome of the first attempt.
    until("the write", async || {
        let written = node.propose(id, operator(), command.clone(), Fence::None).await.ok()?;
        matches!(written.outcome, Outcome::Done { .. }).then_some(())
    })
    .await;
    let view = until("a read", async || node.read().await.ok()).await;
    assert!(view.registry.join_tokens.contains_key(&hash));
}
