//! The fields of a line of the admin log, and its two forms: JSON for a file, and an event of the node's log.
//! `docs/audit.md` describes each field.

use clock::SystemClock;
use machine::Name;
use serde::Serialize;

/// What a line reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AdminEvent {
    Start,
    /// A stream or a disclosure begins. Its `Call` follows.
    Admitted,
    /// A call has ended.
    #[default]
    Call,
    Summary,
    Stop,
}

/// How a call reached the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CallChannel {
    Grpc,
    Json,
    Console,
    /// The handshake failed, so there is no request.
    Tls,
}

/// One line. Fields without a value are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct AdminLine {
    #[serde(skip)]
    pub(super) event: AdminEvent,
    #[serde(skip)]
    pub(super) via: Option<CallChannel>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) operator: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) method: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) object: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) outcome: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) problem: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) revision: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) call: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) role: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) team: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) address: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) certificate_sha256: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) duration_ms: Option<u64>,
}

#[derive(Serialize)]
struct FileLine<'a> {
    time: String,
    node: &'a str,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    via: Option<&'static str>,
    #[serde(flatten)]
    line: &'a AdminLine,
}

impl AdminLine {
    /// The line for a file, with its line break.
    pub(super) fn to_json(&self, node: &Name) -> String {
        let time = i64::try_from(SystemClock.utc_ms()).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
        let line = FileLine {
            time: format!("{:.3}", time.unwrap_or_default()),
            node: node.as_str(),
            event: self.event.as_str(),
            via: self.via.map(CallChannel::as_str),
            line: self,
        };
        // Text and numbers always serialize.
        crate::logging::safe_line(&serde_json::to_string(&line).unwrap_or_default())
    }

    /// Writes the line to the node's log. Its level keeps it from being summarized as a repeated warning.
    pub(super) fn to_event(&self) {
        // Every field is named, so that a new one cannot be left out.
        let Self {
            event,
            via,
            operator,
            method,
            path,
            object,
            outcome,
            problem,
            reason,
            revision,
            count,
            call,
            role,
            team,
            address,
            certificate_sha256,
            duration_ms,
        } = self;
        let (event, via) = (event.as_str(), via.map(CallChannel::as_str));
        tracing::info!(
            target: super::TARGET,
            event, via, operator, method, path, object, outcome, problem, reason, revision, count, call, role, team,
            address, certificate_sha256, duration_ms, "admin log"
        );
    }
}

impl AdminEvent {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Admitted => "admitted",
            Self::Call => "call",
            Self::Summary => "summary",
            Self::Stop => "stop",
        }
    }
}

impl CallChannel {
    const fn as_str(self) -> &'static str {
        match self {
            Self::Grpc => "grpc",
            Self::Json => "json",
            Self::Console => "console",
            Self::Tls => "tls",
        }
    }
}
