//! Local file I/O: bounded reads, and atomic, durable writes. Callers interpret the contents.

use crate::exit::Failure;
use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Reads a text file, or standard input for `-`. Fails above `bytes_max`. Returns the text and the file's name for
/// error messages.
pub fn read_text(path: &Path, bytes_max: u64) -> Result<(String, String), Failure> {
    let (name, source): (String, Box<dyn Read>) = if path == Path::new("-") {
        ("<stdin>".into(), Box::new(io::stdin()))
    } else {
        let file = File::open(path).map_err(|error| unreadable(path, &error))?;
        (path.display().to_string(), Box::new(file))
    };
    let text = units::text_file::read(source, bytes_max).map_err(|error| match error.kind() {
        io::ErrorKind::FileTooLarge => Failure::usage(format!("{name} is larger than {bytes_max} bytes"), ""),
        _ => unreadable(Path::new(&name), &error),
    })?;
    Ok((text, name))
}

/// Replaces a file atomically: writes a temporary file, syncs it and renames it. A symbolic link is followed, not
/// replaced. The file keeps its owner if root replaces it, as it does with the context in a node's data directory.
pub fn replace(path: &Path, bytes: &[u8], mode: u32) -> Result<(), Failure> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let aside = StagedFile::create(&target, mode)?;
    if let Ok(old) = fs::metadata(&target) {
        // Other users may not give a file away, and own the new one as before.
        let _ = std::os::unix::fs::fchown(aside.file.as_file(), Some(old.uid()), Some(old.gid()));
    }
    aside.write(bytes)?;
    aside.publish()
}

/// A temporary file next to its target. Removed on drop unless it was published.
pub struct StagedFile {
    file: NamedTempFile,
    target: PathBuf,
}

impl StagedFile {
    /// Creates a temporary file next to `target`. The contents do not appear under the target's name until they are
    /// published.
    pub fn create(target: &Path, mode: u32) -> Result<Self, Failure> {
        let mut name = target.file_name().unwrap_or_default().to_owned();
        name.push(".partial-");
        let file = tempfile::Builder::new()
            .prefix(&name)
            .permissions(Permissions::from_mode(mode))
            .tempfile_in(folder_of(target))
            .map_err(|error| unwritable(target, &error))?;
        Ok(Self { file, target: target.to_owned() })
    }

    /// Appends bytes.
    pub fn write(&self, bytes: &[u8]) -> Result<(), Failure> {
        self.file.as_file().write_all(bytes).map_err(|error| unwritable(self.file.path(), &error))
    }

    /// Syncs the file, renames it to its target, and syncs the folder.
    pub fn publish(self) -> Result<(), Failure> {
        let Self { file, target } = self;
        file.as_file().sync_all().map_err(|error| unwritable(&target, &error))?;
        file.persist(&target).map_err(|failed| unwritable(&target, &failed.error))?;
        let folder = folder_of(&target);
        File::open(folder).and_then(|dir| dir.sync_all()).map_err(|error| unwritable(folder, &error))
    }
}

fn folder_of(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::usage(format!("{} cannot be read: {error}", path.display()), "")
}

/// The failure for a file that cannot be written.
pub fn unwritable(path: &Path, error: &io::Error) -> Failure {
    Failure::local(format!("{} cannot be written: {error}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replaced_file_has_the_new_content_and_mode() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, "old").unwrap();
        replace(&path, b"new", 0o600).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn an_unpublished_staged_file_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        StagedFile::create(&dir.path().join("a"), 0o600).unwrap().write(b"half").unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_large_file_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a");
        fs::write(&path, "12345").unwrap();
        assert!(read_text(&path, 5).is_ok());
        assert!(read_text(&path, 4).is_err());
        assert!(read_text(&dir.path().join("b"), 4).is_err());
    }
}
