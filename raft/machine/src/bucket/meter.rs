//! A bucket's token count under its rule: the level of a token bucket, or the amount granted in a quota's window. The
//! meter does not know whether nodes have spent what they were granted. The gateway also uses it, for limits with
//! `scope: node`.

mod lowered;

pub use lowered::LoweredRate;

use super::{TOKEN_FRACTIONS, shares::WHOLE_RATE};
use crate::{
    cap::LIMIT_TOKENS_MAX,
    limit::{Quota, Rate, Rule},
    time::{At, Tick, Wall},
};
use serde::{Deserialize, Serialize};

/// A bucket's token count.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Meter {
    /// A token bucket.
    Rate {
        /// Its rule.
        rule: Rate,
        /// The grantable tokens, in units of `1 / period_us` of a token (see [`Rate::period_us`]), so that refills are
        /// exact.
        level: MeterLevel,
        /// The time up to which the bucket has been refilled.
        updated: Tick,
    },
    /// A quota.
    Quota {
        /// Its rule.
        rule: Quota,
        /// Tokens granted in this window and not returned. It counts up, not down, so that changing the amount needs no
        /// conversion and any excess stays an excess.
        used: u64,
        /// The end of the current window.
        window_end: Wall,
    },
    /// A token bucket that lacked tokens when its burst was lowered. Only [`Meter::change_rate`] makes one.
    Lowered(Box<LoweredRate>),
}

/// A `u128` that is aligned like a `u64`, which makes every bucket 32 bytes smaller in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[repr(C, packed(8))]
pub struct MeterLevel(u128);

impl MeterLevel {
    const fn get(self) -> u128 {
        self.0
    }
}

impl Meter {
    /// The meter of a rule that has places instead of tokens. It is empty, and stays so.
    const WITHOUT_TOKENS: Self =
        Self::Rate { rule: Rate { tokens: 0, period_us: 1, burst: 0 }, level: MeterLevel(0), updated: Tick(0) };

    /// A full meter.
    pub fn full(rule: Rule, at: At) -> Self {
        match rule {
            Rule::Rate(rule) => Self::Rate { rule, level: MeterLevel(parts(rule.burst, &rule)), updated: at.tick },
            Rule::Quota(rule) => Self::Quota { rule, used: 0, window_end: rule.window.end(at.wall) },
            Rule::InFlight(_) => Self::WITHOUT_TOKENS,
        }
    }

    /// An exhausted meter.
    pub fn spent(rule: Rule, at: At) -> Self {
        match rule {
            Rule::Rate(rule) => Self::Rate { rule, level: MeterLevel(0), updated: at.tick },
            Rule::Quota(rule) => Self::Quota { rule, used: rule.amount, window_end: rule.window.end(at.wall) },
            Rule::InFlight(_) => Self::WITHOUT_TOKENS,
        }
    }

    pub(super) const fn rule(&self) -> Rule {
        match self {
            Self::Rate { rule, .. } => Rule::Rate(*rule),
            Self::Quota { rule, .. } => Rule::Quota(*rule),
            Self::Lowered(it) => Rule::Rate(it.rule),
        }
    }

    /// A rate's rule, its level, and the time up to which it has been refilled.
    const fn token_bucket(&self) -> Option<(Rate, u128, Tick)> {
        match self {
            Self::Rate { rule, level, updated } => Some((*rule, level.get(), *updated)),
            Self::Lowered(it) => Some((it.rule, it.level.get(), it.updated)),
            Self::Quota { .. } => None,
        }
    }

    /// The end of a quota's current window. A rate has no window, so it never ends.
    pub const fn window_end(&self) -> Wall {
        match self {
            Self::Rate { .. } | Self::Lowered(_) => Wall(u64::MAX),
            Self::Quota { window_end, .. } => *window_end,
        }
    }

    /// Whole tokens available.
    pub fn available(&self) -> u64 {
        match self {
            Self::Rate { rule, level, .. } => u64::try_from(level.get() / part(rule)).unwrap_or(u64::MAX),
            Self::Quota { rule, used, .. } => rule.amount.saturating_sub(*used),
            Self::Lowered(it) => u64::try_from(it.level.get() / part(&it.rule)).unwrap_or(u64::MAX),
        }
    }

    /// Whether at least `tokens` are available. Unlike [`Self::available`], this needs no division.
    pub fn has(&self, tokens: u64) -> bool {
        match self {
            Self::Rate { rule, level, .. } => parts(tokens, rule) <= level.get(),
            Self::Quota { .. } | Self::Lowered(_) => tokens <= self.available(),
        }
    }

    /// Whether the whole burst or amount is available, and would be after any increase.
    pub fn is_full(&self) -> bool {
        match self {
            Self::Rate { rule, level, .. } => level.get() == parts(rule.burst, rule),
            Self::Quota { used, .. } => *used == 0,
            Self::Lowered(_) => false,
        }
    }

    /// Whether the meter is consistent with `outstanding`, the tokens that nodes hold, and `returnable`, which adds the
    /// tokens that expired allowances may still return.
    pub(super) fn check(&self, outstanding: u128, returnable: u128, at: At) -> bool {
        let has_room = |(rule, level, updated): (Rate, u128, Tick)| {
            let room = u128::from(rule.burst).saturating_sub(outstanding);
            updated <= at.tick && level <= room.saturating_mul(part(&rule))
        };
        let fits = match self {
            Self::Rate { .. } => self.token_bucket().is_some_and(has_room),
            Self::Lowered(it) => self.token_bucket().is_some_and(has_room) && it.check(),
            Self::Quota { rule, used, window_end } => {
                let is_counted = returnable <= u128::from(*used) && *used <= LIMIT_TOKENS_MAX;
                is_counted && *window_end <= rule.window.end(at.wall)
            }
        };
        fits && self.rule().check().is_ok()
    }

    /// Refills up to the time `until`, at the fraction `rate` of [`WHOLE_RATE`]. The level is capped at the burst minus
    /// the `held` tokens.
    pub fn credit(&mut self, until: Tick, held: u64, rate: u64) {
        let (rule, updated) = match self {
            Self::Rate { rule, updated, .. } => (&*rule, updated),
            Self::Lowered(it) => {
                it.recover(until);
                (&it.rule, &mut it.updated)
            }
            Self::Quota { .. } => return,
        };
        let elapsed_us = until.0.saturating_sub(updated.0);
        *updated = until.max(*updated);
        let refill = u128::from(elapsed_us) * u128::from(rule.tokens);
        let refill = if rate == WHOLE_RATE { refill } else { refill * u128::from(rate) / u128::from(WHOLE_RATE) };
        self.add(|_| refill, held);
    }

    /// Raises a rate's level by some units, up to the burst minus the `held` tokens.
    #[inline]
    fn add(&mut self, units: impl FnOnce(&Rate) -> u128, held: u64) {
        match self {
            Self::Rate { rule, level, .. } => level.0 = level.get().saturating_add(units(rule)).min(room(rule, held)),
            Self::Lowered(it) => {
                if let Some(plain) = it.add(units(&it.rule), held) {
                    *self = plain;
                }
            }
            Self::Quota { .. } => {}
        }
    }

    /// Caps the level at the burst minus the `held` tokens.
    pub(super) fn make_room(&mut self, held: u64) {
        self.add(|_| 0, held);
    }

    /// Switches to a rule that took effect at `changed`. This never grants more than the larger of the two rules would.
    /// From rate to rate, the available tokens are kept as far as they fit. Otherwise tokens granted under the old rule
    /// count as granted under the new one. Returns whether the kind of window changed.
    pub(super) fn take_over(&mut self, rule: Rule, changed: Tick, at: At, outstanding: u64) -> bool {
        let gone = self.gone().max(outstanding);
        let (next, is_other_window) = match (self.token_bucket(), &*self, rule) {
            (Some((old, level, updated)), _, Rule::Rate(rule)) => {
                // Rescale to the new period, keeping any fraction of a token.
                let level = level.saturating_mul(part(&rule)) / part(&old);
                let level = MeterLevel(level.min(room(&rule, outstanding)));
                (Self::Rate { rule, level, updated: changed.max(updated) }, false)
            }
            (_, Self::Quota { rule: old, used, window_end }, Rule::Quota(rule)) if old.window == rule.window => {
                (Self::Quota { rule, used: *used, window_end: *window_end }, false)
            }
            (.., Rule::Rate(rule)) => {
                (Self::Rate { rule, level: MeterLevel(room(&rule, gone)), updated: changed }, true)
            }
            (.., Rule::Quota(rule)) => (Self::Quota { rule, used: gone, window_end: rule.window.end(at.wall) }, true),
            (.., Rule::InFlight(_)) => (Self::WITHOUT_TOKENS, true),
        };
        *self = next;
        is_other_window
    }

    /// Changes a quota's rule, and keeps its count and the end of its current window.
    pub(super) fn edit_quota(&mut self, edit: impl FnOnce(&mut Quota)) {
        if let Self::Quota { rule, .. } = self {
            edit(rule);
        }
    }

    /// Tokens missing from a full bucket, rounded up.
    pub(super) fn gone(&self) -> u64 {
        match self {
            Self::Rate { .. } | Self::Lowered(_) => self.rule().burst().saturating_sub(self.available()),
            Self::Quota { used, .. } => *used,
        }
    }

    /// Removes tokens. A rate's level stops at 0.
    pub fn take(&mut self, tokens: u64) {
        match self {
            Self::Rate { rule, level, .. } => level.0 = level.get().saturating_sub(parts(tokens, rule)),
            Self::Quota { used, .. } => *used = used.saturating_add(tokens),
            Self::Lowered(it) => it.level.0 = it.level.get().saturating_sub(parts(tokens, &it.rule)),
        }
    }

    /// Takes back unspent tokens. `outstanding` is what nodes still hold. If a rate's limit was lowered since the
    /// grant, not all of them may fit.
    pub fn give_back(&mut self, tokens: u64, outstanding: u64) {
        match self {
            Self::Rate { .. } | Self::Lowered(_) => self.add(|rule| parts(tokens, rule), outstanding),
            Self::Quota { used, .. } => *used = used.saturating_sub(tokens),
        }
    }

    /// Like [`Meter::give_back`], for a fraction of a rate's token.
    pub(super) fn give_back_fraction(&mut self, fraction: u64, outstanding: u64) {
        self.add(|rule| parts(fraction, rule) / u128::from(TOKEN_FRACTIONS), outstanding);
    }

    /// Starts the window that contains `at`. The `held` tokens, which nodes may still spend, count as used in it.
    pub fn begin_window(&mut self, at: At, held: u64) {
        if let Self::Quota { rule, used, window_end } = self {
            *used = held;
            *window_end = rule.window.end(at.wall);
        }
    }

    /// Microseconds until refill alone makes `tokens` available; `None` for a quota, which does not refill within its
    /// window.
    pub fn missing_us(&self, tokens: u64) -> Option<u64> {
        let (rule, level, _) = self.token_bucket()?;
        let missing = parts(tokens, &rule).saturating_sub(level);
        Some(u64::try_from(missing.div_ceil(u128::from(rule.tokens.max(1)))).unwrap_or(u64::MAX))
    }
}

/// The number of level units in one token.
const fn part(rule: &Rate) -> u128 {
    // Validation rejects a period of 0, but a division by zero must still never crash the process.
    if rule.period_us == 0 { 1 } else { rule.period_us as u128 }
}

fn parts(tokens: u64, rule: &Rate) -> u128 {
    u128::from(tokens).saturating_mul(part(rule))
}

/// A rate's capacity minus the outstanding tokens, in level units.
fn room(rule: &Rate, outstanding: u64) -> u128 {
    parts(rule.burst.saturating_sub(outstanding), rule)
}
