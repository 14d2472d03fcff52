//! Classifies a gRPC status as a final rejection or a reason to try another node. User-facing messages come from the
//! cluster's problem details when present.

use crate::exit::{Exit, Failure};
use prost::Message;
use proto::admin::Problem;
use std::error::Error;
use tonic::{Code, Status};

/// What a failed call means for the command.
#[derive(Debug)]
pub enum CallOutcome {
    /// The cluster rejected the call; do not retry.
    Final(Failure),
    /// The request's timestamp is too far from the cluster's clock. The number is the cluster's time in Unix
    /// milliseconds.
    Outdated(Failure, u64),
    /// This node could not serve the call; another node may.
    Elsewhere {
        /// The cause.
        failure: Failure,
        /// Whether the write may have been applied anyway.
        doubt: bool,
        /// Whether to drop the connection.
        broken: bool,
        /// Addresses that this node suggests trying instead.
        ask: Vec<String>,
    },
    /// This node rejects the operator's certificate. Nothing was applied.
    Unwelcome(Failure),
}

/// Problem type: the node cannot reach a majority of the voters.
pub const NO_MAJORITY: &str = "no_majority";

/// Problem type: no voter known to the context vouches for the node.
pub const NOT_VOUCHED: &str = "not_vouched";

/// Problem types that mean the node cannot act now and has applied nothing.
const NOTHING_DONE: [&str; 7] = ["learner", "no_leader", NO_MAJORITY, "overloaded", "stopping", "behind", "disk_full"];

/// Classifies a status.
pub fn verdict(status: &Status) -> CallOutcome {
    if let Some(alert) = certificate_refused(status) {
        return CallOutcome::Unwelcome(alert);
    }
    let problem = problem(status);
    let failure = failure(status);
    match &problem {
        Some(problem) if problem.r#type == "outdated_request" => {
            return CallOutcome::Outdated(failure, problem.cluster_wall_ms);
        }
        _ => {}
    }
    match status.code() {
        Code::Unavailable | Code::DeadlineExceeded => {
            let kind = problem.as_ref().map_or("", |problem| problem.r#type.as_str());
            let broken = problem.is_none();
            let doubt = !NOTHING_DONE.contains(&kind);
            CallOutcome::Elsewhere {
                failure,
                doubt,
                broken,
                ask: problem.map(|problem| problem.ask).unwrap_or_default(),
            }
        }
        // Without problem details, these codes come from the transport: the connection broke before the response
        // arrived.
        Code::Unknown | Code::Internal | Code::Cancelled if problem.is_none() => {
            CallOutcome::Elsewhere { failure, doubt: true, broken: true, ask: Vec::new() }
        }
        _ => CallOutcome::Final(failure),
    }
}

/// Converts any status into a failure, without classifying it.
pub fn failure(status: &Status) -> Failure {
    let code = status.code();
    let problem = problem(status);
    let kind = match &problem {
        Some(problem) if !problem.r#type.is_empty() => problem.r#type.clone(),
        _ => kind_of(code).to_owned(),
    };
    let exit = exit_of(code, &kind);
    match problem {
        Some(problem) => {
            let message = if problem.message.is_empty() { status.message().to_owned() } else { problem.message };
            Failure { exit, kind, message, hint: problem.hint, places: problem.places }
        }
        None => {
            let message = if status.message().is_empty() { code.description() } else { status.message() };
            let hint = match code {
                Code::Unimplemented => "the node is older than this quoratectl, or newer: compare their versions",
                _ => "",
            };
            Failure::new(exit, &kind, message, hint)
        }
    }
}

fn problem(status: &Status) -> Option<Problem> {
    let details = status.details();
    if details.is_empty() {
        return None;
    }
    Problem::decode(details).ok().filter(|problem| !(problem.r#type.is_empty() && problem.message.is_empty()))
}

fn exit_of(code: Code, kind: &str) -> Exit {
    match code {
        Code::PermissionDenied | Code::Unauthenticated => Exit::NotPermitted,
        Code::Aborted | Code::AlreadyExists => Exit::Conflict,
        Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled => Exit::Unreachable,
        _ => match kind {
            "conflict" | "already_exists" => Exit::Conflict,
            "not_permitted" => Exit::NotPermitted,
            "no_leader" => Exit::Unreachable,
            _ => Exit::Refused,
        },
    }
}

fn kind_of(code: Code) -> &'static str {
    match code {
        Code::InvalidArgument => "invalid",
        Code::NotFound => "not_found",
        Code::AlreadyExists => "already_exists",
        Code::Aborted => "conflict",
        Code::PermissionDenied => "not_permitted",
        Code::Unauthenticated => "unauthenticated",
        Code::Unavailable => "unavailable",
        Code::DeadlineExceeded | Code::Cancelled => "timed_out",
        Code::Unimplemented => "unsupported",
        Code::ResourceExhausted | Code::OutOfRange => "too_much",
        Code::FailedPrecondition => "refused",
        _ => "internal",
    }
}

/// Detects a rejected client certificate. The rejection arrives as a TLS alert after the client's handshake has
/// finished, in response to the first call. Searching the library's error chain for that alert is the only way to
/// distinguish it from a broken connection.
pub fn certificate_refused(error: &(dyn Error + 'static)) -> Option<Failure> {
    let mut next = Some(error);
    while let Some(error) = next {
        let io = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        let tls = io
            .and_then(|inner| inner.downcast_ref::<rustls::Error>())
            .or_else(|| error.downcast_ref::<rustls::Error>());
        if let Some(rustls::Error::AlertReceived(alert)) = tls {
            use rustls::AlertDescription as Alert;
            let why = match alert {
                Alert::CertificateExpired => "it has expired",
                Alert::CertificateRevoked => "it is revoked",
                Alert::UnknownCA => "it was replaced, or belongs to another cluster",
                Alert::BadCertificate
                | Alert::CertificateUnknown
                | Alert::UnsupportedCertificate
                | Alert::AccessDenied
                | Alert::CertificateRequired
                | Alert::DecryptError => "the node does not accept it",
                _ => return None,
            };
            return Some(Failure::new(
                Exit::NotPermitted,
                "certificate_refused",
                format!("the cluster rejects this operator's certificate: {why}"),
                "an admin can issue a new one with `quoratectl operators reissue NAME`, or after a revocation, create \
                 another operator with `quoratectl operators create`",
            ));
        }
        next = match io {
            // `io::Error::source` skips the wrapped error, so descend into it explicitly.
            Some(inner) => Some(inner as &(dyn Error + 'static)),
            None => error.source(),
        };
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::Place;

    fn refused(code: Code, kind: &str) -> Status {
        let (message, hint) = ("m".into(), "h".into());
        let problem = Problem { r#type: kind.into(), message, hint, cluster_wall_ms: 9, ..Problem::default() };
        Status::with_details(code, "raw", problem.encode_to_vec().into())
    }

    #[test]
    fn grpc_codes_map_to_exit_codes() {
        for (code, exit) in [
            (Code::InvalidArgument, Exit::Refused),
            (Code::FailedPrecondition, Exit::Refused),
            (Code::ResourceExhausted, Exit::Refused),
            (Code::NotFound, Exit::Refused),
            (Code::Unimplemented, Exit::Refused),
            (Code::Unavailable, Exit::Unreachable),
            (Code::DeadlineExceeded, Exit::Unreachable),
            (Code::PermissionDenied, Exit::NotPermitted),
            (Code::Unauthenticated, Exit::NotPermitted),
            (Code::Aborted, Exit::Conflict),
            (Code::AlreadyExists, Exit::Conflict),
        ] {
            assert_eq!(failure(&Status::new(code, "")).exit, exit, "{code:?}");
        }
        assert_eq!(failure(&refused(Code::FailedPrecondition, "conflict")).exit, Exit::Conflict);
    }

    #[test]
    fn failure_uses_the_clusters_message_and_hint() {
        let failure = failure(&refused(Code::NotFound, "not_found"));
        assert_eq!((failure.kind.as_str(), failure.message.as_str(), failure.hint.as_str()), ("not_found", "m", "h"));
    }

    #[test]
    fn error_positions_are_preserved() {
        let place = Place { file: "f".into(), line: 1, column: 2, field: "x".into(), message: "m".into() };
        let problem = Problem { r#type: "invalid".into(), places: vec![place.clone()], ..Problem::default() };
        let status = Status::with_details(Code::InvalidArgument, "raw", problem.encode_to_vec().into());
        let failure = failure(&status);
        assert_eq!((failure.message.as_str(), failure.places), ("raw", vec![place]));
    }

    #[test]
    fn outcome_is_in_doubt_unless_the_call_certainly_had_no_effect() {
        let doubt = |status: &Status| match verdict(status) {
            CallOutcome::Elsewhere { doubt, .. } => Some(doubt),
            _ => None,
        };
        assert_eq!(doubt(&refused(Code::Unavailable, "no_leader")), Some(false));
        assert_eq!(doubt(&refused(Code::Unavailable, "unknown")), Some(true));
        assert_eq!(doubt(&refused(Code::DeadlineExceeded, "timed_out")), Some(true));
        assert_eq!(doubt(&Status::unavailable("gone")), Some(true));
        assert_eq!(doubt(&Status::unknown("transport error")), Some(true));
        assert_eq!(doubt(&Status::not_found("x")), None);
        assert_eq!(doubt(&refused(Code::Internal, "internal")), None);
    }

    #[test]
    fn malformed_details_fall_back_to_the_status_message() {
        let status = Status::with_details(Code::NotFound, "raw", vec![0xff; 64].into());
        assert_eq!(failure(&status).message, "raw");
    }

    #[test]
    fn an_outdated_request_carries_the_clusters_clock() {
        let verdict = verdict(&refused(Code::FailedPrecondition, "outdated_request"));
        assert!(matches!(verdict, CallOutcome::Outdated(_, 9)), "{verdict:?}");
    }

    #[test]
    fn a_certificate_alert_is_found_in_nested_errors() {
        let alert = rustls::Error::AlertReceived(rustls::AlertDescription::CertificateExpired);
        let io = std::io::Error::new(std::io::ErrorKind::InvalidData, alert);
        let outer = std::io::Error::other(io);
        assert!(certificate_refused(&outer).is_some_and(|failure| failure.message.contains("expired")));
        assert!(certificate_refused(&std::io::Error::other("reset")).is_none());
    }
}
