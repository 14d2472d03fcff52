//! Buffers the start of a request body before an upstream connection is taken. Most bodies fit in the buffer: then a
//! slow client ties up no connection, and the request goes out in one piece. A body that pauses or is long is streamed,
//! provided that its client does not already hold too many connections with uploads.

use super::{body::UploadBody, deadline::Watch, pool::UpstreamPool};
use access::problem::{ProblemType, Rejection};
use bytes::{Bytes, BytesMut};
use http_body::Frame;
use reasons::Reason;
use std::{
    net::IpAddr,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    task::{Context, Poll},
    time::Duration,
};
use tokio::time::Instant;

/// Maximum bytes buffered per body.
const BUFFER_BYTES_MAX: usize = 64 * 1024;
/// Maximum bytes kept to resend a body. It is nginx's default limit for a request body.
const RESEND_BYTES_MAX: usize = 1024 * 1024;
/// Maximum bytes buffered per worker. Beyond that, bodies are streamed from their first byte.
const WORKER_BUFFERS_BYTES_MAX: usize = 64 * 1024 * 1024;
/// A client that pauses this long may be waiting for a response to what it has sent.
const PAUSE: Duration = Duration::from_millis(250);
/// A body that is still trickling in after this long is treated as a stream and forwarded.
const HOLDING_TIMEOUT: Duration = Duration::from_secs(2);

/// The buffered part of a body. Multiple frames are copied into one, since each would keep its read buffer alive.
#[derive(Default)]
pub(super) struct BodyBuffer {
    first: Bytes,
    joined: BytesMut,
    trailers: Option<Frame<Bytes>>,
}

impl BodyBuffer {
    pub(crate) fn bytes(&self) -> usize {
        self.first.len() + self.joined.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes() == 0 && self.trailers.is_none()
    }

    pub(super) fn trailers(&self) -> Option<&http::HeaderMap> {
        self.trailers.as_ref()?.trailers_ref()
    }

    /// Whether to stop reading ahead. `held` is the worker's total of buffered bytes.
    pub(super) fn is_full(&self, held: &AtomicUsize) -> bool {
        self.bytes() >= BUFFER_BYTES_MAX || held.load(Relaxed) >= WORKER_BUFFERS_BYTES_MAX
    }

    /// Adds a copy of a frame. Returns `false`, and adds nothing, if it does not fit.
    pub(super) fn push_copy(&mut self, frame: &Frame<Bytes>, held: &AtomicUsize) -> bool {
        if let Some(data) = frame.data_ref() {
            let bytes = self.bytes() + data.len();
            // Long copies leave half of the worker's budget to short bodies.
            let budget = WORKER_BUFFERS_BYTES_MAX / if bytes > BUFFER_BYTES_MAX { 2 } else { 1 };
            if bytes > RESEND_BYTES_MAX || held.load(Relaxed) >= budget {
                return false;
            }
            self.push(Frame::data(data.clone()), held);
        } else if let Some(trailers) = frame.trailers_ref() {
            self.trailers = Some(Frame::trailers(trailers.clone()));
        }
        true
    }

    pub(super) fn push(&mut self, frame: Frame<Bytes>, held: &AtomicUsize) {
        match frame.into_data() {
            Ok(data) => {
                held.fetch_add(data.len(), Relaxed);
                if self.is_empty() {
                    self.first = data;
                    return;
                }
                self.joined.extend_from_slice(&std::mem::take(&mut self.first));
                self.joined.extend_from_slice(&data);
            }
            Err(trailers) => self.trailers = Some(trailers),
        }
    }

    /// Copies the buffer, without trailers.
    pub(crate) fn copy(&self, held: &AtomicUsize) -> Self {
        let first = if self.joined.is_empty() { self.first.clone() } else { Bytes::copy_from_slice(&self.joined) };
        held.fetch_add(first.len(), Relaxed);
        Self { first, ..Self::default() }
    }

    pub(super) fn pop(&mut self, held: &AtomicUsize) -> Option<Frame<Bytes>> {
        let bytes = self.bytes();
        if bytes == 0 {
            return self.trailers.take();
        }
        held.fetch_sub(bytes, Relaxed);
        let first = std::mem::take(&mut self.first);
        Some(Frame::data(if first.is_empty() { std::mem::take(&mut self.joined).freeze() } else { first }))
    }

    /// Returns all buffered data, leaving it in the buffer.
    pub(crate) fn whole(&mut self) -> Bytes {
        if !self.joined.is_empty() {
            self.first = std::mem::take(&mut self.joined).freeze();
        }
        self.first.clone()
    }

    pub(super) fn clear(&mut self, held: &AtomicUsize) {
        while self.pop(held).is_some() {}
    }
}

/// Waits until a body is worth an upstream connection: it is complete, fills the buffer, or pauses. While the client
/// holds too many connections with uploads, an incomplete body waits longer, up to the timeout `patience`.
///
/// # Errors
/// `None` means that the body itself failed: the cause is in its [`super::Upload`].
pub(crate) fn buffer_body(
    body: &mut UploadBody,
    watch: &Watch,
    pool: &UpstreamPool,
    client: Option<IpAddr>,
    patience: Duration,
) -> impl Future<Output = Result<(), Option<Rejection>>> {
    // Set at the first wait. Most bodies arrive with their head, and need neither the clock nor the deadline.
    let mut began = None;
    let mut seen = 0;
    std::future::poll_fn(move |cx: &mut Context<'_>| {
        loop {
            let is_long = match body.poll_buffer(cx) {
                Poll::Ready(Ok(true)) => return Poll::Ready(Ok(())),
                Poll::Ready(Ok(false)) => true,
                Poll::Ready(Err(_)) => return Poll::Ready(Err(None)),
                Poll::Pending => false,
            };
            if is_long && pool.has_room_for_upload(client) {
                return Poll::Ready(Ok(()));
            }
            let began = *began.get_or_insert_with(|| {
                watch.rearm(PAUSE);
                Instant::now()
            });
            if watch.poll(cx).is_pending() {
                return Poll::Pending;
            }
            let bytes = body.buffered_bytes();
            let is_moving = bytes > seen && began.elapsed() < HOLDING_TIMEOUT;
            if !is_moving && pool.has_room_for_upload(client) {
                return Poll::Ready(Ok(()));
            }
            if began.elapsed() > patience {
                return Poll::Ready(Err(Some(Rejection::new(ProblemType::Overloaded, Reason::UploadsOfClient))));
            }
            seen = bytes;
            watch.rearm(PAUSE);
        }
    })
}
