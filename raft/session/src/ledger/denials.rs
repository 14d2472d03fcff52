//! Which requests a denial of the cluster applies to.

use machine::allowance::{BucketId, Want};
use std::collections::BTreeMap;

/// The costs that one request has asked of a bucket. A denial does not say which of them was denied.
#[derive(Clone, Copy, Default)]
pub(super) struct AskedCosts {
    /// The lowest, including the cost of 1 with which tokens are requested in advance.
    lowest: u64,
    /// The lowest and the highest of waiting requests. Only these are denied.
    waiting: Option<(u64, u64)>,
}

impl AskedCosts {
    pub(super) fn of(wants: &[Want]) -> BTreeMap<&BucketId, Self> {
        let mut costs = BTreeMap::new();
        for (want, part) in wants.iter().flat_map(|want| want.parts.iter().map(move |part| (want, part))) {
            let asked = costs.entry(&part.bucket).or_insert(Self { lowest: part.cost, waiting: None });
            asked.lowest = asked.lowest.min(part.cost);
            if want.waiting > 0 {
                let (low, high) = asked.waiting.unwrap_or((part.cost, part.cost));
                asked.waiting = Some((low.min(part.cost), high.max(part.cost)));
            }
        }
        costs
    }

    /// The cost from which requests are rejected locally. A rate's denial is short, but a quota's lasts for its window,
    /// and must spare the costs that may still fit. If the reply `has_tokens`, that is all but the highest.
    pub(super) fn denied(self, is_quota: bool, has_tokens: bool) -> u64 {
        self.waiting.filter(|_| is_quota).map_or(self.lowest, |(low, high)| if has_tokens { high } else { low })
    }
}
