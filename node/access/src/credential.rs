//! The text form of an API key: `qk_<id>_<secret>`. The 16-character id names the key and is safe to log. The secret
//! carries 256 random bits and a checksum over both parts, so a typo (or a scanner's match in a log) can be
//! distinguished from a wrong key without asking the cluster. Only hashes leave this file. The registry knows which
//! keys exist.

use aws_lc_rs::rand;
use data_encoding::{Encoding, Specification};
use machine::key::{KeyId, SecretHash};
use sha2::{Digest, Sha256};
use std::{fmt, sync::LazyLock};
use subtle::ConstantTimeEq;
use units::credentials::{ID_CHARS, TAIL_CHARS};
use zeroize::{Zeroize, ZeroizeOnDrop, Zeroizing};

pub use units::credentials::{KEY_PREFIX as PREFIX, without_secrets};

/// Random bytes of a secret.
const SECRET_BYTES: usize = 32;
/// The secret and its checksum.
const TAIL_BYTES: usize = SECRET_BYTES + 4;
/// Characters of a whole key.
pub const TEXT_CHARS: usize = PREFIX.len() + ID_CHARS + 1 + TAIL_CHARS;

/// RFC 4648 base32, lower case, without padding. Ids use the same alphabet, and a double click selects the whole text.
static BASE32: LazyLock<Option<Encoding>> = LazyLock::new(|| {
    let mut specification = Specification::new();
    specification.symbols.push_str("abcdefghijklmnopqrstuvwxyz234567");
    specification.encoding().ok()
});

/// A complete credential, generated or presented. Its secret is zeroed on drop and never printed.
#[derive(Zeroize, ZeroizeOnDrop)]
pub struct Credential {
    #[zeroize(skip)]
    id: KeyId,
    secret: [u8; SECRET_BYTES],
}

/// Why a text is not a key in the Quorate format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The text has another format. It may be an imported key or another kind of token.
    #[error("this is not a key of the form qk_<id>_<secret>")]
    Foreign,
    /// The text has the prefix, but its length, alphabet or checksum is wrong: it is mistyped or truncated.
    #[error("this key is mistyped or truncated: its checksum does not match")]
    Mistyped,
}

/// The system's source of random bytes failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the system's random number generator failed")]
pub struct NoRandomness;

impl Credential {
    /// Generates a credential with a random id and secret.
    ///
    /// # Errors
    /// [`NoRandomness`] if the system's random source fails.
    pub fn generate() -> Result<Self, NoRandomness> {
        let mut id = [0; 10];
        rand::fill(&mut id).map_err(|_| NoRandomness)?;
        Self::generate_for(KeyId(id))
    }

    /// Generates a new secret for an existing key, to rotate it.
    ///
    /// # Errors
    /// [`NoRandomness`] if the system's random source fails.
    pub fn generate_for(id: KeyId) -> Result<Self, NoRandomness> {
        let mut secret = [0; SECRET_BYTES];
        rand::fill(&mut secret).map_err(|_| NoRandomness)?;
        Ok(Self { id, secret })
    }

    /// Parses a presented key.
    ///
    /// # Errors
    /// [`Malformed`] distinguishes a typo from a foreign format. Clients never see the difference.
    pub fn parse(text: &str) -> Result<Self, Malformed> {
        let rest = text.strip_prefix(PREFIX).ok_or(Malformed::Foreign)?;
        let (id_text, tail) = rest.split_once('_').ok_or(Malformed::Mistyped)?;
        let id = id_text.parse().map_err(|_| Malformed::Mistyped)?;
        if tail.len() != TAIL_CHARS {
            return Err(Malformed::Mistyped);
        }
        let mut bytes = Zeroizing::new([0; TAIL_BYTES]);
        let base32 = BASE32.as_ref().ok_or(Malformed::Mistyped)?;
        base32.decode_mut(tail.as_bytes(), bytes.as_mut()).map_err(|_| Malformed::Mistyped)?;
        let (secret, checksum) = bytes.split_first_chunk::<SECRET_BYTES>().ok_or(Malformed::Mistyped)?;
        if checksum != checksum_of(id, secret) {
            return Err(Malformed::Mistyped);
        }
        Ok(Self { id, secret: *secret })
    }

    /// The public part.
    #[must_use]
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// The SHA-256 of the secret, which is what the cluster stores.
    #[must_use]
    pub fn hash(&self) -> SecretHash {
        SecretHash(Sha256::digest(self.secret).into())
    }

    /// The whole text, to be shown once.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        let mut tail = Zeroizing::new(Vec::with_capacity(TAIL_BYTES));
        tail.extend_from_slice(&self.secret);
        tail.extend_from_slice(&checksum_of(self.id, &self.secret));
        let encoded = Zeroizing::new(BASE32.as_ref().map(|base32| base32.encode(&tail)).unwrap_or_default());
        Zeroizing::new(format!("{PREFIX}{}_{}", self.id, encoded.as_str()))
    }
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Credential({PREFIX}{}_…)", self.id)
    }
}

/// The lookup hash of an imported key: the SHA-256 of its whole text.
#[must_use]
pub fn hash_of_text(text: &str) -> SecretHash {
    SecretHash(Sha256::digest(text.as_bytes()).into())
}

/// Compares two hashes in constant time.
#[must_use]
pub fn same(one: &SecretHash, other: &SecretHash) -> bool {
    // Compare 64-bit words rather than bytes: each comparison is a call that the compiler cannot optimize.
    let words = |hash: &SecretHash| -> [u64; 4] {
        std::array::from_fn(|word| hash.0.as_chunks().0.get(word).copied().map_or(0, u64::from_ne_bytes))
    };
    words(one).ct_eq(&words(other)).into()
}

fn checksum_of(id: KeyId, secret: &[u8; SECRET_BYTES]) -> [u8; 4] {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&id.0);
    hasher.update(secret);
    hasher.finalize().to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fixed() -> Credential {
        Credential { id: KeyId([7; 10]), secret: [0xab; SECRET_BYTES] }
    }

    #[test]
    fn logs_hold_the_id_of_a_key_and_not_its_secret() {
        let key = Credential::generate().unwrap();
        let (text, id) = (key.text(), key.id());
        for (logged, expected) in [
            ("/a/b".to_owned(), "/a/b".to_owned()),
            (format!("/a/{}/b", *text), format!("/a/qk_{id}_…/b")),
            (format!("{0}.{0}", *text), format!("qk_{id}_….qk_{id}_…")),
            (format!("/qk_{id}"), format!("/qk_{id}")),
            ("/qk_".to_owned(), "/qk_".to_owned()),
            (text.to_uppercase(), format!("qk_{}_…", id.to_string().to_uppercase())),
            ("/QK_TEAM/keyJob".to_owned(), "/QK_TEAM/keyJob".to_owned()),
            ("/a/eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJhIn0.c2ln/b".to_owned(), "/a/REDACTED/b".to_owned()),
            ("qk_aaaaaaaaaaaaaaqk_secretsecretsecret".to_owned(), "qk_aaaaaaaaaaaaaaqk_…".to_owned()),
            // Keys with parts missing.
            (text.replacen('_', "", 2).replacen("qk", "qk_", 1), format!("qk_{id}_…")),
            (format!("qk_{}", &text[20..]), format!("qk_{}_…", &text[20..36])),
        ] {
            assert_eq!(without_secrets(&logged), expected);
        }
    }

    #[test]
    fn the_key_format_is_frozen() {
        // Every later release must be able to parse keys that were already issued.
        assert_eq!(
            fixed().text().as_str(),
            "qk_a4dqobyha4dqobyh_vov2xk5lvov2xk5lvov2xk5lvov2xk5lvov2xk5lvov2xk5lvov4uzufye"
        );
    }

    #[test]
    fn debug_output_omits_the_secret() {
        let text = format!("{:?}", fixed());
        assert_eq!(text, "Credential(qk_a4dqobyha4dqobyh_…)");
    }

    #[test]
    fn two_keys_differ() {
        assert_ne!(Credential::generate().unwrap().text(), Credential::generate().unwrap().text());
    }

    #[test]
    fn text_without_the_key_prefix_is_foreign() {
        for text in ["", "eyJhbGciOiJIUzI1NiJ9.e30.x", "QK_A_B", "secret"] {
            assert_eq!(Credential::parse(text).unwrap_err(), Malformed::Foreign);
        }
    }

    #[test]
    fn a_cut_or_padded_key_is_mistyped() {
        let text = fixed().text();
        for length in PREFIX.len()..text.len() {
            assert_eq!(Credential::parse(&text[..length]).unwrap_err(), Malformed::Mistyped);
        }
        assert_eq!(Credential::parse(&format!("{}a", text.as_str())).unwrap_err(), Malformed::Mistyped);
    }

    proptest! {
        #[test]
        fn keys_round_trip_through_text(id: [u8; 10], secret: [u8; SECRET_BYTES]) {
            let credential = Credential { id: KeyId(id), secret };
            let text = credential.text();
            prop_assert_eq!(text.len(), TEXT_CHARS);
            let read = Credential::parse(&text).unwrap();
            prop_assert_eq!(read.id(), credential.id());
            prop_assert!(same(&read.hash(), &credential.hash()));
        }

        #[test]
        fn one_wrong_character_is_a_typo(place in PREFIX.len()..TEXT_CHARS, letter in "[a-z2-7]") {
            let text = fixed().text();
            let mut changed = text.as_str().to_owned();
            changed.replace_range(place..=place, &letter);
            prop_assume!(changed != *text);
            prop_assert!(matches!(Credential::parse(&changed), Err(Malformed::Mistyped)));
        }
    }

    #[test]
    fn hashes_that_differ_in_any_byte_are_not_the_same() {
        let one = SecretHash([7; 32]);
        assert!(same(&one, &one));
        for byte in 0..32 {
            let mut other = one;
            other.0[byte] ^= 1;
            assert!(!same(&one, &other), "{byte}");
        }
    }
}
