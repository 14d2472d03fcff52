//! Guarantee 6 in both directions. One customer's story runs on the trio and on a model of the book, which judges every
//! decision, `Retry-After`, balance and record. The history oracle plays the same stories on a real node, so `book`,
//! `shop`, `story` and `judge` use nothing but each other.
//!
//! `QUORATE_SEEDS=0..1000 cargo test -p sim accounts -- --ignored` runs more seeds.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

mod book;
mod faults;
mod judge;
mod recovery;
mod seller;
mod shop;
mod story;

use crate::trio::{SECOND_US, START_MS, Trio, bucket, name};
use judge::{Judge, Judged, Seller, Verdict};
use machine::{
    Actor, Command, FEATURE_LEVEL_MAX, Wall,
    adjustment::AdjustmentAction,
    isolation::LocalUse,
    limit::{Rate, Rule},
    resource::Change,
};
use seller::{RunningCall, TrioSeller, quota};
use shop::{Cycle, DAY_MS, Offer, Order, SIDE_CALLS, Shop, Write};
use sim::random::Random;
use std::{
    collections::{BTreeMap, BTreeSet},
    panic::{AssertUnwindSafe, catch_unwind},
};
use story::{Call, Move, Opening, Story, Teller, law, shrink};

/// The last feature level without the book. Stories that begin there judge the accounts that a migration opens.
const OLD_LEVEL: u32 = 20;

const SEEDS: u64 = 120;
/// A take-back meets an edit of the unit or a restore, an edit or a deletion meets an account without its book, a plan
/// meets an old debt, or a late report a recreated limit.
const RARE_SEEDS: [u64; 14] =
    [379, 840, 1_032, 1_113, 2_043, 7_654, 9_513, 10_929, 12_429, 22_980, 25_362, 44_723, 45_835, 96_880_378];

const MOVES: u64 = 50;

#[test]
#[ignore = "simulations"]
fn every_decision_and_bill_is_the_books() {
    let seeds = std::env::var("QUORATE_SEEDS").map_or(0..SEEDS, |text| {
        let (first, end) = text.split_once("..").unwrap();
        first.parse().unwrap()..end.parse().unwrap()
    });
    let (mut rejections, mut failures, mut counts) = (0, Vec::new(), BTreeMap::<_, u32>::new());
    for seed in seeds.clone().chain(RARE_SEEDS.into_iter().filter(|_| seeds == (0..SEEDS))) {
        let opening = Opening::of(seed);
        let script = Script::new(seed, opening, if opening == Opening::Newest { FEATURE_LEVEL_MAX } else { OLD_LEVEL });
        let Err(failure) = script.run(&script.events).map(|judged| rejections += judged) else { continue };
        let count = counts.entry(law(&failure).to_owned()).or_default();
        *count += 1;
        if *count <= 3 {
            let failure = shrink(script.events.clone(), failure, 200, |events| script.run(events).map(drop));
            failures.push(format!("QUORATE_SEEDS={seed}..{}: {failure}", seed + 1));
        }
    }
    assert!(failures.is_empty(), "{}\n{counts:?}", failures.join("\n"));
    assert!(seeds != (0..SEEDS) || rejections > 5 * SEEDS, "only {rejections} rejections were judged");
}

#[test]
fn the_level_before_the_book_breaks_its_laws() {
    let mut unbroken = BTreeSet::from(["Admission", "Rejection", "Retry-After", "Balance", "Bill"]);
    let is_all_broken = (0..1_000).any(|seed| {
        let script = Script::new(seed, Opening::Newest, OLD_LEVEL);
        script.run(&script.events).is_err_and(|failure| unbroken.remove(law(&failure))) && unbroken.is_empty()
    });
    assert!(is_all_broken, "{unbroken:?}");
}

/// A node reports such use once a second, so one report would have use of both plans.
#[test]
fn a_change_of_plan_moves_no_use_beyond_a_shadow_quota() {
    let (cycle, counts_cents, is_shared) = (Cycle::Day, false, false);
    let offer = Offer { amount: 2, pro_amount: 3, overage: 0, cycle, counts_cents, is_shared, is_shadow: true };
    let seller = TrioSeller::new(Trio::new(1, FEATURE_LEVEL_MAX, START_MS + 1_000));
    let mut judge = Judge::new(seller, Opening::Newest, offer, DAY_MS);
    for (count, pause_us) in [(7, 0), (4, 2 * SECOND_US)] {
        for call in vec![[Call { node: 0, reserves: 1, costs: Some(1), has_side: false }]; count] {
            let verdicts = judge.seller.call(&call);
            judge.judge(&call, &verdicts).unwrap();
            judge.seller.wait(10_000);
        }
        judge.seller.wait(pause_us);
        judge.take(&Move::SwitchPlan).unwrap();
    }
    assert_eq!(judge.take(&Move::Audit), Ok(()));
}

#[test]
fn a_namesake_has_its_own_rate() {
    for (seed, spent) in (0..).zip([1, 4, 9, 12]) {
        let mut seller = TrioSeller::new(Trio::new(seed, FEATURE_LEVEL_MAX, START_MS));
        let rule = Rule::Rate(Rate { tokens: 9, period_us: DAY_MS * 1_000, burst: 9 });
        let bytes = br#"{"per":"consumer"}"#.as_slice().into();
        seller.trio.apply(vec![Change::PutLimit { name: name("bill"), bytes, rule }]);
        for calls in [spent, 12] {
            seller.write(Write::PutConsumer { is_pro: false, day: 1 });
            let is_admitted = |node: &usize| {
                seller.wait(3 * SECOND_US);
                seller.call(&[Call { node: *node, reserves: 1, costs: Some(1), has_side: false }])
                    == [Verdict::Admitted]
            };
            assert_eq!((0..3).cycle().take(calls).filter(is_admitted).count(), calls.min(9), "after {spent} calls");
            seller.write(Write::DeleteConsumer);
        }
    }
}

/// A move of the story, or one that only a simulation can make.
#[derive(Clone, Debug)]
enum Event {
    Told(Move),
    /// Delays a node's requests, so that the next steps overtake its reports.
    Mute(usize),
    /// Waits until so many milliseconds of the window are left.
    NearEnd(u64),
    Wait(u64),
    /// A call that outlasts the next moves.
    LongCall(Call),
    /// A node books what it has admitted during an outage.
    Local(u64),
    /// The date jumps into the next window while nodes have unreported use.
    Leap,
    /// A call uses this amount of an override, which then expires.
    Trial(u64),
    /// A node crashes, and an operator forgives what it held.
    Crash,
    /// All nodes are stopped this many times in a row without a leader, and started again.
    PlannedStop(u64),
    /// Calls of falling costs, of which none fits.
    Flood,
    /// The majority is lost, and a voter or a spare continues alone, which may lack the last records.
    Recover,
    /// A call reserves all the room, with this much new credit, and runs for so many seconds beyond its window.
    Overnight(u64, u64),
    /// A node spends all the room, with this much new credit, and is silent until so many seconds after the window's end.
    Silent(u64, u64),
    /// All nodes start with clocks that are this far ahead, and are corrected after so many minutes.
    WrongBoot(i64, u64),
    /// A backup, orders of this size with these calls and a take-back between them, and a restore. The orders are of
    /// credit if something is deleted before the restore, and grants otherwise. All are repeated after it.
    Repeat {
        size: u64,
        calls: Vec<Call>,
        refunded: usize,
        deletion: Option<Write>,
    },
}

struct Script {
    seed: u64,
    level: u32,
    story: Story,
    events: Vec<Event>,
    /// Records and orders outlast this time.
    span_ms: u64,
}

struct AccountRun {
    judge: Judge<TrioSeller>,
    is_crowded: bool,
    /// Each with the number of events that it still outlasts.
    running: Vec<(u32, RunningCall)>,
    invoices: recovery::InvoiceJob,
}

impl Script {
    fn new(seed: u64, opening: Opening, level: u32) -> Self {
        let mut random = Random::new(!seed);
        let (cycles, span_ms) = match random.chance(300) {
            true => (&[Cycle::Minute, Cycle::Minute, Cycle::Day], DAY_MS / 24),
            false => (&[Cycle::Day, Cycle::Month, Cycle::Month], 95 * DAY_MS),
        };
        // A generator of its own, so that the rare seeds keep their stories.
        let mut stops = Random::new(seed.rotate_left(32));
        let below = &mut |bound: u64| random.next() % bound;
        let mut teller = Teller::new(below, cycles);
        let (story, mut events) = (teller.story(opening, MOVES), Vec::new());
        for next in &story.moves {
            events.extend(match (teller.below)(48) {
                0..=3 => Some(Event::Mute(teller.place())),
                4 | 5 => Some(Event::NearEnd(teller.pick(&[0, 600, 1_900]))),
                6 | 7 => Some(Event::Wait((teller.below)(1_500))),
                8..=10 => Some(Event::LongCall(Call { has_side: false, ..teller.call(false) })),
                11 => Some(Event::Local(1 + (teller.below)(3 * teller.scale))),
                12 => Some(if teller.one_in(2) { Event::Crash } else { Event::Flood }),
                13 => Some(if teller.one_in(2) { Event::Leap } else { Event::Trial(15 * teller.scale) }),
                47 if !RARE_SEEDS.contains(&seed) => Some(Event::Recover),
                _ => None,
            });
            if stops.chance(40) {
                events.push(Event::PlannedStop(stops.between(1, 2)));
            }
            events.push(Event::Told(next.clone()));
        }
        // Further events would change the stories for which the rare seeds were chosen.
        if level > OLD_LEVEL && !RARE_SEEDS.contains(&seed) {
            for _ in 0..2 {
                let size = 1 + (teller.below)(8 * teller.scale);
                let calls = (0..3).map(|_| Call { has_side: false, ..teller.call(true) }).collect();
                let deletion = teller.pick(&[None, Some(Write::DeleteLimit), Some(Write::DeleteConsumer)]);
                let event = match teller.one_in(3) {
                    true => Event::Overnight(size, teller.pick(&[11, 25])),
                    false => Event::Repeat { size, calls, refunded: teller.place(), deletion },
                };
                events.insert(usize::try_from((teller.below)(MOVES)).unwrap(), event);
            }
            let credit = stops.between(1, 8 * teller.scale);
            let error_ms = (3_600_001 + (1 << stops.between(0, 37))) * if stops.chance(800) { 1 } else { -1 };
            for event in
                [Event::Silent(credit, stops.between(11, 25)), Event::WrongBoot(error_ms, stops.between(0, 14))]
            {
                events.insert(usize::try_from(stops.between(0, MOVES)).unwrap(), event);
            }
        }
        Self { seed, level, story, events, span_ms }
    }

    /// Returns the number of rejections that were judged in full.
    fn run(&self, events: &[Event]) -> Result<u64, String> {
        let mut trio = Trio::new(self.seed, self.level, START_MS + self.seed % 731 * DAY_MS + 1_000);
        trio.delay_us = trio.random.between(0, 15_000);

        let judge = Judge::new(TrioSeller::new(trio), self.story.opening, self.story.offer, self.span_ms);
        let invoices = recovery::InvoiceJob::default();
        let mut run = AccountRun { judge, invoices, running: Vec::new(), is_crowded: self.seed.is_multiple_of(3) };
        let play = || events.iter().try_for_each(|event| run.take(event)).and_then(|()| run.finish());
        let judged = catch_unwind(AssertUnwindSafe(play)).unwrap_or_else(|_| Err("Panic: see above".to_owned()));
        judged.map(|()| run.judge.rejections).map_err(|failure| run.judge.explain(&failure))
    }
}

impl AccountRun {
    fn take(&mut self, event: &Event) -> Judged {
        use Move::{Audit, Finalize, Jump, Latecomer, Restart, Restore, Waive};
        let needs_rest = matches!(
            event,
            Event::Told(Audit | Finalize | Jump | Latecomer { .. } | Restart | Restore(_) | Waive(..))
                | Event::Crash
                | Event::PlannedStop(_)
                | Event::Flood
                | Event::Leap
                | Event::Recover
                | Event::Overnight(..)
                | Event::Silent(..)
                | Event::WrongBoot(..)
                | Event::Repeat { .. }
                | Event::Trial(_)
        );
        self.prepare(needs_rest || self.judge.shop.offer.is_shadow);
        let Judge { seller, shop, transcript, opening, last_ms, .. } = &mut self.judge;
        // Two edits within one review are one step. That makes a difference to debts, estimates and parked counts.
        seller.trio.is_crowded = self.is_crowded && shop.book().owed + shop.book().carried == 0;
        if let Event::Told(edit @ (Move::SwitchUnit | Move::Window(_) | Move::SwitchMode | Move::Amounts { .. })) =
            event
        {
            seller.trio.is_crowded &= !matches!(edit, Move::SwitchUnit);
            seller.trio.enter(Vec::new(), Vec::new());
        }
        match event {
            Event::Told(next) => return self.judge.take(next),
            _ if *opening != Opening::Newest => return Ok(()),
            _ => transcript.push(format!("{event:?}")),
        }
        match *event {
            Event::Mute(place) if seller.calm_us <= seller.trio.now_us => {
                seller.trio.nodes[place].muted_us = seller.trio.now_us + 600_000;
            }
            // A call that began earlier could miss its renewals in a jump of the date.
            Event::NearEnd(left_ms) if shop.end_ms <= *last_ms && self.running.is_empty() => {
                if shop.offer.cycle != Cycle::Minute && seller.now_ms() + 10_000 < shop.end_ms {
                    seller.wait(6 * SECOND_US);
                    seller.jump_to(shop.end_ms - 3_000);
                }
                seller.wait((shop.end_ms - left_ms).saturating_sub(seller.now_ms()) * 1_000);
            }
            Event::Wait(ms) => seller.wait(ms * 1_000),
            Event::LongCall(call) if !shop.offer.is_shadow => {
                let (verdicts, running) = seller.begin(&[call]);
                self.running.extend(running.into_iter().map(|call| (4, call)));
                return self.judge.judge(&[call], &verdicts);
            }
            Event::Local(used) if seller.trio.state.registry.feature_level > OLD_LEVEL => {
                let local =
                    LocalUse { bucket: bucket("bill", "acme"), window_end: Wall(shop.end_ms), used, unconfirmed: 0 };
                seller.trio.propose(
                    Actor::Node(seller.trio.nodes[0].id),
                    Command::BookLocalUseSince(vec![(local, seller.trio.state.registry.revision)]),
                );
                shop.spend(used, false);
                // Tokens that nodes hold stay valid, which is the price of `when_unavailable: local`.
                self.prepare(true);
                self.judge.seller.restart();
            }
            Event::Leap if shop.end_ms <= *last_ms && !shop.offer.is_shadow => return self.leap(),
            Event::Trial(amount) if !shop.offer.is_shadow => return self.trial(amount),
            Event::Crash => return self.crash(),
            Event::PlannedStop(times) => return self.planned_stop(times),
            Event::Recover => return self.recover(),
            Event::Flood if !shop.offer.is_shadow => return self.flood(),
            Event::Overnight(credit, seconds) if shop.end_ms <= *last_ms && !shop.offer.is_shadow => {
                return self.overnight(credit, seconds);
            }
            Event::Silent(credit, seconds) if shop.end_ms <= *last_ms && !shop.offer.is_shadow => {
                return self.silent(credit, seconds);
            }
            Event::WrongBoot(error_ms, minutes) => return self.wrong_boot(error_ms, minutes),
            Event::Repeat { size, ref calls, refunded, deletion } if !shop.offer.is_shadow && !shop.is_moving() => {
                return self.repeat(size, calls, refunded, deletion);
            }
            _ => {}
        }
        Ok(())
    }

    fn overnight(&mut self, credit: u64, seconds: u64) -> Judged {
        // The window's record is written before the call ends, and has the amount of the last use before it.
        let call = Call { node: 2, reserves: 1, costs: Some(1), has_side: false };
        for event in [Move::Credit(credit + 1), Move::Calls(vec![call]), Move::Audit].map(Event::Told) {
            self.take(&event)?;
        }
        self.take(&Event::NearEnd(1_900))?;
        let reserves = self.judge.shop.book().room().max(1);
        self.take(&Event::LongCall(Call { reserves, costs: Some(reserves), ..call }))?;
        let Judge { seller, shop, .. } = &mut self.judge;
        if shop.end_ms < seller.now_ms() + 60_000 {
            seller.wait(shop.end_ms.saturating_sub(seller.now_ms()) * 1_000 + seconds * SECOND_US);
        }
        self.take(&Event::Told(Move::Probe { node: 0, percent: 100 }))?;
        self.take(&Event::Told(Move::Audit))
    }

    fn repeat(&mut self, size: u64, calls: &[Call], refunded: usize, deletion: Option<Write>) -> Judged {
        let judge = &mut self.judge;
        // An organisation's account outlasts its consumer.
        let deletion = deletion.map(|it| if judge.shop.offer.is_shared { Write::DeleteLimit } else { it });
        // After a deletion, the counts and grants are the backup's. A reset before and after makes them the book's.
        let reset = deletion.map(|_| Write::Reset);
        match reset {
            Some(reset) => judge.write(reset),
            // Without other room, the calls spend the grants.
            None => judge.take(&Move::Probe { node: 1, percent: 100 })?,
        }
        judge.transcript.push("Backup".to_owned());
        judge.seller.back_up();
        let id = judge.transcript.len();
        let orders = [id, id + 1].map(|id| Order { id, amount: size, is_credit: deletion.is_some() });
        let mut lost = Vec::from_iter(orders.map(Write::Grant));
        if let Some(order) = orders.get(refunded) {
            lost.insert(refunded + 1, Write::TakeBack(*order));
        }
        for (write, call) in lost.iter().zip(calls) {
            judge.write(*write);
            judge.take(&Move::Calls(vec![*call]))?;
        }
        if let Some(deletion) = deletion {
            judge.transcript.push(format!("{deletion:?}"));
            judge.seller.write(deletion);
            // The restore returns the balance and the orders as they were, and the backup's override.
            let (Shop { overridden, orders, is_pro, day, .. }, book) = (judge.shop.clone(), judge.shop.book());
            judge.shop.write(deletion);
            judge.shop.write(Write::PutConsumer { is_pro, day });
            (judge.shop.overridden, judge.shop.orders) = (overridden, orders);
            judge.shop.step(|it| (it.balance, it.unrefundable) = (book.balance, book.unrefundable));
        }
        judge.transcript.push("Restore".to_owned());
        judge.seller.restore();
        lost.iter().for_each(|write| judge.seller.write(*write));
        judge.shop.step(|_| ());
        reset.into_iter().for_each(|write| judge.write(write));
        judge.take(&Move::Audit)
    }

    /// Ends the long calls that are due, and waits until the next event fits into one window.
    fn prepare(&mut self, needs_rest: bool) {
        let Judge { seller, shop, transcript, withheld, unknown, has_late_use, .. } = &mut self.judge;
        self.running.iter_mut().for_each(|(events, _)| *events -= 1);
        for (_, call) in self.running.extract_if(.., |(events, _)| *events == 0 || needs_rest) {
            transcript.push(format!("End of {:?}", call.call));
            *has_late_use |= call.call.costs > Some(call.call.reserves);
            seller.end(call);
            // Other nodes repeat a denial for half a second. What a call within its reservation adds to a debt is known
            // only at the next regular report.
            seller.calm_us = seller.muted_us() + if shop.book().carried > 0 { 3 * SECOND_US } else { 700_000 };
        }
        *has_late_use |= seller.muted_us() > seller.trio.now_us;
        let calls = || self.running.iter().map(|(_, running)| running.call);
        *withheld = calls().map(|call| call.reserves).sum();
        *unknown = calls().map(|call| call.costs.unwrap_or(0).saturating_sub(call.reserves)).sum();
        let is_ending = shop.offer.cycle == Cycle::Minute || seller.now_ms() % DAY_MS > DAY_MS - 60_000;
        seller.make_time(if needs_rest && is_ending { 35_000 } else { 10 });
        if shop.end_ms <= seller.now_ms() {
            transcript.push("The window ends".to_owned());
        }
        shop.pass(seller.now_ms());
    }

    fn crash(&mut self) -> Judged {
        self.judge.take(&Move::Audit)?;
        let seller = &mut self.judge.seller;
        let node = seller.trio.crash();
        seller.wait(3 * SECOND_US);
        self.judge.withheld = seller.meter("bill").quota_use().unconfirmed;
        // A shadow quota rejects nothing, and the audit after its calls expects that nothing is withheld.
        if !self.judge.shop.offer.is_shadow {
            self.judge.take(&Move::Probe { node, percent: 0 })?;
        }
        for limit in ["bill", "side"] {
            let forgive = Command::ForgiveUnconfirmed { bucket: bucket(limit, "acme"), subject: String::new() };
            self.judge.seller.trio.write(forgive);
        }
        self.judge.seller.fence();
        self.judge.withheld = 0;
        self.judge.take(&Move::Probe { node, percent: 0 })
    }

    /// No use is lost or counted twice, and no token stays withheld.
    fn planned_stop(&mut self, times: u64) -> Judged {
        let seller = &mut self.judge.seller;
        for place in (0..times).flat_map(|_| 0..3) {
            seller.trio.stop_unheard(place);
        }
        seller.fence();
        seller.wait(SECOND_US);
        (0..3).for_each(|place| seller.trio.end_tenancy(place));
        seller.fence();
        self.judge.take(&Move::Audit)
    }

    /// The use is billed once. Both windows may withhold it, until a reset.
    fn leap(&mut self) -> Judged {
        let Judge { seller, shop, withheld, .. } = &mut self.judge;
        // An overrun or an ended span that is reported after the leap is late use, which `ledger` checks.
        seller.wait(seller.calm_us.max(seller.muted_us() + 50_000) - seller.trio.now_us);
        seller.jump_to(shop.end_ms);
        seller.wait(3 * SECOND_US);
        *withheld = shop.book().total().cast_unsigned() + 1;
        self.judge.take(&Move::Probe { node: 0, percent: 0 })?;
        self.judge.seller.trio.adjust(bucket("side", "acme"), Some(name("acme")), AdjustmentAction::Reset);
        self.judge.shop.side_left = SIDE_CALLS;
        self.judge.take(&Move::Reset)
    }

    fn trial(&mut self, amount: u64) -> Judged {
        let Judge { seller, shop, .. } = &mut self.judge;
        let rule = quota(amount, shop.offer.cycle);
        seller.adjust(AdjustmentAction::Override { rule, text: String::new(), lasts_ms: Some(4_000) });
        seller.fence();
        shop.write(Write::Override(Some(amount), shop.offer.cycle));
        let call =
            (shop.book().room() > 0).then_some(Call { node: 1, reserves: 1, costs: Some(amount), has_side: false });
        self.judge.take(&Move::Calls(Vec::from_iter(call)))?;
        self.judge.seller.wait(5 * SECOND_US);
        self.judge.shop.overridden = None;
        self.judge.shop.follow_terms();
        Ok(())
    }

    fn flood(&mut self) -> Judged {
        self.judge.take(&Move::Audit)?;
        let (room, seller) = (self.judge.shop.book().room(), &mut self.judge.seller);
        let entries = seller.trio.entries;
        for (reserves, node) in (room + 1..=room + 90).rev().zip((0..3).cycle()) {
            let verdicts = seller.call(&[Call { node, reserves, costs: Some(0), has_side: false }]);
            if !matches!(verdicts[..], [Verdict::Rejected(_)]) {
                return Err(format!("Flood: {verdicts:?} for {reserves}, with room for {room}"));
            }
        }
        let entries = seller.trio.entries - entries;
        if entries <= 12 { Ok(()) } else { Err(format!("Flood: it has written {entries} entries")) }
    }

    /// No figure changes after the last audit.
    fn finish(&mut self) -> Judged {
        self.prepare(true);
        self.judge.finish()?;
        self.judge.seller.wait(11 * SECOND_US);
        self.take(&Event::Told(Move::Audit))?;
        self.invoices.run(&self.judge.seller.trio.state)?;
        self.lasting_wrong_boot()
    }
}
