//! The leader's review of the denials of quotas, before it sends them.
//!
//! The state machine denies a cost that exceeds a bucket's available tokens, although other nodes may hold tokens that
//! they do not need. The leader withholds such a denial, so that the node asks again, and recalls those allowances. A
//! *round* ends when every holder has replied, or has been silent for half a lease.
//!
//! The review grants nothing and changes no replicated state, so it cannot make a limit exceeded. A new leader begins
//! its rounds again.

use machine::{
    Wall,
    allowance::{Acquire, AcquireReply, BucketId, Buckets, Grant, Recall},
    bucket::{Allowance, AllowanceId, Bucket, BucketReport, Incarnation},
    cap::RECALLS_PER_ENTRY_MAX,
    member::NodeId,
};
use std::collections::{BTreeMap, BTreeSet};

/// Marks the empty grant whose `left` is the highest cost that a denial in the same reply does not apply to. Nodes that
/// do not know the mark ignore it.
pub(crate) const MAY_FIT: AllowanceId = AllowanceId::MAX - 1;

/// How often a holder must say that it keeps only reserved tokens. Its first report may have left before the round.
const HOLDS_NEEDED: u8 = 2;

/// For how many rounds' time an allowance is not waited for again after its holder was silent.
const SILENT_ROUNDS: u64 = 4;

/// The rounds of one leadership. Their number is bounded by the wants that nodes send in half a lease.
#[derive(Debug)]
pub struct DenialReview {
    patience_us: u64,
    /// By bucket and the node that waits.
    rounds: BTreeMap<BucketId, BTreeMap<NodeId, DenialRound>>,
    /// Until when each of these allowances is not waited for.
    silent: BTreeMap<AllowanceId, u64>,
}

#[derive(Debug)]
struct DenialRound {
    began_us: u64,
    asked_us: u64,
    /// The newest allowance when the round began.
    newest: AllowanceId,
    holds: BTreeMap<AllowanceId, u8>,
}

/// A log entry that the leader has just applied.
pub struct ReviewedEntry<'a> {
    /// The entry's requests.
    pub acquires: &'a [Acquire],
    /// The entry's time.
    pub wall: Wall,
    /// The buckets after it.
    pub buckets: &'a Buckets,
    /// Whether a process can never report again.
    pub is_gone: &'a dyn Fn(NodeId, Incarnation) -> bool,
}

impl DenialReview {
    /// Begins a leadership whose leases last `lease_us`.
    #[must_use]
    pub const fn new(lease_us: u64) -> Self {
        Self { patience_us: lease_us / 2, rounds: BTreeMap::new(), silent: BTreeMap::new() }
    }

    /// Withholds or completes the denials in the entry's `answers`, and returns the allowances to recall.
    pub fn review(&mut self, entry: &ReviewedEntry<'_>, answers: &mut [AcquireReply], now_us: u64) -> Vec<Recall> {
        self.forget_old(now_us);
        self.count_holds(entry.acquires);
        let mut recalls = Vec::new();
        for (acquire, answer) in entry.acquires.iter().zip(answers) {
            if !(answer.denied.is_empty() && self.rounds.is_empty()) {
                self.review_answer(entry, acquire, answer, &mut recalls, now_us);
            }
        }
        recalls.sort_unstable_by_key(|recall| recall.share);
        recalls.dedup();
        recalls.truncate(RECALLS_PER_ENTRY_MAX);
        recalls
    }

    fn review_answer(
        &mut self,
        entry: &ReviewedEntry<'_>,
        acquire: &Acquire,
        answer: &mut AcquireReply,
        recalls: &mut Vec<Recall>,
        now_us: u64,
    ) {
        let mut costs: BTreeMap<&BucketId, Vec<u64>> = BTreeMap::new();
        for part in acquire.wants.iter().filter(|want| want.waiting > 0).flat_map(|want| &want.parts) {
            costs.entry(&part.bucket).or_default().push(part.cost);
        }
        let ahead = acquire.wants.iter().filter(|want| want.ahead > 0).flat_map(|want| &want.parts);
        let ahead: BTreeSet<&BucketId> = ahead.map(|part| &part.bucket).collect();
        answer.denied.retain_mut(|denied| {
            let id = &denied.bucket;
            let Some(bucket) = entry.buckets.buckets.get(id).filter(|bucket| is_reviewed(bucket)) else { return true };
            let unmet = costs.get(id).into_iter().flatten().filter(|cost| **cost > bucket.available());
            let Some(&cost) = unmet.min() else { return true };
            let mut may_fit = tokens(bucket, |it| !(it.expired && (entry.is_gone)(it.node, it.incarnation)));
            // A node that does not know the mark applies the denial to its lowest cost.
            if costs.get(id).into_iter().flatten().all(|cost| may_fit < *cost) {
                denied.due_us = bucket.window_end().0.saturating_sub(entry.wall.0).max(1).saturating_mul(1_000);
            } else if cost <= may_fit.min(bucket.rule().burst()) {
                // The node may itself have got tokens in advance that are too few for its waiting request.
                let has_idle = cost > 1 && ahead.contains(id);
                let awaited = self.awaited(id, bucket, (acquire.node, has_idle), now_us);
                may_fit = awaited.iter().map(|(_, it)| it.left()).fold(bucket.available(), u64::saturating_add);
                if may_fit >= cost {
                    let recall = |(share, it): (_, &Allowance)| Recall { node: it.node, bucket: id.clone(), share };
                    recalls.extend(awaited.into_iter().map(recall));
                    costs.remove(id);
                    return false;
                }
            }
            answer.grants.push(Grant { bucket: id.clone(), allowance: MAY_FIT, amount: 0, ttl_us: 0, left: may_fit });
            true
        });
        // These were served or denied.
        for id in costs.into_keys() {
            if let Some(rounds) = self.rounds.get_mut(id) {
                rounds.remove(&acquire.node);
            }
        }
    }

    /// Begins or continues a round, and returns the allowances that may still give tokens back.
    fn awaited<'b>(
        &mut self,
        id: &BucketId,
        bucket: &'b Bucket,
        (asker, has_idle): (NodeId, bool),
        now_us: u64,
    ) -> Vec<(AllowanceId, &'b Allowance)> {
        let newest = bucket.allowances().iter().last().map_or(0, |(id, _)| id);
        let begun = DenialRound { began_us: now_us, asked_us: now_us, newest, holds: BTreeMap::new() };
        let round = self.rounds.entry(id.clone()).or_default().entry(asker).or_insert(begun);
        round.asked_us = now_us;
        let is_awaited = |(id, it): &(AllowanceId, &Allowance)| {
            let has_replied = round.holds.get(id).is_some_and(|holds| *holds >= HOLDS_NEEDED);
            (it.node != asker || has_idle)
                && !it.expired
                && it.left() > 0
                && !has_replied
                && !self.silent.contains_key(id)
        };
        let mut awaited: Vec<_> = bucket.allowances().iter().filter(is_awaited).collect();
        if now_us.saturating_sub(round.began_us) >= self.patience_us {
            let until_us = now_us.saturating_add(self.patience_us.saturating_mul(SILENT_ROUNDS));
            self.silent.extend(awaited.drain(..).filter(|(id, _)| *id <= round.newest).map(|(id, _)| (id, until_us)));
        }
        awaited
    }

    fn count_holds(&mut self, acquires: &[Acquire]) {
        if self.rounds.is_empty() {
            return;
        }
        for (id, report) in acquires.iter().flat_map(|acquire| &acquire.reports) {
            let BucketReport::Held { allowance, .. } = report.meaning() else { continue };
            for round in self.rounds.get_mut(id).into_iter().flat_map(BTreeMap::values_mut) {
                let holds = round.holds.entry(allowance).or_default();
                *holds = holds.saturating_add(1);
            }
        }
    }

    /// Ends the rounds of nodes that no longer ask.
    fn forget_old(&mut self, now_us: u64) {
        self.silent.retain(|_, until_us| now_us < *until_us);
        self.rounds.retain(|_, rounds| {
            rounds.retain(|_, round| now_us.saturating_sub(round.asked_us) < self.patience_us);
            !rounds.is_empty()
        });
    }
}

/// Whether the bucket is a quota's, and its allowances are all that nodes hold of it.
fn is_reviewed(bucket: &Bucket) -> bool {
    bucket.rule().window().is_some() && bucket.tally().is_some() && bucket.shares().is_empty()
}

/// The available tokens, and those of the selected allowances that are not known to be spent.
fn tokens(bucket: &Bucket, which: impl Fn(&Allowance) -> bool) -> u64 {
    let left = bucket.allowances().values().filter(|it| which(it)).map(Allowance::left);
    left.fold(bucket.available(), u64::saturating_add)
}
