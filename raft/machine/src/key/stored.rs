//! The compact in-memory form of a key: 88 bytes, with one pointer to data shared among keys and another to rarely used
//! fields. It is serialized as [`KeyFields`], which documents each field. Its pause is stored beside them, in
//! [`Record::PausedKey`].

use super::{KeyFields, KeyId, KeyOrigin, KeyPause, KeyScope, KeyState, Secret, SecretHash};
use crate::{
    name::Name,
    record::{Record, RecordKey},
    time::Wall,
    tree::Keyed,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

/// An API key, as stored. At most two secrets are valid at a time: the newest and, during a rotation's overlap, the
/// previous one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "KeyFields", into = "KeyFields")]
pub struct Key {
    /// See [`KeyFields::id`].
    pub id: KeyId,
    /// See [`KeyFields::origin`].
    pub origin: KeyOrigin,
    pause: Option<KeyPause>,
    /// Whether the key is revoked or paused, so that a request tests both at once.
    is_blocked: bool,
    hash: SecretHash,
    /// [`NEVER`] if the current secret does not expire.
    not_after: Wall,
    created_at: Wall,
    /// See [`KeyFields::revision`].
    pub revision: u64,
    owner: Arc<KeyOwner>,
    rare: Option<Box<KeyExtras>>,
}

/// The stored expiry of a secret that never expires. An explicit expiry with this value behaves the same, since it is
/// never reached. [`KeyExtras::has_explicit_max_expiry`] distinguishes the two for serialization.
const NEVER: Wall = Wall(u64::MAX);

/// The fields that a consumer's keys usually share.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct KeyOwner {
    pub(crate) consumer: Name,
    pub(crate) scopes: Option<Arc<BTreeSet<KeyScope>>>,
}

/// The fields that few keys use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KeyExtras {
    label: Option<Arc<str>>,
    previous: Option<Box<Secret>>,
    revoked_at: Option<Wall>,
    has_explicit_max_expiry: bool,
}

impl Key {
    /// The consumer that owns the key.
    #[must_use]
    pub fn consumer(&self) -> &Name {
        &self.owner.consumer
    }

    /// The label for display.
    #[must_use]
    pub fn label(&self) -> Option<&str> {
        self.rare.as_ref()?.label.as_deref()
    }

    /// The user name for lookups, if the key is a password and is not revoked.
    #[must_use]
    pub fn user(&self) -> Option<&str> {
        if self.origin == KeyOrigin::Password && self.revoked_at().is_none() { self.label() } else { None }
    }

    /// The scopes, which policies see as `context.scopes`.
    #[must_use]
    pub fn scopes(&self) -> Option<&Arc<BTreeSet<KeyScope>>> {
        self.owner.scopes.as_ref()
    }

    /// Whether the key has this scope.
    #[must_use]
    pub fn has_scope(&self, scope: &KeyScope) -> bool {
        self.scopes().is_some_and(|scopes| scopes.contains(scope))
    }

    /// Whether `other` has a scope that this key does not have.
    #[must_use]
    pub fn lacks_scopes_of(&self, other: &Self) -> bool {
        !Arc::ptr_eq(&self.owner, &other.owner)
            && other.scopes().is_some_and(|scopes| !scopes.iter().all(|scope| self.has_scope(scope)))
    }

    /// The current secret.
    #[must_use]
    pub fn current(&self) -> Secret {
        let has_end = self.not_after != NEVER || self.rare.as_ref().is_some_and(|rare| rare.has_explicit_max_expiry);
        Secret { hash: self.hash, not_after: has_end.then_some(self.not_after) }
    }

    /// The secret from before the last rotation, valid during the overlap.
    #[must_use]
    pub fn previous(&self) -> Option<&Secret> {
        self.rare.as_ref()?.previous.as_deref()
    }

    /// The current secret, and the previous one if a rotation kept it. Either may have expired.
    pub fn secrets(&self) -> impl Iterator<Item = Secret> {
        std::iter::once(self.current()).chain(self.previous().copied())
    }

    /// When the key was created.
    #[must_use]
    pub const fn created_at(&self) -> Wall {
        self.created_at
    }

    /// When the key was revoked. A revoked key is kept until its consumer is deleted, so that it cannot be added again.
    #[must_use]
    pub fn revoked_at(&self) -> Option<Wall> {
        self.rare.as_ref()?.revoked_at
    }

    /// The kind of operator that paused the key. A revoked key has no pause.
    #[must_use]
    pub const fn pause(&self) -> Option<KeyPause> {
        self.pause
    }

    /// Whether the key is revoked or paused.
    #[must_use]
    pub const fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// The state at an instant.
    #[must_use]
    pub fn state(&self, now: Wall) -> KeyState {
        if self.revoked_at().is_some() {
            KeyState::Revoked
        } else if self.current().has_ended(now) {
            KeyState::Expired
        } else if self.pause.is_some() {
            KeyState::Paused
        } else if self.previous().is_some_and(|previous| !previous.has_ended(now)) {
            KeyState::Rotating
        } else {
            KeyState::Active
        }
    }

    /// Whether a secret that expires at `end` is within its notice period and should be replaced. Keys created with a
    /// lifetime no longer than the notice are excluded, because their creator already knows.
    #[must_use]
    pub const fn is_ending(&self, end: Wall, notice_ms: u64, now: Wall) -> bool {
        end.0 > now.0 && end.0 - now.0 <= notice_ms && end.0.saturating_sub(self.created_at.0) > notice_ms
    }

    pub(crate) const fn owner(&self) -> &Arc<KeyOwner> {
        &self.owner
    }

    /// Replaces the owner with an equal one that is shared with other keys.
    pub(crate) fn share(&mut self, owner: &Arc<KeyOwner>) {
        self.owner = Arc::clone(owner);
    }

    /// The same key with another pause.
    pub(crate) fn with_pause(&self, pause: Option<KeyPause>) -> Self {
        Self::of(Arc::clone(&self.owner), pause, self.fields())
    }

    /// The key as it is stored.
    pub(crate) fn record(&self) -> (RecordKey, Record) {
        let record = match self.pause {
            None => Record::Key(self.clone()),
            Some(pause) => Record::PausedKey(self.with_pause(None), pause),
        };
        (RecordKey::Key(self.id), record)
    }

    /// Builds a key with this owner. The consumer and scopes in `fields` are ignored.
    pub(crate) fn of(owner: Arc<KeyOwner>, pause: Option<KeyPause>, fields: KeyFields) -> Self {
        let KeyFields { id, label, origin, current, previous, created_at, revoked_at, revision, .. } = fields;
        let rare = KeyExtras { label, previous, revoked_at, has_explicit_max_expiry: current.not_after == Some(NEVER) };
        Self {
            id,
            origin,
            pause: pause.filter(|_| revoked_at.is_none()),
            is_blocked: pause.is_some() || revoked_at.is_some(),
            hash: current.hash,
            not_after: current.not_after.unwrap_or(NEVER),
            created_at,
            revision,
            owner,
            rare: (rare != KeyExtras::default()).then(|| Box::new(rare)),
        }
    }

    /// The key as plain fields.
    pub(crate) fn fields(&self) -> KeyFields {
        let rare = self.rare.as_deref().cloned().unwrap_or_default();
        KeyFields {
            id: self.id,
            consumer: self.owner.consumer.clone(),
            label: rare.label,
            scopes: self.owner.scopes.clone(),
            origin: self.origin,
            current: self.current(),
            previous: rare.previous,
            created_at: self.created_at,
            revoked_at: rare.revoked_at,
            revision: self.revision,
        }
    }
}

impl Keyed for Key {
    type Key = KeyId;
    fn key(&self) -> KeyId {
        self.id
    }
}

impl From<KeyFields> for Key {
    fn from(fields: KeyFields) -> Self {
        let owner = KeyOwner { consumer: fields.consumer.clone(), scopes: fields.scopes.clone() };
        Self::of(Arc::new(owner), None, fields)
    }
}

impl From<Key> for KeyFields {
    fn from(key: Key) -> Self {
        key.fields()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node holds a million keys, so adding a field must be a deliberate decision.
    #[test]
    fn a_stored_key_takes_88_bytes() {
        assert_eq!((size_of::<Key>(), size_of::<KeyExtras>()), (88, 48));
    }

    #[test]
    fn every_key_field_round_trips() {
        let secret = |byte, end: Option<u64>| Secret { hash: SecretHash([byte; 32]), not_after: end.map(Wall) };
        let name = Name::new("acme").unwrap();
        for end in [None, Some(5), Some(u64::MAX)] {
            for rare in [false, true] {
                let fields = KeyFields {
                    id: KeyId([7; 10]),
                    consumer: name.clone(),
                    label: rare.then(|| Arc::from("a label")),
                    scopes: rare.then(|| Arc::new(BTreeSet::from([KeyScope::new(name.as_str()).unwrap()]))),
                    origin: KeyOrigin::Imported,
                    current: secret(1, end),
                    previous: rare.then(|| Box::new(secret(2, end))),
                    created_at: Wall(3),
                    revoked_at: rare.then_some(Wall(4)),
                    revision: 9,
                };
                assert_eq!(Key::from(fields.clone()).fields(), fields);
            }
        }
    }
}
