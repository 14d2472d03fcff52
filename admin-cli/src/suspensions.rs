//! `quoratectl suspensions`: lists temporarily blocked callers, with the start time and reason, and lifts suspensions.

use crate::command_line::SuspensionsVerb;
use crate::exit::Failure;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::resources::{self, KindArg};
use crate::session::Session;
use crate::written::Written;
use proto::admin::suspensions_client::SuspensionsClient;
use proto::admin::{LiftSuspensionRequest, ListSuspensionsReply, ListSuspensionsRequest};
use serde::Serialize;

/// Runs a `suspensions` subcommand.
pub async fn run(session: &Session, verb: SuspensionsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        SuspensionsVerb::List => list(session).await,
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
        })
        .collect();
    let row = |one: &Data| {
        let (since, until) = (one.since.clone().unwrap_or_default(), one.until.clone().unwrap_or_default());
        vec![one.id.to_string(), one.kind.clone(), one.caller.clone(), one.rule.clone(), since, until]
    };
    let rows = suspensions.iter().map(row).collect();
    let columns = vec!["ID", "KIND", "CALLER", "RULE", "SINCE", "UNTIL"];
    CommandOutput::new(suspensions, vec![Block::Table(columns, rows, "no caller is suspended")])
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
