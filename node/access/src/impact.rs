//! Finds which consumers gain or lose access to which routes when resources change, by comparing each decision before
//! and after. A decision that reads the request is not guessed: it is reported as depending on the request.
//!
//! This file compares the two versions of each route. `moves.rs` finds the requests that change their route, and
//! `outside.rs` what a team may learn of others. Whatever is not compared gets a note, so an empty result means that
//! nothing is gained.

mod content;
mod forward_auth;
mod listeners;
mod mcp;
mod moves;
mod outside;
mod past;
#[cfg(test)]
mod tests;
mod undo;
mod weakened;

pub use moves::{RequestMove, request_moves};
pub use past::affects_route;
pub use undo::RollbackStates;

use crate::RouteOutlook;
use imbl::ordmap::DiffItem;
use machine::{Name, Registry, consumer::Consumer, owner::Ownable, resource::Kind};
use policy::{NamedCaller, Outlook, document_of};
use resources::{
    compile::{Compiled, CompiledRoute},
    lost_requests::{
        revocations::StatementChange,
        touched::{changed_documents, moved, recompiled},
    },
    samples::OTHER_METHOD,
};
use std::{
    cell::LazyCell,
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Maximum consumers sampled. With more, every n-th by name is compared, plus every consumer that itself changes.
const CONSUMERS_MAX: usize = 1_000;
/// Maximum consumer and route pairs compared. Each costs on the order of 10 microseconds per method.
const PAIRS_MAX: usize = 50_000;
/// Maximum evaluations of a statement for a consumer and a method. Each costs on the order of a microsecond.
const EVALUATIONS_MAX: usize = 5_000_000;
/// Maximum differences reported.
const DIFFERENCES_MAX: usize = 1_000;
/// Maximum notes about routes and issuers; the rest are only counted.
const NOTES_MAX: usize = 100;
/// Stands for callers without a credential in a difference.
const ANONYMOUS: &str = "anonymous";
/// Maximum names in one note.
const NAMES_MAX: usize = 5;

/// The effect of a change on who may use which routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessImpact {
    /// Sorted by route, then consumer.
    pub differences: Vec<AccessDifference>,
    /// Notes on other gains, and on what was not compared.
    pub notes: Vec<String>,
    /// Notes on the requests that begin to be rejected, as far as no difference shows them.
    pub rejections: Vec<String>,
}

/// The effect of a change on one consumer and one route.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessDifference {
    /// The consumer, or `anonymous`.
    pub consumer: Name,
    /// Whether this concerns requests without a credential.
    pub is_anyone: bool,
    /// The route.
    pub route: Name,
    /// Methods that the consumer may use only after the change.
    pub gains: Vec<String>,
    /// Methods that the consumer may no longer use.
    pub loses: Vec<String>,
    /// Methods whose decision changes for some requests.
    pub depends: Vec<String>,
    /// The policies that cause the difference.
    pub policies: Vec<String>,
}

/// Compares consumers' access in two states. `old` is compiled from `before`. `stop` is polled periodically and cancels
/// the comparison if it returns true.
#[must_use]
pub fn access_impact(old: &Compiled, before: &Registry, after: &Registry, stop: impl Fn() -> bool) -> AccessImpact {
    AccessImpact::for_team(None, old, before, after, stop)
}

impl AccessImpact {
    /// Like [`access_impact`]. With a team, the whole cluster decides, but only the team's routes and consumers are
    /// compared, counted and named. Other gains get notes that name nothing outside the team.
    #[must_use]
    pub fn for_team(
        team: Option<&Name>,
        old: &Compiled,
        before: &Registry,
        after: &Registry,
        stop: impl Fn() -> bool,
    ) -> Self {
        let scope = ComparedScope { team, before, after };
        let mut impact = compare_routes(scope, old, stop);
        for difference in &mut impact.differences {
            difference
                .policies
                .retain(|id| Name::new(document_of(id)).is_ok_and(|name| scope.has(Kind::Policy, &name)));
        }
        impact
    }

    /// Only the notes on credentials that may pass as another caller. Their cost does not grow with the number of routes.
    #[must_use]
    pub fn of_credentials(before: &Registry, after: &Registry) -> Vec<String> {
        weakened::of_callers(ComparedScope { team: None, before, after }, false)
    }
}

/// The two states, and the team whose resources are compared.
#[derive(Clone, Copy)]
struct ComparedScope<'r> {
    team: Option<&'r Name>,
    before: &'r Registry,
    after: &'r Registry,
}

impl ComparedScope<'_> {
    fn has(self, kind: Kind, name: &Name) -> bool {
        self.team.is_none() || self.owns(&Ownable::Document(kind, name.clone()))
    }

    fn has_consumer(self, name: &Name) -> bool {
        self.team.is_none() || self.owns(&Ownable::Consumer(name.clone()))
    }

    fn owns(self, resource: &Ownable) -> bool {
        [self.before, self.after].iter().any(|registry| registry.owners.get(resource) == self.team)
    }

    /// Whether a resource enters or leaves a team, which can change any decision without changing a document.
    fn moves_boundary(self) -> bool {
        let Self { before, after, .. } = self;
        let teams = |registry: &Registry| Vec::from_iter(registry.documents_of(Kind::Team).map(|it| it.0.clone()));
        teams(before) != teams(after) || moved(before, after).next().is_some()
    }
}

fn compare_routes(scope: ComparedScope<'_>, old: &Compiled, stop: impl Fn() -> bool) -> AccessImpact {
    let ComparedScope { before, after, .. } = scope;
    let new = Compiled::new(after, old);
    let mut impact = AccessImpact::default();
    let has_moved = scope.moves_boundary();
    let documents = changed_documents(before, after).into_iter();
    let policies =
        BTreeSet::from_iter(documents.filter(|(kind, _)| *kind == Kind::Policy).map(|(_, name)| name.as_str()));
    let (changed, step) = changed_consumers(scope, &mut impact.notes);
    let statements = StatementChange::of_policies(before, after);
    let sample = LazyCell::new(|| sample(scope, step, &changed, &statements));
    let (mut pairs, mut evaluations) = (0, 0);
    let mut routes = recompiled(old, &new, has_moved || !changed.is_empty());
    routes.retain(|name, _| scope.has(Kind::Route, name));
    let widened = if statements.widens() { policies.clone() } else { BTreeSet::new() };
    let of_routes = routes
        .values()
        .take_while(|_| !stop())
        .flat_map(|versions| weakened::of_route(scope, [old, &new], *versions, (&widened, has_moved)));
    let mut moves = moves::MoveSearch::new(scope, [old, &new], &routes);
    impact.notes.extend(moves.run(&stop));
    let sampled = || &*sample;
    let of_content =
        routes.values().filter_map(|[old, new]| Some(content::notes((*old)?, (*new)?, &policies))).flatten();
    let of_outsiders =
        routes.values().take_while(|_| !stop()).flat_map(|versions| outside::of_route(scope, *versions, &policies));
    let notes = listeners::gains(old, &new).into_iter().chain(outside::of_other_routes(scope, [old, &new], &changed));
    let notes = notes.chain(moves.notes(&sampled).take_while(|_| !stop()));
    let notes = notes.chain(weakened::of_callers(scope, has_moved));
    impact.notes.extend(bounded(notes.chain(of_routes).chain(of_content).chain(of_outsiders)));
    let rejections = moves.rejections(&sampled).take_while(|_| !stop());
    let of_credentials = routes.values().filter_map(|[old, new]| weakened::lost_credentials((*old)?, (*new)?));
    impact.rejections = bounded(listeners::rejections(old, &new).into_iter().chain(rejections).chain(of_credentials));
    for (&name, &[old_route, new_route]) in &routes {
        if stop() {
            return impact;
        }
        let differs = has_moved
            || differ(before, after, &policies, name, old_route, new_route)
            || old_route.zip(new_route).is_some_and(|(old, new)| content::has_other_mask_rules(old, new, &policies));
        let compared = if differs { &*sample } else { &changed };
        let has_anonymous = old_route.into_iter().chain(new_route).any(|route| route.authenticate.may_lack_caller());
        let anonymous = Name::new(ANONYMOUS).ok().filter(|_| differs && has_anonymous);
        if compared.is_empty() && anonymous.is_none() {
            continue;
        }
        let old_side = old_route.and_then(|route| RouteOutlook::new(old, route));
        let new_side = new_route.and_then(|route| RouteOutlook::new(&new, route));
        pairs += compared.len();
        evaluations += compared.len() * old_side.iter().chain(&new_side).map(content::evaluations).sum::<usize>();
        if pairs > PAIRS_MAX || evaluations > EVALUATIONS_MAX {
            impact.notes.push(format!("only routes before {name} were compared, by name: more would take too long"));
            return impact;
        }
        let sides = old_side.as_ref().zip(new_side.as_ref());
        let lifted = sides.and_then(|(old, new)| content::lifted_masks([old, new], compared, &policies));
        let moved = content::moving_callers([old_side.as_ref(), new_side.as_ref()], compared);
        let untested = new_side.iter().chain(&old_side).find_map(RouteOutlook::untested_methods);
        for note in [lifted, moved, untested].into_iter().flatten() {
            match impact.notes.len().cmp(&(2 * NOTES_MAX)) {
                Ordering::Less => impact.notes.push(note),
                Ordering::Equal => impact.notes.push(format!("further notes are not listed, from the route {name} on")),
                Ordering::Greater => {}
            }
        }
        let consumers = compared.iter().map(|(name, pair)| (*name, *pair));
        for (consumer, (was, is)) in anonymous.iter().map(|name| (name, (None, None))).chain(consumers) {
            if stop() {
                return impact;
            }
            let mut difference = compare(name, consumer, (old_side.as_ref(), was), (new_side.as_ref(), is), &policies);
            // On an open route, a consumer gains only what anyone gains. Listing each would hide that line.
            if !difference.is_anyone && new_route.is_some_and(|route| route.authenticate.is_open()) {
                difference.gains.clear();
            }
            if difference.is_empty() {
                continue;
            }
            if impact.differences.len() == DIFFERENCES_MAX {
                impact
                    .notes
                    .push(format!("only the first {DIFFERENCES_MAX} differences are listed, up to the route {name}"));
                return impact;
            }
            impact.differences.push(difference);
        }
    }
    impact
}

/// The first notes, and the number of the others. Equal ones count once, or they would count the routes outside a team.
fn bounded(notes: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut notes = notes.filter(|note| seen.insert(note.clone()));
    let mut first = Vec::from_iter(notes.by_ref().take(NOTES_MAX));
    first.extend(Some(notes.count()).filter(|more| *more > 0).map(|more| format!("and {more} more such notes")));
    first
}

/// The first names, and the number of the others. `None` if there are none.
fn listed(mut names: impl Iterator<Item = String>) -> Option<String> {
    let first = Vec::from_iter(names.by_ref().take(NAMES_MAX)).join(", ");
    match names.count() {
        0 => Some(first).filter(|first| !first.is_empty()),
        more => Some(format!("{first} and {more} more")),
    }
}

/// Consumers by name, before and after. `None` on the side where one does not exist.
type Pairs<'c> = BTreeMap<&'c Name, (Option<&'c Consumer>, Option<&'c Consumer>)>;

/// The consumers that are created, changed or deleted, and the step by which the others are sampled.
fn changed_consumers<'r>(scope: ComparedScope<'r>, notes: &mut Vec<String>) -> (Pairs<'r>, usize) {
    let ComparedScope { team, before, after } = scope;
    let own = || before.consumers.keys().filter(|name| scope.has_consumer(name)).count();
    let (mut changed, mut count) = (Pairs::new(), if team.is_some() { own() } else { before.consumers.len() });
    for difference in before.consumers.diff(&after.consumers) {
        match difference {
            DiffItem::Update { old: (name, was), new: (_, is) } => {
                if was.spec() != is.spec() || was.enabled != is.enabled {
                    changed.insert(name, (Some(&**was), Some(&**is)));
                }
            }
            DiffItem::Remove(name, was) => {
                count = count.saturating_sub(1);
                changed.insert(name, (Some(&**was), None));
            }
            DiffItem::Add(name, is) => {
                changed.insert(name, (None, Some(&**is)));
            }
        }
    }
    let step = count.div_ceil(CONSUMERS_MAX).max(1);
    if step > 1 {
        notes.push(format!(
            "one in {step} of the {count} consumers was compared, in name order, plus every consumer that changes"
        ));
    }
    (changed, step)
}

/// Every `step`-th consumer, and those that change, move to another team or are named in a changed statement.
fn sample<'r>(scope: ComparedScope<'r>, step: usize, changed: &Pairs<'r>, statements: &StatementChange) -> Pairs<'r> {
    let ComparedScope { before, after, .. } = scope;
    let mentions = statements.added.iter().chain(&statements.removed).flat_map(|one| &one.mentions);
    let named =
        mentions.filter_map(|(one, _)| if let NamedCaller::Consumer(name) = one { Some(name.as_str()) } else { None });
    let moved = moved(before, after)
        .filter_map(|one| if let Ownable::Consumer(name) = one { before.consumers.get_key_value(name) } else { None });
    let chosen = named.filter_map(|name| before.consumers.get_key_value(name)).chain(moved);
    let sampled = before.consumers.iter().filter(|(name, _)| scope.has_consumer(name)).step_by(step);
    let sampled = sampled.chain(chosen.filter(|(name, _)| scope.has_consumer(name)));
    let sampled = sampled.map(|(name, was)| (name, (Some(&**was), after.consumers.get(name).map(|is| &**is))));
    sampled.chain(changed.iter().map(|(name, pair)| (*name, *pair))).collect()
}

/// Whether a route's decision can change for a consumer that is itself unchanged.
fn differ(
    before: &Registry,
    after: &Registry,
    policies: &BTreeSet<&str>,
    name: &Name,
    old: Option<&Arc<CompiledRoute>>,
    new: Option<&Arc<CompiledRoute>>,
) -> bool {
    let has_changed = |route: &Arc<CompiledRoute>| route.policies.as_ref().is_some_and(|own| own.are_of_any(policies));
    match (old, new) {
        (Some(old), Some(new)) => {
            let bytes =
                |registry: &Registry| registry.document(Kind::Route, name).map(|document| document.bytes.clone());
            // A group of tools can inherit these, so its document does not show their change.
            let has_other_callers = old.authenticate != new.authenticate || old.forward_auth() != new.forward_auth();
            bytes(before) != bytes(after) || has_other_callers || has_changed(old) || has_changed(new)
        }
        _ => true,
    }
}

fn compare(
    route: &Name,
    consumer: &Name,
    (old, was): (Option<&RouteOutlook<'_>>, Option<&Consumer>),
    (new, is): (Option<&RouteOutlook<'_>>, Option<&Consumer>),
    changed: &BTreeSet<&str>,
) -> AccessDifference {
    let mut difference = AccessDifference {
        consumer: consumer.clone(),
        is_anyone: was.is_none() && is.is_none(),
        route: route.clone(),
        gains: Vec::new(),
        loses: Vec::new(),
        depends: Vec::new(),
        policies: Vec::new(),
    };
    let methods: BTreeSet<&str> = [old, new].into_iter().flatten().flat_map(RouteOutlook::compared_methods).collect();
    let is_anonymous = difference.is_anyone;
    // A condition that reads the request can also read these.
    let has_same_inputs = was.map(|was| (&was.roles, &was.attributes)) == is.map(|is| (&is.roles, &is.attributes))
        && forward_auth::service(old) == forward_auth::service(new)
        && old.map(|side| &side.document.attributes) == new.map(|side| &side.document.attributes);
    let has_other_conditions = old.zip(new).is_some_and(|(old, new)| {
        old.document.conditions != new.document.conditions || old.document.tools() != new.document.tools()
    });
    let unnamed = methods.get(OTHER_METHOD).copied();
    for method in methods.into_iter().filter(|method| *method != OTHER_METHOD).chain(unnamed) {
        let decide = |side: Option<&RouteOutlook<'_>>, consumer: Option<&Consumer>| {
            side.map_or((Outlook::Denied, Vec::new()), |side| side.decide(consumer, is_anonymous, method))
        };
        let ((then, old_policies), (now, new_policies)) = (decide(old, was), decide(new, is));
        let because = |policies: &[String]| policies.iter().any(|policy| changed.contains(document_of(policy)));
        let (then, now) = forward_auth::outlooks((old, then), (new, now));
        let list = match (then, now) {
            (Outlook::Denied, Outlook::Allowed) => &mut difference.gains,
            (Outlook::Allowed, Outlook::Denied) => &mut difference.loses,
            (Outlook::Allowed | Outlook::Depends, _) if has_other_conditions => &mut difference.depends,
            (Outlook::Depends, Outlook::Depends)
                if has_same_inputs && old_policies == new_policies && !because(&new_policies) =>
            {
                continue;
            }
            (then, now) if then == now && now != Outlook::Depends => continue,
            _ => &mut difference.depends,
        };
        list.push(method.to_owned());
        // If no policy applies any more, name the ones that applied before.
        difference.policies.extend(if new_policies.is_empty() { old_policies } else { new_policies });
    }
    difference.policies.sort();
    difference.policies.dedup();
    difference
}

impl AccessDifference {
    fn is_empty(&self) -> bool {
        self.gains.is_empty() && self.loses.is_empty() && self.depends.is_empty()
    }
}
