//! Tests of whole translations. Each file goes through the planner, and requests through the compiled route table.

mod backends;
mod closing;
mod definition;
mod gateways;
mod generated;
mod guards;
mod routes;
mod rules;
mod scenarios;

use crate::*;
use http::{HeaderMap, HeaderName};
use machine::{
    Name, Registry,
    resource::{Change, Document},
    secret::StoredSecret,
};
use resources::{
    compile::{Compiled, CompiledRoute},
    document::ListenerName,
    route::conditions::ConditionInputs,
    table::{RouteHost, RouteMatch},
};
use serde_json::{Value, json};
use std::sync::Arc;

/// A class, the Gateway `shop/edge` for all namespaces, and the Services `shop/a`, `shop/b` and `bank/a`.
const BASE: &str = "
- { kind: GatewayClass, metadata: { name: quorate }, spec: { controllerName: quorate.dev/gateway-controller } }
- kind: Gateway
  metadata: { name: edge }
  spec:
    gatewayClassName: quorate
    listeners: [{ name: http, port: 80, protocol: HTTP, allowedRoutes: { namespaces: { from: All } } }]
- { kind: Service, metadata: { name: a }, spec: { ports: [{ port: 80 }] } }
- { kind: Service, metadata: { name: b }, spec: { ports: [{ port: 80 }] } }
- { kind: Service, metadata: { name: a, namespace: bank }, spec: { ports: [{ port: 80 }] } }
";

fn yaml(text: &str) -> Value {
    resources::tree::to_json(&resources::tree::read("test", text).unwrap()).unwrap()
}

fn key(kind: KubeKind, name: &str) -> ObjectKey {
    let (namespace, name) = name.split_once('/').unwrap_or(("shop", name));
    ObjectKey::new(kind, if kind.is_namespaced() { namespace } else { "" }, name)
}

fn enforced() -> Enforcement {
    Enforcement::Enforced { closed_listeners: BTreeMap::new() }
}

/// A Kubernetes cluster and its controller.
#[derive(Default)]
struct World {
    manifests: BTreeMap<ObjectKey, Value>,
    objects: KubeObjects,
    settings: TranslationSettings,
    ports: PortLedger,
    rejected: BTreeMap<ObjectKey, ClusterRejection>,
    seconds: i64,
    translator: GatewayTranslator,
}

impl World {
    fn new() -> Self {
        let mut world = Self::default();
        world.apply(BASE);
        world
    }

    /// Adds a list of objects. They are in the namespace `shop`, unless they name one.
    fn apply(&mut self, text: &str) -> &mut Self {
        yaml(text).as_array().unwrap().iter().for_each(|object| self.put(object.clone()));
        self
    }

    /// Like an API server, it keeps the status and the time of creation.
    fn put(&mut self, mut object: Value) {
        let kind = KubeKind::ALL.into_iter().find(|kind| object["kind"] == kind.kind()).unwrap();
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.entry("namespace").or_insert(json!("shop"));
        let key =
            key(kind, &format!("{}/{}", metadata["namespace"].as_str().unwrap(), metadata["name"].as_str().unwrap()));
        let before = self.manifests.get(&key).cloned().unwrap_or_default();
        self.seconds += 1;
        let now = json!(jiff::Timestamp::from_second(self.seconds).unwrap().to_string());
        let created = before["metadata"].get("creationTimestamp").cloned().unwrap_or(now);
        metadata.entry("creationTimestamp").or_insert(created);
        metadata.entry("generation").or_insert(json!(before["metadata"]["generation"].as_i64().unwrap_or(0) + 1));
        object.as_object_mut().unwrap().entry("status").or_insert(before["status"].clone());
        assert_eq!(self.objects.insert(kind, &object).as_ref(), Some(&key));
        self.manifests.insert(key, object);
    }

    /// Adds an HTTPRoute on `shop/edge`. `spec` has its other fields.
    fn route(&mut self, name: &str, spec: &str) -> &mut Self {
        let (key, mut spec) = (key(KubeKind::HttpRoute, name), yaml(spec));
        spec.as_object_mut().unwrap().entry("parentRefs").or_insert(json!([{ "name": "edge", "namespace": "shop" }]));
        self.put(
            json!({ "kind": "HTTPRoute", "metadata": { "name": key.name, "namespace": key.namespace }, "spec": spec }),
        );
        self
    }

    fn delete(&mut self, key: &ObjectKey) {
        self.manifests.remove(key).unwrap();
        self.objects.remove(key);
    }

    fn translate(&mut self) -> GatewayTranslation {
        let Self { objects, settings, ports, rejected, translator, seconds, .. } = self;
        let now = jiff::Timestamp::from_second(*seconds).unwrap();
        let translation = translator.translate(&TranslationInput { objects, settings, ports, rejected, now });
        *ports = translation.ports.clone();
        translation
    }

    /// Translates, creates the Gateways' Services and writes the statuses, until nothing changes.
    fn settle(&mut self) -> Served {
        for service in self.translate().services.into_iter().filter(|service| !service.is_frozen) {
            let ports =
                Vec::from_iter(service.ports.iter().map(|it| json!({ "port": it.port, "targetPort": it.pod_port })));
            let metadata = json!({
                "name": service.name, "namespace": "quorate", "labels": service.labels, "annotations": service.annotations,
            });
            let spec = json!({ "clusterIP": "10.96.0.7", "externalIPs": service.addresses, "ports": ports });
            self.put(json!({ "kind": "Service", "metadata": metadata, "spec": spec }));
        }
        for ObjectStatus { key, status, .. } in self.translate().statuses(&enforced()) {
            let mut object = self.manifests[&key].clone();
            object["status"] = status;
            self.put(object);
        }
        let translation = self.translate();
        assert_eq!(translation.statuses(&enforced()), [], "a written status must be final");
        Served::new(translation)
    }

    /// The conditions of an object that report a problem, as `Type/Reason`.
    fn problems(&self, kind: KubeKind, name: &str) -> Vec<String> {
        let status = &self.manifests[&key(kind, name)]["status"];
        assert!(status.is_object(), "{name} has no status");
        let parts = ["/parents", "/listeners", "/ancestors"].into_iter().flat_map(|list| spec::items(status, list));
        let parts = std::iter::once(status).chain(parts);
        let conditions = parts.flat_map(|part| spec::items(part, "/conditions"));
        let is_problem =
            |it: &&Value| (it["status"] == "True") == (it["type"] == "Conflicted" || it["type"] == "PartiallyInvalid");
        conditions
            .filter(is_problem)
            .map(|it| format!("{}/{}", it["type"].as_str().unwrap(), it["reason"].as_str().unwrap()))
            .collect()
    }
}

/// A translation that a cluster has accepted.
struct Served {
    translation: GatewayTranslation,
    compiled: Compiled,
}

impl Served {
    fn new(translation: GatewayTranslation) -> Self {
        let feature_level = machine::FEATURE_LEVEL_MAX;
        let mut registry = Registry { resources_revision: 1, feature_level, ..Registry::default() };
        let secret =
            Arc::new(StoredSecret { key: [0; 16], sealed: Arc::default(), set_at: machine::Wall(0), revision: 0 });
        registry.secrets.extend(translation.secrets.keys().map(|name| (Name::new(name).unwrap(), Arc::clone(&secret))));
        let issuers = "issuers: { shop.corp: { issuer: 'https://a', audiences: [a] }, auth.corp: { issuer: 'https://b', audiences: [a] } }";
        let text = translation.file();
        let file =
            resources::parse_all([("translation", text.as_str()), ("issuers", issuers)], |_, _| Err(String::new()));
        let plan = file.and_then(|file| resources::plan(&registry, &file, true));
        for change in plan.unwrap_or_else(|errors| panic!("{errors:#?}\n{text}")).changes {
            if let Change::PutDocument { kind, name, bytes } = change {
                registry.documents.insert((kind, name), Document { bytes, revision: 1 });
            }
        }
        Self { translation, compiled: Compiled::new(&registry, &Compiled::default()) }
    }

    fn resource(&self, section: &'static str, name: &str) -> Value {
        let json = self.translation.resources.get(&(section, name.to_owned()));
        serde_json::from_str(json.unwrap_or_else(|| panic!("no {name} in {}", self.translation.file()))).unwrap()
    }

    /// Routes `GET host/path?query header=value…` on a listener. An error is the status.
    fn find(&self, listener: &str, request: &str) -> Result<(&CompiledRoute, String), u16> {
        let mut words = request.split(' ');
        let (method, url) = (words.next().unwrap().parse::<http::Method>().unwrap(), words.next().unwrap());
        let pairs = words.map(|word| word.split_once('=').unwrap());
        let headers: HeaderMap =
            pairs.map(|(name, value)| (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())).collect();
        let (host, target) = url.split_at(url.find('/').unwrap());
        let (path, query) = target.split_once('?').map_or((target, None), |(path, query)| (path, Some(query)));
        let inputs = ConditionInputs { headers: Some(&headers), query, ..ConditionInputs::default() };
        let listener = ListenerName::new(Name::new(&format!("k8s_shop.{listener}")).unwrap());
        let host = RouteHost { listener: &listener, name: host };
        match self.compiled.table.find_by(host, path, &method, |route| route.check(path, &inputs)) {
            RouteMatch::Route(index) => Ok((&**self.compiled.routes.get(index).unwrap(), path.to_owned())),
            RouteMatch::OtherMethods(_) => Err(405),
            RouteMatch::Ambiguous(_) => Err(400),
            RouteMatch::Nothing => Err(404),
        }
    }

    /// What a request gets: a status, a redirect, or an upstream with the path if that changes.
    fn decide_on(&self, listener: &str, request: &str) -> String {
        let (route, path) = match self.find(listener, request) {
            Ok(found) => found,
            Err(status) => return status.to_string(),
        };
        let fields = self.resource("routes", route.name.as_str());
        let guarded = if fields["authenticate"] == json!(["none"]) { "" } else { " guarded" };
        let destination = match (&fields["respond"], &fields["redirect"], fields["upstream"].as_str()) {
            (Value::Object(respond), ..) => respond["status"].to_string(),
            (_, Value::Object(redirect), _) => format!("{} {}", redirect["status"], redirect["to"].as_str().unwrap()),
            (.., Some(upstream)) => upstream.to_owned(),
            _ => {
                let weighted =
                    Vec::from_iter(fields["split"].as_object().unwrap().iter().filter(|(_, weight)| **weight != 0));
                match weighted.as_slice() {
                    [(only, _)] => (*only).clone(),
                    _ => Value::from_iter(weighted.iter().map(|(name, weight)| (name.as_str(), (*weight).clone())))
                        .to_string()
                        .replace('"', ""),
                }
            }
        };
        let rewritten = route.rewritten(&path, &path).map(|path| format!(" {path}")).unwrap_or_default();
        format!("{}{rewritten}{guarded}", destination.replace("k8s_", "").replace("+80", ""))
    }

    /// Whether the gateway lets the route of `guarded` judge the other spellings of a path that the route of `open` gets.
    fn is_watched(&self, listener: &str, open: &str, guarded: &str) -> bool {
        let [open, guarded] = [open, guarded].map(|request| self.find(listener, request).unwrap().0);
        open.respelling != resources::route::spellings::Respelling::None && !guarded.forwards_apart_from(open)
    }

    #[track_caller]
    fn expect(&self, cases: &[(&str, &str)]) {
        for (request, expected) in cases {
            assert_eq!(self.decide_on("edge+80", request), *expected, "{request}\n{}", self.translation.file());
        }
    }
}
