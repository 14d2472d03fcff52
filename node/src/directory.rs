//! A data directory, which is either new or belongs to a node of some cluster. This file decides which commands may use
//! which directory, so that nothing is overwritten by mistake.

use crate::{
    config::NodeConfig,
    key_file::{self, UnusableKeyFile},
};
use machine::{FEATURE_LEVEL_MIN, command::Initialize};
use pki::{
    PkiError,
    identity::{NodeIdentity, Origin},
    pending::Pending,
    private_files::PrivateFiles,
    store::{Store, remove},
};
use raft::DirectoryCipher;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};
use storage::{
    encryption::{DataKey, KeyRing},
    layout::{self, DataDir},
};

/// A data directory that this process owns.
#[derive(Debug)]
pub struct Directory {
    /// The directory's lock and layout.
    pub data: DataDir,
    /// Encrypts its files, if it is encrypted.
    pub cipher: DirectoryCipher,
    /// The store of its keys and certificates.
    pub store: Store,
    /// The node that it belongs to, or `None` for a new directory.
    pub identity: Option<NodeIdentity>,
}

/// Why a data directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    /// Another process holds the lock.
    #[error("{0}: a running node uses this directory; stop it first, or use another data_dir")]
    InUse(storage::Error),
    /// It cannot be opened.
    #[error(transparent)]
    Storage(storage::Error),
    /// The key file cannot be used.
    #[error(transparent)]
    KeyFile(#[from] UnusableKeyFile),
    /// The keys do not fit the directory. The message has the remedy.
    #[error("{0}")]
    Key(String),
    /// A file in it cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// It belongs to another node or cluster, or is waiting for an externally signed certificate.
    #[error("{}: {message}", .folder.display())]
    NotOurs {
        /// The data directory.
        folder: PathBuf,
        /// The directory's owner, and what to do.
        message: String,
    },
}

impl From<storage::Error> for DirectoryError {
    fn from(error: storage::Error) -> Self {
        match &error {
            storage::Error::Locked { .. } => Self::InUse(error),
            storage::Error::Key { file, .. } if matches!(layout::identity(file).try_exists(), Ok(false)) => {
                Self::Key(format!("{}. It has no node yet, so you can also empty it", key_file::explained(&error)))
            }
            storage::Error::Key { .. } => Self::Key(key_file::explained(&error)),
            _ => Self::Storage(error),
        }
    }
}

/// Where consensus keeps its data.
pub(crate) fn folders(data: &DataDir, cipher: &DirectoryCipher) -> raft::Folders {
    raft::Folders {
        log: data.log(),
        checkpoint: data.checkpoint(),
        snapshots: data.snapshots(),
        cipher: cipher.clone(),
    }
}

/// Opens and locks a data directory without reading its identity. With keys, a new one is encrypted.
pub(crate) fn lock(folder: &Path, keys: Option<KeyRing>) -> Result<(DataDir, DirectoryCipher), storage::Error> {
    let data = DataDir::open_with(folder, keys.as_ref())?;
    let cipher = cipher(data.key().cloned(), keys);
    Ok((data, cipher))
}

/// The keys and certificates of a node that may be running. Takes no lock.
pub(crate) fn shared_store(settings: &NodeConfig) -> Result<Store, DirectoryError> {
    let keys = key_file::read(settings.encryption.as_ref())?;
    let data_key = layout::data_key(&settings.data_dir, keys.as_ref())?;
    Ok(Store::open(layout::pki(&settings.data_dir), cipher(data_key, keys))?)
}

fn cipher(data_key: Option<DataKey>, keys: Option<KeyRing>) -> DirectoryCipher {
    data_key.zip(keys).map_or(DirectoryCipher::PLAIN, |(data_key, keys)| DirectoryCipher::new(data_key, keys))
}

/// Everything that a stopped node of any release knows, whether or not its directory is migrated.
///
/// # Errors
/// The data is damaged, or a disk operation fails.
pub fn recovered(data: &DataDir, cipher: &DirectoryCipher) -> Result<raft::Recovered, raft::StartError> {
    if NodeIdentity::of_first_layout(&data.identity()).is_none() {
        return raft::Recovered::read(&folders(data, cipher));
    }
    Ok(raft::Migration::read(&crate::command::migrate::old_folders(data), &BTreeMap::new())?.recovered())
}

/// The file that holds a new cluster's first entry until it has been applied.
pub(crate) const FIRST_ENTRY: &str = "first-entry.json";

/// The file by which `quorate migrate` lets a node start below [`FEATURE_LEVEL_MIN`]. It holds that level, so that it does
/// not count for a later release.
pub(crate) const MIGRATED: &str = "migrated";

/// What a node that has left can leave behind. It is of no use to the next one, which may have another key, or none.
const LEFTOVERS: [&str; 5] =
    ["isolation", "closes", "backup.check", MIGRATED, crate::service::failed_requests::file::FILE];

impl Directory {
    /// Opens and locks the configured data directory, creating it if needed.
    ///
    /// # Errors
    /// [`DirectoryError`].
    pub fn open(settings: &NodeConfig) -> Result<Self, DirectoryError> {
        Self::open_with(settings, key_file::read(settings.encryption.as_ref())?)
    }

    /// Like [`Self::open`], for a caller that has read the key file.
    pub(crate) fn open_with(settings: &NodeConfig, keys: Option<KeyRing>) -> Result<Self, DirectoryError> {
        let (data, cipher) = lock(&settings.data_dir, keys)?;
        let store = Store::open(data.pki(), cipher.clone())?;
        let identity = NodeIdentity::load(&data.identity())?;
        if let Some(identity) = identity.as_ref().filter(|identity| identity.name != settings.name) {
            return Err(DirectoryError::NotOurs {
                folder: data.path().to_owned(),
                message: format!(
                    "it belongs to node {} with the name {}, and the settings say {}: a node keeps its name; correct the \
                     setting `name`, or use another data_dir",
                    identity.node, identity.name, settings.name
                ),
            });
        }
        if identity.is_none() && std::fs::read_dir(data.pki()).is_ok_and(|mut keys| keys.next().is_none()) {
            LEFTOVERS.iter().try_for_each(|name| remove(&data.path().join(name)))?;
        }
        Ok(Self { data, cipher, store, identity })
    }

    /// The small files at the top of the directory.
    #[must_use]
    pub fn files(&self) -> PrivateFiles {
        PrivateFiles::new(self.path().to_owned(), self.cipher.clone())
    }

    /// Fails if the directory is waiting for externally signed certificates.
    ///
    /// # Errors
    /// [`DirectoryError::NotOurs`] if it is.
    pub fn refuse_if_pending(&self) -> Result<(), DirectoryError> {
        self.pending()?.map_or(Ok(()), |pending| Err(self.waits(&pending)))
    }

    /// The pending request for externally signed certificates. `None` in a complete directory.
    ///
    /// # Errors
    /// The file cannot be read or is damaged.
    pub fn pending(&self) -> Result<Option<Pending>, PkiError> {
        if self.identity.is_some() {
            // The command that completed this directory was interrupted before it deleted the file.
            self.store.forget_pending()?;
            return Ok(None);
        }
        Pending::load(&self.store)
    }

    /// The error for a pending directory, which tells the operator how to complete it.
    #[must_use]
    pub fn waits(&self, pending: &Pending) -> DirectoryError {
        let how = match pending.identity.origin {
            Origin::Init => "quorate init --certificate FILE --operator-certificate FILE",
            Origin::Join => "quorate join --certificate FILE",
        };
        DirectoryError::NotOurs {
            folder: self.path().to_owned(),
            message: format!(
                "it waits for the certificate of node {} of cluster {}: give it with `{how}`, or use another data_dir",
                pending.identity.node,
                hex::encode(pending.identity.cluster)
            ),
        }
    }

    /// The folder.
    #[must_use]
    pub fn path(&self) -> &Path {
        self.data.path()
    }

    /// Where consensus keeps its data.
    #[must_use]
    pub fn folders(&self) -> raft::Folders {
        folders(&self.data, &self.cipher)
    }

    /// The first entry of a new cluster, if it is still to be proposed.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn first_entry(&self) -> Result<Option<Initialize>, PkiError> {
        let Some(bytes) = self.files().read(FIRST_ENTRY)? else { return Ok(None) };
        serde_json::from_slice(&bytes).map(Some).map_err(|error| PkiError::Damaged {
            file: self.path().join(FIRST_ENTRY),
            what: format!("it is not the first entry of a cluster: {error}"),
        })
    }

    /// Saves the first entry of a new cluster.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn save_first_entry(&self, entry: &Initialize) -> Result<(), PkiError> {
        let file = self.path().join(FIRST_ENTRY);
        let bytes = serde_json::to_vec(entry).map_err(|error| PkiError::Damaged { file, what: error.to_string() })?;
        self.files().write(FIRST_ENTRY, &bytes)
    }

    /// Whether `quorate migrate` of this release has run on it.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn is_migrated(&self) -> Result<bool, PkiError> {
        Ok(self
            .files()
            .read(MIGRATED)?
            .is_some_and(|level| level.as_slice() == FEATURE_LEVEL_MIN.to_string().as_bytes()))
    }

    /// Lets the node start below [`FEATURE_LEVEL_MIN`].
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn mark_migrated(&self) -> Result<(), PkiError> {
        self.files().write(MIGRATED, FEATURE_LEVEL_MIN.to_string().as_bytes())
    }

    /// Removes the data and keys of a node that the cluster has removed, so that the next start joins as a new one.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn clear(&self) -> Result<(), PkiError> {
        let data = &self.data;
        for folder in [data.log(), data.checkpoint(), data.snapshots(), data.pki()] {
            match std::fs::remove_dir_all(&folder) {
                Err(source) if source.kind() != std::io::ErrorKind::NotFound => {
                    return Err(PkiError::File { file: folder, source });
                }
                _ => {}
            }
        }
        // Removed last: a directory without an identity counts as new, so it must not contain the old node's data.
        remove(&data.identity())?;
        // The next node gets a new data key, and starts even if all keys are rotated meanwhile. Without `VERSION`, the
        // directory is still valid.
        let form = data.key().map_or(&[][..], |_| &["VERSION", "KEYS"]);
        form.iter().try_for_each(|name| remove(&data.path().join(name)))
    }

    /// Deletes the saved first entry, once it has been applied.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn forget_first_entry(&self) -> Result<(), PkiError> {
        remove(&self.path().join(FIRST_ENTRY))
    }
}
