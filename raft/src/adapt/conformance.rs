//! openraft's own conformance suite over our log and state machine, on real files.

use crate::{
    adapt::{log::RaftLog, machine::Machine},
    digest::Marks,
    start::Folders,
    state_store::StateStore,
    types::{LeaderId, LogEntry, LogId, TypeConfig, Vote},
};
use openraft::{
    StorageError,
    entry::RaftEntry,
    storage::{IOFlushed, RaftLogStorage},
    testing::log::{StoreBuilder, Suite},
};
use std::sync::Arc;
use storage::fs::SimulatedDisk;
use tempfile::TempDir;

struct OnDisk;

impl StoreBuilder<TypeConfig, RaftLog, Machine, TempDir> for OnDisk {
    async fn build(&self) -> Result<(TempDir, RaftLog, Machine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path();
        let folders = Folders {
            log: path.join("log"),
            checkpoint: path.join("checkpoint"),
            snapshots: path.join("snapshots"),
            cipher: crate::DirectoryCipher::PLAIN,
        };
        let log = RaftLog::new(storage::Log::open(&folders.log, storage::LogSettings::default()).unwrap());
        let (state_store, applied) = StateStore::open(&folders, &crate::Environment::System).unwrap();
        Ok((dir, log, Machine::new(&applied, Arc::new(state_store), Arc::new(Marks::new(0)))))
    }
}

#[test]
fn log_and_machine_keep_openrafts_contract() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(Suite::test_all(OnDisk)).unwrap();
}

/// openraft relies on entries being readable once `append` has returned `Ok`.
#[tokio::test]
async fn appending_to_a_failed_log_fails_at_once() {
    let disk = SimulatedDisk::new();
    let store =
        storage::Log::open_on(Arc::new(disk.clone()), "/log".as_ref(), storage::LogSettings::default()).unwrap();
    let mut log = RaftLog::new(store);
    disk.power_ends_after(0);
    log.save_vote(&Vote::new(1, 1)).await.unwrap_err();
    let entry = LogEntry::new_blank(LogId::new(LeaderId { term: 1, node_id: 1 }, 0));
    let error = log.append([entry], IOFlushed::noop()).await.unwrap_err();
    assert!(error.to_string().contains("the power is off"), "{error}");
}
