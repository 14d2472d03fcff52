//! Finds the problems in the facts. This is the only place that judges the cluster's health, and it is pure.
//!
//! INVARIANT: without a problem, a key can be revoked, and a node can join and serve.
//! `every_code_has_facts_that_cause_it` watches that no row of the table is unused.

#[cfg(test)]
mod tests;

use super::facts::{HealthFacts, NodeFacts, NodeRole};
use machine::usage_ledger::RecordCrowding;
use machine::{FEATURE_LEVEL_MIN, cap::MEMBERS_MAX, settings::Settings};
use pki::{certificate::Validity, outside::time};
use proto::{
    admin::HealthProblem,
    health::HealthCode as Code,
    judge::{FAILED_MIN, Regression},
    peer::{NodeHealthReport, UnroutedTraffic},
};
use std::collections::BTreeMap;
use units::{Span, credentials::redacted};

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// A node whose clock is off by more than this does not lead while another one can.
const CLOCK_OFFSET_MS_MAX: u64 = 1_000;
/// A node is slow once its delays take this much of the room.
const ROOM_PERCENT_MAX: u64 = 50;
/// How long after a join the voters may still be changing.
const JOIN_MS: u64 = MINUTE_MS;
/// How long a CA rotation may take until it can be finished. Nodes renew within a minute.
const ROTATION_MS: u64 = 2 * MINUTE_MS;
/// Maximum problems with one code: one for each member.
const PER_CODE_MAX: usize = MEMBERS_MAX;

/// All problems, in no defined order.
pub(super) fn problems(facts: &HealthFacts) -> Vec<HealthProblem> {
    let mut found = FoundProblems::default();
    for rule in
        [consensus, membership, nodes, delays, disks, settings, authority, operators, certificates, jobs, traffic]
    {
        rule(facts, &mut found);
    }
    encryption(facts, &mut found);
    found.0.into_values().flatten().collect()
}

/// The traffic that has lost its route, summed over all nodes.
pub(super) fn lost_routes(facts: &HealthFacts) -> Vec<UnroutedTraffic> {
    let mut sums: BTreeMap<(u64, &str), UnroutedTraffic> = BTreeMap::new();
    for one in facts.reports().flat_map(|(_, report)| &report.unrouted) {
        let sum = sums.entry((one.revision, &one.route)).or_insert(UnroutedTraffic { requests: 0, ..one.clone() });
        sum.requests = sum.requests.saturating_add(one.requests);
    }
    sums.into_values().rev().filter(|sum| sum.requests >= FAILED_MIN).collect()
}

/// What the nodes have found harmed, summed for each revision and route. The newest revision comes first.
fn harmed_routes(facts: &HealthFacts) -> Vec<(u64, Regression)> {
    let mut sums: BTreeMap<(u64, &str), Regression> = BTreeMap::new();
    for one in facts.reports().flat_map(|(_, report)| &report.harmed) {
        let none = Regression { route: one.route.clone(), cause: one.cause.clone(), ..Regression::default() };
        let sum = sums.entry((one.revision, &one.route)).or_insert(none);
        sum.requests = sum.requests.saturating_add(one.requests);
        sum.failed = sum.failed.saturating_add(one.failed);
        sum.requests_before = sum.requests_before.saturating_add(one.requests_before);
        sum.failed_before = sum.failed_before.saturating_add(one.failed_before);
    }
    sums.into_iter().rev().map(|((revision, _), sum)| (revision, sum)).collect()
}

#[derive(Default)]
struct FoundProblems(BTreeMap<Code, Vec<HealthProblem>>);

impl FoundProblems {
    fn add(&mut self, code: Code, node: &str, message: impl AsRef<str>) {
        self.push(code, code.problem(node, redacted(message.as_ref())));
    }

    /// Adds a problem that a revision has caused on a route.
    fn add_of_route(&mut self, code: Code, route: &str, revision: u64, message: &str) {
        self.push(code, HealthProblem { route: route.to_owned(), revision, ..code.problem("", redacted(message)) });
    }

    fn push(&mut self, code: Code, problem: HealthProblem) {
        let same = self.0.entry(code).or_default();
        if same.len() < PER_CODE_MAX {
            same.push(problem);
        }
    }
}

fn consensus(facts: &HealthFacts, found: &mut FoundProblems) {
    let (voters, needed) = (facts.voters().count(), facts.voters().count() / 2 + 1);
    if !facts.has_leader {
        let silent: Vec<&str> = facts.voters().filter(|node| !node.is_reachable).map(|node| &*node.name).collect();
        let why = match silent.as_slice() {
            [] => format!("{needed} of {voters} voters must agree on one"),
            [one] => format!("{needed} of {voters} voters must respond, and {one} does not"),
            several => format!("{needed} of {voters} voters must respond, and {} do not", list(several)),
        };
        found.add(Code::NoLeader, "", format!("{} reaches no leader, so nothing can be changed: {why}", facts.here));
        return;
    }
    if let Some(level) = facts.old_level {
        let message = format!("the cluster is at feature level {level}, so its upgraded nodes serve no request");
        found.add(Code::MigrationUnfinished, "", message);
    }
    let missing: Vec<&str> =
        facts.voters().filter(|node| !node.is_reachable || node.entries_behind > 0).map(|node| &*node.name).collect();
    if !missing.is_empty() && voters.saturating_sub(missing.len()) <= needed {
        let message = format!("without {}, the cluster stops if one more of its {voters} voters fails", list(&missing));
        found.add(Code::NoFailureTolerance, only(&missing), message);
    }
    if let Some(step_ms) = facts.date_step_ms {
        let next = if facts.date_needs_admin { "waits for an admin" } else { "follows within 15 minutes" };
        found.add(
            Code::DatePending,
            "",
            format!("the clocks have stepped forward by {}, and the date {next}", span(step_ms)),
        );
    }
    if let Some(crowding) = &facts.record_crowding {
        let message = match crowding {
            RecordCrowding::Records(count, most) => format!("the cluster has {count} of at most {most} usage records"),
            RecordCrowding::Subjects(count, most) => format!("{count} of at most {most} subjects have usage records"),
            RecordCrowding::OneSubject(limit, most) => format!("a subject of {limit} has nearly {most} usage records"),
        };
        found.add(Code::RecordsCrowded, "", message);
    }
}

fn membership(facts: &HealthFacts, found: &mut FoundProblems) {
    let is_new = |node: &NodeFacts| facts.age_ms(node.joined_ms) < JOIN_MS;
    let lacks_voters = facts.has_leader && facts.voters().count() < facts.voters_wanted;
    let waiting = facts.nodes.iter().find(|node| node.role == NodeRole::Eligible && node.is_reachable && !is_new(node));
    if !facts.membership_held.is_empty() {
        let leaving: Vec<&str> = facts.nodes.iter().filter(|node| node.is_leaving).map(|node| &*node.name).collect();
        found.add(
            Code::MembershipStuck,
            only(&leaving),
            format!("the voters cannot change: {}", facts.membership_held),
        );
    } else if facts.is_changing_voters && !facts.nodes.iter().any(is_new) {
        found.add(Code::MembershipStuck, "", "a change of voters has begun, and does not finish");
    } else if let Some(NodeFacts { name, .. }) = waiting.filter(|_| lacks_voters) {
        found.add(Code::MembershipStuck, name, format!("the cluster needs another voter, and {name} has no vote yet"));
    }
    let is_first_node = !facts.has_grown && facts.voters_wanted == usize::from(Settings::default().voters);
    if !is_first_node && facts.eligible < facts.voters_wanted {
        let message = format!(
            "the cluster is set to {} voters, but only {} of its members may vote",
            facts.voters_wanted, facts.eligible
        );
        found.add(Code::TooFewVoters, "", message);
    }
    if facts.nodes.len() >= MEMBERS_MAX {
        found.add(Code::ClusterFull, "", format!("the cluster has its maximum of {MEMBERS_MAX} members"));
    }
    for name in &facts.former_voters {
        found.add(Code::VoteMoved, name, format!("{name} was down for too long, and its vote has moved to a spare"));
    }
}

fn nodes(facts: &HealthFacts, found: &mut FoundProblems) {
    for node in facts.nodes.iter().filter(|node| !node.is_leaving) {
        let name = &node.name;
        // Without a leader, an upgraded node cannot report its new release.
        if let (version, ..FEATURE_LEVEL_MIN) = &node.release
            && facts.has_leader
            && node.is_reachable
        {
            found.add(Code::UnsupportedMix, name, format!("{name} runs {version}, but its peers need 0.15.0 or later"));
        }
        if let Some(address) = &node.unreachable_address {
            found.add(Code::AddressUnreachable, name, format!("{name} runs, but cannot be dialed at {address}"));
            // Its silence and its lag have this cause.
            if node.report.is_none() {
                continue;
            }
        }
        if !node.is_reachable {
            let whom = if facts.has_leader { "the leader" } else { &facts.here };
            let has_expired = node.certificate_end_ms.is_some_and(|end_ms| end_ms <= facts.now_ms);
            let cause = if has_expired && node.role < NodeRole::Voter && !facts.authority.is_external {
                ", and its certificate has expired: remove it, and join it again"
            } else {
                ""
            };
            found.add(Code::NodeDown, name, format!("{name} has no contact with {whom}{cause}"));
            continue;
        }
        if node.entries_behind > 0 {
            let entries = if node.entries_behind == 1 { "entry" } else { "entries" };
            found.add(Code::NodeBehind, name, format!("{name} stays {} log {entries} behind", node.entries_behind));
        } else if facts.has_leader && node.report.as_ref().is_some_and(|report| report.rejects_requests) {
            found.add(Code::NodeBehind, name, format!("{name} is not ready, and rejects requests"));
        }
        // A clock that has made the pending step may be right.
        let step_ms = facts.date_step_ms.and_then(|ms| i64::try_from(ms).ok()).unwrap_or(0);
        let is_off = |ms: &i64| ms.unsigned_abs().min(ms.abs_diff(step_ms)) > CLOCK_OFFSET_MS_MAX;
        if let Some(offset_ms) = node.clock_offset_ms.filter(is_off) {
            let (size, way) = (span(offset_ms.unsigned_abs()), if offset_ms > 0 { "ahead of" } else { "behind" });
            found.add(Code::ClockOff, name, format!("the clock of {name} is {size} {way} the cluster's"));
        }
        if let Some(end_ms) = node.certificate_end_ms.filter(|end_ms| facts.left_ms(*end_ms) < 5 * DAY_MS) {
            found.add(Code::NodeCertificateExpiring, name, format!("the certificate of {name} {}", facts.ends(end_ms)));
        }
        let Some(NodeHealthReport { secrets_unreadable: secrets, resources_unreadable: resources, .. }) = node.report
        else {
            // Without a leader, a node that is being removed gets no reports, and this one has just responded.
            if facts.has_leader {
                found.add(Code::NoReport, name, format!("{name} does not respond to {}", facts.here));
            }
            continue;
        };
        for fault in node.report.iter().flat_map(|report| &report.outside) {
            if let Some(code) = Code::named(&fault.code) {
                found.add(code, name, format!("{name}: {}", fault.message));
            }
        }
        if secrets > 0 {
            found.add(Code::SecretsUnreadable, name, format!("{name} cannot decrypt {secrets} of the secrets"));
        }
        if resources > 0 {
            found.add(Code::ResourcesUnreadable, name, format!("{name} cannot read {resources} of the resources"));
        }
    }
}

fn delays(facts: &HealthFacts, found: &mut FoundProblems) {
    let room = facts.timing.room();
    let leader = facts.nodes.iter().find(|node| node.role == NodeRole::Leader).map_or("", |node| &node.name);
    for NodeFacts { name, delays, .. } in facts.nodes.iter().filter(|node| node.role >= NodeRole::Eligible) {
        let percent = room.percent_used(*delays);
        if percent > ROOM_PERCENT_MAX {
            let parts = [
                delays.round_trip.map(|took| format!("a round trip of {} ms to {leader}", took.as_millis())),
                delays.sync.map(|took| format!("syncs of {} ms", took.as_millis())),
            ];
            let parts = Vec::from_iter(parts.into_iter().flatten()).join(" and ");
            found.add(
                Code::NodeSlow,
                name,
                format!("{name} has {parts}, which is {percent} % of what `timing` allows"),
            );
        }
    }
}

fn disks(facts: &HealthFacts, found: &mut FoundProblems) {
    let low: Vec<&NodeFacts> = facts.reports().filter(|(_, report)| report.disk_low).map(|(node, _)| node).collect();
    for NodeFacts { name, .. } in &low {
        found.add(Code::DiskLow, name, format!("the disk of {name} is nearly full"));
    }
    let voters: Vec<&str> = low.iter().filter(|node| node.role >= NodeRole::Voter).map(|node| &*node.name).collect();
    let is_half = !voters.is_empty() && voters.len() * 2 >= facts.voters().count();
    if is_half || low.iter().any(|node| node.role == NodeRole::Leader) {
        let message = format!(
            "large admin writes are rejected, and small ones use a reserve, because disk space is low on {}",
            list(&voters)
        );
        found.add(Code::WritesBlocked, only(&voters), message);
    }
}

/// Names the nodes that differ from the most common value. In a tie, the leader's value counts as that.
fn settings(facts: &HealthFacts, found: &mut FoundProblems) {
    let mut all: BTreeMap<&str, BTreeMap<&str, Vec<&NodeFacts>>> = BTreeMap::new();
    for (node, report) in facts.reports() {
        for one in report.settings.iter().filter(|one| !one.is_for_voters || node.role >= NodeRole::Eligible) {
            all.entry(&one.name).or_default().entry(&one.value).or_default().push(node);
        }
    }
    for (setting, values) in all {
        let common = values.iter().max_by_key(|(_, nodes)| (nodes.len(), nodes.iter().map(|node| node.role).max()));
        let Some((common, Some(other))) = common.map(|(value, nodes)| (value, nodes.first())) else { continue };
        for (value, nodes) in values.iter().filter(|(value, _)| *value != common) {
            for NodeFacts { name, .. } in nodes {
                let message = format!("`{setting}` is {value} on {name}, but {common} on {}", other.name);
                found.add(Code::SettingsDiffer, name, message);
            }
        }
    }
}

/// Names the plain nodes beside encrypted ones, and those whose keys differ from the most common ones.
fn encryption(facts: &HealthFacts, found: &mut FoundProblems) {
    let mut by_keys: BTreeMap<String, Vec<&NodeFacts>> = BTreeMap::new();
    for (node, report) in facts.reports() {
        by_keys.entry(report.encryption_key_ids.join(", ")).or_default().push(node);
    }
    let plain = by_keys.remove("").unwrap_or_default();
    let common = by_keys.iter().max_by_key(|(_, nodes)| (nodes.len(), nodes.iter().map(|node| node.role).max()));
    let Some((common, Some(other))) = common.map(|(keys, nodes)| (keys, nodes.first())) else { return };
    for NodeFacts { name, .. } in plain {
        let message =
            format!("{name} encrypts neither its data nor the backups that it makes, but {} does", other.name);
        found.add(Code::EncryptionMixed, name, message);
    }
    for (keys, nodes) in by_keys.iter().filter(|(keys, _)| *keys != common) {
        for NodeFacts { name, .. } in nodes {
            let message = format!("the key ids are {keys} on {name}, but {common} on {}", other.name);
            found.add(Code::EncryptionKeysDiffer, name, message);
        }
    }
}

fn authority(facts: &HealthFacts, found: &mut FoundProblems) {
    let authority = &facts.authority;
    let may_sign =
        |node: &NodeFacts| node.is_reachable && node.report.as_ref().is_none_or(|it| !it.lacks_authority_key);
    if facts.has_leader && !authority.is_external && !facts.voters().any(may_sign) {
        found.add(Code::CaKeyUnavailable, "", "no reachable voter holds the key of the CA, so no node can join");
    }
    if let Some(active) = authority.active.filter(|active| facts.is_ending(*active, 90 * DAY_MS)) {
        found.add(Code::CaExpiring, "", format!("the cluster's CA {}", facts.ends(active.not_after_ms)));
    }
    let is_late = |since_ms: Option<u64>| since_ms.is_some_and(|since_ms| facts.age_ms(since_ms) > ROTATION_MS);
    if is_late(authority.incoming_since_ms) {
        found.add(Code::CaRotationStuck, "", "a rotation was interrupted: the new CA is trusted, but does not sign");
    }
    if is_late(authority.retiring_since_ms) {
        for NodeFacts { name, .. } in facts.nodes.iter().filter(|node| node.has_other_authority && !node.is_leaving) {
            found.add(
                Code::CaRotationStuck,
                name,
                format!("{name} is not known to have a certificate from the new CA"),
            );
        }
    }
}

fn operators(facts: &HealthFacts, found: &mut FoundProblems) {
    if let Some(end_ms) = facts.admins_end_ms.filter(|end_ms| facts.left_ms(*end_ms) < 21 * DAY_MS) {
        let message = match end_ms {
            0 => "every admin is revoked".to_owned(),
            _ => format!("the last admin certificate {}", facts.ends(end_ms)),
        };
        found.add(Code::AdminAccessExpiring, "", message);
    }
    for (name, validity) in facts.operators.iter().filter(|(_, validity)| facts.is_ending(*validity, 14 * DAY_MS)) {
        let message = format!("the certificate of the operator {name} {}", facts.ends(validity.not_after_ms));
        found.add(Code::OperatorExpiring, "", message);
    }
}

fn certificates(facts: &HealthFacts, found: &mut FoundProblems) {
    let mut ending: BTreeMap<(u64, &str), Vec<&str>> = BTreeMap::new();
    for (NodeFacts { name, .. }, report) in facts.reports() {
        for one in &report.unserved {
            let message = format!("{name} does not serve the stored certificate {}: {}", one.name, one.reason);
            found.add(Code::CertificateNotServed, name, message);
        }
        if report.has_unusable_certificate_files {
            let message = format!("{name} cannot use some files of its HTTPS listener: `quorate check` names them");
            found.add(Code::CertificateNotServed, name, message);
        }
        for one in &report.served {
            let warning_ms = if one.is_uploaded { 14 * DAY_MS } else { (one.lifetime_ms / 6).min(14 * DAY_MS) };
            if facts.left_ms(one.not_after_ms) <= warning_ms {
                ending.entry((one.not_after_ms, &one.host)).or_default().push(name);
            }
        }
    }
    for ((end_ms, host), nodes) in ending {
        let code = if end_ms <= facts.now_ms { Code::CertificateExpired } else { Code::CertificateExpiring };
        found.add(code, only(&nodes), format!("the certificate for {host} on {} {}", list(&nodes), facts.ends(end_ms)));
    }
    if let Some(name) = &facts.certificate_without_listener {
        let message = format!("the certificate {name} is stored, but no node has the setting `gateway_tls.bind`");
        found.add(Code::CertificateNotServed, "", message);
    }
    for (name, error) in &facts.failed_orders {
        found.add(Code::CertificateOrderFailed, "", format!("the certificate {name} was not issued: {error}"));
    }
}

fn jobs(facts: &HealthFacts, found: &mut FoundProblems) {
    let is_running = |name: &&String| facts.nodes.iter().any(|node| node.name == **name && node.is_reachable);
    let mut notices = facts
        .oldest_notice_ms
        .filter(|at_ms| facts.age_ms(*at_ms) > MINUTE_MS)
        .map(|at_ms| ("", format!("a notice has been waiting for {}", span(facts.age_ms(at_ms)))));
    for (node, jobs) in facts.reports().filter_map(|(node, report)| Some((node, report.jobs.as_ref()?))) {
        let name = &node.name;
        if node.role >= NodeRole::Eligible && !jobs.backup_error.is_empty() {
            found.add(Code::BackupFailing, name, format!("{name} cannot make backups: {}", jobs.backup_error));
        }
        if node.role != NodeRole::Leader {
            continue;
        }
        if jobs.backup_late_ms > 10 * MINUTE_MS {
            found.add(Code::BackupOverdue, name, format!("a backup has been due for {}", span(jobs.backup_late_ms)));
        }
        if !jobs.notice_error.is_empty() {
            notices = Some((name, format!("{name} cannot deliver notices to the webhook: {}", jobs.notice_error)));
        }
        if jobs.comparison_late_ms > 3 * MINUTE_MS {
            let message =
                format!("a comparison of the nodes' states has been due for {}", span(jobs.comparison_late_ms));
            found.add(Code::StatesNotCompared, name, message);
        }
        for other in jobs.uncompared.iter().filter(is_running) {
            found.add(Code::StatesNotCompared, other, format!("{other} does not send the digest of its state"));
        }
        for other in jobs.differing.iter().filter(is_running) {
            found.add(Code::StatesDiffer, other, format!("the state of {other} differs from that of the other nodes"));
        }
    }
    if let Some((node, message)) = notices {
        found.add(Code::NoticesUndelivered, node, message);
    }
}

fn traffic(facts: &HealthFacts, found: &mut FoundProblems) {
    for UnroutedTraffic { revision, route, requests, example } in lost_routes(facts) {
        let message = format!(
            "revision {revision} took {example} from the route {route}: at least {requests} such requests found no \
             route in the last minute"
        );
        found.add_of_route(Code::RouteLost, &route, revision, &message);
    }
    for (revision, harm) in harmed_routes(facts) {
        let message = format!("since revision {revision}, {}", harm.sentence());
        found.add_of_route(Code::RouteHarmed, &harm.route, revision, &message);
    }
    for (route, revision) in &facts.rolled_back_splits {
        let message = format!("the split of the route {route} was rolled back: all its requests go to `rollback.to`");
        found.add_of_route(Code::SplitRolledBack, route, *revision, &message);
    }
    for finding in &facts.unprotected {
        found.add(Code::ProtectionIneffective, "", finding);
    }
    for (rule, most) in &facts.capped_rules {
        let message =
            format!("the rule {rule} has reached its `suspended_max` of {most}, and suspends no more callers");
        found.add(Code::SuspensionsCapped, "", message);
    }
}

impl HealthFacts {
    fn voters(&self) -> impl Iterator<Item = &NodeFacts> {
        self.nodes.iter().filter(|node| node.role >= NodeRole::Voter)
    }

    fn reports(&self) -> impl Iterator<Item = (&NodeFacts, &NodeHealthReport)> {
        self.nodes.iter().filter_map(|node| Some((node, node.report.as_ref()?)))
    }

    const fn age_ms(&self, since_ms: u64) -> u64 {
        self.now_ms.saturating_sub(since_ms)
    }

    const fn left_ms(&self, end_ms: u64) -> u64 {
        end_ms.saturating_sub(self.now_ms)
    }

    /// Whether a period ends within this time, and is in its last sixth. A short period is not a problem from its start.
    fn is_ending(&self, period: Validity, within_ms: u64) -> bool {
        self.left_ms(period.not_after_ms) <= within_ms.min(period.not_after_ms.saturating_sub(period.not_before_ms) / 6)
    }

    fn ends(&self, end_ms: u64) -> String {
        format!("{} at {}", if end_ms > self.now_ms { "expires" } else { "expired" }, time(end_ms / 1_000 * 1_000))
    }
}

/// The node to name in a problem that these nodes cause.
const fn only<'n>(names: &[&'n str]) -> &'n str {
    if let [one] = names { one } else { "" }
}

/// `a, b and c`
fn list(names: &[&str]) -> String {
    match names {
        [first @ .., last] if !first.is_empty() => format!("{} and {last}", first.join(", ")),
        _ => names.concat(),
    }
}

/// Rounds to the largest unit that fits twice.
fn span(ms: u64) -> Span {
    let unit = [DAY_MS, 60 * MINUTE_MS, MINUTE_MS, 1_000].into_iter().find(|unit| ms >= 2 * unit).unwrap_or(1);
    Span::from_ms(ms.saturating_add(unit / 2) / unit * unit)
}
