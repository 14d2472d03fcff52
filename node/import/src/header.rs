//! Headers that other gateways set on requests and responses.

use crate::{
    draft::{HeaderDraft, RouteDraft},
    secret,
};

/// Why a header with a secret is not set.
pub const SECRET: &str = "the value looks like a secret and is not copied: store it with `quoratectl secrets set`, and \
                          reference it in the upstream's `credentials`";

/// Why a header for which [`is_for_connections`] holds is not set.
pub const OF_CONNECTIONS: &str = "not set, because the gateway handles WebSockets and keep-alive itself";

/// Whether a header only asks for a WebSocket or a lasting connection, which need no rule.
pub fn is_for_connections(name: &str, value: &str) -> bool {
    matches!(
        (name.to_ascii_lowercase().as_str(), value.to_ascii_lowercase().as_str()),
        ("connection", "upgrade" | "keep-alive") | ("upgrade", "websocket" | "$http_upgrade")
    )
}

/// Whether a header describes the body of one response, so that `forward_auth.client_headers` cannot pass it on.
pub fn describes_body(name: &str) -> bool {
    let names = ["content-type", "content-encoding", "content-length", "content-range", "etag", "cache-control"];
    names.iter().any(|one| one.eq_ignore_ascii_case(name))
}

/// The field `host` of an upstream that always gets this `Host`. `None` if the text is not a host with an optional port.
pub fn fixed_host(text: &str) -> Option<serde_json::Value> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    (is_plain && text.parse::<http::uri::Authority>().is_ok()).then(|| serde_json::json!({ "fixed": text }))
}

/// Checks that a resource file can set a header to this value. `is_variable` means that the value is computed per
/// request.
///
/// # Errors
/// The reason why it cannot. The message never contains the value.
pub fn to_set(name: &str, value: &str, is_variable: bool) -> Result<(), &'static str> {
    if is_variable {
        return Err("variables in header values are not supported, so the header is not set: use a fixed value, or a \
                    built-in header (docs/http.md)");
    }
    if secret::is_in_header(name, value) {
        return Err(SECRET);
    }
    Ok(())
}

/// Sends the client's address in `X-Real-IP`, as Kong and APISIX do on every route.
pub fn send_real_ip(route: &mut RouteDraft) {
    route.request_headers.set("X-Real-IP", HeaderDraft::From("ip".to_owned()));
}

/// Builds a header's value. `next` splits a text at its first variable: into the text before it, its name in Quorate
/// (`None` if there is no equivalent), and the text after it.
///
/// # Errors
/// The reason why the header cannot be set. The message never contains the value.
pub fn with_variables(
    name: &str,
    value: &str,
    next: impl Fn(&str) -> Option<(&str, Option<String>, &str)>,
) -> Result<HeaderDraft, &'static str> {
    let escaped = |text: &str| text.replace('{', "{{").replace('}', "}}");
    let (mut template, mut literal, mut variables, mut rest) = (String::new(), String::new(), Vec::new(), value);
    while let Some((before, variable, after)) = next(rest) {
        let variable = variable.ok_or("a variable has no equivalent, so the header is not set: see docs/headers.md")?;
        template.extend([escaped(before), format!("{{{variable}}}")]);
        literal.push_str(before);
        variables.push(variable);
        rest = after;
    }
    literal.push_str(rest);
    // `Bearer ` before a variable is no secret.
    if variables.is_empty() || literal.trim().len() > "negotiate".len() {
        to_set(name, &literal, false)?;
    }
    Ok(match variables.as_slice() {
        [] => HeaderDraft::Literal(literal),
        [only] if literal.is_empty() => HeaderDraft::From(only.clone()),
        _ => HeaderDraft::Template(template + &escaped(rest)),
    })
}
