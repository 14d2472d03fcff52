//! The Services that rules refer to, which become upstreams.

mod tls;

pub(crate) use tls::TlsPolicySpec;

use crate::{
    BackendPods, GatewayTranslation, KubeKind, ObjectKey, SECRET_PREFIX, TranslationInput,
    certificate::BackendIdentity,
    check::PlannerChecks,
    names,
    object::ObjectContent,
    route::RuleEffect,
    spec::{KubeRouteSpec, ObjectReference, ServicePortSpec, ServiceSpec},
    status::{StatusFault, fault},
};
use machine::Name;
use resources::document::AddressReporter;
use serde_json::{Map, Value, json};
use std::{collections::BTreeMap, sync::Arc};
use tls::{TlsFields, TlsPolicies};

const NOT_FOUND: &str = "BackendNotFound";

/// A port of a Service that a route may use.
#[derive(Clone)]
pub(crate) struct ResolvedBackend<'a> {
    pub pods: BackendPods,
    port: u16,
    target: String,
    is_http2: bool,
    is_grpc: bool,
    /// Whether the Service keeps each client with one pod.
    has_affinity: bool,
    /// Its BackendTLSPolicy.
    tls: Option<(&'a ObjectKey, TlsFields)>,
    identity: Option<BackendIdentity>,
}

/// The upstreams that rules use.
pub(crate) struct BackendSet<'a> {
    input: TranslationInput<'a>,
    upstreams: BTreeMap<String, BackendUse<'a>>,
    policies: TlsPolicies<'a>,
    source: Option<Arc<AddressReporter>>,
    /// The kinds of route that have a split with an unresolved backend, each with the first such route.
    failing: BTreeMap<KubeKind, ObjectKey>,
}

/// A backend with the fields that a rule adds to its upstream.
struct BackendUse<'a> {
    backend: ResolvedBackend<'a>,
    fields: Map<String, Value>,
    /// The first route that asks for these fields.
    route: ObjectKey,
}

impl<'a> BackendSet<'a> {
    pub(crate) fn new(input: &TranslationInput<'a>, checks: &mut PlannerChecks) -> Self {
        let policies = TlsPolicies::new(input, checks);
        let settings = input.settings;
        let operator = Name::new(&settings.pod_operator).ok();
        let source =
            operator.map(|operator| Arc::new(AddressReporter { operator, networks: settings.pod_networks.clone() }));
        Self { input: *input, upstreams: BTreeMap::new(), policies, source, failing: BTreeMap::new() }
    }

    /// The Service that a route names and may name. It need not exist.
    pub(crate) fn service(&self, route: &ObjectKey, reference: &ObjectReference) -> Result<ObjectKey, StatusFault> {
        if !reference.is_to(KubeKind::Service) {
            return Err(fault("InvalidKind", format!("the backend {:?} must be a Service", reference.name)));
        }
        let namespace = reference.namespace.as_deref().unwrap_or(&route.namespace);
        let service = ObjectKey::new(KubeKind::Service, namespace, &reference.name);
        if self.input.objects.may_refer(route, ("", "Service"), namespace, &service.name) {
            return Ok(service);
        }
        Err(fault("RefNotPermitted", format!("{service}: no ReferenceGrant in its namespace allows this reference")))
    }

    /// Gives the policies of a route's backends an entry for its Gateway in their status.
    pub(crate) fn note_user(&mut self, route: &ObjectKey, spec: &KubeRouteSpec, gateway: &'a ObjectKey) {
        let bodies = spec.rules.iter().filter_map(|rule| rule.body.as_ref().ok());
        for body in bodies.take(if self.policies.is_empty() { 0 } else { usize::MAX }) {
            let mirrors = body.filters.iter().filter_map(|filter| Some(&filter.request_mirror.as_ref()?.backend_ref));
            for reference in body.backend_refs.iter().chain(mirrors) {
                self.service(route, reference).into_iter().for_each(|it| self.policies.note_user(it, gateway));
            }
        }
    }

    /// `identity` is what the route's Gateway presents to TLS backends.
    pub(crate) fn resolve(
        &self,
        route: &ObjectKey,
        reference: &ObjectReference,
        identity: Option<&Result<BackendIdentity, StatusFault>>,
    ) -> Result<ResolvedBackend<'a>, StatusFault> {
        // First, so that a route cannot find out which Services another namespace has.
        let service = self.service(route, reference)?;
        let wrong = |reason, problem: &str| fault(reason, format!("{service}: {problem}"));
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
        let tls = self.policies.of(&service, port.name.as_deref())?;
        let is_http2 = match port.app_protocol.as_deref().map(str::to_ascii_lowercase).as_deref() {
            Some("https" | "kubernetes.io/wss") if tls.is_none() => {
                return Err(wrong("UnsupportedProtocol", "its port speaks TLS: give it a BackendTLSPolicy"));
            }
            protocol => is_grpc || matches!(protocol, Some("kubernetes.io/h2c" | "grpc")),
        };
        let identity = identity.filter(|_| tls.is_some()).cloned().transpose();
        let identity = identity.map_err(|it| wrong(it.reason, "the Gateway's clientCertificateRef is not valid"))?;
        // Without the final dot, a pod's resolver tries its search domains first.
        let root = if self.source.is_some() { "." } else { "" };
        let host = format!("{}.{}.svc.{}{root}", service.name, service.namespace, self.input.settings.cluster_domain);
        let target =
            target(&host, spec, port, tls.is_some()).ok_or_else(|| wrong(NOT_FOUND, "give its port a name"))?;
        if let Some(message) = self.input.rejection(&service) {
            return Err(fault(NOT_FOUND, message));
        }
        let prefers_ipv6 = spec.ip_families.first().is_some_and(|family| family == "IPv6");
        let name = port.name.clone().unwrap_or_default();
        let source = self.source.clone().filter(|_| !spec.chooses_pods);
        let pods = BackendPods { service, port: name, prefers_ipv6, source };
        let has_affinity = spec.session_affinity == "ClientIP" && !spec.chooses_pods;
        Ok(ResolvedBackend { pods, port: port.port, target, is_http2, is_grpc, has_affinity, tls, identity })
    }

    /// The name of a backend's upstream with these further fields.
    pub(crate) fn upstream(
        &mut self,
        route: &ObjectKey,
        backend: &ResolvedBackend<'a>,
        fields: &Map<String, Value>,
    ) -> String {
        let mut name = format!("{}+{}", names::resource(&backend.pods.service), backend.port);
        name.extend(backend.is_grpc.then_some("+grpc"));
        let identity = backend.identity.as_ref().map(|identity| identity.source.to_string());
        if identity.is_some() || !fields.is_empty() {
            name.extend(["+", &names::digest(&json!([identity, fields]).to_string())]);
        }
        let new = || BackendUse { backend: backend.clone(), fields: fields.clone(), route: route.clone() };
        self.upstreams.entry(name.clone()).or_insert_with(new);
        name
    }

    /// The name of the upstream that takes an unresolved backend's share of a split.
    pub(crate) fn failing_upstream(&mut self, route: &ObjectKey) -> String {
        self.failing.entry(route.kind).or_insert_with(|| route.clone());
        failing_name(route.kind)
    }

    pub(crate) fn write(self, out: &mut GatewayTranslation) {
        for (name, used) in self.upstreams {
            used.write(name, out);
        }
        self.policies.report(out);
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

impl BackendUse<'_> {
    /// Each field is attributed to its own object, so that a rejection closes no route of another namespace.
    fn write(self, name: String, out: &mut GatewayTranslation) {
        let ResolvedBackend { pods, target, is_http2, is_grpc, has_affinity, tls, identity, .. } = self.backend;
        let own = [
            Some(("targets", json!([target]))),
            pods.source.as_deref().map(|source| ("addresses", json!(source))),
            has_affinity.then(|| ("balance", json!("hash:ip"))),
            is_http2.then(|| ("protocol", json!("http2"))),
            // A stream may send its headers late, and a GRPCRoute has no field for a timeout.
            is_grpc.then(|| ("response_timeout", json!("1h"))),
            Some(("exact_paths", json!(true))),
            // The standard repeats a request that may have been processed only for a rule's `retry`.
            Some(("retries", json!(0))),
        ];
        let mut fields = Map::from_iter(own.into_iter().flatten().map(|(field, value)| (field.to_owned(), value)));
        let mut add = |more: Map<String, Value>, source: &ObjectKey, out: &mut GatewayTranslation| {
            more.keys().for_each(|field| out.attribute(format!("upstreams.{name}.{field}"), source));
            fields.extend(more);
        };
        // Another route's variant of an upstream is no fault of the Service.
        let source = if self.fields.is_empty() { &pods.service } else { &self.route };
        add(self.fields, &self.route, out);
        if let Some((policy, of_policy)) = tls {
            add((*of_policy).clone(), policy, out);
        }
        if let Some(BackendIdentity { source, secret, value }) = identity {
            add(Map::from_iter([("client_certificate".to_owned(), format!("secret:{secret}").into())]), &source, out);
            out.attribute(format!("secrets.{secret}"), &source);
            out.secrets.insert(secret, value);
        }
        out.put("upstreams", name.clone(), &Value::Object(fields), source);
        out.pods.extend(pods.source.is_some().then_some((name, pods)));
    }
}

fn failing_name(kind: KubeKind) -> String {
    format!("{SECRET_PREFIX}unresolved_{}", kind.plural())
}

/// A headless Service has no address of its own, so its pods are reached at their own port.
fn target(host: &str, spec: &ServiceSpec, port: &ServicePortSpec, is_tls: bool) -> Option<String> {
    if spec.cluster_ip != "None" {
        return Some(format!("{}://{host}:{}", if is_tls { "https" } else { "http" }, port.port));
    }
    let tls = if is_tls { "+https" } else { "" };
    let by_number = port.pod_port().filter(|number| *number != 0).map(|number| format!("dns{tls}://{host}:{number}"));
    let by_name = port.name.as_deref().filter(|name| names::is_label(name));
    let by_name = by_name.map(|name| format!("srv{tls}://_{name}._tcp.{host}"));
    // Without a selector, the port is that of the EndpointSlices, which only SRV records tell.
    if spec.selector.is_empty() { by_name.or(by_number) } else { by_number.or(by_name) }
}
