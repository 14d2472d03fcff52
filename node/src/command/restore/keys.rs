//! The pauses and scopes of keys after a restore. A key gets no more access than the backup or any survivor gives it.

use super::survivor::Survivor;
use machine::{
    Command, Feature, Registry,
    command::Precondition,
    key::{Key, KeyOrigin, KeyPause, KeyScope},
};
use std::collections::BTreeSet;

/// The commands that pause keys and take scopes from them, as survivors have done after the backup.
pub(super) fn narrowed(backup: &Registry, survivors: &[Survivor]) -> Vec<Command> {
    let mut commands = Vec::new();
    for key in backup.keys.iter().filter(|key| key.revoked_at().is_none()) {
        let later = || survivors.iter().filter_map(|survivor| later_version(key, survivor));
        if let Some(pause) = later().filter_map(Key::pause).max().filter(|pause| Some(*pause) > key.pause()) {
            commands.push(blocking(backup, key, Some(pause)));
        }
        if later().any(|later| later.lacks_scopes_of(key)) {
            let mut scopes: BTreeSet<KeyScope> = key.scopes().map(|all| BTreeSet::clone(all)).unwrap_or_default();
            scopes.retain(|scope| later().all(|later| later.has_scope(scope)));
            commands.push(match backup.has(Feature::KeyEdits) {
                true => Command::UpdateKey {
                    id: key.id,
                    label: None,
                    scopes: Some(scopes),
                    precondition: Precondition::Any,
                },
                false => blocking(backup, key, None),
            });
        }
    }
    commands
}

/// The command that pauses a key. It revokes the key if there is no pause, or the backup's level has none.
pub(super) fn blocking(backup: &Registry, key: &Key, pause: Option<KeyPause>) -> Command {
    let id = key.id;
    let precondition = Precondition::Any;
    match pause.filter(|_| backup.has(Feature::KeyEdits)) {
        Some(pause) => Command::SetKeyPause { id, pause: Some(pause), precondition },
        None => Command::RevokeKey { id, precondition },
    }
}

/// Whether [`narrowed`] revokes a key of the backup, because its level cannot express the survivor's edit.
pub(super) fn is_revoked_instead(backup: &Registry, key: &Key, survivor: &Survivor) -> bool {
    let is_narrower = |later: &Key| later.pause().is_some() || later.lacks_scopes_of(key);
    !backup.has(Feature::KeyEdits) && later_version(key, survivor).is_some_and(is_narrower)
}

/// The keys whose name, further scope or resumption the restore undoes, as entries of the lost changes.
pub(super) fn lost_edits(backup: &Registry, survivor: &Survivor) -> impl Iterator<Item = String> {
    backup.keys.iter().filter(|key| key.revoked_at().is_none()).filter_map(move |key| {
        let later = later_version(key, survivor).filter(|later| later.revoked_at().is_none())?;
        let edits = [
            (later.label() != key.label(), "renamed"),
            (key.lacks_scopes_of(later), "given a scope"),
            (key.pause().is_some() && later.pause().is_none(), "resumed"),
        ];
        let lost = Vec::from_iter(edits.into_iter().filter(|(is_lost, _)| *is_lost).map(|(_, what)| what));
        (!lost.is_empty()).then(|| format!("key/{} of {} ({})", key.id, key.consumer(), lost.join(", ")))
    })
}

/// A key of the backup as a survivor has changed it. Another branch of the history gives an imported key another id.
fn later_version<'s>(key: &Key, survivor: &'s Survivor) -> Option<&'s Key> {
    let later = &survivor.state.registry;
    let twin = || later.key_of_hash(&key.current().hash).filter(|_| key.origin == KeyOrigin::Imported);
    later.keys.get(&key.id).or_else(twin).filter(|later| survivor.is_news(later.revision))
}
