//! How a route relates to all paths with one [`PathStem`].

use crate::{pattern::HostPattern, route::CompiledRoute};
use http::Method;
use policy::{ContextUse, RoutePolicies};
use strict_http::path::stem::PathStem;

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
    /// Which of the paths with this stem the route matches on `host`, for any method.
    #[must_use]
    pub fn matches_stem(&self, host: &str, stem: PathStem<'_>) -> StemMatch {
        let route = &self.source.1;
        let fits = |pattern: &HostPattern| match pattern {
            HostPattern::Exact(name) => **name == *host,
            HostPattern::Below(domain) => host.strip_suffix(&**domain).is_some_and(|rest| rest.ends_with('.')),
        };
        if !route.hosts.is_empty() && !route.hosts.iter().any(fits) {
            return StemMatch::Never;
        }
        match route.paths.iter().map(|path| of_shape(path.shape(), stem)).max().unwrap_or(StemMatch::Never) {
            StemMatch::Always if route.conditions.is_some() => StemMatch::Depends,
            other => other,
        }
    }

    /// Whether the route takes this method, and admits and masks a request in the same way whatever its path.
    #[must_use]
    pub fn treats_paths_alike(&self, method: &Method) -> bool {
        let route = &self.source.1;
        let is_blind = |policies: &RoutePolicies| policies.context() != ContextUse::Request;
        (route.methods.is_empty() || route.methods.contains(method))
            && self.policies.as_deref().is_none_or(is_blind)
            && route.mask.iter().all(|mask| mask.unless_permitted.is_none())
            && route.forward_auth.is_none()
            && route.mcp.is_none()
            // Such a rewrite adds readings: see `rewritten_alike`.
            && (route.rewrite.is_none() || route.paths.iter().all(|path| !path.splits_segment()))
    }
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
