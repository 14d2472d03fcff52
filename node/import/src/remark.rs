//! Remarks on an imported configuration: features that have no equivalent or that behave differently.

use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    sync::Arc,
};

/// Maximum positions listed per remark; the rest are only counted.
const PLACES_SHOWN: usize = 3;
/// Maximum characters per remark, because names and expressions from the configuration can be long.
const MESSAGE_MAX: usize = 500;

/// A remark's severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum RemarkKind {
    /// A protection could not be carried over, so the routes or callers that it covered are closed. Review these first.
    Exposed,
    /// A route rejects all requests until an operator reviews it, because its protection has no equivalent.
    Closed,
    /// The feature has no equivalent.
    Missing,
    /// The equivalent feature behaves differently.
    Changed,
}

impl RemarkKind {
    const ALL: [Self; 4] = [Self::Exposed, Self::Closed, Self::Missing, Self::Changed];

    const fn heading(self) -> &'static str {
        match self {
            Self::Exposed => "No longer protected, and therefore closed: look at these first",
            Self::Closed => "Closed, because their behaviour or protection could not be imported",
            Self::Missing => "No counterpart",
            Self::Changed => "Works in another way",
        }
    }
}

/// A remark and its position in the configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    /// The severity.
    pub kind: RemarkKind,
    /// The configuration file.
    pub file: Arc<str>,
    /// The 1-based line; 0 for the whole file.
    pub line: u32,
    /// Names the feature, why it has no equivalent, and what to do instead.
    pub message: String,
}

impl Remark {
    /// `kong.yaml:12`, or the file alone.
    pub(crate) fn place(&self) -> String {
        let file = plain(&self.file);
        if self.line == 0 { file } else { format!("{file}:{}", self.line) }
    }
}

/// Reduces text to one line without control characters and without the secrets of URLs. It contains names from input
/// files and ends up in terminals and comments.
pub(crate) fn plain(text: &str) -> String {
    let is_plain = |letter: char| !letter.is_control() && !units::text::is_deceptive(letter);
    let text = units::text::without_url_secrets(text);
    let text = units::credentials::redacted(&text);
    let mut plain: String =
        text.chars().map(|letter| if is_plain(letter) { letter } else { ' ' }).take(MESSAGE_MAX).collect();
    if text.chars().nth(MESSAGE_MAX).is_some() {
        plain.push('…');
    }
    plain
}

/// Formats all remarks for the user: grouped by severity, each message once with its positions.
pub(crate) fn summary(remarks: &[Remark]) -> String {
    let mut out = String::new();
    for kind in RemarkKind::ALL {
        let mut seen = BTreeSet::new();
        let mut order: Vec<&str> = Vec::new();
        let mut places: BTreeMap<&str, Vec<&Remark>> = BTreeMap::new();
        for remark in remarks.iter().filter(|remark| remark.kind == kind) {
            let same = places.entry(&remark.message).or_default();
            if same.is_empty() {
                order.push(&remark.message);
            }
            if seen.insert(remark) {
                same.push(remark);
            }
        }
        if order.is_empty() {
            continue;
        }
        // Writing to a string cannot fail.
        let _ = writeln!(out, "\n{}:", kind.heading());
        for message in order {
            let at = places.get(message).map(Vec::as_slice).unwrap_or_default();
            let shown: Vec<String> = at.iter().take(PLACES_SHOWN).map(|remark| remark.place()).collect();
            let more = at.len().saturating_sub(PLACES_SHOWN);
            let more = if more > 0 { format!(" and {more} more") } else { String::new() };
            let _ = writeln!(out, "  {}{more}: {message}", shown.join(", "));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remarks_are_stripped_of_control_characters_and_truncated() {
        assert_eq!(plain("a\u{1b}[31m\nb\u{2028}c\0"), "a [31m b c ");
        assert_eq!(plain(&"x".repeat(MESSAGE_MAX + 1)).chars().count(), MESSAGE_MAX + 1);
    }

    #[test]
    fn equal_remarks_are_printed_once_with_their_positions() {
        let remark = |line| Remark { kind: RemarkKind::Missing, file: Arc::from("f"), line, message: "m".to_owned() };
        let all: Vec<Remark> = [1, 1, 2, 3, 4, 5].map(remark).to_vec();
        assert_eq!(summary(&all), "\nNo counterpart:\n  f:1, f:2, f:3 and 2 more: m\n");
    }
}
