//! Which members can connect to each other, and at which addresses.
//!
//! A member needs two connections with its leader: the leader dials it to send the log, and it dials the leader to get
//! leases. Raft needs only the first, so an election does not prove that a leader can serve. The *greeting* tests both:
//! a node dials another and names its own address, and the other dials back. Each side keeps the connection that worked.
//! It also measures the round trip, and only a member that is *near*, within the room of the timing, counts as reached.
//!
//! [`search`] greets when this node has no lease or cannot dial its leader, [`challenge`] replaces a leader that does not
//! keep a majority leased, [`handover`] moves leadership to a better voter, and [`server`] responds. A healthy cluster
//! sends no greeting.
//!
//! A dial authenticates the peer, so a member can influence no address but its own. Nothing here grants a lease or a
//! vote: a mistake can cost time, but not safety.

pub(crate) mod challenge;
pub(crate) mod handover;
pub(crate) mod merits;
pub(crate) mod search;
pub(crate) mod server;

use crate::{forward::millis, node::Node, session::leader_state::LeaderState, timing::Timing};
use futures::{StreamExt, future::join_all, stream::FuturesUnordered};
use machine::{bucket::Incarnation, member::NodeId};
use proto::peer::{GreetReply, GreetRequest, contact_client::ContactClient};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// The members with which a node has connections in both directions, and their processes.
type Reached = BTreeMap<NodeId, Incarnation>;

/// A member's response to a greeting.
struct Greeting {
    node: NodeId,
    reply: GreetReply,
    /// The duration of the call, without the dial.
    took: Duration,
}

impl Greeting {
    /// Whether the member could dial back, and the round trip leaves room for leases.
    fn is_near(&self, timing: &Timing) -> bool {
        let round_trip = self.took.saturating_sub(Duration::from_micros(self.reply.held_us.unwrap_or(0)));
        !self.reply.reached_at.is_empty() && round_trip <= timing.room().round_trip
    }
}

impl Node {
    /// Greets these members at once, and yields their responses as they arrive. Each dial may take `within`.
    fn greetings(
        &self,
        nodes: &BTreeSet<NodeId>,
        within: Duration,
    ) -> FuturesUnordered<impl Future<Output = Option<Greeting>>> {
        let greet = move |node: NodeId| async move {
            let request = GreetRequest { address: self.spec().address, timeout_ms: millis(within) };
            // A new connection: an open one may be stuck, or may predate a firewall's rule.
            let channel = self.peers.verify(node, &self.peers.address(node)?).await?;
            let began = Instant::now();
            let reply = ContactClient::new(channel).greet(request).await.ok()?.into_inner();
            Some(Greeting { node, reply, took: began.elapsed() })
        };
        let patience = within * 2 + self.timing.room().round_trip;
        let others = nodes.iter().copied().filter(|node| *node != self.id);
        others.map(|node| async move { timeout(patience, greet(node)).await.ok().flatten() }).collect()
    }

    /// Greets these members, and waits for all responses.
    async fn greet(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> Vec<Greeting> {
        self.greetings(nodes, within).collect::<Vec<_>>().await.into_iter().flatten().collect()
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

    /// Those of these members that are near.
    async fn reach(&self, nodes: &BTreeSet<NodeId>, within: Duration) -> Reached {
        let greetings = self.greet(nodes, within).await.into_iter();
        greetings
            .filter(|greeting| greeting.is_near(&self.timing))
            .map(|greeting| (greeting.node, greeting.reply.process))
            .collect()
    }
}
