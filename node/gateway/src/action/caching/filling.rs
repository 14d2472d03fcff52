//! Stores a response while streaming it to its client. Each frame goes to the client as soon as it arrives. The
//! upstream is read at its own pace and to the end, so that a slow or departed client does not delay the requests that
//! wait for the response. If the body turns out to be too large, nothing is stored and it continues at the client's
//! pace. Under a limit on requests in flight, the reading ends with the client's request, which holds the place.

use crate::{forward::upstream_body::ContentError, io::held::HeldBytes, message::ResponseContent};
use bytes::Bytes;
use http_body::{Body, Frame};
use parking_lot::Mutex;
use std::{
    collections::VecDeque,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, Waker},
};

/// How far the upstream may be ahead of the client once the body is no longer being stored.
const AHEAD_BYTES_MAX: usize = 64 * 1024;

/// Frames that have arrived and that the client has not yet taken.
#[derive(Default)]
struct Pipe {
    frames: VecDeque<Frame<Bytes>>,
    bytes: usize,
    end: Option<Result<(), ContentError>>,
    /// The client has gone.
    is_deserted: bool,
    ends_with_client: bool,
    client: Option<Waker>,
    upstream: Option<Waker>,
}

/// The client's end of the pipe.
pub(super) struct FillingBody(Arc<Mutex<Pipe>>);

/// The upstream's end of the pipe. If its worker stops, the task is dropped early and the body ends with an error.
struct FillSender(Arc<Mutex<Pipe>>);

/// Reads an upstream body and passes it on.
pub(crate) struct FillSource {
    pipe: FillSender,
    incoming: ResponseContent,
    /// Memory reserved for the copy to be stored.
    held: HeldBytes,
    bytes_max: usize,
}

/// Creates a pipe that feeds a body to both a client and the store.
pub(super) fn pipe(
    incoming: ResponseContent,
    held: HeldBytes,
    bytes_max: usize,
    ends_with_client: bool,
) -> (FillingBody, FillSource) {
    let pipe = Arc::new(Mutex::new(Pipe { ends_with_client, ..Pipe::default() }));
    (FillingBody(Arc::clone(&pipe)), FillSource { pipe: FillSender(pipe), incoming, held, bytes_max })
}

impl FillSource {
    /// Reads the body to its end, and returns it if it can be stored. Calls `too_long` as soon as it cannot.
    pub(crate) async fn read(mut self, too_long: impl FnOnce()) -> Option<Bytes> {
        let mut kept = Some(Vec::new());
        let mut too_long = Some(too_long);
        loop {
            let next = std::future::poll_fn(|cx| match Pin::new(&mut self.incoming).poll_frame(cx) {
                Poll::Pending if self.pipe.is_abandoned(cx) => Poll::Ready(Some(Err(ContentError::Upstream))),
                polled => polled,
            });
            let next = next.await;
            let frame = match next {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => {
                    self.pipe.end(Err(error));
                    return None;
                }
                None => break,
            };
            kept = kept.filter(|kept: &Vec<u8>| {
                // Trailers belong to one exchange, so a response that has them is not stored.
                frame
                    .data_ref()
                    .is_some_and(|data| kept.len() + data.len() <= self.bytes_max && self.held.grow(data.len()))
            });
            match (&mut kept, frame.data_ref()) {
                (Some(kept), Some(data)) => kept.extend_from_slice(data),
                _ => too_long.take().into_iter().for_each(|too_long| too_long()),
            }
            let is_last = self.incoming.is_end_stream();
            if !self.pipe.push(frame, kept.is_some()).await {
                return None;
            }
            if is_last {
                break;
            }
        }
        self.pipe.end(Ok(()));
        kept.map(Bytes::from)
    }
}

impl FillSender {
    /// Whether the reading must end because the client has gone. If not, the task is woken when it goes.
    fn is_abandoned(&self, cx: &Context<'_>) -> bool {
        let mut pipe = self.0.lock();
        if pipe.ends_with_client {
            pipe.upstream = Some(cx.waker().clone());
        }
        pipe.ends_with_client && pipe.is_deserted
    }

    /// Passes a frame on. Returns false if neither the client nor the store needs the rest.
    async fn push(&self, frame: Frame<Bytes>, is_kept: bool) -> bool {
        {
            let mut pipe = self.0.lock();
            if !pipe.is_deserted {
                pipe.bytes += frame.data_ref().map_or(0, Bytes::len);
                pipe.frames.push_back(frame);
            }
            let waiting = pipe.client.take();
            drop(pipe);
            waiting.into_iter().for_each(Waker::wake);
        }
        std::future::poll_fn(|cx| {
            let mut pipe = self.0.lock();
            if is_kept || pipe.is_deserted || pipe.bytes <= AHEAD_BYTES_MAX {
                return Poll::Ready(is_kept || !pipe.is_deserted);
            }
            pipe.upstream = Some(cx.waker().clone());
            Poll::Pending
        })
        .await
    }

    fn end(&self, end: Result<(), ContentError>) {
        let mut pipe = self.0.lock();
        pipe.end = Some(end);
        let waiting = pipe.client.take();
        drop(pipe);
        waiting.into_iter().for_each(Waker::wake);
    }
}

impl Drop for FillSender {
    fn drop(&mut self) {
        if self.0.lock().end.is_none() {
            self.end(Err(ContentError::Upstream));
        }
    }
}

impl Body for FillingBody {
    type Data = Bytes;
    type Error = ContentError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        let mut pipe = self.0.lock();
        if let Some(frame) = pipe.frames.pop_front() {
            pipe.bytes -= frame.data_ref().map_or(0, Bytes::len);
            let waiting = pipe.upstream.take();
            drop(pipe);
            waiting.into_iter().for_each(Waker::wake);
            return Poll::Ready(Some(Ok(frame)));
        }
        match pipe.end {
            Some(Ok(())) => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            None => {
                pipe.client = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        let pipe = self.0.lock();
        pipe.frames.is_empty() && matches!(pipe.end, Some(Ok(())))
    }
}

impl Drop for FillingBody {
    fn drop(&mut self) {
        let mut pipe = self.0.lock();
        pipe.is_deserted = true;
        pipe.frames.clear();
        pipe.bytes = 0;
        let waiting = pipe.upstream.take();
        drop(pipe);
        waiting.into_iter().for_each(Waker::wake);
    }
}
