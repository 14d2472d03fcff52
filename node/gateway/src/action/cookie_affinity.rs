//! `balance: hash:cookie:NAME`: keeps a browser on one target.
//!
//! Hashing the application's cookie is not enough. The request that creates a session does not have it yet, and a login
//! changes it, so the next request would go elsewhere. The gateway therefore notes its first choice in a cookie of its own.

use crate::{forward, request::context::RequestContext};
use http::{HeaderMap, HeaderValue, header::SET_COOKIE};
use resources::document::{AffinityCookies, CredentialPlace};

/// Enough to spread clients evenly, and too few to reveal the application's cookie.
const SLOTS: u64 = 1 << 16;
/// A year, so that the choice outlasts the application's cookie.
const MAX_AGE_SECONDS: u64 = 365 * 86_400;

/// The request's affinity. Adds the gateway's cookie to the response, unless the client has it.
#[inline(never)]
pub(super) fn choose(context: &mut RequestContext, cookies: &AffinityCookies, headers: &HeaderMap) -> u64 {
    let value = |cookie: &CredentialPlace| cookie.values(None, headers).into_iter().find(|value| !value.is_empty());
    if let Some(slot) = value(&cookies.own).and_then(|slot| str::from_utf8(&slot).ok()?.parse::<u64>().ok()) {
        return slot % SLOTS;
    }
    // The request id is random, and gives an authorization service and the upstream the same slot.
    let slot = forward::affinity(value(&cookies.named).as_deref().unwrap_or(&context.facts.request_id)) % SLOTS;
    // The application's cookie may be sent from other sites. Browsers allow that only over HTTPS.
    let sites = if context.facts.client_scheme == "https" { "; Secure; SameSite=None" } else { "" };
    let cookie = format!("{}={slot}; Path=/; Max-Age={MAX_AGE_SECONDS}; HttpOnly{sites}", cookies.own.name());
    if let Ok(cookie) = HeaderValue::try_from(cookie) {
        context.personal_headers.get_or_insert_default().append(SET_COOKIE, cookie);
    }
    slot
}
