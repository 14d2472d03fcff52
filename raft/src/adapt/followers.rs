//! Tracks when each peer last accepted this node as its leader. The recorded time is when a request was created, and it
//! is recorded only when the response to that exact request arrives.
//!
//! openraft tracks this too. Leases rest on this second check, which does not depend on how openraft matches responses to
//! requests: a response that is read late, after a pause or on a slow network, must never confirm a deposed leader.
//!
//! Also tracks what each voter has acknowledged, for [`super::lost_entries`].

use super::{lost_entries::Acknowledgement, quiet::QuietLearners};
use crate::types::lock;
use machine::member::NodeId;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
};
use tokio::{sync::watch, time::Instant};

/// What a leader knows of its followers. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Followers {
    /// For each peer, the creation time of the newest request that it has accepted.
    accepted: Arc<watch::Sender<BTreeMap<NodeId, Instant>>>,
    /// Each voter's newest acknowledgement, and whether the loss of that entry has been logged.
    acknowledged: Arc<Mutex<BTreeMap<NodeId, (Acknowledgement, bool)>>>,
    pub(super) quiet: QuietLearners,
}

impl Followers {
    /// Records an acknowledgement. Responses on different streams can arrive in any order.
    pub(super) fn acknowledge(&self, peer: NodeId, acknowledgement: Acknowledgement) {
        let is_learner = self.quiet.is_learner(peer);
        let mut acknowledged = lock(&self.acknowledged);
        if is_learner {
            acknowledged.remove(&peer);
        } else if acknowledged.get(&peer).is_none_or(|(newest, _)| *newest < acknowledgement) {
            acknowledged.insert(peer, (acknowledgement, false));
        }
    }

    /// The newest acknowledgement of `peer`, unless it is a learner.
    pub(super) fn acknowledged(&self, peer: NodeId) -> Option<Acknowledgement> {
        let newest = lock(&self.acknowledged).get(&peer).map(|(newest, _)| *newest);
        newest.filter(|_| !self.quiet.is_learner(peer))
    }

    /// Logs, once, that a voter has lost entries. A node of an older release does not report that itself.
    pub(super) fn report_loss(&self, peer: NodeId) {
        if let Some((newest, is_logged @ false)) = lock(&self.acknowledged).get_mut(&peer) {
            *is_logged = true;
            tracing::error!(
                node = peer,
                acknowledged = newest.index,
                "a voter has lost log entries that it acknowledged, and no longer counts: its data directory is an older \
                 copy, or its disk lost synced writes. Remove it with `quoratectl members remove {peer}`, empty its data \
                 directory, and join it again"
            );
        }
    }

    /// Records that a peer accepted a request created at `asked_at`.
    pub(crate) fn followed(&self, peer: NodeId, asked_at: Instant) {
        self.accepted.send_if_modified(|followers| {
            let last = followers.entry(peer).or_insert(asked_at);
            let is_later = asked_at >= *last;
            *last = asked_at.max(*last);
            is_later
        });
    }

    /// The creation time of the newest request that a peer has accepted.
    pub(super) fn last_accepted(&self, peer: NodeId) -> Option<Instant> {
        self.accepted.borrow().get(&peer).copied()
    }

    /// Resolves when a majority of each set of voters, counting `node` itself, has accepted a request created at or
    /// after `since`.
    pub(crate) async fn confirm(&self, node: NodeId, voters: &[BTreeSet<NodeId>], since: Instant) {
        let confirms = |followers: &BTreeMap<NodeId, Instant>, voter: &NodeId| {
            *voter == node || followers.get(voter).is_some_and(|asked_at| *asked_at >= since)
        };
        let is_led = |followers: &BTreeMap<NodeId, Instant>| {
            voters.iter().all(|set| set.iter().filter(|voter| confirms(followers, voter)).count() * 2 > set.len())
        };
        // Cannot fail: `self` holds the sender.
        let _ = self.accepted.subscribe().wait_for(|followers| is_led(followers)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::time::Duration;

    #[tokio::test]
    async fn confirmation_needs_a_majority_of_each_voter_set() {
        let (followers, early) = (Followers::default(), Instant::now());
        let since = early + Duration::from_millis(1);
        let one = [BTreeSet::from([1, 2, 3])];
        let joint = [BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        let is_confirmed = |voters: &[BTreeSet<NodeId>]| followers.confirm(1, voters, since).now_or_never().is_some();
        assert!(is_confirmed(&[BTreeSet::from([1])]));
        followers.followed(2, early);
        assert!(!is_confirmed(&one), "asked before");
        followers.followed(2, since);
        followers.followed(2, early);
        assert!(is_confirmed(&one) && !is_confirmed(&joint));
        followers.followed(4, since);
        assert!(!is_confirmed(&joint));
        followers.followed(5, since);
        assert!(is_confirmed(&joint));
    }
}
