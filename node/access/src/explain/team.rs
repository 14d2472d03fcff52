//! Explanations for an operator of a team. They are made from the team's part of the registry, so that they cannot
//! depend on the consumers, keys and routes of others.

use super::Explanation;
use crate::target;
use http::Uri;
use machine::{Name, Registry, owner::Ownable, resource::Kind, suspension::Suspended};
use policy::{PolicyDecision, document_of};
use resources::team::{seen_by, territory};
use strict_http::path;

/// Stands for the policies and suspension rules whose names a team may not read.
pub(super) const FOREIGN_RULE: &str = "a rule outside the team";

/// What a team may read, and the rules of the cluster that bind its routes.
#[must_use]
pub fn registry_of_team(registry: &Registry, team: &Name) -> Registry {
    let mut seen = seen_by(registry, team, true);
    for kind in [Kind::Policy, Kind::Suspension] {
        let general = registry.documents_of(kind).filter(|(name, _)| registry.team_of_document(kind, name).is_none());
        seen.documents.extend(general.map(|(name, document)| ((kind, name.clone()), document.clone())));
    }
    // An issuer in `uses` may be another team's, which only some routes accept.
    for issuer in Vec::from_iter(seen.documents_of(Kind::Issuer).map(|(name, _)| name.clone())) {
        let Some(owner) = registry.team_of_document(Kind::Issuer, &issuer) else { continue };
        let document = registry.document(Kind::Team, owner);
        seen.documents.extend(document.map(|document| ((Kind::Team, owner.clone()), document.clone())));
        seen.owners.insert(Ownable::Document(Kind::Issuer, issuer), owner.clone());
    }
    seen.revocations = registry.revocations.clone();
    seen.barred_names = registry.barred_names.of_team(team);
    let of_callers = registry
        .suspensions
        .iter()
        .filter(|((who, _), _)| matches!(who, Suspended::Key(_) | Suspended::Consumer(_) | Suspended::Subject(_)));
    seen.suspensions = of_callers.map(|(key, suspension)| (key.clone(), suspension.clone())).collect();
    seen
}

/// Whether a team may read the explanation of a request. `own` was made from [`registry_of_team`], and `real` from the
/// whole `registry`. Without a route of the team, only the territory decides, so that other routes stay unknown.
#[must_use]
pub fn is_for_team(registry: &Registry, team: &Name, url: &str, own: &Explanation, real: &Explanation) -> bool {
    if own.route.is_some() {
        return real.route.as_ref().is_none_or(|route| registry.team_of_document(Kind::Route, route) == Some(team));
    }
    // An invalid URL is explained as such.
    let Ok(uri) = url.parse::<Uri>() else { return true };
    let Ok(canonical) = path::canonical(uri.path()) else { return true };
    let host = uri.authority().and_then(|authority| target::host_of(authority.as_str())).unwrap_or_default();
    territory(registry, team).has_url(&host, &canonical.path)
}

/// Removes the names and errors of the policies that are not the team's.
pub(super) fn hide_policies(decision: &mut PolicyDecision, registry: &Registry, team: &Name) {
    let is_own = |statement: &str| {
        Name::new(document_of(statement)).is_ok_and(|name| registry.team_of_document(Kind::Policy, &name) == Some(team))
    };
    let count = decision.policies.len();
    decision.policies.retain(|statement| is_own(statement));
    decision.policies.extend((decision.policies.len() < count).then(|| FOREIGN_RULE.to_owned()));
    // Cedar quotes the statement's id first.
    decision.errors.retain(|error| error.split('`').nth(1).is_some_and(is_own));
}
