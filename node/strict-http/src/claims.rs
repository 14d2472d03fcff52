//! Request headers that the upstream must not receive from a client: hop-by-hop headers, and headers with which a
//! client could claim another identity, or another request than the one that was authorized. Gateways, CDNs and
//! frameworks each have their own names for these claims. An upstream that trusts such a header would trust every
//! client that sends it. A header that carries its own proof (a signed token) is not a claim.

use http::HeaderName;

/// The senders from which a header is accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AllowedSender {
    /// Neither clients nor proxies: the header is hop-by-hop, or would make the upstream see another request than the
    /// one that was authorized.
    Neither,
    /// This gateway, or a proxy that is trusted for the header: see [`needs_listing`].
    Proxies,
    /// Clients and proxies.
    Both,
}
use AllowedSender::{Both, Neither, Proxies};

/// In alphabetical order. A trailing `*` matches all names with that prefix. A header whose name is spelled with other
/// punctuation is dropped from every sender: many upstreams read `_` and `.` as `-`, and a proxy that sets the header does
/// not remove this second spelling.
///
/// INVARIANT: `deploy/haproxy/haproxy.cfg` drops every header that is marked `Proxies`
/// (`the_haproxy_example_drops_exactly_the_headers_of_proxies`). The configurations for decisions drop those marked
/// `Neither` too (`every_proxy_decides_like_the_gateway`).
///
/// Sources: what nginx, Envoy, Kong, APISIX, Traefik, oauth2-proxy, Authelia, IIS and ASP.NET Core, Next.js, Rack and
/// the CDNs document; what `request-ip`, `ipware`, gin and the usual `getClientIp` of Java look for; RFC 7239 and 9440.
#[rustfmt::skip]
static CLAIMS: &[(&str, AllowedSender)] = &[
    ("ali-cdn-real-ip", Proxies),
    ("cdn-real-ip", Proxies),
    ("cdn-src-ip", Proxies),
    ("cf-access-authenticated-user-email", Proxies),
    ("cf-connecting-ip", Proxies),
    ("cf-connecting-ipv6", Proxies),
    ("cf-pseudo-ipv4", Proxies),
    ("cf-visitor", Proxies),
    ("client-cert", Proxies),
    ("client-cert-chain", Proxies),
    ("client-ip", Proxies),
    ("cloudfront-forwarded-proto", Proxies),
    ("cloudfront-viewer-address", Proxies),
    ("connection", Neither),
    ("content-length", Both),
    ("do-connecting-ip", Proxies),
    ("fastly-client*", Proxies),
    ("fastly-ssl", Proxies),
    ("fly-client-ip", Proxies),
    ("forwarded*", Proxies),
    ("front-end-https", Proxies),
    ("http-client-ip", Proxies),
    ("http-forwarded*", Proxies),
    ("http-x-*", Proxies),
    ("http2-settings", Neither),
    ("incap-client-ip", Proxies),
    ("keep-alive", Neither),
    // Under CGI, `Proxy` becomes `HTTP_PROXY`, which would send the upstream's own requests through the attacker's
    // proxy.
    ("proxy", Neither),
    ("proxy-*", Neither),
    ("remote-addr", Proxies),
    ("remote-email", Proxies),
    ("remote-groups", Proxies),
    ("remote-name", Proxies),
    ("remote-user", Proxies),
    ("script-name", Neither),
    ("ssl-client-*", Proxies),
    ("tailscale-user-*", Proxies),
    ("te", Neither),
    ("transfer-encoding", Neither),
    ("true-client-ip", Proxies),
    ("upgrade", Neither),
    ("wl-proxy-client-ip", Proxies),
    ("x-accel-mapping", Neither),
    ("x-amzn-mtls-*", Proxies),
    ("x-amzn-oidc-identity", Proxies),
    ("x-anonymous-consumer", Proxies),
    ("x-api-key", Both),
    ("x-appengine-*", Proxies),
    ("x-arr-clientcert", Proxies),
    ("x-arr-ssl", Proxies),
    ("x-auth-request-*", Proxies),
    ("x-authenticated-*", Proxies),
    ("x-azure-clientip", Proxies),
    ("x-azure-socketip", Proxies),
    ("x-client-cert*", Proxies),
    ("x-client-dn", Proxies),
    ("x-client-ip", Proxies),
    ("x-client-verify", Proxies),
    ("x-cluster-client-ip", Proxies),
    ("x-consumer-*", Proxies),
    ("x-credential-identifier", Proxies),
    ("x-custom-ip-authorization", Proxies),
    ("x-envoy-*", Proxies),
    ("x-forwarded*", Proxies),
    ("x-goog-authenticated-user-*", Proxies),
    ("x-host", Proxies),
    ("x-http-host-override", Neither),
    ("x-http-method", Neither),
    ("x-http-method-override", Neither),
    ("x-invoke-*", Neither),
    ("x-matched-path", Neither),
    ("x-method-override", Neither),
    ("x-middleware-*", Neither),
    ("x-ms-client-principal*", Proxies),
    ("x-nf-client-connection-ip", Proxies),
    ("x-original-for", Proxies),
    ("x-original-forwarded-for", Proxies),
    ("x-original-host", Proxies),
    ("x-original-method", Neither),
    ("x-original-path", Proxies),
    ("x-original-prefix", Proxies),
    ("x-original-proto", Proxies),
    ("x-original-remote-addr", Proxies),
    ("x-original-uri", Proxies),
    ("x-original-url", Neither),
    ("x-originating-ip", Proxies),
    ("x-override-url", Neither),
    ("x-pomerium-claim-*", Proxies),
    ("x-proxyuser-ip", Proxies),
    ("x-quorate-*", Neither),
    ("x-real-*", Proxies),
    ("x-remote-*", Proxies),
    ("x-request-id", Both),
    ("x-request-uri", Proxies),
    ("x-rewrite-*", Neither),
    ("x-scheme", Proxies),
    ("x-script-name", Neither),
    ("x-sendfile-type", Neither),
    ("x-ssl-*", Proxies),
    ("x-sucuri-clientip", Proxies),
    ("x-tls-client-*", Proxies),
    ("x-url-scheme", Proxies),
    ("x-userinfo", Proxies),
    ("x-vercel-forwarded-for", Proxies),
    ("x-vercel-proxied-for", Proxies),
    ("x-waws-unencoded-url", Neither),
    ("x-webauth-*", Proxies),
];

/// The claims that replace a request's method or URL.
static OVERRIDES: &[&str] = &[
    "script-name",
    "x-http-host-override",
    "x-http-method",
    "x-http-method-override",
    "x-invoke-*",
    "x-matched-path",
    "x-method-override",
    "x-middleware-*",
    "x-original-method",
    "x-original-url",
    "x-override-url",
    "x-rewrite-*",
    "x-script-name",
    "x-waws-unencoded-url",
];

/// The names that a client may not send. A trailing `*` stands for all names with that prefix.
pub fn patterns() -> impl Iterator<Item = &'static str> {
    CLAIMS.iter().filter(|(_, sender)| *sender != Both).map(|(claim, _)| *claim)
}

/// Whether a request header must be dropped. `is_trusted` says whether its sender is trusted for it.
#[inline]
#[must_use]
pub fn is_untrusted_header(name: &HeaderName, is_trusted: bool) -> bool {
    let name = name.as_str();
    let is_respelled = || name.bytes().any(|byte| byte != b'-' && byte.is_ascii_punctuation());
    match claim_of(name.as_bytes()) {
        None => false,
        Some((_, Neither)) => true,
        Some((_, Proxies)) => !is_trusted || is_respelled(),
        Some((claim, Both)) => name != *claim,
    }
}

/// Whether only this gateway, or a trusted proxy in front of it, may set this header.
#[inline]
#[must_use]
pub fn is_of_proxies(name: &HeaderName) -> bool {
    matches!(claim_of(name.as_str().as_bytes()), Some((_, Proxies)))
}

/// Whether a trusted proxy is trusted for this header only if the node's settings list it. Most proxies pass on a client's
/// own value of every header except those for the address and the scheme.
#[inline]
#[must_use]
pub fn needs_listing(name: &HeaderName) -> bool {
    is_of_proxies(name) && !matches!(name.as_str(), "x-forwarded-for" | "x-forwarded-proto")
}

/// Whether an upstream could take this header, in any spelling, for the request's method or URL.
#[inline]
#[must_use]
pub fn is_override(name: &HeaderName) -> bool {
    matches!(claim_of(name.as_str().as_bytes()), Some((claim, Neither)) if OVERRIDES.contains(claim))
}

#[inline]
fn claim_of(name: &[u8]) -> Option<&'static (&'static str, AllowedSender)> {
    let (group, second) = initials(name);
    let group = GROUPS.get(group)?;
    if (group.lengths >> length_bit(name.len())) & (group.seconds >> second) & 1 == 0 {
        return None;
    }
    let claims = CLAIMS.get(group.from..group.to).unwrap_or_default();
    claims.iter().find(|(claim, _)| is_meant(name, claim.as_bytes()))
}

fn is_meant(name: &[u8], claim: &[u8]) -> bool {
    match claim.strip_suffix(b"*") {
        Some(prefix) => name.get(..prefix.len()).is_some_and(|beginning| same(beginning, prefix)),
        None => same(name, claim),
    }
}

/// The claims with the same initial letter. For most names, one lookup in this table is the only cost.
#[derive(Clone, Copy)]
struct ClaimGroup {
    /// A bit for each length that a name of the group can have.
    lengths: u64,
    /// A bit for each letter that can follow the initial.
    seconds: u64,
    from: usize,
    to: usize,
}

static GROUPS: [ClaimGroup; 64] = groups();

/// The group of a name, and the number of its next letter. The group is given by the first letter, or by the first one
/// after `x-`.
///
/// INVARIANT: both are letters in every claim, so other punctuation cannot change them:
/// `every_listed_header_is_recognized_in_every_spelling`.
const fn initials(name: &[u8]) -> (usize, u8) {
    match name {
        [b'x', mark, letter, second, ..] if mark.is_ascii_punctuation() => (32 + (*letter & 31) as usize, *second & 31),
        [letter, second, ..] => ((*letter & 31) as usize, *second & 31),
        _ => (0, 0),
    }
}

const fn length_bit(length: usize) -> u32 {
    if length < 63 { length as u32 } else { 63 }
}

/// Whether `name` equals the hyphenated `plain`. All punctuation counts as a hyphen, as it does under CGI.
#[inline]
fn same(name: &[u8], plain: &[u8]) -> bool {
    let is_alike = |(one, other): (&u8, &u8)| one == other || (*other == b'-' && one.is_ascii_punctuation());
    // Most names that get here are spelled plainly, and a whole comparison is faster.
    name.len() == plain.len() && (name == plain || name.iter().zip(plain).all(is_alike))
}

#[expect(clippy::indexing_slicing, reason = "evaluated when it is compiled")]
const fn groups() -> [ClaimGroup; 64] {
    let mut groups = [ClaimGroup { lengths: 0, seconds: 0, from: 0, to: 0 }; 64];
    let mut at = 0;
    while at < CLAIMS.len() {
        let claim = CLAIMS[at].0.as_bytes();
        let (group, second) = initials(claim);
        let group = &mut groups[group];
        if group.lengths == 0 {
            group.from = at;
        }
        assert!(group.lengths == 0 || group.to == at, "claims that begin alike stand together");
        group.to = at + 1;
        group.seconds |= 1 << second;
        group.lengths |= match claim {
            [prefix @ .., b'*'] => u64::MAX << length_bit(prefix.len()),
            _ => 1 << length_bit(claim.len()),
        };
        at += 1;
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn name(text: &str) -> HeaderName {
        HeaderName::from_bytes(text.as_bytes()).unwrap()
    }

    #[test]
    fn every_listed_header_is_recognized_in_every_spelling() {
        assert!(CLAIMS.is_sorted_by_key(|(claim, _)| claim.trim_end_matches('*')), "in the order of the alphabet");
        for (claim, sender) in CLAIMS {
            let claim = claim.replace('*', "anything");
            let twins =
                "_.~!".chars().flat_map(|mark| [1, 9].map(|count| claim.replacen('-', &mark.to_string(), count)));
            for spelling in twins.chain([claim.clone(), claim.to_uppercase()]) {
                let is_twin = !spelling.eq_ignore_ascii_case(&claim);
                let is_untrusted_header = |is_trusted| is_untrusted_header(&name(&spelling), is_trusted);
                let expected = match sender {
                    Neither => (true, true),
                    Proxies => (true, is_twin),
                    Both => (is_twin, is_twin),
                };
                assert_eq!((is_untrusted_header(false), is_untrusted_header(true)), expected, "{spelling}");
            }
        }
    }

    /// A node may list any of these, and would then pass on the value that a client has forged.
    #[test]
    fn the_haproxy_example_drops_exactly_the_headers_of_proxies() {
        let lines = include_str!("../../../deploy/haproxy/haproxy.cfg").lines();
        let rules = lines.filter_map(|line| line.trim().strip_prefix("http-request del-header '^("));
        let patterns = rules.flat_map(|rule| rule.strip_suffix(")$' -m reg").expect(rule).split('|'));
        let dropped: BTreeSet<String> = patterns.map(str::to_owned).collect();
        let of_proxies = CLAIMS.iter().filter(|(_, sender)| *sender == Proxies);
        let listed: BTreeSet<String> = of_proxies.map(|(claim, _)| claim.replace('*', ".*")).collect();
        let different: Vec<&String> = listed.symmetric_difference(&dropped).collect();
        assert!(different.is_empty(), "in only one of CLAIMS and haproxy.cfg: {different:?}");
    }

    /// nginx cannot drop headers by prefix, so its example names only the common ones.
    #[test]
    fn the_nginx_example_drops_only_headers_of_proxies() {
        let lines = include_str!("../../../deploy/nginx/quorate.conf").lines();
        let rules = lines.filter_map(|line| line.trim().strip_prefix("proxy_set_header "));
        let dropped: Vec<&str> = rules.filter_map(|rule| rule.strip_suffix(" \"\";")).collect();
        assert!(!dropped.is_empty());
        for header in dropped {
            assert!(is_of_proxies(&name(header)), "{header}");
        }
    }

    #[test]
    fn every_override_is_dropped_from_all_senders() {
        for claim in OVERRIDES {
            assert!(CLAIMS.contains(&(*claim, Neither)), "{claim}");
        }
    }

    #[test]
    fn ordinary_headers_pass() {
        for ordinary in [
            "accept",
            "accept-encoding",
            "authorization",
            "cache-control",
            "cf-access-jwt-assertion",
            "client-id",
            "content-length",
            "content-type",
            "cookie",
            "fastly",
            "if-match",
            "origin",
            "range",
            "referer",
            "remote",
            "sec-fetch-mode",
            "user-agent",
            "x",
            "x-api-key",
            "x-api-version",
            "x-client-version",
            "x-correlation-id",
            "x-csrf-token",
            "x-original-filename",
            "x-requested-with",
            "x-request-id",
            "x-tenant",
            "x-user-id",
            "xx-real-ip",
        ] {
            assert!(!is_untrusted_header(&name(ordinary), false), "{ordinary}");
        }
    }

    #[test]
    fn not_even_a_trusted_proxy_may_override_the_method() {
        for header in ["x-http-method", "x-http-method-override", "x-method-override", "x-original-method"] {
            assert!(is_untrusted_header(&name(header), true), "{header}");
        }
    }
}
