//! Connects a request's body to its context, and buffers it for the stages that read it whole.

use crate::{
    client::{
        client_body::ClientBody,
        in_flight::{RevocationGuard, unless_cancelled},
    },
    forward::{Upload, UploadBody, body::WholeBody},
    io::held::HeldBytes,
    request::context::RequestContext,
};
use access::problem::{ProblemType, Rejection};
use bytes::Bytes;
use http_body::Body as _;
use reasons::Reason;
use std::{pin::pin, sync::Arc};

/// Wraps the client's body for forwarding.
pub(crate) fn upload(
    context: &mut RequestContext,
    incoming: Option<ClientBody>,
    bytes_max: u64,
    guard: Option<&RevocationGuard>,
) -> UploadBody {
    let Some(incoming) = incoming.filter(|incoming| !incoming.is_end_stream()) else { return UploadBody::empty() };
    let upload = Arc::new(Upload::default());
    context.upload = Some(Arc::clone(&upload));
    let client = (Arc::clone(&context.connection.uploads), context.stream.clone());
    let state = context.record.route.and_then(|route| context.record.snapshot.plan.route_states.get(route));
    let mut protected = state.and_then(|state| state.caller_headers.protected.clone());
    if let Some(tested) = &context.facts.vary {
        protected = Some(Arc::new(protected.map(Arc::unwrap_or_clone).unwrap_or_default().with_tested(tested)));
    }
    UploadBody::new(incoming, upload, bytes_max, client, guard.cloned(), protected)
}

/// Buffers a whole body, which stays in `body` for forwarding. The inner error says why the body cannot be inspected.
/// Such a body can still be forwarded.
///
/// # Errors
/// If the body does not arrive, or the request's credential becomes invalid.
pub(crate) async fn read_whole(
    context: &RequestContext,
    body: &mut UploadBody,
    bytes_max: u64,
    guard: Option<&RevocationGuard>,
) -> Result<Result<Bytes, Rejection>, Rejection> {
    let held = HeldBytes::new(&context.connection.worker.shared.held_bodies, context.facts.counted_client());
    match unless_cancelled(guard, pin!(body.read_whole(bytes_max, held))).await? {
        Ok(WholeBody::Read(bytes)) => Ok(Ok(bytes)),
        Ok(WholeBody::Long) => Ok(Err(Rejection::new(ProblemType::RequestTooLarge, Reason::TooLongToCheck)
            .telling(format!("the maximum is {bytes_max} bytes")))),
        Ok(WholeBody::NoRoom) => Ok(Err(Rejection::new(ProblemType::Overloaded, Reason::BodiesHeld))),
        Err(_) => {
            let rejection = context.upload.as_ref().and_then(|upload| upload.rejection());
            Err(rejection.unwrap_or(Rejection::new(ProblemType::BadRequest, Reason::BodyBrokeOff)))
        }
    }
}
