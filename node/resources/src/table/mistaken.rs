//! The stored guards whose paths are mistaken, such as `/admin/*`. No change can write one, but earlier releases did. Such
//! a route still serves only its literal path. The crate `access` also applies it to the requests that it was meant to
//! cover, which can only reject more.

use super::{RouteHost, RouteTable, hosts::ListenerTrees};
use crate::{
    compile::Compiled,
    document::{Destination, Route},
    pattern::PathPattern,
    resource_set::is_open,
    route::RouteIntent,
};
use strict_http::path::spelling::folded;

#[derive(Clone, Debug, Default)]
pub(super) struct MistakenIndex {
    /// The indexes of a route and of its path, by the meant shape in lower case.
    meant: ListenerTrees<Vec<(usize, usize)>>,
    count: usize,
}

/// A guard that was meant to cover a request.
pub struct MistakenGuard {
    /// The index of its route.
    pub route: usize,
    /// The path that it matches instead of the request's.
    pub literal: String,
    pub(super) meant: PathPattern,
}

impl RouteTable {
    pub(crate) const fn has_mistaken_guards(&self) -> bool {
        self.mistaken.count > 0
    }
}

impl Compiled {
    /// The guards that were meant to cover a canonical path, in any letter case.
    #[must_use]
    pub fn mistaken_guards(&self, host: RouteHost<'_>, path: &str) -> Vec<MistakenGuard> {
        let mut found = Vec::new();
        let guard = |&(route, place): &(usize, usize)| {
            let pattern = self.routes.get(route)?.source.1.paths.get(place)?;
            Some(MistakenGuard { route, literal: pattern.respelled(path), meant: pattern.meant()? })
        };
        if self.table.has_mistaken_guards() {
            self.table.mistaken.meant.each_match(host, &folded(path), |all| found.extend(all.iter().filter_map(guard)));
        }
        found
    }
}

impl MistakenIndex {
    pub(super) fn insert(&mut self, index: usize, route: &Route) {
        for (place, meant) in meant_paths(route) {
            self.count += 1;
            self.meant
                .edit(route, &folded(meant.shape()), &mut |slot| slot.get_or_insert_default().push((index, place)));
        }
    }

    pub(super) fn remove(&mut self, index: usize, route: &Route) {
        for (_, meant) in meant_paths(route) {
            self.count = self.count.saturating_sub(1);
            self.meant.edit(route, &folded(meant.shape()), &mut |slot| {
                slot.iter_mut().for_each(|all| all.retain(|(route, _)| *route != index));
                slot.take_if(|all| all.is_empty());
            });
        }
    }
}

/// Nothing for a route that keeps no caller out.
fn meant_paths(route: &Route) -> impl Iterator<Item = (usize, PathPattern)> {
    let rejects = matches!(&route.destination, Destination::Respond(fixed) if u16::from(fixed.status) >= 400);
    let is_guard = (rejects || !is_open(route)) && !route.intends(RouteIntent::Literal);
    route.paths.iter().enumerate().filter(move |_| is_guard).filter_map(|(place, path)| Some((place, path.meant()?)))
}
