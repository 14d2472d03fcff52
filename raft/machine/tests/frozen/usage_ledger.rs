//! The values of the usage ledger. Each list continues the one of the same name in `billing.rs` or `upkeep.rs`.

use crate::{
    restore::name,
    usage_ledger::{HOUR_MS, Shop, acme},
};
use bincode::{
    config::standard,
    serde::{decode_from_slice, encode_to_vec},
};
use machine::{
    Command, Record,
    adjustment::{AdjustmentAction, AdjustmentRejection},
    billing_record::{BillingKey, BillingRecord},
    bucket::{BucketReport, UseReport},
    limit::Window,
    plan::ConsumerPart,
    usage_ledger::UsageCorrection,
};

pub(super) fn commands() -> Vec<Command> {
    let correction = UsageCorrection { record: 0, by: -2, id: "ticket-1".to_owned(), reason: "a bug".to_owned() };
    vec![Command::CorrectUsage(Box::new(correction)), Command::ForgetNotices(vec![401, 402]), Command::ClosePeriods]
}

pub(super) fn actions() -> Vec<AdjustmentAction> {
    let id = "order-2".to_owned();
    vec![AdjustmentAction::Credit { amount: 403, id: Some(id.clone()) }, AdjustmentAction::TakeBack { id }]
}

pub(super) fn rejections() -> Vec<AdjustmentRejection> {
    use AdjustmentRejection::{CorrectionIdReused, IdOfOtherKind, NotCorrectable, UnknownId, UnknownRecord};
    vec![UnknownId, UnknownRecord, NotCorrectable { used: 404 }, CorrectionIdReused, IdOfOtherKind]
}

pub(super) fn keys() -> Vec<BillingKey> {
    vec![
        BillingKey::Account(acme()),
        BillingKey::Records(acme()),
        BillingKey::Marks(name("bill")),
        BillingKey::LedgerCounters,
    ]
}

pub(super) fn consumer_parts() -> Vec<ConsumerPart> {
    vec![ConsumerPart::Name(1), ConsumerPart::Key(2), ConsumerPart::Attribute(3, name("org"))]
}

pub(super) fn reports() -> Vec<BucketReport> {
    let uses = [
        UseReport::Served { allowance: 405, used: 406 },
        UseReport::Estimated { allowance: 407, tokens: 408 },
        UseReport::Uncovered { number: 409, minute: 410, tokens: 411 },
    ];
    let stopped = BucketReport::Stopped { allowance: 412, ago_us: 413 };
    uses.map(BucketReport::Use).into_iter().chain([stopped]).collect()
}

/// One record of each kind, in the order of the variants.
pub(super) fn records() -> Vec<BillingRecord> {
    let mut shop =
        Shop::at_level(machine::Feature::UsageLedger.level(), 5, Window::Hour, r#""unit":"calls","overage":9"#);
    shop.adjust(actions().remove(0));
    shop.spend(8);
    shop.pass(HOUR_MS);
    shop.write(commands().remove(0));
    shop.hold(3);
    shop.put_limit(5, Window::Day, r#""unit":"calls""#);
    shop.report(reports().remove(2));
    shop.hold(1);
    shop.adjust(AdjustmentAction::Reset);
    let of_ledger = |(_, record)| match record {
        Record::Billing(BillingRecord::Plans(_) | BillingRecord::Bucket(..)) => None,
        Record::Billing(record) => Some(record),
        _ => None,
    };
    // An adjustment is read without the parts that follow it in its record.
    let reread = |record| {
        decode_from_slice(&encode_to_vec::<BillingRecord, _>(record, standard()).unwrap(), standard()).unwrap().0
    };
    let mut records: Vec<BillingRecord> = shop.state.records().filter_map(of_ledger).map(reread).collect();
    records.rotate_left(1);
    records
}
