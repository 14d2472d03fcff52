//! Disaster recovery on a stopped node: reads everything that the node knows, and rewrites it as the data of a
//! single-member cluster. The caller decides what the cluster keeps or forgets. Everything here blocks.
//!
//! Any entry in this node's log may have been acknowledged, and no other node is left to show otherwise. So all entries
//! are applied, including those that this node does not know to be committed.

use crate::{
    adapt::lost_entries::LostEntries,
    applied::AppliedState,
    backup::OpenBackup,
    codec::{
        self,
        form::{EntryForm, LogIdForm, LogPositionForm, MembershipForm, PayloadForm, StoredMembershipForm, VoteForm},
    },
    environment::Environment,
    inspect::InspectError,
    start::{Folders, StartError},
    state_store::{IncomingSnapshot, StateStore, StateStoreError, state_of_backup},
};
use bytes::Bytes;
use machine::{Actor, At, Command, Outcome, Proposal, RequestId, State, member::NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::mpsc::sync_channel,
};
use storage::encryption::KeyRing;
use zeroize::Zeroizing;

/// Bytes of log entries that are read at a time.
const READ_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A replicated state and its position in the Raft log.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The state after the last entry.
    pub state: State,
    /// The members that were voters.
    pub voters: BTreeSet<NodeId>,
    last: Option<LogIdForm>,
}

impl Recovered {
    /// Reads everything that a stopped node knows: its newest state on disk, plus all later entries in its log.
    ///
    /// # Errors
    /// The data is damaged, or a disk operation fails. The message names the file.
    pub fn read(folders: &Folders) -> Result<Self, StartError> {
        let log = open_log(folders)?;
        let (state_store, mut applied) = StateStore::open(folders, &Environment::System)?;
        if let Some(held) = state_store.newest().filter(|held| index(held.place.last) > applied.index()) {
            let last = held.place.last;
            applied = state_store.install(IncomingSnapshot::Held(held), last)?;
        }
        for_each_entry(&log, folders, applied.last, codec::decode, |entry| {
            applied = advance(std::mem::take(&mut applied), &entry);
        })?;
        Ok(Self::of(applied))
    }

    /// Reads the whole state from a backup. Also returns the private part of an encrypted one, which
    /// [`Handle::snapshot`](crate::Handle::snapshot) was given.
    ///
    /// # Errors
    /// [`InspectError`] if no node would accept the file.
    pub fn from_snapshot(file: &Path, keys: Option<&KeyRing>) -> Result<(Self, Zeroizing<Vec<u8>>), InspectError> {
        let content = |error: StateStoreError| InspectError::of(file, error);
        let OpenBackup { reader, private, .. } = OpenBackup::open(file, keys)?;
        let place: LogPositionForm = codec::decode(reader.head()).map_err(|error| content(error.into()))?;
        let state = state_of_backup(reader).map_err(content)?;
        Ok((Self::new(state, place.last, &place.membership.membership), private))
    }

    pub(crate) fn of(applied: AppliedState) -> Self {
        Self::new(applied.state, applied.last, &applied.membership.membership)
    }

    fn new(state: State, last: Option<LogIdForm>, membership: &MembershipForm) -> Self {
        Self { state, voters: membership.voters.iter().flatten().copied().collect(), last }
    }

    /// The index of the last log entry in the state.
    #[must_use]
    pub fn index(&self) -> u64 {
        index(self.last)
    }

    /// The term of that entry. Of two logs of one history, the one with the higher term is the longer one.
    #[must_use]
    pub fn term(&self) -> u64 {
        self.last.map_or(0, |last| last.term)
    }

    /// Applies a command as the next entry, as if it had been committed. The cluster's time never goes back as a
    /// result.
    pub fn apply(&mut self, request: RequestId, actor: Actor, command: Command) -> Outcome {
        let at = At { wall: request.issued, ..self.state.at };
        self.last = Some(self.next());
        self.state.apply(self.index(), at, &Proposal { request, actor, command }).outcome
    }

    /// The id of the next entry. It keeps the last entry's term: the next election starts a higher one.
    fn next(&self) -> LogIdForm {
        let last = self.last.unwrap_or(LogIdForm { term: 1, node: 0, index: 0 });
        LogIdForm { index: last.index.saturating_add(1), ..last }
    }

    /// Writes the state as that of a cluster whose only member is this node, at an index after everything that these
    /// folders held. That may be a longer log of an earlier term, or what an interrupted attempt has left.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn become_only_member(self, folders: &Folders, node: NodeId, address: &str) -> Result<(), StartError> {
        let log = open_log(folders)?;
        let (state_store, stored) = StateStore::open(folders, &Environment::System)?;
        let snapshot = state_store.newest().map(|held| index(held.place.last));
        let held = [log.last_index(), log.purged().map(|(index, _)| index), snapshot, stored.last.map(|it| it.index)];
        drop(stored);
        let next = self.next();
        let after_all = held.into_iter().flatten().map(|index| index.saturating_add(1)).fold(next.index, u64::max);
        let last = LogIdForm { index: after_all, ..next };
        let vote = log.vote().and_then(|bytes| codec::decode::<VoteForm>(&bytes).ok());
        if vote.is_none_or(|vote| vote.term < last.term) {
            // Without a vote, the node would consider its log lost. After a lower one, its next term would be too low.
            let vote =
                codec::encode(&VoteForm { term: last.term, node, committed: false }).map_err(StateStoreError::from)?;
            durable(|done| log.save_vote(vote, done))?;
        }
        let membership = MembershipForm {
            voters: vec![BTreeSet::from([node])],
            addresses: BTreeMap::from([(node, address.to_owned())]),
        };
        let membership = StoredMembershipForm { set_by: Some(last), membership };
        state_store.snapshot(&AppliedState::new(self.state, Some(last), membership))?;
        // Purge only after the snapshot is written. A log that ends before the state continues after it, but a state
        // that ends before the log begins counts as damage.
        let marker: Bytes = codec::encode(&last).map_err(StateStoreError::from)?;
        durable(|done| log.purge_to(last.index, marker, done))?;
        LostEntries::new(folders, &Environment::System).unmark()
    }
}

/// Opens the log without reserving space.
pub(crate) fn open_log(folders: &Folders) -> Result<storage::Log, StateStoreError> {
    let key = folders.cipher.data_key().cloned();
    let settings = storage::LogSettings { reserve_bytes: 0, key, ..storage::LogSettings::default() };
    Ok(storage::Log::open(&folders.log, settings)?)
}

/// Visits the log entries after `last`, in order. Fails if some of them were purged.
pub(crate) fn for_each_entry(
    log: &storage::Log,
    folders: &Folders,
    last: Option<LogIdForm>,
    decode: fn(&[u8]) -> Result<EntryForm, codec::CodecError>,
    mut visit: impl FnMut(EntryForm),
) -> Result<(), StartError> {
    let after = |index: Option<u64>| index.map_or(0, |index| index.saturating_add(1));
    let mut next = after(last.map(|last| last.index));
    let end = after(log.last_index().or_else(|| log.purged().map(|(index, _)| index)));
    while next < end {
        let records = log.read(next..end, READ_BYTES_MAX).map_err(StateStoreError::from)?;
        if records.first().is_none_or(|record| record.index != next) {
            let folder = folders.log.display();
            return Err(StartError::Damaged(format!(
                "{folder}: entry {next} is missing after the newest stored state"
            )));
        }
        for record in records {
            visit(decode(&record.bytes).map_err(StateStoreError::from)?);
            next = record.index.saturating_add(1);
        }
    }
    Ok(())
}

/// The state after one more entry.
pub(crate) fn advance(applied: AppliedState, entry: &EntryForm) -> AppliedState {
    let AppliedState { mut state, mut membership, .. } = applied;
    match &entry.payload {
        PayloadForm::Blank => {}
        PayloadForm::Proposals(proposals) => drop(state.apply_entry(entry.id.index, proposals)),
        PayloadForm::Membership(changed) => {
            membership = StoredMembershipForm { set_by: Some(entry.id), membership: changed.clone() };
        }
    }
    AppliedState::new(state, Some(entry.id), membership)
}

fn index(last: Option<LogIdForm>) -> u64 {
    last.map_or(0, |last| last.index)
}

/// Waits for one write to the log.
pub(crate) fn durable(
    write: impl FnOnce(Box<dyn FnOnce(Result<(), storage::Error>) + Send>),
) -> Result<(), StartError> {
    let (done, written) = sync_channel(1);
    write(Box::new(move |result| drop(done.send(result))));
    let written = written.recv().unwrap_or(Ok(()));
    Ok(written.map_err(StateStoreError::from)?)
}
