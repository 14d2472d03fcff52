//! The sets of limits that a route can apply, for one worker.

use super::kept::{RouteLimits, WorkerLimits};
use access::LimitSelection;
use machine::Name;
use resources::compile::CompiledRoute;
use std::sync::OnceLock;

/// Both lists are indexed by [`LimitSelection`].
pub(crate) struct RouteLimitSets {
    /// The sets without exemptions.
    pub(crate) usual: Box<[RouteLimits]>,
    /// Built on first use, because 8 limits have 255 combinations.
    exempted: OnceLock<Box<[OnceLock<Box<RouteLimits>>]>>,
}

impl RouteLimitSets {
    pub(crate) fn of(route: &CompiledRoute, limits: &WorkerLimits) -> Self {
        let set = |selection| RouteLimits::of(route, selection, |name| limits.get(name));
        Self { usual: LimitSelection::all(route).map(set).collect(), exempted: OnceLock::new() }
    }

    #[inline(never)]
    pub(crate) fn get(&self, route: &CompiledRoute, selection: LimitSelection) -> Option<&RouteLimits> {
        self.usual.get(selection.index()).or_else(|| {
            let all = self.exempted.get_or_init(|| vec![OnceLock::new(); LimitSelection::count(route)].into());
            let known = || self.usual.iter().flat_map(|set| set.enforced.iter().chain(&set.shadow));
            let find = |name: &Name| known().find(|limit| limit.name() == name);
            Some(&**all.get(selection.index())?.get_or_init(|| Box::new(RouteLimits::of(route, selection, find))))
        })
    }
}
