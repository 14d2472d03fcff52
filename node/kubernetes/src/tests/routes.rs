//! Rules that are refused, hostile or too many.

use super::*;
use KubeKind::HttpRoute;

const SITE: &str = "rules: [{ backendRefs: [{ name: a, port: 80 }] }]";
pub(super) const GUARD: &str =
    "{ type: ExtensionRef, extensionRef: { group: quorate.dev, kind: RouteGuard, name: g } }";

fn rule(matches: &str, filters: &str) -> String {
    format!("rules: [{{ matches: [{matches}], filters: [{filters}], backendRefs: [{{ name: b, port: 80 }}] }}]")
}

#[test]
fn a_refused_rule_keeps_its_requests_from_a_wider_one() {
    let mut world = World::new();
    world.route("site", SITE).route("x", &rule("{ path: { value: /x } }", "{ type: ExternalAuth }"));
    world.settle().expect(&[("GET h/x/1", "500"), ("GET h/y", "shop.a")]);
    assert_eq!(world.problems(HttpRoute, "x"), ["Accepted/UnsupportedValue", "Programmed/Invalid"]);
    assert_eq!(world.manifests[&key(KubeKind::Gateway, "edge")]["status"]["listeners"][0]["attachedRoutes"], 1);
}

#[test]
fn a_match_that_cannot_be_expressed_closes_a_wider_one_only_if_its_rule_protects() {
    for (matches, closed, open) in [
        (
            &*format!("{{ path: {{ type: RegularExpression, value: '^/x/y/?{}' }} }}", "[ab]".repeat(200)),
            "GET h/x/y",
            "GET h/y",
        ),
        ("{ path: { type: Exact, value: '/x/a;b' } }", "GET h/x/a;b", "GET h/y"),
        ("{ path: { value: '/x/{id}' } }", "GET h/x/7", "GET h/y"),
        ("{ method: CONNECT, path: { value: /x } }", "GET h/x", "GET h/y"),
        (
            "{ headers: [{ name: a, value: b }, { name: c, type: RegularExpression, value: '(' }] }",
            "GET h/ a=b",
            "GET h/ c=d",
        ),
    ] {
        let mut world = World::new();
        world.apply("[{ kind: RouteGuard, metadata: { name: g }, spec: {} }]").route("site", SITE);
        world.route("x", &rule(matches, "")).settle().expect(&[(closed, "shop.a"), (open, "shop.a")]);
        world.route("x", &rule(matches, GUARD)).settle().expect(&[(closed, "500"), (open, "shop.a")]);
        world.route("x", &rule(&format!("{matches}, {{ path: {{ value: /z }} }}"), GUARD));
        world.settle().expect(&[(closed, "500"), ("GET h/z", "shop.b guarded")]);
        assert_eq!(world.problems(HttpRoute, "x"), ["PartiallyInvalid/UnsupportedValue"]);
    }
}

#[test]
fn a_wider_closed_match_takes_no_requests_from_another_namespace() {
    let mut world = World::new();
    world.route("bank/site", SITE).route("x", &rule("{ path: { type: RegularExpression, value: '(' } }", GUARD));
    world.settle().expect(&[("GET h/", "bank.a")]);
    world.route("own", &format!("hostnames: [h]\n{}", rule("{ path: { value: /own } }", "")));
    world.settle().expect(&[("GET h/", "bank.a"), ("GET h/own", "shop.b")]);
    // Now `bank` leads to a backend that the rule may protect.
    world.apply(
"[{ kind: ReferenceGrant, metadata: { name: g }, spec: {
        from: [{ group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: bank }], to: [{ group: '', kind: Service }] } }]",
);
    world.route("bank/site", &SITE.replace("name: a", "name: a, namespace: shop"));
    world.settle().expect(&[("GET h/", "500")]);
    // Beside a rule that it must leave alone, it closes the one that leads there.
    world.route("bank/own", "rules: [{ matches: [{ path: { value: /b } }], backendRefs: [{ name: a, port: 80 }] }]");
    world.route("x", &format!("hostnames: [h]\n{}", rule("{ path: { type: RegularExpression, value: '(' } }", GUARD)));
    world.settle().expect(&[("GET h/", "500"), ("GET h/b", "bank.a")]);
    assert_eq!(world.problems(HttpRoute, "bank/site"), ["PartiallyInvalid/UnsupportedValue"]);
}

#[test]
fn an_expression_precedes_the_prefix_of_its_folder_and_the_open_ones_that_it_guards() {
    let path = |regex: &str| format!("{{ path: {{ type: RegularExpression, value: '{regex}' }} }}");
    let mut world = World::new();
    world.apply("[{ kind: RouteGuard, metadata: { name: g }, spec: {} }]").route("site", SITE);
    world.route("app", &SITE.replace("[{ back", "[{ matches: [{ path: { value: /app } }], back"));
    world.route("bank/app", &SITE.replace("[{ back", "[{ matches: [{ path: { value: /bank } }], back"));
    world.route("x", &rule(&path(".*[.]php"), "")).settle().expect(&[
        ("GET h/x/i.php", "shop.b"),
        ("GET h/x/i%2Ephp", "shop.b"),
        ("GET h/i.php5", "shop.a"),
        ("GET h/app/i.php", "shop.a"),
    ]);
    world.route("x", &rule(&path(".*[.]php"), GUARD)).settle().expect(&[
        ("GET h/app/i.php", "shop.b guarded"),
        ("GET h/app/i", "shop.a"),
        ("GET h/bank/i.php", "bank.a"),
    ]);
    world.route("x", &rule(&path("(?i)/v.*"), ""));
    world.route("bank/app", &SITE.replace("[{ back", &format!("[{{ matches: [{}], back", path("(?i)/v2.*"))));
    world.settle().expect(&[("GET h/V1", "shop.b"), ("GET h/V2/a", "bank.a"), ("GET h/w", "shop.a")]);
}

#[test]
#[ignore = "in-process"]
fn a_guarded_expression_gets_its_requests_however_it_and_a_wider_rule_are_written() {
    let path = |kind: &str, value: &str| format!("path: {{ type: {kind}, value: '{value}' }}");
    let expression = |value: &str| path("RegularExpression", value);
    let guarded =
        ["/api/admin.*", "(?i)/api/admin(/.*)?", "/api/(admin|keys)/.+", r"^\/api\/admin\/.*$", "/api/admin/x|/api/b"];
    let wider =
        [path("PathPrefix", "/"), path("PathPrefix", "/api"), expression("/api/.*"), expression("(?i)^/[a-z/]*$")];
    let mut world = World::new();
    world.apply("[{ kind: RouteGuard, metadata: { name: g }, spec: {} }, { kind: RouteGuard, metadata: { name: w }, spec: {} }]");
    for (own, wider) in guarded.iter().flat_map(|own| wider.iter().map(move |wider| (own, wider))) {
        for more in ["", ", method: GET", ", headers: [{ name: h, value: '1' }]"] {
            for filter in [String::new(), GUARD.replace("name: g", "name: w")] {
                world.route("wide", &rule(&format!("{{ {wider}{more} }}"), &filter).replace("name: b", "name: a"));
                let served = world.route("x", &rule(&format!("{{ {} }}", expression(own)), GUARD)).settle();
                // Between two guards, only a longer literal start decides.
                let is_tied = !filter.is_empty() && wider.contains("/api/.*") && own.contains('|');
                let decided = served.decide_on("edge+80", "GET h/api/admin/x h=1");
                assert!(decided == "shop.b guarded" || is_tied, "{own} beside {wider}{more} {filter}: {decided}");
                assert!(served.decide_on("edge+80", "GET h/api/other h=1").starts_with("shop.a"));
            }
        }
    }
    world.route("wide", &rule(&format!("{{ {} }}", expression("^/api/.*$")), ""));
    world.route("x", &rule("{ path: { value: /api } }", GUARD)).settle();
    assert_eq!(world.problems(HttpRoute, "x"), ["Programmed/Shadowed"]);
}

#[test]
fn a_mirror_gets_no_header_of_a_backend() {
    let header = "{ type: RequestHeaderModifier, requestHeaderModifier: { set: [{ name: token, value: t }] } }";
    let rules = rule("{}", "{ type: RequestMirror, requestMirror: { backendRef: { name: a, port: 80 } } }");
    let served =
        World::new().route("x", &rules.replace("name: b,", &format!("filters: [{header}], name: b,"))).settle();
    let with_token = served.translation.resources.iter().filter(|(_, json)| json.contains("token"));
    assert!(matches!(Vec::from_iter(with_token)[..], [(("upstreams", name), _)] if name.starts_with("k8s_shop.b")));
}

#[test]
fn text_stays_text() {
    let mut world = World::new();
    for text in ["{host}", "${HOME}", "\" }, x: { \\", "// a # b", "é\u{2028}\u{85}\u{feff}😀", "true"] {
        let pair = json!([{ "name": "a", "value": text }]);
        let filter = json!({ "type": "RequestHeaderModifier", "requestHeaderModifier": { "set": pair } });
        let backends = json!([{ "name": "a", "port": 80 }]);
        let rules = json!([{ "filters": [filter], "backendRefs": backends }, { "matches": [{ "queryParams": pair }], "backendRefs": backends }]);
        world.put(json!({ "kind": "HTTPRoute", "metadata": { "name": "x" }, "spec": { "parentRefs": [{ "name": "edge" }], "rules": rules } }));
        let served = world.settle();
        let file = resources::parse("f", &served.translation.file()).unwrap();
        let stored =
            Vec::from_iter(file.resources.values().map(|it| serde_json::from_str::<Value>(&it.json()).unwrap()));
        let values = stored.iter().flat_map(|it| [&it["headers"]["request"]["set"]["a"], &it["match"]["query"]["a"]]);
        let values = Vec::from_iter(values.filter(|value| !value.is_null()));
        assert!(values.iter().all(|value| **value == text), "{values:?}");
        assert!(values.len() == 2 || !text.is_ascii(), "{text}");
    }
    for filter in [
        "{ type: RequestHeaderModifier, requestHeaderModifier: { remove: ['X-*'] } }",
        "{ type: RequestHeaderModifier, requestHeaderModifier: { set: [{ name: a, value: 'secret:a' }] } }",
        "{ type: URLRewrite, urlRewrite: { hostname: 'a:1' } }",
        "{ type: URLRewrite, urlRewrite: { path: { type: ReplacePrefixMatch, replacePrefixMatch: '/{rest}' } } }",
        "{ type: URLRewrite, urlRewrite: { path: { type: ReplaceFullPath, replaceFullPath: '/a/../b' } } }",
    ] {
        world.route("x", &rule("{}", filter)).settle().expect(&[("GET h/", "500")]);
    }
}

#[test]
fn a_backend_of_another_namespace_needs_a_grant_that_fits_in_every_field() {
    let mut world = World::new();
    world.route("x", "rules: [{ backendRefs: [{ name: a, namespace: bank, port: 80 }] }]");
    let grant = "[{ kind: ReferenceGrant, metadata: { name: g, namespace: bank }, spec: {
        from: [{ group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop }], to: [{ group: '', kind: Service, name: a }] } }]";
    for (right, wrong) in [
        ("k8s.io", "example"),
        ("HTTPRoute", "GRPCRoute"),
        ("shop", "mall"),
        ("''", "x"),
        ("Service", "Secret"),
        ("name: a", "name: b"),
    ] {
        world.apply(&grant.replace(right, wrong)).settle().expect(&[("GET h/", "500")]);
        assert_eq!(world.problems(HttpRoute, "x"), ["ResolvedRefs/RefNotPermitted"], "{wrong}");
    }
    world.apply(grant).settle().expect(&[("GET h/", "bank.a")]);
    world.apply(&grant.replace(", name: a", "")).settle().expect(&[("GET h/", "bank.a")]);
}

#[test]
fn a_crafted_service_reaches_no_other_namespace() {
    let mut world = World::new();
    world.apply(
        "- { kind: Service, metadata: { name: alias }, spec: { type: ExternalName, externalName: a.bank.svc, ports: [{ port: 80 }] } }
- { kind: Service, metadata: { name: a.bank.svc }, spec: { ports: [{ port: 80 }] } }",
    );
    for (backend, reason) in [
        ("name: alias, port: 80", "RefNotPermitted"),
        ("name: a.bank.svc, port: 80", "BackendNotFound"),
        ("name: a, port: 81", "BackendNotFound"),
        ("name: a, port: 80, kind: Pod", "InvalidKind"),
    ] {
        world
            .route("x", &format!("rules: [{{ backendRefs: [{{ {backend} }}] }}]"))
            .settle()
            .expect(&[("GET h/", "500")]);
        assert_eq!(world.problems(HttpRoute, "x"), [format!("ResolvedRefs/{reason}")]);
    }
}

#[test]
fn the_longest_names_fit_and_stay_apart() {
    let (mut world, namespace, start) = (World::new(), "n".repeat(63), "x".repeat(250));
    for end in ["a", "b"] {
        let guard = GUARD.replace("name: g", &format!("name: {start}{end}"));
        let limits = json!([{ "name": "l".repeat(32), "rate": "1/s", "per": ["all"] }]);
        let metadata = json!({ "name": format!("{start}{end}"), "namespace": namespace });
        world.put(json!({ "kind": "RouteGuard", "metadata": metadata, "spec": { "limits": limits } }));
        let redirect = "{ type: RequestRedirect, requestRedirect: { hostname: example.org } }";
        let rules = format!(
            "rules: [{{ matches: [{{ headers: [{{ name: h, value: {end} }}] }}], filters: [{guard}, {redirect}] }}]"
        );
        world.route(&format!("{namespace}/{start}{end}"), &rules);
    }
    let served = world.settle();
    let count = |section| served.translation.resources.keys().filter(|(of, _)| *of == section).count();
    assert_eq!(["routes", "limits", "policies"].map(count), [2, 2, 2]);
}

#[test]
fn a_flood_of_matches_displaces_only_newer_ones_of_its_namespace() {
    let mut world = World::new();
    world.route("site", SITE).route("old", &rule("{ queryParams: [{ name: old, value: '1' }] }", ""));
    for route in 0..5 {
        let matches = Vec::from_iter((0..64).map(|at| format!("{{ headers: [{{ name: h, value: v{route}-{at} }}] }}")));
        world.route(&format!("flood{route}"), &rule(&matches.join(", "), ""));
    }
    let cases =
        [("GET h/", "shop.a"), ("GET h/?old=1", "shop.b"), ("GET h/ h=v0-0", "shop.b"), ("GET h/ h=v4-0", "shop.a")];
    world.settle().expect(&cases);
    assert_eq!(world.problems(HttpRoute, "old"), [""; 0]);
    assert_eq!(world.problems(HttpRoute, "flood4"), ["PartiallyInvalid/UnsupportedValue"]);
    world.route("bank/new", &SITE.replace("[{ back", "[{ matches: [{ headers: [{ name: n, value: '1' }] }], back"));
    world.settle().expect(&[("GET h/ n=1", "bank.a")]);
}

#[test]
fn a_method_match_above_too_many_paths_rejects_other_methods() {
    let mut world = World::new();
    world.route("get", &format!("hostnames: [h]\n{}", rule("{ method: GET }", "")));
    for (route, decision) in [(0, "shop.b"), (1, "405")] {
        let matches = Vec::from_iter((0..20).map(|at| format!("{{ path: {{ value: /p{route}-{at} }} }}")));
        world.route(&format!("wide{route}"), &rule(&matches.join(", "), ""));
        world.settle().expect(&[("POST h/p0-0", decision), ("POST other/p0-0", "shop.b")]);
    }
    assert_eq!(world.problems(HttpRoute, "get"), ["PartiallyInvalid/UnsupportedValue"]);
}

#[test]
fn a_route_that_the_cluster_rejects_is_closed_and_then_left_out() {
    let mut world = World::new();
    let served = world.route("site", SITE).route("x.y", &rule("{ path: { value: /x } }", "")).settle();
    let source = served.translation.source_of("routes.k8s_http_shop.x.y+00.00.paths[1]").unwrap();
    assert_eq!(source, key(HttpRoute, "x.y"));
    assert_eq!(served.translation.source_of("routes.other.paths"), None);
    for (is_repeated, decision) in [(false, "500"), (true, "shop.a")] {
        world.rejected.insert(source.clone(), ClusterRejection { message: "no".to_owned(), is_repeated });
        world.settle().expect(&[("GET h/x", decision), ("GET h/", "shop.a")]);
        assert_eq!(world.problems(HttpRoute, "x.y"), ["Accepted/UnsupportedValue", "Programmed/Invalid"]);
    }
}

#[test]
fn a_status_keeps_its_times_and_the_entries_of_other_controllers() {
    let (mut world, key) = (World::new(), key(HttpRoute, "x"));
    let foreign = json!({ "parentRef": { "name": "theirs" }, "controllerName": "example.com/other", "conditions": [] });
    world.put(json!({ "kind": "HTTPRoute", "metadata": { "name": "x" }, "status": { "parents": [foreign] } }));
    world.route("x", SITE).settle();
    let before = world.manifests[&key]["status"]["parents"][1]["conditions"][0].clone();
    assert_eq!(world.translate().statuses(&Enforcement::Pending("wait".to_owned())), []);

    let pending = world.route("x", SITE).translate().statuses(&Enforcement::Pending("wait".to_owned()));
    let [ObjectStatus { status, .. }] = pending.as_slice() else { panic!("{pending:?}") };
    let conditions = &status["parents"][1]["conditions"];
    assert_eq!(status["parents"][0], foreign);
    assert_eq!((&before["observedGeneration"], &conditions[0]["observedGeneration"]), (&json!(2), &json!(3)));
    assert_eq!(conditions[0]["lastTransitionTime"], before["lastTransitionTime"]);
    assert_eq!((&conditions[2]["type"], &conditions[2]["reason"]), (&json!("Programmed"), &json!("Pending")));

    world.route("x", "parentRefs: [{ name: theirs }]").settle();
    assert_eq!(world.manifests[&key]["status"], json!({ "parents": [foreign] }));
}

#[test]
fn an_edit_of_one_route_among_many_changes_one_resource() {
    let mut world = World::new();
    let spec = |at: usize, backend: &str| {
        format!(
            "rules: [{{ matches: [{{ path: {{ value: /p{at} }} }}], backendRefs: [{{ name: {backend}, port: 80 }}] }}]"
        )
    };
    world.route("b", &spec(1000, "b"));
    for at in 0..1000 {
        world.route(&format!("r{at}"), &spec(at, "a"));
    }
    let before = world.translate().resources;
    let after = world.route("r7", &spec(7, "b")).translate().resources;
    let changed =
        Vec::from_iter(after.iter().filter(|(id, json)| before.get(*id) != Some(*json)).map(|(id, _)| id.1.as_str()));
    assert_eq!((changed, before.len()), (vec!["k8s_http_shop.r7+00.00"], after.len()));
}
