//! Steps of the date: the voters' UTC jumps forward, although no monotonic clock saw that much time pass.
//!
//! The cluster's wall clock never goes back, and it closes windows and deletes what has expired. It therefore does not
//! follow a step at once. While the step is *pending* there are two dates:
//!
//! - The *wall clock* runs on from before the step. It stamps log entries, so it decides all that cannot be undone.
//! - The *presumed* date is the wall clock plus the step. Credentials are checked against it, because the step may be
//!   right, as after a paused virtual machine. It goes back if the clocks do, but never behind the wall clock.
//!
//! For example, at noon on Monday all clocks jump to Wednesday. Monday's quotas stay spent. A key that expires on
//! Tuesday is rejected, but not deleted. If the clocks return, the key works again. If an admin accepts the step, the
//! wall clock jumps to Wednesday. It does so by itself after 15 minutes if all voters were down in between, or if the step
//! is of at most an hour. [`crate::clock`] makes these decisions.

use machine::{At, Wall};

/// The largest step that the wall clock follows at once. It exceeds the delay of a report, which looks like a step. If
/// the clocks return, slewing undoes it within a minute.
pub const STEP_FOLLOWED_MAX_MS: u64 = 5_000;

/// The most by which an accepted step differs from the one that the admin has confirmed.
const CONFIRMED_ERROR_MAX_MS: u64 = 60 * 60 * 1_000;

/// The largest step that a running cluster follows without an admin, and that a starting one follows at once.
pub const STEP_UNCONFIRMED_MAX_MS: u64 = 60 * 60 * 1_000;

/// How long a larger step must last before the wall clock follows it.
pub const STEP_WAIT_MS: u64 = 15 * 60 * 1_000;

/// A step of the date that the cluster's wall clock has not followed yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DateStep {
    /// How far the UTC of a majority of the voters is ahead of the wall clock.
    pub ahead_ms: u64,
    /// When the wait began, by the wall clock. It begins again with another step, and under a new leader.
    pub since: Wall,
    /// Whether it may be the time for which all voters were down.
    pub is_downtime: bool,
}

impl DateStep {
    /// When the step is accepted if it lasts, by the wall clock before the step. `None` if it waits for an admin.
    #[must_use]
    pub fn accepted_at(self) -> Option<Wall> {
        (self.is_downtime || self.ahead_ms <= STEP_UNCONFIRMED_MAX_MS).then(|| self.since.plus_ms(STEP_WAIT_MS))
    }

    /// Whether an admin who confirms a step of `ahead_ms` means this one. The admin may have rounded it by a tenth.
    #[must_use]
    pub fn is_about(self, ahead_ms: u64) -> bool {
        self.ahead_ms.abs_diff(ahead_ms) <= (self.ahead_ms / 10).clamp(STEP_FOLLOWED_MAX_MS, CONFIRMED_ERROR_MAX_MS)
    }
}

/// One reading of the cluster's clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterDate {
    /// The cluster's time.
    pub at: At,
    /// The pending step, if any.
    pub step: Option<DateStep>,
    /// Whether monotonic clocks have carried the wall clock since a majority set it. Only then can it contradict a
    /// step. After all nodes were down, the wall clock is merely that of the last write.
    pub is_continuous: bool,
}

impl ClusterDate {
    /// The date that credentials are checked against: the wall clock plus the pending step. It can go back.
    #[must_use]
    pub fn presumed(&self) -> Wall {
        self.at.wall.plus_ms(self.step.map_or(0, |step| step.ahead_ms))
    }

    /// This reading with a time of at least `at`. The presumed date stays, unless the new time has reached it.
    #[must_use]
    pub fn at_least(self, at: At) -> Self {
        let at = self.at.max(at);
        let ahead_ms = self.presumed().0.saturating_sub(at.wall.0);
        // Readings differ by network delay, so an accepted step can leave a small remainder.
        let step = self.step.filter(|_| ahead_ms > STEP_FOLLOWED_MAX_MS / 2).map(|step| DateStep { ahead_ms, ..step });
        Self { at, step, ..self }
    }
}
