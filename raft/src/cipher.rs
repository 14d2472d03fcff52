//! The keys of a data directory, as everything that writes into it or backs it up sees them. The constructions and
//! formats are in `storage::encryption`.

use arc_swap::ArcSwap;
use std::{path::Path, sync::Arc};
use storage::encryption::{DataKey, KeyRing};
use zeroize::Zeroizing;

/// Encrypts the files of one data directory. For a plain directory, it leaves all bytes as they are. Clones share the
/// keys.
#[derive(Clone, Debug)]
pub struct DirectoryCipher(Option<(DataKey, Arc<ArcSwap<KeyRing>>)>);

impl DirectoryCipher {
    /// For a directory that is not encrypted.
    pub const PLAIN: Self = Self(None);

    /// For a directory with this data key, whose backups are encrypted for `backup_keys`.
    #[must_use]
    pub fn new(data_key: DataKey, backup_keys: KeyRing) -> Self {
        Self(Some((data_key, Arc::new(ArcSwap::from_pointee(backup_keys)))))
    }

    /// The keys that decrypt the next backup; `None` for a plain directory.
    #[must_use]
    pub fn backup_keys(&self) -> Option<KeyRing> {
        self.0.as_ref().map(|(_, keys)| KeyRing::clone(&keys.load()))
    }

    /// Encrypts later backups for these keys. A plain directory has none to replace.
    pub fn replace_backup_keys(&self, new: KeyRing) {
        if let Some((_, keys)) = &self.0 {
            keys.store(Arc::new(new));
        }
    }

    /// What to store for a small file. It can be read back only under the same name.
    ///
    /// # Errors
    /// The system supplies no random bytes.
    pub fn seal(&self, name: &str, contents: &[u8]) -> Result<Zeroizing<Vec<u8>>, storage::Error> {
        self.data_key().map_or_else(|| Ok(contents.to_vec()), |key| key.seal(name, contents)).map(Zeroizing::new)
    }

    /// The contents of a small file. `path` is only used in errors.
    ///
    /// # Errors
    /// The file is damaged, or was not sealed for this name and directory.
    pub fn unseal(&self, name: &str, path: &Path, stored: Vec<u8>) -> Result<Zeroizing<Vec<u8>>, storage::Error> {
        match self.data_key() {
            Some(key) => key.unseal(name, path, &stored),
            None => Ok(Zeroizing::new(stored)),
        }
    }

    pub(crate) fn data_key(&self) -> Option<&DataKey> {
        self.0.as_ref().map(|(key, _)| key)
    }
}
