//! `balance: hash:cookie:NAME`: keeps a browser on one target.
//!
//! Hashing the application's cookie is not enough. The request that creates a session does not have it yet, and a login
//! changes it, so the next request would go elsewhere. The gateway therefore notes its first choice in a cookie of its own.

use crate::{
    forward::{self, UpstreamPool},
    request::context::RequestContext,
};
use http::{HeaderMap, HeaderValue, header::SET_COOKIE};
use resources::document::{AffinityCookies, Balance, CredentialPlace};

/// Enough to spread clients evenly, and too few to reveal the application's cookie.
const SLOTS: u64 = 1 << 16;
/// Bounds the search for a slot. It misses a target with 1% of the weight once in 30,000 times.
const SLOTS_TRIED_MAX: u64 = 1024;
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
    if let Some(cookie) = cookie(context, cookies, slot) {
        context.personal_headers.get_or_insert_default().append(SET_COOKIE, cookie);
    }
    slot
}

/// Makes a new cookie lead to the target that has responded, where a session may have begun. After a retry or during an
/// outage, that is not the target of `slot`.
#[inline(never)]
pub(crate) fn follow(context: &mut RequestContext, pool: &UpstreamPool, slot: u64) {
    let Balance::Cookie(cookies) = &pool.upstream().balance else { return };
    let responded = context.record.upstream.as_ref();
    let Some(target) = pool.upstream().targets.iter().position(|it| Some(&it.text) == responded) else { return };
    let mut slots = (0..SLOTS_TRIED_MAX).map(|step| slot.wrapping_add(step) % SLOTS);
    let Some(found) = slots.find(|it| pool.prefers(*it, target)).filter(|found| *found != slot) else { return };
    if let Some((chosen, fitting)) = cookie(context, cookies, slot).zip(cookie(context, cookies, found))
        && let Some(headers) = &mut context.personal_headers
    {
        headers.values_mut().filter(|value| **value == chosen).for_each(|value| value.clone_from(&fitting));
    }
}

/// Removes the gateway's cookie, which would give each browser its own entries in the cache.
pub(super) fn remove(pool: &UpstreamPool, headers: &mut HeaderMap) {
    if let Balance::Cookie(cookies) = &pool.upstream().balance {
        CredentialPlace::remove_cookies(&[&cookies.own], headers);
    }
}

fn cookie(context: &RequestContext, cookies: &AffinityCookies, slot: u64) -> Option<HeaderValue> {
    // The application's cookie may be sent from other sites. Browsers allow that only over HTTPS.
    let sites = if context.facts.client_scheme == "https" { "; Secure; SameSite=None" } else { "" };
    format!("{}={slot}; Path=/; Max-Age={MAX_AGE_SECONDS}; HttpOnly{sites}", cookies.own.name()).try_into().ok()
}
