//! Keeps decisions and proxied requests apart: `decide_only` routes are served on the decisions listener only, and no
//! other route is served there.

use super::facts::AdmissionFacts;
use access::{
    Denied, RouteLookup,
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, HeaderName, Method};
use reasons::Reason;
use resources::{compile::CompiledRoute, header_pattern};
use std::num::NonZeroU32;
use strict_http::claims;

/// To its client, a route of another listener does not exist.
pub(super) const OTHER_LISTENER: Rejection = Rejection::new(ProblemType::NoRoute, Reason::OtherListener);

/// The message that asked about a request. All other facts are those of the original request.
#[derive(Clone, Copy, Default)]
pub(crate) struct DecisionQuestion {
    /// Whether an admission has a JSON body.
    pub(crate) wants_json: bool,
    /// Whether the message's own method is `HEAD`.
    pub(crate) is_head: bool,
    /// The cost that the application has named, in place of the route's.
    pub(crate) cost: Option<NonZeroU32>,
}

/// Whether a route is served on the request's listener.
#[inline]
pub(super) fn is_served(route: &CompiledRoute, facts: &AdmissionFacts) -> bool {
    route.decides_only() == facts.asked.is_some()
}

/// Whether a rejection comes from routes that the request's listener does not serve.
#[cold]
pub(super) fn is_of_other_listener(denied: &Denied, facts: &AdmissionFacts, lookup: RouteLookup<'_, '_>) -> bool {
    let compiled = lookup.rules.compiled;
    let is_other = |index: usize| compiled.routes.get(index).is_some_and(|route| !is_served(route, facts));
    match (denied.rejection.problem, denied.route) {
        // Without a lease, the route may have moved to this listener.
        (ProblemType::Isolated, _) => false,
        (_, Some(index)) => is_other(index),
        (ProblemType::MethodNotAllowed, None) => denied.rejection.allowed_methods().split(", ").all(|method| {
            let found = |method: Method| lookup.with_method(&method);
            method.parse().ok().and_then(found).is_some_and(is_other)
        }),
        (_, None) => false,
    }
}

/// Rejects a decision whose limits count by a header that is repeated or has a second spelling. The gateway forwards
/// only the value that it counted, but a proxy forwards all of them.
pub(super) fn check_counted(counted: &[HeaderName], headers: &HeaderMap) -> Result<(), Rejection> {
    for name in counted {
        let is_list = matches!(name.as_str(), "cookie" | "cdn-loop") || claims::is_of_proxies(name);
        let is_respelled = |other: &HeaderName| other != name && header_pattern::is_spelling(name.as_str(), other);
        if (!is_list && headers.get_all(name).iter().nth(1).is_some()) || headers.keys().any(is_respelled) {
            let detail = format!("the header {name} is ambiguous: send it once, under exactly this name");
            return Err(Rejection::new(ProblemType::BadRequest, Reason::AmbiguousMatch).telling(detail));
        }
    }
    Ok(())
}
