//! Proof of life. Once a minute the leader issues a canary key, checks that every node accepts it, revokes it, and
//! measures the time until the revocation is enforced everywhere. Then every node must reject the key, and must have the
//! same digest of the state after the revocation's log entry.

use super::{propose, runner::LeaderJob};
use crate::service::{health::SharedFindings, local_gateway::LocalGateway};
use access::credential::Credential;
use bytes::Bytes;
use machine::Command;
use metrics::gauge;
use pki::{ask::ask_members, question::ask};
use proto::peer::{CanaryRequest, CanaryState};
use raft::{CommittedWrite, Fence, FenceState};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, sleep_until};

/// The delay of the first round, in which the nodes renew their leases with the new leader.
const FIRST_DELAY: Duration = Duration::from_secs(1);
/// The time between two rounds.
const INTERVAL: Duration = Duration::from_secs(60);
/// Digests take at most one part in this many of a CPU's time, so rounds are rarer if the state is large.
const DIGEST_PART: u32 = 100;
/// How long nodes may take to enforce a write: longer than a lease lasts with the timing `wan`.
const FENCE: Duration = Duration::from_secs(15);
/// How long a node may take for its report, for which it reads its whole state.
const REPORT_TIMEOUT: Duration = Duration::from_secs(30);
/// A running node that sends no digest in this many rounds in a row is a health problem.
const MISSED_MAX: u32 = 3;

/// Runs the rounds while this node leads.
#[derive(Clone)]
pub struct Canary {
    local: LocalGateway,
}

/// One node's report after a write of the canary.
#[derive(Debug)]
struct CanaryReport {
    node: Arc<str>,
    /// Whether the node's gateway runs, and its session has told the leader that it enforces the write.
    claims_to_enforce: bool,
    reply: CanaryState,
}

/// Resets the gauges and the findings that only the leader reports, when it is dropped.
struct CanaryGauges(SharedFindings);

impl Drop for CanaryGauges {
    fn drop(&mut self) {
        gauge!(metric_names::CANARY_SECONDS).set(0.0);
        gauge!(metric_names::STATES_DIFFERING).set(0.0);
        let mut findings = self.0.lock();
        (findings.comparison_due, findings.differing, findings.uncompared) = Default::default();
    }
}

impl LeaderJob for Canary {
    const NAME: &'static str = "canary";

    /// Runs a round a minute. A cancelled round may leave its key issued, until the next leader's round replaces it.
    async fn lead(self) {
        let findings = &self.local.health.findings;
        let _gauges = CanaryGauges(Arc::clone(findings));
        findings.lock().comparison_due = Some(Instant::now());
        let mut missed = BTreeMap::new();
        sleep(FIRST_DELAY).await;
        loop {
            let began = Instant::now();
            let mut next = began + INTERVAL;
            match self.round(&mut missed).await {
                Ok(digest_time) => {
                    next = next.max(began + digest_time.saturating_mul(DIGEST_PART));
                    findings.lock().comparison_due = Some(next);
                }
                Err(error) => tracing::debug!(%error, "the canary was not written"),
            }
            sleep_until(next).await;
        }
    }

    async fn on_every_node(self) {
        gauge!(metric_names::CANARY_LAST_SUCCESS_TIMESTAMP_SECONDS).set(0.0);
        drop(CanaryGauges(Arc::default()));
    }
}

impl Canary {
    pub(crate) const fn new(local: LocalGateway) -> Self {
        Self { local }
    }

    /// Issues and revokes a key, and sets the metrics. Returns how long the nodes took to report their digests.
    /// `missed` counts the rounds in a row in which a running node sent none.
    async fn round(&self, missed: &mut BTreeMap<String, u32>) -> anyhow::Result<Duration> {
        let key = Credential::generate()?;
        let text = key.text();
        let issued = self.write(Command::IssueCanary { id: key.id(), hash: key.hash() }).await?;
        let mut differing = not_enforcing(&self.reports(&issued, &text).await, issued.index, true);

        // If another leader has replaced the key meanwhile, this fails, and the round blames no node.
        let began = Instant::now();
        let revoked = self.write(Command::RevokeCanary { id: key.id() }).await?;
        gauge!(metric_names::CANARY_SECONDS).set(began.elapsed().as_secs_f64());

        let began = Instant::now();
        let reports = self.reports(&revoked, &text).await;
        differing.extend(not_enforcing(&reports, revoked.index, false));
        differing.extend(with_another_digest(&reports));
        differing.sort_unstable();
        differing.dedup();
        gauge!(metric_names::STATES_DIFFERING).set(u32::try_from(differing.len()).unwrap_or(u32::MAX));
        let before = std::mem::take(missed);
        for node in self.without_digest(&revoked, &reports) {
            let rounds = before.get(&node).map_or(1, |rounds| rounds.saturating_add(1));
            missed.insert(node, rounds);
        }
        {
            let mut findings = self.local.health.findings.lock();
            findings.differing = differing.iter().map(ToString::to_string).collect();
            findings.uncompared =
                missed.iter().filter(|(_, rounds)| **rounds >= MISSED_MAX).map(|(node, _)| node.clone()).collect();
        }
        if !differing.is_empty() {
            tracing::error!(
                index = revoked.index,
                nodes = differing.join(", "),
                "the state of some nodes differs from that of the others: see docs/health.md#quoratestatesdiffer"
            );
        }
        if revoked.fence.iter().all(|(_, state)| *state != FenceState::Pending) {
            gauge!(metric_names::CANARY_LAST_SUCCESS_TIMESTAMP_SECONDS).set(seconds(self.local.registrar.now_ms()));
        }
        Ok(began.elapsed())
    }

    /// The names of the nodes that enforce the write, and have not sent their digest of it.
    fn without_digest(&self, written: &CommittedWrite, reports: &[CanaryReport]) -> Vec<String> {
        let view = self.local.registrar.raft().view();
        let has_digest =
            |name: &String| reports.iter().any(|one| *one.node == **name && !one.reply.state_digest.is_empty());
        let enforcing =
            view.registry.members.values().filter(|member| written.fence.contains(&(member.id, FenceState::Applied)));
        enforcing.map(|member| member.name.to_string()).filter(|name| !has_digest(name)).collect()
    }

    /// Proposes a command and waits for its fence.
    async fn write(&self, command: Command) -> anyhow::Result<CommittedWrite> {
        propose(&self.local.registrar, command, Fence::Within(FENCE)).await
    }

    /// The reports of all nodes that respond in time.
    async fn reports(&self, written: &CommittedWrite, key: &str) -> Vec<CanaryReport> {
        let replies = ask_members(&self.local.registrar, REPORT_TIMEOUT, |channel| async move {
            let request = CanaryRequest { index: written.index, key: key.to_owned() };
            let Some(channel) = channel else { return Ok(self.local.own_canary(request).await) };
            ask(channel, request).await
        });
        let reports = replies.await.into_iter().filter_map(|(member, reply)| {
            let reply = reply?;
            let claims_to_enforce = reply.decides_by != 0 && written.fence.contains(&(member.id, FenceState::Applied));
            Some(CanaryReport { node: member.name.as_str().into(), claims_to_enforce, reply })
        });
        reports.collect()
    }
}

/// The nodes that claim to enforce the log entry `index`, although their gateway has an older view or gets the key wrong.
fn not_enforcing(reports: &[CanaryReport], index: u64, is_key_valid: bool) -> Vec<Arc<str>> {
    let is_wrong = |reply: &CanaryState| reply.decides_by < index || reply.accepts_key != is_key_valid;
    let wrong = reports.iter().filter(|report| report.claims_to_enforce && is_wrong(&report.reply));
    wrong.map(|report| Arc::clone(&report.node)).collect()
}

/// The nodes whose digest is not the most common one. A node that has no digest of the entry does not count.
fn with_another_digest(reports: &[CanaryReport]) -> Vec<Arc<str>> {
    let known = reports.iter().filter(|report| !report.reply.state_digest.is_empty());
    let mut counts: BTreeMap<&Bytes, usize> = BTreeMap::new();
    for report in known.clone() {
        *counts.entry(&report.reply.state_digest).or_default() += 1;
    }
    let common = counts.into_iter().max_by_key(|(_, count)| *count).map(|(digest, _)| digest);
    known.filter(|report| Some(&report.reply.state_digest) != common).map(|report| Arc::clone(&report.node)).collect()
}

#[expect(clippy::cast_precision_loss, reason = "metrics are doubles; seconds stay far below 2^53")]
fn seconds(ms: u64) -> f64 {
    (ms / 1000) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: &str, decides_by: u64, accepts_key: bool, digest: &'static str) -> CanaryReport {
        let reply = CanaryState { decides_by, accepts_key, state_digest: digest.into() };
        CanaryReport { node: node.into(), claims_to_enforce: true, reply }
    }

    #[test]
    fn nodes_with_a_minority_digest_are_reported() {
        let differing = |[a, b, c]: [&'static str; 3]| {
            with_another_digest(&[report("n1", 7, false, a), report("n2", 7, false, b), report("n3", 7, false, c)])
        };
        assert!(differing(["x", "x", "x"]).is_empty() && differing(["", "", "x"]).is_empty());
        assert_eq!(differing(["y", "x", "y"]).join(" "), "n2");
        assert_eq!(differing(["x", "y", "z"]).len(), 2);
    }

    #[test]
    fn nodes_that_falsely_claim_to_enforce_a_write_are_reported() {
        let reports = [
            report("rejects", 7, false, ""),
            report("accepts", 8, true, ""),
            report("behind", 6, false, ""),
            CanaryReport { claims_to_enforce: false, ..report("without-lease", 6, true, "") },
        ];
        assert_eq!(not_enforcing(&reports, 7, false).join(" "), "accepts behind");
        assert_eq!(not_enforcing(&reports, 7, true).join(" "), "rejects behind");
    }
}
