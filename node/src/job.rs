//! The jobs that the leader does for the whole cluster. A job is a module that implements `LeaderJob`, and a line in
//! `start`. `runner` decides when it runs.

mod adjustments;
pub(crate) mod backup;
pub mod canary;
pub(crate) mod certificates;
mod health;
pub mod issuers;
mod key_notices;
mod old_nodes;
mod peer_names;
mod runner;
pub mod split_rollback;
mod usage_notices;
mod webhook;

use crate::{
    config::NodeConfig,
    http_client::OutboundClient,
    service::{health::capacity, key_uses, local_gateway::LocalGateway, traffic::slowness},
};
use machine::{Actor, Command, Outcome, RequestId, Wall};
use pki::{enrol::Registrar, identity::NodeIdentity, private_files::PrivateFiles};
use raft::{CommittedWrite, Fence};
pub(crate) use runner::JobRunner;

/// Starts all jobs. They end when the runner is dropped.
pub(crate) fn start(
    settings: &NodeConfig,
    identity: &NodeIdentity,
    registrar: &Registrar,
    issuers: issuers::IssuerKeys,
    local: &LocalGateway,
    files: PrivateFiles,
) -> JobRunner {
    let (raft, client) = (registrar.raft(), OutboundClient::new(settings.gateway.link_local_upstreams));
    let (mut jobs, findings) = (JobRunner::new(raft.clone()), local.health.findings.clone());
    local.health.configure(settings);
    jobs.add_task(health::export(local.clone()));
    jobs.add_task(health::sample_routes(local.clone()));
    jobs.add_task(capacity::watch(local.clone()));
    jobs.add_task(slowness::watch(local.clone(), files));
    jobs.add_task(key_uses::days::keep(local.clone()));
    jobs.add_task(local.clone().forget_erased());
    jobs.add_task(peer_names::keep(raft.clone(), identity.node));
    let keys = local.health.key_watch.get().cloned().flatten();
    jobs.add(backup::ScheduledBackups::new(registrar.clone(), identity, settings, keys, findings.clone()));
    if let Some(webhook) = webhook::Webhook::new(registrar.clone(), &settings.key_notices, client.clone()) {
        jobs.add_task(webhook.clone().check_secret());
        jobs.add(Some(usage_notices::UsageNotices::new(registrar.clone(), webhook.clone(), findings.clone())));
        jobs.add(Some(key_notices::KeyNotices::new(registrar.clone(), &settings.key_notices, webhook, findings)));
    }
    jobs.add(Some(adjustments::AdjustmentExpiry(registrar.clone())));
    jobs.add(Some(certificates::CertificateJob::new(registrar.clone(), client, &settings.gateway.secret_files)));
    jobs.add(Some(issuers));
    jobs.add(Some(split_rollback::SplitReturns::new(registrar.clone(), local.clone())));
    jobs.add(old_nodes::OldNodeWatch::new(raft.clone(), local.health.findings.clone()));
    jobs.add(Some(canary::Canary::new(local.clone())));
    jobs
}

/// Proposes a command with this node as the actor. A rejection is an error. Cancelling the job does not withdraw the
/// proposal.
pub(crate) async fn propose(registrar: &Registrar, command: Command, fence: Fence) -> anyhow::Result<CommittedWrite> {
    let request = RequestId { issued: Wall(registrar.now_ms()), random: u128::from_be_bytes(pki::random()?) };
    let (raft, actor) = (registrar.raft().clone(), Actor::Node(registrar.node));
    let written = runner::uncancelled(async move { raft.propose(request, actor, command, fence).await }).await?;
    match written.outcome {
        Outcome::Refused(rejection) => Err(rejection.into()),
        _ => Ok(written),
    }
}
