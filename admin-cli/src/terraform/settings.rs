//! `quorate_settings`: the cluster's settings, a singleton. Settings omitted from the configuration are left unchanged.

use crate::duration;
use crate::exit::Failure;
use crate::session::Session;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{GetSettingsRequest, LeaderZones, PutSettingsRequest, Settings};
use terraform::value::{get, object, text, texts, unknown, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str = "The settings of the cluster. When this is destroyed, they stay as they are.";

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    Attribute {
        name: "voters",
        kind: "\"number\"",
        description: "How many nodes vote: 3, 5 or 7.",
        value_source: AttributeSource::Both,
        is_sensitive: false,
    },
    Attribute {
        name: "learner_expiry",
        kind: "\"string\"",
        description: "How long a learner may be unreachable before it is removed: `24h`.",
        value_source: AttributeSource::Both,
        is_sensitive: false,
    },
    Attribute {
        name: "voter_timeout",
        kind: "\"string\"",
        description: "How long a voter may be unreachable before a spare takes over its vote: `5min`, or `0s` for never.",
        value_source: AttributeSource::Both,
        is_sensitive: false,
    },
    Attribute {
        name: "leader_zones",
        kind: "[\"set\",\"string\"]",
        description: "The zones in which the leader should be, or `[]` for any.",
        value_source: AttributeSource::Both,
        is_sensitive: false,
    },
    Attribute {
        name: "audit_entries_max",
        kind: "\"number\"",
        description: "How many entries the audit log keeps.",
        value_source: AttributeSource::Both,
        is_sensitive: false,
    },
];

fn duration_ms(state: &Value, attribute: &str) -> Result<Option<u64>, Failure> {
    match text(state, attribute) {
        "" => Ok(None),
        expiry => match duration::parse(expiry) {
            Ok(expiry) => Ok(Some(duration::millis(expiry))),
            Err(error) => Err(Failure::usage(format!("{attribute}: {error}"), "")),
        },
    }
}

async fn with_settings(session: &Session, mut state: Value) -> Result<ProviderResponse, Failure> {
    let call = async |channel| ClusterClient::new(channel).get_settings(GetSettingsRequest {}).await;
    let Settings { voters, learner_expiry_ms, audit_entries_max, voter_timeout_ms, leader_zones, .. } =
        session.client.read(call).await?;
    for (attribute, ms) in [("learner_expiry", learner_expiry_ms), ("voter_timeout", voter_timeout_ms)] {
        if duration_ms(&state, attribute)? != Some(ms) {
            state = with(state, attribute, duration::text(ms).into());
        }
    }
    let state = with(state, "leader_zones", Value::Array(leader_zones.into_iter().map(Value::from).collect()));
    Ok(ProviderResponse::state(with(
        with(state, "voters", voters.into()),
        "audit_entries_max",
        audit_entries_max.into(),
    )))
}

/// Refreshes the state from the cluster.
pub async fn read(session: &Session, state: &Value) -> Result<ProviderResponse, Failure> {
    with_settings(session, state.clone()).await
}

/// Marks omitted attributes as unknown until they are read from the cluster.
pub fn plan(proposed: Value) -> ProviderResponse {
    let open = ATTRIBUTES.iter().filter(|attribute| get(&proposed, attribute.name).is_nil());
    ProviderResponse::state(open.fold(proposed.clone(), |state, attribute| with(state, attribute.name, unknown())))
}

/// Updates the settings.
pub async fn put(session: &Session, planned: Value) -> Result<ProviderResponse, Failure> {
    let request = PutSettingsRequest {
        voters: get(&planned, "voters").as_u64().and_then(|voters| voters.try_into().ok()),
        learner_expiry_ms: duration_ms(&planned, "learner_expiry")?,
        voter_timeout_ms: duration_ms(&planned, "voter_timeout")?,
        audit_entries_max: get(&planned, "audit_entries_max").as_u64(),
        leader_zones: get(&planned, "leader_zones")
            .is_array()
            .then(|| LeaderZones { zones: texts(&planned, "leader_zones") }),
        ..PutSettingsRequest::default()
    };
    let call = async |channel, write| {
        ClusterClient::new(channel).put_settings(PutSettingsRequest { write: Some(write), ..request.clone() }).await
    };
    session.client.write("quoratectl cluster settings", call).await?;
    with_settings(session, planned).await
}

/// Imports the settings. They are a singleton, so the import id is ignored.
pub async fn import(session: &Session) -> Result<ProviderResponse, Failure> {
    let nothing = ["voters", "learner_expiry", "voter_timeout", "leader_zones", "audit_entries_max"]
        .map(|name| (name, Value::Nil));
    with_settings(session, object(nothing)).await
}
