//! `match`: the conditions that a request must meet besides its host, path and method. `check.rs` evaluates them, and
//! [`crate::table`] orders the routes that have them.

mod caller;
mod check;
mod expression;
mod folding;
mod path_mistakes;
mod readings;
mod search_cost;
#[cfg(test)]
mod tests;

pub use caller::ConditionCaller;
pub use check::{ConditionInputs, ConditionOutcome, ConditionalPath};
pub(crate) use expression::WholeRegex;
pub use readings::{RequestReadings, is_alike};

use crate::{
    compile::Compiled,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::{consumer::is_consumer_field, issuer::claim_path},
    pattern::PathPattern,
    read::{DocumentReader, Path, header::header_name},
    route::{CompiledRoute, CredentialPlace, Method},
    tree::{TreeEntry, Value, YamlNode},
};
use http::{HeaderName, HeaderValue};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::{collections::BTreeMap, fmt, sync::Arc};
use tokens::ClaimPath;

/// Maximum conditions per route.
const CONDITIONS_MAX: usize = 16;
/// Maximum bytes of a name, a value or a regular expression.
const TEXT_BYTES_MAX: usize = 512;

const PLAN: &str = "plan";
/// `path` is tested like a parameter of this name, which no pattern can have.
const WHOLE_PATH: &str = "";

const TEST: Is = Is::Either(&[Is::Text, Is::List(&Is::Text), Is::Table(&CONDITION)]);

pub(crate) const MATCH: FieldTable = FieldTable::new(
    "match",
    &[
        FieldSpec::new("headers", Is::Map(&TEST), "For each header, its value, a list of values or a condition."),
        FieldSpec::new("query", Is::Map(&TEST), "The same for query parameters, after percent-decoding."),
        FieldSpec::new("params", Is::Map(&TEST), "The same for path parameters, after percent-decoding."),
        FieldSpec::new("path", TEST, "The same for the whole path."),
        FieldSpec::new(
            "scheme",
            Is::Choice(&["http", "https"]),
            "The scheme that the client used, to this gateway or to a trusted proxy.",
        )
        .or("any"),
        FieldSpec::new("role", TEST, "A role that the caller must have. Of a list, one is enough."),
        FieldSpec::new(PLAN, TEST, "The consumer's attribute `plan`."),
        FieldSpec::new("attributes", Is::Map(&TEST), "The same as `headers`, for the consumer's attributes."),
        FieldSpec::new("claims", Is::Map(&TEST), "The same for the token's claims. Of an array, one item is enough."),
    ],
);

const CONDITION: FieldTable = FieldTable::new(
    "condition",
    &[
        FieldSpec::new("regex", Is::Text, "A regular expression that must match the whole value."),
        FieldSpec::new("present", Is::Switch, "Whether a value must be present or absent."),
    ],
);

/// The conditions of a route, sorted by subject. A request must meet all of them. The list is empty only if this release
/// cannot read the conditions.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RouteConditions(Arc<[RouteCondition]>);

/// One condition of a route.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RouteCondition {
    /// The part of the request that is tested.
    pub subject: ConditionSubject,
    test: ValueTest,
}

/// The part of a request that a condition tests.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ConditionSubject {
    /// A header.
    Header(HeaderName),
    /// A query parameter.
    Query(String),
    /// A path parameter, or with an empty name the whole path.
    Param(String),
    /// `http` or `https`.
    Scheme,
    /// Any of the caller's roles.
    Role,
    /// An attribute of the caller's consumer.
    Attribute(Name),
    /// A claim of the caller's token.
    Claim(ClaimPath),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum ValueTest {
    /// Sorted, and not empty.
    OneOf(Vec<String>),
    Regex(WholeRegex),
    Present(bool),
}

impl RouteConditions {
    /// The conditions among the fields of a route that this release cannot read. If they are unreadable too, the route
    /// takes every request on its paths, because any of them could be its own.
    pub(crate) fn of_unreadable(fields: &[TreeEntry], paths: &[PathPattern]) -> Option<Self> {
        let node = &fields.iter().find(|field| field.key == "match")?.value;
        Some(DocumentReader::new("").conditions(node, &Path::Root, paths).unwrap_or_else(|| Self(Arc::default())))
    }

    /// Of the routes on one path, the one with the highest rank is tried first.
    pub(crate) fn rank(&self) -> [usize; 3] {
        self.rank_of(self.0.iter())
    }

    /// The rank that the conditions on the path would have alone. A client cannot raise it by adding a header.
    pub(crate) fn path_rank(&self) -> [usize; 3] {
        self.rank_of(self.on_path())
    }

    fn rank_of<'c>(&self, counted: impl Iterator<Item = &'c RouteCondition> + Clone) -> [usize; 3] {
        let count = |is: fn(&ValueTest) -> bool| counted.clone().filter(|one| is(&one.test)).count();
        [
            if self.0.is_empty() { usize::MAX } else { count(|_| true) },
            count(|test| matches!(test, ValueTest::OneOf(_))),
            count(|test| matches!(test, ValueTest::Regex(_))),
        ]
    }

    /// Whether these conditions can come before those of `guard` only because they test something besides the path.
    /// Conditions that repeat those of `guard` on the path are a deliberate exception.
    pub(crate) fn outrank_by_other_tests(&self, guard: &Self) -> bool {
        self.are_optional_for_callers()
            && self.path_rank() <= guard.path_rank()
            && !guard.on_path().all(|condition| self.imply_one(condition))
    }

    /// Whether a condition on the path names a capital letter.
    pub(crate) fn name_capitals(&self) -> bool {
        self.on_path().any(|condition| match &condition.test {
            ValueTest::OneOf(values) => values.iter().any(|it| folding::has_capital(it.as_bytes())),
            ValueTest::Regex(regex) => regex.names_capitals(),
            ValueTest::Present(_) => false,
        })
    }

    fn on_path(&self) -> impl Iterator<Item = &RouteCondition> + Clone {
        self.0.iter().filter(|condition| matches!(condition.subject, ConditionSubject::Param(_)))
    }

    /// Whether it is certain that a request which meets these conditions also meets `others`.
    pub(crate) fn imply(&self, others: &Self) -> bool {
        others.0.iter().all(|other| self.imply_one(other))
    }

    fn imply_one(&self, other: &RouteCondition) -> bool {
        let implies = |own: &ValueTest, other: &ValueTest| match (own, other) {
            (ValueTest::OneOf(own), ValueTest::OneOf(other)) => own.iter().all(|it| other.binary_search(it).is_ok()),
            (ValueTest::OneOf(_) | ValueTest::Regex(_), ValueTest::Present(true)) => true,
            _ => own == other,
        };
        self.0.iter().any(|own| own.subject == other.subject && implies(&own.test, &other.test))
    }

    /// The headers that the conditions test.
    pub fn headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.0.iter().filter_map(|condition| match &condition.subject {
            ConditionSubject::Header(name) => Some(name),
            _ => None,
        })
    }

    /// The regular expressions of the conditions.
    pub(crate) fn expressions(&self) -> impl Iterator<Item = &WholeRegex> {
        self.0.iter().filter_map(|condition| match &condition.test {
            ValueTest::Regex(regex) => Some(regex),
            _ => None,
        })
    }

    /// Whether a condition tests a token's claim.
    pub(crate) fn read_claims(&self) -> bool {
        self.0.iter().any(|condition| matches!(condition.subject, ConditionSubject::Claim(_)))
    }

    /// Whether a condition tests a path parameter.
    pub(crate) fn read_path(&self) -> bool {
        self.on_path().next().is_some()
    }

    /// Whether a caller can fail the conditions without changing the path.
    pub(crate) fn are_optional_for_callers(&self) -> bool {
        self.0.iter().any(|condition| !matches!(condition.subject, ConditionSubject::Param(_)))
    }
}

impl Compiled {
    /// The headers that can affect which route serves a host and path, as a value for `Vary`.
    #[inline]
    pub fn vary(&self, host: crate::table::RouteHost<'_>, path: &str) -> Option<HeaderValue> {
        self.table.vary(host, path, |index| self.routes.get(index).map(|it| it.credential_names()).unwrap_or_default())
    }

    /// The routes with conditions on the caller that a lookup of a host and path can try. Callers send their credentials
    /// to these, whichever route they then reach.
    #[must_use]
    pub fn caller_routes(&self, host: crate::table::RouteHost<'_>, path: &str) -> Vec<&CompiledRoute> {
        let mut routes = Vec::new();
        self.table.each_conditional(host, path, &mut |one| {
            routes.extend(self.routes.get(one.route).filter(|_| one.conditions.read_caller()).map(|route| &**route));
        });
        routes
    }
}

impl CompiledRoute {
    /// The headers that carry the route's credentials. `*` stands for a client certificate, which no header shows.
    fn credential_names(&self) -> Vec<&str> {
        let mut names = Vec::new();
        for method in self.authenticate.methods().iter().flat_map(Method::each) {
            match method {
                Method::ApiKey => names.extend(self.key_headers.iter().map(|place| place.name.as_str())),
                Method::Token(_) | Method::Basic => names.push("authorization"),
                Method::TokenIn(_, name) => names.push(name.as_str()),
                Method::TokenAt(_, CredentialPlace::Cookie(_)) => names.push("cookie"),
                Method::ClientCertificate => names.push("*"),
                Method::TokenAt(..) | Method::KeyAt(_) | Method::All(_) => {}
            }
        }
        names
    }

    /// The route's `match`, if it has one.
    pub fn conditions(&self) -> Option<&RouteConditions> {
        self.source.1.conditions.as_ref()
    }
}

impl ConditionSubject {
    /// The field of `match` that holds the subject, and its name there.
    fn place(&self) -> (&'static str, &str) {
        match self {
            Self::Header(name) => ("headers", name.as_str()),
            Self::Query(name) => ("query", name),
            Self::Param(name) if name == WHOLE_PATH => ("path", ""),
            Self::Param(name) => ("params", name),
            Self::Scheme => ("scheme", ""),
            Self::Role => ("role", ""),
            Self::Attribute(name) if name.as_str() == PLAN => (PLAN, ""),
            Self::Attribute(name) => ("attributes", name.as_str()),
            Self::Claim(path) => ("claims", path.as_str()),
        }
    }
}

impl fmt::Display for ConditionSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "the header {name}"),
            Self::Query(name) => write!(f, "the query parameter {name}"),
            Self::Param(name) if name == WHOLE_PATH => f.write_str("the path"),
            Self::Param(name) => write!(f, "the path parameter {name}"),
            Self::Scheme => f.write_str("the scheme"),
            Self::Role => f.write_str("a role of the caller"),
            Self::Attribute(name) => write!(f, "the consumer's attribute {name}"),
            Self::Claim(path) => write!(f, "the claim {}", path.as_str()),
        }
    }
}

impl fmt::Display for RouteCondition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} must ", self.subject)?;
        match &self.test {
            ValueTest::OneOf(values) => write!(f, "be \"{}\"", values.join("\" or \"")),
            ValueTest::Regex(regex) => write!(f, "match {}", regex.text()),
            ValueTest::Present(true) => f.write_str("be present"),
            ValueTest::Present(false) => f.write_str("be absent"),
        }
    }
}

impl Serialize for RouteConditions {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for group in self.0.chunk_by(|one, other| one.subject.place().0 == other.subject.place().0) {
            match group {
                [] => {}
                [RouteCondition { subject, test }] if subject.place().1.is_empty() => {
                    map.serialize_entry(subject.place().0, test)?;
                }
                [first, ..] => {
                    let tests: BTreeMap<_, _> = group.iter().map(|one| (one.subject.place().1, &one.test)).collect();
                    map.serialize_entry(first.subject.place().0, &tests)?;
                }
            }
        }
        map.end()
    }
}

impl Serialize for ValueTest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::OneOf(values) => match values.as_slice() {
                [value] => value.serialize(serializer),
                values => values.serialize(serializer),
            },
            Self::Regex(regex) => BTreeMap::from([("regex", &**regex.text())]).serialize(serializer),
            Self::Present(is_present) => BTreeMap::from([("present", is_present)]).serialize(serializer),
        }
    }
}

impl DocumentReader<'_> {
    pub(crate) fn conditions(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        paths: &[PathPattern],
    ) -> Option<RouteConditions> {
        let before = self.places.len();
        let fields = self.fields(node, path, &MATCH)?;
        let mut list = Vec::new();
        let mut read = |key, subject: &dyn Fn(&str) -> Result<ConditionSubject, String>| {
            self.field(&fields, path, key, |reader, node, path| reader.named_conditions(node, path, subject, &mut list))
        };
        read("headers", &|name| header_name(name).map(ConditionSubject::Header));
        read("query", &|name| Ok(ConditionSubject::Query(name.to_owned())));
        read("params", &|name| match paths.iter().find(|pattern| pattern.parameters().all(|one| one != name)) {
            Some(without) => Err(format!("{{{name}}} is not a parameter of the path {without}")),
            None => Ok(ConditionSubject::Param(name.to_owned())),
        });
        read("attributes", &|name| match Name::new(name) {
            Ok(name) if name.as_str() == PLAN => Err("write `plan` beside `attributes`".to_owned()),
            Ok(name) if is_consumer_field(&name) => Err(format!("{name} is a field of a consumer, not an attribute")),
            Ok(name) => Ok(ConditionSubject::Attribute(name)),
            Err(error) => Err(format!("invalid attribute name: {error}")),
        });
        read("claims", &|path| claim_path(path).map(ConditionSubject::Claim));
        let plan = Name::new(PLAN).ok().map(|name| (PLAN, ConditionSubject::Attribute(name)));
        for (key, subject) in plan.into_iter().chain([("role", ConditionSubject::Role)]) {
            list.extend(self.field(&fields, path, key, Self::value_test).map(|test| RouteCondition { subject, test }));
        }
        match self.field(&fields, path, "path", Self::value_test) {
            Some(ValueTest::Present(_)) => {
                self.wrong(node.position, &Path::Key(path, "path"), "a path is always present: use a value or `regex`");
            }
            test => list
                .extend(test.map(|test| RouteCondition { subject: ConditionSubject::Param(WHOLE_PATH.into()), test })),
        }
        let scheme = self.field(&fields, path, "scheme", |reader, node, path| {
            reader.one_of(node, path, &[("http", "http"), ("https", "https")])
        });
        list.extend(scheme.map(|scheme| RouteCondition {
            subject: ConditionSubject::Scheme,
            test: ValueTest::OneOf(vec![scheme.to_owned()]),
        }));
        if list.is_empty() && self.places.len() == before {
            self.wrong(node.position, path, "at least one condition is required: add one, or remove `match`");
        } else if list.len() > CONDITIONS_MAX {
            self.wrong(node.position, path, format!("too many conditions (maximum {CONDITIONS_MAX})"));
        }
        list.sort_by(|one, other| one.subject.place().cmp(&other.subject.place()));
        (self.places.len() == before).then(|| RouteConditions(list.into()))
    }

    fn named_conditions(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        subject: &dyn Fn(&str) -> Result<ConditionSubject, String>,
        list: &mut Vec<RouteCondition>,
    ) -> Option<()> {
        for entry in self.entries(node, path)?.iter().take(CONDITIONS_MAX + 1) {
            let path = Path::Key(path, &entry.key);
            let Some(test) = self.value_test(&entry.value, &path) else { continue };
            let condition = bounded(&entry.key).and_then(|name| subject(&name)).and_then(|subject| match subject {
                ConditionSubject::Query(name) if name.is_empty() => Err("the name must not be empty".to_owned()),
                ConditionSubject::Param(_) if matches!(test, ValueTest::Present(_)) => {
                    Err("a path parameter is always present: use a value or `regex`".to_owned())
                }
                _ if list.iter().any(|other| other.subject == subject) => {
                    Err(format!("duplicate condition on {subject}"))
                }
                _ => Ok(RouteCondition { subject, test }),
            });
            list.extend(condition.map_err(|message| self.wrong(entry.key_position, &path, message)).ok());
        }
        Some(())
    }

    fn expression(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<WholeRegex> {
        let text = self.parsed(node, path, bounded)?;
        WholeRegex::new(&text, &mut self.budget).map_err(|message| self.wrong(node.position, path, message)).ok()
    }

    fn value_test(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<ValueTest> {
        match &node.value {
            Value::Map(entries) => {
                let fields = self.fields(node, path, &CONDITION)?;
                if entries.len() != 1 {
                    self.wrong(node.position, path, "must have exactly one of `regex` and `present`");
                    return None;
                }
                let regex = self.field(&fields, path, "regex", Self::expression);
                let present = self.field(&fields, path, "present", Self::switch);
                regex.map(ValueTest::Regex).or(present.map(ValueTest::Present))
            }
            Value::List(items) if items.is_empty() => {
                self.wrong(node.position, path, "the list is empty, so no request would match this route");
                None
            }
            Value::List(_) => {
                let mut values = self.list(node, path, |reader, node, path| reader.parsed(node, path, bounded))?;
                values.sort();
                values.dedup();
                Some(ValueTest::OneOf(values))
            }
            _ => self.parsed(node, path, bounded).map(|value| ValueTest::OneOf(vec![value])),
        }
    }
}

fn bounded(text: &str) -> Result<String, String> {
    if text.len() > TEXT_BYTES_MAX {
        return Err(format!("too long: {} bytes (maximum {TEXT_BYTES_MAX})", text.len()));
    }
    if text.contains(char::is_control) {
        return Err("must not contain control characters".to_owned());
    }
    Ok(text.to_owned())
}
