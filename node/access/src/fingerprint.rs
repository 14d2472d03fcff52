//! Fingerprints: the keys by which a node caches tokens and the decisions about them.
//!
//! A fingerprint is SipHash-2-4 with 128 bits of output, under a random key that never leaves the process. SipHash is a
//! pseudorandom function (Aumasson and Bernstein, 2012), so a client can neither compute a fingerprint nor search for
//! two texts that share one. It hashes a token several times faster than SHA-256 on CPUs without SHA extensions.

use siphasher::sip128::{Hasher128, SipHasher24};
use std::{
    hash::{BuildHasher, Hasher, RandomState},
    sync::LazyLock,
};

/// The standard library seeds `RandomState` with 128 bits from the operating system, and cannot fail to.
static KEYED: LazyLock<SipHasher24> = LazyLock::new(|| {
    let random = RandomState::new();
    SipHasher24::new_with_keys(random.hash_one(0), random.hash_one(1))
});

/// A keyed hash that is meaningful only within this process. It does not reveal its input.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Fingerprint([u8; 16]);

impl Fingerprint {
    /// Hashes a list of texts. Their lengths are hashed too, so the same bytes split differently give another result.
    pub(crate) fn of(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Self {
        let mut hasher = *KEYED;
        for part in parts {
            hasher.write_usize(part.as_ref().len());
            hasher.write(part.as_ref());
        }
        Self(hasher.finish128().as_bytes())
    }
}

impl std::fmt::Debug for Fingerprint {
    /// Hides the value: a client that never sees one has nothing to analyse.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Fingerprint(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_byte_and_every_boundary_changes_the_fingerprint() {
        let text = [b'a'; 700];
        assert_eq!(Fingerprint::of([text]), Fingerprint::of([text]));
        for index in 0..text.len() {
            let mut other = text;
            other[index] = b'b';
            assert_ne!(Fingerprint::of([other]), Fingerprint::of([text]), "{index}");
        }
        assert_ne!(Fingerprint::of(["ab", "c"]), Fingerprint::of(["a", "bc"]));
    }

    #[test]
    fn the_key_is_not_the_default_one() {
        assert_ne!(KEYED.keys(), SipHasher24::new().keys());
    }
}
