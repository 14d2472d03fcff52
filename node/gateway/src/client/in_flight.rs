//! The authenticated requests that one worker has in flight. A request is cancelled when its credential becomes
//! invalid: its key, token or client certificate is revoked or expires, the overlap of a rotation ends, or its consumer
//! is disabled or deleted. A token also ends when its issuer withdraws it or its signing key.
//!
//! A worker checks its list when a view with changed keys or consumers is published, before that view counts as
//! enforced. It checks for expiry once a second. Both checks run on the worker's own thread, and a request reads its
//! view and enters the list without an `await` in between. So at each check a request is either in the list or has not
//! begun. Requests on routes with `on_revoke: finish` are not in the list.
//!
//! A cancelled request is woken. If it has not ended after 100 ms, its connection is closed, because a request whose
//! client reads nothing is blocked on the socket and would not notice.

use crate::client::key_use::KeyUses;
use access::{
    CredentialRef, KnownToken, ResolvedCredentials,
    problem::{ProblemType, Rejection},
};
use machine::{View, Wall};
use parking_lot::Mutex;
use resources::compile::Compiled;
use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
};
use tokio::sync::Notify;

/// The reason that the access log and the metrics give for a cancelled request.
pub(crate) const CANCELLED: &str = "credential-ended";

/// The requests of one worker that a revocation cancels.
#[derive(Default)]
pub(crate) struct RequestsInFlight {
    list: Mutex<RequestList>,
    /// Whether any cancelled request is still in the list. Almost always false, and read at every step of every
    /// request.
    some_cancelled: AtomicBool,
    /// Notified when the last cancelled request leaves the list.
    gone: Notify,
}

#[derive(Default)]
struct RequestList {
    places: Vec<Option<TrackedRequest>>,
    free: Vec<usize>,
    /// The number of cancelled requests still in the list.
    cancelled: usize,
}

struct TrackedRequest {
    credential: Option<CredentialRef>,
    /// SHA-256 of the client's certificate.
    certificate: Option<[u8; 32]>,
    connection: u64,
    /// The number of guards: the request's, and that of its upload, which may outlive the response.
    holders: usize,
    is_cancelled: bool,
    waker: Option<Waker>,
    /// The task that sends the upload, if that is not the request's own.
    upload_waker: Option<Waker>,
}

/// A request's entry in the list. The entry is removed when its last guard is dropped.
pub(crate) struct RevocationGuard {
    in_flight: Arc<RequestsInFlight>,
    index: usize,
}

impl RequestsInFlight {
    /// Adds a request. There must be no await between reading the request's view and this call.
    pub(crate) fn guard(
        self: &Arc<Self>,
        credential: Option<CredentialRef>,
        certificate: Option<[u8; 32]>,
        connection: u64,
    ) -> RevocationGuard {
        let place = TrackedRequest {
            credential,
            certificate,
            connection,
            holders: 1,
            is_cancelled: false,
            waker: None,
            upload_waker: None,
        };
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

    /// Cancels the requests whose credentials are invalid in this view. Returns how many. `changed` has the resources, if
    /// an issuer has changed since the last check.
    pub(crate) fn check(
        &self,
        view: &View,
        changed: Option<&Compiled>,
        resolved: &ResolvedCredentials,
        now: Wall,
    ) -> usize {
        self.cancel(|place| {
            if place.certificate.is_some_and(|sha256| view.registry.is_certificate_revoked(&sha256)) {
                return true;
            }
            let Some(credential) = &mut place.credential else { return false };
            let Some(renewed) = credential.confirmed(view, changed, resolved, now) else { return true };
            *credential = renewed;
            false
        })
    }

    /// Cancels the requests whose credentials have expired or were withdrawn by their issuer. Returns how many, and the
    /// introspected tokens of the others.
    pub(crate) fn check_expiry(
        &self,
        view: &View,
        resolved: &ResolvedCredentials,
        now: Wall,
    ) -> (usize, Vec<Arc<KnownToken>>) {
        let mut introspected = Vec::new();
        let cancelled = self.cancel(|place| {
            let Some(credential) = &place.credential else { return false };
            let has_ended = credential.has_ended(view, resolved, now);
            introspected.extend(credential.tokens().filter(|known| !has_ended && known.is_introspected()).cloned());
            has_ended
        });
        (cancelled, introspected)
    }

    /// Records a use of the key of every request in flight.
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
                wakers.extend(place.upload_waker.take());
            }
        }
        list.cancelled = cancelled;
        self.some_cancelled.store(cancelled > 0, Ordering::SeqCst);
        drop(list);
        wakers.into_iter().for_each(Waker::wake);
        cancelled - before
    }

    /// Resolves when all cancelled requests have left the list.
    pub(crate) async fn gone(&self) {
        loop {
            let gone = self.gone.notified();
            if self.list.lock().cancelled == 0 {
                return;
            }
            gone.await;
        }
    }

    /// The connection ids of the cancelled requests still in the list.
    pub(crate) fn lingering(&self) -> Vec<u64> {
        let list = self.list.lock();
        list.places.iter().flatten().filter(|place| place.is_cancelled).map(|place| place.connection).collect()
    }
}

/// Runs a future until it completes or the request's credential becomes invalid.
///
/// # Errors
/// If the credential became invalid. The future is dropped, which aborts its work.
pub(crate) fn unless_cancelled<T>(
    guard: Option<&RevocationGuard>,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = Result<T, Rejection>> {
    std::future::poll_fn(move |cx| {
        // Check before polling, not only when pending: a future that is always ready would never be cancelled.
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
    /// Whether the request was cancelled because its credential is no longer valid.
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

    /// Ready when the request is cancelled because its credential is no longer valid.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_in(cx, |place| &mut place.waker)
    }

    /// Like [`Self::poll`], for a separate task that sends the upload. Both tasks are woken.
    pub(crate) fn poll_for_upload(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_in(cx, |place| &mut place.upload_waker)
    }

    fn poll_in(&self, cx: &mut Context<'_>, slot: impl FnOnce(&mut TrackedRequest) -> &mut Option<Waker>) -> Poll<()> {
        let mut list = self.in_flight.list.lock();
        match list.places.get_mut(self.index) {
            Some(Some(place)) if !place.is_cancelled => {
                match slot(place) {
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
