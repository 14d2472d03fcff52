//! Navigates a YAML tree in which any part may be missing. Every lookup on a missing node yields a missing node.
//!
//! INVARIANT: a value that is read as another type than it has never counts as absent. Every accessor notes it in the
//! budget, and the importer then closes the route or reports it. Code that handles several types itself asks for
//! [`Lookup::lenient`]. Watched by `a_value_of_another_shape_never_changes_the_output_in_silence`.

use crate::draft::RouteOrigin;
use crate::{
    budget::{ITEM_BYTES, ImportBudget},
    variables::{has_placeholder, has_upper_case_placeholder},
};
use resources::tree::{TreeEntry, Value, YamlNode};

/// A node of the tree, possibly missing. `null` counts as missing, because gateway exports write it for unset fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lookup<'a> {
    node: Option<&'a YamlNode>,
    /// The line of the node's key, if it has one.
    line: u32,
    /// The node's key, or that of the list that holds it.
    key: &'a str,
    is_item: bool,
    is_lenient: bool,
    budget: Option<&'a ImportBudget>,
}

impl<'a> Lookup<'a> {
    pub fn root(node: &'a YamlNode, budget: &'a ImportBudget) -> Self {
        Self { node: Some(node), line: node.position.line, budget: Some(budget), ..Self::default() }
    }

    /// Tells this node from all others.
    pub fn origin(self) -> RouteOrigin {
        RouteOrigin::Parsed(self.node.map_or(0, |node| std::ptr::from_ref(node).addr()))
    }

    /// The same node, in which values of the wrong type are not noted.
    pub const fn lenient(self) -> Self {
        Self { is_lenient: true, ..self }
    }

    /// Counts work against the import's budget. Returns whether it may be done.
    pub fn spend(self, count: usize, bytes: usize) -> bool {
        self.budget.is_some_and(|budget| budget.spend(count, bytes))
    }

    fn of_entry(self, entry: &'a TreeEntry) -> Self {
        Self { node: Some(&entry.value), line: entry.key_position.line, key: &entry.key, is_item: false, ..self }
    }

    fn value(self) -> Option<&'a Value> {
        self.node.map(|node| &node.value).filter(|value| !matches!(value, Value::Null) && self.spend(1, 1))
    }

    pub fn is_there(self) -> bool {
        self.value().is_some()
    }

    /// Whether the key is present, even without a value. Traefik treats `tls:` and `tls: {}` alike.
    pub const fn is_set(self) -> bool {
        self.node.is_some()
    }

    /// The 1-based line of the key; 0 if it is missing.
    pub const fn line(self) -> u32 {
        self.line
    }

    fn map(self) -> &'a [TreeEntry] {
        match self.value() {
            // Comparing a key is much cheaper than copying it.
            Some(Value::Map(entries)) if self.spend(entries.len() / 8, 1) => entries,
            _ => {
                self.note_unless(!self.has_content(), "is not a map of options");
                &[]
            }
        }
    }

    /// A map's non-null entries, in document order.
    pub fn entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        self.all_entries().filter(|(_, value)| value.is_there())
    }

    /// A map's entries, including those without a value.
    pub fn all_entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        let entries = self.map().iter().take_while(move |entry| self.spend(1, ITEM_BYTES + entry.key.len()));
        entries.map(move |entry| (entry.key.as_str(), self.of_entry(entry)))
    }

    /// A field of a map.
    pub fn get(self, key: &str) -> Self {
        let entry = self.map().iter().find(|entry| entry.key == key);
        entry.map(|entry| self.of_entry(entry)).unwrap_or_default()
    }

    /// A field of one of Traefik's maps, whatever the case of its name. A switch stands for a map without fields.
    pub fn any_case(self, key: &str) -> Self {
        if matches!(self.lenient().text().as_deref(), Some("" | "true" | "false")) {
            return Self::default();
        }
        let mut found = self.map().iter().filter(|entry| entry.key.eq_ignore_ascii_case(key));
        let Some(first) = found.next() else { return Self::default() };
        if let Some(second) = found.find(|other| other.key != first.key) {
            self.of_entry(second).note("is written twice");
        }
        self.of_entry(first)
    }

    /// An option that has two names, of which only one may have a value.
    pub fn renamed(self, key: &str, other: &str) -> Self {
        let (first, second) = (self.get(key), self.get(other));
        if !first.has_content() {
            return second;
        }
        second.note_unless(!second.has_content(), &format!("is another name for `{key}`, which is set too"));
        first
    }

    /// The first of these fields that is present.
    pub fn either(self, keys: &[&str]) -> Self {
        keys.iter().map(|key| self.get(key)).find(|value| value.is_there()).unwrap_or_default()
    }

    /// The items of a list. A single scalar counts as a list of one.
    pub fn items(self) -> Vec<Self> {
        match self.value() {
            Some(Value::List(items)) if self.spend(items.len(), ITEM_BYTES) => items
                .iter()
                .map(|node| Self { node: Some(node), line: node.position.line, is_item: true, ..self })
                .collect(),
            Some(Value::List(_)) | None => Vec::new(),
            Some(Value::Map(entries)) => {
                self.note_unless(entries.is_empty(), "is not a list");
                Vec::new()
            }
            Some(_) => vec![self],
        }
    }

    /// The items of a list that are maps.
    pub fn maps(self) -> Vec<Self> {
        let mut items = self.items();
        for other in items.extract_if(.., |item| !item.is_map()) {
            other.note_unless(!other.has_content(), "is not a map of options");
        }
        items
    }

    /// A string, number or boolean, as text.
    pub fn text(self) -> Option<String> {
        match self.value()? {
            Value::Text(text) | Value::Number(text) => {
                self.spend(1, text.len()).then(|| crate::variables::pem::unfolded(text))
            }
            Value::Integer(number) => Some(number.to_string()),
            Value::Bool(truth) => Some(truth.to_string()),
            Value::Null | Value::List(_) | Value::Map(_) => {
                self.note_unless(!self.has_content(), "is not a single value");
                None
            }
        }
    }

    /// A text that requests or callers are compared with. An environment variable in it would match none of them.
    pub fn literal(self) -> Option<String> {
        self.without(has_placeholder)
    }

    /// Like [`Self::literal`], for a text that may have the gateway's own variables, such as a header's value.
    pub fn template(self) -> Option<String> {
        self.without(has_upper_case_placeholder)
    }

    /// The key is checked too, because it may be the name of a header.
    fn without(self, has_variable: fn(&str) -> bool) -> Option<String> {
        let text = self.text();
        if has_placeholder(self.key) || text.as_deref().is_some_and(has_variable) {
            self.note("has a variable");
        }
        text
    }

    /// The items of a list, as text.
    pub fn texts(self) -> Vec<String> {
        let text = |item: Self| {
            // A list of nothing but such items would read as empty, which often means "all".
            if !item.has_content() {
                item.note("is empty");
            }
            item.literal()
        };
        self.items().into_iter().filter_map(text).collect()
    }

    /// A non-negative integer. Accepts a `.0` suffix, which some exports write.
    pub fn number(self) -> Option<u64> {
        self.parsed(|text| text.strip_suffix(".0").unwrap_or(text).parse().ok())
    }

    pub fn integer(self) -> Option<i64> {
        self.parsed(|text| text.strip_suffix(".0").unwrap_or(text).parse().ok())
    }

    /// A boolean, in the spellings of YAML 1.1.
    pub fn truth(self) -> Option<bool> {
        self.parsed(|text| match text.to_ascii_lowercase().as_str() {
            "true" | "yes" | "on" => Some(true),
            "false" | "no" | "off" => Some(false),
            _ => None,
        })
    }

    pub fn parsed<T>(self, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let value = self.lenient().text().and_then(|text| parse(&text));
        self.note_unless(value.is_some(), "is a variable or has the wrong type");
        value
    }

    /// Notes a value that is present but cannot be read, so that it does not count as absent.
    fn note_unless(self, is_read: bool, fault: &str) {
        if !is_read && self.is_there() {
            self.note(fault);
        }
    }

    fn note(self, fault: &str) {
        let subject = if self.is_item { "an entry of " } else { "" };
        if let Some(budget) = self.budget.filter(|_| !self.is_lenient && self.spend(1, ITEM_BYTES + self.key.len())) {
            budget.note_unreadable(self.line, format!("{subject}`{}` {fault}", self.key));
        }
    }

    /// The node as JSON text; `null` if it is missing.
    pub fn to_json(self) -> String {
        let text = self.node.and_then(|node| resources::tree::to_json(node).ok()).unwrap_or_default().to_string();
        self.spend(2, text.len());
        text
    }

    /// Whether this is a scalar, or a list or map with an entry.
    pub fn has_content(self) -> bool {
        match self.value() {
            Some(Value::List(items)) => !items.is_empty(),
            Some(Value::Map(entries)) => !entries.is_empty(),
            other => other.is_some(),
        }
    }

    pub fn is_map(self) -> bool {
        matches!(self.value(), Some(Value::Map(_)))
    }
}
