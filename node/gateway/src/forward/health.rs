//! Target health, shared by all workers of the node.
//!
//! A target is skipped while the upstream's health check fails, and after requests to it have failed. Client requests
//! are not used to probe it: the node connects to it or runs the check, and only then sends requests again, with a slow
//! start. If no target is healthy, requests try them anyway, since the check itself may be at fault.
//!
//! A target that joins a healthy one waits for its first check. Targets that begin together, as at a node's start, count as
//! healthy until that check fails: otherwise the first to pass would get all requests.
//!
//! A target that responds with errors is a separate matter: [`comparison`] ejects it for a time, and client requests then
//! try it again.

pub(crate) mod comparison;
mod error_ejection;
mod probe;

pub(crate) use probe::check;

use super::{
    connect_cause::ConnectCause,
    credential::{UpstreamCertificate, UpstreamCredential},
    discovery::{Discovery, TARGETS_MAX, UpstreamHosts},
    reported::{ReportedAddresses, ReportedServers},
    throttle::{Throttle, UpstreamLoad},
};
use crate::io::secret::SecretSource;
use error_ejection::ErrorEjections;
use machine::Registry;
use metrics::gauge;
use parking_lot::Mutex;
use reasons::Reason;
use resolver::RemoteHost;
use resources::compile::{CompiledTarget, CompiledUpstream, HandshakeFailure};
use std::{
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU8, AtomicU32, AtomicU64,
            Ordering::{AcqRel, Relaxed},
        },
    },
    time::Duration,
};

/// Initial delay before a failed target is probed. It doubles with each further failure.
const RETURN_MIN_US: u64 = 500_000;
/// Maximum delay before a failed target is probed.
const RETURN_MAX_US: u64 = 10_000_000;
/// Consecutive requests without a response after which a target is skipped although it accepts connections.
const UNANSWERED_MAX: u32 = 5;
/// Consecutive failed checks before a target that has passed one is skipped. A single failure may be just a lost packet.
const FAILED_CHECKS_MAX: u32 = 2;
/// Over this time, a recovered target's share of requests grows from a tenth to its full share.
const SLOW_START_US: u64 = 10_000_000;
/// The due time while a check is running or none is scheduled.
pub(crate) const NOT_DUE: u64 = u64::MAX;
/// The time of a target's last response is this precise, so that the workers rarely write to their shared cache line.
const ANSWERED_STEP_US: u64 = 1_000;

/// The verdicts of the health check. Before its first result, a target is `PRESUMED` healthy, or is `HELD_BACK`.
const PRESUMED: u8 = 0;
const PASSING: u8 = 1;
const HELD_BACK: u8 = 2;
const FAILING: u8 = 3;

/// The targets of all upstreams, in the order of the compiled resources, and the reports that they were built from.
#[derive(Default)]
pub(crate) struct NodeTargets(Vec<Arc<UpstreamTargets>>, ReportedAddresses);

/// The targets of one upstream.
pub(crate) struct UpstreamTargets {
    /// The upstream as its document defines it.
    document: Arc<CompiledUpstream>,
    /// The upstream including the servers that were discovered or reported.
    pub(crate) upstream: Arc<CompiledUpstream>,
    reported: ReportedServers,
    credential: Option<Arc<UpstreamCredential>>,
    pub(super) certificate: Option<Arc<UpstreamCertificate>>,
    /// `None` if the upstream has no concurrency limit.
    throttle: Option<Arc<Throttle>>,
    pub(super) hosts: UpstreamHosts,
    /// Whether the first lookup of a `dns://` or `srv://` name, or the first report, was awaited when this was built.
    awaits_lookup: bool,
    /// Whether the targets that came with this change, or that its lookup finds, wait for their first check.
    holds_back_new: bool,
    errors: ErrorEjections,
    /// In the order of `upstream.targets`.
    pub(crate) targets: Vec<Arc<TargetHealth>>,
}

/// The node's health state for one target.
#[derive(Default)]
pub(crate) struct TargetHealth {
    /// The verdict of the upstream's check, such as [`PASSING`].
    verdict: AtomicU8,
    /// When the target last began a response, on any worker.
    answered_us: AtomicU64,
    /// When a connection to a reported address last failed, or 0.
    unreachable_us: AtomicU64,
    /// Whether requests have failed and the target has not been seen to recover since.
    pub(crate) fails_requests: AtomicBool,
    /// How often the target has failed since it last responded to a request. Determines the backoff.
    failures: AtomicU32,
    /// Consecutive requests without a response.
    unanswered: AtomicU32,
    failed_checks: AtomicU32,
    pub(crate) next_check_us: AtomicU64,
    /// When the target last recovered; 0 if it has never been skipped.
    back_since_us: AtomicU64,
    /// Why the target is skipped, and since when on the boot clock.
    pub(super) away: Mutex<Option<(Reason, u64)>>,
    /// The last TLS handshake that failed. It is read only for a failure with that reason, so it is never cleared.
    pub(super) handshake: Mutex<Option<Arc<HandshakeFailure>>>,
}

/// Requests go to the targets of the lowest rank.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum TargetRank {
    Healthy,
    /// The target waits for its first check.
    Unchecked,
    Ejected,
}

/// A target as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetStatus {
    /// The upstream's name.
    pub upstream: Arc<str>,
    /// `https://10.0.0.5:8443`
    pub target: Arc<str>,
    /// If the target is skipped: a one-word reason, and how long it has been skipped.
    pub away: Option<(Reason, Duration)>,
    /// What else is known about the reason.
    pub cause: Option<ConnectCause>,
    /// Whether the target waits for its first check.
    pub is_unchecked: bool,
    /// Whether the target gets requests, but has not responded to one or passed a check yet.
    pub is_untried: bool,
}

impl NodeTargets {
    /// Builds the targets of these upstreams. A target keeps its health state when its upstream's document is edited,
    /// unless a health check is added, removed or moved to another port.
    pub(crate) fn of(
        upstreams: &[Arc<CompiledUpstream>],
        addresses: ReportedAddresses,
        before: &Self,
        discovery: &Discovery,
    ) -> Self {
        let known = |name: &str| {
            before.0.binary_search_by(|of| of.upstream.name.as_str().cmp(name)).ok().and_then(|at| before.0.get(at))
        };
        let build = |upstream: &Arc<CompiledUpstream>| {
            let known = known(upstream.name.as_str());
            let failed = known.into_iter().flat_map(|of| of.failed_addresses());
            let reported = addresses.servers_of(upstream, known.map(|of| &of.reported), failed);
            let same = known.filter(|of| Arc::ptr_eq(&of.document, upstream) && of.reported == reported);
            if let Some(same) = same.filter(|of| of.upstream.names.is_empty()) {
                return Arc::clone(same);
            }
            let (awaits_lookup, complete) = match reported.complete(upstream, TARGETS_MAX) {
                Some(complete) => (reported.is_awaited(), Some(complete)),
                // In this order: a lookup that ends in between must not look as if it had found none.
                None => (discovery.awaits_lookup(upstream), discovery.complete(upstream)),
            };
            if let Some(same) =
                same.filter(|of| of.has_servers_of(complete.as_ref()) && of.awaits_lookup == awaits_lookup)
            {
                return Arc::clone(same);
            }
            let (document, before) = (Arc::clone(upstream), known.map(|of| &**of));
            let new = UpstreamTargets::new(document, complete, awaits_lookup, before, discovery);
            new.count();
            Arc::new(UpstreamTargets { reported, ..new })
        };
        let all = upstreams.iter().map(build).collect();
        let gone = before.0.iter().filter(|of| {
            let name = of.upstream.name.as_str();
            upstreams.binary_search_by(|upstream| upstream.name.as_str().cmp(name)).is_err()
        });
        gone.for_each(|of| of.set_gauges(0, 0));
        Self(all, addresses)
    }

    /// The reports that this was built from.
    pub(crate) const fn addresses(&self) -> &ReportedAddresses {
        &self.1
    }

    /// Whether nothing has changed.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.1.is_same(&other.1)
            && self.0.len() == other.0.len()
            && self.0.iter().zip(&other.0).all(|(one, other)| Arc::ptr_eq(one, other))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<UpstreamTargets>> {
        self.0.iter()
    }

    /// Whether the use of some upstream's reports may change without a new report.
    pub(crate) fn have_unsettled_reports(&self) -> bool {
        self.0.iter().any(|of| of.reported.is_temporary() || of.failed_addresses().next().is_some())
    }

    pub(crate) fn have_credentials(&self) -> bool {
        self.0.iter().any(|of| of.credential.is_some() || of.upstream.client_identity.is_some())
    }

    /// Resolves the credentials of all upstreams. May read files.
    pub(crate) fn find_credentials(&self, registry: &Registry, source: &dyn SecretSource) {
        for of in &self.0 {
            if let Some(credential) = &of.credential {
                credential.find(&of.upstream.name, registry, source);
            }
            if let Some(certificate) = &of.certificate {
                certificate.find(&of.upstream.name, registry, source);
            }
        }
    }

    /// The load of each upstream that has a concurrency limit.
    pub(crate) fn loads(&self) -> Vec<UpstreamLoad> {
        self.0.iter().filter_map(|of| Some(of.throttle()?.load(&of.upstream))).collect()
    }

    pub(crate) fn status(&self, now_us: u64) -> Vec<TargetStatus> {
        let mut all = Vec::new();
        for of in &self.0 {
            let status = |target, away, cause, is_unchecked| TargetStatus {
                upstream: of.upstream.name.as_str().into(),
                target,
                away,
                cause,
                is_unchecked,
                is_untried: false,
            };
            for (index, (target, health)) in of.each().enumerate() {
                let lasted = |since| Duration::from_micros(now_us.saturating_sub(since));
                let away = health.away.lock().map(|(why, since)| (of.hosts.explain(index, why), lasted(since)));
                let away = away.or_else(|| Some((Reason::ErrorResponses, lasted(of.errors.since(index)?))));
                let cause = away.and_then(|(why, _)| of.cause(index, why));
                let is_untried =
                    away.is_none() && health.verdict.load(Relaxed) == PRESUMED && health.answered_us.load(Relaxed) == 0;
                let known = status(Arc::clone(&target.text), away, cause, health.rank() == TargetRank::Unchecked);
                all.push(TargetStatus { is_untried, ..known });
            }
            for (name, lasted) in of.hosts.unresolved(&of.upstream) {
                let cause = ConnectCause::Unresolved(Arc::clone(&name));
                all.push(status(name, Some((Reason::NameUnresolved, lasted)), Some(cause), false));
            }
        }
        all
    }
}

impl UpstreamTargets {
    pub(crate) fn new(
        document: Arc<CompiledUpstream>,
        complete: Option<CompiledUpstream>,
        awaits_lookup: bool,
        before: Option<&Self>,
        discovery: &Discovery,
    ) -> Self {
        let upstream = complete.map_or_else(|| Arc::clone(&document), Arc::new);
        // Targets start over when a health check is added, removed or moved to another port. A recovered target has no
        // check scheduled, and nothing would undo the verdict of a removed check, which may still be running.
        let checked_port = |of: &CompiledUpstream| of.health.as_ref().map(|check| check.port);
        let alike = before.filter(|before| checked_port(&before.upstream) == checked_port(&upstream));
        let known = |text: &str| {
            let mut all = alike.into_iter().flat_map(Self::each);
            all.find(|(target, _)| *target.text == *text).map(|(_, health)| Arc::clone(health))
        };
        let kept: Vec<_> = upstream.targets.iter().map(|target| known(&target.text)).collect();
        let holds_back_new = match alike {
            // What a first lookup finds belongs to the change that has started it.
            Some(before) if before.awaits_lookup && Arc::ptr_eq(&before.document, &document) => before.holds_back_new,
            // A healthy backup does not count, or replacing the other targets would cause a failover.
            _ => {
                let mut main = upstream.targets.iter().zip(&kept).filter(|(target, _)| !target.is_backup());
                upstream.health.is_some()
                    && main.any(|(_, kept)| kept.as_ref().is_some_and(|kept| kept.rank() == TargetRank::Healthy))
            }
        };
        let verdict = if holds_back_new { HELD_BACK } else { PRESUMED };
        let new = || Arc::new(TargetHealth { verdict: verdict.into(), ..TargetHealth::default() });
        let targets = kept.into_iter().map(|kept| kept.unwrap_or_else(new)).collect();
        // Keep the credential: its value is resolved only when documents or secrets change.
        let credential = match before.filter(|before| Arc::ptr_eq(&before.document, &document)) {
            Some(before) => before.credential.clone(),
            None => document.credentials.as_ref().map(|credentials| Arc::new(UpstreamCredential::new(credentials))),
        };
        let certificate = match before.filter(|before| Arc::ptr_eq(&before.document, &document)) {
            Some(before) => before.certificate.clone(),
            None => document.client_identity.as_ref().map(|identity| Arc::new(UpstreamCertificate::new(identity))),
        };
        let throttle = Throttle::of(&upstream, before.and_then(Self::throttle));
        let hosts = discovery.hosts(&upstream);
        Self {
            hosts,
            errors: ErrorEjections::new(&upstream, before),
            reported: ReportedServers::default(),
            awaits_lookup,
            holds_back_new,
            document,
            upstream,
            credential,
            certificate,
            throttle,
            targets,
        }
    }

    /// Whether this has these servers.
    fn has_servers_of(&self, complete: Option<&CompiledUpstream>) -> bool {
        let texts = |of: &CompiledUpstream| -> Vec<(Arc<str>, u32, usize)> {
            of.targets.iter().map(|target| (Arc::clone(&target.text), target.weight, target.tier)).collect()
        };
        complete.is_none_or(|complete| texts(complete) == texts(&self.upstream))
    }

    /// The upstream as its document defines it.
    pub(crate) const fn document(&self) -> &Arc<CompiledUpstream> {
        &self.document
    }

    fn each(&self) -> impl Iterator<Item = (&CompiledTarget, &Arc<TargetHealth>)> {
        self.upstream.targets.iter().zip(&self.targets)
    }

    /// The reported targets that a connection has failed to, each with the time.
    fn failed_addresses(&self) -> impl Iterator<Item = (Arc<str>, u64)> {
        let reported = self.reported.set.iter().flat_map(|_| self.each()).filter(|(target, _)| !target.is_backup());
        reported.filter_map(|(target, health)| {
            let failed_us = health.unreachable_us.load(Relaxed);
            (failed_us != 0).then(|| (Arc::clone(&target.text), failed_us))
        })
    }

    pub(crate) const fn upstream(&self) -> &Arc<CompiledUpstream> {
        &self.upstream
    }

    /// The credential that the gateway presents to the upstream.
    pub(crate) fn credential(&self) -> Option<&UpstreamCredential> {
        self.credential.as_deref()
    }

    /// The upstream's concurrency limiter.
    pub(crate) const fn throttle(&self) -> Option<&Arc<Throttle>> {
        self.throttle.as_ref()
    }

    pub(super) fn addresses(&self, target: usize) -> Option<&RemoteHost> {
        self.hosts.get(target)
    }

    /// Whether requests must wait for a lookup: there is no server, or only backup targets before a name's first lookup.
    #[inline]
    pub(crate) fn lack_servers(&self) -> bool {
        let has_only_backups = || self.each().all(|(target, health)| target.is_backup() || !health.is_well());
        self.targets.is_empty() || (self.awaits_lookup && has_only_backups())
    }

    /// Whether every name has been looked up, and every target has had its first check.
    pub(crate) fn are_known(&self) -> bool {
        let is_checked = |health: &Arc<TargetHealth>| matches!(health.verdict.load(Relaxed), PASSING | FAILING);
        !self.awaits_lookup && (self.upstream.health.is_none() || self.targets.iter().all(is_checked))
    }

    /// How long a request waits while the targets [lack servers](Self::lack_servers).
    pub(crate) fn lookup_patience(&self) -> Duration {
        if self.hosts.are_gone() && !self.awaits_lookup { Duration::ZERO } else { self.upstream.connect_timeout }
    }

    pub(super) fn rank(&self, target: usize) -> TargetRank {
        self.targets.get(target).map_or(TargetRank::Ejected, |health| health.rank())
    }

    /// Whether a target has responded to any request of this node since `since_us`.
    pub(crate) fn has_answered_since(&self, target: usize, since_us: u64) -> bool {
        self.targets.get(target).is_some_and(|health| health.answered_us.load(Relaxed) > since_us)
    }

    /// Slow start: the tenths of its share that a target does not get yet. Nine right after recovery, falling to zero.
    pub(super) fn slow_start_tenths(&self, target: usize, now_us: u64) -> u64 {
        let since = self.targets.get(target).map_or(0, |health| health.back_since_us.load(Relaxed));
        let left = since.saturating_add(SLOW_START_US).saturating_sub(now_us).min(SLOW_START_US);
        if since == 0 { 0 } else { left * 9 / SLOW_START_US }
    }

    /// Records a failed connection to a target. Returns true if the target is newly skipped.
    pub(crate) fn unreachable(&self, target: usize, reason: Reason, now_us: u64) -> bool {
        let Some(health) = self.targets.get(target) else { return false };
        self.doubt_address(health, now_us);
        self.pass_over(health, target, reason, now_us)
    }

    fn doubt_address(&self, health: &TargetHealth, now_us: u64) {
        if self.reported.set.is_some() {
            health.unreachable_us.store(now_us, Relaxed);
        }
    }

    /// Records that a target accepted a request and did not respond. Returns true if the target is newly skipped.
    pub(crate) fn unanswered(&self, target: usize, reason: Reason, now_us: u64) -> bool {
        let Some(health) = self.targets.get(target) else { return false };
        let in_a_row = health.unanswered.fetch_add(1, Relaxed).saturating_add(1);
        let is_enough = in_a_row >= UNANSWERED_MAX || health.failures.load(Relaxed) > 0;
        is_enough && self.pass_over(health, target, reason, now_us)
    }

    /// Records that a target has responded.
    pub(crate) fn answered(&self, target: usize, now_us: u64) {
        let Some(health) = self.targets.get(target) else { return };
        // Read first: there is nearly always nothing to write, and writes would bounce the cache line between workers.
        if now_us > health.answered_us.load(Relaxed).saturating_add(ANSWERED_STEP_US) {
            health.answered_us.store(now_us, Relaxed);
        }
        if health.unanswered.load(Relaxed) > 0 || health.failures.load(Relaxed) > 0 {
            health.unanswered.store(0, Relaxed);
            health.failures.store(0, Relaxed);
            if health.fails_requests.swap(false, Relaxed) {
                self.note_return(health, target, now_us);
            }
        }
    }

    fn pass_over(&self, health: &TargetHealth, target: usize, reason: Reason, now_us: u64) -> bool {
        if health.fails_requests.swap(true, AcqRel) {
            return false;
        }
        let failures = health.failures.fetch_add(1, Relaxed);
        health.next_check_us.store(now_us.saturating_add(return_delay_us(failures)), Relaxed);
        self.note_failure(health, target, reason, now_us);
        true
    }

    /// Records the result of a check, and schedules the next one.
    pub(crate) fn checked(&self, target: usize, outcome: Result<(), Reason>, now_us: u64) {
        let Some(health) = self.targets.get(target) else { return };
        let interval = self.upstream.health.as_ref().map(|check| check.interval);
        let next_us = match (interval, outcome) {
            (Some(every), _) => u64::try_from(every.as_micros()).unwrap_or(NOT_DUE),
            (None, Ok(())) => NOT_DUE,
            (None, Err(_)) => return_delay_us(health.failures.fetch_add(1, Relaxed)),
        };
        // Store this before the target gets requests again. If one fails at once, it schedules the next check, and
        // overwriting that could leave the target unchecked permanently.
        health.next_check_us.store(now_us.saturating_add(next_us), Relaxed);
        match outcome {
            Ok(()) => {
                health.failed_checks.store(0, Relaxed);
                let was_failing = health.fails_requests.swap(false, AcqRel);
                if health.verdict.swap(PASSING, Relaxed) == FAILING || was_failing {
                    self.note_return(health, target, now_us);
                }
            }
            // The check did not leave this node.
            Err(Reason::OpenFiles) => {}
            Err(reason) => {
                if matches!(reason, Reason::ConnectRefused | Reason::ConnectTimeout) {
                    self.doubt_address(health, now_us);
                }
                // A server that was down may return with a bad certificate, and one that had it may go down.
                if let Some((shown, _)) = &mut *health.away.lock()
                    && (*shown == Reason::TlsNotAccepted || reason == Reason::TlsNotAccepted)
                {
                    *shown = reason;
                }
                let failed = health.failed_checks.fetch_add(1, Relaxed).saturating_add(1);
                let has_passed = health.verdict.load(Relaxed) == PASSING;
                let is_enough = interval.is_some() && (failed >= FAILED_CHECKS_MAX || !has_passed);
                if is_enough && health.verdict.swap(FAILING, Relaxed) != FAILING {
                    self.note_failure(health, target, reason, now_us);
                }
            }
        }
    }

    fn note_failure(&self, health: &TargetHealth, target: usize, reason: Reason, now_us: u64) {
        health.away.lock().get_or_insert((reason, now_us));
        self.count();
        self.log_ejection(target, self.hosts.explain(target, reason));
    }

    fn log_ejection(&self, target: usize, reason: Reason) {
        tracing::warn!(upstream = %self.upstream.name, target = self.text(target), reason = reason.code(), "a target is ejected");
    }

    fn note_return(&self, health: &TargetHealth, target: usize, now_us: u64) {
        if !health.is_well() {
            return;
        }
        health.back_since_us.store(now_us, Relaxed);
        *health.away.lock() = None;
        self.count();
        if !self.is_ejected_for_errors(target) {
            tracing::info!(upstream = %self.upstream.name, target = self.text(target), "a target is back in service");
        }
    }

    fn text(&self, target: usize) -> &str {
        self.upstream.targets.get(target).map_or("", |target| &target.text)
    }

    fn count(&self) {
        let targets = self.targets.iter().enumerate();
        let well = targets.filter(|(index, health)| health.is_well() && !self.is_ejected_for_errors(*index)).count();
        self.set_gauges(well, self.targets.len() - well);
    }

    fn set_gauges(&self, well: usize, away: usize) {
        for (state, count) in [("well", well), ("passed_over", away)] {
            let count = u32::try_from(count).unwrap_or(u32::MAX);
            gauge!(metric_names::UPSTREAM_TARGETS, "upstream" => self.upstream.name.to_string(), "state" => state)
                .set(count);
        }
    }
}

impl TargetHealth {
    /// Whether the target is not ejected.
    fn is_well(&self) -> bool {
        self.rank() != TargetRank::Ejected
    }

    fn rank(&self) -> TargetRank {
        match self.verdict.load(Relaxed) {
            _ if self.fails_requests.load(Relaxed) => TargetRank::Ejected,
            PRESUMED | PASSING => TargetRank::Healthy,
            HELD_BACK => TargetRank::Unchecked,
            _ => TargetRank::Ejected,
        }
    }
}

fn return_delay_us(failures: u32) -> u64 {
    RETURN_MIN_US.saturating_mul(1_u64.checked_shl(failures).unwrap_or(u64::MAX)).min(RETURN_MAX_US)
}
