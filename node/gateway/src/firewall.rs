//! Checks requests for attacks with the node's firewall rules. The whole request is inspected, after the limits and
//! before the route's schema, so an unauthorized or rate-limited caller cannot trigger a search.
//!
//! A short request is searched on its worker, a long one on a blocking thread. The client never learns which rule
//! matched. The access log records the rules and where they matched, without the values.

use crate::{
    context::RequestContext,
    forward::{UploadBody, UpstreamResponse},
    in_flight::unless_cancelled,
    traces::TracedStage,
    upload,
    validate::{HeldBytes, RequestBody, read_whole},
    worker::{RouteState, Shared},
};
use access::{
    Stage,
    problem::{ProblemType, Rejection},
};
use bytes::Bytes;
use firewall::{
    FirewallMode, FirewallProfile, FirewallRules, SearchBudget, SearchOutcome, SearchResult, SearchedRequest,
    SearchedResponse,
};
use http::{HeaderMap, HeaderValue, Method, Uri, Version, header};
use metrics::{counter, gauge};
use resources::{
    compile::{CHECKED_BYTES_DEFAULT, CHECKED_BYTES_MAX, CompiledRoute},
    document::ValidationMode,
};
use std::{net::IpAddr, pin::pin, sync::Arc};

/// Bytes of a response that are searched, as in ModSecurity. Leaks show up at the start of a response.
const ANSWER_BYTES_MAX: usize = 512 * 1024;
/// Maximum size of a request, head and body, that is searched on its worker: at most about 500 microseconds.
const SHORT_BYTES_MAX: usize = 4 * 1024;
/// The search budget of a request, in bytes read by the rules: at most 250 ms of CPU time. An ordinary request uses a
/// thousandth of it.
const COST_MAX: u64 = 50_000_000;
/// The timeout of a search on a blocking thread, which other threads can delay.
const SEARCH_US_MAX: u64 = 2_000_000;
/// Maximum number of rules that the access log lists for one request.
const LOGGED_RULES_MAX: usize = 8;

/// The compiled firewall settings of a route.
pub(crate) struct RouteFirewall {
    rules: Arc<FirewallRules>,
    profile: FirewallProfile,
    reports: bool,
    /// Whether responses are searched as well.
    responses: bool,
    bytes_max: u64,
}

/// An owned copy of the request as the client sent it, which can move to a blocking thread.
struct SentRequest {
    method: Method,
    uri: Uri,
    version: Version,
    host: HeaderValue,
    headers: HeaderMap,
    body: Bytes,
    client: IpAddr,
}

/// Exports the node's rule set as a metric. Nodes with the same rules have the same digest.
pub(crate) fn export_rules_metric(rules: &FirewallRules, before: Option<&FirewallRules>) {
    if let Some(before) = before {
        gauge!("quorate_firewall_rules", "digest" => before.digest().to_owned()).set(0.0);
    }
    gauge!("quorate_firewall_rules", "digest" => rules.digest().to_owned()).set(rules.len() as f64);
}

impl RouteFirewall {
    /// Returns `None` if the route has no firewall, and an error if it has one but the node has no rules.
    pub(crate) fn of(
        route: &CompiledRoute,
        rules: Option<&Arc<FirewallRules>>,
    ) -> Option<Result<Arc<Self>, Rejection>> {
        let firewall = route.firewall()?;
        let unavailable = |reason| Rejection::new(ProblemType::RouteUnavailable, reason);
        let Some(rules) = rules else { return Some(Err(unavailable("no-firewall-rules"))) };
        let exclusions = firewall.exclude.iter().map(|exclusion| exclusion.compiled()).collect::<Result<Vec<_>, _>>();
        // The exclusions were validated when they were applied, but a later release may accept more than this one.
        let Ok(exclusions) = exclusions else { return Some(Err(unavailable("firewall-exclusions"))) };
        let reports = firewall.mode == ValidationMode::Report;
        let mode = if reports { FirewallMode::Report } else { FirewallMode::Block };
        Some(Ok(Arc::new(Self {
            rules: Arc::clone(rules),
            profile: FirewallProfile::new(rules, firewall.paranoia, mode, &exclusions),
            reports,
            responses: firewall.responses,
            bytes_max: route.body_bytes_max.unwrap_or(CHECKED_BYTES_DEFAULT).min(CHECKED_BYTES_MAX),
        })))
    }

    fn search(&self, request: &SentRequest, is_over: &dyn Fn() -> bool) -> SearchResult {
        let SentRequest { method, uri, version, host, headers, body, client } = request;
        let mut lines: Vec<(&[u8], &[u8])> = Vec::with_capacity(headers.len() + 1);
        if !headers.contains_key(header::HOST) {
            // HTTP/2 carries the host in `:authority`.
            lines.push((b"host", host.as_bytes()));
        }
        lines.extend(headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())));
        let request = SearchedRequest {
            method: method.as_str().as_bytes(),
            target: uri.path_and_query().map_or("/", |target| target.as_str()).as_bytes(),
            protocol: match *version {
                Version::HTTP_10 => b"HTTP/1.0",
                Version::HTTP_2 => b"HTTP/2.0",
                _ => b"HTTP/1.1",
            },
            headers: &lines,
            body,
            address: *client,
        };
        self.rules.inspect(&self.profile, &request, &SearchBudget { cost_max: COST_MAX, is_over })
    }
}

/// Searches a request. Returns the body to forward. `is_grpc` says whether it is a gRPC call to an upstream that can
/// serve one.
///
/// # Errors
/// If the rules deny the request or it cannot be searched, unless the route is in report mode.
pub(crate) async fn inspect(
    context: &mut RequestContext,
    firewall: &Result<Arc<RouteFirewall>, Rejection>,
    host: &HeaderValue,
    is_grpc: bool,
    request: RequestBody<'_>,
) -> Result<UploadBody, Rejection> {
    context.withhold_admission(Stage::Firewall);
    context.enter(TracedStage::Firewall);
    let firewall = firewall.as_ref().map_err(Rejection::clone)?;
    let RequestBody { parts, incoming, read, bytes_max, guard } = request;
    let mut body = read.unwrap_or_else(|| upload(context, incoming.take(), bytes_max, guard));
    if is_grpc && !firewall.reports {
        // An upstream that is no gRPC server could read an uninspected body as JSON or XML.
        body.require_grpc_framing();
    }
    // Skip gRPC bodies: messages stream for as long as the call lasts, in a format that no rule parses.
    let read = match is_grpc {
        true => Ok(Bytes::new()),
        false => read_whole(context, &mut body, firewall.bytes_max, guard).await?,
    };
    let fault = match read {
        Err(fault) => Some(fault),
        Ok(bytes) => {
            let mut headers = parts.headers.clone();
            if is_grpc {
                headers.remove(header::CONTENT_TYPE);
            }
            let sent = SentRequest {
                method: parts.method.clone(),
                uri: parts.uri.clone(),
                version: parts.version,
                host: host.clone(),
                headers,
                body: bytes,
                client: context.client,
            };
            let head: usize = sent.headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
            let target = sent.uri.path_and_query().map_or(0, |target| target.as_str().len());
            let length = head + target + sent.body.len();
            let run_search =
                move |firewall: &RouteFirewall, is_over: &dyn Fn() -> bool| firewall.search(&sent, is_over);
            let searching = search(&context.connection.worker.shared, firewall, length, run_search);
            let verdict = unless_cancelled(guard, pin!(searching)).await?;
            verdict.and_then(|verdict| judge(context, &verdict, false)).err()
        }
    };
    let Some(fault) = fault else {
        context.leave();
        return Ok(body);
    };
    context.leave_failed(fault.reason);
    count(context, firewall, fault.reason);
    if firewall.reports { Ok(body) } else { Err(fault) }
}

/// Searches a response for leaks, if the route enables that. Only the start of a long response is searched.
///
/// # Errors
/// A one-word reason if the rules deny the response or it cannot be searched, unless the route is in report mode.
pub(crate) async fn search_answer(
    context: &mut RequestContext,
    state: &RouteState,
    answer: &mut UpstreamResponse,
) -> Result<(), &'static str> {
    let Some(Ok(firewall)) = state.firewall.as_ref().filter(|_| context.method != Method::HEAD) else { return Ok(()) };
    if !firewall.responses || !answer.has_body() || !is_text(answer.response.headers()) {
        return Ok(());
    }
    let shared = Arc::clone(&context.connection.worker.shared);
    let held = HeldBytes::new(&shared.held_bodies, context.counted_client());
    let (body, _) = answer.read_body_prefix(ANSWER_BYTES_MAX, held).await?;
    let (status, headers) = (answer.response.status().as_u16(), answer.response.headers().clone());
    let length = body.len();
    let run_search = move |firewall: &RouteFirewall, is_over: &dyn Fn() -> bool| {
        let headers: Vec<(&[u8], &[u8])> =
            headers.iter().map(|(name, value)| (name.as_str().as_bytes(), value.as_bytes())).collect();
        let response = SearchedResponse { status, headers: &headers, body: &body };
        firewall.rules.inspect_response(&firewall.profile, &response, &SearchBudget { cost_max: COST_MAX, is_over })
    };
    let verdict = search(&shared, firewall, length, run_search).await;
    let Err(fault) = verdict.and_then(|verdict| judge(context, &verdict, true)) else { return Ok(()) };
    let reason = if fault.problem == ProblemType::Forbidden { "answer-firewall" } else { fault.reason };
    count(context, firewall, reason);
    if firewall.reports { Ok(()) } else { Err(reason) }
}

/// Whether the rules can search a response: it must be text, and not an endless stream.
fn is_text(headers: &HeaderMap) -> bool {
    let media = headers.get(header::CONTENT_TYPE).and_then(|media| media.to_str().ok()).unwrap_or_default();
    let essence = media.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
    let is_data = ["json", "xml", "javascript"].iter().any(|kind| essence.ends_with(kind));
    essence.is_empty() || is_data || (essence.starts_with("text/") && essence != "text/event-stream")
}

fn count(context: &RequestContext, firewall: &RouteFirewall, reason: &'static str) {
    let route = context.route().map(|route| route.name.to_string()).unwrap_or_default();
    let mode = if firewall.reports { "report" } else { "block" };
    counter!("quorate_firewall_denied_total", "route" => route, "mode" => mode, "reason" => reason).increment(1);
}

/// Runs a search over `length` bytes: inline if they are few, otherwise on a blocking thread.
async fn search(
    shared: &Arc<Shared>,
    firewall: &Arc<RouteFirewall>,
    length: usize,
    run_search: impl FnOnce(&RouteFirewall, &dyn Fn() -> bool) -> SearchResult + Send + 'static,
) -> Result<SearchResult, Rejection> {
    if length <= SHORT_BYTES_MAX {
        return Ok(run_search(firewall, &|| false));
    }
    let unsearched = || Rejection::new(ProblemType::Overloaded, "search-failed");
    let permit = Arc::clone(&shared.validations).acquire_owned().await.map_err(|_| unsearched())?;
    let (shared, firewall) = (Arc::clone(shared), Arc::clone(firewall));
    // The search continues if the client disconnects, so it owns the permit.
    let searching = tokio::task::spawn_blocking(move || {
        let end_us = shared.clock.boot_us().saturating_add(SEARCH_US_MAX);
        let verdict = run_search(&firewall, &|| shared.clock.boot_us() > end_us);
        drop(permit);
        verdict
    });
    searching.await.map_err(|_| unsearched())
}

/// Records the matched rules for the access log and turns the outcome into a result.
fn judge(context: &mut RequestContext, verdict: &SearchResult, is_answer: bool) -> Result<(), Rejection> {
    if !verdict.hits.is_empty() {
        let rules = verdict.hits.iter().take(LOGGED_RULES_MAX);
        let rules = rules.map(|hit| match hit.variable.as_str() {
            // The rule evaluates only scores, so no variable matched.
            "" => serde_json::json!({ "id": hit.rule }),
            variable => serde_json::json!({ "id": hit.rule, "matched": variable }),
        });
        let mut found = serde_json::json!({
            "denied": verdict.outcome != SearchOutcome::Passed,
            "score": verdict.score,
            "rules": rules.collect::<Vec<_>>(),
        });
        if let Some(found) = found.as_object_mut().filter(|_| is_answer) {
            found.insert("in".to_owned(), "answer".into());
        }
        context.firewall = Some(found.to_string().into());
    }
    match verdict.outcome {
        SearchOutcome::Passed => Ok(()),
        SearchOutcome::Denied => Err(Rejection::new(ProblemType::Forbidden, "firewall")),
        SearchOutcome::OverBudget if verdict.cost > COST_MAX => {
            Err(Rejection::new(ProblemType::RequestTooLarge, "too-much-to-search"))
        }
        SearchOutcome::OverBudget => Err(Rejection::new(ProblemType::Overloaded, "search-timeout")),
    }
}
