//! Hashes that replace values, so that programs can still compare them for equality. They are keyed (HMAC-SHA-256):
//! without the key, a reader cannot brute-force the card or address behind a hash, however few candidates there are.

use arc_swap::ArcSwapOption;
use aws_lc_rs::hmac;
use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

/// Minimum key length. Shorter keys could be brute-forced.
pub const HASH_KEY_BYTES_MIN: usize = 16;
/// Bytes of a hash that are output. Among 10^15 values, the probability of a collision is 1 in 10^9.
const SHOWN_BYTES: usize = 16;

/// The hash key of a rule. It can change while responses are being masked.
#[derive(Default)]
pub(crate) struct HashKey {
    key: ArcSwapOption<hmac::Key>,
    is_told: AtomicBool,
}

impl HashKey {
    /// Sets or clears the key. Returns true on the first call, and whenever a key appears or disappears.
    pub(crate) fn set(&self, key: Option<&[u8]>) -> bool {
        let key = key.map(|key| Arc::new(hmac::Key::new(hmac::HMAC_SHA256, key)));
        let is_there = key.is_some();
        let before = self.key.swap(key);
        !self.is_told.swap(true, Ordering::Relaxed) || before.is_some() != is_there
    }

    /// Hashes a value. Returns `None` while there is no key.
    pub(crate) fn hash(&self, value: &str) -> Option<String> {
        let tag = hmac::sign(self.key.load().as_ref()?, value.as_bytes());
        tag.as_ref().get(..SHOWN_BYTES).map(hex::encode)
    }
}

impl fmt::Debug for HashKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HashKey")
    }
}
