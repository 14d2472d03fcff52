//! Rejects a statement that reads `context.params` on a route which lacks the parameter. As in `idle_forbids.rs`, a mistake
//! between a policy and a route is reported on each of the two that the change names.

use super::{Callers, Finding, Findings, finding, statements::PlannedStatements};
use machine::{Name, resource::Kind};
use policy::{Policy, RouteScope};
use std::collections::BTreeSet;

/// Rejects a statement that reads parameters on every route. It would block each later route that lacks them.
pub(super) fn check_selection((name, text): (&Name, &str), policy: &Policy, findings: &mut Findings) {
    let general = policy.statements.iter().filter(|statement| statement.scope == RouteScope::Any);
    if general.filter_map(|statement| statement.reads.parameters.as_ref()).any(|reads| reads.selects_any_route()) {
        let message = "a statement that reads `context.params` must select its routes: write \
                       `resource == Route::\"NAME\"`, or test for an attribute with `resource has NAME && …`";
        let found = finding(Kind::Policy, name, "", message.to_owned());
        findings.mistaken.push(Finding { offset: text.find("params"), ..found });
    }
}

impl<C: Callers> PlannedStatements<'_, C> {
    /// Rejects a route with a path that lacks a parameter which one of its statements reads.
    pub(super) fn check_parameters(&self, findings: &mut Findings) {
        let general = self.general().iter().filter_map(|(policy, reads)| Some((*policy, reads.parameters.as_deref()?)));
        let general = Vec::from_iter(general.filter(|(_, reads)| !reads.selects_any_route()));
        let mut reported = BTreeSet::new();
        for (name, route) in self.affected_routes() {
            let own = self.naming(name);
            let mut all =
                Vec::from_iter(own.iter().filter_map(|(policy, reads)| Some((*policy, reads.parameters.as_deref()?))));
            for &(policy, reads) in &general {
                if reads.selects(name.as_str(), &route.attributes) && self.applies(policy, name) {
                    all.push((policy, reads));
                }
            }
            let mut seen = BTreeSet::new();
            for (policy, reads) in all {
                let Some((wanted, index, path)) = reads.names.iter().find_map(|wanted| {
                    let mut paths = route.paths.iter().enumerate();
                    let (index, path) = paths.find(|(_, path)| path.parameters().all(|it| it != wanted.as_str()))?;
                    Some((wanted, index, path))
                }) else {
                    continue;
                };
                if self.callers.names(Kind::Route, name) && seen.insert(wanted.clone()) {
                    let message = format!(
                        "lacks the parameter {wanted:?}, which the policy {policy:?} reads: add it, or move this path \
                         to a route that the policy does not select"
                    );
                    findings.mistaken.push(finding(Kind::Route, name, &format!("paths[{index}]"), message));
                }
                if self.is_told_of(policy, name) && reported.insert((policy.clone(), wanted.clone())) {
                    let message = format!(
                        "reads the parameter {wanted:?}, which the path {path} of the route {name:?} lacks: correct the \
                         name, or select only routes that have it"
                    );
                    findings.mistaken.push(self.in_policy(policy, &format!("params.{wanted}"), message));
                }
            }
        }
    }
}
