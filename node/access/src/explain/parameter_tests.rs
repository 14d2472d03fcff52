//! Policies that read `context.params`: what the planner accepts, what they decide, and what a preview shows.

use super::{AssumedCaller, AssumedRequest, Explainer};
use crate::impact::access_impact;
use machine::{
    Feature, Name, Registry, Tick, Wall,
    resource::{Change, Kind},
};
use policy::ContextUse;
use resources::{ChangePlan, OwnerClaim, Removal, compile::Compiled, resource_set::ResourceIndex};

const COMMON: &str = r#"
upstreams:
  app: { targets: ["http://10.0.0.1"] }
  exact: { targets: ["http://10.0.0.2"], exact_paths: true }
consumers:
  acme: { tenant: acme }
  mixed: { tenant: "Café Nord" }
  plain: {}
routes:
  tenants:
    paths: ["/tenants/{tenant}/{*rest}", "/projects/{project}/of/{tenant}"]
    upstream: app
    allow_in_path: [encoded-slash, semicolon]
    attributes: { area: tenants }
  files: { paths: ["/files/{folder}/{name}"], upstream: app, authenticate: [none], allow_in_path: [encoded-slash] }
  exact: { paths: ["/exact/{folder}/{name}"], upstream: exact, authenticate: [none] }
  news: { paths: [/news], upstream: app }
policies:
  news: permit(principal, action, resource == Route::"news");
"#;
const OWN_TENANT: &str = r#"permit(principal, action, resource)
    when { resource has area && resource.area == "tenants" && context.params.tenant == principal.tenant };"#;

/// Plans with an index, as a node does. The error has one line for each diagnostic.
fn planned(registry: &Registry, text: &str) -> Result<ChangePlan, String> {
    let file = resources::parse("f", text).unwrap();
    let index = ResourceIndex::default().following(registry);
    let plan = resources::plan_indexed(Some(&index), registry, &file, &Removal::Nothing, &OwnerClaim::NONE);
    plan.map_err(|error| error.into_places().iter().map(|one| format!("{}: {}\n", one.field, one.message)).collect())
}

fn applied(registry: &Registry, text: &str) -> Registry {
    registry.preview(&planned(registry, text).unwrap().changes, Tick(0)).unwrap()
}

fn common() -> Registry {
    applied(&Registry { feature_level: machine::FEATURE_LEVEL_MAX, ..Registry::default() }, COMMON)
}

fn policy_file(text: &str) -> String {
    serde_json::json!({ "policies": { "p": text } }).to_string()
}

fn assert_decides(policy: &str, cases: &[(Option<&str>, &str, bool)]) {
    let explainer = Explainer::new(&applied(&common(), &policy_file(policy)), Wall(1_700_000_000_000));
    for &(consumer, url, expected) in cases {
        let explained = explainer.explain(&AssumedRequest {
            caller: AssumedCaller { consumer: consumer.map(|it| Name::new(it).unwrap()), ..AssumedCaller::default() },
            method: "GET".to_owned(),
            url: url.to_owned(),
            client: None,
            headers: Vec::new(),
            tool: None,
            listener: None,
        });
        assert_eq!(explained.allowed, expected, "{consumer:?} {url}: {explained:?}");
        assert!(expected || explained.stage == "authorize", "{consumer:?} {url}: {explained:?}");
    }
}

#[test]
fn a_caller_reaches_only_its_own_tenant_in_every_reading() {
    assert_decides(
        OWN_TENANT,
        &[
            (Some("acme"), "/tenants/acme/orders", true),
            (Some("acme"), "/tenants/%61cme/Orders/", true),
            (Some("acme"), "/tenants/acme/a%2Fb", true),
            (Some("acme"), "/projects/group%2Fname/of/acme", true),
            (Some("mixed"), "/tenants/Caf%C3%A9%20Nord/orders", true),
            (Some("plain"), "/news", true),
            (Some("acme"), "/tenants/globex/orders", false),
            (Some("acme"), "/tenants/Acme/orders", false),
            (Some("acme"), "/projects/acme/of/globex", false),
            (Some("acme"), "/tenants/acme%2Fx/orders", false),
            (Some("plain"), "/tenants/acme/orders", false),
        ],
    );
}

#[test]
fn a_forbid_on_a_literal_covers_its_other_spellings() {
    let policy = r#"forbid(principal, action, resource) when {
        [Route::"files", Route::"exact"].contains(resource) && (
            ["secret", "Büro"].contains(context.params.folder)
            || (context.params.folder == "keys" && context.params.name like "*.pem"))
    };"#;
    assert_decides(
        policy,
        &[
            (None, "/files/secret/a", false),
            (None, "/files/SeCret/a", false),
            (None, "/files/%73ecret/a", false),
            (None, "/files/secret%2Fdeep/a", false),
            (None, "/files/b%C3%9Cro/a", false),
            (None, "/files/Keys/a.PEM", false),
            (None, "/exact/secret/a", false),
            (None, "/exact/Secret/a", true),
            (None, "/files/Secrets/a", true),
            (None, "/files/public/secret", true),
            (None, "/files/Keys/a.txt", true),
            (Some("acme"), "/news", true),
        ],
    );
}

#[test]
fn a_policy_selects_its_routes_and_each_has_the_parameter() {
    let registry = common();
    for (effect, condition, expected) in [
        ("permit", "context.params.tenant == principal.tenant", "must select its routes"),
        ("forbid", r#"resource != Route::"news" && context.params has tenant"#, "must select its routes"),
        ("forbid", r#"resource.area == "tenants" && context.params.tenant == "a""#, "must select its routes"),
        ("forbid", r#"resource has area && context.params.tenat == "a""#, r#"reads the parameter "tenat""#),
        ("forbid", "resource has area && context.params has rest", "/projects/{project}/of/{tenant} of the route"),
        ("permit", r#"resource == Route::"news" && context.params.tenant == "a""#, r#"/news of the route "news""#),
    ] {
        let text = policy_file(&format!("{effect}(principal, action, resource) when {{ {condition} }};"));
        let errors = planned(&registry, &text).unwrap_err();
        assert!(errors.contains(expected), "{condition}: {errors}");
    }
    let unguarded =
        r#"permit(principal, action, resource) when { resource.area == "tenants" && context.params.tenant == "a" };"#;
    planned(&registry, &policy_file(unguarded)).unwrap();

    let registry = applied(&registry, &policy_file(OWN_TENANT));
    let route = |path: &str, area: &str| {
        format!("routes: {{ more: {{ paths: ['{path}'], upstream: app, attributes: {{ area: {area} }} }} }}")
    };
    let errors = planned(&registry, &route("/more/{id}", "tenants")).unwrap_err();
    assert!(errors.starts_with(r#"routes.more.paths[0]: lacks the parameter "tenant""#), "{errors}");
    planned(&registry, &route("/more/{tenant}", "tenants")).unwrap();
    planned(&registry, &route("/more/{id}", "shop")).unwrap();
}

#[test]
fn other_routes_keep_their_cached_decisions_and_appear_in_no_preview() {
    let before = common();
    let after = applied(&before, &policy_file(OWN_TENANT));
    let compiled = Compiled::new(&after, &Compiled::default());
    let context = |route: &str| {
        let route = compiled.route_named(&Name::new(route).unwrap()).unwrap();
        route.policies.as_ref().unwrap().context()
    };
    assert_eq!([context("tenants"), context("news")], [ContextUse::Parameters, ContextUse::Nothing]);

    let impact = access_impact(&Compiled::new(&before, &Compiled::default()), &before, &after, || false);
    assert!(impact.differences.iter().any(|one| one.consumer.as_str() == "acme"), "{impact:?}");
    for difference in &impact.differences {
        assert_eq!(difference.route.as_str(), "tenants");
        assert!(!difference.depends.is_empty(), "{difference:?}");
    }
}

#[test]
fn only_a_policy_that_reads_parameters_needs_their_feature_level() {
    let level = |text: &str| {
        let changes = planned(&common(), &policy_file(text)).unwrap().changes;
        let levels = changes.iter().filter_map(|change| match change {
            Change::PutDocument { kind: Kind::Policy, bytes, .. } => Some(resources::fields_level(Kind::Policy, bytes)),
            _ => None,
        });
        Vec::from_iter(levels)
    };
    assert_eq!(level(OWN_TENANT), [Feature::PolicyParameters.level()]);
    assert_eq!(level(r#"permit(principal, action, resource) when { context.path == "/params" };"#), [0]);
}
