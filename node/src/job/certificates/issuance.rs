//! What the cluster remembers about a certificate's issuance: what it ordered, and when. The certificate itself cannot
//! tell, because a CA may add names and backdate it. Its secret cannot either, because resealing rewrites it.
//!
//! Certificates from older releases have no record, and neither have the oldest ones if the note is full.

use super::renewal::{self, CertificateLife, RenewalWindow};
use gateway::listen::ServerCertificate;
use machine::{
    Name,
    cap::{NOTE_BYTES_MAX, SECRET_BYTES_MAX},
};
use pki::{certificate, sha256};
use resources::{
    acme::{IssuanceRecord, IssuedCertificate},
    document::CertificateOrder,
};
use rustls_pki_types::CertificateDer;
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};
use tokio::time::Instant;

/// Maximum size of a record in the note, without the certificate's name.
const RECORD_BYTES_MAX: usize = 160;

/// A certificate that the leader can read.
pub(super) struct Issued {
    pub(super) leaf: CertificateDer<'static>,
    names: BTreeSet<String>,
    /// Starts when the certificate was stored, if the CA backdated it.
    pub(super) life: CertificateLife,
    record: Option<IssuanceRecord>,
    /// The renewal window that the CA suggests, and when to ask for it again.
    pub(super) suggested: Option<RenewalWindow>,
    pub(super) ask_at: Instant,
}

impl Issued {
    /// Checks that a new certificate can be stored, and served to the clients of all `domains`.
    pub(super) fn usable(certificate: &IssuedCertificate, domains: &[String], now_ms: u64) -> Result<Self, String> {
        ServerCertificate::new(certificate.chain.clone(), certificate.private_key())
            .map_err(|error| format!("the CA issued an invalid certificate: {error}"))?;
        let bytes = certificate.to_secret().len();
        if bytes > SECRET_BYTES_MAX {
            return Err(format!(
                "the certificate has {bytes} bytes with its chain (maximum {SECRET_BYTES_MAX}): order it for fewer domains"
            ));
        }
        let issued = Self::read(certificate, &[]).ok_or("the CA issued an unreadable certificate")?;
        if let Some(domain) = domains.iter().find(|domain| !issued.names.contains(*domain)) {
            return Err(format!("the CA issued a certificate without {domain}"));
        }
        if issued.life.not_after_ms <= now_ms {
            return Err("the CA issued a certificate that has already expired: check the clocks".to_owned());
        }
        Ok(issued)
    }

    /// Reads a certificate, and picks its record from `records`.
    pub(super) fn read(issued: &IssuedCertificate, records: &[Option<&IssuanceRecord>]) -> Option<Self> {
        let leaf = issued.chain.first()?.clone();
        let validity = certificate::validity(&leaf).ok()?;
        let record = records.iter().flatten().copied().find(|record| record.leaf == digest(&leaf));
        let not_before_ms = validity.not_before_ms.max(record.map_or(0, |record| record.at_ms));
        Some(Self {
            names: certificate::names(&leaf).iter().map(|name| name.to_ascii_lowercase()).collect(),
            life: CertificateLife { not_before_ms, not_after_ms: validity.not_after_ms },
            record: record.cloned(),
            leaf,
            suggested: None,
            ask_at: Instant::now(),
        })
    }

    /// The record for this certificate, which was just issued for `order` at this `revision` of its document.
    pub(super) fn new_record(&self, order: &CertificateOrder, revision: u64, early: u32, at_ms: u64) -> IssuanceRecord {
        IssuanceRecord { leaf: digest(&self.leaf), order: order_digest(order), revision, at_ms, early }
    }

    /// Whether it was ordered with these domains, from this CA and with this profile. Without a record, an extra name
    /// or a profile only counts as a change if the document `is_newer` than the secret.
    pub(super) fn is_for(&self, order: &CertificateOrder, is_newer: bool) -> bool {
        if let Some(record) = &self.record {
            return record.order == order_digest(order);
        }
        let may_differ = order.profile.is_some() || self.names.iter().any(|name| !order.domains.contains(name));
        order.domains.iter().all(|domain| self.names.contains(domain)) && !(is_newer && may_differ)
    }

    pub(super) fn renew_at(&self) -> u64 {
        let chance = sha256(&self.leaf).first_chunk().map_or(0, |first| u32::from_be_bytes(*first));
        renewal::renew_at(self.life, self.suggested, chance)
    }

    /// The earliest time for a renewal. An operator lifts the wait by changing the document's `revision`.
    pub(super) fn held_until(&self, revision: u64) -> u64 {
        let record = self.record.as_ref().filter(|record| record.revision == revision);
        record.map_or(0, |record| renewal::earliest_renewal(self.life, record.early))
    }

    /// The number of early renewals in a row, if it is renewed now.
    pub(super) fn early_renewals(&self) -> u32 {
        let is_early = self.renew_at() < renewal::earliest_renewal(self.life, u32::MAX);
        if is_early { self.record.as_ref().map_or(0, |record| record.early).saturating_add(1) } else { 0 }
    }
}

/// The newest records that fit in one note.
pub(super) fn newest(records: BTreeMap<Name, IssuanceRecord>) -> BTreeMap<Name, IssuanceRecord> {
    let mut records: Vec<_> = records.into_iter().collect();
    records.sort_by_key(|(_, record)| Reverse(record.at_ms));
    let mut bytes = 0;
    let fits = |(name, _): &(Name, IssuanceRecord)| {
        bytes += name.as_str().len() + RECORD_BYTES_MAX;
        bytes <= NOTE_BYTES_MAX
    };
    records.into_iter().take_while(fits).collect()
}

/// A digest of the fields that determine the certificate. It is stored: a new form would replace all certificates.
fn order_digest(order: &CertificateOrder) -> String {
    let mut domains = order.domains.clone();
    domains.sort();
    let profile = order.profile.as_deref().unwrap_or_default();
    digest(format!("{}\n{}\n{profile}", domains.join(" "), order.directory()).as_bytes())
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(sha256(bytes).get(..8).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};
    use resources::document::AcmeChallenge;

    const HOUR: u64 = 3_600_000;
    /// 2027-01-03T00:00:00Z
    const START: u64 = 1_798_934_400_000;

    /// A certificate for two names that is valid for 90 days from `START`.
    fn certificate() -> IssuedCertificate {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["a.test".to_owned(), "b.test".to_owned()]).unwrap();
        (params.not_before, params.not_after) = (date_time_ymd(2027, 1, 3), date_time_ymd(2027, 4, 3));
        IssuedCertificate::from_pem(&params.self_signed(&key).unwrap().pem(), &key.serialize_pem()).unwrap()
    }

    fn order(domains: &[&str]) -> CertificateOrder {
        CertificateOrder {
            listeners: Default::default(),
            domains: domains.iter().map(|domain| (*domain).to_owned()).collect(),
            directory: Some("https://127.0.0.1:1/dir".to_owned()),
            contact: None,
            challenge: AcmeChallenge::Http,
            ca: None,
            profile: None,
            external_account: None,
        }
    }

    fn issued(order: &CertificateOrder, early: u32, at_ms: u64) -> Issued {
        let certificate = certificate();
        let record = Issued::usable(&certificate, &order.domains, at_ms).unwrap().new_record(order, 7, early, at_ms);
        Issued::read(&certificate, &[None, Some(&record)]).unwrap()
    }

    #[test]
    fn a_certificate_is_compared_with_what_was_ordered() {
        let (one, both) = (order(&["a.test"]), order(&["a.test", "b.test"]));
        assert!(issued(&one, 0, START).is_for(&one, true), "the CA added a name");
        assert!(!issued(&both, 0, START).is_for(&one, false), "a name was removed before a reseal");
        assert!(issued(&both, 0, START).is_for(&order(&["b.test", "a.test"]), true));
        let profile = CertificateOrder { profile: Some("shortlived".to_owned()), ..one.clone() };
        let moved = CertificateOrder { directory: Some("https://127.0.0.1:2/dir".to_owned()), ..one.clone() };
        assert!(!issued(&one, 0, START).is_for(&profile, true) && !issued(&one, 0, START).is_for(&moved, true));
    }

    #[test]
    fn without_its_own_record_a_certificate_is_compared_by_names() {
        let other = issued(&order(&["b.test"]), 0, START).record;
        let old = Issued::read(&certificate(), &[other.as_ref()]).unwrap();
        assert!(old.is_for(&order(&["a.test", "b.test"]), true) && old.is_for(&order(&["a.test"]), false));
        assert!(!old.is_for(&order(&["a.test"]), true) && !old.is_for(&order(&["c.test"]), false));
    }

    #[test]
    fn a_ca_that_always_asks_for_renewal_gets_an_order_every_36_hours() {
        let (mut now, mut early, mut waits) = (START, 0, Vec::new());
        for _ in 0..5 {
            let mut issued = issued(&order(&["a.test"]), early, now);
            assert_eq!(issued.early_renewals(), 0, "a regular renewal resets the count");
            issued.suggested = Some(RenewalWindow { start_ms: now - HOUR, end_ms: now });
            assert_eq!(issued.held_until(8), 0, "an edit lifts the wait");
            waits.push(issued.held_until(7) - now);
            (now, early) = (issued.held_until(7), issued.early_renewals());
        }
        assert_eq!(waits, [10_000, HOUR, 36 * HOUR, 36 * HOUR, 36 * HOUR]);
    }

    #[test]
    fn a_backdated_certificate_is_renewed_by_the_time_that_it_had_left() {
        let end = START + 90 * 24 * HOUR;
        let issued = issued(&order(&["a.test"]), 9, end - 6 * HOUR);
        assert_eq!((issued.held_until(7), issued.renew_at()), (end - 3 * HOUR, end - 2 * HOUR));
    }

    #[test]
    fn an_expired_certificate_or_one_without_a_domain_is_unusable() {
        let error = |domain: &str, now_ms| Issued::usable(&certificate(), &[domain.to_owned()], now_ms).err().unwrap();
        assert!(error("c.test", START).ends_with("without c.test"));
        assert!(error("a.test", u64::MAX).contains("expired"));
    }

    #[test]
    fn the_oldest_records_are_dropped_from_a_full_note() {
        let record = issued(&order(&["a.test"]), u32::MAX, START).record.unwrap();
        let name = |age: u64| Name::new(&format!("c{age}")).unwrap();
        let aged = |age| (name(age), IssuanceRecord { revision: u64::MAX, at_ms: u64::MAX - age, ..record.clone() });
        let kept = newest((0..1000).map(aged).collect());
        assert!(serde_json::to_vec(&kept).unwrap().len() <= NOTE_BYTES_MAX);
        assert!(kept.contains_key(&name(0)) && kept.contains_key(&name(300)) && !kept.contains_key(&name(999)));
    }
}
