//! The one table of health problems. Nodes, `quoratectl`, the console, the metrics and `docs/health.md` take their codes
//! and words from it. The rules that find the problems are in `node/admin/src/health/rules.rs`.

use crate::{
    admin::{HealthProblem, HealthReply},
    peer::OutsideFault,
};

/// How much a problem harms the cluster, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HealthSeverity {
    /// Requests, admin writes or joins fail now.
    Critical,
    /// The cluster works, and an operator must act.
    Warning,
}

/// One row of the table.
#[derive(Clone, Copy, Debug)]
pub struct HealthDescription {
    /// The stable name.
    pub code: &'static str,
    /// The same for every problem with this code.
    pub severity: HealthSeverity,
    /// A few words, for the console.
    pub title: &'static str,
    /// When the problem is reported, in Markdown.
    pub meaning: &'static str,
    /// What to do about it.
    pub remedy: &'static str,
}

macro_rules! problems {
    ($($variant:ident: $code:literal, $severity:ident, $title:literal, $meaning:literal, $remedy:literal;)+) => {
        /// A kind of health problem.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum HealthCode {
            $(#[doc = $meaning] $variant,)+
        }

        impl HealthCode {
    /// A fault with this code, for a node's report.
    #[must_use]
    pub fn fault(self, message: String) -> OutsideFault {
        OutsideFault { code: self.description().code.to_owned(), message }
    }

    /// The kind with this code; `None` if only a newer release knows it.
    #[must_use]
    pub fn named(code: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.description().code == code)
    }

            /// All codes. Within a severity, problems are listed in this order.
            pub const ALL: &[Self] = &[$(Self::$variant,)+];

            /// The code's row.
            #[must_use]
            pub const fn description(self) -> HealthDescription {
                match self {
                    $(Self::$variant => HealthDescription {
                        code: $code,
                        severity: HealthSeverity::$severity,
                        title: $title,
                        meaning: $meaning,
                        remedy: $remedy,
                    },)+
                }
            }
        }
    };
}

problems! {
    NoResponse: "no_response", Critical, "No node responds",
        "`quoratectl` reached no node. If nodes respond, but the context is not valid for them, the state is `unknown`.",
        "check that the nodes run, that their cluster port can be reached, and that the context is valid";
    NoLeader: "no_leader", Critical, "No leader: read only",
        "The node that was asked reaches no leader.",
        "start the missing voters, or repair the network between them; if their addresses have changed, list the new ones in `cluster.peers`";
    MigrationUnfinished: "migration_unfinished", Critical, "A migration is not finished",
        "The cluster's data is older than the previous release, so its nodes serve no request until the [migration](upgrade.md#migration) ends.",
        "start all nodes, remove lost ones with `quoratectl members remove`, and run `quoratectl cluster finalize-upgrade`";
    WritesBlocked: "writes_blocked", Critical, "Admin writes are rejected",
        "The disk of the leader, or of half of the voters, is low. Only [small writes](operate.md#data-directory-and-disk-space) are accepted, until their reserve is spent.",
        "free up space on these disks, or enlarge them";
    StatesDiffer: "states_differ", Critical, "A node's state differs",
        "A node holds another state than the others after the same log entry.",
        "take the node out of the load balancer, keep a copy of its data for a bug report, remove it, and join it again with an empty data directory";
    CaKeyUnavailable: "ca_key_unavailable", Critical, "No node can sign certificates",
        "No reachable voter holds the key of the active CA. No node can join or renew its certificate.",
        "start a node that was a voter and still has the key; if none is left, restore a backup";
    ClusterFull: "cluster_full", Warning, "No node can join",
        "The cluster has its maximum of 100 members.",
        "remove a member with `quoratectl members remove`";
    RouteLost: "route_lost", Critical, "Traffic has lost its route",
        "[Requests find no route](#lost-routes), and had one before a revision.",
        "undo the revision with `quoratectl rollback`, or move the callers to the new route";
    RouteHarmed: "route_harmed", Warning, "A change harms a route",
        "Since a revision, the gateway [rejects clearly more](#harmed-routes) of a route's requests.",
        "undo the revision with `quoratectl rollback`; if the rejections are meant, run `quoratectl cluster accept-rejections REVISION`";
    SplitRolledBack: "split_rolled_back", Warning, "A split was rolled back",
        "A new upstream of a [split](routes.md#canary-releases) failed, so the route no longer follows its weights.",
        "remove the route's `split`, or repair the upstream and change the weights to try again; then run `quoratectl apply`";
    CertificateExpired: "certificate_expired", Critical, "A certificate has expired",
        "An HTTPS listener presents an expired certificate.",
        "apply a new certificate, or replace the node's files and reload the node";
    LogUnavailable: "log_unavailable", Critical, "Requests cannot be logged",
        "A node cannot sync its access log, so its routes with [`log: required`](logs.md#required-lines) return 503.",
        "set `access_log` to a regular file and restart the node; if it is one, free up space on its disk, or use a faster disk";
    ResourcesUnreadable: "resources_unreadable", Critical, "A node cannot read resources",
        "A node's release cannot read some resources, so it rejects the requests that need them.",
        "upgrade the node to the release of the others";
    AddressUnreachable: "address_unreachable", Warning, "A node cannot be dialed",
        "A node runs, but other nodes cannot connect to the address that it advertises.",
        "correct `cluster.advertise` on the node and restart it, or open its cluster port in the firewall";
    NodeDown: "node_down", Warning, "A node is down",
        "A member does not report to the leader.",
        "start the node or repair its network; if it is lost, remove it with `quoratectl members remove`";
    NodeBehind: "node_behind", Warning, "A node is behind",
        "A running node has no lease, or does not enforce a log entry within 2 s (4 s with `wan`).",
        "wait if the node has just started; otherwise check its log, its disk and its network";
    NodeSlow: "node_slow", Warning, "A node is slow",
        "A node that may vote uses more than half of [the room](operate.md#timing) that `timing` leaves for its round trip to the leader and its syncs.",
        "give the node a faster disk or network; for nodes in several regions, set `timing` to `wan` on every node";
    LimitsNearCapacity: "limits_near_capacity", Warning, "Limits are near the cluster's capacity",
        "So many different callers use a limit that the leader or a node is [near its capacity](capacity.md#the-ceiling). Beyond it, requests get 503.",
        "give the named limit fewer subjects with `per` or `max_subjects`, or set `scope: node` on it; if the leader is named, faster cores help, and more nodes do not";
    NoFailureTolerance: "no_failure_tolerance", Warning, "No failure tolerance",
        "A voter is down or behind, and one more failure would stop the cluster.",
        "bring the voter back, or replace it";
    TooFewVoters: "too_few_voters", Warning, "Too few voters",
        "Fewer members may vote than the setting `voters` asks for. With the default of 3, this counts once a second node has joined.",
        "join another node, promote a learner with `quoratectl members promote`, or lower the setting to an odd number with `quoratectl cluster settings set --voters N`";
    NoReport: "no_report", Warning, "A node's health is unknown",
        "A node reports to the leader, but does not respond to the node that was asked.",
        "check the node's load, its advertised address, and the network between the two nodes";
    UnsupportedMix: "unsupported_mix", Warning, "Releases cannot run together",
        "A member runs a release before 0.15.0, which is not supported beside this one.",
        "return the upgraded nodes to their earlier release and upgrade to 0.15.0 first, or stop all nodes and migrate them";
    DiskLow: "disk_low", Warning, "A disk is nearly full",
        "A node has less free space than `disk_free_min`.",
        "free up space or enlarge the disk; never delete files under `data_dir`";
    MembershipStuck: "membership_stuck", Warning, "A membership change is stuck",
        "A removal or a change of voters cannot finish, or a node does not get the vote that the cluster needs.",
        "bring back the voters that are down, or add or promote a node; one that has restarted must first run for 30 s";
    VoteMoved: "vote_moved", Warning, "A vote has moved to a spare",
        "A voter was down for longer than the voter timeout, and a spare took its vote.",
        "repair or remove the former voter, and keep a spare";
    DatePending: "date_pending", Warning, "A step of the date is pending",
        "The clocks have stepped forward, and the cluster has not accepted the new date yet.",
        "run `quoratectl cluster accept-date` if the new date is right; otherwise correct the clocks";
    ClockOff: "clock_off", Warning, "A clock is wrong",
        "A node's clock differs from the cluster's by more than a second.",
        "restore time synchronization on the node; if all clocks are right and the cluster's date is ahead, wait: it loses 6 s a minute";
    SettingsDiffer: "settings_differ", Warning, "Settings differ between nodes",
        "Nodes differ in `timing` or in their firewall rules, or nodes that may vote differ in `[backup]`, `[key_notices]` or `[operator_login]`.",
        "give the nodes the same settings, and restart them one at a time";
    ProtectionIneffective: "protection_ineffective", Warning, "A protection does not apply",
        "An earlier release stored a resource that does not protect what it says. The upgrade cannot be finalized.",
        "correct the resource as the message says, and apply it";
    SecretsUnreadable: "secrets_unreadable", Warning, "A node cannot decrypt secrets",
        "A node lacks the key that decrypts some secrets.",
        "start a node that has the key, or store the secrets again with `quoratectl secrets set`";
    EncryptionMixed: "encryption_mixed", Warning, "A node is not encrypted",
        "Some nodes [encrypt their data](encryption.md), and this one does not. The backups that it makes are not encrypted either.",
        "remove the node, empty its data directory, and join it again with `encryption.key_file`";
    EncryptionKeysDiffer: "encryption_keys_differ", Warning, "Encryption keys differ between nodes",
        "Nodes use different keys from their key files, so the key that opens a backup depends on the node that made it.",
        "give every node the same key file; during a rotation, wait until each has read it";
    KeyFileUnusable: "key_file_unusable", Warning, "The key file cannot be used",
        "A running node cannot read or apply `encryption.key_file`. It keeps its keys, but may not start again.",
        "restore the key file on the node, with a key that `quoratectl cluster status` shows for it";
    CertificateNotServed: "certificate_not_served", Warning, "A certificate is not served",
        "A node cannot use a stored certificate or one of its own certificate files, or no node has an HTTPS listener.",
        "give the certificate a valid chain and its matching key on every node; a node that restarts before then may not serve it";
    CertificateOrderFailed: "certificate_order_failed", Warning, "A certificate could not be ordered",
        "The last order of a certificate from an ACME CA failed.",
        "check that the certificate's domains lead to the gateway on port 80; the leader then orders it again after a pause";
    CertificateExpiring: "certificate_expiring", Warning, "A certificate expires soon",
        "A served certificate expires within 14 days. One that is ordered or comes from files must also be in the last sixth of its lifetime.",
        "apply a new certificate, or replace the node's files and reload the node";
    NodeCertificateExpiring: "node_certificate_expiring", Warning, "A node's certificate expires soon",
        "A node's certificate for the cluster port expires within five days.",
        "look for the failed renewal in the node's log; with an external CA, run `quorate certificate request` on the node";
    CaExpiring: "ca_expiring", Warning, "The cluster's CA expires soon",
        "The active CA expires within 90 days, and is in the last sixth of its lifetime.",
        "run `quoratectl ca rotate`, or renew the external CA";
    CaRotationStuck: "ca_rotation_stuck", Warning, "A CA rotation cannot finish",
        "After two minutes, the new CA does not sign yet, or a node has no certificate from it.",
        "start or remove the nodes that are down; if the new CA does not sign yet, run `quoratectl ca rotate` again";
    AdminAccessExpiring: "admin_access_expiring", Warning, "Admin access expires soon",
        "The last admin certificate expires within 21 days, or has expired, and no admin uses single sign-on.",
        "create another admin with `quoratectl operators create NAME --role admin`; if it is too late, see recover.md";
    OperatorExpiring: "operator_expiring", Warning, "An operator's certificate expires soon",
        "An operator's newest certificate expires within 14 days, and within a sixth of the time since the operator was created or its previous certificate expired.",
        "give the operator a new certificate with `quoratectl operators reissue`, or revoke it if it is no longer needed";
    BackupFailing: "backup_failing", Warning, "Backups fail",
        "The leader's last backup failed, or a node that may vote cannot use its backup location.",
        "repair the folder or the bucket; until then, take backups with `quoratectl snapshot save`";
    BackupOverdue: "backup_overdue", Warning, "A backup is overdue",
        "A backup has been due for ten minutes.",
        "check the leader's log and its backup location; until then, take backups with `quoratectl snapshot save`";
    NoticesUndelivered: "notices_undelivered", Warning, "Notices are not delivered",
        "The webhook did not accept the last notice, or a notice of a quota or a suspension has waited for a minute.",
        "repair the webhook, or configure it under `[key_notices]` on every node that may vote; to do without one, remove `notify_at` and `notify` from the resources and run `quoratectl apply`";
    RecordsCrowded: "records_crowded", Warning, "Usage records are near a maximum",
        "Usage records take 90 % of [a maximum](rules/limits.md#retention-of-records). At it, the oldest are dropped before they expire.",
        "read the records more often, and lower `keep_windows` on the quotas that you do not bill";
    SuspensionsCapped: "suspensions_capped", Warning, "A rule suspends no more callers",
        "A suspension rule has reached its [`suspended_max`](suspensions.md#broken-upstreams). An upstream may be failing for every caller.",
        "if an upstream is broken, set `mode: shadow` on the rule until it is repaired, which lifts the rule's suspensions; if it is an attack, raise `suspended_max`";
    NamesUnresolved: "names_unresolved", Warning, "Names are not resolved",
        "A node's name servers do not respond, or fail, for a name that the node needs.",
        "repair the name servers, or name others in `/etc/resolv.conf`; until then, the node uses the last addresses that it knows";
    LogStalled: "log_stalled", Warning, "Log lines are dropped",
        "A node cannot write its own log or the access log, and drops lines.",
        "restart the program that reads the node's output, or free up space on the log's disk";
    ListenerClosed: "listener_closed", Critical, "A node cannot open a listener",
        "A node cannot bind the port of a [listener](listeners.md), so it serves none of its requests. It tries again every second.",
        "stop the program that uses the port, or give the listener another `port`; nodes on one host each need their own `gateway.listeners_bind`";
    HeaderDropped: "header_dropped", Warning, "A resource reads a dropped header",
        "A resource reads a [header of proxies](headers.md#behind-a-proxy), such as `X-Real-IP`, that a node does not accept from its `trusted_proxies`.",
        "if the proxies overwrite the header, list it in `gateway.trusted_headers` and restart the node; otherwise read something else, such as `ip`";
    SecretFileUnreadable: "secret_file_unreadable", Warning, "A secret file cannot be read",
        "A node cannot read a file that a resource names with `file:`.",
        "restore the file on the node, or repair the agent that writes it";
    IssuerWithoutKeys: "issuer_without_keys", Warning, "An issuer has no keys",
        "The keys of an issuer have never been fetched, so its tokens are rejected.",
        "correct the issuer's address, or let the nodes that may vote reach it";
    CollectorFailing: "collector_failing", Warning, "Telemetry is not delivered",
        "The collector does not accept a node's traces, metrics or logs.",
        "repair the collector, or correct its address under `[telemetry]`";
    OldNodesRunning: "old_nodes_running", Critical, "Nodes from before a recovery are running",
        "A node that a recovery or restore left behind runs again. It may accept credentials that were revoked since.",
        "unless this cluster is a drill, take these nodes out of the load balancer and stop them; to use a machine again, empty its data directory and join it";
    StatesNotCompared: "states_not_compared", Warning, "States are not compared",
        "The leader's comparison of states is three minutes late, or a running node has missed three of them.",
        "first repair full disks and nodes that do not respond; otherwise check the node's load and log, and restart it";
}

impl HealthSeverity {
    /// The name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

impl HealthCode {
    /// A problem with this code. `node` is a node's name, or empty.
    #[must_use]
    pub fn problem(self, node: &str, message: String) -> HealthProblem {
        let HealthDescription { code, severity, remedy, .. } = self.description();
        HealthProblem {
            code: code.to_owned(),
            severity: severity.as_str().to_owned(),
            node: node.to_owned(),
            message,
            remedy: remedy.to_owned(),
            ..HealthProblem::default()
        }
    }
}

impl HealthProblem {
    /// The problem's kind; `None` if only a newer release knows it.
    #[must_use]
    pub fn kind(&self) -> Option<HealthCode> {
        HealthCode::named(&self.code)
    }

    /// Whether the problem makes the cluster `failing`.
    #[must_use]
    pub fn is_critical(&self) -> bool {
        self.severity == HealthSeverity::Critical.as_str()
    }
}

impl HealthReply {
    /// The verdict on these problems.
    #[must_use]
    pub fn of(mut problems: Vec<HealthProblem>) -> Self {
        problems.sort_by_cached_key(|problem| (!problem.is_critical(), problem.kind()));
        let state = match problems.first() {
            None => "ok",
            Some(worst) if worst.is_critical() => "failing",
            Some(_) => "degraded",
        };
        Self { state: state.to_owned(), problems, encryption: Vec::new() }
    }
}
