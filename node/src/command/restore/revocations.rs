//! The commands that keep credentials rejected which a backup accepts, but a surviving data directory does not.

use super::{erasures, survivor::Survivor};
use machine::{
    Command, Feature, Name, Registry, State, Wall,
    cap::{CLOCK_SKEW_MAX_MS, CONSUMERS_MAX, KEYS_MAX, OPERATORS_MAX},
    command::Precondition,
    consumer::ConsumerSpec,
    key::{ImportedKey, Key, KeyId, KeyOrigin, Secret},
    operator::{Operator, Role},
    owner::Ownable,
    resource::{Change, Kind},
    team::TeamItem,
};
use resources::{SIGNING_SECRET, document::OWN_KEYS};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Revoked objects that the backup lacks. Only their records keep them from being created again.
pub(super) struct BlockingRecords<T> {
    pub(super) kept: Vec<T>,
    /// Those that the restored cluster has no place for.
    pub(super) left_out: Vec<T>,
}

/// The commands that revoke, disable or erase credentials which the backup accepts but a survivor rejects.
/// `first_operator` is left out: the restore replaces the operator of that name, with all its certificates.
/// Each command must be [`super::rebased`] before it is applied.
pub(super) fn revocations(backup: &State, survivors: &[Survivor], first_operator: &Name) -> Vec<Command> {
    let registry = &backup.registry;
    let keys = registry
        .keys
        .iter()
        .filter(|key| key.revoked_at().is_none() && survivors.iter().any(|survivor| is_void(key, survivor)));
    // A deleted consumer is disabled, not deleted, because the backup's resources may refer to it.
    let consumers = registry.consumers.values().filter(|consumer| {
        let is_gone = |survivor: &Survivor| match survivor.state.registry.consumers.get(&consumer.name) {
            Some(known) => !known.enabled && survivor.is_news(known.revision),
            None => survivor.has_seen(consumer.revision),
        };
        let is_overruled = || {
            registry.team_items.contains_key(&TeamItem::Disabled(consumer.name.clone()))
                && is_barred(&consumer.name, survivors)
        };
        if consumer.enabled { survivors.iter().any(is_gone) } else { is_overruled() }
    });
    let tokens_and_certificates = survivors
        .iter()
        .flat_map(|survivor| {
            survivor.state.registry.revocations.iter().filter(|(_, one)| survivor.is_news(one.revision))
        })
        .filter(|(what, one)| registry.revocations.get(*what) != Some(*one))
        .map(|(what, one)| Command::Revoke {
            what: what.clone(),
            issued_before: Some(one.issued_before),
            // Applying the command adds the clock skew again.
            ends: (!one.is_open_ended(what)).then(|| Wall(one.kept_until.0.saturating_sub(CLOCK_SKEW_MAX_MS))),
        });
    let (any, key) = (Precondition::Any, |id: KeyId| Command::RevokeKey { id, precondition: Precondition::Any });
    // Operators first: a revoked one can no longer be changed, and one that joined a team is no provisioner.
    withdrawn_roles(registry, survivors, first_operator)
        .into_iter()
        .chain(super::operators::narrowed(registry, survivors, first_operator))
        // Before the revocations, after which a key takes no edit.
        .chain(super::keys::narrowed(registry, survivors))
        .chain(keys.map(|one| key(one.id)))
        .chain(consumers.map(|one| Command::SetConsumerEnabled {
            name: one.name.clone(),
            enabled: false,
            precondition: any,
        }))
        .chain(tokens_and_certificates)
        .chain(super::operators::ended(registry, survivors, first_operator))
        .chain(removed_certificates(registry, survivors))
        .chain(revoked_logins(registry, survivors, first_operator))
        .chain(revoked_imports(registry, survivors))
        .chain(taken_from_provisioners(registry, survivors))
        .chain(replaced_signing_keys(registry, survivors))
        .chain(erasures::commands(backup, survivors))
        // After the erasures, which can free their names.
        .chain(disabled_consumers(registry, survivors))
        .collect()
}

/// Follows the commands of [`revocations`], and takes over what no command can write: the digests of deleted consumers
/// and revoked users, and which team a block is confined to.
pub(super) fn complete(restored: &mut Registry, backup: &Registry, survivors: &[Survivor]) {
    confine_disabled(restored, backup, survivors);
    // An admin has repeated the erasures, which would bar the names of a team's consumers everywhere.
    restored.barred_names = backup.barred_names.clone();
    for survivor in survivors {
        restored.take_barred_names(&survivor.state.registry, survivor.shared);
        restored.take_revoked_subjects(&survivor.state.registry);
    }
}

/// An admin proposes the commands of [`revocations`]. A consumer that was only deleted, or disabled by its
/// own team, must not be [barred](Registry::is_barred) by that: the team may have taken the name of another's caller.
fn confine_disabled(restored: &mut Registry, backup: &Registry, survivors: &[Survivor]) {
    if !restored.has(Feature::BarredConsumers) {
        return;
    }
    let created: BTreeMap<_, _> = blocked_consumers(backup, survivors).kept.into_iter().collect();
    for name in restored.consumers.values().filter(|one| !one.enabled).map(|one| &one.name) {
        let team = match backup.consumers.get(name).filter(|_| !created.contains_key(name)) {
            Some(old) => backup.team_of_consumer(name).filter(|_| old.enabled),
            None => survivors.iter().rev().find_map(|survivor| survivor.state.registry.team_of_consumer(name)),
        };
        if let Some(team) = team.filter(|_| !is_barred(name, survivors)) {
            restored.team_items.insert(TeamItem::Disabled(name.clone()), team.clone());
        }
    }
}

/// Whether a survivor has barred a consumer after the backup.
fn is_barred(name: &Name, survivors: &[Survivor]) -> bool {
    survivors.iter().any(|survivor| {
        let later = &survivor.state.registry;
        later.is_barred(name) && later.consumers.get(name).is_some_and(|known| survivor.is_news(known.revision))
    })
}

/// The commands that take client certificates off the consumers from which a survivor has taken them.
fn removed_certificates(backup: &Registry, survivors: &[Survivor]) -> Vec<Command> {
    let mut commands = Vec::new();
    for consumer in backup.consumers.values().filter(|consumer| !consumer.certificates.is_empty()) {
        let mut spec = consumer.spec();
        let known = survivors.iter().filter_map(|survivor| {
            survivor.state.registry.consumers.get(&consumer.name).filter(|known| survivor.is_news(known.revision))
        });
        for later in known {
            spec.certificates.retain(|certificate| later.certificates.contains(certificate));
        }
        if spec.certificates != consumer.certificates {
            let changes = vec![Change::PutConsumer { name: consumer.name.clone(), spec }];
            commands.push(Command::ApplyResources { validated_against: backup.resources_revision, changes });
        }
    }
    commands
}

/// The revoked operators that the backup lacks. Such a record keeps a single sign-on operator of that name from logging
/// in, whatever created it: a login, an admin or an earlier restore.
pub(super) fn blocked_names<'s>(
    backup: &Registry,
    survivors: &'s [Survivor],
    first_operator: &Name,
) -> BlockingRecords<&'s Operator> {
    let mut revoked = BTreeMap::new();
    for operator in survivors.iter().flat_map(|survivor| survivor.state.registry.operators.values()) {
        let is_new = operator.name != *first_operator && !backup.operators.contains_key(&operator.name);
        if is_new && operator.revoked_at.is_some() {
            revoked.insert(&operator.name, &**operator);
        }
    }
    // Neither the cap on operators nor a taken certificate must fail the restore. One place is for the first operator.
    let room = OPERATORS_MAX.saturating_sub(backup.operators.len() + 1);
    let mut certificates: BTreeSet<_> = backup.operators_by_certificate.keys().collect();
    BlockingRecords::of(revoked.into_values(), room, |one| certificates.insert(&one.certificate_sha256))
}

/// The revoked or paused imported keys that the backup lacks. Repeating their import would otherwise make them valid.
pub(super) fn blocked_imports<'s>(backup: &Registry, survivors: &'s [Survivor]) -> BlockingRecords<&'s Key> {
    let mut revoked = BTreeMap::new();
    for survivor in survivors {
        let imported = survivor.state.registry.keys.iter().filter(|key| key.origin == KeyOrigin::Imported);
        let news = imported.filter(|key| key.is_blocked() && survivor.is_news(key.revision));
        for key in news.filter(|key| backup.key_of_hash(&key.current().hash).is_none()) {
            let known: &mut &Key = revoked.entry(key.current().hash).or_insert(key);
            // Another survivor's pause must not replace a revocation.
            if key.revoked_at().is_some() || (known.revoked_at().is_none() && key.pause() > known.pause()) {
                *known = key;
            }
        }
    }
    let (room, mut ids) = (KEYS_MAX.saturating_sub(backup.keys.len()), BTreeSet::new());
    BlockingRecords::of(revoked.into_values(), room, |key| {
        backup.consumers.contains_key(key.consumer()) && !backup.keys.contains_key(&key.id) && ids.insert(key.id)
    })
}

/// The disabled consumers that the backup lacks, each with its owner. A token that names a missing consumer is accepted
/// as a subject, and a file would create the consumer enabled. The namesake of an erased consumer counts too.
pub(super) fn blocked_consumers<'s>(
    backup: &Registry,
    survivors: &'s [Survivor],
) -> BlockingRecords<(&'s Name, Option<&'s Name>)> {
    let erased = erasures::erased(backup, survivors).into_iter().filter(|_| backup.has(Feature::Erasure));
    let erased: BTreeSet<Name> = erased.map(|(name, _)| name).collect();
    let mut disabled = BTreeMap::new();
    for survivor in survivors {
        let later = &survivor.state.registry;
        let is_free = |name: &Name| {
            !backup.consumers.contains_key(name) || (erased.contains(name) && survivor.deleted.contains_key(name))
        };
        for one in later.consumers.values() {
            if !one.enabled && survivor.is_news(one.revision) && is_free(&one.name) {
                disabled.insert(&one.name, later.owner_of_consumer(&one.name));
            }
        }
    }
    BlockingRecords::of(disabled.into_iter(), CONSUMERS_MAX.saturating_sub(backup.consumers.len()), |_| true)
}

impl<T: Copy> BlockingRecords<T> {
    fn of(all: impl Iterator<Item = T>, room: usize, mut fits: impl FnMut(T) -> bool) -> Self {
        let (mut kept, mut left_out): (Vec<T>, Vec<T>) = all.partition(|one| fits(*one));
        left_out.extend(kept.split_off(room.min(kept.len())));
        Self { kept, left_out }
    }
}

/// The commands that create and revoke the operators of [`blocked_names`].
fn revoked_logins(backup: &Registry, survivors: &[Survivor], first_operator: &Name) -> impl Iterator<Item = Command> {
    blocked_names(backup, survivors, first_operator).kept.into_iter().flat_map(|operator| {
        let Operator { ref name, certificate_sha256, not_after, .. } = *operator;
        let create = Command::CreateOperator { name: name.clone(), role: Role::Viewer, certificate_sha256, not_after };
        [create, Command::RevokeOperator { name: name.clone() }]
    })
}

/// The commands that import the keys of [`blocked_imports`], and revoke or pause them.
fn revoked_imports(backup: &Registry, survivors: &[Survivor]) -> impl Iterator<Item = Command> {
    blocked_imports(backup, survivors).kept.into_iter().flat_map(move |key| {
        let imported = ImportedKey {
            id: key.id,
            consumer: key.consumer().clone(),
            label: key.label().map(str::to_owned),
            scopes: key.scopes().map(|scopes| BTreeSet::clone(scopes)).unwrap_or_default(),
            hash: key.current().hash,
            not_after: key.current().not_after,
        };
        [Command::ImportKeys(vec![imported]), super::keys::blocking(backup, key, key.pause())]
    })
}

/// The commands that create and disable the consumers of [`blocked_consumers`].
fn disabled_consumers(backup: &Registry, survivors: &[Survivor]) -> Vec<Command> {
    let mut commands = Vec::new();
    for (name, owner) in blocked_consumers(backup, survivors).kept {
        let mut changes = vec![Change::PutConsumer { name: name.clone(), spec: ConsumerSpec::default() }];
        if owner.is_some() && backup.has(Feature::Owners) {
            changes.push(Change::SetOwner { resource: Ownable::Consumer(name.clone()), owner: owner.cloned() });
        }
        commands.extend([
            Command::ApplyResources { validated_against: backup.resources_revision, changes },
            Command::SetConsumerEnabled { name: name.clone(), enabled: false, precondition: Precondition::Any },
        ]);
    }
    commands
}

/// The commands that take from provisioners the roles which a survivor no longer lets them give.
fn withdrawn_roles(backup: &Registry, survivors: &[Survivor], first_operator: &Name) -> Vec<Command> {
    let mut commands = Vec::new();
    for (name, allowed) in backup.allowed_roles.iter().filter(|(name, _)| *name != first_operator) {
        let mut roles = allowed.clone();
        for survivor in survivors {
            let later = &survivor.state.registry;
            if later.operators.get(name).is_some_and(|operator| survivor.is_news(operator.revision)) {
                roles.retain(|role| later.may_give_role(name, role));
            }
        }
        if roles != *allowed {
            commands.push(Command::AllowRoles { name: name.clone(), roles, precondition: Precondition::Any });
        }
    }
    commands
}

/// The commands that take the consumers from the owner `api` which a survivor has taken from it. A provisioner could
/// otherwise create keys for them. A change of owner has no revision, so only a survivor that continues the backup
/// shows which of the two made it.
fn taken_from_provisioners(backup: &Registry, survivors: &[Survivor]) -> Vec<Command> {
    let mut owners = BTreeMap::new();
    for survivor in survivors.iter().filter(|survivor| survivor.has_seen(backup.revision)) {
        let later = &survivor.state.registry;
        let taken = later.consumers.keys().filter(|name| backup.is_api_consumer(name) && !later.is_api_consumer(name));
        owners.extend(taken.map(|name| (name, later.owner_of_consumer(name))));
    }
    let command = |(name, owner): (&Name, Option<&Name>)| Command::ApplyResources {
        validated_against: backup.resources_revision,
        changes: vec![Change::SetOwner { resource: Ownable::Consumer(name.clone()), owner: owner.cloned() }],
    };
    owners.into_iter().map(command).collect()
}

/// The commands that delete the cluster's token signing keys, if a survivor has newer ones. The leader of the new
/// cluster creates keys as soon as it finds an issuer without any.
fn replaced_signing_keys(backup: &Registry, survivors: &[Survivor]) -> Vec<Command> {
    let Some(name) = backup.secrets.keys().find(|name| name.as_str() == SIGNING_SECRET) else {
        return Vec::new();
    };
    let has_newer = |survivor: &Survivor| {
        survivor.state.registry.secrets.get(name).is_some_and(|now| survivor.is_news(now.revision))
    };
    if !survivors.iter().any(has_newer) {
        return Vec::new();
    }
    let validated_against = backup.resources_revision;
    let mut commands =
        vec![Command::DeleteSecret { name: name.clone(), validated_against, precondition: Precondition::Any }];
    for (issuer, document) in backup.documents_of(Kind::Issuer) {
        if backup.key_sets.get(issuer).is_some_and(|keys| &*keys.source == OWN_KEYS) {
            // Tokens are verified with the issuer's stored public keys. Only deleting the issuer removes those.
            let mut changes = vec![
                Change::DeleteDocument { kind: Kind::Issuer, name: issuer.clone() },
                Change::PutDocument { kind: Kind::Issuer, name: issuer.clone(), bytes: Arc::clone(&document.bytes) },
            ];
            let resource = Ownable::Document(Kind::Issuer, issuer.clone());
            let owner = backup.owners.get(&resource).cloned();
            changes.extend(owner.is_some().then_some(Change::SetOwner { resource, owner }));
            commands.push(Command::ApplyResources { validated_against, changes });
        }
    }
    commands
}

/// Whether a survivor rejects a credential that this key of the backup accepts: the key was revoked, deleted with
/// its consumer, or rotated to other secrets.
pub(super) fn is_void(key: &Key, survivor: &Survivor) -> bool {
    let later = &survivor.state.registry;
    let Some(now) = later.keys.get(&key.id) else {
        // Another branch of the history gives the same imported key another id.
        let twin = later.key_of_hash(&key.current().hash).filter(|twin| survivor.is_news(twin.revision));
        return survivor.has_seen(key.revision) || twin.is_some_and(|twin| twin.revoked_at().is_some());
    };
    // A rotation with an overlap keeps the old hash, even after the overlap. Only its earlier expiry shows the change.
    let end = |secret: Secret| secret.not_after.unwrap_or(Wall(u64::MAX));
    let is_kept = |secret: Secret| now.secrets().any(|one| one.hash == secret.hash && end(one) >= end(secret));
    now.revoked_at().is_some() || (survivor.is_news(now.revision) && !key.secrets().all(is_kept))
}
