//! Gives one history to the spans, whose reports arrive at any time, and to a book that learns each cost at once.

use super::*;
use crate::limit::Window;
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum SpanMove {
    /// With the amount and the overage that [`BookStep::Terms`] sets.
    Step(BookStep, u64, u64),
    /// The reservation, the cost, and whether that is an estimate.
    Call(u64, u64, bool),
    Report(prop::sample::Index),
    Force,
}

fn moves() -> impl Strategy<Value = Vec<SpanMove>> {
    use BookStep::*;
    let steps = |(size, later)| {
        let sized = [Grant(size), Order(size), Refund(size), TakeGrant(size, later), TakeOrder(size, later)];
        prop::sample::select([&sized[..], &[Terms, PeriodEnd, WindowEnd(0), Edit, Reset, Deletion]].concat())
    };
    let step = ((1..9_u64, 0..3_u64).prop_flat_map(steps), 0..12_u64, 0..5_u64);
    let one = prop_oneof![
        5 => step.prop_map(|(step, amount, overage)| SpanMove::Step(step, amount, overage)),
        8 => (1..5_u64, 0..9_u64, any::<bool>()).prop_map(|(most, cost, is_estimate)| SpanMove::Call(most, cost, is_estimate)),
        4 => any::<prop::sample::Index>().prop_map(SpanMove::Report),
        1 => Just(SpanMove::Force),
    ];
    prop::collection::vec(one, 0..60)
}

#[derive(Default)]
struct SpanTrial {
    spans: AccountSpans,
    billed: UsageFigures,
    /// The true book at the last step, the use since, and the figures before it.
    book: AccountBook,
    since: BookSpan,
    due: UsageFigures,
    unreported: Vec<(AllowanceId, u64, (u64, u64))>,
    next: AllowanceId,
}

impl SpanTrial {
    fn run(moves: &[SpanMove], overruns: bool, forces: bool) -> Self {
        let mut trial = Self::default();
        trial.step(BookStep::Edit, 0, 0);
        for one in moves {
            match *one {
                SpanMove::Step(step, amount, overage) => trial.step(step, amount, overage),
                SpanMove::Call(most, cost, is_estimate) => {
                    let mut truth = trial.book.clone();
                    trial.since.spend(&mut truth);
                    let (free, room) = (trial.free(), truth.room(&trial.since.terms));
                    assert!(forces || overruns || free <= room, "{free} are free of {room}");
                    assert!(forces || !trial.unreported.is_empty() || free == room, "only {free} are free of {room}");
                    if most <= free {
                        let cost = if overruns { cost } else { cost.min(most) };
                        let cost = if is_estimate { (0, cost) } else { (cost, 0) };
                        trial.since.add_use(cost);
                        trial.unreported.push((trial.next, most, cost));
                        trial.next += 1;
                    }
                }
                SpanMove::Report(index) if !trial.unreported.is_empty() => {
                    trial.report(index.index(trial.unreported.len()))
                }
                SpanMove::Report(_) | SpanMove::Force => {}
            }
            let now = if forces && matches!(one, SpanMove::Force) { u64::MAX } else { 0 };
            trial.spans.fold(trial.unreported.iter().map(|(id, ..)| *id), &[], Wall(now));
        }
        (0..trial.unreported.len()).for_each(|_| trial.report(0));
        trial.step(BookStep::PeriodEnd, 0, 0);
        trial
    }

    fn free(&self) -> u64 {
        let book = self.spans.book();
        let doubt =
            |ids: Range<u64>| self.unreported.iter().filter(|it| ids.contains(&it.0)).map(|it| it.1).sum::<u64>();
        let (older, balance) = self.spans.claims(&book, &[], Wall(0));
        let withheld = book.count.lost + doubt(book.count.first..u64::MAX) + doubt(older).min(balance);
        book.room(&self.spans.open.terms).saturating_sub(withheld)
    }

    fn step(&mut self, step: BookStep, amount: u64, overage: u64) {
        let before = self.since.terms.clone();
        let window = Some(if before.window == Some(Window::Day) { Window::Hour } else { Window::Day });
        let terms = match step {
            BookStep::Terms => BookTerms { amount, overage, ..before.clone() },
            BookStep::Edit => BookTerms { window, end: Wall(1), ..before.clone() },
            _ => before.clone(),
        };
        self.due = self.due.plus(self.since.spend(&mut self.book)).plus(self.book.apply(step, [&before, &terms], 0));
        self.since = BookSpan { terms: terms.clone(), ..BookSpan::default() };
        let next = self.next;
        self.post(|spans| spans.step_to(terms, step, next, Wall(0)));
    }

    fn report(&mut self, place: usize) {
        let (id, _, cost) = self.unreported.remove(place);
        self.billed = self.post(|spans| spans.add_use(id, cost)).plus(self.billed);
    }

    fn post<T>(&mut self, change: impl FnOnce(&mut AccountSpans) -> T) -> T {
        self.spans.replay(|_, _, figures| self.billed = self.billed.minus(figures));
        let result = change(&mut self.spans);
        self.spans.replay(|_, _, figures| self.billed = self.billed.plus(figures));
        result
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn spans_admit_and_bill_as_the_book_does(moves in moves(), overruns: bool) {
        let mut trial = SpanTrial::run(&moves, overruns, false);
        trial.spans.fold(std::iter::empty(), &[], Wall(0));
        prop_assert_eq!((trial.spans.book(), trial.billed), (trial.book, trial.due));
        prop_assert_eq!(&*trial.spans.past, &AccountPast::default());
    }

    #[test]
    fn use_of_folded_spans_counts_once_and_takes_only_credit_that_was_bought(moves in moves()) {
        let SpanTrial { spans, billed, due, .. } = SpanTrial::run(&moves, true, true);
        let bought = moves.iter().map(|one| match one {
            SpanMove::Step(BookStep::Order(size) | BookStep::Refund(size), ..) => *size,
            _ => 0,
        });
        prop_assert_eq!((billed.used, billed.estimated), (due.used, due.estimated));
        prop_assert!((billed.credit_used + billed.credit_estimated).unsigned_abs() + spans.book().balance <= bought.sum());
    }
}

/// A node holds millions, and mimalloc's next sizes are 160 and 320 bytes.
#[test]
fn the_usual_account_stays_small() {
    let sizes = [size_of::<AccountSpans>(), size_of::<crate::usage_ledger::period::Period>()];
    assert!(sizes[0] <= 120 && sizes[1] <= 248, "{sizes:?}");
}
