//! The scopes of API keys. Policies and MCP groups compare them with those of tokens, so they have the same characters.

use crate::{Feature, ProposalRejection, Registry, name::Name};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, fmt, sync::Arc};

/// A scope, such as `orders:read`: a `scope-token` of RFC 6749, without the characters that separate scopes in a file or
/// on a command line. It is stored like a [`Name`].
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct KeyScope(Arc<str>);

/// The error for a string that is not a valid scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a scope is 1 to {} ASCII characters, without a space or any of \" \\ , ; |", Name::BYTES_MAX)]
pub struct InvalidScope;

impl KeyScope {
    /// Validates a scope.
    ///
    /// # Errors
    /// [`InvalidScope`], which states the allowed characters and length.
    pub fn new(text: &str) -> Result<Self, InvalidScope> {
        let is_allowed = |byte: u8| byte.is_ascii_graphic() && !b"\"\\,;|".contains(&byte);
        let is_valid = (1..=Name::BYTES_MAX).contains(&text.len()) && text.bytes().all(is_allowed);
        is_valid.then(|| Self(text.into())).ok_or(InvalidScope)
    }

    /// The text of the scope.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Registry {
    /// Rejects scopes that the members of an earlier release cannot read. Call it before they are proposed.
    ///
    /// # Errors
    /// [`ProposalRejection::NeedsFeatureLevel`].
    pub fn check_scopes(&self, scopes: &BTreeSet<KeyScope>) -> Result<(), ProposalRejection> {
        let are_names = || scopes.iter().all(|scope| Name::new(scope.as_str()).is_ok());
        self.require(Feature::OAuthScopes).or_else(|rejection| are_names().then_some(()).ok_or(rejection))
    }
}

impl TryFrom<String> for KeyScope {
    type Error = InvalidScope;
    fn try_from(text: String) -> Result<Self, InvalidScope> {
        Self::new(&text)
    }
}

impl fmt::Display for KeyScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for KeyScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scopes_of_oauth_are_accepted_from_their_level_on() {
        let at = |feature_level| Registry { feature_level, ..Registry::default() };
        let level = Feature::OAuthScopes.level();
        for (text, is_name) in [("orders.read", true), ("orders:read", false), ("https://example.com/auth/*", false)] {
            let scopes = [KeyScope::new(text).unwrap()].into();
            assert_eq!([level - 1, level].map(|level| at(level).check_scopes(&scopes).is_ok()), [is_name, true]);
        }
        for text in ["", "a b", "a,b", "a;b", "a|b", "a\"b", "a\\b", "a\nb", "é", &"a".repeat(129)] {
            assert_eq!(KeyScope::new(text), Err(InvalidScope), "{text}");
        }
    }
}
