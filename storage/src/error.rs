//! Storage errors, distinguished by what the caller does next. No recovery lives here.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::encryption::KeyProblem;

/// A failure of this machine's storage. Cloneable, because one failed batch is reported to every caller that waited for
/// it.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The bytes on disk differ from those that were written. The node stops; the operator replaces the disk and
    /// rejoins the node.
    #[error("{}: damaged at byte {offset}: {what}", file.display())]
    Corrupt {
        /// The damaged file.
        file: PathBuf,
        /// The offset from the start of the file.
        offset: u64,
        /// What was expected there.
        what: String,
    },

    /// A file in use no longer has its name, so a restart would not find what was written to it. The node stops.
    #[error("{}: was deleted, moved or replaced while in use", file.display())]
    Lost {
        /// Where the file was.
        file: PathBuf,
    },

    /// The disk (or the quota) is full.
    #[error("{}: no space left on the device", file.display())]
    Full {
        /// The file being written.
        file: PathBuf,
    },

    /// An operating system call failed.
    #[error("{}: cannot {action}: {source}", file.display())]
    Io {
        /// The file or directory concerned.
        file: PathBuf,
        /// The operation that failed.
        action: &'static str,
        /// The underlying error.
        source: Arc<io::Error>,
    },

    /// Another process owns the data directory.
    #[error("{}: in use by another process{}", dir.display(), match pid { Some(pid) => format!(" (pid {pid})"), None => String::new() })]
    Locked {
        /// The data directory.
        dir: PathBuf,
        /// The owner's process id, if the lock file has it.
        pid: Option<u32>,
    },

    /// Written by a later release in a format that this one cannot read.
    #[error("{}: format {found} is newer than this release supports ({supported}): start it with the release that wrote it", file.display())]
    Newer {
        /// The file that names its format.
        file: PathBuf,
        /// The format found.
        found: u32,
        /// The newest format that this release reads.
        supported: u32,
    },

    /// The given keys, or their absence, do not fit the data. No file was changed.
    #[error("{}: {problem}", file.display())]
    Key {
        /// The directory or file.
        file: PathBuf,
        /// What does not fit.
        problem: KeyProblem,
    },

    /// An earlier write or sync failed. Data that the kernel still holds in memory may never reach the disk, even if a
    /// later sync succeeds, so nothing is acknowledged until the directory is reopened.
    #[error("stopped after an earlier failure: {cause}")]
    Poisoned {
        /// The first failure.
        cause: Arc<Error>,
    },

    /// The request is invalid, such as a gap in the log or an oversized record. Nothing was written.
    #[error("refused: {what}")]
    Refused {
        /// What is wrong with the request.
        what: String,
    },
}

impl Error {
    pub(crate) fn io(file: &Path, action: &'static str, source: io::Error) -> Error {
        let source = match source.downcast::<Error>() {
            Ok(carried) => return carried,
            Err(source) => source,
        };
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Error::Full { file: file.to_owned() },
            _ => Error::Io { file: file.to_owned(), action, source: Arc::new(source) },
        }
    }

    /// Carries this error through [`File`](crate::fs::File). [`Error::io`] takes it out again.
    pub(crate) fn into_io(self) -> io::Error {
        let kind = match &self {
            Error::Io { source, .. } => source.kind(),
            _ => io::ErrorKind::InvalidData,
        };
        io::Error::new(kind, self)
    }

    pub(crate) fn key(file: &Path, problem: KeyProblem) -> Error {
        Error::Key { file: file.to_owned(), problem }
    }

    pub(crate) fn corrupt(file: &Path, offset: u64, what: impl Into<String>) -> Error {
        Error::Corrupt { file: file.to_owned(), offset, what: what.into() }
    }

    pub(crate) fn refused(what: impl Into<String>) -> Error {
        Error::Refused { what: what.into() }
    }

    /// The error that all operations after this failure return.
    pub(crate) fn poison(&self) -> Error {
        match self {
            Error::Poisoned { .. } => self.clone(),
            first => Error::Poisoned { cause: Arc::new(first.clone()) },
        }
    }

    /// Whether the disk is full, now or as the cause of an earlier failure.
    pub fn is_full(&self) -> bool {
        match self {
            Error::Full { .. } => true,
            Error::Poisoned { cause } => cause.is_full(),
            _ => false,
        }
    }
}
