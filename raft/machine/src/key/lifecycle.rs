//! The key lifecycle: keys are created or imported, rotated, revoked, and deleted with their consumer. Expiry changes
//! no state: readers compare the expiry with the current time.

use super::{
    ImportedKey, Key, KeyFields, KeyId, KeyOrigin, KeyOwner, KeyPause, KeyScope, KeyState, Secret, SecretHash,
};
use crate::{
    Feature,
    apply::Effect,
    cap::{KEYS_MAX, KEYS_PER_IMPORT_MAX, LABEL_BYTES_MAX, LABELS_MAX},
    command::Precondition,
    name::Name,
    outcome::{Field, ObjectKind, ProposalRejection},
    registry::{KeyIndexEntry, Registry},
    time::Wall,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// How many keys are compared with a consumer's first key, to share their scopes.
const SCOPES_COMPARED: usize = 8;

/// The fields of a key to create.
pub(crate) struct NewKey<'a> {
    pub(crate) id: KeyId,
    pub(crate) consumer: &'a Name,
    pub(crate) label: Option<&'a str>,
    pub(crate) scopes: &'a BTreeSet<KeyScope>,
    pub(crate) hash: SecretHash,
    pub(crate) not_after: Option<Wall>,
    pub(crate) origin: KeyOrigin,
}

/// Creates a key.
pub(crate) fn create(registry: &mut Registry, now: Wall, new: &NewKey<'_>) -> Result<Effect, ProposalRejection> {
    add(registry, now, new, None)?;
    Ok(Effect::changed(new.id, None))
}

/// Imports keys atomically. Those in `pauses` begin paused.
pub(crate) fn import(
    registry: &mut Registry,
    now: Wall,
    keys: &[ImportedKey],
    pauses: &BTreeMap<KeyId, KeyPause>,
) -> Result<Effect, ProposalRejection> {
    if !pauses.is_empty() {
        registry.require(Feature::KeyEdits)?;
    }
    ProposalRejection::check_at_most(Field::ImportedKeys, keys.len(), KEYS_PER_IMPORT_MAX)?;
    for ImportedKey { id, consumer, label, scopes, hash, not_after } in keys {
        let (id, hash, not_after, origin) = (*id, *hash, *not_after, KeyOrigin::Imported);
        let new = NewKey { id, consumer, label: label.as_deref(), scopes, hash, not_after, origin };
        add(registry, now, &new, pauses.get(&id).copied())?;
    }
    match keys {
        [] => Ok(Effect::Unchanged),
        [one] => Ok(Effect::changed(one.id, None)),
        [first, ..] => Ok(Effect::changed(format_args!("{} keys from {}", keys.len(), first.id), None)),
    }
}

fn add(registry: &mut Registry, now: Wall, new: &NewKey<'_>, pause: Option<KeyPause>) -> Result<(), ProposalRejection> {
    check_label_and_scopes(registry, new.label, new.scopes)?;
    ProposalRejection::if_full(ObjectKind::Key, registry.keys.len(), KEYS_MAX)?;
    if registry.keys.contains_key(&new.id) {
        return Err(ProposalRejection::already_exists(ObjectKind::Key, &new.id));
    }
    let owner = registry
        .consumers
        .get(new.consumer)
        .ok_or_else(|| ProposalRejection::not_found(ObjectKind::Consumer, new.consumer))?;
    let consumer = owner.name.clone();
    if new.origin == KeyOrigin::Imported {
        check_hash(registry, new.hash)?;
    }
    if new.origin == KeyOrigin::Password {
        check_user(registry, new.label.unwrap_or_default())?;
    }
    let owner = shared_owner(registry, new.id, &consumer, new.scopes);
    let fields = KeyFields {
        id: new.id,
        consumer,
        label: new.label.map(Arc::from),
        scopes: owner.scopes.clone(),
        origin: new.origin,
        current: Secret { hash: new.hash, not_after: new.not_after },
        previous: None,
        created_at: now,
        revoked_at: None,
        revision: registry.revision,
    };
    registry.add_key(Key::of(owner, pause, fields));
    Ok(())
}

/// The checks that a creation and an update share.
pub(super) fn check_label_and_scopes(
    registry: &Registry,
    label: Option<&str>,
    scopes: &BTreeSet<KeyScope>,
) -> Result<(), ProposalRejection> {
    ProposalRejection::check_at_most(Field::LabelBytes, label.map_or(0, str::len), LABEL_BYTES_MAX)?;
    ProposalRejection::check_at_most(Field::Labels, scopes.len(), LABELS_MAX)?;
    registry.check_scopes(scopes)
}

/// A consumer's keys usually have the same scopes, so they share one copy. Separate copies would be more than half of
/// the keys' memory. Only the consumer's first key is compared, which covers the common case at a fixed cost.
/// Failing that, the scopes are shared with one of the keys that follow `id`, which belong to arbitrary consumers.
pub(super) fn shared_owner(
    registry: &Registry,
    id: KeyId,
    consumer: &Name,
    scopes: &BTreeSet<KeyScope>,
) -> Arc<KeyOwner> {
    match registry.keys_of(consumer).next().map(Key::owner) {
        Some(shared) if shared.scopes.as_deref().map_or_else(|| scopes.is_empty(), |these| these == scopes) => {
            Arc::clone(shared)
        }
        Some(_) | None => {
            let scopes = (!scopes.is_empty()).then(|| {
                let near = registry.keys.from(&id).chain(&registry.keys).take(SCOPES_COMPARED);
                let equal = near.filter_map(Key::scopes).find(|other| ***other == *scopes);
                equal.map_or_else(|| Arc::new(scopes.clone()), Arc::clone)
            });
            Arc::new(KeyOwner { consumer: consumer.clone(), scopes })
        }
    }
}

/// Gives a key a new secret. The previous secret stays valid for `overlap_ms`, but never beyond its own expiry. Any
/// older secret becomes invalid now.
///
/// With the hash of the current secret, only the expiry changes, and an overlap of 0 ends the previous secret.
pub(crate) fn rotate(
    registry: &mut Registry,
    now: Wall,
    id: KeyId,
    hash: SecretHash,
    overlap_ms: u64,
    not_after: Option<Wall>,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let key = find(registry, id, precondition)?;
    if matches!(key.state(now), KeyState::Revoked | KeyState::Expired) {
        return Err(ProposalRejection::KeyRevoked);
    }
    let current = key.current();
    let overlap_end = now.plus_ms(overlap_ms);
    let end = current.not_after.map_or(overlap_end, |end| end.min(overlap_end));
    let previous = match hash == current.hash && registry.has(Feature::ExtendedSecrets) {
        true => key.previous().copied().filter(|_| overlap_ms > 0),
        false => (end > now).then_some(Secret { hash: current.hash, not_after: Some(end) }),
    };
    let rotated = KeyFields {
        revision: registry.revision,
        current: Secret { hash, not_after: not_after.or(current.not_after) },
        previous: previous.map(Box::new),
        ..key.fields()
    };
    let rotated = Key::of(Arc::clone(key.owner()), key.pause(), rotated);
    if key.origin == KeyOrigin::Imported {
        release_hashes(registry, &key);
    }
    registry.keys.insert(rotated.clone());
    if key.origin == KeyOrigin::Imported {
        for secret in rotated.secrets() {
            check_hash(registry, secret.hash)?;
            registry.keys_by_hash.insert(KeyIndexEntry::under(&secret.hash, id));
        }
    }
    Ok(Effect::changed(id, Some(key.revision)))
}

/// Permanently revokes a key. The key is kept, and an imported key keeps its hash, so that it cannot be added again. A
/// password's user name becomes free.
pub(crate) fn revoke(
    registry: &mut Registry,
    now: Wall,
    id: KeyId,
    precondition: Precondition,
) -> Result<Effect, ProposalRejection> {
    let key = find(registry, id, precondition)?;
    if key.revoked_at().is_some() {
        return Ok(Effect::Unchanged);
    }
    if let Some(user) = key.user() {
        registry.keys_by_user.remove(&KeyIndexEntry::under(user, id));
    }
    let revoked = KeyFields { revoked_at: Some(now), revision: registry.revision, ..key.fields() };
    registry.keys.insert(Key::of(Arc::clone(key.owner()), None, revoked));
    Ok(Effect::changed(id, Some(key.revision)))
}

/// Deletes all keys of a consumer in bulk. There may be a million, and deleting them one by one would delay everything
/// applied afterwards, including leases.
pub(crate) fn delete_all(registry: &mut Registry, consumer: &Name) {
    let ids = registry.candidate_key_ids(consumer);
    let (mut by_consumer, mut by_hash, mut by_user) = (Vec::with_capacity(ids.len()), Vec::new(), Vec::new());
    registry.keys.remove_all(&ids, |key| {
        let is_its = key.consumer() == consumer;
        if is_its {
            by_consumer.push(KeyIndexEntry::under(consumer, key.id));
            if key.origin == KeyOrigin::Imported {
                by_hash.extend(key.secrets().map(|secret| KeyIndexEntry::under(&secret.hash, key.id)));
            }
            by_user.extend(key.user().map(|user| KeyIndexEntry::under(user, key.id)));
        }
        is_its
    });
    by_hash.sort_unstable();
    by_user.sort_unstable();
    registry.keys_by_consumer.remove_all(&by_consumer, |_| true);
    registry.keys_by_hash.remove_all(&by_hash, |_| true);
    registry.keys_by_user.remove_all(&by_user, |_| true);
}

pub(super) fn find(registry: &Registry, id: KeyId, precondition: Precondition) -> Result<Key, ProposalRejection> {
    let key = registry.keys.get(&id).ok_or_else(|| ProposalRejection::not_found(ObjectKind::Key, &id))?;
    precondition.check(ObjectKind::Key, key.revision)?;
    Ok(key.clone())
}

/// Rejects a hash that another imported key already has.
fn check_hash(registry: &Registry, hash: SecretHash) -> Result<(), ProposalRejection> {
    match registry.key_of_hash(&hash) {
        Some(other) => Err(ProposalRejection::already_exists(ObjectKind::Key, &other.id)),
        None => Ok(()),
    }
}

/// Rejects a user name that an unrevoked key already has, and any password below the required feature level.
fn check_user(registry: &Registry, user: &str) -> Result<(), ProposalRejection> {
    registry.require(Feature::Passwords)?;
    match registry.key_of_user(user) {
        Some(other) => Err(ProposalRejection::already_exists(ObjectKind::Key, &other.id)),
        None => Ok(()),
    }
}

fn release_hashes(registry: &mut Registry, key: &Key) {
    for secret in key.secrets() {
        registry.keys_by_hash.remove(&KeyIndexEntry::under(&secret.hash, key.id));
    }
}
