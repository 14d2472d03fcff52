//! How a node proves to `quoratectl` that it is currently a voter. Its certificate is not enough: a removed node keeps
//! its certificate until it expires, and may have kept the CA key. So another voter, whose key the operator's context
//! knows, signs a statement for it after a majority has confirmed the current voters.

use super::{MESSAGE_BYTES_MAX, PATIENCE, Registrar, eligible, service::internal};
use crate::{PkiError, authority, problem::Problem, sha256};
use futures::{StreamExt, stream::FuturesUnordered};
use machine::{
    View,
    member::{Member, MemberStanding, NodeId},
};
use prost::Message;
use proto::{
    MEMBERSHIP_LABEL,
    admin::{MembershipStatement, ProveMembershipReply},
    peer::{VouchReply, VouchRequest, enrol_client::EnrolClient},
};
use std::sync::Arc;
use tonic::{Code, Status};

/// Bytes of a challenge.
const CHALLENGE_BYTES: usize = 32;
/// Maximum number of known voters that a context may name. A cluster has seven voters at most.
const KNOWN_MAX: usize = 64;

impl Registrar {
    /// Asks a voter that the client knows to vouch for this node. If this node is the only such voter, it vouches for
    /// itself. The client decides whether to accept the proof.
    ///
    /// # Errors
    /// No known voter vouches for this node.
    pub async fn prove_membership(
        &self,
        view: &View,
        challenge: Vec<u8>,
        known: &[String],
    ) -> Result<ProveMembershipReply, Problem> {
        if challenge.len() != CHALLENGE_BYTES || known.len() > KNOWN_MAX {
            return Err(Problem::invalid("the challenge must be 32 bytes, and at most 64 voters can be named"));
        }
        let is_known = |member: &Member| known.is_empty() || known.contains(&fingerprint(&member.public_key));
        let voters = self.raft().voters();
        let mut asking: FuturesUnordered<_> = eligible(view, self.node)
            .into_iter()
            .filter(|member| voters.contains(&member.id) && is_known(member))
            .map(|member| self.ask_to_vouch(member, VouchRequest { challenge: challenge.clone().into() }))
            .collect();
        let mut why = "none of the voters that this context knows may vote any more".to_owned();
        if asking.is_empty()
            && let Some(own) = view.registry.members.get(&self.node).filter(|own| is_known(own))
            && let Some(vouched) = self.vouch(view, self.node, &challenge).map_err(internal)?
        {
            return Ok(reply(vouched, own));
        }
        while let Some(answer) = asking.next().await {
            match answer {
                Ok(proof) => return Ok(proof),
                Err(error) => why = error,
            }
        }
        // A client that knows no voter accepts any signer. It learns of this voter alone, because the others, which
        // do not respond, could not vouch for its next command either.
        if known.is_empty()
            && let Some(own) = view.registry.members.get(&self.node)
            && let Some(statement) = self.statement(view, self.node, &challenge).map_err(internal)?
        {
            let statement = MembershipStatement { voters: vec![statement.member.clone()], ..statement };
            return Ok(reply(self.signed(&statement).map_err(internal)?, own));
        }
        // This node may be able to vouch for a voter whose address the client lacks.
        let others = self.voters(view).iter().map(|voter| voter.address.clone()).collect();
        Err(Problem::new(Code::Unavailable, "not_vouched", format!("no other voter confirms this node: {why}"))
            .ask(others))
    }

    async fn ask_to_vouch(&self, member: Arc<Member>, request: VouchRequest) -> Result<ProveMembershipReply, String> {
        let asked = async {
            let channel = (self.dial)(member.id, member.address.clone()).await;
            let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
            EnrolClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX).vouch(request).await
        };
        match tokio::time::timeout(PATIENCE, asked).await {
            Ok(Ok(answer)) => Ok(reply(answer.into_inner(), &member)),
            Ok(Err(status)) => Err(format!("{}: {}", member.name, status.message())),
            Err(_) => Err(format!("{} did not respond in time", member.name)),
        }
    }

    /// Signs a statement that `node` is a voter according to `view`, which must be up to date. `None` if it is not a
    /// voter.
    ///
    /// # Errors
    /// This node's key cannot be used.
    pub fn vouch(&self, view: &View, node: NodeId, challenge: &[u8]) -> Result<Option<VouchReply>, PkiError> {
        self.statement(view, node, challenge)?.map(|statement| self.signed(&statement)).transpose()
    }

    fn statement(&self, view: &View, node: NodeId, challenge: &[u8]) -> Result<Option<MembershipStatement>, PkiError> {
        let members = &view.registry.members;
        // A member that has not run yet is not a voter, and cannot respond either.
        let voting = self.raft().voters();
        let votes = |member: &&Arc<Member>| member.standing == MemberStanding::Eligible && voting.contains(&member.id);
        let Some(member) = members.get(&node).filter(votes) else { return Ok(None) };
        let voters = members.values().filter(votes).map(|member| fingerprint(&member.public_key)).collect();
        let addresses = members.values().filter(votes).map(|member| member.address.clone()).collect();
        Ok(Some(MembershipStatement {
            challenge: challenge.to_vec(),
            member: fingerprint(&member.public_key),
            voters,
            addresses,
            authorities_pem: if self.signed_outside { String::new() } else { Self::anchors_pem(view)? },
        }))
    }

    fn signed(&self, statement: &MembershipStatement) -> Result<VouchReply, PkiError> {
        let statement = statement.encode_to_vec();
        let signed = [MEMBERSHIP_LABEL, &statement].concat();
        let signature = authority::sign(&self.trust.store().node_key_pem()?, &signed)?;
        Ok(VouchReply { statement: statement.into(), signature: signature.into() })
    }
}

/// The fingerprint by which contexts identify a public key: its SHA-256 in hex.
#[must_use]
pub fn fingerprint(public_key: &[u8]) -> String {
    hex::encode(sha256(public_key))
}

fn reply(VouchReply { statement, signature }: VouchReply, signer: &Member) -> ProveMembershipReply {
    ProveMembershipReply { statement: statement.into(), signature: signature.into(), signer: signer.public_key.clone() }
}
