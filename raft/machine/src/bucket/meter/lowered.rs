//! How a rate's meter follows a change of its rule. An increase of the burst adds the difference, less what the meter
//! lacked beyond its smaller burst. So it returns only what a decrease took.
//!
//! Anna has a burst of 20, and 5 tokens left. A burst of 2 leaves her 2, so the decrease takes 3, and her 15 missing
//! tokens are *hidden*. A return to 20 adds 18 − 15 = 3. Hidden tokens refill as they would have under the larger rule.
//!
//! INVARIANT: across any changes, no interval admits more than its largest burst and its fastest rate allow
//! (`tests/bucket_change.rs`).

use super::{Meter, MeterLevel, part, parts, room};
use crate::{
    limit::{Rate, Rule},
    time::Tick,
};
use serde::{Deserialize, Serialize};

/// A token bucket with hidden missing tokens. The first three fields are those of [`Meter::Rate`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoweredRate {
    pub(super) rule: Rate,
    pub(super) level: MeterLevel,
    pub(super) updated: Tick,
    /// The rule before the last decrease.
    earlier: Rate,
    /// In the units of `level`. Never 0.
    hidden: MeterLevel,
}

impl Meter {
    /// Switches a rate to another, as of its last refill. Nodes hold `held` tokens. A quota stays as it is.
    pub fn change_rate(&mut self, new: Rate, held: u64) {
        let Some((old, level, updated)) = self.token_bucket().filter(|(old, ..)| *old != new) else { return };
        let (earlier, hidden) = match self {
            Self::Lowered(it) => (it.earlier, it.hidden.get()),
            Self::Rate { .. } | Self::Quota { .. } => (old, 0),
        };
        let level = MeterLevel(level.saturating_mul(part(&new)) / part(&old));
        let hidden = hidden.saturating_mul(part(&new)).div_ceil(part(&old));
        let difference = parts(new.burst.abs_diff(old.burst), &new);
        let (earlier, hidden, added) = if new.burst < old.burst {
            // What the smaller burst cuts off the level is subtracted again below.
            (old, hidden.saturating_add(difference), 0)
        } else {
            (earlier, hidden.saturating_sub(difference), difference.saturating_sub(hidden))
        };
        let mut changed = LoweredRate { rule: new, level, updated, earlier, hidden: MeterLevel(hidden) };
        *self = changed.add(added, held).unwrap_or_else(|| Self::Lowered(Box::new(changed)));
    }
}

impl LoweredRate {
    /// Raises the level. What does not fit replaces hidden tokens. Returns a plain meter once none is left.
    pub(super) fn add(&mut self, units: u128, held: u64) -> Option<Meter> {
        let total = self.level.get().saturating_add(units);
        self.level.0 = total.min(room(&self.rule, held));
        // Nodes may still spend what they hold beyond the burst.
        let least = parts(held.saturating_sub(self.rule.burst), &self.rule);
        self.hidden.0 = self.hidden.get().saturating_sub(total.saturating_sub(self.level.get())).max(least);
        (self.hidden.get() == 0).then_some(Meter::Rate { rule: self.rule, level: self.level, updated: self.updated })
    }

    /// Replaces hidden tokens by as much as the earlier rule would have refilled faster. [`Self::add`] must follow.
    pub(super) fn recover(&mut self, until: Tick) {
        let elapsed_us = u128::from(until.0.saturating_sub(self.updated.0));
        let earlier = (elapsed_us * u128::from(self.earlier.tokens)).saturating_mul(part(&self.rule));
        let faster = (earlier / part(&self.earlier)).saturating_sub(elapsed_us * u128::from(self.rule.tokens));
        self.hidden.0 = self.hidden.get().saturating_sub(faster);
    }

    pub(super) fn check(&self) -> bool {
        self.hidden.get() > 0 && Rule::Rate(self.earlier).check().is_ok()
    }
}
