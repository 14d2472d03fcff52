//! Which requests a denial of the cluster applies to.

use crate::denials::MAY_FIT;
use machine::allowance::{BucketId, Grant, Want};
use std::collections::BTreeMap;

/// The costs that one request has asked of a bucket. A denial does not say which of them was denied.
#[derive(Clone, Copy, Default)]
pub(super) struct AskedCosts {
    /// The lowest, including the cost of 1 with which tokens are requested in advance.
    lowest: u64,
    /// The highest of waiting requests. Only these are denied.
    highest: Option<u64>,
    /// The highest that may still fit, if the leader has named it.
    may_fit: Option<u64>,
    /// The lowest of waiting requests that no other limit can have blocked.
    lowest_alone: Option<u64>,
}

impl AskedCosts {
    pub(super) fn of<'a>(wants: &'a [Want], grants: &[Grant]) -> BTreeMap<&'a BucketId, Self> {
        let named = grants.iter().filter(|grant| grant.allowance == MAY_FIT);
        let named: BTreeMap<&BucketId, u64> = named.map(|grant| (&grant.bucket, grant.left)).collect();
        let mut costs = BTreeMap::new();
        for (want, part) in wants.iter().flat_map(|want| want.parts.iter().map(move |part| (want, part))) {
            let may_fit = named.get(&part.bucket).copied();
            let asked = costs.entry(&part.bucket).or_insert(Self { lowest: part.cost, may_fit, ..Self::default() });
            asked.lowest = asked.lowest.min(part.cost);
            asked.highest = asked.highest.max((want.waiting > 0).then_some(part.cost));
            if want.waiting > 0 && want.parts.len() == 1 {
                asked.lowest_alone = Some(asked.lowest_alone.map_or(part.cost, |cost| cost.min(part.cost)));
            }
        }
        costs
    }

    /// The cost from which requests are rejected locally. A rate's denial is short, but a quota's lasts for its window,
    /// and must spare the costs that may still fit.
    pub(super) fn denied(self, is_quota: bool, has_tokens: bool) -> u64 {
        let unmet = self.lowest_alone.filter(|_| !has_tokens).unwrap_or(u64::MAX);
        let too_high = self.may_fit.map_or(unmet, |cost| cost.saturating_add(1));
        self.highest.filter(|_| is_quota).map_or(self.lowest, |highest| highest.min(too_high))
    }
}
