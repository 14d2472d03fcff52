//! Reads and changes the accounts of one quota outside of the nodes' requests for tokens.

use super::{BucketId, Buckets};
use crate::{
    Feature,
    apply::Effect,
    bucket::{Bucket, Limit},
    cap::BUCKETS_MAX,
    limit::Window,
    outcome::{ObjectKind, ProposalRejection},
    plan::{LimitSource, SubjectLimit, TokenPlan},
    registry::Registry,
    resource::Kind,
    time::{At, Wall},
    usage::WindowUsage,
    usage_ledger,
};
use std::{borrow::Cow, sync::Arc};

/// Carries out [`crate::Command::ForgiveUnconfirmed`]. The buckets change only if it succeeds.
pub(crate) fn forgive_unconfirmed(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    id: &BucketId,
    subject: &str,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Tallies)?;
    let tokens = usage_ledger::forgive(registry, buckets, at, id);
    let missing = || ProposalRejection::not_found(ObjectKind::Document(Kind::Limit), &id.limit);
    let limit = registry.limits.get_mut(&id.limit).ok_or_else(missing)?;
    if tokens == 0 {
        return Ok(Effect::Unchanged);
    }
    // Nodes drop their cached denials when a limit differs. Its generation stays, so they keep their shares.
    limit.changed = at.tick;
    Ok(Effect::changed(format_args!("{tokens} unconfirmed of limit/{} for {subject}", id.limit), None))
}

/// A copy of a quota's bucket, brought up to date.
pub(crate) struct CurrentQuota {
    pub(crate) bucket: Bucket,
    /// The window that ended since the bucket was stored.
    pub(crate) closed: Option<WindowUsage>,
    closed_kind: Option<Window>,
    pub(crate) subject: SubjectLimit,
}

impl Buckets {
    /// Like [`Buckets::peek`], with a tally; `None` unless the limit is a quota.
    #[must_use]
    pub fn peek_quota(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Bucket> {
        self.current_quota(limits, at, id).map(|current| current.bucket)
    }

    /// Like [`Buckets::peek_quota`], for a reader of all held and unconfirmed tokens. Most stored buckets have these
    /// right, which saves a look at their accounts.
    #[must_use]
    pub fn peek_holdings<'b>(
        &self,
        limits: &impl LimitSource,
        at: At,
        (id, stored): (&BucketId, &'b Bucket),
    ) -> Option<Cow<'b, Bucket>> {
        if stored.quota_use().unconfirmed == 0 && self.is_held_throughout(limits, at, id, stored) {
            return Some(Cow::Borrowed(stored));
        }
        self.current_quota_of(limits, at, (id, Some(stored))).map(|current| Cow::Owned(current.bucket))
    }

    /// The limit of a bucket as it applies to its subject now; `None` if the limit does not exist.
    #[must_use]
    pub fn subject_limit(&self, limits: &impl LimitSource, now: Wall, id: &BucketId) -> Option<SubjectLimit> {
        self.limit_of(limits, now, id, self.buckets.get(id).map(|bucket| &**bucket))
    }

    /// Like [`Buckets::limit_of`], for a bucket of tokens. To that, a limit on requests in flight is a deleted limit.
    pub(super) fn token_limit(
        &self,
        limits: &impl LimitSource,
        now: Wall,
        id: &BucketId,
        bucket: Option<&Bucket>,
    ) -> Option<SubjectLimit> {
        self.limit_of(limits, now, id, bucket).filter(|subject| !subject.limit.rule.is_in_flight())
    }

    /// Like [`Buckets::subject_limit`], given the stored bucket.
    fn limit_of(
        &self,
        limits: &impl LimitSource,
        now: Wall,
        id: &BucketId,
        bucket: Option<&Bucket>,
    ) -> Option<SubjectLimit> {
        Some(self.tailor((limits, *limits.rules().get(&id.limit)?), now, (id, bucket), None))
    }

    /// `limit` as it applies to the subject of a stored or absent bucket. `token` is the plan that requests name.
    #[inline]
    pub(super) fn tailor(
        &self,
        (limits, limit): (&impl LimitSource, Limit),
        now: Wall,
        (id, bucket): (&BucketId, Option<&Bucket>),
        token: Option<TokenPlan>,
    ) -> SubjectLimit {
        let mut subject = SubjectLimit::of_bucket((limits, limit), now, (id, bucket), token);
        self.consult_ledger(limits, (id, bucket.filter(|_| !subject.has_leftover)), &mut subject, now);
        subject
    }

    /// Whether a sweep would leave a quota's bucket as it is, whatever its account says: nodes hold tokens of it, and
    /// neither their time, its window nor its terms have ended. Most checks of a sweep end here, without a copy of the
    /// bucket or a look at the account.
    ///
    /// INVARIANT: the full check agrees ([`Buckets::are_skipped_rightly`]).
    pub(super) fn is_held_throughout(&self, limits: &impl LimitSource, at: At, id: &BucketId, bucket: &Bucket) -> bool {
        bucket.has_only_live_allowances(at, &self.tenancies)
            && limits.subject_limit(id, at.wall, bucket.token_plan()).is_some_and(|subject| bucket.follows(&subject))
    }

    /// Whether the full check of a sweep would change none of the buckets that it skips.
    pub(crate) fn are_skipped_rightly(&self, limits: &impl LimitSource, at: At) -> bool {
        let mut skipped = self.buckets.iter().filter(|(id, bucket)| self.is_held_throughout(limits, at, id, bucket));
        skipped.all(|(id, bucket)| {
            self.token_limit(limits, at.wall, id, Some(bucket)).is_some_and(|subject| {
                let mut now = Bucket::clone(bucket);
                now.advance(&subject, at, &self.tenancies, false).is_none()
                    && now.allowances() == bucket.allowances()
                    && now.billing() == bucket.billing()
            })
        })
    }

    pub(crate) fn current_quota(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<CurrentQuota> {
        self.current_quota_of(limits, at, (id, self.buckets.get(id).map(|bucket| &**bucket)))
    }

    /// Like [`Buckets::current_quota`], given the stored bucket.
    pub(crate) fn current_quota_of(
        &self,
        limits: &impl LimitSource,
        at: At,
        (id, stored): (&BucketId, Option<&Bucket>),
    ) -> Option<CurrentQuota> {
        let subject = self.token_limit(limits, at.wall, id, stored)?;
        let mut bucket = stored.map_or_else(|| Bucket::tallied(&subject.limit, at), Bucket::clone);
        let closed_kind = bucket.rule().window();
        let closed = bucket.advance(&subject, at, &self.tenancies, true);
        bucket.is_quota().then_some(CurrentQuota { bucket, closed, closed_kind, subject })
    }

    /// Books what a node admitted without the cluster in the window that ends at `window_end`, even beyond the quota.
    /// If that window has closed, only its history changes. Only with [`crate::Feature::Tallies`].
    pub fn book_local(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        id: &BucketId,
        window_end: Wall,
        used: u64,
        unconfirmed: u64,
    ) {
        let Some(mut current) = self.current_quota(limits, at, id) else { return };
        if current.bucket.window_end() == window_end {
            current.bucket.overdraw(used, unconfirmed);
            self.put(id, current, at.wall);
        } else if limits.keeps_usage() && !limits.has_ledger() && window_end <= at.wall {
            let subject = current.subject.clone();
            if current.closed.is_some() {
                self.put(id, current, at.wall);
            }
            self.usage.book_local(id, &subject, window_end, used, unconfirmed);
        }
    }

    /// Makes a quota's unconfirmed tokens available, and returns their number. Only from
    /// [`crate::Feature::Tallies`] on.
    pub fn forgive(&mut self, limits: &impl LimitSource, at: At, id: &BucketId) -> u64 {
        let Some(mut current) = self.current_quota(limits, at, id) else { return 0 };
        let tokens = current.bucket.forgive();
        if tokens > 0 && self.put(id, current, at.wall) { tokens } else { 0 }
    }

    /// Brings a quota's bucket up to date, changes it and stores it. `None` if that is not possible.
    pub(crate) fn update_quota<T>(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        id: &BucketId,
        change: impl FnOnce(&mut Bucket) -> T,
    ) -> Option<T> {
        let mut current = self.current_quota(limits, at, id)?;
        let result = change(&mut current.bucket);
        current.bucket.show(&current.subject, at.wall);
        self.put(id, current, at.wall).then_some(result)
    }

    /// Stores a bucket. Returns `false` if that would exceed a cap.
    fn put(&mut self, id: &BucketId, current: CurrentQuota, now: Wall) -> bool {
        let CurrentQuota { mut bucket, closed, closed_kind, subject } = current;
        let before = self.buckets.get(id).map(|before| before.shares().len());
        if before.is_none() && (self.buckets.len() >= BUCKETS_MAX || !id.is_sound()) {
            return false;
        }
        if let Some((closed, window)) = closed.zip(closed_kind) {
            self.usage.add(id, closed, window, subject.retention());
        }
        self.usage.notify(id, &mut bucket, &subject, None, now);
        self.shares = self.shares.saturating_sub(before.unwrap_or(0)).saturating_add(bucket.shares().len());
        self.buckets.insert(id.clone(), Arc::new(bucket));
        true
    }
}
