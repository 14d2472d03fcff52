//! Imports APISIX upstreams: weighted nodes, in either of two notations.

use crate::{
    draft::{Draft, RETRIES_MAX, Section, UNVERIFIED},
    lookup::Lookup,
    plugin::HEALTH_STATUSES,
    remark::RemarkKind,
    weight::{self, WeightedServer},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// APISIX's default read timeout.
const READ_TIMEOUT: &str = "60s";

/// Imports an upstream and returns its name. Routes with identical upstreams share one. `host` is the `Host` that a
/// plugin of the route sets.
///
/// # Errors
/// The reason why the upstream has no equivalent.
pub fn read(draft: &mut Draft, node: Lookup<'_>, route: &str, host: Option<String>) -> Result<String, &'static str> {
    if node.get("discovery_type").is_there() || node.get("service_name").is_there() {
        return Err("service discovery is not imported: list the upstream's targets, or use a DNS name that resolves \
                    to them");
    }
    let name = node.either(&["name", "id"]).text().unwrap_or_else(|| route.to_owned());
    let (scheme, speaks_grpc) = match node.get("scheme").text().as_deref() {
        None | Some("http") => ("http", false),
        Some("https") => ("https", false),
        Some("grpc") => ("http", true),
        Some("grpcs") => ("https", true),
        Some(_) => return Err("unsupported upstream scheme: use http, https, grpc or grpcs"),
    };
    let nodes = nodes(node.get("nodes"));
    if nodes.is_empty() {
        return Err("the upstream has no nodes: add an upstream with at least one target");
    }
    if nodes.iter().any(|(address, ..)| crate::variables::has_placeholder(address)) {
        return Err("the address of a node has a variable: replace any placeholders in it, or import again with --env");
    }
    let mut remarks = Vec::new();
    let priorities: BTreeSet<i64> = nodes.iter().map(|(.., priority)| *priority).collect();
    if priorities.len() > 2 {
        let message = format!("upstream {name}: all nodes below the highest priority now share `backup_targets`");
        remarks.push(draft.remark(RemarkKind::Changed, node.get("nodes").line(), message));
    }
    let servers = nodes.iter().map(|(address, weight, priority)| WeightedServer {
        url: format!("{scheme}://{address}"),
        weight: *weight,
        is_backup: priorities.last() != Some(priority),
    });
    let mut fields = weight::target_fields(&servers.collect::<Vec<_>>());
    let mut put = |key: &str, value: Value| drop(fields.insert(key.to_owned(), value));
    if node.get("type").text().as_deref() == Some("chash") {
        let key = node.get("key").text().unwrap_or_default();
        let hash_on = node.get("hash_on").text();
        let by_cookie = (hash_on.as_deref() == Some("cookie")).then(|| draft.cookie_balance(&key)).flatten();
        match (hash_on.as_deref(), key.as_str()) {
            _ if by_cookie.is_some() => put("balance", json!(by_cookie)),
            (Some("consumer"), _) => put("balance", json!("hash:consumer")),
            (Some("header"), header) => {
                put("balance", json!(format!("hash:header:{}", header.trim_start_matches("http_"))))
            }
            (None | Some("vars"), "remote_addr") => put("balance", json!("hash:ip")),
            _ => {
                let message = format!(
                    "upstream {name}: unsupported hash key, so the least busy target is used: set `balance` \
                             to hash:consumer, hash:ip or hash:header:NAME"
                );
                remarks.push(draft.remark(RemarkKind::Changed, node.get("key").line(), message));
            }
        }
    }
    if let Some(health) = health(node.get("checks").get("active")) {
        if health.get("path").is_some() {
            remarks.push(draft.remark(RemarkKind::Changed, node.get("checks").line(), HEALTH_STATUSES));
        }
        put("health", health);
    }
    if speaks_grpc {
        put("protocol", json!("http2"));
    }
    let default_port = if scheme == "https" { ":443" } else { ":80" };
    let is_target = |host: &str| {
        nodes.iter().all(|(address, ..)| address == host || address.strip_suffix(default_port) == Some(host))
    };
    let mode = node.get("pass_host").text().unwrap_or_else(|| "pass".to_owned());
    // The upstream's own setting wins over the plugin's.
    let host = if mode == "pass" { host } else { node.get("upstream_host").text() };
    match (mode.as_str(), host) {
        ("pass", None) => {}
        ("node", _) => put("host", json!("target")),
        (_, Some(host)) if is_target(&host) => put("host", json!("target")),
        (_, host) => match host.as_deref().and_then(crate::header::fixed_host) {
            Some(host) => put("host", host),
            None => {
                let message = format!(
                    "upstream {name}: a custom Host is missing or has a variable, so the upstream receives the client's \
                     Host: set `host` on the upstream"
                );
                remarks.push(draft.remark(RemarkKind::Missing, node.line(), message));
            }
        },
    }
    if let Some(retries) = node.get("retries").number() {
        put("retries", json!(retries.min(RETRIES_MAX)));
    }
    let time = |key: &str| node.get("timeout").get(key).text().and_then(|text| seconds(&text));
    if let Some(connect) = time("connect") {
        put("connect_timeout", json!(connect));
    }
    put("response_timeout", json!(time("read").unwrap_or_else(|| READ_TIMEOUT.to_owned())));
    if scheme == "https" && node.get("tls").either(&["client_cert", "client_cert_id"]).is_there() {
        let (reference, message) = crate::draft::client_certificate(&name);
        put("client_certificate", reference);
        remarks.push(draft.remark(RemarkKind::Changed, node.get("tls").line(), message));
    }
    if scheme == "https" {
        remarks.push(draft.remark(RemarkKind::Changed, node.line(), UNVERIFIED));
    }
    Ok(draft.shared(Section::Upstreams, &name, Value::Object(fields), remarks))
}

/// Parses `{ "10.0.0.5:80": 1 }` or `[{ host: 10.0.0.5, port: 80, weight: 1 }]` into addresses, weights and
/// priorities. Drops nodes with weight 0.
fn nodes(node: Lookup<'_>) -> Vec<(String, u64, i64)> {
    let (list, map) = if node.is_map() { (Lookup::default(), node) } else { (node, Lookup::default()) };
    let listed = list.maps().into_iter().filter_map(|one| {
        let host = one.get("host").text()?;
        let address = one.get("port").text().map_or_else(|| host.clone(), |port| format!("{host}:{port}"));
        Some((address, one.get("weight").number().unwrap_or(1), one.get("priority").integer().unwrap_or(0)))
    });
    let mapped = map.entries().map(|(address, weight)| (address.to_owned(), weight.number().unwrap_or(1), 0));
    listed.chain(mapped).filter(|(_, weight, _)| *weight > 0).collect()
}

fn health(active: Lookup<'_>) -> Option<Value> {
    if !active.is_there() {
        return None;
    }
    let mut fields = Map::new();
    if active.get("type").text().as_deref() == Some("tcp") {
        fields.insert("tcp".to_owned(), json!(true));
    } else {
        fields.insert("path".to_owned(), json!(active.get("http_path").text().unwrap_or_else(|| "/".to_owned())));
        if let Some(host) = active.get("host").text() {
            fields.insert("host".to_owned(), json!(host));
        }
    }
    fields.extend(active.get("port").number().map(|port| ("port".to_owned(), json!(port))));
    let time = |node: Lookup<'_>| node.text().and_then(|text| seconds(&text));
    if let Some(interval) = time(active.get("healthy").get("interval")) {
        fields.insert("interval".to_owned(), json!(interval));
    }
    if let Some(timeout) = time(active.get("timeout")) {
        fields.insert("timeout".to_owned(), json!(timeout));
    }
    Some(Value::Object(fields))
}

/// Converts possibly fractional seconds to a duration string. `None` for 0.
pub fn seconds(text: &str) -> Option<String> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let fraction: String = fraction.chars().chain("000".chars()).take(3).collect();
    let ms = whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(fraction.parse().ok()?)?;
    (ms > 0).then(|| units::Span::from_ms(ms).to_string())
}
