//! A short life, and the checks that the life test has a row for everything that an operator can do.

use chaos::life::{
    coverage::{self, CHANGES, COMMANDS, OTHER_SETTINGS, Row},
    step,
};
use proto::{Method, describe::SERVICES};
use std::{collections::BTreeSet, process::Command};
use tests::{cluster::quorate, programs};

/// In a process of its own, because the names of network namespaces follow from the process id.
#[test]
#[ignore = "chaos"]
fn a_cluster_lives_through_some_months() {
    if programs::installed("faketime").is_none() {
        return;
    }
    tests::calendar::avoid_midnight();
    let mut life = Command::new(env!("CARGO_BIN_EXE_chaos"));
    life.args(["life", "--seed", "5", "--steps", "20", "--without", "timing,move-vote", "--quorate"]);
    let output = life.arg(programs::quorate()).output().expect("chaos runs");
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}");
    let days = report.lines().find_map(|line| line.strip_prefix("20 steps, ")?.split(' ').next()?.parse::<u64>().ok());
    assert!(days > Some(30), "the nodes' first certificates have not expired: {report}");
    let is_chosen = |line: &str| line.ends_with("no --from") || line.ends_with("do not encrypt their data");
    for skipped in report.lines().filter(|line| line.starts_with("skipped: ") && !is_chosen(line)) {
        programs::skip(skipped);
    }
}

#[test]
fn every_row_names_a_step_that_exists() {
    let tables = COMMANDS.iter().chain(OTHER_SETTINGS).map(|(_, row)| *row);
    for row in Method::all().filter_map(coverage::method).chain(tables) {
        if let Row::Step(name) = row {
            assert!(step::ALL.iter().any(|step| step.name == name), "there is no step {name}");
        }
    }
}

#[test]
fn every_method_that_takes_write_options_has_a_row() {
    let methods = SERVICES.iter().flat_map(|service| service.methods);
    let writes: Vec<Method> = methods
        .filter(|method| method.request.fields.iter().any(|field| field.name == "write"))
        .map(|method| method.method)
        .collect();
    assert!(writes.len() > 20, "{writes:?}");
    for method in writes {
        assert!(coverage::method(method).is_some(), "{method:?} is listed as a read");
    }
}

#[test]
fn every_command_of_quorate_has_a_row() {
    let listed: BTreeSet<String> = COMMANDS.iter().map(|(command, _)| (*command).to_owned()).collect();
    assert_eq!(commands(&[]), listed, "update COMMANDS in chaos/src/life/coverage.rs");
}

/// The commands below these words that have no subcommands.
fn commands(words: &[&str]) -> BTreeSet<String> {
    let help = quorate(&[words, &["--help"]].concat()).stdout;
    let Some((_, section)) = help.split_once("\nCommands:\n") else { return BTreeSet::from([words.join(" ")]) };
    let lines = section.lines().take_while(|line| !line.is_empty());
    let names = lines.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    names.filter(|name| !["", "help"].contains(name)).flat_map(|name| commands(&[words, &[name]].concat())).collect()
}

#[test]
fn every_node_setting_has_a_row() {
    let help = quorate(&["run", "--help"]).stdout;
    let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
    let settings: BTreeSet<&str> = words.filter(|word| word.starts_with("QUORATE_")).collect();
    let changed = CHANGES.iter().flat_map(|change| change.iter().map(|(name, _)| *name));
    let rows: Vec<&str> = changed.chain(OTHER_SETTINGS.iter().map(|(name, _)| *name)).collect();
    for setting in &settings {
        assert!(rows.contains(setting), "{setting} needs a row in chaos/src/life/coverage.rs");
    }
    for row in rows {
        assert!(settings.contains(row), "{row} is no setting");
    }
}
