//! The data of a node that is stopped: reads everything that it knows, and makes it the data of a cluster's only member. For
//! disaster recovery; what a cluster forgets or keeps on that occasion is decided by the caller. Everything here blocks.
//!
//! An entry that this node holds may have been acknowledged, and no other node is left to show that it was not. So all
//! entries of the log count, also those that this node does not know to be committed.

use crate::{
    applied::AppliedState,
    codec::{
        self,
        form::{EntryForm, LogIdForm, MembershipForm, PayloadForm, PlaceForm, StoredMembershipForm, VoteForm},
    },
    environment::Environment,
    inspect::InspectError,
    start::{Folders, StartError},
    state_store::{IncomingSnapshot, StateStore, StateStoreError, state_of},
};
use bytes::Bytes;
use machine::{Actor, At, Command, Outcome, Proposal, RequestId, State, member::NodeId};
use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    sync::mpsc::sync_channel,
};
use storage::snapshot::Reader;

/// Bytes of log entries that are read at a time.
const READ_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A replicated state, and the place in Raft's log that it had.
#[derive(Clone, Debug)]
pub struct Recovered {
    /// The state after the last entry.
    pub state: State,
    /// The members that had a vote.
    pub voters: BTreeSet<NodeId>,
    last: Option<LogIdForm>,
}

impl Recovered {
    /// Everything that a stopped node knows: its newest state on disk, and what its log holds beyond that.
    ///
    /// # Errors
    /// The data are damaged, or the disk refuses; the text names the file.
    pub fn read(folders: &Folders) -> Result<Self, StartError> {
        let log = storage::Log::open(&folders.log, settings()).map_err(StateStoreError::from)?;
        let (state_store, mut applied) = StateStore::open(folders, &Environment::System)?;
        if let Some(held) = state_store.newest().filter(|held| index(held.place.last) > applied.index()) {
            let last = held.place.last;
            applied = state_store.install(IncomingSnapshot::Held(held), last)?;
        }
        let AppliedState { mut state, mut last, mut membership, .. } = applied;
        let end = log.last_index().map_or(0, |last| last.saturating_add(1));
        loop {
            let next = index(last).saturating_add(1);
            if next >= end {
                break;
            }
            let records = log.read(next..end, READ_BYTES_MAX).map_err(StateStoreError::from)?;
            if records.first().is_none_or(|record| record.index != next) {
                let folder = folders.log.display();
                return Err(StartError::Damaged(format!("{folder}: entry {next} is missing behind the newest state")));
            }
            for record in records {
                let entry: EntryForm = codec::decode(&record.bytes).map_err(StateStoreError::from)?;
                match &entry.payload {
                    PayloadForm::Blank => {}
                    PayloadForm::Proposals(proposals) => drop(state.apply_entry(record.index, proposals)),
                    PayloadForm::Membership(changed) => {
                        membership = StoredMembershipForm { set_by: Some(entry.id), membership: changed.clone() };
                    }
                }
                last = Some(entry.id);
            }
        }
        Ok(Self::new(state, last, &membership.membership))
    }

    /// What a snapshot file holds, read whole.
    ///
    /// # Errors
    /// [`InspectError`]: no node would take it in.
    pub fn from_snapshot(file: &Path) -> Result<Self, InspectError> {
        let content = |error: StateStoreError| InspectError::of(file, error);
        let reader = Reader::open(file)?;
        let place: PlaceForm = codec::decode(reader.head()).map_err(|error| content(error.into()))?;
        let state = state_of(reader).map_err(content)?;
        Ok(Self::new(state, place.last, &place.membership.membership))
    }

    fn new(state: State, last: Option<LogIdForm>, membership: &MembershipForm) -> Self {
        Self { state, voters: membership.voters.iter().flatten().copied().collect(), last }
    }

    /// The number of the last log entry in it.
    #[must_use]
    pub fn index(&self) -> u64 {
        index(self.last)
    }

    /// Applies a command behind the last entry, as if it had been committed. The cluster's time does not go back by it.
    pub fn apply(&mut self, request: RequestId, actor: Actor, command: Command) -> Outcome {
        let at = At { wall: request.issued, ..self.state.at };
        self.last = Some(self.next());
        self.state.apply(self.index(), at, &Proposal { request, actor, command }).outcome
    }

    /// The entry behind the last one. It has the term of that: the next election begins a higher one.
    fn next(&self) -> LogIdForm {
        let last = self.last.unwrap_or(LogIdForm { term: 1, node: 0, index: 0 });
        LogIdForm { index: last.index.saturating_add(1), ..last }
    }

    /// Writes the state as that of a cluster whose only member is this node, behind everything that these folders held. Done
    /// again after an interruption it leads to the same end.
    ///
    /// # Errors
    /// The disk refuses.
    pub fn become_only_member(self, folders: &Folders, node: NodeId, address: &str) -> Result<(), StartError> {
        let log = storage::Log::open(&folders.log, settings()).map_err(StateStoreError::from)?;
        let last = self.next();
        if log.vote().is_none() {
            // The vote of a node that never took part; without one the node would take its log for lost.
            let vote =
                codec::encode(&VoteForm { term: last.term, node, committed: false }).map_err(StateStoreError::from)?;
            durable(|done| log.save_vote(vote, done))?;
        }
        let membership = MembershipForm {
            voters: vec![BTreeSet::from([node])],
            addresses: BTreeMap::from([(node, address.to_owned())]),
        };
        let membership = StoredMembershipForm { set_by: Some(last), membership };
        let (state_store, _) = StateStore::open(folders, &Environment::System)?;
        state_store.snapshot(&AppliedState::new(self.state, Some(last), membership))?;
        // The state first: a log that ends before its state goes on behind it, and a state that ends before its log is damaged.
        let marker: Bytes = codec::encode(&last).map_err(StateStoreError::from)?;
        durable(|done| log.purge_to(last.index, marker, done))
    }
}

fn settings() -> storage::LogSettings {
    storage::LogSettings { reserve_bytes: 0, ..storage::LogSettings::default() }
}

fn index(last: Option<LogIdForm>) -> u64 {
    last.map_or(0, |last| last.index)
}

/// Waits for one write to the log.
fn durable(write: impl FnOnce(Box<dyn FnOnce(Result<(), storage::Error>) + Send>)) -> Result<(), StartError> {
    let (done, written) = sync_channel(1);
    write(Box::new(move |result| drop(done.send(result))));
    let written = written.recv().unwrap_or(Ok(()));
    Ok(written.map_err(StateStoreError::from)?)
}
