//! Explains how a request would be handled, without sending it. [`crate::decide()`] decides it like a real request, and
//! this file describes the result. For operators only: explanations reveal details that clients must never learn.

mod assumed;
mod counted;
mod customized;
#[cfg(test)]
mod documented;
mod head;
#[cfg(test)]
mod parameter_tests;
mod routing;
mod suspended;
mod team;

pub use assumed::{AssumedCaller, AssumedRequest, Explainer};
pub use counted::AppliedLimit;
pub use head::listener_of;
pub use team::{is_for_team, registry_of_team};

use crate::{
    decide::{Access, AccessRequest, Denied, Rules, Stage, decide},
    identify::{ClientCertificate, Identity, Presented, TokenCache},
    mcp::McpMessage,
    problem::{ProblemType, Rejection},
    target::RequestTarget,
};
use http::{Method, Uri};
use machine::{Name, Registry, View, Wall};
use parking_lot::Mutex;
use policy::PolicyDecision;
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::{CredentialPlace, Destination, ListenerName},
};
use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};
use strict_http::path;
use suspended::ExplainedCaller;

/// A request that is not sent.
#[derive(Clone, Copy, Debug)]
pub struct HypotheticalRequest<'a> {
    /// The credential that would be presented.
    pub credential: Presented<'a>,
    /// The client's certificate.
    pub certificate: Option<&'a Arc<ClientCertificate>>,
    /// The HTTP method, such as `GET`.
    pub method: &'a str,
    /// A whole URL, or a path.
    pub url: &'a str,
    /// The client's address. Defaults to loopback.
    pub client: Option<IpAddr>,
}

/// How much an explanation says about the guards of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ExplanationBasis {
    /// The request cannot be sent, or its caller does not exist.
    #[default]
    NoRequest,
    /// The gateway would reject the request whatever the guards say: it is malformed, or its caller is suspended.
    NoDecision,
    /// The routes, authentication or policies have decided.
    Decision,
}

/// How a request would be handled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Explanation {
    /// What `allowed` rests on.
    pub basis: ExplanationBasis,
    /// Whether the request would be forwarded.
    pub allowed: bool,
    /// The deciding stage: `route`, `identify`, `authorize` or `forward`. The remaining capacity of limits is not
    /// checked.
    pub stage: &'static str,
    /// The reason, worded for an operator.
    pub reason: String,
    /// The matched route.
    pub route: Option<Name>,
    /// The calling consumer.
    pub consumer: Option<Name>,
    /// The token's subject, such as `corp/alice`, if a token is presented.
    pub subject: Option<String>,
    /// The policies that determined the decision.
    pub policies: Vec<String>,
    /// The limits that would count the request, if it gets that far.
    pub limits: Vec<AppliedLimit>,
    /// The upstream that the request would go to.
    pub upstream: Option<Name>,
    /// The settings that give up a guarantee for the request during an outage.
    pub opt_outs: Vec<String>,
    /// Whether the route is served by a node that has lost its lease.
    pub serves_isolated: bool,
    /// The routes that were tried first, each with a condition that the request fails.
    pub skipped_routes: Vec<String>,
    /// The request's headers in which some route takes a credential.
    pub credential_headers: BTreeSet<String>,
}

/// Explains how a request would be handled, without sending it.
#[must_use]
pub fn explain(registry: &Registry, now: Wall, request: &HypotheticalRequest<'_>) -> Explanation {
    explain_with_headers(registry, now, request, &[])
}

/// Like [`explain`], with headers (`Name: value`). They are searched for a credential only if the request has an empty
/// list of them.
#[must_use]
pub fn explain_with_headers(
    registry: &Registry,
    now: Wall,
    request: &HypotheticalRequest<'_>,
    headers: &[String],
) -> Explanation {
    explain_with(&Compiled::new(registry, &Compiled::default()), registry, now, request, headers, (None, None, None))
}

/// Like [`explain_with_headers`], with resources that the caller has compiled and given their shared secrets.
/// With a `team`, `registry` must be [that team's](registry_of_team).
/// `tool` makes the request a call of that MCP tool. [`listener_of`] says where it arrives.
#[must_use]
pub fn explain_with(
    compiled: &Compiled,
    registry: &Registry,
    now: Wall,
    request: &HypotheticalRequest<'_>,
    headers: &[String],
    (team, tool, listener): (Option<&Name>, Option<&str>, Option<&str>),
) -> Explanation {
    let view = View { registry: registry.clone(), ..View::default() };
    let explanation = explained(compiled, &view, None, now, request, headers, (team, tool, listener));
    let given = routing::header_map(headers).unwrap_or_default();
    let routes = compiled.routes.iter().take_while(|_| !given.is_empty());
    let names = routes.flat_map(|route| crate::credential_headers(route)).filter(|name| given.contains_key(name));
    let credential_headers = names.map(|name| name.to_string()).collect();
    Explanation { credential_headers, ..explanation.unwrap_or_else(Explanation::none) }
}

/// The default client address.
const LOOPBACK: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

/// # Errors
/// The URL, the method or a header is invalid.
fn explained(
    compiled: &Compiled,
    view: &View,
    tokens: Option<&Mutex<TokenCache>>,
    now: Wall,
    request: &HypotheticalRequest<'_>,
    headers: &[String],
    (team, tool, listener): (Option<&Name>, Option<&str>, Option<&str>),
) -> Result<Explanation, String> {
    let mut parts = head::written(request, headers)?;
    let arrival = listener_of(compiled, listener, request.url)?;
    let has_tls = arrival.is_some_and(|(_, document)| document.tls);
    let listener = arrival.map(|(name, _)| ListenerName::new(name.clone())).unwrap_or_default();
    if tool.is_some() && parts.method != Method::POST {
        return Err("a tool is called with POST".to_owned());
    }
    let message = tool.map(McpMessage::calling);
    let overridden = match crate::method_override::take(&parts.method, &mut parts.headers, false) {
        Ok(overridden) => overridden,
        Err(rejection) => return Ok(Explanation::malformed(&rejection)),
    };
    let target = match head::target(&listener, &parts) {
        Ok(target) => target,
        Err(rejection) => return Ok(Explanation::malformed(&rejection)),
    };
    let (uri, method, headers) = (&parts.uri, &parts.method, &parts.headers);
    let rules = Rules { tokens, ..Rules::uncached(view, compiled) };
    let scheme = uri.scheme_str().unwrap_or(if has_tls { "https" } else { "http" });
    let presented = match request.credential {
        Presented::Several([]) => Presented::Headers(headers),
        given => given,
    };
    let client = request.client.unwrap_or(LOOPBACK);
    let certificate = request.certificate;
    let asked = AccessRequest {
        target: &target,
        method: overridden.as_ref().unwrap_or(method),
        presented,
        headers,
        scheme,
        is_trusted: false,
        client,
        certificate,
        mcp: message.as_ref(),
    };
    let registry = &view.registry;
    if let Some(route) = head::preflight_route(compiled, &asked) {
        let reason = "the gateway itself responds to the CORS preflight".to_owned();
        let (basis, stage) = (ExplanationBasis::Decision, Stage::Route.name());
        let answered =
            Explanation { basis, allowed: true, stage, reason, route: Some(route.clone()), ..Explanation::default() };
        let caller = ExplainedCaller { client: request.client, identity: None, route: Some(route), base: None, team };
        return Ok(caller.unless_suspended(registry, compiled, now, answered));
    }
    let mut decided = decide(rules, asked, || now);
    if let (Presented::Headers(_), Err(denied)) = (presented, &decided)
        && matches!(denied.rejection.reason, Reason::UnknownUser | Reason::DpopProofReplayed)
    {
        return Err(
            "a password or a DPoP proof cannot be checked: give the id of the user's key, or the token".to_owned()
        );
    }
    if overridden.is_some()
        && let Ok(access) = &decided
        && let Err(rejection) = crate::method_override::check(access.route)
    {
        let reason = format!("400 bad-request: the route {} needs `method_override: true`", access.route.name);
        return Ok(Explanation { reason, ..Explanation::malformed(&rejection) });
    }
    let policy = decided.as_mut().map_or_else(|denied| denied.policy.as_mut(), |access| access.policy.as_mut());
    if let Some((policy, team)) = policy.zip(team) {
        team::hide_policies(policy, registry, team);
    }
    let lookup = crate::RouteLookup { rules: &rules, request: &asked, now: &|| now };
    let skipped_routes = routing::skipped_routes(lookup);
    let base = tool.and_then(|_| Some(lookup.own().ok()?.0));
    let base = base.and_then(|index| compiled.routes.get(index)).map(|route| &route.name);
    let explanation = match decided {
        Ok(access) => {
            let (identity, route) = (access.identity.as_ref(), Some(&access.route.name));
            let mut explanation = permitted(view, &access, &target, uri, request.client);
            explanation.reason.push_str(match (access.route.mcp(), tool) {
                (None, Some(_)) => "; the route has no `mcp`, so it does not check the tool",
                (Some(_), None) => "; a tool call is decided by the route of its tool",
                _ => "",
            });
            ExplainedCaller { client: request.client, identity, route, base, team }.unless_suspended(
                registry,
                compiled,
                now,
                explanation,
            )
        }
        Err(denied) => {
            let identity = denied.identity.clone();
            let unbound = certificate.filter(|_| denied.rejection.reason == Reason::CertificateWithoutCa);
            let mut explanation = rejected(compiled, &target, *denied);
            if let Some(name) = unbound.and_then(|it| it.name_to_list(compiled)) {
                explanation.reason.push_str(&format!("; if the consumer's own CA signed it, list {name:?}"));
            }
            let (identity, route) = (identity.as_ref(), explanation.route.clone());
            let caller = ExplainedCaller { client: request.client, identity, route: route.as_ref(), base, team };
            caller.unless_suspended(registry, compiled, now, explanation)
        }
    };
    let mut explanation = Explanation { skipped_routes, ..explanation };
    if let Some(team) = team {
        // Others spend from the buckets of a shared limit too.
        let shared = explanation.limits.iter_mut().filter(|it| registry.team_of_limit(&it.limit) != Some(team));
        shared.for_each(|limit| limit.bucket = None);
        if explanation.route.is_none() {
            explanation.reason.push_str(&format!("; only the routes of the team {team} were tried"));
        }
    }
    Ok(explanation)
}

impl Explanation {
    /// The explanation of the same request on a port that requires a client certificate, if it has none. Without
    /// a listener, that is the node's HTTPS port.
    #[must_use]
    pub fn without_handshake(self, listener: Option<&Name>) -> Self {
        if self.basis == ExplanationBasis::NoRequest {
            return self;
        }
        let port = listener.map_or("the node's HTTPS port".to_owned(), |name| format!("the listener {name}"));
        Self {
            basis: ExplanationBasis::NoDecision,
            stage: Stage::Identify.name(),
            reason: format!("the TLS handshake fails: {port} requires a client certificate"),
            route: self.route,
            credential_headers: self.credential_headers,
            ..Self::default()
        }
    }

    /// The explanation for an invalid request.
    fn none(reason: String) -> Self {
        Self { stage: Stage::Route.name(), reason, ..Self::default() }
    }

    /// The explanation for a request whose head the gateway rejects.
    fn malformed(rejection: &Rejection) -> Self {
        let (problem, detail) = (rejection.problem, rejection.detail());
        let detail = if detail.is_empty() { rejection.reason.code() } else { detail };
        let reason = format!("{} {}: {detail}", problem.status().as_u16(), problem.name());
        Self { basis: ExplanationBasis::NoDecision, ..Self::none(reason) }
    }
}

fn permitted(
    view: &View,
    access: &Access<'_>,
    target: &RequestTarget<'_>,
    uri: &Uri,
    client: Option<IpAddr>,
) -> Explanation {
    let limits = match counted::counted(view, access.route, access.identity.as_ref(), client, target) {
        Ok(limits) => limits,
        Err(error) => {
            let reason = format!("400 bad-request: {error}");
            return Explanation { basis: ExplanationBasis::NoDecision, ..Explanation::none(reason) };
        }
    };
    let mut reason = match (&access.identity, &access.policy) {
        (None, _) if access.route.authenticate.is_open() => "the route is open".to_owned(),
        (_, Some(policy)) if !policy.policies.is_empty() => {
            format!("permitted by {}{}", policy.policies.join(", "), failures(policy))
        }
        _ => "the route needs no permit".to_owned(),
    };
    if access.identity.is_none() && access.route.authenticate.admits_anonymous() {
        reason.push_str("; the caller is anonymous");
    }
    if let Some(service) = access.route.forward_auth() {
        reason.push_str(&format!("; the upstream {} must also admit the request (forward_auth)", service.upstream));
    }
    if let Some(answer) = own_answer(access.route, target, uri) {
        reason.push_str(&format!("; the gateway itself responds with {answer}"));
    }
    Explanation {
        basis: ExplanationBasis::Decision,
        allowed: true,
        stage: Stage::Forward.name(),
        reason,
        route: Some(access.route.name.clone()),
        consumer: access.identity.as_ref().and_then(|identity| identity.caller.consumer()).cloned(),
        subject: access.identity.as_ref().and_then(subject),
        policies: access.policy.as_ref().map(|policy| policy.policies.clone()).unwrap_or_default(),
        limits,
        opt_outs: counted::opt_outs(access.route, access.identity.as_ref()),
        serves_isolated: access.route.serves_isolated,
        skipped_routes: Vec::new(),
        credential_headers: BTreeSet::new(),
        upstream: access.route.upstream.as_ref().ok().and_then(Option::as_ref).map(|upstream| upstream.name.clone()),
    }
}

/// Describes the response of a route without an upstream: `308 to https://www.example.com/new`.
fn own_answer(route: &CompiledRoute, target: &RequestTarget<'_>, uri: &Uri) -> Option<String> {
    match route.destination() {
        Destination::Upstream(_) | Destination::Split(_) => None,
        Destination::Exchange(exchange) => Some(format!("a token of {}", exchange.issuer)),
        Destination::KeySet(issuer) => Some(format!("the keys of {issuer}")),
        Destination::Usage(_) => Some("the caller's usage".to_owned()),
        Destination::DecideOnly => {
            Some("200 on the decisions listener; its other listeners respond with 404".to_owned())
        }
        Destination::Respond(answer) => Some(answer.status.as_u16().to_string()),
        Destination::Redirect(redirect) => {
            let places = Vec::from_iter(route.authenticate.places());
            let query = uri.query().and_then(|query| CredentialPlace::query_without(&places, query));
            let location =
                route.location(redirect, &target.host, &target.path, &path::forwarded(uri.path()), query.as_deref())?;
            Some(format!("{} to {location}", redirect.status.as_u16()))
        }
    }
}

fn rejected(compiled: &Compiled, target: &RequestTarget<'_>, denied: Denied) -> Explanation {
    let route = denied.route.and_then(|index| compiled.routes.get(index));
    let upstream = route.map(|route| &route.upstream);
    let rejection = &denied.rejection;
    let because = match (rejection.problem, &denied.policy, upstream) {
        (ProblemType::Unauthenticated | ProblemType::Forbidden, ..) if denied.token.is_some() => {
            denied.token.map_or_else(String::new, |error| format!(": {error}"))
        }
        (ProblemType::Unauthenticated, Some(policy), _) if !policy.allowed && policy.policies.is_empty() => {
            ": no-credential, and no policy permits it for `principal is Anonymous`".to_owned()
        }
        (ProblemType::Unauthenticated, Some(policy), _) if !policy.allowed => {
            format!(
                ": no-credential, and anonymous callers are forbidden by {}{}",
                policy.policies.join(", "),
                failures(policy)
            )
        }
        (ProblemType::NoRoute, ..) => {
            format!(": no route matches {:?} on the host {:?}{}", target.path, target.host, target.listener.suffix())
        }
        (ProblemType::MethodNotAllowed, ..) => format!(": the path allows only {}", rejection.allowed_methods()),
        (ProblemType::RouteUnavailable, _, Some(Err(reason))) => format!(": {reason}"),
        _ if rejection.reason == Reason::McpOrigin => ": the route's `cors` does not list the Origin".to_owned(),
        _ if rejection.reason == Reason::McpToolNotListed => ": no route serves this tool".to_owned(),
        _ if matches!(rejection.reason, Reason::McpScope | Reason::MethodParameter) => {
            format!(": {}", rejection.detail())
        }
        _ if rejection.reason == Reason::McpMaskedResult => ": the base route lacks the masks of a tool".to_owned(),
        (ProblemType::Forbidden, Some(policy), _) if policy.is_of_other_environment => {
            ": the caller's environment (`env`) differs from the route's, \
             and no policy with @from_environments permits it"
                .to_owned()
        }
        (ProblemType::Forbidden, Some(policy), _) if !policy.allowed && policy.policies.is_empty() => {
            format!(": no policy permits it{}", failures(policy))
        }
        (ProblemType::Forbidden, Some(policy), _) if !policy.allowed => {
            format!(" by {}{}", policy.policies.join(", "), failures(policy))
        }
        _ if matches!(rejection.reason, Reason::GuardedAsRead | Reason::NotPermittedAsRead) => {
            ": the upstream may interpret the path as one that is not permitted".to_owned()
        }
        _ if rejection.detail().is_empty() => format!(": {}", rejection.reason),
        _ => format!(": {}", rejection.detail()),
    };
    let because = because + &customized::note(compiled, denied.route, rejection.problem);
    // Only these are decisions, so that a new kind of rejection cannot pass a test.
    let is_decision = denied.pending.is_none()
        && (matches!(rejection.problem, ProblemType::Unauthenticated | ProblemType::Forbidden)
            || matches!(rejection.reason, Reason::NoMatch | Reason::OtherMethods));
    Explanation {
        basis: if is_decision { ExplanationBasis::Decision } else { ExplanationBasis::NoDecision },
        stage: denied.stage.name(),
        reason: format!("{} {}{because}", rejection.problem.status().as_u16(), rejection.problem.name()),
        route: route.map(|route| route.name.clone()),
        consumer: denied.identity.as_ref().and_then(|identity| identity.caller.consumer()).cloned(),
        subject: denied.identity.as_ref().and_then(subject),
        policies: denied.policy.map(|policy| policy.policies).unwrap_or_default(),
        upstream: upstream.and_then(|upstream| upstream.as_ref().ok()?.as_ref()).map(|upstream| upstream.name.clone()),
        ..Explanation::default()
    }
}

fn subject(identity: &Identity) -> Option<String> {
    identity.token()?.subject().map(ToString::to_string)
}

fn failures(policy: &PolicyDecision) -> String {
    if policy.errors.is_empty() {
        return String::new();
    }
    format!("; could not be evaluated: {}", policy.errors.join("; "))
}
