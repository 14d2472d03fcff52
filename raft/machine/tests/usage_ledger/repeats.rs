//! After a restore with a surviving state, an operator repeats all orders and take-backs since the backup.

use super::*;
use machine::{Wall, adjustment::GRANT_ID_KEPT_MS, resource::Kind};

fn order(amount: u64, id: &str) -> AdjustmentAction {
    AdjustmentAction::Credit { amount, id: Some(id.to_owned()) }
}

fn grant(amount: u64, id: &str) -> AdjustmentAction {
    AdjustmentAction::Grant { amount, id: Some(id.to_owned()) }
}

fn take_back(id: &str) -> AdjustmentAction {
    AdjustmentAction::TakeBack { id: id.to_owned() }
}

fn restored(backup: &Shop, survivor: &Shop, deleted: Option<Wall>, repeated: &[AdjustmentAction]) -> Shop {
    let mut shop = Shop { at: survivor.at, ..backup.clone() };
    assert!(shop.state.take_ledger(&survivor.state, &deleted.map(|at| (name("acme"), at)).into_iter().collect()));
    shop.restore(9);
    repeated.iter().for_each(|action| shop.adjust(action.clone()));
    assert_eq!(machine::invariant::check(&shop.state), Ok(()));
    shop
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Mistake {
    Limit,
    Consumer,
    Unit,
}

#[test]
fn a_deleted_balance_returns_with_what_was_left() {
    let level = Feature::ClosedBalances.level();
    let mistakes = [Mistake::Limit, Mistake::Consumer, Mistake::Unit];
    for (mistake, variant) in mistakes.into_iter().flat_map(|it| (0..16).map(move |variant| (it, variant))) {
        let [is_late, is_old_backup, has_second_life, waits] = [1, 2, 4, 8].map(|bit| variant & bit != 0);
        let mut shop = Shop::at_level(level - u32::from(is_old_backup), 0, Window::Day, "");
        shop.adjust(order(10, "a"));
        let backup = shop.clone();
        shop.write(Command::RaiseFeatureLevel { level });
        let mut repeated = vec![order(50, "b"), take_back("b"), order(20, "c")];
        for (action, requests) in repeated.iter().zip([3, 0, 5]) {
            shop.adjust(action.clone());
            shop.spend(requests);
        }
        let close = shop.hold(10).unwrap();
        if !is_late {
            shop.report(close);
        }
        shop.pass(1);
        match mistake {
            Mistake::Limit => shop.change(Change::DeleteDocument { kind: Kind::Limit, name: name("bill") }),
            Mistake::Consumer => shop.change(Change::DeleteConsumer { name: name("acme") }),
            Mistake::Unit => shop.put_limit(0, Window::Day, r#""unit":"cents""#),
        }
        let deleted = (mistake == Mistake::Consumer).then_some(shop.at.wall);
        shop.report(close);
        if has_second_life {
            shop.pass(1);
            shop.put_limit(0, Window::Day, "");
            shop.put_consumer("acme", &[]);
            shop.adjust(order(7, "d"));
            shop.spend(3);
            // A namesake's order is not one of the restored consumer.
            repeated.extend(deleted.is_none().then(|| order(7, "d")));
        }
        shop.pass(if waits { DAY_MS } else { 1 });
        let mut shop = restored(&backup, &shop, deleted, &repeated);
        let left = if repeated.len() > 3 { 12 + 4 } else { 12 };
        assert_eq!((shop.state.credit_left(&acme()), shop.spend(99)), (left, left), "{mistake:?} {variant}");
    }
}

#[test]
fn a_balance_that_was_deleted_before_the_backup_stays_deleted_and_is_forgotten() {
    let mut shop = Shop::with_limit(0, Window::Day, "");
    shop.adjust(order(10, "a"));
    shop.pass(2 * DAY_MS);
    shop.change(Change::DeleteConsumer { name: name("acme") });
    shop.put_consumer("acme", &[]);
    let mut shop = restored(&shop, &shop, None, &[]);
    assert_eq!(shop.spend(99), 0);
    shop.pass(GRANT_ID_KEPT_MS);
    assert!(!shop.state.buckets.ledger.knows_limit(&name("bill")));
}

#[test]
fn an_order_that_only_the_backup_has_counts_when_it_is_repeated() {
    for survivor_has_repeated_it in [false, true] {
        let mut survivor = Shop::with_limit(0, Window::Day, "");
        survivor.adjust(order(10, "a"));
        let mut backup = survivor.clone();
        backup.adjust(order(50, "b"));
        survivor.spend(3);
        if survivor_has_repeated_it {
            survivor.adjust(order(50, "b"));
        }
        survivor.pass(1_000);
        assert_eq!(restored(&backup, &survivor, None, &[order(10, "a"), order(50, "b")]).spend(99), 57);
    }
}

#[test]
fn a_repeated_take_back_of_a_grant_changes_nothing() {
    let mut shop = Shop::with_limit(0, Window::Day, "");
    shop.adjust(grant(10, "a"));
    let (backup, repeated) = (shop.clone(), [take_back("a"), grant(10, "b")]);
    shop.spend(3);
    repeated.iter().for_each(|action| shop.adjust(action.clone()));
    shop.spend(2);
    assert_eq!(restored(&backup, &shop, None, &repeated).spend(99), 8);
}

#[test]
fn a_grant_that_was_spent_after_its_take_back_and_the_backup_stays_spent() {
    let mut shop = Shop::with_limit(0, Window::Day, "");
    shop.adjust(grant(10, "a"));
    let close = shop.hold(1).unwrap();
    shop.adjust(take_back("a"));
    let backup = shop.clone();
    shop.report(close);
    shop.adjust(grant(5, "b"));
    shop.adjust(take_back("b"));
    assert_eq!(restored(&backup, &shop, None, &[grant(3, "c")]).spend(99), 3);
}
