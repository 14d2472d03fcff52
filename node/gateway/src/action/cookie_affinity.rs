//! `balance: hash:cookie:NAME`: keeps a browser on one target.
//!
//! Hashing the application's cookie is not enough. The request that creates a session does not have it yet, and a login
//! changes it, so the next request would go elsewhere. The gateway therefore notes its first choice in a cookie of its own.

use crate::{
    forward::{self, UpstreamPool},
    request::context::RequestContext,
};
use access::target;
use http::{HeaderMap, HeaderValue, header::SET_COOKIE};
use resources::document::{AffinityCookies, Balance, CredentialPlace};

/// Enough to spread clients evenly, and too few to reveal the application's cookie.
const SLOTS: u64 = 1 << 16;
/// Bounds the search for a slot. It misses a target with 1% of the weight once in 30,000 times.
const SLOTS_TRIED_MAX: u64 = 1024;
/// A year, so that the choice outlasts the application's cookie.
const MAX_AGE_SECONDS: u64 = 365 * 86_400;

/// The gateway's cookie for one request.
pub(super) struct AffinityCookie<'r> {
    cookies: &'r AffinityCookies,
    /// The upstream's `cookie_domain`, if the request's host is in it. A browser would reject the cookie otherwise.
    domain: Option<&'r str>,
}

impl<'r> AffinityCookie<'r> {
    pub(super) fn new(cookies: &'r AffinityCookies, pool: &'r UpstreamPool, authority: &HeaderValue) -> Self {
        let has_host = |domain: &&str| {
            let host = authority.to_str().ok().and_then(target::host_of).unwrap_or_default();
            host.strip_suffix(*domain).is_some_and(|start| start.is_empty() || start.ends_with('.'))
        };
        Self { cookies, domain: pool.upstream().cookie_domain.as_deref().filter(has_host) }
    }

    /// The request's affinity. Adds the cookie to the response, unless the client has it.
    #[inline(never)]
    pub(super) fn choose(&self, context: &mut RequestContext, headers: &HeaderMap) -> u64 {
        let values = |cookie: &CredentialPlace| cookie.values(None, headers).into_iter().filter(|it| !it.is_empty());
        let noted = values(&self.cookies.own).filter_map(|slot| str::from_utf8(&slot).ok()?.parse::<u64>().ok());
        context.has_affinity_cookie = true;
        let slot = match noted.min_by_key(|slot| *slot < self.offset()) {
            Some(slot) if slot >= self.offset() => return slot % SLOTS,
            Some(of_host) => of_host,
            // The request id is random, and gives an authorization service and the upstream the same slot.
            None => {
                let named = values(&self.cookies.named).next();
                context.has_affinity_cookie = named.is_some();
                forward::affinity(named.as_deref().unwrap_or(&context.facts.request_id)) % SLOTS
            }
        };
        if let Some(cookie) = self.header(context, slot) {
            context.personal_headers.get_or_insert_default().append(SET_COOKIE, cookie);
        }
        slot
    }

    /// What is added to the slot in a domain's cookie. A browser may also have one for a single host, and sends both.
    const fn offset(&self) -> u64 {
        if self.domain.is_some() { SLOTS } else { 0 }
    }

    fn header(&self, context: &RequestContext, slot: u64) -> Option<HeaderValue> {
        // The application's cookie may be sent from other sites. Browsers allow that only over HTTPS.
        let sites = if context.facts.client_scheme == "https" { "; Secure; SameSite=None" } else { "" };
        let domain = self.domain.map(|domain| format!("; Domain={domain}")).unwrap_or_default();
        let (name, value) = (self.cookies.own.name(), slot + self.offset());
        format!("{name}={value}{domain}; Path=/; Max-Age={MAX_AGE_SECONDS}; HttpOnly{sites}").try_into().ok()
    }
}

/// Makes a new cookie lead to the target that has responded, where a session may have begun. After a retry or during an
/// outage, that is not the target of `slot`.
#[inline(never)]
pub(crate) fn follow(context: &mut RequestContext, pool: &UpstreamPool, authority: &HeaderValue, slot: u64) {
    let Balance::Cookie(cookies) = &pool.upstream().balance else { return };
    let responded = context.record.upstream.as_ref();
    let Some(target) = pool.upstream().targets.iter().position(|it| Some(&it.text) == responded) else { return };
    let mut slots = (0..SLOTS_TRIED_MAX).map(|step| slot.wrapping_add(step) % SLOTS);
    let Some(found) = slots.find(|it| pool.prefers(*it, target)).filter(|found| *found != slot) else { return };
    let cookie = AffinityCookie::new(cookies, pool, authority);
    if let Some((chosen, fitting)) = cookie.header(context, slot).zip(cookie.header(context, found))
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
