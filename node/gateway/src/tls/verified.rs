//! The certificate of a connected client, which stays subject to changes of the CAs and the revocation lists.

use super::ClientVerifier;
use access::ClientCertificate;
use rustls::{CertificateError, Error};
use rustls_pki_types::CertificateDer;
use std::sync::Arc;
use tokio::sync::watch;

/// The node's current verifier. `None` if it has no CAs for clients.
pub(super) type VerifierUpdates = watch::Receiver<Option<Arc<ClientVerifier>>>;

/// A client whose certificate has passed.
pub(crate) struct VerifiedClient {
    pub(crate) identity: Arc<ClientCertificate>,
    chain: Vec<CertificateDer<'static>>,
    verifiers: VerifierUpdates,
}

impl VerifiedClient {
    /// Uses the current verifier, which may be newer than that of the handshake.
    pub(super) fn new(chain: &[CertificateDer<'static>], mut verifiers: VerifierUpdates) -> Result<Self, Error> {
        let identity = Arc::new(current(&mut verifiers)?.identify(chain)?);
        Ok(Self { identity, chain: chain.to_vec(), verifiers })
    }

    /// Waits for the next verifier, and returns its result.
    pub(crate) async fn verified_again(&mut self) -> Result<ClientCertificate, Error> {
        if self.verifiers.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
        let verifier = current(&mut self.verifiers)?;
        // All connections wake at once. They take turns, so that requests are served in between.
        let _turn = verifier.rechecks.acquire().await;
        tokio::task::yield_now().await;
        verifier.identify(&self.chain)
    }
}

fn current(verifiers: &mut VerifierUpdates) -> Result<Arc<ClientVerifier>, CertificateError> {
    verifiers.borrow_and_update().clone().ok_or(CertificateError::UnknownIssuer)
}
