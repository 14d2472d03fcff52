//! The filters of a route: everything that checks or changes its messages. A route compiles to one list
//! (`state/filters.rs`), ordered from the client to the upstream. A request passes it forwards and a response
//! backwards, in three phases:
//!
//! | phase | sees | may wait |
//! | --- | --- | --- |
//! | [`RouteFilters::request`] | the client's request, after the limits | yes |
//! | [`RouteFilters::check`] | the upstream's response, before the cache stores it | yes |
//! | [`RouteFilters::change`] | every response, for one caller, in [`crate::pipeline::response::finish`] | no |
//!
//! No `match` here has a wildcard, so a filter that is missing from a phase does not compile. Filters do not import each
//! other, and see a request only through [`FilterContext`].

pub(crate) mod compress;
pub(crate) mod context;
pub(crate) mod cors;
pub(crate) mod firewall;
pub(crate) mod mask;
mod mcp;
mod meter;
mod translate;
mod validate;
pub(crate) mod vary;

pub(crate) use context::FilterContext;
pub(crate) use firewall::export_rules_metric;
pub(crate) use mask::find_mask_keys;

use crate::{
    forward::{UploadBody, headers::remove_where},
    message::ResponseContent,
    request::filtered_body::{FilteredBody, ResponseOrigin},
    state::filters::{Filter, RouteFilters},
};
use access::problem::Rejection;
use http::{HeaderMap, HeaderValue, Response, request::Parts};
use reasons::Reason;
use resources::document::HeaderChanges;

impl RouteFilters {
    /// Checks and changes a request. `host` is the host as the client sent it, and `is_grpc` says whether the request
    /// is a gRPC call to an upstream that can serve one.
    ///
    /// # Errors
    /// If the route does not accept the request.
    pub(crate) async fn request(
        &self,
        mut cx: FilterContext<'_>,
        (host, is_grpc): (&HeaderValue, bool),
        head: &mut Parts,
        body: &mut UploadBody,
    ) -> Result<(), Rejection> {
        for filter in &self.list {
            match filter {
                Filter::Firewall(firewall) => firewall::request(&mut cx, firewall, host, is_grpc, head, body).await?,
                Filter::Validate(validation) => validate::request(&mut cx, validation, head, body).await?,
                Filter::Translate(upstream) => translate::request(&mut cx, *upstream, head, body).await?,
                Filter::Meter => meter::request(&mut cx, head, body)?,
                Filter::Compress
                | Filter::Deprecation(_)
                | Filter::Mask(_)
                | Filter::Mcp
                | Filter::Vary(_)
                | Filter::Headers
                | Filter::Cors => {}
            }
        }
        Ok(())
    }

    /// Checks and translates a response before the client or the cache receives any of it.
    ///
    /// # Errors
    /// A one-word reason if its body must not be delivered.
    pub(crate) async fn check(
        &self,
        mut cx: FilterContext<'_>,
        response: &mut Response<ResponseContent>,
    ) -> Result<(), Reason> {
        for filter in self.list.iter().rev() {
            match filter {
                Filter::Meter => meter::check(&mut cx, response).await?,
                Filter::Translate(upstream) => translate::check(&cx, *upstream, response).await?,
                Filter::Validate(validation) => validate::check_answer(&cx, validation, response).await?,
                Filter::Firewall(Ok(firewall)) => firewall::check(&mut cx, firewall, response).await?,
                Filter::Firewall(Err(unavailable)) => return Err(unavailable.reason),
                Filter::Compress
                | Filter::Deprecation(_)
                | Filter::Mask(_)
                | Filter::Mcp
                | Filter::Vary(_)
                | Filter::Headers
                | Filter::Cors => {}
            }
        }
        Ok(())
    }

    /// Changes a response for one caller.
    ///
    /// # Errors
    /// A one-word reason if the client must get an error instead. Never for a rejection.
    pub(crate) fn change(
        &self,
        mut cx: FilterContext<'_>,
        response: &mut Response<FilteredBody>,
    ) -> Result<(), Reason> {
        let origin = response.body().origin;
        for filter in self.list.iter().rev().filter(|filter| filter.changes(origin)) {
            match filter {
                Filter::Validate(validation) => validate::observe(&cx, validation, response),
                Filter::Cors => cors::clean_answer(response.headers_mut()),
                Filter::Headers => change_headers(&cx, response.headers_mut()),
                Filter::Vary(inputs) => vary::add(inputs, response.headers_mut()),
                Filter::Mcp => mcp::change(&mut cx, response)?,
                Filter::Mask(rules) => mask::change(&mut cx, rules, response)?,
                Filter::Deprecation(headers) => headers.write(response.headers_mut()),
                Filter::Meter => meter::change(&mut cx, response),
                Filter::Compress => compress::change(&mut cx, response),
                Filter::Firewall(_) | Filter::Translate(_) => {}
            }
        }
        Ok(())
    }

    /// Says again what a response depends on, after later rules may have replaced its `Vary` or `Cache-Control`.
    pub(crate) fn restore_vary(&self, origin: ResponseOrigin, headers: &mut HeaderMap) {
        for filter in self.list.iter().filter(|filter| filter.changes(origin)) {
            if let Filter::Vary(inputs) = filter {
                vary::add(inputs, headers);
            }
        }
    }
}

fn change_headers(cx: &FilterContext<'_>, headers: &mut HeaderMap) {
    apply_rules(&cx.route.headers().response, cx.response_rules(), headers);
}

/// Applies response rules. `filled` is `rules` with the values of the request.
pub(crate) fn apply_rules(rules: &HeaderChanges, filled: &HeaderChanges, headers: &mut HeaderMap) {
    if rules.has_patterns() {
        remove_where(headers, |name| rules.removes(name));
    }
    filled.apply(headers);
}

impl Filter {
    /// Whether the last phase applies to responses of this origin.
    const fn changes(&self, origin: ResponseOrigin) -> bool {
        use ResponseOrigin::{Cache, Gateway, Route, Upgrade, Upstream};
        match self {
            Self::Deprecation(_) => true,
            // A rule that sets `Cache-Control` or `Content-Type` for the route's content would be wrong on a 429.
            Self::Vary(_) | Self::Headers => !matches!(origin, Gateway),
            Self::Mask(_) | Self::Cors => matches!(origin, Upstream | Cache | Upgrade),
            Self::Mcp => matches!(origin, Upstream | Cache),
            // Any client can cause a rejection, so it must stay cheap.
            Self::Compress => matches!(origin, Upstream | Cache | Route),
            // A cached response was checked when it was fetched.
            Self::Validate(_) | Self::Meter => matches!(origin, Upstream),
            Self::Firewall(_) | Self::Translate(_) => false,
        }
    }
}
