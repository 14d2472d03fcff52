//! References to secrets. A resource says where nodes find a secret and never contains the secret itself.

use http::{HeaderName, header};
use machine::Name;
use serde::{Serialize, Serializer, ser::SerializeMap};
use std::fmt;

/// The location of a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretReference {
    /// `secret:NAME`: in the replicated state, sealed.
    Sealed(Name),
    /// `file:PATH`: in a file on each node.
    File(String),
    /// `env:NAME`: in the environment of each node.
    Environment(String),
}

/// The credentials that the gateway presents to an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credentials {
    /// `Authorization: Bearer SECRET`
    Bearer(SecretReference),
    /// `Authorization: Basic …`
    Basic {
        /// The user name, which contains no colon.
        user: String,
        /// The secret.
        password: SecretReference,
    },
    /// The secret alone in a header of this name.
    Header {
        /// The header's name.
        name: HeaderName,
        /// The secret.
        value: SecretReference,
    },
}

impl Credentials {
    /// The required secret, and the document field that names it.
    pub const fn secret(&self) -> (&SecretReference, &'static str) {
        match self {
            Self::Bearer(secret) => (secret, "credentials.bearer"),
            Self::Basic { password, .. } => (password, "credentials.basic.password"),
            Self::Header { value, .. } => (value, "credentials.header.value"),
        }
    }

    /// The header that the credentials are sent in.
    pub fn header(&self) -> HeaderName {
        match self {
            Self::Bearer(_) | Self::Basic { .. } => header::AUTHORIZATION,
            Self::Header { name, .. } => name.clone(),
        }
    }
}

impl fmt::Display for SecretReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Sealed(name) => write!(f, "secret:{name}"),
            Self::File(path) => write!(f, "file:{path}"),
            Self::Environment(name) => write!(f, "env:{name}"),
        }
    }
}

impl Serialize for SecretReference {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl Serialize for Credentials {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        struct Basic<'a> {
            user: &'a str,
            password: &'a SecretReference,
        }
        #[derive(Serialize)]
        struct Header<'a> {
            name: &'a str,
            value: &'a SecretReference,
        }
        let mut map = serializer.serialize_map(Some(1))?;
        match self {
            Self::Bearer(secret) => map.serialize_entry("bearer", secret)?,
            Self::Basic { user, password } => map.serialize_entry("basic", &Basic { user, password })?,
            Self::Header { name, value } => map.serialize_entry("header", &Header { name: name.as_str(), value })?,
        }
        map.end()
    }
}
