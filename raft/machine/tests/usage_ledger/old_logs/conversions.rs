//! Logs that cross from level 20 to 25, and so convert accounts to books. An account is converted once, so each file has
//! many short logs.

use super::{super::book::with_inherited_day, *};
use machine::{cap::SWEEP_PER_ENTRY_MAX, owner::Ownable, resource::Kind};

type LogOfSeed = fn(u64) -> FrozenLog;

#[test]
fn conversions_of_accounts_replay_unchanged() {
    let kinds: [(&str, u64, LogOfSeed); 4] =
        [("one", 80, one_account), ("jump", 12, after_a_jump), ("shared", 16, shared), ("many", 1, many_accounts)];
    for (kind, count, generate) in kinds {
        let generate = || encode_to_vec(Vec::from_iter((0..count).map(generate)), standard()).unwrap();
        let bytes = frozen(&format!("level-20-to-25-{kind}"), generate);
        let logs: Vec<FrozenLog> = decode_from_slice(&bytes, standard()).unwrap().0;
        assert_eq!(logs.len() as u64, count);
        logs.into_iter().enumerate().for_each(|(seed, log)| replay(&format!("{kind}, log {seed}"), log));
    }
}

/// Three quarters of the logs go to level 25 directly. The others are converted at a level in between.
fn upgrade(shop: &mut Shop, seed: u64) {
    if seed % 4 == 3 {
        shop.write(Command::RaiseFeatureLevel { level: 21 + u32::try_from(seed / 4 % 4).unwrap() });
        shop.pass(1);
    }
    shop.write(Command::RaiseFeatureLevel { level: 25 });
}

/// Random moves, with calls in flight at the upgrade.
fn one_account(seed: u64) -> FrozenLog {
    let (mut dice, mut held) = (Dice::new(seed), Vec::new());
    let terms = if seed.is_multiple_of(2) { "" } else { r#""overage":4"# };
    recorded(Shop::at_level(20, 5, Window::Hour, terms), |shop| {
        (0..10 + dice.below(30)).for_each(|_| shop.play(&mut dice, &mut held));
        for _ in 0..dice.below(4) {
            held.extend(shop.hold(1 + dice.below(8)));
            shop.operate(&mut dice);
        }
        upgrade(shop, seed);
        (0..6).for_each(|_| shop.play(&mut dice, &mut held));
        for close in held {
            shop.settle(close, dice.below(close.spent + 4));
        }
        shop.spend(99);
        shop.pass(DAY_MS);
    })
}

/// A day whose counts include the day before: see [`Feature::OwnOpenings`].
fn after_a_jump(seed: u64) -> FrozenLog {
    let (shop, held) = with_inherited_day();
    recorded(shop, |shop| {
        let (minute, tokens) = (shop.at.wall.0 / 60_000, seed * 5);
        shop.report(BucketReport::Use(UseReport::Uncovered { number: 1, minute, tokens }));
        if seed.is_multiple_of(3) {
            shop.report(held);
        }
        let late = shop.hold(seed % 5);
        if seed % 2 == 1 {
            shop.put_consumer("acme", &[("plan", "pro")]);
        }
        upgrade(shop, seed);
        late.into_iter().chain([held]).for_each(|close| shop.report(close));
        shop.spend(99);
        shop.pass(DAY_MS);
    })
}

/// An organisation that loses a member, and a team's consumer without an organisation: see [`Feature::SharedOpenings`]
/// and [`Feature::TeamPayers`].
fn shared(seed: u64) -> FrozenLog {
    let (mut dice, ids) = (Dice::new(seed), ["corp", "consumer:acme"].map(account));
    recorded(Shop::at_level(20, 10, Window::Day, ""), |shop| {
        let (bytes, rule) = (br#"{"per":"attribute:org"}"#.as_slice().into(), quota(10));
        shop.change(Change::PutLimit { name: name("bill"), bytes, rule });
        let team = Change::PutDocument { kind: Kind::Team, name: name("shop"), bytes: b"{}".as_slice().into() };
        let joins = Change::SetOwner { resource: Ownable::Consumer(name("acme")), owner: Some(name("shop")) };
        shop.write(crate::owners::file(&shop.state, vec![team, joins]));
        for member in ["first", "second"] {
            shop.put_consumer(member, &[("org", "corp")]);
        }
        for id in &ids {
            credit(shop, id, 5 + dice.below(20));
        }
        let closes = hold(shop, &ids, 1 + dice.below(20));
        shop.ask(closes, Vec::new());
        shop.change(Change::DeleteConsumer { name: name("first") });
        let mut late = hold(shop, &ids, dice.below(9));
        if dice.below(2) == 0 {
            shop.ask(std::mem::take(&mut late), Vec::new());
        }
        upgrade(shop, seed);
        shop.ask(late, Vec::new());
        shop.change(Change::DeleteConsumer { name: name("acme") });
        shop.put_consumer("acme", &[]);
        let closes = hold(shop, &ids, 99);
        shop.ask(closes, Vec::new());
        shop.pass(DAY_MS);
    })
}

/// So many accounts that changes overtake the conversion: see [`Feature::OrderedReviews`].
fn many_accounts(seed: u64) -> FrozenLog {
    let others = (0..5 * SWEEP_PER_ENTRY_MAX).map(|number| account(&number.to_string()));
    let ids = Vec::from_iter(others.chain(["acme", "beta"].map(account)));
    recorded(Shop::at_level(20, 5, Window::Day, r#""overage":200"#), |shop| {
        shop.put_consumer("acme", &[("plan", "pro")]);
        shop.put_consumer("beta", &[]);
        let (others, own) = ids.split_at(ids.len() - 2);
        for id in own {
            credit(shop, id, 9);
        }
        let closes = hold(shop, others, 3);
        shop.ask(closes, Vec::new());
        let late = hold(shop, own, 104);
        upgrade(shop, seed);
        shop.put_consumer("acme", &[]);
        shop.change(Change::DeleteConsumer { name: name("beta") });
        shop.ask(late, Vec::new());
        (0..6).for_each(|_| shop.pass(DAY_MS));
    })
}

fn account(subject: &str) -> BucketId {
    BucketId { subject: subject.as_bytes().into(), ..acme() }
}

const fn quota(amount: u64) -> Rule {
    Rule::Quota(Quota { amount, window: Window::Day })
}

fn credit(shop: &mut Shop, id: &BucketId, amount: u64) {
    let consumer = shop.state.registry.sole_consumer(&id.limit, &id.subject).cloned();
    let action = AdjustmentAction::Credit { amount, id: None };
    let adjustment = LimitAdjustment { bucket: id.clone(), subject: String::new(), consumer, action };
    shop.write(Command::AdjustLimit(Box::new(adjustment)));
}

/// Obtains up to so many tokens of each account. Returns the closes that report them as spent.
fn hold(shop: &mut Shop, ids: &[BucketId], waiting: u64) -> Vec<(BucketId, BucketReport)> {
    let wants = ids.iter().map(|id| Want { parts: vec![Part { bucket: id.clone(), cost: 1 }], waiting, ahead: 0 });
    let grants = shop.ask(Vec::new(), wants.collect()).answers.remove(0).grants;
    grants
        .into_iter()
        .map(|it| (it.bucket, BucketReport::Closed { allowance: it.allowance, spent: it.amount }))
        .collect()
}
