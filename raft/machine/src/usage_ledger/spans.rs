//! Keeps a [book](super::book) although costs are reported late and out of order. The layouts are frozen.
//!
//! A *span* is the time between two steps. Steps are fenced, so an allowance belongs to the span in which it was granted.
//! A report only adds to that span, and every figure comes from replaying the spans on a base. A span that has ended is
//! *folded* into the base once its allowances are closed, so there is usually only the open one.
//!
//! Example: the quota is 10, the balance 4 and the overage 5. Nodes hold 18 and spend 16. A grant of 6 overtakes their
//! reports, so 25 - 18 = 7 are free. The reports land before the grant, as 10 of quota, 4 of credit and 2 of overage.
//! Then 9 are free.

use super::{
    book::{AccountBook, BookStep, BookTerms, PARKED_MAX, add, divide, figures},
    period::{BookedAllowance, GRACE_MS},
    record::UsageFigures,
    sparse::{Sparse, shared_default},
};
use crate::{adjustment::LostOrder, bucket::AllowanceId, time::Wall, usage::LATE_REPORTS_MS};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Ended spans that wait for reports. Every read of the account replays them.
const ENDED_MAX: usize = 64;
/// Folded spans whose allowances are not closed. Late use of a dropped one takes no credit and is no overage.
const FOLDED_MAX: usize = 256;

/// The book of an account, as a base and the spans after it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccountSpans {
    pub(super) base: Sparse<AccountBook>,
    pub(super) open: BookSpan,
    pub(super) past: Sparse<AccountPast>,
    /// The [edits](super::LimitMarks::edits) of its limit that it has followed.
    pub(super) edits: u64,
    /// When the account next changes by itself.
    pub(super) due: Wall,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BookSpan {
    /// It has the allowances from this one up to the first of the next span.
    pub(super) first: AllowanceId,
    pub(super) terms: BookTerms,
    /// The index of its period in the account, once it has one.
    pub(super) period: Option<u16>,
    /// Whether an operator's command has begun it. Its record then shows its amount even without use.
    pub(super) is_adjusted: bool,
    pub(super) used: u64,
    pub(super) estimated: u64,
    /// See [`super::book::BookCount::lost`].
    pub(super) lost: u64,
}

/// What only accounts with unfinished business have.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AccountPast {
    /// Oldest first, each with the step that ended it and the time at which it is folded by force.
    pub(super) ended: Vec<(BookSpan, BookStep, Wall)>,
    pub(super) folded: Vec<FoldedSpan>,
    /// The sorted allowances whose unconfirmed tokens an operator has made available.
    pub(super) forgiven: Vec<AllowanceId>,
    pub(super) lost_orders: Vec<LostOrder>,
}

shared_default!(AccountPast);

/// What late use can still take of a span that was folded by force.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FoldedSpan {
    pub(super) allowances: Range<AllowanceId>,
    pub(super) pots: [u64; 3],
    /// `false` if a later span may have billed the same overage.
    pub(super) bills_overage: bool,
    /// Whether its credit is of a balance that was deleted before the account had a book.
    pub(super) is_prepaid: bool,
}

impl AccountSpans {
    /// The book after all use that is known.
    pub(super) fn book(&self) -> AccountBook {
        self.replay(|_, _, _| ())
    }

    /// Like [`Self::book`]. `each` gets every span with the book after its use, and with its figures.
    pub(super) fn replay(&self, mut each: impl FnMut(&BookSpan, Option<&AccountBook>, UsageFigures)) -> AccountBook {
        let mut book = AccountBook::clone(&self.base);
        for ((span, step, _), next) in self.past.ended.iter().zip(self.spans().skip(1)) {
            let used = span.spend(&mut book);
            each(span, Some(&book), used);
            each(span, None, book.apply(*step, [&span.terms, &next.terms], next.first));
        }
        let used = self.open.spend(&mut book);
        each(&self.open, Some(&book), used);
        book
    }

    /// The spans that are not folded, oldest first.
    pub(super) fn spans(&self) -> impl DoubleEndedIterator<Item = &BookSpan> {
        self.past.ended.iter().map(|(span, ..)| span).chain([&self.open])
    }

    pub(super) fn spans_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut BookSpan> {
        let ended = if self.past.ended.is_empty() { &mut [] } else { self.past.ended.as_mut_slice() };
        ended.iter_mut().map(|(span, ..)| span).chain([&mut self.open])
    }

    /// Whether the period with this index has a span that is not folded.
    pub(super) fn has_period(&self, place: usize) -> bool {
        self.spans().any(|span| span.is_of(place))
    }

    /// Ends the open span with a step that keeps the terms. `next` is the first allowance after it.
    pub(super) fn step(&mut self, step: BookStep, next: AllowanceId, now: Wall) {
        self.step_to(self.open.terms.clone(), step, next, now);
    }

    pub(super) fn step_to(&mut self, terms: BookTerms, step: BookStep, next: AllowanceId, now: Wall) {
        let period = self.open.period.filter(|_| !step.ends_period());
        let ended = std::mem::replace(&mut self.open, BookSpan { first: next, terms, period, ..BookSpan::default() });
        // After a jump of the date, or a time without a leader, the nodes have had no chance to report.
        let end = if ended.terms.end.plus_ms(LATE_REPORTS_MS) <= now { now } else { ended.terms.end };
        self.past.ended.push((ended, step, end.plus_ms(GRACE_MS)));
    }

    /// Lets the ended span of an allowance wait for another [`GRACE_MS`], and so keeps its credit withheld. A node renews
    /// the hold of a running call every second. Otherwise a call that runs past midnight would free its credit for another.
    pub(super) fn wait_for(&mut self, id: AllowanceId, now: Wall) {
        if id < self.open.first
            && let Some(place) = self.past.ended.iter().rposition(|(span, ..)| span.first <= id)
            && let Some((.., until)) = self.past.ended.get_mut(place)
        {
            *until = now.plus_ms(GRACE_MS).max(*until);
        }
    }

    /// What the step after the ended span with this index takes back, by the use that is known.
    pub(super) fn taken_back(&self, place: usize) -> u64 {
        self.read_before_step(place, |book, (span, step, _)| book.takes(*step, &span.terms)).flatten().unwrap_or(0)
    }

    /// What the balance on which an allowance draws had left when it was deleted; 0 if no span shows that.
    pub(super) fn deleted_balance(&self, id: AllowanceId) -> u64 {
        let mut steps = self.past.ended.iter().zip(self.spans().skip(1));
        let place = steps.position(|((_, step, _), next)| {
            id < next.first && matches!(step, BookStep::Deletion | BookStep::Credit(0))
        });
        place.and_then(|place| self.read_before_step(place, |book, _| book.balance)).unwrap_or(0)
    }

    /// Reads the book after the use of the ended span with this index.
    fn read_before_step<T>(
        &self,
        place: usize,
        read: impl Fn(&AccountBook, &(BookSpan, BookStep, Wall)) -> T,
    ) -> Option<T> {
        let (ended, mut found) = (self.past.ended.get(place)?, None);
        self.replay(|span, book, _| {
            if let Some(book) = book.filter(|_| std::ptr::eq(span, &raw const ended.0)) {
                found = Some(read(book, ended));
            }
        });
        found
    }

    /// The allowances of earlier counts that may have spent credit of `book`, and the most that they can have spent.
    pub(super) fn claims(&self, book: &AccountBook, awaited: &[AllowanceId], now: Wall) -> (Range<AllowanceId>, u64) {
        let mut ended = self.past.ended.iter().zip(self.spans().skip(1));
        let waiting = ended.find(|((span, _, until), next)| waits(span.first..next.first, *until, awaited, now));
        let Some(((oldest, ..), _)) = waiting else { return (0..0, 0) };
        let mut balance = 0;
        self.replay(|span, after, _| {
            balance = after.filter(|_| span.first < book.count.first).map_or(balance, |after| after.balance);
        });
        (oldest.first.max(book.life)..book.count.first, balance)
    }

    /// Adds an allowance's measured and estimated use. Returns its figures if its span is folded; otherwise
    /// [`Self::replay`] has them.
    pub(super) fn add_use(&mut self, id: AllowanceId, new: (u64, u64)) -> UsageFigures {
        if let Some(span) = self.spans_mut().rfind(|span| span.first <= id) {
            span.add_use(new);
            return UsageFigures::default();
        }
        let mut folded = std::mem::take(&mut self.past.folded);
        let mut unknown = FoldedSpan { pots: [u64::MAX, 0, 0], ..FoldedSpan::default() };
        let span = folded.iter_mut().find(|span| span.allowances.contains(&id)).unwrap_or(&mut unknown);
        let is_alive = !span.is_prepaid && id >= self.book().life;
        let (figures, overrun) = self.add_late_use(span, Some(id), is_alive, new);
        add(&mut self.base.carried, if is_alive { overrun } else { 0 });
        self.past.folded = folded;
        figures
    }

    /// Lets use take what a folded span had left, and of its credit what still exists. It is withheld from the counts
    /// that have the allowance `id`. Returns its figures and its overrun.
    pub(super) fn add_late_use(
        &mut self,
        span: &mut FoldedSpan,
        id: Option<AllowanceId>,
        has_balance: bool,
        (used, estimated): (u64, u64),
    ) -> (UsageFigures, u64) {
        let (mut sum, mut overrun) = (UsageFigures::default(), 0);
        for (tokens, is_estimate) in [(used, false), (estimated, true)] {
            let [quota_left, credit_left, overage_left] = span.pots;
            let ([quota, wanted, overage], rest) = divide(tokens, span.pots);
            let credit = if has_balance { wanted.min(self.base.balance).min(self.book().balance) } else { 0 };
            // Use that a deleted balance has admitted was paid for, and must not become overage.
            let overage = overage_left.min(overage + if has_balance { wanted - credit } else { 0 });
            span.pots = [quota_left - quota, credit_left - wanted, overage_left - overage];
            self.base.balance -= credit;
            id.into_iter().for_each(|id| self.count_late(id, tokens, [quota, credit, tokens - quota - credit - rest]));
            let credit = if span.is_prepaid { wanted } else { credit };
            sum = sum.plus(figures(tokens, credit, if span.bills_overage { overage } else { 0 }, is_estimate));
            add(&mut overrun, rest);
        }
        (sum, overrun)
    }

    /// Later spans may have taken the same quota or overage. What no longer fits is therefore withheld as lost.
    fn count_late(&mut self, id: AllowanceId, tokens: u64, [quota, credit, beyond]: [u64; 3]) {
        let [quota_left, _, overage_left] = self.base.pots(&self.spans().next().unwrap_or(&self.open).terms);
        let base = &mut *self.base;
        for (_, parked) in base.parked.iter_mut().filter(|(_, parked)| parked.first <= id) {
            add(&mut parked.lost, quota + beyond);
        }
        if base.count.first <= id {
            let ([quota, overage], lost) = divide(quota + beyond, [quota_left.min(quota), overage_left]);
            add(&mut base.credit, credit);
            add(&mut base.count.used, tokens - lost);
            add(&mut base.count.quota, quota);
            add(&mut base.count.overage, overage);
            add(&mut base.count.lost, lost);
        }
    }

    /// Keeps the unconfirmed tokens of allowances withheld that the account forgets.
    pub(super) fn lose_all(&mut self, allowances: &[BookedAllowance]) {
        allowances.iter().for_each(|it| self.lose(it.id, it.left()));
    }

    fn lose(&mut self, id: AllowanceId, tokens: u64) {
        if self.is_forgiven(id) {
            return;
        }
        if let Some(span) = self.spans_mut().rfind(|span| span.first <= id) {
            return add(&mut span.lost, tokens);
        }
        self.base.counts_mut().filter(|count| count.first <= id).for_each(|count| add(&mut count.lost, tokens));
    }

    /// Makes the lost tokens available, and the unconfirmed ones of these allowances.
    pub(super) fn forgive(&mut self, mut allowances: Vec<AllowanceId>) {
        self.base.counts_mut().for_each(|count| count.lost = 0);
        self.spans_mut().for_each(|span| span.lost = 0);
        allowances.sort_unstable();
        self.past.forgiven = allowances;
    }

    pub(super) fn is_forgiven(&self, id: AllowanceId) -> bool {
        self.past.forgiven.binary_search(&id).is_ok()
    }

    /// Folds the oldest spans that have none of the `unclosed` allowances, or can wait for them no longer.
    pub(super) fn fold(&mut self, unclosed: impl Iterator<Item = AllowanceId>, awaited: &[AllowanceId], now: Wall) {
        if *self.past != AccountPast::default() {
            let unclosed: std::collections::BTreeSet<AllowanceId> = unclosed.collect();
            let has_any = |ids: &Range<AllowanceId>| unclosed.range(ids.start..).next().is_some_and(|id| *id < ids.end);
            while self.fold_oldest(has_any, awaited, now) {}
            let past = &mut *self.past;
            past.forgiven.retain(|id| unclosed.contains(id));
            past.folded.retain(|span| has_any(&span.allowances));
            past.folded.drain(..past.folded.len().saturating_sub(FOLDED_MAX));
            past.ended.shrink_to_fit();
            if past.ended.is_empty() {
                self.base.parked.retain(|(terms, _)| now < terms.end);
                self.forget_below(unclosed.first().map_or(AllowanceId::MAX, |id| *id));
            }
        }
        self.base.shrink();
        self.past.shrink();
    }

    fn fold_oldest(
        &mut self,
        has_any: impl Fn(&Range<AllowanceId>) -> bool,
        awaited: &[AllowanceId],
        now: Wall,
    ) -> bool {
        let (Some((span, step, until)), Some(next)) = (self.past.ended.first(), self.spans().nth(1)) else {
            return false;
        };
        let allowances = span.first..next.first;
        if has_any(&allowances) && waits(allowances.clone(), *until, awaited, now) && self.past.ended.len() <= ENDED_MAX
        {
            return false;
        }
        let mut base = AccountBook::clone(&self.base);
        span.spend(&mut base);
        let [quota, credit, overage] = base.pots(&span.terms);
        let pots = [quota, credit, if span.terms.is_shadow { u64::MAX } else { overage }];
        let later = self.past.ended.iter().zip(self.spans().skip(1)).skip(1);
        let mut idle = later.take_while(|((span, ..), next)| !span.has_use() && !has_any(&(span.first..next.first)));
        let bills_overage =
            matches!(pots, [.., u64::MAX]) || step.ends_count() || idle.any(|((_, step, _), _)| step.ends_count());
        drop(idle);
        base.apply(*step, [&span.terms, &next.terms], next.first);
        self.base = base.into();
        self.past.ended.remove(0);
        self.past.folded.push(FoldedSpan { allowances, pots, bills_overage, is_prepaid: false });
        true
    }

    /// Clears the marks that no allowance precedes. Most bases are then empty, and take no memory.
    pub(super) fn forget_below(&mut self, oldest: AllowanceId) {
        let clear = |mark: &mut AllowanceId| *mark = if *mark <= oldest { 0 } else { *mark };
        clear(&mut self.open.first);
        clear(&mut self.base.life);
        self.base.counts_mut().for_each(|count| clear(&mut count.first));
    }

    /// Follows the account's periods to their new indexes.
    pub(super) fn renumber(&mut self, new: impl Fn(usize) -> Option<usize>) {
        for span in self.spans_mut() {
            span.period = span.period.and_then(|old| u16::try_from(new(old.into())?).ok());
        }
    }

    pub(super) fn is_bounded(&self) -> bool {
        self.past.ended.len() <= ENDED_MAX
            && self.past.folded.len() <= FOLDED_MAX
            && self.base.parked.len() <= PARKED_MAX
    }
}

/// Whether an ended span with these allowances still waits for reports: `until` that time, and for the `awaited` ones.
fn waits(allowances: Range<AllowanceId>, until: Wall, awaited: &[AllowanceId], now: Wall) -> bool {
    now < until || awaited.iter().any(|id| allowances.contains(id))
}

impl BookSpan {
    pub(super) const fn add_use(&mut self, (used, estimated): (u64, u64)) {
        add(&mut self.used, used);
        add(&mut self.estimated, estimated);
    }

    pub(super) const fn has_use(&self) -> bool {
        self.used > 0 || self.estimated > 0
    }

    pub(super) fn is_of(&self, period: usize) -> bool {
        self.period.map(usize::from) == Some(period)
    }

    /// Measured use goes first, so that the order of reports does not decide which of the two takes the quota.
    fn spend(&self, book: &mut AccountBook) -> UsageFigures {
        add(&mut book.count.lost, self.lost);
        book.spend(&self.terms, self.used, false).plus(book.spend(&self.terms, self.estimated, true))
    }
}

#[cfg(test)]
mod tests;
