//! The response of a `usage` route: the caller's own use of some limits. It comes from this node's copy of the state,
//! so it costs no log entry and no token. Use on other nodes appears once they have reported it.

use crate::{
    admission::{
        authorize::{AuthorizedRequest, UNREADABLE},
        limit::amount_of,
    },
    request::{context::RequestContext, response_body::ResponseBody},
};
use access::problem::Rejection;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, header};
use jiff::Timestamp;
use machine::{Name, allowance::BucketId};
use resources::subject::{self, SubjectInputs};
use serde_json::{Value, json};

/// The response of a `usage` route that lists these limits.
///
/// # Errors
/// If the document of one cannot be read.
pub(crate) fn answer(
    context: &RequestContext,
    access: &AuthorizedRequest<'_>,
    names: &[Name],
    headers: &HeaderMap,
) -> Result<Response<ResponseBody>, Rejection> {
    let traits = access.traits(&context.facts, &context.record, headers);
    let limits: Option<Vec<Value>> = names.iter().map(|name| use_of(context, access, &traits, name)).collect();
    let body = json!({ "limits": limits.ok_or(UNREADABLE)? }).to_string();
    let mut response = Response::new(ResponseBody::text(Bytes::from(body)));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

fn use_of(
    context: &RequestContext,
    access: &AuthorizedRequest<'_>,
    traits: &SubjectInputs<'_>,
    name: &Name,
) -> Option<Value> {
    let (worker, snapshot) = (&*context.connection.worker, &context.record.snapshot);
    let limit = snapshot.plan.limits.get(name)?;
    let amount = amount_of(worker, limit, &snapshot.view.registry, access.identity.as_ref(), traits);
    let mut subject = Vec::new();
    subject::encode(&limit.node.compiled.per, traits, &mut subject);
    let id = BucketId { limit: name.clone(), subject: subject.into() };
    let allowances = &worker.shared.settings.allowances;
    let bucket = allowances.peek(&id, worker.shared.clock.time())?;
    // Read second: tokens that this node reports in between are then left out, instead of counted twice.
    let counts = bucket.quota_use();
    let booked = amount.rule.window().and_then(|_| allowances.counted(&id, bucket.window_end()));
    let unreported = allowances.calls(&id).unreported.min(counts.held);
    let used = booked.unwrap_or(counts.used).saturating_add(unreported);
    // Tokens that nodes hold are the caller's.
    let gone = [counts.used, unreported, counts.unconfirmed, counts.carried].into_iter().fold(0, u64::saturating_add);
    // Only the bucket knows the smaller amount of the short window after a change of the billing day.
    let most = (!amount.is_unlimited()).then(|| booked.map_or(amount.rule, |_| bucket.rule()).burst());
    let end =
        amount.rule.window().and_then(|_| Timestamp::from_millisecond(i64::try_from(bucket.window_end().0).ok()?).ok());
    Some(json!({
        "name": name.as_str(),
        "limit": most,
        "used": used,
        "remaining": most.map(|most| most.saturating_sub(gone)),
        "window_end": end.map(|end| end.to_string()),
    }))
}
