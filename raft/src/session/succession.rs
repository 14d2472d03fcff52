//! Tells a new leader which processes hold the leases of its predecessor. Until it knows, its fences wait for those
//! leases to expire, because any member may run twice.
//!
//! The list is never stored. A leader that has crashed sends none, and its own lease has to expire in any case.

use crate::{adapt::engine::LeaderTerm, node::Node, session::leader_state::LeaderState, types::lock};
use ::session::lease_table::{OutstandingLease, ProcessId};
use machine::member::NodeId;
use proto::peer::{GrantedLease, GrantedLeases};
use std::{
    num::NonZeroU64,
    sync::{Arc, Mutex},
};

/// The newest leadership of this process, which may have ended. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct LastLeadership(Arc<Mutex<Option<Arc<LeaderState>>>>);

impl LastLeadership {
    /// Records a new leadership, which may directly follow the last one.
    pub(crate) fn begin(&self, next: &Arc<LeaderState>) {
        let last = lock(&self.0).replace(Arc::clone(next));
        if let Some(last) = last {
            next.inherit(last.leader_term, &last.outstanding());
        }
    }

    pub(crate) fn get(&self) -> Option<Arc<LeaderState>> {
        lock(&self.0).clone()
    }
}

/// What this process granted in its last leadership; `None` if it has never led, or still does.
pub(super) fn granted(node: &Node) -> Option<GrantedLeases> {
    // The leader is read after the leadership, so that leadership has ended, and its list is complete.
    let last = node.last_leadership.get().filter(|_| *node.watch_leader().borrow() != Some(node.id))?;
    let message = |lease: OutstandingLease| GrantedLease {
        node: lease.node,
        process: lease.process.map(|process| process.incarnation),
        lock: lease.process.and_then(|process| process.lock).map_or(0, NonZeroU64::get),
        left_us: lease.left_us,
    };
    Some(GrantedLeases { term: last.leader_term.term, leases: last.outstanding().into_iter().map(message).collect() })
}

/// Passes the list of an authenticated member to the leader.
pub(super) fn inherit(leader_state: &LeaderState, member: NodeId, granted: &GrantedLeases) {
    let lease = |lease: &GrantedLease| OutstandingLease {
        node: lease.node,
        process: lease.process.map(|incarnation| ProcessId { incarnation, lock: NonZeroU64::new(lease.lock) }),
        left_us: lease.left_us,
    };
    let leases: Vec<_> = granted.leases.iter().map(lease).collect();
    leader_state.inherit(LeaderTerm { term: granted.term, node: member }, &leases);
}
