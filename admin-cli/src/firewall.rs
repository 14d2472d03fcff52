//! `quoratectl firewall`: shows which firewall rules each node has loaded.

use crate::command_line::FirewallVerb;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use proto::admin::firewall_client::FirewallClient;
use proto::admin::{FirewallRulesReply, FirewallRulesRequest, NodeFirewallRules};
use serde::Serialize;
use std::collections::BTreeSet;

/// Runs a `firewall` subcommand.
pub async fn run(session: &Session, verb: FirewallVerb) -> Result<CommandOutput, Failure> {
    let FirewallVerb::Rules = verb;
    let ask = async |channel| FirewallClient::new(channel).rules(FirewallRulesRequest {}).await;
    Ok(answer(session.client.read(ask).await?))
}

#[derive(Serialize)]
struct FirewallRulesData {
    node: u64,
    name: String,
    reachable: bool,
    rules: u32,
    digest: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    problem: String,
}

fn answer(reply: FirewallRulesReply) -> CommandOutput {
    let mut nodes = reply.nodes;
    nodes.sort_by_key(|node| node.node);
    let rows = nodes.iter().map(|node| {
        let state = match node {
            NodeFirewallRules { unreachable: true, .. } => "no response",
            NodeFirewallRules { rules: 0, .. } => "none",
            NodeFirewallRules { problem, .. } if !problem.is_empty() => "outdated",
            _ => "active",
        };
        let known = |text: String| if node.unreachable { "-".to_owned() } else { text };
        vec![node.name.clone(), known(node.rules.to_string()), known(node.digest.clone()), state.to_owned()]
    });
    let table = Block::Table(vec!["NODE", "RULES", "DIGEST", "STATE"], rows.collect(), "no nodes");
    let mut notices: Vec<String> = nodes
        .iter()
        .filter(|node| !node.problem.is_empty())
        .map(|node| {
            format!("{}: the new rules cannot be read, so the previous rules stay active: {}", node.name, node.problem)
        })
        .collect();
    let digests: BTreeSet<&str> = nodes.iter().filter(|node| !node.unreachable).map(|node| &*node.digest).collect();
    if digests.len() > 1 {
        notices.push(
            "the nodes have different rules and may decide differently: deploy the same rules folder to all nodes"
                .into(),
        );
    }
    let data: Vec<FirewallRulesData> = nodes
        .into_iter()
        .map(|NodeFirewallRules { node, name, unreachable, rules, digest, problem }| FirewallRulesData {
            node,
            name,
            reachable: !unreachable,
            rules,
            digest,
            problem,
        })
        .collect();
    CommandOutput::new(data, vec![table]).with_notices(notices)
}
