//! A request body as it comes from the client's connection, with one type for both protocols.

use super::body_channel::BodyReceiver;
use crate::io::http2_stream::Http2Receiver;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use std::{
    pin::Pin,
    task::{Context, Poll},
};

/// The body of a client's request.
pub(crate) enum ClientBody {
    /// The body has arrived completely. Empty if the request has none.
    Whole(Bytes),
    /// The body is streaming in over HTTP/1.
    Http1(BodyReceiver),
    Http2(Http2Receiver),
}

/// The body broke off: the client has gone, or sent malformed data.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the request body was interrupted")]
pub(crate) struct BrokenBody;

impl Body for ClientBody {
    type Data = Bytes;
    type Error = BrokenBody;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BrokenBody>>> {
        match &mut *self {
            Self::Whole(bytes) if bytes.is_empty() => Poll::Ready(None),
            Self::Whole(bytes) => Poll::Ready(Some(Ok(Frame::data(std::mem::take(bytes))))),
            Self::Http1(body) => body.poll_frame(cx),
            Self::Http2(body) => body.poll_frame(cx).map_err(|_| BrokenBody),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Self::Whole(bytes) => bytes.is_empty(),
            Self::Http1(body) => body.bytes_left() == Some(0),
            Self::Http2(body) => body.is_over(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Self::Whole(bytes) => SizeHint::with_exact(bytes.len() as u64),
            Self::Http1(body) => body.bytes_left().map_or_else(SizeHint::default, SizeHint::with_exact),
            Self::Http2(body) => body.size_hint(),
        }
    }
}
