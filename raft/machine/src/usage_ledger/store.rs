//! The records in memory: by subject for reports, and by number for cursors. A node holds many millions, so the usual
//! record, of a whole window with nothing but measured use, takes 24 bytes and an index entry.

use super::{
    UsageLedger,
    record::{PeriodLabels, UsageFigures, UsageRecord},
};
use crate::{
    allowance::BucketId,
    limit::Window,
    time::Wall,
    tree::{Keyed, Tree, TreeBuilder},
    usage::{HISTORIES_MAX, SHORT_HISTORIES_MAX},
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{ops::Bound, sync::Arc};

/// Records of one subject: a day of minutes, and room for the months beside them.
pub(super) const SUBJECT_RECORDS_MAX: usize = 2_048;
/// All records: about 3 GB.
const RECORDS_MAX: usize = 60_000_000;
/// With this many records, only monthly quotas get new ones.
const SHORT_RECORDS_MAX: usize = 20_000_000;
const MINUTE_MS: u64 = 60_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RecordStore {
    pub(super) subjects: OrdMap<BucketId, Arc<SubjectRecords>>,
    by_number: Tree<RecordPlace>,
}

/// The records of one subject, in the order of their numbers. The stored layout is frozen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<UsageRecord>", into = "Vec<UsageRecord>")]
pub struct SubjectRecords(Vec<PackedRecord>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PackedRecord {
    Usual(WholeWindow, Arc<UsualTerms>),
    Other(Arc<UsageRecord>),
}

const _: () = assert!(size_of::<PackedRecord>() <= 24);

/// What differs between the usual records of a subject. A record whose values do not fit is not a usual one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct WholeWindow {
    number_high: u16,
    number_low: u32,
    used: u32,
    /// Minutes since 1970.
    start: u32,
    minutes: u16,
}

/// What the usual records of a subject share until its plan or amount changes.
#[derive(Clone, Debug, PartialEq, Eq)]
struct UsualTerms {
    labels: Arc<PeriodLabels>,
    amount: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct RecordPlace {
    number: u64,
    subject: Arc<BucketId>,
}

impl Keyed for RecordPlace {
    type Key = u64;
    fn key(&self) -> u64 {
        self.number
    }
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
        let store = &mut self.records;
        let first = store.subjects.get(id).and_then(|known| known.0.first()).map(PackedRecord::number);
        if store.len() >= records_max || (first.is_none() && store.subjects.len() >= subjects_max) {
            self.note_gap(id, number);
            return None;
        }
        let shared = first.and_then(|first| store.by_number.get(&first)).map(|place| Arc::clone(&place.subject));
        store.by_number.insert(RecordPlace { number, subject: shared.unwrap_or_else(|| Arc::new(id.clone())) });
        let records = Arc::make_mut(store.subjects.entry(id.clone()).or_default());
        records.push(UsageRecord { number, ..record });
        if records.0.len() > SUBJECT_RECORDS_MAX {
            // The shortest windows go first, so that a quota that is `/min` by mistake does not displace its months.
            let least = records.0.iter().min_by_key(|it| it.labels().window.longest_ms()).map(PackedRecord::number);
            self.drop_records(id, |record| Some(record.number()) == least);
        }
        Some(number)
    }

    /// Checks the records of the next `most` subjects, and drops those that have expired.
    pub(super) fn expire_records(&mut self, now: Wall, most: usize) {
        let from = self.counters.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
        let mut expired = Vec::new();
        for (count, (id, records)) in (1..=most).zip(self.records.subjects.range((from, Bound::Unbounded))) {
            if records.0.iter().any(|record| record.expires() <= now) {
                expired.push(id.clone());
            }
            if count == most {
                self.counters.swept = Some(id.clone());
            }
        }
        for id in &expired {
            self.drop_records(id, |record| record.expires() <= now);
        }
    }

    fn drop_records(&mut self, id: &BucketId, goes: impl Fn(&PackedRecord) -> bool) {
        let Some(records) = self.records.subjects.get_mut(id).map(Arc::make_mut) else { return };
        let dropped: Vec<u64> = records.0.extract_if(.., |it| goes(it)).map(|it| it.number()).collect();
        if records.0.is_empty() {
            self.records.subjects.remove(id);
        }
        for number in dropped {
            self.records.by_number.remove(&number);
            self.note_gap(id, number);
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
    pub(super) fn of(&self, id: &BucketId) -> impl DoubleEndedIterator<Item = UsageRecord> + use<'_> {
        self.subjects.get(id).into_iter().flat_map(|records| &records.0).map(PackedRecord::unpacked)
    }

    /// The numbers and subjects of the records from `number` on.
    pub(super) fn from(&self, number: u64) -> impl Iterator<Item = (u64, &BucketId)> {
        self.by_number.from(&number).map(|place| (place.number, &*place.subject))
    }

    pub(super) fn get(&self, number: u64) -> Option<(BucketId, UsageRecord)> {
        let id = &*self.by_number.get(&number)?.subject;
        let records = &self.subjects.get(id)?.0;
        let place = records.binary_search_by_key(&number, PackedRecord::number).ok()?;
        Some((id.clone(), records.get(place)?.unpacked()))
    }

    /// Builds the index after the subjects were read. Returns `false` if a number comes twice.
    pub(super) fn index(&mut self) -> bool {
        let mut places = Vec::with_capacity(self.subjects.values().map(|records| records.0.len()).sum());
        for (id, records) in &self.subjects {
            let subject = Arc::new(id.clone());
            places
                .extend(records.0.iter().map(|it| RecordPlace { number: it.number(), subject: Arc::clone(&subject) }));
        }
        places.sort_unstable_by_key(RecordPlace::key);
        let mut index = TreeBuilder::default();
        let are_unique = places.into_iter().all(|place| index.push(place).is_none());
        self.by_number = index.finish();
        are_unique
    }
}

impl SubjectRecords {
    /// Whether there are some records, in order, with numbers below `next`.
    pub(super) fn check(&self, next: u64) -> bool {
        self.0.len() <= SUBJECT_RECORDS_MAX
            && self.0.is_sorted_by(|one, other| one.number() < other.number())
            && self.0.last().is_some_and(|last| last.number() < next)
    }

    fn push(&mut self, mut record: UsageRecord) {
        if let Some(labels) = self.0.last().map(PackedRecord::labels).filter(|labels| **labels == record.labels) {
            record.labels = Arc::clone(labels);
        }
        let terms = UsualTerms { labels: Arc::clone(&record.labels), amount: record.amount };
        let known = self.0.iter().rev().find_map(PackedRecord::terms).filter(|known| ***known == terms);
        let terms = known.cloned().unwrap_or_else(|| Arc::new(terms));
        let usual = WholeWindow::of(&record).map(|window| PackedRecord::Usual(window, terms));
        let usual = usual.filter(|usual| usual.unpacked() == record);
        self.0.reserve_exact(1);
        self.0.push(usual.unwrap_or_else(|| PackedRecord::Other(Arc::new(record))));
    }

    /// Replaces the labels of the usual records with equal ones that take less memory.
    pub(super) fn share_labels(&mut self, shared: impl Fn(&PeriodLabels) -> Arc<PeriodLabels>) {
        let mut last: Option<Arc<UsualTerms>> = None;
        for record in &mut self.0 {
            let PackedRecord::Usual(_, terms) = record else { continue };
            let known = last.take().filter(|last| last == terms);
            *terms = known.unwrap_or_else(|| Arc::new(UsualTerms { labels: shared(&terms.labels), ..**terms }));
            last = Some(Arc::clone(terms));
        }
    }
}

impl From<Vec<UsageRecord>> for SubjectRecords {
    fn from(records: Vec<UsageRecord>) -> Self {
        let mut packed = Self(Vec::with_capacity(records.len()));
        records.into_iter().for_each(|record| packed.push(record));
        packed
    }
}

impl From<SubjectRecords> for Vec<UsageRecord> {
    fn from(records: SubjectRecords) -> Self {
        records.0.iter().map(PackedRecord::unpacked).collect()
    }
}

impl WholeWindow {
    fn of(record: &UsageRecord) -> Option<Self> {
        Some(Self {
            number_high: u16::try_from(record.number >> u32::BITS).ok()?,
            number_low: u32::try_from(record.number & u64::from(u32::MAX)).ok()?,
            used: u32::try_from(record.figures.used).ok()?,
            start: u32::try_from(record.window_start.0 / MINUTE_MS).ok()?,
            minutes: u16::try_from(record.window_end.0.saturating_sub(record.window_start.0) / MINUTE_MS).ok()?,
        })
    }

    fn number(self) -> u64 {
        u64::from(self.number_high) << u32::BITS | u64::from(self.number_low)
    }

    fn start(self) -> Wall {
        Wall(u64::from(self.start).saturating_mul(MINUTE_MS))
    }

    fn end(self) -> Wall {
        self.start().plus_ms(u64::from(self.minutes).saturating_mul(MINUTE_MS))
    }
}

impl PackedRecord {
    fn number(&self) -> u64 {
        match self {
            Self::Usual(window, _) => window.number(),
            Self::Other(record) => record.number,
        }
    }

    const fn terms(&self) -> Option<&Arc<UsualTerms>> {
        match self {
            Self::Usual(_, terms) => Some(terms),
            Self::Other(_) => None,
        }
    }

    fn labels(&self) -> &Arc<PeriodLabels> {
        match self {
            Self::Usual(_, terms) => &terms.labels,
            Self::Other(record) => &record.labels,
        }
    }

    fn expires(&self) -> Wall {
        match self {
            Self::Usual(window, terms) => window.end().plus_ms(terms.labels.kept_ms),
            Self::Other(record) => record.window_end.plus_ms(record.labels.kept_ms),
        }
    }

    fn unpacked(&self) -> UsageRecord {
        match self {
            Self::Other(record) => UsageRecord::clone(record),
            Self::Usual(window, terms) => UsageRecord {
                number: window.number(),
                corrects: None,
                labels: Arc::clone(&terms.labels),
                amount: terms.amount,
                granted: 0,
                window_start: window.start(),
                window_end: window.end(),
                from: window.start(),
                until: window.end(),
                row: window.start(),
                ends_row: false,
                figures: UsageFigures { used: window.used.into(), ..UsageFigures::default() },
                restored_at: None,
                note: None,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn month(number: u64, used: i64, plan: &str) -> UsageRecord {
        let (plan, window) = (crate::Name::new(plan).ok(), Window::Month);
        let labels = Arc::new(PeriodLabels { unit: None, consumer: None, plan, is_known: true, window, kept_ms: 1 });
        let january = WholeWindow { number_high: 0, number_low: 0, used: 0, start: 0, minutes: 31 * 24 * 60 };
        let usual = PackedRecord::Usual(january, Arc::new(UsualTerms { labels, amount: Some(5) })).unpacked();
        UsageRecord { number, figures: UsageFigures { used, ..usual.figures }, ..usual }
    }

    #[test]
    fn values_at_the_edges_of_the_short_form_are_kept() {
        let most = i64::from(u32::MAX);
        for (number, used, is_usual) in
            [((1 << 48) - 1, most, true), (1 << 32, 0, true), (1 << 48, 1, false), (1, most + 1, false), (1, -1, false)]
        {
            let records = vec![month(number, used, "free")];
            let packed = SubjectRecords::from(records.clone());
            assert_eq!(packed.0[0].terms().is_some(), is_usual, "{number} {used}");
            assert_eq!(Vec::from(packed), records);
        }
    }

    #[test]
    fn shared_labels_change_no_record() {
        let records = vec![month(1, 1, "free"), month(2, 1, "free"), month(3, -1, "pro"), month(4, 1, "pro")];
        let free = Arc::new(PeriodLabels::clone(&records[0].labels));
        let mut packed = SubjectRecords::from(records.clone());
        packed.share_labels(|labels| if *labels == *free { Arc::clone(&free) } else { Arc::new(labels.clone()) });
        assert!(Arc::ptr_eq(packed.0[1].labels(), &free));
        assert_eq!(Vec::from(packed), records);
    }
}
