//! The one judge of whether a change broke traffic, for `apply --watch`, health and the console. Counts go in, and a
//! verdict comes out.
//!
//! A route is compared with the worst of several times before the change. Suppose that 2 of 100 requests failed before,
//! and 30 of 40 fail now. Then about 1 failure is expected, and 29 more are many standard deviations and more than a
//! tenth of the requests: the route is broken. That margin keeps one attacker from undoing a new protection. Five failures
//! of a kind that did not occur before need no margin, but only raise a doubt.
//!
//! INVARIANT: every failure counts, except those in `WatchedRoute::counted`. The causes that the change can have decide
//! only between a rollback and a doubt. Watched by `only_excused_failures_can_pass`.

#[cfg(test)]
mod tests;

use serde::Serialize;
use std::collections::BTreeMap;

/// A route with fewer requests before the change has nothing to be compared with.
pub const BASELINE_MIN: u64 = 5;
/// A shorter time before the change counts from this many requests.
const WINDOW_MIN: u64 = 2;
/// Fewer requests after the change do not show that it is harmless.
const REQUESTS_MIN: u64 = 10;
/// Fewer failures are never blamed on a change. This many of a new kind never pass.
pub const FAILED_MIN: u64 = 5;
/// The share of failures must grow by this much.
pub const MARGIN: f64 = 0.1;
/// And by this many standard deviations.
pub const DEVIATIONS: f64 = 3.0;
/// From this many failures, a route on which most requests fail does not pass.
const DOUBTED_MIN: u64 = 3;
/// The name for requests that did not fail.
pub const SERVED: &str = "served";
/// The cause for requests that no longer arrive.
pub const VANISHED: &str = "vanished";
/// The cause for requests whose path another route guards in another spelling.
pub const SPELLING: &str = "spelling";
/// The rejections that are meant.
const WITHDRAWN: [&str; 2] = ["revoked", "excluded"];
/// An unknown or wrong credential.
const CREDENTIAL: &str = "credential";
/// The causes that an upstream's outage has on all its routes.
pub const OF_UPSTREAM: [&str; 2] = ["upstream", "unreachable"];

/// Requests by `served` or their cause of failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchedCounts(pub BTreeMap<String, u64>);

/// What is known about a route.
#[derive(Clone, Debug, Default)]
pub struct WatchedRoute {
    /// The route's name.
    pub name: String,
    /// The causes of failure that a rollback may end here.
    pub causes: Vec<String>,
    /// Its requests in the last five minutes before the change, in the last minute, and in the lead-in.
    pub before: [WatchedCounts; 3],
    /// The time since the change, as a multiple of the lead-in.
    pub lead_ins: f64,
    /// Its requests since the change.
    pub after: WatchedCounts,
    /// The requests of untouched routes with the same upstream: in those five minutes, and since the change.
    pub controls: [WatchedCounts; 2],
    /// The requests since the change of its predecessors, and of their other heirs.
    pub relatives: WatchedCounts,
}

/// What the counts show.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TrafficVerdict {
    /// Clearly more fails. The route with the most failures comes first.
    Broken(Vec<Regression>),
    /// Traffic may be harmed, but the evidence does not justify a rollback.
    Doubtful {
        /// The requests that were compared.
        requests: u64,
        /// A sentence for each sign of harm.
        doubts: Vec<String>,
    },
    /// Nothing got worse.
    Unharmed {
        /// The requests that were compared.
        requests: u64,
    },
    /// There were too few requests, before or after the change.
    TooLittle {
        /// All requests since the change.
        requests: u64,
        /// Those that failed.
        failed: u64,
        /// A sentence for each sign of harm.
        doubts: Vec<String>,
    },
}

/// A route's failures.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Regression {
    /// The route's name.
    pub route: String,
    /// The most frequent cause.
    pub cause: String,
    /// The requests since the change.
    pub requests: u64,
    /// Those that failed.
    pub failed: u64,
    /// The requests that they were compared with.
    pub requests_before: u64,
    /// Those that failed.
    pub failed_before: u64,
}

/// Failures, and how many the time before predicts. The evidence of several routes adds up.
#[derive(Clone, Copy, Debug, Default)]
struct FailureEvidence {
    requests: u64,
    failed: u64,
    expected: f64,
    variance: f64,
    /// The failures of any cause beyond the predicted ones. If one cause replaces another, nothing has become worse.
    excess_of_any: f64,
}

/// Judges each route, and all of them together: many routes can each lose too few requests to tell.
#[must_use]
pub fn judge(routes: &[WatchedRoute]) -> TrafficVerdict {
    let routes: Vec<WatchedRoute> = routes.iter().map(WatchedRoute::counted).collect();
    let blamed = routes.iter().filter_map(|route| {
        let found = route.clearest(|cause| route.may_have(cause))?;
        (!route.has_only_added_failures(&found) && !route.has_inherited(&found.1.cause)).then_some(found)
    });
    let broken = clear_among(blamed.collect());
    if !broken.is_empty() {
        return TrafficVerdict::Broken(broken);
    }
    let compared = Vec::from_iter(routes.iter().filter_map(|route| route.clearest(|_| true)));
    let requests = compared.iter().map(|(one, _)| one.requests).sum();
    let mut worse = clear_among(compared);
    if worse.is_empty() {
        worse.extend(routes.iter().filter_map(|route| route.worse_than_lately().or_else(|| route.new_kind(|_| true))));
    }
    let sum = |count: fn(&WatchedCounts) -> u64| routes.iter().map(|route| count(&route.after)).sum();
    let verdict = if requests >= REQUESTS_MIN {
        TrafficVerdict::Unharmed { requests }
    } else {
        let (requests, failed) = (sum(WatchedCounts::requests), sum(WatchedCounts::failed));
        TrafficVerdict::TooLittle { requests, failed, doubts: Vec::new() }
    };
    verdict.doubting(worse.iter().map(Regression::sentence))
}

/// The routes that clearly fail more, alone or else together. The one with the most failures comes first.
fn clear_among(mut judged: Vec<(FailureEvidence, Regression)>) -> Vec<Regression> {
    let all = judged.iter().fold(FailureEvidence::default(), |sum, (one, _)| sum.plus(*one));
    let only_together = all.is_clear() && !judged.iter().any(|(one, _)| one.is_clear());
    judged.retain(|(one, _)| if only_together { real(one.failed) > one.expected } else { one.is_clear() });
    judged.sort_by_key(|(one, _)| std::cmp::Reverse(one.failed));
    judged.into_iter().map(|(_, regression)| regression).collect()
}

impl TrafficVerdict {
    /// Adds reasons why the traffic may be harmed.
    #[must_use]
    pub fn doubting(mut self, more: impl Iterator<Item = String>) -> Self {
        let more: Vec<String> = more.collect();
        match &mut self {
            Self::Unharmed { requests } if !more.is_empty() => {
                return Self::Doubtful { requests: *requests, doubts: more };
            }
            Self::Doubtful { doubts, .. } | Self::TooLittle { doubts, .. } => doubts.extend(more),
            Self::Unharmed { .. } | Self::Broken(_) => {}
        }
        self
    }
}

impl WatchedRoute {
    /// For a route that the change is not known to touch: a sentence if the gateway now rejects what it served.
    #[must_use]
    pub fn side_effect(&self) -> Option<String> {
        let route = self.counted();
        let is_rejection = |cause: &str| !OF_UPSTREAM.contains(&cause);
        let clear = route.clearest(is_rejection).filter(|it| it.0.is_clear() && !route.has_only_added_failures(it));
        let new = || route.new_kind(|cause| is_rejection(cause) && route.may_have(cause));
        clear.map(|(_, regression)| regression).or_else(new).as_ref().map(Regression::sentence)
    }

    /// Whether the change can have this cause of failure here.
    fn may_have(&self, cause: &str) -> bool {
        self.causes.iter().any(|one| one == cause)
    }

    /// The most frequent cause that did not occur before, however small its share. One request in 13 may be every order.
    fn new_kind(&self, counts: impl Fn(&str) -> bool) -> Option<Regression> {
        let is_new = |cause: &str| cause != SERVED && self.before.iter().all(|earlier| earlier.of(cause) == 0);
        let new =
            self.after.0.iter().filter(|(cause, failed)| **failed >= FAILED_MIN && is_new(cause) && counts(cause));
        let (cause, _) = new.max_by_key(|(_, failed)| **failed)?;
        let [longest, ..] = &self.before;
        Some(self.compared_with(longest, |one| one == cause))
    }

    /// This route without the failures that docs/gitops.md excuses.
    fn counted(&self) -> Self {
        let mut route = self.clone();
        let reads_other_credentials = self.may_have(CREDENTIAL);
        for counts in route.before.iter_mut().chain(&mut route.controls).chain([&mut route.after, &mut route.relatives])
        {
            counts.0.retain(|cause, _| !WITHDRAWN.contains(&cause.as_str()));
            counts.0.retain(|cause, _| cause != CREDENTIAL || reads_other_credentials);
        }
        // Errors that the other routes had all along are no outage.
        let errors = |counts: &WatchedCounts| counts.of_all(|cause| OF_UPSTREAM.contains(&cause));
        let share = |counts: &WatchedCounts| counts.share(errors(counts));
        let ([longest, ..], [controls_before, controls]) = (&route.before, &route.controls);
        if errors(controls) >= DOUBTED_MIN
            && (share(controls) - share(controls_before)) * 2.0 >= (share(&route.after) - share(longest)).max(MARGIN)
        {
            // A scanner's 404s on those routes look the same, so the errors remain a doubt.
            route.causes.retain(|cause| !OF_UPSTREAM.contains(&cause.as_str()));
        }
        route
    }

    /// The evidence of the most frequent cause that is clear by itself, or else of all together. The noise of routine
    /// failures must not hide a new kind.
    fn clearest(&self, counts: impl Fn(&str) -> bool) -> Option<(FailureEvidence, Regression)> {
        let causes = self.after.0.keys().filter(|cause| counts(cause));
        let each = causes.filter_map(|one| self.evidence(&self.before, |cause| cause == one));
        let clear = each.filter(|(found, _)| found.is_clear()).max_by_key(|(found, _)| found.failed);
        clear.or_else(|| self.evidence(&self.before, &counts))
    }

    /// Compares the failures of some causes with the worst of `before`. `None` if the first has too few requests.
    fn evidence(
        &self,
        before: &[WatchedCounts],
        counts: impl Fn(&str) -> bool,
    ) -> Option<(FailureEvidence, Regression)> {
        let longest = before.first().filter(|counts| counts.requests() >= BASELINE_MIN)?;
        let is_failure = |cause: &str| cause != SERVED && counts(cause);
        let windows = || before.iter().filter(|counts| counts.requests() >= WINDOW_MIN);
        let blamed = |counts: &WatchedCounts| counts.share(counts.of_all(is_failure));
        let worst = windows().fold(longest, |worst, other| if blamed(other) > blamed(worst) { other } else { worst });
        let share_of_any = windows().map(|counts| counts.share(counts.failed())).fold(0.0, f64::max);

        let regression = self.compared_with(worst, is_failure);
        let Regression { requests, failed, requests_before, failed_before, .. } = regression;
        // Half a failure is added, because none in few requests does not mean that there are none.
        let share = (real(failed_before) + 0.5) / (real(requests_before) + 1.0);
        let evidence = FailureEvidence {
            requests,
            failed,
            expected: real(requests) * share,
            variance: real(requests) * share * (1.0 - share) * (1.0 + real(requests) / real(requests_before)),
            excess_of_any: real(self.after.failed()) - real(requests) * share_of_any,
        };
        Some((evidence, regression))
    }

    fn compared_with(&self, before: &WatchedCounts, is_failure: impl Fn(&str) -> bool) -> Regression {
        let most = self.after.0.iter().filter(|(cause, _)| is_failure(cause)).max_by_key(|(_, requests)| **requests);
        Regression {
            route: self.name.clone(),
            cause: most.map(|(cause, _)| cause.clone()).unwrap_or_default(),
            requests: self.after.requests(),
            failed: self.after.of_all(&is_failure),
            requests_before: before.requests(),
            failed_before: before.of_all(&is_failure),
        }
    }

    /// Whether new failures come on top of the served requests and not in their place, as a scanner's do.
    fn has_only_added_failures(&self, (evidence, regression): &(FailureEvidence, Regression)) -> bool {
        let [longest, _, lead_in] = &self.before;
        if lead_in.of(SERVED) < BASELINE_MIN {
            // The route is too quiet to tell. A burst that is no larger than the earlier failures may be their repeat.
            return (1..=longest.of(&regression.cause)).contains(&evidence.failed) && evidence.is_clear();
        }
        let (expected, served) = (real(lead_in.of(SERVED)) * self.lead_ins, real(self.after.of(SERVED)));
        // A client that retries turns one lost request into several failures.
        let excess = real(evidence.failed) - evidence.expected;
        excess > 0.0 && served * 2.0 >= expected && (expected - served) * 4.0 < excess
    }

    /// Whether the route has only taken over requests that failed before, so that it and its relatives fail as usual.
    fn has_inherited(&self, cause: &str) -> bool {
        let [longest, ..] = &self.before;
        let mut together = self.clone();
        together.after.add(&self.relatives);
        let excess = |route: &Self| {
            route.evidence(&route.before, |one| one == cause).map_or(0.0, |(it, _)| real(it.failed) - it.expected)
        };
        longest.of(cause) >= FAILED_MIN && excess(&together).max(0.0) * 2.0 < excess(self)
    }

    /// The failures of a route that was healthy directly before the change. Earlier failures, or too few requests, can
    /// hide them from `evidence`.
    fn worse_than_lately(&self) -> Option<Regression> {
        let [longest, _, lead_in] = &self.before;
        let lately = if lead_in.requests() >= WINDOW_MIN { lead_in } else { longest };
        let mostly_fails = self.after.failed() >= DOUBTED_MIN.max(2 * self.after.of(SERVED));
        let served = |counts: &WatchedCounts| counts.share(counts.of(SERVED));
        let is_worse = (mostly_fails && (lately.requests() == 0 || served(&self.after) * 3.0 < served(lately)))
            || self.evidence(std::slice::from_ref(lead_in), |_| true).is_some_and(|(found, _)| found.is_clear());
        is_worse.then(|| self.compared_with(lately, |cause| cause != SERVED))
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
    #[must_use]
    pub fn sentence(&self) -> String {
        let Self { route, cause, requests, failed, requests_before, failed_before } = self;
        let what = match cause.as_str() {
            VANISHED => return format!("{failed} of {requests} expected requests to {route} did not arrive"),
            "preflight" => "were preflights that `cors` does not allow",
            CREDENTIAL => "were rejected for their credential",
            "cluster" => "met an overloaded or isolated node",
            "no-route" => "found no route",
            "unauthenticated" => "were rejected for lack of a credential",
            "token" => "were rejected for their token",
            "forbidden" => "were rejected as forbidden",
            SPELLING => "were rejected, because another route guards another spelling of their path",
            "limited" => "were rejected by a limit",
            "invalid" => "were rejected as invalid",
            "unreachable" => "failed to reach the upstream",
            _ => "failed at the upstream",
        };
        format!("{failed} of {requests} requests to {route} {what} (before: {failed_before} of {requests_before})")
    }

    /// The cause as the nodes know it. For them, a request that vanished has found no route.
    #[must_use]
    pub fn cause_for_rollback(&self) -> &str {
        if self.cause == VANISHED { "no-route" } else { &self.cause }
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
    #[must_use]
    pub fn of(&self, cause: &str) -> u64 {
        self.0.get(cause).copied().unwrap_or(0)
    }

    fn of_all(&self, counts: impl Fn(&str) -> bool) -> u64 {
        self.0.iter().filter(|(cause, _)| counts(cause)).map(|(_, requests)| requests).sum()
    }

    /// All requests.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.0.values().sum()
    }

    /// Those that were not served.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.requests() - self.of(SERVED)
    }

    fn share(&self, part: u64) -> f64 {
        real(part) / real(self.requests().max(1))
    }
}

/// A count, for arithmetic with shares and rates.
#[expect(clippy::cast_precision_loss, reason = "counts of requests stay far below 2^53")]
#[must_use]
pub const fn real(count: u64) -> f64 {
    count as f64
}
