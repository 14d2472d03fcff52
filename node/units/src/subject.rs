//! The subject of a limit as operators write it. The nodes, `quoratectl` and the console print and parse it only here, so
//! that a subject which one of them suggests names the same bucket in all. `resources::subject` encodes it.

use crate::text::shell_word;
use std::fmt;

/// The text of the subject that all callers beyond `max_subjects` share.
pub const OVERFLOW: &str = "(overflow)";
/// Marks a part as the hash of a value. Without it, the digits are a value, and are hashed again.
const HASH_PREFIX: &str = "hash:";
/// The length of such a hash.
pub const HASH_DIGITS: usize = 32;
/// The beginnings of the items of `per` whose values are stored as hashes.
const HASHED_KINDS: [&str; 5] = ["header:", "claim:", "param:", "query:", "forward_auth:"];

/// A subject in the form that the admin API takes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WrittenSubject {
    /// One for each item of the limit's `per`, in that order.
    pub parts: Vec<String>,
}

impl WrittenSubject {
    /// Parses what an operator typed for a limit with `count` parts: one text with commas, or a text for each part.
    #[must_use]
    pub fn typed(count: usize, texts: Vec<String>) -> Self {
        match texts.as_slice() {
            // The last part keeps further commas, because it may be a header's value.
            [only] => Self { parts: only.splitn(count, ',').map(str::to_owned).collect() },
            _ => Self { parts: texts },
        }
    }

    /// Parses a subject as the admin API lists it. `per` has commas between its items. `None` if no parts name it.
    #[must_use]
    pub fn listed(per: &str, text: &str) -> Option<Self> {
        let count = per.split(',').count();
        // A long subject is known only by its hash, and `<ip>` stands for a part that only a real request has.
        let is_hash = text.starts_with("sha256:") && (count > 1 || !per.starts_with("attribute:"));
        let is_opaque = is_hash || text == OVERFLOW || text.split(',').any(|part| part.starts_with('<'));
        let parts = per.split(',').zip(text.splitn(count, ',')).map(|(per, part)| Self::part(&per, part.to_owned()));
        (!is_opaque).then(|| Self { parts: parts.collect() })
    }

    /// How to write the stored part for one item of `per`.
    #[must_use]
    pub fn part(per: &dyn fmt::Display, stored: String) -> String {
        let is_hashed = |per: String| HASHED_KINDS.iter().any(|kind| per.starts_with(kind));
        if stored.len() == HASH_DIGITS && is_hashed(per.to_string()) {
            format!("{HASH_PREFIX}{stored}")
        } else {
            stored
        }
    }

    /// The stored hash, if a written part gives it in place of a value.
    #[must_use]
    pub fn hash_in(part: &str) -> Option<&str> {
        let is_hash =
            |hash: &&str| hash.len() == HASH_DIGITS && hash.bytes().all(|it| matches!(it, b'0'..=b'9' | b'a'..=b'f'));
        part.strip_prefix(HASH_PREFIX).filter(is_hash)
    }

    /// The options of `quoratectl` that name this subject, quoted for a shell.
    #[must_use]
    pub fn options(&self) -> String {
        let option =
            |text: &String| format!("--subject{}{}", if text.starts_with('-') { '=' } else { ' ' }, shell_word(text));
        if self.parts.iter().any(|part| part.contains(',')) {
            return Vec::from_iter(self.parts.iter().map(option)).join(" ");
        }
        option(&self.to_string())
    }
}

impl fmt::Display for WrittenSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.parts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_keep_each_part_whole() {
        for (parts, options) in [
            (&["acme", "orders"][..], "--subject acme,orders"),
            (&["corp/a,b", "orders"], "--subject corp/a,b --subject orders"),
            (&["-team"], "--subject=-team"),
            (&[""], "--subject ''"),
        ] {
            assert_eq!(WrittenSubject { parts: parts.iter().map(ToString::to_string).collect() }.options(), options);
        }
    }
}
