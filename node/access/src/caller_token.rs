//! Short-lived tokens, signed by the cluster, that identify the caller to an upstream. An upstream that does not trust
//! its network can verify such a token, whereas any host that reaches it could forge a plain header.

use crate::kept_until::KeptUntil;
use crate::{identify::Identity, recent::RecentMap};
use http::HeaderValue;
use machine::{Name, View, Wall};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::{collections::BTreeSet, sync::Arc};
use tokens::{Claims, IssuerSettings, SigningError, SigningKeys};

/// Token lifetime. A token is reused for the first half of it, so an upstream always gets one with at least the other
/// half left.
const LIFE_MS: u64 = 5 * 60 * 1000;
/// Bytes of tokens in each half of a [`CallerTokens`].
const CACHED_BYTES_MAX: usize = 1 << 20;
/// The token type. Gateways reject it as a credential, so an upstream cannot impersonate its callers.
const KIND: &str = "caller+jwt";

/// One worker's signed tokens, cached by their claims, because signing takes longer than most of a request.
pub struct CallerTokens(RecentMap<SignedToken>);

struct SignedToken {
    text: HeaderValue,
    fresh: KeptUntil,
    /// The keys that signed the token. They may have been replaced since.
    keys: Arc<SigningKeys>,
}

impl CallerTokens {
    /// Returns the token that identifies the caller to this upstream.
    ///
    /// # Errors
    /// Signing failed.
    pub fn token(
        &mut self,
        identity: &Identity,
        issuer: &IssuerSettings,
        upstream: &Name,
        keys: &Arc<SigningKeys>,
        view: &View,
        now: Wall,
    ) -> Result<HeaderValue, SigningError> {
        let mut claims = said(identity, issuer, upstream);
        let ends = identity.credential.expires(view).map_or(u64::MAX, |end| end.0);
        let text = serde_json::to_vec(&(&claims, ends)).map_err(|_| SigningError::Crypto)?;
        let digest = Sha256::digest(text).into();
        let is_good = |signed: &&SignedToken| signed.fresh.holds(now) && Arc::ptr_eq(&signed.keys, keys);
        if let Some(signed) = self.0.get(&digest).filter(is_good) {
            return Ok(signed.text.clone());
        }
        let end = now.plus_ms(LIFE_MS).0.min(ends);
        claims.insert("iat".to_owned(), json!(now.0 / 1000));
        claims.insert("exp".to_owned(), json!(end / 1000));
        let token = keys.sign(KIND, &claims, now.0)?;
        let mut text = HeaderValue::try_from(&token).map_err(|_| SigningError::Crypto)?;
        text.set_sensitive(true);
        let fresh = KeptUntil::new(now, LIFE_MS / 2);
        let signed = SignedToken { text: text.clone(), fresh, keys: Arc::clone(keys) };
        self.0.insert(digest, signed, token.len());
        Ok(text)
    }
}

impl Default for CallerTokens {
    fn default() -> Self {
        Self(RecentMap::new(CACHED_BYTES_MAX))
    }
}

/// The token's claims, except `iat` and `exp`.
fn said(identity: &Identity, issuer: &IssuerSettings, upstream: &Name) -> Claims {
    // A set, because a consumer and its token may have the same role.
    let (roles, scopes): (BTreeSet<_>, _) = (identity.roles().into_iter().collect(), identity.scopes());
    let said = [
        ("iss", Some(json!(*issuer.issuer))),
        ("aud", Some(json!(upstream.as_str()))),
        // A consumer, or `corp/alice`.
        ("sub", Some(json!(identity.caller.name()))),
        ("roles", (!roles.is_empty()).then(|| json!(roles))),
        ("scope", (!scopes.is_empty()).then(|| json!(scopes.join(" ")))),
    ];
    said.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}
