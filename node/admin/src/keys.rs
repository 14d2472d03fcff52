//! API keys. Secrets are generated here and shown once. Only their hashes are replicated. A key's id is public and is
//! derived from the request id, so a retry after a lost response finds the key that the first attempt created.

mod credit;
mod edit;
mod transfer;

pub(super) use credit::{check_grant, ended_key};
#[cfg(feature = "fuzzing")]
pub(super) use transfer::imported;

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
    Command, Name, View, Wall,
    command::Precondition,
    key::{Key, KeyId, KeyOrigin, KeyScope, KeyState, SecretHash},
    outcome::ObjectKind,
};
use pki::problem::Problem;
use proto::admin::{
    CreateKeyReply, CreateKeyRequest, ExportKeysReply, ExportKeysRequest, FinishRotationReply, FinishRotationRequest,
    ImportKeysReply, ImportKeysRequest, KeyInfo, KeyUsesReply, KeyUsesRequest, ListKeysReply, ListKeysRequest,
    PauseKeyRequest, ResumeKeyRequest, RevokeKeyRequest, RotateKeyRequest, ShowKeyRequest, UpdateKeyRequest,
    WriteResult, keys_server::Keys,
};
use std::collections::BTreeSet;
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

/// Maximum keys per response.
const PAGE_MAX: usize = 1_000;
/// Maximum overlap between a key's old and new secrets.
const OVERLAP_MAX_MS: u64 = 366 * 24 * 60 * 60 * 1000;
/// Maximum retries of one creation that each replace the secret.
const REPLACEMENTS_MAX: usize = 32;

/// The id of the key that `Keys.Create` makes with these options. `None` if they are invalid.
#[must_use]
pub fn created_key_id(options: proto::admin::WriteOptions) -> Option<String> {
    Some(new_id(&Write::new(Some(options)).ok()?).to_string())
}

fn new_id(write: &Write) -> KeyId {
    KeyId(write.without_digest().derive("key id"))
}

#[tonic::async_trait]
impl Keys for Admin {
    async fn create(&self, request: Request<CreateKeyRequest>) -> Result<Response<CreateKeyReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let consumer = name(&request.consumer)?;
        self.check_consumer(&caller, &consumer).await?;
        let (id, owner) = (new_id(&write), consumer.clone());
        if self.raft().view().registry.keys.get(&id).is_some() && !self.is_retry(&write) {
            return Err(reused_request().into());
        }
        let not_after = (request.ttl_ms != 0).then(|| self.expiry_after(request.ttl_ms));
        let scopes = scopes(&request.scopes)?;
        self.raft().view().registry.check_scopes(&scopes).map_err(Problem::from)?;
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
        let mut view = self.read().await?;
        match &consumer {
            Some(consumer) => check_exists(&caller, &view, consumer)?,
            None if caller.is_provisioner() => return Err(caller.not_managed("all keys: name a consumer").into()),
            None => {}
        }
        let now = now(&view, self.raft());
        let cutoff = (request.unused_ms > 0).then(|| Wall(now.0.saturating_sub(request.unused_ms)));
        if cutoff.is_some() && after.is_none() {
            self.record_uses().await?;
            view = self.read().await?;
        }
        let is_quick = consumer.as_ref().is_some_and(|name| view.registry.keys_of(name).nth(PAGE_MAX).is_none());
        let (uses, team) = (self.recorded_uses(), caller.team.clone());
        let list = move || {
            let is_wanted = |key: &&Key| {
                wanted.is_none_or(|wanted| key.state(now) == wanted)
                    && (team.is_none() || view.registry.team_of_consumer(key.consumer()) == team.as_ref())
                    && cutoff.is_none_or(|cutoff| uses.is_unused(key, cutoff))
            };
            let mut found = keys_after(&view, consumer.as_ref(), after).filter(is_wanted);
            let keys = found.by_ref().take(limit).map(|key| uses.describe(key, info(key, now))).collect();
            let notices = cutoff.and_then(|cutoff| uses.too_short(cutoff)).into_iter().collect();
            ListKeysReply { keys, more: found.next().is_some(), notices }
        };
        // Runs as a job, because a filter that few keys pass scans all of them.
        Ok(Response::new(if is_quick { list() } else { self.jobs.run(&caller, move |_| list()).await? }))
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
        Ok(Response::new(self.recorded_uses().describe(key, info(key, now(&view, self.raft())))))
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
        let view = self.read().await?;
        let key = view.registry.keys.get(&id);
        let origin = key.map(|key| key.origin);
        if origin == Some(KeyOrigin::Imported) {
            return Err(Problem::refused("imported_key", "an imported key cannot be rotated")
                .hint("create a new key, and revoke this one once it is no longer used")
                .into());
        }
        // A rotation in between would otherwise lose the secret that it has kept.
        let precondition = write.if_revision.or(key.map(|key| key.revision));
        let precondition = precondition.map_or(Precondition::Any, Precondition::Revision);
        let not_after = (request.ttl_ms != 0).then(|| self.expiry_after(request.ttl_ms));
        if let Some(key) = key.filter(|_| request.extend) {
            let not_after = not_after.map(|asked| key.current().not_after.map_or(asked, |end| asked.max(end)));
            let command = Command::RotateKey { id, hash: key.current().hash, overlap_ms: 1, not_after, precondition };
            let done = self.write(&caller, &write, command).await?;
            return Ok(Response::new(written(&done, id, &*self.applied(done.index).await?)));
        }
        let is_rotating = key.is_some_and(|key| has_two_secrets(key, now(&view, self.raft())));
        if is_rotating && request.overlap_ms > 0 && !self.is_retry(&write) {
            let message = "nothing was changed: the key's previous secret is still valid, and this would end it";
            let hint =
                format!("run `quoratectl keys rotate {id} --finish` first; `--overlap 0s` ends both secrets now");
            return Err(Problem::refused("rotation_in_progress", message).hint(hint).into());
        }
        let credential = match origin {
            Some(KeyOrigin::Password) => self.password(&caller, id, Zeroizing::new(request.password)).await?,
            _ if !request.password.is_empty() => return Err(Problem::invalid("this key is not a password").into()),
            _ => NewSecret::Key(generate(id)?),
        };
        let (hash, overlap_ms) = (credential.hash(), self.overlap_with_step(request.overlap_ms));
        let command = Command::RotateKey { id, hash, overlap_ms, not_after, precondition };
        let done = self.write(&caller, &write, command).await?;
        let view = self.applied(done.index).await?;
        if !holds(&view, &credential) {
            return Err(Problem::refused(
                "unknown_secret",
                "an earlier attempt of this request rotated the key, but the response with the new secret was lost",
            )
            .hint("the previous secret stays valid during the overlap: create a new key to replace this one")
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
        let mut result = self.write(&caller, &write, command).await?.result();
        result.notices.extend(credit::stranded(&self.raft().state(), &caller, id));
        Ok(Response::new(result))
    }

    async fn pause(&self, request: Request<PauseKeyRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.pause_key(&caller, request.into_inner()).await?))
    }

    async fn resume(&self, request: Request<ResumeKeyRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.resume_key(&caller, request.into_inner()).await?))
    }

    async fn update(&self, request: Request<UpdateKeyRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.update_key(&caller, request.into_inner()).await?))
    }

    async fn import(&self, request: Request<ImportKeysRequest>) -> Result<Response<ImportKeysReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.import_keys(&caller, request.into_inner()).await?))
    }

    async fn export(&self, request: Request<ExportKeysRequest>) -> Result<Response<ExportKeysReply>, Status> {
        let caller = caller(&request)?;
        Ok(Response::new(self.export_keys(&caller, request.into_inner()).await?))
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

/// Whether a key is in the overlap of a rotation. A pause hides that from its state.
fn has_two_secrets(key: &Key, now: Wall) -> bool {
    key.state(now).is_live() && key.previous().is_some_and(|previous| !previous.has_ended(now))
}

/// Whether `credential` is the key's current secret.
fn holds(view: &View, credential: &NewSecret) -> bool {
    view.registry.keys.get(&credential.id()).is_some_and(|key| same(&key.current().hash, &credential.hash()))
}

fn created(done: &CompletedWrite, credential: &NewSecret, view: &View) -> CreateKeyReply {
    CreateKeyReply { key: credential.text().to_string(), ..written(done, credential.id(), view) }
}

/// The response for a key, without its secret.
fn written(done: &CompletedWrite, id: KeyId, view: &View) -> CreateKeyReply {
    let key = view.registry.keys.get(&id);
    CreateKeyReply {
        result: Some(done.result()),
        id: id.to_string(),
        key: String::new(),
        consumer: key.map(|key| key.consumer().to_string()).unwrap_or_default(),
        expires_at_ms: key.and_then(|key| key.current().not_after).map_or(0, |end| end.0),
        basic_user: key.and_then(Key::user).unwrap_or_default().to_owned(),
    }
}

pub(super) fn label(text: String) -> Option<String> {
    (!text.is_empty()).then_some(text)
}

pub(super) fn scopes(texts: &[String]) -> Result<BTreeSet<KeyScope>, Problem> {
    let scope = |(place, text): (usize, &String)| {
        KeyScope::new(text).map_err(|error| Problem::invalid(format!("scope {}: {error}", place + 1)))
    };
    texts.iter().enumerate().map(scope).collect()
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
    [KeyState::Active, KeyState::Rotating, KeyState::Paused, KeyState::Expired, KeyState::Revoked]
        .into_iter()
        .find(|known| state(*known) == text)
        .ok_or_else(|| {
            Problem::invalid(format!(
                "{text:?} is not a key state: the states are active, rotating, paused, expired and revoked"
            ))
        })
}

const fn state(state: KeyState) -> &'static str {
    match state {
        KeyState::Active => "active",
        KeyState::Rotating => "rotating",
        KeyState::Paused => "paused",
        KeyState::Expired => "expired",
        KeyState::Revoked => "revoked",
    }
}

/// Checks that a consumer exists, and that the caller may see it.
fn check_exists(caller: &CallingOperator, view: &View, consumer: &Name) -> Result<(), Problem> {
    caller.check_consumer(&view.registry, consumer)?;
    if !view.registry.consumers.contains_key(consumer) {
        return Err(Problem::not_found(ObjectKind::Consumer, consumer.as_str()));
    }
    Ok(())
}

/// The keys of a consumer, or all keys, in the order of their ids.
pub(super) fn keys_after<'v>(
    view: &'v View,
    consumer: Option<&'v Name>,
    after: Option<KeyId>,
) -> Box<dyn Iterator<Item = &'v Key> + 'v> {
    match (consumer, after) {
        (Some(consumer), _) => Box::new(view.registry.keys_of(consumer).skip_while(move |key| Some(key.id) <= after)),
        (None, Some(after)) => Box::new(view.registry.keys.from(&after).skip_while(move |key| key.id == after)),
        (None, None) => Box::new(view.registry.keys.iter()),
    }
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
        paused_by: edit::pause_text(key.pause()).to_owned(),
        ..KeyInfo::default()
    }
}
