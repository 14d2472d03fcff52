//! A worker's state for the authorization service of a route. `pipeline/forward_auth.rs` asks the service.

use crate::forward::pool::UpstreamPool;
use http::Uri;
use metrics::{Counter, counter};
use resources::compile::CompiledRoute;
use std::sync::Arc;

/// The service that a route's `forward_auth` names.
pub(crate) struct AuthService {
    /// `None` if this release cannot read the upstream. The route then admits no request.
    pub(crate) pool: Option<Arc<UpstreamPool>>,
    /// The path and query to request. `None` if this release cannot read them.
    pub(crate) uri: Option<Uri>,
    pub(crate) admitted: Counter,
    pub(crate) denied: Counter,
    pub(crate) failed: Counter,
}

impl AuthService {
    pub(crate) fn of<'p>(
        route: &CompiledRoute,
        mut pools: impl Iterator<Item = &'p Arc<UpstreamPool>>,
    ) -> Option<Box<Self>> {
        let (settings, name) = (route.forward_auth()?, route.name.to_string());
        let checks = |outcome: &'static str| counter!(metric_names::FORWARD_AUTH_REQUESTS_TOTAL, "route" => name.clone(), "outcome" => outcome);
        Some(Box::new(Self {
            pool: pools.find(|pool| pool.upstream().name == settings.upstream).cloned(),
            uri: settings.path.as_deref().unwrap_or("/").parse().ok(),
            admitted: checks("admitted"),
            denied: checks("denied"),
            failed: checks("failed"),
        }))
    }
}
