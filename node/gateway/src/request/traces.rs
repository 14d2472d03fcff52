//! Request tracing. The sampling decision is made before anything is recorded, and the trace of a sampled request is
//! assembled when the request ends. Export happens elsewhere: each trace is put into a bounded queue, or dropped if the
//! queue is full.
//!
//! An unsampled request costs one comparison, plus a check for `None` wherever a stage begins or ends.

use crate::{
    admission::trace_notes::{StageNotes, TraceNotes, TracedStage},
    forward::headers::{self, Trace},
    options::traces::{RequestSpan, RequestTrace, SpanSide, SpanValue},
    request::context::RequestContext,
    state::worker::Worker,
};
use access::{FieldsSeen, TRACEPARENT, credential, problem::ProblemType};
use http::{HeaderMap, Method, StatusCode, Version, request::Parts};
use machine::Name;
use metrics::counter;
use reasons::Reason;

/// Maximum bytes of an attribute text, which a client may control.
const TEXT_BYTES_MAX: usize = 1024;
/// Maximum size of a `tracestate`, according to the standard.
const STATE_BYTES_MAX: usize = 512;

/// Returns the trace context of a new request and, if the request is sampled, the notes for its stages.
pub(crate) fn begin(worker: &Worker, parts: &Parts, seen: FieldsSeen) -> (Trace, Option<Box<TraceNotes>>) {
    let random = || worker.random.next();
    let options = worker.shared.settings.traces.as_ref();
    let records = |client| options.map(|options| options.records(client, random));
    let (trace, place) = headers::trace(&parts.headers, seen, random, records);
    let notes = place.map(|place| Box::new(TraceNotes::new(place, &trace, parts)));
    (trace, notes)
}

impl RequestContext {
    /// Opens a span of the trace.
    pub(crate) fn enter(&mut self, stage: TracedStage) {
        self.record.enter(&self.connection.worker, stage);
    }

    /// Closes the open span.
    pub(crate) fn leave(&mut self) {
        self.record.leave(&self.connection.worker);
    }

    /// Ends the running stage as failed, with this reason.
    pub(crate) fn leave_failed(&mut self, reason: Reason) {
        if let Some(last) = self.record.trace.as_mut().and_then(|notes| notes.last()) {
            last.failure = Some(reason);
        }
        self.leave();
    }

    /// Makes the span of the current attempt the parent in the `traceparent` sent to the upstream.
    pub(crate) fn trace_attempt(&mut self, upstream: &Name, headers: &mut HeaderMap) {
        let Some(notes) = &mut self.record.trace else { return };
        if let Some(last) = notes.last() {
            last.upstream = Some(upstream.clone());
            // The route may have removed the header.
            if let (Some(field), Some(parent)) =
                (headers.get_mut(TRACEPARENT), self.facts.trace_parent.under_span(last.span))
            {
                *field = parent;
            }
        }
    }

    /// Records the upstream's response status and ends the attempt.
    pub(crate) fn trace_answer(&mut self, status: StatusCode) {
        if let Some(last) = self.record.trace.as_mut().and_then(|notes| notes.last()) {
            last.status = Some(status);
            last.failure = status.is_server_error().then_some(Reason::UpstreamError);
        }
        self.leave();
    }
}

/// Queues the trace of a sampled request. Never waits.
pub(crate) fn finish(context: &mut RequestContext, now_us: u64) {
    let Some(notes) = context.record.trace.take() else { return };
    let Some(options) = &context.connection.worker.shared.settings.traces else { return };
    if let Ok(room) = options.queue.try_reserve() {
        room.send(told(context, *notes, now_us));
    } else {
        counter!(metric_names::TELEMETRY_DROPPED_TOTAL, "signal" => "traces").increment(1);
    }
}

#[cold]
fn told(context: &RequestContext, notes: TraceNotes, now_us: u64) -> RequestTrace {
    let wall_us = context.connection.worker.shared.clock.presumed().0.saturating_mul(1000);
    let date = |boot_us: u64| wall_us.saturating_sub(now_us.saturating_sub(boot_us));
    let own = notes.place.span.to_be_bytes();
    let method = method(&context.facts.method);
    let pattern = route_pattern(context);
    let mut spans = vec![RequestSpan {
        id: own,
        parent: notes.place.parent.and_then(|digits| hex_bytes(&digits)),
        name: pattern.as_ref().map_or_else(|| method.to_owned(), |pattern| format!("{method} {pattern}")),
        side: SpanSide::Server,
        began_us: date(context.record.began_us),
        ended_us: date(now_us),
        attributes: of_request(context, &notes, method, pattern),
        has_failed: context.record.status >= 500,
    }];
    let waited = (context.record.limited.waited_us > 0).then(|| waited(context, now_us));
    for stage in waited.into_iter().chain(notes.stages) {
        let ended_us = if stage.ended_us == 0 { now_us } else { stage.ended_us };
        let is_attempt = stage.stage == TracedStage::Upstream;
        // A stage that was still running failed for the same reason as the request.
        let refused = context.record.problem.filter(|_| stage.ended_us == 0).and(context.record.reason);
        let failure = stage.failure.or(refused);
        spans.push(RequestSpan {
            id: stage.span.to_be_bytes(),
            parent: Some(own),
            name: if is_attempt { method.to_owned() } else { stage.stage.name().to_owned() },
            side: if is_attempt { SpanSide::Client } else { SpanSide::Inside },
            began_us: date(stage.began_us),
            ended_us: date(ended_us),
            attributes: of_stage(context, &stage, method, failure),
            has_failed: failure.is_some(),
        });
    }
    let state = notes.state.as_ref().and_then(|state| state.to_str().ok()).unwrap_or_default();
    RequestTrace {
        trace_id: hex_bytes(context.facts.trace_parent.id()).unwrap_or_default(),
        state: exported_state(state).to_owned(),
        spans,
    }
}

/// A client's `tracestate`, or nothing if it is too long or contains an API key.
fn exported_state(state: &str) -> &str {
    if state.len() <= STATE_BYTES_MAX && credential::without_secrets(state) == state { state } else { "" }
}

/// Builds the stage for the time that a request waited for its limits, which is measured for all requests.
fn waited(context: &RequestContext, now_us: u64) -> StageNotes {
    let ended_us = if context.record.decided_us > 0 { context.record.decided_us } else { now_us };
    StageNotes {
        stage: TracedStage::Limit,
        span: context.connection.worker.random.next() | 1,
        began_us: ended_us.saturating_sub(context.record.limited.waited_us),
        ended_us,
        upstream: None,
        target: None,
        status: None,
        failure: if context.record.decided_us > 0 { None } else { context.record.reason.or(Some(Reason::ClientLeft)) },
    }
}

/// The attributes of a request, by OpenTelemetry's conventions for HTTP servers. They contain no query, header or
/// secret.
fn of_request(
    context: &RequestContext,
    notes: &TraceNotes,
    method: &str,
    pattern: Option<String>,
) -> Vec<(&'static str, SpanValue)> {
    let mut all = vec![
        ("http.request.method", text(method)),
        ("url.scheme", text(context.facts.scheme)),
        ("url.path", text(&crate::request::log_line::scrubbed_path(context))),
        ("client.address", text(&context.facts.client.to_string())),
        ("network.protocol.version", text(version(notes.version))),
        ("quorate.request_id", text(context.facts.request_id())),
    ];
    if let Some(host) = notes.host.as_ref().and_then(|host| host.to_str().ok()) {
        let host = credential::without_secrets(host);
        all.extend(server(&host));
    }
    if context.record.status != crate::forward::meter::CLIENT_CLOSED {
        all.push(("http.response.status_code", SpanValue::Number(i64::from(context.record.status))));
    }
    let limits = context.record.limits();
    let limit = limits.and_then(|limits| context.record.limited.decided_by(limits));
    let route = context.record.route.and_then(|route| context.record.snapshot.plan.compiled.routes.get(route));
    let status = context.record.status.to_string();
    let error = match context.record.problem.map(ProblemType::name) {
        _ if context.record.status < 500 && context.record.finished => None,
        None if !context.record.finished => Some("incomplete"),
        problem => problem.or(Some(status.as_str())),
    };
    let optional = [
        ("http.route", pattern),
        ("error.type", error.map(str::to_owned)),
        ("quorate.route", route.map(|route| route.name.to_string())),
        ("quorate.consumer", context.record.consumer.as_ref().map(Name::to_string)),
        ("quorate.key_id", context.record.key.map(|key| key.to_string())),
        ("quorate.problem", context.record.problem.map(|problem| problem.name().to_owned())),
        ("quorate.reason", context.record.reason.map(|reason| reason.to_string())),
        ("quorate.limit", limit.map(|(name, _)| name.to_string())),
        ("quorate.cache", context.record.cached.map(|cached| cached.name().to_owned())),
    ];
    all.extend(optional.into_iter().filter_map(|(name, value)| Some((name, text(&value?)))));
    all
}

fn of_stage(
    context: &RequestContext,
    stage: &StageNotes,
    method: &str,
    failure: Option<Reason>,
) -> Vec<(&'static str, SpanValue)> {
    let mut all = Vec::new();
    if stage.stage == TracedStage::Upstream {
        all.push(("http.request.method", text(method)));
        let target = stage.target.as_ref().or(context.record.upstream.as_ref());
        if let Some((scheme, authority)) = target.and_then(|target| target.split_once("://")) {
            all.push(("url.scheme", text(scheme)));
            all.extend(server(authority));
        }
    }
    if let Some(upstream) = &stage.upstream {
        all.push(("quorate.upstream", text(upstream.as_str())));
    }
    if let Some(status) = stage.status {
        all.push(("http.response.status_code", SpanValue::Number(i64::from(status.as_u16()))));
    }
    if let Some(failure) = failure {
        let status = stage.status.map(|status| status.as_str().to_owned());
        all.push(("error.type", SpanValue::Text(status.unwrap_or_else(|| failure.to_string()))));
    }
    all
}

/// The address and port attributes of a server, without any user and password.
fn server(authority: &str) -> impl Iterator<Item = (&'static str, SpanValue)> {
    let authority = authority.rsplit_once('@').map_or(authority, |(_, rest)| rest);
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !port.ends_with(']') => (host, port.parse().ok()),
        _ => (authority, None),
    };
    let port = port.map(|port: u16| ("server.port", SpanValue::Number(i64::from(port))));
    [("server.address", text(host))].into_iter().chain(port)
}

/// The route's path pattern as written in the resource file.
fn route_pattern(context: &RequestContext) -> Option<String> {
    let route = context.record.snapshot.plan.compiled.routes.get(context.record.route?)?;
    route.pattern(context.facts.path()).map(ToString::to_string)
}

/// The method name for a span. Unregistered methods share one name, because a client can invent any number of them.
fn method(method: &Method) -> &str {
    let is_known = [
        Method::GET,
        Method::HEAD,
        Method::POST,
        Method::PUT,
        Method::DELETE,
        Method::CONNECT,
        Method::OPTIONS,
        Method::TRACE,
        Method::PATCH,
    ]
    .contains(method);
    if is_known { method.as_str() } else { "_OTHER" }
}

pub(crate) const fn version(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2",
        _ => "1.1",
    }
}

/// A string value, truncated to the maximum length.
fn text(text: &str) -> SpanValue {
    let end = (0..=TEXT_BYTES_MAX.min(text.len())).rev().find(|end| text.is_char_boundary(*end)).unwrap_or(0);
    SpanValue::Text(text.get(..end).unwrap_or_default().to_owned())
}

fn hex_bytes<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    hex::decode_to_slice(digits, &mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_authority_is_split_into_host_and_port() {
        let parts = |authority: &str| server(authority).map(|(_, value)| value).collect::<Vec<_>>();
        assert_eq!(parts("[::1]:80"), [text("[::1]"), SpanValue::Number(80)]);
        assert_eq!(parts("[::1]"), [text("[::1]")]);
        assert_eq!(parts("a.test"), [text("a.test")]);
        assert_eq!(parts("user:password@a.test:80"), [text("a.test"), SpanValue::Number(80)]);
    }

    #[test]
    fn a_trace_state_with_a_key_is_not_exported() {
        assert_eq!(["a=1", "a=1,b=qk_ylm3xq7dkcw2ah5e_secret"].map(exported_state), ["a=1", ""]);
    }

    #[test]
    fn long_texts_are_truncated_at_a_character_boundary() {
        let SpanValue::Text(cut) = text(&"\u{e4}".repeat(TEXT_BYTES_MAX)) else { panic!() };
        assert_eq!(cut.len(), TEXT_BYTES_MAX);
        // With one more byte in front, the limit falls inside a character.
        let SpanValue::Text(cut) = text(&format!("a{cut}")) else { panic!() };
        assert_eq!(cut.len(), TEXT_BYTES_MAX - 1);
    }
}
