//! Converts the items of teams when the feature level is raised. Each step runs once in the life of a cluster.

use super::{PastTeams, TeamItem};
use crate::{Feature, name::Name, registry::Registry, secret, state::State};
use std::collections::BTreeMap;

/// Runs the steps of the features that `before` lacked.
pub(crate) fn follow(state: &mut State, before: &Registry) {
    if !before.has(Feature::CertificateTeams) && state.registry.has(Feature::CertificateTeams) {
        let is_derived =
            |item: &&TeamItem| matches!(item, TeamItem::Secret(name) if secret::certificate_of(name).is_some());
        for item in before.team_items.keys().filter(is_derived) {
            state.registry.team_items.remove(item);
        }
    }
    if !before.has(Feature::BarredConsumers) && state.registry.has(Feature::BarredConsumers) && before.has_teams() {
        let items = disabled_by_teams(state);
        state.registry.team_items.extend(items);
    }
}

/// The disabled consumers of teams, except those that the audit log shows an operator without a team to have disabled.
/// In doubt it was the team, so that the upgrade does not lock out a caller whose name a team has taken.
fn disabled_by_teams(state: &State) -> Vec<(TeamItem, Name)> {
    let (registry, teams) = (&state.registry, PastTeams::of(state));
    let mut latest = BTreeMap::new();
    for entry in state.audit.values().filter(|entry| entry.action == "consumer.disable") {
        latest.insert(entry.subject.as_str(), entry);
    }
    let disabled = registry.consumers.values().filter(|consumer| !consumer.enabled).map(|consumer| &consumer.name);
    disabled
        .filter(|name| latest.get(name.as_str()).is_none_or(|entry| teams.of_actor(entry).is_some()))
        .filter_map(|name| Some((TeamItem::Disabled(name.clone()), registry.team_of_consumer(name)?.clone())))
        .collect()
}
