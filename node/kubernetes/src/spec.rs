//! The fields that the translation reads of the standard's objects and of Services.
//!
//! A route is decoded in parts, so that an error closes only its own rule. Where an unknown field could narrow a match
//! or protect a request, it is an error.

use crate::{GATEWAY_LABEL, KubeKind, object::GATEWAY_GROUP};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The filters that reject no request. Any other one may protect its rule.
const HARMLESS_FILTERS: [&str; 6] =
    ["RequestHeaderModifier", "ResponseHeaderModifier", "RequestMirror", "RequestRedirect", "URLRewrite", "CORS"];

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

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClassSpec {
    pub controller_name: String,
    pub parameters_ref: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct GatewaySpec {
    pub listeners: Vec<ListenerSpec>,
    pub addresses: Vec<IgnoredAny>,
    pub infrastructure: BTreeMap<String, IgnoredAny>,
    pub tls: BTreeMap<String, IgnoredAny>,
    pub allowed_listeners: AllowedRoutes,
    pub default_scope: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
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
#[serde(default)]
pub(crate) struct AllowedRoutes {
    pub namespaces: AllowedNamespaces,
    pub kinds: Vec<AllowedKind>,
}

#[derive(Default, Deserialize)]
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
    pub selector: BTreeMap<String, IgnoredAny>,
    pub ports: Vec<ServicePortSpec>,
    /// For the Service of a Gateway, its addresses in the form of the Gateway's status.
    #[serde(skip)]
    pub gateway_addresses: Option<Vec<Value>>,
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
        if field(object, "/metadata/labels").get(GATEWAY_LABEL).is_some() {
            let address = |kind: &str, value: &str| json!({ "type": kind, "value": value });
            let of_balancer = |ingress: &Value| match ingress.get("ip").and_then(Value::as_str) {
                Some(ip) => Some(address("IPAddress", ip)),
                None => Some(address("Hostname", ingress.get("hostname")?.as_str()?)),
            };
            let own =
                if spec.cluster_ips.is_empty() { std::slice::from_ref(&spec.cluster_ip) } else { &spec.cluster_ips };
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

/// An HTTPRoute or a GRPCRoute.
pub(crate) struct KubeRouteSpec {
    /// The parents that are Gateways.
    pub parents: Vec<ObjectReference>,
    pub hostnames: Result<Vec<String>, String>,
    pub rules: Vec<RuleSpec>,
}

pub(crate) struct RuleSpec {
    /// Never empty.
    pub matches: Vec<Result<MatchSpec, String>>,
    pub body: Result<RuleBody, String>,
    /// Whether the rule may exist to keep requests out. Its requests must then never go to another rule.
    pub protects: bool,
}

impl KubeRouteSpec {
    fn rules(kind: KubeKind, spec: &Value) -> Vec<RuleSpec> {
        match field(spec, "/rules") {
            Value::Null if kind == KubeKind::GrpcRoute => Vec::new(),
            Value::Array(rules) => rules.iter().map(RuleSpec::new).collect(),
            other => vec![RuleSpec::new(other)],
        }
    }

    pub(crate) fn new(kind: KubeKind, spec: &Value) -> Self {
        let parents = items(spec, "/parentRefs").iter().filter_map(|parent| decode::<ObjectReference>(parent).ok());
        let hostnames = field(spec, "/hostnames");
        Self {
            parents: parents.filter(|parent| parent.is_to(KubeKind::Gateway)).collect(),
            hostnames: if hostnames.is_null() { Ok(Vec::new()) } else { decode(hostnames) },
            rules: Self::rules(kind, spec),
        }
    }
}

impl RuleSpec {
    fn new(rule: &Value) -> Self {
        let matches = match field(rule, "/matches") {
            Value::Array(matches) if !matches.is_empty() => matches.iter().map(decode).collect(),
            Value::Array(_) | Value::Null => vec![Ok(MatchSpec::default())],
            _ => vec![Err("`matches` must be a list".to_owned())],
        };
        let (own, backends) = (items(rule, "/filters"), items(rule, "/backendRefs"));
        let mut filters = own.iter().chain(backends.iter().flat_map(|backend| items(backend, "/filters")));
        let is_harmless = |filter: &Value| HARMLESS_FILTERS.iter().any(|name| field(filter, "/type") == name);
        let protects = (own.is_empty() && backends.is_empty()) || !filters.all(is_harmless);
        Self { matches, body: decode(rule), protects }
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct MatchSpec {
    pub path: ValueMatch,
    pub headers: Vec<ValueMatch>,
    pub query_params: Vec<ValueMatch>,
    pub method: Option<MethodMatch>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ValueMatch {
    #[serde(rename = "type")]
    pub kind: Option<String>,
    pub name: String,
    pub value: Option<String>,
}

#[derive(Deserialize)]
#[serde(untagged, deny_unknown_fields)]
pub(crate) enum MethodMatch {
    Http(String),
    Grpc {
        #[serde(rename = "type")]
        kind: Option<String>,
        service: Option<String>,
        method: Option<String>,
    },
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RuleBody {
    #[serde(rename = "name")]
    _name: IgnoredAny,
    #[serde(rename = "matches")]
    _matches: IgnoredAny,
    pub filters: Vec<FilterSpec>,
    pub backend_refs: Vec<ObjectReference>,
    pub timeouts: TimeoutsSpec,
    pub retry: Option<IgnoredAny>,
    pub session_persistence: Option<IgnoredAny>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct TimeoutsSpec {
    pub request: Option<String>,
    pub backend_request: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct FilterSpec {
    #[serde(rename = "type")]
    pub kind: String,
    pub request_header_modifier: Option<HeaderFilter>,
    pub response_header_modifier: Option<HeaderFilter>,
    pub request_mirror: Option<MirrorFilter>,
    pub request_redirect: Option<RedirectFilter>,
    pub url_rewrite: Option<RewriteFilter>,
    pub extension_ref: Option<ObjectReference>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct HeaderFilter {
    pub set: Vec<HeaderSpec>,
    pub add: Vec<HeaderSpec>,
    pub remove: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct HeaderSpec {
    pub name: String,
    pub value: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct MirrorFilter {
    pub backend_ref: ObjectReference,
    pub percent: Option<u32>,
    pub fraction: Option<MirrorFraction>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct MirrorFraction {
    pub numerator: u32,
    pub denominator: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct RedirectFilter {
    pub scheme: Option<String>,
    pub hostname: Option<String>,
    pub port: Option<u16>,
    pub path: Option<PathModifier>,
    pub status_code: Option<u16>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RewriteFilter {
    pub hostname: Option<String>,
    pub path: Option<PathModifier>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub(crate) struct PathModifier {
    #[serde(rename = "type")]
    pub kind: String,
    pub replace_full_path: Option<String>,
    pub replace_prefix_match: Option<String>,
}
