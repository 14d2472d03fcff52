//! The conditions of a route besides host, path and method: the field `match`.

use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A request must meet all of these. The default has no conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConditionsDraft {
    /// Keyed by the header's name in lower case.
    pub headers: BTreeMap<String, TestDraft>,
    pub query: BTreeMap<String, TestDraft>,
    /// Keyed by the parameter's name. A test applies to those of the route's paths that have this parameter.
    pub params: BTreeMap<String, TestDraft>,
    /// `http` or `https`.
    pub scheme: Option<&'static str>,
}

/// What a value must be.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TestDraft {
    /// One of these, including its case.
    OneOf(Vec<String>),
    /// An expression that matches the whole value.
    Regex(String),
    Present(bool),
}

impl ConditionsDraft {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The conditions that apply to one of the route's paths.
    pub fn for_path(&self, pattern: &str) -> Self {
        let mut own = self.clone();
        own.params
            .retain(|name, _| pattern.contains(&format!("{{{name}}}")) || pattern.contains(&format!("*{name}}}")));
        own
    }

    /// The cost of copying or comparing the conditions, for the import's budget.
    pub fn cost(&self) -> usize {
        self.field().map_or(0, |field| field.to_string().len())
    }

    /// The field `match`; `None` if there are no conditions.
    pub fn field(&self) -> Option<Value> {
        let mut fields = Map::new();
        for (key, tests) in [("headers", &self.headers), ("query", &self.query), ("params", &self.params)] {
            if !tests.is_empty() {
                fields.insert(key.to_owned(), tests.iter().map(|(name, test)| (name.clone(), test.field())).collect());
            }
        }
        fields.extend(self.scheme.map(|scheme| ("scheme".to_owned(), json!(scheme))));
        (!fields.is_empty()).then_some(Value::Object(fields))
    }
}

impl TestDraft {
    fn field(&self) -> Value {
        match self {
            Self::OneOf(values) => match values.as_slice() {
                [one] => json!(one),
                several => json!(several),
            },
            Self::Regex(expression) => json!({ "regex": expression }),
            Self::Present(is_present) => json!({ "present": is_present }),
        }
    }
}
