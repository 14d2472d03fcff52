//! The body of a request that may be rejected before it is read. HTTP/2 resets a stream whose response ends before its
//! request (RFC 9113, 8.1), and curl 7.88 then reports a stream error instead of the rejection. So a short body is
//! drained before the rejection is sent.

use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tonic::body::Body;

/// Larger than most requests. The rest of a longer body is not drained.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;
/// Short, because clients send the body right after the headers.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// A body that is either taken for reading or discarded. Clones share the body.
#[derive(Clone)]
pub(super) struct UnreadBody(Arc<Mutex<Body>>);

impl UnreadBody {
    pub(super) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }

    /// Takes the body. Returns an empty one if it was already taken.
    pub(super) fn take(&self) -> Body {
        std::mem::take(&mut self.0.lock())
    }

    /// Drains and discards the body, unless it was taken.
    pub(super) async fn discard(self) {
        let mut rest = Limited::new(self.take(), DISCARDED_BYTES_MAX);
        let to_the_end = async { while let Some(Ok(_)) = rest.frame().await {} };
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, to_the_end).await;
    }
}
