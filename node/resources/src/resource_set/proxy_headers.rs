//! Finds the options that read a header of proxies. A node drops such a header from a trusted proxy's requests unless its
//! `gateway.trusted_headers` lists it. A resource file does not show that setting, so a check can only warn. Each node's
//! health knows.

use super::{Findings, ResourceSet};
use crate::{
    compile::CompiledRoute,
    document::{Balance, HeaderChanges, Method, Per, RequestVariable, Resource, Route},
    key_header::KeyHeader,
};
use costs::Quantity;
use http::HeaderName;
use machine::{Name, resource::Kind};
use strict_http::claims;

/// The gateway writes these itself if it has dropped them, before a request rule reads them.
const REPLACED: [&str; 2] = ["x-forwarded-host", "x-forwarded-prefix"];

impl ResourceSet {
    pub(super) fn check_proxy_headers(&self, findings: &mut Findings) {
        for ((kind, name), resource) in &self.documents {
            let read: Vec<(&str, HeaderName)> = match resource {
                Ok(Resource::Route(route)) => read_by(route, &route.key_headers),
                Ok(Resource::Limit(limit)) => in_field("per", counted(&limit.per)).collect(),
                Ok(Resource::Upstream(upstream)) => in_field("balance", hashed(&upstream.balance)).collect(),
                Ok(Resource::Defaults(it)) => {
                    in_field("key_headers", it.key_headers.iter().map(|it| &it.name)).collect()
                }
                _ => continue,
            };
            for (field, header) in read {
                let message = format!(
                    "reads the header {header}, which a node drops from a trusted proxy's requests by default: if the proxy \
                     overwrites it, list it in gateway.trusted_headers; for the client's address, use `ip`"
                );
                findings.warning(*kind, name, field, message);
            }
        }
    }
}

impl CompiledRoute {
    /// The headers of proxies that the route, its limits and its upstreams read, each with the resource that names it.
    #[must_use]
    pub fn proxy_headers(&self) -> Vec<(Kind, &Name, HeaderName)> {
        let own = read_by(&self.source.1, &self.key_headers).into_iter();
        let mut found: Vec<_> = own.map(|(_, header)| (Kind::Route, &self.name, header)).collect();
        for limit in self.limits.iter().chain(self.anonymous_limits.iter().flatten()) {
            found.extend(in_field("", counted(&limit.per)).map(|(_, header)| (Kind::Limit, &limit.name, header)));
        }
        for upstream in self.upstream.iter().flatten().chain(self.split.iter().map(|(upstream, _)| upstream)) {
            found.extend(in_field("", hashed(&upstream.balance)).map(|(_, it)| (Kind::Upstream, &upstream.name, it)));
        }
        found
    }
}

/// The headers of proxies that a route's own options read, each with its field. Decisions drop nothing on arrival.
fn read_by(route: &Route, key_headers: &[KeyHeader]) -> Vec<(&'static str, HeaderName)> {
    if route.destination == crate::document::Destination::DecideOnly {
        return Vec::new();
    }
    let of_tokens = route.authenticate.methods().iter().flat_map(Method::each);
    let of_tokens = of_tokens.filter_map(|it| if let Method::TokenIn(_, name) = it { Some(name) } else { None });
    let reserved = route.cost.told().iter().flat_map(|cost| cost.reserve.quantities());
    let reserved = reserved.filter_map(|it| if let Quantity::Header(name) = it { Some(name) } else { None });
    let is_supplied = |name: &HeaderName| {
        REPLACED.contains(&name.as_str()) || route.forward_auth.as_ref().is_some_and(|service| service.supplies(name))
    };
    let of_service = route.forward_auth.iter().flat_map(|service| variables(&service.headers));
    in_field("match.headers", route.conditions.iter().flat_map(|conditions| conditions.headers()))
        .chain(in_field("split_by", route.split_by.iter().flat_map(|by| counted(by.per()))))
        .chain(in_field("cost", reserved))
        .chain(in_field("authenticate", of_tokens))
        .chain(in_field("key_headers", key_headers.iter().map(|place| &place.name)))
        .chain(in_field("headers.request", variables(&route.headers.request).filter(|name| !is_supplied(name))))
        .chain(in_field("headers.response", variables(&route.headers.response)))
        .chain(in_field("forward_auth.headers", of_service.filter(|name| !REPLACED.contains(&name.as_str()))))
        .collect()
}

fn in_field<'h>(
    field: &'static str,
    headers: impl Iterator<Item = &'h HeaderName>,
) -> impl Iterator<Item = (&'static str, HeaderName)> {
    headers.filter(|name| claims::needs_listing(name)).map(move |name| (field, name.clone()))
}

fn counted(per: &[Per]) -> impl Iterator<Item = &HeaderName> {
    per.iter().filter_map(|per| if let Per::Header(name) = per { Some(name) } else { None })
}

fn hashed(balance: &Balance) -> impl Iterator<Item = &HeaderName> {
    counted(if let Balance::Hash(per) = balance { std::slice::from_ref(per) } else { &[] })
}

fn variables(rules: &HeaderChanges) -> impl Iterator<Item = &HeaderName> {
    let all = rules.0.iter().flat_map(|(_, action)| action.variables());
    all.filter_map(|one| if let RequestVariable::Header(name) = one { Some(name) } else { None })
}
