//! Imports and exports keys as hashes. An exported key keeps its id in the other cluster, because an issued key is
//! looked up by the id in its text.

use super::{
    PAGE_MAX, check_exists,
    edit::{parse_pause, pause_text},
    has_two_secrets, key_id, keys_after, label, scopes,
};
use crate::{Admin, CallingOperator, cluster::now, name, teams::outside, write::Write};
use machine::{
    Command, Feature, Name, View, Wall, cap,
    key::{ImportedKey, Key, KeyId, KeyOrigin, KeyPause, KeyState, SecretHash},
    outcome::ObjectKind,
};
use pki::problem::Problem;
use proto::admin::{
    ExportKeysReply, ExportKeysRequest, ExportedKey, ImportKey, ImportKeysReply, ImportKeysRequest, WriteOptions,
    WriteResult,
};
use std::collections::BTreeMap;

/// Maximum keys named in a notice. The rest are only counted.
const NAMED_MAX: usize = 10;

/// The name of a key's invalid field, and the problem with it.
type WrongField = (&'static str, Problem);

impl Admin {
    pub(super) async fn export_keys(
        &self,
        caller: &CallingOperator,
        request: ExportKeysRequest,
    ) -> Result<ExportKeysReply, Problem> {
        let consumer = (!request.consumer.is_empty()).then(|| name(&request.consumer)).transpose()?;
        let after = (!request.after.is_empty()).then(|| key_id(&request.after)).transpose()?;
        let view = self.read().await?;
        consumer.iter().try_for_each(|consumer| check_exists(caller, &view, consumer))?;
        let now = now(&view, self.raft());
        self.jobs.run(caller, move |_| exported(&view, now, consumer.as_ref(), after, request.with_paused)).await
    }

    pub(super) async fn import_keys(
        &self,
        caller: &CallingOperator,
        request: ImportKeysRequest,
    ) -> Result<ImportKeysReply, Problem> {
        // A dry run creates no keys, so the ids derived from this request id are never used.
        let nothing = || WriteOptions { request_random: vec![0; 16], ..WriteOptions::default() };
        let write = Write::new(request.write.or_else(|| request.dry_run.then(nothing)))?;
        if request.keys.len() > cap::KEYS_PER_IMPORT_MAX {
            return Err(Problem::invalid(format!(
                "too many keys in one import (maximum {})",
                cap::KEYS_PER_IMPORT_MAX
            )));
        }
        let view = self.read().await?;
        check_import(caller, &view, &request.keys)?;
        let (mut keys, mut ids, mut places, mut revoked) = (Vec::new(), Vec::new(), Vec::new(), 0);
        let mut differing = DifferingKeys::default();
        let mut pauses = BTreeMap::new();
        for (place, key) in request.keys.into_iter().enumerate() {
            let pause = parse_pause(&key.paused_by).map_err(|problem| ("paused_by", problem));
            let is_exported = !key.id.is_empty();
            let checked = imported(&write, place, key).and_then(|key| {
                view.registry.check_scopes(&key.scopes).map_err(|rejection| ("scopes", rejection.into()))?;
                Ok((existing_import(caller, &view, &key, is_exported)?, key, pause?))
            });
            match checked {
                Ok((Some(there), key, pause)) => {
                    match there.revoked_at() {
                        Some(_) => revoked += 1,
                        None => differing.compare(there, &key, pause),
                    }
                    ids.push(there.id.to_string());
                }
                Ok((None, key, pause)) => {
                    pauses.extend(pause.map(|pause| (key.id, pause)));
                    ids.push(key.id.to_string());
                    keys.push(key);
                }
                Err((field, problem)) => {
                    places.push(problem.into_place(u32::try_from(place + 1).unwrap_or(u32::MAX), field));
                }
            }
        }
        if let Some(first) = places.first() {
            let message = format!("{} keys cannot be imported; key {}: {}", places.len(), first.line, first.message);
            return Err(Problem::invalid_places(message, places));
        }
        let existing = u32::try_from(ids.len() - keys.len()).unwrap_or(u32::MAX);
        let command =
            if pauses.is_empty() { Command::ImportKeys(keys) } else { Command::ImportKeysWithPauses { keys, pauses } };
        let result = if request.dry_run {
            self.check_command_rules(caller, &write, &view.registry, &command).await?;
            self.rehearse(caller, &view, vec![command]).await?;
            WriteResult { revision: view.registry.revision, ..WriteResult::default() }
        } else {
            // Write even if no key is new: the fence confirms that every node accepts the keys.
            self.write(caller, &write, command).await?.result()
        };
        Ok(ImportKeysReply {
            result: Some(WriteResult { notices: differing.notices(), ..result }),
            ids,
            existing,
            revoked,
            with_other_secret: differing.secret.iter().map(ToString::to_string).collect(),
            with_more_access: differing.more_access.iter().map(ToString::to_string).collect(),
        })
    }
}

/// The existing keys that an import describes differently. They are left unchanged.
#[derive(Default)]
struct DifferingKeys {
    expiry: Vec<KeyId>,
    secret: Vec<KeyId>,
    /// Those with another pause or other scopes.
    access: Vec<KeyId>,
    /// Those of them that permit more than the import does.
    more_access: Vec<KeyId>,
}

impl DifferingKeys {
    fn compare(&mut self, there: &Key, key: &ImportedKey, pause: Option<KeyPause>) {
        if there.current().hash != key.hash {
            self.secret.push(there.id);
        } else if there.current().not_after != key.not_after {
            self.expiry.push(there.id);
        }
        let scopes = || there.scopes().into_iter().flat_map(|scopes| scopes.iter());
        if there.pause().is_some() != pause.is_some() || !scopes().eq(&key.scopes) {
            self.access.push(there.id);
        }
        if (pause.is_some() && there.pause().is_none()) || scopes().any(|scope| !key.scopes.contains(scope)) {
            self.more_access.push(there.id);
        }
    }

    fn notices(&self) -> Vec<String> {
        let kinds = [("expiry", &self.expiry), ("secret", &self.secret), ("pause or set of scopes", &self.access)];
        kinds.into_iter().filter_map(|(what, ids)| kept_notice(what, ids)).collect()
    }
}

/// A page of the export. It covers a fixed number of keys, so it may be empty without being the last.
fn exported(
    view: &View,
    now: Wall,
    consumer: Option<&Name>,
    after: Option<KeyId>,
    with_paused: bool,
) -> ExportKeysReply {
    let (mut page, mut rest, mut last) = (ExportKeysReply::default(), keys_after(view, consumer, after), None);
    for key in rest.by_ref().take(PAGE_MAX) {
        last = Some(key.id);
        match key.state(now) {
            KeyState::Revoked | KeyState::Expired => {}
            // A client that ignores the pause would import the key as a valid one.
            KeyState::Paused if !with_paused => {}
            _ if key.origin == KeyOrigin::Password => page.passwords += 1,
            KeyState::Active | KeyState::Rotating | KeyState::Paused => {
                page.rotating += u32::from(has_two_secrets(key, now));
                page.keys.push(ExportedKey {
                    id: key.id.to_string(),
                    consumer: key.consumer().to_string(),
                    name: key.label().unwrap_or_default().to_owned(),
                    scopes: key.scopes().into_iter().flat_map(|all| all.iter()).map(ToString::to_string).collect(),
                    sha256: hex::encode(key.current().hash.0),
                    expires_at_ms: key.current().not_after.map_or(0, |end| end.0),
                    paused_by: pause_text(key.pause()).to_owned(),
                });
            }
        }
    }
    page.next = rest.next().and(last).map(|id| id.to_string()).unwrap_or_default();
    page
}

/// Checks that the caller can import these keys at all.
fn check_import(caller: &CallingOperator, view: &View, keys: &[ImportKey]) -> Result<(), Problem> {
    if keys.iter().any(|key| !key.paused_by.is_empty()) {
        view.registry.require(Feature::KeyEdits)?;
    }
    // Limits count by key id, so a team could take over what is left of another's deleted key.
    if let Some(team) = &caller.team
        && keys.iter().any(|key| !key.id.is_empty())
    {
        let message = format!("id: choosing the id of a key is outside the team {team}");
        return Err(outside(message).hint("ask an admin to import the exported keys"));
    }
    let mut consumers = keys.iter().filter(|_| caller.team.is_some()).filter_map(|key| Name::new(&key.consumer).ok());
    consumers.try_for_each(|consumer| caller.check_consumer(&view.registry, &consumer))
}

pub(crate) fn imported(write: &Write, place: usize, key: ImportKey) -> Result<ImportedKey, WrongField> {
    let mut hash = [0; 32];
    hex::decode_to_slice(&key.sha256, &mut hash)
        .map_err(|_| ("sha256", Problem::invalid("must be 64 hexadecimal digits")))?;
    if key.name.len() > cap::LABEL_BYTES_MAX {
        return Err(("name", Problem::invalid(format!("has more than {} bytes", cap::LABEL_BYTES_MAX))));
    }
    if key.scopes.len() > cap::LABELS_MAX {
        return Err(("scopes", Problem::invalid(format!("has more than {}", cap::LABELS_MAX))));
    }
    let id = match key.id.as_str() {
        "" => KeyId(write.derive(&format!("imported key {place}"))),
        text => key_id(text).map_err(|problem| ("id", problem))?,
    };
    Ok(ImportedKey {
        id,
        consumer: name(&key.consumer).map_err(|problem| ("consumer", problem))?,
        label: label(key.name),
        scopes: scopes(&key.scopes).map_err(|problem| ("scopes", problem))?,
        hash: SecretHash(hash),
        not_after: (key.expires_at_ms != 0).then_some(Wall(key.expires_at_ms)),
    })
}

/// The existing key, if this key was already imported. Found by its id, it may have another secret. An exported key
/// may also have other scopes, because either cluster can change them.
fn existing_import<'v>(
    caller: &CallingOperator,
    view: &'v View,
    key: &ImportedKey,
    is_exported: bool,
) -> Result<Option<&'v Key>, WrongField> {
    let registry = &view.registry;
    if !registry.consumers.contains_key(&key.consumer) {
        return Err(("consumer", Problem::not_found(ObjectKind::Consumer, key.consumer.as_str())));
    }
    let Some(there) = registry.key_of_hash(&key.hash).or_else(|| registry.keys.get(&key.id)) else { return Ok(None) };
    let scopes = there.scopes().into_iter().flat_map(|scopes| scopes.iter());
    if caller.check_key(registry, there.id).is_err() {
        return Err(("sha256", Problem::invalid("this key already belongs to another consumer")));
    }
    if there.consumer() != &key.consumer {
        let message = format!("this key already belongs to the consumer {:?}", there.consumer().as_str());
        return Err(("consumer", Problem::invalid(message)));
    }
    if !is_exported && !scopes.eq(&key.scopes) {
        let message = format!("this key already exists as {}, with different scopes", there.id);
        return Err(("scopes", Problem::invalid(message)));
    }
    Ok(Some(there))
}

/// The notice about existing keys for which an import gives other values. The other keys are imported:
/// an expiry such as `90d` differs on every run, and an interrupted import must be repeatable. The secret is not
/// replaced, because an old export would then undo a rotation.
fn kept_notice(what: &str, ids: &[KeyId]) -> Option<String> {
    if ids.is_empty() {
        return None;
    }
    let named: Vec<String> = ids.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let more = match ids.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!("these keys already exist with a different {what}, which is kept: {}{more}", named.join(", ")))
}
