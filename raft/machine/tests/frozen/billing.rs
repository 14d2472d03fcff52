//! The values of plans, adjustments and the usage history. Those with private fields come from a short history.

use crate::{
    property::first::START,
    restore::{apply, at_level, name},
};
use bincode::{
    config::standard,
    serde::{decode_from_slice, encode_to_vec},
};
use machine::{
    Actor, At, Command, Entry, Feature, Record, RecordKey, State, Tick, Wall,
    adjustment::{AdjustmentAction, AdjustmentRejection, LimitAdjustment},
    allowance::{Acquire, BucketId, Part, Want},
    billing_record::{BillingKey, BillingRecord},
    bucket::{BucketReport, Terms},
    limit::{Quota, Rule, Window},
    plan::{ConsumerPart, LimitPlans, TokenPlan},
    resource::Change,
};

fn id() -> BucketId {
    BucketId { limit: name("plan"), subject: b"anna".as_slice().into() }
}

const fn quota(amount: u64) -> Rule {
    Rule::Quota(Quota { amount, window: Window::Minute })
}

fn adjust(action: AdjustmentAction) -> Command {
    Command::AdjustLimit(Box::new(LimitAdjustment { bucket: id(), subject: "anna".to_owned(), consumer: None, action }))
}

pub(crate) fn windows() -> Vec<Window> {
    vec![Window::Week, Window::MonthFrom(17)]
}

pub(crate) fn token_plan() -> TokenPlan {
    TokenPlan { id: TokenPlan::id_of(&name("pro")), issued: Wall(301) }
}

pub(crate) fn actions() -> Vec<AdjustmentAction> {
    vec![
        AdjustmentAction::Override { rule: quota(40), text: "40/min".to_owned(), lasts_ms: Some(900_001) },
        AdjustmentAction::RemoveOverride,
        AdjustmentAction::Grant { amount: 7, id: Some("order-1".to_owned()) },
        AdjustmentAction::Reset,
    ]
}

pub(crate) fn commands() -> Vec<Command> {
    vec![adjust(actions().remove(2)), Command::ForgetUsageNotices { below: 302 }]
}

pub(crate) fn change() -> Change {
    let plans = LimitPlans {
        rules: [(name("pro"), quota(30))].into(),
        plan_attribute: None,
        day_attribute: Some(name("billing_day")),
        consumer_part: Some(ConsumerPart::Key(1)),
        thresholds: 1 << 10,
        windows_kept: 12,
    };
    Change::PutPlannedLimit { name: name("plan"), bytes: b"{}".as_slice().into(), rule: quota(20), plans: plans.into() }
}

pub(crate) fn rejections() -> Vec<AdjustmentRejection> {
    vec![
        AdjustmentRejection::NotAQuota { limit: name("burst") },
        AdjustmentRejection::OtherKind { limit: name("plan") },
        AdjustmentRejection::IdReused { amount: 303 },
        AdjustmentRejection::TooManyGrants,
        AdjustmentRejection::NoRoom,
    ]
}

pub(crate) fn keys() -> Vec<BillingKey> {
    let plans = BillingKey::Plans(name("plan"));
    vec![plans, BillingKey::Adjustment(id()), BillingKey::History(id()), BillingKey::Notice(304), BillingKey::Counters]
}

pub(crate) fn record_key() -> RecordKey {
    RecordKey::Billing(BillingKey::Notice(304))
}

pub(crate) fn record() -> Record {
    Record::Billing(records().remove(0))
}

/// One record of each kind, in the order of the variants.
pub(crate) fn records() -> Vec<BillingRecord> {
    let (mut state, root) = (at_level(Feature::Plans.level()), || Actor::Operator(name("root")));
    apply(&mut state, root(), Command::ApplyResources { validated_against: 0, changes: vec![change()] });
    apply(&mut state, root(), adjust(actions().remove(0)));
    apply(&mut state, root(), adjust(actions().remove(2)));
    // The first allowance is not closed when its window ends.
    ask(&mut state, 0, None);
    ask(&mut state, 1, Some(BucketReport::Used { allowance: 0, spent: 5 }));
    ask(&mut state, 60, None);
    ask(&mut state, 61, Some(BucketReport::Closed { allowance: 2, spent: 6 }));
    apply(&mut state, root(), adjust(AdjustmentAction::Reset));
    let records = state.records().filter_map(|(key, record)| match record {
        Record::Billing(record) if key != RecordKey::Billing(BillingKey::Notice(0)) => Some(record),
        _ => None,
    });
    // A bucket is read without the parts that follow it in its record.
    let reread =
        |record: BillingRecord| decode_from_slice(&encode_to_vec(record, standard()).unwrap(), standard()).unwrap().0;
    let mut records: Vec<BillingRecord> = records.map(reread).collect();
    records.rotate_left(1);
    records
}

fn ask(state: &mut State, second: u64, spent: Option<BucketReport>) {
    let reports = spent.into_iter().chain([token_plan().report()]).map(|report| (id(), report)).collect();
    let wants = vec![Want { parts: vec![Part { bucket: id(), cost: 1 }], waiting: 9, ahead: 0 }];
    let acquires = vec![Acquire { node: 1, incarnation: 305, request: second + 1, reports, wants }];
    let at = At { tick: Tick(second * 1_000_000), wall: Wall(START + second * 1_000) };
    state.apply_entry(
        2,
        &Entry { at, terms: Terms { ttl_us: 2_000_000, margin_us: 1 }, proposals: Vec::new(), acquires },
    );
}
