//! The leader's review of the denials of quotas, before it sends them.
//!
//! The state machine denies a cost that exceeds a bucket's available tokens, although nodes may hold tokens that they do
//! not need. The leader withholds such a denial, so that the node asks again, and recalls those allowances. A *round* ends
//! when every holder has replied, or has been silent for half a lease. The denial then names the highest cost that may
//! still fit, and when higher costs will.
//!
//! The review grants nothing and changes no replicated state, so it cannot make a limit exceeded. A new leader begins
//! its rounds again.
//!
//! INVARIANT: without a fault, a cost is denied only if use and the reservations of running calls leave too little
//! (`a_call_is_rejected_only_if_it_does_not_fit`).

use machine::{
    At, Wall,
    allowance::{Acquire, AcquireReply, BucketId, Buckets, DeniedBucket, Grant, QuotaOutlook, Recall},
    bucket::{Allowance, AllowanceId, Bucket, BucketReport, Incarnation, QuotaReport},
    cap::RECALLS_PER_ENTRY_MAX,
    member::NodeId,
    plan::LimitSource,
};
use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

/// Marks an empty grant that completes a denial in the same reply. Its `left` is the highest cost that the denial does
/// not apply to, and its `ttl_us` the rest of the window. Nodes that do not know a mark ignore it.
pub(crate) const MAY_FIT: AllowanceId = AllowanceId::MAX - 1;
/// Marks an empty grant which says that costs up to its `left` can fit after its `ttl_us`. The earliest comes first.
pub(crate) const FITS_LATER: AllowanceId = AllowanceId::MAX - 2;

/// How often a holder must say that it keeps only reserved tokens. Its first report may have left before the round.
const HOLDS_NEEDED: u8 = 2;
/// Tokens that are granted during a round need another. If that happens this often, they count as reserved.
const ROUNDS_MAX: u8 = 8;
/// A node that pauses for this part of the patience may ask for another request than before.
const PAUSE_DIVISOR: u64 = 8;
/// For how many times the patience an unanswered recall is remembered. By then its allowance has expired.
const RECALL_MEMORY: u64 = 5;
/// How long a denial lasts while calls of the last window can return credit.
const PENDING_DUE_US: u64 = 500_000;

/// The rounds of one leadership. Their number is bounded by the wants that nodes send in half a lease.
#[derive(Debug)]
pub struct DenialReview {
    patience_us: u64,
    /// By bucket and the node that waits.
    rounds: BTreeMap<BucketId, BTreeMap<NodeId, DenialRound>>,
    /// Since when each of these allowances has been recalled without a reply.
    unanswered: BTreeMap<AllowanceId, u64>,
}

#[derive(Debug)]
struct DenialRound {
    /// How many rounds the same node has waited for before this one.
    earlier: u8,
    asked_us: u64,
    /// The newest allowance when the round began.
    newest: AllowanceId,
    holds: BTreeMap<AllowanceId, u8>,
}

/// A log entry that the leader has just applied.
pub struct ReviewedEntry<'a, L> {
    /// The entry's requests.
    pub acquires: &'a [Acquire],
    /// The entry's time.
    pub at: At,
    /// The limits after it.
    pub limits: &'a L,
    /// The buckets after it.
    pub buckets: &'a Buckets,
    /// Whether a process can never report again.
    pub is_gone: &'a dyn Fn(NodeId, Incarnation) -> bool,
}

/// A waiting cost that a quota's available tokens do not cover.
struct Shortfall<'a> {
    id: &'a BucketId,
    asker: NodeId,
    cost: u64,
    available: u64,
    /// The allowances that can still return tokens.
    held: Vec<(AllowanceId, &'a Allowance)>,
}

impl DenialReview {
    /// Begins a leadership whose leases last `lease_us`.
    #[must_use]
    pub const fn new(lease_us: u64) -> Self {
        Self { patience_us: lease_us / 2, rounds: BTreeMap::new(), unanswered: BTreeMap::new() }
    }

    /// Withholds or completes the denials in the entry's `answers`, and returns the allowances to recall.
    pub fn review(
        &mut self,
        entry: &ReviewedEntry<'_, impl LimitSource>,
        answers: &mut [AcquireReply],
        now_us: u64,
    ) -> Vec<Recall> {
        self.forget_old(now_us);
        self.count_holds(entry.acquires);
        let mut recalls = entry.overdrawn_allowances();
        for (acquire, answer) in entry.acquires.iter().zip(answers) {
            if !(answer.denied.is_empty() && self.rounds.is_empty()) {
                self.review_answer(entry, acquire, answer, &mut recalls, now_us);
            }
        }
        recalls.sort_unstable_by_key(|recall| recall.share);
        recalls.dedup();
        recalls.truncate(RECALLS_PER_ENTRY_MAX);
        for recall in &recalls {
            self.unanswered.entry(recall.share).or_insert(now_us);
        }
        recalls
    }

    fn review_answer(
        &mut self,
        entry: &ReviewedEntry<'_, impl LimitSource>,
        acquire: &Acquire,
        answer: &mut AcquireReply,
        recalls: &mut Vec<Recall>,
        now_us: u64,
    ) {
        let mut costs: BTreeMap<&BucketId, Vec<u64>> = BTreeMap::new();
        for part in acquire.wants.iter().filter(|want| want.waiting > 0).flat_map(|want| &want.parts) {
            costs.entry(&part.bucket).or_default().push(part.cost);
        }
        // These were reported after the requests began to wait, so they need no recall.
        let own_holds: BTreeSet<AllowanceId> = holds(acquire).map(|(_, allowance)| allowance).collect();
        answer.denied.retain_mut(|denied| {
            let id = &denied.bucket;
            let Some((bucket, waiting)) = entry.quota(id).zip(costs.get(id)) else { return true };
            let available = bucket.available();
            let Some(&cost) = waiting.iter().filter(|cost| **cost > available).min() else { return true };
            let can_return =
                |it: &Allowance| it.left() > 0 && !(it.expired && (entry.is_gone)(it.node, it.incarnation));
            let held = bucket.allowances().iter().filter(|(_, it)| can_return(it)).collect();
            let mut short = Shortfall { id, asker: acquire.node, cost, available, held };
            let Some(outlook) = entry.buckets.outlook(entry.limits, entry.at, id) else { return true };
            let most = short.tokens().saturating_add(outlook.pending).min(bucket.rule().burst());
            if cost <= most {
                if outlook.pending > 0 {
                    denied.due_us = denied.due_us.min(PENDING_DUE_US);
                }
                // The close of an allowance that has only just expired is probably on its way.
                let is_recent = |it: &Allowance| entry.at.tick.0.saturating_sub(it.expires.0) < self.patience_us;
                short.held.retain(|(id, it)| is_recent(it) && !own_holds.contains(id));
                if self.is_undecided(&mut short, now_us) {
                    recalls.extend(short.recalls());
                    costs.remove(id);
                    return false;
                }
            } else if waiting.iter().all(|cost| most < *cost) {
                // Only then, because a node that does not know the marks applies the denial to its lowest cost.
                denied.due_us = entry.until_us(bucket.window_end());
            }
            let may_fit = short.tokens().min(most).min(cost.saturating_sub(1));
            answer.grants.extend(entry.marks(denied, &bucket, &outlook, may_fit, most));
            true
        });
        // These were served or denied.
        for id in costs.into_keys() {
            if let Some(rounds) = self.rounds.get_mut(id) {
                rounds.remove(&acquire.node);
            }
        }
    }

    /// Begins or continues a round, and keeps only the allowances whose reply is due. Returns whether to wait for them.
    fn is_undecided(&mut self, short: &mut Shortfall<'_>, now_us: u64) -> bool {
        let newest = short.held.last().map_or(0, |(id, _)| *id);
        let begun = |earlier| DenialRound { earlier, asked_us: now_us, newest, holds: BTreeMap::new() };
        let round = self.rounds.entry(short.id.clone()).or_default().entry(short.asker).or_insert_with(|| begun(0));
        // Replies to a request that has left prove nothing for the next. A slow network pauses every time, so this
        // happens only once.
        if round.earlier == 0 && now_us.saturating_sub(round.asked_us) > self.patience_us / PAUSE_DIVISOR {
            *round = begun(1);
        }
        round.asked_us = now_us;
        short.held.retain(|(id, _)| {
            let is_silent = self.unanswered.get(id).is_some_and(|us| now_us.saturating_sub(*us) >= self.patience_us);
            !is_silent && round.holds.get(id).is_none_or(|holds| *holds < HOLDS_NEEDED)
        });
        if short.held.iter().all(|(id, _)| *id > round.newest) {
            (round.earlier, round.newest) = (round.earlier.saturating_add(1), newest);
        }
        short.cost <= short.tokens() && round.earlier < ROUNDS_MAX
    }

    fn count_holds(&mut self, acquires: &[Acquire]) {
        if self.rounds.is_empty() && self.unanswered.is_empty() {
            return;
        }
        for (id, allowance) in acquires.iter().flat_map(holds) {
            self.unanswered.remove(&allowance);
            for round in self.rounds.get_mut(id).into_iter().flat_map(BTreeMap::values_mut) {
                let holds = round.holds.entry(allowance).or_default();
                *holds = holds.saturating_add(1);
            }
        }
    }

    /// Ends the rounds of nodes that no longer ask.
    fn forget_old(&mut self, now_us: u64) {
        let memory_us = self.patience_us.saturating_mul(RECALL_MEMORY);
        self.unanswered.retain(|_, since_us| now_us.saturating_sub(*since_us) < memory_us);
        self.rounds.retain(|_, rounds| {
            rounds.retain(|_, round| now_us.saturating_sub(round.asked_us) < self.patience_us);
            !rounds.is_empty()
        });
    }
}

impl<'a, L: LimitSource> ReviewedEntry<'a, L> {
    /// The bucket, if it is a quota's and its allowances are all that nodes hold of it.
    fn quota(&self, id: &BucketId) -> Option<Cow<'a, Bucket>> {
        let bucket = match self.buckets.buckets.get(id) {
            Some(stored) => stored.tally().map(|_| Cow::Borrowed(&**stored)),
            None => self.buckets.peek(self.limits, self.at, id).map(Cow::Owned),
        };
        bucket.filter(|bucket| bucket.rule().window().is_some() && bucket.shares().is_empty())
    }

    /// Recalls the allowances that their quota no longer covers, because a call has cost more than its node held.
    fn overdrawn_allowances(&self) -> Vec<Recall> {
        let mut recalls = Vec::new();
        for (id, report) in self.acquires.iter().flat_map(|acquire| &acquire.reports) {
            let BucketReport::Quota(QuotaReport::Charge { .. }) = report else { continue };
            let Some(bucket) = self.quota(id).filter(|bucket| bucket.available() == 0) else { continue };
            let live = bucket.allowances().iter().filter(|(_, it)| !it.expired && it.left() > 0);
            recalls.extend(live.map(|(share, it)| Recall { node: it.node, bucket: id.clone(), share }));
        }
        recalls
    }

    /// The grants that complete a denial. At `most` so many tokens can become available in this window.
    fn marks(
        &self,
        denied: &DeniedBucket,
        bucket: &Bucket,
        outlook: &QuotaOutlook,
        may_fit: u64,
        most: u64,
    ) -> Vec<Grant> {
        let mark =
            |allowance, ttl_us, left| Grant { bucket: denied.bucket.clone(), allowance, amount: 0, ttl_us, left };
        let next = outlook.windows.map(|(start, room)| (self.until_us(start), room));
        let (mut marks, mut named) = (Vec::new(), may_fit);
        for (after_us, room) in [(denied.due_us, most)].into_iter().chain(next) {
            if room > named {
                marks.push(mark(FITS_LATER, after_us, room));
                named = room;
            }
        }
        // The last, because a node that does not know the marks takes `left` for the remainder.
        marks.push(mark(MAY_FIT, self.until_us(bucket.window_end()), may_fit));
        marks
    }

    fn until_us(&self, time: Wall) -> u64 {
        time.0.saturating_sub(self.at.wall.0).max(1).saturating_mul(1_000)
    }
}

impl Shortfall<'_> {
    /// The available tokens, and those in `held` that are not known to be spent.
    fn tokens(&self) -> u64 {
        self.held.iter().map(|(_, it)| it.left()).fold(self.available, u64::saturating_add)
    }

    fn recalls(&self) -> impl Iterator<Item = Recall> {
        self.held.iter().map(|(share, it)| Recall { node: it.node, bucket: self.id.clone(), share: *share })
    }
}

/// The allowances of which a request keeps only reserved tokens.
fn holds(acquire: &Acquire) -> impl Iterator<Item = (&BucketId, AllowanceId)> {
    acquire.reports.iter().filter_map(|(id, report)| match *report {
        BucketReport::Held { allowance, .. } => Some((id, allowance)),
        _ => None,
    })
}

#[cfg(test)]
mod tests;
