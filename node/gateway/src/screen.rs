//! The first stage: what is asked for, and what is refused or answered before the caller is known.

use crate::{
    challenges, context::RequestContext, cors, forward::ResponseBody, listen::connection::Connection, loops, overload,
    respond, suspension,
};
use access::{
    problem::{ProblemType, Rejection},
    target::{self, RequestTarget},
};
use http::{Response, request::Parts};

/// What came of the first look at a request.
pub(crate) enum Screened<'r> {
    /// It goes on.
    Target(RequestTarget<'r>),
    /// The gateway answers by itself: a redirect to HTTPS, what a browser asks before it sends a request, or what an
    /// authority asks before it issues a certificate.
    Answered(Box<Response<ResponseBody>>),
}

/// Looks at the head of a request.
///
/// # Errors
/// If it is malformed, comes at a bad time or from a client who is suspended, or goes in a circle.
pub(crate) fn screen<'r>(
    context: &mut RequestContext,
    connection: &Connection,
    parts: &'r Parts,
) -> Result<Screened<'r>, Rejection> {
    let (shared, seen) = (&connection.worker.shared, context.seen);
    if let Some(fault) = connection.fault() {
        return Err(target::malformed(fault));
    }
    if context.resolved == 0 {
        overload::shed(context)?;
    }
    let target = target::read(parts, seen, shared.settings.caps.head_limits())?;
    if target.path != parts.uri.path() {
        context.canonical = Some(target.path.clone().into());
    }
    if target.path.starts_with(challenges::PATH)
        && let Some(answer) = shared.challenges.load().answer(&target.path)
    {
        return Ok(Screened::Answered(Box::new(answer)));
    }
    suspension::check_client(context, &target, parts)?;
    if connection.tls.as_ref().is_some_and(|tls| tls.is_misdirected(&target.host)) {
        return Err(Rejection::new(ProblemType::Misdirected, "the connection was made for another host"));
    }
    if seen.cdn_loop {
        loops::check(&parts.headers, context.snapshot.plan.compiled.cdn_name.as_ref())?;
    }
    if let Some(port) = shared.settings.https_redirect
        && respond::came_plain(connection, &parts.headers)
    {
        return Ok(Screened::Answered(Box::new(respond::to_https(&target, parts.uri.query(), port)?)));
    }
    if context.origin.is_some()
        && let Some(answer) = cors::preflight(context, &target, parts)
    {
        return Ok(Screened::Answered(Box::new(answer)));
    }
    Ok(Screened::Target(target))
}
