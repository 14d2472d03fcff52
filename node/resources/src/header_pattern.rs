//! Which headers of a message a name in a resource file stands for. CGI and its heirs turn all punctuation into `_`, so
//! `X-User`, `X_User` and `X.User` are one header to them. In a list of headers to remove, copy or mask, `X-User-*` also
//! stands for every name with that beginning.
//!
//! Neither reaches a header that a file cannot name, such as `Content-Length` or `X-Request-Id`.

use crate::{
    read::header::{FORWARDED, RESERVED_HEADERS, is_reserved},
    route::conditions::is_alike,
};
use http::HeaderName;

pub use crate::read::header::CALLER_HEADERS;

/// The text before the `*` of a pattern such as `X-Auth-*`. `None` for any other name, and for `*` alone.
#[must_use]
pub fn prefix(listed: &str) -> Option<&str> {
    listed.strip_suffix('*').filter(|prefix| !prefix.is_empty() && !prefix.contains('*'))
}

/// Whether an entry of a list that allows patterns stands for the header `name`.
#[must_use]
pub fn covers(listed: &str, name: &HeaderName) -> bool {
    let Some(prefix) = prefix(listed) else { return is_spelling(listed, name) };
    let name = name.as_str();
    name.as_bytes().get(..prefix.len()).is_some_and(|beginning| is_alike(beginning, prefix.as_bytes()))
        && is_within_reach(prefix, name)
}

/// Like [`covers`], for a request rule's `remove`. An entry such as `X_User` guards against that spelling, so it leaves
/// the real `X-User` alone.
pub(crate) fn removes(listed: &str, name: &HeaderName) -> bool {
    let is_hyphenated = |text: &[u8]| text.iter().all(|byte| *byte == b'-' || !byte.is_ascii_punctuation());
    covers(listed, name) && {
        let written = prefix(listed).unwrap_or(listed).as_bytes();
        is_hyphenated(written) || !name.as_str().as_bytes().get(..written.len()).is_some_and(is_hyphenated)
    }
}

/// Whether `name` differs from `listed` at most in its punctuation.
#[inline]
#[must_use]
pub fn is_spelling(listed: &str, name: &HeaderName) -> bool {
    let name = name.as_str();
    listed.len() == name.len() && is_alike(listed.as_bytes(), name.as_bytes()) && is_within_reach(listed, name)
}

/// The reserved header or headers that begin with a pattern's `prefix`, and that it therefore seems to match. `None` for
/// `X-*`, which is not aimed at any of them.
pub(crate) fn skipped_by(prefix: &str) -> Option<&'static str> {
    let begins = |text: &str, with: &str| {
        text.as_bytes().get(..with.len()).is_some_and(|beginning| is_alike(beginning, with.as_bytes()))
    };
    let mut reserved = RESERVED_HEADERS.into_iter().chain(["x-quorate-*", "x-forwarded-*"]);
    reserved.find(|name| {
        let is_meant = begins(name, prefix) || name.strip_suffix('*').is_some_and(|family| begins(prefix, family));
        !begins("x-", prefix) && is_meant && !is_within_reach(prefix, name)
    })
}

/// `X-Forwarded-*` is reached only by an entry that spells out that beginning, and a header with the caller's name only
/// by that name.
fn is_within_reach(listed: &str, name: &str) -> bool {
    !is_reserved(name)
        || (listed == name && CALLER_HEADERS.iter().any(|one| one == name))
        || (name.starts_with(FORWARDED) && listed.starts_with(FORWARDED.trim_end_matches('-')))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::{HeaderAction, HeaderChanges};

    #[test]
    fn a_rule_that_removes_another_spelling_keeps_the_one_with_hyphens() {
        for (listed, removed, kept) in [
            ("x-a-b", vec!["x_a_b", "x-a.b"], vec!["x-a"]),
            ("x_a_b", vec!["x.a.b", "x-a_b"], vec!["x-a-b"]),
            ("x-a.b", vec!["x_a_b"], vec!["x-a-b"]),
            ("x-a-*", vec!["x-a-b", "x_a_b"], vec!["x-ab"]),
            ("x_*", vec!["x_a", "x.a-b"], vec!["x-a", "x-a_b"]),
        ] {
            let rules = HeaderChanges(vec![(listed.parse().unwrap(), HeaderAction::Remove)]);
            for name in removed.iter().chain(&kept) {
                assert_eq!(rules.displaces(&name.parse().unwrap()), removed.contains(name), "{listed} {name}");
            }
        }
    }

    #[test]
    fn an_entry_covers_spellings_and_prefixes_but_no_reserved_header() {
        for (listed, covered, others) in [
            ("x-a", vec!["x-a", "x_a", "x.a", "x~a"], vec!["x-ab", "xxa"]),
            ("x-a-*", vec!["x-a-", "x-a-b", "x_a.b"], vec!["x-a", "x-ab"]),
            ("x-*", vec!["x-a"], vec!["x-request-id", "x-quorate-consumer", "x-forwarded-for"]),
            ("x-forwarded-*", vec!["x-forwarded-for"], vec!["x-for"]),
            ("content-*", vec!["content-language"], vec!["content-length"]),
            ("content.length", vec!["content.length"], vec!["content-length"]),
            ("*", vec!["*"], vec!["a"]),
            ("x-*-*", vec!["x-*-*"], vec!["x-a-b"]),
        ] {
            for name in covered.iter().chain(&others) {
                assert_eq!(covers(listed, &name.parse().unwrap()), covered.contains(name), "{listed} {name}");
            }
        }
    }
}
