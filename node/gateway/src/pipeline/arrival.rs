//! Options that take something out of a request as soon as it is authorized: credentials in the query and in cookies, and
//! the client's request id. Later stages get the request without those credentials, so none of them can leak one.

use crate::{
    action::{credentials, routed::RoutedRequest},
    admission::authorize::AuthorizedRequest,
    forward::headers,
    request::context::RequestContext,
};
use access::{
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::request::Parts;
use reasons::Reason;
use resources::compile::Compiled;
use smallvec::SmallVec;

/// Whether a request needs [`route`].
#[inline]
pub(super) fn has_work(access: &AuthorizedRequest<'_>, compiled: &Compiled, target: &RequestTarget<'_>) -> bool {
    access.state.changes_on_arrival
        || (compiled.table.reads_callers() && !compiled.caller_routes(target.route_host(), &target.path).is_empty())
}

/// Like [`RoutedRequest::new`]. `target` keeps the query as it arrived, because conditions of routes may test it.
///
/// # Errors
/// As that function.
#[inline(never)]
pub(super) fn route<'s>(
    context: &mut RequestContext,
    mut access: AuthorizedRequest<'s>,
    compiled: &'s Compiled,
    target: &RequestTarget<'_>,
    parts: &mut Parts,
) -> Result<RoutedRequest<'s>, Rejection> {
    if let Some(id) = headers::kept_request_id(&parts.headers).filter(|_| access.route.keeps_request_id()) {
        context.facts.request_id = SmallVec::from(id.as_bytes());
    }
    access.arrived = Some(Box::new(parts.headers.clone()));
    let taken = credentials::take(context, &access, compiled, target, parts);
    let taken = taken.ok_or(Rejection::new(ProblemType::BadRequest, Reason::Path))?;
    Ok(RoutedRequest { taken: Some(Box::new(taken)), ..RoutedRequest::new(context, access, target, parts)? })
}
