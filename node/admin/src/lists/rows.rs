//! The rows of each list, and the terms under which a row is sorted, filtered and found.

use machine::{
    Name, Registry,
    consumer::Consumer,
    key::{Key, KeyId},
};
use resources::ResourceKind;
use std::{fmt, ops::Bound};

/// Longer terms are truncated. Every name fits.
pub(super) const TERM_BYTES_MAX: usize = Name::BYTES_MAX;
/// Words of one text by which it can be found. Bounds the entries of a row in the search index.
const WORDS_MAX: usize = 8;
/// The attribute that names a plan by default.
pub(super) const PLAN: &str = "plan";
pub(super) const ENABLED: &str = "enabled";
pub(super) const DISABLED: &str = "disabled";
/// The term of a missing value. It sorts after all text.
const MISSING: &[u8] = &[0xff];

/// Bytes that sort like the value that they stand for.
pub(super) type SortTerm = Box<[u8]>;

/// What a list holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Listed {
    Resources(ResourceKind),
    Keys,
}

/// Identifies a row in its list.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowId {
    /// Sorts before every row, and is the id of none.
    Least,
    Name(Name),
    Key(KeyId),
}

/// A property of rows that can have an index.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Facet {
    /// The name or id alone: its term is empty.
    Id,
    /// The texts that a search compares.
    Words,
    Owner,
    /// The revision of the last change.
    Changed,
    /// The value of this attribute.
    Plan(Name),
    Role,
    /// For a key, every state that it can reach without a write.
    State,
    Consumer,
    Created,
    Expires,
}

impl Listed {
    /// Every row, in order.
    pub(super) fn all(self, registry: &Registry) -> Box<dyn Iterator<Item = RowId> + '_> {
        match self {
            Self::Resources(ResourceKind::Consumer) => Box::new(registry.consumers.keys().cloned().map(RowId::Name)),
            Self::Resources(ResourceKind::Document(kind)) => {
                Box::new(registry.documents_of(kind).map(|(name, _)| RowId::Name(name.clone())))
            }
            Self::Keys => Box::new(registry.keys.iter().map(|key| RowId::Key(key.id))),
        }
    }

    /// The rows beyond `from` in the order of their ids, if the registry's own maps provide that order.
    pub(super) fn by_id<'r>(
        self,
        registry: &'r Registry,
        from: Option<&RowId>,
        is_reversed: bool,
    ) -> Option<Box<dyn Iterator<Item = RowId> + 'r>> {
        match (self, from, is_reversed) {
            (Self::Resources(ResourceKind::Consumer), ..) => {
                let from =
                    if let Some(RowId::Name(name)) = from { Bound::Excluded(name.clone()) } else { Bound::Unbounded };
                let range = if is_reversed { (Bound::Unbounded, from) } else { (from, Bound::Unbounded) };
                let rows = registry.consumers.range::<_, Name>(range).map(|(name, _)| RowId::Name(name.clone()));
                Some(if is_reversed { Box::new(rows.rev()) } else { Box::new(rows) })
            }
            (Self::Keys, Some(&RowId::Key(from)), false) => Some(Box::new(
                registry.keys.from(&from).filter(move |key| key.id != from).map(|key| RowId::Key(key.id)),
            )),
            (Self::Keys, None, false) => Some(self.all(registry)),
            _ => None,
        }
    }

    /// A row's terms. A facet that a list can be sorted by has exactly one. A row that does not exist has none.
    pub(super) fn terms(self, registry: &Registry, facet: &Facet, row: &RowId) -> Vec<SortTerm> {
        let (Self::Resources(kind), RowId::Name(name)) = (self, row) else {
            return row.key(registry).map(|key| key_terms(key, facet)).unwrap_or_default();
        };
        let (revision, consumer) = match kind {
            ResourceKind::Consumer => {
                let consumer = registry.consumers.get(name);
                (consumer.map(|consumer| consumer.revision), consumer)
            }
            ResourceKind::Document(kind) => (registry.document(kind, name).map(|document| document.revision), None),
        };
        let Some(revision) = revision else { return Vec::new() };
        match facet {
            Facet::Id => vec![SortTerm::default()],
            Facet::Changed => vec![number(revision)],
            Facet::Owner => vec![optional(resources::owner_of(registry, kind, name).map(Name::as_str))],
            _ => consumer.map(|consumer| consumer_terms(consumer, facet)).unwrap_or_default(),
        }
    }

    /// Parses the id of a row of this list.
    pub(super) fn read_id(self, text: &str) -> Option<RowId> {
        match self {
            Self::Resources(_) => Name::new(text).ok().map(RowId::Name),
            Self::Keys => text.parse().ok().map(RowId::Key),
        }
    }
}

impl RowId {
    pub(super) fn key<'r>(&self, registry: &'r Registry) -> Option<&'r Key> {
        if let Self::Key(id) = self { registry.keys.get(id) } else { None }
    }
}

impl fmt::Display for RowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Least => Ok(()),
            Self::Name(name) => write!(f, "{name}"),
            Self::Key(id) => write!(f, "{id}"),
        }
    }
}

fn consumer_terms(consumer: &Consumer, facet: &Facet) -> Vec<SortTerm> {
    match facet {
        Facet::Plan(attribute) => vec![optional(consumer.attributes.get(attribute).map(String::as_str))],
        Facet::Role => consumer.roles.iter().map(|role| term(role.as_str())).collect(),
        Facet::State => vec![term(if consumer.enabled { ENABLED } else { DISABLED })],
        Facet::Words => {
            // Plans have their own filter, and would add an entry for every consumer.
            let attributes = consumer.attributes.iter().filter(|(name, _)| name.as_str() != PLAN);
            let mut terms = words(consumer.name.as_str());
            terms.extend(attributes.map(|(_, value)| term(&value.to_lowercase())));
            terms
        }
        _ => Vec::new(),
    }
}

fn key_terms(key: &Key, facet: &Facet) -> Vec<SortTerm> {
    match facet {
        Facet::Id => vec![SortTerm::default()],
        Facet::Consumer => vec![term(key.consumer().as_str())],
        Facet::Created => vec![number(key.created_at().0)],
        Facet::Expires => vec![number(key.current().not_after.map_or(u64::MAX, |end| end.0))],
        Facet::State if key.revoked_at().is_some() => vec![term("revoked")],
        Facet::State => {
            let live = if key.pause().is_some() { "paused" } else { "active" };
            let states = [Some(live), key.previous().map(|_| "rotating"), key.current().not_after.map(|_| "expired")];
            states.into_iter().flatten().map(term).collect()
        }
        Facet::Words => {
            let mut terms = words(key.label().unwrap_or_default());
            terms.extend([term(&key.id.to_string()), term(&key.consumer().as_str().to_lowercase())]);
            terms
        }
        _ => Vec::new(),
    }
}

/// The rest of a text from the beginning of each of its words, in lower case. A number is a word too.
fn words(text: &str) -> Vec<SortTerm> {
    let text = text.to_lowercase();
    let before = std::iter::once(' ').chain(text.chars());
    let starts = text.char_indices().zip(before).filter(|((_, letter), before)| {
        letter.is_alphanumeric() && (!before.is_alphanumeric() || (letter.is_numeric() && !before.is_numeric()))
    });
    starts.take(WORDS_MAX).filter_map(|((at, _), _)| text.get(at..)).map(term).collect()
}

pub(super) fn term(text: &str) -> SortTerm {
    text.as_bytes().get(..TERM_BYTES_MAX).unwrap_or(text.as_bytes()).into()
}

fn optional(text: Option<&str>) -> SortTerm {
    text.map_or_else(|| MISSING.into(), term)
}

fn number(number: u64) -> SortTerm {
    number.to_be_bytes().into()
}
