//! One request and its answer: what is learned on the way, kept for the record that is made when the exchange ends,
//! however it ends.

use super::{
    caching::CacheUse,
    cost::{self, MeteredCall},
    filter::ActiveMasks,
    forward::{
        Upload,
        headers::{self, Trace},
    },
    grpc,
    in_flight::RevocationGuard,
    limit::{LimitState, MessageLimits, RouteLimits},
    memory, record,
    traces::{self, TraceNotes},
    tunnel::{NegotiatedUpgrade, StreamUpgrade},
    worker::{Snapshot, Worker},
};
use crate::listen::{
    connection::{self, Connection},
    stream::Stream,
};
use access::{
    Denied, ExchangeOptions, FieldsSeen, Identity, Stage,
    problem::{ProblemType, Rejection},
};
use connections::client_network::client_network;
use http::{HeaderValue, Method, Uri, Version, header, request::Parts};
use machine::{At, Name, Wall, key::KeyId};
use resources::compile::CompiledRoute;
use smallvec::SmallVec;
use std::{
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
};
use tokens::TokenError;

/// One request and its answer.
pub(crate) struct RequestContext {
    pub(crate) connection: Arc<Connection>,
    /// Of HTTP/2.
    pub(crate) stream: Option<Arc<Stream>>,
    pub(crate) snapshot: Arc<Snapshot>,
    /// Whether the node held a valid lease when the request began; the view was read after that was known.
    pub(crate) has_lease: bool,
    pub(crate) stage: Stage,
    /// Whether it is a call of gRPC, which reads refusals in its own way.
    pub(crate) is_grpc: bool,
    /// Which fields it came with.
    pub(crate) seen: FieldsSeen,
    /// Visible ASCII.
    pub(crate) request_id: SmallVec<[u8; 32]>,
    /// The trace that it belongs to, recorded or not.
    pub(crate) trace_parent: Trace,
    /// What its trace will tell, if it is recorded.
    pub(crate) trace: Option<Box<TraceNotes>>,
    pub(crate) client: IpAddr,
    /// Of the page that sends it, if some route says which may.
    pub(crate) origin: Option<HeaderValue>,
    pub(crate) method: Method,
    /// As it was asked for, until it is routed.
    pub(crate) uri: Uri,
    /// The one form that is routed, where it differs from what was asked for.
    pub(crate) canonical: Option<Box<str>>,
    /// Its place among the compiled routes.
    pub(crate) route: Option<usize>,
    pub(crate) consumer: Option<Name>,
    /// The issuer and subject of its token, `corp/alice`.
    pub(crate) subject: Option<Arc<str>>,
    pub(crate) key: Option<KeyId>,
    /// When the secret of the key ends, if that is soon.
    pub(crate) key_end: Option<Wall>,
    pub(crate) upstream: Option<Arc<str>>,
    /// 0 while there is no answer.
    pub(crate) status: u16,
    pub(crate) problem: Option<ProblemType>,
    /// Why it was refused, for operators.
    pub(crate) reason: &'static str,
    pub(crate) limited: LimitState,
    /// What was wrong with the body of a request that passed all the same; empty if nothing was.
    pub(crate) reported: &'static str,
    /// How the cache was used, if its route has one.
    pub(crate) cached: Option<CacheUse>,
    /// What the firewall's rules found, as the log has it; none if they found nothing.
    pub(crate) firewall: Option<Box<str>>,
    /// The masks of its route that hold for the caller.
    pub(crate) masks: ActiveMasks,
    /// What it tells of its cost, if its route asks for that.
    pub(crate) call: Option<Box<MeteredCall>>,
    /// What counts its messages, if it becomes a WebSocket and its route counts them.
    pub(crate) messages: Option<Box<MessageLimits>>,
    pub(crate) upload: Option<Arc<Upload>>,
    /// Its place among what a revocation cuts, once it is forwarded.
    pub(crate) guard: Option<RevocationGuard>,
    /// What the upstream has agreed to, if the request asked for a WebSocket.
    pub(crate) agreed: Option<NegotiatedUpgrade>,
    /// What the client asks of the token for which it trades its credential.
    pub(crate) exchange: Option<Box<ExchangeOptions>>,
    /// The stream of HTTP/2 that is to become one.
    pub(crate) upgrade: Option<Box<StreamUpgrade>>,
    pub(crate) bytes_out: u64,
    /// The client among whose requests in flight it counts, if they are counted.
    pub(crate) counted: Option<IpAddr>,
    /// Whether a part of its body will never be read, so that the connection must end behind the answer.
    pub(crate) leaves_unread: bool,
    /// Whether the answer was given to its last byte.
    pub(crate) finished: bool,
    /// How often its credential was looked into before it could be judged: see [`crate::resolve`].
    pub(crate) resolved: u8,
    /// Cluster time of the decision, once there is one and if there is a log.
    pub(crate) decided: Option<At>,
    /// Microseconds on the boot clock: when the head was there, the decision was made and the upstream began to answer.
    pub(crate) began_us: u64,
    pub(crate) decided_us: u64,
    pub(crate) answered_us: u64,
}

impl RequestContext {
    /// Begins a request whose head has come.
    pub(crate) fn begin(connection: Arc<Connection>, stream: Option<Arc<Stream>>, parts: &mut Parts) -> Box<Self> {
        let worker = &connection.worker;
        let upgrade = stream.as_ref().and_then(|_| StreamUpgrade::read(parts, &worker.random));
        let seen = FieldsSeen::of(&parts.headers);
        let shared = &worker.shared;
        // The order matters to the letter: the real clock after the request has begun, then the lease, then the view. A view
        // that was read before the lease can be older than a lease that was renewed in between, and a clock that was read
        // before the request began can find a lease valid that had ended when it did.
        let began_us = shared.clock.boot_us();
        let has_lease = shared.holds_lease(began_us);
        let snapshot = worker.snapshot();
        connection.request_began();
        if parts.version == Version::HTTP_10 {
            connection.speaks_http_1_0();
        }
        shared.in_flight.fetch_add(1, Ordering::Relaxed);
        let kept = if connection.is_trusted { headers::kept_request_id(&parts.headers) } else { None };
        let request_id = match kept {
            Some(kept) => SmallVec::from_slice(kept.as_bytes()),
            None => SmallVec::from_buf(headers::hex_id([worker.random.next(), worker.random.next()])),
        };
        let client = if connection.is_trusted {
            headers::client_address(&parts.headers, connection.peer, |address| connection::is_trusted(worker, address))
        } else {
            connection.peer
        };
        let (trace, notes) = traces::begin(worker, parts, seen);
        let origin =
            if seen.origin && snapshot.plan.has_cors { parts.headers.get(header::ORIGIN).cloned() } else { None };
        let (is_grpc, method, uri) = (grpc::is_call(parts), parts.method.clone(), parts.uri.clone());
        memory::boxed(|| Self {
            snapshot,
            has_lease,
            stage: Stage::Route,
            is_grpc,
            seen,
            request_id,
            trace_parent: trace,
            trace: notes,
            client,
            origin,
            method,
            uri,
            canonical: None,
            route: None,
            consumer: None,
            subject: None,
            key: None,
            key_end: None,
            upstream: None,
            status: 0,
            problem: None,
            reason: "",
            limited: LimitState::default(),
            reported: "",
            cached: None,
            firewall: None,
            masks: ActiveMasks::default(),
            call: None,
            messages: None,
            upload: None,
            guard: None,
            agreed: None,
            exchange: None,
            upgrade,
            bytes_out: 0,
            counted: None,
            leaves_unread: false,
            finished: false,
            resolved: 0,
            decided: None,
            began_us,
            decided_us: 0,
            answered_us: 0,
            connection,
            stream,
        })
    }

    /// The path for the log: without its query, which may hold anything.
    pub(crate) fn path(&self) -> &str {
        self.canonical.as_deref().unwrap_or_else(|| self.uri.path())
    }

    pub(crate) fn request_id(&self) -> &str {
        str::from_utf8(&self.request_id).unwrap_or_default()
    }

    /// Begins with the lease and the view that are in force now. The order matters as it does in [`Self::begin`].
    pub(crate) fn renew(&mut self) {
        let worker = &self.connection.worker;
        let shared = &worker.shared;
        self.has_lease = shared.holds_lease(shared.clock.boot_us());
        self.snapshot = worker.snapshot();
        self.route = None;
        self.stage = Stage::Route;
    }

    /// Notes for the log what was known of a request when it was refused.
    pub(crate) fn denied(&mut self, denied: Denied) -> Rejection {
        if denied.token == Some(TokenError::UnknownKey) {
            self.connection.worker.shared.settings.unknown_key.notify_one();
        }
        self.stage = denied.stage;
        self.route = denied.route;
        if let Some(identity) = &denied.identity {
            self.identified(identity);
        }
        denied.rejection
    }

    /// Notes who calls.
    pub(crate) fn identified(&mut self, identity: &Identity) {
        self.consumer = identity.caller.consumer().cloned();
        self.subject = identity.token().and_then(|known| known.subject()).cloned();
        self.key = None;
        self.key_end = None;
        if let Some((key, shown)) = identity.credential.key() {
            let shared = &self.connection.worker.shared;
            shared.key_uses.note(&shown.hash, self.began_us);
            self.key = Some(key.id);
            self.key_end = shown.not_after.filter(|end| {
                let notice_ms = u64::try_from(shared.settings.key_notice.as_millis()).unwrap_or(u64::MAX);
                key.is_ending(*end, notice_ms, shared.clock.time().wall)
            });
        }
    }

    /// Whether the credential has ceased to hold.
    pub(crate) fn is_cancelled(&self) -> bool {
        self.guard.as_ref().is_some_and(RevocationGuard::is_cancelled)
    }

    /// Ready when the credential has ceased to hold.
    pub(crate) fn poll_cancelled(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.guard.as_ref().map_or(Poll::Pending, |guard| guard.poll(cx))
    }

    /// Whether the client has not sent the whole body of a request that is forwarded.
    pub(crate) fn is_uploading(&self) -> bool {
        self.upload.as_ref().is_some_and(|upload| !upload.is_received())
    }

    /// Whom it is counted for where each client has a share. None if it comes from a proxy that does not say for whom.
    pub(crate) fn counted_client(&self) -> Option<IpAddr> {
        let is_proxy = self.connection.is_trusted && self.client == self.connection.peer;
        (!is_proxy).then(|| client_network(self.client))
    }

    /// Its route, once it has one.
    pub(crate) fn route(&self) -> Option<&CompiledRoute> {
        self.route.and_then(|route| self.snapshot.plan.compiled.routes.get(route)).map(|route| &**route)
    }

    /// The limits of its route.
    pub(crate) fn limits(&self) -> Option<&RouteLimits> {
        self.route.and_then(|route| self.snapshot.plan.route_states.get(route)).map(|route_state| &route_state.limits)
    }

    /// The request is admitted: notes when, by this machine's clock and the cluster's. Both are read here and not later:
    /// the access log is the witness of who was admitted when.
    pub(crate) fn decide(&mut self, worker: &Worker) {
        self.decided_us = match self.limited.admitted_us {
            0 => worker.shared.clock.boot_us(),
            // Read a moment ago.
            admitted_us => admitted_us,
        };
        self.decided = worker.log.is_kept().then(|| worker.shared.clock.time());
    }

    /// Whether the gateway let it pass.
    pub(crate) fn is_admitted(&self) -> bool {
        self.stage == Stage::Forward
    }
}

impl Drop for RequestContext {
    /// An exchange ends when its answer has been given, or when the client has gone: either way it is recorded.
    fn drop(&mut self) {
        if let Some(client) = self.counted {
            self.connection.worker.shared.client_requests.leave(client);
        }
        let now_us = self.connection.worker.shared.clock.boot_us();
        let reached = self.call.is_some() && cost::may_have_reached(self);
        if let Some(call) = &mut self.call {
            call.settle(&self.connection.worker, reached, now_us);
        }
        record::record(self, now_us);
    }
}
