//! Applying the export of a generated registry changes nothing.

use super::*;
use crate::{
    document::{
        AcmeChallenge, Authenticate, Balance, BodyForm, CertificateOrder, Cors, Cost, Credentials, Deprecated,
        Destination, FirewallExclusion, FixedResponse, HeaderChanges, HeaderRules, HealthCheck, HealthProbe,
        HostHeader, LimitHeaders, LimitMode, Mask, MeteredCost, Method, MirrorTo, Moment, OWN_KEYS, OnOverrun,
        OnRevoke, OriginPattern, PathTemplate, Per, PolicyMode, Priority, ProxyProtocol, Redirect, RedirectTarget,
        RejectionKind, RequestDescription, RequestFirewall, RequestShare, RequestValidation, RequestsMax, Rewrite,
        RouteCache, Scope, SecretReference, SplitBy, SplitReturn, SuspendedBy, SuspensionExceptions, Target,
        UpstreamProtocol, UpstreamTarget, ValidationMode, WhenIsolated, WhenUnavailable,
    },
    key_header::KeyHeader,
    parse::parse,
    pattern::{HostPattern, PathPattern},
    plan::plan,
    route::{HeaderAction, RuleValue},
    rule,
};
use costs::{Amount, PriceTable};
use machine::{
    consumer::Consumer,
    limit::{Quota, Rate, Rule, Window},
    resource::Document,
};
use masking::{MaskRule, Replacement, ValueKind};
use proptest::{
    collection::{btree_map, btree_set, vec},
    option,
    prelude::*,
};
use std::sync::Arc;
use strict_http::path::ambiguity::Ambiguities;
use tokens::{Algorithm, ClaimPath, TokenProfile};
use units::Span;

fn name() -> impl Strategy<Value = Name> {
    // Includes words that YAML would parse as other types.
    prop_oneof![
        "[a-z0-9][a-zA-Z0-9._-]{0,8}",
        Just("null".into()),
        Just("true".into()),
        Just("off".into()),
        Just("007".into()),
        Just("1e3".into()),
        Just("0x1F".into()),
        Just("1_000".into()),
        Just("2024-01-01".into())
    ]
    .prop_map(|text: String| Name::new(&text).unwrap())
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,12}",
        "[ \\t\\n\\r:#'\"\\\\{}\\[\\]&*!|>%@`,?-]{0,10}",
        "\\PC{0,8}",
        Just("null".into()),
        Just("~".into()),
        Just("yes".into()),
        Just("12".into()),
        Just("-----BEGIN X-----\nabc\n-----END X-----\n".into()),
        Just(" leading\n  and more\n\n".into()),
        Just("\u{0}\u{1}\u{85}\u{a0}\u{2028}\u{feff}".into()),
    ]
}

fn attributes() -> impl Strategy<Value = std::collections::BTreeMap<Name, String>> {
    btree_map(name().prop_filter("reserved", |name| name.as_str() != "roles"), text(), 0..4)
}

fn issuer() -> impl Strategy<Value = Issuer> {
    let claim =
        || option::of(text().prop_filter("a claim", |text| !text.is_empty() && !text.contains(char::is_control)));
    (any::<[bool; 4]>(), (claim(), claim(), claim()), text(), option::of(0..600_000_u64)).prop_map(
        |(bits, (consumer, roles, scopes), audience, skew)| Issuer {
            issuer: if bits[0] { "accounts.example.com" } else { "https://id.example.com/" }.to_owned(),
            jwks_url: bits[0].then(|| "http://10.0.0.9/jwks.json?a=b".to_owned()),
            introspection: None,
            saml: None,
            audiences: vec!["orders".to_owned(), format!("{audience}x")],
            algorithms: if bits[1] { vec![Algorithm::EdDsa, Algorithm::Es512] } else { Vec::new() },
            profile: if bits[2] { TokenProfile::Rfc9068 } else { TokenProfile::Any },
            bound_tokens: bits[3],
            allow_http: bits[0],
            allow_id_tokens: bits[1],
            trust_addresses: bits[2],
            consumer: consumer.as_deref().map(ClaimPath::new),
            roles: roles.as_deref().map(ClaimPath::new),
            allowed_roles: bits[3].then(|| Vec::from_iter(bits[2].then(|| "team/admin".to_owned()))),
            scopes: scopes.as_deref().map(ClaimPath::new),
            clock_skew: skew.map(Span::from_ms),
            ..Issuer::default()
        },
    )
}

fn credentials(preserve: bool, number: Option<u32>) -> Option<Credentials> {
    let file = SecretReference::File("/etc/quorate/secrets/orders: key".to_owned());
    match number? % 4 {
        0 => Some(Credentials::Header { name: "x-api-key".parse().unwrap(), value: file }),
        1 if !preserve => Some(Credentials::Bearer(SecretReference::Environment("ORDERS".to_owned()))),
        2 if !preserve => Some(Credentials::Basic { user: "no".to_owned(), password: file }),
        _ => None,
    }
}

fn upstream() -> impl Strategy<Value = Upstream> {
    let target =
        (any::<bool>(), "[a-z]{1,5}|\\[::1\\]", 1..=u16::MAX, 1..4_u32).prop_map(|(tls, host, port, weight)| {
            UpstreamTarget { target: Target { tls, host, port }, lookup: None, weight }
        });
    let balance = prop_oneof![
        Just(Balance::LeastBusy),
        Just(Balance::RoundRobin),
        Just(Balance::Hash(Per::Consumer)),
        Just(Balance::Hash(Per::Header("x-tenant".parse().unwrap())))
    ];
    let path = option::of("/[a-z]{0,5}(\\?[a-z]=1)?");
    let health = option::of((path, option::of(100..10_000_u64)).prop_map(|(path, ms)| HealthCheck {
        statuses: if path.is_some() && ms.is_some() { vec![200, 401] } else { Vec::new() },
        probe: match (path, ms) {
            (Some(path), _) => HealthProbe::Get(path),
            (None, Some(_)) => HealthProbe::Grpc,
            (None, None) => HealthProbe::Tcp,
        },
        host: ms.filter(|ms| ms % 2 == 0).map(|ms| format!("api.test:{ms}")),
        port: ms.filter(|ms| ms % 3 == 0).and_then(|ms| ms.try_into().ok()),
        interval: ms.map(Span::from_ms),
        timeout: None,
    }));
    (
        vec(target, 1..4),
        option::of("[a-z]{1,5}"),
        any::<bool>(),
        option::of(1..10_000_u64),
        option::of(1..65_536_u32),
        (balance, option::of(0..5_u32), health),
    )
        .prop_map(|(targets, server_name, preserve, timeout, connections_max, (balance, retries, health))| {
            Upstream {
                targets,
                backup_targets: retries.iter().map(|_| UpstreamTarget::read("http://10.0.0.9").unwrap()).collect(),
                balance,
                protocol: [UpstreamProtocol::Http1, UpstreamProtocol::Http2, UpstreamProtocol::Auto]
                    [connections_max.unwrap_or(0) as usize % 3],
                proxy_protocol: (preserve && connections_max.unwrap_or(0) % 3 == 0).then_some(ProxyProtocol::V2),
                retries,
                retry_on: if retries == Some(1) { vec![502, 503] } else { Vec::new() },
                health,
                ca: None,
                server_name,
                subject_alt_names: Vec::new(),
                addresses: None,
                request_headers: HeaderChanges::default(),
                host: if preserve { retries.map(|_| HostHeader::Preserve) } else { Some(HostHeader::Target) },
                cookie_domain: None,
                exact_paths: !preserve,
                forward_token: preserve,
                forward_caller: preserve.then_some(false),
                identity_token: preserve.then(|| Name::new("own").unwrap()),
                credentials: credentials(preserve, connections_max),
                client_certificate: None,
                title_case_headers: preserve && connections_max.unwrap_or(0) % 3 != 1,
                remove_headers: if preserve { Vec::new() } else { vec!["remote-user".parse().unwrap()] },
                connect_timeout: timeout.map(Span::from_ms),
                response_timeout: timeout.map(|ms| Span::from_ms(ms * 100)),
                total_timeout: timeout.map(|ms| Span::from_ms(ms * 200)),
                idle_timeout: None,
                connections_max,
                connection_age_max: timeout.map(Span::from_ms),
                requests_max: connections_max.map(RequestsMax::Fixed),
            }
        })
}

fn route(index: usize, upstream: Name, limits: Vec<Name>) -> impl Strategy<Value = Route> {
    (
        vec("[a-z]{1,5}(\\.[a-z]{1,3})?|\\*\\.[a-z]{1,3}", 0..3),
        any::<[bool; 4]>(),
        attributes(),
        option::of(0..1_000_000_u64),
    )
        .prop_map(move |(hosts, bits, attributes, body_bytes_max)| Route {
            hosts: hosts
                .iter()
                .map(|host| HostPattern::new(host).unwrap())
                .collect::<std::collections::BTreeSet<_>>()
                .into_iter()
                .collect(),
            paths: vec![
                PathPattern::new(&format!("/r{index}/{{id}}")).unwrap(),
                PathPattern::new(&format!("/r{index}/{{*rest}}")).unwrap(),
            ],
            methods: if bits[0] { vec!["GET".parse().unwrap(), "M-SEARCH".parse().unwrap()] } else { Vec::new() },
            conditions: None,
            mcp: None,
            paths_may_hold: if bits[1] {
                Ambiguities::ENCODED_SLASH | Ambiguities::EMPTY_SEGMENT
            } else {
                Default::default()
            },
            destination: if bits[1] {
                Destination::Upstream(upstream.clone())
            } else {
                Destination::Split([(upstream.clone(), 95)].into())
            },
            split_by: (!bits[1] && bits[0]).then(|| SplitBy(Per::Consumer)),
            mirror: vec![
                MirrorTo { upstream: upstream.clone(), percent: bits[1].then_some(7), fraction: None };
                usize::from(bits[0]) * (1 + usize::from(bits[2]))
            ],
            forward_key: bits[2],
            keep_request_id: false,
            log: if bits[3] { crate::document::RouteLog::Required } else { Default::default() },
            method_override: false,
            exact_paths: false,
            anonymous_limits: None,
            forward_auth: None,
            split_return: (!bits[1]).then(|| SplitReturn {
                to: upstream.clone(),
                errors: Some(RequestShare(55)),
                latency: bits[2].then(|| Span::from_ms(500)),
            }),
            priority: if bits[3] { Priority::High } else { Priority::Normal },
            rewrite: bits[2].then(|| Rewrite {
                path: PathTemplate::new("/v2").unwrap(),
                reverse: bits[0].then_some(false),
                cookies: !bits[0],
            }),
            headers: HeaderRules {
                request: HeaderChanges(if bits[3] {
                    vec![
                        ("x-env".parse().unwrap(), HeaderAction::Set(RuleValue::Literal("prod: a".parse().unwrap()))),
                        ("x-b".parse().unwrap(), HeaderAction::Remove),
                    ]
                } else {
                    Vec::new()
                }),
                ..HeaderRules::default()
            },
            mask: if bits[3] {
                let rule = MaskRule {
                    fields: vec!["**.card".parse().unwrap(), "a.*.b".parse().unwrap()],
                    find: if bits[0] { vec![ValueKind::Email, ValueKind::Iban] } else { Vec::new() },
                    headers: if bits[2] { vec!["x-customer".to_owned()] } else { Vec::new() },
                    with: Replacement::from(if bits[1] { "hash" } else { "***" }.to_owned()),
                };
                let key = bits[1].then(|| SecretReference::Environment("MASKS".to_owned()));
                let unless_roles = if bits[2] { vec![upstream.clone()] } else { Vec::new() };
                vec![Mask { rule, unless_roles, unless_permitted: bits[0].then(|| "SEE-CARDS".to_owned()), key }]
            } else {
                Vec::new()
            },
            compress: bits[2].then(Default::default),
            errors: Default::default(),
            // A cache cannot be combined with a firewall that inspects responses.
            cache: (bits[0] != bits[1]).then(|| RouteCache {
                ttl: bits[0].then(|| Span::from_ms(30_000)),
                stale_while_revalidate: bits[2].then(|| Span::from_ms(0)),
                stale_if_error: bits[3].then(|| Span::from_ms(3_600_000)),
                shared: bits[2],
                ignore_headers: if bits[3] { vec!["x-trace-*".parse().unwrap()] } else { Vec::new() },
                vary: if bits[3] { vec!["x-tenant".parse().unwrap()] } else { Vec::new() },
            }),
            cors: bits[2].then(|| Cors {
                origins: vec![OriginPattern::new(if bits[3] { "https://*.a.test" } else { "*" }).unwrap()],
                methods: if bits[0] { vec!["GET".parse().unwrap()] } else { Vec::new() },
                headers: Vec::new(),
                expose: vec!["x-total".parse().unwrap()],
                expose_own: !bits[1],
                credentials: bits[3],
                credentials_for_any_origin: !bits[3] && bits[0],
                max_age: bits[0].then(|| Span::from_ms(5_000)),
            }),
            deprecated: bits[3].then(|| Deprecated {
                since: Moment::new("2026-03-31").unwrap(),
                sunset: bits[0].then(|| Moment::new("2026-12-31T23:59:59Z").unwrap()),
                link: bits[1].then(|| "https://example.com/v2?a=b#c".to_owned()),
            }),
            validate: bits[0].then(|| RequestValidation {
                responses: (bits[2] && bits[1]).then_some(ValidationMode::Report),
                description: if bits[2] {
                    RequestDescription::Api(Name::new("api").unwrap())
                } else {
                    RequestDescription::Body(Name::new("schema").unwrap())
                },
                base_path: (bits[2] && bits[3]).then(|| "/v1".to_owned()),
                mode: if bits[1] { ValidationMode::Report } else { ValidationMode::Block },
            }),
            firewall: bits[1].then(|| RequestFirewall {
                responses: bits[0],
                paranoia: if bits[2] { 4 } else { 1 },
                mode: if bits[3] { ValidationMode::Report } else { ValidationMode::Block },
                exclude: if bits[0] {
                    vec![FirewallExclusion {
                        rules: vec!["942100-942199".to_owned()],
                        tags: if bits[2] { vec!["attack-sqli".to_owned()] } else { Vec::new() },
                        targets: vec!["ARGS:a b".to_owned(), "REQUEST_COOKIES:/^x:#/".to_owned()],
                    }]
                } else {
                    Vec::new()
                },
            }),
            authenticate: match bits {
                [_, true, ..] => Authenticate::by(Vec::new()),
                [true, ..] => Authenticate::by(vec![
                    Method::Token(crate::document::IssuerChoice::Named(Name::new("own").unwrap())),
                    Method::ApiKey,
                ]),
                _ => Authenticate::default(),
            },
            accept_teams: Vec::new(),
            listeners: Default::default(),
            key_headers: if bits[2] { KeyHeader::defaults().into() } else { Vec::new() },
            policies: if bits[2] { PolicyMode::Off } else { PolicyMode::On },
            attributes,
            limits: limits.clone(),
            origins: crate::route::RouteOrigins { has_limits_off: limits.is_empty() && bits[3], ..Default::default() },
            cost: cost(body_bytes_max.unwrap_or(0), &limits),
            translate: (bits[1] && bits[0]).then_some(if bits[2] { BodyForm::Form } else { BodyForm::Json }),
            limit_headers: if limits.is_empty() { Vec::new() } else { vec![LimitHeaders::Draft12] },
            limit_messages: bits[0]
                && !limits.is_empty()
                && cost(body_bytes_max.unwrap_or(0), &limits).told().is_empty(),
            when_isolated: bits[3].then_some(WhenIsolated::Serve),
            isolated_max: bits[3].then_some(Span::from_ms(90_000)),
            on_revoke: bits[3].then_some(OnRevoke::Finish),
            body_bytes_max,
            response_timeout: body_bytes_max.map(|ms| Span::from_ms(ms + 1)),
        })
        .prop_map(|route| match route.cost.fixed() {
            4 => without_upstream(route, false),
            5 => without_upstream(route, true),
            _ => route,
        })
}

fn cost(number: u64, limits: &[Name]) -> Cost {
    let amount = |terms: &[&str]| Amount(terms.iter().map(|term| term.parse().unwrap()).collect());
    let told = |(place, limit): (usize, &Name)| MeteredCost {
        limit: (limits.len() > 1).then(|| limit.clone()),
        preset: None,
        default_max_tokens: None,
        reserve: if place == 0 { amount(&["max_tokens or 4096", "bytes/4", "5"]) } else { amount(&["5"]) },
        settle: if number.is_multiple_of(2) {
            amount(&["usage.total_tokens or header:x-cost"])
        } else {
            Amount::default()
        },
        prices: number.is_multiple_of(3).then(|| {
            let prices = ["2.5", "0.000001", "100000000000.25"].map(|price| price.parse().unwrap()).to_vec();
            let prices = if place == 0 { prices } else { vec!["0.15".parse().unwrap()] };
            PriceTable::new(vec![("gpt-4o*".into(), prices.clone()), ("*".into(), prices[..1].to_vec())])
        }),
        model: number.is_multiple_of(6).then(|| "a.model".parse().unwrap()),
        cuts_on_disconnect: false,
        on_overrun: if number.is_multiple_of(4) { OnOverrun::Cut } else { OnOverrun::Finish },
    };
    if number % 8 < 5 || limits.is_empty() {
        Cost::Fixed(number % 5 + 1)
    } else {
        Cost::Told(limits.iter().enumerate().map(told).collect())
    }
}

/// The same route, but the gateway responds itself.
fn without_upstream(route: Route, redirects: bool) -> Route {
    let destination = if redirects {
        let to = RedirectTarget::new("https://www.example.com/a?b=c").unwrap();
        Destination::Redirect(Redirect { to, status: http::StatusCode::FOUND, any_host: false })
    } else {
        let headers = vec![("x-a".parse().unwrap(), "b: c".parse().unwrap())];
        Destination::Respond(FixedResponse { status: http::StatusCode::GONE, headers, body: "no\n: yes".to_owned() })
    };
    let headers = HeaderRules::default();
    Route {
        destination,
        headers,
        split_by: None,
        split_return: None,
        priority: Priority::Normal,
        mirror: Vec::new(),
        forward_key: false,
        forward_auth: None,
        rewrite: None,
        mask: Vec::new(),
        cache: None,
        validate: None,
        firewall: None,
        limit_headers: Vec::new(),
        limit_messages: false,
        translate: None,
        response_timeout: None,
        ..route
    }
}

fn rule() -> impl Strategy<Value = Rule> {
    let rate = (5..1_000_000_u64, prop::sample::select(vec![1_u64, 60, 3_600, 86_400]), option::of(5..1_000_u64))
        .prop_map(|(tokens, seconds, burst)| {
            let period_us = seconds * 1_000_000;
            let burst = burst.unwrap_or_else(|| rule::default_burst(tokens, period_us).max(5));
            Rule::Rate(Rate { tokens, period_us, burst })
        });
    let windows = vec![Window::Minute, Window::Hour, Window::Day, Window::Month];
    let quota = (5..1_000_000_u64, prop::sample::select(windows))
        .prop_map(|(amount, window)| Rule::Quota(Quota { amount, window }));
    prop_oneof![rate, quota]
}

fn limit() -> impl Strategy<Value = LimitDocument> {
    let per = vec![Per::Route, Per::Ip, Per::Header("x-tenant".parse().unwrap()), Per::Header("off".parse().unwrap())];
    (rule(), prop::sample::subsequence(per, 1..=4).prop_shuffle(), any::<[bool; 2]>(), option::of(1..1_000_000_u32))
        .prop_map(|(rule, per, bits, most)| {
            let scope = if bits[0] { Scope::Cluster } else { Scope::Node };
            let unbounded = per.iter().any(Per::is_unbounded);
            let needed = unbounded && scope == Scope::Cluster;
            LimitDocument {
                rule,
                per,
                scope,
                mode: if bits[1] { LimitMode::Enforce } else { LimitMode::Shadow },
                max_subjects: if needed { Some(most.unwrap_or(1)) } else { most.filter(|_| unbounded) },
                exempt_networks: Vec::new(),
                delay_max: None,
                unbilled_statuses: Vec::new(),
                unit: bits[0].then(|| Name::new("tokens").unwrap()),
                when_unavailable: if needed { WhenUnavailable::Local } else { WhenUnavailable::Deny },
                plans: crate::document::PlanSettings::default(),
            }
        })
}

fn suspension() -> impl Strategy<Value = SuspensionDocument> {
    let kinds = RejectionKind::ALL.map(|(_, kind)| kind).to_vec();
    let periods = vec![1_000_000, 60_000_000, 86_400_000_000_u64];
    let lasts = (1_000..2_000_000_000_u64).prop_map(Span::from_ms);
    let after = (1..1_000_000_u64, prop::sample::select(periods));
    let except = (vec(name(), 0..3), any::<bool>()).prop_map(|(consumers, has_network)| SuspensionExceptions {
        routes: Vec::new(),
        consumers,
        networks: if has_network { vec!["10.0.0.0/8".parse().unwrap()] } else { Vec::new() },
    });
    let statuses = prop::sample::subsequence(vec![400, 401, 404, 499], 0..=3);
    let options = (statuses, option::of(1..=10_000_u32), any::<bool>(), any::<bool>());
    (after, prop::sample::subsequence(kinds, 0..=4), any::<bool>(), lasts, except, options).prop_map(
        |(after, of, by_key, lasts, except, (mut statuses, suspended_max, is_shadow, notify))| {
            let per = if by_key { SuspendedBy::Key } else { SuspendedBy::Ip };
            let mode = if is_shadow { LimitMode::Shadow } else { LimitMode::Enforce };
            statuses.extend(of.is_empty().then_some(403));
            let routes = Vec::new();
            SuspensionDocument { after, of, statuses, routes, per, lasts, suspended_max, mode, notify, except }
        },
    )
}

fn policy() -> impl Strategy<Value = String> {
    ("[ \\n\\t]{0,3}", "\\PC{0,8}", "[ \\n]{0,3}", "\\PC{0,6}")
        .prop_map(|(before, comment, between, value)| {
            format!(
                "{before}// {comment}\npermit(principal,{between}action, resource) when {{ principal.a == {value:?} }};"
            )
        })
        .prop_filter("cedar reads it", |text| policy::Policy::read(&Name::new("p").unwrap(), text).is_ok())
}

/// Certificates that are unique to one consumer, because two consumers with the same certificate are rejected.
fn certificates() -> impl Strategy<Value = std::collections::BTreeSet<String>> {
    btree_set((0..u64::MAX).prop_map(|number| format!("uri:spiffe://prod/{number}")), 0..3)
}

fn registry() -> impl Strategy<Value = Registry> {
    (
        (btree_map(name(), upstream(), 1..3), btree_map(name(), limit(), 0..4), btree_map(name(), issuer(), 0..3)),
        btree_map(name(), (btree_set(name(), 0..3), attributes(), certificates()), 0..3),
        btree_set(name(), 0..3),
        btree_map(name(), policy(), 0..3),
        (option::of(0..100_u64), btree_map(name(), suspension(), 0..3)),
    )
        .prop_flat_map(|((upstreams, limits, issuers), consumers, routes, policies, (body_bytes_max, suspensions))| {
            let upstream = upstreams.keys().next().unwrap().clone();
            let named: Vec<Name> = limits.keys().cloned().collect();
            let routes: Vec<_> = routes
                .into_iter()
                .enumerate()
                .map(|(index, name)| (Just(name), route(index, upstream.clone(), named.clone())))
                .collect();
            (Just(((upstreams, suspensions), limits, issuers, consumers, policies, body_bytes_max)), routes)
        })
        .prop_map(|(((upstreams, suspensions), limits, issuers, consumers, policies, body_bytes_max), routes)| {
            let mut registry = Registry::default();
            let mut put = |kind, name: Name, resource: Resource| {
                let bytes = resource.json().into_bytes().into();
                registry.documents.insert((kind, name), Document { bytes, revision: 1 });
            };
            if body_bytes_max.is_some() {
                let defaults = Defaults {
                    body_bytes_max,
                    allowance_wait: body_bytes_max.map(|ms| Span::from_ms(ms * 100)),
                    ..Defaults::default()
                };
                put(Kind::Defaults, Name::new("defaults").unwrap(), Resource::Defaults(defaults));
            }
            for (name, issuer) in issuers {
                put(Kind::Issuer, name, Resource::Issuer(issuer));
            }
            let own = Issuer {
                issuer: "https://gateway.example.com".to_owned(),
                jwks_url: Some(OWN_KEYS.to_owned()),
                introspection: None,
                saml: None,
                audiences: vec!["inner".to_owned()],
                algorithms: Vec::new(),
                profile: TokenProfile::Any,
                bound_tokens: false,
                consumer: None,
                roles: None,
                scopes: None,
                clock_skew: None,
                ..Issuer::default()
            };
            put(Kind::Issuer, Name::new("own").unwrap(), Resource::Issuer(own));
            let schema = serde_json::json!({
                "type": ["object", "null"],
                "properties": {"off": {"const": "off"}, "n": {"enum": [1, -2.5, u64::MAX, 1e-7, null, true, "1", "~"]}},
                "required": [],
                "pattern": "^[a-z]: #\\d+\n$",
            });
            put(Kind::Schema, Name::new("schema").unwrap(), Resource::Schema(schema));
            let api = serde_json::json!({"openapi": "3.0.3", "paths": {"/a/{b}": {"get": {"responses": {"200": {}}}}}});
            put(Kind::Api, Name::new("api").unwrap(), Resource::Api(api));
            let ordered = CertificateOrder {
                domains: vec!["shop.example.com".to_owned(), "off".to_owned()],
                directory: body_bytes_max.map(|port| format!("https://ca.example:{port}/directory")),
                contact: Some("ops@example.com".to_owned()),
                challenge: if body_bytes_max.is_some() { AcmeChallenge::TlsAlpn } else { AcmeChallenge::Http },
                ca: None,
                profile: body_bytes_max.map(|number| number.to_string()),
                external_account: None,
                listeners: Default::default(),
            };
            let ordered = CertificateDocument::Ordered(ordered);
            put(Kind::Certificate, Name::new("shop").unwrap(), Resource::Certificate(ordered));
            for (name, suspension) in suspensions.into_iter().filter(|(name, _)| !limits.contains_key(name)) {
                put(Kind::Suspension, name, Resource::Suspension(suspension));
            }
            for (name, upstream) in upstreams {
                put(Kind::Upstream, name, Resource::Upstream(upstream));
            }
            for (name, limit) in limits {
                put(Kind::Limit, name, Resource::Limit(limit));
            }
            for (name, route) in routes {
                put(Kind::Route, name, Resource::Route(Box::new(route)));
            }
            for (name, text) in policies {
                put(Kind::Policy, name, Resource::Policy(text.into()));
            }
            for (name, (roles, attributes, certificates)) in consumers {
                let (roles, attributes) = (roles.into(), attributes.into());
                let consumer =
                    Consumer { name: name.clone(), roles, attributes, certificates, enabled: false, revision: 1 };
                registry.consumers.insert(name, Arc::new(consumer));
            }
            registry
        })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, ..ProptestConfig::default() })]
    #[test]
    #[ignore = "in-process"]
    fn applying_an_export_changes_nothing(registry in registry()) {
        let text = export(&registry);
        let file = parse("export", &text).map_err(|places| TestCaseError::fail(format!("{places:?}\n{text}")))?;
        for prune in [false, true] {
            let plan = plan(&registry, &file, prune).map_err(|places| TestCaseError::fail(format!("{places:?}\n{text}")))?;
            prop_assert!(plan.changes.is_empty(), "{:?}\n{}", plan.listing, text);
        }
    }

    #[test]
    #[ignore = "in-process"]
    fn a_stored_document_is_read_as_it_was_written(registry in registry()) {
        for ((kind, name), document) in &registry.documents {
            let resource = resource_set::stored(*kind, name, document);
            prop_assert!(resource.is_ok(), "{resource:?}");
            let json = resource.unwrap().json();
            prop_assert_eq!(json.as_bytes(), &*document.bytes);
        }
    }
}
