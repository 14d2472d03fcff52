//! `[telemetry]`: the address of an OpenTelemetry collector, and what is sent to it. Unset settings fall back to the
//! standard `OTEL_*` environment variables. A platform may set those for every process, so a value that cannot be
//! used causes a warning and never stops the node.

use super::{ConfigError, setting, written::WrittenTelemetry};
use crate::config::value::{OtlpProtocol, SampleRule, TelemetrySignal};
use resources::{compile::CompiledTarget, document::Target};
use std::{collections::BTreeSet, path::PathBuf};

const ENDPOINT: &str = "OTEL_EXPORTER_OTLP_ENDPOINT";
const PROTOCOL: &str = "OTEL_EXPORTER_OTLP_PROTOCOL";
const CERTIFICATE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";
/// The port on which collectors take OTLP over HTTP.
const HTTP_PORT: u16 = 4318;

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
    /// Reads each of the standard `OTEL_*` variables on its own. `settle_telemetry` deals with unusable values.
    pub(super) fn from_otel_env(variable: impl Fn(&str) -> Option<String>) -> Result<Self, ConfigError> {
        let said = |name: &str| variable(name).filter(|value| !value.is_empty());
        Ok(Self {
            endpoint: said(ENDPOINT),
            protocol: said(PROTOCOL).and_then(|protocol| protocol.to_ascii_lowercase().parse().ok()),
            ca: said(CERTIFICATE).map(PathBuf::from),
            service_name: said("OTEL_SERVICE_NAME"),
            ..Self::default()
        })
    }
}

pub(super) fn settle_telemetry(written: WrittenTelemetry) -> Result<Option<TelemetrySettings>, ConfigError> {
    // The log depends on the settings, so it has not started yet.
    let warn = |warning: String| crate::logging::print(format!("warning: {warning}\n"));
    settle_inherited(written, |name| std::env::var(name).ok(), warn)
}

/// Validates the settings. A setting that equals its `OTEL_*` variable counts as inherited. Warnings do not quote an
/// endpoint, because it may contain credentials.
fn settle_inherited(
    mut written: WrittenTelemetry,
    variable: impl Fn(&str) -> Option<String>,
    mut warn: impl FnMut(String),
) -> Result<Option<TelemetrySettings>, ConfigError> {
    let Some(endpoint) = &written.endpoint else { return validate(written) };
    let is_inherited = variable(ENDPOINT).as_ref() == Some(endpoint);
    if is_inherited && variable("OTEL_SDK_DISABLED").is_some_and(|value| value.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    if written.protocol.is_none()
        && let Some(protocol) = variable(PROTOCOL).filter(|value| !value.is_empty())
    {
        // A receiver takes both HTTP encodings on the same port.
        let is_json = protocol.eq_ignore_ascii_case("http/json");
        written.protocol = is_json.then_some(OtlpProtocol::HttpProtobuf);
        warn(format!(
            "{PROTOCOL}: {protocol:?} is not supported: using {}",
            if is_json { "http/protobuf" } else { "grpc" }
        ));
    }
    if is_inherited && endpoint.parse::<http::Uri>().is_ok_and(|uri| uri.port_u16() == Some(HTTP_PORT)) {
        let is_said = variable(PROTOCOL).is_some_and(|value| !value.is_empty());
        written.protocol = written.protocol.or((!is_said).then_some(OtlpProtocol::HttpProtobuf));
    }
    let target = match target(endpoint, written.protocol()?) {
        Err(_) if is_inherited => {
            warn(format!(
                "{ENDPOINT}: must be an http:// or https:// URL, without a path for gRPC: no telemetry is exported"
            ));
            return Ok(None);
        }
        target => target?,
    };
    if let Some(file) = &written.ca
        && variable(CERTIFICATE).map(PathBuf::from).as_ref() == Some(file)
    {
        if endpoint.to_ascii_lowercase().starts_with("http://") {
            written.ca = None;
        } else if !super::read(file, u64::MAX).is_ok_and(|ca| CompiledTarget::with_ca(&target, Some(&ca)).is_ok()) {
            // Falling back to the system's CAs would trust more than the variable allows.
            warn(format!("{CERTIFICATE}: is not a readable PEM file of CAs: no telemetry is exported"));
            return Ok(None);
        }
    }
    validate(written)
}

/// Parses an endpoint, and checks that it suits the protocol.
fn target(endpoint: &str, protocol: OtlpProtocol) -> Result<Target, ConfigError> {
    let uri: Result<http::Uri, _> = endpoint.parse();
    let uri = uri.map_err(|_| setting("telemetry.endpoint", format!("invalid URL {endpoint:?}")))?;
    let target = Target::of(&uri).map_err(|error| setting("telemetry.endpoint", error))?;
    if protocol == OtlpProtocol::Grpc && uri.path() != "/" {
        let message =
            "has a path, which gRPC does not support: leave it out, or set telemetry.protocol = \"http/protobuf\"";
        return Err(setting("telemetry.endpoint", message.to_owned()));
    }
    Ok(target)
}

/// Validates the settings that have no `OTEL_*` variable, and applies the defaults.
fn validate(written: WrittenTelemetry) -> Result<Option<TelemetrySettings>, ConfigError> {
    let Some(endpoint) = written.endpoint.clone() else {
        let WrittenTelemetry { signals, headers_file, sample, sample_ratio, .. } = written;
        let is_wanted = signals.is_some() || headers_file.is_some() || sample.is_some() || sample_ratio.is_some();
        return if is_wanted {
            let message = "is required: write the address of a collector, as in \"http://127.0.0.1:4317\"";
            Err(setting("telemetry.endpoint", message.to_owned()))
        } else {
            Ok(None)
        };
    };
    let (protocol, sample, sample_ratio) = (written.protocol()?, written.sample()?, written.sample_ratio()?);
    let service_name = written.service_name()?;
    let signals: BTreeSet<TelemetrySignal> =
        written.signals.unwrap_or_else(|| vec![TelemetrySignal::Traces]).into_iter().collect();
    if signals.is_empty() {
        return Err(setting("telemetry.signals", "is empty: to export nothing, omit telemetry.endpoint".to_owned()));
    }
    Ok(Some(TelemetrySettings {
        endpoint,
        protocol,
        signals,
        headers_file: written.headers_file,
        ca: written.ca,
        sample,
        sample_ratio,
        service_name,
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
    }

    /// The settings and the warnings for a `[telemetry]` section and an environment.
    fn inherit(section: &str, all: &[(&str, &str)]) -> (Option<TelemetrySettings>, String) {
        let said = |name: &str| all.iter().find(|(of, _)| *of == name).map(|(_, value)| (*value).to_owned());
        let written =
            toml::from_str::<WrittenTelemetry>(section).unwrap().or(WrittenTelemetry::from_otel_env(said).unwrap());
        let mut warnings = String::new();
        (settle_inherited(written, said, |warning| warnings.push_str(&warning)).unwrap(), warnings)
    }

    #[test]
    fn each_otel_variable_applies_without_the_others() {
        let all = [(PROTOCOL, "http/protobuf"), ("OTEL_SERVICE_NAME", "edge"), (CERTIFICATE, "")];
        let settings = inherit("endpoint = 'http://a.test'", &all).0.unwrap();
        assert_eq!((settings.protocol, &*settings.service_name), (OtlpProtocol::HttpProtobuf, "edge"));
        let (settings, warnings) = inherit("endpoint = 'http://a.test'\nprotocol = 'grpc'", &[(PROTOCOL, "http/json")]);
        assert_eq!((settings.unwrap().protocol, &*warnings), (OtlpProtocol::Grpc, ""));
        assert!(inherit("protocol = 'http/protobuf'", &[(ENDPOINT, "http://a.test/otlp")]).0.is_some());
        assert_eq!(inherit("", &all), (None, String::new()));
    }

    #[test]
    fn an_inherited_endpoint_on_the_http_port_needs_no_protocol() {
        let protocol = |all: &[(&str, &str)]| inherit("", all).0.unwrap().protocol;
        assert_eq!(protocol(&[(ENDPOINT, "http://a.test:4318")]), OtlpProtocol::HttpProtobuf);
        assert_eq!(protocol(&[(ENDPOINT, "http://a.test:4318"), (PROTOCOL, "grpc")]), OtlpProtocol::Grpc);
        assert_eq!(protocol(&[(ENDPOINT, "http://a.test:4317")]), OtlpProtocol::Grpc);
    }

    #[test]
    fn unusable_inherited_values_only_warn() {
        for (protocol, used) in [("http/json", OtlpProtocol::HttpProtobuf), ("thrift", OtlpProtocol::Grpc)] {
            let (settings, warnings) = inherit("", &[(ENDPOINT, "http://a.test"), (PROTOCOL, protocol)]);
            assert!(settings.unwrap().protocol == used && warnings.starts_with(PROTOCOL), "{warnings}");
        }
        for endpoint in ["a.test:4317", "http://a.test/otlp", "http://$(HOST IP):4317"] {
            let (settings, warnings) = inherit("sample_ratio = 0.5", &[(ENDPOINT, endpoint)]);
            assert!(settings.is_none() && warnings.starts_with(ENDPOINT), "{endpoint}");
        }
        let missing = [(CERTIFICATE, "missing.pem")];
        let (settings, warnings) = inherit("endpoint = 'https://a.test'", &missing);
        assert!(settings.is_none() && warnings.starts_with(CERTIFICATE), "{warnings}");
        assert_eq!(inherit("endpoint = 'http://a.test'", &missing).0.unwrap().ca, None);
    }

    #[test]
    fn otel_sdk_disabled_turns_off_only_an_inherited_endpoint() {
        let all = [(ENDPOINT, "http://a.test"), (PROTOCOL, "http/json"), ("OTEL_SDK_DISABLED", "TRUE")];
        assert_eq!(inherit("sample_ratio = 0.5", &all), (None, String::new()));
        assert!(inherit("endpoint = 'http://b.test'", &all).0.is_some());
    }

    #[test]
    fn errors_name_the_invalid_setting() {
        let error = |text: &str| {
            let text = format!("name = 'a'\n[telemetry]\n{text}");
            parse(Path::new("node.toml"), &text).and_then(settle).unwrap_err().to_string()
        };
        assert!(error("sample_ratio = 0.5").starts_with("telemetry.endpoint: is required"));
        assert!(error("endpoint = 'localhost:4317'").starts_with("telemetry.endpoint: "));
        assert!(error("endpoint = 'http://a.test/v1'").contains("has a path"));
        assert!(error("endpoint = 'http://a.test'\nsample_ratio = 2").contains("2 is not between 0 and 1"));
        assert!(error("endpoint = 'http://a.test'\nsignals = []").starts_with("telemetry.signals: "));
        assert!(
            error("endpoint = 'http://a.test'\nsignals = ['spans']").contains("\"traces\", \"metrics\" or \"logs\"")
        );
    }
}
