//! The authenticated requests that one worker has in flight. A request is cancelled when its credential ends: its key, token
//! or client certificate is revoked or expires, the overlap of a rotation ends, or its consumer is disabled or deleted.
//!
//! A worker checks its list when a view with other keys or consumers is published, before that view counts as enforced. It
//! checks for expiry once a second. Both run on the worker's own thread, and a request reads its view and enters the list
//! without an `await` in between. So at each check a request is in the list, or has not begun. Requests of routes with
//! `on_revoke: finish` are not in the list.
//!
//! A cancelled request is woken. If it has not ended after 100 ms, its connection is closed: a request whose client reads
//! nothing waits for the socket, and would not notice.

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

/// Why it was cancelled, for the access log and the metrics.
pub(crate) const CANCELLED: &str = "credential-ended";

/// The requests of one worker that a revocation cancels.
#[derive(Default)]
pub(crate) struct RequestsInFlight {
    list: Mutex<RequestList>,
    /// Whether something is cancelled and has not let go: nearly never, and asked at every step of every request.
    some_cancelled: AtomicBool,
    /// Told when nothing is left that was cancelled.
    gone: Notify,
}

#[derive(Default)]
struct RequestList {
    places: Vec<Option<TrackedRequest>>,
    free: Vec<usize>,
    /// Places that are cancelled and have not let go.
    cancelled: usize,
}

struct TrackedRequest {
    credential: Option<CredentialRef>,
    /// SHA-256 of the client's certificate.
    certificate: Option<[u8; 32]>,
    connection: u64,
    /// The request, and its upload, which may outlive the answer.
    holders: usize,
    is_cancelled: bool,
    waker: Option<Waker>,
}

/// A request's place in the list. It leaves when the last of its guards is dropped.
pub(crate) struct RevocationGuard {
    in_flight: Arc<RequestsInFlight>,
    index: usize,
}

impl RequestsInFlight {
    /// Enters a request. Between the reading of its View and this there must be no await.
    pub(crate) fn guard(
        self: &Arc<Self>,
        credential: Option<CredentialRef>,
        certificate: Option<[u8; 32]>,
        connection: u64,
    ) -> RevocationGuard {
        let place =
            TrackedRequest { credential, certificate, connection, holders: 1, is_cancelled: false, waker: None };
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

    /// Cancels what does not hold by this View; says how many.
    pub(crate) fn check(&self, view: &View, now: Wall) -> usize {
        self.cancel(|place| {
            if place.certificate.is_some_and(|sha256| view.registry.is_certificate_revoked(&sha256)) {
                return true;
            }
            let Some(credential) = &mut place.credential else { return false };
            let Some(renewed) = credential.renewed(view, now) else { return true };
            *credential = renewed;
            false
        })
    }

    /// Cancels what has ended by time; says how many.
    pub(crate) fn check_expiry(&self, now: Wall) -> usize {
        let end_of = |place: &TrackedRequest| place.credential.as_ref().and_then(CredentialRef::not_after);
        self.cancel(|place| end_of(place).is_some_and(|end| now >= end))
    }

    /// Notes that the keys of what is in flight are in use.
    pub(crate) fn note_uses(&self, uses: &KeyUses, now_us: u64) {
        let list = self.list.lock();
        let credentials = list.places.iter().flatten().filter_map(|place| place.credential.as_ref());
        credentials.for_each(|credential| uses.note_all(credential, now_us));
    }

    fn cancel(&self, mut must_end: impl FnMut(&mut TrackedRequest) -> bool) -> usize {
        let mut list = self.list.lock();
        let mut wakers = Vec::new();
        let before = list.cancelled;
        let mut cancelled = before;
        for place in list.places.iter_mut().flatten() {
            if !place.is_cancelled && must_end(place) {
                place.is_cancelled = true;
                cancelled += 1;
                wakers.extend(place.waker.take());
            }
        }
        list.cancelled = cancelled;
        self.some_cancelled.store(cancelled > 0, Ordering::SeqCst);
        drop(list);
        wakers.into_iter().for_each(Waker::wake);
        cancelled - before
    }

    /// Resolves when everything that was cancelled has let go.
    pub(crate) async fn gone(&self) {
        loop {
            let gone = self.gone.notified();
            if self.list.lock().cancelled == 0 {
                return;
            }
            gone.await;
        }
    }

    /// The connections of what was cancelled and has not let go.
    pub(crate) fn lingering(&self) -> Vec<u64> {
        let list = self.list.lock();
        list.places.iter().flatten().filter(|place| place.is_cancelled).map(|place| place.connection).collect()
    }
}

/// Lets something go on until the credential of its request ceases to hold.
///
/// # Errors
/// It has; the future is dropped, and with it whatever it had under way.
pub(crate) fn unless_cancelled<T>(
    guard: Option<&RevocationGuard>,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = Result<T, Rejection>> {
    std::future::poll_fn(move |cx| {
        // First, and not only when there is nothing to do: what never pauses would never be asked.
        if guard.is_some_and(RevocationGuard::is_cancelled) {
            return Poll::Ready(Err(Rejection::new(ProblemType::Unauthenticated, CANCELLED)));
        }
        if let Poll::Ready(done) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(done));
        }
        match guard.map(|guard| guard.poll(cx)) {
            Some(Poll::Ready(())) => Poll::Ready(Err(Rejection::new(ProblemType::Unauthenticated, CANCELLED))),
            _ => Poll::Pending,
        }
    })
}

impl RevocationGuard {
    /// Whether the credential has ceased to hold.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.in_flight.some_cancelled.load(Ordering::SeqCst)
            && self
                .in_flight
                .list
                .lock()
                .places
                .get(self.index)
                .is_some_and(|place| place.as_ref().is_some_and(|one| one.is_cancelled))
    }

    /// Ready when the credential has ceased to hold.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut list = self.in_flight.list.lock();
        match list.places.get_mut(self.index) {
            Some(Some(place)) if !place.is_cancelled => {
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
        if place.is_some_and(|place| place.is_cancelled) {
            list.cancelled = list.cancelled.saturating_sub(1);
            if list.cancelled == 0 {
                self.in_flight.some_cancelled.store(false, Ordering::SeqCst);
                self.in_flight.gone.notify_waiters();
            }
        }
    }
}
