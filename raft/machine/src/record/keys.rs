//! Files the keys of a state that is being loaded, and builds their indexes.

use super::InvalidRecords;
use crate::{
    consumer::names::{self, ConsumerNames},
    key::{Key, KeyId, KeyOrigin, KeyOwner, KeyScope},
    registry::{KeyIndexEntry, Registry},
    tree::{Tree, TreeBuilder},
};
use std::{collections::BTreeSet, sync::Arc};

/// Collects the keys while a state is loaded. With a million keys, this is most of the startup time.
#[derive(Default)]
pub(super) struct Keys {
    keys: TreeBuilder<Key>,
    /// The consumers that came before the first key. In a file, these are all.
    names: Option<ConsumerNames>,
    /// The distinct owners by the hash of their consumer, for sharing among keys. On disk each key has its own copy.
    owners: BTreeSet<(u64, Arc<KeyOwner>)>,
    /// The distinct sets of scopes, for sharing among owners.
    scopes: BTreeSet<Arc<BTreeSet<KeyScope>>>,
}

impl Keys {
    /// Adds a key. Returns whether its id was new.
    pub(super) fn add(&mut self, mut key: Key, registry: &Registry) -> bool {
        match self.owners.get(&(names::hash(key.consumer()), Arc::clone(key.owner()))) {
            Some((_, owner)) => key.share(owner),
            None => {
                let owner = self.add_owner(&key, registry);
                key.share(&owner);
            }
        }
        self.keys.push(key).is_none()
    }

    /// Adds the owner of a key, with the name that its consumer already holds.
    fn add_owner(&mut self, key: &Key, registry: &Registry) -> Arc<KeyOwner> {
        self.scopes.extend(key.scopes().cloned());
        let scopes = key.scopes().and_then(|scopes| self.scopes.get(scopes)).cloned();
        let shared = self.names.get_or_insert_with(|| ConsumerNames::of(registry)).get(key.consumer());
        let owner = Arc::new(KeyOwner { consumer: shared.unwrap_or(key.consumer()).clone(), scopes });
        self.owners.insert((names::hash(key.consumer()), Arc::clone(&owner)));
        owner
    }

    /// Moves the keys into the registry and builds their indexes.
    pub(super) fn file_into(self, registry: &mut Registry) -> Result<(), InvalidRecords> {
        registry.keys = self.keys.finish();
        let mut by_consumer = Vec::with_capacity(registry.keys.len());
        let (mut by_hash, mut by_user) = (Vec::new(), Vec::new());
        let mut digested: Option<(&Arc<KeyOwner>, KeyIndexEntry)> = None;
        for key in &registry.keys {
            // Most keys have the same owner as the previous key, so its digest can be reused.
            let filed = match digested {
                Some((owner, filed)) if Arc::ptr_eq(owner, key.owner()) => filed.with(key.id),
                _ => KeyIndexEntry::under(key.consumer(), key.id),
            };
            digested = Some((key.owner(), filed));
            by_consumer.push(filed);
            if key.origin == KeyOrigin::Imported {
                by_hash.extend(key.secrets().map(|secret| KeyIndexEntry::under(&secret.hash, key.id)));
            }
            by_user.extend(key.user().map(|user| KeyIndexEntry::under(user, key.id)));
        }
        by_consumer.sort_unstable();
        by_hash.sort_unstable();
        by_user.sort_unstable();
        for alike in by_hash.chunk_by(KeyIndexEntry::has_same_digest).filter(|alike| alike.len() > 1) {
            let ids: BTreeSet<KeyId> = alike.iter().map(KeyIndexEntry::id).collect();
            let mut hashes = BTreeSet::new();
            let mut secrets = ids.iter().filter_map(|id| registry.keys.get(id)).flat_map(Key::secrets);
            if !secrets.all(|secret| hashes.insert(secret.hash)) {
                return Err(InvalidRecords { what: "two imported keys have one hash" });
            }
        }
        for alike in by_user.chunk_by(KeyIndexEntry::has_same_digest).filter(|alike| alike.len() > 1) {
            let mut users = BTreeSet::new();
            if !alike.iter().filter_map(|filed| registry.keys.get(&filed.id())?.user()).all(|user| users.insert(user)) {
                return Err(InvalidRecords { what: "two keys have one user name" });
            }
        }
        registry.keys_by_user = Tree::from_iter(by_user);
        (registry.keys_by_consumer, registry.keys_by_hash) = (Tree::from_iter(by_consumer), Tree::from_iter(by_hash));
        Ok(())
    }
}
