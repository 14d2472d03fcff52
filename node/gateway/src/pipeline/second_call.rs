//! Repeats a model call that the provider has rejected, if the maximum that the gateway wrote may be the cause. The
//! gateway does not know a model's own maximum. The second call has the reserved one, and there is no third.

use crate::{
    action::proxy::{self, UpstreamRequest},
    admission::{cost::model::SecondCall, limit::LimitsPassed},
    client::in_flight,
    forward::{UpstreamPool, UpstreamResponse},
    request::context::RequestContext,
};
use access::problem::{ProblemType, Rejection};
use http::header;
use reasons::Reason;
use std::{pin::pin, sync::Arc};

/// The statuses with which providers reject a maximum that exceeds the model's, the account's balance, or its tokens
/// per minute.
const MAXIMUM_REJECTED: [u16; 5] = [400, 402, 413, 422, 429];

/// The second call, if the first has one and was rejected. Otherwise this frees its body.
#[inline]
pub(super) fn take(context: &mut RequestContext, answered: &Result<UpstreamResponse, Rejection>) -> Option<SecondCall> {
    let model = context.record.call.as_mut()?.model.as_mut()?;
    let second = model.second_call.take()?;
    if !MAXIMUM_REJECTED.contains(&answered.as_ref().ok()?.response.status().as_u16()) {
        return None;
    }
    model.keep_to_reservation();
    Some(*second)
}

/// Sends `request` again, with the body of the second call.
///
/// # Errors
/// As for the first call.
pub(super) async fn send(
    context: &mut RequestContext,
    pool: &Arc<UpstreamPool>,
    request: &mut UpstreamRequest<'_>,
    SecondCall { bytes, body }: SecondCall,
    passed: LimitsPassed,
) -> Result<UpstreamResponse, Rejection> {
    // The first call costs nothing, so only the second decides the bill.
    context.record.was_sent = false;
    request.head.headers.insert(header::CONTENT_LENGTH, bytes.len().into());
    request.body = body;
    if !request.body.replace(bytes) {
        return Err(Rejection::new(ProblemType::Overloaded, Reason::BodiesHeld));
    }
    context.record.count_retry();
    let guard = request.routed.and_then(|routed| routed.access.guard.as_ref());
    in_flight::unless_cancelled(guard, pin!(proxy::forward(context, pool, request, passed))).await?
}
