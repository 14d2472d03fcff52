//! Which targets of an upstream are well, as the whole node sees it: its workers share what each of them finds out.
//!
//! A target is passed over while the upstream's health check fails, and after requests to it have failed. Requests do not
//! find out whether it is back: the node connects to it, or runs the check, and only then sends requests again, few at
//! first. If no target is well, requests try them all the same: the fault may be in the check.

use super::{
    addresses::ResolvedAddresses,
    connect,
    credential::{UpstreamCredential, find_certificate},
    discovery::Discovery,
    proxy_protocol,
    throttle::{Throttle, UpstreamLoad},
};
use crate::{SecretSource, worker::Shared};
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
use resources::{
    compile::{CompiledProbe, CompiledTarget, CompiledUpstream},
    document::UpstreamProtocol,
};
use std::{
    pin::pin,
    sync::{
        Arc,
        atomic::{
            AtomicBool, AtomicU32, AtomicU64, AtomicUsize,
            Ordering::{AcqRel, Relaxed},
        },
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::{sleep, timeout},
};

/// How soon a target that has failed is looked at; twice as long after each further failure.
const RETURN_MIN_US: u64 = 500_000;
/// The longest that a target waits to be looked at.
const RETURN_MAX_US: u64 = 10_000_000;
/// How long a connection may take by which the node finds out whether a target is back.
const RETURN_TIMEOUT: Duration = Duration::from_secs(2);
/// Requests in a row without an answer after which a target that takes connections is passed over.
const UNANSWERED_MAX: u32 = 5;
/// Checks in a row that must fail before a target is passed over: a single one may have lost a packet.
const FAILED_CHECKS_MAX: u32 = 2;
/// Over this time the part of a target that is back grows from a tenth to all of it.
const SLOW_START_US: u64 = 10_000_000;
/// Checks at the same time; the others wait.
const CHECKS_MAX: usize = 64;
/// Between two looks at what is due, at least: with thousands of targets something always is.
const LOOK_MIN: Duration = Duration::from_millis(20);
/// A check runs, or none is due.
const NOT_DUE: u64 = u64::MAX;
/// What gRPC's standard service is asked (<https://grpc.io/docs/guides/health-checking/>): an empty message stands for the
/// server as a whole, and `SERVING` is what it answers then.
const GRPC_HEALTH_METHOD: &str = "/grpc.health.v1.Health/Check";
const GRPC_HEALTH_REQUEST: &[u8] = &[0; 5];
const GRPC_SERVING: &[u8] = &[0, 0, 0, 0, 2, 8, 1];
const GRPC_ANSWER_BYTES_MAX: usize = 1024;
/// Who asks, in the logs of upstreams.
const USER_AGENT: HeaderValue = HeaderValue::from_static("quorate-health-check");

/// The targets of all upstreams, in the order of the compiled resources.
#[derive(Default)]
pub(crate) struct NodeTargets(Vec<Arc<UpstreamTargets>>);

/// The targets of one upstream.
pub(crate) struct UpstreamTargets {
    /// As its document has it.
    document: Arc<CompiledUpstream>,
    /// The same, with the servers that names stand for.
    upstream: Arc<CompiledUpstream>,
    credential: Option<Arc<UpstreamCredential>>,
    /// None where the upstream gets all that comes.
    throttle: Option<Arc<Throttle>>,
    /// In the order of its document.
    targets: Vec<Arc<TargetHealth>>,
}

/// What the node knows of one target.
#[derive(Default)]
struct TargetHealth {
    addresses: ResolvedAddresses,
    /// Whether the upstream's check fails.
    fails_checks: AtomicBool,
    /// Whether requests have failed, and nothing has shown since that it is back.
    fails_requests: AtomicBool,
    /// Times that it was passed over since it last answered a request.
    failures: AtomicU32,
    /// Requests in a row without an answer.
    unanswered: AtomicU32,
    failed_checks: AtomicU32,
    next_check_us: AtomicU64,
    /// When requests were sent again; 0 if they always were.
    back_since_us: AtomicU64,
    /// Why it is passed over, and since when on the boot clock.
    away: Mutex<Option<(&'static str, u64)>>,
}

/// A target as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetStatus {
    /// The upstream's name.
    pub upstream: Arc<str>,
    /// `https://10.0.0.5:8443`
    pub target: Arc<str>,
    /// Why it gets no requests while others do, in one word, and for how long.
    pub away: Option<(&'static str, Duration)>,
}

impl NodeTargets {
    /// What is known of a target stays known when its upstream's document is edited.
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
                    of => Arc::new(UpstreamTargets::new(Arc::clone(upstream), complete, of.map(|of| &**of))),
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
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.0.len() == other.0.len() && self.0.iter().zip(&other.0).all(|(one, other)| Arc::ptr_eq(one, other))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<UpstreamTargets>> {
        self.0.iter()
    }

    pub(crate) fn have_credentials(&self) -> bool {
        self.0.iter().any(|of| of.credential.is_some() || of.upstream.client_identity.is_some())
    }

    /// Finds the credentials of all upstreams. It may read files.
    pub(crate) fn find_credentials(&self, registry: &Registry, source: &dyn SecretSource) {
        for of in &self.0 {
            if let Some(credential) = &of.credential {
                credential.find(&of.upstream.name, registry, source);
            }
            if let Some(identity) = &of.upstream.client_identity {
                find_certificate(&of.upstream.name, identity, registry, source);
            }
        }
    }

    /// What those upstreams have that do not get all that comes.
    pub(crate) fn loads(&self) -> Vec<UpstreamLoad> {
        self.0.iter().filter_map(|of| Some(of.throttle()?.load(&of.upstream))).collect()
    }

    pub(crate) fn status(&self, now_us: u64) -> Vec<TargetStatus> {
        let each = |of: &UpstreamTargets, target: &CompiledTarget, health: &TargetHealth| TargetStatus {
            upstream: of.upstream.name.as_str().into(),
            target: Arc::clone(&target.text),
            away: health.away.lock().map(|(why, since)| (why, Duration::from_micros(now_us.saturating_sub(since)))),
        };
        self.0.iter().flat_map(|of| of.each().map(move |(target, health)| each(of, target, health))).collect()
    }
}

impl UpstreamTargets {
    fn new(document: Arc<CompiledUpstream>, complete: Option<CompiledUpstream>, before: Option<&Self>) -> Self {
        let upstream = complete.map_or_else(|| Arc::clone(&document), Arc::new);
        let known = |text: &str| {
            let mut all = before.into_iter().flat_map(Self::each);
            all.find(|(target, _)| *target.text == *text).map(|(_, health)| Arc::clone(health))
        };
        let targets = upstream.targets.iter().map(|target| known(&target.text).unwrap_or_default());
        let targets: Vec<_> = targets.collect();
        if upstream.health.is_none() {
            // There may have been a check before.
            targets.iter().for_each(|health| health.fails_checks.store(false, Relaxed));
        }
        // Its value is looked for only when documents or secrets change.
        let credential = match before.filter(|before| Arc::ptr_eq(&before.document, &document)) {
            Some(before) => before.credential.clone(),
            None => document.credentials.as_ref().map(|credentials| Arc::new(UpstreamCredential::new(credentials))),
        };
        let throttle = Throttle::of(&upstream, before.and_then(Self::throttle));
        Self { document, upstream, credential, throttle, targets }
    }

    /// Whether it was made from this document, with these servers.
    fn is_of(&self, document: &Arc<CompiledUpstream>, complete: Option<&CompiledUpstream>) -> bool {
        let texts = |of: &CompiledUpstream| -> Vec<(Arc<str>, u32)> {
            of.targets.iter().map(|target| (Arc::clone(&target.text), target.weight)).collect()
        };
        Arc::ptr_eq(&self.document, document)
            && complete.is_none_or(|complete| texts(complete) == texts(&self.upstream))
    }

    /// The upstream as its document has it.
    pub(crate) const fn document(&self) -> &Arc<CompiledUpstream> {
        &self.document
    }

    fn each(&self) -> impl Iterator<Item = (&CompiledTarget, &Arc<TargetHealth>)> {
        self.upstream.targets.iter().zip(&self.targets)
    }

    pub(crate) const fn upstream(&self) -> &Arc<CompiledUpstream> {
        &self.upstream
    }

    /// With what the gateway identifies itself.
    pub(crate) fn credential(&self) -> Option<&UpstreamCredential> {
        self.credential.as_deref()
    }

    /// What keeps it from getting more than it can answer.
    pub(crate) const fn throttle(&self) -> Option<&Arc<Throttle>> {
        self.throttle.as_ref()
    }

    pub(super) fn addresses(&self, target: usize) -> Option<&ResolvedAddresses> {
        self.targets.get(target).map(|health| &health.addresses)
    }

    pub(super) fn is_well(&self, target: usize) -> bool {
        self.targets.get(target).is_some_and(|health| health.is_well())
    }

    /// By how many tenths of its part a target is to be spared: nine when it has just come back, none later.
    pub(super) fn spared_tenths(&self, target: usize, now_us: u64) -> u64 {
        let since = self.targets.get(target).map_or(0, |health| health.back_since_us.load(Relaxed));
        let left = since.saturating_add(SLOW_START_US).saturating_sub(now_us).min(SLOW_START_US);
        if since == 0 { 0 } else { left * 9 / SLOW_START_US }
    }

    /// Notes that a target could not be connected to. True if that is news.
    pub(super) fn unreachable(&self, target: usize, reason: &'static str, now_us: u64) -> bool {
        self.targets.get(target).is_some_and(|health| self.pass_over(health, target, reason, now_us))
    }

    /// Notes that a target has taken a request and not answered. True if it is passed over from now on.
    pub(super) fn unanswered(&self, target: usize, reason: &'static str, now_us: u64) -> bool {
        let Some(health) = self.targets.get(target) else { return false };
        let in_a_row = health.unanswered.fetch_add(1, Relaxed).saturating_add(1);
        let is_enough = in_a_row >= UNANSWERED_MAX || health.failures.load(Relaxed) > 0;
        is_enough && self.pass_over(health, target, reason, now_us)
    }

    /// Notes that a target has answered.
    pub(super) fn answered(&self, target: usize, now_us: u64) {
        let Some(health) = self.targets.get(target) else { return };
        // Nearly always there is nothing to write, and workers do not take the line from each other.
        if health.unanswered.load(Relaxed) > 0 || health.failures.load(Relaxed) > 0 {
            health.unanswered.store(0, Relaxed);
            health.failures.store(0, Relaxed);
            if health.fails_requests.swap(false, Relaxed) {
                self.note_return(health, target, now_us);
            }
        }
    }

    fn pass_over(&self, health: &TargetHealth, target: usize, reason: &'static str, now_us: u64) -> bool {
        if health.fails_requests.swap(true, AcqRel) {
            return false;
        }
        let failures = health.failures.fetch_add(1, Relaxed);
        health.next_check_us.store(now_us.saturating_add(return_delay_us(failures)), Relaxed);
        self.note_failure(health, target, reason, now_us);
        true
    }

    /// Notes what a check has found, and when the next one is due.
    fn checked(&self, target: usize, outcome: Result<(), &'static str>, now_us: u64) {
        let Some(health) = self.targets.get(target) else { return };
        let interval = self.upstream.health.as_ref().map(|check| check.interval);
        let next_us = match (interval, outcome) {
            (Some(every), _) => u64::try_from(every.as_micros()).unwrap_or(NOT_DUE),
            (None, Ok(())) => NOT_DUE,
            (None, Err(_)) => return_delay_us(health.failures.fetch_add(1, Relaxed)),
        };
        // Before the target gets requests again: if one fails at once, that decides when to look next, or nothing ever would.
        health.next_check_us.store(now_us.saturating_add(next_us), Relaxed);
        match outcome {
            Ok(()) => {
                health.failed_checks.store(0, Relaxed);
                let was_failing = health.fails_requests.swap(false, AcqRel);
                if health.fails_checks.swap(false, Relaxed) || was_failing {
                    self.note_return(health, target, now_us);
                }
            }
            Err(reason) => {
                let failed = health.failed_checks.fetch_add(1, Relaxed).saturating_add(1);
                let is_enough = interval.is_some() && failed >= FAILED_CHECKS_MAX;
                if is_enough && !health.fails_checks.swap(true, Relaxed) {
                    self.note_failure(health, target, reason, now_us);
                }
            }
        }
    }

    fn note_failure(&self, health: &TargetHealth, target: usize, reason: &'static str, now_us: u64) {
        health.away.lock().get_or_insert((reason, now_us));
        self.count();
        tracing::warn!(upstream = %self.upstream.name, target = self.text(target), reason, "a target is passed over");
    }

    fn note_return(&self, health: &TargetHealth, target: usize, now_us: u64) {
        if !health.is_well() {
            return;
        }
        health.back_since_us.store(now_us, Relaxed);
        *health.away.lock() = None;
        self.count();
        tracing::info!(upstream = %self.upstream.name, target = self.text(target), "a target is back");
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
            gauge!("quorate_upstream_targets", "upstream" => self.upstream.name.to_string(), "state" => state)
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

/// Checks targets when that is due, until the worker that runs it ends.
pub(crate) async fn run(shared: Arc<Shared>) {
    let running = Arc::new(AtomicUsize::new(0));
    loop {
        let published = shared.published.load_full();
        let now_us = shared.clock.boot_us();
        let mut next_us = NOT_DUE;
        for of in published.targets.iter() {
            for (index, health) in of.targets.iter().enumerate() {
                if of.upstream.health.is_none() && !health.fails_requests.load(Relaxed) {
                    continue;
                }
                let due_us = health.next_check_us.load(Relaxed);
                if due_us > now_us || running.load(Relaxed) >= CHECKS_MAX {
                    next_us = next_us.min(due_us);
                    continue;
                }
                health.next_check_us.store(NOT_DUE, Relaxed);
                running.fetch_add(1, Relaxed);
                let (shared, of, running) = (Arc::clone(&shared), Arc::clone(of), Arc::clone(&running));
                tokio::spawn(async move {
                    let outcome = check(&of, index, shared.settings.link_local_upstreams).await;
                    of.checked(index, outcome, shared.clock.boot_us());
                    running.fetch_sub(1, Relaxed);
                    shared.target_checks.notify_one();
                });
            }
        }
        drop(published);
        let wait = Duration::from_micros(next_us.saturating_sub(now_us));
        tokio::select! {
            () = sleep(wait), if next_us != NOT_DUE => {}
            () = shared.target_checks.notified() => {}
        }
        sleep(LOOK_MIN).await;
    }
}

async fn check(of: &UpstreamTargets, index: usize, may_be_link_local: bool) -> Result<(), &'static str> {
    let settings = of.upstream.health.as_ref();
    let (target, addresses) = of.upstream.targets.get(index).zip(of.addresses(index)).ok_or("no-target")?;
    let probe = settings.map_or(&CompiledProbe::Tcp, |check| &check.probe);
    let protocol = of.upstream.protocol;
    let mut headers = HeaderMap::new();
    headers.insert(header::USER_AGENT, USER_AGENT);
    if let (Some(credential), CompiledProbe::Get(_) | CompiledProbe::Grpc) = (&of.credential, probe) {
        credential.write(&mut headers).map_err(|_| "no-credential")?;
    }
    let asking = async {
        let mut stream = connect::reach(target, addresses, may_be_link_local).await?;
        if let Some(version) = of.upstream.proxy_protocol {
            proxy_protocol::introduce(&mut stream.0, version, None).await?;
        }
        let Some(tls) = &target.tls else {
            return ask(stream, target, probe, headers, protocol == UpstreamProtocol::Http2).await;
        };
        let stream = connect::secure(target, &tls.http2_config, stream).await?;
        let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
        ask(stream, target, probe, headers, is_http2 || protocol == UpstreamProtocol::Http2).await
    };
    timeout(settings.map_or(RETURN_TIMEOUT, |check| check.timeout), asking).await.unwrap_or(Err("check-timeout"))
}

/// Whether a target is well by its own account. If nothing is to be asked, it is enough that it took the connection.
async fn ask<S>(
    stream: S,
    target: &CompiledTarget,
    probe: &CompiledProbe,
    headers: HeaderMap,
    is_http2: bool,
) -> Result<(), &'static str>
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
    let mut request = request.map_err(|_| "check-request")?;
    request.headers_mut().extend(headers);
    if is_http2 || matches!(probe, CompiledProbe::Grpc) {
        let scheme = if target.tls.is_some() { "https" } else { "http" };
        let authority = target.authority.to_str().unwrap_or_default();
        let address = format!("{scheme}://{authority}{}", request.uri());
        *request.uri_mut() = address.parse().map_err(|_| "check-request")?;
        let opened = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
        let (mut sender, connection) = opened.map_err(|_| "closed-at-once")?;
        return judge(sender.send_request(request), connection, probe).await;
    }
    request.headers_mut().insert(header::HOST, target.authority.clone());
    request.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.map_err(|_| "closed-at-once")?;
    judge(sender.send_request(request), connection, probe).await
}

/// What the answer says of the target, while its connection runs.
async fn judge(
    answer: impl Future<Output = hyper::Result<Response<Incoming>>>,
    connection: impl Future,
    probe: &CompiledProbe,
) -> Result<(), &'static str> {
    let mut judging = pin!(async {
        let answer = answer.await.map_err(|_| "check-not-answered")?;
        if !answer.status().is_success() && !answer.status().is_redirection() {
            return Err("check-status");
        }
        if matches!(probe, CompiledProbe::Grpc) {
            let body = Limited::new(answer.into_body(), GRPC_ANSWER_BYTES_MAX).collect().await;
            let message = body.map_err(|_| "check-not-answered")?.to_bytes();
            return if *message == *GRPC_SERVING { Ok(()) } else { Err("check-status") };
        }
        Ok(())
    });
    tokio::select! {
        judged = &mut judging => judged,
        // It may have brought the answer with its end.
        _ = connection => judging.await,
    }
}
