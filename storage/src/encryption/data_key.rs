//! The data key of a directory, its wrapped form in the file `KEYS`, and the encryption of small files with it.

use std::fmt;
use std::path::Path;
use std::sync::Arc;

use aws_lc_rs::hmac;
use zeroize::Zeroizing;

use super::cipher::{Cipher, KeyMaterial, Purpose};
use super::envelope::{Envelope, FileKind};
use super::key_ring::KeyRing;
use crate::Error;

/// The random key from which the keys of all files in one data directory are derived. Clones share it.
#[derive(Clone)]
pub struct DataKey(Arc<KeyMaterial>);

impl DataKey {
    /// A new random key. A directory's key comes from [`DataDir::key`](crate::DataDir::key) instead.
    pub fn generate() -> Result<DataKey, Error> {
        Ok(DataKey(Arc::new(KeyMaterial::generate()?)))
    }

    /// A known key, for tests and simulations.
    pub fn from_bytes(bytes: &[u8; 32]) -> DataKey {
        DataKey(Arc::new(KeyMaterial::from_array(bytes)))
    }

    /// Encrypts the contents of a small file, bound to `name`. The name stays readable. Each call derives a new key, so
    /// the number of calls is not limited.
    pub fn seal(&self, name: &str, contents: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(Envelope::seal(FileKind::Small, &self.0, None, name.as_bytes(), contents)?.0)
    }

    /// Decrypts the output of [`DataKey::seal`]. Any other bytes, including plaintext and a file that was sealed under
    /// another name, are [`Error::Corrupt`]. `path` is only used in errors.
    pub fn unseal(&self, name: &str, path: &Path, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, Error> {
        let envelope = Envelope::decode(FileKind::Small, path, sealed.to_vec())?;
        let (_, contents) = envelope.open(&self.0)?;
        if envelope.public() != name.as_bytes() {
            let written = String::from_utf8_lossy(envelope.public());
            return Err(Error::corrupt(path, 0, format!("it was written as {written:?}, not as {name:?}")));
        }
        Ok(contents)
    }

    /// Whether these bytes start like the output of [`DataKey::seal`].
    pub fn is_sealed(bytes: &[u8]) -> bool {
        bytes.starts_with(FileKind::Small.magic())
    }

    /// The contents of `KEYS`: this key, wrapped under each of `keys`.
    pub(crate) fn wrapped(&self, keys: &KeyRing) -> Result<Vec<u8>, Error> {
        Ok(Envelope::seal(FileKind::Keys, &self.0, Some(keys), &[], &[])?.0)
    }

    /// The key in the envelope of `KEYS`.
    pub(crate) fn unwrapped(envelope: &Envelope, keys: &KeyRing) -> Result<DataKey, Error> {
        let secret = envelope.root(keys)?;
        envelope.open(&secret)?;
        Ok(DataKey(Arc::new(secret)))
    }

    /// Whether this is the key in the envelope of `KEYS`.
    pub(crate) fn is_in(&self, envelope: &Envelope) -> bool {
        envelope.open(&self.0).is_ok()
    }

    pub(crate) fn cipher(&self, purpose: Purpose, salt: &[u8]) -> Result<Cipher, Error> {
        self.0.cipher(purpose, salt)
    }

    pub(crate) fn hmac(&self, purpose: Purpose) -> Result<hmac::Key, Error> {
        self.0.hmac(purpose)
    }

    pub(super) fn secret(&self) -> &KeyMaterial {
        &self.0
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DataKey").finish_non_exhaustive()
    }
}
