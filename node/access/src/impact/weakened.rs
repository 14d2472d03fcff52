//! Notes on the gains of access that no consumer's decision shows: those of tokens, of other credentials and of other
//! teams. Also the note on credentials that a route no longer takes.

use super::{ComparedScope, forward_auth, mcp};
use machine::{Name, Registry, resource::Kind};
use resources::{
    compile::{Compiled, CompiledRoute},
    lost_requests::{
        revocations::{StatementChange, issuers},
        touched::changed_keys,
    },
};
use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The notes on one route. `widened` has the policies that may permit more, and `has_moved` says whether any resource
/// enters or leaves a team.
pub(super) fn of_route(
    scope: ComparedScope<'_>,
    [before, after]: [&Compiled; 2],
    [old, new]: [Option<&Arc<CompiledRoute>>; 2],
    (widened, has_moved): (&BTreeSet<&str>, bool),
) -> Vec<String> {
    let mut notes = Vec::from_iter(forward_auth::note(old, new).into_iter().chain(mcp::note(old, new)));
    let Some(new) = new else { return notes };
    let name = &new.name;
    notes.extend(old.and_then(|old| credentials(old, new)));
    if let Some((kind, document)) = old.and_then(|old| changed_description(scope, old)) {
        notes.push(format!("the change of the {kind} {document} on the route {name} was not compared"));
    }
    let teams = new.written().accept_teams.iter().filter(|team| old.is_none_or(|old| !old.accepts_team(Some(team))));
    notes.extend(teams.map(|team| format!("the callers of the team {team} may gain the route {name}")));
    if !new.authenticate.takes_tokens() {
        return notes;
    }
    let permits_more = old.is_none_or(|old| {
        let (was, is) = (old.written(), new.written());
        let may_differ = has_moved
            || [old, new].iter().any(|route| route.policies.as_ref().is_some_and(|it| it.are_of_any(widened)));
        // The teams that a route accepts decide whether a token is a consumer or a subject.
        !old.accepts_teams_like(new)
            || is.methods != was.methods
            || (old.policies.is_some()
                && ((&is.policies, &is.attributes) != (&was.policies, &was.attributes)
                    || (may_differ && StatementChange::of_routes(old, new).widens())))
    });
    let takes = |state: &Compiled, route: &CompiledRoute, issuer: &Name| {
        route.authenticate.takes_tokens_of(issuer) && state.accepts_issuer(route, issuer)
    };
    let gaining = after.issuers.iter().map(|issuer| &issuer.settings.name).filter(|issuer| {
        takes(after, new, issuer) && (permits_more || old.is_some_and(|old| !takes(before, old, issuer)))
    });
    let named = gaining
        .map(|issuer| if scope.has(Kind::Issuer, issuer) { issuer.as_str() } else { "issuers outside the team" });
    let named = Vec::from_iter(BTreeSet::from_iter(named)).join(", ");
    notes.extend((!named.is_empty()).then(|| format!("tokens of {named} may gain the route {name}")));
    notes
}

/// The API or schema that a route validates against, if it changes.
pub(super) fn changed_description<'c>(scope: ComparedScope<'_>, route: &'c CompiledRoute) -> Option<(Kind, &'c Name)> {
    let (kind, document) = route.written().validate.as_ref()?.description.document();
    let [was, is] = [scope.before, scope.after].map(|state| state.document(kind, document).map(|it| &it.bytes));
    (was != is).then_some((kind, document))
}

/// Tells of issuers and consumers whose change lets a credential pass, or pass as another caller.
pub(super) fn of_callers(scope: ComparedScope<'_>, has_moved: bool) -> Vec<String> {
    let (ComparedScope { before, after, .. }, mut notes) = (scope, Vec::new());
    let [old, new] = [before, after].map(|registry| LazyCell::new(move || BTreeMap::from_iter(issuers(registry))));
    let edited = changed_keys(&before.documents, &after.documents).filter(|key| key.0 == Kind::Issuer);
    // An issuer's team decides which consumers its tokens can name, and its rank among the issuers of a route.
    let moved = before
        .documents_of(Kind::Issuer)
        .take_while(|_| has_moved)
        .map(|(name, _)| name)
        .filter(|name| before.team_of_document(Kind::Issuer, name) != after.team_of_document(Kind::Issuer, name));
    for name in BTreeSet::from_iter(edited.map(|(_, name)| name).chain(moved)) {
        let (was, is) = (old.get(name), new.get(name));
        let consumer = is.and_then(|is| is.as_consumer.as_ref());
        if let Some(consumer) = consumer.filter(|_| consumer != was.and_then(|was| was.as_consumer.as_ref())) {
            notes.push(format!("every token of the issuer {name} gains the access of the consumer {consumer}"));
        } else if is.is_some() {
            notes.push(format!("tokens of {name} may gain every route that accepts this issuer"));
        } else if was
            .is_some_and(|was| new.iter().any(|(other, it)| it.issuer == was.issuer && scope.has(Kind::Issuer, other)))
        {
            notes.push(format!("tokens of {name} may gain access through another issuer with the same `issuer`"));
        }
    }
    let has_claim = LazyCell::new(|| new.values().any(|issuer| issuer.consumer.is_some()));
    let all = before.consumers.keys().take_while(|_| has_moved);
    let moved = all.filter(|name| before.team_of_consumer(name) != after.team_of_consumer(name));
    for name in BTreeSet::from_iter(changed_keys(&before.consumers, &after.consumers).chain(moved)) {
        let Some(was) = before.consumers.get(name) else { continue };
        let (is, state) = (after.consumers.get(name), if was.enabled { "" } else { "disabled " });
        let is_loosened = match is {
            None => !after.barred_names.of(name).any(|(team, _)| team == before.team_of_consumer(name)),
            Some(_) => before.team_of_consumer(name) != after.team_of_consumer(name),
        };
        if is_loosened && *has_claim {
            notes.push(format!("tokens that name the {state}consumer {name} may gain access as subjects"));
        }
        let [was, is] = [before, after]
            .map(|it: &Registry| it.consumers.get(name).map(|one| one.certificates.clone()).unwrap_or_default());
        notes.extend(
            is.difference(&was).map(|one| format!("the certificate {one:?} gains the access of the consumer {name}")),
        );
        if !was.is_subset(&is) {
            notes.push(format!(
                "certificates of the {state}consumer {name} may gain access if another consumer lists them"
            ));
        }
    }
    notes
}

/// Tells of a credential that was not accepted, or only together with another.
fn credentials(old: &CompiledRoute, new: &CompiledRoute) -> Option<String> {
    let before = old.authenticate.methods();
    let added = Vec::from_iter(new.authenticate.methods().iter().filter(|method| !before.contains(method)));
    if let Some(alone) = added.iter().find(|method| before.iter().any(|all| all.each().contains(method))) {
        return Some(format!("the route {} no longer needs two credentials: {alone} is enough", new.name));
    }
    let added = Vec::from_iter(added.iter().map(|method| format!("`{method}`"))).join(" or ");
    (!added.is_empty() && !old.authenticate.is_open())
        .then(|| format!("callers that authenticate with {added} may gain the route {}", new.name))
}

/// Tells of a credential that is no longer enough. A consumer that could use another one has no difference.
pub(super) fn lost_credentials(old: &CompiledRoute, new: &CompiledRoute) -> Option<String> {
    Some(format!("{} may lose the route {}", callers_losing_credentials(old, new)?, new.name))
}

/// The callers whose credentials are enough for `old`, but not for `new`. `None` if there are none.
pub(super) fn callers_losing_credentials(old: &CompiledRoute, new: &CompiledRoute) -> Option<String> {
    let lost = Vec::from_iter(old.authenticate.lost_in(&new.authenticate).map(|method| format!("`{method}`")));
    (!lost.is_empty()).then(|| format!("callers that authenticate with {}", lost.join(" or ")))
}
