//! The options of Kong's entities, and of the plugins that are translated. The lists follow the schemas of Kong 3.10.
//! Kong Enterprise's plugins have no public source, so their lists have only the options that are certain.

use super::{
    config::{Config, listed_plugins, reference},
    consumer::names,
    plans::is_limit,
};
use crate::{
    draft::{Draft, Reach},
    lookup::Lookup,
    options::{self, KnownOptions, OptionDifference},
    remark::RemarkKind::{self, Changed, Exposed, Missing},
};
use std::collections::BTreeSet;

/// The plugins that are translated. INVARIANT: no other plugin reaches a translation, so none can skip this list.
pub const PLUGINS: &[(&str, KnownOptions)] = &[
    (
        "key-auth key-auth-enc",
        KnownOptions::protective(
            "key_names hide_credentials anonymous key_in_header key_in_query key_in_body run_on_preflight",
            "",
            &[REALM],
        ),
    ),
    ("basic-auth", KnownOptions::protective("anonymous hide_credentials", "", &[REALM])),
    (
        "jwt",
        KnownOptions::protective(
            "uri_param_names cookie_names header_names key_claim_name secret_is_base64 claims_to_verify anonymous \
             run_on_preflight maximum_expiration",
            "",
            &[REALM],
        ),
    ),
    (
        "openid-connect",
        KnownOptions::protective(
            "issuer audience_required audience client_id leeway scopes_required groups_required roles_required \
             anonymous run_on_preflight auth_methods hide_credentials",
            "client_secret redirect_uri scopes session_secret cache_tokens_salt ssl_verify timeout",
            &[
                ("audience_claim", r#"["aud"]"#, Exposed, "is not imported, so the audience is read from `aud`"),
                ("scopes_claim", r#"["scope"]"#, Exposed, "is not imported: set `scopes` on the issuer"),
            ],
        ),
    ),
    (
        "acl",
        KnownOptions::protective(
            "allow deny whitelist blacklist hide_groups_header include_consumer_groups always_use_authenticated_groups",
            "",
            &[],
        ),
    ),
    ("ip-restriction", KnownOptions::protective("allow deny whitelist blacklist status message", "", &[])),
    (
        "rate-limiting",
        KnownOptions::protective(
            "second minute hour day month year limit_by header_name path policy error_code error_message \
             hide_client_headers",
            "fault_tolerant sync_rate redis redis_host redis_port redis_password redis_username redis_ssl \
             redis_ssl_verify redis_server_name redis_timeout redis_database",
            &[],
        ),
    ),
    (
        "rate-limiting-advanced",
        KnownOptions::protective(
            "limit window_size window_type identifier header_name path strategy error_code error_message \
             hide_client_headers",
            "sync_rate redis dictionary_name lock_dictionary_name retry_after_jitter_max",
            &[
                ("namespace", "", Changed, "is not imported: if plugins shared it, give their routes one limit"),
                ("disable_penalty", "true", Changed, "is always on: rejected requests are not counted"),
                ("enforce_consumer_groups", "false", Exposed, "is not imported: give the groups `plans`"),
            ],
        ),
    ),
    (
        "request-size-limiting",
        KnownOptions::protective(
            "allowed_payload_size size_unit",
            "",
            &[("require_content_length", "false", Changed, "is not imported, so no request gets 411")],
        ),
    ),
    (
        "request-transformer request-transformer-advanced",
        KnownOptions::protective("http_method remove rename replace add append allow", "dots_in_keys", &[]),
    ),
    (
        "response-transformer response-transformer-advanced",
        KnownOptions::protective("remove rename replace add append allow transform", "dots_in_keys", &[]),
    ),
    ("request-termination", KnownOptions::plain("status_code message content_type body echo trigger", "", &[])),
    ("redirect", KnownOptions::plain("status_code location keep_incoming_path", "", &[])),
    (
        "cors",
        KnownOptions::protective(
            "origins headers exposed_headers methods max_age credentials preflight_continue private_network",
            "allow_origin_absent",
            &[],
        ),
    ),
    (
        "acme",
        KnownOptions::plain(
            "account_email api_uri tos_accepted domains eab_kid eab_hmac_key",
            "account_key cert_type rsa_key_size renew_threshold_days fail_backoff_minutes storage storage_config \
             enable_ipv4_common_name",
            &[("allow_any_domain", "false", Missing, "is not imported: list the hosts under `certificates`")],
        ),
    ),
];

const REALM: OptionDifference =
    ("realm", r#""service""#, Changed, "is not imported, so `WWW-Authenticate` names another realm");

const NOTHING: KnownOptions = KnownOptions::plain("", "", &[]);
const ENTITY: KnownOptions = KnownOptions::plain("id", "tags created_at updated_at ws_id _comment _ignore", &[]);
const INFO: KnownOptions = KnownOptions::protective("", "select_tags default_lookup_tags", &[]);
const PLUGIN: KnownOptions = KnownOptions::protective(
    "name config _config enabled protocols condition route service consumer consumer_group",
    "instance_name",
    &[],
);
const ROUTE: KnownOptions = KnownOptions::protective(
    "name service plugins filter_chains expression priority paths hosts methods headers snis sources destinations \
     protocols strip_path preserve_host regex_priority path_handling https_redirect_status_code",
    "request_buffering response_buffering",
    &[],
);
const SERVICE: KnownOptions = KnownOptions::protective(
    "name enabled url protocol host port path retries connect_timeout read_timeout routes plugins filter_chains \
     tls_verify ca_certificates client_certificate",
    "",
    &[
        ("write_timeout", "60000", Changed, "is not imported, so the other timeouts bound an upload"),
        ("tls_verify_depth", "", Changed, "is not imported, so longer certificate chains are accepted"),
    ],
);
const UPSTREAM: KnownOptions = KnownOptions::plain(
    "name targets algorithm hash_on hash_on_header hash_on_cookie hash_on_cookie_path hash_on_query_arg \
     hash_on_uri_capture host_header healthchecks.active.type healthchecks.active.timeout \
     healthchecks.active.http_path healthchecks.active.headers.Host healthchecks.active.headers.host \
     healthchecks.active.healthy.interval healthchecks.active.healthy.http_statuses \
     healthchecks.active.healthy.successes healthchecks.active.unhealthy.interval \
     healthchecks.active.unhealthy.http_statuses healthchecks.active.unhealthy.tcp_failures \
     healthchecks.active.unhealthy.timeouts healthchecks.active.unhealthy.http_failures",
    "slots hash_fallback_header hash_fallback_query_arg hash_fallback_uri_capture healthchecks.passive \
     healthchecks.active.concurrency healthchecks.active.https_verify_certificate sticky_sessions_cookie_path",
    &[
        ("hash_fallback", r#""none""#, Changed, "is not imported, so requests without the value are not sticky"),
        ("use_srv_name", "false", Missing, "is not imported: list the targets by name"),
        ("healthchecks.threshold", "0", Changed, "is not imported, so the last healthy target gets all requests"),
    ],
);
const CONSUMER: KnownOptions = KnownOptions::protective(
    "username custom_id plugins groups acls keyauth_credentials keyauth_enc_credentials basicauth_credentials \
     jwt_secrets hmacauth_credentials oauth2_credentials mtls_auth_credentials",
    "username_lower type",
    &[],
);

/// An entity that only points to another.
const REFERENCE: KnownOptions = KnownOptions::protective("name username custom_id", "", &[]);

/// The entities that are listed in a section of the file, of a consumer or of an upstream.
const SECTIONS: [(&str, KnownOptions); 12] = [
    ("consumer_group_consumers", KnownOptions::protective("consumer consumer_group", "", &[])),
    ("keyauth_enc_credentials", KnownOptions::protective("consumer key ttl", "", &[])),
    ("workspaces", KnownOptions::plain("", "name comment config meta", &[])),
    ("parameters", KnownOptions::plain("", "key value", &[])),
    ("consumers", CONSUMER),
    ("consumer_groups", KnownOptions::protective("name consumers plugins", "", &[])),
    ("upstreams", UPSTREAM),
    ("targets", KnownOptions::plain("upstream target weight failover", "", &[])),
    ("acls", KnownOptions::protective("consumer group", "", &[])),
    ("keyauth_credentials", KnownOptions::protective("consumer key ttl", "", &[])),
    ("basicauth_credentials", KnownOptions::protective("consumer username password", "", &[])),
    ("jwt_secrets", KnownOptions::protective("consumer key secret rsa_public_key algorithm", "", &[])),
];

/// The name of a plugin that is translated.
pub fn translated(name: &str) -> Option<&str> {
    options::of_plugin(PLUGINS, name).map(|_| name)
}

/// The fields that refer to another entity.
const REFERRING: [&str; 5] = ["service", "route", "consumer", "consumer_group", "upstream"];

/// The names and ids in the file, each with the field that refers to its kind of entity.
type DefinedNames = BTreeSet<(&'static str, String)>;

/// Reports every option of the configuration that is unknown or has no equivalent, and every reference that finds no
/// entity or several.
pub fn report(draft: &mut Draft, config: &Config<'_>) {
    let root = config.root;
    let defined = defined_names(draft, config);
    INFO.report(draft, "_info", root.get("_info"), &NOTHING);
    let services = config.services.iter().map(|service| ("service", service.node, &SERVICE));
    let routes = config.routes.iter().map(|route| ("route", route.node, &ROUTE));
    for (kind, node, known) in services.chain(routes) {
        draft.confining(&Reach::Origin(node.origin()), |draft| {
            report_entity(draft, &subject(kind, node), node, known);
            report_plugins(draft, config, &defined, node, true);
        });
    }
    for (section, members, field) in
        [("consumers", "groups", "consumer_group"), ("consumer_groups", "consumers", "consumer")]
    {
        for owner in root.get(section).maps() {
            let subject = format!("{members} of {}", subject(section.trim_end_matches('s'), owner));
            for node in owner.get(members).items() {
                if node.is_map() {
                    REFERENCE.report(draft, &subject, node, &ENTITY);
                }
                report_undefined(draft, &defined, &subject, Exposed, [(field, node)]);
            }
        }
    }
    report_plugins(draft, config, &defined, root, true);
    for owner in [root].into_iter().chain(root.get("consumers").maps()).chain(root.get("upstreams").maps()) {
        for (section, known) in &SECTIONS {
            // A lost membership can admit a caller. A lost credential or target cannot.
            let kind = if matches!(*section, "acls" | "consumer_group_consumers") { Exposed } else { Missing };
            for node in owner.get(section).maps() {
                let subject = subject(section.trim_end_matches('s'), node);
                let consumer = names(node).into_iter().next().filter(|_| *section == "consumers");
                draft.confining(&consumer.map_or(Reach::All, Reach::Consumer), |draft| {
                    report_entity(draft, &subject, node, known);
                    report_undefined(draft, &defined, &subject, kind, references(node));
                    report_plugins(draft, config, &defined, node, false);
                });
            }
        }
    }
}

fn defined_names(draft: &mut Draft, config: &Config<'_>) -> DefinedNames {
    let mut defined = DefinedNames::new();
    for field in REFERRING {
        let section = format!("{field}s");
        let entities: Vec<Lookup<'_>> = match field {
            "route" => config.routes.iter().map(|route| route.node).collect(),
            _ => config.root.get(&section).maps(),
        };
        options::report_repeated_names(draft, &section, &entities, &["name", "username", "custom_id", "id"]);
        defined.extend(entities.into_iter().flat_map(names).map(|name| (field, name)));
    }
    defined
}

fn references(node: Lookup<'_>) -> [(&'static str, Lookup<'_>); 5] {
    REFERRING.map(|field| (field, node.get(field)))
}

/// Reports the options of an entity, and of its references to others.
fn report_entity(draft: &mut Draft, subject: &str, node: Lookup<'_>, known: &KnownOptions) {
    known.report(draft, subject, node, &ENTITY);
    for (field, other) in references(node).into_iter().filter(|(_, other)| other.is_map()) {
        REFERENCE.report(draft, &format!("{field} of {subject}"), other, &ENTITY);
    }
}

/// Reports the references to entities that the file lacks.
fn report_undefined<const COUNT: usize>(
    draft: &mut Draft,
    defined: &DefinedNames,
    subject: &str,
    kind: RemarkKind,
    references: [(&'static str, Lookup<'_>); COUNT],
) {
    for (field, node) in references {
        if reference(node).is_some_and(|name| !defined.contains(&(field, name))) {
            let message = format!(
                "{subject}: its {field} is not in this file, so what it sets may not apply: correct the name, or add \
                 the {field} and import again"
            );
            // It may have been meant for any of them.
            draft.confining(&Reach::All, |draft| draft.remark_at_line(kind, node.line(), message));
        }
    }
}

/// `is_for_routes` unless the owner is a consumer or a group.
fn report_plugins(
    draft: &mut Draft,
    config: &Config<'_>,
    defined: &DefinedNames,
    owner: Lookup<'_>,
    is_for_routes: bool,
) {
    for chain in owner.get("filter_chains").maps() {
        report_undefined(draft, defined, "filter chain", Exposed, references(chain));
    }
    for node in listed_plugins(owner).into_iter().filter(|node| node.get("enabled").truth() != Some(false)) {
        let name = node.get("name").text();
        let subject = format!("plugin {}", name.as_deref().unwrap_or("without a name"));
        report_undefined(draft, defined, &subject, Exposed, references(node));
        let Some(name) = name else {
            let message = "an entry of `plugins` has no `name`, so it is not imported".to_owned();
            draft.remark_at_line(Missing, node.line(), message);
            continue;
        };
        let is_applied = is_for_routes && node.get("config").is_there() && !node.get("consumer_group").is_there();
        let reach = reference(node.get("consumer")).map(Reach::Consumer);
        let report = |draft: &mut Draft| report_plugin(draft, config, &subject, &name, node);
        match reach.or_else(|| is_applied.then(|| Reach::Origin(node.get("config").origin()))) {
            Some(reach) => draft.confining(&reach, report),
            None => report(draft),
        }
    }
}

fn report_plugin(draft: &mut Draft, config: &Config<'_>, subject: &str, name: &str, node: Lookup<'_>) {
    report_entity(draft, subject, node, &PLUGIN);
    if let Some(known) = options::of_plugin(PLUGINS, name) {
        known.report(draft, subject, node.get("config"), &NOTHING);
    }
    if is_limit(node) && !config.marks_expressions && !node.get("config").either(&["policy", "strategy"]).is_there() {
        let message = format!(
            "{subject}: before version 3, Kong counted in its database by default, but each node now admits the \
                 whole amount: remove `scope: node` from the limit"
        );
        draft.remark_at_line(Exposed, node.line(), message);
    }
}

fn subject(kind: &str, node: Lookup<'_>) -> String {
    node.either(&["name", "username"]).text().map_or_else(|| kind.to_owned(), |name| format!("{kind} {name}"))
}
