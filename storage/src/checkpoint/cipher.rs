//! Encrypts the records and the marker of a checkpoint. `ranges.rs` decides where they are stored.
//!
//! ```text
//! digest       = first 16 bytes of HMAC(key)
//! stored value = generation (8 bytes) | nonce | encrypted (key length u32 | key | value) | tag
//! ```
//!
//! Keys contain names and addresses, so sled sees only their digests. The tag also covers the stored key.
//!
//! A busy node writes more records than one key may encrypt with random nonces. So the key is derived from a random
//! *generation*, which changes with each process and after [`GENERATION_RECORDS_MAX`] records.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use aws_lc_rs::hmac;

use super::RecordChanges;
use crate::encryption::{Cipher, DataKey, Nonces, Purpose, random};
use crate::{Error, KeyValue};

const DIGEST_BYTES: usize = 16;
/// A quarter of the 2³² random nonces that AES-GCM allows for one key.
const GENERATION_RECORDS_MAX: u32 = if cfg!(test) { 3 } else { 1 << 30 };
/// Maximum keys that a load keeps expanded, about 600 bytes each. Each start of the node can add a generation.
const GENERATIONS_KEPT_MAX: usize = 4096;

type Generation = [u8; 8];

pub(super) struct RecordEncryptor {
    key: DataKey,
    names: hmac::Key,
    generation: Generation,
    cipher: Cipher,
    /// Records encrypted in this generation.
    used: u32,
    nonces: Nonces,
    /// Reused for each record.
    stored: Vec<u8>,
}

impl RecordEncryptor {
    pub(super) fn new(key: &DataKey) -> Result<RecordEncryptor, Error> {
        let (names, generation) = (key.hmac(Purpose::CheckpointNames)?, random()?);
        let cipher = key.cipher(Purpose::CheckpointRecords, &generation)?;
        let (nonces, stored) = (Nonces::default(), Vec::new());
        Ok(RecordEncryptor { key: key.clone(), names, generation, cipher, used: 0, nonces, stored })
    }

    pub(super) fn decryptor(&self) -> RecordDecryptor {
        RecordDecryptor { key: self.key.clone(), ciphers: BTreeMap::new(), plain: Vec::new() }
    }

    /// Stands for a key, and reveals nothing about it.
    pub(super) fn digest(&self, key: &[u8]) -> [u8; DIGEST_BYTES] {
        hmac::sign(&self.names, key).as_ref().first_chunk().copied().unwrap_or_default()
    }

    /// Adds a record to `out`, encrypted.
    pub(super) fn push(
        &mut self,
        out: &mut RecordChanges,
        stored_key: &[u8],
        key: &[u8],
        value: &[u8],
    ) -> Result<(), Error> {
        let mut stored = std::mem::take(&mut self.stored);
        stored.clear();
        self.seal(stored_key, &[&(key.len() as u32).to_le_bytes(), key, value], &mut stored)?;
        out.push(stored_key, Some(&stored));
        self.stored = stored;
        Ok(())
    }

    /// Appends the generation, a nonce, the encrypted `parts` and the tag to `out`.
    pub(super) fn seal(&mut self, context: &[u8], parts: &[&[u8]], out: &mut Vec<u8>) -> Result<(), Error> {
        if self.used == GENERATION_RECORDS_MAX {
            *self = RecordEncryptor::new(&self.key)?;
        }
        self.used += 1;
        out.extend_from_slice(&self.generation);
        self.cipher.seal(&mut self.nonces, context, parts, out)
    }
}

pub(super) struct RecordDecryptor {
    key: DataKey,
    ciphers: BTreeMap<u64, Cipher>,
    /// Reused for each record.
    plain: Vec<u8>,
}

impl RecordDecryptor {
    /// The record in a stored record; `None` if it is not authentic.
    pub(super) fn record(&mut self, stored_key: &[u8], stored: &[u8]) -> Option<KeyValue> {
        let (length, rest) = self.open(stored_key, stored)?.split_first_chunk()?;
        let (key, value) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some((key.to_vec(), value.to_vec()))
    }

    /// Decrypts the output of [`RecordEncryptor::seal`]; `None` if it is not authentic.
    pub(super) fn open(&mut self, context: &[u8], stored: &[u8]) -> Option<&[u8]> {
        let (generation, sealed): (&Generation, _) = stored.split_first_chunk()?;
        if self.ciphers.len() > GENERATIONS_KEPT_MAX {
            self.ciphers.clear();
        }
        let cipher = match self.ciphers.entry(u64::from_le_bytes(*generation)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(self.key.cipher(Purpose::CheckpointRecords, generation).ok()?),
        };
        cipher.open(context, sealed, &mut self.plain)?;
        Some(&self.plain)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn stored(encryptor: &mut RecordEncryptor, stored_key: &[u8]) -> Vec<u8> {
        let mut changes = RecordChanges::default();
        encryptor.push(&mut changes, stored_key, b"key", b"value").unwrap();
        changes.sorted().next().unwrap().1.unwrap().to_vec()
    }

    #[test]
    fn the_key_changes_before_its_nonces_run_out() {
        let mut encryptor = RecordEncryptor::new(&DataKey::generate().unwrap()).unwrap();
        let digest = encryptor.digest(b"key");
        let values: Vec<Vec<u8>> = (0..7).map(|_| stored(&mut encryptor, &digest)).collect();
        assert_eq!(values.iter().map(|value| &value[..8]).collect::<BTreeSet<_>>().len(), 3, "generations");
        assert_eq!(values.iter().map(|value| &value[8..20]).collect::<BTreeSet<_>>().len(), 7, "nonces");
        assert_eq!(encryptor.digest(b"key"), digest);
        let mut decryptor = encryptor.decryptor();
        for value in &values {
            assert_eq!(decryptor.record(&digest, value), Some((b"key".to_vec(), b"value".to_vec())));
        }
    }

    #[test]
    fn a_record_decrypts_only_under_its_own_stored_key() {
        let mut encryptor = RecordEncryptor::new(&DataKey::generate().unwrap()).unwrap();
        let value = stored(&mut encryptor, b"here");
        assert_eq!(encryptor.decryptor().record(b"there", &value), None);
    }
}
