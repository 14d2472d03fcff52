//! Revocation lists for client certificates. `webpki` reads only the first list with the name of a certificate's issuer.
//! Here every list counts, and belongs to the key that signed it: a CA can have several lists, and a reissued CA has the
//! name of its predecessor.

use super::{CertificateError, unusable};
use rustls_pki_types::{CertificateRevocationListDer, SubjectPublicKeyInfoDer};
use std::sync::OnceLock;
use webpki::{CertRevocationList, OwnedCertRevocationList, RawPublicKeyEntity};
use x509_parser::asn1_rs::{Any, BitString, FromDer};

/// One list of a CA.
pub(super) struct RevocationList {
    der: CertificateRevocationListDer<'static>,
    pub(super) parsed: CertRevocationList<'static>,
    /// The first key that verified the signature. A list can have megabytes, which no handshake should hash again.
    signer: OnceLock<Vec<u8>>,
}

impl RevocationList {
    pub(super) fn new(der: &CertificateRevocationListDer<'static>) -> Result<Self, CertificateError> {
        let parsed = OwnedCertRevocationList::from_der(der).map_err(|error| unusable(&error))?;
        Ok(Self { der: der.clone(), parsed: parsed.into(), signer: OnceLock::new() })
    }

    /// Whether it is a list of the CA with this subject and key.
    pub(super) fn is_of(&self, subject: &[u8], key: &[u8]) -> bool {
        if self.parsed.issuer() != subject {
            return false;
        }
        if self.signer.get().is_some_and(|signer| signer == key) {
            return true;
        }
        let is_signed = is_signed_by(&self.der, key);
        if is_signed {
            self.signer.get_or_init(|| key.to_vec());
        }
        is_signed
    }

    /// Whether it revokes the certificate with this serial number.
    pub(super) fn has(&self, serial: &[u8]) -> bool {
        !matches!(self.parsed.find_serial(serial), Ok(None))
    }
}

/// Whether `key`, a `SubjectPublicKeyInfo`, signed a certificate or a list. Both are a sequence of the signed part, the
/// algorithm and the signature.
pub(super) fn is_signed_by(der: &[u8], key: &[u8]) -> bool {
    let verify = || {
        let (_, whole) = Any::from_der(der).ok()?;
        let (rest, _) = Any::from_der(whole.data).ok()?;
        let signed = whole.data.get(..whole.data.len() - rest.len())?;
        let (rest, algorithm) = Any::from_der(rest).ok()?;
        let (_, signature) = BitString::from_der(rest).ok()?;
        let key = SubjectPublicKeyInfoDer::from(key);
        let key = RawPublicKeyEntity::try_from(&key).ok()?;
        let supported = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms.all;
        let mut named = supported.iter().filter(|it| it.signature_alg_id().as_ref() == algorithm.data);
        named.find_map(|it| key.verify_signature(*it, signed, &signature.data).ok())
    };
    verify().is_some()
}
