//! The book of one quota and subject: the rules of `docs/billing.md`, as if every cost were known at its admission.
//! Nothing here knows of nodes, reports or the registry. The layouts are frozen.
//!
//! ```text
//! quota left   = amount + granted - quota
//! overage left = allowed overage - overage
//! room         = quota left + balance + overage left - carried
//! ```
//!
//! No difference goes below 0. Use takes quota, then balance, then overage, and the rest is owed. Every other change is
//! a [`BookStep`].

use super::{
    record::{UsageFigures, figure},
    sparse::shared_default,
};
use crate::{bucket::AllowanceId, limit::Window, name::Name, time::Wall};
use serde::{Deserialize, Serialize};

/// A debt is dropped after this many windows without use, so that its account need not be kept.
pub(super) const IDLE_WINDOWS_MAX: u64 = 60;
/// Counts that an undone edit can resume: more than there are kinds of window. The one that ends first is dropped.
pub(super) const PARKED_MAX: usize = 8;

/// What the registry gives a subject, without its grants and credit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BookTerms {
    /// With the billing day. `None` while the limit is no quota.
    pub(super) window: Option<Window>,
    pub(super) end: Wall,
    pub(super) unit: Option<Name>,
    /// `u64::MAX` if it is unlimited. The same goes for `overage`.
    pub(super) amount: u64,
    pub(super) overage: u64,
    /// Whether use beyond the room is overage instead of owed.
    pub(super) is_shadow: bool,
}

/// The use since the last end of a window, reset or deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BookCount {
    /// The first allowance that belongs to it.
    pub(super) first: AllowanceId,
    /// Measured and estimated use, whatever has paid for it.
    pub(super) used: u64,
    pub(super) quota: u64,
    pub(super) overage: u64,
    /// Unconfirmed tokens on which no report can arrive.
    pub(super) lost: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccountBook {
    pub(super) count: BookCount,
    pub(super) balance: u64,
    /// What the count has taken of the balance.
    pub(super) credit: u64,
    /// The first allowance that can draw on the balance. Earlier ones drew on one that was deleted.
    pub(super) life: AllowanceId,
    pub(super) granted: u64,
    /// The window's grants that were not taken back, which a reset renews.
    pub(super) renewable: u64,
    pub(super) owed: u64,
    /// The part of `owed` from this period.
    pub(super) payable: u64,
    /// This period's measured use that is neither credit nor overage.
    pub(super) unpaid: u64,
    pub(super) carried: u64,
    /// The counts of the windows that edits have interrupted.
    pub(super) parked: Vec<(BookTerms, BookCount)>,
}

shared_default!(AccountBook);

/// A change other than use. INVARIANT: nothing in a step depends on which reports have arrived
/// (`the_time_of_a_report_changes_no_bill`). Add new variants at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BookStep {
    /// Another amount or allowed overage.
    Terms,
    /// The period has ended within its window.
    PeriodEnd,
    /// The window has ended, and so many after it.
    WindowEnd(u64),
    /// Another window, unit or kind of limit.
    Edit,
    /// A grant for this window.
    Grant(u64),
    /// An order of credit.
    Order(u64),
    /// Credit that a correction returns.
    Refund(u64),
    /// The take-back of a grant: its size, and the sum of the later grants that were not taken back.
    TakeGrant(u64, u64),
    /// The same for an order of credit.
    TakeOrder(u64, u64),
    /// An operator's reset.
    Reset,
    /// The consumer or the limit was deleted.
    Deletion,
    /// An edit or a restore has replaced the grants.
    Granted(u64),
    /// A deletion, an edit or a restore has replaced the credit. It includes what the count has taken.
    Credit(u64),
    /// The least use and the least lost tokens, as a rate or the cluster before a restore has counted them. Not billed.
    Inherit(u64, u64),
}

impl BookTerms {
    /// Whether both count the same thing in the same window.
    pub(super) fn is_same_window(&self, other: &Self) -> bool {
        self.is_like(other) && self.end == other.end
    }

    pub(super) fn is_like(&self, other: &Self) -> bool {
        self.window.map(Window::calendar) == other.window.map(Window::calendar) && self.unit == other.unit
    }
}

impl BookStep {
    pub(super) const fn ends_count(self) -> bool {
        matches!(self, Self::WindowEnd(_) | Self::Reset | Self::Deletion)
    }

    pub(super) const fn ends_period(self) -> bool {
        matches!(self, Self::PeriodEnd | Self::WindowEnd(_) | Self::Edit | Self::Deletion)
    }
}

impl AccountBook {
    /// What is left of the quota, the balance and the overage.
    pub(super) const fn pots(&self, terms: &BookTerms) -> [u64; 3] {
        let quota = terms.amount.saturating_add(self.granted).saturating_sub(self.count.quota);
        [quota, self.balance, terms.overage.saturating_sub(self.count.overage)]
    }

    /// The room before `carried` is withheld.
    pub(super) fn left(&self, terms: &BookTerms) -> u64 {
        self.pots(terms).into_iter().fold(0, u64::saturating_add)
    }

    pub(super) fn room(&self, terms: &BookTerms) -> u64 {
        self.left(terms).saturating_sub(self.carried)
    }

    /// What the next window would have to withhold.
    pub(super) fn debt(&self, terms: &BookTerms) -> u64 {
        self.owed.saturating_add(self.carried.saturating_sub(self.left(terms)))
    }

    /// Adds use, and returns its figures.
    pub(super) fn spend(&mut self, terms: &BookTerms, tokens: u64, is_estimate: bool) -> UsageFigures {
        let ([quota, credit, overage], rest) = divide(tokens, self.pots(terms));
        let (excess, owed) = if terms.is_shadow { (rest, 0) } else { (0, rest) };
        self.balance -= credit;
        add(&mut self.credit, credit);
        add(&mut self.count.used, tokens);
        add(&mut self.count.quota, quota + excess);
        add(&mut self.count.overage, overage);
        add(&mut self.owed, owed);
        add(&mut self.payable, owed);
        add(&mut self.unpaid, if is_estimate { 0 } else { quota + owed });
        figures(tokens, credit, overage + excess, is_estimate)
    }

    /// Takes a step from the terms `before` to those `after`. `next` is the first allowance after it. Returns the credit
    /// with which an order has paid for overruns.
    pub(super) fn apply(
        &mut self,
        step: BookStep,
        [before, after]: [&BookTerms; 2],
        next: AllowanceId,
    ) -> UsageFigures {
        let mut paid = UsageFigures::default();
        match step {
            BookStep::Terms | BookStep::PeriodEnd => {}
            BookStep::WindowEnd(idle) => self.end_window([before, after], idle, next),
            BookStep::Edit => self.edit([before, after], next),
            BookStep::Grant(size) => [&mut self.granted, &mut self.renewable].into_iter().for_each(|to| add(to, size)),
            BookStep::Order(size) => paid = self.order(size),
            BookStep::Refund(size) => add(&mut self.balance, size),
            BookStep::TakeGrant(size, _) => {
                self.granted -= self.takes(step, before).unwrap_or(0);
                self.renewable = self.renewable.saturating_sub(size);
            }
            BookStep::TakeOrder(..) => self.balance -= self.takes(step, before).unwrap_or(0),
            BookStep::Reset => {
                self.begin_count(next);
                (self.granted, self.parked) = (self.renewable, Vec::new());
            }
            BookStep::Deletion => {
                *self = Self { life: next, ..Self::default() };
                self.begin_count(next);
            }
            BookStep::Granted(size) => (self.granted, self.renewable) = (size, size),
            BookStep::Credit(0) => (self.balance, self.credit, self.life) = (0, 0, next),
            BookStep::Credit(size) => {
                (self.balance, self.credit) = (size.saturating_sub(self.credit), size.min(self.credit))
            }
            BookStep::Inherit(used, lost) => {
                let beyond = self.absorb(after, used.saturating_sub(self.count.used));
                add(&mut self.count.quota, beyond);
                (self.count.used, self.count.lost) = (used.max(self.count.used), lost.max(self.count.lost));
            }
        }
        self.owed = self.absorb(after, self.owed);
        self.payable = self.payable.min(self.owed);
        if step.ends_period() {
            (self.payable, self.unpaid) = (0, 0);
        }
        paid
    }

    /// What a take-back removes; `None` for another step. Orders are spent oldest first, so the later ones are left first.
    pub(super) fn takes(&self, step: BookStep, terms: &BookTerms) -> Option<u64> {
        let [quota, balance, _] = self.pots(terms);
        match step {
            BookStep::TakeGrant(size, later) => Some(size.min(quota.min(self.granted).saturating_sub(later))),
            BookStep::TakeOrder(size, later) => Some(size.min(balance.saturating_sub(later))),
            _ => None,
        }
    }

    /// Counts use under a shadow quota that is billed already, and of which the balance has paid so much.
    pub(super) const fn count_without_ceiling(&mut self, tokens: u64, credit: u64) {
        add(&mut self.count.used, tokens);
        add(&mut self.count.quota, tokens.saturating_sub(credit));
        add(&mut self.credit, credit);
    }

    /// Takes tokens from the quota and then from the overage, without billing them. Returns those that do not fit.
    pub(super) fn absorb(&mut self, terms: &BookTerms, tokens: u64) -> u64 {
        let [quota, _, overage] = self.pots(terms);
        let ([quota, overage], rest) = divide(tokens, [quota, overage]);
        add(&mut self.count.quota, quota);
        add(&mut self.count.overage, overage);
        rest
    }

    /// The current count and the parked ones.
    pub(super) fn counts_mut(&mut self) -> impl Iterator<Item = &mut BookCount> {
        std::iter::once(&mut self.count).chain(self.parked.iter_mut().map(|(_, count)| count))
    }

    fn order(&mut self, size: u64) -> UsageFigures {
        let paid = size.min(self.payable);
        let measured = paid.min(self.unpaid);
        add(&mut self.balance, size - paid);
        add(&mut self.credit, paid);
        self.owed = self.owed.saturating_sub(size);
        self.payable -= paid;
        self.unpaid -= measured;
        figures(0, measured, 0, false).plus(figures(0, paid - measured, 0, true))
    }

    fn end_window(&mut self, [before, after]: [&BookTerms; 2], idle: u64, next: AllowanceId) {
        let debt = self.debt(before);
        self.begin_count(next);
        (self.granted, self.renewable) = (0, 0);
        if idle < IDLE_WINDOWS_MAX {
            self.carried = debt.saturating_sub(self.left(after).saturating_mul(idle));
        }
    }

    fn edit(&mut self, [before, after]: [&BookTerms; 2], next: AllowanceId) {
        (self.granted, self.renewable) = (0, 0);
        if before.window.is_some() && !before.is_like(after) {
            self.parked.push((before.clone(), self.count));
            self.parked.sort_by_key(|(terms, _)| std::cmp::Reverse(terms.end));
            self.parked.truncate(PARKED_MAX);
        }
        if after.window.is_none() || before.unit != after.unit {
            self.begin_count(next);
        }
        for (_, parked) in self.parked.extract_if(.., |(terms, _)| terms.is_same_window(after)) {
            self.count = BookCount {
                first: self.count.first.min(parked.first),
                used: self.count.used.max(parked.used),
                quota: self.count.quota.max(parked.quota),
                overage: self.count.overage.max(parked.overage),
                lost: self.count.lost.max(parked.lost),
            };
        }
    }

    fn begin_count(&mut self, first: AllowanceId) {
        self.count = BookCount { first, ..BookCount::default() };
        (self.credit, self.owed, self.carried) = (0, 0, 0);
    }
}

/// What each pot takes in turn, and the rest.
pub(super) fn divide<const N: usize>(mut tokens: u64, pots: [u64; N]) -> ([u64; N], u64) {
    let parts = pots.map(|pot| {
        let part = pot.min(tokens);
        tokens -= part;
        part
    });
    (parts, tokens)
}

/// Use with its parts, as a record shows it. An estimate is never billed as overage.
pub(super) fn figures(tokens: u64, credit: u64, overage: u64, is_estimate: bool) -> UsageFigures {
    let [tokens, credit, overage] = [tokens, credit, overage].map(figure);
    match is_estimate {
        true => UsageFigures { estimated: tokens, credit_estimated: credit, ..UsageFigures::default() },
        false => UsageFigures { used: tokens, credit_used: credit, overage, ..UsageFigures::default() },
    }
}

pub(super) const fn add(to: &mut u64, tokens: u64) {
    *to = to.saturating_add(tokens);
}
