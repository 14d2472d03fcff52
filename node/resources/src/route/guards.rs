//! The one comparison of two routes' strictness, for a request that is served by one and may belong to the other: its
//! path is ambiguous, it fetches a tool's result, or the routes changed while it waited.

use super::{CompiledRoute, HeaderChanges, Route};
use crate::{compile::Compiled, document::Mask};
use machine::Name;

/// One way in which a route can be stricter than another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RouteGuard {
    /// It has no upstream. A fixed response is a usual way to block a path.
    Blocking,
    /// It rejects some requests that have no caller.
    Caller,
    /// The message, which another route may not even read, selects among the routes of an MCP server.
    Message,
    /// It asks an authorization service.
    Service,
    /// It aborts the requests of a revoked credential.
    Revocation,
    /// It serves no request before the request's line is on disk.
    Log,
    /// Its header rules, CORS, masks, checks, limits, cache, and behaviour in an outage.
    Options,
}

impl RouteGuard {
    /// All but those of the caller, which the crate `access` decides for each request.
    pub const OF_CONTENT: &[Self] =
        &[Self::Blocking, Self::Message, Self::Service, Self::Revocation, Self::Log, Self::Options];
}

impl Compiled {
    /// Whether `own` may serve a request that its upstream may read as one for `other`. The caller is checked separately.
    #[must_use]
    pub fn may_serve_reading(&self, own: &CompiledRoute, other: &CompiledRoute) -> bool {
        // Suspension rules name their routes, so a route does not know them.
        let is_watched_alike = || self.suspensions.rules.iter().all(|rule| rule.binds_as_strictly(own, other));
        let responds_itself = matches!(own.upstream, Ok(None)) && !own.decides_only();
        // This is no `RouteGuard`, because a request that waits need not fail when its route begins to log more.
        let is_logged_alike = own.logs_successes() || !other.logs_successes();
        own.has_guards_of(other, RouteGuard::OF_CONTENT) && (responds_itself || (is_logged_alike && is_watched_alike()))
    }
}

impl CompiledRoute {
    /// Whether this route applies these guards of `other`.
    #[must_use]
    pub fn has_guards_of(&self, other: &Self, guards: &[RouteGuard]) -> bool {
        // A route of the other listener blocks its paths.
        let forwards =
            |route: &Self| if self.decides_only() { route.decides_only() } else { !matches!(route.upstream, Ok(None)) };
        let is_same = self.name == other.name;
        let has = |guard: &RouteGuard| match guard {
            RouteGuard::Blocking => forwards(other),
            RouteGuard::Caller => !self.authenticate.may_lack_caller() || other.authenticate.is_open(),
            RouteGuard::Message => other.mcp().is_none() || (is_same && self.mcp().is_some()),
            RouteGuard::Service => other.forward_auth().is_none_or(|service| self.forward_auth() == Some(service)),
            RouteGuard::Revocation => self.cuts_on_revoke || !other.cuts_on_revoke,
            RouteGuard::Log => self.requires_log || !other.requires_log,
            RouteGuard::Options => self.has_options_of(other),
        };
        // A route that responds itself gives away nothing of another route.
        std::ptr::eq(self, other) || (!is_same && !forwards(self)) || guards.iter().all(has)
    }

    /// Whether the masks of this route with a bit in `active` include those of `other` with a bit in `of_other`.
    #[must_use]
    pub fn has_masks_of(&self, active: u64, other: &Self, of_other: u64) -> bool {
        let has = |bits: u64, index: u32| bits.checked_shr(index).is_some_and(|bits| bits & 1 == 1);
        let mut needed = (0..).zip(other.mask_settings()).filter(|(index, _)| has(of_other, *index));
        needed.all(|(_, mask)| (0..).zip(self.mask_settings()).any(|(index, own)| has(active, index) && own == mask))
    }

    /// Whether both routes find the same caller in every request.
    #[must_use]
    pub fn identifies_like(&self, other: &Self) -> bool {
        self.authenticate == other.authenticate
            && self.key_headers == other.key_headers
            && self.accepts_teams_like(other)
            && (!self.authenticate.methods().iter().any(|method| method.each().len() > 1)
                || self.admits_two_consumers() == other.admits_two_consumers())
            && (self.authenticate.places().next().is_none() || self.cors_settings() == other.cors_settings())
    }

    /// Whether this route finds no credential in a request in which `other` has found none.
    #[must_use]
    pub fn finds_no_more_than(&self, other: &Self) -> bool {
        !self.authenticate.identifies()
            || (self.authenticate.methods().iter().all(|method| other.authenticate.methods().contains(method))
                && self.key_headers.iter().all(|header| other.key_headers.contains(header))
                && (self.authenticate.places().next().is_none() || self.cors_settings() == other.cors_settings()))
    }

    fn has_options_of(&self, other: &Self) -> bool {
        let own = &*self.source.1;
        // Every field is named, so that a new one does not compile until it is classified here.
        let Route {
            headers,
            mask,
            validate,
            firewall,
            limits,
            cost,
            limit_messages,
            cache,
            cors,
            // Guards of their own.
            forward_auth: _,
            mcp: _,
            log: _,
            // Compared below in their compiled form, which includes the defaults.
            destination: _,
            when_isolated: _,
            isolated_max: _,
            on_revoke: _,
            body_bytes_max: _,
            origins: _,
            anonymous_limits: _,
            // Checked for each reading by the crate `access`.
            listeners: _,
            hosts: _,
            paths: _,
            methods: _,
            conditions: _,
            paths_may_hold: _,
            exact_paths: _,
            authenticate: _,
            accept_teams: _,
            policies: _,
            attributes: _,
            // Not guards.
            split_by: _,
            split_return: _,
            mirror: _,
            rewrite: _,
            compress: _,
            errors: _,
            deprecated: _,
            key_headers: _,
            forward_key: _,
            keep_request_id: _,
            method_override: _,
            limit_headers: _,
            translate: _,
            response_timeout: _,
            priority: _,
        } = &*other.source.1;
        let changes = |own: &HeaderChanges, other: &HeaderChanges| other.0.iter().all(|change| own.0.contains(change));
        let is_charged_alike = own.cost == *cost && (own.limit_messages || !limit_messages);
        let charges = |own: &[Name], other: &[Name]| other.iter().all(|limit| is_charged_alike && own.contains(limit));
        let may_lack_caller = self.authenticate.may_lack_caller() && other.authenticate.may_lack_caller();
        let theirs = &*other.source.1;
        // An upstream that both routes use adds its rules to both. Any other must have all that `other` may apply.
        let has_rules = |upstream: &Name| {
            changes(&own.rules_to(upstream, &own.headers.request), &theirs.request_rules())
                || (theirs.forwards_to(upstream) && changes(&own.headers.request, &headers.request))
        };
        let has_request_rules = if own.origins.upstream_rules.is_empty() && theirs.origins.upstream_rules.is_empty() {
            changes(&own.headers.request, &headers.request)
        } else {
            let parts = own.destination.parts();
            !parts.is_empty() && parts.into_iter().all(|(upstream, _)| has_rules(upstream))
        };
        has_request_rules
            // A route without `cors` passes the upstream's own headers on, which may admit every origin.
            && (cors.is_none() || own.cors == *cors)
            && changes(&own.headers.response, &headers.response)
            && changes(&own.headers.always, &headers.always)
            // Policies may lift a mask on one route and not on the other.
            && mask.iter().all(|mask| mask.unless_permitted.is_none() && own.mask.contains(mask))
            && !Mask::are_overtaken(mask, &own.mask)
            && (validate.is_none() || own.validate == *validate)
            && (firewall.is_none() || own.firewall == *firewall)
            && charges(&own.limits, limits)
            && (!may_lack_caller || charges(own.limits_without_caller(), other.source.1.limits_without_caller()))
            // A route that does not remove a credential would forward it.
            && other.authenticate.places().all(|place| self.authenticate.places().any(|own| own == place))
            && (!self.shares_responses() || own.cache == *cache)
            && (!self.serves_isolated || (other.serves_isolated && is_within(self.isolated_max, other.isolated_max)))
            && is_within(self.body_bytes_max, other.body_bytes_max)
    }
}

/// Whether the maximum `own` is at least as strict as `other`. `None` is no maximum.
fn is_within<T: Ord>(own: Option<T>, other: Option<T>) -> bool {
    other.is_none_or(|other| own.is_some_and(|own| own <= other))
}
