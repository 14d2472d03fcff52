//! The file or standard stream of a log: opening it, and opening it again after a failure, a rotation or a deletion. Only
//! the log's own thread uses it, and every function may block. Each log decides which lines its disk has room for.

use super::output::{LogDisk, LogOutput, LogProgress, SystemDisk};
use std::{
    fs::{self, File, OpenOptions},
    io::{self, ErrorKind},
    os::{
        fd::{AsFd, AsRawFd},
        unix::fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
    sync::Arc,
};

/// Where the lines of a log go.
pub struct LogDestination {
    /// `None` for `stream`.
    path: Option<PathBuf>,
    stream: StandardStream,
    disk: Arc<dyn LogDisk>,
    opened: io::Result<OpenDestination>,
}

/// The destination of a log without a file.
#[derive(Clone, Copy)]
pub(crate) enum StandardStream {
    Output,
    Error,
}

struct OpenDestination {
    output: LogOutput,
    is_regular: bool,
    /// Whether the directory was synced since the file was opened. Until then, a power loss can remove a new file.
    is_name_synced: bool,
}

impl LogDestination {
    /// Opens the file, or else standard error. If that fails, each write tries again.
    #[must_use]
    pub fn file_or_stderr(path: Option<PathBuf>, progress: &LogProgress) -> Self {
        Self::new(path, StandardStream::Error, Arc::new(SystemDisk), progress)
    }

    /// Opens the file, or else the stream. If that fails, each write tries again.
    pub(crate) fn new(
        path: Option<PathBuf>,
        stream: StandardStream,
        disk: Arc<dyn LogDisk>,
        progress: &LogProgress,
    ) -> Self {
        let mut destination = Self { path, stream, disk, opened: Err(ErrorKind::NotFound.into()) };
        destination.open_if_closed(progress);
        destination
    }

    /// Why the destination is not open.
    #[must_use]
    pub fn error(&self) -> Option<io::Error> {
        self.opened.as_ref().err().map(|error| io::Error::new(error.kind(), error.to_string()))
    }

    /// Whether a path names the destination.
    #[must_use]
    pub const fn has_path(&self) -> bool {
        self.path.is_some()
    }

    /// The open file, if it is a regular one. A pipe or socket has no disk, and cannot be synced.
    #[must_use]
    pub fn regular_file(&self) -> Option<&File> {
        self.opened.as_ref().ok().filter(|opened| opened.is_regular).map(|opened| opened.output.file())
    }

    /// Tries again to open the destination, if the last attempt has failed.
    pub fn open_if_closed(&mut self, progress: &LogProgress) {
        if self.opened.is_err() {
            self.opened = progress.busy(|| self.open());
        }
    }

    /// Follows a rotation. If that fails, the previous file stays in use.
    pub fn reopen(&mut self, progress: &LogProgress) {
        let Some(path) = &self.path else { return };
        match progress.busy(|| self.open()) {
            Ok(new) => self.opened = Ok(new),
            Err(error) => tracing::error!(%error, path = %path.display(), "a log cannot be reopened"),
        }
    }

    /// Creates the file again if it has no name. Writes and syncs of such a file succeed, although its lines are lost.
    ///
    /// # Errors
    /// The file cannot be examined, or it was deleted and cannot be created again.
    pub fn replace_if_deleted(&mut self, progress: &LogProgress) -> io::Result<()> {
        let Some(file) = self.regular_file() else { return Ok(()) };
        if progress.busy(|| file.metadata())?.nlink() > 0 {
            return Ok(());
        }
        if self.path.is_none() {
            return Err(io::Error::other("its file was deleted"));
        }
        self.opened = Ok(progress.busy(|| self.open())?);
        Ok(())
    }

    /// Writes lines that each end with a line break.
    ///
    /// # Errors
    /// Some lines were dropped. `progress` has their number and the cause.
    pub fn write(&mut self, lines: &[u8], progress: &LogProgress) -> io::Result<()> {
        self.open_if_closed(progress);
        match &mut self.opened {
            Ok(opened) => opened.output.write(lines, progress),
            Err(error) => {
                progress.note_write(Some(error));
                progress.drop_lines(lines);
                Err(error.kind().into())
            }
        }
    }

    /// Makes the written lines durable, and the file's name too.
    pub(crate) fn sync_file_and_name(&mut self) -> io::Result<()> {
        let opened = self.opened.as_mut().map_err(|error| io::Error::from(error.kind()))?;
        opened.output.sync()?;
        if !opened.is_name_synced {
            let of_directory = |error: io::Error| io::Error::new(error.kind(), format!("its directory: {error}"));
            sync_directory(&*self.disk, opened.output.file(), self.path.as_deref()).map_err(of_directory)?;
            opened.is_name_synced = true;
        }
        Ok(())
    }

    /// Only the file's owner and group may read it, because it names callers or operators, and their addresses.
    fn open(&self) -> io::Result<OpenDestination> {
        let file: File = match (&self.path, self.stream) {
            (Some(path), _) => OpenOptions::new().create(true).append(true).mode(0o640).open(path)?,
            (None, StandardStream::Output) => io::stdout().as_fd().try_clone_to_owned()?.into(),
            (None, StandardStream::Error) => io::stderr().as_fd().try_clone_to_owned()?.into(),
        };
        let is_regular = file.metadata()?.is_file();
        Ok(OpenDestination { output: LogOutput::new(Arc::clone(&self.disk), file)?, is_regular, is_name_synced: false })
    }
}

fn sync_directory(disk: &dyn LogDisk, file: &File, path: Option<&Path>) -> io::Result<()> {
    // The link follows symbolic links and renames, and also names the file behind standard output.
    let name = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
        .or_else(|error| path.map_or(Err(error), fs::canonicalize))?;
    match disk.sync(&File::open(name.parent().unwrap_or(Path::new("/")))?) {
        // Some network file systems create files synchronously, and have no sync for directories.
        Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
        synced => synced,
    }
}
