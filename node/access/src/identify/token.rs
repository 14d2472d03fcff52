//! Tokens of the issuers that the resource file names. They come in `Authorization: Bearer` (RFC 6750), or in
//! `Authorization: DPoP` with a proof that the client holds the key that the token is bound to (RFC 9449). A cached
//! token costs one hash and a revocation check; its signature is not verified again.

mod letter_case;

use super::{
    Caller, CredentialLocation, CredentialRef, Identity, Presented, Unidentified, introspected, subprotocol, teams,
};
use crate::{
    decide::{AccessRequest, Rules},
    fingerprint::Fingerprint,
    pending::{PendingCredential, TokenQuestion},
    recent::RecentMap,
    traded::{ExchangeOrigin, ExchangeSource},
};
use http::{HeaderMap, HeaderName, header};
use machine::{Name, View, Wall, key::KeyId, resource::Kind, revocation::RevocableToken};
use parking_lot::Mutex;
use policy::ContextUse;
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledIntrospection, CompiledRoute},
    document::Method,
};
use std::{
    cell::Cell,
    str,
    sync::{Arc, OnceLock, atomic::AtomicU64},
};
use tokens::{Confirmation, TokenError, TokenVerifier, TrustedIssuer, VerifiedToken, certificate, dpop};

/// Bytes of token text in each half of a [`TokenCache`]. A parsed token takes about three times as much memory as its
/// text.
const CACHED_BYTES_MAX: usize = 8 << 20;

/// A verified token, with values that are derived from it once.
#[derive(Debug)]
pub struct KnownToken {
    /// The token's contents.
    pub token: VerifiedToken,
    /// The fingerprint of the token's text, and of its introspection response if it has one.
    fingerprint: Fingerprint,
    /// The fingerprint of the token's issuer, subject, consumer and roles.
    named: Fingerprint,
    /// `corp/alice`, if it has a subject.
    subject: Option<Arc<str>>,
    /// The consumer that the token names.
    pub(super) consumer: Option<Name>,
    /// The last revision of the registry in which no consumer had that name in another letter case.
    unmatched_in: AtomicU64,
    /// Computed lazily, when the cluster first has a revocation to compare it with.
    revocable: OnceLock<Box<RevocableToken>>,
    /// The credentials that were exchanged for this token, if the cluster issued it.
    pub(super) sources: Vec<ExchangeSource>,
    /// The first of those credentials.
    pub(crate) origin: Option<Box<ExchangeOrigin>>,
    /// The question that introspection answered. It is asked again while requests with the token are in flight.
    pub(crate) question: Option<Box<TokenQuestion>>,
}

/// The tokens that one worker has verified, by the fingerprint of their text.
pub struct TokenCache {
    tokens: RecentMap<CachedToken, Fingerprint>,
    verifier: TokenVerifier,
    /// All issuers, as last seen, and how often that list has changed.
    issuers: Arc<[Arc<TrustedIssuer>]>,
    generation: u64,
}

struct CachedToken {
    /// The keys and settings that verified the token. Other keys or settings, even of the same issuer, may reject it.
    issuer: Arc<TrustedIssuer>,
    /// The [rivals](is_rival) that came first and did not take it. On another route, one that was not tried may.
    tried: Box<[Arc<TrustedIssuer>]>,
    known: Arc<KnownToken>,
    /// The last [generation](TokenCache::generation) in which no rival came before the issuer.
    unrivalled_in: Cell<Option<u64>>,
}

/// Verifies the presented token against the issuers of `method`. `header` is where the token is,
/// if not in `Authorization`.
pub(super) fn identify<'r>(
    rules: &Rules<'_>,
    route: &CompiledRoute,
    method: &Method,
    header: Option<&'r HeaderName>,
    request: &AccessRequest<'_>,
    now: impl Fn() -> Wall,
) -> Result<(Identity, CredentialLocation<'r>), Unidentified> {
    // An exchange passes its token on in `Authorization`.
    let (scheme, text, place) = match (request.presented, header.filter(|_| !rules.is_exchange)) {
        (Presented::Headers(headers), Some(name)) => {
            (Scheme::Bearer, in_header(headers, name)?, CredentialLocation::Elsewhere(name))
        }
        (Presented::Headers(headers), None) => {
            let (scheme, text) = authorization(headers, rules.is_exchange)?;
            (scheme, text, CredentialLocation::Authorization)
        }
        (Presented::Text(text), _) => (Scheme::Bearer, text, CredentialLocation::Nowhere),
        (Presented::Id(_) | Presented::Several(_) | Presented::Proven(_) | Presented::Nothing, _) => {
            return Err(Reason::NoCredential.into());
        }
    };
    let compiled = rules.compiled;
    let may_ask = |asked: &CompiledIntrospection| introspected::may_ask(rules, (route, method), asked, text);
    let now = now();
    let known_to = |of_guests: bool| {
        let is_trusted =
            |name: &Name| method.takes_tokens_of(name) && teams::has_issuer(compiled, route, name, of_guests);
        known(rules, (text, matches!(scheme, Scheme::Saml)), &is_trusted, &may_ask, now)
    };
    let known = known_to(false)
        .or_else(|error| teams::try_guests(route, error, &|| known_to(true)))
        .map_err(|error| teams::explain_token(compiled, route, text, error))?;
    if !known.has_accepted_sources(compiled, route) {
        return Err(Reason::OtherTeamToken.into());
    }
    let VerifiedToken { refused_from, confirmation, .. } = &known.token;
    if now >= *refused_from {
        return Err(TokenError::Expired.into());
    }
    if matches!(scheme, Scheme::Saml) {
        known.token.check_life(now)?;
    }
    match (scheme, confirmation) {
        (Scheme::Bearer | Scheme::Saml, None) => {}
        (Scheme::Bearer | Scheme::Saml, Some(bound_to)) => {
            certificate::check(bound_to, request.certificate.map(|certificate| &certificate.sha256))?;
        }
        (Scheme::Dpop, Some(bound_to)) => check_proof(rules, request, text, bound_to, now)?,
        (Scheme::Dpop, None) => return Err(Reason::DpopProof.into()),
    }
    if known.is_revoked(rules.view, now) {
        return Err(Reason::RevokedToken.into());
    }
    let caller = caller(rules.view, &known, known.consumer_on(compiled, route))?;
    let names_consumer = caller.consumer().is_some();
    let registry = &rules.view.registry;
    let accepts = |team: &Name| route.accepts_team(Some(team));
    if known.names_deleted(registry, caller.consumer(), accepts) {
        return Err(Reason::DisabledConsumer.into());
    }
    let may_stand_for = |consumer: &Name| compiled.may_stand_for(route, &known.token.issuer, consumer);
    if !names_consumer && known.names_in_other_case(registry, may_stand_for, accepts) {
        return Err(Reason::AddressCase.into());
    }
    Ok((Identity { caller, credential: CredentialRef::Token { known, names_consumer } }, place))
}

/// The scheme under which the gateway passes on the SAML assertion of a token exchange. It is ignored in a client's
/// header.
pub const ASSERTION_SCHEME: &str = "Saml";

/// How a token is presented.
#[derive(Clone, Copy)]
enum Scheme {
    Bearer,
    Dpop,
    /// A SAML assertion from the body of a token exchange.
    Saml,
}

/// Checks that the proof in the `DPoP` header matches this request and token and has not been used on this node before.
fn check_proof(
    rules: &Rules<'_>,
    request: &AccessRequest<'_>,
    token: &str,
    bound_to: &Confirmation,
    now: Wall,
) -> Result<(), Unidentified> {
    let Presented::Headers(headers) = request.presented else { return Err(Reason::DpopProof.into()) };
    let mut proofs = headers.get_all("dpop").iter();
    let (Some(Ok(proof)), None) = (proofs.next().map(|proof| proof.to_str()), proofs.next()) else {
        return Err(Reason::DpopProof.into());
    };
    let url = format!(
        "{}://{}{}",
        request.scheme,
        request.target.authority.to_str().unwrap_or_default(),
        request.target.path
    );
    let proven = dpop::Request { method: request.method.as_str(), url: &url, token };
    let proof = dpop::check(proof, &proven, bound_to, now).map_err(|_| Reason::DpopProof)?;
    let is_first = rules.proofs.is_some_and(|proofs| proofs.lock().admit(proof, now));
    if is_first { Ok(()) } else { Err(Reason::DpopProofReplayed.into()) }
}

/// The token after `Bearer` or `DPoP`, or else in a WebSocket subprotocol.
fn authorization(headers: &HeaderMap, is_exchange: bool) -> Result<(Scheme, &str), Unidentified> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok((Scheme::Bearer, subprotocol::token(headers)?)) };
    if values.next().is_some() {
        return Err(Reason::SeveralCredentials.into());
    }
    let value = str::from_utf8(value.as_bytes()).map_err(|_| TokenError::Malformed)?;
    let (scheme, token) = value.split_once(' ').ok_or(Reason::NoCredential)?;
    let scheme = match scheme {
        _ if scheme.eq_ignore_ascii_case("bearer") => Scheme::Bearer,
        _ if scheme.eq_ignore_ascii_case("dpop") => Scheme::Dpop,
        _ if is_exchange && scheme == ASSERTION_SCHEME => Scheme::Saml,
        _ => return Err(Reason::NoCredential.into()),
    };
    match token.trim() {
        "" => Err(Reason::NoCredential.into()),
        token => Ok((scheme, token)),
    }
}

/// The token in a header of its own, where `Bearer` is optional.
fn in_header<'h>(headers: &'h HeaderMap, name: &HeaderName) -> Result<&'h str, Unidentified> {
    let mut values = headers.get_all(name).iter();
    let value = values.next().ok_or(Reason::NoCredential)?.to_str().map_err(|_| TokenError::Malformed)?;
    if values.next().is_some() {
        return Err(Reason::SeveralCredentials.into());
    }
    let after_scheme = value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case("bearer"));
    match after_scheme.map_or(value, |(_, token)| token).trim() {
        "" => Err(Reason::NoCredential.into()),
        token => Ok(token),
    }
}

/// Returns the token from the cache, or verifies and caches it.
fn known(
    rules: &Rules<'_>,
    (text, is_assertion): (&str, bool),
    is_trusted: &impl Fn(&Name) -> bool,
    may_ask: &dyn Fn(&CompiledIntrospection) -> bool,
    now: Wall,
) -> Result<Arc<KnownToken>, Unidentified> {
    let fingerprint = Fingerprint::of([text]);
    let mut cache = rules.tokens.map(Mutex::lock);
    if let Some(known) = cache.as_mut().and_then(|cache| cache.recall(fingerprint, &rules.compiled.issuers, is_trusted))
    {
        return Ok(known);
    }
    let issuers = rules.compiled.issuers.iter().filter(|issuer| is_trusted(&issuer.settings.name));
    let asked = &rules.compiled.introspections;
    // Issuers that use introspection have no keys.
    let is_asked = |issuer: &Arc<TrustedIssuer>| asked.iter().any(|one| Arc::ptr_eq(&one.issuer, issuer));
    let verifying = issuers.clone().filter(|issuer| !is_asked(issuer)).map(|issuer| &**issuer);
    let verified = match &mut cache {
        Some(cache) => cache.verifier.verify(text, verifying, now),
        None => tokens::verify(text, verifying, now),
    };
    let token = match verified {
        Ok(token) => token,
        // The token is not from any issuer with local keys.
        Err(
            error @ (TokenError::Malformed | TokenError::Header | TokenError::Encrypted | TokenError::UnknownIssuer),
        ) if !asked.is_empty() => {
            return introspected::identify(rules, text, may_ask, issuers, (error, is_assertion), now);
        }
        // Assertions have their own, larger bound, which their parser checks.
        Err(error @ TokenError::TooLong) if is_assertion => {
            return introspected::identify(rules, text, may_ask, issuers, (error, is_assertion), now);
        }
        // A provider may sign with a key as soon as it is published, and a 401 makes clients discard their token.
        Err(error @ TokenError::UnknownKey) if rules.resolved.is_some_and(|known| known.may_wait_for_keys(now)) => {
            return Err(Unidentified { token: Some(error), ..Unidentified::pending(PendingCredential::SigningKeys) });
        }
        Err(error) => return Err(error.into()),
    };
    let issuer =
        issuers.clone().find(|issuer| issuer.settings.name == token.issuer).ok_or(TokenError::UnknownIssuer)?;
    let known = Arc::new(KnownToken::new(token, fingerprint));
    if let Some(cache) = &mut cache {
        cache.remember(text, Arc::clone(&known), issuer, issuers);
    }
    Ok(known)
}

/// Whether one token can name both issuers.
fn is_rival(one: &TrustedIssuer, other: &TrustedIssuer) -> bool {
    one.settings.issuer == other.settings.issuer || one.settings.issuer_claim != other.settings.issuer_claim
}

/// The `consumer` that a token stands for if that consumer exists, otherwise the token's subject.
fn caller(view: &View, known: &KnownToken, consumer: Option<&Name>) -> Result<Caller, Unidentified> {
    match consumer.and_then(|name| view.registry.consumers.get(name)) {
        // As a subject, the token would escape what binds the consumer.
        Some(_) if known.token.is_consumer_unverified => Err(TokenError::UnverifiedAddress.into()),
        Some(consumer) if consumer.enabled => Ok(Caller::Consumer(Arc::clone(consumer))),
        Some(_) => Err(Reason::DisabledConsumer.into()),
        None if known.token.needs_consumer || known.is_barred(&view.registry) => Err(Reason::DisabledConsumer.into()),
        None => {
            let subject = known.subject.as_ref().ok_or(TokenError::ClaimMissing("sub"))?;
            Ok(Caller::Subject(Arc::clone(subject)))
        }
    }
}

/// Whether an in-flight request that began with this token may continue. The issuer's keys and settings are
/// checked by [`KnownToken::is_trusted`].
pub(super) fn still_holds(view: &View, known: &KnownToken, names_consumer: bool, now: Wall) -> bool {
    // A team must not end the requests of a subject by creating a disabled consumer with its name.
    let is_of_issuer = |consumer: &&Name| {
        view.registry.team_of_consumer(consumer) == view.registry.team_of_document(Kind::Issuer, &known.token.issuer)
    };
    let consumer = known.consumer.as_ref().filter(|consumer| names_consumer || is_of_issuer(consumer));
    let is_disabled =
        |name: &Name| is_of_issuer(&name) && view.registry.consumers.get(name).is_some_and(|it| !it.enabled);
    now < known.token.refused_from
        && view.registry.document(Kind::Issuer, &known.token.issuer).is_some()
        && !known.is_revoked(view, now)
        && !known.names_deleted(&view.registry, consumer.filter(|_| names_consumer), |_| false)
        && (names_consumer || !known.names_in_other_case(&view.registry, is_disabled, |_| false))
        && caller(view, known, consumer).is_ok_and(|caller| !names_consumer || caller.consumer().is_some())
}

impl Identity {
    /// The roles in the token that its issuer may not give.
    pub(crate) fn withheld_roles(&self) -> impl Iterator<Item = &str> {
        self.token().into_iter().flat_map(|known| &known.token.withheld_roles).map(|role| &**role)
    }
}

impl KnownToken {
    pub(crate) fn new(mut token: VerifiedToken, fingerprint: Fingerprint) -> Self {
        let origin = ExchangeOrigin::of(&token);
        if let Some(end) = origin.as_ref().and_then(|origin| origin.refused_from) {
            token.refused_from = token.refused_from.min(end);
        }
        let subject = token.subject.as_ref().map(|subject| [token.issuer.as_str(), "/", subject].concat().into());
        // An invalid consumer name is ignored.
        let consumer = token.consumer.as_ref().and_then(|name| Name::new(name).ok());
        let revocable = OnceLock::new();
        // Unreadable sources are replaced by a key that does not exist, so the token is rejected.
        let sources = ExchangeSource::read(&token.claims)
            .unwrap_or_else(|()| vec![ExchangeSource::Key(KeyId([0; 10]), None, Vec::new())]);
        let unmatched_in = AtomicU64::new(u64::MAX);
        Self {
            named: named(&token),
            token,
            fingerprint,
            subject,
            consumer,
            unmatched_in,
            revocable,
            sources,
            origin,
            question: None,
        }
    }

    /// A fingerprint of everything that policies read from the token. A caller's tokens differ each time but mostly carry
    /// the same identity.
    pub(crate) const fn read_by(&self, context: ContextUse) -> Fingerprint {
        match context {
            ContextUse::Nothing => self.named,
            ContextUse::Credential | ContextUse::Client | ContextUse::Request | ContextUse::Parameters => {
                self.fingerprint
            }
        }
    }

    /// Whether the token is revoked, or a credential that was exchanged for it is no longer valid.
    fn is_revoked(&self, view: &View, now: Wall) -> bool {
        let registry = &view.registry;
        let revocable = || self.revocable.get_or_init(|| Box::new(self.token.revocable()));
        (!registry.revocations.is_empty() && registry.is_token_revoked(revocable()))
            || !self.sources.iter().all(|source| source.holds(view, now))
    }

    /// The issuer's name and the token's subject, such as `corp/alice`. `None` if the token has no subject.
    #[must_use]
    pub const fn subject(&self) -> Option<&Arc<str>> {
        self.subject.as_ref()
    }

    /// The subject that limits and suspensions count: that of the original token, if this one was exchanged for it.
    #[must_use]
    pub fn counted_subject(&self) -> Option<&Arc<str>> {
        self.origin
            .as_ref()
            .filter(|origin| origin.key.is_none())
            .map_or(self.subject(), |origin| origin.subject.as_ref())
    }

    /// The issuer that limits count by. An exchanged token has that of its source, and none if the source is a key.
    #[inline]
    #[must_use]
    pub fn counted_issuer(&self) -> Option<&Name> {
        self.origin.as_ref().map_or(Some(&self.token.issuer), |origin| origin.issuer.as_ref())
    }

    /// Whether the current keys and settings of its issuer still accept the token.
    #[must_use]
    pub fn is_trusted(&self, compiled: &Compiled) -> bool {
        compiled.issuers.iter().any(|issuer| issuer.settings.name == self.token.issuer && self.token.fits(issuer))
    }

    /// Whether the token's issuer is asked about it, and can therefore withdraw it.
    #[must_use]
    pub const fn is_introspected(&self) -> bool {
        self.question.is_some()
    }

    /// When a key that was exchanged for this token expires.
    pub(super) fn source_expires(&self, view: &View) -> Option<Wall> {
        self.sources.iter().filter_map(|source| source.expires(view)).min()
    }

    /// The key or certificate that the client must prove it holds, if the token is bound to one.
    #[must_use]
    pub const fn is_bound(&self) -> Option<&Confirmation> {
        self.token.confirmation.as_ref()
    }
}

/// Tokens with the same consumer, subject and roles are the same to policies that read nothing else.
fn named(token: &VerifiedToken) -> Fingerprint {
    let names = [Some(token.issuer.as_str()), token.subject.as_deref(), token.consumer.as_deref()];
    let withheld = token.withheld_roles.iter().flat_map(|role| ["", &**role]);
    let roles = token.roles.iter().map(|role| &**role).chain(withheld);
    Fingerprint::of(names.into_iter().map(Option::unwrap_or_default).chain(roles))
}

impl TokenCache {
    /// Evicts the tokens that were not used since the last call, and returns them, if any, for the caller to drop.
    pub fn age(&mut self) -> Option<impl Send + use<>> {
        self.tokens.age()
    }

    /// Creates a cache that holds one unsigned token, for explaining hypothetical requests.
    pub(crate) fn assuming(text: &str, compiled: &Compiled, issuer: &Arc<TrustedIssuer>, token: VerifiedToken) -> Self {
        let mut cache = Self::default();
        let known = Arc::new(KnownToken::new(token, Fingerprint::of([text])));
        cache.remember(text, known, issuer, compiled.issuers.iter());
        cache
    }

    /// `issuer` is the first of `issuers` that verified the token.
    fn remember<'i>(
        &mut self,
        text: &str,
        known: Arc<KnownToken>,
        issuer: &Arc<TrustedIssuer>,
        issuers: impl Iterator<Item = &'i Arc<TrustedIssuer>>,
    ) {
        let earlier = issuers.take_while(|one| !Arc::ptr_eq(one, issuer));
        let tried: Box<[_]> = earlier.filter(|one| is_rival(one, issuer)).cloned().collect();
        let bytes = text.len() + size_of_val(&*tried);
        let cached = CachedToken { issuer: Arc::clone(issuer), tried, known, unrivalled_in: Cell::new(None) };
        self.tokens.insert(cached.known.fingerprint, cached, bytes);
    }

    /// The token, if trying the trusted ones of `all` issuers in order would give the same result again.
    fn recall(
        &mut self,
        fingerprint: Fingerprint,
        all: &Arc<[Arc<TrustedIssuer>]>,
        is_trusted: &impl Fn(&Name) -> bool,
    ) -> Option<Arc<KnownToken>> {
        if !Arc::ptr_eq(&self.issuers, all) {
            (self.issuers, self.generation) = (Arc::clone(all), self.generation + 1);
        }
        let (cached, generation) = (self.tokens.get(&fingerprint)?, Some(self.generation));
        // An issuer is its own rival.
        let first_rival = || all.iter().find(|issuer| is_rival(issuer, &cached.issuer));
        if cached.unrivalled_in.get() == generation || Arc::ptr_eq(first_rival()?, &cached.issuer) {
            cached.unrivalled_in.set(generation);
            return is_trusted(&cached.issuer.settings.name).then(|| Arc::clone(&cached.known));
        }
        // Both are in the order of all issuers.
        let mut tried = cached.tried.iter();
        for issuer in all.iter().filter(|issuer| is_trusted(&issuer.settings.name)) {
            if Arc::ptr_eq(issuer, &cached.issuer) {
                return Some(Arc::clone(&cached.known));
            }
            if is_rival(issuer, &cached.issuer) && !tried.any(|one| Arc::ptr_eq(one, issuer)) {
                break;
            }
        }
        None
    }
}

impl Default for TokenCache {
    fn default() -> Self {
        Self {
            tokens: RecentMap::new(CACHED_BYTES_MAX),
            verifier: TokenVerifier::default(),
            issuers: Arc::default(),
            generation: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pending::ResolvedCredentials;
    use data_encoding::BASE64URL_NOPAD;
    use resources::{
        compile::{ClaimSource, CompiledTarget, IntrospectionServer},
        document::{SecretReference, Target},
    };
    use std::time::Duration;
    use tokens::{IssuerSettings, KeySet};

    fn endpoint() -> ClaimSource {
        let url: http::Uri = "http://127.0.0.1:9/introspect".parse().unwrap();
        let server = CompiledTarget::with_ca(&Target::of(&url).unwrap(), None).unwrap();
        let (client_id, client_secret) = ("gateway".to_owned(), SecretReference::Sealed(Name::new("idp").unwrap()));
        ClaimSource::Server(Arc::new(IntrospectionServer { server, url, client_id, client_secret }))
    }

    /// Whether the text is passed on to `source`, which belongs to the only issuer.
    fn is_passed_to(source: ClaimSource, text: &str) -> bool {
        let is_assertion = matches!(source, ClaimSource::Saml(_));
        let settings = IssuerSettings::new(Name::new("corp").unwrap(), "https://id.test", Vec::new());
        let issuer = Arc::new(TrustedIssuer { settings, keys: KeySet::default() });
        let mut compiled = Compiled::default();
        compiled.issuers = [Arc::clone(&issuer)].into();
        compiled.introspections.push(Arc::new(CompiledIntrospection { issuer, source, cache: Duration::ZERO }));
        let (view, resolved) = (View::default(), ResolvedCredentials::default());
        let rules = Rules {
            view: &view,
            compiled: &compiled,
            cache: None,
            keys: None,
            tokens: None,
            resolved: Some(&resolved),
            proofs: None,
            is_exchange: is_assertion,
            has_lease: true,
        };
        known(&rules, (text, is_assertion), &|_: &Name| true, &|_| true, Wall(0)).unwrap_err().pending.is_some()
    }

    #[test]
    fn an_opaque_token_with_two_dots_is_introspected() {
        assert!(is_passed_to(endpoint(), "abcd.efgh.ijkl"));
        let parts = [r#"{"alg":"ES256","kid":7}"#, r#"{"iss":"https://other.test"}"#, "signature"];
        let foreign = parts.map(|part| BASE64URL_NOPAD.encode(part.as_bytes())).join(".");
        assert!(!is_passed_to(endpoint(), &foreign), "another issuer's token, with an invalid header");
    }

    #[test]
    fn an_assertion_may_be_longer_than_a_token() {
        let long = "A".repeat(tokens::TOKEN_BYTES_MAX + 4);
        assert!(is_passed_to(ClaimSource::Saml("".into()), &long));
        assert!(!is_passed_to(endpoint(), &long));
    }
}
