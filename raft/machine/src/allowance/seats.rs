//! Nodes take and return the seats of [divisions](Division), and a subject that needs more than its implicit share gets
//! a bucket. Both happen before an entry's requests are served.
//!
//! INVARIANT: a bucket of a divided rate is created here, with one implicit share for each held seat and without what
//! the vacant seats lack. From then on it counts alone (`chaos/sim/src/crowds.rs`).

use super::{Acquire, BucketId, Buckets, Division, insert_shared, tenancy::Tenant};
use crate::{
    Feature,
    bucket::{AllowanceId, Bucket, BucketReport, CrowdReport, Limit, Share, Shares, TOKEN_FRACTIONS},
    cap::{BUCKETS_MAX, DIVISION_LASTS_MAX_US, DIVISIONS_MAX, REPORTS_PER_ACQUIRE_MAX, WANTS_PER_ACQUIRE_MAX},
    limit::Rule,
    member::NodeId,
    name::Name,
    plan::LimitSource,
    time::{At, Tick},
};
use imbl::ordmap::DiffItem;
use std::sync::Arc;

impl Buckets {
    /// The implicit shares of a node that were created since `earlier`, and are not closed. The cost follows the number
    /// of changed buckets.
    #[must_use]
    pub fn implicit_shares_since(&self, earlier: &Self, node: NodeId) -> Vec<(BucketId, Share)> {
        let is_new = |share: &&Share| {
            share.is_implicit()
                && share.node == node
                && share.id >= earlier.next_allowance
                && !share.is_over(&self.tenancies)
        };
        let shares = earlier.buckets.diff(&self.buckets).filter_map(|difference| match difference {
            DiffItem::Add(id, bucket) | DiffItem::Update { new: (id, bucket), .. } => {
                bucket.shares().iter().find(is_new).map(|share| (id.clone(), *share))
            }
            DiffItem::Remove(..) => None,
        });
        shares.collect()
    }

    /// Removes the divisions that have ended, and those of deleted limits. Renews those whose limit was edited.
    pub fn sweep_divisions(&mut self, limits: &impl LimitSource, now: Tick) {
        let over = self.divisions.iter().filter(|(name, division)| {
            division.is_over(now)
                || !limits.rules().contains_key(*name)
                || limits.is_leftover(name, division.generation)
        });
        for name in over.map(|(name, _)| name.clone()).collect::<Vec<Name>>() {
            self.divisions.remove(&name);
        }
        if !limits.level().has(Feature::WholeRates) {
            return;
        }
        let edited = self.divisions.iter().filter(|(name, division)| {
            limits.rules().get(*name).is_some_and(|limit| limit.generation != division.generation)
        });
        let renewed = edited.filter_map(|(name, it)| Some((name.clone(), Arc::new(it.renewed(limits, name, now)?))));
        self.divisions.extend(renewed.collect::<Vec<_>>());
    }

    /// Vacates the seats of a node whose tenancy has ended. Its process may have spent all of every share.
    pub(super) fn vacate_seats(&mut self, node: NodeId, now: Tick) {
        let held = self.divisions.iter().filter(|(_, division)| division.seat_of(node).is_some());
        for name in held.map(|(name, _)| name.clone()).collect::<Vec<Name>>() {
            if let Some(division) = self.divisions.get_mut(&name) {
                Arc::make_mut(division).vacate(node, u64::MAX, now);
            }
        }
    }

    /// Follows the requests' reports on seats, and creates the buckets of divided rates that they want.
    pub(super) fn serve_divisions(
        &mut self,
        limits: &impl LimitSource,
        (at, members): (At, u32),
        acquires: &[Acquire],
        tenants: &mut [Tenant],
    ) {
        let can_grow = limits.level().has(Feature::WholeRates);
        for (acquire, tenant) in acquires.iter().zip(tenants.iter_mut()).filter(|(_, tenant)| tenant.holds) {
            for (id, report) in crowd_reports(acquire) {
                match report {
                    CrowdReport::Shrunk { seat, one_of } if can_grow => {
                        self.shrink(&id.limit, (acquire.node, seat), one_of)
                    }
                    // An older request may be from before the process returned its seat, or took the one that it has now.
                    _ if !tenant.may_disown => {}
                    CrowdReport::Join { generation, lasts_us } => {
                        let wanted = Division::of(limits, &id.limit, members as usize);
                        if let Some(wanted) = wanted.filter(|wanted| wanted.generation == generation) {
                            self.join((&id.limit, wanted), acquire.node, lasts_us, at.tick, can_grow);
                        }
                    }
                    CrowdReport::Return { seat, missing } => {
                        if self.return_seat(limits, at, (acquire, &id.limit), seat, missing) {
                            tenant.last_named = self.next_allowance.checked_sub(1);
                        }
                    }
                    CrowdReport::Close { .. } | CrowdReport::Named { .. } | CrowdReport::Shrunk { .. } => {}
                }
            }
        }
        if self.divisions.is_empty() {
            return;
        }
        let wants = acquires.iter().take(tenants.len()).flat_map(|it| it.wants.iter().take(WANTS_PER_ACQUIRE_MAX));
        for part in wants.filter(|want| want.is_sound()).flat_map(|want| &want.parts) {
            self.create_divided(limits, at, &part.bucket);
        }
    }

    /// Gives a node a seat, and extends the division to `lasts_us` from now. `wanted` is how the rate would be divided now.
    fn join(&mut self, (name, wanted): (&Name, Division), node: NodeId, lasts_us: u64, now: Tick, can_grow: bool) {
        let members = wanted.seats.len();
        let division = match self.divisions.get(name) {
            Some(division) if division.fits(wanted.generation) => Some(Division::clone(division)),
            Some(earlier) => wanted.succeeding(earlier, now),
            None => (self.divisions.len() < DIVISIONS_MAX).then_some(wanted),
        };
        let Some(mut division) = division else { return };
        division.until = division.until.max(Tick(now.0.saturating_add(lasts_us.min(DIVISION_LASTS_MAX_US))));
        if division.until <= now {
            return;
        }
        if division.seat_of(node).is_none() {
            division.add_seats(members);
            match division.seats.iter_mut().filter(|seat| seat.holder.is_none()).min_by_key(|seat| seat.full_at) {
                Some(seat) => {
                    seat.holder = Some((node, self.next_allowance));
                    self.next_allowance = self.next_allowance.saturating_add(1);
                }
                None => division.is_outgrown = !can_grow && members > division.seats.len(),
            }
        }
        self.divisions.insert(name.clone(), Arc::new(division));
    }

    /// Records the promise of a seat's holder.
    fn shrink(&mut self, name: &Name, holder: (NodeId, AllowanceId), one_of: u64) {
        let Some(division) = self.divisions.get_mut(name).map(Arc::make_mut) else { return };
        for seat in division.seats.iter_mut().filter(|seat| seat.holder == Some(holder)) {
            seat.shrunk_to = seat.shrunk_to.max(u32::try_from(one_of).unwrap_or(0));
        }
    }

    /// Creates the buckets of the subjects that a request names, and vacates its seat. Returns whether it held the seat.
    fn return_seat(
        &mut self,
        limits: &impl LimitSource,
        at: At,
        (acquire, name): (&Acquire, &Name),
        seat: AllowanceId,
        mut floor: u64,
    ) -> bool {
        if self.divisions.get(name).and_then(|it| it.seat_of(acquire.node)).is_none_or(|(held, _)| held != seat) {
            return false;
        }
        for (id, report) in crowd_reports(acquire).filter(|(id, _)| id.limit == *name) {
            if let CrowdReport::Named { missing, .. } = report
                && !self.create_divided(limits, at, id)
            {
                floor = floor.max(missing);
            }
        }
        if let Some(division) = self.divisions.get_mut(name) {
            Arc::make_mut(division).vacate(acquire.node, floor, at.tick);
        }
        true
    }

    /// Creates the bucket that an absent one of a divided rate stands for. Returns whether that rate's bucket exists.
    fn create_divided(&mut self, limits: &impl LimitSource, at: At, id: &BucketId) -> bool {
        // Without room, nothing is granted either.
        let has_room = id.is_sound() && self.buckets.len() < BUCKETS_MAX;
        let Some(bucket) = self.peek_divided(limits, at, id).filter(|_| has_room) else {
            return self.divisions.contains_key(&id.limit) && self.buckets.contains_key(id);
        };
        self.next_allowance = self.next_allowance.saturating_add(bucket.shares().len() as u64);
        self.shares = self.shares.saturating_add(bucket.shares().len());
        insert_shared(&mut self.buckets, limits, id, Arc::new(bucket));
        true
    }

    /// The bucket that a subject of a divided rate would get now. `None` if it has one, or its rate is not divided.
    #[must_use]
    pub fn peek_divided(&self, limits: &impl LimitSource, at: At, id: &BucketId) -> Option<Bucket> {
        let division = self.divisions.get(&id.limit).filter(|_| !self.buckets.contains_key(id))?;
        let subject = limits.subject_limit(id, at.wall, None).filter(|it| matches!(it.limit.rule, Rule::Rate(_)))?;
        let (first, burst) = (self.next_allowance, division.share_burst());
        let holders = division.seats.iter().filter_map(|seat| seat.holder);
        let share = |(place, (node, _)): (usize, (NodeId, AllowanceId))| Share {
            id: first.saturating_add(place as u64),
            node,
            request: 0,
            generation: subject.limit.generation,
            ends: Share::IMPLICIT,
            tenancy: self.tenancies.get(&node).map_or(0, |tenancy| tenancy.number),
            burst,
            level: burst,
            one_of: division.one_of(),
        };
        let shares: Shares = holders.enumerate().map(share).collect();
        let missing = division.missing_in_vacant(at.tick).div_ceil(TOKEN_FRACTIONS);
        // A bucket keeps its level when its burst is lowered, so what it lacks comes out of the difference first.
        let lowered_by = division.rate.burst.saturating_sub(subject.limit.rule.burst());
        if lowered_by > 0 && limits.level().has(Feature::WholeRates) {
            let divided = Limit { rule: Rule::Rate(division.rate), ..subject.limit };
            return Some(Bucket::divided(&divided, at, shares, missing).lowered_to(subject.limit.rule));
        }
        Some(Bucket::divided(&subject.limit, at, shares, missing.saturating_sub(lowered_by)))
    }
}

fn crowd_reports(acquire: &Acquire) -> impl Iterator<Item = (&BucketId, CrowdReport)> {
    acquire.reports.iter().take(REPORTS_PER_ACQUIRE_MAX).filter_map(|(id, spent)| match *spent {
        BucketReport::Crowd(report) => Some((id, report)),
        _ => None,
    })
}
