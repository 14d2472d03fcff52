//! The cluster's ACME state. Certificates and their keys are stored as secrets. Challenge responses, issuances and
//! failed orders are stored as notes, which are public. The leader writes this state and every node reads it.

use crate::document::AcmeChallenge;
use machine::{Name, Registry, resource::Kind};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use zeroize::Zeroizing;

/// The note that holds challenge responses: [`ChallengeResponse`].
pub const CHALLENGES_NOTE: &str = "acme-challenges";
/// The note that holds failed orders: [`FailedOrder`], keyed by certificate name.
pub const FAILURES_NOTE: &str = "acme-failures";
/// The note that holds issuances: [`IssuanceRecord`], keyed by certificate name.
pub const ISSUANCES_NOTE: &str = "acme-issuances";
/// Name prefix of the secrets that hold CA accounts.
pub const ACCOUNT_SECRETS: &str = "cluster.acme-account.";
/// The format version: the first byte of an encoded [`IssuedCertificate`].
const FORM: u8 = 1;

/// A certificate that was issued to the cluster.
pub struct IssuedCertificate {
    /// The private key, in PKCS #8.
    pub key: Zeroizing<Vec<u8>>,
    /// The certificate, followed by those of its CAs.
    pub chain: Vec<CertificateDer<'static>>,
}

/// The response to a challenge by which a CA verifies that the cluster controls a domain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChallengeResponse {
    /// The challenge type.
    pub challenge: AcmeChallenge,
    /// The domain being validated.
    pub domain: String,
    /// The token that the CA sends with its request.
    pub token: String,
    /// The response. It is not secret: it reveals only which account ordered the certificate.
    pub key_authorization: String,
}

/// A failed order that will be retried.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedOrder {
    /// The document's revision. A different revision is tried immediately.
    pub revision: u64,
    /// Failures since the last success.
    pub failures: u32,
    /// The time of the next retry.
    pub retry_at_ms: u64,
    /// The most recent error.
    pub error: String,
    /// No order has failed: the certificate is due, but too new to be renewed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
}

/// What was ordered to get a certificate, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuanceRecord {
    /// A digest of the certificate.
    pub leaf: String,
    /// A digest of the order's domains, CA and profile.
    pub order: String,
    /// The document's revision.
    pub revision: u64,
    /// When the certificate was stored.
    pub at_ms: u64,
    /// The number of early renewals in a row that led to it.
    pub early: u32,
}

impl IssuedCertificate {
    /// Parses a PEM certificate chain and key.
    ///
    /// # Errors
    /// One of the texts is invalid. The message never contains part of the key.
    pub fn from_pem(chain: &str, key: &str) -> Result<Self, &'static str> {
        let chain = pem_blocks::all::<CertificateDer<'_>>(chain.as_bytes());
        let key = pem_blocks::first::<PrivatePkcs8KeyDer<'_>>(key.as_bytes())
            .map_err(|_| "the private key is not in PKCS #8")?;
        Ok(Self {
            key: Zeroizing::new(key.secret_pkcs8_der().to_vec()),
            chain: chain.map_err(|_| "the CA returned an invalid certificate")?,
        })
    }

    /// Encodes the certificate for storage in a secret. PEM would be a third longer, and some chains would not fit.
    #[must_use]
    pub fn to_secret(&self) -> Zeroizing<Vec<u8>> {
        let parts = || std::iter::once(self.key.as_slice()).chain(self.chain.iter().map(AsRef::as_ref));
        // Allocate the full size up front: a reallocation would leave a copy of the key in memory.
        let mut text = Zeroizing::new(Vec::with_capacity(1 + parts().map(|part| part.len() + 2).sum::<usize>()));
        text.push(FORM);
        for part in parts() {
            text.extend(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
            text.extend_from_slice(part);
        }
        text
    }

    /// Decodes a secret. Returns `None` if this release cannot read it.
    #[must_use]
    pub fn read(secret: &[u8]) -> Option<Self> {
        let (&FORM, mut rest) = secret.split_first()? else { return None };
        let mut next = || {
            let (length, behind) = rest.split_first_chunk::<2>()?;
            let (part, behind) = behind.split_at_checked(usize::from(u16::from_be_bytes(*length)))?;
            rest = behind;
            Some(part)
        };
        let key = Zeroizing::new(next()?.to_vec());
        let mut chain = Vec::new();
        while let Some(certificate) = next() {
            chain.push(CertificateDer::from(certificate.to_vec()));
        }
        (rest.is_empty() && !chain.is_empty()).then_some(Self { key, chain })
    }

    /// The key in the form that the TLS library takes.
    #[must_use]
    pub fn private_key(&self) -> PrivateKeyDer<'static> {
        PrivatePkcs8KeyDer::from(self.key.to_vec()).into()
    }
}

/// The responses to the currently open challenges.
#[must_use]
pub fn challenge_answers(registry: &Registry) -> Vec<ChallengeResponse> {
    noted(registry, CHALLENGES_NOTE)
}

/// The failed orders, keyed by certificate name. Those of an earlier document of that name are left out.
#[must_use]
pub fn failed_orders(registry: &Registry) -> BTreeMap<Name, FailedOrder> {
    let mut failed: BTreeMap<Name, FailedOrder> = noted(registry, FAILURES_NOTE);
    failed.retain(|name, order| {
        registry.document(Kind::Certificate, name).is_some_and(|it| it.revision == order.revision)
    });
    failed
}

/// The latest issuance of each certificate, keyed by its name.
#[must_use]
pub fn issuances(registry: &Registry) -> BTreeMap<Name, IssuanceRecord> {
    noted(registry, ISSUANCES_NOTE)
}

/// Parses a note. Returns the default if the note is absent or a newer release wrote it in an unreadable form.
fn noted<T: Default + DeserializeOwned>(registry: &Registry, name: &str) -> T {
    let note = Name::new(name).ok().and_then(|name| registry.notes.get(&name));
    note.and_then(|note| serde_json::from_slice(&note.bytes).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{note::StoredNote, resource::Document};

    #[test]
    fn a_certificate_does_not_have_the_failure_of_an_earlier_one() {
        let mut registry = Registry::default();
        let bytes = br#"{"www":{"revision":3,"failures":1,"retry_at_ms":9,"error":"rejected"}}"#.as_slice().into();
        registry.notes.insert(Name::new(FAILURES_NOTE).unwrap(), StoredNote { bytes, revision: 4 }.into());
        for (revision, failures) in [(3, 1), (6, 0)] {
            let document = Document { bytes: [].into(), revision };
            registry.documents.insert((Kind::Certificate, Name::new("www").unwrap()), document);
            assert_eq!(failed_orders(&registry).len(), failures);
        }
    }

    #[test]
    fn a_stored_certificate_round_trips_and_truncation_is_rejected() {
        let certificate = |length: usize| CertificateDer::from(vec![7; length]);
        let issued =
            IssuedCertificate { key: Zeroizing::new(vec![1, 2, 3]), chain: vec![certificate(300), certificate(1)] };
        let kept = issued.to_secret();
        let read = IssuedCertificate::read(&kept).unwrap();
        assert_eq!((read.key.as_slice(), &read.chain), ([1, 2, 3].as_slice(), &issued.chain));
        let without_last = kept.len() - 3;
        for end in (0..kept.len()).filter(|end| *end != without_last) {
            assert!(IssuedCertificate::read(&kept[..end]).is_none(), "cut at {end}");
        }
        let newer: Vec<u8> = std::iter::once(FORM + 1).chain(kept.iter().skip(1).copied()).collect();
        assert!(IssuedCertificate::read(&newer).is_none());
    }
}
