//! Suggests corrections for misspelt words.

/// Longer words get no suggestion: computing the distance costs the product of the lengths.
const LENGTH_MAX: usize = 64;

/// The known word closest to a misspelt one: at most one edit away, or two for words of five or more letters.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let letters = word.chars().count();
    let mistakes_max = if letters < 5 { 1 } else { 2 };
    let close = |candidate: &&str| candidate.chars().count().abs_diff(letters) <= mistakes_max;
    known
        .into_iter()
        .filter(|candidate| letters <= LENGTH_MAX && letters > 1 && close(candidate))
        .map(|candidate| (mistakes(&word.to_lowercase(), &candidate.to_lowercase()), candidate))
        .filter(|(mistakes, _)| *mistakes <= mistakes_max)
        .min()
        .map(|(_, candidate)| candidate)
}

/// The edit distance: deletions, insertions, substitutions and swaps of adjacent letters.
fn mistakes(one: &str, other: &str) -> usize {
    let other: Vec<char> = other.chars().collect();
    let (mut before, mut above): (Vec<usize>, Vec<usize>) = (Vec::new(), (0..=other.len()).collect());
    let mut previous = None;
    for (row, letter) in one.chars().enumerate() {
        let mut current = vec![row + 1];
        for (column, wanted) in other.iter().enumerate() {
            let at = |line: &[usize], column: usize| line.get(column).copied().unwrap_or(usize::MAX / 2);
            let mut least = (at(&above, column) + usize::from(letter != *wanted))
                .min(at(&above, column + 1) + 1)
                .min(at(&current, column) + 1);
            let neighbour = column.checked_sub(1);
            let is_exchanged =
                previous == Some(*wanted) && neighbour.is_some_and(|place| other.get(place) == Some(&letter));
            if let (true, Some(place)) = (is_exchanged, neighbour) {
                least = least.min(at(&before, place) + 1);
            }
            current.push(least);
        }
        previous = Some(letter);
        before = std::mem::replace(&mut above, current);
    }
    above.last().copied().unwrap_or_default()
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
