//! Target health, shared by all workers of the node.
//!
//! A target is skipped while the upstream's health check fails, and after requests to it have failed. Client requests
//! are not used to probe it: the node connects to it or runs the check, and only then sends requests again, with a slow
//! start. If no target is healthy, requests try them anyway, since the check itself may be at fault.

use super::{
    connect,
    connect_cause::ConnectCause,
    credential::{UpstreamCertificate, UpstreamCredential},
    discovery::{self, Discovery, UpstreamHosts},
    proxy_protocol,
    throttle::{Throttle, UpstreamLoad},
};
use crate::{io::secret::SecretSource, options::GatewayOptions};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    body::Incoming,
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use machine::Registry;
use metrics::gauge;
use parking_lot::Mutex;
use reasons::Reason;
use resolver::RemoteHost;
use resources::{
    compile::{CompiledProbe, CompiledTarget, CompiledUpstream, HandshakeFailure},
    document::UpstreamProtocol,
};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU32, AtomicU64,
            Ordering::{AcqRel, Relaxed},
        },
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};

/// Initial delay before a failed target is probed. It doubles with each further failure.
const RETURN_MIN_US: u64 = 500_000;
/// Maximum delay before a failed target is probed.
const RETURN_MAX_US: u64 = 10_000_000;
/// Timeout for the connection that probes whether a target is back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(2);
/// Consecutive requests without a response after which a target is skipped although it accepts connections.
const UNANSWERED_MAX: u32 = 5;
/// Consecutive failed checks before a target is skipped. A single failure may be just a lost packet.
const FAILED_CHECKS_MAX: u32 = 2;
/// Over this time, a recovered target's share of requests grows from a tenth to its full share.
const SLOW_START_US: u64 = 10_000_000;
/// The due time while a check is running or none is scheduled.
pub(crate) const NOT_DUE: u64 = u64::MAX;
/// The standard gRPC health check (<https://grpc.io/docs/guides/health-checking/>). An empty message asks about the
/// server as a whole, and a healthy server responds with `SERVING`.
const GRPC_HEALTH_METHOD: &str = "/grpc.health.v1.Health/Check";
const GRPC_HEALTH_REQUEST: &[u8] = &[0; 5];
const GRPC_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];
const GRPC_ANSWER_BYTES_MAX: usize = 1024;
/// Identifies health checks in the logs of upstreams.
const USER_AGENT: HeaderValue = HeaderValue::from_static("quorate-health-check");

/// The targets of all upstreams, in the order of the compiled resources.
#[derive(Default)]
pub(crate) struct NodeTargets(Vec<Arc<UpstreamTargets>>);

/// The targets of one upstream.
pub(crate) struct UpstreamTargets {
    /// The upstream as its document defines it.
    document: Arc<CompiledUpstream>,
    /// The upstream including the servers discovered through DNS.
    pub(crate) upstream: Arc<CompiledUpstream>,
    credential: Option<Arc<UpstreamCredential>>,
    pub(super) certificate: Option<Arc<UpstreamCertificate>>,
    /// `None` if the upstream has no concurrency limit.
    throttle: Option<Arc<Throttle>>,
    pub(super) hosts: UpstreamHosts,
    /// In the order of `upstream.targets`.
    pub(crate) targets: Vec<Arc<TargetHealth>>,
}

/// The node's health state for one target.
#[derive(Default)]
pub(crate) struct TargetHealth {
    /// Whether the upstream's check fails.
    fails_checks: AtomicBool,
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
}

impl NodeTargets {
    /// Builds the targets of these upstreams. A target keeps its health state when its upstream's document is edited,
    /// unless a health check is added, removed or moved to another port.
    pub(crate) fn of(upstreams: &[Arc<CompiledUpstream>], before: &Self, discovery: &Discovery) -> Self {
        let known = |name: &str| {
            before.0.binary_search_by(|of| of.upstream.name.as_str().cmp(name)).ok().and_then(|at| before.0.get(at))
        };
        let all: Vec<Arc<UpstreamTargets>> = upstreams
            .iter()
            .map(|upstream| {
                let complete = discovery.complete(upstream);
                match known(upstream.name.as_str()) {
                    Some(of) if of.is_of(upstream, complete.as_ref()) => Arc::clone(of),
                    of => Arc::new(UpstreamTargets::new(Arc::clone(upstream), complete, of.map(|of| &**of), discovery)),
                }
            })
            .collect();
        all.iter().for_each(|of| of.count());
        let gone = before.0.iter().filter(|of| {
            let name = of.upstream.name.as_str();
            upstreams.binary_search_by(|upstream| upstream.name.as_str().cmp(name)).is_err()
        });
        gone.for_each(|of| of.set_gauges(0, 0));
        Self(all)
    }

    /// Whether nothing has changed.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(|(one, other)| Arc::ptr_eq(one, other))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<UpstreamTargets>> {
        self.0.iter()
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
            let status =
                |target, away, cause| TargetStatus { upstream: of.upstream.name.as_str().into(), target, away, cause };
            for (index, (target, health)) in of.each().enumerate() {
                let lasted = |since| Duration::from_micros(now_us.saturating_sub(since));
                let away = health.away.lock().map(|(why, since)| (of.hosts.explain(index, why), lasted(since)));
                all.push(status(Arc::clone(&target.text), away, away.and_then(|(why, _)| of.cause(index, why))));
            }
            for (name, lasted) in of.hosts.unresolved(&of.upstream) {
                let cause = ConnectCause::Unresolved(Arc::clone(&name));
                all.push(status(name, Some((Reason::NameUnresolved, lasted)), Some(cause)));
            }
        }
        all
    }
}

impl UpstreamTargets {
    pub(crate) fn new(
        document: Arc<CompiledUpstream>,
        complete: Option<CompiledUpstream>,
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
        let targets = upstream.targets.iter().map(|target| known(&target.text).unwrap_or_default());
        let targets: Vec<_> = targets.collect();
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
        Self { hosts: discovery.hosts(&upstream), document, upstream, credential, certificate, throttle, targets }
    }

    /// Whether this was built from this document, with these servers.
    fn is_of(&self, document: &Arc<CompiledUpstream>, complete: Option<&CompiledUpstream>) -> bool {
        let texts = |of: &CompiledUpstream| -> Vec<(Arc<str>, u32, usize)> {
            of.targets.iter().map(|target| (Arc::clone(&target.text), target.weight, target.tier)).collect()
        };
        Arc::ptr_eq(&self.document, document)
            && complete.is_none_or(|complete| texts(complete) == texts(&self.upstream))
    }

    /// The upstream as its document defines it.
    pub(crate) const fn document(&self) -> &Arc<CompiledUpstream> {
        &self.document
    }

    fn each(&self) -> impl Iterator<Item = (&CompiledTarget, &Arc<TargetHealth>)> {
        self.upstream.targets.iter().zip(&self.targets)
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

    /// How long a request waits for the first servers of an upstream that has none.
    pub(crate) fn lookup_patience(&self) -> Duration {
        if self.hosts.are_gone() { Duration::ZERO } else { self.upstream.connect_timeout }
    }

    pub(super) fn is_well(&self, target: usize) -> bool {
        self.targets.get(target).is_some_and(|health| health.is_well())
    }

    /// Slow start: the tenths of its share that a target does not get yet. Nine right after recovery, falling to zero.
    pub(super) fn slow_start_tenths(&self, target: usize, now_us: u64) -> u64 {
        let since = self.targets.get(target).map_or(0, |health| health.back_since_us.load(Relaxed));
        let left = since.saturating_add(SLOW_START_US).saturating_sub(now_us).min(SLOW_START_US);
        if since == 0 { 0 } else { left * 9 / SLOW_START_US }
    }

    /// Records a failed connection to a target. Returns true if the target is newly skipped.
    pub(crate) fn unreachable(&self, target: usize, reason: Reason, now_us: u64) -> bool {
        self.targets.get(target).is_some_and(|health| self.pass_over(health, target, reason, now_us))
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
                if health.fails_checks.swap(false, Relaxed) || was_failing {
                    self.note_return(health, target, now_us);
                }
            }
            // The check did not leave this node.
            Err(Reason::OpenFiles) => {}
            Err(reason) => {
                // A server that was down may return with a bad certificate, and one that had it may go down.
                if let Some((shown, _)) = &mut *health.away.lock()
                    && (*shown == Reason::TlsNotAccepted || reason == Reason::TlsNotAccepted)
                {
                    *shown = reason;
                }
                let failed = health.failed_checks.fetch_add(1, Relaxed).saturating_add(1);
                let is_enough = interval.is_some() && failed >= FAILED_CHECKS_MAX;
                if is_enough && !health.fails_checks.swap(true, Relaxed) {
                    self.note_failure(health, target, reason, now_us);
                }
            }
        }
    }

    fn note_failure(&self, health: &TargetHealth, target: usize, reason: Reason, now_us: u64) {
        health.away.lock().get_or_insert((reason, now_us));
        self.count();
        let reason = self.hosts.explain(target, reason);
        tracing::warn!(upstream = %self.upstream.name, target = self.text(target), reason = reason.code(), "a target is ejected");
    }

    fn note_return(&self, health: &TargetHealth, target: usize, now_us: u64) {
        if !health.is_well() {
            return;
        }
        health.back_since_us.store(now_us, Relaxed);
        *health.away.lock() = None;
        self.count();
        tracing::info!(upstream = %self.upstream.name, target = self.text(target), "a target is back in service");
    }

    fn text(&self, target: usize) -> &str {
        self.upstream.targets.get(target).map_or("", |target| &target.text)
    }

    fn count(&self) {
        let well = self.targets.iter().filter(|health| health.is_well()).count();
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
    fn is_well(&self) -> bool {
        !self.fails_requests.load(Relaxed) && !self.fails_checks.load(Relaxed)
    }
}

fn return_delay_us(failures: u32) -> u64 {
    RETURN_MIN_US.saturating_mul(1_u64.checked_shl(failures).unwrap_or(u64::MAX)).min(RETURN_MAX_US)
}

pub(crate) async fn check(of: &UpstreamTargets, index: usize, node: &GatewayOptions) -> Result<(), Reason> {
    let settings = of.upstream.health.as_ref();
    let (target, addresses) = of.upstream.targets.get(index).zip(of.addresses(index)).ok_or(Reason::NoTarget)?;
    let moved = settings.and_then(|check| check.port).map(|port| CompiledTarget { port, ..target.clone() });
    let target = moved.as_ref().unwrap_or(target);
    let probe = settings.map_or(&CompiledProbe::Tcp, |check| &check.probe);
    let protocol = of.upstream.protocol;
    let mut headers = HeaderMap::new();
    headers.insert(header::USER_AGENT, USER_AGENT);
    headers.insert(header::HOST, settings.and_then(|check| check.host.as_ref()).unwrap_or(&target.authority).clone());
    if let (Some(credential), CompiledProbe::Get(_) | CompiledProbe::Grpc) = (&of.credential, probe) {
        credential.write(&mut headers).map_err(|_| Reason::NoUpstreamCredential)?;
    }
    discovery::resolve(addresses, &of.upstream).await?;
    let asking = async {
        let mut stream = connect::reach(target, addresses, node.link_local_upstreams, &node.node_ports).await?;
        if let Some(version) = of.upstream.proxy_protocol {
            proxy_protocol::introduce(&mut stream.0, version, None).await?;
        }
        let Some(tls) = &target.tls else {
            return ask(stream, target, probe, headers, protocol == UpstreamProtocol::Http2).await;
        };
        let stream = connect::secure(of, index, &tls.http2_config, stream).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        ask(stream, target, probe, headers, is_http2 || protocol == UpstreamProtocol::Http2).await
    };
    timeout(settings.map_or(RETURN_TIMEOUT, |check| check.timeout), asking).await.unwrap_or(Err(Reason::CheckTimeout))
}

/// Sends the health probe. For a TCP probe, accepting the connection is enough.
async fn ask<S>(
    stream: S,
    target: &CompiledTarget,
    probe: &CompiledProbe,
    headers: HeaderMap,
    is_http2: bool,
) -> Result<(), Reason>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let request = match probe {
        CompiledProbe::Tcp => return Ok(()),
        CompiledProbe::Get(path) => Request::get(path.clone()).body(Full::default()),
        CompiledProbe::Grpc => Request::post(GRPC_HEALTH_METHOD)
            .header(header::CONTENT_TYPE, "application/grpc")
            .header(header::TE, "trailers")
            .body(Full::new(Bytes::from_static(GRPC_HEALTH_REQUEST))),
    };
    let mut request = request.map_err(|_| Reason::CheckRequest)?;
    request.headers_mut().extend(headers);
    if is_http2 || matches!(probe, CompiledProbe::Grpc) {
        let scheme = if target.tls.is_some() { "https" } else { "http" };
        let host = request.headers_mut().remove(header::HOST);
        let authority = host.as_ref().and_then(|host| host.to_str().ok()).unwrap_or_default();
        let address = format!("{scheme}://{authority}{}", request.uri());
        *request.uri_mut() = address.parse().map_err(|_| Reason::CheckRequest)?;
        let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|_| Reason::ClosedAtOnce)?;
        return judge(sender.send_request(request), connection, probe).await;
    }
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|_| Reason::ClosedAtOnce)?;
    judge(sender.send_request(request), connection, probe).await
}

/// Evaluates the probe's response while driving its connection.
async fn judge(
    answer: impl Future<Output = hyper::Result<Response<Incoming>>>,
    connection: impl Future,
    probe: &CompiledProbe,
) -> Result<(), Reason> {
    let mut judging = pin!(async {
        let answer = answer.await.map_err(|_| Reason::CheckNotAnswered)?;
        if !answer.status().is_success() && !answer.status().is_redirection() {
            return Err(Reason::CheckStatus);
        }
        if matches!(probe, CompiledProbe::Grpc) {
            let body = Limited::new(answer.into_body(), GRPC_ANSWER_BYTES_MAX).collect().await;
            let message = body.map_err(|_| Reason::CheckNotAnswered)?.to_bytes();
            return if *message == *GRPC_SERVING { Ok(()) } else { Err(Reason::CheckStatus) };
        }
        Ok(())
    });
    tokio::select! {
        judged = &mut judging => judged,
        // The response may have arrived together with the end of the connection.
        _ = connection => judging.await,
    }
}
