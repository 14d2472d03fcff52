//! Verifies client certificates. `webpki` builds and checks the path to a CA. This file adds what it leaves out: key
//! usage, all revocation lists, and common names that a CA must not sign.

use super::{ClientAuthorities, client::AuthorityPosition, revocation::RevocationList, unusable};
use crate::tls::CertificateError;
use access::ClientCertificate;
use rustls::{
    CertificateError as Refusal, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs},
    server::danger::{ClientCertVerified, ClientCertVerifier},
    time_provider::{DefaultTimeProvider, TimeProvider},
};
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::{Digest, Sha256};
use std::{fmt, iter, sync::Arc};
use tokio::sync::Semaphore;
use webpki::{EndEntityCert, RevocationCheckDepth, RevocationOptionsBuilder, VerifiedPath};
use x509_parser::prelude::{FromDer, KeyUsage, X509Certificate};

/// Open connections that are verified again at the same time. A request waits for at most that many.
const RECHECKS_MAX: usize = 8;

/// Verifies clients against [`ClientAuthorities`].
pub struct ClientVerifier {
    trusted: RootCertStore,
    /// In the order of `trusted`.
    positions: Vec<AuthorityPosition>,
    subjects: Vec<DistinguishedName>,
    constrained: ConstrainedAuthorities,
    lists: Vec<RevocationList>,
    is_required: bool,
    /// Whether the CAs are a listener's own. They need no revocation list, and other listeners have other roots.
    is_of_listener: bool,
    /// For a listener's own CAs, the node's verifier if the node requires a certificate. A client must pass both.
    of_node: Option<Arc<Self>>,
    algorithms: WebPkiSupportedAlgorithms,
    pub(super) rechecks: Semaphore,
}

impl ClientVerifier {
    pub(super) fn new(clients: &ClientAuthorities) -> Result<Arc<Self>, CertificateError> {
        Self::build(clients).map(Arc::new)
    }

    /// For a listener's `client_ca`. Whatever the node's own settings reject stays rejected.
    pub(super) fn of_listener(
        authorities: Vec<CertificateDer<'static>>,
        of_node: Option<&ClientAuthorities>,
    ) -> Result<Arc<Self>, CertificateError> {
        let revoked = of_node.map(|node| node.revoked.clone()).unwrap_or_default();
        let own = Self::build(&ClientAuthorities { authorities, revoked, required: true })?;
        let of_node = of_node.filter(|node| node.required).map(Self::new).transpose()?;
        Ok(Arc::new(Self { is_of_listener: true, of_node, ..own }))
    }

    fn build(clients: &ClientAuthorities) -> Result<Self, CertificateError> {
        let mut trusted = RootCertStore::empty();
        for authority in &clients.authorities {
            trusted.add(authority.clone()).map_err(|error| unusable(&error))?;
        }
        let lists: Vec<_> = clients.revoked.iter().map(RevocationList::new).collect::<Result<_, _>>()?;
        Ok(Self {
            positions: clients.positions(&lists)?,
            subjects: trusted.subjects(),
            constrained: ConstrainedAuthorities::new(&clients.authorities),
            trusted,
            lists,
            is_required: clients.required,
            is_of_listener: false,
            of_node: None,
            algorithms: aws_lc_rs::default_provider().signature_verification_algorithms,
            rechecks: Semaphore::new(RECHECKS_MAX),
        })
    }

    /// Whether the handshake of a client without a certificate fails.
    #[must_use]
    pub const fn is_required(&self) -> bool {
        self.is_required
    }

    /// Whether the CAs have more than one root, so that a consumer must list each name under its CA.
    #[must_use]
    pub fn has_several_roots(&self) -> bool {
        self.is_of_listener
            || self.positions.windows(2).any(|pair| matches!(pair, [one, next] if one.root_key != next.root_key))
    }

    /// Verifies a chain at the time that a handshake would use, and returns the identity of its first certificate.
    ///
    /// # Errors
    /// The reason for which a handshake fails.
    pub fn identify(&self, chain: &[CertificateDer<'_>]) -> Result<ClientCertificate, Error> {
        let (own, above) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        let now = DefaultTimeProvider.current_time().ok_or(Error::FailedToGetCurrentTime)?;
        let authorities = self.verify(own, above, now)?;
        let mut identity = ClientCertificate::read(own).map_err(|_| Refusal::BadEncoding)?;
        if self.constrained.may_be_in_chain(chain) {
            identity.forget_common_name();
        }
        Ok(identity.under(&authorities, self.has_several_roots()))
    }

    /// Returns the SHA-256 of each CA above the certificate, from its root down.
    fn verify(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<Vec<[u8; 32]>, Error> {
        if let Some(of_node) = &self.of_node {
            of_node.verify(own, above, now)?;
        }
        let leaf = EndEntityCert::try_from(own).map_err(refusal)?;
        let (roots, usage) = (&self.trusted.roots, webpki::KeyUsage::client_auth());
        let unrevoked = |path: &VerifiedPath<'_>| self.check_revocation(path);
        let find =
            |lists| leaf.verify_for_usage(self.algorithms.all, roots, above, now, usage, lists, Some(&unrevoked));
        let path = find(None).map_err(refusal)?;
        let key = path.issuer_spki();
        // A list with a distribution point may cover only some of its CA's certificates. `webpki` knows which.
        let (whole, partial): (Vec<_>, Vec<_>) = (self.lists.iter().filter(|list| list.is_of(leaf.issuer(), &key)))
            .map(|list| &list.parsed)
            .partition(|list| list.issuing_distribution_point().is_none());
        if whole.is_empty() && !self.lists.is_empty() && !self.is_of_listener {
            let lists = RevocationOptionsBuilder::new(&partial).map_err(|_| Refusal::UnknownRevocationStatus)?;
            let lists = lists.with_depth(RevocationCheckDepth::EndEntity).build();
            leaf.verify_for_usage(self.algorithms.all, roots, above, now, usage, Some(lists), None).map_err(refusal)?;
        }
        check_usage(own, above)?;
        let trusted = self.position(&path).map_err(refusal)?.fingerprints.iter().copied();
        Ok(trusted.chain(path.intermediate_certificates().rev().map(|it| Sha256::digest(it.der()).into())).collect())
    }

    /// Fails if a list revokes any certificate of the path. `webpki` then tries other paths.
    fn check_revocation(&self, path: &VerifiedPath<'_>) -> Result<(), webpki::Error> {
        let certificates = iter::once(&**path.end_entity()).chain(path.intermediate_certificates());
        let keys = path.intermediate_certificates().map(webpki::Cert::subject_public_key_info);
        let is_listed = certificates
            .zip(keys.chain([webpki::spki_for_anchor(path.anchor())]))
            .any(|(own, key)| self.lists.iter().any(|list| list.has(own.serial()) && list.is_of(own.issuer(), &key)));
        if is_listed || self.position(path)?.is_revoked { Err(webpki::Error::CertRevoked) } else { Ok(()) }
    }

    fn position(&self, path: &VerifiedPath<'_>) -> Result<&AuthorityPosition, webpki::Error> {
        let found = self.trusted.roots.iter().zip(&self.positions).find(|(it, _)| std::ptr::eq(*it, path.anchor()));
        found.map(|(_, position)| position).ok_or(webpki::Error::UnknownIssuer)
    }
}

impl fmt::Debug for ClientVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientVerifier").field("subjects", &self.subjects).finish_non_exhaustive()
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        above: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(own, above, now).map(|_| ClientCertVerified::assertion())
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// The error of rustls, which decides the client's alert and the reason in the metrics.
fn refusal(error: webpki::Error) -> Refusal {
    use webpki::Error as E;
    match error {
        E::BadDer | E::BadDerTime | E::TrailingData(_) => Refusal::BadEncoding,
        E::CertNotValidYet { time, not_before } => Refusal::NotValidYetContext { time, not_before },
        E::CertExpired { time, not_after } => Refusal::ExpiredContext { time, not_after },
        E::InvalidCertValidity => Refusal::Expired,
        E::UnknownIssuer => Refusal::UnknownIssuer,
        E::CertRevoked => Refusal::Revoked,
        E::UnknownRevocationStatus | E::IssuerNotCrlSigner => Refusal::UnknownRevocationStatus,
        E::InvalidSignatureForPublicKey => Refusal::BadSignature,
        E::RequiredEkuNotFoundContext(_) => Refusal::InvalidPurpose,
        E::UnsupportedSignatureAlgorithmContext(it) => Refusal::UnsupportedSignatureAlgorithmContext {
            signature_algorithm_id: it.signature_algorithm_id,
            supported_algorithms: it.supported_algorithms,
        },
        E::UnsupportedSignatureAlgorithmForPublicKeyContext(it) => {
            Refusal::UnsupportedSignatureAlgorithmForPublicKeyContext {
                signature_algorithm_id: it.signature_algorithm_id,
                public_key_algorithm_id: it.public_key_algorithm_id,
            }
        }
        other => Refusal::Other(OtherError(Arc::new(other))),
    }
}

/// Checks key usage (RFC 5280, section 4.2.1.3). An encryption-only key cannot authenticate a client, and a key that
/// may not sign certificates cannot be a CA. A certificate without the extension may be used for anything.
fn check_usage(own: &CertificateDer<'_>, above: &[CertificateDer<'_>]) -> Result<(), Error> {
    let check = |certificate: &X509Certificate<'_>, is_permitted: fn(&KeyUsage) -> bool| {
        let usage = certificate.key_usage().map_err(|_| Refusal::BadEncoding)?;
        let is_permitted = usage.is_none_or(|usage| is_permitted(usage.value));
        if is_permitted { Ok(()) } else { Err(Refusal::InvalidPurpose) }
    };
    check(&parse(own)?, KeyUsage::digital_signature)?;
    for authority in above {
        let authority = parse(authority)?;
        // Some clients send more than the path to the CA, most often their own certificate again.
        if authority.is_ca() {
            check(&authority, KeyUsage::key_cert_sign)?;
        }
    }
    Ok(())
}

fn parse<'c>(certificate: &'c CertificateDer<'_>) -> Result<X509Certificate<'c>, Refusal> {
    X509Certificate::from_der(certificate).map(|(_, parsed)| parsed).map_err(|_| Refusal::BadEncoding)
}

/// The CAs that have name constraints.
struct ConstrainedAuthorities(Vec<Box<[u8]>>);

impl ConstrainedAuthorities {
    /// Collects the constrained CAs among the trusted ones.
    fn new(authorities: &[CertificateDer<'_>]) -> Self {
        let constrained = authorities.iter().filter_map(|authority| parse(authority).ok()).filter(is_constrained);
        Self(constrained.map(|authority| authority.subject().as_raw().into()).collect())
    }

    /// Whether a constrained CA may be above the first certificate of this chain. Constraints apply to alternative
    /// names but not to the common name (RFC 5280, section 4.2.1.10), so such a CA could sign any common name.
    fn may_be_in_chain(&self, chain: &[CertificateDer<'_>]) -> bool {
        let mut shown = chain.iter().filter_map(|certificate| parse(certificate).ok()).enumerate();
        shown.any(|(place, certificate)| {
            let issuer = certificate.issuer().as_raw();
            (place > 0 && is_constrained(&certificate)) || self.0.iter().any(|subject| **subject == *issuer)
        })
    }
}

fn is_constrained(authority: &X509Certificate<'_>) -> bool {
    !matches!(authority.name_constraints(), Ok(None))
}
