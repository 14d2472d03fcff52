//! GatewayClasses and Gateways. All listeners of a Gateway that share a port become one listener of Quorate.

use crate::{
    GATEWAY_LABEL, GatewayPort, GatewayService, GatewayTranslation, KubeKind, ObjectKey, TranslationInput,
    certificate::{self, INVALID_CERTIFICATE},
    check::PlannerChecks,
    names,
    object::{GATEWAY_GROUP, KubeObject, ObjectContent},
    ports::{self, PORTS_MAX, ServicePortId},
    spec::{GatewaySpec, ListenerSpec},
    status::{
        ACCEPTED, CONFLICTED, ConditionList, PROGRAMMED, RESOLVED_REFS, StatusDraft, StatusFault, UNSUPPORTED_VALUE,
        fault,
    },
};
use serde_json::{Value, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The standard's maximum of listeners in a Gateway.
const LISTENERS_MAX: usize = 64;
const ROUTE_KINDS: [KubeKind; 2] = [KubeKind::HttpRoute, KubeKind::GrpcRoute];

/// The Gateways of this controller.
pub(crate) struct GatewaySet<'a> {
    pub gateways: BTreeMap<&'a ObjectKey, GatewayState<'a>>,
    pub ports: Vec<ServedPort<'a>>,
}

pub(crate) struct GatewayState<'a> {
    object: &'a Arc<KubeObject>,
    /// Why the whole Gateway is not accepted.
    pub refusal: Option<StatusFault>,
    /// The settings that have no effect.
    unused: Vec<&'static str>,
    pub listeners: Vec<GatewayListener<'a>>,
    addresses: Vec<Value>,
    /// Whether its Service exists with the right ports.
    is_reachable: bool,
}

pub(crate) struct GatewayListener<'a> {
    pub spec: &'a ListenerSpec,
    pub kinds: Vec<KubeKind>,
    /// Why it is not accepted.
    refusal: Option<StatusFault>,
    /// An unresolved reference with which it can still serve routes.
    notice: Option<StatusFault>,
    certificates: Result<Vec<ObjectKey>, StatusFault>,
    /// The index of its port in [`GatewaySet::ports`], if it serves routes.
    pub serving: Option<usize>,
    pub attached_routes: usize,
}

/// A port of a Gateway that nodes listen for.
pub(crate) struct ServedPort<'a> {
    pub gateway: &'a ObjectKey,
    pub listener: String,
    pub port: u16,
    pub is_tls: bool,
    /// The hostnames of its listeners. An invalid listener keeps its hostname from the others too.
    pub hostnames: BTreeSet<&'a str>,
}

/// Checks the Gateways, and writes their listeners, certificates and Services.
pub(crate) fn read<'a>(
    input: &TranslationInput<'a>,
    checks: &mut PlannerChecks,
    out: &mut GatewayTranslation,
) -> GatewaySet<'a> {
    let classes = read_classes(input, out);
    out.ports.recover(input);
    let (mut states, mut wanted) = (Vec::new(), Vec::new());
    for (key, object) in input.objects.by_age(&[KubeKind::Gateway]) {
        let ObjectContent::Gateway { class, spec } = &object.content else { continue };
        let Some(of_class) = classes.get(class.as_str()) else { continue };
        let spec = spec.as_ref().map_err(|problem| fault("Invalid", problem));
        let rejection = input.rejection(key).map(|message| fault("Invalid", message));
        let refusal = of_class.clone().or(rejection).or_else(|| spec.clone().map_or_else(Some, refusal));
        let all = spec.as_ref().map(|spec| spec.listeners.as_slice()).unwrap_or_default();
        let listeners = all.iter().take(LISTENERS_MAX).map(|one| GatewayListener::new(input, checks, key, one, all));
        let (mut listeners, unused) = (Vec::from_iter(listeners), spec.map(unused).unwrap_or_default());
        let taken = Vec::from_iter(listeners.iter().map(|listener| listener.taken_host(input, key, &listeners)));
        for (listener, taken) in listeners.iter_mut().zip(taken) {
            if let Some(taken) = taken {
                listener.certificates = Err(taken);
            }
        }
        let service = names::service(key);
        let accepted = listeners.iter().filter(|listener| refusal.is_none() && listener.refusal.is_none());
        let own: BTreeSet<u16> = accepted.map(|listener| listener.spec.port).collect();
        // A Gateway that is briefly invalid keeps its Service, and with it its address.
        let own = if own.is_empty() { out.ports.ports_of(&service) } else { own };
        wanted.extend(own.into_iter().map(|port| (service.clone(), port)));
        states.push((
            key,
            GatewayState { object, refusal, unused, listeners, addresses: Vec::new(), is_reachable: false },
        ));
    }
    let assigned = out.ports.assign(&wanted, input);
    let mut set = GatewaySet { gateways: BTreeMap::new(), ports: Vec::new() };
    let mut certificates: BTreeMap<ObjectKey, BTreeSet<String>> = BTreeMap::new();
    for (key, mut state) in states {
        let service = state.open(key, &assigned, &mut set.ports, out);
        state.find_addresses(input, &service);
        out.services.extend((!service.ports.is_empty()).then_some(service));
        for listener in &state.listeners {
            let Some(port) = listener.serving.and_then(|at| set.ports.get(at)) else { continue };
            for secret in listener.certificates.iter().flatten() {
                certificates.entry(secret.clone()).or_default().insert(port.listener.clone());
            }
        }
        set.gateways.insert(key, state);
    }
    certificates.iter().for_each(|(secret, listeners)| certificate::write(input, secret, listeners, out));
    set
}

/// The classes of this controller, each with the reason why it is not accepted.
fn read_classes<'a>(
    input: &TranslationInput<'a>,
    out: &mut GatewayTranslation,
) -> BTreeMap<&'a str, Option<StatusFault>> {
    let mut classes = BTreeMap::new();
    for (key, object) in input.objects.by_age(&[KubeKind::GatewayClass]) {
        let ObjectContent::Class(spec) = &object.content else { continue };
        if spec.controller_name == input.settings.controller_name {
            let refusal =
                spec.parameters_ref.map(|_| fault("InvalidParameters", format!("{key} must have no parametersRef")));
            out.report(key, object, StatusDraft::Class(ConditionList::default().unless(ACCEPTED, refusal.as_ref())));
            classes.insert(key.name.as_str(), refusal);
        }
    }
    classes
}

fn refusal(spec: &GatewaySpec) -> Option<StatusFault> {
    if spec.infrastructure.contains_key("parametersRef") {
        Some(fault("InvalidParameters", "a Gateway takes no parameters: remove infrastructure.parametersRef"))
    } else if !spec.addresses.is_empty() {
        Some(fault("UnsupportedAddress", "a Gateway has the address of its Service: remove spec.addresses"))
    } else if !spec.tls.is_empty() {
        Some(fault(
            "Invalid",
            "spec.tls is not supported: set gateway_tls.client_ca on the nodes, and use a RouteGuard",
        ))
    } else if spec.listeners.len() > LISTENERS_MAX {
        Some(fault("Invalid", format!("too many listeners (maximum {LISTENERS_MAX})")))
    } else {
        None
    }
}

fn unused(spec: &GatewaySpec) -> Vec<&'static str> {
    let is_set = |value: &Option<String>| value.as_deref().is_some_and(|value| value != "None");
    let settings = [
        ("infrastructure", !spec.infrastructure.is_empty()),
        ("allowedListeners", is_set(&spec.allowed_listeners.namespaces.from)),
        ("defaultScope", is_set(&spec.default_scope)),
    ];
    settings.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
}

impl<'a> GatewayListener<'a> {
    fn new(
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        gateway: &ObjectKey,
        spec: &'a ListenerSpec,
        all: &[ListenerSpec],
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
        let refusal = Self::refusal(spec, all);
        let notice =
            wrong_kinds.or_else(|| certificates.iter().flatten().find_map(|key| certificate::expired(input, key)));
        Self { spec, kinds, refusal, notice, certificates, serving: None, attached_routes: 0 }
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
    fn taken_host(&self, input: &TranslationInput<'_>, gateway: &ObjectKey, all: &[Self]) -> Option<StatusFault> {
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

    fn status(&self, ports: &[ServedPort<'_>], of_gateway: Option<&StatusFault>) -> (Value, ConditionList) {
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

fn is_http(spec: &ListenerSpec) -> bool {
    matches!(spec.protocol.as_str(), "HTTP" | "HTTPS")
}

impl<'a> GatewayState<'a> {
    /// Writes a listener for each port that has a pod port, and returns the Service that leads to them.
    fn open(
        &mut self,
        key: &'a ObjectKey,
        assigned: &BTreeMap<ServicePortId, u16>,
        ports: &mut Vec<ServedPort<'a>>,
        out: &mut GatewayTranslation,
    ) -> GatewayService {
        let label = names::start(&key.name, names::LABEL_BYTES_MAX).trim_end_matches(['.', '-']);
        let labels = [(GATEWAY_LABEL, label), ("quorate.dev/gateway-namespace", key.namespace.as_str())];
        let labels = labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        let mut service = GatewayService { gateway: key.clone(), name: names::service(key), labels, ports: Vec::new() };
        for (&(_, port), &pod_port) in assigned.range((service.name.clone(), 0)..=(service.name.clone(), u16::MAX)) {
            let own = self.listeners.iter().map(|listener| listener.spec).filter(|spec| spec.port == port);
            let is_tls = own.clone().any(|spec| spec.protocol == "HTTPS");
            let hostnames = own.filter(|spec| is_http(spec)).map(|spec| spec.hostname.as_str());
            let hostnames = hostnames.filter(|name| name.is_empty() || names::is_hostname(name)).collect();
            let (listener, scheme) =
                (format!("{}+{port}", names::resource(key)), if is_tls { "https" } else { "http" });
            let name = format!("{scheme}-{port}");
            service.ports.push(GatewayPort { name, port, pod_port, listener: listener.clone() });
            let is_accepted = |it: &GatewayListener<'_>| it.spec.port == port && it.refusal.is_none();
            if self.refusal.is_none() && self.listeners.iter().any(is_accepted) {
                for one in self.listeners.iter_mut().filter(|it| is_accepted(it)) {
                    one.serving = (one.certificates.is_ok() && !one.kinds.is_empty()).then_some(ports.len());
                }
                out.put("listeners", listener.clone(), &json!({ "port": pod_port, "tls": is_tls }), key);
                ports.push(ServedPort { gateway: key, listener, port, is_tls, hostnames });
            }
        }
        for listener in self.listeners.iter_mut().filter(|it| it.refusal.is_none() && self.refusal.is_none()) {
            if service.ports.iter().all(|it| it.port != listener.spec.port) {
                let message = format!("no pod port is free: all Gateways together may have {PORTS_MAX} ports");
                listener.refusal = Some(fault("PortUnavailable", message));
            }
        }
        service
    }

    fn find_addresses(&mut self, input: &TranslationInput<'_>, service: &GatewayService) {
        if let Some((_, spec)) = ports::existing(input).find(|(name, _)| *name == service.name) {
            let has = |own: &GatewayPort| {
                spec.ports.iter().any(|it| (it.port, it.pod_port()) == (own.port, Some(own.pod_port)))
            };
            self.addresses = spec.gateway_addresses.clone().unwrap_or_default();
            self.is_reachable = !self.addresses.is_empty() && service.ports.iter().all(has);
        }
    }

    fn status(self, ports: &[ServedPort<'_>]) -> StatusDraft {
        let invalid = self.listeners.iter().filter(|it| it.serving.is_none()).map(|it| it.spec.name.as_str());
        let invalid = Vec::from_iter(invalid);
        let not_valid = fault("ListenersNotValid", format!("these listeners are not valid: {}", invalid.join(", ")));
        let has_accepted = self.listeners.iter().any(|listener| listener.refusal.is_none());
        let (is_accepted, why) = match &self.refusal {
            Some(refusal) => (false, refusal.clone()),
            None if !has_accepted || !invalid.is_empty() => (has_accepted, not_valid),
            None if self.unused.is_empty() => (true, fault(ACCEPTED, "")),
            None => (true, fault(ACCEPTED, format!("not supported, and without effect: {}", self.unused.join(", ")))),
        };
        let open = self.listeners.iter().filter_map(|it| ports.get(it.serving?)).map(|port| port.listener.clone());
        let open = Vec::from_iter(open);
        let pending = match (open.is_empty(), self.is_reachable) {
            (true, _) => Some(fault("Invalid", &why.message)),
            (false, false) => Some(fault("AddressNotAssigned", "the Gateway's Service has no address yet")),
            (false, true) => None,
        };
        let mut conditions =
            ConditionList::default().with(ACCEPTED, is_accepted, why).unless(PROGRAMMED, pending.as_ref());
        conditions.listeners = open;
        let listeners = self.listeners.iter().map(|listener| listener.status(ports, self.refusal.as_ref())).collect();
        StatusDraft::Gateway { conditions, addresses: self.addresses, listeners }
    }
}

impl<'a> GatewaySet<'a> {
    fn listener(&self, gateway: &ObjectKey, listener: usize) -> Option<&GatewayListener<'a>> {
        self.gateways.get(gateway)?.listeners.get(listener)
    }

    /// The port on which a listener serves routes, with its index.
    pub(crate) fn port_of(&self, gateway: &ObjectKey, listener: usize) -> Option<(usize, &ServedPort<'a>)> {
        let at = self.listener(gateway, listener)?.serving?;
        Some((at, self.ports.get(at)?))
    }

    /// Whether a listener is the most specific one of its port for a host.
    pub(crate) fn is_host_of(&self, gateway: &ObjectKey, listener: usize, host: &str) -> bool {
        let Some((_, port)) = self.port_of(gateway, listener) else { return false };
        let owner = names::covering(host).into_iter().find(|wide| port.hostnames.contains(wide.as_str()));
        owner.as_ref() == self.listener(gateway, listener).map(|listener| &listener.spec.hostname)
    }

    /// Writes the statuses, once the routes are attached.
    pub(crate) fn report(self, out: &mut GatewayTranslation) {
        for (key, state) in self.gateways {
            let object = state.object;
            out.report(key, object, state.status(&self.ports));
        }
    }
}
