//! Token exchange (RFC 8693): the claims of a cluster-signed token, and the credentials that were exchanged for it.
//! Such a token is valid only as long as those credentials are. Otherwise it would outlive a revocation by up to an
//! hour.

mod inherited;

pub(crate) use inherited::ExchangeOrigin;
pub use inherited::inherit_claims;

use crate::{
    identify::{Caller, CredentialRef, Identity},
    problem::{OAuthError, ProblemType, Rejection},
};
use machine::{
    Name, View, Wall,
    key::{KeyId, KeyOrigin, KeyScope, SecretHash},
    resource::Kind,
    revocation::RevocableToken,
};
use reasons::Reason;
use resources::compile::{Compiled, CompiledRoute};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokens::{ClaimPath, Claims, IssuerSettings, SIGNED_LIFE_MAX, TokenClaims};

/// The claim that names the credentials behind a token.
const SOURCES: &str = "quorate_sources";

/// The client's options for the requested token.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExchangeOptions {
    /// The requested audiences. Empty means all of the issuer's audiences.
    pub audiences: Vec<String>,
    /// The requested scope. `None` means the credential's scopes.
    pub scope: Option<String>,
}

/// A credential that was exchanged for a token.
#[derive(Clone, Debug)]
pub(crate) enum ExchangeSource {
    /// An API key, the fingerprint of the presented secret if the key can have several, and the token's scopes.
    Key(KeyId, Option<u64>, Vec<KeyScope>),
    /// A token of this issuer.
    Token(Name, RevocableToken),
    /// The consumer that an exchanged token identified.
    Consumer(Name),
    /// A consumer whose roles were copied into the token, and those roles.
    Roles(Name, BTreeSet<Name>),
}

/// Builds the claims of the cluster's token for this caller. `id` is its `jti`.
///
/// # Errors
/// The client requests more than its credential grants, or the credential cannot be exchanged.
pub fn exchange_claims(
    identity: &Identity,
    issuer: &IssuerSettings,
    wish: &ExchangeOptions,
    lifetime: Duration,
    id: &str,
    view: &View,
    now: Wall,
) -> Result<Claims, Rejection> {
    let refused = |reason, detail: &'static str| Rejection::new(ProblemType::BadRequest, reason).telling(detail);
    let sources = sources(identity, issuer)
        .ok_or_else(|| refused(Reason::UntradableCredential, "this credential cannot be exchanged"))?;
    // An earlier exchange may have narrowed the audience. Audiences of another issuer count if this one shares any.
    let is_shared = |held: &Value| issuer.audiences.iter().any(|one| lists(held, one));
    let earlier = sources.iter().filter(|source| {
        source.get("iss").is_some_and(|iss| *iss == *issuer.issuer) || source.get("aud").is_some_and(is_shared)
    });
    let mut permitted = issuer.audiences.clone();
    for held in earlier.filter_map(|source| source.get("aud")) {
        permitted.retain(|one| lists(held, one));
    }
    if permitted.is_empty() || wish.audiences.iter().any(|wanted| !permitted.contains(wanted)) {
        return Err(refused(Reason::ExchangeAudience, "there are no tokens for this audience")
            .with_oauth_error(OAuthError::InvalidTarget));
    }
    let held = identity.scopes();
    let scope = match &wish.scope {
        Some(wanted) if wanted.split(' ').any(|one| !held.contains(&one)) => {
            return Err(refused(Reason::ExchangeScope, "the credential does not have this scope")
                .with_oauth_error(OAuthError::InvalidScope));
        }
        Some(wanted) => wanted.clone(),
        None => held.join(" "),
    };
    let audiences = if wish.audiences.is_empty() { &permitted } else { &wish.audiences };
    let end = now.plus_ms(u64::try_from(lifetime.min(SIGNED_LIFE_MAX).as_millis()).unwrap_or(u64::MAX));
    let end = identity.credential.expires(view).map_or(end, |own| own.min(end));
    // A token that is exchanged again keeps its subject, or policies would see a new principal each time.
    let again = identity.token().filter(|known| known.token.is_exchanged && known.token.issuer == issuer.name);
    let name = again.and_then(|known| known.token.subject.as_deref()).unwrap_or(identity.caller.name());
    let mut claims = Claims::new();
    let said = [
        ("iss", json!(*issuer.issuer)),
        ("aud", if let [one] = audiences.as_slice() { json!(one) } else { json!(audiences) }),
        ("sub", json!(name)),
        // A subject such as `corp/alice` contains a slash, so it cannot collide with a consumer name.
        ("client_id", json!(name)),
        ("jti", json!(id)),
        ("iat", json!(now.0 / 1000)),
        ("exp", json!(end.0 / 1000)),
        (SOURCES, json!(sources)),
    ];
    claims.extend(said.into_iter().map(|(name, value)| (name.to_owned(), value)));
    // Other verifiers read the usual names, and the gateway reads those that the issuer's settings give.
    if !scope.is_empty() {
        for name in ["scope"].into_iter().chain(issuer.scopes.as_ref().map(ClaimPath::as_str)) {
            claims.entry(name).or_insert_with(|| json!(scope));
        }
    }
    // A consumer's own roles are looked up when a token that names it is presented. All others must be in the token,
    // because a `forbid` may read them.
    let roles = if names_consumers(issuer) { identity.listed_roles().collect() } else { identity.roles() };
    if !roles.is_empty() {
        for name in ["roles", issuer.roles.as_str()] {
            claims.entry(name).or_insert_with(|| json!(roles));
        }
    }
    if identity.withheld_roles().next().is_some() {
        claims.insert(tokens::WITHHELD_ROLES.to_owned(), identity.withheld_roles().collect());
    }
    // The new token inherits the credential's binding.
    if let Some(bound) = identity.token().and_then(|known| known.token.claims.get("cnf")) {
        claims.insert("cnf".to_owned(), bound.clone());
    }
    Ok(claims)
}

/// Whether a route accepts the team of every consumer and issuer behind a token.
pub(crate) fn are_accepted(claims: &TokenClaims, compiled: &Compiled, route: &CompiledRoute) -> bool {
    claims.get(SOURCES).and_then(Value::as_array).into_iter().flatten().all(|source| {
        let named = |member: &str| Name::new(source.get(member)?.as_str()?).ok();
        named("consumer").is_none_or(|consumer| compiled.accepts_consumer(route, &consumer))
            && named("issuer").is_none_or(|issuer| compiled.accepts_issuer(route, &issuer))
    })
}

/// Whether an `aud` claim lists an audience.
pub(crate) fn lists(claim: &Value, audience: &str) -> bool {
    claim == audience || claim.as_array().is_some_and(|list| list.iter().any(|one| one == audience))
}

/// The entries of [`SOURCES`], or `None` if the credential cannot be exchanged. The first is the [`ExchangeOrigin`].
fn sources(identity: &Identity, issuer: &IssuerSettings) -> Option<Vec<Value>> {
    let mut sources = Vec::new();
    // A token has one origin, so it cannot stand for two credentials.
    if matches!(identity.credential, CredentialRef::All(_)) {
        return None;
    }
    for credential in identity.credential.each() {
        let (mut source, earlier, is_origin) = match credential {
            CredentialRef::Key { key, shown } => {
                let secret = (key.origin == KeyOrigin::Issued).then(|| format!("{:016x}", fingerprint(&shown.hash)));
                (json!({ "key": key.id.to_string(), "secret": secret }), None, true)
            }
            CredentialRef::Token { known, .. } => {
                let token = &known.token;
                let source = json!({
                    "issuer": token.issuer, "iss": *token.issuer_url, "sub": token.subject.as_deref(),
                    "jti": token.id.as_deref(), "iat": token.issued_at.map(|at| at.0), "until": token.refused_from.0,
                    "aud": token.claims.get("aud").filter(|_| token.is_exchanged),
                });
                (source, token.claims.get(SOURCES).and_then(Value::as_array), !token.is_exchanged)
            }
            CredentialRef::Other(_) | CredentialRef::All(_) => return None,
        };
        let members = source.as_object_mut()?;
        members.retain(|name, value| name != "aud" || !value.is_null());
        if let Caller::Consumer(consumer) = &identity.caller {
            members.insert("consumer".to_owned(), json!(consumer.name));
            if !names_consumers(issuer) {
                members.insert("roles".to_owned(), json!(consumer.roles));
            }
        } else if let Some(named) = identity.token().and_then(|known| known.token.consumer.as_deref()) {
            members.insert("names".to_owned(), json!(named));
        }
        // A token that itself came from an exchange also passes on its own sources.
        sources.extend(earlier.into_iter().flatten().cloned());
        sources.insert(if is_origin { 0 } else { sources.len() }, source);
    }
    Some(sources)
}

/// Whether the issuer's `consumer` is one of the claims in which an exchange writes the caller's name.
fn names_consumers(issuer: &IssuerSettings) -> bool {
    issuer.consumer.as_ref().is_some_and(|path| matches!(path.as_str(), "sub" | "client_id"))
}

/// Distinguishes the secrets of a key. A secret has 256 random bits, so a truncated hash reveals nothing about it.
fn fingerprint(secret: &SecretHash) -> u64 {
    Sha256::digest(secret.0).first_chunk().copied().map_or(0, u64::from_be_bytes)
}

impl ExchangeSource {
    /// Parses the credentials behind a token. Empty if the token did not come from an exchange.
    ///
    /// # Errors
    /// A source is malformed.
    pub(crate) fn read(claims: &TokenClaims) -> Result<Vec<Self>, ()> {
        let Some(sources) = claims.get(SOURCES) else { return Ok(Vec::new()) };
        let entries = sources.as_array().ok_or(())?;
        let mut sources: Vec<Self> =
            entries.iter().map(|entry| Self::of(entry, claims)).collect::<Option<_>>().ok_or(())?;
        for (consumer, roles) in entries.iter().filter_map(|entry| entry.get("consumer").zip(entry.get("roles"))) {
            let (consumer, roles) = serde_json::from_value(json!([consumer, roles])).map_err(drop)?;
            sources.push(Self::Roles(consumer, roles));
        }
        // A key leads to its consumer, but a token does not. `sub` is a valid name only if the caller was a consumer.
        if sources.iter().any(|source| matches!(source, Self::Token(..))) {
            let consumer = claims.get("sub").and_then(Value::as_str).and_then(|name| Name::new(name).ok());
            sources.extend(consumer.map(Self::Consumer));
        }
        Ok(sources)
    }

    fn of(source: &Value, claims: &TokenClaims) -> Option<Self> {
        let text = |name: &str| source.get(name).and_then(Value::as_str);
        if let Some(id) = text("key") {
            let secret = text("secret").map(|digits| u64::from_str_radix(digits, 16)).transpose().ok()?;
            // No exchange adds a scope, so all of the token's came from this key.
            let scopes = claims.get("scope").and_then(Value::as_str).unwrap_or_default().split_whitespace();
            return Some(Self::Key(
                id.parse().ok()?,
                secret,
                scopes.map(KeyScope::new).collect::<Result<_, _>>().ok()?,
            ));
        }
        let issuer = Name::new(text("issuer")?).ok()?;
        let issued_at = source.get("iat").and_then(Value::as_u64).map(Wall);
        let url: Arc<str> = text("iss")?.into();
        Some(Self::Token(issuer, RevocableToken::new(&url, text("sub"), text("jti"), issued_at)))
    }

    /// When the key's secret expires. A rotation can set that after the exchange.
    pub(crate) fn expires(&self, view: &View) -> Option<Wall> {
        let Self::Key(id, shown, _) = self else { return None };
        let mut secrets = view.registry.keys.get(id)?.secrets();
        secrets.find(|secret| shown.is_none_or(|shown| fingerprint(&secret.hash) == shown))?.not_after
    }

    /// Whether the credential is still valid.
    pub(crate) fn holds(&self, view: &View, now: Wall) -> bool {
        let registry = &view.registry;
        match self {
            Self::Key(id, secret, scopes) => registry.keys.get(id).is_some_and(|key| {
                let is_shown = |hash: &SecretHash| secret.is_none_or(|secret| fingerprint(hash) == secret);
                let is_in_force = key.secrets().any(|secret| !secret.has_ended(now) && is_shown(&secret.hash));
                let is_enabled = registry.consumers.get(key.consumer()).is_some_and(|consumer| consumer.enabled);
                !key.is_blocked() && is_in_force && is_enabled && scopes.iter().all(|scope| key.has_scope(scope))
            }),
            Self::Token(issuer, token) => {
                registry.document(Kind::Issuer, issuer).is_some() && !registry.is_token_revoked(token)
            }
            Self::Roles(name, roles) => {
                registry.consumers.get(name).is_some_and(|consumer| consumer.enabled && consumer.roles.iter().eq(roles))
            }
            Self::Consumer(name) => registry.consumers.get(name).is_some_and(|consumer| consumer.enabled),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identify::KnownToken;
    use machine::{
        consumer::Consumer,
        resource::Document,
        revocation::{Revocation, Revoked},
    };
    use tokens::{KeySet, TrustedIssuer};

    const NOW: Wall = Wall(1_800_000_000_000);

    fn issuer(name: &str) -> TrustedIssuer {
        let url = format!("https://{name}.test");
        let settings = IssuerSettings::new(Name::new(name).unwrap(), &url, vec!["api".to_owned()]);
        let settings =
            IssuerSettings { consumer: Some(ClaimPath::new("app")), is_cluster: name == "gateway", ..settings };
        TrustedIssuer { settings, keys: KeySet::default() }
    }

    /// The holder of a token of the issuer `name` with these claims.
    fn bearer(name: &str, claims: Value) -> Identity {
        let Value::Object(claims) = claims else { panic!() };
        let known = KnownToken::new(
            tokens::assume(claims, &issuer(name), NOW).unwrap(),
            crate::fingerprint::Fingerprint::of([""]),
        );
        let subject = Arc::clone(known.subject().unwrap());
        Identity {
            caller: Caller::Subject(subject),
            credential: CredentialRef::Token { known: Arc::new(known), names_consumer: false },
        }
    }

    /// The holder of the token that `identity` gets in an exchange. `id` is its `jti`.
    fn exchanged(identity: &Identity, id: &str) -> Identity {
        let (settings, wish) = (issuer("gateway").settings, ExchangeOptions::default());
        let claims =
            exchange_claims(identity, &settings, &wish, Duration::from_secs(600), id, &View::default(), NOW).unwrap();
        bearer("gateway", Value::Object(claims))
    }

    /// A view that trusts the issuers `corp` and `gateway`.
    fn trusting() -> View {
        let mut view = View::default();
        for name in ["corp", "gateway"] {
            let document = Document { bytes: Arc::from(b"{}".as_slice()), revision: 1 };
            view.registry.documents.insert((Kind::Issuer, Name::new(name).unwrap()), document);
        }
        view
    }

    #[test]
    fn exchanges_do_not_extend_the_life_of_a_token() {
        let end = json!(NOW.0 / 1000 + 60);
        let mut identity = bearer("corp", json!({ "sub": "ann", "exp": end }));
        for id in ["1", "2", "3"] {
            identity = exchanged(&identity, id);
            assert_eq!(identity.token().unwrap().token.claims.get("exp"), Some(&end), "exchange {id}");
        }
    }

    #[test]
    fn revoking_any_token_in_a_chain_of_exchanges_revokes_the_last() {
        let first = bearer("corp", json!({ "sub": "ann", "jti": "first" }));
        let last = exchanged(&exchanged(&first, "second"), "last");
        assert!(last.credential.renewed(&trusting(), NOW).is_some());
        for (url, id) in [("https://corp.test", "first"), ("https://gateway.test", "second")] {
            let (mut view, never) = (trusting(), Wall(u64::MAX));
            let revocation = Revocation { issued_before: never, kept_until: never, revoked_at: NOW, revision: 2 };
            view.registry.revocations.insert(Revoked::Token { issuer: url.into(), id: id.into() }, revocation);
            assert!(last.credential.renewed(&view, NOW).is_none(), "{id}");
        }
    }

    #[test]
    fn a_token_exchanged_for_a_consumers_token_ends_with_the_consumer() {
        let name = Name::new("acme").unwrap();
        let acme = |enabled| {
            let (roles, attributes, certificates) = ([].into(), [].into(), BTreeSet::new());
            Arc::new(Consumer { name: name.clone(), roles, attributes, certificates, enabled, revision: 1 })
        };
        let credential = bearer("corp", json!({ "sub": "ann" })).credential;
        let token = exchanged(&Identity { caller: Caller::Consumer(acme(true)), credential }, "1").credential;
        let mut view = trusting();
        view.registry.consumers.insert(name.clone(), acme(true));
        assert!(token.renewed(&view, NOW).is_some());
        view.registry.consumers.insert(name.clone(), acme(false));
        assert!(token.renewed(&view, NOW).is_none(), "disabled");
        assert!(token.renewed(&trusting(), NOW).is_none(), "deleted");
    }

    #[test]
    fn requests_of_a_subject_end_when_the_consumer_that_it_names_is_barred() {
        let [name, team] = ["acme", "shop"].map(|text| Name::new(text).unwrap());
        let mut view = trusting();
        let (registry, (roles, attributes, certificates)) = (&mut view.registry, Default::default());
        let acme = Consumer { name: name.clone(), roles, attributes, certificates, enabled: false, revision: 1 };
        registry.feature_level = machine::FEATURE_LEVEL_MAX;
        registry.consumers.insert(name.clone(), Arc::new(acme));
        registry.documents.insert((Kind::Team, team.clone()), Document { bytes: [].into(), revision: 1 });
        registry.owners.insert(machine::owner::Ownable::Consumer(name.clone()), team.clone());
        let first = bearer("corp", json!({ "sub": "ann", "app": "acme" }));
        let callers = [exchanged(&exchanged(&first, "1"), "2"), first];
        assert!(callers.iter().all(|it| it.credential.renewed(&view, NOW).is_none()));
        view.registry.team_items.insert(machine::team::TeamItem::Disabled(name), team);
        assert!(callers.iter().all(|it| it.credential.renewed(&view, NOW).is_some()), "only its team disabled it");
    }

    #[test]
    fn an_exchange_keeps_the_roles_and_scopes_that_a_token_lists() {
        let (name, roles) = (Name::new("acme").unwrap(), [Name::new("own").unwrap()].into());
        let acme =
            Consumer { name, roles, attributes: [].into(), certificates: BTreeSet::new(), enabled: true, revision: 1 };
        let credential = bearer("corp", json!({ "sub": "ann", "roles": ["contractor"], "scope": "read" })).credential;
        let identity = Identity { caller: Caller::Consumer(Arc::new(acme)), credential };
        for (consumer, roles, expected) in [
            ("client_id", "roles", "contractor"),
            ("sub", "realm.groups", "contractor"),
            ("azp", "roles", "own contractor"),
        ] {
            let mut gateway = issuer("gateway");
            gateway.settings.consumer = Some(ClaimPath::new(consumer));
            gateway.settings.roles = ClaimPath::new(roles);
            gateway.settings.scopes = Some(ClaimPath::new("permissions"));
            let claims = exchange_claims(
                &identity,
                &gateway.settings,
                &ExchangeOptions::default(),
                SIGNED_LIFE_MAX,
                "1",
                &View::default(),
                NOW,
            );
            let token = tokens::assume(claims.unwrap(), &gateway, NOW).unwrap();
            assert_eq!([token.roles.join(" "), token.scopes.join(" ")], [expected, "read"], "{consumer}");
        }
    }
}
