//! The registry as a team sees it. A read that is given nothing else cannot depend on the data of others.

use crate::document::SharedItem;
use imbl::OrdMap;
use machine::{Name, Registry, owner::Ownable, resource::Kind};

/// The part of `registry` that belongs to a team: its document, resources, keys, secrets, operators and adjustments.
/// With `with_shared`, also what its resources depend on: the defaults and the entries of `uses`, without their owners.
///
/// The cost follows the number of owned resources in the cluster.
#[must_use]
pub fn seen_by(registry: &Registry, team: &Name, with_shared: bool) -> Registry {
    let mut seen = scalars_of(registry);
    let Some(document) = registry.document(Kind::Team, team) else { return seen };
    seen.documents.insert((Kind::Team, team.clone()), document.clone());
    for (resource, owner) in registry.owners.iter().filter(|(_, owner)| *owner == team) {
        seen.owners.insert(resource.clone(), owner.clone());
        match resource {
            Ownable::Document(kind, name) => add_document(&mut seen, registry, *kind, name),
            Ownable::Consumer(name) => {
                copy(&mut seen.consumers, &registry.consumers, name);
                registry.keys_of(name).for_each(|key| seen.add_key(key.clone()));
            }
        }
    }
    seen.team_items = registry.team_items.iter().filter(|(_, of)| *of == team).map(cloned).collect();
    let is_own = |team_of: Option<&Name>| team_of == Some(team);
    seen.secrets =
        registry.secrets.iter().filter(|(name, _)| is_own(registry.team_of_secret(name))).map(cloned).collect();
    let operators = registry.operators.iter().filter(|(name, _)| is_own(registry.team_of_operator(name)));
    seen.operators = operators.map(cloned).collect();
    let suspended = registry.manual_suspensions.iter();
    let suspended = suspended.filter(|(who, _)| who.consumer().is_some_and(|name| seen.consumers.contains_key(name)));
    seen.manual_suspensions = suspended.map(cloned).collect();
    seen.adjustments = registry.adjustments.of_limits(|limit| seen.limits.contains_key(limit));
    if with_shared {
        add_shared(&mut seen, registry, team);
    }
    seen.derive_all_terms();
    seen
}

/// A registry without any collection. INVARIANT: every field is named, so that a new one does not compile until it is
/// decided whether teams see it.
fn scalars_of(registry: &Registry) -> Registry {
    let Registry {
        cluster,
        revision,
        resources_revision,
        feature_level,
        next_member,
        profile,
        rules_revision,
        // Filtered by `seen_by`.
        consumers: _,
        keys: _,
        documents: _,
        limits: _,
        limit_plans: _,
        adjustments: _,
        operators: _,
        key_sets: _,
        secrets: _,
        purges: _,
        split_returns: _,
        owners: _,
        team_items: _,
        manual_suspensions: _,
        // Derived from those.
        keys_by_consumer: _,
        keys_by_hash: _,
        keys_by_user: _,
        limit_terms: _,
        sharers: _,
        // Of the whole cluster.
        settings: _,
        settings_revision: _,
        takeover: _,
        leader_zones: _,
        operators_by_certificate: _,
        operator_subjects: _,
        barred_names: _,
        addresses: _,
        members: _,
        join_tokens: _,
        authorities: _,
        revocations: _,
        revocations_by_end: _,
        suspension_rules: _,
        suspensions: _,
        suspensions_by_end: _,
        shadow_suspensions: _,
        notes: _,
        canary: _,
        allowed_roles: _,
        lifetimes: _,
    } = registry;
    Registry {
        cluster: *cluster,
        revision: *revision,
        resources_revision: *resources_revision,
        feature_level: *feature_level,
        next_member: *next_member,
        profile: profile.clone(),
        rules_revision: *rules_revision,
        ..Registry::default()
    }
}

fn add_shared(seen: &mut Registry, registry: &Registry, team: &Name) {
    for (name, _) in registry.documents_of(Kind::Defaults) {
        add_document(seen, registry, Kind::Defaults, name);
    }
    // The team's routes inherit these.
    for limit in crate::lost_requests::admission::stored_defaults(registry).limits {
        add_document(seen, registry, Kind::Limit, &limit);
    }
    for item in super::territory(registry, team).uses {
        match item {
            SharedItem::Document(kind, name) => add_document(seen, registry, kind, &name),
            SharedItem::Secret(name) => copy(&mut seen.secrets, &registry.secrets, &name),
        }
    }
}

fn add_document(seen: &mut Registry, registry: &Registry, kind: Kind, name: &Name) {
    copy(&mut seen.documents, &registry.documents, &(kind, name.clone()));
    match kind {
        Kind::Limit => {
            copy(&mut seen.limits, &registry.limits, name);
            copy(&mut seen.limit_plans, &registry.limit_plans, name);
        }
        Kind::Issuer => copy(&mut seen.key_sets, &registry.key_sets, name),
        Kind::Route => {
            copy(&mut seen.purges, &registry.purges, name);
            copy(&mut seen.split_returns, &registry.split_returns, name);
        }
        _ => {}
    }
}

fn copy<K: Ord + Clone, V: Clone>(to: &mut OrdMap<K, V>, from: &OrdMap<K, V>, key: &K) {
    to.extend(from.get_key_value(key).map(cloned));
}

fn cloned<K: Clone, V: Clone>((key, value): (&K, &V)) -> (K, V) {
    (key.clone(), value.clone())
}
