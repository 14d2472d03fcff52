//! Makes a response readable for a cost that is settled from its body. The metering itself is in [`crate::cost`].

use super::FilterContext;
use crate::message::{ContentError, ResponseContent, media};
use http::Response;
use resources::document::BodyForm;

/// Decodes a response. JSON that is about to become a form is metered now, because a form cannot be.
///
/// # Errors
/// A one-word reason if such JSON does not arrive, or costs more than the route lets through.
pub(super) async fn check(
    cx: &mut FilterContext<'_>,
    response: &mut Response<ResponseContent>,
) -> Result<(), &'static str> {
    // A response that cannot be decoded states no cost, and is charged its reservation.
    if cx.decode(response).is_err()
        || cx.route.translation() != Some(BodyForm::Json)
        || media::body_form(response.headers()) != Some(BodyForm::Json)
    {
        return Ok(());
    }
    let (json, _) = response.body_mut().peek(cx.bytes_max(), cx.held()).await.map_err(ContentError::reason)?;
    let Some(mut call) = cx.metering() else { return Ok(()) };
    call.answered(response.status(), response.headers());
    if call.see_whole(&json) { Ok(()) } else { Err(ContentError::Overrun.reason()) }
}
