//! Reads and changes the accounts of one quota outside of the nodes' requests for tokens.

use super::{BucketId, Buckets};
use crate::{
    apply::Effect,
    bucket::{Bucket, Limit, TALLY_LEVEL},
    cap::BUCKETS_MAX,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
    time::{At, Wall},
};
use imbl::OrdMap;
use std::sync::Arc;

/// Carries out [`crate::Command::ForgiveUnconfirmed`]. The buckets change only if it succeeds.
pub(crate) fn forgive_unconfirmed(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    id: &BucketId,
    subject: &str,
) -> Result<Effect, ProposalRejection> {
    if registry.feature_level < TALLY_LEVEL {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: TALLY_LEVEL });
    }
    let tokens = buckets.forgive(&registry.limits, at, id);
    let missing = || ProposalRejection::not_found(ObjectKind::Document(Kind::Limit), &id.limit);
    let limit = registry.limits.get_mut(&id.limit).ok_or_else(missing)?;
    if tokens == 0 {
        return Ok(Effect::Unchanged);
    }
    // Nodes drop their cached denials when a limit differs. Its generation stays, so they keep their shares.
    limit.changed = at.tick;
    Ok(Effect::changed(format_args!("{tokens} unconfirmed of limit/{} for {subject}", id.limit), None))
}

impl Buckets {
    /// Like [`Buckets::peek`], with a tally; `None` unless the limit is a quota.
    #[must_use]
    pub fn peek_quota(&self, limits: &OrdMap<Name, Limit>, at: At, id: &BucketId) -> Option<Bucket> {
        let limit = limits.get(&id.limit)?;
        let mut bucket = self.buckets.get(id).map_or_else(|| Bucket::tallied(limit, at), |it| Bucket::clone(it));
        bucket.refill(limit, at);
        bucket.begin_tally();
        bucket.expire(at, &self.tenancies);
        bucket.is_quota().then_some(bucket)
    }

    /// Books what a node admitted without the cluster, even beyond the quota. Does nothing unless the current window
    /// ends at `window_end`. Only from [`TALLY_LEVEL`] on.
    pub fn book_local(
        &mut self,
        limits: &OrdMap<Name, Limit>,
        at: At,
        id: &BucketId,
        window_end: Wall,
        used: u64,
        unconfirmed: u64,
    ) {
        if let Some(mut bucket) = self.peek_quota(limits, at, id).filter(|it| it.window_end() == window_end) {
            bucket.overdraw(used, unconfirmed);
            self.put(id, bucket);
        }
    }

    /// Makes a quota's unconfirmed tokens available, and returns their number. Only from
    /// [`TALLY_LEVEL`] on.
    pub fn forgive(&mut self, limits: &OrdMap<Name, Limit>, at: At, id: &BucketId) -> u64 {
        let Some(mut bucket) = self.peek_quota(limits, at, id) else { return 0 };
        let tokens = bucket.forgive();
        if tokens > 0 && self.put(id, bucket) { tokens } else { 0 }
    }

    /// Stores a bucket. Returns `false` if that would exceed a cap.
    fn put(&mut self, id: &BucketId, bucket: Bucket) -> bool {
        let before = self.buckets.get(id).map(|before| before.shares().len());
        if before.is_none() && (self.buckets.len() >= BUCKETS_MAX || !id.is_sound()) {
            return false;
        }
        self.shares = self.shares.saturating_sub(before.unwrap_or(0)).saturating_add(bucket.shares().len());
        self.buckets.insert(id.clone(), Arc::new(bucket));
        true
    }
}
