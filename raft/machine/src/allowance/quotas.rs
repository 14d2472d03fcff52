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
    usage_ledger::Bookkeeper,
};
use std::sync::Arc;

/// Carries out [`crate::Command::ForgiveUnconfirmed`]. The buckets change only if it succeeds.
pub(crate) fn forgive_unconfirmed(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    id: &BucketId,
    subject: &str,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Tallies)?;
    let is_unconfirmed = |bucket: Bucket| bucket.quota_use().unconfirmed > 0;
    let has_work = buckets.peek_quota(&*registry, at, id).is_some_and(is_unconfirmed);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| has_work) {
        keeper.prepare(id);
    }
    let tokens = buckets.forgive(&*registry, at, id);
    if let Some(mut keeper) = Bookkeeper::of(registry, buckets, at).filter(|_| tokens > 0) {
        keeper.adjusted(id, tokens, 0);
    }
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
        let has_leftover = bucket
            .map(Bucket::generation)
            .is_some_and(|of| of != limit.generation && limits.is_leftover(&id.limit, of));
        let bucket = bucket.filter(|_| !has_leftover);
        let mut subject = limits.tailor(limit, id, now, TokenPlan::newest(bucket.and_then(Bucket::token_plan), token));
        subject.has_leftover = has_leftover;
        self.ledger.adapt(id, bucket, &mut subject, now);
        subject
    }

    /// Clears the counts of a subject whose consumer was deleted, or has been replaced by a namesake.
    pub(crate) fn restart(&mut self, limits: &impl LimitSource, at: At, id: &BucketId) {
        let Some(bucket) = self.buckets.get(id).filter(|bucket| bucket.is_quota()) else { return };
        if bucket.allowances().is_empty() && bucket.shares().is_empty() {
            self.buckets.remove(id);
        } else {
            let window = limits.subject_limit(id, at.wall, None).and_then(|subject| subject.limit.rule.window());
            let next = self.next_allowance;
            self.update_quota(limits, at, id, |bucket| {
                bucket.reset(next);
                window.into_iter().for_each(|window| bucket.move_to(window, at.wall));
            });
        }
    }

    pub(crate) fn current_quota(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<CurrentQuota> {
        let subject = self.token_limit(limits, at.wall, id, self.buckets.get(id).map(|bucket| &**bucket))?;
        let mut bucket =
            self.buckets.get(id).map_or_else(|| Bucket::tallied(&subject.limit, at), |it| Bucket::clone(it));
        let closed_kind = bucket.rule().window();
        let closed = bucket.advance(&subject, at, &self.tenancies, true);
        bucket.is_quota().then_some(CurrentQuota { bucket, closed, closed_kind, subject })
    }

    /// The end of the window from which a quota's next tokens come.
    pub(crate) fn open_window_end(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Wall> {
        let CurrentQuota { bucket, subject, .. } = self.current_quota(limits, at, id)?;
        let is_open = at.wall < bucket.window_end();
        if is_open { Some(bucket.window_end()) } else { Some(subject.limit.rule.window()?.end(at.wall)) }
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
