//! Bounds the bytes of the operators' requests that a node holds at one time. A request takes about four times its size
//! until it is answered, so a few of the largest at once would end the node.
//!
//! A further request is rejected, and does not wait: on a shared connection it would block the one that it waits for.

use super::ConnectedPeer;
use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, Either},
};
use http_body_util::{BodyStream, StreamBody};
use machine::Name;
use parking_lot::Mutex;
use pki::{certificate::CertificateSubject, problem::Problem};
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    task::{Context, Poll},
};
use tonic::{Code, Status, body::Body};
use tower::{Layer, Service};

/// A request up to this size is never rejected, so that operators can always work.
const SMALL_BYTES: usize = 256 * 1024;
/// Maximum bytes of one operator's requests. The largest request fits.
const OPERATOR_BYTES_MAX: usize = 80 * 1024 * 1024;
/// Maximum bytes of all requests. One operator cannot keep the others out.
const NODE_BYTES_MAX: usize = 2 * OPERATOR_BYTES_MAX;

/// The layer, with the bytes that each operator's unanswered requests have sent. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct UploadLayer(Arc<Mutex<HashMap<Name, usize>>>);

/// Services behind the layer.
#[derive(Clone, Debug)]
pub(super) struct BoundedUploads<S> {
    layer: UploadLayer,
    inner: S,
}

/// The bytes of one request, which count until it is dropped.
struct UploadClaim {
    layer: UploadLayer,
    operator: Name,
    bytes: AtomicUsize,
}

impl<S> Layer<S> for UploadLayer {
    type Service = BoundedUploads<S>;
    fn layer(&self, inner: S) -> BoundedUploads<S> {
        BoundedUploads { layer: self.clone(), inner }
    }
}

impl<S> Service<http::Request<Body>> for BoundedUploads<S>
where
    S: Service<http::Request<Body>, Future: Send + 'static>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = Either<S::Future, BoxFuture<'static, Result<S::Response, S::Error>>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let certificate = request.extensions().get::<ConnectedPeer>().and_then(|peer| peer.certificate.as_ref());
        let Some(CertificateSubject::Operator { name }) = certificate.and_then(|it| it.speaker.as_ref()) else {
            return Either::Left(self.inner.call(request));
        };
        let claim = Arc::new(UploadClaim { layer: self.layer.clone(), operator: name.clone(), bytes: 0.into() });
        let counting = Arc::clone(&claim);
        let request = request.map(|body| {
            Body::new(StreamBody::new(BodyStream::new(body).map(move |frame| {
                let frame = frame?;
                counting.add(frame.data_ref().map_or(0, bytes::Bytes::len))?;
                Ok::<_, Status>(frame)
            })))
        });
        Either::Right(self.inner.call(request).inspect(move |_| drop(claim)).boxed())
    }
}

impl UploadClaim {
    fn add(&self, bytes: usize) -> Result<(), Problem> {
        let mut operators = self.layer.0.lock();
        let of_all: usize = operators.values().sum();
        let of_operator = operators.get(&self.operator).copied().unwrap_or(0);
        let is_large = self.bytes.load(Relaxed) + bytes > SMALL_BYTES;
        if is_large && (of_operator + bytes > OPERATOR_BYTES_MAX || of_all + bytes > NODE_BYTES_MAX) {
            let problem = Problem::new(Code::Unavailable, "overloaded", "this node holds too many large requests");
            return Err(problem.hint("send one at a time, or ask another node"));
        }
        operators.insert(self.operator.clone(), of_operator + bytes);
        self.bytes.fetch_add(bytes, Relaxed);
        Ok(())
    }
}

impl Drop for UploadClaim {
    fn drop(&mut self) {
        let mut operators = self.layer.0.lock();
        let left = operators.remove(&self.operator).unwrap_or(0).saturating_sub(*self.bytes.get_mut());
        operators.extend((left > 0).then(|| (self.operator.clone(), left)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_requests_share_a_bound_and_small_ones_always_fit() {
        let layer = UploadLayer::default();
        let claim = |name| UploadClaim { layer: layer.clone(), operator: Name::new(name).unwrap(), bytes: 0.into() };
        let [first, again, second, third] = ["a", "a", "b", "c"].map(claim);
        assert!(first.add(OPERATOR_BYTES_MAX).is_ok());
        assert!(again.add(SMALL_BYTES + 1).is_err());
        assert!(second.add(OPERATOR_BYTES_MAX).is_ok());
        assert!(third.add(SMALL_BYTES).is_ok() && third.add(1).is_err());
        drop(first);
        assert!(again.add(SMALL_BYTES + 1).is_ok());
        drop((again, second, third));
        assert!(layer.0.lock().is_empty());
    }
}
