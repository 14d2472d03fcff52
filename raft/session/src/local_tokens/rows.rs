//! Where a node keeps the shares of its quotas' light callers between their requests: in *rows*, without a slot.
//!
//! A row cannot be spent. Each of its subject's requests, and each event that concerns it, makes it a slot again: see
//! `lending`. In between, only its report and its end visit it.
//!
//! INVARIANT: a bucket has at most one slot or row (`chaos/sim`, whose checks fail if a share is spent twice).

use super::plans::SavedTokenPlan;
use machine::{
    Name,
    allowance::BucketId,
    bucket::{AllowanceId, BucketReport},
    plan::SUBJECT_SEPARATOR,
};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map::Entry},
    hash::{DefaultHasher, Hasher as _},
    sync::Arc,
};

/// The rows of one node. Beyond this, the limit with the most closes those that have rested longest. Every member
/// stores about 200 bytes for each row of each node, and a node that stops must return them all.
pub const ROWS_MAX: usize = 200_000;

type Subject = Arc<[u8]>;

/// Hashes of a subject's first part, and of all of it. Comparing subjects would miss the cache at each step of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct RowKey(u32, u32);

/// A share of a quota: the first allowance, and at most one top-up.
#[derive(Clone, Debug, Default)]
pub(super) struct ShareRow {
    pub(super) allowances: [AllowanceId; 2],
    pub(super) tokens: [RowTokens; 2],
    pub(super) deadline_us: u64,
    /// When it was last seen in use.
    pub(super) used_us: u64,
    /// See [`super::Slot::left`].
    pub(super) left: u64,
    pub(super) request_cost: u32,
    /// It is topped up once it has fewer tokens than this.
    pub(super) low: u32,
    pub(super) token_plan: SavedTokenPlan,
}

/// The counts of one allowance. All are 0 if there is none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RowTokens {
    pub(super) granted: u32,
    pub(super) spent: u32,
    pub(super) reported: u32,
}

/// What all rows of one table have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RowTerms {
    /// The node's tenancy and the limit's generation at the grants.
    pub(super) standing: (u32, u64),
    /// How long a row stays after its last use.
    pub(super) rest_us: u64,
    /// Rows end at multiples of this, so that their closes share requests.
    pub(super) interval_us: u64,
    /// See [`super::RefreshSettings::return_us`].
    pub(super) return_us: u64,
}

/// A row that has left its table, or a copy of one.
#[derive(Debug)]
pub(super) struct TakenRow {
    pub(super) row: ShareRow,
    pub(super) standing: (u32, u64),
    /// Whether it must be closed unspent.
    pub(super) is_ended: bool,
    pub(super) report: RowReport,
}

/// How far a row's use is on its way to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowReport {
    /// It goes with the next reports.
    Waits,
    /// It goes as soon as a request has room.
    Due,
    /// All of it is acknowledged, or in the request in flight.
    Sent,
}

/// All rows of a node.
#[derive(Debug, Default)]
pub(super) struct ShareRows {
    live: BTreeMap<Name, RowTable>,
    /// Tables whose shares an edit, the end of a tenancy or a stop has ended. They are closed a part at a time.
    ended: Vec<(Name, RowTable)>,
}

#[derive(Debug)]
struct RowTable {
    terms: RowTerms,
    /// Boxed, because the map's nodes are a third empty.
    rows: BTreeMap<RowKey, Box<(Subject, ShareRow)>>,
    by_end: BTreeMap<u64, BTreeSet<RowKey>>,
    /// See [`RowReport`]. Reports go in the order of their subjects, so that an entry copies few nodes of the state.
    waiting: BTreeSet<RowKey>,
    due: BTreeSet<Subject>,
    /// The unspent tokens of all rows.
    tokens: u64,
}

impl ShareRows {
    pub(super) fn len(&self) -> usize {
        self.tables().map(|(_, table)| table.rows.len()).sum()
    }

    /// The tokens that requests can still get.
    pub(super) fn tokens(&self) -> u64 {
        self.live.values().map(|table| table.tokens).sum()
    }

    pub(super) fn has_limit(&self, limit: &Name) -> bool {
        self.live.contains_key(limit)
    }

    pub(super) fn contains(&self, id: &BucketId) -> bool {
        self.tables_of(&id.limit).any(|(table, _)| table.get(&id.subject).is_some())
    }

    /// The subjects of a limit, apart from those whose rows have ended. With a `first` part, few others than those that
    /// begin with it.
    pub(super) fn subjects(&self, limit: &Name, first: Option<&[u8]>) -> impl Iterator<Item = &Subject> {
        let (least, most) = first.map(RowKey::of).map_or((0, u32::MAX), |key| (key.0, key.0));
        let rows = self.live.get(limit).map(|table| table.rows.range(RowKey(least, 0)..=RowKey(most, u32::MAX)));
        rows.into_iter().flatten().map(|(_, stored)| &stored.0)
    }

    /// Adds a row. Returns `false` if the limit's rows have other terms, if it would end before the next reports, or if
    /// another subject has its key.
    pub(super) fn put(
        &mut self,
        id: &BucketId,
        row: ShareRow,
        terms: RowTerms,
        report: RowReport,
        now_us: u64,
    ) -> bool {
        let ends_us = terms.end_of(&row);
        if ends_us <= now_us.saturating_add(terms.interval_us) {
            return false;
        }
        let table = self.live.entry(id.limit.clone()).or_insert_with(|| RowTable::new(terms));
        let key = RowKey::of(&id.subject);
        let (true, Entry::Vacant(place)) = (table.terms == terms, table.rows.entry(key)) else { return false };
        match row.reports().next() {
            Some(_) if report == RowReport::Due => _ = table.due.insert(Arc::clone(&id.subject)),
            Some(_) => _ = table.waiting.insert(key),
            None => {}
        }
        table.tokens += row.unspent();
        table.by_end.entry(ends_us).or_default().insert(key);
        place.insert(Box::new((Arc::clone(&id.subject), row)));
        true
    }

    pub(super) fn take(&mut self, id: &BucketId) -> Option<TakenRow> {
        if let Some(table) = self.live.get_mut(&id.limit)
            && let Some(taken) = table.take(&id.subject, false)
        {
            if table.rows.is_empty() {
                self.live.remove(&id.limit);
            }
            return Some(taken);
        }
        let mut ended = self.ended.iter_mut().filter(|(limit, _)| *limit == id.limit);
        let taken = ended.find_map(|(_, table)| table.take(&id.subject, true))?;
        self.ended.retain(|(_, table)| !table.rows.is_empty());
        Some(taken)
    }

    /// What [`ShareRows::take`] would return.
    pub(super) fn copy(&self, id: &BucketId) -> Option<TakenRow> {
        self.tables_of(&id.limit).find_map(|(table, is_ended)| {
            let row = table.get(&id.subject)?.clone();
            let is_unsent = table.due.contains(&id.subject) || table.waiting.contains(&RowKey::of(&id.subject));
            let report = if is_unsent { RowReport::Waits } else { RowReport::Sent };
            Some(TakenRow { row, standing: table.terms.standing, is_ended, report })
        })
    }

    /// Takes the next row that has ended, exceeds `most`, or has reached the end of its rest or window.
    pub(super) fn take_due(&mut self, most: usize, now_us: u64) -> Option<(BucketId, TakenRow)> {
        let is_crowded = self.len() > most;
        let (limit, table) = match self.ended.first() {
            Some((limit, table)) => (limit, table),
            None if is_crowded => self.live.iter().max_by_key(|(_, table)| table.rows.len())?,
            None => {
                self.live.iter().min_by_key(|(_, it)| it.first_end_us()).filter(|it| it.1.first_end_us() <= now_us)?
            }
        };
        let first = table.rows.get(table.by_end.values().next()?.first()?)?;
        let id = BucketId { limit: limit.clone(), subject: Arc::clone(&first.0) };
        let taken = self.take(&id)?;
        Some((id, TakenRow { is_ended: taken.is_ended || is_crowded, ..taken }))
    }

    /// Ends the rows of the selected limits, whatever their number. `which` also gets the tenancy of their grants.
    pub(super) fn end(&mut self, which: impl Fn(&Name, u32) -> bool) {
        let tables = std::mem::take(&mut self.live).into_iter();
        let (ended, live): (Vec<_>, Vec<_>) = tables.partition(|(limit, table)| which(limit, table.terms.standing.0));
        self.ended.extend(ended);
        self.live.extend(live);
    }

    /// When a row next needs the refresher. `reports_us` is the time of the next reports.
    pub(super) fn next_us(&self, most: usize, reports_us: u64) -> Option<u64> {
        if !self.ended.is_empty() || self.len() > most {
            return Some(0);
        }
        let next_us = |table: &RowTable| match (table.due.is_empty(), table.waiting.is_empty()) {
            (false, _) => 0,
            (true, false) => reports_us.min(table.first_end_us()),
            (true, true) => table.first_end_us(),
        };
        self.live.values().map(next_us).min()
    }

    /// Makes all use so far due for its report.
    pub(super) fn begin_reports(&mut self) {
        for RowTable { rows, waiting, due, .. } in self.live.values_mut() {
            let subjects = std::mem::take(waiting).into_iter().filter_map(|key| Some(Arc::clone(&rows.get(&key)?.0)));
            due.append(&mut subjects.collect());
        }
    }

    /// Passes on the reports of about `most` rows that are due, in equal parts for each limit. Returns whether more are due.
    pub(super) fn report(&mut self, most: usize, mut each: impl FnMut(BucketId, BucketReport)) -> bool {
        let part = most.div_ceil(self.live.values().filter(|table| !table.due.is_empty()).count().max(1));
        for (limit, table) in &mut self.live {
            for _ in 0..part {
                let Some(subject) = table.due.pop_first() else { break };
                for report in table.get(&subject).into_iter().flat_map(ShareRow::reports) {
                    each(BucketId { limit: limit.clone(), subject: Arc::clone(&subject) }, report);
                }
            }
        }
        self.live.values().any(|table| !table.due.is_empty())
    }

    /// Makes a row's report due again, because the request that carried it was abandoned.
    pub(super) fn repeat_report(&mut self, id: &BucketId) {
        if let Some(table) = self.live.get_mut(&id.limit).filter(|table| table.get(&id.subject).is_some()) {
            table.due.insert(Arc::clone(&id.subject));
        }
    }

    /// A row that has not ended, for what a reply says of it.
    pub(super) fn get_mut(&mut self, id: &BucketId) -> Option<&mut ShareRow> {
        let (subject, row) = &mut **self.live.get_mut(&id.limit)?.rows.get_mut(&RowKey::of(&id.subject))?;
        (*subject == id.subject).then_some(row)
    }

    fn tables(&self) -> impl Iterator<Item = (&Name, &RowTable)> {
        self.live.iter().chain(self.ended.iter().map(|(limit, table)| (limit, table)))
    }

    /// Each with whether it has ended.
    fn tables_of<'a>(&'a self, limit: &'a Name) -> impl Iterator<Item = (&'a RowTable, bool)> {
        let ended = self.ended.iter().filter(move |(of, _)| of == limit).map(|(_, table)| (table, true));
        self.live.get(limit).map(|table| (table, false)).into_iter().chain(ended)
    }
}

impl RowTable {
    fn new(terms: RowTerms) -> Self {
        let (waiting, due) = (BTreeSet::new(), BTreeSet::new());
        Self { terms, rows: BTreeMap::new(), by_end: BTreeMap::new(), waiting, due, tokens: 0 }
    }

    fn get(&self, subject: &[u8]) -> Option<&ShareRow> {
        self.rows.get(&RowKey::of(subject)).filter(|stored| *stored.0 == *subject).map(|stored| &stored.1)
    }

    fn take(&mut self, subject: &[u8], is_ended: bool) -> Option<TakenRow> {
        let key = RowKey::of(subject);
        let (_, row) = match self.rows.entry(key) {
            Entry::Occupied(stored) if *stored.get().0 == *subject => *stored.remove(),
            _ => return None,
        };
        let ends_us = self.terms.end_of(&row);
        if self.by_end.get_mut(&ends_us).is_some_and(|keys| keys.remove(&key) && keys.is_empty()) {
            self.by_end.remove(&ends_us);
        }
        self.tokens -= row.unspent();
        let report = match row.reports().next() {
            Some(_) if self.due.remove(subject) => RowReport::Due,
            Some(_) if self.waiting.remove(&key) => RowReport::Waits,
            _ => RowReport::Sent,
        };
        Some(TakenRow { row, standing: self.terms.standing, is_ended, report })
    }

    fn first_end_us(&self) -> u64 {
        self.by_end.keys().next().copied().unwrap_or(u64::MAX)
    }
}

impl RowKey {
    fn of(subject: &[u8]) -> Self {
        let half = |hasher: &DefaultHasher| u32::try_from(hasher.finish() >> 32).unwrap_or(0);
        let mut hasher = DefaultHasher::new();
        hasher.write(subject.split(|byte| *byte == SUBJECT_SEPARATOR).next().unwrap_or_default());
        let first = half(&hasher);
        hasher.write(subject);
        Self(first, half(&hasher))
    }
}

impl RowTerms {
    /// When a row becomes a slot again, which closes it: after its rest, or shortly before it expires.
    fn end_of(self, row: &ShareRow) -> u64 {
        let idle_us = row.used_us.saturating_add(self.rest_us).checked_next_multiple_of(self.interval_us);
        let last_us = row.deadline_us.saturating_sub(self.return_us);
        idle_us.unwrap_or(u64::MAX).min(last_us - last_us % self.interval_us)
    }
}

impl ShareRow {
    pub(super) fn holdings(&self) -> impl Iterator<Item = (AllowanceId, RowTokens)> + use<> {
        self.allowances.into_iter().zip(self.tokens).filter(|(_, tokens)| tokens.granted > 0)
    }

    pub(super) fn was_reported(&mut self, report: BucketReport) {
        let BucketReport::Used { allowance, spent } = report else { return };
        for (_, tokens) in self.allowances.iter().zip(&mut self.tokens).filter(|(id, _)| **id == allowance) {
            tokens.reported = u32::try_from(spent).unwrap_or(0).min(tokens.spent).max(tokens.reported);
        }
    }

    fn reports(&self) -> impl Iterator<Item = BucketReport> + use<> {
        let unreported = self.holdings().filter(|(_, tokens)| tokens.spent > tokens.reported);
        unreported.map(|(allowance, tokens)| BucketReport::Used { allowance, spent: tokens.spent.into() })
    }

    fn unspent(&self) -> u64 {
        self.holdings().map(|(_, tokens)| u64::from(tokens.granted - tokens.spent)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_never_gets_the_row_of_another_with_its_key() {
        let mut seen = BTreeMap::new();
        let subjects =
            (0_u32..).map(|number| [b"acme".as_slice(), &[SUBJECT_SEPARATOR], &number.to_be_bytes()].concat());
        let pair = subjects.into_iter().find_map(|it| Some([seen.insert(RowKey::of(&it), it.clone())?, it]));
        let [one, other] = pair.unwrap().map(|subject| BucketId { limit: Name::least(), subject: subject.into() });
        let (mut rows, row) = (ShareRows::default(), ShareRow { deadline_us: 100, ..ShareRow::default() });
        let terms = RowTerms { standing: (0, 0), rest_us: 100, interval_us: 1, return_us: 0 };
        assert_eq!([&one, &other].map(|id| rows.put(id, row.clone(), terms, RowReport::Sent, 0)), [true, false]);
        assert!(!rows.contains(&other) && rows.copy(&other).is_none() && rows.get_mut(&other).is_none());
        assert!(rows.take(&other).is_none());
        assert!(rows.subjects(&one.limit, Some(b"acme")).eq([&one.subject]) && rows.take(&one).is_some());
    }
}
