//! Keeps an upstream from getting more requests than it can answer in time, where its `requests_max` says so. What is over is
//! refused at once, or after a moment, while it is still worth an attempt elsewhere: in a queue before a server that is too slow
//! every request would wait until its client has gone.
//!
//! A request counts from when it is sent until its answer begins. So neither slow clients nor streams take places, and an upstream that
//! does not answer at all has only so many requests. How many there may be is found in [`adaptive`], who is next in [`waiting`].

mod adaptive;
mod waiting;

use super::balance::affinity;
use crate::{context::RequestContext, worker::Shared};
use access::problem::{ProblemType, Rejection};
use adaptive::AdaptiveLimit;
use metrics::{Counter, Gauge, counter, gauge};
use parking_lot::Mutex;
use resources::{
    compile::CompiledUpstream,
    document::{Priority, RequestsMax},
};
use smallvec::SmallVec;
use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};
use tokio::{sync::oneshot, time::timeout};
use waiting::{EnqueueResult, WaitingRoom};

/// A request waits for its turn as long as an answer takes when nothing waits, within these bounds. Where the number is fixed, that
/// is not known, and it waits as it would for a connection.
const PATIENCE_MIN: Duration = Duration::from_millis(100);
const PATIENCE_MAX: Duration = Duration::from_secs(2);
/// Why a request was refused, in one word.
const REASON: &str = "upstream-saturated";

/// The requests that the workers of a node send to one upstream.
pub(crate) struct Throttle {
    requests_max: RequestsMax,
    /// Where the number is fixed.
    patience: Duration,
    state: Mutex<ThrottleState>,
    limit: Gauge,
    refused: AtomicU64,
    /// The same by priority, the lowest first.
    rejections: [Counter; 3],
}

struct ThrottleState {
    /// None if the number is fixed.
    adaptive: Option<AdaptiveLimit>,
    fixed: usize,
    room: WaitingRoom,
    /// By their tickets.
    waiting: HashMap<u64, ThrottleWaiter>,
}

struct ThrottleWaiter {
    caller: u64,
    turn: oneshot::Sender<()>,
}

/// What a node lets an upstream have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UpstreamLoad {
    /// The upstream's name.
    pub upstream: Arc<str>,
    /// Requests that may wait for an answer at a time.
    pub requests_max: u64,
    /// Those that do.
    pub in_flight: u64,
    /// Requests that were refused since the node started, or since the upstream got another `requests_max`.
    pub refused: u64,
}

/// A place among the requests that an upstream has. It is free again when this is dropped.
pub(crate) struct UpstreamPlace {
    throttle: Arc<Throttle>,
    caller: u64,
    sent_us: u64,
}

impl Throttle {
    /// None where the upstream has no `requests_max`. What was found out `before` stays known.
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
            |(priority, _)| counter!("quorate_upstream_shed_total", "upstream" => name.clone(), "priority" => priority),
        );
        let limit = gauge!("quorate_upstream_requests_max", "upstream" => name);
        let (room, waiting) = (WaitingRoom::default(), HashMap::new());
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

    /// Refuses a request for which there is no room, before it has cost its caller anything.
    pub(crate) fn check(&self, context: &RequestContext) -> Result<(), Rejection> {
        let mut state = self.state.lock();
        let (priority, limit) = (priority(context), state.limit());
        // Nearly always there is: then it need not be known who calls.
        if !state.room.is_full(limit) || !state.room.is_closed(limit, priority, caller(context)) {
            return Ok(());
        }
        state.note_full();
        drop(state);
        Err(self.refuse(priority))
    }

    /// Takes a place, or waits for one for a moment.
    pub(super) async fn enter(
        self: &Arc<Self>,
        (priority, caller): (Priority, u64),
        shared: &Shared,
    ) -> Result<UpstreamPlace, Rejection> {
        let (waiting, patience) = {
            let mut state = self.state.lock();
            let limit = state.limit();
            match state.room.enter(limit, priority, caller) {
                EnqueueResult::Now => (None, Duration::ZERO),
                EnqueueResult::Waits { ticket, instead_of } => {
                    state.note_full();
                    // It hears of it by the end of its channel.
                    let _makes_way = instead_of.and_then(|ticket| state.waiting.remove(&ticket));
                    let (turn, answer) = oneshot::channel();
                    state.waiting.insert(ticket, ThrottleWaiter { caller, turn });
                    (
                        Some(ThrottleTicket { throttle: self, ticket, caller, answer }),
                        state.patience().unwrap_or(self.patience),
                    )
                }
                EnqueueResult::Refused => {
                    state.note_full();
                    drop(state);
                    return Err(self.refuse(priority));
                }
            }
        };
        if let Some(mut turn) = waiting {
            if !matches!(timeout(patience, &mut turn.answer).await, Ok(Ok(()))) {
                return Err(self.refuse(priority));
            }
            // The place is taken over.
            turn.ticket = 0;
        }
        Ok(UpstreamPlace { throttle: Arc::clone(self), caller, sent_us: shared.clock.boot_us() })
    }

    /// Takes a place for a request that no client waits for, if one is free.
    pub(super) fn enter_if_free(self: &Arc<Self>, shared: &Shared) -> Option<UpstreamPlace> {
        let caller = 0;
        let mut state = self.state.lock();
        let limit = state.limit();
        if state.room.is_full(limit) {
            return None;
        }
        state.room.enter(limit, Priority::Low, caller);
        drop(state);
        Some(UpstreamPlace { throttle: Arc::clone(self), caller, sent_us: shared.clock.boot_us() })
    }

    fn refuse(&self, priority: Priority) -> Rejection {
        self.refused.fetch_add(1, Relaxed);
        if let Some(counter) = self.rejections.get(priority as usize) {
            counter.increment(1);
        }
        Rejection::new(ProblemType::Overloaded, REASON).telling("the upstream has as many requests as it can answer")
    }

    /// A place is free. Whose turn it is goes on.
    fn leave(&self, caller: u64) {
        let mut state = self.state.lock();
        state.room.leave(caller);
        let next = state.next();
        drop(state);
        self.call(next);
    }

    /// Tells requests that it is their turn. Without the lock: what is told may end at once.
    fn call(&self, next: SmallVec<[ThrottleWaiter; 1]>) {
        for ThrottleWaiter { caller, turn } in next {
            // Its client has gone in this very moment.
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

    /// None if the number is fixed.
    fn patience(&self) -> Option<Duration> {
        let base_us = self.adaptive.as_ref()?.base_us();
        Some(Duration::from_micros(base_us).clamp(PATIENCE_MIN, PATIENCE_MAX))
    }

    const fn note_full(&mut self) {
        if let Some(adaptive) = &mut self.adaptive {
            adaptive.note_full();
        }
    }

    /// The requests whose turn it is.
    fn next(&mut self) -> SmallVec<[ThrottleWaiter; 1]> {
        let limit = self.limit();
        std::iter::from_fn(|| self.room.next(limit)).filter_map(|ticket| self.waiting.remove(&ticket)).collect()
    }
}

/// A request that waits for its turn. It leaves the queue when this is dropped.
struct ThrottleTicket<'t> {
    throttle: &'t Throttle,
    /// 0 once it has its place.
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
        // If it was called a moment ago, the place is another's.
        self.answer.close();
        if self.answer.try_recv().is_ok() {
            self.throttle.leave(self.caller);
        }
    }
}

impl UpstreamPlace {
    /// The answer has begun, or has not come in time: how long that took says how busy the upstream is.
    pub(super) fn answered(self, shared: &Shared) {
        let now_us = shared.clock.boot_us();
        let mut state = self.throttle.state.lock();
        if let Some(adaptive) = &mut state.adaptive
            && adaptive.note_answer(self.sent_us, now_us)
        {
            adaptive.adapt(now_us, shared.clock.time().wall.0);
            self.throttle.limit.set(u32::try_from(adaptive.limit()).unwrap_or(u32::MAX));
        }
    }
}

impl Drop for UpstreamPlace {
    fn drop(&mut self) {
        self.throttle.leave(self.caller);
    }
}

/// What decides whose turn it is.
pub(super) fn rank(context: &RequestContext) -> (Priority, u64) {
    (priority(context), caller(context))
}

fn priority(context: &RequestContext) -> Priority {
    let route = context.route.and_then(|route| context.snapshot.plan.compiled.routes.get(route));
    route.map_or(Priority::Normal, |route| route.priority())
}

/// Who has a part of the upstream: the consumer or subject of a token, or the address of a client that no one knows.
fn caller(context: &RequestContext) -> u64 {
    match (&context.consumer, &context.subject, context.counted_client()) {
        (Some(consumer), ..) => affinity(consumer.as_str().as_bytes()),
        (None, Some(subject), _) => affinity(subject.as_bytes()),
        (None, None, Some(IpAddr::V4(address))) => affinity(&address.octets()),
        (None, None, Some(IpAddr::V6(address))) => affinity(&address.octets()),
        (None, None, None) => 0,
    }
}

#[cfg(test)]
mod simulation;
