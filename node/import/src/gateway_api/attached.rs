//! Which routes a policy of another gateway may cover. Where the input does not tell, it covers the route.

use super::{group_of, list_at, namespace_of, text_at};
use kubernetes::KubeKind;
use serde_json::Value;
use std::collections::BTreeMap;

/// The fields of a policy's `spec` that say what it covers.
pub const TARGET_FIELDS: [&str; 3] = ["targetRef", "targetRefs", "targetSelectors"];
/// The fields with which Istio selects pods instead, and where each has its labels.
pub const POD_FIELDS: [(&str, &str); 2] = [("selector", "matchLabels"), ("workloadSelector", "labels")];

/// The kinds of target that are told apart. A policy for any other kind covers all routes.
const KNOWN_TARGETS: [&str; 7] = ["Gateway", "HTTPRoute", "GRPCRoute", "Service", "TCPRoute", "TLSRoute", "UDPRoute"];
/// The labels with which Istio marks the pods of a Gateway.
const GATEWAY_NAME_LABELS: [&str; 2] = ["gateway.networking.k8s.io/gateway-name", "istio.io/gateway-name"];
/// Istio's kinds that decide nothing about a gateway's callers. Its other kinds apply to pods even without a selector.
const ISTIO_KINDS_WITHOUT_RULES: [&str; 9] = [
    "DestinationRule",
    "Gateway",
    "PeerAuthentication",
    "ProxyConfig",
    "ServiceEntry",
    "Sidecar",
    "VirtualService",
    "WorkloadEntry",
    "WorkloadGroup",
];

/// How a policy says what it covers.
#[derive(Clone, Copy)]
pub enum PolicyReach<'v> {
    /// By the references and selectors of this manifest.
    Targets(&'v Value),
    /// By the namespace and the labels of pods, as this manifest of Istio names them.
    Pods(&'v Value),
    /// It is an annotation of this object.
    Object(&'v Value),
    Everything,
}

/// An object that a route's requests pass: the route itself, a Gateway or a Service.
pub struct RouteStation<'v> {
    kind: &'v str,
    namespace: &'v str,
    name: &'v str,
    /// The Gateway's listener, or empty for all.
    section: &'v str,
    /// `None` if the input lacks the object.
    manifest: Option<&'v Value>,
}

/// The manifests by kind, namespace and name.
pub struct ManifestIndex<'v>(BTreeMap<[&'v str; 3], &'v Value>);

impl<'v> ManifestIndex<'v> {
    pub fn new(manifests: impl Iterator<Item = &'v Value>) -> Self {
        Self(manifests.filter(|one| KubeKind::of(one).is_some()).map(|one| (identity(one), one)).collect())
    }

    pub fn stations(&self, route: &'v Value) -> Vec<RouteStation<'v>> {
        let [kind, namespace, name] = identity(route);
        let station = |kind: &'v str, reference: &'v Value| {
            let namespace = namespace_in(reference, route);
            let name = text_at(reference, "/name");
            let manifest = self.0.get(&[kind, namespace, name]).copied();
            RouteStation { kind, namespace, name, section: text_at(reference, "/sectionName"), manifest }
        };
        let backends = items(route, "rules").iter().flat_map(|rule| list_at(rule, "backendRefs"));
        let mut stations = vec![RouteStation { kind, namespace, name, section: "", manifest: Some(route) }];
        stations.extend(items(route, "parentRefs").iter().map(|parent| station("Gateway", parent)));
        stations.extend(backends.map(|backend| station("Service", backend)));
        stations
    }
}

impl<'v> PolicyReach<'v> {
    /// `None` unless the manifest is a policy of another gateway.
    pub fn of(manifest: &'v Value) -> Option<Self> {
        let kind = text_at(manifest, "/kind");
        // Their targets are workloads, which they only scale or release.
        if KubeKind::of(manifest).is_some() || ["Canary", "VerticalPodAutoscaler"].contains(&kind) {
            return None;
        }
        let is_written = |field: &&str| manifest.get("spec").is_some_and(|spec| spec.get(*field).is_some());
        let group = group_of(manifest);
        let is_of_istio = group.ends_with(".istio.io") && group != "install.istio.io";
        let is_global_plugin = kind == "KongClusterPlugin" && text_at(manifest, "/metadata/labels/global") == "true";
        // Cilium gives its gateways this identity. A policy that selects other pods stays in effect behind any gateway.
        let selects_gateways = || {
            let rules = manifest.get("spec").into_iter().chain(list_at(manifest, "specs"));
            rules.filter_map(|rule| rule.get("endpointSelector")).any(|it| it.to_string().contains("reserved:ingress"))
        };
        if TARGET_FIELDS.iter().any(is_written) {
            Some(Self::Targets(manifest))
        } else if is_of_istio && !ISTIO_KINDS_WITHOUT_RULES.contains(&kind) {
            Some(Self::Pods(manifest))
        } else if is_global_plugin || (group == "cilium.io" && kind.ends_with("Policy") && selects_gateways()) {
            Some(Self::Everything)
        } else {
            None
        }
    }

    pub fn may_cover(self, station: &RouteStation<'_>) -> bool {
        match self {
            Self::Targets(policy) => station.may_be_target_of(policy),
            Self::Pods(policy) => station.may_have_pods_of(policy),
            Self::Object(object) => identity(object) == [station.kind, station.namespace, station.name],
            Self::Everything => true,
        }
    }
}

impl RouteStation<'_> {
    fn may_be_target_of(&self, policy: &Value) -> bool {
        let is_unknown = |target: &Value| !KNOWN_TARGETS.contains(&text_at(target, "/kind"));
        let is_named = |target: &Value| {
            let name = text_at(target, "/name");
            let section = text_at(target, "/sectionName");
            let is_same = [text_at(target, "/kind"), namespace_in(target, policy), name]
                == [self.kind, self.namespace, self.name];
            name.is_empty() || (is_same && (section.is_empty() || self.section.is_empty() || section == self.section))
        };
        let is_selected = |selector: &Value| {
            // Other gateways have a namespace whose policies select in all namespaces.
            let is_local = group_of(policy) == "gateway.envoyproxy.io" && selector.get("namespaces").is_none();
            let has_label = |(key, value): (&String, &Value)| {
                self.manifest
                    .is_none_or(|it| it.pointer("/metadata/labels").and_then(|all| all.get(key)) == Some(value))
            };
            text_at(selector, "/kind") == self.kind
                && (!is_local || namespace_of(policy) == self.namespace)
                && entries(selector.get("matchLabels")).all(has_label)
        };
        let [single, references, selectors] = TARGET_FIELDS.map(|field| items(policy, field));
        (single.is_empty() && references.is_empty() && selectors.is_empty())
            || single.iter().chain(references).any(|target| is_unknown(target) || is_named(target))
            || selectors.iter().any(|selector| is_unknown(selector) || is_selected(selector))
    }

    /// The input has no pods, so only a label that is known to differ rules them out.
    fn may_have_pods_of(&self, policy: &Value) -> bool {
        let of_field = |(field, labels): &(&str, &str)| policy.get("spec")?.get(*field)?.get(*labels);
        let may_have = |(key, value): (&String, &Value)| {
            if GATEWAY_NAME_LABELS.contains(&key.as_str()) {
                return self.kind == "Gateway" && value.as_str() == Some(self.name);
            }
            let own = self.manifest.and_then(|service| service.pointer("/spec/selector")?.get(key));
            own.is_none_or(|own| own == value)
        };
        // The policies of Istio's root namespace apply in all namespaces. Installations name it differently.
        let namespace = namespace_of(policy);
        matches!(self.kind, "Gateway" | "Service")
            && (namespace == self.namespace || namespace.contains("istio"))
            && entries(POD_FIELDS.iter().find_map(of_field)).all(may_have)
    }
}

fn identity(manifest: &Value) -> [&str; 3] {
    [text_at(manifest, "/kind"), namespace_of(manifest), text_at(manifest, "/metadata/name")]
}

/// The namespace that a reference of `owner` means.
fn namespace_in<'v>(reference: &'v Value, owner: &'v Value) -> &'v str {
    Some(text_at(reference, "/namespace")).filter(|it| !it.is_empty()).unwrap_or_else(|| namespace_of(owner))
}

/// The items of a field of `spec`. A value that is no list is one item.
fn items<'v>(manifest: &'v Value, field: &str) -> &'v [Value] {
    match manifest.get("spec").and_then(|spec| spec.get(field)) {
        None | Some(Value::Null) => &[],
        Some(Value::Array(items)) => items,
        Some(item) => std::slice::from_ref(item),
    }
}

fn entries(map: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    map.and_then(Value::as_object).into_iter().flatten()
}
