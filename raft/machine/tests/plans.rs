//! Properties of the windows that plans add, and what a restore keeps of the usage history.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "a test that panics has failed")]

use crate::{
    property::first::{START, first},
    restore::{apply, at_level, name},
};
use machine::{
    Actor, At, Command, Entry, Feature, Outcome, Proposal, RequestId, State, Tick, Wall,
    allowance::BucketId,
    bucket::Terms,
    command::{Initialize, Restore},
    limit::{Quota, Rule, Window},
    resource::Change,
    usage::ReportedWindow,
};
use proptest::prelude::*;

const DAY_MS: u64 = 86_400_000;
/// Saturday, 2028-01-01.
const YEAR_2028: Wall = Wall(1_830_297_600_000);

proptest! {
    #[test]
    fn windows_follow_each_other_and_never_exceed_their_length(now in 40 * DAY_MS..80_000 * DAY_MS, day in 2..=31_u8) {
        for window in [Window::Minute, Window::Day, Window::Week, Window::Month, Window::MonthFrom(day)] {
            let (start, end) = (window.start(Wall(now)), window.end(Wall(now)));
            prop_assert!((start.0..end.0).contains(&now) && end.0 - start.0 <= window.longest_ms());
            prop_assert_eq!((window.end(start), window.start(end)), (end, end));
            prop_assert_eq!(window.start(Wall(end.0 - 1)), start);
        }
    }
}

#[test]
fn weeks_end_on_monday_and_late_billing_days_move_to_the_last_day() {
    assert_eq!(Window::Week.end(YEAR_2028), YEAR_2028.plus_ms(2 * DAY_MS));
    let mut end = YEAR_2028;
    // 31 January, 29 February, 31 March and 30 April.
    for days in [30, 29, 31, 30] {
        assert_eq!(Window::MonthFrom(31).end(end), end.plus_ms(days * DAY_MS));
        end = end.plus_ms(days * DAY_MS);
    }
}

#[test]
fn a_restore_keeps_the_use_of_windows_that_have_ended() {
    let mut state = at_level(Feature::Plans.level());
    let rule = Rule::Quota(Quota { amount: 10, window: Window::Minute });
    let changes = vec![Change::PutLimit { name: name("m"), bytes: b"{}".as_slice().into(), rule }];
    apply(&mut state, Actor::Operator(name("root")), Command::ApplyResources { validated_against: 0, changes });
    let id = BucketId { limit: name("m"), subject: b"acme".as_slice().into() };
    let end = Window::Minute.end(Wall(START));
    state.buckets.book_local(&state.registry, state.at, &id, end, 3, 1);

    state.at = At { tick: Tick(2), wall: end.plus_ms(10_000) };
    let mut first = Initialize { cluster: [8; 16], operator_certificate_sha256: [102; 32], ..first() };
    first.member.feature_level_max = Feature::Plans.level();
    apply(&mut state, Actor::Bootstrap, Command::Restore(Box::new(Restore { first, quotas_are_spent: false })));
    assert!(state.buckets.buckets.is_empty());

    // Use that a node admitted without the cluster joins its closed window.
    state.buckets.book_local(&state.registry, state.at, &id, end, 2, 0);
    let state = State::from_records(state.records()).unwrap();
    let rows = state.usage_report(&id.limit, ReportedWindow::Before(state.at.wall), None, 10, state.at).rows;
    assert_eq!((rows.len(), rows[0].1.used, rows[0].1.unconfirmed), (1, 5, 1));
}

#[test]
fn a_restore_takes_over_closed_windows_unless_they_confirm_less() {
    let mut empty = at_level(Feature::Plans.level());
    let rule = Rule::Quota(Quota { amount: 100, window: Window::Minute });
    let changes = vec![Change::PutLimit { name: name("m"), bytes: b"{}".as_slice().into(), rule }];
    apply(&mut empty, Actor::Operator(name("root")), Command::ApplyResources { validated_against: 0, changes });
    let id = BucketId { limit: name("m"), subject: b"acme".as_slice().into() };
    let end = Window::Minute.end(Wall(START));
    let with_use = |used, unconfirmed| {
        let mut state = empty.clone();
        state.buckets.book_local(&state.registry, state.at, &id, end, used, unconfirmed);
        state
    };
    let restored = |mut state: State, later: &State| {
        state.at = At { tick: Tick(2), wall: end.plus_ms(10_000) };
        let mut first = Initialize { cluster: [8; 16], operator_certificate_sha256: [102; 32], ..first() };
        first.member.feature_level_max = Feature::Plans.level();
        apply(&mut state, Actor::Bootstrap, Command::Restore(Box::new(Restore { first, quotas_are_spent: false })));
        state.take_closed_windows(later, &id.limit);
        let state = State::from_records(state.records()).unwrap();
        let rows = state.usage_report(&id.limit, ReportedWindow::All, None, 10, state.at).rows;
        rows.iter().map(|(_, usage)| (usage.used, usage.unconfirmed)).collect::<Vec<_>>()
    };
    assert_eq!(restored(with_use(6, 90), &with_use(15, 0)), [(15, 0)]);
    assert_eq!(restored(empty.clone(), &with_use(15, 0)), [(15, 0)]);
    assert_eq!(restored(with_use(6, 90), &with_use(2, 0)), [(6, 90)]);
    assert_eq!(restored(with_use(6, 90), &empty), [(6, 90)]);
}

/// One subject of a quota whose window is edited.
struct EditedQuota(State);

impl EditedQuota {
    /// With one request in each of `months` closed months, and in the open one.
    fn monthly(level: u32, months: usize) -> Self {
        let mut quota = Self(at_level(level));
        quota.edit(Window::Month);
        quota.live(Window::Month, months);
        quota.pass(DAY_MS);
        quota.request(Window::Month);
        quota
    }

    fn edit(&mut self, window: Window) {
        let (state, rule) = (&mut self.0, Rule::Quota(Quota { amount: 1_000, window }));
        let changes = vec![Change::PutLimit { name: name("m"), bytes: b"{}".as_slice().into(), rule }];
        let proposal = Proposal {
            request: RequestId { issued: state.at.wall, random: (1_000 + state.registry.revision).into() },
            actor: Actor::Operator(name("root")),
            command: Command::ApplyResources { validated_against: state.registry.resources_revision, changes },
        };
        let outcome = state.apply(1, state.at, &proposal).outcome;
        assert!(!matches!(outcome, Outcome::Refused(_)), "{outcome:?}");
    }

    fn request(&mut self, window: Window) {
        let (state, id) = (&mut self.0, BucketId { limit: name("m"), subject: b"acme".as_slice().into() });
        state.buckets.book_local(&state.registry, state.at, &id, window.end(state.at.wall), 1, 0);
    }

    fn pass(&mut self, ms: u64) {
        let at = At { tick: Tick(self.0.at.tick.0 + ms * 1_000), wall: self.0.at.wall.plus_ms(ms) };
        self.0.apply_entry(1, &Entry { at, terms: Terms::default(), proposals: Vec::new(), acquires: Vec::new() });
    }

    /// Makes one request in each of `count` windows.
    fn live(&mut self, window: Window, count: usize) {
        for _ in 0..count {
            self.request(window);
            self.pass(window.end(self.0.at.wall).0 - self.0.at.wall.0 + 1);
        }
    }

    fn reported(&self) -> u64 {
        let rows = self.0.usage_report(&name("m"), ReportedWindow::All, None, 999, self.0.at).rows;
        rows.iter().map(|(_, usage)| usage.used).sum()
    }
}

#[test]
fn a_shorter_window_that_is_rolled_back_loses_no_month() {
    let level = Feature::LastingUsage.level();
    // The 13 closed months, the open one, and as many of the minutes as are kept.
    for (level, minutes, kept) in [(level, 1, 15), (level, 20, 27), (level - 1, 1, 0)] {
        let mut quota = EditedQuota::monthly(level, 13);
        quota.edit(Window::Minute);
        quota.live(Window::Minute, minutes);
        quota.edit(Window::Month);
        quota.pass(DAY_MS);
        assert_eq!(quota.reported(), kept, "level {level}, {minutes} minutes");
    }
}

#[test]
fn a_history_keeps_its_count_of_windows_and_then_expires() {
    let mut quota = EditedQuota::monthly(Feature::LastingUsage.level(), 20);
    assert_eq!(quota.reported(), 13 + 1);
    quota.edit(Window::Minute);
    quota.live(Window::Minute, 5);
    quota.edit(Window::Month);
    quota.live(Window::Month, 14);
    assert_eq!(quota.reported(), 13, "the minutes are older than 13 months");
    quota.pass(14 * 31 * DAY_MS);
    assert_eq!(quota.reported(), 0);
}
