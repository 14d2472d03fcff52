//! `proxy-rewrite` and `response-rewrite`: the upstream path, and headers.

use crate::{
    draft::{Draft, HeaderEdits, RouteDraft},
    header,
    lookup::Lookup,
    ordered::{PathMap, ReplacementStyle, SearchExpression},
    path::{self, PathRule},
    plugin::{PluginUse, trusted_variable},
    remark::RemarkKind,
};
use resources::document::PathTemplate;

/// nginx's variables and their names in header rules.
const VARIABLES: [(&str, &str); 14] = [
    ("remote_addr", "ip"),
    ("scheme", "scheme"),
    ("host", "host"),
    ("http_host", "authority"),
    ("server_port", "port"),
    ("request_method", "method"),
    ("uri", "path"),
    ("args", "query"),
    ("query_string", "query"),
    ("request_uri", "uri"),
    ("request_id", "request_id"),
    ("route_name", "route"),
    ("consumer_name", "consumer"),
    ("proxy_add_x_forwarded_for", "header:X-Forwarded-For"),
];

pub fn apply_to_request(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let config = plugin.config;
    if route.answer.is_none() && !rewrite_paths(draft, config, &mut route.paths) {
        plugin.close(draft, route, "the new path has no equivalent: set `rewrite` with the route's path parameters");
    }
    if config.get("regex_uri").texts().iter().step_by(2).any(|text| path::with_dots_as(text, "") != *text) {
        plugin.remark_once(draft, route, RemarkKind::Changed, path::LITERAL_DOTS);
    }
    let mut edits = route.request_headers.clone();
    edit_headers(draft, plugin, route, &mut edits, true);
    route.request_headers = edits;
    for field in ["scheme", "method"].into_iter().filter(|field| config.get(field).is_there()) {
        plugin.close(draft, route, &format!("`{field}` is not supported: let the upstream accept the original"));
    }
}

pub fn apply_to_response(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let config = plugin.config;
    let mut edits = std::mem::take(&mut route.response_headers);
    edit_headers(draft, plugin, route, &mut edits, false);
    if !config.get("vars").has_content() {
        // APISIX rewrote its own rejections too.
        edits.keep_all_on_rejections();
    }
    route.response_headers = edits;
    if ["body", "filters", "status_code"].iter().any(|field| config.get(field).is_there()) {
        let text = "response bodies and status codes are not rewritten, so clients see the upstream's: use `mask` to \
                    hide data, or `respond` for a fixed response";
        plugin.remark_once(draft, route, RemarkKind::Exposed, text);
    }
    if config.get("vars").has_content() {
        plugin.remark_once(draft, route, RemarkKind::Missing, "`vars` is not imported, so all responses are changed");
    }
}

/// Applies `uri` or `regex_uri`. Returns false if there is no equivalent.
fn rewrite_paths(draft: &Draft, config: Lookup<'_>, rules: &mut Vec<PathRule>) -> bool {
    if let Some(uri) = config.get("uri").text() {
        let (fixed, keeps_path) = uri.strip_suffix("$uri").map_or((&*uri, false), |prefix| (prefix, true));
        let is_plain = !fixed.contains(['$', '{']) && (fixed.is_empty() || PathTemplate::new(fixed).is_ok());
        if is_plain && draft.budget.spend(rules.len(), uri.len()) {
            for rule in rules {
                let own = if keeps_path { rule.own_path() } else { String::new() };
                *rule = rule.to(format!("{fixed}{own}"));
            }
        }
        return is_plain;
    }
    let pairs = config.get("regex_uri").texts();
    if !pairs.is_empty() && rules.iter().any(|rule| rule.rewrite.is_some()) {
        return false;
    }
    // The first expression that matches applies.
    let (mut done, mut left, budget) = (Vec::new(), rules.clone(), &draft.budget);
    for pair in pairs.chunks(2) {
        let [expression, replacement] = pair else { return false };
        let maps = |text: &str| {
            SearchExpression::new(&path::with_dots_as(text, r"\."), false)?.rewrites(
                replacement,
                ReplacementStyle::FirstMatch,
                budget,
            )
        };
        let Some(exact) = maps(expression) else { return false };
        // On a route for `/orders/{id}/details`, the group in `^/orders/(.*)/details$` can only match one segment.
        let by_segment = maps(&expression.replace("(.*)", "([^/]+)").replace("(.+)", "([^/]+)")).unwrap_or_default();
        let is_needed = exact.iter().all(|map| map.template().is_none());
        let by_segment = by_segment.iter().filter(|map| is_needed && !map.pattern().contains("{*"));
        for (map, must_cover) in by_segment.map(|map| (map, true)).chain(exact.iter().map(|map| (map, false))) {
            if !budget.spend(2, path::cost(&left) + left.len() * map.cost()) {
                return false;
            }
            left.retain(|rule| {
                let own = PathMap::of_rule(rule);
                let covers = own.is_within(map, budget);
                match map.and(&own, budget).filter(|_| covers || !must_cover) {
                    Some((part, false)) => done.push(part.part_of(rule)),
                    Some((_, true)) => done.push(PathRule { is_doubtful: true, ..rule.clone() }),
                    None => {}
                }
                !covers
            });
        }
    }
    *rules = [done, left].concat();
    true
}

/// `headers` is either a map of values, or has `add`, `set` and `remove`.
fn edit_headers(
    draft: &mut Draft,
    plugin: &PluginUse<'_>,
    route: &mut RouteDraft,
    edits: &mut HeaderEdits,
    is_for_upstream: bool,
) {
    let headers = plugin.config.get("headers");
    let is_operation = |field: &str| headers.get(field).is_there() && headers.get(field).lenient().text().is_none();
    if !["add", "set", "remove"].into_iter().any(is_operation) {
        set_headers(draft, plugin, route, headers, edits, is_for_upstream);
        return;
    }
    for (name, _) in headers.entries().filter(|(name, _)| !["add", "set", "remove"].contains(name)) {
        let text = format!("`headers.{name}` is not supported beside `add`, `set` and `remove`: move it to `set`");
        plugin.remark_once(draft, route, RemarkKind::Exposed, &text);
    }
    if headers.get("add").has_content() {
        let text = "`add` now overwrites a header instead of adding a value: check that nothing relies on the original";
        plugin.remark_once(draft, route, RemarkKind::Changed, text);
    }
    // A response's `add` is a list of header lines.
    let add = headers.get("add");
    let (lines, map) = if add.is_map() { (Vec::new(), add) } else { (add.items(), Lookup::default()) };
    // Each edit is compared with the earlier ones.
    let count = lines.len() + headers.get("remove").items().len();
    if !draft.budget.spend(count, count) {
        return;
    }
    for line in lines.into_iter().filter_map(Lookup::template) {
        let (name, value) = line.split_once(':').unwrap_or((&line, ""));
        set_header(draft, plugin, route, (name.trim(), Some(value.trim())), edits, is_for_upstream);
    }
    for values in [map, headers.get("set")] {
        set_headers(draft, plugin, route, values, edits, is_for_upstream);
    }
    for name in headers.get("remove").texts() {
        edits.remove(&name);
    }
}

/// Sets the headers of a map. Returns whether all of them have an equivalent.
pub fn set_headers(
    draft: &mut Draft,
    plugin: &PluginUse<'_>,
    route: &mut RouteDraft,
    headers: Lookup<'_>,
    edits: &mut HeaderEdits,
    is_for_upstream: bool,
) -> bool {
    let entries: Vec<_> = headers.all_entries().collect();
    let mut is_complete = draft.budget.spend(entries.len(), entries.len());
    for (name, value) in entries.into_iter().take(if is_complete { usize::MAX } else { 0 }) {
        let is_single = !value.is_there() || value.lenient().text().is_some();
        let text = is_single.then(|| value.template().unwrap_or_default());
        is_complete &= set_header(draft, plugin, route, (name, text.as_deref()), edits, is_for_upstream);
    }
    is_complete
}

fn set_header(
    draft: &mut Draft,
    plugin: &PluginUse<'_>,
    route: &mut RouteDraft,
    (name, value): (&str, Option<&str>),
    edits: &mut HeaderEdits,
    is_for_upstream: bool,
) -> bool {
    if value.is_some_and(|value| header::is_for_connections(name, value)) {
        plugin.remark_once(draft, route, RemarkKind::Changed, &format!("header {name}: {}", header::OF_CONNECTIONS));
        return true;
    }
    let text = value.ok_or("several values are not supported, so the header is not set: join them with commas");
    let translated = text.and_then(|text| {
        header::with_variables(name, text, |text| {
            let (before, variable, after) = next_variable(text)?;
            Some((before, variable.and_then(|variable| trusted_variable(route, variable)), after))
        })
    });
    let secret = value.filter(|_| is_for_upstream);
    match translated.or_else(|reason| secret.and_then(|value| draft.header_secret(name, value)).ok_or(reason)) {
        Ok(_) if value == Some("") => edits.remove(name),
        Ok(value) => edits.set(name, value),
        Err(reason) => {
            // The sender's own value must not pass in place of the configured one.
            edits.remove(name);
            plugin.remark_once(draft, route, RemarkKind::Missing, &format!("header {name}: {reason}"));
            return false;
        }
    }
    true
}

/// Splits a text at its first variable, `$name` or `${name}`.
fn next_variable(text: &str) -> Option<(&str, Option<String>, &str)> {
    let (before, rest) = text.split_once('$')?;
    let (name, after) = match rest.strip_prefix('{') {
        Some(inside) => inside.split_once('}').unwrap_or(("", "")),
        None => rest.split_at(rest.find(|one: char| !one.is_ascii_alphanumeric() && one != '_').unwrap_or(rest.len())),
    };
    let known = VARIABLES.iter().find(|(own, _)| *own == name).map(|(_, variable)| (*variable).to_owned());
    let header = || name.strip_prefix("http_").map(|name| format!("header:{}", name.replace('_', "-")));
    Some((
        before,
        known.or_else(header).or_else(|| name.strip_prefix("arg_").map(|name| format!("query:{name}"))),
        after,
    ))
}
