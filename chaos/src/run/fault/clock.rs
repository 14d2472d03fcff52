//! Clock faults, on one node at a time. The wall clock is set ahead or behind by seconds or years, or jumps. The
//! monotonic clock runs at a wrong rate, within the bound that the guarantees assume. The error is injected where the
//! node reads its clocks, and proved by the node's status.

use super::{Fault, Healing, Took, Whom};
use crate::run::cluster::Cluster;
use sim::random::Random;
use std::time::{Duration, Instant};

/// Timeout for a node to reload the faults file.
const TAKEN: Duration = Duration::from_secs(5);
/// Any two clocks must run within 1 % of each other, so each may be off by slightly less than half of that.
const RATE_PPM_MAX: u64 = 4_500;
const YEAR_MS: u64 = 365 * 24 * 60 * 60 * 1_000;

struct Calendar {
    whom: Whom,
    offsets_ms: Vec<i64>,
    random: Random,
    at: Option<usize>,
}

struct Rate {
    ppm: i64,
    random: Random,
    at: Option<usize>,
}

fn signed(random: &mut Random, low: u64, high: u64) -> i64 {
    let size = random.between(low, high).cast_signed();
    if random.chance(500) { size } else { -size }
}

fn calendar(whom: Whom, offsets_ms: Vec<i64>, random: &Random) -> Box<dyn Fault> {
    Box::new(Calendar { whom, offsets_ms, random: random.clone(), at: None })
}

/// Offsets a node's wall clock by seconds.
pub(super) fn seconds(random: &mut Random) -> Box<dyn Fault> {
    let offset = signed(random, 200, 60_000);
    calendar(Whom::Any, vec![offset], random)
}

/// Offsets a node's wall clock by up to 20 years.
pub(super) fn years(random: &mut Random) -> Box<dyn Fault> {
    let offset = signed(random, YEAR_MS / 12, 20 * YEAR_MS);
    calendar(Whom::Any, vec![offset], random)
}

/// Offsets the leader's wall clock by more than a leader is allowed.
pub(super) fn leader(random: &mut Random) -> Box<dyn Fault> {
    let offset = signed(random, 2_000, YEAR_MS);
    calendar(Whom::Leader, vec![offset], random)
}

/// Makes a node's wall clock jump back and forth.
pub(super) fn jumping(random: &mut Random) -> Box<dyn Fault> {
    let offsets = (0..5).map(|_| signed(random, 500, 3_600_000)).collect();
    calendar(Whom::Any, offsets, random)
}

/// Skews the rate of a node's monotonic clock.
pub(super) fn rate(random: &mut Random) -> Box<dyn Fault> {
    let ppm = signed(random, RATE_PPM_MAX / 3, RATE_PPM_MAX);
    Box::new(Rate { ppm, random: random.clone(), at: None })
}

/// The offsets that a node reports: wall clock in milliseconds, monotonic clock in microseconds.
fn ahead(cluster: &Cluster, place: usize) -> Option<(i64, i64)> {
    let status = cluster.status(place)?;
    let wrong = &status["unsafe_test_faults"];
    Some((wrong["utc_ahead_ms"].as_i64()?, wrong["boot_ahead_us"].as_i64()?))
}

fn until(mut condition: impl FnMut() -> bool) -> bool {
    let began = Instant::now();
    while !condition() {
        if began.elapsed() > TAKEN {
            return false;
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    true
}

impl Fault for Calendar {
    fn about(&self) -> String {
        let whom = if self.whom == Whom::Leader { "the leader's" } else { "a node's" };
        let offsets: Vec<String> = self.offsets_ms.iter().map(|offset| format!("{offset} ms")).collect();
        format!("{whom} calendar is ahead by {}", offsets.join(", then "))
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let place = match self.whom.find(cluster, &mut self.random) {
            Ok(place) => place,
            Err(why) => return Took::NotNow(why),
        };
        // The cluster's date follows the majority, so at most one clock may be wrong at a time.
        if let Some(wrong) = cluster.nodes.iter().find(|node| node.utc_ahead_ms != 0) {
            return Took::NotNow(format!("the calendar of {} is wrong already", wrong.name));
        }
        if ahead(cluster, place).is_none() {
            return Took::NotNow("it does not say how wrong its clocks are".to_owned());
        }
        self.at = Some(place);
        let mut seen = Vec::new();
        for offset in self.offsets_ms.clone() {
            if let Err(error) = cluster.tell(place, |node| node.utc_ahead_ms = offset) {
                return Took::unknown(&error);
            }
            if !until(|| ahead(cluster, place).is_some_and(|(utc, _)| utc == offset)) {
                return Took::Unknown(format!("the node does not say that its calendar is ahead by {offset} ms"));
            }
            seen.push(offset.to_string());
        }
        Took::Installed {
            nodes: cluster.ids(&[place]),
            proof: format!("its calendar was ahead by {} ms", seen.join(", ")),
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        let Some(place) = self.at else { return Healing::Healed };
        if let Err(error) = cluster.tell(place, |node| node.utc_ahead_ms = 0) {
            return Healing::NotYet(format!("{error:#}"));
        }
        // Restart the node if the wrong date made it exit.
        if let Err(error) = cluster.run_if_ended(place) {
            return Healing::NotYet(format!("{error:#}"));
        }
        Healing::Healed
    }
}

impl Fault for Rate {
    fn about(&self) -> String {
        format!("a node's clock for durations runs {} millionths too fast", self.ppm)
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let place = match Whom::Any.find(cluster, &mut self.random) {
            Ok(place) => place,
            Err(why) => return Took::NotNow(why),
        };
        let before = ahead(cluster, place);
        let (Some((_, before_us)), Some(true)) = (before, cluster.nodes.get(place).map(|node| node.boot_rate_ppm == 0))
        else {
            return Took::NotNow("its rate is wrong already, or it does not say".to_owned());
        };
        self.at = Some(place);
        let ppm = self.ppm;
        if let Err(error) = cluster.tell(place, |node| node.boot_rate_ppm = ppm) {
            return Took::unknown(&error);
        }
        let mut grown = 0;
        let goes = until(|| {
            grown = ahead(cluster, place).map_or(0, |(_, now_us)| now_us - before_us);
            // The drift of a tenth of a second at this rate.
            grown.signum() == ppm.signum() && grown.abs() > ppm.abs() / 10
        });
        if !goes {
            return Took::Unknown(format!("its clock has gained {grown} us in {TAKEN:?}"));
        }
        Took::Installed { nodes: cluster.ids(&[place]), proof: format!("its clock has gained {grown} us so far") }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        let Some(place) = self.at else { return Healing::Healed };
        match cluster.tell(place, |node| node.boot_rate_ppm = 0) {
            Ok(()) => Healing::Healed,
            Err(error) => Healing::NotYet(format!("{error:#}")),
        }
    }

    fn spares_others(&self) -> bool {
        true
    }
}
