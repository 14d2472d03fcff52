//! The fields that the translation reads of the standard's objects and of Services.
//!
//! An unknown field of the standard's objects is an error, because it could narrow a match or protect a request.

mod route;

pub(crate) use route::*;

use crate::{GATEWAY_LABEL, KubeKind, ObjectKey, object::GATEWAY_GROUP};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The annotations by which a Service asks for requests at its own address.
const OWN_ADDRESS_ANNOTATIONS: [&str; 3] =
    ["quorate.dev/use-cluster-ip", "service.kubernetes.io/topology-mode", "service.kubernetes.io/topology-aware-hints"];

/// The value at a JSON pointer, or `Null`.
pub(crate) fn field<'v>(value: &'v Value, pointer: &str) -> &'v Value {
    value.pointer(pointer).unwrap_or(&Value::Null)
}

/// The items of the list at a JSON pointer, or none.
pub(crate) fn items<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    field(value, pointer).as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Decodes a value. As for an API server, a field that is `null` is absent.
pub(crate) fn decode<T: DeserializeOwned>(value: &Value) -> Result<T, String> {
    fn prune(value: &mut Value) {
        match value {
            Value::Object(fields) => {
                fields.retain(|_, value| !value.is_null());
                fields.values_mut().for_each(prune);
            }
            Value::Array(items) => items.iter_mut().for_each(prune),
            _ => {}
        }
    }
    let mut value = if value.is_null() { json!({}) } else { value.clone() };
    prune(&mut value);
    serde_json::from_value(value).map_err(|error| error.to_string())
}

/// Decodes an object's `spec`. A field beside it is an error, because it may have been meant for it.
pub(crate) fn whole<T: DeserializeOwned>(object: &Value) -> Result<T, String> {
    let is_known = |name: &&String| ["apiVersion", "kind", "metadata", "spec", "status"].contains(&name.as_str());
    match object.as_object().and_then(|fields| fields.keys().find(|name| !is_known(name))) {
        Some(name) => Err(format!("unknown field `{name}` beside `spec`")),
        None => decode(field(object, "/spec")),
    }
}

/// An item of a policy's `targetRefs`. It is read apart, so that an invalid policy still closes its targets.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PolicyTarget {
    pub key: ObjectKey,
    pub section: Option<String>,
}

impl PolicyTarget {
    /// What any field such as `targetRefs` may name, among the `kinds` that the policy can have as targets. Without a known
    /// kind, a target stands for each. Without a name, it has the empty one, which stands for all.
    pub(crate) fn all(policy: &Value, kinds: &[KubeKind]) -> Vec<Self> {
        let namespace = field(policy, "/metadata/namespace").as_str().unwrap_or_default();
        // A wrong indentation puts the field beside `spec`.
        let fields = [field(policy, "/spec"), policy].into_iter().filter_map(Value::as_object).flatten();
        let fields = fields.filter(|(name, value)| name.to_ascii_lowercase().starts_with("target") && !value.is_null());
        let targets = fields.flat_map(|(_, value)| value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice));
        let read = |target: &Value| {
            let text = |name: &str| target.get(name).and_then(Value::as_str);
            let known = kinds.iter().find(|kind| text("kind") == Some(kind.kind()));
            let of_kind = |kind: &KubeKind| Self {
                key: ObjectKey::new(*kind, namespace, text("name").unwrap_or_default()),
                section: text("sectionName").map(str::to_owned),
            };
            Vec::from_iter(known.map_or(kinds, std::slice::from_ref).iter().map(of_kind))
        };
        targets.flat_map(read).collect()
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct GatewaySpec {
    #[serde(rename = "gatewayClassName")]
    _class: IgnoredAny,
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<AddressSpec>,
    pub infrastructure: InfrastructureSpec,
    pub tls: GatewayTlsSpec,
    pub allowed_listeners: AllowedRoutes,
    pub default_scope: Option<String>,
    /// The Gateway's own `metadata.annotations`.
    #[serde(skip)]
    pub annotations: BTreeMap<String, Value>,
}

impl GatewaySpec {
    pub(crate) fn new(object: &Value) -> Result<Self, String> {
        Ok(Self { annotations: decode(field(object, "/metadata/annotations"))?, ..whole(object)? })
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AddressSpec {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Empty for any address.
    pub value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct InfrastructureSpec {
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub parameters_ref: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GatewayTlsSpec {
    pub backend: BackendSideSpec,
    pub frontend: FrontendSpec,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct BackendSideSpec {
    pub client_certificate_ref: Option<ObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct FrontendSpec {
    default: FrontendTlsSpec,
    per_port: Vec<FrontendPortSpec>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct FrontendPortSpec {
    port: u16,
    tls: FrontendTlsSpec,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct FrontendTlsSpec {
    validation: Option<ClientValidationSpec>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ClientValidationSpec {
    pub ca_certificate_refs: Vec<ObjectReference>,
    pub mode: Option<String>,
}

impl FrontendSpec {
    /// What the HTTPS listeners of a port ask of clients.
    pub(crate) fn of_port(&self, port: u16) -> Option<&ClientValidationSpec> {
        self.per_port.iter().find(|it| it.port == port).map_or(&self.default, |it| &it.tls).validation.as_ref()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ListenerSpec {
    pub name: String,
    pub port: u16,
    pub protocol: String,
    /// Empty for every host.
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub tls: ListenerTlsSpec,
    #[serde(default)]
    pub allowed_routes: AllowedRoutes,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ListenerTlsSpec {
    pub mode: Option<String>,
    pub certificate_refs: Vec<ObjectReference>,
    pub options: BTreeMap<String, IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct AllowedRoutes {
    pub namespaces: AllowedNamespaces,
    pub kinds: Vec<AllowedKind>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AllowedNamespaces {
    pub from: Option<String>,
    pub selector: Option<LabelSelector>,
}

#[derive(Deserialize)]
pub(crate) struct AllowedKind {
    pub group: Option<String>,
    pub kind: String,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct LabelSelector {
    match_labels: BTreeMap<String, String>,
    match_expressions: Vec<LabelExpression>,
}

#[derive(Deserialize)]
struct LabelExpression {
    key: String,
    operator: String,
    #[serde(default)]
    values: Vec<String>,
}

impl LabelSelector {
    pub(crate) fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let holds = |expression: &LabelExpression| {
            let value = labels.get(&expression.key);
            let is_listed = value.is_some_and(|value| expression.values.contains(value));
            match expression.operator.as_str() {
                "In" => is_listed,
                "NotIn" => !is_listed,
                "Exists" => value.is_some(),
                "DoesNotExist" => value.is_none(),
                _ => false,
            }
        };
        self.match_labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.match_expressions.iter().all(holds)
    }
}

/// A reference to a parent, a backend, a certificate or an extension. Each has only some of the fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct ObjectReference {
    pub group: Option<String>,
    pub kind: Option<String>,
    pub namespace: Option<String>,
    pub name: String,
    pub section_name: Option<String>,
    pub port: Option<u16>,
    pub weight: Option<u32>,
    #[serde(default)]
    pub filters: Vec<FilterSpec>,
}

impl ObjectReference {
    /// Whether it names this kind, which is also the default.
    pub(crate) fn is_to(&self, kind: KubeKind) -> bool {
        self.group.as_deref().is_none_or(|group| group == kind.group())
            && self.kind.as_deref().is_none_or(|name| name == kind.kind())
    }

    /// A parent, as a route's status repeats it.
    pub(crate) fn as_parent(&self) -> Value {
        let mut parent = json!({
            "group": GATEWAY_GROUP, "kind": "Gateway", "namespace": self.namespace, "name": self.name,
            "sectionName": self.section_name, "port": self.port,
        });
        parent.as_object_mut().into_iter().for_each(|fields| fields.retain(|_, value| !value.is_null()));
        parent
    }
}

#[derive(Default, Deserialize)]
pub(crate) struct GrantSpec {
    pub from: Vec<GrantSource>,
    pub to: Vec<GrantTarget>,
}

#[derive(Deserialize)]
pub(crate) struct GrantSource {
    pub group: String,
    pub kind: String,
    pub namespace: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GrantTarget {
    pub group: String,
    pub kind: String,
    pub name: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct ServiceSpec {
    #[serde(rename = "type")]
    pub kind: String,
    #[serde(rename = "clusterIP")]
    pub cluster_ip: String,
    #[serde(rename = "clusterIPs")]
    cluster_ips: Vec<String>,
    #[serde(rename = "ipFamilies")]
    pub ip_families: Vec<String>,
    #[serde(rename = "externalIPs")]
    pub external_ips: Vec<String>,
    #[serde(rename = "loadBalancerIP")]
    pub load_balancer_ip: String,
    #[serde(rename = "sessionAffinity")]
    pub session_affinity: String,
    #[serde(rename = "trafficDistribution")]
    traffic_distribution: String,
    #[serde(rename = "internalTrafficPolicy")]
    internal_traffic_policy: String,
    /// Whether requests go to the Service's own address, so that Kubernetes or a mesh chooses the pod.
    #[serde(skip)]
    pub chooses_pods: bool,
    pub selector: BTreeMap<String, IgnoredAny>,
    pub ports: Vec<ServicePortSpec>,
    /// For the Service of a Gateway, its addresses in the form of the Gateway's status.
    #[serde(skip)]
    pub gateway_addresses: Option<Vec<Value>>,
    /// For the Service of a Gateway, its `metadata`.
    #[serde(skip)]
    pub metadata: Value,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServicePortSpec {
    pub name: Option<String>,
    pub port: u16,
    pub protocol: Option<String>,
    pub app_protocol: Option<String>,
    target_port: Option<Value>,
}

impl ServiceSpec {
    pub(crate) fn new(object: &Value) -> Result<Self, String> {
        let mut spec: Self = decode(field(object, "/spec"))?;
        let is_on = |key: &&str| {
            let value = field(object, "/metadata/annotations").get(*key).and_then(Value::as_str);
            value.is_some_and(|value| ["true", "auto"].iter().any(|on| value.eq_ignore_ascii_case(on)))
        };
        let has_wish = !spec.traffic_distribution.is_empty() || spec.internal_traffic_policy == "Local";
        spec.chooses_pods = spec.cluster_ip != "None" && (has_wish || OWN_ADDRESS_ANNOTATIONS.iter().any(is_on));
        if field(object, "/metadata/labels").get(GATEWAY_LABEL).is_some() {
            let address = |kind: &str, value: &str| json!({ "type": kind, "value": value });
            let of_balancer = |ingress: &Value| match ingress.get("ip").and_then(Value::as_str) {
                Some(ip) => Some(address("IPAddress", ip)),
                None => Some(address("Hostname", ingress.get("hostname")?.as_str()?)),
            };
            let own = [&spec.external_ips, &spec.cluster_ips].into_iter().find(|list| !list.is_empty());
            let own = own.map_or(std::slice::from_ref(&spec.cluster_ip), Vec::as_slice);
            spec.metadata = field(object, "/metadata").clone();
            let own = own.iter().filter(|ip| ip.parse::<std::net::IpAddr>().is_ok());
            spec.gateway_addresses = Some(match spec.kind.as_str() {
                "LoadBalancer" => {
                    items(object, "/status/loadBalancer/ingress").iter().filter_map(of_balancer).collect()
                }
                _ => own.map(|ip| address("IPAddress", ip)).collect(),
            });
        }
        Ok(spec)
    }
}

impl ServicePortSpec {
    /// The pods' port, unless it is given by name.
    pub(crate) fn pod_port(&self) -> Option<u16> {
        self.target_port.as_ref().map_or(Some(self.port), |port| u16::try_from(port.as_u64()?).ok())
    }
}
