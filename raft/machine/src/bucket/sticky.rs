//! Sizes standing shares by the nodes that a subject uses, rather than by the size of the cluster.
//!
//! A share outlasts its last use by minutes, so a bucket's holders show where its subject calls. A subject is *sticky*
//! at a node if at most one other node holds a share. Sizes do not affect safety: [`Bucket::grant_share`] refuses any
//! share that does not fit.

use super::{AllowanceId, AllowanceUse, Bucket, ShareWanted, Terms};
use crate::{limit::Rule, member::NodeId, time::At};

/// The most nodes that a sticky subject uses.
const STICKY_NODES: u32 = 2;

/// A fraction of a token is counted in this many parts.
pub const TOKEN_FRACTIONS: u64 = 1 << 10;

impl Bucket {
    /// Like [`Bucket::close_share`], and also takes back a fraction of a token. Each recall and each exchange of a share
    /// would otherwise cost its subject up to one request.
    pub(crate) fn close_share_exactly(&mut self, node: NodeId, report: AllowanceUse, fraction: u64) -> bool {
        let is_closed = self.close_share(node, report);
        if is_closed {
            self.meter.give_back_fraction(fraction, self.held());
        }
        is_closed
    }

    /// The nodes besides `node` that hold a share, counted up to one more than a sticky subject uses.
    fn other_holders(&self, node: NodeId) -> u32 {
        let mut seen = [node; STICKY_NODES as usize + 1];
        let mut count = 0;
        for (holder, _) in self.share_holders() {
            if !seen.contains(&holder) {
                let Some(place) = seen.get_mut(count as usize) else { break };
                (*place, count) = (holder, count + 1);
            }
        }
        count
    }

    /// Like [`Bucket::grant_share`], for a rate.
    ///
    /// A node's first share is its part of the cluster's size. If that is no whole token, the first three nodes get
    /// one. If the share of a sticky subject `has_run_dry`, the bucket is divided among its holders instead. One more
    /// part stays in the bucket, for the case that the subject moves or its node dies.
    pub(crate) fn grant_sticky_share(&mut self, at: At, terms: Terms, wanted: &ShareWanted, has_run_dry: bool) -> bool {
        let (others, burst) = (self.other_holders(wanted.node), self.rule().burst());
        // A smaller burst has too few tokens to show a third node.
        let shows_spread = burst > u64::from(STICKY_NODES + 1) || burst >= u64::from(wanted.members);
        let larger = ShareWanted { members: wanted.members.min(others + 2), ..*wanted };
        if has_run_dry && shows_spread && others < STICKY_NODES && self.grant_share(at, terms, &larger) {
            return true;
        }
        let gets_one = others <= STICKY_NODES && u64::from(others + 1) < burst;
        self.grant_share_of_at_least(at, terms, wanted, u64::from(gets_one))
    }

    /// The number of nodes among which a quota is divided for the share of `node`.
    pub(crate) fn quota_sharers(bucket: Option<&Self>, node: NodeId, members: u32) -> u32 {
        let is_sticky = bucket.is_none_or(|bucket| bucket.other_holders(node) < STICKY_NODES);
        if is_sticky { members.min(STICKY_NODES + 1) } else { members }
    }

    /// The shares of a rate that leave too little for others, now that `node` has become a third node in use.
    pub(crate) fn oversized_shares(&self, node: NodeId, members: u32) -> impl Iterator<Item = (NodeId, AllowanceId)> {
        let is_spread = matches!(self.rule(), Rule::Rate(_)) && self.other_holders(node) >= STICKY_NODES;
        let sticky = 1..members.min(STICKY_NODES + 2);
        let shares = self.shares.iter().filter(move |share| is_spread && sticky.contains(&share.one_of));
        shares.filter(|share| !share.is_implicit()).map(|share| (share.node, share.id))
    }
}
