//! Automatic rollback of traffic splits. The leader collects request outcomes on split routes from all nodes. If a new
//! upstream fails more often than its route allows, the leader makes the cluster send the traffic back to the previous
//! upstream. This happens once, and is recorded in the audit log.

mod judge;

use super::{propose, runner::LeaderJob};
use crate::service::local_gateway::LocalGateway;
use gateway::SplitStatus;
use judge::{OutcomeCounts, SplitWindow};
use machine::{Command, Name, split_return::SplitEvidence};
use pki::enrol::Registrar;
use raft::Fence;
use std::{collections::HashMap, time::Duration};
use tokio::time::sleep;

/// How often the leader polls the nodes.
const INTERVAL: Duration = Duration::from_secs(2);

/// Monitors the splits of all routes.
#[derive(Clone)]
pub struct SplitReturns {
    registrar: Registrar,
    local: LocalGateway,
}

/// One part of a split: route, revision of its last change, and upstream.
type SplitPart = (String, u64, String);

impl SplitReturns {
    /// Creates the job without starting it.
    #[must_use]
    pub const fn new(registrar: Registrar, local: LocalGateway) -> Self {
        Self { registrar, local }
    }

    async fn roll_back_split(&self, split: &SplitStatus, evidence: SplitEvidence) {
        let SplitStatus { route, revision, .. } = split;
        tracing::warn!(%route, upstream = %evidence.upstream, requests = evidence.requests, failed = evidence.failed, late = evidence.late,
            "the new upstream of a split is failing: rolling back the split");
        let command = Command::ReturnSplit { route: route.clone(), revision: *revision, evidence };
        // A failed proposal is retried in the next round, because the evidence is still there.
        if let Err(error) = propose(&self.registrar, command, Fence::None).await {
            tracing::warn!(%route, %error, "a split could not be rolled back yet");
        }
    }
}

impl LeaderJob for SplitReturns {
    const NAME: &'static str = "split_rollback";

    /// Rolls back failing splits. A new leader collects its own evidence.
    async fn lead(self) {
        let mut seen: HashMap<SplitPart, SplitWindow> = HashMap::new();
        loop {
            sleep(INTERVAL).await;
            let view = self.registrar.raft().view();
            let registry = &view.registry;
            // This node's gateway knows which splits to monitor. Usually there are none.
            let splits = self.local.running().map(gateway::GatewayHandle::splits).unwrap_or_default();
            if splits.is_empty() {
                seen.clear();
                continue;
            }
            let replies = self.local.ask_all(proto::peer::SplitsRequest {}, LocalGateway::own_splits).await;
            seen.retain(|(route, revision, upstream), _| {
                splits
                    .iter()
                    .any(|of| (of.route.as_str(), of.revision, of.upstream.as_str()) == (route, *revision, upstream))
            });
            for (member, reply) in replies {
                for of in reply.unwrap_or_default().splits {
                    let counts = OutcomeCounts { requests: of.requests, failed: of.failed, late: of.late };
                    let is_watched =
                        splits.iter().any(|split| split.route.as_str() == of.route && split.revision == of.revision);
                    if is_watched {
                        seen.entry((of.route, of.revision, of.upstream)).or_default().note(member.id, counts);
                    }
                }
            }
            seen.values_mut().for_each(SplitWindow::advance);
            for split in splits.iter().filter(|split| !registry.split_returns.contains_key(&split.route)) {
                if let Some(evidence) = judge(split, &seen) {
                    self.roll_back_split(split, evidence).await;
                }
            }
        }
    }
}

/// The evidence against one part of a split, if it justifies a rollback.
fn judge(split: &SplitStatus, seen: &HashMap<SplitPart, SplitWindow>) -> Option<SplitEvidence> {
    let SplitStatus { route, revision, rule, upstream, .. } = split;
    if *upstream == rule.to {
        return None;
    }
    let of = |upstream: &Name| {
        let part = (route.to_string(), *revision, upstream.to_string());
        seen.get(&part).map(SplitWindow::sum).unwrap_or_default()
    };
    let (new, before) = (of(upstream), of(&rule.to));
    let errors = rule.errors.map(|share| share.0);
    judge::should_roll_back(new, before, errors, rule.latency.is_some()).then(|| SplitEvidence {
        upstream: upstream.clone(),
        requests: new.requests,
        failed: new.failed,
        late: new.late,
    })
}
