//! Paths that upstreams read in different ways (`%2F`, `;`, `//`). They are refused unless the route permits them, and then
//! whatever an upstream may take them for is judged as well: otherwise `/admin%2Fkeys` would come to an upstream that
//! decodes it by the route of `/{*rest}`, past the one of `/admin/{*rest}`.

use crate::{
    authorize::{self, DecisionCache, RequestFacts},
    identify::Identity,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::Method;
use parking_lot::Mutex;
use resources::{compile::Compiled, table::RouteMatch};
use strict_http::path::{self, PathError, ambiguity};

/// Longer paths are not read in several ways: each of about a dozen costs a search for its route and its policies.
const PATH_BYTES_MAX: usize = 4096;

/// What else a path may be taken for.
pub(crate) struct PathReading {
    path: String,
    /// The route that judges it, by its place.
    route: usize,
}

/// Everything else that the path of a request may be taken for. Nothing, nearly always.
///
/// # Errors
/// If the route does not permit such a path, or if one of the readings belongs to another route that does not.
pub(crate) fn find(
    compiled: &Compiled,
    target: &RequestTarget<'_>,
    method: &Method,
    index: usize,
) -> Result<Vec<PathReading>, PathError> {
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
        let route = match compiled.find(&target.host, &path, method) {
            RouteMatch::Route(route) => route,
            // Nothing but this route leads there.
            RouteMatch::Nothing => index,
            RouteMatch::OtherMethods(_) => return Err(PathError::OtherRoute),
        };
        if route == index {
            holds.check(permitted(index))?;
        } else if (target.holds | holds).check(permitted(route)).is_err() {
            return Err(PathError::OtherRoute);
        }
        Ok(PathReading { path, route })
    };
    ambiguity::readings(&target.path).into_iter().map(read).collect()
}

/// Rejects a request if one of the readings of its path is not permitted to the caller.
pub(crate) fn authorize(
    compiled: &Compiled,
    cache: Option<&Mutex<DecisionCache>>,
    readings: Vec<PathReading>,
    identity: Option<&Identity>,
    facts: &RequestFacts<'_>,
) -> Result<(), Rejection> {
    for PathReading { path, route } in readings {
        let Some(route) = compiled.routes.get(route) else { continue };
        let is_permitted = match identity {
            Some(_) => authorize::is_permitted(cache, route, identity, &RequestFacts { path: &path, ..*facts }).0,
            None => route.authenticate.is_open(),
        };
        if !is_permitted {
            return Err(Rejection::new(ProblemType::Forbidden, "not-permitted-as-read"));
        }
    }
    Ok(())
}
