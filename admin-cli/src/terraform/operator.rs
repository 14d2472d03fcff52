//! `quorate_operator`: an identity that may administer the cluster. The provider never generates the private key: the
//! configuration supplies a certificate signing request.

use super::{IMPORTED, is_same, told};
use crate::exit::Failure;
use crate::session::Session;
use crate::{duration, moment};
use proto::admin::operators_client::OperatorsClient;
use proto::admin::{
    CreateOperatorRequest, ListOperatorsRequest, OperatorInfo, RevokeOperatorRequest, UpdateOperatorRequest,
};
use terraform::value::{get, object, text, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str =
    "An operator. The names of former operators stay reserved, so a replacement needs a new name.";

/// The attributes whose change is no reason for a replacement.
pub const UPDATED_IN_PLACE: [&str; 2] = ["role", "team"];

const fn text_attribute(name: &'static str, value_source: AttributeSource, description: &'static str) -> Attribute {
    Attribute { name, kind: "\"string\"", description, value_source, is_sensitive: false }
}

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    text_attribute("name", AttributeSource::Configuration, "The operator's name, as shown in the audit log."),
    text_attribute("role", AttributeSource::Configuration, "provisioner, viewer, operator, security or admin."),
    text_attribute(
        "team",
        AttributeSource::OptionalInConfiguration,
        "The team to which a viewer or an operator is confined.",
    ),
    text_attribute(
        "certificate_request_pem",
        AttributeSource::Configuration,
        "A certificate signing request, such as `tls_cert_request` creates.",
    ),
    text_attribute(
        "lasts",
        AttributeSource::OptionalInConfiguration,
        "How long the certificate is valid. Defaults to `90d`.",
    ),
    text_attribute("certificate_pem", AttributeSource::Provider, "The certificate."),
    text_attribute("authorities_pem", AttributeSource::Provider, "The CA certificates that the operator must trust."),
    text_attribute("expires_at", AttributeSource::Provider, "When the certificate expires."),
];

async fn find(session: &Session, name: &str) -> Result<Option<OperatorInfo>, Failure> {
    let call = async |channel| OperatorsClient::new(channel).list(ListOperatorsRequest {}).await;
    let operators = session.client.read(call).await?.operators;
    // An operator with an expired certificate keeps its name and can be issued a new certificate.
    Ok(operators.into_iter().find(|operator| operator.name == name && operator.state != "revoked"))
}

fn with_info(state: Value, operator: OperatorInfo) -> Value {
    let state = told(state, "role", operator.role.into());
    let state = told(state, "team", if operator.team.is_empty() { Value::Nil } else { operator.team.into() });
    with(state, "expires_at", moment::text(operator.expires_at_ms).map_or(Value::Nil, Value::from))
}

/// Whether an attribute that changes in place differs.
pub fn is_updated(prior: &Value, planned: &Value) -> bool {
    UPDATED_IN_PLACE.iter().any(|name| !is_same(get(prior, name), get(planned, name)))
}

/// Refreshes the state from the cluster.
pub async fn read(session: &Session, state: &Value, private: &[u8]) -> Result<ProviderResponse, Failure> {
    let found = find(session, text(state, "name")).await?;
    Ok(found.map_or(ProviderResponse::state(Value::Nil), |one| {
        ProviderResponse::state(with_info(state.clone(), one)).keep(private)
    }))
}

/// Creates the operator and issues its certificate.
pub async fn create(session: &Session, planned: Value) -> Result<ProviderResponse, Failure> {
    let lasts = match text(&planned, "lasts") {
        "" => 0,
        lasts => duration::millis(
            duration::parse_positive(lasts).map_err(|error| Failure::usage(format!("lasts: {error}"), ""))?,
        ),
    };
    let request = CreateOperatorRequest {
        name: text(&planned, "name").to_owned(),
        role: text(&planned, "role").to_owned(),
        team: text(&planned, "team").to_owned(),
        certificate_request_pem: text(&planned, "certificate_request_pem").to_owned(),
        ttl_ms: lasts,
        has_fixed_end: lasts != 0,
        ..CreateOperatorRequest::default()
    };
    let call = async |channel, write| {
        OperatorsClient::new(channel).create(CreateOperatorRequest { write: Some(write), ..request.clone() }).await
    };
    let made = session.client.write("quoratectl operators list", call).await?;
    let state = with(planned, "certificate_pem", made.certificate_pem.into());
    let state = with(state, "authorities_pem", made.authorities_pem.into());
    Ok(ProviderResponse::state(with(
        state,
        "expires_at",
        moment::text(made.expires_at_ms).map_or(Value::Nil, Value::from),
    )))
}

/// Changes the operator's role and team.
pub async fn update(session: &Session, prior: &Value, planned: Value) -> Result<ProviderResponse, Failure> {
    let team = text(&planned, "team").to_owned();
    let no_team = team.is_empty() && !text(prior, "team").is_empty();
    let (name, role) = (text(&planned, "name").to_owned(), text(&planned, "role").to_owned());
    let request = UpdateOperatorRequest { name, role, team, no_team, ..UpdateOperatorRequest::default() };
    let call = async |channel, write| {
        OperatorsClient::new(channel).update(UpdateOperatorRequest { write: Some(write), ..request.clone() }).await
    };
    session.client.write("quoratectl operators list", call).await?;
    Ok(ProviderResponse::state(planned))
}

/// Revokes the operator.
pub async fn revoke(session: &Session, prior: &Value) -> Result<(), Failure> {
    let name = text(prior, "name");
    let call = async |channel, write| {
        OperatorsClient::new(channel).revoke(RevokeOperatorRequest { write: Some(write), name: name.to_owned() }).await
    };
    session.client.write("quoratectl operators list", call).await.map(drop)
}

/// Imports an operator by its name.
pub async fn import(session: &Session, id: &str) -> Result<ProviderResponse, Failure> {
    let found = find(session, id).await?.ok_or_else(|| Failure::usage(format!("there is no operator {id:?}"), ""))?;
    let nothing = || Value::Nil;
    let state = object([
        ("name", id.into()),
        ("role", nothing()),
        ("team", nothing()),
        ("certificate_request_pem", nothing()),
        ("lasts", nothing()),
        ("certificate_pem", nothing()),
        ("authorities_pem", nothing()),
        ("expires_at", nothing()),
    ]);
    Ok(ProviderResponse::state(with_info(state, found)).keep(IMPORTED))
}
