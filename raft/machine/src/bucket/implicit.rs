//! The implicit shares of a bucket: what the seats of a [division](crate::allowance::Division) held of its subject when
//! the bucket was created. They take capacity and rate like any standing share, and end with their tenancy.
//!
//! INVARIANT: only [`Bucket::close_implicit`] returns one. Its node may spend it until it sees the bucket, so neither a
//! recall nor the report that the node holds no share concerns it (`tests/crowds.rs`).

use super::{AllowanceId, Bucket, Limit, Share, Shares, TOKEN_FRACTIONS};
use crate::{
    limit::Rule,
    member::NodeId,
    time::{At, Tick},
};
use std::ops::RangeInclusive;

impl Share {
    /// The `ends` of an implicit share. Like that of a granted one, it is never reached.
    pub(crate) const IMPLICIT: Tick = Tick(u64::MAX - 1);

    /// Whether its node has it from a seat, and not from a grant.
    #[must_use]
    pub fn is_implicit(&self) -> bool {
        self.ends == Self::IMPLICIT
    }
}

impl Bucket {
    /// The bucket that an absent one stands for under a division. Its vacant seats lack `missing` tokens.
    pub(crate) fn divided(limit: &Limit, at: At, shares: Shares, missing: u64) -> Self {
        let mut bucket = Self::full(limit, at).with_shares(shares);
        bucket.meter.take(bucket.held().saturating_add(missing));
        bucket
    }

    /// The same bucket for a subject whose own burst is below the division's.
    pub(crate) fn lowered_to(mut self, rule: Rule) -> Self {
        if let Rule::Rate(rate) = rule {
            self.meter.change_rate(rate, self.held());
        }
        self
    }

    /// Step 3, for a node's implicit share that lacks `missing` fractions of a token. It must have one of the `ids`.
    /// The result is whether a share was closed.
    pub(crate) fn close_implicit(&mut self, node: NodeId, ids: RangeInclusive<AllowanceId>, missing: u64) -> bool {
        let is_meant = |share: &&Share| share.is_implicit() && share.node == node && ids.contains(&share.id);
        let Some(share) = self.shares.iter().find(is_meant).copied() else { return false };
        self.shares.retain(|other| other.id != share.id);
        // What a deleted consumer has spent is not missing from its namesake's bucket.
        let missing = if share.generation == 0 { 0 } else { missing };
        let left = (u64::from(share.burst) * TOKEN_FRACTIONS).saturating_sub(missing);
        self.meter.give_back(left / TOKEN_FRACTIONS, self.held());
        self.meter.give_back_fraction(left % TOKEN_FRACTIONS, self.held());
        true
    }

    /// The divisor of the implicit shares, or 0. A share that is granted beside them gets the part that they leave. With
    /// an allowance instead, the bucket would soon be deleted, and a light caller with a slot would create it every time.
    pub(super) fn implicit_one_of(&self) -> u32 {
        self.shares.iter().find(|share| share.is_implicit()).map_or(0, |share| share.one_of)
    }

    /// The [holders](Bucket::share_holders) that return their share on a recall.
    pub(crate) fn recallable_shares(&self) -> impl Iterator<Item = (NodeId, AllowanceId)> {
        self.share_holders().filter(|(_, id)| !self.shares.iter().any(|it| it.id == *id && it.is_implicit()))
    }
}
