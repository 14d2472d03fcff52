//! The header rules of a route, or of its `forward_auth`.

use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Headers that describe one body, and would be wrong on the gateway's own rejections.
const OF_BODY: [&str; 3] = ["content-disposition", "content-encoding", "content-type"];

/// One rule for each header. The first map holds literal values to set, or `None` to remove the header. The second
/// holds all other rules. The set names the response headers whose rules apply to rejections too, in lower case.
#[derive(Clone, Debug, Default)]
pub struct HeaderEdits(
    pub BTreeMap<String, Option<String>>,
    BTreeMap<String, (&'static str, HeaderDraft)>,
    BTreeSet<String>,
);

/// The value of a header. docs/headers.md lists the variables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderDraft {
    Literal(String),
    /// One variable, such as `ip` or `header:X-Id`.
    From(String),
    /// Text with variables in braces. Literal braces are doubled.
    Template(String),
    /// The name of a secret. The upstream's `credentials` send it, and the rule only removes the client's own header.
    Secret(String),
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

    /// Adds a value after those that the message has.
    pub fn append(&mut self, name: &str, value: HeaderDraft) {
        self.forget(name);
        self.1.insert(name.to_owned(), ("append", value));
    }

    pub fn remove(&mut self, name: &str) {
        self.forget(name);
        self.0.insert(name.to_owned(), None);
    }

    /// Drops the rule for a header.
    pub fn forget(&mut self, name: &str) {
        self.0.retain(|other, _| !other.eq_ignore_ascii_case(name));
        self.1.retain(|other, _| !other.eq_ignore_ascii_case(name));
        self.2.remove(&name.to_ascii_lowercase());
    }

    /// Applies a response header's rule to rejections too, unless it has variables.
    pub fn keep_on_rejections(&mut self, name: &str) {
        self.2.extend(Some(name.to_ascii_lowercase()).filter(|name| !OF_BODY.contains(&name.as_str())));
    }

    /// The same for all rules so far.
    pub fn keep_all_on_rejections(&mut self) {
        let names: Vec<String> = self.0.keys().chain(self.1.keys()).cloned().collect();
        names.iter().for_each(|name| self.keep_on_rejections(name));
    }

    /// The rules for `headers.response`, and those for `headers.always`.
    pub fn by_reach(&self) -> [Self; 2] {
        let is_kept = |name: &str| self.2.contains(&name.to_ascii_lowercase());
        [false, true].map(|is_always| {
            let mut part = self.clone();
            part.0.retain(|name, _| is_kept(name) == is_always);
            part.1.retain(|name, (_, value)| (is_kept(name) && matches!(value, HeaderDraft::Literal(_))) == is_always);
            part
        })
    }

    /// The headers whose values are secrets, each with the name of its secret.
    pub fn secrets(&self) -> Vec<(String, String)> {
        let secret = |(name, (_, value)): (&String, &(&str, HeaderDraft))| match value {
            HeaderDraft::Secret(secret) => Some((name.clone(), secret.clone())),
            _ => None,
        };
        self.1.iter().filter_map(secret).collect()
    }

    /// Whether a header has a rule.
    pub fn has(&self, name: &str) -> bool {
        self.0.keys().chain(self.1.keys()).any(|other| other.eq_ignore_ascii_case(name))
    }

    /// Whether a header's rule removes it.
    pub fn removes(&self, name: &str) -> bool {
        self.0.iter().any(|(other, value)| value.is_none() && other.eq_ignore_ascii_case(name))
    }

    /// The fields `set`, `set_if_absent`, `append` and `remove`; `None` if there are no rules.
    pub fn fields(&self) -> Option<Value> {
        let mut fields = Map::new();
        for rule in ["set", "set_if_absent", "append"] {
            let literals = self.0.iter().filter(|_| rule == "set");
            let literals = literals.filter_map(|(name, value)| Some((name.clone(), json!(value.as_ref()?))));
            let others = self.1.iter().filter(|(_, (own, _))| *own == rule);
            let values: Map<String, Value> =
                literals.chain(others.filter_map(|(name, (_, value))| Some((name.clone(), value.field()?)))).collect();
            if !values.is_empty() {
                fields.insert(rule.to_owned(), Value::Object(values));
            }
        }
        let removed = self.0.iter().filter(|(_, value)| value.is_none()).map(|(name, _)| name.clone());
        let removed: Vec<String> = removed.chain(self.secrets().into_iter().map(|(name, _)| name)).collect();
        if !removed.is_empty() {
            fields.insert("remove".to_owned(), json!(removed));
        }
        (!fields.is_empty()).then_some(Value::Object(fields))
    }
}

impl HeaderDraft {
    fn field(&self) -> Option<Value> {
        match self {
            Self::Literal(text) => Some(json!(text)),
            Self::From(variable) => Some(json!({ "from": variable })),
            Self::Template(template) => Some(json!({ "template": template })),
            Self::Secret(_) => None,
        }
    }
}
