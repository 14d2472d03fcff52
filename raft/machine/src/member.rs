//! Members: the cluster's nodes, with their addresses and versions. Raft's own membership says which nodes vote; this
//! module stores everything else about a node. A removed member's record stays until the node can hold no lease.

use crate::{
    Feature,
    apply::Effect,
    cap::{MEMBER_TEXT_BYTES_MAX, MEMBERS_MAX, PUBLIC_KEY_BYTES_MAX},
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::Registry,
    time::Wall,
    token,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// The id of a node. Never reused within a cluster.
pub type NodeId = u64;

/// A node, as stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The node's id, which is never reused.
    pub id: NodeId,
    /// Unique among the members.
    pub name: Name,
    /// `host:port` of the cluster listener, as the other nodes reach it.
    pub address: String,
    /// `host:port` of the other listeners, for status pages; empty if there is no such listener.
    pub gateway_address: String,
    /// See `gateway_address`.
    pub gateway_tls_address: String,
    /// See `gateway_address`.
    pub ops_address: String,
    /// Failure domain, free text.
    pub zone: Option<String>,
    /// The release that the node runs.
    pub version: String,
    /// The highest feature level that the node's release supports.
    pub feature_level_max: u32,
    /// The standing that the operator has chosen for the node.
    pub standing: MemberStanding,
    /// The DER of the node's permanent public key (SubjectPublicKeyInfo, RFC 5280). Renewed certificates keep this key,
    /// so a certificate for another key is not this member's, whichever CA signed it.
    pub public_key: Vec<u8>,
    /// When it joined.
    pub joined_at: Wall,
    /// The cluster revision of the last change.
    pub revision: u64,
    /// The public key of the pool token that the node joined with, if any. A pool member leaves the cluster when it
    /// stops. Serialized separately, so that other members keep their original encoding.
    #[serde(skip)]
    pub pool: Option<[u8; 32]>,
}

/// The standing that the operator has chosen for a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStanding {
    /// Automatically becomes a voter while the cluster has fewer voters than configured.
    Eligible,
    /// Never votes unless promoted.
    Learner,
    /// Being removed: other nodes reject it, but fences count it until it is forgotten.
    Leaving,
}

/// A node's description of itself, sent when it joins or starts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberSpec {
    /// See [`Member::name`].
    pub name: Name,
    /// See [`Member::address`].
    pub address: String,
    /// See [`Member::gateway_address`].
    pub gateway_address: String,
    /// See [`Member::gateway_address`].
    pub gateway_tls_address: String,
    /// See [`Member::gateway_address`].
    pub ops_address: String,
    /// See [`Member::zone`].
    pub zone: Option<String>,
    /// See [`Member::version`].
    pub version: String,
    /// See [`Member::feature_level_max`].
    pub feature_level_max: u32,
}

impl MemberSpec {
    /// Rejects an invalid description of a new or changed member. `id` is the id that the node has or would get.
    pub(crate) fn check(&self, registry: &Registry, id: NodeId) -> Result<(), ProposalRejection> {
        let zone = self.zone.as_deref().unwrap_or_default();
        let listeners = [&self.gateway_address, &self.gateway_tls_address, &self.ops_address];
        for text in listeners.map(String::as_str).into_iter().chain([self.address.as_str(), zone, &self.version]) {
            ProposalRejection::check_at_most(Field::MemberText, text.len(), MEMBER_TEXT_BYTES_MAX)?;
        }
        let (level, supported) = (registry.feature_level, self.feature_level_max);
        if supported < level {
            return Err(ProposalRejection::FeatureLevel { level, node: id, supported });
        }
        let mut others = registry.members.values().filter(|member| member.id != id && !member.is_leaving());
        if others.any(|member| member.name == self.name) {
            return Err(ProposalRejection::already_exists(ObjectKind::Member, &self.name));
        }
        Ok(())
    }

    fn into_member(
        self,
        id: NodeId,
        standing: MemberStanding,
        public_key: Vec<u8>,
        joined_at: Wall,
        revision: u64,
        pool: Option<[u8; 32]>,
    ) -> Member {
        let Self { name, address, gateway_address, gateway_tls_address, ops_address, zone, version, feature_level_max } =
            self;
        Member {
            id,
            name,
            address,
            gateway_address,
            gateway_tls_address,
            ops_address,
            zone,
            version,
            feature_level_max,
            standing,
            public_key,
            joined_at,
            revision,
            pool,
        }
    }
}

impl Member {
    /// Whether the member is being removed.
    #[must_use]
    pub fn is_leaving(&self) -> bool {
        self.standing == MemberStanding::Leaving
    }
}

/// Uses a join token and gives the joining node an id. The token determines whether the node may vote, but the node may
/// ask to be a learner anyway.
pub(crate) fn admit(
    registry: &mut Registry,
    now: Wall,
    token: &[u8; 32],
    spec: &MemberSpec,
    public_key: &[u8],
    learner: bool,
) -> Result<Effect, ProposalRejection> {
    let id = registry.next_member;
    let used = token::consume(registry, now, token, id)?;
    let standing = if used.spec.learner || learner { MemberStanding::Learner } else { MemberStanding::Eligible };
    add(registry, now, spec, public_key, standing, used.pool_max.map(|_| *token))?;
    Ok(Effect::admitted(format_args!("{id} {}", spec.name), id))
}

/// Adds a member with the next id.
pub(crate) fn add(
    registry: &mut Registry,
    now: Wall,
    spec: &MemberSpec,
    public_key: &[u8],
    standing: MemberStanding,
    pool: Option<[u8; 32]>,
) -> Result<(), ProposalRejection> {
    let id = registry.next_member;
    ProposalRejection::if_full(ObjectKind::Member, registry.members.len(), MEMBERS_MAX)?;
    ProposalRejection::check_at_most(Field::PublicKeyBytes, public_key.len(), PUBLIC_KEY_BYTES_MAX)?;
    spec.check(registry, id)?;
    let member = spec.clone().into_member(id, standing, public_key.to_vec(), now, registry.revision, pool);
    registry.next_member = id.saturating_add(1);
    registry.members.insert(id, Arc::new(member));
    Ok(())
}

/// Updates a member's description of itself.
pub(crate) fn update(registry: &mut Registry, id: NodeId, spec: &MemberSpec) -> Result<Effect, ProposalRejection> {
    let member = find(registry, id)?;
    if member.is_leaving() {
        return Err(ProposalRejection::MemberLeaving { id });
    }
    spec.check(registry, id)?;
    let Member { standing, joined_at, revision, pool, .. } = *member;
    let as_it_is = spec.clone().into_member(id, standing, member.public_key.clone(), joined_at, revision, pool);
    if as_it_is == *member {
        return Ok(Effect::Unchanged);
    }
    registry.members.insert(id, Arc::new(Member { revision: registry.revision, ..as_it_is }));
    Ok(Effect::changed(id, Some(member.revision)))
}

/// Changes a member's desired standing.
pub(crate) fn set_standing(
    registry: &mut Registry,
    id: NodeId,
    standing: MemberStanding,
) -> Result<Effect, ProposalRejection> {
    let member = find(registry, id)?;
    match (member.standing, standing) {
        (present, asked) if present == asked => return Ok(Effect::Unchanged),
        (MemberStanding::Leaving, _) => return Err(ProposalRejection::MemberLeaving { id }),
        (_, MemberStanding::Eligible) => {}
        (_, MemberStanding::Learner | MemberStanding::Leaving) => {
            let mut others = registry.members.values().filter(|other| other.id != id);
            if !others.any(|other| other.standing == MemberStanding::Eligible) {
                return Err(ProposalRejection::LastEligible { id });
            }
        }
    }
    // A member that may vote is no longer part of a pool, so it stays in the cluster when it stops.
    let pool = member.pool.filter(|_| standing != MemberStanding::Eligible);
    let changed = Member { standing, pool, revision: registry.revision, ..Member::clone(&member) };
    registry.members.insert(id, Arc::new(changed));
    Ok(Effect::changed(id, Some(member.revision)))
}

/// Marks a member as leaving, if one of the `key_holders` stays. The holders are checked here, in log order, because two
/// concurrent removals could otherwise each rely on the other member's copy of the CA key.
pub(crate) fn remove(
    registry: &mut Registry,
    id: NodeId,
    key_holders: &BTreeSet<NodeId>,
) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::KeyHolders)?;
    let effect = set_standing(registry, id, MemberStanding::Leaving)?;
    let keeps_key =
        |member: &Arc<Member>| member.standing == MemberStanding::Eligible && key_holders.contains(&member.id);
    if matches!(effect, Effect::Unchanged) || registry.members.values().any(keeps_key) {
        return Ok(effect);
    }
    Err(ProposalRejection::KeyHoldersLeft { id })
}

/// Forgets a member that was leaving.
pub(crate) fn forget(registry: &mut Registry, id: NodeId) -> Result<Effect, ProposalRejection> {
    let member = find(registry, id)?;
    if !member.is_leaving() {
        return Err(ProposalRejection::MemberNotLeaving { id });
    }
    registry.members.remove(&id);
    registry.takeover.former_voters.remove(&id);
    Ok(Effect::changed(id, Some(member.revision)))
}

fn find(registry: &Registry, id: NodeId) -> Result<Arc<Member>, ProposalRejection> {
    registry.members.get(&id).cloned().ok_or_else(|| ProposalRejection::not_found(ObjectKind::Member, &id))
}
