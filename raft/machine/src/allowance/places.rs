//! Limits on requests in flight. A request takes one *place*, and gives it back when it ends.
//!
//! Places are granted under a node's tenancy, like standing shares, so a node reuses them without a log entry. Each
//! report says how many places the process keeps, and each reply how many the cluster has recorded for it. Both are
//! totals, so the next report makes up for a lost, late or repeated message.
//!
//! This file serves the reports of one log entry. `bucket` has the rules of one bucket, and `rounds` finds out whether
//! all its places are in use.

mod bucket;
mod rounds;

pub use bucket::{PlaceBucket, PlaceHolder};

use super::{Acquire, BucketId, Buckets, Recall, Served, Tenancies, tenancy::Tenant};
use crate::{
    bucket::{AllowanceId, BucketReport, PlaceReport, Terms},
    cap::{PLACE_BUCKETS_MAX, RECALLS_PER_ENTRY_MAX, REPORTS_PER_ACQUIRE_MAX, TERMS_MAX_US, WAITING_MAX},
    member::NodeId,
    plan::{LimitSource, TokenPlan},
    time::{At, Tick},
};
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    ops::Bound::{Excluded, Unbounded},
    sync::Arc,
};

/// The places that nodes hold, of all limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Places {
    /// The buckets by limit and subject. All places of an absent bucket are free. A bucket outlives its limit, so that
    /// the requests in flight still count if the edit is undone.
    pub buckets: OrdMap<BucketId, Arc<PlaceBucket>>,
    /// What is needed to free the places of dead processes.
    pub upkeep: PlaceUpkeep,
}

/// The part of [`Places`] that belongs to no bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceUpkeep {
    /// When a tenancy of each node last ended. An end is forgotten once no holder's grace can reach back to it.
    pub ended: BTreeMap<NodeId, Tick>,
    /// The last bucket swept. The next sweep resumes after it.
    pub swept: Option<BucketId>,
}

/// The reply to a process's report on one bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceGrant {
    /// The bucket.
    pub bucket: BucketId,
    /// All places that the cluster has recorded for the process.
    pub places: u64,
    /// The number of the tenancy with which they end.
    pub tenancy: u32,
    /// While the process holds more than this, it must return freed places instead of reusing them.
    pub reusable: u64,
    /// Every round of recalls that has begun after this request has at least this number.
    pub next_round: u64,
    /// The latest round at whose beginning all places were in use; 0 if there is none.
    pub full_round: u64,
}

/// What one request says about one bucket.
struct Claim<'a> {
    /// The index of the request in its entry.
    index: usize,
    acquire: &'a Acquire,
    tenant: Tenant,
    keeps: u64,
    round: u64,
    /// Waiting client requests that have no place yet.
    unmet: u64,
    grace_us: u64,
    token_plan: Option<TokenPlan>,
}

/// What all buckets of one log entry have in common.
#[derive(Clone, Copy)]
pub(super) struct Occasion {
    pub(super) at: At,
    pub(super) terms: Terms,
    pub(super) members: u32,
}

impl Buckets {
    /// Serves the reports on places in the requests of one log entry.
    pub(super) fn serve_places(
        &mut self,
        limits: &impl LimitSource,
        occasion: Occasion,
        (acquires, tenants): (&[Acquire], &[Tenant]),
        served: &mut Served,
    ) {
        let next_round = self.next_allowance.saturating_add(1);
        for (id, mut claims) in claims(acquires, tenants) {
            let mut bucket = self.peek_places(occasion.at, id);
            let has_new_plan = bucket.follow_tokens(&claims);
            let subject = limits.subject_limit(id, occasion.at.wall, bucket.token_plan());
            let limit = subject.map(|it| it.limit.rule).filter(|rule| rule.is_in_flight()).map(|rule| rule.burst());
            claims.iter().for_each(|claim| bucket.book(claim, occasion.at.tick));
            let has_room = self.places.buckets.len() < PLACE_BUCKETS_MAX || self.places.buckets.contains_key(id);
            if let Some(limit) = limit.filter(|_| has_room) {
                bucket.grant(limit, &mut claims, occasion, next_round);
                let round = bucket.recall(limit, &claims, has_new_plan, occasion, &mut self.next_allowance);
                let recalls = round.into_iter().flat_map(|round| bucket.awaited().map(move |node| (node, round)));
                let room = RECALLS_PER_ENTRY_MAX.saturating_sub(served.recalls.len());
                served.recalls.extend(recalls.take(room).map(|(node, round)| Recall::places(node, id.clone(), round)));
            }
            for claim in &claims {
                if let Some(answer) = served.answers.get_mut(claim.index) {
                    answer.places.push(bucket.reply(id, claim, limit, occasion, next_round));
                }
            }
            self.places.put(limits.shared_id(id), bucket);
        }
    }

    /// A copy of a bucket of places, brought up to `at`. It is empty if no node holds any.
    #[must_use]
    pub fn peek_places(&self, at: At, id: &BucketId) -> PlaceBucket {
        let mut bucket = self.places.buckets.get(id).map(|bucket| PlaceBucket::clone(bucket)).unwrap_or_default();
        bucket.expire(at.tick, &self.tenancies, &self.places.upkeep.ended);
        bucket
    }

    /// Frees the places of dead processes in up to `most` buckets, so that unused buckets disappear.
    pub fn sweep_places(&mut self, at: At, most: usize) {
        let from = self.places.upkeep.swept.take().map_or(Unbounded, Excluded);
        let (mut checked, mut last, mut changed) = (0, None, Vec::new());
        for (id, bucket) in self.places.buckets.range((from, Unbounded)).take(most) {
            (checked, last) = (checked + 1, Some(id));
            if bucket.holders().iter().any(|holder| holder.is_orphaned(&self.tenancies)) {
                changed.push((id.clone(), self.peek_places(at, id)));
            }
        }
        self.places.upkeep.swept = last.filter(|_| checked == most).cloned();
        changed.into_iter().for_each(|(id, bucket)| self.places.put(id, bucket));
        let ended = &mut self.places.upkeep.ended;
        let old = ended.iter().find(|(_, ended)| ended.0.saturating_add(TERMS_MAX_US) <= at.tick.0);
        if let Some(node) = old.map(|(node, _)| *node) {
            ended.remove(&node);
        }
    }
}

impl Places {
    /// Starts the grace of the places that a node holds, because its tenancy ends now.
    pub(super) fn end_tenancy(&mut self, node: NodeId, now: Tick) {
        if !self.buckets.is_empty() {
            self.upkeep.ended.insert(node, now);
        }
    }

    fn put(&mut self, id: BucketId, bucket: PlaceBucket) {
        if bucket.holders().is_empty() {
            self.buckets.remove(&id);
        } else if self.buckets.get(&id).is_none_or(|stored| **stored != bucket) {
            self.buckets.insert(id, Arc::new(bucket));
        }
    }

    /// Whether the places are in a reachable state. `next` is the next allowance id.
    pub(crate) fn check(&self, next: AllowanceId, at: At, tenancies: &Tenancies) -> bool {
        self.buckets.len() <= PLACE_BUCKETS_MAX
            && self.buckets.iter().all(|(id, bucket)| id.is_sound() && bucket.check(next, at.tick, tenancies))
            && self.upkeep.ended.values().all(|ended| *ended <= at.tick)
    }
}

/// The claims of an entry, by bucket. A want or a plan counts only after the same request's [`PlaceReport::Keeps`].
fn claims<'a>(acquires: &'a [Acquire], tenants: &[Tenant]) -> BTreeMap<&'a BucketId, Vec<Claim<'a>>> {
    let mut claims: BTreeMap<&BucketId, Vec<Claim<'_>>> = BTreeMap::new();
    for (index, (acquire, &tenant)) in acquires.iter().zip(tenants).enumerate() {
        for (id, spent) in acquire.reports.iter().take(REPORTS_PER_ACQUIRE_MAX).filter(|(id, _)| id.is_sound()) {
            let own = claims.get_mut(id).and_then(|claims| claims.last_mut()).filter(|claim| claim.index == index);
            match (*spent, own) {
                (BucketReport::Places(PlaceReport::Keeps { places: keeps, round }), None) => {
                    let claim = Claim { index, acquire, tenant, keeps, round, unmet: 0, grace_us: 0, token_plan: None };
                    claims.entry(id).or_default().push(claim);
                }
                (BucketReport::Places(PlaceReport::Wants { places, grace_us }), Some(claim)) => {
                    (claim.unmet, claim.grace_us) = (places.min(WAITING_MAX), grace_us.min(TERMS_MAX_US));
                }
                (BucketReport::Plan(plan), Some(claim)) => claim.token_plan = Some(plan),
                _ => {}
            }
        }
    }
    claims
}
