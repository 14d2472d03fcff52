//! Parses certificates and extracts the node or operator that they name. Only the form is checked here. TLS verifies
//! that a CA of the cluster signed the certificate, and the cluster port checks that its holder is still authorized.

use super::{BACKDATE, PkiError, node_server_name};
use machine::{Name, member::NodeId};
use pem::{EncodeConfig, LineEnding, Pem};
use rustls::{InconsistentKeys, sign::CertifiedKey};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::time::Duration;
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, oid_registry::OID_X509_DESCRIPTION};

/// The node or operator that a certificate names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CertificateSubject {
    /// A node of a cluster.
    Node {
        /// The cluster's id.
        cluster: [u8; 16],
        /// The node's id.
        id: NodeId,
    },
    /// An operator.
    Operator {
        /// The operator's name in the registry.
        name: Name,
    },
}

/// The validity period of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// Start, in milliseconds since the Unix epoch.
    pub not_before_ms: u64,
    /// Expiry, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
}

impl Validity {
    /// The intended lifetime of the certificate, excluding the backdating that signing adds.
    #[must_use]
    pub fn life(self) -> Duration {
        Duration::from_millis(self.not_after_ms.saturating_sub(self.not_before_ms)).saturating_sub(BACKDATE)
    }
}

/// The node or operator that a certificate names; `None` for any other certificate.
#[must_use]
pub fn speaker(der: &CertificateDer<'_>) -> Option<CertificateSubject> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    let subject = certificate.subject();
    let common_name = subject.iter_common_name().next()?.as_str().ok()?;
    let unit = subject.iter_organizational_unit().next().and_then(|unit| unit.as_str().ok());
    match unit {
        Some("operator") => Some(CertificateSubject::Operator { name: Name::new(common_name).ok()? }),
        Some(_) => None,
        None => {
            let id: NodeId = common_name.strip_prefix("node-")?.parse().ok()?;
            let organization = subject.iter_organization().next()?.as_str().ok()?;
            let cluster: [u8; 16] = hex::decode(organization).ok()?.try_into().ok()?;
            has_name(&certificate, &node_server_name(id)).then_some(CertificateSubject::Node { cluster, id })
        }
    }
}

/// OID of a subject's `description` attribute (RFC 4519, section 2.5).
pub(super) const DESCRIPTION: [u64; 4] = [2, 5, 4, 13];
/// The `description` that marks an operator's certificate as not renewable.
pub(super) const FIXED_END: &str = "access ends with this certificate";

/// Whether an operator's certificate is marked as not renewable.
#[must_use]
pub fn has_fixed_end(der: &CertificateDer<'_>) -> bool {
    parse(der).is_ok_and(|(_, certificate)| {
        let mut descriptions = certificate.subject().iter_by_oid(&OID_X509_DESCRIPTION);
        descriptions.any(|description| description.as_str() == Ok(FIXED_END))
    })
}

/// The public key of a certificate: the DER of its SubjectPublicKeyInfo.
///
/// # Errors
/// The certificate cannot be parsed.
pub fn public_key(der: &CertificateDer<'_>) -> Result<Vec<u8>, PkiError> {
    Ok(parse(der)?.1.public_key().raw.to_vec())
}

pub(super) fn has_name(certificate: &X509Certificate<'_>, wanted: &str) -> bool {
    dns_names(certificate).contains(&wanted)
}

/// The DNS names that a certificate carries.
pub(super) fn dns_names<'a>(certificate: &'a X509Certificate<'_>) -> Vec<&'a str> {
    let Ok(Some(names)) = certificate.subject_alternative_name() else { return Vec::new() };
    let dns = |name: &GeneralName<'a>| if let GeneralName::DNSName(name) = name { Some(*name) } else { None };
    names.value.general_names.iter().filter_map(dns).collect()
}

/// The DNS names of a certificate; empty if it cannot be parsed.
#[must_use]
pub fn names(der: &CertificateDer<'_>) -> Vec<String> {
    let Ok((_, certificate)) = parse(der) else { return Vec::new() };
    dns_names(&certificate).into_iter().map(str::to_owned).collect()
}

/// The validity period of a certificate.
///
/// # Errors
/// The certificate cannot be parsed.
pub fn validity(der: &CertificateDer<'_>) -> Result<Validity, PkiError> {
    let (_, certificate) = parse(der)?;
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
    Ok(Validity {
        not_before_ms: ms(certificate.validity().not_before.timestamp()),
        not_after_ms: ms(certificate.validity().not_after.timestamp()),
    })
}

/// Whether `authority` signed the certificate `der`.
#[must_use]
pub fn is_signed_by(der: &CertificateDer<'_>, authority: &CertificateDer<'_>) -> bool {
    let (Ok((_, certificate)), Ok((_, authority))) = (parse(der), parse(authority)) else { return false };
    certificate.issuer() == authority.subject() && certificate.verify_signature(Some(authority.public_key())).is_ok()
}

pub(super) fn parse<'a>(der: &'a CertificateDer<'_>) -> Result<(&'a [u8], X509Certificate<'a>), PkiError> {
    x509_parser::parse_x509_certificate(der)
        .map_err(|_| PkiError::Certificate("the certificate cannot be read".to_owned()))
}

/// Why a chain cannot be served with a private key, both in PEM. The reason contains nothing of the key.
#[must_use]
pub fn key_problem(chain_pem: &str, key_pem: &[u8]) -> Option<&'static str> {
    let key = pem_blocks::first::<PrivateKeyDer<'_>>(key_pem).ok();
    let Some(key) = key.and_then(|key| crate::trust::provider().key_provider.load_private_key(key).ok()) else {
        return Some("holds no usable private key in PEM");
    };
    let matched = CertifiedKey::new(read_all(chain_pem).ok()?, key).keys_match();
    matches!(matched, Err(rustls::Error::InconsistentKeys(InconsistentKeys::KeyMismatch)))
        .then_some("does not match the first certificate of the chain")
}

/// Parses all certificates in a PEM text, in order. Other content is skipped.
///
/// # Errors
/// A certificate cannot be parsed.
pub fn read_all(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    pem_blocks::all(pem.as_bytes())
        .map_err(|error| PkiError::Certificate(format!("the certificates cannot be read: {error}")))
}

/// Encodes a certificate as PEM.
#[must_use]
pub fn to_pem(der: &CertificateDer<'_>) -> String {
    pem::encode_config(&Pem::new("CERTIFICATE", der.to_vec()), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
