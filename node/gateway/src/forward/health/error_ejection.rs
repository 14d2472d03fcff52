//! Shares an upstream's [`ErrorComparison`] among the workers, and reports its decisions. While no target fails, a request
//! only reads two flags.
//!
//! Such an ejection is not part of a target's rank: the target can be reached, so it keeps the requests that need it.

use super::{
    TargetRank, UpstreamTargets,
    comparison::{ErrorComparison, TargetResult},
};
use parking_lot::Mutex;
use reasons::Reason;
use resources::{
    compile::{CompiledTarget, CompiledUpstream},
    document::Balance,
};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The comparison, and copies of what requests ask it. The copies are written under its lock.
pub(super) struct ErrorEjections {
    comparison: Mutex<ErrorComparison>,
    has_streaks: AtomicBool,
    has_ejected: AtomicBool,
    /// One entry per target. Empty if a hash or a cookie places all requests.
    ejected: Vec<AtomicBool>,
}

impl ErrorEjections {
    /// Targets keep their streaks and ejections from `before`.
    pub(super) fn new(upstream: &CompiledUpstream, before: Option<&UpstreamTargets>) -> Self {
        let targets: &[CompiledTarget] = match upstream.balance {
            Balance::LeastBusy | Balance::RoundRobin => &upstream.targets,
            Balance::Hash(_) | Balance::Cookie(_) => &[],
        };
        let former = |target: &CompiledTarget| before?.upstream.targets.iter().position(|it| it.text == target.text);
        let changes = targets.iter().map(|target| (target.tier, former(target)));
        let comparison = match before {
            Some(before) => before.errors.comparison.lock().changed(changes),
            None => ErrorComparison::default().changed(changes),
        };
        let new = Self {
            comparison: Mutex::new(comparison),
            has_streaks: AtomicBool::new(false),
            has_ejected: AtomicBool::new(false),
            ejected: targets.iter().map(|_| AtomicBool::new(false)).collect(),
        };
        new.copy_from(&new.comparison.lock());
        new
    }

    /// When a target's present ejection began.
    pub(super) fn since(&self, target: usize) -> Option<u64> {
        self.comparison.lock().ejected_since(target)
    }

    fn copy_from(&self, comparison: &ErrorComparison) {
        for (index, is_ejected) in self.ejected.iter().enumerate() {
            is_ejected.store(comparison.ejected_since(index).is_some(), Relaxed);
        }
        self.has_ejected.store(self.ejected.iter().any(|is_ejected| is_ejected.load(Relaxed)), Relaxed);
        self.has_streaks.store(comparison.has_streaks(), Relaxed);
    }
}

impl UpstreamTargets {
    /// Whether successes must be [compared](Self::compare) too, because the last response of some target was an error.
    #[inline]
    pub(in crate::forward) fn wants_successes(&self) -> bool {
        self.errors.has_streaks.load(Relaxed)
    }

    #[inline]
    pub(in crate::forward) fn has_ejected_for_errors(&self) -> bool {
        self.errors.has_ejected.load(Relaxed)
    }

    pub(in crate::forward) fn is_ejected_for_errors(&self, target: usize) -> bool {
        self.errors.ejected.get(target).is_some_and(|is_ejected| is_ejected.load(Relaxed))
    }

    /// Compares the result of a request that the balancer has placed with those of the other targets.
    pub(in crate::forward) fn compare(&self, target: usize, result: TargetResult, now_us: u64) {
        let mut comparison = self.errors.comparison.lock();
        if !comparison.note(target, result, now_us, |peer| self.rank(peer) == TargetRank::Healthy) {
            self.errors.has_streaks.store(comparison.has_streaks(), Relaxed);
            return;
        }
        self.errors.copy_from(&comparison);
        drop(comparison);
        self.log_ejection(target, Reason::ErrorResponses);
    }

    /// Ends the ejections that are over, and updates the metric. [`Self::compare`] leaves the metric alone, because a late
    /// response can belong to targets that have been replaced.
    pub(crate) fn review_errors(&self, now_us: u64) {
        if !self.wants_successes() && !self.has_ejected_for_errors() {
            return;
        }
        let mut comparison = self.errors.comparison.lock();
        let returned = comparison.review(now_us);
        self.errors.copy_from(&comparison);
        drop(comparison);
        for target in returned {
            if let Some(health) = self.targets.get(target) {
                self.note_return(health, target, now_us);
            }
        }
        self.count();
    }
}
