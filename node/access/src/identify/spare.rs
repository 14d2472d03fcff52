//! Credentials that a request carries beside the one that identified its caller. The upstream's operator could use them,
//! so they are not forwarded. A credential that the gateway does not know may be the upstream's own, and stays.

use super::{basic, teams};
use http::{HeaderMap, HeaderName, HeaderValue, header::AUTHORIZATION};
use machine::Registry;
use resources::{
    compile::{ClaimSource, Compiled, CompiledRoute},
    document::Method,
};

/// Removes the credentials of all of a route's methods, except tokens if `keeps_token` is set. Does nothing on a route
/// that takes one credential. The caller removes the accepted credential, and all keys in Quorate's own format.
#[inline]
pub fn remove_spare_credentials(
    headers: &mut HeaderMap,
    route: &CompiledRoute,
    registry: &Registry,
    compiled: &Compiled,
    keeps_token: bool,
) {
    if route.authenticate.takes_several() {
        remove_credentials_of(headers, route, registry, compiled, keeps_token);
    }
}

/// Like [`remove_spare_credentials`], however many credentials the route takes.
#[inline(never)]
pub fn remove_credentials_of(
    headers: &mut HeaderMap,
    route: &CompiledRoute,
    registry: &Registry,
    compiled: &Compiled,
    keeps_token: bool,
) {
    let accepts_user = |key: &machine::key::Key| compiled.accepts_consumer(route, key.consumer());
    for method in route.authenticate.methods().iter().flat_map(Method::each) {
        match method {
            Method::ApiKey if !registry.keys_by_hash.is_empty() => {
                for place in route.key_headers.iter() {
                    remove_if(headers, &place.name, |value| {
                        place
                            .credential(value.as_bytes())
                            .is_some_and(|key| teams::imported_key(registry, compiled, route, &key).is_some())
                    });
                }
            }
            Method::Token(only) if !keeps_token => remove_if(headers, &AUTHORIZATION, |value| {
                token_in(value).is_some_and(|token| {
                    let may_be_opaque = || {
                        compiled.introspections.iter().any(|one| {
                            matches!(one.source, ClaimSource::Server(_))
                                && compiled.accepts_issuer(route, &one.issuer.settings.name)
                                && only.as_ref().is_none_or(|only| *only == one.issuer.settings.name)
                        })
                    };
                    let issuers = compiled.issuers.iter().map(|issuer| &issuer.settings);
                    tokens::names_issuer(token, issuers.filter(|issuer| compiled.accepts_issuer(route, &issuer.name)))
                        || (may_be_opaque() && tokens::claimed_issuer(token).is_none())
                })
            }),
            Method::TokenIn(_, name) if !keeps_token => drop(headers.remove(name)),
            Method::Basic if basic::named_key(headers, registry).is_some_and(accepts_user) => {
                drop(headers.remove(AUTHORIZATION))
            }
            _ => {}
        }
    }
}

fn token_in(value: &HeaderValue) -> Option<&str> {
    let (scheme, token) = value.to_str().ok()?.split_once(' ')?;
    (scheme.eq_ignore_ascii_case("bearer") || scheme.eq_ignore_ascii_case("dpop")).then(|| token.trim())
}

fn remove_if(headers: &mut HeaderMap, name: &HeaderName, is_credential: impl Fn(&HeaderValue) -> bool) {
    if headers.get_all(name).iter().any(is_credential) {
        headers.remove(name);
    }
}
