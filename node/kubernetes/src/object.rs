//! The objects of a Kubernetes cluster, decoded as far as the translation reads them.

use crate::{
    backend::TlsPolicySpec,
    certificate::TlsSecret,
    guard::{GUARDED_KINDS, GuardSpec},
    names,
    spec::{self, ClassSpec, GatewaySpec, GrantSpec, KubeRouteSpec, PolicyTarget, ServiceSpec},
};
use serde_json::Value;
use std::{collections::BTreeMap, fmt, sync::Arc};

/// The API group of the standard.
pub(crate) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
/// The API group of `RouteGuard`.
pub(crate) const OWN_GROUP: &str = "quorate.dev";

/// A kind of object that the translation reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KubeKind {
    /// Says which controller serves a Gateway.
    GatewayClass,
    /// A set of listeners.
    Gateway,
    /// Rules for HTTP requests.
    HttpRoute,
    /// Rules for gRPC calls.
    GrpcRoute,
    /// Lets another namespace refer to objects.
    ReferenceGrant,
    /// Its labels select the routes that a listener allows.
    Namespace,
    /// A backend, or the address of a Gateway.
    Service,
    /// A certificate with its key.
    Secret,
    /// Quorate's authentication, policies and limits for a rule.
    RouteGuard,
    /// Makes the connections to a Service use TLS.
    BackendTlsPolicy,
    /// The certificates of CAs.
    ConfigMap,
    /// Some of a Service's pods. Only an [`EndpointTable`](crate::EndpointTable) reads it.
    EndpointSlice,
}

impl KubeKind {
    /// Every kind.
    pub const ALL: [Self; 12] = [
        Self::GatewayClass,
        Self::Gateway,
        Self::HttpRoute,
        Self::GrpcRoute,
        Self::ReferenceGrant,
        Self::Namespace,
        Self::Service,
        Self::Secret,
        Self::RouteGuard,
        Self::BackendTlsPolicy,
        Self::ConfigMap,
        Self::EndpointSlice,
    ];

    const fn names(self) -> (&'static str, &'static str, &'static str, &'static str) {
        match self {
            Self::GatewayClass => (GATEWAY_GROUP, "v1", "GatewayClass", "gatewayclasses"),
            Self::Gateway => (GATEWAY_GROUP, "v1", "Gateway", "gateways"),
            Self::HttpRoute => (GATEWAY_GROUP, "v1", "HTTPRoute", "httproutes"),
            Self::GrpcRoute => (GATEWAY_GROUP, "v1", "GRPCRoute", "grpcroutes"),
            // Every release of the standard serves this version. Only the latest ones serve `v1`.
            Self::ReferenceGrant => (GATEWAY_GROUP, "v1beta1", "ReferenceGrant", "referencegrants"),
            Self::Namespace => ("", "v1", "Namespace", "namespaces"),
            Self::Service => ("", "v1", "Service", "services"),
            Self::Secret => ("", "v1", "Secret", "secrets"),
            Self::RouteGuard => (OWN_GROUP, "v1alpha1", "RouteGuard", "routeguards"),
            Self::BackendTlsPolicy => (GATEWAY_GROUP, "v1", "BackendTLSPolicy", "backendtlspolicies"),
            Self::ConfigMap => ("", "v1", "ConfigMap", "configmaps"),
            Self::EndpointSlice => ("discovery.k8s.io", "v1", "EndpointSlice", "endpointslices"),
        }
    }

    /// The API group, which is empty for the core group.
    #[must_use]
    pub const fn group(self) -> &'static str {
        self.names().0
    }

    /// The API version, without the group.
    #[must_use]
    pub const fn version(self) -> &'static str {
        self.names().1
    }

    /// The value of `kind`.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        self.names().2
    }

    /// The name in the API's paths.
    #[must_use]
    pub const fn plural(self) -> &'static str {
        self.names().3
    }

    /// Whether objects of this kind have a namespace.
    #[must_use]
    pub const fn is_namespaced(self) -> bool {
        !matches!(self, Self::GatewayClass | Self::Namespace)
    }

    /// The kind that a manifest's `apiVersion` and `kind` name, in any version.
    #[must_use]
    pub fn of(manifest: &Value) -> Option<Self> {
        let group = manifest.get("apiVersion")?.as_str()?.split_once('/').map_or("", |(group, _)| group);
        let name = manifest.get("kind")?.as_str()?;
        Self::ALL.into_iter().find(|kind| kind.group() == group && kind.kind() == name)
    }
}

impl fmt::Display for KubeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind())
    }
}

/// Identifies an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectKey {
    /// The object's kind.
    pub kind: KubeKind,
    /// Empty for a kind without namespaces.
    pub namespace: String,
    /// The object's name.
    pub name: String,
}

impl ObjectKey {
    pub(crate) fn new(kind: KubeKind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned() }
    }

    /// Stands for all objects of its kind and namespace.
    pub(crate) fn without_name(&self) -> Self {
        Self::new(self.kind, &self.namespace, "")
    }
}

impl fmt::Display for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slash = if self.namespace.is_empty() { "" } else { "/" };
        write!(f, "{} {}{slash}{}", self.kind, self.namespace, self.name)
    }
}

/// The objects of a Kubernetes cluster. A clone shares their contents.
#[derive(Clone, Default)]
pub struct KubeObjects(BTreeMap<ObjectKey, Arc<KubeObject>>);

pub(crate) struct KubeObject {
    pub generation: i64,
    pub resource_version: String,
    /// Seconds since 1970, or 0 for a manifest that no API server has stored.
    pub created: i64,
    /// As it is stored. `Null` for the kinds whose status others write.
    pub status: Value,
    /// The keys of its annotations for other gateways.
    pub foreign_annotations: Vec<String>,
    pub content: ObjectContent,
}

/// An error says why the object cannot be decoded.
pub(crate) enum ObjectContent {
    Class(ClassSpec),
    Gateway {
        class: String,
        spec: Result<GatewaySpec, String>,
    },
    Route(KubeRouteSpec),
    Grant(GrantSpec),
    Namespace(BTreeMap<String, String>),
    Service(Result<ServiceSpec, String>),
    Secret(TlsSecret),
    Guard {
        targets: Vec<PolicyTarget>,
        spec: Result<GuardSpec, String>,
    },
    TlsPolicy {
        targets: Vec<PolicyTarget>,
        spec: Result<TlsPolicySpec, String>,
    },
    /// The `ca.crt` of a ConfigMap.
    Authorities(Option<String>),
}

impl KubeObjects {
    /// Adds or replaces an object. One that cannot be decoded is kept as such. Returns `None`, and adds nothing, if the
    /// object lacks a name that an API server would accept, or is an EndpointSlice.
    pub fn insert(&mut self, kind: KubeKind, object: &Value) -> Option<ObjectKey> {
        let text = |pointer: &str| object.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let namespace = if kind.is_namespaced() { text("/metadata/namespace") } else { "" };
        let key = ObjectKey::new(kind, namespace, text("/metadata/name"));
        if !names::is_domain(&key.name) || (kind.is_namespaced() && !names::is_label(namespace)) {
            return None;
        }
        let body = spec::field(object, "/spec");
        let content = match kind {
            KubeKind::GatewayClass => ObjectContent::Class(spec::decode(body).unwrap_or_default()),
            KubeKind::Gateway => ObjectContent::Gateway {
                class: text("/spec/gatewayClassName").to_owned(),
                spec: GatewaySpec::new(object),
            },
            KubeKind::HttpRoute | KubeKind::GrpcRoute => ObjectContent::Route(KubeRouteSpec::new(kind, object)),
            KubeKind::ReferenceGrant => ObjectContent::Grant(spec::decode(body).unwrap_or_default()),
            KubeKind::Namespace => {
                let mut labels: BTreeMap<String, String> =
                    spec::decode(spec::field(object, "/metadata/labels")).unwrap_or_default();
                labels.insert("kubernetes.io/metadata.name".to_owned(), key.name.clone());
                ObjectContent::Namespace(labels)
            }
            KubeKind::Service => ObjectContent::Service(ServiceSpec::new(object)),
            KubeKind::Secret => ObjectContent::Secret(TlsSecret::new(object)),
            KubeKind::RouteGuard => {
                ObjectContent::Guard { targets: PolicyTarget::all(object, &GUARDED_KINDS), spec: spec::whole(object) }
            }
            KubeKind::BackendTlsPolicy => ObjectContent::TlsPolicy {
                targets: PolicyTarget::all(object, &[KubeKind::Service]),
                spec: spec::whole(object),
            },
            KubeKind::ConfigMap => {
                ObjectContent::Authorities(spec::field(object, "/data/ca.crt").as_str().map(str::to_owned))
            }
            KubeKind::EndpointSlice => return None,
        };
        let decoded = KubeObject {
            generation: spec::field(object, "/metadata/generation").as_i64().unwrap_or(1),
            resource_version: text("/metadata/resourceVersion").to_owned(),
            created: text("/metadata/creationTimestamp").parse::<jiff::Timestamp>().map_or(0, |at| at.as_second()),
            status: if kind.group().is_empty() { Value::Null } else { spec::field(object, "/status").clone() },
            foreign_annotations: crate::foreign_annotations(object).map(str::to_owned).collect(),
            content,
        };
        self.0.insert(key.clone(), Arc::new(decoded));
        Some(key)
    }

    /// Removes an object, if it is there.
    pub fn remove(&mut self, key: &ObjectKey) {
        self.0.remove(key);
    }

    /// Replaces all objects of a kind with those of a complete list.
    pub fn replace_kind(&mut self, kind: KubeKind, listed: Self) {
        self.0.retain(|key, _| key.kind != kind);
        self.0.extend(listed.0.into_iter().filter(|(key, _)| key.kind == kind));
    }

    /// An object's `metadata.generation`, or `None` if there is no such object.
    #[must_use]
    pub fn generation(&self, key: &ObjectKey) -> Option<i64> {
        self.0.get(key).map(|object| object.generation)
    }

    pub(crate) fn content(&self, key: &ObjectKey) -> Option<&ObjectContent> {
        self.0.get(key).map(|object| &object.content)
    }

    /// The objects of these kinds, in the order that settles conflicts: the oldest first, then by `NAMESPACE/NAME`.
    pub(crate) fn by_age(&self, kinds: &[KubeKind]) -> Vec<(&ObjectKey, &Arc<KubeObject>)> {
        let mut found: Vec<_> = self.0.iter().filter(|(key, _)| kinds.contains(&key.kind)).collect();
        found.sort_by_cached_key(|(key, object)| (object.created, format!("{}/{}", key.namespace, key.name)));
        found
    }

    pub(crate) fn in_namespace<'a>(
        &'a self,
        kind: KubeKind,
        namespace: &'a str,
    ) -> impl Iterator<Item = (&'a ObjectKey, &'a ObjectContent)> {
        let later = self.0.range(ObjectKey::new(kind, namespace, "")..);
        later
            .take_while(move |(key, _)| key.kind == kind && key.namespace == namespace)
            .map(|(key, it)| (key, &it.content))
    }

    /// The names of a group and kind in `namespace` that grants let `from` refer to. `None` stands for every name.
    pub(crate) fn granted<'a>(
        &'a self,
        from: &'a ObjectKey,
        (group, kind): (&'a str, &'a str),
        namespace: &'a str,
    ) -> impl Iterator<Item = Option<&'a str>> {
        let grants = self.in_namespace(KubeKind::ReferenceGrant, namespace).filter_map(move |(_, content)| {
            let ObjectContent::Grant(grant) = content else { return None };
            let mut sources = grant.from.iter().filter(|source| source.namespace == from.namespace);
            sources.any(|source| source.group == from.kind.group() && source.kind == from.kind.kind()).then_some(grant)
        });
        let targets = grants.flat_map(|grant| &grant.to);
        targets.filter(move |to| to.group == group && to.kind == kind).map(|to| to.name.as_deref())
    }

    /// Whether `from` may refer to the object of a group and kind with this namespace and name.
    pub(crate) fn may_refer(&self, from: &ObjectKey, kind: (&str, &str), namespace: &str, name: &str) -> bool {
        from.namespace == namespace || self.granted(from, kind, namespace).any(|it| it.is_none_or(|it| it == name))
    }
}
