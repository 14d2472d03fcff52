//! Chooses the feature levels of a run among the two that a node serves at.

use machine::{FEATURE_LEVEL_MAX, FEATURE_LEVEL_MIN};

/// The level at which a run starts, and the one to which it is upgraded part of the way through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLevels {
    /// At the start.
    pub first: u32,
    /// At the end.
    pub last: u32,
}

impl RunLevels {
    /// Half of all seeds run the newest level. A quarter stay at the previous one, and a quarter are upgraded from there.
    #[must_use]
    pub const fn of(seed: u64) -> Self {
        match seed % 4 {
            0 => Self::only(FEATURE_LEVEL_MIN),
            1 => Self { first: FEATURE_LEVEL_MIN, last: FEATURE_LEVEL_MAX },
            _ => Self::only(FEATURE_LEVEL_MAX),
        }
    }

    /// A run without an upgrade.
    #[must_use]
    pub const fn only(level: u32) -> Self {
        Self { first: level, last: level }
    }
}
