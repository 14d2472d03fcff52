//! Verifies a server by the system's CAs, or by the certificates in `ca`. Each of these is trusted as a CA, and as itself.
//!
//! `webpki` knows only the first use. It rejects what `openssl req -x509` makes by default, because that certificate is
//! marked as a CA and has its name only in the subject. It cannot parse a certificate of version 1 at all, which
//! `openssl x509 -req` makes before OpenSSL 3.2.

use super::HandshakeFailure;
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor, verify_server_name,
    },
    crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs},
    server::ParsedCertificate,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate, X509Version};

#[derive(Debug)]
pub(super) struct ListedCertificates {
    listed: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    /// The upstream's `subject_alt_names`. If there are any, the server name does not count.
    alt_names: Vec<String>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ListedCertificates {
    pub(super) fn read(pem: &str) -> Result<Self, String> {
        let listed = pem_blocks::all::<CertificateDer<'_>>(pem.as_bytes());
        let (listed, mut roots) = (listed.map_err(|_| "ca: contains invalid PEM")?, RootCertStore::empty());
        for certificate in &listed {
            roots.add(certificate.clone()).map_err(|error| format!("ca: {error}"))?;
        }
        Ok(Self { listed, ..Self::of_system(Arc::new(roots)) })
    }

    pub(super) fn of_system(roots: Arc<RootCertStore>) -> Self {
        let algorithms = aws_lc_rs::default_provider().signature_verification_algorithms;
        Self { listed: Vec::new(), roots, alt_names: Vec::new(), algorithms }
    }

    pub(super) fn requiring(self, alt_names: &[String]) -> Self {
        Self { alt_names: alt_names.to_vec(), ..self }
    }

    fn verify(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.listed.iter().any(|listed| listed.as_ref() == own.as_ref()) {
            let (_, fields) = X509Certificate::from_der(own).map_err(|_| CertificateError::BadEncoding)?;
            check_dates_and_purpose(&fields, now)?;
            if self.alt_names.is_empty() && is_named_by_subject(&fields, name) {
                return Ok(ServerCertVerified::assertion());
            }
            if fields.version() == X509Version::V1 {
                return Err(CertificateError::NotValidForName.into());
            }
        } else {
            let parsed = ParsedCertificate::try_from(own)?;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, above, now, self.algorithms.all)?;
        }
        let parsed = ParsedCertificate::try_from(own)?;
        if self.alt_names.is_empty() {
            return verify_server_name(&parsed, name).map(|()| ServerCertVerified::assertion());
        }
        let has = |wanted: &String| match ServerName::try_from(wanted.as_str()) {
            Ok(name) => verify_server_name(&parsed, &name).is_ok(),
            Err(_) => has_uri_or_pattern(own, wanted),
        };
        self.alt_names
            .iter()
            .any(has)
            .then(ServerCertVerified::assertion)
            .ok_or(CertificateError::NotValidForName.into())
    }
}

impl ServerCertVerifier for ListedCertificates {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let has_own_ca = !self.listed.is_empty();
        let wanted =
            || if self.alt_names.is_empty() { name.to_str().into_owned() } else { self.alt_names.join(" or ") };
        self.verify(own, above, name, now).map_err(|error| HandshakeFailure::explain(error, own, &wanted(), has_own_ca))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(fields) = of_version_1(certificate) else {
            return crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms);
        };
        let key = &fields.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signature.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        let is_valid = algorithms.any(|it| it.verify_signature(key, message, signature.signature()).is_ok());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(fields) = of_version_1(certificate) else {
            return crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms);
        };
        crypto::verify_tls13_signature_with_raw_key(
            message,
            &fields.public_key().raw.into(),
            signature,
            &self.algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// `wanted` is a URI, or `*.` and a domain.
fn has_uri_or_pattern(certificate: &CertificateDer<'_>, wanted: &str) -> bool {
    let Ok((_, fields)) = X509Certificate::from_der(certificate) else { return false };
    let names = fields.subject_alternative_name().ok().flatten();
    let domain = wanted.strip_prefix('*').map(str::to_ascii_lowercase);
    let is_wanted = |name: &GeneralName<'_>| match (name, &domain) {
        (GeneralName::URI(uri), None) => *uri == wanted,
        (GeneralName::DNSName(name), Some(domain)) => name.to_ascii_lowercase().ends_with(domain),
        _ => false,
    };
    names.is_some_and(|names| names.value.general_names.iter().any(is_wanted))
}

fn of_version_1<'c>(certificate: &'c CertificateDer<'_>) -> Option<X509Certificate<'c>> {
    let (_, fields) = X509Certificate::from_der(certificate).ok()?;
    (fields.version() == X509Version::V1).then_some(fields)
}

fn check_dates_and_purpose(certificate: &X509Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let (validity, now) = (certificate.validity(), i64::try_from(now.as_secs()).unwrap_or(i64::MAX));
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    if now < validity.not_before.timestamp() {
        Err(CertificateError::NotValidYet)
    } else if now > validity.not_after.timestamp() {
        Err(CertificateError::Expired)
    } else if usage.is_some_and(|usage| !usage.value.server_auth) {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}

/// The common name counts only in a certificate without alternative names (RFC 6125, section 6.4.4).
fn is_named_by_subject(certificate: &X509Certificate<'_>, name: &ServerName<'_>) -> bool {
    let mut common = certificate.subject().iter_common_name().filter_map(|common| common.as_str().ok());
    matches!(certificate.subject_alternative_name(), Ok(None))
        && common.any(|common| common.eq_ignore_ascii_case(&name.to_str()))
}
