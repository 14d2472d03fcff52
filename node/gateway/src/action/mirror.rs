//! Traffic mirroring: a copy of a request goes to another upstream, and its response is discarded. Mirroring must not
//! affect real traffic, so a copy is sent once, never waited for, and skipped while many copies are in flight.

use super::{
    background::{self, BackgroundError},
    caller_token, credentials, header_rules,
};
use crate::{
    action::routed::RoutedRequest,
    admission::clearance::Clearance,
    forward::{body::UploadBody, headers, pool::UpstreamPool},
    request::context::RequestContext,
    state::{mirror::Mirror, worker::Worker},
};
use access::CDN_LOOP;
use http::{HeaderMap, Method, Request, Uri, Version};
use http_body_util::BodyExt;
use resources::compile::MIRRORED_ALL;
use std::{
    net::IpAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

/// Maximum copies in flight per worker. Beyond that, the mirror is too slow to receive everything.
const COPIES_MAX: usize = 64;
/// Maximum bytes of a response that are drained to keep its connection reusable.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// A copy that is sent when the request itself is.
pub(crate) struct MirroredRequest {
    mirror: Arc<Mirror>,
    headers: HeaderMap,
    /// The copy for the route's next mirror.
    next: Option<Box<Self>>,
}

/// Counts a copy while it is in flight.
struct MirrorPermit(Arc<AtomicUsize>);

impl Drop for MirrorPermit {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

/// Prepares the copies of a request. `fields` are the headers for an upstream, before the changes specific to the primary
/// upstream. `None` if this request is not mirrored.
pub(crate) fn copies(
    context: &RequestContext,
    routed: &RoutedRequest<'_>,
    fields: &HeaderMap,
) -> Option<Box<MirroredRequest>> {
    routed.access.state.mirrors.iter().fold(None, |next, mirror| match mirror.copy(context, routed, fields) {
        Some(headers) => Some(Box::new(MirroredRequest { mirror: Arc::clone(mirror), headers, next })),
        None => next,
    })
}

impl Mirror {
    /// The headers of this mirror's copy, if it gets one.
    fn copy(&self, context: &RequestContext, routed: &RoutedRequest<'_>, fields: &HeaderMap) -> Option<HeaderMap> {
        if context.connection.worker.random.next() % u64::from(MIRRORED_ALL) >= u64::from(self.share) {
            return None;
        }
        let upstream = self.pool.upstream();
        let mut fields = fields.clone();
        credentials::clean_for_mirror(context, routed, &mut fields, upstream.forwards_token);
        header_rules::change_request(context, routed, upstream, &mut fields).ok()?;
        if let Some(credential) = self.pool.targets().credential() {
            credential.write(&mut fields).ok()?;
        }
        caller_token::write(context, &self.pool, routed.access.identity.as_ref(), &mut fields).ok()?;
        Some(fields)
    }
}

impl MirroredRequest {
    /// Sends the copies, if the whole body has arrived.
    pub(crate) fn send(self, _: Clearance, context: &RequestContext, method: &Method, uri: &Uri, body: &UploadBody) {
        let mut next = Some(self);
        while let Some(mut copy) = next {
            next = copy.next.take().map(|next| *next);
            copy.send_one(context, method, uri, body);
        }
    }

    fn send_one(self, context: &RequestContext, method: &Method, uri: &Uri, body: &UploadBody) {
        let worker = Arc::clone(&context.connection.worker);
        let counted = MirrorPermit(Arc::clone(&worker.mirrored));
        let others = worker.mirrored.fetch_add(1, Relaxed);
        let body = if others < COPIES_MAX { body.copy() } else { None };
        let Some(body) = body else { return self.mirror.left_out.increment(1) };
        let Self { mirror, mut headers, .. } = self;
        headers::frame_body(&mut headers, method, body.is_empty());
        if let Some(name) = &context.record.snapshot.plan.compiled.cdn_name {
            headers.append(CDN_LOOP, name.clone());
        }
        let mut request = Request::new(body);
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri.clone();
        *request.version_mut() = Version::HTTP_11;
        *request.headers_mut() = headers;
        let client = context.facts.client;
        tokio::spawn(async move {
            let _counted = counted;
            let outcome = match exchange(&worker, &mirror.pool, request, client).await {
                Ok(()) => &mirror.answered,
                Err(BackgroundError::LeftOut) => &mirror.left_out,
                Err(BackgroundError::Failed) => &mirror.failed,
            };
            outcome.increment(1);
        });
    }
}

/// Sends a request and drains its response.
async fn exchange(
    worker: &Worker,
    pool: &Arc<UpstreamPool>,
    request: Request<UploadBody>,
    client: IpAddr,
) -> Result<(), BackgroundError> {
    let mut answer = background::ask(worker, pool, request, client).await?.response.into_body();
    let mut left = ANSWER_BYTES_MAX;
    while let Some(frame) = answer.frame().await {
        let length = frame.map_err(|_| BackgroundError::Failed)?.data_ref().map_or(0, bytes::Bytes::len);
        // Draining a longer response costs more than a new connection.
        let Some(rest) = left.checked_sub(length) else { return Ok(()) };
        left = rest;
    }
    Ok(())
}
