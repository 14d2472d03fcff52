//! What a Gateway asks of its Service: labels, annotations and addresses.
//!
//! Any of them may be what keeps the Gateway internal. So a Gateway serves nothing unless it gets them all.

use crate::{
    GATEWAY_LABEL, GatewayPort, GatewayService, ObjectKey, TranslationInput, names, ports,
    spec::{GatewaySpec, ServiceSpec, field},
    status::{StatusFault, fault},
};
use ipnet::IpNet;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// The reason with which a Gateway is accepted, but serves nothing.
pub(super) const NOT_USABLE: &str = "AddressNotUsable";
/// Parts of the keys by which other implementations and clouds choose a Service's load balancer, without `-`.
const BALANCER_KEY_PARTS: [&str; 9] = [
    "loadbalancer",
    "service.beta.kubernetes.io/",
    "service.kubernetes.io/",
    "networking.istio.io/servicetype",
    "metallb.",
    "kubevip.io/",
    "lbipam.cilium.io/",
    "io.cilium/lbipam",
    "oci.oraclecloud.com/",
];

/// What Gateways may ask of their Services. The default is nothing.
#[derive(Clone, Debug, Default)]
pub struct ServicePermissions {
    /// The keys of `infrastructure.labels`. A final `*` matches any rest.
    pub labels: Vec<String>,
    /// The same for `infrastructure.annotations`.
    pub annotations: Vec<String>,
    /// The networks that `addresses` must lie in.
    pub addresses: Vec<IpNet>,
    /// Whether the Services are load balancers, which take one address.
    pub is_load_balancer: bool,
}

/// The addresses and ports that older Gateways have asked for.
pub(super) type TakenAddresses = BTreeSet<(IpAddr, u16)>;

impl GatewayService {
    /// Without ports and wishes.
    pub(super) fn new(gateway: &ObjectKey) -> Self {
        let label = names::start(&gateway.name, names::LABEL_BYTES_MAX).trim_end_matches(['.', '-']);
        let labels = [(GATEWAY_LABEL, label), ("quorate.dev/gateway-namespace", gateway.namespace.as_str())];
        Self {
            gateway: gateway.clone(),
            name: names::service(gateway),
            labels: labels.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            annotations: BTreeMap::new(),
            addresses: Vec::new(),
            ports: Vec::new(),
            is_frozen: false,
        }
    }

    /// Adds what the Gateway asks for.
    pub(super) fn grant(
        &mut self,
        input: &TranslationInput<'_>,
        spec: &GatewaySpec,
        taken: &mut TakenAddresses,
    ) -> Result<(), StatusFault> {
        let (allowed, wished) = (&input.settings.services, &spec.infrastructure);
        check_keys("labels", "allowedLabels", &wished.labels, &allowed.labels)?;
        check_keys("annotations", "allowedAnnotations", &wished.annotations, &allowed.annotations)?;
        self.labels.extend(wished.labels.clone());
        self.annotations.extend(wished.annotations.clone());
        if spec.addresses.iter().any(|address| address.kind.as_deref().is_some_and(|kind| kind != "IPAddress")) {
            return Err(fault("UnsupportedAddress", "spec.addresses must have the type IPAddress"));
        }
        for text in spec.addresses.iter().map(|address| &address.value).filter(|text| !text.is_empty()) {
            let address = text.parse().ok().filter(|it: &IpAddr| allowed.addresses.iter().any(|net| net.contains(it)));
            let message = format!("{text:?} is not in the chart's controller.service.allowedAddresses");
            self.addresses.push(address.ok_or_else(|| fault(NOT_USABLE, message))?);
        }
        if allowed.is_load_balancer && self.addresses.len() > 1 {
            return Err(fault(NOT_USABLE, "a load balancer takes one address: remove the others"));
        }
        let with_ports = |address: &IpAddr| Vec::from_iter(spec.listeners.iter().map(|it| (*address, it.port)));
        let wanted = Vec::from_iter(self.addresses.iter().flat_map(with_ports));
        if let Some((address, port)) = wanted.iter().find(|it| taken.contains(it)) {
            return Err(fault(NOT_USABLE, format!("an older Gateway has the port {port} of {address}")));
        }
        taken.extend(wanted);
        self.check_balancer(input)
    }

    /// A load balancer may ignore the address that it was asked for.
    fn check_balancer(&self, input: &TranslationInput<'_>) -> Result<(), StatusFault> {
        let (Some(present), [wanted]) = (self.present(input), self.addresses.as_slice()) else { return Ok(()) };
        let given = present.gateway_addresses.as_deref().unwrap_or_default();
        let is_wanted = |text: Option<&str>| text.and_then(|text| text.parse().ok()) == Some(*wanted);
        if is_wanted(Some(&present.load_balancer_ip)) && !given.iter().all(|it| is_wanted(field(it, "/value").as_str()))
        {
            return Err(fault(NOT_USABLE, format!("the load balancer has another address than {wanted}")));
        }
        Ok(())
    }

    pub(super) fn present<'a>(&self, input: &TranslationInput<'a>) -> Option<&'a ServiceSpec> {
        ports::existing(input).find(|(name, _)| *name == self.name).map(|(_, spec)| spec)
    }

    /// Whether an existing Service has everything of this one.
    pub(super) fn is_met_by(&self, present: &ServiceSpec) -> bool {
        let has_port = |own: &GatewayPort| {
            present.ports.iter().any(|it| (it.port, it.pod_port()) == (own.port, Some(own.pod_port)))
        };
        let has_all = |pointer: &str, own: &BTreeMap<String, String>| {
            own.iter().all(|(key, value)| field(&present.metadata, pointer).get(key).is_some_and(|it| it == value))
        };
        let asked = present.external_ips.iter().chain([&present.load_balancer_ip]);
        self.ports.iter().all(has_port)
            && has_all("/labels", &self.labels)
            && has_all("/annotations", &self.annotations)
            && BTreeSet::from_iter(asked.filter_map(|text| text.parse::<IpAddr>().ok()))
                .is_superset(&self.addresses.iter().copied().collect())
    }
}

/// Some implementations copy a Gateway's own annotations to its Service. One that is ignored could make the Gateway public.
pub(super) fn misplaced_annotation(spec: &GatewaySpec) -> Option<StatusFault> {
    let is_misplaced = |(key, value): &(&String, &serde_json::Value)| {
        let plain = key.to_ascii_lowercase().replace('-', "");
        BALANCER_KEY_PARTS.iter().any(|part| plain.contains(part))
            && spec.infrastructure.annotations.get(*key).map(String::as_str) != Some(value.as_str().unwrap_or_default())
    };
    let (key, _) = spec.annotations.iter().find(is_misplaced)?;
    let message = format!(
        "metadata.annotations has {key:?}, which may keep the Gateway internal but does not reach its Service: move it to \
         spec.infrastructure.annotations, or remove it"
    );
    Some(fault("InvalidParameters", message))
}

fn check_keys(
    field: &str,
    value: &str,
    wished: &BTreeMap<String, String>,
    allowed: &[String],
) -> Result<(), StatusFault> {
    let is_allowed = |key: &&String| {
        let matches = |it: &String| it.strip_suffix('*').map_or(it == *key, |start| key.starts_with(start));
        !key.starts_with("quorate.dev/") && allowed.iter().any(matches)
    };
    let Some(key) = wished.keys().find(|key| !is_allowed(key)) else { return Ok(()) };
    let message = format!(
        "infrastructure.{field} has {key:?}, which may keep the Gateway internal: add it to the chart's \
         controller.service.{value}, or remove it"
    );
    Err(fault("InvalidParameters", message))
}
