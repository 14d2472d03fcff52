//! Timeouts, retries and origins of a rule, and what annotations change.

use super::*;
use KubeKind::{Gateway, HttpRoute};

/// The route and the upstream of a rule with these further fields, or `None` if it is closed.
fn translated(world: &mut World, fields: &str) -> Option<[Value; 2]> {
    let served = world.route("x", &format!("rules: [{{ backendRefs: [{{ name: a, port: 80 }}], {fields} }}]")).settle();
    let route = served.resource("routes", "k8s_http_shop.x+00.00");
    let upstream = served.resource("upstreams", route["upstream"].as_str()?);
    Some([route, upstream])
}

#[test]
fn only_retry_repeats_a_processed_request() {
    let mut world = World::new();
    let mut retries = |fields| translated(&mut world, fields).map(|[_, it]| json!([it["retries"], it["retry_on"]]));
    assert_eq!(retries("timeouts: { request: 1s }"), Some(json!([0, null])));
    assert_eq!(retries("retry: {}"), Some(json!([1, null])));
    assert_eq!(retries("retry: { attempts: 0, codes: [503] }"), Some(json!([0, null])));
    assert_eq!(retries("retry: { attempts: 9, codes: [503], backoff: 0s }"), Some(json!([5, [503]])));
    assert_eq!(retries("retry: { codes: [200] }"), None);
    assert_eq!(retries("retry: { backoff: 100ms }"), None);
    assert_eq!(world.problems(HttpRoute, "x")[0], "Accepted/UnsupportedValue");
}

#[test]
fn the_request_timeout_bounds_all_attempts_and_the_body() {
    let timeouts = |world: &mut World, written: &str| {
        let [route, upstream] = translated(world, &format!("timeouts: {{ {written} }}")).unwrap();
        json!([route["response_timeout"], upstream["total_timeout"]])
    };
    let mut world = World::new();
    assert_eq!(timeouts(&mut world, "request: 3s, backendRequest: 1s"), json!(["1000ms", "3000ms"]));
    assert_eq!(timeouts(&mut world, "request: 0s, backendRequest: 1s"), json!(["1000ms", null]));
    world.settings.feature_level = machine::Feature::TotalTimeouts.level() - 1;
    assert_eq!(timeouts(&mut world, "request: 3s"), json!(["3000ms", null]));
}

#[test]
fn every_origin_of_the_standard_is_served() {
    let mut world = World::new();
    let mut cors = |settings: &str| {
        let [route, _] =
            translated(&mut world, &format!("filters: [{{ type: CORS, cors: {{ {settings} }} }}]")).unwrap();
        route["cors"].clone()
    };
    assert_eq!(cors("allowOrigins: ['https://a.test', 'https://a.test:443']")["origins"], json!(["https://a.test"]));
    assert_eq!(cors("allowOrigins: ['https://*']")["origins"], json!(["https://*"]));
    let with_credentials = cors("allowOrigins: ['https://*', 'http://a.test'], allowCredentials: true");
    assert_eq!(with_credentials["credentials_for_any_origin"], true);
}

#[test]
fn a_service_that_chooses_its_pods_gets_requests_at_its_own_address() {
    let mut world = World::new();
    world.settings.pod_operator = "controller".to_owned();
    world.settings.pod_networks = vec!["10.0.0.0/8".parse().unwrap()];
    for (annotations, field, is_reported) in [
        ("", "internalTrafficPolicy: Cluster", true),
        ("", "internalTrafficPolicy: Local", false),
        ("", "trafficDistribution: PreferSameZone", false),
        ("", "trafficDistribution: PreferSameZone, clusterIP: None", true),
        ("service.kubernetes.io/topology-mode: Auto", "type: ClusterIP", false),
        ("service.kubernetes.io/topology-mode: Disabled", "type: ClusterIP", true),
        ("quorate.dev/use-cluster-ip: 'true'", "type: ClusterIP", false),
    ] {
        let metadata = format!("{{ name: a, annotations: {{ {annotations} }} }}");
        world.apply(&format!(
            "[{{ kind: Service, metadata: {metadata}, spec: {{ {field}, ports: [{{ port: 80 }}] }} }}]"
        ));
        let [_, upstream] = translated(&mut world, "name: r").unwrap();
        assert_eq!(upstream.get("addresses").is_some(), is_reported, "{annotations} {field}");
    }
}

#[test]
fn a_load_balancers_annotation_on_the_gateway_itself_refuses_it() {
    let mut world = World::new();
    world.settings.services.annotations = vec!["*".to_owned()];
    let internal = json!({ "service.beta.kubernetes.io/aws-load-balancer-scheme": "internal" });
    for (own, of_infrastructure, is_served) in [
        (internal.clone(), json!({}), false),
        (json!({ "networking.gke.io/load-balancer-type": "Internal" }), json!({}), false),
        (json!({ "networking.istio.io/service-type": "ClusterIP" }), json!({}), false),
        (internal.clone(), internal, true),
        (json!({ "cert-manager.io/cluster-issuer": "acme" }), json!({}), true),
    ] {
        let mut gateway = world.manifests[&key(Gateway, "edge")].clone();
        gateway["metadata"]["annotations"] = own.clone();
        gateway["spec"]["infrastructure"] = json!({ "annotations": of_infrastructure });
        world.put(gateway);
        assert_eq!(world.settle().translation.file().contains("listeners"), is_served, "{own}");
        assert_eq!(world.problems(Gateway, "edge").contains(&"Accepted/InvalidParameters".to_owned()), !is_served);
    }
}

#[test]
fn an_annotation_of_another_gateway_is_named_and_closes_nothing() {
    let mut world = World::new();
    translated(&mut world, "name: r");
    let mut route = world.manifests[&key(HttpRoute, "x")].clone();
    route["metadata"]["annotations"] = json!({ "konghq.com/plugins": "auth", "example.com/team": "shop" });
    world.put(route);
    world.settle().expect(&[("GET h/", "shop.a")]);
    let accepted = &world.manifests[&key(HttpRoute, "x")]["status"]["parents"][0]["conditions"][0];
    assert_eq!(accepted["status"], "True");
    assert_eq!(accepted["message"], "annotations of other gateways, which have no effect: konghq.com/plugins");
}
