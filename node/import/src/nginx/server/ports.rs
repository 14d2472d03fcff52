//! Decides which of nginx's ports become listeners: those with a server that the most public ports lack. A listener
//! has a port but no address, so servers that only an address kept apart are reported.

use super::{ListenAddress, NginxListener, NginxServer};
use crate::{
    draft::Draft,
    nginx::{reach_of, remark},
    remark::RemarkKind,
};
use resources::document::LISTENERS_MAX;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

/// The ports that a node has unless its settings say otherwise.
const PORTS_OF_NODES: [u16; 4] = [7400, 8080, 8443, 9400];
/// What is added to such a port.
const PORT_SHIFT: u16 = 10_000;

/// Addresses of nginx whose routes are served together.
pub(super) struct PortGroup {
    /// `None` for the ports of the node's settings.
    pub listener: Option<String>,
    pub addresses: BTreeMap<ListenAddress, NginxListener>,
}

/// Adds the listeners to the draft. The ports of the node's settings come first.
pub(super) fn divide(
    draft: &mut Draft,
    servers: &[NginxServer<'_>],
    mut addresses: BTreeMap<ListenAddress, NginxListener>,
) -> Vec<PortGroup> {
    let mains = main_addresses(&addresses);
    let public: BTreeSet<usize> = mains.iter().flat_map(|(_, main)| main.servers.iter().copied()).collect();
    let main_ports: Vec<u16> = mains.iter().map(|(address, _)| address.port).collect();
    let is_apart = |index: &usize| !public.contains(index) && servers.get(*index).is_some_and(|one| !one.is_local);
    let mut by_port: BTreeMap<u16, BTreeMap<ListenAddress, NginxListener>> = BTreeMap::new();
    for (address, listener) in std::mem::take(&mut addresses) {
        let is_other = address.is_other_port && !main_ports.contains(&address.port);
        let group = if is_other { by_port.entry(address.port).or_default() } else { &mut addresses };
        group.insert(address, listener);
    }
    let mut taken: BTreeSet<u16> = by_port.keys().copied().collect();
    let mut groups = Vec::new();
    for (port, own) in by_port {
        let reachable = own.iter().filter(|(address, _)| !address.is_local);
        let first = reachable.flat_map(|(_, one)| &one.servers).find(|index| is_apart(index));
        let has_tls = own.values().any(|one| one.is_tls);
        let fits = port > 0 && groups.len() < LISTENERS_MAX && own.values().all(|one| one.is_tls == has_tls);
        match first.and_then(|index| servers.get(*index)).filter(|_| fits) {
            Some(server) => {
                let name = put_listener(draft, server, (port, has_tls), &mut taken);
                groups.push(PortGroup { listener: Some(name), addresses: own });
            }
            None => addresses.extend(own),
        }
    }
    groups.insert(0, PortGroup { listener: None, addresses });
    let mut exposed = BTreeSet::new();
    for group in &groups {
        let on_all = group.addresses.iter().filter(|(address, _)| group.listener.is_some() && address.host.is_empty());
        let kept: BTreeSet<&usize> = on_all.flat_map(|(_, one)| &one.servers).collect();
        let all = group.addresses.values().flat_map(|one| &one.servers);
        exposed.extend(
            all.filter(|index| is_apart(index) && !kept.contains(index))
                .map(|index| (*index, group.listener.is_some())),
        );
    }
    for (server, has_listener) in exposed.into_iter().filter_map(|(index, has)| Some((servers.get(index)?, has))) {
        let message = format!(
            "server {}: it listened on a separate port or address, but routes are served on all gateway {}: if \
             it was private, protect or delete its routes",
            server.label,
            if has_listener { "addresses" } else { "ports" }
        );
        draft.report(
            remark(RemarkKind::Exposed, server.directive, message),
            reach_of(server.directive, server.directive),
        );
    }
    groups
}

fn put_listener(
    draft: &mut Draft,
    server: &NginxServer<'_>,
    (port, has_tls): (u16, bool),
    taken: &mut BTreeSet<u16>,
) -> String {
    let shifted = || (port.saturating_add(PORT_SHIFT)..=u16::MAX).find(|other| taken.insert(*other));
    let own = PORTS_OF_NODES.contains(&port).then(shifted).flatten().unwrap_or(port);
    let mut message = format!("port {port} becomes a listener that every node opens: let only its clients reach it");
    if own != port {
        message += &format!("; it has the port {own}, because nodes use {port} by default");
    }
    if has_tls {
        message += "; name it in the `listeners` of its certificates (docs/listeners.md)";
    }
    draft.put_listener(&format!("port-{port}"), own, has_tls, remark(RemarkKind::Changed, server.directive, message))
}

/// The most public address without TLS and the one with TLS, as far as they exist.
fn main_addresses(addresses: &BTreeMap<ListenAddress, NginxListener>) -> Vec<(&ListenAddress, &NginxListener)> {
    // A listener on all addresses is the most public one, and one on a private address the least.
    let privacy = |address: &ListenAddress| match address.host.trim_matches(['[', ']']).parse() {
        Ok(IpAddr::V4(ip)) if ip.is_private() || ip.is_loopback() => 2,
        Ok(IpAddr::V6(ip)) if ip.is_unique_local() || ip.is_loopback() => 2,
        _ => u8::from(!address.host.is_empty()),
    };
    let has_public = addresses.keys().any(|address| !address.is_local && privacy(address) < 2);
    let reachable = || addresses.iter().filter(|(address, _)| !has_public || privacy(address) < 2);
    let has_web_port = reachable().any(|(address, _)| !address.is_local && !address.is_other_port);
    let candidates = || reachable().filter(|(address, _)| !has_web_port || !address.is_other_port);
    let least = candidates().map(|(address, _)| privacy(address)).min();
    let main =
        |is_tls| candidates().find(|(address, listener)| listener.is_tls == is_tls && Some(privacy(address)) == least);
    [false, true].into_iter().filter_map(main).collect()
}
