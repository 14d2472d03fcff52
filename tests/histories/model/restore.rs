//! The model of `recover.md`: the most access that a restore with a surviving directory may give.

use super::{Entry, Model};
use crate::step::{Consumer, Id, Name, Owner, Spec};

impl Model {
    /// This state, without the changes since the backup that the restore lists as lost. No entry of that list excuses
    /// the return of what was revoked, rotated, disabled or deleted.
    pub fn restored(&self, backup: &Self, lost: &[&str]) -> Self {
        let is_lost = |entry: String| lost.iter().any(|line| line.split(" (").next() == Some(&entry));
        let mut next = self.clone();
        for &id in self.resources.keys().chain(backup.resources.keys()) {
            let (kind, name) = id.kind_and_name();
            let is_undone = is_lost(format!("{kind}/{name}"));
            match (backup.resources.get(&id), next.resources.get_mut(&id)) {
                (None, _) if is_undone => drop(next.resources.remove(&id)),
                (Some(old), None) if is_undone => drop(next.resources.insert(id, old.clone())),
                (Some(old), Some(entry)) => {
                    if is_undone {
                        entry.spec = old.spec.clone();
                    }
                    if is_lost(format!("owner/{kind}/{name}")) && old.owner != Some(Owner::Api) {
                        entry.owner = old.owner;
                    }
                }
                _ => {}
            }
        }
        for &name in Name::ALL {
            let id = Id::Consumer(name);
            let mut erasures = self.erased[backup.erased.len()..].iter().filter(|it| it.0 == name);
            let is_erased = erasures.any(|it| it.1.is_none() || it.1 == backup.team(id));
            if is_erased {
                next.resources.remove(&id);
            }
            if self.disabled.contains_key(&name) {
                let bare = Entry { owner: self.owner(id), spec: Spec::Consumer(Consumer::default()) };
                next.resources.entry(id).or_insert(bare);
            } else if let (Some(old), None, false) = (backup.resources.get(&id), self.spec(id), is_erased) {
                next.resources.insert(id, old.clone());
                next.disabled.insert(name, backup.team(id));
            }
            if let Some(old) = backup.secrets.get(&name).filter(|_| is_lost(format!("secret/{name}"))) {
                next.secrets.insert(name, *old);
            }
        }
        next.suspensions.retain(|consumer, _| {
            !is_lost(
                consumer
                    .map_or(format!("suspended/ip {}", crate::files::OFFICE), |it| format!("suspended/consumer {it}")),
            )
        });
        next
    }
}
