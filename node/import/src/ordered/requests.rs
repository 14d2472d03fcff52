//! Sets of requests that one route can match: a host, paths, methods and conditions.

use super::{
    language::TextSet,
    paths::{PathMap, PathRank},
};
use crate::{
    budget::{self, ITEM_BYTES, ImportBudget},
    draft::{ConditionsDraft, TestDraft},
    path, secret,
};
use std::{cmp::Reverse, collections::BTreeMap};

/// Headers that a route can neither test nor change. A trailing hyphen stands for any suffix.
const RESERVED: [&str; 14] = [
    "cdn-loop",
    "connection",
    "content-length",
    "expect",
    "host",
    "keep-alive",
    "proxy-authorization",
    "te",
    "traceparent",
    "trailer",
    "transfer-encoding",
    "upgrade",
    "x-quorate-",
    "x-request-id",
];

/// The methods that "all other methods" is written as. The gateway rejects `CONNECT` and `TRACE`.
pub const METHODS: [&str; 7] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS"];

/// The requests that meet all of these conditions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSet {
    /// A name or `*.domain` in lower case. Empty means any host.
    pub host: String,
    pub path: PathMap,
    /// Empty means any method.
    pub methods: Vec<String>,
    pub scheme: Option<&'static str>,
    /// The values that are allowed, or `None` if the subject must be absent.
    tests: BTreeMap<TestedValue, Option<TextSet>>,
    /// How the configuration wrote some of those values. A list may be too long for an expression.
    spellings: BTreeMap<TextSet, TestDraft>,
    /// Whether the set has requests that it should not have, because a route cannot tell them apart.
    pub is_wider: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TestedValue {
    /// In lower case.
    Header(String),
    Query(String),
}

/// The order in which the gateway tries routes: the smallest first, and equal ones by name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteRank {
    /// The host and the path. A request does not leave them because of its method.
    pub place: ((bool, Reverse<usize>), PathRank),
    conditions: Reverse<[usize; 3]>,
}

impl RequestSet {
    pub fn all() -> Self {
        Self::of(PathMap::all())
    }

    pub const fn of(path: PathMap) -> Self {
        Self {
            host: String::new(),
            path,
            methods: Vec::new(),
            scheme: None,
            tests: BTreeMap::new(),
            spellings: BTreeMap::new(),
            is_wider: false,
        }
    }

    /// The requests that meet the conditions on headers, the query and the scheme.
    pub fn meeting(conditions: &ConditionsDraft) -> Self {
        let mut all = Self { scheme: conditions.scheme, ..Self::all() };
        let headers = conditions.headers.iter().map(|(name, test)| (TestedValue::Header(name.clone()), test));
        let query = conditions.query.iter().map(|(name, test)| (TestedValue::Query(name.clone()), test));
        for (subject, test) in headers.chain(query) {
            let texts = test.texts();
            all.spellings.extend(texts.clone().map(|texts| (texts, test.clone())));
            all.tests.insert(subject, texts);
        }
        all
    }

    /// All requests for the host and the pattern.
    pub fn untested(&self) -> Self {
        Self { host: self.host.clone(), ..Self::of(self.path.untested()) }
    }

    /// The requests in which a header or query parameter has one of these values, or is absent. `written` is the
    /// value or expression in the configuration.
    ///
    /// # Errors
    /// Why a route cannot have this condition.
    pub fn testing(subject: TestedValue, values: Option<TextSet>, written: &str) -> Result<Self, String> {
        let (TestedValue::Header(name) | TestedValue::Query(name)) = &subject;
        if matches!(subject, TestedValue::Header(_)) && (is_reserved_header(name) || name.starts_with("x-forwarded-")) {
            return Err(format!("routes cannot test the header {name}"));
        }
        if name.is_empty() || secret::is_in_header(name, written) {
            return Err(format!("it compares {name} with what looks like a secret"));
        }
        Ok(Self { tests: BTreeMap::from([(subject, values)]), ..Self::all() })
    }

    /// The requests that are also in `other`, with this set's target. `None` if there are none.
    pub fn and(&self, other: &Self, budget: &ImportBudget) -> Option<Self> {
        let methods = match (self.methods.as_slice(), other.methods.as_slice()) {
            ([], methods) | (methods, []) => methods.to_vec(),
            (own, theirs) => Some(Vec::from_iter(own.iter().filter(|one| theirs.contains(one)).cloned()))
                .filter(|all| !all.is_empty())?,
        };
        Some(Self { methods, ..self.and_for_own_methods(other, budget)? })
    }

    /// Like [`Self::and`], but ignores the methods of `other`.
    pub fn and_for_own_methods(&self, other: &Self, budget: &ImportBudget) -> Option<Self> {
        if !self.may_meet(other, budget) || !budget.spend(1, self.cost() + other.cost()) {
            return None;
        }
        let (path, mut is_wider) = self.path.and(&other.path, budget)?;
        let mut tests = other.tests.clone();
        for (subject, own) in &self.tests {
            let both = match (own, tests.remove(subject).flatten()) {
                (Some(own), Some(theirs)) if !own.is_within(&theirs, budget) || theirs.only_text().is_some() => {
                    let fits = theirs.is_within(own, budget);
                    is_wider |= !fits;
                    Some(if fits { theirs } else { own.clone() })
                }
                _ => own.clone(),
            };
            tests.insert(subject.clone(), both);
        }
        let host = if is_host_within(&self.host, &other.host) { &self.host } else { &other.host }.clone();
        let (methods, scheme) = (self.methods.clone(), self.scheme.or(other.scheme));
        let spellings = other.spellings.clone().into_iter().chain(self.spellings.clone()).collect();
        Some(Self {
            host,
            path,
            methods,
            scheme,
            tests,
            spellings,
            is_wider: is_wider || self.is_wider || other.is_wider,
        })
    }

    /// The requests whose rewritten path is in `next`, rewritten again.
    pub fn then(&self, next: &PathMap, budget: &ImportBudget) -> Option<Self> {
        let (path, is_wider) = self.path.then(next, budget)?;
        budget
            .spend(1, self.cost() + path.cost())
            .then(|| Self { is_wider: is_wider || self.is_wider, ..self.with(path) })
    }

    pub fn with(&self, path: PathMap) -> Self {
        Self { path, ..self.clone() }
    }

    pub fn overlaps(&self, other: &Self, budget: &ImportBudget) -> bool {
        self.may_meet(other, budget) && self.path.overlaps(&other.path, budget)
    }

    pub fn shares_method(&self, other: &Self) -> bool {
        self.methods.is_empty()
            || other.methods.is_empty()
            || self.methods.iter().any(|one| other.methods.contains(one))
    }

    pub fn has_methods_of(&self, other: &Self) -> bool {
        self.methods.is_empty()
            || (!other.methods.is_empty() && other.methods.iter().all(|one| self.methods.contains(one)))
    }

    /// Whether every request is known to be in `other` too.
    pub fn is_within(&self, other: &Self, budget: &ImportBudget) -> bool {
        other.has_methods_of(self) && self.is_within_but_for_methods(other, budget)
    }

    pub fn is_within_but_for_methods(&self, other: &Self, budget: &ImportBudget) -> bool {
        let meets = |(subject, theirs): (&TestedValue, &Option<TextSet>)| match (self.tests.get(subject), theirs) {
            (Some(Some(own)), Some(theirs)) => own.is_within(theirs, budget),
            (own, theirs) => own == Some(theirs),
        };
        is_host_within(&self.host, &other.host)
            && (other.scheme.is_none() || self.scheme == other.scheme)
            && other.tests.iter().all(meets)
            && self.path.is_within(&other.path, budget)
    }

    /// Whether the hosts and conditions allow a common request.
    fn may_meet(&self, other: &Self, budget: &ImportBudget) -> bool {
        let agrees = |(subject, theirs): (&TestedValue, &Option<TextSet>)| match (self.tests.get(subject), theirs) {
            (Some(Some(own)), Some(theirs)) => own.overlaps(theirs, budget),
            (own, theirs) => own.is_none_or(|own| own == theirs),
        };
        (is_host_within(&self.host, &other.host) || is_host_within(&other.host, &self.host))
            && (self.scheme.is_none() || other.scheme.is_none() || self.scheme == other.scheme)
            && other.tests.iter().all(agrees)
    }

    pub fn conditions(&self) -> ConditionsDraft {
        let test = |texts: Option<&TextSet>| match texts {
            Some(texts) => self.spellings.get(texts).cloned().unwrap_or_else(|| test_for(texts)),
            None => TestDraft::Present(false),
        };
        let mut conditions = ConditionsDraft { scheme: self.scheme, ..ConditionsDraft::default() };
        for (subject, values) in &self.tests {
            match subject {
                TestedValue::Header(name) => conditions.headers.insert(name.clone(), test(values.as_ref())),
                TestedValue::Query(name) => conditions.query.insert(name.clone(), test(values.as_ref())),
            };
        }
        conditions.params = self.path.tests().into_iter().map(|(name, texts)| (name, test_for(texts))).collect();
        conditions
    }

    pub fn rank(&self) -> RouteRank {
        let host = (self.host.is_empty() || self.host.starts_with('*'), Reverse(self.host.len()));
        RouteRank { place: (host, self.path.rank()), conditions: Reverse(self.conditions().weight()) }
    }

    /// The cost of copying the set, for the import's budget.
    pub fn cost(&self) -> usize {
        let tests: usize =
            self.tests.values().map(|texts| ITEM_BYTES + 4 * texts.as_ref().map_or(0, TextSet::nodes)).sum();
        4 * ITEM_BYTES + self.host.len() + self.path.cost() + budget::of_texts(&self.methods) + tests
    }
}

/// The condition that these values pass.
pub fn test_for(texts: &TextSet) -> TestDraft {
    match texts.only_text().map(String::from_utf8) {
        _ if texts.is_any() => TestDraft::Present(true),
        Some(Ok(text)) => TestDraft::OneOf(vec![text]),
        _ => TestDraft::Regex(texts.expression()),
    }
}

/// Whether the gateway alone manages a header.
pub fn is_reserved_header(name: &str) -> bool {
    let name = name.to_ascii_lowercase().replace('_', "-");
    RESERVED.iter().any(|one| name == *one || (one.ends_with('-') && name.starts_with(one)))
}

fn is_host_within(inner: &str, outer: &str) -> bool {
    outer.is_empty() || inner == outer || (outer.starts_with('*') && path::is_within(inner, outer))
}
