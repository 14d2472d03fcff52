//! State that outlives a process: a node's seat (its machine, with disk and clocks), and the harness's view of the
//! cluster.

use super::{
    Mutation,
    address::Port,
    clock::{NodeClock, now_us},
    customer::{CallOutcome, PlannedCall, Sale},
    disk::Disk,
    record::Record,
    shape::Shape,
};
use chaos::history::Operation;
use machine::{Command, RequestId, key::KeyId, member::MemberStanding};
use raft::Profile;
use sim::random::Random;
use std::{
    collections::{BTreeSet, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{Notify, watch};

/// Locks a mutex, ignoring poisoning.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The phase of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    /// The cluster is being created.
    Making,
    /// Nothing happens yet, and messages are counted.
    Idle,
    /// Work and faults.
    Work,
    /// The faults are over, and every node must show that it serves.
    Recover,
    /// No client traffic; only the nodes themselves write.
    Quiet,
    /// Full demand.
    Demand,
}

/// An order for a node.
#[derive(Clone)]
pub(super) enum Order {
    /// Transfers leadership to this node.
    Transfer(u64),
    /// Sets a member's standing.
    Stand(u64, MemberStanding),
    /// Sets the shortest voter timeout.
    ShortenVoterTimeout,
    /// Sets the number of voters.
    Voters(u8),
    /// Revokes a key, and retries until that is acknowledged.
    Revoke,
    /// Asks for a token of a rate, as a request does.
    TakeToken,
    /// Changes what the customer is sold.
    Sell(Sale),
    /// Takes one of so many places of the customer, and holds it until it is told to leave.
    Enter(u64, Arc<tokio::sync::Notify>),
    /// Makes a call of the customer.
    Call(PlannedCall),
    /// Raises the feature level.
    FinalizeUpgrade,
    /// Admits this seat's node, as a learner if the flag is set.
    Admit(Arc<Seat>, bool),
    /// Stops cleanly.
    Stop,
}

/// A key whose creation was requested.
#[derive(Clone, Copy, Debug)]
pub(super) struct Key {
    pub(super) id: KeyId,
    /// Its creation was acknowledged.
    pub(super) made: bool,
    /// A node has been told to revoke it.
    pub(super) ending: bool,
    /// Its revocation was acknowledged.
    pub(super) revoked: bool,
}

/// A write whose outcome is unknown.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) request: RequestId,
    pub(super) command: Command,
    pub(super) operation: Operation,
    pub(super) key: Option<usize>,
    /// Whether there was an earlier attempt.
    pub(super) tried: bool,
}

/// The cluster, as the harness sees it.
pub(super) struct Cluster {
    pub(super) seed: u64,
    pub(super) mutation: Option<Mutation>,
    pub(super) shape: Shape,
    /// The longest lease that any node can grant.
    pub(super) lease: Duration,
    pub(super) record: Record,
    pub(super) phase: watch::Sender<Phase>,
    pub(super) keys: Mutex<Vec<Key>>,
    pub(super) unknown: Mutex<Vec<Pending>>,
    pub(super) requests: AtomicU64,
    /// The founding members, except the first.
    pub(super) founders: Mutex<Vec<Arc<Seat>>>,
    /// All seats.
    pub(super) seats: Mutex<Vec<Arc<Seat>>>,
    /// The members whose demotion or removal may still take effect.
    pub(super) demotions: Mutex<Vec<u64>>,
    /// Whether the revocation of [`Order::Revoke`] was acknowledged.
    pub(super) has_revoked: AtomicBool,
    /// The outcome of the last [`Order::Sell`] or [`Order::Call`], until the harness takes it.
    pub(super) last_call: Mutex<Option<CallOutcome>>,
    /// See [`super::plan::Plan::names_peers`].
    pub(super) names_peers: bool,
    /// The intended number of voters.
    pub(super) voters: u8,
    /// See [`super::plan::Plan::eligible`].
    pub(super) eligible: u64,
    /// See [`super::plan::Plan::crowd`].
    pub(super) crowd: u32,
    /// See [`super::plan::Plan::first_level`].
    pub(super) first_level: u32,
    /// The maximum delay until the workers have a new View.
    pub(super) publish_us: u64,
    /// The maximum interval between a worker's requests.
    pub(super) idle_us: u64,
}

impl Cluster {
    pub(super) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(super) fn is(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }

    /// A unique number, used for request numbers and for the random part of request ids.
    pub(super) fn number(&self) -> u64 {
        self.requests.fetch_add(1, Ordering::Relaxed)
    }
}

/// A node's machine, which persists across restarts.
pub(super) struct Seat {
    pub(super) id: u64,
    pub(super) cluster: Arc<Cluster>,
    pub(super) clock: Arc<NodeClock>,
    pub(super) disk: Disk,
    /// The timing with which its next process starts.
    pub(super) profile: Mutex<Profile>,
    /// The start and end of its workers' last pause, in true time.
    pub(super) pause: Mutex<(u64, u64)>,
    /// Whether the node is a member and may therefore start.
    pub(super) admitted: watch::Sender<bool>,
    /// Whether the node was removed or never joined.
    pub(super) gone: AtomicBool,
    /// Whether an exit is expected, because of a disk fault or an order to stop.
    pub(super) may_end: AtomicBool,
    pub(super) incarnation: AtomicU64,
    /// Whether the node has shown that it serves in this phase.
    pub(super) served: AtomicBool,
    /// The last applied index that it reported.
    pub(super) applied: AtomicU64,
    pub(super) leads: AtomicBool,
    /// Whether its lease was valid at its last status.
    pub(super) has_lease: AtomicBool,
    /// Whether an [`Order::TakeToken`] has failed, until the harness takes note.
    pub(super) lacked_a_token: AtomicBool,
    /// The sets of voters in its log.
    pub(super) voter_sets: Mutex<Vec<BTreeSet<u64>>>,
    pub(super) port: Mutex<Port>,
    /// The number of its writes to the network. Each carries one message, or several that were ready together.
    pub(super) sent: Arc<AtomicU64>,
    pub(super) orders: Mutex<VecDeque<Order>>,
    pub(super) ordered: Notify,
    pub(super) random: Mutex<Random>,
    /// The stand-in for the certificate that the node presents in the product.
    pub(super) certificate: watch::Sender<raft::ShownCertificate>,
    /// For an injected bug: granted allowances, as (limit, id, amount, deadline).
    pub(super) remembered: Mutex<Vec<(&'static str, machine::bucket::AllowanceId, u64, u64)>>,
}

impl Seat {
    pub(super) fn name(&self) -> String {
        format!("n{}", self.id)
    }

    pub(super) fn order(&self, order: Order) {
        lock(&self.orders).push_back(order);
        self.ordered.notify_one();
    }

    /// Waits while the node's workers are paused.
    pub(super) async fn resumed(&self) {
        let left_us = lock(&self.pause).1.saturating_sub(now_us());
        if left_us > 0 {
            tokio::time::sleep(Duration::from_micros(left_us)).await;
        }
    }

    pub(super) fn is_admitted(&self) -> bool {
        *self.admitted.borrow()
    }

    pub(super) fn is_gone(&self) -> bool {
        self.gone.load(Ordering::Relaxed)
    }

    pub(super) fn between(&self, low: u64, high: u64) -> u64 {
        lock(&self.random).between(low, high)
    }

    pub(super) fn chance(&self, per_mille: u64) -> bool {
        lock(&self.random).chance(per_mille)
    }
}
