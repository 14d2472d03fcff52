//! How long something usually takes, from its last few measurements.

use std::collections::VecDeque;
use std::time::Duration;

/// Two outliers in a row do not move the median of this many.
const KEPT: usize = 5;

/// The last few durations of an operation.
#[derive(Clone, Debug, Default)]
pub struct RecentDurations(VecDeque<Duration>);

impl RecentDurations {
    /// Adds a measurement, and drops the oldest.
    pub fn record(&mut self, took: Duration) {
        self.0.truncate(KEPT - 1);
        self.0.push_front(took);
    }

    /// The median. `None` while one outlier could decide it.
    #[must_use]
    pub fn median(&self) -> Option<Duration> {
        let mut sorted = Vec::from(self.0.clone());
        sorted.sort_unstable();
        sorted.get(sorted.len().saturating_sub(1) / 2).copied().filter(|_| sorted.len() > KEPT / 2)
    }

    /// The longest measurement.
    #[must_use]
    pub fn longest(&self) -> Duration {
        self.0.iter().max().copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_follows_a_lasting_change_and_ignores_two_outliers() {
        let mut recent = RecentDurations::default();
        let mut record = |ms| {
            recent.record(Duration::from_millis(ms));
            recent.median().map(|median| median.as_millis())
        };
        assert_eq!([900, 1, 2].map(&mut record), [None, None, Some(2)]);
        assert_eq!([1, 1, 700, 800].map(&mut record), [Some(1), Some(1), Some(1), Some(2)]);
        assert_eq!([600, 1, 1, 1].map(&mut record), [Some(600), Some(600), Some(600), Some(1)]);
        assert_eq!(recent.longest(), Duration::from_millis(800));
    }
}
