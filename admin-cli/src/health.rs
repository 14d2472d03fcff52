//! `quoratectl cluster health` and `accept-rejections`, and the problems in `cluster status`. A node judges the cluster.
//! This file only adds the verdict for the case that no node does.

use crate::client::NOT_VOUCHED;
use crate::exit::{Exit, Failure};
use crate::render::{Block, CommandOutput, Tone};
use crate::renewal;
use crate::session::Session;
use proto::admin::{AcceptRejectionsRequest, HealthProblem, HealthReply, HealthRequest, cluster_client::ClusterClient};
use proto::health::HealthCode;

/// Prints the verdict, and fails unless it is `ok`.
pub async fn run(session: &Session) -> Result<CommandOutput, Failure> {
    let verdict = verdict(session).await.map_err(Failure::redacted);
    // A node has responded, so the fault may be the context's alone.
    let unwelcome =
        verdict.as_ref().err().filter(|it| it.exit == Exit::NotPermitted || it.kind == NOT_VOUCHED).cloned();
    let mut health = verdict.unwrap_or_else(|Failure { message, hint, .. }| {
        let problem = HealthCode::NoResponse.problem("", message);
        HealthReply::of(vec![if hint.is_empty() { problem } else { HealthProblem { remedy: hint, ..problem } }])
    });
    if let Some(failure) = unwelcome {
        "unknown".clone_into(&mut health.state);
        let text = "The cluster's health is unknown, because this context cannot ask for it.".to_owned();
        session.printer.answer(&CommandOutput::new(health, vec![Block::Text(text)]))?;
        return Err(failure);
    }
    let verdict = (Tone::of_state(&health.state), format!("The cluster is {}.", health.state));
    let blocks = [Block::Lines(vec![verdict])].into_iter().chain(block(&health.problems));
    let output = CommandOutput::new(health.clone(), blocks.collect());
    let Some(worst) = health.problems.first() else { return Ok(output) };
    session.printer.answer(&output)?;
    // A monitor may run no other command, and its certificate must not expire while the cluster is degraded.
    if !matches!(worst.kind(), Some(HealthCode::NoResponse | HealthCode::NoLeader)) {
        renewal::renew_if_due(session).await;
    }
    Err(Failure::new(Exit::Refused, "unhealthy", format!("the cluster is {}", health.state), ""))
}

/// Ends the warning `route_harmed` of a revision. The call is idempotent, so it needs no request id.
pub async fn accept_rejections(session: &Session, revision: u64) -> Result<CommandOutput, Failure> {
    let call =
        async |channel| ClusterClient::new(channel).accept_rejections(AcceptRejectionsRequest { revision }).await;
    let reply = session.client.read(call).await?;
    let notice = |node: &String| format!("note: {node} did not confirm this: repeat it if the warning stays");
    let notices = Vec::from_iter(reply.unconfirmed_nodes.iter().map(notice));
    let text = format!("Health does not warn of the rejections that revision {revision} causes.");
    Ok(CommandOutput::new(reply, vec![Block::Text(text)]).with_notices(notices))
}

/// A node's verdict. With `is_unproved`, the node need not prove that it is a voter.
pub async fn ask(session: &Session, is_unproved: bool) -> Result<HealthReply, Failure> {
    let call = async |channel| ClusterClient::new(channel).health(HealthRequest {}).await;
    if is_unproved { session.client.read_unproved(call).await } else { session.client.read(call).await }
}

/// The problems for people, with each remedy once; `None` if there are none.
pub fn block(problems: &[HealthProblem]) -> Option<Block> {
    let lines = problems.chunk_by(|one, next| one.remedy == next.remedy).flat_map(|alike| {
        let line = |one: &HealthProblem| {
            (Tone::of_state(&one.severity), format!("{} ({}): {}", one.severity, one.code, one.message))
        };
        alike.iter().map(line).chain(alike.first().map(|one| (Tone::Plain, format!("  remedy: {}", one.remedy))))
    });
    (!problems.is_empty()).then(|| Block::Lines(lines.collect()))
}

async fn verdict(session: &Session) -> Result<HealthReply, Failure> {
    let (health, unproved) = match ask(session, false).await {
        // Without a majority, no node can prove its membership.
        Err(failure) if failure.is_no_leader() => (ask(session, true).await?, Some(failure)),
        health => (health?, None),
    };
    let mut problems = health.problems;
    // No write would have been accepted, whatever a node without a proof says.
    if let Some(failure) = unproved.filter(|_| !problems.iter().any(HealthProblem::is_critical)) {
        problems.push(HealthCode::NoLeader.problem("", failure.message));
    }
    Ok(HealthReply::of(problems))
}
