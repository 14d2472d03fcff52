//! Endorsements: small certificates in which one member attests that another member's key belongs to a node that may
//! vote, and therefore lead. A node presents them in its TLS chain, after its own certificate. They exist for lagging
//! followers. Such a follower may know its new leader only as a learner, or not at all, and could only learn otherwise
//! by following it.
//!
//! The cluster's CA does not sign endorsements, because every voter has the CA key, including removed voters. Members
//! sign them with their own keys, which are in the registry. An endorsement carries the registry revision it was based
//! on, and counts only on a node whose registry is older than that: any other node has newer information. The
//! endorsements of a demoted or removed node are therefore worthless to nodes that know of the change.

use super::{
    PkiError,
    authority::{read_key, set_validity},
    certificate::parse,
};
use machine::member::NodeId;
use rcgen::{CertificateParams, DistinguishedName, DnType, IsCa, Issuer, SerialNumber, SubjectPublicKeyInfo};
use rustls_pki_types::CertificateDer;
use std::collections::BTreeMap;

/// Maximum number of endorsements that a node presents or checks. A follower needs one for each missed membership
/// change that replaced all the voters it knew.
pub const ENDORSEMENTS_MAX: usize = 16;

/// The organizational unit that distinguishes endorsements from other certificates in a chain.
const UNIT: &str = "endorsement";

/// The content of an endorsement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endorsement {
    /// The endorsing node.
    pub by: NodeId,
    /// The endorsed node.
    pub of: NodeId,
    /// The DER of the endorsed node's public key.
    pub public_key: Vec<u8>,
    /// The registry revision at which the endorsed node may vote.
    pub revision: u64,
}

/// Signs an endorsement with this node's key.
///
/// # Errors
/// One of the keys cannot be read or used.
pub fn create(key_pem: &str, endorsement: &Endorsement, now_ms: u64) -> Result<CertificateDer<'static>, PkiError> {
    let mut params = CertificateParams::default();
    params.distinguished_name = name(endorsement.of);
    params.serial_number = Some(SerialNumber::from(endorsement.revision));
    // The validity period is unused: only the revision decides whether an endorsement counts.
    set_validity(&mut params, now_ms, now_ms);
    params.is_ca = IsCa::ExplicitNoCa;
    let mut issuer = CertificateParams::default();
    issuer.distinguished_name = name(endorsement.by);
    let key = SubjectPublicKeyInfo::from_der(&endorsement.public_key)?;
    Ok(params.signed_by(&key, &Issuer::new(issuer, read_key(key_pem)?))?.into())
}

fn name(node: NodeId) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    name.push(DnType::CommonName, format!("node-{node}"));
    name.push(DnType::OrganizationalUnitName, UNIT);
    name
}

/// Parses an endorsement without verifying its signature; `None` for any other certificate.
#[must_use]
pub fn read(der: &CertificateDer<'_>) -> Option<Endorsement> {
    let (_, certificate) = parse(der).ok()?;
    let node = |name: &x509_parser::x509::X509Name<'_>| -> Option<NodeId> {
        let unit = name.iter_organizational_unit().next()?.as_str().ok()?;
        let node = name.iter_common_name().next()?.as_str().ok()?.strip_prefix("node-")?;
        node.parse().ok().filter(|_| unit == UNIT)
    };
    Some(Endorsement {
        by: node(certificate.issuer())?,
        of: node(certificate.subject())?,
        public_key: certificate.public_key().raw.to_vec(),
        revision: u64::try_from(&certificate.serial).ok()?,
    })
}

/// The newest revision at which a known member endorses this key of this node. Trust is transitive: a member endorsed
/// by a known member is also known. Only endorsements newer than the local registry's `revision` count.
#[must_use]
pub fn endorsed_at(
    chain: &[CertificateDer<'_>],
    node: NodeId,
    public_key: &[u8],
    mut known: BTreeMap<NodeId, Vec<u8>>,
    revision: u64,
) -> Option<u64> {
    let mut left: Vec<_> = chain.iter().filter_map(|der| Some((der, read(der)?))).take(ENDORSEMENTS_MAX).collect();
    left.retain(|(_, endorsement)| endorsement.revision > revision);
    let mut newest = None;
    // Each signature is verified at most once: a caller with a node's certificate can put anything into its chain.
    while let Some(at) = left.iter().position(|(_, endorsement)| known.contains_key(&endorsement.by)) {
        let (der, endorsement) = left.swap_remove(at);
        if !known.get(&endorsement.by).is_some_and(|key| is_signed_with(der, key)) {
            continue;
        }
        if endorsement.of == node && endorsement.public_key == public_key {
            newest = newest.max(Some(endorsement.revision));
        }
        known.entry(endorsement.of).or_insert(endorsement.public_key);
    }
    newest
}

fn is_signed_with(der: &CertificateDer<'_>, public_key: &[u8]) -> bool {
    use x509_parser::{prelude::FromDer, x509::SubjectPublicKeyInfo};
    let (Ok((_, certificate)), Ok((_, key))) = (parse(der), SubjectPublicKeyInfo::from_der(public_key)) else {
        return false;
    };
    certificate.verify_signature(Some(&key)).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::authority;
    use rcgen::PublicKeyData as _;

    struct Node {
        id: NodeId,
        key_pem: String,
        public_key: Vec<u8>,
    }

    fn node(id: NodeId) -> Node {
        let (key_pem, _) = authority::request().unwrap();
        let public_key = read_key(&key_pem).unwrap().subject_public_key_info();
        Node { id, key_pem: key_pem.to_string(), public_key }
    }

    fn endorse(by: &Node, of: &Node, revision: u64) -> CertificateDer<'static> {
        let endorsement = Endorsement { by: by.id, of: of.id, public_key: of.public_key.clone(), revision };
        let der = create(&by.key_pem, &endorsement, 1_800_000_000_000).unwrap();
        assert_eq!(read(&der), Some(endorsement));
        der
    }

    fn known(nodes: &[&Node]) -> BTreeMap<NodeId, Vec<u8>> {
        nodes.iter().map(|node| (node.id, node.public_key.clone())).collect()
    }

    #[test]
    fn an_endorsement_counts_where_its_signer_is_known_and_the_registry_is_older() {
        let (first, second) = (node(1), node(2));
        let chain = [endorse(&first, &second, 40)];
        let at = |known, revision| endorsed_at(&chain, 2, &second.public_key, known, revision);
        assert_eq!(at(known(&[&first]), 39), Some(40));
        assert_eq!(at(known(&[&first]), 40), None, "this registry knows better");
        assert_eq!(at(known(&[&node(3)]), 39), None);
        assert_eq!(at(known(&[&node(1)]), 39), None, "another key than that of node 1");
        assert_eq!(endorsed_at(&chain, 3, &second.public_key, known(&[&first]), 0), None);
        assert_eq!(endorsed_at(&chain, 2, &first.public_key, known(&[&first]), 0), None);
    }

    #[test]
    fn endorsements_chain_across_generations_of_voters() {
        let (first, second, third) = (node(1), node(2), node(3));
        let chain = [endorse(&second, &third, 90), endorse(&first, &second, 40)];
        assert_eq!(endorsed_at(&chain, 3, &third.public_key, known(&[&first]), 10), Some(90));
        assert_eq!(endorsed_at(&chain[..1], 3, &third.public_key, known(&[&first]), 10), None);
        assert_eq!(
            endorsed_at(&chain, 3, &third.public_key, known(&[&first]), 50),
            None,
            "node 2 is no voter any more"
        );
    }

    #[test]
    fn a_node_cannot_endorse_itself() {
        let (first, thief) = (node(1), node(2));
        let chain = [endorse(&thief, &thief, 90), endorse(&thief, &first, 91)];
        assert_eq!(endorsed_at(&chain, 2, &thief.public_key, known(&[&first]), 0), None);
    }
}
