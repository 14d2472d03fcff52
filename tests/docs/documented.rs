//! The documentation covers every setting, metric and command. Its recipes work, and it has no broken links.

use crate::{
    shared::{Corner, dev},
    tools::packages::live,
};
use std::{collections::BTreeSet, path::Path, process::Command};
use tests::{client::get, cluster::quorate, programs};

fn page(name: &str) -> String {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(name);
    std::fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// The words in `text` that have the prefix `beginning`.
fn words<'a>(text: &'a str, beginning: &str) -> BTreeSet<&'a str> {
    text.split(|letter: char| !(letter.is_ascii_alphanumeric() || letter == '_'))
        .filter(|word| word.starts_with(beginning) && word.len() > beginning.len())
        .collect()
}

#[test]
fn every_setting_is_documented() {
    let help = quorate(&["run", "--help"]).stdout;
    let settings = words(&help, "QUORATE_");
    assert!(settings.len() > 15, "{settings:?}");
    let page = page("settings.md");
    let missing: Vec<_> = settings.difference(&words(&page, "QUORATE_")).copied().collect();
    assert!(missing.is_empty(), "docs/settings.md does not name {missing:?}");
}

#[test]
fn every_metric_is_documented() {
    let corner = Corner::make("documented");
    dev().client(1).send(corner.guarded()).ok();
    dev().client(1).send(get("/guarded/x").host(&corner.host));
    let metrics: String = (1..=3).map(|id| dev().ops(id).send(get("/metrics")).ok().text()).collect();
    let names: BTreeSet<&str> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE "))
        .filter_map(|rest| rest.split_whitespace().next())
        .collect();
    assert!(names.len() > 5, "{names:?}");
    for name in names {
        assert!(metrics.contains(&format!("# HELP {name} ")), "{name} has no row in docs/metrics.md, so no HELP");
    }
}

#[test]
fn every_command_is_documented() {
    let page = page("quoratectl.md");
    let help = Command::new(programs::quoratectl()).arg("--help").output().unwrap();
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    let groups: Vec<&str> = help.split(" commands:").skip(1).filter_map(|rest| rest.split("\n\n").next()).collect();
    assert!(groups.len() > 1, "{help}");
    let commands = groups.concat();
    for line in commands.lines().filter(|line| line.starts_with("  ") && !line.starts_with("   ")) {
        let command = line.split_whitespace().next().expect("a name");
        assert!(
            command == "help" || page.contains(&format!("`{command}")),
            "docs/quoratectl.md does not name {command}"
        );
    }
}

#[test]
#[ignore = "nodes"]
fn every_test_that_the_security_review_names_exists() {
    let page = page("security.md");
    let rows = page.lines().skip_while(|line| !line.starts_with("| question |")).take_while(|line| !line.is_empty());
    let (mut tests, mut missing) = (BTreeSet::new(), Vec::new());
    for folder in ["node", "raft", "storage", "tests"] {
        add_tests(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder), &mut tests);
    }
    let rows: Vec<&str> = rows.skip(2).collect();
    assert!(rows.len() >= 4, "{rows:?}");
    for row in rows {
        let named: Vec<&str> = row.rsplit('|').nth(1).unwrap().split('`').skip(1).step_by(2).collect();
        assert!(!named.is_empty(), "this row names no test: {row}");
        missing.extend(named.into_iter().filter(|name| !tests.contains(*name)));
    }
    assert!(missing.is_empty(), "docs/security.md names tests that do not exist or are ignored: {missing:?}");
}

#[test]
fn each_guarantee_has_a_quick_test() {
    let page = page("internals/testing.md");
    let rows: Vec<&str> = page.lines().skip_while(|line| !line.starts_with("| guarantee |")).skip(2).take(6).collect();
    assert_eq!(rows.len(), 6);
    for (number, row) in (1..).zip(rows) {
        assert!(row.starts_with(&format!("| {number}. ")), "{row}");
        let (module, test) = row.split('`').nth(1).unwrap().rsplit_once("::").unwrap();
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(module.replace("::", "/")).with_extension("rs");
        let source = std::fs::read_to_string(file).unwrap();
        assert!(source.contains(&format!("#[test]\nfn {test}(")), "{module} has no quick test {test}");
    }
}

/// Adds the names of the tests in and below a folder. It leaves out those that `.ci/run` does not run.
fn add_tests(folder: &Path, tests: &mut BTreeSet<String>) {
    for path in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if path.is_dir() && !path.ends_with("node_modules") {
            add_tests(&path, tests);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let is_slow = |line: &&str| {
                workspace_groups::slow().any(|(name, _)| line.starts_with(&format!("#[ignore = \"{name}")))
            };
            let lines = || text.lines().map(str::trim).filter(|line| !is_slow(line));
            let is_test = |line: &str| line == "#[test]" || line.starts_with("#[tokio::test");
            let heads = lines().zip(lines().skip(1)).filter(|(attribute, _)| is_test(attribute));
            tests.extend(heads.filter_map(|(_, head)| Some(head.split_once("fn ")?.1.split_once('(')?.0.to_owned())));
        }
    }
}

#[test]
#[ignore = "tools"]
fn documented_recipes_work_as_described() {
    live("recipes.py", &["curl", "ip", "jq", "openssl"]);
}

#[test]
#[ignore = "tools"]
fn the_documentation_is_a_site_without_broken_links() {
    if programs::installed("mdbook").is_none() {
        return;
    }
    let site = tempfile::tempdir().unwrap();
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/site/build.py");
    let built = Command::new(script).arg(site.path()).env("PATH", programs::search_path()).output().unwrap();
    assert!(built.status.success(), "{}", String::from_utf8_lossy(&built.stderr));
    for page in pages("") {
        let html = site.path().join("docs").join(&page).with_extension("html");
        assert!(html.exists(), "the site lacks docs/{page}");
    }
}

#[test]
fn the_index_describes_every_page_once() {
    let mut listed = Vec::new();
    // The internals have an index of their own.
    for folder in ["", "internals/"] {
        let index = page(&format!("{folder}README.md"));
        for item in index.lines().filter_map(|line| line.trim_start().strip_prefix("- [")) {
            let (link, description) = item.split_once("): ").unwrap_or_else(|| panic!("no description: {item}"));
            assert!(description.ends_with('.'), "a description is one line: {item}");
            listed.push(format!("{folder}{}", link.split_once("](").expect("a link").1));
        }
    }
    let mut expected = pages("");
    expected.retain(|page| page != "README.md");
    expected.extend(["../ARCHITECTURE.md", "../CHANGELOG.md"].map(str::to_owned));
    let missing: Vec<_> = expected.iter().filter(|page| !listed.contains(page)).collect();
    assert!(missing.is_empty(), "add a line to docs/README.md or docs/internals/README.md for each of {missing:?}");
    assert_eq!(listed.len(), expected.len(), "an index lists a page twice, or one that does not exist");
}

/// The Markdown files in and below a folder of `docs`, by their paths from `docs`.
fn pages(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(folder)).unwrap() {
        let entry = entry.unwrap();
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            found.extend(pages(&format!("{name}/")));
        } else if name.ends_with(".md") {
            found.push(name);
        }
    }
    found
}
