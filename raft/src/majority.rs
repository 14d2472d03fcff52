//! Whether this node reaches a majority of the voters. Checked only while a caller waits for a leader: it is worth
//! waiting for an election, but not for machines that are gone.

use crate::node::Node;
use futures::future::join_all;
use machine::member::NodeId;
use proto::peer::{ObserveRequest, leader_client::LeaderClient};
use std::time::Duration;
use tonic::Code;

/// How often to look whether this node still has a lease.
const LOOK: Duration = Duration::from_millis(50);

/// How long a voter may take to say anything. A node whose process is stopped accepts connections and is silent.
const PATIENCE: Duration = Duration::from_secs(1);

/// This node reaches too few voters to elect a leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoMajority {
    /// Voters that do not answer this node.
    pub silent: Vec<NodeId>,
    /// How many voters there are.
    pub voters: usize,
}

impl Node {
    /// See [`crate::Handle::majority_lost`].
    pub(crate) async fn majority_lost(&self) -> NoMajority {
        // A lease outlasts three elections, so a node without one has lost more than its leader.
        let is_isolated = || self.lease().remaining_us(self.clock.boot_us()) == 0;
        loop {
            if !is_isolated() {
                tokio::time::sleep(LOOK).await;
                continue;
            }
            // Nodes that have only just started elect a leader in this time.
            let ((), mut silent) = tokio::join!(tokio::time::sleep(self.timing.election_max * 2), self.silent_peers());
            let voters = self.raft_status().voters.clone();
            silent.retain(|peer| voters.contains(peer));
            if is_isolated() && silent.len() * 2 >= voters.len() && !silent.is_empty() {
                return NoMajority { silent, voters: voters.len() };
            }
        }
    }

    /// Nodes of raft's membership that do not answer this one now.
    pub(crate) async fn silent_peers(&self) -> Vec<NodeId> {
        let standing = self.raft_status();
        let others = standing.peers.keys().copied().filter(|peer| *peer != self.id);
        let asked = others.map(|peer| async move { (peer, self.answers(peer).await) });
        join_all(asked).await.into_iter().filter(|(_, answers)| !answers).map(|(peer, _)| peer).collect()
    }

    /// Whether a node answers at all, be it with a refusal.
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
