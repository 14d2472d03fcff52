//! The body of an upstream response. It owns its connection, returns it to the pool at the end, and closes it if
//! dropped earlier.

use super::{deadline::Watch, http1::UpgradedConnection, pool::PooledConnection};
use crate::io::pipe::SplicePipe;
use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};
use reasons::Reason;
use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

/// The default is empty.
#[derive(Default)]
pub(crate) struct UpstreamBody {
    /// The whole body, if it arrived with the head, as most do. The connection has then already been returned.
    whole: Bytes,
    coming: Option<Box<StreamingBody>>,
}

/// A body that has not ended.
struct StreamingBody {
    pooled: PooledConnection,
    watch: Watch,
    idle_timeout: Duration,
    /// When the response began.
    since_us: u64,
    /// Why the body ends early. It is reported on the next poll, so that earlier data is sent to the client first.
    failure: Option<ContentError>,
}

impl StreamingBody {
    /// Waiting alone cannot enforce `total_timeout`: for a slow client, the upstream always has more data ready.
    fn note_data(&mut self) {
        if !self.watch.try_rearm(self.idle_timeout) {
            self.failure = Some(ContentError::Standstill);
        }
    }
}

impl UpstreamBody {
    /// Creates the body of a response that has just begun. It may stall for up to `idle_timeout`.
    pub(crate) fn new(pooled: PooledConnection, watch: Watch, idle_timeout: Duration, now_us: u64) -> Self {
        let mut pooled = pooled.release_request(idle_timeout);
        if let Some(whole) = pooled.take_whole() {
            pooled.give_back(now_us);
            return Self { whole, coming: None };
        }
        watch.rearm(idle_timeout);
        let coming = StreamingBody { pooled, watch, idle_timeout, since_us: now_us, failure: None };
        Self { whole: Bytes::new(), coming: Some(Box::new(coming)) }
    }

    /// The connection, unless the body is complete.
    pub(crate) fn connection(&mut self) -> Option<&mut PooledConnection> {
        self.coming.as_mut().map(|coming| &mut coming.pooled)
    }

    /// Takes the connection after a response that switched protocols, with its idle timeout.
    pub(crate) fn into_upgraded(self) -> Option<(UpgradedConnection, Duration)> {
        let StreamingBody { pooled, idle_timeout, .. } = *self.coming?;
        Some((pooled.into_upgraded()?, idle_timeout))
    }

    /// Moves the next bytes into a pipe, and returns how many. After 0, poll for a frame instead.
    pub(crate) fn splice_into(&mut self, pipe: &mut SplicePipe, bytes_max: usize, cx: &mut Context<'_>) -> usize {
        let Some(coming) = self.coming.as_mut().filter(|coming| coming.failure.is_none()) else { return 0 };
        let bytes = coming.pooled.http1().map_or(0, |connection| connection.splice_into(pipe, bytes_max, cx));
        if bytes > 0 {
            coming.note_data();
            self.settle();
        }
        bytes
    }

    /// Returns the connection to the pool if the body is complete.
    fn settle(&mut self) {
        if let Some(over) = self.coming.take_if(|coming| coming.pooled.is_over()) {
            over.pooled.give_back(over.since_us);
        }
    }
}

impl Body for UpstreamBody {
    type Data = Bytes;
    type Error = ContentError;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, ContentError>>> {
        let Some(coming) = &mut self.coming else {
            let whole = std::mem::take(&mut self.whole);
            return Poll::Ready((!whole.is_empty()).then(|| Ok(Frame::data(whole))));
        };
        if let Some(failure) = coming.failure {
            return Poll::Ready(Some(Err(failure)));
        }
        match coming.pooled.poll_frame(cx) {
            Poll::Ready(Some(Ok(frame))) => {
                self.settle();
                if let Some(coming) = &mut self.coming {
                    coming.note_data();
                }
                Poll::Ready(Some(Ok(frame)))
            }
            Poll::Ready(Some(Err(_))) => {
                coming.failure = Some(ContentError::Upstream);
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            Poll::Ready(None) => {
                self.settle();
                Poll::Ready(None)
            }
            Poll::Pending if coming.watch.poll(cx).is_ready() => Poll::Ready(Some(Err(ContentError::Standstill))),
            Poll::Pending => Poll::Pending,
        }
    }

    fn is_end_stream(&self) -> bool {
        self.coming.is_none() && self.whole.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        self.coming
            .as_ref()
            .map_or_else(|| SizeHint::with_exact(self.whole.len() as u64), |coming| coming.pooled.size_hint())
    }
}

/// Why a body ends early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ContentError {
    #[error("the upstream's body was interrupted")]
    Upstream,
    #[error("the upstream's body stalled")]
    Standstill,
    #[error("the upstream's body cannot be decoded")]
    Undecodable,
    #[error("the upstream's body cannot be masked")]
    Unmaskable,
    #[error("the node's budget for buffered bodies is used up")]
    NoRoom,
    #[error("the response cost more than its request had reserved")]
    Overrun,
}

impl ContentError {
    /// The reason in the access log.
    pub(crate) const fn reason(self) -> Reason {
        match self {
            Self::Upstream => Reason::AnswerBrokeOff,
            Self::Standstill => Reason::AnswerStoodStill,
            Self::Undecodable => Reason::AnswerNotDecodable,
            Self::Unmaskable => Reason::AnswerNotMaskable,
            Self::NoRoom => Reason::BodiesHeld,
            Self::Overrun => Reason::ReservationUsedUp,
        }
    }
}
