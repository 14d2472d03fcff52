//! Tokens of the issuers that the resource file names, in `Authorization: Bearer` (RFC 6750), or `Authorization: DPoP` with a proof
//! that the client has the key to which the token is bound (RFC 9449). A token that was verified
//! before costs a hash and a look at the revocations: its signature is not checked again.

use super::{Caller, CredentialPlace, CredentialRef, Identity, Presented, Unidentified, introspected, reason};
use crate::{
    decide::{AccessRequest, Rules},
    recent::RecentMap,
    traded::TradedSource,
};
use http::{HeaderMap, header};
use machine::{Name, View, Wall, key::KeyId, resource::Kind, revocation::RevocableToken};
use policy::ContextUse;
use sha2::{Digest, Sha256};
use std::{
    str,
    sync::{Arc, OnceLock},
};
use tokens::{Confirmation, TokenError, TrustedIssuer, VerifiedToken, certificate, dpop};

/// Bytes of tokens in each half of a [`TokenCache`]. What a token says takes about three times as much as its text.
const CACHED_BYTES_MAX: usize = 8 << 20;

/// A token that was verified, and what is made of it once.
#[derive(Debug)]
pub struct KnownToken {
    /// What it says.
    pub token: VerifiedToken,
    /// SHA-256 of its text: who has seen this has not seen the token.
    pub(crate) sha256: [u8; 32],
    /// SHA-256 of whom it names, and as what.
    named: [u8; 32],
    /// `corp/alice`, if it has a subject.
    subject: Option<Arc<str>>,
    /// The consumer that it names.
    consumer: Option<Name>,
    /// Made when the cluster first has a revocation to compare it with.
    revocable: OnceLock<Box<RevocableToken>>,
    /// The credentials behind it, if the cluster gave it for others.
    sources: Vec<TradedSource>,
}

/// The tokens that one worker has verified, by the SHA-256 of their text.
pub struct TokenCache(RecentMap<CachedToken>);

struct CachedToken {
    /// By whose keys and settings it was verified. Others, also of the same issuer, may refuse it.
    issuer: Arc<TrustedIssuer>,
    known: Arc<KnownToken>,
}

/// Verifies the token that is shown, of one issuer or of any that is trusted.
pub(super) fn identify(
    rules: &Rules<'_>,
    only: Option<&Name>,
    request: &AccessRequest<'_>,
    now: impl Fn() -> Wall,
) -> Result<(Identity, CredentialPlace<'static>), Unidentified> {
    let (scheme, text, place) = match request.presented {
        Presented::Headers(headers) => {
            let (scheme, text) = authorization(headers, rules.is_exchange)?;
            (scheme, text, CredentialPlace::Authorization)
        }
        Presented::Text(text) => (Scheme::Bearer, text, CredentialPlace::Nowhere),
        Presented::Id(_) | Presented::Nothing => return Err(reason::NONE.into()),
    };
    let issuers = rules.compiled.issuers.iter().filter(|issuer| only.is_none_or(|only| issuer.settings.name == *only));
    let now = now();
    let known = known(rules, (text, matches!(scheme, Scheme::Saml)), issuers, now)?;
    let VerifiedToken { refused_from, confirmation, .. } = &known.token;
    if now >= *refused_from {
        return Err(TokenError::Expired.into());
    }
    match (scheme, confirmation) {
        (Scheme::Bearer | Scheme::Saml, None) => {}
        (Scheme::Bearer | Scheme::Saml, Some(bound_to)) => {
            certificate::check(bound_to, request.certificate.map(|certificate| &certificate.sha256))?;
        }
        (Scheme::Dpop, Some(bound_to)) => check_proof(rules, request, text, bound_to, now)?,
        (Scheme::Dpop, None) => return Err(reason::PROOF.into()),
    }
    if known.is_revoked(rules.view, now) {
        return Err(reason::REVOKED_TOKEN.into());
    }
    let caller = caller(rules.view, &known)?;
    Ok((Identity { caller, credential: CredentialRef::Token(known) }, place))
}

/// The scheme with which the gateway shows the SAML assertion of an exchange. In a header of a client it means nothing.
pub const ASSERTION_SCHEME: &str = "Saml";

/// How a token is shown.
#[derive(Clone, Copy)]
enum Scheme {
    Bearer,
    Dpop,
    /// A SAML assertion that came in the body of an exchange.
    Saml,
}

/// The proof in the header `DPoP` must be for this request and token, and must not have been used on this node.
fn check_proof(
    rules: &Rules<'_>,
    request: &AccessRequest<'_>,
    token: &str,
    bound_to: &Confirmation,
    now: Wall,
) -> Result<(), Unidentified> {
    let Presented::Headers(headers) = request.presented else { return Err(reason::PROOF.into()) };
    let mut proofs = headers.get_all("dpop").iter();
    let (Some(Ok(proof)), None) = (proofs.next().map(|proof| proof.to_str()), proofs.next()) else {
        return Err(reason::PROOF.into());
    };
    let url = format!(
        "{}://{}{}",
        request.scheme,
        request.target.authority.to_str().unwrap_or_default(),
        request.target.path
    );
    let proven = dpop::Request { method: request.method.as_str(), url: &url, token };
    let proof = dpop::check(proof, &proven, bound_to, now).map_err(|_| reason::PROOF)?;
    let is_first = rules.proofs.is_some_and(|proofs| proofs.lock().admit(proof, now));
    if is_first { Ok(()) } else { Err(reason::REPLAYED_PROOF.into()) }
}

/// The token after `Bearer` or `DPoP`.
fn authorization(headers: &HeaderMap, is_exchange: bool) -> Result<(Scheme, &str), Unidentified> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let value = values.next().ok_or(reason::NONE)?;
    if values.next().is_some() {
        return Err(reason::SEVERAL.into());
    }
    let value = str::from_utf8(value.as_bytes()).map_err(|_| TokenError::Malformed)?;
    let (scheme, token) = value.split_once(' ').ok_or(reason::NONE)?;
    let scheme = match scheme {
        _ if scheme.eq_ignore_ascii_case("bearer") => Scheme::Bearer,
        _ if scheme.eq_ignore_ascii_case("dpop") => Scheme::Dpop,
        _ if is_exchange && scheme == ASSERTION_SCHEME => Scheme::Saml,
        _ => return Err(reason::NONE.into()),
    };
    match token.trim() {
        "" => Err(reason::NONE.into()),
        token => Ok((scheme, token)),
    }
}

/// The token as it was verified before, or is now.
fn known<'r>(
    rules: &Rules<'_>,
    (text, is_assertion): (&str, bool),
    issuers: impl Iterator<Item = &'r Arc<TrustedIssuer>> + Clone,
    now: Wall,
) -> Result<Arc<KnownToken>, Unidentified> {
    let sha256: [u8; 32] = Sha256::digest(text).into();
    if let Some(known) = rules.tokens.and_then(|cache| cache.lock().recall(&sha256, issuers.clone())) {
        return Ok(known);
    }
    let asked = &rules.compiled.introspections;
    // Those that are asked about their tokens have no keys.
    let is_asked = |issuer: &Arc<TrustedIssuer>| asked.iter().any(|one| Arc::ptr_eq(&one.issuer, issuer));
    let verifying = issuers.clone().filter(|issuer| !is_asked(issuer));
    let token = match tokens::verify(text, verifying.map(|issuer| &**issuer), now) {
        Ok(token) => token,
        // Of no issuer whose keys are here.
        Err(error @ (TokenError::Malformed | TokenError::Encrypted | TokenError::UnknownIssuer))
            if !asked.is_empty() =>
        {
            return introspected::identify(rules, text, issuers, (error, is_assertion), now);
        }
        Err(error) => return Err(error.into()),
    };
    let issuer =
        issuers.clone().find(|issuer| issuer.settings.name == token.issuer).ok_or(TokenError::UnknownIssuer)?;
    let known = Arc::new(KnownToken::new(token, sha256));
    if let Some(cache) = rules.tokens {
        let (issuer, known) = (Arc::clone(issuer), Arc::clone(&known));
        cache.lock().0.insert(sha256, CachedToken { issuer, known }, text.len());
    }
    Ok(known)
}

/// The consumer that a token names if it is there, or else the token's subject.
fn caller(view: &View, known: &KnownToken) -> Result<Caller, Unidentified> {
    match known.consumer.as_ref().and_then(|name| view.registry.consumers.get(name)) {
        Some(consumer) if consumer.enabled => Ok(Caller::Consumer(Arc::clone(consumer))),
        Some(_) => Err(reason::DISABLED.into()),
        None => {
            let subject = known.subject.as_ref().ok_or(TokenError::ClaimMissing("sub"))?;
            Ok(Caller::Subject(Arc::clone(subject)))
        }
    }
}

/// Whether a request that began with a token may go on. What the issuer's keys and settings have become since does not
/// matter, but that it is trusted does.
pub(super) fn still_holds(view: &View, known: &KnownToken, now: Wall) -> bool {
    now < known.token.refused_from
        && view.registry.document(Kind::Issuer, &known.token.issuer).is_some()
        && !known.is_revoked(view, now)
        && caller(view, known).is_ok()
}

impl KnownToken {
    pub(crate) fn new(token: VerifiedToken, sha256: [u8; 32]) -> Self {
        let subject = token.subject.as_ref().map(|subject| [token.issuer.as_str(), "/", subject].concat().into());
        // What cannot be the name of a consumer names none.
        let consumer = token.consumer.as_ref().and_then(|name| Name::new(name).ok());
        let revocable = OnceLock::new();
        // What cannot be read is of a key that does not exist, so the token is refused.
        let sources =
            TradedSource::read(&token.claims).unwrap_or_else(|()| vec![TradedSource::Key(KeyId([0; 10]), None)]);
        Self { named: named(&token), token, sha256, subject, consumer, revocable, sources }
    }

    /// What stands for all that policies read of it. The tokens of a caller differ each time, and mostly say the same of it.
    pub(crate) const fn read_by(&self, context: ContextUse) -> &[u8; 32] {
        match context {
            ContextUse::Nothing => &self.named,
            ContextUse::Credential | ContextUse::Request => &self.sha256,
        }
    }

    /// Whether it is revoked, or a credential has ended for which the cluster gave it.
    fn is_revoked(&self, view: &View, now: Wall) -> bool {
        let registry = &view.registry;
        let revocable = || self.revocable.get_or_init(|| Box::new(self.token.revocable()));
        (!registry.revocations.is_empty() && registry.is_token_revoked(revocable()))
            || !self.sources.iter().all(|source| source.holds(view, now))
    }

    /// The name of the issuer and the token's subject, `corp/alice`; nothing if it has none.
    #[must_use]
    pub const fn subject(&self) -> Option<&Arc<str>> {
        self.subject.as_ref()
    }

    /// Whether it must be shown with a proof that the client has a key or certificate.
    #[must_use]
    pub const fn is_bound(&self) -> Option<&Confirmation> {
        self.token.confirmation.as_ref()
    }
}

/// Tokens with the same consumer, subject and roles are the same to policies that read nothing else.
fn named(token: &VerifiedToken) -> [u8; 32] {
    let names = [Some(token.issuer.as_str()), token.subject.as_deref(), token.consumer.as_deref()];
    let mut digest = Sha256::new();
    for text in names.into_iter().map(Option::unwrap_or_default).chain(token.roles.iter().map(|role| &**role)) {
        digest.update(text.len().to_le_bytes());
        digest.update(text);
    }
    digest.finalize().into()
}

impl TokenCache {
    /// One that holds a token that no issuer has signed: for questions about requests that are not sent.
    pub(crate) fn assuming(text: &str, issuer: &Arc<TrustedIssuer>, token: VerifiedToken) -> Self {
        let mut cache = Self::default();
        let sha256 = Sha256::digest(text).into();
        let known = Arc::new(KnownToken::new(token, sha256));
        cache.0.insert(sha256, CachedToken { issuer: Arc::clone(issuer), known }, text.len());
        cache
    }

    fn recall<'i>(
        &mut self,
        sha256: &[u8; 32],
        mut issuers: impl Iterator<Item = &'i Arc<TrustedIssuer>>,
    ) -> Option<Arc<KnownToken>> {
        let cached = self.0.get(sha256)?;
        issuers.any(|issuer| Arc::ptr_eq(issuer, &cached.issuer)).then(|| Arc::clone(&cached.known))
    }
}

impl Default for TokenCache {
    fn default() -> Self {
        Self(RecentMap::new(CACHED_BYTES_MAX))
    }
}
