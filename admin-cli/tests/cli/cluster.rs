//! The fake node's `Cluster` service.

use super::{Answer, DAY_MS, NOW_MS, Node};
use prost::Message;
use proto::admin::cluster_server::Cluster;
use proto::admin::*;
use rcgen::{PublicKeyData, SigningKey};
use tonic::{Request, Response, Status};

#[tonic::async_trait]
impl Cluster for Node {
    async fn status(&self, request: Request<StatusRequest>) -> Answer<StatusReply> {
        self.gate("cluster.status", None, &request.into_inner()).await?;
        let node = |id: u64, role: &str| NodeStatus {
            id,
            name: format!("node-{id}"),
            role: role.into(),
            reachable: id != 3,
            applied: 40,
            lag: if id == 3 { 9 } else { 0 },
            authority_ms: None,
            version: if id == 3 { "0.1.0" } else { "0.2.0" }.into(),
            address: format!("10.0.0.{id}:7400"),
            clock_offset_ms: (id != 3).then_some(-3),
            round_trip_us: (id == 2).then_some(140_000),
            sync_us: (id != 3).then_some(1_250),
            zone: String::new(),
            feature_level_max: if id == 3 { 1 } else { 2 },
            spare: false,
            standing: "eligible".into(),
        };
        Ok(Response::new(StatusReply {
            leader: 1,
            term: 4,
            revision: 40,
            cluster: "c0ffee".into(),
            feature_level: 1,
            feature_level_max: 1,
            nodes: vec![node(1, "leader"), node(2, "voter"), node(3, "learner")],
            admins_end_ms: 0,
            pending_features: vec!["Standing shares".into()],
            pending_changes: Vec::new(),
            name: String::new(),
        }))
    }

    async fn health(&self, _: Request<HealthRequest>) -> Answer<HealthReply> {
        let down =
            proto::health::HealthCode::NodeDown.problem("node-3", "node-3 has no contact with the leader".into());
        Ok(Response::new(HealthReply::of(vec![down])))
    }

    async fn what_if(&self, request: Request<WhatIfRequest>) -> Answer<WhatIfReply> {
        let WhatIfRequest { lose } = request.into_inner();
        self.gate("cluster.what_if", None, &lose).await?;
        let lost = |limit: &str, quota, missing_ms| LostTokens {
            limit: limit.into(),
            buckets: 3,
            tokens: 50,
            of_one_bucket: 40,
            limit_value: 100,
            quota,
            in_flight: limit == "parallel",
            missing_ms,
        };
        Ok(Response::new(WhatIfReply {
            lost: vec![1],
            isolated: vec![3],
            leader: 2,
            voters: 3,
            voters_left: 2,
            writes_pause_ms: 1200,
            lease_ms: 1900,
            better_leader: 0,
            limits: vec![lost("pace", false, 2000), lost("parallel", false, 4500), lost("plan", true, DAY_MS)],
            limits_left_out: false,
            tolerance_returns_ms: Some(301_200),
        }))
    }

    async fn prove_membership(&self, request: Request<ProveMembershipRequest>) -> Answer<ProveMembershipReply> {
        let challenge = request.into_inner().challenge;
        let vouched = self.inner.vouched.lock().unwrap();
        let (signer, voters) = vouched.as_ref().ok_or_else(|| Status::unimplemented("no proof"))?;
        let statement = MembershipStatement {
            challenge,
            member: self.inner.key.clone(),
            voters: voters.clone(),
            ..MembershipStatement::default()
        };
        let statement = statement.encode_to_vec();
        let signature = signer.sign(&[proto::MEMBERSHIP_LABEL, &statement].concat()).unwrap();
        Ok(Response::new(ProveMembershipReply { statement, signature, signer: signer.subject_public_key_info() }))
    }

    async fn accept_rejections(&self, request: Request<AcceptRejectionsRequest>) -> Answer<AcceptRejectionsReply> {
        self.gate("cluster.accept_rejections", None, &request.into_inner()).await?;
        Ok(Response::new(AcceptRejectionsReply::default()))
    }

    async fn write_progress(&self, _: Request<WriteProgressRequest>) -> Answer<WriteProgressReply> {
        Ok(Response::new(WriteProgressReply::default()))
    }

    async fn transfer_leader(&self, request: Request<TransferLeaderRequest>) -> Answer<TransferLeaderReply> {
        let request = request.into_inner();
        self.gate("cluster.transfer_leader", None, &request).await?;
        Ok(Response::new(TransferLeaderReply {
            leader: request.to.max(1),
            term: 5,
            leader_name: format!("node-{}", request.to.max(1)),
        }))
    }

    async fn create_join_token(&self, request: Request<CreateJoinTokenRequest>) -> Answer<CreateJoinTokenReply> {
        let request = request.into_inner();
        let result = Some(self.write("cluster.join_token", &request.write, &request).await?);
        let expires_at_ms = NOW_MS + request.ttl_ms;
        let (token, id) = ("qj_secret.ca".into(), "7431000000000000".into());
        Ok(Response::new(CreateJoinTokenReply { result, token, expires_at_ms, id }))
    }

    async fn list_join_tokens(&self, request: Request<ListJoinTokensRequest>) -> Answer<ListJoinTokensReply> {
        self.gate("cluster.list_join_tokens", None, &request.into_inner()).await?;
        let token = |id: &str, nodes_max, members: &[u64]| JoinTokenInfo {
            id: id.into(),
            learner: nodes_max > 0,
            nodes_max,
            members: members.into(),
            expires_at_ms: NOW_MS + DAY_MS,
        };
        let tokens = vec![token("7431000000000000", 0, &[]), token("7432000000000000", 10, &[4, 7])];
        Ok(Response::new(ListJoinTokensReply { tokens }))
    }

    async fn revoke_join_token(&self, request: Request<RevokeJoinTokenRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("cluster.revoke_join_token", &request.write, &request).await?))
    }

    async fn clock(&self, request: Request<ClockRequest>) -> Answer<ClockReply> {
        self.gate("cluster.clock", None, &request.into_inner()).await?;
        let nodes = vec![
            NodeClock { node: 1, offset_ms: Some(2), name: "node-1".into() },
            NodeClock { node: 2, offset_ms: None, name: String::new() },
        ];
        Ok(Response::new(ClockReply { tick_us: 5_000_000, wall_ms: NOW_MS, nodes }))
    }

    async fn get_settings(&self, request: Request<GetSettingsRequest>) -> Answer<Settings> {
        self.gate("cluster.get_settings", None, &request.into_inner()).await?;
        Ok(Response::new(Settings {
            voters: 3,
            learner_expiry_ms: DAY_MS,
            audit_entries_max: 1000,
            revision: 2,
            voter_timeout_ms: 300_000,
            ..Settings::default()
        }))
    }

    async fn put_settings(&self, request: Request<PutSettingsRequest>) -> Answer<WriteResult> {
        let request = request.into_inner();
        Ok(Response::new(self.write("cluster.put_settings", &request.write, &request).await?))
    }

    async fn finalize_upgrade(&self, request: Request<FinalizeUpgradeRequest>) -> Answer<FinalizeUpgradeReply> {
        let request = request.into_inner();
        let result = Some(self.write("cluster.finalize_upgrade", &request.write, &request).await?);
        // The response to a retry, which lists nothing.
        Ok(Response::new(FinalizeUpgradeReply { result, feature_level: 2, enabled_features: Vec::new() }))
    }
}

impl Node {
    /// Makes each fence leave node 3 pending.
    pub fn leave_pending(&self) {
        *self.inner.last_state.lock().unwrap() = "pending";
    }
}
