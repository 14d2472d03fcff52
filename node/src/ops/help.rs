//! Adds Prometheus' `HELP` lines, from the table in `metric_names`.

use std::{collections::HashMap, sync::LazyLock};

/// The meaning of each metric, by its name, escaped for the Prometheus format.
static MEANINGS: LazyLock<HashMap<&str, String>> = LazyLock::new(|| {
    let escaped = |meaning| units::markdown::plain(meaning).replace('\\', "\\\\");
    metric_names::ALL.iter().map(|metric| (metric.name, escaped(metric.meaning))).collect()
});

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_line_precedes_the_type_line() {
        let text = explain("# TYPE quorate_ready gauge\nquorate_ready 1\n# TYPE other gauge\n");
        assert!(text.starts_with("# HELP quorate_ready Whether the node is ready"), "{text}");
        assert!(text.ends_with("\nquorate_ready 1\n# TYPE other gauge\n"), "{text}");
    }
}
