//! What a route inherits, and that the compiler, the checks and the description agree about it.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

use machine::{FEATURE_LEVEL_MAX, Feature, Name, Registry, Tick};
use resources::{
    ChangePlan, OwnerClaim, Removal,
    compile::{Compiled, RouteDescription},
    resource_set::ResourceIndex,
    route::guards::RouteGuard,
};
use serde_json::{Value, json};

const COMMON: &str = "
upstreams:
  u: { targets: ['http://127.0.0.1:1'] }
  ruled: { targets: ['http://127.0.0.1:1'], request_headers: { set: { X-Tenant: acme } } }
issuers: { corp: { issuer: 'https://id.test', audiences: [api] } }
limits:
  plan: { quota: 3/month, per: consumer }
  calls: { quota: 9000/month, per: consumer }
  flood: { rate: 100/s, per: ip, max_subjects: 100 }
  slow: { rate: 1/s, per: consumer }
  places: { in_flight: 2, per: consumer }
  tenant: { quota: 2/day, per: 'header:X-Tenant', max_subjects: 100 }
";
const ON: &str = "paths: [/mcp], upstream: u, policies: 'off'";

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

/// Plans with an index, as a node does. The error has one line for each diagnostic.
fn planned(registry: &Registry, text: &str) -> Result<ChangePlan, String> {
    let file = resources::parse("f", &text.replace("ON,", &format!("{ON},"))).unwrap();
    let index = ResourceIndex::default().following(registry);
    let plan = resources::plan_indexed(Some(&index), registry, &file, &Removal::Nothing, &OwnerClaim::NONE);
    plan.map_err(|error| error.into_places().iter().map(|one| format!("{}: {}\n", one.field, one.message)).collect())
}

fn applied(registry: &Registry, text: &str) -> Registry {
    registry.preview(&planned(registry, text).unwrap().changes, Tick(0)).unwrap()
}

fn cluster(text: &str) -> Registry {
    applied(&applied(&Registry { feature_level: FEATURE_LEVEL_MAX, ..Registry::default() }, COMMON), text)
}

fn server(base: &str, group: &str) -> String {
    format!("routes:\n  base: {{ ON, mcp: {{}}, {base} }}\n  tools: {{ ON, mcp: {{ tools: [a] }}, {group} }}\n")
}

fn described(registry: &Registry, route: &str) -> RouteDescription {
    let compiled = Compiled::new(registry, &Compiled::default());
    compiled.describe(compiled.route_named(&name(route)).unwrap(), registry)
}

fn origins(route: &RouteDescription) -> Vec<String> {
    route.inherited.iter().map(|part| format!("{} = {} from {}", part.field, part.value, part.origin)).collect()
}

#[test]
fn a_group_has_the_guards_and_header_rules_of_its_base_route() {
    let base = "authenticate: ['token:corp', api_key, anonymous], key_headers: [X-Key], forward_auth: { upstream: u }, \
        log: required, cors: { origins: ['https://a.test'] }, firewall: {}, mask: [{ find: [email] }], forward_key: true, \
        headers: { request: { set: { X-Tenant: a, X-Own: base } } }";
    let registry = cluster(&server(base, "headers: { request: { set: { X-Own: group } } }"));
    let [base, tools] = ["base", "tools"].map(|route| described(&registry, route).fields);
    for field in ["key_headers", "forward_auth", "log", "cors", "firewall", "mask"] {
        assert_eq!(tools[field], base[field], "{field}");
    }
    assert_eq!(tools["headers"], json!({ "request": { "set": { "x-own": "group", "x-tenant": "a" } } }));
    assert_eq!(tools["authenticate"], json!(["token:corp", "api_key"]), "anonymous callers need the group's word");
    assert_eq!(tools.get("forward_key"), None);
    let tenant = r#"headers.request.x-tenant = {"set":"a"} from the base route "base""#.to_owned();
    assert!(origins(&described(&registry, "tools")).contains(&tenant));
    assert!(!resources::export(&registry).split("tools:").skip(1).any(|rest| rest.contains("x-tenant")));
}

#[test]
fn a_group_has_all_quotas_and_the_rates_unless_it_lists_one() {
    for (group, expected) in [
        ("", json!(["plan", "flood"])),
        ("limits: [calls]", json!(["calls", "plan", "flood"])),
        ("limits: [slow]", json!(["slow", "plan"])),
        ("limits: [plan]", json!(["plan", "flood"])),
        ("limits: 'off'", json!(["plan"])),
    ] {
        let registry = cluster(&server("limits: [plan, flood, places]", group));
        assert_eq!(described(&registry, "tools").fields["limits"], expected, "{group}");
    }
}

#[test]
fn a_metered_cost_stays_with_the_limit_of_the_group() {
    let registry = cluster(&server("limits: [plan]", "limits: [calls], cost: { reserve: 'header:x-cost or 50' }"));
    let compiled = Compiled::new(&registry, &Compiled::default());
    let cost = &compiled.route_named(&name("tools")).unwrap().written().cost;
    assert_eq!(["calls", "plan"].map(|limit| cost.of(&name(limit)).is_some()), [true, false]);
}

#[test]
fn a_group_follows_a_change_of_its_base_route_or_of_a_limit() {
    let mut registry = cluster(&server("", "limits: [slow]"));
    let mut compiled = Compiled::new(&registry, &Compiled::default());
    for (change, limits) in [
        ("routes: { base: { ON, mcp: {}, limits: [flood] } }", 1),
        ("limits: { flood: { quota: 5/day, per: ip, max_subjects: 100 } }", 2),
        ("routes: { base: { ON, mcp: {} } }", 1),
    ] {
        registry = applied(&registry, change);
        compiled = Compiled::new(&registry, &compiled);
        assert_eq!(compiled.route_named(&name("tools")).unwrap().limits.len(), limits, "{change}");
    }
}

#[test]
fn a_group_cannot_name_other_credentials_than_its_base_route() {
    let errors =
        planned(&cluster(COMMON), &server("authenticate: ['token:corp']", "authenticate: [api_key]")).unwrap_err();
    assert!(errors.starts_with("routes.tools.authenticate: a group must identify callers like"), "{errors}");
}

#[test]
fn a_group_repeats_its_guards_until_the_upgrade_is_finalized() {
    let registry = Registry { feature_level: Feature::InheritedGuards.level() - 1, ..cluster(COMMON) };
    let errors = planned(&registry, &server("log: required", "")).unwrap_err();
    assert!(errors.starts_with("routes.tools.log: a group inherits `log` only once"), "{errors}");
    planned(&registry, &server("log: required", "log: required")).unwrap();
}

#[test]
fn a_group_neither_inherits_a_quieter_log_nor_weakens_a_required_one() {
    let errors = planned(&cluster(COMMON), &server("log: required", "log: failures")).unwrap_err();
    assert!(errors.starts_with("routes.tools.log: its base route \"base\" has `log: required`"), "{errors}");
    let compiled = Compiled::new(&cluster(&server("log: failures", "")), &Compiled::default());
    let logs = |route: &str| compiled.route_named(&name(route)).unwrap().logs_successes();
    assert_eq!([logs("base"), logs("tools")], [false, true]);
}

#[test]
fn a_group_must_decide_where_its_base_routes_disagree() {
    let tenant = |value: &str| format!("headers: {{ request: {{ set: {{ X-Tenant: {value} }} }} }}");
    let second = format!("  second: {{ ON, mcp: {{}}, match: {{ scheme: https }}, {} }}", tenant("b"));
    let errors = planned(&cluster(COMMON), &(server(&tenant("a"), "") + &second)).unwrap_err();
    assert!(errors.starts_with("routes.tools.headers.request.x-tenant: the base route \"second\""), "{errors}");
    planned(&cluster(COMMON), &(server(&tenant("a"), &tenant("c")) + &second)).unwrap();
}

#[test]
fn a_mistake_of_a_base_route_is_reported_once() {
    let base = "limits: [tenant], headers: { request: { set: { X-Tenant: a } } }";
    let errors = planned(&cluster(COMMON), &server(base, "")).unwrap_err();
    assert_eq!(Vec::from_iter(errors.lines().map(|line| line.split(':').next())), [Some("routes.base.limits[0]")]);
    planned(&cluster(COMMON), &server(&format!("{base}, attributes: {{ intended: client_header }}"), "")).unwrap();
}

#[test]
fn checks_see_the_header_rules_of_an_upstream() {
    let route = |upstream| format!("routes: {{ a: {{ paths: [/a], upstream: {upstream}, limits: [tenant] }} }}");
    let registry = cluster(&route("u"));
    let rule = |header| {
        format!("upstreams: {{ u: {{ targets: ['http://a'], request_headers: {{ set: {{ {header}: a }} }} }} }}")
    };
    for change in [route("ruled"), rule("X-Tenant")] {
        assert!(planned(&registry, &change).unwrap_err().contains("client_header"), "{change}");
    }
    planned(&registry, &rule("X-Other")).unwrap();

    let registry = cluster(
        "routes: { a: { paths: [/a], upstream: u, forward_auth: { upstream: ruled, copy_headers: [X-User] } } }",
    );
    let removing = "upstreams: { u: { targets: ['http://a'], request_headers: { remove: [X-User] } } }";
    let warnings = planned(&registry, removing).unwrap().warnings;
    assert!(warnings.iter().any(|one| one.message.contains("that `copy_headers` supplies")), "{warnings:?}");
}

#[test]
fn a_header_rule_is_a_guard_on_a_route_and_on_its_upstream() {
    let registry = cluster(
        "routes:
  bare: { paths: [/a], upstream: u }
  own: { paths: [/b], upstream: u, headers: { request: { set: { X-Tenant: acme } } } }
  shared: { paths: [/c], upstream: ruled }",
    );
    let compiled = Compiled::new(&registry, &Compiled::default());
    let route = |text| compiled.route_named(&name(text)).unwrap();
    let has_guards = |own, other| route(own).has_guards_of(route(other), &[RouteGuard::Options]);
    assert!(!has_guards("bare", "shared"));
    assert!(has_guards("own", "shared"));
    assert!(has_guards("shared", "own"));
    assert!(has_guards("shared", "bare"));
}

#[test]
fn a_description_has_taught_names_and_the_origin_of_each_part() {
    let file = "
defaults: { limits: [flood], response_timeout: 5s, on_revoke: finish }
routes:
  shop: { paths: [/a], split: { u: 80, ruled: 20 }, rollback: { to: u, errors: 5% }, on_revoke: cut, policies: 'off' }";
    let diff = planned(&cluster(COMMON), file).unwrap().listing.into_iter().map(|one| one.diff).collect::<String>();
    assert!(diff.contains("+  rollback:"), "{diff}");
    let mut registry = cluster(file);
    registry.split_returns.insert(name("shop"), 1);
    let shop = described(&registry, "shop");
    assert_eq!(shop.fields["rollback"]["to"], Value::from("u"));
    let expected = [
        r#"limits[0] = "flood" from `defaults`"#,
        r#"response_timeout = "5s" from `defaults`"#,
        r#"request_headers = {"set":{"x-tenant":"acme"}} from the upstream "ruled""#,
        r#"split = {"ruled":0,"u":100} from the rollback of the split"#,
    ];
    assert_eq!(origins(&shop), expected);
    let warns =
        |file: &str| planned(&registry, file).unwrap().warnings.iter().any(|it| it.message.contains("rolled back"));
    assert!(warns(file));
    assert!(!warns(&file.replace("20", "10")));
}
