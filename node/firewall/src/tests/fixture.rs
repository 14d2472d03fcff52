//! Unpacks `fixtures/crs.tar.gz`: the Core Rule Set, and its tests with one request or response per line.

use crate::RuleFiles;

/// The files of the archive by name.
fn archive() -> Vec<(String, String)> {
    let packed = include_bytes!("../../fixtures/crs.tar.gz");
    // A gzip header without a name has ten bytes.
    let tar = miniz_oxide::inflate::decompress_to_vec(&packed[10..packed.len() - 8]).unwrap();
    let mut files = Vec::new();
    let mut at = 0;
    while tar[at] != 0 {
        let field = |from: usize, to: usize| {
            String::from_utf8_lossy(&tar[at + from..at + to]).trim_end_matches(['\0', ' ']).to_owned()
        };
        let length = usize::from_str_radix(&field(124, 136), 8).unwrap();
        files.push((field(0, 100), String::from_utf8_lossy(&tar[at + 512..at + 512 + length]).into_owned()));
        at += 512 + length.div_ceil(512) * 512;
    }
    files
}

/// The rule files, the request tests and the response tests.
pub(super) fn rules_and_tests() -> (RuleFiles, [String; 2]) {
    let (mut files, mut tests) = (RuleFiles::default(), [String::new(), String::new()]);
    for (name, text) in archive() {
        match name.as_str() {
            "tests.jsonl" => tests[0] = text,
            "responses.jsonl" => tests[1] = text,
            _ => files.insert(&name, text),
        }
    }
    (files, tests)
}
