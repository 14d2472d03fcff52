//! The history as a team sees it. A resource appears when it became the team's, and disappears when it left.

use super::{ResourceId, ResourceVersion, StoredResource, Timeline, undo};
use crate::{ResourceKind, history::HistoryFilter, owner::ownable};
use machine::{
    Name,
    history::{ReplacedResources, ResourceHistory},
    resource::Kind,
};
use std::{collections::BTreeMap, sync::Arc};

impl Timeline<'_> {
    /// The changes that led to [`crate::team::seen_by`] of this registry.
    #[must_use]
    pub fn seen_by(&self, team: &Name) -> ResourceHistory {
        let mut seen = ResourceHistory::default();
        let mut versions: BTreeMap<ResourceId, ResourceVersion> = BTreeMap::new();
        let is_seen = |id: &ResourceId, version: &ResourceVersion| {
            let is_team = id.0 == ResourceKind::Document(Kind::Team) && id.1 == *team;
            version.value.is_some() && (is_team || version.owner.as_ref() == Some(team))
        };
        let first = self.begins().map(|(revision, _)| revision);
        for (revision, change) in self.newest_first() {
            let ids = HistoryFilter::default().select(change);
            let mut version = |id: &ResourceId| versions.entry(id.clone()).or_insert_with(|| self.current(id)).clone();
            let after: Vec<ResourceVersion> = ids.iter().map(&mut version).collect();
            undo(&mut versions, change);
            let mut own = ReplacedResources { at: change.at, ..ReplacedResources::default() };
            for (id, after) in ids.iter().zip(after) {
                let before = versions.get(id).filter(|before| is_seen(id, before));
                match (before, is_seen(id, &after)) {
                    (None, false) => continue,
                    (Some(ResourceVersion { owner, .. }), false) => {
                        own.owners.push((ownable(id.0, &id.1), owner.clone()))
                    }
                    _ => {}
                }
                match (id.0, before.and_then(|before| before.value.clone())) {
                    (ResourceKind::Document(kind), Some(StoredResource::Document(document))) => {
                        own.documents.push((kind, id.1.clone(), Some(document)));
                    }
                    (_, Some(StoredResource::Consumer(consumer))) => own.consumers.push((id.1.clone(), Some(consumer))),
                    (ResourceKind::Document(kind), None) => own.documents.push((kind, id.1.clone(), None)),
                    (ResourceKind::Consumer, _) => own.consumers.push((id.1.clone(), None)),
                }
            }
            own.owners.sort();
            // The oldest entry marks the start of the history, even if it is empty.
            if !own.documents.is_empty() || !own.consumers.is_empty() || first == Some(revision) {
                seen.changes.insert(revision, Arc::new(own));
            }
        }
        seen
    }
}
