//! A resource file as dev read it, with the files that it refers to, and how to notice that one of them was saved.

use super::DevError;
use crate::attached;
use proto::admin::AttachedFile;
use std::{
    cell::RefCell,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// A resource file that parses.
pub(super) struct ResourceSource {
    pub path: PathBuf,
    /// The form in which the cluster takes it.
    pub message: proto::admin::ResourceFile,
    pub parsed: resources::ResourceFile,
}

/// The versions of some files. They are found by path each time, so a file that an editor replaces is still followed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FileVersions(Vec<(PathBuf, Option<FileVersion>)>);

/// The inode, the size, and the seconds and nanoseconds of the last change.
type FileVersion = (u64, u64, i64, i64);

impl ResourceSource {
    /// Reads and parses a file. The versions are of all files that were needed, even if the result is an error. Each is
    /// taken before its file is read, so a save during the read is noticed later.
    pub(super) fn read(path: &Path) -> (FileVersions, Result<Self, DevError>) {
        let versions = RefCell::new(vec![versioned(path)]);
        let source = Self::parse(path, |file| versions.borrow_mut().push(versioned(file)));
        (FileVersions(versions.into_inner()), source)
    }

    fn parse(path: &Path, before_reading: impl Fn(&Path)) -> Result<Self, DevError> {
        let text = units::text_file::open(path, resources::TEXT_BYTES_MAX as u64)
            .map_err(|source| DevError::File { file: path.to_owned(), source })?;
        let (name, named) = (path.display().to_string(), RefCell::new(Vec::new()));
        let parsed = resources::parse_all([(name.as_str(), text.as_str())], |_, relative| {
            before_reading(&attached::path_of(path, relative));
            let file = attached::read(path, relative)?;
            let (name, text) = (file.name.clone(), file.text.clone());
            named.borrow_mut().push(AttachedFile { path: relative.to_owned(), name, text });
            Ok(file)
        });
        let parsed = parsed.map_err(|errors| {
            DevError::Options(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
        })?;
        let message = proto::admin::ResourceFile { name, text, attached: named.into_inner() };
        Ok(Self { path: path.to_owned(), message, parsed })
    }
}

impl FileVersions {
    /// The versions that the same files have now.
    pub(super) fn now(&self) -> Self {
        Self(self.0.iter().map(|(path, _)| versioned(path)).collect())
    }
}

fn versioned(path: &Path) -> (PathBuf, Option<FileVersion>) {
    let version = std::fs::metadata(path).ok().map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec()));
    (path.to_owned(), version)
}
