//! The access table of the cluster port, which the gate enforces: one row for each method of both protocols.
//! `docs/security.md` describes how far each kind of caller is trusted. A method without a row does not compile.
//! `access/teams.rs` gives each method a second row, for the operators of a team.

mod teams;

pub use teams::{TeamScope, team_scope};

use machine::operator::Role;
use proto::Method;

/// The callers that may use a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MethodAccess {
    /// Any client that reaches the port. The join token in the request, or an identity provider, authenticates it.
    Anyone,
    /// Nodes that may act as this node's leader. Raft checks each message against this node's current state.
    Leader,
    /// Members, including leaving ones until Raft has removed them. Also checked on each message.
    Session,
    /// Members that are not leaving.
    Member,
    /// Members that may vote. They hold the key of the cluster's CA.
    Voter,
    /// Operators with at least this role.
    Read(Role),
    /// Like `Read`, but only on a node that may vote. A learner proposes nothing, and returns the voters' addresses
    /// instead.
    Write(Role),
}

/// The callers that may use this method.
#[must_use]
pub const fn access(method: Method) -> MethodAccess {
    use Role::{Admin, Operator, Security, Viewer};
    match method {
        Method::EnrolJoin => MethodAccess::Anyone,
        // An identity provider authenticates the caller.
        Method::LoginsBegin | Method::LoginsFinish => MethodAccess::Anyone,

        Method::RaftAppend
        | Method::RaftVote
        | Method::RaftTransferLeader
        | Method::RaftSnapshot
        | Method::ContactReach => MethodAccess::Leader,
        // A departing node may retry when it is already marked as leaving.
        Method::LeaderSession | Method::LeaderDepart => MethodAccess::Session,
        // A majority may need the vote of a leaving node that has moved.
        Method::ContactGreet => MethodAccess::Session,
        // Learners too: a demoted voter deletes its copy of the CA key once it has confirmed that others hold it.
        Method::LeaderReadIndex
        | Method::LeaderObserve
        | Method::EnrolRenew
        | Method::EnrolHoldAuthority
        | Method::EnrolSealingKey
        | Method::IssuersRefreshKeys
        | Method::StoredAnswersOutdate
        | Method::KeyUsesReport
        | Method::NodeHealthReport
        | Method::NodeHealthRouteUse
        | Method::NodeHealthEndHarm
        | Method::NodesTargets
        | Method::NodesSplits
        | Method::NodesFirewall
        | Method::NodesListeners
        | Method::NodesCalls
        | Method::NodesMetrics
        | Method::NodesCanary
        | Method::NodesFailures
        | Method::NodesTraffic => MethodAccess::Member,
        // Raft checks the command: a learner may only report what it has served without the cluster.
        Method::LeaderPropose => MethodAccess::Member,
        Method::LeaderTransferTo
        | Method::LeaderConfirmDate
        | Method::EnrolAuthorityKey
        | Method::EnrolHoldSealingKey
        | Method::EnrolEndorse
        | Method::EnrolVouch
        | Method::EnrolSignOperator
        | Method::EnrolPrepareAuthority => MethodAccess::Voter,

        Method::ClusterStatus
        | Method::ClusterHealth
        | Method::ClusterClock
        | Method::ClusterWhatIf
        | Method::ClusterListJoinTokens
        | Method::ClusterGetSettings
        | Method::MembersList
        | Method::DatesGetDate
        | Method::OperatorsList
        | Method::OperatorsLeftovers
        | Method::CaStatus
        | Method::ConsumersGet
        | Method::ConsumersList
        | Method::KeysList
        | Method::KeysShow
        | Method::KeysUses
        | Method::ResourcesValidate
        | Method::ResourcesExport
        | Method::ResourcesList
        | Method::ResourcesGet
        | Method::ResourcesExplain
        | Method::ResourcesTestPolicies
        | Method::ResourcesLimitUsage
        | Method::ResourcesWatch
        | Method::HistoryList
        | Method::HistoryGet
        | Method::HistoryExport
        | Method::SecretsList
        | Method::LimitsReport
        | Method::UsageRecords
        | Method::LimitsRunningOut
        | Method::LimitsOfConsumer
        | Method::ListsResources
        | Method::ListsKeys
        | Method::SuspensionsList
        | Method::AuditRead
        | Method::AuditPolicy
        | Method::AuditWhoCould
        | Method::TrafficCount
        | Method::RequestsShow
        | Method::RequestsList
        | Method::FirewallRules
        | Method::ListenersStatus
        | Method::UpstreamsHealth
        | Method::ClusterWriteProgress
        // The browser gets no more rights than the requesting operator.
        | Method::ConsoleSignIn => MethodAccess::Read(Viewer),
        // A snapshot holds the hashes of secrets.
        Method::SnapshotsSave | Method::KeysExport => MethodAccess::Read(Admin),

        // `quoratectl` only trusts voters, so a learner redirects to them.
        Method::ClusterProveMembership => MethodAccess::Write(Viewer),
        // An operator can only renew its own certificate.
        Method::OperatorsRenew => MethodAccess::Write(Viewer),
        // A viewer may preview a change. The method requires the role `Operator` for anything but a dry run.
        Method::ResourcesApply => MethodAccess::Write(Viewer),
        Method::ConsumersCreate
        | Method::ConsumersUpdate
        | Method::ConsumersDelete
        | Method::KeysCreate
        | Method::KeysRotate
        | Method::KeysFinishRotation
        | Method::KeysRevoke
        | Method::KeysPause
        | Method::KeysResume
        | Method::KeysUpdate
        | Method::KeysImport
        | Method::RevocationsRevokeTokens
        | Method::RevocationsAcceptUndatedTokens
        | Method::RevocationsRevokeCertificate
        | Method::SecretsSet
        | Method::SecretsDelete
        | Method::CachePurge
        | Method::AddressesReport
        | Method::LimitsOverride
        | Method::LimitsGrant
        | Method::LimitsTakeBack
        | Method::UsageCorrect
        | Method::SuspensionsAdd
        | Method::SuspensionsLift
        | Method::ConsumersErase
        | Method::ConsumersRelease
        | Method::ResourcesResetLimit
        | Method::HistoryRollback
        | Method::ClusterAcceptRejections
        | Method::ResourcesDelete
        | Method::ResourcesSetConsumerEnabled => MethodAccess::Write(Operator),
        Method::ClusterTransferLeader
        | Method::ClusterCreateJoinToken
        | Method::ClusterRevokeJoinToken
        | Method::ClusterPutSettings
        | Method::ClusterFinalizeUpgrade
        | Method::DatesAcceptDate
        | Method::MembersPromote
        | Method::MembersDemote
        | Method::MembersRemove
        | Method::OperatorsUpdate
        | Method::OperatorsReissue
        | Method::OperatorsRelease
        | Method::OperatorsCreate => MethodAccess::Write(Admin),
        Method::OperatorsRevoke | Method::CaRotate | Method::SecretsReseal | Method::CaFinish => {
            MethodAccess::Write(Security)
        }
    }
}

/// Whether a method works while the cluster is below the feature levels at which this release serves. No other write is
/// proposed there, because it would be applied by the rules of an old level.
#[must_use]
pub const fn works_in_migration(method: Method) -> bool {
    match access(method) {
        MethodAccess::Leader
        | MethodAccess::Session
        | MethodAccess::Member
        | MethodAccess::Voter
        | MethodAccess::Read(_) => true,
        MethodAccess::Anyone => false,
        MethodAccess::Write(_) => matches!(
            method,
            Method::ClusterProveMembership
                | Method::DatesAcceptDate
                | Method::MembersRemove
                | Method::ClusterFinalizeUpgrade
        ),
    }
}

/// Whether a provisioner may call this method too. Its role ranks below all others, so it is denied every other method.
///
/// INVARIANT: each service method listed here confines a provisioner to the consumers of `api`, with a check from
/// `node/admin/src/provisioners.rs`. Watched by `a_provisioner_manages_only_the_consumers_of_the_api` and
/// `no_method_tells_a_provisioner_about_other_owners`.
#[must_use]
pub const fn admits_provisioners(method: Method) -> bool {
    matches!(
        method,
        Method::ConsumersCreate
            | Method::ConsumersUpdate
            | Method::ConsumersGet
            | Method::ConsumersList
            | Method::ConsumersDelete
            | Method::KeysCreate
            | Method::KeysList
            | Method::KeysShow
            | Method::KeysRotate
            | Method::KeysFinishRotation
            | Method::KeysRevoke
            | Method::KeysPause
            | Method::KeysResume
            | Method::KeysUpdate
            | Method::KeysUses
            | Method::LimitsOverride
            | Method::LimitsGrant
            | Method::LimitsTakeBack
            | Method::ResourcesList
            | Method::ResourcesGet
            | Method::ResourcesDelete
            | Method::ResourcesSetConsumerEnabled
            | Method::ResourcesLimitUsage
            | Method::ResourcesResetLimit
            // `quoratectl` calls these three for itself.
            | Method::ClusterProveMembership
            | Method::ClusterWriteProgress
            | Method::OperatorsRenew
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safe_methods_are_read_only() {
        let methods = proto::describe::SERVICES.iter().flat_map(|service| service.methods);
        for method in methods.filter(|method| method.is_safe) {
            assert!(matches!(access(method.method), MethodAccess::Read(_)), "{:?}", method.method);
        }
    }

    #[test]
    fn teams_are_admitted_only_to_methods_of_their_roles() {
        let methods = proto::describe::SERVICES.iter().flat_map(|service| service.methods).map(|method| method.method);
        for method in methods.filter(|method| team_scope(*method) != TeamScope::Denied) {
            let fits =
                matches!(access(method), MethodAccess::Read(role) | MethodAccess::Write(role) if role.fits_team());
            assert!(fits, "{method:?}");
        }
    }
}
