//! Standing shares: small token buckets local to a node, each with part of a limit's burst and rate. A share lasts
//! until its node closes it or the cluster ends the node's tenancy, so a light caller's requests need no log entries.
//!
//! INVARIANT: the tokens in the bucket, its shares and its allowances together never exceed the burst, and never grow
//! faster than the rate. A bucket therefore sets aside the full capacity of its shares, and refills without their part
//! of the rate.

use super::AllowanceId;
use crate::{cap::SHARES_PAUSE_US, member::NodeId, time::Tick};
use serde::{Deserialize, Serialize};

/// The part of a bucket that one node spends and refills locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The share's id, from the same sequence as allowance ids.
    pub id: AllowanceId,
    /// The node that holds it.
    pub node: NodeId,
    /// The number of the request that obtained it, sent by the process that holds the node's tenancy.
    pub request: u64,
    /// The limit's generation at the grant.
    pub generation: u64,
    /// For a quota: when the holder has certainly stopped spending. For a rate: `Tick(u64::MAX)`.
    pub ends: Tick,
    /// The number of the node's tenancy at the grant. The share ends with that tenancy.
    pub tenancy: u32,
    /// The share's capacity in tokens.
    pub burst: u32,
    /// Tokens in the share at the grant.
    pub level: u32,
    /// The share refills at the limit's rate divided by this. 0 for a quota's share, which does not refill.
    pub one_of: u32,
}

/// The shares of one bucket, at most one for each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// No share is granted until this time, because not all waiting requests could be served.
    paused_until: Tick,
    /// Kept without spare capacity, because there may be millions of these lists.
    list: Vec<Share>,
}

/// The fixed-point value of a limit's whole rate. Fractions of the rate are counted against it.
pub const WHOLE_RATE: u64 = 1 << 24;

impl FromIterator<Share> for Shares {
    fn from_iter<T: IntoIterator<Item = Share>>(shares: T) -> Self {
        Self { paused_until: Tick(0), list: shares.into_iter().collect() }
    }
}

impl Shares {
    /// The number of shares.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// All shares, in grant order.
    pub fn iter(&self) -> std::slice::Iter<'_, Share> {
        self.list.iter()
    }

    /// Whether there is nothing to serialize.
    #[must_use]
    pub fn is_default(&self) -> bool {
        *self == Self::default()
    }

    /// The time until which no share is granted.
    #[must_use]
    pub const fn paused_until(&self) -> Tick {
        self.paused_until
    }

    /// The total capacity of the shares, in tokens.
    pub(super) fn burst(&self) -> u64 {
        self.list.iter().map(|share| u64::from(share.burst)).sum()
    }

    /// The fraction of the rate left to the bucket, out of [`WHOLE_RATE`]. Rounded down.
    pub(super) fn rate_left(&self) -> u64 {
        let part = |share: &Share| match share.one_of {
            0 => 0,
            one_of => WHOLE_RATE.div_ceil(one_of.into()),
        };
        WHOLE_RATE.saturating_sub(self.list.iter().map(part).sum())
    }

    /// Whether another share with `1 / one_of` of the rate fits. Existing shares may have been granted when there were
    /// more or fewer members, so the fractions do not always add up to the whole.
    pub(super) fn has_rate_for(&self, one_of: u32) -> bool {
        // Allow for rounding: each fraction is rounded up by less than one unit.
        let rounded = self.list.len() as u64 + 1;
        one_of == 0 || self.rate_left().saturating_add(rounded) >= WHOLE_RATE.div_ceil(one_of.into())
    }

    /// Pauses new shares. A running pause is not extended while shares exist, because its start records when they were
    /// recalled.
    pub(super) fn pause(&mut self, now: Tick, has_shares: bool) {
        if !has_shares || self.paused_until <= now {
            self.paused_until = Tick(now.0.saturating_add(SHARES_PAUSE_US));
        }
    }

    /// How long ago the pause began, in microseconds.
    pub(super) fn paused_for_us(&self, now: Tick) -> u64 {
        now.0.saturating_add(SHARES_PAUSE_US).saturating_sub(self.paused_until.0)
    }

    pub(super) fn add(&mut self, share: Share) {
        self.list.reserve_exact(1);
        self.list.push(share);
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Share) -> bool) {
        if self.list.iter().all(&keeps) {
            return;
        }
        self.list.retain(keeps);
        self.list.shrink_to_fit();
    }

    /// Removes a share, if it exists and belongs to this node.
    pub(super) fn remove(&mut self, node: NodeId, id: AllowanceId) -> Option<Share> {
        let place = self.list.iter().position(|share| share.id == id && share.node == node)?;
        let share = self.list.remove(place);
        self.list.shrink_to_fit();
        Some(share)
    }

    /// Whether the shares are in a reachable state. `next` is the next share id.
    pub(super) fn check(&self, next: AllowanceId) -> bool {
        let each = |share: &Share| share.id < next && share.level <= share.burst && share.burst > 0;
        let is_once =
            |(place, share): (usize, &Share)| !self.list.iter().skip(place + 1).any(|it| it.node == share.node);
        self.list.iter().all(each) && self.list.iter().enumerate().all(is_once)
    }
}
