//! The violations that a write adds: the rules that a written resource breaks after the write, and did not break
//! before. Only written resources and the routes that inherit from them are judged, so older violations block
//! nothing, and neither does a revocation.

use super::{AuditedKey, AuditedResource, ComplianceRules, consumer, document, keys_in_use, texts};
use crate::{
    document::{Resource, Route},
    resource_set::{self, ResourceIndex},
};
use machine::{
    Command, Name, Registry, Wall,
    consumer::{ConsumerEdit, ConsumerSpec},
    key::{KeyId, KeyScope},
    resource::{Change, Document, Kind},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A key's expiry was calculated a moment ago, and `days_left` rounds down. Judging it this much earlier makes
/// `--expires 91d` count as 91 days.
const KEY_LEAD_MS: u64 = 60_000;
/// Stands for the id of a key that is not created.
const NEW_KEY: &str = "new";

/// A resource that a write creates or changes.
#[derive(Clone, Debug)]
pub struct WrittenResource {
    before: Option<AuditedResource>,
    after: AuditedResource,
}

/// A rule that a write would newly break.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddedViolation {
    /// The entity type in rules, such as `Route`.
    pub kind: &'static str,
    /// The resource's name. For a key, that of its consumer.
    pub name: String,
    /// What is wrong, such as `violates the rule open-route: …`.
    pub message: String,
    /// False if the rule is only a warning.
    pub is_error: bool,
}

impl WrittenResource {
    /// The resources that these changes write, and the routes that inherit from them. `index` is that of `registry`.
    #[must_use]
    pub fn of_changes(registry: &Registry, index: &ResourceIndex, changes: &[Change], now: Wall) -> Vec<Self> {
        let written = changes.iter().filter_map(|change| match change {
            Change::PutDocument { kind: kind @ (Kind::Upstream | Kind::Issuer), name, bytes } => {
                let read = |one: &Document| document(name, &resource_set::stored(*kind, name, one).ok()?);
                let after = read(&Document { bytes: Arc::clone(bytes), revision: 0 })?;
                Some(Self { before: registry.document(*kind, name).and_then(read), after })
            }
            Change::PutConsumer { name, spec } => Some(Self::of_consumer(registry, name, spec, now)),
            _ => None,
        });
        let later = index.following(&with_routes_after(registry, changes));
        let routes = index.routes.differences(&later.routes).filter_map(|number| {
            let name = &later.routes.get(number)?.name;
            let read = |route: &Route| document(name, &Resource::Route(Box::new(route.clone())));
            Some((name, Self { before: index.route(name).and_then(read), after: read(later.route(name)?)? }))
        });
        written.chain(BTreeMap::from_iter(routes).into_values()).collect()
    }

    /// The keys and consumers that a command writes, other than by [`Change`]s. Empty if it cannot succeed.
    #[must_use]
    pub fn of_command(registry: &Registry, command: &Command, now: Wall) -> Vec<Self> {
        let key = |consumer, label, scopes, end| AuditedKey {
            id: NEW_KEY.to_owned(),
            consumer,
            label,
            scopes,
            end,
            created_at: now,
        };
        match command {
            Command::CreateKey { consumer, label, scopes, not_after, .. } => {
                Self::of_new_keys(registry, &[key(consumer, label.as_deref(), texts(scopes), *not_after)], now)
            }
            Command::CreatePassword { consumer, user, scopes, not_after, .. } => {
                Self::of_new_keys(registry, &[key(consumer, Some(user.as_str()), texts(scopes), *not_after)], now)
            }
            Command::ImportKeys(keys) | Command::ImportKeysWithPauses { keys, .. } => {
                let keys =
                    keys.iter().map(|it| key(&it.consumer, it.label.as_deref(), texts(&it.scopes), it.not_after));
                Self::of_new_keys(registry, &keys.collect::<Vec<_>>(), now)
            }
            // Without a new expiry, a rotation changes nothing that rules read.
            Command::RotateKey { id, not_after: Some(end), .. } => {
                Self::of_rotation(registry, *id, *end, now).into_iter().collect()
            }
            Command::UpdateKey { id, label, scopes, .. } => {
                Self::of_update(registry, *id, label.as_deref(), scopes.as_ref(), now).into_iter().collect()
            }
            Command::EditConsumer { name, edit } => {
                edited(registry, name, edit).iter().map(|spec| Self::of_consumer(registry, name, spec, now)).collect()
            }
            Command::SetConsumerEnabled { name, enabled: true, .. } => {
                let enabled = registry.consumers.get(name).into_iter().map(|one| Self {
                    before: stored_consumer(registry, name, now),
                    after: consumer(name, &one.spec(), true, keys_in_use(registry, name, now)),
                });
                enabled.collect()
            }
            _ => Vec::new(),
        }
    }

    /// The consumer that this is, or whose key it is.
    #[must_use]
    pub fn consumer(&self) -> Option<&str> {
        match self.after.kind {
            "Consumer" => Some(&self.after.name),
            _ => self.after.attributes.get("consumer")?.as_str(),
        }
    }

    fn of_consumer(registry: &Registry, name: &Name, spec: &ConsumerSpec, now: Wall) -> Self {
        let enabled = registry.consumers.get(name).is_none_or(|one| one.enabled);
        let after = consumer(name, spec, enabled, keys_in_use(registry, name, now));
        Self { before: stored_consumer(registry, name, now), after }
    }

    /// The keys, and their consumers, whose number of keys grows.
    fn of_new_keys(registry: &Registry, keys: &[AuditedKey<'_>], now: Wall) -> Vec<Self> {
        let (mut written, mut added) = (Vec::new(), BTreeMap::<&Name, usize>::new());
        for key in keys.iter().filter(|key| registry.consumers.contains_key(key.consumer)) {
            *added.entry(key.consumer).or_default() += 1;
            written.push(Self { before: None, after: key.at(Wall(now.0.saturating_sub(KEY_LEAD_MS))) });
        }
        written.extend(added.into_iter().filter_map(|(name, added)| {
            let one = registry.consumers.get(name)?;
            let after = consumer(name, &one.spec(), one.enabled, keys_in_use(registry, name, now) + added);
            Some(Self { before: stored_consumer(registry, name, now), after })
        }));
        written
    }

    fn of_update(
        registry: &Registry,
        id: KeyId,
        label: Option<&str>,
        scopes: Option<&BTreeSet<KeyScope>>,
        now: Wall,
    ) -> Option<Self> {
        let stored = registry.keys.get(&id).filter(|key| key.revoked_at().is_none())?;
        let before = AuditedKey::of(stored);
        let after = AuditedKey {
            label: label.or(before.label),
            scopes: scopes.map_or_else(|| before.scopes.clone(), texts),
            ..before.clone()
        };
        // A key that gains a scope is judged as a new one, so that an old violation of a rule excuses no other.
        Some(match scopes.into_iter().flatten().all(|scope| stored.has_scope(scope)) {
            true => Self { before: Some(before.at(now)), after: after.at(now) },
            false => Self { before: None, after: AuditedKey { created_at: now, ..after }.at(now) },
        })
    }

    fn of_rotation(registry: &Registry, id: KeyId, end: Wall, now: Wall) -> Option<Self> {
        let (key, now) = (AuditedKey::of(registry.keys.get(&id)?), Wall(now.0.saturating_sub(KEY_LEAD_MS)));
        // A life that is too long already is no excuse for a longer one.
        let former_end = key.end.map(|former| if former < end { now } else { former });
        let before = AuditedKey { end: former_end, ..key.clone() }.at(now);
        Some(Self { before: Some(before), after: AuditedKey { end: Some(end), ..key }.at(now) })
    }
}

/// The violations that a write adds. A rule that cannot be evaluated counts as violated.
#[must_use]
pub fn added_violations(rules: &ComplianceRules, written: &[WrittenResource]) -> Vec<AddedViolation> {
    let after: Vec<AuditedResource> = written.iter().map(|one| one.after.clone()).collect();
    let mut added = Vec::new();
    for (one, after) in written.iter().zip(rules.judge(&after, || false)) {
        if after.broken.is_empty() && after.errors.is_empty() {
            continue;
        }
        let before = rules.judge(one.before.as_slice(), || false).pop().unwrap_or_default();
        let name = one.consumer().unwrap_or(&one.after.name);
        let mut add = |message, is_error| {
            added.push(AddedViolation { kind: one.after.kind, name: name.to_owned(), message, is_error });
        };
        for rule in after.broken.iter().filter(|rule| !before.broken.contains(rule)) {
            let separator = if rule.message.is_empty() { "" } else { ": " };
            add(format!("violates the rule {}{separator}{}", rule.id, rule.message), rule.is_error);
        }
        for error in after.errors.iter().filter(|error| !before.errors.contains(error)) {
            add(format!("has a rule that cannot be evaluated: {error}"), true);
        }
    }
    added
}

fn stored_consumer(registry: &Registry, name: &Name, now: Wall) -> Option<AuditedResource> {
    let one = registry.consumers.get(name)?;
    Some(consumer(name, &one.spec(), one.enabled, keys_in_use(registry, name, now)))
}

/// The consumer after an edit; `None` if the edit deletes it, or fails.
fn edited(registry: &Registry, name: &Name, edit: &ConsumerEdit) -> Option<ConsumerSpec> {
    match (edit, registry.consumers.get(name)) {
        (ConsumerEdit::Create { roles, attributes }, None) => {
            Some(ConsumerSpec { roles: roles.clone(), attributes: attributes.clone(), ..ConsumerSpec::default() })
        }
        (ConsumerEdit::Update { patch, .. }, Some(one)) => {
            let mut spec = one.spec();
            spec.attributes.retain(|name, _| !patch.unset.contains(name));
            spec.attributes.extend(patch.set.clone());
            spec.roles.retain(|role| !patch.remove_roles.contains(role));
            spec.roles.extend(patch.add_roles.iter().cloned());
            Some(spec)
        }
        _ => None,
    }
}

/// The registry with those of the changes that decide what its routes have. Unlike a preview, this cannot fail.
fn with_routes_after(registry: &Registry, changes: &[Change]) -> Registry {
    let mut after = registry.clone();
    let stored = |bytes: &Arc<[u8]>| Document { bytes: Arc::clone(bytes), revision: 0 };
    for change in changes {
        match change {
            Change::PutDocument { kind: kind @ (Kind::Route | Kind::Defaults), name, bytes } => {
                after.documents.insert((*kind, name.clone()), stored(bytes));
            }
            Change::PutLimit { name, bytes, .. } | Change::PutPlannedLimit { name, bytes, .. } => {
                after.documents.insert((Kind::Limit, name.clone()), stored(bytes));
            }
            Change::DeleteDocument { kind, name } => drop(after.documents.remove(&(*kind, name.clone()))),
            Change::SetOwner { resource, owner: Some(owner) } => {
                drop(after.owners.insert(resource.clone(), owner.clone()))
            }
            Change::SetOwner { resource, owner: None } => drop(after.owners.remove(resource)),
            _ => {}
        }
    }
    after
}
