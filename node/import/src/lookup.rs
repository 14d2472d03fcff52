//! Navigates a YAML tree in which any part may be missing. Every lookup on a missing node yields a missing node.

use resources::tree::{TreeEntry, Value, YamlNode};

/// A node of the tree, possibly missing. `null` counts as missing, because gateway exports write it for unset fields.
#[derive(Clone, Copy, Debug, Default)]
pub struct Lookup<'a> {
    node: Option<&'a YamlNode>,
    /// The line of the node's key, if it has one.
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
            Some(Value::Map(entries)) => entries,
            _ => &[],
        }
    }

    /// A map's non-null entries, in document order.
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

    /// A string, number or boolean, as text.
    pub fn text(self) -> Option<String> {
        match self.value()? {
            Value::Text(text) | Value::Number(text) => Some(text.clone()),
            Value::Integer(number) => Some(number.to_string()),
            Value::Bool(truth) => Some(truth.to_string()),
            Value::Null | Value::List(_) | Value::Map(_) => None,
        }
    }

    /// The items of a list, as text.
    pub fn texts(self) -> Vec<String> {
        self.items().into_iter().filter_map(Self::text).collect()
    }

    /// A non-negative integer. Accepts a `.0` suffix, which some exports write.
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
