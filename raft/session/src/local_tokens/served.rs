//! Use that differs from the tokens spent, for the cluster's usage ledger. Nearly every request costs exactly its
//! tokens, and needs nothing of this.
//!
//! INVARIANT: a worker counts an exception before it counts the spending, and the refresher reads them in the opposite
//! order. A report therefore never shows more measured use than there was (`chaos/sim/tests/ledger.rs`).

use super::Slot;
use machine::{
    Wall,
    bucket::{AllowanceId, UNCOVERED_TOKENS_MAX, UseReport},
};
use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicU64, Ordering},
};

/// The highest cost of one call that is booked. Sums of such costs cannot overflow.
const COST_MAX: u64 = 1_000_000_000_000_000;
/// Minutes of unreported use that a slot tells apart: a day. Later use joins the last of them.
const MINUTES_MAX: usize = 1_440;

/// What one allowance's spent tokens do not say about the requests that it has admitted.
#[derive(Debug, Default)]
pub(super) struct UseExceptions {
    /// What its calls cost beyond their reservations.
    overrun: AtomicU64,
    /// What its calls were charged without reporting a cost.
    estimated: AtomicU64,
    /// Its tokens that have paid for overruns, its own or others'.
    paid: AtomicU64,
}

/// Use beyond a shadow quota that is not in a report yet.
#[derive(Debug, Default)]
pub(super) struct UncoveredUse {
    /// Each sum has the time of its first request. It ends with its minute, or at a change of terms.
    minutes: Mutex<Vec<(Wall, u64)>>,
    /// The time of the state in which the subject's terms last changed.
    changed_ms: AtomicU64,
}

impl UseExceptions {
    /// Counts a call that reserved `tokens`.
    #[cold]
    pub(super) fn count(&self, tokens: u64, cost: u64, is_estimate: bool) {
        let add = |to: &AtomicU64, more: u64| {
            let _: Result<_, _> =
                to.try_update(Ordering::AcqRel, Ordering::Acquire, |it| Some(it.saturating_add(more)));
        };
        let cost = cost.min(COST_MAX);
        add(&self.estimated, if is_estimate { cost } else { 0 });
        add(&self.overrun, cost.saturating_sub(tokens));
    }

    pub(super) fn are_none(&self) -> bool {
        [&self.overrun, &self.estimated, &self.paid].iter().all(|tokens| tokens.load(Ordering::Acquire) == 0)
    }

    pub(super) fn count_paid(&self, tokens: u64) {
        self.paid.fetch_add(tokens, Ordering::AcqRel);
    }

    /// The reports that must precede one of `spent` tokens, which was read before this call. `abandoned` tokens are
    /// reported as spent although their calls have not ended.
    pub(super) fn reports(
        &self,
        allowance: AllowanceId,
        spent: u64,
        abandoned: u64,
    ) -> impl Iterator<Item = UseReport> + use<> {
        let overrun = self.overrun.load(Ordering::Acquire);
        let (paid, estimated) = (self.paid.load(Ordering::Acquire), self.estimated.load(Ordering::Acquire));
        let used = spent.saturating_add(overrun).saturating_sub(paid).saturating_sub(estimated);
        let tokens = estimated.saturating_add(abandoned);
        let served = (overrun > 0 || paid > 0 || tokens > 0).then_some(UseReport::Served { allowance, used });
        served.into_iter().chain((tokens > 0).then_some(UseReport::Estimated { allowance, tokens }))
    }
}

impl Slot {
    /// Counts a request that a shadow quota had no tokens for. `at` is when it was admitted.
    pub fn count_uncovered(&self, tokens: u64, at: Wall) {
        let (mut minutes, changed_ms) = (self.uncovered.minutes(), self.uncovered.changed_ms.load(Ordering::Relaxed));
        let part = |at: Wall| (at.0 / 60_000, at.0 < changed_ms);
        let (was_empty, is_full) = (minutes.is_empty(), minutes.len() >= MINUTES_MAX);
        match minutes.last_mut().filter(|(last, _)| part(*last) == part(at) || is_full) {
            Some((_, sum)) => *sum = sum.saturating_add(tokens),
            None => minutes.push((at, tokens)),
        }
        drop(minutes);
        if was_empty {
            self.request_check();
        }
    }
}

impl UncoveredUse {
    /// Keeps the use before a change of terms apart from later use, because the change may have ended a period.
    pub(super) fn divide(&self, at: Wall) {
        self.changed_ms.store(at.0, Ordering::Relaxed);
    }

    /// Takes the use of the oldest minute, as far as one report holds it. Returns its time and its tokens.
    pub(super) fn take(&self) -> Option<(Wall, u64)> {
        let mut minutes = self.minutes();
        let (at, left) = minutes.first_mut()?;
        let (at, tokens) = (*at, (*left).min(UNCOVERED_TOKENS_MAX));
        *left -= tokens;
        if *left == 0 {
            minutes.remove(0);
        }
        Some((at, tokens))
    }

    pub(super) fn len(&self) -> usize {
        self.minutes().len()
    }

    fn minutes(&self) -> MutexGuard<'_, Vec<(Wall, u64)>> {
        self.minutes.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
