//! A route's paths: what they match, the path that the service gets, and their place in Kong's order.

use super::{config::Config, path_regex};
use crate::{
    draft::{Draft, RankedPath, RouteDraft},
    lookup::Lookup,
    matcher::PathTest,
    path::PathRule,
    regex,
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
) -> Vec<RankedPath> {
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
        if !draft.budget.spend(4, base.len() + size_of::<RankedPath>()) {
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
            let rules = handling.rules(&pattern, is_prefix).into_iter();
            paths.extend(rules.map(|rule| RankedPath { prefix: prefix.clone(), ..RankedPath::new(rule, rank) }));
        } else if let Some(patterns) = path_regex::translate(text) {
            if strips && patterns.iter().any(|one| one.ends_in_parameter) {
                let message = format!(
                    "path {text}: strip_path now removes the whole last segment, even if only its start matches: end \
                     the expression with $ to reject such paths"
                );
                say(RemarkKind::Changed, message);
            }
            for one in patterns {
                let rules = handling.rules(&one.pattern, one.has_remainder).into_iter();
                paths
                    .extend(rules.map(|rule| RankedPath { params: one.params.clone(), ..RankedPath::new(rule, rank) }));
            }
        } else if let Some(found) = regex::translate(text).filter(|_| !strips || text.ends_with(['$', '*', ')'])) {
            let message = format!(
                "path {text}: the regular expression is converted to patterns that may match other paths: check the \
                 route's `paths` and `rewrite`"
            );
            say(RemarkKind::Missing, message);
            for rule in found.patterns.iter().flat_map(|one| handling.rules(&one.pattern, false)) {
                draft.budget.spend(2, size_of::<RankedPath>() + base.len() + rule.pattern.len());
                paths.push(RankedPath { is_wider: true, ..RankedPath::new(rule, rank) });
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
pub fn matched_by_dots(test: &PathTest) -> Vec<String> {
    let PathTest::Regex(text) = test else { return Vec::new() };
    let Some(text) = path_regex::with_dots_replaced(text) else { return Vec::new() };
    match path_regex::translate(&text) {
        Some(exact) => exact.into_iter().map(|one| one.pattern).collect(),
        None => regex::translate(&text).into_iter().flat_map(|found| found.patterns).map(|one| one.pattern).collect(),
    }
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
    fn rules(&self, pattern: &str, has_remainder: bool) -> Vec<PathRule> {
        let (base, bare) = (self.base, self.base.trim_end_matches('/'));
        let matched = if has_remainder { pattern.trim_end_matches("{*rest}") } else { pattern };
        let whole = pattern.replace("/{*", "/{");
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
            return vec![shape::rule(pattern, if alone.is_empty() { longer } else { alone })];
        }
        let is_implied = alone.is_empty() || self.is_v1 || alone.ends_with('/');
        let first = (!is_implied).then(|| shape::rule(matched, alone));
        first.into_iter().chain([shape::rule(pattern, longer)]).collect()
    }
}
