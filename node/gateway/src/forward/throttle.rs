//! The concurrency limit for upstreams that set `requests_max`. It keeps an upstream from getting more requests than it
//! can serve in time. Excess requests are rejected at once or after a short wait, while a retry elsewhere is still
//! worthwhile. In a long queue for a slow server, every request would wait until its client has gone.
//!
//! A request counts from when it is sent until its response begins. So neither slow clients nor streams hold slots, and
//! an upstream that does not respond at all gets only a bounded number of requests. [`adaptive`] finds the limit, and
//! [`waiting`] decides which request is next.

mod adaptive;
mod probe;
mod waiting;

use crate::options::GatewayClock;
use access::problem::{ProblemType, Rejection};
use adaptive::AdaptiveLimit;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::{Mutex, MutexGuard};
use reasons::Reason;
use resources::{
    compile::CompiledUpstream,
    document::{Priority, RequestsMax},
};
use smallvec::SmallVec;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};
use waiting::{EnqueueResult, ThrottleQueue};

/// Bounds of the queue timeout, which is the upstream's unloaded latency. With a fixed limit that latency is unknown,
/// and the connect timeout is used instead.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// The one-word reason for rejections.
const REASON: Reason = Reason::UpstreamSaturated;

/// The concurrency limiter for one upstream, shared by all workers of a node.
pub(crate) struct Throttle {
    requests_max: RequestsMax,
    /// The queue timeout if the limit is fixed.
    patience: Duration,
    state: Mutex<ThrottleState>,
    limit: Gauge,
    refused: AtomicU64,
    /// Rejection counters by priority, lowest first.
    rejections: [Counter; 3],
}

struct ThrottleState {
    /// `None` if the limit is fixed.
    adaptive: Option<AdaptiveLimit>,
    fixed: usize,
    room: ThrottleQueue,
    /// The queued requests, by ticket.
    waiting: HashMap<u64, ThrottleWaiter>,
}

struct ThrottleWaiter {
    caller: u64,
    turn: oneshot::Sender<()>,
}

/// An upstream's concurrency limit and load on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamLoad {
    /// The upstream's name.
    pub upstream: Arc<str>,
    /// Maximum requests that may be waiting for a response at once.
    pub requests_max: u64,
    /// Requests that are waiting for a response.
    pub in_flight: u64,
    /// Requests rejected since the node started, or since the upstream's `requests_max` changed.
    pub refused: u64,
}

/// A slot under an upstream's concurrency limit. Dropping it frees the slot.
pub(crate) struct ThrottlePermit {
    throttle: Arc<Throttle>,
    caller: u64,
    sent_us: u64,
}

impl Throttle {
    /// Returns `None` if the upstream has no `requests_max`. Reuses `before`, with its measurements, if the settings
    /// are unchanged.
    pub(super) fn of(upstream: &CompiledUpstream, before: Option<&Arc<Self>>) -> Option<Arc<Self>> {
        let requests_max = upstream.requests_max?;
        if let Some(before) =
            before.filter(|before| (before.requests_max, before.patience) == (requests_max, upstream.connect_timeout))
        {
            return Some(Arc::clone(before));
        }
        let (adaptive, fixed) = match requests_max {
            RequestsMax::Adaptive => (Some(AdaptiveLimit::default()), 0),
            RequestsMax::Fixed(number) => (None, usize::try_from(number).unwrap_or(usize::MAX)),
        };
        let name = upstream.name.to_string();
        let rejections = Priority::NAMED.map(
            |(priority, _)| counter!(metric_names::UPSTREAM_SHED_TOTAL, "upstream" => name.clone(), "priority" => priority),
        );
        let limit = gauge!(metric_names::UPSTREAM_REQUESTS_MAX, "upstream" => name);
        let (room, waiting) = (ThrottleQueue::default(), HashMap::new());
        let state = ThrottleState { adaptive, fixed, room, waiting };
        limit.set(u32::try_from(state.limit()).unwrap_or(u32::MAX));
        let (patience, refused) = (upstream.connect_timeout, AtomicU64::new(0));
        Some(Arc::new(Self { requests_max, patience, state: Mutex::new(state), limit, refused, rejections }))
    }

    pub(super) fn load(&self, upstream: &CompiledUpstream) -> UpstreamLoad {
        let state = self.state.lock();
        UpstreamLoad {
            upstream: upstream.name.as_str().into(),
            requests_max: state.limit() as u64,
            in_flight: state.room.in_flight() as u64,
            refused: self.refused.load(Relaxed),
        }
    }

    /// Rejects a request early if there is no capacity, before it has cost its caller anything.
    pub(crate) fn check(&self, priority: Priority, caller: impl FnOnce() -> u64) -> Result<(), Rejection> {
        let mut state = self.state.lock();
        let limit = state.limit();
        // There is nearly always capacity, and then the caller need not be identified.
        if !state.room.is_full(limit)
            || state.probe_patience().is_some()
            || !state.room.is_closed(limit, priority, caller())
        {
            return Ok(());
        }
        state.note_full();
        drop(state);
        Err(self.refuse(priority))
    }

    /// Takes a slot, or waits briefly for one.
    pub(crate) async fn enter(
        self: &Arc<Self>,
        (priority, caller): (Priority, u64),
        clock: &dyn GatewayClock,
    ) -> Result<ThrottlePermit, Rejection> {
        let (waiting, patience, held) = {
            let mut state = self.state.lock();
            let (limit, held) = (state.limit(), state.probe_patience());
            let enter = if held.is_some() { ThrottleQueue::hold } else { ThrottleQueue::enter };
            match enter(&mut state.room, limit, priority, caller) {
                EnqueueResult::Now => (None, Duration::ZERO, None),
                EnqueueResult::Waits { ticket, instead_of } => {
                    // The displaced request notices when its channel closes.
                    let _makes_way = instead_of.and_then(|ticket| state.waiting.remove(&ticket));
                    let (turn, answer) = oneshot::channel();
                    state.waiting.insert(ticket, ThrottleWaiter { caller, turn });
                    let (patience, waiting) = (state.patience().unwrap_or(self.patience), state.room.waiting());
                    self.adjust(state, |adaptive| adaptive.note_waiting(waiting as u64, clock.boot_us()));
                    (Some(ThrottleTicket { throttle: self, ticket, caller, answer }), patience, held)
                }
                EnqueueResult::Refused => {
                    state.note_full();
                    drop(state);
                    return Err(self.refuse(priority));
                }
            }
        };
        if let Some(mut turn) = waiting {
            let mut answer = timeout(held.unwrap_or(patience), &mut turn.answer).await;
            if answer.is_err() && held.is_some() {
                self.adjust(self.state.lock(), |adaptive| adaptive.end_probe(clock.boot_us()));
                answer = timeout(patience, &mut turn.answer).await;
            }
            if !matches!(answer, Ok(Ok(()))) {
                return Err(self.refuse(priority));
            }
            // The slot passes to the returned guard.
            turn.ticket = 0;
        }
        Ok(ThrottlePermit { throttle: Arc::clone(self), caller, sent_us: clock.boot_us() })
    }

    /// Takes a slot for a background request, if one is free.
    pub(crate) fn enter_if_free(self: &Arc<Self>, clock: &dyn GatewayClock) -> Option<ThrottlePermit> {
        let caller = 0;
        let mut state = self.state.lock();
        let limit = state.limit();
        if state.room.is_full(limit) {
            return None;
        }
        state.room.enter(limit, Priority::Low, caller);
        drop(state);
        Some(ThrottlePermit { throttle: Arc::clone(self), caller, sent_us: clock.boot_us() })
    }

    fn refuse(&self, priority: Priority) -> Rejection {
        self.refused.fetch_add(1, Relaxed);
        if let Some(counter) = self.rejections.get(priority as usize) {
            counter.increment(1);
        }
        Rejection::new(ProblemType::Overloaded, REASON).telling("the upstream is at its limit of concurrent requests")
    }

    /// Frees a slot, and admits the next queued request.
    fn leave(&self, caller: u64) {
        let mut state = self.state.lock();
        state.room.leave(caller);
        let next = state.next();
        drop(state);
        self.call(next);
    }

    /// Changes an adaptive limit, and admits the requests that fit under it.
    fn adjust(&self, mut state: MutexGuard<'_, ThrottleState>, change: impl FnOnce(&mut AdaptiveLimit)) {
        let Some(adaptive) = &mut state.adaptive else { return };
        change(adaptive);
        let next = state.next();
        drop(state);
        self.call(next);
    }

    /// Wakes admitted requests. Must be called without the lock, since a woken request may finish at once.
    fn call(&self, next: SmallVec<ThrottleWaiter, 1>) {
        for ThrottleWaiter { caller, turn } in next {
            // The send fails if the client has just gone.
            if turn.send(()).is_err() {
                self.leave(caller);
            }
        }
    }
}

impl ThrottleState {
    fn limit(&self) -> usize {
        self.adaptive.as_ref().map_or(self.fixed, |adaptive| usize::try_from(adaptive.limit()).unwrap_or(usize::MAX))
    }

    /// The queue timeout. `None` if the limit is fixed.
    fn patience(&self) -> Option<Duration> {
        let base_us = self.adaptive.as_ref()?.base_us();
        Some(Duration::from_micros(base_us).clamp(PATIENCE_MIN, PATIENCE_MAX))
    }

    /// How long a request may be held back, if a [`probe`] is running.
    fn probe_patience(&self) -> Option<Duration> {
        self.adaptive.as_ref()?.probe_patience_us().map(Duration::from_micros)
    }

    const fn note_full(&mut self) {
        if let Some(adaptive) = &mut self.adaptive {
            adaptive.note_full();
        }
    }

    /// Dequeues the requests that can proceed now.
    fn next(&mut self) -> SmallVec<ThrottleWaiter, 1> {
        let limit = self.limit();
        std::iter::from_fn(|| self.room.next(limit)).filter_map(|ticket| self.waiting.remove(&ticket)).collect()
    }
}

/// A queued request. Dropping it removes the request from the queue.
struct ThrottleTicket<'t> {
    throttle: &'t Throttle,
    /// 0 once the request has its slot.
    ticket: u64,
    caller: u64,
    answer: oneshot::Receiver<()>,
}

impl Drop for ThrottleTicket<'_> {
    fn drop(&mut self) {
        if self.ticket == 0 {
            return;
        }
        let mut state = self.throttle.state.lock();
        state.room.give_up(self.ticket);
        let gone = state.waiting.remove(&self.ticket);
        drop(state);
        drop(gone);
        // If the request was admitted just now, pass its slot on.
        self.answer.close();
        if self.answer.try_recv().is_ok() {
            self.throttle.leave(self.caller);
        }
    }
}

impl ThrottlePermit {
    /// Records that the response has begun or timed out. The latency shows how busy the upstream is.
    pub(crate) fn answered(self, clock: &dyn GatewayClock) {
        let now_us = clock.boot_us();
        let mut state = self.throttle.state.lock();
        let in_flight = state.room.in_flight() as u64;
        if let Some(adaptive) = &mut state.adaptive
            && adaptive.note_answer(self.sent_us, now_us, in_flight)
        {
            adaptive.adapt(now_us, clock.time().wall.0);
            self.throttle.limit.set(u32::try_from(adaptive.limit()).unwrap_or(u32::MAX));
        }
    }
}

impl Drop for ThrottlePermit {
    fn drop(&mut self) {
        self.throttle.leave(self.caller);
    }
}

#[cfg(test)]
mod simulation;
