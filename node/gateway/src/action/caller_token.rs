//! The header that identifies the caller to an upstream, with a token signed by the cluster.

use crate::{forward::UpstreamPool, request::context::RequestContext};
use access::{
    Identity,
    problem::{ProblemType, Rejection},
};
use http::{HeaderMap, HeaderName};
use reasons::Reason;

/// The header that carries the token. Client headers with such names never reach an upstream.
const IDENTITY: HeaderName = HeaderName::from_static("x-quorate-identity");

/// Adds the token, if the upstream wants one and the caller is identified.
///
/// # Errors
/// If there are no signing keys yet, or signing fails. Without the token, the upstream could treat the caller as
/// anonymous.
pub(crate) fn write(
    context: &RequestContext,
    pool: &UpstreamPool,
    identity: Option<&Identity>,
    headers: &mut HeaderMap,
) -> Result<(), Rejection> {
    let upstream = pool.upstream();
    let Some((name, identity)) = upstream.identity_token.as_ref().zip(identity) else { return Ok(()) };
    let worker = &context.connection.worker;
    let unavailable = |reason| Rejection::new(ProblemType::IdentityUnavailable, reason);
    let mut issuers = context.record.snapshot.plan.compiled.issuers.iter();
    let issuer = issuers.find(|issuer| issuer.settings.name == *name).ok_or(unavailable(Reason::NoSigningKey))?;
    let keys = worker.shared.signing_keys.load_full().ok_or(unavailable(Reason::NoSigningKey))?;
    let now = worker.shared.clock.presumed();
    let token = worker.caller_tokens.lock().token(
        identity,
        &issuer.settings,
        &upstream.name,
        &keys,
        &context.record.snapshot.view,
        now,
    );
    headers.insert(IDENTITY, token.map_err(|_| unavailable(Reason::TokenNotSigned))?);
    Ok(())
}
