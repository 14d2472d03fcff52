//! What a slot tells the cluster for its usage ledger, beside the tokens spent.

use super::{Holding, InFlight, SlotState};
use machine::bucket::{AllowanceId, BucketReport, UNCOVERED_TOKENS_MAX, UseReport};

/// A report on a share that is this close to its deadline may arrive in the next window, after an election.
const ENDING_US: u64 = 3_000_000;
/// The shortest interval between two reports of use beyond a shadow quota, unless the first one was full.
const UNCOVERED_US: u64 = 1_000_000;

/// The reports that are not acknowledged yet.
#[derive(Debug, Default)]
pub(super) struct PendingUses {
    /// The final figures of closed allowances, and at most one [`UseReport::UncoveredAt`].
    reports: Vec<UseReport>,
    /// The closed shares that have ended with their window, and when spending them had stopped.
    stops: Vec<(AllowanceId, u64)>,
    /// When the next [`UseReport::UncoveredAt`] is due.
    uncovered_us: u64,
}

impl PendingUses {
    pub(super) const fn is_empty(&self) -> bool {
        self.reports.is_empty() && self.stops.is_empty()
    }
}

impl SlotState {
    /// Whether a closed share is one whose window is about to end.
    ///
    /// If its close arrives after an election, the cluster cannot tell in which window its tokens were spent. The
    /// holder says how long ago it stopped, which helps only in a request that arrives promptly. So the close waits
    /// until the cluster has answered the share's last report.
    pub(super) fn is_ending(&self, holding: &Holding) -> bool {
        let is_near = holding.deadline_us.saturating_sub(ENDING_US) <= self.checked_us;
        holding.standing.is_some() && is_near
    }

    /// Notes when spending the closed allowances had stopped, and which of them are ending by now.
    pub(super) fn note_stops(&mut self, now_us: u64) {
        let mut in_flight = std::mem::take(&mut self.pending.in_flight);
        for closed in &mut in_flight {
            closed.stopped_us.get_or_insert(now_us.min(closed.holding.deadline_us));
            closed.is_ending = self.is_ending(&closed.holding);
        }
        self.pending.in_flight = in_flight;
    }

    /// Queues the close of an allowance, after what the usage ledger must know first.
    pub(super) fn finish(&mut self, closed: &InFlight) {
        let (holding, kept) = (&closed.holding, closed.kept());
        let spent = holding.spent();
        // Even for a rate: the node may not know yet that the limit has become a quota.
        let mut reports = holding.exceptions.reports(holding.allowance, spent, kept.saturating_sub(spent)).peekable();
        // Without a time of its own, the share had stopped by its deadline.
        let stopped_us = (closed.is_ending && spent > 0).then(|| closed.stopped_us.unwrap_or(holding.deadline_us));
        if reports.peek().is_some() || stopped_us.is_some() {
            let uses = self.pending.uses.get_or_insert_default();
            uses.reports.extend(reports);
            uses.stops.extend(stopped_us.map(|stopped_us| (holding.allowance, stopped_us)));
        }
        self.pending.closes.push((holding.allowance, kept));
    }

    /// Turns use beyond a shadow quota into a report. `number` must exceed that of every acknowledged one.
    pub(in crate::local_tokens) fn report_uncovered(&mut self, number: u64, now_us: u64) {
        if self.next_uncovered_us().is_none_or(|due_us| now_us < due_us) {
            return;
        }
        let taken = self.slot.uncovered.take();
        let uses = self.pending.uses.get_or_insert_default();
        uses.reports.extend(taken.map(|(at, tokens)| UseReport::UncoveredAt { number, at, tokens }));
        let is_full = matches!(taken, Some((_, UNCOVERED_TOKENS_MAX)));
        uses.uncovered_us = if is_full { now_us } else { now_us.saturating_add(UNCOVERED_US) };
    }

    /// When more such use can be reported; `None` if there is none, or the last report is not acknowledged.
    pub(in crate::local_tokens) fn next_uncovered_us(&self) -> Option<u64> {
        self.slot.check_requests.get()?;
        let (minutes, uses) = (self.slot.uncovered.len(), self.pending.uses.as_ref());
        (minutes > 0 && !self.has_use_news()).then(|| uses.filter(|_| minutes == 1).map_or(0, |uses| uses.uncovered_us))
    }

    pub(in crate::local_tokens) fn has_use_news(&self) -> bool {
        let is_uncovered = |it: &UseReport| matches!(it, UseReport::UncoveredAt { .. });
        self.pending.uses.as_ref().is_some_and(|uses| uses.reports.iter().any(is_uncovered))
    }

    /// The reports that must precede `spending`.
    pub(super) fn use_reports(&self, spending: &[BucketReport], now_us: u64) -> Vec<BucketReport> {
        let mut reports: Vec<BucketReport> = Vec::new();
        reports.extend(self.pending.uses.iter().flat_map(|uses| &uses.reports).copied().map(BucketReport::Use));
        let ending = self.pending.in_flight.iter().filter(|it| it.is_ending);
        let ending = ending.filter_map(|it| Some((it.holding.allowance, it.stopped_us?)));
        for (allowance, stopped_us) in self.pending.uses.iter().flat_map(|uses| &uses.stops).copied().chain(ending) {
            reports.extend(now_us.checked_sub(stopped_us).map(|ago_us| BucketReport::Stopped { allowance, ago_us }));
        }
        let (holdings, standing) = (self.slot.holdings.load(), self.slot.standing.load());
        let all = || holdings.iter().chain(standing.iter()).chain(self.pending.in_flight.iter().map(|it| &it.holding));
        for report in spending {
            if let BucketReport::Used { allowance, spent } = *report
                && let Some(holding) = all().find(|it| it.allowance == allowance)
            {
                reports.extend(holding.exceptions.reports(allowance, spent, 0).map(BucketReport::Use));
            }
        }
        reports
    }

    pub(super) fn use_was_reported(&mut self, report: BucketReport) {
        match (&mut self.pending.uses, report) {
            (Some(uses), BucketReport::Use(report)) => uses.reports.retain(|pending| *pending != report),
            (Some(uses), BucketReport::Closed { allowance, .. }) => uses.stops.retain(|(id, _)| *id != allowance),
            _ => {}
        }
    }
}
