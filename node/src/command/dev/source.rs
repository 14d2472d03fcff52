//! Resource files as dev read them, with the files that they need, and how to notice that one of them was saved.

use super::DevError;
use crate::{attached, command_line::Dev};
use proto::admin::{ApplyRequest, AttachedFile, FileVariable, ResourceFile};
use std::{
    cell::RefCell,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};
use units::{folder, variables::FileVariables};

/// A resource file that parses, or a folder of them.
pub(super) struct ResourceSource {
    pub path: PathBuf,
    /// The form in which the cluster takes it.
    pub request: ApplyRequest,
    pub parsed: resources::ResourceFile,
}

/// The versions of some files. They are found by path each time, so a file that an editor replaces is still followed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FileVersions(Vec<(PathBuf, Vec<FileVersion>)>);

/// The inode, the size, and the seconds and nanoseconds of the last change.
type FileVersion = (u64, u64, i64, i64);

impl ResourceSource {
    /// Reads and parses a file or a folder. The versions are of all files that were needed, even if the result is an
    /// error. Each is taken before its file is read, so a save during the read is noticed later.
    pub(super) fn read(path: &Path, options: &Dev) -> (FileVersions, Result<Self, DevError>) {
        let given = options.variable_files.iter().map(PathBuf::as_path).chain([path]);
        let versions = RefCell::new(Vec::from_iter(given.map(versioned)));
        let source = Self::parse(path, options, |file| versions.borrow_mut().push(versioned(file)));
        (FileVersions(versions.into_inner()), source)
    }

    fn parse(path: &Path, options: &Dev, before_reading: impl Fn(&Path)) -> Result<Self, DevError> {
        let values =
            FileVariables::from_options(&options.variable_files, &options.variables).map_err(DevError::Options)?;
        let mut files = Vec::new();
        for file in folder::files(&[path.to_owned()], values.as_ref()).map_err(DevError::Options)? {
            let name = file.display().to_string();
            let text = units::text_file::open(&file, resources::TEXT_BYTES_MAX as u64)
                .map_err(|source| DevError::File { file, source })?;
            files.push(ResourceFile { name, text, attached: Vec::new() });
        }
        let named = RefCell::new(Vec::new());
        let attach = |by: &str, relative: &str| {
            before_reading(&attached::path_of(Path::new(by), relative));
            let file = attached::read(Path::new(by), relative)?;
            let (name, text) = (file.name.clone(), file.text.clone());
            named.borrow_mut().push((by.to_owned(), AttachedFile { path: relative.to_owned(), name, text }));
            Ok(file)
        };
        let texts = files.iter().map(|file| (file.name.as_str(), file.text.as_str()));
        let parsed = resources::ResourceFile::parse_with(texts, attach, values.as_ref()).map_err(|errors| {
            DevError::Options(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
        })?;
        for (by, attached) in named.into_inner() {
            if let Some(file) = files.iter_mut().find(|file| file.name == by) {
                file.attached.push(attached);
            }
        }
        let pairs = values.iter().flat_map(FileVariables::pairs);
        let variables = pairs.map(|(name, value)| FileVariable { name: name.clone(), value: value.clone() }).collect();
        let request = ApplyRequest { files, variables, fill_variables: values.is_some(), ..ApplyRequest::default() };
        Ok(Self { path: path.to_owned(), request, parsed })
    }
}

impl FileVersions {
    /// The versions that the same files have now.
    pub(super) fn now(&self) -> Self {
        Self(self.0.iter().map(|(path, _)| versioned(path)).collect())
    }
}

/// A folder has a version for each of its resource files, and a missing file has none.
fn versioned(path: &Path) -> (PathBuf, Vec<FileVersion>) {
    let files = folder::listed(&[path.to_owned()]).into_iter().flatten().filter_map(|file| file.metadata().ok());
    (path.to_owned(), files.map(|file| (file.ino(), file.len(), file.ctime(), file.ctime_nsec())).collect())
}
