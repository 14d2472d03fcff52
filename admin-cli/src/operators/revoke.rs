//! `quoratectl operators revoke`: ends an operator's access, and lists the credentials that it has handed out. They stay
//! valid, because customers and pipelines may depend on them.

use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use proto::admin::operators_client::OperatorsClient;
use proto::admin::{OperatorLeftover, OperatorLeftoversReply, OperatorLeftoversRequest, RevokeOperatorRequest};
use serde::Serialize;

#[derive(Serialize)]
struct RevokedOperatorData {
    #[serde(flatten)]
    written: Written,
    /// Absent if the cluster could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    still_valid: Option<Vec<LeftoverData>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    still_valid_count: Option<u64>,
    /// Why the list may be incomplete.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

#[derive(Serialize)]
struct LeftoverData {
    kind: String,
    name: String,
    detail: String,
    at: Option<String>,
    expires_at: Option<String>,
}

/// Revokes the operator. A failure to list its leftovers is only a warning, because the revocation has succeeded.
pub(super) async fn run(session: &Session, name: &str) -> Result<CommandOutput, Failure> {
    // An operator that revokes itself cannot ask afterwards. Any other could create more until it is revoked.
    let before = if session.context.operator == name { Some(leftovers(session, name).await) } else { None };
    let call = async |channel, write| {
        OperatorsClient::new(channel).revoke(RevokeOperatorRequest { write: Some(write), name: name.to_owned() }).await
    };
    let written = Written::from(session.client.write("quoratectl operators list", call).await?);
    let found = match before {
        Some(found) => found,
        None => leftovers(session, name).await,
    };
    let mut people = vec![Block::Text(format!("Operator {name} is revoked.")), Block::Text(written.sentence())];
    let mut data = RevokedOperatorData { written, still_valid: None, still_valid_count: None, notes: Vec::new() };
    match found {
        Ok(reply) => {
            people.extend(blocks(name, &reply));
            data.still_valid = Some(reply.leftovers.into_iter().map(LeftoverData::from).collect());
            (data.still_valid_count, data.notes) = (Some(reply.leftovers_count), reply.notes);
        }
        Err(failure) => data.notes.push(format!(
            "cannot list the keys, operators and join tokens that {name} created ({}): see `quoratectl audit --actor {name}`",
            failure.message
        )),
    }
    let mut notices = data.written.notices();
    notices.extend(data.notes.iter().map(|note| format!("warning: {note}")));
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

/// The warnings for a user who is about to be prompted. The command's result lists the credentials.
pub(super) async fn warnings(session: &Session, name: &str) -> Vec<String> {
    if !session.asks() {
        return Vec::new();
    }
    let count = leftovers(session, name).await.map_or(0, |reply| reply.leftovers_count);
    let own =
        (session.context.operator == name).then(|| format!("this context belongs to {name}, and will stop working"));
    let left = (count > 0).then(|| format!("keys, operators and join tokens from {name} stay valid ({count} in all)"));
    own.into_iter().chain(left).collect()
}

async fn leftovers(session: &Session, name: &str) -> Result<OperatorLeftoversReply, Failure> {
    let request = OperatorLeftoversRequest { name: name.to_owned() };
    session.client.read(async |channel| OperatorsClient::new(channel).leftovers(request.clone()).await).await
}

fn blocks(name: &str, reply: &OperatorLeftoversReply) -> Vec<Block> {
    if reply.leftovers.is_empty() {
        return vec![Block::Text(format!("The audit log shows no valid key, operator or join token from {name}."))];
    }
    let row = |one: &OperatorLeftover| {
        let detail = if one.detail.is_empty() { "-" } else { one.detail.as_str() };
        let (at, expires) = (moment::text_or(one.at_ms, "-"), moment::text_or(one.expires_at_ms, "never"));
        vec![one.kind.replace('_', " "), one.name.clone(), detail.to_owned(), at, expires]
    };
    let (count, listed) = (reply.leftovers_count, reply.leftovers.len() as u64);
    let part = if listed < count { format!(" (the first {listed} of {count})") } else { String::new() };
    let columns = vec!["KIND", "NAME", "ROLE OR CONSUMER", "ISSUED", "EXPIRES"];
    vec![
        Block::Text(format!("Created, rotated or reissued by {name}, and still valid{part}:")),
        Block::Table(columns, reply.leftovers.iter().map(row).collect(), ""),
        Block::Text(format!(
            "Replace or revoke those whose secret {name} may have kept: `operators revoke`, `cluster join-token revoke`, \
             `keys rotate`."
        )),
    ]
}

impl From<OperatorLeftover> for LeftoverData {
    fn from(OperatorLeftover { kind, name, detail, at_ms, expires_at_ms }: OperatorLeftover) -> Self {
        Self { kind, name, detail, at: moment::text(at_ms), expires_at: moment::text(expires_at_ms) }
    }
}
