//! The values of header rules: literal text, a variable of the request or its caller, or a template of both. The gateway
//! supplies the values of the variables.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    kind::issuer::claim_path,
    read::{DocumentReader, Path},
    tree::{Value, YamlNode},
};
use http::{HeaderName, HeaderValue};
use machine::Name;
use serde::{Serialize, Serializer};
use std::fmt;
use tokens::ClaimPath;

/// Maximum variables in one template. With the bound on a request's head, this bounds the work for one header.
const VARIABLES_MAX: usize = 16;
const NOT_PRINTABLE: &str = "a header value must be printable ASCII";

pub(crate) const HEADER_VALUE: FieldTable = FieldTable::new(
    "header_value",
    &[
        FieldSpec::new(
            "from",
            Is::Suggested(&["ip", "scheme", "host", "uri", "url", "request_id", "consumer", "key_id", "roles"]),
            "A [variable](headers.md#variables) of the request or its caller, such as `ip` or `claim:sub`.",
        ),
        FieldSpec::new("template", Is::Text, "Text with variables in braces: `{scheme}://{host}{uri}`."),
    ],
);

/// The value to which a rule sets a header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RuleValue {
    /// The same text for every request.
    Literal(HeaderValue),
    /// `{ from: ip }`
    From(RequestVariable),
    /// `{ template: "for={ip}" }`
    Template(VariableTemplate),
    /// Text or a template with `secret:NAME`. A plan rejects it, and a stored rule has no value. A route can intend
    /// such text, which is then a [`Self::Literal`].
    Secret(Box<RuleValue>),
}

/// A fact about a request or its caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RequestVariable {
    /// The client's address.
    Ip,
    /// `http` or `https`.
    Scheme,
    /// The host, in lower case and without the port.
    Host,
    /// The port that the client named, or the scheme's default.
    Port,
    /// The host and port as the client sent them.
    Authority,
    /// The method.
    Method,
    /// The canonical path, before any rewrite.
    Path,
    /// The query without its `?`, or empty text.
    Query,
    /// The path and the query.
    Uri,
    /// The whole URL: scheme, authority, path and query.
    Url,
    /// The request id.
    RequestId,
    /// The route's name.
    Route,
    /// The consumer's name.
    Consumer,
    /// The issuer and subject of the token.
    Subject,
    /// The public part of the API key.
    KeyId,
    /// The roles that policies see.
    Roles,
    /// A request header.
    Header(HeaderName),
    /// A query parameter.
    QueryParameter(String),
    /// A path parameter.
    PathParameter(String),
    /// A claim of the token.
    Claim(ClaimPath),
    /// An attribute of the consumer.
    Attribute(Name),
}

/// Text with variables in braces. `{{` and `}}` are literal braces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VariableTemplate {
    written: String,
    /// Each variable with the text before it.
    variables: Vec<(String, RequestVariable)>,
    ending: String,
}

impl RuleValue {
    /// The variables that the value depends on.
    pub fn variables(&self) -> impl Iterator<Item = &RequestVariable> {
        let (alone, template) = match self {
            Self::Literal(_) | Self::Secret(_) => (None, [].as_slice()),
            Self::From(variable) => (Some(variable), [].as_slice()),
            Self::Template(template) => (None, template.variables.as_slice()),
        };
        alone.into_iter().chain(template.iter().map(|(_, variable)| variable))
    }

    /// Marks a value that refers to a secret as `credentials` would, also after a scheme or a name.
    fn marking_secrets(self) -> Self {
        let text = match &self {
            Self::Literal(value) => value.to_str().unwrap_or_default(),
            Self::Template(template) => &template.written,
            Self::From(_) | Self::Secret(_) => "",
        };
        if Self::names_secret(text) { Self::Secret(Box::new(self)) } else { self }
    }

    /// Whether a header's text has such a reference.
    pub(crate) fn names_secret(text: &str) -> bool {
        let is_reference =
            |word: &str| word.trim_start_matches("${").strip_prefix("secret:").is_some_and(|name| !name.is_empty());
        text.split([' ', '=', '"', '\'', ',', ';']).any(is_reference)
    }

    /// The text of a literal that is marked as a reference to a secret.
    pub(crate) fn marked_literal(&self) -> Option<HeaderValue> {
        let Self::Secret(written) = self else { return None };
        if let Self::Literal(text) = &**written { Some(text.clone()) } else { None }
    }

    /// The value for one request. `write` appends the value of a variable, or returns `None` if it has none. The result
    /// is `None` if any variable has no value, or the text is empty or invalid in a header.
    pub fn fill(&self, write: impl Fn(&RequestVariable, &mut Vec<u8>) -> Option<()>) -> Option<HeaderValue> {
        let mut text = Vec::new();
        match self {
            Self::Literal(value) => return Some(value.clone()),
            Self::Secret(_) => return None,
            Self::From(variable) => write(variable, &mut text)?,
            Self::Template(template) => {
                for (before, variable) in &template.variables {
                    text.extend_from_slice(before.as_bytes());
                    write(variable, &mut text)?;
                }
                text.extend_from_slice(template.ending.as_bytes());
            }
        }
        // HTTP/2 forbids whitespace at the ends of a value.
        let mut value = HeaderValue::from_bytes(text.trim_ascii()).ok().filter(|value| !value.is_empty())?;
        // Keeps one caller's value out of the HTTP/2 header table that other callers share.
        value.set_sensitive(true);
        Some(value)
    }
}

impl RequestVariable {
    /// The variables that take no name.
    const PLAIN: [(&'static str, Self); 16] = [
        ("ip", Self::Ip),
        ("scheme", Self::Scheme),
        ("host", Self::Host),
        ("port", Self::Port),
        ("authority", Self::Authority),
        ("method", Self::Method),
        ("path", Self::Path),
        ("query", Self::Query),
        ("uri", Self::Uri),
        ("url", Self::Url),
        ("request_id", Self::RequestId),
        ("route", Self::Route),
        ("consumer", Self::Consumer),
        ("subject", Self::Subject),
        ("key_id", Self::KeyId),
        ("roles", Self::Roles),
    ];

    /// Whether the value comes from the caller's credential.
    #[must_use]
    pub const fn is_of_caller(&self) -> bool {
        match self {
            Self::Consumer | Self::Subject | Self::KeyId | Self::Roles | Self::Claim(_) | Self::Attribute(_) => true,
            Self::Ip
            | Self::Scheme
            | Self::Host
            | Self::Port
            | Self::Authority
            | Self::Method
            | Self::Path
            | Self::Query
            | Self::Uri
            | Self::Url
            | Self::RequestId
            | Self::Route
            | Self::Header(_)
            | Self::QueryParameter(_)
            | Self::PathParameter(_) => false,
        }
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
        let named = match text.split_once(':') {
            Some(("header", name)) => name.parse().ok().map(Self::Header),
            Some(("query", name)) => {
                (is_name(name) && !name.contains(['&', '=', '#'])).then(|| Self::QueryParameter(name.to_owned()))
            }
            Some(("param", name)) => is_name(name).then(|| Self::PathParameter(name.to_owned())),
            Some(("claim", name)) => claim_path(name).ok().map(Self::Claim),
            Some(("attribute", name)) => Name::new(name).ok().map(Self::Attribute),
            _ => {
                let found = Self::PLAIN.into_iter().find(|(name, _)| *name == text);
                return found.map(|(_, variable)| variable).ok_or_else(|| {
                    let plain = Self::PLAIN.map(|(name, _)| name).join(", ");
                    format!(
                        "unknown variable {text:?}; expected one of: {plain}, header:NAME, query:NAME, param:NAME, \
                         claim:NAME, attribute:NAME"
                    )
                });
            }
        };
        named.ok_or_else(|| format!("the variable {text:?} needs a valid name directly after the colon"))
    }
}

impl fmt::Display for RequestVariable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "header:{name}"),
            Self::QueryParameter(name) => write!(f, "query:{name}"),
            Self::PathParameter(name) => write!(f, "param:{name}"),
            Self::Claim(path) => write!(f, "claim:{}", path.as_str()),
            Self::Attribute(name) => write!(f, "attribute:{name}"),
            plain => f.write_str(Self::PLAIN.into_iter().find(|(_, one)| one == plain).map_or("", |(name, _)| name)),
        }
    }
}

impl VariableTemplate {
    fn parse(written: &str) -> Result<Self, String> {
        literal(written)?;
        let (mut variables, mut text, mut rest) = (Vec::new(), String::new(), written);
        while let Some((before, from_brace)) = rest.find(['{', '}']).and_then(|at| rest.split_at_checked(at)) {
            text.push_str(before);
            if let Some(after) = from_brace.strip_prefix("{{").or_else(|| from_brace.strip_prefix("}}")) {
                text.extend(from_brace.chars().next());
                rest = after;
                continue;
            }
            let Some((name, after)) = from_brace.strip_prefix('{').and_then(|inner| inner.split_once('}')) else {
                return Err("unmatched brace: write {{ or }} for a literal one".to_owned());
            };
            variables.push((std::mem::take(&mut text), RequestVariable::parse(name)?));
            rest = after;
        }
        match variables.len() {
            0 => Err("the template has no variable: write the value as a plain string".to_owned()),
            1..=VARIABLES_MAX => Ok(Self { written: written.to_owned(), variables, ending: text + rest }),
            count => Err(format!("too many variables: {count} (maximum {VARIABLES_MAX})")),
        }
    }
}

impl Serialize for RuleValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Literal(value) => serializer.serialize_str(value.to_str().unwrap_or_default()),
            Self::From(variable) => serializer.collect_map([("from", variable.to_string())]),
            Self::Template(template) => serializer.collect_map([("template", &template.written)]),
            Self::Secret(written) => written.serialize(serializer),
        }
    }
}

impl DocumentReader<'_> {
    /// `prod`, `{ from: ip }` or `{ template: "for={ip}" }`
    pub(crate) fn rule_value(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<RuleValue> {
        if !matches!(node.value, Value::Map(_)) {
            return self.parsed(node, path, literal).map(RuleValue::Literal).map(RuleValue::marking_secrets);
        }
        let fields = self.fields(node, path, &HEADER_VALUE)?;
        if fields.get("from").is_some() == fields.get("template").is_some() {
            self.wrong(node.position, path, "must have exactly one of `from` and `template`");
            return None;
        }
        let from = self.field(&fields, path, "from", |reader, node, path| {
            reader.parsed(node, path, RequestVariable::parse).map(RuleValue::From)
        });
        from.or_else(|| {
            self.field(&fields, path, "template", |reader, node, path| {
                reader
                    .parsed(node, path, VariableTemplate::parse)
                    .map(RuleValue::Template)
                    .map(RuleValue::marking_secrets)
            })
        })
    }
}

/// Parses a header value that a resource file spells out.
pub(crate) fn literal(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).ok().filter(|value| value.to_str().is_ok()).ok_or_else(|| NOT_PRINTABLE.to_owned())
}
