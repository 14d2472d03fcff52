//! A route's paths: what they match, the path that the service gets, and their place in Kong's order.

use super::config::Config;
use crate::{
    draft::{Draft, RouteDraft},
    lookup::Lookup,
    matcher::PathTest,
    ordered::{MatchEnd, SearchExpression},
    path::{self, PathRule},
    remark::RemarkKind,
    shape,
    variables::has_placeholder,
};

/// How a route and its service build the upstream path.
struct PathHandling<'p> {
    /// The service's path.
    base: &'p str,
    strips: bool,
    /// `path_handling: v1` joins the two parts without a slash.
    is_v1: bool,
}

/// Translates the paths of a route whose service has the path `base`.
pub fn read(
    draft: &Draft,
    config: &Config<'_>,
    node: Lookup<'_>,
    tests: &[PathTest],
    base: &str,
    route: &mut RouteDraft,
) -> Vec<PathRule> {
    let mut say = |kind, message: String| route.remarks.push(draft.remark(kind, node.line(), message));
    let base = if base.is_empty() { "/" } else { base };
    let wants_v1 = node.get("path_handling").text().as_deref() == Some("v1") && !base.ends_with('/');
    if wants_v1 && config.marks_expressions {
        let message = "path_handling v1 is imported as v0, which Kong 3's default router uses instead: check `rewrite`";
        say(RemarkKind::Changed, message.to_owned());
    }
    let strips = node.get("strip_path").truth() != Some(false);
    let handling = PathHandling { base, strips, is_v1: wants_v1 && !config.marks_expressions };
    let (mut paths, mut is_lost, all) = (Vec::new(), false, [PathTest::Prefix("/".to_owned())]);
    for test in if tests.is_empty() { &all[..] } else { tests } {
        if !draft.budget.spend(4, base.len() + size_of::<PathRule>()) {
            break;
        }
        let rank = rank(node, test, tests.is_empty());
        let (PathTest::Exact(text) | PathTest::Prefix(text) | PathTest::Regex(text)) = test;
        is_lost |= has_placeholder(text);
        if !matches!(test, PathTest::Regex(_)) {
            if text.contains(['?', '#']) {
                let start = text.split(['?', '#']).next().unwrap_or_default();
                let message = format!(
                    "path {start} with a query or fragment matched no request, and is left out: for a query, use `match.query`"
                );
                say(RemarkKind::Changed, message);
                continue;
            }
            if text.contains(['{', '}', '*']) {
                let message = format!(
                    "path {text}: Kong compares braces and stars literally, and so does the imported route: for a \
                     wildcard, change its `paths`"
                );
                say(RemarkKind::Changed, message);
            }
            if text.contains(['[', '^', '|']) {
                let message = format!(
                    "path {text}: Kong compares it literally, and so does the imported route: for a regular expression, \
                     begin it with `~` and import again"
                );
                say(RemarkKind::Changed, message);
            }
            let is_prefix = matches!(test, PathTest::Prefix(_));
            let pattern = shape::literal(text) + if is_prefix { "{*rest}" } else { "" };
            let prefix = (strips && text != "/").then(|| shape::literal(text));
            paths.extend(handling.rules(&PathRule { rank, prefix, ..PathRule::new(&pattern) }, is_prefix));
        } else if let Some(found) = of_expression(draft, &path::with_dots_as(text, r"\.")) {
            if path::with_dots_as(text, "") != *text {
                say(RemarkKind::Changed, format!("path {text}: {}", path::LITERAL_DOTS));
            }
            if strips && found.iter().any(|(rule, end)| end.is_in_parameter && !rule.pattern.contains("{*")) {
                let message = format!(
                    "path {text}: strip_path now removes the whole last segment, even if only its start matches: end \
                     the expression with $ to reject such paths"
                );
                say(RemarkKind::Changed, message);
            } else if found.iter().any(|(_, end)| end.is_in_parameter) && text.ends_with(')') {
                say(
                    RemarkKind::Changed,
                    format!(
                        "path {text}: its last group now holds the whole parameter, even if only its start matches"
                    ),
                );
            }
            for (rule, end) in found.into_iter().take_while(|_| draft.budget.spend(2, base.len())) {
                let rule = PathRule { rank, ..rule };
                // No parameter holds what follows a match that ends somewhere in the rest of the path.
                if strips && end.is_in_parameter && !end.has_remainder && rule.pattern.contains("{*") {
                    paths.push(PathRule { is_doubtful: true, ..rule });
                } else {
                    paths.extend(handling.rules(&rule, end.has_remainder));
                }
            }
        } else {
            let message = format!(
                "path {text} is not imported, because the regular expression cannot be converted: add `paths` with \
                 whole-segment parameters"
            );
            say(RemarkKind::Missing, message);
            is_lost = true;
        }
    }
    route.has_lost_paths = is_lost;
    paths
}

/// Examples of the patterns that a path matched only because a dot in its expression stands for any character.
pub fn matched_by_dots(draft: &Draft, test: &PathTest) -> Vec<String> {
    let PathTest::Regex(text) = test else { return Vec::new() };
    let other = Some(path::with_dots_as(text, "x")).filter(|other| other != text);
    other.and_then(|other| of_expression(draft, &other)).into_iter().flatten().map(|(rule, _)| rule.pattern).collect()
}

/// The patterns for an expression. `None` if it has no equivalent, or matches no path.
fn of_expression(draft: &Draft, text: &str) -> Option<Vec<(PathRule, MatchEnd)>> {
    // Kong merges slashes before it routes, so a final `/*` is at most one.
    let (open, end) = text.strip_suffix('$').map_or((text, ""), |open| (open, "$"));
    let text = open.strip_suffix("/*").map_or_else(|| text.to_owned(), |start| format!("{start}/?{end}"));
    // It compares escapes as they are, and sets of paths are decoded.
    let mut pieces = text.split('%');
    let first = pieces.next()?.to_owned();
    let text = pieces.fold(first, |text, piece| {
        let is_escape =
            piece.get(..2).is_some_and(|digits| u8::from_str_radix(digits, 16).is_ok_and(|byte| byte != b'/'));
        text + if is_escape { r"\x" } else { "%" } + piece
    });
    let mut found = SearchExpression::new(&text, false)?.beginnings(&draft.budget)?;
    // Of `/a/` and `/a`, the second gets the route's name.
    if matches!(found.as_slice(), [(longer, _), (shorter, _)] if longer.pattern.starts_with(&format!("{}/", shorter.pattern)))
    {
        found.reverse();
    }
    (!found.is_empty()).then_some(found)
}

/// Kong tries expression routes first, by their priority. Then come routes with more kinds of conditions, with plain
/// hosts only, with more headers, with a regular expression, and with the higher `regex_priority` or the longer prefix.
fn rank(node: Lookup<'_>, test: &PathTest, has_no_paths: bool) -> [i64; 6] {
    let count = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
    if node.get("expression").is_there() {
        return [1, node.get("priority").integer().unwrap_or(0), 0, 0, 0, 0];
    }
    let (hosts, headers) = (node.get("hosts").texts(), node.get("headers").entries().count());
    let kinds = [!hosts.is_empty(), !has_no_paths, !node.get("methods").items().is_empty(), headers > 0];
    let is_plain = !hosts.is_empty() && hosts.iter().all(|host| !host.contains('*'));
    let (is_regex, last) = match test {
        PathTest::Regex(_) => (1, node.get("regex_priority").integer().unwrap_or(0)),
        _ if has_no_paths => (0, 0),
        PathTest::Exact(text) | PathTest::Prefix(text) => (0, count(text.len())),
    };
    [0, kinds.into_iter().map(i64::from).sum(), i64::from(is_plain), count(headers), is_regex, last]
}

impl PathHandling<'_> {
    /// The rules for a pattern. `has_remainder` means that its `{*rest}` is not part of Kong's match.
    fn rules(&self, rule: &PathRule, has_remainder: bool) -> Vec<PathRule> {
        let pattern = rule.pattern.as_str();
        let (base, bare) = (self.base, self.base.trim_end_matches('/'));
        let matched = if has_remainder { pattern.trim_end_matches("{*rest}") } else { pattern };
        let whole = rule.own_path();
        // The upstream path if nothing follows the match, and otherwise.
        let alone = match matched {
            "/" => base.to_owned(),
            _ if !self.strips => String::new(),
            _ if self.is_v1 => base.to_owned(),
            _ if matched.ends_with('/') || bare.is_empty() => format!("{bare}/"),
            _ => bare.to_owned(),
        };
        let longer = match (self.strips, self.is_v1) {
            (true, false) => format!("{bare}/{{rest}}"),
            (true, true) => format!("{base}{{*rest}}"),
            (false, false) => format!("{bare}{whole}"),
            (false, true) => format!("{base}{}", pattern.trim_start_matches('/')).replace("/{*", "/{"),
        };
        if !has_remainder {
            return vec![rule.to(if alone.is_empty() { longer } else { alone })];
        }
        let is_implied = alone.is_empty() || self.is_v1 || alone.ends_with('/');
        let first = (!is_implied).then(|| PathRule { pattern: matched.to_owned(), ..rule.clone() }.to(alone));
        first.into_iter().chain([rule.to(longer)]).collect()
    }
}
