//! Translates `auth_request` into `forward_auth`, if its location only forwards the question or admits `OPTIONS`.

use super::{
    BlockScope, answer,
    api_keys::ApiKeyCheck,
    assignments::VariableValues,
    condition, cors, flow, headers,
    location::{ActionSource, close},
    remark,
    search::{LocationKind, NginxLocation, is_pass},
    server::NginxServer,
    syntax::Directive,
    target::{self, PassPath},
};
use crate::{
    draft::{Draft, HeaderDraft, HeaderEdits, RouteDraft},
    ordered::{PathMap, SearchExpression},
    remark::RemarkKind,
};
use serde_json::{Value, json};
use std::rc::Rc;

/// What the gateway tells every authorization service.
const SENT: [(&str, &str); 4] = [
    ("x-original-uri", "$request_uri"),
    ("x-forwarded-uri", "$request_uri"),
    ("x-original-method", "$request_method"),
    ("x-forwarded-method", "$request_method"),
];

pub fn apply(draft: &mut Draft, source: &ActionSource<'_, '_>, scope: &BlockScope<'_>, route: &mut RouteDraft) {
    let Some(directive) = scope.nearest_one("auth_request").filter(|one| one.word(0) != "off") else { return };
    // Only the last location of a `try_files` gets a route for OPTIONS.
    let is_last = std::ptr::eq(scope, source.scope);
    if is_last && source.state.skips_service {
        return;
    }
    if is_diverted(draft, source.server, directive.word(0)) {
        let message = "auth_request: a `rewrite` or `if` of the server also applied to its subrequest, which may not have \
                       reached the service: move that directive into the locations, and import again";
        return close(route, directive, message);
    }
    let asked = asked(draft, source.server, scope);
    route.origins.extend(asked.iter().flat_map(|location| &location.scope.origins));
    if let Some((check, location)) = asked.and_then(|one| Some((ApiKeyCheck::of_location(one, &draft.budget)?, one))) {
        return check.apply(draft, &location.scope, route);
    }
    match service(draft, source, directive.word(0), is_last) {
        Ok(_) if !route.guard.methods.is_empty() => {
            close(
                route,
                directive,
                "auth_request: the service would no longer get the caller's password or key: write `forward_auth`",
            );
        }
        Ok(service) if route.guard.forward_auth.as_ref().is_none_or(|other| *other == service) => {
            route.guard.forward_auth = Some(service);
            let message = "auth_request: clients now get the service's own cookies, redirects and rejections, without the \
                           route's response headers unless they are literal and have `always`, and 503 instead of 500 if it fails";
            draft.remark_once(remark(RemarkKind::Changed, directive, message));
        }
        Ok(_) => close(route, directive, "auth_request: a route can ask only one service: combine the two"),
        Err(reason) => {
            close(route, directive, &format!("auth_request: {reason}: write `forward_auth` (docs/forward-auth.md)"))
        }
    }
}

/// Whether the server's own steps, which nginx runs again for a subrequest, may end or rewrite the one for `uri`.
fn is_diverted(draft: &Draft, server: &NginxServer<'_>, uri: &str) -> bool {
    let (path, budget) = (PathMap::exact(uri.as_bytes()), &draft.budget);
    let rewrites = |step: &Directive| {
        let paths = || SearchExpression::new(step.word(0), false)?.paths(budget);
        step.name == "rewrite" && paths().is_some_and(|all| all.iter().any(|one| one.overlaps(&path, budget)))
    };
    flow::steps_of(server.directive).into_iter().take_while(|step| budget.spend(1, step.cost())).any(|step| {
        if step.name != "if" {
            return rewrites(step);
        }
        match condition::holds_in_subrequest(step, &server.scope, &path, budget) {
            Some(holds) => holds && step.inside().iter().any(|one| one.name == "return" || rewrites(one)),
            // A response would have ended the client's request first.
            None => step.inside().iter().any(|one| rewrites(one) && !answer::redirects(one)),
        }
    })
}

/// The location that the `auth_request` in scope asks.
pub fn asked<'s, 'a>(
    draft: &Draft,
    server: &'s NginxServer<'a>,
    scope: &BlockScope<'_>,
) -> Option<&'s NginxLocation<'a>> {
    let uri = scope.nearest_one("auth_request")?.word(0);
    (uri != "off" && !uri.contains(['$', '?', '@'])).then(|| server.search.find(draft, uri))?
}

/// Whether nginx forwarded `OPTIONS` requests without asking the service. `$request_method` is the client's method in
/// the location of `auth_request` too.
pub fn skips_options(draft: &Draft, server: &NginxServer<'_>, scope: &BlockScope<'_>) -> bool {
    let location = asked(draft, server, scope);
    // `cors` replaces an `if` that kept OPTIONS from the upstream, so those requests must not become open.
    location.is_some_and(|location| only_admits_options(location, scope)) && cors::read(scope, &draft.budget).is_none()
}

/// Whether the only step of a location is an `if` that responds to `OPTIONS` with success, and nothing else in the
/// `caller` depends on that response.
fn only_admits_options(location: &NginxLocation<'_>, caller: &BlockScope<'_>) -> bool {
    matches!(flow::steps_of(location.directive).as_slice(), [step] if cors::answers_preflight(step))
        && caller.nearest_one("satisfy").is_none_or(|one| one.word(0) != "any")
        && !caller.nearest(&["auth_request_set"]).iter().any(|one| one.word(1).starts_with("$sent_http_"))
}

/// Whether a header's value comes from the response of a service that was not asked. nginx then omits the header.
pub fn is_unanswered(source: &ActionSource<'_, '_>, header: &Directive) -> bool {
    let sets = |one: &&Directive| one.word(0) == header.word(1) && header_of(one).is_some();
    source.state.skips_service && source.scope.nearest(&["auth_request_set"]).iter().any(sets)
}

/// Translates a `proxy_set_header` whose value `auth_request_set` took from the service's response. Returns whether it
/// is one.
pub fn copy(scope: &BlockScope<'_>, header: &Directive, route: &mut RouteDraft) -> bool {
    let set = scope.nearest(&["auth_request_set"]).into_iter().rfind(|one| one.word(0) == header.word(1));
    let from = set.and_then(header_of).filter(|name| !name.contains('$'));
    let (Some(from), Some(Value::Object(service))) = (from, &mut route.guard.forward_auth) else { return false };
    let from = from.to_ascii_lowercase().replace('_', "-");
    if let Value::Array(copied) = service.entry("copy_headers").or_insert_with(|| json!([])) {
        copied.extend(Some(json!(from)).filter(|name| !copied.contains(name)));
    }
    if from.eq_ignore_ascii_case(header.word(0)) {
        route.request_headers.forget(&from);
        return true;
    }
    route.request_headers.set(header.word(0), HeaderDraft::From(format!("header:{from}")));
    if !scope.nearest(&["proxy_set_header"]).iter().any(|one| one.word(0).eq_ignore_ascii_case(&from)) {
        route.request_headers.remove(&from);
    }
    true
}

/// Translates an `add_header` that passes a header of the service's response on to the client. Returns whether it is one.
pub fn return_to_client(scope: &BlockScope<'_>, header: &Directive, route: &mut RouteDraft) -> bool {
    let name = header.word(0).to_ascii_lowercase();
    let set = scope.nearest(&["auth_request_set"]).into_iter().rfind(|one| one.word(0) == header.word(1));
    let from = set.and_then(header_of);
    let is_same = from.is_some_and(|from| from.replace('_', "-").eq_ignore_ascii_case(&name))
        && !crate::header::describes_body(&name)
        && !crate::ordered::is_reserved_header(&name);
    let Some(Value::Object(service)) = route.guard.forward_auth.as_mut().filter(|_| is_same) else { return false };
    // The gateway passes cookies on by default.
    if name != "set-cookie"
        && let Value::Array(names) = service.entry("client_headers").or_insert_with(|| json!([]))
    {
        names.extend(Some(json!(name)).filter(|name| !names.contains(name)));
    }
    true
}

/// The header of the service's response that an `auth_request_set` reads, as nginx spells it in variables.
pub fn header_of(set: &Directive) -> Option<&str> {
    ["$upstream_http_", "$sent_http_"].iter().find_map(|begin| set.word(1).strip_prefix(begin))
}

fn service(draft: &mut Draft, source: &ActionSource<'_, '_>, uri: &str, is_last: bool) -> Result<Value, &'static str> {
    let location = source.server.search.find(draft, uri).filter(|_| !uri.contains(['$', '?', '@']));
    let location = location.ok_or("its path has no location, or has variables or a query")?;
    let variables = Rc::new(VariableValues::of_subrequest(source.server, location, &draft.budget));
    let scope = &BlockScope { variables, subrequest: Some(uri), ..location.scope.clone() };
    let pass = location.directive.inside().iter().find(|one| is_pass(one));
    let has_options_route = is_last && only_admits_options(location, source.scope);
    let pass = pass.filter(|_| has_options_route || flow::steps_of(location.directive).is_empty());
    let pass = pass.ok_or("its location does more than `proxy_pass`")?;
    if scope.nearest_one("proxy_method").is_some_and(|one| one.word(0) != "GET") {
        return Err("the gateway asks with GET, and its location has another `proxy_method`");
    }
    let address = target::address(scope, pass).map_err(|_| "its location has no fixed upstream")?;
    let path = match (&address.path, location.kind()) {
        (PassPath::Unchanged, _) => uri.to_owned(),
        (PassPath::Whole(path), _) if !path.contains('$') => path.clone(),
        (PassPath::Moved(onto), (LocationKind::Exact | LocationKind::Prefix | LocationKind::FinalPrefix, prefix)) => {
            uri.replacen(prefix, onto, 1)
        }
        _ => return Err("the path that its location asks for has variables"),
    };
    let mut edits = HeaderEdits::default();
    let mut is_whole =
        target::custom_host(scope, &address).is_none_or(|host| target::fixed_host(scope, host).is_some());
    for header in scope.nearest(&["proxy_set_header"]) {
        if !SENT.contains(&(header.word(0).to_ascii_lowercase().as_str(), header.word(1))) {
            is_whole &= headers::set_on_request(draft, scope, None, header, &mut edits);
        }
    }
    if !is_whole {
        return Err("a `proxy_set_header` of its location is not imported, and the service may decide by that header");
    }
    headers::withhold(draft, scope, &mut edits);
    for limit in super::limit::DIRECTIVES.into_iter().filter_map(|name| scope.here(name).next()) {
        let message = format!(
            "{} in the location of `auth_request` is not imported, so the requests that it rejected are admitted: add a \
             limit to the routes that ask the service",
            limit.name
        );
        draft.remark_once(remark(RemarkKind::Exposed, limit, message));
    }
    let upstream = target::upstream(draft, source.shared, scope, pass, &address);
    let fields = [("upstream", Some(json!(upstream))), ("path", Some(json!(path))), ("headers", edits.fields())];
    Ok(fields.into_iter().filter_map(|(key, value)| Some((key, value?))).collect())
}
