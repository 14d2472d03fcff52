//! Adds up what the nodes report during a watch, and knows whose requests are missing from the sums.

use proto::admin::{CauseCount, WatchReply};
use proto::judge::WatchedCounts;
use std::collections::BTreeMap;

/// Counts by route.
pub type CountsByRoute = BTreeMap<String, WatchedCounts>;

/// The requests of several routes together.
pub fn pooled<'r>(all: &CountsByRoute, routes: impl IntoIterator<Item = &'r String>) -> WatchedCounts {
    let mut sum = WatchedCounts::default();
    routes.into_iter().filter_map(|route| all.get(route)).for_each(|counts| sum.add(counts));
    sum
}

/// The requests between two sums.
pub fn since(sums: &CountsByRoute, earlier: &CountsByRoute) -> CountsByRoute {
    let mut since = sums.clone();
    for (route, counts) in &mut since {
        let earlier = pooled(earlier, [route]);
        counts.0.iter_mut().for_each(|(cause, requests)| *requests = requests.saturating_sub(earlier.of(cause)));
    }
    since
}

/// A node's list as counts.
pub fn counts(listed: &[CauseCount]) -> WatchedCounts {
    WatchedCounts(listed.iter().map(|one| (one.cause.clone(), one.requests)).collect())
}

/// Turns the nodes' totals into the requests since a moment. A process that reports for the first time starts at its
/// totals, so neither a restart nor a node that was silent brings in earlier requests.
#[derive(Default)]
pub struct OutcomeLedger {
    processes: BTreeMap<u64, BTreeMap<String, LedgerEntry>>,
    /// The nodes of the last report whose requests are not all in the sums, and why.
    gaps: Vec<(String, &'static str)>,
    /// The number of nodes in the last report.
    nodes: usize,
}

#[derive(Default)]
struct LedgerEntry {
    start: WatchedCounts,
    total: WatchedCounts,
    /// Replaces the difference of the other two, for its causes.
    since_revision: WatchedCounts,
}

impl OutcomeLedger {
    /// Takes in the totals of all nodes.
    pub fn add(&mut self, reply: &WatchReply) {
        let gaps = reply.nodes.iter().filter_map(|node| {
            let why = match node.process {
                0 => "does not report its traffic",
                process if !self.processes.contains_key(&process) => "has only begun to report its traffic",
                _ => return None,
            };
            Some((node.node.clone(), why))
        });
        (self.gaps, self.nodes) = (gaps.collect(), reply.nodes.len());
        for node in reply.nodes.iter().filter(|node| node.process != 0) {
            let is_new = !self.processes.contains_key(&node.process);
            let routes = self.processes.entry(node.process).or_default();
            for route in &node.routes {
                let entry = routes.entry(route.route.clone()).or_default();
                entry.total = counts(&route.total);
                // The record of failed requests forgets, so a cause that it has reported once is kept.
                entry.since_revision.0.extend(counts(&route.since_revision).0);
                if is_new {
                    entry.start = entry.total.clone();
                }
            }
        }
    }

    /// Counts from the last totals on.
    pub fn restart(&mut self) {
        self.processes.values_mut().flatten().for_each(|(_, entry)| entry.start = entry.total.clone());
    }

    /// A sentence for each node whose failures may be missing.
    pub fn gaps(&self) -> impl Iterator<Item = String> {
        self.gaps.iter().map(|(node, why)| format!("the node {node} {why}"))
    }

    /// Whether the sums have every request: each node reports, and none has restarted or left.
    pub fn is_complete(&self) -> bool {
        self.gaps.is_empty() && self.processes.len() == self.nodes
    }

    /// The requests since the last restart of the ledger.
    pub fn sums(&self) -> CountsByRoute {
        let mut sums = CountsByRoute::new();
        for (route, LedgerEntry { start, total, since_revision }) in self.processes.values().flatten() {
            let since = total.0.iter().map(|(cause, total)| (cause.clone(), total.saturating_sub(start.of(cause))));
            sums.entry(route.clone()).or_default().add(&WatchedCounts(since.chain(since_revision.0.clone()).collect()));
        }
        sums
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::NodeOutcomes;

    #[test]
    fn a_silent_or_restarted_node_leaves_a_gap() {
        let mut ledger = OutcomeLedger::default();
        for (process, gap, is_complete) in [
            (1, "only begun", false),
            (1, "", true),
            (0, "does not report", false),
            (1, "", true),
            (2, "only begun", false),
            (2, "", false),
        ] {
            let node = NodeOutcomes { process, ..NodeOutcomes::default() };
            ledger.add(&WatchReply { nodes: vec![node], ..WatchReply::default() });
            let told: String = ledger.gaps().collect();
            assert!(told.contains(gap) && told.is_empty() == gap.is_empty(), "{gap}: {told}");
            assert_eq!(ledger.is_complete(), is_complete, "{gap}");
        }
    }
}
