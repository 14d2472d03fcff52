//! Responses that are processed before the client receives any part of them: translated, or checked against the API
//! description and the firewall rules. A response that fails is replaced by an error. A failing upstream error response
//! keeps its status and loses its body.

use crate::{
    context::RequestContext, filter, firewall, forward::UpstreamResponse, in_flight::unless_cancelled,
    routed::RoutedRequest, translate, validate,
};
use access::problem::{ProblemType, Rejection};
use http::{HeaderMap, HeaderValue, header};
use resources::compile::CompiledRoute;
use std::pin::pin;

/// Whether a route translates or checks responses before sending them.
pub(crate) fn checks_responses(route: &CompiledRoute) -> bool {
    let answers = route.validation.as_ref().and_then(|validation| validation.answers.as_ref());
    answers.is_some_and(|answers| !answers.reports)
        || route.firewall().is_some_and(|firewall| firewall.responses)
        || route.translation().is_some()
}

/// Asks the upstream for responses that can be parsed.
pub(crate) fn ask_for_readable(route: &CompiledRoute, headers: &mut HeaderMap) {
    if route.translation().is_some() || route.validation.as_ref().is_some_and(|validation| validation.answers.is_some())
    {
        filter::ask_for_readable(headers);
    } else if route.firewall().is_some_and(|firewall| firewall.responses) {
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    }
}

/// Translates and checks a response. Returns what the client may receive of it.
///
/// # Errors
/// If the client may receive none of it.
pub(crate) async fn judge(
    context: &mut RequestContext,
    routed: &RoutedRequest<'_>,
    mut answer: UpstreamResponse,
) -> Result<UpstreamResponse, Rejection> {
    let judging = async {
        translate::answer(context, routed.route, &mut answer).await?;
        validate::check_answer(context, routed.route, &mut answer).await?;
        firewall::search_answer(context, routed.state, &mut answer).await
    };
    let Err(reason) = unless_cancelled(routed.guard.as_ref(), pin!(judging)).await? else { return Ok(answer) };
    if answer.response.status().as_u16() < 400 {
        return Err(Rejection::new(ProblemType::UpstreamUnavailable { sent: true }, reason));
    }
    context.reason = reason;
    answer.drop_body();
    Ok(answer)
}
