//! One book decides what a subject may use and what it pays, from the moment at which an upgrade is finalized.

use super::{moves::Dice, *};
use machine::{bucket::QuotaUse, usage_ledger::UsageFigures};

const LEVEL: u32 = Feature::Accounts.level();

/// Set `PROPTEST_CASES` for more.
fn seeds() -> std::ops::Range<u64> {
    0..std::env::var("PROPTEST_CASES").map_or(40, |cases| cases.parse().unwrap())
}

impl Shop {
    fn counts(&self) -> (QuotaUse, u64) {
        let bucket = self.state.buckets.peek_quota(&self.state.registry, self.at, &acme()).unwrap();
        (bucket.quota_use(), bucket.available())
    }

    /// A call that reserves one token.
    fn call(&mut self, cost: u64) {
        let close = self.hold(1).unwrap();
        self.settle(close, cost);
    }

    fn bill(&self) -> Vec<(UsageFigures, Option<u64>, u64)> {
        self.records().iter().filter(|it| it.figures.used > 0).map(|it| (it.figures, it.amount, it.granted)).collect()
    }
}

#[test]
fn the_time_of_a_report_changes_no_bill() {
    for seed in seeds() {
        let (mut prompt, mut dice) = (Shop::with_limit(9, Window::Hour, r#""overage":4"#), Dice::new(seed));
        let (mut late, mut mail) = (prompt.clone(), Vec::new());
        for _ in 0..30 {
            late.operate(&mut dice.clone());
            prompt.operate(&mut dice);
            let wanted = dice.below(5).min(prompt.counts().1);
            if let Some(close) = late.hold(wanted) {
                let (same, cost) = (prompt.hold(close.spent).unwrap(), dice.below(close.spent + 4));
                prompt.settle(same, cost);
                mail.push((close, cost));
            }
            mail.extract_if(.., |_| dice.below(3) == 0).for_each(|(close, cost)| late.settle(close, cost));
        }
        mail.into_iter().for_each(|(close, cost)| late.settle(close, cost));
        let [prompt, late] = [prompt, late].map(|mut shop| {
            let counts = shop.counts();
            shop.pass(HOUR_MS);
            (counts, shop.counts(), shop.bill(), shop.state.credit_left(&acme()))
        });
        assert_eq!(late, prompt, "seed {seed}");
    }
}

#[test]
fn finalizing_changes_no_balance_count_or_record() {
    for seed in seeds() {
        let (mut shop, mut dice, mut held) =
            (Shop::at_level(LEVEL - 1, 5, Window::Hour, ""), Dice::new(seed), Vec::new());
        (0..dice.below(60)).for_each(|_| shop.play(&mut dice, &mut held));
        // The older level brings its meter up to date only when it is asked for tokens.
        shop.hold(0);
        let seen = |shop: &Shop| {
            let rows = shop.state.usage_report(&name("bill"), ReportedWindow::All, None, 99, shop.at).rows;
            (shop.state.credit_left(&acme()), shop.records(), rows, shop.counts().0.unconfirmed)
        };
        let end = shop.state.buckets.peek_quota(&shop.state.registry, shop.at, &acme()).unwrap().window_end();
        let (before, (counts, free), booked) =
            (seen(&shop), shop.counts(), shop.state.buckets.ledger.counted(&acme(), end).unwrap());
        shop.write(Command::RaiseFeatureLevel { level: LEVEL });
        assert_eq!(seen(&shop), before, "seed {seed}");
        // Where the meter had missed use that the ledger has, the book has it.
        let (after, left) = shop.counts();
        assert_eq!(after.used, counts.used.max(booked), "seed {seed}");
        assert!(left <= free && free - left <= after.used - counts.used, "seed {seed}: {left} of {free} are left");

        (0..40).for_each(|_| shop.play(&mut dice, &mut held));
        for _ in 0..3 {
            shop.pass(2_000 * DAY_MS);
        }
        assert!(
            !shop.state.buckets.ledger.is_due(machine::Wall(u64::MAX)),
            "seed {seed}: the account is kept for good"
        );
    }
}

/// A day of 50 tokens and 9 of credit that counts the use of the day before, and the allowance that keeps the meter there.
pub(super) fn with_inherited_day() -> (Shop, AllowanceUse) {
    let mut shop = Shop::at_level(LEVEL - 1, 50, Window::Month, "");
    shop.credit(9, "order");
    shop.spend(50);
    let held = AllowanceUse { spent: 0, ..shop.hold(1).unwrap() };
    shop.put_limit(50, Window::Day, "");
    shop.hold(0);
    shop.at.wall = shop.at.wall.plus_ms(DAY_MS);
    shop.pass(0);
    shop.hold(0);
    (shop, held)
}

/// The upgrade comes anywhere among calls, reports and changes of plan. Every plan has the same quota.
#[test]
fn a_corrected_day_admits_and_charges_what_was_sold() {
    for seed in seeds().flat_map(|seed| 5 * seed..5 * seed + 5) {
        let ((mut shop, held), mut dice) = (with_inherited_day(), Dice::new(seed));
        let (mut mail, mut used, mut balance, upgrade) = (vec![held], 0, 0, dice.below(6));
        for step in 0..8 {
            if step == upgrade {
                balance = shop.state.credit_left(&acme());
                shop.write(Command::RaiseFeatureLevel { level: machine::FEATURE_LEVEL_MAX });
            }
            match dice.below(4) {
                0 => mail.extend(shop.hold(1 + dice.below(6)).inspect(|close| used += close.spent)),
                1 => mail.extract_if(.., |_| dice.below(2) == 0).for_each(|close| shop.report(close)),
                2 => shop.put_consumer("acme", &[("plan", ["free", "basic"][usize::from(step % 2 == 0)])]),
                _ => {
                    let (minute, tokens) = (shop.at.wall.0 / 60_000, dice.below(14));
                    shop.report(BucketReport::Use(UseReport::Uncovered { number: step + 1, minute, tokens }));
                    used += tokens;
                }
            }
        }
        mail.into_iter().for_each(|close| shop.report(close));
        let left = 59_u64.saturating_sub(used);
        let seen = (shop.counts().0.used, shop.state.credit_left(&acme()), shop.spend(99));
        assert_eq!(seen, (used, balance.min(left), left), "seed {seed}");
    }
}

#[test]
fn a_corrected_day_withholds_all_of_its_own_use() {
    for (used, is_returned_first) in (0..60).flat_map(|used| [(used, false), (used, true)]) {
        let (mut shop, held) = with_inherited_day();
        let minute = shop.at.wall.0 / 60_000;
        let report = machine::bucket::UseReport::Uncovered { number: 1, minute, tokens: used };
        shop.report(machine::bucket::BucketReport::Use(report));
        if is_returned_first {
            shop.report(held);
        }
        shop.write(Command::RaiseFeatureLevel { level: Feature::OwnOpenings.level() });
        shop.report(held);
        assert_eq!(shop.spend(99), 59 - used, "{used} used, returned first: {is_returned_first}");
    }
}

#[test]
fn a_late_report_takes_the_quota_of_a_corrected_day() {
    let (mut shop, held) = with_inherited_day();
    shop.report(held);
    let late = shop.hold(5).unwrap();
    shop.put_consumer("acme", &[("plan", "pro")]);
    shop.write(Command::RaiseFeatureLevel { level: Feature::OwnOpenings.level() });
    shop.report(late);
    assert_eq!((shop.counts().0.used, shop.state.credit_left(&acme())), (5, 9));
}

#[test]
fn finalizing_after_a_jump_of_the_date_keeps_the_new_days_quota() {
    let fixed = Feature::OwnOpenings.level();
    for (level, today, expected) in [(fixed - 1, 0, (50, 9)), (fixed, 0, (0, 59)), (fixed, 2, (2, 57))] {
        let (mut shop, held) = with_inherited_day();
        shop.report(held);
        shop.spend(today);
        shop.write(Command::RaiseFeatureLevel { level });
        let (counts, left) = shop.counts();
        assert_eq!((counts.used, left), expected, "level {level}");
    }
}

#[test]
fn a_downgrade_makes_no_debt_and_an_overrun_does() {
    let mut shop = Shop::with_limit(5, Window::Day, "");
    shop.put_consumer("acme", &[("plan", "pro")]);
    shop.call(50);
    shop.put_consumer("acme", &[]);
    assert_eq!(shop.spend(1), 0);
    shop.pass(DAY_MS);
    assert_eq!(shop.counts().1, 5);
    shop.call(12);
    let outlook = shop.state.buckets.outlook(&shop.state.registry, shop.at, &acme()).unwrap();
    assert_eq!(outlook.windows.map(|(_, room)| room), [0, 3]);
    shop.pass(2 * DAY_MS);
    assert_eq!((shop.counts().0.carried, shop.spend(9)), (2, 3));
}

#[test]
fn a_grant_absorbs_an_overrun_and_a_reset_renews_none_that_was_taken_back() {
    let mut shop = Shop::with_limit(10, Window::Day, "");
    shop.call(15);
    shop.adjust(AdjustmentAction::Grant { amount: 20, id: Some("a".to_owned()) });
    shop.credit(7, "b");
    shop.adjust(AdjustmentAction::TakeBack { id: "a".to_owned() });
    assert_eq!((shop.counts().1, shop.state.credit_left(&acme())), (7, 7));
    shop.adjust(AdjustmentAction::Reset);
    assert_eq!(shop.spend(99), 17);
}

#[test]
fn a_report_that_more_steps_overtake_than_an_account_keeps_still_counts() {
    let mut shop = Shop::with_limit(10, Window::Day, "");
    let close = shop.hold(6).unwrap();
    (0..70).for_each(|_| shop.adjust(AdjustmentAction::Grant { amount: 1, id: None }));
    shop.settle(close, 4);
    assert_eq!(shop.spend(99), 76);
}

#[test]
fn a_late_correction_is_kept_although_its_record_has_expired() {
    let mut shop = Shop::with_limit(9, Window::Minute, "");
    let close = shop.hold(6).unwrap();
    shop.pass(71_000);
    shop.pass(2 * HOUR_MS);
    shop.report(close);
    shop.pass(HOUR_MS - 1);
    assert_eq!(shop.figures(), [(6, 0, 0)]);
    assert_eq!(shop.rows(ReportedWindow::All), [], "a correction alone is not the use of its window");
    shop.pass(1);
    assert_eq!(shop.figures(), []);
}

#[test]
fn a_cost_above_the_last_credit_is_announced_once() {
    let mut shop = Shop::with_limit(0, Window::Day, r#""notify_at":[]"#);
    shop.credit(7, "a");
    shop.pass(DAY_MS);
    for _ in 0..3 {
        shop.ask(Vec::new(), vec![Want { parts: vec![Part { bucket: acme(), cost: 10 }], waiting: 1, ahead: 0 }]);
    }
    assert_eq!(shop.state.buckets.usage.notices.len(), 1);
}

#[test]
fn a_sign_up_and_an_order_that_are_repeated_after_a_restore_give_only_what_was_left() {
    for (order, pause_ms, left) in [("a", 1, 3), ("other", 1, 5), ("a", DAY_MS + 1, 13)] {
        let mut shop = Shop::with_limit(10, Window::Day, "");
        shop.change(Change::DeleteConsumer { name: name("acme") });
        let mut backup = shop.clone();
        shop.put_consumer("acme", &[]);
        shop.credit(5, "a");
        shop.spend(12);
        shop.pass(pause_ms);
        backup.at = shop.at;
        assert!(backup.state.take_ledger(&shop.state, &[].into()));
        backup.restore(9);
        backup.put_consumer("acme", &[]);
        backup.credit(5, order);
        assert_eq!(backup.spend(99), left, "{order} {pause_ms}");
        backup.pass(DAY_MS);
        assert_eq!(backup.records().last().unwrap().restored_at, Some(shop.at.wall));
    }
}

#[test]
fn a_backup_from_before_the_upgrade_takes_the_ledger_from_after_it() {
    let mut shop = Shop::at_level(LEVEL - 1, 10, Window::Day, "");
    shop.credit(5, "a");
    let mut backup = shop.clone();
    shop.write(Command::RaiseFeatureLevel { level: LEVEL });
    shop.spend(12);
    assert!(backup.state.take_ledger(&shop.state, &[].into()));
    backup.restore(9);
    backup.pass(DAY_MS);
    assert_eq!((backup.figures(), backup.spend(99)), (vec![(12, 2, 0)], 13));
}

#[test]
fn a_change_that_reaches_an_account_before_the_upgrade_does_leaves_its_unreported_use_as_it_was() {
    let downgrade = Change::PutConsumer { name: name("acme"), spec: ConsumerSpec::default() };
    let deletion = Change::DeleteDocument { kind: machine::resource::Kind::Limit, name: name("bill") };
    for change in [downgrade, deletion, Change::DeleteConsumer { name: name("acme") }] {
        let mut shop = Shop::at_level(LEVEL - 1, 5, Window::Day, r#""overage":200"#);
        shop.put_consumer("acme", &[("plan", "pro")]);
        shop.credit(9, "a");
        let close = shop.hold(104).unwrap();
        shop.state.registry.feature_level = LEVEL;
        shop.change(change);
        shop.report(close);
        assert_eq!((shop.figures(), shop.records()[0].amount), (vec![(104, 4, 0)], Some(100)));
    }
}
