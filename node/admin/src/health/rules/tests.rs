//! One change to a healthy cluster for each code, and the situations that must not count as problems.

use super::*;
use proto::peer::{ComparedSetting, HarmedTraffic, JobsReport, ServedCertificate, UnservedCertificate};

const NOW_MS: u64 = 10_000 * DAY_MS;

/// n1 leads, and up to two more nodes vote.
fn healthy(count: usize) -> HealthFacts {
    let node = |place: usize| NodeFacts {
        name: format!("n{place}"),
        role: match place {
            1 => NodeRole::Leader,
            2 | 3 => NodeRole::Voter,
            _ => NodeRole::Eligible,
        },
        is_reachable: true,
        release: ("0.15.0".into(), 27),
        clock_offset_ms: Some(-3),
        certificate_end_ms: Some(NOW_MS + 11 * DAY_MS),
        report: Some(NodeHealthReport { settings: vec![setting("timing", "lan", false)], ..Default::default() }),
        ..NodeFacts::default()
    };
    HealthFacts {
        now_ms: NOW_MS,
        here: "n1".into(),
        nodes: (1..=count).map(node).collect(),
        has_leader: true,
        voters_wanted: 3,
        eligible: count,
        has_grown: count > 1,
        admins_end_ms: Some(NOW_MS + 30 * DAY_MS),
        ..HealthFacts::default()
    }
}

fn setting(name: &str, value: &str, is_for_voters: bool) -> ComparedSetting {
    ComparedSetting { name: name.into(), value: value.into(), is_for_voters }
}

fn report(facts: &mut HealthFacts, place: usize) -> &mut NodeHealthReport {
    facts.nodes[place - 1].report.as_mut().unwrap()
}

fn job(facts: &mut HealthFacts, place: usize) -> &mut JobsReport {
    report(facts, place).jobs.get_or_insert_default()
}

fn outside(facts: &mut HealthFacts, code: Code) {
    report(facts, 2).outside.push(code.fault("it does not respond".into()));
}

fn stop(facts: &mut HealthFacts, place: usize) {
    (facts.nodes[place - 1].is_reachable, facts.nodes[place - 1].report) = (false, None);
}

fn serve(facts: &mut HealthFacts, not_after_ms: u64, days: u64, is_uploaded: bool) {
    let served = ServedCertificate { host: "a.test".into(), not_after_ms, lifetime_ms: days * DAY_MS, is_uploaded };
    report(facts, 2).served.push(served);
}

fn unrouted(facts: &mut HealthFacts, place: usize, requests: u64) {
    report(facts, place).unrouted.push(UnroutedTraffic { revision: 7, requests, ..Default::default() });
}

fn harmed(facts: &mut HealthFacts, place: usize) {
    report(facts, place).harmed.push(HarmedTraffic {
        revision: 7,
        route: "orders".into(),
        cause: "limited".into(),
        requests: 20,
        failed: 19,
        requests_before: 50,
        failed_before: 0,
    });
}

fn period(days_ago: u64, days_left: u64) -> Validity {
    Validity { not_before_ms: NOW_MS - days_ago * DAY_MS, not_after_ms: NOW_MS + days_left * DAY_MS }
}

/// Each problem as `code node`.
fn after(count: usize, change: impl FnOnce(&mut HealthFacts)) -> Vec<String> {
    let mut facts = healthy(count);
    change(&mut facts);
    problems(&facts).iter().map(|problem| format!("{} {}", problem.code, problem.node).trim().to_owned()).collect()
}

#[test]
fn every_code_has_facts_that_cause_it() {
    for code in Code::ALL {
        let (node, change): (&str, fn(&mut HealthFacts)) = match code {
            // `quoratectl` finds this one.
            Code::NoResponse => continue,
            Code::NoLeader => ("", |it| it.has_leader = false),
            Code::MigrationUnfinished => ("", |it| it.old_level = Some(26)),
            Code::WritesBlocked => ("n1", |it| report(it, 1).disk_low = true),
            Code::StatesDiffer => ("n3", |it| job(it, 1).differing.push("n3".into())),
            Code::CaKeyUnavailable => ("", |it| {
                stop(it, 3);
                (1..=2).for_each(|place| report(it, place).lacks_authority_key = true);
            }),
            Code::ClusterFull => ("", |it| *it = healthy(MEMBERS_MAX)),
            Code::RouteLost => ("", |it| (1..=3).for_each(|place| unrouted(it, place, 2))),
            Code::RouteHarmed => ("", |it| harmed(it, 2)),
            Code::SplitRolledBack => ("", |it| it.rolled_back_splits.push(("shop".into(), 7))),
            Code::CertificateExpired => ("n2", |it| serve(it, NOW_MS, 90, false)),
            Code::ResourcesUnreadable => ("n2", |it| report(it, 2).resources_unreadable = 1),
            Code::NodeDown | Code::NoFailureTolerance => ("n3", |it| stop(it, 3)),
            Code::NodeBehind => ("n3", |it| it.nodes[2].entries_behind = 1),
            Code::NodeSlow => ("n3", |it| it.nodes[2].delays.round_trip = Some(std::time::Duration::from_millis(140))),
            Code::LimitsNearCapacity => ("n2", |it| outside(it, Code::LimitsNearCapacity)),
            Code::TooFewVoters => ("", |it| it.voters_wanted = 5),
            Code::AddressUnreachable => ("n3", |it| it.nodes[2].unreachable_address = Some("typo:7400".into())),
            Code::NoReport => ("n3", |it| it.nodes[2].report = None),
            Code::UnsupportedMix => ("n2", |it| it.nodes[1].release = ("0.14.0".into(), 26)),
            Code::DiskLow => ("n2", |it| report(it, 2).disk_low = true),
            Code::MembershipStuck => ("n3", |it| it.nodes[2].role = NodeRole::Eligible),
            Code::VoteMoved => ("n3", |it| it.former_voters.push("n3".into())),
            Code::DatePending => ("", |it| it.date_step_ms = Some(DAY_MS)),
            Code::ClockOff => ("n2", |it| it.nodes[1].clock_offset_ms = Some(-1_001)),
            Code::SettingsDiffer => ("n1", |it| report(it, 1).settings = vec![setting("timing", "wan", false)]),
            Code::SecretsUnreadable => ("n2", |it| report(it, 2).secrets_unreadable = 1),
            Code::EncryptionMixed => ("n1", |it| report(it, 2).encryption_key_ids = vec!["a".into()]),
            Code::EncryptionKeysDiffer => ("n1", |it| {
                (1..=3).for_each(|place| report(it, place).encryption_key_ids = vec!["a".into()]);
                report(it, 1).encryption_key_ids.push("b".into());
            }),
            Code::KeyFileUnusable => ("n2", |it| outside(it, Code::KeyFileUnusable)),
            Code::CertificateNotServed => ("n2", |it| report(it, 2).unserved.push(UnservedCertificate::default())),
            Code::CertificateOrderFailed => ("", |it| it.failed_orders.push(Default::default())),
            Code::CertificateExpiring => ("n2", |it| serve(it, NOW_MS + 5 * DAY_MS, 6, true)),
            Code::NodeCertificateExpiring => ("n2", |it| it.nodes[1].certificate_end_ms = Some(NOW_MS + DAY_MS)),
            Code::CaExpiring => ("", |it| it.authority.active = Some(period(3_600, 50))),
            Code::CaRotationStuck => ("n3", |it| {
                (it.authority.retiring_since_ms, it.nodes[2].has_other_authority) = (Some(NOW_MS - DAY_MS), true);
            }),
            Code::AdminAccessExpiring => ("", |it| it.admins_end_ms = Some(NOW_MS + 20 * DAY_MS)),
            Code::OperatorExpiring => ("", |it| it.operators.push(("ci".into(), period(80, 10)))),
            Code::ProtectionIneffective => ("", |it| it.unprotected.push("routes.admin.paths[0]: literal".into())),
            Code::BackupFailing => ("n2", |it| job(it, 2).backup_error = "full".into()),
            Code::BackupOverdue => ("n1", |it| job(it, 1).backup_late_ms = DAY_MS),
            Code::SuspensionsCapped => ("", |it| it.capped_rules.push(("scrapers".into(), 20))),
            Code::NoticesUndelivered => ("", |it| it.oldest_notice_ms = Some(NOW_MS - DAY_MS)),
            Code::LogUnavailable => ("n2", |it| outside(it, Code::LogUnavailable)),
            Code::NamesUnresolved => ("n2", |it| outside(it, Code::NamesUnresolved)),
            Code::LogStalled => ("n2", |it| outside(it, Code::LogStalled)),
            Code::ListenerClosed => ("n2", |it| outside(it, Code::ListenerClosed)),
            Code::HeaderDropped => ("n2", |it| outside(it, Code::HeaderDropped)),
            Code::SecretFileUnreadable => ("n2", |it| outside(it, Code::SecretFileUnreadable)),
            Code::IssuerWithoutKeys => ("n2", |it| outside(it, Code::IssuerWithoutKeys)),
            Code::CollectorFailing => ("n2", |it| outside(it, Code::CollectorFailing)),
            Code::OldNodesRunning => ("n2", |it| outside(it, Code::OldNodesRunning)),
            Code::StatesNotCompared => ("n1", |it| job(it, 1).comparison_late_ms = DAY_MS),
            Code::RecordsCrowded => {
                ("", |it| it.record_crowding = Some(machine::usage_ledger::RecordCrowding::Records(19, 20)))
            }
        };
        let (found, expected) = (after(3, change), format!("{} {node}", code.description().code));
        assert!(found.iter().any(|one| one == expected.trim()), "{expected}: {found:?}");
    }
}

#[test]
fn small_clusters_and_changes_in_progress_are_ok() {
    for count in [1, 3, 4, 5] {
        assert_eq!(after(count, |_| {}), [""; 0]);
    }
    let harmless: [fn(&mut HealthFacts); 8] = [
        |it| (it.nodes[2].role, it.nodes[2].joined_ms, it.is_changing_voters) = (NodeRole::Eligible, NOW_MS, true),
        |it| (it.authority.retiring_since_ms, it.nodes[2].has_other_authority) = (Some(NOW_MS), true),
        |it| it.authority.retiring_since_ms = Some(NOW_MS - DAY_MS),
        |it| serve(it, NOW_MS + 5 * DAY_MS, 6, false),
        |it| it.operators.push(("contractor".into(), period(0, 1))),
        |it| unrouted(it, 1, 4),
        // A node of an older release, and the findings of a former leader.
        |it| *report(it, 1) = NodeHealthReport::default(),
        |it| *job(it, 2) = JobsReport { backup_late_ms: DAY_MS, notice_error: "x".into(), ..Default::default() },
    ];
    for (place, change) in harmless.into_iter().enumerate() {
        assert_eq!(after(3, change), [""; 0], "change {place}");
    }
}

#[test]
fn a_harmed_route_is_one_problem_for_all_nodes_and_names_its_revision() {
    let mut facts = healthy(3);
    (1..=2).for_each(|place| harmed(&mut facts, place));
    let found = Vec::from_iter(problems(&facts).into_iter().map(|it| (it.route, it.revision, it.message)));
    let message = "since revision 7, 38 of 40 requests to orders were rejected by a limit (before: 0 of 100)";
    assert_eq!(found, [("orders".to_owned(), 7, message.to_owned())]);
}

#[test]
fn a_node_without_a_vote_costs_no_failure_tolerance() {
    assert_eq!(after(4, |it| stop(it, 4)), ["node_down n4"]);
}

#[test]
fn the_settings_of_leader_jobs_are_not_compared_on_learners() {
    let differ = |role| {
        after(4, |it| {
            it.nodes[3].role = role;
            (1..=4)
                .for_each(|place| report(it, place).settings.push(setting("backup", &(place / 4).to_string(), true)));
        })
    };
    assert_eq!(differ(NodeRole::Eligible), ["settings_differ n4"]);
    assert_eq!(differ(NodeRole::Learner), [""; 0]);
}

#[test]
fn low_disks_block_writes_on_half_of_the_voters() {
    assert_eq!(after(3, |it| report(it, 2).disk_low = true), ["disk_low n2"]);
    assert_eq!(after(2, |it| report(it, 2).disk_low = true), ["writes_blocked n2", "too_few_voters", "disk_low n2"]);
}

#[test]
fn only_a_node_without_a_vote_must_join_again_after_its_certificate_has_expired() {
    for (role, must_join) in [(NodeRole::Eligible, true), (NodeRole::Voter, false)] {
        let mut facts = healthy(4);
        stop(&mut facts, 4);
        (facts.nodes[3].role, facts.nodes[3].certificate_end_ms) = (role, Some(NOW_MS));
        assert_eq!(problems(&facts).iter().any(|problem| problem.message.contains("join it again")), must_join);
    }
}
