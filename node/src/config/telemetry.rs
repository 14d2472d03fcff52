//! `[telemetry]`: the address of an OpenTelemetry collector, and what is sent to it. Unset settings fall back to the
//! standard `OTEL_*` environment variables.

use super::{ConfigError, setting, written::WrittenTelemetry};
use crate::config::value::{OtlpProtocol, SampleRule, TelemetrySignal};
use resources::document::Target;
use std::{collections::BTreeSet, path::PathBuf};

/// Settings for export to a collector.
#[derive(Clone, Debug, PartialEq)]
pub struct TelemetrySettings {
    /// `http://host:port`, and for HTTP a path.
    pub endpoint: String,
    /// The OTLP transport.
    pub protocol: OtlpProtocol,
    /// The signals to export.
    pub signals: BTreeSet<TelemetrySignal>,
    /// A file of headers that each request carries. They may be secret.
    pub headers_file: Option<PathBuf>,
    /// The CAs trusted for the collector's certificate, in PEM. `None` means the system's CAs.
    pub ca: Option<PathBuf>,
    /// Whether the gateway or the client decides which requests are traced.
    pub sample: SampleRule,
    /// The fraction of requests traced when the gateway decides, from 0 to 1.
    pub sample_ratio: f64,
    /// The service name that the node reports.
    pub service_name: String,
}

impl WrittenTelemetry {
    /// Reads settings from the standard `OTEL_*` variables.
    ///
    /// # Errors
    /// A value that this program cannot use.
    pub(super) fn from_otel_env(variable: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let said = |name: &str| variable(name).filter(|value| !value.is_empty());
        let Some(endpoint) = said("OTEL_EXPORTER_OTLP_ENDPOINT") else { return Ok(Self::default()) };
        let protocol = said("OTEL_EXPORTER_OTLP_PROTOCOL").map(|protocol| protocol.parse::<OtlpProtocol>()).transpose();
        let protocol =
            protocol.map_err(|error| setting("telemetry.protocol", format!("OTEL_EXPORTER_OTLP_PROTOCOL: {error}")))?;
        Ok(Self {
            endpoint: Some(endpoint),
            protocol,
            ca: said("OTEL_EXPORTER_OTLP_CERTIFICATE").map(PathBuf::from),
            service_name: said("OTEL_SERVICE_NAME"),
            ..Self::default()
        })
    }
}

pub(super) fn settle_telemetry(written: WrittenTelemetry) -> Result<Option<TelemetrySettings>, ConfigError> {
    let Some(endpoint) = written.endpoint else {
        let WrittenTelemetry { signals, headers_file, sample, sample_ratio, .. } = written;
        let is_wanted = signals.is_some() || headers_file.is_some() || sample.is_some() || sample_ratio.is_some();
        return if is_wanted {
            let message =
                "is needed to send anything: write the address of a collector, as in \"http://127.0.0.1:4317\"";
            Err(setting("telemetry.endpoint", message.to_owned()))
        } else {
            Ok(None)
        };
    };
    let uri: Result<http::Uri, _> = endpoint.parse();
    let uri = uri.map_err(|_| setting("telemetry.endpoint", format!("{endpoint:?} is not an address")))?;
    Target::of(&uri).map_err(|error| setting("telemetry.endpoint", error))?;
    let protocol = written.protocol.unwrap_or_default();
    if protocol == OtlpProtocol::Grpc && uri.path() != "/" {
        let message =
            "has a path, which gRPC does not support: leave it out, or set telemetry.protocol = \"http/protobuf\"";
        return Err(setting("telemetry.endpoint", message.to_owned()));
    }
    let sample_ratio = written.sample_ratio.unwrap_or(0.01);
    if !(0.0..=1.0).contains(&sample_ratio) {
        return Err(setting("telemetry.sample_ratio", format!("{sample_ratio} is not between 0 and 1")));
    }
    let signals: BTreeSet<TelemetrySignal> =
        written.signals.unwrap_or_else(|| vec![TelemetrySignal::Traces]).into_iter().collect();
    if signals.is_empty() {
        return Err(setting("telemetry.signals", "names nothing to send: leave telemetry.endpoint out".to_owned()));
    }
    Ok(Some(TelemetrySettings {
        endpoint,
        protocol,
        signals,
        headers_file: written.headers_file,
        ca: written.ca,
        sample: written.sample.unwrap_or_default(),
        sample_ratio,
        service_name: written.service_name.unwrap_or_else(|| "quorate".to_owned()),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{parse, settle};
    use std::path::Path;

    #[test]
    fn standard_otel_variables_enable_telemetry() {
        let all = [
            ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a.test:4318"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "http/protobuf"),
            ("OTEL_SERVICE_NAME", "edge"),
        ];
        let said = |name: &str| all.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned());
        let settings = settle_telemetry(WrittenTelemetry::from_otel_env(said).unwrap()).unwrap().unwrap();
        assert_eq!((settings.protocol, &*settings.service_name), (OtlpProtocol::HttpProtobuf, "edge"));
        assert!(settle_telemetry(WrittenTelemetry::from_otel_env(|_| None).unwrap()).unwrap().is_none());
        let json = |name: &str| Some(if name.ends_with("PROTOCOL") { "http/json" } else { "http://a.test" }.to_owned());
        assert!(WrittenTelemetry::from_otel_env(json).unwrap_err().to_string().contains("OTEL_EXPORTER_OTLP_PROTOCOL"));
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let error = |text: &str| {
            let text = format!("name = 'a'\n[telemetry]\n{text}");
            parse(Path::new("node.toml"), &text).and_then(settle).unwrap_err().to_string()
        };
        assert!(error("sample_ratio = 0.5").starts_with("telemetry.endpoint: is needed"));
        assert!(error("endpoint = 'localhost:4317'").starts_with("telemetry.endpoint: "));
        assert!(error("endpoint = 'http://a.test/v1'").contains("has a path"));
        assert!(error("endpoint = 'http://a.test'\nsample_ratio = 2").contains("2 is not between 0 and 1"));
        assert!(error("endpoint = 'http://a.test'\nsignals = []").starts_with("telemetry.signals: "));
        assert!(
            error("endpoint = 'http://a.test'\nsignals = ['spans']").contains("\"traces\", \"metrics\" and \"logs\"")
        );
    }
}
