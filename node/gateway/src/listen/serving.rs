//! Serves one connection to its end, and watches it for timeouts. The protocols themselves are in `http1` and `http2`.

use super::{
    admission::AdmittedConnection,
    http1, http2,
    watch::{ConnectionHealth, ConnectionWatch},
    wire::Wire,
};
use crate::{
    io::client_socket::ClientTransport,
    request::connection::{Connection, Protocol, end_stalled},
    tls::PresentedCertificate,
};
use bytes::BytesMut;
use futures::future::BoxFuture;
use std::{
    net::SocketAddr,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::{
    task::coop::unconstrained,
    time::{Instant, sleep},
};

/// Timeout for gracefully closing an idle connection.
pub(super) const GRACEFUL_CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Serves a connection to its end. `prefix` has already been read. Boxed, so that the future that sets up a connection
/// needs no space for serving it.
pub(super) fn serve<S>(
    place: &AdmittedConnection,
    peer: SocketAddr,
    tls: Option<PresentedCertificate>,
    protocol: Protocol,
    stream: S,
    prefix: BytesMut,
) -> BoxFuture<'static, ()>
where
    S: ClientTransport + Send + 'static,
{
    let worker = Arc::clone(place.worker());
    let connection = Arc::new(Connection::new(
        Arc::clone(&worker),
        Arc::clone(&place.state),
        peer,
        (tls, place.used_tls),
        protocol,
        place.is_for_decisions,
        place.named.clone(),
    ));
    worker.connections.lock().insert(connection.id, Arc::clone(&place.state));
    let known = KnownConnection(Arc::clone(&connection));
    let wire = Wire::new(stream, prefix, connection);
    match protocol {
        Protocol::Http1 => Box::pin(http1::serve(known, wire)),
        Protocol::Http2 => Box::pin(http2::serve(known, wire)),
    }
}

/// A connection registered with its worker, until this is dropped.
pub(super) struct KnownConnection(pub(super) Arc<Connection>);

impl Drop for KnownConnection {
    fn drop(&mut self) {
        self.0.worker.connections.lock().remove(&self.0.id);
    }
}

/// Drives the future that serves a connection, and ends it when the node drains or the client stalls. `shut_down` tells
/// the future to finish as soon as nothing is in flight.
pub(super) async fn attend<F: Future>(
    connection: &Connection,
    protocol: Protocol,
    mut served: Pin<&mut F>,
    shut_down: impl Fn(Pin<&mut F>),
) {
    let mut watch = ConnectionWatch::new(&connection.worker.shared.settings.caps, protocol, connection.is_trusted);
    let mut timer = pin!(sleep(watch.interval));
    let mut is_shut_down = false;
    let mut is_closing = false;
    let mut evicted_until = None;
    // A task's waker never changes, so it is registered only once.
    let mut is_known = false;
    // Whether the timer has that waker. Until it fires, it then need not be polled.
    let mut is_timer_set = false;
    std::future::poll_fn(|cx: &mut Context<'_>| {
        if !is_known {
            is_known = true;
            connection.register_waker(cx.waker());
        }
        loop {
            if connection.is_ended() {
                let may_say_goodbye = protocol == Protocol::Http2 && connection.is_evicted();
                match evicted_until {
                    // Send GOAWAY, because a request may be in transit: the client learns whether it was accepted.
                    None if may_say_goodbye => {
                        let until = Instant::now() + GRACEFUL_CLOSE_TIMEOUT;
                        evicted_until = Some(until);
                        timer.as_mut().reset(until);
                        is_timer_set = false;
                        if !is_shut_down {
                            is_shut_down = true;
                            shut_down(served.as_mut());
                        }
                    }
                    Some(until) if may_say_goodbye && Instant::now() < until => {}
                    _ => return Poll::Ready(()),
                }
            }
            let draining = connection.draining();
            if !is_closing && draining.is_closing() {
                is_closing = true;
                match protocol {
                    // GOAWAY tells the client to open no more streams, and then which streams were accepted.
                    Protocol::Http2 => {
                        is_shut_down = true;
                        shut_down(served.as_mut());
                    }
                    // A shutdown would close an idle connection at once, although a request may be in transit.
                    Protocol::Http1 => {
                        watch.hurry(draining.last_call());
                        timer.as_mut().reset(Instant::now());
                        is_timer_set = false;
                    }
                }
            }
            if served.as_mut().poll(cx).is_ready() {
                return Poll::Ready(());
            }
            if is_timer_set && !timer.is_elapsed() {
                return Poll::Pending;
            }
            // Unconstrained, because a task without budget would not register its waker.
            is_timer_set = pin!(unconstrained(timer.as_mut())).poll(cx).is_pending();
            if is_timer_set {
                return Poll::Pending;
            }
            let now = Instant::now();
            match watch.check(connection, now) {
                ConnectionHealth::Fine => {}
                ConnectionHealth::Silent => connection.mark_idle(),
                ConnectionHealth::Idle if is_shut_down => return Poll::Ready(()),
                ConnectionHealth::Idle => {
                    is_shut_down = true;
                    shut_down(served.as_mut());
                }
                ConnectionHealth::Stalled(what) => {
                    end_stalled(what);
                    connection.abandon();
                    return Poll::Ready(());
                }
            }
            timer.as_mut().reset(now + watch.interval);
        }
    })
    .await;
}
