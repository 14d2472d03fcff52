//! Options that take something out of a request as soon as it is authorized: credentials in the query and in cookies, and
//! the client's request id. Later stages get the request without those credentials, so none of them can leak one.

use crate::{
    action::routed::{KeptHeaders, RoutedRequest},
    admission::authorize::AuthorizedRequest,
    forward::headers::{self, REQUEST_ID},
    request::context::RequestContext,
};
use access::{
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::{Uri, request::Parts};
use reasons::Reason;
use resources::document::CredentialPlace;
use smallvec::SmallVec;

/// Like [`RoutedRequest::new`]. `target` keeps the query as it arrived, because conditions of routes may test it.
///
/// # Errors
/// As that function.
#[inline(never)]
pub(super) fn route<'s>(
    context: &mut RequestContext,
    access: AuthorizedRequest<'s>,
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
    let places: Vec<&CredentialPlace> = route.authenticate.places().collect();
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
