//! The request headers whose values a route computes. `action/header_rules.rs` writes them.

use http::HeaderName;
use resources::{compile::CompiledRoute, document::RequestVariable};
use std::sync::Arc;

/// The names of the headers with which a route tells its upstream about a request or its caller.
pub(crate) struct CallerHeaders {
    /// Those that a client must not supply. `None` if there are none.
    pub(crate) protected: Option<Arc<[HeaderName]>>,
    /// Those that are part of the cache key.
    pub(crate) keyed: Box<[HeaderName]>,
}

impl CallerHeaders {
    pub(crate) fn of(route: &CompiledRoute) -> Self {
        let rules = &route.headers().request;
        let copied = || route.forward_auth().into_iter().flat_map(|service| &service.copy_headers);
        let protected: Vec<HeaderName> = rules.computed().chain(copied()).cloned().collect();
        // Every upstream gets the request id anyway, and a key that contained it would never be found again.
        let varying =
            rules.0.iter().filter(|(_, action)| action.variables().any(|one| *one != RequestVariable::RequestId));
        Self {
            protected: (!protected.is_empty()).then(|| protected.into()),
            keyed: varying.map(|(name, _)| name).chain(copied()).cloned().collect(),
        }
    }
}
