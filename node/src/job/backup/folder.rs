//! Scheduled backups in a folder: writing, verification and removal. All I/O here is blocking.

use super::{
    BackupError, Saved, key_ids_of,
    names::{BackupFile, BackupNames, too_many},
};
use machine::member::NodeId;
use raft::Backup;
use std::{
    io,
    path::{Path, PathBuf},
};
use storage::{
    encryption::EncryptionKeyId,
    fs::{File, Fs, Real},
};

/// The folder in which a node stores its cluster's backups.
#[derive(Debug)]
pub(super) struct BackupFolder {
    path: PathBuf,
    names: BackupNames,
    /// The temporary file. Each node has a fixed one, so the next attempt replaces what a crash leaves behind.
    unfinished: PathBuf,
    keep: usize,
}

impl BackupFolder {
    pub(super) fn new(path: PathBuf, cluster: &[u8; 16], node: NodeId, keep: usize) -> Self {
        let names = BackupNames::new(cluster);
        let unfinished = path.join(names.unfinished(node));
        Self { path, names, unfinished, keep }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Checks that a file can be created here. The folder itself is never created: it may be a mount point whose disk
    /// is missing.
    pub(super) fn prove_writable(&self) -> Result<(), BackupError> {
        self.begin().map(drop)?;
        Real.remove(&self.unfinished).map_err(|source| failed(&self.unfinished, source))
    }

    /// The backups of this cluster, oldest first.
    pub(super) fn list(&self) -> Result<Vec<BackupFile>, BackupError> {
        let mut files = Vec::new();
        for name in Real.list(&self.path).map_err(|source| failed(&self.path, source))? {
            if let Some(file) = self.names.read(&name) {
                // Another node may have removed the file since the listing.
                let bytes = std::fs::metadata(self.path.join(&name)).map_or(0, |metadata| metadata.len());
                files.push(BackupFile { bytes, ..file });
            }
        }
        files.sort();
        Ok(files)
    }

    /// The keys that open a backup.
    pub(super) fn key_ids(&self, file: &BackupFile) -> Result<Vec<EncryptionKeyId>, BackupError> {
        Ok(key_ids_of(&self.path.join(self.names.write(file)?)))
    }

    /// Writes a backup, verifies it, and only then removes the surplus old ones.
    pub(super) fn save(&self, mut backup: Backup, now_ms: u64) -> Result<Saved, BackupError> {
        let made_s = i64::try_from(now_ms / 1000).unwrap_or(i64::MAX);
        let file = BackupFile { made_s, revision: backup.revision, bytes: backup.bytes };
        let path = self.path.join(self.names.write(&file)?);
        if let Err(error) = self.write(&mut backup, &path) {
            // A partial backup must not use disk space that the next attempt needs.
            let _: io::Result<()> = Real.remove(&self.unfinished);
            return Err(error);
        }
        if let Err(error) = raft::inspect(&path, backup.keys.as_ref()) {
            // Under its final name it would be mistaken for the latest good backup.
            Real.remove(&path).map_err(|source| failed(&path, source))?;
            return Err(BackupError::Damaged(error));
        }
        let not_removed = self.remove_old(&file).err();
        Ok(Saved { place: path.display().to_string(), file, not_removed })
    }

    /// Writes a backup to `path` atomically.
    fn write(&self, backup: &mut Backup, path: &Path) -> Result<(), BackupError> {
        let write_failed = |source| failed(&self.unfinished, source);
        let aside = self.begin()?;
        let mut written = 0_u64;
        while let Some(piece) = backup.pieces.blocking_recv() {
            let piece = piece?;
            aside.write_at(&piece, written).map_err(write_failed)?;
            written = written.saturating_add(piece.len() as u64);
        }
        if written != backup.bytes {
            return Err(BackupError::Broken(format!("{written} bytes of {}", backup.bytes)));
        }
        aside.sync().map_err(write_failed)?;
        Real.rename(&self.unfinished, path).map_err(write_failed)?;
        Real.sync_dir(&self.path).map_err(|source| failed(&self.path, source))?;
        // Drop the file from the page cache, so that verification reads the disk. A failure here is harmless.
        let _: io::Result<()> = aside.forget();
        Ok(())
    }

    /// Creates the temporary file, readable only by the node's user: a backup contains the hashes of all keys.
    fn begin(&self) -> Result<Box<dyn File>, BackupError> {
        // An existing file could have a different owner or mode.
        match Real.remove(&self.unfinished) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => return Err(failed(&self.unfinished, source)),
            _ => {}
        }
        Real.create(&self.unfinished).map_err(|source| failed(&self.unfinished, source))
    }

    /// Removes all but the newest `keep` backups. Never removes the one just made.
    fn remove_old(&self, made: &BackupFile) -> Result<(), BackupError> {
        for old in too_many(&self.list()?, made, self.keep) {
            let path = self.path.join(self.names.write(old)?);
            match Real.remove(&path) {
                // `NotFound` means that another node removed it first.
                Err(source) if source.kind() != io::ErrorKind::NotFound => return Err(failed(&path, source)),
                _ => {}
            }
        }
        Ok(())
    }
}

fn failed(path: &Path, source: io::Error) -> BackupError {
    BackupError::File { path: path.to_owned(), source }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use std::{fs, os::unix::fs::PermissionsExt};

    const CLUSTER: [u8; 16] = [0x2d; 16];
    const NOON: i64 = 1_797_854_400;

    fn folder(path: &Path, keep: usize) -> BackupFolder {
        BackupFolder::new(path.to_owned(), &CLUSTER, 3, keep)
    }

    fn names(path: &Path) -> Vec<String> {
        let mut names: Vec<_> =
            fs::read_dir(path).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// A backup as a node provides it: the bytes `data`, with a declared length of `announced`.
    fn backup(data: &'static [u8], announced: usize) -> Backup {
        let (send, pieces) = tokio::sync::mpsc::channel(1);
        send.try_send(Ok(Bytes::from_static(data))).unwrap();
        let at = machine::At { tick: machine::Tick(0), wall: machine::Wall(0) };
        Backup { index: 1, revision: 7, at, bytes: announced as u64, keys: None, pieces }
    }

    #[test]
    fn the_oldest_are_removed_and_nothing_else() {
        let place = tempfile::tempdir().unwrap();
        let folder = folder(place.path(), 2);
        let file = |made_s| BackupFile { made_s, revision: 1, bytes: 0 };
        for made_s in [NOON, NOON + 1, NOON + 2, NOON + 3] {
            fs::write(place.path().join(folder.names.write(&file(made_s)).unwrap()), "").unwrap();
        }
        fs::write(place.path().join("backup.quorate"), "").unwrap();
        folder.remove_old(&file(NOON + 3)).unwrap();
        assert_eq!(folder.list().unwrap(), [file(NOON + 2), file(NOON + 3)]);
        assert!(place.path().join("backup.quorate").exists());
        // The newest backup is kept even if others have later timestamps.
        folder.remove_old(&file(NOON + 2)).unwrap();
        let folder = BackupFolder { keep: 1, ..folder };
        folder.remove_old(&file(NOON + 2)).unwrap();
        assert!(folder.list().unwrap().contains(&file(NOON + 2)), "the one that was just made stays");
    }

    #[test]
    fn a_backup_that_cannot_be_restored_is_not_kept() {
        let place = tempfile::tempdir().unwrap();
        let folder = folder(place.path(), 1);
        let good = BackupFile { made_s: NOON, revision: 1, bytes: 0 };
        fs::write(place.path().join(folder.names.write(&good).unwrap()), "").unwrap();
        let now_ms = 1000 * (NOON + 60) as u64;
        let error = folder.save(backup(b"not a snapshot", 14), now_ms).unwrap_err();
        assert!(matches!(error, BackupError::Damaged(_)), "{error}");
        let error = folder.save(backup(b"half", 8), now_ms).unwrap_err();
        assert_eq!(error.to_string(), "the backup was interrupted: 4 bytes of 8");
        let left = [folder.names.write(&good).unwrap()];
        assert_eq!(names(place.path()), left, "older ones are removed only after a good one");
    }

    #[test]
    fn a_leftover_partial_file_is_replaced_by_a_private_one() {
        let place = tempfile::tempdir().unwrap();
        let folder = folder(place.path(), 1);
        fs::write(&folder.unfinished, "of a crash").unwrap();
        fs::set_permissions(&folder.unfinished, fs::Permissions::from_mode(0o666)).unwrap();
        drop(folder.begin().unwrap());
        let metadata = fs::metadata(&folder.unfinished).unwrap();
        assert_eq!((metadata.len(), metadata.permissions().mode() & 0o777), (0, 0o600));
        folder.prove_writable().unwrap();
        assert_eq!(names(place.path()), Vec::<String>::new());
    }

    #[test]
    fn a_missing_folder_is_reported_and_not_created() {
        let place = tempfile::tempdir().unwrap();
        let missing = place.path().join("mount");
        let error = folder(&missing, 1).prove_writable().unwrap_err().to_string();
        assert!(error.contains("mount/.quorate-2d2d2d2d2d2d-node3.partial"), "{error}");
        assert!(!missing.exists());
    }
}
