//! Extracts required literals: strings without which a pattern cannot match. A single search for the literals of all
//! patterns shows which patterns are worth running on a text. For ordinary text that is almost none.
//!
//! The idea comes from Google Code Search and RE2's `FilteredRE2`. Each part of a pattern matches either a few strings,
//! which are known exactly, or many. In the second case, only a set of strings is known of which every match contains
//! one.

use regex_syntax::hir::{Class, Hir, HirKind};
use std::collections::BTreeSet;

/// Maximum size of an exact set when concatenating parts.
const EXACT_MAX: usize = 64;
/// Maximum size of a set of required strings.
const REQUIRED_MAX: usize = 3_000;

type Strings = BTreeSet<Vec<u8>>;

/// The literal analysis of one part of a pattern. All strings are lower case.
struct PatternPart {
    /// Every string that the part matches, if there are few.
    exact: Option<Strings>,
    /// Each match contains one of these.
    required: Option<Strings>,
}

/// Lower-case strings of which every match contains one, ignoring case. `None` if there is no useful set.
pub(crate) fn required(pattern: &Hir) -> Option<Vec<Vec<u8>>> {
    part(pattern).best().map(|strings| strings.into_iter().collect())
}

impl PatternPart {
    const UNKNOWN: Self = Self { exact: None, required: None };

    fn exactly(strings: Strings) -> Self {
        Self { exact: Some(strings), required: None }
    }

    /// The more selective of the two sets.
    fn best(self) -> Option<Strings> {
        best_of(self.exact.filter(|strings| strings.iter().all(|one| is_useful(one))), self.required)
    }
}

/// A single letter or digit occurs in almost any text; a single symbol does not.
fn is_useful(string: &[u8]) -> bool {
    string.len() >= 2 || string.first().is_some_and(|byte| !byte.is_ascii_alphanumeric())
}

fn best_of(one: Option<Strings>, other: Option<Strings>) -> Option<Strings> {
    // The shortest string determines the false positive rate.
    let worth = |strings: &Strings| {
        let shortest = strings.iter().map(|string| string.len().min(4)).min().unwrap_or(0);
        (shortest, usize::MAX - strings.len())
    };
    match (one, other) {
        (Some(one), Some(other)) => Some(if worth(&one) >= worth(&other) { one } else { other }),
        (one, other) => one.or(other),
    }
}

fn part(pattern: &Hir) -> PatternPart {
    match pattern.kind() {
        HirKind::Empty | HirKind::Look(_) => PatternPart::exactly(Strings::from([Vec::new()])),
        HirKind::Literal(literal) => PatternPart::exactly(Strings::from([literal.0.to_ascii_lowercase()])),
        HirKind::Class(class) => class_part(class),
        HirKind::Capture(capture) => part(&capture.sub),
        HirKind::Repetition(repetition) => {
            let sub = part(&repetition.sub);
            match (repetition.min, repetition.max, sub.exact) {
                (0, Some(1), Some(mut exact)) => {
                    exact.insert(Vec::new());
                    PatternPart::exactly(exact)
                }
                (0, ..) => PatternPart::UNKNOWN,
                (1, Some(1), exact) => PatternPart { exact, required: sub.required },
                (_, _, exact) => {
                    PatternPart { exact: None, required: PatternPart { exact, required: sub.required }.best() }
                }
            }
        }
        HirKind::Concat(parts) => concatenation(parts),
        HirKind::Alternation(parts) => alternation(parts),
    }
}

fn class_part(class: &Class) -> PatternPart {
    let ranges: Vec<(u32, u32)> = match class {
        Class::Bytes(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
        Class::Unicode(class) => class.iter().map(|range| (range.start().into(), range.end().into())).collect(),
    };
    if ranges.iter().any(|(_, end)| *end > 0xff) || ranges.iter().map(|(start, end)| end - start + 1).sum::<u32>() > 32
    {
        return PatternPart::UNKNOWN;
    }
    let bytes = ranges.iter().flat_map(|(start, end)| *start..=*end).filter_map(|byte| u8::try_from(byte).ok());
    PatternPart::exactly(bytes.map(|byte| vec![byte.to_ascii_lowercase()]).collect())
}

fn concatenation(parts: &[Hir]) -> PatternPart {
    // The exact strings matched by the parts since the last inexact one.
    let mut run = Strings::from([Vec::new()]);
    let mut required = None;
    let mut is_exact = true;
    for next in parts {
        let next = part(next);
        match next.exact {
            Some(exact) if run.len() * exact.len() <= EXACT_MAX => {
                run = run
                    .iter()
                    .flat_map(|start| exact.iter().map(move |end| [start.as_slice(), end].concat()))
                    .collect();
            }
            exact => {
                is_exact = false;
                required = best_of(required, PatternPart::exactly(std::mem::take(&mut run)).best());
                required = best_of(required, next.required);
                run = exact.unwrap_or_else(|| Strings::from([Vec::new()]));
            }
        }
    }
    if is_exact {
        return PatternPart::exactly(run);
    }
    PatternPart { exact: None, required: best_of(required, PatternPart::exactly(run).best()) }
}

fn alternation(parts: &[Hir]) -> PatternPart {
    let mut exact = Some(Strings::new());
    let mut required = Some(Strings::new());
    for next in parts {
        let next = part(next);
        exact = exact.zip(next.exact.clone()).map(|(mut all, one)| {
            all.extend(one);
            all
        });
        required = required.zip(next.best()).map(|(mut all, one)| {
            all.extend(one);
            all
        });
    }
    let within = |strings: &Strings| strings.len() <= REQUIRED_MAX;
    PatternPart { exact: exact.filter(within), required: required.filter(within) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(pattern: &str) -> Option<Vec<String>> {
        let pattern = regex_syntax::ParserBuilder::new().unicode(false).utf8(false).build().parse(pattern).unwrap();
        required(&pattern).map(|strings| strings.iter().map(|one| String::from_utf8_lossy(one).into_owned()).collect())
    }

    #[test]
    fn required_literals_are_extracted_from_patterns() {
        for (pattern, strings) in [
            ("(?i)un\\s+select", &["select"][..]),
            ("(?i)<script[^>]*>", &["<script"]),
            ("\\b(?:ls|cat|wget)\\b", &["cat", "ls", "wget"]),
            ("a[bc]d", &["abd", "acd"]),
            ("x(?:ab)?y", &["xaby", "xy"]),
            ("(?:--|/\\*).*", &["--", "/*"]),
            ("(?:sleep){2,}", &["sleep"]),
        ] {
            assert_eq!(of(pattern).unwrap(), strings, "{pattern}");
        }
        for pattern in ["^[^:]+$", "a*", "(?:select|[0-9]+)", "x", ""] {
            assert_eq!(of(pattern), None, "{pattern}");
        }
    }
}
