//! The usual latency of a route or a target: a histogram in which old requests fade as new ones arrive. Time alone fades
//! nothing, so a quiet route keeps its baseline.

use gateway::SLOW_MIN_US;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Each bucket ends 19 % above the one before, which bounds the error of a quantile.
const BUCKETS_PER_DOUBLING: f32 = 4.0;
/// The weight at which old requests begin to fade: one hour of a busy route.
const WEIGHT_MAX: f32 = 720.0 * super::series::INTERVAL_WEIGHT_MAX;
/// A bucket with less weight is dropped.
const WEIGHT_MIN: f32 = 0.001;
/// A request is slow from this multiple of the 90th percentile.
const SLOW_FACTOR: u32 = 3;

/// Weights of latencies, by bucket.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct LatencyHistogram(BTreeMap<u8, f32>);

impl LatencyHistogram {
    pub(super) fn add(&mut self, us: u32, weight: f32) {
        *self.0.entry(((us.max(1) as f32).log2() * BUCKETS_PER_DOUBLING).round() as u8).or_default() += weight;
    }

    /// Adds all of `other`, and fades what exceeds the maximum weight.
    pub(super) fn learn(&mut self, other: &Self) {
        other.0.iter().for_each(|(bucket, weight)| *self.0.entry(*bucket).or_default() += weight);
        self.fade_to(WEIGHT_MAX);
    }

    pub(super) fn fade_to(&mut self, weight_max: f32) {
        let factor = weight_max / self.weight();
        if factor < 1.0 {
            self.0.retain(|_, weight| {
                *weight *= factor;
                *weight >= WEIGHT_MIN
            });
        }
    }

    pub(super) fn weight(&self) -> f32 {
        self.0.values().sum()
    }

    /// The latency that this share of the requests does not exceed. 0 without requests.
    pub(super) fn quantile_us(&self, share: f32) -> u32 {
        let (rank, mut below) = (self.weight() * share, 0.0);
        let reached = self.0.iter().find(|(_, weight)| {
            below += **weight;
            below >= rank
        });
        reached.map_or(0, |(bucket, _)| (f32::from(*bucket) / BUCKETS_PER_DOUBLING).exp2() as u32)
    }

    /// The latency from which a request is slow, if this is the usual one.
    pub(super) fn threshold_us(&self) -> u32 {
        let usual_us = self.quantile_us(0.9);
        usual_us.saturating_mul(SLOW_FACTOR).max(usual_us.saturating_add(SLOW_MIN_US))
    }
}
