//! The accounts of a quota: which of the tokens taken from it are used, held or unconfirmed.
//!
//! The meter counts all three as one sum, which keeps the limit. *Held* tokens are the unreported part of live
//! allowances. When a holder's time or tenancy ends without a close, they become *unconfirmed*: the allowance stays as
//! an expired one, which the same process can still close. The rest of the sum is *used*.
//!
//! A quota's standing share is an allowance that lasts as long as its node's tenancy, so it is reported, kept for calls
//! in flight and closed late like any other.
//!
//! INVARIANT: `used <= admitted <= used + held + unconfirmed + forgiven`, apart from overruns that no node has reported
//! yet (checked after every entry by the simulation).

use super::{Allowance, AllowanceId, Bucket, Incarnation, Limit, Meter, Terms};
use crate::{
    Feature,
    allowance::{Acquire, BucketId, Grant, Tenancies},
    cap::{LIMIT_TOKENS_MAX, QUOTA_SHARE_PART},
    limit::Rule,
    member::NodeId,
    plan::SubjectLimit,
    time::{At, Wall},
};
use serde::{Deserialize, Serialize};
use std::sync::{Arc, LazyLock};

/// Processes whose last charge one bucket remembers. The oldest is dropped first, so a crash loop cannot grow the list.
const RECEIPTS_MAX: usize = 256;
/// How long a receipt is kept at least, so that a charge that is repeated in the next window does not count again.
const RECEIPT_MS: u64 = 3_600_000;
/// An excess is dropped after this many windows without a request. This bounds the work of starting a window.
const IDLE_WINDOWS_MAX: usize = 60;

/// The tally of most quotas between their uses. All such buckets share it.
static EMPTY_TALLY: LazyLock<Arc<QuotaTally>> = LazyLock::new(Arc::default);

/// What a quota's bucket knows beyond its meter and its allowances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaTally {
    /// The live allowances that are standing shares.
    standing: Vec<StandingAllowance>,
    /// Unconfirmed tokens that no close can return, because their allowances are no longer recorded.
    pub(super) written_off: u64,
    /// Unconfirmed tokens that operators made available again in this window.
    forgiven: u64,
    /// Use in this window that no granted token covered. With a book: the part of `carried` that is the book's.
    pub(super) charged: u64,
    /// See [`QuotaUse::carried`].
    pub(super) carried: u64,
    /// Allowances with a lower id were granted in an earlier window.
    pub(super) first_id: AllowanceId,
    /// The last charge of each process, oldest first.
    receipts: Vec<ChargeReceipt>,
}

/// Marks an allowance as a standing share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StandingAllowance {
    /// The allowance's id.
    pub id: AllowanceId,
    /// The number of the node's tenancy at the grant. The allowance expires when that tenancy ends.
    pub tenancy: u32,
    /// The limit's generation at the grant.
    pub generation: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ChargeReceipt {
    process: (NodeId, Incarnation),
    number: u64,
    at: Wall,
}

/// A quota's tokens in the current window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuotaUse {
    /// Reported as spent.
    pub used: u64,
    /// Granted to a live process, and not reported yet.
    pub held: u64,
    /// Granted to a process that lost its right to spend them before its final report.
    pub unconfirmed: u64,
    /// Use of earlier windows that is deducted from this one: their excess, and the spending of their shares that
    /// were still valid when this window began.
    pub carried: u64,
    /// No longer unconfirmed, because an operator made them available again.
    pub forgiven: u64,
}

/// A request for a standing share of a quota, or for a top-up.
pub(crate) struct QuotaShareWanted<'a> {
    pub(crate) acquire: &'a Acquire,
    pub(crate) share: super::ShareWanted,
    /// See [`super::QuotaReport::WantsShare`].
    pub(crate) target: u64,
    pub(crate) call: u64,
}

impl Bucket {
    /// The bucket's tally; `None` for a rate, and for a quota that has not changed since [`crate::Feature::Tallies`].
    #[must_use]
    pub fn tally(&self) -> Option<&QuotaTally> {
        self.tally.as_deref()
    }

    /// Attaches the tally that was read with the bucket's record.
    #[must_use]
    pub fn with_tally(self, tally: QuotaTally) -> Self {
        let tally = if tally == **EMPTY_TALLY { Arc::clone(&EMPTY_TALLY) } else { Arc::new(tally) };
        Self { tally: Some(tally), ..self }
    }

    /// Like [`Bucket::full`], with a tally. A quota that a restore marked as used up is unconfirmed.
    #[must_use]
    pub fn tallied(limit: &Limit, at: At) -> Self {
        let mut bucket = Self::full(limit, at);
        bucket.begin_tally();
        bucket.write_off(bucket.meter.gone());
        bucket
    }

    /// Gives a quota its tally, unless it has one.
    pub(crate) fn begin_tally(&mut self) {
        if self.is_quota() {
            self.tally.get_or_insert_with(|| Arc::clone(&EMPTY_TALLY));
        }
    }

    pub(crate) const fn is_quota(&self) -> bool {
        matches!(self.rule(), Rule::Quota(_))
    }

    /// The accounts of a quota.
    #[must_use]
    pub fn quota_use(&self) -> QuotaUse {
        let (written_off, carried, forgiven) =
            self.tally().map_or((0, 0, 0), |tally| (tally.written_off, tally.carried, tally.forgiven));
        let (held, unconfirmed) = (self.held(), self.left_in(|it| it.expired).saturating_add(written_off));
        let used = self.meter.gone().saturating_sub(held).saturating_sub(unconfirmed).saturating_sub(carried);
        QuotaUse { used, held, unconfirmed, carried, forgiven }
    }

    /// A quota's bucket that continues from known counts, in the window of `at`. Without [`crate::Feature::Tallies`], the unconfirmed
    /// tokens count as used.
    #[must_use]
    pub fn resumed(limit: &Limit, at: At, used: u64, unconfirmed: u64, feature_level: u32) -> Self {
        let mut bucket = Self::full(&Limit { spent_until: Wall(0), ..*limit }, at);
        if Feature::Tallies.is_at(feature_level) {
            bucket.begin_tally();
        }
        bucket.overdraw(used, unconfirmed);
        bucket
    }

    /// The live allowances that are standing shares.
    pub fn standing(&self) -> impl Iterator<Item = (&StandingAllowance, &Allowance)> {
        let marks = self.tally.iter().flat_map(|tally| &tally.standing);
        marks.filter_map(|mark| Some((mark, self.allowances.get(mark.id)?)))
    }

    pub(crate) fn is_standing(&self, id: AllowanceId) -> bool {
        self.tally().is_some_and(|tally| tally.standing.iter().any(|mark| mark.id == id))
    }

    /// The remainder that a process adds to its own tokens for the `RateLimit` header. Tokens of a quota that other
    /// processes hold still belong to the caller.
    pub(crate) fn left_for(&self, asker: &Acquire) -> u64 {
        if self.tally.is_none() || !self.is_quota() {
            return self.available();
        }
        let of_others = self.left_in(|it| !it.expired && !it.is_of(asker));
        self.rule().burst().saturating_add(of_others).saturating_sub(self.meter.gone())
    }

    /// The reply to a report on an allowance of the bucket `id`, if that is a standing share.
    pub(crate) fn remainder(&self, id: &BucketId, asker: &Acquire, allowance: AllowanceId) -> Option<Grant> {
        let left = self.is_standing(allowance).then(|| self.left_for(asker))?;
        Some(Grant { bucket: id.clone(), allowance: AllowanceId::MAX, amount: 0, ttl_us: 0, left })
    }

    pub(super) fn left_in(&self, which: impl Fn(&Allowance) -> bool) -> u64 {
        self.allowances.values().filter(|it| which(it)).map(Allowance::left).fold(0, u64::saturating_add)
    }

    /// Keeps tokens unconfirmed whose allowance or share is no longer recorded.
    pub(super) fn write_off(&mut self, tokens: u64) {
        if tokens > 0 && self.is_quota() {
            edit_tally(&mut self.tally, |tally| tally.written_off = tally.written_off.saturating_add(tokens));
        }
    }

    /// Step 2, for standing allowances: one whose tenancy has ended expires now.
    pub(super) fn end_standing(&mut self, at: At, tenancies: &Tenancies) {
        let Some(tally) = &self.tally else { return };
        for mark in &tally.standing {
            let Some(allowance) = self.allowances.get_mut(mark.id) else { continue };
            if tenancies.get(&allowance.node).is_none_or(|tenancy| tenancy.number != mark.tenancy) {
                allowance.expires = allowance.expires.min(at.tick);
            }
        }
        self.keep_marks(|allowance| allowance.expires > at.tick);
        if !self.is_quota() {
            // The limit has become a rate. Only the shares that are still out matter.
            let standing = self.tally().map(|tally| tally.standing.clone()).unwrap_or_default();
            self.tally = (!standing.is_empty()).then(|| Arc::new(QuotaTally { standing, ..QuotaTally::default() }));
        }
    }

    /// Whether nodes hold tokens of a quota's open window, and step 2 would expire none.
    pub(crate) fn has_only_live_allowances(&self, at: At, tenancies: &Tenancies) -> bool {
        let is_of_tenant = |(mark, allowance): (&StandingAllowance, &Allowance)| {
            tenancies.get(&allowance.node).is_some_and(|tenancy| tenancy.number == mark.tenancy)
        };
        self.is_quota()
            && at.wall < self.window_end()
            && self.shares.is_empty()
            && !self.allowances.is_empty()
            && self.allowances.values().all(|allowance| !allowance.expired && allowance.expires > at.tick)
            && self.standing().all(is_of_tenant)
    }

    /// Drops the marks of allowances that were closed.
    pub(super) fn unmark_closed(&mut self) {
        self.keep_marks(|_| true);
    }

    /// Keeps the marks of the allowances that exist and pass the test.
    fn keep_marks(&mut self, keeps: impl Fn(&Allowance) -> bool) {
        let is_kept = |mark: &StandingAllowance| self.allowances.get(mark.id).is_some_and(&keeps);
        if self.tally.as_ref().is_some_and(|tally| !tally.standing.iter().all(is_kept)) {
            edit_tally(&mut self.tally, |tally| {
                tally.standing.retain(is_kept);
                tally.standing.shrink_to_fit();
            });
        }
    }

    /// Starts the window that contains `at`. Shares that may still be spent count in it, and so does the excess that
    /// charges caused in the last window.
    pub(super) fn begin_window(&mut self, at: At) {
        let carried = self.excess(at.wall);
        self.shares.retain(|share| share.ends > at.tick);
        self.allowances.retain(|allowance| !allowance.expired);
        self.meter.begin_window(at, self.held().saturating_add(carried));
        edit_tally(&mut self.tally, |tally| {
            (tally.written_off, tally.forgiven, tally.charged, tally.carried) = (0, 0, 0, carried);
            tally.first_id = self.allowances.iter().last().map_or(0, |(id, _)| id.saturating_add(1));
            tally.receipts.retain(|receipt| receipt.at.plus_ms(RECEIPT_MS) > at.wall);
        });
    }

    /// Starts the bucket of a deleted limit or consumer again, under `limit`. It is full, apart from what nodes hold.
    ///
    /// INVARIANT: this precedes step 2. An allowance that has expired since the bucket was stored may have been spent
    /// under the new limit (`a_recreated_limit_counts_only_the_tokens_that_nodes_still_hold`).
    pub(crate) fn start_afresh(&mut self, limit: &Limit, at: At) {
        self.allowances.retain(|allowance| !allowance.expired);
        (self.meter, self.generation, self.billing) = (Meter::full(limit.rule, at), limit.generation, None);
        self.meter.take(self.held());
        self.begin_tally();
        edit_tally(&mut self.tally, |tally| {
            let QuotaTally { standing, receipts, .. } = std::mem::take(tally);
            *tally = QuotaTally { standing, receipts, ..QuotaTally::default() };
        });
    }

    /// The same for a rate whose consumer has been replaced. A node closes what it holds before it serves the new one.
    pub(crate) fn start_for_namesake(&mut self, limit: &Limit, at: At) {
        self.allowances.retain(|_| false);
        self.shares.disinherit();
        self.unmark_closed();
        self.start_afresh(limit, at);
    }

    /// Keeps the spending of an earlier window's share out of `used`. It may have happened in either window, so it is
    /// deducted from this one, but must not be billed in it.
    pub(super) fn note_spending(&mut self, id: AllowanceId, tokens: u64) {
        let is_of_earlier_window = self.tally().is_some_and(|tally| id < tally.first_id);
        if self.is_from_before_reset(id) {
            self.clear(tokens, if is_of_earlier_window { 0 } else { tokens });
        } else if is_of_earlier_window {
            edit_tally(&mut self.tally, |tally| tally.carried = tally.carried.saturating_add(tokens));
        }
    }

    /// Step 3. Returns an earlier window's share in full, if its holder had stopped spending it when this window began.
    /// The cluster cannot know that by itself, because its ticks stand still during an election.
    pub(crate) fn release(&mut self, asker: &Acquire, id: AllowanceId, ago_us: u64, now: Wall) -> bool {
        // The holder's clock may be 1 % fast.
        let stopped = Wall(now.0.saturating_sub(ago_us / 1_010));
        let was_in_time = self
            .rule()
            .window()
            .is_some_and(|window| stopped <= window.start(Wall(self.window_end().0.saturating_sub(1))));
        let earlier = self.allowances.get(id).filter(|it| it.is_of(asker) && !self.is_of_this_window(id));
        let Some(tokens) = earlier.filter(|_| was_in_time).map(Allowance::left) else { return false };
        self.allowances.remove(id);
        self.unmark_closed();
        self.meter.give_back(tokens, self.held());
        true
    }

    /// Whether a quota that admits everything has counted half of what the meter can hold.
    pub(crate) fn nears_false_ceiling(&self) -> bool {
        self.is_quota() && self.rule().is_unlimited() && self.meter.gone() > LIMIT_TOKENS_MAX / 2
    }

    /// Forgets the use beyond that half if the subject has no ceiling. The ledger still has it.
    pub(crate) fn lift_ceiling(&mut self, subject: &SubjectLimit) -> bool {
        let has_none = subject.is_unlimited() || subject.overage == LIMIT_TOKENS_MAX;
        let surplus = if has_none { self.quota_use().used.saturating_sub(LIMIT_TOKENS_MAX / 2) } else { 0 };
        self.meter.give_back(surplus, self.held());
        surplus > 0
    }

    pub(crate) fn has_debts(&self) -> bool {
        self.tally().is_some_and(|tally| tally.charged > 0 || tally.carried > 0)
    }

    /// Forgets what earlier windows and charges have deducted from this one. The caller corrects the meter.
    pub(crate) fn forget_debts(&mut self) {
        edit_tally(&mut self.tally, |tally| (tally.charged, tally.carried) = (0, 0));
    }

    /// Records that a late report has put forgiven tokens beyond doubt.
    pub(super) fn settle_forgiven(&mut self, tokens: u64) {
        edit_tally(&mut self.tally, |tally| tally.forgiven = tally.forgiven.saturating_sub(tokens));
    }

    /// Whether an allowance was granted in the current window.
    pub(crate) fn is_of_this_window(&self, id: AllowanceId) -> bool {
        self.tally().is_none_or(|tally| id >= tally.first_id)
    }

    /// The confirmed use beyond the quota that the windows before `now` have not paid for. An excess that comes from
    /// lowering the limit is not carried.
    fn excess(&self, now: Wall) -> u64 {
        let (Rule::Quota(quota), Some(tally)) = (self.rule(), self.tally()) else { return 0 };
        let beyond = self.quota_use().used.saturating_add(tally.carried).saturating_sub(quota.amount);
        let mut excess = beyond.min(tally.charged.saturating_add(tally.carried));
        let mut end = self.window_end();
        for _ in 0..IDLE_WINDOWS_MAX {
            end = quota.window.end(end);
            if excess == 0 || end > now {
                return excess;
            }
            excess = excess.saturating_sub(quota.amount);
        }
        0
    }

    /// Step 3. Returns in full the allowances of requests whose replies the process will never accept.
    pub(crate) fn void(&mut self, asker: &Acquire, first: u64, last: u64) -> bool {
        let is_void = |it: &Allowance| it.is_of(asker) && (first..=last).contains(&it.request);
        let (tokens, before) = (self.left_in(is_void), self.allowances.len());
        self.allowances.retain(|it| !is_void(it));
        self.unmark_closed();
        self.meter.give_back(tokens, self.held());
        self.allowances.len() < before
    }

    /// Step 3. Books use that no token covered, once for each `number` of a process.
    pub(crate) fn charge(&mut self, asker: &Acquire, number: u64, tokens: u64, at: Wall) {
        let process = (asker.node, asker.incarnation);
        let Some(tally) = &mut self.tally else { return };
        if tally.receipts.iter().any(|receipt| receipt.process == process && receipt.number >= number) {
            return;
        }
        let tally = Arc::make_mut(tally);
        tally.receipts.retain(|receipt| receipt.process != process);
        if tally.receipts.len() >= RECEIPTS_MAX {
            tally.receipts.remove(0);
        }
        tally.receipts.push(ChargeReceipt { process, number, at });
        tally.charged = tally.charged.saturating_add(tokens);
        self.overdraw(tokens, 0);
    }

    /// Adds to a quota's counts, even beyond its amount.
    pub(crate) fn overdraw(&mut self, used: u64, unconfirmed: u64) {
        if self.is_quota() {
            let room = LIMIT_TOKENS_MAX.saturating_sub(self.meter.gone());
            let used = used.min(room);
            let unconfirmed = unconfirmed.min(room.saturating_sub(used));
            self.meter.take(used.saturating_add(unconfirmed));
            self.write_off(unconfirmed);
        }
    }

    /// Whether more was taken than the quota has, so that the tokens in its shares are no longer covered.
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.meter.gone() > self.rule().burst()
    }

    /// Makes the unconfirmed tokens available, and returns their number. Their allowances are forgotten, so that a late
    /// close cannot return the tokens a second time.
    pub(crate) fn forgive(&mut self) -> u64 {
        let tokens = self.quota_use().unconfirmed;
        if self.tally.is_none() {
            return 0;
        }
        edit_tally(&mut self.tally, |it| (it.written_off, it.forgiven) = (0, it.forgiven.saturating_add(tokens)));
        self.allowances.retain(|allowance| !allowance.expired);
        self.meter.give_back(tokens, self.held());
        tokens
    }

    /// Step 4. Grants a standing allowance that brings the process's tokens up to its target, and returns whether it
    /// did. It includes the `least` tokens that waiting requests were allotted.
    pub(crate) fn grant_standing(&mut self, at: At, terms: Terms, wanted: &QuotaShareWanted<'_>) -> bool {
        let QuotaShareWanted { acquire, share, target, call } = *wanted;
        let members = u64::from(share.members.max(1));
        let most = (self.rule().burst() / members / QUOTA_SHARE_PART).max(call);
        let held = self.left_in(|it| !it.expired && it.is_of(acquire));
        let spare = self.grantable(at, terms).saturating_sub(share.promised);
        let missing = target.max(call).saturating_sub(held).max(share.least);
        let granted = missing.min(most.saturating_sub(held)).min(spare);
        // Near the end of a quota, tokens go only to waiting requests, so that none sits idle on the wrong node.
        let is_needed = share.least > 0 || granted.max(call).saturating_mul(members).saturating_mul(2) <= spare;
        let ttl_us = self.share_ttl_us(at);
        let is_open = self.is_quota() && ttl_us > terms.ttl_us && self.shares.paused_until() <= at.tick;
        let Some(tally) = self.tally.as_mut().filter(|_| is_open && is_needed && granted >= share.least.max(1)) else {
            return false;
        };
        let tally = Arc::make_mut(tally);
        tally.standing.reserve_exact(1);
        tally.standing.push(StandingAllowance { id: share.id, tenancy: share.tenancy, generation: self.generation });
        let Acquire { node, incarnation, request, .. } = *acquire;
        let expires = terms.end(at, ttl_us);
        self.grant(
            share.id,
            Allowance { node, incarnation, request, granted, spent: 0, ttl_us, expires, expired: false },
        );
        true
    }

    /// Whether the tally is in a reachable state.
    pub(super) fn check_tally(&self) -> bool {
        self.tally().is_none_or(|tally| {
            let counted = [self.left_in(|_| true), self.shares.burst(), tally.written_off, tally.carried];
            tally.receipts.len() <= RECEIPTS_MAX
                && tally.standing.is_sorted_by(|one, next| one.id < next.id)
                && self.standing().filter(|(_, it)| !it.expired).count() == tally.standing.len()
                && (!self.is_quota() || counted.into_iter().fold(0, u64::saturating_add) <= self.meter.gone())
        })
    }
}

/// Changes a tally, if there is one. A tally that has become empty is replaced by the shared one.
pub(super) fn edit_tally(tally: &mut Option<Arc<QuotaTally>>, change: impl FnOnce(&mut QuotaTally)) {
    if let Some(tally) = tally {
        change(Arc::make_mut(tally));
        if *tally == *EMPTY_TALLY {
            *tally = Arc::clone(&EMPTY_TALLY);
        }
    }
}

impl Allowance {
    /// Whether it was granted to the process that sent `acquire`.
    pub(crate) const fn is_of(&self, acquire: &Acquire) -> bool {
        self.node == acquire.node && self.incarnation == acquire.incarnation
    }
}
