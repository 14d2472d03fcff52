//! A certificate authority (CA) with its private key: creates the CA and signs certificates. The signer decides the
//! whole content of a certificate. Only the public key is taken from a certificate signing request (CSR).

use super::{
    ANY_NODE, AUTHORITY_LIFE, BACKDATE, NODE_LIFE, OperatorLife, PEM_BYTES_MAX, PkiError, address_name,
    certificate::{DESCRIPTION, FIXED_END, is_signed_by, read_all, to_pem, validity},
    node_server_name, random, sha256,
};
use machine::{Name, member::NodeId};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData,
    SerialNumber, SigningKey, date_time_ymd,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use std::{fmt, net::IpAddr, time::Duration};
use zeroize::Zeroizing;

/// How the common name of a CA begins if a cluster created it.
pub(crate) const OWN_AUTHORITY: &str = "Quorate cluster authority";

/// A CA with its private key.
pub struct SigningAuthority {
    /// The CA certificate. After a rotation it is followed by the bridge: the same key, certified by the previous CA.
    certificates_pem: String,
    der: CertificateDer<'static>,
    sha256: [u8; 32],
    not_after_ms: u64,
    key: KeyPair,
}

/// When a node's certificate is issued. During a step of the date it must be valid both before and after the step.
#[derive(Clone, Copy, Debug)]
pub struct IssueDate {
    /// The date without the step, in milliseconds since the Unix epoch.
    pub now_ms: u64,
    /// The size of the pending step; 0 if there is none.
    pub step_ms: u64,
}

impl From<u64> for IssueDate {
    fn from(now_ms: u64) -> Self {
        Self { now_ms, step_ms: 0 }
    }
}

/// A newly signed certificate.
#[derive(Clone, Debug)]
pub struct Signed {
    /// The certificate in PEM, without the CA certificate.
    pub pem: String,
    /// SHA-256 of its DER.
    pub sha256: [u8; 32],
    /// Expiry, in milliseconds since the Unix epoch.
    pub not_after_ms: u64,
}

impl SigningAuthority {
    /// Creates the first CA of a cluster.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn create(cluster: [u8; 16], now_ms: u64) -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let params = authority_params(cluster, now_ms, random()?, 1)?;
        let certificate = params.self_signed(&key)?;
        Self::new(vec![certificate.into()], key)
    }

    /// Creates the successor of this CA, and cross-signs its key (the bridge certificate). A node that was offline, or
    /// an operator's context, may know only this CA and must still accept certificates from the new one.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn create_next(&self, cluster: [u8; 16], now_ms: u64) -> Result<Self, PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let label = random()?;
        let certificate = authority_params(cluster, now_ms, label, 1)?.self_signed(&key)?;
        let mut bridge = authority_params(cluster, now_ms, label, 0)?;
        let not_after_ms = self.not_after_ms.min(plus(now_ms, AUTHORITY_LIFE));
        set_validity(&mut bridge, now_ms.saturating_sub(millis(BACKDATE)), not_after_ms);
        bridge.use_authority_key_identifier_extension = true;
        let bridge = bridge.signed_by(&key, &self.issuer()?)?;
        Self::new(vec![certificate.into(), bridge.into()], key)
    }

    /// Parses a CA from its certificates (the CA certificate first, then any bridges) and its private key. One PEM text
    /// may hold both.
    ///
    /// # Errors
    /// The certificate or key cannot be parsed, they do not match, or the certificate is not a CA certificate.
    pub fn from_pem(certificates_pem: &str, key_pem: &str) -> Result<Self, PkiError> {
        Self::new(read_all(certificates_pem)?, read_key(key_pem)?)
    }

    fn new(certificates: Vec<CertificateDer<'static>>, key: KeyPair) -> Result<Self, PkiError> {
        let certificates_pem = certificates.iter().map(to_pem).collect();
        let der = certificates
            .into_iter()
            .next()
            .ok_or_else(|| PkiError::Certificate("no CA certificate found".to_owned()))?;
        let not_after_ms = {
            let (_, parsed) = x509_parser::parse_x509_certificate(&der)
                .map_err(|_| PkiError::Certificate("the CA certificate cannot be read".to_owned()))?;
            if !parsed.is_ca() {
                return Err(PkiError::Certificate("the certificate is not a CA certificate".to_owned()));
            }
            if parsed.public_key().subject_public_key.data.as_ref() != key.der_bytes() {
                return Err(PkiError::Certificate("the private key does not match the CA certificate".to_owned()));
            }
            u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0).saturating_mul(1000)
        };
        Ok(Self { sha256: sha256(&der), certificates_pem, der, not_after_ms, key })
    }

    /// SHA-256 of the DER of the CA certificate. This fingerprint identifies the CA everywhere.
    #[must_use]
    pub const fn sha256(&self) -> [u8; 32] {
        self.sha256
    }

    /// The CA certificate in PEM, followed by the bridge from the previous CA, if there was one.
    #[must_use]
    pub fn certificates_pem(&self) -> &str {
        &self.certificates_pem
    }

    /// Creation time, derived from the expiry. Only correct for a CA that a cluster created.
    #[must_use]
    pub const fn made_at_ms(&self) -> u64 {
        self.not_after_ms.saturating_sub(AUTHORITY_LIFE.as_secs() * 1000)
    }

    /// Whether `other` has cross-signed this CA's key.
    #[must_use]
    pub fn is_certified_by(&self, other: &Self) -> bool {
        let certificates = read_all(&self.certificates_pem).unwrap_or_default();
        certificates.iter().skip(1).any(|bridge| is_signed_by(bridge, &other.der))
    }

    /// Its private key in PEM.
    #[must_use]
    pub fn key_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.key.serialize_pem())
    }

    /// Signs a node's CSR.
    ///
    /// # Errors
    /// [`PkiError::Request`] if the CSR cannot be parsed or is not signed by its own key.
    pub fn sign_node(&self, request_pem: &str, cluster: [u8; 16], id: NodeId, now_ms: u64) -> Result<Signed, PkiError> {
        self.sign_node_at(request_pem, cluster, id, "", now_ms)
    }

    /// Like [`Self::sign_node`], and also names the host of the node's advertised `address`, where that is safe.
    ///
    /// # Errors
    /// [`PkiError::Request`] if the CSR cannot be parsed or is not signed by its own key.
    pub fn sign_node_at(
        &self,
        request_pem: &str,
        cluster: [u8; 16],
        id: NodeId,
        address: &str,
        date: impl Into<IssueDate>,
    ) -> Result<Signed, PkiError> {
        let IssueDate { now_ms, step_ms } = date.into();
        let mut names = vec![ANY_NODE.to_owned(), node_server_name(id)];
        names.extend(address_name::of(address, &self.certificates_pem).map(|name| name.to_str().into_owned()));
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, format!("node-{id}"));
        params.distinguished_name.push(DnType::OrganizationName, hex::encode(cluster));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, &public_key(request_pem)?, now_ms, NODE_LIFE.saturating_add(Duration::from_millis(step_ms)))
    }

    /// Signs an operator's CSR. The certificate grants no access until it is in the registry.
    ///
    /// With a fixed lifetime, the certificate is marked as not renewable: see
    /// [`certificate::has_fixed_end`](super::certificate::has_fixed_end).
    ///
    /// # Errors
    /// [`PkiError::Request`] if the CSR cannot be parsed or is not signed by its own key.
    pub fn sign_operator(
        &self,
        request_pem: &str,
        name: &Name,
        life: OperatorLife,
        now_ms: u64,
    ) -> Result<Signed, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name.as_str());
        params.distinguished_name.push(DnType::OrganizationalUnitName, "operator");
        if matches!(life, OperatorLife::Fixed(_)) {
            params.distinguished_name.push(DnType::CustomDnType(DESCRIPTION.to_vec()), FIXED_END);
        }
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params, &public_key(request_pem)?, now_ms, life.duration())
    }

    /// Creates a key and a certificate for a server that is not a node, such as a gateway listener on a developer's
    /// machine.
    ///
    /// # Errors
    /// [`PkiError::Crypto`].
    pub fn issue_server(
        &self,
        names: &[&str],
        addresses: &[IpAddr],
        now_ms: u64,
    ) -> Result<(Signed, Zeroizing<String>), PkiError> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let names: Vec<String> =
            names.iter().map(ToString::to_string).chain(addresses.iter().map(ToString::to_string)).collect();
        let mut params = CertificateParams::new(names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, "gateway");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        let signed = self.sign(params, &key, now_ms, Duration::from_secs(365 * 24 * 60 * 60))?;
        Ok((signed, Zeroizing::new(key.serialize_pem())))
    }

    fn sign(
        &self,
        mut params: CertificateParams,
        public_key: &impl PublicKeyData,
        now_ms: u64,
        life: Duration,
    ) -> Result<Signed, PkiError> {
        let not_after_ms = plus(now_ms, life).min(self.not_after_ms) / 1000 * 1000;
        set_validity(&mut params, now_ms.saturating_sub(millis(BACKDATE)), not_after_ms);
        params.serial_number = Some(serial()?);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(public_key, &self.issuer()?)?;
        Ok(Signed { pem: to_pem(certificate.der()), sha256: sha256(certificate.der()), not_after_ms })
    }

    fn issuer(&self) -> Result<Issuer<'static, &KeyPair>, PkiError> {
        Ok(Issuer::from_ca_cert_der(&self.der, &self.key)?)
    }
}

impl Signed {
    /// Parses a certificate that was signed elsewhere.
    ///
    /// # Errors
    /// The certificate cannot be parsed.
    pub fn from_pem(pem: &str) -> Result<Self, PkiError> {
        let der = read_all(pem)?
            .into_iter()
            .next()
            .ok_or_else(|| PkiError::Certificate("no certificate found".to_owned()))?;
        Ok(Self { pem: pem.to_owned(), sha256: sha256(&der), not_after_ms: validity(&der)?.not_after_ms })
    }
}

/// The public key in a CSR, as the DER of its SubjectPublicKeyInfo. A certificate holds the key in the same form.
///
/// # Errors
/// [`PkiError::Request`] if the CSR cannot be parsed or is not signed by its own key.
pub fn requested_key(request_pem: &str) -> Result<Vec<u8>, PkiError> {
    Ok(public_key(request_pem)?.subject_public_key_info())
}

/// The public key of a private key, as the DER of its SubjectPublicKeyInfo.
///
/// # Errors
/// [`PkiError::Certificate`] if the key cannot be read.
pub fn public_key_of_private(key_pem: &str) -> Result<Vec<u8>, PkiError> {
    Ok(read_key(key_pem)?.subject_public_key_info())
}

impl fmt::Debug for SigningAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Authority").field("sha256", &hex::encode(self.sha256)).finish_non_exhaustive()
    }
}

/// Creates a private key and a CSR for it. The CSR requests no attributes: the signer decides them.
///
/// # Errors
/// [`PkiError::Crypto`].
pub fn request() -> Result<(Zeroizing<String>, String), PkiError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
    let request = request_for(&key)?;
    Ok((Zeroizing::new(key.serialize_pem()), request))
}

/// Creates a CSR for an existing private key.
///
/// # Errors
/// [`PkiError::Certificate`] if the key cannot be read.
pub fn csr_for_key(key_pem: &str) -> Result<String, PkiError> {
    request_for(&read_key(key_pem)?)
}

/// Signs with a private key.
///
/// # Errors
/// [`PkiError::Certificate`] if the key cannot be read.
pub fn sign(key_pem: &str, message: &[u8]) -> Result<Vec<u8>, PkiError> {
    Ok(read_key(key_pem)?.sign(message)?)
}

pub(super) fn read_key(pem: &str) -> Result<KeyPair, PkiError> {
    let unreadable = || PkiError::Certificate("the private key cannot be read".to_owned());
    let der = pem_blocks::first::<PrivateKeyDer<'_>>(pem.as_bytes()).map_err(|_| unreadable())?;
    KeyPair::try_from(&der).map_err(|_| unreadable())
}

fn request_for(key: &KeyPair) -> Result<String, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, "quorate");
    params.serialize_request(key)?.pem().map_err(PkiError::from)
}

/// The public key of a CSR, after verifying that the CSR is signed with the matching private key.
fn public_key(request_pem: &str) -> Result<rcgen::PublicKey, PkiError> {
    if request_pem.len() > PEM_BYTES_MAX {
        return Err(PkiError::Request("it is too long".to_owned()));
    }
    let request =
        CertificateSigningRequestParams::from_pem(request_pem).map_err(|error| PkiError::Request(error.to_string()))?;
    Ok(request.public_key)
}

fn authority_params(
    cluster: [u8; 16],
    now_ms: u64,
    label: [u8; 4],
    intermediates: u8,
) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("{OWN_AUTHORITY} {}", hex::encode(label)));
    params.distinguished_name.push(DnType::OrganizationName, hex::encode(cluster));
    set_validity(&mut params, now_ms.saturating_sub(millis(BACKDATE)), plus(now_ms, AUTHORITY_LIFE));
    params.serial_number = Some(serial()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(intermediates));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    Ok(params)
}

fn serial() -> Result<SerialNumber, PkiError> {
    let mut bytes: [u8; 16] = random()?;
    // A serial number is positive and has no leading zero byte.
    bytes[0] = bytes[0] & 0x7f | 0x40;
    Ok(SerialNumber::from_slice(&bytes))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn plus(ms: u64, duration: Duration) -> u64 {
    ms.saturating_add(millis(duration))
}

/// Rounds down, because certificates store whole seconds.
pub(super) fn set_validity(params: &mut CertificateParams, from_ms: u64, to_ms: u64) {
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + Duration::from_secs(from_ms / 1000);
    params.not_after = epoch + Duration::from_secs(to_ms / 1000);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::certificate::{CertificateSubject, has_fixed_end, speaker};

    const NOW: u64 = 1_800_000_000_000;

    #[test]
    fn a_ca_round_trips_through_pem() {
        let authority = SigningAuthority::create([7; 16], NOW).unwrap();
        let again = SigningAuthority::from_pem(authority.certificates_pem(), &authority.key_pem()).unwrap();
        assert_eq!(again.sha256(), authority.sha256());
    }

    #[test]
    fn a_key_of_another_authority_is_refused() {
        let one = SigningAuthority::create([7; 16], NOW).unwrap();
        let other = SigningAuthority::create([7; 16], NOW).unwrap();
        assert!(SigningAuthority::from_pem(one.certificates_pem(), &other.key_pem()).is_err());
    }

    #[test]
    fn the_signer_sets_the_subject_and_lifetime() {
        let authority = SigningAuthority::create([7; 16], NOW).unwrap();
        let (_, request) = request().unwrap();
        let node = authority.sign_node(&request, [7; 16], 3, NOW).unwrap();
        let der = pem_blocks::first::<CertificateDer<'_>>(node.pem.as_bytes()).unwrap();
        assert_eq!(speaker(&der), Some(CertificateSubject::Node { cluster: [7; 16], id: 3 }));
        assert_eq!(node.sha256, sha256(&der));
        assert_eq!(node.not_after_ms, NOW + 30 * 24 * 60 * 60 * 1000);

        let name = Name::new("node-3").unwrap();
        let minute = Duration::from_secs(60);
        for (life, is_fixed) in [(OperatorLife::Renewable(minute), false), (OperatorLife::Fixed(minute), true)] {
            let operator = authority.sign_operator(&request, &name, life, NOW).unwrap();
            let der = pem_blocks::first::<CertificateDer<'_>>(operator.pem.as_bytes()).unwrap();
            assert_eq!(speaker(&der), Some(CertificateSubject::Operator { name: name.clone() }));
            assert_eq!(validity(&der).unwrap().life(), minute, "renewals do not make it longer");
            assert_eq!(has_fixed_end(&der), is_fixed);
        }
    }

    #[test]
    fn invalid_signing_requests_are_rejected() {
        let authority = SigningAuthority::create([7; 16], NOW).unwrap();
        let (_, good) = request().unwrap();
        let mut broken: Vec<String> = good.lines().map(str::to_owned).collect();
        broken[2] = broken[2].chars().rev().collect();
        for bad in ["", "hello", &broken.join("\n"), &"x".repeat(20_000)] {
            assert!(matches!(authority.sign_node(bad, [7; 16], 1, NOW), Err(PkiError::Request(_))), "{bad}");
        }
    }

    #[test]
    fn no_certificate_outlives_its_ca() {
        let authority = SigningAuthority::create([7; 16], NOW).unwrap();
        let (_, request) = request().unwrap();
        let late = NOW + millis(AUTHORITY_LIFE) - 1000;
        let node = authority.sign_node(&request, [7; 16], 3, late).unwrap();
        assert_eq!(node.not_after_ms, NOW + millis(AUTHORITY_LIFE));
    }
}
