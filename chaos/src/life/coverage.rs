//! Which step uses each admin write, each command of `quorate` and each node setting, or why none does. A method
//! without a row does not compile. For commands and settings, a test compares the tables with `--help`.

use proto::Method;

/// How the life test covers something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Row {
    /// The step of this name uses it.
    Step(&'static str),
    /// Every run uses it, in the way that the text says.
    Always(&'static str),
    /// No step uses it, for this reason.
    Omitted(&'static str),
}

/// The row of a method; `None` if it is no admin write.
#[must_use]
pub const fn method(method: Method) -> Option<Row> {
    Some(match method {
        Method::ConsumersCreate => Row::Step("sign-up"),
        Method::ConsumersUpdate => Row::Step("change-plan"),
        Method::ConsumersDelete => Row::Step("delete-customer"),
        Method::ConsumersErase => Row::Step("erase-customer"),
        Method::ResourcesSetConsumerEnabled => Row::Step("disable-customer"),
        Method::KeysCreate => Row::Step("create-key"),
        Method::KeysImport => Row::Step("import-key"),
        Method::KeysRotate | Method::KeysFinishRotation => Row::Step("rotate-key"),
        Method::KeysRevoke => Row::Step("revoke-key"),
        Method::KeysPause | Method::KeysResume | Method::KeysUpdate => {
            Row::Omitted("they take the path of a revocation, and `tests/admin/key_edits.rs` has their cases")
        }
        Method::RevocationsRevokeTokens => Row::Step("revoke-token"),
        Method::RevocationsAcceptUndatedTokens => Row::Omitted("every token of the run has an iat"),
        Method::RevocationsRevokeCertificate => Row::Step("revoke-certificate"),
        Method::ResourcesApply => Row::Step("apply"),
        Method::HistoryRollback => Row::Step("rollback"),
        Method::ResourcesDelete => Row::Step("delete-route"),
        Method::CachePurge => Row::Step("purge-cache"),
        Method::LimitsOverride | Method::ResourcesResetLimit => Row::Step("adjust-quota"),
        Method::LimitsGrant => Row::Step("sell-credit"),
        Method::LimitsTakeBack => Row::Step("take-back"),
        Method::UsageCorrect => Row::Step("correct-usage"),
        Method::SuspensionsAdd => Row::Step("suspend-customer"),
        Method::SuspensionsLift => Row::Step("lift-suspension"),
        Method::SecretsSet | Method::SecretsDelete => Row::Step("renew-https"),
        Method::SecretsReseal => Row::Step("reseal"),
        Method::OperatorsCreate => Row::Step("create-operator"),
        Method::OperatorsRevoke => Row::Step("revoke-operator"),
        Method::OperatorsReissue => Row::Step("reissue-operator"),
        Method::OperatorsUpdate => Row::Step("allow-roles"),
        Method::CaRotate | Method::CaFinish => Row::Step("rotate-ca"),
        Method::ClusterCreateJoinToken | Method::EnrolJoin => Row::Step("join"),
        Method::ClusterRevokeJoinToken => Row::Step("pool"),
        Method::MembersRemove => Row::Step("remove"),
        Method::MembersDemote => Row::Step("demote"),
        Method::MembersPromote => Row::Step("promote"),
        Method::ClusterTransferLeader => Row::Step("transfer-leader"),
        Method::ClusterPutSettings => Row::Step("cluster-settings"),
        Method::ClusterFinalizeUpgrade => Row::Step("finalize"),
        Method::SnapshotsSave => Row::Step("restore"),
        Method::DatesAcceptDate => Row::Always("the calendar confirms each move"),
        Method::OperatorsRenew => Row::Always("the operator's certificate renews as the calendar moves"),
        Method::ClusterProveMembership => Row::Always("quoratectl calls it before a command"),
        Method::LoginsBegin | Method::LoginsFinish | Method::OperatorsRelease => Row::Omitted(NO_PROVIDER),
        Method::AddressesReport => Row::Omitted("only the Gateway API controller calls it"),
        Method::ClusterAcceptRejections => {
            Row::Omitted("only a remedy calls it, and `tests/cluster/remedies` has its case")
        }
        Method::ConsumersRelease => Row::Omitted("no token of the run names a deleted customer"),

        // Reads, and the protocol between nodes.
        Method::ClusterStatus
        | Method::ClusterWriteProgress
        | Method::ClusterHealth
        | Method::DatesGetDate
        | Method::LeaderConfirmDate
        | Method::NodeHealthReport
        | Method::NodeHealthRouteUse
        | Method::NodeHealthEndHarm
        | Method::ClusterClock
        | Method::ClusterWhatIf
        | Method::ClusterListJoinTokens
        | Method::ClusterGetSettings
        | Method::MembersList
        | Method::OperatorsList
        | Method::OperatorsLeftovers
        | Method::CaStatus
        | Method::ConsumersGet
        | Method::ConsumersList
        | Method::KeysList
        | Method::KeysShow
        | Method::KeysUses
        | Method::KeysExport
        | Method::ResourcesValidate
        | Method::ResourcesWatch
        | Method::ResourcesExport
        | Method::ResourcesList
        | Method::ResourcesGet
        | Method::ResourcesExplain
        | Method::ResourcesTestPolicies
        | Method::ResourcesLimitUsage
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
        | Method::ConsoleSignIn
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
        | Method::EnrolRenew
        | Method::EnrolHoldAuthority
        | Method::EnrolSealingKey
        | Method::IssuersRefreshKeys
        | Method::StoredAnswersOutdate
        | Method::KeyUsesReport
        | Method::NodesTargets
        | Method::NodesSplits
        | Method::NodesFirewall
        | Method::NodesListeners
        | Method::NodesCalls
        | Method::NodesMetrics
        | Method::NodesCanary
        | Method::NodesFailures
        | Method::NodesTraffic
        | Method::LeaderPropose
        | Method::LeaderTransferTo
        | Method::EnrolAuthorityKey
        | Method::EnrolHoldSealingKey
        | Method::EnrolEndorse
        | Method::EnrolVouch
        | Method::EnrolSignOperator
        | Method::EnrolPrepareAuthority => return None,
    })
}

const NO_PROVIDER: &str = "it needs an identity provider that follows the calendar";
const NO_CLUSTER: &str = "it only writes text, and touches no cluster";
const NO_STORE: &str = "it needs an object store that follows the calendar";
const NO_PROXY: &str = "it is for another proxy, and a life's clients call the gateway itself";
const EXTERNAL_CA: &str = "it is for a cluster with an external CA, and a life has the built-in one";

/// The commands of `quorate`.
pub const COMMANDS: &[(&str, Row)] = &[
    ("init", Row::Always("it starts the cluster")),
    ("run", Row::Always("it runs every node")),
    ("join", Row::Step("join")),
    ("check", Row::Step("check-files")),
    ("serve-isolated", Row::Step("serve-isolated")),
    ("recover", Row::Step("recover")),
    ("snapshot inspect", Row::Step("restore")),
    ("snapshot restore", Row::Step("restore")),
    ("operators create", Row::Step("rescue-admin")),
    ("snapshot audit", Row::Omitted(NO_CLUSTER)),
    ("schema", Row::Omitted(NO_CLUSTER)),
    ("completions", Row::Omitted(NO_CLUSTER)),
    ("man", Row::Omitted(NO_CLUSTER)),
    ("import", Row::Omitted(NO_CLUSTER)),
    ("certificate request", Row::Omitted(EXTERNAL_CA)),
    ("certificate install", Row::Omitted(EXTERNAL_CA)),
    ("migrate", Row::Omitted("it needs data from before the last release")),
    ("dev", Row::Omitted("it starts a cluster of its own")),
];

/// The place of `timing` in [`CHANGES`]. It has a step of its own.
pub(super) const TIMING: usize = 0;

/// The changes of settings that the step `setting` rolls out and reverts. The settings of one change belong together.
/// `{…}` stands for a value of the run or the machine.
pub const CHANGES: &[&[(&str, &str)]] = &[
    &[("QUORATE_TIMING", "wan")],
    &[("QUORATE_ZONE", "zone{zone}")],
    &[("QUORATE_VOTERS", "5")],
    &[("QUORATE_DRAIN_DELAY", "200ms"), ("QUORATE_DRAIN_TIMEOUT", "1s")],
    &[("QUORATE_DISK_FREE_MIN", "64MiB")],
    &[("QUORATE_LOG_LEVEL", "warn"), ("QUORATE_LOG_FORMAT", "json")],
    &[("QUORATE_ADMIN_LOG", "{folder}/logs/{name}.admin")],
    &[
        ("QUORATE_ACCESS_LOG", "{folder}/logs/{name}.access"),
        ("QUORATE_ACCESS_LOG_HOST", "true"),
        ("QUORATE_ACCESS_LOG_HEADERS", "User-Agent,Referer"),
    ],
    &[
        ("QUORATE_GATEWAY_ADVERTISE", "{host}:80"),
        ("QUORATE_GATEWAY_TLS_ADVERTISE", "{host}:443"),
        ("QUORATE_OPS_ADVERTISE", "{host}:9400"),
    ],
    &[("QUORATE_CLUSTER_ADVERTISE", "{host}:{cluster_port}"), ("QUORATE_CLUSTER_PEERS", "{host}:{cluster_port}")],
    &[("QUORATE_OPS_CONSUMER_METRICS_MAX", "5")],
    &[("QUORATE_GATEWAY_WORKERS", "2")],
    &[("QUORATE_GATEWAY_CONNECTIONS_MAX", "500"), ("QUORATE_GATEWAY_CONNECTIONS_PER_ADDRESS_MAX", "100")],
    &[("QUORATE_GATEWAY_REQUESTS_MAX", "500"), ("QUORATE_GATEWAY_REQUESTS_PER_ADDRESS_MAX", "100")],
    &[("QUORATE_GATEWAY_LAG_MAX", "5s"), ("QUORATE_GATEWAY_MEMORY_MAX", "1GiB")],
    &[("QUORATE_GATEWAY_HEADERS_MAX", "50"), ("QUORATE_GATEWAY_HEADER_BYTES_MAX", "16KiB")],
    &[("QUORATE_GATEWAY_BODY_BYTES_MAX", "1MiB"), ("QUORATE_GATEWAY_BODY_RATE_MIN", "0")],
    &[
        ("QUORATE_GATEWAY_HEADER_TIMEOUT", "20s"),
        ("QUORATE_GATEWAY_IDLE_TIMEOUT", "100s"),
        ("QUORATE_GATEWAY_PROXY_IDLE_TIMEOUT", "200s"),
    ],
    &[("QUORATE_GATEWAY_TRUSTED_PROXIES", "{own}/24"), ("QUORATE_GATEWAY_TRUSTED_HEADERS", "X-Forwarded-Host")],
    &[("QUORATE_GATEWAY_HTTPS_REDIRECT", "443")],
    &[("QUORATE_GATEWAY_NODE_HEADER", "false")],
    &[("QUORATE_GATEWAY_LINK_LOCAL_UPSTREAMS", "true")],
    &[("QUORATE_GATEWAY_SECRET_FILES", "{folder}/files")],
    // No name is ever resolved: every target is an address.
    &[("QUORATE_GATEWAY_DNS_SERVERS", "{host}:{free_port}")],
    &[("QUORATE_GATEWAY_TLS_CERTIFICATES", "{folder}/files/default.pem:{folder}/files/default.key")],
    &[
        ("QUORATE_GATEWAY_TLS_CLIENT_REVOKED", "{folder}/files/revoked.pem"),
        ("QUORATE_GATEWAY_TLS_CLIENT_CA", "{folder}/files/ca.pem"),
        ("QUORATE_GATEWAY_TLS_CLIENT_CERTIFICATES", "optional"),
    ],
    &[("QUORATE_GATEWAY_TLS_HANDSHAKES_MAX", "50"), ("QUORATE_GATEWAY_TLS_HANDSHAKE_TIMEOUT", "20s")],
    &[("QUORATE_CONSOLE_BIND", "127.0.0.1:{free_port}"), ("QUORATE_CONSOLE_ADVERTISE", "localhost:7500")],
    &[("QUORATE_BACKUP_FOLDER", "{folder}/backups"), ("QUORATE_BACKUP_INTERVAL", "7d"), ("QUORATE_BACKUP_KEEP", "3")],
    &[
        ("QUORATE_TELEMETRY_ENDPOINT", "{receiver}"),
        ("QUORATE_TELEMETRY_PROTOCOL", "http/protobuf"),
        ("QUORATE_TELEMETRY_SIGNALS", "traces,logs"),
        ("QUORATE_TELEMETRY_HEADERS_FILE", "{folder}/files/headers"),
        ("QUORATE_TELEMETRY_SAMPLE", "ratio"),
        ("QUORATE_TELEMETRY_SAMPLE_RATIO", "0.5"),
        ("QUORATE_TELEMETRY_SERVICE_NAME", "life"),
    ],
    &[
        ("QUORATE_KEY_NOTICES_URL", "{receiver}/notices"),
        ("QUORATE_KEY_NOTICES_SECRET_FILE", "{folder}/files/webhook.secret"),
        ("QUORATE_KEY_NOTICES_BEFORE", "10d"),
    ],
];

/// The settings and options of `quorate run` that are not in [`CHANGES`].
pub const OTHER_SETTINGS: &[(&str, Row)] = &[
    ("QUORATE_CONFIG", Row::Always("it names each node's settings file")),
    ("QUORATE_NAME", Row::Step("replace")),
    ("QUORATE_DATA_DIR", Row::Step("restore")),
    ("QUORATE_JOIN_PEER", Row::Step("join")),
    ("QUORATE_JOIN_TOKEN", Row::Step("join")),
    ("QUORATE_JOIN_TOKEN_FILE", Row::Step("join")),
    ("QUORATE_JOIN_LEARNER", Row::Step("join")),
    ("QUORATE_JOIN_TIMEOUT", Row::Step("join")),
    ("QUORATE_ENCRYPTION_KEY_FILE", Row::Step("rotate-encryption")),
    ("QUORATE_GATEWAY_BIND", Row::Step("renumber")),
    ("QUORATE_GATEWAY_TLS_BIND", Row::Step("renumber")),
    ("QUORATE_CLUSTER_BIND", Row::Step("renumber")),
    ("QUORATE_OPS_BIND", Row::Step("renumber")),
    (
        "QUORATE_GATEWAY_LISTENERS_BIND",
        Row::Omitted("the address of `gateway.bind`, which is its default, is a node's only one"),
    ),
    ("QUORATE_GATEWAY_PROXY_PROTOCOL", Row::Omitted("the test's clients do not speak the protocol")),
    ("QUORATE_GATEWAY_FIREWALL_RULES", Row::Omitted("loading the rules would take seconds at every restart")),
    ("QUORATE_TELEMETRY_CA", Row::Omitted("the test's collector has no TLS")),
    ("QUORATE_BACKUP_BUCKET", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_REGION", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_CREDENTIALS_FILE", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_CA", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_VIRTUAL_HOST", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_ENCRYPTION", Row::Omitted(NO_STORE)),
    ("QUORATE_BACKUP_KMS_KEY", Row::Omitted(NO_STORE)),
    ("QUORATE_DECISIONS_BIND", Row::Omitted(NO_PROXY)),
    ("QUORATE_DECISIONS_CLIENTS", Row::Omitted(NO_PROXY)),
    ("QUORATE_DECISIONS_TLS", Row::Omitted(NO_PROXY)),
    ("QUORATE_OPERATOR_LOGIN_ISSUER", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_CLIENT_ID", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_SCOPE", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_NAME", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_TRUST_ADDRESSES", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_GROUPS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_VIEWERS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_OPERATORS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_SECURITY", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_ADMINS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_TEAM_VIEWERS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_TEAM_OPERATORS", Row::Omitted(NO_PROVIDER)),
    ("QUORATE_OPERATOR_LOGIN_EXPIRES", Row::Omitted(NO_PROVIDER)),
];
