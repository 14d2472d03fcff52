//! The errors and warnings about guards that do less than they say. They must appear whichever document is applied last.

use super::ResourceIndex;
use crate::{
    owner::OwnerClaim,
    plan::{Removal, plan_indexed},
};
use machine::{FEATURE_LEVEL_MAX, Registry, Tick};

const BASE: &str = "upstreams: { u: { targets: [http://a] }, s: { targets: [http://b] } }
limits: { l: { rate: 5/s, per: route } }";

/// Applies the files in order, and returns whether the last one gets an error or a warning with this text.
fn warns(files: &[&str], text: &str) -> bool {
    let mut registry = Registry { feature_level: FEATURE_LEVEL_MAX, ..Registry::default() };
    let mut warnings = Vec::new();
    for file in [BASE].iter().chain(files) {
        let (file, index) = (crate::parse("f", file).expect(file), ResourceIndex::default().following(&registry));
        let [part, whole] = [Some(&index), None].map(|index| {
            let plan = plan_indexed(index, &registry, &file, &Removal::Nothing, &OwnerClaim::NONE);
            plan.map_or_else(|error| (error.into_places(), Vec::new()), |plan| (plan.warnings, plan.changes))
        });
        assert_eq!(part.0, whole.0);
        registry = registry.preview(&whole.1, Tick(0)).unwrap();
        warnings = whole.0;
    }
    let is_warned = warnings.iter().any(|warning| warning.message.contains(text));
    // `quorate check` gives the same warning if the file has all that is involved.
    if let [alone] = files {
        let file = crate::parse("f", alone).unwrap();
        let offline = [file.offline_errors(), file.guard_warnings()].concat();
        assert_eq!(offline.iter().any(|warning| warning.message.contains(text)), is_warned, "{alone}");
    }
    is_warned
}

/// Whether two sections of different kinds get the warning, together and in either order.
fn pair_warns(one: &str, other: &str, text: &str) -> [bool; 3] {
    [warns(&[one, other], text), warns(&[other, one], text), warns(&[&format!("{one}\n{other}")], text)]
}

fn route(options: &str) -> String {
    format!("routes: {{ r: {{ paths: [/r], upstream: u, {options} }} }}")
}

#[test]
fn an_option_that_reads_a_supplied_header_is_reported() {
    const TEXT: &str = "as the client sent it";
    let limit = "limits: { l: { rate: 5/s, per: [route, 'header:X-User'], scope: node } }";
    let upstream = "upstreams: { u: { targets: [http://a], balance: 'hash:header:X-User' } }";
    let by_default = route("headers: { request: { set_if_absent: { X-User: { from: ip } } } }, limits: [l]");
    assert_eq!(pair_warns(&by_default, limit, TEXT), [true; 3]);
    for (source, is_warned) in [
        ("forward_auth: { upstream: s, copy_headers: [X-User] }", true),
        ("forward_auth: { upstream: s, copy_headers: ['X-U*'] }", true),
        ("headers: { request: { set: { X_User: { from: consumer } } } }", true),
        ("headers: { request: { remove: [X-User] } }", false),
        ("forward_auth: { upstream: s, copy_headers: [X-Other] }", false),
    ] {
        let with = |more: &str| route(&format!("{source}, {more}"));
        assert_eq!(pair_warns(&with("limits: [l]"), limit, TEXT), [is_warned; 3], "{source}");
        assert_eq!(pair_warns(&with(""), upstream, TEXT), [is_warned; 3], "{source}");
        for file in [
            with("split_by: 'header:X-User'").replace("upstream: u", "split: { u: 1, s: 1 }"),
            with("match: { headers: { X-User: root } }"),
            with("limits: [l], cost: { reserve: 'header:X-User or 1' }"),
        ] {
            assert_eq!(warns(&[&file], TEXT), is_warned, "{file}");
        }
    }
    for (header, is_warned) in [
        ("X-Quorate-Consumer", true),
        ("X-Forwarded-For", true),
        ("X-Request-Id", true),
        ("Traceparent", true),
        ("Host", true),
        ("X-Forwarded-Host", false),
    ] {
        assert_eq!(warns(&[&route("limits: [l]"), &limit.replace("X-User", header)], TEXT), is_warned, "{header}");
    }
}

#[test]
fn an_option_that_reads_a_header_of_proxies_names_the_setting() {
    for (header, is_warned) in [("X-Real-IP", true), ("X-User", false)] {
        for file in [
            "limits: { l: { rate: 5/s, per: 'header:NAME', scope: node } }".to_owned(),
            "upstreams: { u: { targets: [http://a], balance: 'hash:header:NAME' } }".to_owned(),
            route("match: { headers: { NAME: a } }"),
            route("headers: { request: { set: { X-A: { from: 'header:NAME' } } } }"),
        ] {
            assert_eq!(
                warns(&[&file.replace("NAME", header)], "gateway.trusted_headers"),
                is_warned,
                "{file} {header}"
            );
        }
    }
}

#[test]
fn an_upstream_that_undoes_a_supplied_header_gets_a_warning() {
    const BEARER: &str = "credentials: { bearer: 'env:A' }";
    let copying = |copied: &str| format!("forward_auth: {{ upstream: s, copy_headers: ['{copied}'] }}");
    let rules = |rules: &str| format!("headers: {{ request: {{ {rules} }} }}");
    let renamed = rules("set: { X-A: { from: 'header:Authorization' } }");
    for (settings, options, is_warned) in [
        ("remove_headers: [X-A]", copying("X-A"), true),
        ("remove_headers: ['X-*']", copying("X-A-*"), true),
        ("remove_headers: ['X-*']", copying("X-A"), false),
        ("remove_headers: [X-A-B]", copying("X-A-*"), false),
        (BEARER, copying("Authorization"), true),
        ("credentials: { header: { name: X_A, value: 'env:A' } }", copying("X-A"), true),
        (BEARER, format!("{}, {renamed}", copying("Authorization")), false),
        (BEARER, rules("set: { Authorization: a }"), true),
        (BEARER, rules("remove: [Authorization]"), false),
    ] {
        let upstream = format!("upstreams: {{ u: {{ targets: [http://a], {settings} }} }}");
        assert_eq!(pair_warns(&route(&options), &upstream, "one of the two"), [is_warned; 3], "{settings}, {options}");
    }
}

#[test]
fn a_mask_of_bodies_gets_a_warning_if_the_route_can_carry_grpc() {
    let upstream = "upstreams: { u: { targets: [http://a], protocol: http2 } }";
    for (options, is_warned) in [
        ("mask: [{ find: [iban] }]", true),
        ("mask: [{ find: [iban] }], methods: [GET]", false),
        ("mask: [{ headers: [X-A] }]", false),
    ] {
        assert_eq!(pair_warns(&route(options), upstream, "gRPC"), [is_warned; 3], "{options}");
    }
}

#[test]
fn a_route_that_needs_no_permit_evaluates_policies_only_if_one_binds_it() {
    let blocked = "forbid(principal, action, resource) when { context.client.isInRange(ip(\"192.0.2.0/24\")) }";
    let of_role = "forbid(principal in Role::\"a\", action, resource)";
    for (statement, options, is_bound) in [
        (blocked, "authenticate: [none]", true),
        (blocked, "policies: off", true),
        (&format!("{blocked} unless {{ resource == Route::\"r\" }}"), "policies: off", false),
        (of_role, "policies: off", true),
        (of_role, "authenticate: [none]", false),
        (of_role, "authenticate: [none], attributes: { env: prod }", false),
        ("forbid(principal is Anonymous, action, resource == Route::\"r\")", "authenticate: [none]", true),
        ("forbid(principal, action == Action::\"HEAD\", resource)", "policies: off, methods: [GET]", true),
        ("forbid(principal, action == Action::\"PUT\", resource)", "policies: off, methods: [GET]", false),
        ("permit(principal, action, resource)", "policies: off", false),
        ("permit(principal, action, resource)", "policies: off, attributes: { env: prod }", true),
    ] {
        let text = format!(
            "upstreams: {{ u: {{ targets: [http://a] }} }}\n{}\npolicies: {{ p: '{statement};' }}",
            route(options)
        );
        let empty = machine::Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Default::default() };
        let plan = crate::plan(&empty, &crate::parse("f", &text).unwrap(), false).unwrap();
        let registry = empty.preview(&plan.changes, machine::Tick(0)).unwrap();
        let compiled = crate::compile::Compiled::new(&registry, &crate::compile::Compiled::default());
        assert_eq!(compiled.routes[0].policies.is_some(), is_bound, "{statement} with {options}");
    }
}

#[test]
fn an_open_fallback_is_found_for_every_method_host_and_path() {
    for (protected, open, is_warned) in [
        ("paths: [/a], methods: [GET, POST]", "paths: [/a], methods: [POST]", true),
        ("paths: [/a]", "paths: [/a], methods: [PURGE]", true),
        ("paths: [/a], methods: [GET]", "paths: [/a], methods: [POST]", false),
        ("paths: [/a], hosts: [a.test, b.test]", "paths: [/a], hosts: [b.test]", true),
        ("paths: [/a], hosts: [a.b.test]", "paths: [/a], hosts: ['*.test']", true),
        ("paths: [/a], hosts: [a.test]", "paths: [/a], hosts: [b.test]", false),
        ("paths: ['/{*r}'], hosts: [a.test]", "paths: [/public]", true),
        ("paths: [/a, /b]", "paths: [/b]", true),
        ("paths: ['/a/{x}']", "paths: ['/{y}/b']", true),
        ("paths: ['/{x}/{y}']", "paths: ['/a/{*r}']", true),
        // The open route gets these requests whatever the conditions are.
        ("paths: ['/a/{*r}']", "paths: [/a/b]", false),
        ("paths: [/a]", "paths: ['/{*r}'], match: { scheme: https }", true),
        ("paths: [/a]", "paths: [/a], match: { query: { v: b } }", false),
    ] {
        let protected = format!("routes: {{ a: {{ {protected}, upstream: u, match: {{ query: {{ v: a }} }} }} }}");
        let open = format!("routes: {{ b: {{ {open}, upstream: u, authenticate: [none] }} }}");
        let found = [[&*protected, &*open], [&*open, &*protected]].map(|files| warns(&files, "without a credential"));
        assert_eq!(found, [is_warned; 2], "{protected} beside {open}");
        let both = format!("{}, {}", protected.strip_suffix('}').unwrap(), open.strip_prefix("routes: {").unwrap());
        assert_eq!(warns(&[&both], "without a credential"), is_warned, "{both}");
    }
}

#[test]
fn an_option_without_its_apparent_effect_is_reported() {
    let copying = |copied: &str, rules: &str| {
        format!("forward_auth: {{ upstream: s, copy_headers: ['{copied}'] }}, headers: {{ request: {{ {rules} }} }}")
    };
    let removing = |header: &str, more: &str| format!("headers: {{ response: {{ remove: ['{header}'] }} }}, {more}");
    for (options, text, is_warned) in [
        ("match: { claims: { a: b } }".to_owned(), "never has a value", true),
        ("match: { claims: { a: b } }, authenticate: [token]".to_owned(), "never has a value", false),
        ("methods: [ANY]".to_owned(), "only a method", true),
        (copying("X-A", "set_if_absent: { X-Forwarded-Proto: https }"), "never absent", true),
        (copying("X-A", "set_if_absent: { X-Forwarded-Port: '443' }"), "never absent", false),
        (copying("X-A", "remove: [X-A]"), "already removes", true),
        (copying("X-A-*", "remove: ['X-*']"), "already removes", true),
        (copying("X-A", "remove: ['X-*']"), "already removes", false),
        (copying("X-A", "remove: [X-A], set: { X-B: { from: 'header:X-A' } }"), "already removes", false),
        (removing("RateLimit*", "limits: [l]"), "after rules", true),
        (removing("RateLimit*", ""), "after rules", false),
        (removing("Access-Control-*", "cors: { origins: ['*'] }"), "after rules", true),
        ("mask: [{ headers: [RateLimit] }], limits: [l]".to_owned(), "after rules", true),
        (removing("Date", ""), "adds date", true),
        (removing("Sunset", "deprecated: { since: 2026-03-31, sunset: 2026-12-31 }"), "after rules", true),
        (removing("Sunset", "deprecated: { since: 2026-03-31 }"), "after rules", false),
        ("headers: { response: { set: { RateLimit-Limit: a } } }, limits: [l]".to_owned(), "after rules", true),
        (removing("RateLimit-Limit", "limits: [l]"), "after rules", false),
    ] {
        assert_eq!(warns(&[&route(&options)], text), is_warned, "{options}");
    }
    for (path, is_warned) in [("/a/:id/b", true), ("/a/:_id", true), ("/a/.+", true), ("/a/b:run", false)] {
        assert_eq!(warns(&[&route("").replace("/r", &format!("'{path}'"))], "only itself"), is_warned, "{path}");
    }
}

const IDLE: &str = "` has no effect, because";

#[test]
fn a_setting_that_the_servers_cannot_use_is_reported() {
    let (one, two, tls) = ("targets: [http://a]", "targets: [http://a, http://b]", "targets: [https://a]");
    for (setting, idle, useful) in [
        ("balance: round-robin", one, "targets: ['dns://a:80']"),
        ("balance: 'hash:ip'", "targets: [http://a], backup_targets: [http://b]", two),
        ("retry_on: [503]", one, "targets: [http://a], backup_targets: [http://b]"),
        ("", "targets: [{ url: http://a, weight: 3 }]", "targets: [{ url: http://a, weight: 3 }, http://b]"),
        ("server_name: a", one, tls),
        ("protocol: auto", two, tls),
    ] {
        let is_warned = |servers| warns(&[&format!("upstreams: {{ u: {{ {servers}, {setting} }} }}")], IDLE);
        assert_eq!([idle, useful].map(is_warned), [true, false], "{setting}");
    }
}

#[test]
fn a_setting_that_no_route_of_its_upstream_can_use_is_reported() {
    let upstream = |setting: &str| format!("upstreams: {{ u: {{ targets: [http://a, http://b], {setting} }} }}");
    let (open, posts) = ("authenticate: [none]", "methods: [POST, PATCH]");
    for (setting, idle, useful) in [
        ("retry_on: [429]", posts, "methods: [POST, DELETE]"),
        ("retry_on: [429]", "mcp: {}", "methods: [POST], forward_auth: { upstream: u }"),
        ("retries: 3", posts, ""),
        ("balance: 'hash:consumer'", open, ""),
        ("balance: 'hash:claim:org'", "", "authenticate: [token]"),
        ("forward_caller: true", open, ""),
    ] {
        let (upstream, idle) = (upstream(setting), route(idle));
        assert!(warns(&[&upstream, &idle], IDLE) && warns(&[&idle, &upstream], IDLE), "{setting}");
        assert!(!warns(&[&upstream], IDLE), "{setting}");
        // One route that can use it is enough, also if the change does not name that route.
        let other = route(useful).replace("r: { paths: [/r]", "other: { paths: [/other]");
        assert!(!warns(&[&other, &upstream, &idle], IDLE) && !warns(&[&other, &idle, &upstream], IDLE), "{setting}");
    }
    for (setting, is_warned) in [("", true), ("requests_max: 5", false)] {
        let (upstream, route) = (upstream(setting), route("priority: high"));
        assert_eq!([warns(&[&upstream, &route], IDLE), warns(&[&route, &upstream], IDLE)], [is_warned; 2]);
    }
}
