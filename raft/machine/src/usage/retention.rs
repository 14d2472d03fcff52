//! Which closed windows a subject's history keeps, and until when.
//!
//! A history can mix kinds of windows, because its limit may be edited. A monthly quota that is `/min` by mistake for a
//! while must not lose the months that have not been invoiced (`tests/plans.rs`).

use super::WindowUsage;
use crate::{limit::Window, plan::WINDOWS_KEPT_MAX, time::Wall};

/// The shortest time for which a history outlives its last window.
const HISTORY_KEPT_MIN_MS: u64 = 3_600_000;

/// How much of a history is kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retention {
    /// The limit's `keep_windows`.
    pub(crate) windows: u8,
    /// Whether the cluster has reached [`crate::Feature::LastingUsage`].
    pub(crate) outlasts_edits: bool,
}

impl Retention {
    /// Drops rows from a history whose newest row is of the kind `window`.
    ///
    /// A row is dropped only if it is beyond the count, older than that many windows, and no longer than one window.
    /// A row that an edit has closed early displaces nothing, because the same edit may have changed the count.
    pub(super) fn trim(self, rows: &mut Vec<WindowUsage>, window: Window) {
        let surplus = rows.len().saturating_sub(self.windows.into());
        if !self.outlasts_edits {
            rows.drain(..surplus);
            return;
        }
        let Some(newest) = rows.last().filter(|_| surplus > 0).map(WindowUsage::until) else { return };
        let fits = |row: &WindowUsage| row.end.0.saturating_sub(row.start.0) <= window.longest_ms();
        if window.start(newest) == newest {
            let horizon = (0..self.windows).fold(newest, |end, _| window.start(Wall(end.0.saturating_sub(1))));
            let surplus = rows.iter().filter(|row| fits(row)).count().saturating_sub(self.windows.into());
            drop_oldest(rows, surplus, |row| fits(row) && row.until() <= horizon);
        }
        let beyond_cap = |rows: &[WindowUsage]| rows.len().saturating_sub(WINDOWS_KEPT_MAX.into());
        let surplus = beyond_cap(rows);
        drop_oldest(rows, surplus, fits);
        rows.drain(..beyond_cap(rows));
    }

    /// When a history with these rows is dropped. Earlier rows were `promised` to last until then.
    pub(super) fn until(self, rows: &[WindowUsage], window: Window, promised: Wall) -> Wall {
        let kept_ms = window.longest_ms().saturating_mul(self.windows.into()).max(HISTORY_KEPT_MIN_MS);
        let until = rows.iter().map(|row| row.end.plus_ms(kept_ms)).max().unwrap_or_default();
        if self.outlasts_edits { until.max(promised) } else { until }
    }
}

/// Drops up to `most` of the oldest rows that `may_go`.
fn drop_oldest(rows: &mut Vec<WindowUsage>, mut most: usize, may_go: impl Fn(&WindowUsage) -> bool) {
    rows.retain(|row| {
        let goes = most > 0 && may_go(row);
        most = most.saturating_sub(goes.into());
        !goes
    });
}
