//! The two directions of one HTTP/2 stream, towards a client or an upstream: flow control, and where a body ends. The
//! `h2` crate frames them, and checks a received body against its `Content-Length`.
//!
//! Every call into `h2` takes its connection's lock, so what is known here is not asked again.

use bytes::Bytes;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, HeaderName, header};
use http_body::{Body, Frame, SizeHint};
use smallvec::SmallVec;
use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

/// The default size of a frame. A piece claims at most this much of the connection's window while it waits.
const FRAME_BYTES: usize = 16 * 1024;

/// Receives a body. The sender may send more as each piece is taken.
pub(crate) struct Http2Receiver {
    stream: RecvStream,
    /// Bytes still to come, if the length was declared.
    left: Option<u64>,
    is_over: bool,
}

/// Sends a body. It takes the next piece only when the receiver's window has room for some of the last one.
pub(crate) struct Http2Sender {
    stream: SendStream<Bytes>,
    /// The piece that waits for room in the window.
    waiting: Option<Bytes>,
    /// Whether the body has no further piece.
    has_last: bool,
    /// How many bytes may still be queued without waiting for the window.
    early_bytes: usize,
}

/// The stream was reset, or its connection has ended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StreamClosed;

/// How the sending of a body ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SentBody {
    Complete,
    /// The body broke off. The stream is still open, and must be reset.
    Broken,
    /// The stream closed before the body's end.
    Unwanted,
}

/// Which of the headers that a sender may have to add are present.
#[derive(Clone, Copy, Default)]
pub(crate) struct PresentHeaders {
    pub(crate) date: bool,
    pub(crate) content_length: bool,
}

/// Prepares a head for HTTP/2 in one pass, which costs less than a lookup for each name. Removes the headers that HTTP/2
/// forbids (RFC 9113, 8.2.2), and keeps values that change all the time out of the compression table.
///
/// `h2` compares a value with every earlier one of the same name in that table, which a minute of dates would fill. The
/// first head of a connection (`is_first`) does enter them, so that later heads can refer to the names.
pub(crate) fn prepare_headers(headers: &mut HeaderMap, is_first: bool) -> PresentHeaders {
    let mut present = PresentHeaders::default();
    let mut forbidden = SmallVec::<HeaderName, 2>::new();
    for (name, value) in headers.iter_mut() {
        match name.as_str() {
            "date" | "grpc-timeout" | "traceparent" | "x-request-id" => {
                present.date |= name == header::DATE;
                value.set_sensitive(!is_first);
            }
            "content-length" => present.content_length = true,
            "te" if value == "trailers" => {}
            "connection" | "keep-alive" | "proxy-connection" | "te" | "transfer-encoding" | "upgrade" => {
                forbidden.push(name.clone());
            }
            _ => {}
        }
    }
    for name in &forbidden {
        headers.remove(name);
    }
    present
}

impl Http2Receiver {
    /// `headers` are those of the message whose body this is.
    pub(crate) fn new(stream: RecvStream, headers: &HeaderMap) -> Self {
        let is_over = stream.is_end_stream();
        let declared = || headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok();
        Self { stream, left: if is_over { Some(0) } else { declared() }, is_over }
    }

    /// Polls the next piece of the body, or its trailers.
    pub(crate) fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, StreamClosed>>> {
        if self.is_over {
            return Poll::Ready(None);
        }
        let trailers = match ready!(self.stream.poll_data(cx)) {
            Some(Ok(data)) => {
                // Fails only for more bytes than were received.
                let _ = self.stream.flow_control().release_capacity(data.len());
                self.left = self.left.map(|left| left.saturating_sub(data.len() as u64));
                self.is_over = self.stream.is_end_stream();
                return Poll::Ready(Some(Ok(Frame::data(data))));
            }
            Some(Err(error)) => Err(error),
            None => ready!(self.stream.poll_trailers(cx)),
        };
        let trailers = match trailers {
            Ok(trailers) => trailers,
            // Without `END_STREAM`, a body is complete only if all of its declared length came before the reset.
            Err(error) if error.reason() == Some(Reason::NO_ERROR) && self.left == Some(0) => None,
            Err(_) => return Poll::Ready(Some(Err(StreamClosed))),
        };
        self.is_over = true;
        Poll::Ready(trailers.map(|trailers| Ok(Frame::trailers(trailers))))
    }

    /// Whether the body has been read to its end.
    pub(crate) const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Bytes still to come, if the length is known.
    pub(crate) const fn bytes_left(&self) -> Option<u64> {
        self.left
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.left.map_or_else(SizeHint::default, SizeHint::with_exact)
    }
}

impl Http2Sender {
    pub(crate) const fn of_response(stream: SendStream<Bytes>) -> Self {
        Self { stream, waiting: None, has_last: false, early_bytes: 0 }
    }

    /// A request's stream has no window until its head is written. One frame of its body is queued regardless, so that
    /// a short request leaves in one write.
    pub(crate) const fn of_request(stream: SendStream<Bytes>) -> Self {
        Self { stream, waiting: None, has_last: false, early_bytes: FRAME_BYTES }
    }

    /// Sends as much of the body as has arrived and fits. Must not be polled again once it is ready.
    pub(crate) fn poll_body<B>(&mut self, body: &mut B, cx: &mut Context<'_>) -> Poll<SentBody>
    where
        B: Body<Data = Bytes> + Unpin,
    {
        loop {
            if ready!(self.poll_queued(cx)).is_err() {
                return Poll::Ready(SentBody::Unwanted);
            }
            if self.has_last {
                return Poll::Ready(SentBody::Complete);
            }
            match Pin::new(&mut *body).poll_frame(cx) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data().map_err(Frame::into_trailers) {
                    Ok(data) => self.push(data, body.is_end_stream()),
                    Err(Ok(trailers)) => {
                        let sent = self.stream.send_trailers(trailers);
                        return Poll::Ready(sent.map_or(SentBody::Broken, |()| SentBody::Complete));
                    }
                    Err(Err(_)) => {}
                },
                Poll::Ready(None) => self.push(Bytes::new(), true),
                Poll::Ready(Some(Err(_))) => return Poll::Ready(SentBody::Broken),
                Poll::Pending => return self.stream.poll_reset(cx).map(|_| SentBody::Unwanted),
            }
        }
    }

    /// Whether a piece waits for room in the window.
    pub(crate) const fn holds_piece(&self) -> bool {
        self.waiting.is_some()
    }

    /// Takes the next piece. [`Self::poll_queued`] must have been ready since the last one.
    pub(crate) fn push(&mut self, piece: Bytes, is_last: bool) {
        debug_assert!(self.waiting.is_none());
        (self.waiting, self.has_last) = (Some(piece), is_last);
    }

    /// Ready when the connection has taken the last piece that was pushed.
    pub(crate) fn poll_queued(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), StreamClosed>> {
        let Some(bytes) = self.waiting.as_ref().map(Bytes::len) else { return Poll::Ready(Ok(())) };
        if bytes > self.early_bytes {
            // Reserved only with a piece in hand: an idle stream must not hold any of the connection's window.
            self.stream.reserve_capacity(bytes.min(FRAME_BYTES));
            if self.stream.capacity() == 0 {
                while ready!(self.stream.poll_capacity(cx)).and_then(Result::ok).ok_or(StreamClosed)? == 0 {}
            }
        }
        self.early_bytes = self.early_bytes.saturating_sub(bytes);
        let piece = self.waiting.take().unwrap_or_default();
        Poll::Ready(self.stream.send_data(piece, self.has_last).map_err(|_| StreamClosed))
    }

    /// Resets the stream, and discards what it has not yet sent.
    pub(crate) fn reset(&mut self, reason: Reason) {
        self.stream.send_reset(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connection_headers_are_removed() {
        let cleaned = |fields: &[(&str, &str)]| {
            let mut headers: HeaderMap =
                fields.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            let present = prepare_headers(&mut headers, true);
            (format!("{headers:?}"), present.date, present.content_length)
        };
        for name in ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"] {
            assert_eq!(cleaned(&[(name, "x"), ("date", "d")]), (r#"{"date": "d"}"#.into(), true, false));
        }
        assert_eq!(cleaned(&[("te", "trailers")]), (r#"{"te": "trailers"}"#.into(), false, false));
        assert_eq!(cleaned(&[("content-length", "1")]), (r#"{"content-length": "1"}"#.into(), false, true));
    }

    #[test]
    fn changing_values_are_indexed_only_in_the_first_head() {
        for is_first in [true, false] {
            let names = ["date", "grpc-timeout", "traceparent", "x-request-id", "accept"];
            let mut headers = HeaderMap::from_iter(names.map(|name| (name.parse().unwrap(), "x".parse().unwrap())));
            prepare_headers(&mut headers, is_first);
            for (name, value) in &headers {
                assert_eq!(http::HeaderValue::is_sensitive(value), !is_first && name != "accept", "{name}");
            }
        }
    }
}
