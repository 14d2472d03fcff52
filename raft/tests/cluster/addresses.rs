//! Members whose registered address is wrong.

use crate::harness::{Cluster, done, request, until};
use futures::FutureExt;
use machine::{Actor, Command, member::MemberSpec};
use raft::{DialError, Fence, Identify, ReadError};
use std::sync::Arc;

/// A new node can open its session while it reads the log, before it reaches the entry with the wrong address.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_with_a_lease_still_looks_for_a_leader_that_it_cannot_dial() {
    let mut cluster = Cluster::of_one().await;
    let id = cluster.admit(true).await;
    cluster.start(id).await;
    cluster.has_lease(id).await;
    let (leader, learner, address) = (cluster.node(1), cluster.node(id), cluster.spec(1).address);

    // The port is bound, so that no other test gets it, but accepts no connection.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let spec = MemberSpec { address: closed.local_addr().unwrap().to_string(), ..cluster.spec(1) };
    leader.set_spec(spec.clone());
    done(leader.propose(request(), Actor::Node(1), Command::UpdateMember { id: 1, spec }, Fence::None).await.unwrap());
    until("a failed read", async || learner.read().await.err().filter(|error| *error != ReadError::Behind)).await;

    let identify: Identify = Arc::new(move |at| {
        std::future::ready(if at == address { Ok(1) } else { Err(DialError("closed".to_owned())) }).boxed()
    });
    tokio::select! {
        () = learner.search(&[], &identify) => panic!("the search has ended"),
        _ = until("a read", async || learner.read().await.ok()) => {}
    }
    cluster.stop_all().await;
}
