//! The violations that a write adds: the rules that a written resource breaks after the write, and did not break
//! before. Only written resources and the routes that inherit from them are judged, so older violations block
//! nothing, and neither does a revocation.

use super::{AuditedKey, AuditedResource, ComplianceRules, consumer, document, keys_in_use, texts};
use crate::{document::Resource, lost_requests::admission::stored_defaults, resource_set};
use machine::{
    Command, Name, Registry, Wall,
    consumer::{ConsumerEdit, ConsumerSpec},
    key::{KeyId, KeyScope},
    owner::Ownable,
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
    /// The resources that these changes write.
    #[must_use]
    pub fn of_changes(registry: &Registry, changes: &[Change], now: Wall) -> Vec<Self> {
        let inherited = stored_defaults(registry).limits;
        let inherited_after = default_limits_after(changes);
        let inherited_after = inherited_after.as_ref().unwrap_or(&inherited);
        let new_owners = BTreeMap::from_iter(changes.iter().filter_map(|change| match change {
            Change::SetOwner { resource, owner } => Some((resource, owner.as_ref())),
            _ => None,
        }));
        let of_document = |kind: Kind, name: &Name, after: &Document| {
            let read = |one: &Document, limits: &[Name], owner: Option<&Name>| {
                let mut resource = resource_set::stored(kind, name, one).ok()?;
                if let Resource::Route(route) = &mut resource {
                    route.inherit_limits(limits, owner);
                }
                document(name, &resource)
            };
            let id = Ownable::Document(kind, name.clone());
            let owner = registry.owners.get(&id);
            let after = read(after, inherited_after, new_owners.get(&id).copied().unwrap_or(owner))?;
            Some(Self { before: registry.document(kind, name).and_then(|one| read(one, &inherited, owner)), after })
        };
        let written = changes.iter().filter_map(|change| match change {
            Change::PutDocument { kind: kind @ (Kind::Route | Kind::Upstream | Kind::Issuer), name, bytes } => {
                of_document(*kind, name, &Document { bytes: Arc::clone(bytes), revision: 0 })
            }
            Change::PutConsumer { name, spec } => Some(Self::of_consumer(registry, name, spec, now)),
            _ => None,
        });
        let mut written = Vec::from_iter(written);
        // Other defaults, or another owner, change the limits of a route that is not written.
        let has_new_defaults = *inherited_after != inherited;
        if has_new_defaults || !(new_owners.is_empty() || inherited.is_empty()) {
            let edited = BTreeSet::from_iter(changes.iter().filter_map(|change| match change {
                Change::PutDocument { kind: Kind::Route, name, .. }
                | Change::DeleteDocument { kind: Kind::Route, name } => Some(name),
                _ => None,
            }));
            let is_affected = |name: &Name| {
                has_new_defaults || new_owners.contains_key(&Ownable::Document(Kind::Route, name.clone()))
            };
            let routes =
                registry.documents_of(Kind::Route).filter(|(name, _)| !edited.contains(name) && is_affected(name));
            written.extend(routes.filter_map(|(name, stored)| of_document(Kind::Route, name, stored)));
        }
        written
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

/// The default limits after these changes. `None` if they leave the defaults alone.
fn default_limits_after(changes: &[Change]) -> Option<Vec<Name>> {
    changes.iter().find_map(|change| match change {
        Change::PutDocument { kind: Kind::Defaults, name, bytes } => {
            match resource_set::stored(Kind::Defaults, name, &Document { bytes: Arc::clone(bytes), revision: 0 }) {
                Ok(Resource::Defaults(defaults)) => Some(defaults.limits),
                _ => None,
            }
        }
        Change::DeleteDocument { kind: Kind::Defaults, .. } => Some(Vec::new()),
        _ => None,
    })
}
