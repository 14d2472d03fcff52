//! The authenticated requests that one worker has in flight. A request is cancelled when its credential becomes
//! invalid: its key, token or client certificate is revoked or expires, its key is paused or loses a scope, the overlap
//! of a rotation ends, or its consumer is disabled or deleted. A token also ends when its issuer withdraws it or its
//! signing key. A request is also cancelled when its node is cut off, and so cannot learn of a revocation, or when the
//! cluster may no longer count its place under a limit on requests in flight. So is one whose route stops accepting its
//! team, or whose consumer or address an operator suspends, and one that the policies now deny.
//!
//! A worker checks its list when a view with changed keys or resources is published, before that view counts as
//! enforced. It checks for expiry and for the lease once a second. Both checks run on the worker's own thread, and a request reads its
//! view and enters the list without an `await` in between. So at each check a request is either in the list or has not
//! begun. Requests on routes with `on_revoke: finish` are in the list only for their places. One without a
//! credential is in it from its arrival if its route has policies, and otherwise while its response streams.
//!
//! A cancelled request is woken. If it has not ended after 100 ms, its connection is closed, because a request whose
//! client reads nothing is blocked on the socket and would not notice.

use crate::client::key_use::KeyUses;
use access::{
    CredentialRef, KnownToken, ResolvedCredentials, RunningCheck, RunningRequest, manual_suspension,
    problem::{ProblemType, Rejection},
};
use machine::{Name, View, Wall};
use metrics::counter;
use parking_lot::Mutex;
use reasons::Reason;
use resources::compile::{Compiled, CompiledRoute};
use std::{
    net::IpAddr,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};
use tokio::{sync::Notify, time::Instant};

/// The periodic check is overdue after this long. Less than the shortest fault that cuts a node off.
const CHECK_OVERDUE: Duration = Duration::from_secs(3);

/// The response to a request whose credential became invalid after it had arrived.
pub(crate) const CREDENTIAL_ENDED: Rejection = Rejection::new(ProblemType::Unauthenticated, Reason::CredentialEnded);

/// Why a request was cancelled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cancellation {
    /// Its credential is no longer valid.
    CredentialEnded,
    /// The policies now deny it.
    Denied,
    /// The node is cut off from the cluster.
    LeaseEnded,
    /// An operator has suspended its consumer or its address, for this long.
    Suspended { reason: Reason, seconds: u32 },
}

/// The requests of one worker that a revocation cancels.
#[derive(Default)]
pub(crate) struct RequestsInFlight {
    list: Mutex<RequestList>,
    /// Whether any cancelled request is still in the list. Almost always false, and read at every step of every
    /// request.
    some_cancelled: AtomicBool,
    /// Notified when the last cancelled request leaves the list.
    gone: Notify,
    /// When the periodic check last ran.
    checked: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct RequestList {
    places: Vec<Option<TrackedRequest>>,
    /// Indexed like `places`.
    lines: Vec<RunningRequest>,
    free: Vec<usize>,
    /// The number of cancelled requests still in the list.
    cancelled: usize,
}

/// What the access of a request in flight rests on.
pub(crate) struct TrackedAccess {
    pub(crate) route: Arc<CompiledRoute>,
    pub(crate) credential: Option<CredentialRef>,
    /// SHA-256 of the client's certificate.
    pub(crate) certificate: Option<[u8; 32]>,
    pub(crate) client: IpAddr,
    /// False if the request is in the list only for its places.
    pub(crate) is_revocable: bool,
    /// Whether the request ends when its node is cut off.
    pub(crate) needs_lease: bool,
}

struct TrackedRequest {
    access: TrackedAccess,
    connection: u64,
    /// The number of guards: the request's, and that of its upload, which may outlive the response.
    holders: usize,
    cancellation: Option<Cancellation>,
    /// Whether the request waits for tokens. That wait has its own deadline, and ends with a check of the lease.
    waits_for_tokens: bool,
    /// The earliest [`allowances::TakenPlace::epoch`] among its places, if it has any.
    place_epoch: Option<u64>,
    waker: Option<Waker>,
    /// The task that sends the upload, if that is not the request's own.
    upload_waker: Option<Waker>,
}

/// A request's entry in the list. The entry is removed when its last guard is dropped.
pub(crate) struct RevocationGuard {
    in_flight: Arc<RequestsInFlight>,
    index: usize,
}

impl Cancellation {
    /// The response to a request that has none yet. Its reason is also the one that the access log gives.
    pub(crate) fn rejection(self) -> Rejection {
        match self {
            Self::CredentialEnded => CREDENTIAL_ENDED,
            Self::Denied => Rejection::new(ProblemType::Forbidden, Reason::NotPermitted),
            Self::Suspended { reason, seconds } => {
                Rejection::new(ProblemType::Suspended, reason).retrying_after(seconds.into())
            }
            Self::LeaseEnded => Rejection::new(ProblemType::Isolated, Reason::LeaseEnded),
        }
    }
}

impl RequestsInFlight {
    /// Adds a request. There must be no await between reading the request's view and this call.
    #[inline]
    pub(crate) fn guard(
        self: &Arc<Self>,
        access: TrackedAccess,
        connection: u64,
        describe: impl FnOnce(&mut RunningRequest),
    ) -> RevocationGuard {
        let place = TrackedRequest {
            access,
            connection,
            holders: 1,
            cancellation: None,
            waits_for_tokens: false,
            place_epoch: None,
            waker: None,
            upload_waker: None,
        };
        let mut list = self.list.lock();
        let index = match list.free.pop() {
            Some(index) => index,
            None => {
                list.places.push(None);
                list.lines.push(RunningRequest::default());
                list.places.len() - 1
            }
        };
        if let Some(free) = list.places.get_mut(index) {
            *free = Some(place);
        }
        if let Some(line) = list.lines.get_mut(index) {
            describe(line);
        }
        RevocationGuard { in_flight: Arc::clone(self), index }
    }

    /// Cancels the requests whose credentials are invalid in this view. `changed` has the resources, if an issuer has
    /// changed since the last check.
    pub(crate) fn check(&self, view: &View, changed: Option<&Compiled>, resolved: &ResolvedCredentials, now: Wall) {
        self.cancel(Cancellation::CredentialEnded, |place| {
            if place.access.certificate.is_some_and(|sha256| view.registry.is_certificate_revoked(&sha256)) {
                return true;
            }
            let Some(credential) = &mut place.access.credential else { return false };
            let Some(renewed) = credential.confirmed(view, changed, resolved, now) else { return true };
            *credential = renewed;
            false
        });
    }

    /// Cancels the requests whose routes no longer accept the team of their caller.
    pub(crate) fn check_teams(&self, compiled: &Compiled) {
        if compiled.has_teams() {
            self.cancel(Cancellation::CredentialEnded, |place| {
                let known = place.access.credential.as_ref().zip(compiled.route_named(&place.access.route.name));
                known.is_some_and(|(credential, route)| !credential.is_of_accepted_team(compiled, route))
            });
        }
    }

    /// Cancels the requests that the policies now deny. Evaluates them only if they or the caller have changed.
    pub(crate) fn check_policies(&self, check: &RunningCheck<'_>, is_edited: impl Fn(&CredentialRef) -> bool) {
        self.cancel_denied(check, |access, line| {
            check.follow(&mut access.route, line) || access.credential.as_ref().is_some_and(&is_edited)
        });
    }

    /// Cancels the requests that the policies deny by what the issuer now says of their opaque token.
    pub(crate) fn check_claims(&self, check: &RunningCheck<'_>) {
        self.cancel_denied(check, |access, _| access.credential.as_ref().is_some_and(|it| check.has_other_claims(it)));
    }

    fn cancel_denied(
        &self,
        check: &RunningCheck<'_>,
        has_changed: impl Fn(&mut TrackedAccess, &RunningRequest) -> bool,
    ) {
        self.cancel_each(|TrackedRequest { access, .. }, line| {
            let is_due = access.is_revocable && has_changed(access, line);
            (is_due && check.denies(&access.route, line, access.credential.as_ref(), access.client))
                .then_some(Cancellation::Denied)
        });
    }

    /// Cancels the requests whose address or consumer an operator has suspended.
    pub(crate) fn check_suspensions(&self, view: &View, now: Wall) {
        let registry = &view.registry;
        if registry.manual_suspensions.is_empty() {
            return;
        }
        self.cancel_each(|place, _| {
            let credential = place.access.credential.as_ref();
            let (reason, (_, suspension)) = match manual_suspension::of_address(registry, place.access.client, now) {
                Some(found) => (Reason::SuspendedAddress, found),
                None => (Reason::SuspendedConsumer, manual_suspension::of_caller(registry, credential?, now)?),
            };
            let seconds = u32::try_from(suspension.until.0.saturating_sub(now.0).div_ceil(1_000)).unwrap_or(u32::MAX);
            Some(Cancellation::Suspended { reason, seconds })
        });
    }

    /// Cancels the requests whose credentials have expired or were withdrawn by their issuer. Returns the
    /// introspected tokens of the others.
    pub(crate) fn check_expiry(&self, view: &View, resolved: &ResolvedCredentials, now: Wall) -> Vec<Arc<KnownToken>> {
        let mut introspected = Vec::new();
        self.cancel(Cancellation::CredentialEnded, |place| {
            let Some(credential) = &place.access.credential else { return false };
            let has_ended = credential.has_ended(view, resolved, now);
            introspected.extend(credential.tokens().filter(|known| !has_ended && known.is_introspected()).cloned());
            has_ended
        });
        introspected
    }

    /// Cancels the requests of all routes but those that the node serves without a lease.
    pub(crate) fn cut_off(&self, is_served: impl Fn(&Name) -> bool) {
        self.cancel(Cancellation::LeaseEnded, |place| {
            place.access.needs_lease && !place.waits_for_tokens && !is_served(&place.access.route.name)
        });
    }

    /// Cancels the requests that hold a place from before `first_epoch`.
    pub(crate) fn end_places(&self, first_epoch: u64) {
        let is_lost =
            |it: &mut TrackedRequest| !it.waits_for_tokens && it.place_epoch.is_some_and(|it| it < first_epoch);
        self.cancel(Cancellation::LeaseEnded, is_lost);
    }

    /// Records that the periodic check runs, and frees what ended requests have left.
    pub(crate) fn note_check(&self) {
        let RequestList { places, lines, .. } = &mut *self.list.lock();
        places.iter().zip(lines).filter(|(place, _)| place.is_none()).for_each(|(_, line)| line.release());
        *self.checked.lock() = Some(Instant::now());
    }

    /// Whether any cancelled request is still in the list.
    pub(crate) fn has_cancelled(&self) -> bool {
        self.some_cancelled.load(Ordering::SeqCst)
    }

    /// Records a use of the key of every request in flight.
    pub(crate) fn note_uses(&self, uses: &KeyUses, now_us: u64) {
        let list = self.list.lock();
        let credentials = list.places.iter().flatten().filter_map(|place| place.access.credential.as_ref());
        credentials.for_each(|credential| uses.note_all(credential, now_us));
    }

    fn cancel(&self, why: Cancellation, mut must_end: impl FnMut(&mut TrackedRequest) -> bool) {
        self.cancel_each(|place, _| must_end(place).then_some(why));
    }

    fn cancel_each(&self, mut cause: impl FnMut(&mut TrackedRequest, &RunningRequest) -> Option<Cancellation>) {
        let mut list = self.list.lock();
        let mut wakers = Vec::new();
        let before = list.cancelled;
        let mut cancelled = before;
        let RequestList { places, lines, .. } = &mut *list;
        for (place, line) in places.iter_mut().zip(&*lines) {
            if let Some(place) = place.as_mut().filter(|place| place.cancellation.is_none())
                && let Some(why) = cause(place, line)
            {
                place.cancellation = Some(why);
                cancelled += 1;
                wakers.extend(place.waker.take());
                wakers.extend(place.upload_waker.take());
            }
        }
        list.cancelled = cancelled;
        self.some_cancelled.store(cancelled > 0, Ordering::SeqCst);
        drop(list);
        wakers.into_iter().for_each(Waker::wake);
        if cancelled > before {
            counter!(metric_names::REQUESTS_CUT_TOTAL).increment((cancelled - before) as u64);
        }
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
        list.places
            .iter()
            .flatten()
            .filter(|place| place.cancellation.is_some())
            .map(|place| place.connection)
            .collect()
    }
}

/// Runs a future until it completes or the request is cancelled.
///
/// # Errors
/// If the request was cancelled. The future is dropped, which aborts its work.
pub(crate) fn unless_cancelled<T>(
    guard: Option<&RevocationGuard>,
    mut future: Pin<&mut impl Future<Output = T>>,
) -> impl Future<Output = Result<T, Rejection>> {
    std::future::poll_fn(move |cx| {
        // Check before polling, not only when pending: a future that is always ready would never be cancelled.
        if let Some(cancellation) = guard.and_then(RevocationGuard::cancellation) {
            return Poll::Ready(Err(cancellation.rejection()));
        }
        if let Poll::Ready(done) = future.as_mut().poll(cx) {
            return Poll::Ready(Ok(done));
        }
        guard.map_or(Poll::Pending, |guard| guard.poll(cx)).map(|cancellation| Err(cancellation.rejection()))
    })
}

impl RevocationGuard {
    /// Why the request was cancelled, if it was.
    pub(crate) fn cancellation(&self) -> Option<Cancellation> {
        if !self.in_flight.has_cancelled() {
            return None;
        }
        self.in_flight.list.lock().places.get(self.index)?.as_ref()?.cancellation
    }

    /// Yields while the periodic check is overdue. When a paused process resumes, its sockets are served before its
    /// timers, and a stream would relay what was sent during the pause.
    pub(crate) fn poll_checked(&self, cx: &mut Context<'_>) -> Poll<()> {
        if self.in_flight.checked.lock().is_none_or(|checked| checked.elapsed() < CHECK_OVERDUE) {
            return Poll::Ready(());
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Whether the request's route has other policies now, and they deny it.
    pub(crate) fn is_denied_by_new_policies(&self, check: &RunningCheck<'_>) -> bool {
        let RequestList { places, lines, .. } = &mut *self.in_flight.list.lock();
        let (Some(Some(TrackedRequest { access, .. })), Some(line)) =
            (places.get_mut(self.index), lines.get(self.index))
        else {
            return false;
        };
        check.follow(&mut access.route, line)
            && check.denies(&access.route, line, access.credential.as_ref(), access.client)
    }

    /// Records whether the request waits for tokens.
    pub(crate) fn set_waiting_for_tokens(&self, is_waiting: bool) {
        if let Some(Some(place)) = self.in_flight.list.lock().places.get_mut(self.index) {
            place.waits_for_tokens = is_waiting;
        }
    }

    /// Records the earliest epoch among the request's places.
    pub(crate) fn set_place_epoch(&self, epoch: Option<u64>) {
        if let Some(Some(request)) = self.in_flight.list.lock().places.get_mut(self.index) {
            request.place_epoch = epoch;
        }
    }

    /// Ready when the request is cancelled.
    pub(crate) fn poll(&self, cx: &mut Context<'_>) -> Poll<Cancellation> {
        self.poll_in(cx, |place| &mut place.waker)
    }

    /// Like [`Self::poll`], for a separate task that sends the upload. Both tasks are woken.
    pub(crate) fn poll_for_upload(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.poll_in(cx, |place| &mut place.upload_waker).map(drop)
    }

    fn poll_in(
        &self,
        cx: &mut Context<'_>,
        slot: impl FnOnce(&mut TrackedRequest) -> &mut Option<Waker>,
    ) -> Poll<Cancellation> {
        let mut list = self.in_flight.list.lock();
        let Some(Some(place)) = list.places.get_mut(self.index) else {
            return Poll::Ready(Cancellation::CredentialEnded);
        };
        if let Some(cancellation) = place.cancellation {
            return Poll::Ready(cancellation);
        }
        match slot(place) {
            Some(waker) => waker.clone_from(cx.waker()),
            empty => *empty = Some(cx.waker().clone()),
        }
        Poll::Pending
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
        if place.is_some_and(|place| place.cancellation.is_some()) {
            list.cancelled = list.cancelled.saturating_sub(1);
            if list.cancelled == 0 {
                self.in_flight.some_cancelled.store(false, Ordering::SeqCst);
                self.in_flight.gone.notify_waiters();
            }
        }
    }
}
