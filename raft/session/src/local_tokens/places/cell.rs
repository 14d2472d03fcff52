//! The places of one bucket on a node, and the requests that wait to learn whether they get one. Workers and the
//! refresher share them under one lock, which is held for a few additions.

use super::PlaceCover;
use crate::local_tokens::{RefreshSettings, Slot, quotas::CheckRequests};
use machine::{allowance::PlaceGrant, bucket::PlaceReport};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

/// A request is rejected after so many rounds of recalls, even if places have changed hands in each of them.
const ROUNDS_MAX: u64 = 64;
/// The node asks again after the time that its oldest request has waited, divided by this.
const ASK_AGAIN_DIVISOR: u64 = 8;
/// It waits at most a lease divided by this, which is well below the pause after which the cluster's rounds start over.
const ASK_AGAIN_MAX_DIVISOR: u64 = 20;

/// One request's place. Dropping it frees the place.
#[derive(Debug)]
pub struct TakenPlace {
    cell: Arc<PlaceCell>,
    epoch: u64,
    in_use: u64,
}

/// A request's position among those that wait for a place. Dropping it leaves the queue, or frees the place.
#[derive(Debug)]
pub struct PlaceTicket {
    cell: Arc<PlaceCell>,
    number: u64,
}

/// A node's places of one bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlaceCounts {
    /// In use or idle.
    pub held: u64,
    /// Taken by requests.
    pub used: u64,
    /// Requests that wait for one.
    pub waiting: u64,
}

#[derive(Debug)]
pub(in crate::local_tokens) struct PlaceCell {
    number: u64,
    cover: Arc<PlaceCover>,
    checks: Arc<CheckRequests>,
    state: Mutex<CellState>,
}

/// INVARIANT: requests wait only while no place is idle.
#[derive(Debug, Default)]
struct CellState {
    held: u64,
    /// More than `held` only while requests are being aborted.
    used: u64,
    /// See [`PlaceGrant::reusable`].
    reusable: u64,
    /// The tenancy with which the places end.
    tenancy: u32,
    /// Oldest first.
    waiters: VecDeque<PlaceWaiter>,
    next_waiter: u64,
    /// The waiters that have yet to learn their result: the epoch of a place, or `None` for a rejection.
    results: BTreeMap<u64, Option<u64>>,
    /// The latest round of recalls, and how many have reached this node.
    round: u64,
    rounds: u64,
    /// Until when no place may be idle.
    recalled_until_us: Option<u64>,
    /// Whether a report is due.
    has_news: bool,
    /// A place was returned for another node, so the next report must not ask for it again.
    has_made_way: bool,
    sent: Option<SentReport>,
    sent_us: u64,
    /// The most places in use since idle ones were last returned, and when that is next due.
    peak: u64,
    trims_us: Option<u64>,
}

#[derive(Debug)]
struct PlaceWaiter {
    number: u64,
    began_us: u64,
    /// The value of [`CellState::rounds`] at its arrival.
    rounds: u64,
    /// The first round that has certainly begun after its arrival.
    first_round: Option<u64>,
    waker: Option<Waker>,
}

/// A report that awaits its reply.
#[derive(Clone, Copy, Debug)]
struct SentReport {
    keeps: u64,
    /// The waiters below this number had arrived when it was written.
    next_waiter: u64,
    /// The subject's amount has changed since.
    is_outdated: bool,
}

impl Slot {
    /// Takes an idle place, if the node holds one and has a lease. `limit` is the caller's number of places.
    ///
    /// Read `now_us` as for [`crate::local_tokens::admit`].
    #[inline]
    #[must_use]
    pub fn take_place(&self, limit: u64, now_us: u64) -> Option<TakenPlace> {
        // Check the lease first. One that follows the end of a tenancy takes effect only after the idle places are gone.
        let cell = self.places.get().filter(|cell| cell.cover.lease.is_valid(now_us))?;
        let mut state = cell.lock();
        if state.used >= state.held.min(limit) {
            return None;
        }
        state.used += 1;
        state.peak = state.peak.max(state.used);
        Some(TakenPlace { cell: Arc::clone(cell), epoch: cell.cover.epoch(), in_use: state.used })
    }

    /// Joins the requests that wait for a place. `None` rejects the request: this node alone has `limit` others running
    /// or waiting. Call [`crate::local_tokens::LocalTokens::open_places`] first.
    #[must_use]
    pub fn wait_for_place(&self, limit: u64, now_us: u64) -> Option<PlaceTicket> {
        let cell = self.places.get()?;
        let number = cell.change(|state| {
            if state.used.saturating_add(state.waiters.len() as u64) >= limit {
                return None;
            }
            let (number, rounds) = (state.next_waiter, state.rounds);
            state.next_waiter = number.saturating_add(1);
            state.waiters.push_back(PlaceWaiter { number, began_us: now_us, rounds, first_round: None, waker: None });
            state.has_news |= state.wanted() > 0;
            Some(number)
        })?;
        Some(PlaceTicket { cell: Arc::clone(cell), number })
    }

    /// The node's places of this bucket; `None` if it has never asked for any.
    #[must_use]
    pub fn places(&self) -> Option<PlaceCounts> {
        let state = self.places.get()?.lock();
        Some(PlaceCounts { held: state.held, used: state.used, waiting: state.waiters.len() as u64 })
    }
}

impl TakenPlace {
    /// See [`PlaceCover::first_epoch`].
    #[must_use]
    pub const fn epoch(&self) -> u64 {
        self.epoch
    }

    /// The places in use on this node when the request learned of this one, which is among them.
    #[must_use]
    pub const fn in_use(&self) -> u64 {
        self.in_use
    }

    /// Whether a request that has waited may be admitted with this place.
    #[must_use]
    pub fn is_valid(&self, now_us: u64) -> bool {
        self.cell.cover.lease.is_valid(now_us) && self.epoch >= self.cell.cover.first_epoch(now_us)
    }
}

impl Drop for TakenPlace {
    #[inline]
    fn drop(&mut self) {
        self.cell.change(CellState::free);
    }
}

impl PlaceTicket {
    /// The request's place, or `None` if all are in use. Check [`TakenPlace::is_valid`] before admitting it. The result is
    /// given only once.
    pub fn poll(&self, waker: &Waker) -> Poll<Option<TakenPlace>> {
        let mut state = self.cell.lock();
        if let Some(result) = state.results.remove(&self.number) {
            return Poll::Ready(result.map(|epoch| TakenPlace {
                cell: Arc::clone(&self.cell),
                epoch,
                in_use: state.used,
            }));
        }
        if let Some(waiter) = state.position(self.number).and_then(|position| state.waiters.get_mut(position)) {
            waiter.waker = Some(waker.clone());
        }
        Poll::Pending
    }
}

impl Drop for PlaceTicket {
    fn drop(&mut self) {
        self.cell.change(|state| {
            if let Some(Some(_)) = state.results.remove(&self.number) {
                state.free();
            } else if let Some(position) = state.position(self.number) {
                state.waiters.remove(position);
            }
        });
    }
}

impl PlaceCell {
    pub(super) fn new(number: u64, cover: Arc<PlaceCover>, checks: Arc<CheckRequests>) -> Self {
        Self { number, cover, checks, state: Mutex::default() }
    }

    /// Ends an old recall. After each `idle_us`, returns the places beyond twice the peak of that time.
    pub(super) fn check(&self, now_us: u64, idle_us: u64) {
        let mut state = self.lock();
        state.recalled_until_us.take_if(|until_us| *until_us <= now_us);
        if state.trims_us.take_if(|due_us| *due_us <= now_us).is_some() {
            let needed = state.peak.saturating_mul(2);
            state.keep_at_most(needed);
            state.peak = state.used;
        }
        // All buckets are checked at the same instants, so that their places are returned in batches.
        state.trims_us.get_or_insert(now_us.saturating_add(idle_us / 2).next_multiple_of(idle_us.max(1)));
    }

    /// The places that the node keeps and those that it wants, if a report is due.
    pub(super) fn report(&self, now_us: u64, pace: RefreshSettings) -> Option<(PlaceReport, Option<PlaceReport>)> {
        let mut state = self.lock();
        state.reports_us(pace).filter(|due_us| *due_us <= now_us)?;
        let places = if std::mem::take(&mut state.has_made_way) { 0 } else { state.wanted() };
        state.sent = Some(SentReport { keeps: state.held, next_waiter: state.next_waiter, is_outdated: false });
        (state.has_news, state.sent_us) = (false, now_us);
        let wants = (places > 0).then_some(PlaceReport::Wants { places, grace_us: self.cover.grace_us() });
        Some((PlaceReport::Keeps { places: state.held, round: state.round }, wants))
    }

    /// Takes the reply to the last report. It `is_current` unless its tenancy has ended. Returns whether the node's
    /// places are beyond doubt.
    pub(super) fn accept(&self, grant: &PlaceGrant, is_current: bool) -> bool {
        self.change(|state| {
            let Some(sent) = state.sent.take() else { return false };
            let is_usable = is_current && !sent.is_outdated;
            let recorded = if is_usable { grant.places } else { grant.places.min(sent.keeps) };
            state.held = recorded.saturating_sub(sent.keeps.saturating_sub(state.held));
            state.has_news |= !is_usable && grant.places > 0;
            if grant.places < sent.keeps && state.used > 0 {
                self.cover.lapse();
            }
            state.tenancy = grant.tenancy;
            if is_usable {
                state.reusable = grant.reusable;
                state.hand_out(&self.cover);
                state.reject(grant, sent.next_waiter);
            }
            is_current || state.held == 0
        })
    }

    /// Returns the idle places, and until `until_us` every place that is freed while no request waits here.
    pub(super) fn recall(&self, round: u64, until_us: u64) {
        self.change(|state| {
            if round > state.round {
                (state.round, state.rounds) = (round, state.rounds.saturating_add(1));
                (state.recalled_until_us, state.has_news) = (Some(until_us), true);
            }
        });
    }

    /// Retires the places of the tenancies below `number`. Returns whether any of them is in use.
    pub(super) fn end_tenancy(&self, number: u32) -> bool {
        self.change(|state| {
            state.tenancy < number && {
                state.retire();
                state.held > 0
            }
        })
    }

    /// Returns the idle places, and reuses none until the cluster has replied to a later report.
    pub(in crate::local_tokens) fn retire(&self) {
        self.change(CellState::retire);
    }

    /// Returns the idle places of a node that stops.
    pub(in crate::local_tokens) fn close(&self) {
        self.lock().keep_at_most(0);
    }

    /// Reports again, because the last report may have been lost, or its reply.
    pub(in crate::local_tokens) fn abandon(&self) {
        self.change(|state| state.has_news |= state.sent.take().is_some());
    }

    /// When the cell next needs a check; `None` if it holds nothing and has nothing to report.
    pub(in crate::local_tokens) fn next_check_us(&self, pace: RefreshSettings) -> Option<u64> {
        let state = self.lock();
        let is_in_use = state.held > 0 || state.used > 0;
        let upkeep_us = is_in_use.then(|| state.trims_us.unwrap_or(0));
        [state.reports_us(pace), upkeep_us, state.recalled_until_us].into_iter().flatten().min()
    }

    /// Makes a change, restores the invariants, and wakes the refresher if a report has become due.
    #[inline]
    fn change<T>(&self, change: impl FnOnce(&mut CellState) -> T) -> T {
        let mut state = self.lock();
        let had_news = state.has_news;
        let result = change(&mut state);
        if !state.waiters.is_empty() {
            state.hand_out(&self.cover);
        }
        if state.recalled_until_us.is_some() {
            state.keep_at_most(0);
        }
        if state.has_news && !had_news {
            drop(state);
            self.checks.add(self.number);
        }
        result
    }

    /// Takes the lock even if it is poisoned: the counts are consistent after every step.
    #[inline]
    fn lock(&self) -> MutexGuard<'_, CellState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl CellState {
    #[inline]
    fn free(&mut self) {
        self.used = self.used.saturating_sub(1);
        if self.held > self.reusable.max(self.used) {
            (self.held, self.has_news, self.has_made_way) = (self.held - 1, true, !self.waiters.is_empty());
        }
    }

    /// Returns idle places, until the node holds `places` or none is idle.
    fn keep_at_most(&mut self, places: u64) {
        if self.held > places.max(self.used) {
            (self.held, self.has_news) = (places.max(self.used), true);
        }
    }

    fn retire(&mut self) {
        self.keep_at_most(0);
        (self.reusable, self.has_news) = (0, self.has_news || self.held > 0);
        self.sent.iter_mut().for_each(|sent| sent.is_outdated = true);
        self.waiters.iter_mut().for_each(|waiter| waiter.first_round = None);
    }

    /// Gives idle places to the oldest waiters.
    fn hand_out(&mut self, cover: &PlaceCover) {
        while self.used < self.held && self.decide_oldest(Some(cover.epoch())) {
            self.used += 1;
            self.peak = self.peak.max(self.used);
        }
    }

    /// Rejects the waiters after whose arrival all places were in use. Those below `asked` were known to the report.
    fn reject(&mut self, grant: &PlaceGrant, asked: u64) {
        for waiter in self.waiters.iter_mut().take_while(|waiter| waiter.number < asked) {
            waiter.first_round.get_or_insert(grant.next_round);
        }
        let rounds = self.rounds;
        let is_due = |waiter: &PlaceWaiter| {
            let is_proven = waiter.first_round.is_some_and(|first| first <= grant.full_round);
            is_proven || rounds.saturating_sub(waiter.rounds) >= ROUNDS_MAX
        };
        while self.waiters.front().is_some_and(is_due) {
            self.decide_oldest(None);
        }
    }

    /// Gives the oldest waiter its result. Returns `false` if there is none.
    fn decide_oldest(&mut self, result: Option<u64>) -> bool {
        let Some(waiter) = self.waiters.pop_front() else { return false };
        self.results.insert(waiter.number, result);
        waiter.waker.into_iter().for_each(Waker::wake);
        true
    }

    fn wanted(&self) -> u64 {
        match self.waiters.len() as u64 {
            0 => 0,
            waiting => self.used.saturating_add(waiting).saturating_sub(self.held),
        }
    }

    /// When the next report is due, if one is.
    fn reports_us(&self, pace: RefreshSettings) -> Option<u64> {
        if self.has_news {
            return Some(0);
        }
        let waited_us = self.sent_us.saturating_sub(self.waiters.front()?.began_us);
        let pause_us = (waited_us / ASK_AGAIN_DIVISOR).min(pace.patience_us / ASK_AGAIN_MAX_DIVISOR);
        Some(self.sent_us.saturating_add(pause_us))
    }

    fn position(&self, number: u64) -> Option<usize> {
        self.waiters.binary_search_by_key(&number, |waiter| waiter.number).ok()
    }
}
