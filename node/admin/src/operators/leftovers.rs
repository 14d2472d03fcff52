//! The credentials that an operator has handed out and that are still valid. They outlast its own access. A stored key,
//! operator or join token does not say who created it, so this reads the audit log.

use crate::audit::time_text;
use machine::{
    Actor, Name, State, Wall,
    key::{Key, KeyId, KeyOrigin},
    outcome::ObjectKind,
};
use pki::problem::Problem;
use proto::admin::{JoinTokenInfo, OperatorLeftover, OperatorLeftoversReply};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum credentials in a reply. Further ones are only counted.
const LISTED_MAX: usize = 1_000;

/// What the audit log attributes to one operator, with the time of its last action on each.
#[derive(Default)]
struct HandedOut<'s> {
    operators: BTreeMap<&'s str, Wall>,
    tokens: BTreeMap<&'s str, Wall>,
    keys: BTreeMap<KeyId, Wall>,
    /// The times of its imports. An entry names only the first key of an import, and all have the entry's time.
    imports: BTreeSet<Wall>,
}

/// The leftovers of an operator. `tokens` are the join tokens that can still admit a node.
pub(super) fn of(
    state: &State,
    tokens: &[JoinTokenInfo],
    name: &Name,
    now: Wall,
) -> Result<OperatorLeftoversReply, Problem> {
    let registry = &state.registry;
    let operator =
        registry.operators.get(name).ok_or_else(|| Problem::not_found(ObjectKind::Operator, name.as_str()))?;
    let handed = HandedOut::by(state, name);
    let leftover = |kind: &str, name: String, detail: String, at: Wall, expires_at_ms| OperatorLeftover {
        kind: kind.to_owned(),
        name,
        detail,
        at_ms: at.0,
        expires_at_ms,
    };
    let operators = handed.operators.iter().filter_map(|(other, at)| {
        let other = registry.operators.get(*other).filter(|other| other.name != *name && other.is_in_force(now))?;
        let role = other.role.as_str();
        let detail =
            registry.team_of_operator(&other.name).map_or_else(|| role.to_owned(), |team| format!("{role} of {team}"));
        Some(leftover("operator", other.name.to_string(), detail, *at, other.not_after.0))
    });
    let tokens = tokens.iter().filter_map(|token| {
        let at = handed.tokens.get(token.id.as_str())?;
        Some(leftover("join_token", token.id.clone(), String::new(), *at, token.expires_at_ms))
    });
    let keys = handed.keys(state).filter(|(key, _)| is_valid(key, now)).map(|(key, at)| {
        leftover(
            "key",
            key.id.to_string(),
            key.consumer().to_string(),
            at,
            key.current().not_after.map_or(0, |end| end.0),
        )
    });
    let mut all = operators.chain(tokens).chain(keys);
    let leftovers: Vec<OperatorLeftover> = all.by_ref().take(LISTED_MAX).collect();
    let leftovers_count = (leftovers.len() + all.count()) as u64;
    let begins = state.audit.get_min().filter(|(number, first)| *number > 1 && first.at >= operator.created_at);
    let note = begins.map(|(_, first)| {
        format!(
            "the audit log begins at {}, after {name} was created: earlier keys, operators and join tokens are not listed",
            time_text(first.at)
        )
    });
    Ok(OperatorLeftoversReply { leftovers, leftovers_count, notes: note.into_iter().collect() })
}

impl<'s> HandedOut<'s> {
    fn by(state: &'s State, operator: &Name) -> Self {
        let (mut handed, actor) = (Self::default(), Actor::Operator(operator.clone()));
        for entry in state.audit.values().filter(|entry| entry.actor == actor) {
            let name = units::audit::leading_name(&entry.subject);
            match (entry.action.as_str(), name.parse::<KeyId>()) {
                ("operator.create" | "operator.reissue", _) => handed.operators.extend([(name, entry.at)]),
                ("join_token.create", _) => handed.tokens.extend([(name, entry.at)]),
                ("key.create" | "key.rotate" | "key.import", Ok(id)) => handed.keys.extend([(id, entry.at)]),
                ("key.import", Err(_)) => handed.imports.extend([entry.at]),
                _ => {}
            }
        }
        handed
    }

    /// The keys that still exist. Only an import of several keys costs a scan of all keys.
    fn keys(&self, state: &'s State) -> impl Iterator<Item = (&'s Key, Wall)> {
        let stored = &state.registry.keys;
        let named = self.keys.iter().filter_map(move |(id, at)| Some((stored.get(id)?, *at)));
        let scanned = (!self.imports.is_empty()).then(|| stored.iter()).into_iter().flatten();
        let imported = scanned.filter(move |key| {
            key.origin == KeyOrigin::Imported
                && self.imports.contains(&key.created_at())
                && !self.keys.contains_key(&key.id)
        });
        named.chain(imported.map(|key| (key, key.created_at())))
    }
}

fn is_valid(key: &Key, now: Wall) -> bool {
    key.revoked_at().is_none() && key.secrets().any(|secret| !secret.has_ended(now))
}
