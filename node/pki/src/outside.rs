//! Certificates from an external CA: creates the certificate signing requests (CSRs), and validates the certificates
//! that come back. Everything is validated before anything is written. Errors say exactly what is wrong, because the
//! person who signs does not know this cluster.

use super::{
    ANY_NODE, PkiError,
    authority::{Signed, read_key},
    certificate::{
        CertificateSubject, Validity, dns_names, has_name, is_signed_by, parse, read_all, speaker, to_pem, validity,
    },
    node_server_name, sha256,
    trust::{TrustedAuthority, authorities_from_pem, provider},
};
use machine::{Name, member::NodeId};
use rcgen::{
    CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, KeyPair, KeyUsagePurpose, PublicKeyData,
};
use rustls::{
    RootCertStore,
    client::{WebPkiServerVerifier, danger::ServerCertVerifier},
    server::WebPkiClientVerifier,
};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use std::{path::Path, sync::Arc, time::Duration};
use zeroize::Zeroizing;

/// Maximum file size: enough for a certificate, its chain and any text that a tool adds.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// The subject of a certificate from an external CA.
#[derive(Clone, Copy, Debug)]
pub enum Holder<'a> {
    /// A node of a cluster.
    Node {
        /// The cluster's id.
        cluster: &'a [u8; 16],
        /// The node's id.
        id: NodeId,
    },
    /// An operator.
    Operator(&'a Name),
}

impl Holder<'_> {
    /// Creates a CSR for this holder and key, with every attribute that the certificate must have.
    ///
    /// # Errors
    /// The key cannot be read.
    pub fn request(&self, key_pem: &str) -> Result<String, PkiError> {
        let mut subject = DistinguishedName::new();
        let mut params = match self {
            Self::Node { cluster, id } => {
                subject.push(DnType::CommonName, format!("node-{id}"));
                subject.push(DnType::OrganizationName, hex::encode(cluster));
                let mut params = CertificateParams::new(vec![ANY_NODE.to_owned(), node_server_name(*id)])?;
                params.extended_key_usages =
                    vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
                params
            }
            Self::Operator(name) => {
                subject.push(DnType::CommonName, name.as_str());
                subject.push(DnType::OrganizationalUnitName, "operator");
                let mut params = CertificateParams::default();
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                params
            }
        };
        params.distinguished_name = subject;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.serialize_request(&read_key(key_pem)?)?.pem().map_err(PkiError::from)
    }

    /// Checks that a certificate names this holder, matches `key` (if given), is signed by one of `authorities` and is
    /// valid at `now_ms`. Returns its validity period.
    ///
    /// # Errors
    /// [`PkiError::Certificate`]: what is wrong with it.
    pub fn check(
        &self,
        leaf: &CertificateDer<'_>,
        key: Option<&PrivateKeyDer<'_>>,
        authorities: &[TrustedAuthority],
        now_ms: u64,
    ) -> Result<Validity, PkiError> {
        let (_, parsed) = parse(leaf)?;
        let subject = parsed.subject().to_string();
        match (self, speaker(leaf)) {
            (Self::Node { cluster, id }, Some(CertificateSubject::Node { cluster: of, id: named }))
                if of == **cluster && named == *id => {}
            (Self::Operator(name), Some(CertificateSubject::Operator { name: named })) if named == **name => {}
            _ => {
                let names = dns_names(&parsed).join(" and ");
                let names = if names.is_empty() { "without DNS names".to_owned() } else { format!("with {names}") };
                return wrong(format!("it must be for {}; it is for {subject:?}, {names}", self.wanted()));
            }
        }
        if matches!(self, Self::Node { .. }) && !has_name(&parsed, ANY_NODE) {
            return wrong(format!("it must be for {}; the name {ANY_NODE} is missing", self.wanted()));
        }
        if parsed.is_ca() {
            return wrong("it is a CA certificate".to_owned());
        }
        if let Some(key) = key {
            let key = KeyPair::try_from(key)
                .map_err(|_| PkiError::Certificate("the private key cannot be read".to_owned()))?;
            if parsed.public_key().subject_public_key.data.as_ref() != key.der_bytes() {
                return wrong(
                    "it is for another key: it must be signed from the most recent certificate request".to_owned(),
                );
            }
        }
        if !authorities.iter().any(|authority| is_signed_by(leaf, &authority.certificate)) {
            return wrong(format!(
                "the cluster's CA did not sign it (its issuer is {:?})",
                parsed.issuer().to_string()
            ));
        }
        let validity = validity(leaf)?;
        if now_ms < validity.not_before_ms {
            return wrong(format!("it is not valid before {}", time(validity.not_before_ms)));
        }
        if now_ms >= validity.not_after_ms {
            return wrong(format!("it expired at {}", time(validity.not_after_ms)));
        }
        self.shake(leaf, authorities, now_ms)?;
        Ok(validity)
    }

    /// Runs the verification that a peer will perform in the TLS handshake.
    fn shake(&self, leaf: &CertificateDer<'_>, authorities: &[TrustedAuthority], now_ms: u64) -> Result<(), PkiError> {
        let mut roots = RootCertStore::empty();
        for authority in authorities {
            roots.add(authority.certificate.clone())?;
        }
        let roots = Arc::new(roots);
        let now = UnixTime::since_unix_epoch(Duration::from_millis(now_ms));
        let refused = |role: &str, why: &dyn std::fmt::Display| {
            PkiError::Certificate(format!("it cannot be used as a {role}'s certificate: {why}"))
        };
        let client = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider())
            .build()
            .map_err(|error| refused("client", &error))?;
        client.verify_client_cert(leaf, &[], now).map_err(|error| refused("client", &error))?;
        if let Self::Node { id, .. } = self {
            let server = WebPkiServerVerifier::builder_with_provider(roots, provider())
                .build()
                .map_err(|error| refused("server", &error))?;
            for name in [node_server_name(*id), ANY_NODE.to_owned()] {
                let name = ServerName::try_from(name).map_err(|error| refused("server", &error))?;
                server.verify_server_cert(leaf, &[], &name, &[], now).map_err(|error| refused("server", &error))?;
            }
        }
        Ok(())
    }

    /// Describes the subject that the certificate must have, for error messages.
    fn wanted(&self) -> String {
        match self {
            Self::Node { cluster, id } => format!(
                "CN=node-{id}, O={}, without OU, with the DNS names {} and {ANY_NODE}",
                hex::encode(cluster),
                node_server_name(*id)
            ),
            Self::Operator(name) => format!("CN={name}, OU=operator"),
        }
    }

    /// Parses the first certificate in a PEM text and validates it with [`Holder::check`]. Further certificates are
    /// ignored.
    ///
    /// # Errors
    /// The text holds no certificate, or validation fails.
    pub fn take(
        &self,
        pem: &str,
        key_pem: Option<&str>,
        authorities_pem: &str,
        now_ms: u64,
    ) -> Result<Signed, PkiError> {
        let leaf = read_all(pem)?
            .into_iter()
            .next()
            .ok_or_else(|| PkiError::Certificate("it contains no certificate".to_owned()))?;
        let key = key_pem.map(read_key).transpose()?.map(|key| PrivateKeyDer::Pkcs8(key.serialize_der().into()));
        let validity = self.check(&leaf, key.as_ref(), &authorities_from_pem(authorities_pem)?, now_ms)?;
        Ok(Signed { pem: to_pem(&leaf), sha256: sha256(&leaf), not_after_ms: validity.not_after_ms })
    }

    /// Like `take`, but reads a file. Errors name the file.
    ///
    /// # Errors
    /// The file cannot be read, holds no certificate, or validation fails.
    pub fn take_file(
        &self,
        file: &Path,
        key_pem: Option<&str>,
        authorities_pem: &str,
        now_ms: u64,
    ) -> Result<Signed, PkiError> {
        let text = read_file(file)?;
        self.take(&text, key_pem, authorities_pem, now_ms)
            .map_err(|error| PkiError::Damaged { file: file.to_owned(), what: error.to_string() })
    }
}

/// Reads the certificate of an external CA. The file must hold exactly one certificate, self-signed and valid at
/// `now_ms`.
///
/// # Errors
/// The file cannot be read or fails these checks.
pub fn authority_file(file: &Path, now_ms: u64) -> Result<TrustedAuthority, PkiError> {
    let damaged = |what: String| PkiError::Damaged { file: file.to_owned(), what };
    let authorities = authorities_from_pem(&read_file(file)?).map_err(|error| damaged(error.to_string()))?;
    let [authority] = authorities.as_slice() else {
        return Err(damaged("the cluster's CA must be one certificate, but several were given".to_owned()));
    };
    let (_, parsed) = parse(&authority.certificate)?;
    if !authority.bridges.is_empty() || !is_signed_by(&authority.certificate, &authority.certificate) {
        return Err(damaged("the cluster's CA must be one self-signed certificate".to_owned()));
    }
    if !parsed.is_ca() {
        return Err(damaged("the certificate is not a CA certificate".to_owned()));
    }
    let validity = validity(&authority.certificate)?;
    if now_ms < validity.not_before_ms || now_ms >= validity.not_after_ms {
        return Err(damaged(format!(
            "the CA certificate is valid only from {} to {}",
            time(validity.not_before_ms),
            time(validity.not_after_ms)
        )));
    }
    Ok(authority.clone())
}

fn read_file(file: &Path) -> Result<Zeroizing<String>, PkiError> {
    let text = units::text_file::open(file, FILE_BYTES_MAX);
    text.map(Zeroizing::new).map_err(|source| PkiError::File { file: file.to_owned(), source })
}

fn wrong<T>(what: String) -> Result<T, PkiError> {
    Err(PkiError::Certificate(what))
}

/// Formats milliseconds since the Unix epoch for messages.
pub fn time(ms: u64) -> String {
    let time = i64::try_from(ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
    time.map_or_else(|| "the end of time".to_owned(), |time| time.to_string())
}

#[cfg(test)]
mod tests;
