//! What the policies and annotations of other gateways close, and what the chart's values allow.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use import::{ChartValues, ImportChoices, ImportSource::GatewayApi, RemarkKind, Translation};
use serde_json::{Value, json};

const ENVOY: &str = "gateway.envoyproxy.io/v1alpha1";
const STANDARD: &str = "gateway.networking.k8s.io/v1";
const ALL: [bool; 2] = [true, true];
const NONE: [bool; 2] = [false, false];
const ONLY_B: [bool; 2] = [false, true];

fn object(version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name, "namespace": "shop" }, "spec": spec })
}

/// The Gateway `infra/edge`, and then for `a` and for `b` a route and its Service in `shop`.
fn cluster() -> Vec<Value> {
    let listener =
        json!({ "name": "http", "port": 80, "protocol": "HTTP", "allowedRoutes": { "namespaces": { "from": "All" } } });
    let mut all =
        vec![object(STANDARD, "Gateway", "edge", &json!({ "gatewayClassName": "c", "listeners": [listener] }))];
    all[0]["metadata"]["namespace"] = json!("infra");
    for name in ["a", "b"] {
        let path = json!({ "path": { "value": format!("/{name}") } });
        let rule = json!({ "matches": [path], "backendRefs": [{ "name": name, "port": 80 }] });
        let parent = json!({ "name": "edge", "namespace": "infra", "sectionName": "http" });
        let mut route = object(STANDARD, "HTTPRoute", name, &json!({ "parentRefs": [parent], "rules": [rule] }));
        route["metadata"]["labels"] = json!({ "app": name });
        all.push(route);
        all.push(object("v1", "Service", name, &json!({ "selector": { "app": name }, "ports": [{ "port": 80 }] })));
    }
    all
}

fn import(objects: &[Value], values: Option<&str>) -> Translation {
    let values = values.map(|text| ChartValues::read("values.yaml", text).unwrap());
    let choices = ImportChoices { values, ..ImportChoices::default() };
    let text = json!({ "items": objects }).to_string();
    import::translate_with(GatewayApi, "in.yaml", &text, &|_: &str| Ok(Vec::new()), &choices).unwrap()
}

fn with_policy(version: &str, kind: &str, namespace: &str, spec: &Value) -> Translation {
    let mut policy = object(version, kind, "p", spec);
    policy["metadata"]["namespace"] = json!(namespace);
    import(&[cluster(), vec![policy]].concat(), None)
}

/// Whether a route leads to each Service. The upstream of a refused Gateway's route exists, but gets no requests.
fn served(translation: &Translation) -> [bool; 2] {
    let before_upstreams = translation.resources.split("\nupstreams:\n").next().unwrap();
    ["a", "b"].map(|name| before_upstreams.contains(&format!("k8s_shop.{name}+80")))
}

fn remarks(translation: &Translation, kind: RemarkKind) -> String {
    Vec::from_iter(translation.remarks.iter().filter(|it| it.kind == kind).map(|it| it.message.as_str())).join("\n")
}

#[test]
fn annotations_of_known_gateways_close_their_routes() {
    for (at, key, expected) in [
        (1, "konghq.com/plugins", ONLY_B),
        (2, "konghq.com/plugins", ONLY_B),
        (0, "konghq.com/plugins", NONE),
        (1, "nginx.ingress.kubernetes.io/auth-url", ONLY_B),
        (1, "konghq.com/tags", ALL),
        (1, "notkonghq.com/plugins", ALL),
        (1, "external-dns.alpha.kubernetes.io/hostname", ALL),
        (2, "service.cilium.io/global", ALL),
    ] {
        let mut objects = cluster();
        objects[at]["metadata"]["annotations"] = json!({ key: "login" });
        let translation = import(&objects, None);
        assert_eq!(served(&translation), expected, "{at} {key}");
        assert_eq!(remarks(&translation, RemarkKind::Closed).contains(key), expected != ALL, "{at} {key}");
    }
}

#[test]
fn policies_of_istio_close_the_routes_whose_pods_they_may_select() {
    let selector = |key: &str, value: &str| json!({ "selector": { "matchLabels": { key: value } } });
    for (kind, namespace, spec, expected) in [
        ("AuthorizationPolicy", "shop", selector("app", "a"), ONLY_B),
        ("AuthorizationPolicy", "shop", json!({}), NONE),
        ("AuthorizationPolicy", "other", json!({}), ALL),
        ("AuthorizationPolicy", "istio-system", selector("istio", "ingressgateway"), NONE),
        ("AuthorizationPolicy", "infra", selector("gateway.networking.k8s.io/gateway-name", "edge"), NONE),
        ("AuthorizationPolicy", "infra", selector("gateway.networking.k8s.io/gateway-name", "other"), ALL),
        ("RequestAuthentication", "shop", selector("app", "a"), ONLY_B),
        ("PeerAuthentication", "shop", selector("app", "a"), ALL),
    ] {
        let translation = with_policy("security.istio.io/v1", kind, namespace, &spec);
        assert_eq!(served(&translation), expected, "{kind} {namespace} {spec}");
    }
}

#[test]
fn policies_for_a_whole_gateway_product_close_all_routes() {
    for (global, expected) in [("true", NONE), ("false", ALL)] {
        let mut plugin = object("configuration.konghq.com/v1", "KongClusterPlugin", "p", &Value::Null);
        plugin["metadata"]["labels"] = json!({ "global": global });
        assert_eq!(served(&import(&[cluster(), vec![plugin]].concat(), None)), expected);
    }
    for (key, expected) in [("reserved:ingress", NONE), ("app", ALL)] {
        let selector = |key: &str| json!({ "matchExpressions": [{ "key": key, "operator": "Exists" }] });
        let ingress = json!([{ "fromEndpoints": [selector("reserved:ingress")] }]);
        let spec = json!({ "endpointSelector": selector(key), "ingress": ingress });
        assert_eq!(served(&with_policy("cilium.io/v2", "CiliumClusterwideNetworkPolicy", "", &spec)), expected);
    }
}

#[test]
fn a_policy_is_judged_by_its_fields() {
    for (kind, mut spec, expected) in [
        ("ClientTrafficPolicy", json!({ "http3": {}, "tls": { "minVersion": "1.2" } }), ALL),
        ("ClientTrafficPolicy", json!({ "tls": { "minVersion": "1.2", "clientValidation": {} } }), NONE),
        ("ClientTrafficPolicy", json!({ "path": { "escapedSlashesAction": "KeepUnchanged" } }), ALL),
        ("ClientTrafficPolicy", json!({ "path": { "escapedSlashesAction": "RejectRequest" } }), NONE),
        ("ClientTrafficPolicy", json!({ "fieldOfALaterRelease": true }), NONE),
        ("BackendTrafficPolicy", json!({ "retry": {}, "timeout": {} }), ALL),
        ("BackendTrafficPolicy", json!({ "retry": {}, "rateLimit": {} }), NONE),
        ("KindOfALaterRelease", json!({}), NONE),
    ] {
        spec["targetRefs"] = json!([{ "kind": "Gateway", "name": "edge" }]);
        let translation = with_policy(ENVOY, kind, "infra", &spec);
        assert_eq!(served(&translation), expected, "{spec}");
        let heading = if expected == ALL { RemarkKind::Changed } else { RemarkKind::Exposed };
        assert!(remarks(&translation, heading).contains(&format!("{kind} infra/p")), "{spec}");
    }
}

#[test]
fn selectors_and_listeners_narrow_what_a_policy_closes() {
    let listener = |name: &str| json!({ "targetRef": { "kind": "Gateway", "name": "edge", "sectionName": name } });
    let selector = json!({ "targetSelectors": [{ "kind": "HTTPRoute", "matchLabels": { "app": "a" } }] });
    for (namespace, mut spec, expected) in [
        ("infra", listener("http"), NONE),
        ("infra", listener("https"), ALL),
        ("shop", selector.clone(), ONLY_B),
        ("other", selector, ALL),
    ] {
        spec["oidc"] = json!({});
        assert_eq!(served(&with_policy(ENVOY, "SecurityPolicy", namespace, &spec)), expected, "{namespace} {spec}");
    }
}

#[test]
fn a_closed_route_names_its_policy_and_what_to_write() {
    let spec = json!({ "targetRefs": [{ "kind": "HTTPRoute", "name": "a" }], "basicAuth": {}, "cors": {} });
    assert_eq!(
        remarks(&with_policy(ENVOY, "SecurityPolicy", "shop", &spec), RemarkKind::Closed),
        "HTTPRoute shop/a is closed for SecurityPolicy shop/p (basicAuth): write a RouteGuard with `authenticate: [basic]`"
    );
}

#[test]
fn the_values_of_the_chart_decide_what_a_gateway_may_ask_for() {
    let mut objects = cluster();
    objects[0]["spec"]["infrastructure"] = json!({ "annotations": { "lb.example.com/pool": "inner" } });
    objects[0]["spec"]["addresses"] = json!([{ "value": "203.0.113.5" }]);
    let service = |fields: &str| format!("controller: {{ service: {{ {fields} }} }}");
    for (fields, expected) in [
        ("allowedAnnotations: [lb.example.com/*], allowedAddresses: [203.0.113.0/28]", ALL),
        ("allowedAnnotations: [lb.example.com/*], allowedAddresses: [203.0.113.16/28]", NONE),
        ("allowedAddresses: [203.0.113.0/28]", NONE),
    ] {
        assert_eq!(served(&import(&objects, Some(&service(fields)))), expected, "{fields}");
    }
    let assumed = import(&objects, None);
    assert_eq!(served(&assumed), ALL);
    for needed in ["allowedAnnotations has lb.example.com/pool", "allowedAddresses has 203.0.113.5/32"] {
        assert!(remarks(&assumed, RemarkKind::Changed).contains(needed), "{needed}");
    }
    let error = ChartValues::read("values.yaml", &service("allowedAddresses: [everywhere]")).unwrap_err();
    assert!(error.message.starts_with("controller.service.allowedAddresses must be"), "{error}");
}

#[test]
fn a_load_balancer_annotation_on_the_gateway_itself_refuses_it() {
    let key = "service.beta.kubernetes.io/aws-load-balancer-scheme";
    let mut objects = cluster();
    objects[0]["metadata"]["annotations"] = json!({ key: "internal" });
    let translation = import(&objects, None);
    assert_eq!(served(&translation), NONE);
    assert!(remarks(&translation, RemarkKind::Missing).contains(key));
}

#[test]
fn the_documented_command_lists_the_kinds_of_every_known_gateway() {
    let page = include_str!("../../../docs/import-gateway-api.md");
    let lines = page.lines().filter_map(|line| line.trim().strip_prefix("groups")?.split('\'').nth(1));
    let listed = Vec::from_iter(lines.flat_map(|line| line.split('|')));
    for domain in kubernetes::FOREIGN_DOMAINS.into_iter().chain(["gateway.networking.k8s.io", "quorate.dev"]) {
        assert!(listed.contains(&domain), "{domain}");
    }
}
