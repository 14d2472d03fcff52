//! Pod ports, addresses and certificates.

use super::*;
use KubeKind::Gateway;

impl World {
    fn gateway(&mut self, name: &str, listeners: &str) -> &mut Self {
        let spec = format!("{{ gatewayClassName: quorate, listeners: [{listeners}] }}");
        self.apply(&format!("[{{ kind: Gateway, metadata: {{ name: {name} }}, spec: {spec} }}]"))
    }

    /// `NAME:PORT>POD_PORT` for each port of each Service.
    fn pod_ports(&mut self) -> String {
        let services = self.settle().translation.services;
        let ports = services
            .iter()
            .flat_map(|it| it.ports.iter().map(|port| format!("{}:{}>{}", it.gateway.name, port.port, port.pod_port)));
        Vec::from_iter(ports).join(" ")
    }

    /// Sets a Secret, and returns its key.
    pub(super) fn certificate(&mut self, namespace: &str, is_pair: bool, names: &[&str]) -> String {
        let names = Vec::from_iter(names.iter().map(|name| (*name).to_owned()));
        let [own, other] = [(); 2].map(|()| rcgen::generate_simple_self_signed(names.clone()).unwrap());
        let key = if is_pair { &own } else { &other }.signing_key.serialize_pem();
        self.put(json!({
            "kind": "Secret", "metadata": { "name": "tls", "namespace": namespace }, "type": "kubernetes.io/tls",
            "stringData": { "tls.crt": own.cert.pem(), "tls.key": key },
        }));
        key
    }
}

const HTTP: &str = "{ name: http, port: 80, protocol: HTTP }";

#[test]
fn a_pod_port_never_moves_and_is_reserved_for_an_hour_after_its_service() {
    let mut world = World::new();
    assert_eq!(world.gateway("b", HTTP).pod_ports(), "edge:80>10000 b:80>10001");
    world.delete(&key(Gateway, "edge"));
    assert_eq!(world.gateway("a", HTTP).pod_ports(), "b:80>10001 a:80>10002");
    world.seconds += 7200;
    world.ports = PortLedger::default();
    assert_eq!(world.gateway("c", HTTP).pod_ports(), "b:80>10001 a:80>10002 c:80>10003");

    world.delete(&ObjectKey::new(KubeKind::Service, "quorate", &names::service(&key(Gateway, "edge"))));
    world.settle();
    world.ports = serde_json::from_str(&serde_json::to_string(&world.ports).unwrap()).unwrap();
    world.seconds += 3500;
    assert!(world.gateway("d", HTTP).pod_ports().ends_with("d:80>10004"));
    world.seconds += 100;
    assert!(world.gateway("e", HTTP).pod_ports().ends_with("e:80>10000"));
}

#[test]
fn an_invalid_gateway_keeps_its_service_and_serves_nothing() {
    let mut world = World::new();
    world.route("x", "rules: [{ backendRefs: [{ name: a, port: 80 }] }]").settle();
    assert_eq!(world.gateway("edge", "7").pod_ports(), "edge:80>10000");
    assert!(!world.translate().file().contains("listeners"));
    assert_eq!(world.problems(Gateway, "edge"), ["Accepted/Invalid", "Programmed/Invalid"]);
}

#[test]
fn a_new_listener_cannot_take_the_last_pod_port_from_one_in_use() {
    let mut world = World::new();
    world.settings.pod_ports = 10_000..=10_002;
    world.gateway("b", HTTP).settle();
    assert_eq!(
        world.gateway("edge", &format!("{{ name: low, port: 1, protocol: HTTP }}, {HTTP}")).pod_ports(),
        "edge:80>10000 b:80>10001"
    );
    assert_eq!(world.problems(Gateway, "edge"), ["Accepted/PortUnavailable", "Programmed/Invalid"]);
}

#[test]
fn a_gateway_is_programmed_once_it_has_an_address_and_its_listeners_are_open() {
    let mut world = World::new();
    let programmed = |world: &mut World, enforcement: &Enforcement| {
        let status =
            world.translate().all_statuses(enforcement).into_iter().find(|it| it.key.kind == Gateway).unwrap().status;
        (status["conditions"][1]["reason"].clone(), status["addresses"].clone())
    };
    assert_eq!(programmed(&mut world, &enforced()), (json!("AddressNotAssigned"), json!([])));
    let name = world.settle().translation.services[0].name.clone();
    assert_eq!(
        programmed(&mut world, &enforced()),
        (json!("Programmed"), json!([{ "type": "IPAddress", "value": "10.96.0.7" }]))
    );
    let closed_listeners = BTreeMap::from([("k8s_shop.edge+80".to_owned(), "in use".to_owned())]);
    assert_eq!(programmed(&mut world, &Enforcement::Enforced { closed_listeners }).0, "Pending");

    let mut service = world.manifests[&ObjectKey::new(KubeKind::Service, "quorate", &name)].clone();
    service["spec"]["type"] = json!("LoadBalancer");
    world.put(service.clone());
    assert_eq!(programmed(&mut world, &enforced()).0, "AddressNotAssigned");
    service["status"] = json!({ "loadBalancer": { "ingress": [{ "hostname": "lb.example.com" }] } });
    world.put(service);
    assert_eq!(programmed(&mut world, &enforced()).1, json!([{ "type": "Hostname", "value": "lb.example.com" }]));
}

#[test]
fn a_certificate_needs_its_key_and_a_grant_and_is_renewed_under_a_new_secret() {
    let mut world = World::new();
    world.gateway(
        "edge",
        "{ name: tls, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: tls, namespace: bank }] } }",
    );
    world.certificate("bank", true, &[]);
    assert!(world.settle().translation.secrets.is_empty());
    assert!(world.problems(Gateway, "edge").contains(&"ResolvedRefs/RefNotPermitted".to_owned()));
    world.apply(
        "[{ kind: ReferenceGrant, metadata: { name: g, namespace: bank }, spec: {
        from: [{ group: gateway.networking.k8s.io, kind: Gateway, namespace: shop }], to: [{ group: '', kind: Secret }] } }]",
    );
    let names = [(); 2].map(|()| {
        let key = world.certificate("bank", true, &[]);
        let served = world.settle();
        let (name, value) = served.translation.secrets.first_key_value().unwrap();
        let certificate = served.resource("certificates", "k8s_bank.tls");
        assert_eq!((value.expose(), &certificate["listeners"]), (key.as_str(), &json!(["k8s_shop.edge+443"])));
        assert_eq!(certificate["key"], format!("secret:{name}"));
        assert!(!format!("{} {value:?}", served.translation.file()).contains("PRIVATE"));
        assert_eq!(world.problems(Gateway, "edge"), [""; 0]);
        name.clone()
    });
    assert_ne!(names[0], names[1]);
    world.certificate("bank", false, &[]);
    assert!(world.settle().translation.secrets.is_empty());
    assert!(world.problems(Gateway, "edge").contains(&"ResolvedRefs/InvalidCertificateRef".to_owned()));
}

#[test]
fn a_certificate_cannot_take_a_host_of_another_namespace() {
    let mut world = World::new();
    let listeners = [("bank", "a.test"), ("mall", "b.test"), ("shop", "*.test")].map(|(namespace, hostname)| {
        world.certificate(namespace, true, &[hostname]);
        world.apply(&format!(
            "[{{ kind: ReferenceGrant, metadata: {{ name: g, namespace: {namespace} }}, spec: {{
            from: [{{ group: gateway.networking.k8s.io, kind: Gateway, namespace: shop }}], to: [{{ group: '', kind: Secret }}] }} }}]"
        ));
        let tls = format!("{{ certificateRefs: [{{ name: tls, namespace: {namespace} }}] }}");
        format!("{{ name: {namespace}, port: 443, protocol: HTTPS, hostname: '{hostname}', tls: {tls} }}")
    });
    world.gateway("edge", &listeners.join(", "));
    for (further, is_served) in [("b.test", false), ("c.test", false), ("*.test", false), ("a.example", true)] {
        world.certificate("bank", true, &["a.test", further]);
        let translation = world.settle().translation;
        let has = |name: &str| translation.resources.contains_key(&("certificates", format!("k8s_{name}.tls")));
        assert_eq!(["bank", "mall", "shop"].map(has), [is_served, true, true], "{further}");
        assert_eq!(world.problems(Gateway, "edge").is_empty(), is_served, "{further}");
    }
}

#[test]
fn an_expired_certificate_is_reported_and_keeps_its_listener() {
    let mut world = World::new();
    world.gateway("edge", "{ name: tls, port: 443, protocol: HTTPS, tls: { certificateRefs: [{ name: tls }] } }");
    world.certificate("shop", true, &["a.test"]);
    // The certificate is valid until the year 4096.
    world.seconds = 100_000_000_000;
    assert_eq!(world.settle().translation.secrets.len(), 1);
    assert_eq!(world.problems(Gateway, "edge"), ["ResolvedRefs/InvalidCertificateRef"]);
}

impl World {
    /// Gives a Gateway with an HTTP listener these further fields, and returns its problems.
    fn wishing(&mut self, name: &str, fields: &str) -> Vec<String> {
        let spec = format!("{{ gatewayClassName: quorate, listeners: [{HTTP}], {fields} }}");
        self.apply(&format!("[{{ kind: Gateway, metadata: {{ name: {name} }}, spec: {spec} }}]")).settle();
        let status = &self.manifests[&key(Gateway, name)]["status"];
        let failed = spec::items(status, "/conditions").iter().filter(|it| it["status"] == "False");
        failed.map(|it| it["reason"].as_str().unwrap().to_owned()).collect()
    }
}

#[test]
fn a_gateway_gets_only_the_labels_and_annotations_that_the_chart_allows() {
    let mut world = World::new();
    let wish = "infrastructure: { annotations: { lb.test/scheme: internal } }";
    assert_eq!(world.wishing("new", wish), ["InvalidParameters", "Invalid"]);
    assert_eq!(world.pod_ports(), "edge:80>10000");
    assert_eq!(world.wishing("edge", wish), ["InvalidParameters", "Invalid"]);
    let translation = world.translate();
    assert!(translation.services[0].is_frozen && !translation.file().contains("listeners"));
    for (allowed, is_accepted) in [("lb.test/", false), ("lb.test/scheme", true), ("lb.test/*", true), ("*", true)] {
        world.settings.services.annotations = vec![allowed.to_owned()];
        assert_eq!(world.wishing("edge", wish).is_empty(), is_accepted, "{allowed}");
    }
    assert_eq!(world.translate().services[0].annotations["lb.test/scheme"], "internal");
    assert_eq!(world.wishing("edge", "infrastructure: { labels: { a: b } }")[0], "InvalidParameters");
    world.settings.services.labels = vec!["*".to_owned()];
    assert_eq!(world.wishing("edge", "infrastructure: { labels: { a: b } }"), [""; 0]);
    assert_eq!(world.wishing("edge", "infrastructure: { labels: { quorate.dev/gateway: b } }")[0], "InvalidParameters");
}

#[test]
fn a_gateway_serves_only_on_the_address_that_it_asks_for() {
    let mut world = World::new();
    let wish = "addresses: [{ value: 192.0.2.1 }]";
    assert_eq!(world.wishing("edge", "addresses: [{ type: IPAddress }]"), [""; 0]);
    assert_eq!(world.wishing("edge", "addresses: [{ type: Hostname, value: a }]")[0], "UnsupportedAddress");
    assert_eq!(world.wishing("edge", wish), ["AddressNotUsable"]);
    world.settings.services.addresses = vec!["192.0.2.0/24".parse().unwrap()];
    assert_eq!(world.wishing("edge", wish), [""; 0]);
    assert_eq!(world.manifests[&key(Gateway, "edge")]["status"]["addresses"][0]["value"], "192.0.2.1");
    assert_eq!(world.wishing("newer", wish), ["AddressNotUsable"]);

    world.settings.services.is_load_balancer = true;
    let service = ObjectKey::new(KubeKind::Service, "quorate", &names::service(&key(Gateway, "edge")));
    let mut service = world.manifests[&service].clone();
    service["spec"]["type"] = json!("LoadBalancer");
    service["spec"]["loadBalancerIP"] = json!("192.0.2.1");
    for (given, is_served) in [("192.0.2.1", true), ("203.0.113.1", false)] {
        service["status"] = json!({ "loadBalancer": { "ingress": [{ "ip": given }] } });
        world.put(service.clone());
        assert_eq!(world.translate().file().contains("k8s_shop.edge+80"), is_served);
    }
}

#[test]
fn an_https_port_separates_its_hosts_and_asks_for_the_certificates_of_its_own_authority() {
    let mut world = World::new();
    world.certificate("shop", true, &["a.test"]);
    let (default, own) = (world.authority("default"), world.authority("own"));
    let listener = |name: &str, port: u16, hostname: &str| {
        format!(
            "{{ name: {name}, port: {port}, protocol: HTTPS, hostname: {hostname}, tls: {{ certificateRefs: [{{ name: tls }}] }} }}"
        )
    };
    let listeners =
        [listener("a", 443, "a.test"), listener("any", 443, "null"), listener("b", 8443, "null")].join(", ");
    let validation = |name: &str| format!("validation: {{ caCertificateRefs: [{{ kind: ConfigMap, name: {name} }}] }}");
    let gateway = |of_port: &str| {
        let frontend = format!(
            "{{ default: {{ {} }}, perPort: [{{ port: 8443, tls: {{ {of_port} }} }}] }}",
            validation("default")
        );
        let spec = format!(
            "{{ gatewayClassName: quorate, listeners: [{HTTP}, {listeners}], tls: {{ frontend: {frontend} }} }}"
        );
        format!("[{{ kind: Gateway, metadata: {{ name: edge }}, spec: {spec} }}]")
    };
    let served = world.apply(&gateway(&validation("own"))).settle();
    let [http, first, second] =
        [80, 443, 8443].map(|port| served.resource("listeners", &format!("k8s_shop.edge+{port}")));
    assert_eq!(
        [&http["client_ca"], &first["client_ca"], &second["client_ca"]],
        [&Value::Null, &json!(default), &json!(own)]
    );
    assert_eq!(first["hosts"], json!({ "*": ["k8s_shop.tls"], "a.test": ["k8s_shop.tls"] }));
    for wrong in [validation("absent"), validation("own").replace("] }", "], mode: AllowInsecureFallback }")] {
        let file = world.apply(&gateway(&wrong)).settle().translation.file();
        assert!(file.contains("edge+443") && !file.contains("edge+8443"), "{wrong}");
    }
}
