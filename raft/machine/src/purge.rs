//! Purges of the nodes' response caches. A node stores with each response the revision that its request saw, and never
//! serves one requested before the route's purge. A purge therefore takes effect on a node as soon as its requests see
//! it, even for responses still in flight.

use crate::{
    Feature,
    apply::Effect,
    cap::{LABEL_BYTES_MAX, PURGED_PATHS_MAX},
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    resource::Kind,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, sync::Arc};

/// The purges of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutePurges {
    /// All responses requested before this revision are invalid; 0 if the whole route was never purged.
    pub all: u64,
    /// The same revision for each purged path, covering everything below the path.
    pub paths: BTreeMap<Arc<str>, u64>,
}

impl RoutePurges {
    /// The first revision whose cached responses for `path` may still be served.
    #[must_use]
    pub fn since(&self, path: &str) -> u64 {
        let is_below =
            |purged: &str| path.strip_prefix(purged).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        let of_path = self.paths.iter().filter(|(purged, _)| is_below(purged)).map(|(_, revision)| *revision);
        of_path.fold(self.all, u64::max)
    }
}

/// Purges a route, or one path and everything below it.
pub(crate) fn purge(
    registry: &mut Registry,
    route: &Name,
    path: Option<&Arc<str>>,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Purges)?;
    if registry.document(Kind::Route, route).is_none() {
        return Err(ProposalRejection::not_found(ObjectKind::Document(Kind::Route), route));
    }
    let path = path.map(|path| path.trim_end_matches('/')).filter(|path| !path.is_empty());
    ProposalRejection::check_at_most(Field::LabelBytes, path.map_or(0, str::len), LABEL_BYTES_MAX)?;
    let mut purges = registry.purges.get(route).map(|purges| RoutePurges::clone(purges)).unwrap_or_default();
    match path {
        Some(path) if purges.paths.len() < PURGED_PATHS_MAX || purges.paths.contains_key(path) => {
            purges.paths.insert(path.into(), registry.revision);
        }
        // With too many paths, purge the whole route: purging more than requested is safe.
        Some(_) | None => purges = RoutePurges { all: registry.revision, paths: BTreeMap::new() },
    }
    registry.purges.insert(route.clone(), Arc::new(purges));
    Ok(match path {
        Some(path) => Effect::changed(format_args!("{route} {path}"), None),
        None => Effect::changed(route, None),
    })
}
