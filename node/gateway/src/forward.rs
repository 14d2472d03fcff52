//! Everything on the way to an upstream: pools, balancing, health, retries, and HTTP/1 and HTTP/2. It does not know
//! workers or the stages of a request: `action/proxy.rs` drives it.

pub(crate) mod balance;
pub(crate) mod body;
pub(crate) mod buffer;
pub(crate) mod connect;
pub(crate) mod connect_cause;
pub(crate) mod credential;
pub(crate) mod deadline;
pub(crate) mod discovery;
pub(crate) mod headers;
pub(crate) mod health;
pub(crate) mod http1;
mod http2;
pub(crate) mod meter;
pub(crate) mod pinned;
pub(crate) mod pool;
pub(crate) mod proxy_protocol;
pub(crate) mod reported;
pub(crate) mod retry;
pub(crate) mod throttle;
pub(crate) mod upstream_body;

pub(crate) use balance::affinity;
pub(crate) use body::{Upload, UploadBody};
pub(crate) use deadline::Deadlines;
pub(crate) use http1::UpgradedConnection;
pub(crate) use pinned::{PinnedConnections, authenticates_connection};
pub(crate) use pool::UpstreamPool;
pub use throttle::UpstreamLoad;
pub(crate) use upstream_body::UpstreamBody;

use crate::io::memory::PooledBuffer;
pub(crate) use deadline::Watch;
use http::{HeaderMap, Method, Response, Uri, request::Parts};
use pool::{PooledConnection, SendFailure};
use reasons::Reason;
use std::{task::Poll, time::Duration};
use strict_http::http1::response::FieldLines;

/// The reason for a request that was sent and got no response within its timeout.
pub(crate) const NO_ANSWER_IN_TIME: Reason = Reason::NoAnswerInTime;

/// A request head in HTTP/1.1 form. Sending does not consume it, so it can be resent.
pub(crate) struct UpstreamHead<'r> {
    pub(crate) method: &'r Method,
    /// Path and query only.
    pub(crate) uri: &'r Uri,
    pub(crate) headers: &'r mut HeaderMap,
    /// Headers that are already serialized: see [`headers::OwnFields`]. Empty if [`UpstreamPool::can_share`] is true.
    pub(crate) lines: PooledBuffer,
}

impl<'r> From<&'r mut Parts> for UpstreamHead<'r> {
    fn from(parts: &'r mut Parts) -> Self {
        Self { method: &parts.method, uri: &parts.uri, headers: &mut parts.headers, lines: PooledBuffer::default() }
    }
}

/// An upstream response whose head has arrived.
pub(crate) struct UpstreamResponse {
    pub(crate) response: Response<UpstreamBody>,
    /// The header lines of an HTTP/1 response, until [`Self::read_fields`] moves them into `response`.
    pub(crate) fields: FieldLines,
}

/// Extra capacity in a response's header map, for the headers that the gateway adds.
const OWN_FIELDS_USUAL: usize = 5;

impl UpstreamResponse {
    pub(crate) fn new(answer: Response<FieldLines>, body: UpstreamBody) -> Self {
        let (head, fields) = answer.into_parts();
        Self { response: Response::from_parts(head, body), fields }
    }

    /// Moves the header lines into the response's header map, where they can be looked up and changed.
    pub(crate) fn read_fields(&mut self) {
        let (fields, headers) = (std::mem::take(&mut self.fields), self.response.headers_mut());
        // An HTTP/2 response already has its map.
        if let count @ 1.. = fields.iter().len() {
            headers.reserve(count + OWN_FIELDS_USUAL);
            fields.read(headers);
        }
    }
}

/// Sends the request begun on a connection, and waits for the response head.
pub(crate) fn wait_for_answer(
    pooled: &mut PooledConnection,
    watch: &Watch,
    upload: Option<&Upload>,
    timeout: Duration,
) -> impl Future<Output = Result<Response<FieldLines>, SendFailure>> {
    let (mut seen, mut waiting) = (0, UnansweredRequest(Some(pooled)));
    std::future::poll_fn(move |cx| {
        if let Some(Poll::Ready(answered)) = waiting.connection().map(|pooled| pooled.poll_answer(cx)) {
            waiting.0 = None;
            return Poll::Ready(answered);
        }
        while watch.poll(cx).is_ready() {
            // The response timeout applies once the request is complete: restart it while the upload makes progress.
            match upload {
                Some(upload) if !upload.is_done() && upload.bytes() > seen => {
                    seen = upload.bytes();
                    watch.rearm(timeout);
                }
                _ => return Poll::Ready(Err(SendFailure::TimedOut)),
            }
        }
        Poll::Pending
    })
}

/// The connection of a request, until it has a response or an error. Many clients give up before the response timeout, so
/// a silent connection must also be noticed when the wait is dropped.
struct UnansweredRequest<'c>(Option<&'c mut PooledConnection>);

impl UnansweredRequest<'_> {
    #[inline]
    fn connection(&mut self) -> Option<&mut PooledConnection> {
        self.0.as_deref_mut()
    }
}

impl Drop for UnansweredRequest<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(pooled) = &self.0 {
            pooled.abandon();
        }
    }
}
