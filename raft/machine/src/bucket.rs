//! One bucket: its available tokens, and the allowances that nodes hold from it.
//!
//! All arithmetic is in integers. A bucket does not know why tokens are wanted. [`crate::allowance`] decides how many
//! each node gets, and calls the steps here in the only safe order: [`Bucket::refill`], [`Bucket::expire`],
//! [`Bucket::book`], [`Bucket::grant`].
//!
//! INVARIANT: after every step, available plus outstanding tokens plus those held in shares are at most the burst
//! (checked by `tests/bucket.rs`, [`crate::invariant::check`] and the simulation). Just after a limit is lowered more
//! may be outstanding, and then nothing is available.

mod allowances;
mod billing;
mod hold;
mod implicit;
mod meter;
mod recent_grants;
mod report;
mod shares;
mod shown;
mod sticky;
mod tally;

pub use allowances::AllowanceList;
pub use billing::BucketBilling;
pub use meter::{LoweredRate, Meter, MeterLevel};
pub(crate) use report::TAGGED_VALUE_MAX;
pub use report::{AllowanceUse, BucketReport, CrowdReport, PlaceReport, QuotaReport, UNCOVERED_TOKENS_MAX, UseReport};
pub use shares::{Share, Shares, WHOLE_RATE};
pub use sticky::TOKEN_FRACTIONS;
pub(crate) use tally::QuotaShareWanted;
pub use tally::{QuotaTally, QuotaUse, StandingAllowance};

use crate::{
    allowance::Tenancies,
    cap::{ALLOWANCES_PER_BUCKET_MAX, EXPIRED_ALLOWANCES_MAX, LIMIT_TOKENS_MAX, QUOTA_SHARE_PART, TERMS_MAX_US},
    limit::Rule,
    member::NodeId,
    time::{At, Tick, Wall},
};
use recent_grants::RecentGrants;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The id of an allowance. Never reused within a cluster.
pub type AllowanceId = u64;

/// A random id for one process of a node. A restarted node has a new incarnation and holds no tokens.
pub type Incarnation = u64;

/// The live state of one limit for one subject. A bucket that is full and has nothing outstanding is not stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bucket {
    meter: Meter,
    /// The generation of the limit that `meter` follows.
    generation: u64,
    allowances: AllowanceList,
    /// Tokens recently granted to each node, halved as time passes. When tokens are scarce, the least-served node goes
    /// first.
    served: RecentGrants,
    served_at: Tick,
    /// Serialized separately, so that a bucket without shares keeps its original encoding.
    #[serde(skip)]
    shares: Shares,
    /// Serialized separately, like the shares. Rates have none, and most quotas share the empty one.
    #[serde(skip)]
    tally: Option<Arc<QuotaTally>>,
    /// Serialized separately too. `None` stands for the default value.
    #[serde(skip)]
    billing: Option<Arc<BucketBilling>>,
}

/// Tokens that a node may spend locally until the allowance expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    /// The node that holds it.
    pub node: NodeId,
    /// The node's process.
    pub incarnation: Incarnation,
    /// The number of the request that obtained it.
    pub request: u64,
    /// Tokens granted.
    pub granted: u64,
    /// Tokens known to be spent.
    pub spent: u64,
    /// How long the holder may spend it, in microseconds from when it sent its request.
    pub ttl_us: u64,
    /// When the holder has certainly stopped spending. It includes the drift margin, so that later entries need not
    /// know the margin used at the grant.
    pub expires: Tick,
    /// Set on a quota's allowance after expiry. Its remainder is unconfirmed unless it is closed within the window.
    pub expired: bool,
}

/// How long allowances last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// How long a holder may spend an allowance, in microseconds.
    pub ttl_us: u64,
    /// How much longer the cluster counts it as outstanding, in microseconds of cluster time.
    pub margin_us: u64,
}

/// A limit's current rule, and the data needed to bring a bucket up to date with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limit {
    /// How much may be admitted.
    pub rule: Rule,
    /// Incremented each time the rule changes.
    pub generation: u64,
    /// When the rule was last changed, or unconfirmed tokens were last forgiven.
    pub changed: Tick,
    /// For a quota: until this time, absent buckets count as used up instead of full. Set by a restore.
    pub spent_until: Wall,
}

/// A request for a standing share.
#[derive(Clone, Copy, Debug)]
pub struct ShareWanted {
    /// The id to give the share.
    pub id: AllowanceId,
    /// The requesting node.
    pub node: NodeId,
    /// The number of the node's tenancy.
    pub tenancy: u32,
    /// The number of the request.
    pub request: u64,
    /// The number of members among which the bucket is divided.
    pub members: u32,
    /// The minimum initial level: the tokens already allotted to this request.
    pub least: u64,
    /// Tokens that must stay in the bucket, because other requests in this entry were allotted them.
    pub promised: u64,
}

/// How long requests wait for the tokens of recalled shares before they are denied.
const RECALL_US: u64 = 100_000;

/// How often the counts of recent grants are halved.
const SERVED_HALF_LIFE_US: u64 = 1_000_000;

/// The retry delay for tokens that other nodes hold: about as long as nodes keep unused tokens.
pub(crate) const ASK_AGAIN_US: u64 = 500_000;

/// The retry delay for a quota whose tokens may still come back, as from a node that was only paused. A longer delay is
/// always the end of the window.
pub const ASK_LATE_US: u64 = 10_000_000;

impl Bucket {
    /// The bucket that an absent one stands for: full, unless the limit marks its quota as used up.
    #[must_use]
    pub fn full(limit: &Limit, at: At) -> Self {
        Self {
            meter: if at.wall < limit.spent_until { Meter::spent(limit.rule, at) } else { Meter::full(limit.rule, at) },
            generation: limit.generation,
            allowances: AllowanceList::default(),
            served: RecentGrants::default(),
            served_at: at.tick,
            shares: Shares::default(),
            tally: None,
            billing: None,
        }
    }

    /// Whole tokens available.
    #[must_use]
    pub fn available(&self) -> u64 {
        self.meter.available()
    }

    /// Tokens that can be granted now. 0 at the very end of a window, where the grant would expire before it arrives,
    /// and when the bucket already has too many allowances.
    #[must_use]
    pub fn grantable(&self, at: At, terms: Terms) -> u64 {
        let has_room = self.allowances.len() < ALLOWANCES_PER_BUCKET_MAX;
        if has_room && self.ttl_us(at, terms) > 0 { self.available() } else { 0 }
    }

    /// Tokens that nodes may still spend from allowances.
    #[must_use]
    pub fn outstanding(&self) -> u64 {
        self.allowances
            .values()
            .filter(|allowance| !allowance.expired)
            .fold(0_u64, |sum, allowance| sum.saturating_add(allowance.left()))
    }

    /// The bucket's allowances, by id.
    #[must_use]
    pub const fn allowances(&self) -> &AllowanceList {
        &self.allowances
    }

    /// The bucket's standing shares.
    #[must_use]
    pub const fn shares(&self) -> &Shares {
        &self.shares
    }

    /// Attaches the shares that were read with the bucket's record.
    #[must_use]
    pub fn with_shares(self, shares: Shares) -> Self {
        Self { shares, ..self }
    }

    /// The most tokens that nodes may hold: the remainder of each allowance, plus the full capacity of each share.
    fn held(&self) -> u64 {
        self.outstanding().saturating_add(self.shares.burst())
    }

    /// The rule as of the bucket's last refill.
    #[must_use]
    pub const fn rule(&self) -> Rule {
        self.meter.rule()
    }

    /// The limit's generation for that rule.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The end of a quota's current window; `Wall(u64::MAX)` for a rate.
    #[must_use]
    pub const fn window_end(&self) -> Wall {
        self.meter.window_end()
    }

    /// Tokens recently granted to a node.
    #[must_use]
    pub fn served(&self, node: NodeId) -> u64 {
        let found = self.served.as_slice().iter().find(|(of, _)| *of == node);
        found.map_or(0, |(_, granted)| *granted)
    }

    /// Whether the bucket is equivalent to an absent one: full, with no allowances (even expired ones) and no shares.
    #[must_use]
    pub fn is_absent(&self) -> bool {
        let has_counts = self.tally().is_some_and(|tally| *tally != QuotaTally::default());
        let has_counts = has_counts || self.billing().is_some_and(BucketBilling::has_counts);
        self.allowances.is_empty() && self.shares.is_empty() && self.meter.is_full() && !has_counts
    }

    /// Whether the bucket is in a reachable state. One read from a file or received from another node may not be.
    /// `next` is the next allowance id, and `at` is the cluster time.
    #[must_use]
    pub fn check(&self, next: AllowanceId, at: At) -> bool {
        let is_quota = matches!(self.rule(), Rule::Quota(_));
        let sum = |keep: fn(&Allowance) -> bool| {
            let kept = self.allowances.values().filter(|allowance| keep(allowance));
            kept.fold(0_u128, |sum, allowance| sum + u128::from(allowance.left()))
        };
        let outstanding = sum(|allowance| !allowance.expired);
        let in_shares = u128::from(self.shares.burst());
        let latest = Tick(at.tick.0.saturating_add(2 * TERMS_MAX_US));
        let each = |(id, allowance): (AllowanceId, &Allowance)| {
            let is_counted = allowance.spent <= allowance.granted && allowance.granted <= LIMIT_TOKENS_MAX;
            is_counted && (is_quota || !allowance.expired) && (allowance.expires <= latest || self.is_standing(id))
        };
        self.allowances.are_in_order(next)
            && self.allowances.len() <= ALLOWANCES_PER_BUCKET_MAX
            && self.allowances.values().filter(|allowance| allowance.expired).count() <= EXPIRED_ALLOWANCES_MAX
            && self.allowances.iter().all(each)
            && self.check_tally()
            && outstanding <= u128::from(LIMIT_TOKENS_MAX)
            && self.shares.check(next)
            && self.meter.check(outstanding + in_shares, sum(|_| true) + in_shares, at)
            && self.served.as_slice().is_sorted_by(|(one, _), (next, _)| one < next)
            && self.served_at <= at.tick
    }

    /// Step 1. Refills for the elapsed time, and adopts a changed limit.
    ///
    /// The refill uses what nodes held before this entry. Capacity that a report or an expiry frees only now may have
    /// been occupied until a moment ago. Refilling it for the whole elapsed time could exceed `burst + rate·d`, by up
    /// to a whole burst in the case of expiry.
    pub fn refill(&mut self, limit: &Limit, at: At) {
        let (held, rate) = (self.held(), self.shares.rate_left());
        if limit.generation != self.generation {
            let changed = limit.changed.min(at.tick);
            // Refill at the old rate up to the change. If the bucket missed several changes, the rates in between are
            // unknown: it gets nothing for that time, and then refills at the new rate.
            if limit.generation == self.generation.saturating_add(1) {
                self.meter.credit(changed, held, rate);
            }
            if self.meter.take_over(limit.rule, changed, at, held) {
                // The kind of window changed. A late close from the old window must not return tokens to this one.
                self.write_off(self.left_in(|allowance| allowance.expired));
                self.allowances.retain(|allowance| !allowance.expired);
            }
            self.generation = limit.generation;
        }
        self.meter.credit(at.tick, held, rate);
        let halvings = at.tick.0.saturating_sub(self.served_at.0) / SERVED_HALF_LIFE_US;
        if halvings > 0 {
            self.served_at = Tick(self.served_at.0.saturating_add(halvings.saturating_mul(SERVED_HALF_LIFE_US)));
            self.served.halve(halvings);
        }
    }

    /// Step 2. Expires allowances and shares whose holder has certainly stopped. Their remaining tokens do not return,
    /// because the holder may have spent them. A quota then starts a new window if the current one has ended.
    pub fn expire(&mut self, at: At, tenancies: &Tenancies) {
        self.expire_holdings(at, tenancies);
        if self.is_window_over(at) {
            self.begin_window(at);
        }
    }

    fn expire_holdings(&mut self, at: At, tenancies: &Tenancies) {
        let in_shares = self.shares.burst();
        self.shares.retain(|share| !share.is_over(tenancies));
        self.write_off(in_shares.saturating_sub(self.shares.burst()));
        self.end_standing(at, tenancies);
        let has_ended = |allowance: &Allowance| allowance.expires <= at.tick;
        if matches!(self.rule(), Rule::Rate(_)) {
            self.allowances.retain(|allowance| !has_ended(allowance));
            return;
        }
        for allowance in self.allowances.values_mut() {
            allowance.expired |= has_ended(allowance);
        }
        let recorded = self.left_in(|_| true);
        self.allowances.forget_expired(EXPIRED_ALLOWANCES_MAX);
        self.write_off(recorded.saturating_sub(self.left_in(|_| true)));
    }

    /// Whether a quota's next window can begin. Holders stop before the window ends (see `ttl_us`), so allowances are
    /// outstanding then only after a wall clock jump. The new window waits for them, for at most one allowance lifetime.
    fn is_window_over(&self, at: At) -> bool {
        let has_ended = self.is_quota() && at.wall >= self.window_end();
        has_ended && self.allowances.iter().all(|(id, it)| it.expired || self.is_standing(id))
    }

    /// Step 3. Records a node's spend report, and returns whether it changed anything. A report is ignored if the
    /// allowance belongs to another node or process, or no longer exists: a token bucket may have refilled since, and a
    /// quota's next window must not get the tokens.
    pub fn book(&mut self, node: NodeId, incarnation: Incarnation, report: AllowanceUse) -> bool {
        let Some(allowance) = self.allowances.get_mut(report.allowance) else {
            return self.book_forgiven((node, incarnation), report);
        };
        if allowance.node != node || allowance.incarnation != incarnation {
            return false;
        }
        let before = allowance.spent;
        if self.tally.is_none() || report.spent != BucketReport::NEVER_HELD {
            allowance.spent = before.max(report.spent.min(allowance.granted));
        }
        let (spent, unspent) = (allowance.spent.saturating_sub(before), allowance.left());
        self.note_spending(report.allowance, spent);
        if report.is_closed {
            self.allowances.remove(report.allowance);
            self.unmark_closed();
            self.meter.give_back(unspent, self.held());
        }
        spent > 0 || report.is_closed
    }

    /// Step 3, for a share that its node has closed. Returns its remaining tokens to the bucket, up to the free
    /// capacity. An unknown share returns no tokens. The result is whether a share was closed.
    pub fn close_share(&mut self, node: NodeId, report: AllowanceUse) -> bool {
        let Some(share) = report.is_closed.then(|| self.shares.remove(node, report.allowance)).flatten() else {
            return false;
        };
        // What a deleted consumer has spent is not missing from its namesake's bucket.
        let spent = if share.generation == 0 { 0 } else { report.spent };
        self.meter.give_back(u64::from(share.burst).saturating_sub(spent), self.held());
        true
    }

    /// Step 3, for a node that reports holding no share. A share still recorded for it never arrived, and is removed
    /// without returning tokens. The result is whether there was such a share.
    pub fn disown_share(&mut self, node: NodeId) -> bool {
        let before = self.shares.len();
        self.shares.retain(|share| share.node != node || share.is_implicit());
        self.shares.len() < before
    }

    /// Step 4. Grants an allowance, which the caller has sized with [`Bucket::grantable`]. Never grants more than is
    /// available.
    pub fn grant(&mut self, id: AllowanceId, allowance: Allowance) {
        let granted = allowance.granted.min(self.available());
        let allowance = Allowance { granted, ..allowance };
        self.meter.take(granted);
        self.served.add(allowance.node, granted);
        self.allowances.insert(id, allowance);
    }

    /// Step 4, instead of an allowance of `least` tokens: grants a share that lasts as long as the node's tenancy.
    /// Returns whether it was granted. It must fit beside the `promised` tokens that others get in the same entry.
    pub fn grant_share(&mut self, at: At, terms: Terms, wanted: &ShareWanted) -> bool {
        self.grant_share_of_at_least(at, terms, wanted, 0)
    }

    /// Like [`Bucket::grant_share`], with a minimum for the capacity of a rate's share.
    fn grant_share_of_at_least(&mut self, at: At, terms: Terms, wanted: &ShareWanted, tokens: u64) -> bool {
        let one_of = wanted.members.max(self.implicit_one_of()).max(1);
        let (part, one_of, ends) = match self.rule() {
            Rule::Rate(rate) => ((rate.burst / u64::from(one_of)).max(tokens), one_of, Tick(u64::MAX)),
            Rule::Quota(quota) => {
                let ttl_us = self.share_ttl_us(at);
                // A share that expires as soon as an allowance would is not worth granting.
                let part = if ttl_us > terms.ttl_us { quota.amount / u64::from(one_of) / QUOTA_SHARE_PART } else { 0 };
                (part, 0, terms.end(at, ttl_us))
            }
            Rule::InFlight(_) => return false,
        };
        let spare = self.available().saturating_sub(wanted.promised);
        let level = u32::try_from(part.min(spare)).unwrap_or(u32::MAX);
        // A share that does not refill needs no capacity beyond its initial level.
        let burst = if one_of == 0 { level } else { u32::try_from(part).unwrap_or(u32::MAX) };
        let room = match self.rule() {
            rule @ (Rule::Rate(_) | Rule::InFlight(_)) => rule.burst().saturating_sub(self.held()),
            Rule::Quota(_) => self.available(),
        };
        let is_free = self.shares.paused_until() <= at.tick
            && self.shares.iter().all(|share| share.node != wanted.node || share.is_implicit());
        let is_free = is_free && self.shares.has_rate_for(one_of);
        if !is_free || u64::from(level) < wanted.least.max(1) || room.saturating_sub(wanted.promised) < burst.into() {
            return false;
        }
        self.meter.take(level.into());
        let ShareWanted { id, node, tenancy, request, .. } = *wanted;
        self.shares.add(Share { id, node, request, generation: self.generation, ends, tenancy, burst, level, one_of });
        self.meter.make_room(self.held());
        true
    }

    /// Pauses new shares, because not all waiting requests could be served. Returns whether the pause changed.
    pub(crate) fn pause_shares(&mut self, now: Tick) -> bool {
        let before = self.shares.paused_until();
        self.shares.pause(now, self.has_shares());
        self.shares.paused_until() != before
    }

    /// Whether shares were recalled so recently that their tokens may still return in time for waiting requests.
    /// An implicit share gets a lease: its node must first enforce the new bucket, and even a caller that has spent
    /// nothing there lacks those tokens until then.
    pub(crate) fn is_recalling(&self, now: Tick, terms: Terms) -> bool {
        let wait_us = if self.implicit_one_of() > 0 { terms.ttl_us } else { RECALL_US };
        self.has_shares() && self.shares.paused_for_us(now) < wait_us
    }

    fn has_shares(&self) -> bool {
        self.share_holders().next().is_some()
    }

    /// The node and the id of each standing share, of a rate or of a quota.
    pub fn share_holders(&self) -> impl Iterator<Item = (NodeId, AllowanceId)> {
        let standing = self.standing().map(|(mark, allowance)| (allowance.node, mark.id));
        self.shares.iter().map(|share| (share.node, share.id)).chain(standing)
    }

    /// How long a quota's share may be spent, in microseconds from when it was requested. It expires before the window
    /// ends on any clock within the assumed drift.
    pub(crate) fn share_ttl_us(&self, at: At) -> u64 {
        self.until_window_end_us(at) / 100 * 98
    }

    /// How long the holder may spend an allowance granted now, in microseconds. It never outlasts a quota's window on
    /// any clock within the assumed drift from the leader's.
    #[must_use]
    pub fn ttl_us(&self, at: At, terms: Terms) -> u64 {
        match self.rule() {
            Rule::Rate(_) | Rule::InFlight(_) => terms.ttl_us,
            // Two clocks, each off by the assumed 1 %.
            Rule::Quota(_) => terms.ttl_us.min(self.until_window_end_us(at) / 100 * 98),
        }
    }

    pub(crate) fn until_window_end_us(&self, at: At) -> u64 {
        self.window_end().0.saturating_sub(at.wall.0).saturating_mul(1_000)
    }

    /// The retry delay in microseconds after `tokens` were denied. Rejected clients are told this delay, and the node
    /// rejects locally for that long.
    ///
    /// For a rate, it is the time until the tokens have refilled if none are returned. For a quota that is definitely
    /// used up, it is the end of the window. While other nodes hold part of a quota the delay is shorter, because they
    /// may return tokens and only a node that asks again gets them.
    #[must_use]
    pub fn due_us(&self, tokens: u64, at: At) -> u64 {
        if tokens > self.rule().burst() || self.allowances.len() >= ALLOWANCES_PER_BUCKET_MAX {
            return ASK_AGAIN_US;
        }
        if !self.shares.is_empty() {
            // The shares were recalled and will be back soon. The bucket then refills at its full rate.
            return self.meter.missing_us(tokens).unwrap_or(ASK_AGAIN_US).clamp(1, ASK_AGAIN_US);
        }
        match self.meter.missing_us(tokens) {
            // Never 0: capacity held by other nodes is freed as they spend, and refills from then on.
            Some(due_us) => due_us.max(1),
            None if self.outstanding() > 0 => self.until_window_end_us(at).clamp(1_000, ASK_AGAIN_US),
            None if !self.allowances.is_empty() => self.until_window_end_us(at).clamp(1_000, ASK_LATE_US),
            None => self.until_window_end_us(at).max(1_000),
        }
    }
}

impl Limit {
    /// For a quota, a copy whose absent buckets count as used up until the current window ends. Others are unchanged.
    pub(crate) fn spent(self, now: Wall) -> Self {
        match self.rule {
            Rule::Quota(quota) => Self { spent_until: quota.window.end(now), ..self },
            Rule::Rate(_) | Rule::InFlight(_) => self,
        }
    }
}

impl Allowance {
    /// Tokens that are not known to be spent.
    #[must_use]
    pub const fn left(&self) -> u64 {
        self.granted.saturating_sub(self.spent)
    }
}

impl Terms {
    /// The terms, capped to what the arithmetic and the invariants allow.
    pub(crate) fn clamped(self) -> Self {
        Self { ttl_us: self.ttl_us.min(TERMS_MAX_US), margin_us: self.margin_us.min(TERMS_MAX_US) }
    }

    /// When the cluster expires an allowance that its holder may spend for `ttl_us`, counted from before `at`.
    pub(crate) const fn end(self, at: At, ttl_us: u64) -> Tick {
        Tick(at.tick.0.saturating_add(ttl_us).saturating_add(self.margin_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node holds millions. An `Arc` adds 16 bytes and mimalloc adds the alignment; its next size is 192.
    #[test]
    fn a_bucket_fits_into_a_block_of_160_bytes() {
        assert!(size_of::<Bucket>() + 16 + align_of::<Bucket>() <= 160, "{}", size_of::<Bucket>());
    }
}
