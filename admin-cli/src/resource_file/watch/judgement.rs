//! Decides whether a change broke traffic. Counts go in, and a verdict comes out.
//!
//! A route is compared with the worst of several times before the change, and only for the causes of failure that the
//! change can have. Suppose that 2 of 100 requests failed before, and 30 of 40 fail now. Then about 1 failure is
//! expected, and 29 more are many standard deviations and more than a tenth of the requests: the change broke it.

use serde::Serialize;
use std::collections::BTreeMap;

/// A route with fewer requests before the change has nothing to be compared with.
const BASELINE_MIN: u64 = 5;
/// A shorter time before the change counts from this many requests.
const WINDOW_MIN: u64 = 2;
/// Fewer requests after the change do not show that it is harmless.
const REQUESTS_MIN: u64 = 10;
/// Fewer failures are never blamed on a change.
const FAILED_MIN: u64 = 5;
/// The share of failures must grow by this much.
const MARGIN: f64 = 0.1;
/// And by this many standard deviations.
const DEVIATIONS: f64 = 3.0;
const SERVED: &str = "served";
/// The causes that an upstream's outage has on all its routes.
const OF_UPSTREAM: [&str; 2] = ["upstream", "unreachable"];

/// Requests by `served` or their cause of failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedCounts(pub BTreeMap<String, u64>);

/// What is known about a route that the change touches.
#[derive(Clone, Debug, Default)]
pub struct WatchedRoute {
    pub name: String,
    /// The causes of failure that the change can have here.
    pub causes: Vec<String>,
    /// Its requests in several times before the change, the longest first.
    pub before: Vec<WatchedCounts>,
    pub after: WatchedCounts,
    /// The requests since the change of untouched routes with the same upstream.
    pub controls: WatchedCounts,
}

/// What the counts show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrafficVerdict {
    /// Clearly more fails. The route with the most failures comes first.
    Broken(Vec<Regression>),
    Unharmed {
        requests: u64,
    },
    TooLittle {
        requests: u64,
        failed: u64,
    },
}

/// A route's failures, of the causes that the change can have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Regression {
    pub route: String,
    /// The most frequent one.
    pub cause: String,
    pub requests: u64,
    pub failed: u64,
    pub requests_before: u64,
    pub failed_before: u64,
}

/// Failures, and how many the time before predicts. The evidence of several routes adds up.
#[derive(Clone, Copy, Debug, Default)]
struct FailureEvidence {
    requests: u64,
    /// Of the causes that the change can have.
    failed: u64,
    expected: f64,
    variance: f64,
    /// The failures of any cause beyond the predicted ones. If one cause replaces another, nothing has become worse.
    excess_of_any: f64,
}

/// Judges each route, and all of them together: many routes can each lose too few requests to tell.
pub fn judge(routes: &[WatchedRoute]) -> TrafficVerdict {
    let mut judged: Vec<(FailureEvidence, Regression)> = routes.iter().filter_map(WatchedRoute::evidence).collect();
    let all = judged.iter().fold(FailureEvidence::default(), |sum, (one, _)| sum.plus(*one));
    let has_broken_route = judged.iter().any(|(one, _)| one.is_clear());
    if has_broken_route || all.is_clear() {
        judged.retain(|(one, _)| if has_broken_route { one.is_clear() } else { real(one.failed) > one.expected });
        judged.sort_by_key(|(one, _)| std::cmp::Reverse(one.failed));
        return TrafficVerdict::Broken(judged.into_iter().map(|(_, regression)| regression).collect());
    }
    if all.requests >= REQUESTS_MIN {
        return TrafficVerdict::Unharmed { requests: all.requests };
    }
    let sum = |count: fn(&WatchedCounts) -> u64| routes.iter().map(|route| count(&route.after)).sum();
    TrafficVerdict::TooLittle { requests: sum(WatchedCounts::requests), failed: sum(WatchedCounts::failed) }
}

impl WatchedRoute {
    /// `None` if the route had too few requests before.
    fn evidence(&self) -> Option<(FailureEvidence, Regression)> {
        let longest = self.before.first().filter(|counts| counts.requests() >= BASELINE_MIN)?;
        let share_of_upstream = |counts: &WatchedCounts| counts.share(counts.of_all(&OF_UPSTREAM));
        let is_outage = share_of_upstream(&self.controls) * 2.0 >= share_of_upstream(&self.after).max(MARGIN);
        let causes = self.causes.iter().map(String::as_str);
        let causes: Vec<&str> = causes.filter(|cause| !(is_outage && OF_UPSTREAM.contains(cause))).collect();
        let windows = || self.before.iter().filter(|counts| counts.requests() >= WINDOW_MIN);
        let blamed = |counts: &WatchedCounts| counts.share(counts.of_all(&causes));
        let worst = windows().fold(longest, |worst, other| if blamed(other) > blamed(worst) { other } else { worst });
        let share_of_any = windows().map(|counts| counts.share(counts.failed())).fold(0.0, f64::max);

        let (requests, failed) = (self.after.requests(), self.after.of_all(&causes));
        let (requests_before, failed_before) = (worst.requests(), worst.of_all(&causes));
        // Half a failure is added, because none in few requests does not mean that there are none.
        let share = (real(failed_before) + 0.5) / (real(requests_before) + 1.0);
        let evidence = FailureEvidence {
            requests,
            failed,
            expected: real(requests) * share,
            variance: real(requests) * share * (1.0 - share) * (1.0 + real(requests) / real(requests_before)),
            excess_of_any: real(self.after.failed()) - real(requests) * share_of_any,
        };
        let cause = causes.iter().max_by_key(|cause| self.after.of(cause)).map(|cause| (*cause).to_owned());
        let (route, cause) = (self.name.clone(), cause.unwrap_or_default());
        Some((evidence, Regression { route, cause, requests, failed, requests_before, failed_before }))
    }
}

impl FailureEvidence {
    fn is_clear(self) -> bool {
        let (excess, margin) = (real(self.failed) - self.expected, MARGIN * real(self.requests));
        self.failed >= FAILED_MIN
            && excess >= margin.max(DEVIATIONS * self.variance.sqrt())
            && self.excess_of_any >= margin
    }

    fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests + other.requests,
            failed: self.failed + other.failed,
            expected: self.expected + other.expected,
            variance: self.variance + other.variance,
            excess_of_any: self.excess_of_any + other.excess_of_any,
        }
    }
}

impl Regression {
    /// `38 of 40 requests to orders found no route (before: 0 of 120)`.
    pub fn sentence(&self) -> String {
        let Self { route, cause, requests, failed, requests_before, failed_before } = self;
        let what = match cause.as_str() {
            "no-route" => "found no route",
            "unauthenticated" => "were rejected for lack of a credential",
            "token" => "were rejected for their token",
            "forbidden" => "were rejected as forbidden",
            "limited" => "were rejected by a limit",
            "invalid" => "were rejected as invalid",
            "unreachable" => "failed to reach the upstream",
            _ => "failed at the upstream",
        };
        format!("{failed} of {requests} requests to {route} {what} (before: {failed_before} of {requests_before})")
    }
}

impl WatchedCounts {
    /// Adds other counts to these.
    pub fn add(&mut self, other: &Self) {
        for (cause, requests) in &other.0 {
            *self.0.entry(cause.clone()).or_default() += requests;
        }
    }

    /// The requests with this cause.
    pub fn of(&self, cause: &str) -> u64 {
        self.0.get(cause).copied().unwrap_or(0)
    }

    fn of_all(&self, causes: &[&str]) -> u64 {
        causes.iter().map(|cause| self.of(cause)).sum()
    }

    fn requests(&self) -> u64 {
        self.0.values().sum()
    }

    fn failed(&self) -> u64 {
        self.requests() - self.of(SERVED)
    }

    fn share(&self, part: u64) -> f64 {
        real(part) / real(self.requests().max(1))
    }
}

#[expect(clippy::cast_precision_loss, reason = "counts of requests stay far below 2^53")]
const fn real(count: u64) -> f64 {
    count as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `served=90 upstream=10`.
    fn counts(text: &str) -> WatchedCounts {
        let pairs = text.split_whitespace().map(|pair| pair.split_once('=').unwrap());
        WatchedCounts(pairs.map(|(cause, requests)| (cause.to_owned(), requests.parse().unwrap())).collect())
    }

    fn route(before: &[&str], after: &str, controls: &str) -> WatchedRoute {
        WatchedRoute {
            name: "orders".to_owned(),
            causes: ["no-route", "upstream"].map(str::to_owned).into(),
            before: before.iter().map(|text| counts(text)).collect(),
            after: counts(after),
            controls: counts(controls),
        }
    }

    fn verdict(routes: &[WatchedRoute]) -> &'static str {
        match judge(routes) {
            TrafficVerdict::Broken(_) => "broken",
            TrafficVerdict::Unharmed { .. } => "unharmed",
            TrafficVerdict::TooLittle { .. } => "too little",
        }
    }

    #[test]
    fn only_a_clear_increase_that_the_change_can_cause_is_blamed_on_it() {
        for (why, before, after, controls, expected) in [
            ("a mistyped path", &["served=100"][..], "no-route=20", "", "broken"),
            ("little traffic, all lost", &["served=5"], "no-route=8", "", "broken"),
            ("a fifth fails", &["served=990 upstream=10"], "served=80 upstream=20", "served=50", "broken"),
            ("worse than a bad baseline", &["served=50 upstream=50"], "upstream=100", "", "broken"),
            ("noise", &["served=95 upstream=5"], "served=17 upstream=3", "", "unharmed"),
            ("a small increase", &["served=100000"], "served=95000 upstream=5000", "", "unharmed"),
            ("failing before", &["upstream=100"], "upstream=100", "", "unharmed"),
            ("failing since a moment", &["served=900 upstream=9", "upstream=9"], "upstream=100", "", "unharmed"),
            ("another cause before", &["unreachable=100"], "served=60 upstream=40", "", "unharmed"),
            ("a cause that it cannot have", &["served=100"], "unreachable=100", "", "unharmed"),
            ("untouched routes fail too", &["served=100"], "upstream=100", "served=2 upstream=8", "unharmed"),
            ("an outage excuses no typo", &["served=100"], "no-route=100", "upstream=10", "broken"),
            ("too few failures", &["served=100"], "no-route=4", "", "too little"),
            ("no baseline", &["served=4"], "upstream=100", "", "too little"),
            ("no traffic", &[""], "", "", "too little"),
        ] {
            assert_eq!(verdict(&[route(before, after, controls)]), expected, "{why}");
        }
    }

    #[test]
    fn a_busy_route_does_not_hide_a_small_one_and_small_ones_add_up() {
        let (busy, small) = (route(&["served=9000"], "served=5000", ""), route(&["served=50"], "no-route=9", ""));
        let TrafficVerdict::Broken(found) = judge(&[busy, small]) else { panic!() };
        let told: Vec<String> = found.iter().map(Regression::sentence).collect();
        assert_eq!(told, ["9 of 9 requests to orders found no route (before: 0 of 50)"]);
        assert_eq!(verdict(&vec![route(&["served=20"], "no-route=2", ""); 4]), "broken");
    }
}
