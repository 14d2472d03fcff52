//! Keys and tokens in the query, and tokens in cookies. The gateway removes them once the caller is identified.

use super::{CredentialLocation, CredentialRef, Identity, Presented, Unidentified, api_key::CREDENTIAL_BYTES_MAX};
use crate::decide::AccessRequest;
use http::{HeaderValue, header};
use reasons::Reason;
use resources::{
    compile::CompiledRoute,
    document::{CredentialPlace, Method},
};

/// Identifies the caller by the credential in a place. `identify` gets the request with that credential as its text.
pub(super) fn identify<'r>(
    place: &'r CredentialPlace,
    route: &CompiledRoute,
    request: &AccessRequest<'_>,
    identify: impl FnOnce(&AccessRequest<'_>) -> Result<Identity, Unidentified>,
) -> Result<(Identity, CredentialLocation<'r>), Unidentified> {
    let Presented::Headers(_) = request.presented else { return Ok((identify(request)?, CredentialLocation::Nowhere)) };
    let text = read(place, request)?;
    if matches!(place, CredentialPlace::Cookie(_)) && !may_use_cookie(route, request) {
        return Err(Reason::CrossSiteCookie.into());
    }
    let identity = identify(&AccessRequest { presented: Presented::Text(&text), ..*request })?;
    Ok((identity, CredentialLocation::Outside(place)))
}

/// Rejects a key that is too long to be hashed.
pub(super) const fn check_key_length(request: &AccessRequest<'_>) -> Result<(), Reason> {
    match request.presented {
        Presented::Text(text) if text.len() > CREDENTIAL_BYTES_MAX => Err(Reason::UnknownKey),
        _ => Ok(()),
    }
}

fn read(place: &CredentialPlace, request: &AccessRequest<'_>) -> Result<String, Reason> {
    match place.values(request.target.query, request.headers).as_slice() {
        [value] if !value.is_empty() => Ok(String::from_utf8_lossy(value).into_owned()),
        [] | [_] => Err(Reason::NoCredential),
        _ => Err(Reason::SeveralCredentials),
    }
}

/// Browsers add cookies to the forms and WebSockets of every site, and only `Origin` tells which site it was.
fn may_use_cookie(route: &CompiledRoute, request: &AccessRequest<'_>) -> bool {
    if request.method.is_safe() && !request.headers.contains_key(header::UPGRADE) {
        return true;
    }
    let mut origins = request.headers.get_all(header::ORIGIN).iter();
    let (Some(origin), None) = (origins.next(), origins.next()) else { return false };
    let (scheme, authority) = (request.scheme, request.target.authority.to_str().unwrap_or_default());
    let authority = authority.strip_suffix(if scheme == "https" { ":443" } else { ":80" }).unwrap_or(authority);
    origin.as_bytes().eq_ignore_ascii_case(format!("{scheme}://{authority}").as_bytes())
        || route.cors.as_ref().is_some_and(|cors| cors.trusts(origin))
}

impl AccessRequest<'_> {
    /// The credential in a place, as the value of a header that begins with `prefix`.
    #[must_use]
    pub fn as_header(&self, place: &CredentialPlace, prefix: &str) -> Option<HeaderValue> {
        let mut value = HeaderValue::try_from(format!("{prefix}{}", read(place, self).ok()?).into_bytes()).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

impl Identity {
    /// The place of the caller's token, if it was not in a header. `location` is where the credential was found.
    #[must_use]
    pub fn token_place<'r>(
        &self,
        route: &'r CompiledRoute,
        location: CredentialLocation<'r>,
    ) -> Option<&'r CredentialPlace> {
        match (&self.credential, location) {
            (CredentialRef::Token { .. }, CredentialLocation::Outside(place)) => Some(place),
            (CredentialRef::All(_), _) => {
                let pair = route.authenticate.methods().iter().find(|method| self.credential.is_accepted_by(method))?;
                pair.each().iter().find_map(|one| if let Method::TokenAt(_, place) = one { Some(place) } else { None })
            }
            _ => None,
        }
    }
}
