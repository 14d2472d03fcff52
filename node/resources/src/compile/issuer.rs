//! Issuers, ready to verify tokens: their settings, and the keys that were fetched for them.

use super::{Compiled, CompiledIntrospection};
use crate::{
    document::{self, Resource},
    resource_set,
};
use machine::{Name, Registry, resource::Kind};
use std::{sync::Arc, time::Duration};
use tokens::{ClaimPath, IssuerSettings, KeySet, TrustedIssuer};
use units::Span;

/// The revisions of an issuer's document and of its keys, if they were fetched.
pub(super) type Revisions = (u64, Option<u64>);

/// Compiles all readable issuers. Tokens of unreadable issuers are rejected.
pub(super) fn compile_all(
    registry: &Registry,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> (Vec<Arc<TrustedIssuer>>, Vec<Revisions>, Vec<Arc<CompiledIntrospection>>) {
    let known = || before.issuers.iter().zip(&before.issuer_revisions);
    let (mut compiled, mut introspections) = (Vec::new(), Vec::new());
    for (name, document) in registry.documents_of(Kind::Issuer) {
        let revisions = (document.revision, registry.key_sets.get(name).map(|key_set| key_set.revision));
        if let Some((there, _)) = known().find(|(there, of)| there.settings.name == *name && **of == revisions) {
            introspections.extend(before.introspection_of(name).cloned());
            compiled.push((Arc::clone(there), revisions));
            continue;
        }
        match resource_set::stored(Kind::Issuer, name, document) {
            Ok(Resource::Issuer(mut issuer)) => {
                let (introspection, ca, saml) = (issuer.introspection.take(), issuer.ca.take(), issuer.saml.take());
                let has_keys = introspection.is_none() && saml.is_none();
                let keys = if has_keys { keys(registry, name, &issuer, unreadable) } else { KeySet::default() };
                let trusted = Arc::new(TrustedIssuer { settings: settings(name, issuer), keys });
                let asked = introspection.map(|one| CompiledIntrospection::new(&trusted, one, ca.as_deref()));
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

/// The keys of an issuer. Empty if they were fetched from a source that its document no longer names.
fn keys(registry: &Registry, name: &Name, issuer: &document::Issuer, unreadable: &mut Vec<String>) -> KeySet {
    let Some(stored) = registry.key_sets.get(name).filter(|stored| *stored.source == *issuer.key_source()) else {
        return KeySet::default();
    };
    KeySet::import(&stored.keys).map(|import| import.keys).unwrap_or_else(|error| {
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
    let document::Issuer { issuer, audiences, algorithms, profile, bound_tokens, consumer, roles, scopes, .. } = issuer;
    IssuerSettings {
        algorithms,
        profile,
        bound_only: bound_tokens,
        is_cluster,
        consumer,
        roles: roles.unwrap_or_else(|| ClaimPath::new("roles")),
        scopes,
        clock_skew,
        ..IssuerSettings::new(name.clone(), &issuer, audiences)
    }
}
