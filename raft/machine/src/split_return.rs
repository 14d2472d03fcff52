//! Splits that have gone back: the new upstream of a route had failed more often than the route allows, so all of its requests go where
//! they went before. The document stays as it is. That holds until the document is changed: who applies the same file again does
//! not send requests to what has failed.

use crate::{
    SPLIT_RETURNS_LEVEL,
    apply::Effect,
    command::Precondition,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
};
use serde::{Deserialize, Serialize};

/// What nodes have seen of an upstream that is new to a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitEvidence {
    /// The upstream.
    pub upstream: Name,
    /// Requests that it got of the route.
    pub requests: u64,
    /// Of these, those that failed.
    pub failed: u64,
    /// And those whose answers came too late.
    pub late: u64,
}

/// Sends all requests of a route back, if its document is still the one that was judged.
pub(crate) fn return_split(
    registry: &mut Registry,
    route: &Name,
    revision: u64,
    evidence: &SplitEvidence,
) -> Result<Effect, ProposalRejection> {
    if registry.feature_level < SPLIT_RETURNS_LEVEL {
        return Err(ProposalRejection::NeedsFeatureLevel { needed: SPLIT_RETURNS_LEVEL });
    }
    let object = ObjectKind::Document(Kind::Route);
    let document = registry.document(Kind::Route, route).ok_or_else(|| ProposalRejection::not_found(object, route))?;
    Precondition::Revision(revision).check(object, document.revision)?;
    if registry.split_returns.insert(route.clone(), revision).is_some() {
        return Ok(Effect::Unchanged);
    }
    let SplitEvidence { upstream, requests, failed, late } = evidence;
    let subject = format_args!("{route}: of {requests} requests to {upstream}, {failed} failed and {late} were late");
    Ok(Effect::changed(subject, Some(revision)))
}
