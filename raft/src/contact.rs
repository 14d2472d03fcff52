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

use crate::{forward::millis, node::Node, session::leader_state::LeaderState};
use futures::future::join_all;
use machine::{bucket::Incarnation, member::NodeId};
use proto::peer::{GreetReply, GreetRequest, contact_client::ContactClient};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::timeout;
use tonic::{Code, Status};

/// The members with which a node has connections in both directions, and their processes.
type Reached = BTreeMap<NodeId, Incarnation>;

/// Stands for the process of a member whose release has no greetings. It can be dialed, but may be unable to dial back.
const UNCONFIRMED: Incarnation = 0;

impl Node {
    /// Greets these members at once, and returns the responses. Each direction may take `within`.
    async fn greet(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> BTreeMap<NodeId, GreetReply> {
        let request = &GreetRequest { address: self.spec().address, timeout_ms: millis(within) };
        let greet = |node: NodeId| async move {
            // A new connection: an open one may be stuck, or may predate a firewall's rule.
            let channel = self.peers.verify(node, &self.peers.address(node)?).await?;
            match ContactClient::new(channel).greet(request.clone()).await {
                Ok(reply) => Some((node, reply.into_inner())),
                Err(status) => is_unknown_method(&status)
                    .then(|| (node, GreetReply { process: UNCONFIRMED, ..GreetReply::default() })),
            }
        };
        let greetings: Vec<_> =
            nodes.iter().filter(|node| **node != self.id).map(|node| timeout(within * 2, greet(*node))).collect();
        join_all(greetings).await.into_iter().flatten().flatten().collect()
    }

    /// Those of these members that this node cannot dial.
    pub(crate) async fn undialable(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId> {
        let fails = |node: NodeId| async move {
            let address = self.peers.address(node).unwrap_or_default();
            let is_there = matches!(timeout(self.timing.dial, self.peers.dial_once(node, &address)).await, Ok(Ok(_)));
            (!is_there).then_some(node)
        };
        join_all(nodes.into_iter().map(fails)).await.into_iter().flatten().collect()
    }

    /// The address that a member advertises, if it could not be dialed there, and has neither died nor moved since.
    pub(crate) fn wrong_address(&self, leader_state: &LeaderState, member: NodeId) -> Option<String> {
        let (address, age) = self.peers.failed_dial(member)?;
        let silent = Duration::from_micros(leader_state.with_table(|table, now_us| table.silent_us(member, now_us)));
        let holds = if silent < self.timing.silence / 2 {
            leader_state.spec(member).is_none_or(|spec| spec.address == address)
        } else {
            // Only a greeting after its last report shows that it still runs.
            silent > age + self.timing.dial
        };
        holds.then_some(address)
    }

    /// Those of these members that respond, and are not known to be unable to dial back.
    async fn reach(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> Reached {
        let replies = self.greet(nodes, within).await.into_iter();
        replies
            .filter(|(_, reply)| !reply.reached_at.is_empty() || reply.process == UNCONFIRMED)
            .map(|(node, reply)| (node, reply.process))
            .collect()
    }
}

/// Whether a peer's release lacks the method. The cluster port denies what it does not know.
fn is_unknown_method(status: &Status) -> bool {
    matches!(status.code(), Code::Unimplemented | Code::PermissionDenied)
}
