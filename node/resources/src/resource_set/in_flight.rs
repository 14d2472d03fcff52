//! The settings of a route that a limit on requests in flight does not follow. The checks that all limits share are in
//! `limit.rs`.

use super::{Callers, Finding, Findings, ResourceSet, finding, limit::named_by};
use crate::{
    ResourceKind,
    document::{
        Defaults, Destination, LimitDocument, LimitHeaders, LimitMode, OnRevoke, Resource, Route, Scope, WhenIsolated,
    },
};
use machine::{Name, resource::Kind};

/// A setting with which a route outlasts its node's lease.
struct OptOut {
    field: &'static str,
    value: &'static str,
    /// What a node that is cut off does in spite of it.
    effect: &'static str,
    is_inherited: bool,
}

impl ResourceSet {
    pub(super) fn check_in_flight(&self, callers: &impl Callers, findings: &mut Findings) {
        let defaults = self.defaults();
        let written_defaults = defaults.map(|(name, _)| name).filter(|name| callers.names(Kind::Defaults, name));
        for (name, route) in self.routes() {
            let limits: Vec<_> =
                route.charged_limits().filter_map(|name| Some((name, self.in_flight_limit(name)?))).collect();
            check_costs(name, route, &limits, findings);
            check_idle_streams(name, route, &limits, findings);
            let needs_lease = |limit: &LimitDocument| limit.scope == Scope::Cluster && limit.mode == LimitMode::Enforce;
            for (limit, _) in limits.iter().filter(|(_, limit)| needs_lease(limit)) {
                for opt_out in opt_outs(route, defaults.map(|(_, defaults)| defaults)) {
                    // A file gets the warning if it has the route or this other document.
                    let cause = written_defaults.filter(|_| opt_out.is_inherited);
                    let (kind, other) = cause.map_or((Kind::Limit, *limit), |defaults| (Kind::Defaults, defaults));
                    findings.warnings.push(Finding {
                        other: Some((ResourceKind::Document(kind), other.clone())),
                        ..opt_out.warning(name, route, limit)
                    });
                }
            }
        }
    }

    fn in_flight_limit(&self, name: &Name) -> Option<&LimitDocument> {
        match self.documents.get(&(Kind::Limit, name.clone()))? {
            Ok(Resource::Limit(limit)) if limit.rule.is_in_flight() => Some(limit),
            _ => None,
        }
    }
}

/// Whether these defaults can cause a warning about a route with such a limit.
pub(super) fn can_warn(defaults: &Defaults) -> bool {
    defaults.on_revoke == Some(OnRevoke::Finish) || defaults.when_isolated == Some(WhenIsolated::Serve)
}

/// Reports the places and costs that no limit would charge. `limits` are those of the route's limits that have `in_flight`.
fn check_costs(name: &Name, route: &Route, limits: &[(&Name, &LimitDocument)], findings: &mut Findings) {
    let has_no_other = limits.len() == route.charged_limits().count();
    for (limit, _) in limits {
        let about = |field: &str, message: String| Finding {
            other: Some((ResourceKind::Document(Kind::Limit), (*limit).clone())),
            ..finding(Kind::Route, name, field, message)
        };
        if route.destination == Destination::DecideOnly {
            let field = named_by(route).find(|(_, named)| named == limit).map(|(field, _)| field);
            let message = format!(
                "the in_flight limit {limit:?} cannot be combined with decide_only: a decision does not see the request \
                 end, so use a rate or a quota"
            );
            let field = field.as_deref().unwrap_or("limits");
            findings.errors.push(about(field, message + &route.remark_on(field)));
        }
        let one_place = format!("a request takes one place of the in_flight limit {limit:?}, whatever its cost");
        if route.cost.of(limit).is_some() {
            findings.errors.push(about("cost", format!("{one_place}: meter the cost in a rate or a quota")));
        }
        if has_no_other && route.cost.fixed() > 1 {
            findings.warnings.push(about("cost", format!("it has no effect: {one_place}")));
        }
        if has_no_other && let Some(form) = route.limit_headers.iter().find(|form| **form != LimitHeaders::Draft12) {
            let message = format!(
                "{form} has no effect, because it does not report the in_flight limit {limit:?}: add a rate or a quota \
                 to `limits`, or remove it"
            );
            findings.errors.push(about("limit_headers", message));
        }
        if has_no_other && route.limit_messages {
            let message = format!(
                "has no effect, because messages take no place of the in_flight limit {limit:?}: add a rate or a quota \
                 to `limits`, or remove it"
            );
            findings.errors.push(about("limit_messages", message));
        }
    }
}

/// An MCP client keeps a `GET` or `subscriptions/listen` open on the base route for as long as it runs.
fn check_idle_streams(name: &Name, route: &Route, limits: &[(&Name, &LimitDocument)], findings: &mut Findings) {
    let is_base = route.mcp.is_some() && route.tools().is_empty();
    for (limit, _) in limits.iter().filter(|(_, limit)| is_base && limit.mode == LimitMode::Enforce) {
        let message = format!(
            "each idle MCP client keeps a stream open, which takes a place of the in_flight limit {limit:?}: to limit \
             calls, list it only on the routes with `tools`"
        );
        let field = named_by(route).find(|(_, named)| named == limit).map(|(field, _)| field);
        findings.warnings.push(Finding {
            other: Some((ResourceKind::Document(Kind::Limit), (*limit).clone())),
            ..finding(Kind::Route, name, field.as_deref().unwrap_or("limits"), message)
        });
    }
}

fn opt_outs(route: &Route, defaults: Option<&Defaults>) -> impl Iterator<Item = OptOut> {
    let settings = route.settings(defaults.unwrap_or(&Defaults::default()));
    let finishes = (!settings.cuts_on_revoke).then_some(OptOut {
        field: "on_revoke",
        value: "finish",
        effect: "aborts the requests that hold places",
        is_inherited: route.on_revoke.is_none(),
    });
    let serves = settings.serves_isolated.then_some(OptOut {
        field: "when_isolated",
        value: "serve",
        effect: "admits no request that needs a place",
        is_inherited: route.when_isolated.is_none(),
    });
    finishes.into_iter().chain(serves)
}

impl OptOut {
    fn warning(&self, name: &Name, route: &Route, limit: &Name) -> Finding {
        let Self { field, value, effect, is_inherited } = *self;
        let message = format!(
            "despite `{field}: {value}`{}, a node that is cut off {effect} of the in_flight limit {limit:?}: to avoid \
             that, give the limit scope: node",
            if is_inherited { " in the defaults" } else { "" }
        );
        let listed = named_by(route).find(|(_, named)| is_inherited && *named == limit).map(|(field, _)| field);
        finding(Kind::Route, name, listed.as_deref().unwrap_or(field), message)
    }
}
