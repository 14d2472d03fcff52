//! What makes one voter a better leader than another, apart from its contacts. The periodic handover and the choice of
//! an heir both compare these values, so they cannot hand leadership back and forth.

use crate::{node::Node, session::leader_state::LeaderState, timing::Delays};
use machine::member::NodeId;

/// A node whose UTC is off by more than this does not lead while another node can. Otherwise the cluster's wall clock
/// would depend entirely on the other nodes' reports.
const OFF_MS_MAX: u64 = 1_000;

/// A voter's own merits, as its leader knows them. The more important come first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, compared in this order")]
pub(crate) struct Merits {
    pub(crate) has_disk_space: bool,
    /// Whether its round trip to the leader and its sync leave room for an election and for leases.
    pub(crate) is_fast: bool,
    pub(crate) has_right_clock: bool,
    /// Whether it is in one of the leader zones. A voter that has just restarted must first show that it stays up.
    pub(crate) is_preferred: bool,
}

impl Node {
    /// The merits of a voter, which may be this leader.
    pub(crate) fn merits(&self, leader_state: &LeaderState, voter: NodeId) -> Merits {
        let said = leader_state.heard(voter).map(|heard| heard.said).unwrap_or_default();
        let (is_self, registry) = (voter == self.id, &self.view().registry);
        let zone = registry.members.get(&voter).and_then(|member| member.zone.as_ref());
        let Delays { round_trip, sync } = said.delays;
        Merits {
            has_disk_space: !(if is_self { self.disk.is_low() } else { said.disk_low }),
            is_fast: sync.is_none_or(|sync| !self.timing.is_too_slow(sync))
                && round_trip.is_none_or(|round_trip| !self.timing.is_too_far(round_trip)),
            has_right_clock: leader_state
                .off_by_ms(voter, &self.raft_status().voters)
                .is_none_or(|off_by_ms| off_by_ms.unsigned_abs() <= OFF_MS_MAX),
            is_preferred: zone.is_some_and(|zone| registry.leader_zones.contains(zone))
                && (is_self || !said.has_just_restarted),
        }
    }
}
