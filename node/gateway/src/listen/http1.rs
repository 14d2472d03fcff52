//! HTTP/1 with a client: one request after the other. The bytes of a head are read once, by `strict_http::http1`, which
//! judges them and hands on their parts; an answer is written in one piece where it is short.
//!
//! `client` reads requests and looks after the client while one is answered, `exchange` is the way of one request,
//! `answer` frames what it is answered. Between requests a connection holds neither buffers nor futures.

mod answer;
mod body_channel;
mod client;
mod date;
mod exchange;
mod send_buffer;

pub(crate) use body_channel::BodyReceiver;
pub(crate) use date::DateField;

use super::{
    connection::Protocol,
    serving::{KnownConnection, attend},
    wire::Wire,
};
use crate::{coalesced_writer::Abort, memory};
use client::{ClientGone, Http1Client};
use exchange::{ExchangeOutcome, exchange};
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncWrite};

/// Serves a connection to its end.
pub(super) fn serve<S>(known: KnownConnection, wire: Wire<S>) -> impl Future<Output = ()> + Send
where
    S: AsyncRead + AsyncWrite + Abort + Unpin + Send + 'static,
{
    let mut client = Http1Client::new(wire, &known.0);
    async move {
        let connection = &known.0;
        {
            let served = pin!(answer_all(&mut client));
            attend(connection, Protocol::Http1, served, |_| connection.leave()).await;
        }
        if connection.ends_in_an_answer() {
            client.wire.abort_on_close();
        }
    }
}

/// Answers requests until the client or the gateway ends the connection.
async fn answer_all<S: AsyncRead + AsyncWrite + Unpin + Send>(client: &mut Http1Client<S>) {
    loop {
        // Boxed, so that nothing of it is left while the connection rests; and no request is held beside its box.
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
    // Boxed, so that a connection has no room for its end before that comes.
    Box::pin(client.say_goodbye()).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{coalesced_writer::CoalescedWriter, listen::connection::Connection};
    use connections::ConnectionState;
    use tokio::net::TcpStream;
    use tokio_rustls::server::TlsStream;

    fn size_of_future<A, B, F>(_: impl Fn(A, B) -> F) -> usize {
        size_of::<F>()
    }

    /// There are tens of thousands of these in a node, and most of them rest. If this test fails, something that only a request needs is
    /// held over the wait for the next one.
    #[test]
    fn a_connection_at_rest_is_small() {
        let plain = size_of_future(serve::<CoalescedWriter<TcpStream>>);
        let encrypted = size_of_future(serve::<Box<TlsStream<CoalescedWriter<TcpStream>>>>);
        let known = size_of::<Connection>() + size_of::<ConnectionState>();
        assert!(plain <= 900 && encrypted <= 900 && known <= 448, "{plain}, {encrypted} and {known} bytes");
    }
}
