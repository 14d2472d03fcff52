//! One client connection: what is known of the other side, and what is counted of it. Whether it keeps us waiting is told
//! from that by `watch` (for the streams of HTTP/2 by `stream`); `serving` drives it.

use super::{stream::Stream, tls::PresentedCertificate};
use crate::{
    PinnedConnections, Worker, context::RequestContext, draining::DrainStage, listen::headers_of,
    tunnel::NegotiatedUpgrade,
};
use connections::{ConnectionPhase, ConnectionState};
use http::HeaderValue;
use metrics::counter;
use parking_lot::Mutex;
use std::{
    net::{IpAddr, SocketAddr},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed},
    },
    task::Waker,
};
use strict_http::http1::Fault;

/// One client connection.
pub(crate) struct Connection {
    pub(crate) worker: Arc<Worker>,
    pub(crate) id: u64,
    pub(crate) peer: IpAddr,
    /// As `X-Forwarded-For` says it.
    pub(crate) peer_header: HeaderValue,
    /// Whether the peer may say where a request came from.
    pub(crate) is_trusted: bool,
    /// Which certificate it was shown.
    pub(crate) tls: Option<PresentedCertificate>,
    moved: AtomicU64,
    requests: AtomicU64,
    in_flight: AtomicU32,
    /// Bytes of a request that is not whole have come.
    is_partial: AtomicBool,
    write_waits: AtomicBool,
    body_waits: AtomicU32,
    /// Bytes of request bodies that have come.
    body_bytes: AtomicU64,
    /// Connections to upstreams that are its own.
    pub(crate) pinned: PinnedConnections,
    /// The stream that has begun last, until it runs.
    pub(super) newest: Mutex<Option<Arc<Stream>>>,
    /// A request that became a WebSocket, until its task takes it.
    pub(crate) upgraded: Mutex<Option<(Box<RequestContext>, NegotiatedUpgrade)>>,
    /// It is to end when nothing is in flight: for HTTP/1.
    is_leaving: AtomicBool,
    is_http_1_0: AtomicBool,
    /// An answer broke off.
    is_cut_short: AtomicBool,
    /// What others know of it; told only when that changes, which is not with every request.
    state: Arc<ConnectionState>,
    may_be_closed: AtomicBool,
    /// What the client sent that must not be read.
    wrong: OnceLock<Fault>,
    protocol: Protocol,
    /// How far the node was on its way out when the connection was made.
    born: DrainStage,
}

impl Connection {
    /// `http` or `https`.
    pub(crate) const fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }

    pub(super) fn new(
        worker: Arc<Worker>,
        state: Arc<ConnectionState>,
        peer: SocketAddr,
        tls: Option<PresentedCertificate>,
        protocol: Protocol,
    ) -> Self {
        let peer = peer.ip().to_canonical();
        Self {
            id: worker.next_connection(),
            peer_header: headers_of(peer),
            is_trusted: is_trusted(&worker, peer),
            born: worker.shared.draining.stage(),
            worker,
            peer,
            tls,
            moved: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            in_flight: AtomicU32::new(0),
            is_partial: AtomicBool::new(false),
            write_waits: AtomicBool::new(false),
            body_waits: AtomicU32::new(0),
            body_bytes: AtomicU64::new(0),
            pinned: PinnedConnections::default(),
            newest: Mutex::new(None),
            upgraded: Mutex::default(),
            is_leaving: AtomicBool::new(false),
            is_http_1_0: AtomicBool::new(false),
            is_cut_short: AtomicBool::new(false),
            state,
            may_be_closed: AtomicBool::new(true),
            wrong: OnceLock::new(),
            protocol,
        }
    }

    /// Bytes came or went.
    pub(super) fn moved(&self, came: bool) {
        // Its worker alone writes these: no need for the dearer `fetch_add`.
        self.moved.store(self.moved.load(Relaxed).wrapping_add(1), Relaxed);
        if came {
            self.is_partial.store(true, Relaxed);
        }
    }

    pub(super) fn write_waits(&self, waits: bool) {
        self.write_waits.store(waits, Relaxed);
    }

    /// The header of a request is whole.
    pub(crate) fn request_began(&self) {
        self.requests.fetch_add(1, Relaxed);
        self.in_flight.fetch_add(1, Relaxed);
        self.is_partial.store(false, Relaxed);
        if self.may_be_closed.load(Relaxed) {
            self.may_be_closed.store(false, Relaxed);
            self.state.set(ConnectionPhase::Active);
        }
    }

    /// It has waited for the next request for a while: it may be closed to make room for others.
    pub(super) fn mark_idle(&self) {
        self.may_be_closed.store(true, Relaxed);
        self.state.set(ConnectionPhase::Idle);
    }

    pub(crate) fn request_ended(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
        self.is_partial.store(false, Relaxed);
    }

    /// What came of the next request is not all of it.
    pub(super) fn is_partial(&self) {
        self.is_partial.store(true, Relaxed);
    }

    /// The client's message is not to be read, and nothing behind it: its request is refused.
    pub(super) fn refuse(&self, wrong: Fault) {
        let _ = self.wrong.set(wrong);
    }

    /// What is wrong with the message of the present request, which is the last one then.
    pub(crate) fn fault(&self) -> Option<Fault> {
        self.wrong.get().copied()
    }

    /// Whether a request waits for the client to go on with its body.
    pub(crate) fn waits_for_body(&self, waits: bool) {
        if waits {
            self.body_waits.fetch_add(1, Relaxed);
        } else {
            self.body_waits.fetch_sub(1, Relaxed);
        }
    }

    pub(crate) fn body_came(&self, bytes: u64) {
        self.body_bytes.store(self.body_bytes.load(Relaxed).wrapping_add(bytes), Relaxed);
    }

    /// What the watch goes by.
    pub(super) fn counts(&self) -> ConnectionActivity {
        ConnectionActivity {
            moved: self.moved.load(Relaxed),
            requests: self.requests.load(Relaxed),
            in_flight: self.in_flight.load(Relaxed),
            is_partial: self.is_partial.load(Relaxed),
            write_waits: self.write_waits.load(Relaxed),
            body_waits: self.body_waits.load(Relaxed) > 0,
            body_bytes: self.body_bytes.load(Relaxed),
        }
    }

    /// Whether the answer that is being made is the last one: the client must be told, or it could send its next request
    /// into a connection that closes. HTTP/2 has its own way of saying so.
    pub(crate) fn is_ending(&self) -> bool {
        let stage = self.worker.shared.draining.stage();
        self.protocol == Protocol::Http1 && (stage >= DrainStage::Parting || stage > self.born)
    }

    /// Ends the connection as soon as nothing is in flight on it.
    pub(super) fn leave(&self) {
        self.is_leaving.store(true, Relaxed);
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Relaxed)
    }

    /// The client speaks HTTP/1.0, in which the end of the connection can be the end of an answer.
    pub(crate) fn speaks_http_1_0(&self) {
        self.is_http_1_0.store(true, Relaxed);
    }

    /// An answer breaks off, and the connection with it.
    pub(crate) fn cut_short(&self) {
        self.is_cut_short.store(true, Relaxed);
    }

    /// Whether its end would look like the end of an answer that broke off.
    pub(super) fn ends_in_an_answer(&self) -> bool {
        self.is_http_1_0.load(Relaxed) && self.is_cut_short.load(Relaxed)
    }

    /// Which task looks at the connection.
    pub(super) fn is_driven_by(&self, waker: &Waker) {
        self.state.is_driven_by(waker);
    }

    /// Whether it is to end, whatever is in flight on it.
    pub(super) fn is_ended(&self) -> bool {
        self.state.is_ended()
    }

    /// Whether that is only because others need its place.
    pub(super) fn is_evicted(&self) -> bool {
        self.state.is_evicted()
    }

    /// Looks at the connection again: the node drains.
    pub(crate) fn wake(&self) {
        self.state.wake();
    }

    /// Ends the connection and whatever is in flight on it.
    pub(crate) fn end(&self) {
        self.state.end();
    }
}

/// What is known of a connection at one moment.
pub(super) struct ConnectionActivity {
    /// How often bytes came or went.
    pub(super) moved: u64,
    pub(super) requests: u64,
    pub(super) in_flight: u32,
    pub(super) is_partial: bool,
    pub(super) write_waits: bool,
    pub(super) body_waits: bool,
    pub(super) body_bytes: u64,
}

/// Counts a connection or stream that ends because its client kept us waiting.
pub(super) fn end_stalled(what: &'static str) {
    counter!("quorate_clients_stalled_total", "waiting_for" => what).increment(1);
}

/// Whether an address is one of a proxy that is believed.
pub(crate) fn is_trusted(worker: &Worker, address: IpAddr) -> bool {
    worker.shared.settings.trusted_proxies.iter().any(|network| network.contains(&address))
}

/// Which protocol a connection speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protocol {
    Http1,
    Http2,
}
