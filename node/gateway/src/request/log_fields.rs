//! The host and the headers in the access log. They are copied when a request arrives, because later stages rewrite
//! them. A client chooses their text, so it is scrubbed and bounded.

use super::{context::RequestContext, log_line};
use access::credential_headers;
use http::{HeaderName, HeaderValue, header, request::Parts};
use resources::compile::Compiled;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use units::{credentials, text};

/// Longer values are truncated.
const HOST_BYTES_MAX: usize = 255;
const VALUE_BYTES_MAX: usize = 512;
const REDACTED: &str = "REDACTED";

/// Copies what the access log needs from the head of a request.
#[inline(never)]
pub(crate) fn note(context: &mut RequestContext, parts: &Parts) {
    let fields = &context.connection.worker.shared.settings.access_log_fields;
    if fields.is_empty() {
        return;
    }
    let notes = context.record.notes.get_or_insert_default();
    if fields.host {
        let authority = parts.uri.authority().map(|authority| authority.as_str().as_bytes());
        notes.host = authority.or_else(|| parts.headers.get(header::HOST).map(HeaderValue::as_bytes)).map(lossy);
    }
    let values = |name| parts.headers.get_all(name).iter().map(|value| lossy(value.as_bytes())).collect();
    notes.headers = fields.headers.iter().map(values).collect();
}

/// Appends the fields that [`note`] has copied.
#[inline(never)]
pub(super) fn write(line: &mut Vec<u8>, context: &RequestContext, host: Option<&str>, headers: &[Vec<String>]) {
    let (shared, plan) = (&context.connection.worker.shared, &context.record.snapshot.plan);
    let fields = &shared.settings.access_log_fields;
    if fields.host {
        line.extend_from_slice(br#","host":"#);
        quoted(
            line,
            host.map(|host| host_name(&scrubbed(context, &without_query(host, true)))).as_deref(),
            HOST_BYTES_MAX,
        );
    }
    if headers.is_empty() {
        return;
    }
    plan.credentials_searched.call_once(|| find_credentials(&plan.compiled, &fields.headers, &shared.withheld_headers));
    let mut before = &br#","headers":{""#[..];
    for ((name, values), is_withheld) in fields.headers.iter().zip(headers).zip(&shared.withheld_headers) {
        let shown = |value: &String| match is_withheld.load(Relaxed) || has_scheme(value) {
            true => REDACTED.to_owned(),
            false => scrubbed(context, &without_query(value, *name == header::REFERER)),
        };
        let joined = (!values.is_empty()).then(|| values.iter().map(shown).collect::<Vec<_>>().join(", "));
        // A header's name is an HTTP token, so it needs no escaping.
        line.extend_from_slice(&[before, name.as_str().as_bytes(), br#"":"#].concat());
        quoted(line, joined.as_deref(), VALUE_BYTES_MAX);
        before = br#",""#;
    }
    line.push(b'}');
}

/// Marks the headers in which any route accepts a credential, since a client may send it to another path. A mark stays
/// until the node restarts, because clients keep sending a header after its route has changed.
fn find_credentials(compiled: &Compiled, logged: &[HeaderName], withheld: &[AtomicBool]) {
    fn spelling(name: &HeaderName) -> impl Iterator<Item = u8> {
        name.as_str().bytes().map(|byte| if byte == b'_' { b'-' } else { byte })
    }
    for route in compiled.routes.iter() {
        let of_methods = credential_headers(route);
        for used in of_methods.iter().chain(route.key_headers.iter().map(|place| &place.name)) {
            for (name, is_withheld) in logged.iter().zip(withheld) {
                if spelling(name).eq(spelling(used)) && !is_withheld.swap(true, Relaxed) {
                    tracing::warn!(
                        header = %name,
                        route = %route.name,
                        "a header of access_log_headers carries credentials: its values are logged as REDACTED"
                    );
                }
            }
        }
    }
}

/// Whether a value has the form of `Authorization`, as in a proxy's copy of that header.
fn has_scheme(value: &str) -> bool {
    let scheme = value.split_once(' ').map_or("", |(scheme, _)| scheme);
    ["basic", "bearer", "digest", "dpop", "negotiate", "ntlm"].iter().any(|known| known.eq_ignore_ascii_case(scheme))
}

/// Ends a value at the query or fragment of its first URL, and removes the parameters of a URL's segments.
fn without_query(value: &str, is_url: bool) -> String {
    let is_url = is_url || value.starts_with('/');
    let Some(start) = is_url.then_some(0).or_else(|| value.find("://")) else { return value.to_owned() };
    // The user information goes first: it may contain a semicolon.
    let (before, url) = value.split_at_checked(start).unwrap_or_default();
    let url = match url.starts_with("//") {
        // A reference without a scheme can have user information too.
        true => text::without_url_secrets(&format!(":{url}")).replacen(':', "", 1),
        false => text::without_url_secrets(url),
    };
    let url = url.split(['?', '#']).next().unwrap_or_default();
    // In a text such as a `User-Agent`, a semicolon separates the URL from other words.
    let is_whole = !before.contains(' ');
    format!("{before}{}", if is_whole { log_line::without_parameters(url) } else { url.to_owned() })
}

/// Removes what has the form of a credential, and what the masks of any route find: a `Referer` is another route's path.
fn scrubbed(context: &RequestContext, value: &str) -> String {
    let unescaped = value.contains('%').then(|| log_line::without_escaped_secrets(value)).flatten();
    let value = credentials::redacted(unescaped.as_deref().unwrap_or(value));
    let masks = context.record.snapshot.plan.compiled.unrouted_masks.iter();
    let masks = masks.chain(context.record.route().and_then(|route| route.masks.as_ref()));
    masks.fold(value, |value, masks| log_line::masked(masks, &value).unwrap_or(value))
}

/// The host as routes see it: in lower case, without user information and port.
fn host_name(authority: &str) -> String {
    let host = authority.rsplit('@').next().unwrap_or_default();
    let has_port = |(_, port): &(&str, &str)| port.bytes().all(|byte| byte.is_ascii_digit());
    host.rsplit_once(':').filter(has_port).map_or(host, |(host, _)| host).to_ascii_lowercase()
}

/// Appends a JSON string without control characters and invisible characters, or `null`.
fn quoted(line: &mut Vec<u8>, value: Option<&str>, bytes_max: usize) {
    let cut = value.and_then(|value| (0..=bytes_max.min(value.len())).rev().find_map(|end| value.get(..end)));
    line.extend_from_slice(text::escaped(&serde_json::Value::from(cut).to_string()).as_bytes());
}

fn lossy(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
