//! Loads a node's log and state at startup, and refuses data with which the node must not run.

use crate::{
    adapt::{log::RaftLog, lost_entries::LostEntries},
    applied::AppliedState,
    codec,
    environment::Environment,
    offline,
    start::{Folders, StartError},
    state_store::{StateStore, StateStoreError},
};
use futures::{FutureExt, future::BoxFuture};
use machine::member::NodeId;
use std::sync::Arc;

/// The log and state loaded from disk.
pub(super) struct Opened {
    pub(super) log: RaftLog,
    /// The task that writes the log, if the log has no I/O thread.
    pub(super) stepping: Option<BoxFuture<'static, ()>>,
    pub(super) state_store: Arc<StateStore>,
    pub(super) applied: AppliedState,
}

/// Loads the log and the state from disk, and checks that they are consistent.
pub(super) fn open(
    folders: &Folders,
    environment: &Environment,
    expect_data: bool,
    (node, level_min): (NodeId, u32),
) -> Result<Opened, StartError> {
    let settings = storage::LogSettings { key: folders.cipher.data_key().cloned(), ..storage::LogSettings::default() };
    let (store, stepper) = match environment {
        Environment::System => (storage::Log::open(&folders.log, settings).map_err(StateStoreError::from)?, None),
        Environment::Simulated(environment) => {
            // Small segments, because otherwise a simulation would never purge one.
            let settings = storage::LogSettings { segment_bytes: 64 << 10, reserve_bytes: 0, ..settings };
            let files = Arc::clone(&environment.files);
            let (store, stepper) =
                storage::Log::open_stepped(files, &folders.log, settings).map_err(StateStoreError::from)?;
            (store, Some((stepper, Arc::clone(&environment.pause))))
        }
    };
    LostEntries::new(folders, environment).refuse_if_marked()?;
    if store.torn_bytes() > 0 {
        tracing::info!(bytes = store.torn_bytes(), "an incomplete write from the last run was truncated from the log");
    }
    let purged = store.purged().map_or(0, |(index, _)| index);
    let entries = store.clone();
    let (log, stepping) = match stepper {
        None => (RaftLog::new(store), None),
        Some((stepper, pause)) => {
            let (log, stepping) = RaftLog::stepped(store, stepper, pause);
            (log, Some(stepping.boxed()))
        }
    };
    let (state_store, applied) = StateStore::open(folders, environment)?;
    let has_state = applied.last.is_some() || state_store.newest().is_some();
    if !log.has_vote() && (has_state || expect_data) {
        return Err(StartError::Damaged(format!(
            "{}: the log is missing. This node may have lost votes and entries that it acknowledged",
            folders.log.display()
        )));
    }
    // openraft finds this gap only below the committed marker, which installing a snapshot does not advance.
    if purged > state_store.newest().map_or(0, |held| held.stored.index).max(applied.index()) {
        return Err(StartError::Damaged(format!(
            "{}: the log begins after entry {purged}, and no readable snapshot or checkpoint reaches that entry",
            folders.snapshots.display()
        )));
    }
    // Damage is left to the start itself, which names it or gets around it.
    if let Ok(Some(level)) = old_level(&entries, folders, (&state_store, &applied), node, level_min) {
        return Err(StartError::OldLevel(level));
    }
    Ok(Opened { log, stepping, state_store: Arc::new(state_store), applied })
}

/// The feature level of the node's data, if it is below `level_min`. Writes nothing.
///
/// The entry that raised the level can be after the checkpoint, and even after the committed marker, which is not synced.
/// So an older state is advanced through the whole log.
fn old_level(
    log: &storage::Log,
    folders: &Folders,
    (state_store, checkpoint): (&StateStore, &AppliedState),
    node: NodeId,
    level_min: u32,
) -> Result<Option<u32>, StartError> {
    let is_old = |applied: &AppliedState| applied.state.registry.feature_level < level_min;
    if !is_old(checkpoint) {
        return Ok(None);
    }
    let mut newest = match state_store.newest().filter(|held| held.stored.index > checkpoint.index()) {
        Some(held) => state_store.read(&held.stored)?.0,
        None => checkpoint.clone(),
    };
    offline::for_each_entry(log, folders, newest.last, codec::decode, |entry| {
        if is_old(&newest) {
            newest = offline::advance(std::mem::take(&mut newest), &entry);
        }
    })?;
    let registry = &newest.state.registry;
    // A new member replays the cluster's past. Until it reaches its own admission, it cannot know the present level.
    let is_admitted = node < registry.next_member;
    Ok((is_admitted && is_old(&newest)).then_some(registry.feature_level))
}

impl From<StateStoreError> for StartError {
    fn from(error: StateStoreError) -> Self {
        match error {
            StateStoreError::Storage(
                error @ (storage::Error::Io { .. } | storage::Error::Full { .. } | storage::Error::Locked { .. }),
            ) => Self::Disk(error.to_string()),
            error @ StateStoreError::NoThread(_) => Self::Disk(error.to_string()),
            newer @ (StateStoreError::NewerRelease { .. } | StateStoreError::Storage(storage::Error::Newer { .. })) => {
                Self::Settings(newer.to_string())
            }
            other => Self::Damaged(other.to_string()),
        }
    }
}
