//! One listener of a Gateway: its certificates, the clients and routes that it allows, and its status.

use super::ServedPort;
use crate::{
    KubeKind, ObjectKey, TranslationInput,
    certificate::{self, INVALID_CERTIFICATE},
    check::PlannerChecks,
    names,
    object::{GATEWAY_GROUP, ObjectContent},
    spec::{ClientValidationSpec, GatewaySpec, ListenerSpec},
    status::{ACCEPTED, CONFLICTED, ConditionList, PROGRAMMED, RESOLVED_REFS, StatusFault, UNSUPPORTED_VALUE, fault},
};
use serde_json::{Value, json};

const ROUTE_KINDS: [KubeKind; 2] = [KubeKind::HttpRoute, KubeKind::GrpcRoute];

pub(crate) struct GatewayListener<'a> {
    pub spec: &'a ListenerSpec,
    pub kinds: Vec<KubeKind>,
    /// Why it is not accepted.
    pub refusal: Option<StatusFault>,
    /// An unresolved reference with which it can still serve routes.
    notice: Option<StatusFault>,
    pub certificates: Result<Vec<ObjectKey>, StatusFault>,
    /// The certificates of the CAs that its clients need one from.
    pub client_ca: Option<String>,
    /// The index of its port in [`super::GatewaySet::ports`], if it serves routes.
    pub serving: Option<usize>,
    pub attached_routes: usize,
}

impl<'a> GatewayListener<'a> {
    pub(super) fn new(
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        gateway: &ObjectKey,
        spec: &'a ListenerSpec,
        whole: &GatewaySpec,
    ) -> Self {
        let allowed = &spec.allowed_routes.kinds;
        let of_kind = |kind: &KubeKind| {
            let allowed = allowed.iter().filter(|it| it.group.as_deref().is_none_or(|group| group == GATEWAY_GROUP));
            allowed.filter(|it| it.kind == kind.kind()).count()
        };
        let kinds = ROUTE_KINDS.into_iter().filter(|kind| is_http(spec) && (allowed.is_empty() || of_kind(kind) > 0));
        let kinds = Vec::from_iter(kinds);
        let wrong_kinds = (kinds.iter().map(of_kind).sum::<usize>() < allowed.len())
            .then(|| fault("InvalidRouteKinds", "only HTTPRoute and GRPCRoute are supported, over HTTP or HTTPS"));
        let references = &spec.tls.certificate_refs;
        let certificates: Result<Vec<ObjectKey>, StatusFault> = match spec.protocol.as_str() {
            "HTTPS" if references.is_empty() => Err(fault(INVALID_CERTIFICATE, "HTTPS needs tls.certificateRefs")),
            "HTTPS" => references.iter().map(|it| certificate::resolve(input, checks, gateway, it)).collect(),
            _ => Ok(Vec::new()),
        };
        let refusal = Self::refusal(spec, &whole.listeners);
        let notice =
            wrong_kinds.or_else(|| certificates.iter().flatten().find_map(|key| certificate::expired(input, key)));
        let mut listener =
            Self { spec, kinds, refusal, notice, certificates, client_ca: None, serving: None, attached_routes: 0 };
        if let Some(validation) = whole.tls.frontend.of_port(spec.port).filter(|_| spec.protocol == "HTTPS") {
            let refusal = listener.read_client_ca(input, checks, gateway, validation).err();
            listener.refusal = listener.refusal.take().or(refusal);
        }
        listener
    }

    fn read_client_ca(
        &mut self,
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        gateway: &ObjectKey,
        validation: &ClientValidationSpec,
    ) -> Result<(), StatusFault> {
        if validation.mode.as_deref().is_some_and(|mode| mode != "AllowValidOnly") {
            return Err(fault(UNSUPPORTED_VALUE, "tls.frontend must have the mode AllowValidOnly"));
        }
        let references = (gateway, validation.ca_certificate_refs.as_slice());
        let (pem, unresolved) = certificate::authorities(input, checks, references, "InvalidCACertificateKind");
        let cause = unresolved.as_ref().map_or("caCertificateRefs is empty", |it| &it.message).to_owned();
        self.notice = unresolved.or(self.notice.take());
        if pem.is_empty() {
            return Err(fault("NoValidCACertificate", cause));
        }
        let piece = json!({ "listeners": { "l": { "port": 1, "tls": true, "client_ca": pem } } });
        checks.file(&piece).map_err(|problem| fault(UNSUPPORTED_VALUE, format!("tls.frontend: {problem}")))?;
        self.client_ca = Some(pem);
        Ok(())
    }

    fn refusal(spec: &ListenerSpec, all: &[ListenerSpec]) -> Option<StatusFault> {
        let on_port = || all.iter().filter(|other| other.port == spec.port && is_http(other));
        if !is_http(spec) {
            Some(fault("UnsupportedProtocol", format!("{:?} is not supported: use HTTP or HTTPS", spec.protocol)))
        } else if on_port().any(|other| other.protocol != spec.protocol) {
            Some(fault("ProtocolConflict", "another listener on this port has another protocol"))
        } else if on_port().filter(|other| other.hostname == spec.hostname).count() > 1 {
            Some(fault("HostnameConflict", "another listener has the same port and hostname"))
        } else if spec.port == 0 || !(spec.hostname.is_empty() || names::is_hostname(&spec.hostname)) {
            Some(fault(UNSUPPORTED_VALUE, "the port must be above 0, and the hostname a DNS name in lower case"))
        } else if spec.tls.mode.as_deref().is_some_and(|mode| mode != "Terminate") || !spec.tls.options.is_empty() {
            Some(fault(UNSUPPORTED_VALUE, "tls must have the mode Terminate, and no options"))
        } else {
            None
        }
    }

    /// Nodes choose a certificate by its names, so a Secret could replace that of another listener of the port. Only the
    /// Gateway's namespace may do that to another namespace.
    pub(super) fn taken_host(
        &self,
        input: &TranslationInput<'_>,
        gateway: &ObjectKey,
        all: &[Self],
    ) -> Option<StatusFault> {
        let on_port = || all.iter().filter(|other| other.spec.port == self.spec.port);
        let owner =
            |name: &str| names::covering(name).iter().find_map(|host| on_port().find(|it| it.spec.hostname == *host));
        let takes = |name: &str, other: &Self| {
            let hostname = &other.spec.hostname;
            let has_own =
                || other.certificates.iter().flatten().any(|key| certificate::names_of(input, key).contains(hostname));
            // A wildcard in a certificate stands for one label, and yields to an exact name.
            let is_below = hostname.split_once('.').is_some_and(|(_, domain)| name.strip_prefix("*.") == Some(domain));
            owner(name).is_some_and(|owner| owner.spec.hostname == *hostname) || (is_below && !has_own())
        };
        for secret in self.certificates.iter().flatten().filter(|secret| secret.namespace != gateway.namespace) {
            let is_foreign = |keys: &Vec<ObjectKey>| keys.iter().all(|key| key.namespace != secret.namespace);
            for other in on_port().filter(|other| other.certificates.as_ref().is_ok_and(is_foreign)) {
                if let Some(name) = certificate::names_of(input, secret).iter().find(|name| takes(name.as_str(), other))
                {
                    let message = format!(
                        "{secret}: its name {name:?} belongs to the listener {:?}: remove it from the certificate",
                        other.spec.name
                    );
                    return Some(fault(INVALID_CERTIFICATE, message));
                }
            }
        }
        None
    }

    /// Whether routes of this kind and namespace may attach.
    pub(crate) fn allows(&self, input: &TranslationInput<'_>, gateway: &ObjectKey, route: &ObjectKey) -> bool {
        let allowed = &self.spec.allowed_routes.namespaces;
        let namespace = || input.objects.content(&ObjectKey::new(KubeKind::Namespace, "", &route.namespace));
        self.kinds.contains(&route.kind)
            && match (allowed.from.as_deref().unwrap_or("Same"), &allowed.selector) {
                ("All", _) => true,
                ("Same", _) => route.namespace == gateway.namespace,
                ("Selector", Some(selector)) => {
                    matches!(namespace(), Some(ObjectContent::Namespace(labels)) if selector.selects(labels))
                }
                _ => false,
            }
    }

    pub(super) fn status(&self, ports: &[ServedPort<'_>], of_gateway: Option<&StatusFault>) -> (Value, ConditionList) {
        let unresolved = self.certificates.as_ref().err().or(self.notice.as_ref());
        let cause = self.refusal.as_ref().or(of_gateway).or(unresolved).filter(|_| self.serving.is_none());
        let conflict = self.refusal.clone().filter(|refusal| refusal.reason.ends_with("Conflict"));
        let mut conditions = ConditionList::default()
            .unless(ACCEPTED, self.refusal.as_ref())
            .unless(RESOLVED_REFS, unresolved)
            .with(CONFLICTED, conflict.is_some(), conflict.unwrap_or_else(|| fault("NoConflicts", "")))
            .unless(PROGRAMMED, cause.map(|cause| fault("Invalid", &cause.message)).as_ref());
        conditions.listeners.extend(self.serving.and_then(|at| ports.get(at)).map(|port| port.listener.clone()));
        let kinds =
            Vec::from_iter(self.kinds.iter().map(|kind| json!({ "group": GATEWAY_GROUP, "kind": kind.kind() })));
        (json!({ "name": self.spec.name, "supportedKinds": kinds, "attachedRoutes": self.attached_routes }), conditions)
    }
}

pub(super) fn is_http(spec: &ListenerSpec) -> bool {
    matches!(spec.protocol.as_str(), "HTTP" | "HTTPS")
}
