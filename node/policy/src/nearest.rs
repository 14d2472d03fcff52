//! Suggests corrections for misspelt words.

/// Longer words get no suggestion.
const LENGTH_MAX: usize = 64;

/// The known word closest to a misspelt one: at most one edit away, or two for words of five or more letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = word.chars().count();
    let mistakes_max = if letters < 5 { 1 } else { 2 };
    let close = |candidate: &&str| candidate.chars().count().abs_diff(letters) <= mistakes_max;
    let folded = |text: &str| text.to_lowercase().chars().collect::<Vec<char>>();
    let word = folded(word);
    known
        .into_iter()
        .filter(|candidate| letters <= LENGTH_MAX && letters > 1 && close(candidate))
        .filter_map(|candidate| Some((mistakes(&word, &folded(candidate), mistakes_max)?, candidate)))
        .min()
        .map(|(_, candidate)| candidate)
}

/// The edit distance, if it is at most `most`: deletions, insertions, substitutions and swaps of adjacent letters. For a
/// small `most`, the work is linear.
fn mistakes(one: &[char], other: &[char], most: usize) -> Option<usize> {
    let same = one.iter().zip(other).take_while(|(one, other)| one == other).count();
    let (one, other) = (one.get(same..)?, other.get(same..)?);
    if one.is_empty() && other.is_empty() {
        return Some(0);
    }
    let left = most.checked_sub(1)?;
    let is_swapped = matches!((one, other), ([a, b, ..], [c, d, ..]) if a == d && b == c);
    let edits = [(1, 1), (1, 0), (0, 1)].into_iter().chain(is_swapped.then_some((2, 2)));
    edits.filter_map(|(from, to)| mistakes(one.get(from..)?, other.get(to..)?, left)).min().map(|rest| rest + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_typing_mistake_is_recognised() {
        let methods = ["DELETE", "GET", "HEAD", "PATCH", "POST", "PUT"];
        for (word, meant) in [
            ("GTE", Some("GET")),
            ("GETT", Some("GET")),
            ("DELTE", Some("DELETE")),
            ("delete", Some("DELETE")),
            ("PSOT", Some("POST")),
            ("PURGE", None),
            ("PROPFIND", None),
            ("", None),
            ("G", None),
        ] {
            assert_eq!(nearest(word, methods), meant, "{word}");
        }
        assert_eq!(nearest("evn", ["env", "team"]), Some("env"));
        assert_eq!(nearest(&"a".repeat(10_000), ["a"]), None);
    }
}
