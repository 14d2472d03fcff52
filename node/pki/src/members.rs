//! By which keys the other nodes are known. A certificate of the cluster's authority does not make a node by itself: it must be for
//! the key that the registry names. Until this node has applied a member's admission, the keys count that it was told when it joined.

use super::{endorsement::endorsed_at, identity::KnownPeer};
use machine::{
    Registry,
    member::{Member, MemberStanding, NodeId},
};
use rustls_pki_types::CertificateDer;
use std::{collections::BTreeMap, sync::Arc};

/// The keys of the other nodes. Clones are the same.
#[derive(Clone, Debug, Default)]
pub struct MemberKeys {
    told: Arc<BTreeMap<NodeId, Vec<u8>>>,
    /// The registry's revision by which those that were told may vote.
    told_at: u64,
}

/// What is known of a node that shows a public key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyCheck {
    /// It is the key of the member with this number.
    Member,
    /// The member with this number has another key.
    OtherKey,
    /// The member with this number has been removed and forgotten.
    Removed,
    /// This node does not know the number yet: it was given a moment ago, or this node was away.
    NotYetKnown,
}

impl MemberKeys {
    /// The keys that this node was told when it joined, and by which revision.
    #[must_use]
    pub fn told(peers: &[KnownPeer], revision: u64) -> Self {
        let told = peers.iter().map(|peer| (peer.node, peer.public_key.clone())).collect();
        Self { told: Arc::new(told), told_at: revision }
    }

    /// By which revision a node that shows these certificates may vote, if this node has not got so far itself: because it was told
    /// so when it joined, or because members that it knows say so.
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
        if registry.revision < self.told_at {
            known.extend(self.told.iter().map(|(id, key)| (*id, key.clone())));
            told_at = known.get(&id).filter(|known| **known == public_key).map(|_| self.told_at);
        }
        told_at.max(endorsed_at(chain, id, public_key, known, registry.revision))
    }

    /// Whether this public key is that of the node with this number, by this registry.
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
