//! The book of `docs/billing.md`, for one subject. It learns each cost at the call's admission, so it knows no nodes,
//! reports or doubt. It shares no code with the product.

use std::collections::BTreeMap;

/// What a subject is sold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub is_pro: bool,
    pub amount: u64,
    pub overage: u64,
    pub is_shadow: bool,
}

/// The record of one period, with its corrections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bill {
    pub is_pro: bool,
    pub amount: u64,
    pub granted: u64,
    pub used: i64,
    pub credit_used: i64,
    pub overage: i64,
    pub estimated: i64,
    pub credit_estimated: i64,
}

/// A window's kind and end, and whether it counts cents.
pub type CountKey = (u8, u64, bool);

#[derive(Clone, Debug, Default)]
pub struct Book {
    pub terms: Terms,
    quota: u64,
    overage: u64,
    pub granted: u64,
    pub balance: u64,
    pub owed: u64,
    /// The part of `owed` from this period.
    payable: u64,
    pub carried: u64,
    parked: BTreeMap<CountKey, (u64, u64)>,
    pub open: Bill,
    /// The ended periods that have use.
    pub closed: Vec<Bill>,
    /// So many of them took their credit from a balance that was deleted since.
    pub unrefundable: usize,
}

impl Book {
    pub fn room(&self) -> u64 {
        self.pots().iter().sum::<u64>().saturating_sub(self.carried)
    }

    /// What is left of the quota, the credit and the overage.
    fn pots(&self) -> [u64; 3] {
        let quota = (self.terms.amount + self.granted).saturating_sub(self.quota);
        [quota, self.balance, self.terms.overage.saturating_sub(self.overage)]
    }

    /// The measured and estimated use of all periods.
    pub fn total(&self) -> i64 {
        self.closed.iter().chain([&self.open]).map(|bill| bill.used + bill.estimated).sum()
    }

    pub fn spend(&mut self, mut tokens: u64, is_estimate: bool) {
        if tokens == 0 {
            return;
        }
        let all = tokens.cast_signed();
        let [quota, credit, mut overage] = self.pots().map(|pot| take(&mut tokens, pot));
        self.overage += overage;
        if self.terms.is_shadow {
            overage = take(&mut tokens, u64::MAX);
            self.quota += overage;
        }
        self.quota += quota;
        self.balance -= credit;

        self.owed += tokens;
        self.payable += tokens;
        if is_estimate {
            self.open.estimated += all;
            self.open.credit_estimated += credit.cast_signed();
        } else {
            self.open.used += all;
            self.open.credit_used += credit.cast_signed();
            self.open.overage += overage.cast_signed();
        }
        self.label();
    }

    /// Follows use, or a `limits` command.
    pub fn label(&mut self) {
        let Terms { is_pro, amount, .. } = self.terms;
        self.open = Bill { is_pro, amount: amount + self.granted, granted: self.granted, ..self.open };
    }

    /// Ends every step. New room absorbs an overrun, unbilled.
    pub fn adopt(&mut self, terms: Terms) {
        if terms.is_pro != self.terms.is_pro {
            self.end_period();
        }
        self.terms = terms;
        let [quota, _, overage] = self.pots();
        self.quota += take(&mut self.owed, quota);
        self.overage += take(&mut self.owed, overage);
        self.payable = self.payable.min(self.owed);
    }

    pub fn order(&mut self, amount: u64) {
        let paid = take(&mut self.payable, amount);
        take(&mut self.owed, amount);
        self.balance += amount - paid;
        let measured = paid.cast_signed().min(self.open.used - self.open.credit_used - self.open.overage);
        self.open.credit_used += measured;
        self.open.credit_estimated += paid.cast_signed() - measured;
    }

    /// `later` sums the newer orders of the same kind.
    pub fn take_back(&mut self, is_credit: bool, amount: u64, later: u64) {
        let left = if is_credit { self.balance } else { self.granted.min(self.pots()[0]) };
        *(if is_credit { &mut self.balance } else { &mut self.granted }) -= amount.min(left.saturating_sub(later));
    }

    pub fn reset(&mut self, granted: u64) {
        self.clear_counts();
        self.parked.clear();
        self.granted = granted;
    }

    pub fn end_window(&mut self) {
        let carried = self.owed + self.carried.saturating_sub(self.pots().iter().sum());
        self.end_period();
        self.clear_counts();
        (self.carried, self.granted) = (carried, 0);
    }

    /// Follows an edit of the window or the unit.
    pub fn recount(&mut self, from: CountKey, to: CountKey) {
        self.end_period();
        self.parked.insert(from, (self.quota, self.overage));
        if from.0 != to.0 {
            self.granted = 0;
        }
        if from.2 != to.2 {
            self.clear_counts();
            (self.balance, self.unrefundable) = (0, self.closed.len());
        }
        let (quota, overage) = self.parked.remove(&to).unwrap_or_default();
        (self.quota, self.overage) = (self.quota.max(quota), self.overage.max(overage));
    }

    pub fn delete(&mut self) {
        self.end_period();
        self.reset(0);
        (self.balance, self.unrefundable) = (0, self.closed.len());
    }

    fn end_period(&mut self) {
        let bill = std::mem::take(&mut self.open);
        self.closed.extend((bill.used + bill.estimated > 0).then_some(bill));
        self.payable = 0;
    }

    fn clear_counts(&mut self) {
        (self.quota, self.overage, self.owed, self.payable, self.carried) = (0, 0, 0, 0, 0);
    }
}

/// Takes at most `most`, and returns what it took.
fn take(from: &mut u64, most: u64) -> u64 {
    let taken = most.min(*from);
    *from -= taken;
    taken
}
