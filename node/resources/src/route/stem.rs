//! How a route relates to all paths with one [`PathStem`].

use crate::{
    pattern::{HostPattern, PathPattern, fits},
    route::CompiledRoute,
    table::RouteHost,
};
use http::Method;
use policy::{ContextUse, RoutePolicies};
use strict_http::path::{spelling::folded, stem::PathStem};

/// Which of the paths with a stem a route matches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StemMatch {
    /// None.
    Never,
    /// All, and each by the same patterns.
    Always,
    /// That may depend on the rest of the path.
    Depends,
}

impl CompiledRoute {
    /// Which of the paths with this stem the route matches on `host`, for any method. `folded_stem` is its text in
    /// lower case, if the server may ignore letter case and a final slash.
    #[must_use]
    pub fn matches_stem(&self, host: RouteHost<'_>, stem: PathStem<'_>, folded_stem: Option<&str>) -> StemMatch {
        let (route, RouteHost { listener, name: host }) = (&self.source.1, host);
        let has_host = |pattern: &HostPattern| match pattern {
            HostPattern::Exact(name) => **name == *host,
            HostPattern::Below(domain) => host.strip_suffix(&**domain).is_some_and(|rest| rest.ends_with('.')),
        };
        if !route.listeners.has(listener) || (!route.hosts.is_empty() && !route.hosts.iter().any(has_host)) {
            return StemMatch::Never;
        }
        let of_path = |path: &PathPattern| match of_shape(path.shape(), stem) {
            StemMatch::Never if folded_stem.is_some_and(|text| may_respell(path, PathStem { text, ..stem })) => {
                StemMatch::Depends
            }
            exact => exact,
        };
        match route.paths.iter().map(of_path).max().unwrap_or(StemMatch::Never) {
            StemMatch::Always if route.conditions.is_some() => StemMatch::Depends,
            other => other,
        }
    }

    /// Whether the route takes this method, and admits and masks a request in the same way whatever its path.
    #[must_use]
    pub fn treats_paths_alike(&self, method: &Method) -> bool {
        let route = &self.source.1;
        let is_blind = |policies: &RoutePolicies| policies.context() <= ContextUse::Credential;
        (route.methods.is_empty() || route.methods.contains(method))
            && self.policies.as_deref().is_none_or(is_blind)
            && route.mask.iter().all(|mask| mask.unless_permitted.is_none())
            && route.forward_auth.is_none()
            && route.mcp.is_none()
            // Such a rewrite adds readings: see `rewritten_alike`.
            && (route.rewrite.is_none() || route.paths.iter().all(|path| !path.splits_segment()))
    }
}

/// Whether a pattern may match another spelling of a path with this stem, which is in lower case.
fn may_respell(pattern: &PathPattern, stem: PathStem<'_>) -> bool {
    let shape = folded(pattern.shape());
    // The rest of the path may vanish, and leave the stem's slash as a final one.
    let is_whole = |bare: &str| pattern.catch_all().is_none() && fits(&shape, bare);
    of_shape(&shape, stem) != StemMatch::Never || stem.text.strip_suffix('/').is_some_and(is_whole)
}

fn of_shape(shape: &str, stem: PathStem<'_>) -> StemMatch {
    let mut segments = stem.text.split('/').peekable();
    for wanted in shape.split('/') {
        let Some(segment) = segments.next() else { break };
        let before_rest = wanted.strip_suffix("{*r}");
        if before_rest.is_some_and(|prefix| segment.starts_with(prefix)) {
            return StemMatch::Always;
        }
        if segments.peek().is_none() {
            let missing = before_rest.unwrap_or(wanted).strip_prefix(segment);
            if wanted == "{p}"
                || missing.is_some_and(|it| !stem.ends_word || it.is_empty() || it.starts_with(['%', ';']))
            {
                return StemMatch::Depends;
            }
        } else if wanted != "{p}" && wanted != segment {
            break;
        }
    }
    StemMatch::Never
}
