//! Checks of the routes of an MCP server against each other, and against their upstreams and issuers. A plan that
//! touches such a route reads all documents.

use super::{Callers, Finding, Findings, ResourceSet, fallback::upstreams_of, finding};
use crate::{
    ResourceKind,
    document::{Resource, Route},
    route::RouteIntent,
    table::{CONDITIONAL_ROUTES_MAX, PathRoutes, RouteTable, SeenPaths},
};
use machine::{Name, resource::Kind};
use std::collections::{BTreeSet, HashMap};

type NamedRoute<'r> = (&'r Name, &'r Route);

impl ResourceSet {
    /// `table` was built from `routes`.
    pub(super) fn check_mcp(
        &self,
        table: &RouteTable,
        routes: &[NamedRoute<'_>],
        callers: &impl Callers,
        findings: &mut Findings,
    ) {
        if !table.has_mcp() {
            return;
        }
        let has_mcp = |index: usize| routes.get(index).is_some_and(|(_, route)| route.mcp.is_some());
        let named = |indexes: &[usize]| Vec::from_iter(indexes.iter().filter_map(|index| routes.get(*index).copied()));
        for (PathRoutes { direct, groups }, (first, path)) in table.paths_with(has_mcp) {
            let Some((name, route)) = routes.get(first) else { continue };
            let path = route.paths.get(path).map(ToString::to_string).unwrap_or_default();
            let (direct, groups) = (named(&direct), named(&groups));
            check_base((name, &path), &direct, &groups, callers, findings);
            check_callers(&direct, &groups, callers, findings);
            check_groups(&path, &groups, findings);
        }
        for (name, route) in routes.iter().filter(|(_, route)| route.mcp.is_some()) {
            self.check_relayed_token(name, route, findings);
            self.check_audience(name, route, callers, findings);
            if route.tools().is_empty() {
                let covering = Vec::from_iter(table.covering(route, &mut SeenPaths::default()));
                check_other_ways((name, route), &named(&covering), findings);
            }
        }
    }

    /// The groups that have no other base route than `base` on one of their hosts and paths.
    pub(super) fn groups_needing(&self, base: &Name) -> BTreeSet<&Name> {
        let routes: Vec<NamedRoute<'_>> = self.routes().collect();
        let mut needing = BTreeSet::new();
        let Some(own) = routes.iter().position(|(name, route)| *name == base && route.is_mcp_base()) else {
            return needing;
        };
        let (table, _) = RouteTable::build(routes.iter().map(|(_, route)| *route));
        let is_other_base =
            |index: usize| index != own && routes.get(index).is_some_and(|(_, route)| route.is_mcp_base());
        for PathRoutes { direct, groups } in table.paths_with(|index| index == own).into_keys() {
            if !direct.into_iter().any(is_other_base) {
                needing.extend(groups.into_iter().filter_map(|index| routes.get(index)).map(|(name, _)| *name));
            }
        }
        needing
    }

    fn check_relayed_token(&self, name: &Name, route: &Route, findings: &mut Findings) {
        for upstream in upstreams_of(route) {
            if let Some(Ok(Resource::Upstream(found))) = self.documents.get(&(Kind::Upstream, upstream.clone()))
                && found.forward_token
            {
                let message = format!(
                    "the upstream {upstream:?} has `forward_token`, and a server that gets the caller's token can pass it \
                     on to other APIs: use `identity_token` instead"
                );
                findings.warnings.push(involving((Kind::Upstream, upstream), name, "mcp", message));
            }
        }
    }

    /// Clients ask for a token whose audience is the resource.
    fn check_audience(&self, name: &Name, route: &Route, callers: &impl Callers, findings: &mut Findings) {
        let Some(url) = route.mcp.as_ref().and_then(|mcp| Some(&mcp.resource.as_ref()?.url)) else { return };
        let issuers = self.of_kind(Kind::Issuer).filter(|(issuer, _)| route.authenticate.takes_tokens_of(issuer));
        let is_accepted = |team: &Name| accepted_teams((name, route), callers).any(|accepted| accepted == team);
        let issuers =
            Vec::from_iter(issuers.filter(|(issuer, _)| callers.team_of(Kind::Issuer, issuer).is_none_or(is_accepted)));
        if !issuers.iter().any(|(_, it)| matches!(it, Ok(Resource::Issuer(it)) if it.audiences.contains(url))) {
            let message = format!(
                "no issuer that this route accepts has {url:?} among its `audiences`, but clients ask for tokens with \
                 that audience: add it"
            );
            let other = issuers.first().map_or((Kind::Route, name), |(issuer, _)| (Kind::Issuer, *issuer));
            return findings.warnings.push(involving(other, name, "mcp.resource", message));
        }
        let accepted = || self.issuers().filter(|(issuer, _)| issuers.iter().any(|(one, _)| one == issuer));
        let providers =
            BTreeSet::from_iter(accepted().filter(|(_, it)| it.audiences.contains(url)).map(|(_, it)| &it.issuer));
        if let Some((issuer, _)) = accepted().find(|(_, it)| !providers.contains(&it.issuer)) {
            let message = format!(
                "the `audiences` of an issuer that this route accepts lack {url:?}, so its tokens for other services can \
                 call tools: add it, or accept only the other issuers with token:NAME"
            );
            findings.warnings.push(involving((Kind::Issuer, issuer), name, "mcp.resource", message));
        }
    }
}

/// Every route on the path must have `mcp`, and tool calls need a base route. `first` has `mcp`.
fn check_base(
    (first, path): (&Name, &str),
    direct: &[NamedRoute<'_>],
    groups: &[NamedRoute<'_>],
    callers: &impl Callers,
    findings: &mut Findings,
) {
    for (name, _) in direct.iter().filter(|(_, route)| route.mcp.is_none()) {
        let message = format!(
            "shares the path {path:?} with the MCP route {first:?}, and would not check tool calls: add `mcp`, or use \
             another path"
        );
        findings.errors.push(involving((Kind::Route, first), name, "paths", message));
    }
    let bases = || direct.iter().filter(|(_, route)| route.is_mcp_base());
    for (name, group) in groups {
        let has_scopes = group.mcp.as_ref().is_some_and(|mcp| !mcp.scopes.is_empty());
        let lacks_resource = |route: &Route| route.mcp.as_ref().is_some_and(|mcp| mcp.resource.is_none());
        if bases().next().is_none() {
            let of_team = callers
                .team_of(Kind::Route, name)
                .map_or("", |_| "; a team cannot add a group to another owner's base route");
            let message = format!(
                "has no base route on the path {path:?}: add a route with the same hosts and path that takes POST, and has \
                 `mcp` without `tools`{of_team}"
            );
            findings.missing(Kind::Route, name, "mcp.tools", message);
        } else if let Some((base, _)) =
            bases().next().filter(|_| has_scopes && bases().all(|(_, it)| lacks_resource(it)))
        {
            let message = format!("clients cannot ask for these scopes: add `resource` to the base route {base:?}");
            findings.warnings.push(involving((Kind::Route, base), name, "mcp.scopes", message));
        }
    }
}

/// A call keeps only the caller of its group, for revocations, suspensions and the removal of its credential. So a group
/// must identify the same caller as its base route, and accept none that the base route rejects. An open base route has
/// no caller to lose.
fn check_callers(
    direct: &[NamedRoute<'_>],
    groups: &[NamedRoute<'_>],
    callers: &impl Callers,
    findings: &mut Findings,
) {
    let bases = || direct.iter().filter(|(_, route)| route.is_mcp_base() && !route.authenticate.is_open());
    for group in groups {
        if let Some((base, field)) = bases().find_map(|base| Some((base.0, differing_field(*base, *group, callers)?))) {
            let message = format!("a group must identify callers like its base route {base:?}: leave out `{field}`");
            // A route also accepts its own team, which the files may not name.
            let list = if field == "accept_teams" { &mut findings.unresolved } else { &mut findings.errors };
            list.push(involving((Kind::Route, base), group.0, field, message));
        }
    }
}

/// The first field in which `group` identifies callers differently from `base`, or accepts more of them.
fn differing_field(base: NamedRoute<'_>, group: NamedRoute<'_>, callers: &impl Callers) -> Option<&'static str> {
    let (of_base, of_group) = (&base.1.authenticate, &group.1.authenticate);
    if of_group.methods() != of_base.methods() || (of_group.may_lack_caller() && !of_base.may_lack_caller()) {
        Some("authenticate")
    } else if group.1.key_headers != base.1.key_headers {
        Some("key_headers")
    } else if accepted_teams(group, callers).any(|team| accepted_teams(base, callers).all(|other| other != team)) {
        Some("accept_teams")
    } else {
        None
    }
}

/// Only `match` can tell two groups with the same tool apart.
fn check_groups(path: &str, groups: &[NamedRoute<'_>], findings: &mut Findings) {
    if let Some((name, _)) = groups.get(CONDITIONAL_ROUTES_MAX) {
        let message = format!("too many routes with `tools` on one host and path (maximum {CONDITIONAL_ROUTES_MAX})");
        return findings.error(Kind::Route, name, "mcp.tools", message);
    }
    let mut listed: HashMap<(usize, &str), &Name> = HashMap::new();
    for (name, group) in groups {
        let class = groups.iter().position(|(_, other)| other.conditions == group.conditions).unwrap_or_default();
        let taken = group.tools().iter().filter_map(|tool| Some((tool, listed.insert((class, tool), name)?)));
        if let Some((tool, other)) = taken.min() {
            let message =
                format!("ambiguous: route {other:?} also lists the tool {tool:?} on the path {path:?}: keep it in one");
            findings.errors.push(involving((Kind::Route, other), name, "mcp.tools", message));
        }
    }
}

/// Many servers also serve `/mcp/` and `/MCP`, which a less specific route would forward.
fn check_other_ways((name, base): NamedRoute<'_>, covering: &[NamedRoute<'_>], findings: &mut Findings) {
    let shares_upstream = |other: &Route| upstreams_of(other).any(|one| upstreams_of(base).any(|own| own == one));
    let is_other_way = |other: &Route| other.mcp.is_none() && other.takes_post() && shares_upstream(other);
    for (other, _) in covering.iter().filter(|(_, other)| is_other_way(other)) {
        let message = format!(
            "the route {other:?} reaches the same upstream without checking tool calls, and the server may also accept \
             them on its hosts and paths: narrow that route, or add `mcp` to it"
        );
        findings.unless_intended(base, RouteIntent::Fallback, involving((Kind::Route, other), name, "mcp", message));
    }
}

/// The teams whose callers a route accepts, including its own.
fn accepted_teams<'r>((name, route): NamedRoute<'r>, callers: &'r impl Callers) -> impl Iterator<Item = &'r Name> {
    route.accept_teams.iter().chain(callers.team_of(Kind::Route, name))
}

/// A finding about a route, which is also shown to the author of the `other` document.
pub(super) fn involving((kind, other): (Kind, &Name), route: &Name, field: &str, message: String) -> Finding {
    Finding {
        other: Some((ResourceKind::Document(kind), other.clone())),
        ..finding(Kind::Route, route, field, message)
    }
}
