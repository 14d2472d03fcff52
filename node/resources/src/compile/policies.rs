//! The cluster's parsed policies. Unchanged policies are reused.

use super::Compiled;
use crate::{document::Resource, resource_set};
use machine::{Name, Registry, resource::Kind};
use policy::Policy;
use std::{collections::BTreeMap, sync::Arc};

/// All policies, or `None` if any of them is unreadable.
pub(super) fn compile(
    registry: &Registry,
    before: &Compiled,
    unreadable: &mut Vec<String>,
) -> Option<BTreeMap<Name, (u64, Arc<Policy>)>> {
    let mut policies = BTreeMap::new();
    let mut texts = Vec::new();
    let mut refuse = |name: &Name, reason: &str| unreadable.push(format!("policy {name}: {reason}"));
    for (name, document) in registry.documents_of(Kind::Policy) {
        let taken_over = before.policies.get(name).filter(|(revision, _)| *revision == document.revision);
        if let Some(one) = taken_over {
            policies.insert(name.clone(), one.clone());
            continue;
        }
        match resource_set::stored(Kind::Policy, name, document) {
            Ok(Resource::Policy(text)) => texts.push((name, document.revision, text)),
            Ok(_) => refuse(name, "it is not a policy"),
            Err(reason) => refuse(name, &reason),
        }
    }
    let documents: Vec<(&Name, &str)> = texts.iter().map(|(name, _, text)| (*name, &**text)).collect();
    for ((name, revision, _), read) in texts.iter().zip(Policy::read_all(&documents)) {
        match read {
            Ok(policy) => drop(policies.insert((*name).clone(), (*revision, Arc::new(policy)))),
            Err(faults) => refuse(name, faults.first().map_or("", |fault| fault.message.as_str())),
        }
    }
    let all_read = policies.len() == registry.documents_of(Kind::Policy).count();
    all_read.then_some(policies)
}
