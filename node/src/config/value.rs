//! The value types of settings, parsed from text such as `0.0.0.0:8080` or `lan`. Each is parsed the same way from the
//! file, the environment and the command line. `written` assigns the types to settings. Durations and sizes are in the
//! crate `units`.

use serde::{Deserialize, Deserializer, de};
use std::{fmt, net::SocketAddr, path::PathBuf, str::FromStr};

/// Text that is not a valid value of the expected type.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidValue(String);

/// Where to listen: an IP address and a port, or `off`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bind {
    /// Listen on this address.
    At(SocketAddr),
    /// Do not listen.
    Off,
}

/// How others reach a listener: a host name or IP address, and a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Address(pub String);

/// Network conditions between the nodes; sets heartbeats and election timeouts together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimingProfile {
    /// One site: round trips below about 10 ms.
    Lan,
    /// Several sites: round trips up to about 150 ms.
    Wan,
}

/// Where the access log goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessLog {
    /// To standard output.
    Stdout,
    /// To a file, which is opened again on SIGHUP.
    File(PathBuf),
    /// Nowhere.
    Off,
}

/// Where the admin log goes. It cannot be turned off.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminLogTarget {
    /// Into the node's own log.
    NodeLog,
    /// To a file, which is opened again on SIGHUP.
    File(PathBuf),
}

/// Whether clients of the HTTPS listener need a certificate, when a client CA is configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientCertificates {
    /// Clients without a certificate are rejected.
    #[default]
    Required,
    /// Clients without a certificate are still served.
    Optional,
}

/// The form of the node's own log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One line of text for people.
    Text,
    /// One JSON object a line.
    Json,
}

/// The transport used to reach a collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpProtocol {
    /// gRPC, by convention on port 4317.
    Grpc,
    /// Protobuf over HTTP/1.1, by convention on port 4318.
    HttpProtobuf,
}

/// A kind of data that can be exported to a collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TelemetrySignal {
    /// Traces of requests.
    Traces,
    /// The same metrics as `/metrics`.
    Metrics,
    /// The node's own log.
    Logs,
}

/// Whether the gateway or the client decides which requests are traced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleRule {
    /// The gateway samples each request.
    Ratio,
    /// The client decides, if its request carries a trace context.
    Parent,
}

/// The files of one certificate: in the file a table with `certificate` and `key`, elsewhere `chain.pem:key.pem`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CertificateFiles {
    /// The certificate chain in PEM, leaf first.
    pub certificate: PathBuf,
    /// Its private key in PEM.
    pub key: PathBuf,
}

impl FromStr for Bind {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        if text == "off" {
            return Ok(Self::Off);
        }
        text.parse().map(Self::At).map_err(|_| {
            InvalidValue(format!(
                "{text:?} is not an address to listen on: write an IP address and a port, as in \"0.0.0.0:8080\" or \"[::]:8080\", or \"off\""
            ))
        })
    }
}

impl FromStr for Address {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let wrong = || {
            InvalidValue(format!(
                "{text:?} is not an address: write a host and a port, as in \"node1.example.com:7400\""
            ))
        };
        let (host, port) = text.rsplit_once(':').ok_or_else(wrong)?;
        let port: u16 = port.parse().map_err(|_| wrong())?;
        let is_ipv6 = host.starts_with('[') && host.ends_with(']');
        let host_is_fine = !host.is_empty()
            && (is_ipv6 || !host.contains(':'))
            && host.bytes().all(|byte| byte.is_ascii_graphic() && !matches!(byte, b'/' | b'@' | b'"'));
        if !host_is_fine || port == 0 || (is_ipv6 && text.parse::<SocketAddr>().is_err()) {
            return Err(wrong());
        }
        if text.parse::<SocketAddr>().is_ok_and(|address| address.ip().is_unspecified()) {
            return Err(InvalidValue(format!(
                "{text:?} is a wildcard address, which other nodes cannot connect to: write the address that they use"
            )));
        }
        Ok(Self(text.to_owned()))
    }
}

impl FromStr for TimingProfile {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "lan" => Ok(Self::Lan),
            "wan" => Ok(Self::Wan),
            _ => Err(InvalidValue(format!("{text:?} is not a timing profile: use \"lan\" or \"wan\""))),
        }
    }
}

impl FromStr for ClientCertificates {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "required" => Ok(Self::Required),
            "optional" => Ok(Self::Optional),
            _ => Err(InvalidValue(format!("{text:?} is neither \"required\" nor \"optional\""))),
        }
    }
}

impl FromStr for LogFormat {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "text" => Ok(Self::Text),
            "json" => Ok(Self::Json),
            _ => Err(InvalidValue(format!("{text:?} is not a log format: use \"text\" or \"json\""))),
        }
    }
}

impl FromStr for OtlpProtocol {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "grpc" => Ok(Self::Grpc),
            "http/protobuf" => Ok(Self::HttpProtobuf),
            _ => Err(InvalidValue(format!("{text:?} is not a supported protocol: use \"grpc\" or \"http/protobuf\""))),
        }
    }
}

impl FromStr for TelemetrySignal {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "traces" => Ok(Self::Traces),
            "metrics" => Ok(Self::Metrics),
            "logs" => Ok(Self::Logs),
            _ => Err(InvalidValue(format!(
                "{text:?} cannot be sent to a collector: use \"traces\", \"metrics\" or \"logs\""
            ))),
        }
    }
}

impl TelemetrySignal {
    /// The name used in settings and metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Traces => "traces",
            Self::Metrics => "metrics",
            Self::Logs => "logs",
        }
    }
}

impl FromStr for SampleRule {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "ratio" => Ok(Self::Ratio),
            "parent" => Ok(Self::Parent),
            _ => Err(InvalidValue(format!("{text:?} is not a sampling rule: use \"ratio\" or \"parent\""))),
        }
    }
}

impl FromStr for AccessLog {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "stdout" => Ok(Self::Stdout),
            "off" => Ok(Self::Off),
            path if path.contains('/') => Ok(Self::File(PathBuf::from(path))),
            _ => Err(InvalidValue(format!(
                "{text:?} is not a target of the access log: write \"stdout\", \"off\", or the path of a file with a '/' in it"
            ))),
        }
    }
}

impl FromStr for AdminLogTarget {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        match text {
            "stderr" => Ok(Self::NodeLog),
            path if path.contains('/') => Ok(Self::File(PathBuf::from(path))),
            _ => Err(InvalidValue(format!(
                "{text:?} is not a target of the admin log: write \"stderr\", or the path of a file with a '/' in it"
            ))),
        }
    }
}

impl FromStr for CertificateFiles {
    type Err = InvalidValue;
    fn from_str(text: &str) -> Result<Self, InvalidValue> {
        let (certificate, key) = text
            .split_once(':')
            .filter(|(certificate, key)| !certificate.is_empty() && !key.is_empty())
            .ok_or_else(|| InvalidValue(format!("{text:?} does not name two files: write CERTIFICATE.pem:KEY.pem")))?;
        Ok(Self { certificate: PathBuf::from(certificate), key: PathBuf::from(key) })
    }
}

impl TimingProfile {
    /// The name used in settings.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lan => "lan",
            Self::Wan => "wan",
        }
    }
}

impl fmt::Display for Bind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::At(address) => address.fmt(f),
            Self::Off => f.write_str("off"),
        }
    }
}

/// Implements `Deserialize` by parsing a string.
macro_rules! deserialize_from_text {
    ($($kind:ty),*) => {$(
        impl<'de> Deserialize<'de> for $kind {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
            }
        }
    )*};
}
deserialize_from_text!(
    Bind,
    Address,
    TimingProfile,
    LogFormat,
    AccessLog,
    AdminLogTarget,
    ClientCertificates,
    OtlpProtocol,
    TelemetrySignal,
    SampleRule
);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advertised_addresses_need_a_dialable_host_and_port() {
        for text in ["node1:7400", "10.0.0.1:7400", "[fd00::1]:7400", "a.b.example:1"] {
            assert_eq!(text.parse(), Ok(Address(text.to_owned())), "{text}");
        }
        for text in [
            "",
            "node1",
            "node1:",
            ":7400",
            "node1:0",
            "node1:70000",
            "0.0.0.0:7400",
            "[::]:7400",
            "fd00::1:7400",
            "a b:1",
            "http://a:1",
        ] {
            assert!(text.parse::<Address>().is_err(), "{text}");
        }
    }

    #[test]
    fn bind_addresses_are_off_or_an_ip_and_port() {
        assert_eq!("off".parse(), Ok(Bind::Off));
        assert!(matches!("[::]:80".parse(), Ok(Bind::At(_))));
        assert!("localhost:80".parse::<Bind>().is_err());
        assert!("8080".parse::<Bind>().is_err());
    }
}
