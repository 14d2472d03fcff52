//! Checks that `docs/reasons.md` lists the reason codes in the source, and no others. Codes are string literals, so
//! this reads the crates' text. It finds every code with a hyphen, and any other that is written in `Rejection::new`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{collections::BTreeSet, fs, path::Path};

/// The crates that name reasons, relative to `node`.
const CRATES: [&str; 5] = ["gateway", "access", "tokens", "strict-http", "connections"];

/// Beginnings of header names, which look like codes.
const HEADERS: [&str; 7] = ["x-", "content-", "proxy-a", "keep-alive", "cdn-loop", "access-control-", "sec-websocket-"];

/// Other literals that look like codes.
const NOT_REASONS: [&str; 7] =
    ["access-log", "grpc-timeout", "left-out", "proxy-connection", "the-request-id", "too-large", "utf-8"];

#[test]
fn every_reason_in_the_source_is_documented() {
    let (documented, problem_types) = (first_column("reasons.md"), first_column("http.md"));
    let missing: BTreeSet<String> = literals(&source(&CRATES))
        .filter(|(before, text)| is_reason(before, text))
        .map(|(_, text)| text.to_owned())
        .filter(|text| !documented.contains(text) && !problem_types.contains(text))
        .collect();
    assert!(missing.is_empty(), "add these to docs/reasons.md, or to NOT_REASONS in this test: {missing:?}");
}

#[test]
fn every_documented_reason_is_in_the_source() {
    // `node` itself names the connection limits of the cluster port.
    let source = source(&CRATES) + &source(&["."]);
    let documented = first_column("reasons.md");
    assert!(documented.len() > 100, "docs/reasons.md has its tables");
    let unknown: Vec<_> = documented.iter().filter(|code| !source.contains(&format!("\"{code}\""))).collect();
    assert!(unknown.is_empty(), "docs/reasons.md lists codes that the source does not have: {unknown:?}");
}

/// Whether the literal `text`, which follows `before` on its line, is a reason code.
fn is_reason(before: &str, text: &str) -> bool {
    let is_argument =
        before.rsplit_once("Rejection::new(").is_some_and(|(_, rest)| rest.ends_with(", ") && !rest.contains(')'));
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_other = before.ends_with('b')
        || before.ends_with("from_static(")
        || HEADERS.iter().any(|header| text.starts_with(header))
        || NOT_REASONS.contains(&text);
    is_argument || (text.contains('-') && text.split('-').all(is_word) && !is_other)
}

/// Each piece of text between two quotes, with the part of its line before it.
fn literals(source: &str) -> impl Iterator<Item = (&str, &str)> {
    source.lines().flat_map(|line| {
        line.match_indices('"').filter_map(move |(at, _)| {
            let (before, rest) = line.split_at(at);
            Some((before, rest.strip_prefix('"')?.split_once('"')?.0))
        })
    })
}

/// The words in backticks in the first column of a page's tables.
fn first_column(page: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page)).unwrap();
    let cells = text.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
}

/// The code of `crates`, without tests, comments and constant arrays, which hold names of headers and claims.
fn source(crates: &[&str]) -> String {
    let mut code = String::new();
    for name in crates {
        collect(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(name).join("src"), &mut code);
    }
    code
}

fn collect(path: &Path, code: &mut String) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            collect(&entry.unwrap().path(), code);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let text = fs::read_to_string(path).unwrap();
        let mut is_in_array = false;
        for line in text.lines().map(str::trim).take_while(|line| !line.ends_with("mod tests {")) {
            is_in_array |= (line.contains("const ") || line.contains("static "))
                && !line.contains("fn ")
                && !line.starts_with("//")
                && (line.contains(": [") || line.contains(": &["));
            if !is_in_array && !line.starts_with("//") {
                code.push_str(line);
                code.push('\n');
            }
            is_in_array &= !line.ends_with(';');
        }
    }
}
