//! Where the lines of a queue go: standard error or a file. Everything here may block, so only the queue's thread uses it.

use super::LogReserve;
use gateway::{LogOutput, LogProgress, LogRoom};
use std::{
    fs::{File, OpenOptions},
    io,
    os::{
        fd::AsFd,
        unix::fs::{MetadataExt, OpenOptionsExt},
    },
    path::{Path, PathBuf},
};

pub(super) struct LogDestination {
    /// `None` for standard error.
    path: Option<PathBuf>,
    opened: io::Result<OpenDestination>,
    reserve: Option<LogReserve>,
}

struct OpenDestination {
    output: LogOutput,
    /// The same file, if it is a regular one. A pipe or socket cannot be synced.
    regular: Option<File>,
}

impl LogDestination {
    /// If the file cannot be opened, each write tries again.
    pub(super) fn open(path: Option<PathBuf>, reserve: Option<LogReserve>, progress: &LogProgress) -> Self {
        Self { opened: progress.busy(|| open(path.as_deref())), path, reserve }
    }

    /// Why the destination is not open.
    pub(super) fn error(&self) -> Option<io::Error> {
        self.opened.as_ref().err().map(|error| io::Error::new(error.kind(), error.to_string()))
    }

    /// Follows a rotation. If that fails, the previous file stays in use.
    pub(super) fn reopen(&mut self, progress: &LogProgress) {
        let Some(path) = &self.path else { return };
        match progress.busy(|| open(Some(path))) {
            Ok(new) => self.opened = Ok(new),
            Err(error) => tracing::error!(%error, path = %path.display(), "a log cannot be reopened"),
        }
    }

    /// Returns whether all lines were written. Lines that a call waits for may use the reserve, so that an admin can still
    /// save a backup of a node whose disk is low.
    pub(super) fn write(&mut self, lines: &str, is_awaited: bool, progress: &LogProgress) -> bool {
        if self.opened.is_err() || self.is_deleted(progress) {
            self.opened = progress.busy(|| open(self.path.as_deref()));
        }
        if !is_awaited && !self.has_room(progress) {
            progress.note_write(Some(&LogRoom::shortage()));
            progress.count_dropped(lines.lines().count());
            return false;
        }
        match &mut self.opened {
            Ok(opened) => opened.output.write(lines.as_bytes(), progress),
            Err(error) => {
                progress.note_write(Some(error));
                progress.count_dropped(lines.lines().count());
            }
        }
        !progress.last_write_failed()
    }

    fn has_room(&self, progress: &LogProgress) -> bool {
        let (Some(reserve), Ok(OpenDestination { regular: Some(file), .. })) = (&self.reserve, &self.opened) else {
            return true;
        };
        progress.busy(|| reserve.admits_admin_lines(file))
    }

    /// Writes to a deleted file succeed, but no collector can read them.
    fn is_deleted(&self, progress: &LogProgress) -> bool {
        let (Some(_), Ok(OpenDestination { regular: Some(file), .. })) = (&self.path, &self.opened) else {
            return false;
        };
        progress.busy(|| file.metadata()).is_ok_and(|metadata| metadata.nlink() == 0)
    }

    /// Returns whether the written lines have reached the disk, or the reader's pipe. Otherwise `awaited` lines count as
    /// dropped.
    pub(super) fn sync(&self, awaited: usize, progress: &LogProgress) -> bool {
        let Ok(OpenDestination { regular: Some(file), .. }) = &self.opened else { return true };
        let Err(error) = progress.busy(|| file.sync_data()) else { return true };
        progress.note_write(Some(&error));
        progress.count_dropped(awaited);
        false
    }
}

/// Only the file's owner and group may read it, because it names operators and their addresses.
fn open(path: Option<&Path>) -> io::Result<OpenDestination> {
    let file = match path {
        Some(path) => OpenOptions::new().create(true).append(true).mode(0o640).open(path)?,
        None => io::stderr().as_fd().try_clone_to_owned()?.into(),
    };
    let regular = file.metadata()?.is_file().then(|| file.try_clone()).transpose()?;
    Ok(OpenDestination { output: LogOutput::new(file)?, regular })
}
