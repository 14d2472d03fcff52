//! The indexes behind the lists. Each is built when a page first needs it, and then follows the registry by its
//! difference, so a page pays only for what has changed since the last one. They are neither stored nor replicated.

use super::rows::{Facet, Listed, RowId, SortTerm};
use machine::{RecordKey, Registry, State, owner::Ownable};
use resources::ResourceKind;
use std::collections::{BTreeMap, BTreeSet};

/// A place in an index.
pub(super) type ListPosition = (SortTerm, RowId);

/// The indexes that pages have needed so far.
#[derive(Default)]
pub(crate) struct ListIndexes(BTreeMap<(Listed, Facet), FacetIndex>);

struct FacetIndex {
    entries: BTreeSet<ListPosition>,
    /// The part of the state that `entries` reflects.
    source: State,
}

impl ListIndexes {
    /// An index of `registry`. Adds the rows that it had to read to `examined`.
    pub(super) fn of(
        &mut self,
        registry: &Registry,
        listed: Listed,
        facet: &Facet,
        examined: &mut usize,
    ) -> &BTreeSet<ListPosition> {
        let entries_of = |registry: &Registry, row: RowId| {
            listed.terms(registry, facet, &row).into_iter().map(move |term| (term, row.clone()))
        };
        let source = source(registry, listed);
        let index = self.0.entry((listed, facet.clone())).or_insert_with(|| {
            let rows = listed.all(registry).inspect(|_| *examined += 1);
            FacetIndex { entries: rows.flat_map(|row| entries_of(registry, row)).collect(), source: source.clone() }
        });
        for row in source.changes_since(&index.source).into_iter().filter_map(|(key, _)| row_of(listed, key)) {
            *examined += 1;
            for entry in entries_of(&index.source.registry, row.clone()) {
                index.entries.remove(&entry);
            }
            index.entries.extend(entries_of(registry, row));
        }
        index.source = source;
        &index.entries
    }

    /// Drops the indexes that differ from `registry` in more than `behind_max` records.
    pub(crate) fn drop_stale(&mut self, registry: &Registry, behind_max: usize) {
        self.0.retain(|(listed, _), index| source(registry, *listed).changes_since(&index.source).len() <= behind_max);
    }
}

/// A state with only the maps that a list reads, so that an index compares and retains nothing else.
fn source(registry: &Registry, listed: Listed) -> State {
    let mut kept = Registry::default();
    match listed {
        Listed::Keys => kept.keys = registry.keys.clone(),
        Listed::Resources(ResourceKind::Consumer) => {
            (kept.consumers, kept.owners) = (registry.consumers.clone(), registry.owners.clone());
        }
        Listed::Resources(ResourceKind::Document(_)) => {
            (kept.documents, kept.owners) = (registry.documents.clone(), registry.owners.clone());
        }
    }
    State { registry: kept, ..State::default() }
}

/// The row that a record belongs to, if it is one of this list.
fn row_of(listed: Listed, key: RecordKey) -> Option<RowId> {
    let (of, row) = match key {
        RecordKey::Key(id) => (Listed::Keys, RowId::Key(id)),
        RecordKey::Consumer(name) | RecordKey::Owner(Ownable::Consumer(name)) => {
            (Listed::Resources(ResourceKind::Consumer), RowId::Name(name))
        }
        RecordKey::Document(kind, name) | RecordKey::Owner(Ownable::Document(kind, name)) => {
            (Listed::Resources(ResourceKind::Document(kind)), RowId::Name(name))
        }
        _ => return None,
    };
    (of == listed).then_some(row)
}
