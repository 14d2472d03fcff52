//! The groups of tools in the route table. A lookup never finds a group: it finds the base route, and a tool call then
//! chooses among the groups on that same host and path. So a call cannot fall through to a less specific route.

use super::{RouteCandidate, RouteHost, RouteTable};
use crate::route::{Route, conditions::ConditionalPath};
use machine::Name;
use std::collections::BTreeMap;

/// The routes that share a host and a path, by their indexes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathRoutes {
    /// Those that a lookup can find.
    pub(crate) direct: Vec<usize>,
    /// The groups of tools, in the order in which they are tried.
    pub(crate) groups: Vec<usize>,
}

impl RouteTable {
    /// Whether any route has `mcp`.
    #[inline]
    pub const fn has_mcp(&self) -> bool {
        self.mcp_routes > 0
    }

    /// The groups of tools beside the route `base` on a host and path, with their conditions, in the order in which they
    /// are tried.
    pub fn tool_groups<'t>(
        &'t self,
        host: RouteHost<'_>,
        path: &str,
        base: usize,
    ) -> impl Iterator<Item = (usize, Option<&'t ConditionalPath>)> + use<'t> {
        let slot = self.search(host, path, |slot| slot.choices.iter().any(|one| one.route == base).then_some(slot));
        slot.into_iter().flat_map(|slot| &slot.groups).map(|group| (group.route, group.conditional.as_deref()))
    }

    /// The first route with `is_wanted` among those that a lookup of a host and path can find.
    pub fn find_any(&self, host: RouteHost<'_>, path: &str, is_wanted: impl Fn(usize) -> bool) -> Option<usize> {
        let found = self.search(host, path, |slot| match slot.choices.iter().find(|one| is_wanted(one.route)) {
            Some(wanted) => Some(Some(wanted.route)),
            // A route without conditions ends every lookup.
            None => slot.choices.iter().any(|one| one.conditional.is_none()).then_some(None),
        });
        found.flatten()
    }

    /// Each group of tools with its base routes, sorted by name. `route` finds a route by its index.
    pub(crate) fn bases_of_groups<'r>(
        &self,
        route: impl Fn(usize) -> Option<(&'r Name, &'r Route)>,
    ) -> BTreeMap<usize, Vec<(&'r Name, &'r Route)>> {
        let has_mcp = |index: usize| route(index).is_some_and(|(_, route)| route.mcp.is_some());
        let mut all: BTreeMap<usize, BTreeMap<&Name, &Route>> = BTreeMap::new();
        for PathRoutes { direct, groups } in self.paths_with(has_mcp).into_keys() {
            let bases = Vec::from_iter(direct.into_iter().filter_map(&route).filter(|(_, it)| it.is_mcp_base()));
            groups.into_iter().for_each(|group| all.entry(group).or_default().extend(bases.iter().copied()));
        }
        all.into_iter().map(|(group, bases)| (group, bases.into_iter().collect())).collect()
    }

    /// Each distinct set of routes on a host and path that has a route with `is_wanted`. The value is the index of that
    /// path in the first such route.
    pub(crate) fn paths_with(&self, is_wanted: impl Fn(usize) -> bool) -> BTreeMap<PathRoutes, (usize, usize)> {
        let indexes = |list: &[RouteCandidate]| list.iter().map(|one| one.route).collect();
        let mut found = BTreeMap::new();
        for slot in self.slots() {
            if let Some(first) = slot.groups.iter().chain(&slot.choices).find(|one| is_wanted(one.route)) {
                let routes = PathRoutes { direct: indexes(&slot.choices), groups: indexes(&slot.groups) };
                let place = (first.route, first.path);
                found.entry(routes).and_modify(|known| *known = place.min(*known)).or_insert(place);
            }
        }
        found
    }
}
