//! The joining node's side of a join. The node creates a key, signs its request with the join token, and sends it to a
//! peer whose certificate chains to the CA that the token names. It accepts only a response that provably comes from a
//! member: a removed node can neither reuse the request nor forge a response. The data directory counts as new until
//! the last file is written, and a retry sends the same request.

use super::MESSAGE_BYTES_MAX;
use crate::{
    PkiError, authority,
    certificate::{CertificateSubject, is_signed_by, read_all, speaker},
    dial::{PinnedError, dial_pinned},
    identity::{KnownPeer, NodeIdentity, Origin},
    pending::Pending,
    random,
    store::Store,
    token::JoinToken,
    trust::authorities_from_pem,
};
use clock::SystemClock;
use machine::{Name, member::MemberSpec};
use prost::Message;
use proto::{
    admin::Problem,
    peer::{JoinAnswer, JoinRequest, JoinStatement, PeerAddress, enrol_client::EnrolClient},
};
use serde::{Deserialize, Serialize};
use std::{path::Path, time::Duration};
use tonic::{Code, Status};
use zeroize::{Zeroize, Zeroizing};

/// How long dialing one peer may take.
const DIAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for one peer's response, long enough to cover an election.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between rounds over all peers.
const PAUSE: Duration = Duration::from_secs(1);

/// The parameters of a join.
#[derive(Clone, Debug)]
pub struct Join {
    /// `host:port` of the cluster listeners of members, at least one.
    pub peers: Vec<String>,
    /// The token that signs the join request.
    pub token: JoinToken,
    /// Whether to join as a learner, which never votes unless promoted.
    pub learner: bool,
    /// How long to keep retrying.
    pub patience: Duration,
}

/// Why a join failed.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The cluster rejected the join.
    #[error("the cluster rejected the request: {0}")]
    Refused(String),
    /// No peer responded in time.
    #[error("no node of the cluster could be reached: {0}")]
    Unreachable(String),
    /// The cluster's response is inconsistent.
    #[error("the cluster's response cannot be used: {0}")]
    Answer(String),
    /// This node's keys or files cannot be used.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

/// A join in progress. Persisted so that a retry sends the same request.
#[derive(Serialize, Deserialize)]
struct PendingJoin {
    /// The token's public key.
    token: String,
    name: Name,
    random: String,
    issued_ms: u64,
    key_pem: String,
}

impl Drop for PendingJoin {
    fn drop(&mut self) {
        self.key_pem.zeroize();
    }
}

/// Joins, and writes everything that the node needs; `node.json` last.
///
/// # Errors
/// [`JoinError`]; the directory stays new.
pub async fn join(
    spec: &MemberSpec,
    store: &Store,
    identity_file: &Path,
    join: &Join,
    clock: SystemClock,
) -> Result<NodeIdentity, JoinError> {
    let (begun, reply) = admission(spec, store, join, false, clock).await?;
    let identity = accept(spec, store, &begun, reply)?;
    identity.save(identity_file)?;
    store.forget_joining()?;
    Ok(identity)
}

/// Reserves a node id in a cluster with an external CA, and persists the pending identity until the certificate
/// arrives.
///
/// # Errors
/// [`JoinError`]; the directory stays new.
pub async fn reserve(spec: &MemberSpec, store: &Store, join: &Join, clock: SystemClock) -> Result<Pending, JoinError> {
    let (begun, reply) = admission(spec, store, join, true, clock).await?;
    if !reply.certificate_pem.is_empty() {
        return Err(JoinError::Answer("it contains a certificate, although none was requested".to_owned()));
    }
    authorities_from_pem(&reply.authorities_pem)?;
    let mut pending = Pending::new(identity(spec, &reply)?, reply.authorities_pem, &begun.key_pem);
    pending.token = Some(begun.token.clone());
    pending.save(store)?;
    store.forget_joining()?;
    Ok(pending)
}

/// Retries all peers until the cluster admits or rejects this node, or the timeout passes.
async fn admission(
    spec: &MemberSpec,
    store: &Store,
    join: &Join,
    signed_outside: bool,
    clock: SystemClock,
) -> Result<(PendingJoin, JoinAnswer), JoinError> {
    let mut begun = begin(spec, store, join, clock, None)?;
    let mut pause = tokio::time::interval(PAUSE);
    pause.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let deadline = tokio::time::Instant::now() + join.patience;
    let mut why = String::new();
    loop {
        pause.tick().await;
        // A removed node may send any response, so a rejection counts only if no other peer admits this node.
        let (mut refusal, mut full) = (None, None);
        for peer in &join.peers {
            let request = request(spec, join, signed_outside, &begun)?;
            match ask(peer, &join.token, request).await {
                Ok(reply) => return Ok((begun, reply)),
                Err(JoinAttempt::Again(error)) => why = format!("{peer}: {error}"),
                Err(JoinAttempt::Full(error)) => why.clone_from(full.insert(error)),
                Err(JoinAttempt::Outdated(cluster_ms)) if cluster_ms > 0 => {
                    begun = begin(spec, store, join, clock, Some(cluster_ms))?;
                    "this machine's clock differs from the cluster's".clone_into(&mut why);
                }
                Err(JoinAttempt::Outdated(_)) => refusal = Some("the request is outdated".to_owned()),
                Err(JoinAttempt::Refused(error)) => refusal = refusal.or(Some(error)),
            }
        }
        if let Some(refusal) = refusal {
            return Err(JoinError::Refused(refusal));
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(full.map_or(JoinError::Unreachable(why), JoinError::Refused));
        }
        tracing::info!(%why, "trying again to join");
    }
}

/// Resumes the persisted join with this token and name, or starts a new one. Passing `issued_ms` forces a new one.
fn begin(
    spec: &MemberSpec,
    store: &Store,
    join: &Join,
    clock: SystemClock,
    issued_ms: Option<u64>,
) -> Result<PendingJoin, JoinError> {
    let token = hex::encode(join.token.public_key());
    if issued_ms.is_none()
        && let Some(text) = store.joining()?
        && let Ok(begun) = serde_json::from_str::<PendingJoin>(&text)
        && begun.token == token
        && begun.name == spec.name
    {
        return Ok(begun);
    }
    let (key_pem, _) = authority::request()?;
    let random: [u8; 16] = random()?;
    let begun = PendingJoin {
        token,
        name: spec.name.clone(),
        random: hex::encode(random),
        issued_ms: issued_ms.unwrap_or_else(|| clock.utc_ms()),
        key_pem: key_pem.to_string(),
    };
    let text =
        serde_json::to_string(&begun).map(Zeroizing::new).map_err(|error| JoinError::Answer(error.to_string()))?;
    store.save_joining(&text)?;
    Ok(begun)
}

fn request(
    spec: &MemberSpec,
    join: &Join,
    signed_outside: bool,
    begun: &PendingJoin,
) -> Result<JoinRequest, JoinError> {
    let encoded = serde_json::to_vec(spec).map_err(|error| JoinError::Answer(error.to_string()))?;
    let statement = JoinStatement {
        authority: join.token.authority_bytes().to_vec().into(),
        certificate_request_pem: authority::csr_for_key(&begun.key_pem)?,
        spec: encoded.into(),
        learner: join.learner,
        request_random: hex::decode(&begun.random).unwrap_or_default().into(),
        request_issued_ms: begun.issued_ms,
        signed_outside,
    }
    .encode_to_vec();
    let signature = join.token.sign(&statement)?.into();
    Ok(JoinRequest { statement: statement.into(), token: join.token.public_key().to_vec().into(), signature })
}

/// How an attempt to join through one peer failed.
enum JoinAttempt {
    /// A temporary failure: try another peer, or retry.
    Again(String),
    /// The cluster has its maximum of members. One may be about to leave, so the join is tried again.
    Full(String),
    /// The request's timestamp is too old or too new. Holds the cluster's time in milliseconds.
    Outdated(u64),
    /// A permanent rejection.
    Refused(String),
}

async fn ask(peer: &str, token: &JoinToken, request: JoinRequest) -> Result<JoinAnswer, JoinAttempt> {
    let channel = dial_pinned(peer.to_owned(), token, DIAL_TIMEOUT).await.map_err(|error| match error {
        PinnedError::OtherCluster => JoinAttempt::Refused(format!(
            "the certificate of the node at {peer} does not chain to the CA that the join token names ({}): the token \
             was mistyped, is older than the last CA rotation, or belongs to another cluster",
            token.authority()
        )),
        PinnedError::Failed(error) => JoinAttempt::Again(error),
    })?;
    let mut client = EnrolClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let statement = request.statement.clone();
    let reply = match tokio::time::timeout(ANSWER_TIMEOUT, client.join(request)).await {
        Ok(Ok(reply)) => reply.into_inner(),
        Ok(Err(status)) => return Err(judge(&status)),
        Err(_) => return Err(JoinAttempt::Again("did not respond in time".to_owned())),
    };
    if !token.proves(&statement, &reply.answer, &reply.proof) {
        return Err(JoinAttempt::Refused(format!(
            "the node at {peer} is no longer a cluster member, or its response failed verification: give --peer the \
             address of another node"
        )));
    }
    JoinAnswer::decode(reply.answer)
        .map_err(|error| JoinAttempt::Refused(format!("{peer}: the response cannot be read: {error}")))
}

fn judge(status: &Status) -> JoinAttempt {
    let problem = Problem::decode(status.details()).ok().filter(|problem| !problem.r#type.is_empty());
    match (status.code(), problem) {
        (_, Some(problem)) if problem.r#type == "outdated_request" => JoinAttempt::Outdated(problem.cluster_wall_ms),
        (_, Some(problem)) if problem.r#type == "cap_reached" => JoinAttempt::Full(problem.message),
        (_, None) | (Code::Unavailable | Code::DeadlineExceeded | Code::ResourceExhausted | Code::Internal, _) => {
            JoinAttempt::Again(status.message().to_owned())
        }
        (_, Some(problem)) if problem.hint.is_empty() => JoinAttempt::Refused(problem.message),
        (_, Some(problem)) => JoinAttempt::Refused(format!("{} ({})", problem.message, problem.hint)),
    }
}

/// Validates the certificate in the response, and stores it with the node's key and the CAs.
fn accept(spec: &MemberSpec, store: &Store, begun: &PendingJoin, reply: JoinAnswer) -> Result<NodeIdentity, JoinError> {
    let wrong = |what: &str| JoinError::Answer(what.to_owned());
    let identity = identity(spec, &reply)?;
    let authorities = authorities_from_pem(&reply.authorities_pem)?;
    let certificates = read_all(&reply.certificate_pem)?;
    let leaf = certificates.first().ok_or_else(|| wrong("no certificate found"))?;
    if speaker(leaf) != Some(CertificateSubject::Node { cluster: identity.cluster, id: identity.node }) {
        return Err(wrong("the certificate does not belong to this node"));
    }
    if !authorities.iter().any(|authority| is_signed_by(leaf, &authority.certificate)) {
        return Err(wrong("the certificate is not signed by the cluster's CA"));
    }
    store.save_authorities(&reply.authorities_pem)?;
    store.save_node(&begun.key_pem, &reply.certificate_pem)?;
    Ok(identity)
}

/// The identity that the response assigns to this node.
fn identity(spec: &MemberSpec, reply: &JoinAnswer) -> Result<NodeIdentity, JoinError> {
    let cluster: [u8; 16] = reply
        .cluster
        .as_ref()
        .try_into()
        .map_err(|_| JoinError::Answer("the cluster's id is not 16 bytes".to_owned()))?;
    let peer = |peer: &PeerAddress| KnownPeer {
        node: peer.node,
        address: peer.address.clone(),
        public_key: peer.public_key.to_vec(),
    };
    let peers = reply.peers.iter().map(peer).collect();
    let mut identity = NodeIdentity::new(cluster, reply.node, spec.name.clone(), Origin::Join, peers);
    identity.peers_revision = reply.revision;
    Ok(identity)
}
