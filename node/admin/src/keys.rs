//! API keys. Secrets are generated here and shown once. Only their hashes are replicated. A key's id is public and is
//! derived from the request id, so a retry after a lost response finds the key that the first attempt created.

use super::{
    Admin, CallingOperator, caller,
    cluster::now,
    name,
    passwords::NewSecret,
    write::{CompletedWrite, Write},
};
use access::credential::{Credential, same};
use allowances::inject_bug;
use machine::{
    Command, Name, View, Wall, cap,
    command::Precondition,
    key::{ImportedKey, Key, KeyId, KeyOrigin, KeyState, SecretHash},
    outcome::ObjectKind,
};
use pki::problem::Problem;
use proto::admin::{
    CreateKeyReply, CreateKeyRequest, FinishRotationReply, FinishRotationRequest, ImportKey, ImportKeysReply,
    ImportKeysRequest, KeyInfo, KeyUsesReply, KeyUsesRequest, ListKeysReply, ListKeysRequest, RevokeKeyRequest,
    RotateKeyRequest, ShowKeyRequest, WriteOptions, WriteResult, keys_server::Keys,
};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

/// Maximum keys per response.
const PAGE_MAX: usize = 1_000;
/// Maximum keys named in a notice. The rest are only counted.
const NAMED_MAX: usize = 10;
/// Maximum overlap between a key's old and new secrets.
const OVERLAP_MAX_MS: u64 = 366 * 24 * 60 * 60 * 1000;
/// Maximum retries of one creation that each replace the secret.
const REPLACEMENTS_MAX: usize = 32;

#[tonic::async_trait]
impl Keys for Admin {
    async fn create(&self, request: Request<CreateKeyRequest>) -> Result<Response<CreateKeyReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let consumer = name(&request.consumer)?;
        self.check_consumer(&caller, &consumer).await?;
        let (id, owner) = (KeyId(write.derive("key id")), consumer.clone());
        let not_after = (request.ttl_ms != 0).then(|| self.expiry_after(request.ttl_ms));
        let scopes = scopes(&request.scopes)?;
        let is_password = !request.basic_user.is_empty() || !request.password.is_empty();
        let (credential, command) = if is_password {
            self.check_user(&caller, id, &request.basic_user)?;
            let password = self.password(&caller, id, Zeroizing::new(request.password)).await?;
            let (user, hash) = (request.basic_user, password.hash());
            (password, Command::CreatePassword { id, consumer, user, scopes, hash, not_after })
        } else {
            let key = NewSecret::Key(generate(id)?);
            let (label, hash) = (label(request.name), key.hash());
            (key, Command::CreateKey { id, consumer, label, scopes, hash, not_after })
        };
        inject_bug!(LogsSecrets, tracing::info!(key = %*credential.text(), "a key is made"));
        let mut done = self.write(&caller, &write, command).await?;
        for attempt in 0..REPLACEMENTS_MAX {
            let view = self.applied(done.index).await?;
            let is_asked_for =
                |key: &&Key| *key.consumer() == owner && (key.origin == KeyOrigin::Password) == is_password;
            let key = view.registry.keys.get(&id).filter(is_asked_for).ok_or_else(reused_request)?;
            if holds(&view, &credential) {
                return Ok(Response::new(created(&done, &credential, &view)));
            }
            // An earlier attempt set the secret, but its response was lost. No client has that secret, so replace it,
            // unless the key was rotated since. Replacements that earlier retries made return their revisions.
            let precondition =
                if key.revoked_at().is_some() { Precondition::Any } else { Precondition::Revision(done.revision) };
            let command =
                Command::RotateKey { id, hash: credential.hash(), overlap_ms: 0, not_after: None, precondition };
            done = self.write(&caller, &write.step(&format!("replacement {attempt}")), command).await?;
        }
        Err(reused_request().into())
    }

    async fn list(&self, request: Request<ListKeysRequest>) -> Result<Response<ListKeysReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let consumer = (!request.consumer.is_empty()).then(|| name(&request.consumer)).transpose()?;
        let wanted = match request.state.as_str() {
            "" => None,
            text => Some(parse_state(text)?),
        };
        let after = match request.after.as_str() {
            "" => None,
            text => Some(key_id(text)?),
        };
        let limit = match usize::try_from(request.limit) {
            Ok(limit @ 1..=PAGE_MAX) => limit,
            _ => PAGE_MAX,
        };
        let view = self.read().await?;
        match &consumer {
            Some(consumer) => caller.check_consumer(&view.registry, consumer)?,
            None if caller.is_provisioner() => return Err(caller.not_managed("all keys: name a consumer").into()),
            None => {}
        }
        if let Some(consumer) = &consumer
            && !view.registry.consumers.contains_key(consumer)
        {
            return Err(Problem::not_found(ObjectKind::Consumer, consumer.as_str()).into());
        }
        let now = now(&view, self.raft());
        if consumer.as_ref().is_some_and(|consumer| view.registry.keys_of(consumer).nth(PAGE_MAX).is_none()) {
            return Ok(Response::new(page(&view, now, consumer.as_ref(), wanted, after, limit)));
        }
        // Runs as a job, because filtering by a rare state scans all keys.
        let page = move |_: &_| page(&view, now, consumer.as_ref(), wanted, after, limit);
        let reply = self.jobs.run(&caller, page).await?;
        Ok(Response::new(reply))
    }

    async fn show(&self, request: Request<ShowKeyRequest>) -> Result<Response<KeyInfo>, Status> {
        let caller = caller(&request)?;
        let written = request.into_inner().id;
        let view = self.read().await?;
        let id = written
            .strip_prefix("sha256:")
            .map_or_else(|| key_id(&written), |hash| imported_id(&caller, &view, hash))?;
        caller.check_key(&view.registry, id)?;
        let key = view.registry.keys.get(&id).ok_or_else(|| Problem::not_found(ObjectKind::Key, &id.to_string()))?;
        Ok(Response::new(info(key, now(&view, self.raft()))))
    }

    async fn rotate(&self, request: Request<RotateKeyRequest>) -> Result<Response<CreateKeyReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        self.check_key(&caller, id).await?;
        if request.overlap_ms > OVERLAP_MAX_MS {
            return Err(Problem::invalid("the maximum overlap of a key's two secrets is 366 days").into());
        }
        let origin = self.read().await?.registry.keys.get(&id).map(|key| key.origin);
        if origin == Some(KeyOrigin::Imported) {
            return Err(Problem::refused("imported_key", "an imported key cannot be rotated")
                .hint("create a new key, and revoke this one once it is no longer used")
                .into());
        }
        let credential = match origin {
            Some(KeyOrigin::Password) => self.password(&caller, id, Zeroizing::new(request.password)).await?,
            _ if !request.password.is_empty() => return Err(Problem::invalid("this key is not a password").into()),
            _ => NewSecret::Key(generate(id)?),
        };
        let command = Command::RotateKey {
            id,
            hash: credential.hash(),
            overlap_ms: self.overlap_with_step(request.overlap_ms),
            not_after: (request.ttl_ms != 0).then(|| self.expiry_after(request.ttl_ms)),
            precondition: write.precondition(),
        };
        let done = self.write(&caller, &write, command).await?;
        let view = self.applied(done.index).await?;
        if !holds(&view, &credential) {
            return Err(Problem::refused(
                "unknown_secret",
                "an earlier attempt of this request rotated the key, but the response with the new secret was lost",
            )
            .hint("the previous secret stays valid during the overlap: rotate again, which invalidates it")
            .into());
        }
        Ok(Response::new(created(&done, &credential, &view)))
    }

    async fn revoke(&self, request: Request<RevokeKeyRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let id = key_id(&request.id)?;
        self.check_key(&caller, id).await?;
        let command = Command::RevokeKey { id, precondition: write.precondition() };
        Ok(Response::new(self.write(&caller, &write, command).await?.result()))
    }

    async fn import(&self, request: Request<ImportKeysRequest>) -> Result<Response<ImportKeysReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        // A dry run creates no keys, so the ids derived from this request id are never used.
        let nothing = || WriteOptions { request_random: vec![0; 16], ..WriteOptions::default() };
        let write = Write::new(request.write.or_else(|| request.dry_run.then(nothing)))?;
        if request.keys.len() > cap::KEYS_PER_IMPORT_MAX {
            return Err(Problem::invalid(format!(
                "too many keys in one import (maximum {})",
                cap::KEYS_PER_IMPORT_MAX
            ))
            .into());
        }
        let view = self.read().await?;
        let (mut keys, mut ids, mut places, mut revoked) = (Vec::new(), Vec::new(), Vec::new(), 0);
        let mut other_expiry = Vec::new();
        for (place, key) in request.keys.into_iter().enumerate() {
            match imported(&write, place, key).and_then(|key| Ok((existing_import(&view, &key)?, key))) {
                Ok((Some(there), key)) => {
                    if there.revoked_at().is_none() && there.current().not_after != key.not_after {
                        other_expiry.push(there.id);
                    }
                    revoked += u32::from(there.revoked_at().is_some());
                    ids.push(there.id.to_string());
                }
                Ok((None, key)) => {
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
            return Err(Problem::invalid_places(message, places).into());
        }
        let existing = u32::try_from(ids.len() - keys.len()).unwrap_or(u32::MAX);
        let result = if request.dry_run {
            WriteResult { revision: view.registry.revision, ..WriteResult::default() }
        } else {
            // Write even if no key is new: the fence confirms that every node accepts the keys.
            self.write(&caller, &write, Command::ImportKeys(keys)).await?.result()
        };
        let result = WriteResult { notices: expiry_notice(&other_expiry).into_iter().collect(), ..result };
        Ok(Response::new(ImportKeysReply { result: Some(result), ids, existing, revoked }))
    }

    async fn uses(&self, request: Request<KeyUsesRequest>) -> Result<Response<KeyUsesReply>, Status> {
        self.check_key(&caller(&request)?, key_id(&request.get_ref().id)?).await?;
        Ok(Response::new(self.key_uses(request.into_inner()).await?))
    }

    async fn finish_rotation(
        &self,
        request: Request<FinishRotationRequest>,
    ) -> Result<Response<FinishRotationReply>, Status> {
        self.check_key(&caller(&request)?, key_id(&request.get_ref().id)?).await?;
        Self::finish_rotation(self, request).await
    }
}

fn generate(id: KeyId) -> Result<Credential, Problem> {
    Credential::generate_for(id).map_err(|error| Problem::internal(error.to_string()))
}

fn reused_request() -> Problem {
    Problem::refused("request_reused", "this idempotency key belongs to another request, or its key was deleted")
        .hint("use a new write.request_random for each write")
}

/// Whether `credential` is the key's current secret.
fn holds(view: &View, credential: &NewSecret) -> bool {
    view.registry.keys.get(&credential.id()).is_some_and(|key| same(&key.current().hash, &credential.hash()))
}

fn created(done: &CompletedWrite, credential: &NewSecret, view: &View) -> CreateKeyReply {
    let key = view.registry.keys.get(&credential.id());
    CreateKeyReply {
        result: Some(done.result()),
        id: credential.id().to_string(),
        key: credential.text().to_string(),
        consumer: key.map(|key| key.consumer().to_string()).unwrap_or_default(),
        expires_at_ms: key.and_then(|key| key.current().not_after).map_or(0, |end| end.0),
        basic_user: key.and_then(Key::user).unwrap_or_default().to_owned(),
    }
}

/// The name of a key's invalid field, and the problem with it.
type WrongField = (&'static str, Problem);

pub(super) fn imported(write: &Write, place: usize, key: ImportKey) -> Result<ImportedKey, WrongField> {
    let mut hash = [0; 32];
    hex::decode_to_slice(&key.sha256, &mut hash)
        .map_err(|_| ("sha256", Problem::invalid("must be 64 hexadecimal digits")))?;
    if key.name.len() > cap::LABEL_BYTES_MAX {
        return Err(("name", Problem::invalid(format!("has more than {} bytes", cap::LABEL_BYTES_MAX))));
    }
    if key.scopes.len() > cap::LABELS_MAX {
        return Err(("scopes", Problem::invalid(format!("has more than {}", cap::LABELS_MAX))));
    }
    Ok(ImportedKey {
        id: KeyId(write.derive(&format!("imported key {place}"))),
        consumer: name(&key.consumer).map_err(|problem| ("consumer", problem))?,
        label: label(key.name),
        scopes: scopes(&key.scopes).map_err(|problem| ("scopes", problem))?,
        hash: SecretHash(hash),
        not_after: (key.expires_at_ms != 0).then_some(Wall(key.expires_at_ms)),
    })
}

/// The existing key, if this key was already imported.
fn existing_import<'v>(view: &'v View, key: &ImportedKey) -> Result<Option<&'v Key>, WrongField> {
    let registry = &view.registry;
    if !registry.consumers.contains_key(&key.consumer) {
        return Err(("consumer", Problem::not_found(ObjectKind::Consumer, key.consumer.as_str())));
    }
    let Some(there) = registry.key_of_hash(&key.hash) else { return Ok(None) };
    let scopes = there.scopes().into_iter().flat_map(|scopes| scopes.iter());
    if there.consumer() != &key.consumer {
        let message = format!("this key already belongs to the consumer {:?}", there.consumer().as_str());
        return Err(("consumer", Problem::invalid(message)));
    }
    if !scopes.eq(&key.scopes) {
        let message = format!("this key already exists as {}, with different scopes", there.id);
        return Err(("scopes", Problem::invalid(message)));
    }
    Ok(Some(there))
}

/// The notice about existing keys for which an import gives another expiry. This is not an error: an expiry such as
/// `90d` differs on every run, and an interrupted import must be repeatable.
fn expiry_notice(ids: &[KeyId]) -> Option<String> {
    if ids.is_empty() {
        return None;
    }
    let named: Vec<String> = ids.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    let more = match ids.len().saturating_sub(NAMED_MAX) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    Some(format!("these keys already exist with a different expiry, which is kept: {}{more}", named.join(", ")))
}

pub(super) fn label(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn scopes(texts: &[String]) -> Result<BTreeSet<Name>, Problem> {
    texts.iter().map(|text| name(text)).collect()
}

/// The id of the imported key with this SHA-256, in hexadecimal digits. A key that the caller may not see is unknown.
fn imported_id(caller: &CallingOperator, view: &View, sha256: &str) -> Result<KeyId, Problem> {
    let mut hash = SecretHash([0; 32]);
    let key = hex::decode_to_slice(sha256, &mut hash.0).ok().and_then(|()| view.registry.key_of_hash(&hash));
    key.map(|key| key.id).filter(|id| caller.check_key(&view.registry, *id).is_ok()).ok_or_else(|| {
        Problem::invalid("this is neither a key id (16 characters) nor an imported key")
            .hint("`quoratectl keys list` shows the ids")
    })
}

pub(super) fn key_id(text: &str) -> Result<KeyId, Problem> {
    // People paste the whole key, so the error message must not quote the input.
    text.parse().map_err(|error: machine::key::InvalidKeyId| Problem::invalid(error.to_string()))
}

pub(super) fn parse_state(text: &str) -> Result<KeyState, Problem> {
    [KeyState::Active, KeyState::Rotating, KeyState::Expired, KeyState::Revoked]
        .into_iter()
        .find(|known| state(*known) == text)
        .ok_or_else(|| {
            Problem::invalid(format!(
                "{text:?} is not a key state: the states are active, rotating, expired and revoked"
            ))
        })
}

const fn state(state: KeyState) -> &'static str {
    match state {
        KeyState::Active => "active",
        KeyState::Rotating => "rotating",
        KeyState::Expired => "expired",
        KeyState::Revoked => "revoked",
    }
}

pub(super) fn page(
    view: &View,
    now: Wall,
    consumer: Option<&Name>,
    wanted: Option<KeyState>,
    after: Option<KeyId>,
    limit: usize,
) -> ListKeysReply {
    let all: Box<dyn Iterator<Item = &Key>> = match consumer {
        Some(consumer) => Box::new(view.registry.keys_of(consumer).skip_while(move |key| Some(key.id) <= after)),
        None => match after {
            Some(after) => Box::new(view.registry.keys.from(&after).skip_while(move |key| key.id == after)),
            None => Box::new(view.registry.keys.iter()),
        },
    };
    let mut found = all.filter(|key| wanted.is_none_or(|wanted| key.state(now) == wanted));
    let keys = found.by_ref().take(limit).map(|key| info(key, now)).collect();
    ListKeysReply { keys, more: found.next().is_some() }
}

pub(super) fn info(key: &Key, now: Wall) -> KeyInfo {
    KeyInfo {
        id: key.id.to_string(),
        consumer: key.consumer().to_string(),
        state: state(key.state(now)).to_owned(),
        name: key.label().unwrap_or_default().to_owned(),
        scopes: key.scopes().into_iter().flat_map(|scopes| scopes.iter()).map(ToString::to_string).collect(),
        created_at_ms: key.created_at().0,
        expires_at_ms: key.current().not_after.map_or(0, |end| end.0),
        revoked_at_ms: key.revoked_at().map_or(0, |at| at.0),
        previous_expires_at_ms: match key.previous() {
            Some(previous) if !previous.has_ended(now) => previous.not_after.map_or(0, |end| end.0),
            _ => 0,
        },
        revision: key.revision,
        imported: key.origin == KeyOrigin::Imported,
        basic: key.origin == KeyOrigin::Password,
    }
}
