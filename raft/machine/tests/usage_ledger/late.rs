//! Use that is reported after a window's end, a take-back or an edit. Each test also shows the level before its feature.

use super::*;

fn levels(feature: Feature) -> [(u32, bool); 2] {
    [(feature.level() - 1, false), (feature.level(), true)]
}

#[test]
fn credit_stays_withheld_for_as_long_as_its_hold_is_renewed() {
    for (level, is_kept) in levels(Feature::HeldCredit) {
        let mut shop = Shop::at_level(level, 0, Window::Minute, "");
        shop.credit(10, "order");
        let close = shop.hold(8).unwrap();
        for _ in 0..40 {
            shop.pass(5_000);
            shop.report(BucketReport::Held { allowance: close.allowance, kept: 8 });
        }
        let mut silent = shop.clone();
        assert_eq!(shop.spend(99), if is_kept { 2 } else { 10 });
        shop.settle(close, 5);
        assert_eq!(shop.spend(99), if is_kept { 3 } else { 0 });
        silent.pass(10_000);
        assert_eq!(silent.spend(99), 10, "the credit of a silent node returns");
    }
}

fn take_backs(shop: &Shop) -> Vec<&str> {
    let entries = shop.state.audit.values().filter(|entry| entry.action == "limit.take_back");
    entries.filter_map(|entry| entry.subject.strip_prefix("limit/bill for : ")).collect()
}

#[test]
fn the_audit_log_has_what_the_book_takes_back() {
    let id = Some("a".to_owned());
    let orders = [AdjustmentAction::Credit { amount: 50, id: id.clone() }, AdjustmentAction::Grant { amount: 50, id }];
    for ((level, is_exact), order) in
        levels(Feature::AuditedTakeBacks).into_iter().flat_map(|it| orders.clone().map(|order| (it, order)))
    {
        let take_back = || AdjustmentAction::TakeBack { id: "a".to_owned() };
        let mut shop = Shop::at_level(level, 0, Window::Day, "");
        shop.adjust(order);
        shop.spend(5);
        let mut reported = shop.clone();
        reported.adjust(take_back());
        assert_eq!(take_backs(&reported), [r#"45 taken back of id "a""#]);

        // The first report folds an earlier span, but not that of the take-back.
        let first = shop.hold(4).unwrap();
        shop.put_consumer("acme", &[("plan", "basic")]);
        let second = shop.hold(9).unwrap();
        shop.adjust(take_back());
        let mut crashed = shop.clone();
        shop.settle(first, 4);
        assert_eq!(take_backs(&shop).len(), 1);
        shop.settle(second, 7);
        crashed.pass(DAY_MS + 10_000);
        if is_exact {
            assert_eq!(take_backs(&shop), [r#"at most 45 taken back of id "a""#, r#"34 taken back of id "a""#]);
            assert_eq!(take_backs(&crashed).last(), Some(&r#"45 taken back of id "a""#));
        } else {
            assert_eq!(take_backs(&shop), [r#"45 taken back of id "a""#]);
        }
        assert_eq!(machine::invariant::check(&shop.state), Ok(()));
    }
}

#[test]
fn use_beyond_a_shadow_quota_stays_with_the_plan_at_its_admission() {
    for uses_new_plan_first in [false, true] {
        let mut shop = Shop::with_limit(5, Window::Day, r#""mode":"shadow""#);
        shop.spend(5);
        shop.pass(1_000);
        let at = shop.at.wall;
        shop.pass(1);
        shop.put_consumer("acme", &[("plan", "pro")]);
        let mut reports = [(at, 20), (shop.at.wall, 3)];
        reports.rotate_left(uses_new_plan_first.into());
        for (number, (at, tokens)) in (1..).zip(reports) {
            (0..2).for_each(|_| shop.report(BucketReport::Use(UseReport::UncoveredAt { number, at, tokens })));
        }
        let counts = shop.state.buckets.peek_quota(&shop.state.registry, shop.at, &acme()).unwrap().quota_use();
        assert_eq!((counts.used, counts.unconfirmed), (28, 0));
        shop.pass(DAY_MS);
        assert_eq!(shop.figures(), [(5, 0, 0), (20, 0, 20), (3, 0, 0)]);
        assert_eq!(shop.records()[1].corrects, Some(0));
    }
}

/// Ten a month or a day, with a notice at half of it.
fn put_plain_limit(shop: &mut Shop, window: Window, day_attribute: Option<&str>) {
    let plans = LimitPlans {
        rules: [].into(),
        plan_attribute: Some(name("plan")),
        day_attribute: day_attribute.map(name),
        consumer_part: Some(ConsumerPart::Name(0)),
        thresholds: 1 << 50,
        windows_kept: 2,
    };
    let (bytes, rule) = (br#"{"per":"consumer"}"#.as_slice().into(), Rule::Quota(Quota { amount: 10, window }));
    shop.change(Change::PutPlannedLimit { name: name("bill"), bytes, rule, plans: plans.into() });
}

#[test]
fn billing_days_that_are_turned_on_shorten_the_next_month_of_an_idle_subject() {
    for (level, is_short) in levels(Feature::NewBillingDays) {
        let mut shop = Shop::at_level(level, 10, Window::Month, "");
        put_plain_limit(&mut shop, Window::Month, None);
        shop.put_consumer("acme", &[("day", "15")]);
        shop.spend(2);
        put_plain_limit(&mut shop, Window::Month, Some("day"));
        shop.pass(Window::Month.end(shop.at.wall).0 - shop.at.wall.0);
        assert_eq!(shop.spend(99), if is_short { 5 } else { 10 });
    }
}

#[test]
fn an_undone_edit_of_the_window_repeats_no_notice() {
    for (level, is_once) in levels(Feature::LastingNotices) {
        let mut shop = Shop::at_level(level, 10, Window::Month, "");
        for (window, requests) in [(Window::Month, 6), (Window::Day, 1), (Window::Month, 1)] {
            put_plain_limit(&mut shop, window, None);
            shop.spend(requests);
        }
        assert_eq!(shop.state.buckets.usage.notices.len(), if is_once { 1 } else { 3 });
    }
}
