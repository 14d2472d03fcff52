//! Identifies the caller. Each authentication method has its own file. This one tries the route's methods in order and
//! uses the first that succeeds.

mod all;
mod anonymous;
mod api_key;
mod basic;
mod client_certificate;
mod introspected;
mod outside_headers;
mod spare;
mod subprotocol;
mod teams;
mod token;

pub use anonymous::presents_nothing;
pub use api_key::{KeyCache, UsedKey, accepts_canary, key_rejection};
pub use client_certificate::ClientCertificate;
pub use spare::take_credentials;
pub use subprotocol::remove_subprotocol_token;
pub use token::{ASSERTION_SCHEME, KnownToken, TokenCache};

use crate::{
    decide::{AccessRequest, Rules},
    pending::{PendingCredential, ResolvedCredentials},
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, HeaderName};
use machine::{
    Name, Registry, View, Wall,
    consumer::Consumer,
    key::{Key, KeyId, KeyOrigin, Secret},
    resource::Kind,
};
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{CredentialPlace, Method},
};
use std::{fmt, sync::Arc};
use tokens::TokenError;

/// The header that carries API keys, unless a resource file names another.
pub const API_KEY: HeaderName = HeaderName::from_static("x-api-key");

/// A caller and the credential that identified it.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The caller.
    pub caller: Caller,
    /// The credential that identified the caller. A revocation finds in-flight requests by it.
    pub credential: CredentialRef,
}

/// An identified caller.
#[derive(Clone, Debug)]
pub enum Caller {
    /// A consumer.
    Consumer(Arc<Consumer>),
    /// A token subject that is not a consumer, written as issuer name and subject: `corp/alice`. No consumer can have
    /// such a name.
    Subject(Arc<str>),
}

/// The credential behind an identity. It holds no secret, except for an opaque token that is introspected again.
#[derive(Clone, Debug)]
pub enum CredentialRef {
    /// An API key.
    Key {
        /// The key.
        key: Key,
        /// The secret that was presented. During a rotation overlap, two secrets are valid.
        shown: Secret,
    },
    /// A token of an issuer.
    Token {
        /// The token.
        known: Arc<KnownToken>,
        /// Whether the token identified a consumer, and so ends when that consumer is deleted.
        names_consumer: bool,
    },
    /// A credential whose contents no other code reads.
    Other(Arc<dyn ProvenCredential>),
    /// Several credentials that are required together. The first identifies the caller.
    All(Vec<CredentialRef>),
}

/// The interface common to all verified credentials. An authentication method implements it in its own file, and needs
/// a variant of [`CredentialRef`] only if policies or limits read the credential's contents.
pub trait ProvenCredential: fmt::Debug + Send + Sync {
    /// The authentication method that verified the credential.
    fn method(&self) -> Method;
    /// The consumer that the credential identifies.
    fn consumer(&self) -> &Name;
    /// When the credential expires, as currently known.
    fn not_after(&self) -> Option<Wall>;
    /// Whether the credential is still valid for its caller in a newer view. If not, its in-flight requests are
    /// cancelled.
    fn still_holds(&self, view: &View, now: Wall) -> bool;
}

/// The reasons that indicate a guessed or forged credential.
pub(crate) const GUESSES: [Reason; 14] = [
    Reason::MistypedKey,
    Reason::UnknownKey,
    Reason::UnknownUser,
    Reason::OtherTeamKey,
    Reason::WrongSecret,
    TokenError::Malformed.reason(),
    TokenError::Header.reason(),
    TokenError::Claims.reason(),
    TokenError::Unsigned.reason(),
    TokenError::SharedSecret.reason(),
    TokenError::EmbeddedKey.reason(),
    TokenError::Signature.reason(),
    TokenError::Inactive.reason(),
    TokenError::Assertion.reason(),
];

/// A failure to identify the caller.
#[derive(Debug)]
pub(crate) struct Unidentified {
    /// One of [`reason`], or the reason of a token error.
    reason: Reason,
    /// The token error, if a token was presented.
    pub(crate) token: Option<TokenError>,
    /// The key, if its secret was right but it is no longer valid.
    pub(crate) key: Option<UsedKey>,
    /// A credential that must be resolved first.
    pub(crate) pending: Option<Box<PendingCredential>>,
}

/// Where the credential of a request is read from.
#[derive(Clone, Copy)]
pub enum Presented<'a> {
    /// The headers of a request.
    Headers(&'a HeaderMap),
    /// A whole credential.
    Text(&'a str),
    /// The id of a key, treated as if its newest secret had been presented.
    Id(KeyId),
    /// Several credentials. A method that requires two looks at all of them, any other only at the first.
    Several(&'a [Presented<'a>]),
    /// The caller of a request that is decided again.
    Proven(ProvenCaller<'a>),
    /// No credential.
    Nothing,
}

/// The result of an earlier decision about the same request.
#[derive(Clone, Copy)]
pub struct ProvenCaller<'a> {
    /// The route that identified the caller.
    pub route: &'a CompiledRoute,
    /// The caller, as [`Identity::confirmed`] has just returned it.
    pub identity: Option<&'a Identity>,
}

/// Where a credential was found, so that it can be removed before forwarding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialLocation<'p> {
    /// There was no credential, or it was not part of the request.
    Nowhere,
    /// `X-Api-Key`.
    ApiKey,
    /// `Authorization`, whatever the scheme.
    Authorization,
    /// Another header that the resource file names.
    Elsewhere(&'p HeaderName),
    /// The query or a cookie.
    Outside(&'p CredentialPlace),
}

/// Identifies the caller. There is no identity on an open route, or for an anonymous caller.
///
/// # Errors
/// If all methods fail: the error of the method that recognised the credential.
pub(crate) fn identify<'r>(
    rules: &Rules<'_>,
    route: &'r CompiledRoute,
    request: &AccessRequest<'_>,
    now: impl Fn() -> Wall,
) -> Result<(Option<Identity>, CredentialLocation<'r>), Unidentified> {
    // Without methods, a key that is presented anyway is removed before the request is forwarded.
    if route.authenticate.may_lack_caller() && presents_nothing(route, request) {
        return Ok((None, CredentialLocation::Nowhere));
    }
    let mut refused = Unidentified::from(Reason::NoCredential);
    if let Presented::Proven(ProvenCaller { identity: Some(identity), .. }) = request.presented {
        let accepted =
            identity.is_known_on(rules.compiled, route).then(|| (Some(identity.clone()), CredentialLocation::Nowhere));
        return accepted.ok_or(refused);
    }
    for method in route.authenticate.methods() {
        match identify_by(method, rules, route, request, &now) {
            Ok((identity, place)) => return Ok((Some(identity), place)),
            Err(error) if error.weight() > refused.weight() => refused = error,
            Err(_) => {}
        }
    }
    Err(refused)
}

/// Whether a route would take a caller that another route has identified, or the lack of one. Policies decide next.
#[must_use]
pub fn is_caller_of(route: &CompiledRoute, identity: Option<&Identity>) -> bool {
    route.authenticate.is_open()
        || identity.map_or(route.authenticate.admits_anonymous(), |it| it.is_accepted_on(route))
}

/// The headers in which the route's methods look for credentials.
#[must_use]
pub fn credential_headers(route: &CompiledRoute) -> Vec<HeaderName> {
    let mut names = Vec::new();
    for method in route.authenticate.methods().iter().flat_map(Method::each) {
        if *method == Method::ApiKey {
            names.extend(route.key_headers.iter().map(|place| place.name.clone()));
        }
        names.extend(method.header());
    }
    names
}

fn identify_by<'r>(
    method: &'r Method,
    rules: &Rules<'_>,
    route: &'r CompiledRoute,
    request: &AccessRequest<'_>,
    now: &dyn Fn() -> Wall,
) -> Result<(Identity, CredentialLocation<'r>), Unidentified> {
    if let (Presented::Several([first, ..]), [_]) = (request.presented, method.each()) {
        return identify_by(method, rules, route, &AccessRequest { presented: *first, ..*request }, now);
    }
    match method {
        Method::ApiKey => {
            let found = api_key::identify(rules.view, rules.keys, request.presented, &*route.key_headers, now);
            teams::check_key(rules, route, found)
        }
        Method::KeyAt(place) => outside_headers::identify(place, route, request, |request| {
            outside_headers::check_key_length(request)?;
            Ok(teams::check_key(rules, route, api_key::identify(rules.view, rules.keys, request.presented, [], now))?.0)
        }),
        Method::TokenAt(_, place) => outside_headers::identify(place, route, request, |request| {
            Ok(token::identify(rules, route, method, None, request, now)?.0)
        }),
        Method::Token(_) => token::identify(rules, route, method, None, request, now),
        Method::TokenIn(_, name) => token::identify(rules, route, method, Some(name), request, now),
        Method::Basic => teams::check_key(rules, route, basic::identify(rules, route, request.presented, now)),
        Method::ClientCertificate => {
            let identity = client_certificate::identify(rules, route, request.certificate, now)?;
            Ok((identity, CredentialLocation::Nowhere))
        }
        Method::All(methods) => all::identify(methods, rules, route, request, now),
    }
}

impl Unidentified {
    pub(crate) fn pending(pending: PendingCredential) -> Self {
        Self { reason: Reason::PendingCredential, token: None, key: None, pending: Some(Box::new(pending)) }
    }

    /// Ranks errors by how informative they are. From lowest to highest: no credential, not a credential of this kind,
    /// another issuer's or team's, an invalid credential of this kind, a credential that may still prove valid.
    fn weight(&self) -> u8 {
        match (self.reason, self.token) {
            (Reason::PendingCredential, _) => 4,
            (Reason::NoCredential, _) => 0,
            (Reason::UnknownKey | Reason::UnknownCertificate, _) | (_, Some(TokenError::Malformed)) => 1,
            (Reason::OtherTeamKey | Reason::OtherTeamCertificate | Reason::OtherTeamToken, _)
            | (_, Some(TokenError::UnknownIssuer | TokenError::SharedSecret)) => 2,
            _ => 3,
        }
    }

    /// The rejection for the client: the same problem type for every invalid credential.
    pub(crate) const fn rejection(&self) -> Rejection {
        // A 401 would make the client discard a token that may be valid.
        let problem = match self.token {
            Some(TokenError::SecretUnavailable) => ProblemType::IdentityUnavailable,
            Some(TokenError::UnverifiedAddress) => ProblemType::Forbidden,
            _ => ProblemType::Unauthenticated,
        };
        Rejection::new(problem, self.reason)
    }
}

impl From<Reason> for Unidentified {
    fn from(reason: Reason) -> Self {
        Self { reason, token: None, key: None, pending: None }
    }
}

impl From<TokenError> for Unidentified {
    fn from(error: TokenError) -> Self {
        Self { reason: error.reason(), token: Some(error), key: None, pending: None }
    }
}

impl Caller {
    /// The caller's name: `acme` for a consumer, `corp/alice` for a token subject.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Consumer(consumer) => consumer.name.as_str(),
            Self::Subject(subject) => subject,
        }
    }

    /// The consumer's name, if the caller is a consumer.
    #[must_use]
    pub fn consumer(&self) -> Option<&Name> {
        match self {
            Self::Consumer(consumer) => Some(&consumer.name),
            Self::Subject(_) => None,
        }
    }
}

impl Identity {
    /// The caller as it is now, with its current roles, attributes and claims. `None` if its credential is no longer
    /// valid: see [`CredentialRef::confirmed`].
    #[must_use]
    pub fn confirmed(
        &self,
        view: &View,
        compiled: &Compiled,
        resolved: &ResolvedCredentials,
        now: Wall,
    ) -> Option<Self> {
        let credential = self.credential.with_latest_claims(resolved).confirmed(view, Some(compiled), resolved, now)?;
        let caller = match &self.caller {
            Caller::Consumer(consumer) => Caller::Consumer(Arc::clone(view.registry.consumers.get(&consumer.name)?)),
            Caller::Subject(subject) => Caller::Subject(Arc::clone(subject)),
        };
        Some(Self { caller, credential })
    }

    /// Whether one of a route's methods takes this kind of credential.
    #[must_use]
    pub fn is_accepted_on(&self, route: &CompiledRoute) -> bool {
        route.authenticate.methods().iter().any(|method| self.credential.is_accepted_by(method))
            && self.credential.has_accepted_consumers(route)
    }

    /// Whether one of a route's methods looks for this caller's credential in a place.
    #[must_use]
    pub fn is_read_at(&self, route: &CompiledRoute, location: CredentialLocation<'_>) -> bool {
        let accepting = route.authenticate.methods().iter().filter(|method| self.credential.is_accepted_by(method));
        let mut methods = accepting.flat_map(Method::each);
        let name = match location {
            CredentialLocation::Nowhere => return true,
            CredentialLocation::Outside(place) => return methods.any(|method| method.place() == Some(place)),
            CredentialLocation::ApiKey => API_KEY,
            CredentialLocation::Authorization => http::header::AUTHORIZATION,
            CredentialLocation::Elsewhere(name) => name.clone(),
        };
        let has_key_header = route.key_headers.iter().any(|place| place.name == name);
        methods.any(|method| method.header().as_ref() == Some(&name) || (*method == Method::ApiKey && has_key_header))
    }

    /// Whether a route takes this kind of credential, and the callers of its team.
    pub(crate) fn is_known_on(&self, compiled: &Compiled, route: &CompiledRoute) -> bool {
        self.is_accepted_on(route) && self.credential.is_of_accepted_team(compiled, route)
    }

    /// The public part of the API key, if the credential is one or a token that was exchanged for one.
    #[must_use]
    pub fn key_id(&self) -> Option<KeyId> {
        self.credential.key().map(|(key, _)| key.id).or_else(|| self.token()?.origin.as_ref()?.key)
    }

    /// The consumer that limits and suspensions count: the caller, or the consumer whose credential was exchanged.
    #[must_use]
    #[inline]
    pub fn counted_consumer(&self) -> Option<&Name> {
        self.caller.consumer().or_else(|| self.token()?.origin.as_ref()?.consumer.as_ref())
    }

    /// The latest revision of the consumer and the issuers that give the caller its name. A later caller with the same
    /// name has a higher one.
    #[must_use]
    pub fn revision(&self, registry: &Registry) -> u64 {
        let consumer = match &self.caller {
            Caller::Consumer(consumer) => Some(consumer),
            Caller::Subject(_) => self.counted_consumer().and_then(|name| registry.consumers.get(name)),
        };
        let issuers = self.credential.tokens().flat_map(|known| [Some(&known.token.issuer), known.counted_issuer()]);
        let issuers = issuers.filter_map(|name| Some(registry.document(Kind::Issuer, name?)?.revision));
        issuers.chain(consumer.map(|consumer| consumer.revision)).max().unwrap_or(0)
    }

    /// The token, if the credential is one.
    #[must_use]
    pub fn token(&self) -> Option<&Arc<KnownToken>> {
        self.credential.tokens().next()
    }

    /// The subject of the token, such as `corp/alice`, if the caller is the consumer that the token names.
    #[must_use]
    pub fn subject_behind_consumer(&self) -> Option<&str> {
        self.caller.consumer()?;
        self.token()?.subject().map(|subject| &**subject)
    }

    /// The roles that policies see: the consumer's roles plus the further ones that the token lists.
    #[must_use]
    pub fn roles(&self) -> Vec<&str> {
        let own = match &self.caller {
            Caller::Consumer(consumer) => Some(&consumer.roles),
            Caller::Subject(_) => None,
        };
        let own = || own.into_iter().flatten().map(Name::as_str);
        own().chain(self.listed_roles().filter(|listed| own().all(|role| role != *listed))).collect()
    }

    /// The roles in the token that its issuer may give.
    pub(crate) fn listed_roles(&self) -> impl Iterator<Item = &str> {
        self.token().into_iter().flat_map(|known| &known.token.roles).map(|role| &**role)
    }

    /// The scopes that the credential is restricted to. Empty if it is unrestricted.
    pub(crate) fn scopes(&self) -> Vec<&str> {
        let mut scopes = Vec::new();
        for credential in self.credential.each() {
            match credential {
                CredentialRef::Key { key, .. } => {
                    scopes.extend(
                        key.scopes().into_iter().flat_map(|scopes| scopes.iter()).map(machine::key::KeyScope::as_str),
                    );
                }
                CredentialRef::Token { known, .. } => scopes.extend(known.token.scopes.iter().map(|scope| &**scope)),
                CredentialRef::Other(_) | CredentialRef::All(_) => {}
            }
        }
        scopes
    }
}

impl CredentialRef {
    /// Every credential that was presented.
    pub(crate) fn each(&self) -> &[Self] {
        match self {
            Self::All(credentials) => credentials,
            one => std::slice::from_ref(one),
        }
    }

    /// Whether `method` identifies callers by this kind of credential. Combined credentials must be in the method's
    /// order, because the first one identifies the caller.
    pub(crate) fn is_accepted_by(&self, method: &Method) -> bool {
        match (self, method) {
            (Self::Key { key, .. }, Method::ApiKey | Method::KeyAt(_)) => key.origin != KeyOrigin::Password,
            (Self::Key { key, .. }, Method::Basic) => key.origin == KeyOrigin::Password,
            (Self::Token { known, .. }, method) => method.takes_tokens_of(&known.token.issuer),
            (Self::Other(credential), method) => credential.method() == *method,
            (Self::All(credentials), Method::All(methods)) => {
                credentials.len() == methods.len()
                    && credentials.iter().zip(methods).all(|(credential, method)| credential.is_accepted_by(method))
            }
            _ => false,
        }
    }

    /// The consumer that suspensions count: see [`Identity::counted_consumer`].
    #[must_use]
    pub fn counted_consumer(&self) -> Option<&Name> {
        match self {
            Self::Key { key, .. } => Some(key.consumer()),
            Self::Token { known, names_consumer: true } => known.consumer.as_ref(),
            Self::Token { known, names_consumer: false } => known.origin.as_ref()?.consumer.as_ref(),
            Self::Other(credential) => Some(credential.consumer()),
            Self::All(credentials) => credentials.first()?.counted_consumer(),
        }
    }

    /// The API key, if one was presented, and the secret that was used.
    #[must_use]
    pub fn key(&self) -> Option<(&Key, &Secret)> {
        self.keys().next()
    }

    /// The API keys and passwords that were presented, each with the secret that was used.
    pub fn keys(&self) -> impl Iterator<Item = (&Key, &Secret)> {
        self.each().iter().filter_map(|credential| match credential {
            Self::Key { key, shown } => Some((key, shown)),
            _ => None,
        })
    }

    /// The first instant at which the credential is rejected, as far as `view` tells.
    #[must_use]
    pub fn not_after(&self, view: &View) -> Option<Wall> {
        match self {
            Self::Key { shown, .. } => shown.not_after,
            Self::Token { known, .. } => known.source_expires(view).into_iter().chain([known.token.refused_from]).min(),
            Self::Other(credential) => credential.not_after(),
            Self::All(credentials) => credentials.iter().filter_map(|one| one.not_after(view)).min(),
        }
    }

    /// The latest expiry of a token that is derived from this credential. It excludes the clock skew, which the
    /// verifier adds again.
    pub(crate) fn expires(&self, view: &View) -> Option<Wall> {
        self.tokens().map(|known| known.token.expires).chain(self.not_after(view)).min()
    }

    /// The tokens that were presented.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<KnownToken>> {
        self.each().iter().filter_map(|credential| match credential {
            Self::Token { known, .. } => Some(known),
            _ => None,
        })
    }

    /// Checks a credential that was accepted earlier: against a newer view, the latest introspection and the time.
    /// Returns its current state, or `None` if it is no longer valid. `changed` has the resources if an issuer may have
    /// changed since.
    #[must_use]
    pub fn confirmed(
        &self,
        view: &View,
        changed: Option<&Compiled>,
        resolved: &ResolvedCredentials,
        now: Wall,
    ) -> Option<Self> {
        let is_trusted = changed.is_none_or(|compiled| self.tokens().all(|known| known.is_trusted(compiled)));
        self.renewed(view, now).filter(|renewed| is_trusted && !renewed.has_ended(view, resolved, now))
    }

    /// The same credential, with each opaque token as its issuer last described it.
    pub(crate) fn with_latest_claims(&self, resolved: &ResolvedCredentials) -> Self {
        match self {
            Self::Token { known, names_consumer } => {
                Self::Token { known: resolved.latest(known), names_consumer: *names_consumer }
            }
            Self::All(credentials) => {
                Self::All(credentials.iter().map(|one| one.with_latest_claims(resolved)).collect())
            }
            Self::Key { .. } | Self::Other(_) => self.clone(),
        }
    }

    /// The part of [`Self::confirmed`] that can change without a new view: whether the credential has expired, or its
    /// issuer has withdrawn it.
    #[must_use]
    pub fn has_ended(&self, view: &View, resolved: &ResolvedCredentials, now: Wall) -> bool {
        self.not_after(view).is_some_and(|end| now >= end) || self.tokens().any(|known| resolved.is_withdrawn(known))
    }

    /// Checks the credential against a newer view. Returns its state in that view, or `None` if it is no longer valid.
    #[must_use]
    pub fn renewed(&self, view: &View, now: Wall) -> Option<Self> {
        match self {
            Self::Key { key, shown } => {
                // The request was admitted with all of its scopes, and its upstream may have been told of them.
                let key = view.registry.keys.get(&key.id).filter(|current| !current.lacks_scopes_of(key))?;
                api_key::check(view, key, Some(&shown.hash), || now).ok().map(|identity| identity.credential)
            }
            Self::Token { known, names_consumer } => {
                token::still_holds(view, known, *names_consumer, now).then(|| self.clone())
            }
            Self::Other(credential) => credential.still_holds(view, now).then(|| self.clone()),
            Self::All(credentials) => {
                let renewed: Option<Vec<Self>> = credentials.iter().map(|one| one.renewed(view, now)).collect();
                renewed.map(Self::All)
            }
        }
    }
}

impl fmt::Debug for Presented<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Headers(_) => f.write_str("Headers(…)"),
            Self::Text(_) => f.write_str("Text(…)"),
            Self::Id(id) => write!(f, "Id({id})"),
            Self::Several(each) => f.debug_list().entries(each.iter()).finish(),
            Self::Proven(_) => f.write_str("Proven(…)"),
            Self::Nothing => f.write_str("Nothing"),
        }
    }
}
