//! Finds the subjects of a limit that are running out. The first call for a limit reads all its buckets, and keeps the
//! low ones in order. Later calls read only the subjects whose bucket, plan or override has changed since.
//!
//! Time alone only adds tokens, so a listed subject is read again before it is returned. The two exceptions, held tokens
//! that expire and an override that ends, are watched on every call.
//!
//! INVARIANT: a call reads a bounded number of buckets, and warns whenever a subject may be missing
//! (`a_call_that_reaches_its_bound_warns_and_the_next_one_continues`).

use super::of_consumer::{caller_part, combinations, stored_subjects};
use crate::{
    lists::page_size,
    name,
    usage::{check_counted, find},
};
use imbl::ordmap::DiffItem;
use machine::{At, Name, State, allowance::BucketId, bucket::Bucket};
use pki::problem::Problem;
use proto::admin::{LowSubject, RunningOutReply, RunningOutRequest};
use resources::{document::LimitDocument, subject};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound::{Excluded, Included, Unbounded},
    sync::Arc,
};

/// Buckets that one call reads to catch up, and again to confirm its page. Each takes a few microseconds.
pub(super) const READS_MAX: usize = 150_000;
/// Limits that have an index at a time. Each retains the buckets that have been replaced since its last use.
const INDEXES_MAX: usize = 8;
/// The rank of a full bucket.
const FULL: u32 = 1_000_000;
/// A subject with this rank or less is running out.
const LOW: u32 = FULL / 5;

type EncodedSubject = Arc<[u8]>;

/// The indexes of the limits that were asked for last, the most recent one last.
#[derive(Default)]
pub(crate) struct LowSubjectIndexes(Vec<LowSubjectIndex>);

struct LowSubjectIndex {
    limit: Name,
    /// The state at the last call, without the parts that are not compared.
    seen: State,
    /// The low subjects, with their rank when they were last read.
    ranks: BTreeMap<EncodedSubject, u32>,
    /// The same, emptiest first.
    ranked: BTreeSet<(u32, EncodedSubject)>,
    /// The subjects that can run out without a change of the state.
    watched: BTreeSet<EncodedSubject>,
    /// The last subject that the scan of all buckets has read. The scan wraps around, so it reaches every subject even
    /// if it must start again on every call.
    scanned: Option<EncodedSubject>,
    /// How much of that scan remains.
    remaining: ScanRest,
    /// Buckets read by the current call.
    reads: usize,
}

enum ScanRest {
    Nothing,
    /// The subjects up to this one, or up to the last one.
    UpTo(Option<EncodedSubject>),
    /// The subjects up to the last one, and then those from the first one up to this one.
    AroundTo(EncodedSubject),
}

impl LowSubjectIndexes {
    pub(super) fn page(
        &mut self,
        state: &State,
        at: At,
        request: &RunningOutRequest,
        reads_max: usize,
    ) -> Result<RunningOutReply, Problem> {
        let name = name(&request.name)?;
        let limit = find(&state.registry, &name)?;
        check_counted(&name, &limit)?;
        if limit.rule.is_in_flight() {
            return Err(super::places::not_listed(&name));
        }
        let (after, size) = (read_token(&request.page_token)?, page_size(request.page_size)?);
        let known = self.0.iter().position(|index| index.limit == name).map(|place| self.0.remove(place));
        let mut index = known.unwrap_or_else(|| LowSubjectIndex::new(name.clone()));
        let is_current = index.catch_up(state, at, &limit, reads_max);
        let (subjects, next) = index.confirm(state, at, after, size, index.reads + reads_max);
        let mut warnings = Vec::new();
        if !is_current || (next.is_some() && subjects.len() < size) {
            warnings.push(format!(
                "subjects may be missing, because one call reads at most {reads_max} of them: the next call continues"
            ));
        }
        if state.registry.limits.get(&name).is_some_and(|limit| at.wall < limit.spent_until) {
            let restored =
                "a restore marked this quota as used up for the current window, also for subjects that are not listed";
            warnings.push(restored.to_owned());
        }
        let reply = RunningOutReply {
            subjects: subjects.iter().filter_map(|subject| described(state, at, &limit, &index.id(subject))).collect(),
            next_page_token: next.map(|(rank, subject)| format!("{rank}.{}", hex::encode(subject))).unwrap_or_default(),
            warnings,
            examined: index.reads as u64,
        };
        self.0.drain(..self.0.len().saturating_sub(INDEXES_MAX - 1));
        self.0.push(index);
        Ok(reply)
    }

    /// Drops the indexes that differ from `state` in more than `behind_max` records.
    pub(crate) fn drop_stale(&mut self, state: &State, behind_max: usize) {
        let now = compared_part(state);
        self.0.retain(|index| now.changes_since(&index.seen).len() <= behind_max);
    }
}

impl LowSubjectIndex {
    fn new(limit: Name) -> Self {
        Self {
            limit,
            seen: State::default(),
            ranks: BTreeMap::new(),
            ranked: BTreeSet::new(),
            watched: BTreeSet::new(),
            scanned: None,
            remaining: ScanRest::Nothing,
            reads: 0,
        }
    }

    fn id(&self, subject: &EncodedSubject) -> BucketId {
        BucketId { limit: self.limit.clone(), subject: Arc::clone(subject) }
    }

    /// Reads what may have changed. Returns `false` if some of it is left for later calls.
    fn catch_up(&mut self, state: &State, at: At, limit: &LimitDocument, reads_max: usize) -> bool {
        self.reads = 0;
        match self.changed(state, limit, reads_max) {
            Some(subjects) => {
                for subject in &subjects {
                    self.read(state, at, subject);
                }
            }
            None => self.remaining = self.scanned.clone().map_or(ScanRest::UpTo(None), ScanRest::AroundTo),
        }
        self.seen = compared_part(state);
        while self.reads < reads_max && !matches!(self.remaining, ScanRest::Nothing) {
            self.scan_next(state, at);
        }
        matches!(self.remaining, ScanRest::Nothing)
    }

    /// The subjects that must be read again. `None` if that is all of them, or more than `most`.
    fn changed(&self, state: &State, limit: &LimitDocument, most: usize) -> Option<BTreeSet<EncodedSubject>> {
        let (then, now, name) = (&self.seen.registry, &state.registry, &self.limit);
        let plans = now.limit_plans.get(name);
        if then.limits.get(name) != now.limits.get(name) || then.limit_plans.get(name) != plans {
            return None;
        }
        let mut subjects = (self.watched.len() <= most).then(|| self.watched.clone())?;
        let buckets = self.seen.buckets.buckets.diff(&state.buckets.buckets).map(|difference| match difference {
            DiffItem::Add(id, _) | DiffItem::Update { new: (id, _), .. } | DiffItem::Remove(id, _) => id,
        });
        for (count, id) in buckets.take_while(|id| id.limit <= *name).enumerate() {
            if count == most {
                return None;
            }
            subjects.extend((id.limit == *name).then(|| Arc::clone(&id.subject)));
        }
        let adjusted = now.adjustments.changed_since(&then.adjustments).into_iter();
        subjects.extend(adjusted.filter(|id| id.limit == *name).map(|id| id.subject));
        if plans.is_some_and(|plans| plans.reads_consumers()) {
            for (count, consumer) in now.consumers_changed_since(then).iter().enumerate() {
                let keys = now.keys_of(consumer).chain(then.keys_of(consumer)).map(|key| key.id.to_string());
                let per = limit.per.get(..=caller_part(&limit.per)?)?;
                for prefix in combinations(per, (consumer, None), keys, None, most)? {
                    subjects.extend(stored_subjects(state, name, &prefix).take(most + 1));
                }
                if subjects.len().max(count) > most {
                    return None;
                }
            }
        }
        (subjects.len() <= most).then_some(subjects)
    }

    /// Reads the next bucket of the scan.
    fn scan_next(&mut self, state: &State, at: At) {
        let from =
            self.scanned.as_ref().map_or_else(|| Included(self.id(&Arc::default())), |last| Excluded(self.id(last)));
        let next = state.buckets.buckets.range((from, Unbounded)).next().map(|(id, _)| id);
        let next = next.filter(|id| id.limit == self.limit).map(|id| Arc::clone(&id.subject));
        match (&next, &self.remaining) {
            (None, ScanRest::AroundTo(last)) => self.remaining = ScanRest::UpTo(Some(Arc::clone(last))),
            (None, _) => self.remaining = ScanRest::Nothing,
            (Some(subject), ScanRest::UpTo(Some(last))) if subject > last => self.remaining = ScanRest::Nothing,
            (Some(subject), _) => {
                self.read(state, at, subject);
            }
        }
        self.scanned = next;
    }

    /// The emptiest subjects after a position, each read again, and the position at which the next page starts.
    fn confirm(
        &mut self,
        state: &State,
        at: At,
        mut after: Option<(u32, EncodedSubject)>,
        size: usize,
        reads_max: usize,
    ) -> (Vec<EncodedSubject>, Option<(u32, EncodedSubject)>) {
        let mut found = BTreeSet::new();
        let next = loop {
            let from = after.clone().map_or(Unbounded, Excluded);
            let Some((rank, subject)) = self.ranked.range((from, Unbounded)).next().cloned() else { break None };
            if self.reads >= reads_max {
                break after;
            }
            // A subject that has gained tokens has moved back, and comes up again there.
            if let Some(current) = self.read(state, at, &subject).filter(|current| *current <= rank) {
                if found.len() == size {
                    break after;
                }
                found.insert((current, Arc::clone(&subject)));
            }
            after = Some((rank, subject));
        };
        (found.into_iter().map(|(_, subject)| subject).collect(), next)
    }

    /// Reads a subject's bucket and moves the subject to its place. Returns its rank if it is running out.
    fn read(&mut self, state: &State, at: At, subject: &EncodedSubject) -> Option<u32> {
        self.reads += 1;
        if let Some(rank) = self.ranks.remove(subject) {
            self.ranked.remove(&(rank, Arc::clone(subject)));
        }
        self.watched.remove(subject);
        let id = self.id(subject);
        state.buckets.buckets.get(&id)?;
        let bucket = state.buckets.peek(&state.registry, at, &id)?;
        let adjustment = state.registry.adjustments.get(&self.limit, subject);
        let override_ends = adjustment.is_some_and(|it| it.rule_until.is_some_and(|end| at.wall < end));
        if override_ends || (bucket.available() == 0 && bucket.outstanding() > 0) {
            self.watched.insert(Arc::clone(subject));
        }
        let rank = Some(rank(&bucket)).filter(|rank| *rank <= LOW)?;
        self.ranks.insert(Arc::clone(subject), rank);
        self.ranked.insert((rank, Arc::clone(subject)));
        Some(rank)
    }
}

/// What is left of a bucket, in millionths. 0 only if nothing is left.
pub(super) fn rank(bucket: &Bucket) -> u32 {
    let part = (u128::from(left(bucket)) * u128::from(FULL)).div_ceil(bucket.rule().burst().max(1).into());
    u32::try_from(part).unwrap_or(FULL)
}

/// Tokens that nodes hold count as left, because they can still be spent there.
fn left(bucket: &Bucket) -> u64 {
    let in_shares = bucket.shares().iter().map(|share| u64::from(share.burst));
    in_shares.fold(bucket.available().saturating_add(bucket.outstanding()), u64::saturating_add)
}

fn described(state: &State, at: At, limit: &LimitDocument, id: &BucketId) -> Option<LowSubject> {
    let registry = &state.registry;
    let (bucket, own) = (state.buckets.peek(registry, at, id)?, state.buckets.subject_limit(registry, at.wall, id)?);
    let first_sharer = || Some(&registry.consumer_of(&id.limit, &limit.consumer_part()?, &id.subject)?.name);
    let consumer = registry.sole_consumer(&id.limit, &id.subject).or_else(first_sharer);
    Some(LowSubject {
        subject: subject::text(&id.subject),
        consumer: consumer.map(ToString::to_string).unwrap_or_default(),
        plan: own.plan.map(String::from).unwrap_or_default(),
        limit_value: bucket.rule().burst(),
        left: left(&bucket),
        window_end_ms: bucket.rule().window().map(|_| bucket.window_end().0),
    })
}

fn compared_part(state: &State) -> State {
    let mut part = State { registry: state.registry.clone(), ..State::default() };
    part.buckets.buckets = state.buckets.buckets.clone();
    part
}

fn read_token(token: &str) -> Result<Option<(u32, EncodedSubject)>, Problem> {
    if token.is_empty() {
        return Ok(None);
    }
    let read =
        token.split_once('.').and_then(|(rank, subject)| Some((rank.parse().ok()?, hex::decode(subject).ok()?.into())));
    read.map(Some)
        .ok_or_else(|| Problem::invalid("page_token: is not a token of this list").hint("start at the first page"))
}

#[cfg(test)]
mod tests;
