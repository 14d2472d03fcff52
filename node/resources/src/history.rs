//! Earlier versions of resources: what each revision changed, and the resources at a revision.
//!
//! The core keeps only the values that a change replaced. What a change wrote is therefore found by starting from the
//! current values and undoing the later changes, for the resources in question alone. The cost is one pass over the
//! bounded history, however many resources the cluster has.

mod later;
mod rollback;
mod sign_ups;
mod team;

pub use rollback::{RollbackDraft, RollbackError};

use crate::{
    Action, Listing, ResourceKind,
    document::Resource,
    export,
    owner::{ownable, owner_of},
    resource_set,
};
use machine::{
    Name, Registry, Wall,
    consumer::Consumer,
    history::{ReplacedResources, ResourceHistory},
    owner::Ownable,
    resource::Document,
};
use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    ops::RangeBounds,
    sync::Arc,
};

type ResourceId = (ResourceKind, Name);

/// A registry and the changes that led to it.
#[derive(Clone, Copy)]
pub struct Timeline<'a> {
    /// The current resources.
    pub registry: &'a Registry,
    /// It must be at least as new as `registry`. Newer changes are ignored.
    pub history: &'a ResourceHistory,
}

/// Selects resources. The default selects all.
#[derive(Clone, Debug, Default)]
pub struct HistoryFilter {
    /// Only resources of this kind.
    pub resource_kind: Option<ResourceKind>,
    /// Only resources with this name.
    pub name: Option<Name>,
    /// Only documents.
    pub without_consumers: bool,
    /// No consumers that were sign-ups at the time. Only [`Timeline::list`] applies this.
    pub without_sign_ups: bool,
}

/// What one revision did to the selected resources.
#[derive(Clone, Debug)]
pub struct RevisionChanges {
    /// The revision.
    pub revision: u64,
    /// When it was created.
    pub at: Wall,
    /// Some or all of the changes: documents first, then consumers.
    pub changes: Vec<VersionChange>,
    /// The number of all changes.
    pub count: usize,
}

/// One resource before and after a revision.
#[derive(Clone, Debug)]
pub struct VersionChange {
    id: ResourceId,
    before: ResourceVersion,
    after: ResourceVersion,
}

/// Why the history has nothing for a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnknownRevision {
    /// The cluster has not reached it.
    Future,
    /// It is older than the history, or the cluster keeps no history yet.
    Dropped,
    /// It changed something else than resources, such as a key.
    NoResources,
}

/// A resource at one revision.
#[derive(Clone, Debug, Default)]
struct ResourceVersion {
    /// `None` if the resource does not exist.
    value: Option<StoredResource>,
    owner: Option<Name>,
}

#[derive(Clone, Debug)]
enum StoredResource {
    Document(Document),
    Consumer(Arc<Consumer>),
}

impl Timeline<'_> {
    /// The revision from which the resources are known, and its time.
    #[must_use]
    pub fn begins(&self) -> Option<(u64, Wall)> {
        self.history.changes.get_min().map(|(revision, change)| (*revision, change.at))
    }

    /// The newest `revisions_max` revisions below `before` that changed a selected resource, newest first, each with at
    /// most `changes_max` changes.
    #[must_use]
    pub fn list(
        &self,
        filter: &HistoryFilter,
        before: u64,
        revisions_max: usize,
        changes_max: usize,
    ) -> Vec<RevisionChanges> {
        let mut sign_ups = filter.without_sign_ups.then(|| sign_ups::PastSignUps::of(self.registry));
        let found = self.newest_first().filter_map(|(revision, change)| {
            let hidden = sign_ups.as_mut().map(|sign_ups| sign_ups.undo(change)).unwrap_or_default();
            let mut ids = (revision < before).then(|| filter.select(change))?;
            ids.retain(|(kind, name)| *kind != ResourceKind::Consumer || !hidden.contains(name));
            Some((revision, ids))
        });
        let found = found.filter(|(_, ids)| !ids.is_empty()).take(revisions_max);
        self.resolve(found.map(|(revision, ids)| (revision, page(ids, 0, changes_max))).collect())
    }

    /// At most `changes_max` changes of one revision, after the first `skip`.
    ///
    /// # Errors
    /// The history has no change of resources for this revision.
    pub fn revision(&self, revision: u64, skip: usize, changes_max: usize) -> Result<RevisionChanges, UnknownRevision> {
        self.check_kept(revision)?;
        let ids = self.history.changes.get(&revision).map(|change| HistoryFilter::default().select(change));
        let Some(ids) = ids.filter(|ids| !ids.is_empty()) else {
            // An empty first entry marks the start of the history, and does not say what that revision replaced.
            let is_start = self.begins().is_some_and(|(first, _)| first == revision);
            return Err(if is_start { UnknownRevision::Dropped } else { UnknownRevision::NoResources });
        };
        self.resolve([(revision, page(ids, skip, changes_max))].into()).pop().ok_or(UnknownRevision::NoResources)
    }

    /// The resource file that [`export`](crate::export()) gave at a revision.
    ///
    /// # Errors
    /// The revision is outside the history.
    pub fn export(&self, revision: u64) -> Result<String, UnknownRevision> {
        self.check_kept(revision)?;
        Ok(export::export(&self.without(revision.saturating_add(1)..)))
    }

    /// The registry with the resources and owners that these revisions replaced. The history must reach back to them.
    #[must_use]
    pub fn without(&self, revisions: impl RangeBounds<u64>) -> Registry {
        let mut past = self.registry.clone();
        for (_, change) in self.newest_first().filter(|(revision, _)| revisions.contains(revision)) {
            restore_replaced(&mut past, change);
        }
        past
    }

    /// The resources before and after each revision that changed a document, an owner or an existing consumer, newest
    /// first.
    pub fn edits(&self) -> impl Iterator<Item = (u64, [Registry; 2])> {
        let mut past = self.registry.clone();
        self.newest_first().filter_map(move |(revision, change)| {
            let is_sign_up = change.documents.is_empty() && change.consumers.iter().all(|(_, was)| was.is_none());
            let only_adds = is_sign_up && (!change.consumers.is_empty() || change.owners.is_empty());
            let after = (!only_adds).then(|| past.clone());
            restore_replaced(&mut past, change);
            after.map(|after| (revision, [past.clone(), after]))
        })
    }

    fn check_kept(&self, revision: u64) -> Result<(), UnknownRevision> {
        match self.begins() {
            _ if revision > self.registry.revision => Err(UnknownRevision::Future),
            Some((first, _)) if first <= revision => Ok(()),
            _ => Err(UnknownRevision::Dropped),
        }
    }

    fn newest_first(&self) -> impl Iterator<Item = (u64, &ReplacedResources)> {
        let all = self.history.changes.iter().rev().map(|(revision, change)| (*revision, &**change));
        all.skip_while(|(revision, _)| *revision > self.registry.revision)
    }

    /// Finds the versions of some resources before and after each of some revisions. Returns the newest first.
    fn resolve(&self, mut wanted: BTreeMap<u64, (Vec<ResourceId>, usize)>) -> Vec<RevisionChanges> {
        let ids = wanted.values().flat_map(|(ids, _)| ids);
        let mut versions: BTreeMap<_, _> = ids.map(|id| (id.clone(), self.current(id))).collect();
        let mut resolved = Vec::new();
        for (revision, change) in self.newest_first() {
            if wanted.is_empty() {
                break;
            }
            let Some((ids, count)) = wanted.remove(&revision) else {
                undo(&mut versions, change);
                continue;
            };
            let version = |versions: &BTreeMap<_, ResourceVersion>, id| versions.get(id).cloned().unwrap_or_default();
            let after: Vec<ResourceVersion> = ids.iter().map(|id| version(&versions, id)).collect();
            undo(&mut versions, change);
            let changes = ids.iter().zip(after);
            let changes =
                changes.map(|(id, after)| VersionChange { id: id.clone(), before: version(&versions, id), after });
            resolved.push(RevisionChanges { revision, at: change.at, changes: changes.collect(), count });
        }
        resolved
    }

    fn current(&self, (resource_kind, name): &ResourceId) -> ResourceVersion {
        let value = match resource_kind {
            ResourceKind::Consumer => self.registry.consumers.get(name).cloned().map(StoredResource::Consumer),
            ResourceKind::Document(kind) => self.registry.document(*kind, name).cloned().map(StoredResource::Document),
        };
        ResourceVersion { value, owner: owner_of(self.registry, *resource_kind, name).cloned() }
    }
}

/// Gives `past` the values that a change replaced.
fn restore_replaced(past: &mut Registry, change: &ReplacedResources) {
    fn restore<K: Ord + Clone, V: Clone>(map: &mut imbl::OrdMap<K, V>, key: K, value: Option<&V>) {
        match value {
            Some(value) => map.insert(key, value.clone()),
            None => map.remove(&key),
        };
    }
    for ((kind, name), _) in values(change).filter(|(_, value)| value.is_none()) {
        past.owners.remove(&ownable(kind, &name));
    }
    for (kind, name, document) in &change.documents {
        restore(&mut past.documents, (*kind, name.clone()), document.as_ref());
    }
    change.consumers.iter().for_each(|(name, one)| restore(&mut past.consumers, name.clone(), one.as_ref()));
    change.limits.iter().for_each(|(name, limit)| restore(&mut past.limits, name.clone(), limit.as_ref()));
    change.owners.iter().for_each(|(one, owner)| restore(&mut past.owners, one.clone(), owner.as_ref()));
}

impl HistoryFilter {
    /// The selected resources that a change touched: documents first, then consumers.
    fn select(&self, change: &ReplacedResources) -> Vec<ResourceId> {
        let narrowed = self.resource_kind.zip(self.name.as_ref()).map(|(kind, name)| only(change, kind, name));
        let change = narrowed.as_ref().unwrap_or(change);
        let documents = change.documents.iter().map(|(kind, name, _)| (ResourceKind::Document(*kind), name));
        let consumers = change.consumers.iter().map(|(name, _)| (ResourceKind::Consumer, name));
        let all = documents.chain(consumers).chain(change.owners.iter().map(|(resource, _)| parts(resource)));
        let selected = all.filter(|(kind, name)| {
            self.resource_kind.is_none_or(|wanted| wanted == *kind)
                && self.name.as_ref().is_none_or(|it| it == *name)
                && !(self.without_consumers && *kind == ResourceKind::Consumer)
        });
        let sorted: BTreeSet<_> = selected.map(|(kind, name)| (kind == ResourceKind::Consumer, kind, name)).collect();
        sorted.into_iter().map(|(_, kind, name)| (kind, name.clone())).collect()
    }
}

impl VersionChange {
    /// The size of both versions, which the cost of the diff follows.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let bytes = |version: &ResourceVersion| match &version.value {
            Some(StoredResource::Document(document)) => document.bytes.len(),
            Some(StoredResource::Consumer(consumer)) => Resource::Consumer(consumer.spec()).json().len(),
            None => 0,
        };
        bytes(&self.before) + bytes(&self.after)
    }

    /// The change as a plan lists it, without its diff.
    #[must_use]
    pub fn brief(&self) -> Listing {
        let action = match (&self.before.value, &self.after.value) {
            (_, None) => Action::Delete,
            (None, _) => Action::Create,
            (Some(before), Some(after)) if before.revision() == after.revision() => Action::Adopt,
            (Some(_), Some(_)) => Action::Update,
        };
        Listing { resource_kind: self.id.0, name: self.id.1.clone(), action, diff: String::new(), keys: 0 }
    }

    /// The change as a plan lists it. The number of deleted keys is not known.
    #[must_use]
    pub fn listing(&self) -> Listing {
        let (old, new) = (self.before.text(&self.id), self.after.text(&self.id));
        Listing { diff: export::diff(&old, &new), ..self.brief() }
    }
}

impl ResourceVersion {
    /// The resource, if it exists. The error says why this release cannot read it.
    fn resource(&self, (resource_kind, name): &ResourceId) -> Option<Result<Resource, String>> {
        match (self.value.as_ref()?, resource_kind) {
            (StoredResource::Consumer(consumer), _) => Some(Ok(Resource::Consumer(consumer.spec()))),
            (StoredResource::Document(it), ResourceKind::Document(kind)) => Some(resource_set::stored(*kind, name, it)),
            (StoredResource::Document(_), ResourceKind::Consumer) => None,
        }
    }

    /// The resource as YAML. Comments give what a resource file cannot say about it.
    fn text(&self, id: &ResourceId) -> String {
        let mut text = match self.resource(id) {
            Some(Ok(resource)) => export::one(id.0, &id.1, &resource),
            Some(Err(reason)) => format!("# this release cannot read this version: {reason}\n"),
            None => String::new(),
        };
        text.extend(self.is_disabled().then_some("# disabled\n"));
        text.extend(self.owner.as_ref().map(|owner| format!("# owner: {owner}\n")));
        text
    }

    fn is_disabled(&self) -> bool {
        matches!(&self.value, Some(StoredResource::Consumer(consumer)) if !consumer.enabled)
    }
}

impl StoredResource {
    fn revision(&self) -> u64 {
        match self {
            Self::Document(document) => document.revision,
            Self::Consumer(consumer) => consumer.revision,
        }
    }
}

/// A part of a revision's resources, and the number of all of them.
fn page(ids: Vec<ResourceId>, skip: usize, most: usize) -> (Vec<ResourceId>, usize) {
    let count = ids.len();
    (ids.into_iter().skip(skip).take(most).collect(), count)
}

/// The values that a change replaced.
fn values(change: &ReplacedResources) -> impl Iterator<Item = (ResourceId, Option<StoredResource>)> {
    let documents = change.documents.iter().map(|(kind, name, document)| {
        ((ResourceKind::Document(*kind), name.clone()), document.clone().map(StoredResource::Document))
    });
    let consumers = change.consumers.iter().map(|(name, consumer)| {
        ((ResourceKind::Consumer, name.clone()), consumer.clone().map(StoredResource::Consumer))
    });
    documents.chain(consumers)
}

/// The part of a change that concerns one resource. The lists of a change are sorted, so its size hardly matters.
fn only(change: &ReplacedResources, kind: ResourceKind, name: &Name) -> ReplacedResources {
    fn found<T: Clone>(list: &[T], order: impl FnMut(&T) -> Ordering) -> Vec<T> {
        list.binary_search_by(order).ok().and_then(|place| list.get(place)).cloned().into_iter().collect()
    }
    let wanted = ownable(kind, name);
    let mut part =
        ReplacedResources { owners: found(&change.owners, |(one, _)| one.cmp(&wanted)), ..Default::default() };
    match kind {
        ResourceKind::Consumer => part.consumers = found(&change.consumers, |(one, _)| one.cmp(name)),
        ResourceKind::Document(kind) => {
            part.documents = found(&change.documents, |(of, one, _)| (*of, one).cmp(&(kind, name)));
        }
    }
    part
}

/// Takes `versions` back to before a change.
fn undo(versions: &mut BTreeMap<ResourceId, ResourceVersion>, change: &ReplacedResources) {
    let single = versions.keys().next().filter(|_| versions.len() == 1);
    let narrowed = single.map(|(kind, name)| only(change, *kind, name));
    let change = narrowed.as_ref().unwrap_or(change);
    for (id, value) in values(change) {
        if let Some(version) = versions.get_mut(&id) {
            // A change lists no owner for a resource that it created.
            version.owner = version.owner.take().filter(|_| value.is_some());
            version.value = value;
        }
    }
    for (resource, owner) in &change.owners {
        let (resource_kind, name) = parts(resource);
        if let Some(version) = versions.get_mut(&(resource_kind, name.clone())) {
            version.owner.clone_from(owner);
        }
    }
}

const fn parts(resource: &Ownable) -> (ResourceKind, &Name) {
    match resource {
        Ownable::Consumer(name) => (ResourceKind::Consumer, name),
        Ownable::Document(kind, name) => (ResourceKind::Document(*kind), name),
    }
}

#[cfg(test)]
mod tests;
