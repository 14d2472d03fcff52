//! A bucket under its subject's own amount: how it follows a change of plan, and what it hands to the usage history
//! when a window closes. [`crate::plan`] determines the amount, and [`crate::usage`] keeps the history.
//!
//! INVARIANT: a change of plan, override or billing day keeps a quota's count and the end of its current window
//! (`tests/plans.rs`). A new billing day takes effect when the next window begins.

use super::{AllowanceId, AllowanceUse, Bucket, Incarnation, Limit, Meter};
use crate::{
    Feature,
    allowance::Tenancies,
    cap::EXPIRED_ALLOWANCES_MAX,
    limit::{Rate, Rule, Window},
    member::NodeId,
    name::Name,
    plan::{AmountSource, SubjectLimit, TokenPlan},
    time::{At, Tick, Wall},
    usage::{LateAllowance, WindowUsage},
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Stands for 100 % in [`BucketBilling::notified`] if the use is lower, but a request no longer fits.
const DOES_NOT_FIT: u8 = 101;
/// The same for a request that exceeds all the credit that is left. The window may have no use at all.
const EXCEEDS_CREDIT: u8 = 102;

/// What a bucket keeps for plans and reports. All but `token_plan` belong to a quota's current window.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketBilling {
    /// The plan in the subject's newest token.
    token_plan: Option<TokenPlan>,
    /// The subject's plan when it was last known. The consumer may be deleted before the window closes.
    plan: Option<Name>,
    /// Tokens that operators have granted.
    granted: u64,
    /// Use that a reset has taken off the meter. It is still reported.
    cleared: u64,
    /// Use on the meter that is not this window's: an earlier kind of window has reported it, or it is that of a rate.
    reported: u64,
    /// Allowances with a lower id were granted before the last reset.
    reset_below: AllowanceId,
    /// The expired allowances that a reset has forgiven. What their holders still confirm counts as cleared.
    late: Vec<LateAllowance>,
    /// The highest threshold for which a notice was queued, in percent.
    notified: u8,
}

impl BucketBilling {
    /// Whether the bucket must stay stored although it is full.
    pub(super) const fn has_counts(&self) -> bool {
        self.granted > 0 || self.cleared > 0 || self.notified == EXCEEDS_CREDIT
    }
}

impl Bucket {
    /// What the bucket keeps for plans and reports, if anything.
    #[must_use]
    pub fn billing(&self) -> Option<&BucketBilling> {
        self.billing.as_deref()
    }

    /// Attaches what was read with the bucket's record.
    #[must_use]
    pub fn with_billing(mut self, billing: BucketBilling) -> Self {
        self.edit_billing(|own| *own = billing);
        self
    }

    /// Uses the memory of an equal value among `others`. The subjects of one plan usually have equal ones.
    pub(crate) fn share_billing<'a>(&mut self, mut others: impl Iterator<Item = &'a Self>) {
        if let Some(equal) = others.find(|other| other.billing == self.billing) {
            self.billing.clone_from(&equal.billing);
        }
    }

    /// The plan in the newest token with which the subject has asked for tokens.
    #[must_use]
    pub fn token_plan(&self) -> Option<TokenPlan> {
        self.billing()?.token_plan
    }

    /// For a restore: continues the window of `earlier`, a bucket of the old cluster, with its billing day. Of its
    /// grants, only those that the restored `subject` has remain.
    #[must_use]
    pub fn continuing(mut self, earlier: &Self, subject: &SubjectLimit) -> Self {
        if let (Meter::Quota { rule, window_end, .. }, Rule::Quota(old)) = (&mut self.meter, earlier.rule())
            && rule.window.calendar() == old.window.calendar()
            && rule.window != old.window
        {
            (rule.window, *window_end) = (old.window, earlier.window_end());
        }
        // The ids of the old cluster's allowances mean nothing here.
        self.with_billing(BucketBilling {
            granted: subject.granted,
            reset_below: 0,
            late: Vec::new(),
            ..earlier.billing().cloned().unwrap_or_default()
        })
    }

    /// Steps 1 and 2, under the subject's own amount. Returns the use of a window that this has closed. A caller that
    /// stores the bucket must add that to the history.
    pub(crate) fn advance(
        &mut self,
        subject: &SubjectLimit,
        at: At,
        tenancies: &Tenancies,
        tallies: bool,
    ) -> Option<WindowUsage> {
        if subject.has_leftover {
            self.start_afresh(&subject.limit, at);
        }
        if subject.standing.is_some() && self.window_end() <= at.wall {
            // The book says what the next window carries.
            self.forget_debts();
        }
        let (old, new) = (self.rule(), subject.limit.rule);
        let mut closed = None;
        if let (true, Rule::Quota(quota)) = (subject.level.has(Feature::Plans), old) {
            if tallies {
                self.begin_tally();
            }
            // The old window closes under the old amount.
            closed = self.turn(at, tenancies, new.window().filter(|_| old.is_like(&new)).unwrap_or(quota.window));
            if old.is_like(&new) {
                self.generation = subject.limit.generation;
                if at.wall < self.window_end() {
                    if subject.has_ledger() && new.burst() > self.rule().burst() {
                        self.arm_notices();
                    }
                    self.meter.edit_quota(|quota| quota.amount = new.burst());
                }
            } else {
                let cut = self.cut_window(at.wall, subject);
                closed = closed.or(cut);
            }
        }
        let raised = match (subject.level.has(Feature::Plans), old, new) {
            (_, Rule::Rate(old), Rule::Rate(new)) if subject.level.has(Feature::WholeRates) => {
                self.change_rate(old, new, &subject.limit, at);
                0
            }
            (true, Rule::Rate(old), Rule::Rate(new)) => self.follow_rate(old, new, subject, at),
            _ => 0,
        };
        self.refill(&subject.limit, at);
        if raised > 0 {
            self.meter.give_back(raised, self.held());
        }
        let was_rate = subject.level.has(Feature::LastingUsage) && old.window().is_none() && self.is_quota();
        if tallies || was_rate {
            self.begin_tally();
        }
        self.expire(at, tenancies);
        if was_rate {
            self.leave_unbilled(self.quota_use().used);
        }
        self.show(subject, at.wall);
        self.note_subject(subject, at.wall);
        closed
    }

    /// Whether a quota in its open window has all that [`Bucket::advance`] would note of its subject.
    pub(crate) fn follows(&self, subject: &SubjectLimit) -> bool {
        let none = BucketBilling::default();
        let own = self.billing().unwrap_or(&none);
        self.generation == subject.limit.generation
            && self.rule().is_like(&subject.limit.rule)
            && own.notified <= 100
            && own.token_plan == subject.token_plan
            && own.granted >= subject.granted
            && (!subject.knows_plan || own.plan == subject.plan)
    }

    /// Lets the thresholds follow the use again, after a request that did not fit has reached them.
    pub(super) fn arm_notices(&mut self) {
        self.edit_billing(|own| own.notified = own.notified.min(100));
    }

    /// Step 3, for a share that `end` closes or disowns. The share may be of a rate that has become a quota since.
    pub(crate) fn end_share(&mut self, subject: Option<&SubjectLimit>, end: impl FnOnce(&mut Self) -> bool) -> bool {
        let was_rate = self.is_quota() && self.shares.iter().any(|share| share.one_of > 0);
        if !was_rate || !subject.is_some_and(|subject| subject.level.has(Feature::LastingUsage)) {
            return end(self);
        }
        let before = self.quota_use().used;
        let has_ended = end(self);
        self.leave_unbilled(self.quota_use().used.saturating_sub(before));
        has_ended
    }

    /// Keeps tokens that a rate was missing out of the report. They count against the quota, but are no measure of use:
    /// an earlier quota may have reported them, or a crashed node may have lost them.
    fn leave_unbilled(&mut self, tokens: u64) {
        self.edit_billing(|own| own.reported = own.reported.saturating_add(tokens));
    }

    /// Switches to a subject's new rate. Nothing was granted since the last refill, so that time counts at the faster
    /// rate. Only an edit that slows the limit down counts from when it was made.
    fn change_rate(&mut self, old: Rate, new: Rate, limit: &Limit, at: At) {
        let is_edited = std::mem::replace(&mut self.generation, limit.generation) != limit.generation;
        if old != new {
            if !new.is_faster_than(&old) {
                let until = if is_edited { limit.changed.min(at.tick) } else { at.tick };
                self.meter.credit(until, self.held(), self.shares.rate_left());
            }
            self.meter.change_rate(new, self.held());
        }
    }

    /// The same below [`Feature::WholeRates`]. Returns the tokens that a larger burst adds.
    fn follow_rate(&mut self, old: Rate, new: Rate, subject: &SubjectLimit, at: At) -> u64 {
        let is_same_limit = self.generation == subject.limit.generation;
        if is_same_limit && old != new {
            if old.is_faster_than(&new) {
                self.meter.credit(at.tick, self.held(), self.shares.rate_left());
            }
            self.meter.take_over(Rule::Rate(new), Tick(0), at, self.held());
        }
        if is_same_limit || subject.source != AmountSource::Default { new.burst.saturating_sub(old.burst) } else { 0 }
    }

    /// Step 2 for a quota whose next window is of the kind `next`. Returns the use of the window that it closes.
    pub(crate) fn turn(&mut self, at: At, tenancies: &Tenancies, next: Window) -> Option<WindowUsage> {
        self.expire_holdings(at, tenancies);
        if !self.is_window_over(at) {
            return None;
        }
        let closed = self.closed_usage(at.wall);
        self.meter.edit_quota(|quota| quota.window = next);
        self.begin_window(at);
        self.edit_billing(|own| *own = BucketBilling { token_plan: own.token_plan, ..BucketBilling::default() });
        closed
    }

    /// Ends the window early, because the limit now has a rule of another kind. The meter keeps its count.
    fn cut_window(&mut self, now: Wall, subject: &SubjectLimit) -> Option<WindowUsage> {
        let (usage, reported) = (self.usage(), self.quota_use().used);
        let is_quota = subject.limit.rule.window().is_some();
        // The same count must not be announced again.
        let keeps_notices = is_quota && subject.level.has(Feature::LastingNotices);
        self.edit_billing(|own| {
            let (token_plan, reported) = (own.token_plan, if is_quota { reported } else { 0 });
            let notified = if keeps_notices { own.notified.min(100) } else { 0 };
            *own = BucketBilling { token_plan, reported, notified, ..BucketBilling::default() };
        });
        let mut usage = WindowUsage { end: now.min(self.window_end()), closed: Some(now), ..usage? };
        // Another quota takes over the tokens that are not confirmed, and reports them.
        usage.unconfirmed = if is_quota { 0 } else { usage.unconfirmed.saturating_add(usage.held) };
        usage.held = 0;
        usage.has_use().then_some(usage)
    }

    /// The accounts of a quota's current window, as reports show them; `None` for a rate.
    #[must_use]
    pub fn usage(&self) -> Option<WindowUsage> {
        let (window, end, counts) = (self.rule().window()?, self.window_end(), self.quota_use());
        let own = self.billing().cloned().unwrap_or_default();
        Some(WindowUsage {
            start: window.start(Wall(end.0.saturating_sub(1))),
            end,
            plan: own.plan,
            used: counts.used.saturating_add(own.cleared).saturating_sub(own.reported),
            held: counts.held,
            unconfirmed: counts.unconfirmed,
            forgiven: counts.forgiven,
            granted: own.granted,
            closed: None,
            ..WindowUsage::default()
        })
    }

    /// The accounts of a window that closes now; `None` if it had no use. Tokens that are still held become
    /// unconfirmed. The holders of expired allowances may yet confirm them.
    pub(crate) fn closed_usage(&self, now: Wall) -> Option<WindowUsage> {
        let usage = self.usage().filter(WindowUsage::has_use)?;
        Some(WindowUsage {
            held: 0,
            unconfirmed: usage.unconfirmed.saturating_add(usage.held),
            closed: Some(now.min(usage.end)),
            late: self.late_allowances(),
            ..usage
        })
    }

    /// Records what reports must know about the subject later.
    pub(crate) fn note_subject(&mut self, subject: &SubjectLimit, now: Wall) {
        let is_open = self.is_quota() && now < self.window_end();
        self.edit_billing(|own| {
            own.token_plan = subject.token_plan;
            if is_open {
                own.granted = own.granted.max(subject.granted);
                if subject.knows_plan {
                    own.plan.clone_from(&subject.plan);
                }
            }
        });
    }

    /// Makes a quota available again, apart from the tokens that nodes hold. `next` is the id of the next allowance.
    /// Nodes close their allowances when they learn of the reset, and what they had spent is then cleared too.
    pub(crate) fn reset(&mut self, next: AllowanceId) {
        let late = self.late_allowances();
        self.forgive();
        let counts = self.quota_use();
        self.forget_debts();
        self.clear(counts.used.saturating_add(counts.carried), counts.used);
        self.edit_billing(|own| {
            (own.reset_below, own.notified) = (next, own.notified.min(100));
            own.late.extend(late);
            own.late.drain(..own.late.len().saturating_sub(EXPIRED_ALLOWANCES_MAX));
        });
    }

    /// Gives a quota that was reset another billing day at once, unless its window has ended.
    pub(crate) fn move_to(&mut self, window: Window, now: Wall) {
        if let Meter::Quota { rule, window_end, .. } = &mut self.meter
            && now < *window_end
        {
            (rule.window, *window_end) = (window, window.end(now));
        }
    }

    /// Step 3, for an allowance that a reset has forgiven. Its tokens are available already, so only the report changes.
    pub(super) fn book_forgiven(&mut self, process: (NodeId, Incarnation), report: AllowanceUse) -> bool {
        let Some(own) = self.billing.as_mut().filter(|own| !own.late.is_empty()).map(Arc::make_mut) else {
            return false;
        };
        let Some(allowance) = own.late.iter_mut().find(|it| it.is_meant(process, &report)) else { return false };
        let (spent, settled) = allowance.book(report);
        own.cleared = own.cleared.saturating_add(spent);
        self.edit_billing(|own| own.late.retain(|it| !it.is_settled()));
        self.settle_forgiven(settled);
        settled > 0
    }

    /// The expired allowances of this window whose holders may yet confirm or return tokens.
    fn late_allowances(&self) -> Vec<LateAllowance> {
        let late = self.allowances.iter().filter(|(id, it)| it.expired && it.left() > 0 && self.is_of_this_window(*id));
        late.map(|(id, allowance)| LateAllowance::of(id, allowance)).collect()
    }

    pub(crate) fn is_from_before_reset(&self, id: AllowanceId) -> bool {
        self.is_quota() && self.billing().is_some_and(|own| id < own.reset_below)
    }

    /// Takes `tokens` off the meter, of which `used` stay in the report.
    pub(super) fn clear(&mut self, tokens: u64, used: u64) {
        self.meter.give_back(tokens, self.held());
        self.edit_billing(|own| own.cleared = own.cleared.saturating_add(used));
    }

    /// The subject's thresholds that the quota has reached since the last call, and the amount that they refer to.
    /// Unconfirmed tokens count only towards 100 %, because a caller is rejected when they are all that is left. So does
    /// a request of the cost `denied` that no longer fits.
    pub(crate) fn reached_thresholds(&mut self, subject: &SubjectLimit, denied: Option<u64>) -> (Vec<u8>, u64) {
        let whole = self.rule().burst();
        let amount =
            if subject.has_ledger() { subject.included.saturating_add(subject.credit).min(whole) } else { whole };
        if subject.thresholds == 0 || !self.is_quota() {
            return (Vec::new(), amount);
        }
        let counts = self.quota_use();
        let spent = counts.used.saturating_add(counts.carried);
        // Credit that is withheld for the last window's calls usually returns within seconds.
        let claimed = subject.standing.as_ref().map_or(0, |standing| standing.claimed(self));
        let gone = spent.saturating_add(counts.unconfirmed).saturating_sub(claimed);
        let share = || u8::try_from(spent.saturating_mul(100) / amount.max(1)).unwrap_or(100);
        let percent = if gone >= amount.max(1) { 100 } else { share() };
        let mut notified = self.billing().map_or(0, |own| own.notified);
        if subject.has_ledger() && notified < DOES_NOT_FIT {
            // A larger amount or a reset arms the thresholds again.
            notified = notified.min(percent);
        }
        let is_set = |percent: &u8| (subject.thresholds >> percent) & 1 == 1;
        let mut reached: Vec<u8> = (notified.saturating_add(1)..=percent).filter(is_set).collect();
        notified = reached.last().copied().unwrap_or(notified);
        let could_fit = |cost: u64| cost <= whole || (subject.is_booked && subject.credit > 0);
        let unmet = denied.filter(|cost| could_fit(*cost) && gone.saturating_add(*cost) > whole);
        if let Some(cost) = unmet.filter(|_| notified < 100 && is_set(&100)) {
            reached.extend((percent.max(notified).saturating_add(1)..=100).filter(is_set));
            notified = if cost <= whole { DOES_NOT_FIT } else { EXCEEDS_CREDIT };
        }
        self.edit_billing(|own| own.notified = notified);
        (reached, amount)
    }

    fn edit_billing(&mut self, edit: impl FnOnce(&mut BucketBilling)) {
        let mut own = self.billing().cloned().unwrap_or_default();
        edit(&mut own);
        if self.billing() != Some(&own) {
            self.billing = (own != BucketBilling::default()).then(|| Arc::new(own));
        }
    }
}
