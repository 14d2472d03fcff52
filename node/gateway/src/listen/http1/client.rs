//! The read side of an HTTP/1 connection: reads requests, and watches the client while one is handled.

use super::send_buffer::SendBuffer;
use crate::{
    client::{
        body_channel::{self, BodySender},
        client_body::ClientBody,
    },
    forward::deadline::Watch,
    io::client_socket::ClientTransport,
    listen::{serving::GRACEFUL_CLOSE_TIMEOUT, wire::Wire},
    request::connection::Connection,
};
use bytes::Bytes;
use futures::FutureExt as _;
use http_body::Frame;
use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};
use strict_http::http1::{BodyPiece, BodyReader, Bounds, MalformedRequest, ReadRequest, RequestReader};
use tokio::{io::AsyncWriteExt as _, time::timeout};

/// Bytes that a client may keep sending after its request was rejected, before it is cut off (RFC 9112, section 9.6).
/// Closing a socket with unread bytes resets it, and the reset can destroy the response before the client has read it.
/// This covers the data in transit when the response arrives, and clients that send a whole file of ordinary size
/// before they read anything.
const DISCARDED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a client may keep sending after the response.
const LINGER: Duration = Duration::from_secs(2);
/// Bounds of the read size for bodies. The size doubles whenever a read fills the buffer.
const ROOM_BYTES_MIN: usize = 8 * 1024;
const ROOM_BYTES_MAX: usize = 128 * 1024;
/// How much of further requests is read while one is being handled.
const PIPELINED_BYTES_MAX: usize = 32 * 1024;
const CONTINUE: &[u8] = b"HTTP/1.1 100 Continue\r\n\r\n";

pub(super) struct Http1Client<S> {
    pub(super) wire: Wire<S>,
    pub(crate) connection: Arc<Connection>,
    requests: RequestReader,
    /// Bytes waiting to be written.
    pub(crate) out: SendBuffer,
    /// Whether the client may still be sending data that will not be read as a request.
    pub(super) is_unread: bool,
    /// Whether a response to HTTP/1.0 is not completely written. Such a client can take a normal close for its end.
    pub(super) close_would_hide_truncation: bool,
}

/// The part of the current request that the client still has to send.
pub(super) enum RemainingUpload {
    /// Nothing. Next comes another request, or the end of the connection.
    Nothing,
    /// Nothing, and the client is not watched before this deadline: see [`Http1Client::defer_watch`].
    Unwatched(Watch),
    Body(RestOfBody),
    /// Data that will never be read. The connection closes after the response.
    Unread,
}

pub(super) struct RestOfBody {
    reader: BodyReader,
    to: BodySender,
    /// The client waits for `100 Continue` before it sends the body.
    expects_continue: bool,
    room: usize,
}

/// The client has gone.
pub(super) struct ClientGone;

impl<S: ClientTransport> Http1Client<S> {
    pub(super) fn new(wire: Wire<S>, connection: &Arc<Connection>) -> Self {
        let caps = &connection.worker.shared.settings.caps;
        let bounds = Bounds { head_bytes_max: caps.header_bytes_max, fields_max: caps.header_count_max };
        let (connection, requests) = (Arc::clone(connection), RequestReader::new(bounds));
        Self {
            wire,
            connection,
            requests,
            out: SendBuffer::default(),
            is_unread: false,
            close_would_hide_truncation: false,
        }
    }

    /// Waits for the next request. `None` if the connection has closed or must close now.
    pub(super) async fn next_request(&mut self) -> Option<Result<ReadRequest, Box<MalformedRequest>>> {
        std::future::poll_fn(|cx| {
            loop {
                if !self.wire.come.is_empty() {
                    if let Some(read) = self.requests.read(&mut self.wire.come).transpose() {
                        return Poll::Ready(Some(read));
                    }
                    self.connection.is_partial();
                }
                match self.wire.poll_more(cx) {
                    Poll::Ready(Ok(true)) => {}
                    Poll::Ready(_) => return Poll::Ready(None),
                    Poll::Pending if !self.wire.come.is_empty() => return Poll::Pending,
                    Poll::Pending if self.connection.is_leaving() => return Poll::Ready(None),
                    Poll::Pending => {
                        // Most connections are idle most of the time, so free the buffers.
                        (self.wire.come, self.out) = Default::default();
                        return Poll::Pending;
                    }
                }
            }
        })
        .await
    }

    /// Returns the body of a request whose head has been read, and the part still to be received.
    pub(super) fn body(&mut self, mut reader: BodyReader, expects_continue: bool) -> (ClientBody, RemainingUpload) {
        let Some(length) = reader.bytes_left() else { return self.rest_of_body(reader, expects_continue) };
        if length == 0 {
            return (ClientBody::Whole(Bytes::new()), RemainingUpload::Nothing);
        }
        if length <= self.wire.come.len() as u64
            && !expects_continue
            && let Ok(Some(BodyPiece::Data(whole))) = reader.read(&mut self.wire.come)
        {
            return (ClientBody::Whole(whole), RemainingUpload::Nothing);
        }
        self.rest_of_body(reader, expects_continue)
    }

    fn rest_of_body(&self, reader: BodyReader, expects_continue: bool) -> (ClientBody, RemainingUpload) {
        let (to, body) = body_channel::channel(reader.bytes_left());
        let rest = RestOfBody { reader, to, expects_continue, room: ROOM_BYTES_MIN };
        (ClientBody::Http1(body), RemainingUpload::Body(rest))
    }

    /// For a connection's last request. If the socket has not had to wait yet, a disconnect is detected only from the
    /// next scan of the deadlines on, within 50 ms. Most such requests end earlier, and never register their socket.
    pub(super) fn defer_watch(&mut self, rest: &mut RemainingUpload) {
        if matches!(rest, RemainingUpload::Nothing) && !self.wire.socket().is_registered() {
            *rest = RemainingUpload::Unwatched(self.connection.worker.deadlines.watch(Duration::ZERO));
        }
    }

    /// Runs `poll` to completion. Meanwhile passes the request body on, and detects a client disconnect.
    ///
    /// # Errors
    /// If the client disconnects first.
    pub(super) fn meanwhile<T>(
        &mut self,
        rest: &mut RemainingUpload,
        mut poll: impl FnMut(&mut Self, &mut Context<'_>) -> Poll<T>,
    ) -> impl Future<Output = Result<T, ClientGone>> {
        std::future::poll_fn(move |cx| {
            loop {
                if let Poll::Ready(done) = poll(self, cx) {
                    return Poll::Ready(Ok(done));
                }
                // `poll` may be waiting for the data just passed on, so loop.
                ready!(self.poll_rest(rest, cx))?;
            }
        })
    }

    /// Passes on the rest of a request body that outlives its response.
    pub(super) fn finish_body(&mut self, rest: &mut RemainingUpload) -> impl Future<Output = Result<(), ClientGone>> {
        std::future::poll_fn(move |cx| {
            while let RemainingUpload::Body(_) = rest {
                ready!(self.poll_rest(rest, cx))?;
            }
            Poll::Ready(Ok(()))
        })
    }

    /// Passes on the next part of the body when the reader wants it. Pending if there is nothing to pass on.
    fn poll_rest(&mut self, rest: &mut RemainingUpload, cx: &mut Context<'_>) -> Poll<Result<(), ClientGone>> {
        match rest {
            RemainingUpload::Unread => Poll::Pending,
            RemainingUpload::Unwatched(watch) => {
                ready!(watch.poll(cx));
                *rest = RemainingUpload::Nothing;
                Poll::Ready(Ok(()))
            }
            // A pipelined request is handled later. Only reading past it shows whether the client is still there.
            RemainingUpload::Nothing if self.wire.come.len() >= PIPELINED_BYTES_MAX => Poll::Pending,
            RemainingUpload::Nothing => match ready!(self.wire.poll_more(cx)) {
                Ok(true) => Poll::Ready(Ok(())),
                Ok(false) | Err(_) => Poll::Ready(Err(ClientGone)),
            },
            RemainingUpload::Body(body) => {
                let next = if ready!(body.to.poll_wanted(cx)) {
                    ready!(self.poll_body(body, cx))
                } else {
                    Some(self.skip(body, cx))
                };
                if let Some(next) = next
                    && let RemainingUpload::Body(body) = std::mem::replace(rest, next)
                    && matches!(rest, RemainingUpload::Nothing)
                {
                    body.to.finish(cx);
                }
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Passes on the next part of the body. Returns the new state if the body has ended or failed.
    fn poll_body(&mut self, body: &mut RestOfBody, cx: &mut Context<'_>) -> Poll<Option<RemainingUpload>> {
        if body.expects_continue {
            if self.out.is_empty() {
                self.out.copied().extend_from_slice(CONTINUE);
            }
            if ready!(self.out.poll_flush(&mut self.wire, cx)).is_err() {
                return Poll::Ready(Some(RemainingUpload::Unread));
            }
            body.expects_continue = false;
        }
        loop {
            match body.reader.read(&mut self.wire.come) {
                Ok(Some(BodyPiece::End)) => return Poll::Ready(Some(RemainingUpload::Nothing)),
                Ok(Some(BodyPiece::Data(data))) => body.to.send(Frame::data(data), cx),
                Ok(Some(BodyPiece::Trailers(trailers))) => body.to.send(Frame::trailers(trailers), cx),
                Ok(None) => {
                    let room = body.reader.bytes_left().and_then(|left| usize::try_from(left).ok());
                    let room = room.map_or(body.room, |left| left.min(body.room));
                    match ready!(self.wire.poll_more_body(room, cx)) {
                        Ok(true) if self.wire.come.len() >= body.room => {
                            body.room = (body.room * 2).min(ROOM_BYTES_MAX);
                        }
                        Ok(true) => {}
                        Ok(false) | Err(_) => return Poll::Ready(Some(RemainingUpload::Unread)),
                    }
                    continue;
                }
                Err(fault) => {
                    self.connection.uploads.refuse(fault);
                    return Poll::Ready(Some(RemainingUpload::Unread));
                }
            }
            return Poll::Ready(body.reader.is_over().then_some(RemainingUpload::Nothing));
        }
    }

    /// Discards the rest of an unwanted body if it has already arrived. Otherwise the next request is too far off, and
    /// the connection will close.
    fn skip(&mut self, body: &mut RestOfBody, cx: &mut Context<'_>) -> RemainingUpload {
        let mut has_read = false;
        loop {
            match body.reader.read(&mut self.wire.come) {
                Ok(Some(_)) if body.reader.is_over() => return RemainingUpload::Nothing,
                Ok(Some(_)) => {}
                Ok(None) if !has_read && matches!(self.wire.poll_more(cx), Poll::Ready(Ok(true))) => has_read = true,
                Ok(None) | Err(_) => return RemainingUpload::Unread,
            }
        }
    }

    /// Closes the connection. If the client may still be sending, drains its data for up to 2 s so that it can read the
    /// response.
    pub(super) async fn close_gracefully(&mut self) {
        // Only TLS may have to wait, and a timer costs more than the attempt.
        if self.wire.shutdown().now_or_never().is_none() {
            let _ = timeout(GRACEFUL_CLOSE_TIMEOUT, self.wire.shutdown()).await;
        }
        if self.is_unread {
            let _ = timeout(LINGER, self.wire.discard(DISCARDED_BYTES_MAX)).await;
        }
    }
}

impl RemainingUpload {
    /// Called when the response begins. `100 Continue` must not be sent after that.
    pub(super) const fn answer_begins(&mut self) {
        if let Self::Body(body) = self {
            body.expects_continue = false;
        }
    }

    pub(super) const fn is_arriving(&self) -> bool {
        matches!(self, Self::Body(_))
    }

    pub(super) const fn is_unread(&self) -> bool {
        matches!(self, Self::Unread)
    }
}
