//! The typed form of every resource. The stored form is its JSON, which has the same structure as a resource file.
//! Fields with default values are omitted, so equivalent spellings produce the same document.

use crate::{
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, Path, header::header_name},
    tree::{Value, YamlNode},
};
use http::{HeaderName, header};
use machine::{Feature, Name};
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt;

/// Separates a token method from its header.
const IN_HEADER: &str = " in ";

pub(crate) const ALL_OF: FieldTable = FieldTable::new(
    "all_of",
    &[FieldSpec::new(
        "all",
        Is::List(&Is::Suggested(&["client_certificate", "api_key", "token", "basic"])),
        "Two methods. Both must succeed, and the first identifies the caller.",
    )
    .required()],
);

/// A route's authentication methods. The first that succeeds identifies the caller. Empty on an open route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Authenticate(Vec<Method>);

impl Authenticate {
    /// Authenticates by these methods, in order.
    pub const fn by(methods: Vec<Method>) -> Self {
        Self(methods)
    }

    /// Whether callers are not identified.
    pub const fn is_open(&self) -> bool {
        self.0.is_empty()
    }

    /// The methods, in the order in which they are tried. Empty on an open route.
    pub fn methods(&self) -> &[Method] {
        &self.0
    }

    /// Whether any method accepts a token.
    pub fn takes_tokens(&self) -> bool {
        self.0.iter().flat_map(Method::each).any(|method| matches!(method, Method::Token(_) | Method::TokenIn(..)))
    }

    /// The headers other than `Authorization` that carry tokens.
    pub fn token_headers(&self) -> impl Iterator<Item = &HeaderName> {
        self.0.iter().flat_map(Method::each).filter_map(|method| match method {
            Method::TokenIn(_, name) => Some(name),
            _ => None,
        })
    }

    /// Whether a request can carry more than one credential in its headers.
    pub fn takes_several(&self) -> bool {
        match self.0.as_slice() {
            [Method::All(methods)] => !methods.contains(&Method::ClientCertificate),
            [] | [_] => false,
            _ => true,
        }
    }

    /// The feature level that the methods of a stored document need.
    pub(crate) fn level(document: &serde_json::Value) -> u32 {
        let has_header = |method: &serde_json::Value| method.as_str().is_some_and(|text| text.contains(IN_HEADER));
        let is_new = |method: &serde_json::Value| match method.get("all").and_then(serde_json::Value::as_array) {
            Some(all) => all.iter().any(has_header) || all.iter().all(|one| one != "client_certificate"),
            None => has_header(method),
        };
        let methods = document.get("authenticate").and_then(serde_json::Value::as_array);
        if methods.is_some_and(|methods| methods.iter().any(is_new)) { Feature::CredentialForms.level() } else { 0 }
    }

    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for Authenticate {
    fn default() -> Self {
        Self(vec![Method::ApiKey])
    }
}

impl Serialize for Authenticate {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if self.is_open() { FlowSeq(["none"]).serialize(serializer) } else { FlowSeq(&self.0).serialize(serializer) }
    }
}

/// Defines [`Method`] from a list of the methods without arguments, and adds the others.
macro_rules! methods {
    ($($(#[$doc:meta])* $variant:ident { name: $name:literal, requires: $required:ident },)*) => {
        /// An authentication method.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Method {
            $($(#[$doc])* $variant,)*
            /// A token of this issuer, or of any issuer if `None`.
            Token(Option<Name>),
            /// Like [`Self::Token`], but in this header instead of `Authorization`.
            TokenIn(Option<Name>, HeaderName),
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
                    Self::Token(_) | Self::TokenIn(..) | Self::All(_) => RequiredCredential::Nothing,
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
                    Self::Token(None) => f.write_str("token"),
                    Self::Token(Some(issuer)) => write!(f, "token:{issuer}"),
                    Self::TokenIn(issuer, name) => write!(f, "{}{IN_HEADER}{name}", Self::Token(issuer.clone())),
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

    /// The only issuer whose tokens the method accepts.
    pub const fn issuer(&self) -> Option<&Name> {
        match self {
            Self::Token(issuer) | Self::TokenIn(issuer, _) => issuer.as_ref(),
            _ => None,
        }
    }

    /// The header that the method reads, unless the route chooses it.
    pub fn header(&self) -> Option<HeaderName> {
        match self {
            Self::Token(_) | Self::Basic => Some(header::AUTHORIZATION),
            Self::TokenIn(_, name) => Some(name.clone()),
            Self::ApiKey | Self::ClientCertificate | Self::All(_) => None,
        }
    }

    /// Parses any method except `All`, which is written as a map.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(method) = Self::without_arguments(text) {
            return Ok(method);
        }
        if let Some((method, name)) = text.split_once(IN_HEADER) {
            let Self::Token(issuer) = Self::parse(method)? else {
                return Err("only a token can name its header: for API keys, set key_headers".to_owned());
            };
            return match header_name(name)? {
                header::AUTHORIZATION => Ok(Self::Token(issuer)),
                header::COOKIE => Err("tokens in cookies are not supported: name another header".to_owned()),
                name => Ok(Self::TokenIn(issuer, name)),
            };
        }
        if let Some(issuer) = text.strip_prefix("token:") {
            let issuer = Name::new(issuer).map_err(|error| format!("invalid issuer name: {error}"))?;
            return Ok(Self::Token(Some(issuer)));
        }
        match text {
            "token" => Ok(Self::Token(None)),
            "none" => Err("none cannot be combined with a method".to_owned()),
            "jwt" | "oidc" | "bearer" => Err(format!("{text} is not an authentication method: use token")),
            "mtls" | "certificate" => Err(format!("{text} is not an authentication method: use client_certificate")),
            _ => {
                // The most common methods come first: API keys, then tokens.
                let mut names = NAMES.to_vec();
                names.insert(1, "token, token:ISSUER");
                Err(format!("{text:?} is not an authentication method: expected {} or none", names.join(", ")))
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
        // `None` for `none`.
        let methods = self.list(node, path, |reader, node, path| match &node.value {
            Value::Map(_) => reader.all_of(node, path).map(Some),
            Value::Text(text) if text == "none" => Some(None),
            _ => reader.parsed(node, path, Method::parse).map(Some),
        })?;
        self.reject_duplicates(node, path, &methods, |method| match method {
            Some(method) => method.to_string(),
            None => "none".to_owned(),
        });
        match methods.as_slice() {
            [None] => return Some(Authenticate::by(Vec::new())),
            [] => self.wrong(node.position, path, "the list is empty: name a method, or [none] for an open route"),
            _ if methods.contains(&None) => {
                self.wrong(node.position, path, "none must be the only entry: it admits every caller")
            }
            _ => {}
        }
        Some(Authenticate::by(methods.into_iter().flatten().collect()))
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
    match (first, second) {
        (Method::Token(one) | Method::TokenIn(one, _), Method::Token(other) | Method::TokenIn(other, _))
            if one.is_none() || other.is_none() || one == other =>
        {
            Err("one token would satisfy both methods: name two different issuers, as in \"token:corp\"".to_owned())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_stored_as_the_text_that_it_is_parsed_from() {
        for name in NAMES.iter().copied().chain(["token", "token:corp", "token:corp in x-token"]) {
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
