//! Proofs of possession in the `DPoP` header (RFC 9449). The client signs the method and URL of each request with its
//! own key, and the token names that key. A stolen token is useless without the key.

use crate::{
    Algorithm, Confirmation, TokenError, claims,
    jws::{EmbeddedKey, Jws},
    key::VerifyingKey,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use machine::Wall;
use std::collections::HashSet;

/// Maximum bytes of a proof, which holds a key, a signature and a URL.
const PROOF_BYTES_MAX: usize = 8 * 1024;
/// Maximum age of a proof. Clients create one for each request.
const AGE_MAX_MS: u64 = 60_000;
/// How far a client's clock may be ahead or behind. Clients keep time less accurately than servers.
const CLOCK_SKEW_MS: u64 = 30_000;
/// Maximum proofs in each of the two generations of the replay cache: about 30 MB each.
const REMEMBERED_MAX: usize = 500_000;

/// The request that a proof must be for.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The HTTP method, such as `GET`.
    pub method: &'a str,
    /// The URL as the client sent it, without the query: `https://api.example/orders/7`.
    pub url: &'a str,
    /// The request's access token.
    pub token: &'a str,
}

/// A proof that matches its request. It must also be unused: see [`Replays`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Proof {
    /// SHA-256 of the key's thumbprint and the proof's `jti`.
    id: [u8; 32],
}

/// Why a proof is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProofError {
    /// The proof's format, algorithm or claims are invalid.
    #[error("the DPoP proof: {0}")]
    Token(#[from] TokenError),
    /// `typ` is not `dpop+jwt`.
    #[error("the DPoP header holds another kind of token")]
    OtherType,
    /// The embedded key is not a usable public key.
    #[error("the key in the DPoP proof cannot be used: {0}")]
    Key(&'static str),
    /// The token is bound to another key, or to none.
    #[error("the DPoP proof is not signed with the key that the token is bound to")]
    OtherKey,
    /// The proof is for another method, URL or token.
    #[error("the DPoP proof is for another request: its `{0}` does not match")]
    OtherRequest(&'static str),
    /// The proof is too old, or from the future.
    #[error("the DPoP proof is too old or from the future")]
    Outdated,
}

/// Checks the proof that came with a request.
///
/// # Errors
/// [`ProofError`] gives the reason.
pub fn check(proof: &str, request: &Request<'_>, bound_to: &Confirmation, now: Wall) -> Result<Proof, ProofError> {
    let jws = Jws::parse(proof, PROOF_BYTES_MAX, EmbeddedKey::Expected, &[])?;
    if jws.header.media_type.as_deref() != Some("dpop+jwt") {
        return Err(ProofError::OtherType);
    }
    let members = jws.header.key.as_ref().and_then(serde_json::Value::as_object);
    let key = members.ok_or("it is not a JSON object").and_then(VerifyingKey::read).map_err(ProofError::Key)?;
    let thumbprint = key.thumbprint();
    if *bound_to != Confirmation::Key(thumbprint) {
        return Err(ProofError::OtherKey);
    }
    let claims = jws.claims()?;
    let text = |name: &'static str| {
        claims::text(&claims, name)?.ok_or(TokenError::ClaimMissing(name)).map_err(ProofError::from)
    };
    let issued_at = claims::date(&claims, "iat")?.ok_or(TokenError::ClaimMissing("iat"))?;
    if issued_at > now.plus_ms(CLOCK_SKEW_MS) || issued_at.plus_ms(AGE_MAX_MS + CLOCK_SKEW_MS) < now {
        return Err(ProofError::Outdated);
    }
    if text("htm")? != request.method {
        return Err(ProofError::OtherRequest("htm"));
    }
    if !is_same_address(text("htu")?, request.url) {
        return Err(ProofError::OtherRequest("htu"));
    }
    if text("ath")? != URL_SAFE_NO_PAD.encode(digest(&SHA256, request.token.as_bytes())) {
        return Err(ProofError::OtherRequest("ath"));
    }
    let id = text("jti")?;
    verify(&jws, &key, jws.header.algorithm)?;
    let mut digested = [0; 32];
    digested.copy_from_slice(digest(&SHA256, &[&thumbprint, id.as_bytes()].concat()).as_ref());
    Ok(Proof { id: digested })
}

fn verify(jws: &Jws<'_>, key: &VerifyingKey, algorithm: Algorithm) -> Result<(), TokenError> {
    if !key.supports(algorithm) {
        return Err(TokenError::KeyAlgorithm);
    }
    if key.has_signed(jws, algorithm) { Ok(()) } else { Err(TokenError::Signature) }
}

/// Compares two URLs, ignoring query, fragment, host case, scheme and the scheme's default port. The scheme is ignored
/// because a load balancer in front of the gateway may terminate TLS.
fn is_same_address(one: &str, other: &str) -> bool {
    let parts = |url: &str| {
        let url = url.split(['?', '#']).next().unwrap_or_default();
        let (scheme, rest) = url.split_once("://")?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (scheme, authority) = (scheme.to_ascii_lowercase(), authority.to_ascii_lowercase());
        let port = if scheme == "https" { ":443" } else { ":80" };
        let authority = authority.strip_suffix(port).unwrap_or(&authority).to_owned();
        let path = if path.is_empty() { "/" } else { path };
        Some((authority, path.to_owned()))
    };
    parts(one).is_some_and(|one| Some(one) == parts(other))
}

/// The replay cache: used proofs, kept for as long as they would still be accepted.
#[derive(Debug, Default)]
pub struct Replays {
    present: HashSet<Proof>,
    before: HashSet<Proof>,
    since: Wall,
}

impl Replays {
    /// Records a proof. Returns `false` if it was used before or the cache is full.
    pub fn admit(&mut self, proof: Proof, now: Wall) -> bool {
        // A proof is accepted from one skew before its `iat` until the maximum age plus one skew after it.
        let usable_ms = AGE_MAX_MS + 2 * CLOCK_SKEW_MS;
        // The date may step forward and return. The newer proofs therefore stay for one more period after any gap.
        if self.since.plus_ms(usable_ms) <= now {
            self.before = std::mem::take(&mut self.present);
            self.since = now;
        } else if now.plus_ms(usable_ms) < self.since {
            self.since = now;
        }
        !self.before.contains(&proof) && self.present.len() < REMEMBERED_MAX && self.present.insert(proof)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_normalized_before_comparison() {
        let url = "https://api.example/orders/7";
        for same in
            ["HTTPS://API.example:443/orders/7", "http://api.example/orders/7", "https://api.example/orders/7?a=b#c"]
        {
            assert!(is_same_address(same, url), "{same}");
        }
        for other in ["https://api.example/Orders/7", "https://api.example:8443/orders/7", "/orders/7", ""] {
            assert!(!is_same_address(other, url), "{other}");
        }
        assert!(is_same_address("http://a", "http://a:80/"));
    }

    #[test]
    fn a_proof_cannot_be_replayed_while_it_is_valid() {
        let proof = |number| Proof { id: [number; 32] };
        let mut replays = Replays::default();
        assert!(replays.admit(proof(1), Wall(1_000_000)));
        assert!(!replays.admit(proof(1), Wall(1_000_000)));
        assert!(!replays.admit(proof(1), Wall(1_119_999)));
        assert!(!replays.admit(proof(1), Wall(1_120_000)));
        assert!(replays.admit(proof(2), Wall(1_120_001)));
        assert!(!replays.admit(proof(2), Wall(1_240_000)));
        assert!(replays.admit(proof(1), Wall(1_240_000)));
        assert!(replays.admit(proof(2), Wall(1_600_000)));

        // The date steps forward and returns.
        assert!(replays.admit(proof(3), Wall(900_000_000)));
        assert!(!replays.admit(proof(2), Wall(1_600_001)));
        assert!(replays.admit(proof(2), Wall(1_720_001)), "old proofs are still dropped");
    }
}
