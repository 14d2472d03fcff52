//! The cluster's certificate authorities (CAs) and their rotation. First every reachable node trusts the new CA. Then
//! its key goes to every voter. Then it becomes the signing CA and nodes renew their certificates with it. Finally the
//! old CA is removed. Each step checks the current phase, so an interrupted rotation resumes where it stopped.

use super::{
    Admin, CallingOperator, caller,
    write::{CompletedWrite, Write},
};
use machine::{
    Command, View,
    authority::{Authority, Phase},
};
use pki::{
    certificate::validity,
    enrol::{Registrar, active_sha256},
    problem::Problem,
    trust::authorities_from_pem,
};
use proto::admin::{
    AuthorityInfo, CaFinishRequest, CaRotateReply, CaRotateRequest, CaStatusReply, CaStatusRequest, NodeCertificate,
    ca_server::Ca,
};
use raft::Observation;
use std::{collections::BTreeSet, sync::Arc};
use tonic::{Code, Request, Response, Status};

#[tonic::async_trait]
impl Ca for Admin {
    async fn status(&self, _: Request<CaStatusRequest>) -> Result<Response<CaStatusReply>, Status> {
        let view = self.read().await?;
        let observation = self.led(self.raft().observe()).await?;
        Ok(Response::new(status(&view, &observation)))
    }

    async fn rotate(&self, request: Request<CaRotateRequest>) -> Result<Response<CaRotateReply>, Status> {
        let caller = caller(&request)?;
        let write = Write::new(request.into_inner().write)?;
        self.registrar.refuse_if_signed_outside().map_err(Problem::from)?;
        let before = self.read().await?;
        if in_phase(&before, Phase::Incoming).is_none() && in_phase(&before, Phase::Retiring).is_some() {
            let command = Command::SetAuthorityPhase { sha256: NO_AUTHORITY, phase: Phase::Active };
            if let Ok(done) = self.write(&caller, &write, command).await {
                return Ok(Response::new(self.reply(&done).await?));
            }
            return Err(Problem::refused(
                "authority_phase",
                "the previous CA rotation is not finished: a CA is still retiring",
            )
            .hint("finish it with `quoratectl ca rotate --finish`")
            .into());
        }
        let incoming = match in_phase(&before, Phase::Incoming) {
            Some(incoming) => incoming.sha256,
            None => match self.add_authority(&caller, &write).await? {
                AuthorityAdded::Added(sha256) => sha256,
                AuthorityAdded::DoneBefore(done) => return Ok(Response::new(self.reply(&done).await?)),
            },
        };
        self.spread_key(&incoming).await?;
        let command = Command::SetAuthorityPhase { sha256: incoming, phase: Phase::Active };
        let done = self.write(&caller, &write, command).await?;
        tracing::info!(authority = %hex::encode(incoming), operator = %caller.name, "the new CA is now signing");
        Ok(Response::new(self.reply(&done).await?))
    }

    async fn finish(&self, request: Request<CaFinishRequest>) -> Result<Response<CaRotateReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let write = Write::new(request.write)?;
        let view = self.read().await?;
        let retiring: Vec<[u8; 32]> = view
            .registry
            .authorities
            .values()
            .filter(|authority| authority.phase == Phase::Retiring)
            .map(|authority| authority.sha256)
            .collect();
        let Some((last, others)) = retiring.split_last() else {
            if let Ok(done) = self.write(&caller, &write, Command::RemoveAuthority { sha256: NO_AUTHORITY }).await {
                return Ok(Response::new(self.reply(&done).await?));
            }
            return Err(Problem::refused("authority_phase", "no CA is retiring: there is nothing to finish").into());
        };
        if !request.force {
            self.refuse_while_in_use(&view).await?;
        }
        for sha256 in others {
            let step = write.step(&format!("remove {}", hex::encode(sha256)));
            self.write(&caller, &step, Command::RemoveAuthority { sha256: *sha256 }).await?;
        }
        let done = self.write(&caller, &write, Command::RemoveAuthority { sha256: *last }).await?;
        tracing::info!(operator = %caller.name, "the previous CA is no longer trusted");
        Ok(Response::new(self.reply(&done).await?))
    }
}

/// A fingerprint that matches no CA. A request that finds nothing left to do proposes its command with this
/// fingerprint. If the request already completed and its response was lost, the cluster repeats that response.
/// Otherwise it rejects the command.
const NO_AUTHORITY: [u8; 32] = [0; 32];

/// The result of adding a CA.
enum AuthorityAdded {
    /// The CA with this fingerprint was added.
    Added([u8; 32]),
    /// An earlier attempt of the same request already completed the rotation.
    DoneBefore(CompletedWrite),
}

impl Admin {
    /// Creates a CA and makes every reachable node trust it.
    async fn add_authority(&self, caller: &CallingOperator, write: &Write) -> Result<AuthorityAdded, Problem> {
        let certificate_pem = self.registrar.prepare_authority().await?;
        let prepared = authorities_from_pem(&certificate_pem)
            .ok()
            .and_then(|authorities| authorities.first().map(|authority| authority.sha256))
            .ok_or_else(|| Problem::internal("the new CA cannot be read"))?;
        let command = Command::AddAuthority { sha256: prepared, certificate_pem };
        let done = self.write(caller, &write.step("add"), command).await?;
        let view = self.applied(done.index).await?;
        if view.registry.authorities.contains_key(&prepared) {
            return Ok(AuthorityAdded::Added(prepared));
        }
        // This is a retry: continue with the CA that the earlier attempt added.
        let view = Self::read(self).await?;
        Ok(in_phase(&view, Phase::Incoming)
            .map_or(AuthorityAdded::DoneBefore(done), |incoming| AuthorityAdded::Added(incoming.sha256)))
    }

    /// Gives the key of the next signing authority to every voter that can be reached. If only one node held the key
    /// and that node were lost, no node could sign.
    async fn spread_key(&self, sha256: &[u8; 32]) -> Result<(), Problem> {
        let view = self.read().await?;
        let observation = self.led(self.raft().observe()).await?;
        let reachable: BTreeSet<u64> =
            observation.members.iter().filter(|member| member.reachable).map(|member| member.node).collect();
        if self.raft().local().voter {
            self.registrar.fetch(sha256).await?;
        }
        let voters: Vec<_> =
            self.registrar.voters(&view).into_iter().filter(|member| reachable.contains(&member.id)).collect();
        let without: Vec<String> = self
            .registrar
            .ask_to_hold(sha256, voters)
            .await
            .into_iter()
            .filter(|(_, holds)| !holds)
            .map(|(node, _)| self.raft().name_of(node))
            .collect();
        if without.is_empty() {
            return Ok(());
        }
        Err(Problem::new(
            Code::Unavailable,
            "authority_key",
            format!("the new CA's key did not reach {}", without.join(", ")),
        )
        .hint("the new CA is trusted but does not sign yet: rotate again to continue"))
    }

    /// Fails while any node may still present a certificate from a CA that is about to be removed.
    async fn refuse_while_in_use(&self, view: &View) -> Result<(), Problem> {
        let active = active_sha256(view).ok_or_else(|| Problem::internal("the cluster has no CA"))?;
        let observation = self.led(self.raft().observe()).await?;
        let behind: Vec<String> = view
            .registry
            .members
            .values()
            .filter(|member| !member.is_leaving())
            .filter(|member| {
                observation
                    .members
                    .iter()
                    .find(|observed| observed.node == member.id)
                    .is_none_or(|observed| observed.certificate_authority_sha256 != active)
            })
            .map(|member| member.name.to_string())
            .collect();
        if behind.is_empty() {
            return Ok(());
        }
        Err(Problem::refused(
            "authority_in_use",
            format!("not yet known to have a certificate from the new CA: {}", behind.join(", ")),
        )
        .hint("nodes renew within a minute; remove a permanently lost node first, or use --force"))
    }

    async fn reply(&self, done: &CompletedWrite) -> Result<CaRotateReply, Problem> {
        let view = self.applied(done.index).await?;
        // The write succeeded, so a failure to get the status must not fail the call.
        let observation = self.raft().observe().await.ok();
        let mut result = done.result();
        result.notices.extend(self.rotation_notice());
        Ok(CaRotateReply {
            result: Some(result),
            status: observation.map(|observation| status(&view, &observation)),
            authorities_pem: Registrar::anchors_pem(&view).map_err(|error| Problem::internal(error.to_string()))?,
        })
    }
}

fn in_phase(view: &View, phase: Phase) -> Option<&Arc<Authority>> {
    view.registry.authorities.values().find(|authority| authority.phase == phase)
}

fn status(view: &View, observation: &Observation) -> CaStatusReply {
    let authorities = view
        .registry
        .authorities
        .values()
        .map(|authority| AuthorityInfo {
            sha256: hex::encode(authority.sha256),
            phase: match authority.phase {
                Phase::Incoming => "incoming",
                Phase::Active => "active",
                Phase::Retiring => "retiring",
            }
            .to_owned(),
            added_at_ms: authority.added_at.0,
            expires_at_ms: authorities_from_pem(&authority.certificate_pem)
                .ok()
                .and_then(|known| known.first().and_then(|known| validity(&known.certificate).ok()))
                .map_or(0, |validity| validity.not_after_ms),
        })
        .collect();
    let nodes = view
        .registry
        .members
        .keys()
        .map(|id| {
            let observed = observation.members.iter().find(|observed| observed.node == *id);
            NodeCertificate {
                node: *id,
                reachable: observed.is_some_and(|observed| observed.reachable),
                authority_sha256: observed
                    .map(|observed| hex::encode(&observed.certificate_authority_sha256))
                    .unwrap_or_default(),
                expires_at_ms: observed.map_or(0, |observed| observed.certificate_not_after_ms),
            }
        })
        .collect();
    CaStatusReply { authorities, nodes }
}
