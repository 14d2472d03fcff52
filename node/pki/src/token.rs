//! Join tokens. Each admits one node, or the nodes of a pool. A token is the seed of a signing key, and the joining
//! node never sends it. The node signs its request with that key, so an attacker who sees the request cannot use it to
//! join. The cluster stores the public key. The token also carries a hash of the CA certificate, by which the joining
//! node authenticates the cluster.

use super::{PkiError, random, sha256};
use aws_lc_rs::{
    hmac,
    signature::{ED25519, Ed25519KeyPair, KeyPair, UnparsedPublicKey},
};
use data_encoding::BASE64URL_NOPAD;
use machine::{Wall, token::TokenSpec};
use std::{fmt, str::FromStr};
use zeroize::Zeroizing;

/// Default lifetime of a join token.
pub const TOKEN_LIFE_MS: u64 = 60 * 60 * 1000;
/// Maximum lifetime of a join token.
pub const TOKEN_LIFE_MAX_MS: u64 = 30 * 24 * 60 * 60 * 1000;
/// Maximum lifetime of a pool's token. Longer, because it is embedded in machine templates and can be revoked.
pub const POOL_TOKEN_LIFE_MAX_MS: u64 = 366 * 24 * 60 * 60 * 1000;

/// Domain separation prefix for signed requests, so that a signature is not valid for any other purpose.
const REQUEST: &[u8] = b"quorate join request 1\n";
/// Domain separation prefix for the cluster's response.
const ANSWER: &[u8] = b"quorate join answer 1\n";
/// Label for deriving the response key from the seed.
const REPLY_KEY: &[u8] = b"quorate join reply key 1\n";

/// A join token.
#[derive(Clone)]
pub struct JoinToken {
    seed: Zeroizing<[u8; 32]>,
    public_key: [u8; 32],
    /// The first half of the SHA-256 of a CA certificate.
    authority: [u8; 16],
}

/// A text that is not a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this is not a join token: it begins with qj_ and is printed by `quorate init` and `quoratectl cluster join-token`; copy all of it"
)]
pub struct InvalidToken;

impl JoinToken {
    /// Creates a token for a cluster whose active CA has this fingerprint.
    ///
    /// # Errors
    /// No random bytes.
    pub fn create(authority_sha256: [u8; 32]) -> Result<Self, PkiError> {
        let mut authority = [0; 16];
        authority.iter_mut().zip(authority_sha256).for_each(|(to, from)| *to = from);
        Self::new(Zeroizing::new(random()?), authority).ok_or_else(|| PkiError::Crypto("no signing key".to_owned()))
    }

    fn new(seed: Zeroizing<[u8; 32]>, authority: [u8; 16]) -> Option<Self> {
        let key = Ed25519KeyPair::from_seed_unchecked(&*seed).ok()?;
        let public_key = key.public_key().as_ref().try_into().ok()?;
        Some(Self { seed, public_key, authority })
    }

    /// The public key, by which the cluster identifies the token.
    #[must_use]
    pub const fn public_key(&self) -> [u8; 32] {
        self.public_key
    }

    /// The part of the token that the cluster stores.
    #[must_use]
    pub fn spec(&self, learner: bool, not_after: Wall) -> TokenSpec {
        TokenSpec { public_key: self.public_key, reply_key: self.reply_key(), learner, not_after }
    }

    fn reply_key(&self) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &*self.seed), REPLY_KEY);
        let mut key = [0; 32];
        key.iter_mut().zip(tag.as_ref()).for_each(|(to, from)| *to = *from);
        key
    }

    /// Signs a join statement.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn sign(&self, statement: &[u8]) -> Result<Vec<u8>, PkiError> {
        let key = Ed25519KeyPair::from_seed_unchecked(&*self.seed)
            .map_err(|_| PkiError::Crypto("the join token cannot sign".to_owned()))?;
        Ok(key.sign(&[REQUEST, statement].concat()).as_ref().to_vec())
    }

    /// Verifies that the response to `statement` comes from a member of the cluster that knows this token.
    #[must_use]
    pub fn proves(&self, statement: &[u8], answer: &[u8], proof: &[u8]) -> bool {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.reply_key());
        hmac::verify(&key, &answered(statement, answer), proof).is_ok()
    }

    /// Whether the token names the CA with this fingerprint.
    #[must_use]
    pub fn names_authority(&self, sha256: &[u8; 32]) -> bool {
        sha256.starts_with(&self.authority)
    }

    /// The first half of the CA's fingerprint in hex, for messages.
    #[must_use]
    pub fn authority(&self) -> String {
        hex::encode(self.authority)
    }

    /// The first half of the CA's fingerprint.
    #[must_use]
    pub const fn authority_bytes(&self) -> [u8; 16] {
        self.authority
    }

    /// The token as text, which is shown once: the seed, the CA's fingerprint prefix and a checksum.
    #[must_use]
    pub fn text(&self) -> Zeroizing<String> {
        let seed = Zeroizing::new(BASE64URL_NOPAD.encode(&*self.seed));
        let checksum = hex::encode(checksum(&self.seed, &self.authority));
        Zeroizing::new(format!("qj_{}.{}{checksum}", *seed, hex::encode(self.authority)))
    }
}

/// Whether the token with this public key signed the join statement.
#[must_use]
pub fn is_signed(public_key: &[u8; 32], statement: &[u8], signature: &[u8]) -> bool {
    UnparsedPublicKey::new(&ED25519, public_key).verify(&[REQUEST, statement].concat(), signature).is_ok()
}

/// Proves to the joining node that a response comes from the cluster. Only a node that has the cluster's state can
/// create this proof. Knowing the request is not enough.
#[must_use]
pub fn prove(spec: &TokenSpec, statement: &[u8], answer: &[u8]) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, &spec.reply_key);
    hmac::sign(&key, &answered(statement, answer)).as_ref().to_vec()
}

/// The bytes that the proof covers: the response, bound to a hash of its request.
fn answered(statement: &[u8], answer: &[u8]) -> Vec<u8> {
    [ANSWER, &sha256(statement), answer].concat()
}

/// Detects typing errors in a token before any node is contacted.
fn checksum(seed: &[u8; 32], authority: &[u8; 16]) -> [u8; 2] {
    let [first, second, ..] = sha256(&Zeroizing::new([&seed[..], &authority[..]].concat()));
    [first, second]
}

impl FromStr for JoinToken {
    type Err = InvalidToken;
    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let (seed, rest) = text.trim().strip_prefix("qj_").and_then(|rest| rest.split_once('.')).ok_or(InvalidToken)?;
        let bytes = Zeroizing::new(BASE64URL_NOPAD.decode(seed.as_bytes()).map_err(|_| InvalidToken)?);
        let seed = Zeroizing::new(<[u8; 32]>::try_from(bytes.as_slice()).map_err(|_| InvalidToken)?);
        let mut bytes = [0; 18];
        hex::decode_to_slice(rest, &mut bytes).map_err(|_| InvalidToken)?;
        let (authority, sum) = bytes.split_first_chunk::<16>().ok_or(InvalidToken)?;
        if checksum(&seed, authority) != *sum {
            return Err(InvalidToken);
        }
        Self::new(seed, *authority).ok_or(InvalidToken)
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("authority", &self.authority()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_round_trips_through_text() {
        let token = JoinToken::create([0xab; 32]).unwrap();
        let text = token.text();
        assert_eq!(text.len(), 3 + 43 + 1 + 32 + 4);
        let again: JoinToken = text.parse().unwrap();
        assert_eq!(again.public_key(), token.public_key());
        assert!(again.names_authority(&[0xab; 32]));
        assert!(!again.names_authority(&[0xac; 32]));
        let with_newline: JoinToken = format!("{}\n", *text).parse().unwrap();
        assert_eq!(with_newline.public_key(), token.public_key());
    }

    #[test]
    fn the_secret_is_not_printed_and_the_cluster_does_not_keep_it() {
        let token = JoinToken::create([0xab; 32]).unwrap();
        let secret = token.text()[3..46].to_owned();
        assert!(!format!("{token:?}").contains(&secret));
        let spec = token.spec(false, Wall(1));
        assert!(spec.public_key != *token.seed && spec.reply_key != *token.seed);
    }

    #[test]
    fn malformed_tokens_are_rejected() {
        let good = JoinToken::create([1; 32]).unwrap().text();
        let mistyped: String = good
            .char_indices()
            .map(|(at, letter)| {
                if at != 9 {
                    letter
                } else if letter == 'A' {
                    'B'
                } else {
                    'A'
                }
            })
            .collect();
        for bad in [
            "",
            "qj_",
            "qj_.",
            "qk_abc",
            &good[1..],
            &good[..good.len() - 1],
            &good.replace('.', ""),
            &format!("{}0", *good),
            &mistyped,
        ] {
            assert!(bad.parse::<JoinToken>().is_err(), "{bad}");
        }
    }

    #[test]
    fn signatures_and_proofs_are_bound_to_the_token_and_message() {
        let (token, other) = (JoinToken::create([1; 32]).unwrap(), JoinToken::create([1; 32]).unwrap());
        let signature = token.sign(b"let me in").unwrap();
        assert!(is_signed(&token.public_key(), b"let me in", &signature));
        assert!(!is_signed(&token.public_key(), b"let it in", &signature));
        assert!(!is_signed(&other.public_key(), b"let me in", &signature));

        let proof = prove(&token.spec(false, Wall(1)), b"let me in", b"welcome");
        assert!(token.proves(b"let me in", b"welcome", &proof));
        assert!(!token.proves(b"let it in", b"welcome", &proof), "the answer to another request");
        assert!(!token.proves(b"let me in", b"come here", &proof));
        assert!(!token.proves(b"let me in", b"welcome", &prove(&other.spec(false, Wall(1)), b"let me in", b"welcome")));
    }
}
