//! Puts a failed request into words: the general ones of its [`Reason`], or exact ones where the record has more.

use gateway::RequestFailure;
use machine::{limit::Rule, plan::AmountSource};
use proto::admin::{FailedRequest, RejectingLimit};
use reasons::Reason;
use resources::document::amount_text;
use units::{markdown::plain, subject::WrittenSubject, text::shell_word as quoted};

/// A recorded path of this length may have been cut, at a character boundary.
const PATH_CUT_BYTES_MIN: usize = 253;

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

/// Where a request arrived, as far as the command that explains it must say.
#[derive(Default)]
pub(super) struct RequestEntrance {
    pub(super) listener: Option<String>,
    /// The scheme and host of its URL. Empty where a path alone means the same.
    pub(super) origin: String,
}

/// Sets the cause, the remedy and the command. `rule` is the caller's amount of the request's limit, if it has one.
pub(super) fn add(request: &mut FailedRequest, rule: Option<Rule>, entrance: impl FnOnce() -> RequestEntrance) {
    let reason = Reason::find(&request.reason, Some(request.status));
    let words = reason.map(|reason| (reason.description().cause, reason.description().remedy));
    let (cause, remedy) = words.unwrap_or(("This reason has no description.", "Ask a node of the newest release."));
    (request.cause, request.remedy) = (plain(cause), plain(remedy));
    match (reason, request.limit.as_ref().zip(rule)) {
        (Some(Reason::UsedUp), Some((limit, rule))) => {
            (request.cause, request.remedy, request.command) = used_up(limit, rule)
        }
        (Some(Reason::NoPlace), Some((limit, rule))) => {
            (request.cause, request.remedy, request.command) = no_place(limit, rule)
        }
        (Some(Reason::UpstreamError), _) => {
            request.cause = format!("The upstream itself responded with {}.", request.status)
        }
        (Some(Reason::GrpcError), _) => {
            if let Some(name) = GRPC_STATUSES.get(request.grpc_status as usize) {
                request.cause = format!("The upstream ended the gRPC call with {name}.");
            }
        }
        _ if request.problem.starts_with("upstream-") && !request.upstream.is_empty() => {
            request.command = format!("quoratectl upstreams health {}", quoted(&request.upstream));
        }
        // `explain` runs neither the firewall nor an authorization service.
        _ if request.problem == "forbidden" && ["route", "identify", "authorize"].contains(&request.stage.as_str()) => {
            request.command = explain_command(request, entrance());
        }
        _ => {}
    }
}

/// Names the credit and the overage apart from the quota. `rule` is the sum of all three.
pub(super) fn add_parts_of_quota(request: &mut FailedRequest, rule: Rule, credit: u64, overage: u64) {
    let (Some(limit), Rule::Quota(mut quota)) = (&request.limit, rule) else { return };
    let parts = [(credit, "credit"), (overage, "overage")].into_iter().filter(|(tokens, _)| *tokens > 0);
    let parts = Vec::from_iter(parts.map(|(tokens, kind)| format!("{tokens} of {kind}"))).join(" and ");
    if !parts.is_empty() {
        quota.amount = quota.amount.saturating_sub(credit).saturating_sub(overage);
        let amount = amount_text(&Rule::Quota(quota), AmountSource::Default);
        request.cause =
            format!("The quota {} ({amount}) is used up{}, as well as {parts}.", limit.name, for_subject(limit));
    }
}

/// Replaces the words of a quota that is used up, if the caller has only its credit.
pub(super) fn add_spent_credit(request: &mut FailedRequest) {
    let Some(limit) = request.limit.as_ref().filter(|it| it.grantable && it.refills_ms == 0 && !it.overflow) else {
        return;
    };
    request.cause = format!("The credit of {} is spent{}.", limit.name, for_subject(limit));
    "Waiting does not help: grant credit.".clone_into(&mut request.remedy);
    request.command.push_str(" --credit");
}

/// Says where the time of a slow request went.
pub(super) fn slow(request: &RequestFailure) -> String {
    let RequestFailure { began_us, decided_us, answered_us, ended_us, .. } = *request;
    let decided_us = decided_us.max(began_us);
    let answered_us = answered_us.max(decided_us);
    let [whole, checks, upstream, body] =
        [(began_us, ended_us), (began_us, decided_us), (decided_us, answered_us), (answered_us, ended_us)]
            .map(|(from_us, to_us)| to_us.saturating_sub(from_us) / 1000);
    format!(
        "It took {whole} ms: {checks} ms to admit it, {upstream} ms until the upstream responded, and {body} ms to send \
         the response."
    )
}

/// The command that repeats the decision about a request. Words in capitals stand for what the record lacks.
fn explain_command(request: &FailedRequest, RequestEntrance { listener, origin }: RequestEntrance) -> String {
    let FailedRequest { key_id, subject, consumer, client, method, path, .. } = request;
    let caller = match (key_id.is_empty(), subject.is_empty()) {
        (false, true) => format!(" --key-id {key_id}"),
        (false, false) => format!(" --key-id {key_id} --token TOKEN"),
        (true, false) => " --token TOKEN".to_owned(),
        (true, true) if !consumer.is_empty() => " --certificate FILE".to_owned(),
        (true, true) => String::new(),
    };
    let is_whole = path.starts_with('/') && path.len() < PATH_CUT_BYTES_MIN && !path.contains('…');
    let url = format!("{origin}{}", if is_whole { path } else { "/PATH" });
    // A client chooses the method, which must not become an option.
    let method = if method.starts_with('-') { "METHOD" } else { method };
    let listener = listener.map(|name| format!(" --listener {name}")).unwrap_or_default();
    format!("quoratectl explain{caller}{listener} --client {client} {} {}", quoted(method), quoted(&url))
}

/// The cause, the remedy and the command for a limit that is used up.
fn used_up(limit: &RejectingLimit, rule: Rule) -> (String, String, String) {
    let (name, amount, is_quota) = (&limit.name, amount_text(&rule, AmountSource::Default), rule.window().is_some());
    let who = for_subject(limit);
    let cause = format!("The {} {name} ({amount}) is used up{who}.", if is_quota { "quota" } else { "rate limit" });
    let (other, verb, amount) = match (limit.grantable, is_quota) {
        (true, _) => ("grant more for this window", "grant", "--amount N"),
        (false, true) => ("raise the subject's quota", "override", "--quota QUOTA"),
        (false, false) => ("raise the subject's rate", "override", "--rate RATE"),
    };
    let wait = match limit.refills_ms {
        0 => "Waiting does not help, so".to_owned(),
        at_ms => format!("Wait until it refills at {}, or", utc(at_ms)),
    };
    if limit.overflow {
        return (cause, format!("{wait} raise max_subjects."), String::new());
    }
    let command = format!("quoratectl limits {verb} {}{} {amount}", quoted(name), subject_options(&limit.subject));
    (cause, format!("{wait} {other}."), command)
}

/// The cause, the remedy and the command for a limit on requests in flight that had no free place.
fn no_place(limit: &RejectingLimit, rule: Rule) -> (String, String, String) {
    let (name, amount) = (&limit.name, amount_text(&rule, AmountSource::Default));
    let cause = format!("The limit {name} ({amount}) had no free place{}.", for_subject(limit));
    let wait = "Retry when another request has ended";
    if limit.overflow {
        return (cause, format!("{wait}, or raise max_subjects."), String::new());
    }
    let command =
        format!("quoratectl limits override {}{} --in-flight N", quoted(name), subject_options(&limit.subject));
    (cause, format!("{wait}, or give the subject more places."), command)
}

/// The end of a sentence that names the subject, if there is one.
fn for_subject(limit: &RejectingLimit) -> String {
    match limit.subject.join(",") {
        _ if limit.overflow => " for the subjects beyond max_subjects, which share one bucket".to_owned(),
        subject if subject.is_empty() => String::new(),
        subject => format!(" for {subject}"),
    }
}

/// The `--subject` options that name these parts, after a space. Empty if there are no parts.
fn subject_options(parts: &[String]) -> String {
    if parts.is_empty() { String::new() } else { format!(" {}", WrittenSubject { parts: parts.to_vec() }.options()) }
}

/// A time in RFC 3339, rounded up to the second.
pub(super) fn utc(ms: u64) -> String {
    let time = i64::try_from(ms.div_ceil(1000)).ok().and_then(|second| jiff::Timestamp::from_second(second).ok());
    time.unwrap_or(jiff::Timestamp::MAX).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::limit::{Quota, Rate, Window};

    const QUOTA: Rule = Rule::Quota(Quota { amount: 5, window: Window::MonthFrom(9) });
    const RATE: Rule = Rule::Rate(Rate { tokens: 2, period_us: 1_000_000, burst: 4 });

    fn command(subject: &[&str], grantable: bool, is_quota: bool) -> String {
        let subject = subject.iter().map(|part| (*part).to_owned()).collect();
        let limit = RejectingLimit { name: "l".to_owned(), subject, grantable, ..RejectingLimit::default() };
        used_up(&limit, if is_quota { QUOTA } else { RATE }).2
    }

    #[test]
    fn the_cause_gives_the_amount_as_resource_files_do() {
        let limit = RejectingLimit { name: "l".to_owned(), ..RejectingLimit::default() };
        assert_eq!(used_up(&limit, QUOTA).0, "The quota l (5/month) is used up.");
        assert_eq!(used_up(&limit, RATE).0, "The rate limit l (2/s, burst 4) is used up.");
    }

    #[test]
    fn a_request_without_a_place_gets_an_override_and_no_time() {
        let limit = RejectingLimit { name: "l".to_owned(), subject: vec!["a".to_owned()], ..RejectingLimit::default() };
        let mut request =
            FailedRequest { status: 429, reason: "no-place".into(), limit: Some(limit), ..FailedRequest::default() };
        add(&mut request, Some(Rule::InFlight(4)), RequestEntrance::default);
        assert_eq!(request.cause, "The limit l (4 in flight) had no free place for a.");
        assert_eq!(request.remedy, "Retry when another request has ended, or give the subject more places.");
        assert_eq!(request.command, "quoratectl limits override l --subject a --in-flight N");
    }

    #[test]
    fn a_forbidden_request_gets_the_command_that_explains_it() {
        let command = |stage: &str, method: &str, path: &str, origin: &str| {
            let mut request = FailedRequest {
                problem: "forbidden".into(),
                stage: stage.into(),
                key_id: "k".into(),
                client: "::1".into(),
                method: method.into(),
                path: path.into(),
                ..FailedRequest::default()
            };
            add(&mut request, None, || RequestEntrance { listener: None, origin: origin.to_owned() });
            request.command.replace("quoratectl explain --key-id k --client ::1", "…")
        };
        assert_eq!(command("authorize", "GET", "/a&b", ""), "… GET '/a&b'");
        assert_eq!(command("authorize", "GET", "/a", "https://a.test"), "… GET https://a.test/a");
        assert_eq!(command("authorize", "--help", "/a;…", "https://HOST"), "… METHOD https://HOST/PATH");
        assert_eq!(command("firewall", "GET", "/a", ""), "");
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
