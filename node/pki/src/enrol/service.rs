//! The service `peer.v1.Enrol`. `Join` is open to clients without a certificate, so a request must cost an attacker
//! more than it costs the cluster: concurrency is limited, all sizes are bounded, and nothing is proposed for an
//! unknown token.

use super::{MESSAGE_BYTES_MAX, Registrar, SignError, authorities_pem, eligible};
use crate::{
    OPERATOR_LIFE_MAX, OperatorLife, PEM_BYTES_MAX, PkiError, authority,
    problem::{Problem, refused},
    token::{is_signed, prove},
};
use machine::{
    Actor, Command, Name, Outcome, ProposalRejection, RequestId, Wall,
    member::{Member, MemberSpec, MemberStanding, NodeId},
    secret::SealingKeyId,
    token::TokenSpec,
};
use prost::Message;
use proto::peer::{
    AuthorityKeyReply, AuthorityKeyRequest, EndorseReply, EndorseRequest, HoldAuthorityReply, HoldAuthorityRequest,
    HoldSealingKeyReply, HoldSealingKeyRequest, JoinAnswer, JoinReply, JoinRequest, JoinStatement, PeerAddress,
    PrepareAuthorityReply, PrepareAuthorityRequest, RenewReply, RenewRequest, SealingKeyReply, SealingKeyRequest,
    SignOperatorReply, SignOperatorRequest, VouchReply, VouchRequest,
    enrol_client::EnrolClient,
    enrol_server::{Enrol, EnrolServer},
};
use raft::Fence;
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use tonic::{Code, Request, Response, Status};

/// Maximum concurrent joins. Joins are manual, or come a handful at a time when a deployment starts.
const JOINS_MAX: usize = 8;
/// Timeout for a join that is forwarded to another member.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(15);
/// Metadata key that marks a join as forwarded, so that it is not forwarded again.
const FORWARDED: &str = "quorate-forwarded";
/// Maximum size of a join statement: a CSR plus the node's description of itself.
const STATEMENT_BYTES_MAX: usize = PEM_BYTES_MAX + 8 * 1024;

/// The implementation of `peer.v1.Enrol`.
#[derive(Clone)]
pub struct EnrolService {
    registrar: Registrar,
    joins: Arc<Semaphore>,
}

impl EnrolService {
    /// The service of a running node.
    #[must_use]
    pub fn server(registrar: Registrar) -> EnrolServer<Self> {
        EnrolServer::new(Self { registrar, joins: Arc::new(Semaphore::new(JOINS_MAX)) })
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The id of the calling member, which must not be leaving. With `voter`, the caller must also be a voter, as is
    /// required to obtain the CA key.
    fn member<T>(&self, request: &Request<T>, voter: bool) -> Result<NodeId, Problem> {
        let refused = |message: &str| Problem::new(Code::PermissionDenied, "not_permitted", message);
        let raft::PeerIdentity(id) =
            request.extensions().get().copied().ok_or_else(|| refused("only cluster members may call this"))?;
        let view = self.registrar.raft().view();
        let standing = view.registry.members.get(&id).map(|member| member.standing);
        match standing {
            None | Some(MemberStanding::Leaving) => Err(refused("only cluster members may call this")),
            Some(_) if voter && !self.registrar.raft().voters().contains(&id) => {
                Err(refused("only voters may call this"))
            }
            Some(MemberStanding::Eligible | MemberStanding::Learner) => Ok(id),
        }
    }

    /// Rejects a join that expects the wrong kind of CA (the cluster's own or an external one), before its token is
    /// spent.
    fn refuse_other_signing(&self, outside: bool) -> Result<(), Problem> {
        match (self.registrar.signed_outside, outside) {
            (true, false) => {
                Err(Problem::refused("signed_outside", "the certificates of this cluster are signed by an external CA")
                    .hint("join with --csr-out FILE, and have that request signed; the token was not spent"))
            }
            (false, true) => {
                Err(Problem::refused("signed_inside", "this cluster signs the certificates of its nodes itself")
                    .hint("join without --csr-out; the token was not spent"))
            }
            _ => Ok(()),
        }
    }

    async fn admit(&self, request: Request<JoinRequest>) -> Result<JoinReply, Problem> {
        let _permit = self.joins.try_acquire().map_err(|_| {
            Problem::new(Code::ResourceExhausted, "overloaded", "too many nodes are joining at once: try again shortly")
        })?;
        let forwarded = request.metadata().contains_key(FORWARDED);
        let request = request.into_inner();
        if request.statement.len() > STATEMENT_BYTES_MAX {
            return Err(Problem::invalid("the request is too large"));
        }
        let token: [u8; 32] = request
            .token
            .as_ref()
            .try_into()
            .map_err(|_| Problem::invalid("the public key of a token must be 32 bytes"))?;
        let join = JoinStatement::decode(request.statement.clone())
            .map_err(|error| Problem::invalid(format!("the request cannot be read: {error}")))?;
        let request_id = RequestId {
            issued: Wall(join.request_issued_ms),
            random: u128::from_be_bytes(
                join.request_random
                    .as_ref()
                    .try_into()
                    .map_err(|_| Problem::invalid("request_random must be 16 bytes"))?,
            ),
        };
        let spec: MemberSpec = serde_json::from_slice(&join.spec)
            .map_err(|error| Problem::invalid(format!("the joining node's description cannot be read: {error}")))?;
        let public_key = authority::requested_key(&join.certificate_request_pem)
            .map_err(|error| Problem::invalid(error.to_string()))?;

        self.refuse_other_signing(join.signed_outside)?;

        let view = self.registrar.raft().read().await?;
        let authority = self.registrar.active(&view).map_err(internal)?;
        // Only members that are eligible to vote admit nodes, even with an external CA.
        let may_admit = raft::Endorsed::by(&view, self.registrar.node).is_some();
        if !may_admit || (authority.is_none() && !self.registrar.signed_outside) {
            if forwarded {
                return Err(Problem::new(Code::Unavailable, "no_key", "this node cannot admit new nodes: ask a voter"));
            }
            return self.forward(&view, request).await;
        }
        let known = self.token(&view, &token, &request, &join)?;
        let command = Command::AdmitMember { token, spec, public_key: public_key.clone(), learner: join.learner };
        let written =
            self.registrar.raft().propose(request_id, Actor::Node(self.registrar.node), command, Fence::None).await?;
        let id = match written.outcome {
            Outcome::Admitted { id, .. } => id,
            Outcome::Refused(refusal) => return Err(refused(refusal, self.registrar.raft().time().wall)),
            Outcome::Done { .. } => return Err(Problem::invalid("this request id was used for something else")),
        };
        // A repeated request id gets the original outcome, even if a different node repeats it. So check that this
        // token admitted the node `id`, and that the key in this request is the registered key of that node.
        let view = self.registrar.raft().read().await?;
        let used_by = view.registry.join_tokens.get(&token).and_then(|token| token.used_by);
        let member = view.registry.members.get(&id).filter(|member| member.public_key == public_key);
        let came_by_it = |member: &Arc<Member>| used_by == Some(id) || member.pool == Some(token);
        if !member.is_some_and(came_by_it) {
            return Err(refused(ProposalRejection::TokenUsed { by: used_by.unwrap_or(id) }, view.at.wall));
        }
        let address = member.map_or("", |member| &member.address);
        let certificate_pem = match authority.filter(|_| !self.registrar.signed_outside) {
            Some(authority) => authority
                .sign_node_at(
                    &join.certificate_request_pem,
                    self.registrar.cluster,
                    id,
                    address,
                    self.registrar.issue_date(),
                )
                .map(|signed| signed.pem)
                .map_err(internal)?,
            None => String::new(),
        };
        let peer = |member: &Arc<Member>| PeerAddress {
            node: member.id,
            address: member.address.clone(),
            public_key: member.public_key.clone().into(),
        };
        let peers = eligible(&view, id).iter().map(peer).collect();
        let name = view.registry.members.get(&id).map(|member| member.name.as_str());
        tracing::info!(node = id, name, "a node has been admitted");
        let answer = JoinAnswer {
            node: id,
            cluster: self.registrar.cluster.to_vec().into(),
            certificate_pem,
            authorities_pem: authorities_pem(&view),
            peers,
            revision: view.registry.revision,
        }
        .encode_to_vec();
        let proof = prove(&known, &request.statement, &answer).into();
        Ok(JoinReply { answer: answer.into(), proof })
    }

    /// Looks up the join token, and validates it and its signature on the request.
    fn token(
        &self,
        view: &machine::View,
        key: &[u8; 32],
        request: &JoinRequest,
        join: &JoinStatement,
    ) -> Result<TokenSpec, Problem> {
        let refuse = |refusal| Err(refused(refusal, view.at.wall));
        // The request must name a CA of this cluster.
        let is_named =
            |authority: &[u8; 32]| authority.first_chunk::<16>().is_some_and(|half| half[..] == join.authority);
        match view.registry.join_tokens.get(key).filter(|_| view.registry.authorities.keys().any(is_named)) {
            None => refuse(ProposalRejection::TokenUnknown),
            Some(known)
                if known.used_by.is_none() && self.registrar.raft().date().presumed() >= known.spec.not_after =>
            {
                refuse(ProposalRejection::TokenExpired)
            }
            Some(_) if !is_signed(key, &request.statement, &request.signature) => {
                Err(Problem::new(Code::PermissionDenied, "token_invalid", "the join token did not sign this request"))
            }
            Some(known) => Ok(known.spec.clone()),
        }
    }

    /// Forwards a join to a voter that can sign.
    async fn forward(&self, view: &machine::View, join: JoinRequest) -> Result<JoinReply, Problem> {
        let mut last = Problem::new(Code::Unavailable, "no_key", "no node that can sign is reachable");
        for member in self.registrar.voters(view) {
            let Ok(channel) = (self.registrar.dial)(member.id, member.address.clone()).await else { continue };
            let mut request = Request::new(join.clone());
            request.metadata_mut().insert(FORWARDED, tonic::metadata::MetadataValue::from_static("1"));
            let mut client = EnrolClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            match tokio::time::timeout(FORWARD_TIMEOUT, client.join(request)).await {
                Ok(Ok(reply)) => return Ok(reply.into_inner()),
                Ok(Err(status)) if status.code() == Code::Unavailable => last = Problem::passed_on(&status),
                Ok(Err(status)) => return Err(Problem::passed_on(&status)),
                // The join may have succeeded. The joining node retries with the same request.
                Err(_) => {
                    last = Problem::new(Code::Unavailable, "unknown_outcome", "another node did not respond in time")
                }
            }
        }
        Err(last)
    }
}

#[tonic::async_trait]
impl Enrol for EnrolService {
    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        Ok(Response::new(self.admit(request).await?))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let id = self.member(&request, false)?;
        let view = self.registrar.raft().view();
        let authority = self.registrar.active(&view).map_err(internal)?.ok_or_else(no_key)?;
        let public_key = authority::requested_key(&request.get_ref().certificate_request_pem)
            .map_err(|error| Problem::invalid(error.to_string()))?;
        let Some(member) = view.registry.members.get(&id).filter(|member| member.public_key == public_key) else {
            return Err(Problem::invalid(format!("the request is not for the registered key of node {id}")).into());
        };
        let (request_pem, date) = (&request.get_ref().certificate_request_pem, self.registrar.issue_date());
        let signed = authority
            .sign_node_at(request_pem, self.registrar.cluster, id, &member.address, date)
            .map_err(|error| Problem::invalid(error.to_string()))?;
        Ok(Response::new(RenewReply { certificate_pem: signed.pem, authorities_pem: authorities_pem(&view) }))
    }

    async fn authority_key(
        &self,
        request: Request<AuthorityKeyRequest>,
    ) -> Result<Response<AuthorityKeyReply>, Status> {
        let id = self.member(&request, true)?;
        let sha256 = fingerprint(&request.get_ref().sha256)?;
        // Only the key of a registered CA is handed out. Other voters do not need the key of a prepared CA, and a voter
        // that is removed before that CA is registered must not have it.
        let view = self.registrar.raft().read().await.map_err(Problem::from)?;
        let is_registered = view.registry.authorities.contains_key(&sha256);
        let authority = self.registrar.held(&sha256).map_err(internal)?.filter(|_| is_registered).ok_or_else(no_key)?;
        let name = view.registry.members.get(&id).map(|member| member.name.as_str());
        tracing::info!(node = id, name, authority = %hex::encode(sha256), "sending the CA key to a voter");
        Ok(Response::new(AuthorityKeyReply { key_pem: authority.key_pem().to_string() }))
    }

    async fn hold_authority(
        &self,
        request: Request<HoldAuthorityRequest>,
    ) -> Result<Response<HoldAuthorityReply>, Status> {
        self.member(&request, false)?;
        let sha256 = fingerprint(&request.get_ref().sha256)?;
        let holds = if self.registrar.raft().local().voter {
            let fetched = self.registrar.fetch(&sha256).await;
            fetched.inspect_err(|error| tracing::warn!(%error, "the CA key could not be fetched")).is_ok()
        } else {
            false
        };
        Ok(Response::new(HoldAuthorityReply { holds }))
    }

    async fn sealing_key(&self, request: Request<SealingKeyRequest>) -> Result<Response<SealingKeyReply>, Status> {
        let id = self.member(&request, false)?;
        // Linearizable read: the local View may not yet show that the caller was removed.
        let view = self.registrar.raft().read().await.map_err(Problem::from)?;
        let stays = view.registry.members.get(&id).is_some_and(|member| !member.is_leaving());
        let key = self.registrar.sealing().get(&sealing_id(&request.get_ref().id)?).filter(|_| stays);
        let key = key.ok_or_else(|| Problem::new(Code::NotFound, "no_key", "this node does not have that key"))?;
        tracing::info!(node = id, "sending a sealing key for secrets to a member");
        Ok(Response::new(SealingKeyReply { key: key.bytes().to_vec().into() }))
    }

    async fn hold_sealing_key(
        &self,
        request: Request<HoldSealingKeyRequest>,
    ) -> Result<Response<HoldSealingKeyReply>, Status> {
        let id = self.member(&request, true)?;
        let wanted = sealing_id(&request.get_ref().id)?;
        let view = self.registrar.raft().view();
        let fetched = self.registrar.fetch_sealing_key(&view, &wanted, Some(id)).await.map_err(internal)?;
        Ok(Response::new(HoldSealingKeyReply { holds: fetched.is_some() }))
    }

    async fn sign_operator(
        &self,
        request: Request<SignOperatorRequest>,
    ) -> Result<Response<SignOperatorReply>, Status> {
        self.member(&request, false)?;
        let view = self.registrar.raft().view();
        let authority = self.registrar.active(&view).map_err(internal)?.ok_or_else(no_key)?;
        let wanted = request.into_inner();
        let name = Name::new(&wanted.name).map_err(|error| Problem::invalid(error.to_string()))?;
        let life = Duration::from_millis(wanted.ttl_ms).min(OPERATOR_LIFE_MAX);
        let life = if wanted.has_fixed_end { OperatorLife::Fixed(life) } else { OperatorLife::Renewable(life) };
        let signed = authority
            .sign_operator(&wanted.certificate_request_pem, &name, life, self.registrar.now_ms())
            .map_err(|error| Problem::invalid(error.to_string()))?;
        Ok(Response::new(SignOperatorReply { certificate_pem: signed.pem }))
    }

    async fn endorse(&self, request: Request<EndorseRequest>) -> Result<Response<EndorseReply>, Status> {
        let id = self.member(&request, false)?;
        let endorsed = self.registrar.endorse(id).map_err(internal)?;
        let endorsed =
            endorsed.ok_or_else(|| Problem::refused("behind", "this node does not know the caller as a voter"))?;
        let certificates = endorsed.into_iter().map(|der| der.to_vec().into()).collect();
        Ok(Response::new(EndorseReply { certificates }))
    }

    async fn vouch(&self, request: Request<VouchRequest>) -> Result<Response<VouchReply>, Status> {
        let id = self.member(&request, false)?;
        // Linearizable read: the local View may not yet show that the caller was removed.
        let view = self.registrar.raft().read().await.map_err(Problem::from)?;
        let vouched = self.registrar.vouch(&view, id, &request.get_ref().challenge).map_err(internal)?;
        let vouched = vouched.ok_or_else(|| {
            Problem::new(Code::PermissionDenied, "not_permitted", format!("node {id} is not a member that may vote"))
        })?;
        Ok(Response::new(vouched))
    }

    async fn prepare_authority(
        &self,
        request: Request<PrepareAuthorityRequest>,
    ) -> Result<Response<PrepareAuthorityReply>, Status> {
        self.member(&request, true)?;
        let view = self.registrar.raft().read().await.map_err(Problem::from)?;
        let active = self.registrar.active(&view).map_err(internal)?.ok_or_else(no_key)?;
        let next = self.registrar.prepare(&view, &active).map_err(internal)?;
        Ok(Response::new(PrepareAuthorityReply { certificate_pem: next.certificates_pem().to_owned() }))
    }
}

fn sealing_id(bytes: &[u8]) -> Result<SealingKeyId, Problem> {
    bytes.try_into().map_err(|_| Problem::invalid("the id of a sealing key must be 16 bytes"))
}

fn fingerprint(bytes: &[u8]) -> Result<[u8; 32], Problem> {
    bytes.try_into().map_err(|_| Problem::invalid("sha256 must be 32 bytes"))
}

fn no_key() -> Problem {
    Problem::new(Code::Unavailable, "no_key", "this node does not hold the CA key")
}

/// Logs why this node's keys cannot be used. The caller does not learn the reason.
#[expect(clippy::needless_pass_by_value, reason = "fits map_err")]
pub(super) fn internal(error: PkiError) -> Problem {
    tracing::error!(%error, "the node's keys cannot be used");
    Problem::internal("the node's keys cannot be used: see its log")
}

impl From<SignError> for Problem {
    fn from(error: SignError) -> Self {
        match error {
            SignError::Request(message) => Self::invalid(message),
            SignError::Unreachable(_) => Self::new(Code::Unavailable, "no_key", error.to_string()),
            SignError::SignedOutside { ref instead } => {
                Self::refused("signed_outside", error.to_string()).hint(instead.clone())
            }
            SignError::Pki(error) => internal(error),
        }
    }
}
