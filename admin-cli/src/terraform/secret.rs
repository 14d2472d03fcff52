//! `quorate_secret`: a secret that resources reference. The cluster never returns the value, so changes made outside
//! Terraform are detected by revision.

use crate::exit::Failure;
use crate::session::Session;
use proto::admin::secrets_client::SecretsClient;
use proto::admin::{DeleteSecretRequest, ListSecretsRequest, Secret, SetSecretRequest};
use terraform::value::{get, object, text, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str = "A secret that resources refer to as `secret:NAME`.";

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    Attribute {
        name: "name",
        kind: "\"string\"",
        description: "The name by which resources refer to the secret.",
        value_source: AttributeSource::Configuration,
        is_sensitive: false,
    },
    Attribute {
        name: "value",
        kind: "\"string\"",
        description: "The secret's value. It is stored in Terraform's state.",
        value_source: AttributeSource::Configuration,
        is_sensitive: true,
    },
];

async fn find(session: &Session, name: &str) -> Result<Option<Secret>, Failure> {
    let call = async |channel| SecretsClient::new(channel).list(ListSecretsRequest {}).await;
    Ok(session.client.read(call).await?.secrets.into_iter().find(|secret| secret.name == name))
}

/// Checks that the secret exists and still has the revision that Terraform wrote.
pub async fn read(session: &Session, state: &Value, private: &[u8]) -> Result<ProviderResponse, Failure> {
    let Some(secret) = find(session, text(state, "name")).await? else {
        return Ok(ProviderResponse::state(Value::Nil));
    };
    let is_ours = secret.revision.to_string().as_bytes() == private;
    let state = if is_ours { state.clone() } else { with(state.clone(), "value", Value::Nil) };
    Ok(ProviderResponse::state(state).keep(private))
}

/// Plans a change. A new value is updated in place; a new name replaces the secret.
pub fn plan(prior: &Value, proposed: Value, private: &[u8]) -> ProviderResponse {
    let is_renamed = !prior.is_nil() && get(prior, "name") != get(&proposed, "name");
    ProviderResponse {
        replace: if is_renamed { vec!["name"] } else { Vec::new() },
        ..ProviderResponse::state(proposed).keep(private)
    }
}

/// Sets the secret.
pub async fn set(session: &Session, planned: Value) -> Result<ProviderResponse, Failure> {
    let (name, value) = (text(&planned, "name"), text(&planned, "value"));
    let call = async |channel, write| {
        let request = SetSecretRequest { write: Some(write), name: name.to_owned(), value: value.as_bytes().to_vec() };
        SecretsClient::new(channel).set(request).await
    };
    let revision = session.client.write("quoratectl secrets list", call).await?.revision;
    Ok(ProviderResponse::state(planned).keep(revision.to_string()))
}

/// Deletes the secret.
pub async fn delete(session: &Session, prior: &Value) -> Result<(), Failure> {
    let name = text(prior, "name");
    let call = async |channel, write| {
        SecretsClient::new(channel).delete(DeleteSecretRequest { write: Some(write), name: name.to_owned() }).await
    };
    session.client.write("quoratectl secrets list", call).await.map(drop)
}

/// Imports a secret by its name. Its value has to be set again.
pub async fn import(session: &Session, id: &str) -> Result<ProviderResponse, Failure> {
    match find(session, id).await? {
        Some(_) => Ok(ProviderResponse::state(object([("name", id.into()), ("value", Value::Nil)]))),
        None => Err(Failure::usage(format!("there is no secret {id:?}"), "")),
    }
}
