//! Every row of the table of health problems: a test causes the problem, does what the printed remedy says, and sees the
//! problem end. A row without a test or a reason does not compile.

mod certificates;
mod encryption;
mod jobs;
mod limits;
mod logs;
mod names;
mod nodes;
mod recoveries;
mod services;

use proto::health::HealthCode;
use std::time::Duration;
use tests::{
    ctl::Ctl,
    eventually_within,
    json::{Value, find, list, text},
};

macro_rules! remedies {
    ($($group:literal { $($code:ident => $file:ident::$test:ident,)+ })+ omitted { $($other:ident => $why:literal,)+ }) => {
        $($(#[test]
        #[ignore = $group]
        fn $test() {
            let _: Option<Cured> = $file::$test(Row { code: HealthCode::$code, patience: Duration::from_secs(120) });
        })+)+

        const _: fn(HealthCode) = |code| match code {
            $($(HealthCode::$code)|+)|+ | $(HealthCode::$other)|+ => {}
        };
    };
}

remedies! {
    "nodes" {
        NoResponse => nodes::no_response,
        NoLeader => nodes::no_leader,
        WritesBlocked => nodes::writes_blocked,
        ClusterFull => nodes::cluster_full,
        AddressUnreachable => nodes::address_unreachable,
        NodeDown => nodes::node_down,
        NodeBehind => nodes::node_behind,
        NodeSlow => nodes::node_slow,
        LimitsNearCapacity => limits::limits_near_capacity,
        NoFailureTolerance => nodes::no_failure_tolerance,
        TooFewVoters => nodes::too_few_voters,
        NoReport => nodes::no_report,
        DiskLow => nodes::disk_low,
        MembershipStuck => nodes::membership_stuck,
        VoteMoved => nodes::vote_moved,
        DatePending => nodes::date_pending,
        ClockOff => nodes::clock_off,
        SettingsDiffer => nodes::settings_differ,
        LogUnavailable => logs::log_unavailable,
        NamesUnresolved => names::names_unresolved,
        OldNodesRunning => recoveries::old_nodes_running,
        LogStalled => logs::log_stalled,
        CaKeyUnavailable => certificates::ca_key_unavailable,
        CertificateExpired => certificates::certificate_expired,
        CertificateNotServed => certificates::certificate_not_served,
        CertificateOrderFailed => certificates::certificate_order_failed,
        CertificateExpiring => certificates::certificate_expiring,
        NodeCertificateExpiring => certificates::node_certificate_expiring,
        CaExpiring => certificates::ca_expiring,
        CaRotationStuck => certificates::ca_rotation_stuck,
        AdminAccessExpiring => certificates::admin_access_expiring,
        OperatorExpiring => certificates::operator_expiring,
        SecretsUnreadable => certificates::secrets_unreadable,
        EncryptionMixed => encryption::encryption_mixed,
        EncryptionKeysDiffer => encryption::encryption_keys_differ,
        KeyFileUnusable => encryption::key_file_unusable,
        ListenerClosed => services::listener_closed,
        HeaderDropped => services::header_dropped,
        SecretFileUnreadable => services::secret_file_unreadable,
        IssuerWithoutKeys => services::issuer_without_keys,
        CollectorFailing => services::collector_failing,
        RouteLost => jobs::route_lost,
        RouteHarmed => jobs::route_harmed,
        SplitRolledBack => jobs::split_rolled_back,
        BackupFailing => jobs::backup_failing,
        NoticesUndelivered => jobs::notices_undelivered,
        SuspensionsCapped => jobs::suspensions_capped,
    }
    "release: they take 11 and 4 minutes, on a clock that tests cannot move" {
        BackupOverdue => jobs::backup_overdue,
        StatesNotCompared => jobs::states_not_compared,
    }
    omitted {
        StatesDiffer => "only a bug in the state machine causes it; the life test replaces nodes as its remedy says",
        RecordsCrowded => "it needs thousands of closed windows, so its test is that of the ledger's maxima",
        ResourcesUnreadable => "it needs a later release than the one under test",
        ProtectionIneffective => "it needs the data of an earlier release, so its test is in `upgrade::lenient`",
        MigrationUnfinished => "it needs the data of an earlier release, so its test is in `upgrade::clusters`",
        UnsupportedMix => "it needs the programs of a release before the last, so its test is that of the health rules",
    }
}

/// The row that a test is about.
#[derive(Clone, Copy)]
struct Row {
    code: HealthCode,
    patience: Duration,
}

/// Evidence that a problem has appeared and ended. A test returns `None` only if it has reported a skip.
struct Cured;

impl Row {
    /// Waits for the problem, checks that its remedy has these words, acts on them, and waits for the problem's end.
    #[expect(clippy::unnecessary_wraps, reason = "it is the last expression of every test")]
    fn cure<T>(self, ctl: &Ctl, advice: &str, act: impl FnOnce() -> T) -> Option<Cured> {
        let code = self.code.description().code;
        let problems = || {
            let ran = ctl.run_json(["cluster", "health"]);
            let health: Value = serde_json::from_str(&ran.stdout).unwrap_or_else(|_| panic!("{ran}"));
            list(&health, "problems").to_vec()
        };
        let problem = eventually_within(self.patience, &format!("{code} appears"), || {
            let problems = problems();
            find(&problems, "code", code).cloned().ok_or_else(|| format!("{problems:?}"))
        });
        assert!(text(&problem, "remedy").contains(advice), "the test does not follow this remedy: {problem}");
        act();
        eventually_within(self.patience, &format!("{code} ends"), || {
            let problems = problems();
            let hiding = ["no_response", "no_leader", "no_report", "node_behind"];
            let is_down = |one: &Value| one["code"] == "node_down" && one["node"] == problem["node"];
            let lasts =
                problems.iter().any(|one| one["code"] == code || hiding.contains(&text(one, "code")) || is_down(one));
            if lasts { Err(format!("{problems:?}")) } else { Ok(()) }
        });
        Some(Cured)
    }

    /// Like [`Row::cure`], for a remedy that is a command. `more` are the arguments that it leaves to the operator.
    fn cure_by(self, ctl: &Ctl, command: &str, more: &[&str]) -> Option<Cured> {
        self.cure(ctl, &format!("`quoratectl {command}"), || ctl.json(command.split(' ').chain(more.iter().copied())))
    }
}
