//! The body of a streamed response to an operator. It ends as soon as the operator loses access through revocation,
//! expiry or a lower role. Access is checked before each frame, and whenever a new `View` arrives.

use http::HeaderMap;
use http_body::{Frame, SizeHint};
use std::{
    pin::Pin,
    task::{Context, Poll},
};
use tokio_stream::{Stream, wrappers::WatchStream};
use tonic::{Status, body::Body};

/// Checks that the caller still has access to the response.
pub(super) type AccessCheck = Box<dyn Fn() -> Result<(), Status> + Send>;

/// A response body that ends early when its caller loses access.
pub(super) struct Revocable<T> {
    inner: Body,
    check: AccessCheck,
    views: WatchStream<T>,
    ended: bool,
}

impl<T: Clone + Send + Sync + 'static> Revocable<T> {
    pub(super) fn new(inner: Body, check: AccessCheck, views: tokio::sync::watch::Receiver<T>) -> Self {
        Self { inner, check, views: WatchStream::from_changes(views), ended: false }
    }
}

impl<T: Clone + Send + Sync + 'static> http_body::Body for Revocable<T> {
    type Data = bytes::Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Self::Data>, Status>>> {
        let this = self.get_mut();
        if this.ended {
            return Poll::Ready(None);
        }
        // Register for the next view, so that access is rechecked even while the stream is idle.
        while let Poll::Ready(Some(_)) = Pin::new(&mut this.views).poll_next(cx) {}
        if let Err(status) = (this.check)() {
            this.ended = true;
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers)?;
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        Pin::new(&mut this.inner).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.ended || self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::default()
    }
}
