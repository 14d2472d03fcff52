//! The names that an upstream may take for that of a query parameter. ASP.NET ignores case, PHP reads `.` and a space as
//! `_`, and PHP, qs and Rack read `a[b]` as a value of `a`.

use std::collections::HashMap;

/// Maximum levels of `a[b][c]` that are read. qs reads five.
const LEVELS_MAX: usize = 8;
/// Maximum names that one spelling stands for. Each costs a check of the value.
const ALIKE_MAX: usize = 4;

/// Finds values by any spelling of their names.
#[derive(Debug, Default)]
pub(super) struct Spellings<T>(HashMap<String, Vec<T>>);

impl<T: Copy> Spellings<T> {
    /// Adds a name. Of many that are spellings of each other, the first [`ALIKE_MAX`] are found.
    pub(super) fn insert(&mut self, name: &str, value: T) {
        let mut key = String::new();
        levels(name).for_each(|level| fold_onto(&mut key, level));
        let alike = self.0.entry(key).or_default();
        if alike.len() < ALIKE_MAX {
            alike.push(value);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The values of the names that this one begins with, the longest first, each with the levels after that name. A final
    /// `[]` is an empty level.
    pub(super) fn find<'n>(&self, name: &'n str) -> Vec<(T, Vec<&'n str>)> {
        let (mut key, mut found) = (String::new(), Vec::new());
        for (count, level) in (1..).zip(levels(name)) {
            fold_onto(&mut key, level);
            let after = || levels(name).skip(count).chain(name.ends_with("[]").then_some("")).collect();
            found.extend(self.0.get(&key).into_iter().flatten().map(|value| (*value, after())));
        }
        found.reverse();
        found
    }
}

/// The form that all spellings of one level of a name share.
pub(super) fn folded(name: &str) -> String {
    let mut key = String::new();
    fold_onto(&mut key, name.trim_start_matches([' ', '!', '?']));
    key
}

/// PHP drops leading spaces, and ends a name at a zero byte. Spring reads `!a` as the default of `a`.
fn levels(name: &str) -> impl Iterator<Item = &str> {
    let name = name.trim_start_matches([' ', '!', '?']).split('\0').next().unwrap_or_default();
    name.split(['[', ']']).filter(|level| !level.is_empty()).take(LEVELS_MAX)
}

fn fold_onto(key: &mut String, level: &str) {
    let fold = |letter: char| if letter.is_ascii_punctuation() || letter == ' ' { '_' } else { letter };
    key.push('_');
    key.extend(level.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).map(fold));
}
