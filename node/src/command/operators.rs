//! `quorate operators create`: creates an operator when no operator's certificate is left. A user who can read a
//! voter's data directory has the key of the cluster's CA, and with it the power of an admin. This command adds no
//! power: it does in one step what that user could do anyway, and the audit log shows it as the node's own action.

use crate::{
    command::init::{OperatorContext, write_context},
    config::NodeConfig,
    directory::{DirectoryError, shared_store},
};
use clock::SystemClock;
use machine::{Actor, Command, Name, Outcome, Proposal, RequestId, Wall, operator::Role};
use pki::{OPERATOR_LIFE, PkiError, authority, dial::dial_with, identity::NodeIdentity, random, trust::Trust};
use proto::peer::{ProposeRequest, leader_client::LeaderClient};
use std::{
    path::{Path, PathBuf},
    time::Duration,
};
use storage::layout;

/// How long to look for the leader: an election takes less than a second.
const PATIENCE: Duration = Duration::from_secs(15);
/// Timeout for one node's response.
const ANSWER: Duration = Duration::from_secs(5);
/// The delay between attempts.
const PAUSE: Duration = Duration::from_millis(300);

/// Why the operator could not be created.
#[derive(Debug, thiserror::Error)]
pub enum OperatorsError {
    /// A key or certificate error.
    #[error(transparent)]
    Pki(#[from] PkiError),
    /// The data directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The request is invalid or cannot be carried out on this node.
    #[error("{0}")]
    Request(String),
}

/// Creates an operator through the node that runs on this machine. Returns the path of its context.
///
/// # Errors
/// [`OperatorsError`]. Either nothing has changed, or the response was lost and the message says so.
pub async fn create(
    settings: &NodeConfig,
    name: &str,
    role: Role,
    context_dir: Option<PathBuf>,
    clock: SystemClock,
) -> Result<PathBuf, OperatorsError> {
    let request = |what: String| OperatorsError::Request(what);
    let name = Name::new(name).map_err(|error| request(format!("the operator {name:?}: {error}")))?;
    let folder = &settings.data_dir;
    let identity = NodeIdentity::load(&layout::identity(folder))?
        .ok_or_else(|| request(format!("{}: is not the data directory of a node", folder.display())))?;
    let context_dir = settings.context_folder(context_dir.unwrap_or_else(|| name.as_str().into())).map_err(request)?;
    let store = shared_store(settings)?;
    let authority = store.authorities_held()?.into_iter().next().ok_or_else(|| {
        request(format!("{}: this node does not hold the cluster's CA key: run this on a voter", folder.display()))
    })?;
    let (key, csr) = authority::request()?;
    let signed = authority.sign_operator(&csr, &name, OPERATOR_LIFE, clock.utc_ms())?;
    let command = Command::CreateOperator {
        name: name.clone(),
        role,
        certificate_sha256: signed.sha256,
        not_after: Wall(signed.not_after_ms),
    };
    let proposal = Proposal {
        request: RequestId { issued: Wall(clock.utc_ms()), random: u128::from_be_bytes(random()?) },
        actor: Actor::Node(identity.node),
        command,
    };
    let trust = Trust::load(store)?;
    match propose(settings, &trust, &proposal).await.map_err(request)? {
        Outcome::Refused(refusal) => return Err(request(refusal.to_string())),
        Outcome::Done { .. } | Outcome::Admitted { .. } => {}
    }
    let ca_pem = trust.store().authorities()?;
    Ok(write_context(
        &context_dir,
        &OperatorContext {
            cluster: identity.cluster,
            operator: &name,
            endpoint: &settings.cluster.advertise,
            voter_key: &authority::public_key_of_private(&trust.store().node_key_pem()?)?,
            ca_pem: &ca_pem,
            certificate_pem: &signed.pem,
            key_pem: &key,
        },
    )?)
}

/// Proposes to the leader, found through the node on this machine. Retries use the same request id, so the command is
/// applied once.
async fn propose(settings: &NodeConfig, trust: &Trust, proposal: &Proposal) -> Result<Outcome, String> {
    let proposal = raft::codec::encode(proposal).map_err(|error| error.to_string())?;
    let request = ProposeRequest { proposal, timeout_ms: millis(ANSWER), fence_timeout_ms: millis(ANSWER) };
    let own = settings.cluster.advertise.clone();
    let (mut address, mut why) = (own.clone(), String::new());
    let trying = async {
        loop {
            match ask(&address, trust, request.clone()).await {
                Ok(Ok(outcome)) => return outcome,
                Ok(Err(leader)) => address = if leader.is_empty() { own.clone() } else { leader },
                Err(error) => {
                    why = format!("{address}: {error}");
                    address.clone_from(&own);
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(PATIENCE, trying).await;
    outcome.map_err(|_| {
        format!(
            "the cluster did not respond within {} s: the node on this machine and a majority of the voters must be running ({why})",
            PATIENCE.as_secs()
        )
    })
}

/// Proposes to one node. Returns the outcome, or the leader's address if that node is not the leader.
async fn ask(address: &str, trust: &Trust, request: ProposeRequest) -> Result<Result<Outcome, String>, String> {
    let channel = dial_with(address.to_owned(), (*trust.tls().client).clone(), ANSWER).await?;
    let asked = tokio::time::timeout(ANSWER * 2, LeaderClient::new(channel).propose(request)).await;
    let reply = asked.map_err(|_| "timed out".to_owned())?.map_err(|status| status.message().to_owned())?;
    let reply = reply.into_inner();
    if reply.not_leader {
        return Ok(Err(reply.leader_address));
    }
    if reply.outcome.is_empty() {
        return Err(format!("not done: {:?}", reply.declined()));
    }
    raft::codec::decode(&reply.outcome).map(Ok).map_err(|error| error.to_string())
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}

/// The command's output.
#[must_use]
pub fn report(context: &Path, role: Role) -> String {
    format!(
        "An operator with the role {} was created; the audit log names this node as the actor. Its context:\n\n  {}\n\n  \
         quoratectl --context {} cluster status\n",
        role.as_str(),
        context.display(),
        context.display()
    )
}
