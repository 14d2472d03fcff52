//! The other paths that an upstream may read a request's as. Each is authorized as well. Otherwise `/admin%2Fkeys` or
//! `/Admin/keys` could reach the upstream through the route `/{*rest}`, bypassing the route `/admin/{*rest}`.
//!
//! There are two kinds. Ambiguous syntax, such as `%2F`, is rejected unless the route permits it, and then all its
//! readings are listed. Letter case and a final slash give too many, so only the spellings that a route or a policy names
//! are checked. `readings/search.rs` finds both, each with the route that guards it.
//!
//! A path is also its own reading under a route whose conditions on the path cover it, if another route has taken the
//! request by a header or the like.
//!
//! After a decision, the proxy forwards the client's own spelling, so there every escape is ambiguous.

mod search;
mod servers;

use crate::{
    authorize::{self, RequestFacts},
    decide::Rules,
    identify::{Identity, Unidentified, is_caller_of},
    lookup::RouteLookup,
    problem::{ProblemType, Rejection},
};
use reasons::Reason;
use resources::{compile::CompiledRoute, route::spellings::Respelling};
use std::collections::BTreeSet;
use strict_http::path::PathError;

const RESPELLED: &str = "the path differs from a better guarded one only in letter case or a final slash";

/// Another possible interpretation of a path.
pub(crate) struct PathReading {
    path: String,
    /// Index of the route that guards it, which is the request's own if no other does. `None` if the routes there do not
    /// take the request.
    pub(crate) route: Option<usize>,
    /// Whether it has another letter case or ending.
    is_respelled: bool,
}

/// Why the interpretations of a path are not known.
pub(crate) enum ReadingError {
    Path(PathError),
    /// The caller is not identified, or a credential must be resolved first.
    Caller(Unidentified),
}

impl From<PathError> for ReadingError {
    fn from(error: PathError) -> Self {
        Self::Path(error)
    }
}

/// Returns the other interpretations of the path of a request on the route `own`. Almost always there are none. `found` is
/// the index that the lookup has returned: that of `own`, or of its base route.
///
/// # Errors
/// The route does not permit the ambiguity, or an interpretation matches another route that does not.
#[inline]
pub(crate) fn find(
    lookup: RouteLookup<'_, '_>,
    (own, found): (&CompiledRoute, usize),
) -> Result<Vec<PathReading>, ReadingError> {
    let target = lookup.request.target;
    let may_respell = match own.respelling {
        Respelling::None => false,
        Respelling::ByRoutes => lookup.rules.compiled.table.may_respell(&target.path),
        Respelling::ByPolicies => true,
    };
    let may_outrank = lookup.rules.compiled.table.may_outrank_path_tests() && own.tests_more_than_the_path();
    if may_respell || may_outrank || target.spelled.is_some() || own.rereads_paths || target.path.contains('+') {
        return search::all(lookup, own, found);
    }
    Ok(Vec::new())
}

/// Rejects a request if the caller is not permitted one of the interpretations of its path, on the request's `own` route or
/// on the one that guards it, or if that has a guard which the own route lacks. Returns their distinct paths.
pub(crate) fn authorize(
    RouteLookup { rules, request, .. }: RouteLookup<'_, '_>,
    own: &CompiledRoute,
    readings: Vec<PathReading>,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> Result<Box<[String]>, Rejection> {
    let Rules { view, compiled, cache, .. } = *rules;
    // A policy may lift a mask only for some paths.
    let masks_at = |path: &str| authorize::masks_as_read(view, own, identity, request, path);
    let own_masks = own.masks.is_some().then(|| masks_at(facts.path));
    let mut paths = BTreeSet::new();
    for PathReading { path, route, is_respelled } in readings {
        let rejected = |reason| {
            let rejection = Rejection::new(ProblemType::Forbidden, reason);
            Err(if is_respelled { rejection.telling(RESPELLED) } else { rejection })
        };
        let Some(route) = route.and_then(|index| compiled.routes.get(index)) else {
            return rejected(Reason::GuardedAsRead);
        };
        let facts = RequestFacts { path: &path, written_path: Some(facts.path), ..*facts };
        let permits = |route: &CompiledRoute| authorize::is_permitted(view, compiled, cache, route, identity, &facts).0;
        let admits = |route: &CompiledRoute| {
            is_caller_of(route, identity)
                && (route.authenticate.is_open()
                    || identity.is_none_or(|it| it.credential.is_of_accepted_team(compiled, route)))
                && permits(route)
        };
        if !permits(own) || (route.index != own.index && !admits(route)) {
            return rejected(Reason::NotPermittedAsRead);
        }
        if !compiled.may_serve_reading(own, route) || own_masks.is_some_and(|own| masks_at(&path) & !own != 0) {
            return rejected(Reason::GuardedAsRead);
        }
        paths.insert(path);
    }
    Ok(paths.into_iter().collect())
}
