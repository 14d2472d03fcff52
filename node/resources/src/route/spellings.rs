//! What a route's servers make of another spelling of a path, and which routes are about the same servers.

use super::{CompiledRoute, Destination, RouteIntent, conditions::RouteConditions};
use crate::{compile::CompiledUpstream, resource_set::is_open};
use policy::RoutePolicies;
use std::sync::Arc;
use strict_http::path::spelling;

/// Where to look for spellings of a request's path that differ in letter case or a final slash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Respelling {
    /// Nowhere: the servers read paths exactly, or the route responds itself.
    None,
    /// In the patterns of routes.
    ByRoutes,
    /// Also in the route's own policies.
    ByPolicies,
}

/// The port by which servers are compared. A host usually serves one application on both standard ports.
#[must_use]
pub const fn common_port(port: u16) -> u16 {
    if port == 443 { 80 } else { port }
}

impl CompiledRoute {
    /// The value of [`Self::respelling`] in a cluster that has such readings.
    pub(crate) fn needed_respelling(&self) -> Respelling {
        let is_exact = match self.decides_only() {
            true => self.source.1.exact_paths,
            false => self.receivers().all(|upstream| upstream.exact_paths),
        };
        let denies_parameters = || self.all_policies().any(|policies| policies.denied_parameters().next().is_some());
        if is_exact {
            Respelling::None
        } else if self.denied_paths().next().is_some() || denies_parameters() {
            Respelling::ByPolicies
        } else {
            Respelling::ByRoutes
        }
    }

    /// The paths for which the route's policies may deny a request or keep a mask: see
    /// [`RoutePolicies::denied_paths`].
    pub fn denied_paths(&self) -> impl Iterator<Item = &[String]> {
        self.all_policies().flat_map(|policies| policies.denied_paths())
    }

    /// The policies that decide on the route's requests, and those that can lift its masks.
    pub(super) fn all_policies(&self) -> impl Iterator<Item = &RoutePolicies> {
        self.policies.iter().chain(self.mask_policies.iter().flatten()).map(|policies| &**policies)
    }

    /// Whether this route forwards, and to no server that an upstream of `other` names in the same way.
    #[must_use]
    pub fn forwards_apart_from(&self, other: &Self) -> bool {
        let are_apart = |own: &Arc<CompiledUpstream>| {
            other.receivers().all(|theirs| !Arc::ptr_eq(own, theirs) && own.servers.is_disjoint(&theirs.servers))
        };
        matches!(self.upstream, Ok(Some(_))) && !other.decides_only() && self.receivers().all(are_apart)
    }

    /// Whether the route has a condition that a client can meet or fail without changing the path.
    #[must_use]
    pub fn tests_more_than_the_path(&self) -> bool {
        self.conditions().is_some_and(RouteConditions::are_optional_for_callers)
    }

    /// Whether this route's conditions on the path also guard the requests that `other` takes by other conditions. A
    /// redirect or a successful fixed response that is open to all guards nothing.
    #[must_use]
    pub fn guards_path_against(&self, other: &Self) -> bool {
        let route = &self.source.1;
        let guards = match &route.destination {
            Destination::Respond(fixed) => u16::from(fixed.status) >= 400 || !is_open(route),
            Destination::Redirect(_) => !is_open(route),
            _ => true,
        };
        let both = other.conditions().zip(self.conditions());
        guards
            && both.is_some_and(|(theirs, own)| theirs.outrank_by_other_tests(own))
            && !route.intends(RouteIntent::Fallback)
    }

    /// Whether the route admits every caller.
    #[must_use]
    pub fn admits_all(&self) -> bool {
        is_open(&self.source.1)
    }

    /// Whether the route redirects this path to another spelling of it, as from `/docs` to `/docs/`.
    #[must_use]
    pub fn corrects_spelling(&self, path: &str) -> bool {
        let Destination::Redirect(redirect) = self.destination() else { return false };
        let target = self.pattern(path).and_then(|pattern| redirect.to.path.fill(|name| pattern.filling(name, path)));
        target.is_some_and(|target| target != path && spelling::are_alike(&target, path))
    }

    /// The upstreams that get the route's requests, or copies of them.
    pub fn receivers(&self) -> impl Iterator<Item = &Arc<CompiledUpstream>> {
        let weighted = self.split.iter().chain(&self.mirror).map(|(upstream, _)| upstream);
        self.upstream.iter().flatten().chain(weighted)
    }
}
