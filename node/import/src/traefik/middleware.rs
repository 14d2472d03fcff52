//! Follows a router's requests through its middlewares. One that applies to only some requests, such as `stripPrefix`,
//! splits them. A route is closed if it has an unknown middleware, or one that could reject requests and has no equivalent.

mod limits;

use super::{basic_auth, headers, local_name, options, redirect};
use crate::{
    draft::{Draft, HeaderDraft, HeaderEdits, Reach, RouteDraft, Section},
    later::UnsupportedFeature,
    limit,
    lookup::Lookup,
    ordered::{self, PathMap, PathTarget, ReplacementStyle, RequestSet, SearchExpression},
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};
use url::{Position, Url};

/// Maximum middlewares of a router, with its chains expanded. This also ends a chain that contains itself.
const MIDDLEWARES_MAX: usize = 256;
/// Options of `forwardAuth` without which the service may decide differently, or clients could forge its headers.
const AUTH_GUARDS: [&str; 4] = ["authResponseHeadersRegex", "forwardBody", "preserveRequestMethod", "authSigninURL"];

/// A middleware other than a chain.
pub struct TraefikMiddleware<'a> {
    pub name: String,
    /// In lower case. Empty if the file does not define the middleware.
    kind: String,
    pub config: Lookup<'a>,
    line: u32,
    /// Whether a later middleware adds a prefix.
    precedes_prefix: bool,
    /// Whether a later middleware is `basicAuth`, and no redirect responds before it.
    precedes_login: bool,
    /// Whether an earlier middleware sets a request header that is not imported.
    follows_lost_header: bool,
    /// Whether an earlier middleware replaces `X-Real-IP`.
    follows_real_ip: bool,
    /// Whether an earlier middleware is `retry`, which runs this one for each attempt.
    follows_retry: bool,
}

/// Some requests, and what has been done with them.
pub type MiddlewareOutcome = (RequestSet, RouteDraft);

impl TraefikMiddleware<'_> {
    pub fn say(&self, draft: &mut Draft, kind: RemarkKind, message: &str) {
        draft.remark_once(draft.remark(kind, self.line, format!("middleware {}: {message}", self.name)));
    }

    pub fn close(&self, draft: &Draft, route: &mut RouteDraft, message: &str) {
        route.guard.is_closed = true;
        route.remarks.push(draft.remark(RemarkKind::Closed, self.line, format!("middleware {}: {message}", self.name)));
    }
}

/// The middlewares of a router or chain. What is not a name counts as an unknown middleware.
pub fn names(owner: Lookup<'_>) -> Vec<String> {
    let list = owner.any_case("middlewares");
    let items = if list.is_map() && list.has_content() { vec![list] } else { list.items() };
    items.into_iter().map(|item| item.lenient().text().unwrap_or_else(|| "(not a name)".to_owned())).collect()
}

/// A router's middlewares in order, with chains replaced by their members.
pub fn expanded<'a>(
    draft: &mut Draft,
    http: Lookup<'a>,
    router: Lookup<'a>,
    route: &mut RouteDraft,
) -> Vec<TraefikMiddleware<'a>> {
    let mut waiting: Vec<String> = names(router).into_iter().rev().collect();
    let (mut found, mut count) = (Vec::<TraefikMiddleware<'a>>::new(), 0);
    let (mut follows_lost_header, mut follows_real_ip) = (false, false);
    while let Some(name) = waiting.pop() {
        let node = http.any_case("middlewares").get(local_name(&name));
        let (kind, config) = node.entries().next().or_else(|| node.all_entries().next()).unwrap_or_default();
        let line = if node.is_set() { node.line() } else { router.line() };
        let middleware = TraefikMiddleware {
            name,
            kind: kind.to_ascii_lowercase(),
            config,
            line,
            precedes_prefix: false,
            precedes_login: false,
            follows_lost_header,
            follows_real_ip,
            follows_retry: found.last().is_some_and(|last| last.follows_retry || last.kind == "retry"),
        };
        count += 1;
        if count + waiting.len() > MIDDLEWARES_MAX {
            let message = format!(
                "a chain contains itself, or the router has too many middlewares (maximum {MIDDLEWARES_MAX}): shorten \
                 the chain and import again"
            );
            middleware.close(draft, route, &message);
            return Vec::new();
        }
        if node.entries().nth(1).is_some() {
            let message = "it has several types, and only the first is read: split it and import again";
            middleware.close(draft, route, message);
        }
        route.origins.push(node.origin());
        draft.confining(&Reach::Origin(node.origin()), |draft| {
            options::check_middleware(draft, local_name(&middleware.name), &middleware.kind, config)
        });
        if middleware.kind == "chain" {
            waiting.extend(names(config).into_iter().rev());
        } else {
            found.iter_mut().for_each(|earlier| earlier.precedes_prefix |= middleware.kind == "addprefix");
            let since_redirect = found.iter_mut().rev().take_while(|earlier| !earlier.kind.starts_with("redirect"));
            since_redirect.for_each(|earlier| earlier.precedes_login |= middleware.kind == "basicauth");
            follows_lost_header |= middleware.kind == "passtlsclientcert" || headers::loses_request_header(&middleware);
            let copied = config.any_case("authResponseHeaders").items().into_iter().filter_map(Lookup::text);
            let set = config.any_case("customRequestHeaders").all_entries().map(|(name, _)| name.to_owned());
            follows_real_ip |= copied.chain(set).any(|name| name.eq_ignore_ascii_case("X-Real-IP"));
            found.push(middleware);
        }
    }
    found
}

/// Applies middlewares in order. Of the outcomes, the first that has a request applies to it.
pub fn apply_all(
    draft: &mut Draft,
    all: &[TraefikMiddleware<'_>],
    requests: RequestSet,
    route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let mut outcomes = vec![(requests, route)];
    for middleware in all {
        let mut next = Vec::new();
        draft.report_unreadable();
        for (requests, route) in outcomes {
            if !draft.budget.spend(2, requests.cost() + ordered::cost(&route)) {
                return Vec::new();
            }
            let reads_path =
                ["strip", "replacepathregex", "redirectregex"].iter().any(|one| middleware.kind.starts_with(one));
            match requests.path.merged_part(&draft.budget).filter(|_| reads_path) {
                // Middlewares after one that responds never run.
                _ if route.answer.is_some() => next.push((requests, route)),
                merged => {
                    for requests in merged.map(|path| requests.with(path)).into_iter().chain([requests]) {
                        next.extend(apply(draft, middleware, requests, route.clone()));
                    }
                }
            }
        }
        // The default in place of such a value may admit more.
        if let Some((_, fault)) = draft.budget.take_unreadable().first() {
            let message = format!("{fault}: correct it, or import again with --env");
            for (_, route) in next.iter_mut().filter(|(_, route)| !route.guard.is_closed) {
                middleware.close(draft, route, &message);
            }
        }
        outcomes = next;
    }
    outcomes
}

fn apply(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    mut requests: RequestSet,
    mut route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let text = |field| middleware.config.any_case(field).text().unwrap_or_default();
    match middleware.kind.as_str() {
        "stripprefix" | "stripprefixregex" => return strip_prefix(draft, middleware, requests, route),
        "replacepathregex" => {
            let expression = SearchExpression::new(text("regex").trim(), false);
            let maps = expression
                .and_then(|one| one.rewrites(text("replacement").trim(), ReplacementStyle::Match, &draft.budget));
            let mut replaced = route.clone();
            report_replaced_path(draft, middleware, &requests, &mut replaced);
            let maps = maps.unwrap_or_else(|| vec![PathMap::all().to(PathTarget::Unknown)]);
            return split(draft, maps.into_iter().map(|map| (map, replaced.clone())), requests, route);
        }
        "replacepath" => {
            report_replaced_path(draft, middleware, &requests, &mut route);
            requests.path = requests.path.to_fixed(&text("path"));
        }
        "addprefix" => requests.path = requests.path.prefixed(&text("prefix")),
        "redirectscheme" => return redirect::to_scheme(draft, middleware, requests, route),
        "headers" if headers::redirects(middleware) => {
            headers::apply(draft, middleware, &mut route);
            return redirect::to_https(draft, middleware, requests, route);
        }
        "redirectregex" => return redirect::by_expression(draft, middleware, requests, route),
        "forwardauth" => match forward_auth(draft, middleware, &requests, &route) {
            Ok(service) => {
                // The service's headers replace those that earlier middlewares set.
                middleware
                    .config
                    .any_case("authResponseHeaders")
                    .texts()
                    .iter()
                    .for_each(|name| route.request_headers.forget(name));
                route.guard.forward_auth = Some(service);
            }
            Err(reason) => {
                middleware.close(draft, &mut route, &format!("{reason}: write `forward_auth` (docs/forward-auth.md)"))
            }
        },
        _ => apply_to_route(draft, middleware, &mut route),
    }
    vec![(requests, route)]
}

/// Applies a middleware that treats all requests alike.
fn apply_to_route(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &mut RouteDraft) {
    let config = middleware.config;
    match middleware.kind.as_str() {
        "" => middleware.close(
            draft,
            route,
            "not defined in this file, and may have rejected requests: add it and import again",
        ),
        "headers" => headers::apply(draft, middleware, route),
        "ratelimit" => limits::rate(draft, middleware, route),
        "inflightreq" => limits::in_flight(draft, middleware, route),
        "compress" => route.compress = Some(compress(draft, middleware)),
        "ipallowlist" | "ipwhitelist" => allow_list(draft, middleware, route),
        "buffering" => {
            let size = config.any_case("maxRequestBodyBytes");
            if size.is_there() && size.number().is_none() {
                middleware.close(draft, route, "maxRequestBodyBytes is not a number: set `body_bytes_max`");
            }
            let earlier = route.body_bytes_max.as_ref().and_then(|size| size.strip_suffix('B')?.parse().ok());
            let least = size.number().filter(|size| *size > 0).into_iter().chain(earlier).min();
            route.body_bytes_max = least.map(|size| format!("{size}B"));
        }
        "basicauth" => basic_auth::apply(draft, middleware, route),
        "digestauth" => {
            if !route.limits.is_empty() {
                middleware.say(draft, RemarkKind::Changed, &format!("an earlier limit: {}", limit::BEFORE_LOGIN));
            }
            middleware.close(draft, route, UnsupportedFeature::BasicAuthentication.as_str());
            if let Some(name) = config.any_case("headerField").text().filter(|name| !name.is_empty()) {
                route.request_headers.remove(&name);
                let message = "headerField: the header is removed, so that no client can name a user in it: set it with \
                               `{ from: consumer }` once the route authenticates";
                middleware.say(draft, RemarkKind::Changed, message);
            }
        }
        "retry" | "circuitbreaker" => {
            let message = "settings are not imported: failing targets are ejected automatically, and the upstream's \
                           `retries` applies to idempotent requests";
            middleware.say(draft, RemarkKind::Changed, message);
        }
        "errors" => {
            let message = "error pages from a service are not supported: write fixed ones for the gateway's own errors \
                           in `errors` (docs/responses.md)";
            middleware.say(draft, RemarkKind::Missing, message);
        }
        "contenttype" | "grpcweb" | "passtlsclientcert" => {
            middleware.say(draft, RemarkKind::Missing, "this type is not supported and is ignored");
        }
        kind => {
            let message = format!(
                "`{kind}` is not supported, and may have rejected requests: replace it with `authenticate` and policies"
            );
            middleware.close(draft, route, &message);
        }
    }
}

fn allow_list(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &mut RouteDraft) {
    if !route.limits.is_empty() {
        middleware.say(draft, RemarkKind::Changed, limit::BEFORE_ADDRESSES);
    }
    if route.guard.forward_auth.is_some() {
        let message = "addresses are now checked before `forwardAuth`, so a denied address no longer gets the service's \
                       rejection or redirect";
        middleware.say(draft, RemarkKind::Changed, message);
    }
    let config = middleware.config;
    let networks = config.any_case("sourceRange").texts();
    if networks.is_empty() {
        middleware.close(draft, route, "no sourceRange found: write a policy that permits the intended callers");
    }
    route.guard.require_networks(networks);
    let is_used =
        |(_, value): (&str, Lookup<'_>)| value.has_content() && value.lenient().text().as_deref() != Some("0");
    if config.any_case("ipStrategy").entries().any(is_used) {
        let message = "`ipStrategy` is not imported, so a proxy on the list would admit all of its clients: list the proxy \
                       in gateway.trusted_proxies";
        middleware.close(draft, route, message);
    }
    let status = config.any_case("rejectStatusCode").number().filter(|status| *status != 0).unwrap_or(403);
    route.rejected_with("forbidden", status, format!("requests that the middleware {} rejected", middleware.name));
    if status != 403 {
        route.errors.insert("forbidden".to_owned(), json!({ "status": status }));
    }
}

/// Rewrites the requests by the first map that matches, and leaves the others as they are.
fn split(
    draft: &Draft,
    maps: impl Iterator<Item = (PathMap, RouteDraft)>,
    requests: RequestSet,
    route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let mut outcomes = Vec::new();
    for (map, changed) in maps.take_while(|(map, changed)| draft.budget.spend(1, map.cost() + ordered::cost(changed))) {
        let Some(matched) = requests.then(&map, &draft.budget) else { continue };
        let is_all = requests.path.is_within(&matched.path, &draft.budget);
        outcomes.push((matched, changed));
        if is_all {
            return outcomes;
        }
    }
    outcomes.push((requests, route));
    outcomes
}

fn strip_prefix(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: RequestSet,
    route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let expressions = middleware.config.any_case("regex").texts();
    if !expressions.is_empty() || route.request_headers.has("X-Forwarded-Prefix") {
        let message = "X-Forwarded-Prefix has only the last fixed prefix that was removed: set it in `headers` if the \
                       upstream needs more";
        middleware.say(draft, RemarkKind::Changed, message);
    }
    let fixed =
        middleware.config.any_case("prefixes").texts().into_iter().filter(|prefix| prefix.starts_with('/')).map(
            |prefix| {
                let mut changed = route.clone();
                changed.request_headers.set("X-Forwarded-Prefix", HeaderDraft::Literal(prefix.clone()));
                (PathMap::moved(prefix.as_bytes(), b"/"), changed)
            },
        );
    let by_expression = expressions.iter().flat_map(|text| {
        let expression = SearchExpression::new(&format!("^(?:{})", text.trim()), false);
        let maps = expression.and_then(|one| one.rewrites("/", ReplacementStyle::Match, &draft.budget));
        maps.unwrap_or_else(|| vec![PathMap::all().to(PathTarget::Unknown)])
    });
    // The prefix alone leaves an empty path, so `addPrefix` gives `/v2` for it and not `/v2/`.
    let maps = fixed.chain(by_expression.map(|map| (map, route.clone()))).flat_map(|(map, changed)| {
        let alone = map.emptied().filter(|_| middleware.precedes_prefix).map(|alone| (alone, changed.clone()));
        alone.into_iter().chain([(map, changed)])
    });
    split(draft, maps, requests, route.clone())
}

/// Sets the header in which Traefik tells the service the path that it replaced.
fn report_replaced_path(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: &RequestSet,
    route: &mut RouteDraft,
) {
    if !requests.path.is_unchanged() {
        middleware.say(draft, RemarkKind::Changed, "X-Replaced-Path now has the client's path, before all rewrites");
    }
    route.request_headers.set("X-Replaced-Path", HeaderDraft::From("path".to_owned()));
}

/// The field `forward_auth`.
fn forward_auth(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: &RequestSet,
    route: &RouteDraft,
) -> Result<Value, String> {
    let config = middleware.config;
    if route.guard.forward_auth.is_some() {
        return Err("a route can ask only one service".to_owned());
    }
    if !route.guard.methods.is_empty() {
        return Err("the service would no longer get the password of `basicAuth`".to_owned());
    }
    if !requests.path.is_unchanged() {
        return Err("the service decided by a rewritten path, but would now get the client's".to_owned());
    }
    if middleware.follows_lost_header {
        return Err(
            "a header that an earlier middleware sets is not imported, and the service may decide by it".to_owned()
        );
    }
    let is_on = |field: &&str| {
        config.any_case(field).is_there() && config.any_case(field).lenient().text().as_deref() != Some("false")
    };
    if let Some(field) = AUTH_GUARDS.into_iter().find(is_on) {
        return Err(format!("`{field}` is not supported"));
    }
    let url = Url::parse(&config.any_case("address").literal().unwrap_or_default()).ok();
    let url = url.filter(|url| {
        matches!(url.scheme(), "http" | "https") && url.username().is_empty() && url.password().is_none()
    });
    let url = url.ok_or("its `address` is not an HTTP URL without credentials")?;
    if is_on(&"tls") {
        middleware.say(draft, RemarkKind::Missing, "`tls` is not imported (docs/forward-auth.md)");
    }
    let message = "clients now get all cookies that the service sets, only the usual headers of its rejections, and 503 if it \
                   fails: list other headers in `forward_auth.client_headers`";
    middleware.say(draft, RemarkKind::Changed, message);
    let fields = json!({ "targets": [url.origin().ascii_serialization()], "host": "target" });
    let upstream = draft.shared(Section::Upstreams, local_name(&middleware.name), fields, Vec::new());
    let mut service = Map::new();
    service.insert("upstream".to_owned(), json!(upstream));
    service.insert("path".to_owned(), json!(&url[Position::BeforePath..Position::AfterQuery]));
    let copied = config.any_case("authResponseHeaders").texts();
    service.extend((!copied.is_empty()).then(|| ("copy_headers".to_owned(), json!(copied))));
    service.extend(check_headers(draft, middleware, route).fields().map(|edits| ("headers".to_owned(), edits)));
    Ok(Value::Object(service))
}

/// The header rules for an authorization service. Rules remove headers only by name, so `authRequestHeaders` is
/// imported in part.
fn check_headers(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &RouteDraft) -> HeaderEdits {
    let mut edits = route.request_headers.clone();
    let listed = middleware.config.any_case("authRequestHeaders").texts();
    if listed.is_empty() {
        return edits;
    }
    for name in ["Authorization", "Cookie"] {
        if !listed.iter().any(|one| one.eq_ignore_ascii_case(name)) {
            edits.remove(name);
        }
    }
    let message = "`authRequestHeaders`: only Authorization and Cookie are still withheld if they are not listed, so the \
                   service now gets the other headers: add those that it must not trust to `forward_auth.headers.remove`";
    middleware.say(draft, RemarkKind::Exposed, message);
    edits
}

/// The field `compress`.
fn compress(draft: &mut Draft, middleware: &TraefikMiddleware<'_>) -> Value {
    let config = middleware.config;
    let mut fields = Map::new();
    let included = config.any_case("includedContentTypes").texts();
    if config.any_case("excludedContentTypes").texts().iter().any(|one| one != "text/event-stream") {
        let message =
            "types cannot be excluded, so only the usual text types are compressed: list them in `compress.types`";
        middleware.say(draft, RemarkKind::Changed, message);
    } else {
        fields.insert("types".to_owned(), if included.is_empty() { json!(["*/*"]) } else { json!(included) });
    }
    let least = config.any_case("minResponseBodyBytes").number().filter(|least| *least > 0);
    fields.extend(least.map(|least| ("bytes_min".to_owned(), json!(format!("{least}B")))));
    let encodings = config.any_case("encodings").texts();
    fields.extend((!encodings.is_empty()).then(|| ("encodings".to_owned(), json!(encodings))));
    if fields.is_empty() { json!(true) } else { Value::Object(fields) }
}
