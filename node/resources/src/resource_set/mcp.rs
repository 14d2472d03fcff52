//! Checks of the routes of an MCP server against each other, and against their upstreams and issuers. A plan that
//! touches such a route reads all documents.

use super::{Callers, Finding, Findings, ResourceSet, fallback::upstreams_of, finding};
use crate::{
    ResourceKind,
    document::{Resource, Route},
    table::{CONDITIONAL_ROUTES_MAX, PathRoutes, RouteTable, SeenPaths},
};
use machine::{Name, resource::Kind};
use std::collections::HashMap;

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
            check_base((name, &path), &direct, &groups, findings);
            check_groups(&path, &groups, findings);
        }
        for (name, route) in routes.iter().filter(|(_, route)| route.mcp.is_some()) {
            self.check_relayed_token(name, route, findings);
            self.check_audience(name, route, findings);
            if route.tools().is_empty() && callers.names(Kind::Route, name) {
                let covering = Vec::from_iter(table.covering(route, &mut SeenPaths::default()));
                check_other_ways((name, route), &named(&covering), findings);
            }
        }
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
    fn check_audience(&self, name: &Name, route: &Route, findings: &mut Findings) {
        let Some(url) = route.mcp.as_ref().and_then(|mcp| Some(&mcp.resource.as_ref()?.url)) else { return };
        let issuers = self.of_kind(Kind::Issuer).filter(|(issuer, _)| route.authenticate.takes_tokens_of(issuer));
        let issuers = Vec::from_iter(issuers);
        if !issuers.iter().any(|(_, it)| matches!(it, Ok(Resource::Issuer(it)) if it.audiences.contains(url))) {
            let message = format!(
                "no issuer that this route accepts has {url:?} among its `audiences`, but clients ask for tokens with \
                 that audience: add it"
            );
            let other = issuers.first().map_or((Kind::Route, name), |(issuer, _)| (Kind::Issuer, *issuer));
            findings.warnings.push(involving(other, name, "mcp.resource", message));
        }
    }
}

/// Every route on the path must have `mcp`, and tool calls need a base route. `first` has `mcp`.
fn check_base(
    (first, path): (&Name, &str),
    direct: &[NamedRoute<'_>],
    groups: &[NamedRoute<'_>],
    findings: &mut Findings,
) {
    for (name, _) in direct.iter().filter(|(_, route)| route.mcp.is_none()) {
        let message = format!(
            "shares the path {path:?} with the MCP route {first:?}, and would not check tool calls: add `mcp`, or use \
             another path"
        );
        findings.errors.push(involving((Kind::Route, first), name, "paths", message));
    }
    let base = direct.iter().find(|(_, route)| route.mcp.is_some() && route.takes_post());
    for (name, group) in groups {
        match base {
            None => {
                let message = format!(
                    "has no base route on the path {path:?}: add a route with the same hosts and path that takes POST, \
                     and has `mcp` without `tools`"
                );
                findings.error(Kind::Route, name, "mcp.tools", message);
            }
            Some((base, route)) if route.cors.is_some() && group.cors.is_none() => {
                let message = format!(
                    "browsers cannot read the results of these tools: copy `cors` from the base route {base:?}"
                );
                findings.warnings.push(involving((Kind::Route, base), name, "mcp.tools", message));
            }
            Some(_) => {}
        }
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
    if let Some((other, _)) = covering.iter().find(|(_, other)| is_other_way(other)) {
        let message = format!(
            "the route {other:?} reaches the same upstream without checking tool calls, and the server may also accept \
             them on its hosts and paths: narrow that route, or add `mcp` to it"
        );
        findings.warning(Kind::Route, name, "mcp", message);
    }
}

/// A finding about a route, which is also shown to the author of the `other` document.
fn involving((kind, other): (Kind, &Name), route: &Name, field: &str, message: String) -> Finding {
    Finding {
        other: Some((ResourceKind::Document(kind), other.clone())),
        ..finding(Kind::Route, route, field, message)
    }
}
