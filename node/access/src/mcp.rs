//! Decides a request to an MCP server. The base route decides every request, and a tool call must then also be permitted
//! on the route of its tool. The gateway reads the body, between a decision without the message and one with it.

mod shown;

pub use shown::{ShownTools, ToolListing};

use crate::{
    authorize::active_masks,
    decide::{Access, AccessRequest, Denied, Rules, Stage, decide_on},
    identify::{Identity, KnownToken, Unidentified},
    lookup::{CallerTrials, RouteLookup},
    problem::{ProblemType, Rejection},
    target, traded,
};
use http::{HeaderName, header};
use machine::resource::Kind;
use parking_lot::Mutex;
use reasons::Reason;
use resources::{
    compile::{Compiled, CompiledRoute},
    document::Per,
    route::{
        conditions::ConditionOutcome,
        mcp::{McpRoute, OTHER_TOOLS},
    },
    table::RouteMatch,
};
use tokens::TokenError;

/// The method that calls a tool.
pub const TOOL_CALL: &str = "tools/call";
/// The beginning of the headers that mirror the arguments of a tool.
pub const PARAM_HEADERS: &str = "mcp-param-";

/// The parts of a JSON-RPC message that select its route.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct McpMessage {
    /// `None` for a response, and for a request without a body.
    pub method: Option<String>,
    /// Set exactly if the method is [`TOOL_CALL`].
    pub tool: Option<String>,
    /// Whether the response can have the result of an earlier tool call.
    pub fetches_result: bool,
    /// Whether the server may run the tool with other arguments than the `Mcp-Param-*` headers show.
    pub has_unchecked_params: bool,
}

impl McpMessage {
    /// The call of a tool.
    #[must_use]
    pub fn calling(tool: &str) -> Self {
        Self { method: Some(TOOL_CALL.to_owned()), tool: Some(tool.to_owned()), ..Self::default() }
    }
}

/// Whether a lenient server could take one name for the other. Go's JSON readers ignore letter case by Unicode's rules,
/// and some also `_` and `-`. C ends a string at NUL.
#[must_use]
pub fn is_read_alike(one: &str, other: &str) -> bool {
    fn folded(name: &str) -> impl Iterator<Item = char> {
        let is_kept = |letter: &char| !letter.is_whitespace() && !matches!(letter, '_' | '-' | '\u{feff}');
        let letters = name.chars().take_while(|letter| *letter != '\0').filter(is_kept);
        // Only the first character of a mapping counts: the dot that `İ` leaves behind must not tell it from `i`.
        letters.filter_map(|letter| letter.to_uppercase().next()?.to_lowercase().next())
    }
    folded(one).eq(folded(other))
}

/// The group that serves a tool beside the route `base`, as [`RouteLookup::own`] returns a route.
fn group_of(
    lookup: RouteLookup<'_, '_>,
    base: &CompiledRoute,
    tool: &str,
) -> Result<(usize, Option<Unidentified>), Rejection> {
    let (compiled, target) = (lookup.rules.compiled, lookup.request.target);
    let mcp_of = |index: usize| compiled.routes.get(index).and_then(|route| route.mcp());
    let groups = || compiled.table.tool_groups(target.route_host(), &target.path, base.index);
    // Neither a failed condition nor another spelling may move a listed tool to the group of all others.
    let mut listed = groups().filter_map(|(index, _)| mcp_of(index)).flat_map(|mcp| &mcp.tools);
    let wanted = if listed.any(|listed| is_read_alike(listed, tool)) { tool } else { OTHER_TOOLS };
    let (inputs, mut trials) = (lookup.request.inputs(), CallerTrials::default());
    let listing = || groups().filter(|(index, _)| mcp_of(*index).is_some_and(|mcp| mcp.lists(wanted)));
    // A client can also leave a header out, so every condition counts, met or not.
    let tests_params = |index: usize| {
        let conditions = compiled.routes.get(index).and_then(|route| route.conditions());
        conditions.is_some_and(|all| all.headers().any(is_param))
    };
    if has_unchecked_params(lookup.request)
        && (listing().any(|(index, _)| tests_params(index))
            || compiled.table.find_any(target.route_host(), &target.path, tests_params).is_some())
    {
        return Err(unchecked_params());
    }
    let found = listing().find_map(|(index, conditional)| {
        match conditional.map(|tried| trials.check(lookup, tried, &target.path, &inputs)) {
            None | Some(ConditionOutcome::Met) => Some(RouteMatch::Route(index)),
            Some(ConditionOutcome::Ambiguous(condition)) => Some(RouteMatch::Ambiguous(condition)),
            Some(ConditionOutcome::Unmet(_)) => None,
        }
    });
    let found = found.unwrap_or(RouteMatch::Nothing);
    // Any other base route has already judged the credential.
    let failure = trials.failure(lookup, &found).filter(|(_, it)| base.authenticate.is_open() || it.pending.is_some());
    match (failure, found) {
        (Some((index, error)), _) => Ok((index, Some(error))),
        (None, RouteMatch::Nothing) => {
            Err(Rejection::new(ProblemType::Forbidden, Reason::McpToolNotListed).telling("no route serves this tool"))
        }
        (None, found) => Ok((target::route_of(found, target, Some(&inputs))?, None)),
    }
}

/// Decides a request whose lookup has found the base route `base`.
#[inline(never)]
pub(crate) fn decide<'s>(
    lookup: RouteLookup<'_, 's>,
    base: &'s CompiledRoute,
    unidentified: Option<Unidentified>,
) -> Result<Access<'s>, Box<Denied>> {
    let RouteLookup { rules, request, .. } = lookup;
    let compiled = rules.compiled;
    if !allows_origin(base, request) {
        return Err(denied(base, None, FOREIGN_ORIGIN));
    }
    let tool = request.mcp.and_then(|message| message.tool.as_deref());
    // A proof of possession is valid once, so only the last decision about a request uses it up.
    let unused = Mutex::default();
    let on_trial = Rules { proofs: rules.proofs.map(|_| &unused), ..*rules };
    let of_base = if request.mcp.is_none() || tool.is_some() { on_trial } else { *rules };
    let decided = decide_on(RouteLookup { rules: &of_base, ..lookup }, (base, base.index), unidentified);
    let access = for_server(compiled, base, base, decided)?;
    let Some(tool) = tool else {
        if escapes_masks(rules, request, base, access.identity.as_ref()) {
            return Err(denied(base, access.identity, MASKED_RESULT));
        }
        return Ok(access);
    };
    // INVARIANT: the group identifies this caller too, so its decision can replace that of the base route:
    // `apply_checks_the_routes_of_a_server`.
    let caller = access.identity;
    let (group, unidentified) = match group_of(lookup, base, tool) {
        Ok((index, unidentified)) => (compiled.routes.get(index).map_or(base, |group| &**group), unidentified),
        Err(rejection) => return Err(denied(base, caller, rejection)),
    };
    if group.cors.is_some() && !allows_origin(group, request) {
        return Err(denied(group, caller, FOREIGN_ORIGIN));
    }
    if has_unchecked_params(request) && charges_by_params(group) {
        return Err(denied(group, caller, unchecked_params()));
    }
    for_server(compiled, base, group, decide_on(lookup, (group, base.index), unidentified))
}

fn has_unchecked_params(request: &AccessRequest<'_>) -> bool {
    request.mcp.is_some_and(|message| message.has_unchecked_params)
}

fn is_param(name: &HeaderName) -> bool {
    name.as_str().starts_with(PARAM_HEADERS)
}

/// Whether an `Mcp-Param-*` header selects a bucket of one of the route's limits, or states a cost.
fn charges_by_params(route: &CompiledRoute) -> bool {
    let mut counted = route.limits.iter().chain(route.anonymous_limits.iter().flatten()).flat_map(|limit| &limit.per);
    counted.any(|per| matches!(per, Per::Header(name) if is_param(name)))
        || route.reserving_headers().into_iter().any(is_param)
}

/// Applies the `resource` and `scopes` of a server to the decision on one of its routes.
fn for_server<'s>(
    compiled: &Compiled,
    base: &CompiledRoute,
    route: &CompiledRoute,
    decided: Result<Access<'s>, Box<Denied>>,
) -> Result<Access<'s>, Box<Denied>> {
    let caller = decided.as_ref().map_or_else(|denied| denied.identity.as_ref(), |access| access.identity.as_ref());
    let resource = base.mcp().and_then(|mcp| mcp.resource.as_ref());
    if caller.zip(resource).is_some_and(|(caller, it)| has_foreign_token(compiled, route, caller, &it.url)) {
        let rejection = Unidentified::from(TokenError::Audience).rejection();
        let mut denied = denied(route, None, rejection.challenging(&route.authenticate, &route.key_headers));
        denied.stage = Stage::Identify;
        return Err(denied);
    }
    decided.and_then(check_scopes).map_err(|denied| naming_scopes(base, route, denied))
}

/// Rejects a caller whose credential lacks one of a group's scopes. Those of a base route are only for the first login.
fn check_scopes(access: Access<'_>) -> Result<Access<'_>, Box<Denied>> {
    let route = access.route;
    let needed = route.mcp().map_or(&[][..], McpRoute::needed_scopes);
    let has = || access.identity.as_ref().map(Identity::scopes).unwrap_or_default();
    if needed.iter().all(|scope| has().contains(&scope.as_str())) {
        return Ok(access);
    }
    let rejection = if access.identity.is_none() && route.authenticate.identifies() {
        Rejection::new(ProblemType::Unauthenticated, Reason::NoCredential)
            .challenging(&route.authenticate, &route.key_headers)
    } else {
        Rejection::new(ProblemType::Forbidden, Reason::McpScope)
            .telling(format!("this tool needs the scopes {}", needed.join(", ")))
    };
    Err(denied(route, access.identity, rejection))
}

/// Whether the caller's token is meant for another service than `url`. Some providers cannot write a URL into `aud`, so
/// it is required only if one of the provider's issuers lists it. Another team's issuer must not decide that.
fn has_foreign_token(compiled: &Compiled, route: &CompiledRoute, caller: &Identity, url: &str) -> bool {
    let names_server = |known: &KnownToken| {
        // Clients differ in whether they end the URL with a slash.
        let bare = url.strip_suffix('/').unwrap_or(url);
        known
            .token
            .claims
            .get("aud")
            .is_some_and(|aud| traded::lists(aud, bare) || traded::lists(aud, &format!("{bare}/")))
    };
    let could_name_it = |known: &KnownToken| {
        let team = compiled.team_of_document(Kind::Issuer, &known.token.issuer);
        compiled.issuers.iter().map(|issuer| &issuer.settings).any(|issuer| {
            issuer.issuer == known.token.issuer_url
                && issuer.audiences.iter().any(|audience| audience == url)
                && route.authenticate.takes_tokens_of(&issuer.name)
                && compiled.team_of_document(Kind::Issuer, &issuer.name) == team
        })
    };
    !caller.credential.tokens().any(|it| names_server(it)) && caller.credential.tokens().any(|it| could_name_it(it))
}

const FOREIGN_ORIGIN: Rejection = Rejection::new(ProblemType::Forbidden, Reason::McpOrigin);
const MASKED_RESULT: Rejection = Rejection::new(ProblemType::Forbidden, Reason::McpMaskedResult);

fn unchecked_params() -> Rejection {
    Rejection::new(ProblemType::BadRequest, Reason::McpHeaderMismatch)
        .telling("this tool needs MCP revision 2026-07-28, and Base64 only in Mcp-Param-* values that require it")
}

/// The gateway's own origin is no exception: after DNS rebinding, a foreign page has it.
fn allows_origin(route: &CompiledRoute, request: &AccessRequest<'_>) -> bool {
    let mut origins = request.headers.get_all(header::ORIGIN).iter();
    origins.all(|origin| route.cors.as_ref().is_some_and(|cors| cors.allows(origin)))
}

/// Whether the request could fetch a tool's result through the base route, which lacks one of that tool's masks or lifts
/// it for this caller.
fn escapes_masks(
    rules: &Rules<'_>,
    request: &AccessRequest<'_>,
    base: &CompiledRoute,
    caller: Option<&Identity>,
) -> bool {
    let fetches_result = request.mcp.is_some_and(|message| message.fetches_result)
        || request.headers.keys().any(|name| is_read_alike("last-event-id", name.as_str()));
    if !fetches_result {
        return false;
    }
    let of_base = active_masks(rules.view, base, caller, request);
    let groups = rules.compiled.table.tool_groups(request.target.route_host(), &request.target.path, base.index);
    groups.filter_map(|(index, _)| rules.compiled.routes.get(index)).any(|group| {
        let of_group = active_masks(rules.view, group, caller, request);
        !base.has_masks_of(u64::MAX, group, u64::MAX) || !base.has_masks_of(of_base, group, of_group)
    })
}

/// Whether a rejected token lacks one of the route's scopes, or else of those that `base` publishes.
fn lacks_scope(base: &CompiledRoute, route: &CompiledRoute, denied: &Denied) -> bool {
    let named = route.mcp().filter(|mcp| !mcp.scopes.is_empty()).or_else(|| base.mcp());
    let lacks_one = |caller: &Identity| {
        let has = caller.scopes();
        caller.token().is_some() && named.iter().flat_map(|mcp| &mcp.scopes).any(|it| !has.contains(&it.as_str()))
    };
    matches!(denied.rejection.reason, Reason::NotPermitted | Reason::McpScope)
        && denied.identity.as_ref().is_some_and(lacks_one)
}

/// Tells a client whose token lacks a scope that another login may help.
fn naming_scopes(base: &CompiledRoute, route: &CompiledRoute, mut denied: Box<Denied>) -> Box<Denied> {
    if lacks_scope(base, route, &denied) {
        denied.rejection = denied.rejection.lacking_scope();
    }
    denied
}

pub(crate) fn denied(route: &CompiledRoute, identity: Option<Identity>, rejection: Rejection) -> Box<Denied> {
    let (stage, route) = (Stage::Authorize, Some(route.index));
    Box::new(Denied { stage, rejection, route, identity, token: None, invalid_key: None, pending: None, policy: None })
}
