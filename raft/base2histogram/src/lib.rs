//! A stub for the crate of this name, which openraft uses for internal statistics. No node reads those statistics, and
//! the real crate's tables take 26 MiB per process. The stub records nothing: histograms are always empty.
//!
//! openraft 0.10.2 does the same itself. When upgrading to it, remove this crate and its line under
//! `[patch.crates-io]`.

use std::{fmt, marker::PhantomData};

/// A histogram that discards all values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Histogram<T = ()>(PhantomData<T>);

/// The statistics of an empty histogram. openraft reads these fields by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PercentileStats {
    /// Always 0.
    pub samples: u64,
    /// Always 0.
    pub p50: u64,
    /// Always 0.
    pub p90: u64,
    /// Always 0.
    pub p99: u64,
    /// Always 0.
    pub p99_9: u64,
}

/// A chart that draws nothing.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsciiChart;

impl<T> Histogram<T> {
    /// Creates an empty histogram.
    #[must_use]
    pub const fn new() -> Self {
        Self(PhantomData)
    }

    /// Discards the value.
    pub const fn record(&mut self, _value: u64) {}

    /// Discards the value and its count.
    pub const fn record_n(&mut self, _value: u64, _count: u64) {}

    /// Returns all zeros.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats::default()
    }
}

impl<T> Default for Histogram<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl AsciiChart {
    /// Creates an empty chart.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Ignores the histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("none")
    }
}
