//! Issuers, ready to verify tokens: their settings, and their keys or secrets.

use super::{Compiled, CompiledIntrospection};
use crate::{
    document::{self, Resource, SecretReference, SharedSecret},
    resource_set::{self, ResourceIndex},
};
use machine::{Name, Registry, resource::Kind};
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};
use tokens::{ClaimPath, IssuerSettings, KeySet, SharedKey, TrustedIssuer};
use units::Span;
use zeroize::Zeroizing;

/// The revisions of an issuer's document and of its keys, if they were fetched. Then the secret that the document names.
pub(super) type Revisions = ((u64, Option<u64>), Option<SharedSecret>);

/// Returns the value of a secret, or why it is unavailable.
type ReadSecret<'a> = &'a dyn Fn(&SecretReference) -> Result<Zeroizing<Vec<u8>>, String>;

impl Compiled {
    /// Whether any issuer has a shared secret.
    #[must_use]
    pub fn has_shared_secrets(&self) -> bool {
        self.issuer_revisions.iter().any(|(_, secret)| secret.is_some())
    }

    /// Whether [`Self::load_shared_secrets`] would change an issuer.
    #[must_use]
    pub fn are_shared_secrets_stale(&self, read: ReadSecret<'_>) -> bool {
        self.issuers.iter().zip(&self.issuer_revisions).any(|(issuer, (_, secret))| {
            secret.as_ref().is_some_and(|secret| issuer.keys.secrets() != Some(load(secret, read).0.as_slice()))
        })
    }

    /// Gives issuers the current values of their shared secrets. Returns the secrets that are unusable, and why.
    ///
    /// INVARIANT: an issuer whose secrets change is replaced, because caches and requests in flight notice a change by
    /// the issuer's address. `a_replaced_secret_ends_cached_tokens_and_streams` checks this.
    pub fn load_shared_secrets(&mut self, read: ReadSecret<'_>) -> Vec<String> {
        let mut unusable = Vec::new();
        for (issuer, (_, secret)) in Arc::make_mut(&mut self.issuers).iter_mut().zip(&self.issuer_revisions) {
            let Some(secret) = secret else { continue };
            let (keys, problems) = load(secret, read);
            unusable.extend(problems.iter().map(|problem| format!("issuer {}: {problem}", issuer.settings.name)));
            if issuer.keys.secrets() != Some(keys.as_slice()) {
                *issuer = Arc::new(TrustedIssuer { settings: issuer.settings.clone(), keys: KeySet::shared(keys) });
            }
        }
        unusable
    }
}

/// The usable secrets, and what is wrong with the others.
fn load(secret: &SharedSecret, read: ReadSecret<'_>) -> (Vec<SharedKey>, Vec<String>) {
    let (mut keys, mut problems) = (Vec::new(), Vec::new());
    for (reference, _) in secret.references() {
        let key = read(reference).and_then(|value| Ok(SharedKey::new(&value, secret.base64, secret.allow_short)?));
        match key {
            Ok(key) => keys.push(key),
            Err(reason) => problems.push(format!("{reference}: {reason}")),
        }
    }
    (keys, problems)
}

/// Compiles all readable issuers. Tokens of unreadable issuers are rejected.
pub(super) fn compile_all(
    registry: &Registry,
    index: &ResourceIndex,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> (Vec<Arc<TrustedIssuer>>, Vec<Revisions>, Vec<Arc<CompiledIntrospection>>) {
    let known = before.issuers.iter().zip(&before.issuer_revisions);
    let known: HashMap<&Name, _> = known.map(|known| (&known.0.settings.name, known)).collect();
    let (mut compiled, mut introspections) = (Vec::new(), Vec::new());
    let mut documents = Vec::from_iter(registry.documents_of(Kind::Issuer));
    documents.sort_by_key(|(name, _)| index.teams.of_document(Kind::Issuer, name).is_some());
    for (name, document) in documents {
        let revisions = (document.revision, registry.key_sets.get(name).map(|key_set| key_set.revision));
        let team = index.teams.targets_of(Kind::Issuer, name);
        let is_same = team == before.index.teams.targets_of(Kind::Issuer, name);
        if let Some((there, of)) = known.get(name).copied().filter(|(_, (of, _))| is_same && *of == revisions) {
            introspections.extend(before.introspection_of(name).cloned());
            compiled.push((Arc::clone(there), of.clone()));
            continue;
        }
        match resource_set::stored(Kind::Issuer, name, document) {
            Ok(Resource::Issuer(mut issuer)) => {
                let keys = keys(registry, name, &issuer, unreadable);
                let revisions = (revisions, issuer.shared_secret.take());
                let (introspection, ca, saml) = (issuer.introspection.take(), issuer.ca.take(), issuer.saml.take());
                let trusted = Arc::new(TrustedIssuer { settings: settings(name, issuer), keys });
                let asked = introspection.map(|one| CompiledIntrospection::new(&trusted, one, ca.as_deref(), team));
                let asked = asked.or_else(|| saml.map(|saml| Ok(CompiledIntrospection::saml(&trusted, saml))));
                match asked.transpose() {
                    Ok(asked) => {
                        introspections.extend(asked.map(Arc::new));
                        compiled.push((trusted, revisions));
                    }
                    Err(reason) => unreadable.push(format!("issuer {name}: {reason}")),
                }
            }
            Ok(_) => {}
            Err(reason) => unreadable.push(format!("issuer {name}: {reason}")),
        }
    }
    let (issuers, revisions) = compiled.into_iter().unzip();
    (issuers, revisions, introspections)
}

/// The keys of an issuer. Empty if they were fetched from a source that its document no longer names. Shared
/// secrets are loaded later.
fn keys(registry: &Registry, name: &Name, issuer: &document::Issuer, unreadable: &mut Vec<String>) -> KeySet {
    let is_current = |source: &str| issuer.has_stored_keys() && source == issuer.key_source();
    let keys = match registry.key_sets.get(name).filter(|stored| is_current(&stored.source)) {
        Some(stored) => KeySet::import(&stored.keys).map(|import| import.keys).map_err(|error| error.to_string()),
        None if issuer.shared_secret.is_some() => Ok(KeySet::shared(Vec::new())),
        None if issuer.public_keys.is_empty() => Ok(KeySet::default()),
        None => KeySet::fixed(&issuer.public_keys),
    };
    keys.unwrap_or_else(|error| {
        unreadable.push(format!("keys of issuer {name}: {error}"));
        KeySet::default()
    })
}

impl document::Issuer {
    /// How far the issuer's clock and the cluster's may differ.
    #[must_use]
    pub fn skew(&self) -> Duration {
        self.clock_skew.map_or(tokens::CLOCK_SKEW_DEFAULT, Span::duration)
    }
}

fn settings(name: &Name, issuer: document::Issuer) -> IssuerSettings {
    let (clock_skew, is_cluster) = (issuer.skew(), issuer.has_own_keys());
    IssuerSettings {
        ignores_roles: issuer.ignores_roles(),
        issuer_claim: issuer.issuer_claim,
        any_audience: issuer.any_audience,
        any_lifetime: issuer.any_lifetime,
        algorithms: issuer.algorithms,
        profile: issuer.profile,
        allows_id_tokens: issuer.allow_id_tokens,
        trusts_addresses: issuer.trust_addresses,
        bound_only: issuer.bound_tokens,
        is_cluster,
        consumer: issuer.consumer,
        allowed_roles: issuer.allowed_roles.map(BTreeSet::from_iter),
        as_consumer: issuer.as_consumer,
        roles: issuer.roles.unwrap_or_else(|| ClaimPath::new("roles")),
        scopes: issuer.scopes,
        clock_skew,
        ..IssuerSettings::new(name.clone(), &issuer.issuer, issuer.audiences)
    }
}
