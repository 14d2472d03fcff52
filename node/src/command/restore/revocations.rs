//! The commands that keep credentials rejected which a backup accepts, but a surviving data directory does not.

use super::survivor::Survivor;
use machine::{
    Command, Name, Registry, State, Wall,
    cap::{CLOCK_SKEW_MAX_MS, OPERATORS_MAX},
    command::Precondition,
    key::{Key, KeyId, Secret},
    operator::Role,
    owner::Ownable,
    resource::{Change, Kind},
};
use resources::{SIGNING_SECRET, document::OWN_KEYS};
use std::{collections::BTreeMap, sync::Arc};

/// The commands that revoke or disable credentials which the backup accepts but a survivor rejects.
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
        consumer.enabled && survivors.iter().any(is_gone)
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
    let operators = registry.operators.values().filter(|operator| {
        let is_gone = |survivor: &Survivor| match survivor.state.registry.operators.get(&operator.name) {
            Some(known) => known.revoked_at.is_some() && survivor.is_news(known.revision),
            None => survivor.has_seen(operator.revision),
        };
        operator.name != *first_operator && operator.revoked_at.is_none() && survivors.iter().any(is_gone)
    });
    let (any, key) = (Precondition::Any, |id: KeyId| Command::RevokeKey { id, precondition: Precondition::Any });
    keys.map(|one| key(one.id))
        .chain(consumers.map(|one| Command::SetConsumerEnabled {
            name: one.name.clone(),
            enabled: false,
            precondition: any,
        }))
        .chain(tokens_and_certificates)
        .chain(operators.map(|one| Command::RevokeOperator { name: one.name.clone() }))
        .chain(removed_certificates(registry, survivors))
        .chain(revoked_logins(registry, survivors, first_operator))
        .chain(replaced_signing_keys(registry, survivors))
        .collect()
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

/// The commands that create and revoke the single sign-on operators which a survivor has revoked and the backup lacks.
/// Only a revoked record keeps such an operator from logging in again.
fn revoked_logins(backup: &Registry, survivors: &[Survivor], first_operator: &Name) -> Vec<Command> {
    let mut revoked = BTreeMap::new();
    for operator in survivors.iter().flat_map(|survivor| survivor.state.registry.operators.values()) {
        let is_new = operator.name != *first_operator && !backup.operators.contains_key(&operator.name);
        if is_new && operator.logs_in && operator.revoked_at.is_some() {
            revoked.insert(operator.name.clone(), (operator.certificate_sha256, operator.not_after));
        }
    }
    // The cap on operators must not fail the restore. One place is for the first operator.
    let room = OPERATORS_MAX.saturating_sub(backup.operators.len() + 1);
    let mut commands = Vec::new();
    for (name, (certificate_sha256, not_after)) in revoked.into_iter().take(room) {
        commands.push(Command::CreateOperator {
            name: name.clone(),
            role: Role::Viewer,
            certificate_sha256,
            not_after,
        });
        commands.push(Command::RevokeOperator { name });
    }
    commands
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
fn is_void(key: &Key, survivor: &Survivor) -> bool {
    let Some(now) = survivor.state.registry.keys.get(&key.id) else { return survivor.has_seen(key.revision) };
    // A rotation with an overlap keeps the old hash, even after the overlap. Only its earlier expiry shows the change.
    let end = |secret: Secret| secret.not_after.unwrap_or(Wall(u64::MAX));
    let is_kept = |secret: Secret| now.secrets().any(|one| one.hash == secret.hash && end(one) >= end(secret));
    now.revoked_at().is_some() || (survivor.is_news(now.revision) && !key.secrets().all(is_kept))
}
