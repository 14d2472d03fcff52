//! `quorate recover` and `quorate snapshot restore`, which are one procedure. It reads the copies of a cluster, chooses
//! one, says what will be lost, and begins a new history ([`machine::lineage`]) on one node. What the other copies have
//! revoked stays revoked. [`RestoreTarget`] has what differs between the two commands.
//!
//! - `source`: backups and data directories, and how their histories are related.
//! - `read_only`: a temporary copy of a directory that cannot be written.
//! - `choice`: which of them is continued.
//! - `survivor`: what the others know beyond it.
//! - `revocations`, `operators`, `erasures`, `quotas` and `ledger`: what is taken over from them.
//! - `controller_routes`: what a backup must not serve again.
//! - `losses`: what they show to be lost.
//! - `same_cluster`: how a member continues alone.
//! - `report`: what the operator is told.

mod choice;
mod controller_routes;
mod erasures;
mod keys;
mod ledger;
mod losses;
mod operators;
mod quotas;
mod read_only;
mod report;
mod revocations;
mod same_cluster;
mod source;
mod survivor;

pub use quotas::QuotaRestore;
pub use report::RestoreOutcome;

use crate::{
    command::init::{InitError, NewCluster, Prepared, begin},
    config::NodeConfig,
    directory::{Directory, DirectoryError},
    key_file,
};
use clock::SystemClock;
use ledger::RestoredLedger;
use machine::{
    Actor, Command, FEATURE_LEVEL_MIN, Name, Outcome, ProposalRejection, Registry, RequestId, Wall,
    command::{Initialize, Restore},
    lineage::{Fork, ForkOrigin},
    member::MemberSpec,
    secret::SealingKeyId,
};
use pki::{
    identity::NodeIdentity,
    outside::time,
    random,
    sealing::{SealingKey, SealingKeys},
    store::Store,
};
use raft::Recovered;
use report::{FirstMember, RestorePlan};
use same_cluster::{RecoveredAuthority, SurvivingMember};
use source::{ClusterCopy, CopyKeys, unusable};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};
use storage::encryption::KeyRing;

/// What becomes of the data directory.
#[derive(Clone, Copy, Debug)]
pub enum RestoreTarget<'a> {
    /// `recover`: its node continues as the only member, from the longest log. The cluster keeps its id.
    SameCluster {
        /// Without this, nothing is changed.
        is_confirmed: bool,
    },
    /// `snapshot restore`: it is empty, and becomes the first node of a cluster with a new id and a new CA. The
    /// resources come from the backup, even if another copy is newer, because the restore may be meant to undo changes.
    NewCluster {
        /// A snapshot file, a data directory, or a folder of either.
        backup: &'a Path,
        /// The backup's revision, given to confirm that all later changes may be lost.
        accept_loss_after: Option<u64>,
        /// What quotas start from.
        quotas: QuotaRestore,
        /// The first operator and join token.
        new: &'a NewCluster,
    },
}

/// Begins a new history in the node's data directory. `surviving` names further copies of the cluster.
///
/// # Errors
/// [`InitError`]. Either the directory is unchanged, or repeating the command completes it.
pub fn restore(
    settings: &NodeConfig,
    target: RestoreTarget<'_>,
    surviving: &[PathBuf],
    clock: SystemClock,
) -> Result<RestoreOutcome, InitError> {
    let ring = key_file::read(settings.encryption.as_ref()).map_err(DirectoryError::from)?;
    let open = || -> Result<Directory, DirectoryError> {
        let directory = Directory::open_with(settings, ring.clone())?;
        directory.refuse_if_pending().map(|()| directory)
    };
    let mut warnings = Vec::new();
    let (directory, copies) = match target {
        RestoreTarget::SameCluster { .. } => {
            let directory = open()?;
            let copies = choose_log(&directory, surviving, ring.as_ref(), &mut warnings)?;
            (directory, copies)
        }
        RestoreTarget::NewCluster { backup, new, .. } => {
            // A new directory is created last, so that a key that does not fit the backup leaves none behind.
            let existing = storage::layout::identity(&settings.data_dir).exists().then(open).transpose()?;
            existing.iter().try_for_each(refuse_if_owned)?;
            let copies = choose_backup(backup, surviving, ring.as_ref(), clock, &mut warnings)?;
            new.context_folder(settings)?;
            let directory = existing.map_or_else(open, Ok)?;
            refuse_if_owned(&directory)?;
            (directory, copies)
        }
    };
    let (plan, mut restored, keys) = plan(target, copies, warnings, clock)?;
    let carry_over = |restored: &mut Recovered| {
        keys.sealing.iter().try_for_each(|key| directory.store.save_sealing_key(key))?;
        let fork = carry_over(&plan, restored, clock)?;
        raise_level(restored, settings.member_spec(), &plan.admin, clock).map(|()| fork)
    };
    let (member, fork) = match target {
        RestoreTarget::SameCluster { is_confirmed } => {
            let identity = own_identity(&directory)?;
            let authority = RecoveredAuthority::find(identity, &plan.backup.registry, &keys.stores)?;
            let has_new_ca = matches!(authority, RecoveredAuthority::Replaced);
            let member = SurvivingMember { directory: &directory, identity, address: &settings.cluster.advertise };
            let fork =
                is_confirmed.then(|| member.continue_alone(restored, (authority, &plan.admin), clock, carry_over));
            (FirstMember::Surviving { node: identity.node, has_new_ca }, fork.transpose()?)
        }
        RestoreTarget::NewCluster { accept_loss_after, .. }
            if accept_loss_after != Some(plan.backup.registry.revision) =>
        {
            return Err(InitError::Request(plan.question()));
        }
        RestoreTarget::NewCluster { quotas, new, .. } => {
            let (old, mut fork) = (&plan.backup.registry, None);
            let prepared = begin(&directory, settings, new, old.next_member, clock, |first| {
                let first = Initialize { settings: old.settings.clone(), feature_level: old.feature_level, ..first };
                let restore = Restore { first, quotas_are_spent: quotas == QuotaRestore::Exhaust };
                apply(&mut restored, clock, Actor::Bootstrap, Command::Restore(Box::new(restore)))?;
                for deletion in controller_routes::deletions(old) {
                    let deletion = rebased(deletion, &restored.state.registry);
                    apply(&mut restored, clock, Actor::Operator(plan.admin.clone()), deletion)?;
                }
                fork = Some(carry_over(&mut restored)?);
                Ok(restored.become_only_member(&directory.folders(), old.next_member, &settings.cluster.advertise)?)
            })?;
            let must_reseal = plan.survivors.iter().any(|survivor| losses::was_resealed(old, survivor));
            let (secrets_to_set, lost_changes) = (plan.secrets_to_set.clone(), plan.lost_changes.clone());
            (FirstMember::New(Box::new(Prepared { secrets_to_set, must_reseal, lost_changes, ..prepared })), fork)
        }
    };
    Ok(RestoreOutcome { member, fork, plan })
}

/// The keys in the data directories and encrypted backups of the old cluster.
struct FoundKeys {
    stores: Vec<Store>,
    /// Those that the continued secrets are sealed with.
    sealing: Vec<Arc<SealingKey>>,
}

/// Compares the copies, and changes none. Also returns the chosen one, with the ledger that it continues.
fn plan(
    target: RestoreTarget<'_>,
    (chosen, others): (ClusterCopy, Vec<ClusterCopy>),
    mut warnings: Vec<String>,
    clock: SystemClock,
) -> Result<(RestorePlan, Recovered, FoundKeys), InitError> {
    let ClusterCopy { path: file, data: mut restored, keys, .. } = chosen;
    let backup = restored.state.clone();
    let (survivors, other_keys) = survivor::relate(others, &backup, &mut warnings)?;
    let now = backup.at.wall.max(Wall(clock.utc_ms()));
    let (admin, quotas, ledger) = match target {
        // The chosen copy is the newest, so it has the counts.
        RestoreTarget::SameCluster { .. } => (same_cluster::acting_admin()?, Vec::new(), RestoredLedger::default()),
        RestoreTarget::NewCluster { quotas, new, .. } => {
            warnings.extend(survivor::warnings(&survivors, &backup));
            warnings.extend(controller_routes::warning(&backup.registry));
            let quotas = quotas::plan(quotas, (&file, &backup), &survivors, now);
            warnings.extend(quotas::warnings(&quotas, &backup, &survivors));
            let ledger = ledger::take_over(&mut restored.state, &survivors);
            warnings.extend(ledger.warnings(backup.at.wall, ledger::has_ledger(&backup) && !quotas.is_empty()));
            (new.operator.clone(), quotas, ledger)
        }
    };
    if !backup.registry.is_servable() {
        warnings.push(format!(
            "The data is at feature level {}, and continues at level {FEATURE_LEVEL_MIN}, which can reject more requests. \
             Read the upgrade notes of the releases in between, and check `quoratectl cluster health` after the start.",
            backup.registry.feature_level
        ));
    }
    let keys = FoundKeys::of([keys].into_iter().chain(other_keys), &backup.registry)?;
    let plan = RestorePlan {
        index: restored.index(),
        quotas,
        ledger,
        lost_keys: losses::lost_keys(&backup.registry, &survivors, now),
        lost_changes: losses::lost_changes(&backup.registry, &survivors, &admin, now),
        secrets_to_set: keys.closed_secrets(&backup.registry),
        admin,
        file,
        backup,
        survivors,
        warnings,
    };
    Ok((plan, restored, keys))
}

/// For `recover`: the copy that is continued, and the others.
fn choose_log(
    directory: &Directory,
    surviving: &[PathBuf],
    ring: Option<&KeyRing>,
    warnings: &mut Vec<String>,
) -> Result<(ClusterCopy, Vec<ClusterCopy>), InitError> {
    let folder = directory.path();
    let (node, keys) = (own_identity(directory)?.node, CopyKeys::Directory(directory.store.clone()));
    let data = Recovered::read(&directory.folders())?;
    let mut copies = vec![ClusterCopy { path: folder.to_owned(), data, keys, is_named: true }];
    choice::add_surviving(&mut copies, surviving, ring, warnings)?;
    let chosen = choice::longest_log(&mut copies, node, warnings).ok_or_else(|| {
        let what = "this node is no longer a member of its cluster, or never got its state";
        unusable(folder, format!("{what}: use another node's directory, or `quorate snapshot restore`"))
    })?;
    Ok((chosen, copies))
}

/// The same for `snapshot restore`.
fn choose_backup(
    backup: &Path,
    surviving: &[PathBuf],
    ring: Option<&KeyRing>,
    clock: SystemClock,
    warnings: &mut Vec<String>,
) -> Result<(ClusterCopy, Vec<ClusterCopy>), InitError> {
    let mut copies = Vec::new();
    choice::add_surviving(&mut copies, surviving, ring, warnings)?;
    let chosen = choice::backup(backup, &copies, ring, warnings)?;
    let dated = chosen.state().at.wall;
    if dated > Wall(clock.utc_ms()).plus_ms(machine::cap::REQUEST_AGE_MAX_MS) {
        return Err(InitError::Request(format!(
            "the backup is dated {}, but this machine's clock shows {}: correct the clock, or choose a backup from \
             before the cluster's date was wrong",
            time(dated.0),
            time(clock.utc_ms())
        )));
    }
    Ok((chosen, copies))
}

fn refuse_if_owned(directory: &Directory) -> Result<(), InitError> {
    let Some(NodeIdentity { node, cluster, .. }) = &directory.identity else { return Ok(()) };
    let owner = format!("belongs to node {node} of cluster {} already", hex::encode(cluster));
    Err(unusable(directory.path(), format!("{owner}: a backup is restored into an empty data directory")))
}

fn own_identity(directory: &Directory) -> Result<&NodeIdentity, InitError> {
    let remedy = "to start a new node from another node's directory or a backup, use `quorate snapshot restore`";
    let missing = || unusable(directory.path(), format!("is not the data directory of a node: {remedy}"));
    directory.identity.as_ref().ok_or_else(missing)
}

/// Completes a state that has its one member: takes over what the other copies know, and begins the history.
fn carry_over(plan: &RestorePlan, restored: &mut Recovered, clock: SystemClock) -> Result<Fork, InitError> {
    let RestorePlan { backup, survivors, admin, .. } = plan;
    for revocation in revocations::revocations(backup, survivors, admin) {
        let revocation = rebased(revocation, &restored.state.registry);
        apply(restored, clock, Actor::Operator(admin.clone()), revocation)?;
    }
    let state = &mut restored.state;
    revocations::complete(&mut state.registry, &backup.registry, survivors);
    quotas::install(&plan.quotas, state);
    if let Some(source) = survivors.iter().find(|survivor| Some(&survivor.folder) == plan.ledger.source.as_ref()) {
        state.take_skipped_records(&source.state.registry);
    }
    let others: Vec<&Registry> = survivors.iter().map(|survivor| &survivor.state.registry).collect();
    let origin = ForkOrigin { parent: &backup.registry, index: plan.index, others: &others };
    let now = state.at.wall.max(Wall(clock.utc_ms()));
    Ok(state.begin_history(origin, random()?, now))
}

/// Raises a state that this release would not serve. It has one member, so no other release has to read the entry. This
/// comes last, because what is taken over from the other copies is in the terms of the old level.
fn raise_level(restored: &mut Recovered, spec: MemberSpec, admin: &Name, clock: SystemClock) -> Result<(), InitError> {
    if restored.state.registry.is_servable() {
        return Ok(());
    }
    // A surviving member has last reported the level of its old release.
    if let Some(id) = restored.state.registry.members.keys().next().copied() {
        apply(restored, clock, Actor::Node(id), Command::UpdateMember { id, spec })?;
    }
    apply(restored, clock, Actor::Operator(admin.clone()), Command::RaiseFeatureLevel { level: FEATURE_LEVEL_MIN })
}

impl FoundKeys {
    fn of(copies: impl Iterator<Item = CopyKeys>, registry: &Registry) -> Result<Self, InitError> {
        let (mut stores, mut of_backups) = (Vec::new(), Vec::<Arc<SealingKey>>::new());
        for keys in copies {
            match keys {
                CopyKeys::Directory(store) => stores.push(store),
                CopyKeys::Backup(sealing) => of_backups.extend(sealing.into_iter().map(Arc::new)),
            }
        }
        let held: Vec<SealingKeys> = stores.iter().cloned().map(SealingKeys::open).collect::<Result<_, _>>()?;
        let wanted: BTreeSet<SealingKeyId> = registry.secrets.values().map(|secret| secret.key).collect();
        let of_backup = |id: &SealingKeyId| of_backups.iter().find(|key| key.id() == *id).cloned();
        let find = |id| held.iter().find_map(|keys| keys.get(id)).or_else(|| of_backup(id));
        let sealing = wanted.iter().filter_map(find).collect();
        Ok(Self { stores, sealing })
    }

    /// The secrets that an operator must set again. The cluster recreates or reorders its own.
    fn closed_secrets(&self, registry: &Registry) -> Vec<Name> {
        let secrets = registry.secrets.iter().filter(|(name, _)| !resources::is_internal_secret(name));
        let closed = secrets.filter(|(_, secret)| self.sealing.iter().all(|key| key.id() != secret.key));
        closed.map(|(name, _)| name.clone()).collect()
    }
}

fn apply(restored: &mut Recovered, clock: SystemClock, actor: Actor, command: Command) -> Result<(), InitError> {
    let issued = restored.state.at.wall.max(Wall(clock.utc_ms()));
    let request = RequestId { issued, random: u128::from_be_bytes(random()?) };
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
