//! Finds out whether the cluster has retired the CA that signed this node's certificate. That happens to a node that
//! missed a rotation, or that starts from an older copy of its data directory. No member accepts it any more, and after
//! two rotations it cannot verify their certificates either.
//!
//! A member's key outlasts every rotation. So the handshake here proves only which key the peer holds, and reads
//! the cluster's CAs from its chain. Nothing is sent, and nothing that it shows becomes trusted.

use crate::{
    ANY_NODE,
    certificate::{is_signed_by, public_key, validity},
    trust::{Trust, clock, provider},
};
use rustls::{
    ClientConfig, DigitallySignedStruct, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{verify_tls12_signature, verify_tls13_signature},
    version::TLS13,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use tokio_rustls::TlsConnector;

/// The public key of the peer at this address, if its chain says that this node's CA is retired. Anyone can present such
/// a chain, so it is proof only if the key is a voter's. The caller limits the time.
pub async fn witness_of_retirement(trust: &Trust, address: &str) -> Option<Vec<u8>> {
    let (tls, shown) = (trust.tls(), trust.shown().ok()?);
    let own = tls.authorities.iter().find(|authority| authority.sha256 == shown.authority_sha256)?;
    let chain = chain_of(address).await.filter(|chain| supersedes(chain, &own.certificate))?;
    public_key(chain.first()?).ok()
}

/// The public key that the peer at this address holds, whichever CA has signed it. The caller limits the time.
pub async fn key_at(address: &str) -> Option<Vec<u8>> {
    public_key(chain_of(address).await?.first()?).ok()
}

/// Whether a chain has only CAs that came after `own`. A voter with earlier ones is itself out of date.
fn supersedes(chain: &[CertificateDer<'_>], own: &CertificateDer<'_>) -> bool {
    let created = |authority: &CertificateDer<'_>| validity(authority).ok().map(|validity| validity.not_before_ms);
    let mut authorities = chain.iter().filter(|certificate| is_signed_by(certificate, certificate)).peekable();
    authorities.peek().is_some()
        && authorities.all(|other| other.as_ref() != own.as_ref() && created(other) >= created(own))
}

/// The certificates that are presented at this address. The peer holds the key of the first.
async fn chain_of(address: &str) -> Option<Vec<CertificateDer<'static>>> {
    let config = ClientConfig::builder_with_details(provider(), clock()).with_protocol_versions(&[&TLS13]).ok()?;
    let config = config.dangerous().with_custom_certificate_verifier(Arc::new(AnyKeyHolder));
    let connector = TlsConnector::from(Arc::new(config.with_no_client_auth()));
    let stream = resolver::connect(address).await.ok()?;
    let tls = connector.connect(ServerName::try_from(ANY_NODE).ok()?, stream).await.ok()?;
    tls.get_ref().1.peer_certificates().map(<[_]>::to_vec)
}

/// Checks only that the peer holds its certificate's key.
#[derive(Debug)]
struct AnyKeyHolder;

impl ServerCertVerifier for AnyKeyHolder {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, cert, dss, &provider().signature_verification_algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, cert, dss, &provider().signature_verification_algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn authority(year: i32) -> CertificateDer<'static> {
        let mut params = rcgen::CertificateParams::default();
        params.not_before = rcgen::date_time_ymd(year, 1, 1);
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[test]
    fn only_a_chain_of_later_cas_shows_a_retirement() {
        let [earlier, own, later] = [2020, 2021, 2022].map(authority);
        assert!(supersedes(std::slice::from_ref(&later), &own));
        assert!(!supersedes(&[later, own.clone()], &own), "the rotation is not finished");
        assert!(!supersedes(&[earlier], &own), "the voter runs on an older copy");
        assert!(!supersedes(&[], &own));
    }
}
