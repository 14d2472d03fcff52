//! Connections to peers: one shared channel per peer, dialed on demand and again after a failure. Addresses come from
//! the registry. Until there is one, they come from Raft's membership and from the join response.

use crate::start::{Dial, DialError};
use futures::{
    FutureExt,
    future::{BoxFuture, Shared},
};
use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Code, Status, transport::Channel};

/// Initial backoff after a failed dial. It doubles with each failure.
const BACKOFF_MIN: Duration = Duration::from_millis(50);

/// Maximum backoff, so a peer that comes back is found within this time.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// An address counts as unreachable for this many dial timeouts after a failed check. Its node greets again sooner.
const VERDICT_DIALS: u32 = 5;

/// The channels to all peers.
pub(crate) struct Peers {
    dial: Dial,
    patience: Duration,
    inner: Mutex<PeersState>,
    /// Whether the warning that a member rejects this node as removed has been logged.
    is_removal_logged: AtomicBool,
}

#[derive(Default)]
struct PeersState {
    addresses: PeerAddresses,
    lines: BTreeMap<NodeId, PeerChannel>,
    /// The advertised addresses at which running nodes could not be dialed, and when that was last tried.
    unreachable: BTreeMap<NodeId, (String, Instant)>,
}

/// Peer addresses, by source.
#[derive(Default)]
struct PeerAddresses {
    registry: BTreeMap<NodeId, String>,
    membership: BTreeMap<NodeId, String>,
    told: BTreeMap<NodeId, String>,
    /// Addresses at which peers were authenticated since their registry address last changed.
    found: BTreeMap<NodeId, String>,
}

impl PeerAddresses {
    fn of(&self, node: NodeId) -> Option<&String> {
        self.sources().find_map(|map| map.get(&node))
    }

    fn sources(&self) -> impl Iterator<Item = &BTreeMap<NodeId, String>> {
        [&self.found, &self.registry, &self.membership, &self.told].into_iter()
    }
}

type Dialing = Shared<BoxFuture<'static, Result<Channel, DialError>>>;

/// The channel to one peer, or the attempt to get one.
struct PeerChannel {
    address: String,
    /// The channel's generation, so that a late failure report for an old channel does not close a new one.
    number: u64,
    dialing: Option<Dialing>,
    failures: u32,
    /// Whether the last dial has failed.
    is_undialable: bool,
    not_before: Option<Instant>,
}

/// A channel, with its peer and generation.
#[derive(Clone)]
pub(crate) struct Link {
    pub(crate) channel: Channel,
    node: NodeId,
    number: u64,
}

impl Link {
    /// Whether both are the same channel, from the same dial.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        (self.node, self.number) == (other.node, other.number)
    }
}

impl Peers {
    pub(crate) fn new(dial: Dial, patience: Duration, told: Vec<(NodeId, String)>) -> Self {
        let addresses = PeerAddresses { told: told.into_iter().collect(), ..PeerAddresses::default() };
        let inner = Mutex::new(PeersState { addresses, ..PeersState::default() });
        Self { dial, patience, inner, is_removal_logged: AtomicBool::new(false) }
    }

    /// Logs, once, that a member rejects this node as removed. One member's claim does not stop a node. But if the
    /// cluster has no leader, this warning may be all that the operator sees.
    pub(crate) fn says_removed(&self, link: &Link, status: &Status) {
        if !self.is_removal_logged.swap(true, Ordering::Relaxed) {
            tracing::warn!(
                by = link.node,
                said = status.message(),
                "a member reports that this node has been removed from the cluster. If so, stop it, empty its data \
                 directory and join it again"
            );
        }
    }

    /// Updates the addresses from the registry.
    pub(crate) fn set_registry(&self, members: BTreeMap<NodeId, String>) {
        let addresses = &mut self.lock().addresses;
        addresses.found.retain(|node, _| addresses.registry.get(node) == members.get(node));
        addresses.registry = members;
    }

    /// Records that a peer has been authenticated at this address. It is used until the peer's registry address
    /// changes.
    pub(crate) fn found(&self, node: NodeId, address: &str) {
        self.lock().addresses.found.insert(node, address.to_owned());
    }

    /// Whether a node was last authenticated at this address.
    pub(crate) fn is_found(&self, node: NodeId, address: &str) -> bool {
        self.lock().addresses.found.get(&node).is_some_and(|found| found == address)
    }

    /// Records whether a running node could be dialed at the address that it advertises.
    pub(crate) fn judge(&self, node: NodeId, advertised: &str, is_there: bool) {
        let mut inner = self.lock();
        inner.unreachable.retain(|other, (_, at)| *other != node && at.elapsed() < self.patience * VERDICT_DIALS);
        if is_there {
            inner.addresses.found.insert(node, advertised.to_owned());
        } else {
            inner.unreachable.insert(node, (advertised.to_owned(), Instant::now()));
        }
    }

    /// The address that a running node advertises, if it could not be dialed there just now.
    pub(crate) fn unreachable_address(&self, node: NodeId) -> Option<String> {
        self.failed_dial(node).map(|(address, _)| address)
    }

    /// Like [`Self::unreachable_address`], with the time since.
    pub(crate) fn failed_dial(&self, node: NodeId) -> Option<(String, Duration)> {
        let (address, at) = self.lock().unreachable.get(&node).cloned()?;
        (at.elapsed() < self.patience * VERDICT_DIALS).then(|| (address, at.elapsed()))
    }

    /// Whether the last dial of a peer's current address has failed.
    pub(crate) fn is_undialable(&self, node: NodeId) -> bool {
        let inner = self.lock();
        inner.lines.get(&node).is_some_and(|line| line.is_undialable && inner.addresses.of(node) == Some(&line.address))
    }

    /// The address at which a peer is dialed.
    pub(crate) fn address(&self, node: NodeId) -> Option<String> {
        self.lock().addresses.of(node).cloned()
    }

    /// The current and earlier addresses of these nodes.
    pub(crate) fn addresses_of(&self, nodes: &BTreeSet<NodeId>) -> Vec<String> {
        let inner = self.lock();
        let all = inner.addresses.sources().flatten().filter(|(node, _)| nodes.contains(node));
        all.map(|(_, address)| address).collect::<BTreeSet<_>>().into_iter().cloned().collect()
    }

    /// The nodes with an address.
    pub(crate) fn known(&self) -> Vec<NodeId> {
        self.lock().addresses.sources().flat_map(BTreeMap::keys).collect::<BTreeSet<_>>().into_iter().copied().collect()
    }

    /// Opens a connection that is not shared, regardless of the backoff.
    pub(crate) fn dial_once(&self, node: NodeId, address: &str) -> BoxFuture<'static, Result<Channel, DialError>> {
        (self.dial)(node, address.to_owned())
    }

    /// Dials a peer at this address, regardless of the backoff. If it is there, later calls use the new channel.
    pub(crate) async fn verify(&self, node: NodeId, address: &str) -> Option<Channel> {
        let channel = self.dial_once(node, address).await.ok()?;
        let mut inner = self.lock();
        inner.addresses.found.insert(node, address.to_owned());
        let number = inner.lines.get(&node).map_or(0, |line| line.number.wrapping_add(1));
        let dialing = Some(std::future::ready(Ok(channel.clone())).boxed().shared());
        inner.lines.insert(node, PeerChannel { number, dialing, ..PeerChannel::to(address) });
        Some(channel)
    }

    /// Updates the addresses from Raft's membership.
    pub(crate) fn set_membership(&self, members: BTreeMap<NodeId, String>) {
        self.lock().addresses.membership = members;
    }

    /// Records a peer's address as reported by another node.
    pub(crate) fn tell(&self, node: NodeId, address: String) {
        if node != 0 && !address.is_empty() {
            self.lock().addresses.told.insert(node, address);
        }
    }

    /// The channel to a peer, dialed if necessary. Takes at most the dial timeout.
    pub(crate) async fn link(&self, node: NodeId) -> Result<Link, DialError> {
        let (dialing, number) = self.dialing(node)?;
        let dialed = dialing.await;
        let mut inner = self.lock();
        if let Some(line) = inner.lines.get_mut(&node).filter(|line| line.number == number) {
            line.is_undialable = dialed.is_err();
            match &dialed {
                Ok(_) => line.failures = 0,
                Err(_) if line.dialing.is_some() => line.fail(),
                // Another caller that waited for the same attempt has already recorded the failure.
                Err(_) => {}
            }
        }
        Ok(Link { channel: dialed?, node, number })
    }

    /// Handles a failed call. Unless the status is the peer's own response, the channel is dropped, since a new one may
    /// work.
    pub(crate) fn blame(&self, link: &Link, status: &Status) {
        use Code::{
            DataLoss, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, ResourceExhausted,
            Unauthenticated,
        };
        match status.code() {
            DataLoss | FailedPrecondition | InvalidArgument | NotFound | PermissionDenied | ResourceExhausted
            | Unauthenticated => {}
            _ => self.complain(link),
        }
    }

    /// Drops a channel over which the peer does not respond, and starts the backoff.
    pub(crate) fn complain(&self, link: &Link) {
        let mut inner = self.lock();
        if let Some(line) = inner.lines.get_mut(&link.node).filter(|line| line.number == link.number) {
            line.fail();
        }
    }

    fn dialing(&self, node: NodeId) -> Result<(Dialing, u64), DialError> {
        let mut inner = self.lock();
        let inner = &mut *inner;
        let Some(address) = inner.addresses.of(node) else {
            return Err(DialError(format!("the address of node {node} is not known")));
        };
        let line = inner.lines.entry(node).or_insert_with(|| PeerChannel::to(address));
        if line.address != *address {
            *line = PeerChannel { number: line.number.wrapping_add(1), ..PeerChannel::to(address) };
        }
        if let Some(dialing) = &line.dialing {
            return Ok((dialing.clone(), line.number));
        }
        if line.not_before.is_some_and(|not_before| Instant::now() < not_before) {
            return Err(DialError(format!("node {node} at {address} did not respond to a recent attempt")));
        }
        let (dial, patience, to) = ((self.dial)(node, address.clone()), self.patience, address.clone());
        let attempt = async move {
            match tokio::time::timeout(patience, dial).await {
                Ok(dialed) => dialed,
                Err(_) => Err(DialError(format!("node {node} at {to} did not respond within {patience:?}"))),
            }
        };
        let dialing = attempt.boxed().shared();
        line.number = line.number.wrapping_add(1);
        line.dialing = Some(dialing.clone());
        Ok((dialing, line.number))
    }

    fn lock(&self) -> MutexGuard<'_, PeersState> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl PeerChannel {
    fn to(address: &str) -> Self {
        Self {
            address: address.to_owned(),
            number: 0,
            dialing: None,
            failures: 0,
            is_undialable: false,
            not_before: None,
        }
    }

    fn fail(&mut self) {
        self.dialing = None;
        let pause = BACKOFF_MIN.saturating_mul(1_u32 << self.failures.min(8)).min(BACKOFF_MAX);
        self.failures = self.failures.saturating_add(1);
        self.not_before = Some(Instant::now() + pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    };
    use tonic::transport::Endpoint;

    fn counting(fail: bool) -> (Dial, Arc<AtomicUsize>, Arc<Mutex<Vec<String>>>) {
        let (count, addresses) = (Arc::new(AtomicUsize::new(0)), Arc::new(Mutex::new(Vec::new())));
        let (counted, seen) = (Arc::clone(&count), Arc::clone(&addresses));
        let dial: Dial = Arc::new(move |_, address| {
            counted.fetch_add(1, Ordering::SeqCst);
            seen.lock().unwrap().push(address);
            async move {
                tokio::task::yield_now().await;
                if fail {
                    Err(DialError("no".into()))
                } else {
                    Ok(Endpoint::from_static("http://[::1]:1").connect_lazy())
                }
            }
            .boxed()
        });
        (dial, count, addresses)
    }

    #[tokio::test]
    async fn concurrent_callers_share_one_channel() {
        let (dial, count, _) = counting(false);
        let peers = Peers::new(dial, Duration::from_secs(5), vec![(2, "two".into())]);
        let (a, b) = tokio::join!(peers.link(2), peers.link(2));
        let (a, b) = (a.unwrap(), b.unwrap());
        peers.link(2).await.unwrap();
        assert_eq!(count.load(Ordering::SeqCst), 1);
        peers.complain(&a);
        peers.complain(&b);
        assert!(peers.link(2).await.is_err(), "not dialed again at once");
        tokio::time::sleep(BACKOFF_MIN * 2).await;
        peers.link(2).await.unwrap();
        peers.complain(&a);
        peers.link(2).await.unwrap();
        assert_eq!(count.load(Ordering::SeqCst), 2, "a late complaint cuts nothing");
    }

    #[tokio::test]
    async fn the_registry_address_wins_and_a_new_address_is_dialed_at_once() {
        let (dial, _, addresses) = counting(true);
        let peers = Peers::new(dial, Duration::from_secs(5), vec![(2, "told".into())]);
        assert!(peers.link(2).await.is_err());
        assert!(peers.link(2).await.is_err(), "refused for a moment");
        peers.set_membership(BTreeMap::from([(2, "joined".to_owned())]));
        assert!(peers.link(2).await.is_err());
        peers.set_registry(BTreeMap::from([(2, "moved".to_owned())]));
        assert!(peers.link(2).await.is_err());
        assert_eq!(*addresses.lock().unwrap(), ["told", "joined", "moved"]);
        assert!(peers.link(7).await.is_err(), "no address of node 7 is known");

        // The address at which a peer was found is used until its address in the registry changes.
        peers.found(2, "found");
        assert!(peers.is_found(2, "found"));
        assert!(peers.link(2).await.is_err());
        peers.set_registry(BTreeMap::from([(2, "moved".to_owned()), (3, "three".to_owned())]));
        assert!(peers.is_found(2, "found"));
        peers.set_registry(BTreeMap::from([(2, "written".to_owned())]));
        assert!(peers.link(2).await.is_err());
        assert_eq!(addresses.lock().unwrap()[3..], ["found", "written"]);
    }
}
