//! Upgrades and downgrades, optionally during a partition. A node stops gracefully, restarts with the other release and
//! stays on it, so the cluster has mixed versions for most of a run. Proved by the version that responds.

use super::{Fault, Healing, Took, Whom, cut};
use crate::run::cluster::Cluster;
use sim::random::Random;

struct Upgrade {
    random: Random,
    /// The partition that is active during the change, if any.
    partition: Option<Box<dyn Fault>>,
    at: Option<usize>,
}

/// Changes the release of one node, without a partition.
pub(super) fn one(random: &mut Random) -> Box<dyn Fault> {
    Box::new(Upgrade { random: random.clone(), partition: None, at: None })
}

/// Changes the release of one node while a minority is partitioned from the majority.
pub(super) fn in_a_partition(random: &mut Random) -> Box<dyn Fault> {
    let partition = Some(cut::halves(random));
    Box::new(Upgrade { random: random.clone(), partition, at: None })
}

impl Fault for Upgrade {
    fn about(&self) -> String {
        match self.partition {
            None => "a node changes its release",
            Some(_) => "a node changes its release while a minority and a majority do not hear each other",
        }
        .to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let place = match Whom::Any.find(cluster, &mut self.random) {
            Ok(place) => place,
            Err(why) => return Took::NotNow(why),
        };
        let (mut nodes, mut proofs) = (cluster.ids(&[place]), Vec::new());
        if let Some(partition) = &mut self.partition {
            match partition.install(cluster) {
                Took::Installed { nodes: cut, proof } => {
                    nodes.extend(cut);
                    proofs.push(proof);
                }
                other => return other,
            }
        }
        if let Ok(node) = cluster.node_mut(place) {
            node.held_by = Some("upgrade".to_owned());
            self.at = Some(place);
        }
        match cluster.change_release(place) {
            Ok(release) => {
                proofs.push(format!("node {place} is {release} now"));
                nodes.sort_unstable();
                nodes.dedup();
                Took::Installed { nodes, proof: proofs.join(", ") }
            }
            Err(error) => Took::unknown(&error),
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        if let Some(partition) = &mut self.partition
            && let Healing::NotYet(why) = partition.heal(cluster)
        {
            return Healing::NotYet(why);
        }
        if let Some(node) = self.at.take().and_then(|place| cluster.nodes.get_mut(place)) {
            node.held_by = None;
        }
        Healing::Healed
    }

    fn spares_others(&self) -> bool {
        self.partition.is_none()
    }
}
