//! The header rules of a route, or of its `forward_auth`.

use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// One rule for each header. The first map holds literal values to set, or `None` to remove the header. The second
/// holds all other rules.
#[derive(Clone, Debug, Default)]
pub struct HeaderEdits(pub BTreeMap<String, Option<String>>, BTreeMap<String, (&'static str, HeaderDraft)>);

/// The value of a header. docs/headers.md lists the variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderDraft {
    Literal(String),
    /// One variable, such as `ip` or `header:X-Id`.
    From(String),
    /// Text with variables in braces. Literal braces are doubled.
    Template(String),
}

impl HeaderEdits {
    /// Replaces the header. Like the other methods, this replaces an earlier rule for the header.
    pub fn set(&mut self, name: &str, value: HeaderDraft) {
        self.forget(name);
        self.1.insert(name.to_owned(), ("set", value));
    }

    /// Sets the header unless the message has it.
    pub fn set_if_absent(&mut self, name: &str, value: HeaderDraft) {
        self.forget(name);
        self.1.insert(name.to_owned(), ("set_if_absent", value));
    }

    pub fn remove(&mut self, name: &str) {
        self.forget(name);
        self.0.insert(name.to_owned(), None);
    }

    /// Drops the rule for a header.
    pub fn forget(&mut self, name: &str) {
        self.0.retain(|other, _| !other.eq_ignore_ascii_case(name));
        self.1.retain(|other, _| !other.eq_ignore_ascii_case(name));
    }

    /// Whether a header has a rule.
    pub fn has(&self, name: &str) -> bool {
        self.0.keys().chain(self.1.keys()).any(|other| other.eq_ignore_ascii_case(name))
    }

    /// Whether a header's rule removes it.
    pub fn removes(&self, name: &str) -> bool {
        self.0.iter().any(|(other, value)| value.is_none() && other.eq_ignore_ascii_case(name))
    }

    /// The fields `set`, `set_if_absent` and `remove`; `None` if there are no rules.
    pub fn fields(&self) -> Option<Value> {
        let mut fields = Map::new();
        for rule in ["set", "set_if_absent"] {
            let literals = self.0.iter().filter(|_| rule == "set");
            let literals = literals.filter_map(|(name, value)| Some((name.clone(), json!(value.as_ref()?))));
            let others = self.1.iter().filter(|(_, (own, _))| *own == rule);
            let values: Map<String, Value> =
                literals.chain(others.map(|(name, (_, value))| (name.clone(), value.field()))).collect();
            if !values.is_empty() {
                fields.insert(rule.to_owned(), Value::Object(values));
            }
        }
        let removed: Vec<&String> = self.0.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name).collect();
        if !removed.is_empty() {
            fields.insert("remove".to_owned(), json!(removed));
        }
        (!fields.is_empty()).then_some(Value::Object(fields))
    }
}

impl HeaderDraft {
    fn field(&self) -> Value {
        match self {
            Self::Literal(text) => json!(text),
            Self::From(variable) => json!({ "from": variable }),
            Self::Template(template) => json!({ "template": template }),
        }
    }
}
