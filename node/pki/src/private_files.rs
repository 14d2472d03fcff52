//! The one way to keep a small file in a data directory. It is readable only by the node's user, replaced atomically,
//! and encrypted if the directory is. Only files that other programs must read, such as certificates, are written with
//! [`store::write`](super::store::write).

use super::{
    PkiError,
    store::{Permissions, remove, write},
};
use raft::DirectoryCipher;
use std::{
    fs, io,
    path::{Path, PathBuf},
};
use zeroize::Zeroizing;

/// The private files in one folder of a data directory. Each is bound to its name, so a name must be unique among all
/// folders.
#[derive(Clone, Debug)]
pub struct PrivateFiles {
    folder: PathBuf,
    cipher: DirectoryCipher,
}

impl PrivateFiles {
    /// The files in `folder`.
    #[must_use]
    pub const fn new(folder: PathBuf, cipher: DirectoryCipher) -> Self {
        Self { folder, cipher }
    }

    /// The folder.
    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The contents of a file; `None` if there is none.
    ///
    /// # Errors
    /// The file cannot be read, or cannot be decrypted.
    pub fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, PkiError> {
        let file = self.folder.join(name);
        match fs::read(&file) {
            Ok(stored) => self.cipher.unseal(name, &file, stored).map(Some).map_err(|_| PkiError::Damaged {
                file,
                what: "cannot be decrypted: it is damaged, or belongs to another data directory".to_owned(),
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(PkiError::File { file, source }),
        }
    }

    /// Creates or replaces a file.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, name: &str, contents: &[u8]) -> Result<(), PkiError> {
        let stored = self.cipher.seal(name, contents).map_err(|error| PkiError::Crypto(error.to_string()))?;
        write(&self.folder.join(name), &stored, Permissions::Private)
    }

    /// Removes a file if it is there.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn remove(&self, name: &str) -> Result<(), PkiError> {
        remove(&self.folder.join(name))
    }
}
