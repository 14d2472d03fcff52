//! Whether a request has no credential at all. The methods' own errors cannot tell: half of a pair, or a header with
//! another scheme, is `no-credential` too, and must get 401.

use super::{Presented, subprotocol};
use crate::decide::AccessRequest;
use http::{HeaderMap, HeaderName};
use resources::{compile::CompiledRoute, document::Method};

/// Whether every place that the route's methods read is absent or empty.
#[must_use]
pub fn presents_nothing(route: &CompiledRoute, request: &AccessRequest<'_>) -> bool {
    route.authenticate.methods().iter().flat_map(Method::each).all(|method| match (method, request.presented) {
        (Method::ClientCertificate, _) => request.certificate.is_none(),
        (_, Presented::Headers(headers)) => !is_in(method, route, request.target.query, headers),
        (_, Presented::Nothing | Presented::Several([])) => true,
        (_, Presented::Text(_) | Presented::Id(_) | Presented::Several(_)) => false,
        (_, Presented::Proven(first)) => first.identity.is_none(),
    })
}

fn is_in(method: &Method, route: &CompiledRoute, query: Option<&str>, headers: &HeaderMap) -> bool {
    let has = |name: &HeaderName| headers.get_all(name).iter().any(|value| !value.is_empty());
    match method {
        Method::ApiKey => route.key_headers.iter().any(|place| has(&place.name)),
        Method::Token(_) if subprotocol::offers_token(headers) => true,
        Method::Token(_) | Method::TokenIn(..) | Method::Basic => method.header().is_some_and(|name| has(&name)),
        Method::KeyAt(place) | Method::TokenAt(_, place) => {
            place.values(query, headers).iter().any(|it| !it.is_empty())
        }
        Method::ClientCertificate | Method::All(_) => false,
    }
}
