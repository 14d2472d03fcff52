//! Puts a failed request into words: the general ones of [`super::reasons`], or exact ones where the record has more.

use super::reasons;
use proto::admin::{FailedRequest, RejectingLimit};

/// The names of gRPC's status codes, from 0.
const GRPC_STATUSES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// Sets the cause, the remedy and the command. `is_quota` describes the request's limit, if it has one.
pub(super) fn add(request: &mut FailedRequest, is_quota: bool) {
    let (cause, remedy) = reasons::words(&request.reason, request.status);
    (request.cause, request.remedy) = (cause.to_owned(), remedy.to_owned());
    match (request.reason.as_str(), &request.limit) {
        ("used-up", Some(limit)) => (request.cause, request.remedy, request.command) = used_up(limit, is_quota),
        ("upstream-error", _) => request.cause = format!("The upstream itself responded with {}.", request.status),
        ("grpc-error", _) => {
            if let Some(name) = GRPC_STATUSES.get(request.grpc_status as usize) {
                request.cause = format!("The upstream ended the gRPC call with {name}.");
            }
        }
        _ if request.problem.starts_with("upstream-") && !request.upstream.is_empty() => {
            request.command = format!("quoratectl upstreams health {}", quoted(&request.upstream));
        }
        _ => {}
    }
}

/// The cause, the remedy and the command for a limit that is used up.
fn used_up(limit: &RejectingLimit, is_quota: bool) -> (String, String, String) {
    let RejectingLimit { name, limit_value, .. } = limit;
    let who = match limit.subject.join(",") {
        _ if limit.overflow => " for the subjects beyond max_subjects, which share one bucket".to_owned(),
        subject if subject.is_empty() => String::new(),
        subject => format!(" for {subject}"),
    };
    let cause = match is_quota {
        true => format!("The quota {name} ({limit_value} in a window) is used up{who}."),
        false => format!("The rate limit {name} (burst {limit_value}) is used up{who}."),
    };
    let (other, verb, amount) = match (limit.grantable, is_quota) {
        (true, _) => ("grant more for this window", "grant", "--amount N"),
        (false, true) => ("raise the subject's quota", "override", "--quota QUOTA"),
        (false, false) => ("raise the subject's rate", "override", "--rate RATE"),
    };
    let wait = format!("Wait until it refills at {}", utc(limit.refills_ms));
    if limit.overflow {
        return (cause, format!("{wait}, or raise max_subjects."), String::new());
    }
    let command = format!("quoratectl limits {verb} {}{} {amount}", quoted(name), subject_options(&limit.subject));
    (cause, format!("{wait}, or {other}."), command)
}

/// The `--subject` options that name these parts.
fn subject_options(parts: &[String]) -> String {
    let option = |text: &String| format!(" --subject {}", quoted(text));
    if parts.is_empty() || parts.iter().any(|part| part.contains(',')) {
        return parts.iter().map(option).collect();
    }
    option(&parts.join(","))
}

/// One word for a POSIX shell. A token's subject is text that its owner may have chosen.
fn quoted(text: &str) -> String {
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.,:/@+".contains(&byte)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A time in RFC 3339, rounded up to the second.
pub(super) fn utc(ms: u64) -> String {
    let time = i64::try_from(ms.div_ceil(1000)).ok().and_then(|second| jiff::Timestamp::from_second(second).ok());
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command(subject: &[&str], grantable: bool, is_quota: bool) -> String {
        let subject = subject.iter().map(|part| (*part).to_owned()).collect();
        used_up(&RejectingLimit { name: "l".to_owned(), subject, grantable, ..RejectingLimit::default() }, is_quota).2
    }

    #[test]
    fn only_a_quota_of_the_cluster_gets_a_grant() {
        assert_eq!(command(&["a", "b"], true, true), "quoratectl limits grant l --subject a,b --amount N");
        assert_eq!(command(&["a"], false, true), "quoratectl limits override l --subject a --quota QUOTA");
        assert_eq!(command(&[], false, false), "quoratectl limits override l --rate RATE");
    }

    #[test]
    fn a_subject_stays_one_word_in_a_shell() {
        let expected = r"quoratectl limits grant l --subject 'corp/o'\''b, $x' --subject '' --amount N";
        assert_eq!(command(&["corp/o'b, $x", ""], true, true), expected);
    }
}
