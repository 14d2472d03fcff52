//! Header handling while proxying: hop-by-hop headers are dropped, headers that a client may not set are removed, and
//! headers that the upstream may rely on are added. This file has the names and the rules for both directions. Each
//! direction, and the list of untrusted headers, has its own file.

mod keys;
mod origin;
mod own;
mod to_client;
mod to_upstream;
pub(crate) mod trace;
mod trailers;

pub(crate) use keys::{remove_accepted, remove_keys};
pub(crate) use origin::{client_address, drop_unlisted, kept_request_id, named_client};
pub(crate) use own::OwnFields;
pub(crate) use to_client::{
    add_key_expiry_header, add_ours, clean_answer, is_required_by, may_name_caller, may_pass, pass_fields,
};
pub(crate) use to_upstream::{ForwardedRequest, add_subject, count_hop, for_upstream, frame_body, join_cookies};
pub(crate) use trace::{SpanPlace, Trace, hex_id, trace};
pub(crate) use trailers::clean_trailers;

use http::{HeaderMap, HeaderName, HeaderValue, header};
use resources::header_pattern;
use smallvec::SmallVec;
use strict_http::claims;
use strict_http::http1::is_named;

/// Set by the gateway for the upstream.
pub(crate) const CONSUMER: HeaderName = HeaderName::from_static("x-quorate-consumer");
/// Set instead if the caller is a token's subject and not a consumer.
pub(crate) const SUBJECT: HeaderName = HeaderName::from_static("x-quorate-subject");
/// When the secret of the caller's key expires, if that is soon.
const KEY_EXPIRES: HeaderName = HeaderName::from_static("x-quorate-key-expires");
/// On every response.
pub(crate) const NODE: HeaderName = HeaderName::from_static("x-quorate-node");
/// On every request and response.
pub(crate) const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");
/// A header in which a key may be presented.
pub(crate) const API_KEY: HeaderName = HeaderName::from_static("x-api-key");
pub(crate) const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
pub(crate) const FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
pub(crate) const FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
pub(crate) const FORWARDED_PREFIX: HeaderName = HeaderName::from_static("x-forwarded-prefix");

/// Marks a value that differs in every message as never indexed. HTTP/2 keeps recurring values in a small table, and
/// this value would only evict them.
fn unique(value: HeaderValue) -> HeaderValue {
    let mut value = value;
    value.set_sensitive(true);
    value
}

/// Names of headers to remove. Nearly always there are few or none.
type Names = SmallVec<HeaderName, 8>;

/// Whether a header is hop-by-hop. The name may be in any case.
fn is_hop_by_hop(name: &[u8]) -> bool {
    is_named(name, b"connection")
        || is_named(name, b"keep-alive")
        || is_named(name, b"proxy-connection")
        || is_named(name, b"proxy-authenticate")
        || is_named(name, b"proxy-authorization")
        || is_named(name, b"te")
        || is_named(name, b"transfer-encoding")
        || is_named(name, b"upgrade")
        || is_named(name, b"http2-settings")
}

/// The headers that `Connection` lists, except those that are always dropped or always kept.
pub(crate) fn named_by_connection(headers: &HeaderMap) -> Names {
    let mut names = Names::new();
    for value in headers.get_all(header::CONNECTION) {
        for option in items(value) {
            if !is_hop_by_hop(option)
                && let Ok(name) = HeaderName::from_bytes(option)
                && !is_kept(&name)
            {
                names.push(name);
            }
        }
    }
    names
}

/// Whether a header is kept even if `Connection` lists it. This covers loop detection (RFC 8586), framing, routing and
/// credentials. It also covers what a trusted proxy reports about its client, because that client may have written the
/// `Connection` that the proxy passes on.
fn is_kept(name: &HeaderName) -> bool {
    matches!(
        name.as_str(),
        "host" | "content-length" | "content-type" | "content-encoding" | "authorization" | "cookie" | "cdn-loop"
    ) || claims::is_of_proxies(name)
}

/// The request headers that a route supplies, removes or checks. A client must not send them as trailers either.
#[derive(Clone, Default)]
pub(crate) struct ProtectedHeaders {
    /// Names and patterns.
    pub(crate) listed: Vec<HeaderName>,
    pub(crate) rules: resources::document::HeaderChanges,
    /// The description against which requests are validated.
    pub(crate) described: Option<std::sync::Arc<resources::compile::CompiledSchema>>,
}

impl ProtectedHeaders {
    /// Adds the headers that the conditions of any route on a request's path test. `tested` lists them as `Vary` does.
    pub(crate) fn with_tested(mut self, tested: &HeaderValue) -> Self {
        self.listed.extend(items(tested).filter_map(|name| HeaderName::from_bytes(name).ok()));
        self
    }

    pub(crate) fn remove_from(&self, trailers: &mut HeaderMap) {
        remove_listed(trailers, &self.listed);
        remove_where(trailers, |name| self.rules.replaces(name));
        if let Some(resources::compile::RequestRules::Api(api)) = self.described.as_ref().map(|one| &one.rules) {
            remove_where(trailers, |name| api.checks_header(name.as_str()));
        }
    }
}

/// Removes the headers that a list stands for, in every spelling and by its patterns: see [`header_pattern`].
pub(crate) fn remove_listed(headers: &mut HeaderMap, list: &[HeaderName]) {
    if !list.is_empty() {
        remove_where(headers, |name| list.iter().any(|listed| header_pattern::covers(listed.as_str(), name)));
    }
}

/// Removes the other spellings of these headers, which an upstream may take for them.
pub(crate) fn remove_respelled(headers: &mut HeaderMap, names: &[HeaderName]) {
    remove_where(headers, |name| {
        names.iter().any(|listed| header_pattern::is_spelling(listed.as_str(), name)) && !names.contains(name)
    });
}

/// Makes sure that the upstream gets these headers as they were counted: by their first value, and even if `Connection`
/// lists them. A client could otherwise be counted as one tenant and served as another.
pub(crate) fn keep_counted(headers: &mut HeaderMap, counted: &[HeaderName]) {
    for name in counted {
        // The lines of these are parts of one value.
        let is_list = matches!(name.as_str(), "cookie" | "cdn-loop") || claims::is_of_proxies(name);
        let mut values = headers.get_all(name).iter();
        if let (Some(first), Some(_), false) = (values.next(), values.next(), is_list) {
            let first = first.clone();
            headers.insert(name, first);
        }
    }
    let is_counted = |option: &[u8]| {
        counted.iter().any(|name| option.eq_ignore_ascii_case(name.as_str().as_bytes())) && !is_hop_by_hop(option)
    };
    let options = || headers.get_all(header::CONNECTION).into_iter().flat_map(items);
    if options().any(is_counted) {
        let others = Vec::from_iter(options().filter(|option| !is_counted(option))).join(&b',');
        if let Ok(others) = HeaderValue::from_bytes(&others) {
            headers.insert(header::CONNECTION, others);
        }
    }
}

/// The scheme that a trusted proxy reports. Behind a chain of proxies it is `https` only if every entry says so, because
/// the client may have written the first one.
pub(crate) fn reported_scheme(headers: &HeaderMap) -> Option<&'static str> {
    let mut said = headers.get_all(FORWARDED_PROTO).into_iter().flat_map(items).peekable();
    said.peek()?;
    Some(if said.all(|one| is_named(one, b"https") || is_named(one, b"wss")) { "https" } else { "http" })
}

/// The items of a comma-separated list.
#[inline]
fn items(list: &HeaderValue) -> impl Iterator<Item = &[u8]> {
    list.as_bytes().split(|byte| *byte == b',').map(<[u8]>::trim_ascii)
}

/// Removes the headers whose names pass a test.
pub(crate) fn remove_where(headers: &mut HeaderMap, is_unwanted: impl Fn(&HeaderName) -> bool) {
    let found = headers.keys().filter(|name| is_unwanted(name)).cloned().collect();
    remove(headers, &found);
}

fn remove(headers: &mut HeaderMap, names: &Names) {
    for name in names {
        headers.remove(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) fn map(fields: &[(&str, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in fields {
            headers.append(HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap());
        }
        headers
    }
}
