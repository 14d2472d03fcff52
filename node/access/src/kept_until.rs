//! The lifetime of a cached result, by a date that can go back: the date for credentials includes a step of the clocks
//! that may turn out to be wrong.

use machine::Wall;

/// Readings of the date differ by network delay. A step is far larger than this.
const JITTER_MS: u64 = 60_000;

/// How long a cached result holds. The default never does.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KeptUntil {
    from: Wall,
    until: Wall,
}

impl KeptUntil {
    pub(crate) const fn new(now: Wall, for_ms: u64) -> Self {
        Self { from: now, until: now.plus_ms(for_ms) }
    }

    /// A result from the future does not hold, or it would be kept for as long as the withdrawn step.
    pub(crate) fn holds(self, now: Wall) -> bool {
        self.from <= now.plus_ms(JITTER_MS) && now < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_ends_with_its_lifetime_or_when_the_date_goes_back() {
        let kept = KeptUntil::new(Wall(5_000_000), 100);
        let holds = [1_000_000, 4_999_990, 5_000_099, 5_000_100].map(|now| kept.holds(Wall(now)));
        assert_eq!(holds, [false, true, true, false]);
        assert!(!KeptUntil::default().holds(Wall(0)));
    }
}
