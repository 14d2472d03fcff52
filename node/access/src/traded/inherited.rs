//! What an exchanged token inherits, so that the limits, suspensions and policies that bound its source bind it too.

use super::SOURCES;
use crate::identify::Identity;
use machine::{Name, View, Wall, key::KeyId, resource::Kind};
use resources::{
    compile::{Compiled, CompiledRoute},
    document::Per,
};
use serde_json::Value;
use std::sync::Arc;
use tokens::{COUNTED_CLAIMS, Claims, IssuerSettings, VerifiedToken};

/// Claims that describe the source token itself, or that would widen the new one.
const NOT_INHERITED: [&str; 5] = ["nbf", "roles", "scope", "scp", COUNTED_CLAIMS];

/// The credential at the start of a chain of exchanges. Limits and suspensions count a token's requests against it.
#[derive(Debug)]
pub(crate) struct ExchangeOrigin {
    pub(crate) key: Option<KeyId>,
    pub(crate) consumer: Option<Name>,
    /// The consumer that the credential named without standing for it.
    pub(crate) named: Option<Name>,
    /// The issuer, if the credential is a token.
    pub(crate) issuer: Option<Name>,
    /// `corp/alice`, if the credential is a token with a subject.
    pub(crate) subject: Option<Arc<str>>,
    /// When the first token in the chain is no longer accepted. Its issuer may allow less clock skew than the cluster.
    pub(crate) refused_from: Option<Wall>,
}

impl ExchangeOrigin {
    /// `None` unless the cluster signed the token: another issuer must not spend the quota of a key.
    pub(crate) fn of(token: &VerifiedToken) -> Option<Box<Self>> {
        let sources = token.is_exchanged.then(|| token.claims.get(SOURCES)?.as_array())??;
        let text = |name: &str| sources.first()?.get(name)?.as_str();
        Some(Box::new(Self {
            key: text("key").and_then(|id| id.parse().ok()),
            consumer: text("consumer").and_then(|name| Name::new(name).ok()),
            named: text("names").and_then(|name| Name::new(name).ok()),
            issuer: text("issuer").and_then(|name| Name::new(name).ok()),
            subject: text("issuer").zip(text("sub")).map(|(issuer, subject)| format!("{issuer}/{subject}").into()),
            refused_from: sources.iter().filter_map(|source| source.get("until")?.as_u64()).min().map(Wall),
        }))
    }
}

/// Adds to the `claims` of a new token those of its source that policies name or limits count by. The others are left
/// out, because they can be large, and the client has never seen those of an opaque token. A team's
/// policies and limits count only if the exchange's `route` accepts that team.
pub fn inherit_claims(
    claims: &mut Claims,
    source: &Identity,
    issuer: &IssuerSettings,
    view: &View,
    compiled: &Compiled,
    route: &CompiledRoute,
) {
    let Some(token) = source.token().map(|known| &known.token) else { return };
    let counts = |kind: Kind, name: &Name| route.accepts_team(compiled.team_of_document(kind, name));
    let policies = view.registry.documents_of(Kind::Policy).filter(|(name, _)| counts(Kind::Policy, name));
    let policies = policies.filter_map(|(_, policy)| str::from_utf8(&policy.bytes).ok());
    let policies: Vec<&str> = policies.filter(|text| text.contains("claims")).collect();
    let mapped = [issuer.consumer.as_ref(), Some(&issuer.roles), issuer.scopes.as_ref()];
    for (name, value) in token.claims.members() {
        // The source's issuer must not choose a consumer or role through a claim that only the cluster's issuer maps.
        let mut rests = mapped.iter().flatten().filter_map(|path| path.as_str().strip_prefix(name.as_str()));
        let is_mapped = rests.any(|rest| rest.is_empty() || rest.starts_with('.'));
        if !is_mapped && !NOT_INHERITED.contains(&name.as_str()) && policies.iter().any(|text| has_word(text, name)) {
            claims.entry(name).or_insert_with(|| value.clone());
        }
    }
    let limits = || compiled.limits.iter().filter(|limit| counts(Kind::Limit, &limit.name));
    let counted = limits().flat_map(|limit| &limit.per).filter_map(|per| match per {
        // A limit by `jti` is meant for each single token.
        Per::Claim(path) if path.as_str() != "jti" => Some((path.to_string(), token.claim(path)?.clone())),
        _ => None,
    });
    let plans = limits().filter_map(|limit| limit.plans.as_ref()?.claim.as_ref());
    let plans = plans.filter_map(|path| Some((path.to_string(), token.claim(path)?.clone())));
    let counted: Claims = counted.chain(plans).collect();
    if !counted.is_empty() {
        claims.insert(COUNTED_CLAIMS.to_owned(), Value::Object(counted));
    }
}

/// Whether `word` occurs in `text` other than as the beginning of a longer name. The text is stored as JSON, so an escape
/// such as `\n` may precede the word.
fn has_word(text: &str, word: &str) -> bool {
    text.split(word).skip(1).any(|rest| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_'))
}
