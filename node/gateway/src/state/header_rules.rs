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

/// A client's header that a rule reads.
pub(crate) struct HeaderOrigin {
    pub(crate) original: HeaderName,
    /// The request header that is computed from it. `None` for a response rule.
    pub(crate) copy: Option<HeaderName>,
}

impl HeaderOrigin {
    /// `None` if the route's rules read no header.
    pub(crate) fn all_of(route: &CompiledRoute) -> Option<Box<[Self]>> {
        let rules = route.headers();
        let of_request = rules.request.0.iter().map(|(name, action)| (Some(name), action));
        let all = of_request.chain(rules.response.0.iter().map(|(_, action)| (None, action)));
        let origins = all.flat_map(|(copy, action)| {
            action.variables().filter_map(move |variable| match variable {
                RequestVariable::Header(original) => Some(Self { original: original.clone(), copy: copy.cloned() }),
                _ => None,
            })
        });
        Some(origins.collect::<Box<[Self]>>()).filter(|origins| !origins.is_empty())
    }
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
