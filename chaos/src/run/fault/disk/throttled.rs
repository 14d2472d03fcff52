//! An election on slow disks: every node's syncs are delayed, and the leader is then killed. Proved by a new leader
//! while the disks are still slow.

use super::give_back;
use crate::run::{
    cluster::Cluster,
    fault::{Fault, Healing, Took},
};
use sim::random::Random;
use std::time::{Duration, Instant};

/// The nodes read their faults within this time.
const READ_WITHIN: Duration = Duration::from_millis(500);
/// Guarantee 5.
const ELECTED_WITHIN: Duration = Duration::from_secs(10);

struct Throttled {
    sync_ms: u64,
    places: Vec<usize>,
}

/// Slows all disks, up to the room of `lan`.
pub(in super::super) fn all(random: &mut Random) -> Box<dyn Fault> {
    Box::new(Throttled { sync_ms: random.between(200, 350), places: Vec::new() })
}

impl Throttled {
    /// Returns how long the election took, if it succeeded.
    fn elect(&mut self, cluster: &mut Cluster, leader: usize) -> anyhow::Result<Option<Duration>> {
        for place in cluster.members() {
            self.places.push(place);
            cluster.tell(place, |node| (node.held_by, node.sync_delay_ms) = (Some("sync".to_owned()), self.sync_ms))?;
        }
        std::thread::sleep(READ_WITHIN);
        cluster.kill(leader)?;
        let began = Instant::now();
        while began.elapsed() < ELECTED_WITHIN {
            if cluster.leader().is_some() {
                return Ok(Some(began.elapsed()));
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        Ok(None)
    }
}

impl Fault for Throttled {
    fn about(&self) -> String {
        format!("every sync of every node takes {} ms longer, and the leader is killed", self.sync_ms)
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let is_whole = cluster.free().len() == cluster.members().len();
        let Some(leader) = cluster.leader().filter(|_| is_whole) else {
            return Took::NotNow("another fault has a node, or there is no leader".to_owned());
        };
        match self.elect(cluster, leader) {
            Ok(Some(took)) => {
                Took::Installed { nodes: cluster.ids(&self.places), proof: format!("a new leader after {took:.1?}") }
            }
            // Another fault may have cut the links. The last attempts run alone, and the run is void if they fail too.
            Ok(None) => match self.heal(cluster) {
                Healing::Healed => Took::NotNow("no election succeeded".to_owned()),
                Healing::NotYet(why) => Took::Unknown(why),
            },
            Err(error) => Took::unknown(&error),
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        while let Some(place) = self.places.last().copied() {
            let healed = cluster.tell(place, |node| node.sync_delay_ms = 0).and_then(|()| give_back(cluster, place));
            if let Err(error) = healed {
                return Healing::NotYet(format!("{error:#}"));
            }
            self.places.pop();
        }
        Healing::Healed
    }
}
