//! The access decision: which route matches a request, who the caller is, and whether the caller is permitted.
//! [`decide()`] is one synchronous function, used by the gateway for real requests and by [`explain`] for hypothetical
//! ones, so that both always agree.
//!
//! Nothing here does I/O or reads a clock. Rate limits spend tokens, so they are applied after the decision and are not
//! part of it.

mod authorize;
mod caller_token;
pub mod credential;
mod decide;
pub mod explain;
mod fields;
mod fingerprint;
mod identify;
mod impact;
mod kept_until;
mod limits;
mod lookup;
pub mod manual_suspension;
pub mod mcp;
pub mod method_override;
pub mod method_parameter;
mod outlook;
pub mod password;
mod pending;
pub mod problem;
mod readings;
mod recent;
mod running;
pub mod target;
mod traded;
mod who_could;

pub use authorize::{DecisionCache, active_masks};
pub use caller_token::CallerTokens;
pub use decide::{Access, AccessRequest, Denied, Rules, Stage, decide};
pub use fields::{CDN_LOOP, FieldsSeen, TRACEPARENT};
pub use identify::{
    API_KEY, ASSERTION_SCHEME, Caller, ClientCertificate, CredentialLocation, CredentialRef, Identity, KeyCache,
    KnownToken, Presented, ProvenCaller, ProvenCredential, TokenCache, UsedKey, accepts_canary, credential_headers,
    is_caller_of, key_rejection, presents_nothing, remove_subprotocol_token, take_credentials,
};
pub use impact::{
    AccessDifference, AccessImpact, RequestMove, RollbackStates, access_impact, affects_route, request_moves,
};
pub use limits::{LimitSelection, billed_consumer, plan_holder, select_limits};
pub use lookup::RouteLookup;
pub use outlook::{RouteOutlook, identifying_methods};
pub use pending::{NameQuestion, PasswordCheck, PendingCredential, ResolvedCredentials, TargetName, TokenQuestion};
pub use running::{RunningCheck, RunningRequest};
pub use traded::{ExchangeOptions, exchange_claims, inherit_claims};
pub use who_could::{MethodsAllowed, RouteAccess, RouteCaller, who_could};
