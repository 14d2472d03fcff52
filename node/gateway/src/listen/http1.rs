//! Serves HTTP/1 to a client, one request at a time. `strict_http::http1` validates and parses each head in a single
//! pass. A short response is sent in one write.
//!
//! `client` reads requests and watches the client while one is handled, `exchange` runs one request, and `answer`
//! frames the response. `splice` is a shortcut for long bodies. Between requests a connection holds neither buffers
//! nor futures.

mod answer;
mod client;
mod exchange;
mod send_buffer;
mod splice;

use super::{
    serving::{KnownConnection, attend},
    wire::Wire,
};
use crate::{
    io::{client_socket::ClientTransport, memory},
    request::connection::Protocol,
};
use client::{ClientGone, Http1Client};
use exchange::{ExchangeOutcome, exchange};
use std::pin::pin;

/// Serves a connection to its end.
pub(super) fn serve<S>(known: KnownConnection, wire: Wire<S>) -> impl Future<Output = ()> + Send
where
    S: ClientTransport + Send + 'static,
{
    let mut client = Http1Client::new(wire, &known.0);
    async move {
        let connection = &known.0;
        {
            let served = pin!(answer_all(&mut client));
            attend(connection, Protocol::Http1, served, |_| connection.leave()).await;
        }
        if client.close_would_hide_truncation {
            client.wire.abort_on_close();
        }
    }
}

/// Serves requests until the client or the gateway ends the connection.
async fn answer_all<S: ClientTransport + Send>(client: &mut Http1Client<S>) {
    loop {
        // Boxed so that an idle connection holds none of this future. The request moves into the box, so it is not
        // stored twice.
        let exchange = match client.next_request().await {
            Some(request) => Box::into_pin(memory::boxed(|| exchange(client, request))),
            None => break,
        };
        match exchange.await {
            Ok(ExchangeOutcome::Answered) => {}
            Ok(ExchangeOutcome::Last) => break,
            Ok(ExchangeOutcome::Upgraded(mut tunnel)) => {
                std::future::poll_fn(|cx| tunnel.poll(&mut client.wire, cx)).await;
                break;
            }
            Err(ClientGone) => return,
        }
    }
    // Boxed so that the connection's future needs no space for closing until then.
    Box::pin(client.close_gracefully()).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        io::{client_socket::ClientSocket, coalesced_writer::CoalescedWriter},
        request::connection::Connection,
    };
    use connections::ConnectionState;
    use tokio_rustls::server::TlsStream;

    fn size_of_future<A, B, F>(_: impl Fn(A, B) -> F) -> usize {
        size_of::<F>()
    }

    /// A node has tens of thousands of connections, most of them idle. If this test fails, state that only a request
    /// needs is held while waiting for the next one.
    #[test]
    fn an_idle_connection_is_small() {
        let plain = size_of_future(serve::<CoalescedWriter<ClientSocket>>);
        let encrypted = size_of_future(serve::<Box<TlsStream<CoalescedWriter<ClientSocket>>>>);
        let known = size_of::<Connection>() + size_of::<ConnectionState>();
        assert!(plain <= 900 && encrypted <= 900 && known <= 448, "{plain}, {encrypted} and {known} bytes");
    }
}
