//! `quorate_key`: an API key. Its secret is stored in Terraform's state, marked as sensitive. A revoked or expired key
//! counts as deleted, so the next apply creates a new one.

use super::{IMPORTED, is_same, refused, told};
use crate::exit::Failure;
use crate::keys::edit;
use crate::session::Session;
use crate::{duration, moment};
use proto::admin::keys_client::KeysClient;
use proto::admin::{CreateKeyRequest, KeyInfo, RevokeKeyRequest, ShowKeyRequest};
use terraform::value::{get, object, text, texts, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str = "An API key of a consumer. Another consumer or lifetime replaces the key.";

/// The attributes that change without a new secret.
pub const UPDATED_IN_PLACE: [&str; 3] = ["name", "scopes", "paused"];

const fn attribute(
    name: &'static str,
    kind: &'static str,
    value_source: AttributeSource,
    description: &'static str,
) -> Attribute {
    Attribute { name, kind, description, value_source, is_sensitive: false }
}

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    attribute("consumer", "\"string\"", AttributeSource::Configuration, "The consumer that owns the key."),
    attribute("name", "\"string\"", AttributeSource::OptionalInConfiguration, "A display name for the key."),
    attribute("scopes", "[\"list\",\"string\"]", AttributeSource::OptionalInConfiguration, "Scopes, for policies."),
    attribute(
        "lasts",
        "\"string\"",
        AttributeSource::OptionalInConfiguration,
        "How long it is valid: `90d`. Without it, until it is revoked.",
    ),
    attribute(
        "paused",
        "\"bool\"",
        AttributeSource::OptionalInConfiguration,
        "Whether the key is paused. Only `false` resumes it: without the attribute, a pause stays.",
    ),
    attribute("id", "\"string\"", AttributeSource::Provider, "The id of the key in the cluster."),
    Attribute {
        is_sensitive: true,
        ..attribute(
            "key",
            "\"string\"",
            AttributeSource::Provider,
            "The credential. The cluster does not know it, so an imported key has none here.",
        )
    },
    attribute("expires_at", "\"string\"", AttributeSource::Provider, "When the key expires."),
];

/// Whether a key is accepted, or would be once it is resumed.
pub fn is_valid(key: &KeyInfo) -> bool {
    !["revoked", "expired"].contains(&key.state.as_str())
}

async fn find(session: &Session, id: &str) -> Result<Option<KeyInfo>, Failure> {
    let call = async |channel| KeysClient::new(channel).show(ShowKeyRequest { id: id.to_owned() }).await;
    match session.client.read(call).await {
        Ok(key) => Ok(Some(key).filter(is_valid)),
        Err(failure) if failure.kind == "not_found" => Ok(None),
        Err(failure) => Err(failure),
    }
}

fn with_info(state: Value, key: KeyInfo) -> Value {
    // An apply must not undo an operator's pause, unless the configuration says so.
    let is_managed = !get(&state, "paused").is_nil();
    let state = if is_managed { with(state, "paused", (!key.paused_by.is_empty()).into()) } else { state };
    let state = told(state, "consumer", key.consumer.into());
    let state = told(state, "name", key.name.into());
    let state = told(state, "scopes", key.scopes.into_iter().map(Value::from).collect::<Vec<_>>().into());
    with(state, "expires_at", moment::text(key.expires_at_ms).map_or(Value::Nil, Value::from))
}

/// Refreshes the state from the cluster.
pub async fn read(session: &Session, state: &Value, private: &[u8]) -> Result<ProviderResponse, Failure> {
    let found = find(session, text(state, "id")).await?;
    Ok(found.map_or(ProviderResponse::state(Value::Nil), |key| {
        ProviderResponse::state(with_info(state.clone(), key)).keep(private)
    }))
}

/// Creates the key.
pub async fn create(session: &Session, planned: Value) -> Result<ProviderResponse, Failure> {
    let lasts = match text(&planned, "lasts") {
        "" => 0,
        lasts => duration::millis(
            duration::parse_expiry(lasts).map_err(|error| Failure::usage(format!("lasts: {error}"), ""))?,
        ),
    };
    let request = CreateKeyRequest {
        consumer: text(&planned, "consumer").to_owned(),
        name: text(&planned, "name").to_owned(),
        scopes: texts(&planned, "scopes"),
        ttl_ms: lasts,
        ..CreateKeyRequest::default()
    };
    let call = async |channel, write| {
        KeysClient::new(channel).create(CreateKeyRequest { write: Some(write), ..request.clone() }).await
    };
    let check =
        format!("quoratectl keys list --consumer {}; revoke any key that Terraform does not know", request.consumer);
    let made = session.client.write(&check, call).await?;
    let state = with(planned, "id", made.id.into());
    let state = with(state, "key", made.key.into());
    let state = with(state, "expires_at", moment::text(made.expires_at_ms).map_or(Value::Nil, Value::from));
    if get(&state, "paused").as_bool() == Some(true) {
        let paused = edit::set_paused(session, text(&state, "id"), true).await;
        if let Err(failure) = paused {
            // The key exists, so the state must have it.
            return Ok(refused(with(state, "paused", false.into()), Vec::new(), failure));
        }
    }
    Ok(ProviderResponse::state(state))
}

/// Sets the attributes of [`UPDATED_IN_PLACE`]. A pause comes first and a resumption last, so a failure between the
/// calls leaves no key with more access than either state gives it.
pub async fn update(session: &Session, prior: &Value, planned: Value) -> Result<ProviderResponse, Failure> {
    let id = text(prior, "id");
    let was_paused = get(prior, "paused").as_bool();
    let is_paused = get(&planned, "paused").as_bool();
    if is_paused == Some(true) && was_paused != Some(true) {
        edit::set_paused(session, id, true).await?;
    }
    let differs = |name: &str| !is_same(get(prior, name), get(&planned, name));
    let name = differs("name").then(|| text(&planned, "name").to_owned());
    let scopes = differs("scopes").then(|| texts(&planned, "scopes"));
    if name.is_some() || scopes.is_some() {
        edit::update(session, id, name, scopes).await?;
    }
    // Removing the attribute resumes nothing: the refreshed state cannot tell Terraform's pause from an operator's.
    if is_paused == Some(false) && was_paused != Some(false) {
        edit::set_paused(session, id, false).await?;
    }
    Ok(ProviderResponse::state(planned))
}

/// Revokes the key on every node. Returns the cluster's notices, such as that of credit which the key had left.
pub async fn revoke(session: &Session, prior: &Value) -> Result<Vec<String>, Failure> {
    let id = text(prior, "id");
    let call = async |channel, write| {
        KeysClient::new(channel).revoke(RevokeKeyRequest { write: Some(write), id: id.to_owned() }).await
    };
    session.client.write(&format!("quoratectl keys show {id}"), call).await.map(|result| result.notices)
}

/// Imports a key by its id.
pub async fn import(session: &Session, id: &str) -> Result<ProviderResponse, Failure> {
    let key = find(session, id).await?.ok_or_else(|| Failure::usage(format!("there is no valid key {id:?}"), ""))?;
    let nothing = || Value::Nil;
    let state = object([
        ("consumer", nothing()),
        ("name", nothing()),
        ("scopes", nothing()),
        ("lasts", nothing()),
        ("paused", nothing()),
        ("id", id.into()),
        ("key", nothing()),
        ("expires_at", nothing()),
    ]);
    Ok(ProviderResponse::state(with_info(state, key)).keep(IMPORTED))
}
