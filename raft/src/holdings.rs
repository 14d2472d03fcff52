//! The tokens and places that given nodes hold, and how long those would be unavailable if the nodes were lost. Used to
//! assess such a loss in advance.

use crate::{Usage, node::Node};
use ::session::with_drift;
use machine::{
    At, Name, State,
    allowance::{BucketId, PlaceBucket, PlaceHolder},
    limit::Rule,
    member::NodeId,
    plan::LimitSource,
};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum buckets scanned per call. The scan takes about 50 ms.
const BUCKET_SCAN_MAX: usize = 100_000;
/// About how long the places of a lost node stay unavailable, in percent of a lease.
const PLACES_RETURN_PERCENT: u64 = 225;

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
    /// The capacity of that bucket.
    pub limit_value: u64,
    /// Whether the limit is a quota, whose lost tokens count as spent until its window ends. A rate's tokens refill at
    /// that rate.
    pub is_quota: bool,
    /// Whether the limit counts requests in flight. Its tokens are places, which all return.
    pub is_in_flight: bool,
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
            add(&mut found, HeldTokens::of_bucket(id, rule, tokens, missing_ms));
        }
        for id in state.buckets.places.buckets.keys().take(BUCKET_SCAN_MAX) {
            if let Some(held) = held_places(state, at, id, nodes, lease_ms) {
                add(&mut found, held);
            }
        }
        let is_partial = state.buckets.buckets.len().max(state.buckets.places.buckets.len()) > BUCKET_SCAN_MAX;
        Holdings { limits: found.into_values().collect(), is_partial }
    }
}

impl HeldTokens {
    fn of_bucket(id: &BucketId, rule: Rule, tokens: u64, missing_ms: u64) -> Self {
        Self {
            limit: id.limit.clone(),
            buckets: 1,
            tokens,
            of_one_bucket: tokens,
            limit_value: rule.burst(),
            is_quota: matches!(rule, Rule::Quota(_)),
            is_in_flight: rule.is_in_flight(),
            missing_ms,
        }
    }
}

/// The places of a bucket, or `None` unless its limit counts requests in flight.
pub(crate) fn place_usage(state: &State, at: At, id: &BucketId) -> Option<Usage> {
    let (bucket, rule) = place_bucket(state, at, id)?;
    let mut outstanding: BTreeMap<NodeId, u64> = BTreeMap::new();
    for holder in bucket.holders().iter().filter(|holder| holder.places > 0) {
        let of_node = outstanding.entry(holder.node).or_default();
        *of_node = of_node.saturating_add(holder.places);
    }
    Some(Usage {
        limit_value: rule.burst(),
        available: rule.burst().saturating_sub(bucket.held()),
        outstanding: outstanding.into_iter().collect(),
        places: Some(bucket.holders().to_vec()),
        ..Usage::default()
    })
}

/// The places that `nodes` hold in one bucket, if any.
fn held_places(state: &State, at: At, id: &BucketId, nodes: &BTreeSet<NodeId>, lease_ms: u64) -> Option<HeldTokens> {
    let (bucket, rule) = place_bucket(state, at, id)?;
    let holders = || bucket.holders().iter().filter(|holder| holder.places > 0 && nodes.contains(&holder.node));
    let free_in_ms = |holder: &PlaceHolder| match holder.ends {
        Some(ends) => ends.0.saturating_sub(at.tick.0) / 1000,
        None => lease_ms.saturating_mul(PLACES_RETURN_PERCENT) / 100,
    };
    let places = holders().map(|holder| holder.places).fold(0, u64::saturating_add);
    Some(HeldTokens::of_bucket(id, rule, places, holders().map(free_in_ms).max()?))
}

fn place_bucket(state: &State, at: At, id: &BucketId) -> Option<(PlaceBucket, Rule)> {
    let bucket = state.buckets.peek_places(at, id);
    let rule = state.registry.subject_limit(id, at.wall, bucket.token_plan())?.limit.rule;
    rule.is_in_flight().then_some((bucket, rule))
}

/// Adds what is held in one bucket to the total of its limit.
fn add(found: &mut BTreeMap<Name, HeldTokens>, held: HeldTokens) {
    let Some(of_limit) = found.get_mut(&held.limit) else {
        found.insert(held.limit.clone(), held);
        return;
    };
    of_limit.buckets += 1;
    of_limit.tokens = of_limit.tokens.saturating_add(held.tokens);
    of_limit.missing_ms = of_limit.missing_ms.max(held.missing_ms);
    if held.tokens > of_limit.of_one_bucket {
        // Plans give buckets different capacities.
        (of_limit.of_one_bucket, of_limit.limit_value) = (held.tokens, held.limit_value);
    }
}
