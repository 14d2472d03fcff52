//! Rules for the statements that commits after [`EXEMPT`] add or change. Older ones stay as they are, also if they move.

use crate::{root, sources};
use regex::Regex;
use std::{collections::BTreeSet, ops::Range, path::Path, process::Command, sync::LazyLock};

/// The last commit without these rules.
const EXEMPT: &str = "5e6eefc6";

const SEPARATE_LETS: &str = "write one `let` for each value";
const SEPARATE_ASSERTIONS: &str = "write one assertion for each condition, so that a failure names the one that failed";

#[test]
fn added_statements_do_one_thing() {
    let Some(base) = base() else { return prerequisites::skip("added lines are known only in a clone: use git clone") };
    let difference = git(&["diff", "--no-ext-diff", "--no-color", "--unified=0", base, "--", "*.rs"]).unwrap();
    let changed = |sign: char| difference.lines().filter_map(move |line| Some(line.strip_prefix(sign)?.trim()));
    let moved: BTreeSet<&str> = changed('-').collect();
    let untracked = git(&["ls-files", "--others", "--exclude-standard", "--", "*.rs"]).unwrap();

    let mut found = Vec::new();
    for (path, text) in sources() {
        let is_untracked = untracked.lines().any(|line| Path::new(line) == path);
        let added = if is_untracked { Vec::from_iter(0..text.lines().count()) } else { added(&difference, &path) };
        if added.is_empty() {
            continue;
        }
        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        for (statement, remedy) in faults(&text) {
            if added.iter().any(|line| statement.contains(line) && !moved.contains(lines[*line])) {
                found.push(format!("{}:{}: {remedy}", path.display(), statement.start + 1));
            }
        }
    }
    assert!(found.is_empty(), "{found:#?}");
}

#[test]
fn only_unrelated_values_and_joined_conditions_are_faults() {
    for (code, remedy) in [
        ("let (a, b) = (x, y);", Some(SEPARATE_LETS)),
        ("let (mut a, _b, c): (u8, u8, u8) =\n    (f(x, y), [1, 2], \")\");", Some(SEPARATE_LETS)),
        ("let (a, b) = (a.to_owned(), b.to_owned());", Some(SEPARATE_LETS)),
        ("let (name, id) = (user.name, other.name);", Some(SEPARATE_LETS)),
        ("let (a, b) = (b, a + b);", None),
        ("let (a, b) = (b, 0..a);", None),
        ("let (a, b) = pair(x, y);", None),
        ("let (a, b) = (x, y).ordered();", None),
        ("let (a, b) = if c { (x, y) } else { (y, x) };", None),
        ("let (Some(a), Some(b)) = (x, y) else { return };", None),
        ("assert!(a && b);", Some(SEPARATE_ASSERTIONS)),
        ("prop_assert!(\n    f(x, ')')\n        && b,\n    \"{x}\"\n);", Some(SEPARATE_ASSERTIONS)),
        ("debug_assert!(list.iter().any(|x| x > 0) && b, \"a || b\");", Some(SEPARATE_ASSERTIONS)),
        ("assert!(c.parse::<Map<A, B>>().is_ok() && d > 1);", Some(SEPARATE_ASSERTIONS)),
        ("assert!(a && b || c);", None),
        ("assert!(!(a && b));", None),
        ("assert!(list.iter().all(|x| a && b));", None),
        ("assert!(text.contains(\"a && b\"), \"{}\", a && b);", None),
        ("assert!(a == &&b);", None),
        ("// assert!(a && b);", None),
        ("let text = r#\"\" let (a, b) = (x, y);\"#;", None),
    ] {
        let expected = Vec::from_iter(remedy.map(|remedy| (1..1 + code.lines().count(), remedy)));
        assert_eq!(faults(&format!("fn test<'a>() {{ // é\n{code}\n}}\n")), expected, "{code}");
    }
}

#[test]
fn a_difference_tells_the_added_lines_of_each_file() {
    let difference =
        "+++ b/a.rs\n@@ -1 +1 @@\n-x\n+y\n@@ -5,2 +4,0 @@\n@@ -9,0 +8,2 @@ fn f\n+++ b/b.rs\n@@ -1 +3 @@\n";
    assert_eq!(added(difference, Path::new("a.rs")), [0, 7, 8]);
    assert_eq!(added(difference, Path::new("b.rs")), [2]);
    assert_eq!(added(difference, Path::new("c.rs")), [0; 0]);
}

/// The commit to compare with. In a shallow clone, only what is not yet committed is known to be new.
fn base() -> Option<&'static str> {
    [EXEMPT, "HEAD"].into_iter().find(|commit| git(&["cat-file", "-e", commit]).is_some())
}

fn git(arguments: &[&str]) -> Option<String> {
    let mut command = Command::new("git");
    command.args(["-c", "diff.noprefix=false", "-c", "diff.mnemonicPrefix=false"]).args(arguments).current_dir(root());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// The lines, from 0, that a difference without context adds to a file.
fn added(difference: &str, path: &Path) -> Vec<usize> {
    static HUNK: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"^@@ \S+ \+(\d+)(?:,(\d+))? ").unwrap());
    let Some((_, rest)) = difference.split_once(&format!("+++ b/{}\n", path.display())) else { return Vec::new() };
    let own = rest.lines().take_while(|line| !line.starts_with("+++ ")).filter(|line| line.starts_with("@@"));
    let ranges = own.filter_map(|line| HUNK.captures(line)).map(|hunk| {
        let first = hunk[1].parse::<usize>().unwrap().saturating_sub(1);
        first..first + hunk.get(2).map_or(1, |count| count.as_str().parse().unwrap())
    });
    ranges.flatten().collect()
}

/// The lines, from 0, of each statement that breaks a rule, with its remedy.
fn faults(text: &str) -> Vec<(Range<usize>, &'static str)> {
    static BINDING: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"\blet \(([\w\s,]+)\)(?::[^=;]+)? =\s+\(").unwrap());
    static FIELD: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"(\.\.)|\.\w+").unwrap());
    static ASSERTION: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"assert!\(").unwrap());
    let code = without_texts(text);
    let lines = |start: usize, end: usize| code[..start].matches('\n').count()..code[..end].matches('\n').count() + 1;
    let mut found = Vec::new();
    for binding in BINDING.captures_iter(&code) {
        let head = binding.get_match();
        let names: Vec<&str> = binding[1].split(',').filter_map(|part| part.split_whitespace().last()).collect();
        let (values, end) = arguments(&code, head.end());
        // A value that reads an earlier name, as in a swap, would change if each had a `let` of its own.
        let reads_earlier = |(place, value): (usize, &Argument<'_>)| {
            let variables = FIELD.replace_all(value.whole, "$1");
            names.iter().take(place).any(|name| crate::holds_word(&variables, name))
        };
        if code[end..].starts_with(';') && values.len() > 1 && !values.iter().enumerate().any(reads_earlier) {
            found.push((lines(head.start(), end), SEPARATE_LETS));
        }
    }
    for head in ASSERTION.find_iter(&code) {
        let (values, end) = arguments(&code, head.end());
        let has = |operator: &str| values[0].outside_brackets.split_whitespace().any(|word| word == operator);
        if has("&&") && !has("||") {
            found.push((lines(head.start(), end), SEPARATE_ASSERTIONS));
        }
    }
    found
}

/// An expression in a list.
struct Argument<'a> {
    whole: &'a str,
    outside_brackets: String,
}

/// Splits the list that begins at `first`, after its opening bracket. Also returns the offset after its closing bracket.
fn arguments(code: &str, first: usize) -> (Vec<Argument<'_>>, usize) {
    let mut start = first;
    let mut found = Vec::new();
    let mut outside_brackets = String::new();
    let mut depth = 0;
    // The depth in the types of a call such as `parse::<Map<A, B>>()`.
    let mut angles = 0;
    for (offset, letter) in code[first..].char_indices().map(|(offset, letter)| (first + offset, letter)) {
        match letter {
            ',' if angles > 0 => {}
            ',' | ')' if depth == 0 => {
                found.push(Argument {
                    whole: &code[start..offset],
                    outside_brackets: std::mem::take(&mut outside_brackets),
                });
                start = offset + 1;
                if letter == ')' {
                    break;
                }
            }
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth -= 1,
            '<' if code[..offset].ends_with("::") || angles > 0 => angles += 1,
            '>' if angles > 0 => angles -= 1,
            _ if depth == 0 => outside_brackets.push(letter),
            _ => {}
        }
    }
    (found, start)
}

/// The code with only the line breaks of its comments, strings and characters.
fn without_texts(text: &str) -> String {
    static TEXT: LazyLock<Regex> = LazyLock::new(|| {
        let raw = r####"\bb?r(?:###".*?"###|##".*?"##|#".*?"#|".*?")"####;
        Regex::new(&format!(r#"(?s)//[^\n]*|{raw}|"(?:\\.|[^"\\])*"|'(?:\\.|[^'\\])'"#)).unwrap()
    });
    TEXT.replace_all(text, |found: &regex::Captures<'_>| "\n".repeat(found[0].matches('\n').count())).into_owned()
}
