//! Rolled-back splits. When a route's new upstream fails more often than the route allows, all its requests go where
//! they went before. The document is not modified, and the rollback lasts until the document changes. Applying the same
//! file again therefore sends no requests to the failed upstream.

use crate::{
    Feature,
    apply::Effect,
    command::Precondition,
    name::Name,
    outcome::{ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
};
use serde::{Deserialize, Serialize};

/// The request counts that nodes observed for a route's new upstream.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SplitEvidence {
    /// The upstream.
    pub upstream: Name,
    /// Requests that the route sent to it.
    pub requests: u64,
    /// How many of those failed.
    pub failed: u64,
    /// How many of those got a late response.
    pub late: u64,
}

/// Rolls back a route's split, if its document is still the one that was evaluated.
pub(crate) fn return_split(
    registry: &mut Registry,
    route: &Name,
    revision: u64,
    evidence: &SplitEvidence,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::SplitReturns)?;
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
