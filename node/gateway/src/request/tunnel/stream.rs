//! WebSockets over one HTTP/2 stream (RFC 8441). The client sends `CONNECT` without a `Sec-WebSocket-Key`. The gateway
//! converts that into the equivalent HTTP/1.1 request, which passes the usual stages, and checks the upstream's
//! response against a key of its own.

use super::{GRACEFUL_CLOSE_TIMEOUT, NegotiatedUpgrade, Tunnel, write_upgrade};
use crate::{
    io::{
        http2_stream::{Http2Receiver, Http2Sender},
        random::Random,
    },
    request::context::RequestContext,
};
use access::problem::{ProblemType, Rejection};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::{Engine, engine::general_purpose::STANDARD};
use bytes::Bytes;
use futures::FutureExt;
use h2::ext::Protocol;
use http::{HeaderValue, Method, Response, StatusCode, header, request::Parts};
use reasons::Reason;
use std::{
    io,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf},
    time::timeout,
};

/// The suffix that an upstream appends to the key before hashing it (RFC 6455, section 1.3).
const KEY_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// A client's request for a WebSocket on its stream.
pub(crate) struct StreamUpgrade {
    /// The `Sec-WebSocket-Accept` value expected from the upstream.
    accept: String,
}

impl StreamUpgrade {
    /// Converts a `CONNECT` into the equivalent HTTP/1.1 upgrade request. `None` if it is not a `CONNECT` for a
    /// WebSocket.
    pub(crate) fn read(parts: &mut Parts, random: &Random) -> Option<Box<Self>> {
        if parts.method != Method::CONNECT || parts.extensions.get::<Protocol>()?.as_str() != "websocket" {
            return None;
        }
        let key = STANDARD.encode([random.next().to_ne_bytes(), random.next().to_ne_bytes()].concat());
        parts.method = Method::GET;
        write_upgrade(&mut parts.headers);
        parts.headers.insert(header::SEC_WEBSOCKET_KEY, HeaderValue::from_str(&key).ok()?);
        Some(Box::new(Self { accept: accept_of(&key) }))
    }

    /// Checks the upstream's upgrade response, and converts it into the response to the `CONNECT`.
    pub(crate) fn accept<B>(&self, response: &mut Response<B>) -> Result<(), Rejection> {
        let headers = response.headers_mut();
        if headers.remove(header::SEC_WEBSOCKET_ACCEPT).is_none_or(|accept| accept != self.accept) {
            let problem = ProblemType::UpstreamUnavailable { sent: true };
            return Err(Rejection::new(problem, Reason::WebsocketNotAccepted));
        }
        headers.remove(header::CONTENT_LENGTH);
        *response.status_mut() = StatusCode::OK;
        Ok(())
    }
}

/// Runs a WebSocket to its end, on the stream of its `CONNECT`.
pub(crate) async fn carry_stream(
    context: Box<RequestContext>,
    agreed: NegotiatedUpgrade,
    receiver: Http2Receiver,
    sender: Http2Sender,
) {
    let connection = Arc::clone(&context.connection);
    let mut tunnel = Tunnel::new(context, agreed);
    let mut client = TunnelStream { receiver, unread: Bytes::new(), sender, is_shut_down: false };
    let mut closing = pin!(connection.draining().closing().fuse());
    std::future::poll_fn(|cx| {
        // The tunnel itself checks whether the node is draining. This poll only registers the waker.
        let _ = closing.as_mut().poll(cx);
        tunnel.poll(&mut client, cx)
    })
    .await;
    drop(tunnel);
    let _ = timeout(GRACEFUL_CLOSE_TIMEOUT, client.shutdown()).await;
}

/// The two directions of an HTTP/2 stream as one byte stream.
struct TunnelStream {
    receiver: Http2Receiver,
    /// The rest of the last piece received.
    unread: Bytes,
    sender: Http2Sender,
    is_shut_down: bool,
}

impl AsyncRead for TunnelStream {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        while self.unread.is_empty() {
            // A reset ends the tunnel as the end of the stream does.
            let Some(Ok(frame)) = ready!(self.receiver.poll_frame(cx)) else { return Poll::Ready(Ok(())) };
            self.unread = frame.into_data().unwrap_or_default();
        }
        let count = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TunnelStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        ready!(self.as_mut().poll_flush(cx))?;
        self.sender.push(Bytes::copy_from_slice(bytes), false);
        // The bytes are accepted even if they have to wait for the window.
        let _ = self.poll_flush(cx)?;
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.sender.poll_queued(cx).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.as_mut().poll_flush(cx))?;
        if !std::mem::replace(&mut self.is_shut_down, true) {
            self.sender.push(Bytes::new(), true);
        }
        self.poll_flush(cx)
    }
}

fn accept_of(key: &str) -> String {
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, format!("{key}{KEY_SUFFIX}").as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_accept_key_matches_the_example_in_rfc_6455() {
        assert_eq!(accept_of("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }
}
