//! The usage history: the closed windows of each quota and subject that had use, and the notices of thresholds that
//! the leader has yet to deliver. Kept with [`crate::Feature::Plans`]. It outlives limits and consumers.
//!
//! From [`crate::Feature::UsageLedger`] on, [`crate::usage_ledger`] keeps the use, and only the notices stay here. The
//! history is derived from the meter, and remains for clusters and logs below that level.
//!
//! A window closes lazily, when its bucket is next used or swept. [`report`] closes it on a copy, so readers never see
//! the difference.
//!
//! INVARIANT: every confirmed token is in the `used` of exactly one window (`chaos/sim/tests/plans.rs`).

mod report;
mod restored;
mod retention;

pub use report::{ReportExtras, ReportPage, ReportedWindow, RowExtras};
pub(crate) use retention::Retention;

use crate::{
    allowance::{Acquire, BucketId},
    bucket::{Allowance, AllowanceId, AllowanceUse, Bucket, BucketReport, Incarnation},
    limit::Window,
    member::NodeId,
    name::Name,
    plan::{LimitSource, SubjectLimit, WINDOWS_KEPT_MAX},
    time::Wall,
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// Pairs of a quota and a subject with a history: as many as there can be buckets.
pub const HISTORIES_MAX: usize = 4_000_000;
/// With this many histories, only monthly quotas get new ones. A flood of addresses must not crowd out what is billed.
pub const SHORT_HISTORIES_MAX: usize = 1_000_000;
/// Undelivered notices. At the cap, a new one evicts the oldest.
pub const NOTICES_MAX: usize = 100_000;
/// How long an undelivered notice is kept: 7 days.
pub const NOTICE_KEPT_MS: u64 = 7 * 24 * 3_600_000;
/// How long after its end a window accepts the reports of allowances that were not closed in time.
pub const LATE_REPORTS_MS: u64 = 60_000;
/// Covers entries that were stamped, but not yet applied, when a reader read its clock.
const IN_FLIGHT_MS: u64 = 2_000;

/// One subject's accounts in one window of a quota.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WindowUsage {
    /// The window's start.
    pub start: Wall,
    /// The window's end.
    pub end: Wall,
    /// The subject's last known plan in the window.
    pub plan: Option<Name>,
    /// Confirmed use, including what a reset has cleared.
    pub used: u64,
    /// Tokens that nodes hold; 0 once the window is closed.
    pub held: u64,
    /// Tokens that may or may not have been used.
    pub unconfirmed: u64,
    /// Unconfirmed tokens that operators made available again.
    pub forgiven: u64,
    /// Tokens that operators have granted.
    pub granted: u64,
    /// When the window closed: at its end, or earlier if its limit was deleted. `None` while it is open.
    pub closed: Option<Wall>,
    /// The allowances whose unconfirmed tokens a late report can still confirm or return.
    pub late: Vec<LateAllowance>,
    /// What only the ledger knows. Never stored.
    #[serde(skip)]
    pub extra: RowExtras,
}

/// An allowance that its holder had not closed when its window closed or its quota was reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LateAllowance {
    id: AllowanceId,
    process: (NodeId, Incarnation),
    granted: u64,
    spent: u64,
}

/// The closed windows of one quota and subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageHistory {
    /// Oldest first.
    pub windows: Vec<WindowUsage>,
    /// The kind of window, which the limit cannot tell once it is deleted.
    pub window: Window,
    /// When the whole history is dropped, unless another window is added.
    pub kept_until: Wall,
}

/// A subject has reached a threshold of a quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageNotice {
    /// The quota and the subject.
    pub bucket: BucketId,
    /// The threshold.
    pub percent: u8,
    /// The confirmed use at that time.
    pub used: u64,
    /// The subject's amount at that time.
    pub amount: u64,
    /// The subject's plan.
    pub plan: Option<Name>,
    /// The end of the window.
    pub window_end: Wall,
    /// When the threshold was reached.
    pub at: Wall,
}

/// The scalars of the [`UsageBook`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UsageCounters {
    /// The number of the next notice.
    pub next_notice: u64,
    /// Until this time, some closed window accepts late reports.
    pub late_until: Wall,
    /// The end of the last monthly window that was dropped because there was no room.
    pub dropped_monthly: Wall,
    /// The same for shorter windows.
    pub dropped_shorter: Wall,
    /// The last history swept.
    pub swept: Option<BucketId>,
}

/// The histories and notices of all quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageBook {
    /// The closed windows, by quota and subject.
    pub histories: OrdMap<BucketId, Arc<UsageHistory>>,
    /// The undelivered notices, by number.
    pub notices: OrdMap<u64, Arc<UsageNotice>>,
    /// The scalars.
    pub counters: UsageCounters,
}

impl WindowUsage {
    /// Whether the window is worth a row in a report.
    #[must_use]
    pub fn has_use(&self) -> bool {
        [self.used, self.held, self.unconfirmed, self.forgiven, self.granted, self.extra.estimated]
            .iter()
            .any(|tokens| *tokens > 0)
    }

    /// Whether no report of a node can change the window any more. Use that a node admitted without the cluster can
    /// still be added.
    #[must_use]
    pub fn is_final(&self, now: Wall) -> bool {
        let waits_ms = if self.late.is_empty() { 0 } else { LATE_REPORTS_MS };
        !self.extra.is_pending && self.closed.is_some_and(|closed| closed.plus_ms(waits_ms + IN_FLIGHT_MS) <= now)
    }

    fn late_until(&self) -> Wall {
        self.closed.filter(|_| !self.late.is_empty()).map_or(Wall(0), |closed| closed.plus_ms(LATE_REPORTS_MS))
    }

    /// When the window stopped counting, or will: before its end if its limit was deleted.
    pub(crate) fn until(&self) -> Wall {
        self.closed.map_or(self.end, |closed| closed.min(self.end))
    }

    /// Starts the window no earlier than `before` ends. The first window after a change of the billing day is short.
    fn follow(&mut self, before: &Self) {
        if before.until() < self.until() {
            self.start = self.start.max(before.until());
        }
    }

    fn book_late(&mut self, place: usize, report: AllowanceUse) {
        let Some(allowance) = self.late.get_mut(place) else { return };
        let (spent, settled) = allowance.book(report);
        self.used = self.used.saturating_add(spent);
        self.unconfirmed = self.unconfirmed.saturating_sub(settled);
        if allowance.is_settled() {
            self.late.remove(place);
            self.late.shrink_to_fit();
        }
    }
}

impl LateAllowance {
    /// Whether a report of this process is about this allowance.
    pub(crate) fn is_meant(&self, process: (NodeId, Incarnation), report: &AllowanceUse) -> bool {
        self.id == report.allowance && self.process == process
    }

    /// Records a report. Returns the tokens that it confirms as spent, and all that it puts beyond doubt.
    pub(crate) fn book(&mut self, report: AllowanceUse) -> (u64, u64) {
        let (before, doubtful) = (self.spent, self.granted.saturating_sub(self.spent));
        if report.spent != BucketReport::NEVER_HELD {
            self.spent = before.max(report.spent.min(self.granted));
        }
        if report.is_closed {
            self.granted = self.spent;
        }
        let spent = self.spent.saturating_sub(before);
        (spent, if report.is_closed { doubtful } else { spent })
    }

    pub(crate) const fn is_settled(&self) -> bool {
        self.spent >= self.granted
    }

    pub(crate) const fn of(id: AllowanceId, allowance: &Allowance) -> Self {
        Self {
            id,
            process: (allowance.node, allowance.incarnation),
            granted: allowance.granted,
            spent: allowance.spent,
        }
    }
}

impl UsageBook {
    /// Adds a closed window, and drops those that are no longer kept.
    pub(crate) fn add(&mut self, id: &BucketId, mut usage: WindowUsage, window: Window, kept: Retention) {
        if kept.windows == 0 {
            return;
        }
        let (mut windows, promised) = match self.histories.get(id) {
            Some(history) => (history.windows.clone(), history.kept_until),
            None => {
                let most = if window.calendar() == Window::Month { HISTORIES_MAX } else { SHORT_HISTORIES_MAX };
                if self.histories.len() >= most {
                    self.note_dropped(window, usage.end);
                    return;
                }
                (Vec::new(), Wall(0))
            }
        };
        let place = windows.partition_point(|there| there.until() <= usage.until());
        windows.iter().take(place).for_each(|before| usage.follow(before));
        self.counters.late_until = self.counters.late_until.max(usage.late_until());
        windows.insert(place, usage);
        kept.trim(&mut windows, window);
        windows.shrink_to_fit();
        let kept_until = kept.until(&windows, window, promised);
        self.histories.insert(id.clone(), Arc::new(UsageHistory { windows, window, kept_until }));
    }

    /// Notes that there was no room for a window that ends at `end`.
    pub(crate) fn note_dropped(&mut self, window: Window, end: Wall) {
        let UsageCounters { dropped_monthly, dropped_shorter, .. } = &mut self.counters;
        let dropped = if window.calendar() == Window::Month { dropped_monthly } else { dropped_shorter };
        *dropped = end.max(*dropped);
    }

    /// The windows to keep of a bucket whose limit is deleted: all that it has, and one more.
    pub(crate) fn kept_without_limit(&self, limits: &impl LimitSource, id: &BucketId) -> Retention {
        let has = self.histories.get(id).map_or(0, |history| history.windows.len());
        let windows = u8::try_from(has + 1).unwrap_or(u8::MAX).clamp(crate::plan::WINDOWS_KEPT, WINDOWS_KEPT_MAX);
        Retention {
            windows: if limits.has_ledger() { 0 } else { windows },
            outlasts_edits: limits.level().has(crate::Feature::LastingUsage),
        }
    }

    /// Whether a window has closed so recently that reports can still change it.
    pub(crate) fn awaits_late_reports(&self, now: Wall) -> bool {
        now < self.counters.late_until
    }

    /// Books the reports about allowances of windows that have just closed.
    pub(crate) fn book_late(&mut self, acquire: &Acquire, reports_max: usize, now: Wall) {
        if !self.awaits_late_reports(now) {
            return;
        }
        for (id, report) in acquire.reports.iter().take(reports_max) {
            let Some(report) = report.allowance_use() else { continue };
            let is_meant = |it: &LateAllowance| it.is_meant((acquire.node, acquire.incarnation), &report);
            let windows = self.histories.get(id).into_iter().flat_map(|history| history.windows.iter().enumerate());
            let mut waiting = windows.filter(|(_, usage)| now < usage.late_until());
            let found = waiting.find_map(|(window, usage)| Some((window, usage.late.iter().position(is_meant)?)));
            drop(waiting);
            if let Some((window, place)) = found
                && let Some(usage) = self.histories.get_mut(id).and_then(|it| Arc::make_mut(it).windows.get_mut(window))
            {
                usage.book_late(place, report);
            }
        }
    }

    /// Books what a node admitted without the cluster in a window that has closed since.
    pub(crate) fn book_local(&mut self, id: &BucketId, subject: &SubjectLimit, end: Wall, used: u64, unconfirmed: u64) {
        let Some(window) = subject.limit.rule.window().filter(|_| used > 0 || unconfirmed > 0) else { return };
        let history = self.histories.get_mut(id).map(Arc::make_mut);
        if let Some(usage) = history.and_then(|history| history.windows.iter_mut().rfind(|usage| usage.end == end)) {
            usage.used = usage.used.saturating_add(used);
            usage.unconfirmed = usage.unconfirmed.saturating_add(unconfirmed);
            return;
        }
        let (start, plan) = (window.start(Wall(end.0.saturating_sub(1))), subject.plan.clone());
        let usage = WindowUsage { start, end, plan, used, unconfirmed, closed: Some(end), ..WindowUsage::default() };
        self.add(id, usage, window, subject.retention());
    }

    /// Queues a notice for each threshold that a bucket has newly reached.
    pub(crate) fn notify(
        &mut self,
        id: &BucketId,
        bucket: &mut Bucket,
        subject: &SubjectLimit,
        denied: Option<u64>,
        at: Wall,
    ) {
        let (reached, amount) = bucket.reached_thresholds(subject, denied);
        for percent in reached {
            let (used, window_end) = (bucket.quota_use().used, bucket.window_end());
            let notice =
                UsageNotice { bucket: id.clone(), percent, used, amount, plan: subject.plan.clone(), window_end, at };
            if self.notices.len() >= NOTICES_MAX {
                self.notices = self.notices.without_min().1;
            }
            self.notices.insert(self.counters.next_notice, Arc::new(notice));
            self.counters.next_notice = self.counters.next_notice.saturating_add(1);
        }
    }

    /// Forgets up to `most` of the oldest notices, as long as `is_done` holds for them.
    pub(crate) fn forget_notices(&mut self, most: usize, is_done: impl Fn(u64, &UsageNotice) -> bool) {
        for _ in 0..most {
            let Some(number) = self.notices.get_min().filter(|(number, it)| is_done(*number, it)).map(|(it, _)| *it)
            else {
                return;
            };
            self.notices.remove(&number);
        }
    }

    /// Checks the next `most` histories and notices, and drops those that have expired.
    pub(crate) fn sweep(&mut self, now: Wall, most: usize) {
        self.forget_notices(most, |_, notice| notice.at.plus_ms(NOTICE_KEPT_MS) <= now);
        let from = self.counters.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut expired = Vec::new();
        for (count, (id, history)) in (1..=most).zip(self.histories.range((from, Bound::Unbounded))) {
            if history.kept_until <= now {
                expired.push(id.clone());
            }
            if count == most {
                self.counters.swept = Some(id.clone());
            }
        }
        for id in &expired {
            self.histories.remove(id);
        }
    }
}
