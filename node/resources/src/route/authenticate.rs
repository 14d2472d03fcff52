//! `authenticate`: the methods by which a route identifies its callers.

use super::{credential_place::CredentialPlace, issuer_choice::IssuerChoice};
use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path, header::header_name},
    tree::{Value, YamlNode},
};
use http::{HeaderName, header};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt;

/// Separates a method from the place of its credential.
const IN_HEADER: &str = " in ";
const NONE: &str = "none";
const ANONYMOUS: &str = "anonymous";

pub(crate) const ALL_OF: FieldTable = FieldTable::new(
    "all_of",
    &[FieldSpec::new(
        "all",
        Is::List(&Is::Suggested(&["client_certificate", "api_key", "token", "basic"])),
        "Two methods. Both must succeed, and the first identifies the caller.",
    )
    .required()],
);

/// A route's authentication methods. The first that succeeds identifies the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticate {
    methods: Vec<Method>,
    admits_anonymous: bool,
}

impl Authenticate {
    /// Authenticates by these methods, in order. Without any, the route is open.
    pub const fn by(methods: Vec<Method>) -> Self {
        Self { methods, admits_anonymous: false }
    }

    /// Whether the route has `none`: it identifies no caller, and evaluates no policy.
    pub const fn is_open(&self) -> bool {
        self.methods.is_empty() && !self.admits_anonymous
    }

    /// Whether the route has `anonymous`: policies decide about a request without a credential.
    pub const fn admits_anonymous(&self) -> bool {
        self.admits_anonymous
    }

    /// Whether any request can have a caller.
    pub const fn identifies(&self) -> bool {
        !self.methods.is_empty()
    }

    /// Whether a request without a caller can be admitted.
    pub const fn may_lack_caller(&self) -> bool {
        self.methods.is_empty() || self.admits_anonymous
    }

    /// The methods, in the order in which they are tried.
    pub fn methods(&self) -> &[Method] {
        &self.methods
    }

    /// The methods whose credentials are not enough for `new`.
    pub fn lost_in<'a>(&'a self, new: &'a Self) -> impl Iterator<Item = &'a Method> {
        self.methods.iter().filter(|had| !new.is_open() && !new.methods.iter().any(|needed| had.is_enough_for(needed)))
    }

    /// Whether any method accepts a token.
    pub fn takes_tokens(&self) -> bool {
        self.methods.iter().flat_map(Method::each).any(Method::is_token)
    }

    /// Whether any method accepts this issuer's tokens.
    pub fn takes_tokens_of(&self, issuer: &Name) -> bool {
        self.methods.iter().flat_map(Method::each).any(|method| method.takes_tokens_of(issuer))
    }

    /// The query parameters and cookies that carry credentials.
    pub fn places(&self) -> impl Iterator<Item = &CredentialPlace> {
        self.methods.iter().flat_map(Method::each).filter_map(Method::place)
    }

    /// Whether a cookie carries a credential.
    pub fn reads_cookies(&self) -> bool {
        self.places().any(|place| matches!(place, CredentialPlace::Cookie(_)))
    }

    /// The headers other than `Authorization` that carry tokens.
    pub fn token_headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.methods.iter().flat_map(Method::each).filter_map(|method| match method {
            Method::TokenIn(_, name) => Some(name),
            _ => None,
        })
    }

    /// Whether a request can carry more than one credential in its headers.
    pub fn takes_several(&self) -> bool {
        match self.methods.as_slice() {
            [Method::All(methods)] => !methods.contains(&Method::ClientCertificate),
            [] | [_] => false,
            _ => true,
        }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Authenticate {
    fn default() -> Self {
        Self::by(vec![Method::ApiKey])
    }
}

impl Serialize for Authenticate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut entries: Vec<_> = self.methods.iter().cloned().map(AuthenticateEntry::Method).collect();
        entries.extend(self.admits_anonymous.then_some(AuthenticateEntry::Word(ANONYMOUS)));
        entries.extend(self.is_open().then_some(AuthenticateEntry::Word(NONE)));
        FlowSeq(entries).serialize(serializer)
    }
}

/// An item of the list `authenticate`.
#[derive(PartialEq, Eq, Serialize)]
#[serde(untagged)]
enum AuthenticateEntry {
    Method(Method),
    /// `none` or `anonymous`.
    Word(&'static str),
}

/// Defines [`Method`] from a list of the methods without arguments, and adds the others.
macro_rules! methods {
    ($($(#[$doc:meta])* $variant:ident { name: $name:literal, requires: $required:ident },)*) => {
        /// An authentication method.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Method {
            $($(#[$doc])* $variant,)*
            /// A token of these issuers.
            Token(IssuerChoice),
            /// Like [`Self::Token`], but in this header instead of `Authorization`.
            TokenIn(IssuerChoice, HeaderName),
            /// Like [`Self::Token`], but in the query or a cookie.
            TokenAt(IssuerChoice, CredentialPlace),
            /// An API key in the query.
            KeyAt(CredentialPlace),
            /// All of these methods together. The first identifies the caller.
            All(Vec<Method>),
        }

        /// The names of the methods without arguments.
        const NAMES: &[&str] = &[$($name),*];

        impl Method {
            /// What a consumer must have to use this method. For `All`, ask [`Self::each`] of its members.
            pub fn requires(&self) -> RequiredCredential {
                match self {
                    $(Self::$variant => RequiredCredential::$required,)*
                    Self::KeyAt(_) => RequiredCredential::Key,
                    Self::Token(_) | Self::TokenIn(..) | Self::TokenAt(..) | Self::All(_) => RequiredCredential::Nothing,
                }
            }

            fn without_arguments(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)*
                    _ => None,
                }
            }
        }

        impl fmt::Display for Method {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$variant => f.write_str($name),)*
                    Self::Token(issuers) => issuers.fmt(f),
                    Self::TokenIn(issuer, name) => write!(f, "{issuer}{IN_HEADER}{name}"),
                    Self::TokenAt(issuer, place) => write!(f, "{issuer}{IN_HEADER}{place}"),
                    Self::KeyAt(place) => write!(f, "{}{IN_HEADER}{place}", Self::ApiKey),
                    Self::All(methods) => {
                        let methods: Vec<String> = methods.iter().map(ToString::to_string).collect();
                        write!(f, "all of {}", methods.join(", "))
                    }
                }
            }
        }
    };
}

// Add a method at the end. The names are stored in documents, so they must never change.
methods! {
    /// An API key.
    ApiKey { name: "api_key", requires: Key },
    /// The client certificate of the TLS connection.
    ClientCertificate { name: "client_certificate", requires: Certificate },
    /// A user name and password.
    Basic { name: "basic", requires: Password },
}

/// What the registry must hold for a consumer to use a method. Reports of who has access depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequiredCredential {
    /// An API key.
    Key,
    /// A password.
    Password,
    /// The name of a certificate.
    Certificate,
    /// Nothing: the credential comes from elsewhere, so reports assume that any consumer can present it.
    Nothing,
}

impl Method {
    /// The members of an `All`, or just this method.
    pub fn each(&self) -> &[Self] {
        match self {
            Self::All(methods) => methods,
            one => std::slice::from_ref(one),
        }
    }

    /// Whether a request with the credentials of this method also has those of `needed`.
    fn is_enough_for(&self, needed: &Self) -> bool {
        let meets = |had: &Self, wanted: &Self| match (had, wanted) {
            (Self::Token(before), Self::Token(now)) => now.covers(before),
            _ => had == wanted,
        };
        needed.each().iter().all(|wanted| self.each().iter().any(|had| meets(had, wanted)))
    }

    /// The issuers whose tokens the method accepts. `None` if it accepts no token.
    pub const fn issuers(&self) -> Option<&IssuerChoice> {
        match self {
            Self::Token(issuers) | Self::TokenIn(issuers, _) | Self::TokenAt(issuers, _) => Some(issuers),
            _ => None,
        }
    }

    /// The only issuer whose tokens the method accepts.
    pub const fn issuer(&self) -> Option<&Name> {
        if let Some(IssuerChoice::Named(issuer)) = self.issuers() { Some(issuer) } else { None }
    }

    /// Whether the credential is a token, wherever it is.
    pub const fn is_token(&self) -> bool {
        matches!(self, Self::Token(_) | Self::TokenIn(..) | Self::TokenAt(..))
    }

    /// Whether the credential is an API key, wherever it is.
    pub const fn is_key(&self) -> bool {
        matches!(self, Self::ApiKey | Self::KeyAt(_))
    }

    /// Whether the method accepts this issuer's tokens.
    pub fn takes_tokens_of(&self, issuer: &Name) -> bool {
        self.issuers().is_some_and(|issuers| issuers.includes(issuer))
    }

    /// Whether two token methods read the same place. An exchange has one token for all headers.
    pub fn reads_like(&self, other: &Self, is_exchange: bool) -> bool {
        self.place() == other.place() && (is_exchange || self.header() == other.header())
    }

    /// The query parameter or cookie that the method reads.
    pub const fn place(&self) -> Option<&CredentialPlace> {
        match self {
            Self::TokenAt(_, place) | Self::KeyAt(place) => Some(place),
            _ => None,
        }
    }

    /// The header that the method reads, unless the route chooses it.
    pub fn header(&self) -> Option<HeaderName> {
        match self {
            Self::Token(_) | Self::Basic => Some(header::AUTHORIZATION),
            Self::TokenIn(_, name) => Some(name.clone()),
            Self::ApiKey | Self::ClientCertificate | Self::TokenAt(..) | Self::KeyAt(_) | Self::All(_) => None,
        }
    }

    /// Parses any method except `All`, which is written as a map.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(method) = Self::without_arguments(text) {
            return Ok(method);
        }
        if let Some((method, name)) = text.split_once(IN_HEADER) {
            return match (Self::parse(method)?, CredentialPlace::parse(name).transpose()?) {
                (Self::Token(issuer), Some(place)) => Ok(Self::TokenAt(issuer, place)),
                (Self::ApiKey, Some(place @ CredentialPlace::Query(_))) => Ok(Self::KeyAt(place)),
                (_, Some(_)) => {
                    Err("only api_key and token can be in the query, and only token in a cookie".to_owned())
                }
                (Self::Token(issuer), None) => match header_name(name)? {
                    header::AUTHORIZATION => Ok(Self::Token(issuer)),
                    header::COOKIE => Err("name the cookie: write \"token in cookie:NAME\"".to_owned()),
                    name => Ok(Self::TokenIn(issuer, name)),
                },
                (_, None) => Err("only a token can name its header: for API keys, set key_headers".to_owned()),
            };
        }
        if let Some(issuer) = text.strip_prefix("token:") {
            return IssuerChoice::parse(issuer).map(Self::Token);
        }
        match text {
            "token" => Ok(Self::Token(IssuerChoice::Any)),
            NONE | ANONYMOUS => Err(format!("{text} cannot be combined with a method")),
            "jwt" | "oidc" | "bearer" => Err(format!("{text} is not an authentication method: use token")),
            "mtls" | "certificate" => Err(format!("{text} is not an authentication method: use client_certificate")),
            _ => {
                // The most common methods come first: API keys, then tokens.
                let mut names = NAMES.to_vec();
                names.insert(1, "token, token:ISSUER");
                Err(format!(
                    "{text:?} is not an authentication method: expected {}, anonymous or none",
                    names.join(", ")
                ))
            }
        }
    }
}

impl Serialize for Method {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self::All(methods) = self else { return serializer.collect_str(self) };
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("all", &FlowSeq(methods))?;
        map.end()
    }
}

impl DocumentReader<'_> {
    pub(crate) fn authenticate(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Authenticate> {
        if matches!(node.value, Value::Map(_)) {
            return Some(Authenticate::by(vec![self.all_of(node, path)?]));
        }
        let entries = self.list(node, path, |reader, node, path| match &node.value {
            Value::Map(_) => reader.all_of(node, path).map(AuthenticateEntry::Method),
            Value::Text(text) if text == NONE => Some(AuthenticateEntry::Word(NONE)),
            Value::Text(text) if text == ANONYMOUS => Some(AuthenticateEntry::Word(ANONYMOUS)),
            _ => reader.parsed(node, path, Method::parse).map(AuthenticateEntry::Method),
        })?;
        self.reject_duplicates(node, path, &entries, |entry| match entry {
            AuthenticateEntry::Method(method) => method.to_string(),
            AuthenticateEntry::Word(word) => (*word).to_owned(),
        });
        let anonymous = AuthenticateEntry::Word(ANONYMOUS);
        match entries.as_slice() {
            [] => self.wrong(node.position, path, "the list is empty: name a method, or [none] for an open route"),
            [_] => {}
            _ if entries.contains(&AuthenticateEntry::Word(NONE)) => {
                let message = "none must be the only entry: it admits every caller. To serve callers with and \
                               without a credential, write anonymous";
                self.wrong(node.position, path, message);
            }
            [earlier @ .., _] if earlier.contains(&anonymous) => {
                self.wrong(node.position, path, "anonymous must be the last entry: it applies if no other does");
            }
            _ => {}
        }
        let admits_anonymous = entries.contains(&anonymous);
        let method = |entry| if let AuthenticateEntry::Method(method) = entry { Some(method) } else { None };
        Some(Authenticate { methods: entries.into_iter().filter_map(method).collect(), admits_anonymous })
    }

    /// `{ all: [client_certificate, token] }`
    fn all_of(&mut self, node: &YamlNode, path: &Path<'_>) -> Option<Method> {
        let fields = self.fields(node, path, &ALL_OF)?;
        let methods = self.required(&fields, node, path, "all", |reader, node, path| {
            reader.list(node, path, |reader, node, path| reader.parsed(node, path, Method::parse))
        })?;
        check_together(&methods).map_err(|message| self.wrong(node.position, path, message)).ok()?;
        Some(Method::All(methods))
    }
}

/// Checks that one request can satisfy the methods, and only with two different credentials.
fn check_together(methods: &[Method]) -> Result<(), String> {
    let (first, second) = match methods {
        [first, second] if first != second => (first, second),
        _ => return Err("all takes two different methods: { all: [api_key, token] }".to_owned()),
    };
    if let Some(name) = first.header().filter(|name| second.header().as_ref() == Some(name)) {
        return Err(format!("both methods read the header {name}: give a token its own, as in \"token in X-Token\""));
    }
    if let Some(place) = first.place().filter(|place| second.place() == Some(place)) {
        return Err(format!("both methods read {place}: give each its own"));
    }
    if first.is_key() && second.is_key() {
        return Err("one key would satisfy both methods: combine a key with another kind of credential".to_owned());
    }
    if first.issuers().zip(second.issuers()).is_some_and(|(one, other)| one.covers(other) || other.covers(one)) {
        return Err("one token would satisfy both methods: name two different issuers, as in \"token:corp\"".to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_stored_as_the_text_that_it_is_parsed_from() {
        let outside = ["api_key in query:apikey", "token in query:access_token", "token:corp in cookie:__Host-auth"];
        for name in NAMES.iter().copied().chain(["token", "token:corp", "token:c-* in x-token"]).chain(outside) {
            assert_eq!(serde_json::to_string(&Method::parse(name).unwrap()).unwrap(), format!("{name:?}"));
        }
    }

    #[test]
    fn the_error_for_an_unknown_method_lists_every_method() {
        let error = Method::parse("mtls:x").unwrap_err();
        let list = error.strip_prefix("\"mtls:x\" is not an authentication method: expected ").unwrap();
        assert!(list.starts_with("api_key, token, token:ISSUER, client_certificate, basic"), "{list}");
        assert!(list.ends_with(" or none") && NAMES.iter().all(|name| list.contains(*name)), "{list}");
    }
}
