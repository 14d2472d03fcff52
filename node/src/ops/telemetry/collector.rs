//! The client for one OpenTelemetry collector: transport, retries, and dropping. The headers file is read for every
//! request, so that credentials can change while the node runs.

use super::{failures, retry::ExportRetry, split::CountedExport};
use crate::{
    config::{
        TelemetrySettings,
        value::{OtlpProtocol, TelemetrySignal},
    },
    http_client::ServerClient,
    outbound,
    outside_file::{FileContent, OutsideFile, as_text},
};
use bytes::Bytes;
use clock::SystemClock;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use opentelemetry_proto::tonic::collector::{
    logs::v1::{ExportLogsServiceRequest, logs_service_client::LogsServiceClient},
    metrics::v1::{ExportMetricsServiceRequest, metrics_service_client::MetricsServiceClient},
    trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse, trace_service_client::TraceServiceClient},
};
use parking_lot::Mutex;
use percent_encoding::percent_decode_str;
use prost::Message;
use resources::{compile::CompiledTarget, document::Target};
use std::{borrow::Cow, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tonic::{
    metadata::MetadataMap,
    transport::{Channel, Endpoint},
};

/// Timeout for one export request.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum attempts for one export.
const ATTEMPTS_MAX: u32 = 4;
/// The backoff after the first failure. It doubles with each attempt.
const RETRY: Duration = Duration::from_secs(1);
/// Minimum time between two warnings about a partial success. The warning is itself exported, and may be rejected.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum characters of a collector's message in the log.
const REASON_CHARS_MAX: usize = 512;
/// Shorter parts of header values are not masked in a collector's message, because they match ordinary text.
const SECRET_BYTES_MIN: usize = 6;
/// Maximum size of the headers file, and of a response.
const BYTES_MAX: usize = 64 * 1024;
/// Maximum size of the CA file. A system's bundle has about 200 kB.
const CA_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Failures become a health problem when they have lasted this long, which a restart of the collector does not.
const FAILING_AFTER: Duration = Duration::from_secs(5);

/// One request to a collector.
#[derive(Clone, Debug)]
pub(super) enum Export {
    Traces(ExportTraceServiceRequest),
    Metrics(ExportMetricsServiceRequest),
    Logs(ExportLogsServiceRequest),
}

/// A collector.
pub(super) struct Collector {
    transport: Transport,
    /// The headers from `OTEL_EXPORTER_OTLP_HEADERS`.
    headers: HeaderMap,
    headers_file: Option<OutsideFile>,
}

/// What the collector's earlier responses mean for the next export of one signal.
#[derive(Default)]
pub(super) struct DeliveryState {
    /// The signal, and when the first of its consecutive failed attempts began.
    failing: Option<(TelemetrySignal, Instant)>,
    /// The collector asked for no requests before this time.
    resume_at: Option<Instant>,
    /// When a partial success was last logged.
    warned_at: Option<Instant>,
}

/// The response to an accepted export. It is empty if the collector took everything and has no warning.
#[derive(Debug, Default, PartialEq, Eq)]
struct PartialSuccess {
    rejected: i64,
    reason: String,
}

/// An export that the collector did not accept.
#[derive(Debug)]
struct ExportFailure {
    error: String,
    retry: ExportRetry,
}

enum Transport {
    /// The channel, and its server.
    Grpc(Mutex<Channel>, Box<CompiledTarget>),
    /// The client, and the path prefix before `/v1/traces`.
    Http(Box<ServerClient>, String),
}

impl Export {
    const fn signal(&self) -> TelemetrySignal {
        match self {
            Self::Traces(_) => TelemetrySignal::Traces,
            Self::Metrics(_) => TelemetrySignal::Metrics,
            Self::Logs(_) => TelemetrySignal::Logs,
        }
    }
}

impl ExportFailure {
    /// A failure without a response from the collector.
    const fn transient(error: String) -> Self {
        Self { error, retry: ExportRetry::Backoff }
    }

    fn timed_out() -> Self {
        Self::transient(format!("no response within {SEND_TIMEOUT:?}"))
    }
}

impl Collector {
    /// Creates the client without connecting. Must be called inside a Tokio runtime.
    pub(super) fn new(settings: &TelemetrySettings) -> Result<Self, String> {
        let uri: Uri = settings.endpoint.parse().map_err(|_| "invalid URL".to_owned())?;
        let ca = settings.ca.as_ref().map(|file| {
            let content = OutsideFile::new(file.clone(), CA_BYTES_MAX).read_blocking();
            let text = content.and_then(|bytes| as_text(&bytes).map(|text| text.to_string()));
            text.map_err(|error| format!("{}: cannot be read: {error}", file.display()))
        });
        let target = CompiledTarget::with_ca(&Target::of(&uri)?, ca.transpose()?.as_deref())?;
        let transport = match settings.protocol {
            OtlpProtocol::Grpc => Transport::Grpc(Mutex::new(channel(target.clone())?), Box::new(target)),
            OtlpProtocol::HttpProtobuf => {
                Transport::Http(Box::new(ServerClient::new(target, true)), uri.path().trim_end_matches('/').to_owned())
            }
        };
        let said = std::env::var("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default();
        // Values in this variable are percent-encoded.
        let decoded = |(name, value)| (name, percent_decode_str(value).decode_utf8_lossy());
        let fields = said.split(',').filter_map(|one| one.split_once('=')).map(decoded);
        let headers = headers(fields, "OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_else(|error| {
            tracing::warn!(%error, "OTEL_EXPORTER_OTLP_HEADERS is ignored");
            HeaderMap::new()
        });
        let headers_file = settings.headers_file.clone().map(|file| OutsideFile::new(file, BYTES_MAX));
        if let Some(file) = &headers_file {
            file_headers(file, file.read_blocking())?;
        }
        Ok(Self { transport, headers, headers_file })
    }

    /// Sends an empty export if the last one failed, so that a recovery is noticed without new data.
    pub(super) async fn probe(&self, state: &mut DeliveryState, stop: &CancellationToken) {
        let export = match state.failing {
            None => return,
            Some((TelemetrySignal::Traces, _)) => Export::Traces(ExportTraceServiceRequest::default()),
            Some((TelemetrySignal::Metrics, _)) => Export::Metrics(ExportMetricsServiceRequest::default()),
            Some((TelemetrySignal::Logs, _)) => Export::Logs(ExportLogsServiceRequest::default()),
        };
        stop.run_until_cancelled(self.deliver(vec![(export, 0)], state, stop)).await;
    }

    /// Sends the exports of one batch in order, and counts what is lost. Once an export has used up its attempts, the
    /// rest of the batch is dropped, so that an outage does not hold back newer data.
    pub(super) async fn deliver(
        &self,
        exports: Vec<CountedExport>,
        state: &mut DeliveryState,
        stop: &CancellationToken,
    ) {
        let mut is_available = true;
        for (export, count) in exports {
            let dropped =
                ::metrics::counter!(metric_names::TELEMETRY_DROPPED_TOTAL, "signal" => export.signal().as_str());
            let count = u64::try_from(count).unwrap_or(u64::MAX);
            if !is_available {
                dropped.increment(count);
                continue;
            }
            let sent = self.send_with_retries(&export, state, stop).await;
            is_available = matches!(sent, Ok(_) | Err(ExportRetry::Never));
            dropped.increment(sent.unwrap_or(count));
        }
    }

    /// Returns the number of items that the collector rejected, or the kind of the last failure. After `stop`, it makes
    /// at most one attempt.
    async fn send_with_retries(
        &self,
        export: &Export,
        state: &mut DeliveryState,
        stop: &CancellationToken,
    ) -> Result<u64, ExportRetry> {
        let signal = export.signal().as_str();
        let mut attempts = 0;
        loop {
            if let Some(resume_at) = state.resume_at.filter(|at| *at > Instant::now()) {
                stop.run_until_cancelled(sleep_until(resume_at)).await.ok_or(ExportRetry::Backoff)?;
            }
            let began = Instant::now();
            let ExportFailure { error, retry } = match self.send(export).await {
                Ok(partial) => return Ok(state.accepted(signal, &partial)),
                Err(failure) => failure,
            };
            state.failed(export.signal(), began, &error);
            if let ExportRetry::After(delay) = retry {
                state.resume_at = Some(Instant::now() + delay);
            }
            attempts += 1;
            if retry == ExportRetry::Never || stop.is_cancelled() || attempts == ATTEMPTS_MAX {
                return Err(retry);
            }
            stop.run_until_cancelled(sleep(RETRY * (1 << (attempts - 1)))).await;
        }
    }

    /// Sends an export once.
    async fn send(&self, export: &Export) -> Result<PartialSuccess, ExportFailure> {
        let headers = self.headers().await.map_err(ExportFailure::transient)?;
        let sent = match &self.transport {
            Transport::Grpc(current, target) => {
                let used = current.lock().clone();
                timeout(SEND_TIMEOUT, send_grpc(used, export.clone(), headers.clone())).await.unwrap_or_else(|_| {
                    // A channel keeps its connection for as long as that is open, even if the other end has vanished.
                    *current.lock() = channel(CompiledTarget::clone(target)).map_err(ExportFailure::transient)?;
                    Err(ExportFailure::timed_out())
                })
            }
            Transport::Http(client, path) => send_http(client, path, export, headers.clone()).await,
        };
        sent.map(|partial| PartialSuccess { reason: loggable(partial.reason, &headers), ..partial })
            .map_err(|failure| ExportFailure { error: loggable(failure.error, &headers), ..failure })
    }

    /// The headers for each request.
    async fn headers(&self) -> Result<HeaderMap, String> {
        let mut all = self.headers.clone();
        if let Some(file) = &self.headers_file {
            all.extend(file_headers(file, file.read().await)?);
        }
        Ok(all)
    }
}

impl DeliveryState {
    /// Records a failed attempt. Only the first of consecutive failures is logged.
    fn failed(&mut self, signal: TelemetrySignal, began: Instant, error: &str) {
        let (_, since) = self.failing.get_or_insert_with(|| {
            let name = signal.as_str();
            tracing::warn!(signal = name, %error, "the OpenTelemetry collector does not accept data: some will be dropped");
            (signal, began)
        });
        if since.elapsed() >= FAILING_AFTER {
            failures::record(signal, error);
        }
    }

    /// Logs what an accepted export changes, and returns the number of rejected items.
    fn accepted(&mut self, signal: &str, partial: &PartialSuccess) -> u64 {
        if let Some((failing, _)) = self.failing.take() {
            failures::clear(failing);
            tracing::info!(signal, "the OpenTelemetry collector accepts data again");
        }
        let rejected = u64::try_from(partial.rejected).unwrap_or(0);
        if *partial != PartialSuccess::default() && self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            self.warned_at = Some(Instant::now());
            let reason = partial.reason.as_str();
            tracing::warn!(signal, rejected, reason, "the OpenTelemetry collector reports a partial success");
        }
        rejected
    }
}

/// Shortens a collector's message, and masks the credentials that it may quote.
fn loggable(message: String, headers: &HeaderMap) -> String {
    let words = headers.values().filter_map(|value| value.to_str().ok()).flat_map(str::split_whitespace);
    let secrets = words.filter(|word| word.len() >= SECRET_BYTES_MIN);
    secrets.fold(message, |message, secret| message.replace(secret, "***")).chars().take(REASON_CHARS_MAX).collect()
}

/// Parses the headers file.
fn file_headers(file: &OutsideFile, content: FileContent) -> Result<HeaderMap, String> {
    let name = file.path().display().to_string();
    let unreadable = |error: String| format!("{name}: cannot be read: {error}");
    let bytes = content.map_err(unreadable)?;
    let text = as_text(&bytes).map_err(unreadable)?;
    let lines = text.lines().filter(|line| !line.trim().is_empty());
    let fields = lines.map(|line| line.split_once(':').unwrap_or((line, "")));
    headers(fields.map(|(name, value)| (name, Cow::Borrowed(value))), &name)
}

/// Parses configured headers. Errors never include the values.
fn headers<'t>(fields: impl Iterator<Item = (&'t str, Cow<'t, str>)>, place: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, (name, value)) in (1..).zip(fields) {
        let wrong = || format!("{place}: header {number} is invalid: write its name and its value");
        let name: HeaderName = name.trim().parse().map_err(|_| wrong())?;
        let mut value = HeaderValue::from_bytes(value.trim().as_bytes()).map_err(|_| wrong())?;
        if value.is_empty() {
            return Err(wrong());
        }
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

async fn send_http(
    client: &ServerClient,
    path: &str,
    export: &Export,
    headers: HeaderMap,
) -> Result<PartialSuccess, ExportFailure> {
    let body = match export {
        Export::Traces(request) => request.encode_to_vec(),
        Export::Metrics(request) => request.encode_to_vec(),
        Export::Logs(request) => request.encode_to_vec(),
    };
    let mut request = Request::post(format!("{path}/v1/{}", export.signal().as_str()))
        .body(Full::new(Bytes::from(body)))
        .map_err(|error| ExportFailure { error: error.to_string(), retry: ExportRetry::Never })?;
    *request.headers_mut() = headers;
    request.headers_mut().remove(header::HOST);
    request.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
    let response = timeout(SEND_TIMEOUT, client.open(request)).await.map_err(|_| ExportFailure::timed_out())?;
    let (head, body) = response.map_err(|error| ExportFailure::transient(error.to_string()))?.into_parts();
    if !head.status.is_success() {
        let hint = if head.status.is_redirection() { ": redirects are not followed" } else { "" };
        let retry = ExportRetry::of_http(head.status, &head.headers, SystemClock.utc_ms());
        return Err(ExportFailure { error: format!("the response is {}{hint}", head.status), retry });
    }
    // The collector has the data. An unreadable body is no failure, because a retry would duplicate the data.
    let body = timeout(SEND_TIMEOUT, Limited::new(body, BYTES_MAX).collect()).await.ok().and_then(Result::ok);
    // The responses for all signals have the same wire format.
    let partial = body.and_then(|body| ExportTraceServiceResponse::decode(body.to_bytes()).ok()?.partial_success);
    Ok(partial
        .map(|part| PartialSuccess { rejected: part.rejected_spans, reason: part.error_message })
        .unwrap_or_default())
}

async fn send_grpc(channel: Channel, export: Export, headers: HeaderMap) -> Result<PartialSuccess, ExportFailure> {
    fn request<T>(message: T, headers: HeaderMap) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        request
    }
    let said = |status: tonic::Status| ExportFailure {
        error: format!("{}: {}", status.code(), status.message()),
        retry: ExportRetry::of_grpc(&status),
    };
    let partial = match export {
        Export::Traces(message) => {
            let answer = TraceServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| (part.rejected_spans, part.error_message))
        }
        Export::Metrics(message) => {
            let answer = MetricsServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| (part.rejected_data_points, part.error_message))
        }
        Export::Logs(message) => {
            let answer = LogsServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| (part.rejected_log_records, part.error_message))
        }
    };
    Ok(partial.map(|(rejected, reason)| PartialSuccess { rejected, reason }).unwrap_or_default())
}

/// A channel that connects lazily, and reconnects after a failure.
fn channel(mut target: CompiledTarget) -> Result<Channel, String> {
    if let Some(tls) = &mut target.tls {
        let mut config = (*tls.config).clone();
        config.alpn_protocols = vec![b"h2".to_vec()];
        tls.config = Arc::new(config);
    }
    let scheme = if target.tls.is_some() { "https" } else { "http" };
    let authority = target.authority.to_str().map_err(|error| error.to_string())?;
    let endpoint = Endpoint::from_shared(format!("http://{authority}")).map_err(|error| error.to_string())?;
    let origin: Uri = format!("{scheme}://{authority}").parse().map_err(|_| "invalid URL".to_owned())?;
    let target = Arc::new(target);
    // The connector handles TLS, so tonic sees a plain connection.
    let connector = tower::service_fn(move |_: Uri| {
        let target = Arc::clone(&target);
        async move { outbound::connect(&target, true).await }
    });
    Ok(endpoint.origin(origin).connect_timeout(SEND_TIMEOUT).connect_with_connector_lazy(connector))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper_util::rt::TokioIo;
    use std::sync::atomic::{AtomicUsize, Ordering};

    /// A collector that always gives the same HTTP response, and the number of requests that it received.
    async fn responding(status: u16, body: &'static [u8]) -> (Collector, Arc<AtomicUsize>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri: Uri = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                let service = hyper::service::service_fn(move |_| async move {
                    http::Response::builder().status(status).header("retry-after", "30").body(Full::new(body))
                });
                tokio::spawn(
                    hyper::server::conn::http1::Builder::new().serve_connection(TokioIo::new(stream), service),
                );
            }
        });
        let target = CompiledTarget::with_ca(&Target::of(&uri).unwrap(), None).unwrap();
        let headers = headers([("authorization", "Bearer qwerty".into())].into_iter(), "test").unwrap();
        (
            Collector {
                transport: Transport::Http(Box::new(ServerClient::new(target, true)), String::new()),
                headers,
                headers_file: None,
            },
            requests,
        )
    }

    fn empty() -> Export {
        Export::Logs(ExportLogsServiceRequest::default())
    }

    #[tokio::test]
    async fn accepted_and_invalid_exports_are_sent_once() {
        for (status, expected) in [(200, Ok(0)), (202, Ok(0)), (400, Err(ExportRetry::Never))] {
            let (collector, requests) = responding(status, b"{}").await;
            let (mut state, stop) = (DeliveryState::default(), CancellationToken::new());
            assert_eq!(collector.send_with_retries(&empty(), &mut state, &stop).await, expected);
            collector.deliver(vec![(empty(), 1); 2], &mut state, &stop).await;
            assert_eq!(requests.load(Ordering::Relaxed), 3, "{status}");
        }
    }

    #[tokio::test]
    async fn retry_after_also_holds_back_later_batches() {
        let (collector, requests) = responding(429, b"").await;
        let (mut state, stop, began) = (DeliveryState::default(), CancellationToken::new(), Instant::now());
        stop.cancel();
        for _ in 0..2 {
            collector.deliver(vec![(empty(), 1); 2], &mut state, &stop).await;
        }
        assert_eq!(requests.load(Ordering::Relaxed), 1);
        assert!(state.resume_at.unwrap() >= began + Duration::from_secs(30));
    }

    #[tokio::test]
    async fn partial_success_is_reported_once_without_credentials() {
        let (collector, _) = responding(200, b"\x0a\x0e\x08\x02\x12\x0aold qwerty").await;
        let partial = collector.send(&empty()).await.unwrap();
        assert_eq!(partial, PartialSuccess { rejected: 2, reason: "old ***".to_owned() });
        let mut state = DeliveryState::default();
        assert_eq!(state.accepted("logs", &partial), 2);
        let first = state.warned_at.unwrap();
        state.accepted("logs", &partial);
        assert_eq!(state.warned_at, Some(first));
    }

    #[test]
    fn header_values_are_parsed_but_never_printed() {
        let read = headers([("authorization", " Bearer qwerty".into())].into_iter(), "file").unwrap();
        assert_eq!(read["authorization"], "Bearer qwerty");
        assert!(!format!("{read:?}").contains("qwerty"));
        let error = headers([("a", "b".into()), ("x y", "qwerty".into())].into_iter(), "file").unwrap_err();
        assert_eq!(error, "file: header 2 is invalid: write its name and its value");
    }
}
