//! Which nodes this node accepts as its leader. openraft follows any node that shows the higher vote, so every message
//! of raft, and every answer that names a vote, is checked here first. What counts is what this node knows at that
//! moment: a node that is removed or loses its vote is refused at once, on open streams too.
//!
//! A follower that lags knows less than the node that calls it: it may know the leader as a learner, or not at all, and has to follow
//! it to learn better. Such a caller shows endorsements ([`crate::Endorsed`]). They count only for followers whose registry is older
//! than the endorsement: all others know better themselves.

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

/// Each election adds one to the term. A vote that is further ahead than this comes from damage or an attack: once followed, a vote of
/// the last term there is would leave no term for a later election, on disk too.
const TERM_STEP_MAX: u64 = 1 << 20;

/// A learner can end a leadership by its answers at most this often. It must be able to: one that was a candidate before it was demoted
/// takes entries only of a later term than that. More often, it could keep the cluster from having a leader.
const LEARNER_DEPOSES_EVERY: Duration = Duration::from_secs(600);

/// A node that calls, as its certificate proves it.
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
        let caller = caller.ok_or_else(|| Status::unauthenticated("a node certificate is needed here"))?;
        Ok(Self::new(caller, extensions.get().copied()))
    }

    pub(crate) fn new(PeerIdentity(node): PeerIdentity, endorsed: Option<Endorsed>) -> Self {
        Self { node, endorsed_at: endorsed.map_or(0, |Endorsed(revision)| revision) }
    }

    /// Refuses a peer that speaks in another's name.
    pub(crate) fn speaks_for(self, node: NodeId) -> Result<(), Status> {
        if self.node == node {
            return Ok(());
        }
        Err(Status::permission_denied(format!("node {} speaks in the name of node {node}", self.node)))
    }
}

/// What this node knows of who may lead.
pub(crate) struct Electorate {
    applied: watch::Receiver<Arc<AppliedState>>,
    /// Set once raft runs.
    raft_status: OnceLock<watch::Receiver<Arc<RaftStatus>>>,
    /// When a learner's answer was last believed against this node's own lead.
    deposed: Mutex<Option<Instant>>,
}

impl Electorate {
    pub(crate) fn new(applied: watch::Receiver<Arc<AppliedState>>) -> Self {
        Self { applied, raft_status: OnceLock::new(), deposed: Mutex::default() }
    }

    /// Follows raft's own membership and term from now on.
    pub(crate) fn follow(&self, raft_status: watch::Receiver<Arc<RaftStatus>>) {
        // Raft is opened once for each node.
        let _: Result<_, _> = self.raft_status.set(raft_status);
    }

    /// Refuses a call that asks this node to follow or vote for a node that may not lead.
    pub(crate) fn check_call(&self, caller: AuthenticatedNode, vote: VoteForm) -> Result<(), Status> {
        caller.speaks_for(vote.node)?;
        self.check_caller(caller)?;
        let term = self.term();
        if !self.applied.borrow().state.registry.is_initialized() || vote.term.saturating_sub(term) <= TERM_STEP_MAX {
            return Ok(());
        }
        tracing::error!(
            node = caller.node,
            claimed = vote.term,
            term,
            "refused to follow a node into a term that far ahead"
        );
        Err(Status::invalid_argument(format!("term {} is too far ahead of term {term}", vote.term)))
    }

    /// Refuses a node that may not lead.
    pub(crate) fn check_caller(&self, caller: AuthenticatedNode) -> Result<(), Status> {
        let applied = self.applied.borrow();
        let raft_status = self.raft_status.get().map(|raft_status| Arc::clone(&raft_status.borrow()));
        let none = BTreeSet::new();
        check(&applied.state.registry, raft_status.as_ref().map_or(&none, |raft_status| &raft_status.voters), caller)
    }

    /// Whether a peer's answer may end this node's lead or candidacy by naming this vote; otherwise why not.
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

    fn term(&self) -> u64 {
        self.raft_status.get().map_or(0, |raft_status| raft_status.borrow().term)
    }
}

fn check(registry: &Registry, voters: &BTreeSet<NodeId>, caller: AuthenticatedNode) -> Result<(), Status> {
    use member::MemberStanding::{Eligible, Learner, Leaving};
    // Before the first entry there is nothing to go by.
    if !registry.is_initialized() {
        return Ok(());
    }
    let AuthenticatedNode { node, endorsed_at } = caller;
    let knows_less = registry.revision < endorsed_at;
    let standing = |node: &NodeId| registry.members.get(node).map(|member| member.standing);
    let may_lead = match standing(&node) {
        Some(Eligible) => true,
        // A voter that was demoted hands over before raft takes its vote.
        Some(Learner) => knows_less || voters.contains(&node),
        // The only voter stays until another one can take over.
        Some(Leaving) => voters.contains(&node) && !voters.iter().any(|voter| standing(voter) == Some(Eligible)),
        None if node < registry.next_member => return Err(removed(node)),
        None => knows_less,
    };
    match standing(&node) {
        _ if may_lead => Ok(()),
        Some(Leaving) => Err(removed(node)),
        _ => Err(Status::permission_denied(format!("node {node} has no vote and cannot lead"))),
    }
}

/// By this code a node learns that it is to stop.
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

    /// Members 1 to 3 may vote, 4 is a learner, 5 was removed and forgotten; the next one is 6.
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
        let voters = BTreeSet::from([1, 2, 3]);
        check(registry, &voters, AuthenticatedNode { node, endorsed_at })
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
    fn an_endorsement_counts_only_for_those_who_know_less() {
        let registry = registry();
        for node in [4, 6] {
            assert_eq!(code(&registry, node, 51), Code::Ok, "node {node} may have become a voter since");
            assert_eq!(code(&registry, node, 50), Code::PermissionDenied, "node {node} is known not to be one");
        }
        assert_eq!(code(&registry, 5, 51), Code::NotFound, "numbers are not used again");
    }

    #[test]
    fn a_removed_leader_is_not_followed_unless_it_is_the_only_voter() {
        let mut registry = registry();
        set(&mut registry, 1, Wanted::Leaving);
        assert_eq!(code(&registry, 1, 99), Code::NotFound);
        set(&mut registry, 2, Wanted::Learner);
        set(&mut registry, 3, Wanted::Learner);
        assert_eq!(code(&registry, 1, 0), Code::Ok, "the next one has to get its log from somewhere");
        assert_eq!(code(&registry, 2, 0), Code::Ok, "demoted, but raft has not taken its vote yet");
    }
}
