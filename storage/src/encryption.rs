//! Encryption at rest: the keys, and the constructions that the stores share. `docs/internals/encryption.md` has every
//! byte of the formats.
//!
//! The operator's key file is a [`KeyRing`]. Its keys encrypt only other keys: the [`DataKey`] of a directory, and the
//! key of each backup. Rotating them therefore rewrites one small file. Each stored file is encrypted with AES-256-GCM
//! under a key of its own, which HKDF derives from the data key.
//!
//! | to encrypt | write with | read with |
//! | --- | --- | --- |
//! | a directory | [`DataDir::open_with`](crate::DataDir::open_with) | the same, or [`data_key`](crate::layout::data_key) |
//! | a small file | [`DataKey::seal`] | [`DataKey::unseal`] |
//! | a backup | [`Encryptor::for_backup`] | [`EncryptedBackup`] |
//!
//! **Not here**: where the key file is, when it is read, and what the encrypted bytes mean.

mod backup;
mod chunks;
mod cipher;
mod data_key;
mod envelope;
mod key_ring;

pub use backup::{EncryptedBackup, UnlockedBackup};
pub use chunks::{CHUNK_BYTES, Encryptor};
pub use data_key::DataKey;
pub use key_ring::{EncryptionKeyId, KEY_FILE_BYTES_MAX, KEYS_MAX, KeyFileError, KeyProblem, KeyRing};

pub(crate) use chunks::{Decryptor, snapshot_content_bytes};
pub(crate) use cipher::{Cipher, Nonces, Purpose, SEAL_OVERHEAD, random};
pub(crate) use envelope::{Envelope, FileKind};
