//! The cluster's name, and the compliance rules that it enforces. Kept with [`crate::Feature::ClusterProfile`].
//!
//! The rules are opaque here. The node that receives a write checks it against them.

use crate::{
    Feature,
    cap::DOCUMENT_BYTES_MAX,
    name::Name,
    outcome::{Field, ProposalRejection},
    record::Record,
    registry::Registry,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// These two settings. The default has no record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterProfile {
    /// The name that confirmations and the console show.
    pub name: Option<Name>,
    /// The text of the rules.
    pub rules: Option<Arc<str>>,
}

impl Registry {
    pub(crate) fn profile_record(&self) -> Option<Record> {
        let is_set = self.profile != ClusterProfile::default() || self.rules_revision > 0;
        is_set.then(|| Record::Profile(self.profile.clone(), self.rules_revision))
    }
}

/// Replaces the profile. Returns whether it changed.
pub(crate) fn set(registry: &mut Registry, profile: &ClusterProfile) -> Result<bool, ProposalRejection> {
    registry.require(Feature::ClusterProfile)?;
    let bytes = profile.rules.as_ref().map_or(0, |rules| rules.len());
    ProposalRejection::check_at_most(Field::DocumentBytes, bytes, DOCUMENT_BYTES_MAX)?;
    if registry.profile.rules != profile.rules {
        registry.rules_revision = registry.revision;
    }
    Ok(std::mem::replace(&mut registry.profile, profile.clone()) != *profile)
}
