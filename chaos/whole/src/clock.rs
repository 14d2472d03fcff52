//! Simulated time: the one true time, and each node's clocks with their own rate and date. The product's clock reads
//! use a node's clocks. Its timers belong to the executor and run on true time.

use allowances::Clock;
use std::{
    cell::Cell,
    sync::{Mutex, MutexGuard, PoisonError},
};

/// The true date at the start: noon in the middle of a month, so that no quota window ends during a run.
pub const EPOCH_MS: u64 = 1_789_300_800_000;

/// The denominator of rates in parts per million.
const MILLION: u128 = 1_000_000;

thread_local! {
    static NOW_US: Cell<u64> = const { Cell::new(0) };
}

/// The true time since the simulation began. Never goes back.
#[must_use]
pub fn now_us() -> u64 {
    NOW_US.with(|last| {
        let elapsed = turmoil::sim_elapsed().map_or(0, |now| u64::try_from(now.as_micros()).unwrap_or(u64::MAX));
        let now = last.get().max(elapsed);
        last.set(now);
        now
    })
}

/// The clocks of one machine.
#[derive(Debug)]
pub struct NodeClock {
    inner: Mutex<Inner>,
}

#[derive(Debug)]
struct Inner {
    /// The clock's rate history, oldest first.
    spans: Vec<Span>,
    utc_error_ms: i64,
}

#[derive(Clone, Copy, Debug)]
struct Span {
    real_us: u64,
    local_us: u64,
    /// Local microseconds per true second.
    rate: u64,
}

impl Span {
    fn local(&self, real_us: u64) -> u64 {
        let passed = u128::from(real_us.saturating_sub(self.real_us)) * u128::from(self.rate) / MILLION;
        self.local_us.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }

    fn real(&self, local_us: u64) -> u64 {
        let passed = u128::from(local_us.saturating_sub(self.local_us)) * MILLION / u128::from(self.rate.max(1));
        self.real_us.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
    }
}

impl NodeClock {
    /// A clock that shows `local_us` now and has a rate error of `ppm` parts per million.
    #[must_use]
    pub fn new(local_us: u64, ppm: i64, utc_error_ms: i64) -> Self {
        let span = Span { real_us: now_us(), local_us, rate: rate(ppm) };
        Self { inner: Mutex::new(Inner { spans: vec![span], utc_error_ms }) }
    }

    /// Sets the rate error from now on.
    pub fn run_at(&self, ppm: i64) {
        let (now_us, local_us) = (now_us(), self.boot_us());
        self.lock().spans.push(Span { real_us: now_us, local_us, rate: rate(ppm) });
    }

    /// Simulates a reboot: the clock restarts from `local_us`.
    pub fn reboot(&self, local_us: u64) {
        let real_us = now_us();
        let mut inner = self.lock();
        let rate = inner.spans.last().map_or(1_000_000, |span| span.rate);
        inner.spans = vec![Span { real_us, local_us, rate }];
    }

    /// Sets the wall clock error from now on.
    pub fn date_wrong_by(&self, utc_error_ms: i64) {
        self.lock().utc_error_ms = utc_error_ms;
    }

    /// The true time at which the clock showed `local_us`.
    #[must_use]
    pub fn real_us(&self, local_us: u64) -> u64 {
        let inner = self.lock();
        let span = inner.spans.iter().rev().find(|span| span.local_us <= local_us);
        span.map_or(0, |span| span.real(local_us))
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn rate(ppm: i64) -> u64 {
    1_000_000_u64.saturating_add_signed(ppm).max(1)
}

impl Clock for NodeClock {
    fn boot_us(&self) -> u64 {
        let now_us = now_us();
        self.lock().spans.last().map_or(0, |span| span.local(now_us))
    }

    fn utc_ms(&self) -> u64 {
        (EPOCH_MS + now_us() / 1_000).saturating_add_signed(self.lock().utc_error_ms)
    }
}
