//! Checks new policy texts against the schema derived from the resources: the attributes of callers and routes. Stored
//! policies are never rejected by this check. A policy that a file repeats unchanged gets only warnings, so that a
//! stricter schema does not block an unrelated change.

use super::{Callers, Finding, Findings, ResourceSet, finding};
use machine::{Name, resource::Kind};
use policy::{Policy, PolicyChecker, PolicyReference, PolicyTextError, Vocabulary};
use std::collections::BTreeSet;

/// What a change does to the text of a policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyTextChange {
    /// The policy is not in the file.
    Absent,
    /// The file repeats the stored text.
    Unchanged,
    /// The text is new or changed.
    Written,
}

impl ResourceSet {
    pub(super) fn policy_checker(&self, callers: &impl Callers) -> PolicyChecker {
        let attributes =
            |names: &mut dyn Iterator<Item = &Name>| names.map(ToString::to_string).collect::<BTreeSet<_>>();
        let routes = || self.routes().map(|(_, route)| route).chain(self.routes_elsewhere());
        let has_routes = routes().next().is_some() && !callers.is_offline();
        PolicyChecker::new(Vocabulary {
            consumer_attributes: callers
                .attributes()
                .filter(|_| !callers.is_offline())
                .map(|names| attributes(&mut names.into_iter())),
            route_attributes: has_routes.then(|| attributes(&mut routes().flat_map(|route| route.attributes.keys()))),
            methods: routes()
                .flat_map(|route| {
                    let of_masks = route.mask.iter().filter_map(|mask| mask.unless_permitted.clone());
                    route.methods.iter().map(ToString::to_string).chain(of_masks)
                })
                .collect(),
        })
    }
}

/// Checks a policy of the file against the schema.
pub(super) fn check_schema(
    checker: &mut PolicyChecker,
    name: &Name,
    text: &str,
    policy: &Policy,
    change: PolicyTextChange,
    findings: &mut Findings,
) {
    let report = checker.check(policy, text);
    let found =
        |fault: PolicyTextError| Finding { offset: fault.offset, ..finding(Kind::Policy, name, "", fault.message) };
    // A name that looks like a misspelt method is valid if a route lists it.
    let actions = policy.references().into_iter().filter(|one| matches!(one, PolicyReference::Action(_)));
    let actions =
        BTreeSet::from_iter(actions.take_while(|_| !report.errors.is_empty()).map(|one| text.find(&one.literal())));
    for fault in report.errors {
        let list = match change {
            PolicyTextChange::Written if actions.contains(&fault.offset) => &mut findings.unresolved,
            PolicyTextChange::Written => &mut findings.errors,
            PolicyTextChange::Absent | PolicyTextChange::Unchanged => &mut findings.warnings,
        };
        list.push(found(fault));
    }
    findings.warnings.extend(report.warnings.into_iter().map(found));
}
