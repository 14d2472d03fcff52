//! The conditions of a route besides host, path and method: the field `match`.

use crate::{budget::ImportBudget, ordered::TextSet};
use regex::bytes::{Regex, RegexBuilder};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The gateway's bounds on an expression: its length, and its size once compiled.
const REGEX_BYTES_MAX: usize = 512;
const COMPILED_BYTES_MAX: usize = 256 * 1024;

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
    /// One of these, in any case. They are in lower case.
    AnyCase(Vec<String>),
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

    /// The conditions of both. `None` if they test one value in different ways.
    pub fn and(&self, other: &Self) -> Option<Self> {
        let mut both = Self { scheme: self.scheme.or(other.scheme), ..self.clone() };
        both.headers.extend(other.headers.clone());
        both.query.extend(other.query.clone());
        both.params.extend(other.params.clone());
        let agree = self.pairs(other).all(|(own, test)| own.is_none_or(|own| own == test));
        (agree && other.scheme.is_none_or(|scheme| both.scheme == Some(scheme))).then_some(both)
    }

    /// Whether it is known that no path meets the tests of both.
    pub fn excludes(&self, other: &Self, budget: &ImportBudget) -> bool {
        self.pairs(other)
            .filter_map(|(own, test)| own?.texts().zip(test.texts()))
            .any(|(own, test)| !own.overlaps(&test, budget))
    }

    /// On one path, the gateway tries the route with the highest weight first.
    pub fn weight(&self) -> [usize; 3] {
        let tests = || self.headers.values().chain(self.query.values()).chain(self.params.values());
        let exact = tests().filter(|test| matches!(test, TestDraft::OneOf(_))).count();
        let expressions = tests().filter(|test| matches!(test, TestDraft::AnyCase(_) | TestDraft::Regex(_))).count();
        let scheme = usize::from(self.scheme.is_some());
        [tests().count() + scheme, exact + scheme, expressions]
    }

    /// Each test of `other`, after the own test of the same value.
    fn pairs<'c>(&'c self, other: &'c Self) -> impl Iterator<Item = (Option<&'c TestDraft>, &'c TestDraft)> {
        let maps = [(&self.headers, &other.headers), (&self.query, &other.query), (&self.params, &other.params)];
        maps.into_iter().flat_map(|(own, tests)| tests.iter().map(|(name, test)| (own.get(name), test)))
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
    /// Tests the whole value. `None` if the gateway does not support the expression.
    pub fn regex(expression: String) -> Option<Self> {
        (expression.len() <= REGEX_BYTES_MAX && compiled(&expression).is_some()).then_some(Self::Regex(expression))
    }

    /// Looks for an expression anywhere in the value. `None` if the gateway does not support it.
    pub fn search(expression: &str, ignores_case: bool) -> Option<Self> {
        if expression == ".*" {
            return Some(Self::Present(true));
        }
        Self::regex(expression.to_owned())?;
        Self::regex(format!(".*(?{}:{expression}).*", if ignores_case { "i" } else { "" }))
    }

    pub fn any_case(values: Vec<String>) -> Self {
        if values.iter().any(|value| value.contains(|letter: char| letter.is_ascii_alphabetic())) {
            Self::AnyCase(values.iter().map(|value| value.to_ascii_lowercase()).collect())
        } else {
            Self::OneOf(values)
        }
    }

    /// The values that pass. `None` if the subject must be absent.
    pub fn texts(&self) -> Option<TextSet> {
        let any_case = |value: &String| TextSet::matching(&format!("(?i){}", regex::escape(value)));
        match self {
            Self::OneOf(values) => Some(TextSet::either(values.iter().map(|one| TextSet::literal(one.as_bytes())))),
            Self::AnyCase(values) => Some(TextSet::either(values.iter().map(any_case))),
            Self::Regex(expression) => Some(TextSet::matching(expression)),
            Self::Present(is_present) => is_present.then(TextSet::any),
        }
    }

    fn field(&self) -> Value {
        match self {
            Self::OneOf(values) => match values.as_slice() {
                [one] => json!(one),
                several => json!(several),
            },
            Self::AnyCase(values) => {
                let escaped: Vec<String> = values.iter().map(|value| regex::escape(value)).collect();
                json!({ "regex": format!("(?i){}", escaped.join("|")) })
            }
            Self::Regex(expression) => json!({ "regex": expression }),
            Self::Present(is_present) => json!({ "present": is_present }),
        }
    }
}

fn compiled(expression: &str) -> Option<Regex> {
    RegexBuilder::new(expression).unicode(false).dot_matches_new_line(true).size_limit(COMPILED_BYTES_MAX).build().ok()
}
