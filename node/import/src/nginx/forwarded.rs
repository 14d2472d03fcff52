//! Recognizes a `map` that passes on a load balancer's `X-Forwarded-*` header, and otherwise describes the request
//! itself. The gateway does the same for its trusted proxies, so the map needs no routes.

use super::{BlockScope, syntax::Directive};

/// Maximum entries of such a map. Real ones have two or three.
const ENTRIES_MAX: usize = 8;

/// A header that describes the client's request.
#[derive(Clone, Copy, Debug)]
pub struct ForwardedHeader {
    name: &'static str,
    /// nginx's variable for the received header.
    received: &'static str,
    /// nginx's variables for the request itself.
    own: &'static [&'static str],
    /// The variable of a header rule, if the gateway does not send the header by itself.
    pub variable: Option<&'static str>,
    pub remark: &'static str,
}

const OF_TRUSTED: &str = "a received value now counts only if it comes from a trusted proxy: list your load balancers in \
                          gateway.trusted_proxies";

const HEADERS: [ForwardedHeader; 3] = [
    ForwardedHeader {
        name: "X-Forwarded-Proto",
        received: "$http_x_forwarded_proto",
        own: &["$scheme"],
        variable: None,
        remark: OF_TRUSTED,
    },
    ForwardedHeader {
        name: "X-Forwarded-Host",
        received: "$http_x_forwarded_host",
        own: &["$host", "$http_host"],
        variable: None,
        remark: "a received value now counts only if a proxy is trusted for it: list your load balancers in \
                 gateway.trusted_proxies, and the header in gateway.trusted_headers",
    },
    ForwardedHeader {
        name: "X-Forwarded-Port",
        received: "$http_x_forwarded_port",
        own: &["$server_port"],
        variable: Some("port"),
        remark: "a received value is no longer passed on: the upstream gets the port in Host, or else 80 or 443",
    },
];

/// Which header a `proxy_set_header` sets, if its value comes from such a map.
pub fn of_map(scope: &BlockScope<'_>, header: &Directive) -> Option<ForwardedHeader> {
    let known = HEADERS.into_iter().find(|one| one.name.eq_ignore_ascii_case(header.word(0)))?;
    let map = scope.map_of(header.word(1))?;
    let is_faithful = |entry: &Directive| {
        let value = entry.word(0);
        value == known.received || known.own.contains(&value) || (value == entry.name && value != "default")
    };
    let is_mapped = scope.variables.expand(header.word(1)).as_deref() == Some(header.word(1));
    let entries = map.inside();
    (is_mapped && map.word(0) == known.received && entries.len() <= ENTRIES_MAX && entries.iter().all(is_faithful))
        .then_some(known)
}
