//! The client certificate that the gateway presents to an upstream. Its key is a secret that the node resolves later.
//! The TLS configuration is built before that, and gets the current certificate from here.

use crate::document::SecretReference;
use rustls::{SignatureScheme, client::ResolvesClientCert, crypto::aws_lc_rs, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

/// A client certificate of the gateway and its key, once they are resolved.
pub struct ClientIdentity {
    /// The secret that holds both, as PEM.
    pub reference: SecretReference,
    /// The certificate and key, or why they are unavailable.
    key: RwLock<Result<Arc<CertifiedKey>, String>>,
}

impl ClientIdentity {
    pub(super) const fn new(reference: SecretReference) -> Self {
        Self { reference, key: RwLock::new(Err(String::new())) }
    }

    /// Loads the secret: a private key and a certificate chain, leaf first. If they are unusable, no certificate is
    /// presented. Returns the new status if it changed. An error never contains part of the secret.
    pub fn set(&self, secret: Result<&[u8], String>) -> Option<Result<(), String>> {
        let now = secret.and_then(read).map(Arc::new);
        let said = now.as_ref().map(drop).map_err(Clone::clone);
        let before = std::mem::replace(&mut *self.key.write().unwrap_or_else(PoisonError::into_inner), now);
        (before.map(drop) != said).then_some(said)
    }

    /// Whether a certificate is available.
    #[must_use]
    pub fn is_known(&self) -> bool {
        self.key.read().unwrap_or_else(PoisonError::into_inner).is_ok()
    }
}

fn read(pem: &[u8]) -> Result<CertifiedKey, String> {
    let chain = pem_blocks::all::<CertificateDer<'_>>(pem);
    let chain = chain.map_err(|_| "a certificate is not valid PEM")?;
    if chain.is_empty() {
        return Err("no certificate found: put the certificate and its key into one PEM text".to_owned());
    }
    let key = pem_blocks::first::<PrivateKeyDer<'_>>(pem)
        .map_err(|_| "no private key found: put the certificate and its key into one PEM text")?;
    CertifiedKey::from_der(chain, key, &aws_lc_rs::default_provider())
        .map_err(|_| "the private key does not belong to the certificate".to_owned())
}

impl ResolvesClientCert for ClientIdentity {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        self.key.read().unwrap_or_else(PoisonError::into_inner).clone().ok()
    }

    fn has_certs(&self) -> bool {
        self.is_known()
    }
}

impl fmt::Debug for ClientIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientIdentity").field("reference", &self.reference).finish_non_exhaustive()
    }
}
