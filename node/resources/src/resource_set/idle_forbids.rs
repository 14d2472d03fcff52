//! Rejects a `forbid` that misses the requests that it is written for: by a misspelt attribute, by a value that no
//! request has, or because only an open route serves its path.
//!
//! A mistake between a policy and a route is reported on each of the two that the change names. It is reported on the
//! policy only if both have the same team, so that a team's route cannot block a policy of others.

use super::{Callers, Finding, Findings, PolicyTextChange, finding, statements::PlannedStatements};
use crate::{
    document::{Destination, Resource, Route},
    pattern::{self, HostPattern, PathPattern},
    route::RouteIntent,
};
use machine::{Name, resource::Kind};
use policy::{Policy, RouteOutline, StatementReads, nearest};
use std::{cell::LazyCell, collections::BTreeSet};

/// Maximum comparisons of each check. Further mistakes are not found.
const STEPS_MAX: usize = 2_000_000;
/// Maximum mistakes of each kind that are reported for one policy. Each position takes a search of the text.
const REPORTED_MAX: usize = 10;

/// Rejects the values in a policy's `forbid`s that no request has. The message leaves them out, because one may be a key.
pub(super) fn check_values((name, text): (&Name, &str), policy: &Policy, findings: &mut Findings) {
    let impossible = policy.statements.iter().flat_map(|statement| &statement.reads.impossible);
    for (value, rule) in impossible.take(REPORTED_MAX) {
        let message = format!("a `forbid` tests for something that no request has: {rule}");
        findings
            .unprotected
            .push(Finding { offset: text.find(value.as_str()), ..finding(Kind::Policy, name, "", message) });
    }
}

/// The attributes of all consumers, which the new `forbid`s of a change are compared with.
pub(super) struct CallerAttributes<'c> {
    known: BTreeSet<&'c str>,
    steps_left: usize,
}

impl<'c> CallerAttributes<'c> {
    /// Rejects a new `forbid` on an attribute that no consumer has, if it nearly matches one that exists. A stored one is
    /// left alone, because sign-ups choose attributes without a plan. `all` is filled on first use.
    pub(super) fn check(
        all: &mut Option<Self>,
        (name, text): (&Name, &str),
        policy: &Policy,
        callers: &'c impl Callers,
        findings: &mut Findings,
    ) {
        let statements = || policy.statements.iter().map(|statement| &statement.reads);
        let wanted = BTreeSet::from_iter(statements().filter(|it| it.forbids).flat_map(|it| &it.caller_attributes));
        if wanted.is_empty() || callers.is_offline() || callers.text_change(name, text) != PolicyTextChange::Written {
            return;
        }
        let Self { known, steps_left } = all.get_or_insert_with(|| {
            let of_consumers = callers.attributes().into_iter().flatten().map(Name::as_str);
            Self { known: of_consumers.chain(["issuer", "subject"]).collect(), steps_left: STEPS_MAX }
        });
        let read = BTreeSet::from_iter(statements().flat_map(|it| &it.caller_attributes).map(String::as_str));
        let unknown = wanted.into_iter().filter(|it| !known.contains(it.as_str()));
        let misspelt = unknown
            .take_while(|_| spend(steps_left, known.len()))
            .filter_map(|it| Some((it, nearest(it, known.difference(&read).copied())?)));
        for (attribute, meant) in misspelt.take(REPORTED_MAX) {
            let message = format!(
                "a `forbid` tests for the attribute {attribute:?}, which no caller has: did you mean {meant}? If not, give \
                 it to a consumer first"
            );
            let offset = text.find(attribute.as_str());
            findings.errors.push(Finding { offset, ..finding(Kind::Policy, name, "", message) });
        }
    }
}

impl<'s, C: Callers> PlannedStatements<'s, C> {
    /// Rejects a route that lacks an attribute which a `forbid` reads, and has one with nearly that name. Both names are
    /// taken as meant if some route has the first, and a policy reads the second.
    pub(super) fn check_route_attributes(&self, findings: &mut Findings) {
        let existing = LazyCell::new(|| {
            BTreeSet::from_iter(self.all_routes().flat_map(|(_, route)| route.attributes.keys().map(Name::as_str)))
        });
        let general = Vec::from_iter(self.general().iter().filter(|(_, reads)| !reads.route_attributes.is_empty()));
        let mut reported = BTreeSet::new();
        let mut steps_left = STEPS_MAX;
        for (name, route) in self.affected_routes() {
            if route.attributes.is_empty() || route.intends(RouteIntent::Literal) {
                continue;
            }
            if !spend(&mut steps_left, general.len()) {
                return;
            }
            let own = self.naming(name);
            let all = || own.iter().chain(general.iter().copied().filter(|(policy, _)| self.applies(policy, name)));
            let is_read =
                |it: &str| it == policy::ENVIRONMENT || all().any(|(_, reads)| reads.route_attributes.contains(it));
            let mut seen = BTreeSet::new();
            for (policy, reads) in all().filter(|(_, reads)| reads.forbids) {
                for wanted in reads.route_attributes.iter().filter(|it| !route.attributes.contains_key(it.as_str())) {
                    if !spend(&mut steps_left, route.attributes.len()) {
                        return;
                    }
                    let others = route.attributes.keys().map(Name::as_str);
                    let others =
                        others.filter(|it| *it != RouteIntent::ATTRIBUTE && !reads.route_attributes.contains(*it));
                    let near =
                        nearest(wanted, others).filter(|near| !(is_read(near) && existing.contains(wanted.as_str())));
                    let Some(near) = near else { continue };
                    if self.callers.names(Kind::Route, name) && seen.insert(near) {
                        let message = format!(
                            "a `forbid` of the policy {policy:?} reads {wanted:?}, so it misses this attribute: correct one of the two{}",
                            RouteIntent::Literal.offer()
                        );
                        findings.mistaken.push(finding(Kind::Route, name, &format!("attributes.{near}"), message));
                    }
                    if self.is_told_of(policy, name) && reported.insert((*policy, wanted.clone())) {
                        let message = format!(
                            "a `forbid` reads the attribute {wanted:?}, but the route {name:?} has {near:?}: correct one of \
                             the two, or give that route `intended: literal` if both are meant"
                        );
                        findings.mistaken.push(self.in_policy(policy, wanted, message));
                    }
                }
            }
        }
    }

    /// Rejects a `forbid` on a path, if it reads the caller and so does not bind the open routes that alone serve it.
    pub(super) fn check_open_paths(&self, findings: &mut Findings) {
        let has_open =
            self.set.routes().any(|(name, route)| is_exposed(route) && self.callers.names(Kind::Route, name));
        let mut reported = BTreeSet::new();
        let mut steps_left = STEPS_MAX;
        let forbids = self.general().iter().filter(|(policy, _)| has_open || self.callers.names(Kind::Policy, policy));
        for (policy, reads) in forbids {
            let hosts = hosts_of(reads);
            for prefix in &reads.denied_prefixes {
                let on_host = |host: &Option<HostPattern>| {
                    self.unbound_routes((policy, reads), (host.as_ref(), prefix), &mut steps_left)
                };
                let unbound = Vec::from_iter(hosts.iter().flat_map(on_host));
                let message = |route: &Name| {
                    format!(
                        "a `forbid` of the policy {policy:?} reads the caller, so it does not bind the open route \
                         {route:?}, and no other route serves {prefix:?}: add a route with `authenticate` for that path, \
                         or write `resource == Route::{route:?}` in the `forbid` to deny it to all"
                    )
                };
                for route in unbound.iter().filter(|it| self.callers.names(Kind::Route, it) && reported.insert(**it)) {
                    findings.mistaken.push(finding(Kind::Route, route, "authenticate", message(route)));
                }
                if let Some(route) = unbound.iter().find(|route| self.is_told_of(policy, route)) {
                    findings.mistaken.push(self.in_policy(policy, prefix, message(route)));
                }
            }
        }
    }

    /// The open routes that serve a path and escape a `forbid` on it. Empty if the `forbid` binds a route that serves it.
    /// With a `host`, only the routes for that host count.
    fn unbound_routes(
        &self,
        (policy, reads): (&Name, &StatementReads),
        (host, prefix): (Option<&HostPattern>, &str),
        steps: &mut usize,
    ) -> Vec<&'s Name> {
        let mut bound = Vec::new();
        let mut open = Vec::new();
        for (name, route) in self.all_routes() {
            if !spend(steps, route.paths.len()) {
                return Vec::new();
            }
            let is_on_host = host.is_none_or(|host| {
                route.hosts.is_empty() || route.hosts.iter().any(|own| own.covers(host) || host.covers(own))
            });
            if !is_on_host || !route.paths.iter().any(|path| serves(path, prefix)) || !self.applies(policy, name) {
                continue;
            }
            if reads.reaches(&route.outline(name), steps) {
                bound.push(route);
            } else if is_exposed(route) && reads.reaches(&RouteOutline { is_open: false, ..route.outline(name) }, steps)
            {
                open.push((name, route));
            }
        }
        let is_left =
            |route: &Route, path: &PathPattern| !open.iter().any(|(_, it)| outranks(it, (route, path), (host, prefix)));
        let is_bound = !spend(steps, bound.len() * open.len())
            || bound.iter().any(|route| route.paths.iter().any(|path| serves(path, prefix) && is_left(route, path)));
        open.iter().filter(|_| !is_bound).map(|(name, _)| *name).collect()
    }

    /// Whether a mistake between a policy and a route is reported on the policy.
    pub(super) fn is_told_of(&self, policy: &Name, route: &Name) -> bool {
        self.callers.names(Kind::Policy, policy)
            && self.callers.team_of(Kind::Policy, policy) == self.callers.team_of(Kind::Route, route)
    }

    /// A finding at the first occurrence of a word in a policy.
    pub(super) fn in_policy(&self, policy: &Name, word: &str, message: String) -> Finding {
        let offset = match self.set.documents.get(&(Kind::Policy, policy.clone())) {
            Some(Ok(Resource::Policy(text))) => text.find(word),
            _ => None,
        };
        Finding { offset, ..finding(Kind::Policy, policy, "", message) }
    }
}

/// Whether a route lets every caller through to a server. One that responds itself gives nothing away.
fn is_exposed(route: &Route) -> bool {
    route.authenticate.is_open()
        && (route.destination == Destination::DecideOnly || !route.destination.parts().is_empty())
}

/// Whether a pattern matches some path that begins with `prefix`.
fn serves(path: &PathPattern, prefix: &str) -> bool {
    let mut own = path.shape().split('/');
    let mut segments = prefix.split('/').peekable();
    while let Some(segment) = segments.next() {
        let Some(own) = own.next() else { return false };
        let continues = |text: &str| text.starts_with(segment);
        let is_last = segments.peek().is_none();
        if let Some(start) = own.strip_suffix("{*r}") {
            return segment.starts_with(start) || (is_last && continues(start));
        }
        if own != "{p}" && own != segment && !(is_last && continues(own)) {
            return false;
        }
    }
    true
}

/// The hosts to which a `forbid` is confined, or a single `None` if it may be for any.
fn hosts_of(reads: &StatementReads) -> Vec<Option<HostPattern>> {
    let patterns = |hosts: Vec<&str>| hosts.into_iter().map(|host| HostPattern::new(host).ok().map(Some)).collect();
    reads.hosts().and_then(patterns).unwrap_or_else(|| vec![None])
}

/// Whether `open` takes every request below `prefix` from another route: by a narrower catch-all, or by naming the `host`.
fn outranks(open: &Route, (route, path): (&Route, &PathPattern), (host, prefix): (Option<&HostPattern>, &str)) -> bool {
    let wins_by_host = route.hosts.is_empty() && host.is_some_and(|host| open.hosts.iter().any(|own| own.covers(host)));
    let is_narrower = |own: &PathPattern| match wins_by_host {
        true => own.catch_all().is_some(),
        false => open.hosts == route.hosts && path.catch_all().is_some() && path.catch_all() < own.catch_all(),
    };
    open.listeners == route.listeners
        && open.conditions.is_none()
        && open.methods.is_empty()
        && open.paths.iter().any(|own| is_narrower(own) && pattern::fits(own.shape(), prefix))
}

/// Whether this many steps were left.
fn spend(left: &mut usize, steps: usize) -> bool {
    *left = left.saturating_sub(steps);
    *left > 0
}
