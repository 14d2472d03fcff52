//! Slow links: delays all traffic between one node and the others, in both directions, by redirecting their connections
//! through relays in the harness. Proved by the number of bytes relayed.

use super::{Fault, Healing, Took, Whom, counted};
use crate::run::{cluster::Cluster, network::Bridge, relay::Relay};
use sim::random::Random;
use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

/// Timeout for the nodes to reconnect through the relays.
const SOON: Duration = Duration::from_secs(8);

/// A slow leader must outlast a lease and the wait for the next one, or it fails no request even if it stays.
const LEADER_LASTS_MIN: Duration = Duration::from_secs(7);

struct Slow {
    whom: Whom,
    since: Option<Instant>,
    delay: Duration,
    table: String,
    random: Random,
    relays: Vec<Relay>,
    turned: Vec<usize>,
}

/// Adds 5 to 400 ms each way, so a round trip can exceed the election timeout.
pub(super) fn links(random: &mut Random) -> Box<dyn Fault> {
    let delay = Duration::from_millis(if random.chance(700) { random.between(5, 80) } else { random.between(80, 400) });
    Box::new(Slow::new(Whom::Any, delay, random))
}

/// Gives the leader a round trip that is too long for leases, and too short for an election timeout.
pub(super) fn leader(random: &mut Random) -> Box<dyn Fault> {
    Box::new(Slow::new(Whom::Leader, Duration::from_millis(random.between(170, 350)), random))
}

impl Slow {
    fn new(whom: Whom, delay: Duration, random: &mut Random) -> Self {
        let table = format!("slow{}", random.between(0, u64::from(u32::MAX)));
        Self { whom, since: None, delay, table, random: random.clone(), relays: Vec::new(), turned: Vec::new() }
    }

    fn turn(&mut self, bridge: &Bridge, cluster: &Cluster, place: usize) -> anyhow::Result<u64> {
        let mut rules: BTreeMap<usize, Vec<String>> = BTreeMap::new();
        for other in cluster.members().into_iter().filter(|other| *other != place) {
            for (from, to) in [(place, other), (other, place)] {
                let target: SocketAddr = cluster.node(to)?.cluster().parse()?;
                let relay = Relay::start(bridge, from, to, target, self.delay)?;
                let (host, port, here) = (target.ip(), target.port(), relay.address);
                rules
                    .entry(from)
                    .or_default()
                    .push(format!("ip daddr {host} tcp dport {port} counter dnat ip to {here}"));
                self.relays.push(relay);
            }
        }
        for (from, rules) in rules {
            // The rule also redirects open connections, which breaks them. The nodes then reconnect through the relay.
            let chain = format!("chain out {{ type nat hook output priority -100; {}; }}", rules.join("; "));
            bridge.filter(from, &self.table, &chain)?;
            self.turned.push(from);
        }
        let began = Instant::now();
        loop {
            let carried = self.relays.iter().map(Relay::carried).sum();
            if carried > 0 || began.elapsed() > SOON {
                return Ok(carried);
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Fault for Slow {
    fn about(&self) -> String {
        let whom = if self.whom == Whom::Leader { "the leader" } else { "a node" };
        format!("everything between {whom} and the others takes {} ms longer", self.delay.as_millis())
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let bridge = match cluster.network.bridge() {
            Ok(bridge) => bridge,
            Err(why) => return Took::Skipped(why),
        };
        let place = match self.whom.find(cluster, &mut self.random) {
            Ok(place) => place,
            Err(why) => return Took::NotNow(why),
        };
        let carried = self.turn(bridge, cluster, place);
        self.since = matches!((self.whom, &carried), (Whom::Leader, Ok(1..))).then(Instant::now);
        counted(self, cluster, place, carried, "bytes carried by the relays")
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        if self.since.is_some_and(|since| since.elapsed() < LEADER_LASTS_MIN) {
            return Healing::NotYet("it has not outlasted a lease".to_owned());
        }
        if let Ok(bridge) = cluster.network.bridge() {
            while let Some(place) = self.turned.last() {
                if let Err(error) = bridge.unfilter(*place, &self.table) {
                    return Healing::NotYet(format!("{error:#}"));
                }
                self.turned.pop();
            }
        }
        self.relays.clear();
        Healing::Healed
    }

    fn spares_others(&self) -> bool {
        self.whom == Whom::Leader
    }
}
