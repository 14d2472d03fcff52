//! Reads the use of all subjects of a quota in one window, a page at a time.

use super::WindowUsage;
use crate::{
    allowance::BucketId,
    limit::Window,
    name::Name,
    state::State,
    time::{At, Wall},
};
use std::{collections::BTreeSet, ops::Bound, sync::Arc};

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
        let closed = self.buckets.usage.histories.range(range).map(|(id, _)| id).take(most);
        let ids: BTreeSet<&BucketId> = open.chain(closed).filter(|id| id.limit == *limit).collect();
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
    }

    fn windows_of(&self, id: &BucketId, wanted: ReportedWindow, at: At) -> Vec<WindowUsage> {
        let history = self.buckets.usage.histories.get(id);
        let mut windows = history.map(|history| history.windows.clone()).unwrap_or_default();
        let (bucket, closed) = match self.buckets.current_quota(&self.registry, at, id) {
            Some(current) => (Some(current.bucket), current.closed),
            // The limit is deleted, and the sweep has not reached the bucket yet.
            None => match self.buckets.buckets.get(id).map(|bucket| Arc::unwrap_or_clone(Arc::clone(bucket))) {
                Some(mut bucket) => {
                    let closed =
                        bucket.rule().window().and_then(|window| bucket.turn(at, &self.buckets.tenancies, window));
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
        let window = bucket.and_then(|bucket| bucket.rule().window()).or(history.map(|history| history.window));
        let end = match wanted {
            ReportedWindow::Containing(instant) => end_at(&windows, window, instant),
            ReportedWindow::Before(instant) => {
                end_at(&windows, window, Wall(start_at(&windows, window, instant).0.saturating_sub(1)))
            }
            ReportedWindow::All => None,
        };
        windows.retain(|usage| usage.has_use() && (wanted == ReportedWindow::All || Some(usage.end) == end));
        windows.into_iter().map(|usage| WindowUsage { end: usage.until(), ..usage }).collect()
    }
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
