//! Detects forwarding loops: a route whose upstream leads back to this cluster, directly or through other proxies. Each
//! pass takes connections and memory while the earlier passes wait, so one looping request could take the node down.
//!
//! Loops are detected by `CDN-Loop` (RFC 8586): every forwarded request carries the name of the cluster, once for each
//! pass. Proxies on the way must not remove it. A client that sends the name itself only gets its own requests
//! rejected.

use access::{
    CDN_LOOP,
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, HeaderValue};
use reasons::Reason;

/// Maximum passes of one request through the cluster. Two are legitimate: for example, a public route that leads to an
/// internal route, or a service that propagates the header when it calls another.
const PASSES_MAX: usize = 2;

/// Rejects a request that has passed through this cluster too often.
pub(crate) fn check(headers: &HeaderMap, own: Option<&HeaderValue>) -> Result<(), Rejection> {
    let entries = headers.get_all(CDN_LOOP).iter().flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    // Parameters may follow the name.
    let names = entries.filter_map(|entry| entry.split(|byte| *byte == b';').next());
    if names.filter(|name| own.is_some_and(|own| name.trim_ascii().eq_ignore_ascii_case(own.as_bytes()))).count()
        < PASSES_MAX
    {
        return Ok(());
    }
    let detail = "the upstream of a route leads back to this gateway";
    Err(Rejection::new(ProblemType::LoopDetected, Reason::UpstreamLeadsBack).telling(detail))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_may_pass_the_gateway_at_most_twice() {
        let own = HeaderValue::from_static("quorate-07");
        let passes = |fields: &[&str]| {
            let mut headers = HeaderMap::new();
            for field in fields {
                headers.append(CDN_LOOP, field.replace("OWN", own.to_str().unwrap()).parse().unwrap());
            }
            check(&headers, Some(&own)).is_ok()
        };
        assert!(passes(&[]));
        assert!(passes(&["OWN"]));
        assert!(passes(&["other, quorate, OWN-not, OWN"]));
        assert!(!passes(&["OWN", "OWN"]));
        assert!(!passes(&["a.example; b=\"c\" ,OWN;x=1 ,\tOWN"]));
    }
}
