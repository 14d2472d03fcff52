//! The open destination of the access log: writing, syncing, and opening it again. Only the log's thread uses it, and
//! every function may block.

use super::required::{SyncStatus, SyncWaiter};
use crate::{
    io::output::{LogDisk, LogOutput, LogProgress},
    options::log_writer::{LogRoom, LogSpace, LogWriterOptions},
};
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

pub(super) struct Sink {
    /// `None` for standard output.
    path: Option<PathBuf>,
    output: io::Result<LogOutput>,
    /// Whether the directory was synced since the file was opened. Until then, a power loss can remove a new file.
    is_name_synced: bool,
    disk: Arc<dyn LogDisk>,
    space: Option<Arc<dyn LogSpace>>,
    pub(super) progress: Arc<LogProgress>,
    status: Arc<SyncStatus>,
}

impl Sink {
    pub(super) fn open(
        path: Option<PathBuf>,
        options: LogWriterOptions,
        progress: Arc<LogProgress>,
        status: Arc<SyncStatus>,
    ) -> Self {
        let output = Err(ErrorKind::NotFound.into());
        let space = options.space.filter(|_| path.is_some());
        let mut sink = Self { path, output, is_name_synced: false, disk: options.disk, space, progress, status };
        sink.output = sink.new_output();
        sink
    }

    /// Why the destination is not open.
    pub(super) fn error(&self) -> Option<&io::Error> {
        self.output.as_ref().err()
    }

    /// Opens the path again. If that fails, the previous file stays in use.
    pub(super) fn reopen(&mut self) {
        let Some(path) = self.path.clone() else { return };
        match self.new_output() {
            Ok(new) => self.output = Ok(new),
            Err(error) => tracing::error!(%error, path = %path.display(), "the access log cannot be reopened"),
        }
    }

    /// Creates the file again if it has no name. A sync of such a file succeeds, although its lines are lost.
    pub(super) fn replace_if_deleted(&mut self) -> io::Result<()> {
        let Ok(output) = &self.output else { return Ok(()) };
        if self.progress.busy(|| output.file().metadata())?.nlink() > 0 {
            return Ok(());
        }
        if self.path.is_none() {
            return Err(io::Error::other("its file was deleted"));
        }
        self.output = Ok(self.new_output()?);
        Ok(())
    }

    /// Which lines the disk has room for now.
    pub(super) fn room(&self) -> LogRoom {
        match (&self.space, &self.output) {
            (Some(space), Ok(output)) => self.progress.busy(|| space.room(output.file())),
            _ => LogRoom::All,
        }
    }

    /// Counts lines that the disk has no room for.
    pub(super) fn discard(&self, lines: &[u8]) -> io::Result<()> {
        self.progress.drop_lines(lines);
        Err(LogRoom::shortage())
    }

    pub(super) fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.output.is_err() {
            self.output = self.new_output();
        }
        match &mut self.output {
            Ok(output) => output.try_write(lines, &self.progress),
            Err(error) => {
                self.progress.note_write(Some(error));
                self.progress.drop_lines(lines);
                Err(error.kind().into())
            }
        }
    }

    /// Syncs the lines of `waiters` if they were `written`, and tells each of them the result.
    pub(super) fn sync(&mut self, written: io::Result<()>, waiters: &mut Vec<SyncWaiter>) {
        let progress = Arc::clone(&self.progress);
        let synced = written.and_then(|()| progress.busy(|| self.sync_file_and_name()));
        self.status.note_sync(synced.as_ref().err());
        for waiter in waiters.drain(..) {
            // Its request may have ended.
            let _ = waiter.send(synced.is_ok());
        }
        if synced.is_err() {
            // The descriptor may be unusable for good, as after a restart of an NFS server.
            self.reopen();
        }
    }

    fn sync_file_and_name(&mut self) -> io::Result<()> {
        let output = self.output.as_ref().map_err(|error| io::Error::from(error.kind()))?;
        output.sync()?;
        if !self.is_name_synced {
            let of_directory = |error: io::Error| io::Error::new(error.kind(), format!("its directory: {error}"));
            self.sync_directory(output.file()).map_err(of_directory)?;
            self.is_name_synced = true;
        }
        Ok(())
    }

    fn sync_directory(&self, file: &File) -> io::Result<()> {
        // The link follows symbolic links and renames, and also names the file behind standard output.
        let name = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()))
            .or_else(|error| self.path.as_ref().map_or(Err(error), fs::canonicalize))?;
        match self.disk.sync(&File::open(name.parent().unwrap_or(Path::new("/")))?) {
            // Some network file systems create files synchronously, and have no sync for directories.
            Err(error) if matches!(error.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => Ok(()),
            synced => synced,
        }
    }

    /// Opens the file for appending, or else standard output. Only the file's owner and group may read it, because it
    /// reveals which caller calls what.
    fn new_output(&mut self) -> io::Result<LogOutput> {
        let (is_file, output) = self.progress.busy(|| {
            let file: File = match &self.path {
                Some(path) => OpenOptions::new().create(true).append(true).mode(0o640).open(path)?,
                None => io::stdout().as_fd().try_clone_to_owned()?.into(),
            };
            io::Result::Ok((file.metadata()?.is_file(), LogOutput::on(Arc::clone(&self.disk), file)?))
        })?;
        self.status.set_obstacle((!is_file).then_some("is not a regular file"));
        self.is_name_synced = false;
        Ok(output)
    }
}
