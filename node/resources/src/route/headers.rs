//! `headers`: changes to the headers of requests and responses.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    header_pattern,
    read::{DocumentReader, Path, header::header_name},
    route::{
        CompiledRoute, Route,
        variable::{HEADER_VALUE, RequestVariable, RuleValue, literal},
    },
    tree::YamlNode,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::collections::BTreeMap;

/// Maximum header changes per message. Each adds work to every request.
const CHANGES_MAX: usize = 64;

const VALUES: Is = Is::Map(&Is::Either(&[Is::Text, Is::Table(&HEADER_VALUE)]));

type NameParser = fn(&str) -> Result<HeaderName, String>;

pub(crate) const FORWARD_KEY: FieldSpec = FieldSpec::new(
    "forward_key",
    Is::Switch,
    "Whether the upstream gets the API key or password that identified the caller.",
)
.or("`false`")
.upstream_only();

pub(crate) const KEEP_REQUEST_ID: FieldSpec =
    FieldSpec::new("keep_request_id", Is::Switch, "Whether the upstream gets the client's own `X-Request-Id`.")
        .or("`false`")
        .upstream_only();

pub(crate) const HEADERS: FieldTable = FieldTable::new(
    "headers",
    &[
        FieldSpec::new("request", Is::Table(&HEADER_CHANGES), "Changes to requests.").upstream_only(),
        FieldSpec::new(
            "response",
            Is::Table(&HEADER_CHANGES),
            "Changes to responses, except the gateway's rejections.",
        ),
        FieldSpec::new(
            "always",
            Is::Table(&HEADER_CHANGES),
            "Changes to every response, including rejections and the gateway's own headers. Values are literal.",
        ),
    ],
);

pub(crate) const HEADER_CHANGES: FieldTable = FieldTable::new(
    "header_changes",
    &[
        FieldSpec::new("set", VALUES, "Headers to set, with their values."),
        FieldSpec::new("set_if_absent", VALUES, "Headers to set unless the message already has them."),
        FieldSpec::new("append", VALUES, "Headers to add after those of the same name that the message has."),
        FieldSpec::new("remove", Is::List(&Is::Text), "Headers to remove. `X-Debug-*` matches by prefix."),
    ],
);

/// A route's changes to request and response headers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct HeaderRules {
    /// Changes to requests on their way to the upstream.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub request: HeaderChanges,
    /// Changes to responses.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub response: HeaderChanges,
    /// The last changes to every response. They have no variables, because a rejection may come before their values.
    #[serde(skip_serializing_if = "HeaderChanges::is_empty")]
    pub always: HeaderChanges,
}

/// Changes to the headers of one message. Each header is named once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeaderChanges(pub Vec<(HeaderName, HeaderAction)>);

/// What a rule does to its header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeaderAction {
    /// Replaces the header. If the value is missing, the header is removed.
    Set(RuleValue),
    /// Sets the header unless the message has it.
    SetIfAbsent(RuleValue),
    /// Adds a value after those that the message has.
    Append(RuleValue),
    /// Removes the header.
    Remove,
}

impl HeaderRules {
    /// Whether nothing is changed.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.request.is_empty() && self.response.is_empty() && self.always.is_empty()
    }
}

impl HeaderChanges {
    /// Whether nothing is changed.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether any value depends on the request.
    pub fn has_variables(&self) -> bool {
        self.0.iter().any(|(_, action)| action.variables().next().is_some())
    }

    /// The changes for one request, with literal values only. `write` is as for [`RuleValue::fill`].
    #[must_use]
    pub fn filled(&self, write: impl Fn(&RequestVariable, &mut Vec<u8>) -> Option<()>) -> Self {
        let fill = |value: &RuleValue| value.fill(&write).map(RuleValue::Literal);
        let filled = self.0.iter().filter_map(|(name, action)| {
            let action = match action {
                HeaderAction::Set(value) => fill(value).map_or(HeaderAction::Remove, HeaderAction::Set),
                HeaderAction::SetIfAbsent(value) => HeaderAction::SetIfAbsent(fill(value)?),
                HeaderAction::Append(value) => HeaderAction::Append(fill(value)?),
                HeaderAction::Remove => HeaderAction::Remove,
            };
            Some((name.clone(), action))
        });
        Self(filled.collect())
    }

    /// Whether a rule other than one for exactly this name displaces a request header: as another spelling of the rule's
    /// header, or by a pattern.
    pub fn displaces(&self, name: &HeaderName) -> bool {
        self.0.iter().any(|(listed, action)| match action {
            HeaderAction::Remove => header_pattern::removes(listed.as_str(), name) && listed != name,
            HeaderAction::Set(_) | HeaderAction::SetIfAbsent(_) => {
                header_pattern::is_spelling(listed.as_str(), name) && listed != name
            }
            HeaderAction::Append(_) => false,
        })
    }

    /// Whether a client's header of this name does not arrive as it was sent.
    pub fn replaces(&self, name: &HeaderName) -> bool {
        self.displaces(name)
            || self
                .0
                .iter()
                .any(|(listed, action)| listed == name && matches!(action, HeaderAction::Set(_) | HeaderAction::Remove))
    }

    /// Whether the upstream's value of a response header is removed: by `set`, by `remove`, or by a pattern there.
    pub fn removes(&self, name: &HeaderName) -> bool {
        self.0.iter().any(|(listed, action)| match action {
            HeaderAction::Remove if is_pattern(listed) => header_pattern::covers(listed.as_str(), name),
            HeaderAction::Remove | HeaderAction::Set(_) => listed == name,
            HeaderAction::SetIfAbsent(_) | HeaderAction::Append(_) => false,
        })
    }

    /// Whether `remove` has a pattern, which [`Self::apply`] leaves to its caller.
    pub fn has_patterns(&self) -> bool {
        self.0.iter().any(|(listed, action)| matches!(action, HeaderAction::Remove) && is_pattern(listed))
    }

    /// Applies the changes to the headers of exactly these names. A value that has not been [filled](Self::filled) counts as missing.
    pub fn apply(&self, headers: &mut HeaderMap) {
        for (name, action) in &self.0 {
            match action {
                HeaderAction::Set(RuleValue::Literal(value)) => drop(headers.insert(name, value.clone())),
                HeaderAction::SetIfAbsent(RuleValue::Literal(value)) => {
                    headers.entry(name).or_insert_with(|| value.clone());
                }
                HeaderAction::Append(RuleValue::Literal(value)) => append(headers, name, value),
                HeaderAction::Set(_) | HeaderAction::Remove => drop(headers.remove(name)),
                HeaderAction::SetIfAbsent(_) | HeaderAction::Append(_) => {}
            }
        }
    }
}

/// Adds a line, as `Set-Cookie` needs. Only `Cookie` must stay on one line (RFC 6265, section 5.4).
fn append(headers: &mut HeaderMap, name: &HeaderName, value: &HeaderValue) {
    if *name != http::header::COOKIE {
        headers.append(name, value.clone());
        return;
    }
    let pairs = headers.get_all(name).iter().chain([value]).map(HeaderValue::as_bytes);
    let joined = Vec::from_iter(pairs.filter(|pairs| !pairs.is_empty())).join(b"; ".as_slice());
    if let Ok(joined) = HeaderValue::from_bytes(&joined) {
        headers.insert(name, joined);
    }
}

impl HeaderAction {
    /// The value that is set, if any.
    pub const fn value(&self) -> Option<&RuleValue> {
        match self {
            Self::Set(value) | Self::SetIfAbsent(value) | Self::Append(value) => Some(value),
            Self::Remove => None,
        }
    }

    /// The variables that the value depends on.
    pub fn variables(&self) -> impl Iterator<Item = &RequestVariable> {
        self.value().into_iter().flat_map(RuleValue::variables)
    }
}

impl Serialize for HeaderChanges {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let (mut set, mut set_if_absent, mut append) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let mut remove = Vec::new();
        for (name, action) in &self.0 {
            match action {
                HeaderAction::Set(value) => set.extend([(name.as_str(), value)]),
                HeaderAction::SetIfAbsent(value) => set_if_absent.extend([(name.as_str(), value)]),
                HeaderAction::Append(value) => append.extend([(name.as_str(), value)]),
                HeaderAction::Remove => remove.push(name.as_str()),
            }
        }
        let mut map = serializer.serialize_map(None)?;
        for (key, values) in [("set", set), ("set_if_absent", set_if_absent), ("append", append)] {
            if !values.is_empty() {
                map.serialize_entry(key, &values)?;
            }
        }
        if !remove.is_empty() {
            map.serialize_entry("remove", &remove)?;
        }
        map.end()
    }
}

impl DocumentReader<'_> {
    pub(crate) fn header_rules(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<HeaderRules> {
        let fields = self.fields(node, path, &HEADERS)?;
        let request = self.field(&fields, path, "request", Self::request_changes);
        let response =
            self.field(&fields, path, "response", |reader, node, path| reader.header_changes(node, path, header_name));
        let always = self.field(&fields, path, "always", |reader, node, path| {
            let changes = reader.header_changes(node, path, header_name)?;
            if changes.has_variables() {
                reader.wrong(node.position, path, "a rejection has no variables: move such a rule to `response`");
            }
            Some(changes)
        });
        let [request, response, always] = [request, response, always].map(Option::unwrap_or_default);
        Some(HeaderRules { request, response, always })
    }

    pub(crate) fn request_changes(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<HeaderChanges> {
        self.header_changes(node, path, request_header_name)
    }

    fn header_changes(&mut self, node: &YamlNode, path: &Path<'_>, name_of: NameParser) -> Option<HeaderChanges> {
        let fields = self.fields(node, path, &HEADER_CHANGES)?;
        let mut values = |key| {
            let read = |reader: &mut Self, node: &YamlNode, path: &Path<'_>| {
                reader.header_map(node, path, name_of, Self::rule_value)
            };
            self.field(&fields, path, key, read).unwrap_or_default().into_iter()
        };
        let mut changes: Vec<_> = values("set").map(|(name, value)| (name, HeaderAction::Set(value))).collect();
        let if_absent = values("set_if_absent").map(|(name, value)| (name, HeaderAction::SetIfAbsent(value)));
        let added = if_absent.chain(values("append").map(|(name, value)| (name, HeaderAction::Append(value))));
        let removed = self.field(&fields, path, "remove", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, name_of))
        });
        for (name, action) in added.chain(removed.into_iter().flatten().map(|name| (name, HeaderAction::Remove))) {
            if changes.len() <= CHANGES_MAX && changes.iter().any(|(there, _)| *there == name) {
                self.wrong(node.position, path, format!("duplicate header {name:?}"));
            }
            changes.push((name, action));
        }
        if changes.len() > CHANGES_MAX {
            self.wrong(
                node.position,
                path,
                format!("too many header changes: {} (maximum {CHANGES_MAX})", changes.len()),
            );
        }
        Some(HeaderChanges(changes))
    }

    /// Reads headers with literal values, sorted by name.
    pub(crate) fn header_values(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Vec<(HeaderName, HeaderValue)>> {
        self.header_map(node, path, header_name, |reader, node, path| reader.parsed(node, path, literal))
    }

    pub(super) fn header_map<T>(
        &mut self,
        node: &YamlNode,
        path: &Path<'_>,
        name_of: NameParser,
        value_of: impl Fn(&mut Self, &YamlNode, &Path<'_>) -> Option<T>,
    ) -> Option<Vec<(HeaderName, T)>> {
        let mut headers = Vec::new();
        for entry in self.entries(node, path)? {
            let path = Path::Key(path, &entry.key);
            let value = value_of(self, &entry.value, &path);
            match name_of(&entry.key) {
                Ok(name) => headers.extend(value.map(|value| (name, value))),
                Err(message) => self.wrong(entry.key_position, &path, message),
            }
        }
        headers.sort_by(|(one, _), (other, _)| one.as_str().cmp(other.as_str()));
        // Keys that differ only in case name one header, and the stored document has room for only one value.
        for ((name, _), (next, _)) in headers.iter().zip(headers.iter().skip(1)) {
            if name == next {
                self.wrong(node.position, path, format!("duplicate header {name:?}"));
            }
        }
        Some(headers)
    }

    /// Rejects header rules that read a parameter which none of the route's paths has.
    pub(crate) fn check_header_parameters(&mut self, route: &Route, node: &YamlNode, path: &Path<'_>) {
        let of_service = route.forward_auth.iter().map(|service| &service.headers);
        let rules = [&route.headers.request, &route.headers.response].into_iter().chain(of_service);
        for (name, action) in rules.flat_map(|changes| &changes.0) {
            for variable in action.variables() {
                if let RequestVariable::PathParameter(parameter) = variable
                    && !route.paths.iter().any(|pattern| pattern.parameters().any(|one| one == parameter))
                {
                    let message = format!("the header {name:?} reads {variable}, but no path has {{{parameter}}}");
                    self.wrong(node.position, path, message);
                }
            }
        }
    }
}

/// Parses the name of a request header that a route may change. Unlike elsewhere, `X-Forwarded-*` is allowed.
pub(crate) fn request_header_name(text: &str) -> Result<HeaderName, String> {
    text.parse().ok().filter(|name: &HeaderName| is_forwarded(name.as_str())).map_or_else(|| header_name(text), Ok)
}

fn is_pattern(listed: &HeaderName) -> bool {
    header_pattern::prefix(listed.as_str()).is_some()
}

fn is_forwarded(name: &str) -> bool {
    name.starts_with("x-forwarded-")
}

impl Route {
    /// Takes the literal values of header rules as they are written, if the route intends text that reads like a
    /// secret's name.
    pub(super) fn with_literal_values(mut self) -> Self {
        if !self.intends(super::RouteIntent::Literal) {
            return self;
        }
        let HeaderRules { request, response, always } = &mut self.headers;
        let of_service = self.forward_auth.iter_mut().map(|service| &mut service.headers);
        for (_, action) in [request, response, always].into_iter().chain(of_service).flat_map(|rules| &mut rules.0) {
            if let HeaderAction::Set(value) | HeaderAction::SetIfAbsent(value) | HeaderAction::Append(value) = action
                && let Some(text) = value.marked_literal()
            {
                *value = RuleValue::Literal(text);
            }
        }
        self
    }
}

impl CompiledRoute {
    /// The changes to request and response headers.
    pub fn headers(&self) -> &HeaderRules {
        &self.source.1.headers
    }

    /// Whether the upstream gets the client's `X-Request-Id`.
    pub fn keeps_request_id(&self) -> bool {
        self.source.1.keep_request_id
    }

    /// Whether the upstream gets the API key or password that identified the caller.
    pub fn forwards_key(&self) -> bool {
        self.source.1.forward_key
    }
}
