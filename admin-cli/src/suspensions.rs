//! `quoratectl suspensions`: lists temporarily blocked callers, and adds and lifts suspensions.

use crate::command_line::{AddSuspension, SuspensionsVerb};
use crate::duration;
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::resources::{self, KindArg};
use crate::session::Session;
use crate::written::Written;
use proto::admin::suspensions_client::SuspensionsClient;
use proto::admin::{AddSuspensionRequest, LiftSuspensionRequest, ListSuspensionsReply, ListSuspensionsRequest};
use serde::Serialize;

/// Runs a `suspensions` subcommand.
pub async fn run(session: &Session, verb: SuspensionsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        SuspensionsVerb::List => list(session).await,
        SuspensionsVerb::Add(wanted) => add(session, wanted).await,
        SuspensionsVerb::Lift { id } => lift(session, id).await,
        SuspensionsVerb::Rules(verb) => resources::run(session, KindArg::Suspension, verb).await,
    }
}

async fn list(session: &Session) -> Result<CommandOutput, Failure> {
    let ask = async |channel| SuspensionsClient::new(channel).list(ListSuspensionsRequest {}).await;
    Ok(answer(session.client.read(ask).await?))
}

fn answer(reply: ListSuspensionsReply) -> CommandOutput {
    #[derive(Serialize)]
    struct Data {
        id: u64,
        kind: String,
        caller: String,
        rule: String,
        since: Option<String>,
        until: Option<String>,
        /// The node that saw the last rejection.
        node: u64,
        /// Whether the caller is only listed, and not rejected.
        shadow: bool,
        #[serde(skip_serializing_if = "String::is_empty")]
        by: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        reason: String,
    }
    let suspensions: Vec<Data> = reply
        .suspensions
        .into_iter()
        .map(|one| Data {
            id: one.id,
            kind: one.kind,
            caller: one.caller,
            rule: one.rule,
            since: moment::text(one.since_ms),
            until: moment::text(one.until_ms),
            node: one.node,
            shadow: one.shadow,
            by: one.by,
            reason: one.reason,
        })
        .collect();
    let has_manual = suspensions.iter().any(|one| !one.by.is_empty());
    let has_shadow = suspensions.iter().any(|one| one.shadow);
    let row = |one: &Data| {
        let (since, until) = (one.since.clone().unwrap_or_default(), one.until.clone().unwrap_or_default());
        let cell = |text: &String| if text.is_empty() { "-".to_owned() } else { text.clone() };
        let mut row = vec![one.id.to_string(), one.kind.clone(), one.caller.clone(), cell(&one.rule), since, until];
        row.extend([&one.by, &one.reason].into_iter().filter(|_| has_manual).map(cell));
        row.extend(has_shadow.then(|| if one.shadow { "shadow" } else { "enforce" }.to_owned()));
        row
    };
    let rows = suspensions.iter().map(row).collect();
    let mut columns = vec!["ID", "KIND", "CALLER", "RULE", "SINCE", "UNTIL"];
    columns.extend(["BY", "REASON"].into_iter().filter(|_| has_manual));
    columns.extend(has_shadow.then_some("MODE"));
    CommandOutput::new(suspensions, vec![Block::Table(columns, rows, "no caller is suspended")])
}

async fn add(session: &Session, wanted: AddSuspension) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        id: u64,
        until: Option<String>,
        #[serde(flatten)]
        written: Written,
    }
    let AddSuspension { consumer, ip, lasts, reason } = wanted;
    if let Some(network) = ip.as_ref().filter(|ip| ip.contains('/')) {
        session.confirm(&format!("Reject every client in {network}, on all routes?"))?;
    }
    let (consumer, ip) = (consumer.unwrap_or_default(), ip.unwrap_or_default());
    let request = AddSuspensionRequest { write: None, consumer, ip, lasts_ms: duration::millis(lasts), reason };
    let call = async |channel, write| {
        SuspensionsClient::new(channel).add(AddSuspensionRequest { write: Some(write), ..request.clone() }).await
    };
    let reply = session.client.write("quoratectl suspensions list", call).await?;
    let id = reply.result.as_ref().map_or(0, |result| result.revision);
    let written = Written::from_answer(reply.result)?;
    let until = reply.suspension.as_ref().and_then(|added| moment::text(added.until_ms));
    let done = match reply.suspension.zip(until.as_ref()) {
        Some((added, until)) => {
            format!("The suspension {id} rejects the {} {} until {until}.", added.kind, added.caller)
        }
        None => format!("The suspension {id} has already ended."),
    };
    let (people, notices) = (vec![Block::Text(done), Block::Text(written.sentence())], written.notices());
    Ok(CommandOutput::new(Data { id, until, written }, people).with_notices(notices))
}

async fn lift(session: &Session, id: u64) -> Result<CommandOutput, Failure> {
    let result = session
        .client
        .write("quoratectl suspensions list", async |channel, write| {
            SuspensionsClient::new(channel).lift(LiftSuspensionRequest { write: Some(write), id }).await
        })
        .await?;
    Ok(Written::from(result).answer(format!("The suspension {id} is lifted.")))
}
