//! A change of `timing` that stops half way and is then undone: one node restarts with `wan`, and later with `lan`.
//! In between it can take over leadership and be partitioned. Proved by a lease that is longer than those of `lan`.

use super::{Fault, Healing, Took, Whom, cut};
use crate::run::{LEASE_US, cluster::Cluster, operator::within};
use proto::admin::{TransferLeaderRequest, cluster_client::ClusterClient};
use sim::random::Random;
use std::time::{Duration, Instant};

/// How long the restarted node may take to become the leader.
const PATIENCE: Duration = Duration::from_secs(10);
const TRANSFER_PATIENCE: Duration = Duration::from_secs(2);

struct MixedTiming {
    random: Random,
    /// The partition of the `wan` leader, if any.
    partition: Option<Box<dyn Fault>>,
    at: Option<usize>,
}

/// Makes one node lead with `wan`.
pub(super) fn leader(random: &mut Random) -> Box<dyn Fault> {
    Box::new(MixedTiming { random: random.clone(), partition: None, at: None })
}

/// Makes one node lead with `wan`, and then partitions it from all others.
pub(super) fn in_a_partition(random: &mut Random) -> Box<dyn Fault> {
    let partition = Some(cut::leader(random));
    Box::new(MixedTiming { random: random.clone(), partition, at: None })
}

/// Hands leadership to a node until it holds a long lease. Returns the milliseconds that are left of it.
fn lead(cluster: &Cluster, place: usize) -> Option<u64> {
    let (began, to) = (Instant::now(), cluster.node(place).ok()?.id);
    while began.elapsed() < PATIENCE {
        // Fails while the node catches up, or while there is no leader.
        let _ = cluster.operator.ask(place, TRANSFER_PATIENCE, async |channel| {
            ClusterClient::new(channel).transfer_leader(within(TransferLeaderRequest { to }, TRANSFER_PATIENCE)).await
        });
        std::thread::sleep(Duration::from_millis(300));
        let status = cluster.status(place).filter(|status| status["raft"]["role"] == "leader");
        let left_ms = status.and_then(|status| status["authority_ms"].as_u64());
        if left_ms > Some(LEASE_US / 1_000) {
            return left_ms;
        }
    }
    None
}

impl Fault for MixedTiming {
    fn about(&self) -> String {
        match self.partition {
            None => "the leader alone has the timing wan",
            Some(_) => "the leader alone has the timing wan, and it and all others do not hear each other",
        }
        .to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let place = match Whom::Any.find(cluster, &mut self.random) {
            Ok(place) => place,
            Err(why) => return Took::NotNow(why),
        };
        if cluster.leader().is_none() || cluster.status(place).is_none_or(|status| status["raft"]["voter"] != true) {
            return Took::NotNow("the node cannot become the leader".to_owned());
        }
        if let Ok(node) = cluster.node_mut(place) {
            node.held_by = Some("timing".to_owned());
            self.at = Some(place);
        }
        if let Err(error) = cluster.change_timing(place, true) {
            return Took::unknown(&error);
        }
        let took = match (lead(cluster, place), &mut self.partition) {
            (None, _) => Took::NotNow("the node did not become the leader".to_owned()),
            (Some(left_ms), partition) => {
                let (nodes, lease) = (cluster.ids(&cluster.members()), format!("node {place} leases for {left_ms} ms"));
                match partition.as_mut().map(|partition| partition.install(cluster)) {
                    None => Took::Installed { nodes, proof: lease },
                    Some(Took::Installed { proof, .. }) => {
                        Took::Installed { nodes, proof: format!("{lease}, {proof}") }
                    }
                    Some(other) => other,
                }
            }
        };
        // The schedule heals neither of these.
        if matches!(took, Took::NotNow(_) | Took::Skipped(_))
            && let Healing::NotYet(why) = self.heal(cluster)
        {
            return Took::Unknown(why);
        }
        took
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        if let Some(partition) = &mut self.partition
            && let Healing::NotYet(why) = partition.heal(cluster)
        {
            return Healing::NotYet(why);
        }
        let Some(place) = self.at else { return Healing::Healed };
        if let Err(error) = cluster.change_timing(place, false) {
            return Healing::NotYet(format!("{error:#}"));
        }
        if let Ok(node) = cluster.node_mut(place) {
            node.held_by = None;
        }
        self.at = None;
        Healing::Healed
    }
}
