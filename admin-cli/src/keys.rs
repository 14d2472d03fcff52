//! `quoratectl keys`: API keys. A secret is printed once, by the command that created it.

mod csv;
pub mod edit;
mod export;
mod import;
mod listing;
mod renew;
mod users;
mod uses;

use crate::command_line::{KeysVerb, RotateKey, UpdateKey};
use crate::exit::Failure;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use crate::written::Written;
use crate::{client, duration, file, moment};
use clap::ValueEnum;
use proto::admin::keys_client::KeysClient;
use proto::admin::{
    CreateKeyReply, CreateKeyRequest, KeyInfo, ListKeysReply, ListKeysRequest, RevokeKeyRequest, RotateKeyRequest,
    ShowKeyRequest, WriteResult,
};
use serde::Serialize;
use std::path::Path;
use tonic::transport::Channel;
use zeroize::Zeroizing;

/// Keys per page: large enough that a million keys take few calls, small enough that each call is fast.
const PAGE_KEYS: u32 = 1_000;

/// Larger than any valid password. The cluster enforces the exact limit.
const PASSWORD_BYTES_MAX: u64 = 4 * 1024;

/// Length of a key id.
const ID_CHARS: usize = 16;

/// Shorter text is taken for a mistyped id, not for an imported key.
const IMPORTED_BYTES_MIN: usize = 8;

/// Runs a `keys` subcommand.
pub async fn run(session: &Session, verb: KeysVerb) -> Result<CommandOutput, Failure> {
    match verb {
        KeysVerb::Create { quiet: true, .. } | KeysVerb::Rotate(RotateKey { quiet: true, .. })
            if session.printer.format() != Format::Table =>
        {
            Err(Failure::usage("--quiet prints the key alone, so it cannot be used with --output", "omit one of them"))
        }
        KeysVerb::Create { consumer, name, basic_user, password_stdin, scopes, expires, quiet } => {
            let request = CreateKeyRequest {
                write: None,
                consumer,
                name,
                scopes,
                ttl_ms: duration::millis(expires.unwrap_or_default()),
                basic_user: basic_user.unwrap_or_default(),
                password: chosen_password(password_stdin)?,
            };
            secret(create(session, request).await?, "Key", quiet)
        }
        KeysVerb::List { consumer, state, unused_for, limit } => {
            let state = state.and_then(|state| state.to_possible_value()).map(|value| value.get_name().to_owned());
            let (state, unused_ms) =
                (state.unwrap_or_default(), unused_for.map_or(0, |time| duration::millis(time).max(1)));
            let request = ListKeysRequest { consumer, state, unused_ms, ..ListKeysRequest::default() };
            list(session, request, limit.unwrap_or(usize::MAX)).await
        }
        KeysVerb::Show { id } => show(session, resolve(session, &id).await?).await,
        KeysVerb::Rotate(RotateKey { id, finish: true, unused_for, .. }) => {
            uses::finish_rotation(session, &resolve(session, &id).await?, unused_for).await
        }
        KeysVerb::Rotate(RotateKey { id, overlap, expires, password_stdin, quiet, .. }) => {
            let request = RotateKeyRequest {
                write: None,
                id: resolve(session, &id).await?,
                overlap_ms: duration::millis(overlap.unwrap_or_default()),
                password: chosen_password(password_stdin)?,
                ttl_ms: duration::millis(expires.unwrap_or_default()),
                extend: false,
            };
            secret(rotate(session, &request).await?, "New secret of key", quiet)
        }
        KeysVerb::Renew(which) => renew::run(session, which).await,
        KeysVerb::Update(UpdateKey { id, name, scopes, no_scopes }) => {
            let id = resolve(session, &id).await?;
            let result = edit::update(session, &id, name, scopes.or_else(|| no_scopes.then(Vec::new))).await?;
            Ok(changed(id, "updated", result))
        }
        KeysVerb::Pause { id } => {
            let id = resolve(session, &id).await?;
            edit::set_paused(session, &id, true).await.map(|result| changed(id, "paused", result))
        }
        KeysVerb::Resume { id } => {
            let id = resolve(session, &id).await?;
            edit::set_paused(session, &id, false).await.map(|result| changed(id, "resumed", result))
        }
        KeysVerb::Revoke { id } => {
            let id = resolve(session, &id).await?;
            if session.asks() {
                let key = find(session, &id).await?;
                let name = if key.name.is_empty() { String::new() } else { format!(" ({})", key.name) };
                session.confirm(&format!("Revoke key {id}{name} of {}? This cannot be undone.", key.consumer))?;
            }
            revoke(session, id).await
        }
        KeysVerb::Import { file } => import::run(session, &file).await,
        KeysVerb::Export { consumer } => export::run(session, consumer).await,
    }
}

/// Extracts the id from a full key or a bare id. Users often paste the full key, especially a leaked one; its secret is
/// not sent.
pub fn id_of(written: &str) -> &str {
    match written.strip_prefix("qk_") {
        Some(rest) => rest.split('_').next().unwrap_or_default(),
        None => written,
    }
}

/// Whether a text has the form of a key id.
pub fn is_id(text: &str) -> bool {
    text.len() == ID_CHARS && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'2'..=b'7'))
}

/// Like [`id_of`], but also takes an imported key. That holds no id, so the cluster is asked for it by the key's hash.
pub async fn resolve(session: &Session, written: &str) -> Result<String, Failure> {
    let id = id_of(written);
    if is_id(id) || id.len() < IMPORTED_BYTES_MIN {
        return Ok(id.to_owned());
    }
    let hash = client::sha256(written.as_bytes());
    Ok(find(session, &format!("sha256:{hash}")).await?.id)
}

async fn find(session: &Session, id: &str) -> Result<KeyInfo, Failure> {
    session.client.read(async |channel| keys(channel).show(ShowKeyRequest { id: id.to_owned() }).await).await
}

fn keys(channel: Channel) -> KeysClient<Channel> {
    KeysClient::new(channel).max_decoding_message_size(client::ANSWER_BYTES_MAX)
}

/// Reads the password from standard input, which other users of this machine cannot see. Returns an empty string unless
/// `is_there`.
fn chosen_password(is_there: bool) -> Result<String, Failure> {
    if !is_there {
        return Ok(String::new());
    }
    let text = Zeroizing::new(file::read_text(Path::new("-"), PASSWORD_BYTES_MAX)?.0);
    let password = text.strip_suffix('\n').unwrap_or(&text);
    let password = password.strip_suffix('\r').unwrap_or(password);
    if password.is_empty() {
        let hint = "omit --password-stdin to generate a password";
        return Err(Failure::usage("expected the password on standard input, which is empty", hint));
    }
    Ok(password.to_owned())
}

#[derive(Serialize)]
struct CreatedKeyData {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    basic_user: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    password: Option<String>,
    consumer: String,
    expires_at: Option<String>,
    #[serde(flatten)]
    written: Written,
}

async fn create(session: &Session, request: CreateKeyRequest) -> Result<CreateKeyReply, Failure> {
    let consumer = &request.consumer;
    let check =
        format!("quoratectl keys list --consumer {consumer}; rotate or revoke any key whose secret was not shown");
    session
        .client
        .write(&check, async |channel, write| {
            keys(channel).create(CreateKeyRequest { write: Some(write), ..request.clone() }).await
        })
        .await
}

async fn rotate(session: &Session, request: &RotateKeyRequest) -> Result<CreateKeyReply, Failure> {
    let id = &request.id;
    let check = format!("quoratectl keys show {id}; if its secret is new and was not shown, replace the key");
    session
        .client
        .write(&check, async |channel, write| {
            keys(channel).rotate(RotateKeyRequest { write: Some(write), ..request.clone() }).await
        })
        .await
}

fn secret(reply: CreateKeyReply, what: &str, quiet: bool) -> Result<CommandOutput, Failure> {
    let written = Written::from_answer(reply.result)?;
    let CreateKeyReply { id, key, consumer, expires_at_ms, basic_user: user, .. } = reply;
    let expires = moment::text_or(expires_at_ms, "never");
    let description = if user.is_empty() {
        format!("{what} {id} of {consumer}, expires: {expires}. It is not shown again.")
    } else if key.is_empty() {
        format!("The user {user:?} has the password that you gave: key {id} of {consumer}, expires: {expires}.")
    } else {
        format!("Password of the user {user:?}: key {id} of {consumer}, expires: {expires}. It is not shown again.")
    };
    let (mut people, mut notices) = (Vec::new(), Vec::new());
    if !key.is_empty() {
        people.push(Block::Text(format!("{key}\n")));
    }
    let prose = [description, written.sentence()];
    if quiet {
        notices.extend(prose);
    } else {
        people.extend(prose.map(Block::Text));
    }
    notices.extend(written.notices());
    let (key, password) = if user.is_empty() { (Some(key), None) } else { (None, Some(key)) };
    let data = CreatedKeyData {
        id,
        key,
        basic_user: Some(user).filter(|user| !user.is_empty()),
        password: password.filter(|password| !password.is_empty()),
        consumer,
        expires_at: moment::text(expires_at_ms),
        written,
    };
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

#[derive(Serialize)]
struct KeyData {
    id: String,
    consumer: String,
    state: String,
    name: String,
    scopes: Vec<String>,
    created_at: Option<String>,
    expires_at: Option<String>,
    revoked_at: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    paused_by: String,
    previous_expires_at: Option<String>,
    imported: bool,
    basic: bool,
    revision: u64,
    /// The day (UTC) of the last use that a node has reported.
    last_used_on: Option<String>,
}

#[derive(Serialize)]
struct ShownData {
    #[serde(flatten)]
    key: KeyData,
    uses: uses::ClusterKeyUses,
}

impl From<KeyInfo> for KeyData {
    fn from(key: KeyInfo) -> Self {
        Self {
            id: key.id,
            consumer: key.consumer,
            state: key.state,
            name: key.name,
            scopes: key.scopes,
            created_at: moment::text(key.created_at_ms),
            expires_at: moment::text(key.expires_at_ms),
            revoked_at: moment::text(key.revoked_at_ms),
            paused_by: key.paused_by,
            previous_expires_at: moment::text(key.previous_expires_at_ms),
            imported: key.imported,
            basic: key.basic,
            revision: key.revision,
            last_used_on: uses::day(key.last_used_day_ms),
        }
    }
}

/// Fetches the keys that match a request, page by page, up to `limit`.
async fn all(session: &Session, mut request: ListKeysRequest, limit: usize) -> Result<ListKeysReply, Failure> {
    let mut found = ListKeysReply::default();
    while found.keys.len() < limit {
        let wanted = u32::try_from(limit.saturating_sub(found.keys.len())).unwrap_or(u32::MAX);
        request.limit = wanted.min(PAGE_KEYS);
        let page = session.client.read(async |channel| keys(channel).list(request.clone()).await).await?;
        found.keys.extend(page.keys);
        found.notices = page.notices;
        match found.keys.last() {
            // After a page without new keys the next request would be the same: stop there.
            Some(last) if page.more && last.id != request.after => request.after.clone_from(&last.id),
            _ => break,
        }
        session.client.restart();
    }
    Ok(found)
}

async fn list(session: &Session, request: ListKeysRequest, limit: usize) -> Result<CommandOutput, Failure> {
    let ListKeysReply { keys, notices, .. } = all(session, request, limit).await?;
    let found: Vec<KeyData> = keys.into_iter().map(KeyData::from).collect();
    let people = if session.printer.is_for_terminal() { listing::by_state(&found) } else { listing::by_id(&found) };
    Ok(CommandOutput::new(found, people).with_notices(notices))
}

async fn show(session: &Session, id: String) -> Result<CommandOutput, Failure> {
    let key = find(session, &id).await?;
    let uses = uses::ask(session, &key).await?;
    let key = KeyData::from(key);
    let mut pairs = vec![
        ("id", key.id.clone()),
        ("consumer", key.consumer.clone()),
        ("state", key.state.clone()),
        (if key.basic { "user name" } else { "name" }, key.name.clone()),
        ("scopes", key.scopes.join(", ")),
        ("created", key.created_at.clone().unwrap_or_else(|| "-".into())),
        ("expires", key.expires_at.clone().unwrap_or_else(|| "never".into())),
    ];
    pairs.extend((!key.paused_by.is_empty()).then(|| ("paused by", key.paused_by.clone())));
    pairs.extend(key.revoked_at.clone().map(|at| ("revoked", at)));
    pairs.extend(key.previous_expires_at.clone().map(|at| ("previous secret valid until", at)));
    pairs.push(("revision", key.revision.to_string()));
    pairs.extend(uses.pairs());
    Ok(CommandOutput::new(ShownData { key, uses }, vec![Block::Pairs(pairs)]))
}

async fn revoke(session: &Session, id: String) -> Result<CommandOutput, Failure> {
    let check = format!("quoratectl keys show {id}; revoking it again is safe");
    let result = session
        .client
        .write(&check, async |channel, write| {
            keys(channel).revoke(RevokeKeyRequest { write: Some(write), id: id.clone() }).await
        })
        .await?;
    Ok(changed(id, "revoked", result))
}

/// The output of a write to one key. `what` completes the sentence "The key is …".
fn changed(id: String, what: &str, result: WriteResult) -> CommandOutput {
    #[derive(Serialize)]
    struct Data {
        id: String,
        #[serde(flatten)]
        written: Written,
    }
    let written = Written::from(result);
    let people = vec![Block::Text(format!("Key {id} is {what}.\n{}", written.sentence())), written.table()];
    let notices = written.notices();
    CommandOutput::new(Data { id, written }, people).with_notices(notices)
}
