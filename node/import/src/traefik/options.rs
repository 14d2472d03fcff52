//! The options that the importer knows, for every part of the configuration that routers use. Any other option is
//! reported, however deeply it is nested.

use crate::{
    draft::Draft,
    lookup::Lookup,
    remark::RemarkKind::{self, Changed, Exposed, Missing},
};
use OptionUse::{Differs, Known, Nested};
use std::collections::BTreeSet;

/// What the import does with an option.
#[derive(Clone, Copy)]
pub enum OptionUse {
    /// The code that reads it imports or reports all of it, or it only tunes Traefik.
    Known,
    /// It has options of its own, or is a list of items that have them.
    Nested(OptionTable),
    /// It is not imported, with this consequence.
    Differs(RemarkKind, &'static str),
}

/// Names, separated by spaces, with their use.
pub type OptionTable = &'static [(&'static str, OptionUse)];

pub const HTTP: OptionTable = &[("routers services middlewares serversTransports", Known)];

pub const ROUTER: OptionTable = &[
    ("rule service middlewares entryPoints priority ruleSyntax parentRefs", Known),
    ("observability", Nested(&[("accessLogs metrics tracing traceVerbosity", Known)])),
    ("tls", Nested(&[("options certResolver", Known), ("domains", Nested(&[("main sans", Known)]))])),
];

pub const TLS_OPTIONS: OptionTable = &[
    ("minVersion preferServerCipherSuites", Known),
    ("clientAuth", Nested(&[("caFiles clientAuthType", Known)])),
    (
        "maxVersion cipherSuites curvePreferences alpnProtocols disableSessionTickets sniStrict",
        Differs(Changed, "the gateway's own TLS settings apply (docs/certificates.md)"),
    ),
];

pub const SERVICE: OptionTable = &[
    // The route is closed if its service has one of these.
    ("middlewares mirroring highestRandomWeight", Known),
    ("loadBalancer", Nested(BALANCER)),
    (
        "failover",
        Nested(&[
            ("service fallback healthCheck", Known),
            ("errors", Differs(Changed, "no status sends a request to the fallback: set `retry_on` on the upstream")),
        ]),
    ),
    (
        "weighted",
        Nested(&[
            ("services", Nested(&[("name weight", Known)])),
            ("sticky", Differs(Changed, "a client's requests go to any of the services: set `split_by` on the route")),
            ("healthCheck", Differs(Changed, "a service without healthy servers keeps its share of the requests")),
        ]),
    ),
];

const BALANCER: OptionTable = &[
    ("passHostHeader sticky serversTransport", Known),
    ("responseForwarding", Nested(&[("flushInterval", Known)])),
    ("servers", Nested(&[("url weight preservePath", Known)])),
    ("strategy", Differs(Changed, "the least busy target is used: set `balance` on the upstream")),
    ("passiveHealthCheck", Differs(Changed, "failing targets are ejected by the gateway's own rules")),
    (
        "healthCheck",
        Nested(&[
            ("path hostname port interval timeout", Known),
            (
                "scheme mode method status unhealthyInterval followRedirects headers",
                Differs(Changed, "the check may give another result: review the upstream's `health`"),
            ),
        ]),
    ),
];

const FORWARD_AUTH: OptionTable = &[
    ("address authResponseHeaders authRequestHeaders tls addAuthCookiesToResponse", Known),
    ("authResponseHeadersRegex forwardBody maxBodySize preserveRequestMethod authSigninURL", Known),
    (
        "trustForwardHeader",
        Differs(
            Changed,
            "the service gets X-Forwarded-* values only as gateway.trusted_proxies and trusted_headers allow",
        ),
    ),
    ("headerField", Differs(Changed, "the access log does not name the user")),
    ("maxResponseBodySize", Differs(Changed, "the size of the service's response no longer rejects a request")),
    ("preserveLocationHeader", Differs(Changed, "clients always get the service's Location as it is")),
];

const RATE_LIMIT: OptionTable = &[
    ("average period burst", Known),
    (
        "redis",
        Nested(&[
            ("endpoints tls username password db poolSize minIdleConns maxActiveConns", Known),
            ("readTimeout writeTimeout dialTimeout", Known),
        ]),
    ),
    ("sourceCriterion", Nested(SOURCE)),
];

const IN_FLIGHT: OptionTable = &[("amount", Known), ("sourceCriterion", Nested(SOURCE))];

const SOURCE: OptionTable = &[
    ("requestHeaderName requestHost", Known),
    (
        "ipStrategy",
        Nested(&[
            (
                "depth excludedIPs",
                Differs(Changed, "all clients behind a proxy share one count until it is in gateway.trusted_proxies"),
            ),
            (
                "ipv6Subnet",
                Differs(Changed, "each /64 has its own count, so a client with a larger network gets several"),
            ),
        ]),
    ),
];

// The route is closed if `ipStrategy` has an effect.
const ALLOW_LIST: OptionTable =
    &[("sourceRange rejectStatusCode", Known), ("ipStrategy", Nested(&[("depth excludedIPs ipv6Subnet", Known)]))];

const BASIC_AUTH: OptionTable = &[
    ("users usersFile removeHeader headerField", Known),
    ("realm", Differs(Changed, "`WWW-Authenticate` names another realm")),
];

const BUFFERING: OptionTable = &[
    ("maxRequestBodyBytes memRequestBodyBytes memResponseBodyBytes", Known),
    ("maxResponseBodyBytes", Differs(Exposed, "clients get responses of any size: bound them in the upstream")),
    ("retryExpression", Differs(Changed, "the upstream's `retries` applies to idempotent requests")),
];

const COMPRESS: OptionTable = &[
    ("includedContentTypes excludedContentTypes minResponseBodyBytes encodings", Known),
    ("defaultEncoding", Differs(Changed, "clients that name no encoding get uncompressed responses")),
];

/// Checks the options of a middleware, whose type is in lower case.
pub fn check_middleware(draft: &mut Draft, name: &str, kind: &str, config: Lookup<'_>) {
    let (table, unknown): (OptionTable, _) = match kind {
        "forwardauth" => (FORWARD_AUTH, Exposed),
        "basicauth" => (BASIC_AUTH, Exposed),
        "ratelimit" => (RATE_LIMIT, Exposed),
        "inflightreq" => (IN_FLIGHT, Exposed),
        "ipallowlist" | "ipwhitelist" => (ALLOW_LIST, Exposed),
        "buffering" => (BUFFERING, Exposed),
        "chain" => (&[("middlewares", Known)], Exposed),
        "compress" => (COMPRESS, Missing),
        "addprefix" => (&[("prefix", Known)], Missing),
        "stripprefix" => (
            &[("prefixes", Known), ("forceSlash", Differs(Changed, "a path that is only the prefix becomes /"))],
            Missing,
        ),
        "stripprefixregex" => (&[("regex", Known)], Missing),
        "replacepath" => (&[("path", Known)], Missing),
        "replacepathregex" => (&[("regex replacement", Known)], Missing),
        "redirectscheme" => (&[("scheme port permanent", Known)], Missing),
        "redirectregex" => (&[("regex replacement permanent", Known)], Missing),
        // `headers` reports its own options, and the other types are reported as a whole.
        _ => return,
    };
    check(draft, &format!("middleware {name}"), config, table, unknown);
}

/// Reports the options of `node` that are not imported. Those that the table lacks get a remark of the kind `unknown`.
pub fn check(draft: &mut Draft, owner: &str, node: Lookup<'_>, table: OptionTable, unknown: RemarkKind) {
    if !draft.is_news(&format!("options of {owner}")) {
        return;
    }
    let mut waiting = vec![(String::new(), node.lenient(), table)];
    while let Some((path, node, table)) = waiting.pop() {
        let mut seen = BTreeSet::new();
        for (name, value) in node.entries() {
            let is_named = |(names, _): &&(&str, OptionUse)| names.split(' ').any(|one| one.eq_ignore_ascii_case(name));
            let (kind, text) = match table.iter().find(is_named).map(|(_, usage)| *usage) {
                // Names ignore case, and only the first spelling is read.
                _ if !seen.insert(name.to_ascii_lowercase()) => {
                    (Exposed, "is written twice, and the second is ignored: merge them and import again".to_owned())
                }
                Some(Known) => continue,
                Some(Nested(_)) if is_text(value) || value.items().into_iter().any(is_text) => {
                    (unknown, "is not a map of options, and is ignored".to_owned())
                }
                Some(Nested(inner)) => {
                    let items = if value.is_map() { vec![value] } else { value.maps() };
                    waiting.extend(items.into_iter().map(|item| (format!("{path}{name}."), item, inner)));
                    continue;
                }
                Some(Differs(..)) if is_off(value) => continue,
                Some(Differs(kind, consequence)) => (kind, format!("is not imported, so {consequence}")),
                None if unknown == Exposed => {
                    (unknown, "is not supported, so any requests that it rejected are admitted".to_owned())
                }
                None => (unknown, "is not supported and is ignored".to_owned()),
            };
            draft.remark_once(draft.remark(kind, value.line(), format!("{owner}: `{path}{name}` {text}")));
        }
    }
}

/// Whether a value is a text or a number. Labels turn a section on with `true`.
fn is_text(value: Lookup<'_>) -> bool {
    value.text().is_some_and(|text| !matches!(text.as_str(), "" | "true" | "false"))
}

/// Whether a value is one with which Traefik's options do nothing.
fn is_off(value: Lookup<'_>) -> bool {
    matches!(value.text().as_deref(), Some("" | "0" | "false"))
}
