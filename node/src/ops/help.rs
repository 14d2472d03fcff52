//! The descriptions of metrics for Prometheus' `HELP` lines. Their only source is the tables in `docs/metrics.md`.

use std::{collections::HashMap, sync::LazyLock};

const TABLES: &str = include_str!("../../../docs/metrics.md");

/// The meaning of each metric, by its name.
static MEANINGS: LazyLock<HashMap<&str, String>> = LazyLock::new(|| rows().collect());

/// Writes the `HELP` line of each metric before its `TYPE` line.
pub(super) fn explain(rendered: &str) -> String {
    let mut text = String::with_capacity(rendered.len() * 2);
    for line in rendered.split_inclusive('\n') {
        let name = line.strip_prefix("# TYPE ").and_then(|rest| rest.split(' ').next());
        if let Some((name, meaning)) = name.and_then(|name| MEANINGS.get_key_value(name)) {
            text.extend(["# HELP ", name, " ", meaning, "\n"]);
        }
        text.push_str(line);
    }
    text
}

/// Names and meanings. A row is `` | `name`, `name` | labels | meaning | ``.
fn rows() -> impl Iterator<Item = (&'static str, String)> {
    TABLES.lines().filter_map(|line| line.strip_prefix("| `")).flat_map(|row| {
        let (names, rest) = row.split_once(" | ").unwrap_or_default();
        let meaning = rest.rsplit_once(" | ").map_or(rest, |(_, meaning)| meaning).trim_end_matches(" |");
        let meaning = plain(meaning.trim_start_matches("| "));
        names.split('`').filter(|name| name.contains('_')).map(move |name| (name, meaning.clone()))
    })
}

/// Strips Markdown syntax, and escapes the text for the Prometheus format.
fn plain(markdown: &str) -> String {
    let mut text = markdown.replace('`', "").replace('\\', "\\\\");
    while let Some((before, link)) = text.split_once('[')
        && let Some((shown, rest)) = link.split_once("](")
        && let Some((_, after)) = rest.split_once(')')
    {
        text = format!("{before}{shown}{after}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        collections::BTreeSet,
        fs,
        path::{Path, PathBuf},
    };

    #[test]
    fn markdown_links_and_backticks_are_stripped() {
        assert_eq!(plain("see [a](b.md#c) and `d`"), "see a and d");
        assert!(plain("[open").contains('['));
    }

    #[test]
    fn the_help_line_precedes_the_type_line() {
        let text = explain("# TYPE quorate_ready gauge\nquorate_ready 1\n# TYPE other gauge\n");
        assert!(text.starts_with("# HELP quorate_ready Whether the node is ready"), "{text}");
        assert!(text.ends_with("\nquorate_ready 1\n# TYPE other gauge\n"), "{text}");
    }

    /// A metric without a row in `docs/metrics.md` has no `HELP`. A row without a metric documents something that does
    /// not exist.
    #[test]
    fn every_metric_has_its_row_and_every_row_its_metric() {
        let mut counted = BTreeSet::new();
        for folder in ["node", "raft", "storage"] {
            names_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder), &mut counted);
        }
        let explained: BTreeSet<String> = rows().map(|(name, _)| name.to_owned()).collect();
        assert!(counted.len() > 50, "{counted:?}");
        assert_eq!(counted.difference(&explained).collect::<Vec<_>>(), Vec::<&String>::new(), "not in docs/metrics.md");
        assert_eq!(
            explained.difference(&counted).collect::<Vec<_>>(),
            Vec::<&String>::new(),
            "only in docs/metrics.md"
        );
    }

    /// Collects the metric names passed to the macros of the metrics facade, and the names of process metrics.
    fn names_in(path: &PathBuf, names: &mut BTreeSet<String>) {
        if path.is_dir() {
            for entry in fs::read_dir(path).unwrap() {
                names_in(&entry.unwrap().path(), names);
            }
            return;
        }
        let text = fs::read_to_string(path).unwrap_or_default();
        let text = text.split("#[cfg(test)]").next().unwrap_or_default();
        let parts: Vec<&str> = text.split('"').collect();
        for pair in parts.windows(2) {
            let is_counted = pair[0].trim_end().ends_with("!(") && pair[1].starts_with("quorate_");
            if is_counted || pair[1].starts_with("process_") {
                names.insert(pair[1].to_owned());
            }
        }
    }
}
