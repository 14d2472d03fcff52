//! `quoratectl ca`: the cluster's CAs. A rotation also updates the context, so that this operator still trusts the
//! nodes.

use crate::command_line::CaVerb;
use crate::context::TrustChange;
use crate::exit::{Exit, Failure};
use crate::file;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::written::Written;
use proto::admin::ca_client::CaClient;
use proto::admin::{CaFinishRequest, CaRotateRequest, CaStatusReply, CaStatusRequest};
use serde::Serialize;
use std::path::Path;

/// Digest characters to display: enough to distinguish a few CAs.
const DIGEST_SHOWN: usize = 16;

/// Runs a `ca` subcommand.
pub async fn run(session: &Session, verb: CaVerb) -> Result<CommandOutput, Failure> {
    match verb {
        CaVerb::Status => {
            let call = async |channel| CaClient::new(channel).status(CaStatusRequest {}).await;
            let reply = session.client.read(call).await?;
            let tables = tables(&reply);
            Ok(CommandOutput::new(CaStatusData::from(reply), tables)
                .with_node_names(&crate::members::names(session).await))
        }
        CaVerb::Export { out } => export(session, out.as_deref()).await,
        CaVerb::Rotate { finish: false, .. } => rotate(session, RotationStep::Begin).await,
        CaVerb::Rotate { finish: true, force } => {
            session.confirm("Stop trusting the previous CA? Certificates that it signed will be rejected.")?;
            rotate(session, RotationStep::Finish { force }).await
        }
    }
}

async fn export(session: &Session, out: Option<&Path>) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        authorities_pem: String,
    }
    let authorities_pem = session.client.authorities_pem().await?;
    if authorities_pem.is_empty() {
        let message = "no voter names the cluster's CAs: the CA is external, or the voters run an older release";
        let hint = "copy pki/authorities.pem from the data directory of a node";
        return Err(Failure::new(Exit::Refused, "not_found", message, hint));
    }
    let text = match out {
        Some(out) => {
            file::replace(out, authorities_pem.as_bytes(), 0o644)?;
            format!("The cluster's CAs are in {}.", out.display())
        }
        None => authorities_pem.trim_end().to_owned(),
    };
    Ok(CommandOutput::new(Data { authorities_pem }, vec![Block::Text(text)]))
}

#[derive(Clone, Copy)]
enum RotationStep {
    Begin,
    Finish { force: bool },
}

async fn rotate(session: &Session, step: RotationStep) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        #[serde(flatten)]
        status: CaStatusData,
        context_updated: Option<String>,
        #[serde(flatten)]
        written: Written,
    }
    let reply = session
        .client
        .write("quoratectl ca status", async |channel, write| {
            let (write, mut client) = (Some(write), CaClient::new(channel));
            match step {
                RotationStep::Begin => client.rotate(CaRotateRequest { write }).await,
                RotationStep::Finish { force } => client.finish(CaFinishRequest { write, force }).await,
            }
        })
        .await?;
    let (done, trust) = match step {
        RotationStep::Begin => (
            "A new CA signs from now on, and nodes renew their certificates with it. \
             The previous CA stays trusted until `quoratectl ca rotate --finish`.",
            TrustChange::Also,
        ),
        RotationStep::Finish { .. } => ("The previous CA is no longer trusted.", TrustChange::Only),
    };
    let written = Written::from_answer(reply.result)?;
    let notices = written.notices();
    // The cluster has already changed, so a failure to update the context must not look like a failed rotation.
    let updated = match session.context.stored_authorities.trust(&reply.authorities_pem, trust) {
        Ok(updated) => updated.map(|path| path.display().to_string()),
        Err(failure) => {
            let text = format!("warning: the trusted CAs of the context were not updated: {}", failure.message);
            session.printer.notice(&text);
            None
        }
    };
    let status = reply.status.unwrap_or_default();
    let mut people = vec![Block::Text(done.into())];
    people.extend(tables(&status));
    if let Some(path) = &updated {
        people.push(Block::Text(format!(
            "The trusted CAs in {path} are updated. Other contexts learn them with their next command. \
             Before the next rotation, refresh PEM files with `quoratectl ca export --out FILE`."
        )));
    }
    people.push(Block::Text(written.sentence()));
    let data = Data { status: status.into(), context_updated: updated, written };
    Ok(CommandOutput::new(data, people).with_node_names(&crate::members::names(session).await).with_notices(notices))
}

#[derive(Serialize)]
struct CaStatusData {
    authorities: Vec<AuthorityData>,
    nodes: Vec<NodeCertificateData>,
}

#[derive(Serialize)]
struct AuthorityData {
    sha256: String,
    phase: String,
    added_at: Option<String>,
    expires_at: Option<String>,
}

#[derive(Serialize)]
struct NodeCertificateData {
    node: u64,
    reachable: bool,
    authority_sha256: String,
    expires_at: Option<String>,
}

impl From<CaStatusReply> for CaStatusData {
    fn from(reply: CaStatusReply) -> Self {
        let authorities = reply
            .authorities
            .into_iter()
            .map(|authority| AuthorityData {
                sha256: authority.sha256,
                phase: authority.phase,
                added_at: moment::text(authority.added_at_ms),
                expires_at: moment::text(authority.expires_at_ms),
            })
            .collect();
        let nodes = reply
            .nodes
            .into_iter()
            .map(|node| NodeCertificateData {
                node: node.node,
                reachable: node.reachable,
                authority_sha256: node.authority_sha256,
                expires_at: moment::text(node.expires_at_ms),
            })
            .collect();
        Self { authorities, nodes }
    }
}

fn tables(reply: &CaStatusReply) -> Vec<Block> {
    let authorities = reply
        .authorities
        .iter()
        .map(|authority| {
            vec![
                digest(&authority.sha256),
                authority.phase.clone(),
                moment::text_or(authority.added_at_ms, "-"),
                moment::text_or(authority.expires_at_ms, "never"),
            ]
        })
        .collect();
    let nodes = reply
        .nodes
        .iter()
        .map(|node| {
            vec![
                node.node.to_string(),
                if node.reachable { "yes" } else { "no" }.into(),
                digest(&node.authority_sha256),
                moment::text_or(node.expires_at_ms, "-"),
            ]
        })
        .collect();
    vec![
        Block::Table(vec!["CA", "PHASE", "ADDED", "EXPIRES"], authorities, "no CAs"),
        Block::Table(vec!["NODE", "REACHABLE", "SIGNED BY", "CERTIFICATE EXPIRES"], nodes, "no nodes"),
    ]
}

fn digest(sha256: &str) -> String {
    if sha256.is_empty() { "-".into() } else { sha256.chars().take(DIGEST_SHOWN).collect() }
}
