//! Navigates a YAML tree in which any part may be missing. Every lookup on a missing node yields a missing node.

use crate::budget::{ITEM_BYTES, ImportBudget};
use resources::tree::{TreeEntry, Value, YamlNode};

/// A node of the tree, possibly missing. `null` counts as missing, because gateway exports write it for unset fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lookup<'a> {
    node: Option<&'a YamlNode>,
    /// The line of the node's key, if it has one.
    line: u32,
    budget: Option<&'a ImportBudget>,
}

impl<'a> Lookup<'a> {
    pub fn root(node: &'a YamlNode, budget: &'a ImportBudget) -> Self {
        Self { node: Some(node), line: node.position.line, budget: Some(budget) }
    }

    /// Counts work against the import's budget. Returns whether it may be done.
    pub fn spend(self, count: usize, bytes: usize) -> bool {
        self.budget.is_some_and(|budget| budget.spend(count, bytes))
    }

    fn of_entry(self, entry: &'a TreeEntry) -> Self {
        Self { node: Some(&entry.value), line: entry.key_position.line, ..self }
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
            _ => &[],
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

    /// A field of a map, whatever the case of its name.
    pub fn any_case(self, key: &str) -> Self {
        let entry = self.map().iter().find(|entry| entry.key.eq_ignore_ascii_case(key));
        entry.map(|entry| self.get(&entry.key)).unwrap_or_default()
    }

    /// The first of these fields that is present. For renamed fields.
    pub fn either(self, keys: &[&str]) -> Self {
        keys.iter().map(|key| self.get(key)).find(|value| value.is_there()).unwrap_or_default()
    }

    /// The items of a list. A single scalar counts as a list of one.
    pub fn items(self) -> Vec<Self> {
        match self.value() {
            Some(Value::List(items)) if self.spend(items.len(), ITEM_BYTES) => {
                items.iter().map(|node| Self { node: Some(node), line: node.position.line, ..self }).collect()
            }
            Some(Value::List(_) | Value::Map(_)) | None => Vec::new(),
            Some(_) => vec![self],
        }
    }

    /// The items of a list that are maps.
    pub fn maps(self) -> Vec<Self> {
        self.items().into_iter().filter(|item| item.is_map()).collect()
    }

    /// A string, number or boolean, as text.
    pub fn text(self) -> Option<String> {
        match self.value()? {
            Value::Text(text) | Value::Number(text) => self.spend(1, text.len()).then(|| text.clone()),
            Value::Integer(number) => Some(number.to_string()),
            Value::Bool(truth) => Some(truth.to_string()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The items of a list, as text.
    pub fn texts(self) -> Vec<String> {
        let items = self.items();
        let texts: Vec<String> = items.iter().filter_map(|item| item.text()).collect();
        self.note_unless(texts.len() == items.len() && self.map().is_empty());
        texts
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
        let value = self.text().and_then(|text| parse(&text));
        self.note_unless(value.is_some());
        value
    }

    /// Notes a value that is present but has the wrong type, so that it does not count as absent.
    fn note_unless(self, is_read: bool) {
        if let Some(budget) = self.budget.filter(|_| !is_read && self.is_there()) {
            budget.note_unreadable(self.line);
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
        !self.items().is_empty() || !self.map().is_empty()
    }

    pub fn is_map(self) -> bool {
        matches!(self.value(), Some(Value::Map(_)))
    }
}
