//! What a slot must still tell the cluster. A report stays here until a request that carried it is answered.

mod uses;

use super::{Holding, RefreshSettings, SlotState};
use machine::bucket::{AllowanceId, BucketReport};
use std::sync::{Arc, atomic::Ordering};
use uses::PendingUses;

/// The reports of one slot that are not acknowledged, apart from the spending of its open allowances.
#[derive(Debug, Default)]
pub(super) struct PendingReports {
    /// Closed allowances with their spent tokens.
    closes: Vec<(AllowanceId, u64)>,
    /// Locally closed allowances from which calls in flight still have tokens reserved.
    in_flight: Vec<InFlight>,
    /// The closes are urgent: unless they are reported soon, their tokens count as spent.
    hurries: bool,
    uses: Option<Box<PendingUses>>,
}

/// A closed allowance from which calls in flight still have tokens reserved.
#[derive(Debug)]
struct InFlight {
    holding: Arc<Holding>,
    /// Tokens that were spent or reserved when the allowance was closed.
    gone: u64,
    /// Whether the cluster has acknowledged the hold.
    is_known: bool,
    /// The tokens that the last acknowledged hold has kept, or else `gone`.
    known_kept: u64,
    /// Whether the close also waits for workers that have taken tokens and may still put them back.
    is_exact: bool,
    /// Whether the close also waits until its spending is acknowledged: see [`SlotState::is_ending`].
    is_ending: bool,
    /// A time at which spending it had stopped.
    stopped_us: Option<u64>,
}

impl InFlight {
    /// Whether some of its tokens may still be returned.
    fn is_open(&self) -> bool {
        let is_taken = self.is_exact && self.holding.spent() < self.kept();
        self.holding.is_reserved() || is_taken || (self.is_ending && self.holding.unreported() > 0)
    }

    /// Tokens that are spent or reserved.
    fn kept(&self) -> u64 {
        self.gone.saturating_sub(self.holding.returned())
    }
}

impl PendingReports {
    pub(super) const fn hurry(&mut self) {
        self.hurries = true;
    }

    /// Reports again what calls in flight keep.
    pub(super) fn repeat_holds(&mut self) {
        self.in_flight.iter_mut().for_each(|closed| closed.is_known = false);
    }

    pub(super) const fn hurries(&self) -> bool {
        self.hurries
    }

    pub(super) fn is_empty(&self) -> bool {
        self.closes.is_empty() && self.in_flight.is_empty() && self.uses.as_ref().is_none_or(|uses| uses.is_empty())
    }

    pub(super) const fn has_closes(&self) -> bool {
        !self.closes.is_empty()
    }

    pub(super) const fn awaits_calls(&self) -> bool {
        !self.in_flight.is_empty()
    }
}

impl SlotState {
    /// Queues the close of an allowance or share that no worker can spend.
    pub(in crate::local_tokens) fn queue_close(&mut self, id: AllowanceId, spent: u64) {
        self.pending.closes.push((id, spent));
    }

    /// Whether the close of an allowance or share is queued, or waits for calls in flight.
    pub(in crate::local_tokens) fn is_closing(&self, id: AllowanceId) -> bool {
        self.pending.closes.iter().any(|(closed, _)| *closed == id)
            || self.pending.in_flight.iter().any(|it| it.holding.allowance == id)
    }

    /// Makes a holding unspendable and queues its close. Returns the tokens that were spent or reserved.
    pub(super) fn close_holding(&mut self, holding: Arc<Holding>) -> u64 {
        let gone = holding.close();
        if let Some(quota) = &mut self.quota {
            quota.note_close(holding.spent());
        }
        self.count_returned(holding.granted.saturating_sub(gone));
        let (is_exact, is_ending) = (self.is_quota(), self.is_ending(&holding));
        let closed =
            InFlight { holding, gone, is_known: false, known_kept: gone, is_exact, is_ending, stopped_us: None };
        if closed.is_open() {
            self.pending.in_flight.push(closed);
            self.pending.hurries = true;
        } else {
            // The last call may have settled since the close. Its unused tokens are not spent.
            self.finish(&closed);
        }
        gone
    }

    /// Tokens reserved by calls in flight.
    pub(in crate::local_tokens) fn reserved(&self) -> u64 {
        let kept: u64 = self.pending.in_flight.iter().map(|it| it.holding.reserved()).sum();
        self.slot.reserved().saturating_add(kept)
    }

    /// Queues the final close of allowances kept for calls in flight: those whose calls have all ended, or `all` of
    /// them.
    pub(in crate::local_tokens) fn end_in_flight(&mut self, all: bool) {
        let mut returned: u64 = 0;
        for ended in self.pending.in_flight.extract_if(.., |it| all || !it.is_open()).collect::<Vec<InFlight>>() {
            self.finish(&ended);
            returned = returned.saturating_add(ended.holding.returned());
        }
        self.count_returned(returned);
    }

    /// Whether the slot's spending must be reported now: to get more tokens, or because unreported spending would delay
    /// the refill of a small bucket.
    pub(in crate::local_tokens) fn is_due(&self, now_us: u64, pace: RefreshSettings) -> bool {
        let unreported = self.unreported();
        let late = self.requests.is_renewal_due(now_us, pace);
        self.must_report_closes()
            || self.has_quota_news()
            || (late && !(self.pending.closes.is_empty() && self.pending.in_flight.is_empty()))
            || (unreported > 0 && (unreported >= self.much() || late))
    }

    fn has_quota_news(&self) -> bool {
        self.quota.as_ref().is_some_and(|quota| quota.has_news()) || self.has_use_news()
    }

    /// Whether closes must be reported at once, because other nodes are waiting or no renewal will follow. Otherwise
    /// they go with the next renewal.
    pub(super) fn must_report_closes(&self) -> bool {
        self.has_unreported_closes()
            && (self.requests.is_tight() || self.pending.hurries || self.slot.holdings.load().is_empty())
    }

    /// Whether there is a close, a hold or a finished call that the cluster does not know of yet.
    fn has_unreported_closes(&self) -> bool {
        let is_news = |it: &InFlight| !it.is_known || !it.is_open();
        !self.pending.closes.is_empty() || self.pending.in_flight.iter().any(is_news)
    }

    /// Whether calls have returned tokens to a closed allowance since its last report.
    pub(in crate::local_tokens) fn has_unreported_returns(&self) -> bool {
        self.pending.in_flight.iter().any(|it| it.kept() < it.known_kept)
    }

    pub(super) fn unreported(&self) -> u64 {
        self.slot.holdings.load().iter().map(|holding| holding.unreported()).fold(0, u64::saturating_add)
    }

    /// The unreported spending that triggers an immediate report, because other nodes may be waiting for its refill.
    pub(super) fn much(&self) -> u64 {
        let burst = self.slot.burst.load(Ordering::Relaxed);
        if self.requests.is_tight() { burst / 16 } else { burst / 4 }.max(1)
    }

    /// The slot's pending reports, closes first. They are cumulative, and repeated until answered.
    pub(in crate::local_tokens) fn reports(&mut self, now_us: u64) -> Vec<BucketReport> {
        // Close used-up allowances now instead of waiting for their expiry.
        self.close(|holding| holding.spent() >= holding.granted);
        // Before a top-up, a remainder that is too small for a request goes back too.
        let least = if self.is_top_up_due(now_us) { self.demand.request_cost().max(1) } else { 1 };
        self.close_standing(|holding| holding.granted.saturating_sub(holding.spent()) < least);
        self.note_stops(now_us);
        self.end_in_flight(false);
        let in_flight = self.pending.in_flight.iter().flat_map(|it| {
            let (allowance, spent) = (it.holding.allowance, it.holding.spent());
            [BucketReport::Used { allowance, spent }, BucketReport::Held { allowance, kept: it.kept() }]
        });
        let closed = self
            .pending
            .closes
            .iter()
            .map(|(allowance, spent)| BucketReport::Closed { allowance: *allowance, spent: *spent });
        let open = self.slot.holdings.load_full();
        let standing = self.slot.standing.load_full();
        let open = open
            .iter()
            .chain(standing.iter())
            .filter(|holding| holding.deadline_us > now_us && holding.unreported() > 0)
            .map(|holding| BucketReport::Used { allowance: holding.allowance, spent: holding.report() });
        let of_quota = self.quota.iter().flat_map(|quota| quota.reports());
        let spending: Vec<BucketReport> = closed.chain(of_quota).chain(in_flight).chain(open).collect();
        let first = self.use_reports(&spending, now_us);
        if first.is_empty() { spending } else { [first, spending].concat() }
    }

    pub(in crate::local_tokens) fn was_reported(&mut self, report: &BucketReport) {
        if let Some(quota) = &mut self.quota {
            quota.was_reported(report);
        }
        self.use_was_reported(*report);
        match *report {
            BucketReport::Used { allowance, spent } => {
                let (holdings, standing) = (self.slot.holdings.load(), self.slot.standing.load());
                let closed = self.pending.in_flight.iter().map(|it| &it.holding);
                if let Some(holding) =
                    holdings.iter().chain(standing.iter()).chain(closed).find(|it| it.allowance == allowance)
                {
                    holding.reported.fetch_max(spent, Ordering::Relaxed);
                }
                return;
            }
            BucketReport::Closed { allowance, .. } => self.pending.closes.retain(|(closed, _)| *closed != allowance),
            BucketReport::Held { allowance, kept } => {
                let held = self.pending.in_flight.iter_mut().filter(|it| it.holding.allowance == allowance);
                held.for_each(|it| (it.is_known, it.known_kept) = (true, kept));
            }
            BucketReport::NoShare => self.plan_disowning(None),
            BucketReport::Quota(_)
            | BucketReport::Plan(_)
            | BucketReport::Use(_)
            | BucketReport::Stopped { .. }
            | BucketReport::Crowd(_)
            | BucketReport::Places(_) => {
                return;
            }
        }
        self.pending.hurries &= self.has_unreported_closes();
    }
}
