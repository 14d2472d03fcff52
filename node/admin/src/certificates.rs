//! The status of a certificate for the HTTPS listener, beyond its document: its names, its expiry, why its last
//! order failed, and whether it matches its key.

use super::Admin;
use machine::{
    Name, Registry,
    resource::{Change, Document, Kind},
    secret,
};
use pki::{certificate, problem::Problem};
use proto::admin::{CertificateState, ResourceInfo};
use resources::{
    acme::{self, IssuedCertificate},
    document::{CertificateDocument, Resource, SecretReference},
    resource_set,
};
use rustls_pki_types::CertificateDer;
use std::sync::Arc;

impl Admin {
    /// Adds the status to each certificate in `resources`. Other resources are unchanged.
    pub(super) fn add_certificate_state(&self, registry: &Registry, resources: &mut [ResourceInfo]) {
        let mut resources = resources.iter_mut().filter(|one| one.kind == Kind::Certificate.as_str()).peekable();
        if resources.peek().is_none() {
            return;
        }
        let failed = acme::failed_orders(registry);
        for resource in resources {
            let Ok(name) = Name::new(&resource.name) else { continue };
            let document = registry.document(Kind::Certificate, &name);
            let Some(document) = document.and_then(|document| read(&name, document)) else { continue };
            let mut state = CertificateState::default();
            if let Some(problem) = self.key_problem(registry, &document) {
                state.problem = format!("not served: {problem}");
            }
            if let Some(leaf) = self.leaf(registry, &name, &document) {
                state.names = certificate::names(&leaf);
                state.not_after_ms = certificate::validity(&leaf).map_or(0, |validity| validity.not_after_ms);
            }
            if let CertificateDocument::Ordered(_) = document {
                state.ordered = true;
                if let Some(failed) = failed.get(&name) {
                    (state.problem, state.retry_at_ms) = (failed.error.clone(), failed.retry_at_ms);
                }
            }
            resource.certificate = Some(state);
        }
    }

    /// Rejects changes that upload a chain which no node could serve with its key.
    pub(super) fn check_keys(&self, registry: &Registry, changes: &[Change]) -> Result<(), Problem> {
        let Some(problem) = self.key_problems(registry, changes).into_iter().next() else { return Ok(()) };
        let hint = "store the chain's private key with `quoratectl secrets set`, and apply again";
        Err(Problem::refused("certificate_key", format!("nothing was changed: {problem}")).hint(hint))
    }

    /// A sentence for each chain in these changes that cannot be served with its key.
    pub(super) fn key_problems(&self, registry: &Registry, changes: &[Change]) -> Vec<String> {
        let problem = |change: &Change| {
            let Change::PutDocument { kind: Kind::Certificate, name, bytes } = change else { return None };
            let document = read(name, &Document { bytes: Arc::clone(bytes), revision: 0 })?;
            Some(format!("certificates.{name}.key: {}", self.key_problem(registry, &document)?))
        };
        changes.iter().filter_map(problem).collect()
    }

    /// A notice for each stored certificate that cannot be served if `secret` has this value.
    pub(super) fn key_notices(registry: &Registry, secret: &Name, value: &[u8]) -> Vec<String> {
        let notice = |(name, document)| match read(name, document)? {
            CertificateDocument::Uploaded { chain, key: SecretReference::Sealed(key), .. } if key == *secret => {
                let meanwhile = match secret::of_certificate(name) {
                    Some(_) => "nodes serve the previous certificate",
                    None => "its name is too long to keep the previous key, so a node that starts does not serve it",
                };
                Some(format!(
                    "for the certificate {name}, this secret {}: apply the matching chain, because {meanwhile} until then",
                    certificate::key_problem(&chain, value)?
                ))
            }
            _ => None,
        };
        registry.documents_of(Kind::Certificate).filter_map(notice).collect()
    }

    /// The names under which to keep the present value of `secret`, if it is the key of stored chains and `value` is not.
    /// A node that starts before the new chain is applied serves the old chain with it.
    pub(super) fn places_for_replaced_key(
        registry: &Registry,
        secret: &Name,
        present: &[u8],
        value: &[u8],
    ) -> Vec<Name> {
        let place = |(name, document)| match read(name, document)? {
            CertificateDocument::Uploaded { chain, key: SecretReference::Sealed(key), .. } if key == *secret => {
                let fits = |key| certificate::key_problem(&chain, key).is_none();
                secret::of_certificate(name).filter(|_| fits(present) && !fits(value))
            }
            _ => None,
        };
        registry.documents_of(Kind::Certificate).filter_map(place).collect()
    }

    /// Only a key in the cluster's secrets can be checked: files and variables differ from node to node.
    fn key_problem(&self, registry: &Registry, document: &CertificateDocument) -> Option<String> {
        let CertificateDocument::Uploaded { chain, key: SecretReference::Sealed(secret), .. } = document else {
            return None;
        };
        let key = self.registrar.sealing().value(registry, secret).ok()?;
        Some(format!("the secret {secret} {}", certificate::key_problem(chain, &key)?))
    }

    /// The leaf certificate, or `None` if it has not been issued or this node cannot unseal its secret.
    fn leaf(
        &self,
        registry: &Registry,
        name: &Name,
        document: &CertificateDocument,
    ) -> Option<CertificateDer<'static>> {
        let chain = match document {
            CertificateDocument::Uploaded { chain, .. } => certificate::read_all(chain).ok()?,
            CertificateDocument::Ordered(_) => {
                let secret = self.registrar.sealing().value(registry, &secret::of_certificate(name)?).ok()?;
                IssuedCertificate::read(&secret)?.chain
            }
        };
        chain.into_iter().next()
    }
}

pub(crate) fn read(name: &Name, document: &Document) -> Option<CertificateDocument> {
    match resource_set::stored(Kind::Certificate, name, document) {
        Ok(Resource::Certificate(document)) => Some(document),
        _ => None,
    }
}
