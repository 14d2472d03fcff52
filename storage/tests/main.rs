//! Black-box tests of the log, checkpoints and snapshots.

mod checkpoint;
mod encrypted_stores;
mod form;
mod frozen;
mod keys;
mod log;
mod log_model;
mod snapshot;
