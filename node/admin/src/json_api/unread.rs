//! The body of a request that may be refused before it is read. HTTP/2 resets a stream whose answer ends before its request
//! (RFC 9113, 8.1), and curl 7.88 then reports a stream error instead of the refusal. So a refusal waits for a short body.

use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tonic::body::Body;

/// More than most requests have. The rest of a longer one is not waited for.
const DISCARDED_BYTES_MAX: usize = 64 * 1024;
/// Clients send the body right behind the head.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(2);

/// A body that is either taken to be read, or discarded. Clones are the same body.
#[derive(Clone)]
pub(super) struct UnreadBody(Arc<Mutex<Body>>);

impl UnreadBody {
    pub(super) fn new(body: Body) -> Self {
        Self(Arc::new(Mutex::new(body)))
    }

    /// The body; an empty one if it was taken before.
    pub(super) fn take(&self) -> Body {
        std::mem::take(&mut self.0.lock())
    }

    /// Waits for the end of the body, unless it was taken, and keeps nothing of it.
    pub(super) async fn discard(self) {
        let mut rest = Limited::new(self.take(), DISCARDED_BYTES_MAX);
        let to_the_end = async { while let Some(Ok(_)) = rest.frame().await {} };
        let _ = tokio::time::timeout(DISCARD_TIMEOUT, to_the_end).await;
    }
}
