//! Imports Kong services as upstreams. If a service's host names a Kong upstream, that upstream's targets are used.

use super::{
    config::{Config, KongService},
    service_name,
};
use crate::{
    draft::{Draft, RETRIES_MAX, RouteDraft, Section, UNVERIFIED},
    lookup::Lookup,
    plugin::HEALTH_STATUSES,
    remark::RemarkKind,
    weight::{self, WeightedServer},
};
use serde_json::{Map, Value, json};
use url::Url;

/// Kong's default read timeout.
const READ_TIMEOUT_MS: u64 = 60_000;

/// The destination of a service.
#[derive(Default)]
pub struct ServiceAddress {
    /// The name of the upstream.
    pub upstream: String,
    /// The prefix added to each request's path.
    pub path: String,
}

struct KongServer {
    is_tls: bool,
    speaks_grpc: bool,
    host: String,
    port: Option<u64>,
    path: String,
}

/// Imports a service as an upstream. If that is impossible, adds a remark to the route and returns `None`.
pub fn read(
    draft: &mut Draft,
    config: &Config<'_>,
    service: &KongService<'_>,
    keeps_host: bool,
    route: &mut RouteDraft,
) -> Option<ServiceAddress> {
    let node = service.node;
    let name = service_name(service);
    let server = match server(node) {
        Ok(server) => server,
        Err(reason) => {
            let message = format!("service {name}: {reason}");
            route.remarks.push(draft.remark(RemarkKind::Closed, node.line(), message));
            return None;
        }
    };
    let sticky = config.upstream(&server.host).filter(|one| one.get("hash_on").text().as_deref() == Some("cookie"));
    let by_cookie = sticky.and_then(|one| draft.cookie_balance(&one.get("hash_on_cookie").text()?));
    let mut remarks = Vec::new();
    let mut say = |kind, line, message: String| remarks.push(draft.remark(kind, line, message));
    let scheme = if server.is_tls { "https" } else { "http" };
    let mut fields = Map::new();
    let mut put = |key: &str, value: Value| drop(fields.insert(key.to_owned(), value));
    let mut fixed_host = None;
    if let Some(upstream) = config.upstream(&server.host) {
        let targets = targets(config, upstream, scheme, &name, &mut say);
        weight::target_fields(&targets).into_iter().for_each(|(key, value)| put(&key, value));
        if let Some(balance) = by_cookie.or_else(|| balance(upstream, &name, &mut say)) {
            put("balance", json!(balance));
        }
        if let Some(text) = upstream.get("host_header").text().filter(|_| !keeps_host) {
            fixed_host = crate::header::fixed_host(&text);
            if fixed_host.is_none() {
                let message =
                    format!("upstream {name}: host_header is not a host, so requests carry the target's Host");
                say(RemarkKind::Missing, upstream.get("host_header").line(), message);
            }
        }
        if let Some(health) = health(upstream) {
            if health.get("path").is_some() {
                say(RemarkKind::Changed, upstream.get("healthchecks").line(), HEALTH_STATUSES.to_owned());
            }
            put("health", health);
        }
    } else {
        let port = server.port.map(|port| format!(":{port}")).unwrap_or_default();
        put("targets", json!([format!("{scheme}://{}{port}", server.host)]));
    }
    if server.speaks_grpc {
        put("protocol", json!("http2"));
    }
    if !keeps_host {
        put("host", fixed_host.unwrap_or_else(|| json!("target")));
    }
    if let Some(retries) = node.get("retries").number() {
        put("retries", json!(retries.min(RETRIES_MAX)));
    }
    if let Some(ms) = node.get("connect_timeout").number().filter(|ms| *ms > 0) {
        put("connect_timeout", json!(units::Span::from_ms(ms).to_string()));
    }
    let read = node.get("read_timeout").number().filter(|ms| *ms > 0).unwrap_or(READ_TIMEOUT_MS);
    put("response_timeout", json!(units::Span::from_ms(read).to_string()));
    if server.is_tls && node.get("tls_verify").truth() != Some(true) {
        say(RemarkKind::Changed, node.line(), UNVERIFIED.to_owned());
    }
    if server.is_tls && node.get("client_certificate").is_there() {
        let (reference, message) = crate::draft::client_certificate(&name);
        put("client_certificate", reference);
        say(RemarkKind::Changed, node.get("client_certificate").line(), message);
    }
    if node.get("ca_certificates").is_there() {
        let message = format!(
            "service {name}: ca_certificates is not imported: put the CA certificates in the \
                               upstream's `ca`"
        );
        say(RemarkKind::Missing, node.get("ca_certificates").line(), message);
    }
    if node.get("enabled").truth() == Some(false) {
        let message = format!(
            "service {name}: the service is disabled: enable it and import again, or delete its \
                               routes"
        );
        route.remarks.push(draft.remark(RemarkKind::Closed, node.get("enabled").line(), message));
        return None;
    }
    let upstream = draft.shared(Section::Upstreams, &name, Value::Object(fields), remarks);
    Some(ServiceAddress { upstream, path: server.path })
}

/// Parses a service's address, given either as `url` or as separate fields.
fn server(node: Lookup<'_>) -> Result<KongServer, &'static str> {
    let of_protocol = |protocol: &str| match protocol {
        "http" | "ws" => Ok((false, false)),
        "https" | "wss" => Ok((true, false)),
        "grpc" => Ok((false, true)),
        "grpcs" => Ok((true, true)),
        _ => Err("unsupported protocol: use http, https, grpc, grpcs, ws or wss"),
    };
    if let Some(text) = node.get("url").text() {
        let url = Url::parse(&text)
            .map_err(|_| "invalid `url`: replace any placeholders in it, or import again with --env")?;
        let (is_tls, speaks_grpc) = of_protocol(url.scheme())?;
        let host = url.host_str().ok_or("`url` has no host: add one and import again")?.to_owned();
        let port = url.port().map(u64::from);
        return Ok(KongServer { is_tls, speaks_grpc, host, port, path: url.path().to_owned() });
    }
    let (is_tls, speaks_grpc) = of_protocol(node.get("protocol").text().as_deref().unwrap_or("http"))?;
    let port = node.get("port").number().unwrap_or(80);
    Ok(KongServer {
        is_tls,
        speaks_grpc,
        host: node.get("host").text().ok_or("`url` or `host` is required: add one and import again")?,
        port: (port != if is_tls { 443 } else { 80 }).then_some(port),
        path: node.get("path").text().unwrap_or_default(),
    })
}

fn targets(
    config: &Config<'_>,
    upstream: Lookup<'_>,
    scheme: &str,
    name: &str,
    say: &mut impl FnMut(RemarkKind, u32, String),
) -> Vec<WeightedServer> {
    config
        .owned("targets", upstream)
        .into_iter()
        .filter_map(|target| {
            let address = target.get("target").text()?;
            let weight = target.get("weight").number().unwrap_or(100);
            if weight == 0 {
                let message =
                    format!("upstream {name}: a target with weight 0 is not imported, because it receives no requests");
                say(RemarkKind::Missing, target.line(), message);
                return None;
            }
            // 8000 is Kong's default port for targets.
            let has_port = address.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
            let url = format!("{scheme}://{address}{}", if has_port { "" } else { ":8000" });
            Some(WeightedServer { url, weight, is_backup: target.get("failover").truth() == Some(true) })
        })
        .collect()
}

fn balance(upstream: Lookup<'_>, name: &str, say: &mut impl FnMut(RemarkKind, u32, String)) -> Option<String> {
    let hash_on = upstream.get("hash_on").text().unwrap_or_default();
    match upstream.get("algorithm").text().as_deref() {
        // Round-robin is Kong's default and rarely a deliberate choice, so use the default here, least-busy.
        None | Some("round-robin" | "least-connections" | "latency") if hash_on.is_empty() || hash_on == "none" => None,
        _ => match hash_on.as_str() {
            "consumer" => Some("hash:consumer".to_owned()),
            "ip" => Some("hash:ip".to_owned()),
            "header" => Some(format!("hash:header:{}", upstream.get("hash_on_header").text()?)),
            _ => {
                let message = format!(
                    "upstream {name}: hash_on {hash_on:?} is not supported, so the least busy target is used: \
                             set `balance` to hash:consumer, hash:ip or hash:header:NAME"
                );
                say(RemarkKind::Changed, upstream.line(), message);
                None
            }
        },
    }
}

/// Translates active health checks. Kong runs none unless one of the intervals is above 0.
fn health(upstream: Lookup<'_>) -> Option<Value> {
    let active = upstream.get("healthchecks").get("active");
    let interval = |state: &str| active.get(state).get("interval").text()?.parse::<f64>().ok().filter(|s| *s > 0.0);
    let seconds = interval("healthy").or_else(|| interval("unhealthy"))?;
    let ms = |seconds: f64| units::Span::from_ms((seconds * 1000.0) as u64).to_string();
    let mut fields = Map::new();
    match active.get("type").text().as_deref() {
        Some("tcp") => drop(fields.insert("tcp".to_owned(), json!(true))),
        Some("grpc" | "grpcs") => drop(fields.insert("grpc".to_owned(), json!(true))),
        _ => drop(
            fields.insert("path".to_owned(), json!(active.get("http_path").text().unwrap_or_else(|| "/".to_owned()))),
        ),
    }
    let host = active
        .get("headers")
        .any_case("Host")
        .texts()
        .into_iter()
        .next()
        .or_else(|| upstream.get("host_header").text());
    if let Some(host) = host.filter(|_| !fields.contains_key("tcp")) {
        fields.insert("host".to_owned(), json!(host));
    }
    fields.insert("interval".to_owned(), json!(ms(seconds)));
    if let Some(timeout) = active.get("timeout").text().and_then(|text| text.parse::<f64>().ok()).filter(|s| *s > 0.0) {
        fields.insert("timeout".to_owned(), json!(ms(timeout)));
    }
    Some(Value::Object(fields))
}
