//! Takes the client address and the request id from the headers of trusted proxies, and drops what else they claim.

use super::{FORWARDED_FOR, Names, REQUEST_ID, remove};
use crate::options::trusted_headers::TrustedHeaders;
use access::credential::without_secrets;
use http::{HeaderMap, HeaderValue};
use smallvec::SmallVec;
use std::net::IpAddr;
use strict_http::claims;

/// Maximum length of a request id that is kept.
const REQUEST_ID_BYTES_MAX: usize = 128;
/// Maximum addresses of `X-Forwarded-For` that are checked.
const HOPS_MAX: usize = 32;

/// Removes the headers of proxies for which a trusted proxy is not trusted, before any stage reads them. Returns whether the
/// request had any header of proxies.
#[inline]
pub(crate) fn drop_unlisted(headers: &mut HeaderMap, trusted: &TrustedHeaders) -> bool {
    if !headers.keys().any(claims::is_of_proxies) {
        return false;
    }
    let unlisted: Names = headers.keys().filter(|name| trusted.drops(name)).cloned().collect();
    remove(headers, &unlisted);
    true
}

/// The client's address: the last address in the chain that is not a trusted proxy.
pub(crate) fn client_address(headers: &HeaderMap, peer: IpAddr, is_trusted: impl Fn(IpAddr) -> bool) -> IpAddr {
    if !is_trusted(peer) {
        return peer;
    }
    named_client(headers, is_trusted).unwrap_or(peer)
}

/// The client that a trusted peer names in `X-Forwarded-For`, if it names one.
#[inline]
pub(crate) fn named_client(headers: &HeaderMap, is_trusted: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let mut client = None;
    let mut hops: SmallVec<IpAddr, 8> = SmallVec::new();
    for value in headers.get_all(FORWARDED_FOR) {
        for hop in value.to_str().unwrap_or_default().split(',') {
            let Some(address) = address(hop.trim()) else {
                // Entries before an unparsable one could be forged.
                hops.clear();
                continue;
            };
            hops.push(address);
        }
    }
    for hop in hops.into_iter().rev().take(HOPS_MAX) {
        client = Some(hop);
        if !is_trusted(hop) {
            break;
        }
    }
    client
}

/// Parses `192.0.2.1`, `2001:db8::1`, `[2001:db8::1]:443` or `192.0.2.1:443`.
fn address(text: &str) -> Option<IpAddr> {
    let address =
        text.parse::<IpAddr>().ok().or_else(|| text.parse::<std::net::SocketAddr>().ok().map(|both| both.ip()));
    address
        .or_else(|| text.strip_prefix('[')?.strip_suffix(']')?.parse().ok())
        .map(|address: IpAddr| address.to_canonical())
}

/// The id that a trusted proxy gave the request, if it is valid. An id that contains an API key is not: ids go to logs,
/// traces and upstreams.
pub(crate) fn kept_request_id(headers: &HeaderMap) -> Option<HeaderValue> {
    let value = headers.get(REQUEST_ID)?;
    let is_fine = (1..=REQUEST_ID_BYTES_MAX).contains(&value.len())
        && value
            .as_bytes()
            .iter()
            .all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b'='));
    let has_no_key = || value.to_str().is_ok_and(|id| without_secrets(id) == id);
    (is_fine && has_no_key()).then(|| value.clone())
}

#[cfg(test)]
mod tests {
    use super::{super::tests::map, *};

    #[test]
    fn the_client_is_the_last_address_that_is_not_a_trusted_proxy() {
        let trusted = |address: IpAddr| address.to_string().starts_with("10.");
        let client = |lines: &[&str], peer: &str| {
            let fields: Vec<(&str, &str)> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
            client_address(&map(&fields), peer.parse().unwrap(), trusted).to_string()
        };
        assert_eq!(client(&["1.1.1.1"], "9.9.9.9"), "9.9.9.9");
        assert_eq!(client(&[], "10.0.0.1"), "10.0.0.1");
        assert_eq!(client(&["6.6.6.6, 1.1.1.1"], "10.0.0.1"), "1.1.1.1");
        assert_eq!(client(&["6.6.6.6, 1.1.1.1, 10.0.0.2"], "10.0.0.1"), "1.1.1.1");
        assert_eq!(client(&["6.6.6.6", "1.1.1.1:4711, 10.0.0.2"], "10.0.0.1"), "1.1.1.1");
        assert_eq!(client(&["[2001:db8::1]:80"], "10.0.0.1"), "2001:db8::1");
        assert_eq!(client(&["6.6.6.6, unknown, 10.0.0.3"], "10.0.0.1"), "10.0.0.3");
        assert_eq!(client(&["6.6.6.6, unknown"], "10.0.0.1"), "10.0.0.1");
    }

    #[test]
    fn request_ids_are_kept_if_they_are_plain() {
        let kept = |text: &str| kept_request_id(&map(&[("x-request-id", text)])).is_some();
        assert!(kept("01J-abc_9.z=") && kept("aqk_7"));
        assert!(!kept("a-qk_ylm3xq7dkcw2ah5e_secret"));
        assert!(!kept("") && !kept("a b") && !kept("a\"b") && !kept(&"a".repeat(129)));
    }
}
