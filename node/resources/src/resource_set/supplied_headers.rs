//! Finds options that read a client's header although the route supplies a header of that name. They run before the route
//! does so, and the client chooses the value that they see. That is an error for a limit, a cost or a condition.

use super::{Finding, Findings, ResourceSet, finding};
use crate::{
    ResourceKind,
    document::{
        Balance, HeaderAction, HeaderChanges, Per, RequestVariable, Resource, Route, Upstream, UpstreamProtocol,
    },
    header_pattern::is_spelling,
    route::RouteIntent,
};
use costs::Quantity;
use http::{HeaderName, Method};
use machine::{Name, resource::Kind};

/// The headers that the gateway sets, besides `X-Quorate-*`. `X-Forwarded-Host`, `-Proto` and `-Prefix` are left out: a
/// proxy can be trusted for them, and a resource file does not say whether there is one.
const OF_GATEWAY: [&str; 4] = ["host", "x-forwarded-for", "x-request-id", "traceparent"];

impl ResourceSet {
    pub(super) fn check_supplied_headers(&self, findings: &mut Findings) {
        for (name, route) in self.routes() {
            let about = |field: &str, other: Option<(Kind, &Name)>, message: String| {
                let other = other.map(|(kind, name)| (ResourceKind::Document(kind), name.clone()));
                Finding { other, ..finding(Kind::Route, name, field, message) }
            };
            let rules = &route.request_rules();
            for (field, limit_name) in super::limit::named_by(route).filter(|(field, _)| !field.starts_with("usage")) {
                let Some(Ok(Resource::Limit(limit))) = self.documents.get(&(Kind::Limit, limit_name.clone())) else {
                    continue;
                };
                for problem in limit.per.iter().filter_map(|per| by_client(per, route, rules)) {
                    let message = format!(
                        "the limit {limit_name:?} counts by {problem}, so a client can choose its bucket: count by \
                         consumer, key, claim:NAME, forward_auth:NAME or ip"
                    );
                    let found = about(&field, Some((Kind::Limit, limit_name)), message);
                    findings.unless_intended(route, RouteIntent::ClientHeader, found);
                }
            }
            for (upstream, field, rules) in balanced(route) {
                if let Some(Upstream { balance: Balance::Hash(per), .. }) = self.upstream(upstream)
                    && let Some(problem) = by_client(per, route, &route.rules_to(upstream, rules))
                {
                    let message = format!(
                        "the upstream {upstream:?} is balanced by {problem}: hash by consumer, key, claim:NAME or ip"
                    );
                    findings.warnings.push(about(field, Some((Kind::Upstream, upstream)), message));
                }
            }
            for (upstream, _) in route.destination.parts().into_iter().filter(|_| masks_calls(route)) {
                if self.upstream(upstream).is_some_and(|upstream| upstream.protocol == UpstreamProtocol::Http2) {
                    let message = format!(
                        "masks cannot read gRPC messages, so gRPC calls to the HTTP/2 upstream {upstream:?} fail on this \
                         route: give them a route without `fields` and `find`"
                    );
                    findings.warnings.push(about("mask", Some((Kind::Upstream, upstream)), message));
                }
            }
            for (field, message) in own_options(route) {
                match field {
                    "cost" | "match" => {
                        findings.unless_intended(route, RouteIntent::ClientHeader, about(field, None, message))
                    }
                    _ => {
                        let cause = route.origins.upstream_rules.first().map(|(name, _)| (Kind::Upstream, name));
                        findings.warnings.push(about(field, cause, message));
                    }
                }
            }
        }
        self.check_proxy_headers(findings);
    }

    pub(super) fn upstream(&self, name: &Name) -> Option<&Upstream> {
        match self.documents.get(&(Kind::Upstream, name.clone()))? {
            Ok(Resource::Upstream(upstream)) => Some(upstream),
            _ => None,
        }
    }
}

/// Whether [`can_warn`] holds for any route.
pub(super) fn is_read(upstream: &Upstream) -> bool {
    upstream.protocol == UpstreamProtocol::Http2 || matches!(upstream.balance, Balance::Hash(Per::Header(_)))
}

/// Whether a setting of the upstream can cause a warning about a route that uses it.
pub(super) fn can_warn(upstream: &Upstream, route: &Route) -> bool {
    (upstream.protocol == UpstreamProtocol::Http2 && masks_calls(route))
        || matches!(&upstream.balance, Balance::Hash(per) if balanced(route).any(|(.., rules)| by_client(per, route, rules).is_some()))
}

/// The upstreams whose targets are chosen by a request, each with its field and the rules that change its headers.
fn balanced(route: &Route) -> impl Iterator<Item = (&Name, &'static str, &HeaderChanges)> {
    let own = route.destination.parts().into_iter().map(|(upstream, _)| (upstream, "", &route.headers.request));
    own.chain(route.forward_auth.iter().map(|service| (&service.upstream, "forward_auth.upstream", &service.headers)))
}

/// Whether the route masks bodies and takes the method of gRPC calls.
fn masks_calls(route: &Route) -> bool {
    (route.methods.is_empty() || route.methods.contains(&Method::POST))
        && route.mask.iter().any(|mask| !mask.rule.fields.is_empty() || !mask.rule.find.is_empty())
}

/// The findings about the route's own options, each with its field.
fn own_options(route: &Route) -> Vec<(&'static str, String)> {
    let rules = &route.request_rules();
    let mut warnings = Vec::new();
    if let Some(problem) = route.split_by.as_ref().and_then(|by| by_client(&by.0, route, rules)) {
        let message = format!("the split is chosen by {problem}: split by consumer, key, claim:NAME or ip");
        warnings.push(("split_by", message));
    }
    for quantity in route.cost.told().iter().flat_map(|cost| cost.reserve.quantities()) {
        let Quantity::Header(header) = quantity else { continue };
        let problem = supplied(header, route, rules);
        warnings.extend(problem.map(|problem| ("cost", format!("`reserve` reads {problem}: reserve a fixed amount"))));
    }
    // It is usual to test a header and then replace it with a fixed value, or to return the client's own value.
    let is_vouched = |header: &&HeaderName| {
        route.forward_auth.as_ref().is_some_and(|service| service.supplies(header))
            || rules.0.iter().any(|(listed, action)| is_spelling(listed.as_str(), header) && names_caller(action))
    };
    for header in route.conditions.iter().flat_map(|conditions| conditions.headers()).filter(is_vouched) {
        let message = |problem| format!("the condition tests {problem}: let a policy or the upstream decide");
        warnings.extend(supplied(header, route, rules).map(|problem| ("match", message(problem))));
    }
    let read = route.headers.response.0.iter().flat_map(|(_, action)| action.variables());
    let read = read.filter_map(|one| if let RequestVariable::Header(header) = one { Some(header) } else { None });
    for header in read.filter(is_vouched) {
        let message = |problem| format!("a response rule reads {problem}: let the upstream return the header");
        warnings.extend(supplied(header, route, rules).map(|problem| ("headers.response", message(problem))));
    }
    warnings
}

fn names_caller(action: &HeaderAction) -> bool {
    action.variables().any(RequestVariable::is_of_caller)
}

fn by_client(per: &Per, route: &Route, rules: &HeaderChanges) -> Option<String> {
    if let Per::Header(header) = per { supplied(header, route, rules) } else { None }
}

/// Whether the gateway writes this header, or one that differs only in its punctuation.
fn is_of_gateway(header: &HeaderName) -> bool {
    let name = header.as_str().replace(|letter: char| letter.is_ascii_punctuation(), "-");
    name.starts_with("x-quorate-") || OF_GATEWAY.contains(&name.as_str())
}

/// Describes a header that is read before the route or the gateway supplies it. `None` if neither does.
fn supplied(header: &HeaderName, route: &Route, rules: &HeaderChanges) -> Option<String> {
    // Requests without the header are alike with or without a fixed default.
    let replaces =
        |action: &HeaderAction| matches!(action, HeaderAction::Set(_)) || action.variables().next().is_some();
    let source = if rules.0.iter().any(|(listed, action)| is_spelling(listed.as_str(), header) && replaces(action)) {
        "a header rule"
    } else if route.forward_auth.as_ref().is_some_and(|service| service.supplies(header)) {
        "`copy_headers`"
    } else if is_of_gateway(header) {
        "the gateway"
    } else {
        return None;
    };
    Some(format!("the header {header:?} as the client sent it, not as {source} supplies it"))
}
