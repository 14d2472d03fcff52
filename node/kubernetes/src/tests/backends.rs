//! Ready pods, and TLS to backends.

use super::*;
use KubeKind::{BackendTlsPolicy, Gateway, HttpRoute};

const SITE: &str = "rules: [{ backendRefs: [{ name: a, port: 80 }] }]";

impl World {
    /// Sets a ConfigMap with the certificate of a CA, and returns that.
    pub(super) fn authority(&mut self, name: &str) -> String {
        let pem = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert.pem();
        self.put(json!({ "kind": "ConfigMap", "metadata": { "name": name }, "data": { "ca.crt": pem } }));
        pem
    }

    fn tls_policy(&mut self, name: &str, section: &str, authority: &str) -> &mut Self {
        self.apply(&format!(
            "[{{ kind: BackendTLSPolicy, metadata: {{ name: {name} }}, spec: {{
            targetRefs: [{{ group: '', kind: Service, name: a, sectionName: {section} }}],
            validation: {{ hostname: {name}.test, caCertificateRefs: [{{ group: '', kind: ConfigMap, name: {authority} }}] }} }} }}]"
        ))
    }
}

#[test]
fn requests_go_to_the_ready_pods_of_the_port() {
    let mut world = World::new();
    world.settings.pod_operator = "controller".to_owned();
    world.settings.pod_networks = vec!["0.0.0.0/0".parse().unwrap(), "::/0".parse().unwrap()];
    world.apply("[{ kind: Service, metadata: { name: a }, spec: { sessionAffinity: ClientIP, ports: [{ name: web, port: 80 }] } }]");
    let served = world.route("x", SITE).settle();
    let upstream = served.resource("upstreams", "k8s_shop.a+80");
    assert_eq!(upstream["targets"], json!(["http://a.shop.svc.cluster.local.:80"]));
    assert_eq!(upstream["balance"], "hash:ip");
    assert_eq!(upstream["addresses"], json!({ "operator": "controller", "networks": ["0.0.0.0/0", "::/0"] }));
    let (pods, mut table) = (&served.translation.pods["k8s_shop.a+80"], EndpointTable::default());
    let mut set = |slice: &str, service: &str, endpoints: &str| {
        let (namespace, name) = slice.split_once('/').unwrap();
        let slice = yaml(&format!(
            "{{ metadata: {{ namespace: {namespace}, name: s{name}, labels: {{ kubernetes.io/service-name: {service} }} }},
            ports: [{{ name: other, port: 1 }}, {{ name: web, port: 8080, protocol: TCP }}], endpoints: [{endpoints}] }}"
        ));
        let changed = Vec::from_iter(table.update(&slice, !endpoints.is_empty()));
        assert_eq!(changed.contains(&pods.service), namespace == "shop");
        Vec::from_iter(table.addresses(pods).iter().map(ToString::to_string)).join(" ")
    };
    let leaving = "{ addresses: [10.0.0.3], conditions: { ready: false, serving: true, terminating: true } }";
    let unready = "{ addresses: [10.0.0.4], conditions: { ready: false } }";
    assert_eq!(set("bank/1", "a", "{ addresses: [10.9.9.9] }"), "");
    assert_eq!(
        set("shop/1", "a", &format!("{unready}, {{ addresses: [127.0.0.1] }}, {{ addresses: [169.254.0.1] }}")),
        ""
    );
    assert_eq!(set("shop/1", "a", &leaving.replace("serving: true, ", "")), "10.0.0.3:8080");
    assert_eq!(set("shop/1", "a", &leaving.replace("serving: true", "serving: false")), "");
    assert_eq!(set("shop/1", "a", &format!("{leaving}, {unready}")), "10.0.0.3:8080");
    assert_eq!(set("shop/6", "a", "{ addresses: ['fd00::1'] }"), "[fd00::1]:8080");
    assert_eq!(
        set("shop/2", "a", "{ addresses: [10.0.0.1] }, { addresses: [10.0.0.2] }"),
        "10.0.0.1:8080 10.0.0.2:8080"
    );
    assert_eq!(set("shop/2", "b", "{ addresses: [10.0.0.1] }"), "[fd00::1]:8080");
    assert_eq!(set("shop/6", "a", ""), "10.0.0.3:8080");
}

#[test]
fn the_oldest_policy_of_a_port_wins_over_that_of_its_service() {
    let mut world = World::new();
    world.apply(
        "[{ kind: Service, metadata: { name: a }, spec: { ports: [{ name: p, port: 80, appProtocol: HTTPS }] } }]",
    );
    world.route("x", SITE).settle().expect(&[("GET h/", "500")]);
    let pem = world.authority("ca");
    let upstream = |world: &mut World| world.settle().resource("upstreams", "k8s_shop.a+80");
    let whole = upstream(world.tls_policy("whole", "null", "ca"));
    assert_eq!(whole["targets"], json!(["https://a.shop.svc.cluster.local:80"]));
    assert_eq!([&whole["server_name"], &whole["ca"]], [&json!("whole.test"), &json!(pem)]);
    assert_eq!(upstream(world.tls_policy("old", "p", "ca").tls_policy("new", "p", "ca"))["server_name"], "old.test");
    let problems = ["whole", "old", "new"].map(|name| world.problems(BackendTlsPolicy, name).join(" "));
    assert_eq!(problems, ["", "", "Accepted/Conflicted"]);
    world.tls_policy("old", "p", "absent").settle().expect(&[("GET h/", "500")]);
    let problems = world.problems(BackendTlsPolicy, "old");
    assert_eq!(problems, ["Accepted/NoValidCACertificate", "ResolvedRefs/InvalidCACertificateRef"]);
    assert_eq!(world.problems(HttpRoute, "x"), ["ResolvedRefs/InvalidBackendTLSPolicy"]);
}

#[test]
fn a_policy_for_an_unknown_port_closes_its_service() {
    let mut world = World::new();
    world.authority("ca");
    world.route("x", SITE).tls_policy("p", "typo", "ca").settle().expect(&[("GET h/", "500")]);
    assert_eq!(world.problems(BackendTlsPolicy, "p"), ["Accepted/TargetNotFound"]);
}

#[test]
fn a_gateway_presents_its_certificate_only_for_its_own_requests() {
    let mut world = World::new();
    world.authority("ca");
    world.tls_policy("p", "null", "ca").apply(
        "[{ kind: Gateway, metadata: { name: own }, spec: { gatewayClassName: quorate,
        tls: { backend: { clientCertificateRef: { name: tls } } }, listeners: [{ name: h, port: 80, protocol: HTTP }] } }]",
    );
    let plain = "{ matches: [{ path: { value: /b } }], backendRefs: [{ name: b, port: 80 }] }";
    let rules = SITE.replace("[{ back", &format!("[{plain}, {{ back"));
    let served = world.route("x", &format!("parentRefs: [{{ name: edge }}, {{ name: own }}]\n{rules}")).settle();
    let decide = |served: &Served| ["GET h/", "GET h/b"].map(|request| served.decide_on("own+80", request));
    assert_eq!(decide(&served), ["500", "shop.b"]);
    assert_eq!(world.problems(Gateway, "own"), ["ResolvedRefs/InvalidClientCertificateRef"]);
    let key = world.certificate("shop", true, &["gateway.test"]);
    let served = world.settle();
    served.expect(&[("GET h/", "shop.a")]);
    assert_eq!(served.resource("upstreams", "k8s_shop.a+80").get("client_certificate"), None);
    let upstream = decide(&served)[0].replace("shop.a", "k8s_shop.a+80");
    let secret = served.resource("upstreams", &upstream)["client_certificate"].as_str().unwrap().replace("secret:", "");
    let value = served.translation.secrets[&secret].expose();
    assert!(value.starts_with("-----BEGIN CERTIFICATE") && value.ends_with(&key));
}

#[test]
fn a_bundle_of_all_public_authorities_fits() {
    let mut world = World::new();
    let pem = world.authority("ca");
    let bundle = pem.repeat(225_000 / pem.len());
    world.put(json!({ "kind": "ConfigMap", "metadata": { "name": "ca" }, "data": { "ca.crt": bundle } }));
    world.route("x", SITE).tls_policy("p", "null", "ca").settle().expect(&[("GET h/", "shop.a")]);
}
