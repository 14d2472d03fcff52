//! Ambiguous paths, which upstreams interpret in different ways (`%2F`, `;`, `//`). They are rejected unless the route
//! permits them. If it does, every possible interpretation is authorized as well. Otherwise `/admin%2Fkeys` could reach
//! an upstream that decodes it through the route `/{*rest}`, bypassing the route `/admin/{*rest}`.

use crate::{
    authorize::{self, DecisionCache, RequestFacts},
    decide::AccessRequest,
    identify::{Identity, is_caller_of},
    problem::{ProblemType, Rejection},
};
use reasons::Reason;

use machine::View;
use parking_lot::Mutex;
use resources::{
    compile::{Compiled, CompiledRoute},
    table::RouteMatch,
};
use std::collections::BTreeSet;
use strict_http::path::{self, PathError, ambiguity};

/// Longer ambiguous paths are rejected: each of about a dozen interpretations costs a route lookup and a policy
/// evaluation.
const PATH_BYTES_MAX: usize = 4096;
const ENCODED_PLUS: &str = "%2B";

/// Another possible interpretation of a path.
pub(crate) struct PathReading {
    path: String,
    /// Index of the route that authorizes this interpretation.
    route: usize,
}

impl AccessRequest<'_> {
    /// The other interpretations of the path of a request that was admitted on the route with this index.
    #[must_use]
    pub fn other_paths(&self, compiled: &Compiled, route: usize) -> BTreeSet<String> {
        find(compiled, self, route).unwrap_or_default().into_iter().map(|reading| reading.path).collect()
    }
}

/// Returns all other interpretations of a request's path. Almost always there are none.
///
/// # Errors
/// The route does not permit the ambiguity, or an interpretation matches another route that does not.
pub(crate) fn find(
    compiled: &Compiled,
    request: &AccessRequest<'_>,
    index: usize,
) -> Result<Vec<PathReading>, PathError> {
    let target = request.target;
    let mut readings = ambiguous(compiled, request, index)?;
    if let Some(route) = compiled.routes.get(index).filter(|route| route.rewrite().is_some()) {
        let paths = readings.iter().map(|one| one.path.as_str()).chain([&*target.path]);
        for path in paths.filter_map(|path| route.rewritten_alike(path)).collect::<Vec<_>>() {
            // The rewrite would turn `/api../x` into `/../x`.
            path::canonical(&path)?;
            readings.push(PathReading { route: route_of(compiled, request, &path, index)?, path });
        }
    }
    if target.path.contains('+') || target.path.contains(ENCODED_PLUS) {
        let own = PathReading { path: target.path.to_string(), route: index };
        let others = readings.iter().chain([&own]).flat_map(|one| of_plus(compiled, request, one));
        let others: Vec<PathReading> = others.collect::<Result<_, _>>()?;
        readings.extend(others);
    }
    Ok(readings)
}

/// The readings of a path with its plus signs in the other spelling. The canonical form keeps `+` and `%2B` apart,
/// but most upstreams do not. The encoded spelling counts only if a route names it.
fn of_plus(
    compiled: &Compiled,
    request: &AccessRequest<'_>,
    of: &PathReading,
) -> impl Iterator<Item = Result<PathReading, PathError>> {
    let routed = |path: String| match request.route_at(compiled, &path) {
        RouteMatch::Route(route) => Ok(PathReading { path, route }),
        RouteMatch::Nothing | RouteMatch::OtherMethods(_) => Ok(PathReading { path, route: of.route }),
        RouteMatch::Ambiguous(_) => Err(PathError::OtherRoute),
    };
    let is_named = |one: &PathReading| {
        compiled.routes.get(one.route).is_some_and(|route| route.matches_by(&one.path, ENCODED_PLUS))
    };
    let decoded = (of.path.contains(ENCODED_PLUS) && !is_named(of)).then(|| routed(of.path.replace(ENCODED_PLUS, "+")));
    let encoded = of.path.contains('+').then(|| routed(of.path.replace('+', ENCODED_PLUS)));
    decoded.into_iter().chain(encoded.filter(|one| one.as_ref().ok().is_none_or(is_named)))
}

/// The readings of `%2F`, `;` and `//`.
fn ambiguous(compiled: &Compiled, request: &AccessRequest<'_>, index: usize) -> Result<Vec<PathReading>, PathError> {
    let target = request.target;
    if target.holds.is_empty() {
        return Ok(Vec::new());
    }
    let permitted = |index: usize| compiled.routes.get(index).map(|route| route.paths_may_hold).unwrap_or_default();
    target.holds.check(permitted(index))?;
    if target.path.len() > PATH_BYTES_MAX {
        return Err(PathError::TooLong);
    }
    let read = |path: String| {
        let holds = path::canonical(&path)?.holds;
        let route = route_of(compiled, request, &path, index)?;
        if route == index {
            holds.check(permitted(index))?;
        } else if (target.holds | holds).check(permitted(route)).is_err() {
            return Err(PathError::OtherRoute);
        }
        Ok(PathReading { path, route })
    };
    ambiguity::readings(&target.path).into_iter().map(read).collect()
}

/// The route that authorizes a reading of a request whose route is `own`.
fn route_of(compiled: &Compiled, request: &AccessRequest<'_>, path: &str, own: usize) -> Result<usize, PathError> {
    match request.route_at(compiled, path) {
        RouteMatch::Route(route) => Ok(route),
        // No route matches this interpretation, so only the request's own route leads there.
        RouteMatch::Nothing => Ok(own),
        RouteMatch::OtherMethods(_) | RouteMatch::Ambiguous(_) => Err(PathError::OtherRoute),
    }
}

/// Rejects a request if the caller is not permitted one of the interpretations of its path, or if one of them has
/// a guard that the request's `own` route lacks. `own` also serves the interpretations that lead to `found`.
pub(crate) fn authorize(
    view: &View,
    compiled: &Compiled,
    cache: Option<&Mutex<DecisionCache>>,
    (own, found): (&CompiledRoute, usize),
    readings: Vec<PathReading>,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> Result<(), Rejection> {
    for PathReading { path, route } in readings {
        let Some(route) = compiled.routes.get(if route == found { own.index } else { route }) else { continue };
        let is_permitted = is_caller_of(route, identity)
            && (route.authenticate.is_open()
                || identity.is_none_or(|it| it.credential.is_of_accepted_team(compiled, route)))
            && authorize::is_permitted(view, compiled, cache, route, identity, &RequestFacts { path: &path, ..*facts })
                .0;
        if !is_permitted {
            return Err(Rejection::new(ProblemType::Forbidden, Reason::NotPermittedAsRead));
        }
        if !own.has_guards_of(route) {
            return Err(Rejection::new(ProblemType::Forbidden, Reason::GuardedAsRead));
        }
    }
    Ok(())
}
