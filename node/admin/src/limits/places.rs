//! Limits on requests in flight: which places are in use, and the calls that such a limit refuses. The cluster knows
//! only which places a node holds. The node keeps idle ones for later requests, so it must be asked which are in use.

use allowances::CallTokens;
use machine::{Name, Tick, adjustment::AdjustmentAction, allowance::PlaceHolder, member::NodeId};
use pki::problem::Problem;
use proto::admin::Outstanding;
use std::collections::BTreeMap;

/// The places that each node holds and uses. `calls` has the nodes that responded.
pub(crate) fn by_node(holders: &[PlaceHolder], calls: &[(NodeId, CallTokens)], now: Tick) -> Vec<Outstanding> {
    let free_in_ms = |ends: Tick| ends.0.saturating_sub(now.0).div_ceil(1000);
    merge(holders.iter().map(|holder| (holder.node, holder.places, holder.ends.map(free_in_ms))), calls)
}

/// The places in use on all nodes.
pub(crate) fn in_use(nodes: &[Outstanding]) -> u64 {
    nodes.iter().map(|node| node.reserved).fold(0, u64::saturating_add)
}

/// The refusal of a grant, credit or a reset.
pub(crate) fn no_adjustment(name: &Name, action: &AdjustmentAction) -> Problem {
    match action {
        AdjustmentAction::Reset => no_reset(name),
        _ => not_a_quota(name, "only quotas have grants and credit")
            .hint("give the subject more places with `quoratectl limits override --in-flight N`"),
    }
}

/// The refusal of a reset.
pub(crate) fn no_reset(name: &Name) -> Problem {
    not_a_quota(name, "only a quota can be reset")
        .hint("a place is free when its request ends, or soon after its node has lost its lease")
}

/// The refusal of a call that needs a quota.
pub(crate) fn not_a_quota(name: &Name, consequence: &str) -> Problem {
    Problem::refused("not_a_quota", format!("the limit {name:?} counts requests in flight: {consequence}"))
        .hint("`quoratectl limits usage` shows the places that a subject uses now")
}

/// The refusal to list the subjects that are running out.
pub(crate) fn not_listed(name: &Name) -> Problem {
    let message =
        format!("the limit {name:?} counts requests in flight: the cluster does not know which places are in use");
    Problem::refused("in_flight_limit", message).hint(
        "`quoratectl limits usage` asks the nodes about one subject, and failed requests name those without a place",
    )
}

/// `held` has a node, its places, and the milliseconds until they are free if it has lost its lease. A place that cannot
/// be recalled counts as in use, because no other request can take it.
fn merge(held: impl Iterator<Item = (NodeId, u64, Option<u64>)>, calls: &[(NodeId, CallTokens)]) -> Vec<Outstanding> {
    let mut nodes: BTreeMap<NodeId, Outstanding> = BTreeMap::new();
    let empty = |node| Outstanding { node, ..Outstanding::default() };
    for (node, places, free_in_ms) in held.filter(|(_, places, _)| *places > 0) {
        let row = nodes.entry(node).or_insert(empty(node));
        row.amount = row.amount.saturating_add(places);
        row.free_in_ms = row.free_in_ms.max(free_in_ms);
        if free_in_ms.is_some() || calls.iter().all(|(other, _)| *other != node) {
            row.reserved = row.reserved.saturating_add(places);
        }
    }
    for (node, calls) in calls.iter().filter(|(_, calls)| calls.reserved > 0) {
        let row = nodes.entry(*node).or_insert(empty(*node));
        row.reserved = row.reserved.max(calls.reserved);
    }
    nodes.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_in_use_unless_their_node_reports_them_idle() {
        let using = |node, reserved| (node, CallTokens { reserved, ..CallTokens::default() });
        // Node 2 is idle, node 3 does not respond, and node 4 has restarted.
        let held = [(1, 3, None), (2, 2, None), (3, 4, None), (4, 5, Some(900)), (5, 0, None)];
        let nodes = merge(held.into_iter(), &[using(1, 2), using(2, 0), using(4, 0), using(5, 0)]);
        let rows: Vec<_> = nodes.iter().map(|row| (row.node, row.amount, row.reserved, row.free_in_ms)).collect();
        assert_eq!(rows, [(1, 3, 2, None), (2, 2, 0, None), (3, 4, 4, None), (4, 5, 5, Some(900))]);
        assert_eq!(in_use(&nodes), 11);
    }
}
