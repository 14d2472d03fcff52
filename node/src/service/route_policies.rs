//! Finds the policies that can apply to a route, for its page in the console.

use console::ApplicablePolicy;
use machine::{Name, Registry, resource::Kind};
use parking_lot::Mutex;
use policy::{Policy, RouteScope};
use std::collections::BTreeMap;

/// The scopes of all policies. A policy is parsed once for each of its revisions, when a page first needs it.
#[derive(Default)]
pub(super) struct PolicyScopes(Mutex<BTreeMap<Name, ScopedPolicy>>);

struct ScopedPolicy {
    revision: u64,
    /// The scope of each statement, and whether it is a `permit`.
    statements: Vec<(RouteScope, bool)>,
}

impl PolicyScopes {
    /// The policies with a statement whose scope includes the route. Blocks while it parses changed policies.
    pub(super) fn of_route(&self, registry: &Registry, route: &Name) -> Vec<ApplicablePolicy> {
        let mut known = self.0.lock();
        known.retain(|name, policy| {
            registry.document(Kind::Policy, name).is_some_and(|document| document.revision == policy.revision)
        });
        let changed: Vec<(&Name, u64, String)> = (registry.documents.iter())
            .filter(|((kind, name), _)| *kind == Kind::Policy && !known.contains_key(name))
            .map(|((_, name), document)| {
                (name, document.revision, serde_json::from_slice(&document.bytes).unwrap_or_default())
            })
            .collect();
        let texts: Vec<(&Name, &str)> = changed.iter().map(|(name, _, text)| (*name, text.as_str())).collect();
        for ((name, revision, _), policy) in changed.iter().zip(Policy::read_all(&texts)) {
            let statements = policy.iter().flat_map(|policy| &policy.statements);
            let statements = statements.map(|statement| (statement.scope.clone(), statement.permits())).collect();
            known.insert((*name).clone(), ScopedPolicy { revision: *revision, statements });
        }
        let applicable = |(name, policy): (&Name, &ScopedPolicy)| {
            let statements = || policy.statements.iter().filter(|(scope, _)| scope.includes(route));
            // A team's policy applies only to that team's routes.
            let team = registry.team_of_document(Kind::Policy, name);
            let is_in_reach = team.is_none() || team == registry.team_of_document(Kind::Route, route);
            (is_in_reach && statements().next().is_some()).then(|| ApplicablePolicy {
                team: team.map(ToString::to_string),
                name: name.to_string(),
                revision: policy.revision,
                permits: statements().any(|(_, permits)| *permits),
                forbids: statements().any(|(_, permits)| !permits),
                names_route: statements().any(|(scope, _)| *scope != RouteScope::Any),
            })
        };
        known.iter().filter_map(applicable).collect()
    }
}
