//! A node serves at two feature levels, so only code that reads old data may ask for a feature that both have. When a
//! release raises `FEATURE_LEVEL_MIN`, these tests list what that release must delete.

use super::{root, sources};
use machine::{FEATURE_LEVEL_MIN, Feature, feature::RELEASES};
use regex::Regex;
use std::{fs, path::Path};

/// The files and folders that replay or restore the data of every release.
const READERS: [&str; 4] =
    ["raft/machine", "node/src/command/restore", "node/src/command/restore.rs", "tests/cluster/upgrade"];

/// The gates of what also runs while a migration waits to be finalized.
const MIGRATION_GATES: [(&str, Feature); 3] = [
    ("node/admin/src/key_uses.rs", Feature::LastUse),
    ("node/admin/src/members.rs", Feature::KeyHolders),
    ("raft/src/session/date.rs", Feature::Notes),
];

#[test]
fn no_branch_serves_below_the_previous_release() {
    let mut found = Vec::new();
    for (path, text) in sources() {
        if path == Path::new("tests/tidy/levels.rs") || READERS.iter().any(|reader| path.starts_with(reader)) {
            continue;
        }
        for (number, line) in (1..).zip(text.lines()) {
            let is_excused =
                |feature: &Feature| MIGRATION_GATES.iter().any(|it| path == Path::new(it.0) && it.1 == *feature);
            let asked = settled_features(line).into_iter().filter(|feature| !is_excused(feature));
            found.extend(asked.map(|feature| format!("{}:{number}: {feature:?}", path.display())));
        }
    }
    assert!(
        found.is_empty(),
        "every level from {FEATURE_LEVEL_MIN} on has these features: delete each gate, and the branch below it: {found:#?}"
    );
}

#[test]
fn the_admin_api_describes_only_the_releases_that_run_beside_this_one() {
    let level = Regex::new(r"feature level (\d+)").unwrap();
    let [older @ .., _, _] = RELEASES;
    let is_outdated = |line: &str| {
        level.captures_iter(line).any(|found| found[1].parse::<u32>().unwrap() <= FEATURE_LEVEL_MIN)
            || older.iter().any(|release| line.contains(&format!(" {} ", release.version)))
    };
    let mut found = Vec::new();
    for entry in fs::read_dir(root().join("proto/admin/v1")).unwrap() {
        let path = entry.unwrap().path();
        let text = fs::read_to_string(&path).unwrap();
        found.extend(text.lines().filter(|line| is_outdated(line)).map(|line| format!("{}: {line}", path.display())));
    }
    assert!(found.is_empty(), "delete these notes, and reserve the fields that only such a release reads: {found:#?}");
}

#[test]
fn only_a_feature_of_both_levels_is_settled() {
    assert_eq!(settled_features("if registry.has(machine::Feature::Plans) {"), [Feature::Plans]);
    assert_eq!(settled_features("UnsupportedFeature::Plans, Feature::PlansOfOthers"), []);
    for feature in Feature::ALL {
        let is_settled = !settled_features(&format!(".since(Feature::{feature:?})")).is_empty();
        assert_eq!(is_settled, feature.level() <= FEATURE_LEVEL_MIN, "{feature:?}");
    }
}

/// The features in a line that a cluster has at every level at which a node serves.
fn settled_features(line: &str) -> Vec<Feature> {
    if !line.contains("Feature::") {
        return Vec::new();
    }
    let paths = Vec::from_iter(line.split(|letter: char| !letter.is_alphanumeric() && letter != ':'));
    let is_named = |feature: &Feature| {
        let name = format!("Feature::{feature:?}");
        paths.iter().any(|path| *path == name || path.ends_with(&format!("::{name}")))
    };
    Feature::ALL.iter().copied().filter(|feature| feature.is_at(FEATURE_LEVEL_MIN) && is_named(feature)).collect()
}
