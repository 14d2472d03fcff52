//! Standing shares: small token buckets local to a node, each with part of a limit's burst and rate. A share lasts
//! until its node closes it or the cluster ends the node's tenancy, so a light caller's requests need no log entries.
//!
//! INVARIANT: the tokens in the bucket, its shares and its allowances together never exceed the burst, and never grow
//! faster than the rate. A bucket therefore sets aside the full capacity of its shares, and refills without their part
//! of the rate.

use super::AllowanceId;
use crate::{cap::SHARES_PAUSE_US, member::NodeId, time::Tick};
use serde::{Deserialize, Serialize, Serializer};

/// The part of a bucket that one node spends and refills locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The share's id, from the same sequence as allowance ids.
    pub id: AllowanceId,
    /// The node that holds it.
    pub node: NodeId,
    /// The number of the request that obtained it, sent by the process that holds the node's tenancy.
    pub request: u64,
    /// The limit's generation at the grant, or 0 once a namesake has replaced its consumer.
    pub generation: u64,
    /// For a quota: when the holder has certainly stopped spending. For a rate: `Tick(u64::MAX)`, or one less if the
    /// share [is implicit](Share::is_implicit).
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

/// The shares of one bucket, at most a granted and an implicit one for each node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(from = "ShareList")]
pub struct Shares(
    /// `None` stands for the default value, which all quotas with a tally and many rates have.
    Option<Box<ShareList>>,
);

/// The content of [`Shares`], and its encoding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct ShareList {
    /// No share is granted until this time, because not all waiting requests could be served.
    paused_until: Tick,
    /// Kept without spare capacity, because there may be millions of these lists.
    list: Vec<Share>,
}

/// The fixed-point value of a limit's whole rate. Fractions of the rate are counted against it.
pub const WHOLE_RATE: u64 = 1 << 24;

impl FromIterator<Share> for Shares {
    fn from_iter<T: IntoIterator<Item = Share>>(shares: T) -> Self {
        ShareList { paused_until: Tick(0), list: shares.into_iter().collect() }.into()
    }
}

impl From<ShareList> for Shares {
    fn from(content: ShareList) -> Self {
        Self((content != ShareList::default()).then(|| Box::new(content)))
    }
}

impl Serialize for Shares {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.as_deref().unwrap_or(&ShareList::default()).serialize(serializer)
    }
}

impl Shares {
    /// The number of shares.
    #[must_use]
    pub fn len(&self) -> usize {
        self.as_slice().len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// All shares, in grant order.
    pub fn iter(&self) -> std::slice::Iter<'_, Share> {
        self.as_slice().iter()
    }

    /// Whether there is nothing to serialize.
    #[must_use]
    pub const fn is_default(&self) -> bool {
        self.0.is_none()
    }

    /// The time until which no share is granted.
    #[must_use]
    pub fn paused_until(&self) -> Tick {
        self.0.as_ref().map_or(Tick(0), |content| content.paused_until)
    }

    /// The total capacity of the shares, in tokens.
    pub(super) fn burst(&self) -> u64 {
        self.iter().map(|share| u64::from(share.burst)).sum()
    }

    /// The fraction of the rate left to the bucket, out of [`WHOLE_RATE`]. Rounded down.
    pub(super) fn rate_left(&self) -> u64 {
        let part = |share: &Share| match share.one_of {
            0 => 0,
            one_of => WHOLE_RATE.div_ceil(one_of.into()),
        };
        WHOLE_RATE.saturating_sub(self.iter().map(part).sum())
    }

    /// Whether another share with `1 / one_of` of the rate fits. Existing shares may have been granted when there were
    /// more or fewer members, so the fractions do not always add up to the whole.
    pub(super) fn has_rate_for(&self, one_of: u32) -> bool {
        // Allow for rounding: each fraction is rounded up by less than one unit.
        let rounded = self.len() as u64 + 1;
        one_of == 0 || self.rate_left().saturating_add(rounded) >= WHOLE_RATE.div_ceil(one_of.into())
    }

    /// Pauses new shares. A running pause is not extended while shares exist, because its start records when they were
    /// recalled.
    pub(super) fn pause(&mut self, now: Tick, has_shares: bool) {
        if !has_shares || self.paused_until() <= now {
            self.edit(|content| content.paused_until = Tick(now.0.saturating_add(SHARES_PAUSE_US)));
        }
    }

    /// How long ago the pause began, in microseconds.
    pub(super) fn paused_for_us(&self, now: Tick) -> u64 {
        now.0.saturating_add(SHARES_PAUSE_US).saturating_sub(self.paused_until().0)
    }

    /// Marks the shares as a deleted consumer's. They stay recorded, so that they can be recalled.
    pub(super) fn disinherit(&mut self) {
        self.edit(|content| content.list.iter_mut().for_each(|share| share.generation = 0));
    }

    pub(super) fn add(&mut self, share: Share) {
        self.edit(|content| {
            content.list.reserve_exact(1);
            content.list.push(share);
        });
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Share) -> bool) {
        if !self.iter().all(&keeps) {
            self.edit(|content| content.list.retain(keeps));
        }
    }

    /// Removes a granted share, if it exists and belongs to this node.
    pub(super) fn remove(&mut self, node: NodeId, id: AllowanceId) -> Option<Share> {
        let place = self.iter().position(|share| share.id == id && share.node == node && !share.is_implicit())?;
        Some(self.edit(|content| content.list.remove(place)))
    }

    fn as_slice(&self) -> &[Share] {
        self.0.as_ref().map_or(&[], |content| &content.list)
    }

    fn edit<T>(&mut self, change: impl FnOnce(&mut ShareList) -> T) -> T {
        let content = self.0.get_or_insert_default();
        let result = change(content);
        content.list.shrink_to_fit();
        self.0.take_if(|content| **content == ShareList::default());
        result
    }

    /// Whether the shares are in a reachable state. `next` is the next share id.
    pub(super) fn check(&self, next: AllowanceId) -> bool {
        let each = |share: &Share| share.id < next && share.level <= share.burst && share.burst > 0;
        let holder = |share: &Share| (share.node, share.is_implicit());
        let is_once =
            |(place, share): (usize, &Share)| !self.iter().skip(place + 1).any(|it| holder(it) == holder(share));
        self.iter().all(each) && self.iter().enumerate().all(is_once)
    }
}
