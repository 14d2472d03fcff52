//! A firewall rule that closes the leader's cluster port to the other nodes. The leader's own connections still work, so
//! no election follows. Proved by the rule's drop counter.

use super::{Fault, Healing, Took, Whom, counted};
use crate::run::{cluster::Cluster, network::Bridge};
use sim::random::Random;
use std::{
    net::SocketAddr,
    thread::sleep,
    time::{Duration, Instant},
};

/// Every node reports to the leader within this time.
const REPORT: Duration = Duration::from_millis(600);
/// Longer than a lease and the wait for the next one. A shorter fault fails no request even if the leader stays.
const LASTS_MIN: Duration = Duration::from_secs(7);
const TABLE: &str = "firewall";

struct ClosedPort {
    random: Random,
    at: Option<usize>,
    /// When the rule was first seen to drop packets.
    since: Option<Instant>,
}

pub(super) fn leader(random: &mut Random) -> Box<dyn Fault> {
    Box::new(ClosedPort { random: random.clone(), at: None, since: None })
}

impl ClosedPort {
    fn close(&mut self, bridge: &Bridge, cluster: &Cluster, place: usize) -> anyhow::Result<u64> {
        let address: SocketAddr = cluster.node(place)?.cluster().parse()?;
        bridge.close_port(place, TABLE, address.port())?;
        self.at = Some(place);
        sleep(REPORT);
        bridge.dropped(place, TABLE).inspect(|dropped| self.since = (*dropped > 0).then(Instant::now))
    }
}

impl Fault for ClosedPort {
    fn about(&self) -> String {
        "the other nodes cannot connect to the leader, which still connects to them".to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        match (cluster.network.bridge(), Whom::Leader.find(cluster, &mut self.random)) {
            (Err(why), _) => Took::Skipped(why),
            (_, Err(why)) => Took::NotNow(why),
            (Ok(bridge), _) if cluster.members().iter().any(|place| bridge.dropped(*place, TABLE).is_ok()) => {
                Took::NotNow("another port is closed".to_owned())
            }
            (Ok(bridge), Ok(place)) => {
                let dropped = self.close(bridge, cluster, place);
                counted(self, cluster, place, dropped, "packets dropped")
            }
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        if self.since.is_some_and(|since| since.elapsed() < LASTS_MIN) {
            return Healing::NotYet("it has not outlasted a lease".to_owned());
        }
        if let (Ok(bridge), Some(place)) = (cluster.network.bridge(), self.at)
            && let Err(error) = bridge.unfilter(place, TABLE)
        {
            return Healing::NotYet(format!("{error:#}"));
        }
        self.at = None;
        Healing::Healed
    }

    fn spares_others(&self) -> bool {
        true
    }
}
