//! Reads the use of all subjects of a quota in one window, a page at a time.

use super::WindowUsage;
use crate::{
    allowance::{BucketId, Buckets},
    limit::Window,
    name::Name,
    plan::LimitSource,
    state::State,
    time::{At, Wall},
};
use std::{
    collections::BTreeSet,
    ops::{Bound, Deref},
    sync::Arc,
};

/// Which window of each subject to report. With billing days, subjects have different windows at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReportedWindow {
    /// The window that contains this instant.
    Containing(Wall),
    /// The window before that one.
    Before(Wall),
    /// Every window that is kept, oldest first.
    All,
}

/// A page of a report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportPage {
    /// The subjects that had use, in order. A subject has two rows if its limit was deleted and created again.
    /// A row that was closed early ends at that time.
    pub rows: Vec<(Arc<[u8]>, WindowUsage)>,
    /// The subject after which the next page starts; `None` on the last page.
    pub next: Option<Arc<[u8]>>,
}

/// The figures of a row that only the ledger has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReportExtras {
    /// The included amount at the row's last use; `None` if it is unlimited or unknown.
    pub amount: Option<u64>,
    /// The limit's unit.
    pub unit: Option<Name>,
    /// The consumer that the subject belongs to alone.
    pub consumer: Option<Name>,
    /// The reservations of calls that reported no cost.
    pub estimated: u64,
    /// The part of `used` beyond the quota and the credit.
    pub overage: u64,
    /// The part of `used` that credit paid for.
    pub credit_used: u64,
    pub(crate) window: Option<Window>,
    /// Whether the row is known to be incomplete.
    pub(crate) is_pending: bool,
}

/// [`ReportExtras`] that take no room in a stored history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowExtras(Option<Box<ReportExtras>>);

impl From<ReportExtras> for RowExtras {
    fn from(extras: ReportExtras) -> Self {
        Self(Some(Box::new(extras)))
    }
}

impl Deref for RowExtras {
    type Target = ReportExtras;

    fn deref(&self) -> &ReportExtras {
        static NONE: ReportExtras = ReportExtras {
            amount: None,
            unit: None,
            consumer: None,
            estimated: 0,
            overage: 0,
            credit_used: 0,
            window: None,
            is_pending: false,
        };
        self.0.as_deref().unwrap_or(&NONE)
    }
}

impl State {
    /// Reports on up to `most` subjects after `after`. A page can have fewer rows, even none, and not be the last.
    /// It ends with the subject that brings it to `most` rows.
    #[must_use]
    pub fn usage_report(
        &self,
        limit: &Name,
        wanted: ReportedWindow,
        after: Option<&[u8]>,
        most: usize,
        at: At,
    ) -> ReportPage {
        let id = |subject: &[u8]| BucketId { limit: limit.clone(), subject: subject.into() };
        let range =
            (after.map_or_else(|| Bound::Included(id(&[])), |after| Bound::Excluded(id(after))), Bound::Unbounded);
        let open = self.buckets.buckets.range(range.clone()).map(|(id, _)| id).take(most);
        let booked = self.buckets.ledger.subjects(range.0.clone(), most);
        let closed = self.buckets.usage.histories.range(range).map(|(id, _)| id).take(most);
        let ids: BTreeSet<&BucketId> = open.chain(closed).chain(booked).filter(|id| id.limit == *limit).collect();
        let mut page = ReportPage::default();
        for (count, id) in (1..=most).zip(ids) {
            let rows = self.windows_of(id, wanted, self.at.max(at));
            page.rows.extend(rows.into_iter().map(|usage| (Arc::clone(&id.subject), usage)));
            if count == most || page.rows.len() >= most {
                page.next = Some(Arc::clone(&id.subject));
                break;
            }
        }
        page
    }

    /// Whether the cluster has any count of a limit, which may be deleted.
    #[must_use]
    pub fn has_usage(&self, limit: &Name) -> bool {
        let first = BucketId { limit: limit.clone(), subject: [].as_slice().into() };
        let open = self.buckets.buckets.range(first.clone()..).next().filter(|(_, bucket)| bucket.is_quota());
        let closed = self.buckets.usage.histories.range(first..).next();
        open.map(|(id, _)| id).into_iter().chain(closed.map(|(id, _)| id)).any(|id| id.limit == *limit)
            || self.buckets.ledger.knows(limit)
    }

    fn windows_of(&self, id: &BucketId, wanted: ReportedWindow, at: At) -> Vec<WindowUsage> {
        let is_booked = self.registry.has_ledger() && !self.buckets.ledger.awaits_import(id);
        let (mut windows, window) = if is_booked {
            let bucket = self.buckets.peek_quota(&self.registry, at, id);
            let rows = self.buckets.ledger.rows(id, bucket.as_ref(), at.wall);
            let of_last = || rows.last().and_then(|last| Some(last.extra.window?.ending_at(last.end)));
            let window = bucket.and_then(|bucket| bucket.rule().window()).or_else(of_last);
            (rows, window)
        } else {
            self.buckets.metered_windows(&self.registry, id, at)
        };
        match (wanted, window) {
            (ReportedWindow::Before(instant), Some(window)) if is_booked => {
                keep_previous(&mut windows, window, instant)
            }
            (ReportedWindow::Before(instant), _) => {
                let end = end_at(&windows, window, Wall(start_at(&windows, window, instant).0.saturating_sub(1)));
                windows.retain(|usage| Some(usage.end) == end);
            }
            (ReportedWindow::Containing(instant), _) => {
                let end = end_at(&windows, window, instant);
                windows.retain(|usage| Some(usage.end) == end);
            }
            (ReportedWindow::All, _) => {}
        }
        // A row that corrections have brought to 0 is still one.
        windows.retain(|usage| is_booked || usage.has_use());
        windows.into_iter().map(|usage| WindowUsage { end: usage.until(), ..usage }).collect()
    }
}

impl Buckets {
    /// A subject's windows as the history and the meter have them, and their present kind.
    pub(crate) fn metered_windows(
        &self,
        limits: &impl LimitSource,
        id: &BucketId,
        at: At,
    ) -> (Vec<WindowUsage>, Option<Window>) {
        let history = self.usage.histories.get(id);
        let mut windows = history.map(|history| history.windows.clone()).unwrap_or_default();
        let (bucket, closed) = match self.current_quota(limits, at, id) {
            Some(current) => (Some(current.bucket), current.closed),
            // The limit is deleted, and the sweep has not reached the bucket yet.
            None => match self.buckets.get(id).map(|bucket| Arc::unwrap_or_clone(Arc::clone(bucket))) {
                Some(mut bucket) => {
                    let closed = bucket.rule().window().and_then(|window| bucket.turn(at, &self.tenancies, window));
                    (Some(bucket), closed)
                }
                None => (None, None),
            },
        };
        let open = bucket.as_ref().and_then(|bucket| bucket.usage());
        for mut usage in closed.into_iter().chain(open) {
            windows.iter().for_each(|before| usage.follow(before));
            windows.push(usage);
        }
        (windows, bucket.and_then(|bucket| bucket.rule().window()).or(history.map(|history| history.window)))
    }
}

/// Keeps the rows that ended within one window before the window that contains `instant`. These are several after a
/// change of the billing day or of the kind of window, and a report must leave none of them out.
fn keep_previous(rows: &mut Vec<WindowUsage>, window: Window, instant: Wall) {
    let is_alike = |row: &WindowUsage| row.extra.window == Some(window.calendar());
    let ends = rows.iter().filter(|row| is_alike(row) && row.end <= instant).map(|row| row.end);
    let start = ends.fold(window.start(instant), Wall::max);
    let earliest = window.start(Wall(start.0.saturating_sub(1)));
    rows.retain(|row| (earliest.plus_ms(1)..=start).contains(&if is_alike(row) { row.end } else { row.until() }));
}

/// The end of a subject's window that contains `instant`. The parts of a window whose limit was deleted and created
/// again all have this end, so they are reported together.
fn end_at(known: &[WindowUsage], window: Option<Window>, instant: Wall) -> Option<Wall> {
    let containing = known.iter().find(|usage| (usage.start..usage.until()).contains(&instant));
    containing.map(|usage| usage.end).or_else(|| window.map(|window| window.end(instant)))
}

/// The start of a subject's window that contains `instant`, even if that window had no use.
fn start_at(known: &[WindowUsage], window: Option<Window>, instant: Wall) -> Wall {
    let end = end_at(known, window, instant);
    let parts = known.iter().filter(|usage| Some(usage.end) == end);
    parts.map(|usage| usage.start).min().unwrap_or_else(|| {
        let ends = known.iter().map(WindowUsage::until).filter(|end| *end <= instant);
        ends.chain(window.map(|window| window.start(instant))).max().unwrap_or(instant)
    })
}
