//! Black-box tests of the log, checkpoints and snapshots.

mod checkpoint;
mod frozen;
mod log;
mod log_model;
mod snapshot;
