//! Makes sure that no request is sent on the strength of a decision from before a wait. Sending takes a [`Clearance`],
//! and no stage has to say that it has waited.

use super::record::AccessRecord;
use std::{cell::Cell, future::poll_fn, marker::PhantomData, pin::Pin};

thread_local! {
    static TURN: Cell<Turn> = const { Cell::new(Turn(0)) };
}

/// Proof that a request has not waited since it was decided. It is not `Send`, and the futures of requests must be, so
/// keeping it across an `await` does not compile.
#[derive(Clone, Copy)]
pub(crate) struct Clearance(PhantomData<*const ()>);

/// A time in which no request of this worker began to wait. A request stays on its worker's thread.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Turn(u64);

impl Clearance {
    /// For a question to an authorization service. The client's request is decided again after its response.
    pub(crate) const OF_QUESTION: Self = Self(PhantomData);

    /// `None` if the request must be [decided again](super::standing).
    #[inline]
    pub(crate) fn of(record: &AccessRecord) -> Option<Self> {
        (record.decided_in == Turn::current()).then_some(Self(PhantomData))
    }
}

impl Turn {
    #[inline]
    pub(super) fn current() -> Self {
        TURN.get()
    }
}

/// Runs the stages of a request, and ends the turn at each of their waits.
#[inline]
pub(crate) fn noting_waits<F: Future + Send>(mut stages: Pin<&mut F>) -> impl Future<Output = F::Output> {
    poll_fn(move |cx| {
        let polled = stages.as_mut().poll(cx);
        if polled.is_pending() {
            TURN.set(Turn(TURN.get().0.wrapping_add(1)));
        }
        polled
    })
}
