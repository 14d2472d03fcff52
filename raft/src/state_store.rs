//! Persists the applied state: in the checkpoint, which is quick to write and may be lost, and in snapshot files, which
//! must not be lost. Everything here blocks, so callers must use a blocking thread.
//!
//! INVARIANT: the log is purged only up to the newest snapshot file that was verified in full after it was written. So
//! a node whose checkpoint folder is missing or damaged recovers from the file and the log. A checkpoint is written
//! with each file, so a node whose snapshot file is damaged recovers from the checkpoint. `tests/cluster/restart.rs`
//! checks both. After a snapshot is installed, its checkpoint follows in the background.
//!
//! A checkpoint that fails, or does not fit on a low disk, is left out, and an older one may then stay. At the next start,
//! openraft installs the newer snapshot over it. If that file is unreadable too, the node does not start.
//! `tests/cluster/recover.rs` checks both.
//!
//! A snapshot of a large state is expensive, so it is written only when the log has grown by at least the size of the
//! last snapshot (see `maintenance`). Checkpoints are written often, and only their changes are written.

mod loading;

use crate::{
    applied::AppliedState,
    cipher::DirectoryCipher,
    codec::{
        self,
        form::{LogIdForm, LogPositionForm},
    },
    disk::Disk,
    environment::{Blocking, Environment},
    start::Folders,
    types::lock,
};
use loading::{RecordDecoder, build_state};
use machine::{FEATURE_LEVEL_MAX, Record, RecordKey, State};
use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Instant,
};
use storage::{
    Checkpoint,
    checkpoint::RecordChanges,
    fs::File,
    snapshot::{Incoming, Reader, Snapshots, Stored},
};

/// Maximum encoded changes in memory. At the end of a month, those of a million customers take more than a gigabyte.
const CHANGES_BYTES_MAX: usize = if cfg!(test) { 256 } else { 8 << 20 };

/// What a record takes in a snapshot file beside its key and value, rounded up.
const RECORD_OVERHEAD_BYTES: u64 = 9;

/// Errors of the state store.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateStoreError {
    /// A disk operation failed, or a file is damaged.
    #[error(transparent)]
    Storage(#[from] storage::Error),
    /// A record cannot be encoded or decoded.
    #[error(transparent)]
    Codec(#[from] codec::CodecError),
    /// The records do not form a valid state.
    #[error(transparent)]
    Records(#[from] machine::record::InvalidRecords),
    /// A newer release has raised the cluster's feature level. This release would apply the log differently from the
    /// other nodes.
    #[error(
        "the cluster uses feature level {level}, but this release supports at most {FEATURE_LEVEL_MAX}: run the \
         previously installed release, or a newer one"
    )]
    NewerRelease {
        /// The cluster's feature level.
        level: u32,
    },
    /// The snapshot is not the one that was announced.
    #[error("the snapshot is not the one that was announced")]
    Mismatch,
    /// A snapshot does not fit on the low disk.
    #[error("the disk has no room for a snapshot of {bytes} bytes: free up space")]
    NoRoom {
        /// The snapshot's size.
        bytes: u64,
    },
    /// The system has no room for another thread.
    #[error("a thread cannot be started: {0}")]
    NoThread(std::io::Error),
}

impl From<StateStoreError> for std::io::Error {
    fn from(error: StateStoreError) -> Self {
        match error {
            StateStoreError::Storage(error) => crate::adapt::log::disk(error),
            other => Self::new(std::io::ErrorKind::InvalidData, other),
        }
    }
}

/// A snapshot file and the log position of its state.
#[derive(Clone, Debug)]
pub(crate) struct CurrentSnapshot {
    pub(crate) stored: Stored,
    pub(crate) place: LogPositionForm,
}

/// A snapshot to install: a local file, or received bytes that are not verified yet.
#[derive(Debug)]
pub(crate) enum IncomingSnapshot {
    Held(CurrentSnapshot),
    Incoming(Incoming),
}

/// The checkpoint and the snapshot files of one node.
pub(crate) struct StateStore {
    pub(crate) cipher: DirectoryCipher,
    snapshots: Snapshots,
    newest: Mutex<Option<CurrentSnapshot>>,
    /// Held while a snapshot file is written or installed. Both remove older files, which the other may still have to
    /// read. Taken before `checkpoint`.
    writing: Mutex<()>,
    /// Whether the newest snapshot was just written for openraft, which is about to ask for it.
    ordered: AtomicBool,
    /// The index of the last snapshot that was installed; 0 before the first.
    installed: AtomicU64,
    /// `None` once the checkpoint is closed, and in a simulation.
    checkpoint: Mutex<Option<CheckpointSlot>>,
    blocking: Blocking,
}

/// The checkpoint, and the state it holds, against which the next one is diffed. `last` is `None` if the next one must
/// be written in full.
struct CheckpointSlot {
    store: Checkpoint,
    last: Option<(State, Option<LogIdForm>)>,
}

impl StateStore {
    /// Opens the folders and loads the checkpoint. Without a checkpoint the state is empty. If the newest snapshot is
    /// ahead of the state, openraft installs it before it continues with the log.
    pub(crate) fn open(folders: &Folders, environment: &Environment) -> Result<(Self, AppliedState), StateStoreError> {
        let snapshots = match environment {
            Environment::System => Snapshots::open(&folders.snapshots)?,
            Environment::Simulated(environment) => {
                Snapshots::open_on(Arc::clone(&environment.files), &folders.snapshots)?
            }
        };
        let snapshots = snapshots.with_key(folders.cipher.data_key());
        let newest = newest(&snapshots)?;
        let (writing, ordered, installed) = (Mutex::new(()), AtomicBool::new(false), AtomicU64::new(0));
        let (newest, blocking, cipher) = (Mutex::new(newest), environment.blocking(), folders.cipher.clone());
        if let Environment::Simulated(_) = environment {
            let checkpoint = Mutex::new(None);
            return Ok((
                Self { cipher, snapshots, newest, writing, ordered, installed, checkpoint, blocking },
                AppliedState::default(),
            ));
        }
        let began = Instant::now();
        let mut store = Checkpoint::open_with(&folders.checkpoint, folders.cipher.data_key())?;
        tracing::info!(opening_ms = loading::ms(began.elapsed()), "the checkpoint is open");
        let (applied, last) = match load(&mut store, &codec::decode) {
            Ok(Some(applied)) => {
                let last = (applied.state.clone(), applied.last);
                (applied, Some(last))
            }
            Ok(None) => {
                if let Some(why) = store.discarded() {
                    tracing::warn!(why, "the checkpoint was discarded: the state is rebuilt from snapshot and log");
                }
                (AppliedState::default(), None)
            }
            Err(error @ StateStoreError::NewerRelease { .. }) => return Err(error),
            Err(error) => {
                tracing::warn!(%error, "the checkpoint is unusable: the state is rebuilt from snapshot and log");
                (AppliedState::default(), None)
            }
        };
        let checkpoint = Mutex::new(Some(CheckpointSlot { store, last }));
        Ok((Self { cipher, snapshots, newest, writing, ordered, installed, checkpoint, blocking }, applied))
    }

    /// Where blocking work runs.
    pub(crate) fn blocking(&self) -> Blocking {
        self.blocking
    }

    /// Opens a snapshot file for reading its bytes, decrypted.
    pub(crate) fn file(&self, held: &CurrentSnapshot) -> Result<Box<dyn File>, StateStoreError> {
        Ok(self.snapshots.file(&held.stored)?)
    }

    /// The newest snapshot file.
    pub(crate) fn newest(&self) -> Option<CurrentSnapshot> {
        lock(&self.newest).clone()
    }

    /// The index of the last snapshot that was installed; 0 before the first.
    pub(crate) fn installed(&self) -> u64 {
        self.installed.load(Ordering::Acquire)
    }

    /// Writes the changes since the last checkpoint. Returns the number of records written.
    pub(crate) fn checkpoint(&self, applied: &AppliedState) -> Result<usize, StateStoreError> {
        let mut slot = lock(&self.checkpoint);
        let Some(slot) = slot.as_mut() else { return Ok(0) };
        let index = |last: Option<LogIdForm>| last.map(|last| last.index);
        // The caller may have taken its state before a snapshot replaced it.
        let is_replaced = applied.index() < self.installed();
        if is_replaced || slot.last.as_ref().is_some_and(|(_, last)| index(*last) >= index(applied.last)) {
            return Ok(0);
        }
        let marker = codec::encode(&applied.place())?;
        // `take` clears `last`: after an error there is nothing on disk to build on, so the next checkpoint is written
        // in full.
        let written = on_own_thread(|| match slot.last.take() {
            Some((before, _)) => commit(&mut slot.store, &applied.state, before, marker),
            None => replace(&mut slot.store, applied, marker),
        })?;
        slot.last = Some((applied.state.clone(), applied.last));
        Ok(written)
    }

    /// Writes a snapshot file of this state, verifies it by reading it back, and removes older ones.
    pub(crate) fn snapshot(&self, applied: &AppliedState) -> Result<CurrentSnapshot, StateStoreError> {
        self.write_snapshot(applied, true)
    }

    fn write_snapshot(
        &self,
        applied: &AppliedState,
        with_checkpoint: bool,
    ) -> Result<CurrentSnapshot, StateStoreError> {
        let _writing = lock(&self.writing);
        if let Some(held) = self.newest().filter(|held| held.place.last == applied.last && applied.last.is_some())
            && self.snapshots.read(&held.stored).and_then(Reader::verify).is_ok()
        {
            return Ok(held);
        }
        if with_checkpoint {
            warn_if_failed(self.checkpoint(applied));
        }
        let place = applied.place();
        let mut writer = self.snapshots.write(applied.index(), codec::encode(&place)?)?;
        for (key, record) in applied.state.records() {
            writer.put(&codec::encode_plain(&key)?, &value(&record)?)?;
        }
        let held = CurrentSnapshot { stored: writer.finish()?, place };
        self.snapshots.read(&held.stored)?.verify()?;
        self.keep(&held);
        Ok(held)
    }

    /// Writes a snapshot file before openraft asks for it. A failure inside openraft's request would stop the node, and
    /// a full disk must not do that.
    ///
    /// On a low disk, the file is written only if it fits, and its checkpoint only if a complete one would fit too.
    pub(crate) fn order(&self, applied: &AppliedState, disk: &Disk) -> Result<CurrentSnapshot, StateStoreError> {
        let bytes = if disk.check() { snapshot_bytes(&applied.state)? } else { 0 };
        if !disk.fits(bytes) {
            return Err(StateStoreError::NoRoom { bytes });
        }
        let held = self.write_snapshot(applied, disk.fits(bytes.saturating_mul(2)))?;
        self.ordered.store(true, Ordering::Release);
        Ok(held)
    }

    /// The snapshot that `order` wrote, or else a newly written one.
    pub(crate) fn deliver(&self, applied: &AppliedState) -> Result<CurrentSnapshot, StateStoreError> {
        match self.newest().filter(|_| self.ordered.swap(false, Ordering::AcqRel)) {
            Some(held) => Ok(held),
            None => self.snapshot(applied),
        }
    }

    /// Closes the checkpoint, so that its folder can be opened again.
    pub(crate) fn close(&self) {
        *lock(&self.checkpoint) = None;
    }

    /// Creates a temporary file for a snapshot received from another node.
    pub(crate) fn receive(&self) -> Result<Incoming, StateStoreError> {
        Ok(self.snapshots.receive()?)
    }

    /// Installs a snapshot: verifies it, makes it this node's newest, and deletes the checkpoint. Writing the new
    /// one takes longer than all of that, so it is left to `maintenance`. A start before then reads the snapshot.
    pub(crate) fn install(
        &self,
        offered: IncomingSnapshot,
        last: Option<LogIdForm>,
    ) -> Result<AppliedState, StateStoreError> {
        let _writing = lock(&self.writing);
        let stored = match offered {
            IncomingSnapshot::Held(held) => held.stored,
            IncomingSnapshot::Incoming(incoming) => incoming.finish()?,
        };
        let (applied, place) = self.read(&stored)?;
        if place.last != last {
            return Err(StateStoreError::Mismatch);
        }
        self.keep(&CurrentSnapshot { stored, place });
        self.installed.store(applied.index(), Ordering::Release);
        warn_if_failed(self.delete_checkpoint());
        Ok(applied)
    }

    /// Verifies a whole snapshot file and returns whether it is intact. A damaged file is replaced by a snapshot of
    /// `applied`.
    pub(crate) fn renew_if_damaged(
        &self,
        held: &CurrentSnapshot,
        applied: &AppliedState,
    ) -> Result<bool, StateStoreError> {
        let Err(error) = self.snapshots.read(&held.stored).and_then(Reader::verify) else { return Ok(true) };
        tracing::error!(%error, "a snapshot file is damaged and will be replaced: check this disk");
        self.snapshot(applied)?;
        Ok(false)
    }

    /// The next checkpoint is then written in full.
    fn delete_checkpoint(&self) -> Result<(), StateStoreError> {
        let mut slot = lock(&self.checkpoint);
        let Some(slot) = slot.as_mut() else { return Ok(()) };
        slot.last = None;
        Ok(slot.store.clear()?)
    }

    fn keep(&self, held: &CurrentSnapshot) {
        {
            let mut newest = lock(&self.newest);
            if newest.as_ref().is_some_and(|newest| newest.stored.index > held.stored.index) {
                return;
            }
            *newest = Some(held.clone());
        }
        if let Err(error) = self.snapshots.remove_older_than(held.stored.index) {
            tracing::warn!(%error, "old snapshots could not be removed");
        }
    }

    /// Reads the state in a snapshot file, and its position.
    pub(crate) fn read(&self, stored: &Stored) -> Result<(AppliedState, LogPositionForm), StateStoreError> {
        let reader = self.snapshots.read(stored)?;
        let place: LogPositionForm = codec::decode(reader.head())?;
        Ok((AppliedState::new(state_of(reader, &codec::decode)?, place.last, place.membership.clone()), place))
    }
}

/// Runs `work` on a thread that ends with it. mimalloc reserves the memory that a thread has freed for that thread. On
/// the blocking pool, each of its threads would therefore keep as much as the largest checkpoint needed.
fn on_own_thread<T: Send>(work: impl FnOnce() -> Result<T, StateStoreError> + Send) -> Result<T, StateStoreError> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name("checkpoint".to_owned());
        let working = thread.spawn_scoped(scope, work).map_err(StateStoreError::NoThread)?;
        working.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Writes the changes since `earlier`, and returns their number.
fn commit(
    store: &mut Checkpoint,
    state: &State,
    earlier: State,
    marker: bytes::Bytes,
) -> Result<usize, StateStoreError> {
    let (mut changes, mut count, mut result) = (RecordChanges::default(), 0, Ok(()));
    let mut add = |key: RecordKey, record: Option<Record>| -> Result<(), StateStoreError> {
        changes.push(&codec::encode_plain(&key)?, record.as_ref().map(codec::encode).transpose()?.as_deref());
        if changes.bytes() >= CHANGES_BYTES_MAX {
            store.commit_part(std::mem::take(&mut changes))?;
        }
        Ok(())
    };
    state.for_each_change(&earlier, &mut |key, record| {
        if result.is_ok() {
            (count, result) = (count + 1, add(key, record));
        }
    });
    result?;
    // The older state holds its own copy of every node that has changed. Writing can take seconds.
    drop(earlier);
    store.commit(changes, marker)?;
    Ok(count)
}

/// Logs a failed checkpoint. The snapshot file holds the same state, and the next checkpoint is written in full.
fn warn_if_failed<T>(written: Result<T, StateStoreError>) {
    if let Err(error) = written {
        tracing::warn!(%error, "no checkpoint could be written");
    }
}

/// The state in the checkpoint or in the newest snapshot file, whichever is later. Writes no state.
pub(crate) fn newest_stored(folders: &Folders, layout: RecordDecoder<'_>) -> Result<AppliedState, StateStoreError> {
    let key = folders.cipher.data_key();
    let applied = load(&mut Checkpoint::open_with(&folders.checkpoint, key)?, layout)?.unwrap_or_default();
    let snapshots = Snapshots::open(&folders.snapshots)?.with_key(key);
    let Some(held) = newest(&snapshots)?.filter(|held| held.stored.index > applied.index()) else { return Ok(applied) };
    let state = state_of(snapshots.read(&held.stored)?, layout)?;
    Ok(AppliedState::new(state, held.place.last, held.place.membership))
}

/// The state in a backup of any release. A record that differs in the first layout is too short to decode as today's.
pub(crate) fn state_of_backup(reader: Reader) -> Result<State, StateStoreError> {
    state_of(reader, &|bytes| codec::decode(bytes).or_else(|error| codec::first_layout::record(bytes).or(Err(error))))
}

/// The state in a snapshot file, read to the end.
fn state_of(reader: Reader, layout: RecordDecoder<'_>) -> Result<State, StateStoreError> {
    build_state("snapshot", reader, layout)
}

/// The newest snapshot file with a readable header. Its records are verified when they are needed.
fn newest(snapshots: &Snapshots) -> Result<Option<CurrentSnapshot>, StateStoreError> {
    for stored in snapshots.list()?.into_iter().rev() {
        let head = snapshots.read(&stored).map_err(StateStoreError::from);
        match head.and_then(|reader| Ok(codec::decode::<LogPositionForm>(reader.head())?)) {
            Ok(place) => return Ok(Some(CurrentSnapshot { stored, place })),
            Err(error) => {
                tracing::warn!(%error, file = %stored.path.display(), "an unreadable snapshot file is skipped")
            }
        }
    }
    Ok(None)
}

fn load(store: &mut Checkpoint, layout: RecordDecoder<'_>) -> Result<Option<AppliedState>, StateStoreError> {
    let loaded = store.load(|loading| {
        let place: LogPositionForm = codec::decode(&loading.marker)?;
        let state = build_state("checkpoint", loading.records.by_ref().map(Ok), layout)?;
        Ok(AppliedState::new(state, place.last, place.membership))
    })?;
    loaded.transpose()
}

fn replace(store: &mut Checkpoint, applied: &AppliedState, marker: bytes::Bytes) -> Result<usize, StateStoreError> {
    let mut failed = None;
    let mut written = 0;
    let records = applied.state.records().map_while(|(key, record)| {
        let encoded =
            codec::encode_plain(&key).map_err(StateStoreError::from).and_then(|key| Ok((key, value(&record)?)));
        written += 1;
        encoded.map_err(|error| failed = Some(error)).ok()
    });
    let replaced = store.replace(records, marker);
    if let Some(error) = failed {
        return Err(error);
    }
    replaced?;
    Ok(written)
}

/// The size of a snapshot file of this state, rounded up. Reads the whole state.
fn snapshot_bytes(state: &State) -> Result<u64, StateStoreError> {
    state.records().try_fold(0, |sum, (key, record)| {
        Ok(sum + (codec::encode_plain(&key)?.len() + value(&record)?.len()) as u64 + RECORD_OVERHEAD_BYTES)
    })
}

fn value(record: &Record) -> Result<Vec<u8>, StateStoreError> {
    Ok(codec::encode(record)?.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::form::StoredMembershipForm;
    use std::{fs, path::Path, thread};

    fn folders_in(folder: &Path) -> Folders {
        let [log, checkpoint, snapshots] = ["log", "checkpoint", "snapshots"].map(|name| folder.join(name));
        Folders { log, checkpoint, snapshots, cipher: DirectoryCipher::PLAIN }
    }

    fn applied_at(index: u64) -> AppliedState {
        let last = Some(LogIdForm { term: 1, node: 1, index });
        AppliedState::new(State::default(), last, StoredMembershipForm::default())
    }

    #[test]
    fn a_state_with_a_newer_feature_level_is_rejected() {
        let folder = tempfile::tempdir().unwrap();
        let folders = folders_in(folder.path());
        let mut state = State::default();
        state.registry.feature_level = FEATURE_LEVEL_MAX + 1;
        let last = Some(LogIdForm { term: 1, node: 1, index: 1 });
        let (store, _) = StateStore::open(&folders, &Environment::System).unwrap();
        store.checkpoint(&AppliedState::new(state, last, StoredMembershipForm::default())).unwrap();
        store.close();
        let refused = StateStore::open(&folders, &Environment::System).map(drop).unwrap_err().to_string();
        assert!(refused.contains(&format!("feature level {}", FEATURE_LEVEL_MAX + 1)), "{refused}");
    }

    #[test]
    fn a_checkpoint_whose_changes_are_written_in_parts_holds_them_all() {
        let folder = tempfile::tempdir().unwrap();
        let folders = folders_in(folder.path());
        let (store, _) = StateStore::open(&folders, &Environment::System).unwrap();
        store.checkpoint(&applied_at(5)).unwrap();
        let mut state = State::default();
        for node in 1..=CHANGES_BYTES_MAX as u64 {
            state.buckets.sessions.insert(node, machine::allowance::AcquireSession { incarnation: 1, request: 1 });
        }
        let later = AppliedState::new(state, applied_at(6).last, StoredMembershipForm::default());
        assert_eq!(store.checkpoint(&later).unwrap(), CHANGES_BYTES_MAX);
        store.close();
        let stored = Checkpoint::open(&folders.checkpoint).unwrap().load(|it| it.records.by_ref().count()).unwrap();
        assert_eq!(stored, Some(later.state.records().count()));
    }

    #[test]
    fn a_snapshot_is_written_and_installed_although_the_checkpoint_fails() {
        let folder = tempfile::tempdir().unwrap();
        let folders = folders_in(folder.path());
        // A file in place of the folder makes every checkpoint fail.
        fs::write(&folders.checkpoint, b"").unwrap();
        let (store, _) = StateStore::open(&folders, &Environment::System).unwrap();
        let applied = applied_at(5);
        assert!(store.checkpoint(&applied).is_err());

        let held = store.snapshot(&applied).unwrap();
        assert_eq!(store.install(IncomingSnapshot::Held(held), applied.last).unwrap().last, applied.last);

        // The next checkpoint is written in full, although the state has not changed.
        fs::remove_file(&folders.checkpoint).unwrap();
        store.checkpoint(&applied).unwrap();
        store.close();
        assert_eq!(StateStore::open(&folders, &Environment::System).unwrap().1.last, applied.last);
    }

    #[test]
    fn a_node_killed_between_an_install_and_its_checkpoint_starts_from_the_snapshot() {
        let [leader, follower] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let open = |folder: &Path| StateStore::open(&folders_in(folder), &Environment::System).unwrap();
        let mut sent = applied_at(9);
        sent.state.at.wall.0 = 77;
        let file = open(leader.path()).0.snapshot(&sent).unwrap().stored.path;
        let (store, _) = open(follower.path());
        store.snapshot(&applied_at(5)).unwrap();
        let mut incoming = store.receive().unwrap();
        incoming.append(&fs::read(file).unwrap()).unwrap();
        store.install(IncomingSnapshot::Incoming(incoming), sent.last).unwrap();
        assert_eq!(store.checkpoint(&applied_at(6)).unwrap(), 0, "that state was replaced");
        // As after a kill, no destructor runs.
        let _killed = std::mem::ManuallyDrop::new(store);

        let (store, found) = open(follower.path());
        assert_eq!(found.last, None);
        let installed = store.install(IncomingSnapshot::Held(store.newest().unwrap()), sent.last).unwrap();
        store.checkpoint(&installed).unwrap();
        store.close();
        let (_, found) = open(follower.path());
        assert_eq!((found.last, found.state), (sent.last, sent.state));
    }

    #[test]
    fn no_snapshot_is_written_while_one_is_installed() {
        let folder = tempfile::tempdir().unwrap();
        let (store, _) = StateStore::open(&folders_in(folder.path()), &Environment::System).unwrap();
        let applied = applied_at(5);
        let (held, last) = (store.snapshot(&applied).unwrap(), applied.last);
        *lock(&store.newest) = None;
        let is_locked = thread::scope(|scope| {
            // Stops `install` at its last step, after it has made the snapshot the newest.
            let _checkpoint = lock(&store.checkpoint);
            let installing = scope.spawn(|| store.install(IncomingSnapshot::Held(held), last).map(drop).unwrap());
            while store.newest().is_none() && !installing.is_finished() {
                thread::yield_now();
            }
            store.writing.try_lock().is_err()
        });
        assert!(is_locked);
    }
}
