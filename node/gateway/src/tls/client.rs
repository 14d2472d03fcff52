//! The CAs that may sign client certificates, and which of them are above which. The `access` crate maps a certificate to
//! a caller.

use super::{
    CertificateError,
    revocation::{RevocationList, is_signed_by},
    unusable,
};
use rustls_pki_types::{CertificateDer, CertificateRevocationListDer};
use sha2::{Digest, Sha256};
use x509_parser::{
    asn1_rs::Any,
    prelude::{FromDer, X509Certificate},
};

/// The CAs for client certificates, and whether clients must present one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAuthorities {
    /// The trusted certificates: roots, and possibly intermediates.
    pub authorities: Vec<CertificateDer<'static>>,
    /// Revocation lists. If there are any, a certificate that none of them covers is rejected.
    pub revoked: Vec<CertificateRevocationListDer<'static>>,
    /// Whether a client without a certificate is rejected.
    pub required: bool,
}

/// The place of a trusted CA among the others. `webpki` ends a path at the first trusted CA, and looks no higher.
pub(super) struct AuthorityPosition {
    /// The SHA-256 of the trusted CAs from its root down to itself.
    pub(super) fingerprints: Vec<[u8; 32]>,
    pub(super) root_key: Vec<u8>,
    /// Whether a list revokes it, or a CA above it.
    pub(super) is_revoked: bool,
}

impl ClientAuthorities {
    /// Checks that a client verifier can be built from these settings.
    ///
    /// # Errors
    /// If a CA certificate or a revocation list is invalid.
    pub fn check(&self) -> Result<(), CertificateError> {
        super::verifier::ClientVerifier::new(self).map(drop)
    }

    /// The position of each CA, in order.
    pub(super) fn positions(&self, lists: &[RevocationList]) -> Result<Vec<AuthorityPosition>, CertificateError> {
        let parsed = self.authorities.iter().map(|der| X509Certificate::from_der(der).map(|(_, parsed)| parsed));
        let all: Vec<_> = parsed.collect::<Result<_, _>>().map_err(|error| unusable(&error))?;
        let is_listed = |own: &X509Certificate<'_>| {
            let Ok((_, issuer)) = Any::from_der(own.issuer().as_raw()) else { return false };
            // Without the issuer's certificate, a list can be matched only by name.
            let key = signers(own, &all).next().map(|signer| signer.public_key().raw);
            let mut listing = lists.iter().filter(|it| it.parsed.issuer() == issuer.data && it.has(own.raw_serial()));
            // A root cannot revoke itself, and some CAs give a client the serial number of their root.
            key != Some(own.public_key().raw) && listing.any(|list| key.is_none_or(|key| list.is_of(issuer.data, key)))
        };
        let position = |own| {
            let (mut path, mut root): (Vec<&X509Certificate<'_>>, _) = (vec![own], own);
            // Each key appears once, because CAs can sign themselves and each other.
            while let Some(above) = signers(root, &all)
                .filter(|signer| path.iter().all(|below| below.public_key().raw != signer.public_key().raw))
                .min_by_key(|signer| is_listed(signer))
            {
                path.push(above);
                root = above;
            }
            // A CA can have several certificates for one key, after a renewal.
            let of_key = |key| all.iter().filter(move |it| it.public_key().raw == key);
            let certificates = path.iter().rev().flat_map(|it| of_key(it.public_key().raw));
            AuthorityPosition {
                fingerprints: certificates.map(|it| Sha256::digest(it.as_raw()).into()).collect(),
                root_key: root.public_key().raw.to_vec(),
                is_revoked: path.iter().any(|it| is_listed(it)),
            }
        };
        Ok(all.iter().map(position).collect())
    }
}

/// Those among `all` that signed a certificate.
fn signers<'c, 'd>(
    own: &X509Certificate<'_>,
    all: &'c [X509Certificate<'d>],
) -> impl Iterator<Item = &'c X509Certificate<'d>> {
    let named = all.iter().filter(|it| it.subject().as_raw() == own.issuer().as_raw());
    named.filter(|it| is_signed_by(own.as_raw(), it.public_key().raw))
}
