//! The options of APISIX's entities, and of the plugins that are translated. The lists follow the schemas of APISIX 3.18.

use super::{is_enabled, plugins_of};
use crate::{
    draft::{Draft, Reach},
    lookup::Lookup,
    options::{self, KnownOptions, OptionDifference},
    remark::RemarkKind::{Changed, Exposed, Missing},
};

/// The plugins that are translated. INVARIANT: no other plugin reaches a translation, so none can skip this list. An
/// authentication plugin has the options of a route and those of a consumer. APISIX ignores each in the other place.
pub const PLUGINS: &[(&str, KnownOptions)] = &[
    ("key-auth", KnownOptions::protective("header query hide_credentials anonymous_consumer key", "", &[REALM])),
    ("basic-auth", KnownOptions::protective("hide_credentials anonymous_consumer username password", "", &[REALM])),
    (
        "jwt-auth",
        KnownOptions::protective(
            "header query cookie hide_credentials key_claim_name anonymous_consumer claims_to_verify key secret \
             public_key algorithm base64_secret lifetime_grace_period",
            "store_in_ctx exp private_key",
            &[REALM],
        ),
    ),
    ("multi-auth", KnownOptions::protective("auth_plugins", "", &[])),
    (
        "openid-connect",
        KnownOptions::protective(
            "discovery client_id client_secret bearer_only introspection_endpoint introspection_interval public_key \
             use_jwks token_signing_alg_values_expected required_scopes claim_schema claim_validator iat_slack \
             set_access_token_header access_token_in_authorization_header set_id_token_header set_userinfo_header \
             set_refresh_token_header set_raw_id_token_header",
            // Most of these belong to browser login, which has its own remark.
            "scope session session_contents logout_path redirect_uri post_logout_redirect_uri use_pkce par dpop \
             token_endpoint_auth_method authorization_params renew_access_token_on_expiry access_token_expires_in \
             access_token_expires_leeway refresh_session_interval force_reauthorize use_nonce revoke_tokens_on_logout \
             client_rsa_private_key client_rsa_private_key_id client_jwt_assertion_expires_in \
             client_jwt_assertion_alg client_jwt_assertion_audience accept_none_alg accept_unsupported_alg timeout \
             jwk_expires_in jwt_verification_cache_ignore cache_segment",
            &[
                REALM,
                SSL_VERIFY,
                ("unauth_action", r#""deny""#, Changed, "is not imported, so a request without a token gets 401"),
                ("proxy_opts", "", Missing, "is not imported: set HTTPS_PROXY on each node"),
                (
                    "introspection_endpoint_auth_method",
                    r#""client_secret_basic""#,
                    Changed,
                    "is not imported: let the provider accept client_secret_basic",
                ),
                ("introspection_expiry_claim", r#""exp""#, Changed, "is not imported, so `exp` ends a token"),
                ("introspection_addon_headers", "", Exposed, "is not imported, so the provider cannot check them"),
            ],
        ),
    ),
    (
        "forward-auth",
        KnownOptions::protective(
            "uri request_method request_headers extra_headers upstream_headers client_headers timeout \
             allow_degradation status_on_error",
            "keepalive keepalive_timeout keepalive_pool max_req_body_size",
            &[SSL_VERIFY, ("host", "", Changed, "is ignored, as in every release of APISIX: `uri` names the service")],
        ),
    ),
    (
        "consumer-restriction",
        KnownOptions::protective("type whitelist blacklist allowed_by_methods rejected_code rejected_msg", "", &[]),
    ),
    ("ip-restriction", KnownOptions::protective("whitelist blacklist message response_code", "", &[])),
    (
        "limit-count",
        KnownOptions::protective(
            "count time_window group key key_type policy rejected_code rejected_msg show_limit_quota_header",
            COUNTER_STORE,
            &[
                (
                    "window_type",
                    r#""fixed""#,
                    Changed,
                    "becomes a calendar window or a token bucket, which admits more at a window's start",
                ),
                ("rules", "", Exposed, "is not imported, so its limits no longer apply: add a limit for each rule"),
            ],
        ),
    ),
    (
        "limit-req",
        KnownOptions::protective(
            "rate burst nodelay key key_type policy rejected_code rejected_msg",
            COUNTER_STORE,
            &[],
        ),
    ),
    (
        "limit-conn",
        KnownOptions::protective(
            "conn burst default_conn_delay only_use_default_delay key key_type policy rejected_code rejected_msg",
            COUNTER_STORE,
            &[
                ("key_ttl", "3600", Changed, "is not imported, so a request counts until it ends"),
                ("rules", "", Exposed, "is not imported, so its limits no longer apply: add a limit for each rule"),
            ],
        ),
    ),
    ("client-control", KnownOptions::protective("max_body_size", "", &[])),
    (
        "cors",
        KnownOptions::protective(
            "allow_origins allow_origins_by_regex allow_origins_by_metadata allow_methods allow_headers \
             expose_headers max_age allow_credential",
            "",
            &[
                ("allow_credentials", "false", Changed, "is ignored, as by APISIX, whose option is `allow_credential`"),
                ("timing_allow_origins", "", Missing, NO_TIMING),
                ("timing_allow_origins_by_regex", "", Missing, NO_TIMING),
            ],
        ),
    ),
    (
        "proxy-rewrite",
        KnownOptions::protective(
            "uri regex_uri host method scheme headers",
            "",
            &[("use_real_request_uri_unsafe", "false", Changed, "is not imported: see `allow_in_path` (docs/http.md)")],
        ),
    ),
    (
        "response-rewrite",
        KnownOptions::protective("headers body body_base64 status_code filters vars", "max_resp_body_size", &[]),
    ),
    (
        "gzip brotli",
        KnownOptions::plain("types min_length", "comp_level http_version buffers vary mode lgwin lgblock", &[]),
    ),
    (
        "redirect",
        KnownOptions::plain(
            "uri regex_uri http_to_https ret_code",
            "",
            &[
                ("append_query_string", "false", Missing, "is not imported: check `redirect` on the route"),
                ("encode_uri", "false", Changed, "is not imported: check `redirect` on the route"),
            ],
        ),
    ),
    (
        "mocking",
        KnownOptions::plain(
            "response_status content_type response_example response_schema response_headers",
            "with_mock_header",
            &[("delay", "0", Changed, NO_DELAY)],
        ),
    ),
    (
        "fault-injection",
        KnownOptions::plain(
            "abort.http_status abort.body abort.headers abort.percentage abort.vars",
            "",
            &[("delay", "", Changed, NO_DELAY)],
        ),
    ),
];

const REALM: OptionDifference = ("realm", "", Changed, "is not imported, so `WWW-Authenticate` names another realm");
const SSL_VERIFY: OptionDifference = ("ssl_verify", "true", Changed, "is always on: for a private CA, set `ca`");
const NO_TIMING: &str = "is not imported: set Timing-Allow-Origin in the route's `headers`";
const NO_DELAY: &str = "is not imported, so responses are not delayed";
const COUNTER_STORE: &str = "allow_degradation sync_interval redis_host redis_port redis_username redis_password \
    redis_database redis_timeout redis_ssl redis_ssl_verify redis_keepalive_timeout redis_keepalive_pool \
    redis_cluster_nodes redis_cluster_name redis_cluster_ssl redis_cluster_ssl_verify redis_sentinels \
    redis_master_name redis_role redis_connect_timeout redis_read_timeout sentinel_username sentinel_password";

/// What every plugin may have.
const META: KnownOptions = KnownOptions::plain(
    "_meta.disable _meta.filter _meta.pre_function _meta.error_response",
    "",
    &[
        ("_meta.priority", "", Exposed, "is not imported: check that no guard relied on the order of plugins"),
        (
            "disable",
            "false",
            Changed,
            "has no effect since APISIX 3, so the plugin is imported: to turn it off, use `_meta.disable`",
        ),
    ],
);
const ENTITY: KnownOptions = KnownOptions::plain("id name", "desc labels create_time update_time", &[]);
const UPSTREAM: KnownOptions = KnownOptions::plain(
    "nodes type hash_on key scheme pass_host upstream_host retries discovery_type discovery_args service_name \
     timeout.connect timeout.read tls.client_cert tls.client_key tls.client_cert_id checks.active.type \
     checks.active.timeout checks.active.host checks.active.http_path checks.active.healthy.interval \
     checks.active.healthy.http_statuses checks.active.healthy.successes checks.active.unhealthy.interval \
     checks.active.unhealthy.http_statuses checks.active.unhealthy.http_failures \
     checks.active.unhealthy.tcp_failures checks.active.unhealthy.timeouts checks.active.port",
    "tls.verify keepalive_pool checks.passive checks.active.concurrency \
     checks.active.https_verify_certificate",
    &[
        ("timeout.send", "60", Changed, "is not imported, so the other timeouts bound an upload"),
        ("retry_timeout", "0", Changed, "is not imported, so only `retries` bounds the attempts"),
        ("checks.active.http_method", r#""GET""#, Missing, "is not imported, so checks use GET"),
        ("checks.active.http_req_body", r#""""#, Missing, "is not imported, so checks have no body"),
    ],
);
const NODE: KnownOptions = KnownOptions::plain("host port weight priority", "metadata", &[]);
const WITH_PLUGINS: KnownOptions = KnownOptions::protective("plugins", "", &[]);

const CORS_METADATA: KnownOptions = KnownOptions::protective("allow_origins", "", &[]);

/// The sections that list entities.
const SECTIONS: [(&str, KnownOptions); 9] = [
    ("plugins", KnownOptions::plain("", "stream", &[])),
    (
        "routes",
        KnownOptions::protective(
            "status uri uris host hosts methods priority vars filter_func remote_addr remote_addrs plugins script \
             script_id plugin_config_id service_id upstream upstream_id enable_websocket timeout.read",
            "",
            &[
                ("timeout.send", "60", Changed, "is not imported, so the other timeouts bound an upload"),
                ("timeout.connect", "", Changed, "is not imported: set `connect_timeout` on the upstream"),
            ],
        ),
    ),
    ("services", KnownOptions::protective("hosts plugins script upstream upstream_id enable_websocket", "", &[])),
    ("consumers", KnownOptions::protective("username group_id plugins", "", &[])),
    ("upstreams", UPSTREAM),
    ("credentials", WITH_PLUGINS),
    ("consumer_groups", WITH_PLUGINS),
    ("plugin_configs", WITH_PLUGINS),
    ("global_rules", WITH_PLUGINS),
];

/// The name of a plugin that is translated.
pub fn translated(name: &str) -> Option<&str> {
    options::of_plugin(PLUGINS, name).map(|_| name)
}

/// Reports every option of the configuration that is unknown or has no equivalent.
pub fn report(draft: &mut Draft, root: Lookup<'_>) {
    for section in ["services", "upstreams", "plugin_configs", "plugin_metadata", "consumer_groups"] {
        options::report_repeated_names(draft, section, &root.get(section).maps(), &["id"]);
    }
    options::report_repeated_names(draft, "consumers", &root.get("consumers").maps(), &["username"]);
    for node in root.get("plugin_metadata").maps() {
        let name = node.get("id").text().unwrap_or_default();
        let is_protective = options::of_plugin(PLUGINS, &name).is_some_and(|known| known.is_protective);
        let unread = KnownOptions { is_protective, ..KnownOptions::plain("", "", &[]) };
        let known = if name == "cors" { CORS_METADATA } else { unread };
        known.report(draft, &format!("plugin_metadata {name}"), node, &ENTITY);
    }
    for (section, known) in &SECTIONS {
        for node in root.get(section).maps().into_iter().map(Lookup::lenient) {
            let reach = match *section {
                "routes" | "services" | "plugin_configs" => Reach::Origin(node.origin()),
                "consumers" => node.get("username").literal().map_or(Reach::All, Reach::Consumer),
                _ => Reach::All,
            };
            draft.confining(&reach, |draft| report_entity(draft, section, node, known));
        }
    }
}

fn report_entity(draft: &mut Draft, section: &str, node: Lookup<'_>, known: &KnownOptions) {
    let name = node.either(&["name", "username", "id", "uri"]).text().unwrap_or_default();
    let subject = format!("{} {name}", section.trim_end_matches('s'));
    let subject = subject.trim_end();
    known.report(draft, subject, node, &ENTITY);
    let (inline, of_inline) = (node.get("upstream"), format!("upstream of {subject}"));
    UPSTREAM.report(draft, &of_inline, inline, &ENTITY);
    for target in [node, inline].into_iter().flat_map(|upstream| upstream.get("nodes").maps()) {
        NODE.report(draft, &format!("node of {subject}"), target, &ENTITY);
    }
    let listed = node.get("plugins").get("multi-auth").get("auth_plugins").maps();
    for (name, config) in plugins_of(node).chain(listed.into_iter().flat_map(Lookup::all_entries)) {
        if let Some(known) = options::of_plugin(PLUGINS, name).filter(|_| is_enabled(&(name, config))) {
            known.report(draft, &format!("plugin {name}"), config, &META);
        }
    }
}
