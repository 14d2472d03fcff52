//! Compares the guards of two routes, for a request that an upstream may read as belonging to the other one.

use super::{CompiledRoute, HeaderChanges, Route};
use machine::Name;

impl CompiledRoute {
    /// Whether this route applies every guard of `other`, apart from authentication and policies.
    #[must_use]
    pub fn has_guards_of(&self, other: &Self) -> bool {
        let forwards =
            |route: &Self| !matches!(route.upstream, Ok(None)) || (route.decides_only() && self.decides_only());
        if (self.index == other.index && self.source.1 == other.source.1) || !forwards(self) {
            return true;
        }
        let own = &*self.source.1;
        // Every field is named, so that a new one does not compile until it is classified here.
        let Route {
            headers,
            forward_auth,
            mask,
            validate,
            firewall,
            limits,
            cost,
            limit_messages,
            cache,
            mcp,
            // Compared below in their compiled form, which includes the defaults.
            destination: _,
            when_isolated: _,
            isolated_max: _,
            on_revoke: _,
            body_bytes_max: _,
            anonymous_limits: _,
            // Checked for each reading by the crate `access`.
            hosts: _,
            paths: _,
            methods: _,
            conditions: _,
            paths_may_hold: _,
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
            cors: _,
            deprecated: _,
            key_headers: _,
            forward_key: _,
            keep_request_id: _,
            translate: _,
            response_timeout: _,
            priority: _,
        } = &*other.source.1;
        let changes = |own: &HeaderChanges, other: &HeaderChanges| other.0.iter().all(|change| own.0.contains(change));
        let is_charged_alike = own.cost == *cost && (own.limit_messages || !limit_messages);
        let charges = |own: &[Name], other: &[Name]| other.iter().all(|limit| is_charged_alike && own.contains(limit));
        let may_lack_caller = self.authenticate.may_lack_caller() && other.authenticate.may_lack_caller();
        // A fixed response is a usual way to block a path.
        forwards(other)
            // The message, which this route may not even read, selects among the routes of an MCP server.
            && mcp.is_none()
            && changes(&own.headers.request, &headers.request)
            && changes(&own.headers.response, &headers.response)
            && changes(&own.headers.always, &headers.always)
            && (forward_auth.is_none() || own.forward_auth == *forward_auth)
            // Policies may lift a mask on one route and not on the other.
            && mask.iter().all(|mask| mask.unless_permitted.is_none() && own.mask.contains(mask))
            && (validate.is_none() || own.validate == *validate)
            && (firewall.is_none() || own.firewall == *firewall)
            && charges(&own.limits, limits)
            && (!may_lack_caller || charges(own.limits_without_caller(), other.source.1.limits_without_caller()))
            // A route that does not remove a credential would forward it.
            && other.authenticate.places().all(|place| self.authenticate.places().any(|own| own == place))
            && (!self.shares_responses() || own.cache == *cache)
            && (!self.serves_isolated || (other.serves_isolated && is_within(self.isolated_max, other.isolated_max)))
            && (self.cuts_on_revoke || !other.cuts_on_revoke)
            && is_within(self.body_bytes_max, other.body_bytes_max)
    }
}

/// Whether the maximum `own` is at least as strict as `other`. `None` is no maximum.
fn is_within<T: Ord>(own: Option<T>, other: Option<T>) -> bool {
    other.is_none_or(|other| own.is_some_and(|own| own <= other))
}
