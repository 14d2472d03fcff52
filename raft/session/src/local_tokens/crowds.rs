//! The refresher's side of rates with a crowd. A node that sees many new subjects of a rate asks for a seat of its
//! [`Division`], and then serves them from [`ImplicitShares`].
//!
//! The node learns of its seats and of new buckets only from the state that it enforces, never from a reply:
//! - it spends from a seat only while that state has the seat, and no bucket of the subject;
//! - it closes each implicit share that a new bucket lists for it, and repeats the close until it is acknowledged;
//! - it stops spending before it returns a seat, and asks for another only once that state no longer has the first.
//!
//! A returned seat leaves one floor for all subjects, which charges each for what others have used. So a node that keeps
//! running first *drains* the seat: it spends nothing, and waits until all shares are full.

use super::{
    AcquireBuilder, LocalTokens, bytes_of,
    implicit::{ImplicitShares, SHARDS, SeatTable, SeatTerms, SeatView, ShareLevel},
};
use crate::lease::Lease;
use machine::{
    At, Name, Registry, State,
    allowance::{BucketId, Buckets, Division},
    bucket::{AllowanceId, BucketReport, CrowdReport},
    cap::{DIVISION_FILL_MAX_US, DIVISIONS_MAX},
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
    /// The most subjects that a node remembers in all its seats. Each takes about 100 bytes. Further ones get buckets.
    pub subjects_max: usize,
    /// The most subjects that are named when a seat is returned. Each gets a bucket.
    pub named_max: usize,
    /// The longest time for which a seat drains. Its shares are full well before the default.
    pub drain_max_us: u64,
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
            drain_max_us: 2 * DIVISION_FILL_MAX_US,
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
    /// Each is a [`CrowdReport::Join`] or a [`CrowdReport::Shrunk`].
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
    registry: Arc<Registry>,
    /// Those that are not leaving.
    members: usize,
    buckets: Buckets,
    /// The state's time, and the local time at which it was enforced.
    at: (At, u64),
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
    /// The divisor of its shares. It never falls, and exceeds the division's while a member lacks a seat.
    one_of: u32,
    /// When all shares that were taken under a smaller divisor are full, once that is known.
    shrunk_us: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SeatPhase {
    Spending,
    /// It is spent again if the division is extended or renewed before this time.
    Draining {
        until_us: u64,
    },
    Returning,
    /// The return is acknowledged. The table stays for the buckets that the node has not seen yet.
    Returned,
}

#[derive(Debug)]
struct ImplicitClose {
    bucket: BucketId,
    /// Without a level, the share is closed as empty.
    level: Option<ShareLevel>,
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
        let crowds = &mut self.crowds;
        let tenancy = state.buckets.tenancies.get(&self.node).copied().unwrap_or_default();
        let enforced = &mut crowds.enforced;
        let earlier = std::mem::replace(&mut enforced.buckets, state.buckets.clone());
        let is_edited = enforced.registry.revision != state.registry.revision;
        let before = is_edited.then(|| std::mem::replace(&mut enforced.registry, state.registry.clone().into()));
        if is_edited {
            enforced.members = state.registry.members.values().filter(|member| !member.is_leaving()).count();
        }
        enforced.at = (state.at, now_us);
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
        crowds.read_tables(now_us);
        if let Some(before) = before {
            crowds.forget_namesakes(&before, &gone);
        }
        if let Some(node) = tenant.filter(|_| !(gone.is_empty() && crowds.seats.is_empty())) {
            crowds.close_new_shares(node, &earlier, &gone, now_us);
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
        if self.follow_divisions(now_us) {
            self.publish();
        }
        self.read_tables(now_us);
        self.newcomers.retain(|_, it| now_us < it.since_us.saturating_add(window_us.saturating_mul(3)));
        let crowded = self.newcomers.iter().filter(|(_, it)| now_us < it.crowded_us).map(|(limit, _)| limit);
        for limit in crowded.chain(self.joins.keys()).chain(self.seats.keys()).cloned().collect::<Vec<Name>>() {
            self.plan_join(&limit, now_us);
        }
    }

    /// Adds the reports that are due. They come first in a request, so that a return and its names are never cut.
    pub(super) fn report(&mut self, now_us: u64, draft: &mut AcquireBuilder) {
        let mut reports: Vec<(BucketId, CrowdReport)> = Vec::new();
        let of_limit = |limit: &Name, subject| BucketId { limit: limit.clone(), subject };
        for (share, close) in self.closes.iter().take(CROWD_REPORTS_MAX) {
            let missing = close.level.map_or(u64::MAX, |level| level.missing(now_us));
            reports.push((close.bucket.clone(), CrowdReport::Close { share: *share, missing }));
        }
        let closes = reports.len();
        for (limit, HeldSeat { table, phase, .. }) in &self.seats {
            if *phase == SeatPhase::Returning && reports.len() - closes < CROWD_REPORTS_MAX {
                let seat = table.id;
                let (named, missing) = table.lowest(self.settings.named_max.min(CROWD_REPORTS_MAX), now_us);
                reports.push((of_limit(limit, Arc::default()), CrowdReport::Return { seat, missing }));
                let name = |(missing, subject)| (of_limit(limit, subject), CrowdReport::Named { seat, missing });
                reports.extend(named.into_iter().map(name));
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
        if self.follow_divisions(0) {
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
        match self.promise(limit, now_us).or_else(|| self.join(limit, now_us)) {
            Some(join) => self.joins.insert(limit.clone(), join),
            None => self.joins.remove(limit),
        };
    }

    /// Tells the cluster that a seat's shares leave room for further seats, until the state shows it.
    fn promise(&self, limit: &Name, now_us: u64) -> Option<CrowdReport> {
        let held = self.seats.get(limit).filter(|it| it.is_kept() && it.shrunk_us.is_some_and(|us| us <= now_us))?;
        let division = self.enforced.buckets.divisions.get(limit)?;
        let seat = division.seats.iter().find(|seat| seat.holder.is_some_and(|(_, id)| id == held.table.id))?;
        let is_news = held.one_of > division.one_of().max(seat.shrunk_to);
        is_news.then_some(CrowdReport::Shrunk { seat: held.table.id, one_of: held.one_of.into() })
    }

    /// A node asks for a seat if it has new subjects, and it or another node has a crowd. Only a crowd extends a division.
    fn join(&self, limit: &Name, now_us: u64) -> Option<CrowdReport> {
        let EnforcedDivisions { registry, members, buckets, may_join, .. } = &self.enforced;
        let newcomers = self.newcomers.get(limit).filter(|_| *may_join && !self.is_stopping)?;
        let (generation, division) = (registry.limits.get(limit)?.generation, buckets.divisions.get(limit));
        let lasts_us = if now_us < newcomers.crowded_us { self.settings.lasts_us } else { 0 };
        let left_us = division.map_or(0, |division| self.enforced.left_us(division, now_us));
        let is_due = match self.seats.get(limit) {
            Some(seat) => seat.is_kept() && division.is_some_and(|it| it.fits(generation)) && left_us < lasts_us / 2,
            None if lasts_us == 0 && left_us == 0 => false,
            None => {
                let has_room = buckets.divisions.len() < DIVISIONS_MAX;
                division.map_or(has_room, |division| division.fits(generation) || division.is_vacant())
                    && Division::of(&**registry, limit, *members)
                        .is_some_and(|it| newcomers.cost <= it.share_burst().into())
            }
        };
        is_due.then_some(CrowdReport::Join { generation, lasts_us })
    }

    /// Adopts the seats that the enforced state has for the `tenant`. Returns those that it no longer has.
    fn follow_seats(&mut self, tenant: Option<NodeId>, now_us: u64) -> BTreeMap<Name, HeldSeat> {
        let EnforcedDivisions { buckets: Buckets { divisions, .. }, at: (at, _), .. } = &self.enforced;
        let id_of = |limit: &Name| Some(divisions.get(limit)?.seat_of(tenant?)?.0);
        let seats = std::mem::take(&mut self.seats).into_iter();
        let (kept, gone) = seats.partition(|(limit, seat)| id_of(limit) == Some(seat.table.id));
        self.seats = kept;
        for (limit, division) in divisions {
            let Some((id, floor)) = tenant.and_then(|node| division.seat_of(node)) else { continue };
            self.seats.entry(limit.clone()).or_insert_with(|| {
                let floor = ShareLevel::of_floor(division, division.missing(floor, at.tick), now_us);
                let table = Arc::new(SeatTable::new(id, limit.clone(), floor, self.settings.busy_takes));
                HeldSeat { table, phase: SeatPhase::Spending, one_of: division.one_of(), shrunk_us: None }
            });
        }
        self.follow_divisions(now_us);
        gone
    }

    /// Decides which seats are spent, and the size of their shares. After a change, [`Crowds::publish`] must follow.
    fn follow_divisions(&mut self, now_us: u64) -> bool {
        let (enforced, mut is_changed) = (&self.enforced, false);
        for (name, seat) in self.seats.iter_mut().filter(|(_, seat)| seat.is_kept()) {
            let generation = enforced.registry.limits.get(name).map(|limit| limit.generation);
            let valid = enforced.buckets.divisions.get(name).filter(|division| {
                generation.is_some_and(|it| division.fits(it)) && enforced.left_us(division, now_us) > 0
            });
            let phase = match seat.phase {
                _ if self.is_stopping => SeatPhase::Returning,
                _ if valid.is_some() => SeatPhase::Spending,
                SeatPhase::Spending => {
                    SeatPhase::Draining { until_us: now_us.saturating_add(self.settings.drain_max_us) }
                }
                phase => phase,
            };
            is_changed |= std::mem::replace(&mut seat.phase, phase) != phase;
            if let Some(one_of) = valid.and_then(|it| enforced.wanted_one_of(name, it)).filter(|it| *it > seat.one_of) {
                (seat.one_of, seat.shrunk_us, is_changed) = (one_of, None, true);
            }
        }
        is_changed
    }

    /// Notes when shrunk seats fit, and begins the return of drained ones. Call it after [`Crowds::publish`], when no
    /// worker can take from a table under its earlier terms.
    fn read_tables(&mut self, now_us: u64) {
        for seat in self.seats.values_mut() {
            seat.shrunk_us.get_or_insert_with(|| seat.table.full_us());
            if matches!(seat.phase, SeatPhase::Draining { until_us } if until_us.min(seat.table.full_us()) <= now_us) {
                seat.phase = SeatPhase::Returning;
            }
        }
    }

    fn publish(&self) {
        let EnforcedDivisions { registry, buckets, .. } = &self.enforced;
        let spending = self.seats.iter().filter(|(_, seat)| seat.phase == SeatPhase::Spending);
        let with_terms = |(limit, seat): (&Name, &HeldSeat)| {
            let terms = SeatTerms::new(registry, limit, buckets.divisions.get(limit)?, seat.one_of);
            Some((Arc::clone(&seat.table), terms))
        };
        let seats: Vec<_> = spending.filter_map(with_terms).collect();
        let room = (self.settings.subjects_max / SHARDS / seats.len().max(1)).max(1);
        seats.iter().for_each(|(table, _)| table.room.store(room, Ordering::Relaxed));
        if !seats.is_empty() {
            self.shares.view.store(Arc::new(SeatView {
                seats,
                buckets: buckets.clone(),
                registry: Arc::clone(registry),
            }));
        } else if !self.shares.view.load().seats.is_empty() {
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
    fn close_new_shares(&mut self, node: NodeId, earlier: &Buckets, gone: &BTreeMap<Name, HeldSeat>, now_us: u64) {
        let EnforcedDivisions { registry, buckets, at: (at, _), .. } = &self.enforced;
        for (bucket, share) in buckets.implicit_shares_since(earlier, node) {
            let mut seats = [&self.seats, gone].into_iter().filter_map(|seats| seats.get(&bucket.limit));
            let level = seats.find(|seat| seat.table.id < share.id).and_then(|seat| {
                let level = seat.table.remove(&bucket.subject)?;
                Some(level.at_own_pace(registry, &bucket, seat.one_of, at.wall, now_us))
            });
            self.closes.insert(share.id, ImplicitClose { bucket, level });
        }
    }
}

impl HeldSeat {
    /// Whether its return has not begun.
    const fn is_kept(&self) -> bool {
        matches!(self.phase, SeatPhase::Spending | SeatPhase::Draining { .. })
    }
}

impl EnforcedDivisions {
    /// The divisor that would give every member a seat. `None` if all have one, or such shares would be too small.
    fn wanted_one_of(&self, limit: &Name, division: &Division) -> Option<u32> {
        let lacks_seats = self.members > division.seats.len();
        lacks_seats.then(|| Division::of(&*self.registry, limit, self.members))?.map(|wanted| wanted.one_of())
    }

    /// How long a division lasts by the local clock. No entry may follow that shows its end.
    fn left_us(&self, division: &Division, now_us: u64) -> u64 {
        division.until.0.saturating_sub(self.at.0.tick.0).saturating_sub(now_us.saturating_sub(self.at.1))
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
