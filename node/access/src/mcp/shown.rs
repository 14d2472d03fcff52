//! The tools that a caller is shown. Each group is decided once, before the server has named its tools. Limits and
//! authorization services are not asked, and every call is still decided by itself.

use super::{allows_origin, for_server, is_read_alike, lacks_scope};
use crate::{
    Identity, Presented, ProvenCaller,
    authorize::active_masks,
    decide::{AccessRequest, Denied, Rules, decide_on},
    lookup::{self, RouteLookup},
    problem::ProblemType,
};
use http::Method;
use parking_lot::Mutex;
use resources::{
    compile::CompiledRoute,
    route::{
        conditions::{ConditionOutcome, ConditionalPath},
        mcp::OTHER_TOOLS,
    },
};
use std::sync::Arc;

/// How a tool appears in a caller's list. Of several groups that could serve a call, the greatest value counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ToolListing {
    /// The caller may not call it.
    Hidden,
    /// As the server describes it.
    Whole,
    /// Its results are masked, so they may not have the types that the server declares.
    Masked,
}

/// The groups of a server as one caller finds them, in the order in which a call tries them.
#[derive(Debug)]
pub struct ShownTools(Vec<ShownGroup>);

#[derive(Debug)]
struct ShownGroup {
    route: Arc<CompiledRoute>,
    listing: ToolListing,
    /// Whether the caller meets its conditions, so that a call tries no later group.
    is_met: bool,
}

impl ShownTools {
    /// Decides the groups for a request that the route `base` has permitted to `caller`.
    #[must_use]
    pub fn of(lookup: RouteLookup<'_, '_>, base: &CompiledRoute, caller: Option<&Identity>) -> Self {
        let (compiled, target) = (lookup.rules.compiled, lookup.request.target);
        let groups = compiled.table.tool_groups(target.route_host(), &target.path, base.index).filter_map(
            |(index, conditional)| {
                let route = compiled.routes.get(index)?;
                let mut request = AccessRequest { method: &Method::POST, ..*lookup.request };
                if caller.is_some() && route.identifies_like(base) {
                    request.presented = Presented::Proven(ProvenCaller { route: base, identity: caller });
                }
                // The request's own decision has used up its proof of possession.
                let unused = Mutex::default();
                let rules = Rules { proofs: lookup.rules.proofs.map(|_| &unused), ..*lookup.rules };
                Some(ShownGroup::of(
                    RouteLookup { rules: &rules, request: &request, now: lookup.now },
                    base,
                    route,
                    conditional,
                ))
            },
        );
        Self(groups.collect())
    }

    /// INVARIANT: chooses the group as a call does. Watched by `a_list_has_the_tools_that_its_caller_may_call`.
    #[must_use]
    pub fn listing(&self, tool: &str) -> ToolListing {
        let groups = || self.0.iter().filter_map(|group| Some((group, group.route.mcp()?)));
        let is_listed = groups().any(|(_, mcp)| mcp.lists(tool))
            || groups().flat_map(|(_, mcp)| &mcp.tools).any(|listed| is_read_alike(listed, tool));
        let mut listing = ToolListing::Hidden;
        for (group, _) in groups().filter(|(_, mcp)| mcp.lists(if is_listed { tool } else { OTHER_TOOLS })) {
            listing = listing.max(group.listing);
            if group.is_met {
                break;
            }
        }
        listing
    }
}

impl ShownGroup {
    /// A condition on the request hides no tool, because a call has other headers than a list, such as `Mcp-Param-*`.
    fn of(
        lookup: RouteLookup<'_, '_>,
        base: &CompiledRoute,
        route: &Arc<CompiledRoute>,
        conditional: Option<&ConditionalPath>,
    ) -> Self {
        let RouteLookup { rules, request, .. } = lookup;
        let decided = for_server(rules.compiled, base, route, decide_on(lookup, (route, base.index), None));
        let caller = decided.as_ref().map_or_else(|denied| denied.identity.as_ref(), |it| it.identity.as_ref());
        let suits_caller = conditional
            .map(ConditionalPath::conditions)
            .filter(|it| it.read_caller())
            .is_none_or(|it| it.unmet_by(caller.map(lookup::facts).as_ref()).is_none());
        let suits_request = conditional.is_none_or(|it| {
            matches!(it.check_request(&request.target.path, &request.inputs()), ConditionOutcome::Met)
        });
        let is_open = match &decided {
            Ok(_) => suits_caller,
            Err(denied) => {
                (suits_caller || (caller.is_none() && base.authenticate.is_open()))
                    && may_pass_later(base, route, denied)
            }
        };
        let masks =
            route.masks.as_ref().map_or(0, |it| it.of_bodies() & active_masks(rules.view, route, caller, request));
        let listing = match masks {
            _ if !is_open || (route.cors.is_some() && !allows_origin(route, request)) => ToolListing::Hidden,
            0 => ToolListing::Whole,
            _ => ToolListing::Masked,
        };
        Self { route: Arc::clone(route), listing, is_met: suits_caller && suits_request }
    }
}

/// Whether a rejection is not final. A client logs in when a call is challenged, so it must know the tool before that.
fn may_pass_later(base: &CompiledRoute, route: &CompiledRoute, denied: &Denied) -> bool {
    let can_log_in = base.mcp().is_some_and(|mcp| mcp.resource.is_some()) && route.authenticate.takes_tokens();
    match denied.rejection.problem {
        ProblemType::Unauthenticated => can_log_in || denied.pending.is_some(),
        ProblemType::Forbidden => can_log_in && lacks_scope(base, route, denied),
        _ => true,
    }
}
