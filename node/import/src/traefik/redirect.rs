//! The middlewares `redirectScheme` and `redirectRegex`, and `sslRedirect` in `headers`.

use super::middleware::{MiddlewareOutcome, TraefikMiddleware};
use crate::{
    answer::ResponseDraft,
    budget::ImportBudget,
    draft::{Draft, RouteDraft},
    ordered::{PathMap, ReplacementStyle, RequestSet, SearchExpression},
    path,
    remark::RemarkKind,
};
use resources::document::RedirectTarget;

/// Each stands for the request's host while an expression that takes any host is applied. They share no label, so
/// the results differ if any part of the host remains in them.
const STAND_INS: [&str; 2] = ["any.invalid", "some.other.example"];
/// Beginnings of an expression's host that take any host.
const ANY_HOSTS: [&str; 8] = ["[^/]+/", "[^/]*/", "([^/]+)/", "([^/]*)/", "(.*)", "(.+)", ".*", ".+"];
/// Groups that capture exactly the host, if a slash follows.
const HOST_GROUPS: [&str; 2] = ["([^/]+)", "([^/]*)"];
/// Expressions that match every URL as a whole.
const ANY_URLS: [&str; 8] = [".*", ".+", "(.*)", "(.)*", "^.*", "^.*$", "^(.*)", "^(.*)$"];

pub fn to_scheme(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: RequestSet,
    mut route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let text = |field| middleware.config.any_case(field).text().unwrap_or_default();
    let (from, to) = if text("scheme") == "http" { ("https", "http") } else { ("http", "https") };
    let port =
        Some(text("port")).filter(|port| !matches!((to, port.as_str()), (_, "") | ("http", "80") | ("https", "443")));
    let origin = format!("{to}://{{host}}{}", port.map(|port| format!(":{port}")).unwrap_or_default());
    if RedirectTarget::new(&origin).is_err() {
        middleware.close(draft, &mut route, "its `port` is not a number: correct it and import again");
        return vec![(requests, route)];
    }
    if route.replaces_header("X-Forwarded-Proto") {
        let message = "it read the X-Forwarded-Proto of an earlier middleware, but the client's scheme now decides, so \
                       other requests are redirected: behind a proxy, set gateway.trusted_proxies";
        middleware.say(draft, RemarkKind::Changed, message);
    }
    let moved = with_scheme(&requests, from).map(|moved| (moved, redirecting(draft, middleware, &route, origin, None)));
    moved.into_iter().chain(with_scheme(&requests, to).map(|others| (others, route))).collect()
}

/// Translates `sslRedirect` and `sslTemporaryRedirect`, with the statuses of Traefik 2.
pub fn to_https(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: RequestSet,
    route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let Some(plain) = with_scheme(&requests, "http") else { return vec![(requests, route)] };
    let message = "`sslRedirect` redirects HTTP to port 443 as in Traefik 2, but Traefik 3 ignored it: if you ran that, \
                   remove the option and import again. `sslProxyHeaders` and `hostsProxyHeaders` are not read: behind \
                   a proxy that terminates TLS, set gateway.trusted_proxies";
    middleware.say(draft, RemarkKind::Changed, message);
    let status = if middleware.config.any_case("sslTemporaryRedirect").truth() == Some(true) { 307 } else { 301 };
    let answer = Some(ResponseDraft::Redirect { origin: "https://{host}".to_owned(), query: None, status });
    let moved = (plain, RouteDraft { answer, ..route.clone() });
    [moved].into_iter().chain(with_scheme(&requests, "https").map(|others| (others, route))).collect()
}

/// The expression is for the whole URL. With a known host, that is a path like `/https:/example.com/a`, and can be
/// rewritten like one.
pub fn by_expression(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    requests: RequestSet,
    mut route: RouteDraft,
) -> Vec<MiddlewareOutcome> {
    let text = |field| middleware.config.any_case(field).text().unwrap_or_default();
    let replacement = text("replacement");
    let (url, query) =
        replacement.split_once('?').map_or((replacement.as_str(), None), |(url, query)| (url, Some(query)));
    let expression = text("regex").replace("\\/", "/");
    if expression.strip_prefix("^/").is_some_and(|rest| !rest.starts_with(['?', '*', '{']) && !rest.contains('|')) {
        let message = "its expression matched no request, because Traefik applies it to the whole URL: to redirect a \
                       path, add a route with `redirect`";
        middleware.say(draft, RemarkKind::Changed, message);
        return vec![(requests, route)];
    }
    // Traefik does not redirect a URL to itself, and a route would.
    let leaves_host =
        !requests.host.is_empty() && !requests.host.starts_with('*') && !url.contains(&format!("//{}", requests.host));
    let is_fixed = ANY_URLS.contains(&expression.as_str()) && leaves_host && url.contains("://") && !url.contains('$');
    let Some(moved) =
        moved(if is_fixed { "^https?://.*" } else { &expression }, url, &requests, &draft.budget).filter(|_| {
            query.is_none_or(|query| !query.contains('$') && RedirectTarget::new(&format!("/?{query}")).is_ok())
        })
    else {
        let message = "this redirect is not imported, and kept requests from the service: add a route with `redirect`";
        middleware.close(draft, &mut route, message);
        return vec![(requests, route)];
    };
    let message =
        "redirectRegex: the expression no longer sees the port or the query string, and the redirect keeps the query";
    draft.remark_once(draft.remark(RemarkKind::Changed, middleware.config.line(), message));
    let is_all = moved.iter().any(|(some, _)| requests.is_within(some, &draft.budget));
    let mut outcomes = Vec::new();
    for (some, origin) in moved {
        outcomes.push((some, redirecting(draft, middleware, &route, origin, query.map(str::to_owned))));
    }
    outcomes.extend((!is_all).then_some((requests, route)));
    outcomes
}

/// The requests that are redirected, each with its origin. `None` if they cannot be described.
fn moved(
    expression: &str,
    url: &str,
    requests: &RequestSet,
    budget: &ImportBudget,
) -> Option<Vec<(RequestSet, String)>> {
    let [one, other] = STAND_INS.map(|stand_in| moved_with(stand_in, expression, url, requests, budget));
    one.filter(|one| other.as_ref() == Some(one))
}

fn moved_with(
    stand_in: &str,
    expression: &str,
    url: &str,
    requests: &RequestSet,
    budget: &ImportBudget,
) -> Option<Vec<(RequestSet, String)>> {
    let (scheme, rest) =
        expression.trim_start_matches('^').split_once("://").filter(|_| !expression.contains("\\?"))?;
    // In a host, a dot before a letter is meant literally.
    let (authority, tail) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let literal = authority.replace("\\.", ".");
    let dotted = |(place, part): (usize, &str)| match place {
        0 => part.to_owned(),
        _ if part.starts_with(char::is_alphanumeric) => format!("\\.{part}"),
        _ => format!(".{part}"),
    };
    let authority: String = if authority.contains('\\') {
        authority.to_owned()
    } else {
        authority.split('.').enumerate().map(dotted).collect()
    };
    let mut requests = requests.clone();
    let host = match requests.host.as_str() {
        own if !own.is_empty() && !own.starts_with('*') => own.to_owned(),
        _ if ANY_HOSTS.iter().any(|any| rest.starts_with(any)) => stand_in.to_owned(),
        _ if !literal.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte)) => return None,
        own if !own.is_empty() && !path::is_within(&literal, own) => return Some(Vec::new()),
        _ => {
            requests.host.clone_from(&literal);
            literal
        }
    };
    let after_group = HOST_GROUPS.iter().find_map(|group| rest.strip_prefix(group));
    let (after_scheme, url) = match after_group.filter(|after| after.starts_with('/') && !scheme.contains('(')) {
        Some(after) => {
            let url = url.replace("${1}", &host).replace("$1/", &format!("{host}/"));
            (format!("({}){after}", regex_syntax::escape(&host)), url)
        }
        None => (format!("{authority}{tail}"), url.to_owned()),
    };
    let is_absolute = !url.starts_with('/');
    let replacement = if is_absolute { format!("/{}", url.replacen("://", ":/", 1)) } else { url };
    let expression = SearchExpression::new(&format!("^/{scheme}:/{after_scheme}"), false)?;
    let maps = expression.rewrites(&replacement, ReplacementStyle::Match, budget)?;
    let of_scheme = |scheme: &str| -> Option<Vec<(RequestSet, String)>> {
        let whole = requests.with(requests.path.prefixed(&format!("/{scheme}:/{host}")));
        let all = maps.iter().filter_map(|map| whole.then(map, budget));
        all.map(|some| if is_absolute { without_origin(&some, stand_in, budget) } else { Some((some, String::new())) })
            .collect()
    };
    if let Some(scheme) = requests.scheme {
        return of_scheme(scheme);
    }
    let (plain, secure) = (of_scheme("http")?, of_scheme("https")?);
    if plain == secure {
        return Some(plain);
    }
    let each = |all: Vec<(RequestSet, String)>, scheme| {
        all.into_iter().filter_map(move |(some, origin)| Some((with_scheme(&some, scheme)?, origin)))
    };
    Some(each(plain, "http").chain(each(secure, "https")).collect())
}

/// Splits a target like `/https:/example.com/a` into its path and its origin.
fn without_origin(requests: &RequestSet, stand_in: &str, budget: &ImportBudget) -> Option<(RequestSet, String)> {
    let template = requests.path.template()?;
    let mut segments = template.split('/').skip(1);
    let (scheme, host) = (segments.next()?, segments.next()?);
    let origin = format!("{scheme}//{}", host.replace(stand_in, "{host}"));
    RedirectTarget::new(&origin).ok().filter(|_| !origin.contains("{*"))?;
    let rest = requests.then(&PathMap::moved(format!("/{scheme}/{host}").as_bytes(), b""), budget)?;
    Some((rest, origin))
}

fn with_scheme(requests: &RequestSet, scheme: &'static str) -> Option<RequestSet> {
    let mut some = requests.clone();
    (*some.scheme.get_or_insert(scheme) == scheme).then_some(some)
}

fn redirecting(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    route: &RouteDraft,
    origin: String,
    query: Option<String>,
) -> RouteDraft {
    let (status, old) =
        if middleware.config.any_case("permanent").truth() == Some(true) { (308, 301) } else { (307, 302) };
    let message = format!("GET is now redirected with {status} like other methods, not with {old}");
    draft.remark_once(draft.remark(RemarkKind::Changed, middleware.config.line(), message));
    RouteDraft { answer: Some(ResponseDraft::Redirect { origin, query, status }), ..route.clone() }
}
