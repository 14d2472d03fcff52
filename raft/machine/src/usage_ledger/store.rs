//! The records in memory: by subject for reports, and by number for cursors.

use super::{UsageLedger, number_index::NumberIndex, packed::SubjectRecords, record::UsageRecord};
use crate::{
    allowance::BucketId,
    limit::Window,
    time::Wall,
    usage::{HISTORIES_MAX, SHORT_HISTORIES_MAX},
};
use imbl::OrdMap;
use std::{ops::Bound, sync::Arc};

/// All records.
const RECORDS_MAX: usize = 60_000_000;
/// With this many records, only monthly quotas get new ones.
const SHORT_RECORDS_MAX: usize = 20_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordStore {
    pub(super) subjects: OrdMap<Arc<BucketId>, Arc<SubjectRecords>>,
    by_number: NumberIndex,
}

impl UsageLedger {
    /// Appends a record and returns its number. `None` if there is no room, which cursors then report as a gap.
    pub(super) fn append(&mut self, id: &BucketId, record: UsageRecord) -> Option<u64> {
        let number = self.counters.next_record;
        self.counters.next_record = number.saturating_add(1);
        let (subjects_max, records_max) = match record.labels.window {
            Window::Month => (HISTORIES_MAX, RECORDS_MAX),
            _ => (SHORT_HISTORIES_MAX, SHORT_RECORDS_MAX),
        };
        let store = &self.records;
        let known = store.subjects.get(id);
        if store.len() >= records_max || (known.is_none() && store.subjects.len() >= subjects_max) {
            self.note_gap(id, number);
            return None;
        }
        let record = UsageRecord { number, ..record };
        let records = known.map_or(&SubjectRecords::default(), |known| known).with(record);
        // The shortest windows go first, so that a quota that is `/min` by mistake does not displace its months.
        let least =
            records.is_too_long().then(|| records.iter().min_by_key(|it| it.labels.window.longest_ms())).flatten();
        let shared = self.known_id(id).unwrap_or_else(|| Arc::new(id.clone()));
        self.records.by_number.set(number, Some(&shared));
        self.records.subjects.insert(shared, Arc::new(records));
        if let Some(least) = least {
            self.drop_records(id, |record| record.number == least.number);
        }
        Some(number)
    }

    /// Checks the records of the next `most` subjects, and drops those that have expired.
    pub(super) fn expire_records(&mut self, now: Wall, most: usize) {
        let from = self.counters.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut expired = Vec::new();
        for (count, (id, records)) in (1..=most).zip(self.records.subjects.range((from, Bound::Unbounded))) {
            if records.has_expired(now) {
                expired.push(Arc::clone(id));
            }
            if count == most {
                self.counters.swept = Some(BucketId::clone(id));
            }
        }
        for id in &expired {
            self.drop_records(id, |record| record.expires() <= now);
        }
    }

    fn drop_records(&mut self, id: &BucketId, goes: impl Fn(&UsageRecord) -> bool) {
        let (dropped, kept): (Vec<_>, Vec<_>) = self.records.of(id).partition(goes);
        if kept.is_empty() {
            self.records.subjects.remove(id);
        } else if let Some(records) = self.records.subjects.get_mut(id) {
            *records = Arc::new(kept.into());
        }
        for record in dropped {
            self.records.by_number.set(record.number, None);
            self.note_gap(id, record.number);
        }
    }

    fn note_gap(&mut self, id: &BucketId, number: u64) {
        let marks = self.marks.entry(id.limit.clone()).or_default();
        marks.expired_below = marks.expired_below.max(number.saturating_add(1));
    }
}

impl RecordStore {
    pub(super) const fn len(&self) -> usize {
        self.by_number.len()
    }

    /// The records of a subject, oldest first.
    pub(super) fn of(&self, id: &BucketId) -> impl Iterator<Item = UsageRecord> + use<'_> {
        self.subjects.get(id).into_iter().flat_map(|records| records.iter())
    }

    /// The numbers and subjects of the records from `number` on.
    pub(super) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &BucketId)> {
        self.by_number.from(number).map(|(number, subject)| (number, &**subject))
    }

    pub(super) fn get(&self, number: u64) -> Option<(BucketId, UsageRecord)> {
        let id = &**self.by_number.get(number)?;
        Some((id.clone(), self.subjects.get(id)?.get(number)?))
    }

    /// Builds the index after the subjects were read. Returns `false` if a number comes twice.
    pub(super) fn index(&mut self) -> bool {
        let mut entries = Vec::with_capacity(self.subjects.values().map(|records| records.numbers().count()).sum());
        for (id, records) in &self.subjects {
            entries.extend(records.numbers().map(|number| (number, id)));
        }
        NumberIndex::of(entries).map(|index| self.by_number = index).is_some()
    }
}
