//! Snapshots with correct checksums and arbitrary records. A snapshot is either rejected or yields a valid state that
//! can apply further entries.

use crate::{base, pieces::pieces};
use bytes::Bytes;
use machine::{State, invariant};
use std::{path::Path, sync::Arc};
use storage::{fs::SimulatedDisk, snapshot::Snapshots};

/// The input is the head, then alternating keys and values. Checksums are added to the head and the values here.
pub fn run(bytes: &[u8]) {
    let mut pieces = pieces(bytes);
    let head = raft::fuzzing::record(pieces.next().unwrap_or_default());
    let snapshots = Snapshots::open_on(Arc::new(SimulatedDisk::new()), Path::new("/snapshots")).expect("a folder");
    let mut writer = snapshots.write(7, Bytes::from(head)).expect("a snapshot is begun");
    while let (Some(key), Some(value)) = (pieces.next(), pieces.next()) {
        writer.put(key, &raft::fuzzing::record(value)).expect("a record is written");
    }
    let stored = writer.finish().expect("a snapshot is whole");
    let Some(mut state) = raft::fuzzing::snapshot(snapshots.read(&stored).expect("it was just written")) else {
        return;
    };
    assert_eq!(invariant::check(&state), Ok(()), "a state was taken in that is not sound");
    assert_eq!(State::from_records(state.records()).as_ref(), Ok(&state), "the records are not the state");
    for (index, entry) in (8..).zip(base::entries()) {
        state.apply_entry(index, entry);
        assert_eq!(invariant::check(&state), Ok(()), "after {entry:?}");
    }
}
