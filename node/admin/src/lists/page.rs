//! Selects one page of a list with bounded work. If the search or a filter leaves few rows, these are sorted in memory.
//! Otherwise the page is read from the index of its order, skipping the rows that do not match.
//!
//! INVARIANT: with its indexes up to date, a page reads a number of rows that does not depend on the length of the list
//! (`a_page_reads_no_more_of_100_000_rows_than_of_1_000`).

use super::{
    index::{ListIndexes, ListPosition},
    rows::{Facet, Listed, RowId, SortTerm, term},
};
use machine::{Name, Registry, Wall, key::KeyState};
use pki::problem::Problem;
use proto::admin::PageInfo;
use resources::ResourceKind;
use std::{collections::BTreeSet, ops::Bound};

/// The most rows that are sorted in memory.
pub(super) const CANDIDATES_MAX: usize = 1_000;
/// Consumers or keys that one page may scan.
pub(super) const SCAN_MAX: usize = 2_000;
/// Documents that one page may scan. More than for consumers, because their search has no index.
const DOCUMENT_SCAN_MAX: usize = 20_000;
/// A document counts as one more row of a scan for each this many bytes.
const ROW_BYTES: usize = 1_024;

/// What a request asks of a list.
pub(super) struct ListQuery {
    pub listed: Listed,
    /// In lower case; empty for all rows.
    pub search: String,
    /// The term that a row must have in each of these facets.
    pub filters: Vec<(Facet, String)>,
    /// The state that a key must have at this time.
    pub key_state: Option<(KeyState, Wall)>,
    pub sort: Facet,
    pub descending: bool,
    pub cursor: Option<PageCursor>,
    pub size: usize,
}

/// A parsed page token: the page lies directly after or before this position.
pub(super) struct PageCursor {
    position: ListPosition,
    is_before: bool,
}

/// The rows of one page, in order.
pub(super) struct SelectedRows {
    pub rows: Vec<RowId>,
    pub info: PageInfo,
}

type ListPositions<'a> = Box<dyn Iterator<Item = ListPosition> + 'a>;

impl ListQuery {
    pub(super) fn select(&self, indexes: &mut ListIndexes, registry: &Registry) -> SelectedRows {
        let mut examined = 0;
        let total = match self.listed {
            Listed::Keys => registry.keys.len(),
            Listed::Resources(ResourceKind::Consumer) => registry.consumers.len(),
            Listed::Resources(_) => indexes.of(registry, self.listed, &Facet::Id, &mut examined).len(),
        } as u64;
        let mut page = match self.candidates(indexes, registry, &mut examined) {
            Some(candidates) => self.among(registry, candidates),
            None => {
                let mut page = self.scan(registry, self.in_order(indexes, registry, &mut examined));
                page.info.matches = (self.search.is_empty() && self.filters.is_empty()).then_some(total);
                page
            }
        };
        page.info.total = total;
        page.info.examined += examined as u64;
        page
    }

    /// The rows that the search or a selective filter leaves. For a search, one more than [`CANDIDATES_MAX`] means that
    /// there are further ones.
    fn candidates(&self, indexes: &mut ListIndexes, registry: &Registry, examined: &mut usize) -> Option<Vec<RowId>> {
        let found = (!self.search.is_empty() && !self.lists_documents()).then(|| {
            let words = indexes.of(registry, self.listed, &Facet::Words, examined);
            let words = words.range((term(&self.search), RowId::Least)..);
            let words = words.take_while(|(word, _)| word.starts_with(self.search.as_bytes()));
            words.take(CANDIDATES_MAX + 1).map(|(_, row)| row.clone()).collect::<Vec<_>>()
        });
        *examined += found.as_ref().map_or(0, Vec::len);
        if found.as_ref().is_some_and(|rows| rows.len() <= CANDIDATES_MAX) {
            return found;
        }
        for (facet, text) in self.filters.iter().filter(|_| !self.lists_documents() || self.search.is_empty()) {
            let rows: Vec<RowId> = match (facet, Name::new(text)) {
                (Facet::Consumer, Ok(consumer)) => {
                    registry.keys_of(&consumer).take(CANDIDATES_MAX + 1).map(|key| RowId::Key(key.id)).collect()
                }
                _ => {
                    let index = indexes.of(registry, self.listed, facet, examined);
                    with_term(index, text, None, false).take(CANDIDATES_MAX + 1).map(|(_, row)| row).collect()
                }
            };
            *examined += rows.len();
            if rows.len() <= CANDIDATES_MAX {
                return Some(rows);
            }
        }
        found
    }

    /// Filters and sorts a few rows.
    fn among(&self, registry: &Registry, candidates: Vec<RowId>) -> SelectedRows {
        let search_cut = candidates.len() > CANDIDATES_MAX;
        let matching = candidates.into_iter().take(CANDIDATES_MAX).filter(|row| self.matches(registry, row));
        let sorted: BTreeSet<ListPosition> =
            matching.filter_map(|row| Some((self.listed.terms(registry, &self.sort, &row).pop()?, row))).collect();
        let mut page = self.scan(registry, beyond(&sorted, self.start(), self.is_reversed()));
        page.info.search_cut = search_cut;
        page.info.matches = (!search_cut).then_some(sorted.len() as u64);
        page
    }

    /// The positions from the cursor on, in the direction of reading.
    fn in_order<'a>(
        &self,
        indexes: &'a mut ListIndexes,
        registry: &'a Registry,
        examined: &mut usize,
    ) -> ListPositions<'a> {
        let (from, is_reversed) = (self.start().map(|(_, row)| row), self.is_reversed());
        // The rows with one term are in the order of their ids, so a filter's index serves that order too.
        if let Some((facet, text)) =
            self.filters.iter().find(|(facet, _)| self.sort == Facet::Id || self.sort == *facet)
        {
            let rows = with_term(indexes.of(registry, self.listed, facet, examined), text, from, is_reversed);
            return if self.sort == Facet::Id {
                Box::new(rows.map(|(_, row)| (SortTerm::default(), row)))
            } else {
                rows
            };
        }
        match self.listed.by_id(registry, from, is_reversed).filter(|_| self.sort == Facet::Id) {
            Some(rows) => Box::new(rows.map(|row| (SortTerm::default(), row))),
            None => beyond(indexes.of(registry, self.listed, &self.sort, examined), self.start(), is_reversed),
        }
    }

    /// Takes the matching rows until the page is full, or the scan reaches its bound.
    fn scan(&self, registry: &Registry, positions: ListPositions<'_>) -> SelectedRows {
        let mut budget = if self.lists_documents() { DOCUMENT_SCAN_MAX } else { SCAN_MAX };
        let (mut info, mut found) = (PageInfo::default(), Vec::new());
        let (mut first, mut last, mut has_more) = (None, None, false);
        for position in positions {
            let is_match = self.matches(registry, &position.1);
            if budget == 0 || (is_match && found.len() == self.size) {
                (has_more, info.scan_cut) = (true, found.len() < self.size);
                break;
            }
            budget = budget.saturating_sub(1 + self.document(registry, &position.1).len() / ROW_BYTES);
            info.examined += 1;
            found.extend(is_match.then(|| position.1.clone()));
            first.get_or_insert_with(|| position.clone());
            last = Some(position);
        }
        let (mut behind, mut ahead) = (first.filter(|_| self.cursor.is_some()), last.filter(|_| has_more));
        if self.cursor.as_ref().is_some_and(|cursor| cursor.is_before) {
            found.reverse();
            std::mem::swap(&mut behind, &mut ahead);
        }
        info.previous_page_token = behind.map(|position| token("before", &position)).unwrap_or_default();
        info.next_page_token = ahead.map(|position| token("after", &position)).unwrap_or_default();
        SelectedRows { rows: found, info }
    }

    fn matches(&self, registry: &Registry, row: &RowId) -> bool {
        let has = |(facet, text): &(Facet, String)| self.listed.terms(registry, facet, row).contains(&term(text));
        self.filters.iter().all(has)
            && self.key_state.is_none_or(|(state, now)| row.key(registry).is_some_and(|key| key.state(now) == state))
            && (self.search.is_empty() || self.is_found(registry, row))
    }

    fn is_found(&self, registry: &Registry, row: &RowId) -> bool {
        if self.lists_documents() {
            let text = String::from_utf8_lossy(self.document(registry, row));
            return [&*row.to_string(), &*text].iter().any(|text| text.to_lowercase().contains(&self.search));
        }
        self.listed.terms(registry, &Facet::Words, row).iter().any(|word| word.starts_with(self.search.as_bytes()))
    }

    /// The stored bytes of a row that is a document; otherwise empty.
    fn document<'r>(&self, registry: &'r Registry, row: &RowId) -> &'r [u8] {
        let (Listed::Resources(ResourceKind::Document(kind)), RowId::Name(name)) = (self.listed, row) else {
            return &[];
        };
        registry.document(kind, name).map(|document| &*document.bytes).unwrap_or_default()
    }

    const fn lists_documents(&self) -> bool {
        matches!(self.listed, Listed::Resources(ResourceKind::Document(_)))
    }

    fn start(&self) -> Option<&ListPosition> {
        self.cursor.as_ref().map(|cursor| &cursor.position)
    }

    fn is_reversed(&self) -> bool {
        self.descending != self.cursor.as_ref().is_some_and(|cursor| cursor.is_before)
    }
}

/// The entries of an index that follow `from`, or that precede it in reverse.
fn beyond<'a>(index: &'a BTreeSet<ListPosition>, from: Option<&ListPosition>, is_reversed: bool) -> ListPositions<'a> {
    let from = from.cloned().map_or(Bound::Unbounded, Bound::Excluded);
    match is_reversed {
        true => Box::new(index.range((Bound::Unbounded, from)).rev().cloned()),
        false => Box::new(index.range((from, Bound::Unbounded)).cloned()),
    }
}

/// Like [`beyond`], for the entries with one term.
fn with_term<'a>(
    index: &'a BTreeSet<ListPosition>,
    text: &str,
    from: Option<&RowId>,
    is_reversed: bool,
) -> ListPositions<'a> {
    let wanted = term(text);
    let from = match from {
        Some(row) => (wanted.clone(), row.clone()),
        // The term with a zero byte appended is the next possible one.
        None if is_reversed => ([&*wanted, &[0]].concat().into(), RowId::Least),
        None => (wanted.clone(), RowId::Least),
    };
    Box::new(beyond(index, Some(&from), is_reversed).take_while(move |(term, _)| *term == wanted))
}

fn token(side: &str, (term, row): &ListPosition) -> String {
    format!("{side}.{}.{row}", hex::encode(term))
}

impl PageCursor {
    /// Parses the field `page_token`, which is empty for the first page.
    pub(super) fn read(listed: Listed, token: &str) -> Result<Option<Self>, Problem> {
        if token.is_empty() {
            return Ok(None);
        }
        let read = || {
            let (side, rest) = token.split_once('.').filter(|(side, _)| ["before", "after"].contains(side))?;
            let (term, row) = rest.split_once('.')?;
            Some(Self { position: (hex::decode(term).ok()?.into(), listed.read_id(row)?), is_before: side == "before" })
        };
        read()
            .map(Some)
            .ok_or_else(|| Problem::invalid("page_token: is not a token of this list").hint("start at the first page"))
    }
}
