//! The ready pods of Services, from their EndpointSlices. They change often, so no translation depends on them.

use crate::{
    KubeKind, ObjectKey,
    spec::{field, items},
};
use machine::cap::ADDRESSES_PER_SET_MAX;
use resources::document::AddressReporter;
use serde_json::Value;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

/// The port of a Service whose pods are the servers of an upstream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendPods {
    /// The Service.
    pub service: ObjectKey,
    /// The port's name, which may be empty.
    pub(crate) port: String,
    /// Whether the Service's first family of addresses is IPv6.
    pub(crate) prefers_ipv6: bool,
    /// `None` if no addresses are reported.
    pub(crate) source: Option<Arc<AddressReporter>>,
}

/// The EndpointSlices of a Kubernetes cluster.
#[derive(Default)]
pub struct EndpointTable {
    /// By Service, and then by name.
    slices: BTreeMap<ObjectKey, BTreeMap<String, SliceEndpoints>>,
    /// The Service of each slice. Its label can change.
    services: BTreeMap<ObjectKey, ObjectKey>,
}

struct SliceEndpoints {
    /// The pods' TCP ports, by the name of the Service's port.
    ports: BTreeMap<String, u16>,
    /// Each with whether it is ready. The others are terminating, but still serve.
    addresses: Vec<(IpAddr, bool)>,
}

impl EndpointTable {
    /// Adds, replaces or removes a slice. Returns the Services whose pods may have changed.
    pub fn update(&mut self, slice: &Value, exists: bool) -> impl Iterator<Item = ObjectKey> + use<> {
        let text = |pointer: &str| field(slice, pointer).as_str().unwrap_or_default();
        let key = ObjectKey::new(KubeKind::EndpointSlice, text("/metadata/namespace"), text("/metadata/name"));
        let before = self.services.remove(&key);
        if let Some(service) = &before
            && let Some(slices) = self.slices.get_mut(service)
            && slices.remove(&key.name).is_some()
            && slices.is_empty()
        {
            self.slices.remove(service);
        }
        let label = text("/metadata/labels/kubernetes.io~1service-name");
        let service = exists.then(|| ObjectKey::new(KubeKind::Service, &key.namespace, label));
        if let Some(service) = &service {
            self.slices.entry(service.clone()).or_default().insert(key.name.clone(), SliceEndpoints::new(slice));
            self.services.insert(key, service.clone());
        }
        before.into_iter().chain(service)
    }

    /// One of a Service's pods that lies outside the permitted networks.
    #[must_use]
    pub fn refused(&self, pods: &BackendPods) -> Option<IpAddr> {
        let (source, slices) = (pods.source.as_ref()?, self.slices.get(&pods.service)?.values());
        slices.flat_map(|slice| &slice.addresses).map(|(address, _)| *address).find(|address| !source.allows(*address))
    }

    /// The addresses that get requests, within the permitted networks. As for kube-proxy, terminating pods count only
    /// while none is ready. A pod with two addresses counts once.
    #[must_use]
    pub fn addresses(&self, pods: &BackendPods) -> Vec<SocketAddr> {
        let Some(source) = &pods.source else { return Vec::new() };
        let mut by_rank: BTreeMap<[bool; 2], BTreeSet<SocketAddr>> = BTreeMap::new();
        for slice in self.slices.get(&pods.service).into_iter().flat_map(BTreeMap::values) {
            let Some(port) = slice.ports.get(&pods.port) else { continue };
            for (address, is_ready) in slice.addresses.iter().filter(|(address, _)| source.allows(*address)) {
                let rank = [*is_ready, address.is_ipv6() == pods.prefers_ipv6];
                by_rank.entry(rank).or_default().insert(SocketAddr::new(*address, *port));
            }
        }
        by_rank.pop_last().into_iter().flat_map(|(_, best)| best).take(ADDRESSES_PER_SET_MAX).collect()
    }
}

impl SliceEndpoints {
    fn new(slice: &Value) -> Self {
        let port = |port: &Value| {
            let number = u16::try_from(field(port, "/port").as_u64()?).ok().filter(|number| *number != 0)?;
            let is_tcp = field(port, "/protocol").as_str().is_none_or(|protocol| protocol == "TCP");
            is_tcp.then(|| (field(port, "/name").as_str().unwrap_or_default().to_owned(), number))
        };
        let address = |endpoint: &Value| {
            let holds = |name: &str| field(endpoint, "/conditions").get(name).and_then(Value::as_bool);
            let is_ready = holds("ready") != Some(false);
            let serves = is_ready || (holds("serving") != Some(false) && holds("terminating") == Some(true));
            serves.then_some((field(endpoint, "/addresses/0").as_str()?.parse().ok()?, is_ready))
        };
        Self {
            ports: items(slice, "/ports").iter().filter_map(port).collect(),
            addresses: items(slice, "/endpoints").iter().filter_map(address).collect(),
        }
    }
}
