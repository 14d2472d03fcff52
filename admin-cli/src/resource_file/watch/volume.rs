//! Finds traffic that has vanished: requests that a route had before a change, and that it no longer counts at all.
//!
//! Clients also stop by themselves. So a change is blamed only if about as many new failures show where such requests
//! end up, if it deletes a certificate, or if traffic that was steady for five minutes stays away for one. Any other
//! silence is a doubt.

use super::ledger::{CountsByRoute, pooled};
use proto::admin::TouchedRoute;
use proto::judge::{BASELINE_MIN, DEVIATIONS, FAILED_MIN, MARGIN, Regression, VANISHED, real};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The lengths of the two times before a change that the nodes report, in seconds.
const RECENT: f64 = 300.0;
const LATEST: f64 = 60.0;
/// Fewer requests in `RECENT` do not show that traffic is steady.
const STEADY_MIN: u64 = 100;
/// Fewer expected requests can stay away by chance.
const EXPECTED_MIN: f64 = 10.0;
/// A route is silent if it gets less than this share of its expected requests.
const SILENT_SHARE: f64 = 0.15;
/// Steady traffic must be silent for this long before that alone rolls a change back.
const SILENCE_MIN: Duration = Duration::from_secs(60);

/// The requests before a change.
pub struct EarlierTraffic {
    /// The last five minutes, the last minute and the lead-in.
    pub counts: [CountsByRoute; 3],
    /// The length of the lead-in.
    pub lead_in: Duration,
}

/// Requests that a route was expected to get, and did not.
pub struct VanishedTraffic {
    pub regression: Regression,
    /// Whether the evidence points to the change.
    pub is_blamed: bool,
    /// Whether nearly all requests are missing.
    pub is_silent: bool,
}

/// The rate at which a route got requests.
struct RequestPace {
    /// The requests that it is measured on.
    requests: u64,
    seconds: f64,
    is_steady: bool,
}

impl EarlierTraffic {
    /// The routes with the most requests.
    pub fn busiest(&self, count: usize) -> BTreeSet<String> {
        let [recent, ..] = &self.counts;
        let mut routes = Vec::from_iter(recent.iter().filter(|(route, _)| !route.is_empty()));
        routes.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.requests()));
        routes.into_iter().take(count).map(|(route, _)| route.clone()).collect()
    }

    /// The touched routes that miss requests. `after` has those of `time`.
    pub fn vanished(&self, touched: &[TouchedRoute], after: &CountsByRoute, time: Duration) -> Vec<VanishedTraffic> {
        let seconds = time.as_secs_f64();
        let requests = |route: &String| real(pooled(after, [route]).requests());
        // For each route: the requests that it may have handed to others, and the new failures there.
        let mut handed: BTreeMap<&String, (f64, f64)> = BTreeMap::new();
        for heir in touched.iter().filter(|one| !one.predecessors.is_empty()) {
            let failed = self.new_failures(&heir.route, &heir.predecessors, after, seconds);
            let gained = requests(&heir.route) - failed - self.pace(&heir.route).within(seconds);
            for route in &heir.predecessors {
                let sums = handed.entry(route).or_default();
                *sums = (sums.0 + gained.max(0.0), sums.1 + failed);
            }
        }
        let unrouted = self.new_failures(&String::new(), &[], after, seconds);
        let mut found = Vec::new();
        let (mut missed, mut failed_elsewhere) = (0.0, 0.0_f64);
        for one in touched {
            let (pace, (moved, failed)) = (self.pace(&one.route), handed.get(&one.route).copied().unwrap_or_default());
            let (expected, arrived) = (pace.within(seconds), requests(&one.route) + moved);
            let deviation = (expected * (1.0 + seconds / pace.seconds)).sqrt();
            let is_silent = arrived < expected * SILENT_SHARE;
            let is_clear = is_silent || expected - arrived >= (DEVIATIONS * deviation).max(MARGIN * expected);
            if pace.requests >= BASELINE_MIN && expected >= EXPECTED_MIN && is_clear {
                (missed, failed_elsewhere) = (missed + expected - arrived, failed_elsewhere.max(failed));
                found.push((one, pace, expected, arrived, is_silent));
            }
        }
        // A client that retries turns one lost request into several failures.
        let is_explained = (missed / 2.0..=missed * 4.0).contains(&(unrouted + failed_elsewhere));
        found.retain(|(_, pace, expected, arrived, is_silent)| {
            is_explained || *is_silent || (pace.is_steady && arrived * 2.0 < *expected)
        });
        let vanished = found.into_iter().map(|(one, pace, expected, arrived, is_silent)| VanishedTraffic {
            is_blamed: one.causes.iter().any(|cause| cause == "no-route")
                && (is_explained || (is_silent && pace.is_steady && time >= SILENCE_MIN)),
            is_silent,
            regression: Regression {
                route: one.route.clone(),
                cause: VANISHED.to_owned(),
                requests: whole(expected),
                failed: whole(expected - arrived),
                requests_before: pace.requests,
                failed_before: 0,
            },
        });
        vanished.collect()
    }

    /// The rate of five minutes if it held until the change, and otherwise that of the lead-in or, if that has too few
    /// requests, of the last minute.
    fn pace(&self, route: &String) -> RequestPace {
        let [recent, latest, lead_in] = self.counts.each_ref().map(|all| pooled(all, [route]).requests());
        let (steady, seconds) =
            (RequestPace { requests: recent, seconds: RECENT, is_steady: true }, self.lead_in.as_secs_f64());
        // The nodes count in steps of 20 s, so their minute can be a third short.
        let is_steady = recent >= STEADY_MIN
            && (0.5..=1.3).contains(&(real(latest) / steady.within(LATEST)))
            && real(lead_in + BASELINE_MIN) * 2.0 >= steady.within(seconds);
        let (requests, seconds) = if lead_in >= BASELINE_MIN { (lead_in, seconds) } else { (latest, LATEST) };
        if is_steady { steady } else { RequestPace { requests, seconds, is_steady } }
    }

    /// The failures of a route beyond the highest rate that it and its predecessors had, if they are twice that rate.
    fn new_failures(&self, route: &String, predecessors: &[String], after: &CountsByRoute, seconds: f64) -> f64 {
        let windows = self.counts.iter().zip([RECENT, LATEST, self.lead_in.as_secs_f64()]);
        let rates =
            windows.map(|(all, length)| real(pooled(all, predecessors.iter().chain([route])).failed()) / length);
        let usual = rates.fold(0.0, f64::max) * seconds;
        let excess = real(pooled(after, [route]).failed()) - usual;
        if excess >= usual.max(real(FAILED_MIN)) { excess } else { 0.0 }
    }
}

impl RequestPace {
    fn within(&self, seconds: f64) -> f64 {
        real(self.requests) * seconds / self.seconds
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "an estimate of requests is positive and small"
)]
fn whole(requests: f64) -> u64 {
    requests.round() as u64
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::judge::WatchedCounts;

    /// `served=90 upstream=10`.
    fn counts(text: &str) -> WatchedCounts {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        WatchedCounts(pairs.map(|(cause, requests)| (cause.to_owned(), requests.parse().unwrap())).collect())
    }

    /// `a: served=9, : no-route=1`.
    fn by_route(text: &str) -> CountsByRoute {
        let routes = text.split(',').filter_map(|route| route.split_once(':'));
        routes.map(|(route, text)| (route.trim().to_owned(), counts(text))).collect()
    }

    #[test]
    fn missing_requests_are_blamed_on_a_change_only_with_evidence() {
        let steady = ["a: served=3000", "a: served=550", "a: served=20"];
        let burst = ["a: served=3000", "a: served=3000", "a: served=20"];
        let scanned = ["a: served=99", "a: served=99", "a: served=20, : no-route=20"];
        let (blamed, doubted) = (Some(true), Some(false));
        for (why, before, after, seconds, expected) in [
            ("unchanged", steady, "a: served=570", 60, None),
            ("rejected, and so counted", steady, "a: revoked=600", 60, None),
            ("steady traffic stays away", steady, "", 60, blamed),
            ("not for long enough", steady, "", 10, doubted),
            ("most of it stays away", steady, "a: served=200", 60, doubted),
            ("a burst ends", burst, "", 60, doubted),
            ("a burst slows down", burst, "a: served=200", 60, None),
            ("a pause began before the change", ["a: served=3000", "a: served=200", ""], "", 60, doubted),
            ("idle for a minute", ["a: served=3000", "", ""], "", 60, None),
            ("handshakes fail", burst, ": no-route=55", 6, blamed),
            ("a third fails before routing", steady, "a: served=400, : invalid=200", 60, blamed),
            ("a scanner goes on", scanned, ": no-route=70", 6, doubted),
            ("another route serves it", steady, "heir: served=600", 60, None),
            ("another route rejects it", burst, "heir: upstream=60", 6, blamed),
        ] {
            let touched = [("a", vec![]), ("heir", vec!["a".to_owned()])].map(|(route, predecessors)| TouchedRoute {
                route: route.to_owned(),
                causes: vec!["no-route".to_owned()],
                predecessors,
                controls: Vec::new(),
            });
            let before = EarlierTraffic { counts: before.map(by_route), lead_in: Duration::from_secs(2) };
            let found = before.vanished(&touched, &by_route(after), Duration::from_secs(seconds));
            assert_eq!(found.first().map(|one| one.is_blamed), expected, "{why}");
        }
    }
}
