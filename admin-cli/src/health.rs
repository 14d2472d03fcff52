//! `quoratectl cluster health`, and the problems in `cluster status`. A node judges the cluster. This file only adds the
//! verdict for the case that no node does.

use crate::exit::{Exit, Failure};
use crate::render::{Block, CommandOutput};
use crate::renewal;
use crate::session::Session;
use proto::admin::{HealthProblem, HealthReply, HealthRequest, StatusRequest, cluster_client::ClusterClient};
use proto::health::HealthCode;
use tonic::{Response, Status, transport::Channel};

/// Prints the verdict, and fails unless it is `ok`.
pub async fn run(session: &Session) -> Result<CommandOutput, Failure> {
    let health = verdict(session).await.unwrap_or_else(|failure| {
        let Failure { message, hint, .. } = failure.redacted();
        let problem = HealthCode::NoResponse.problem("", message);
        HealthReply::of(vec![if hint.is_empty() { problem } else { HealthProblem { remedy: hint, ..problem } }])
    });
    let blocks = [Block::Text(format!("The cluster is {}.", health.state))].into_iter().chain(block(&health.problems));
    let output = CommandOutput::new(health.clone(), blocks.collect());
    let Some(worst) = health.problems.first() else { return Ok(output) };
    session.printer.answer(&output)?;
    // A monitor may run no other command, and its certificate must not expire while the cluster is degraded.
    if !matches!(worst.kind(), Some(HealthCode::NoResponse | HealthCode::NoLeader)) {
        renewal::renew_if_due(session).await;
    }
    Err(Failure::new(Exit::Refused, "unhealthy", format!("the cluster is {}", health.state), ""))
}

/// The verdict of the first node that has one; `None` if all deny the method, as older releases do. With `is_unproved`,
/// the node need not prove that it is a voter.
pub async fn ask(session: &Session, is_unproved: bool) -> Result<Option<HealthReply>, Failure> {
    let call = async |channel| ClusterClient::new(channel).health(HealthRequest {}).await;
    for _ in session.client.endpoints() {
        match read(session, is_unproved, call).await {
            Err(failure) if failure.exit == Exit::NotPermitted => session.client.elsewhere(),
            reply => return reply.map(Some),
        }
    }
    Ok(None)
}

/// The problems for people; `None` if there are none.
pub fn block(problems: &[HealthProblem]) -> Option<Block> {
    let lines = problems.iter().map(|HealthProblem { code, severity, message, remedy, .. }| {
        format!("{severity} ({code}): {message}\n  remedy: {remedy}\n")
    });
    (!problems.is_empty()).then(|| Block::Text(lines.collect()))
}

async fn verdict(session: &Session) -> Result<HealthReply, Failure> {
    let (health, unproved) = match ask(session, false).await {
        // Without a majority, no node can prove its membership.
        Err(failure) if failure.is_no_leader() => (ask(session, true).await?, Some(failure)),
        health => (health?, None),
    };
    let mut problems = match health {
        Some(health) => health.problems,
        None => {
            // This fails too if the operator is the one that is denied.
            let status = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
            read(session, unproved.is_some(), status).await?;
            vec![HealthCode::OlderRelease.problem("", "the nodes that respond cannot judge their health".to_owned())]
        }
    };
    // No write would have been accepted, whatever a node without a proof says.
    if let Some(failure) = unproved.filter(|_| !problems.iter().any(HealthProblem::is_critical)) {
        problems.push(HealthCode::NoLeader.problem("", failure.message));
    }
    Ok(HealthReply::of(problems))
}

async fn read<T>(
    session: &Session,
    is_unproved: bool,
    call: impl AsyncFn(Channel) -> Result<Response<T>, Status>,
) -> Result<T, Failure> {
    if is_unproved { session.client.read_unproved(call).await } else { session.client.read(call).await }
}
