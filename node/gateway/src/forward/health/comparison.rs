//! Decides which targets are ejected for their errors, as a pure function of the responses and the time.
//!
//! A caller can provoke errors on every target, so a count of errors proves nothing. What counts is a *streak*: errors of
//! one target without a success in between. Suppose that a fifth of all responses since the streak began were errors. If
//! the requests were at fault, each request to this target would fail with that chance, and 13 in a row less than once in
//! a billion times. So the target is at fault. If nearly all responses were errors, no streak is long enough.
//!
//! This holds only if the choice of a target does not depend on the request. So requests that the caller can aim must not
//! be noted here, and [`scattered`] keeps the balancer out of step with a caller's rhythm.

#[cfg(test)]
mod tests;

use std::hash::{DefaultHasher, Hasher};

/// A streak ejects its target if the upstream's share of errors explains it less often than this.
const CHANCE_MAX: f64 = 1e-9;
/// A shorter streak ejects no target, however rare errors are.
const STREAK_MIN: u32 = 5;
/// A streak ends after this many successes of others without a further error. Its target gets no requests, and every
/// response takes a lock while any streak lasts.
const STALE_SUCCESSES: u64 = 10_000;
/// The length of a first ejection. It doubles with each further one.
const EJECTION_MIN_US: u64 = 10_000_000;
/// The maximum length of an ejection. A target that has worked this long since its last one starts over.
const EJECTION_MAX_US: u64 = 300_000_000;

/// What a response says about its target. A client error says nothing, and is not noted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TargetResult {
    Success,
    Error,
}

/// The errors of one upstream's targets, as one node sees them.
#[derive(Default)]
pub(super) struct ErrorComparison {
    targets: Vec<ComparedTarget>,
    totals: ResultTotals,
}

#[derive(Clone, Copy, Default)]
struct ComparedTarget {
    /// Only targets of the same tier stand in for each other, so errors cause no failover to a backup target.
    tier: usize,
    state: ErrorState,
    /// Ejections since the target last started over.
    ejections: u32,
    returned_us: u64,
}

#[derive(Clone, Copy, Default)]
enum ErrorState {
    #[default]
    Serving,
    Failing(ErrorStreak),
    Ejected {
        since_us: u64,
        until_us: u64,
    },
}

#[derive(Clone, Copy)]
struct ErrorStreak {
    length: u32,
    /// The totals before its first error.
    before: ResultTotals,
    /// The total of successes at its last error.
    successes_at_last: u64,
}

/// The results of all targets. Only differences within a streak are used, so other successes need not be noted.
#[derive(Clone, Copy, Default)]
struct ResultTotals {
    successes: u64,
    errors: u64,
}

impl ErrorComparison {
    /// The comparison after a change of the upstream. Each target has its tier, and its former index unless it is new.
    pub(super) fn changed(&self, targets: impl Iterator<Item = (usize, Option<usize>)>) -> Self {
        let known = |index: Option<usize>| index.and_then(|index| self.targets.get(index)).copied().unwrap_or_default();
        let targets = targets.map(|(tier, index)| ComparedTarget { tier, ..known(index) }).collect();
        let mut changed = Self { targets, totals: self.totals };
        // The targets that stood in for an ejected one may be gone.
        for index in 0..changed.targets.len() {
            let (ejected, all) = changed.count_tier_of(index, |_| true);
            if let Some(target) = changed.targets.get_mut(index).filter(|it| it.is_ejected() && ejected * 2 > all) {
                target.state = ErrorState::Serving;
            }
        }
        changed
    }

    /// Notes a response, and returns whether it ejects its target. `is_usable` says whether a target can be reached and
    /// passes its health check.
    pub(super) fn note(
        &mut self,
        index: usize,
        result: TargetResult,
        now_us: u64,
        is_usable: impl Fn(usize) -> bool,
    ) -> bool {
        let Some(target) = self.targets.get_mut(index).filter(|target| !target.is_ejected()) else { return false };
        if result == TargetResult::Success {
            self.totals.successes += 1;
            target.state = ErrorState::Serving;
            return false;
        }
        let streak = target.extend_streak(self.totals, now_us);
        self.totals.errors += 1;
        if !streak.blames_target(self.totals) {
            return false;
        }
        let (ejected, all) = self.count_tier_of(index, is_usable);
        let target = self.targets.get_mut(index).filter(|_| (ejected + 1) * 2 <= all);
        target.map(|target| target.eject(now_us)).is_some()
    }

    /// Ends stale streaks and the ejections that are over. Returns the targets that are back.
    pub(super) fn review(&mut self, now_us: u64) -> Vec<usize> {
        let mut returned = Vec::new();
        for (index, target) in self.targets.iter_mut().enumerate() {
            match target.state {
                ErrorState::Failing(streak) if self.totals.successes - streak.successes_at_last >= STALE_SUCCESSES => {
                    target.state = ErrorState::Serving;
                }
                ErrorState::Ejected { until_us, .. } if until_us <= now_us => {
                    target.state = ErrorState::Serving;
                    target.returned_us = now_us;
                    returned.push(index);
                }
                _ => {}
            }
        }
        returned
    }

    /// Whether any target has a streak. Otherwise a success changes nothing.
    pub(super) fn has_streaks(&self) -> bool {
        self.targets.iter().any(|target| matches!(target.state, ErrorState::Failing(_)))
    }

    /// When a target's present ejection began.
    pub(super) fn ejected_since(&self, index: usize) -> Option<u64> {
        match self.targets.get(index)?.state {
            ErrorState::Ejected { since_us, .. } => Some(since_us),
            ErrorState::Serving | ErrorState::Failing(_) => None,
        }
    }

    /// How many of the usable targets in a target's tier are ejected, and how many there are.
    fn count_tier_of(&self, index: usize, is_usable: impl Fn(usize) -> bool) -> (usize, usize) {
        let tier = self.targets.get(index).map(|target| target.tier);
        let peers = self.targets.iter().enumerate().filter(|(peer, it)| Some(it.tier) == tier && is_usable(*peer));
        peers.fold((0, 0), |(ejected, all), (_, peer)| (ejected + usize::from(peer.is_ejected()), all + 1))
    }
}

impl ComparedTarget {
    const fn is_ejected(&self) -> bool {
        matches!(self.state, ErrorState::Ejected { .. })
    }

    /// `totals` do not include this error yet.
    fn extend_streak(&mut self, totals: ResultTotals, now_us: u64) -> ErrorStreak {
        let (length, before) = match self.state {
            ErrorState::Failing(streak) => (streak.length.saturating_add(1), streak.before),
            _ => (1, totals),
        };
        if length == 1 && now_us.saturating_sub(self.returned_us) >= EJECTION_MAX_US {
            self.ejections = 0;
        }
        let streak = ErrorStreak { length, before, successes_at_last: totals.successes };
        self.state = ErrorState::Failing(streak);
        streak
    }

    fn eject(&mut self, now_us: u64) {
        let length_us = EJECTION_MIN_US.saturating_mul(2_u64.saturating_pow(self.ejections)).min(EJECTION_MAX_US);
        self.ejections = self.ejections.saturating_add(1);
        self.state = ErrorState::Ejected { since_us: now_us, until_us: now_us.saturating_add(length_us) };
    }
}

impl ErrorStreak {
    /// Whether the share of errors among all results since this began is too small to explain it.
    fn blames_target(self, totals: ResultTotals) -> bool {
        let errors = (totals.errors - self.before.errors) as f64;
        let successes = (totals.successes - self.before.successes) as f64;
        self.length >= STREAK_MIN && (errors / (errors + successes)).powf(self.length.into()) < CHANCE_MAX
    }
}

/// A target's turn after an error, moved by up to one request's `cost` in either direction. Its share stays the same on
/// average. Otherwise a caller whose every second request fails would always meet the same one of two targets.
pub(crate) fn scattered(turn: u64, cost: u64, seed: u64) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write_u64(seed);
    let shift = hasher.finish().checked_rem(cost.saturating_mul(2)).unwrap_or(0);
    turn.saturating_add(shift).saturating_sub(cost)
}
