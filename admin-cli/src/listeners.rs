//! `quoratectl listeners`: the further ports, and whether each node has opened them.

use crate::command_line::ListenersVerb;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput};
use crate::resources::{self, KindArg};
use crate::session::Session;
use proto::admin::listeners_client::ListenersClient;
use proto::admin::{ListenerStatus, ListenerStatusRequest};

/// Runs a `listeners` subcommand.
pub async fn run(session: &Session, verb: ListenersVerb) -> Result<CommandOutput, Failure> {
    match verb {
        ListenersVerb::Resource(verb) => resources::run(session, KindArg::Listener, verb).await,
        ListenersVerb::Status => Ok(table(status(session).await?)),
    }
}

async fn status(session: &Session) -> Result<Vec<ListenerStatus>, Failure> {
    let ask = async |channel| ListenersClient::new(channel).status(ListenerStatusRequest {}).await;
    Ok(session.client.read(ask).await?.listeners)
}

fn table(listeners: Vec<ListenerStatus>) -> CommandOutput {
    let mut rows = Vec::new();
    for listener in &listeners {
        rows.extend(listener.nodes.iter().map(|node| {
            let problem = if node.problem.is_empty() { "-" } else { &node.problem };
            let port = listener.port.to_string();
            vec![listener.name.clone(), port, node.name.clone(), node.state.clone(), problem.to_owned()]
        }));
    }
    let table = Block::Table(vec!["LISTENER", "PORT", "NODE", "STATE", "PROBLEM"], rows, "no listeners");
    CommandOutput::new(listeners, vec![table])
}
