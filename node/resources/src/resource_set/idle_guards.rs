//! Finds options of a route that are valid but do not do what they appear to: a later stage undoes them, or they are in
//! another product's notation. Those that protect are errors. `wildcards.rs` covers the `*` outside paths.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{HeaderAction, HeaderChanges, LimitHeaders, RequestVariable, Route, RuleValue, Upstream},
    header_pattern::{covers, is_spelling, removes},
    kind::consumer::misspelt_environment,
    route::RouteIntent,
};
use http::{HeaderName, header};
use machine::{Name, resource::Kind};

/// The request headers that the gateway has always set when the rules run.
const ALWAYS_SET: [&str; 4] = ["via", "x-forwarded-for", "x-forwarded-host", "x-forwarded-proto"];
/// Maximum pairs of a copied and a removed header that one plan compares: enough for 10,000 routes with 8 and 64.
const PAIRS_MAX: usize = 8 * 1024 * 1024;

impl ResourceSet {
    /// Warns about the headers that a route supplies, and that a setting of its upstream removes or replaces.
    pub(super) fn check_undone_headers(&self, findings: &mut Findings) {
        let mut pairs: usize = 0;
        for (name, route) in self.routes() {
            for (upstream_name, rules, copied) in receivers(route) {
                let Some(upstream) = self.upstream(upstream_name) else { continue };
                let mut warn = |message: String| {
                    let other = Some((ResourceKind::Document(Kind::Upstream), upstream_name.clone()));
                    findings.warnings.push(Finding { other, ..finding(Kind::Route, name, "", message) });
                };
                if let Some(header) = replaced_by_credentials(upstream, rules, copied) {
                    warn(format!(
                        "the `credentials` of the upstream {upstream_name:?} replace the {header} that this route \
                         supplies: leave out one of the two"
                    ));
                }
                pairs = pairs.saturating_add(copied.len() * upstream.remove_headers.len());
                let is_removed = |header: &&HeaderName| {
                    // A pattern spares a header that is copied by its full name.
                    let is_pattern = header.as_str().ends_with('*');
                    let mut all = upstream.remove_headers.iter();
                    all.any(|listed| listed == *header || (is_pattern && covers(listed.as_str(), header)))
                };
                if pairs <= PAIRS_MAX
                    && let Some(header) = copied.iter().find(is_removed)
                {
                    warn(format!(
                        "`remove_headers` of the upstream {upstream_name:?} removes the {header} that `copy_headers` \
                         supplies: take it out of one of the two lists"
                    ));
                }
            }
        }
    }
}

/// Whether [`may_undo`] holds for any route.
pub(super) fn changes_headers(upstream: &Upstream) -> bool {
    upstream.credentials.is_some() || !upstream.remove_headers.is_empty()
}

/// Whether [`ResourceSet::check_undone_headers`] may warn about this upstream and a route that uses it.
pub(super) fn may_undo(upstream: &Upstream, route: &Route) -> bool {
    changes_headers(upstream)
        && receivers(route).any(|(_, rules, copied)| {
            (!copied.is_empty() && !upstream.remove_headers.is_empty())
                || replaced_by_credentials(upstream, rules, copied).is_some()
        })
}

/// The upstreams that a route waits for, each with the rules and the `copy_headers` that supply its headers.
fn receivers(route: &Route) -> impl Iterator<Item = (&Name, &HeaderChanges, &[HeaderName])> {
    let none: &[HeaderName] = &[];
    let copied = route.forward_auth.as_ref().map_or(none, |service| service.copy_headers.as_slice());
    let own = route.destination.parts().into_iter().map(move |(name, _)| (name, &route.headers.request, copied));
    own.chain(route.forward_auth.iter().map(move |service| (&service.upstream, &service.headers, none)))
}

/// The header of the upstream's `credentials`, if it is also set, or copied and not read by a rule.
fn replaced_by_credentials(upstream: &Upstream, rules: &HeaderChanges, copied: &[HeaderName]) -> Option<HeaderName> {
    let own = upstream.credentials.as_ref()?.header();
    let is_set = rules.0.iter().any(|(name, action)| action.value().is_some() && is_spelling(name.as_str(), &own));
    let is_lost = is_set || copied.iter().any(|name| is_spelling(name.as_str(), &own) && !reads(rules, name));
    is_lost.then_some(own)
}

/// Whether a rule takes its value from a header that this name or pattern stands for.
fn reads(rules: &HeaderChanges, listed: &HeaderName) -> bool {
    let mut variables = rules.0.iter().flat_map(|(_, action)| action.variables());
    variables.any(|one| matches!(one, RequestVariable::Header(read) if covers(listed.as_str(), read)))
}

pub(super) fn check(name: &Name, route: &Route, findings: &mut Findings) {
    check_protections(name, route, findings);
    let mut warn = |field: &str, message: String| findings.warning(Kind::Route, name, field, message);
    super::option_needs::check(route, &mut warn);
    check_response_rules(route, &mut warn);
    for (field, rules) in request_rules(route) {
        for (rule, message) in idle_rules(route, rules, field == "headers.request") {
            warn(&format!("{field}.{rule}"), message);
        }
    }
    for (upstream, rules) in &route.origins.upstream_rules {
        for (rule, message) in idle_rules(route, rules, route.forwards_to(upstream)) {
            let message = format!("`request_headers.{rule}` of the upstream {upstream:?}: {message}");
            let other = Some((ResourceKind::Document(Kind::Upstream), upstream.clone()));
            findings.warnings.push(Finding { other, ..finding(Kind::Route, name, "", message) });
        }
    }
}

fn check_protections(name: &Name, route: &Route, findings: &mut Findings) {
    let mut reject = |intent, field: &str, message: String| {
        findings.unless_intended(route, intent, finding(Kind::Route, name, field, message));
    };
    for (index, path) in route.paths.iter().enumerate() {
        if let Some(segment) = path.mistaken_segment() {
            let message =
                format!("{segment:?} matches only itself: write {{name}} for one segment, {{*name}} for the rest");
            reject(RouteIntent::Literal, &format!("paths[{index}]"), message);
        }
    }
    for (field, message) in route.conditions.iter().flat_map(|conditions| conditions.path_mistakes(&route.paths)) {
        reject(RouteIntent::Literal, &field, message);
    }
    if let Some(method) = route.methods.iter().find(|method| matches!(method.as_str(), "ALL" | "ANY")) {
        let message = format!("{method} matches only a method of this name: leave out `methods` to match all");
        reject(RouteIntent::Literal, "methods", message);
    }
    for (field, rules) in request_rules(route) {
        for (header, action) in &rules.0 {
            let rule = match action {
                HeaderAction::Set(_) | HeaderAction::Remove => continue,
                HeaderAction::SetIfAbsent(_) => "set_if_absent",
                HeaderAction::Append(_) => "append",
            };
            if action.variables().any(RequestVariable::is_of_caller) {
                let message = format!("the client's own {header} stays, so it can pose as another caller: use `set`");
                reject(RouteIntent::ClientHeader, &format!("{field}.{rule}"), message);
            }
        }
    }
    if let crate::document::Destination::Respond(fixed) = &route.destination {
        for (header, _) in fixed.headers.iter().filter(|(_, it)| it.to_str().is_ok_and(RuleValue::names_secret)) {
            let message = format!("a response cannot read a secret, so {header} would have only its name: remove it");
            reject(RouteIntent::Literal, "respond.headers", message);
        }
    }
    let of_responses = [("headers.response", &route.headers.response), ("headers.always", &route.headers.always)];
    for (field, rules) in request_rules(route).chain(of_responses) {
        for (header, action) in &rules.0 {
            let Some(value @ RuleValue::Secret(_)) = action.value() else { continue };
            let message =
                format!("a rule cannot read a secret, so {header} is not sent: use the upstream's `credentials`");
            let offer = value.marked_literal().map(|_| RouteIntent::Literal.offer()).unwrap_or_default();
            findings.unprotected(Kind::Route, name, field, message + &offer);
        }
    }
    for (attribute, message) in route.attributes.keys().filter_map(|it| Some((it, misspelt_environment(it)?))) {
        findings.unprotected(Kind::Route, name, &format!("attributes.{attribute}"), message);
    }
    if route.conditions.as_ref().is_some_and(|it| it.read_claims()) && !route.authenticate.takes_tokens() {
        let message = "a claim never has a value, because the route takes no token: add token to `authenticate`";
        findings.unprotected(Kind::Route, name, "match", message.to_owned());
    }
}

/// The rules for the headers of the route's requests, each with its field.
fn request_rules(route: &Route) -> impl Iterator<Item = (&'static str, &HeaderChanges)> {
    let of_service = route.forward_auth.iter().map(|service| ("forward_auth.headers", &service.headers));
    of_service.chain([("headers.request", &route.headers.request)])
}

/// The request rules that undo something or never apply, each as its kind and a message.
fn idle_rules(route: &Route, rules: &HeaderChanges, follows_service: bool) -> Vec<(&'static str, String)> {
    let mut found = Vec::new();
    for (header, action) in &rules.0 {
        if matches!(action, HeaderAction::SetIfAbsent(_)) && ALWAYS_SET.contains(&header.as_str()) {
            let message = format!("the gateway sets {header} before the rules run, so it is never absent: use `set`");
            found.push(("set_if_absent", message));
        }
    }
    for copied in route.forward_auth.iter().filter(|_| follows_service).flat_map(|service| &service.copy_headers) {
        // A pattern spares a header that is copied by its full name.
        let is_pattern = copied.as_str().ends_with('*');
        let is_removed = rules.0.iter().any(|(listed, action)| {
            *action == HeaderAction::Remove && (listed == copied || (is_pattern && removes(listed.as_str(), copied)))
        });
        if is_removed && !reads(&route.headers.request, copied) {
            let message = format!(
                "this removes the {copied} that `copy_headers` supplies: leave it out, because `copy_headers` already \
                 removes the client's copy"
            );
            found.push(("remove", message));
        }
    }
    found
}

fn check_response_rules(route: &Route, warn: &mut impl FnMut(&str, String)) {
    let rules = &route.headers.response;
    let allows_credentials =
        route.cors.as_ref().is_some_and(|cors| cors.credentials || cors.credentials_for_any_origin);
    let has_sunset = route.deprecated.as_ref().is_some_and(|deprecated| deprecated.sunset.is_some());
    let has_limits = route.charged_limits().next().is_some();
    let has_older = route.limit_headers.contains(&LimitHeaders::Plain);
    let written_later = [
        (has_older, HeaderName::from_static("x-ratelimit-limit"), "limit_headers"),
        (has_older, HeaderName::from_static("x-ratelimit-remaining"), "limit_headers"),
        (has_older, HeaderName::from_static("x-ratelimit-reset"), "limit_headers"),
        (has_limits, HeaderName::from_static("ratelimit"), "limits"),
        (has_limits, HeaderName::from_static("ratelimit-policy"), "limits"),
        (route.cors.is_some(), header::ACCESS_CONTROL_ALLOW_ORIGIN, "cors"),
        (route.cors.is_some(), header::ACCESS_CONTROL_EXPOSE_HEADERS, "cors"),
        (route.deprecated.is_some(), HeaderName::from_static("deprecation"), "deprecated"),
        (allows_credentials, header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "cors"),
        (has_sunset, HeaderName::from_static("sunset"), "deprecated"),
    ];
    for (_, header, option) in written_later.iter().filter(|(is_written, ..)| *is_written) {
        let message = || {
            format!(
                "the gateway writes {header} for `{option}` after rules and masks have run: leave out one of the two"
            )
        };
        if rules.0.iter().any(|(listed, _)| listed == header) || rules.removes(header) {
            warn("headers.response", format!("{}, or use `headers.always`", message()));
        }
        if route.mask.iter().flat_map(|mask| &mask.rule.headers).any(|listed| covers(listed, header)) {
            warn("mask", message());
        }
    }
    for (header, _) in rules.0.iter().filter(|(_, action)| action.value().is_some()) {
        let option = match header.as_str() {
            "ratelimit-policy" => continue,
            older if older.starts_with("ratelimit-") && has_limits => "limits",
            "sunset" if route.deprecated.is_some() && !has_sunset => "deprecated",
            _ => continue,
        };
        let message =
            format!("the gateway removes {header} for `{option}` after rules have run: leave out one of the two");
        warn("headers.response", message);
    }
    let removes_date = |(listed, action): &(HeaderName, HeaderAction)| {
        *action == HeaderAction::Remove && covers(listed.as_str(), &header::DATE)
    };
    for (field, rules) in [("headers.response.remove", rules), ("headers.always.remove", &route.headers.always)] {
        if rules.0.iter().any(removes_date) {
            warn(field, "the gateway adds date to a response that has none: leave it out".to_owned());
        }
    }
}
