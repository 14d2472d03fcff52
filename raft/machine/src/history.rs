//! Past versions of resources, for rollbacks and for questions about past access. Kept with [`crate::Feature::History`].
//!
//! Each change stores the values it replaced. The resources at a past time are the current ones with every later change
//! undone. The history is bounded: the oldest changes are dropped, and earlier times can no longer be queried.

use crate::{
    Feature,
    bucket::Limit,
    cap::{HISTORY_BYTES_MAX, HISTORY_CHANGE_BYTES_MAX, HISTORY_MAX},
    consumer::Consumer,
    name::Name,
    owner::Ownable,
    record::{Record, RecordKey},
    registry::Registry,
    resource::{Document, Kind},
    state::State,
    time::Wall,
};
use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The approximate size of an entry, excluding its strings.
const ENTRY_BYTES: usize = 64;

/// The values that one resource change replaced. `None` means that the resource did not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplacedResources {
    /// When they changed.
    pub at: Wall,
    /// Documents.
    pub documents: Vec<(Kind, Name, Option<Document>)>,
    /// Consumers.
    pub consumers: Vec<(Name, Option<Arc<Consumer>>)>,
    /// The rules of limits, which are needed to interpret their documents.
    pub limits: Vec<(Name, Option<Limit>)>,
    /// The owners of the resources that existed before and changed their owner, or lost it by deletion. Serialized
    /// separately, so that changes without any keep their original encoding.
    #[serde(skip)]
    pub owners: Vec<(Ownable, Option<Name>)>,
}

/// The retained resource changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceHistory {
    /// The changes, by the revision they created. Past resources are known from the first change on.
    pub changes: OrdMap<u64, Arc<ReplacedResources>>,
    /// The approximate total size of the changes.
    pub(crate) bytes: usize,
}

/// The registry at a past time.
#[derive(Clone, Debug)]
pub struct PastRegistry {
    /// Consumers, documents, limits and their owners as they were then. Everything else is current; keys carry their own creation
    /// time.
    pub registry: Registry,
    /// Consumers deleted since then, along with their keys.
    pub deleted: BTreeSet<Name>,
}

impl ReplacedResources {
    /// The values in `before` that `after` replaced.
    fn between(before: &Registry, after: &Registry, at: Wall) -> Self {
        let documents = replaced(&before.documents, &after.documents);
        let mut owners = replaced(&before.owners, &after.owners);
        owners.retain(|(resource, _)| before.has_resource(resource));
        Self {
            at,
            documents: documents.into_iter().map(|((kind, name), document)| (kind, name, document)).collect(),
            consumers: replaced(&before.consumers, &after.consumers),
            limits: replaced(&before.limits, &after.limits),
            owners,
        }
    }

    fn is_too_large(&self) -> bool {
        self.bytes() > HISTORY_CHANGE_BYTES_MAX
    }

    /// The approximate memory use, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let documents = self.documents.iter().map(|(_, _, document)| document.as_ref().map_or(0, |it| it.bytes.len()));
        let consumers = self.consumers.iter().map(|(_, consumer)| consumer.as_ref().map_or(0, |it| it.spec().bytes()));
        let entries = [self.documents.len(), self.consumers.len(), self.limits.len(), self.owners.len()];
        let entries = entries.into_iter().fold(0, usize::saturating_add);
        documents.chain(consumers).fold(entries.saturating_mul(ENTRY_BYTES), usize::saturating_add)
    }
}

/// The old value of each entry that differs between the maps; `None` for an added entry.
fn replaced<K: Ord + Clone, V: PartialEq + Clone>(before: &OrdMap<K, V>, after: &OrdMap<K, V>) -> Vec<(K, Option<V>)> {
    let differences = before.diff(after).map(|difference| match difference {
        DiffItem::Add(key, _) => (key.clone(), None),
        DiffItem::Update { old: (key, value), .. } | DiffItem::Remove(key, value) => (key.clone(), Some(value.clone())),
    });
    differences.collect()
}

impl ResourceHistory {
    /// The earliest time for which the resources are known.
    #[must_use]
    pub fn begins(&self) -> Option<Wall> {
        self.changes.get_min().map(|(_, change)| change.at)
    }

    /// The revision of the oldest change that is kept.
    pub(crate) fn oldest(&self) -> u64 {
        self.changes.get_min().map_or(u64::MAX, |(revision, _)| *revision)
    }

    pub(crate) fn add(&mut self, revision: u64, change: ReplacedResources) -> bool {
        self.bytes = self.bytes.saturating_add(change.bytes());
        self.changes.insert(revision, Arc::new(change)).is_none()
    }

    fn drop_oldest(&mut self) {
        if let Some((revision, oldest)) = self.changes.get_min().map(|(revision, oldest)| (*revision, oldest.bytes())) {
            self.changes.remove(&revision);
            self.bytes = self.bytes.saturating_sub(oldest);
        }
    }
}

impl Registry {
    /// Whether the change to `after` is too large for the history, which then starts again.
    #[must_use]
    pub fn restarts_history(&self, after: &Self) -> bool {
        self.has(Feature::History) && ReplacedResources::between(self, after, Wall(0)).is_too_large()
    }
}

impl State {
    /// Records the values replaced by the change that created the current revision.
    pub(crate) fn keep_replaced(&mut self, before: &Registry) {
        let (registry, at) = (&self.registry, self.at.wall);
        let begins = self.history.changes.is_empty();
        let is_same = registry.resources_revision == before.resources_revision
            && before.consumers.diff(&registry.consumers).next().is_none();
        if !registry.has(Feature::History) || !begins && is_same {
            return;
        }
        let mut change = ReplacedResources { at, ..ReplacedResources::default() };
        // The first entry only marks the start of the history. Earlier values can never be queried.
        if !begins {
            change = ReplacedResources::between(before, registry, at);
        }
        if change.is_too_large() {
            self.history = ResourceHistory::default();
            change = ReplacedResources { at, ..ReplacedResources::default() };
        }
        self.history.add(registry.revision, change);
        while self.history.changes.len() > HISTORY_MAX || self.history.bytes > HISTORY_BYTES_MAX {
            self.history.drop_oldest();
        }
    }

    /// The registry with the resources as they were at `at`.
    ///
    /// # Errors
    /// The history does not reach back to `at`. The error holds the start of the history, if there is one.
    pub fn registry_at(&self, at: Wall) -> Result<PastRegistry, Option<Wall>> {
        let begins = self.history.begins();
        if begins.is_none_or(|begins| at < begins) {
            return Err(begins);
        }
        let mut registry = self.registry.clone();
        let mut deleted = BTreeSet::new();
        for (_, change) in self.history.changes.iter().rev().take_while(|(_, change)| change.at > at) {
            for (kind, name, document) in &change.documents {
                restore(&mut registry.documents, &(*kind, name.clone()), document.as_ref());
            }
            for (name, limit) in &change.limits {
                restore(&mut registry.limits, name, limit.as_ref());
            }
            for (resource, owner) in &change.owners {
                restore(&mut registry.owners, resource, owner.as_ref());
            }
            for (name, consumer) in &change.consumers {
                if !restore(&mut registry.consumers, name, consumer.as_ref()) {
                    deleted.insert(name.clone());
                }
            }
        }
        Ok(PastRegistry { registry, deleted })
    }
}

pub(crate) fn record((revision, change): (&u64, &Arc<ReplacedResources>)) -> (RecordKey, Record) {
    let record = match change.owners.as_slice() {
        [] => Record::Replaced(Arc::clone(change)),
        owners => Record::ReplacedWithOwners(Arc::clone(change), owners.to_vec()),
    };
    (RecordKey::Replaced(*revision), record)
}

/// Restores an entry's old value. Returns `false` if the map had no current value for the key.
fn restore<K: Ord + Clone, V: Clone>(map: &mut OrdMap<K, V>, key: &K, value: Option<&V>) -> bool {
    match value {
        Some(value) => map.insert(key.clone(), value.clone()).is_some(),
        None => map.remove(key).is_some(),
    }
}
