//! Screens and authorizes a request by one view, and waits for what a decision lacks: a credential or an MCP message.

use super::{
    mcp,
    screen::{self, Screened},
};
use crate::{
    action::token_exchange,
    admission::{
        authorize::{AuthorizedRequest, Unauthorized, authorize},
        credential,
    },
    client::client_body::ClientBody,
    request::{context::RequestContext, response_body::ResponseBody},
    state::worker::{Snapshot, Worker},
};
use access::{PendingCredential, problem::Rejection, target::RequestTarget};
use http::{Response, request::Parts};

/// The result of one attempt to decide a request.
#[expect(clippy::large_enum_variant, reason = "the large variant is the usual one, and must not allocate")]
pub(super) enum Decided<'r, 's> {
    Permitted(RequestTarget<'r>, AuthorizedRequest<'s>),
    /// Not a `Result` around this type, which would copy the usual variant twice more.
    Rejected(Rejection),
    /// The gateway responds before the caller is identified.
    Answered(Box<Response<ResponseBody>>),
    /// The request must be decided again after [`wait`].
    Lacks(MissingInput<'s>),
}

/// What a decision needs.
pub(super) enum MissingInput<'s> {
    /// The result of a slow check of the credential.
    Check(Box<PendingCredential>),
    /// The credential in the body.
    Form,
    /// The message of a request that this base route permits.
    Message(Box<AuthorizedRequest<'s>>),
}

/// Decides a request by `snapshot`. `checks` counts the slow checks that it has waited for.
#[inline(always)]
pub(super) fn decide<'r, 's>(
    context: &mut RequestContext,
    worker: &'s Worker,
    snapshot: &'s Snapshot,
    parts: &'r Parts,
    checks: u8,
) -> Decided<'r, 's> {
    let is_first = checks == 0 && context.facts.exchange.is_none() && context.facts.mcp.is_none();
    let target = match screen::screen(context, parts, is_first) {
        Ok(Screened::Target(target)) => target,
        Ok(Screened::Answered(response)) => return Decided::Answered(response),
        Err(rejection) => return Decided::Rejected(rejection),
    };
    let has_mcp = snapshot.plan.compiled.table.has_mcp();
    if has_mcp && let Some(response) = mcp::metadata(context, &target) {
        return Decided::Answered(Box::new(response));
    }
    let access = match authorize(worker, &context.facts, &mut context.record, snapshot, &target, &parts.headers) {
        Ok(access) => access,
        Err(Unauthorized::Rejected(rejection)) => return Decided::Rejected(rejection),
        Err(Unauthorized::Unresolved(pending)) => return Decided::Lacks(MissingInput::Check(pending)),
        Err(Unauthorized::Unread) => return Decided::Lacks(MissingInput::Form),
    };
    if has_mcp && access.route.mcp().is_some() {
        if context.facts.mcp.is_none() {
            return Decided::Lacks(MissingInput::Message(Box::new(access)));
        }
        mcp::note_caller(context, &access, &target, &parts.headers);
    }
    Decided::Permitted(target, access)
}

/// Waits for what is `missing`. Then reads the clock, the lease and the view again. A request waits for one body at most.
///
/// # Errors
/// If the wait fails, or its result is invalid.
pub(super) async fn wait(
    context: &mut RequestContext,
    missing: MissingInput<'_>,
    checks: &mut u8,
    parts: &mut Parts,
    incoming: &mut Option<ClientBody>,
) -> Result<(), Rejection> {
    let is_for_client = !matches!(missing, MissingInput::Check(_));
    match missing {
        MissingInput::Check(pending) => {
            credential::resolve(&context.connection.worker, &context.facts, &mut context.record, *pending, checks)
                .await?;
        }
        MissingInput::Form => token_exchange::read(context, parts, incoming).await?,
        MissingInput::Message(base) => mcp::read(context, *base, parts, incoming).await?,
    }
    if is_for_client {
        context.record.timing.restart(&context.connection.worker);
    }
    context.record.renew(&context.connection.worker);
    Ok(())
}
