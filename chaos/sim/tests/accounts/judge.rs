//! Plays a story on a cluster and on the book, and compares each decision, `Retry-After`, balance and record. A failure
//! begins with the name of its law.

use super::{
    book::Bill,
    shop::{Cycle, DAY_MS, Offer, Order, Shop, Write, day_of_month},
    story::{Call, Move, Opening},
};
use std::ops::RangeInclusive;

pub type Judged = Result<(), String>;

/// A simulated cluster, or a real node.
pub trait Seller {
    fn now_ms(&self) -> u64;
    /// Returns when every node enforces the write.
    fn write(&mut self, write: Write);
    fn correct(&mut self, record: &str, by: i64, id: usize);
    /// Makes the calls at once, and returns when all have ended.
    fn call(&mut self, calls: &[Call]) -> Vec<Verdict>;
    fn jump_to(&mut self, wall_ms: u64);
    /// Gives the nodes the time to report that the manual names, unless the figures are right sooner.
    fn settle(&mut self, check: &dyn Fn(&Figures) -> Judged) -> Result<Figures, String>;
    fn restart(&mut self);
    fn back_up(&mut self);
    fn restore(&mut self);
    fn finalize(&mut self);
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Admitted,
    /// With the dates that its `Retry-After` may mean.
    Rejected(Option<RangeInclusive<u64>>),
    Undecided,
}

/// What the cluster says about the customer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Figures {
    /// The measured and estimated use of all periods.
    pub total: i64,
    pub credit_used: u64,
    pub overage: u64,
    pub balance: u64,
    /// Tokens that are available, or held by a node.
    pub left: u64,
    pub side_left: u64,
    pub records: Vec<Record>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its id, or that of the record which it corrects.
    pub period: String,
    pub until_ms: u64,
    pub bill: Bill,
}

pub struct Judge<S> {
    pub seller: S,
    pub shop: Shop,
    /// Becomes `Newest` when a tame story is finalized.
    pub opening: Opening,
    /// The tokens that running calls or a crashed node withhold, and the overruns that no node knows of yet.
    pub withheld: u64,
    pub unknown: u64,
    /// Whether a long call's overrun or a muted node's use can have arrived after a denial, since the last write.
    pub has_late_use: bool,

    pub transcript: Vec<String>,
    /// The rejections whose `Retry-After` was found right.
    pub rejections: u64,
    records: Vec<Record>,
    /// The earliest end of a window that an edit of the window or unit began.
    edited_until_ms: Option<u64>,
    was_shadow: bool,
    /// No window after this date is ended.
    pub last_ms: u64,
}

impl<S: Seller> Judge<S> {
    /// The date moves by at most `span_ms`.
    pub fn new(seller: S, opening: Opening, offer: Offer, span_ms: u64) -> Self {
        let (shop, last_ms) = (Shop::new(offer, seller.now_ms()), seller.now_ms() + span_ms);
        let (transcript, records) = (vec![format!("{opening:?}")], Vec::new());
        let mut judge = Self {
            seller,
            shop,
            opening,
            withheld: 0,
            unknown: 0,
            has_late_use: false,
            transcript,
            rejections: 0,
            records,
            edited_until_ms: None,
            was_shadow: false,
            last_ms,
        };
        judge.write(Write::PutLimit(offer));
        judge.write(Write::PutConsumer { is_pro: false, day: judge.shop.day });
        judge
    }

    pub fn take(&mut self, next: &Move) -> Judged {
        self.shop.pass(self.seller.now_ms());
        let Shop { offer, is_pro, day, end_ms, .. } = self.shop;
        let id = self.transcript.len();
        match *next {
            Move::Calls(ref calls) => return calls.iter().try_for_each(|call| self.call(&[*call])),
            Move::Crowd(ref calls) => return self.call(calls),
            Move::Probe { node, percent } => return self.probe(node, percent),
            Move::SwitchPlan => self.write(Write::PutConsumer { is_pro: !is_pro, day }),
            Move::Override(amount) if amount == self.shop.overridden => {}
            Move::Override(amount) => self.write(Write::Override(amount, offer.cycle)),
            Move::Grant(amount) => self.write(Write::Grant(Order { id, amount, is_credit: false })),
            Move::Credit(amount) => self.write(Write::Grant(Order { id, amount, is_credit: true })),
            Move::TakeBack(place) => {
                if let Some(order) = self.shop.orders.iter().cycle().nth(place).copied() {
                    self.write(Write::TakeBack(order));
                }
            }
            Move::Reset => self.write(Write::Reset),
            Move::Waive(place, tokens) => return self.waive(place, tokens.cast_signed()),
            Move::Amounts { amount, overage } => {
                self.write(Write::PutLimit(Offer {
                    amount,
                    overage: if offer.is_shadow { 0 } else { overage },
                    ..offer
                }));
            }
            Move::SwitchMode => self.write(Write::PutLimit(Offer { is_shadow: !offer.is_shadow, overage: 0, ..offer })),
            Move::Jump if end_ms > self.last_ms => {}
            Move::Jump => {
                // Unreported use of a share that outlives its window would count in both.
                self.audit()?;
                self.transcript.push("Jump".to_owned());
                self.seller.jump_to(self.shop.end_ms);
            }
            Move::Audit => drop(self.audit()?),
            Move::Restart => {
                self.transcript.push("Restart".to_owned());
                self.seller.restart();
            }
            Move::Restore(ref calls) => return self.restore(&[], calls, None),
            Move::Finalize => return self.finalize(),
            // The manual does not say what the remaining moves do to a month that a new billing day shortens.
            _ if self.shop.is_moving() => {}
            Move::Postpone(_) if offer.cycle != Cycle::Month || self.shop.book().open.used == 0 => {}
            Move::Postpone(days) => {
                self.write(Write::PutConsumer { is_pro, day: day_of_month(end_ms / DAY_MS + days) })
            }
            Move::Window(cycle) => return self.recount(Offer { cycle, ..offer }),
            Move::SwitchUnit => return self.recount(Offer { counts_cents: !offer.counts_cents, ..offer }),
            Move::SwitchPer => {
                self.write(Write::PutLimit(Offer { is_shared: !offer.is_shared, ..offer }));
                // The manual does not say that this ends the period, as a change of plan does.
                self.write(Write::PutConsumer { is_pro: !is_pro, day });
            }
            Move::Namesake => {
                self.write(Write::DeleteConsumer);
                self.write(Write::PutConsumer { is_pro: false, day });
                // Level 20 deletes the override of a shared account too, if it was once the consumer's own.
                if self.opening == Opening::Wild && self.shop.overridden.is_some() {
                    self.write(Write::Override(None, offer.cycle));
                }
            }
            Move::Latecomer { .. } if offer.is_shared || self.opening != Opening::Newest => {}
            Move::Latecomer { amount, refunded, with_limit, ref calls } => {
                self.write(Write::DeleteConsumer);
                let orders = [id, id + 1].map(|id| Order { id, amount, is_credit: true });
                let mut lost = vec![Write::PutConsumer { is_pro, day }];
                if with_limit {
                    self.write(Write::DeleteLimit);
                    lost.push(Write::PutLimit(offer));
                }
                lost.extend(orders.map(Write::Grant));
                lost.extend(orders.get(refunded).copied().map(Write::TakeBack));
                // A restore without the limit ends the period, as a change of plan does.
                return self.restore(&lost, calls, with_limit.then_some(Write::PutConsumer { is_pro: !is_pro, day }));
            }
            Move::Recreate => {
                self.write(Write::DeleteLimit);
                self.write(Write::PutLimit(offer));
            }
        }
        Ok(())
    }

    /// Uses up the room, and ends the period so that its record is judged.
    pub fn finish(&mut self) -> Judged {
        let last = [Move::Probe { node: 0, percent: 100 }, Move::SwitchPlan, Move::Audit];
        if self.opening == Opening::Newest { last.iter().try_for_each(|next| self.take(next)) } else { Ok(()) }
    }

    /// A failure, with what led to it.
    pub fn explain(&self, failure: &str) -> String {
        format!("{failure}, after {} judged waits\n  {}", self.rejections, self.transcript.join("\n  "))
    }

    pub fn write(&mut self, write: Write) {
        self.transcript.push(format!("{write:?}"));
        self.shop.write(write);
        self.has_late_use = false;
        self.was_shadow |= self.shop.offer.is_shadow;
        // Level 20 can delete the orders of a shared account with one of its consumers.
        if self.opening == Opening::Wild && matches!(write, Write::DeleteConsumer) {
            self.shop.orders.clear();
        }

        self.seller.write(write);
    }

    fn recount(&mut self, offer: Offer) -> Judged {
        self.write(Write::PutLimit(offer));
        self.edited_until_ms = self.edited_until_ms.into_iter().chain([self.shop.end_ms]).min();
        // Level 20 shows the count of the old window or unit until the next call.
        if self.opening == Opening::Wild { self.probe(0, 0) } else { Ok(()) }
    }

    /// The `lost` writes, the calls and the `last` write come between the backup and the restore.
    fn restore(&mut self, lost: &[Write], calls: &[Call], last: Option<Write>) -> Judged {
        self.transcript.push("Backup".to_owned());
        self.seller.back_up();
        lost.iter().for_each(|write| self.write(*write));
        calls.iter().try_for_each(|call| self.call(&[*call]))?;
        last.into_iter().for_each(|write| self.write(write));
        self.transcript.push("Restore".to_owned());
        self.seller.restore();
        lost.iter().chain(&last).for_each(|write| self.seller.write(*write));
        self.shop.step(|_| ());
        Ok(())
    }

    fn probe(&mut self, node: usize, percent: u64) -> Judged {
        let room = self.shop.book().room();
        self.call(&[Call { node, reserves: room + 1, costs: Some(0), has_side: false }])?;
        let reserves = room.saturating_sub(self.withheld).max(1);
        self.call(&[Call { node, reserves, costs: Some(reserves * percent / 100), has_side: false }])
    }

    fn call(&mut self, calls: &[Call]) -> Judged {
        let is_shadow = self.shop.offer.is_shadow;
        // Beyond its tokens, a shadow quota counts no estimates. Earlier releases count one token for each call.
        let counted = |call: &Call| match self.opening {
            _ if !is_shadow => *call,
            Opening::Newest => Call { costs: call.costs.or(Some(call.reserves)), ..*call },
            _ => Call { reserves: 1, costs: Some(1), ..*call },
        };
        let calls = Vec::from_iter(calls.iter().map(counted));
        let verdicts = self.seller.call(&calls);
        self.judge(&calls, &verdicts)?;
        // It also counts in the background, so a step could overtake the call.
        if is_shadow { self.audit().map(drop) } else { Ok(()) }
    }

    /// Calls that were made at once are judged as if the admitted ones came first.
    pub fn judge(&mut self, calls: &[Call], verdicts: &[Verdict]) -> Judged {
        self.shop.pass(self.seller.now_ms());
        let mut decided = Vec::from_iter(calls.iter().zip(verdicts));
        decided.sort_by_key(|(_, verdict)| **verdict != Verdict::Admitted);
        for (call, verdict) in decided {
            let (Call { node, reserves, costs, .. }, side) = (call, if call.has_side { ", with side" } else { "" });
            let (room, mark) = (self.shop.book().room(), if calls.len() > 1 { "& " } else { "" });
            self.transcript
                .push(format!("{mark}Node {node} reserves {reserves} of {room}, costs {costs:?}{side}: {verdict:?}"));
            if self.opening == Opening::Newest {
                self.judge_one(call, verdict, room, calls.len() == 1)?;
            }
            if *verdict == Verdict::Admitted {
                self.shop.spend(call.costs.unwrap_or(call.reserves), call.costs.is_none());
                self.shop.side_left = self.shop.side_left.saturating_sub(call.has_side.into());
            }
        }
        Ok(())
    }

    fn judge_one(&mut self, call: &Call, verdict: &Verdict, room: u64, is_alone: bool) -> Judged {
        let side_fits = !call.has_side || self.shop.side_left > 0;
        let fits = |room| side_fits && (self.shop.offer.is_shadow || call.reserves <= room);
        // What a running call adds to the debt of an ended window is carried only once the call has ended.
        let unknown = self.unknown + self.withheld.min(self.shop.book().carried);
        match verdict {
            Verdict::Undecided => Err("Decision: a call got none".to_owned()),
            Verdict::Admitted if !fits(room + unknown) => Err("Admission: the call does not fit".to_owned()),
            Verdict::Rejected(_) if fits(room.saturating_sub(self.withheld)) => {
                Err("Rejection: the call fits".to_owned())
            }
            // A node rejects such a call without asking, so it does not know the next month's amount.
            Verdict::Rejected(None) if self.shop.exceeds_short_month(call.reserves) => Ok(()),
            Verdict::Rejected(told) if is_alone && side_fits && self.withheld == 0 => {
                // A node keeps a denial until the next step. Later overruns and spent credit can make its date too early.
                let [first, last] =
                    [Shop::returned_ms, Shop::returns_ms].map(|of| of(&self.shop, call.reserves).unwrap_or(u64::MAX));
                let (from, to) = told.clone().map_or((u64::MAX, u64::MAX), RangeInclusive::into_inner);
                self.rejections += u64::from(first == last);
                if (first <= to || self.has_late_use) && from <= last {
                    Ok(())
                } else {
                    Err(format!("Retry-After: at {}, it must name {last}", self.seller.now_ms()))
                }
            }
            _ => Ok(()),
        }
    }

    fn waive(&mut self, place: usize, tokens: i64) -> Judged {
        let closed = self.shop.book().closed;
        let billed = closed.iter().enumerate().rev().filter(|(_, bill)| bill.used > 1).cycle().nth(place);
        let Some((place, bill)) = billed.filter(|_| self.opening != Opening::Wild) else { return Ok(()) };
        if bills(&self.records).get(place).is_none_or(|record| record.bill != *bill) {
            self.audit()?;
        }
        let tokens = tokens.min(bill.used - 1);
        self.transcript.push(format!("Waive {tokens} of {bill:?}"));
        // A negative correction first undoes a positive one.
        let (mistake, id) = (tokens % 3, 2 * self.transcript.len());
        for (by, id) in [(mistake, id), (-tokens - mistake, id + 1)].into_iter().filter(|(by, _)| *by != 0) {
            self.seller.correct(&bills(&self.records)[place].period, by, id);
        }
        self.shop.waive(place, tokens);
        Ok(())
    }

    fn audit(&mut self) -> Result<Figures, String> {
        self.transcript.push("Audit".to_owned());
        let (book, shop, opening, earlier) = (self.shop.book(), &self.shop, self.opening, &self.records);
        let figures = self.seller.settle(&|seen| {
            same("Use", &seen.total, &book.total())?;
            same("Written records", &seen.records.get(..earlier.len()), &Some(earlier.as_slice()))?;
            same("Second limit", &seen.side_left, &shop.side_left)?;
            if opening == Opening::Wild {
                return Ok(());
            }
            same("Balance", &seen.balance, &book.balance)?;
            let bills = bills(&seen.records);
            for place in 0..bills.len().max(book.closed.len()) {
                // Shrinking must not turn a fault of the book into a known one of level 20.
                same(
                    if opening == Opening::Newest { "Bill" } else { "Old bill" },
                    &bills.get(place).map(|record| &record.bill),
                    &book.closed.get(place),
                )?;
            }
            if opening == Opening::Newest { same("Room", &seen.left, &book.room()) } else { Ok(()) }
        })?;
        self.records.clone_from(&figures.records);
        Ok(figures)
    }

    /// A tame story is finalized while nodes hold unreported use. A wild one compares the figures before and after.
    fn finalize(&mut self) -> Judged {
        let before = (self.opening == Opening::Wild).then(|| self.audit()).transpose()?;
        self.transcript.push("Finalize".to_owned());
        self.seller.finalize();
        let Some(mut before) = before else {
            self.opening = Opening::Newest;
            return Ok(());
        };
        // Once an edited window has ended, level 20 can show more room than was sold. The upgrade must correct that.
        if self.edited_until_ms.is_some_and(|end| end <= self.seller.now_ms()) {
            let book = self.shop.book();
            before.left = before.left.min(book.terms.amount + book.granted + before.balance + book.terms.overage);
        }
        // Level 20 can offer credit for the excess of a quota that was a shadow. The upgrade withholds that excess.
        if self.was_shadow && !self.shop.offer.is_shadow && before.balance > 0 {
            let least = before.left.saturating_sub(before.overage);
            before.left = self.seller.settle(&|_| Ok(()))?.left.clamp(least, before.left);
        }
        // Level 20 shows room that a shadow quota has counted as used.
        let least = if self.shop.offer.is_shadow { before.left } else { 0 };
        let counts = |of: &Figures| Figures { records: Vec::new(), left: of.left.max(least), ..*of };
        let is_unchanged = |seen: &Figures| {
            same("Upgrade", &counts(seen), &counts(&before))?;
            same("Upgrade", &seen.records.get(..before.records.len()), &Some(before.records.as_slice()))
        };
        self.seller.settle(&is_unchanged)?;
        for reserves in [before.left + 1, before.left.max(1)] {
            let verdicts = self.seller.call(&[Call { node: 0, reserves, costs: Some(0), has_side: false }]);
            let fits = self.shop.offer.is_shadow || reserves <= before.left;
            same("Upgrade", &(reserves, verdicts == [Verdict::Admitted]), &(reserves, fits))?;
        }
        self.seller.settle(&is_unchanged).map(drop)
    }
}

/// The sum of each period that has use, oldest first.
fn bills(records: &[Record]) -> Vec<Record> {
    let mut sums: Vec<Record> = Vec::new();
    for record in records {
        let Some(Record { bill, .. }) = sums.iter_mut().find(|sum| sum.period == record.period) else {
            sums.push(record.clone());
            continue;
        };
        bill.used += record.bill.used;
        bill.credit_used += record.bill.credit_used;
        bill.overage += record.bill.overage;
        bill.estimated += record.bill.estimated;
        bill.credit_estimated += record.bill.credit_estimated;
    }
    sums.retain(|sum| sum.bill.used + sum.bill.estimated > 0);
    sums.sort_by_key(|sum| sum.until_ms);
    sums
}

fn same<T: PartialEq + std::fmt::Debug>(law: &str, seen: &T, expected: &T) -> Judged {
    if seen == expected { Ok(()) } else { Err(format!("{law}: the cluster has {seen:?}, instead of {expected:?}")) }
}
