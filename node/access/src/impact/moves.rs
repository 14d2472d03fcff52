//! Finds the requests that reach another route after a change, or lose the guard of a neighbouring route. The route
//! table and the search for readings decide each sample, before and after. A move gets a note unless it is shown to gain
//! nothing. What changes for requests that stay on their route is compared in `impact.rs` and `content.rs`.

mod rejections;

use super::{ComparedScope, Pairs, RouteOutlook, content, listed, outside::OUTSIDERS};
use crate::{
    AccessRequest, Presented, RouteLookup, Rules,
    readings::{self, ReadingError},
    target::RequestTarget,
};
use http::{HeaderMap, HeaderValue};
use machine::{Name, Registry, View, Wall, resource::Kind};
use policy::Outlook;
use rejections::Rejections;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::Route,
    route::{conditions::ConditionOutcome, guards::RouteGuard, spellings::Respelling},
    samples::{self, SampleFiller, SampleRequest},
    table::RouteMatch,
};
use std::{
    cell::{LazyCell, RefCell},
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    sync::Arc,
};

/// Maximum steps of the search. A step compares two patterns, and costs on the order of 10 nanoseconds.
const STEPS_MAX: usize = 60_000_000;
/// The same for a search that every `apply` may run: enough for 100 new routes beside 10,000.
const ROUTING_STEPS_MAX: usize = 20_000_000;
/// The steps of deriving the samples of two patterns, or of deciding one sample before and after.
const SAMPLE_STEPS: usize = 200;
/// Maximum evaluations of a statement to name the consumers that gain moved requests.
const EVALUATIONS_MAX: usize = 500_000;
/// Stands for a route that the operator may not see.
const OUTSIDE: &str = "a route outside the team";

/// A route before and after the change.
pub(super) type RouteVersions<'c> = [Option<&'c Arc<CompiledRoute>>; 2];

/// The search for moved requests, and what it has found.
pub(super) struct MoveSearch<'c> {
    scope: ComparedScope<'c>,
    states: [(&'c Compiled, View); 2],
    changed: &'c BTreeMap<&'c Name, RouteVersions<'c>>,
    /// Those of the changed routes whose change can affect routing or guards.
    edited: BTreeSet<&'c Name>,
    steps_left: usize,
    /// If set, only these routes are neighbours, and only `rerouted` is filled.
    only_from: Option<Vec<&'c Arc<CompiledRoute>>>,
    /// By the routes of the requests before and after the change.
    rerouted: BTreeMap<(&'c Name, &'c Name), RequestMove>,
    /// By the route that the requests reach now, and the one that had or guarded them.
    found: BTreeMap<(&'c Name, Option<&'c Name>), MovedRequests<'c>>,
    rejected: Rejections<'c>,
    /// Routes with conditions that may have begun or stopped guarding other spellings of their paths.
    unknown_guards: BTreeSet<&'c Name>,
}

/// Requests that a change gives another route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestMove {
    /// The earlier route.
    pub from: Name,
    /// The route that gets them now.
    pub to: Name,
    /// One of them, such as `GET api.example.com/v1/x`.
    pub example: String,
    /// The path of the example.
    pub path: String,
}

/// The requests that the changed `routes` take from the unchanged `neighbours`. It costs less than the whole
/// comparison. Also returns the route at which the search reached its bound.
#[must_use]
pub fn request_moves(
    (before, old): (&Registry, &Compiled),
    (after, new): (&Registry, &Compiled),
    routes: &[Name],
    neighbours: &[&Name],
) -> (Vec<RequestMove>, Option<Name>) {
    let changed = BTreeMap::from_iter(routes.iter().map(|name| (name, [old, new].map(|it| it.route_named(name)))));
    let mut search = MoveSearch::new(ComparedScope { team: None, before, after }, [old, new], &changed);
    search.only_from = Some(neighbours.iter().filter_map(|name| old.route_named(name)).collect());
    search.steps_left = ROUTING_STEPS_MAX;
    let unsampled = search.sample_routes(&|| false).cloned();
    let neighbours = BTreeSet::from_iter(neighbours.iter().copied());
    let moves = search.rerouted.into_values().filter(|one| neighbours.contains(&one.from));
    (moves.collect(), unsampled)
}

/// A sample, and what is assumed about it.
#[derive(Clone, Copy)]
struct RoutedSample<'s> {
    request: SampleRequest<'s>,
    /// Whether it is derived from a route that the operator may not see.
    is_hidden: bool,
    /// Whether it is assumed to meet a condition that tests more than its path.
    meets_conditions: bool,
    /// Whether it stands for other paths of its patterns, for which a condition on the path has the other result.
    is_of_other_path: bool,
}

struct MovedRequests<'c> {
    from: Option<&'c Arc<CompiledRoute>>,
    to: &'c Arc<CompiledRoute>,
    /// Whether the requests stay on their route, and `from` guarded them.
    is_unguarded: bool,
    /// Whether a guard rejected some of them, so that the decision of `from` does not tell who had them.
    was_blocked: bool,
    /// Whether every sample had to assume that it meets conditions.
    is_assumed: bool,
    example: Option<String>,
    methods: BTreeSet<String>,
}

/// The other routes that must admit a request, because an upstream may read its path as theirs.
#[derive(Default)]
struct SampleGuards<'c> {
    routes: Vec<&'c Arc<CompiledRoute>>,
    /// Whether the request is rejected for every caller.
    is_rejected: bool,
}

impl<'c> MoveSearch<'c> {
    pub(super) fn new(
        scope: ComparedScope<'c>,
        [old, new]: [&'c Compiled; 2],
        changed: &'c BTreeMap<&'c Name, RouteVersions<'c>>,
    ) -> Self {
        let view = |registry: &Registry| View { registry: registry.clone(), ..View::default() };
        let states = [(old, view(scope.before)), (new, view(scope.after))];
        let edited = edited(old, changed);
        Self {
            scope,
            states,
            changed,
            edited,
            steps_left: STEPS_MAX,
            only_from: None,
            rerouted: BTreeMap::new(),
            found: BTreeMap::new(),
            rejected: Rejections::new(),
            unknown_guards: BTreeSet::new(),
        }
    }

    /// Decides the samples of each changed route. Returns the notes on what was not compared.
    pub(super) fn run(&mut self, stop: &dyn Fn() -> bool) -> Vec<String> {
        let mut notes = Vec::from_iter(self.sample_routes(stop).map(|name| {
            format!(
                "requests that move between routes were not compared from the route {name} on, by name: more would \
                 take too long"
            )
        }));
        let (own, hidden): (Vec<&&Name>, Vec<_>) =
            self.unknown_guards.iter().partition(|name| self.scope.has(Kind::Route, name));
        notes.extend(
            listed(hidden.first().map(|_| OUTSIDE.to_owned()).into_iter().chain(own.iter().map(ToString::to_string)))
                .map(|names| {
                    format!("other spellings of the paths of routes with conditions were not compared: {names}")
                }),
        );
        notes
    }

    /// One note for each pair of routes between which requests move.
    pub(super) fn notes<'s>(&'s self, consumers: &'s dyn Fn() -> &'s Pairs<'s>) -> impl Iterator<Item = String> + 's {
        let mut evaluations_left = EVALUATIONS_MAX;
        self.found.values().map(move |moved| self.note(moved, consumers, &mut evaluations_left))
    }

    /// Returns the route at which the search reached its bound.
    fn sample_routes(&mut self, stop: &dyn Fn() -> bool) -> Option<&'c Name> {
        let changed = self.changed;
        let edited = Vec::from_iter(changed.iter().filter(|(name, _)| self.edited.contains(**name)));
        edited.into_iter().find(|(_, versions)| self.sample_route(**versions, stop).is_none()).map(|(name, _)| *name)
    }

    /// Pairs each version of a route with itself, and with its neighbours on the other side of the change. Returns `None`
    /// at the bound.
    fn sample_route(&mut self, [old, new]: RouteVersions<'c>, stop: &dyn Fn() -> bool) -> Option<()> {
        let [before, after] = [self.states[0].0, self.states[1].0];
        let is_in_place = old.zip(new).is_some_and(|(old, new)| {
            let (was, is) = (old.written(), new.written());
            (&was.listeners, &was.hosts, &was.paths, &was.methods) == (&is.listeners, &is.hosts, &is.paths, &is.methods)
        });
        let is_whole = self.only_from.is_none();
        for (route, other_side) in
            [(old.filter(|_| is_whole || is_in_place), after), (new.filter(|_| !is_in_place), before)]
        {
            let Some(route) = route else { continue };
            let (own, mut neighbours) = (route.written(), Vec::new());
            let chosen = self.only_from.clone().unwrap_or_default();
            for other in chosen.into_iter().chain(other_side.routes.iter().take_while(|_| is_whole)) {
                let theirs = other.written();
                self.spend(
                    own.paths.len() * theirs.paths.len()
                        + own.hosts.len() * theirs.hosts.len()
                        + own.listeners.all().len() * theirs.listeners.all().len()
                        - 1,
                )?;
                neighbours.extend((samples::may_overlap(own, theirs) && other.name != route.name).then_some(other));
            }
            // Indexes differ between nodes, and the examples must not.
            neighbours.sort_by_key(|other| &other.name);
            neighbours.splice(..0, old.and(new).filter(|_| is_whole).map(|_| route));
            let seen = Vec::from_iter(neighbours.iter().copied().filter(|other| self.sees(other)));
            // An example must tell nothing about a route outside the team.
            let all = (seen.len() < neighbours.len()).then_some((neighbours, true));
            for (others, is_hidden) in [(seen, false)].into_iter().chain(all) {
                let filler = SampleFiller::new(others.iter().map(|other| other.written()).chain([own]));
                for other in others {
                    (!stop()).then_some(())?;
                    self.spend(SAMPLE_STEPS * (1 + samples::shared_shapes(own, other.written()).count()))?;
                    filler.each([own, other.written()], &mut |request| self.decide(request, is_hidden))?;
                }
            }
        }
        Some(())
    }

    /// Decides a sample as meeting the conditions that its path meets. Then as meeting none, those of one route, and those
    /// of a changed route and another. Meeting more leads to no further pair of routes.
    fn decide(&mut self, request: SampleRequest<'_>, is_hidden: bool) -> Option<()> {
        let mut conditional = Vec::from_iter(self.states.iter().flat_map(|state| conditional_routes(state.0, request)));
        conditional.sort_by_key(|route| (&route.name, route.revision()));
        conditional.dedup_by_key(|route| (&route.name, route.revision()));
        // The search for guards takes most of the steps.
        let steps = (conditional.len() + if self.only_from.is_some() { 1 } else { 10 }) * SAMPLE_STEPS / 10;
        let by_path = conditional.iter().filter_map(|it| Some((*it, it.written().is_met_by_path(request.path)?)));
        let by_path = Vec::from_iter(by_path);
        let compare = |search: &mut Self, met: &[&CompiledRoute]| {
            let is_of_other_path = by_path.iter().any(|(route, holds)| *holds != is_met(route, met));
            let meets_conditions =
                met.iter().any(|one| by_path.iter().all(|(it, _)| it.conditions() != one.conditions()));
            search.spend(steps)?;
            search.compare(RoutedSample { request, is_hidden, meets_conditions, is_of_other_path }, met);
            Some(())
        };
        let really_met = Vec::from_iter(by_path.iter().filter(|(_, holds)| *holds).map(|(route, _)| *route));
        if !really_met.is_empty() {
            compare(self, &really_met)?;
        }
        compare(self, &[])?;
        for one in &conditional {
            let is_changed = self.edited.contains(&one.name);
            for other in conditional.iter().filter(|other| is_changed || other.name == one.name) {
                compare(self, &[one, other])?;
            }
        }
        Some(())
    }

    /// Compares a sample that meets the conditions of the routes in `met`.
    fn compare(&mut self, routed: RoutedSample<'_>, met: &[&CompiledRoute]) {
        let RoutedSample { request: sample, is_hidden, meets_conditions, is_of_other_path } = routed;
        let [from, to] = [self.states[0].0, self.states[1].0].map(|state| route_of(state, sample, met));
        if self.only_from.is_some() {
            if let Some((from, to)) = from.zip(to).filter(|(from, to)| from.name != to.name) {
                self.rerouted.entry((&from.name, &to.name)).or_insert_with(|| RequestMove {
                    from: from.name.clone(),
                    to: to.name.clone(),
                    example: sample.to_string(),
                    path: sample.path.to_owned(),
                });
            }
            return;
        }
        let to = to.filter(|to| to.upstream.is_ok());
        let then = from.map(|from| guards(&self.states[0], from, sample)).unwrap_or_default();
        let now = to.map(|to| guards(&self.states[1], to, sample)).unwrap_or_default();
        if let Some(from) = from {
            self.find_rejections(routed, (from, &then), to.map(|to| (to, &now)));
        }
        let Some(to) = to.filter(|_| !now.is_rejected) else { return };
        let was_guarded = then.is_rejected || !then.routes.is_empty();
        let (from, is_unguarded) = match from {
            Some(from) if from.name == to.name => {
                self.find_unknown_guards([from, to], sample);
                let lost = then.routes.iter().find(|guard| now.routes.iter().all(|it| it.name != guard.name));
                // The own route identifies the caller that a guard decides on.
                if lost.is_none() && !then.is_rejected && (!was_guarded || from.identifies_like(to)) {
                    return;
                }
                (lost.or(then.routes.first()).copied(), true)
            }
            Some(from) if !was_guarded && self.sees(from) && self.sees(to) && gives_all_of(from, to) => return,
            // The differences of a new route say who gains it.
            None if matches!(self.changed.get(&to.name), Some([None, _])) => return,
            _ => (from, false),
        };
        let is_assumed = meets_conditions || is_of_other_path;
        let first = MovedRequests {
            from,
            to,
            is_unguarded,
            was_blocked: false,
            is_assumed,
            example: None,
            methods: BTreeSet::new(),
        };
        let moved = self.found.entry((&to.name, from.map(|from| &from.name))).or_insert(first);
        moved.was_blocked |= then.is_rejected || (was_guarded && !is_unguarded);
        moved.methods.insert(sample.method.to_string());
        // The plainest sample describes the move.
        if (is_unguarded, is_assumed) < (moved.is_unguarded, moved.is_assumed) {
            (moved.is_unguarded, moved.is_assumed, moved.example) = (is_unguarded, is_assumed, None);
        }
        if moved.example.is_none() && !is_hidden && is_unguarded == moved.is_unguarded {
            moved.example = Some(sample.to_string());
        }
    }

    /// The search for readings sees a sample without headers or a caller, so it misses guards that have conditions.
    fn find_unknown_guards(&mut self, [from, to]: [&CompiledRoute; 2], sample: SampleRequest<'_>) {
        let [before, after] = [self.states[0].0, self.states[1].0];
        let is_changed = |name: &Name| self.edited.contains(name);
        // The first pass finds the guards that may end, and the second those that may begin.
        for (route, state, other) in [(from, before, after), (to, after, before)] {
            if route.respelling == Respelling::None || !state.table.may_respell(sample.path) {
                continue;
            }
            for path in &state.spellings(sample.host, sample.path) {
                let respelled = SampleRequest { path, ..sample };
                let there = LazyCell::new(|| conditional_routes(other, respelled));
                // An unchanged guard does not guard where another route takes its requests.
                let may_be_hidden = |name: &Name| {
                    there.iter().all(|it| it.name != *name) || there.iter().any(|it| is_changed(&it.name))
                };
                let guards = conditional_routes(state, respelled).into_iter().filter(|it| {
                    it.name != to.name && (is_changed(&to.name) || is_changed(&it.name) || may_be_hidden(&it.name))
                });
                self.unknown_guards.extend(guards.map(|guard| &guard.name));
            }
        }
    }

    fn note<'s>(
        &self,
        moved: &MovedRequests<'_>,
        consumers: &dyn Fn() -> &'s Pairs<'s>,
        evaluations_left: &mut usize,
    ) -> String {
        let MovedRequests { from, to, is_unguarded, is_assumed, example, .. } = moved;
        let outside = || OUTSIDE.to_owned();
        let requests = example.as_ref().map_or("requests".to_owned(), |it| format!("requests such as {it}"));
        let source = from.map(|from| if self.sees(from) { from.name.to_string() } else { outside() });
        let kind = if to.authenticate.is_open() { "open " } else { "" };
        let target = if self.sees(to) { format!("the {kind}route {}", to.name) } else { outside() };
        let may = if *is_assumed { "may " } else { "" };
        let mut note = match (source, is_unguarded) {
            (Some(source), false) => format!("{requests} {may}move from {source} to {target}"),
            (None, false) => format!("{requests} had no route, and {may}now reach {target}"),
            (Some(source), true) => format!("{requests} were guarded by {source}, and {may}now reach {target}"),
            (None, true) => format!("{requests} were rejected for their spelling, and {may}now reach {target}"),
        };
        if !self.sees(to) || from.is_some_and(|from| !self.sees(from)) {
            return note;
        }
        let mut gains = Vec::from_iter(self.gainers(moved, consumers, evaluations_left));
        if let Some(from) = from {
            let upstreams = content::other_upstreams(from, to).filter(|_| !is_unguarded);
            gains.extend(upstreams.map(|upstreams| format!("they go to {upstreams}")));
            gains.extend(content::may_lose_masks(from, to).then(|| "a mask may no longer apply".to_owned()));
        }
        if !gains.is_empty() {
            note = format!("{note}: {}", gains.join("; "));
        }
        note
    }

    /// Names the callers that the earlier route did not admit for certain, and the present one may admit.
    fn gainers<'s>(
        &self,
        moved: &MovedRequests<'_>,
        consumers: &dyn Fn() -> &'s Pairs<'s>,
        evaluations_left: &mut usize,
    ) -> Option<String> {
        let [(before, _), (after, _)] = &self.states;
        let from = moved.from.filter(|_| !moved.was_blocked).and_then(|from| RouteOutlook::new(before, from));
        let to = RouteOutlook::new(after, moved.to)?;
        let gains = |was, is, is_anyone| {
            moved.methods.iter().any(|method| {
                to.decide(is, is_anyone, method).0 != Outlook::Denied
                    && from.as_ref().is_none_or(|from| from.decide(was, is_anyone, method).0 != Outlook::Allowed)
            })
        };
        if gains(None, None, true) {
            return Some("anyone may gain them, without a credential".to_owned());
        }
        let cost = moved.methods.len() + content::evaluations(&to) + from.as_ref().map_or(0, content::evaluations);
        let Some(left) = evaluations_left.checked_sub(cost * consumers().len()) else {
            return Some("who gains them was not compared, because it would take too long".to_owned());
        };
        *evaluations_left = left;
        let names = consumers().iter().filter(|(_, (was, is))| gains(*was, *is, false)).map(|it| it.0.to_string());
        let tokens = moved.to.authenticate.takes_tokens().then(|| "tokens".to_owned());
        let outsiders = (self.scope.team.is_some() && moved.to.authenticate.identifies()).then(|| OUTSIDERS.to_owned());
        listed(tokens.into_iter().chain(outsiders).chain(names)).map(|names| format!("{names} may gain them"))
    }

    fn sees(&self, route: &CompiledRoute) -> bool {
        self.scope.has(Kind::Route, &route.name)
    }

    fn spend(&mut self, steps: usize) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps)?;
        Some(())
    }
}

/// The routes that change their document, team or a default, or that may stop sharing servers with another route. Policies
/// affect neither routing nor guards.
pub(super) fn edited<'c>(before: &Compiled, changed: &BTreeMap<&'c Name, RouteVersions<'_>>) -> BTreeSet<&'c Name> {
    let settings = |route: &Arc<CompiledRoute>| {
        let defaults = (route.cuts_on_revoke, route.serves_isolated, route.isolated_max, route.body_bytes_max);
        (route.respelling, route.team.clone(), defaults)
    };
    let forwarding = LazyCell::new(|| {
        let routes = before.routes.iter().filter(|route| matches!(route.upstream, Ok(Some(_))));
        BTreeMap::from_iter(routes.map(|route| (receivers(route), route)))
    });
    let mut sharing = BTreeMap::new();
    let is_edited = |&(_, &[old, new]): &(&&Name, &RouteVersions<'_>)| {
        let versions = old.zip(new).filter(|(old, new)| settings(old) == settings(new) && routes_alike(old, new));
        let Some((old, new)) = versions else { return true };
        let own = receivers(old);
        let shares = || forwarding.iter().any(|(theirs, other)| *theirs != own && !other.forwards_apart_from(old));
        own != receivers(new) && *sharing.entry(own.clone()).or_insert_with(shares)
    };
    changed.iter().filter(is_edited).map(|(name, _)| *name).collect()
}

/// Whether two versions of a route differ at most in fields that neither select nor guard a request.
fn routes_alike(old: &CompiledRoute, new: &CompiledRoute) -> bool {
    let is = new.written();
    let with_those_fields = || Route {
        compress: is.compress.clone(),
        errors: is.errors.clone(),
        deprecated: is.deprecated.clone(),
        keep_request_id: is.keep_request_id,
        response_timeout: is.response_timeout,
        priority: is.priority,
        ..old.written().clone()
    };
    std::ptr::eq(old.written(), is) || with_those_fields() == *is
}

/// The upstreams that get a route's requests, with their revisions.
fn receivers(route: &CompiledRoute) -> Vec<(Name, u64)> {
    let weighted = route.split.iter().chain(&route.mirror).map(|(upstream, _)| upstream);
    route.upstream.iter().flatten().chain(weighted).map(|upstream| (upstream.name.clone(), upstream.revision)).collect()
}

/// Whether `from` gave anyone all that `to` gives.
fn gives_all_of(from: &CompiledRoute, to: &CompiledRoute) -> bool {
    from.authenticate.is_open()
        && from.policies.is_none()
        && from.upstream.is_ok()
        && (from.destination(), from.rewrite()) == (to.destination(), to.rewrite())
        && to.has_guards_of(from, RouteGuard::OF_CONTENT)
        && !content::may_lose_masks(from, to)
}

/// The routes with conditions that a lookup of the sample can try.
fn conditional_routes<'c>(state: &'c Compiled, sample: SampleRequest<'_>) -> Vec<&'c CompiledRoute> {
    let tried = RefCell::new(Vec::new());
    let counts = |route: &CompiledRoute| {
        tried.borrow_mut().extend(route.conditions().map(|_| route.index));
        route.conditions().is_none()
    };
    let _ = state.find_among((sample.host, sample.path, sample.method), &counts, &mut |_| ConditionOutcome::Met);
    tried.into_inner().into_iter().filter_map(|index| state.routes.get(index)).map(|route| &**route).collect()
}

fn is_met(route: &CompiledRoute, met: &[&CompiledRoute]) -> bool {
    route.conditions().is_none() || met.iter().any(|one| one.conditions() == route.conditions())
}

fn route_of<'c>(
    state: &'c Compiled,
    sample: SampleRequest<'_>,
    met: &[&CompiledRoute],
) -> Option<&'c Arc<CompiledRoute>> {
    let counts = |route: &CompiledRoute| is_met(route, met);
    let found = state.find_among((sample.host, sample.path, sample.method), &counts, &mut |_| ConditionOutcome::Met)?;
    if let RouteMatch::Route(index) = found.0 { state.routes.get(index) } else { None }
}

fn guards<'c>(
    (state, view): &(&'c Compiled, View),
    own: &CompiledRoute,
    sample: SampleRequest<'_>,
) -> SampleGuards<'c> {
    let compiled: &'c Compiled = state;
    let target = RequestTarget {
        authority: HeaderValue::from_static(""),
        listener: sample.host.listener.clone(),
        host: sample.host.name.into(),
        path: sample.path.into(),
        query: None,
        holds: Default::default(),
        spelled: None,
    };
    let request = AccessRequest {
        target: &target,
        method: sample.method,
        presented: Presented::Nothing,
        headers: &HeaderMap::new(),
        scheme: "http",
        is_trusted: false,
        client: Ipv4Addr::LOCALHOST.into(),
        certificate: None,
        mcp: None,
    };
    let rules = Rules::uncached(view, compiled);
    let mut guards = SampleGuards::default();
    let readings =
        match readings::find(RouteLookup { rules: &rules, request: &request, now: &|| Wall(0) }, (own, own.index)) {
            Ok(readings) => readings,
            Err(error) => return SampleGuards { is_rejected: matches!(error, ReadingError::Path(_)), ..guards },
        };
    for reading in readings.iter().filter(|reading| reading.route != Some(own.index)) {
        let guard = reading.route.and_then(|index| compiled.routes.get(index));
        let rejects = guard.is_none_or(|guard| {
            !compiled.may_serve_reading(own, guard)
                || (own.authenticate.is_open() && !guard.authenticate.may_lack_caller())
        });
        guards.is_rejected |= rejects;
        guards
            .routes
            .extend(guard.filter(|guard| rejects || !guard.authenticate.is_open() || guard.policies.is_some()));
    }
    guards
}
