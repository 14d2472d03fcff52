//! The places of one limit and subject: which process holds how many.
//!
//! INVARIANT: a process uses at most the places that are recorded for it, and no grant takes the total above the limit
//! (`chaos/sim/src/places.rs`). Just after a limit is lowered the total may be higher, and then no place is reused.

use super::{Claim, Occasion, PlaceGrant, rounds::RecallRounds};
use crate::{
    allowance::{BucketId, Tenancies},
    bucket::{AllowanceId, Incarnation},
    cap::{LIMIT_TOKENS_MAX, PLACE_HOLDERS_MAX, TERMS_MAX_US},
    member::NodeId,
    plan::TokenPlan,
    time::Tick,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A grant in advance is at most the free places divided by the members and by this, so most places stay free.
const ADVANCE_DIVISOR: u64 = 4;

/// The live state of one limit on requests in flight, for one subject. A bucket without holders is not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceBucket {
    pub(super) holders: Vec<PlaceHolder>,
    token_plan: Option<TokenPlan>,
    /// `None` until a request finds no free place.
    pub(super) rounds: Option<Box<RecallRounds>>,
}

/// The places of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlaceHolder {
    /// The node.
    pub node: NodeId,
    /// The node's process.
    pub incarnation: Incarnation,
    /// The places that it holds, in use or idle; at least 1.
    pub places: u64,
    /// When the places are free. Set once their tenancy has ended.
    pub ends: Option<Tick>,
    /// The number of the tenancy with which they end.
    tenancy: u32,
    /// The latest request that was booked. An older one knows nothing of the places granted since.
    request: u64,
    /// See [`crate::bucket::PlaceReport::Wants`].
    grace_us: u64,
    /// Since when the holder has been silent, if it has yet to reply to the latest recall.
    pub(super) recalled: Option<Tick>,
}

impl PlaceBucket {
    /// The processes that hold places.
    #[must_use]
    pub fn holders(&self) -> &[PlaceHolder] {
        &self.holders
    }

    /// The places that are not free.
    #[must_use]
    pub fn held(&self) -> u64 {
        self.holders.iter().map(|holder| holder.places).fold(0, u64::saturating_add)
    }

    /// The plan in the newest token with which the subject has asked for places.
    #[must_use]
    pub const fn token_plan(&self) -> Option<TokenPlan> {
        self.token_plan
    }

    /// Step 1. Frees the places whose holder has certainly aborted its requests. That takes the holder's grace from the
    /// end of its tenancy, because requests continue for a while without a lease.
    pub(super) fn expire(&mut self, now: Tick, tenancies: &Tenancies, ended: &BTreeMap<NodeId, Tick>) {
        for holder in self.holders.iter_mut().filter(|holder| holder.is_orphaned(tenancies)) {
            let ends = ended.get(&holder.node).map_or(now, |ended| Tick(ended.0.saturating_add(holder.grace_us)));
            holder.ends.get_or_insert(ends);
        }
        self.holders.retain(|holder| holder.ends.is_none_or(|ends| now < ends));
    }

    /// Adopts the plan of the newest token, and returns whether that replaced another.
    pub(super) fn follow_tokens(&mut self, claims: &[Claim<'_>]) -> bool {
        let before = self.token_plan;
        self.token_plan = claims.iter().map(|claim| claim.token_plan).fold(before, TokenPlan::newest);
        self.token_plan.map(|plan| plan.id) != before.map(|plan| plan.id)
    }

    /// Step 2. Takes back the places that a process no longer keeps. If it has a new tenancy, the rest move to that.
    pub(super) fn book(&mut self, claim: &Claim<'_>, now: Tick) {
        let latest_round = self.rounds.as_ref().map_or(0, |rounds| rounds.latest());
        let is_news = |holder: &&mut PlaceHolder| holder.is_of(claim) && holder.request < claim.acquire.request;
        let Some(holder) = self.holders.iter_mut().find(is_news) else { return };
        (holder.places, holder.request) = (holder.places.min(claim.keeps), claim.acquire.request);
        holder.recalled = holder.recalled.filter(|_| claim.round < latest_round).map(|_| now);
        if claim.tenant.holds {
            (holder.tenancy, holder.ends) = (claim.tenant.number, None);
        }
        self.holders.retain(|holder| holder.places > 0);
    }

    /// Step 3. Divides the free places among waiting requests, first to the process that holds the fewest. `turn` is any
    /// number that advances over time, and decides a tie.
    pub(super) fn grant(&mut self, limit: u64, claims: &mut [Claim<'_>], occasion: Occasion, turn: u64) {
        let mut open: Vec<&mut Claim<'_>> = claims.iter_mut().filter(|claim| self.may_grant(claim)).collect();
        let first = usize::try_from(turn % open.len().max(1) as u64).unwrap_or(0);
        open.rotate_left(first);
        let (before, askers) = (self.held(), open.len() as u64);
        while let Some(claim) = open.iter_mut().filter(|it| it.unmet > 0).min_by_key(|it| self.places_of(it)) {
            // Large portions first and single places last, so the steps grow with the logarithm of the limit.
            let free = limit.saturating_sub(self.held());
            let places = (free / askers.saturating_mul(2)).max(1).min(claim.unmet).min(free);
            if !self.add(claim, places) {
                break;
            }
            claim.unmet -= places;
        }
        if self.held() == before {
            return;
        }
        if let Some(rounds) = &mut self.rounds {
            rounds.start_over();
        }
        if self.rounds.as_ref().is_none_or(|rounds| rounds.is_long_ago(occasion.at.tick)) {
            self.rounds = None;
            // Doubling lets a growing demand reach its size in a few entries.
            let part = u64::from(occasion.members.max(1)) * ADVANCE_DIVISOR;
            for claim in open {
                self.add(claim, self.places_of(claim).min(limit.saturating_sub(self.held()) / part));
            }
        }
    }

    /// The reply to a claim. `limit` is `None` if the limit does not exist, or is of another kind now.
    pub(super) fn reply(
        &self,
        id: &BucketId,
        claim: &Claim<'_>,
        limit: Option<u64>,
        occasion: Occasion,
        next_round: u64,
    ) -> PlaceGrant {
        let holder = self.holders.iter().find(|holder| holder.is_of(claim));
        let rounds = self.rounds.as_deref();
        let fair_part = rounds.and_then(|rounds| rounds.fair_part(occasion.at.tick));
        PlaceGrant {
            bucket: id.clone(),
            places: holder.map_or(0, |holder| holder.places),
            tenancy: holder.map_or(claim.tenant.number, |holder| holder.tenancy),
            reusable: if limit.is_some_and(|limit| self.held() <= limit) { fair_part.unwrap_or(u64::MAX) } else { 0 },
            next_round,
            // A node that has not seen the deletion must not go on asking.
            full_round: if limit.is_some() { rounds.map_or(0, RecallRounds::full_round) } else { u64::MAX },
        }
    }

    /// Whether a claim wants places, and is the latest request of the process that holds its node's tenancy.
    fn may_grant(&self, claim: &Claim<'_>) -> bool {
        let is_outdated = |holder: &PlaceHolder| holder.is_of(claim) && holder.request > claim.acquire.request;
        claim.unmet > 0 && claim.tenant.may_disown && !self.holders.iter().any(is_outdated)
    }

    pub(super) fn places_of(&self, claim: &Claim<'_>) -> u64 {
        self.holders.iter().find(|holder| holder.is_of(claim)).map_or(0, |holder| holder.places)
    }

    /// Records more places for a process. Returns `false` if there are none, or the bucket has too many holders.
    fn add(&mut self, claim: &Claim<'_>, places: u64) -> bool {
        if places == 0 {
            return false;
        }
        if let Some(holder) = self.holders.iter_mut().find(|holder| holder.is_of(claim)) {
            holder.places = holder.places.saturating_add(places);
            return true;
        }
        if self.holders.len() >= PLACE_HOLDERS_MAX {
            return false;
        }
        self.holders.reserve_exact(1);
        self.holders.push(PlaceHolder {
            node: claim.acquire.node,
            incarnation: claim.acquire.incarnation,
            places,
            ends: None,
            tenancy: claim.tenant.number,
            request: claim.acquire.request,
            grace_us: claim.grace_us,
            recalled: None,
        });
        true
    }

    /// Whether the bucket is in a reachable state. `next` is the next allowance id.
    pub(super) fn check(&self, next: AllowanceId, now: Tick, tenancies: &Tenancies) -> bool {
        let each = |(place, holder): (usize, &PlaceHolder)| {
            let is_twin = |other: &PlaceHolder| (other.node, other.incarnation) == (holder.node, holder.incarnation);
            let ends_in_time =
                |ends: Tick| holder.is_orphaned(tenancies) && ends.0 <= now.0.saturating_add(TERMS_MAX_US);
            holder.places > 0
                && holder.grace_us <= TERMS_MAX_US
                && holder.ends.is_none_or(ends_in_time)
                && !self.holders.iter().skip(place + 1).any(is_twin)
        };
        (1..=PLACE_HOLDERS_MAX).contains(&self.holders.len())
            && self.held() <= LIMIT_TOKENS_MAX
            && self.holders.iter().enumerate().all(each)
            && self.rounds.as_ref().is_none_or(|rounds| rounds.latest() <= next)
    }
}

impl PlaceHolder {
    /// Whether the tenancy of its places has ended.
    pub(super) fn is_orphaned(&self, tenancies: &Tenancies) -> bool {
        tenancies.get(&self.node).is_none_or(|tenancy| tenancy.number != self.tenancy)
    }

    pub(super) const fn is_of(&self, claim: &Claim<'_>) -> bool {
        self.node == claim.acquire.node && self.incarnation == claim.acquire.incarnation
    }
}
