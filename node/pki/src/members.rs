//! The public keys of the other nodes. A certificate from the cluster's CA is not enough to identify a node: it must be
//! for the key in the registry. Until this node has applied a member's admission, it uses the keys that it received
//! when it joined.

use super::{endorsement::endorsed_at, identity::KnownPeer};
use machine::{
    Registry,
    member::{Member, MemberStanding, NodeId},
};
use rustls_pki_types::CertificateDer;
use std::{collections::BTreeMap, sync::Arc};

/// The public keys of the other nodes. Clones share their data.
#[derive(Clone, Debug, Default)]
pub struct MemberKeys {
    told: Arc<BTreeMap<NodeId, Vec<u8>>>,
    /// The registry revision at which the nodes in `told` were eligible to vote.
    told_at: u64,
    /// See [`crate::trust::Trust::stored_at`].
    trusted_at: u64,
}

/// The result of checking the public key that a node presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCheck {
    /// The key belongs to the member with this id.
    Member,
    /// The member with this id has a different key.
    OtherKey,
    /// The member with this id has been removed and forgotten.
    Removed,
    /// This node does not know the id yet: it was assigned a moment ago, or this node was offline.
    NotYetKnown,
}

impl MemberKeys {
    /// The keys that this node received when it joined, with their registry revision.
    #[must_use]
    pub fn told(peers: &[KnownPeer], revision: u64) -> Self {
        let told = peers.iter().map(|peer| (peer.node, peer.public_key.clone())).collect();
        Self { told: Arc::new(told), told_at: revision, trusted_at: revision }
    }

    /// Adds the revision of the CAs that this node has stored.
    #[must_use]
    pub fn trusted_at(self, revision: u64) -> Self {
        Self { trusted_at: self.trusted_at.max(revision), ..self }
    }

    /// Whether a registry is older than the CAs that this node has stored.
    #[must_use]
    pub const fn has_newer_authorities(&self, registry: &Registry) -> bool {
        registry.revision < self.trusted_at
    }

    /// The newest revision at which the node presenting `chain` is eligible to vote, if that is newer than the local
    /// registry. The evidence is either the peer list that this node received when it joined, or endorsements by known
    /// members.
    #[must_use]
    pub fn endorsed(
        &self,
        registry: &Registry,
        id: NodeId,
        public_key: &[u8],
        chain: &[CertificateDer<'_>],
    ) -> Option<u64> {
        let eligible = |member: &&Arc<Member>| member.standing == MemberStanding::Eligible;
        let known = registry.members.values().filter(eligible).map(|member| (member.id, member.public_key.clone()));
        let mut known: BTreeMap<_, _> = known.collect();
        let mut told_at = None;
        if self.is_before_join(registry) {
            known.extend(self.told.iter().map(|(id, key)| (*id, key.clone())));
            told_at = known.get(&id).filter(|known| **known == public_key).map(|_| self.told_at);
        }
        told_at.max(endorsed_at(chain, id, public_key, known, registry.revision))
    }

    /// Whether a registry is older than what this node was told when it joined.
    const fn is_before_join(&self, registry: &Registry) -> bool {
        registry.revision < self.told_at
    }

    /// Checks whether `public_key` belongs to node `id` according to `registry`.
    #[must_use]
    pub fn check(&self, registry: &Registry, id: NodeId, public_key: &[u8]) -> KeyCheck {
        let known = match registry.members.get(&id) {
            Some(member) => &member.public_key,
            None if id < registry.next_member => return KeyCheck::Removed,
            None => match self.told.get(&id) {
                Some(key) => key,
                None => return KeyCheck::NotYetKnown,
            },
        };
        if known == public_key { KeyCheck::Member } else { KeyCheck::OtherKey }
    }
}
