//! What a `RouteGuard` admits, and what it cannot reach.

use super::{routes::GUARD, *};
use KubeKind::{HttpRoute, RouteGuard};
use policy::{Principal, PrincipalId, RequestAttributes};

const PERMIT: &str = "policies: ['permit(principal, action, resource);']";
const LIMITS: &str = "limits: [{ name: plan, quota: 100/min, per: [consumer] }]";

/// `/x` has the guard `shop/g`, and the other paths are open.
fn world() -> World {
    let mut world = World::new();
    let backend = "backendRefs: [{ name: a, port: 80 }]";
    world.route(
        "x",
        &format!(
            "rules: [{{ {backend} }}, {{ matches: [{{ path: {{ value: /x }} }}], filters: [{GUARD}], {backend} }}]"
        ),
    );
    world
}

impl World {
    fn guard(&mut self, spec: &str) -> Served {
        self.put(json!({ "kind": "RouteGuard", "metadata": { "name": "g" }, "spec": yaml(&format!("{{ {spec} }}")) }));
        self.settle()
    }

    fn grant(&mut self, namespace: &str, to: &str) {
        let from = "[{ group: quorate.dev, kind: RouteGuard, namespace: shop }]";
        let spec = format!("{{ from: {from}, to: [{{ group: quorate.dev, {to} }}] }}");
        self.apply(&format!(
            "[{{ kind: ReferenceGrant, metadata: {{ name: g, namespace: {namespace} }}, spec: {spec} }}]"
        ));
    }
}

impl Served {
    /// Whether the policies of `/x` permit a consumer: `NAMESPACE/NAME`, or a name alone.
    fn permits(&self, consumer: &str, method: &str) -> bool {
        let (attributes, name) =
            consumer.split_once('/').map_or((vec![], consumer), |it| (vec![("namespace", it.0)], it.1));
        let name = Name::new(name).unwrap();
        let principal = Principal { id: PrincipalId::Consumer(&name), roles: Vec::new(), attributes };
        let client = std::net::Ipv4Addr::LOCALHOST.into();
        let request = RequestAttributes {
            scopes: &[],
            claims: None,
            key_id: &"",
            host: "h",
            path: "/x",
            params: &[],
            scheme: "http",
            client,
        };
        self.find("edge+80", "GET h/x")
            .unwrap()
            .0
            .policies
            .as_ref()
            .unwrap()
            .evaluate(&principal, method, &request)
            .allowed
    }
}

#[test]
fn a_missing_or_invalid_guard_closes_its_rule() {
    let mut world = world();
    let served = world.settle();
    served.expect(&[("GET h/x", "500"), ("GET h/y", "shop.a")]);
    assert!(served.is_watched("edge+80", "GET h/X", "GET h/x"));
    assert_eq!(world.problems(HttpRoute, "x"), ["ResolvedRefs/GuardNotFound"]);
    for spec in [
        "polices: []",
        "authenticate: []",
        "authenticate: [token]",
        "authenticate: ['token:auth/corp']",
        "authenticate: ['token:auth.corp']",
        "authenticate: ['token:corp in query:t']",
        "whenIsolated: always",
        "consumerNamespaces: ['\" || true || \"']",
        "limits: [{ name: a, quota: many, per: [key] }]",
        "limits: [{ name: a, quota: 1/day, per: [route] }]",
        "limits: [{ name: a, quota: 1/day, per: [key] }, { name: a, quota: 2/day, per: [key] }]",
        &format!("authenticate: [none], {PERMIT}"),
        &format!("authenticate: [none], {LIMITS}"),
    ] {
        world.guard(spec).expect(&[("GET h/x", "500"), ("GET h/y", "shop.a")]);
        assert!(world.problems(RouteGuard, "g").contains(&"Accepted/Invalid".to_owned()), "{spec}");
        assert_eq!(world.problems(HttpRoute, "x"), ["ResolvedRefs/InvalidGuard"]);
    }
}

#[test]
fn a_guard_judges_no_spelling_of_another_host_or_namespace() {
    let mut world = world();
    world.route("bank/x", "rules: [{ matches: [{ path: { value: /bank } }], backendRefs: [{ name: a, port: 80 }] }]");
    assert!(!world.guard("").is_watched("edge+80", "GET h/bank", "GET h/x"));
    let backend = "backendRefs: [{ name: a, port: 80 }]";
    world.route("x", &format!("{{ hostnames: [h], rules: [{{ filters: [{GUARD}], {backend} }}] }}"));
    world.route("y", &format!("{{ hostnames: [other], rules: [{{ {backend} }}] }}"));
    assert!(!world.settle().is_watched("edge+80", "GET other/", "GET h/"));
}

#[test]
fn a_limit_by_the_caller_needs_a_caller() {
    let mut world = world();
    world.guard(&format!("authenticate: [api_key, anonymous], {LIMITS}")).expect(&[("GET h/x", "500")]);
    let message = world.manifests[&key(RouteGuard, "g")]["status"]["conditions"][0]["message"].to_string();
    assert!(message.contains("count by ip") && !message.contains("anonymous_limits"), "{message}");
}

#[test]
fn a_guard_needs_a_key_and_a_permit_by_default() {
    let served = world().guard("");
    let route = served.resource("routes", "k8s_http_shop.x+01.00");
    assert_eq!((&route["authenticate"], &route["when_isolated"]), (&json!(["api_key"]), &json!("deny")));
    assert_eq!(route.get("allow_in_path"), None);
    assert!(!served.permits("shop/acme", "GET"));
}

#[test]
fn consumers_of_another_namespace_need_its_grant_and_the_consent_of_the_guard() {
    let mut world = world();
    let permitted = |served: Served| ["shop/a", "bank/b", "bank/c", "mall/b", "d"].map(|it| served.permits(it, "GET"));
    let consenting = format!("{PERMIT}, consumerNamespaces: [bank]");
    assert_eq!(permitted(world.guard(&consenting)), [true, false, false, false, false]);
    assert_eq!(world.problems(RouteGuard, "g"), ["ResolvedRefs/RefNotPermitted"]);
    world.grant("bank", "kind: Consumer, name: b");
    assert_eq!(permitted(world.settle()), [true, true, false, false, false]);
    world.grant("bank", "kind: Consumer, name: '\"] || true || [\"'");
    assert_eq!(permitted(world.settle()), [true, false, false, false, false]);
    world.grant("bank", "kind: Consumer");
    assert_eq!(permitted(world.settle()), [true, true, true, false, false]);
    assert_eq!(permitted(world.guard(PERMIT)), [true, false, false, false, false]);
}

#[test]
fn an_issuer_belongs_to_the_namespace_in_its_name() {
    let mut world = world();
    world.grant("auth", "kind: Issuer, name: corp");
    let served = world.guard("authenticate: ['token:corp', 'token:auth/corp', anonymous]");
    let name = "k8s_http_shop.x+01.00";
    assert_eq!(
        served.resource("routes", name)["authenticate"],
        json!(["token:shop.corp", "token:auth.corp", "anonymous"])
    );
    assert_eq!(served.translation.source_of(&format!("routes.{name:?}.authenticate[0]")), Some(key(RouteGuard, "g")));
}

#[test]
fn policies_reach_only_the_rules_of_their_guard() {
    let mut world = world();
    let mut with = |text: &str| world.guard(&format!("policies: [{}]", json!(text)));
    let served = with(
        "// forbid(a, resource)\n@id(\"a, resource) \\\" {\") permit(principal, action, resource // x\n);\n\
         forbid(principal, action == Action::\"PUT\", resource) when { [principal, resource, principal].contains(resource) };",
    );
    assert_eq!(["GET", "PUT"].map(|method| served.permits("shop/a", method)), [true, false]);
    for text in [
        "forbid(principal, action, resource is Route);",
        "forbid(principal, action, resource == Route::\"other\");",
        "forbid(principal, action, resource == Route::\"k8s_checked\");",
        "forbid(principal, action, resource == Route::\"k8s_check\\u{65}d\");",
        "permit(principal, action, resource) unless { resource == Route::\"other\" };",
        "permit(principal, action, resource) when { context.paht == 1 };",
        "permit(principal == ?principal, action, resource);",
        "permit(principal, action, resource) when { \"",
    ] {
        let served = with(text);
        served.expect(&[("GET h/x", "500")]);
        assert!(!served.translation.file().contains("policies"), "{text}");
    }
}

#[test]
fn a_limit_stays_while_its_guard_is_invalid_or_unused() {
    let mut world = world();
    let limit = |served: Served| served.resource("limits", "k8s_shop.g+plan");
    let expected = json!({ "quota": "100/min", "per": "consumer" });
    assert_eq!(limit(world.guard(LIMITS)), expected);
    for spec in ["limits: 7", "policies: [x]", &LIMITS.replace("min", "mn")] {
        // A restarted controller has only the objects.
        world.translator = GatewayTranslator::default();
        assert_eq!(limit(world.guard(spec)), expected);
    }
    world.rejected.insert(key(RouteGuard, "g"), ClusterRejection { message: "no".to_owned(), is_repeated: false });
    let served = world.guard(LIMITS);
    served.expect(&[("GET h/x", "500")]);
    assert_eq!(limit(served), expected);
    world.rejected.clear();
    world.delete(&key(HttpRoute, "x"));
    assert_eq!(limit(world.settle()), expected);
    assert!(!world.guard("").translation.file().contains("limits"));
}

#[test]
fn a_guard_that_an_older_route_hides_says_so() {
    let mut world = world();
    world.guard("");
    let open = "rules: [{ matches: [{ path: { value: /x } }], backendRefs: [{ name: a, port: 80 }] }]";
    world.route("newer", open).route("exact", &open.replace("value", "type: Exact, value")).settle();
    assert_eq!(world.problems(RouteGuard, "g"), [""; 0]);
    world.route("twin", &open.replace("backendRefs", &format!("filters: [{GUARD}], backendRefs"))).settle();
    assert_eq!(world.problems(RouteGuard, "g"), [""; 0]);
    world.delete(&key(HttpRoute, "x"));
    world.settle().expect(&[("GET h/x/1", "shop.a")]);
    assert_eq!([world.problems(RouteGuard, "g"), world.problems(HttpRoute, "twin")], [["Programmed/Shadowed"]; 2]);
}

#[test]
fn a_guard_covers_the_rules_of_its_targets_that_name_none() {
    let mut world = world();
    world.route("bank/x", "rules: [{ matches: [{ path: { value: /bank } }], backendRefs: [{ name: a, port: 80 }] }]");
    let target = |namespace: &str, name: &str, kind: &str, target: &str, method: &str| {
        let spec = format!("{{ authenticate: [{method}], targetRefs: [{{ kind: {kind}, name: {target} }}] }}");
        format!("[{{ kind: RouteGuard, metadata: {{ name: {name}, namespace: {namespace} }}, spec: {spec} }}]")
    };
    let methods = |world: &mut World| {
        let served = world.settle();
        let of = |path| served.resource("routes", served.find("edge+80", path).unwrap().0.name.as_str());
        ["GET h/x", "GET h/", "GET h/bank"].map(|path| of(path)["authenticate"][0].as_str().unwrap().to_owned())
    };
    world.guard("");
    assert_eq!(methods(world.apply(&target("shop", "all", "Gateway", "edge", "basic"))), ["api_key", "basic", "basic"]);
    world.apply(&target("shop", "one", "HTTPRoute", "x", "client_certificate"));
    assert_eq!(methods(&mut world), ["api_key", "client_certificate", "basic"]);
    world.apply(&target("shop", "two", "HTTPRoute", "x", "none")).apply(&target(
        "shop",
        "lost",
        "HTTPRoute",
        "y",
        "none",
    ));
    assert_eq!(methods(&mut world)[1], "client_certificate");
    assert_eq!(world.problems(RouteGuard, "two"), ["Programmed/Shadowed"]);
    assert_eq!(world.problems(RouteGuard, "lost"), ["ResolvedRefs/TargetNotFound", "Programmed/TargetNotFound"]);
    world.apply(&target("bank", "own", "HTTPRoute", "x", "none")).settle().expect(&[("GET h/bank", "500")]);
}

#[test]
fn a_guard_keeps_its_last_targets_while_one_is_missing_or_unreadable() {
    let mut world = world();
    let naming = |name: &str| format!("targetRefs: [{{ kind: HTTPRoute, name: {name} }}]");
    world.guard(&naming("x")).expect(&[("GET h/", "shop.a guarded")]);
    for (spec, expected) in [
        (naming("typo"), "shop.a guarded"),
        (naming("x").replace("HTTP", "GRPC"), "shop.a guarded"),
        (naming("x").replace("targetRefs", "tagretRefs"), "500"),
        (naming("other-typo"), "shop.a guarded"),
    ] {
        // A restarted controller has only the objects.
        world.translator = GatewayTranslator::default();
        world.guard(&spec).expect(&[("GET h/", expected)]);
        assert_ne!(world.problems(RouteGuard, "g"), [""; 0], "{spec}");
    }
    world.route("y", "rules: [{ matches: [{ path: { value: /y } }], backendRefs: [{ name: b, port: 80 }] }]");
    world.guard(&naming("y")).expect(&[("GET h/", "shop.a"), ("GET h/y", "shop.b guarded")]);
    world.guard("").expect(&[("GET h/y", "shop.b")]);
}

#[test]
fn a_kept_target_yields_to_a_guard_that_names_it() {
    let mut world = world();
    world.guard("authenticate: [none], targetRefs: [{ kind: HTTPRoute, name: x }]");
    world.apply("[{ kind: RouteGuard, metadata: { name: h }, spec: { targetRefs: [{ kind: HTTPRoute, name: x }] } }]");
    let served = world.guard("authenticate: [none], targetRefs: [{ kind: HTTPRoute, name: later }]");
    served.expect(&[("GET h/", "shop.a guarded")]);
}
