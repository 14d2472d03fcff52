//! The summary of `requests list`: the recorded requests by route, status, reason and limit, and the causes of 5xx.

use super::{data, known, limit_name, node_warnings, nodes, status};
use crate::moment;
use crate::render::{Block, CommandOutput, one_line};
use proto::admin::{FailedRequest, FailureGroup, FailuresReply};
use serde_json::{Value, json};

/// Maximum rows below a list, so that the summary fits a screen.
const ROWS_BELOW_MAX: usize = 10;
/// Maximum groups of server errors whose cause is printed.
const CAUSES_MAX: usize = 3;

/// The output of `--summary`. `none` is printed if there is no group.
pub(super) fn output(reply: &FailuresReply, none: &'static str) -> CommandOutput {
    let group = |(group, latest): (&FailureGroup, &FailedRequest)| {
        json!({
            "route": known(&latest.route),
            "status": latest.status,
            "reason": latest.reason,
            "detail": known(&latest.detail),
            "limit": limit_name(latest),
            "count": group.count,
            "first": moment::text(group.first_ms),
            "latest": data(latest),
        })
    };
    let all: Vec<Value> = groups(reply).map(group).collect();
    let more = (reply.ungrouped > 0)
        .then(|| format!("{} more requests not shown: select with --status, --route or --consumer", reply.ungrouped));
    let data = json!({ "groups": all, "omitted": reply.ungrouped, "nodes": nodes(reply) });
    CommandOutput::new(data, blocks(reply, usize::MAX, none)).with_notices(node_warnings(reply)).with_notices(more)
}

/// The summary for a person who has asked for the list. A single request needs none.
pub(super) fn below_list(reply: &FailuresReply) -> Vec<Block> {
    if reply.groups.iter().map(|group| group.count).sum::<u64>() < 2 {
        return Vec::new();
    }
    let mut blocks = blocks(reply, ROWS_BELOW_MAX, "");
    let more = reply.groups.len().saturating_sub(ROWS_BELOW_MAX);
    blocks.extend((more > 0).then(|| Block::Text(format!("--summary shows {more} more groups."))));
    blocks
}

fn groups(reply: &FailuresReply) -> impl Iterator<Item = (&FailureGroup, &FailedRequest)> {
    reply.groups.iter().filter_map(|group| Some((group, group.latest.as_ref()?)))
}

fn blocks(reply: &FailuresReply, rows_max: usize, none: &'static str) -> Vec<Block> {
    let now_ms = moment::now_ms();
    let row = |(group, latest): (&FailureGroup, &FailedRequest)| {
        vec![
            known(&latest.route).unwrap_or("-").to_owned(),
            status(latest),
            known(&latest.detail).unwrap_or(&latest.reason).to_owned(),
            group.count.to_string(),
            age(now_ms, group.first_ms),
            age(now_ms, latest.time_ms),
            limit_name(latest).unwrap_or("-").to_owned(),
        ]
    };
    let columns = vec!["ROUTE", "STATUS", "REASON", "COUNT", "FIRST", "LAST", "LIMIT"];
    let mut blocks = vec![Block::Table(columns, groups(reply).take(rows_max).map(row).collect(), none)];
    // The record holds a day, and the incident at hand is the one that is still going on.
    let mut errors: Vec<&FailedRequest> =
        groups(reply).map(|(_, latest)| latest).filter(|it| it.status >= 500).collect();
    errors.sort_by_key(|latest| std::cmp::Reverse(latest.time_ms));
    blocks.extend(errors.into_iter().take(CAUSES_MAX).map(|latest| {
        let (route, cause) = (known(&latest.route).unwrap_or("no route"), one_line(&latest.cause));
        Block::Text(format!(
            "{} on {route}: {cause}\n  quoratectl requests show {}",
            latest.status,
            argument(&latest.request_id)
        ))
    }));
    blocks
}

/// The client of a trusted proxy can choose an id, which must not become an option.
fn argument(id: &str) -> String {
    if id.starts_with('-') { format!("-- {id}") } else { id.to_owned() }
}

fn age(now_ms: u64, at_ms: u64) -> String {
    match now_ms.saturating_sub(at_ms) / 1000 {
        seconds @ ..120 => format!("{seconds}s ago"),
        seconds @ 120..6000 => format!("{}min ago", seconds / 60),
        seconds => format!("{}h ago", (seconds + 1800) / 3600),
    }
}
