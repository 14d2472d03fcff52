//! Membership proofs. A node must prove that it is currently a voter before the client sends it requests or trusts its
//! responses. Its certificate is not enough: a removed node keeps that for up to 30 days and may be able to issue
//! others. The context stores the voters' keys, and another voter must sign for the responding node.

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use prost::Message;
use proto::MEMBERSHIP_LABEL;
use proto::admin::{MembershipStatement, ProveMembershipReply};
use std::collections::BTreeSet;

/// Length of the random challenge that a statement must echo, which prevents replay.
pub const CHALLENGE_BYTES: usize = 32;
/// Maximum voters in a statement. A cluster has at most seven.
const VOTERS_MAX: usize = 64;

/// Voter key fingerprints: SHA-256 of the public key, in hex.
pub type Voters = BTreeSet<String>;

/// The fingerprint by which a context identifies a public key (SubjectPublicKeyInfo in DER).
pub fn fingerprint(public_key: &[u8]) -> String {
    sha256(public_key)
}

/// SHA-256 in hexadecimal.
pub fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA256, bytes))
}

/// What a valid proof says about the cluster.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ProvedCluster {
    /// The current voters.
    pub voters: Voters,
    /// Their addresses.
    pub addresses: Vec<String>,
    /// The trusted CAs in PEM. Empty with an external CA, and from older releases.
    pub authorities_pem: String,
}

/// Verifies the proof for `node`. The error is the reason for rejection. If `known` is empty, any signer is accepted.
pub fn check(
    proof: &ProveMembershipReply,
    challenge: &[u8],
    node: &str,
    known: &Voters,
) -> Result<ProvedCluster, &'static str> {
    let signer = fingerprint(&proof.signer);
    if !known.is_empty() && !known.contains(&signer) {
        return Err("its membership proof is not signed by a known voter");
    }
    // A node may sign for itself only if no other voter is known.
    if signer == node && known.iter().any(|voter| voter != node) {
        return Err("its membership proof is not signed by another voter");
    }
    let signed = [MEMBERSHIP_LABEL, &proof.statement].concat();
    UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &proof.signer)
        .verify(&signed, &proof.signature)
        .map_err(|_| "the signature of its membership proof is not valid")?;
    let statement =
        MembershipStatement::decode(&*proof.statement).map_err(|_| "its membership proof cannot be read")?;
    if statement.challenge != challenge || statement.member != node {
        return Err("its membership proof is for another node or another challenge");
    }
    let voters: Voters = statement.voters.into_iter().collect();
    if !voters.contains(node) || voters.len() > VOTERS_MAX {
        return Err("it is not eligible to vote");
    }
    let addresses = statement.addresses.iter().filter_map(|address| super::transport::endpoint(address).ok());
    Ok(ProvedCluster {
        voters,
        addresses: addresses.take(VOTERS_MAX).collect(),
        authorities_pem: statement.authorities_pem,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{KeyPair, PublicKeyData, SigningKey};

    const CHALLENGE: [u8; CHALLENGE_BYTES] = [7; CHALLENGE_BYTES];

    fn of(key: &KeyPair) -> String {
        fingerprint(&key.subject_public_key_info())
    }

    fn proved(voters: &Voters) -> ProvedCluster {
        ProvedCluster { voters: voters.clone(), ..ProvedCluster::default() }
    }

    fn proof(signer: &KeyPair, member: &KeyPair, voters: &[&KeyPair]) -> ProveMembershipReply {
        let voters = voters.iter().map(|key| of(key)).collect();
        let statement =
            MembershipStatement { challenge: CHALLENGE.to_vec(), member: of(member), voters, ..Default::default() }
                .encode_to_vec();
        let signature = signer.sign(&[MEMBERSHIP_LABEL, &statement].concat()).unwrap();
        ProveMembershipReply { statement, signature, signer: signer.subject_public_key_info() }
    }

    #[test]
    fn another_known_voter_must_sign() {
        let [first, second, removed] = [0; 3].map(|_| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let known = Voters::from([of(&first), of(&second), of(&removed)]);
        let check = |proof: &ProveMembershipReply, node: &KeyPair| check(proof, &CHALLENGE, &of(node), &known);
        let now = Voters::from([of(&first), of(&second)]);
        assert_eq!(check(&proof(&second, &first, &[&first, &second]), &first), Ok(proved(&now)));

        let forged = proof(&removed, &removed, &[&removed]);
        assert_eq!(check(&forged, &removed), Err("its membership proof is not signed by another voter"));
        let invented = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let forged = proof(&invented, &removed, &[&removed]);
        assert_eq!(check(&forged, &removed), Err("its membership proof is not signed by a known voter"));
        let forged = ProveMembershipReply { signer: second.subject_public_key_info(), ..forged };
        assert_eq!(check(&forged, &removed), Err("the signature of its membership proof is not valid"));
        let passed_on = proof(&second, &first, &[&first, &second]);
        assert_eq!(check(&passed_on, &removed), Err("its membership proof is for another node or another challenge"));
        assert_eq!(check(&proof(&second, &removed, &[&first, &second]), &removed), Err("it is not eligible to vote"));
    }

    #[test]
    fn a_proof_for_another_challenge_is_rejected() {
        let [first, second] = [0; 2].map(|_| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let known = Voters::from([of(&first), of(&second)]);
        let older = proof(&second, &first, &[&first, &second]);
        assert!(check(&older, &[8; CHALLENGE_BYTES], &of(&first), &known).is_err());
    }

    #[test]
    fn a_sole_voter_may_sign_its_own_proof() {
        let [only, newer] = [0; 2].map(|_| KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap());
        let proof = proof(&only, &only, &[&only, &newer]);
        let now = Voters::from([of(&only), of(&newer)]);
        assert_eq!(check(&proof, &CHALLENGE, &of(&only), &Voters::from([of(&only)])), Ok(proved(&now)));
        assert_eq!(check(&proof, &CHALLENGE, &of(&only), &Voters::new()), Ok(proved(&now)));
        assert!(check(&proof, &CHALLENGE, &of(&only), &now).is_err());
    }
}
