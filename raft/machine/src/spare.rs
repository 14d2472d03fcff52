//! Spares: eligible members without a vote, which take over the vote of a voter that stays silent. This module stores
//! the timeout and the voters that lost their vote that way. The leader's membership loop moves the vote itself.

use crate::{
    Feature,
    apply::Effect,
    member::{MemberStanding, NodeId},
    outcome::{Field, ObjectKind, ProposalRejection},
    record::{Record, RecordKey},
    registry::Registry,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The voter timeout of a new cluster: longer than a reboot.
pub const VOTER_TIMEOUT_MS: u64 = 5 * 60 * 1000;
/// The shortest voter timeout. With a shorter one, a restart would move a vote.
pub const VOTER_TIMEOUT_MS_MIN: u64 = 30 * 1000;
/// The longest voter timeout: a year.
pub const VOTER_TIMEOUT_MS_MAX: u64 = 365 * 24 * 60 * 60 * 1000;

/// The state of the takeover by spares. The default, which has no record, is that of a cluster below its feature level.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Takeover {
    /// A spare takes the vote of a voter that is silent for longer than this; in milliseconds, 0 for never.
    pub voter_timeout_ms: u64,
    /// The members whose vote has ever been given to a spare. They may hold the CA key, so only an operator removes them.
    pub former_voters: BTreeSet<NodeId>,
}

impl Takeover {
    /// Whether a cluster can run with this voter timeout.
    #[must_use]
    pub fn accepts(voter_timeout_ms: u64) -> bool {
        voter_timeout_ms == 0 || (VOTER_TIMEOUT_MS_MIN..=VOTER_TIMEOUT_MS_MAX).contains(&voter_timeout_ms)
    }

    pub(crate) fn record(&self) -> Option<(RecordKey, Record)> {
        (*self != Self::default()).then(|| (RecordKey::Takeover, Record::Takeover(self.clone())))
    }
}

/// Sets the voter timeout. Returns whether it changed.
pub(crate) fn set_timeout(registry: &mut Registry, timeout_ms: u64) -> Result<bool, ProposalRejection> {
    registry.require(Feature::Spares)?;
    if !Takeover::accepts(timeout_ms) {
        return Err(ProposalRejection::OutOfBounds { what: Field::VoterTimeout, max: VOTER_TIMEOUT_MS_MAX });
    }
    Ok(std::mem::replace(&mut registry.takeover.voter_timeout_ms, timeout_ms) != timeout_ms)
}

/// Records that the vote of `from` goes to `to`. An operator's change that was committed first rejects it.
pub(crate) fn move_vote(registry: &mut Registry, from: NodeId, to: NodeId) -> Result<Effect, ProposalRejection> {
    registry.require(Feature::Spares)?;
    let name = |id: NodeId| {
        let member = registry.members.get(&id).filter(|member| member.standing == MemberStanding::Eligible);
        member.map(|member| &member.name).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Member, &id))
    };
    let subject = format!("{from} {} to {to} {}", name(from)?, name(to)?);
    registry.takeover.former_voters.insert(from);
    Ok(Effect::changed(subject, None))
}
