//! Transformer plugins. Only their changes to headers and to the path have an equivalent.

use crate::{
    draft::{Draft, HeaderDraft, HeaderEdits, RouteDraft},
    header,
    plugin::{PluginUse, trusted_variable},
    remark::RemarkKind,
    shape,
};

pub fn apply_to_request(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let mut edits = route.request_headers.clone();
    apply(draft, plugin, route, &mut edits, true);
    route.request_headers = edits;
    if plugin.config.get("http_method").is_there() {
        plugin.close(
            draft,
            route,
            "http_method is not supported: let clients send the method that the service expects",
        );
    }
    // The paths of a redirect hold its targets.
    let Some(uri) = plugin.config.get("replace").get("uri").text().filter(|_| route.answer.is_none()) else { return };
    if !draft.budget.spend(route.paths.len(), uri.len()) {
        return;
    }
    let rules = route.paths.iter().map(|rule| Some(rule.to(upstream_path(&uri, &rule.pattern)?)));
    match rules.collect::<Option<Vec<_>>>() {
        Some(rules) => route.paths = rules,
        None => {
            plugin.close(draft, route, "replace.uri has no equivalent: set `rewrite` with the route's path parameters")
        }
    }
}

pub fn apply_to_response(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let mut edits = std::mem::take(&mut route.response_headers);
    apply(draft, plugin, route, &mut edits, false);
    // Kong transformed its own rejections too.
    edits.keep_all_on_rejections();
    route.response_headers = edits;
}

/// Turns `replace.uri` into a rewrite for a pattern. Its templates may only name captures that are parameters.
fn upstream_path(uri: &str, pattern: &str) -> Option<String> {
    let (mut path, mut rest) = (String::new(), uri);
    while let Some((before, variable, after)) = next_template(rest) {
        let variable = variable?;
        let name =
            variable.strip_prefix("param:").filter(|name| shape::parameters(pattern).any(|(_, own)| own == *name))?;
        path.push_str(&shape::literal(before));
        if path.is_empty() {
            path.push('/');
        }
        let star = if path.ends_with('/') { "" } else { "*" };
        path.push_str(&format!("{{{star}{name}}}"));
        rest = after;
    }
    path.push_str(&shape::literal(rest));
    resources::document::PathTemplate::new(&path).ok().map(|_| path)
}

/// Splits a text at its first template, such as `$(headers.host)` or `$(uri_captures["id"])`.
fn next_template(text: &str) -> Option<(&str, Option<String>, &str)> {
    let (before, rest) = text.split_once("$(")?;
    let (inside, after) = rest.split_once(')').unwrap_or(("", ""));
    let variable = inside.trim().split_once(['.', '[']).and_then(|(table, key)| {
        let key = key.trim_end_matches(']').trim_matches(['"', '\'']);
        let is_plain = !key.is_empty() && key.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
        match table {
            _ if !is_plain => None,
            "headers" if key.eq_ignore_ascii_case("host") => Some("authority".to_owned()),
            "headers" => Some(format!("header:{}", key.replace('_', "-"))),
            "query_params" => Some(format!("query:{key}")),
            "uri_captures" if key.parse::<u8>().is_ok() => Some(format!("param:g{key}")),
            "uri_captures" => Some(format!("param:{key}")),
            _ => None,
        }
    });
    Some((before, variable, after))
}

/// Kong removes, renames, replaces, adds and appends, in this order. `replace` applies only if the header is present,
/// and `add` only if it is absent.
fn apply(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft, edits: &mut HeaderEdits, is_request: bool) {
    let config = plugin.config;
    let listed = |how: &str| -> Vec<(String, String)> {
        let pair = |text: String| {
            let (name, value) = text.split_once(':').unwrap_or((&text, ""));
            (name.trim().to_owned(), value.trim().to_owned())
        };
        config.get(how).get("headers").texts().into_iter().map(pair).collect()
    };
    let [removed, renamed, replaced, added, appended] = ["remove", "rename", "replace", "add", "append"].map(listed);
    let count = [&removed, &renamed, &replaced, &added, &appended].iter().map(|list| list.len()).sum::<usize>();
    if !draft.budget.spend(count, count) {
        return;
    }
    let has = |list: &[(String, String)], name: &str| list.iter().any(|(other, _)| other.eq_ignore_ascii_case(name));
    for (name, _) in &removed {
        edits.remove(name);
    }
    for (old, new) in renamed.iter().filter(|(old, _)| is_request && !has(&removed, old)) {
        if let Some(variable) = trusted_variable(route, format!("header:{old}")) {
            edits.set(new, HeaderDraft::From(variable));
        } else {
            edits.remove(new);
            let text = format!("header {old} has no equivalent, so {new} is not set: see docs/headers.md");
            plugin.remark_once(draft, route, RemarkKind::Missing, &text);
        }
        edits.remove(old);
    }
    for (how, list) in [("replace", &replaced), ("add", &added), ("append", &appended)] {
        for (name, value) in list.iter().filter(|(name, _)| how != "replace" || !has(&removed, name)) {
            let is_host = is_request && how == "replace" && name.eq_ignore_ascii_case("Host");
            if let Some(host) = header::fixed_host(value).filter(|_| is_host) {
                route.fixed_host = Some(host);
                continue;
            }
            if header::is_for_connections(name, value) {
                let text = format!("header {name}: {}", header::OF_CONNECTIONS);
                plugin.remark_once(draft, route, RemarkKind::Changed, &text);
                continue;
            }
            let is_alike = |(other, own): &(String, String)| other.eq_ignore_ascii_case(name) && own == value;
            let is_exact = how == "add" || has(&removed, name) || (how == "replace" && added.iter().any(is_alike));
            if !is_exact {
                let text = format!(
                    "header {name}: `{how}` now always overwrites it: check that nothing relies on the difference"
                );
                plugin.remark_once(draft, route, RemarkKind::Changed, &text);
            }
            let translated = header::with_variables(name, value, |text| {
                let (before, variable, after) = next_template(text).filter(|_| is_request)?;
                Some((before, variable.and_then(|variable| trusted_variable(route, variable)), after))
            });
            // `add` never replaced the header that identified the caller, so that caller must not get the secret's rights.
            let is_credential = name.eq_ignore_ascii_case("Authorization") && !route.guard.methods.is_empty()
                || route.guard.key_headers.iter().any(|own| own.eq_ignore_ascii_case(name));
            let is_sent = is_request && (how == "replace" || has(&removed, name) || (how == "add" && !is_credential));
            let translated =
                translated.or_else(|reason| is_sent.then(|| draft.header_secret(name, value)).flatten().ok_or(reason));
            match translated {
                Ok(value) if edits.removes(name) => edits.set(name, value),
                Ok(_) if how == "add" && edits.has(name) && !has(&removed, name) => {}
                Ok(value) if how == "add" && !has(&removed, name) => edits.set_if_absent(name, value),
                Ok(value) => edits.set(name, value),
                Err(reason) => {
                    // The sender's own value must not pass in place of the configured one.
                    if how == "replace" {
                        edits.remove(name);
                    }
                    plugin.remark_once(draft, route, RemarkKind::Missing, &format!("header {name}: {reason}"));
                }
            }
        }
    }
    for (how, parts) in config.entries() {
        let is_section = matches!(how, "remove" | "rename" | "replace" | "add" | "append" | "allow" | "transform");
        let parts = if is_section { parts } else { parts.lenient() };
        for (part, _) in parts.entries().filter(|(_, value)| value.has_content()) {
            let kind = match (how, part) {
                ("rename", "headers") if !is_request => RemarkKind::Missing,
                ("remove" | "rename" | "replace" | "add" | "append", "headers") | (_, "json_types") => continue,
                ("replace", "uri") if is_request => continue,
                // These hid data, or kept the caller's own from the service.
                ("remove" | "allow" | "replace" | "transform", _) | (_, "if_status") => RemarkKind::Exposed,
                _ => RemarkKind::Missing,
            };
            let text = format!("{how}.{part} is not imported: only `headers`, `rewrite` and `mask` change messages");
            plugin.remark_once(draft, route, kind, &text);
        }
    }
}
