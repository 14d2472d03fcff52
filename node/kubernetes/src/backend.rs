//! The Services that rules refer to, which become upstreams.

use crate::{
    GatewayTranslation, KubeKind, ObjectKey, SECRET_PREFIX, TranslationInput, names,
    object::ObjectContent,
    route::RuleEffect,
    spec::{ObjectReference, ServicePortSpec, ServiceSpec},
    status::{StatusFault, fault},
};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

const NOT_FOUND: &str = "BackendNotFound";

/// A port of a Service that a route may use.
pub(crate) struct ResolvedBackend {
    pub service: ObjectKey,
    port: u16,
    target: String,
    is_http2: bool,
    is_grpc: bool,
}

/// The upstreams that rules use.
pub(crate) struct BackendSet<'a> {
    input: TranslationInput<'a>,
    upstreams: BTreeMap<String, (ObjectKey, Map<String, Value>)>,

    /// The kinds of route that have a split with an unresolved backend, each with the first such route.
    failing: BTreeMap<KubeKind, ObjectKey>,
}

impl<'a> BackendSet<'a> {
    pub(crate) fn new(input: &TranslationInput<'a>) -> Self {
        Self { input: *input, upstreams: BTreeMap::new(), failing: BTreeMap::new() }
    }

    pub(crate) fn resolve(
        &self,
        route: &ObjectKey,
        reference: &ObjectReference,
    ) -> Result<ResolvedBackend, StatusFault> {
        if !reference.is_to(KubeKind::Service) {
            return Err(fault("InvalidKind", format!("the backend {:?} must be a Service", reference.name)));
        }
        let namespace = reference.namespace.as_deref().unwrap_or(&route.namespace);
        let service = ObjectKey::new(KubeKind::Service, namespace, &reference.name);
        let wrong = |reason, problem: &str| fault(reason, format!("{service}: {problem}"));
        // First, so that a route cannot find out which Services another namespace has.
        if !self.input.objects.may_refer(route, ("", "Service"), namespace, &service.name) {
            return Err(wrong("RefNotPermitted", "no ReferenceGrant in its namespace allows this reference"));
        }
        let spec = match self.input.objects.content(&service) {
            // With a dot, its DNS name would be in another namespace.
            Some(ObjectContent::Service(spec)) if names::is_label(&service.name) => {
                spec.as_ref().map_err(|problem| wrong(NOT_FOUND, problem))?
            }
            _ => return Err(wrong(NOT_FOUND, "there is no such Service")),
        };
        if spec.kind == "ExternalName" {
            return Err(wrong("RefNotPermitted", "ExternalName is not allowed, because it can name any server"));
        }
        let is_tcp = |port: &&ServicePortSpec| port.protocol.as_deref().is_none_or(|protocol| protocol == "TCP");
        let port = spec.ports.iter().filter(is_tcp).find(|port| port.port != 0 && Some(port.port) == reference.port);
        let port = port.ok_or_else(|| wrong(NOT_FOUND, "the reference must name one of its TCP ports"))?;
        let is_grpc = route.kind == KubeKind::GrpcRoute;
        let is_http2 = match port.app_protocol.as_deref().map(str::to_ascii_lowercase).as_deref() {
            Some("https" | "kubernetes.io/wss") => {
                return Err(wrong("UnsupportedProtocol", "TLS to backends is not supported"));
            }
            protocol => is_grpc || matches!(protocol, Some("kubernetes.io/h2c" | "grpc")),
        };
        let host = format!("{}.{namespace}.svc.{}", service.name, self.input.settings.cluster_domain);
        let target = target(&host, spec, port).ok_or_else(|| wrong(NOT_FOUND, "give its port a name"))?;
        match self.input.rejection(&service) {
            Some(message) => Err(fault(NOT_FOUND, message)),
            None => Ok(ResolvedBackend { service, port: port.port, target, is_http2, is_grpc }),
        }
    }

    /// The name of a backend's upstream. `host` replaces the `Host` of requests.
    pub(crate) fn upstream(&mut self, backend: &ResolvedBackend, host: Option<&str>) -> String {
        let variant = match host {
            _ if backend.is_grpc => "+grpc".to_owned(),
            Some(host) => format!("+{}", names::digest(host)),
            None => String::new(),
        };
        let name = format!("{}+{}{variant}", names::resource(&backend.service), backend.port);
        self.upstreams.entry(name.clone()).or_insert_with(|| {
            let fields = [
                Some(("targets", json!([backend.target]))),
                backend.is_http2.then(|| ("protocol", json!("http2"))),
                // A stream may send its headers late, and a GRPCRoute has no field for a timeout.
                backend.is_grpc.then(|| ("response_timeout", json!("1h"))),
                host.map(|host| ("host", json!({ "fixed": host }))),
            ];
            let fields = fields.into_iter().flatten().map(|(name, value)| (name.to_owned(), value));
            (backend.service.clone(), fields.collect())
        });
        name
    }

    /// The name of the upstream that takes an unresolved backend's share of a split.
    pub(crate) fn failing_upstream(&mut self, route: &ObjectKey) -> String {
        self.failing.entry(route.kind).or_insert_with(|| route.clone());
        failing_name(route.kind)
    }

    pub(crate) fn write(self, out: &mut GatewayTranslation) {
        for (name, (service, mut fields)) in self.upstreams {
            fields.insert("exact_paths".to_owned(), true.into());
            out.put("upstreams", name, &Value::Object(fields), &service);
        }
        // A split has only upstreams, so each node sends that share to a listener of its own, which responds.
        let (listener, port) = (format!("{SECRET_PREFIX}unresolved"), self.input.settings.pod_ports.end());
        for (kind, route) in &self.failing {
            let host = format!("{}.invalid", kind.plural());
            let upstream = json!({
                "targets": [format!("http://127.0.0.1:{port}")], "protocol": "http2", "host": { "fixed": host },
                "exact_paths": true,
            });
            let mut fields = RuleEffect::closed(*kind).open_to_any_path().fields;
            let place = [("listeners", json!([listener])), ("hosts", json!([host])), ("paths", json!(["/{*rest}"]))];
            fields.extend(place.map(|(name, value)| (name.to_owned(), value)));
            out.put("listeners", listener.clone(), &json!({ "port": port }), route);
            out.put("upstreams", failing_name(*kind), &upstream, route);
            out.put("routes", failing_name(*kind), &Value::Object(fields), route);
        }
    }
}

fn failing_name(kind: KubeKind) -> String {
    format!("{SECRET_PREFIX}unresolved_{}", kind.plural())
}

/// A headless Service has no address of its own, so its pods are reached at their own port.
fn target(host: &str, spec: &ServiceSpec, port: &ServicePortSpec) -> Option<String> {
    if spec.cluster_ip != "None" {
        return Some(format!("http://{host}:{}", port.port));
    }
    let by_number = port.pod_port().filter(|number| *number != 0).map(|number| format!("dns://{host}:{number}"));
    let by_name =
        port.name.as_deref().filter(|name| names::is_label(name)).map(|name| format!("srv://_{name}._tcp.{host}"));
    // Without a selector, the port is that of the EndpointSlices, which only SRV records tell.
    if spec.selector.is_empty() { by_name.or(by_number) } else { by_number.or(by_name) }
}
