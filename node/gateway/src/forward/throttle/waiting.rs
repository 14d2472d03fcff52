//! Who is next, and who makes way, when an upstream has as many requests as it may: a pure function of who is there.
//!
//! A few requests wait, for a moment: without them a place that becomes free would stay so, and the most important request
//! could not be told from the first. Higher priorities go first. Within one, the caller with the fewest requests at the
//! upstream is next, and the one with the most makes way, so that no caller gets more than its part by asking more often.

use resources::document::Priority;
use std::{cmp::Reverse, collections::HashMap};

/// The least that may wait, whatever the limit is.
const ROOM_MIN: usize = 8;
/// The most: each is looked at for every request that comes.
const ROOM_MAX: usize = 64;

/// The requests that an upstream has, and those that wait for it.
#[derive(Debug, Default)]
pub(super) struct WaitingRoom {
    in_flight: usize,
    callers: HashMap<u64, CallerLoad>,
    waiting: Vec<QueuedRequest>,
    next_ticket: u64,
}

/// What one caller has.
#[derive(Clone, Copy, Debug, Default)]
struct CallerLoad {
    in_flight: usize,
    waiting: usize,
}

#[derive(Clone, Copy, Debug)]
struct QueuedRequest {
    ticket: u64,
    priority: Priority,
    caller: u64,
}

/// What becomes of a request that comes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EnqueueResult {
    /// It goes on.
    Now,
    /// It waits; another one makes way, if there was no room.
    Waits { ticket: u64, instead_of: Option<u64> },
    /// There are enough that are as important.
    Refused,
}

impl WaitingRoom {
    pub(super) const fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Whether a request that comes now cannot go on at once: who waits goes first, also where a place is free.
    pub(super) const fn is_full(&self, limit: usize) -> bool {
        self.in_flight >= limit || !self.waiting.is_empty()
    }

    /// Whether a request that comes now is refused.
    pub(super) fn is_closed(&self, limit: usize, priority: Priority, caller: u64) -> bool {
        self.is_full(limit) && self.waiting.len() >= room(limit) && self.makes_way(priority, caller).is_none()
    }

    /// A request comes.
    pub(super) fn enter(&mut self, limit: usize, priority: Priority, caller: u64) -> EnqueueResult {
        if !self.is_full(limit) {
            self.begin(caller);
            return EnqueueResult::Now;
        }
        let instead_of = if self.waiting.len() < room(limit) {
            None
        } else {
            match self.makes_way(priority, caller) {
                Some(ticket) => Some(ticket),
                None => return EnqueueResult::Refused,
            }
        };
        if let Some(ticket) = instead_of {
            self.give_up(ticket);
        }
        self.next_ticket += 1;
        let ticket = self.next_ticket;
        self.waiting.push(QueuedRequest { ticket, priority, caller });
        self.callers.entry(caller).or_default().waiting += 1;
        EnqueueResult::Waits { ticket, instead_of }
    }

    /// A request waits no more, if it did.
    pub(super) fn give_up(&mut self, ticket: u64) {
        if let Some(place) = self.waiting.iter().position(|one| one.ticket == ticket) {
            let caller = self.waiting.remove(place).caller;
            self.change(caller, |held| held.waiting = held.waiting.saturating_sub(1));
        }
    }

    /// A request has its answer.
    pub(super) fn leave(&mut self, caller: u64) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.change(caller, |held| held.in_flight = held.in_flight.saturating_sub(1));
    }

    /// The request that goes on now, if one waits and there is a place.
    pub(super) fn next(&mut self, limit: usize) -> Option<u64> {
        if self.in_flight >= limit {
            return None;
        }
        let rank = |one: &&QueuedRequest| (Reverse(one.priority), self.held(one.caller).in_flight, one.ticket);
        let QueuedRequest { ticket, caller, .. } = *self.waiting.iter().min_by_key(rank)?;
        self.give_up(ticket);
        self.begin(caller);
        Some(ticket)
    }

    /// Which of those that wait is less important than a request that comes, or has a caller that has more.
    fn makes_way(&self, priority: Priority, caller: u64) -> Option<u64> {
        let count = |caller: u64| {
            let held = self.held(caller);
            held.in_flight + held.waiting
        };
        let rank = |one: &&QueuedRequest| (Reverse(one.priority), count(one.caller), one.ticket);
        let last = self.waiting.iter().max_by_key(rank)?;
        let is_before =
            priority > last.priority || (priority == last.priority && count(caller) + 1 < count(last.caller));
        is_before.then_some(last.ticket)
    }

    fn begin(&mut self, caller: u64) {
        self.in_flight += 1;
        self.callers.entry(caller).or_default().in_flight += 1;
    }

    fn held(&self, caller: u64) -> CallerLoad {
        self.callers.get(&caller).copied().unwrap_or_default()
    }

    fn change(&mut self, caller: u64, act: impl FnOnce(&mut CallerLoad)) {
        if let Some(held) = self.callers.get_mut(&caller) {
            act(held);
            if (held.in_flight, held.waiting) == (0, 0) {
                self.callers.remove(&caller);
            }
        }
    }
}

/// How many may wait: half as many as are there, so that waiting takes half as long as an answer.
fn room(limit: usize) -> usize {
    (limit / 2).clamp(ROOM_MIN, ROOM_MAX)
}
