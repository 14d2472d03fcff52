//! Where each node listens, what it advertises, and who may open a connection to it. The links between the machines
//! are turmoil's.

use super::seat::{Cluster, Seat, lock};
use std::{io, sync::Arc};

/// A node's cluster port, as the other machines find it.
#[derive(Clone, Debug)]
pub(super) struct Port {
    /// The address that leads to it.
    pub(super) listens: String,
    /// The address that its next process advertises.
    pub(super) advertises: String,
    pub(super) firewall: Option<Firewall>,
}

/// A rule against incoming connections. The node's own connections work in both directions.
#[derive(Clone, Copy, Debug)]
pub(super) struct Firewall {
    /// Whether it drops packets. Otherwise it refuses them.
    pub(super) is_silent: bool,
    /// Whether established connections go on.
    pub(super) spares_open: bool,
    /// The only node that it keeps out; `None` for all.
    pub(super) only: Option<u64>,
}

/// A change of address, which takes a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Move {
    /// The node listens at a new address, and advertises it.
    New,
    /// The node stays, and advertises an address that leads nowhere.
    Mistyped,
    /// The node listens at a new address, and advertises one that leads nowhere.
    Lost,
    /// The node and this other one get each other's addresses.
    Exchange(usize),
}

impl Port {
    pub(super) fn of(node: u64) -> Self {
        Self { listens: first(node), advertises: first(node), firewall: None }
    }

    /// The rule that keeps this node out, if any.
    pub(super) fn rule_for(&self, from: u64) -> Option<Firewall> {
        self.firewall.filter(|rule| rule.only.is_none_or(|only| only == from))
    }
}

/// The address with which a node joins.
pub(super) fn first(node: u64) -> String {
    format!("n{node}:7000")
}

/// A name that always leads to a node, for the setting `cluster.peers`.
pub(super) fn name(node: u64) -> String {
    format!("n{node}.example:7000")
}

/// The node that accepts a connection from `from` at this address. Never resolves if the packets are dropped.
pub(super) async fn accepting(cluster: &Cluster, from: u64, address: &str) -> io::Result<Arc<Seat>> {
    let is_there = |seat: &&Arc<Seat>| lock(&seat.port).listens == address || name(seat.id) == address;
    let seat = lock(&cluster.seats).iter().find(is_there).map(Arc::clone);
    let rule = seat.as_ref().and_then(|seat| lock(&seat.port).rule_for(from));
    let is_silent = match (seat, rule) {
        (Some(seat), None) => return Ok(seat),
        (_, Some(rule)) => rule.is_silent,
        (None, None) => cluster.seed % 7 < 3,
    };
    if is_silent {
        std::future::pending::<()>().await;
    }
    Err(io::ErrorKind::ConnectionRefused.into())
}
