//! Chooses the target for the next request, as a pure function of what a worker knows about the targets.
//!
//! Each target has a *turn*, a point in virtual time, and the target with the earliest turn is next. A request advances
//! its target's turn by its cost there. The cost rises with requests in flight and with latency, and falls with weight.
//! So a target that is twice as expensive gets half as many requests, and none is starved (start-time fair queueing,
//! Goyal et al., 1996). With `balance: round-robin` all requests cost the same.
//!
//! A target with a larger weight has more requests in flight because it gets more. [`ClassLoad`] evens that out, so that
//! equally fast targets keep the shares of their weights under load.
//!
//! A target that fails fast has low latency and few requests in flight, so it would look cheapest. Errors therefore
//! raise the cost. `health/comparison.rs` decides whether they also eject the target.

use super::health::comparison::TargetResult;
use http::{HeaderName, Response};
use resources::document::Balance;
use std::hash::{DefaultHasher, Hasher};

/// The cost of a request on an idle target with no latency and weight 1.
pub(super) const COST: u64 = 64_000;
/// Each such amount of latency adds the base cost once more. Smaller differences are noise.
const SLOW_US: u64 = 1_000;
/// What one request in flight multiplies the latency by.
const REQUEST: u64 = COST / SLOW_US;
const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");
/// The error rate of a target whose every request fails.
const ALL_ERRORS: u64 = 1_024;
/// A request on a failing target costs this many times as much as on the best working one. The remaining requests show
/// when the target has recovered.
const FAILING_FACTOR: u64 = 4;
/// An affinity from here up names a target in its lowest byte. One hash in 2^40 does so by chance, which does no harm.
const NAMING: u64 = u64::MAX << 24;

/// The share of errors among about the last eight requests to a target, out of [`ALL_ERRORS`].
#[derive(Clone, Copy, Default)]
pub(super) struct ErrorRate(u64);

impl ErrorRate {
    pub(super) const fn note(&mut self, has_failed: bool) {
        self.0 = self.0 * 7 / 8 + if has_failed { ALL_ERRORS / 8 } else { 0 };
    }

    /// Whether most requests fail.
    pub(super) const fn is_failing(self) -> bool {
        self.0 > ALL_ERRORS / 2
    }
}

/// The inputs to the cost of a request.
pub(super) struct TargetLoad {
    /// This worker's requests in flight to the target.
    pub(crate) busy: usize,
    /// The average time to the response head; 0 if unknown.
    pub(super) latency_us: u64,
    pub(super) errors: ErrorRate,
    pub(super) weight: u32,
    /// See [`super::health::UpstreamTargets::slow_start_tenths`].
    pub(super) slow_start_tenths: u64,
}

/// The totals of the targets among which a request is balanced. The default stands for equal weights.
#[derive(Clone, Copy, Default)]
pub(super) struct ClassLoad {
    busy: u64,
    weight: u64,
    weight_max: u64,
}

impl ClassLoad {
    pub(super) fn of(targets: impl Iterator<Item = TargetLoad>) -> Self {
        targets.fold(Self::default(), |all, target| Self {
            busy: all.busy.saturating_add(target.busy as u64),
            weight: all.weight.saturating_add(target.weight.into()),
            weight_max: all.weight_max.max(target.weight.into()),
        })
    }

    /// How many more requests a target would have in flight with the largest weight, in units of [`REQUEST`].
    fn lacking(self, weight: u32) -> u64 {
        let lacking = self.weight_max.saturating_sub(weight.into()).saturating_mul(self.busy).saturating_mul(REQUEST);
        lacking.checked_div(self.weight).unwrap_or(0)
    }
}

impl TargetLoad {
    /// How far one request advances the target's turn. `peers` are the targets that could take the request instead.
    pub(super) fn cost(&self, balance: &Balance, class: ClassLoad, peers: impl Iterator<Item = Self>) -> u64 {
        let base = match balance {
            Balance::LeastBusy if self.errors.is_failing() => {
                let best = peers.filter(|peer| !peer.errors.is_failing()).map(|peer| peer.cost_of_success(class)).min();
                self.cost_of_success(class).max(best.unwrap_or(0).saturating_mul(FAILING_FACTOR))
            }
            Balance::LeastBusy => self.cost_of_success(class),
            Balance::RoundRobin | Balance::Hash(_) | Balance::Cookie(_) => COST,
        };
        base.saturating_mul(10) / (10 - self.slow_start_tenths.min(9)) / u64::from(self.weight.max(1))
    }

    /// The cost of the requests that it takes to get one successful response.
    fn cost_of_success(&self, class: ClassLoad) -> u64 {
        let busy = u64::try_from(self.busy).unwrap_or(u64::MAX).saturating_add(1);
        let load = busy.saturating_mul(REQUEST).saturating_add(class.lacking(self.weight));
        let cost = load.saturating_mul(SLOW_US.saturating_add(self.latency_us));
        if self.errors.0 == 0 {
            return cost;
        }
        cost.saturating_mul(ALL_ERRORS) / ALL_ERRORS.saturating_sub(self.errors.0).max(ALL_ERRORS / FAILING_FACTOR)
    }
}

/// Whether a response reports an error. Client errors count too: a target with a broken deployment may respond with 404
/// to everything. A gRPC call that fails at once has its status in the head.
pub(super) fn is_error<B>(response: &Response<B>) -> bool {
    response.status().as_u16() >= 400 || response.headers().get(GRPC_STATUS).is_some_and(|status| status != "0")
}

/// What a response says about its target. `None` if it blames the request.
pub(super) fn result_of<B>(response: &Response<B>) -> Option<TargetResult> {
    let of_call = || response.headers().get(GRPC_STATUS)?.to_str().ok()?.parse().ok();
    if response.status().is_server_error() || of_call().is_some_and(is_grpc_server_error) {
        return Some(TargetResult::Error);
    }
    (!is_error(response)).then_some(TargetResult::Success)
}

/// Whether a gRPC status corresponds to a 5xx: `UNKNOWN`, `DEADLINE_EXCEEDED`, `UNIMPLEMENTED`, `INTERNAL`, `UNAVAILABLE`
/// or `DATA_LOSS`.
pub(crate) const fn is_grpc_server_error(status: u8) -> bool {
    matches!(status, 2 | 4 | 12..=15)
}

/// A moving average over about the last eight responses. A fast failure does not lower it.
pub(super) fn average_latency(before_us: u64, latency_us: u64, has_failed: bool) -> u64 {
    match before_us {
        0 => latency_us.max(1),
        _ if has_failed && latency_us < before_us => before_us,
        _ => before_us - before_us / 8 + latency_us / 8,
    }
}

/// Hashes the value that requests are grouped by. The hash is the same on every node.
pub(crate) fn affinity(subject: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(subject);
    hasher.finish()
}

/// The affinity of a request that needs the target with this index. `hash` spreads such requests if that target fails.
pub(crate) fn naming(target: u8, hash: u64) -> u64 {
    NAMING | (hash << 8) | u64::from(target)
}

/// The target of an affinity from [`naming`].
pub(super) fn named(affinity: u64) -> Option<usize> {
    usize::try_from(affinity & 0xff).ok().filter(|_| affinity >= NAMING)
}

/// Scores a target for requests with this affinity; the highest score wins (rendezvous hashing, Thaler and Ravishankar,
/// 1998). If a target is removed, only its own requests move. A target with weight 3 gets the best of three hashes.
pub(super) fn suits(affinity: u64, target: &str, weight: u32) -> u64 {
    let chance = |number: u32| {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(affinity);
        hasher.write_u32(number);
        hasher.write(target.as_bytes());
        hasher.finish()
    };
    (0..weight.max(1)).map(chance).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `requests` each target gets, if they arrive every 100 µs and each takes the target's `latency_us`.
    fn shares(balance: &Balance, targets: &[(u32, u64)], requests: usize) -> Vec<usize> {
        shares_with_errors(balance, targets, requests, |_, _| false)
    }

    /// Like `shares`. A request fails at once if `fails` says so for its target and its number there.
    fn shares_with_errors(
        balance: &Balance,
        targets: &[(u32, u64)],
        requests: usize,
        fails: impl Fn(usize, usize) -> bool,
    ) -> Vec<usize> {
        let mut turns = vec![0; targets.len()];
        let mut ends: Vec<Vec<usize>> = vec![Vec::new(); targets.len()];
        let mut errors = vec![ErrorRate::default(); targets.len()];
        let mut counts = vec![0; targets.len()];
        for now in 0..requests {
            let next = (0..targets.len()).min_by_key(|index| turns[*index]).unwrap();
            ends.iter_mut().for_each(|ends| ends.retain(|end| *end > now));
            let load = |index: usize| {
                let (weight, latency_us) = targets[index];
                TargetLoad { busy: ends[index].len(), latency_us, errors: errors[index], weight, slow_start_tenths: 0 }
            };
            turns[next] +=
                load(next).cost(balance, ClassLoad::of((0..targets.len()).map(load)), (0..targets.len()).map(load));
            let has_failed = fails(next, counts[next]);
            errors[next].note(has_failed);
            if !has_failed {
                ends[next].push(now + usize::try_from(targets[next].1 / 100).unwrap());
            }
            counts[next] += 1;
        }
        counts
    }

    #[test]
    fn errors_earn_a_target_no_requests() {
        let least_busy = |targets: &[(u32, u64)], fails: fn(usize, usize) -> bool| {
            shares_with_errors(&Balance::LeastBusy, targets, 9_000, fails)
        };
        let (fast, slow) = ((1, 100), (1, 20_000));
        let one = least_busy(&[fast, slow, slow], |target, _| target == 0);
        assert!((500..1_200).contains(&one[0]), "{one:?}");
        let two = least_busy(&[fast, fast, slow], |target, _| target < 2);
        assert!(two[2] > 5_500, "{two:?}");
        let sometimes = least_busy(&[slow; 3], |target, number| target == 0 && number % 3 == 0);
        assert!(sometimes[0] <= 3_050, "{sometimes:?}");
        let recovered = least_busy(&[slow; 3], |target, number| target == 0 && number < 20);
        assert!(recovered[0] > 2_800, "{recovered:?}");
    }

    #[test]
    fn errors_on_all_targets_leave_the_shares_unchanged() {
        let all = shares_with_errors(&Balance::LeastBusy, &[(1, 50), (3, 50)], 4_000, |_, _| true);
        assert!(all[0].abs_diff(1_000) < 20, "{all:?}");
        let some = shares_with_errors(&Balance::LeastBusy, &[(1, 500), (1, 100_000)], 10_000, |_, at| at % 3 == 0);
        assert!(some[1] < 500, "{some:?}");
    }

    #[test]
    fn requests_follow_the_weights() {
        for balance in [Balance::RoundRobin, Balance::LeastBusy] {
            assert_eq!(shares(&balance, &[(1, 50), (3, 50)], 4_000), [1_000, 3_000], "{balance}");
        }
        assert_eq!(shares(&Balance::RoundRobin, &[(1, 50), (1, 50_000), (1, 50)], 3_000), [1_000; 3]);
    }

    #[test]
    fn weights_are_shares_at_every_concurrency() {
        for latency_us in [200, 400, 1_600, 20_000] {
            for (weight, expected) in [(5, 400..650), (25, 2_300..2_800)] {
                let counts = shares(&Balance::LeastBusy, &[(100 - weight, latency_us), (weight, latency_us)], 10_000);
                assert!(expected.contains(&counts[1]), "{latency_us} us: {counts:?}");
            }
        }
        let slow = shares(&Balance::LeastBusy, &[(95, 100_000), (5, 500)], 10_000);
        assert!(slow[1] > 5_000, "{slow:?}");
    }

    #[test]
    fn a_slow_target_gets_few_requests_but_is_not_starved() {
        let counts = shares(&Balance::LeastBusy, &[(1, 500), (1, 100_000)], 10_000);
        assert!((10..500).contains(&counts[1]), "{counts:?}");
    }

    #[test]
    fn a_target_that_fails_fast_does_not_look_quick() {
        assert_eq!(average_latency(8_000, 80, true), 8_000);
        assert_eq!(average_latency(8_000, 80, false), 7_010);
        assert_eq!(average_latency(0, 80, true), 80);
    }

    #[test]
    fn only_errors_of_the_server_count_against_a_target() {
        for (status, of_call, expected) in [
            (200, None, Some(TargetResult::Success)),
            (302, None, Some(TargetResult::Success)),
            (429, None, None),
            (500, None, Some(TargetResult::Error)),
            (200, Some("0"), Some(TargetResult::Success)),
            (200, Some("5"), None),
            (200, Some("14"), Some(TargetResult::Error)),
        ] {
            let mut response = Response::builder().status(status);
            if let Some(of_call) = of_call {
                response = response.header(GRPC_STATUS, of_call);
            }
            assert_eq!(result_of(&response.body(()).unwrap()), expected, "{status} {of_call:?}");
        }
    }

    #[test]
    fn removing_a_target_remaps_only_its_own_requests() {
        let all = [("http://a", 1), ("http://b", 1), ("http://c", 2)];
        let best = |affinity: u64, targets: &[(&'static str, u32)]| {
            targets.iter().max_by_key(|(target, weight)| suits(affinity, target, *weight)).unwrap().0
        };
        let mut counts = [0; 3];
        for number in 0..4_000_u64 {
            let affinity = affinity(&number.to_le_bytes());
            let taken = best(affinity, &all);
            counts[all.iter().position(|(target, _)| *target == taken).unwrap()] += 1;
            if taken != "http://b" {
                assert_eq!(best(affinity, &[all[0], all[2]]), taken);
            }
        }
        assert!((900..1_100).contains(&counts[0]) && (1_850..2_150).contains(&counts[2]), "{counts:?}");
    }
}
