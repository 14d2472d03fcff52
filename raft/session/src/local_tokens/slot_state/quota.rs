//! The refresher's state for a quota: how large its standing share should be, when to top it up, and what to report.
//!
//! A share is one or more [`Holding`]s that are spent only under a lease. A top-up is a further holding.

use super::{Holding, RefreshSettings, SHARE_CHECKS_PER_IDLE, SlotState};
use crate::local_tokens::rows::{RowReport, TakenRow};
use machine::{
    allowance::ShareGrant,
    bucket::{BucketReport, QuotaReport},
};
use std::sync::{Arc, atomic::Ordering};

/// A share covers this many requests even without recent use. It is all that a light caller can lose in a crash.
const SHARE_REQUESTS: u64 = 32;
/// Recent use is that of the last one to two such periods.
const USE_PERIOD_US: u64 = 15_000_000;
/// A share of this age is replaced if it exceeds the recent use. With two periods of use and one report interval, no
/// share rests on use that is more than a minute old.
const RESIZE_US: u64 = 20_000_000;
/// How long the cost of a call that overran its reservation sizes the share.
const CALL_US: u64 = 55_000_000;
/// The longest interval between reports. All shares report at the same instants, so that one log entry takes them all.
const REPORT_US: u64 = 5_000_000;
/// Shares that drain slowly are topped up together, this many times in each report interval.
const TOP_UPS_PER_REPORT: u64 = 10;

/// The part of a [`SlotState`] that only quotas have.
#[derive(Debug, Default)]
pub(super) struct QuotaDemand {
    /// Tokens spent from holdings that are no longer in the slot.
    spent_before: u64,
    /// The total spent at the last check, and at the starts of the previous and the current period.
    spent: u64,
    marks: [u64; 2],
    period: u64,
    /// The highest recent cost of a call that overran its reservation, and when it was seen.
    call: u64,
    call_us: u64,
    /// When the newest holding of the share arrived.
    arrived_us: u64,
    /// The share is topped up once it has fewer tokens than this.
    low: u64,
    top_up_us: Option<u64>,
    /// When the slot of a caller that may be light can become a row.
    fold_us: Option<u64>,
    report_us: u64,
    is_report_due: bool,
    /// Another node waits for the tokens that this one holds.
    is_recalled: bool,
    /// Until this time nothing is requested in advance, because it would be recalled again.
    scarce_until_us: u64,
    /// Unacknowledged reports: at most one charge, and the ranges of abandoned requests.
    pending: Vec<QuotaReport>,
}

impl SlotState {
    /// Sets whether the bucket is of a quota with a tally. A change closes the shares of the other kind.
    pub(in crate::local_tokens) fn set_quota(&mut self, is_quota: bool, now_us: u64) {
        if is_quota != self.is_quota() {
            self.close_share(now_us);
            self.quota = is_quota.then(Box::default);
            self.plan_disowning(None);
        }
    }

    pub(in crate::local_tokens) const fn is_quota(&self) -> bool {
        self.quota.is_some()
    }

    pub(in crate::local_tokens) fn note_recall(&mut self) {
        self.quota.iter_mut().for_each(|quota| quota.is_recalled = true);
    }

    /// Returns all tokens of a recalled quota, and reports again what calls in flight keep.
    pub(super) fn answer_recall(&mut self, now_us: u64, pace: RefreshSettings) {
        let Some(quota) = self.quota.as_mut().filter(|quota| quota.is_recalled) else { return };
        (quota.is_recalled, quota.scarce_until_us) = (false, now_us.saturating_add(pace.renew_us));
        self.close(|_| true);
        self.recall(now_us);
        self.pending.repeat_holds();
    }

    /// Measures recent use, closes a share that is idle, expiring or too large, and plans the next report and top-up.
    pub(super) fn check_quota(&mut self, now_us: u64, pace: RefreshSettings) {
        let Some(quota) = &mut self.quota else { return };
        let (standing, is_resting) = (self.slot.standing.load_full(), self.slot.is_resting());
        let spent = self.slot.sum(Holding::spent).saturating_add(quota.spent_before);
        if spent != quota.spent || standing.iter().any(|it| it.is_reserved()) {
            self.share.note_use(now_us);
        }
        quota.measure(spent, self.slot.costliest.swap(0, Ordering::Relaxed), now_us);

        let interval_us = report_interval_us(pace);
        let is_time = quota.is_report_due || quota.report_us <= now_us;
        quota.is_report_due = is_time && standing.iter().any(|it| it.unreported() > 0);
        quota.report_us = next_report_us(now_us, pace);
        quota.fold_us.take_if(|fold_us| *fold_us <= now_us);

        let (left, age_us) = (self.slot.standing_left(now_us), now_us.saturating_sub(quota.arrived_us));
        if left < quota.low {
            let batch_us = if age_us < interval_us { 1 } else { interval_us / TOP_UPS_PER_REPORT };
            quota.top_up_us.get_or_insert(now_us.next_multiple_of(batch_us));
        } else if !is_resting {
            self.slot.low.store(quota.low, Ordering::Relaxed);
        }

        // Allowances that are requested in advance put no more at risk than a share would.
        let target = quota.target(self.demand.request_cost());
        let span_us = pace.renew_us.saturating_add(pace.election_us).max(1);
        self.demand.limit_to(target.saturating_mul(1_000_000) / span_us);

        let is_idle = now_us >= self.share.idle_from_us(pace);
        if age_us >= RESIZE_US && left > target {
            quota.top_up_us = Some(now_us);
            self.close_standing(|_| true);
        } else if standing.iter().any(|it| is_idle || it.deadline_us.saturating_sub(pace.return_us) <= now_us) {
            self.close_quota_share();
        } else if !is_resting && quota.top_up_us.is_none() && left <= least_target(self.demand.request_cost()) {
            // A larger share is resized when its recent use has faded.
            self.slot.begin_rest(quota.low);
        }
    }

    /// Turns the debt that the node's own tokens cannot pay into a charge. `number` must exceed that of every
    /// acknowledged charge of this process.
    pub(in crate::local_tokens) fn charge_debt(&mut self, number: u64, now_us: u64) {
        if self.slot.owed() == 0 || self.charged() > 0 {
            return;
        }
        let Some(quota) = &mut self.quota else { return };
        self.slot.pay(now_us, now_us);
        let tokens = self.slot.take_debt();
        if tokens > 0 {
            quota.pending.push(QuotaReport::Charge { number, tokens });
            let left = self.slot.left.load(Ordering::Relaxed);
            self.slot.left.store(left.saturating_sub(tokens), Ordering::Relaxed);
        }
    }

    /// The tokens of the charge that is not yet acknowledged.
    pub(in crate::local_tokens) fn charged(&self) -> u64 {
        let tokens = |report: &QuotaReport| match report {
            QuotaReport::Charge { tokens, .. } => Some(*tokens),
            _ => None,
        };
        self.quota.as_ref().and_then(|quota| quota.pending.iter().find_map(tokens)).unwrap_or(0)
    }

    /// Plans to report that no reply to these requests was accepted, or ever will be.
    pub(in crate::local_tokens) fn void(&mut self, first: u64, last: u64) {
        if let Some(quota) = &mut self.quota {
            quota.pending.retain(|it| !matches!(it, QuotaReport::Void { first: same, .. } if *same == first));
            quota.pending.push(QuotaReport::Void { first, last });
        }
    }

    /// The report that asks for a share or a top-up; `None` unless the bucket is a quota's.
    pub(in crate::local_tokens) fn share_request(&self) -> Option<BucketReport> {
        let quota = self.quota.as_ref()?;
        let target = quota.target(self.demand.request_cost()).saturating_add(self.reserved());
        Some(QuotaReport::WantsShare { target, call: quota.call }.into())
    }

    pub(in crate::local_tokens) fn is_top_up_due(&self, now_us: u64) -> bool {
        self.quota.as_ref().and_then(|quota| quota.top_up_us).is_some_and(|due_us| due_us <= now_us)
    }

    /// Installs a share, or a top-up, that has just arrived.
    pub(in crate::local_tokens) fn hold_standing(
        &mut self,
        grant: &ShareGrant,
        deadline_us: u64,
        now_us: u64,
        pace: RefreshSettings,
    ) {
        let Some(quota) = &mut self.quota else { return };
        if self.slot.standing.load().is_empty() {
            quota.fold_us = Some(next_fold_us(now_us, pace));
        }
        self.slot.end_rest();
        let mut holding = Holding::new(Arc::downgrade(&self.slot), grant.share, grant.level, now_us, deadline_us);
        holding.standing = Some((grant.tenancy, grant.generation));
        self.slot.pay_from(&holding);
        let standing = self.slot.standing.load().iter().cloned().chain([Arc::new(holding)]).collect();
        self.slot.standing.store(Arc::new(standing));
        quota.arrived_us = now_us;
        self.requests.note_received(grant.level);
        self.share.note_use(now_us);
        self.demand.note_arrival(now_us);
    }

    /// Plans the next top-up for when half of the share is gone. A refused top-up is therefore not repeated at once.
    pub(super) fn plan_top_up(&mut self, now_us: u64) {
        if let Some(quota) = &mut self.quota {
            self.slot.end_rest();
            (quota.low, quota.top_up_us) = (self.slot.standing_left(now_us).div_ceil(2), None);
            self.slot.low.store(quota.low, Ordering::Relaxed);
        }
    }

    /// Closes the whole share, and asks for no other until a request waits.
    pub(in crate::local_tokens) fn close_quota_share(&mut self) {
        self.close_standing(|_| true);
        self.plan_top_up(0);
    }

    /// Makes the selected holdings of the share unspendable, and then queues their closes.
    pub(in crate::local_tokens) fn close_standing(&mut self, which: impl Fn(&Holding) -> bool) {
        let standing = self.slot.standing.load_full();
        if !standing.iter().any(|holding| which(holding)) {
            return;
        }
        let (closed, kept): (Vec<_>, Vec<_>) = standing.iter().cloned().partition(|holding| which(holding));
        self.slot.standing.store(Arc::new(kept));
        for holding in closed {
            self.close_holding(holding);
        }
    }

    /// Keeps returned tokens in the remainder that clients see: they still belong to the caller.
    pub(super) fn count_returned(&self, tokens: u64) {
        if self.is_quota() {
            self.slot.left.fetch_add(tokens, Ordering::Relaxed);
        }
    }

    /// When the quota next needs a check; `None` if nothing is planned.
    pub(super) fn next_quota_check_us(&self, pace: RefreshSettings) -> Option<u64> {
        let quota = self.quota.as_ref()?;
        if quota.has_news() || quota.is_recalled || self.slot.owed() > 0 {
            return Some(0);
        }
        let ends_us = self.slot.standing.load().iter().map(|it| it.deadline_us.saturating_sub(pace.return_us)).min();
        let report_us = if self.slot.is_resting() {
            // Workers drop the slot after some seconds, and it can then become a row. Each pause doubles the rest so far.
            let again_us = self.checked_us.saturating_add(self.checked_us.saturating_sub(self.share.used_us()));
            next_report_us(again_us.min(self.share.idle_from_us(pace).saturating_sub(1)), pace)
        } else {
            quota.report_us
        };
        ends_us
            .map(|ends_us| ends_us.min(report_us).min(quota.fold_us.unwrap_or(u64::MAX)))
            .into_iter()
            .chain(quota.top_up_us)
            .min()
    }
}

/// The first instant after `now_us` at which shares report.
pub(in crate::local_tokens) fn next_report_us(now_us: u64, pace: RefreshSettings) -> u64 {
    now_us.saturating_add(1).checked_next_multiple_of(report_interval_us(pace)).unwrap_or(u64::MAX)
}

/// A moment after `now_us`, by which most responses have begun. Slots that are lent at about the same time share it.
fn next_fold_us(now_us: u64, pace: RefreshSettings) -> u64 {
    now_us.saturating_add(pace.return_us / 2).checked_next_multiple_of(pace.return_us).unwrap_or(now_us)
}

pub(in crate::local_tokens) fn report_interval_us(pace: RefreshSettings) -> u64 {
    (pace.share_idle_us / SHARE_CHECKS_PER_IDLE).clamp(TOP_UPS_PER_REPORT, REPORT_US)
}

/// The size of a share without recent use.
fn least_target(one_request: u64) -> u64 {
    one_request.max(1).saturating_mul(SHARE_REQUESTS)
}

impl QuotaDemand {
    fn measure(&mut self, spent: u64, call: u64, now_us: u64) {
        let (period, [_, current]) = (now_us / USE_PERIOD_US, self.marks);
        match period.saturating_sub(self.period) {
            0 => {}
            1 => self.marks = [current, self.spent],
            _ => self.marks = [self.spent; 2],
        }
        (self.period, self.spent) = (period, spent);
        if call >= self.call || now_us.saturating_sub(self.call_us) >= CALL_US {
            (self.call, self.call_us) = (call, now_us);
        }
    }

    /// The tokens that the node should hold.
    fn target(&self, one_request: u64) -> u64 {
        let [previous, _] = self.marks;
        self.spent.saturating_sub(previous).max(least_target(one_request)).max(self.call)
    }

    /// The level for the next top-up, if a share with `left` tokens has its least size and nothing is planned for it.
    pub(super) fn low_at_rest(&self, left: u64, one_request: u64, now_us: u64) -> Option<u64> {
        let is_quiet = !self.has_news() && !self.is_recalled && !self.is_scarce(now_us) && self.top_up_us.is_none();
        let has_no_call = self.call == 0 || now_us.saturating_sub(self.call_us) >= CALL_US;
        (is_quiet && has_no_call && (self.low..=least_target(one_request)).contains(&left)).then_some(self.low)
    }

    /// Whether the last check knew of all that is `spent` from the slot's holdings.
    pub(super) const fn has_seen(&self, spent: u64) -> bool {
        self.spent == spent.saturating_add(self.spent_before)
    }

    pub(super) const fn is_report_time(&self, now_us: u64) -> bool {
        self.report_us <= now_us
    }

    /// Continues from a row, none of whose use counts as recent. Returns when to check the slot.
    pub(super) fn resume(&mut self, taken: &TakenRow, reports_us: u64, now_us: u64, pace: RefreshSettings) -> u64 {
        let spent = taken.row.holdings().map(|(_, tokens)| u64::from(tokens.spent)).sum();
        let is_late = taken.report != RowReport::Waits && taken.row.holdings().any(|(_, it)| it.spent > it.reported);
        (self.spent, self.marks, self.period) = (spent, [spent; 2], now_us / USE_PERIOD_US);
        (self.low, self.report_us) = (taken.row.low.into(), if is_late { 0 } else { reports_us });
        *self.fold_us.insert(next_fold_us(now_us, pace))
    }

    pub(super) const fn note_close(&mut self, spent: u64) {
        self.spent_before = self.spent_before.saturating_add(spent);
    }

    /// Whether tokens that are requested in advance would be recalled again.
    pub(super) const fn is_scarce(&self, now_us: u64) -> bool {
        now_us < self.scarce_until_us
    }

    /// Whether something must be reported now.
    pub(super) const fn has_news(&self) -> bool {
        self.is_report_due || !self.pending.is_empty()
    }

    pub(super) fn reports(&self) -> impl Iterator<Item = BucketReport> {
        self.pending.iter().map(|report| BucketReport::from(*report))
    }

    pub(super) fn was_reported(&mut self, report: &BucketReport) {
        self.is_report_due = false;
        self.pending.retain(|pending| BucketReport::Quota(*pending) != *report);
    }
}
