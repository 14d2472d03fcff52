//! A token that is offered as the WebSocket subprotocol `bearer.TOKEN`. A web page can set no other header of a
//! handshake, and a token in the URL would reach logs.

use http::{HeaderMap, HeaderValue, header};
use reasons::Reason;
use resources::{compile::CompiledRoute, document::Method};

const PREFIX: &[u8] = b"bearer.";

/// The token that an upgrade request offers.
pub(super) fn token(headers: &HeaderMap) -> Result<&str, Reason> {
    let mut tokens = offered(headers).filter_map(|one| one.strip_prefix(PREFIX));
    let token = tokens
        .next()
        .filter(|token| !token.is_empty() && headers.contains_key(header::UPGRADE))
        .ok_or(Reason::NoCredential)?;
    if tokens.next().is_some() {
        Err(Reason::SeveralCredentials)
    } else {
        str::from_utf8(token).map_err(|_| Reason::NoCredential)
    }
}

/// Removes tokens from the subprotocols of an upgrade request, if its route accepts tokens. With `keeps_token`, the
/// upstream gets the token in `Authorization`, as for any other request.
pub fn remove_subprotocol_token(headers: &mut HeaderMap, route: &CompiledRoute, keeps_token: bool) {
    let mut methods = route.authenticate.methods().iter().flat_map(Method::each);
    if !methods.any(|method| matches!(method, Method::Token(_))) || !offers_token(headers) {
        return;
    }
    let kept = token(headers).ok().filter(|_| keeps_token);
    if let Some(Ok(mut value)) = kept.map(|token| HeaderValue::try_from(format!("Bearer {token}"))) {
        value.set_sensitive(true);
        headers.entry(header::AUTHORIZATION).or_insert(value);
    }
    let others: Vec<&[u8]> = offered(headers).filter(|one| !one.starts_with(PREFIX)).collect();
    match HeaderValue::from_bytes(&others.join(b", ".as_slice())) {
        Ok(others) if !others.is_empty() => headers.insert(header::SEC_WEBSOCKET_PROTOCOL, others),
        _ => headers.remove(header::SEC_WEBSOCKET_PROTOCOL),
    };
}

/// Whether any subprotocol has the form of a token.
pub(super) fn offers_token(headers: &HeaderMap) -> bool {
    offered(headers).any(|one| one.starts_with(PREFIX))
}

fn offered(headers: &HeaderMap) -> impl Iterator<Item = &[u8]> {
    let values = headers.get_all(header::SEC_WEBSOCKET_PROTOCOL).iter();
    values.flat_map(|value| value.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}
