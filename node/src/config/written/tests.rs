//! Tests of the files that follow from the rows of settings. `UPDATE_EXPECTED=1` rewrites them.

use crate::config::{WrittenSettings, variables};
use clap::{Arg, Args, Command};
use std::{collections::BTreeSet, fs, path::Path};

fn assert_current(file: &str, generate: impl FnOnce(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    let committed = fs::read_to_string(&path).unwrap();
    let expected = generate(&committed);
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        fs::write(&path, expected).unwrap();
    } else {
        assert!(committed == expected, "{file} is outdated: set UPDATE_EXPECTED=1");
    }
}

#[test]
fn the_chart_knows_the_settings_of_the_node() {
    let lines: BTreeSet<String> =
        variables::known_names().iter().map(|name| format!("{}\n", name.to_ascii_lowercase())).collect();
    assert_current("deploy/helm/quorate/files/settings.txt", |_| lines.into_iter().collect());
}

/// The last column says more than `--help`, and has links. It begins as the help, and is then edited in the page.
#[test]
fn the_page_of_settings_is_current() {
    let command = WrittenSettings::augment_args(Command::new("quorate"));
    let sections: BTreeSet<&str> = command.get_arguments().map(|setting| section_and_key(setting).0).collect();
    assert_current("docs/settings.md", |page| {
        let mut lines: Vec<String> = page.lines().map(str::to_owned).collect();
        for section in sections {
            let heading = if section.is_empty() { "## General".to_owned() } else { format!("## `[{section}]`") };
            let start = lines.iter().position(|line| line.starts_with(&heading)).expect(&heading);
            let first = start + lines[start..].iter().position(|line| line.starts_with("| ---")).unwrap() + 1;
            let end = first + lines[first..].iter().take_while(|line| line.starts_with('|')).count();
            let settings = command.get_arguments().filter(|setting| section_and_key(setting).0 == section);
            let rows: Vec<String> = settings.map(|setting| row(setting, &lines[first..end])).collect();
            lines.splice(first..end, rows);
        }
        lines.join("\n") + "\n"
    });
}

fn section_and_key(setting: &Arg) -> (&str, &str) {
    let name = setting.get_id().as_str();
    name.split_once('.').unwrap_or(("", name))
}

fn row(setting: &Arg, committed: &[String]) -> String {
    let help = setting.get_help().unwrap().to_string();
    let (help, default) = help.strip_suffix(']').and_then(|help| help.rsplit_once(" [default: ")).expect(&help);
    let key = format!("| `{}` |", section_and_key(setting).1);
    let edited = committed.iter().find(|row| row.starts_with(&key)).and_then(|row| row.splitn(5, " | ").nth(4));
    let meaning = edited.and_then(|cell| cell.strip_suffix(" |")).unwrap_or(help);
    let (variable, flag) = (setting.get_env().unwrap().to_str().unwrap(), setting.get_long().unwrap());
    format!("{key} `{variable}` | `--{flag}` | {default} | {meaning} |")
}
