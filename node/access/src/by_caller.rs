//! Route lookups that meet conditions on the caller. Each such route identifies the caller by its own methods, and counts
//! as absent if that fails. Trying a route changes nothing, so the chosen one then identifies the caller as usual.

use crate::{
    decide::{AccessRequest, Rules},
    identify::{self, Caller, Identity, Presented, Unidentified},
    problem::Rejection,
    target,
};
use machine::Wall;
use parking_lot::Mutex;
use resources::{
    compile::{Compiled, CompiledRoute},
    route::conditions::{ConditionCaller, ConditionInputs, ConditionOutcome, ConditionalPath},
    table::RouteMatch,
};

/// Finds the route of a request whose caller is not identified yet. Returns an error with it if the route was taken
/// without a caller: its credential must be resolved first, no other route matches, or its invalid credential would
/// make the request anonymous on another route.
#[inline(never)]
pub(crate) fn find(
    rules: &Rules<'_>,
    request: &AccessRequest<'_>,
    now: &dyn Fn() -> Wall,
) -> Result<(usize, Option<Unidentified>), Rejection> {
    let (compiled, target, inputs) = (rules.compiled, request.target, request.inputs());
    let mut trials = CallerTrials::default();
    let found = compiled
        .table
        .find_by(&target.host, &target.path, request.method, |tried| trials.check(rules, request, now, tried, &inputs));
    match trials.failure(compiled, request, &found) {
        Some((index, error)) => Ok((index, Some(error))),
        None => Ok((target::route_of(found, target, Some(&inputs))?, None)),
    }
}

/// The attempts to identify one request's caller, for the routes or the groups of tools that test it.
#[derive(Default)]
pub(crate) struct CallerTrials<'c> {
    /// Many routes on one path must not verify the same signature many times.
    known: Vec<(&'c CompiledRoute, Option<Identity>)>,
    pending: Option<(usize, Unidentified)>,
    invalid: Option<(usize, Unidentified)>,
    missing: Option<(usize, Unidentified)>,
}

impl<'c> CallerTrials<'c> {
    /// Tests a route's conditions, on the caller that this route identifies.
    pub(crate) fn check(
        &mut self,
        rules: &Rules<'c>,
        request: &AccessRequest<'_>,
        now: &dyn Fn() -> Wall,
        tried: &'c ConditionalPath,
        inputs: &ConditionInputs<'_>,
    ) -> ConditionOutcome<'c> {
        let Self { known, pending, invalid, missing } = self;
        let outcome = tried.check_request(&request.target.path, inputs);
        let is_open = tried.conditions().read_caller() && !matches!(outcome, ConditionOutcome::Unmet(_));
        let Some(route) = rules.compiled.routes.get(tried.route).filter(|_| is_open) else { return outcome };
        if !known.iter().any(|(other, _)| identifies_alike(route, other)) {
            match try_identify(rules, route, request, now) {
                Ok(identity) => known.push((route, identity)),
                Err(error) if error.pending.is_some() => {
                    pending.get_or_insert((tried.route, error));
                    return outcome;
                }
                Err(error) => {
                    let failed = if identify::presents_nothing(route, request) { &mut *missing } else { &mut *invalid };
                    failed.get_or_insert((tried.route, error));
                    known.push((route, None));
                }
            }
        }
        let identity = known.iter().find(|(other, _)| identifies_alike(route, other)).and_then(|(_, it)| it.as_ref());
        tried.conditions().unmet_by(identity.map(facts).as_ref()).map_or(outcome, ConditionOutcome::Unmet)
    }

    /// The route whose error takes the place of what was `found`: see [`find`].
    pub(crate) fn failure(
        self,
        compiled: &Compiled,
        request: &AccessRequest<'_>,
        found: &RouteMatch<'_>,
    ) -> Option<(usize, Unidentified)> {
        let Self { pending, invalid, missing, .. } = self;
        let is_anonymous =
            |route: &CompiledRoute| route.authenticate.admits_anonymous() && identify::presents_nothing(route, request);
        let failed = match found {
            RouteMatch::Nothing => invalid.or(missing),
            RouteMatch::Route(index) => {
                invalid.filter(|_| compiled.routes.get(*index).is_some_and(|it| is_anonymous(it)))
            }
            RouteMatch::OtherMethods(_) | RouteMatch::Ambiguous(_) => None,
        };
        pending.or(failed)
    }
}

fn identifies_alike(one: &CompiledRoute, other: &CompiledRoute) -> bool {
    one.authenticate == other.authenticate
        && one.key_headers == other.key_headers
        && one.accepts_teams_like(other)
        && (one.authenticate.places().next().is_none() || one.cors_settings() == other.cors_settings())
}

/// Identifies the caller without using up its proof of possession.
fn try_identify(
    rules: &Rules<'_>,
    route: &CompiledRoute,
    request: &AccessRequest<'_>,
    now: &dyn Fn() -> Wall,
) -> Result<Option<Identity>, Unidentified> {
    let unused = Mutex::default();
    let rules = Rules { proofs: rules.proofs.map(|_| &unused), ..*rules };
    Ok(identify::identify(&rules, route, request, now)?.0)
}

impl<'r> AccessRequest<'r> {
    /// The same request for further route lookups, once its caller is known.
    #[must_use]
    pub fn of_caller<'c>(&self, identity: Option<&'c Identity>) -> AccessRequest<'c>
    where
        'r: 'c,
    {
        AccessRequest { presented: identity.map_or(Presented::Nothing, Presented::Proven), ..*self }
    }

    /// Tests a route's conditions. Those on the caller fail unless it is [known](Self::of_caller).
    pub(crate) fn check<'c>(
        &self,
        compiled: &Compiled,
        tried: &'c ConditionalPath,
        path: &str,
        inputs: &ConditionInputs<'_>,
    ) -> ConditionOutcome<'c> {
        let Presented::Proven(identity) = self.presented else { return tried.check(path, inputs) };
        let outcome = tried.check_request(path, inputs);
        if matches!(outcome, ConditionOutcome::Unmet(_)) || !tried.conditions().read_caller() {
            return outcome;
        }
        let is_accepted = compiled.routes.get(tried.route).is_some_and(|route| identity.is_known_on(compiled, route));
        let caller = is_accepted.then(|| facts(identity));
        tried.conditions().unmet_by(caller.as_ref()).map_or(outcome, ConditionOutcome::Unmet)
    }
}

fn facts(identity: &Identity) -> ConditionCaller<'_> {
    let consumer = match &identity.caller {
        Caller::Consumer(consumer) => Some(&**consumer),
        Caller::Subject(_) => None,
    };
    ConditionCaller { roles: identity.roles(), consumer, token: identity.token().map(|known| &known.token) }
}
