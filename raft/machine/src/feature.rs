//! The one table of features and their levels, and the releases that introduced the levels.
//!
//! A *feature level* is a version of [`crate::State::apply`]. A cluster raises its level once every member supports the
//! new one and an operator has finalized the upgrade. Code asks for a [`Feature`], never for a number. The tables of
//! `docs/upgrade.md` are generated from this file, so its texts are Markdown.

use crate::{ProposalRejection, Registry};

/// A release that raised the feature level. The level of the current one can change until it is frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Release {
    /// Its commit. `None` for the current release, whose sources cannot contain it: `tests/releases` names it.
    pub commit: Option<&'static str>,
    /// The version that its programs report.
    pub version: &'static str,
    /// The highest level that it supports.
    pub level: u32,
}

/// The release that this build belongs to. INVARIANT: a new level needs a new row with a new version
/// (`a_new_level_needs_a_new_version`).
const CURRENT: Release = Release { commit: None, version: "0.16.0", level: 28 };

/// All releases, oldest first.
pub const RELEASES: [Release; 22] = [
    Release { commit: Some("8528e00"), version: "0.1.0", level: 1 },
    Release { commit: Some("531072e"), version: "0.1.0", level: 7 },
    Release { commit: Some("36efa14"), version: "0.2.0", level: 8 },
    Release { commit: Some("c11637f"), version: "0.2.0", level: 10 },
    Release { commit: Some("d1db992"), version: "0.2.0", level: 12 },
    Release { commit: Some("92c6f66"), version: "0.2.0", level: 13 },
    Release { commit: Some("baaab13"), version: "0.2.0", level: 14 },
    Release { commit: Some("ca172fa"), version: "0.2.0", level: 15 },
    Release { commit: Some("e50cfea"), version: "0.3.0", level: 15 },
    Release { commit: Some("4c1232f"), version: "0.4.0", level: 16 },
    Release { commit: Some("6412cee"), version: "0.5.0", level: 17 },
    Release { commit: Some("36aaf52"), version: "0.6.0", level: 18 },
    Release { commit: Some("c7c14c6"), version: "0.7.0", level: 19 },
    Release { commit: Some("1e71800"), version: "0.8.0", level: 20 },
    Release { commit: Some("8ae5e62"), version: "0.9.0", level: 21 },
    Release { commit: Some("46cece3"), version: "0.10.0", level: 22 },
    Release { commit: Some("55192f4"), version: "0.11.0", level: 23 },
    Release { commit: Some("192e8d8"), version: "0.12.0", level: 24 },
    Release { commit: Some("218d570"), version: "0.13.0", level: 25 },
    Release { commit: Some("1eb7e79"), version: "0.14.0", level: 26 },
    Release { commit: Some("1f141e5"), version: "0.15.0", level: 27 },
    CURRENT,
];

/// The highest feature level that this release supports.
pub const FEATURE_LEVEL_MAX: u32 = CURRENT.level;

/// The lowest feature level at which this release serves requests: that of the previous release. Logs of all earlier
/// levels still replay.
pub const FEATURE_LEVEL_MIN: u32 = {
    let [.., previous, _] = RELEASES;
    previous.level
};

/// Declares [`Feature`]. A row has the level, what the feature enables, and what happens below its level if that is not
/// a rejection.
macro_rules! features {
    ($($name:ident: $level:literal, $enables:literal $(, $below:literal)?;)+) => {
        /// Something that a cluster has from a certain feature level on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $(#[doc = concat!("From level ", $level, ".")] $name,)+
        }

        impl Feature {
            /// All features, by level.
            pub const ALL: &[Self] = &[$(Self::$name),+];

            /// The first level that has it.
            #[must_use]
            pub const fn level(self) -> u32 {
                match self {
                    $(Self::$name => $level,)+
                }
            }

            /// What it enables, and what happens below its level, in Markdown. The second is empty for a rejection.
            #[must_use]
            pub const fn descriptions(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$name => ($enables, concat!("" $(, $below)?)),)+
                }
            }
        }
    };
}

features! {
    Shares: 2, "[Standing shares](guarantees.md#standing-shares)",
        "A light caller needs a new allowance for each request.";
    Renewal: 3, "Renewal of [operators' certificates](operators.md)", "They are not renewed.";
    Secrets: 4, "[Secrets in the cluster](secrets.md)";
    Schemas: 5, "[`schemas`](validation.md)";
    Apis: 6, "[`apis`](validation.md#openapi-validation)";
    Holds: 7, "[Reservations](costs.md) of long calls",
        "A call that lasts longer than two seconds does not get its unused reservation back.";
    Purges: 7, "Purging the [cache](cache.md)";
    Suspensions: 7, "[Suspensions](suspensions.md)";
    Passwords: 7, "[Passwords](authentication.md#user-names-and-passwords)";
    Signing: 8, "[Tokens that the cluster signs](tokens.md#token-exchange)";
    Environments: 8, "[Separate environments](policies.md#staging-and-production)",
        "Callers reach every environment. Before you finalize, compare the environments of consumers and routes in \
         `quoratectl export`: `policies test` does not separate them yet.";
    Logins: 8, "[Operator logins](operators.md#single-sign-on), and the role `security`";
    Notes: 8, "The [key notice webhook](keys.md#expiry-notices)";
    Certificates: 8, "[`certificates`](certificates.md)";
    SplitReturns: 8, "[Automatic rollback](routes.md#canary-releases) of splits";
    AuditChain: 9, "The hash chain of the [audit log](audit.md)",
        "The chain starts when you finalize. Up to the newest 100,000 existing entries become part of it.";
    History: 9, "[History and rollback](history.md)", "The history starts when you finalize.";
    Pools: 9, "[Pools](scale.md#autoscaling) of nodes";
    Canary: 10, "The [canary key](alerts.md#quoratecanarylate)", "The leader times an empty log entry instead.";
    Tallies: 11, "[Quota accounts](guarantees.md#quota-accounts)",
        "After a restore, tokens that the old nodes held count as used.";
    Isolation: 11, "[`isolated_max` and `when_unavailable`](outages.md)",
        "After `quorate serve-isolated`, its audit entry and the booking of quota use wait until you finalize.";
    WholeSubjects: 11, "Complete subjects in the audit log", "Subjects are cut at 512 bytes, and end in `…`.";
    KeyHolders: 11, "The check that concurrent removals leave a [holder of the CA key](operate.md#members)",
        "Remove one member at a time.";
    HeaderPatterns: 11, "[Patterns in header names](headers.md#names-and-patterns) on every node",
        "`apply` warns, because a node of an older release reads a pattern as an exact name.";
    LastingRevocations: 12, "Permanent [revocations of tokens](tokens.md#revocation)",
        "Revocations expire. An introspected token is rejected 399 days after its `iat`, so that it cannot outlive one.";
    CostPresets: 12, "[Cost presets](costs.md)";
    AcmeAccounts: 12, "ACME's `profile` and `external_account`";
    HealthCheckHost: 12, "The `host` of a health check";
    ReverseRewrite: 12, "`reverse` of a rewrite";
    Conditions: 13, "[`match`](routes.md#conditions), and prefixes such as `/admin{*rest}`";
    Responses: 13, "[`compress` and `errors`](responses.md)";
    ForwardAuth: 13, "[`forward_auth`](forward-auth.md)";
    HeaderVariables: 13, "`forward_key`, and [header rules](headers.md) with variables, `set_if_absent` or `X-Forwarded-*`";
    IssuerOptions: 13, "`shared_secret`, `public_keys`, and [tokens without the usual claims](tokens.md#tokens-without-the-usual-claims)";
    CredentialForms: 13, "Tokens in other headers, and `all` without `client_certificate`";
    Plans: 14, "[Plans, overrides, grants, resets, weekly quotas and the usage history](billing.md)",
        "A restore of such a backup leaves later use out of the usage history, with a `WARNING`.";
    Owners: 14, "[Owners](owners.md), [sign-ups](sign-ups.md), and `rollback of N` in the audit log",
        "A rollback looks like any other `resources.apply`. The rest is rejected.";
    NodeAddresses: 14, "A node's address in its certificate",
        "Call the [admin API](admin-api.md) by the name `node.quorate.internal`.";
    TrafficReports: 14, "The traffic of every node in the graphs of the [console](console.md)",
        "A node counts once its own release supports this level.";
    StickyShares: 15, "[Shares sized by the nodes that a caller uses](internals/limits.md#the-size-of-a-share)",
        "A share of a rate is `1/n` of it for n nodes, even if the caller stays on one node.";
    Spares: 16, "[Spares](scale.md#spares) that take over a dead voter's vote";
    Reissue: 16, "[`operators reissue` and `operators update --role`](operators.md)";
    LastingUsage: 16, "[Reports](billing.md#reports) that outlast an edit of a limit's kind",
        "A rate that becomes a quota is billed for its missing tokens, and shorter windows displace the history.";
    UsageLedger: 17, "[Usage records](billing.md#records), credit, `overage`, `0/month`, and `attribute:` and `issuer` in `per`",
        "Reports are derived from the limits' counts. The stored history becomes records when you finalize.";
    QuotaErrors: 17, "[`errors`](responses.md) that tell a spent quota from a rate, or set headers";
    AnonymousCallers: 18, "[Anonymous callers](anonymous.md), and credentials in the query or in cookies";
    CallerConditions: 18, "[`match`](routes.md#routing-by-the-caller) by role, plan, attribute or claim";
    ServiceLimits: 18, "`client_headers` of [`forward_auth`](forward-auth.md), and `forward_auth:` in `per`";
    HeaderOptions: 18, "[`headers.always`, `keep_request_id`](headers.md), the variables `authority` and `url`, a fixed `host`, and further patterns in `cors`";
    PlansOfNewMembers: 18, "A sign-up that changes an organisation's plan ends its [period](billing.md#records)",
        "The sign-up itself does not end the period.";
    InFlight: 19, "[Limits on requests in flight](in-flight.md)";
    Teams: 20, "[Teams](teams.md), and the consumer of a key in the [audit log](audit.md)";
    Messages: 20, "[`apply --message`](gitops.md)";
    ClusterProfile: 20, "The cluster's name, and [enforced rules](compliance.md)";
    Erasure: 20, "[`consumers erase`](leaving.md)";
    ManualSuspensions: 20, "[`suspensions add`](suspensions.md)";
    Decisions: 20, "[Decisions for another proxy](decisions.md)";
    McpRoutes: 20, "[MCP tools as routes](mcp.md)";
    LastUse: 20, "The [last use of keys](keys.md#unused-keys) across restarts", "Each node knows only its own since it started.";
    BarredConsumers: 21, "A team's consumer that others [disabled](teams.md#disabled-consumers) is rejected on every route",
        "Its tokens pass as subjects on routes that do not accept the team. A disabled consumer that an issuer without a \
         team can name cannot enter a team.";
    Lifetimes: 21, "A limit, consumer or certificate starts without the state of a deleted one of its name",
        "A limit can continue the earlier buckets, and a consumer an automatic suspension. An edit of a certificate \
         discards its running ACME order.";
    CertificateTeams: 21, "The key that the cluster keeps for a [certificate](certificates.md) belongs to that certificate's team",
        "After an admin has renewed a team's certificate, a node that starts during the team's next renewal does not serve it.";
    TeamRollbacks: 21, "A [rollback](history.md) returns a deleted team's secrets, sign-ups and usage records",
        "The team returns without them.";
    WholeTeamAudit: 21, "A [team's audit log](teams.md#operators) has what others did to its usage records, tokens, issuer keys and operators",
        "Only operators without a team read these entries.";
    Accounts: 21, "[One book](billing.md#the-book) for what a subject may use and what it pays", "A downgrade can turn paid use into debt, and a bill can depend on whether a node reported before an operator's command.";
    PackedRecords: 21, "[Usage records](capacity.md#with-usage-records) are packed on disk", "Snapshots are larger, and nodes start more slowly.";
    ResetOfAll: 21, "[`limits reset --unconfirmed --all-subjects`](guarantees.md#quota-accounts)";
    PathForms: 21, "`encoded-backslash` and `encoded-percent` in [`allow_in_path`](http.md#ambiguous-paths), and that field with `decide_only`";
    ProxyOptions: 21, "[`retry_on`, `hash:cookie:NAME`](upstreams.md), `method_override`, `rewrite.cookies`, `forward_auth.use_errors` and `cost.on_disconnect`";
    McpOptions: 21, "`scopes` on [MCP groups](mcp.md#scopes), and ids of sessions and tasks that [name their target](mcp.md#sessions)",
        "The target is chosen by the caller, so a login or a change of targets can lose a session or a task.";
    LastingTakeBacks: 22, "The [take-back of a grant](billing.md#changes-of-terms) outlasts a restore, and an edit of the limit's `unit`",
        "The spent part of the grant can become available again.";
    IdleDebts: 22, "Windows without use withhold [carried debt](billing.md#changes-of-terms) under the terms that they had",
        "A later change of plan also applies to those windows, so it can cancel or revive the debt.";
    SettledDeletions: 23, "Use that is reported after the deletion of its limit counts under that limit alone",
        "A recreated limit can withhold it once more.";
    OrderedReviews: 23, "An upgrade or an edit of a quota reaches an account before any later change of its consumer",
        "If the consumer is changed or deleted within seconds, a month can get the wrong end, or overage can be recorded as credit.";
    SharedOpenings: 23, "The upgrade from 0.8.0 keeps the room of a shared account that has lost a member",
        "Spent credit can become available again.";
    TeamPayers: 24, "A team's consumer without an [organisation](limits.md#organisations) has its own account in a limit of others",
        "Its use, overrides, grants and credit outlast its deletion, and a new consumer of its name gets them.";
    OwnOpenings: 25, "The upgrade from 0.8.0 counts only the current window's use after a jump of the date",
        "If the limit's window was edited, a subject with credit can lose the quota of one window.";
    HeldCredit: 26, "Credit that a running call has reserved [stays withheld](rules/limits.md#late-use) after its window has ended",
        "It returns 10 s after the window's end, and a second call can spend it.";
    AuditedTakeBacks: 26, "The audit log has the exact amount of a [take-back](billing.md#credit)",
        "The amount includes use that nodes had not reported yet.";
    ClosedBalances: 26, "A [restore](restores.md#usage-records-and-credit) returns a balance of credit that was deleted after the backup",
        "It returns the backup's balance less what was spent. A repeated order counts in full, even if some of it was spent.";
    TimedShadowUse: 26, "Use beyond a shadow quota counts under the plan at its admission",
        "Up to a second of such use before a change of plan counts under the new plan.";
    NewBillingDays: 26, "`window_start: billing_day` shortens the next month of every subject with use",
        "A subject that makes no request between the edit and the month's end gets a whole amount for the short month.";
    LastingNotices: 26, "An edit of a quota's window does not repeat its [notices](billing.md#notices)", "They are sent again.";
    LastCloses: 26, "A node that is [stopped without a leader, or removed](rules/limits.md#nodes-that-stop), reports its last use",
        "Up to 5 s of its use is not billed, and its tokens stay unconfirmed.";
    Crowds: 26, "[A rate with a crowd](rules/limits.md#crowds) serves light callers without the log",
        "Each caller's first request on each node waits for a log entry.";
    LeaderZones: 26, "[Zones for the leader](operate.md#leader-zones)";
    LenientPaths: 26, "403 for a path that differs from a better guarded one only in [letter case or a final slash](http.md#letter-case-and-final-slashes), unless its upstream has `exact_paths: true`. Less specific routes, and those for other servers, no longer guard an [ambiguous path](http.md#ambiguous-paths)",
        "`/Admin` can bypass the route for `/admin` through a catch-all. Every route that a reading matches guards it.";
    ResponseSuspensions: 26, "`statuses`, `routes`, `rate-limited`, `mode`, `notify` and `suspended_max` of [suspensions](suspensions.md)",
        "These are rejected. A node that dies can delay a suspension for some seconds.";
    CookieDomains: 26, "[`cookie_domain`](upstreams.md#affinity-by-cookie)";
    RequiredLog: 26, "[`log: required`](logs.md#required-lines), and `log-unavailable` in `errors`";
    BackupTargets: 26, "[`backup_targets`](upstreams.md#backup-targets), and the `port` of a health check";
    AppendedHeaders: 26, "`append` in [header rules](headers.md)";
    Listeners: 26, "[`listeners`](listeners.md), and routes and certificates that are bound to them";
    OlderLimitHeaders: 26, "[`X-RateLimit-*` headers](rate-limit-headers.md)";
    AbsoluteTargets: 27, "A [target's name](upstreams.md#dns-service-discovery) that ends in a dot";
    BarredNames: 27, "The tokens of a [deleted consumer](leaving.md) stay rejected", "They pass as subjects.";
    OperatorSubjects: 27, "An operator from [single sign-on](operators.md#single-sign-on) is its issuer and subject",
        "It is known by its name alone.";
    StrictTokens: 27, "An [address](tokens.md) names a consumer only if it is marked as verified, and ID tokens are rejected",
        "An address without the mark names a consumer.";
    ConsumerAuthorities: 27, "A name in a [client certificate](authentication.md) counts only under its consumer's CA",
        "Every CA in `client_ca` can sign for every consumer.";
    SeveralSuspensions: 27, "Each rule [suspends](suspensions.md) a caller on its own, and its default cap follows the number of consumers",
        "A caller has one suspension at a time, the cap is 20, and the audit log has the digests of suspended keys and tokens.";
    IgnoredHeaders: 27, "[`cache.ignore_headers`](cache.md#cache-keys-and-sharing)";
    UnnamedCallers: 27, "[Withholding the caller's name](headers.md#the-callers-name)", "Every upstream gets it.";
    LastingRecords: 27, "[Usage records](rules/limits.md#retention-of-records) last 62 days, and new ones are never dropped",
        "They last `keep_windows` windows, also across a wrong date. At a maximum, new ones are dropped.";
    AwaitedCredit: 27, "Credit that a silent node may have spent [stays withheld](rules/limits.md#late-use) after its window has ended",
        "It returns 10 s after the window's end, and can be spent again.";
    ExtendedSecrets: 27, "[`keys renew`](keys.md) extends a key that has two secrets", "It skips that key, and fails.";
    OAuthScopes: 27, "[Scopes of keys](policies.md#scopes) with characters such as `:` and `/`";
    DetailedAudit: 27, "The [audit log](audit.md) has a new operator's role, and the settings that changed",
        "It has the operator's name, or `settings`.";
    WholeRates: 27, "A raised burst [returns only what was taken](rules/limits.md#edits-of-a-limit), and a [crowd](rules/limits.md#crowds) keeps its shares through a raise or a join",
        "Switching plans can exceed a rate. After an edit or a join, a crowd uses the log for up to a minute.";
    LimitOptions: 27, "[Limits](rules/limits.md) by `param:` or `query:`, `exempt_networks`, `delay_max`, and `limits` in `defaults`";
    AddressSets: 27, "[Reported addresses](upstreams.md#reported-addresses) of upstreams", "The Gateway API controller sends requests to Services, not to pods.";
    GatewayFields: 27, "A listener's `client_ca` and `hosts`, an upstream's `request_headers` and `subject_alt_names`, `match.path`, several mirrors, and [further fields](fields.md) of `cors`, `mirror` and `redirect`";
    DailySums: 28, "[Records](rules/limits.md#retention-of-records) by a header or a parameter last 62 days, and a minute's use stays in reports",
        "They last `keep_windows` windows, and an expired minute ends every cursor that has not passed it.";
    DatedUse: 28, "Use during a [pending step of the date](clocks.md#a-pending-step) is recorded under its true date",
        "It is recorded under the old date.";
    OrganisationTerms: 28, "A member without a plan or a billing day does not decide that of its [organisation](limits.md#organisations)",
        "The first consumer by name decides both, so a sign-up without them can be rejected.";
    BoundRetries: 28, "An [idempotency key](admin-api.md#write-semantics) that returns with another request is a new write",
        "That request can be taken for a retry, and change nothing.";
    UndatedTokens: 28, "[`tokens accept-undated`](tokens.md#revocation)";
    CapsByCaller: 28, "The default cap of a [suspension rule](suspensions.md#broken-upstreams) follows its keys, and subjects of tokens have their own",
        "It is a tenth of the consumers, for all callers together.";
    BarredAddresses: 28, "The address of a [deleted consumer](leaving.md) is barred in every letter case",
        "If it had capitals, a token with other capitals passes as a subject.";
    InheritedGuards: 28, "A [group of tools](mcp.md#what-a-group-inherits) can leave out `authenticate`, `key_headers`, `forward_auth` and `log`",
        "It must repeat those of its base route.";
    TotalTimeouts: 28, "An upstream's [`total_timeout`](upstreams.md#ejection-and-retries)",
        "The Gateway API's `timeouts.request` limits only the wait for the beginning of each attempt's response.";
    HealthyStatuses: 28, "The `statuses` of a [health check](upstreams.md#health-checks)";
    AnyHostPatterns: 28, "The origin `https://*` in [`cors`](fields.md#cors), and wildcards in `subject_alt_names`";
    PolicyParameters: 28, "[`context.params`](policies.md#per-tenant-paths) in policies";
    FailureLogs: 28, "[`log: failures`](logs.md#leaving-out-successful-requests) on a route";
    AllowedRoles: 28, "An issuer's [`allowed_roles`](tokens.md#roles-of-several-issuers)";
    KeyEdits: 28, "[Pausing a key](keys.md#pausing-a-key), and changing its [name or scopes](keys.md#name-and-scopes)";
    UnbilledStatuses: 28, "A quota's [`unbilled_statuses`](billing.md#unbilled-failures)";
}

impl Feature {
    /// Whether a cluster at `level` has it.
    #[must_use]
    pub const fn is_at(self, level: u32) -> bool {
        level >= self.level()
    }

    /// The features that raising the level from `from` to `to` enables.
    pub fn between(from: u32, to: u32) -> impl Iterator<Item = Self> {
        Self::ALL.iter().copied().filter(move |feature| feature.is_at(to) && !feature.is_at(from))
    }
}

/// A feature level, for code that has no registry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// Whether a cluster at this level has a feature.
    #[must_use]
    pub const fn has(self, feature: Feature) -> bool {
        feature.is_at(self.0)
    }
}

impl Registry {
    /// Whether the cluster has reached the level of a feature.
    #[must_use]
    pub const fn has(&self, feature: Feature) -> bool {
        feature.is_at(self.feature_level)
    }

    /// Whether a node may serve requests and run jobs with this state. It may not before the first entry, or below
    /// [`FEATURE_LEVEL_MIN`].
    #[must_use]
    pub const fn is_servable(&self) -> bool {
        self.feature_level >= FEATURE_LEVEL_MIN
    }

    /// Checks that the cluster has a feature. A node must check this before it proposes a command of that feature,
    /// because members of an older release could not read the entry.
    ///
    /// # Errors
    /// If the cluster is below its level.
    pub const fn require(&self, feature: Feature) -> Result<(), ProposalRejection> {
        if self.has(feature) { Ok(()) } else { Err(ProposalRejection::NeedsFeatureLevel { needed: feature.level() }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Every version that users have, with its level. Add a row for a new version, and never change one.
    const PUBLISHED: [(&str, u32); 14] = [
        ("0.3.0", 15),
        ("0.4.0", 16),
        ("0.5.0", 17),
        ("0.6.0", 18),
        ("0.7.0", 19),
        ("0.8.0", 20),
        ("0.9.0", 21),
        ("0.10.0", 22),
        ("0.11.0", 23),
        ("0.12.0", 24),
        ("0.13.0", 25),
        ("0.14.0", 26),
        ("0.15.0", 27),
        ("0.16.0", 28),
    ];

    #[test]
    fn a_new_level_needs_a_new_version() {
        let since: Vec<_> = RELEASES.iter().filter(|it| !["0.1.0", "0.2.0"].contains(&it.version)).collect();
        assert_eq!(since.iter().map(|it| (it.version, it.level)).collect::<Vec<_>>(), PUBLISHED);
        let number = |it: &Release| it.version.split('.').map(|part| part.parse().unwrap()).collect::<Vec<u32>>();
        assert!(since.is_sorted_by(|one, next| number(one) < number(next) && one.level <= next.level));
    }

    /// The open level is empty until the first change of `apply` needs it.
    #[test]
    fn every_closed_level_has_a_feature_and_every_feature_a_release() {
        let mut levels: Vec<u32> = Feature::ALL.iter().map(|feature| feature.level()).collect();
        levels.push(FEATURE_LEVEL_MAX);
        levels.dedup();
        assert_eq!(levels, Vec::from_iter(2..=FEATURE_LEVEL_MAX));
    }

    #[test]
    fn an_upgrade_enables_the_features_above_its_first_level() {
        assert_eq!(Vec::from_iter(Feature::between(4, 6)), [Feature::Schemas, Feature::Apis]);
        assert_eq!(Feature::between(15, 15).count(), 0);
    }
}
