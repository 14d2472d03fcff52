//! The middlewares `rateLimit` and `inFlightReq`.

use super::TraefikMiddleware;
use crate::{
    draft::{Draft, OldCount, RouteDraft},
    limit,
    remark::RemarkKind,
    traefik::{local_name, service::duration},
};
use serde_json::{Map, Value, json};

/// Translates `rateLimit`, which is a token bucket as in Quorate: `average` per `period`, with a capacity of `burst`.
pub fn rate(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &mut RouteDraft) {
    let config = middleware.config;
    let per = subject(draft, middleware, route, "ip");
    let period = duration(&config.any_case("period").text().unwrap_or_else(|| "1s".to_owned()));
    let Some(period) = period.and_then(|period| period.parse::<units::Span>().ok()) else {
        return middleware.close(draft, route, limit::UNREADABLE);
    };
    let period_ms = u64::try_from(period.duration().as_millis()).unwrap_or(u64::MAX).max(1);
    let average = config.any_case("average").number().unwrap_or_default();
    let rate = |unit: u64| {
        average.checked_mul(unit * 1_000).filter(|count| count.is_multiple_of(period_ms)).map(|count| count / period_ms)
    };
    let units = [("s", 1), ("min", 60), ("hour", 3_600), ("day", 86_400)];
    let rate = units.iter().find_map(|(name, length)| Some((rate(*length).filter(|rate| *rate > 0)?, name)));
    let Some((rate, unit)) = rate else {
        // Without an average the middleware limits nothing.
        if config.any_case("average").text().is_some_and(|average| average != "0") {
            middleware.close(draft, route, limit::UNREADABLE);
        }
        return;
    };
    if middleware.follows_retry {
        let message = "it came after `retry` and counted each attempt, but now counts a request once";
        middleware.say(draft, RemarkKind::Changed, message);
    }
    let burst = config.any_case("burst").number().unwrap_or(1).max(1);
    let rule = [("rate".to_owned(), json!(format!("{rate}/{unit}"))), ("burst".to_owned(), json!(burst))]
        .into_iter()
        .collect();
    put(draft, middleware, route, rule, &per, !config.any_case("redis").is_there());
}

/// Translates `inFlightReq`, which counts by host unless it names another source.
pub fn in_flight(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &mut RouteDraft) {
    // Without an amount, Traefik rejects every request.
    let Some(rule) = middleware.config.any_case("amount").number().and_then(limit::in_flight) else {
        return middleware.close(draft, route, limit::UNREADABLE_IN_FLIGHT);
    };
    let per = subject(draft, middleware, route, "route");
    put(draft, middleware, route, rule, &per, true);
}

/// The `per` for a `sourceCriterion`. The request's host becomes `route`.
fn subject(draft: &mut Draft, middleware: &TraefikMiddleware<'_>, route: &RouteDraft, default: &str) -> String {
    let criterion = middleware.config.any_case("sourceCriterion");
    let per = match criterion.any_case("requestHeaderName").literal().filter(|header| !header.is_empty()) {
        // Traefik has put the client's address there.
        Some(header) if header.eq_ignore_ascii_case("X-Real-IP") && !middleware.follows_real_ip => "ip".to_owned(),
        Some(header) => match route.copied_header(&header).filter(|_| !route.request_headers.has(&header)) {
            Some(copied) => format!("forward_auth:{copied}"),
            None => format!("header:{header}"),
        },
        None if criterion.any_case("requestHost").truth() == Some(true) => "route".to_owned(),
        None if criterion.any_case("ipStrategy").is_set() => "ip".to_owned(),
        None => default.to_owned(),
    };
    let is_of_login = middleware.precedes_login && per.eq_ignore_ascii_case("header:authorization");
    let is_replaced = per.strip_prefix("header:").is_some_and(|name| route.replaces_header(name));
    if is_of_login && is_replaced {
        draft.report_removed_credential(route, &per, "key");
    }
    draft.credential_subject(route, &per, is_replaced).or(is_of_login.then_some("key")).map_or(per, str::to_owned)
}

/// Adds a limit to the route. Without Redis, each router of each Traefik instance counts separately.
fn put(
    draft: &mut Draft,
    middleware: &TraefikMiddleware<'_>,
    route: &mut RouteDraft,
    rule: Map<String, Value>,
    per: &str,
    is_local: bool,
) {
    let name = local_name(&middleware.name);
    let counter = format!("{:?} {name}", is_local.then_some(&route.name));
    let name = if is_local { format!("{}-{name}", route.name) } else { name.to_owned() };
    let limit = limit::put(draft, &counter, &name, rule, per, is_local);
    if per == "route" {
        let label = format!("middleware {}: it counted by `requestHost`", middleware.name);
        draft.counts_by_route(&limit, OldCount::EachHost, draft.remark(RemarkKind::Changed, middleware.line, label));
    }
    // Traefik replaces a client's X-Forwarded-* before any middleware runs.
    draft.report_replaced_key(route, &limit, |name| name.starts_with("x-forwarded-") || route.replaces_header(name));
    if route.guard.forward_auth.is_some() && !per.starts_with("forward_auth:") {
        let (kind, consequence) = match per {
            "ip" => (RemarkKind::Changed, "valid callers at the same address can get 429: raise the limit"),
            _ => (RemarkKind::Exposed, "a stranger can use it up for valid callers: set `per: ip`"),
        };
        let type_name = if middleware.kind == "ratelimit" { "rateLimit" } else { "inFlightReq" };
        let message = format!(
            "{type_name} came after `forwardAuth`, but now also counts the requests that the service refuses, so \
             {consequence}"
        );
        middleware.say(draft, kind, &message);
    }
    if !route.limits.contains(&limit) {
        if !route.limits.is_empty() && !per.starts_with("forward_auth:") {
            let message = "the requests that it rejects no longer count against the router's earlier limits";
            middleware.say(draft, RemarkKind::Changed, message);
        }
        route.limits.push(limit);
    }
}
