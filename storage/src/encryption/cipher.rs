//! Keys in memory, their derivation (HKDF-SHA-256), and AES-256-GCM. No file format lives here.

use std::fmt;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::{hkdf, hmac, rand};
use zeroize::Zeroizing;

use crate::Error;

pub(super) const KEY_BYTES: usize = 32;
pub(super) const NONCE_BYTES: usize = 12;
pub(super) const TAG_BYTES: usize = 16;
/// Bytes that [`Cipher::seal`] adds.
pub(crate) const SEAL_OVERHEAD: usize = NONCE_BYTES + TAG_BYTES;
/// Nonces drawn with one call to the random generator. A call costs more than encrypting a record.
const NONCES_AT_ONCE: usize = 64;

/// What a derived key is for. Keys for different purposes are independent.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Purpose {
    KeyId,
    Wrapping,
    File,
    LogSegment,
    CheckpointNames,
    CheckpointRecords,
}

impl Purpose {
    /// HKDF's `info`.
    fn label(self) -> &'static [u8] {
        match self {
            Purpose::KeyId => b"quorate key id",
            Purpose::Wrapping => b"quorate wrapping",
            Purpose::File => b"quorate file",
            Purpose::LogSegment => b"quorate log segment",
            Purpose::CheckpointNames => b"quorate checkpoint names",
            Purpose::CheckpointRecords => b"quorate checkpoint records",
        }
    }
}

/// A 256-bit key. It is on the heap, so that moving it leaves no copy, and it is erased when dropped.
pub(super) struct KeyMaterial(Box<Zeroizing<[u8; KEY_BYTES]>>);

impl KeyMaterial {
    pub(super) fn generate() -> Result<KeyMaterial, Error> {
        let mut secret = KeyMaterial::zero();
        rand::fill(secret.0.as_mut_slice()).map_err(failed)?;
        Ok(secret)
    }

    /// `None` unless there are exactly 32 bytes.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<KeyMaterial> {
        bytes.try_into().ok().map(KeyMaterial::from_array)
    }

    pub(super) fn from_array(bytes: &[u8; KEY_BYTES]) -> KeyMaterial {
        let mut secret = KeyMaterial::zero();
        secret.0.copy_from_slice(bytes);
        secret
    }

    pub(super) fn bytes(&self) -> &[u8] {
        self.0.as_slice()
    }

    pub(super) fn derive(&self, purpose: Purpose, salt: &[u8]) -> Result<KeyMaterial, Error> {
        let mut derived = KeyMaterial::zero();
        let extracted = hkdf::Salt::new(hkdf::HKDF_SHA256, salt).extract(self.bytes());
        let info = [purpose.label()];
        extracted.expand(&info, &AES_256_GCM).and_then(|key| key.fill(derived.0.as_mut_slice())).map_err(failed)?;
        Ok(derived)
    }

    pub(super) fn cipher(&self, purpose: Purpose, salt: &[u8]) -> Result<Cipher, Error> {
        let key = UnboundKey::new(&AES_256_GCM, self.derive(purpose, salt)?.bytes()).map_err(failed)?;
        Ok(Cipher(LessSafeKey::new(key)))
    }

    pub(super) fn hmac(&self, purpose: Purpose) -> Result<hmac::Key, Error> {
        Ok(hmac::Key::new(hmac::HMAC_SHA256, self.derive(purpose, &[])?.bytes()))
    }

    fn zero() -> KeyMaterial {
        KeyMaterial(Box::new(Zeroizing::new([0; KEY_BYTES])))
    }
}

/// An expanded AES-256-GCM key. AWS-LC erases it when it is dropped.
pub(crate) struct Cipher(LessSafeKey);

impl Cipher {
    /// Appends a random nonce, the encrypted `parts` and the tag to `out`. One key may do this at most 2³² times.
    pub(crate) fn seal(
        &self,
        nonces: &mut Nonces,
        context: &[u8],
        parts: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let nonce = nonces.draw()?;
        out.extend_from_slice(&nonce);
        self.seal_at(nonce, context, parts, out)
    }

    /// Decrypts the output of [`Cipher::seal`] into `plain`, replacing its contents. `None` if it is not authentic.
    pub(crate) fn open(&self, context: &[u8], sealed: &[u8], plain: &mut Vec<u8>) -> Option<()> {
        let (nonce, rest) = sealed.split_first_chunk()?;
        self.open_at(*nonce, context, rest, plain)
    }

    /// Appends the encrypted `parts` and the tag to `out`. The caller never repeats a nonce under this key.
    pub(super) fn seal_at(
        &self,
        nonce: [u8; NONCE_BYTES],
        context: &[u8],
        parts: &[&[u8]],
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let start = out.len();
        // Growing later would leave a copy of the plaintext in freed memory.
        out.reserve(parts.iter().map(|part| part.len()).sum::<usize>() + TAG_BYTES);
        for part in parts {
            out.extend_from_slice(part);
        }
        let text = out.get_mut(start..).unwrap_or_default();
        match self.0.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), text) {
            Ok(tag) => {
                out.extend_from_slice(tag.as_ref());
                Ok(())
            }
            Err(error) => {
                out.truncate(start);
                Err(failed(error))
            }
        }
    }

    /// Decrypts the output of [`Cipher::seal_at`] into `plain`, replacing its contents. `None` if it is not authentic.
    pub(super) fn open_at(
        &self,
        nonce: [u8; NONCE_BYTES],
        context: &[u8],
        sealed: &[u8],
        plain: &mut Vec<u8>,
    ) -> Option<()> {
        plain.clear();
        plain.extend_from_slice(sealed);
        let opened = self.0.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(context), plain);
        let length = opened.ok().map(|text| text.len());
        plain.truncate(length.unwrap_or(0));
        length.map(drop)
    }
}

impl fmt::Debug for Cipher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cipher").finish_non_exhaustive()
    }
}

/// Random nonces that have not been used yet.
#[derive(Debug, Default)]
pub(crate) struct Nonces(Vec<[u8; NONCE_BYTES]>);

impl Nonces {
    fn draw(&mut self) -> Result<[u8; NONCE_BYTES], Error> {
        if self.0.is_empty() {
            let mut drawn = vec![[0; NONCE_BYTES]; NONCES_AT_ONCE];
            rand::fill(drawn.as_flattened_mut()).map_err(failed)?;
            self.0 = drawn;
        }
        self.0.pop().ok_or_else(|| failed(Unspecified))
    }
}

/// Random bytes that are not secret, such as a salt.
pub(crate) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    rand::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

/// AWS-LC gives no reason. With valid lengths, it fails only without memory or a source of randomness.
fn failed(_: Unspecified) -> Error {
    Error::refused("the cryptography library failed")
}
