//! Tests of the command line and its help. `UPDATE_EXPECTED=1` rewrites `help.txt`.

use super::NodeCommandLine;
use clap::{Command, CommandFactory, Parser};
use std::{fs, path::Path};

/// Two screens.
const SHORT_HELP_LINES_MAX: usize = 100;

#[test]
fn the_clap_definition_is_valid() {
    NodeCommandLine::command().debug_assert();
}

/// The flag and the environment variable of every setting are derived from its name in the file by one rule.
#[test]
fn settings_have_the_same_name_everywhere() {
    let command = NodeCommandLine::command();
    let run = command.find_subcommand("run").unwrap();
    let mut settings = 0;
    for argument in run
        .get_arguments()
        .filter(|argument| argument.get_help_heading().is_some_and(|heading| heading.starts_with("Node settings")))
    {
        let name = argument.get_id().as_str().replace('.', "_");
        assert_eq!(argument.get_long().unwrap(), name.replace('_', "-"));
        assert_eq!(argument.get_env().unwrap().to_str().unwrap(), format!("QUORATE_{}", name.to_uppercase()));
        settings += 1;
    }
    assert!(settings > 25, "{settings}");
}

#[test]
fn the_man_page_describes_the_settings_that_the_short_help_omits() {
    let run = NodeCommandLine::command().find_subcommand("run").unwrap().clone();
    let mut page = Vec::new();
    clap_mangen::Man::new(run).render(&mut page).unwrap();
    assert!(String::from_utf8(page).unwrap().contains("Number of backups to keep"));
}

#[test]
fn every_short_help_fits_two_screens() {
    for (path, page) in short_helps() {
        assert!(page.lines().count() <= SHORT_HELP_LINES_MAX, "{path} -h is too long:\n{page}");
    }
}

#[test]
fn every_example_parses() {
    let mut shown = Vec::new();
    for (path, page) in short_helps() {
        let Some((_, examples)) = page.split_once("\nExamples:\n") else { continue };
        for line in examples.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with("  # ")) {
            assert!(line.starts_with(&format!("  {path}")), "{path} -h has a wrapped or foreign example: {line}");
            let words = line.split_whitespace().take_while(|word| *word != ">");
            NodeCommandLine::try_parse_from(words).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
        shown.push(path);
    }
    for everyday in ["dev", "init", "join", "run", "check", "import"] {
        assert!(shown.contains(&format!("quorate {everyday}")), "{everyday} needs an example");
    }
}

#[test]
fn the_reviewed_help_is_current() {
    let mut expected = String::new();
    for (path, page) in short_helps() {
        // Several commands have the same settings.
        let is_kept = |section: &&str| path == "quorate run" || !section.starts_with("Node settings");
        let sections: Vec<&str> = page.trim_end().split("\n\n").filter(is_kept).collect();
        expected.push_str(&format!("$ {path} -h\n{}\n\n", sections.join("\n\n")));
    }
    let expected = format!("{}\n", expected.trim_end());
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/command_line/help.txt");
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        fs::write(&file, expected).unwrap();
    } else {
        let committed = fs::read_to_string(&file).unwrap_or_default();
        assert!(committed == expected, "{} is outdated: set UPDATE_EXPECTED=1, and read the diff", file.display());
    }
}

/// Each command, with what its `-h` prints on a terminal of 100 columns.
fn short_helps() -> Vec<(String, String)> {
    let root = without_environment(NodeCommandLine::command()).term_width(100);
    let mut pages = Vec::new();
    for path in paths(&root, "quorate") {
        let page = root.clone().try_get_matches_from(path.split(' ').chain(["-h"])).unwrap_err();
        assert!(!page.use_stderr(), "{path}: {page}");
        pages.push((path, page.to_string()));
    }
    pages
}

/// The help would show the values that variables have during the test.
fn without_environment(command: Command) -> Command {
    command
        .mut_args(|argument| if argument.get_env().is_some() { argument.hide_env_values(true) } else { argument })
        .mut_subcommands(without_environment)
}

fn paths(command: &Command, path: &str) -> Vec<String> {
    let mut found = vec![path.to_owned()];
    for below in command.get_subcommands() {
        found.extend(paths(below, &format!("{path} {}", below.get_name())));
    }
    found
}
