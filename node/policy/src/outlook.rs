//! Evaluates policies for a caller without a request, to find which decisions are certain and which depend on the
//! request. A statement that reads the context may apply if its head matches: `permit(principal in Role::"a", action,
//! resource)`.

use super::{
    ContextUse, PolicyReference, Principal, RequestAttributes, RoutePolicies, context_use, group::StatementSet, mention,
};
use cedar_policy::{Effect, Policy, PolicySet};
use std::{collections::BTreeSet, net::Ipv4Addr, sync::Arc};

/// A decision as far as it is known without a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// Every request is permitted.
    Allowed,
    /// Every request is denied.
    Denied,
    /// The decision depends on the request or the credential.
    Depends,
}

/// The policies of a route, partitioned by whether they read the context.
pub struct PolicyOutlook {
    /// Statements that do not read the context.
    certain: RoutePolicies,
    /// Heads of the `permit`s that read the context.
    may_permit: RoutePolicies,
    /// Heads of the `forbid`s that read the context.
    may_forbid: RoutePolicies,
}

impl PolicyOutlook {
    /// Partitions the policies of a route.
    ///
    /// # Errors
    /// Cedar rejects a statement that it produced itself.
    pub fn new(policies: &RoutePolicies) -> Result<Self, String> {
        let parts = policies.sets.iter().map(|set| set.partition.get_or_init(|| partition(&set.cedar)).clone());
        let parts = parts.collect::<Result<Vec<_>, _>>()?;
        let [certain, may_permit, may_forbid] = [0, 1, 2].map(|part| RoutePolicies {
            sets: parts.iter().filter_map(|all| all.get(part)).filter(|set| !set.cedar.is_empty()).cloned().collect(),
            context: ContextUse::Nothing,
            route: policies.route.clone(),
            entity: Arc::clone(&policies.entity),
            environment: policies.environment.clone(),
            needs_permit: policies.needs_permit || part > 0,
            singles_out_subjects: false,
            selected: Vec::new(),
            parameters: Vec::new(),
        });
        Ok(Self { certain, may_permit, may_forbid })
    }

    /// The number of statements, which bounds the work of [`Self::of`].
    #[must_use]
    pub fn statements(&self) -> usize {
        let sets = [&self.certain, &self.may_permit, &self.may_forbid].into_iter().flat_map(|part| part.sets.iter());
        sets.map(|set| set.cedar.num_of_policies()).sum()
    }

    /// The outlook for a caller, and the policies that determine it.
    #[must_use]
    pub fn of(&self, principal: &Principal<'_>, method: &str) -> (Outlook, Vec<String>) {
        let decided = |policies: &RoutePolicies| policies.evaluate(principal, method, &NO_REQUEST);
        let certain = decided(&self.certain);
        if !certain.allowed && !certain.policies.is_empty() {
            return (Outlook::Denied, certain.policies);
        }
        // For a set of only `forbid`s, the reported policies are those that apply.
        let open = if certain.allowed { decided(&self.may_forbid) } else { decided(&self.may_permit) };
        match (certain.allowed, open.policies.is_empty()) {
            (false, false) => (Outlook::Depends, [open.policies, decided(&self.may_forbid).policies].concat()),
            (true, false) => (Outlook::Depends, open.policies),
            (true, true) => (Outlook::Allowed, certain.policies),
            (false, true) => (Outlook::Denied, Vec::new()),
        }
    }
}

/// Splits statements into the parts of a [`PolicyOutlook`], in the order of its fields.
fn partition(set: &PolicySet) -> Result<[Arc<StatementSet>; 3], String> {
    let (mut certain, mut may_permit, mut may_forbid) = (PolicySet::new(), PolicySet::new(), PolicySet::new());
    for policy in set.policies() {
        let mut json = policy.to_json().map_err(|error| error.to_string())?;
        let (set, policy) = match (context_use(&json), policy.effect()) {
            (ContextUse::Nothing, _) => (&mut certain, policy.clone()),
            (_, effect) => {
                if let Some(conditions) = json.get_mut("conditions") {
                    *conditions = serde_json::Value::Array(Vec::new());
                }
                let head = Policy::from_json(Some(policy.id().clone()), json).map_err(|error| error.to_string())?;
                (if effect == Effect::Permit { &mut may_permit } else { &mut may_forbid }, head)
            }
        };
        set.add(policy).map_err(|error| error.to_string())?;
    }
    Ok([certain, may_permit, may_forbid].map(StatementSet::shared))
}

/// A placeholder request, which is never read.
const NO_REQUEST: RequestAttributes<'static> = RequestAttributes {
    scopes: &[],
    claims: None,
    key_id: &"",
    host: "",
    path: "",
    params: &[],
    scheme: "",
    client: std::net::IpAddr::V4(Ipv4Addr::LOCALHOST),
};

impl RoutePolicies {
    /// The actions that the statements name, in their scopes or their conditions.
    #[must_use]
    pub fn named_actions(&self) -> BTreeSet<String> {
        self.sets.iter().flat_map(|set| set.actions.get_or_init(|| actions_of(&set.cedar))).cloned().collect()
    }

    /// Whether they name any. Otherwise they decide all methods alike.
    #[must_use]
    pub fn name_any_action(&self) -> bool {
        self.sets.iter().any(|set| !set.actions.get_or_init(|| actions_of(&set.cedar)).is_empty())
    }

    /// Whether one of these documents has a statement that can apply to the route.
    #[must_use]
    pub fn are_of_any(&self, documents: &BTreeSet<&str>) -> bool {
        self.statements().any(|policy| documents.contains(document_of(policy.id().as_ref())))
    }
}

fn actions_of(set: &PolicySet) -> BTreeSet<String> {
    let named = set.policies().flat_map(Policy::entity_literals).map(|uid| mention(&uid));
    named.filter_map(|one| if let PolicyReference::Action(action) = one { Some(action) } else { None }).collect()
}

/// The name of a statement's document. A statement's id is `NAME` or, for example, `NAME#2`.
#[must_use]
pub fn document_of(statement: &str) -> &str {
    statement.split('#').next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PrincipalId, Statement};
    use machine::Name;
    use std::collections::BTreeMap;

    #[test]
    fn certain_decisions_are_distinguished_from_conditional_ones() {
        let name = |text: &str| Name::new(text).unwrap();
        let text = "permit(principal in Role::\"reader\", action == Action::\"GET\", resource);
permit(principal in Role::\"writer\", action, resource) when { context.scopes.contains(\"write\") };
forbid(principal == Consumer::\"evil\", action, resource);
forbid(principal in Role::\"guest\", action, resource) when { context.path like \"/secret/*\" };";
        let policy = crate::Policy::read(&name("p"), text).unwrap();
        let statements: Vec<Statement> = policy.statements;
        let policies =
            RoutePolicies::new(&name("r"), &BTreeMap::new(), &[&crate::StatementGroup::new(statements.iter())])
                .unwrap();
        let outlook = PolicyOutlook::new(&policies).unwrap();
        for (consumer, roles, method, expected, by) in [
            ("a", vec!["reader"], "GET", Outlook::Allowed, vec!["p#1"]),
            ("a", vec!["reader"], "POST", Outlook::Denied, vec![]),
            ("a", vec!["writer"], "POST", Outlook::Depends, vec!["p#2"]),
            ("a", vec!["reader", "writer"], "GET", Outlook::Allowed, vec!["p#1"]),
            ("a", vec!["reader", "guest"], "GET", Outlook::Depends, vec!["p#4"]),
            ("a", vec!["writer", "guest"], "GET", Outlook::Depends, vec!["p#2", "p#4"]),
            ("a", vec!["guest"], "GET", Outlook::Denied, vec![]),
            ("evil", vec!["reader", "writer"], "GET", Outlook::Denied, vec!["p#3"]),
        ] {
            let consumer = name(consumer);
            let principal =
                Principal { id: PrincipalId::Consumer(&consumer), roles: roles.clone(), attributes: Vec::new() };
            let by: Vec<String> = by.into_iter().map(str::to_owned).collect();
            assert_eq!(outlook.of(&principal, method), (expected, by), "{consumer} {roles:?} {method}");
        }
        assert!(policies.are_of_any(&["p"].into()) && !policies.are_of_any(&["q"].into()));
    }
}
