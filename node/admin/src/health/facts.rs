//! The plain data that `rules` judges, and how it is read from the registry and the leader's observation. Nothing here
//! decides whether a fact is a problem.

use super::SettledObservation;
use crate::{admins_end, cluster::now};
use machine::{
    Registry, View, Wall,
    authority::Phase,
    member::{Member, MemberStanding, NodeId},
    operator::Role,
    resource::Kind,
    spare::VOTER_TIMEOUT_MS_MIN,
};
use pki::{
    certificate::{Validity, validity},
    enrol::Registrar,
    trust::authorities_from_pem,
};
use proto::peer::NodeHealthReport;
use std::collections::BTreeMap;

/// Everything that the verdict depends on. Times are the cluster's, in milliseconds since 1970.
#[derive(Clone, Debug, Default)]
pub(super) struct HealthFacts {
    pub now_ms: u64,
    /// The name of the node that was asked.
    pub here: String,
    /// The members, and leaving ones that still vote.
    pub nodes: Vec<NodeFacts>,
    pub has_leader: bool,
    /// The cluster's feature level, if this release does not serve at it.
    pub old_level: Option<u32>,
    /// The timing of the node that was asked.
    pub timing: raft::Timing,
    pub voters_wanted: usize,
    /// The number of members that may vote.
    pub eligible: usize,
    /// Whether a node has joined the first one.
    pub has_grown: bool,
    /// Why the leader holds a membership change back; empty if it does not.
    pub membership_held: String,
    pub is_changing_voters: bool,
    pub authority: AuthorityFacts,
    /// When the last admin certificate expires; `None` if an admin uses single sign-on.
    pub admins_end_ms: Option<u64>,
    /// The operators with a certificate that is valid now, and the time from their creation, or the end of their
    /// previous certificate, to its expiry.
    pub operators: Vec<(String, Validity)>,
    /// The name of a stored certificate, if there is one and no node has an HTTPS listener.
    pub certificate_without_listener: Option<String>,
    /// The certificates whose last order failed, with the error.
    pub failed_orders: Vec<(String, String)>,
    /// When the oldest undelivered notice of a quota or a suspension was queued.
    pub oldest_notice_ms: Option<u64>,
    /// The suspension rules that have reached their `suspended_max`, each with that number.
    pub capped_rules: Vec<(String, u32)>,
    /// The routes whose split was rolled back, each with the revision of its last change.
    pub rolled_back_splits: Vec<(String, u64)>,
    /// The stored protections that do not apply as they are written, each with its field.
    pub unprotected: Vec<String>,
    /// The size of a forward step of the date that the cluster has not accepted yet.
    pub date_step_ms: Option<u64>,
    /// Whether that step waits for an admin.
    pub date_needs_admin: bool,
    /// A maximum that the usage records are near.
    pub record_crowding: Option<machine::usage_ledger::RecordCrowding>,
    /// The names of the members whose vote has moved to a spare, and which are still down.
    pub former_voters: Vec<String>,
}

/// One member.
#[derive(Clone, Debug, Default)]
pub(super) struct NodeFacts {
    pub name: String,
    pub role: NodeRole,
    pub is_leaving: bool,
    pub joined_ms: u64,
    /// The version that it last reported, and the highest feature level of that version.
    pub release: (String, u32),
    /// Whether it reports to the leader or, if there is none, responds to this node.
    pub is_reachable: bool,
    /// The address that it advertises, if it runs and cannot be dialed there.
    pub unreachable_address: Option<String>,
    /// The log entries that it did not enforce in time.
    pub entries_behind: u64,
    pub clock_offset_ms: Option<i64>,
    pub delays: raft::Delays,
    /// When its certificate for the cluster port expires.
    pub certificate_end_ms: Option<u64>,
    /// Whether that certificate is not known to be from the active CA.
    pub has_other_authority: bool,
    /// `None` if it was not asked, or did not respond.
    pub report: Option<NodeHealthReport>,
}

/// A member's part in elections. Each role includes the rights of those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeRole {
    #[default]
    Learner,
    /// It may vote, and does not now.
    Eligible,
    Voter,
    Leader,
}

/// The cluster's CAs.
#[derive(Clone, Debug, Default)]
pub(super) struct AuthorityFacts {
    pub is_external: bool,
    pub active: Option<Validity>,
    /// When a CA was added that does not sign yet.
    pub incoming_since_ms: Option<u64>,
    /// When the active CA was added, if its predecessor is still trusted.
    pub retiring_since_ms: Option<u64>,
}

impl HealthFacts {
    pub(super) fn gather(
        registrar: &Registrar,
        view: &View,
        settled: Option<&SettledObservation>,
        silent: &[NodeId],
        mut reports: BTreeMap<NodeId, NodeHealthReport>,
    ) -> Self {
        let (raft, registry) = (registrar.raft(), &view.registry);
        let (now, voters) = (now(view, raft), raft.voters());
        let unreachable_address = |id: NodeId| match settled {
            Some(settled) => settled
                .observation
                .members
                .iter()
                .find(|one| one.node == id)
                .map(|one| one.unreachable_address.clone())
                .filter(|address| !address.is_empty()),
            None => raft.unreachable_address(id),
        };
        let nodes = registry.members.values().map(|member| NodeFacts {
            is_reachable: !silent.contains(&member.id),
            report: reports.remove(&member.id),
            unreachable_address: unreachable_address(member.id),
            ..NodeFacts::of(registry, member, voters.contains(&member.id), settled)
        });
        let operators = || registry.operators.values().filter(|operator| operator.revoked_at.is_none());
        let has_sign_on = operators().any(|operator| operator.logs_in && operator.role == Role::Admin);
        let with_certificate = operators().filter(|operator| !operator.logs_in && operator.is_in_force(now));
        let has_listener = registry.members.values().any(|member| !member.gateway_tls_address.is_empty());
        let certificate = registry.documents_of(Kind::Certificate).take_while(|_| !has_listener).find(|(name, it)| {
            crate::certificates::read(name, it).is_none_or(|certificate| certificate.listeners().is_default())
        });
        // A former voter that has been repaired may restart like any node.
        let timeout_ms = Some(registry.takeover.voter_timeout_ms).filter(|ms| *ms > 0).unwrap_or(VOTER_TIMEOUT_MS_MIN);
        let is_gone = |id: &NodeId| {
            let observed = settled.and_then(|it| it.observation.members.iter().find(|one| one.node == *id));
            silent.contains(id) && observed.is_some_and(|one| one.silent_ms.is_none_or(|ms| ms >= timeout_ms))
        };
        let former_voters = registry.takeover.former_voters.iter().filter(|id| is_gone(id) && !voters.contains(id));
        let former_voters =
            former_voters.filter_map(|id| registry.members.get(id)).filter(|member| !member.is_leaving());
        let failed_orders = resources::acme::failed_orders(registry);
        Self {
            now_ms: now.0,
            here: registry
                .members
                .get(&registrar.node)
                .map_or_else(|| "this node".to_owned(), |it| it.name.to_string()),
            nodes: nodes.filter(|node| !node.is_leaving || node.role >= NodeRole::Voter).collect(),
            has_leader: settled.is_some(),
            // A node without a lease may only lag behind the raise.
            old_level: (raft.local().authority_ms > 0)
                .then(|| raft.view())
                .filter(|current| !current.registry.is_servable())
                .map(|current| current.registry.feature_level),
            timing: raft.timing().clone(),
            voters_wanted: usize::from(registry.settings.voters),
            eligible: registry.members.values().filter(|member| member.standing == MemberStanding::Eligible).count(),
            has_grown: registry.next_member > 2,
            membership_held: settled.map(|settled| settled.observation.held.clone()).unwrap_or_default(),
            is_changing_voters: settled.is_some_and(|settled| !settled.observation.settled),
            authority: AuthorityFacts::of(registry, registrar.signed_outside),
            admins_end_ms: (!has_sign_on).then(|| admins_end(registry).map_or(0, |end| end.0)),
            operators: with_certificate
                .map(|it| {
                    // A renewal outlasts its predecessor by most of a lifetime. An early reissue says nothing about it.
                    let is_renewed = |end: &Wall| it.not_after.0.saturating_sub(end.0) >= end.0.saturating_sub(now.0);
                    let ends = it.replaced.iter().map(|earlier| earlier.not_after);
                    let began = ends.filter(is_renewed).fold(it.created_at, Ord::max);
                    (it.name.to_string(), Validity { not_before_ms: began.0, not_after_ms: it.not_after.0 })
                })
                .collect(),
            certificate_without_listener: certificate.map(|(name, _)| name.to_string()),
            failed_orders: failed_orders.into_iter().map(|(name, order)| (name.to_string(), order.error)).collect(),
            oldest_notice_ms: raft.state().oldest_notice().map(|at| at.0),
            capped_rules: registry
                .capped_suspension_rules(now)
                .iter()
                .map(|(name, most)| (name.to_string(), *most))
                .collect(),
            rolled_back_splits: registry.split_returns.iter().map(|(route, at)| (route.to_string(), *at)).collect(),
            unprotected: Vec::new(),
            date_step_ms: raft.pending_date().map(|step| step.ahead_ms),
            date_needs_admin: raft.pending_date().is_some_and(|step| step.accepted_at().is_none()),
            record_crowding: raft.state().buckets.ledger.crowding(registry),
            former_voters: former_voters.map(|member| member.name.to_string()).collect(),
        }
    }
}

impl NodeFacts {
    /// `is_voter` is according to this node's log, and counts only without a leader.
    fn of(registry: &Registry, member: &Member, is_voter: bool, settled: Option<&SettledObservation>) -> Self {
        let observed = settled.and_then(|settled| settled.observation.members.iter().find(|one| one.node == member.id));
        let role = if settled.is_some_and(|settled| settled.observation.leader == member.id) {
            NodeRole::Leader
        } else if observed.map_or(is_voter, |observed| observed.voter) {
            NodeRole::Voter
        } else if member.standing == MemberStanding::Eligible {
            NodeRole::Eligible
        } else {
            NodeRole::Learner
        };
        let both = settled.zip(observed);
        let authority = observed.zip(registry.active_authority());
        Self {
            name: member.name.to_string(),
            role,
            is_leaving: member.is_leaving(),
            joined_ms: member.joined_at.0,
            release: (member.version.clone(), member.feature_level_max),
            entries_behind: both.map_or(0, |(settled, one)| settled.expected_index.saturating_sub(one.enforced)),
            clock_offset_ms: observed.and_then(|observed| observed.clock_offset_ms),
            delays: observed.map(|observed| observed.delays).unwrap_or_default(),
            certificate_end_ms: observed.map(|observed| observed.certificate_not_after_ms).filter(|end| *end > 0),
            has_other_authority: authority
                .is_some_and(|(one, active)| one.certificate_authority_sha256 != active.sha256),
            ..Self::default()
        }
    }
}

impl AuthorityFacts {
    fn of(registry: &Registry, is_external: bool) -> Self {
        let in_phase = |phase: Phase| registry.authorities.values().find(|authority| authority.phase == phase);
        let active = in_phase(Phase::Active);
        Self {
            is_external,
            active: active.and_then(|active| {
                validity(&authorities_from_pem(&active.certificate_pem).ok()?.first()?.certificate).ok()
            }),
            incoming_since_ms: in_phase(Phase::Incoming).map(|incoming| incoming.added_at.0),
            retiring_since_ms: in_phase(Phase::Retiring).and(active).map(|active| active.added_at.0),
        }
    }
}
