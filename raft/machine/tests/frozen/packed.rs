//! The values of packed usage records, and of the reset of many subjects. Each list continues the one of the same name
//! in an earlier file.

use crate::restore::name;
use machine::{
    Command, Wall,
    billing_record::BillingRecord,
    limit::Window,
    usage_ledger::{CorrectionNote, PeriodLabels, UsageFigures, UsageRecord},
};
use std::sync::Arc;

pub(super) fn commands() -> Vec<Command> {
    vec![Command::ForgiveSubjects { limit: name("bill"), subjects: vec![b"acme".as_slice().into(), Arc::default()] }]
}

/// A full run, a run with every figure and a gap, a run with other terms, and a correction.
pub(super) fn records() -> Vec<BillingRecord> {
    let figures = UsageFigures {
        used: i64::MAX,
        overage: 2,
        credit_used: 3,
        estimated: 4,
        credit_estimated: 5,
        unconfirmed: -6,
        forgiven: 700,
    };
    let note = Some(Arc::new(CorrectionNote { id: "ticket-1".to_owned(), reason: "a bug".to_owned() }));
    let others = [
        UsageRecord { figures, ..hour(20) },
        UsageRecord { amount: None, ..hour(21) },
        UsageRecord { number: 9_000, corrects: Some(200), note, ..hour(1) },
    ];
    vec![BillingRecord::PackedRecords(Arc::new((0..17).map(hour).chain(others).collect::<Vec<_>>().into()))]
}

fn hour(place: u64) -> UsageRecord {
    let [unit, consumer, plan] = ["calls", "acme", "pro"].map(|text| Some(name(text)));
    let [start, end] = [place, place + 1].map(|hours| Wall((500_000 + hours) * 3_600_000));
    UsageRecord {
        number: place * 200,
        corrects: None,
        labels: Arc::new(PeriodLabels { unit, consumer, plan, is_known: true, window: Window::Hour, kept_ms: 501 }),
        amount: Some(502),
        granted: 0,
        window_start: start,
        window_end: end,
        from: start,
        until: end,
        row: start,
        ends_row: false,
        figures: UsageFigures { used: place.cast_signed(), ..UsageFigures::default() },
        restored_at: None,
        note: None,
    }
}
