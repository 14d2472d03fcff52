//! Tells a resource from an earlier one of the same name. Kept with [`crate::Feature::Lifetimes`].
//!
//! Buckets, ACME orders and the counts of a node are filed under names, and outlast a deletion. A reader of the registry
//! can also skip the states between a deletion and the next creation. So a limit or certificate has the revision that
//! created it. Consumers are too many for that: their deletions are listed instead, as far back as the history reaches.

use crate::{
    Feature,
    allowance::BucketId,
    limit::Rule,
    name::Name,
    plan::{ConsumerPart, OWN_PART_PREFIX},
    record::{ChangeSink, Record, RecordKey, add_differences},
    registry::Registry,
    resource::Kind,
    state::State,
};
use imbl::{OrdMap, ordmap::DiffItem};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Deletions that one sweep forgets. It runs once a minute.
const FORGOTTEN_PER_SWEEP_MAX: usize = 10_000;

/// When resources were created and deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceLifetimes {
    /// The revision that created each limit, suspension rule and certificate.
    created: OrdMap<(Kind, Name), u64>,
    /// The deleted consumers, by the revision that deleted them.
    deleted: OrdMap<(u64, Name), ()>,
}

impl Registry {
    /// Whether a limit, suspension rule or certificate is known to have been created after this revision.
    #[must_use]
    pub fn was_created_after(&self, kind: Kind, name: &Name, revision: u64) -> bool {
        self.lifetimes.created.get(&(kind, name.clone())).is_some_and(|created| *created > revision)
    }

    /// Whether a certificate is certainly the one that had its name at this revision. It may have been edited.
    #[must_use]
    pub fn is_same_certificate(&self, name: &Name, revision: u64) -> bool {
        let is_edited = || self.has(Feature::Lifetimes) && !self.was_created_after(Kind::Certificate, name, revision);
        self.document(Kind::Certificate, name).is_some_and(|document| document.revision <= revision || is_edited())
    }

    /// The consumers that were deleted since `earlier`. Some of the names may be in use again.
    #[must_use]
    pub fn consumers_deleted_since(&self, earlier: &Self) -> BTreeSet<Name> {
        let missing = earlier.consumers.diff(&self.consumers).filter_map(|difference| match difference {
            DiffItem::Remove(name, _) => Some(name),
            DiffItem::Add(..) | DiffItem::Update { .. } => None,
        });
        let listed = self.lifetimes.deleted.range((earlier.revision.saturating_add(1), Name::least())..);
        missing.chain(listed.map(|((_, name), ())| name)).cloned().collect()
    }

    /// The consumers that were created since `earlier` under the name of a deleted one.
    #[must_use]
    pub fn namesakes_since(&self, earlier: &Self) -> BTreeSet<Name> {
        if self.lifetimes.deleted.is_empty() || self.consumers.ptr_eq(&earlier.consumers) {
            return BTreeSet::new();
        }
        let is_new = |(deleted, name): &&(u64, Name)| {
            self.consumers.contains_key(name) && (*deleted > earlier.revision || !earlier.consumers.contains_key(name))
        };
        self.lifetimes.deleted.keys().filter(is_new).map(|(_, name)| name.clone()).collect()
    }
}

impl State {
    /// Fills the buckets of rates that the deleted namesakes of new consumers have left. At the deletion, that would give
    /// a second burst to a node that does not enforce it yet.
    pub(crate) fn refill_rates(&mut self, before: &Registry) {
        let (registry, buckets) = (&self.registry, &mut self.buckets);
        if !registry.has(Feature::Lifetimes) || registry.lifetimes.deleted.is_empty() {
            return;
        }
        let changed = registry.consumers_changed_since(before);
        let is_new = |name: &&Name| changed.contains(*name) && !before.consumers.contains_key(*name);
        let deleted = changed.iter().any(|name| is_new(&name)).then(|| registry.lifetimes.deleted.keys());
        let names: BTreeSet<&str> =
            deleted.into_iter().flatten().map(|(_, name)| name).filter(is_new).map(Name::as_str).collect();
        let Some((first, last)) = names.first().zip(names.last()) else { return };
        for (limit, _) in registry.limits.iter().filter(|(_, it)| matches!(it.rule, Rule::Rate(_))) {
            let Some(part) = &registry.terms_of(limit).consumer_part else { continue };
            let [from, to] = match part {
                ConsumerPart::Key(_) => continue,
                ConsumerPart::Name(0) => [first, last].map(|name| (*name).to_owned()),
                ConsumerPart::Attribute(0, _) => [first, last].map(|name| format!("{OWN_PART_PREFIX}{name}")),
                _ => Default::default(),
            };
            // Subjects are UTF-8, so none has the byte 0xff.
            let [from, to] = [from.into_bytes(), [to.as_bytes(), &[0xff]].concat()]
                .map(|subject| BucketId { limit: limit.clone(), subject: subject.into() });
            let ids = buckets.buckets.range(from..to).map(|(id, _)| id);
            let ids: Vec<BucketId> =
                ids.filter(|id| part.named(&id.subject).is_some_and(|it| names.contains(it))).cloned().collect();
            for id in ids {
                if let Some((subject, bucket)) =
                    buckets.subject_limit(registry, self.at.wall, &id).zip(buckets.buckets.get_mut(&id))
                {
                    Arc::make_mut(bucket).start_for_namesake(&subject.limit, self.at);
                }
            }
        }
    }
}

impl ResourceLifetimes {
    /// The revision that created a limit, if it is known.
    pub(crate) fn of_limit(&self, name: &Name) -> Option<u64> {
        self.created.get(&(Kind::Limit, name.clone())).copied()
    }

    /// The revisions after this one that deleted each consumer.
    pub(crate) fn deletions_after(&self, revision: u64) -> BTreeMap<Name, Vec<u64>> {
        let mut deletions: BTreeMap<Name, Vec<u64>> = BTreeMap::new();
        for ((at, name), ()) in self.deleted.range((revision.saturating_add(1), Name::least())..) {
            deletions.entry(name.clone()).or_default().push(*at);
        }
        deletions
    }

    pub(crate) fn begin(&mut self, kind: Kind, name: &Name, revision: u64) {
        if matches!(kind, Kind::Limit | Kind::Suspension | Kind::Certificate) {
            self.created.insert((kind, name.clone()), revision);
        }
    }

    pub(crate) fn end(&mut self, kind: Kind, name: &Name) {
        self.created.remove(&(kind, name.clone()));
    }

    pub(crate) fn end_consumer(&mut self, name: &Name, revision: u64) {
        self.deleted.insert((revision, name.clone()), ());
    }

    /// Forgets deletions before the revision `oldest`.
    pub(crate) fn sweep(&mut self, oldest: u64) {
        let past = self.deleted.keys().take_while(|(revision, _)| *revision < oldest).take(FORGOTTEN_PER_SWEEP_MAX);
        for key in past.cloned().collect::<Vec<_>>() {
            self.deleted.remove(&key);
        }
    }

    /// Whether each creation has its document, and nothing is newer than the registry.
    pub(crate) fn fits(&self, registry: &Registry) -> bool {
        self.created.iter().all(|(key, created)| registry.documents.get(key).is_some_and(|it| *created <= it.revision))
            && self.deleted.get_max().is_none_or(|((revision, _), ())| *revision <= registry.revision)
    }

    pub(crate) fn records(&self) -> impl Iterator<Item = (RecordKey, Record)> {
        self.created.iter().map(creation).chain(self.deleted.iter().map(deletion))
    }

    pub(crate) fn changes_since(&self, earlier: &Self, each: ChangeSink<'_>) {
        add_differences(each, &earlier.created, &self.created, creation);
        add_differences(each, &earlier.deleted, &self.deleted, deletion);
    }

    /// Adds a [`Record::Revision`]. Returns whether it was new, or `None` if it does not fit its key.
    pub(crate) fn add(&mut self, key: RecordKey, revision: u64) -> Option<bool> {
        match key {
            RecordKey::Created(kind, name) => Some(self.created.insert((kind, name), revision).is_none()),
            RecordKey::DeletedConsumer(at, name) if at == revision => {
                Some(self.deleted.insert((at, name), ()).is_none())
            }
            _ => None,
        }
    }
}

fn creation(((kind, name), revision): (&(Kind, Name), &u64)) -> (RecordKey, Record) {
    (RecordKey::Created(*kind, name.clone()), Record::Revision(*revision))
}

fn deletion(((revision, name), ()): (&(u64, Name), &())) -> (RecordKey, Record) {
    (RecordKey::DeletedConsumer(*revision, name.clone()), Record::Revision(*revision))
}
