//! The request headers that a route supplies, removes or checks. `action/header_rules.rs` writes them.

use super::vary::{CallerSeparation, ComputedHeader};
use crate::forward::headers::ProtectedHeaders;
use access::{API_KEY, credential_headers};
use http::{HeaderName, header};
use resources::{
    compile::CompiledRoute,
    document::{Balance, Credentials, Per, RequestVariable},
};
use std::sync::Arc;

/// The names of the headers with which a route tells its upstream about a request or its caller.
pub(crate) struct CallerHeaders {
    /// Those that a client must not send as trailers. `None` if there are none.
    pub(crate) protected: Option<Arc<ProtectedHeaders>>,
    /// Those that are part of the cache key, as names or patterns.
    pub(crate) keyed: Box<[HeaderName]>,
    /// Those that carry credentials by the route's own choice, that state a cost, or that are `counted`. Another spelling
    /// would pass unchecked.
    pub(crate) checked: Box<[HeaderName]>,
    /// Those that select a bucket, a part of a split or a target.
    pub(crate) counted: Box<[HeaderName]>,
    /// Those that rules compute from what a cache in front of the gateway does not see under that name.
    pub(crate) computed: Box<[ComputedHeader]>,
    pub(crate) separation: CallerSeparation,
}

impl CallerHeaders {
    pub(crate) fn of(route: &CompiledRoute) -> Self {
        let rules = &route.headers().request;
        let copied = || route.forward_auth().into_iter().flat_map(|service| &service.copy_headers);
        let counted: Box<[HeaderName]> = counted_headers(route).collect();
        let mut checked = credential_headers(route);
        checked.retain(|name| *name != API_KEY && *name != header::AUTHORIZATION);
        checked.extend(counted.iter().chain(route.reserving_headers()).cloned());
        let mut protected: Vec<HeaderName> = copied().chain(&checked).cloned().collect();
        for upstream in route.upstream.iter().flatten().chain(route.split.iter().map(|(upstream, _)| upstream)) {
            protected.extend(upstream.remove_headers.iter().cloned());
            protected.extend(upstream.request_headers.0.iter().map(|(name, _)| name.clone()));
            protected.extend(upstream.credentials.as_ref().map(Credentials::header));
        }
        // Every upstream gets the request id anyway, and a key that contained it would never be found again.
        let varying =
            rules.0.iter().filter(|(_, action)| action.variables().any(|one| *one != RequestVariable::RequestId));
        let described = route.validation.as_ref().filter(|it| !it.reports).map(|it| Arc::clone(&it.schema));
        Self {
            protected: (!protected.is_empty() || !rules.is_empty() || described.is_some())
                .then(|| Arc::new(ProtectedHeaders { listed: protected, rules: rules.clone(), described })),
            keyed: varying.map(|(name, _)| name).chain(copied()).cloned().collect(),
            checked: checked.into(),
            counted,
            computed: ComputedHeader::all_of(route),
            separation: CallerSeparation::of(route),
        }
    }
}

fn counted_headers(route: &CompiledRoute) -> impl Iterator<Item = HeaderName> {
    let upstreams = route.upstream.iter().flatten().chain(route.split.iter().map(|(upstream, _)| upstream));
    let hashed =
        upstreams.filter_map(|upstream| if let Balance::Hash(per) = &upstream.balance { Some(per) } else { None });
    let counted = route.limits.iter().chain(route.anonymous_limits.iter().flatten()).flat_map(|limit| &limit.per);
    let all = counted.chain(route.split_by().into_iter().flat_map(|by| by.per())).chain(hashed);
    all.filter_map(|per| if let Per::Header(name) = per { Some(name.clone()) } else { None })
}
