//! Sealing keys, which decrypt the secrets that the replicated state holds as ciphertext. Each serving node keeps them
//! in its own files. They are never in the log, a snapshot or a plain backup. `enrol/sealing.rs` distributes them
//! between nodes.
//!
//! A secret is sealed with AES-256-GCM under a random nonce. Its name is the associated data, so the ciphertext of one
//! secret cannot be substituted for another. A key seals a few thousand secrets in its lifetime, far below the 2^32 at
//! which random 96-bit nonces become unsafe.

use super::{PkiError, random, sha256, store::Store};
use aws_lc_rs::aead::{AES_256_GCM, Aad, Nonce, RandomizedNonceKey};
use machine::{
    Name, Registry,
    secret::{SEALING_KEY_MARKER, SealingKeyId, StoredSecret},
};
use parking_lot::Mutex;
use std::{collections::BTreeSet, fmt, sync::Arc};
use zeroize::Zeroizing;

const KEY_BYTES: usize = 32;
const NONCE_BYTES: usize = 12;
/// Prefix of the associated data, before the name. A different ciphertext format must use a different prefix.
const PURPOSE: &str = "quorate secret 1\n";

/// A key that encrypts and decrypts secrets.
pub struct SealingKey {
    id: SealingKeyId,
    bytes: Zeroizing<[u8; KEY_BYTES]>,
}

impl SealingKey {
    /// A new key.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn create() -> Result<Self, PkiError> {
        Ok(Self::from(Zeroizing::new(random()?)))
    }

    /// A key from its raw bytes, as received from a node or read from a file; `None` if the length is wrong.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        <[u8; KEY_BYTES]>::try_from(bytes).ok().map(|bytes| Self::from(Zeroizing::new(bytes)))
    }

    /// The keys in the private part of an encrypted backup: see [`SealingKeys::for_backup`].
    pub fn of_backup(private: &[u8]) -> impl Iterator<Item = Self> {
        private.chunks(KEY_BYTES).filter_map(Self::from_bytes)
    }

    /// The raw key, for storage and for distribution to other nodes.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &*self.bytes
    }

    /// The key's id, derived from a hash of the key.
    #[must_use]
    pub const fn id(&self) -> SealingKeyId {
        self.id
    }

    /// Encrypts a secret.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn seal(&self, name: &Name, value: &[u8]) -> Result<Arc<[u8]>, PkiError> {
        let failed = |_| PkiError::Crypto("the secret could not be sealed".to_owned());
        let key = self.cipher().map_err(failed)?;
        // Reserve capacity for the tag: a reallocation would leave a copy of the secret in memory.
        let mut text = Zeroizing::new(Vec::with_capacity(value.len() + AES_256_GCM.tag_len()));
        text.extend_from_slice(value);
        let nonce = key.seal_in_place_append_tag(associated(name), &mut *text).map_err(failed)?;
        Ok(nonce.as_ref().iter().chain(text.iter()).copied().collect())
    }

    /// Decrypts a secret; `None` if it was sealed with another key or for another name, or is damaged.
    #[must_use]
    pub fn open(&self, name: &Name, sealed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
        let (nonce, text) = sealed.split_at_checked(NONCE_BYTES)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).ok()?;
        let mut text = Zeroizing::new(text.to_vec());
        let length = self.cipher().ok()?.open_in_place(nonce, associated(name), &mut text).ok()?.len();
        text.truncate(length);
        Some(text)
    }

    fn cipher(&self) -> Result<RandomizedNonceKey, aws_lc_rs::error::Unspecified> {
        RandomizedNonceKey::new(&AES_256_GCM, &*self.bytes)
    }
}

impl From<Zeroizing<[u8; KEY_BYTES]>> for SealingKey {
    fn from(bytes: Zeroizing<[u8; KEY_BYTES]>) -> Self {
        // The key has 256 random bits, so its digest reveals nothing about it.
        let text = Zeroizing::new([b"quorate sealing key\n".as_slice(), &*bytes].concat());
        let mut id = SealingKeyId::default();
        id.iter_mut().zip(sha256(&text)).for_each(|(to, from)| *to = from);
        Self { id, bytes }
    }
}

impl fmt::Debug for SealingKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SealingKey({})", hex::encode(self.id))
    }
}

fn associated(name: &Name) -> Aad<Vec<u8>> {
    Aad::from([PURPOSE.as_bytes(), name.as_str().as_bytes()].concat())
}

/// Why this node cannot decrypt a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The secret has not been set.
    #[error("there is no secret {0}: set it with `quoratectl secrets set {0}`")]
    Missing(Name),
    /// This node does not hold the secret's key.
    #[error(
        "this node does not have the sealing key of the secret {0} yet, and is requesting it from the other nodes; if \
         none has it, set the secret again"
    )]
    NoKey(Name),
    /// This node holds the key, but decryption fails.
    #[error("the secret {0} is damaged: set it again")]
    Damaged(Name),
}

/// The sealing keys of this node. Clones share their state.
#[derive(Clone, Debug)]
pub struct SealingKeys {
    store: Store,
    /// In order of arrival. There are few, even after years.
    held: Arc<Mutex<Vec<Arc<SealingKey>>>>,
}

impl SealingKeys {
    /// Loads the keys from a data directory.
    ///
    /// # Errors
    /// A file cannot be read or is damaged.
    pub fn open(store: Store) -> Result<Self, PkiError> {
        let held = store.sealing_keys()?.into_iter().map(Arc::new).collect();
        Ok(Self { store, held: Arc::new(Mutex::new(held)) })
    }

    /// The key with this id, if this node holds it.
    #[must_use]
    pub fn get(&self, id: &SealingKeyId) -> Option<Arc<SealingKey>> {
        self.held.lock().iter().find(|key| key.id == *id).cloned()
    }

    /// The most recently stored key.
    #[must_use]
    pub fn latest(&self) -> Option<Arc<SealingKey>> {
        self.held.lock().last().cloned()
    }

    /// Stores a key.
    ///
    /// # Errors
    /// [`PkiError::File`].
    pub fn hold(&self, key: SealingKey) -> Result<Arc<SealingKey>, PkiError> {
        let mut held = self.held.lock();
        if let Some(held) = held.iter().find(|held| held.id == key.id) {
            return Ok(Arc::clone(held));
        }
        self.store.save_sealing_key(&key)?;
        let key = Arc::new(key);
        held.push(Arc::clone(&key));
        Ok(key)
    }

    /// The value of a secret.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn value(&self, registry: &Registry, name: &Name) -> Result<Zeroizing<Vec<u8>>, OpenError> {
        let secret = registry.secrets.get(name).ok_or_else(|| OpenError::Missing(name.clone()))?;
        let key = self.get(&secret.key).ok_or_else(|| OpenError::NoKey(name.clone()))?;
        key.open(name, &secret.sealed).ok_or_else(|| OpenError::Damaged(name.clone()))
    }

    /// The private part of an encrypted backup: the raw keys that these secrets are sealed with, one after the other.
    #[must_use]
    pub fn for_backup(&self, registry: &Registry) -> Zeroizing<Vec<u8>> {
        let wanted: BTreeSet<SealingKeyId> = registry.secrets.values().map(|secret| secret.key).collect();
        let keys: Vec<Arc<SealingKey>> = wanted.iter().filter_map(|id| self.get(id)).collect();
        Zeroizing::new(keys.iter().map(|key| key.bytes()).collect::<Vec<_>>().concat())
    }

    /// The secrets whose keys this node does not hold.
    #[must_use]
    pub fn closed(&self, registry: &Registry) -> Vec<Name> {
        let held = self.held.lock();
        let is_closed = |(_, secret): &(&Name, &Arc<StoredSecret>)| held.iter().all(|key| key.id != secret.key);
        secrets_with_values(registry).filter(is_closed).map(|(name, _)| name.clone()).collect()
    }
}

/// All secrets but [`SEALING_KEY_MARKER`], which has no value to show, to decrypt or to set again.
pub fn secrets_with_values(registry: &Registry) -> impl Iterator<Item = (&Name, &Arc<StoredSecret>)> {
    registry.secrets.iter().filter(|(name, _)| name.as_str() != SEALING_KEY_MARKER)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    fn name(text: &str) -> Name {
        Name::new(text).unwrap()
    }

    #[test]
    fn a_sealed_secret_opens_only_with_its_key_and_name() {
        let key = SealingKey::create().unwrap();
        let sealed = key.seal(&name("orders"), b"s3cr3t").unwrap();
        assert_eq!(key.open(&name("orders"), &sealed).unwrap().as_slice(), b"s3cr3t");
        assert!(key.open(&name("billing"), &sealed).is_none(), "moved to another name");
        assert!(SealingKey::create().unwrap().open(&name("orders"), &sealed).is_none());
        assert_ne!(key.seal(&name("orders"), b"s3cr3t").unwrap(), sealed, "each has a nonce of its own");
        for at in 0..sealed.len() {
            let mut damaged = sealed.to_vec();
            damaged[at] ^= 1;
            assert!(key.open(&name("orders"), &damaged).is_none(), "byte {at}");
            assert!(key.open(&name("orders"), &sealed[..at]).is_none(), "cut at {at}");
        }
        let longest = vec![b'x'; machine::cap::SECRET_BYTES_MAX];
        assert!(key.seal(&name("a"), &longest).unwrap().len() <= machine::cap::SEALED_BYTES_MAX);
    }

    #[test]
    fn keys_are_kept_in_private_files() {
        let folder = tempfile::tempdir().unwrap();
        let store = Store::open(folder.path().to_owned(), raft::DirectoryCipher::PLAIN).unwrap();
        let keys = SealingKeys::open(store.clone()).unwrap();
        assert!(keys.latest().is_none());
        let key = keys.hold(SealingKey::create().unwrap()).unwrap();
        let file = std::fs::read_dir(folder.path()).unwrap().next().unwrap().unwrap();
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        let again = SealingKeys::open(store.clone()).unwrap();
        assert_eq!(again.get(&key.id()).unwrap().bytes(), key.bytes());
        std::fs::write(file.path(), format!("quorate sealing key\n{}\n", "00".repeat(KEY_BYTES))).unwrap();
        let error = SealingKeys::open(store).unwrap_err().to_string();
        assert!(error.contains("sealing-"), "{error}");
    }
}
