//! What surviving directories show to be lost by a restore. It is only named: taking it over would also repeat the
//! change that the restore may be meant to undo.

use super::survivor::Survivor;
use machine::{Registry, Wall, adjustment::Adjustment, key::Key};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The keys that clients hold and the restored cluster rejects, because they were created or rotated after the backup.
/// Sorted by consumer.
pub(super) fn lost_keys(backup: &Registry, survivors: &[Survivor], now: Wall) -> Vec<Key> {
    let is_revoked = |key: &Key| {
        let mut known = survivors.iter().filter_map(|survivor| survivor.state.registry.keys.get(&key.id));
        known.any(|known| known.revoked_at().is_some())
    };
    let mut lost = BTreeMap::new();
    for survivor in survivors {
        for key in survivor.state.registry.keys.iter().filter(|key| survivor.is_news(key.revision)) {
            // An earlier restore revokes a rotated key too, but its owner still needs a new one.
            let is_lost = match backup.keys.get(&key.id) {
                Some(old) => key.revoked_at().is_none() && old.current().hash != key.current().hash,
                None => !is_revoked(key),
            };
            if is_lost && !key.current().has_ended(now) {
                lost.insert((key.consumer(), key.id), key.clone());
            }
        }
    }
    lost.into_values().collect()
}

/// Whether a survivor has replaced a sealing key that the backup uses.
pub(super) fn was_resealed(backup: &Registry, survivor: &Survivor) -> bool {
    let newest = survivor.state.registry.secrets.values().max_by_key(|secret| secret.revision);
    newest.is_some_and(|new| survivor.is_news(new.revision) && backup.secrets.values().any(|old| old.key != new.key))
}

/// The resources and secrets that a survivor has created, changed or deleted and the backup has not, as `kind/name`.
/// Overrides and grants are `override/limit for subject` and `grant/limit for subject`.
pub(super) fn lost_changes(backup: &Registry, survivors: &[Survivor]) -> Vec<String> {
    let mut lost = BTreeSet::new();
    for survivor in survivors {
        let later = &survivor.state.registry;
        let is_its_change = |old: Option<u64>, new: Option<u64>| match new {
            Some(revision) => survivor.is_news(revision),
            None => old.is_some_and(|revision| survivor.has_seen(revision)),
        };
        for key in backup.documents.keys().chain(later.documents.keys()) {
            let (old, new) = (backup.documents.get(key), later.documents.get(key));
            if is_its_change(old.map(|one| one.revision), new.map(|one| one.revision))
                && old.map(|one| &one.bytes) != new.map(|one| &one.bytes)
            {
                lost.insert(format!("{}/{}", key.0, key.1));
            }
        }
        for name in backup.consumers.keys().chain(later.consumers.keys()) {
            let (old, new) = (backup.consumers.get(name), later.consumers.get(name));
            if is_its_change(old.map(|one| one.revision), new.map(|one| one.revision))
                && old.map(|one| one.spec()) != new.map(|one| one.spec())
            {
                lost.insert(format!("consumer/{name}"));
            }
        }
        let at = survivor.state.at.wall;
        for id in later.adjustments.changed_since(&backup.adjustments) {
            let [old, new] = [backup, later].map(|of| of.adjustments.get(&id.limit, &id.subject).map(Arc::as_ref));
            if !is_its_change(old.map(|one| one.revision), new.map(|one| one.revision)) {
                continue;
            }
            let overridden = |one: &Adjustment| one.override_at(at).map(|rule| (rule, one.rule_until));
            let granted = |one: Option<&Adjustment>| one.map_or(0, |one| one.granted_at(at));
            let subject = resources::subject::text(&id.subject);
            if old.and_then(overridden) != new.and_then(overridden) {
                lost.insert(format!("override/{} for {subject}", id.limit));
            }
            if granted(old) != granted(new) {
                lost.insert(format!("grant/{} for {subject} ({} instead of {})", id.limit, granted(old), granted(new)));
            }
        }
        for name in backup.secrets.keys().chain(later.secrets.keys()) {
            let (old, new) = (backup.secrets.get(name), later.secrets.get(name));
            if is_its_change(old.map(|one| one.revision), new.map(|one| one.revision))
                && !resources::is_internal_secret(name)
            {
                lost.insert(format!("secret/{name}"));
            }
        }
    }
    lost.into_iter().collect()
}
