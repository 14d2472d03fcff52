//! File ownership in a data directory. The packaged node runs as the user `quorate`, but root often prepares or repairs
//! its directory. Files that root creates there must be given to the directory's owner, or the node could not read
//! them. A running node creates files all the time, and may be killed, so root may not run another user's node.

use rustix::{
    fd::OwnedFd,
    fs::{CWD, Gid, Mode, OFlags, Uid, openat, stat},
    process::geteuid,
};
use std::{
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

/// Bounds the recursion. A data directory has two levels of folders, but its owner could nest them arbitrarily deep.
const DEPTH_MAX: usize = 8;

/// The owner of a data directory, if root is about to work on it for another user.
#[derive(Debug)]
pub struct DirectoryOwner {
    folder: PathBuf,
    owner: Option<(Uid, Gid)>,
}

impl DirectoryOwner {
    /// Records the directory's owner before anything is created in it. A directory that does not exist yet will belong
    /// to its creator.
    #[must_use]
    pub fn of(folder: &Path) -> Self {
        let found = stat(folder).ok().map(|found| (Uid::from_raw(found.st_uid), Gid::from_raw(found.st_gid)));
        let owner = found.filter(|(user, _)| geteuid().is_root() && !user.is_root());
        Self { folder: folder.to_owned(), owner }
    }

    /// The words that make root run a command as the owner, with a space after them. Empty if none are needed.
    #[must_use]
    pub fn run_as(&self) -> String {
        let Some((user, group)) = self.owner.map(|(user, group)| (user.as_raw(), group.as_raw())) else {
            return String::new();
        };
        let users = fs::read_to_string("/etc/passwd").unwrap_or_default();
        let entry = users.lines().find(|line| line.split(':').nth(2) == Some(&user.to_string()));
        match entry.and_then(|line| line.split(':').next()) {
            Some(name) => format!("runuser -u {name} -- "),
            None => format!("setpriv --reuid {user} --regid {group} --clear-groups "),
        }
    }

    /// Rejects running nodes as root in another user's directory. `remedy` is the command to use instead.
    ///
    /// `written` is a file, or a folder of files, that a run writes. If root has one there, root has run here before, as
    /// earlier releases allowed. An upgrade must not stop that node.
    ///
    /// # Errors
    /// This process is root, and the directory is another user's.
    pub fn check_run(&self, written: &Path, remedy: impl FnOnce() -> String) -> io::Result<()> {
        let Some((user, _)) = self.owner else { return Ok(()) };
        let inside = fs::read_dir(written).into_iter().flatten().flatten().map(|entry| entry.path());
        let is_roots = |file: PathBuf| fs::symlink_metadata(file).is_ok_and(|it| it.is_file() && it.uid() == 0);
        if inside.chain([written.to_owned()]).any(is_roots) {
            return Ok(());
        }
        let (folder, user) = (self.folder.display(), user.as_raw());
        Err(io::Error::other(format!(
            "{folder} belongs to the user with the id {user}, who could not open the files that root would create there: \
             use `{}`. To always run as root, give root the directory with chown",
            remedy()
        )))
    }

    /// Gives the files that root created to the directory's owner.
    ///
    /// # Errors
    /// Changing the owner failed, so the node will not be able to read these files.
    pub fn take_over(&self) -> io::Result<()> {
        let Some(owner) = self.owner else { return Ok(()) };
        let folder = openat(CWD, &self.folder, OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
        take_over(&folder, owner, DEPTH_MAX)
    }
}

/// Never follows a symlink and never resolves a name twice. The owner may swap files concurrently, and must not gain
/// files from elsewhere that way.
#[cfg(target_os = "linux")]
fn take_over(folder: &OwnedFd, owner: (Uid, Gid), depth: usize) -> io::Result<()> {
    use rustix::{
        fd::AsFd,
        fs::{AtFlags, Dir, FileType, chownat, fstat},
    };
    for entry in Dir::read_from(folder)? {
        let entry = entry?;
        if [&b"."[..], b".."].contains(&entry.file_name().to_bytes()) {
            continue;
        }
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let found = match openat(folder, entry.file_name(), flags, Mode::empty()) {
            // A running node has removed it.
            Err(rustix::io::Errno::NOENT) => continue,
            found => found?,
        };
        let status = fstat(&found)?;
        let is_folder = FileType::from_raw_mode(status.st_mode) == FileType::Directory;
        // Skip files with a second hard link, which may be system files.
        if status.st_uid == Uid::ROOT.as_raw() && (is_folder || status.st_nlink == 1) {
            chownat(found.as_fd(), "", Some(owner.0), Some(owner.1), AtFlags::EMPTY_PATH)?;
        }
        if is_folder && depth > 0 {
            let inner = openat(&found, ".", OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?;
            take_over(&inner, owner, depth - 1)?;
        }
    }
    Ok(())
}

/// Other systems lack `O_PATH`, without which the owner could swap a file between the check and the change.
#[cfg(not(target_os = "linux"))]
fn take_over(_: &OwnedFd, _: (Uid, Gid), _: usize) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this is automatic only on Linux: change their owner with chown"))
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use super::*;
    use std::os::unix::fs::{chown, symlink};

    #[test]
    #[ignore = "tools"]
    fn files_created_by_root_are_given_to_the_directory_owner() {
        assert!(geteuid().is_root(), "giving files away needs root");
        let place = tempfile::tempdir().unwrap();
        let [data, outside] = ["data", "outside"].map(|name| place.path().join(name));
        fs::create_dir(&data).unwrap();
        chown(&data, Some(1234), Some(1235)).unwrap();
        let owner = DirectoryOwner::of(&data);
        fs::create_dir(data.join("log")).unwrap();
        for file in [&data.join("log/1"), &data.join("node.json"), &outside] {
            fs::write(file, "").unwrap();
        }
        symlink(&outside, data.join("link")).unwrap();
        fs::hard_link(&outside, data.join("second-name")).unwrap();
        owner.take_over().unwrap();
        let owner_of = |path: &Path| fs::metadata(path).map(|found| (found.uid(), found.gid())).unwrap();
        for made in ["log", "log/1", "node.json"] {
            assert_eq!(owner_of(&data.join(made)), (1234, 1235), "{made}");
        }
        assert_eq!(owner_of(&outside), (0, 0), "it is not in the directory");
    }
}
