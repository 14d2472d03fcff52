//! What is not understood closes.

use super::{routes::GUARD, *};

/// The object with each mistake that a file can have: an unknown field, a misspelled one, or a value of the wrong type.
pub(super) fn mistakes(object: &Value) -> Vec<Value> {
    fn of_value(value: &Value) -> Vec<Value> {
        let mut found = vec![json!(1.5)];
        let mut change = |edit: &dyn Fn(&mut Value)| {
            found.push(value.clone());
            edit(found.last_mut().unwrap());
        };
        if let Value::Object(fields) = value {
            change(&|copy| copy["unknown"] = json!(true));
            for (name, field) in fields {
                change(&|copy| copy[format!("{name}x")] = copy.as_object_mut().unwrap().remove(name).unwrap());
                of_value(field).iter().for_each(|wrong| change(&|copy| copy[name] = wrong.clone()));
            }
        }
        for (at, item) in value.as_array().into_iter().flatten().enumerate() {
            of_value(item).iter().for_each(|wrong| change(&|copy| copy[at] = wrong.clone()));
        }
        found
    }
    let with = |(field, value): (&str, Value)| {
        let mut copy = object.clone();
        copy[field] = value;
        copy
    };
    let in_spec = of_value(&object["spec"]).into_iter().map(|spec| ("spec", spec));
    in_spec.chain([("filters", json!([]))]).map(with).collect()
}

#[test]
fn no_mistake_in_a_guarded_route_opens_its_backend() {
    let route = yaml(&format!(
        "kind: HTTPRoute
metadata: {{ name: x }}
spec:
  parentRefs: [{{ name: edge, sectionName: http }}]
  hostnames: [h]
  rules:
    - matches: [{{ path: {{ type: PathPrefix, value: /x }}, method: GET, headers: [{{ name: a, value: b }}] }}]
      filters: [{GUARD}, {{ type: URLRewrite, urlRewrite: {{ hostname: inner }} }}]
      backendRefs: [{{ name: a, port: 80 }}]"
    ));
    let mut world = World::new();
    world.apply("[{ kind: RouteGuard, metadata: { name: g }, spec: {} }]").put(route.clone());
    world.route("site", "rules: [{ backendRefs: [{ name: a, port: 80 }] }]");
    assert!(world.settle().decide_on("edge+80", "GET h/x a=b").ends_with("guarded"));
    let attached =
        mistakes(&route).into_iter().filter(|it| it.pointer("/spec/parentRefs/0/name") == Some(&json!("edge")));
    let attached = Vec::from_iter(attached);
    assert!(attached.len() > 50);
    for wrong in attached {
        world.put(wrong.clone());
        assert_eq!(world.settle().decide_on("edge+80", "GET h/x a=b"), "500", "{wrong}");
        assert_ne!(world.problems(KubeKind::HttpRoute, "x"), [""; 0], "{wrong}");
    }
}

#[test]
fn no_mistake_in_a_gateway_makes_it_serve() {
    let gateway = yaml(
        "kind: Gateway
metadata: { name: edge }
spec:
  gatewayClassName: quorate
  infrastructure: { annotations: { internal: 'yes' } }
  addresses: [{ type: IPAddress, value: 10.0.0.1 }]
  listeners: [{ name: http, port: 80, protocol: HTTP, hostname: h, allowedRoutes: { namespaces: { from: Same } } }]",
    );
    let mut world = World::new();
    world.settings.services.annotations = vec!["internal".to_owned()];
    world.settings.services.addresses = vec!["10.0.0.0/8".parse().unwrap()];
    world.put(gateway.clone());
    assert!(world.translate().file().contains("listeners"));
    for wrong in mistakes(&gateway) {
        world.put(wrong.clone());
        let translation = world.translate();
        assert!(!translation.file().contains("listeners"), "{wrong}");
        assert!(translation.services.iter().all(|service| service.is_frozen), "{wrong}");
    }
}

#[test]
fn no_mistake_in_a_policy_leaves_its_target_unprotected() {
    let policies = yaml(
        "- kind: BackendTLSPolicy
  metadata: { name: p }
  spec:
    targetRefs: [{ group: '', kind: Service, name: a }]
    validation:
      wellKnownCACertificates: System
      hostname: a.test
      subjectAltNames: [{ type: URI, uri: 'spiffe://a/b' }]
- kind: RouteGuard
  metadata: { name: p }
  spec: { targetRefs: [{ kind: HTTPRoute, name: x }], limits: [{ name: l, rate: 1/s, per: [all] }] }",
    );
    for policy in policies.as_array().unwrap() {
        let mut world = World::new();
        world.route("x", "rules: [{ backendRefs: [{ name: a, port: 80 }] }]").put(policy.clone());
        assert_ne!(world.settle().decide_on("edge+80", "GET h/"), "500");
        for wrong in mistakes(policy).into_iter().filter(|wrong| wrong["spec"].is_object()) {
            world.put(wrong.clone());
            assert_eq!(world.settle().decide_on("edge+80", "GET h/"), "500", "{wrong}");
        }
    }
}
