//! The tokens that given nodes hold, and how long those tokens would be unavailable if the nodes were lost. Used to
//! assess such a loss in advance.

use crate::node::Node;
use ::session::with_drift;
use machine::{Name, limit::Rule, member::NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum buckets scanned per call. The scan takes about 50 ms.
const BUCKET_SCAN_MAX: usize = 100_000;

/// The tokens that a set of nodes holds of one limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldTokens {
    /// The limit's name.
    pub limit: Name,
    /// Number of buckets in which the nodes hold tokens.
    pub buckets: u64,
    /// Total tokens across these buckets. An upper bound, because spending is reported with a delay.
    pub tokens: u64,
    /// The most tokens held in any single bucket.
    pub of_one_bucket: u64,
    /// The capacity of a bucket.
    pub limit_value: u64,
    /// Whether the limit is a quota, whose lost tokens count as spent until its window ends. A rate's tokens refill at
    /// that rate.
    pub is_quota: bool,
    /// How long the tokens would be unavailable to other nodes.
    pub missing_ms: u64,
}

/// The tokens that a set of nodes holds, by limit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// The limits in which the nodes hold tokens.
    pub limits: Vec<HeldTokens>,
    /// Whether there are more buckets than were scanned.
    pub is_partial: bool,
}

impl Node {
    /// See [`crate::Handle::held_by`].
    pub(crate) fn held_by(&self, nodes: &BTreeSet<NodeId>) -> Holdings {
        let applied = self.applied();
        let state = &applied.state;
        let at = state.at.max(self.time());
        // A standing share expires with the lease of its node.
        let lease_ms = with_drift(self.timing.lease_us()) / 1000;
        let mut found: BTreeMap<Name, HeldTokens> = BTreeMap::new();
        for id in state.buckets.buckets.keys().take(BUCKET_SCAN_MAX) {
            let Some(bucket) = state.buckets.peek(&state.registry, at, id) else { continue };
            let allowances = bucket.allowances().values().filter(|held| !held.expired && nodes.contains(&held.node));
            let allowances = allowances.map(|held| (held.left(), held.expires.0.saturating_sub(at.tick.0) / 1000));
            let shares = bucket.shares().iter().filter(|held| nodes.contains(&held.node));
            let held = allowances.chain(shares.map(|held| (u64::from(held.burst), lease_ms)));
            let (tokens, ends_ms) = held.fold((0_u64, 0), |(tokens, last_ms), (more, ms)| {
                (tokens.saturating_add(more), last_ms.max(if more > 0 { ms } else { 0 }))
            });
            if tokens == 0 {
                continue;
            }
            let rule = bucket.rule();
            let is_quota = matches!(rule, Rule::Quota(_));
            let missing_ms = if is_quota { bucket.window_end().0.saturating_sub(at.wall.0) } else { ends_ms };
            let of_limit = found.entry(id.limit.clone()).or_insert_with(|| HeldTokens {
                limit: id.limit.clone(),
                buckets: 0,
                tokens: 0,
                of_one_bucket: 0,
                limit_value: rule.burst(),
                is_quota,
                missing_ms: 0,
            });
            of_limit.buckets += 1;
            of_limit.tokens = of_limit.tokens.saturating_add(tokens);
            of_limit.of_one_bucket = of_limit.of_one_bucket.max(tokens);
            of_limit.missing_ms = of_limit.missing_ms.max(missing_ms);
        }
        let is_partial = state.buckets.buckets.len() > BUCKET_SCAN_MAX;
        Holdings { limits: found.into_values().collect(), is_partial }
    }
}
