//! The envelope: the start of every encrypted file except log segments and the checkpoint. Little endian:
//!
//! ```text
//! envelope = magic | format u32 | slots u32 | public length u32 | private length u32 | salt (32 bytes)
//!            | slots | public | encrypted private | tag | crc u32 of all this
//! ```
//!
//! The file's key is derived from a root key and the salt. The root key is in the slots, or is the directory's data key.
//! The tag authenticates all that precedes it. The checksum distinguishes damage from a wrong key.

use std::path::{Path, PathBuf};

use zeroize::Zeroizing;

use super::cipher::{Cipher, KeyMaterial, NONCE_BYTES, Purpose, TAG_BYTES, random};
use super::key_ring::{EncryptionKeyId, KEYS_MAX, KeyRing, SLOT_BYTES, slot_ids};
use crate::Error;
use crate::fs::File;

/// The format that this release writes, and the newest that it reads.
const FORMAT: u32 = 1;
const SALT_AT: usize = 24;
const SALT_BYTES: usize = 32;
const FIXED_BYTES: usize = SALT_AT + SALT_BYTES;
const CRC_BYTES: usize = 4;
/// The size of an envelope without slots and parts.
pub(super) const EMPTY_BYTES: usize = FIXED_BYTES + TAG_BYTES + CRC_BYTES;
/// Maximum size of the public and the private part together. A greater length indicates damage.
const PARTS_BYTES_MAX: usize = 1 << 30;
/// The nonces of chunks end in 0 or 1.
const NONCE: [u8; NONCE_BYTES] = [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 2];

/// What an encrypted file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileKind {
    Keys,
    Small,
    Snapshot,
    Backup,
}

impl FileKind {
    pub(crate) fn magic(self) -> &'static [u8; 8] {
        match self {
            FileKind::Keys => b"QUORKEY\n",
            FileKind::Small => b"QUOREFL\n",
            FileKind::Snapshot => b"QUORESN\n",
            FileKind::Backup => b"QUOREBK\n",
        }
    }

    fn name(self) -> &'static str {
        match self {
            FileKind::Keys => "the file of a directory's data key",
            FileKind::Small => "an encrypted file",
            FileKind::Snapshot => "an encrypted snapshot",
            FileKind::Backup => "an encrypted backup",
        }
    }
}

/// An envelope with a valid checksum. It is not authentic before [`Envelope::open`] has succeeded.
#[derive(Debug)]
pub(crate) struct Envelope {
    path: PathBuf,
    kind: FileKind,
    bytes: Vec<u8>,
    public_at: usize,
    private_at: usize,
}

impl Envelope {
    /// Encodes an envelope with a new salt, and returns it with the file's key. With `keys`, it holds `root`.
    pub(super) fn seal(
        kind: FileKind,
        root: &KeyMaterial,
        keys: Option<&KeyRing>,
        public: &[u8],
        private: &[u8],
    ) -> Result<(Vec<u8>, Cipher), Error> {
        let parts = public.len().saturating_add(private.len());
        if parts > PARTS_BYTES_MAX {
            return Err(Error::refused(format!("encrypting {parts} bytes in one piece")));
        }
        let slots = keys.map(|keys| keys.wrap(root, kind.magic())).transpose()?.unwrap_or_default();
        let salt = random::<SALT_BYTES>()?;
        let mut bytes = kind.magic().to_vec();
        for number in [FORMAT, (slots.len() / SLOT_BYTES) as u32, public.len() as u32, private.len() as u32] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for part in [salt.as_slice(), &slots, public] {
            bytes.extend_from_slice(part);
        }
        let cipher = root.cipher(Purpose::File, &salt)?;
        cipher.seal_at(NONCE, &bytes.clone(), &[private], &mut bytes)?;
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
        Ok((bytes, cipher))
    }

    /// Reads the envelope at the start of a file.
    pub(crate) fn read(kind: FileKind, path: &Path, file: &dyn File) -> Result<Envelope, Error> {
        let failed = |error| Error::io(path, "read", error);
        let file_bytes = usize::try_from(file.len().map_err(failed)?).unwrap_or(usize::MAX);
        let start = |length: usize| -> Result<Vec<u8>, Error> {
            // A damaged length must not ask for more memory than the file could fill.
            let mut bytes = vec![0; length.min(file_bytes)];
            let read = file.read_at(&mut bytes, 0).map_err(failed)?;
            bytes.truncate(read);
            Ok(bytes)
        };
        let [.., end] = offsets(kind, path, &start(FIXED_BYTES)?)?;
        Envelope::decode(kind, path, start(end)?)
    }

    /// Decodes bytes that are one envelope and nothing else.
    pub(crate) fn decode(kind: FileKind, path: &Path, bytes: Vec<u8>) -> Result<Envelope, Error> {
        let [public_at, private_at, end] = offsets(kind, path, &bytes)?;
        if bytes.len() != end {
            let what = format!("the header's lengths add up to {end} bytes, but the file has {}", bytes.len());
            return Err(Error::corrupt(path, 12, what));
        }
        if bytes.split_last_chunk().is_none_or(|(rest, crc)| crc32fast::hash(rest) != u32::from_le_bytes(*crc)) {
            return Err(Error::corrupt(path, 0, "the header does not match its checksum"));
        }
        // Checked after the checksum, so that a damaged format number is not mistaken for a newer format.
        match number(&bytes, 8) as u32 {
            FORMAT => Ok(Envelope { path: path.to_owned(), kind, bytes, public_at, private_at }),
            0 => Err(Error::corrupt(path, 8, "invalid format number")),
            found => Err(Error::Newer { file: path.to_owned(), found, supported: FORMAT }),
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The envelope's size, which is the offset of the first chunk.
    pub(super) fn end(&self) -> u64 {
        self.bytes.len() as u64
    }

    /// The keys that have a slot.
    pub(crate) fn key_ids(&self) -> Vec<EncryptionKeyId> {
        slot_ids(self.part(FIXED_BYTES, self.public_at))
    }

    pub(super) fn public(&self) -> &[u8] {
        self.part(self.public_at, self.private_at)
    }

    /// The root key, from a slot.
    pub(super) fn root(&self, keys: &KeyRing) -> Result<KeyMaterial, Error> {
        keys.require_one_of(self.key_ids()).map_err(|problem| Error::key(&self.path, problem))?;
        let root = keys.open_slots(self.part(FIXED_BYTES, self.public_at), self.kind.magic());
        root.ok_or_else(|| Error::corrupt(&self.path, FIXED_BYTES as u64, "the wrapped key fails authentication"))
    }

    /// Authenticates the envelope. Returns the file's key and the private part.
    pub(super) fn open(&self, root: &KeyMaterial) -> Result<(Cipher, Zeroizing<Vec<u8>>), Error> {
        let cipher = root.cipher(Purpose::File, self.part(SALT_AT, FIXED_BYTES))?;
        let sealed = self.part(self.private_at, self.bytes.len() - CRC_BYTES);
        let mut private = Zeroizing::new(Vec::new());
        if cipher.open_at(NONCE, self.part(0, self.private_at), sealed, &mut private).is_some() {
            return Ok((cipher, private));
        }
        let what = match self.kind {
            FileKind::Keys | FileKind::Backup => "the header fails authentication: it was altered",
            FileKind::Small | FileKind::Snapshot => {
                "the file fails authentication: it was altered, or belongs to another data directory"
            }
        };
        Err(Error::corrupt(&self.path, 0, what))
    }

    fn part(&self, start: usize, end: usize) -> &[u8] {
        self.bytes.get(start..end).unwrap_or_default()
    }
}

/// Where the public part and the private part start, and where the envelope ends.
fn offsets(kind: FileKind, path: &Path, bytes: &[u8]) -> Result<[usize; 3], Error> {
    if !bytes.starts_with(kind.magic()) {
        return Err(Error::corrupt(path, 0, format!("not {}", kind.name())));
    }
    let [slots, public, private] = [12, 16, 20].map(|at| number(bytes, at));
    if slots > KEYS_MAX || public.saturating_add(private) > PARTS_BYTES_MAX {
        return Err(Error::corrupt(path, 12, "invalid header length"));
    }
    let public_at = FIXED_BYTES + slots * SLOT_BYTES;
    Ok([public_at, public_at + public, public_at + public + private + TAG_BYTES + CRC_BYTES])
}

fn number(bytes: &[u8], at: usize) -> usize {
    bytes.get(at..).and_then(|rest| rest.first_chunk()).map_or(0, |chunk| u32::from_le_bytes(*chunk) as usize)
}
