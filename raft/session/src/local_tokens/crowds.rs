//! The refresher's side of rates with a crowd. A node that sees many new subjects of a rate asks for a seat of its
//! [`Division`], and then serves them from [`ImplicitShares`].
//!
//! The node learns of its seats and of new buckets only from the state that it enforces, never from a reply:
//! - it spends from a seat only while that state has the seat, and no bucket of the subject;
//! - it closes each implicit share that a new bucket lists for it, and repeats the close until it is acknowledged;
//! - it stops spending before it returns a seat, and asks for another only once that state no longer has the first.

use super::{
    AcquireBuilder, LocalTokens, bytes_of,
    implicit::{ImplicitShares, SHARDS, SeatTable, SeatView},
};
use crate::lease::Lease;
use machine::{
    Feature, Name, Registry, State, Tick,
    allowance::{BucketId, Buckets, Division},
    bucket::{AllowanceId, BucketReport, CrowdReport},
    cap::DIVISIONS_MAX,
    member::NodeId,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
};

/// The most closes in one request. No further seat is returned in a request that has this many reports.
const CROWD_REPORTS_MAX: usize = 4_096;
/// How often each table is swept within [`CrowdSettings::window_us`].
const SWEEPS_PER_WINDOW: u64 = 5;
/// A rush is measured over this part of [`CrowdSettings::window_us`].
const RUSHES_PER_WINDOW: u64 = 50;

/// When a rate has a crowd, and what a node spends on it. Only simulations and tests change the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CrowdSettings {
    /// A crowd is this many new subjects on one node within `window_us`.
    pub newcomers: u64,
    /// See `newcomers`.
    pub window_us: u64,
    /// This many within a fiftieth of that time are a crowd too. Each subject that comes before the division gets a
    /// bucket, and then needs a log entry for its first request on every other node.
    pub rush: u64,
    /// A subject is busy, and gets a slot, once it has had more takes than this in each of two periods between sweeps.
    /// A slot needs no lock.
    pub busy_takes: u16,
    /// A division lasts for at most this long after the last crowd, and for at least half as long.
    pub lasts_us: u64,
    /// The most subjects that a node remembers in all its seats. Each takes about 80 bytes. Further ones get buckets.
    pub subjects_max: usize,
    /// The most subjects that are named when a seat is returned. Each gets a bucket.
    pub named_max: usize,
}

impl Default for CrowdSettings {
    fn default() -> Self {
        Self {
            newcomers: 2_000,
            window_us: 10_000_000,
            rush: 200,
            busy_takes: 8,
            lasts_us: 240_000_000,
            subjects_max: 1 << 20,
            named_max: 1_024,
        }
    }
}

/// A node's seats, and what it must report about them.
#[derive(Debug)]
pub(super) struct Crowds {
    pub(super) settings: CrowdSettings,
    /// The pause between two requests for seats.
    retry_us: u64,
    shares: Arc<ImplicitShares>,
    enforced: EnforcedDivisions,
    /// The rates that have had new subjects recently.
    newcomers: BTreeMap<Name, Newcomers>,
    seats: BTreeMap<Name, HeldSeat>,
    /// Each is a [`CrowdReport::Join`].
    joins: BTreeMap<Name, CrowdReport>,
    /// By the id of the implicit share.
    closes: BTreeMap<AllowanceId, ImplicitClose>,
    joins_due_us: u64,
    check_due_us: u64,
    checks: usize,
    is_stopping: bool,
}

/// What matters here of the state that the node enforces.
#[derive(Debug, Default)]
struct EnforcedDivisions {
    registry: Registry,
    buckets: Buckets,
    /// The state's time, and the local time at which it was enforced.
    at: (Tick, u64),
    tenancy: u32,
    /// Whether the tenancy is free or this process's.
    may_join: bool,
}

#[derive(Debug, Default)]
struct Newcomers {
    /// The number since `since_us`, and the lowest cost of their requests.
    count: u64,
    cost: u64,
    since_us: u64,
    /// The number in the latest part of the window, and which part that is.
    rush: (u64, u64),
    /// Until when the rate counts as crowded on this node.
    crowded_us: u64,
}

#[derive(Debug)]
struct HeldSeat {
    table: Arc<SeatTable>,
    phase: SeatPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeatPhase {
    Spending,
    Returning,
    /// The return is acknowledged. The table stays for the buckets that the node has not seen yet.
    Returned,
}

#[derive(Debug)]
struct ImplicitClose {
    bucket: BucketId,
    /// The share's seat, and when the share is full. Without one, it is closed as empty.
    share: Option<(Arc<SeatTable>, u64)>,
}

impl LocalTokens {
    /// Replaces the thresholds of a crowd, for simulations and tests.
    pub const fn set_crowd_settings(&mut self, settings: CrowdSettings) {
        self.crowds.settings = settings;
    }

    /// The shares that workers spend for the light callers of a crowd.
    #[must_use]
    pub const fn implicit_shares(&self) -> &Arc<ImplicitShares> {
        &self.crowds.shares
    }

    /// Counts a new slot that an implicit share could have spared, for a request of this `cost`.
    pub fn count_newcomer(&mut self, limit: &Name, cost: u64, now_us: u64) {
        if self.crowds.count(limit, 1, Some(cost), now_us) {
            self.crowds.plan_join(limit, now_us);
        }
    }

    /// Follows the divisions and the buckets of the state that the node now enforces. Call it before a lease that
    /// requires this state takes effect. `now_us` must have been read after the state was applied.
    pub fn enforce_crowds(&mut self, state: &State, now_us: u64) {
        if !state.registry.has(Feature::Crowds) {
            return;
        }
        let crowds = &mut self.crowds;
        let tenancy = state.buckets.tenancies.get(&self.node).copied().unwrap_or_default();
        let enforced = &mut crowds.enforced;
        let earlier = std::mem::replace(&mut enforced.buckets, state.buckets.clone());
        let is_edited = enforced.registry.revision != state.registry.revision;
        let before = is_edited.then(|| std::mem::replace(&mut enforced.registry, state.registry.clone()));
        enforced.at = (state.at.tick, now_us);
        enforced.may_join = tenancy.process.is_none_or(|process| process == self.incarnation);
        if std::mem::replace(&mut enforced.tenancy, tenancy.number) != tenancy.number {
            crowds.closes.clear();
        }
        if state.buckets.divisions.is_empty() && crowds.seats.is_empty() {
            return;
        }
        let tenant = (tenancy.process == Some(self.incarnation)).then_some(self.node);
        let gone = crowds.follow_seats(tenant, now_us);
        crowds.publish();
        if let Some(before) = before {
            crowds.forget_namesakes(&before, &gone);
        }
        if let Some(node) = tenant.filter(|_| !(gone.is_empty() && crowds.seats.is_empty())) {
            crowds.close_new_shares(node, &earlier, &gone);
        }
        state.buckets.divisions.keys().for_each(|limit| crowds.plan_join(limit, now_us));
        if crowds.next_report_us().is_some() || !crowds.seats.is_empty() && crowds.check_due_us <= now_us {
            self.check_requests.wake();
        }
    }
}

impl Crowds {
    pub(super) fn new(lease: Arc<Lease>, settings: CrowdSettings, retry_us: u64) -> Self {
        Self {
            settings,
            retry_us,
            shares: Arc::new(ImplicitShares::new(lease)),
            enforced: EnforcedDivisions::default(),
            newcomers: BTreeMap::new(),
            seats: BTreeMap::new(),
            joins: BTreeMap::new(),
            closes: BTreeMap::new(),
            joins_due_us: 0,
            check_due_us: 0,
            checks: 0,
            is_stopping: false,
        }
    }

    /// When [`Crowds::check`] has work that cannot wait for the next request.
    pub(super) fn next_check_us(&self) -> Option<u64> {
        (!self.seats.is_empty()).then_some(self.check_due_us)
    }

    /// When [`Crowds::report`] has something to add.
    pub(super) fn next_report_us(&self) -> Option<u64> {
        if !self.closes.is_empty() || self.seats.values().any(|seat| seat.phase == SeatPhase::Returning) {
            return Some(0);
        }
        (!self.joins.is_empty()).then_some(self.joins_due_us)
    }

    /// Sweeps the tables, ends the seats of divisions that have expired, and extends those that still have a crowd.
    pub(super) fn check(&mut self, now_us: u64) {
        if now_us < self.check_due_us {
            return;
        }
        let window_us = self.settings.window_us;
        self.check_due_us = now_us.saturating_add((window_us / SWEEPS_PER_WINDOW / SHARDS as u64).max(1));
        self.checks = self.checks.wrapping_add(1);
        let tables = self.seats.iter().map(|(limit, seat)| (limit.clone(), seat.table.sweep(self.checks, now_us)));
        for (limit, added) in tables.filter(|(_, added)| *added > 0).collect::<Vec<_>>() {
            self.count(&limit, added, None, now_us);
        }
        if self.stop_outdated(now_us) {
            self.publish();
        }
        self.newcomers.retain(|_, it| now_us < it.since_us.saturating_add(window_us.saturating_mul(3)));
        let crowded = self.newcomers.iter().filter(|(_, it)| now_us < it.crowded_us).map(|(limit, _)| limit);
        for limit in crowded.chain(self.joins.keys()).cloned().collect::<Vec<Name>>() {
            self.plan_join(&limit, now_us);
        }
    }

    /// Adds the reports that are due. They come first in a request, so that a return and its names are never cut.
    pub(super) fn report(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        let mut reports: Vec<(BucketId, CrowdReport)> = Vec::new();
        let of_limit = |limit: &Name, subject| BucketId { limit: limit.clone(), subject };
        for (share, close) in self.closes.iter().take(CROWD_REPORTS_MAX) {
            let missing = close.share.as_ref().map_or(u64::MAX, |(table, full_at)| table.missing(*full_at, now_us));
            reports.push((close.bucket.clone(), CrowdReport::Close { share: *share, missing }));
        }
        let closes = reports.len();
        for (limit, HeldSeat { table, phase }) in &self.seats {
            if *phase == SeatPhase::Returning && reports.len() - closes < CROWD_REPORTS_MAX {
                let ((named, floor), seat) = (table.lowest(self.settings.named_max.min(CROWD_REPORTS_MAX)), table.id);
                let missing = |full_at| table.missing(full_at, now_us);
                reports.push((of_limit(limit, Arc::default()), CrowdReport::Return { seat, missing: missing(floor) }));
                reports.extend(named.into_iter().map(|(full_at, subject)| {
                    (of_limit(limit, subject), CrowdReport::Named { seat, missing: missing(full_at) })
                }));
            }
        }
        if !self.joins.is_empty() && self.joins_due_us <= now_us {
            self.joins_due_us = now_us.saturating_add(self.retry_us);
            let joins = self.joins.iter().take(DIVISIONS_MAX);
            reports.extend(joins.map(|(limit, join)| (of_limit(limit, Arc::default()), *join)));
        }
        draft.bytes = reports.iter().map(|(id, _)| bytes_of(id)).fold(draft.bytes, usize::saturating_add);
        draft.reports.extend(reports.into_iter().map(|(id, report)| (id, report.into())));
    }

    /// Records that the cluster has applied these reports.
    pub(super) fn was_reported(&mut self, reports: &[(BucketId, BucketReport)]) {
        for (id, spent) in reports {
            match *spent {
                BucketReport::Crowd(CrowdReport::Close { share, .. }) => drop(self.closes.remove(&share)),
                BucketReport::Crowd(CrowdReport::Return { seat, .. }) => {
                    if let Some(held) = self.seats.get_mut(&id.limit).filter(|held| held.table.id == seat) {
                        held.phase = SeatPhase::Returned;
                    }
                }
                _ => {}
            }
        }
    }

    /// Stops spending from all seats, and asks for no more.
    pub(super) fn stop(&mut self) {
        self.is_stopping = true;
        self.joins.clear();
        if self.stop_outdated(0) {
            self.publish();
        }
    }

    /// Adds new subjects. Returns whether they are the first of a window, or have made a crowd.
    fn count(&mut self, limit: &Name, more: u64, cost: Option<u64>, now_us: u64) -> bool {
        let CrowdSettings { newcomers, window_us, rush, .. } = self.settings;
        let known = self.newcomers.entry(limit.clone()).or_default();
        let is_first = known.count == 0 || now_us.saturating_sub(known.since_us) >= window_us;
        if is_first {
            *known =
                Newcomers { count: 0, cost: u64::MAX, since_us: now_us, rush: (0, 0), crowded_us: known.crowded_us };
        }
        let was_crowded = now_us < known.crowded_us;
        // Subjects in a table have fitted its shares.
        (known.count, known.cost) = (known.count.saturating_add(more), known.cost.min(cost.unwrap_or(1)));
        let part = now_us.saturating_sub(known.since_us) / (window_us / RUSHES_PER_WINDOW).max(1);
        known.rush = (if known.rush.1 == part { known.rush.0.saturating_add(more) } else { more }, part);
        if known.count >= newcomers || known.rush.0 >= rush {
            known.crowded_us = now_us.saturating_add(window_us.saturating_mul(2));
        }
        is_first || (!was_crowded && now_us < known.crowded_us)
    }

    fn plan_join(&mut self, limit: &Name, now_us: u64) {
        match self.join(limit, now_us) {
            Some(join) => self.joins.insert(limit.clone(), join),
            None => self.joins.remove(limit),
        };
    }

    /// A node asks for a seat if it has new subjects, and it or another node has a crowd. Only a crowd extends a division.
    fn join(&self, limit: &Name, now_us: u64) -> Option<CrowdReport> {
        let EnforcedDivisions { registry, buckets, may_join, .. } = &self.enforced;
        let newcomers = self.newcomers.get(limit).filter(|_| *may_join && !self.is_stopping)?;
        let (generation, division) = (registry.limits.get(limit)?.generation, buckets.divisions.get(limit));
        let lasts_us = if now_us < newcomers.crowded_us { self.settings.lasts_us } else { 0 };
        let left_us = division.map_or(0, |division| self.enforced.left_us(division, now_us));
        let is_due = match self.seats.get(limit) {
            Some(seat) => seat.phase == SeatPhase::Spending && left_us < lasts_us / 2,
            None if lasts_us == 0 && left_us == 0 => false,
            None => {
                let has_room = buckets.divisions.len() < DIVISIONS_MAX;
                let members = registry.members.values().filter(|member| !member.is_leaving()).count();
                division.map_or(has_room, |division| division.fits(generation) || division.is_vacant())
                    && Division::of(registry, limit, members)
                        .is_some_and(|it| newcomers.cost <= it.share_burst().into())
            }
        };
        is_due.then_some(CrowdReport::Join { generation, lasts_us })
    }

    /// Adopts the seats that the enforced state has for the `tenant`. Returns those that it no longer has.
    fn follow_seats(&mut self, tenant: Option<NodeId>, now_us: u64) -> BTreeMap<Name, HeldSeat> {
        let EnforcedDivisions { buckets: Buckets { divisions, .. }, at: (tick, _), .. } = &self.enforced;
        let id_of = |limit: &Name| Some(divisions.get(limit)?.seat_of(tenant?)?.0);
        let seats = std::mem::take(&mut self.seats).into_iter();
        let (kept, gone) = seats.partition(|(limit, seat)| id_of(limit) == Some(seat.table.id));
        self.seats = kept;
        for (limit, division) in divisions {
            let Some((id, floor)) = tenant.and_then(|node| division.seat_of(node)) else { continue };
            self.seats.entry(limit.clone()).or_insert_with(|| {
                let missing = division.missing(floor, *tick);
                let table = SeatTable::new(id, (limit, division), missing, self.settings.busy_takes, now_us);
                HeldSeat { table: Arc::new(table), phase: SeatPhase::Spending }
            });
        }
        self.stop_outdated(now_us);
        gone
    }

    /// Marks the seats that must be returned. Returns whether there are new ones: [`Crowds::publish`] must then follow.
    fn stop_outdated(&mut self, now_us: u64) -> bool {
        let (enforced, mut is_changed) = (&self.enforced, false);
        for (name, seat) in self.seats.iter_mut().filter(|(_, seat)| seat.phase == SeatPhase::Spending) {
            let divided = enforced.registry.limits.get(name).zip(enforced.buckets.divisions.get(name));
            let is_valid =
                divided.is_some_and(|(limit, it)| it.fits(limit.generation) && enforced.left_us(it, now_us) > 0);
            if self.is_stopping || !is_valid {
                (seat.phase, is_changed) = (SeatPhase::Returning, true);
                self.joins.remove(name);
            }
        }
        is_changed
    }

    fn publish(&self) {
        let spending = self.seats.values().filter(|seat| seat.phase == SeatPhase::Spending);
        let tables: Vec<Arc<SeatTable>> = spending.map(|seat| Arc::clone(&seat.table)).collect();
        let room = (self.settings.subjects_max / SHARDS / tables.len().max(1)).max(1);
        tables.iter().for_each(|table| table.room.store(room, Ordering::Relaxed));
        let EnforcedDivisions { registry, buckets, .. } = &self.enforced;
        if !tables.is_empty() {
            let (buckets, adjustments) = (buckets.clone(), registry.adjustments.clone());
            self.shares.view.store(Arc::new(SeatView { tables, buckets, adjustments }));
        } else if !self.shares.view.load().tables.is_empty() {
            self.shares.view.store(Arc::default());
        }
    }

    /// A consumer starts without what a deleted one of its name has spent, as its bucket would.
    fn forget_namesakes(&self, before: &Registry, gone: &BTreeMap<Name, HeldSeat>) {
        let registry = &self.enforced.registry;
        let names = registry.namesakes_since(before);
        for (limit, seat) in self.seats.iter().chain(gone).filter(|_| !names.is_empty()) {
            if let Some(part) = &registry.terms_of(limit).consumer_part {
                seat.table.forget(|subject| part.named(subject).is_some_and(|name| names.contains(name)));
            }
        }
    }

    /// Queues the closes of the shares that buckets have listed since `earlier`. Call it after [`Crowds::publish`].
    fn close_new_shares(&mut self, node: NodeId, earlier: &Buckets, gone: &BTreeMap<Name, HeldSeat>) {
        for (bucket, share) in self.enforced.buckets.implicit_shares_since(earlier, node) {
            let mut seats = [&self.seats, gone].into_iter().filter_map(|seats| seats.get(&bucket.limit));
            let table = seats.find(|seat| seat.table.id < share.id).map(|seat| &seat.table);
            let level = table.map(|table| (Arc::clone(table), table.remove(&bucket.subject)));
            self.closes.insert(share.id, ImplicitClose { bucket, share: level });
        }
    }
}

impl EnforcedDivisions {
    /// How long a division lasts by the local clock. No entry may follow that shows its end.
    fn left_us(&self, division: &Division, now_us: u64) -> u64 {
        division.until.0.saturating_sub(self.at.0.0).saturating_sub(now_us.saturating_sub(self.at.1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many new subjects make a crowd, if they come at this interval.
    fn crowd_size(interval_us: u64) -> Option<u64> {
        let (mut crowds, limit) = (Crowds::new(Arc::default(), CrowdSettings::default(), 1), Name::least());
        (1..10_000).find(|number| {
            crowds.count(&limit, 1, Some(1), number * interval_us);
            crowds.newcomers.get(&limit).is_some_and(|it| it.crowded_us > 0)
        })
    }

    #[test]
    fn a_rush_is_a_crowd_sooner_than_a_steady_flow() {
        assert_eq!([500, 2_000, 6_000].map(crowd_size), [Some(200), Some(2_000), None]);
    }
}
