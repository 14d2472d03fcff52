//! Translates a path's regular expression without changing what it matches: each segment becomes a literal, or a
//! parameter with a test. That covers every expression whose wildcards stay within a segment, apart from a final `.*`.

use crate::draft::TestDraft;
use std::collections::BTreeMap;

/// Maximum length of an expression.
const LENGTH_MAX: usize = 1024;

/// A pattern that matches some of the expression's paths. A segment that is a capture group keeps the group's name, or
/// is called `g1`, `g2` and so on.
#[derive(Debug, PartialEq, Eq)]
pub struct ExactPattern {
    pub pattern: String,
    pub params: BTreeMap<String, TestDraft>,
    /// Whether `{*rest}` is the part of the path after the match.
    pub has_remainder: bool,
    /// Whether the match may end inside the last parameter.
    pub ends_in_parameter: bool,
}

/// The patterns of an expression that matches from the start of the path. `None` if they would not be exact.
pub fn translate(expression: &str) -> Option<Vec<ExactPattern>> {
    let expression = expression.strip_prefix('^').unwrap_or(expression).replace(r"\/", "/");
    if expression.len() > LENGTH_MAX {
        return None;
    }
    if expression == "/*" {
        return of_segments("/");
    }
    // The gateway rejects two slashes in a row, so `/*` is at most one.
    for (end, choices) in [
        ("/?$", ["$", "/$"]),
        ("/*$", ["$", "/$"]),
        ("/*", ["/", ""]),
        ("(/|$)", ["$", "/"]),
        ("(?:/|$)", ["$", "/"]),
        ("(?:/.*)?$", ["$", "/.*"]),
    ] {
        if let Some(start) = expression.strip_suffix(end) {
            let [one, other] = choices.map(|choice| of_segments(&format!("{start}{choice}")));
            return Some(one?.into_iter().chain(other?).collect());
        }
    }
    of_segments(&expression)
}

/// The expression with an `x` for each single dot that is not escaped, which [`translate`] takes literally. `None` if
/// there is no such dot.
pub fn with_dots_replaced(expression: &str) -> Option<String> {
    let (mut letters, mut replaced, mut in_class) = (expression.chars().peekable(), String::new(), false);
    while let Some(letter) = letters.next() {
        in_class = letter == '[' || (in_class && letter != ']');
        let is_single = letter == '.' && !in_class && letters.peek().is_none_or(|next| !"*+?{".contains(*next));
        replaced.push(if is_single { 'x' } else { letter });
        replaced.extend(letters.next_if(|_| letter == '\\'));
    }
    (replaced != expression).then_some(replaced)
}

fn of_segments(expression: &str) -> Option<Vec<ExactPattern>> {
    let closed = expression.strip_suffix('$').filter(|start| !start.ends_with('\\'));
    let segments = split(closed.unwrap_or(expression).strip_prefix('/')?)?;
    let (last, first) = segments.split_last()?;
    let (mut start, mut params, mut groups) = (String::new(), BTreeMap::new(), 0);
    for (place, segment) in first.iter().enumerate() {
        let text = literal(segment).or_else(|| parameter(segment, "", place, &mut groups, &mut params))?;
        start = format!("{start}/{text}");
    }
    let one = |end: &str, params: &BTreeMap<String, TestDraft>, has_remainder, ends_in_parameter| ExactPattern {
        pattern: format!("{start}/{end}"),
        params: params.clone(),
        has_remainder,
        ends_in_parameter,
    };
    if let Some((before, name)) = catch_all(last, groups) {
        return Some(vec![one(&format!("{before}{{*{name}}}"), &params, false, false)]);
    }
    if let Some(text) = literal(last) {
        let end = if closed.is_some() { text } else { format!("{text}{{*rest}}") };
        return Some(vec![one(&end, &params, closed.is_none(), false)]);
    }
    let name = parameter(last, if closed.is_some() { "" } else { ".*" }, first.len(), &mut groups, &mut params)?;
    let is_cut = closed.is_none() && !last.trim_end_matches(')').ends_with("[^/]+");
    let mut patterns = vec![one(&name, &params, false, is_cut)];
    patterns.extend(closed.is_none().then(|| one(&format!("{name}/{{*rest}}"), &params, true, is_cut)));
    Some(patterns)
}

/// Splits at the slashes. `None` if a slash is inside a group, or an alternative is outside all groups.
fn split(expression: &str) -> Option<Vec<&str>> {
    let (mut found, mut start, mut depth, mut in_class, mut is_escaped) = (Vec::new(), 0, 0_u32, false, false);
    for (at, letter) in expression.char_indices() {
        match letter {
            _ if std::mem::take(&mut is_escaped) => {}
            '\\' => is_escaped = true,
            '[' => in_class = true,
            ']' => in_class = false,
            _ if in_class => {}
            '(' => depth += 1,
            ')' => depth = depth.checked_sub(1)?,
            '|' if depth == 0 => return None,
            '/' if depth > 0 => return None,
            '/' => {
                found.push(expression.get(start..at)?);
                start = at + 1;
            }
            _ => {}
        }
    }
    found.push(expression.get(start..)?);
    Some(found)
}

/// The text of a segment without wildcards. A dot without a quantifier is almost always meant literally.
fn literal(segment: &str) -> Option<String> {
    let text = segment.replace(r"\.", ".").replace(r"\-", "-").replace(r"\_", "_");
    text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-._~%:@,=".contains(letter)).then_some(text)
}

/// The literal before a final `.*`, and the name of that wildcard.
fn catch_all(segment: &str, groups: usize) -> Option<(String, String)> {
    if let Some(before) = segment.strip_suffix(".*") {
        return Some((literal(before)?, "rest".to_owned()));
    }
    let (before, group) = segment.split_at(segment.find('(')?);
    let (name, inside) = capture(group, groups + 1)?;
    Some((literal(before).filter(|_| inside == ".*")?, name))
}

/// The name and the contents of a text that is one capture group.
fn capture(text: &str, number: usize) -> Option<(String, &str)> {
    let inside = text.strip_prefix('(')?.strip_suffix(')').filter(|inside| !inside.contains(['(', ')']))?;
    match inside.strip_prefix("?P<").or_else(|| inside.strip_prefix("?<")) {
        Some(named) => named.split_once('>').map(|(name, inside)| (name.to_owned(), inside)),
        None => (!inside.starts_with('?')).then(|| (format!("g{number}"), inside)),
    }
}

/// Turns a segment into a parameter, whose test is the segment followed by `tail`.
fn parameter(
    segment: &str,
    tail: &str,
    place: usize,
    groups: &mut usize,
    params: &mut BTreeMap<String, TestDraft>,
) -> Option<String> {
    let own = TestDraft::regex(segment.to_owned())?;
    if own.accepts("") || leaves_segment(segment) {
        return None;
    }
    let (name, inside) = capture(segment, *groups + 1).unwrap_or_else(|| (format!("p{}", place + 1), segment));
    *groups += segment.matches('(').count().saturating_sub(segment.matches("(?:").count());
    if inside != "[^/]+" {
        let is_bare = tail.is_empty() || !inside.contains('|');
        params.insert(
            name.clone(),
            TestDraft::regex(if is_bare { format!("{inside}{tail}") } else { format!("(?:{inside}){tail}") })?,
        );
    }
    Some(format!("{{{name}}}"))
}

/// Whether a part of a segment can match a slash, or is an anchor or a flag.
fn leaves_segment(segment: &str) -> bool {
    let (mut letters, mut class) = (segment.chars(), None::<String>);
    while let Some(letter) = letters.next() {
        let escaped = if letter == '\\' { letters.next() } else { None };
        if let Some(text) = &mut class {
            text.extend([letter].into_iter().chain(escaped));
            if letter == ']' && class.take().and_then(TestDraft::regex).is_none_or(|test| test.accepts("/")) {
                return true;
            }
        } else if letter == '[' {
            class = Some("[".to_owned());
        } else if ".^$".contains(letter) || escaped.is_some_and(|one| one.is_ascii_alphabetic() && !"dws".contains(one))
        {
            return true;
        }
    }
    segment.contains("(?i")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn segments_become_literals_or_tested_parameters() {
        for (expression, expected) in [
            (r"/a/(?<id>\d+)$", r"/a/{id} \d+"),
            (r"^/a/\d+", r"/a/{p2} \d+.*, /a/{p2}/{*rest} \d+.*"),
            ("/(v1|v2)/[^/]+/b", "/{g1}/{p2}/b{*rest} v1|v2"),
            ("/a/([^/]+)/(.*)", "/a/{g1}/{*g2}"),
            (r"/a\.b/?$", "/a.b, /a.b/"),
            ("/a/.+/b", ""),
            ("/a/[^x]+/b", ""),
            (r"/a/\d*/b", ""),
            ("/a|/b", ""),
            ("/a/?b", ""),
            ("/a/(?!b)c", ""),
        ] {
            let shown = |one: ExactPattern| {
                one.params.into_values().fold(one.pattern, |text, test| match test {
                    TestDraft::Regex(test) => format!("{text} {test}"),
                    _ => text,
                })
            };
            let patterns: Vec<String> = translate(expression).into_iter().flatten().map(shown).collect();
            assert_eq!(patterns.join(", "), expected, "{expression}");
        }
    }
}
