//! Returns the unconfirmed tokens of all subjects of a quota. The proposer finds the subjects and names them in batches,
//! so that no log entry reads all buckets.

use super::{BucketId, Buckets, forgive_unconfirmed};
use crate::{
    Feature,
    apply::Effect,
    cap::FORGIVEN_SUBJECTS_MAX,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
    state::State,
    time::At,
};
use std::sync::Arc;

impl State {
    /// The subjects of a quota that have unconfirmed tokens. Reads every bucket of the quota.
    #[must_use]
    pub fn unconfirmed_subjects(&self, limit: &Name, at: At) -> Vec<Arc<[u8]>> {
        let (first, at) = (BucketId { limit: limit.clone(), subject: Arc::default() }, self.at.max(at));
        let ids = self.buckets.buckets.range(first..).map(|(id, _)| id).take_while(|id| id.limit == *limit);
        ids.filter(|id| unconfirmed(&self.registry, &self.buckets, at, id) > 0)
            .map(|id| Arc::clone(&id.subject))
            .collect()
    }
}

/// Carries out [`crate::Command::ForgiveSubjects`]. The buckets change only if it succeeds.
pub(crate) fn forgive_subjects(
    registry: &mut Registry,
    buckets: &mut Buckets,
    at: At,
    limit: &Name,
    subjects: &[Arc<[u8]>],
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::ResetOfAll)?;
    if !registry.limits.contains_key(limit) {
        return Err(ProposalRejection::not_found(ObjectKind::Document(Kind::Limit), limit));
    }
    let (mut count, mut tokens) = (0_usize, 0_u64);
    for subject in subjects.iter().take(FORGIVEN_SUBJECTS_MAX) {
        let id = BucketId { limit: limit.clone(), subject: Arc::clone(subject) };
        let own = unconfirmed(registry, buckets, at, &id);
        if let Effect::Changed { .. } = forgive_unconfirmed(registry, buckets, at, &id, "")? {
            (count, tokens) = (count.saturating_add(1), tokens.saturating_add(own));
        }
    }
    Ok(match count {
        0 => Effect::Unchanged,
        _ => Effect::changed(format_args!("{tokens} unconfirmed of limit/{limit} for {count} of its subjects"), None),
    })
}

fn unconfirmed(registry: &Registry, buckets: &Buckets, at: At, id: &BucketId) -> u64 {
    buckets.peek_quota(registry, at, id).map_or(0, |bucket| bucket.quota_use().unconfirmed)
}
