//! Runs every `quoratectl` command that a message of any program suggests through the definition of the command line. A
//! message cannot name a command or an option that does not exist. `tests/admin/advice.rs` checks what the commands do.

use super::definition;
use clap::Command;
use std::{
    fs,
    path::{Path, PathBuf},
};

#[test]
fn every_suggested_command_exists_with_its_options() {
    let mut root = definition();
    root.build();
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let files = ["admin-cli", "node", "proto", "raft"].into_iter().flat_map(|folder| sources(&repository.join(folder)));
    let mut count = 0;
    let mut faults = Vec::new();
    for file in files {
        for line in suggestions(&fs::read_to_string(&file).unwrap()) {
            count += 1;
            faults.extend(check(&root, &line).err().map(|word| format!("{}: {word} in {line}", file.display())));
        }
    }
    assert!(count > 200, "only {count} suggestions were found");
    assert_eq!(faults, [""; 0]);
}

#[test]
fn an_unknown_command_or_option_is_found() {
    let mut root = definition();
    root.build();
    let source = "hint(\"run `quoratectl limits \\\n    grant {name} --amount 5 --gift`, or `quoratectl keys mint`\")";
    let results = Vec::from_iter(suggestions(source).iter().map(|line| check(&root, line)));
    assert_eq!(results, [Err("--gift".to_owned()), Err("mint".to_owned())]);
}

/// The product's Rust files below a folder.
fn sources(path: &Path) -> Vec<PathBuf> {
    if ["tests", "tests.rs", "target", "suggestions.rs"].iter().any(|name| path.ends_with(name)) {
        return Vec::new();
    }
    match fs::read_dir(path) {
        Ok(entries) => entries.flat_map(|entry| sources(&entry.unwrap().path())).collect(),
        Err(_) => Vec::from_iter(path.extension().is_some_and(|it| it == "rs").then(|| path.to_owned())),
    }
}

/// The arguments of each command that begins a string or a code span, outside the file's tests.
fn suggestions(source: &str) -> Vec<String> {
    let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = product.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    let text = Vec::from_iter(lines).join("\n").replace("\\\n", "").replace('"', "`");
    let commands = text.split("`quoratectl ").skip(1);
    commands.map(|rest| rest.split(['`', '\n', ';', '|']).next().unwrap().to_owned()).collect()
}

/// Returns the first word that the command line does not know. A placeholder in place of a command ends the check.
fn check(root: &Command, line: &str) -> Result<(), String> {
    let mut command = root;
    let mut words = line.split_whitespace();
    while let Some(word) = words.next() {
        let name = word.split(|it: char| !it.is_ascii_lowercase() && it != '-').next().unwrap();
        if let Some(long) = name.strip_prefix("--") {
            let option = command.get_arguments().find(|it| it.get_long() == Some(long)).ok_or(word)?;
            if option.get_action().takes_values() && name == word {
                words.next();
            }
        } else if command.has_subcommands() {
            if name.is_empty() || name.starts_with('-') {
                break;
            }
            command = command.find_subcommand(name).ok_or(word)?;
        }
    }
    Ok(())
}
