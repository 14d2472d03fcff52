//! The maxima of the records, at a small scale.

use super::*;
use crate::usage_ledger::{PeriodLabels, UsageFigures};

const SMALL: [RecordMaxima; 2] = [RecordMaxima { subjects: 8, records: 60 }, RecordMaxima { subjects: 4, records: 20 }];

fn id(subject: u8) -> BucketId {
    BucketId { limit: Name::least(), subject: [subject].into() }
}

fn record(window: Window, place: u64) -> UsageRecord {
    let labels = PeriodLabels { unit: None, consumer: None, plan: None, is_known: true, window, kept_ms: 1 };
    let [start, end] = [place, place + 1].map(|place| Wall(place * window.longest_ms()));
    UsageRecord {
        number: 0,
        corrects: None,
        labels: Arc::new(labels),
        amount: None,
        granted: 0,
        window_start: start,
        window_end: end,
        from: start,
        until: end,
        row: start,
        ends_row: false,
        figures: UsageFigures { used: 1, ..UsageFigures::default() },
        restored_at: None,
        note: None,
    }
}

impl UsageLedger {
    /// Appends a customer's record, which must be there afterwards. Nothing may be dropped without a warning before.
    fn bill(&mut self, maxima: [RecordMaxima; 2], subject: u8, record: UsageRecord) {
        let rule = crate::limit::Rule::Quota(crate::limit::Quota { amount: 1, window: record.labels.window });
        let put = crate::resource::Change::PutLimit { name: Name::least(), bytes: b"{}".as_slice().into(), rule };
        let registry = Registry::default().preview(&[put], crate::Tick(0)).unwrap();
        let (warning, count) = (self.crowding_within(maxima, &registry), self.records.len());
        let number = self.append_within(maxima, true, &id(subject), record).unwrap();
        assert!(self.records.get(number).is_some());
        assert!(warning.is_some() || self.records.len() > count);
        let mut read = RecordStore { subjects: self.records.subjects.clone(), ..RecordStore::default() };
        assert!(read.index() && read == self.records);
    }

    fn places(&self, subject: u8, window: Window) -> Vec<u64> {
        let own = self.records.of(&id(subject)).filter(|record| record.labels.window == window);
        own.map(|record| record.from.0 / window.longest_ms()).collect()
    }
}

#[test]
fn in_a_full_cluster_each_customer_keeps_its_months_and_its_newest_days() {
    let mut ledger = UsageLedger::default();
    (0..3).for_each(|month| ledger.bill(SMALL, 0, record(Window::Month, month)));
    for day in 0..40 {
        // The last customer begins when the cluster is full.
        (0..if day < 30 { 3 } else { 4 }).for_each(|subject| ledger.bill(SMALL, subject, record(Window::Day, day)));
    }
    assert_eq!(ledger.places(0, Window::Month), [0, 1, 2]);
    (0..4).for_each(|subject| assert_eq!(ledger.places(subject, Window::Day), [35, 36, 37, 38, 39]));
    assert!(ledger.has_expired_records(&Name::least()));
}

#[test]
fn at_the_maximum_of_all_records_or_subjects_the_oldest_go_first() {
    let mut ledger = UsageLedger::default();
    (0..70).for_each(|month| ledger.bill(SMALL, 0, record(Window::Month, month)));
    assert_eq!(ledger.places(0, Window::Month), Vec::from_iter(10..70));

    let (mut ledger, maxima) = (UsageLedger::default(), [RecordMaxima { subjects: 20, records: 60 }; 2]);
    (0..22).for_each(|subject| ledger.bill(maxima, subject, record(Window::Month, 0)));
    assert_eq!(Vec::from_iter(ledger.records.from(0).map(|(number, _)| number)), Vec::from_iter(2..22));
}

#[test]
fn subjects_that_clients_choose_displace_no_record() {
    let mut ledger = UsageLedger::default();
    ledger.bill(SMALL, 0, record(Window::Day, 0));
    let written =
        (1..99).filter_map(|subject| ledger.append_within(SMALL, false, &id(subject), record(Window::Day, 0)));
    assert_eq!(written.count(), 3);
    ledger.bill(SMALL, 99, record(Window::Day, 0));
    assert_eq!([0, 99].map(|subject| ledger.places(subject, Window::Day)), [[0], [0]]);
}

#[test]
fn a_subject_at_its_maximum_keeps_a_new_record_of_a_shorter_window() {
    let (mut ledger, most) = (UsageLedger::default(), SUBJECT_RECORDS_MAX as u64);
    (0..most).for_each(|hour| _ = ledger.append_within(MAXIMA, true, &id(0), record(Window::Hour, hour)));
    assert_eq!(ledger.crowding(&Registry::default()), Some(RecordCrowding::OneSubject(Name::least(), 2_048)));
    (0..2).for_each(|minute| ledger.bill(MAXIMA, 0, record(Window::Minute, minute)));
    assert_eq!(ledger.places(0, Window::Minute), [1]);
    assert_eq!(ledger.places(0, Window::Hour), Vec::from_iter(1..most));
}
