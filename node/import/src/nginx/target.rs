//! Resolves the destination of `proxy_pass` and creates its upstream.

use super::{
    BlockScope, NginxGlobals, assignments, defaults, names, remark,
    rewritten::{self, ORIGINAL, UNKNOWN},
    syntax::Directive,
};
use crate::{
    draft::{Draft, RETRIES_MAX, Section, UNVERIFIED},
    remark::{Remark, RemarkKind},
    weight::{self, WeightedServer},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;
use units::Span;

/// nginx's default read timeout.
pub const READ_TIMEOUT: &str = "1min";
/// The units of a duration, in milliseconds. `ms` precedes `m`, because the first that fits is taken.
const UNITS: [(&str, u64); 8] = [
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 7 * 86_400_000),
    ("M", 30 * 86_400_000),
    ("y", 365 * 86_400_000),
];
/// Address suffixes that stand for the request's path after any rewrites.
const CURRENT_PATH: [&str; 2] = ["$uri", "$document_uri"];
/// The same, if `set` copied them before any rewrite.
const ORIGINAL_PATH: [&str; 2] = ["$original__uri", "$original__document_uri"];
/// Address suffixes that stand for the request's query.
const QUERY: [&str; 4] = ["$is_args$args", "$is_args$query_string", "?$args", "?$query_string"];
/// Values of the `Host` header that stand for the client's.
const CLIENT_HOST: [&str; 5] = ["$host", "$http_host", "$host:$server_port", "$server_name", "$host:$proxy_port"];

/// An address with its variables expanded.
#[derive(Debug, PartialEq, Eq)]
pub struct PassAddress {
    is_tls: bool,
    /// The name of a server group, or a host with its port.
    server: String,
    pub path: PassPath,
    /// Whether nginx sent the path without the request's query.
    pub drops_query: bool,
}

/// The path that an address gives the upstream.
#[derive(Debug, PartialEq, Eq)]
pub enum PassPath {
    Unchanged,
    /// This text replaces the location's prefix.
    Moved(String),
    /// This text comes before the path as the client sent it.
    BeforeOriginal(String),
    /// This text comes before the path after any rewrites.
    BeforeCurrent(String),
    /// An address with variables names the whole path, which may have groups of the location's expression.
    Whole(String),
}

/// Parses the address of `proxy_pass` or `grpc_pass`.
///
/// # Errors
/// The reason why the address cannot become an upstream.
pub fn address(scope: &BlockScope<'_>, pass: &Directive) -> Result<PassAddress, &'static str> {
    let text = scope.variables.expand(pass.word(0)).ok_or("the address is too long: shorten it and import again")?;
    if assignments::is_uncertain(&text) {
        return Err(
            "the import cannot tell which value a variable in the address had, because an `if`, `auth_request`, \
                    a regular expression or a module may have changed it: set `upstream` and `rewrite`",
        );
    }
    if names::in_text(&text).any(|name| name.starts_with(UNKNOWN)) {
        return Err("the address has a path or query that `set` copied between rewrites: set `upstream` and `rewrite`");
    }
    // Routes always send the client's query.
    let text = names::renamed(&text, |name| {
        name.strip_prefix(ORIGINAL).filter(|name| rewritten::is_of_query(name)).map(str::to_owned)
    });
    let (scheme, rest) = match text.split_once("://") {
        Some(found) => found,
        None if pass.name == "grpc_pass" => ("grpc", text.as_str()),
        None => return Err("the address is not a fixed HTTP URL: add an upstream with fixed targets"),
    };
    let is_tls = match scheme {
        "http" | "grpc" => false,
        "https" | "grpcs" => true,
        _ => return Err("the address is not a fixed HTTP URL: add an upstream with fixed targets"),
    };
    if rest.starts_with("unix:") {
        return Err("Unix sockets are not supported: add an upstream with a TCP address");
    }
    let without_query = QUERY.iter().find_map(|end| rest.strip_suffix(end));
    let original = rest.strip_suffix("$request_uri");
    let rest = original.or(without_query).unwrap_or(rest);
    let current = CURRENT_PATH.iter().find_map(|end| rest.strip_suffix(end));
    let copied = ORIGINAL_PATH.iter().find_map(|end| rest.strip_suffix(end));
    let rest = current.or(copied).unwrap_or(rest);
    let (server, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = match path.to_owned() {
        path if original.or(copied).is_some() => PassPath::BeforeOriginal(path),
        path if current.is_some() => PassPath::BeforeCurrent(path),
        path if path.is_empty() => PassPath::Unchanged,
        path if pass.word(0).contains('$') => PassPath::Whole(path),
        path => PassPath::Moved(path),
    };
    let drops_query = original.or(without_query).is_none() && !matches!(path, PassPath::Unchanged | PassPath::Moved(_));
    if server.is_empty() || server.contains('$') {
        return Err("variables in the address are not supported: add an upstream and a route for each destination");
    }
    if server.contains('@') {
        return Err("credentials in the address are not imported: add an upstream with `credentials`");
    }
    Ok(PassAddress { is_tls, server: server.to_owned(), path, drops_query })
}

/// The name of the upstream for an address.
pub fn upstream(
    draft: &mut Draft,
    shared: &NginxGlobals<'_>,
    scope: &BlockScope<'_>,
    pass: &Directive,
    address: &PassAddress,
) -> String {
    let scheme = if address.is_tls { "https" } else { "http" };
    let mut remarks = Vec::new();
    let mut fields = Map::new();
    let mut put = |key: &str, value: Value| drop(fields.insert(key.to_owned(), value));
    match shared.upstreams.get(address.server.as_str()) {
        Some(group) => {
            draft.budget.spend(1, group.cost());
            let targets = targets(group, scheme, &mut remarks);
            weight::target_fields(&targets).into_iter().for_each(|(key, value)| put(&key, value));
            if targets.len() > 1 {
                retries(scope, pass, targets.len() as u64 - 1, &mut put);
            }
            if let Some(balance) = balance(draft, group, &mut remarks) {
                put("balance", json!(balance));
            }
        }
        None => put("targets", json!([format!("{scheme}://{}", address.server)])),
    }
    if pass.name == "grpc_pass" {
        put("protocol", json!("http2"));
    }
    if let Some(host) = custom_host(scope, address) {
        if let Some(fixed) = fixed_host(scope, host) {
            put("host", fixed);
        } else {
            let message = "proxy_set_header Host: a custom Host with variables is not supported, so the upstream receives \
                           the client's Host: set `host` on the upstream";
            remarks.push(remark(RemarkKind::Missing, host, message));
        }
    } else {
        let host = host_header(scope).map_or("$proxy_host", |host| host.word(1));
        if !CLIENT_HOST.contains(&host) {
            put("host", json!("target"));
        }
        if host == "$proxy_host" && shared.upstreams.contains_key(address.server.as_str()) {
            let message = "the Host header now has the target's address instead of the name of its `upstream` block";
            draft.remark_once(remark(RemarkKind::Changed, pass, message));
        }
    }
    if let Some(connect) = timeout(scope, Some(pass), "connect_timeout") {
        put("connect_timeout", json!(connect.to_string()));
    }
    // A route has its own read timeout, but `forward_auth` has only that of its upstream.
    let read = scope.subrequest.and_then(|_| timeout(scope, Some(pass), "read_timeout"));
    put("response_timeout", json!(read.map_or_else(|| READ_TIMEOUT.to_owned(), |read| read.to_string())));
    if let Some(certificate) = scope.nearest_one("proxy_ssl_certificate").filter(|_| address.is_tls) {
        let (reference, message) = crate::draft::client_certificate(&address.server);
        put("client_certificate", reference);
        remarks.push(remark(RemarkKind::Changed, certificate, message));
    }
    match scope.nearest_one("proxy_ssl_name").filter(|one| address.is_tls && one.word(0) != "$proxy_host") {
        Some(name) if name.word(0).contains('$') => {
            let message = "variables in proxy_ssl_name are not supported: set `server_name` on the upstream";
            remarks.push(remark(RemarkKind::Missing, name, message));
        }
        Some(name) => put("server_name", json!(name.word(0))),
        None => {}
    }
    let verifies = scope.nearest_one("proxy_ssl_verify").is_some_and(|one| one.word(0) == "on");
    if address.is_tls && !verifies {
        remarks.push(remark(RemarkKind::Changed, pass, UNVERIFIED));
    }
    draft.shared(Section::Upstreams, &address.server, Value::Object(fields), remarks)
}

/// The value of a directive such as `proxy_read_timeout` or `grpc_read_timeout`.
pub fn timeout(scope: &BlockScope<'_>, pass: Option<&Directive>, suffix: &str) -> Option<Span> {
    duration(defaults::of_module(scope, pass, suffix).last()?.word(0))
}

/// Translates `proxy_next_upstream`. By default, nginx tries each of the `others` once.
fn retries(scope: &BlockScope<'_>, pass: &Directive, others: u64, put: &mut impl FnMut(&str, Value)) {
    let words = |suffix| defaults::of_module(scope, Some(pass), suffix).into_iter().flat_map(|one| &one.words);
    let tries = words("next_upstream_tries").find_map(|tries| tries.parse::<u64>().ok()?.checked_sub(1));
    let is_off = words("next_upstream").any(|cause| cause == "off");
    let retries = if is_off { 0 } else { tries.unwrap_or(others).min(others).min(RETRIES_MAX) };
    put("retries", json!(retries));
    let statuses: BTreeSet<u16> =
        words("next_upstream").filter_map(|cause| cause.strip_prefix("http_")?.parse().ok()).collect();
    if retries > 0 && !statuses.is_empty() {
        put("retry_on", json!(statuses));
    }
}

fn host_header<'a>(scope: &BlockScope<'a>) -> Option<&'a Directive> {
    scope.nearest(&["proxy_set_header"]).into_iter().rfind(|one| one.word(0).eq_ignore_ascii_case("host"))
}

/// The directive that sets a `Host` other than the client's or the target's.
pub fn custom_host<'a>(scope: &BlockScope<'a>, address: &PassAddress) -> Option<&'a Directive> {
    let short = address.server.strip_suffix(if address.is_tls { ":443" } else { ":80" });
    let is_target = |host: &str| host == "$proxy_host" || host == address.server || short == Some(host);
    host_header(scope).filter(|host| !CLIENT_HOST.contains(&host.word(1)) && !is_target(host.word(1)))
}

/// The field `host` for such a directive. `None` if its value depends on the request.
pub fn fixed_host(scope: &BlockScope<'_>, header: &Directive) -> Option<Value> {
    crate::header::fixed_host(&scope.variables.expand(header.word(1))?)
}

fn targets(group: &Directive, scheme: &str, remarks: &mut Vec<Remark>) -> Vec<WeightedServer> {
    let mut found = Vec::new();
    for server in group.inside().iter().filter(|one| one.name == "server") {
        let has = |word: &str| server.words.iter().any(|other| other == word);
        let mut leave_out = |why: &str| {
            let message = format!("upstream {}: server {}: {why}", group.word(0), server.word(0));
            remarks.push(remark(RemarkKind::Missing, server, message));
        };
        if has("down") {
            leave_out("not imported, because it is marked `down`");
        } else if server.word(0).starts_with("unix:") {
            leave_out("not imported, because Unix sockets are not supported: add a TCP address to `targets`");
        } else {
            let weight = server.words.iter().find_map(|word| word.strip_prefix("weight=")?.parse().ok());
            let url = format!("{scheme}://{}", server.word(0));
            found.push(WeightedServer { url, weight: weight.unwrap_or(1), is_backup: has("backup") });
        }
    }
    found
}

fn balance(draft: &mut Draft, group: &Directive, remarks: &mut Vec<Remark>) -> Option<String> {
    let directive = group.inside().iter().find(|one| ["ip_hash", "hash", "sticky"].contains(&one.name.as_str()))?;
    match (directive.name.as_str(), directive.word(0)) {
        ("ip_hash", _) | ("hash", "$remote_addr" | "$binary_remote_addr") => return Some("hash:ip".to_owned()),
        ("hash", variable) => {
            if let Some(balance) = variable.strip_prefix("$cookie_").and_then(|name| draft.cookie_balance(name)) {
                return Some(balance);
            }
            if let Some(name) = variable.strip_prefix("$http_").filter(|name| !name.contains('$')) {
                return Some(format!("hash:header:{}", name.replace('_', "-")));
            }
        }
        _ => {}
    }
    let message = format!(
        "upstream {}: this `{}` is not supported, so the least busy target is used: set `balance` to hash:consumer, \
         hash:ip or hash:header:NAME",
        group.word(0),
        directive.name
    );
    remarks.push(remark(RemarkKind::Changed, directive, message));
    None
}

/// Parses an nginx duration: `60`, `60s`, `5m`, `1h 30m`. `None` for zero.
pub fn duration(text: &str) -> Option<Span> {
    let (mut total, mut rest) = (0_u64, text);
    while !rest.is_empty() {
        let after = rest.trim_start_matches(|letter: char| letter.is_ascii_digit());
        let number: u64 = rest.strip_suffix(after)?.parse().ok()?;
        let unit = UNITS.iter().find_map(|(name, ms)| Some((*ms, after.strip_prefix(name)?)));
        let (ms, after) = unit.or_else(|| after.is_empty().then_some((1_000, after)))?;
        total = total.checked_add(number.checked_mul(ms)?)?;
        rest = after.trim_start();
    }
    (total > 0).then(|| Span::from_ms(total))
}
