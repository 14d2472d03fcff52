//! The status of a certificate for the HTTPS listener, beyond its document: its names, its expiry, and why its last
//! order failed.

use super::Admin;
use machine::{Name, Registry, resource::Kind, secret};
use pki::certificate;
use proto::admin::{CertificateState, ResourceInfo};
use resources::{
    acme::{self, IssuedCertificate},
    document::{CertificateDocument, Resource},
    resource_set,
};
use rustls_pki_types::CertificateDer;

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
            let document = document.and_then(|document| resource_set::stored(Kind::Certificate, &name, document).ok());
            let Some(Resource::Certificate(document)) = document else { continue };
            let mut state = CertificateState::default();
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
