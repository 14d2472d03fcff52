//! Gives each port of a Gateway a port on the nodes' pods.
//!
//! INVARIANT: an assignment never moves, and its pod port goes to no other Gateway until an hour after the last Service
//! stopped leading to it. Otherwise a host with old forwarding rules would send one Gateway's requests to another.

use crate::{
    KubeKind, ObjectKey, TranslationInput,
    object::ObjectContent,
    spec::{ServicePortSpec, ServiceSpec},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// Seconds for which a released pod port stays with its Gateway.
const RESERVED_SECONDS: i64 = 60 * 60;
/// The cluster's maximum of listeners, less the one for unresolved backends.
pub(crate) const PORTS_MAX: usize = 255;

/// The Service that leads to a Gateway's listeners.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayService {
    /// The Gateway.
    pub gateway: ObjectKey,
    /// The Service's name, in the namespace of the nodes.
    pub name: String,
    /// The Service's labels.
    pub labels: BTreeMap<String, String>,
    /// The annotations that the Gateway asks for.
    pub annotations: BTreeMap<String, String>,
    /// The addresses that the Gateway asks for.
    pub addresses: Vec<IpAddr>,
    /// Never empty.
    pub ports: Vec<GatewayPort>,
    /// Whether the Gateway is refused. Its Service must then stay as it is, or absent.
    pub is_frozen: bool,
}

/// One port of a [`GatewayService`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayPort {
    /// The port's name in the Service: `http-80`.
    pub name: String,
    /// The port of the Gateway's listeners.
    pub port: u16,
    /// The Service's `targetPort`.
    pub pod_port: u16,
    /// The name of the listener in the resource file. The file lacks it while the Gateway is not accepted.
    pub listener: String,
}

/// The pod ports that are in use or were recently.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortLedger(BTreeMap<u16, PortAssignment>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct PortAssignment {
    service: String,
    port: u16,
    /// Seconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    released: Option<i64>,
}

/// The name of a Gateway's Service, and one of its ports.
pub(crate) type ServicePortId = (String, u16);

impl PortLedger {
    /// Adds the assignments that only the existing Services know.
    pub(crate) fn recover(&mut self, input: &TranslationInput<'_>) {
        for (pod_port, (service, port)) in forwarded(input) {
            self.0.entry(pod_port).or_insert(PortAssignment { service, port, released: None });
        }
    }

    /// The ports of a Service that are not released.
    pub(crate) fn ports_of(&self, service: &str) -> BTreeSet<u16> {
        self.0.values().filter(|it| it.service == service && it.released.is_none()).map(|it| it.port).collect()
    }

    /// Returns the pod ports of the `wanted` ports, and releases the rest. If there are too few, ports that are in use
    /// come first, and then the earlier ones of `wanted`.
    pub(crate) fn assign(
        &mut self,
        wanted: &[ServicePortId],
        input: &TranslationInput<'_>,
    ) -> BTreeMap<ServicePortId, u16> {
        let now = input.now.as_second();
        let forwarded: BTreeSet<u16> = forwarded(input).map(|(pod_port, _)| pod_port).collect();
        let has_expired =
            |it: &PortAssignment| it.released.is_some_and(|at| now.saturating_sub(at) >= RESERVED_SECONDS);
        self.0.retain(|pod_port, it| forwarded.contains(pod_port) || !has_expired(it));
        let (first, last) = (*input.settings.pod_ports.start(), *input.settings.pod_ports.end());
        let mut held: BTreeMap<ServicePortId, (bool, u16)> = BTreeMap::new();
        for (pod_port, it) in self.0.iter().filter(|(pod_port, _)| **pod_port != last) {
            let entry = (it.released.is_some(), *pod_port);
            held.entry((it.service.clone(), it.port)).and_modify(|best| *best = entry.min(*best)).or_insert(entry);
        }
        let mut wanted = Vec::from_iter(wanted);
        wanted.sort_by_key(|id| held.get(*id).is_none_or(|(is_released, _)| *is_released));
        let mut free = (first..last).filter(|pod_port| !self.0.contains_key(pod_port));
        let place = |id: &ServicePortId| Some((id.clone(), held.get(id).map(|it| it.1).or_else(|| free.next())?));
        let assigned: BTreeMap<ServicePortId, u16> = wanted.into_iter().filter_map(place).take(PORTS_MAX).collect();
        for (pod_port, it) in &mut self.0 {
            it.released = if forwarded.contains(pod_port) { None } else { it.released.or(Some(now)) };
        }
        for ((service, port), pod_port) in &assigned {
            self.0.insert(*pod_port, PortAssignment { service: service.clone(), port: *port, released: None });
        }
        assigned
    }
}

/// The existing Services of Gateways, by name.
pub(crate) fn existing<'a>(input: &TranslationInput<'a>) -> impl Iterator<Item = (&'a str, &'a ServiceSpec)> + use<'a> {
    let services = input.objects.in_namespace(KubeKind::Service, &input.settings.service_namespace);
    services.filter_map(|(key, content)| match content {
        ObjectContent::Service(Ok(spec)) if spec.gateway_addresses.is_some() => Some((key.name.as_str(), spec)),
        _ => None,
    })
}

/// The pod ports that those Services lead to.
fn forwarded<'a>(input: &TranslationInput<'a>) -> impl Iterator<Item = (u16, ServicePortId)> + use<'a> {
    existing(input).flat_map(|(name, spec)| {
        spec.ports.iter().filter_map(move |it: &ServicePortSpec| Some((it.pod_port()?, (name.to_owned(), it.port))))
    })
}
