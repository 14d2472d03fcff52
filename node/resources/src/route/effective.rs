//! The effective route: a route with all that it inherits, and the origin of each such part.
//!
//! Stored routes and exports contain nothing inherited. The index and the planner complete their parsed routes here, so
//! the compiler, every check and the admin API see a route as it runs. `effective/groups.rs` adds what a group of MCP
//! tools gets from its base routes. `compile/description.rs` prints the result.

mod groups;

use super::{HeaderChanges, Route, RouteIntent};
use crate::document::{Defaults, OnRevoke, WhenIsolated};
use imbl::OrdMap;
use machine::Name;
use std::{borrow::Cow, fmt, sync::Arc};
use units::Span;

/// The owner of what the Kubernetes controller writes. Its routes have only the limits that their policies name.
const CONTROLLER_OWNER: &str = "kubernetes";

/// The `request_headers` of the upstreams that have any.
pub(crate) type UpstreamRules = OrdMap<Name, Arc<HeaderChanges>>;

/// Where a part of a route comes from, if the route does not list it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartOrigin {
    /// The section `defaults`.
    Defaults,
    /// A base route of this group of MCP tools.
    BaseRoute(Name),
    /// The `request_headers` of an upstream.
    Upstream(Name),
    /// A listener that serves the route.
    Listener(Name),
    /// The automatic rollback of the route's split.
    Rollback,
}

/// What a route has inherited. Only `limits: off` is part of its document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteOrigins {
    /// Whether the route declines the default limits.
    pub(crate) has_limits_off: bool,
    /// The inherited parts by their fields: `cors`, `limits[1]`, `headers.request.x-tenant`.
    pub(crate) parts: Vec<(String, PartOrigin)>,
    /// The fields for which a base route has another value than the inherited one, each with that route.
    pub(crate) disputed: Vec<(String, Name)>,
    /// The mistakes that the base routes intend, which therefore are none in the parts that they give.
    pub(crate) intents: Vec<RouteIntent>,
    /// The rules of the route's upstreams. They run after its own.
    pub(crate) upstream_rules: Vec<(Name, Arc<HeaderChanges>)>,
}

/// The single values that a route has itself, or else from the defaults. They are not copied into each route, so that a
/// change of the defaults parses no route again.
pub(crate) struct RouteSettings {
    pub(crate) serves_isolated: bool,
    pub(crate) isolated_max: Option<Span>,
    pub(crate) cuts_on_revoke: bool,
    pub(crate) body_bytes_max: Option<u64>,
    pub(crate) response_timeout: Option<Span>,
}

impl Route {
    /// Gives a parsed route the default limits, if it takes them, and the rules of its upstreams.
    pub(crate) fn inherit(&mut self, default_limits: &[Name], owner: Option<&Name>, rules: &UpstreamRules) {
        let declines = self.origins.has_limits_off || owner.is_some_and(|owner| owner.as_str() == CONTROLLER_OWNER);
        if self.limits.is_empty() && !declines {
            self.limits = default_limits.to_vec();
            let fields = (0..self.limits.len()).map(|index| (format!("limits[{index}]"), PartOrigin::Defaults));
            self.origins.parts = fields.collect();
        }
        if !rules.is_empty() {
            let found = self.upstreams().filter_map(|(name, _)| Some((name.clone(), Arc::clone(rules.get(name)?))));
            let mut found = Vec::from_iter(found);
            found.sort_by(|(one, _), (other, _)| one.cmp(other));
            found.dedup();
            self.origins.upstream_rules = found;
        }
    }

    pub(crate) fn settings(&self, defaults: &Defaults) -> RouteSettings {
        let isolated_max = match self.origin("isolated_max") {
            // A base route only tightens the defaults.
            Some(_) => self.isolated_max.into_iter().chain(defaults.isolated_max).min_by_key(|most| most.duration()),
            None => self.isolated_max.or(defaults.isolated_max),
        };
        RouteSettings {
            serves_isolated: self.when_isolated.or(defaults.when_isolated) == Some(WhenIsolated::Serve),
            isolated_max,
            cuts_on_revoke: self.on_revoke.or(defaults.on_revoke) != Some(OnRevoke::Finish),
            body_bytes_max: self.body_bytes_max.or(defaults.body_bytes_max),
            response_timeout: self.response_timeout.or(defaults.response_timeout),
        }
    }

    /// The origin of a field such as `limits[0]` or `forward_auth.upstream`. `None` if it is the route's own.
    #[must_use]
    pub fn origin(&self, field: &str) -> Option<&PartOrigin> {
        let contains =
            |part: &str| field.strip_prefix(part).is_some_and(|it| it.is_empty() || it.starts_with(['.', '[']));
        self.origins.parts.iter().find(|(part, _)| contains(part)).map(|(_, origin)| origin)
    }

    /// The end of a message about a field, which says where it comes from. Empty if it is the route's own.
    pub(crate) fn remark_on(&self, field: &str) -> String {
        match self.origin(field) {
            None => String::new(),
            Some(PartOrigin::Defaults) => {
                "; this limit comes from `defaults`: to do without it, give the route its own `limits`, or `limits: off`"
                    .to_owned()
            }
            Some(origin) => format!("; this comes from {origin}"),
        }
    }

    /// All rules that can change the headers of a forwarded request: the route's own, then those of its upstreams.
    #[must_use]
    pub fn request_rules(&self) -> Cow<'_, HeaderChanges> {
        self.followed_by(&self.headers.request, |upstream| self.forwards_to(upstream))
    }

    /// `own`, followed by the rules of one of the route's upstreams.
    pub(crate) fn rules_to<'r>(&'r self, upstream: &Name, own: &'r HeaderChanges) -> Cow<'r, HeaderChanges> {
        self.followed_by(own, |name| name == upstream)
    }

    pub(crate) fn forwards_to(&self, upstream: &Name) -> bool {
        self.destination.parts().iter().any(|(name, _)| *name == upstream)
    }

    fn followed_by<'r>(&'r self, own: &'r HeaderChanges, is_wanted: impl Fn(&Name) -> bool) -> Cow<'r, HeaderChanges> {
        let mut all = Cow::Borrowed(own);
        for (_, rules) in self.origins.upstream_rules.iter().filter(|(name, _)| is_wanted(name)) {
            all.to_mut().0.extend(rules.0.iter().cloned());
        }
        all
    }
}

impl fmt::Display for PartOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Defaults => f.write_str("`defaults`"),
            Self::BaseRoute(name) => write!(f, "the base route {name:?}"),
            Self::Upstream(name) => write!(f, "the upstream {name:?}"),
            Self::Listener(name) => write!(f, "the listener {name:?}"),
            Self::Rollback => f.write_str("the rollback of the split"),
        }
    }
}
