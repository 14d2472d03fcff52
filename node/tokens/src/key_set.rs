//! The keys of an issuer: those that it publishes, those in its settings, or its shared secrets. Published keys that
//! cannot verify tokens are dropped when they are fetched, so they never reach the replicated state or a request.

use crate::{
    Algorithm, SharedKey, TokenError,
    json::{self, InvalidJson},
    jws::{Jws, JwsHeader},
    key::VerifyingKey,
    pem,
};
use machine::cap::KEY_SET_BYTES_MAX;
use serde_json::{Value, json};

/// Maximum bytes of a published key set, including certificates.
const PUBLISHED_BYTES_MAX: usize = 512 * 1024;
/// Maximum keys per issuer. Real issuers have two to ten.
const KEYS_MAX: usize = 64;
/// Maximum keys tried for a token without a `kid`. Bounds the cost of a forged token.
const KEYS_TRIED_MAX: usize = 4;

/// The keys of one issuer.
#[derive(Clone, Debug, Default)]
pub struct KeySet {
    /// Empty with [`KeySetKind::Shared`].
    keys: Vec<VerifyingKey>,
    kind: KeySetKind,
}

/// Where the keys of a set come from.
#[derive(Clone, Debug, Default)]
enum KeySetKind {
    #[default]
    Published,
    Fixed,
    /// Empty while no secret is loaded.
    Shared(Vec<SharedKey>),
}

/// The key that verified a token.
#[derive(Clone, Debug)]
pub(crate) enum SignedWith {
    /// A published key, which the token's header names.
    Published,
    /// The fixed key with this thumbprint.
    Fixed([u8; 32]),
    Shared(SharedKey),
}

/// The result of parsing a published key set.
#[derive(Clone, Debug)]
pub struct Import {
    /// The usable keys.
    pub keys: KeySet,
    /// The keys that were skipped.
    pub skipped: Vec<Skipped>,
}

/// A published key that is not used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// The key's index in the set, from 0.
    pub index: usize,
    /// Why the key was skipped, for operators.
    pub reason: &'static str,
}

/// Why a key set is rejected. The previous key set stays in use.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidKeySet {
    /// Too many bytes.
    #[error("the key set has more than {PUBLISHED_BYTES_MAX} bytes")]
    TooLong,
    /// Too many keys.
    #[error("the key set has more than {KEYS_MAX} keys, or its keys are too large")]
    TooMany,
    /// The text is not a JSON Web Key Set.
    #[error("this is not a JSON Web Key Set: expected an object with a list of `keys`")]
    Malformed,
    /// A member occurs twice.
    #[error("the key set has a duplicate member")]
    DuplicateMember,
    /// None of the keys can verify tokens.
    #[error("none of its keys can verify tokens")]
    Empty,
}

impl KeySet {
    /// Parses a published JSON Web Key Set, or the output of [`KeySet::to_json`].
    ///
    /// # Errors
    /// [`InvalidKeySet`] if the set is unusable.
    pub fn import(published: &[u8]) -> Result<Import, InvalidKeySet> {
        if published.len() > PUBLISHED_BYTES_MAX {
            return Err(InvalidKeySet::TooLong);
        }
        let members = json::object(published).map_err(|invalid| match invalid {
            InvalidJson::Duplicate => InvalidKeySet::DuplicateMember,
            InvalidJson::Syntax | InvalidJson::NotAnObject => InvalidKeySet::Malformed,
        })?;
        let Some(Value::Array(published)) = members.get("keys") else { return Err(InvalidKeySet::Malformed) };
        if published.len() > KEYS_MAX {
            return Err(InvalidKeySet::TooMany);
        }
        let (mut keys, mut skipped) = (Vec::new(), Vec::new());
        for (index, key) in published.iter().enumerate() {
            match key.as_object().ok_or("it is not a JSON object").and_then(VerifyingKey::read) {
                Ok(key) => keys.push((key.json().to_string(), key)),
                Err(reason) => skipped.push(Skipped { index, reason }),
            }
        }
        // Some issuers list their keys in a different order each time.
        keys.sort_by(|(one, _), (other, _)| one.cmp(other));
        keys.dedup_by(|(one, _), (other, _)| one == other);
        let keys = Self { keys: keys.into_iter().map(|(_, key)| key).collect(), kind: KeySetKind::Published };
        if keys.keys.is_empty() {
            return Err(InvalidKeySet::Empty);
        }
        if keys.to_json().len() > KEY_SET_BYTES_MAX {
            return Err(InvalidKeySet::TooMany);
        }
        Ok(Import { keys, skipped })
    }

    /// Parses the public keys in an issuer's settings. Each text is PEM, a JSON Web Key or a JSON Web Key Set.
    ///
    /// # Errors
    /// Why a key is unusable. Unlike a published key, it is not skipped.
    pub fn fixed(texts: &[impl AsRef<str>]) -> Result<Self, String> {
        let mut keys = Vec::new();
        for text in texts {
            for key in web_keys(text.as_ref())? {
                let members = key.as_object().ok_or("it is not a JSON object")?;
                if members.contains_key("d") || members.contains_key("k") {
                    return Err("it is a private key or a secret: give the public key, or use shared_secret".to_owned());
                }
                if keys.len() == KEYS_MAX {
                    return Err(format!("there are more than {KEYS_MAX} keys"));
                }
                keys.push(VerifyingKey::read(members)?);
            }
        }
        if keys.iter().filter(|key| key.id.is_none()).count() > KEYS_TRIED_MAX {
            return Err(format!("more than {KEYS_TRIED_MAX} keys have no `kid`: write them as JSON Web Keys with one"));
        }
        // A key that a token names is tried first.
        keys.sort_by_key(|key| key.id.is_none());
        Ok(Self { keys, kind: KeySetKind::Fixed })
    }

    /// A set that accepts tokens signed with one of these secrets, and no others.
    #[must_use]
    pub const fn shared(secrets: Vec<SharedKey>) -> Self {
        Self { keys: Vec::new(), kind: KeySetKind::Shared(secrets) }
    }

    /// The shared secrets, or `None` for a set of public keys.
    #[must_use]
    pub fn secrets(&self) -> Option<&[SharedKey]> {
        if let KeySetKind::Shared(secrets) = &self.kind { Some(secrets) } else { None }
    }

    /// The canonical JSON of the set, independent of key order and of anything else that the issuer publishes.
    #[must_use]
    pub fn to_json(&self) -> String {
        json!({ "keys": self.keys.iter().map(VerifyingKey::json).collect::<Vec<_>>() }).to_string()
    }

    /// How many keys there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether the set has no public keys. Published ones have then not been fetched yet.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// The `kid` of each key that has one.
    pub fn key_ids(&self) -> impl Iterator<Item = &str> {
        self.keys.iter().filter_map(|key| key.id.as_deref())
    }

    /// Finds the key that signed a token.
    pub(crate) fn verify(&self, jws: &Jws<'_>) -> Result<SignedWith, TokenError> {
        let (id, algorithm) = (jws.header.key_id.as_deref(), jws.header.algorithm);
        if let Some(secrets) = self.secrets() {
            let refused = if secrets.is_empty() { TokenError::SecretUnavailable } else { TokenError::Signature };
            return secrets.iter().find(|key| key.has_signed(jws)).cloned().map(SignedWith::Shared).ok_or(refused);
        }
        let key = self.candidates(id, algorithm)?.find(|key| key.has_signed(jws, algorithm));
        let key = key.ok_or_else(|| self.error_for(id, TokenError::Signature))?;
        let is_fixed = matches!(self.kind, KeySetKind::Fixed);
        Ok(if is_fixed { SignedWith::Fixed(key.thumbprint()) } else { SignedWith::Published })
    }

    /// Whether the set still has the key that verified a token with this header.
    pub(crate) fn still_has(&self, signed_with: &SignedWith, header: &JwsHeader) -> bool {
        let candidates = || self.candidates(header.key_id.as_deref(), header.algorithm);
        match (signed_with, &self.kind) {
            // There are no keys between a change of their URL and the next fetch.
            (SignedWith::Published, KeySetKind::Published) => self.is_empty() || candidates().is_ok(),
            (SignedWith::Fixed(thumbprint), KeySetKind::Fixed) => {
                candidates().is_ok_and(|mut keys| keys.any(|key| key.thumbprint() == *thumbprint))
            }
            (SignedWith::Shared(secret), KeySetKind::Shared(secrets)) => secrets.contains(secret),
            _ => false,
        }
    }

    /// The keys that may have signed a token: those for its algorithm that have its `kid` or none.
    fn candidates(
        &self,
        id: Option<&str>,
        algorithm: Algorithm,
    ) -> Result<impl Iterator<Item = &VerifyingKey>, TokenError> {
        let is_named = move |key: &&VerifyingKey| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        let mut fitting = self
            .keys
            .iter()
            .filter(is_named)
            .filter(move |key| key.supports(algorithm))
            .take(KEYS_TRIED_MAX)
            .peekable();
        if fitting.peek().is_none() {
            return Err(self.error_for(id, TokenError::KeyAlgorithm));
        }
        Ok(fitting)
    }

    /// The error for a token that no key verifies: `if_known` if a key has the token's `kid`. Otherwise the issuer may
    /// have signed it with a new key, and only [`TokenError::UnknownKey`] triggers a fetch. Fixed keys are never
    /// fetched.
    fn error_for(&self, id: Option<&str>, if_known: TokenError) -> TokenError {
        let is_known = matches!(self.kind, KeySetKind::Fixed) || self.key_ids().any(|known| Some(known) == id);
        if is_known { if_known } else { TokenError::UnknownKey }
    }
}

/// The keys in a text, as JSON Web Keys.
fn web_keys(text: &str) -> Result<Vec<Value>, &'static str> {
    let keys = if text.trim_start().starts_with('{') {
        let mut members = json::object(text.as_bytes()).map_err(|_| "it is not valid JSON")?;
        match members.remove("keys") {
            Some(Value::Array(keys)) => keys,
            _ => vec![Value::Object(members)],
        }
    } else {
        pem::web_keys(text)?
    };
    if keys.is_empty() {
        Err("it holds no key: expected PEM (-----BEGIN PUBLIC KEY-----) or a JSON Web Key")
    } else {
        Ok(keys)
    }
}
