//! `quoratectl upstreams`: the common resource subcommands, plus target health as each node sees it.

use crate::command_line::UpstreamsVerb;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput, one_line};
use crate::resources::{self, KindArg};
use crate::session::Session;
use proto::admin::upstreams_client::UpstreamsClient;
use proto::admin::{TargetHealth, UpstreamHealthReply, UpstreamHealthRequest, UpstreamLoad};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Runs an `upstreams` subcommand.
pub async fn run(session: &Session, verb: UpstreamsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        UpstreamsVerb::Resource(verb) => resources::run(session, KindArg::Upstream, verb).await,
        UpstreamsVerb::Health { name } => health(session, name.as_deref()).await,
    }
}

#[derive(Serialize)]
struct TargetData {
    upstream: String,
    target: String,
    nodes: Vec<SeenData>,
}

#[derive(Serialize)]
struct SeenData {
    node: u64,
    /// `well`, `unchecked` or `passed_over` for the target, or `unreachable` if the node itself did not respond.
    state: &'static str,
    /// The node sends requests to the target, but has had no response and no passed check yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    untried: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    for_ms: Option<u64>,
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    exact: Option<TargetCauseData>,
    /// The upstream's load on this node, if its concurrency is limited.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    load: Option<LoadData>,
}

/// What a node knows about a failed TLS handshake or name lookup.
#[derive(Serialize, PartialEq, Eq, PartialOrd, Ord)]
struct TargetCauseData {
    #[serde(skip_serializing_if = "String::is_empty")]
    detail: String,
    cause: String,
    remedy: String,
}

#[derive(Serialize)]
struct LoadData {
    requests_max: u64,
    in_flight: u64,
    refused: u64,
}

async fn health(session: &Session, name: Option<&str>) -> Result<CommandOutput, Failure> {
    let ask = async |channel| UpstreamsClient::new(channel).health(UpstreamHealthRequest {}).await;
    let reply = session.client.read(ask).await?;
    Ok(answer(&reply, name))
}

fn answer(reply: &UpstreamHealthReply, name: Option<&str>) -> CommandOutput {
    let mut targets: BTreeMap<(&str, &str), Vec<SeenData>> = BTreeMap::new();
    for node in &reply.nodes {
        for target in node.targets.iter().filter(|target| name.is_none_or(|name| target.upstream == name)) {
            let load = node.loads.iter().find(|load| load.upstream == target.upstream);
            targets.entry((&target.upstream, &target.target)).or_default().push(seen(node.node, target, load));
        }
    }
    for seen in targets.values_mut() {
        let silent = reply.nodes.iter().filter(|node| node.unreachable);
        seen.extend(silent.map(|node| SeenData {
            node: node.node,
            state: "unreachable",
            untried: false,
            reason: None,
            for_ms: None,
            exact: None,
            load: None,
        }));
        seen.sort_by_key(|seen| seen.node);
    }
    let names = reply.nodes.iter().map(|node| (node.node, crate::members::name(node.node, &node.name))).collect();
    let rows = targets.iter().map(|((upstream, target), seen)| {
        vec![(*upstream).to_owned(), (*target).to_owned(), state(seen), reasons(seen, &names)]
    });
    let table = Block::Table(vec!["UPSTREAM", "TARGET", "STATE", "SEEN BY"], rows.collect(), "no targets");
    let mut blocks = vec![table];
    for ((upstream, target), seen) in &targets {
        for exact in seen.iter().filter_map(|seen| seen.exact.as_ref()).collect::<BTreeSet<_>>() {
            let [cause, remedy] = [&exact.cause, &exact.remedy].map(|text| one_line(text));
            blocks.push(Block::Text(format!("{upstream}, {target}:\n  {cause}\n  {remedy}")));
        }
    }
    let loads = load_rows(reply, name);
    if !loads.is_empty() {
        let columns = vec!["UPSTREAM", "NODE", "MAX REQUESTS", "IN FLIGHT", "REJECTED"];
        blocks.push(Block::Table(columns, loads, ""));
    }
    let data: Vec<TargetData> = targets
        .into_iter()
        .map(|((upstream, target), nodes)| TargetData { upstream: upstream.into(), target: target.into(), nodes })
        .collect();
    CommandOutput::new(data, blocks).with_node_names(&names)
}

/// One table row per node for each upstream with a concurrency limit.
fn load_rows(reply: &UpstreamHealthReply, name: Option<&str>) -> Vec<Vec<String>> {
    let loads = reply.nodes.iter().flat_map(|node| node.loads.iter().map(move |load| (node.node, load)));
    let mut loads: Vec<_> = loads.filter(|(_, load)| name.is_none_or(|name| load.upstream == name)).collect();
    loads.sort_by_key(|(node, load)| (load.upstream.as_str(), *node));
    let row = |(node, load): (u64, &UpstreamLoad)| {
        let numbers = [node, load.requests_max, load.in_flight, load.refused].map(|number| number.to_string());
        std::iter::once(load.upstream.clone()).chain(numbers).collect()
    };
    loads.into_iter().map(row).collect()
}

fn seen(node: u64, target: &TargetHealth, load: Option<&UpstreamLoad>) -> SeenData {
    let state = match target.reason.as_str() {
        "" => "well",
        "unchecked" => "unchecked",
        _ => "passed_over",
    };
    let is_away = state == "passed_over";
    SeenData {
        node,
        state,
        untried: target.untried,
        reason: is_away.then(|| target.reason.clone()),
        for_ms: is_away.then_some(target.away_ms),
        exact: (!target.cause.is_empty()).then(|| TargetCauseData {
            detail: target.detail.clone(),
            cause: target.cause.clone(),
            remedy: target.remedy.clone(),
        }),
        load: load.map(|load| LoadData {
            requests_max: load.requests_max,
            in_flight: load.in_flight,
            refused: load.refused,
        }),
    }
}

/// Summarizes a target's state over the nodes that responded.
fn state(seen: &[SeenData]) -> String {
    let away = seen.iter().filter(|seen| seen.state == "passed_over").count();
    let well = seen.iter().filter(|seen| seen.state == "well").count();
    match (well, away) {
        (_, 0) if seen.iter().any(|seen| seen.state == "unchecked") => "unchecked".to_owned(),
        (_, 0) if seen.iter().all(|seen| seen.untried || seen.state != "well") => "untried".to_owned(),
        (_, 0) => "healthy".to_owned(),
        (0, _) => "ejected".to_owned(),
        _ => format!("ejected by {away} of {}", well + away),
    }
}

/// `node1, node2: connect-refused for 12 s, node3: no response`
fn reasons(seen: &[SeenData], names: &BTreeMap<u64, String>) -> String {
    let named = seen.iter().filter_map(|seen| Some((names.get(&seen.node)?, seen)));
    let each = named.map(|(name, seen)| match (&seen.reason, seen.for_ms) {
        (Some(reason), Some(ms)) => format!("{name}: {reason} for {} s", Duration::from_millis(ms).as_secs()),
        _ if seen.state == "well" => name.clone(),
        _ if seen.state == "unchecked" => format!("{name}: no check yet"),
        _ => format!("{name}: no response"),
    });
    each.collect::<Vec<String>>().join(", ")
}
