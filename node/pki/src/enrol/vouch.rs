//! How a voter proves to `quoratectl` that it is one now. Its certificate does not: a removed node has one until it ends, and may have
//! kept the authority's key. So another voter, which the operator's context knows by its key, signs for it, once a majority has
//! confirmed who may vote.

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
/// Voters that a context knows: a cluster has seven at most.
const KNOWN_MAX: usize = 64;

impl Registrar {
    /// Has a voter that the client knows vouch for this node; if there is none but this node, it vouches for itself. What that is worth
    /// the client decides.
    ///
    /// # Errors
    /// None of them does.
    pub async fn prove_membership(
        &self,
        view: &View,
        challenge: Vec<u8>,
        known: &[String],
    ) -> Result<ProveMembershipReply, Problem> {
        if challenge.len() != CHALLENGE_BYTES || known.len() > KNOWN_MAX {
            return Err(Problem::invalid("a challenge has 32 bytes, and at most 64 voters can be named"));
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
        Err(Problem::new(Code::Unavailable, "not_vouched", format!("no voter vouches for this node: {why}")))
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
            Err(_) => Err(format!("{} did not answer in time", member.name)),
        }
    }

    /// Signs that a node votes, by this View, which must be up to date; `None` if it does not.
    ///
    /// # Errors
    /// This node's key cannot be used.
    pub fn vouch(&self, view: &View, node: NodeId, challenge: &[u8]) -> Result<Option<VouchReply>, PkiError> {
        let members = &view.registry.members;
        // A member that has not run yet has no vote, and cannot answer either.
        let voting = self.raft().voters();
        let votes = |member: &&Arc<Member>| member.standing == MemberStanding::Eligible && voting.contains(&member.id);
        let Some(member) = members.get(&node).filter(votes) else { return Ok(None) };
        let voters = members.values().filter(votes).map(|member| fingerprint(&member.public_key)).collect();
        let statement =
            MembershipStatement { challenge: challenge.to_vec(), member: fingerprint(&member.public_key), voters }
                .encode_to_vec();
        let signed = [MEMBERSHIP_LABEL, &statement].concat();
        let signature = authority::sign(&self.trust.store().node_key_pem()?, &signed)?;
        Ok(Some(VouchReply { statement: statement.into(), signature: signature.into() }))
    }
}

/// How contexts name a public key.
#[must_use]
pub fn fingerprint(public_key: &[u8]) -> String {
    hex::encode(sha256(public_key))
}

fn reply(VouchReply { statement, signature }: VouchReply, signer: &Member) -> ProveMembershipReply {
    ProveMembershipReply { statement: statement.into(), signature: signature.into(), signer: signer.public_key.clone() }
}
