//! An edit of each field of a route and of an upstream, or the reason why there is none.

use std::collections::BTreeSet;
use tests::json::Value;

/// An edit of the route `api` or of its upstream. Fields are JSON with single quotes, and `null` removes one.
#[derive(Debug)]
pub struct FieldEdit {
    pub field: &'static str,
    /// What the route has before, besides a host, a path and its upstream.
    pub setup: &'static str,
    pub change: &'static str,
    /// The method and path of the client's call, and then a header on each line. It also sends a key.
    pub call: &'static str,
    pub effect: EditEffect,
}

#[derive(Debug)]
pub enum EditEffect {
    /// Every call fails.
    Breaks,
    Harmless,
    /// Why no scene edits the field.
    Omitted(&'static str),
}

const fn breaks(field: &'static str, setup: &'static str, change: &'static str, call: &'static str) -> FieldEdit {
    FieldEdit { field, setup, change, call, effect: EditEffect::Breaks }
}

const fn harmless(field: &'static str, setup: &'static str, change: &'static str) -> FieldEdit {
    FieldEdit { field, setup, change, call: GET, effect: EditEffect::Harmless }
}

const fn omitted(field: &'static str, why: &'static str) -> FieldEdit {
    FieldEdit { field, setup: "", change: "", call: "", effect: EditEffect::Omitted(why) }
}

const GET: &str = "GET /v1/x";
const POST: &str = "POST /v1/x";
const SLOW: &str = "GET /v1/x\nx-slow: 1";
const BROWSER: &str = "PUT /v1/x\norigin: ORIGIN";
const CORS: &str = "'cors': {'origins': ['ORIGIN']}";
const SPLIT: &str = "'upstream': null, 'split': {'api': 1, 'spare': 1}";
const CONTENT: &str = "the response is no error, and the watch does not judge content";
const NO_TLS: &str = "the upstreams have no TLS; an edit of `targets` makes the handshake fail";
const OLD_NAME: &str = "it is the earlier name of another field";

#[rustfmt::skip]
pub const EDITS: &[FieldEdit] = &[
    omitted("route.listeners", "the clients of all scenes call the port of the settings, and the node has no other"),
    breaks("route.hosts", "", "'hosts': ['api.exmaple.com']", GET),
    breaks("route.paths", "", "'paths': ['/vl/{*rest}']", GET),
    breaks("route.paths", CORS, "'paths': ['/vl/{*rest}']", BROWSER),
    breaks("route.methods", "", "'methods': ['PUT']", GET),
    breaks("route.methods", CORS, "'methods': ['GET']", BROWSER),
    breaks("route.method_override", "'method_override': true", "'method_override': null", "POST /v1/x\nx-http-method-override: PUT"),
    breaks("route.match", "", "'match': {'headers': {'x-version': '2'}}", GET),
    breaks("route.mcp", "'paths': ['/v1/x']", "'mcp': {}", "POST /v1/x\norigin: https://other.example.com"),
    breaks("route.allow_in_path", "'allow_in_path': ['encoded-slash']", "'allow_in_path': null", "GET /v1/a%2Fb"),
    omitted("route.paths_may_hold", OLD_NAME),
    breaks("route.upstream", "", "'upstream': 'broken'", GET),
    breaks("route.split", "'upstream': null, 'split': {'api': 1, 'broken': 0}", "'split': {'api': 0, 'broken': 1}", GET),
    harmless("route.split_by", SPLIT, "'split_by': 'ip'"),
    harmless("route.rollback", SPLIT, "'rollback': {'to': 'api', 'errors': '5%'}"),
    omitted("route.split_return", OLD_NAME),
    breaks("route.respond", "", "'upstream': null, 'respond': {'status': 410}", GET),
    omitted("route.redirect", CONTENT),
    breaks("route.exchange", "'methods': ['POST']", "'upstream': null, 'exchange': {'issuer': 'own'}", POST),
    omitted("route.key_set", CONTENT),
    omitted("route.usage", CONTENT),
    breaks("route.decide_only", "", "'upstream': null, 'decide_only': true", GET),
    omitted("route.exact_paths", "it needs `decide_only`, and the node has no decisions listener"),
    harmless("route.mirror", "", "'mirror': {'upstream': 'broken'}"),
    breaks("route.rewrite", "", "'rewrite': {'path': '/v2/{rest}'}", GET),
    breaks("route.headers", "", "'headers': {'request': {'set': {'x-debug': '1'}}}", "GET /v1/x\nx-rejects: x-debug"),
    breaks("route.mask", "", "'mask': [{'fields': ['card']}]", "GET /v1/malformed"),
    breaks("route.cache", "", "'cache': {'ttl': '1min'}", "GET /v1/x\ncache-control: only-if-cached"),
    harmless("route.compress", "", "'compress': true"),
    harmless("route.errors", "", "'errors': {'default': {'status': 400}}"),
    breaks("route.cors", CORS, "'cors': null", BROWSER),
    breaks("route.cors", CORS, "'cors': {'origins': ['https://app.exmaple.com']}", BROWSER),
    breaks("route.cors", CORS, "'cors': {'origins': ['ORIGIN'], 'methods': ['GET']}", BROWSER),
    breaks("route.cors", CORS, "'cors': {'origins': ['ORIGIN'], 'headers': ['apikey']}", BROWSER),
    harmless("route.deprecated", "", "'deprecated': {'since': '2020-01-01'}"),
    breaks("route.validate", "", "'validate': {'body': 'order'}", POST),
    omitted("route.firewall", "the node has no rule set, and rejects the field"),
    breaks("route.authenticate", "", "'authenticate': ['basic']", GET),
    omitted("route.accept_teams", "it withdraws access by name, which the histories do under a watch"),
    breaks("route.key_headers", "", "'key_headers': ['apikey']", GET),
    breaks("route.key_headers", "'authenticate': ['api_key', 'anonymous'], 'anonymous_limits': ['scarce']", "'key_headers': ['apikey']", GET),
    breaks("route.forward_key", "'forward_key': true", "'forward_key': null", "GET /v1/x\nx-needs: x-api-key=KEY"),
    harmless("route.keep_request_id", "", "'keep_request_id': true"),
    breaks("route.forward_auth", "", "'forward_auth': {'upstream': 'broken'}", GET),
    breaks("route.policies", "", "'policies': 'on'", GET),
    breaks("route.attributes", "'policies': 'on', 'attributes': {'open': 'yes'}", "'attributes': {'opne': 'yes'}", GET),
    harmless("route.when_isolated", "", "'when_isolated': 'serve'"),
    harmless("route.isolated_max", "'when_isolated': 'serve'", "'isolated_max': '1h'"),
    harmless("route.on_revoke", "", "'on_revoke': 'finish'"),
    omitted("route.log", "whether calls fail depends on the node's disk, and not on the edit"),
    breaks("route.body_bytes_max", "", "'body_bytes_max': 4", POST),
    breaks("route.response_timeout", "", "'response_timeout': '10ms'", SLOW),
    breaks("route.limits", "", "'limits': ['scarce']", GET),
    breaks("route.anonymous_limits", "'authenticate': ['basic', 'anonymous'], 'anonymous_limits': ['ample']", "'anonymous_limits': ['scarce']", GET),
    breaks("route.cost", "'limits': ['hourly']", "'cost': 50000", GET),
    harmless("route.limit_headers", "'limits': ['ample']", "'limit_headers': ['x-ratelimit']"),
    harmless("route.limit_messages", "'limits': ['ample']", "'limit_messages': true"),
    breaks("route.translate", "", "'translate': 'form'", "POST /v1/x\nx-needs: content-type=application/json"),
    harmless("route.priority", "", "'priority': 'low'"),
    breaks("upstream.targets", "", "'targets': ['BROKEN']", GET),
    breaks("upstream.targets", "", "'targets': ['https://SERVER']", GET),
    harmless("upstream.backup_targets", "", "'backup_targets': ['BROKEN']"),
    harmless("upstream.addresses", "", "'addresses': {'operator': 'discovery', 'networks': ['10.0.0.0/8']}"),
    harmless("upstream.balance", "", "'balance': 'round-robin'"),
    harmless("upstream.protocol", "", "'protocol': 'http2'"),
    breaks("upstream.proxy_protocol", "", "'proxy_protocol': 'v1'", GET),
    harmless("upstream.retries", "", "'retries': 0"),
    harmless("upstream.retry_on", "", "'retry_on': [503]"),
    harmless("upstream.health", "", "'health': {'path': '/v1/health'}"),
    harmless("upstream.health", "", "'health': {'path': '/v1/health', 'statuses': [200, 401]}"),
    omitted("upstream.ca", NO_TLS),
    omitted("upstream.server_name", NO_TLS),
    omitted("upstream.subject_alt_names", NO_TLS),
    omitted("upstream.client_certificate", NO_TLS),
    breaks("upstream.host", "", "'host': 'target'", "GET /v1/x\nx-needs: host=api.example.com"),
    omitted("upstream.cookie_domain", "it only chooses among targets, and the upstream has one"),
    harmless("upstream.exact_paths", "", "'exact_paths': true"),
    harmless("upstream.forward_token", "", "'forward_token': true"),
    harmless("upstream.forward_caller", "", "'forward_caller': false"),
    omitted("upstream.identity_token", "calls fail only until the new node has a signing key"),
    breaks("upstream.credentials", "", "'credentials': {'bearer': 'secret:shared'}", "GET /v1/x\nx-rejects: authorization"),
    harmless("upstream.title_case_headers", "", "'title_case_headers': true"),
    breaks("upstream.remove_headers", "", "'remove_headers': ['x-tenant']", "GET /v1/x\nx-tenant: a\nx-needs: x-tenant=a"),
    breaks("upstream.request_headers", "", "'request_headers': {'set': {'x-tenant': 'b'}}", "GET /v1/x\nx-tenant: a\nx-needs: x-tenant=a"),
    harmless("upstream.connect_timeout", "", "'connect_timeout': '20s'"),
    breaks("upstream.total_timeout", "", "'total_timeout': '10ms'", SLOW),
    breaks("upstream.response_timeout", "", "'response_timeout': '10ms'", SLOW),
    harmless("upstream.idle_timeout", "", "'idle_timeout': '2min'"),
    harmless("upstream.connections_max", "", "'connections_max': 50"),
    harmless("upstream.connection_age_max", "", "'connection_age_max': '1min'"),
    harmless("upstream.requests_max", "", "'requests_max': 50"),
];

#[test]
fn every_field_has_an_edit_or_a_reason() {
    // Generated from the product's tables of fields.
    let schema: Value = serde_json::from_str(include_str!("../../../deploy/resources.schema.json")).unwrap();
    let fields = ["route", "upstream"].into_iter().flat_map(|kind| {
        schema["definitions"][kind]["properties"].as_object().unwrap().keys().map(move |name| format!("{kind}.{name}"))
    });
    assert_eq!(BTreeSet::from_iter(EDITS.iter().map(|edit| edit.field.to_owned())), fields.collect());
    for FieldEdit { field, change, effect, .. } in EDITS {
        match effect {
            EditEffect::Omitted(why) => assert!(!why.is_empty(), "{field}"),
            _ => assert!(change.contains(&format!("'{}':", field.split_once('.').unwrap().1)), "{field}: {change}"),
        }
    }
}
