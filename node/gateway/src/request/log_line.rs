//! Formats the access log line of a request. `state/log.rs` writes the lines out.

use crate::{
    request::context::RequestContext,
    state::{log::Lines, meter::decision},
};
use access::{Stage, credential, mcp::McpMessage};
use masking::MaskRules;
use percent_encoding::percent_decode_str;
use std::{borrow::Cow, io::Write, net::IpAddr};

/// Longer paths are truncated in the log.
const PATH_BYTES_MAX: usize = 2048;

/// Appends the line that a route with `log: required` writes before it serves a request.
pub(crate) fn write_admitted(lines: &mut Lines, context: &RequestContext) {
    write_request(lines, context, context.record.decided_us);
    let line = &mut lines.text;
    if let Some(notes) = &context.record.notes {
        super::log_fields::write(line, context, notes.host.as_deref(), &notes.headers);
    }
    opt_outs(line, context);
    line.extend_from_slice(b",\"event\":\"admitted\"}\n");
}

/// Begins a line with what is known before a request is served: its time, its ids, its caller and what it asks for.
#[inline(always)]
fn write_request(lines: &mut Lines, context: &RequestContext, now_us: u64) {
    let Lines { text: line, date, .. } = lines;
    let shared = &context.connection.worker.shared;
    let (at, at_us) = match context.record.decided {
        Some(decided) => (decided, context.record.decided_us),
        None => (shared.clock.presumed_time(), now_us),
    };
    // The line is dated at the start of the request.
    let wall_ms = at.wall.0.saturating_sub(at_us.saturating_sub(context.record.began_us) / 1000);
    let route = context.record.route.and_then(|route| context.record.snapshot.plan.compiled.routes.get(route));

    line.extend_from_slice(br#"{"time":""#);
    date.write(line, wall_ms);
    count(line, r#"","tick":"#, at.tick.0);
    line.extend_from_slice(br#","request_id":""#);
    line.extend_from_slice(&context.facts.request_id);
    line.extend_from_slice(br#"","trace_id":""#);
    line.extend_from_slice(context.facts.trace_parent.id());
    count(line, r#"","node":"#, shared.node);
    lines.write_position();
    let (line, connection) = (&mut lines.text, &context.connection);
    line.extend_from_slice(br#","client":""#);
    if context.facts.client == connection.peer {
        line.extend_from_slice(connection.peer_header.as_bytes());
    } else {
        address(line, context.facts.client);
    }
    line.push(b'"');
    if connection.is_for_decisions {
        word(line, r#","asked_by":"#, connection.peer_header.to_str().ok());
    }
    if let Some(client) = context.connection.tls.as_ref().and_then(|tls| tls.client.as_deref()) {
        text(line, r#","client_certificate":"#, &client.subject);
        word(line, r#","client_certificate_sha256":"#, Some(&hex::encode(client.sha256)));
    }
    word(line, r#","consumer":"#, context.record.consumer.as_ref().map(machine::Name::as_str));
    if let Some(subject) = &context.record.subject {
        text(line, r#","subject":"#, subject);
    }
    match context.record.key.or(context.record.invalid_key) {
        Some(key) => drop(write!(line, r#","key_id":"{key}""#)),
        None => word(line, r#","key_id":"#, None),
    }
    if let Some(is_previous) = context.record.is_previous_secret {
        word(line, r#","key_secret":"#, Some(if is_previous { "previous" } else { "current" }));
    }
    word(line, r#","route":"#, route.map(|route| route.name.as_str()));
    // A method is an HTTP token, so it needs no escaping.
    word(line, r#","method":"#, Some(&credential::without_secrets(context.facts.method.as_str())));
    let path = scrubbed_path(context);
    let cut = (0..=PATH_BYTES_MAX.min(path.len())).rev().find(|end| path.is_char_boundary(*end)).unwrap_or(0);
    text(line, r#","path":"#, path.get(..cut).unwrap_or_default());
    if let Some(facts) = &context.facts.mcp {
        mcp_message(line, context, &facts.message);
    }
}

/// Appends the log line of a request that has ended.
pub(crate) fn write(lines: &mut Lines, context: &RequestContext, now_us: u64) {
    write_request(lines, context, now_us);
    let (line, total_us) = (&mut lines.text, now_us.saturating_sub(context.record.began_us));
    let since = |from: u64, to: u64| if to > 0 { to.saturating_sub(from) } else { 0 };
    count(line, r#","status":"#, u64::from(context.record.status));
    word(line, r#","decision":"#, Some(decision(context.record.is_admitted())));
    word(line, r#","stage":"#, Some(context.record.stage.name()));
    let problem = match context.record.problem {
        Some(problem) => Some(problem.name()),
        None if !context.record.finished => Some("incomplete"),
        None => None,
    };
    word(line, r#","problem":"#, problem);
    word(line, r#","reason":"#, context.record.reason.map(reasons::Reason::code));
    if let Some(reported) = context.record.reported {
        text(line, r#","invalid_request":"#, reported.code());
    }
    if let Some(notes) = &context.record.notes {
        if notes.retries > 0 {
            count(line, r#","attempts":"#, 1 + notes.retries);
        }
        if let Some(policy) = &notes.failed_forbid {
            text(line, r#","failed_forbid":"#, policy.as_str());
        }
        if let Some(found) = &notes.firewall {
            line.extend_from_slice(br#","firewall":"#);
            line.extend_from_slice(found.as_bytes());
        }
        super::log_fields::write(line, context, notes.host.as_deref(), &notes.headers);
    }
    limits(line, context);
    opt_outs(line, context);
    if let Some(call) = &context.record.call
        && let Some(told) = context.record.limits().and_then(|limits| limits.told.as_deref())
    {
        costs(line, call.used(told));
    }
    match &context.record.upstream {
        Some(upstream) => text(line, r#","upstream":"#, upstream),
        None => word(line, r#","upstream":"#, None),
    }
    if let Some(cached) = context.record.cached {
        word(line, r#","cache":"#, Some(cached.name()));
    }
    count(line, r#","duration_us":{"decide":"#, since(context.record.began_us, context.record.decided_us));
    count(line, r#","waited":"#, context.record.limited.waited_us);
    count(line, r#","upstream":"#, since(context.record.decided_us, context.record.answered_us));
    count(line, r#","total":"#, total_us);
    count(line, r#"},"bytes_in":"#, context.upload.as_ref().map_or(0, |upload| upload.bytes()));
    count(line, r#","bytes_out":"#, context.record.bytes_out);
    line.extend_from_slice(b"}\n");
}

/// The path for the log and for traces: without the parameters of its segments, any key secret that a client put into
/// it, and values that the route's masks match.
pub(crate) fn scrubbed_path(context: &RequestContext) -> Cow<'_, str> {
    match context.facts.path() {
        path if path.contains(';') => Cow::Owned(redacted(context, &without_parameters(path)).into_owned()),
        path => redacted(context, path),
    }
}

/// Cuts each segment at its first semicolon. Like a query, what follows may hold anything, such as a `jsessionid`.
#[cold]
pub(super) fn without_parameters(path: &str) -> String {
    let cut = |segment: &str| match segment.split_once(';') {
        Some((name, parameters)) if !parameters.is_empty() => format!("{name};…"),
        _ => segment.to_owned(),
    };
    path.split('/').map(cut).collect::<Vec<_>>().join("/")
}

/// Removes key secrets and masked values. A request without a route may have been meant for any route.
fn redacted<'p>(context: &RequestContext, whole: &'p str) -> Cow<'p, str> {
    let mut path = credential::without_secrets(whole);
    let is_lenient = || context.record.route().is_some_and(|route| !route.paths_may_hold.is_empty());
    if (context.record.stage == Stage::Route || is_lenient()) && whole.contains('%') {
        // The request may have been rejected before its percent-escapes were normalized, or be encoded repeatedly.
        path = without_escaped_secrets(whole).map_or(path, Cow::Owned);
    }
    // All masks apply: readers of the log are exempt from none.
    let masks =
        context.record.route().map_or(&context.record.snapshot.plan.compiled.unrouted_masks, |route| &route.masks);
    let Some(masks) = masks else { return path };
    masked(masks, &path).map_or(path, Cow::Owned)
}

/// The path with the values that the masks find covered; `None` if it has none.
pub(super) fn masked(masks: &MaskRules, path: &str) -> Option<String> {
    // A normalized path keeps escapes such as `%40` and `%20`, which would hide a value from the masks.
    let decoded = path.contains('%').then(|| percent_decode_str(path).decode_utf8_lossy().into_owned());
    decoded.and_then(|decoded| masks.logged(&decoded)).or_else(|| masks.logged(path))
}

/// The decoded path without its secrets; `None` if it has none.
pub(super) fn without_escaped_secrets(path: &str) -> Option<String> {
    let once = percent_decode_str(path).decode_utf8_lossy();
    let twice = percent_decode_str(&once).decode_utf8_lossy();
    let cut = credential::without_secrets(&twice);
    let innermost = fully_decoded(&cut);
    match (credential::without_secrets(&innermost), cut) {
        (Cow::Owned(cut), _) | (_, Cow::Owned(cut)) => Some(cut),
        _ => None,
    }
}

/// Decodes every layer of percent-escapes in linear time: a decoded byte may complete an earlier escape.
fn fully_decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    for mut byte in text.bytes() {
        while let [.., b'%', high] = *bytes.as_slice()
            && let Ok([decoded]) = <[u8; 1] as hex::FromHex>::from_hex([high, byte])
        {
            bytes.truncate(bytes.len() - 2);
            byte = decoded;
        }
        bytes.push(byte);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Appends the method and the tool of an MCP message. The client chooses both, so they are scrubbed like the path.
#[inline(never)]
fn mcp_message(line: &mut Vec<u8>, context: &RequestContext, message: &McpMessage) {
    for (before, name) in [(r#","mcp_method":"#, &message.method), (r#","mcp_tool":"#, &message.tool)] {
        if let Some(name) = name {
            text(line, before, &redacted(context, name));
        }
    }
}

#[inline(always)]
fn opt_outs(line: &mut Vec<u8>, context: &RequestContext) {
    let mut opt_outs = context.record.opt_outs.names();
    if let Some(first) = opt_outs.next() {
        text(line, r#","opt_outs":["#, first);
        opt_outs.for_each(|name| text(line, ",", name));
        line.push(b']');
    }
}

/// Appends the limit that rejected the request or came closest, and the shadow limits that would have rejected it.
fn limits(line: &mut Vec<u8>, context: &RequestContext) {
    let limits = context.record.limits();
    match limits.and_then(|limits| context.record.limited.decided_by(limits)) {
        Some((name, left)) => {
            word(line, r#","limit":"#, Some(name.as_str()));
            count(line, r#","remaining":"#, left);
        }
        None => line.extend_from_slice(br#","limit":null,"remaining":null"#),
    }
    if let Some((amount, plan)) = limits.and_then(|limits| context.record.limited.deciding_amount(limits)) {
        word(line, r#","limit_source":"#, Some(amount.source.as_str()));
        word(line, r#","plan":"#, plan.map(machine::Name::as_str));
        match amount.is_unlimited() {
            true => word(line, r#","limit_value":"#, None),
            false => count(line, r#","limit_value":"#, amount.rule.burst()),
        }
    }
    for (place, name) in limits.iter().flat_map(|limits| context.record.limited.shadowed_by(limits)).enumerate() {
        line.extend_from_slice(if place == 0 { br#","shadowed":[""# } else { br#",""# });
        line.extend_from_slice(name.as_str().as_bytes());
        line.push(b'"');
    }
    if context.record.limited.is_shadowed() {
        line.push(b']');
    }
}

/// Appends the call's cost for each metered limit.
fn costs<'l>(line: &mut Vec<u8>, used: impl Iterator<Item = (&'l str, u64)>) {
    line.extend_from_slice(b",\"cost\":{");
    for (place, (label, used)) in used.enumerate() {
        if place > 0 {
            line.push(b',');
        }
        line.extend_from_slice(label.as_bytes());
        number(line, used);
    }
    line.push(b'}');
}

/// Appends `before`, then either `null` or a quoted name or keyword that needs no escaping.
#[inline(always)]
fn word(line: &mut Vec<u8>, before: &str, word: Option<&str>) {
    line.extend_from_slice(before.as_bytes());
    match word {
        Some(word) => {
            line.push(b'"');
            line.extend_from_slice(word.as_bytes());
            line.push(b'"');
        }
        None => line.extend_from_slice(b"null"),
    }
}

/// Appends `before` and arbitrary text with JSON escapes, so that a line stays one line whatever a client sends.
fn text(line: &mut Vec<u8>, before: &str, text: &str) {
    if !text.bytes().any(|byte| matches!(byte, b'"' | b'\\' | 0..0x20 | 0x7f..)) {
        return word(line, before, Some(text));
    }
    line.extend_from_slice(before.as_bytes());
    line.push(b'"');
    let quoted = text.replace('\\', r"\\").replace('"', r#"\""#).replace('\n', r"\u000a").replace('\t', r"\u0009");
    line.extend_from_slice(units::text::escaped(&quoted).as_bytes());
    line.push(b'"');
}

/// Appends an address. For IPv4, the standard formatter takes several times as long.
fn address(line: &mut Vec<u8>, address: IpAddr) {
    let IpAddr::V4(address) = address else { return drop(write!(line, "{address}")) };
    for octet in address.octets() {
        number(line, octet.into());
        line.push(b'.');
    }
    line.pop();
}

#[inline(always)]
fn count(line: &mut Vec<u8>, before: &str, count: u64) {
    line.extend_from_slice(before.as_bytes());
    number(line, count);
}

fn number(line: &mut Vec<u8>, number: u64) {
    line.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn an_address_is_written_in_its_standard_form(address: std::net::IpAddr) {
            let mut line = Vec::new();
            super::address(&mut line, address);
            prop_assert_eq!(line, address.to_string().into_bytes());
        }

        #[test]
        fn any_text_stays_one_json_string(text in "\\PC{0,20}|[\\x00-\\xa0\u{2028}\u{202e}\u{e0001}]{0,20}") {
            let mut line = Vec::new();
            super::text(&mut line, ",\"a\":", &text);
            let line = String::from_utf8(line).unwrap();
            let json: serde_json::Value = serde_json::from_str(&format!("{{{}}}", &line[1..])).unwrap();
            prop_assert_eq!(json["a"].as_str().unwrap(), text);
            prop_assert!(!line.contains('\n') && !line.contains(units::text::is_deceptive));
        }
    }

    #[test]
    fn a_key_is_cut_under_any_number_of_escapes() {
        for layers in [0, 1, 2, 70] {
            let path = format!("/%{}71k_abcdefghijklmnop_{}", "25".repeat(layers), "s".repeat(58));
            assert_eq!(super::without_escaped_secrets(&path).as_deref(), Some("/qk_abcdefghijklmnop_…"), "{layers}");
        }
        assert_eq!(super::without_escaped_secrets("/a%252520b"), None);
    }

    #[test]
    fn a_key_is_cut_whichever_characters_each_layer_escapes() {
        // Each of five layers has two bits, for the digits at even and at odd positions.
        for choices in 0..1_u32 << 10 {
            let mut letter = "%71".to_owned();
            for layer in 0..5 {
                let escape = |(at, byte): (usize, u8)| match (byte, (choices >> (2 * layer + at % 2)) & 1) {
                    (b'%', _) | (_, 1) => format!("%{byte:02x}"),
                    _ => char::from(byte).to_string(),
                };
                letter = letter.bytes().enumerate().map(escape).collect();
                let path = format!("/{letter}k_abcdefghijklmnop_{}", "s".repeat(58));
                assert_eq!(super::without_escaped_secrets(&path).as_deref(), Some("/qk_abcdefghijklmnop_…"), "{path}");
            }
        }
    }
}
