//! `quorate snapshot restore`: creates the first node of a new cluster from a backup, in an empty data directory.
//! Consumers, keys, resources, operators and the audit log come from the backup. The cluster's id, CA and nodes are
//! new, so no node of the old cluster can take part.
//!
//! - `choice`: which backup of a folder is restored.
//! - `survivor`: data directories of the old cluster, and how their history relates to the backup's.
//! - `revocations`, `erasures`, `quotas` and `ledger`: what is taken over from them.
//! - `losses`: what they show to be lost.
//! - `report`: what the operator is told.

mod choice;
mod erasures;
mod ledger;
mod losses;
mod operators;
mod quotas;
mod report;
mod revocations;
mod survivor;

pub use quotas::QuotaRestore;
pub use report::RestoreOutcome;

use crate::{
    command::init::{InitError, NewCluster, Prepared, begin},
    config::NodeConfig,
    directory::Directory,
};
use clock::SystemClock;
use machine::{
    Actor, Command, Outcome, ProposalRejection, Registry, RequestId, Wall,
    command::{Initialize, Restore},
    secret::SealingKeyId,
};
use pki::{random, sealing::SealingKey};
use raft::Recovered;
use report::RestorePlan;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

/// The backup to restore, and the data loss that is accepted.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions<'a> {
    /// The snapshot file, or a folder of them.
    pub file: &'a Path,
    /// The snapshot's revision, given to confirm that all later changes may be lost.
    pub accept_loss_after: Option<u64>,
    /// Data directories of the old cluster, or folders of them. Their revocations and quota counts are taken over.
    pub surviving: &'a [PathBuf],
    /// What quotas start from.
    pub quotas: QuotaRestore,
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
) -> Result<RestoreOutcome, InitError> {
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
    let mut warnings = Vec::new();
    let directories = survivor::read_all(wish.surviving)?;
    let (file, mut restored) = choice::backup(wish.file, &directories, &mut warnings)?;
    let backup = restored.state.clone();
    if backup.at.wall > Wall(clock.utc_ms()).plus_ms(machine::cap::REQUEST_AGE_MAX_MS) {
        return Err(InitError::Request(format!(
            "the backup is dated {}, but this machine's clock shows {}: correct the clock, or choose a backup from \
             before the cluster's date was wrong",
            pki::outside::time(backup.at.wall.0),
            pki::outside::time(clock.utc_ms())
        )));
    }
    let (survivors, keys) = survivor::relate(directories, &backup, &mut warnings)?;
    let now = backup.at.wall.max(Wall(clock.utc_ms()));
    let quotas = quotas::plan(wish.quotas, (&file, &backup), &survivors, now);
    warnings.extend(quotas::warnings(&quotas, &backup, &survivors));
    let ledger = ledger::take_over(&mut restored.state, &survivors);
    warnings.extend(ledger.warnings(backup.at.wall, ledger::has_ledger(&backup) && !quotas.is_empty()));
    let plan = RestorePlan {
        quotas,
        ledger,
        lost_keys: losses::lost_keys(&backup.registry, &survivors, now),
        file,
        backup,
        survivors,
        warnings,
    };
    let RestorePlan { backup, survivors, .. } = &plan;
    let lost_changes = losses::lost_changes(&backup.registry, survivors, &new.operator, now);
    if wish.accept_loss_after != Some(backup.registry.revision) {
        return Err(InitError::Request(plan.question(&lost_changes)));
    }
    let revocations = revocations::revocations(backup, survivors, &new.operator);
    let wanted: BTreeSet<SealingKeyId> = restored.state.registry.secrets.values().map(|secret| secret.key).collect();
    let found: Vec<Arc<SealingKey>> =
        wanted.iter().filter_map(|id| keys.iter().find_map(|of_survivor| of_survivor.get(id))).collect();
    let is_closed = |key: &SealingKeyId| found.iter().all(|found| found.id() != *key);
    // The cluster recreates or reorders its own secrets if no node can unseal them.
    let secrets = restored.state.registry.secrets.iter().filter(|(name, _)| !resources::is_internal_secret(name));
    let secrets_to_set = secrets.filter(|(_, secret)| is_closed(&secret.key)).map(|(name, _)| name.clone()).collect();
    let must_reseal = survivors.iter().any(|survivor| losses::was_resealed(&backup.registry, survivor));

    let number = restored.state.registry.next_member;
    let prepared = begin(&directory, settings, new, number, clock, |first| {
        found.iter().try_for_each(|key| directory.store.save_sealing_key(key))?;
        let (settings_before, level) =
            (restored.state.registry.settings.clone(), restored.state.registry.feature_level);
        let first = Initialize { settings: settings_before, feature_level: level, ..first };
        let operator = Actor::Operator(first.operator.clone());
        let restore = Restore { first, quotas_are_spent: wish.quotas == QuotaRestore::Exhaust };
        apply(&mut restored, clock, Actor::Bootstrap, Command::Restore(Box::new(restore)))?;
        for revocation in revocations {
            let revocation = rebased(revocation, &restored.state.registry);
            apply(&mut restored, clock, operator.clone(), revocation)?;
        }
        revocations::confine_disabled(&mut restored.state.registry, &backup.registry, survivors);
        quotas::install(&plan.quotas, &mut restored.state);
        Ok(restored.become_only_member(&directory.folders(), number, &settings.cluster.advertise)?)
    })?;
    Ok(RestoreOutcome { prepared: Prepared { secrets_to_set, must_reseal, lost_changes, ..prepared }, plan })
}

fn apply(restored: &mut Recovered, clock: SystemClock, actor: Actor, command: Command) -> Result<(), InitError> {
    let request = RequestId { issued: Wall(clock.utc_ms()), random: u128::from_be_bytes(random()?) };
    let (action, is_erasure) = (command.action(), matches!(command, Command::EraseConsumer { .. }));
    match restored.apply(request, actor, command) {
        Outcome::Refused(ProposalRejection::NotFound { .. }) if is_erasure => Ok(()),
        Outcome::Refused(refusal) => Err(InitError::Request(format!("{action}: {refusal}"))),
        Outcome::Done { .. } | Outcome::Admitted { .. } => Ok(()),
    }
}

/// Makes an edit of the resources expect their current revision, which each earlier edit has raised.
fn rebased(mut command: Command, registry: &Registry) -> Command {
    match &mut command {
        Command::ApplyResources { validated_against, .. } => *validated_against = registry.plan_revision(),
        Command::DeleteSecret { validated_against, .. } => *validated_against = registry.resources_revision,
        _ => {}
    }
    command
}

#[cfg(test)]
mod tests;
