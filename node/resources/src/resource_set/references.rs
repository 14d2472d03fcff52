//! Which documents refer to a secret or to another document.

use super::ResourceSet;
use crate::{
    ResourceKind,
    document::{CertificateDocument, Credentials, Issuer, Resource, SecretReference, SharedItem, TeamDocument},
};
use machine::{Name, resource::Kind};
use policy::{Policy, PolicyReference};

/// The secrets that a resource needs, each with its field.
pub(crate) fn secrets_of(resource: &Resource) -> Vec<(&SecretReference, String)> {
    let named = |(secret, field): (_, &str)| (secret, field.to_owned());
    match resource {
        Resource::Upstream(document) => {
            let certificate = document.client_certificate.as_ref().map(|secret| (secret, "client_certificate"));
            document.credentials.as_ref().map(Credentials::secret).into_iter().chain(certificate).map(named).collect()
        }
        Resource::Issuer(document) => document.secrets().map(named).collect(),
        Resource::Route(document) => {
            let masks = document.mask.iter().enumerate();
            masks.filter_map(|(index, mask)| Some((mask.key.as_ref()?, format!("mask[{index}].key")))).collect()
        }
        Resource::Certificate(CertificateDocument::Uploaded { key, .. }) => vec![named((key, "key"))],
        Resource::Certificate(CertificateDocument::Ordered(order)) => {
            let keys = order.external_account.iter().map(|account| &account.hmac_key);
            keys.map(|key| named((key, "acme.external_account.hmac_key"))).collect()
        }
        Resource::Defaults(_)
        | Resource::Consumer(_)
        | Resource::Limit(_)
        | Resource::Schema(_)
        | Resource::Api(_)
        | Resource::Policy(_)
        | Resource::Suspension(_)
        | Resource::Listener(_)
        | Resource::Team(_) => Vec::new(),
    }
}

impl ResourceSet {
    /// All readable teams.
    pub(crate) fn teams(&self) -> impl Iterator<Item = (&Name, &TeamDocument)> {
        self.of_kind(Kind::Team).filter_map(|(name, resource)| match resource {
            Ok(Resource::Team(team)) => Some((name, team)),
            _ => None,
        })
    }

    /// All readable issuers.
    pub(crate) fn issuers(&self) -> impl Iterator<Item = (&Name, &Issuer)> {
        self.of_kind(Kind::Issuer).filter_map(|(name, resource)| match resource {
            Ok(Resource::Issuer(issuer)) => Some((name, issuer)),
            _ => None,
        })
    }

    /// The fields that refer to sealed secrets, each with its document and the secret.
    pub fn sealed_secrets(&self) -> impl Iterator<Item = (Kind, &Name, String, &Name)> {
        let needed = self.documents.iter().flat_map(|((kind, name), resource)| {
            resource.iter().flat_map(secrets_of).filter_map(move |(secret, field)| match secret {
                SecretReference::Sealed(secret) => Some((*kind, name, field, secret)),
                _ => None,
            })
        });
        needed.chain(self.shared_items().filter_map(|(team, field, item)| match item {
            SharedItem::Secret(secret) => Some((Kind::Team, team, field, secret)),
            SharedItem::Document(..) => None,
        }))
    }

    /// The entries of every team's `uses`, each with the team and its field.
    fn shared_items(&self) -> impl Iterator<Item = (&Name, String, &SharedItem)> {
        self.teams().flat_map(|(name, team)| {
            team.uses.iter().enumerate().map(move |(index, item)| (name, format!("uses[{index}]"), item))
        })
    }

    /// The references to this document, each as the referring document and its field.
    pub fn needing(&self, kind: Kind, name: &Name) -> Vec<(ResourceKind, Name, String)> {
        let mut found: Vec<(Kind, &Name, String)> = Vec::new();
        for (needs, route) in self.routes() {
            let references = route.references().into_iter().filter(|(_, of, named)| (*of, *named) == (kind, name));
            found.extend(references.map(|(field, ..)| (Kind::Route, needs, field)));
            let accepted = route.accept_teams.iter().position(|team| kind == Kind::Team && team == name);
            found.extend(accepted.map(|index| (Kind::Route, needs, format!("accept_teams[{index}]"))));
        }
        if let Some((needs, defaults)) = self.defaults().filter(|_| kind == Kind::Limit) {
            let named = defaults.limits.iter().position(|limit| limit == name);
            found.extend(named.map(|index| (Kind::Defaults, needs, format!("limits[{index}]"))));
        }
        for (needs, resource) in self.of_kind(Kind::Upstream).filter(|_| kind == Kind::Issuer) {
            if matches!(resource, Ok(Resource::Upstream(upstream)) if upstream.identity_token.as_ref() == Some(name)) {
                found.push((Kind::Upstream, needs, "identity_token".to_owned()));
            }
        }
        for (needs, certificate) in self.certificates().filter(|_| kind == Kind::Listener) {
            let named = certificate.listeners().documents().find(|(_, listener)| *listener == name);
            found.extend(named.map(|(field, _)| (Kind::Certificate, needs, field)));
        }
        for (needs, resource) in self.of_kind(Kind::Listener).filter(|_| kind == Kind::Certificate) {
            if matches!(resource, Ok(Resource::Listener(it)) if it.hosts.values().flatten().any(|own| own == name)) {
                found.push((Kind::Listener, needs, "hosts".to_owned()));
            }
        }
        if kind == Kind::Route {
            for (needs, rule) in self.suspensions() {
                let named = rule.named_routes().find(|(_, route)| *route == name);
                found.extend(named.map(|(field, _)| (Kind::Suspension, needs, field)));
            }
            found.extend(
                self.groups_needing(name).into_iter().map(|needs| (Kind::Route, needs, "mcp.tools".to_owned())),
            );
            found.extend(self.policies_naming(name).into_iter().map(|needs| (Kind::Policy, needs, String::new())));
        }
        let item = SharedItem::Document(kind, name.clone());
        found.extend(
            self.shared_items().filter(|(.., used)| **used == item).map(|(team, field, _)| (Kind::Team, team, field)),
        );
        found.dedup();
        found.into_iter().map(|(kind, name, field)| (ResourceKind::Document(kind), name.clone(), field)).collect()
    }

    fn policies_naming(&self, route: &Name) -> Vec<&Name> {
        let texts = self.of_kind(Kind::Policy).filter_map(|(name, resource)| match resource {
            Ok(Resource::Policy(text)) => Some((name, &**text)),
            _ => None,
        });
        let (documents, mention) = (Vec::from_iter(texts), PolicyReference::Route(route.to_string()));
        let read = documents.iter().zip(Policy::read_all(&documents));
        let naming = read.filter(|(_, policy)| policy.as_ref().is_ok_and(|it| it.references().contains(&mention)));
        naming.map(|((name, _), _)| *name).collect()
    }
}
