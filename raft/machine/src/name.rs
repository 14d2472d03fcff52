//! User-chosen names: of consumers, routes, upstreams, policies, operators and nodes.

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, Visitor},
};
use std::{fmt, sync::Arc};

/// A validated name: 1 to [`Name::BYTES_MAX`] bytes of ASCII letters, digits, `.`, `_`, `-`, `+` and `@`, beginning
/// with a letter or digit. This lets a consumer keep an e-mail address as its name, yet needs no escaping in a header,
/// file name, log or command line. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(Arc<str>);

impl Name {
    /// Long enough for any host-like name, short enough for a log line.
    pub const BYTES_MAX: usize = 128;

    /// Validates a name.
    ///
    /// # Errors
    /// [`InvalidName`], which states the allowed characters and length.
    pub fn new(text: &str) -> Result<Self, InvalidName> {
        let first_is_fine = text.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
        let rest_is_fine =
            text.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-' | b'+' | b'@'));
        if first_is_fine && rest_is_fine && text.len() <= Self::BYTES_MAX {
            Ok(Self(Arc::from(text)))
        } else {
            Err(InvalidName)
        }
    }

    /// The name that sorts before all others.
    #[must_use]
    pub fn least() -> Self {
        Self(Arc::from("0"))
    }

    /// The bytes of the name, in the same allocation.
    pub(crate) fn shared_bytes(&self) -> Arc<[u8]> {
        Arc::clone(&self.0).into()
    }

    /// The text of the name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The error for a string that is not a valid name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "a name is 1 to {} characters: letters, digits, '.', '_', '-', '+' and '@', beginning with a letter or digit",
    Name::BYTES_MAX
)]
pub struct InvalidName;

impl TryFrom<String> for Name {
    type Error = InvalidName;
    fn try_from(text: String) -> Result<Self, InvalidName> {
        Self::new(&text)
    }
}

impl From<Name> for String {
    fn from(name: Name) -> Self {
        name.0.as_ref().to_owned()
    }
}

impl Serialize for Name {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

/// Deserializes from the borrowed string, without an intermediate copy. Each of a million keys has a name, and most are
/// replaced by a shared one right after reading.
impl<'de> Deserialize<'de> for Name {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Text;
        impl Visitor<'_> for Text {
            type Value = Name;
            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a name")
            }
            fn visit_str<E: de::Error>(self, text: &str) -> Result<Name, E> {
                Name::new(text).map_err(E::custom)
            }
        }
        deserializer.deserialize_str(Text)
    }
}

impl AsRef<str> for Name {
    fn as_ref(&self) -> &str {
        &self.0
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&*self.0, f)
    }
}
