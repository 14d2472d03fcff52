//! The workers' view of a node's seats. A seat gives the node a standing share of every subject of a rate that has no
//! bucket (see [`machine::allowance::Division`]). For each subject, the node remembers only when its share is full again, and forgets the
//! subject then. All shares of a seat have one size, but each refills at its part of its subject's own rate.
//!
//! INVARIANT: a worker reads the clock, the lease and the [`SeatView`] while it holds the subject's lock. The refresher
//! publishes a view before it takes that lock to read a share. So nothing is spent from a share after its level was
//! read (`closing_under_concurrent_spending_conserves_tokens`), and a paused worker never spends at an outdated time.

mod level;

pub(super) use level::{SeatTerms, ShareLevel};

use crate::lease::Lease;
use arc_swap::{ArcSwap, Guard};
use level::units;
use machine::{
    Name, Registry,
    allowance::{BucketId, Buckets},
    bucket::{AllowanceId, TOKEN_FRACTIONS},
};
use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
};

/// The parts of a table, each with its own lock. A sweep blocks one of them at a time.
pub(super) const SHARDS: usize = 16;

/// What a share lacks, in fractions of a token, and its subject.
type LowShare = (u64, Arc<[u8]>);

/// The implicit shares of a node, shared with its workers.
#[derive(Debug)]
pub struct ImplicitShares {
    lease: Arc<Lease>,
    pub(super) view: ArcSwap<SeatView>,
}

/// The seats that may be spent, and the subjects that they exclude in the state that the node enforces.
#[derive(Debug, Default)]
pub(super) struct SeatView {
    pub(super) seats: Vec<(Arc<SeatTable>, SeatTerms)>,
    pub(super) buckets: Buckets,
    /// For plans and overrides. An override may be smaller than a share.
    pub(super) registry: Arc<Registry>,
}

/// The shares of one seat. Times are in the units of a [`ShareLevel`].
#[derive(Debug)]
pub(super) struct SeatTable {
    pub(super) id: AllowanceId,
    limit: Name,
    /// See [`super::CrowdSettings::busy_takes`].
    busy_takes: u16,
    /// The share of a subject that is not in the table.
    floor: ShareLevel,
    /// The most subjects in one shard.
    pub(super) room: AtomicUsize,
    shards: [Mutex<SeatShard>; SHARDS],
}

#[derive(Debug, Default)]
struct SeatShard {
    /// Clients choose the subjects, so the hash is keyed. No result depends on the order.
    shares: HashMap<Arc<[u8]>, UsedShare>,
    /// The subjects added since the last sweep.
    added: u64,
    /// The time of the latest take.
    taken_at: u64,
    /// A time at which all its shares are full.
    full_at: u64,
    /// How often subjects were forgotten before their share was full.
    removals: u64,
}

#[derive(Clone, Copy, Debug)]
struct UsedShare {
    level: ShareLevel,
    /// The takes since the last sweep, and between the two sweeps before.
    takes: u16,
    earlier_takes: u16,
}

/// Tokens that a worker has taken from an implicit share. They are spent unless it puts them back.
#[derive(Debug)]
pub struct ImplicitTokens {
    view: Guard<Arc<SeatView>>,
    place: usize,
    subject: Arc<[u8]>,
    /// The time that they take to refill, and that of one token.
    worth: u64,
    token: u64,
    removals: u64,
    /// The local time of admission.
    pub at_us: u64,
    /// The tokens that the share lacks now, rounded up.
    pub used: u64,
    /// The seat's id, for checkers.
    pub seat: AllowanceId,
}

impl ImplicitShares {
    pub(super) fn new(lease: Arc<Lease>) -> Self {
        Self { lease, view: ArcSwap::default() }
    }

    /// Whether the node may spend from a seat of this limit.
    #[must_use]
    pub fn has_seat(&self, limit: &Name) -> bool {
        self.view.load().find(limit).is_some()
    }

    /// Takes `cost` tokens of a subject. `None` without a seat or a lease, if the subject has a bucket or an adjustment,
    /// if it is busy, if its share has too few tokens, or if the table is full. `clock` reads CLOCK_BOOTTIME.
    #[must_use]
    pub fn take(&self, limit: &Name, subject: &[u8], cost: u64, clock: impl FnOnce() -> u64) -> Option<ImplicitTokens> {
        let first = self.view.load();
        let (place, table) = first.find(limit)?;
        let id = BucketId { limit: limit.clone(), subject: subject.into() };
        let mut shard = table.shard(subject)?;
        let at_us = clock();
        // The lease first: one that follows the end of a tenancy takes effect only once the seat is gone.
        let view = self.lease.is_valid(at_us).then(|| self.view.load())?;
        let (_, terms) = view.seats.iter().find(|(held, _)| Arc::ptr_eq(held, table))?;
        if view.buckets.buckets.contains_key(&id) || view.registry.adjustments.get(limit, subject).is_some() {
            return None;
        }
        let has_room = shard.shares.len() < table.room.load(Ordering::Relaxed);
        let known = shard.shares.get_mut(subject);
        let before = known.as_deref().map_or(table.floor, |share| share.level);
        let token = terms.token(&view.registry, &id);
        let (level, used) = before.at_pace(token, at_us).take(cost, terms.capacity(), at_us)?;
        match known {
            Some(share) if share.takes.min(share.earlier_takes) > table.busy_takes => return None,
            Some(share) => (share.level, share.takes) = (level, share.takes.saturating_add(1)),
            None if has_room => {
                shard.shares.insert(Arc::clone(&id.subject), UsedShare { level, takes: 1, earlier_takes: 0 });
                shard.added += 1;
            }
            None => return None,
        }
        shard.taken_at = units(at_us);
        shard.full_at = shard.full_at.max(level.full_at());
        let removals = shard.removals;
        drop(shard);
        let (worth, seat) = (cost.saturating_mul(token), table.id);
        Some(ImplicitTokens { view: first, place, subject: id.subject, worth, token, removals, at_us, used, seat })
    }

    /// The tokens that a subject's share lacks, rounded up; `None` without a seat.
    #[must_use]
    pub fn used(&self, limit: &Name, subject: &[u8], now_us: u64) -> Option<u64> {
        let view = self.view.load();
        let (_, table) = view.find(limit)?;
        let level = table.shard(subject)?.shares.get(subject).map_or(table.floor, |share| share.level);
        Some(level.missing(now_us).div_ceil(TOKEN_FRACTIONS))
    }

    /// The number of subjects that the node remembers.
    #[cfg(test)]
    fn remembered(&self) -> usize {
        self.view.load().seats.iter().flat_map(|(table, _)| &table.shards).map(|shard| lock(shard).shares.len()).sum()
    }
}

impl ImplicitTokens {
    /// Puts the tokens back, because another limit had none for the request. Without them, the share might have been full
    /// until the latest take, so the refill of that time is not returned.
    pub fn put_back(self) {
        let shard = self.view.seats.get(self.place).and_then(|(table, _)| table.shard(&self.subject));
        if let Some(mut shard) = shard.filter(|shard| shard.removals == self.removals) {
            let returned = self.worth.saturating_sub(shard.taken_at.saturating_sub(units(self.at_us)));
            if let Some(share) = shard.shares.get_mut(&self.subject) {
                share.level.put_back(returned, self.token);
            }
        }
    }
}

impl SeatView {
    fn find(&self, limit: &Name) -> Option<(usize, &Arc<SeatTable>)> {
        self.seats.iter().map(|(table, _)| table).enumerate().find(|(_, table)| table.limit == *limit)
    }
}

impl SeatTable {
    pub(super) fn new(id: AllowanceId, limit: Name, floor: ShareLevel, busy_takes: u16) -> Self {
        Self { id, limit, busy_takes, floor, room: AtomicUsize::new(0), shards: Default::default() }
    }

    /// A local time at which every share is full, unless more is taken.
    pub(super) fn full_us(&self) -> u64 {
        let latest = self.shards.iter().map(|shard| lock(shard).full_at).fold(self.floor.full_at(), u64::max);
        latest.div_ceil(units(1))
    }

    /// Forgets a subject that has a bucket in the published view, and returns its share.
    pub(super) fn remove(&self, subject: &[u8]) -> Option<ShareLevel> {
        let mut shard = self.shard(subject)?;
        shard.removals += 1;
        Some(shard.shares.remove(subject).map_or(self.floor, |share| share.level))
    }

    /// Forgets the selected subjects, whatever they have spent.
    pub(super) fn forget(&self, is_meant: impl Fn(&[u8]) -> bool) {
        for mut shard in self.shards.iter().map(lock) {
            shard.removals += 1;
            shard.shares.retain(|subject, _| !is_meant(subject));
        }
    }

    /// Forgets the subjects of one shard whose share is full. Returns how many were added since its last sweep. A subject
    /// that has called since then stays, or a few regular callers would count as a crowd of new ones.
    pub(super) fn sweep(&self, turn: usize, now_us: u64) -> u64 {
        let Some(mut shard) = self.shards.get(turn % SHARDS).map(lock) else { return 0 };
        shard.shares.retain(|_, share| {
            share.earlier_takes = std::mem::take(&mut share.takes);
            share.earlier_takes > 0 || share.level.full_at() > units(now_us)
        });
        let needed = shard.shares.len().saturating_mul(2);
        shard.shares.shrink_to(needed);
        std::mem::take(&mut shard.added)
    }

    /// For a seat that is no longer published: the `most` subjects whose shares lack the most, and what all others lack.
    pub(super) fn lowest(&self, most: usize, now_us: u64) -> (Vec<LowShare>, u64) {
        let mut all = Vec::new();
        for shard in self.shards.iter().map(lock) {
            all.extend(shard.shares.iter().map(|(subject, it)| (it.level.missing(now_us), Arc::clone(subject))));
        }
        let next = (all.len() > most).then(|| all.select_nth_unstable_by(most, |one, other| other.cmp(one)).1.0);
        let floor = self.floor.missing(now_us).max(next.unwrap_or(0));
        all.truncate(most);
        // A name costs a bucket, so it must save at least a token.
        let (named, unnamed): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|(missing, _)| *missing > floor.saturating_add(TOKEN_FRACTIONS));
        (named, unnamed.iter().map(|(missing, _)| *missing).fold(floor, u64::max))
    }

    /// Locks a subject's shard. The choice is not keyed, so that a simulation repeats. A full shard is only slower.
    fn shard(&self, subject: &[u8]) -> Option<MutexGuard<'_, SeatShard>> {
        let sum = subject.iter().fold(0_usize, |sum, byte| sum.wrapping_mul(31).wrapping_add((*byte).into()) % 65_521);
        self.shards.get(sum % SHARDS).map(lock)
    }
}

fn lock(shard: &Mutex<SeatShard>) -> MutexGuard<'_, SeatShard> {
    shard.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        Tick,
        allowance::{Division, DivisionSeat},
        limit::Rate,
    };

    const SECOND_US: u64 = 1_000_000;

    /// One seat, whose shares hold `tokens` and gain one in a little more than 2 s.
    fn seated(tokens: u64, room: usize) -> (ImplicitShares, Arc<SeatTable>, Name) {
        let (name, rate) = (Name::new("l").unwrap(), Rate { tokens: 1, period_us: SECOND_US, burst: 2 * tokens });
        let seats = vec![DivisionSeat::default()];
        let division = Division { generation: 1, rate, until: Tick(0), is_outgrown: false, seats };
        let table = Arc::new(SeatTable::new(7, name.clone(), ShareLevel::of_floor(&division, 0, 0), 2));
        let terms = SeatTerms::new(&Registry::default(), &name, &division, division.one_of());
        table.room.store(room, Ordering::Relaxed);
        let shares = ImplicitShares::new(Arc::new(Lease::until(100 * SECOND_US)));
        shares.view.store(Arc::new(SeatView { seats: vec![(Arc::clone(&table), terms)], ..SeatView::default() }));
        (shares, table, name)
    }

    #[test]
    fn a_share_refills_slower_than_its_part_and_needs_a_lease() {
        let (shares, _, name) = seated(3, 9);
        let take = |cost, now_us| shares.take(&name, b"anna", cost, || now_us).map(|tokens| tokens.used);
        assert_eq!([take(4, 0), take(2, 0), take(2, 0), take(1, 0)], [None, Some(2), None, Some(3)]);
        assert_eq!([take(1, 2_020_000), take(1, 2_021_000)], [None, Some(3)]);
        assert_eq!([take(1, 100 * SECOND_US - 1), take(1, 100 * SECOND_US)], [Some(1), None]);
    }

    #[test]
    fn tokens_that_concurrent_requests_put_back_are_not_lost() {
        let (shares, _, name) = seated(3, 9);
        let take = || shares.take(&name, b"anna", 1, || 0).unwrap();
        [take(), take(), take()].into_iter().for_each(ImplicitTokens::put_back);
        assert_eq!(shares.used(&name, b"anna", 0), Some(0));
    }

    #[test]
    fn tokens_that_were_refilled_or_reported_are_not_put_back() {
        let (shares, table, name) = seated(3, 9);
        let take = |now_us| shares.take(&name, b"anna", 1, || now_us).unwrap();
        let (early, _) = (take(0), take(9 * SECOND_US));
        early.put_back();
        assert_eq!(shares.used(&name, b"anna", 9 * SECOND_US), Some(1));

        let reported = take(9 * SECOND_US);
        table.remove(b"anna");
        take(9 * SECOND_US);
        reported.put_back();
        assert_eq!(shares.used(&name, b"anna", 9 * SECOND_US), Some(1));
    }

    #[test]
    fn the_table_is_bounded_and_forgets_full_shares() {
        let (shares, table, name) = seated(3, 4);
        let served = (0..1_000).filter(|it| shares.take(&name, it.to_string().as_bytes(), 1, || 0).is_some()).count();
        assert_eq!([served, shares.remembered()], [4 * SHARDS; 2]);
        let sweep = |now_us| (0..SHARDS).map(|turn| table.sweep(turn, now_us)).sum::<u64>();
        assert_eq!((sweep(2 * SECOND_US), shares.remembered()), (64, 64));
        assert_eq!((sweep(3 * SECOND_US), shares.remembered()), (0, 0));
        assert!(table.shards.iter().all(|shard| lock(shard).shares.capacity() == 0));
    }

    #[test]
    fn a_regular_caller_is_new_once_and_only_a_lasting_flow_is_busy() {
        let (shares, table, name) = seated(9, 9);
        let period = |number: u64, requests| {
            let now_us = number * 20 * SECOND_US;
            let served = (0..requests).filter(|_| shares.take(&name, b"anna", 1, || now_us).is_some()).count();
            (served, (0..SHARDS).map(|turn| table.sweep(turn, now_us + 19 * SECOND_US)).sum::<u64>())
        };
        assert_eq!([period(0, 8), period(1, 1), period(2, 8), period(3, 8)], [(8, 1), (1, 0), (8, 0), (3, 0)]);
    }

    #[test]
    fn the_floor_covers_every_subject_that_is_not_named() {
        let (shares, table, name) = seated(9, 9);
        for (subject, cost) in [(b"a", 9), (b"b", 4), (b"c", 3), (b"d", 1)] {
            shares.take(&name, subject, cost, || 0).unwrap();
        }
        let lowest = |most| {
            let (named, floor) = table.lowest(most, 0);
            (named.len(), floor / TOKEN_FRACTIONS)
        };
        assert_eq!([0, 1, 2, 3, 9].map(lowest), [(0, 9), (1, 4), (1, 4), (3, 1), (3, 1)]);
    }

    #[test]
    fn closing_under_concurrent_spending_conserves_tokens() {
        for _ in 0..20 {
            let (shares, table, name) = seated(1_000_000, 9);
            std::thread::scope(|scope| {
                let worker = scope.spawn(|| std::iter::from_fn(|| shares.take(&name, b"anna", 1, || 0)).count());
                while shares.remembered() == 0 {
                    std::thread::yield_now();
                }
                shares.view.store(Arc::default());
                let missing = table.remove(b"anna").unwrap().missing(0);
                assert_eq!(worker.join().unwrap() as u64 * TOKEN_FRACTIONS, missing);
            });
        }
    }
}
