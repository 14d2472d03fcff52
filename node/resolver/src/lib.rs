//! The node's one resolver, for targets, other nodes and outside servers.
//!
//! Lookups run on a thread of their own, so no caller's timeout cancels one, and a stopping node waits for none. A name
//! keeps its last addresses until a lookup finds others, or their source says twice in a row that the name is gone. A
//! caller therefore waits for a name server only the first time, and for at most 250 ms when the addresses are in doubt:
//! they have expired unused, or none accepts a connection.
//!
//! - `host` connects to the addresses of a name.
//! - `name` holds each name's last result, and decides when it is looked up again.
//! - `lookup` makes one lookup: the hosts file, the name servers, then the C library.
//! - `servers` queries name servers, and `system` follows `/etc/resolv.conf` and `/etc/hosts`.
//!
//! The state belongs to the process, as those files do. A node that uses only addresses never starts the thread.

mod host;
mod lookup;
mod name;
mod servers;
mod system;

pub use host::{RemoteHost, connect};
pub use name::{DOUBT_WAIT, FollowedName, changes, fault};

use std::net::SocketAddr;

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NameKind {
    /// One server, at any of its addresses. Every source of the system is asked, and only while the name is in use.
    Host,
    /// Like `Host`, for another node. It never loses its addresses: its certificate proves who responds, and a mistake in
    /// DNS must not cost the quorum.
    Node,
    /// A server at each address, from the hosts file or DNS.
    Addresses,
    /// A server for each SRV record.
    Services,
}

impl NameKind {
    const fn is_one_server(self) -> bool {
        matches!(self, Self::Host | Self::Node)
    }
}

/// A server that a name resolved to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ResolvedServer {
    /// The rank of its SRV priority, from 0.
    pub tier: usize,
    /// The port is 0 unless an SRV record gives one.
    pub address: SocketAddr,
    /// The host name from its DNS records.
    pub host: String,
    /// From 1 to [`WEIGHT_MAX`].
    pub weight: u32,
}

/// The weight of the heaviest SRV record of a priority. The others are scaled to it.
pub const WEIGHT_MAX: u32 = 100;

/// Why a lookup found no address.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum NameError {
    /// Not proof that the name is gone: the C library may have timed out, or a server that never knew it has responded.
    #[error("the name has no address")]
    Absent,
    /// A timeout or an error such as SERVFAIL, which says nothing about the name.
    #[error("{0}")]
    Unanswered(String),
}
