//! The verifiers of the listeners that have a `client_ca` of their own.

use super::{CertificateError, ClientAuthorities, ClientVerifier, unusable, verified::VerifierUpdates};
use std::sync::Arc;
use tokio::sync::watch;

/// The CAs of one listener. Its open connections follow the verifier.
pub(super) struct ListenerAuthorities {
    pem: String,
    verifier: watch::Sender<Option<Arc<ClientVerifier>>>,
}

impl ListenerAuthorities {
    /// `of_node` are the CAs of the node's settings.
    pub(super) fn new(pem: &str, of_node: Option<&ClientAuthorities>) -> Result<Self, CertificateError> {
        Ok(Self { pem: pem.to_owned(), verifier: watch::Sender::new(Some(verifier(pem, of_node)?)) })
    }

    /// Changes to other CAs. If they are unusable, no client passes.
    pub(super) fn follow(&mut self, pem: &str, of_node: Option<&ClientAuthorities>) {
        if self.pem != pem {
            pem.clone_into(&mut self.pem);
            self.rebuild(of_node);
        }
    }

    /// Follows a change of the node's own CAs or revocation lists.
    pub(super) fn rebuild(&self, of_node: Option<&ClientAuthorities>) {
        self.verifier.send_replace(verifier(&self.pem, of_node).ok());
    }

    /// `None` if the CAs are unusable.
    pub(super) fn current(&self) -> Option<(Arc<ClientVerifier>, VerifierUpdates)> {
        let verifier = self.verifier.borrow().clone();
        Some((verifier?, self.verifier.subscribe()))
    }
}

/// A certificate of a CA that is no longer listed must not go on identifying its open connection.
impl Drop for ListenerAuthorities {
    fn drop(&mut self) {
        self.verifier.send_replace(None);
    }
}

pub(super) fn verifier(
    pem: &str,
    of_node: Option<&ClientAuthorities>,
) -> Result<Arc<ClientVerifier>, CertificateError> {
    let authorities = pem_blocks::all(pem.as_bytes()).map_err(|_| unusable(&"client_ca is not valid PEM"))?;
    ClientVerifier::of_listener(authorities, of_node)
}
