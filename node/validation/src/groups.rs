//! Patterns with many capturing groups. A search without a DFA keeps the bounds of each group for each state, which is
//! 200 MiB for a thousand alternatives in groups. Validation never reads a group, so such a pattern is searched without them.

use crate::budget::transitions;
use regex_syntax::hir::Hir;

/// Memory of one group in one state.
const GROUP_BYTES: usize = 32;
/// A pattern of the maximum size has fewer states.
const STATES_MAX: usize = 64 * 1024;
/// Groups that take at most this much are kept. A pattern for IPv6 addresses takes about a third.
const KEPT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// What the groups of a pattern may take in one search, beyond [`KEPT_BYTES_MAX`].
pub(crate) fn excess_bytes(pattern: &Hir) -> usize {
    let groups = pattern.properties().explicit_captures_len();
    let states = transitions(pattern).saturating_add(groups).min(STATES_MAX);
    groups.saturating_mul(states * GROUP_BYTES).saturating_sub(KEPT_BYTES_MAX)
}

/// The same pattern with `(?:` for each group. `None` if the parser finds other groups than this does.
pub(crate) fn without_groups(pattern: &str) -> Option<String> {
    let (mut plain, mut removed, mut is_in_class) = (String::new(), 0, false);
    let mut letters = pattern.chars();
    while let Some(letter) = letters.next() {
        plain.push(letter);
        match letter {
            '\\' => plain.extend(letters.next()),
            '[' | ']' => is_in_class = letter == '[',
            '(' if !is_in_class => {
                let rest = letters.as_str();
                if rest.starts_with("?<") || rest.starts_with("?P<") {
                    letters = rest.split_once('>')?.1.chars();
                } else if rest.starts_with('?') {
                    continue;
                }
                plain.push_str("?:");
                removed += 1;
            }
            _ => {}
        }
    }
    (count(pattern)? == removed && count(&plain)? == 0).then_some(plain)
}

fn count(pattern: &str) -> Option<usize> {
    let translated = jsonschema_regex::to_rust_regex(pattern).ok()?;
    Some(regex_syntax::parse(&translated).ok()?.properties().explicit_captures_len())
}
