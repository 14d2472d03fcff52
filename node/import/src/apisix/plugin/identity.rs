//! Plugins that identify callers, or ask a service about them.

use super::{openid, rewrite::set_headers};
use crate::{
    apisix::options,
    draft::{Draft, HeaderDraft, HeaderEdits, RouteDraft, Section},
    lookup::Lookup,
    plugin::{PluginUse, authenticate, is_replaced, trusted_variable},
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};
use units::Span;
use url::{Position, Url};

/// The default `timeout` of `forward-auth`.
const FORWARD_TIMEOUT_MS: u64 = 3_000;

/// Whether a plugin identifies callers.
pub fn is_known(name: &str) -> bool {
    name != "forward-auth"
        && ["-auth", "openid-connect", "authz-", "wolf-rbac", "opa"].iter().any(|part| name.contains(part))
}

/// Sets the route's access rules. A request must pass every plugin.
pub fn apply(draft: &mut Draft, plugins: &[&PluginUse<'_>], route: &mut RouteDraft) {
    route.forward_key = true;
    let (listed, needs_all) = match plugins {
        // Any one of several methods.
        [only] if only.name == "multi-auth" => {
            let entries = only.config.get("auth_plugins").maps().into_iter().flat_map(Lookup::all_entries);
            let listed: Vec<_> = entries.map(|(name, config)| PluginUse::new(name, config, only.line, "")).collect();
            if listed.is_empty() {
                only.close(draft, route, "`auth_plugins` is missing or invalid: set `authenticate` on the route");
            }
            (listed, false)
        }
        all => (all.iter().map(|one| PluginUse::new(&one.name, one.config, one.line, "")).collect(), true),
    };
    let methods = listed.iter().map(|plugin| identify(draft, plugin, route)).collect();
    authenticate(draft, route, methods, needs_all);
    for plugin in &listed {
        let Some(consumer) = plugin.config.get("anonymous_consumer").text() else { continue };
        if listed.len() == 1 {
            route.guest_consumer = Some((consumer, plugin.line));
        } else {
            let text = "`anonymous_consumer` is not supported beside another authentication plugin, so requests without a \
                        credential are rejected: add `anonymous` to `authenticate`";
            plugin.remark_once(draft, route, RemarkKind::Changed, text);
        }
    }
}

/// The methods that replace a plugin.
fn identify(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) -> Vec<String> {
    let config = plugin.config;
    if ["key-auth", "basic-auth"].contains(&plugin.name.as_str()) {
        route.forward_key &= config.get("hide_credentials").truth() != Some(true);
    }
    match options::translated(&plugin.name).unwrap_or_default() {
        "key-auth" => {
            let header = config.get("header").literal().unwrap_or_else(|| "apikey".to_owned());
            if route.guard.key_headers.iter().any(|other| *other != header) {
                plugin.close(draft, route, "keys in two headers are required: set `key_headers` to one of them");
            }
            route.guard.key_headers = vec![header];
            let places = plugin.places("query", "query");
            if places.is_empty() {
                plugin.report_default_place(draft, route, "API keys in the query", "`query: apikey`");
            }
            plugin.report_places(draft, route, "key", &places);
            ["api_key".to_owned()].into_iter().chain(places.iter().map(|place| format!("api_key in {place}"))).collect()
        }
        "basic-auth" => vec!["basic".to_owned()],
        "jwt-auth" => {
            let header = config.get("header").literal().unwrap_or_else(|| "Authorization".to_owned());
            if header.eq_ignore_ascii_case("Authorization") {
                let message = "a JWT in Authorization needs the prefix `Bearer`: clients that omit it must add it";
                draft.remark_once(draft.remark(RemarkKind::Changed, plugin.line, message));
            }
            let (query, cookie) = (plugin.places("query", "query"), plugin.places("cookie", "cookie"));
            if query.is_empty() {
                plugin.report_default_place(draft, route, "JWTs in the parameter `jwt`", "`query: jwt`");
            }
            if cookie.is_empty() {
                plugin.report_default_place(draft, route, "JWTs in the cookie `jwt`", "`cookie: jwt`");
            }
            plugin.jwt_methods(draft, route, "key", &[header], &[query, cookie].concat())
        }
        "openid-connect" => openid::identify(draft, plugin, route),
        _ => {
            let text = "this authentication method is not supported: use API keys, tokens, passwords, client \
                        certificates or `forward_auth`";
            plugin.close(draft, route, text);
            Vec::new()
        }
    }
}

/// Translates `forward-auth`. It ran after the plugins that authenticate or rewrite, so call it after them.
pub fn forward_auth(draft: &mut Draft, plugin: &PluginUse<'_>, route: &mut RouteDraft) {
    let config = plugin.config;
    let url = config.get("uri").literal().and_then(|text| Url::parse(&text).ok());
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https") && url.username().is_empty());
    let is_get = config.get("request_method").text().is_none_or(|method| method == "GET");
    let Some(url) = url.filter(|_| is_get && route.guard.forward_auth.is_none()) else {
        let text = "a route can ask one service, with GET and a plain URL: set `forward_auth` (docs/forward-auth.md)";
        return plugin.close(draft, route, text);
    };
    let timeout = Span::from_ms(config.get("timeout").number().unwrap_or(FORWARD_TIMEOUT_MS));
    let target = url.origin().ascii_serialization();
    let service = json!({ "targets": [target], "host": "target", "response_timeout": timeout.to_string() });
    let upstream = draft.shared(Section::Upstreams, "forward-auth", service, Vec::new());
    let forwarded = config.get("request_headers").texts();
    let is_forwarded = |header: &str| forwarded.iter().any(|name| name.eq_ignore_ascii_case(header));
    if is_forwarded("Authorization") {
        draft.forward_token(&upstream);
    }
    let path = &url[Position::BeforePath..Position::AfterQuery];
    let mut fields = Map::from_iter([("upstream".to_owned(), json!(upstream)), ("path".to_owned(), json!(path))]);
    let copied = config.get("upstream_headers").texts();
    fields.extend((!copied.is_empty()).then(|| ("copy_headers".to_owned(), json!(copied))));
    let mut returned = std::collections::BTreeSet::new();
    for name in config.get("client_headers").texts().iter().map(|name| name.to_ascii_lowercase()) {
        if !crate::header::describes_body(&name) && !crate::ordered::is_reserved_header(&name) {
            returned.insert(name);
        } else if !matches!(name.as_str(), "content-type" | "content-length") {
            plugin.remark_once(draft, route, RemarkKind::Missing, &format!("clients do not get the service's {name}"));
        }
    }
    fields.extend((!returned.is_empty()).then(|| ("client_headers".to_owned(), json!(returned))));
    let mut edits = HeaderEdits::default();
    // APISIX sends only the listed headers, so the service never admitted a request because of another credential.
    for name in ["Authorization", "Cookie"].into_iter().filter(|name| !is_forwarded(name)) {
        edits.remove(name);
    }
    // The service got these as earlier plugins had set them, and must not get the caller's own.
    for name in &forwarded {
        if !draft.budget.spend(forwarded.len(), 1) || !is_replaced(route, name) {
            continue;
        }
        if let Some(variable) = trusted_variable(route, format!("header:{name}")) {
            edits.set(name, HeaderDraft::From(variable));
        } else {
            edits.remove(name);
            let text = format!("the service would not get {name} as another plugin set it: set `forward_auth.headers`");
            plugin.close(draft, route, &text);
        }
    }
    if !set_headers(draft, plugin, route, config.get("extra_headers"), &mut edits, false) {
        plugin.close(draft, route, "the service would not get all `extra_headers`: set `forward_auth.headers`");
    }
    fields.extend(edits.fields().map(|headers| ("headers".to_owned(), headers)));
    // The service's values replaced those of earlier plugins.
    for name in &copied {
        route.request_headers.forget(name);
    }
    route.guard.forward_auth = Some(Value::Object(fields));
    let text = "the service now gets all request headers except an accepted key and an unlisted Authorization or \
                Cookie, clients get its cookies and `client_headers` after an admission too, and a failing service always \
                gives 503 (docs/forward-auth.md)";
    plugin.remark_once(draft, route, RemarkKind::Changed, text);
}
