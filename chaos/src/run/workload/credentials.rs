//! The keys of a run: the credentials that clients can present, both live and revoked.

use crate::history::{Credential, Recorder, Secret, Text, What};
use sim::random::Random;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Every key of a run. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct Credentials(Arc<Mutex<Vec<Key>>>);

/// A key.
#[derive(Clone, Debug)]
pub struct Key {
    /// The object name, such as `k7`.
    pub name: String,
    /// Its id.
    pub id: String,
    /// Whether the key gets rotated. Such a key is never read, because its state would not show the rotations.
    pub rotates: bool,
    /// All its secrets. The last one is current.
    pub secrets: Vec<Shown>,
    /// Whether an administrator has revoked its current secret or is about to.
    pub ends: bool,
}

/// A credential that a client presents.
#[derive(Clone)]
pub struct Shown {
    /// The name in request events, such as `k7#2`.
    pub name: Text,
    /// The secret.
    pub text: Arc<str>,
}

impl std::fmt::Debug for Shown {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shown").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Credentials {
    /// The keys.
    pub fn keys(&self) -> MutexGuard<'_, Vec<Key>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a newly created key.
    pub fn made(&self, recorder: &Recorder, name: &str, id: &str, consumer: &str, rotates: bool, text: &str) {
        let first = note(recorder, name, 1, id, consumer, text);
        let key = Key { name: name.to_owned(), id: id.to_owned(), rotates, secrets: vec![first], ends: false };
        self.keys().push(key);
    }

    /// Adds a key's new secret.
    pub fn rotated(&self, recorder: &Recorder, name: &str, consumer: &str, text: &str) {
        let mut keys = self.keys();
        let Some(key) = keys.iter_mut().find(|key| key.name == name) else { return };
        let next = note(recorder, name, key.secrets.len() + 1, &key.id, consumer, text);
        key.secrets.push(next);
    }

    /// Picks a key that no administrator is about to revoke. With `ends`, marks it as about to be revoked. A few keys
    /// are never revoked, so that they stay warm on every node.
    pub fn pick(&self, random: &mut Random, rotates: Option<bool>, ends: bool) -> Option<Key> {
        let mut keys = self.keys();
        let fit = |key: &Key| !key.ends && rotates.is_none_or(|rotates| rotates == key.rotates);
        let mut fitting: Vec<&mut Key> =
            keys.iter_mut().skip(if ends { STAYING } else { 0 }).filter(|key| fit(key)).collect();
        let place = usize::try_from(random.next() % (fitting.len().max(1) as u64)).unwrap_or(0);
        let key = fitting.get_mut(place)?;
        key.ends |= ends;
        Some(Key::clone(key))
    }

    /// Picks a credential to present. Most are live, and half of those come from the first few keys. Some are revoked.
    pub fn show(&self, random: &mut Random) -> Option<Shown> {
        let keys = self.keys();
        let one = |from: &[&Key], random: &mut Random| random.pick(from).copied().cloned();
        if random.chance(100) {
            let old: Vec<&Shown> = keys
                .iter()
                .flat_map(|key| {
                    let last = key.secrets.len().saturating_sub(usize::from(!key.ends));
                    key.secrets.iter().take(last)
                })
                .collect();
            // Prefer the newest of them, where a bug is most likely to show.
            let young = old.len().saturating_sub(6);
            if let Some(shown) = random.pick(old.get(young..).unwrap_or_default()) {
                return Some(Shown::clone(shown));
            }
        }
        let first = random.chance(500);
        let living: Vec<&Key> =
            keys.iter().take(if first { STAYING } else { usize::MAX }).filter(|key| !key.ends).collect();
        one(&living, random)?.secrets.pop()
    }
}

/// The first keys of a run are neither revoked nor rotated.
pub const STAYING: usize = 4;

/// Records a new secret and its credential in the history.
fn note(recorder: &Recorder, key: &str, number: usize, id: &str, consumer: &str, text: &str) -> Shown {
    let name: Text = format!("{key}#{number}").into();
    recorder.secret(Secret { name: format!("key {name}"), text: text.to_owned(), may_be_in: Vec::new() });
    recorder.record(What::Credential(Credential {
        name: Arc::clone(&name),
        key: key.into(),
        key_id: id.into(),
        consumer: consumer.into(),
    }));
    Shown { name, text: text.into() }
}
