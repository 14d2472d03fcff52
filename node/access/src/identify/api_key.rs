//! API keys, in `X-Api-Key` or `Authorization: Bearer` unless the resource file names other headers. The first of these
//! headers that holds a value is the credential. For an invalid key the client always gets the same 401, so it cannot
//! learn whether the key exists, is revoked or paused, has expired or belongs to a disabled consumer. The access log
//! records the reason.

use super::{API_KEY, Caller, CredentialLocation, CredentialRef, Identity, Presented, Unidentified};
use crate::{
    credential::{self, Credential, Malformed},
    recent::RecentMap,
};
use http::{HeaderMap, HeaderName, header};
use machine::{
    View, Wall,
    key::{Key, KeyId, KeyOrigin, Secret, SecretHash},
};
use parking_lot::Mutex;
use reasons::Reason;
use resources::key_header::KeyHeader;
use std::{borrow::Cow, sync::Arc};

/// Longer credentials are rejected without being hashed.
pub(super) const CREDENTIAL_BYTES_MAX: usize = 4096;

/// Keys in each half of a [`KeyCache`]: as many as a table of 2 MiB holds.
const CACHED_KEYS_MAX: usize = 14_000;

/// The keys that one worker has accepted recently, by the hash of their secret. With thousands of keys in use, a search
/// of the registry misses the CPU caches at every level of its trees.
///
/// Only the search is saved: every request checks the key again. A cache must be used only with views that have the
/// same [`machine::Registry::keys`].
pub struct KeyCache(RecentMap<Key, SecretHash>);

impl Default for KeyCache {
    fn default() -> Self {
        Self(RecentMap::new(CACHED_KEYS_MAX * size_of::<Key>()))
    }
}

/// A key whose secret was presented, for the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UsedKey {
    /// The key's id.
    pub id: KeyId,
    /// Whether the secret is the one from before the last rotation. `None` if the key has only one.
    pub is_previous: Option<bool>,
}

impl UsedKey {
    /// For the secret with this hash.
    #[must_use]
    #[inline]
    pub fn of(key: &Key, shown: Option<&SecretHash>) -> Self {
        Self { id: key.id, is_previous: key.previous().zip(shown).map(|(previous, shown)| previous.hash == *shown) }
    }
}

/// Looks up the presented key and its consumer.
pub(super) fn identify<'p>(
    view: &View,
    cache: Option<&Mutex<KeyCache>>,
    presented: Presented<'_>,
    places: impl IntoIterator<Item = &'p KeyHeader>,
    now: impl FnOnce() -> Wall,
) -> Result<(Identity, CredentialLocation<'p>), Unidentified> {
    let found = match presented {
        Presented::Headers(headers) => {
            let (text, place) = in_headers(headers, places)?;
            return Ok((find(view, cache, &text, now)?, place));
        }
        Presented::Text(text) => find(view, cache, text, now),
        Presented::Id(id) => {
            let key = view.registry.keys.get(&id).filter(|key| key.origin != KeyOrigin::Password);
            check(view, key.ok_or(Reason::UnknownKey)?, None, now)
        }
        Presented::Several(_) | Presented::Proven(_) | Presented::Nothing => Err(Reason::NoCredential.into()),
    };
    Ok((found?, CredentialLocation::Nowhere))
}

/// Looks up the identity for the text of a key.
///
/// # Errors
/// One of [`reason`].
fn find(
    view: &View,
    cache: Option<&Mutex<KeyCache>>,
    text: &str,
    now: impl FnOnce() -> Wall,
) -> Result<Identity, Unidentified> {
    let registry = &view.registry;
    // Hash before the lookup, so that timing does not reveal whether the id exists.
    let (id, shown) = match Credential::parse(text) {
        Ok(credential) => (Some(credential.id()), credential.hash()),
        Err(Malformed::Mistyped) => return Err(Reason::MistypedKey.into()),
        // If no keys were imported, foreign tokens need not be hashed.
        Err(Malformed::Foreign) if registry.keys_by_hash.is_empty() => return Err(Reason::UnknownKey.into()),
        Err(Malformed::Foreign) => (None, credential::hash_of_text(text)),
    };
    let mut cache = cache.map(Mutex::lock);
    if let Some(key) = cache.as_mut().and_then(|cache| cache.0.get(&shown)).filter(|key| is_named(key, id)) {
        return check(view, key, Some(&shown), now);
    }
    let key = id.map_or_else(|| registry.key_of_hash(&shown), |id| registry.keys.get(&id));
    let key = key.filter(|key| is_named(key, id)).ok_or(Reason::UnknownKey)?;
    let identity = check(view, key, Some(&shown), now)?;
    // Only accepted keys are cached, so a stranger cannot evict any.
    if let Some(cache) = &mut cache {
        cache.0.insert(shown, key.clone(), size_of::<Key>());
    }
    Ok(identity)
}

/// Whether a credential can belong to this key. An issued credential contains the key's `id`. An imported one does so
/// only if another cluster has issued it.
fn is_named(key: &Key, id: Option<KeyId>) -> bool {
    match id {
        Some(id) => key.id == id && key.origin != KeyOrigin::Password,
        None => key.origin == KeyOrigin::Imported,
    }
}

/// Checks that a key is valid: its secret (if one is presented), its expiry and its consumer. Most keys never expire,
/// so `now` is called only for those that do.
pub(super) fn check(
    view: &View,
    key: &Key,
    shown: Option<&SecretHash>,
    now: impl FnOnce() -> Wall,
) -> Result<Identity, Unidentified> {
    // Anyone can name an id, so a rejection is attributed to the key only if the secret was right.
    let rejected = |reason: Reason| Unidentified {
        key: (reason != Reason::WrongSecret).then(|| UsedKey::of(key, shown)),
        ..Unidentified::from(reason)
    };
    let secret = valid_secret(key, shown, now).map_err(rejected)?;
    match view.registry.consumers.get(key.consumer()) {
        Some(consumer) if consumer.enabled => {
            let credential = CredentialRef::Key { key: key.clone(), shown: secret };
            Ok(Identity { caller: Caller::Consumer(Arc::clone(consumer)), credential })
        }
        _ => Err(rejected(Reason::DisabledConsumer)),
    }
}

/// Whether `text` is the cluster's canary key and passes the checks that the key of a consumer must pass.
#[must_use]
pub fn accepts_canary(view: &View, text: &str, now: Wall) -> bool {
    let (Some(key), Ok(credential)) = (&view.registry.canary, Credential::parse(text)) else { return false };
    key.id == credential.id() && valid_secret(key, Some(&credential.hash()), || now).is_ok()
}

/// Why a request with the key's current secret is rejected, whatever its consumer and its route.
#[must_use]
pub fn key_rejection(key: &Key, now: Wall) -> Option<Reason> {
    valid_secret(key, None, || now).err()
}

/// The secret of `key` that was presented, unless the key is revoked or paused, or the secret has expired.
fn valid_secret(key: &Key, shown: Option<&SecretHash>, now: impl FnOnce() -> Wall) -> Result<Secret, Reason> {
    let mut fitting = key.secrets().filter(|secret| shown.is_none_or(|shown| credential::same(shown, &secret.hash)));
    let Some(secret) = fitting.next() else { return Err(Reason::WrongSecret) };
    if key.is_blocked() {
        return Err(match key.pause() {
            None => Reason::RevokedKey,
            // Resuming the key would not help.
            Some(_) if secret.has_ended(now()) => Reason::ExpiredKey,
            Some(_) => Reason::PausedKey,
        });
    }
    if secret.not_after.is_some() && secret.has_ended(now()) {
        return Err(Reason::ExpiredKey);
    }
    Ok(secret)
}

/// Returns a request's credential and its header: the first of `places` that holds one.
fn in_headers<'h, 'p>(
    headers: &'h HeaderMap,
    places: impl IntoIterator<Item = &'p KeyHeader>,
) -> Result<(Cow<'h, str>, CredentialLocation<'p>), Reason> {
    for place in places {
        let mut values = headers.get_all(&place.name).iter();
        let Some(value) = values.next() else { continue };
        if values.next().is_some() {
            return Err(Reason::SeveralCredentials);
        }
        let Some(text) = place.credential(value.as_bytes()) else { continue };
        return match text.len() {
            0 => Err(Reason::NoCredential),
            1..=CREDENTIAL_BYTES_MAX => Ok((text, place_of(&place.name))),
            _ => Err(Reason::UnknownKey),
        };
    }
    Err(Reason::NoCredential)
}

fn place_of(name: &HeaderName) -> CredentialLocation<'_> {
    match *name {
        header::AUTHORIZATION => CredentialLocation::Authorization,
        _ if *name == API_KEY => CredentialLocation::ApiKey,
        _ => CredentialLocation::Elsewhere(name),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use machine::{Name, consumer::Consumer, key::KeyFields};
    use std::collections::BTreeSet;

    fn view(keys: Vec<KeyFields>, enabled: bool) -> View {
        let mut view = View::default();
        let name = Name::new("acme").unwrap();
        let consumer = Consumer {
            name: name.clone(),
            roles: [].into(),
            attributes: [].into(),
            certificates: BTreeSet::new(),
            enabled,
            revision: 1,
        };
        view.registry.consumers.insert(name, Arc::new(consumer));
        for key in keys {
            view.registry.add_key(key.into());
        }
        view
    }

    fn key(id: KeyId, hash: SecretHash, not_after: Option<Wall>) -> KeyFields {
        KeyFields {
            id,
            consumer: Name::new("acme").unwrap(),
            label: None,
            scopes: None,
            origin: KeyOrigin::Issued,
            current: Secret { hash, not_after },
            previous: None,
            created_at: Wall(0),
            revoked_at: None,
            revision: 1,
        }
    }

    fn told(view: &View, text: &str, now: u64) -> &'static str {
        told_with(None, view, text, now)
    }

    fn told_with(cache: Option<&Mutex<KeyCache>>, view: &View, text: &str, now: u64) -> &'static str {
        match find(view, cache, text, || Wall(now)) {
            Ok(caller) => {
                assert_eq!(caller.caller.name(), "acme");
                "accepted"
            }
            Err(error) => error.reason.code(),
        }
    }

    #[test]
    fn a_key_is_accepted_until_it_expires() {
        let credential = Credential::generate().unwrap();
        let view = view(vec![key(credential.id(), credential.hash(), Some(Wall(100)))], true);
        assert_eq!(told(&view, &credential.text(), 99), "accepted");
        assert_eq!(told(&view, &credential.text(), 100), Reason::ExpiredKey.code());
        let other = Credential::generate_for(credential.id()).unwrap();
        assert_eq!(told(&view, &other.text(), 99), Reason::WrongSecret.code());
        assert_eq!(told(&view, &Credential::generate().unwrap().text(), 99), Reason::UnknownKey.code());
        assert_eq!(told(&view, &credential.text()[..40], 99), Reason::MistypedKey.code());
        assert_eq!(told(&view, "something else", 99), Reason::UnknownKey.code());
    }

    #[test]
    fn both_secrets_are_accepted_while_a_rotation_overlaps() {
        let before = Credential::generate().unwrap();
        let after = Credential::generate_for(before.id()).unwrap();
        let mut key = key(before.id(), after.hash(), None);
        key.previous = Some(Box::new(Secret { hash: before.hash(), not_after: Some(Wall(100)) }));
        let view = view(vec![key], true);
        assert_eq!(told(&view, &before.text(), 99), "accepted");
        assert_eq!(told(&view, &before.text(), 100), Reason::ExpiredKey.code());
        assert_eq!(told(&view, &after.text(), 1_000), "accepted");
    }

    #[test]
    fn revoked_keys_and_disabled_consumers_are_rejected() {
        let credential = Credential::generate().unwrap();
        let mut revoked = key(credential.id(), credential.hash(), None);
        revoked.revoked_at = Some(Wall(5));
        assert_eq!(told(&view(vec![revoked], true), &credential.text(), 1), Reason::RevokedKey.code());
        let fine = key(credential.id(), credential.hash(), None);
        assert_eq!(told(&view(vec![fine], false), &credential.text(), 1), Reason::DisabledConsumer.code());
    }

    #[test]
    fn the_canary_key_is_checked_like_any_key_and_identifies_no_caller() {
        let credential = Credential::generate().unwrap();
        let (text, fields) = (credential.text(), key(credential.id(), credential.hash(), None));
        let mut view = view(Vec::new(), true);
        assert!(!accepts_canary(&view, &text, Wall(1)));
        view.registry.canary = Some(fields.clone().into());
        assert!(accepts_canary(&view, &text, Wall(1)));
        assert!(!accepts_canary(&view, &Credential::generate_for(credential.id()).unwrap().text(), Wall(1)));
        assert_eq!(told(&view, &text, 1), Reason::UnknownKey.code());
        view.registry.canary = Some(KeyFields { revoked_at: Some(Wall(1)), ..fields }.into());
        assert!(!accepts_canary(&view, &text, Wall(1)));
    }

    #[test]
    fn an_imported_key_is_found_by_its_whole_text() {
        let mut imported = key(KeyId([1; 10]), credential::hash_of_text("legacy-key"), None);
        imported.origin = KeyOrigin::Imported;
        let view = view(vec![imported], true);
        assert_eq!(told(&view, "legacy-key", 1), "accepted");
        assert_eq!(told(&view, "legacy-kez", 1), Reason::UnknownKey.code());
    }

    #[test]
    fn a_cached_key_is_checked_like_any_other() {
        let issued = Credential::generate().unwrap();
        let mut imported = key(KeyId([1; 10]), credential::hash_of_text("legacy-key"), None);
        imported.origin = KeyOrigin::Imported;
        let keys = vec![key(issued.id(), issued.hash(), Some(Wall(100))), imported];
        let (enabled, disabled, cache) = (view(keys.clone(), true), view(keys, false), Mutex::default());
        let told = |view, text: &str, now| told_with(Some(&cache), view, text, now);
        for _ in 0..2 {
            assert_eq!([told(&enabled, &issued.text(), 99), told(&enabled, "legacy-key", 99)], ["accepted"; 2]);
        }
        assert_eq!(told(&enabled, &issued.text(), 100), Reason::ExpiredKey.code());
        assert_eq!(told(&disabled, "legacy-key", 99), Reason::DisabledConsumer.code());

        // A cached key does not match its secret under another id, or in the other format.
        let twin = Credential::generate().unwrap();
        for hash in [twin.hash(), credential::hash_of_text("foreign")] {
            let same_secret = key(issued.id(), hash, None);
            cache.lock().0.insert(hash, same_secret.into(), 1);
        }
        assert_eq!([told(&enabled, &twin.text(), 99), told(&enabled, "foreign", 99)], [Reason::UnknownKey.code(); 2]);
    }

    #[test]
    fn keys_are_read_from_x_api_key_or_authorization() {
        let shown = |fields: &[(&str, &str)]| {
            let mut headers = HeaderMap::new();
            for (name, value) in fields {
                headers.append(http::HeaderName::from_bytes(name.as_bytes()).unwrap(), value.parse().unwrap());
            }
            match in_headers(&headers, &KeyHeader::defaults()) {
                Ok((text, place)) => format!("{text} {place:?}"),
                Err(reason) => reason.to_string(),
            }
        };
        assert_eq!(shown(&[("x-api-key", " k ")]), "k ApiKey");
        assert_eq!(shown(&[("authorization", "bEaReR k")]), "k Authorization");
        assert_eq!(shown(&[("x-api-key", "k"), ("authorization", "Bearer b")]), "k ApiKey");
        assert_eq!(shown(&[("authorization", "Basic k")]), Reason::NoCredential.code());
        assert_eq!(shown(&[("authorization", "Bearer ")]), Reason::NoCredential.code());
        assert_eq!(shown(&[("x-api-key", "a"), ("x-api-key", "b")]), Reason::SeveralCredentials.code());
        assert_eq!(
            shown(&[("authorization", "Bearer a"), ("authorization", "Bearer b")]),
            Reason::SeveralCredentials.code()
        );
        assert_eq!(shown(&[]), Reason::NoCredential.code());
    }
}
