//! Decides which nodes this node accepts as its leader. openraft follows any node that presents a higher vote, so every
//! Raft message, and every response that carries a vote, is checked here first. Each check uses this node's current
//! state, so a node that is removed or loses its vote is rejected immediately, on open streams too. The exception is a
//! removed voter without which the others are no majority.
//!
//! A lagging follower knows less than its caller. It may know the leader only as a learner, or not at all, and can only
//! learn otherwise by following it. Such a caller presents endorsements ([`crate::Endorsed`]). They count only on
//! followers whose registry is older than the endorsement, because all others have newer information.

use crate::{
    adapt::engine::RaftStatus,
    applied::AppliedState,
    codec::form::VoteForm,
    start::{Endorsed, PeerIdentity},
    types::lock,
};
use machine::{
    Registry,
    member::{self, NodeId},
};
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, OnceLock},
    time::Duration,
};
use tokio::{sync::watch, time::Instant};
use tonic::{Request, Status};

/// Maximum accepted jump in term. Each election adds one, so a larger jump indicates corruption or an attack. Following
/// a vote with the highest possible term would leave no term for later elections, and that vote would be persisted.
const TERM_STEP_MAX: u64 = 1 << 20;

/// A learner's response may depose the leader at most once in this interval. This must be possible, because a learner
/// that was a candidate before its demotion accepts entries only from a later term. Without the limit, a learner could
/// keep the cluster leaderless.
const LEARNER_DEPOSES_EVERY: Duration = Duration::from_secs(600);

/// A calling node, authenticated by its certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AuthenticatedNode {
    pub(crate) node: NodeId,
    /// See [`Endorsed`]; 0 for none.
    endorsed_at: u64,
}

impl AuthenticatedNode {
    pub(crate) fn of<T>(request: &Request<T>) -> Result<Self, Status> {
        let extensions = request.extensions();
        let caller = extensions.get().copied();
        let caller = caller.ok_or_else(|| Status::unauthenticated("a node certificate is required"))?;
        Ok(Self::new(caller, extensions.get().copied()))
    }

    pub(crate) fn new(PeerIdentity(node): PeerIdentity, endorsed: Option<Endorsed>) -> Self {
        Self { node, endorsed_at: endorsed.map_or(0, |Endorsed(revision)| revision) }
    }

    /// Rejects a peer that claims to be another node.
    pub(crate) fn speaks_for(self, node: NodeId) -> Result<(), Status> {
        if self.node == node {
            return Ok(());
        }
        Err(Status::permission_denied(format!("node {} claims to be node {node}", self.node)))
    }
}

/// This node's knowledge of which nodes may lead.
pub(crate) struct Electorate {
    applied: watch::Receiver<Arc<AppliedState>>,
    /// Set once Raft is running.
    raft_status: OnceLock<watch::Receiver<Arc<RaftStatus>>>,
    /// When a learner's response was last allowed to depose this node.
    deposed: Mutex<Option<Instant>>,
}

impl Electorate {
    pub(crate) fn new(applied: watch::Receiver<Arc<AppliedState>>) -> Self {
        Self { applied, raft_status: OnceLock::new(), deposed: Mutex::default() }
    }

    /// Starts tracking Raft's membership and term.
    pub(crate) fn follow(&self, raft_status: watch::Receiver<Arc<RaftStatus>>) {
        // Raft is opened once for each node.
        let _: Result<_, _> = self.raft_status.set(raft_status);
    }

    /// Rejects a call that asks this node to follow or vote for a node that may not lead, or whose term is too far
    /// ahead.
    pub(crate) fn check_call(&self, caller: AuthenticatedNode, vote: VoteForm) -> Result<(), Status> {
        caller.speaks_for(vote.node)?;
        self.check_caller(caller)?;
        let term = self.term();
        if !self.applied.borrow().state.registry.is_initialized() || vote.term.saturating_sub(term) <= TERM_STEP_MAX {
            return Ok(());
        }
        tracing::error!(node = caller.node, claimed = vote.term, term, "rejected a peer's term that is too far ahead");
        Err(Status::invalid_argument(format!("term {} is too far ahead of term {term}", vote.term)))
    }

    /// Rejects a node that may not lead.
    pub(crate) fn check_caller(&self, caller: AuthenticatedNode) -> Result<(), Status> {
        let applied = self.applied.borrow();
        let raft_status = self.raft_status.get().map(|raft_status| Arc::clone(&raft_status.borrow()));
        check(&applied.state.registry, raft_status.as_ref().map_or(&[], |raft_status| &raft_status.voter_sets), caller)
    }

    /// Checks whether a peer's response with this vote may end this node's leadership or candidacy. The error says why
    /// not.
    pub(crate) fn check_answer(&self, peer: NodeId, vote: VoteForm) -> Result<(), String> {
        let Some(raft_status) = self.raft_status.get().map(|raft_status| Arc::clone(&raft_status.borrow())) else {
            return Ok(());
        };
        if vote.term.saturating_sub(raft_status.term) > TERM_STEP_MAX {
            return Err(format!("node {peer} names term {}, too far ahead of term {}", vote.term, raft_status.term));
        }
        let is_higher = raft_status
            .leader_term
            .is_some_and(|leader_term| (vote.term, vote.node) > (leader_term.term, leader_term.node));
        if !is_higher || raft_status.voters.contains(&peer) {
            return Ok(());
        }
        let mut deposed = lock(&self.deposed);
        if deposed.is_some_and(|at| at.elapsed() < LEARNER_DEPOSES_EVERY) {
            return Err(format!("node {peer} has no vote, and names the later term {}", vote.term));
        }
        *deposed = Some(Instant::now());
        Ok(())
    }

    /// The voters, as far as this node knows.
    pub(crate) fn voters(&self) -> BTreeSet<NodeId> {
        self.raft_status.get().map(|raft_status| raft_status.borrow().voters.clone()).unwrap_or_default()
    }

    fn term(&self) -> u64 {
        self.raft_status.get().map_or(0, |raft_status| raft_status.borrow().term)
    }
}

fn check(registry: &Registry, voter_sets: &[BTreeSet<NodeId>], caller: AuthenticatedNode) -> Result<(), Status> {
    use member::MemberStanding::{Eligible, Learner, Leaving};
    // Before the cluster is initialized there is no registry to check against.
    if !registry.is_initialized() {
        return Ok(());
    }
    let AuthenticatedNode { node, endorsed_at } = caller;
    let knows_less = registry.revision < endorsed_at;
    let standing = |node: &NodeId| registry.members.get(node).map(|member| member.standing);
    let needs_others = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(|voter| standing(voter) == Some(Eligible)).count() * 2 <= voters.len()
    };
    let mut own_sets = voter_sets.iter().filter(|voters| voters.contains(&node));
    let may_lead = match standing(&node) {
        Some(Eligible) => true,
        // A demoted voter hands over leadership before Raft removes its vote.
        Some(Learner) => knows_less || own_sets.next().is_some(),
        // While the eligible voters are no majority, a leaving one may have the only copy of committed entries, and it
        // cannot vote for a node that lacks them.
        Some(Leaving) => own_sets.any(needs_others),
        None if node < registry.next_member => return Err(removed(node)),
        None => knows_less,
    };
    match standing(&node) {
        _ if may_lead => Ok(()),
        Some(Leaving) => Err(removed(node)),
        _ => Err(Status::permission_denied(format!("node {node} has no vote and cannot lead"))),
    }
}

/// The `NotFound` code tells a node that it has been removed and must stop.
fn removed(node: NodeId) -> Status {
    Status::not_found(format!("node {node} has been removed"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{
        Name, Wall,
        member::{Member, MemberStanding as Wanted},
    };
    use tonic::Code;

    /// Members 1 to 3 may vote, 4 is a learner, and 5 was removed and forgotten. The next member id is 6.
    fn registry() -> Registry {
        let mut registry = Registry { revision: 50, next_member: 6, ..Registry::default() };
        for (id, standing) in
            [(1, Wanted::Eligible), (2, Wanted::Eligible), (3, Wanted::Eligible), (4, Wanted::Learner)]
        {
            let member = Member {
                id,
                name: Name::new(&format!("n{id}")).unwrap(),
                address: String::new(),
                gateway_address: String::new(),
                gateway_tls_address: String::new(),
                ops_address: String::new(),
                zone: None,
                version: String::new(),
                feature_level_max: 1,
                standing,
                public_key: Vec::new(),
                joined_at: Wall(0),
                revision: 1,
                pool: None,
            };
            registry.members.insert(id, Arc::new(member));
        }
        registry
    }

    fn set(registry: &mut Registry, id: NodeId, standing: Wanted) {
        let member = Member { standing, ..Member::clone(&registry.members[&id]) };
        registry.members.insert(id, Arc::new(member));
    }

    fn code(registry: &Registry, node: NodeId, endorsed_at: u64) -> Code {
        check(registry, &[BTreeSet::from([1, 2, 3])], AuthenticatedNode { node, endorsed_at })
            .map_or_else(|status| status.code(), |()| Code::Ok)
    }

    #[test]
    fn only_members_that_may_vote_lead() {
        let registry = registry();
        assert_eq!(code(&registry, 1, 0), Code::Ok);
        assert_eq!(code(&registry, 4, 0), Code::PermissionDenied);
        assert_eq!(code(&registry, 5, 0), Code::NotFound, "removed");
        assert_eq!(code(&registry, 6, 0), Code::PermissionDenied);
    }

    #[test]
    fn an_endorsement_counts_only_if_newer_than_the_local_registry() {
        let registry = registry();
        for node in [4, 6] {
            assert_eq!(code(&registry, node, 51), Code::Ok, "node {node} may have become a voter since");
            assert_eq!(code(&registry, node, 50), Code::PermissionDenied, "node {node} is known not to be one");
        }
        assert_eq!(code(&registry, 5, 51), Code::NotFound, "numbers are not used again");
    }

    #[test]
    fn a_removed_leader_is_followed_only_while_the_others_are_no_majority() {
        let mut registry = registry();
        set(&mut registry, 1, Wanted::Leaving);
        assert_eq!(code(&registry, 1, 99), Code::NotFound);
        set(&mut registry, 2, Wanted::Learner);
        assert_eq!(code(&registry, 1, 0), Code::Ok, "the next one has to get its log from somewhere");
        assert_eq!(code(&registry, 2, 0), Code::Ok, "demoted, but raft has not taken its vote yet");
    }

    /// Tries every combination of standings and log lengths. A voter grants its vote to a candidate that passes the check
    /// and whose log is not shorter.
    #[test]
    fn running_voters_can_always_elect_a_leader() {
        for count in 1..=4_u32 {
            let voters = [(1..=u64::from(count)).collect::<BTreeSet<NodeId>>()];
            let digit = |number: u64, base: u64, id: NodeId| number / base.pow(u32::try_from(id - 1).unwrap()) % base;
            for (standings, logs) in
                (0..3_u64.pow(count)).flat_map(|it| (0..4_u64.pow(count)).map(move |logs| (it, logs)))
            {
                let mut registry = registry();
                for id in &voters[0] {
                    let standing = usize::try_from(digit(standings, 3, *id)).unwrap();
                    set(&mut registry, *id, [Wanted::Eligible, Wanted::Learner, Wanted::Leaving][standing]);
                }
                let wins = |node: &NodeId| {
                    let is_accepted =
                        check(&registry, &voters, AuthenticatedNode { node: *node, endorsed_at: 0 }).is_ok();
                    let votes = voters[0].iter().filter(|voter| digit(logs, 4, **voter) <= digit(logs, 4, *node));
                    is_accepted && votes.count() * 2 > voters[0].len()
                };
                assert!(voters[0].iter().any(wins), "{count} voters, standings {standings}, logs {logs}");
            }
        }
    }

    #[test]
    fn in_joint_consensus_each_set_of_voters_needs_its_own_majority() {
        let mut registry = registry();
        set(&mut registry, 1, Wanted::Leaving);
        set(&mut registry, 4, Wanted::Eligible);
        let caller = AuthenticatedNode { node: 1, endorsed_at: 0 };
        assert!(check(&registry, &[BTreeSet::from([1, 2]), BTreeSet::from([2, 3, 4])], caller).is_ok());
        assert!(check(&registry, &[BTreeSet::from([1, 2, 3]), BTreeSet::from([2, 3, 4])], caller).is_err());
        assert!(check(&registry, &[BTreeSet::from([2])], caller).is_err(), "it has lost its vote");
    }
}
