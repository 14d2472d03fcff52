//! Reads an encrypted backup: first what needs no key, then the rest.

use std::fmt;
use std::path::Path;

use zeroize::Zeroizing;

use super::chunks::Decryptor;
use super::envelope::{Envelope, FileKind};
use super::{EncryptionKeyId, KeyRing};
use crate::Error;
use crate::fs::{File, Real};

/// A file that [`Encryptor::for_backup`](super::Encryptor::for_backup) wrote, before a key is applied.
#[derive(Debug)]
pub struct EncryptedBackup {
    envelope: Envelope,
    file: Box<dyn File>,
}

/// A backup whose header is authentic.
pub struct UnlockedBackup {
    /// The readable part of the header.
    pub public: Vec<u8>,
    /// The encrypted part of the header.
    pub private: Zeroizing<Vec<u8>>,
    /// The contents, read-only. Each read is authenticated. Pass them to
    /// [`Reader::from_file`](crate::snapshot::Reader::from_file).
    pub contents: Box<dyn File>,
}

impl EncryptedBackup {
    /// Opens a file read-only. `None` if it does not start like an encrypted backup.
    pub fn open(path: &Path) -> Result<Option<EncryptedBackup>, Error> {
        EncryptedBackup::from_file(path, Real::open_to_read(path).map_err(|error| Error::io(path, "open", error))?)
    }

    /// Like `open`, for an open file. `path` is only used in errors.
    pub fn from_file(path: &Path, file: Box<dyn File>) -> Result<Option<EncryptedBackup>, Error> {
        let mut magic = [0; 8];
        file.read_at(&mut magic, 0).map_err(|error| Error::io(path, "read", error))?;
        if magic != *FileKind::Backup.magic() {
            return Ok(None);
        }
        Ok(Some(EncryptedBackup { envelope: Envelope::read(FileKind::Backup, path, file.as_ref())?, file }))
    }

    /// Each of these keys decrypts the backup.
    pub fn key_ids(&self) -> Vec<EncryptionKeyId> {
        self.envelope.key_ids()
    }

    /// The readable part of the header. It matches its checksum, but only [`EncryptedBackup::unlock`] authenticates it.
    pub fn public(&self) -> &[u8] {
        self.envelope.public()
    }

    /// Authenticates the header. Fails with [`Error::Key`] if none of `keys` decrypts the backup.
    pub fn unlock(self, keys: &KeyRing) -> Result<UnlockedBackup, Error> {
        let (cipher, private) = self.envelope.open(&self.envelope.root(keys)?)?;
        let contents = Box::new(Decryptor::after(&self.envelope, self.file, cipher)?);
        Ok(UnlockedBackup { public: self.envelope.public().to_vec(), private, contents })
    }
}

impl fmt::Debug for UnlockedBackup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UnlockedBackup").field("contents", &self.contents).finish_non_exhaustive()
    }
}
