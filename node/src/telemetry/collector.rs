//! The client for one OpenTelemetry collector: transport, retries, and dropping. The headers file is read for every
//! request, so that credentials can change while the node runs.

use crate::{
    config::{
        TelemetrySettings,
        value::{OtlpProtocol, TelemetrySignal},
    },
    issuers::Fetcher,
};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri, header};
use http_body_util::Full;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::{
    logs::v1::{ExportLogsServiceRequest, logs_service_client::LogsServiceClient},
    metrics::v1::{ExportMetricsServiceRequest, metrics_service_client::MetricsServiceClient},
    trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse, trace_service_client::TraceServiceClient},
};
use percent_encoding::percent_decode_str;
use prost::Message;
use resources::{compile::CompiledTarget, document::Target};
use std::{
    borrow::Cow,
    io,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_rustls::TlsConnector;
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
/// Maximum size of the headers file, and of a response.
const BYTES_MAX: usize = 64 * 1024;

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
    headers_file: Option<PathBuf>,
    /// Whether the last export attempt failed.
    is_failing: AtomicBool,
}

enum Transport {
    Grpc(Channel),
    /// The target, and the path prefix before `/v1/traces`.
    Http(Box<CompiledTarget>, String),
}

/// A connection, with TLS or without.
trait Connected: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connected for T {}

impl Export {
    const fn signal(&self) -> TelemetrySignal {
        match self {
            Self::Traces(_) => TelemetrySignal::Traces,
            Self::Metrics(_) => TelemetrySignal::Metrics,
            Self::Logs(_) => TelemetrySignal::Logs,
        }
    }
}

impl Collector {
    /// Creates the client without connecting. Must be called inside a Tokio runtime.
    pub(super) fn new(settings: &TelemetrySettings) -> Result<Self, String> {
        let uri: Uri = settings.endpoint.parse().map_err(|_| "it is not an address".to_owned())?;
        let ca = settings.ca.as_ref().map(|file| {
            std::fs::read_to_string(file).map_err(|error| format!("{}: cannot be read: {error}", file.display()))
        });
        let target = CompiledTarget::with_ca(&Target::of(&uri)?, ca.transpose()?.as_deref())?;
        let transport = match settings.protocol {
            OtlpProtocol::Grpc => Transport::Grpc(channel(target)?),
            OtlpProtocol::HttpProtobuf => {
                Transport::Http(Box::new(target), uri.path().trim_end_matches('/').to_owned())
            }
        };
        let said = std::env::var("OTEL_EXPORTER_OTLP_HEADERS").unwrap_or_default();
        // Values in this variable are percent-encoded.
        let decoded = |(name, value)| (name, percent_decode_str(value).decode_utf8_lossy());
        let fields = said.split(',').filter_map(|one| one.split_once('=')).map(decoded);
        let headers = headers(fields, "OTEL_EXPORTER_OTLP_HEADERS")?;
        let collector =
            Self { transport, headers, headers_file: settings.headers_file.clone(), is_failing: AtomicBool::default() };
        collector.headers()?;
        Ok(collector)
    }

    /// Sends an export with retries, or drops it and counts the loss. After `stop`, it makes only one attempt.
    pub(super) async fn deliver(&self, export: Export, count: usize, stop: &CancellationToken) {
        let dropped = ::metrics::counter!("quorate_telemetry_dropped_total", "signal" => export.signal().as_str());
        for attempt in 0.. {
            let sent = timeout(SEND_TIMEOUT, self.send(&export)).await;
            match sent.unwrap_or_else(|_| Err(format!("no answer within {SEND_TIMEOUT:?}"))) {
                Ok(rejected) => {
                    dropped.increment(rejected);
                    if self.is_failing.swap(false, Ordering::Relaxed) {
                        tracing::info!("the OpenTelemetry collector accepts data again");
                    }
                    return;
                }
                Err(error) => {
                    if !self.is_failing.swap(true, Ordering::Relaxed) {
                        tracing::warn!(
                            %error,
                            "the OpenTelemetry collector does not accept data: some will be dropped"
                        );
                    }
                }
            }
            if stop.is_cancelled() || attempt + 1 == ATTEMPTS_MAX {
                dropped.increment(u64::try_from(count).unwrap_or(u64::MAX));
                return;
            }
            stop.run_until_cancelled(sleep(RETRY * (1 << attempt))).await;
        }
    }

    /// Sends an export once. Returns the number of items that the collector rejected.
    async fn send(&self, export: &Export) -> Result<u64, String> {
        let headers = self.headers()?;
        match &self.transport {
            Transport::Grpc(channel) => send_grpc(channel.clone(), export.clone(), headers).await,
            Transport::Http(target, path) => {
                let body = match export {
                    Export::Traces(request) => request.encode_to_vec(),
                    Export::Metrics(request) => request.encode_to_vec(),
                    Export::Logs(request) => request.encode_to_vec(),
                };
                let mut request = Request::post(format!("{path}/v1/{}", export.signal().as_str()))
                    .body(Full::new(Bytes::from(body)))
                    .map_err(|error| error.to_string())?;
                *request.headers_mut() = headers;
                let fields = request.headers_mut();
                fields.insert(header::HOST, target.authority.clone());
                fields.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
                let answer = Fetcher::new(true).send(target, request, BYTES_MAX).await?;
                // The responses for all signals have the same wire format.
                let answer = ExportTraceServiceResponse::decode(answer).map_err(|error| error.to_string())?;
                Ok(rejected(answer.partial_success.map(|part| part.rejected_spans)))
            }
        }
    }

    /// The headers for each request.
    fn headers(&self) -> Result<HeaderMap, String> {
        let mut all = self.headers.clone();
        if let Some(file) = &self.headers_file {
            let name = file.display().to_string();
            let unreadable = |error: io::Error| format!("{name}: cannot be read: {error}");
            if std::fs::metadata(file).map_err(unreadable)?.len() > BYTES_MAX as u64 {
                return Err(format!("{name}: is larger than {BYTES_MAX} bytes"));
            }
            let text = zeroize::Zeroizing::new(std::fs::read_to_string(file).map_err(unreadable)?);
            let lines = text.lines().filter(|line| !line.trim().is_empty());
            let fields = lines.map(|line| line.split_once(':').unwrap_or((line, "")));
            let fields = fields.map(|(name, value)| (name, Cow::Borrowed(value)));
            all.extend(headers(fields, &name)?);
        }
        Ok(all)
    }
}

/// Parses configured headers. Errors never include the values.
fn headers<'t>(fields: impl Iterator<Item = (&'t str, Cow<'t, str>)>, place: &str) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    for (number, (name, value)) in (1..).zip(fields) {
        let wrong = || format!("{place}: header {number} is invalid: write its name and its value");
        let name: HeaderName = name.trim().parse().map_err(|_| wrong())?;
        let mut value = HeaderValue::from_str(value.trim()).map_err(|_| wrong())?;
        if value.is_empty() {
            return Err(wrong());
        }
        value.set_sensitive(true);
        headers.append(name, value);
    }
    Ok(headers)
}

async fn send_grpc(channel: Channel, export: Export, headers: HeaderMap) -> Result<u64, String> {
    fn request<T>(message: T, headers: HeaderMap) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        *request.metadata_mut() = MetadataMap::from_headers(headers);
        request
    }
    let said = |status: tonic::Status| format!("{}: {}", status.code(), status.message());
    Ok(rejected(match export {
        Export::Traces(message) => {
            let answer = TraceServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| part.rejected_spans)
        }
        Export::Metrics(message) => {
            let answer = MetricsServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| part.rejected_data_points)
        }
        Export::Logs(message) => {
            let answer = LogsServiceClient::new(channel).export(request(message, headers)).await.map_err(said)?;
            answer.into_inner().partial_success.map(|part| part.rejected_log_records)
        }
    }))
}

fn rejected(part: Option<i64>) -> u64 {
    part.and_then(|count| u64::try_from(count).ok()).unwrap_or(0)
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
    let origin: Uri = format!("{scheme}://{authority}").parse().map_err(|_| "it is not an address".to_owned())?;
    let target = Arc::new(target);
    // The connector handles TLS, so tonic sees a plain connection.
    let connector = tower::service_fn(move |_: Uri| {
        let target = Arc::clone(&target);
        async move { connect(&target).await.map(TokioIo::new) }
    });
    Ok(endpoint.origin(origin).connect_timeout(SEND_TIMEOUT).connect_with_connector_lazy(connector))
}

async fn connect(target: &CompiledTarget) -> io::Result<Box<dyn Connected>> {
    let stream = TcpStream::connect((target.host.as_str(), target.port)).await?;
    stream.set_nodelay(true)?;
    Ok(match &target.tls {
        None => Box::new(stream),
        Some(tls) => Box::new(TlsConnector::from(Arc::clone(&tls.config)).connect(tls.name.clone(), stream).await?),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn header_values_are_parsed_but_never_printed() {
        let read = headers([("authorization", " Bearer qwerty".into())].into_iter(), "file").unwrap();
        assert_eq!(read["authorization"], "Bearer qwerty");
        assert!(!format!("{read:?}").contains("qwerty"));
        let error = headers([("a", "b".into()), ("x y", "qwerty".into())].into_iter(), "file").unwrap_err();
        assert_eq!(error, "file: header 2 is invalid: write its name and its value");
    }
}
