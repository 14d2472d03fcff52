//! The cluster as a whole.

use super::{
    Admin, ReadFrom, caller,
    operators::admins_end,
    write::{Write, client_timeout},
};
use machine::{
    Command, Feature, ProposalRejection, Registry, View, Wall,
    command::Precondition,
    member::{Member, MemberStanding, NodeId},
    outcome::ObjectKind,
    profile::ClusterProfile,
    settings::Settings as ClusterSettings,
    spare::Takeover,
    token::token_id,
};
use pki::{
    enrol::active_sha256,
    problem::Problem,
    token::{JoinToken, POOL_TOKEN_LIFE_MAX_MS, TOKEN_LIFE_MAX_MS, TOKEN_LIFE_MS},
};
use proto::admin::{
    AcceptRejectionsReply, AcceptRejectionsRequest, ClockReply, ClockRequest, CreateJoinTokenReply,
    CreateJoinTokenRequest, FinalizeUpgradeReply, FinalizeUpgradeRequest, GetSettingsRequest, HealthReply,
    HealthRequest, ListJoinTokensReply, ListJoinTokensRequest, NodeClock, NodeStatus, ProveMembershipReply,
    ProveMembershipRequest, PutSettingsRequest, RevokeJoinTokenRequest, Settings, StatusReply, StatusRequest,
    TransferLeaderReply, TransferLeaderRequest, WhatIfReply, WhatIfRequest, WriteProgressReply, WriteProgressRequest,
    WriteResult, cluster_server::Cluster,
};
use raft::{Observation, Observed};
use std::{collections::BTreeSet, sync::Arc};
use tonic::{Request, Response, Status};

/// A member that is further behind is not listed as a spare. Reports are a fraction of a second old.
const SPARE_LAG_MAX: u64 = 1_000;

const _: () = assert!(proto::KEY_EDITS_LEVEL == Feature::KeyEdits.level(), "clients check this level");

/// Attempts for a write that must be redone, such as a settings change that conflicted with another one.
const ATTEMPTS_MAX: usize = 8;

#[tonic::async_trait]
impl Cluster for Admin {
    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusReply>, Status> {
        let is_of_team = caller(&request).is_ok_and(|caller| caller.team.is_some());
        // A partitioned leader still responds to its own queries for a while, so check the lease.
        let is_cut_off = self.reads == ReadFrom::ThisNode && self.raft().local().authority_ms == 0;
        let observation = if is_cut_off { None } else { self.led(self.raft().observe()).await.ok() };
        // Without a majority, report this node's local state instead of failing.
        let view = match &observation {
            Some(_) => self.raft().read().await.unwrap_or_else(|_| self.raft().view()),
            None => self.raft().view(),
        };
        let silent = if observation.is_none() { self.raft().silent_peers().await } else { Vec::new() };
        let registry = &view.registry;
        let (local, voters) = (self.raft().local(), self.raft().voters());
        let level_max = crate::upgrade::supported_level(registry);
        let mut pending_changes = Vec::new();
        if registry.feature_level < level_max && !is_of_team {
            pending_changes.clone_from(&self.health.upgrade_reviews().of(&view).await?.stricter);
        }
        Ok(Response::new(StatusReply {
            pending_changes,
            leader: observation.as_ref().map_or(0, |observation| observation.leader),
            term: observation.as_ref().map_or(local.term, |observation| observation.term),
            revision: registry.revision,
            cluster: hex::encode(registry.cluster),
            name: cluster_name(registry),
            feature_level: registry.feature_level,
            feature_level_max: level_max,
            pending_features: features(registry.feature_level, level_max),
            nodes: registry
                .members
                .values()
                .map(|member| match &observation {
                    Some(observation) => NodeStatus {
                        spare: spares(registry, observation).any(|id| id == member.id),
                        ..observed_status(member, observation)
                    },
                    None => {
                        leaderless_status(member, &local, voters.contains(&member.id), !silent.contains(&member.id))
                    }
                })
                .collect(),
            admins_end_ms: admins_end(registry).filter(|_| !is_of_team).map_or(0, |end| end.0),
        }))
    }

    async fn health(&self, _: Request<HealthRequest>) -> Result<Response<HealthReply>, Status> {
        Ok(Response::new(self.cluster_health().await))
    }

    async fn accept_rejections(
        &self,
        request: Request<AcceptRejectionsRequest>,
    ) -> Result<Response<AcceptRejectionsReply>, Status> {
        Ok(Response::new(self.end_harm(request.get_ref().revision).await?))
    }

    async fn what_if(&self, request: Request<WhatIfRequest>) -> Result<Response<WhatIfReply>, Status> {
        Ok(Response::new(Admin::what_if(self, request.get_ref()).await?))
    }

    async fn transfer_leader(
        &self,
        request: Request<TransferLeaderRequest>,
    ) -> Result<Response<TransferLeaderReply>, Status> {
        let to = request.into_inner().to;
        let leader = self.led(self.raft().transfer_leader((to != 0).then_some(to))).await?;
        let term = self.raft().observe().await.map_or_else(|_| self.raft().local().term, |observed| observed.term);
        Ok(Response::new(TransferLeaderReply { leader, term, leader_name: self.raft().name_of(leader) }))
    }

    async fn create_join_token(
        &self,
        request: Request<CreateJoinTokenRequest>,
    ) -> Result<Response<CreateJoinTokenReply>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let mut write = Write::new(request.write)?;
        let ttl_ms = match request.ttl_ms {
            0 => TOKEN_LIFE_MS,
            ttl_ms if ttl_ms <= TOKEN_LIFE_MAX_MS => ttl_ms,
            ttl_ms if request.nodes > 0 && ttl_ms <= POOL_TOKEN_LIFE_MAX_MS => ttl_ms,
            _ if request.nodes > 0 => {
                return Err(Problem::invalid("a join token for a pool is valid for at most a year").into());
            }
            _ => return Err(Problem::invalid("a join token for one node is valid for at most 30 days").into()),
        };
        let view = self.read().await?;
        let authority = active_sha256(&view).ok_or_else(|| Problem::internal("the cluster has no CA"))?;
        let not_after = self.expiry_after(ttl_ms);
        for attempt in 0..ATTEMPTS_MAX {
            let token = JoinToken::create(authority).map_err(|error| Problem::internal(error.to_string()))?;
            let spec = token.spec(request.learner, not_after);
            let command = match request.nodes {
                0 => Command::CreateJoinToken(spec),
                nodes_max => Command::CreatePoolToken { spec, nodes_max },
            };
            let done = self.write(&caller, &write, command).await?;
            // If this token is not registered, an earlier attempt of the request created another one and its response
            // was lost. No client has that token and it expires by itself, so create a new one.
            if self.applied(done.index).await?.registry.join_tokens.contains_key(&token.public_key()) {
                return Ok(Response::new(CreateJoinTokenReply {
                    result: Some(done.result()),
                    token: token.text().to_string(),
                    expires_at_ms: not_after.0,
                    id: token_id(&token.public_key()),
                }));
            }
            write = write.step(&format!("token {attempt}"));
        }
        Err(Problem::refused("unknown_outcome", "the request was repeated too often: send a new one").into())
    }

    async fn list_join_tokens(
        &self,
        _: Request<ListJoinTokensRequest>,
    ) -> Result<Response<ListJoinTokensReply>, Status> {
        Ok(Response::new(self.join_tokens().await?))
    }

    async fn revoke_join_token(
        &self,
        request: Request<RevokeJoinTokenRequest>,
    ) -> Result<Response<WriteResult>, Status> {
        Ok(Response::new(self.revoke_token(request).await?))
    }

    async fn clock(&self, _: Request<ClockRequest>) -> Result<Response<ClockReply>, Status> {
        let observation = self.led(self.raft().observe()).await?;
        Ok(Response::new(ClockReply {
            tick_us: observation.at.tick.0,
            wall_ms: observation.at.wall.0,
            nodes: observation
                .members
                .iter()
                .map(|member| NodeClock {
                    node: member.node,
                    offset_ms: member.clock_offset_ms,
                    name: self.raft().name_of(member.node),
                })
                .collect(),
        }))
    }

    async fn get_settings(&self, _: Request<GetSettingsRequest>) -> Result<Response<Settings>, Status> {
        let view = self.read().await?;
        let ClusterSettings { voters, learner_expiry_ms, audit_entries_max } = view.registry.settings;
        let revision = view.registry.settings_revision;
        let (voters, voter_timeout_ms) = (u32::from(voters), view.registry.takeover.voter_timeout_ms);
        Ok(Response::new(Settings {
            voters,
            learner_expiry_ms,
            audit_entries_max,
            revision,
            voter_timeout_ms,
            name: cluster_name(&view.registry),
            enforced_rules: view.registry.profile.rules.as_deref().unwrap_or_default().to_owned(),
            leader_zones: view.registry.leader_zones.iter().cloned().collect(),
        }))
    }

    async fn put_settings(&self, request: Request<PutSettingsRequest>) -> Result<Response<WriteResult>, Status> {
        let caller = caller(&request)?;
        let request = request.into_inner();
        let mut write = Write::new(request.write.clone())?;
        if !request.voter_timeout_ms.is_none_or(Takeover::accepts) {
            return Err(Problem::invalid("voter_timeout: write a duration from 30s to 1y, or 0s for never").into());
        }
        let name = request.name.as_deref().map(|text| (!text.is_empty()).then(|| super::name(text)).transpose());
        let name = name.transpose().map_err(|problem| problem.prefix("name"))?;
        let rules = request.enforced_rules.as_deref().map(|text| (!text.is_empty()).then(|| Arc::<str>::from(text)));
        if let Some(Some(text)) = &rules {
            self.check_rules_text(&caller, text).await?;
        }
        let mut notices = match request.voters {
            Some(voters) => self.voter_notices(voters).await?,
            None => Vec::new(),
        };
        let zones = request.leader_zones.map(|wanted| BTreeSet::from_iter(wanted.zones));
        if let Some(zones) = &zones {
            notices.extend(check_leader_zones(&self.read().await?.registry, &self.raft().voters(), zones)?);
        }
        for attempt in 0..ATTEMPTS_MAX {
            let view = self.read().await?;
            let present = &view.registry.settings;
            let settings = ClusterSettings {
                voters: match request.voters {
                    Some(voters) => u8::try_from(voters).unwrap_or(u8::MAX),
                    None => present.voters,
                },
                learner_expiry_ms: request.learner_expiry_ms.unwrap_or(present.learner_expiry_ms),
                audit_entries_max: request.audit_entries_max.unwrap_or(present.audit_entries_max),
            };
            let (entries_max, is_agreed) = (settings.audit_entries_max, request.delete_audit_entries);
            self.check_consent(&caller, &view, crate::consent::RiskyWrite::TrimAudit { entries_max, is_agreed })
                .await?;
            // Settings that the client left out keep their current values. The precondition ensures that this does not
            // undo a concurrent change by another operator.
            let expected = write.if_revision.unwrap_or(view.registry.settings_revision);
            let precondition = Precondition::Revision(expected);
            let (profile, timeout_ms) = (&view.registry.profile, view.registry.takeover.voter_timeout_ms);
            let profile = ClusterProfile {
                name: name.clone().unwrap_or_else(|| profile.name.clone()),
                rules: rules.clone().unwrap_or_else(|| profile.rules.clone()),
            };
            let new_zones = zones.clone().filter(|zones| *zones != view.registry.leader_zones);
            let command = match (request.voter_timeout_ms.filter(|ms| *ms != timeout_ms), new_zones) {
                (changed, Some(leader_zones)) => {
                    let voter_timeout_ms = changed.unwrap_or(timeout_ms);
                    Command::PutSettingsWithZones { settings, voter_timeout_ms, profile, leader_zones, precondition }
                }
                (changed, None) if profile != view.registry.profile => {
                    let voter_timeout_ms = changed.unwrap_or(timeout_ms);
                    Command::PutSettingsWithProfile { settings, voter_timeout_ms, profile, precondition }
                }
                (None, None) => Command::PutSettings { settings, precondition },
                (Some(voter_timeout_ms), None) => {
                    Command::PutSettingsWithTimeout { settings, voter_timeout_ms, precondition }
                }
            };
            match self.write(&caller, &write, command).await {
                Err(problem) if problem.is_conflict() && write.if_revision.is_none() => {
                    write = write.step(&format!("settings {attempt}"));
                }
                written => {
                    let mut result = written?.result();
                    result.notices.extend(notices);
                    return Ok(Response::new(result));
                }
            }
        }
        Err(crossed(ObjectKind::Settings).into())
    }

    async fn prove_membership(
        &self,
        request: Request<ProveMembershipRequest>,
    ) -> Result<Response<ProveMembershipReply>, Status> {
        let ProveMembershipRequest { challenge, voters } = request.into_inner();
        let proof = async { self.registrar.prove_membership(&*self.read().await?, challenge, &voters).await };
        let mut response = proof.await.map(Response::new).map_err(Status::from);
        // A client that meets an election needs the longer timeout most.
        let metadata = response.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
        let timeout_ms = u64::try_from(client_timeout(self.raft().timing()).as_millis()).unwrap_or(u64::MAX);
        metadata.insert(proto::WRITE_TIMEOUT, timeout_ms.into());
        response
    }

    async fn write_progress(
        &self,
        request: Request<WriteProgressRequest>,
    ) -> Result<Response<WriteProgressReply>, Status> {
        Ok(Response::new(self.progress_of(&caller(&request)?, request.get_ref()).await?))
    }

    async fn finalize_upgrade(
        &self,
        request: Request<FinalizeUpgradeRequest>,
    ) -> Result<Response<FinalizeUpgradeReply>, Status> {
        let caller = caller(&request)?;
        let write = Write::new(request.into_inner().write)?;
        let view = self.read().await?;
        let before = view.registry.feature_level;
        let review = self.health.upgrade_reviews().of(&view).await?;
        // A cluster that is being migrated takes no corrections. So it goes to the lowest level that is served, where
        // health names the resources, and they block only the next step.
        if view.registry.is_servable() && !self.is_retry(&write) {
            review.check()?;
        }
        let level = if review.unprotected.is_empty() { machine::FEATURE_LEVEL_MAX } else { machine::FEATURE_LEVEL_MIN };
        let done = self.write(&caller, &write, Command::RaiseFeatureLevel { level }).await?;
        let enabled_features = features(before, level);
        let mut result = done.result();
        if level < machine::FEATURE_LEVEL_MAX {
            let notice = "the cluster serves again, but some protections do not apply as written: correct the resources \
                          that `quoratectl cluster health` names, then finalize again";
            result.notices.push(notice.to_owned());
        }
        Ok(Response::new(FinalizeUpgradeReply { result: Some(result), feature_level: level, enabled_features }))
    }
}

fn cluster_name(registry: &Registry) -> String {
    registry.profile.name.as_ref().map(ToString::to_string).unwrap_or_default()
}

/// What raising the feature level from `from` to `to` enables, in plain text.
fn features(from: u32, to: u32) -> Vec<String> {
    Feature::between(from, to).map(|feature| units::markdown::plain(feature.descriptions().0)).collect()
}

/// The error for a write that conflicted with concurrent changes on every attempt.
pub(super) fn crossed(object: ObjectKind) -> Problem {
    Problem::from(ProposalRejection::Conflict { object, expected: 0, actual: 0 })
        .message(format!("the {object} was changed concurrently on every attempt: try again"))
}

/// The running members that would take over a vote. None if the voter timeout is off.
pub(super) fn spares(registry: &Registry, observation: &Observation) -> impl Iterator<Item = NodeId> {
    let is_on = registry.takeover.voter_timeout_ms > 0;
    let may_vote = |id: &NodeId| registry.members.get(id).is_some_and(|it| it.standing == MemberStanding::Eligible);
    let is_fit = |member: &&Observed| {
        member.reachable && !member.disk_low && observation.last_index.saturating_sub(member.enforced) <= SPARE_LAG_MAX
    };
    let running = observation.members.iter().filter(move |member| is_on && !member.voter).filter(is_fit);
    running.map(|member| member.node).filter(may_vote)
}

/// A member's status as the leader sees it.
fn observed_status(member: &Arc<Member>, observation: &Observation) -> NodeStatus {
    let unknown = Observed { node: member.id, ..Observed::default() };
    let observed = observation.members.iter().find(|observed| observed.node == member.id).unwrap_or(&unknown);
    NodeStatus {
        id: member.id,
        name: member.name.to_string(),
        role: role(member, observation.leader, observed.voter).to_owned(),
        reachable: observed.reachable,
        applied: observed.enforced,
        lag: observation.last_index.saturating_sub(observed.enforced),
        authority_ms: observed.authority_ms,
        version: member.version.clone(),
        address: member.address.clone(),
        clock_offset_ms: observed.clock_offset_ms,
        round_trip_us: observed.delays.round_trip_us(),
        sync_us: observed.delays.sync_us(),
        zone: member.zone.clone().unwrap_or_default(),
        feature_level_max: member.feature_level_max,
        spare: false,
        standing: super::members::standing(member.standing).to_owned(),
    }
}

/// Rejects a new leader zone in which no member may vote, which is likely to be mistyped. Returns a notice if none of the
/// zones has a voter now.
fn check_leader_zones(
    registry: &Registry,
    voters: &BTreeSet<NodeId>,
    zones: &BTreeSet<String>,
) -> Result<Option<String>, Problem> {
    let eligible = || registry.members.values().filter(|member| member.standing == MemberStanding::Eligible);
    let known: BTreeSet<&str> = eligible().filter_map(|member| member.zone.as_deref()).collect();
    if let Some(zone) = zones.difference(&registry.leader_zones).find(|zone| !known.contains(zone.as_str())) {
        let remedy = match Vec::from_iter(known).as_slice() {
            [] => "set `zone` in the nodes' settings first".to_owned(),
            known => format!("name one of {known:?}"),
        };
        return Err(Problem::invalid(format!("leader_zones: no node that may vote is in the zone {zone:?}: {remedy}")));
    }
    let has_voter =
        eligible().any(|it| voters.contains(&it.id) && it.zone.as_ref().is_some_and(|it| zones.contains(it)));
    Ok((!zones.is_empty() && !has_voter).then(|| {
        "no voter is in these zones, so the leader stays outside them until a node there gets a vote".to_owned()
    }))
}

/// A member's status as seen by a node that cannot reach a leader.
fn leaderless_status(member: &Arc<Member>, local: &raft::LocalStatus, voter: bool, reachable: bool) -> NodeStatus {
    let is_self = member.id == local.node;
    NodeStatus {
        id: member.id,
        name: member.name.to_string(),
        role: role(member, 0, voter).to_owned(),
        reachable,
        applied: if is_self { local.enforced } else { 0 },
        lag: if is_self { local.last_index.saturating_sub(local.enforced) } else { 0 },
        authority_ms: is_self.then_some(local.authority_ms),
        version: member.version.clone(),
        address: member.address.clone(),
        clock_offset_ms: None,
        round_trip_us: None,
        sync_us: None,
        zone: member.zone.clone().unwrap_or_default(),
        feature_level_max: member.feature_level_max,
        spare: false,
        standing: super::members::standing(member.standing).to_owned(),
    }
}

/// A member's role, as named in the admin API.
pub(super) fn role(member: &Member, leader: u64, voter: bool) -> &'static str {
    if member.is_leaving() {
        "leaving"
    } else if member.id == leader {
        "leader"
    } else if voter {
        "voter"
    } else {
        "learner"
    }
}

/// The current cluster time: the later of the view's timestamp and this node's estimate.
pub(super) fn now(view: &View, raft: &raft::Handle) -> Wall {
    view.at.wall.max(raft.time().wall)
}
