//! `quoratectl cluster whatif`: predicts the impact of losing nodes.

use crate::duration;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::{LostTokens, NodeStatus, StatusRequest, WhatIfReply, WhatIfRequest};
use serde::Serialize;

#[derive(Serialize)]
struct WhatIfData {
    lost: Vec<String>,
    isolated: Vec<String>,
    writes: bool,
    leader: Option<String>,
    voters: u32,
    voters_left: u32,
    writes_pause_ms: u64,
    lease_ms: u64,
    tolerance_returns_ms: Option<u64>,
    limits: Vec<AffectedLimitData>,
}

#[derive(Serialize)]
struct AffectedLimitData {
    limit: String,
    buckets: u64,
    tokens: u64,
    of_one_bucket: u64,
    limit_value: u64,
    missing_ms: u64,
    /// Whether the tokens are places of a limit on requests in flight.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    in_flight: bool,
}

/// Requests the prediction and formats it.
pub async fn run(session: &Session, lose: Vec<String>) -> Result<CommandOutput, Failure> {
    let request = WhatIfRequest { lose };
    let ask = async |channel| ClusterClient::new(channel).what_if(request.clone()).await;
    let reply = session.client.read(ask).await?;
    let status = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
    let nodes = session.client.read(status).await?.nodes;
    let pairs = sentences(&reply, &nodes);
    let rows = reply.limits.iter().map(row).collect();
    let columns = vec!["LIMIT", "BUCKETS", "TOKENS", "MAX PER BUCKET", "UNAVAILABLE"];
    let table = Block::Table(columns, rows, "No limit loses tokens: these nodes hold no allowances.");
    let mut notices = Vec::new();
    if reply.better_leader != 0 {
        let better = name(&nodes, reply.better_leader);
        notices.push(format!("{better} would reach more nodes: quoratectl cluster transfer-leader {better}"));
    }
    if reply.limits_left_out {
        notices.push("there are too many buckets to check them all: limits may lose more".to_owned());
    }
    let data = WhatIfData {
        lost: names(&nodes, &reply.lost),
        isolated: names(&nodes, &reply.isolated),
        writes: reply.leader != 0,
        leader: (reply.leader != 0).then(|| name(&nodes, reply.leader)),
        voters: reply.voters,
        voters_left: reply.voters_left,
        writes_pause_ms: reply.writes_pause_ms,
        lease_ms: reply.lease_ms,
        tolerance_returns_ms: reply.tolerance_returns_ms,
        limits: reply
            .limits
            .into_iter()
            .map(|lost| AffectedLimitData {
                limit: lost.limit,
                buckets: lost.buckets,
                tokens: lost.tokens,
                of_one_bucket: lost.of_one_bucket,
                limit_value: lost.limit_value,
                missing_ms: lost.missing_ms,
                in_flight: lost.in_flight,
            })
            .collect(),
    };
    Ok(CommandOutput::new(data, vec![Block::Pairs(pairs), table]).with_notices(notices))
}

fn sentences(reply: &WhatIfReply, nodes: &[NodeStatus]) -> Vec<(&'static str, String)> {
    let WhatIfReply { voters, voters_left, leader, .. } = *reply;
    let writes = match (leader, reply.writes_pause_ms) {
        (0, _) => format!("none: {voters_left} of {voters} voters are left, which is not a majority"),
        (_, 0) => format!("continue: {voters_left} of {voters} voters are left"),
        (_, pause) => format!(
            "continue after at most {}, when {} leads: {voters_left} of {voters} voters are left",
            about(pause),
            name(nodes, leader)
        ),
    };
    let mut pairs = vec![("lost", list(nodes, &reply.lost)), ("writes", writes)];
    if leader != 0 && reply.lease_ms > 0 {
        let lease = about(reply.lease_ms);
        pairs.push(("first write", format!("waits {lease} at most, until the leases of the lost nodes have expired")));
    }
    if leader != 0 && voters_left < voters {
        let returns = match reply.tolerance_returns_ms {
            Some(ms) => format!("returns after about {}, when spares have taken over the lost votes", about(ms)),
            None => {
                "stays reduced until the lost voters return or are replaced: the voter timeout is off, or there are \
                     too few spares"
                    .to_owned()
            }
        };
        pairs.push(("tolerance", returns));
    }
    if !reply.isolated.is_empty() {
        let isolated = list(nodes, &reply.isolated);
        let lease = about(reply.lease_ms);
        pairs.push((
            "isolated",
            format!("{isolated}: without a lease after {lease}, then serving only routes with when_isolated: serve"),
        ));
    }
    pairs
}

fn row(lost: &LostTokens) -> Vec<String> {
    /// The amount by which the admin API reports `unlimited`.
    const UNLIMITED: u64 = 1_000_000_000_000;
    let missing = about(lost.missing_ms);
    vec![
        lost.limit.clone(),
        lost.buckets.to_string(),
        lost.tokens.to_string(),
        match lost.limit_value {
            UNLIMITED.. => format!("{} of unlimited", lost.of_one_bucket),
            amount => format!("{} of {amount}", lost.of_one_bucket),
        },
        match (lost.quota, lost.in_flight) {
            (true, _) => format!("until the window ends, within {missing}"),
            (_, true) => format!("for about {missing}, then these places return"),
            _ => format!("for {missing}"),
        },
    ]
}

/// Formats a duration, rounded up for readability. All these durations are upper bounds.
fn about(ms: u64) -> String {
    let step = match ms {
        ..10_000 => 100,
        10_000..600_000 => 1_000,
        600_000..7_200_000 => 60_000,
        _ => 3_600_000,
    };
    duration::text(ms.div_ceil(step) * step)
}

/// A node's name, or its id if it is not listed.
pub fn name(nodes: &[NodeStatus], id: u64) -> String {
    nodes.iter().find(|node| node.id == id).map_or_else(|| id.to_string(), |node| node.name.clone())
}

fn names(nodes: &[NodeStatus], ids: &[u64]) -> Vec<String> {
    ids.iter().map(|id| name(nodes, *id)).collect()
}

fn list(nodes: &[NodeStatus], ids: &[u64]) -> String {
    if ids.is_empty() { "no node".to_owned() } else { names(nodes, ids).join(", ") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlimited_amount_is_no_number() {
        let share =
            |limit_value| row(&LostTokens { of_one_bucket: 30, limit_value, ..LostTokens::default() }).remove(3);
        assert_eq!([100, 1_000_000_000_000].map(share), ["30 of 100", "30 of unlimited"]);
    }
}
