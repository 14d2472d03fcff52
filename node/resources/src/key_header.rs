//! The location of API keys in requests: a header, and optionally a scheme before the key. This is configurable because
//! importing keys is of little use if clients must change how they send them.

use base64::{Engine, engine::general_purpose::STANDARD};
use http::{HeaderName, header};
use std::{borrow::Cow, fmt};

/// A header that may carry a key: `x-api-key`, or `authorization: bearer`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyHeader {
    /// The name of the header.
    pub name: HeaderName,
    /// The scheme before the key, in lower case.
    pub scheme: Option<String>,
}

impl KeyHeader {
    /// The headers that carry keys unless a resource file names others.
    pub fn defaults() -> [Self; 2] {
        [
            Self { name: HeaderName::from_static("x-api-key"), scheme: None },
            Self { name: header::AUTHORIZATION, scheme: Some("bearer".to_owned()) },
        ]
    }

    /// Extracts the credential from a header value, if the value has the expected scheme.
    pub fn credential<'v>(&self, value: &'v [u8]) -> Option<Cow<'v, str>> {
        let credential = match &self.scheme {
            None => value,
            Some(scheme) => {
                let (there, rest) = value.split_at_checked(scheme.len())?;
                let rest = rest.strip_prefix(b" ").filter(|_| there.eq_ignore_ascii_case(scheme.as_bytes()))?;
                if scheme == "basic" {
                    return Some(Cow::Owned(of_basic(rest).unwrap_or_default()));
                }
                rest
            }
        };
        Some(Cow::Borrowed(std::str::from_utf8(credential.trim_ascii()).unwrap_or_default()))
    }
}

/// The key in `user:password` (RFC 7617): the password, or the user name if the password is empty, as with `curl -u
/// KEY:`.
fn of_basic(encoded: &[u8]) -> Option<String> {
    let pair = String::from_utf8(STANDARD.decode(encoded.trim_ascii()).ok()?).ok()?;
    let (user, password) = pair.split_once(':')?;
    Some(if password.is_empty() { user } else { password }.to_owned())
}

/// Extracts the credential from a header value with any scheme. For `Basic`, returns the part that would be the key.
pub fn without_scheme(value: &[u8]) -> Cow<'_, [u8]> {
    let value = value.trim_ascii();
    let Some((scheme, rest)) = value.iter().position(|byte| *byte == b' ').map(|end| value.split_at(end)) else {
        return Cow::Borrowed(value);
    };
    let rest = rest.trim_ascii();
    match scheme.eq_ignore_ascii_case(b"basic").then(|| of_basic(rest)).flatten() {
        Some(key) => Cow::Owned(key.into_bytes()),
        None => Cow::Borrowed(rest),
    }
}

impl fmt::Display for KeyHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.scheme {
            Some(scheme) => write!(f, "{}: {scheme}", self.name),
            None => write!(f, "{}", self.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_is_extracted_after_its_scheme() {
        let of = |scheme: Option<&str>, value: &str| {
            let header = KeyHeader { name: header::AUTHORIZATION, scheme: scheme.map(str::to_owned) };
            header.credential(value.as_bytes()).map(Cow::into_owned)
        };
        let is = |key: &str| Some(key.to_owned());
        assert_eq!(of(None, " k "), is("k"));
        assert_eq!(of(Some("bearer"), "bEaReR k"), is("k"));
        assert_eq!(of(Some("bearer"), "Bearer"), None);
        assert_eq!(of(Some("bearer"), "Bearer "), is(""));
        assert_eq!(of(Some("bearer"), "Bearerk"), None);
        assert_eq!(of(Some("basic"), "Basic dXNlcjprZXk="), is("key"), "user:key");
        assert_eq!(of(Some("basic"), "basic a2V5Og=="), is("key"), "key:");
        assert_eq!(of(Some("basic"), "Basic key"), is(""));
    }
}
