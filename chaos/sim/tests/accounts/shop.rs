//! What an operator has written about the quota `bill` and its customer `acme`, and the steps of the book that follow.

use super::book::{Book, CountKey, Terms};

pub const DAY_MS: u64 = 86_400_000;
/// The daily quota `side`, which counts some of the calls too.
pub const SIDE_CALLS: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cycle {
    Minute,
    Day,
    /// From the customer's billing day.
    Month,
}

/// The limit's document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    pub amount: u64,
    pub pro_amount: u64,
    pub overage: u64,
    pub cycle: Cycle,
    pub counts_cents: bool,
    /// Whether it counts by organisation. The customer's has its name.
    pub is_shared: bool,
    pub is_shadow: bool,
}

/// One admin write.
#[derive(Clone, Copy, Debug)]
pub enum Write {
    PutLimit(Offer),
    DeleteLimit,
    PutConsumer { is_pro: bool, day: u64 },
    DeleteConsumer,
    Override(Option<u64>, Cycle),
    Grant(Order),
    TakeBack(Order),
    Reset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Order {
    pub id: usize,
    pub amount: u64,
    pub is_credit: bool,
}

#[derive(Clone, Debug)]
pub struct Shop {
    pub offer: Offer,
    pub is_pro: bool,
    has_consumer: bool,
    pub day: u64,
    pub overridden: Option<u64>,
    /// Those that can be taken back, oldest first.
    pub orders: Vec<Order>,
    now_ms: u64,
    pub end_ms: u64,
    /// Where the window began, if a new billing day has shortened it.
    shortened_ms: Option<u64>,
    pub side_left: u64,
    /// The book after the last step, and the measured and estimated use since.
    stepped: Book,
    since: [u64; 2],
}

impl Shop {
    /// The first month ends within two days.
    pub fn new(offer: Offer, now_ms: u64) -> Self {
        let day = day_of_month(now_ms / DAY_MS + 2);
        let mut shop = Self {
            offer,
            is_pro: false,
            has_consumer: true,
            day,
            overridden: None,
            orders: Vec::new(),
            now_ms,
            end_ms: offer.cycle.window(now_ms, day).1,
            shortened_ms: None,
            side_left: SIDE_CALLS,
            stepped: Book::default(),
            since: [0; 2],
        };
        shop.step(|_| ());
        shop
    }

    pub fn book(&self) -> Book {
        let mut book = self.stepped.clone();
        book.spend(self.since[0], false);
        book.spend(self.since[1], true);
        book
    }

    pub fn spend(&mut self, tokens: u64, is_estimate: bool) {
        self.since[usize::from(is_estimate)] += tokens;
    }

    /// Ends the windows that are over.
    pub fn pass(&mut self, now_ms: u64) {
        while self.end_ms <= now_ms {
            let (start_ms, end_ms) = self.offer.cycle.window(self.end_ms, self.day);
            (self.shortened_ms, self.end_ms) = ((start_ms < self.end_ms).then_some(self.end_ms), end_ms);
            self.orders.retain(|order| order.is_credit);
            self.step(Book::end_window);
        }
        if now_ms / DAY_MS > self.now_ms / DAY_MS {
            self.side_left = SIDE_CALLS;
        }
        self.now_ms = now_ms;
    }

    /// The start of the first of the next two windows that has room for a cost.
    pub fn returns_ms(&self, cost: u64) -> Option<u64> {
        let mut later = self.clone();
        (0..2).find_map(|_| {
            later.pass(later.end_ms);
            (cost <= later.book().room()).then_some(later.now_ms)
        })
    }

    /// The same without the use since the last step.
    pub fn returned_ms(&self, cost: u64) -> Option<u64> {
        Self { since: [0; 2], ..self.clone() }.returns_ms(cost)
    }

    /// Whether a cost exceeds the whole capacity of a month that a new billing day has shortened.
    pub fn exceeds_short_month(&self, cost: u64) -> bool {
        let (terms, book) = (self.terms(), self.book());
        self.shortened_ms.is_some() && cost > terms.amount + terms.overage + book.granted + book.balance
    }

    /// Whether the window is not yet a whole month from the billing day.
    pub fn is_moving(&self) -> bool {
        self.shortened_ms.is_some() || self.end_ms != self.window_end_ms()
    }

    pub fn write(&mut self, write: Write) {
        match write {
            Write::PutLimit(offer) => self.edit(offer),
            Write::DeleteLimit => self.delete(),
            Write::PutConsumer { is_pro, day } => (self.is_pro, self.day, self.has_consumer) = (is_pro, day, true),
            Write::DeleteConsumer => {
                (self.has_consumer, self.side_left) = (false, SIDE_CALLS);
                if !self.offer.is_shared {
                    self.delete();
                }
            }
            Write::Override(amount, _) => {
                self.overridden = amount;
                self.follow_terms();
                self.stepped.label();
            }
            Write::Grant(order) => {
                self.orders.push(order);
                self.command(
                    |book| if order.is_credit { book.order(order.amount) } else { book.granted += order.amount },
                );
            }
            Write::TakeBack(order) => {
                self.orders.retain(|other| *other != order);
                let later = self.ordered(order.is_credit, order.id);
                self.command(|book| book.take_back(order.is_credit, order.amount, later));
            }
            Write::Reset => {
                let granted = self.ordered(false, 0);
                self.command(|book| book.reset(granted));
            }
        }
        self.follow_terms();
    }

    /// A change that leaves the terms as they are is no step.
    pub fn follow_terms(&mut self) {
        if self.terms() != self.stepped.terms {
            self.step(|_| ());
        }
    }

    /// Takes use off a record: overage first, then credit, which is refunded.
    pub fn waive(&mut self, place: usize, tokens: i64) {
        let bill = &mut self.stepped.closed[place];
        let overage = tokens.min(bill.overage);
        let credit = (tokens - overage).min(bill.credit_used);
        bill.used -= tokens;
        bill.overage -= overage;
        bill.credit_used -= credit;
        if credit > 0 && place >= self.stepped.unrefundable {
            self.step(|book| book.balance += credit.cast_unsigned());
        }
    }

    fn edit(&mut self, offer: Offer) {
        let (from, before) = (self.count_key(), std::mem::replace(&mut self.offer, offer));
        if before.cycle != offer.cycle {
            (self.overridden, self.end_ms) = (None, self.window_end_ms());
            self.orders.retain(|order| order.is_credit);
        }
        if before.counts_cents != offer.counts_cents {
            self.orders.retain(|order| !order.is_credit);
        }
        let to = self.count_key();
        if from != to {
            let granted = self.ordered(false, 0);
            self.step(|book| {
                book.recount(from, to);
                book.granted = granted;
            });
        }
    }

    fn delete(&mut self) {
        (self.overridden, self.shortened_ms, self.end_ms) = (None, None, self.window_end_ms());
        self.orders.clear();
        self.step(Book::delete);
    }

    fn command(&mut self, change: impl FnOnce(&mut Book)) {
        self.step(change);
        self.stepped.label();
    }

    pub fn step(&mut self, change: impl FnOnce(&mut Book)) {
        (self.stepped, self.since) = (self.book(), [0; 2]);
        change(&mut self.stepped);
        self.stepped.adopt(self.terms());
    }

    fn terms(&self) -> Terms {
        let Offer { amount, pro_amount, overage, is_shadow, cycle, .. } = self.offer;
        let whole = self.overridden.unwrap_or(if self.is_pro && self.has_consumer { pro_amount } else { amount });
        let part =
            |from_ms: u64| (whole * (self.end_ms - from_ms)).div_ceil(self.end_ms - cycle.window(from_ms, self.day).0);
        Terms { is_pro: self.is_pro, amount: self.shortened_ms.map_or(whole, part), overage, is_shadow }
    }

    fn ordered(&self, is_credit: bool, from_id: usize) -> u64 {
        self.orders.iter().filter(|it| it.is_credit == is_credit && it.id >= from_id).map(|it| it.amount).sum()
    }

    fn window_end_ms(&self) -> u64 {
        self.offer.cycle.window(self.now_ms, self.day).1
    }

    fn count_key(&self) -> CountKey {
        (self.offer.cycle as u8, self.end_ms, self.offer.counts_cents)
    }
}

impl Cycle {
    /// The start and the end of the window around an instant.
    fn window(self, at_ms: u64, billing_day: u64) -> (u64, u64) {
        let unit_ms = if self == Self::Minute { 60_000 } else { DAY_MS };
        let is_last = |day: u64| day_of_month(day) < billing_day && day_of_month(day + 1) == 1;
        let is_start = |unit: &u64| self != Self::Month || day_of_month(*unit) == billing_day || is_last(*unit);
        let now = at_ms / unit_ms;
        ((0..=now).rfind(is_start).unwrap() * unit_ms, (now + 1..now + 32).find(is_start).unwrap() * unit_ms)
    }
}

/// The day of the month, so many days after 1970-01-01. Valid until 2100.
pub fn day_of_month(days: u64) -> u64 {
    let year = |february| [31, february, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31];
    let mut left = days % 1_461;
    for length in [28, 28, 29, 28].into_iter().flat_map(year) {
        let Some(rest) = left.checked_sub(length) else { break };
        left = rest;
    }
    left + 1
}
