//! Ambiguous paths, which upstreams interpret in different ways (such as `%2F`). They are rejected unless the route
//! permits them. If it does, every possible interpretation is authorized as well. Otherwise `/admin%2Fkeys` could reach
//! an upstream that decodes it through the route `/{*rest}`, bypassing the route `/admin/{*rest}`.
//!
//! After a decision, the proxy forwards the client's own spelling, so there every escape is ambiguous.

use crate::{
    authorize::{self, RequestFacts},
    decide::{AccessRequest, Rules},
    identify::{Identity, Unidentified, is_caller_of},
    lookup::RouteLookup,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use reasons::Reason;
use resources::{
    compile::CompiledRoute,
    route::{guards::RouteGuard, stem::StemMatch},
    table::RouteMatch,
};
use std::collections::BTreeSet;
use strict_http::path::{PathError, ambiguity, stem::PathStem};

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
    let mut readings = if target.spelled.is_some() { ambiguous(lookup, index)? } else { Vec::new() };
    if let Some(route) = compiled.routes.get(index).filter(|route| route.rewrite().is_some()) {
        let paths = readings.iter().map(|one| one.path.as_str()).chain([&*target.path]);
        for path in paths.filter_map(|path| route.rewritten_alike(path)).collect::<Vec<_>>() {
            // The rewrite would turn `/api../x` into `/../x`.
            ambiguity::check_reading(&path)?;
            readings.push(PathReading { route: route_of(lookup, &path, index)?, path });
        }
    }
    if target.path.contains('+')
        || (target.spelled.is_some() && (!readings.is_empty() || target.path.contains(ENCODED_PLUS)))
    {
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

/// The readings of the syntax in `allow_in_path`, and of the escapes in a decision.
fn ambiguous(lookup: RouteLookup<'_, '_>, index: usize) -> Result<Vec<PathReading>, ReadingError> {
    let (compiled, target) = (lookup.rules.compiled, lookup.request.target);
    let decides = || compiled.routes.get(index).is_some_and(|route| route.decides_only());
    let spelled = target.spelled.filter(|spelled| *spelled != target.path && decides());
    if target.holds.is_empty() && spelled.is_none() {
        return Ok(Vec::new());
    }
    let permitted = |index: usize| compiled.routes.get(index).map(|route| route.paths_may_hold).unwrap_or_default();
    target.holds.check(permitted(index))?;
    let read = |path: String| {
        let route = route_of(lookup, &path, index)?;
        target.holds.check(permitted(route)).map_err(|_| PathError::OtherRoute)?;
        Ok(PathReading { path, route })
    };
    match ambiguity::readings(&target.path, spelled) {
        Err(PathError::TooLong) => Ok(unlisted(lookup, index, PathStem::of(spelled.unwrap_or(&target.path))?)?),
        listed => listed?.into_iter().map(read).collect(),
    }
}

/// Stands in for readings that are too many to list: the request's own path, on every route that one of them could
/// reach. That suffices only if these routes do not look at the path.
#[cold]
fn unlisted(lookup: RouteLookup<'_, '_>, own: usize, stem: PathStem<'_>) -> Result<Vec<PathReading>, PathError> {
    let (routes, AccessRequest { target, method, .. }) = (&lookup.rules.compiled.routes, *lookup.request);
    let matched = |route: &CompiledRoute| route.matches_stem(&target.host, stem);
    // Of the routes that match every reading, the own one has already won.
    let is_settled = routes.get(own).is_some_and(|route| matched(route) == StemMatch::Always);
    let least = if is_settled { StemMatch::Depends } else { StemMatch::Always };
    let mut readings = Vec::new();
    for route in routes.iter().filter(|route| route.index == own || matched(route) >= least) {
        let is_lenient = route.treats_paths_alike(method) && target.holds.check(route.paths_may_hold).is_ok();
        if !is_lenient || readings.len() >= ambiguity::READINGS_MAX {
            return Err(PathError::TooLong);
        }
        readings.push(PathReading { path: target.path.to_string(), route: route.index });
    }
    Ok(readings)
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
    RouteLookup { rules, request, .. }: RouteLookup<'_, '_>,
    (own, found): (&CompiledRoute, usize),
    readings: Vec<PathReading>,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> Result<Box<[String]>, Rejection> {
    let Rules { view, compiled, cache, .. } = *rules;
    // A policy may lift a mask only for some paths.
    let masks_at = |path: &str| {
        let target = RequestTarget { path: path.to_owned().into(), ..request.target.clone() };
        authorize::active_masks(view, own, identity, &AccessRequest { target: &target, ..*request })
    };
    let own_masks = own.masks.is_some().then(|| masks_at(facts.path));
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
        if !own.has_guards_of(route, RouteGuard::OF_CONTENT) || own_masks.is_some_and(|own| masks_at(&path) & !own != 0)
        {
            return Err(Rejection::new(ProblemType::Forbidden, Reason::GuardedAsRead));
        }
        paths.insert(path);
    }
    Ok(paths.into_iter().collect())
}
