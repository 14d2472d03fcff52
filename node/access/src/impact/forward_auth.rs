//! The effect on access of adding, changing or removing `forward_auth`. The service's decisions are not known here, so it
//! is assumed to refuse some requests of every consumer.

use super::RouteOutlook;
use policy::Outlook;
use resources::{compile::CompiledRoute, document::ForwardAuth};
use std::sync::Arc;

pub(super) fn service<'c>(side: Option<&RouteOutlook<'c>>) -> Option<&'c ForwardAuth> {
    side?.document.forward_auth.as_ref()
}

/// The outlooks to compare, given those of the policies. Removing the service is reported as a gain.
pub(super) fn outlooks(
    (old, then): (Option<&RouteOutlook<'_>>, Outlook),
    (new, now): (Option<&RouteOutlook<'_>>, Outlook),
) -> (Outlook, Outlook) {
    match (service(old), service(new), then, now) {
        (Some(_), None, _, Outlook::Allowed) => (Outlook::Denied, now),
        (before, after @ Some(_), Outlook::Allowed, Outlook::Allowed) if before != after => (then, Outlook::Depends),
        _ => (then, now),
    }
}

/// Tells of a removed service. The callers of an open route are no consumers, so no difference would show it.
pub(super) fn note(old: Option<&Arc<CompiledRoute>>, new: Option<&Arc<CompiledRoute>>) -> Option<String> {
    let (service, route) = (old?.forward_auth()?, new.filter(|route| route.forward_auth().is_none())?);
    Some(format!(
        "the route {} loses forward_auth: it admits the requests that the upstream {} refuses",
        route.name, service.upstream
    ))
}
