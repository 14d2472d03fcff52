//! Which members can connect to each other, and at which addresses.
//!
//! A member needs two connections with its leader: the leader dials it to send the log, and it dials the leader to get
//! leases. Raft needs only the first, so an election does not prove that a leader can serve. The *greeting* tests both:
//! a node dials another and names its own address, and the other dials back. Each side keeps the connection that worked.
//!
//! [`search`] greets when this node has no lease, [`handover`] moves leadership to a voter that more members can use, and
//! [`server`] responds. A healthy cluster sends no greeting.
//!
//! A dial authenticates the peer, so a member can influence no address but its own. Nothing here grants a lease or a
//! vote: a mistake can cost time, but not safety.

pub(crate) mod handover;
pub(crate) mod search;
pub(crate) mod server;

use crate::{forward::millis, node::Node};
use futures::future::join_all;
use machine::{bucket::Incarnation, member::NodeId};
use proto::peer::{GreetReply, GreetRequest, contact_client::ContactClient};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;

/// The members with which a node has connections in both directions, and their processes.
type Reached = BTreeMap<NodeId, Incarnation>;

impl Node {
    /// Greets these members at once, and returns the responses. Each direction may take `within`.
    async fn greet(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> BTreeMap<NodeId, GreetReply> {
        let request = &GreetRequest { address: self.spec().address, timeout_ms: millis(within) };
        let greet = |node: NodeId| async move {
            // A new connection: an open one may be stuck, or may predate a firewall's rule.
            let channel = self.peers.verify(node, &self.peers.address(node)?).await?;
            Some((node, ContactClient::new(channel).greet(request.clone()).await.ok()?.into_inner()))
        };
        let greetings: Vec<_> =
            nodes.iter().filter(|node| **node != self.id).map(|node| timeout(within * 2, greet(*node))).collect();
        join_all(greetings).await.into_iter().flatten().flatten().collect()
    }

    /// Those of these members that respond and can dial back.
    async fn reach(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> Reached {
        let replies = self.greet(nodes, within).await.into_iter();
        replies.filter(|(_, reply)| !reply.reached_at.is_empty()).map(|(node, reply)| (node, reply.process)).collect()
    }
}
