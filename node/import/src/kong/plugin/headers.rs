//! Transformer plugins. Only their header changes have an equivalent.

use crate::{
    draft::{Draft, HeaderEdits, RouteDraft},
    header,
    lookup::Lookup,
    plugin::PluginUse,
    remark::RemarkKind,
};

/// Kong's operations that set a header. `add` applies only if the header is absent, `replace` only if it is present.
const SETTING: [&str; 3] = ["replace", "add", "append"];

pub fn apply_to_request(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let mut edits = std::mem::take(&mut route.request_headers);
    apply(draft, plugin, route, &mut edits);
    route.request_headers = edits;
}

pub fn apply_to_response(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let mut edits = std::mem::take(&mut route.response_headers);
    apply(draft, plugin, route, &mut edits);
    route.response_headers = edits;
}

fn apply(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft, edits: &mut HeaderEdits) {
    let config = plugin.config;
    for name in config.get("remove").get("headers").texts() {
        edits.0.insert(name, None);
    }
    for how in SETTING {
        for item in config.get(how).get("headers").items() {
            let Some(text) = item.text() else { continue };
            let (name, value) = text.split_once(':').unwrap_or((text.as_str(), ""));
            let note = "add, append and replace always set the header, whether or not it was there";
            plugin.remark_once(draft, route, RemarkKind::Changed, note);
            match header::to_set(name.trim(), value.trim(), value.contains("$(")) {
                Ok(()) => drop(edits.0.insert(name.trim().to_owned(), Some(value.trim().to_owned()))),
                Err(reason) => {
                    plugin.remark_once(draft, route, RemarkKind::Missing, &format!("header {name}: {reason}"));
                }
            }
        }
    }
    let others: Vec<String> = config
        .entries()
        .flat_map(|(how, parts)| {
            let of_parts = parts.entries().filter(|(part, value)| *part != "headers" && has_something(*value));
            of_parts.map(move |(part, _)| format!("{how}.{part}")).collect::<Vec<_>>()
        })
        .chain(has_something(config.get("rename").get("headers")).then(|| "rename.headers".to_owned()))
        .collect();
    if !others.is_empty() {
        let text =
            format!("{} has no counterpart: headers are set and removed, and paths rewritten", others.join(", "));
        plugin.remark_once(draft, route, RemarkKind::Missing, &text);
    }
}

fn has_something(value: Lookup<'_>) -> bool {
    !value.items().is_empty() || value.entries().next().is_some()
}
