//! The division of a rate that has a crowd. While it lasts, an absent bucket does not mean that no node holds tokens.
//! It means that each node with a *seat* holds a standing share of that subject, which the node alone counts.
//!
//! There is one seat for each member. Each has `1 / (seats + 1)` of the rate and of the burst. The last part stays with
//! the cluster, so that a request that finds its node's share dry needs no reply from another node.
//!
//! A division outlasts an edit that does not lower the burst. For a new member, the holders of all seats *shrink* their
//! shares, and the part that this frees becomes a further seat. Neither interrupts the spending.
//!
//! This file has the record and its arithmetic. `seats` changes it, and creates the buckets of its subjects.

use crate::{
    bucket::{AllowanceId, TOKEN_FRACTIONS},
    cap::{DIVISION_FILL_MAX_US, DIVISION_LASTS_MAX_US, MEMBERS_MAX},
    limit::{Rate, Rule},
    member::NodeId,
    name::Name,
    plan::LimitSource,
    time::Tick,
};
use serde::{Deserialize, Serialize};

/// How a rate is divided among the nodes for all subjects without a bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Division {
    /// The generation of the limit that it fits. Nodes return their seats when they enforce another.
    pub generation: u64,
    /// The slowest rate and the smallest burst of the limit and its plans. A change of plan therefore concerns no seat.
    pub rate: Rate,
    /// When nodes return their seats, unless one of them reports a crowd again.
    pub until: Tick,
    /// Whether a member has found no seat below [`crate::Feature::WholeRates`]. The others then return theirs.
    pub is_outgrown: bool,
    /// The seats.
    pub seats: Vec<DivisionSeat>,
}

/// One node's part of every subject without a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DivisionSeat {
    /// The node whose tenancy has it, and an id from the sequence of allowance ids. `None` if it is vacant.
    pub holder: Option<(NodeId, AllowanceId)>,
    /// The *floor*: when the share is full for every subject that its holder does not remember.
    pub full_at: Tick,
    /// The holder's [promise](crate::bucket::CrowdReport::Shrunk), or 0. Serialized separately, so that a division
    /// without one keeps its original encoding.
    #[serde(skip)]
    pub shrunk_to: u32,
}

impl Division {
    /// A division of a limit among `members` with full, vacant seats. `None` unless the limit is a rate whose shares
    /// hold a token and fill within [`DIVISION_FILL_MAX_US`]. Plans from tokens need buckets, which remember them.
    #[must_use]
    pub fn of(limits: &impl LimitSource, name: &Name, members: usize) -> Option<Self> {
        let limit = limits.rules().get(name).filter(|_| limits.allows_reserves(name))?;
        let Rule::Rate(mut rate) = limit.rule else { return None };
        let plans = limits.plans(name);
        for rule in plans.into_iter().flat_map(|plans| plans.rules.values()) {
            let (Rule::Rate(of_plan), Some(_)) = (*rule, &plans?.plan_attribute) else { return None };
            let slower = if rate.is_faster_than(&of_plan) { of_plan } else { rate };
            rate = Rate { burst: rate.burst.min(of_plan.burst), ..slower };
        }
        let seats = vec![DivisionSeat::default(); members.clamp(1, MEMBERS_MAX)];
        let division = Self { generation: limit.generation, rate, until: Tick(0), is_outgrown: false, seats };
        division.is_divisible().then_some(division)
    }

    /// A share has the rate and the burst divided by this.
    #[must_use]
    pub fn one_of(&self) -> u32 {
        u32::try_from(self.seats.len()).unwrap_or(u32::MAX).saturating_add(1)
    }

    /// The capacity of a share, in tokens.
    #[must_use]
    pub fn share_burst(&self) -> u32 {
        u32::try_from(self.rate.burst / u64::from(self.one_of())).unwrap_or(u32::MAX)
    }

    /// Whether nodes may keep and take seats under this generation of the limit.
    #[must_use]
    pub const fn fits(&self, generation: u64) -> bool {
        self.generation == generation && !self.is_outgrown
    }

    /// Whether no seat is held.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        self.seats.iter().all(|seat| seat.holder.is_none())
    }

    /// The id and the floor of a node's seat.
    #[must_use]
    pub fn seat_of(&self, node: NodeId) -> Option<(AllowanceId, Tick)> {
        self.seats.iter().find_map(|seat| Some((seat.holder.filter(|(holder, _)| *holder == node)?.1, seat.full_at)))
    }

    /// What a share with the floor `full_at` lacks at `now`, in [fractions of a token](TOKEN_FRACTIONS), rounded up.
    #[must_use]
    pub fn missing(&self, full_at: Tick, now: Tick) -> u64 {
        let refill = u128::from(full_at.0.saturating_sub(now.0)) * u128::from(self.rate.tokens);
        let missing = refill.saturating_mul(TOKEN_FRACTIONS.into()).div_ceil(self.share_period_us());
        u64::try_from(missing).unwrap_or(u64::MAX).min(self.share_fractions())
    }

    /// The floor of a share that lacks `missing` fractions at `now`, or all of them if it has fewer.
    pub(super) fn floor(&self, missing: u64, now: Tick) -> Tick {
        let refill = u128::from(missing.min(self.share_fractions())).saturating_mul(self.share_period_us());
        let refill_us = refill.div_ceil(u128::from(self.rate.tokens.max(1)) * u128::from(TOKEN_FRACTIONS));
        Tick(now.0.saturating_add(u64::try_from(refill_us).unwrap_or(u64::MAX)))
    }

    /// What the vacant seats lack together, in fractions.
    pub(super) fn missing_in_vacant(&self, now: Tick) -> u64 {
        let vacant = self.seats.iter().filter(|seat| seat.holder.is_none());
        vacant.map(|seat| self.missing(seat.full_at, now)).fold(0, u64::saturating_add)
    }

    /// Vacates a node's seat, whose shares lack up to `missing` fractions.
    pub(super) fn vacate(&mut self, node: NodeId, missing: u64, now: Tick) {
        let full_at = self.floor(missing, now);
        for seat in self.seats.iter_mut().filter(|seat| seat.holder.is_some_and(|(holder, _)| holder == node)) {
            *seat = DivisionSeat { full_at, ..DivisionSeat::default() };
        }
    }

    /// Takes the place of `earlier`, and spreads what its seats lack over the new ones. `None` while one of them is
    /// held, or if they lack more than the new shares hold.
    pub(super) fn succeeding(mut self, earlier: &Self, now: Tick) -> Option<Self> {
        let missing = earlier.missing_in_vacant(now).div_ceil(self.seats.len().max(1) as u64);
        let full_at = self.floor(missing, now);
        self.seats.fill(DivisionSeat { full_at, ..DivisionSeat::default() });
        self.until = earlier.until;
        (earlier.is_vacant() && missing <= self.share_fractions()).then_some(self)
    }

    /// The same seats under the limit's present rules. `None` if the burst was lowered, or cannot be divided any more.
    pub(super) fn renewed(&self, limits: &impl LimitSource, name: &Name, now: Tick) -> Option<Self> {
        let new = Self::of(limits, name, self.seats.len()).filter(|new| new.rate.burst >= self.rate.burst)?;
        let carried =
            |seat: &DivisionSeat| DivisionSeat { full_at: new.floor(self.missing(seat.full_at, now), now), ..*seat };
        Some(Self {
            generation: new.generation,
            rate: new.rate,
            seats: self.seats.iter().map(carried).collect(),
            ..*self
        })
    }

    /// Adds seats for up to `members`, as far as the holders of all seats have shrunk their shares.
    pub(super) fn add_seats(&mut self, members: usize) {
        let promised = self.seats.iter().map(|seat| seat.shrunk_to).min().unwrap_or(0);
        let count = members.min(promised.saturating_sub(1) as usize);
        if count <= self.seats.len() {
            return;
        }
        let mut larger = self.clone();
        larger.seats.resize(count, DivisionSeat::default());
        let one_of = larger.one_of();
        for seat in &mut larger.seats {
            // A holder promises only after its floor has passed.
            seat.full_at = Tick(0);
            seat.shrunk_to = if seat.shrunk_to > one_of { seat.shrunk_to } else { 0 };
        }
        if larger.is_divisible() {
            *self = larger;
        }
    }

    /// Attaches the promises that were read with the division's record. `None` unless there is one for each seat.
    pub(crate) fn with_promises(mut self, promises: &[u32]) -> Option<Self> {
        self.seats.iter_mut().zip(promises).for_each(|(seat, one_of)| seat.shrunk_to = *one_of);
        (self.seats.len() == promises.len()).then_some(self)
    }

    /// Whether the division has ended, and an absent bucket is full again.
    pub(super) fn is_over(&self, now: Tick) -> bool {
        self.until <= now && self.seats.iter().all(|seat| seat.holder.is_none() && seat.full_at <= now)
    }

    /// Whether the division is in a reachable state. `next` is the next allowance id.
    pub(crate) fn check(&self, next: AllowanceId, now: Tick) -> bool {
        let holders = || self.seats.iter().filter_map(|seat| seat.holder);
        Rule::Rate(self.rate).check().is_ok()
            && (1..=MEMBERS_MAX).contains(&self.seats.len())
            && self.is_divisible()
            && self.until.0 <= now.0.saturating_add(DIVISION_LASTS_MAX_US)
            && self.seats.iter().all(|seat| seat.full_at <= self.floor(u64::MAX, now))
            && self.seats.iter().all(|seat| seat.holder.is_some() || seat.shrunk_to == 0)
            && holders().all(|(node, id)| id < next && holders().filter(|(other, _)| *other == node).count() == 1)
    }

    fn is_divisible(&self) -> bool {
        self.share_burst() > 0 && self.floor(u64::MAX, Tick(0)).0 <= DIVISION_FILL_MAX_US
    }

    fn share_fractions(&self) -> u64 {
        u64::from(self.share_burst()) * TOKEN_FRACTIONS
    }

    /// The time in which a share refills by the rate's `tokens`.
    fn share_period_us(&self) -> u128 {
        u128::from(self.rate.period_us.max(1)) * u128::from(self.one_of())
    }
}
