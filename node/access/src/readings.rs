//! Ambiguous paths, which upstreams interpret in different ways (`%2F`, `;`, `//`). They are rejected unless the route
//! permits them. If it does, every possible interpretation is authorized as well. Otherwise `/admin%2Fkeys` could reach
//! an upstream that decodes it through the route `/{*rest}`, bypassing the route `/admin/{*rest}`.

use crate::{
    authorize::{self, RequestFacts},
    decide::Rules,
    identify::{Identity, Unidentified, is_caller_of},
    lookup::RouteLookup,
    problem::{ProblemType, Rejection},
};
use reasons::Reason;
use resources::{compile::CompiledRoute, route::guards::RouteGuard, table::RouteMatch};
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

/// Why the interpretations of a path are not known.
pub(crate) enum ReadingError {
    Path(PathError),
    /// The route of one depends on a credential that must be resolved first.
    Pending(Unidentified),
}

impl From<PathError> for ReadingError {
    fn from(error: PathError) -> Self {
        Self::Path(error)
    }
}

/// Returns all other interpretations of a request's path. Almost always there are none.
///
/// # Errors
/// The route does not permit the ambiguity, or an interpretation matches another route that does not.
pub(crate) fn find(lookup: RouteLookup<'_, '_>, index: usize) -> Result<Vec<PathReading>, ReadingError> {
    let (compiled, target) = (lookup.rules.compiled, lookup.request.target);
    let mut readings = ambiguous(lookup, index)?;
    if let Some(route) = compiled.routes.get(index).filter(|route| route.rewrite().is_some()) {
        let paths = readings.iter().map(|one| one.path.as_str()).chain([&*target.path]);
        for path in paths.filter_map(|path| route.rewritten_alike(path)).collect::<Vec<_>>() {
            // The rewrite would turn `/api../x` into `/../x`.
            path::canonical(&path)?;
            readings.push(PathReading { route: route_of(lookup, &path, index)?, path });
        }
    }
    if target.path.contains('+') || target.path.contains(ENCODED_PLUS) {
        let own = PathReading { path: target.path.to_string(), route: index };
        let others = readings.iter().chain([&own]).flat_map(|one| of_plus(lookup, one));
        let others: Vec<PathReading> = others.collect::<Result<_, _>>()?;
        readings.extend(others);
    }
    Ok(readings)
}

/// The readings of a path with its plus signs in the other spelling. The canonical form keeps `+` and `%2B` apart,
/// but most upstreams do not. The encoded spelling counts only if a route names it.
fn of_plus(lookup: RouteLookup<'_, '_>, of: &PathReading) -> impl Iterator<Item = Result<PathReading, ReadingError>> {
    let routed = |path: String| match lookup.at(&path).map_err(ReadingError::Pending)? {
        RouteMatch::Route(route) => Ok(PathReading { path, route }),
        RouteMatch::Nothing | RouteMatch::OtherMethods(_) => Ok(PathReading { path, route: of.route }),
        RouteMatch::Ambiguous(_) => Err(PathError::OtherRoute.into()),
    };
    let is_named = |one: &PathReading| {
        lookup.rules.compiled.routes.get(one.route).is_some_and(|route| route.matches_by(&one.path, ENCODED_PLUS))
    };
    let decoded = (of.path.contains(ENCODED_PLUS) && !is_named(of)).then(|| routed(of.path.replace(ENCODED_PLUS, "+")));
    let encoded = of.path.contains('+').then(|| routed(of.path.replace('+', ENCODED_PLUS)));
    decoded.into_iter().chain(encoded.filter(|one| one.as_ref().ok().is_none_or(is_named)))
}

/// The readings of `%2F`, `;` and `//`.
fn ambiguous(lookup: RouteLookup<'_, '_>, index: usize) -> Result<Vec<PathReading>, ReadingError> {
    let (compiled, target) = (lookup.rules.compiled, lookup.request.target);
    if target.holds.is_empty() {
        return Ok(Vec::new());
    }
    let permitted = |index: usize| compiled.routes.get(index).map(|route| route.paths_may_hold).unwrap_or_default();
    target.holds.check(permitted(index))?;
    if target.path.len() > PATH_BYTES_MAX {
        return Err(PathError::TooLong.into());
    }
    let read = |path: String| {
        let holds = path::canonical(&path)?.holds;
        let route = route_of(lookup, &path, index)?;
        if route == index {
            holds.check(permitted(index))?;
        } else if (target.holds | holds).check(permitted(route)).is_err() {
            return Err(PathError::OtherRoute.into());
        }
        Ok(PathReading { path, route })
    };
    ambiguity::readings(&target.path).into_iter().map(read).collect()
}

/// The route that authorizes a reading of a request whose route is `own`.
fn route_of(lookup: RouteLookup<'_, '_>, path: &str, own: usize) -> Result<usize, ReadingError> {
    match lookup.at(path).map_err(ReadingError::Pending)? {
        RouteMatch::Route(route) => Ok(route),
        // No route matches this interpretation, so only the request's own route leads there.
        RouteMatch::Nothing => Ok(own),
        RouteMatch::OtherMethods(_) | RouteMatch::Ambiguous(_) => Err(PathError::OtherRoute.into()),
    }
}

/// Rejects a request if the caller is not permitted one of the interpretations of its path, or if one of them has
/// a guard that the request's `own` route lacks. `own` also serves the interpretations that lead to `found`. Returns their
/// distinct paths.
pub(crate) fn authorize(
    &Rules { view, compiled, cache, .. }: &Rules<'_>,
    (own, found): (&CompiledRoute, usize),
    readings: Vec<PathReading>,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> Result<Box<[String]>, Rejection> {
    let mut paths = BTreeSet::new();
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
        if !own.has_guards_of(route, RouteGuard::OF_CONTENT) {
            return Err(Rejection::new(ProblemType::Forbidden, Reason::GuardedAsRead));
        }
        paths.insert(path);
    }
    Ok(paths.into_iter().collect())
}
