//! Bytes and files: the write-ahead log, the checkpoint in sled, snapshot files and the layout of the data directory.
//!
//! Nothing here knows consensus, the replicated state or an async runtime: keys, values and markers are opaque bytes, calls block,
//! and the caller chooses the thread. What is promised about durability:
//!
//! - [`Log`] is the source of truth. Acknowledged writes survive `kill -9` and power loss.
//! - [`Checkpoint`] is a cache of the applied state that makes a restart quick. On load it is either verified as
//!   complete or discarded.
//! - [`snapshot`] files are either intact or rejected with an error that names file and offset.
//!
//! Damaged data is never served: it yields an [`Error::Corrupt`] with its location. With a key, all three are
//! [encrypted](encryption), and promise the same.

pub mod checkpoint;
pub mod encryption;
mod error;
pub mod fs;
pub mod layout;
pub mod log;
pub mod snapshot;

pub use checkpoint::Checkpoint;
pub use error::Error;
pub use layout::{DataDir, free_bytes};
pub use log::{Log, LogRecord, LogSettings};

/// A key and its value, as checkpoints and snapshots hold them.
pub type KeyValue = (Vec<u8>, Vec<u8>);
