//! The authentication methods that a route can name. Each is declared once, in the list below; its variant, its text
//! form, its parser and its place in the error message follow from that. The `access` crate checks the credentials.

use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_saphyr::FlowSeq;
use std::fmt;

/// Defines [`Method`] from a list of the methods without arguments, and adds `Token` and `All`.
macro_rules! methods {
    ($($(#[$doc:meta])* $variant:ident { name: $name:literal, requires: $required:ident },)*) => {
        /// An authentication method.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub enum Method {
            $($(#[$doc])* $variant,)*
            /// A token of this issuer, or of any issuer if `None`.
            Token(Option<Name>),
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
                    Self::Token(_) | Self::All(_) => RequiredCredential::Nothing,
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

    /// Parses any method except `All`, which is written as a map.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if let Some(method) = Self::without_arguments(text) {
            return Ok(method);
        }
        if let Some(issuer) = text.strip_prefix("token:") {
            let issuer = Name::new(issuer).map_err(|error| format!("the name of an issuer: {error}"))?;
            return Ok(Self::Token(Some(issuer)));
        }
        match text {
            "token" => Ok(Self::Token(None)),
            "jwt" | "oidc" | "bearer" => Err(format!("{text} is called token here")),
            "mtls" | "certificate" => Err(format!("{text} is called client_certificate here")),
            _ => {
                // The most common methods come first: API keys, then tokens.
                let mut names = NAMES.to_vec();
                names.insert(1, "token, token:ISSUER");
                Err(format!("{text:?} is not an authentication method: there are {} and none", names.join(", ")))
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_method_is_stored_as_the_text_that_it_is_parsed_from() {
        for name in NAMES.iter().copied().chain(["token", "token:corp"]) {
            assert_eq!(serde_json::to_string(&Method::parse(name).unwrap()).unwrap(), format!("{name:?}"));
        }
    }

    #[test]
    fn the_error_for_an_unknown_method_lists_every_method() {
        let error = Method::parse("mtls:x").unwrap_err();
        let list = error.strip_prefix("\"mtls:x\" is not an authentication method: there are ").unwrap();
        assert!(list.starts_with("api_key, token, token:ISSUER, client_certificate, basic"), "{list}");
        assert!(list.ends_with(" and none") && NAMES.iter().all(|name| list.contains(*name)), "{list}");
    }
}
