//! Detects unusual caller behaviour: a new network, or ten times the usual traffic. An anomaly is reported in the
//! node's log and metrics and never causes a rejection. Active only if the defaults enable it.
//!
//! Each worker records the callers and networks of the last second ([`SeenCallers`]) and merges them into the node's
//! baselines ([`Habits`]). Each node learns independently, and starts over after a restart.

use crate::state::worker::Worker;
use machine::suspension::Suspended;
use metrics::counter;
use smallvec::SmallVec;
use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
};

const MINUTE_US: u64 = 60 * 1_000_000;
const DAY_US: u64 = 24 * 60 * MINUTE_US;
/// Maximum number of tracked callers: a few megabytes. Further callers are ignored.
const CALLERS_MAX: usize = 10_000;
/// Maximum networks tracked per caller. For a caller with more, a new network is not unusual.
const NETWORKS_MAX: usize = 8;
/// Traffic is unusual at this multiple of the busiest minute of the last day.
const TRAFFIC_SPIKE_FACTOR: u64 = 10;
/// Traffic below this many requests a minute is never unusual.
const REQUESTS_MIN: u64 = 600;

/// The callers that one worker has seen since the last merge.
#[derive(Default)]
pub(crate) struct SeenCallers(HashMap<Suspended, SeenCaller>);

#[derive(Default)]
struct SeenCaller {
    requests: u64,
    networks: SmallVec<IpAddr, 2>,
}

/// A node's baselines of its callers.
#[derive(Default)]
pub(crate) struct Habits(HashMap<Suspended, Habit>);

struct Habit {
    since_us: u64,
    seen_us: u64,
    networks: Vec<IpAddr>,
    /// When the current minute began, its request count, and whether that count was reported as unusual.
    minute_us: u64,
    requests: u64,
    is_told: bool,
    /// The busiest minute's request count for today (excluding the current minute) and for the day before.
    peaks: [u64; 2],
    day_us: u64,
}

/// A deviation from a caller's baseline.
#[derive(Debug, PartialEq, Eq)]
enum Anomaly {
    /// The caller uses a network that it has not used before.
    Network(IpAddr),
    /// The request counts of the current minute and of the busiest earlier minute.
    Traffic(u64, u64),
}

impl SeenCallers {
    /// Drops the requests of deleted consumers.
    pub(crate) fn forget(&mut self, is_deleted: impl Fn(&Suspended) -> bool) {
        self.0.retain(|caller, _| !is_deleted(caller));
    }

    /// Records a request.
    pub(crate) fn note(&mut self, caller: Suspended, client: IpAddr) {
        let seen = self.0.entry(caller).or_default();
        seen.requests += 1;
        let network = network(client);
        if !seen.networks.contains(&network) && seen.networks.len() <= NETWORKS_MAX {
            seen.networks.push(network);
        }
    }
}

impl Habits {
    /// Drops the baselines of deleted consumers.
    pub(crate) fn forget(&mut self, is_deleted: impl Fn(&Suspended) -> bool) {
        self.0.retain(|caller, _| !is_deleted(caller));
    }

    /// Merges a worker's observations and returns the anomalies, and the number of requests whose callers had no room.
    /// A caller has no anomalies until it has been tracked for `after_us`.
    fn learn(&mut self, seen: SeenCallers, now_us: u64, after_us: u64) -> (Vec<(Suspended, Anomaly)>, u64) {
        let (mut unusual, mut unwatched) = (Vec::new(), 0);
        if self.0.len() >= CALLERS_MAX {
            self.0.retain(|_, habit| now_us.saturating_sub(habit.seen_us) < 2 * DAY_US);
        }
        for (caller, seen) in seen.0 {
            if self.0.len() >= CALLERS_MAX && !self.0.contains_key(&caller) {
                unwatched += seen.requests;
                continue;
            }
            let habit = self.0.entry(caller.clone()).or_insert_with(|| Habit::new(now_us));
            unusual.extend(habit.learn(&seen, now_us, after_us).into_iter().map(|what| (caller.clone(), what)));
        }
        (unusual, unwatched)
    }
}

impl Habit {
    const fn new(now_us: u64) -> Self {
        Self {
            since_us: now_us,
            seen_us: now_us,
            networks: Vec::new(),
            minute_us: now_us,
            requests: 0,
            is_told: false,
            peaks: [0; 2],
            day_us: now_us,
        }
    }

    fn learn(&mut self, seen: &SeenCaller, now_us: u64, after_us: u64) -> Vec<Anomaly> {
        let mut unusual = Vec::new();
        let is_known = now_us.saturating_sub(self.since_us) >= after_us;
        self.seen_us = now_us;
        for network in &seen.networks {
            if self.networks.len() >= NETWORKS_MAX || self.networks.contains(network) {
                continue;
            }
            self.networks.push(*network);
            if is_known {
                unusual.push(Anomaly::Network(*network));
            }
        }
        if now_us.saturating_sub(self.minute_us) >= MINUTE_US {
            let [today, before] = self.peaks;
            self.peaks = [today.max(self.requests), before];
            (self.minute_us, self.requests, self.is_told) = (now_us, 0, false);
        }
        if now_us.saturating_sub(self.day_us) >= DAY_US {
            let [today, _] = self.peaks;
            (self.peaks, self.day_us) = ([0, today], now_us);
        }
        self.requests = self.requests.saturating_add(seen.requests);
        let [today, before] = self.peaks;
        let usual = today.max(before);
        let is_many = self.requests >= REQUESTS_MIN && self.requests >= usual.saturating_mul(TRAFFIC_SPIKE_FACTOR);
        if is_known && is_many && !self.is_told {
            self.is_told = true;
            unusual.push(Anomaly::Traffic(self.requests, usual));
        }
        unusual
    }
}

/// Merges a worker's observations into the node's baselines and reports anomalies.
pub(crate) fn check(worker: &Worker) {
    let seen = std::mem::take(&mut *worker.seen.lock());
    if seen.0.is_empty() {
        return;
    }
    let after_us = u64::try_from(worker.shared.settings.habits_after.as_micros()).unwrap_or(u64::MAX);
    let (unusual, unwatched) = worker.shared.habits.lock().learn(seen, worker.shared.clock.boot_us(), after_us);
    counter!(metric_names::UNWATCHED_REQUESTS_TOTAL).increment(unwatched);
    for (caller, what) in unusual {
        let kind = match what {
            Anomaly::Network(network) => {
                tracing::warn!(%caller, %network, "a caller calls from a new network");
                "network"
            }
            Anomaly::Traffic(requests, usual) => {
                tracing::warn!(
                    %caller,
                    requests,
                    usual,
                    "a caller sends at least ten times its usual peak of requests per minute"
                );
                "traffic"
            }
        };
        counter!(metric_names::UNUSUAL_CALLERS_TOTAL, "kind" => kind).increment(1);
    }
}

/// The routing prefix of an address: a /24 for IPv4, a /48 for IPv6.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4((address.to_bits() & !0xff).into()),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & !(u128::MAX >> 48))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn learn(habits: &mut Habits, client: &str, requests: u64, now_us: u64) -> Vec<Anomaly> {
        let caller = Suspended::Subject("corp/alice".into());
        let mut seen = SeenCallers::default();
        seen.note(caller.clone(), client.parse().unwrap());
        if let Some(seen) = seen.0.get_mut(&caller) {
            seen.requests = requests;
        }
        habits.learn(seen, now_us, DAY_US).0.into_iter().map(|(_, what)| what).collect()
    }

    #[test]
    fn a_new_network_is_reported_once_after_a_day_of_learning() {
        let mut habits = Habits::default();
        assert_eq!(learn(&mut habits, "192.0.2.1", 1, 0), []);
        assert_eq!(learn(&mut habits, "198.51.100.1", 1, DAY_US - 1), [], "a habit takes a day");
        assert_eq!(learn(&mut habits, "192.0.2.200", 1, DAY_US), [], "the same network");
        let new = || Anomaly::Network("203.0.113.0".parse().unwrap());
        assert_eq!(learn(&mut habits, "203.0.113.9", 1, DAY_US), [new()]);
        assert_eq!(learn(&mut habits, "203.0.113.9", 1, DAY_US), []);
        assert_eq!(network("2001:db8:1:2::3".parse().unwrap()), "2001:db8:1::".parse::<IpAddr>().unwrap());
    }

    #[test]
    fn a_namesake_of_a_deleted_caller_learns_its_own_habits() {
        for (is_deleted, anomalies) in [(false, 1), (true, 0)] {
            let mut habits = Habits::default();
            learn(&mut habits, "192.0.2.1", 1, 0);
            habits.forget(|_| is_deleted);
            assert_eq!(learn(&mut habits, "203.0.113.9", 1, DAY_US).len(), anomalies);
        }
    }

    #[test]
    fn a_caller_with_many_networks_raises_no_network_anomaly() {
        let mut habits = Habits::default();
        for number in 0..NETWORKS_MAX {
            learn(&mut habits, &format!("10.0.{number}.1"), 1, 0);
        }
        assert_eq!(learn(&mut habits, "192.0.2.1", 1, 2 * DAY_US), []);
    }

    #[test]
    fn requests_of_callers_beyond_the_maximum_are_counted() {
        let mut habits = Habits::default();
        let mut unwatched = |callers: std::ops::Range<usize>, now_us| {
            let mut seen = SeenCallers::default();
            for number in callers.clone().chain(callers) {
                seen.note(Suspended::Subject(format!("corp/{number}").as_str().into()), [192, 0, 2, 1].into());
            }
            habits.learn(seen, now_us, DAY_US).1
        };
        assert_eq!(unwatched(0..CALLERS_MAX, 0), 0);
        assert_eq!(unwatched(CALLERS_MAX - 5..CALLERS_MAX + 3, 1), 6);
        assert_eq!(unwatched(CALLERS_MAX..CALLERS_MAX + 3, 3 * DAY_US), 0, "idle callers make room");
    }

    #[test]
    fn tenfold_traffic_is_reported_once() {
        let mut habits = Habits::default();
        let client = "192.0.2.1";
        assert_eq!(learn(&mut habits, client, 100_000, 0), [], "nothing is known yet");
        assert_eq!(learn(&mut habits, client, 100, 2 * DAY_US), []);
        assert_eq!(learn(&mut habits, client, 100, 4 * DAY_US), [], "what was two days ago is forgotten");
        let minute = 4 * DAY_US + MINUTE_US;
        assert_eq!(learn(&mut habits, client, 999, minute), []);
        assert_eq!(learn(&mut habits, client, 9_990, minute + 2 * MINUTE_US), [Anomaly::Traffic(9_990, 999)]);
        assert_eq!(learn(&mut habits, client, 10, minute + 2 * MINUTE_US + 1), [], "once in a minute");
        assert_eq!(learn(&mut habits, client, 99_999, minute + 4 * MINUTE_US), [], "it is usual now");
    }
}
