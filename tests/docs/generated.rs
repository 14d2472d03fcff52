//! The tables of the manual that follow from tables in the code. `UPDATE_EXPECTED=1` rewrites them. The text around them
//! is written by hand.

mod excess;
mod maxima;

use machine::{FEATURE_LEVEL_MIN, Feature, feature::RELEASES};
use std::{collections::BTreeSet, fs, path::Path};
use tests::releases::Release;

/// Compares the rows of the last table under each heading with `rows`, which are pairs of a heading and a row.
fn assert_current(page: &str, rows: &[(&str, String)]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs").join(page);
    let committed = fs::read_to_string(&path).unwrap();
    let mut lines: Vec<&str> = committed.lines().collect();
    for heading in rows.iter().map(|(heading, _)| *heading).collect::<BTreeSet<_>>() {
        let start = lines.iter().position(|line| line.strip_prefix("## ") == Some(heading)).expect(heading) + 1;
        let end = lines[start..].iter().position(|line| line.starts_with("## ")).map_or(lines.len(), |at| start + at);
        let first = lines[..end].iter().rposition(|line| line.starts_with("| ---")).expect("a table") + 1;
        assert!(first > start, "{page} has no table under {heading}");
        let count = lines[first..].iter().take_while(|line| line.starts_with('|')).count();
        lines.splice(first..first + count, rows.iter().filter(|(of, _)| *of == heading).map(|(_, row)| row.as_str()));
    }
    let expected = lines.join("\n") + "\n";
    if std::env::var_os("UPDATE_EXPECTED").is_some() {
        fs::write(&path, expected).unwrap();
    } else {
        assert!(committed == expected, "docs/{page} is outdated: set UPDATE_EXPECTED=1");
    }
}

fn row(cells: &[&str]) -> String {
    format!("| {} |", cells.join(" | ")).replace("|  |", "| |")
}

#[test]
fn the_page_of_reasons_is_current() {
    let rows = reasons::Reason::ALL.iter().map(|reason| {
        let words = reason.description();
        let remedy = match reason.cure() {
            reasons::ReasonCure::Line(_, line) => format!("{} `{line}`{}", words.remedy, reasons::side_effects(line)),
            _ => words.remedy.to_owned(),
        };
        (words.section, row(&[&format!("`{reason}`"), words.status, words.cause, &remedy]))
    });
    assert_current("reasons.md", &Vec::from_iter(rows));
}

#[test]
fn the_page_of_metrics_is_current() {
    let rows = metric_names::ALL.iter().map(|metric| {
        let labels = Vec::from_iter(metric.labels.iter().map(|label| format!("`{label}`"))).join(", ");
        (metric.section, row(&[&format!("`{}`", metric.name), &labels, metric.meaning]))
    });
    assert_current("metrics.md", &Vec::from_iter(rows));
}

#[test]
fn the_page_of_health_problems_is_current() {
    let rows = proto::health::HealthCode::ALL.iter().map(|code| {
        let words = code.description();
        let (first, rest) = words.remedy.split_at(1);
        let remedy = format!("{}{rest}.", first.to_uppercase());
        ("Problems", row(&[&format!("`{}`", words.code), words.severity.as_str(), words.meaning, &remedy]))
    });
    assert_current("health.md", &Vec::from_iter(rows));
}

#[test]
fn the_lists_of_releases_and_features_are_current() {
    assert_eq!(RELEASES.last().unwrap().version, env!("CARGO_PKG_VERSION"), "a new version needs a row in RELEASES");
    let frozen = Release::frozen().commit;
    let current = RELEASES.iter().all(|release| release.commit != Some(&frozen)).then_some(&*frozen);
    let releases = RELEASES.iter().map(|release| {
        let commit = release.commit.or(current);
        let commit = commit.map_or_else(|| "in development".to_owned(), |commit| format!("`{commit}`"));
        (release.level, row(&[&commit, release.version, &release.level.to_string()]))
    });
    let features = Feature::ALL.iter().map(|feature| {
        let (enables, below) = feature.descriptions();
        let first = RELEASES.iter().find(|release| feature.is_at(release.level)).unwrap();
        // Only from 0.3.0 on does a version identify a release.
        let by_commit = first.commit.filter(|_| ["0.1.0", "0.2.0"].contains(&first.version));
        let first = by_commit.map_or_else(|| first.version.to_owned(), |commit| format!("`{commit}`"));
        (feature.level(), row(&[&feature.level().to_string(), &first, enables, below]))
    });
    let mut served: Vec<(&str, String)> = Vec::new();
    let mut older: Vec<(&str, String)> = Vec::new();
    for (level, line) in releases {
        if level >= FEATURE_LEVEL_MIN {
            served.push(("Compatibility", line));
        } else {
            older.push(("Releases", line));
        }
    }
    for (level, line) in features {
        if level >= FEATURE_LEVEL_MIN {
            served.push(("Features by level", line));
        } else {
            // The links of a feature start at `docs`.
            older.push(("Features by level", line.replace("](", "](../")));
        }
    }
    assert_current("upgrade.md", &served);
    assert_current("releases/older-releases.md", &older);
}
