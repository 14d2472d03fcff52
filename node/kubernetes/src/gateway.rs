//! GatewayClasses and Gateways. All listeners of a Gateway that share a port become one listener of Quorate.

mod listener;
mod service;

pub use service::ServicePermissions;

use crate::{
    GatewayPort, GatewayService, GatewayTranslation, KubeKind, ObjectKey, TranslationInput,
    certificate::{self, BackendIdentity},
    check::PlannerChecks,
    names,
    object::{KubeObject, ObjectContent},
    ports::{PORTS_MAX, ServicePortId},
    spec::GatewaySpec,
    status::{ACCEPTED, ConditionList, PROGRAMMED, RESOLVED_REFS, StatusDraft, StatusFault, fault},
};
use listener::{GatewayListener, is_http};
use serde_json::{Value, json};
use service::{NOT_USABLE, TakenAddresses, misplaced_annotation};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The standard's maximum of listeners in a Gateway.
const LISTENERS_MAX: usize = 64;

/// The Gateways of this controller.
pub(crate) struct GatewaySet<'a> {
    pub gateways: BTreeMap<&'a ObjectKey, GatewayState<'a>>,
    pub ports: Vec<ServedPort<'a>>,
}

pub(crate) struct GatewayState<'a> {
    object: &'a Arc<KubeObject>,
    /// Why the whole Gateway serves nothing.
    pub refusal: Option<StatusFault>,
    /// The settings that have no effect.
    unused: Vec<&'static str>,
    pub listeners: Vec<GatewayListener<'a>>,
    /// What it presents to TLS backends.
    pub identity: Option<Result<BackendIdentity, StatusFault>>,
    addresses: Vec<Value>,
    /// Whether its Service exists as it should.
    is_reachable: bool,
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
    let (mut states, mut wanted, mut taken) = (Vec::new(), Vec::new(), TakenAddresses::new());
    for (key, object) in input.objects.by_age(&[KubeKind::Gateway]) {
        let ObjectContent::Gateway { class, spec } = &object.content else { continue };
        let Some(of_class) = classes.get(class.as_str()) else { continue };
        out.classes.insert(class.clone(), true);
        let (mut state, mut service) = (GatewayState::new(object), GatewayService::new(key));
        let granted = spec.as_ref().map_err(|problem| fault("Invalid", problem)).and_then(|spec| {
            state.read(input, checks, key, spec);
            let refusal = refusal(spec).or_else(|| misplaced_annotation(spec));
            refusal.map_or_else(|| service.grant(input, spec, &mut taken), Err)
        });
        let rejection = input.rejection(key).map(|message| fault("Invalid", message));
        state.refusal = of_class.clone().or(rejection).or(granted.err());
        service.is_frozen = state.refusal.is_some();
        let accepted = state.listeners.iter().filter(|listener| !service.is_frozen && listener.refusal.is_none());
        let own: BTreeSet<u16> = accepted.map(|listener| listener.spec.port).collect();
        // A Gateway that is briefly invalid keeps its Service, and with it its address.
        let own = if own.is_empty() { out.ports.ports_of(&service.name) } else { own };
        wanted.extend(own.into_iter().map(|port| (service.name.clone(), port)));
        states.push((key, state, service));
    }
    let assigned = out.ports.assign(&wanted, input);
    let mut set = GatewaySet { gateways: BTreeMap::new(), ports: Vec::new() };
    let mut certificates: BTreeMap<ObjectKey, BTreeSet<String>> = BTreeMap::new();
    for (key, mut state, mut service) in states {
        state.open((key, &mut service), &assigned, &mut set.ports, out);
        if let Some(present) = service.present(input) {
            state.addresses = present.gateway_addresses.clone().unwrap_or_default();
            state.is_reachable = !state.addresses.is_empty() && service.is_met_by(present);
        }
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
            out.classes.insert(key.name.clone(), false);
            classes.insert(key.name.as_str(), refusal);
        }
    }
    classes
}

fn refusal(spec: &GatewaySpec) -> Option<StatusFault> {
    if spec.infrastructure.parameters_ref.is_some() {
        Some(fault("InvalidParameters", "a Gateway takes no parameters: remove infrastructure.parametersRef"))
    } else if spec.listeners.len() > LISTENERS_MAX {
        Some(fault("Invalid", format!("too many listeners (maximum {LISTENERS_MAX})")))
    } else {
        None
    }
}

fn unused(spec: &GatewaySpec) -> Vec<&'static str> {
    let is_set = |value: &Option<String>| value.as_deref().is_some_and(|value| value != "None");
    let settings = [
        ("allowedListeners", is_set(&spec.allowed_listeners.namespaces.from)),
        ("defaultScope", is_set(&spec.default_scope)),
    ];
    settings.into_iter().filter_map(|(name, is_set)| is_set.then_some(name)).collect()
}

impl<'a> GatewayState<'a> {
    fn new(object: &'a Arc<KubeObject>) -> Self {
        let (unused, listeners, addresses) = (Vec::new(), Vec::new(), Vec::new());
        Self { object, refusal: None, unused, listeners, identity: None, addresses, is_reachable: false }
    }

    fn read(
        &mut self,
        input: &TranslationInput<'_>,
        checks: &mut PlannerChecks,
        key: &ObjectKey,
        spec: &'a GatewaySpec,
    ) {
        let listeners = spec.listeners.iter().take(LISTENERS_MAX);
        self.listeners = listeners.map(|one| GatewayListener::new(input, checks, key, one, spec)).collect();
        let taken = Vec::from_iter(self.listeners.iter().map(|one| one.taken_host(input, key, &self.listeners)));
        for (listener, taken) in self.listeners.iter_mut().zip(taken) {
            if let Some(taken) = taken {
                listener.certificates = Err(taken);
            }
        }
        self.unused = unused(spec);
        let reference = spec.tls.backend.client_certificate_ref.as_ref();
        self.identity = reference.map(|reference| certificate::identity(input, checks, key, reference));
    }

    /// Writes a listener for each port that has a pod port, and gives the Service the ports that lead to them.
    fn open(
        &mut self,
        (key, service): (&'a ObjectKey, &mut GatewayService),
        assigned: &BTreeMap<ServicePortId, u16>,
        ports: &mut Vec<ServedPort<'a>>,
        out: &mut GatewayTranslation,
    ) {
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
                let served = ServedPort { gateway: key, listener, port, is_tls, hostnames };
                out.put("listeners", served.listener.clone(), &self.resource(&served, pod_port), key);
                ports.push(served);
            }
        }
        for listener in self.listeners.iter_mut().filter(|it| it.refusal.is_none() && self.refusal.is_none()) {
            if service.ports.iter().all(|it| it.port != listener.spec.port) {
                let message = format!("no pod port is free: all Gateways together may have {PORTS_MAX} ports");
                listener.refusal = Some(fault("PortUnavailable", message));
            }
        }
    }

    /// The listener of Quorate for a port.
    fn resource(&self, served: &ServedPort<'_>, pod_port: u16) -> Value {
        let own = || self.listeners.iter().filter(|listener| listener.spec.port == served.port);
        let certificates = |host: &&str| {
            let of_host = own().filter(|it| it.spec.hostname == *host && it.serving.is_some());
            let secrets = of_host.flat_map(|it| it.certificates.iter().flatten()).map(names::resource);
            (if host.is_empty() { "*" } else { host }.to_owned(), json!(BTreeSet::from_iter(secrets)))
        };
        let has_hosts = served.is_tls && served.hostnames.len() > 1;
        let fields = [
            Some(("port", json!(pod_port))),
            Some(("tls", json!(served.is_tls))),
            own().find_map(|listener| listener.client_ca.as_ref()).map(|pem| ("client_ca", json!(pem))),
            has_hosts.then(|| ("hosts", served.hostnames.iter().map(certificates).collect())),
        ];
        fields.into_iter().flatten().collect()
    }

    fn status(self, ports: &[ServedPort<'_>]) -> StatusDraft {
        let invalid = self.listeners.iter().filter(|it| it.serving.is_none()).map(|it| it.spec.name.as_str());
        let invalid = Vec::from_iter(invalid);
        let not_valid = fault("ListenersNotValid", format!("these listeners are not valid: {}", invalid.join(", ")));
        let has_accepted = self.listeners.iter().any(|listener| listener.refusal.is_none());
        let (is_accepted, why) = match &self.refusal {
            Some(refusal) if refusal.reason == NOT_USABLE => (true, fault(ACCEPTED, "")),
            Some(refusal) => (false, refusal.clone()),
            None if !has_accepted || !invalid.is_empty() => (has_accepted, not_valid),
            None if self.unused.is_empty() => (true, fault(ACCEPTED, "")),
            None => (true, fault(ACCEPTED, format!("not supported, and without effect: {}", self.unused.join(", ")))),
        };
        let open = self.listeners.iter().filter_map(|it| ports.get(it.serving?)).map(|port| port.listener.clone());
        let open = Vec::from_iter(open);
        let pending = match (open.is_empty(), self.is_reachable) {
            (true, _) => {
                let unusable = self.refusal.clone().filter(|refusal| refusal.reason == NOT_USABLE);
                unusable.or_else(|| Some(fault("Invalid", &why.message)))
            }
            (false, false) => {
                Some(fault("AddressNotAssigned", "the Gateway's Service has no address yet, or is not up to date"))
            }
            (false, true) => None,
        };
        let mut conditions =
            ConditionList::default().with(ACCEPTED, is_accepted, why).unless(PROGRAMMED, pending.as_ref());
        if let Some(identity) = &self.identity {
            conditions = conditions.unless(RESOLVED_REFS, identity.as_ref().err());
        }
        conditions.listeners = open;
        conditions.notes_annotations = true;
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
