//! Reading a YAML tree of which every part may be missing: what is not there gives nothing at each further step.

use resources::tree::{TreeEntry, Value, YamlNode};

/// A node of the tree, or none. `null` counts as none: exports of gateways write it for fields that are not set.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lookup<'a> {
    node: Option<&'a YamlNode>,
    /// That of the key, where there is one.
    line: u32,
}

impl<'a> Lookup<'a> {
    pub fn root(node: &'a YamlNode) -> Self {
        Self { node: Some(node), line: node.position.line }
    }

    fn value(self) -> Option<&'a Value> {
        self.node.map(|node| &node.value).filter(|value| !matches!(value, Value::Null))
    }

    pub fn is_there(self) -> bool {
        self.value().is_some()
    }

    /// Whether its key is there, also with nothing behind it: `tls:` and `tls: {}` are the same to Traefik.
    pub const fn is_set(self) -> bool {
        self.node.is_some()
    }

    /// The line of its key, from 1; 0 if it is not there.
    pub const fn line(self) -> u32 {
        self.line
    }

    fn map(self) -> &'a [TreeEntry] {
        match self.value() {
            Some(Value::Map(entries)) => entries,
            _ => &[],
        }
    }

    /// The entries of a map that are set, in the order of the text.
    pub fn entries(self) -> impl Iterator<Item = (&'a str, Self)> {
        let entries = self
            .map()
            .iter()
            .map(|entry| (entry.key.as_str(), Self { node: Some(&entry.value), line: entry.key_position.line }));
        entries.filter(|(_, value)| value.is_there())
    }

    /// A field of a map.
    pub fn get(self, key: &str) -> Self {
        let entry = self.map().iter().find(|entry| entry.key == key);
        entry.map(|entry| Self { node: Some(&entry.value), line: entry.key_position.line }).unwrap_or_default()
    }

    /// The first of these fields that is there: a field that was renamed.
    pub fn either(self, keys: &[&str]) -> Self {
        keys.iter().map(|key| self.get(key)).find(|value| value.is_there()).unwrap_or_default()
    }

    /// The items of a list; a value alone is a list of one.
    pub fn items(self) -> Vec<Self> {
        match self.value() {
            Some(Value::List(items)) => {
                items.iter().map(|node| Self { node: Some(node), line: node.position.line }).collect()
            }
            Some(Value::Map(_)) | None => Vec::new(),
            Some(_) => vec![self],
        }
    }

    /// The items of a list that are maps.
    pub fn maps(self) -> Vec<Self> {
        self.items().into_iter().filter(|item| item.is_map()).collect()
    }

    /// Text, or a number or truth as it is written.
    pub fn text(self) -> Option<String> {
        match self.value()? {
            Value::Text(text) | Value::Number(text) => Some(text.clone()),
            Value::Integer(number) => Some(number.to_string()),
            Value::Bool(truth) => Some(truth.to_string()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// All texts of a list.
    pub fn texts(self) -> Vec<String> {
        self.items().into_iter().filter_map(Self::text).collect()
    }

    /// A whole number, not below zero. Exports write some with a fraction of zero.
    pub fn number(self) -> Option<u64> {
        let text = self.text()?;
        text.strip_suffix(".0").unwrap_or(&text).parse().ok()
    }

    pub fn truth(self) -> Option<bool> {
        match self.text()?.as_str() {
            "true" => Some(true),
            "false" => Some(false),
            _ => None,
        }
    }

    pub fn is_map(self) -> bool {
        matches!(self.value(), Some(Value::Map(_)))
    }
}
