//! How many requests an upstream is given at a time, found by how it answers: a pure function of what was measured.
//!
//! A server that does 16 things at a time answers the 17th request later, not sooner, and the 1000th when its client has gone. So
//! the limit shrinks in proportion while answers take longer than they do when nothing waits, and grows while they do not and
//! requests wait here. That is the gradient of Netflix's concurrency-limits and of Envoy's adaptive concurrency.
//!
//! How long answers take when nothing waits can only be seen when nothing waits. So now and then the limit is halved, again and
//! again while as many requests are answered as before: some of them were only waiting. An upstream has several nodes before it, and
//! the queue that one of them takes away the others would fill, so all do it at the same time by the cluster's clock.

/// Never fewer, or it would not be found out that the upstream is back.
const LIMIT_MIN: u64 = 3;
/// Where it begins. An upstream that is not overloaded is to notice nothing, and one that is has to get rid of so many first.
const LIMIT_FIRST: u64 = 100;
/// Once it is known how long answers take: no more than a server that does one thing at a time does in this time, but never less
/// than what one page asks for at once.
const FIRST_QUEUE_US: u64 = 4_000_000;
const LIMIT_FIRST_MIN: u64 = 20;
/// More would be no limit: connections and the node's memory are bounded elsewhere.
const LIMIT_MAX: u64 = 10_000;
/// What is measured together lasts at least so long.
const WINDOW_US: u64 = 100_000;
/// It has twice as many answers as the limit, within these bounds: fewer say little, and slow upstreams must not take minutes.
const ANSWERS_MIN: u64 = 12;
const ANSWERS_MAX: u64 = 50;
/// What counts for long is measured more exactly, if that does not take longer than so many windows.
const EXACT: u64 = 4;
/// Answers that take so much longer than with nothing to do are not late: a busy machine is not more exact.
const NOISE_US: u64 = 2_000;
/// The limit falls to this part at most from one window to the next, in thousandths.
const GRADIENT_MIN: u64 = 500;
/// If half as many requests at a time bring this part of the answers, in thousandths, the others were only waiting.
const AS_MANY: u64 = 750;
/// Between two measurements. The first ones come soon: the node may have started in the middle of an overload.
const INTERVAL_MIN_MS: u64 = 1_000;
const INTERVAL_MAX_MS: u64 = 32_000;
/// While it is measured, an upstream has too little to do. Between two measurements lies at least so many times as long.
const REST: u64 = 50;

/// The limit of one upstream on one node.
#[derive(Debug)]
pub(super) struct AdaptiveLimit {
    /// In thousandths, or small limits could not grow.
    limit: u64,
    /// How long answers take when nothing waits, on average; 0 if that is not known.
    base_us: u64,
    window: SampleWindow,
    /// The best that was seen, while the limit is lowered to measure.
    measuring: Option<Measurement>,
    /// Between two measurements: the least, doubled some times, so that nodes meet.
    interval_ms: u64,
    /// The present one, counted by the cluster's clock.
    interval: u64,
}

/// What is measured under one limit.
#[derive(Clone, Copy, Debug, Default)]
struct SampleWindow {
    began_us: u64,
    /// All answers.
    answered: u64,
    /// Those to requests that were sent in this window, and how long they took together.
    count: u64,
    sum_us: u64,
    /// Whether requests had to wait for others.
    was_full: bool,
}

#[derive(Clone, Copy, Debug)]
struct Measurement {
    /// Answers in a second.
    rate: u64,
    latency_us: u64,
}

impl Default for AdaptiveLimit {
    fn default() -> Self {
        Self {
            limit: LIMIT_FIRST * 1_000,
            base_us: 0,
            window: SampleWindow::default(),
            measuring: None,
            interval_ms: INTERVAL_MIN_MS,
            interval: 0,
        }
    }
}

impl AdaptiveLimit {
    /// Requests that may wait for their answers at a time.
    pub(super) const fn limit(&self) -> u64 {
        self.limit / 1_000
    }

    /// How long answers take when nothing waits, on average; 0 if that is not known.
    pub(super) const fn base_us(&self) -> u64 {
        self.base_us
    }

    /// Notes that a request had to wait, or was refused.
    pub(super) const fn note_full(&mut self) {
        self.window.was_full = true;
    }

    /// Notes an answer. True if it is time for [`Self::adapt`].
    pub(super) fn note_answer(&mut self, sent_us: u64, now_us: u64) -> bool {
        let window = &mut self.window;
        window.answered += 1;
        // What was sent before says something of another limit.
        if sent_us >= window.began_us {
            window.count += 1;
            window.sum_us = window.sum_us.saturating_add(now_us.saturating_sub(sent_us));
        }
        let took_us = now_us.saturating_sub(window.began_us);
        let is_exact = self.measuring.is_none() || window.count >= EXACT * ANSWERS_MAX || took_us >= EXACT * WINDOW_US;
        is_exact && took_us >= WINDOW_US && window.count >= (2 * self.limit()).clamp(ANSWERS_MIN, ANSWERS_MAX)
    }

    /// Changes the limit by what the window has shown. `wall_ms` is the time of the cluster.
    pub(super) fn adapt(&mut self, now_us: u64, wall_ms: u64) {
        let window = std::mem::replace(&mut self.window, SampleWindow { began_us: now_us, ..SampleWindow::default() });
        let took_us = now_us.saturating_sub(window.began_us).max(1);
        let rate = window.answered.saturating_mul(1_000_000) / took_us;
        let seen = Measurement { rate, latency_us: (window.sum_us / window.count.max(1)).max(1) };
        if self.base_us == 0 {
            self.base_us = seen.latency_us;
            self.limit = (FIRST_QUEUE_US / seen.latency_us).clamp(LIMIT_FIRST_MIN, LIMIT_FIRST) * 1_000;
            return;
        }
        if let Some(before) = self.measuring.take() {
            return self.measure(before, seen, took_us, wall_ms);
        }
        let interval = wall_ms / self.interval_ms;
        let is_due = std::mem::replace(&mut self.interval, interval) != interval;
        if !window.was_full || seen.latency_us < self.base_us {
            self.base_us = (self.base_us * 7 + seen.latency_us) / 8;
        }
        if !window.was_full {
            return;
        }
        if is_due {
            self.measuring = Some(seen);
            return self.halve();
        }
        let gradient = (self.tolerated_us() * 1_000 / seen.latency_us).clamp(GRADIENT_MIN, 1_000);
        let fits = self.limit * gradient / 1_000;
        // As long as answers are not late, it may be far too low.
        self.set(fits, if gradient == 1_000 { fits / 2 } else { 0 });
    }

    /// The limit was lowered, and this is what it has changed.
    fn measure(&mut self, before: Measurement, seen: Measurement, took_us: u64, wall_ms: u64) {
        let rate = before.rate.max(seen.rate);
        let latency_us = before.latency_us.min(seen.latency_us);
        if seen.rate * 1_000 >= before.rate * AS_MANY && self.limit() > LIMIT_MIN {
            self.measuring = Some(Measurement { rate, latency_us });
            return self.halve();
        }
        // Other nodes may have kept the upstream busy all the while, so it is believed step by step.
        let is_doubtful = latency_us.abs_diff(self.base_us) > self.base_us / 4;
        self.base_us = self.base_us.midpoint(latency_us.min(self.base_us * 3));
        // So many come while one is answered (Little's law).
        self.set(rate.saturating_mul(self.tolerated_us()) / 1_000, 0);
        self.interval_ms = if is_doubtful { INTERVAL_MIN_MS } else { (self.interval_ms * 2).min(INTERVAL_MAX_MS) };
        while self.interval_ms < took_us / 1_000 * REST {
            self.interval_ms *= 2;
        }
        self.interval = wall_ms / self.interval_ms;
    }

    /// How long answers take on average where nothing waits for long.
    const fn tolerated_us(&self) -> u64 {
        self.base_us + NOISE_US
    }

    /// So many requests fit, in thousandths. A few more keep the upstream busy, and nodes at a balance.
    fn set(&mut self, fits: u64, more: u64) {
        let headroom = (fits * 1_000).isqrt() * 2;
        self.limit = (fits + headroom.max(more)).clamp(LIMIT_MIN * 1_000, LIMIT_MAX * 1_000);
    }

    fn halve(&mut self) {
        self.limit = (self.limit / 2).max(LIMIT_MIN * 1_000);
    }
}
