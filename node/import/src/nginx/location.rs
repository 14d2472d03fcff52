//! What a location does with the requests that end in it: everything of a route but the requests that it matches.

use super::{
    BlockScope, NginxGlobals,
    api_keys::ApiKeyCheck,
    auth_request, condition, defaults, error_page,
    flow::FlowState,
    guard,
    headers::{self, MappedValue},
    limit, page_headers, remark,
    search::is_pass,
    server::NginxServer,
    syntax::Directive,
    target,
};
use crate::{
    answer::ResponseDraft,
    draft::{Draft, RouteDraft},
    remark::RemarkKind,
};
use serde_json::{Value, json};
use std::sync::Arc;

/// Where an action comes from.
pub struct ActionSource<'s, 'a> {
    pub shared: &'s NginxGlobals<'a>,
    pub server: &'s NginxServer<'a>,
    pub scope: &'s BlockScope<'a>,
    pub state: FlowState<'s, 'a>,
    /// The directive that ends the requests.
    pub cause: &'a Directive,
    pub mapped: Option<MappedValue<'a>>,
}

/// Describes the action. Without `answer`, it forwards to the location's upstream.
pub fn action(draft: &mut Draft, source: &ActionSource<'_, '_>, answer: Option<ResponseDraft>) -> RouteDraft {
    let ActionSource { server, scope, state, cause, .. } = *source;
    let name = state.tried.or(state.location).map_or(&server.label, |location| &location.name);
    let refuses = matches!(answer, Some(ResponseDraft::Fixed { status: 400.., .. }));
    let suffix = match (&answer, cause.name.as_str()) {
        (Some(ResponseDraft::Redirect { .. }), "location") => "-slash",
        (Some(ResponseDraft::Redirect { .. }), "rewrite") => "-moved",
        (Some(_), "server") => "-not-found",
        _ if refuses && (state.branch.is_some() || state.location.is_none()) => "-rejected",
        _ if state.skips_service => "-options",
        _ => "",
    };
    let mut route = RouteDraft {
        name: format!("{name}{suffix}"),
        line: cause.line,
        file: Some(Arc::clone(&cause.file)),
        answer,
        origins: scope.origins.clone(),
        ..RouteDraft::default()
    };
    route.origins.extend(state.tried.into_iter().chain(state.page).flat_map(|other| &other.scope.origins));
    if !refuses {
        protect(draft, source, &mut route);
    }
    if route.answer.is_none() && cause.name == "location" {
        upstream(draft, source, &mut route);
        // `return` and redirects respond before limits are checked.
        let limited = limit::apply(draft, source, &mut route);
        headers::of_request(draft, source, &mut route);
        let read = target::timeout(scope, pass(state), "read_timeout");
        route.response_timeout = read.map(|read| read.to_string()).filter(|read| read != target::READ_TIMEOUT);
        let cookies = scope
            .nearest(&["proxy_cookie_path"])
            .into_iter()
            .filter(|one| !["off", one.word(1)].contains(&one.word(0)));
        route.cookie_paths =
            cookies.map(|one| [0, 1].map(|at| one.word(at).trim_end_matches('/').to_owned())).collect();
        defaults::apply(draft, source.shared, scope, pass(state), &mut route);
        error_page::apply(draft, server, scope, limited, &mut route);
    }
    match state.page.filter(|page| page_headers::differ(&page.scope, scope)) {
        Some(page) => page_headers::of_response(draft, &page.scope, &mut route),
        None => headers::of_response(draft, source, &mut route),
    }
    let has_body = route.answer.as_ref().is_none_or(|one| matches!(one, ResponseDraft::Fixed { status: 200, .. }));
    route.compress = compression(state.page.map_or(scope, |page| &page.scope)).filter(|_| has_body);
    route
}

/// The `proxy_pass` or `grpc_pass` that applies. Unlike other directives, a nested location does not inherit it.
pub fn pass<'a>(state: FlowState<'_, 'a>) -> Option<&'a Directive> {
    let blocks = state.branch.into_iter().chain(state.location.map(|location| location.directive));
    blocks.flat_map(Directive::inside).find(|one| is_pass(one))
}

fn protect(draft: &mut Draft, source: &ActionSource<'_, '_>, route: &mut RouteDraft) {
    if let Some((directive, reason)) = source.state.closed_by {
        let unreadable = (directive.name == "if").then(|| condition::read(directive, source.scope, &[], &draft.budget));
        let message = match unreadable {
            Some(Err(reason)) => condition::why_closed(directive, &reason),
            _ => format!("{}: {reason}", directive.name),
        };
        close(route, directive, &message);
    }
    if source.server.is_local {
        let message = "the server listened only on loopback or a Unix socket: set `authenticate`, and permit the intended \
                       callers in a policy";
        close(route, source.server.directive, message);
    }
    guard::certificates(source.scope, route);
    // nginx checks access after `return` and redirects. A request passes the rules of both locations of a `try_files`.
    let own = route.answer.is_none().then_some(source.scope);
    for scope in source.state.tried.map(|location| &location.scope).into_iter().chain(own) {
        guard::apply(draft, scope, route);
        auth_request::apply(draft, source, scope, route);
    }
    if route.guard.denies_addresses() && !route.guard.methods.is_empty() {
        route.checked_address_first(403);
    }
    if let Some(block) = source.state.key_check {
        match ApiKeyCheck::read(block, source.scope, &draft.budget) {
            Some(check) => check.apply(draft, source.scope, route),
            None => {
                close(route, block, "this check of API keys reads a variable that `set` changes: set `authenticate`")
            }
        }
    }
    // A denied address gets 403, whatever a check of keys returned.
    if route.guard.denies_addresses() {
        route.errors.remove("forbidden");
    }
}

fn upstream(draft: &mut Draft, source: &ActionSource<'_, '_>, route: &mut RouteDraft) {
    let here = |names: &[&str]| source.cause.inside().iter().find(|one| names.contains(&one.name.as_str()));
    let Some(pass) = pass(source.state).filter(|_| here(&["try_files"]).is_none()) else {
        let message = match (here(&["fastcgi_pass", "uwsgi_pass", "scgi_pass"]), here(&["stub_status"])) {
            (Some(other), _) => format!(
                "`{}` is not supported: put an HTTP server in front of the application, and set it as the `upstream`",
                other.name
            ),
            (_, Some(_)) => {
                "stub_status is not imported: delete the route, and use the built-in metrics (docs/metrics.md)"
                    .to_owned()
            }
            _ => "static files are not served: serve them from a web server, and set it as the `upstream`".to_owned(),
        };
        return close(route, source.cause, &message);
    };
    if let Some(method) = source.scope.nearest_one("proxy_method").filter(|one| one.word(0) != "$request_method") {
        let message = "proxy_method is not supported, so the upstream would get the client's method: set `methods` to \
                       those that it may get";
        close(route, method, message);
    }
    match target::address(source.scope, pass) {
        Ok(address) => {
            route.upstream = target::upstream(draft, source.shared, source.scope, pass, &address);
            if address.drops_query {
                let message =
                    "proxy_pass: an address with variables dropped the query string, but the upstream now gets it";
                draft.remark_once(remark(RemarkKind::Changed, pass, message));
            }
        }
        Err(reason) => close(route, pass, &format!("{}: {reason}", pass.name)),
    }
}

pub fn close(route: &mut RouteDraft, directive: &Directive, message: &str) {
    route.guard.is_closed = true;
    route.remarks.push(remark(RemarkKind::Closed, directive, message));
}

/// The field `compress` for `gzip` and `brotli`.
fn compression(scope: &BlockScope<'_>) -> Option<Value> {
    let is_on = |(name, _): &(&str, &str)| scope.nearest_one(name).is_some_and(|one| one.word(0) == "on");
    let (names, encodings): (Vec<&str>, Vec<&str>) =
        [("brotli", "br"), ("gzip", "gzip")].into_iter().filter(is_on).unzip();
    let setting = |suffix: &str| scope.nearest_one(&format!("{}_{suffix}", names.last()?));
    let mut types = vec!["text/html"];
    for one in setting("types").iter().flat_map(|types| &types.words) {
        let one = if one == "*" { "*/*" } else { one };
        types.extend((!types.contains(&one)).then_some(one));
    }
    let least = setting("min_length").map_or("20", |one| one.word(0));
    let least = size(least).unwrap_or_else(|| "1B".to_owned());
    (!encodings.is_empty()).then(|| json!({ "types": types, "bytes_min": least, "encodings": encodings }))
}

/// Converts `10m` to `10MiB`. `None` for 0, which means no limit.
pub fn size(text: &str) -> Option<String> {
    let number = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = match text.get(number.len()..)?.to_ascii_lowercase().as_str() {
        "" => "B",
        "k" => "KiB",
        "m" => "MiB",
        "g" => "GiB",
        _ => return None,
    };
    number.parse::<u64>().ok().filter(|number| *number > 0).map(|number| format!("{number}{unit}"))
}
