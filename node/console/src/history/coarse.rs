//! The totals of the last hours, in longer steps than the samples. Single routes have no such history: it would take
//! 22 KB more for each of thousands of routes.

use super::{INTERVAL, IntervalSum, PERCENTILES, Sample};
use std::collections::VecDeque;

/// A time that graphs can show besides the last minutes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LongRange {
    /// Its value in a URL.
    pub name: &'static str,
    pub label: &'static str,
    /// The samples that one step averages.
    samples: u64,
    steps_max: u64,
}

/// The ranges, shortest first. Each has fewer steps than a graph has pixels.
pub(crate) const LONG_RANGES: [LongRange; 2] = [
    LongRange { name: "3h", label: "3 hours", samples: 12, steps_max: 180 },
    LongRange { name: "24h", label: "24 hours", samples: 60, steps_max: 288 },
];

/// The history of one range. Its ticks number the steps. The last step grows until it is complete.
#[derive(Clone, Default)]
pub(crate) struct CoarseSeries {
    /// The steps that were sampled, oldest first, each with whether every node is counted in all its samples.
    pub ticks: VecDeque<(u64, bool)>,
    /// Steps without requests are left out.
    pub samples: VecDeque<Sample>,
    /// The sum of the last step's samples, and their number.
    open: (IntervalSum, u16),
}

impl LongRange {
    pub(crate) const fn step_ms(&self) -> u64 {
        self.samples * INTERVAL.as_secs() * 1_000
    }
}

impl CoarseSeries {
    pub(super) fn add(&mut self, range: &LongRange, (tick, is_whole): (u64, bool), sum: &IntervalSum) {
        let step = tick / range.samples;
        match self.ticks.back_mut() {
            Some((last, was_whole)) if *last == step => *was_whole &= is_whole,
            _ => {
                self.ticks.push_back((step, is_whole));
                self.open = Default::default();
            }
        }
        let (open, added) = &mut self.open;
        *added += 1;
        open.rates.requests += sum.rates.requests;
        open.rates.rejected += sum.rates.rejected;
        open.rates.failed += sum.rates.failed;
        open.counts.add_latency(&sum.counts.latency);

        self.ticks.retain(|(old, _)| old + range.steps_max > step);
        self.samples.retain(|old| old.tick != step && old.tick + range.steps_max > step);
        if open.counts.requests() > 0 {
            let mean = |sum: f32| sum / f32::from(*added);
            self.samples.push_back(Sample {
                tick: step,
                requests: mean(open.rates.requests),
                rejected: mean(open.rates.rejected),
                failed: mean(open.rates.failed),
                latency: PERCENTILES.map(|(_, share)| open.counts.percentile(share).unwrap_or(0.0) as f32),
                ..Sample::default()
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::counts;

    #[test]
    fn a_step_is_the_mean_of_its_samples_and_old_steps_are_dropped() {
        let (mut series, range) = (CoarseSeries::default(), LongRange { samples: 2, steps_max: 2, ..LONG_RANGES[0] });
        for (tick, requests) in (0..).zip([5, 5, 10, 30, 50]) {
            let mut sum = IntervalSum::default();
            sum.add(&counts(requests, &[]), 5_000);
            series.add(&range, (tick, tick != 2), &sum);
        }
        assert_eq!(series.samples.iter().map(|step| step.requests).collect::<Vec<_>>(), [4.0, 10.0]);
        assert_eq!(series.ticks, [(1, false), (2, true)]);
    }
}
