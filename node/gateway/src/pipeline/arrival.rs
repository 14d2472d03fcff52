//! Options that take something out of a request as soon as it is authorized: credentials in the query and in cookies, and
//! the client's request id. Later stages get the request without those credentials, so none of them can leak one.

use crate::{
    action::routed::{KeptHeaders, RoutedRequest},
    admission::authorize::AuthorizedRequest,
    forward::headers::{self, REQUEST_ID},
    request::context::RequestContext,
};
use access::{
    CredentialLocation,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::{Uri, request::Parts};
use reasons::Reason;
use resources::{compile::Compiled, document::CredentialPlace};
use smallvec::SmallVec;

/// Whether a request needs [`route`].
#[inline]
pub(super) fn has_work(access: &AuthorizedRequest<'_>, compiled: &Compiled, target: &RequestTarget<'_>) -> bool {
    access.state.changes_on_arrival
        || (compiled.table.reads_callers() && !compiled.caller_places(&target.host, &target.path).is_empty())
}

/// Like [`RoutedRequest::new`]. `target` keeps the query as it arrived, because conditions of routes may test it.
///
/// # Errors
/// As that function.
#[inline(never)]
pub(super) fn route<'s>(
    context: &mut RequestContext,
    access: AuthorizedRequest<'s>,
    compiled: &Compiled,
    target: &RequestTarget<'_>,
    parts: &mut Parts,
) -> Result<RoutedRequest<'s>, Rejection> {
    let route = access.route;
    let mut kept = KeptHeaders::default();
    if route.keeps_request_id() {
        kept.request_id = parts.headers.get(REQUEST_ID).cloned();
        if let Some(id) = headers::kept_request_id(&parts.headers) {
            context.facts.request_id = SmallVec::from_slice(id.as_bytes());
        }
    }
    if let Some(place) = access.identity.as_ref().and_then(|caller| caller.token_place(route, access.credential)) {
        kept.token = context.facts.access_request(target, &parts.headers).as_header(place, "Bearer ");
    }
    // Behind any other base route, all groups identify callers alike.
    let base = context.facts.mcp.as_ref().and_then(|mcp| compiled.route_named(&mcp.base_name));
    if let Some(base) = base.filter(|base| base.authenticate.is_open()) {
        let groups = compiled.table.tool_groups(&target.host, &target.path, base.index);
        let others =
            groups.filter(|(index, _)| *index != route.index).filter_map(|(index, _)| compiled.routes.get(index));
        kept.other_groups = others.filter(|group| !group.authenticate.is_open()).cloned().collect();
    }
    let accepted = if let CredentialLocation::Outside(place) = access.credential { Some(place) } else { None };
    let of_groups = || kept.other_groups.iter().flat_map(|group| group.authenticate.places());
    let value = |place| context.facts.access_request(target, &parts.headers).as_header(place, "");
    kept.outside = of_groups().chain(accepted).filter_map(value).collect();
    let mut places = compiled.caller_places(&target.host, &target.path);
    places.extend(route.authenticate.places());
    places.extend(of_groups());
    remove_parameters(&places, &mut parts.uri).ok_or(Rejection::new(ProblemType::BadRequest, Reason::Path))?;
    let mut routed = RoutedRequest::new(context, access, target, parts)?;
    CredentialPlace::remove_cookies(&places, &mut parts.headers);
    routed.kept = Some(Box::new(kept));
    Ok(routed)
}

fn remove_parameters(places: &[&CredentialPlace], uri: &mut Uri) -> Option<()> {
    let Some(query) = uri.query() else { return Some(()) };
    let target = match CredentialPlace::query_without(places, query) {
        Some(rest) if rest == query => return Some(()),
        Some(rest) => format!("{}?{rest}", uri.path()),
        None => uri.path().to_owned(),
    };
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.parse().ok()?);
    *uri = Uri::from_parts(parts).ok()?;
    Some(())
}
