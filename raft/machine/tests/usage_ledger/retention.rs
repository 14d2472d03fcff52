//! How long records last, also across jumps of the date, and how long the credit of a silent node stays withheld.

use super::*;
use machine::{Feature, usage_ledger::DATE_ACCEPTED_NOTE};

const USUAL: &str = r#""keep_windows":13"#;

impl Shop {
    /// A shop with one record, whose window has just ended.
    fn with_record(level: u32, window: Window, more: &str) -> Self {
        let mut shop = Self::at_level(level, 5, window, more);
        shop.spend(3);
        shop.pass(window.end(shop.at.wall).0 - shop.at.wall.0);
        assert_eq!(shop.figures(), [(3, 0, 0)]);
        shop
    }

    /// The number of whole days for which the first record is still there.
    fn days_left(mut self) -> usize {
        let is_kept = |_: &u64| {
            self.pass(DAY_MS);
            !self.records().is_empty()
        };
        (0..999).take_while(is_kept).count() + 1
    }

    fn node(&self) -> u64 {
        *self.state.registry.members.keys().next().unwrap()
    }
}

#[test]
fn a_customers_records_last_62_days_unless_its_limit_keeps_less() {
    let level = Feature::LastingRecords.level();
    let days = |level, window, more| Shop::with_record(level, window, more).days_left();
    let windows = [Window::Minute, Window::Hour, Window::Day, Window::Week];
    assert_eq!(windows.map(|window| days(level, window, USUAL)), [1, 62, 62, 91]);
    assert_eq!(windows.map(|window| days(level - 1, window, USUAL)), [1, 1, 13, 91]);
    assert_eq!(days(level, Window::Day, ""), 2);
    let per = [r#""ip""#, r#"["route","header:x"]"#, r#"["consumer","ip"]"#, r#""claim:org""#];
    let is_anonymous = per.map(|per| LimitTerms::read(format!(r#"{{"per":{per}}}"#).as_bytes()).is_anonymous);
    assert_eq!(is_anonymous, [true, true, false, false]);
}

#[test]
fn a_jump_of_the_date_ages_records_only_if_an_admin_accepts_it() {
    let days = |level, jump_days, is_accepted| {
        let mut shop = Shop::with_record(level, Window::Day, USUAL);
        shop.at.wall = shop.at.wall.plus_ms(jump_days * DAY_MS);
        shop.pass(0);
        if is_accepted {
            let (name, bytes) = (name(DATE_ACCEPTED_NOTE), b"operator=root".as_slice().into());
            let note = Command::PutNote { name, bytes, precondition: machine::command::Precondition::Any };
            assert_eq!(shop.propose(Actor::Node(shop.node()), note), None);
        }
        shop.days_left()
    };
    let level = Feature::LastingRecords.level();
    assert_eq!([days(level, 10, false), days(level, 999, false), days(level, 10, true)], [62, 62, 52]);
    assert_eq!(days(level - 1, 10, false), 3);
}

#[test]
fn the_credit_of_a_silent_node_is_withheld_until_it_reports_or_restarts() {
    let silent = |level| {
        let mut shop = Shop::at_level(level, 0, Window::Day, "");
        shop.credit(10, "order");
        let close = shop.hold(4).unwrap();
        (0..3).for_each(|_| shop.pass(DAY_MS));
        (shop, close)
    };
    let level = Feature::AwaitedCredit.level();
    assert_eq!([level - 1, level].map(|level| silent(level).0.spend(99)), [10, 6]);

    let (mut shop, close) = silent(level);
    assert_eq!(shop.spend(99), 6);
    shop.report(AllowanceUse { spent: 3, ..close });
    assert_eq!((shop.spend(99), shop.state.credit_left(&acme())), (1, 0));

    let (mut shop, _) = silent(level);
    let wants = vec![Want { parts: vec![Part { bucket: acme(), cost: 1 }], waiting: 99, ahead: 0 }];
    let restarted = Acquire { node: shop.node(), incarnation: 2, request: 0, reports: Vec::new(), wants };
    let ask =
        |request| shop.enter(Vec::new(), vec![Acquire { request, ..restarted.clone() }]).answers[0].grants[0].amount;
    assert_eq!([1, 2].map(ask), [6, 4]);

    let (mut shop, _) = silent(level);
    shop.write(Command::ForgiveUnconfirmed { bucket: acme(), subject: String::new() });
    assert_eq!(shop.spend(99), 10);
}
