//! Finds the [`FailureClue`] of a request, while its headers and its route are at hand. The node puts it into words.

use super::context::RequestContext;
use crate::{forward::headers::FORWARDED_FOR, state::failures::FailureClue};
use access::{API_KEY, CredentialLocation, Stage, credential, problem::Rejection};
use http::{HeaderMap, header};
use reasons::Reason;
use resources::{
    compile::{CHECKED_BYTES_MAX, CompiledRoute, CompiledUpstream, RequestRules},
    document::{Method, UpstreamProtocol},
};
use std::time::Duration;
use strict_http::path::{self, PathError};

/// By how much to raise `body_bytes_max` for a body of unknown length: from the default to 1 GiB.
const UNKNOWN_LENGTH_FACTOR: u64 = 16;
/// The upstream's request gets these later, so they are not missing.
const WRITTEN_LATER: [&str; 3] = ["host", "content-length", "transfer-encoding"];

/// The clue for a rejection. `headers` are the client's, unless the request was forwarded.
pub(crate) fn of_rejection(
    context: &RequestContext,
    headers: &HeaderMap,
    rejection: &Rejection,
) -> Option<FailureClue> {
    match rejection.reason {
        Reason::Path => Some(rejection.path_error.map_or(FailureClue::Incurable, |error| of_path(context, error))),
        Reason::NoCredential | Reason::OtherMethods if is_preflight(context, headers) => Some(FailureClue::Preflight),
        Reason::NoCredential | Reason::UnknownKey => of_authorization(context.record.route()?, headers),
        Reason::DeclaredLengthOverLimit => {
            let declared = headers.get(header::CONTENT_LENGTH).and_then(|value| value.to_str().ok()?.parse().ok());
            of_body(context, declared, false)
        }
        Reason::UsedUp | Reason::NoPlace if context.record.limited.rejection.as_ref()?.is_by_address => {
            of_address(context, headers)
        }
        Reason::SuspendedAddress => of_address(context, headers),
        _ => None,
    }
}

/// The clue for a request that has ended. `upstream` is the one that it was sent to.
pub(super) fn at_end(
    context: &RequestContext,
    reason: Reason,
    upstream: Option<&CompiledUpstream>,
    now_us: u64,
) -> Option<FailureClue> {
    let (record, is_grpc) = (&context.record, context.facts.is_grpc);
    match reason {
        Reason::Path
        | Reason::NoCredential
        | Reason::OtherMethods
        | Reason::UnknownKey
        | Reason::DeclaredLengthOverLimit
        | Reason::UsedUp
        | Reason::NoPlace
        | Reason::SuspendedAddress
        | Reason::SignedHeaderRemoved => record.clue,
        Reason::OverItsLimit => of_body(context, None, false),
        Reason::TooLongToCheck | Reason::TooLongToTranslate | Reason::AnswerTooLongToTranslate => {
            of_body(context, None, true)
        }
        // A longer `response_timeout` or `idle_timeout` may not help.
        Reason::NoAnswerInTime | Reason::AnswerStoodStill if upstream.is_some_and(|it| it.total_timeout.is_some()) => {
            Some(FailureClue::Incurable)
        }
        Reason::NoAnswerInTime => {
            let timeout = record.route()?.response_timeout_of(upstream?);
            let has_own_deadline = is_grpc && Duration::from_micros(now_us.saturating_sub(record.began_us)) < timeout;
            Some(if has_own_deadline { FailureClue::Incurable } else { FailureClue::after(timeout) })
        }
        Reason::AnswerStoodStill if is_grpc => Some(FailureClue::after(upstream?.call_idle_timeout)),
        Reason::AnswerStoodStill | Reason::Idle => Some(FailureClue::after(record.route()?.idle_timeout_of(upstream?))),
        Reason::UpstreamError
        | Reason::ClosedAtOnce
        | Reason::ClosedWithoutAnswer
        | Reason::AnswerMalformed
        | Reason::AnswerControlByte
        | Reason::AnswerLineEnd
            if record.stage == Stage::Forward =>
        {
            match upstream?.protocol {
                UpstreamProtocol::Http2 => (reason == Reason::ClosedAtOnce && !is_grpc).then_some(FailureClue::NoHttp2),
                UpstreamProtocol::Auto if record.upstream.as_ref()?.starts_with("https:") => None,
                _ => is_grpc.then_some(FailureClue::GrpcOverHttp1),
            }
        }
        _ => None,
    }
}

/// Whether the upstream's `headers` lack one that `SignedHeaders` in their `Authorization` lists, as AWS and Azure write
/// it. `key` is where the caller's key was, if it has one.
#[inline(never)]
pub(crate) fn of_signature(
    headers: &HeaderMap,
    key: CredentialLocation<'_>,
    forwards_key: bool,
) -> Option<FailureClue> {
    // `Basic` and `Bearer` are not searched.
    let value = headers.get(header::AUTHORIZATION).filter(|value| !value.as_bytes().starts_with(b"B"))?;
    let listed = value.to_str().ok()?.split_once("SignedHeaders=")?.1.split([',', '&', ' ']).next()?;
    let is_key = |name: &str| match key {
        CredentialLocation::ApiKey => API_KEY == name,
        CredentialLocation::Elsewhere(header) => *header == name,
        _ => false,
    };
    let is_sent =
        |name: &str| headers.contains_key(name) || WRITTEN_LATER.contains(&name) || (forwards_key && is_key(name));
    let missing = listed.split(';').find(|name| !is_sent(name))?;
    Some(if is_key(missing) { FailureClue::SignedKey } else { FailureClue::SignedHeader })
}

/// The decisions listener responds to no preflight, so `cors` cures none there.
fn is_preflight(context: &RequestContext, headers: &HeaderMap) -> bool {
    let facts = &context.facts;
    facts.method == http::Method::OPTIONS
        && facts.seen.origin
        && facts.asked.is_none()
        && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD)
}

/// All clients of a load balancer have its address, unless the node trusts it.
fn of_address(context: &RequestContext, headers: &HeaderMap) -> Option<FailureClue> {
    (!context.facts.is_trusted && headers.contains_key(FORWARDED_FOR)).then_some(FailureClue::UnlistedProxy)
}

fn of_path(context: &RequestContext, error: PathError) -> FailureClue {
    let holds = path::canonical(context.facts.uri.path()).map(|canonical| canonical.holds).unwrap_or_default();
    let allowed = context.record.route().map(|route| route.paths_may_hold).unwrap_or_default();
    match error {
        _ if holds.check(allowed) == Err(error) => FailureClue::PathSyntax(error, holds | allowed),
        PathError::OtherRoute if !holds.is_empty() => FailureClue::PathOfOtherRoute(holds),
        _ => FailureClue::InvalidPath(error),
    }
}

/// Recognizes the login of an API that has its own, on a route that wants a key.
fn of_authorization(route: &CompiledRoute, headers: &HeaderMap) -> Option<FailureClue> {
    let value = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let has_key = route.key_headers.iter().any(|it| it.name != header::AUTHORIZATION && headers.contains_key(&it.name));
    if has_key || value.contains(credential::PREFIX) || !matches!(route.authenticate.methods(), [Method::ApiKey]) {
        return None;
    }
    if !value.split(' ').next()?.eq_ignore_ascii_case("basic") {
        return Some(FailureClue::ForeignAuthorization);
    }
    route.key_headers.iter().all(|it| it.scheme.as_deref() != Some("basic")).then_some(FailureClue::ForeignPassword)
}

fn of_body(context: &RequestContext, declared: Option<u64>, is_buffered: bool) -> Option<FailureClue> {
    let route = context.record.route()?;
    let has_schema = route.validation.as_ref().is_some_and(|it| matches!(it.schema.rules, RequestRules::Body(_)));
    let is_buffered = is_buffered || has_schema || route.firewall().is_some() || route.mcp().is_some();
    let current = route.body_bytes_max.unwrap_or(context.connection.worker.shared.settings.caps.body_bytes_max);
    let needed = match declared {
        // A token exchange has a fixed maximum.
        None if matches!(route.upstream, Ok(None)) => None,
        _ if is_buffered => {
            Some(CHECKED_BYTES_MAX).filter(|most| route.body_bytes_max < Some(*most) && declared <= Some(*most))
        }
        Some(bytes) => bytes.checked_next_power_of_two(),
        None => current.checked_mul(UNKNOWN_LENGTH_FACTOR),
    };
    let mebibytes = needed.and_then(|bytes| bytes.div_ceil(1 << 20).max(1).try_into().ok());
    Some(mebibytes.map_or(FailureClue::Incurable, FailureClue::Mebibytes))
}
