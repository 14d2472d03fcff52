//! Which quota counts a restored cluster continues from.

use super::*;
use machine::{
    adjustment::{AdjustmentAction, LimitAdjustment},
    allowance::BucketId,
    bucket::Bucket,
    limit::{Quota, Rule, Window},
    plan::LimitPlans,
    usage::ReportedWindow,
};

pub(super) fn bucket() -> BucketId {
    BucketId { limit: name("plan"), subject: b"acme".as_slice().into() }
}

/// The state a millisecond later, with this hourly quota, of which `used` and 1 unconfirmed token are gone.
pub(super) fn with_use(state: &State, amount: u64, per: &str, used: u64) -> State {
    let bytes = format!(r#"{{"quota":"{amount}/hour","per":"{per}"}}"#).into_bytes().into();
    let rule = Rule::Quota(Quota { amount, window: Window::Hour });
    let mut state = changed(state, Change::PutLimit { name: name("plan"), bytes, rule });
    state.at.wall = state.at.wall.plus_ms(1);
    let limit = state.registry.limits.get(&name("plan")).unwrap();
    state
        .buckets
        .buckets
        .insert(bucket(), Arc::new(Bucket::resumed(limit, state.at, used, 1, state.registry.feature_level)));
    state
}

pub(super) fn available(wanted: QuotaRestore, backup: &State, survivors: &[State], later_ms: u64) -> u64 {
    let mut state = restored_as(2, backup, survivors);
    state.at.wall = START.plus_ms(later_ms);
    let plan = quotas::plan(wanted, (Path::new("backup"), backup), &related(backup, survivors), state.at.wall);
    quotas::install(&plan, &mut state);
    let state = State::from_records(state.records()).unwrap();
    state.buckets.peek(&state.registry.limits, state.at, &bucket()).unwrap().available()
}

#[test]
fn the_newest_comparable_counts_apply_under_the_backups_rule() {
    let older = with_use(&cluster(), 100, "consumer", 4);
    let backup = with_use(&older, 100, "consumer", 9);
    let left = |survivor: State| available(QuotaRestore::Continue, &backup, &[survivor], 10);
    assert_eq!(left(older), 90);
    assert_eq!(left(with_use(&backup, 100, "consumer", 29)), 70);
    assert_eq!(left(with_use(&backup, 1000, "consumer", 500)), 0, "the quota was raised after the backup");
    assert_eq!(left(with_use(&backup, 100, "ip", 29)), 90, "the survivor counts other subjects");
    let deletion = Change::DeleteDocument { kind: Kind::Limit, name: name("plan") };
    assert_eq!(left(changed(&with_use(&backup, 100, "consumer", 29), deletion)), 90);
    assert_eq!(available(QuotaRestore::Continue, &backup, &[], HOUR_MS), 100, "the window has ended");
}

#[test]
fn a_quota_that_an_earlier_restore_exhausted_can_be_recovered() {
    let original = with_use(&cluster(), 100, "consumer", 9);
    let restore = Restore { first: first(4), quotas_are_spent: true };
    let mut exhausted = after_by(&original, Actor::Bootstrap, Command::Restore(Box::new(restore)));
    exhausted.at.wall = START.plus_ms(5);
    assert_eq!(available(QuotaRestore::Continue, &exhausted, &[], 10), 0, "no counts are known");
    assert_eq!(available(QuotaRestore::Reset, &exhausted, &[], 10), 100);
    assert_eq!(available(QuotaRestore::Continue, &exhausted, &[original], 10), 90);
}

fn adjusted(state: &State, action: AdjustmentAction) -> State {
    let adjustment = LimitAdjustment { bucket: bucket(), subject: "acme".to_owned(), consumer: None, action };
    after(state, Command::AdjustLimit(Box::new(adjustment)))
}

#[test]
fn a_change_of_the_window_warns_about_the_grants_that_it_deletes() {
    let state = adjusted(&with_use(&cluster(), 100, "consumer", 6), AdjustmentAction::Grant { amount: 4, id: None });
    let warns = |rule: &str| {
        let file = resources::parse("a.yaml", &format!("limits: {{ plan: {{ {rule}, per: consumer }} }}")).unwrap();
        let warnings = resources::plan(&state.registry, &file, false).unwrap().warnings;
        warnings.iter().any(|warning| warning.message.contains("with an override: 0, with a grant: 1"))
    };
    assert_eq!(["quota: 5/hour", "quota: 100/day", "rate: 1/s"].map(warns), [false, true, true]);
}

#[test]
fn lost_overrides_and_grants_are_listed_and_closed_windows_are_taken_over() {
    let rule = Rule::Quota(Quota { amount: 200, window: Window::Hour });
    let action = AdjustmentAction::Override { rule, text: "200/hour".to_owned(), lasts_ms: None };
    // The last level whose reports are derived from the buckets.
    let mut before_ledger = cluster();
    before_ledger.registry.feature_level = machine::Feature::UsageLedger.level() - 1;
    let backup = adjusted(&with_use(&before_ledger, 100, "consumer", 6), action);
    let survivor = adjusted(&with_use(&backup, 100, "consumer", 15), AdjustmentAction::RemoveOverride);
    let survivors = [adjusted(&survivor, AdjustmentAction::Grant { amount: 4, id: None })];
    assert_eq!(lost_changes(&backup, &survivors), ["grant/plan for acme (0 instead of 4)", "override/plan for acme"]);

    let reported = |later_ms| {
        let mut state = restored_as(2, &backup, &survivors);
        state.at.wall = START.plus_ms(later_ms);
        let (source, related) = ((Path::new("backup"), &backup), related(&backup, &survivors));
        let plan = quotas::plan(QuotaRestore::Continue, source, &related, state.at.wall);
        assert!(quotas::warnings(&plan, &backup, &related).is_empty());
        quotas::install(&plan, &mut state);
        let rows = state.usage_report(&name("plan"), ReportedWindow::All, None, 10, state.at).rows;
        rows.iter().map(|(_, usage)| (usage.used, usage.granted)).collect::<Vec<_>>()
    };
    assert_eq!(reported(10), [(15, 0)], "the open window has lost its grant");
    assert_eq!(reported(HOUR_MS), [(15, 4)]);

    let by_address = related(&backup, &[with_use(&backup, 100, "ip", 15)]);
    let plan = quotas::plan(QuotaRestore::Continue, (Path::new("backup"), &backup), &by_address, START);
    assert!(quotas::warnings(&plan, &backup, &by_address)[0].contains("later use of the quota plan"));
}

#[test]
fn what_is_given_away_includes_plans_overrides_and_grants() {
    let told = |backup: &State, survivors: &[State]| {
        let plan = quotas::plan(QuotaRestore::Continue, (Path::new("b"), backup), &related(backup, survivors), START);
        let text = report::quota_text(&plan[0]);
        let bound = text.split_once("given away: ").unwrap().1.split_once(", until").unwrap().0.to_owned();
        (bound, report::quota_json(&plan[0])["given_away_per_subject_max"].as_u64().unwrap())
    };
    let hourly = |amount| Rule::Quota(Quota { amount, window: Window::Hour });
    let overridden = |state: &State, rule| {
        adjusted(state, AdjustmentAction::Override { rule, text: "other".to_owned(), lasts_ms: None })
    };
    let up_to =
        |most| (format!("at most 5 each by default, but up to {most} with a plan, override, grant or overage"), most);
    let plain = with_use(&cluster(), 5, "consumer", 1);
    assert_eq!(told(&plain, &[]), ("at most 5 each".to_owned(), 5));
    let raised = overridden(&plain, hourly(50));
    assert_eq!(told(&raised, &[]), up_to(50));
    assert_eq!(told(&plain, &[adjusted(&raised, AdjustmentAction::Grant { amount: 4, id: None })]), up_to(54));
    assert!(told(&overridden(&plain, hourly(1).unlimited()), &[]).0.contains("but unlimited"));

    let mut planned = raised;
    let plans = LimitPlans {
        rules: [(name("pro"), hourly(1_000_000))].into(),
        plan_attribute: Some(name("plan")),
        day_attribute: None,
        consumer_part: None,
        thresholds: 0,
        windows_kept: 1,
    };
    planned.registry.limit_plans.insert(name("plan"), Arc::new(plans));
    assert_eq!(told(&planned, &[]), up_to(1_000_000));
}
