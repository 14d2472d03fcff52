//! Finds out whether all places of a bucket are in use, so that a request is rejected only if they are.
//!
//! The cluster knows who holds places, but not whether they are idle. When a request finds none free, a *round* of
//! recalls begins. Each holder returns its idle places, and for one lease it also returns every place that is freed.
//!
//! One round proves nothing, because the holders reply at different times. A caller with two places and one request in
//! flight can be counted on node 1, finish there, and be counted again on node 2, whose idle place it has taken. After
//! the first round no holder has an idle place, so a caller that moves needs a grant. If a second round ends without a
//! free place or a grant, all places were in use when it began.
//!
//! INVARIANT: without a fault, a caller with at most as many requests as places is not rejected
//! (`chaos/sim/src/places.rs`).

use super::{Claim, Occasion, PlaceBucket, PlaceHolder};
use crate::{bucket::AllowanceId, cap::SHARES_PAUSE_US, member::NodeId, time::Tick};
use serde::{Deserialize, Serialize};

/// A holder that is silent for a lease divided by this counts as using all its places.
const SILENCE_DIVISOR: u64 = 2;
/// Rounds start over after a pause of a lease divided by this, because holders may have idle places again.
const PAUSE_DIVISOR: u64 = 4;
/// Holders make way for a node with too few places for a lease divided by this.
const FAIRNESS_DIVISOR: u64 = 20;

/// The recalls of one bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RecallRounds {
    /// The number of the latest round. Rounds are numbered like allowances, so a new bucket continues the sequence.
    latest: u64,
    stage: ProofStage,
    /// See [`super::PlaceGrant::full_round`].
    full_round: u64,
    /// When a request last found no free place.
    wanted: Tick,
    /// The places that each process may go on reusing while another has too few, and until when.
    fair_part: Option<(u64, Tick)>,
}

/// How far the proof has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
enum ProofStage {
    /// Holders may have idle places.
    #[default]
    Unproven,
    /// A round is open, at whose end no holder has idle places.
    Clearing,
    /// No holder has idle places.
    Cleared,
    /// A round is open, at whose end the bucket is known to have been full.
    Proving,
}

impl PlaceBucket {
    /// Step 4. Ends the open round if all holders have replied, and begins one if requests are waiting. Returns the round
    /// for which the [awaited](Self::awaited) holders are to be recalled.
    pub(super) fn recall(
        &mut self,
        limit: u64,
        claims: &[Claim<'_>],
        has_new_plan: bool,
        Occasion { at, terms, .. }: Occasion,
        next_id: &mut AllowanceId,
    ) -> Option<u64> {
        let (now, held) = (at.tick, self.held());
        let is_short = held >= limit && claims.iter().any(|claim| claim.unmet > 0);
        // Only the node that saw the token knows of a smaller plan, and the others must stop reusing their places.
        let must_recall = is_short || (has_new_plan && held > limit);
        let fair_part = if is_short { self.fair_part(limit, claims) } else { None };
        let rounds = if must_recall { self.rounds.get_or_insert_default() } else { self.rounds.as_mut()? };
        let is_within = |since: Tick, divisor: u64| now.0.saturating_sub(since.0) < terms.ttl_us / divisor;
        if !is_within(rounds.wanted, PAUSE_DIVISOR) {
            rounds.start_over();
            self.holders.iter_mut().for_each(|holder| holder.recalled = None);
        }
        let is_awaited =
            |it: &PlaceHolder| it.ends.is_none() && it.recalled.is_some_and(|at| is_within(at, SILENCE_DIVISOR));
        if held < limit {
            rounds.start_over();
        } else if !self.holders.iter().any(is_awaited) {
            rounds.end_round();
        }
        if !must_recall {
            return None;
        }
        rounds.wanted = now;
        let until = Tick(now.0.saturating_add(terms.ttl_us / FAIRNESS_DIVISOR));
        rounds.fair_part = fair_part.map(|places| (places, until)).or(rounds.fair_part);
        if rounds.begin_round(next_id) {
            self.holders.iter_mut().for_each(|holder| holder.recalled = holder.recalled.or(Some(now)));
        }
        Some(rounds.latest)
    }

    /// The nodes that have yet to reply to the latest round.
    pub(super) fn awaited(&self) -> impl Iterator<Item = NodeId> {
        self.holders.iter().filter(|holder| holder.recalled.is_some()).map(|holder| holder.node)
    }

    /// The places of each process in an equal division by demand, if a process with waiting requests has fewer or none.
    fn fair_part(&self, limit: u64, claims: &[Claim<'_>]) -> Option<u64> {
        let silent = self.holders.iter().filter(|holder| !claims.iter().any(|claim| holder.is_of(claim)));
        let asked = claims.iter().map(|claim| self.places_of(claim).saturating_add(claim.unmet));
        let mut demands: Vec<u64> = silent.map(|holder| holder.places).chain(asked).filter(|it| *it > 0).collect();
        demands.sort_unstable();
        let (mut left, mut part) = (limit, 0);
        for (demand, sharers) in demands.iter().zip((1..=demands.len() as u64).rev()) {
            part = left / sharers;
            if *demand > part {
                break;
            }
            left -= demand;
        }
        claims.iter().any(|claim| claim.unmet > 0 && self.places_of(claim) < part.max(1)).then_some(part)
    }
}

impl RecallRounds {
    pub(super) const fn latest(&self) -> u64 {
        self.latest
    }

    pub(super) const fn full_round(&self) -> u64 {
        self.full_round
    }

    pub(super) fn fair_part(&self, now: Tick) -> Option<u64> {
        self.fair_part.filter(|(_, until)| now < *until).map(|(places, _)| places)
    }

    /// Whether the bucket has had places for all requests for so long that it may grant some in advance again.
    pub(super) const fn is_long_ago(&self, now: Tick) -> bool {
        now.0.saturating_sub(self.wanted.0) >= SHARES_PAUSE_US
    }

    /// Discards the proof so far, because a place is free or has changed hands.
    pub(super) const fn start_over(&mut self) {
        self.stage = ProofStage::Unproven;
    }

    /// Begins a round unless one is open, and returns whether it did.
    const fn begin_round(&mut self, next_id: &mut AllowanceId) -> bool {
        self.stage = match self.stage {
            ProofStage::Unproven => ProofStage::Clearing,
            ProofStage::Cleared => ProofStage::Proving,
            ProofStage::Clearing | ProofStage::Proving => return false,
        };
        *next_id = next_id.saturating_add(1);
        self.latest = *next_id;
        true
    }

    const fn end_round(&mut self) {
        match self.stage {
            ProofStage::Unproven | ProofStage::Cleared => {}
            ProofStage::Clearing => self.stage = ProofStage::Cleared,
            ProofStage::Proving => (self.stage, self.full_round) = (ProofStage::Cleared, self.latest),
        }
    }
}
