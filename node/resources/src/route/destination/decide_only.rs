//! `decide_only`: a route that decides requests for another proxy or an application, and the options that it cannot
//! have. The gateway sees only the head of such a request.

use super::Destination;
use crate::{
    document::{CredentialPlace, HeaderAction, HeaderRules, Method, OnRevoke, Route},
    field::{FieldShape as Is, FieldSpec},
    read::{DocumentReader, Fields, Path},
    route::CompiledRoute,
    tree::YamlNode,
};
use http::HeaderName;

pub(crate) const FIELD: FieldSpec = FieldSpec::new(
    "decide_only",
    Is::Switch,
    "Whether the route only [decides](decisions.md) requests for another proxy or an application.",
)
.or("`false`");

pub(crate) const EXACT_PATHS: FieldSpec = FieldSpec::new(
    "exact_paths",
    Is::Switch,
    "With `decide_only`, which has no upstream: the [upstream's field](#upstream), for the server behind the proxy.",
)
.or("`false`");

const NO_BODY: &str = "a decision does not see the request's body";
const NO_RESPONSE: &str = "a decision does not see the response";
const NO_END: &str = "a decision does not see the request end";
const NO_UPSTREAM: &str = "the proxy forwards the request, so configure this there";

pub(super) fn serialize<S: serde::Serializer>(serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bool(true)
}

impl CompiledRoute {
    /// Whether the route is served on the decisions listener, and on no other.
    #[inline]
    pub fn decides_only(&self) -> bool {
        matches!(self.destination(), Destination::DecideOnly)
    }
}

impl DocumentReader<'_> {
    /// Rejects the options that a `decide_only` route cannot carry out. `resource_set/in_flight.rs` checks its limits.
    pub(crate) fn check_decide_only(&mut self, route: &Route, fields: &Fields<'_>, node: &YamlNode, path: &Path<'_>) {
        if route.destination != Destination::DecideOnly {
            if let Some(node) = fields.get("exact_paths") {
                let message = "applies only to a route with decide_only: set it on the upstream";
                self.wrong(node.position, &Path::Key(path, "exact_paths"), message);
            }
            return;
        }
        for (key, reason) in refusals(route) {
            let position = fields.get(key).map_or(node.position, |node| node.position);
            self.wrong(position, &Path::Key(path, key), format!("cannot be combined with decide_only: {reason}"));
        }
    }
}

/// The fields that a `decide_only` route must not have, each with the reason.
fn refusals(route: &Route) -> impl Iterator<Item = (&'static str, &'static str)> {
    // Every field is named, so that a new one does not compile until it is classified here.
    let Route {
        split_by,
        split_return,
        mirror,
        rewrite,
        headers: HeaderRules { request, response, always },
        mask,
        cache,
        compress,
        cors,
        deprecated,
        validate,
        firewall,
        authenticate,
        forward_key,
        keep_request_id,
        method_override,
        forward_auth,
        cost,
        translate,
        limit_messages,
        on_revoke,
        body_bytes_max,
        response_timeout,
        priority,
        mcp,
        listeners,
        // These need only the request's head.
        hosts: _,
        paths: _,
        paths_may_hold: _,
        exact_paths: _,
        methods: _,
        conditions: _,
        destination: _,
        errors: _,
        accept_teams: _,
        key_headers: _,
        policies: _,
        attributes: _,
        limits: _,
        origins: _,
        anonymous_limits: _,
        limit_headers: _,
        when_isolated: _,
        isolated_max: _,
        log: _,
    } = route;
    let has_certificate =
        authenticate.methods().iter().flat_map(Method::each).any(|method| *method == Method::ClientCertificate);
    let reads_query = authenticate.places().any(|place| matches!(place, CredentialPlace::Query(_)));
    let only_sets = request.0.iter().all(|(_, action)| matches!(action, HeaderAction::Set(_)));
    let sets_own = request.0.iter().any(|(name, _)| is_of_decision(name));
    let all = [
        ("split_by", split_by.is_some(), NO_UPSTREAM),
        ("rollback", split_return.is_some(), NO_UPSTREAM),
        ("mirror", !mirror.is_empty(), NO_UPSTREAM),
        ("rewrite", rewrite.is_some(), NO_UPSTREAM),
        ("headers", !only_sets, "a decision cannot remove a header or keep the client's, so use only `request.set`"),
        ("headers", sets_own, "Cache-Control, Date, RateLimit and Content-* describe the decision's own response"),
        ("headers", !response.is_empty() || !always.is_empty(), NO_RESPONSE),
        ("mask", !mask.is_empty(), NO_RESPONSE),
        ("cache", cache.is_some(), NO_RESPONSE),
        ("compress", compress.is_some(), NO_RESPONSE),
        ("cors", cors.is_some(), "the proxy must respond to preflights itself"),
        ("deprecated", deprecated.is_some(), NO_RESPONSE),
        ("validate", validate.is_some(), NO_BODY),
        ("firewall", firewall.is_some(), NO_BODY),
        ("authenticate", has_certificate, "a client_certificate identifies the proxy, not the caller"),
        ("authenticate", reads_query, "a credential in the query would reach the upstream"),
        ("forward_key", *forward_key, NO_UPSTREAM),
        ("keep_request_id", *keep_request_id, NO_UPSTREAM),
        ("method_override", *method_override, "a decision cannot change the method that the proxy forwards"),
        ("forward_auth", forward_auth.is_some(), "let the proxy ask that service"),
        ("cost", !cost.told().is_empty(), "a metered cost is settled from the response, so use a fixed number"),
        ("translate", translate.is_some(), NO_BODY),
        ("limit_messages", *limit_messages, NO_BODY),
        ("on_revoke", *on_revoke == Some(OnRevoke::Cut), NO_END),
        ("body_bytes_max", body_bytes_max.is_some(), NO_BODY),
        ("response_timeout", response_timeout.is_some(), NO_UPSTREAM),
        ("priority", !priority.is_default(), NO_UPSTREAM),
        ("mcp", mcp.is_some(), NO_BODY),
        ("listeners", !listeners.is_default(), "only the decisions listener serves it"),
    ];
    all.into_iter().filter_map(|(key, is_set, reason)| is_set.then_some((key, reason)))
}

/// Whether a header of this name would change how the response that carries it is read.
fn is_of_decision(name: &HeaderName) -> bool {
    let name = name.as_str();
    matches!(name, "cache-control" | "date") || name.starts_with("content-") || name.starts_with("ratelimit")
}
