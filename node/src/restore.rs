//! `quorate snapshot restore`: creates the first node of a new cluster from a backup, in an empty data directory.
//! Consumers, keys, resources, operators and the audit log come from the backup. The cluster's id, CA and nodes are
//! new, so no node of the old cluster can take part.

use crate::{
    config::NodeConfig,
    directory::{Directory, folders},
    init::{InitError, NewCluster, Prepared, begin},
};
use clock::SystemClock;
use machine::{
    Actor, Command, Name, Outcome, Registry, RequestId, State, Wall,
    cap::{CLOCK_SKEW_MAX_MS, OPERATORS_MAX},
    command::{Initialize, Precondition, Restore},
    key::{Key, KeyId, Secret},
    operator::Role,
    resource::{Change, Kind},
    secret::SealingKeyId,
};
use pki::{
    outside::time,
    random,
    sealing::{SealingKey, SealingKeys},
    store::Store,
};
use raft::Recovered;
use resources::{SIGNING_SECRET, document::OWN_KEYS};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::layout::DataDir;

/// The backup to restore, and the data loss that is accepted.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions<'a> {
    /// The snapshot file.
    pub file: &'a Path,
    /// The snapshot's revision, given to confirm that all later changes may be lost.
    pub accept_loss_after: Option<u64>,
    /// Data directories of the old cluster. Revocations found in them are applied again.
    pub surviving: &'a [PathBuf],
    /// Whether quotas count as used up until their current windows end.
    pub quotas_are_spent: bool,
}

/// Creates the first node of a new cluster.
///
/// # Errors
/// [`InitError`]; the directory stays new.
pub fn restore(
    settings: &NodeConfig,
    new: &NewCluster,
    wish: &RestoreOptions<'_>,
    clock: SystemClock,
) -> Result<Prepared, InitError> {
    let directory = Directory::open(settings)?;
    directory.refuse_if_pending()?;
    if let Some(identity) = &directory.identity {
        return Err(InitError::Request(format!(
            "{}: belongs to node {} of cluster {} already: a backup is restored into an empty data directory",
            directory.path().display(),
            identity.node,
            hex::encode(identity.cluster)
        )));
    }
    let mut restored = Recovered::from_snapshot(wish.file).map_err(|error| InitError::Request(error.to_string()))?;
    accept_loss(wish, &restored.state)?;
    let survivors =
        wish.surviving.iter().map(|folder| survivor(folder, &restored.state)).collect::<Result<Vec<_>, _>>()?;
    let (survivors, keys): (Vec<State>, Vec<SealingKeys>) = survivors.into_iter().unzip();
    let revocations = revocations(&restored.state, &survivors, &new.operator);
    let wanted: BTreeSet<SealingKeyId> = restored.state.registry.secrets.values().map(|secret| secret.key).collect();
    let found: Vec<Arc<SealingKey>> =
        wanted.iter().filter_map(|id| keys.iter().find_map(|of_survivor| of_survivor.get(id))).collect();
    let is_closed = |key: &SealingKeyId| found.iter().all(|found| found.id() != *key);
    // The cluster recreates or reorders its own secrets if no node can unseal them.
    let secrets = restored.state.registry.secrets.iter().filter(|(name, _)| !resources::is_internal_secret(name));
    let secrets_to_set = secrets.filter(|(_, secret)| is_closed(&secret.key)).map(|(name, _)| name.clone()).collect();
    let must_reseal = survivors.iter().any(|state| was_resealed(&restored.state.registry, &state.registry));
    let lost_changes = lost_changes(&restored.state.registry, &survivors);

    let number = restored.state.registry.next_member;
    let prepared = begin(&directory, settings, new, number, clock, |first| {
        found.iter().try_for_each(|key| directory.store.save_sealing_key(key))?;
        let (settings_before, level) =
            (restored.state.registry.settings.clone(), restored.state.registry.feature_level);
        let first = Initialize { settings: settings_before, feature_level: level, ..first };
        let operator = Actor::Operator(first.operator.clone());
        let restore = Restore { first, quotas_are_spent: wish.quotas_are_spent };
        apply(&mut restored, clock, Actor::Bootstrap, Command::Restore(Box::new(restore)))?;
        for revocation in revocations {
            let revocation = rebased(revocation, &restored.state.registry);
            apply(&mut restored, clock, operator.clone(), revocation)?;
        }
        Ok(restored.become_only_member(&directory.folders(), number, &settings.cluster.advertise)?)
    })?;
    Ok(Prepared { secrets_to_set, must_reseal, lost_changes, ..prepared })
}

fn apply(restored: &mut Recovered, clock: SystemClock, actor: Actor, command: Command) -> Result<(), InitError> {
    let request = RequestId { issued: Wall(clock.utc_ms()), random: u128::from_be_bytes(random()?) };
    let action = command.action();
    match restored.apply(request, actor, command) {
        Outcome::Refused(refusal) => Err(InitError::Request(format!("{action}: {refusal}"))),
        Outcome::Done { .. } | Outcome::Admitted { .. } => Ok(()),
    }
}

/// Makes an edit of the resources expect their current revision, which each earlier edit has raised.
fn rebased(mut command: Command, registry: &Registry) -> Command {
    if let Command::ApplyResources { validated_against, .. } | Command::DeleteSecret { validated_against, .. } =
        &mut command
    {
        *validated_against = registry.resources_revision;
    }
    command
}

/// Fails unless the operator has confirmed the data loss.
fn accept_loss(wish: &RestoreOptions<'_>, state: &State) -> Result<(), InitError> {
    let (revision, file) = (state.registry.revision, wish.file.display());
    if wish.accept_loss_after == Some(revision) {
        return Ok(());
    }
    Err(InitError::Request(format!(
        "{file} holds the cluster as it was at revision {revision}, {}. Whatever was changed after that is lost, and \
         keys that were revoked after it are accepted again, except those that a data directory given with \
         --surviving knows of. If that is acceptable, say so: --accept-loss-after {revision}",
        time(state.at.wall.0)
    )))
}

/// Reads the state and the sealing keys of a stopped node of the old cluster.
fn survivor(folder: &Path, backup: &State) -> Result<(State, SealingKeys), InitError> {
    let wrong = |what: String| InitError::Request(format!("{}: {what}", folder.display()));
    if !storage::layout::identity(folder).exists() {
        return Err(wrong("is not the data directory of a node".to_owned()));
    }
    let data = DataDir::open(folder).map_err(|error| wrong(format!("{error}: stop the node that runs there first")))?;
    let state = Recovered::read(&folders(&data))?.state;
    if state.registry.cluster != backup.registry.cluster {
        return Err(wrong("belongs to another cluster than the snapshot".to_owned()));
    }
    Ok((state, SealingKeys::open(Store::open(data.pki())?)?))
}

/// The commands that revoke or disable credentials which the backup accepts but a survivor rejects.
/// `first_operator` is left out: the restore replaces the operator of that name, with all its certificates.
/// Each command must be [`rebased`] before it is applied.
fn revocations(backup: &State, survivors: &[State], first_operator: &Name) -> Vec<Command> {
    let registry = &backup.registry;
    let keys = registry
        .keys
        .iter()
        .filter(|key| key.revoked_at().is_none() && survivors.iter().any(|state| is_void(key, state)));
    // A deleted consumer is disabled, not deleted, because the backup's resources may refer to it.
    let consumers = registry.consumers.values().filter(|consumer| {
        let is_gone = |state: &State| match state.registry.consumers.get(&consumer.name) {
            Some(known) => !known.enabled,
            None => has_seen(state, consumer.revision),
        };
        consumer.enabled && survivors.iter().any(is_gone)
    });
    let tokens_and_certificates = survivors
        .iter()
        .flat_map(|state| state.registry.revocations.iter())
        .filter(|(what, one)| registry.revocations.get(*what) != Some(*one))
        .map(|(what, one)| Command::Revoke {
            what: what.clone(),
            issued_before: Some(one.issued_before),
            // Applying the command adds the clock skew again.
            ends: Some(Wall(one.kept_until.0.saturating_sub(CLOCK_SKEW_MAX_MS))),
        });
    let operators = registry.operators.values().filter(|operator| {
        let is_gone = |state: &State| match state.registry.operators.get(&operator.name) {
            Some(known) => known.revoked_at.is_some(),
            None => has_seen(state, operator.revision),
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
fn removed_certificates(backup: &Registry, survivors: &[State]) -> Vec<Command> {
    let mut commands = Vec::new();
    for consumer in backup.consumers.values().filter(|consumer| !consumer.certificates.is_empty()) {
        let mut spec = consumer.spec();
        let known = survivors.iter().filter_map(|state| state.registry.consumers.get(&consumer.name));
        for later in known.filter(|known| known.revision > consumer.revision) {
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
fn revoked_logins(backup: &Registry, survivors: &[State], first_operator: &Name) -> Vec<Command> {
    let mut revoked = BTreeMap::new();
    for operator in survivors.iter().flat_map(|state| state.registry.operators.values()) {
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
fn replaced_signing_keys(backup: &Registry, survivors: &[State]) -> Vec<Command> {
    let Some((name, secret)) = backup.secrets.iter().find(|(name, _)| name.as_str() == SIGNING_SECRET) else {
        return Vec::new();
    };
    let has_newer = |state: &State| state.registry.secrets.get(name).is_some_and(|now| now.revision > secret.revision);
    if !survivors.iter().any(has_newer) {
        return Vec::new();
    }
    let validated_against = backup.resources_revision;
    let mut commands =
        vec![Command::DeleteSecret { name: name.clone(), validated_against, precondition: Precondition::Any }];
    for (issuer, document) in backup.documents_of(Kind::Issuer) {
        if backup.key_sets.get(issuer).is_some_and(|keys| &*keys.source == OWN_KEYS) {
            // Tokens are verified with the issuer's stored public keys. Only deleting the issuer removes those.
            let changes = vec![
                Change::DeleteDocument { kind: Kind::Issuer, name: issuer.clone() },
                Change::PutDocument { kind: Kind::Issuer, name: issuer.clone(), bytes: Arc::clone(&document.bytes) },
            ];
            commands.push(Command::ApplyResources { validated_against, changes });
        }
    }
    commands
}

/// Whether a survivor has replaced a sealing key that the backup uses.
fn was_resealed(backup: &Registry, survivor: &Registry) -> bool {
    let newest = survivor.secrets.values().max_by_key(|secret| secret.revision);
    newest.is_some_and(|new| new.revision > backup.revision && backup.secrets.values().any(|old| old.key != new.key))
}

/// The resources and secrets that were changed after the backup, as `kind/name`, according to the newest survivor. They
/// are only named: taking them over would also repeat the change that the restore may be meant to undo.
fn lost_changes(backup: &Registry, survivors: &[State]) -> Vec<String> {
    let newest = survivors.iter().map(|state| &state.registry).max_by_key(|registry| registry.revision);
    let Some(later) = newest.filter(|later| later.revision > backup.revision) else { return Vec::new() };
    let mut lost = BTreeSet::new();
    for key in backup.documents.keys().chain(later.documents.keys()) {
        if backup.documents.get(key).map(|one| &one.bytes) != later.documents.get(key).map(|one| &one.bytes) {
            lost.insert(format!("{}/{}", key.0, key.1));
        }
    }
    for name in backup.consumers.keys().chain(later.consumers.keys()) {
        if backup.consumers.get(name).map(|one| one.spec()) != later.consumers.get(name).map(|one| one.spec()) {
            lost.insert(format!("consumer/{name}"));
        }
    }
    for name in backup.secrets.keys().chain(later.secrets.keys()) {
        if !resources::is_internal_secret(name) && backup.secrets.get(name) != later.secrets.get(name) {
            lost.insert(format!("secret/{name}"));
        }
    }
    lost.into_iter().collect()
}

/// Whether a survivor has applied the change with this revision. A node that stopped before the backup may not have.
const fn has_seen(survivor: &State, revision: u64) -> bool {
    survivor.registry.revision >= revision
}

/// Whether a survivor rejects a credential that this key of the backup accepts: the key was revoked, deleted with
/// its consumer, or rotated to other secrets.
fn is_void(key: &Key, survivor: &State) -> bool {
    let is_later = has_seen(survivor, key.revision);
    let Some(now) = survivor.registry.keys.get(&key.id) else { return is_later };
    // A rotation with an overlap keeps the old hash, even after the overlap. Only its earlier expiry shows the change.
    let end = |secret: Secret| secret.not_after.unwrap_or(Wall(u64::MAX));
    let is_kept = |secret: Secret| now.secrets().any(|one| one.hash == secret.hash && end(one) >= end(secret));
    now.revoked_at().is_some() || (is_later && !key.secrets().all(is_kept))
}

#[cfg(test)]
mod tests;
