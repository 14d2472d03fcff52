//! Reports a key's last use across all nodes, and finishes a rotation once the previous secret is no longer used.

use super::keys;
use crate::exit::Failure;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use crate::{duration, moment};
use proto::admin::{FinishRotationRequest, KeyInfo, KeyUsesRequest, NodeKeyUses};
use serde::Serialize;
use std::time::Duration;

/// A key's usage, aggregated over all nodes.
#[derive(Serialize)]
pub(super) struct ClusterKeyUses {
    /// When the current secret was last presented to any node since that node's start; `None` if it was not.
    last_used_at: Option<String>,
    /// The same for the previous secret, during a rotation's overlap.
    previous_last_used_at: Option<String>,
    /// The time since which all nodes have usage records; `None` if a node is unreachable.
    known_since: Option<String>,
    /// Names of unreachable nodes.
    silent: Vec<String>,
    /// The day of the key's last use, if the cluster has recorded a later one than the nodes know of.
    #[serde(skip)]
    recorded_day: Option<String>,
    /// The time since which the cluster has recorded no use, if that is further back than the nodes know.
    #[serde(skip)]
    unused_since: Option<String>,
}

/// The date of an instant, in UTC. `None` for 0.
pub(super) fn day(ms: u64) -> Option<String> {
    moment::text(ms)?.split('T').next().map(str::to_owned)
}

/// Fetches the key's usage from the nodes.
pub(super) async fn ask(session: &Session, key: &KeyInfo) -> Result<ClusterKeyUses, Failure> {
    let request = KeyUsesRequest { id: key.id.clone() };
    let reply = session.client.read(async |channel| keys(channel).uses(request.clone()).await).await?;
    Ok(ClusterKeyUses::of(key, &reply.nodes))
}

impl ClusterKeyUses {
    fn of(key: &KeyInfo, nodes: &[NodeKeyUses]) -> Self {
        let last = |of: fn(&NodeKeyUses) -> u64| moment::text(nodes.iter().map(of).max().unwrap_or(0));
        let silent: Vec<String> = nodes.iter().filter(|node| node.unreachable).map(|node| node.name.clone()).collect();
        let known = nodes.iter().map(|node| node.known_since_ms).max().filter(|_| silent.is_empty());
        let latest_ms = nodes.iter().map(|node| node.current_ms.max(node.previous_ms)).max().unwrap_or(0);
        let is_further = known.is_some_and(|known| key.unused_since_ms < known) && latest_ms == 0;
        Self {
            recorded_day: day(key.last_used_day_ms).filter(|_| latest_ms < key.last_used_day_ms),
            unused_since: moment::text(key.unused_since_ms).filter(|_| is_further),
            last_used_at: last(|node| node.current_ms),
            previous_last_used_at: last(|node| node.previous_ms),
            known_since: known.and_then(moment::text),
            silent,
        }
    }

    /// Label and value pairs for human-readable output.
    pub(super) fn pairs(&self) -> Vec<(&'static str, String)> {
        let unused = match (self.unused_since.as_ref().or(self.known_since.as_ref()), self.silent.as_slice()) {
            (Some(since), _) => format!("not since {since}"),
            (None, silent) => format!("unknown: no response from {}", silent.join(", ")),
        };
        let mut pairs =
            vec![("last used", self.recorded_day.clone().or_else(|| self.last_used_at.clone()).unwrap_or(unused))];
        pairs.extend(self.previous_last_used_at.clone().map(|at| ("previous secret last used", at)));
        pairs
    }
}

/// Expires the secret that the last rotation replaced.
pub(super) async fn finish_rotation(
    session: &Session,
    id: &str,
    unused_for: Duration,
) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        id: String,
        unused_since: Option<String>,
        #[serde(flatten)]
        written: Written,
    }
    let check = format!("quoratectl keys show {id}; finishing a rotation again is safe");
    let unused_ms = duration::millis(unused_for);
    let reply = session
        .client
        .write(&check, async |channel, write| {
            let request = FinishRotationRequest { write: Some(write), id: id.to_owned(), unused_ms };
            keys(channel).finish_rotation(request).await
        })
        .await?;
    let written = Written::from_answer(reply.result)?;
    let unused_since = moment::text(reply.unused_since_ms);
    let done = match &unused_since {
        Some(since) => {
            format!("The previous secret of key {id} is no longer valid: unused on every node since {since}.")
        }
        None => format!("Key {id} has one secret."),
    };
    let people = vec![Block::Text(done), Block::Text(written.sentence())];
    let notices = written.notices();
    Ok(CommandOutput::new(Data { id: id.to_owned(), unused_since, written }, people).with_notices(notices))
}
