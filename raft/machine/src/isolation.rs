//! What a node reports after it has served without the cluster: the quota use that it admitted locally, and the periods
//! in which an operator made it serve all routes. Request ids make each report count once.

use crate::{
    Feature, allowance::BucketId, apply::Effect, cap::SUBJECT_BYTES_MAX, name::Name, outcome::ProposalRejection,
    registry::Registry, state::State, time::Wall,
};
use serde::{Deserialize, Serialize};

/// Maximum buckets in one report, which bounds the time to apply it. Further ones are ignored.
pub const LOCAL_USES_MAX: usize = 2_048;

/// The tokens of a quota that one node admitted without the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalUse {
    /// The quota's bucket.
    pub bucket: BucketId,
    /// The end of the window in which they were admitted. They count in no other window.
    pub window_end: Wall,
    /// Tokens that were certainly spent.
    pub used: u64,
    /// Tokens that a crashed process may have spent.
    pub unconfirmed: u64,
}

/// Charges local use to its quotas.
pub(crate) fn book(state: &mut State, uses: &[LocalUse]) -> Result<(), ProposalRejection> {
    state.registry.require(Feature::Isolation)?;
    for one in uses.iter().take(LOCAL_USES_MAX).filter(|one| one.bucket.subject.len() <= SUBJECT_BYTES_MAX) {
        let LocalUse { bucket, window_end, used, unconfirmed } = one;
        state.keep_ledger(|keeper| keeper.book_local(bucket, *window_end, *used, *unconfirmed));
        if !state.registry.has(Feature::Accounts) {
            state.buckets.book_local(&state.registry, state.at, bucket, *window_end, *used, *unconfirmed);
        }
    }
    Ok(())
}

/// Like [`book`], for the consumer and the limit that each subject had at its revision.
pub(crate) fn book_since(state: &mut State, uses: &[(LocalUse, u64)]) -> Result<(), ProposalRejection> {
    state.registry.require(Feature::Accounts)?;
    let uses = uses.get(..LOCAL_USES_MAX).unwrap_or(uses);
    let deletions =
        state.registry.lifetimes.deletions_after(uses.iter().map(|(_, since)| *since).min().unwrap_or(u64::MAX));
    for (one, since) in uses {
        let (registry, id) = (&state.registry, &one.bucket);
        let part = registry.terms_of(&id.limit).consumer_part.as_ref();
        let consumer = part.and_then(|part| Name::new(part.named(&id.subject)?).ok());
        let of_consumer = consumer.as_ref().and_then(|name| deletions.get(name)).into_iter().flatten().copied();
        match of_consumer.chain(registry.lifetimes.of_limit(&id.limit)).filter(|revision| revision > since).min() {
            Some(revision) => {
                let deleted = state.history.changes.get(&revision).map_or(state.at.wall, |change| change.at);
                state.keep_ledger(|keeper| keeper.book_former(one, consumer, deleted));
            }
            None => book(state, std::slice::from_ref(one))?,
        }
    }
    Ok(())
}

/// Describes a period of `quorate serve-isolated` for the audit log.
pub(crate) fn record(registry: &Registry, now: Wall, began: Wall, ended: Wall) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Isolation)?;
    let (lasted_s, ago_s) = (ended.0.saturating_sub(began.0).div_ceil(1000), now.0.saturating_sub(ended.0) / 1000);
    Ok(Effect::changed(format!("all routes for {lasted_s} s, until {ago_s} s before this entry"), None))
}
