//! Parses the text of `/metrics` back into numbers, for OpenTelemetry collectors and operators.

/// One parsed line.
#[derive(Debug, PartialEq)]
pub(crate) enum MetricLine<'t> {
    /// The description of the next metric.
    Help(&'t str),
    /// The start of a metric: its name and type.
    Type(&'t str, &'t str),
    Sample(MetricSample<'t>),
}

/// One sample of a metric.
#[derive(Debug, PartialEq)]
pub(crate) struct MetricSample<'t> {
    pub(crate) name: &'t str,
    pub(crate) labels: Vec<(String, String)>,
    pub(crate) value: f64,
}

/// Parses the lines of a text, skipping those without content.
pub(crate) fn read(text: &str) -> impl Iterator<Item = MetricLine<'_>> {
    text.lines().filter_map(|line| {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            return rest.split_once(' ').map(|(_, help)| MetricLine::Help(help));
        }
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            return rest.split_once(' ').map(|(name, kind)| MetricLine::Type(name, kind));
        }
        sample(line).map(MetricLine::Sample)
    })
}

fn sample(line: &str) -> Option<MetricSample<'_>> {
    let end = line.find(['{', ' '])?;
    let (name, mut rest) = line.split_at_checked(end)?;
    let mut labels = Vec::new();
    if let Some(mut inside) = rest.strip_prefix('{') {
        while !inside.starts_with('}') {
            let (label, behind) = inside.split_once("=\"")?;
            let (value, behind) = quoted(behind)?;
            labels.push((label.to_owned(), value));
            inside = behind.strip_prefix(',').unwrap_or(behind);
        }
        rest = inside.strip_prefix('}')?;
    }
    let value = rest.trim().split(' ').next()?.parse().ok()?;
    Some(MetricSample { name, labels, value })
}

/// Unescapes a string up to its closing quote, and returns it with the remaining text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let (mut value, mut letters) = (String::new(), text.char_indices());
    while let Some((place, letter)) = letters.next() {
        match letter {
            '"' => return Some((value, text.get(place + 1..)?)),
            '\\' => value.push(match letters.next()?.1 {
                'n' => '\n',
                other => other,
            }),
            _ => value.push(letter),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prometheus_text_lines_are_parsed() {
        let text = "# HELP a b c\n# TYPE a counter\na 1\n\na{x=\"1\",y=\"a\\\"}\\\\\\n,\"} +Inf\nbroken{x=\"\n";
        let lines: Vec<MetricLine> = read(text).collect();
        let labels = [("x", "1"), ("y", "a\"}\\\n,")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(
            lines,
            [
                MetricLine::Help("b c"),
                MetricLine::Type("a", "counter"),
                MetricLine::Sample(MetricSample { name: "a", labels: Vec::new(), value: 1.0 }),
                MetricLine::Sample(MetricSample { name: "a", labels: labels.into(), value: f64::INFINITY }),
            ]
        );
    }
}
