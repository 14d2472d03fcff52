//! Lists the readings of a request's path, each with the route that guards it. A route guards a reading that it matches,
//! unless it is less specific than the request's own, or forwards only to other servers.

mod path_conditions;

use super::{PathReading, ReadingError, servers::ServerComparison};
use crate::{
    decide::AccessRequest,
    identify::Unidentified,
    lookup::{self, CallerTrials, RouteLookup},
};
use resources::{
    compile::CompiledRoute,
    route::{conditions::ConditionInputs, spellings::Respelling, stem::StemMatch},
    table::{PatternPlace, RouteMatch},
};
use strict_http::path::{self, PathError, ambiguity, spelling, stem::PathStem};

const ENCODED_PLUS: &str = "%2B";
/// Maximum listed readings for a caller without a credential, and their bytes. No limit has counted the request yet, and
/// each reading can cost a policy evaluation.
const ANONYMOUS_READINGS_MAX: usize = 16;
const ANONYMOUS_BYTES_MAX: usize = 16 * 1024;
/// Maximum spellings in another case or with another ending, over all readings of a path. Routes and policies name them.
const SPELLINGS_MAX: usize = 256;

/// The lookups for one request. They share its parsed conditions and its identified callers, and so their bounds.
struct ReadingSearch<'a, 's> {
    lookup: RouteLookup<'a, 's>,
    own: &'a CompiledRoute,
    /// The index of `own`, or of its base route.
    found: usize,
    inputs: ConditionInputs<'a>,
    trials: CallerTrials<'s>,
    spellings_left: usize,
    servers: ServerComparison,
}

/// See [`super::find`].
#[inline(never)]
pub(super) fn all(
    lookup: RouteLookup<'_, '_>,
    own: &CompiledRoute,
    found: usize,
) -> Result<Vec<PathReading>, ReadingError> {
    let mut search = ReadingSearch {
        lookup,
        own,
        found,
        inputs: lookup.request.inputs(),
        trials: CallerTrials::default(),
        spellings_left: SPELLINGS_MAX,
        servers: ServerComparison::default(),
    };
    let listed = list(&mut search);
    // A route with unknown addresses has counted, so a lookup can only help a request that another route guards.
    let is_settled = match &listed {
        Ok(readings) => readings.iter().all(|reading| reading.route == Some(own.index)),
        Err(error) => matches!(error, ReadingError::Caller(_)),
    };
    match search.servers.pending().filter(|_| !is_settled) {
        Some(pending) => Err(ReadingError::Caller(Unidentified::pending(pending))),
        None => listed,
    }
}

fn list(search: &mut ReadingSearch<'_, '_>) -> Result<Vec<PathReading>, ReadingError> {
    let own = search.own;
    let written = &*search.lookup.request.target.path;
    let mut readings = search.of_syntax()?;
    for path in Vec::from_iter(paths(&readings, written).filter_map(|path| own.rewritten_alike(path))) {
        // The rewrite would turn `/api../x` into `/../x`.
        ambiguity::check_reading(&path)?;
        readings.push(search.routed(path)?);
    }
    let mut more = Vec::new();
    for (path, route) in readings.iter().map(|one| (&*one.path, one.route)).chain([(written, Some(own.index))]) {
        search.add_plus_signs(path, route, &mut more)?;
    }
    for path in paths(&readings, written) {
        search.add_mistaken_guards(path, &mut more)?;
    }
    readings.append(&mut more);
    for path in paths(&readings, written) {
        if own.respelling != Respelling::None {
            search.add_of_routes(path, &mut more)?;
        }
        search.add_of_conditions(path, &mut more)?;
    }
    readings.append(&mut more);
    if own.respelling != Respelling::None {
        for (path, route) in readings.iter().map(|one| (&*one.path, one.route)).chain([(written, Some(own.index))]) {
            search.add_of_policies(path, route, &mut more)?;
        }
        readings.append(&mut more);
    }
    Ok(readings)
}

fn paths<'p>(readings: &'p [PathReading], written: &'p str) -> impl Iterator<Item = &'p str> {
    readings.iter().map(|one| one.path.as_str()).filter(move |path| *path != written).chain([written])
}

impl<'a, 's> ReadingSearch<'a, 's> {
    /// The readings of the syntax in `allow_in_path`, and of the escapes in a decision.
    fn of_syntax(&mut self) -> Result<Vec<PathReading>, ReadingError> {
        let (RouteLookup { rules, request, now }, target) = (self.lookup, self.lookup.request.target);
        let spelled = self.spelled();
        if target.holds.is_empty() && spelled.is_none() {
            return Ok(Vec::new());
        }
        target.holds.check(self.own.paths_may_hold)?;
        // Listing is the expensive part, so a caller that the route rejects must not get that far.
        let count_max = match lookup::try_identify(rules, self.own, request, now).map_err(ReadingError::Caller)? {
            Some(_) => ambiguity::READINGS_MAX,
            None => ANONYMOUS_READINGS_MAX.min(ANONYMOUS_BYTES_MAX / target.path.len().max(1)),
        };
        let listed = match ambiguity::readings_within(&target.path, spelled, count_max) {
            Err(PathError::TooLong) => return Ok(self.unlisted(PathStem::of(spelled.unwrap_or(&target.path))?)?),
            listed => listed?,
        };
        let mut readings = Vec::with_capacity(listed.len());
        for path in listed {
            let reading = self.routed(path)?;
            let permitted = self.route(reading.route).map(|route| route.paths_may_hold).unwrap_or_default();
            target.holds.check(permitted).map_err(|_| PathError::OtherRoute)?;
            readings.push(reading);
        }
        Ok(readings)
    }

    /// Stands in for readings that are too many to list: the request's own path, on every route that one of them could
    /// reach. That suffices only if these routes do not look at the path.
    #[cold]
    fn unlisted(&self, stem: PathStem<'_>) -> Result<Vec<PathReading>, PathError> {
        let (compiled, AccessRequest { target, method, .. }) = (self.lookup.rules.compiled, *self.lookup.request);
        let folded = (self.own.respelling != Respelling::None).then(|| spelling::folded(stem.text));
        let matched = |route: &CompiledRoute| route.matches_stem(target.route_host(), stem, folded.as_deref());
        // A route that matches every reading has lost to the own one.
        let is_settled =
            matched(self.own) == StemMatch::Always || (self.spelled().is_none() && self.own.conditions().is_none());
        let least = if is_settled { StemMatch::Depends } else { StemMatch::Always };
        let mut readings = Vec::new();
        let is_reached = |route: &CompiledRoute| matched(route) >= least && self.counts(route);
        let mut candidates = compiled.table.routes_from(target.route_host(), stem).ok_or(PathError::TooLong)?;
        candidates.insert(self.own.index);
        let routes = candidates.into_iter().filter_map(|index| compiled.routes.get(index));
        for route in routes.filter(|route| route.index == self.own.index || is_reached(route)) {
            let is_lenient = route.treats_paths_alike(method) && target.holds.check(route.paths_may_hold).is_ok();
            if !is_lenient || readings.len() >= ambiguity::READINGS_MAX {
                return Err(PathError::TooLong);
            }
            readings.push(PathReading { path: target.path.to_string(), route: Some(route.index), is_respelled: false });
        }
        Ok(readings)
    }

    /// Adds a reading, which `route` guards, with its plus signs in the other spelling. The canonical form keeps `+` and
    /// `%2B` apart, but most upstreams do not. The encoded spelling counts only if a route names it.
    fn add_plus_signs(
        &mut self,
        of: &str,
        route: Option<usize>,
        readings: &mut Vec<PathReading>,
    ) -> Result<(), ReadingError> {
        let is_named =
            |route: Option<&CompiledRoute>, path: &str| route.is_some_and(|it| it.matches_by(path, ENCODED_PLUS));
        let is_decoded = of.contains(ENCODED_PLUS) && !is_named(self.route(route), of);
        let decoded = is_decoded.then(|| (of.replace(ENCODED_PLUS, "+"), true));
        let encoded = of.contains('+').then(|| (of.replace('+', ENCODED_PLUS), false));
        for (path, always_counts) in decoded.into_iter().chain(encoded) {
            let route = match self.guard_of(&path)? {
                RouteMatch::Route(index) => Some(index),
                RouteMatch::Nothing | RouteMatch::OtherMethods(_) => route,
                RouteMatch::Ambiguous(_) => return Err(PathError::OtherRoute.into()),
            };
            if always_counts || is_named(self.route(route), &path) {
                readings.push(PathReading { path, route, is_respelled: false });
            }
        }
        Ok(())
    }

    /// Adds a path under the stored guards that were meant to cover it, such as one on `/admin/*`.
    fn add_mistaken_guards(&mut self, read: &str, readings: &mut Vec<PathReading>) -> Result<(), ReadingError> {
        let forwards = self.own.decides_only() || !matches!(self.own.upstream, Ok(None));
        let guards = self.lookup.rules.compiled.mistaken_guards(self.lookup.request.target.route_host(), read);
        for guard in guards.into_iter().filter(|_| forwards) {
            self.count_spelling()?;
            if let Some((RouteMatch::Route(_) | RouteMatch::Ambiguous(_), place)) =
                self.find(&guard.literal, &|route| route.index == guard.route)?
                && guard.route != self.found
                && self.own_place().is_none_or(|own| place.guards_as_meant(&guard, &own))
            {
                readings.push(PathReading { path: read.to_owned(), route: Some(guard.route), is_respelled: false });
            }
        }
        Ok(())
    }

    /// Adds the spellings of a path that another route guards.
    fn add_of_routes(&mut self, read: &str, readings: &mut Vec<PathReading>) -> Result<(), ReadingError> {
        let (compiled, target) = (self.lookup.rules.compiled, self.lookup.request.target);
        if !compiled.table.may_respell(read) {
            return Ok(());
        }
        for path in compiled.spellings(target.route_host(), read) {
            self.count_spelling()?;
            let Some((found, place)) = self.find(&path, &|route| !route.corrects_spelling(&path))? else { continue };
            let route = if let RouteMatch::Route(index) = found { Some(index) } else { None };
            let is_taken = self.route(route).is_some_and(|it| it.decides_only() || !matches!(it.upstream, Ok(None)));
            let guards = |own: PatternPlace<'_>| place.guards_spelling(&own, [&target.path, read, &path], is_taken);
            if route != Some(self.own.index) && self.own_place().is_none_or(guards) {
                readings.push(PathReading { path, route, is_respelled: true });
            }
        }
        Ok(())
    }

    /// Adds the spellings of a path that the policies of the own route or of its guarding `route` may deny.
    fn add_of_policies(
        &mut self,
        read: &str,
        route: Option<usize>,
        readings: &mut Vec<PathReading>,
    ) -> Result<(), ReadingError> {
        let other = self.route(route).filter(|other| other.index != self.own.index);
        let denied =
            Vec::from_iter(self.own.denied_paths().chain(other.into_iter().flat_map(CompiledRoute::denied_paths)));
        if denied.is_empty() {
            return Ok(());
        }
        for path in spelling::matching(read, &denied) {
            self.count_spelling()?;
            readings.push(PathReading { path, route, is_respelled: true });
        }
        Ok(())
    }

    /// A reading of ambiguous syntax, with its route.
    fn routed(&mut self, path: String) -> Result<PathReading, ReadingError> {
        let route = match self.guard_of(&path)? {
            RouteMatch::Route(index) => index,
            RouteMatch::Nothing => self.own.index,
            RouteMatch::OtherMethods(_) | RouteMatch::Ambiguous(_) => return Err(PathError::OtherRoute.into()),
        };
        Ok(PathReading { path, route: Some(route), is_respelled: false })
    }

    /// What guards a reading of ambiguous syntax.
    fn guard_of(&mut self, reading: &str) -> Result<RouteMatch<'s>, ReadingError> {
        let Some((found, place)) = self.find(reading, &|_| true)? else { return Ok(RouteMatch::Nothing) };
        let written = &*self.lookup.request.target.path;
        // No route has consented to an escape in a decision, so `/{user}` guards `/%40me` although `/@me` is more specific.
        let is_escaped = || self.spelled().is_some() && path::canonical(reading).is_ok_and(|it| it.path == written);
        let guards = matches!(found, RouteMatch::Route(index) if index == self.own.index)
            || self.own_place().is_none_or(|own| place.guards_reading(&own, written, reading))
            || is_escaped();
        Ok(if guards { found } else { RouteMatch::Nothing })
    }

    /// Looks a reading up among the routes that can guard it, and for which `also` holds. The own route serves what leads to
    /// its base route.
    fn find(
        &mut self,
        path: &str,
        also: &dyn Fn(&CompiledRoute) -> bool,
    ) -> Result<Option<(RouteMatch<'s>, PatternPlace<'s>)>, ReadingError> {
        let (lookup, mut trials) = (self.lookup, std::mem::take(&mut self.trials));
        let found = lookup.rules.compiled.find_among(
            (lookup.request.target.route_host(), path, lookup.request.method),
            &|route| self.counts(route) && also(route),
            &mut |tried| trials.check(lookup, tried, path, &self.inputs),
        );
        trials.check_resolved().map_err(ReadingError::Caller)?;
        self.trials = trials;
        Ok(match found {
            Some((RouteMatch::Route(index), place)) if index == self.found => {
                Some((RouteMatch::Route(self.own.index), place))
            }
            other => other,
        })
    }

    /// A route for other servers says nothing about what the own route's servers make of a path.
    fn counts(&self, route: &CompiledRoute) -> bool {
        route.index == self.found || !self.servers.are_apart(self.lookup, route, self.own)
    }

    /// Where the request was routed.
    fn own_place(&self) -> Option<PatternPlace<'s>> {
        let AccessRequest { target, method, .. } = *self.lookup.request;
        let found = self.lookup.rules.compiled.find_among(
            (target.route_host(), &target.path, method),
            &|route| route.index == self.found,
            &mut |tried| tried.check_params(&target.path),
        );
        Some(found?.1)
    }

    /// The client's spelling, if it differs from the canonical one and a proxy will forward it.
    fn spelled(&self) -> Option<&'a str> {
        let target = self.lookup.request.target;
        target.spelled.filter(|spelled| *spelled != target.path && self.own.decides_only())
    }

    fn route(&self, index: Option<usize>) -> Option<&'s CompiledRoute> {
        self.lookup.rules.compiled.routes.get(index?).map(|route| &**route)
    }

    fn count_spelling(&mut self) -> Result<(), PathError> {
        self.spellings_left = self.spellings_left.checked_sub(1).ok_or(PathError::TooLong)?;
        Ok(())
    }
}
