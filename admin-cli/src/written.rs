//! The result of every write: the revision, each node's confirmation state, and the elapsed time.

use crate::exit::Failure;
use crate::render::{Block, CommandOutput};
use proto::admin::{FenceNode, WriteResult};
use serde::Serialize;

/// The part of the response that all writes share.
#[derive(Clone, Debug, Serialize)]
pub struct Written {
    /// The cluster revision that includes the write.
    pub revision: u64,
    #[serde(skip_serializing_if = "String::is_empty")]
    cluster_name: String,
    fence: Vec<FenceNode>,
    elapsed_ms: u64,
    /// Follow-up advice from the cluster.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notices: Vec<String>,
}

impl Written {
    /// Converts a response's write result. Fails if it is missing.
    pub fn from_answer(result: Option<WriteResult>) -> Result<Self, Failure> {
        result.map(Self::from).ok_or_else(|| Failure::malformed("result of the write"))
    }

    /// Adds the cluster's notices about the previous write of the same command.
    pub fn after(self, previous: Option<Self>) -> Self {
        let mut notices = previous.map(|previous| previous.notices).unwrap_or_default();
        notices.extend(self.notices);
        Self { notices, ..self }
    }

    /// Summarizes the result in one sentence.
    pub fn sentence(&self) -> String {
        let took = format!("({} ms)", self.elapsed_ms);
        let of = if self.cluster_name.is_empty() { "" } else { " of " };
        let revision = format!("Revision {}{of}{}", self.revision, self.cluster_name);
        if self.fence.is_empty() {
            return format!("{revision}, committed; did not wait for the nodes {took}.");
        }
        let applied = self.fence.iter().filter(|node| node.state == "applied").count();
        if applied == self.fence.len() {
            let nodes = if applied == 1 { "the only node".into() } else { format!("all {applied} nodes") };
            return format!("{revision}, enforced by {nodes} {took}.");
        }
        let expired: Vec<String> = self.fence.iter().filter(|node| node.state == "expired").map(name).collect();
        let without = match expired.as_slice() {
            [] => String::new(),
            [one] => format!("; {one} did not confirm it, and serves no request until it has it"),
            several => format!("; {} did not confirm it, and serve no request until they have it", several.join(", ")),
        };
        format!("{revision}, enforced by {applied} of {} nodes{without} {took}.", self.fence.len())
    }

    /// Warnings about nodes that serve without a lease, followed by the cluster's notices. A pending node is no warning:
    /// it fails the command.
    pub fn notices(&self) -> Vec<String> {
        let what = "is cut off, and may still serve routes with `when_isolated: serve` using the previous state";
        let isolated = self.fence.iter().filter(|node| node.state == "serving_isolated");
        isolated
            .map(|node| format!("warning: {} {what}", name(node)))
            .chain(self.notices.iter().map(|notice| format!("warning: {notice}")))
            .collect()
    }

    /// A table of each node's confirmation state.
    pub fn table(&self) -> Block {
        let rows = self.fence.iter().map(|node| vec![name(node), node.state.clone()]).collect();
        Block::Table(vec!["NODE", "STATE"], rows, "")
    }

    /// Builds the complete output for a write that returns nothing else.
    pub fn answer(self, done: impl Into<String>) -> CommandOutput {
        let people = vec![Block::Text(done.into()), Block::Text(self.sentence())];
        let notices = self.notices();
        CommandOutput::new(self, people).with_notices(notices)
    }
}

fn name(node: &FenceNode) -> String {
    crate::members::name(node.node, &node.name)
}

impl From<WriteResult> for Written {
    fn from(result: WriteResult) -> Self {
        let WriteResult { revision, cluster_name, fence, elapsed_ms, notices } = result;
        Self { revision, cluster_name, fence, elapsed_ms, notices }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin;

    fn written(states: &[&str]) -> Written {
        let fence = (1..)
            .zip(states)
            .map(|(node, state)| admin::FenceNode { node, state: (*state).to_owned(), name: String::new() })
            .collect();
        WriteResult { revision: 7, fence, elapsed_ms: 3, ..WriteResult::default() }.into()
    }

    #[test]
    fn summary_counts_the_nodes_that_enforce_the_write() {
        assert_eq!(written(&[]).sentence(), "Revision 7, committed; did not wait for the nodes (3 ms).");
        assert_eq!(written(&["applied"; 3]).sentence(), "Revision 7, enforced by all 3 nodes (3 ms).");
        assert_eq!(written(&["applied", "pending"]).sentence(), "Revision 7, enforced by 1 of 2 nodes (3 ms).");
        assert_eq!(
            written(&["applied", "expired", "pending"]).sentence(),
            "Revision 7, enforced by 1 of 3 nodes; node 2 did not confirm it, and serves no request until it has it (3 ms)."
        );
    }

    #[test]
    fn notices_of_previous_writes_are_kept() {
        let with = |notice: &str| Written { notices: vec![notice.to_owned()], ..written(&[]) };
        let last = with("second").after(Some(with("first").after(None)));
        assert_eq!(last.notices(), ["warning: first", "warning: second"]);
    }

    #[test]
    fn only_nodes_that_serve_without_a_lease_cause_a_warning() {
        assert!(written(&["applied", "expired"]).notices().is_empty());
        assert_eq!(
            written(&["applied", "pending", "expired", "serving_isolated"]).notices(),
            ["warning: node 4 is cut off, and may still serve routes with `when_isolated: serve` \
                 using the previous state",]
        );
    }
}
