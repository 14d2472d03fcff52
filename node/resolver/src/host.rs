//! Opens a TCP connection to one of a host's addresses. An unresponsive address does not delay the others (RFC 8305,
//! "Happy Eyeballs"), and is tried last for the next 30 s. If no address accepts, the name is looked up again.

use crate::{FollowedName, NameKind};
use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{net::TcpStream, time::timeout};

/// How long to wait for one address before also trying the next (RFC 8305, section 8).
const NEXT_ADDRESS_DELAY: Duration = Duration::from_millis(250);
/// How long an unresponsive address is tried last. After that, one connection probes it, and is delayed by
/// [`NEXT_ADDRESS_DELAY`] if it is still down.
const AVOIDED_FOR: Duration = Duration::from_secs(30);
/// Maximum addresses that one connection tries, and that a name remembers as unresponsive.
const ADDRESSES_MAX: usize = 16;
/// Maximum names that [`RemoteHost::outside`] and [`RemoteHost::node`] keep. The one that was used least recently is dropped.
const KEPT_MAX: usize = 1024;

static KEPT: Mutex<BTreeMap<(NameKind, String), (FollowedName, Instant)>> = Mutex::new(BTreeMap::new());

/// A host to connect to, by name or by address.
pub struct RemoteHost(HostIdentity);

enum HostIdentity {
    /// With the names through which the address may have been discovered.
    Address(IpAddr, Option<Arc<[FollowedName]>>),
    Name(FollowedName),
}

/// What the connections to a name have shown.
#[derive(Default)]
pub(crate) struct AttemptHistory {
    connections: usize,
    /// Addresses that did not respond while another one did, and when.
    silent: Vec<(SocketAddr, Instant)>,
}

/// Connects to another node at `host:port`. The caller bounds the time.
///
/// # Errors
/// The name does not resolve, or no address accepts the connection.
pub async fn connect(address: &str) -> io::Result<TcpStream> {
    if let Ok(address) = address.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let invalid = || io::Error::new(io::ErrorKind::InvalidInput, "invalid address: write host:port");
    let (host, port) = parts.ok_or_else(invalid)?;
    let host = RemoteHost::node(host);
    host.resolve().await?;
    host.connect(port, |_| true).await
}

impl RemoteHost {
    /// The host of a target. `servers` are asked before the system's name servers. If the host is an address,
    /// `discovered_by` are looked up again when it does not accept connections.
    #[must_use]
    pub fn target(host: &str, servers: &[SocketAddr], discovered_by: Option<Arc<[FollowedName]>>) -> Self {
        Self(match host.parse() {
            Ok(address) => HostIdentity::Address(address, discovered_by),
            Err(_) => HostIdentity::Name(FollowedName::new(NameKind::Host, host, servers)),
        })
    }

    /// An outside server. Its addresses are kept after this value is dropped.
    #[must_use]
    pub fn outside(host: &str) -> Self {
        Self::kept(NameKind::Host, host)
    }

    /// Another node. Its addresses are kept after this value is dropped, and after its name is gone.
    #[must_use]
    pub fn node(host: &str) -> Self {
        Self::kept(NameKind::Node, host)
    }

    fn kept(kind: NameKind, host: &str) -> Self {
        let host = host.trim_matches(['[', ']']);
        if let Ok(address) = host.parse() {
            return Self(HostIdentity::Address(address, None));
        }
        let name = FollowedName::new(kind, host, &[]);
        let mut kept = KEPT.lock();
        kept.insert((kind, host.to_owned()), (name.clone(), Instant::now()));
        if kept.len() > KEPT_MAX
            && let Some(oldest) = kept.values().map(|(_, used)| *used).min()
        {
            kept.retain(|_, (_, used)| *used > oldest);
        }
        Self(HostIdentity::Name(name))
    }

    /// `None` if the host is an address.
    #[must_use]
    pub const fn name(&self) -> Option<&FollowedName> {
        match &self.0 {
            HostIdentity::Address(..) => None,
            HostIdentity::Name(name) => Some(name),
        }
    }

    /// Waits until the host has addresses. Only the first lookup of a name can take longer than 250 ms, and it goes on
    /// if the caller stops waiting.
    ///
    /// # Errors
    /// No lookup of the name has found an address yet, or the name is gone.
    pub async fn resolve(&self) -> io::Result<()> {
        match self.name() {
            Some(name) => name.resolve().await,
            None => Ok(()),
        }
    }

    /// The addresses that [`Self::resolve`] has found, in the order in which the next connection tries them.
    #[must_use]
    pub fn addresses(&self, port: u16) -> Vec<SocketAddr> {
        let name = match &self.0 {
            HostIdentity::Address(address, _) => return vec![SocketAddr::new(*address, port)],
            HostIdentity::Name(name) => name,
        };
        let known = name.known();
        let mut addresses: Vec<SocketAddr> = known.servers.iter().map(|server| server.address).collect();
        addresses.iter_mut().for_each(|address| address.set_port(port));
        name.attempts().lock().order(&mut addresses, known.is_from_dns());
        addresses
    }

    /// Connects to the first address that responds, after [`Self::resolve`]. A lookup may add addresses meanwhile, so
    /// `is_allowed` is asked about each. The caller bounds the time.
    ///
    /// # Errors
    /// The error of the last address that failed.
    pub async fn connect(&self, port: u16, is_allowed: impl Fn(IpAddr) -> bool) -> io::Result<TcpStream> {
        self.connect_by(port, is_allowed, TcpStream::connect::<SocketAddr>).await
    }

    /// Like [`Self::connect`], with the function that opens each socket.
    ///
    /// # Errors
    /// The error of the last address that failed.
    pub async fn connect_by<F: Future<Output = io::Result<TcpStream>>>(
        &self,
        port: u16,
        is_allowed: impl Fn(IpAddr) -> bool,
        open: impl Fn(SocketAddr) -> F,
    ) -> io::Result<TcpStream> {
        if let HostIdentity::Address(address, None) = self.0
            && is_allowed(address)
        {
            return open(SocketAddr::new(address, port)).await;
        }
        let (mut tried, mut attempts) = (Vec::new(), FuturesUnordered::new());
        let mut last_error = io::Error::new(io::ErrorKind::NotFound, "the name has no usable address");
        let mut has_waited = false;
        loop {
            let next = self.addresses(port).into_iter().find(|it| !tried.contains(it) && is_allowed(it.ip()));
            if let Some(address) = next.filter(|_| tried.len() < ADDRESSES_MAX) {
                tried.push(address);
                let attempt = open(address);
                attempts.push(async move { (address, attempt.await) });
            }
            match timeout(NEXT_ADDRESS_DELAY, attempts.next()).await {
                Ok(Some((address, Ok(stream)))) => {
                    if let Some(name) = self.name() {
                        name.attempts().lock().connected(tried.iter().take_while(|other| **other != address));
                    }
                    return Ok(stream);
                }
                Ok(Some((_, Err(error)))) => last_error = error,
                Ok(None) if has_waited => return Err(last_error),
                Ok(None) => {
                    has_waited = true;
                    self.look_again();
                    if let Some(name) = self.name() {
                        name.settle().await;
                    }
                }
                Err(_) => self.look_again(),
            }
        }
    }

    fn look_again(&self) {
        match &self.0 {
            HostIdentity::Address(_, names) => {
                names.iter().flat_map(|all| all.iter()).for_each(FollowedName::look_again)
            }
            HostIdentity::Name(name) => name.look_again(),
        }
    }
}

impl AttemptHistory {
    /// Moves unresponsive addresses to the end. If `take_turns`, each connection begins at the next address of a family,
    /// which spreads load as a name server's rotation does.
    fn order(&mut self, addresses: &mut [SocketAddr], take_turns: bool) {
        if take_turns {
            for family in addresses.chunk_by_mut(|one, next| one.is_ipv6() == next.is_ipv6()) {
                family.rotate_left(self.connections % family.len());
            }
        }
        self.silent.retain(|(_, since)| since.elapsed() < AVOIDED_FOR);
        addresses.sort_by_key(|address| self.silent.iter().any(|(known, _)| known == address));
    }

    /// Records a connection, and the addresses that were tried before the one that responded.
    fn connected<'a>(&mut self, without_response: impl Iterator<Item = &'a SocketAddr>) {
        self.connections = self.connections.wrapping_add(1);
        for address in without_response {
            self.silent.retain(|(known, _)| known != address);
            self.silent.push((*address, Instant::now()));
        }
        let surplus = self.silent.len().saturating_sub(ADDRESSES_MAX);
        self.silent.drain(..surplus);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_take_turns_and_unresponsive_ones_come_last() {
        let all: [SocketAddr; 3] = ["[::2]:80", "10.0.0.1:80", "10.0.0.2:80"].map(|text| text.parse().unwrap());
        let [v6, first, second] = all;
        let ordered = |history: &mut AttemptHistory, take_turns| {
            let mut addresses = all;
            history.order(&mut addresses, take_turns);
            addresses
        };
        let mut history = AttemptHistory::default();
        assert_eq!(ordered(&mut history, true), all);
        history.connected([v6].iter());
        assert_eq!(ordered(&mut history, true), [second, first, v6]);
        assert_eq!(ordered(&mut history, false), [first, second, v6]);
    }
}
