//! Checks whether this node reaches a majority of the voters. Runs only while a caller waits for a leader: an election
//! is worth waiting for, machines that are gone are not.

use crate::node::Node;
use futures::future::join_all;
use machine::member::NodeId;
use proto::peer::{ObserveRequest, leader_client::LeaderClient};
use std::time::Duration;
use tonic::Code;

/// How often to check whether this node still has a lease.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Timeout for a voter's response. A paused process accepts connections but never responds.
const PATIENCE: Duration = Duration::from_secs(1);

/// This node reaches too few voters to elect a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoMajority {
    /// Voters that do not respond to this node.
    pub silent: Vec<NodeId>,
    /// The total number of voters.
    pub voters: usize,
}

impl Node {
    /// See [`crate::Handle::majority_lost`].
    pub(crate) async fn majority_lost(&self) -> NoMajority {
        // A lease outlasts three elections, so a node without one has lost more than its leader.
        let is_isolated = || self.lease().remaining_us(self.clock.boot_us()) == 0;
        loop {
            if !is_isolated() {
                tokio::time::sleep(CHECK_INTERVAL).await;
                continue;
            }
            // Nodes that have only just started need this long to elect a leader.
            let ((), mut silent) = tokio::join!(tokio::time::sleep(self.timing.election_max * 2), self.silent_peers());
            let voters = self.raft_status().voters.clone();
            silent.retain(|peer| voters.contains(peer));
            if is_isolated() && silent.len() * 2 >= voters.len() && !silent.is_empty() {
                return NoMajority { silent, voters: voters.len() };
            }
        }
    }

    /// Nodes in Raft's membership that currently do not respond to this one.
    pub(crate) async fn silent_peers(&self) -> Vec<NodeId> {
        let standing = self.raft_status();
        let others = standing.peers.keys().copied().filter(|peer| *peer != self.id);
        let asked = others.map(|peer| async move { (peer, self.answers(peer).await) });
        join_all(asked).await.into_iter().filter(|(_, answers)| !answers).map(|(peer, _)| peer).collect()
    }

    /// Whether a node responds at all, even with a rejection.
    async fn answers(&self, node: NodeId) -> bool {
        let ask = async {
            let link = self.peers.link(node).await.ok()?;
            let asked = LeaderClient::new(link.channel.clone()).observe(ObserveRequest::default()).await;
            asked
                .map(drop)
                .or_else(|status| match status.code() {
                    Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled | Code::DeadlineExceeded => {
                        Err(status)
                    }
                    _ => Ok(()),
                })
                .ok()
        };
        matches!(tokio::time::timeout(PATIENCE, ask).await, Ok(Some(())))
    }
}
