//! The parameter `_method`, by which many frameworks let a query or a form replace the request's method.
//!
//! The gateway cannot know whether its upstream does that. So the request is forwarded unchanged, but only if its caller
//! may use both methods. `method_override.rs` has the headers that do the same.

mod scan;

pub use scan::MethodScanner;

use crate::{
    decide::{Access, AccessRequest, Denied, Rules, decide_on},
    identify::{Identity, Presented, ProvenCaller, Unidentified},
    lookup::RouteLookup,
    mcp,
    problem::{ProblemType, Rejection},
};
use http::Method;
use parking_lot::Mutex;
use reasons::Reason;
use resources::{compile::CompiledRoute, route::guards::RouteGuard};

/// The rejection of a request whose `_method` names a method that [`allows`] denies.
#[must_use]
pub fn rejection() -> Rejection {
    Rejection::new(ProblemType::Forbidden, Reason::MethodParameter)
        .telling("the parameter _method names a method that is not permitted here")
}

/// Whether a request that the route `own` has permitted to `identity` may also be run as one with `method`. If another
/// route takes that method, it must permit the caller, and have no guard that `own` lacks.
#[must_use]
pub fn allows(lookup: RouteLookup<'_, '_>, own: &CompiledRoute, identity: Option<&Identity>, method: &Method) -> bool {
    let responds_itself = matches!(own.upstream, Ok(None)) && !own.decides_only();
    if method == lookup.request.method || responds_itself {
        return true;
    }
    // The request's own decision has checked the lease, and used up its proof of possession.
    let unused = Mutex::default();
    let rules = Rules { proofs: Some(&unused), has_lease: true, ..*lookup.rules };
    let presented = Presented::Proven(ProvenCaller { route: own, identity });
    let request = AccessRequest { method, presented, ..*lookup.request };
    let lookup = RouteLookup { rules: &rules, request: &request, now: lookup.now };
    let Ok((index, None)) = lookup.own() else { return false };
    rules.compiled.routes.get(index).is_some_and(|route| {
        own.has_guards_of(route, RouteGuard::OF_CONTENT) && decide_on(lookup, (route, index), None).is_ok()
    })
}

/// Whether a query names any method.
pub(crate) fn is_in(query: &str) -> bool {
    !MethodScanner::of_query().push(query.as_bytes(), true, &|_| false)
}

/// Decides a request whose query names a method, and whose lookup has found `route`.
#[cold]
pub(crate) fn decide<'s>(
    lookup: RouteLookup<'_, 's>,
    route: &'s CompiledRoute,
    unidentified: Option<Unidentified>,
) -> Result<Access<'s>, Box<Denied>> {
    let access = match route.mcp() {
        Some(_) => mcp::decide(lookup, route, unidentified),
        None => decide_on(lookup, (route, route.index), unidentified),
    }?;
    let query = lookup.request.target.query.unwrap_or_default().as_bytes();
    if MethodScanner::of_query().push(query, true, &|method| allows(lookup, route, access.identity.as_ref(), method)) {
        return Ok(access);
    }
    Err(mcp::denied(access.route, access.identity, rejection()))
}
