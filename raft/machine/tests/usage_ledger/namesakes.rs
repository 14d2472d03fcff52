//! Counts, credit and records stay with their limit, consumer and team, through deletions and restores.

use super::*;
use machine::{limit::Rate, owner::Ownable, resource::Kind, suspension::Suspended};

const LEVEL: u32 = Feature::Lifetimes.level();
const RATE: Rule = Rule::Rate(Rate { tokens: 1, period_us: HOUR_MS * 1_000, burst: 10 });
const QUOTA: Rule = Rule::Quota(Quota { amount: 10, window: Window::Day });

fn limit(rule: Rule) -> Change {
    Change::PutLimit { name: name("bill"), bytes: br#"{"per":"consumer"}"#.as_slice().into(), rule }
}

fn deletion(kind: Kind, text: &str) -> Change {
    Change::DeleteDocument { kind, name: name(text) }
}

fn team() -> Change {
    Change::PutDocument { kind: Kind::Team, name: name("shop"), bytes: b"{}".as_slice().into() }
}

fn of_team() -> Change {
    Change::SetOwner { resource: Ownable::Document(Kind::Limit, name("bill")), owner: Some(name("shop")) }
}

fn file(shop: &mut Shop, changes: Vec<Change>) -> Option<ProposalRejection> {
    shop.propose(Actor::Operator(name("root")), crate::owners::file(&shop.state, changes))
}

#[test]
fn a_recreated_limit_counts_only_the_tokens_that_nodes_still_hold() {
    for (old, new) in [(RATE, RATE), (RATE, QUOTA), (QUOTA, RATE), (QUOTA, QUOTA)] {
        // The held tokens are still out, have expired, or come back unspent.
        for (level, pause_ms, returns, left) in
            [(LEVEL, 0, false, 7), (LEVEL, 3_000, false, 7), (LEVEL, 0, true, 10), (LEVEL - 1, 0, false, 1)]
        {
            let mut shop = Shop::at_level(level, 10, Window::Day, "");
            shop.change(limit(old));
            assert_eq!(shop.spend(6), 6);
            let held = shop.hold(3).unwrap();
            shop.change(deletion(Kind::Limit, "bill"));
            shop.change(limit(new));
            shop.pass(pause_ms);
            if returns {
                shop.report(AllowanceUse { spent: 0, ..held });
            }
            // An expired allowance stays in the deleted quota's book.
            let left = if (old, new) == (QUOTA, QUOTA) && pause_ms > 0 { 10 } else { left };
            assert_eq!((shop.spend(99), shop.spend(99)), (left, 0), "{old:?} {new:?} {level} {pause_ms} {returns}");
            shop.change(limit(old));
            assert_eq!(shop.spend(99), 0, "an edit keeps the count");
        }
    }
}

#[test]
fn an_automatic_suspension_and_its_count_end_with_their_consumer() {
    for level in [LEVEL - 1, LEVEL] {
        let mut shop = Shop::at_level(level, 10, Window::Day, "");
        shop.change(Change::PutSuspension { name: name("rule"), bytes: [].into(), rule: RATE, lasts_ms: HOUR_MS });
        let reject = |shop: &mut Shop, consumer: &str, waiting| {
            let who = Suspended::Consumer(name(consumer));
            let bucket = BucketId { limit: name("rule"), subject: who.bucket_subject() };
            let want = Want { parts: vec![Part { bucket, cost: 1 }], waiting, ahead: 0 };
            let is_denied = !shop.ask(Vec::new(), vec![want]).answers[0].denied.is_empty();
            [is_denied, shop.state.registry.suspensions_of(&who).next().is_some()]
        };
        assert_eq!([reject(&mut shop, "acme", 11), reject(&mut shop, "other", 11)], [[true; 2]; 2]);
        shop.change(Change::DeleteConsumer { name: name("acme") });
        shop.put_consumer("acme", &[]);
        assert_eq!([reject(&mut shop, "acme", 10), reject(&mut shop, "other", 1)], [[level < LEVEL; 2], [true; 2]]);
    }
}

#[test]
fn a_restore_leaves_the_records_of_a_newer_limit_with_its_team() {
    let mut shop = Shop::at_level(Feature::Teams.level(), 10, Window::Day, "");
    assert_eq!(file(&mut shop, vec![deletion(Kind::Limit, "bill"), team()]), None);
    let mut backup = shop.clone();
    assert_eq!(file(&mut shop, vec![limit(QUOTA), of_team()]), None);
    shop.spend(1);
    assert!(backup.state.take_ledger(&shop.state, &[].into()));
    backup.restore(9);
    assert_eq!(backup.state.registry.team_of_limit(&name("bill")), Some(&name("shop")));
    assert_eq!(file(&mut backup, vec![limit(QUOTA), of_team()]), None);
}

#[test]
fn a_restore_charges_a_consumer_only_the_credit_that_it_spent_itself() {
    for pause_ms in [1, DAY_MS] {
        let mut shop = Shop::at_level(LEVEL, 0, Window::Day, "");
        shop.credit(10, "first");
        shop.spend(1);
        let mut backup = shop.clone();
        shop.spend(2);
        shop.pass(1_000);
        shop.change(Change::DeleteConsumer { name: name("acme") });
        let deleted = [(name("acme"), shop.at.wall)].into();
        shop.put_consumer("acme", &[]);
        shop.credit(500, "second");
        shop.pass(1);
        shop.spend(4);
        shop.pass(pause_ms);
        backup.at = shop.at;
        assert!(backup.state.take_ledger(&shop.state, &deleted));
        backup.restore(9);
        assert_eq!((backup.state.credit_left(&acme()), backup.figures()), (7, vec![(3, 3, 0), (4, 4, 0)]));
        assert_eq!(backup.spend(99), 7);

        backup.pass(1_000);
        backup.change(Change::DeleteConsumer { name: name("acme") });
        backup.put_consumer("acme", &[]);
        backup.credit(500, "second");
        assert_eq!(backup.state.credit_left(&acme()), 496, "the repeated order adds what was unspent");
        assert_eq!([backup.correct(0, -1, "first life"), backup.correct(1, -2, "second life")], [None, None]);
        assert_eq!(backup.state.credit_left(&acme()), 498, "only its own use is refunded");
    }
}

#[test]
fn an_account_ends_with_its_consumer_in_any_team_and_form_of_subject() {
    let level = Feature::TeamPayers.level();
    let subjects = [
        (r#""consumer""#, "acme"),
        (r#""attribute:org""#, "consumer:acme"),
        (r#""attribute:org","route""#, "consumer:acme\x1forders"),
        (r#""route","attribute:org""#, "orders\x1fconsumer:acme"),
    ];
    let levels = [(level, level), (level - 1, level), (Feature::Teams.level(), level), (level - 1, level - 1)];
    for ((per, subject), (first, last)) in subjects.into_iter().flat_map(|it| levels.map(|levels| (it, levels))) {
        for (is_in_team, gets_org) in [(false, false), (false, true), (true, false), (true, true)] {
            let case = format!("{per}, levels {first} and {last}, team {is_in_team}, organisation {gets_org}");
            let id = BucketId { limit: name("bill"), subject: subject.as_bytes().into() };
            let credit = |shop: &mut Shop, amount| {
                shop.write(Command::AdjustLimit(Box::new(LimitAdjustment {
                    bucket: id.clone(),
                    subject: String::new(),
                    consumer: shop.state.registry.sole_consumer(&id.limit, &id.subject).cloned(),
                    action: AdjustmentAction::Credit { amount, id: None },
                })));
            };
            let spend = |shop: &mut Shop, waiting| {
                let want = Want { parts: vec![Part { bucket: id.clone(), cost: 1 }], waiting, ahead: 0 };
                let grant = shop.ask(Vec::new(), vec![want]).answers.remove(0).grants.remove(0);
                let close = AllowanceUse { allowance: grant.allowance, spent: grant.amount, is_closed: true };
                shop.ask(vec![(id.clone(), close.into())], Vec::new());
                shop.pass(1_000);
                grant.amount
            };
            let mut shop = Shop::at_level(first, 10, Window::Day, "");
            let bytes = format!(r#"{{"per":[{per}]}}"#).as_bytes().into();
            shop.change(Change::PutLimit { name: name("bill"), bytes, rule: QUOTA });
            if is_in_team {
                let joins = Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name("shop")) };
                assert_eq!(file(&mut shop, vec![team(), joins]), None);
            }
            credit(&mut shop, 50);
            let mut backup = shop.clone();
            assert_eq!(spend(&mut shop, 4), 4, "{case}");
            shop.write(Command::RaiseFeatureLevel { level: last });
            shop.pass(1_000);
            let payer = shop.state.registry.adjustments.get(&id.limit, &id.subject).unwrap().consumer.clone();
            if gets_org {
                shop.put_consumer("acme", &[("org", "corp")]);
            }
            shop.change(Change::DeleteConsumer { name: name("acme") });
            let deleted = [(name("acme"), shop.at.wall)].into();
            shop.put_consumer("acme", &[]);
            shop.pass(1_000);

            if last == level && Feature::Accounts.is_at(first) {
                let mut survivor = shop.clone();
                credit(&mut survivor, 30);
                assert_eq!(spend(&mut survivor, 99), 40, "{case}");
                backup.at = survivor.at;
                assert!(backup.state.take_ledger(&survivor.state, &deleted));
                backup.restore(9);
                assert_eq!((backup.state.credit_left(&id), spend(&mut backup, 99)), (50, 60), "restored: {case}");
            }

            let inherits = last < level && is_in_team && subject != "acme";
            let left = if inherits { 56 } else { 10 };
            assert_eq!(spend(&mut shop, 99), left, "{case}");
            shop.pass(DAY_MS);
            assert_eq!(shop.figures(), [(4, 0, 0), if inherits { (56, 50, 0) } else { (10, 0, 0) }], "{case}");
            let expected = (!inherits).then(|| name("acme"));
            assert_eq!([&payer, &shop.records()[0].labels.consumer], [&expected; 2], "{case}");
        }
    }
}

/// The remedy in the upgrade notes of 0.12.0.
#[test]
fn a_second_deletion_ends_the_credit_that_a_teams_consumer_left_before_the_upgrade() {
    let (level, id) = (Feature::TeamPayers.level(), BucketId { subject: b"consumer:acme".as_slice().into(), ..acme() });
    let joins = || Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name("shop")) };
    for (first, rejoins) in (Feature::Teams.level()..level).flat_map(|first| [(first, false), (first, true)]) {
        let mut shop = Shop::at_level(first, 10, Window::Day, "");
        let bytes = br#"{"per":"attribute:org"}"#.as_slice().into();
        shop.change(Change::PutLimit { name: name("bill"), bytes, rule: QUOTA });
        assert_eq!(file(&mut shop, vec![team(), joins()]), None);
        for action in [
            AdjustmentAction::Credit { amount: 50, id: None },
            AdjustmentAction::Override { rule: QUOTA.unlimited(), text: String::new(), lasts_ms: None },
        ] {
            let adjustment = LimitAdjustment { bucket: id.clone(), subject: String::new(), consumer: None, action };
            shop.write(Command::AdjustLimit(Box::new(adjustment)));
        }
        shop.change(Change::DeleteConsumer { name: name("acme") });
        shop.write(Command::RaiseFeatureLevel { level });
        assert_eq!(shop.state.credit_left(&id), 50, "level {first}");

        shop.put_consumer("acme", &[]);
        if rejoins {
            assert_eq!(file(&mut shop, vec![joins()]), None);
        }
        shop.change(Change::DeleteConsumer { name: name("acme") });
        shop.put_consumer("acme", &[]);
        let want = Want { parts: vec![Part { bucket: id.clone(), cost: 1 }], waiting: 99, ahead: 0 };
        let room = shop.ask(Vec::new(), vec![want]).answers[0].grants[0].amount;
        assert_eq!((shop.state.credit_left(&id), room), (0, 10), "level {first}, rejoins: {rejoins}");
    }
}

#[test]
fn the_records_of_a_deleted_team_return_only_with_a_rollback() {
    for is_one_change in [false, true] {
        let mut shop = Shop::at_level(LEVEL, 10, Window::Day, "");
        assert_eq!(file(&mut shop, vec![team(), of_team()]), None);
        shop.spend(1);
        shop.pass(DAY_MS);
        assert_eq!(shop.correct(0, 5, "ticket"), None);
        assert_eq!(shop.state.audit_notes[&shop.state.registry.revision].team, Some(name("shop")));
        for changes in
            [deletion(Kind::Limit, "bill"), deletion(Kind::Team, "shop")].chunks(1 + usize::from(is_one_change))
        {
            assert_eq!(file(&mut shop, changes.to_vec()), None);
        }
        let mark = Change::MarkRollback { revision: shop.state.registry.revision };
        shop.pass(HOUR_MS);
        let taken = ProposalRejection::LimitHasRecords { name: name("bill") };
        assert_eq!(file(&mut shop, vec![team(), limit(QUOTA), of_team()]), Some(taken));
        assert_eq!(file(&mut shop, vec![mark, team(), limit(QUOTA), of_team()]), None);
    }
}

#[test]
fn a_namesake_has_a_full_bucket_and_a_deleted_consumer_gets_none() {
    for rule in [RATE, QUOTA] {
        let mut shop = Shop::at_level(LEVEL, 10, Window::Day, "");
        shop.change(limit(rule));
        shop.spend(10);
        shop.change(Change::DeleteConsumer { name: name("acme") });
        assert_eq!(shop.spend(99), 0);
        shop.put_consumer("acme", &[]);
        assert_eq!(shop.spend(99), 10);
        shop.put_consumer("acme", &[("note", "edited")]);
        assert_eq!(shop.spend(99), 0);
    }
}

#[test]
fn local_use_is_billed_to_the_consumer_that_made_it() {
    for earlier in [0, 1] {
        let mut shop = Shop::at_level(LEVEL, 10, Window::Day, "");
        shop.spend(earlier);
        let since = shop.state.registry.revision;
        shop.pass(HOUR_MS);
        shop.change(Change::DeleteConsumer { name: name("acme") });
        shop.put_consumer("acme", &[]);
        shop.spend(1);
        let local = |used| machine::isolation::LocalUse {
            bucket: acme(),
            window_end: Window::Day.end(shop.at.wall),
            used,
            unconfirmed: 0,
        };
        let uses = vec![(local(4), since), (local(2), shop.state.registry.revision)];
        assert_eq!(shop.propose(Actor::Node(1), Command::BookLocalUseSince(uses)), None);
        assert_eq!(shop.spend(99), 7);
        shop.pass(DAY_MS);
        assert_eq!(shop.rows(ReportedWindow::All), [(earlier + 4, true), (10, true)]);
    }
}

#[test]
fn an_organisation_keeps_its_account_when_a_consumer_of_its_name_is_deleted() {
    let mut shop = Shop::at_level(LEVEL, 10, Window::Day, "");
    shop.credit(5, "a");
    shop.spend(4);
    shop.change(Change::PutLimit {
        name: name("bill"),
        bytes: br#"{"per":"attribute:org"}"#.as_slice().into(),
        rule: QUOTA,
    });
    shop.change(Change::DeleteConsumer { name: name("acme") });
    assert_eq!(shop.spend(99), 11);
}
