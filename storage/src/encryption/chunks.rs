//! Large files: an envelope, then the contents in encrypted chunks of 64 KiB.
//!
//! Each file has a key of its own, so a chunk's nonce is its number and a flag that marks the last chunk. A chunk
//! therefore decrypts only at its place in its file, and a file that was cut between two chunks does not decrypt.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::{fmt, io};

use super::cipher::{Cipher, KeyMaterial, NONCE_BYTES, TAG_BYTES};
use super::envelope::{EMPTY_BYTES, Envelope, FileKind};
use super::{DataKey, KeyRing};
use crate::Error;
use crate::fs::File;

/// Contents in each chunk except the last. The last has at least one byte, unless it is the only one.
pub const CHUNK_BYTES: usize = 64 << 10;
const STORED_CHUNK_BYTES: u64 = (CHUNK_BYTES + TAG_BYTES) as u64;

/// Encrypts one file as its contents arrive. It does no I/O: the caller stores or sends all output, in order.
pub struct Encryptor {
    cipher: Cipher,
    envelope_bytes: u64,
    /// Empty once it has been output.
    envelope: Vec<u8>,
    /// The contents of the next chunk. It is held back until it is known whether it is the last.
    pending: Vec<u8>,
    number: u64,
}

impl Encryptor {
    /// Starts a backup that each of `keys` decrypts. `public` can be read without a key, and is authenticated.
    /// `private` is encrypted, and is read separately from the contents.
    pub fn for_backup(keys: &KeyRing, public: &[u8], private: &[u8]) -> Result<Encryptor, Error> {
        Envelope::seal(FileKind::Backup, &KeyMaterial::generate()?, Some(keys), public, private).map(Encryptor::after)
    }

    pub(crate) fn for_snapshot(key: &DataKey) -> Result<Encryptor, Error> {
        Envelope::seal(FileKind::Snapshot, key.secret(), None, &[], &[]).map(Encryptor::after)
    }

    /// The size of the whole output for contents of this size.
    pub fn file_bytes(&self, content_bytes: u64) -> u64 {
        let tags = content_bytes.div_ceil(CHUNK_BYTES as u64).max(1) * TAG_BYTES as u64;
        content_bytes.saturating_add(self.envelope_bytes + tags)
    }

    /// Takes the next contents, and appends the output that is ready to `out`. That may be nothing.
    pub fn push(&mut self, mut contents: &[u8], out: &mut Vec<u8>) -> Result<(), Error> {
        out.append(&mut self.envelope);
        while let Some((head, rest)) = contents.split_at_checked(CHUNK_BYTES - self.pending.len())
            && !rest.is_empty()
        {
            self.cipher.seal_at(nonce(self.number, false), &[], &[&self.pending, head], out)?;
            self.pending.clear();
            self.number += 1;
            contents = rest;
        }
        self.pending.extend_from_slice(contents);
        Ok(())
    }

    /// Appends the rest of the output to `out`. Without it, the file does not decrypt.
    pub fn finish(mut self, out: &mut Vec<u8>) -> Result<(), Error> {
        out.append(&mut self.envelope);
        self.cipher.seal_at(nonce(self.number, true), &[], &[&self.pending], out)
    }

    fn after((envelope, cipher): (Vec<u8>, Cipher)) -> Encryptor {
        let pending = Vec::with_capacity(CHUNK_BYTES);
        Encryptor { cipher, envelope_bytes: envelope.len() as u64, envelope, pending, number: 0 }
    }
}

/// The contents of an encrypted file, as a read-only file. It returns only authenticated bytes. Reading the last byte
/// also proves that the file ends there. A read error of the kind `InvalidData` contains an [`Error::Corrupt`].
pub(crate) struct Decryptor {
    path: PathBuf,
    file: Box<dyn File>,
    cipher: Cipher,
    /// The offsets in the file at which the chunks start and end.
    start: u64,
    end: u64,
    content_bytes: u64,
    /// Consecutive reads usually share a chunk.
    latest: Mutex<LatestChunk>,
}

#[derive(Default)]
struct LatestChunk {
    number: Option<u64>,
    stored: Vec<u8>,
    contents: Vec<u8>,
}

impl Decryptor {
    pub(crate) fn of_snapshot(path: &Path, file: Box<dyn File>, key: &DataKey) -> Result<Decryptor, Error> {
        let envelope = Envelope::read(FileKind::Snapshot, path, file.as_ref())?;
        let (cipher, _) = envelope.open(key.secret())?;
        Decryptor::after(&envelope, file, cipher)
    }

    pub(super) fn after(envelope: &Envelope, file: Box<dyn File>, cipher: Cipher) -> Result<Decryptor, Error> {
        let (path, start) = (envelope.path().to_owned(), envelope.end());
        let end = file.len().map_err(|error| Error::io(&path, "read", error))?;
        let Some(content_bytes) = content_bytes(end.saturating_sub(start)) else {
            return Err(Error::corrupt(&path, end, "the file ends before its last chunk does"));
        };
        let decryptor = Decryptor { path, file, cipher, start, end, content_bytes, latest: Mutex::default() };
        if content_bytes == 0 {
            // No read would ever reach this chunk.
            decryptor.decrypt(0, &mut LatestChunk::default())?;
        }
        Ok(decryptor)
    }

    fn decrypt(&self, number: u64, chunk: &mut LatestChunk) -> Result<(), Error> {
        if chunk.number == Some(number) {
            return Ok(());
        }
        chunk.number = None;
        let at = self.start + number * STORED_CHUNK_BYTES;
        let length = STORED_CHUNK_BYTES.min(self.end - at);
        chunk.stored.resize(length as usize, 0);
        let read = self.file.read_at(&mut chunk.stored, at).map_err(|error| Error::io(&self.path, "read", error))?;
        chunk.stored.truncate(read);
        let nonce = nonce(number, at + length == self.end);
        if self.cipher.open_at(nonce, &[], &chunk.stored, &mut chunk.contents).is_none() {
            let what = "the chunk fails authentication: the file is damaged, incomplete or altered";
            return Err(Error::corrupt(&self.path, at, what));
        }
        chunk.number = Some(number);
        Ok(())
    }
}

impl File for Decryptor {
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut chunk = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let wanted = self.content_bytes.saturating_sub(offset).min(into.len() as u64) as usize;
        let mut filled = 0;
        while filled < wanted {
            let at = offset + filled as u64;
            self.decrypt(at / CHUNK_BYTES as u64, &mut chunk).map_err(Error::into_io)?;
            let mut rest = chunk.contents.get((at % CHUNK_BYTES as u64) as usize..).unwrap_or_default();
            match io::Read::read(&mut rest, into.get_mut(filled..wanted).unwrap_or_default())? {
                0 => break,
                copied => filled += copied,
            }
        }
        Ok(filled)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.content_bytes)
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }

    fn forget(&self) -> io::Result<()> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).number = None;
        self.file.forget()
    }

    fn is_at(&self, path: &Path) -> io::Result<bool> {
        self.file.is_at(path)
    }

    fn write_at(&self, _: &[u8], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn truncate(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn reserve(&self, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn release(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The size of the contents of an encrypted snapshot file of this size; 0 if no such file has this size.
pub(crate) fn snapshot_content_bytes(file_bytes: u64) -> u64 {
    content_bytes(file_bytes.saturating_sub(EMPTY_BYTES as u64)).unwrap_or(0)
}

/// The size of the contents in chunks of this total size; `None` if no contents give this size.
fn content_bytes(stored: u64) -> Option<u64> {
    let chunks = stored.div_ceil(STORED_CHUNK_BYTES).max(1);
    let contents = stored.checked_sub(chunks * TAG_BYTES as u64)?;
    (contents.div_ceil(CHUNK_BYTES as u64).max(1) == chunks).then_some(contents)
}

/// The number as 11 bytes, big endian, then the flag.
fn nonce(number: u64, is_last: bool) -> [u8; NONCE_BYTES] {
    let [_, _, _, _, nonce @ ..] = (u128::from(number) << 8 | u128::from(is_last)).to_be_bytes();
    nonce
}

impl fmt::Debug for Encryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Encryptor").field("number", &self.number).finish_non_exhaustive()
    }
}

impl fmt::Debug for Decryptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Decryptor").field("path", &self.path).finish_non_exhaustive()
    }
}
