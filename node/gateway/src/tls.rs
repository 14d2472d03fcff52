//! TLS for the data plane: certificate selection, client certificate verification, and a record of what each side
//! presented. Supports TLS 1.2 and 1.3 with the cipher suites of rustls, which all have forward secrecy and
//! authenticated encryption.

mod certificate;
mod certificates;
mod client;
mod failure;
mod own_authorities;
mod revocation;
mod shown;
mod verified;
mod verifier;

pub use certificate::ServerCertificate;
pub(crate) use certificates::ListenerCertificates;
pub use client::ClientAuthorities;
pub(crate) use failure::reason as failure_reason;
pub(crate) use shown::PresentedCertificate;
pub(crate) use verified::VerifiedClient;
pub use verifier::ClientVerifier;

use access::ClientCertificate;
use machine::Wall;
use metrics::gauge;
use rustls::{
    ServerConfig, ServerConnection,
    crypto::aws_lc_rs,
    server::{ProducesTickets, ResolvesServerCert},
    version,
};
use shown::CertificatesByName;
use std::{fmt, sync::Arc};
use verified::VerifierUpdates;

/// Session tickets sent after a TLS 1.3 handshake. Each costs an encryption and a few hundred bytes on the wire. A
/// client that opens several connections at once may reuse the same ticket.
const TICKETS: usize = 1;

/// The configuration that a worker needs to accept TLS connections.
pub(crate) struct WorkerTls {
    pub(super) config: Arc<ServerConfig>,
    chosen: Arc<CertificatesByName>,
    verifier: Option<Arc<ClientVerifier>>,
    verifiers: VerifierUpdates,
}

/// A certificate of the gateway, and when it expires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expiry {
    /// The first name in the certificate.
    pub certificate: String,
    /// Milliseconds since 1970.
    pub not_after_ms: u64,
    /// The length of its validity period.
    pub lifetime_ms: u64,
}

impl WorkerTls {
    /// `before` is the previous configuration. Its sessions can be resumed if client verification is unchanged. Without
    /// any certificate, every handshake fails.
    fn new(
        chosen: CertificatesByName,
        verifier: Option<Arc<ClientVerifier>>,
        verifiers: VerifierUpdates,
        before: Option<&Self>,
    ) -> Result<Self, CertificateError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let chosen = Arc::new(chosen);
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&version::TLS13, &version::TLS12])
            .map_err(|error| unusable(&error))?;
        let builder = match verifier.clone() {
            None => builder.with_no_client_auth(),
            Some(verifier) => builder.with_client_cert_verifier(verifier),
        };
        let mut config = builder.with_cert_resolver(Arc::clone(&chosen) as Arc<dyn ResolvesServerCert>);
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        config.send_tls13_tickets = TICKETS;
        // Sessions resume on any worker. A ticket carries the client's certificate. If the verification rules have
        // changed, older tickets are rejected, so that the client can present another.
        config.ticketer = match before {
            Some(before) if before.verifier.as_ref().map(Arc::as_ptr) == verifier.as_ref().map(Arc::as_ptr) => {
                Arc::clone(&before.config.ticketer)
            }
            _ => ticketer()?,
        };
        Ok(Self { config: Arc::new(config), chosen, verifier, verifiers })
    }

    /// Whether this configuration presents these certificates, and has this verifier.
    fn has(&self, chosen: &CertificatesByName, verifier: Option<&Arc<ClientVerifier>>) -> bool {
        self.chosen.is_same(chosen) && self.verifier.as_ref().map(Arc::as_ptr) == verifier.map(Arc::as_ptr)
    }

    /// Records the certificate presented for this server name, and the client's identity.
    pub(super) fn shown(&self, name: Option<&str>, identity: Option<Arc<ClientCertificate>>) -> PresentedCertificate {
        PresentedCertificate::new(&self.chosen, name, identity)
    }

    /// The client, if it presented a certificate. That is verified again, because rustls does not return the path to its
    /// CA, and verifies nothing for a resumed session.
    pub(super) fn client(
        &self,
        session: &ServerConnection,
        now: Wall,
    ) -> Result<Option<VerifiedClient>, rustls::Error> {
        let Some(chain) = session.peer_certificates().filter(|chain| !chain.is_empty()) else { return Ok(None) };
        let client = VerifiedClient::new(chain, self.verifiers.clone())?;
        if client.identity.not_after < now {
            return Err(rustls::CertificateError::Expired.into());
        }
        Ok(Some(client))
    }

    /// When each certificate expires.
    pub(crate) fn expiries(&self) -> Vec<Expiry> {
        self.chosen.expiries()
    }
}

/// Exports when the certificates expire. `before` are those of the previous export.
fn measure(before: &[Expiry], now: &[Expiry]) {
    let expiry = |certificate: String| gauge!(metric_names::GATEWAY_CERTIFICATE_EXPIRY_TIMESTAMP_SECONDS, "certificate" => certificate);
    // A removed certificate must not raise an expiry alert: set its gauge to infinity.
    for gone in before {
        expiry(gone.certificate.clone()).set(f64::INFINITY);
    }
    // Among certificates with the same first name, the one that counts comes first. Iterate in reverse so that its
    // value wins.
    for one in now.iter().rev() {
        let seconds = u32::try_from(one.not_after_ms / 1000).unwrap_or(u32::MAX);
        gauge!(metric_names::GATEWAY_CERTIFICATE_LIFETIME_SECONDS, "certificate" => one.certificate.clone())
            .set(u32::try_from(one.lifetime_ms / 1000).unwrap_or(u32::MAX));
        expiry(one.certificate.clone()).set(seconds);
    }
}

/// Builds a TLS configuration for another listener of the node: the same certificates, HTTP/1.1 only, and no client
/// certificates.
///
/// # Errors
/// There is no certificate.
pub fn server_config(certificates: &Certificates) -> Result<Arc<ServerConfig>, CertificateError> {
    if certificates.shown.is_empty() {
        return Err(CertificateError::None);
    }
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&version::TLS13, &version::TLS12])
        .map_err(|error| unusable(&error))?;
    let chosen = Arc::new(CertificatesByName::new(certificates.shown.clone(), 0));
    let mut config = builder.with_no_client_auth().with_cert_resolver(chosen);
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

fn ticketer() -> Result<Arc<dyn ProducesTickets>, CertificateError> {
    aws_lc_rs::Ticketer::new().map_err(|error| unusable(&error))
}

fn unusable(error: &dyn fmt::Display) -> CertificateError {
    CertificateError::Unusable(error.to_string())
}

/// The certificates of the TLS listener, and the CAs for client certificates.
#[derive(Clone, Debug)]
pub struct Certificates {
    /// The certificate that matches the client's SNI is presented, otherwise the first. Certificates stored in the
    /// cluster take precedence over these.
    pub shown: Vec<Arc<ServerCertificate>>,
    /// The CAs for client certificates. With `None`, clients are not asked for a certificate.
    pub clients: Option<ClientAuthorities>,
}

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// There is no certificate.
    #[error("the TLS listener has no certificate")]
    None,
    /// The private key cannot be used.
    #[error("the private key cannot be used: {0}")]
    Key(String),
    /// The private key belongs to none of the certificates.
    #[error("the private key does not belong to the certificate")]
    KeyMismatch,
    /// The private key belongs to a certificate that is not the first.
    #[error("the chain is in the wrong order: the server's own certificate must come first")]
    Order,
    /// The certificate is damaged or invalid.
    #[error("the certificate cannot be used: {0}")]
    Unusable(String),
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::{ProtocolVersion, SupportedCipherSuite};

    #[test]
    fn only_suites_with_forward_secrecy_and_authenticated_encryption() {
        let key = rcgen::generate_simple_self_signed(["a.test".to_owned()]).unwrap();
        let private = rustls_pki_types::PrivatePkcs8KeyDer::from(key.signing_key.serialize_der());
        let certificate = ServerCertificate::new(vec![key.cert.der().clone()], private.into()).unwrap();
        let tls = WorkerTls::new(
            CertificatesByName::new(vec![Arc::new(certificate)], 0),
            None,
            tokio::sync::watch::channel(None).1,
            None,
        )
        .unwrap();
        let mut suites: Vec<String> = tls
            .config
            .crypto_provider()
            .cipher_suites
            .iter()
            .map(|suite: &SupportedCipherSuite| {
                assert!(matches!(suite.version().version, ProtocolVersion::TLSv1_2 | ProtocolVersion::TLSv1_3));
                format!("{:?}", suite.suite())
            })
            .collect();
        suites.sort();
        let expected = [
            "TLS13_AES_128_GCM_SHA256",
            "TLS13_AES_256_GCM_SHA384",
            "TLS13_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
            "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
            "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
        ];
        assert_eq!(suites, expected);
        assert_eq!(tls.config.max_early_data_size, 0, "early data can be replayed");
        assert_eq!(tls.config.send_tls13_tickets, TICKETS);
    }
}
