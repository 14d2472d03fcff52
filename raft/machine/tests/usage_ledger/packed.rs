//! Which layout the usage records are stored in, around an upgrade.

use super::{HOUR_MS, Shop};
use machine::{Command, Feature, Record, RecordKey, State, billing_record::BillingRecord, limit::Window};
use std::collections::BTreeMap;

fn layouts(state: &State) -> Vec<&'static str> {
    let layout = |(_, record)| match record {
        Record::Billing(BillingRecord::Records(_)) => Some("list"),
        Record::Billing(BillingRecord::PackedRecords(_)) => Some("packed"),
        _ => None,
    };
    state.records().filter_map(layout).collect()
}

/// Checks that a checkpoint of `earlier` with the changes has the records of `later`.
fn assert_changes_are_complete(earlier: &State, later: &State) {
    let mut stored: BTreeMap<RecordKey, Record> = earlier.records().collect();
    for (key, record) in later.changes_since(earlier) {
        match record {
            Some(record) => stored.insert(key, record),
            None => stored.remove(&key),
        };
    }
    assert_eq!(stored, later.records().collect());
}

#[test]
fn finalizing_packs_the_stored_records_and_changes_none() {
    let level = Feature::PackedRecords.level();
    let mut shop = Shop::at_level(level - 1, 5, Window::Hour, "");
    shop.spend(3);
    shop.pass(HOUR_MS);
    let before = shop.clone();
    shop.write(Command::RaiseFeatureLevel { level });
    assert_eq!([layouts(&before.state), layouts(&shop.state)], [["list"], ["packed"]]);
    assert_eq!(shop.records(), before.records());
    assert_changes_are_complete(&before.state, &shop.state);

    shop.pass(24_000 * HOUR_MS);
    shop.pass(HOUR_MS);
    assert_eq!(shop.state.buckets.ledger.records_kept(), 0);
    assert_changes_are_complete(&before.state, &shop.state);
}
