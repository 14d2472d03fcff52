//! Rewrites a stopped node's log and state from the first layout (see `codec/first_layout.rs`) into today's. Everything
//! here blocks.
//!
//! Raft's view of the node does not change. It keeps its vote, and its log ends with the same entry. Committed entries
//! go into a snapshot, and the others stay in the log, where the next leader commits or replaces them. So each node is
//! migrated by itself, whether it led, lagged or crashed.
//!
//! INVARIANT: nodes that are given the same public keys have the same state at the same index.
//! `tests/upgrade/clusters.rs` compares their digests.

use crate::{
    applied::AppliedState,
    codec::{
        self, first_layout,
        form::{EntryForm, LogIdForm, PayloadForm},
    },
    environment::Environment,
    offline::{self, Recovered, durable},
    start::{Folders, StartError},
    state_store::{self, StateStore, StateStoreError},
};
use bytes::Bytes;
use machine::{Command, Outcome, Record, State, member::NodeId};
use std::{collections::BTreeMap, sync::Arc};
use storage::log::LogRecord;

/// A node's data of the first layout, converted in memory.
#[derive(Debug)]
pub struct Migration {
    vote: Option<Bytes>,
    committed: AppliedState,
    uncommitted: Vec<EntryForm>,
    /// The state after the uncommitted entries.
    newest: AppliedState,
}

impl Migration {
    /// Reads the folders and gives the members these public keys. A member without one cannot authenticate.
    ///
    /// # Errors
    /// The data is damaged, or a disk operation fails.
    pub fn read(folders: &Folders, keys: &BTreeMap<NodeId, Vec<u8>>) -> Result<Self, StartError> {
        let log = offline::open_log(folders)?;
        let marker = log.committed().map(|marker| codec::decode::<Option<LogIdForm>>(&marker));
        let committed_up_to = marker.transpose().map_err(StateStoreError::from)?.flatten();
        let mut newest = state_store::newest_stored(folders, &|bytes| {
            let mut record = first_layout::record(bytes)?;
            if let Record::Member(member) = &mut record
                && let Some(key) = keys.get(&member.id)
            {
                Arc::make_mut(member).public_key.clone_from(key);
            }
            Ok(record)
        })?;
        let (mut committed, mut uncommitted) = (newest.clone(), Vec::new());
        offline::for_each_entry(&log, folders, newest.last, first_layout::entry, |mut entry| {
            add_keys(&mut entry, &newest.state, keys);
            newest = offline::advance(std::mem::take(&mut newest), &entry);
            if committed_up_to.is_some_and(|last| entry.id.index <= last.index) {
                committed = newest.clone();
            } else {
                uncommitted.push(entry);
            }
        })?;
        Ok(Self { vote: log.vote(), committed, uncommitted, newest })
    }

    /// Everything that the node knows, as [`Recovered::read`] returns it for today's layout.
    #[must_use]
    pub fn recovered(&self) -> Recovered {
        Recovered::of(self.newest.clone())
    }

    /// The state after the last entry that the node knows to be committed.
    #[must_use]
    pub const fn committed(&self) -> &State {
        &self.committed.state
    }

    /// Writes the data into empty folders, durably.
    ///
    /// # Errors
    /// A disk operation fails.
    pub fn write(self, folders: &Folders) -> Result<(), StartError> {
        let log = offline::open_log(folders)?;
        if let Some(last) = self.committed.last {
            StateStore::open(folders, &Environment::System)?.0.snapshot(&self.committed)?;
            let marker = codec::encode(&last).map_err(StateStoreError::from)?;
            durable(|done| log.purge_to(last.index, marker, done))?;
        }
        let encode = |entry: &EntryForm| Ok(LogRecord { index: entry.id.index, bytes: codec::encode(entry)? });
        let records = self.uncommitted.iter().map(encode).collect::<Result<Vec<_>, StateStoreError>>()?;
        if !records.is_empty() {
            durable(|done| log.append(records, done))?;
        }
        // The vote is last: no release starts on a log without one, so none runs on half of the data.
        self.vote.map_or(Ok(()), |vote| durable(|done| log.save_vote(vote, done)))
    }
}

/// Puts the public keys into the commands that admit members. A trial run on `before` tells which ids they assign.
fn add_keys(entry: &mut EntryForm, before: &State, keys: &BTreeMap<NodeId, Vec<u8>>) {
    let PayloadForm::Proposals(batch) = &mut entry.payload else { return };
    let (batch, mut trial) = (Arc::make_mut(batch), before.clone());
    for proposal in &mut batch.proposals {
        let Outcome::Admitted { id, .. } = trial.apply(entry.id.index, batch.at, proposal).outcome else { continue };
        match (&mut proposal.command, keys.get(&id)) {
            (Command::Initialize(first), Some(key)) => first.public_key.clone_from(key),
            (Command::AdmitMember { public_key, .. }, Some(key)) => public_key.clone_from(key),
            _ => {}
        }
    }
}
