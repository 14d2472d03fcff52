//! The destination of a route's requests: the path sent to the upstream, or the URL of a redirect.

use super::{Compiled, CompiledRoute, CompiledUpstream, Read};
use crate::document::{Destination, Redirect, Route};
use machine::Name;
use std::{collections::HashMap, sync::Arc};

impl Compiled {
    /// Whether the gateway signs tokens, for callers or for upstreams.
    pub fn signs_tokens(&self) -> bool {
        self.routes.iter().any(|route| matches!(route.destination(), Destination::Exchange(_)))
            || self.upstreams.iter().any(|upstream| upstream.identity_token.is_some())
    }
}

impl CompiledRoute {
    /// Where the route's requests go, or how the gateway responds to them.
    pub fn destination(&self) -> &Destination {
        &self.source.1.destination
    }

    /// The path to send upstream, if the route rewrites it.
    pub fn rewritten(&self, path: &str) -> Option<String> {
        let template = &self.source.1.rewrite.as_ref()?.path;
        let captures = self.captures(path)?;
        template.fill(|name| value(&captures, name))
    }

    /// The redirect URL for a request to `host` (without port) with this path and query. `None` if the route does not
    /// match the path.
    pub fn location(&self, redirect: &Redirect, host: &str, path: &str, query: Option<&str>) -> Option<String> {
        let captures = self.captures(path)?;
        redirect.to.fill(host, query, |name| value(&captures, name))
    }

    fn captures<'p>(&'p self, path: &'p str) -> Option<Vec<(&'p str, &'p str)>> {
        self.source.1.paths.iter().find_map(|pattern| pattern.captures(path))
    }
}

/// The upstream that gets copies of a route's requests. If it is unusable, the route keeps serving without a mirror.
pub(super) fn mirror(
    route: &Route,
    by_name: &HashMap<&Name, &Read<CompiledUpstream>>,
) -> Option<(Arc<CompiledUpstream>, u32)> {
    let mirror = route.mirror.as_ref()?;
    let upstream = by_name.get(&mirror.upstream)?.as_ref().ok()?;
    Some((Arc::clone(upstream), mirror.percent.unwrap_or(100)))
}

/// The captured value of a path parameter.
fn value<'p>(captures: &[(&'p str, &'p str)], name: &str) -> Option<&'p str> {
    captures.iter().find(|(of, _)| *of == name).map(|(_, value)| *value)
}
