//! Buffers the start of a response body that must be checked before the client gets any of it. The buffered frames are
//! then passed on first, unchanged.

use super::{UpstreamBody, UpstreamResponse};
use crate::{filter::FilterError, validate::HeldBytes};
use bytes::Bytes;
use http::header;
use http_body::{Body, Frame, SizeHint};
use std::{
    collections::VecDeque,
    pin::Pin,
    task::{Context, Poll},
};

/// The buffered start of a body.
#[derive(Default)]
pub(super) struct BufferedBodyPrefix {
    frames: VecDeque<Frame<Bytes>>,
    bytes: usize,
    has_ended: bool,
    /// The memory reserved for the frames.
    held: Option<HeldBytes>,
}

/// The buffered start of a body, followed by the rest.
pub(crate) struct ContinuedBody {
    begun: BufferedBodyPrefix,
    incoming: UpstreamBody,
}

impl UpstreamResponse {
    /// Reads the body until it ends or reaches `bytes_max`. Returns what was read, and whether that is the whole body.
    ///
    /// # Errors
    /// A one-word reason if the body cannot be read.
    pub(crate) async fn read_body_prefix(
        &mut self,
        bytes_max: usize,
        held: HeldBytes,
    ) -> Result<(Bytes, bool), &'static str> {
        let Self { response, begun, .. } = self;
        // Two checks may read the body in turn; they share one buffer.
        let begun = begun
            .get_or_insert_with(|| Box::new(BufferedBodyPrefix { held: Some(held), ..BufferedBodyPrefix::default() }));
        let incoming = response.body_mut();
        std::future::poll_fn(|cx| {
            while !begun.has_ended && begun.bytes < bytes_max {
                match Pin::new(&mut *incoming).poll_frame(cx) {
                    Poll::Ready(Some(Ok(frame))) => {
                        let length = frame.data_ref().map_or(0, Bytes::len);
                        let has_room = begun.held.as_mut().is_none_or(|held| held.grow(length));
                        begun.bytes += length;
                        begun.frames.push_back(frame);
                        begun.has_ended = incoming.is_end_stream();
                        if !has_room {
                            return Poll::Ready(Err("bodies-held"));
                        }
                    }
                    Poll::Ready(Some(Err(FilterError::Standstill))) => return Poll::Ready(Err("answer-stood-still")),
                    Poll::Ready(Some(Err(_))) => return Poll::Ready(Err("answer-broke-off")),
                    Poll::Ready(None) => begun.has_ended = true,
                    Poll::Pending => return Poll::Pending,
                }
            }
            Poll::Ready(Ok(()))
        })
        .await?;
        let mut pieces = begun.frames.iter().filter_map(Frame::data_ref);
        let whole = match (pieces.next(), pieces.next()) {
            (None, _) => Bytes::new(),
            (Some(only), None) => only.clone(),
            _ => begun.frames.iter().filter_map(Frame::data_ref).flatten().copied().collect(),
        };
        Ok((whole, begun.has_ended))
    }
}

impl UpstreamResponse {
    /// Whether the response has a body, buffered or still to come.
    pub(crate) fn has_body(&self) -> bool {
        match &self.begun {
            Some(begun) => begun.bytes > 0 || !begun.has_ended,
            None => !self.response.body().is_end_stream(),
        }
    }

    /// Replaces a body that was read completely.
    pub(crate) fn replace_body(&mut self, bytes: Bytes) {
        if let Some(begun) = &mut self.begun {
            begun.bytes = bytes.len();
            begun.frames = VecDeque::from([Frame::data(bytes)]);
        }
    }

    /// Drops the body and the headers that describe it, keeping the rest of the head.
    pub(crate) fn drop_body(&mut self) {
        let headers = self.response.headers_mut();
        for name in [header::CONTENT_ENCODING, header::CONTENT_LENGTH, header::CONTENT_TYPE, header::TRAILER] {
            headers.remove(name);
        }
        self.begun = Some(Box::new(BufferedBodyPrefix { has_ended: true, ..BufferedBodyPrefix::default() }));
    }
}

impl BufferedBodyPrefix {
    pub(super) fn followed_by(self, incoming: UpstreamBody) -> ContinuedBody {
        ContinuedBody { begun: self, incoming }
    }
}

impl Body for ContinuedBody {
    type Data = Bytes;
    type Error = FilterError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, FilterError>>> {
        let Self { begun, incoming } = &mut *self;
        match begun.frames.pop_front() {
            Some(frame) => {
                begun.bytes = begun.bytes.saturating_sub(frame.data_ref().map_or(0, Bytes::len));
                Poll::Ready(Some(Ok(frame)))
            }
            None if begun.has_ended => Poll::Ready(None),
            None => Pin::new(incoming).poll_frame(cx),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.begun.frames.is_empty() && (self.begun.has_ended || self.incoming.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let coming = if self.begun.has_ended { SizeHint::with_exact(0) } else { self.incoming.size_hint() };
        let begun = self.begun.bytes as u64;
        coming.exact().map_or_else(SizeHint::default, |coming| SizeHint::with_exact(begun.saturating_add(coming)))
    }
}
