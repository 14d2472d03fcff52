//! The requests that one match of a rule selects.
//!
//! A match that Quorate cannot express is widened to one that it can. The wider match is used only to close requests.

use super::expression::LiteralStart;
use crate::{
    KubeKind,
    check::PlannerChecks,
    spec::{MatchSpec, MethodMatch, ValueMatch},
};
use resources::route::RouteIntent;
use serde::Serialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// The methods that a rule can match. The gateway rejects `CONNECT`.
pub(crate) const METHODS: [&str; 8] = ["GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE"];
/// A route's maximum of conditions.
pub(crate) const CONDITIONS_MAX: usize = 16;
/// A pattern's maximum of bytes and of segments, less those of a final `/{*rest}`.
const PATH_BYTES_MAX: usize = 1024 - 8;
const SEGMENTS_MAX: usize = 32 - 1;

/// The field of `match` that has no names.
const PATH: &str = "path";
const EXPRESSION: &str = "RegularExpression";

/// One path, or all paths below one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathShape {
    /// Without a final slash if `is_below`.
    pub text: String,
    pub is_below: bool,
}

impl PathShape {
    pub(crate) fn below(text: &str) -> Self {
        Self { text: text.to_owned(), is_below: true }
    }

    /// The shapes that match all paths of this one, the most specific first.
    pub(crate) fn covering(&self) -> impl Iterator<Item = Self> {
        let folders = self.text.rmatch_indices('/').filter_map(|(at, _)| self.text.get(..at));
        std::iter::once(self.clone()).chain(folders.map(Self::below))
    }

    pub(crate) fn pattern(&self) -> String {
        if self.is_below { format!("{}/{{*rest}}", self.text) } else { self.text.clone() }
    }
}

/// How a match compares the path, in the order of precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PathComparison {
    Exact,
    /// A regular expression within a folder, or a prefix that stands for a test which Quorate lacks.
    Widened,
    #[default]
    Prefix,
}

/// What headers, query parameters and the path must be, by the field of `match` and the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequiredValues(pub BTreeMap<(&'static str, String), RequiredValue>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub(crate) enum RequiredValue {
    Exact(String),
    Expression { regex: String },
}

impl RequiredValues {
    /// Whether every request that has the `other` values has these too.
    pub(crate) fn are_among(&self, other: &Self) -> bool {
        self.0.len() <= other.0.len() && self.0.iter().all(|(name, value)| other.0.get(name) == Some(value))
    }

    /// Quorate tries the routes of one path with the highest rank first.
    pub(crate) fn rank(&self) -> [usize; 2] {
        [self.0.len(), self.0.values().filter(|value| matches!(value, RequiredValue::Exact(_))).count()]
    }

    /// The conditions other than that on the path.
    pub(crate) fn without_path(&self) -> Self {
        Self(
            self.0.iter().filter(|((field, _), _)| *field != PATH).map(|(key, it)| (key.clone(), it.clone())).collect(),
        )
    }

    /// The values of both, or `None` if no request can have them. A route tests a value once, so beside an expression
    /// the own test stays.
    pub(crate) fn and(&self, other: &Self) -> Option<Self> {
        let excludes = |(name, own): (&_, &RequiredValue)| match (own, other.0.get(name)) {
            (RequiredValue::Exact(own), Some(RequiredValue::Exact(theirs))) => own != theirs,
            _ => false,
        };
        (!self.0.iter().any(excludes)).then(|| Self(other.0.clone().into_iter().chain(self.0.clone()).collect()))
    }

    /// A route's `match`.
    pub(crate) fn json(&self) -> Value {
        let mut fields = Map::new();
        for ((field, name), value) in &self.0 {
            let new = || if *field == PATH { json!(value) } else { json!({}) };
            if let (Value::Object(named), false) = (fields.entry(*field).or_insert_with(new), *field == PATH) {
                named.insert(name.clone(), json!(value));
            }
        }
        fields.into()
    }
}

/// The default matches every request.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestMatch {
    /// Canonical. A prefix has no final slash.
    pub path: String,
    pub test: PathComparison,
    pub method: Option<&'static str>,
    pub values: RequiredValues,
    /// Of its expression for the path.
    pub start: Option<LiteralStart>,
    /// How many headers and query parameters the match names, including those that `values` lacks.
    counts: [usize; 2],
}

impl RequestMatch {
    /// Reads a match. With a problem, the result matches more requests than the original.
    pub(crate) fn new(
        spec: &Result<MatchSpec, String>,
        kind: KubeKind,
        checks: &mut PlannerChecks,
    ) -> (Self, Option<String>) {
        let spec = match spec {
            Ok(spec) => spec,
            Err(problem) => return (Self::any(), Some(problem.clone())),
        };
        let mut request = Self::default();
        let target = match (&spec.method, kind) {
            (None, _) => request.read_path(&spec.path, checks),
            (Some(MethodMatch::Http(method)), KubeKind::HttpRoute) => {
                request.method = METHODS.into_iter().find(|known| known == method);
                let unknown = || format!("the method {method:?} is not supported");
                request.read_path(&spec.path, checks).and(request.method.map(drop).ok_or_else(unknown))
            }
            (Some(MethodMatch::Grpc { kind, service, method }), KubeKind::GrpcRoute) => {
                let [service, method] = [service, method].map(|name| name.as_deref().unwrap_or_default());
                request.read_call(kind.as_deref(), service, method, checks)
            }
            (Some(_), _) => request.widen("", "`method` has the form of another kind of route"),
        };
        let headers = request.read_values("headers", &spec.headers, checks);
        let query = request.read_values("query", &spec.query_params, checks);
        request.counts = [headers.0, query.0];
        (request, target.and(headers.1).and(query.1).err())
    }

    /// Stands for a match of which nothing is known.
    pub(crate) fn any() -> Self {
        Self { test: PathComparison::Widened, ..Self::default() }
    }

    /// The shapes of the paths that it matches.
    pub(crate) fn shapes(&self) -> impl Iterator<Item = PathShape> {
        let exact = (!self.path.is_empty()).then(|| PathShape { text: self.path.clone(), is_below: false });
        exact.into_iter().chain((self.test != PathComparison::Exact).then(|| PathShape::below(&self.path)))
    }

    /// Orders the matches of one host and shape as the standard does: the lowest text wins. Of the expressions for the
    /// path, those that protect come first, and then those with the longer literal start.
    pub(crate) fn precedence(&self, protects: bool) -> String {
        let [headers, query] = self.counts.map(|count| CONDITIONS_MAX.saturating_sub(count));
        let method = usize::from(self.method.is_none());
        let class = match &self.start {
            Some(start) => format!("3e{}{:03}{method}", usize::from(!protects), 999_usize.saturating_sub(start.len())),
            None => (self.test as usize * 2 + method).to_string(),
        };
        format!("{class}{headers:02}{query:02}")
    }

    fn read_path(&mut self, spec: &ValueMatch, checks: &mut PlannerChecks) -> Result<(), String> {
        let value = spec.value.as_deref().unwrap_or("/");
        match spec.kind.as_deref().unwrap_or("PathPrefix") {
            "Exact" => self.set_path(value, PathComparison::Exact),
            "PathPrefix" => self.set_path(value, PathComparison::Prefix),
            EXPRESSION => self.set_expression(value.to_owned(), checks),
            other => self.widen("", &format!("the path type {other:?} is not supported")),
        }
    }

    fn read_call(
        &mut self,
        kind: Option<&str>,
        service: &str,
        method: &str,
        checks: &mut PlannerChecks,
    ) -> Result<(), String> {
        let is_name = |text: &str| text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let group = |expression: &str| match expression.trim_start_matches('^').trim_end_matches('$') {
            "" => "[^/]+".to_owned(),
            expression => format!("(?:{expression})"),
        };
        match (kind.unwrap_or("Exact"), service, method) {
            ("Exact", "", "") => Ok(()),
            (kind, ..) if kind == EXPRESSION || (kind == "Exact" && service.is_empty() && is_name(method)) => {
                self.set_expression(format!("/{}/{}", group(service), group(method)), checks)
            }
            ("Exact", ..) if !service.is_empty() && ![service, method].concat().contains('/') => {
                let test = if method.is_empty() { PathComparison::Prefix } else { PathComparison::Exact };
                self.set_path(&format!("/{service}/{method}"), test)
            }
            _ => self.widen("", "a method match must have a known type, and the names of a service or a method"),
        }
    }

    fn set_expression(&mut self, regex: String, checks: &mut PlannerChecks) -> Result<(), String> {
        let is_valid = self.require((PATH, String::new()), RequiredValue::Expression { regex: regex.clone() }, checks);
        let start = LiteralStart::new(&regex);
        self.set_folder(start.exact());
        self.start = is_valid.is_ok().then_some(start);
        is_valid
    }

    fn require(
        &mut self,
        subject: (&'static str, String),
        value: RequiredValue,
        checks: &mut PlannerChecks,
    ) -> Result<(), String> {
        if self.values.0.len() == CONDITIONS_MAX {
            return Err(format!("too many conditions (maximum {CONDITIONS_MAX})"));
        }
        let own = RequiredValues(BTreeMap::from([(subject, value)]));
        let literal = json!({ RouteIntent::ATTRIBUTE: RouteIntent::Literal.as_str() });
        let route = json!({ "paths": ["/{*rest}"], "respond": {}, "match": own.json(), "attributes": literal });
        checks.file(&json!({ "routes": { "r": route } }))?;
        self.values.0.extend(own.0);
        Ok(())
    }

    fn set_path(&mut self, value: &str, test: PathComparison) -> Result<(), String> {
        let Some(mut path) = literal_path(value) else {
            return self
                .widen(value, &format!("the path {value:?} is too long, or has syntax that servers read differently"));
        };
        if test == PathComparison::Prefix && path.ends_with('/') {
            path.pop();
        }
        (self.path, self.test) = (path, test);
        Ok(())
    }

    fn widen(&mut self, path: &str, problem: &str) -> Result<(), String> {
        self.set_folder(path);
        Err(problem.to_owned())
    }

    /// Matches the longest usable folder of `path`.
    fn set_folder(&mut self, path: &str) {
        let folders = path.match_indices('/').skip(1).take(SEGMENTS_MAX).filter_map(|(at, _)| path.get(..at));
        let folder = folders.map_while(literal_path).last().unwrap_or_default();
        (self.path, self.test) = (folder.trim_end_matches('/').to_owned(), PathComparison::Widened);
    }

    /// Returns the number of distinct names, and the first problem.
    fn read_values(
        &mut self,
        field: &'static str,
        specs: &[ValueMatch],
        checks: &mut PlannerChecks,
    ) -> (usize, Result<(), String>) {
        let (mut seen, mut result) = (BTreeSet::new(), Ok(()));
        for spec in specs {
            let name = if field == "headers" { spec.name.to_ascii_lowercase() } else { spec.name.clone() };
            // Only the first entry of a name counts.
            if !seen.insert(name.clone()) {
                continue;
            }
            let value = spec.value.clone().unwrap_or_default();
            let checked = match spec.kind.as_deref().unwrap_or("Exact") {
                "Exact" => self.require((field, name), RequiredValue::Exact(value), checks),
                EXPRESSION => self.require((field, name), RequiredValue::Expression { regex: value }, checks),
                other => Err(format!("{name:?}: the type {other:?} is not supported")),
            };
            result = result.and(checked);
        }
        (seen.len(), result)
    }
}

/// A user's path in its canonical form, if a pattern can have it as a literal.
pub(crate) fn literal_path(text: &str) -> Option<String> {
    let canonical = strict_http::path::canonical(text).ok().filter(|canonical| canonical.holds.is_empty())?;
    let is_short = canonical.path.len() <= PATH_BYTES_MAX && canonical.path.matches('/').count() <= SEGMENTS_MAX;
    let has_syntax = |text: &str| text.contains(['{', '}', '?', '#']);
    (is_short && !has_syntax(text) && !has_syntax(&canonical.path)).then(|| canonical.path.into_owned())
}
