//! What the operators of a team may call, besides what their role allows. A method without a row does not compile.
//!
//! INVARIANT: a method is `Denied` until it confines its caller. Watched by `every_method_is_denied_to_a_team_or_confined`.

use proto::Method;

/// How a method treats an operator of a team.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TeamScope {
    /// The gate rejects the call.
    Denied,
    /// The method reads and changes only what the caller's team has.
    Confined,
    /// The method concerns only the nodes or the caller itself.
    Neutral,
}

/// How this method treats an operator of a team.
#[must_use]
pub const fn team_scope(method: Method) -> TeamScope {
    match method {
        Method::ResourcesApply
        | Method::ResourcesValidate
        | Method::ResourcesWatch
        | Method::ResourcesExport
        | Method::ResourcesList
        | Method::ResourcesGet
        | Method::ResourcesDelete
        | Method::ResourcesExplain
        | Method::ResourcesTestPolicies
        | Method::ResourcesSetConsumerEnabled
        | Method::ResourcesLimitUsage
        | Method::ResourcesResetLimit
        | Method::HistoryList
        | Method::HistoryGet
        | Method::HistoryExport
        | Method::HistoryRollback
        | Method::ConsumersCreate
        | Method::ConsumersUpdate
        | Method::ConsumersGet
        | Method::ConsumersList
        | Method::ConsumersDelete
        | Method::ConsumersErase
        | Method::KeysCreate
        | Method::KeysList
        | Method::KeysShow
        | Method::KeysUses
        | Method::KeysRotate
        | Method::KeysPause
        | Method::KeysResume
        | Method::KeysUpdate
        | Method::KeysFinishRotation
        | Method::KeysRevoke
        | Method::KeysImport
        | Method::ListsResources
        | Method::ListsKeys
        | Method::LimitsOverride
        | Method::LimitsGrant
        | Method::LimitsTakeBack
        | Method::LimitsReport
        | Method::LimitsRunningOut
        | Method::LimitsOfConsumer
        | Method::UsageRecords
        | Method::UsageCorrect
        | Method::SecretsSet
        | Method::SecretsList
        | Method::SecretsDelete
        | Method::RevocationsRevokeTokens
        | Method::CachePurge
        | Method::SuspensionsList
        | Method::SuspensionsAdd
        | Method::SuspensionsLift
        | Method::RequestsShow
        | Method::RequestsList
        | Method::AuditRead
        | Method::AuditPolicy
        | Method::TrafficCount
        | Method::UpstreamsHealth
        | Method::OperatorsList
        | Method::ConsoleSignIn => TeamScope::Confined,

        // `quoratectl` needs the first four for itself.
        Method::ClusterStatus
        | Method::ClusterProveMembership
        | Method::ClusterWriteProgress
        | Method::OperatorsRenew
        | Method::FirewallRules => TeamScope::Neutral,

        // These name the resources, consumers or operators of all teams.
        Method::AuditWhoCould
        | Method::ClusterHealth
        | Method::ClusterWhatIf
        | Method::KeysExport
        | Method::ListenersStatus
        | Method::OperatorsLeftovers
        | Method::SnapshotsSave => TeamScope::Denied,
        // A certificate's hash does not say whose it is.
        Method::RevocationsRevokeCertificate => TeamScope::Denied,
        // A revocation does not say whose it is, so a team could lift an admin's.
        Method::RevocationsAcceptUndatedTokens => TeamScope::Denied,
        // A revision can affect the routes of several teams.
        Method::ClusterAcceptRejections => TeamScope::Denied,
        // A name can have the marks of several teams.
        Method::ConsumersRelease => TeamScope::Denied,
        // A team's upstream cannot have `addresses`.
        Method::AddressesReport => TeamScope::Denied,
        // These administer the whole cluster.
        Method::ClusterClock
        | Method::ClusterGetSettings
        | Method::ClusterPutSettings
        | Method::ClusterTransferLeader
        | Method::ClusterFinalizeUpgrade
        | Method::ClusterCreateJoinToken
        | Method::ClusterListJoinTokens
        | Method::ClusterRevokeJoinToken
        | Method::DatesGetDate
        | Method::DatesAcceptDate
        | Method::MembersList
        | Method::MembersPromote
        | Method::MembersDemote
        | Method::MembersRemove
        | Method::OperatorsCreate
        | Method::OperatorsUpdate
        | Method::OperatorsReissue
        | Method::OperatorsRelease
        | Method::OperatorsRevoke
        | Method::CaStatus
        | Method::CaRotate
        | Method::CaFinish
        | Method::SecretsReseal => TeamScope::Denied,
        // No operator calls these with its certificate.
        Method::LoginsBegin
        | Method::LoginsFinish
        | Method::EnrolJoin
        | Method::EnrolRenew
        | Method::EnrolHoldAuthority
        | Method::EnrolSealingKey
        | Method::EnrolAuthorityKey
        | Method::EnrolHoldSealingKey
        | Method::EnrolEndorse
        | Method::EnrolVouch
        | Method::EnrolSignOperator
        | Method::EnrolPrepareAuthority
        | Method::RaftAppend
        | Method::RaftVote
        | Method::RaftTransferLeader
        | Method::RaftSnapshot
        | Method::LeaderSession
        | Method::LeaderDepart
        | Method::ContactGreet
        | Method::ContactReach
        | Method::LeaderReadIndex
        | Method::LeaderObserve
        | Method::LeaderPropose
        | Method::LeaderTransferTo
        | Method::LeaderConfirmDate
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
        | Method::NodesTraffic => TeamScope::Denied,
    }
}
