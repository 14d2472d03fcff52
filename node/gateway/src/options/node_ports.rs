//! The ports of the cluster's nodes, to which a team's resources never connect. Those ports show the data of all teams,
//! or trust a peer for its address.

use arc_swap::ArcSwapOption;
use futures::future::join_all;
use machine::{Name, View, member::Member};
use parking_lot::Mutex;
use resolver::RemoteHost;
use resources::document::ListenerDocument;
use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::Arc,
    time::Duration,
};

/// How long a connection waits for the first lookup of the members' names. A lost member must not block it.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(500);

/// Where this node and the other members listen.
#[derive(Default)]
pub struct NodePorts {
    /// The addresses that the node's settings bind.
    bound: Mutex<Vec<SocketAddr>>,
    cluster: ArcSwapOption<ClusterPorts>,
}

struct ClusterPorts {
    view: Arc<View>,
    listeners: Arc<[(Name, ListenerDocument)]>,
    /// The address on which this node binds the listeners.
    listeners_bind: Option<IpAddr>,
}

/// The addresses at which one port belongs to a node.
#[derive(Debug, Default)]
pub struct NodeAddresses(Vec<IpAddr>);

impl NodePorts {
    /// Notes an address on which this node listens.
    pub fn add(&self, address: SocketAddr) {
        self.bound.lock().push(address);
    }

    /// Notes the current members and listeners.
    pub(crate) fn follow(
        &self,
        view: Arc<View>,
        listeners: Arc<[(Name, ListenerDocument)]>,
        listeners_bind: Option<IpAddr>,
    ) {
        self.cluster.store(Some(Arc::new(ClusterPorts { view, listeners, listeners_bind })));
    }

    /// The addresses at which a node has this port.
    pub async fn at(&self, port: u16) -> NodeAddresses {
        let mut found = Vec::from_iter(self.bound.lock().iter().filter(|it| it.port() == port).map(SocketAddr::ip));
        let mut hosts = Vec::new();
        if let Some(cluster) = self.cluster.load_full() {
            let is_listener = cluster.listeners.iter().any(|(_, listener)| listener.port == port);
            found.extend(cluster.listeners_bind.filter(|_| is_listener));
            // Members do not advertise their consoles and decision ports, which are usually those of this node.
            let is_common = is_listener || found.iter().any(|address| !address.is_loopback());
            let members = cluster.view.registry.members.values();
            hosts.extend(members.flat_map(|member| hosts_with(member, port, is_common)).map(RemoteHost::outside));
        }
        if !hosts.is_empty() {
            let _ = tokio::time::timeout(LOOKUP_TIMEOUT, join_all(hosts.iter().map(RemoteHost::resolve))).await;
        }
        found.extend(hosts.iter().flat_map(|host| host.addresses(port)).map(|address| address.ip()));
        NodeAddresses(found)
    }
}

impl std::fmt::Debug for NodePorts {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NodePorts").field("bound", &self.bound).finish_non_exhaustive()
    }
}

impl NodeAddresses {
    /// Checks an address of a team's server.
    ///
    /// # Errors
    /// If the port belongs to a node there. The text is for an operator.
    pub fn check(&self, address: IpAddr) -> Result<(), String> {
        // A connection to the unspecified address goes to loopback.
        let reached = match address.to_canonical() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => Ipv6Addr::LOCALHOST.into(),
            other => other,
        };
        match self.0.iter().any(|own| own.to_canonical() == reached || (own.is_unspecified() && is_local(reached))) {
            true => Err(format!("at {address}, this port belongs to a node of the cluster, which no team may reach")),
            false => Ok(()),
        }
    }
}

/// The hosts under which a member has a port. The hosts of its gateway addresses do not count, because a load balancer
/// there may also serve others.
fn hosts_with(member: &Member, port: u16, is_common: bool) -> impl Iterator<Item = &str> {
    let has_port = |address: &&String| address.rsplit_once(':').is_some_and(|(_, own)| own.parse() == Ok(port));
    let advertised = [&member.address, &member.gateway_address, &member.gateway_tls_address, &member.ops_address];
    let of_cluster = (is_common || advertised.iter().any(has_port)).then_some(&member.address);
    let addresses = of_cluster.into_iter().chain(Some(&member.ops_address).filter(has_port));
    addresses.filter_map(|address| Some(address.rsplit_once(':')?.0))
}

/// Whether an address belongs to this machine, or that cannot be found out. No packet is sent. With `ip_nonlocal_bind`,
/// any address can be bound, but only a local one has a route to itself.
fn is_local(address: IpAddr) -> bool {
    let routed = || UdpSocket::bind((address, 0)).and_then(|socket| socket.connect(socket.local_addr()?));
    let is_foreign =
        |kind| matches!(kind, ErrorKind::AddrNotAvailable | ErrorKind::NetworkUnreachable | ErrorKind::InvalidInput);
    address.is_loopback() || !routed().is_err_and(|error| is_foreign(error.kind()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_port_belongs_to_the_node_only_at_the_addresses_that_it_binds() {
        let ports = NodePorts::default();
        ["127.0.0.1:9400", "0.0.0.0:8080"].into_iter().for_each(|address| ports.add(address.parse().unwrap()));
        for (address, is_refused) in [
            ("127.0.0.1:9400", true),
            ("[::ffff:127.0.0.1]:9400", true),
            ("0.0.0.0:9400", true),
            ("127.0.0.2:9400", false),
            ("127.0.0.1:9401", false),
            ("127.0.0.2:8080", true),
        ] {
            let address: SocketAddr = address.parse().unwrap();
            assert_eq!(ports.at(address.port()).await.check(address.ip()).is_err(), is_refused, "{address}");
        }
    }
}
