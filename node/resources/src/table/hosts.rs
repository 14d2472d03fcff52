//! One tree of path patterns for each host pattern of each listener.

use super::{RouteHost, text_map::TextMap, tree::PatternTree};
use crate::{document::Route, pattern::HostPattern};
use std::sync::Arc;
use strict_http::path::stem::PathStem;

/// A value for each listener, host pattern and shape of path.
#[derive(Clone, Debug)]
pub(super) struct ListenerTrees<V: Clone> {
    of_settings: HostTrees<V>,
    further: TextMap<Arc<HostTrees<V>>>,
}

/// The values of one listener.
#[derive(Clone, Debug)]
struct HostTrees<V: Clone> {
    exact: TextMap<Arc<PatternTree<V>>>,
    /// Wildcard hosts, keyed by domain.
    below: TextMap<Arc<PatternTree<V>>>,
    any: PatternTree<V>,
}

impl<V: Clone> Default for ListenerTrees<V> {
    fn default() -> Self {
        Self { of_settings: HostTrees::default(), further: TextMap::default() }
    }
}

impl<V: Clone> Default for HostTrees<V> {
    fn default() -> Self {
        Self { exact: TextMap::default(), below: TextMap::default(), any: PatternTree::default() }
    }
}

impl<V: Clone> ListenerTrees<V> {
    /// Lets `change` add, replace or remove the value of a shape on each listener and host of a route.
    pub(super) fn edit(&mut self, route: &Route, shape: &str, change: &mut dyn FnMut(&mut Option<V>)) {
        for listener in route.listeners.all() {
            let Some(name) = listener.document() else {
                self.of_settings.edit(&route.hosts, shape, change);
                continue;
            };
            self.further.edit(name.as_str().as_bytes(), |trees| {
                Arc::make_mut(trees.get_or_insert_default()).edit(&route.hosts, shape, change);
                trees.take_if(|trees| trees.is_empty());
            });
        }
    }

    pub(super) fn values(&self) -> Vec<&V> {
        let mut values = self.of_settings.values();
        values.extend(self.further.values().into_iter().flat_map(|trees| trees.values()));
        values
    }

    /// Visits the trees of a host, the most specific first, until `visit` has a result. Each comes with a rank, which is
    /// higher for a more specific one.
    #[inline]
    pub(super) fn find_map<'t, T>(
        &'t self,
        host: RouteHost<'_>,
        visit: impl FnMut(usize, &'t PatternTree<V>) -> Option<T>,
    ) -> Option<T> {
        let trees = match host.listener.document() {
            None => &self.of_settings,
            Some(name) => &**self.further.get(name.as_str().as_bytes())?,
        };
        trees.find_map(host.name, visit)
    }

    /// Visits all values that match a host and a path, in no particular order.
    pub(super) fn each_match<'t>(&'t self, host: RouteHost<'_>, path: &str, mut visit: impl FnMut(&'t V)) {
        self.find_map(host, |_, tree| {
            tree.each_match(path, &mut visit);
            None::<()>
        });
    }

    /// Visits the values that may match a host and a path with this stem, until `visit` gives `None`.
    pub(super) fn try_stem<'t>(
        &'t self,
        host: RouteHost<'_>,
        stem: PathStem<'_>,
        visit: &mut dyn FnMut(&'t V) -> Option<()>,
    ) -> Option<()> {
        let stem = PathStem { text: stem.text.strip_prefix('/')?, ..stem };
        self.find_map(host, |_, tree| tree.try_stem(stem, visit).is_none().then_some(())).is_none().then_some(())
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.of_settings.is_empty() && self.further.is_empty()
    }
}

impl<V: Clone> HostTrees<V> {
    /// Lets `change` add, replace or remove the value of a shape on each of these hosts, or on any host if there are none.
    fn edit(&mut self, hosts: &[HostPattern], shape: &str, change: &mut dyn FnMut(&mut Option<V>)) {
        if hosts.is_empty() {
            self.any.edit(shape, change);
        }
        for host in hosts {
            let (trees, name) = match host {
                HostPattern::Exact(name) => (&mut self.exact, name),
                HostPattern::Below(domain) => (&mut self.below, domain),
            };
            trees.edit(name.as_bytes(), |tree| PatternTree::edit_child(tree, shape, change));
        }
    }

    fn values(&self) -> Vec<&V> {
        let mut values = Vec::new();
        self.any.add_values(&mut values);
        self.exact.values().into_iter().chain(self.below.values()).for_each(|tree| tree.add_values(&mut values));
        values
    }

    #[inline]
    fn find_map<'t, T>(
        &'t self,
        host: &str,
        mut visit: impl FnMut(usize, &'t PatternTree<V>) -> Option<T>,
    ) -> Option<T> {
        if let Some(found) = self.exact.get(host.as_bytes()).and_then(|tree| visit(usize::MAX, tree)) {
            return Some(found);
        }
        if !self.below.is_empty() {
            let mut rest = host;
            while let Some((_, domain)) = rest.split_once('.') {
                if let Some(found) = self.below.get(domain.as_bytes()).and_then(|tree| visit(domain.len(), tree)) {
                    return Some(found);
                }
                rest = domain;
            }
        }
        visit(0, &self.any)
    }

    fn is_empty(&self) -> bool {
        self.any.is_empty() && self.exact.is_empty() && self.below.is_empty()
    }
}
