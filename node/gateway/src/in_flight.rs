//! What is in flight of callers who are identified, for one worker, so that it can be cut when a credential ceases to
//! hold: its key or token revoked, a rotation's overlap over, its consumer disabled or gone, its end reached. The same for a
//! client certificate that is revoked, also on open routes.
//!
//! A worker looks through its list when a View with other keys or consumers is published, before that View counts as
//! enforced, and once a second for what has ended by time. Both happen on the worker's own thread: a request reads its
//! View and enters the list without a pause in between, so that at a look it is in the list, or has not begun. Routes
//! with `on_revoke: finish` are not in it.
//!
//! What is cut is told by its waker, and its connection is ended if it has not let go soon after: a client that takes
//! nothing keeps its exchange from being looked at.

use crate::key_use::KeyUses;
use access::{
    CredentialRef,
    problem::{ProblemType, Rejection},
};
use machine::{View, Wall};
use parking_lot::Mutex;
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};
use tokio::sync::Notify;

/// Why it was cut, for the access log and the metrics.
pub(crate) const CUT: &str = "credential-ended";

/// The exchanges of one worker that a revocation cuts.
#[derive(Default)]
pub(crate) struct RequestsInFlight {
    list: Mutex<RequestList>,
    /// Whether something is cut and has not let go: nearly never, and asked at every step of every exchange.
    some_cut: AtomicBool,
    /// Told when nothing is left that was cut.
    gone: Notify,
}

#[derive(Default)]
struct RequestList {
    places: Vec<Option<TrackedRequest>>,
    free: Vec<usize>,
    /// Places that are cut and have not let go.
    cut: usize,
}

struct TrackedRequest {
    credential: Option<CredentialRef>,
    /// SHA-256 of the client's certificate.
    certificate: Option<[u8; 32]>,
    connection: u64,
    /// The exchange, and its upload, which may outlive the answer.
    holders: usize,
    is_cut: bool,
    waker: Option<Waker>,
}

/// An exchange's place in the list. It leaves when the last of its guards is dropped.
pub(crate) struct RevocationGuard {
    in_flight: Arc<RequestsInFlight>,
    index: usize,
}

impl RequestsInFlight {
    /// Enters an exchange. Between the reading of its View and this there must be no await.
    pub(crate) fn guard(
        self: &Arc<Self>,
        credential: Option<CredentialRef>,
        certificate: Option<[u8; 32]>,
        connection: u64,
    ) -> RevocationGuard {
        let place = TrackedRequest { credential, certificate, connection, holders: 1, is_cut: false, waker: None };
        let mut list = self.list.lock();
        let index = match list.free.pop() {
            Some(index) => index,
            None => {
                list.places.push(None);
                list.places.len() - 1
            }
        };
        if let Some(free) = list.places.get_mut(index) {
            *free = Some(place);
        }
        RevocationGuard { in_flight: Arc::clone(self), index }
    }

    /// Cuts what does not hold by this View; says how many.
    pub(crate) fn look(&self, view: &View, now: Wall) -> usize {
        self.cut(|place| {
            if place.certificate.is_some_and(|sha256| view.registry.is_certificate_revoked(&sha256)) {
                return true;
            }
            let Some(credential) = &mut place.credential else { return false };
            let Some(renewed) = credential.renewed(view, now) else { return true };
            *credential = renewed;
            false
        })
    }

    /// Cuts what has ended by time; says how many.
    pub(crate) fn look_at_time(&self, now: Wall) -> usize {
        let end_of = |place: &TrackedRequest| place.credential.as_ref().and_then(CredentialRef::not_after);
        self.cut(|place| end_of(place).is_some_and(|end| now >= end))
    }

    /// Notes that the keys of what is in flight are in use.
    pub(crate) fn note_uses(&self, uses: &KeyUses, now_us: u64) {
        let list = self.list.lock();
        let credentials = list.places.iter().flatten().filter_map(|place| place.credential.as_ref());
        credentials.for_each(|credential| uses.note_all(credential, now_us));
    }

    fn cut(&self, mut must_end: impl FnMut(&mut TrackedRequest) -> bool) -> usize {
        let mut list = self.list.lock();
        let mut wakers = Vec::new();
        let before = list.cut;
        let mut cut = before;
        for place in list.places.iter_mut().flatten() {
            if !place.is_cut && must_end(place) {
                place.is_cut = true;
                cut += 1;
                wakers.extend(place.waker.take());
            }
        }
        list.cut = cut;
        self.some_cut.store(cut > 0, Ordering::SeqCst);
        drop(list);
        wakers.into_iter().for_each(Waker::wake);
        cut - before
    }

    /// Resolves when everything that was cut has let go.
    pub(crate) async fn gone(&self) {
        loop {
            let gone = self.gone.notified();
            if self.list.lock().cut == 0 {
                return;
            }
            gone.await;
        }
    }

    /// The connections of what was cut and has not let go.
    pub(crate) fn lingering(&self) -> Vec<u64> {
        let list = self.list.lock();
        list.places.iter().flatten().filter(|place| place.is_cut).map(|place| place.connection).collect()
    }
}

/// Lets something go on until the credential of its exchange ceases to hold.
///
/// # Errors
/// It has; the future is dropped, and with it whatever it had under way.
pub(crate) fn unless_cut<T>(
    guard: Option<&RevocationGuard>,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = Result<T, Rejection>> {
    std::future::poll_fn(move |cx| {
        // First, and not only when there is nothing to do: what never pauses would never be asked.
        if guard.is_some_and(RevocationGuard::is_cut) {
            return Poll::Ready(Err(Rejection::new(ProblemType::Unauthenticated, CUT)));
        }
        if let Poll::Ready(done) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(done));
        }
        match guard.map(|guard| guard.poll(cx)) {
            Some(Poll::Ready(())) => Poll::Ready(Err(Rejection::new(ProblemType::Unauthenticated, CUT))),
            _ => Poll::Pending,
        }
    })
}

impl RevocationGuard {
    /// Whether the credential has ceased to hold.
    pub(crate) fn is_cut(&self) -> bool {
        self.in_flight.some_cut.load(Ordering::SeqCst)
            && self
                .in_flight
                .list
                .lock()
                .places
                .get(self.index)
                .is_some_and(|place| place.as_ref().is_some_and(|one| one.is_cut))
    }

    /// Ready when the credential has ceased to hold.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut list = self.in_flight.list.lock();
        match list.places.get_mut(self.index) {
            Some(Some(place)) if !place.is_cut => {
                match &mut place.waker {
                    Some(waker) => waker.clone_from(cx.waker()),
                    empty => *empty = Some(cx.waker().clone()),
                }
                Poll::Pending
            }
            _ => Poll::Ready(()),
        }
    }
}

impl Clone for RevocationGuard {
    fn clone(&self) -> Self {
        if let Some(Some(place)) = self.in_flight.list.lock().places.get_mut(self.index) {
            place.holders += 1;
        }
        Self { in_flight: Arc::clone(&self.in_flight), index: self.index }
    }
}

impl Drop for RevocationGuard {
    fn drop(&mut self) {
        let mut list = self.in_flight.list.lock();
        let Some(free) = list.places.get_mut(self.index) else { return };
        if let Some(place) = free.as_mut().filter(|place| place.holders > 1) {
            place.holders -= 1;
            return;
        }
        let place = free.take();
        list.free.push(self.index);
        if place.is_some_and(|place| place.is_cut) {
            list.cut = list.cut.saturating_sub(1);
            if list.cut == 0 {
                self.in_flight.some_cut.store(false, Ordering::SeqCst);
                self.in_flight.gone.notify_waiters();
            }
        }
    }
}
