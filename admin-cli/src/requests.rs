//! `quoratectl requests`: why a recent request failed, and the latest failures. The nodes supply the words.

mod summary;

use crate::client::ANSWER_BYTES_MAX;
use crate::command_line::RequestsVerb;
use crate::exit::{Exit, Failure};
use crate::moment;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use proto::admin::requests_client::RequestsClient;
use proto::admin::{FailedRequest, FailuresReply, ListFailuresRequest, NodeFailureRecord, ShowFailureRequest};
use serde_json::{Value, json};
use std::io::{self, IsTerminal};
use tonic::transport::Channel;
use tonic::{Response, Status};

/// Runs a `requests` subcommand.
pub async fn run(session: &Session, verb: RequestsVerb) -> Result<CommandOutput, Failure> {
    match verb {
        RequestsVerb::Show { request_id, consumer } => {
            let request = ShowFailureRequest { request_id, consumer: consumer.unwrap_or_default() };
            let (reply, notice) = search(session, async |channel| client(channel).show(request.clone()).await).await?;
            if reply.requests.is_empty() {
                return Err(not_found(&reply.nodes));
            }
            let blocks = reply.requests.iter().map(details).collect();
            let shared = (reply.requests.len() > 1).then(|| {
                "several requests have this id, because a trusted proxy passed it on: compare the callers".to_owned()
            });
            Ok(output(&reply, blocks, "select with --consumer").with_notices(shared).with_notices(notice))
        }
        RequestsVerb::List { route, consumer, status, since, until, summary, slow, limit } => {
            let (route, consumer) = (route.unwrap_or_default(), consumer.unwrap_or_default());
            // People get the summary below the list, where it stays in view. Scripts get only what they ask for.
            let is_read = session.printer.format() == Format::Table && io::stdout().is_terminal();
            let summarize = summary || (is_read && !slow);
            let since_ms = since.unwrap_or(0);
            let until = until.map(|text| units::time::end(&text, since_ms, moment::now_ms())).transpose();
            let until_ms = until.map_err(|advice| Failure::usage("--until is not a time", advice))?.unwrap_or(0);
            let status = status.join(",");
            let request = ListFailuresRequest { route, consumer, limit, slow, status, summarize, since_ms, until_ms };
            let (reply, notice) = search(session, async |channel| client(channel).list(request.clone()).await).await?;
            let mut notices = Vec::from_iter(notice);
            // A crash or a flood shortens a record, and an empty list must not be taken for an absence of failures.
            let short = reply.nodes.iter().filter(|node| node.problem.is_empty() && node.complete_since_ms > since_ms);
            notices.extend(short.map(|node| format!("note: {} {}", node.name, node.summary)));
            let none = if slow { "no such slow request is recorded" } else { "no such failed request is recorded" };
            if summary {
                return Ok(summary::output(&reply, none).with_notices(notices));
            }
            let mut blocks = vec![table(&reply.requests, slow, session.printer.is_for_terminal(), none)];
            blocks.extend(summary::below_list(&reply));
            Ok(output(&reply, blocks, "select with --since, --status, --route or --consumer, or raise --limit")
                .with_notices(notices))
        }
    }
}

fn client(channel: Channel) -> RequestsClient<Channel> {
    RequestsClient::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// Makes the call. Without a majority, it accepts a node that cannot prove its membership, and returns a warning.
async fn search(
    session: &Session,
    ask: impl AsyncFn(Channel) -> Result<Response<FailuresReply>, Status>,
) -> Result<(FailuresReply, Option<String>), Failure> {
    match session.client.read(&ask).await {
        Err(failure) if failure.is_no_leader() => {
            let warning = "warning: without a majority no node can prove its membership: this result is from the \
                           first node that responded";
            Ok((session.client.read_unproved(&ask).await?, Some(warning.to_owned())))
        }
        reply => Ok((reply?, None)),
    }
}

fn not_found(nodes: &[NodeFailureRecord]) -> Failure {
    let mut hint =
        "the request may have succeeded, or got a 4xx from the upstream itself, within a second. It may not \
                    have ended yet, or be older than its node's record:"
            .to_owned();
    nodes.iter().for_each(|node| hint.push_str(&format!("\n  {} {}", node.name, node.summary)));
    let message = match nodes.iter().filter(|node| !node.problem.is_empty()).count() {
        0 => "no node has a failed request with this id".to_owned(),
        missing => {
            format!(
                "no failed request with this id was found, but {missing} of {} nodes could not be searched",
                nodes.len()
            )
        }
    };
    Failure::new(Exit::Refused, "not_found", message, hint)
}

/// The output with its notices. `narrow` says how to see the requests that were left out.
fn output(reply: &FailuresReply, blocks: Vec<Block>, narrow: &str) -> CommandOutput {
    let requests: Vec<Value> = reply.requests.iter().map(data).collect();
    CommandOutput::new(json!({ "requests": requests, "omitted": reply.omitted, "nodes": nodes(reply) }), blocks)
        .with_notices(node_warnings(reply))
        .with_notices((reply.omitted > 0).then(|| format!("{} more not shown: {narrow}", reply.omitted)))
}

fn nodes(reply: &FailuresReply) -> Vec<Value> {
    let node = |node: &NodeFailureRecord| {
        json!({
            "node": node.node,
            "name": node.name,
            "problem": known(&node.problem),
            "complete_since": moment::text(node.complete_since_ms),
            "oldest": moment::text(node.oldest_ms),
        })
    };
    reply.nodes.iter().map(node).collect()
}

fn node_warnings(reply: &FailuresReply) -> impl Iterator<Item = String> {
    let missing = reply.nodes.iter().filter(|node| !node.problem.is_empty());
    missing.map(|node| format!("warning: {} {}", node.name, node.summary))
}

fn data(request: &FailedRequest) -> Value {
    let limit = request.limit.as_ref().map(|limit| {
        json!({
            "name": limit.name,
            "subject": limit.subject,
            "overflow": limit.overflow,
            "limit_value": limit.limit_value,
            "refills": moment::text(limit.refills_ms),
            "grantable": limit.grantable,
        })
    });
    json!({
        "request_id": request.request_id,
        "node": request.node,
        "node_name": request.node_name,
        "time": moment::text(request.time_ms),
        "duration_ms": request.duration_ms,
        "method": request.method,
        "path": request.path,
        "route": known(&request.route),
        "client": request.client,
        "consumer": known(&request.consumer),
        "key_id": known(&request.key_id),
        "subject": known(&request.subject),
        "status": request.status,
        "grpc_status": (request.grpc_status != 0).then_some(request.grpc_status),
        "stage": request.stage,
        "problem": known(&request.problem),
        "reason": request.reason,
        "detail": known(&request.detail),
        "cause": request.cause,
        "remedy": request.remedy,
        "command": known(&request.command),
        "upstream": known(&request.upstream),
        "target": known(&request.target),
        "limit": limit,
        "firewall_rules": request.firewall_rules,
    })
}

fn known(text: &str) -> Option<&str> {
    Some(text).filter(|text| !text.is_empty())
}

fn details(request: &FailedRequest) -> Block {
    let limit = request.limit.clone().unwrap_or_default();
    let rules: Vec<String> = request.firewall_rules.iter().map(u64::to_string).collect();
    let pairs = [
        ("Request", format!("{} {}", request.method, request.path)),
        ("Time", format!("{} ({} ms)", moment::text_or(request.time_ms, "-"), request.duration_ms)),
        ("Node", request.node_name.clone()),
        ("Route", known(&request.route).unwrap_or("none").to_owned()),
        ("Client", request.client.clone()),
        ("Consumer", request.consumer.clone()),
        ("Key", request.key_id.clone()),
        ("Token subject", request.subject.clone()),
        ("Upstream", request.upstream.clone()),
        ("Target", request.target.clone()),
        ("Status", status(request)),
        ("Stage", request.stage.clone()),
        ("Reason", request.reason.clone()),
        ("Detail", request.detail.clone()),
        ("Limit", limit.name),
        ("Limit subject", limit.subject.join(",")),
        ("Firewall rules", rules.join(", ")),
        ("Cause", request.cause.clone()),
        ("Remedy", request.remedy.clone()),
        ("Command", request.command.clone()),
    ];
    Block::Pairs(pairs.into_iter().filter(|(_, value)| !value.is_empty()).collect())
}

/// A terminal gets the outcome next to the time, because it may have to continue the last columns below.
fn table(requests: &[FailedRequest], is_slow: bool, is_for_terminal: bool, none: &'static str) -> Block {
    fn arranged<T: Clone>(cells: &[T], order: [usize; 8]) -> Vec<T> {
        order.iter().filter_map(|at| cells.get(*at).cloned()).collect()
    }
    let order = if is_for_terminal { [0, 5, 6, 7, 4, 3, 2, 1] } else { [0, 1, 2, 3, 4, 5, 6, 7] };
    let last = if is_slow { "DURATION" } else { "REASON" };
    let columns = ["TIME", "REQUEST ID", "NODE", "ROUTE", "CALLER", "STATUS", last, "LIMIT"];
    let rows = requests.iter().map(|one| arranged(&row(one, is_slow), order));
    Block::Table(arranged(&columns, order), rows.collect(), none)
}

fn limit_name(request: &FailedRequest) -> Option<&str> {
    request.limit.as_ref().map(|limit| limit.name.as_str())
}

fn row(request: &FailedRequest, is_slow: bool) -> Vec<String> {
    let caller = known(&request.consumer).or_else(|| known(&request.subject)).unwrap_or(&request.client);
    vec![
        moment::text_or(request.time_ms / 1000 * 1000, "-"),
        request.request_id.clone(),
        request.node_name.clone(),
        known(&request.route).unwrap_or("-").to_owned(),
        caller.to_owned(),
        status(request),
        if is_slow { format!("{} ms", request.duration_ms) } else { request.reason.clone() },
        limit_name(request).unwrap_or("-").to_owned(),
    ]
}

fn status(request: &FailedRequest) -> String {
    match request.grpc_status {
        0 => request.status.to_string(),
        grpc => format!("{}, gRPC {grpc}", request.status),
    }
}
