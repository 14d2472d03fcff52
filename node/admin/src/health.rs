//! The one verdict on the cluster's health. This file asks the leader and the nodes, `facts` turns their responses into
//! plain data, and `rules` judges it. The table of problems is `proto::health`.
//!
//! To add a problem, give it a row in that table, a field in `facts` or in the nodes' report, and a rule.

mod facts;
mod rules;

use super::{Admin, ReadFrom, UpgradeReviews};
use facts::HealthFacts;
use futures::future::{BoxFuture, join_all};
use machine::member::{Member, NodeId};
use pki::{ask::ask_members, enrol::Registrar, problem::Problem};
use proto::{
    admin::{AcceptRejectionsReply, HealthReply, NodeEncryption, NodeOutcomes, ResourceInfo},
    peer::{EndHarmRequest, NodeHealthReport, NodeHealthRequest, node_health_client::NodeHealthClient},
};
use raft::Observation;
use rustls_pki_types::CertificateDer;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// How long a node that reports to the leader may take for its own report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The same where a report only adds detail to another response, and the node may be down.
pub(super) const DETAIL_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two observations, while a node or a membership change is catching up.
const OBSERVE_AGAIN: Duration = Duration::from_millis(50);

/// What only this node's gateway, jobs and settings know.
pub trait HealthSource: Send + Sync + 'static {
    /// This node's report.
    fn own_health(&self) -> BoxFuture<'static, NodeHealthReport>;
    /// The requests that each of these routes has had on this node in the last five minutes.
    fn own_route_use(&self, routes: Vec<String>) -> BoxFuture<'static, Vec<u64>>;
    /// How the requests of these routes have ended on this node. Without a watched revision (0), no routes means all.
    fn own_outcomes(&self, routes: Vec<String>, watched_revision: u64) -> BoxFuture<'static, NodeOutcomes>;
    /// Stops blaming rejections on this revision.
    fn end_own_harm(&self, revision: u64) -> BoxFuture<'static, ()>;
    /// Whether a request for this URL or path arrives on the HTTPS port of this node's settings.
    fn serves_with_tls(&self, url: &str) -> bool;
    /// The identity of a client with this chain, or why its handshake fails. `own_ca` is the `client_ca` of
    /// its listener. `None` if no CA applies, or if the chain is empty and may be. May block.
    fn identify_client(
        &self,
        own_ca: Option<&str>,
        chain: &[CertificateDer<'_>],
    ) -> Option<Result<access::ClientCertificate, String>>;
    /// How much more memory this node may use. Blocks.
    fn free_memory_bytes(&self) -> usize;
    /// Where this node keeps its review of an upgrade.
    fn upgrade_reviews(&self) -> &UpgradeReviews;
}

/// The verdict, and the newest revision that took a route away from current traffic.
#[derive(Clone, Debug)]
pub struct ClusterHealth {
    /// As the admin API returns it.
    pub reply: HealthReply,
    /// `None` without the problem `route_lost`.
    pub route_lost_in: Option<u64>,
}

/// The leader's information, after nodes that lag have had time to catch up.
struct SettledObservation {
    observation: Observation,
    /// The end of the log when the wait began. A node that does not enforce it yet stays behind.
    expected_index: u64,
}

/// Judges the cluster from this node. Without `seeks_leader`, it assumes that there is no leader instead of waiting
/// for one.
pub async fn cluster_health(registrar: &Registrar, source: &dyn HealthSource, seeks_leader: bool) -> ClusterHealth {
    let raft = registrar.raft();
    let settled = if seeks_leader { observe_settled(raft).await } else { None };
    let silent = match &settled {
        Some(settled) => settled.observation.members.iter().filter(|one| !one.reachable).map(|one| one.node).collect(),
        None => raft.silent_peers().await,
    };
    let view = raft.view();
    let asked = view.registry.members.values().filter(|member| !member.is_leaving() && !silent.contains(&member.id));
    let reports =
        join_all(asked.map(|member| async move { Some((member.id, report(registrar, source, member).await?)) }));
    let reports: BTreeMap<NodeId, NodeHealthReport> = reports.await.into_iter().flatten().collect();
    let mut facts = HealthFacts::gather(registrar, &view, settled.as_ref(), &silent, reports);
    if let Ok(review) = source.upgrade_reviews().of(&view).await {
        facts.unprotected = review.unprotected.iter().map(|it| format!("{}: {}", it.field, it.message)).collect();
    }
    let route_lost_in = rules::lost_routes(&facts).iter().map(|lost| lost.revision).max();
    let reply = HealthReply { encryption: encryption(&facts), ..HealthReply::of(rules::problems(&facts)) };
    ClusterHealth { reply, route_lost_in }
}

/// The keys of each node that has responded; nothing in a cluster without encryption.
fn encryption(facts: &HealthFacts) -> Vec<NodeEncryption> {
    let reported = facts.nodes.iter().filter_map(|node| {
        Some(NodeEncryption { node: node.name.clone(), key_ids: node.report.as_ref()?.encryption_key_ids.clone() })
    });
    let nodes = Vec::from_iter(reported);
    if nodes.iter().all(|node| node.key_ids.is_empty()) { Vec::new() } else { nodes }
}

impl Admin {
    pub(super) async fn cluster_health(&self) -> HealthReply {
        let is_cut_off = self.reads == ReadFrom::ThisNode && self.raft().local().authority_ms == 0;
        cluster_health(&self.registrar, &*self.health, !is_cut_off).await.reply
    }

    /// Ends `route_harmed` for a revision. Each node keeps that finding in memory, so no write is needed.
    pub(super) async fn end_harm(&self, revision: u64) -> Result<AcceptRejectionsReply, Problem> {
        let newest = self.read().await?.registry.revision;
        if !(1..=newest).contains(&revision) {
            let message = format!("there is no revision {revision}: the newest is {newest}");
            return Err(Problem::new(tonic::Code::NotFound, "not_found", message)
                .hint("`quoratectl cluster health` names the revision"));
        }
        let replies = ask_members(&self.registrar, REPORT_TIMEOUT, |channel| async move {
            match channel {
                Some(channel) => drop(NodeHealthClient::new(channel).end_harm(EndHarmRequest { revision }).await?),
                None => self.health.end_own_harm(revision).await,
            }
            Ok(())
        });
        let silent = replies.await.into_iter().filter(|(_, reply)| reply.is_none());
        Ok(AcceptRejectionsReply { unconfirmed_nodes: silent.map(|(member, _)| member.name.to_string()).collect() })
    }

    /// Notes on each certificate in `resources` which nodes do not serve it. Only they can tell, if its key is in a file
    /// or a variable.
    pub(super) async fn add_unserved(&self, resources: &mut [ResourceInfo]) {
        if resources.iter().all(|resource| resource.certificate.is_none()) {
            return;
        }
        let reports = ask_members(&self.registrar, DETAIL_TIMEOUT, |channel| async move {
            let Some(channel) = channel else { return Ok(self.health.own_health().await) };
            Ok(NodeHealthClient::new(channel).report(NodeHealthRequest {}).await?.into_inner())
        });
        let mut unserved: BTreeMap<String, (Vec<String>, String)> = BTreeMap::new();
        for (member, report) in reports.await {
            for one in report.unwrap_or_default().unserved {
                unserved.entry(one.name).or_insert((Vec::new(), one.reason)).0.push(member.name.to_string());
            }
        }
        for ResourceInfo { name, certificate, .. } in resources {
            let (Some(state), Some((nodes, reason))) = (certificate, unserved.remove(name)) else { continue };
            if state.problem.is_empty() {
                state.problem = format!("not served by {}: {reason}", nodes.join(", "));
            }
            state.not_served_by = nodes;
        }
    }
}

/// `None` if there is no leader. Waits for at most `silence`, and only while something is catching up.
async fn observe_settled(raft: &raft::Handle) -> Option<SettledObservation> {
    let mut observation = observe(raft).await?;
    let (expected_index, until) = (observation.last_index, Instant::now() + raft.timing().silence);
    let is_catching_up = |now: &Observation| {
        !now.settled || now.members.iter().any(|member| member.reachable && member.enforced < expected_index)
    };
    while is_catching_up(&observation) && Instant::now() < until {
        sleep(OBSERVE_AGAIN).await;
        observation = observe(raft).await?;
    }
    Some(SettledObservation { observation, expected_index })
}

async fn observe(raft: &raft::Handle) -> Option<Observation> {
    tokio::select! {
        biased;
        observation = raft.observe() => observation.ok(),
        _ = raft.majority_lost() => None,
    }
}

async fn report(registrar: &Registrar, source: &dyn HealthSource, member: &Arc<Member>) -> Option<NodeHealthReport> {
    if member.id == registrar.node {
        return Some(source.own_health().await);
    }
    let asking = async {
        let channel = registrar.dial(member).await?;
        NodeHealthClient::new(channel).report(NodeHealthRequest {}).await.map(tonic::Response::into_inner)
    };
    timeout(REPORT_TIMEOUT, asking).await.ok()?.ok()
}
