//! A quota's share *rests* while it has nothing to report and nothing to resize. The refresher then does not check it
//! until it is due to be closed. A light caller's share rests nearly all the time, so its cost follows the caller's
//! requests and not the minutes for which the node keeps the share.

use super::Slot;
use std::sync::atomic::Ordering;

impl Slot {
    /// Called by the worker that leaves fewer tokens than `low`.
    #[cold]
    pub(super) fn fell_to(&self, left: u64) {
        self.end_rest();
        if left < self.low.load(Ordering::Relaxed) && self.low.swap(0, Ordering::Relaxed) > 0 {
            self.request_check();
        }
    }

    /// Lets a quota's share rest, if the cluster has acknowledged all tokens that it lacks. The first
    /// worker that takes from it then schedules the next report, so the refresher need not look for spending.
    ///
    /// INVARIANT: no take goes unnoticed (`a_take_that_races_with_the_start_of_a_rest_is_noticed`). A worker takes and
    /// then reads `low`; this writes `low` and then reads the level. All four are sequentially consistent.
    pub(super) fn begin_rest(&self, low: u64) {
        let standing = self.standing.load();
        let is_reported = || standing.iter().all(|holding| holding.is_fully_reported());
        if low > 0 && is_reported() {
            let level = standing.iter().map(|it| it.granted.saturating_sub(it.reported.load(Ordering::Relaxed))).sum();
            self.resting_low.store(low, Ordering::SeqCst);
            self.low.store(level, Ordering::SeqCst);
            // A worker that saw an earlier `low` may have ended the rest between the two stores.
            if !is_reported() || !self.is_resting() {
                self.end_rest();
                self.low.store(low, Ordering::Relaxed);
            }
        }
    }

    pub(super) fn is_resting(&self) -> bool {
        self.resting_low.load(Ordering::SeqCst) > 0
    }

    /// Ends a rest, and has the slot checked with the next reports.
    pub(super) fn end_rest(&self) {
        let low = if self.is_resting() { self.resting_low.swap(0, Ordering::SeqCst) } else { 0 };
        if let Some(requests) = self.check_requests.get().filter(|_| low > 0) {
            self.low.store(low, Ordering::Relaxed);
            requests.add_to_reports(self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        lease::Lease,
        local_tokens::{admit, quotas::CheckRequests, slot::Holding},
    };
    use machine::{Name, allowance::BucketId};
    use std::sync::{Arc, atomic::AtomicUsize};

    #[test]
    fn a_take_that_races_with_the_start_of_a_rest_is_noticed() {
        let id = BucketId { limit: Name::new("plan").unwrap(), subject: Arc::default() };
        let (lease, requests) = (Arc::new(Lease::until(u64::MAX)), Arc::<CheckRequests>::default());
        let slot = |number| {
            let slot = Arc::new(Slot::new(number, id.clone(), 1_000, Arc::clone(&lease)));
            slot.standing.store(Arc::new(vec![Arc::new(Holding::new(Arc::downgrade(&slot), number, 32, 0, 9))]));
            slot.check_requests.get_or_init(|| Arc::clone(&requests));
            [(slot, 1)]
        };
        let (slots, current) = (Vec::from_iter((0..20_000).map(slot)), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while let Some([(slot, _)]) = slots.get(current.load(Ordering::Relaxed)) {
                    if !slot.is_resting() {
                        slot.begin_rest(16);
                    }
                }
            });
            for parts in &slots {
                // A varying delay, so that the take comes before, during and after the start.
                (0..parts[0].0.number % 64).for_each(|_| std::hint::spin_loop());
                admit(parts, 1);
                current.fetch_add(1, Ordering::Relaxed);
            }
        });
        assert_eq!(slots.iter().filter(|[(slot, _)]| slot.is_resting()).count(), 0);
    }
}
