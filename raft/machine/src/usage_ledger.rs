//! The usage ledger: what each subject of a quota has used, as records that an invoice can be made from. Kept with
//! [`crate::Feature::UsageLedger`].
//!
//! Each subject has an *account*, whose `book` decides both what it may use and what it pays. Only the nodes' reports
//! and operators' corrections write use. In doubt, a token is withheld but not billed. `spans` makes the time of a
//! report irrelevant, and `standing` gives the bucket its figures. Older levels count as in `before_accounts`.
//!
//! A *period* is the part of a window in which a subject has one plan and unit. Each allowance belongs to the period
//! in which it was granted, so a report counts there however late it arrives. When a period has ended, its *record* is
//! written, and never changes. Whatever arrives later is a further record that *corrects* it.
//!
//! INVARIANT: for each subject and unit, over all records and open periods,
//! `used <= served <= used + estimated + unconfirmed + held` (`chaos/sim/tests/ledger.rs`).

pub(crate) mod before_accounts;
mod book;
mod booking;
mod correction;
mod cursor;
mod import;
mod keeper;
mod number_index;
mod opening;
mod packed;
mod period;
mod record;
mod report;
mod restore;
mod spans;
mod sparse;
mod standing;
mod steps;
mod store;
mod stored;
mod team_payers;
mod uncovered;
mod upkeep;

pub use book::BookStep;
pub(crate) use correction::correct;
pub use correction::{REASON_BYTES_MAX, UsageCorrection};
pub use cursor::{CursorError, InvalidCursor, RecordsPage, UsageCursor};
pub(crate) use keeper::Bookkeeper;
pub use packed::SubjectRecords;
pub use period::UsageAccount;
pub use record::{CorrectionNote, PeriodLabels, UsageFigures, UsageRecord};
pub use spans::AccountSpans;
pub use standing::QuotaOutlook;
pub(crate) use standing::QuotaStanding;

use crate::{Feature, allowance::BucketId, name::Name, registry::Registry, time::Wall};
use imbl::{OrdMap, OrdSet};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use store::RecordStore;

/// The open periods and the records of all quotas. A subject's id is in several maps, which share one copy of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UsageLedger {
    accounts: OrdMap<Arc<BucketId>, Arc<UsageAccount>>,
    records: RecordStore,
    marks: OrdMap<Name, LimitMarks>,
    counters: LedgerCounters,
    /// The last restore since [`crate::Feature::Accounts`]. A period that begins before it may lack use.
    restored_at: Option<Wall>,
    /// Every account, by when it next needs attention.
    by_due: OrdSet<(Wall, Arc<BucketId>)>,
    /// The accounts of each consumer, apart from those whose subject is its name.
    by_consumer: OrdSet<(Name, Arc<BucketId>)>,
}

/// What the ledger remembers of a limit, even a deleted one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LimitMarks {
    /// Counts the edits that end all periods of the limit. A period with a lower count has ended.
    edits: u64,
    /// The count after the last deletion.
    deleted: u64,
    edited_at: Wall,
    /// No record from this number on has expired.
    expired_below: u64,
    /// The time for which records were kept before an edit shortened it, and until when new records still get it.
    earlier_kept: (u64, Wall),
}

/// The scalars of the [`UsageLedger`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LedgerCounters {
    next_record: u64,
    /// The clusters from which this one was restored, oldest first, each with the number after its last known record.
    earlier_clusters: Vec<([u8; 16], u64)>,
    /// The first bucket whose usage history may not have become records yet.
    importing: Option<BucketId>,
    /// The first account that may not have followed an edit of its limit yet, for each such limit.
    reviewing: Vec<BucketId>,
    /// The last subject whose records were checked for expiry.
    swept: Option<BucketId>,
}

impl UsageLedger {
    /// Whether any subject of a limit with this name has an account or a record.
    #[must_use]
    pub fn knows_limit(&self, limit: &Name) -> bool {
        let first = BucketId { limit: limit.clone(), subject: Arc::default() };
        let next =
            [self.accounts.get_next(&first).map(|it| it.0), self.records.subjects.get_next(&first).map(|it| it.0)];
        next.into_iter().flatten().any(|id| id.limit == *limit)
    }

    /// The limit of the record with this number.
    #[must_use]
    pub fn limit_of_record(&self, number: u64) -> Option<Name> {
        self.records.get(number).map(|(id, _)| id.limit)
    }

    /// Whether periods have ended, or other work waits, that the next log entries will see to.
    #[must_use]
    pub fn is_due(&self, now: Wall) -> bool {
        let has_ended = self.by_due.get_min().is_some_and(|(due, _)| *due <= now);
        has_ended || self.is_importing() || !self.counters.reviewing.is_empty()
    }

    /// Whether accounts of a limit still wait for their book after an upgrade. A book is opened under the limit's present
    /// terms, so an edit of the limit must wait. Can iterate over all of its accounts, while they are being reviewed.
    #[must_use]
    pub fn is_opening_books(&self, registry: &Registry, limit: &Name) -> bool {
        let next = self.counters.reviewing.iter().find(|next| next.limit == *limit && registry.has(Feature::Accounts));
        next.is_some_and(|next| {
            let mut unseen = self.accounts.range(next.clone()..).take_while(|(id, _)| id.limit == *limit);
            unseen.any(|(_, account)| account.spans.is_none())
        })
    }

    /// The number of records that are kept.
    #[must_use]
    pub const fn records_kept(&self) -> usize {
        self.records.len()
    }

    /// Whether any record of a limit is no longer kept.
    #[must_use]
    pub fn has_expired_records(&self, limit: &Name) -> bool {
        self.marks.get(limit).is_some_and(|marks| marks.expired_below > 0)
    }

    pub(crate) const fn is_importing(&self) -> bool {
        self.counters.importing.is_some()
    }

    /// Whether a subject's use is still in the usage history of an earlier feature level.
    pub(crate) fn awaits_import(&self, id: &BucketId) -> bool {
        self.counters.importing.as_ref().is_some_and(|next| next <= id) && !self.accounts.contains_key(id)
    }

    /// The ledger's copy of an id, if the subject has an account or records.
    fn known_id(&self, id: &BucketId) -> Option<Arc<BucketId>> {
        let of_records = || Some(self.records.subjects.get_key_value(id)?.0);
        self.accounts.get_key_value(id).map(|(id, _)| id).or_else(of_records).cloned()
    }

    /// Stores an account in the place of `before`, or removes it.
    fn put(&mut self, id: &Arc<BucketId>, before: Option<&UsageAccount>, after: Option<Arc<UsageAccount>>) {
        let due = [before, after.as_deref()].map(|account| account.map(UsageAccount::due));
        let owner = [before, after.as_deref()]
            .map(|account| account?.consumer().filter(|name| name.as_str().as_bytes() != &*id.subject).cloned());
        reindex(&mut self.by_due, id, due);
        reindex(&mut self.by_consumer, id, owner);
        match (after, self.accounts.get_mut(id)) {
            (Some(after), Some(there)) => *there = after,
            (Some(after), None) => drop(self.accounts.insert(id.clone(), after)),
            (None, _) => drop(self.accounts.remove(id)),
        }
    }
}

fn reindex<K: Ord + Clone>(
    index: &mut OrdSet<(K, Arc<BucketId>)>,
    id: &Arc<BucketId>,
    [before, after]: [Option<K>; 2],
) {
    if before != after {
        before.and_then(|key| index.remove(&(key, id.clone())));
        after.and_then(|key| index.insert((key, id.clone())));
    }
}

/// The id that sorts before every bucket of a limit.
fn first_of(limit: &Name) -> BucketId {
    BucketId { limit: limit.clone(), subject: [].as_slice().into() }
}
