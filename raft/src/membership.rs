//! The membership loop. On the leader, it reconciles Raft's membership with the registry, one step at a time, and
//! proposes the registry changes that follow. [`plan`], a pure function, decides the next step. The loop only executes
//! it and plans again.
//!
//! No step gives up the quorum: a majority of the resulting voters must have reported since the step was first planned.
//! A removal that would break this rule waits, with a logged warning, until more nodes are up or the operator decides
//! otherwise. A promotion waits if the cluster would be worse off should the new voter fail.

mod farewell;
mod takeover;

use crate::{
    adapt::engine::ChangeError, environment::SimulatedBug, lead::CAUGHT_UP_LAG_MAX, node::Node,
    session::leader_state::LeaderState,
};
use farewell::Farewells;
use machine::{
    Actor, Command, Outcome, Registry,
    member::{Member, MemberSpec, MemberStanding, NodeId},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use takeover::Steadiness;

/// How long a node must run after a restart, and a spare be reachable, before a majority may rely on it.
pub(crate) const STEADY: Duration = Duration::from_secs(30);
/// Planning interval. The loop polls instead of reacting to entries: most entries do not concern membership, and
/// members go silent or catch up without any entry.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Delay after a successful step, so that its effect is visible before the next one is planned.
const SETTLE: Duration = Duration::from_millis(20);

/// Delay after a failed step.
const PAUSE: Duration = Duration::from_secs(1);

/// The leader's view of the cluster: the input to planning.
#[derive(Clone, Debug, Default)]
struct ClusterView {
    me: NodeId,
    /// Each member's standing in the registry, which is the desired state.
    wanted: BTreeMap<NodeId, MemberStanding>,
    /// The revision at which each member last changed.
    revisions: BTreeMap<NodeId, u64>,
    addresses: BTreeMap<NodeId, String>,
    /// The failure domains of members that name one.
    zones: BTreeMap<NodeId, String>,
    /// The desired number of voters.
    voters_wanted: usize,
    /// A learner is removed after being silent for this long; 0 for never.
    learner_expiry_ms: u64,
    /// A spare takes the vote of a voter that is silent for this long; 0 for never.
    voter_timeout_ms: u64,
    /// Members whose vote has gone to a spare.
    former_voters: BTreeSet<NodeId>,
    /// The current voters.
    voters: BTreeSet<NodeId>,
    /// All nodes in Raft's membership.
    known: BTreeSet<NodeId>,
    /// Whether Raft is in joint consensus: one set of voters is replacing another.
    joint: bool,
    /// Whether Raft's membership is committed.
    settled: bool,
    /// How many log entries each node in Raft's membership lacks.
    behind: BTreeMap<NodeId, u64>,
    reachable: BTreeSet<NodeId>,
    /// Members whose disk is low. Writes are rejected once half of the voters are among them.
    low_disks: BTreeSet<NodeId>,
    /// Members that have just restarted, and may be in a crash loop.
    restarted: BTreeSet<NodeId>,
    /// Members that have been reachable, with free disk space, for long enough to be a spare.
    steady: BTreeSet<NodeId>,
    /// Members with a current endorsement, which lagging followers would accept as leader.
    endorsed: BTreeSet<NodeId>,
    silent_ms: BTreeMap<NodeId, u64>,
    /// Removed members whose last report is still expected, if they are reachable.
    awaited: BTreeSet<NodeId>,
    /// Members that can no longer hold a lease.
    over: BTreeSet<NodeId>,
    /// Members whose self-reported spec differs from the registry.
    respecified: Vec<(NodeId, MemberSpec)>,
    bug: Option<SimulatedBug>,
}

impl ClusterView {
    fn is_eligible(&self, id: NodeId) -> bool {
        self.wanted.get(&id) == Some(&MemberStanding::Eligible)
    }

    fn is_ready(&self, id: NodeId) -> bool {
        self.is_eligible(id) && self.is_able(id)
    }

    fn is_able(&self, id: NodeId) -> bool {
        let has_caught_up = self.behind.get(&id).is_some_and(|lack| *lack <= CAUGHT_UP_LAG_MAX);
        self.reachable.contains(&id) && has_caught_up && !self.low_disks.contains(&id)
    }

    /// Whether these voters keep a majority if those that are new or have just restarted fail.
    fn is_dependable(&self, voters: &BTreeSet<NodeId>) -> bool {
        voters.iter().filter(|id| self.is_proven(**id)).count() * 2 > voters.len()
    }

    fn is_proven(&self, id: NodeId) -> bool {
        self.voters.contains(&id) && self.reachable.contains(&id) && !self.restarted.contains(&id)
    }

    /// For a removed leader, the voter that was removed or demoted last, if that was later. A node that has applied
    /// only the leader's removal still counts on that voter for a majority, so it refuses the leader and learns no
    /// more. Every node accepts the last one.
    fn removed_later(&self) -> Option<NodeId> {
        let others = self.voters.iter().copied().filter(|id| !self.is_eligible(*id));
        let is_removed = self.wanted.get(&self.me) == Some(&MemberStanding::Leaving);
        let are_needed = others.clone().count() * 2 >= self.voters.len();
        let last = others.filter(|id| self.is_able(*id)).max_by_key(|id| self.revisions.get(id))?;
        (is_removed && are_needed && self.revisions.get(&last) > self.revisions.get(&self.me)).then_some(last)
    }

    /// The non-voters that could vote now. Without an endorsement, lagging followers would reject a node as leader, and
    /// a majority may need one of them.
    fn fresh(&self) -> Vec<NodeId> {
        let is_fresh = |id: &NodeId| !self.voters.contains(id) && self.is_ready(*id) && self.endorsed.contains(id);
        self.known.iter().copied().filter(is_fresh).collect()
    }
}

/// The next step towards the desired membership.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
enum Step {
    /// Complete a voter change that was left in joint consensus.
    Settle,
    /// Add a new member as a learner.
    Follow(NodeId),
    /// Make these the voters.
    Vote(BTreeSet<NodeId>),
    /// Give a silent voter's vote to a spare.
    MoveVote { from: NodeId, to: NodeId },
    /// Remove these non-voters from Raft's membership.
    LetGo(BTreeSet<NodeId>),
    /// Transfer leadership to this node, because the current leader is about to lose its vote.
    HandOver(NodeId),
    /// Propose a command on behalf of this node.
    Propose(NodeId, Command),
    /// Wait, for this reason: the step would leave no reachable majority, or no node to lead.
    Hold(&'static str),
}

impl Step {
    fn describe(&self, node: &Node) -> String {
        let names = |ids: &BTreeSet<NodeId>| ids.iter().map(|id| node.name_of(*id)).collect::<Vec<_>>().join(", ");
        match self {
            Self::Settle => "finish the change of voters".to_owned(),
            Self::Follow(id) => format!("send the log to {}", node.name_of(*id)),
            Self::Vote(voters) => format!("set the voters to {}", names(voters)),
            Self::MoveVote { from, to } => format!("move the vote of {} to {}", node.name_of(*from), node.name_of(*to)),
            Self::LetGo(ids) => format!("stop sending the log to {}", names(ids)),
            Self::HandOver(id) => format!("hand leadership to {}", node.name_of(*id)),
            Self::Propose(_, Command::ForgetMember { id }) => format!("forget {}", node.name_of(*id)),
            Self::Propose(_, Command::SetStanding { id, .. }) => format!("remove the silent {}", node.name_of(*id)),
            Self::Propose(id, _) => format!("record the addresses and release of {}", node.name_of(*id)),
            Self::Hold(why) => (*why).to_owned(),
        }
    }
}

/// Reconciles Raft's membership with the registry until Raft stops.
pub(crate) async fn follow(node: Arc<Node>) {
    let mut leader_states = node.watch_leader_state();
    let (mut steadiness, mut farewells) = (Steadiness::default(), Farewells::default());
    loop {
        let leader_state: Option<Arc<LeaderState>> = leader_states.borrow_and_update().clone();
        let (leads, mut pause) = (leader_state.is_some(), CHECK_INTERVAL);
        if let Some(leader_state) = leader_state {
            let mut cluster = look(&node, &leader_state, &mut steadiness, &mut farewells);
            if matches!(plan(&cluster), Some(Step::Vote(_) | Step::MoveVote { .. })) {
                // A report proves only that a member can dial the leader, and an idle learner gets no heartbeats.
                let (call, undialable) = tokio::join!(node.roll_call(), node.undialable(cluster.fresh()));
                let mut present = call.map(|call| call.present).unwrap_or_default();
                for id in undialable.iter().filter(|id| present.remove(id)) {
                    node.peers.judge(*id, &node.peers.address(*id).unwrap_or_default(), false);
                }
                let tried: BTreeSet<NodeId> = cluster.fresh().into_iter().chain(cluster.voters).collect();
                if !undialable.is_empty() {
                    pause = PAUSE;
                }
                if leader_states.has_changed().is_ok_and(|has_changed| has_changed) {
                    continue;
                }
                cluster = look(&node, &leader_state, &mut steadiness, &mut farewells);
                cluster.reachable.retain(|id| present.contains(id) && tried.contains(id));
            }
            match plan(&cluster) {
                Some(Step::Hold(why)) => {
                    if node.hold(why) != why {
                        tracing::warn!("membership: {why}");
                    }
                }
                Some(step) => {
                    node.hold("");
                    tracing::info!(step = step.describe(&node), "changing the membership");
                    match take(&node, &leader_state, &cluster, step).await {
                        Ok(()) => pause = SETTLE,
                        Err(error) => {
                            tracing::warn!(%error, "membership: the step failed and is tried again");
                            pause = PAUSE;
                        }
                    }
                }
                None => drop(node.hold("")),
            }
        }
        tokio::select! {
            changed = leader_states.changed() => if changed.is_err() { return },
            () = tokio::time::sleep(pause), if leads => {}
        }
    }
}

fn look(
    node: &Node,
    leader_state: &LeaderState,
    steadiness: &mut Steadiness,
    farewells: &mut Farewells,
) -> ClusterView {
    let standing = node.raft_status();
    let registry = &node.view().registry;
    let members: BTreeSet<NodeId> = registry.members.keys().chain(standing.peers.keys()).copied().collect();
    leader_state.set_members(&members);
    let (reachable, silent_ms): (BTreeSet<NodeId>, _) = leader_state.with_table(|table, now_us| {
        let reachable = members.iter().copied().filter(|id| *id == node.id || table.reachable(*id, now_us)).collect();
        let silent = members.iter().map(|id| (*id, table.silent_us(*id, now_us) / 1000)).collect();
        (reachable, silent)
    });
    let is_low = |id: &NodeId| leader_state.heard(*id).is_some_and(|heard| heard.said.disk_low);
    let low_disks: BTreeSet<NodeId> = members.iter().copied().filter(is_low).collect();
    let steady = steadiness.observe(reachable.difference(&low_disks).copied(), tokio::time::Instant::now());
    let has_restarted =
        |id: &NodeId| *id != node.id && leader_state.heard(*id).is_some_and(|heard| heard.said.has_just_restarted);
    let is_endorsed = |id: &NodeId| {
        let heard = leader_state.heard(*id);
        let since = registry.members.get(id).map_or(u64::MAX, |member| member.revision);
        heard.is_some_and(|heard| heard.said.endorsed_at >= since)
    };
    let behind = standing.peers.keys().map(|id| {
        let matched = if *id == node.id { standing.last_index } else { node.engine.matched(*id) };
        (*id, standing.last_index.saturating_sub(matched))
    });
    let is_dismissed = |id: &NodeId| {
        let is_removed = registry.members.get(id).is_some_and(|member| member.is_leaving());
        is_removed && !standing.voters.contains(id)
    };
    let dismissed = standing.peers.keys().copied().filter(is_dismissed).collect();
    let patience_us = farewell::patience_us(leader_state.lease_us(), node.applied().state.buckets.buckets.len());
    let awaited = farewells.observe(&dismissed, Duration::from_micros(patience_us), tokio::time::Instant::now());
    ClusterView {
        me: node.id,
        wanted: registry.members.iter().map(|(id, member)| (*id, member.standing)).collect(),
        revisions: registry.members.iter().map(|(id, member)| (*id, member.revision)).collect(),
        addresses: registry.members.iter().map(|(id, member)| (*id, member.address.clone())).collect(),
        zones: registry.members.iter().filter_map(|(id, member)| Some((*id, member.zone.clone()?))).collect(),
        voters_wanted: usize::from(registry.settings.voters),
        learner_expiry_ms: registry.settings.learner_expiry_ms,
        voter_timeout_ms: registry.takeover.voter_timeout_ms,
        former_voters: registry.takeover.former_voters.clone(),
        voters: standing.voters.clone(),
        known: standing.peers.keys().copied().collect(),
        joint: standing.joint,
        settled: standing.settled,
        behind: behind.collect(),
        reachable,
        low_disks,
        steady,
        restarted: members.iter().copied().filter(has_restarted).collect(),
        bug: node.bug,
        endorsed: members.iter().copied().filter(is_endorsed).collect(),
        silent_ms,
        awaited,
        over: members.iter().copied().filter(|id| leader_state.is_over(*id)).collect(),
        respecified: members
            .iter()
            .filter_map(|id| Some((*id, checked_spec(node, leader_state, registry.members.get(id)?)?)))
            .filter(|(id, spec)| differs(registry, *id, spec))
            .collect(),
    }
}

/// What a member reports of itself, with a new address only once it has been dialed there.
fn checked_spec(node: &Node, leader_state: &LeaderState, member: &Member) -> Option<MemberSpec> {
    let spec = leader_state.spec(member.id)?;
    Some(if node.peers.is_found(member.id, &spec.address) {
        spec
    } else {
        MemberSpec { address: member.address.clone(), ..spec }
    })
}

fn differs(registry: &Registry, id: NodeId, spec: &MemberSpec) -> bool {
    registry.members.get(&id).is_some_and(|member| {
        member.standing != MemberStanding::Leaving
            && *spec
                != MemberSpec {
                    name: member.name.clone(),
                    address: member.address.clone(),
                    gateway_address: member.gateway_address.clone(),
                    gateway_tls_address: member.gateway_tls_address.clone(),
                    ops_address: member.ops_address.clone(),
                    zone: member.zone.clone(),
                    version: member.version.clone(),
                    feature_level_max: member.feature_level_max,
                }
    })
}

/// The next step, if any.
fn plan(cluster: &ClusterView) -> Option<Step> {
    // There is nothing to reconcile before the cluster is initialized, and only one change may run at a time.
    if !cluster.wanted.contains_key(&cluster.me) || !cluster.settled {
        return None;
    }
    if let Some(heir) = cluster.removed_later() {
        return Some(Step::HandOver(heir));
    }
    if cluster.joint {
        return Some(Step::Settle);
    }
    if let Some(step) = update(cluster, MemberStanding::Eligible) {
        return Some(step);
    }
    let stays = |id: &NodeId| cluster.wanted.get(id).is_some_and(|standing| *standing != MemberStanding::Leaving);
    if let Some(newcomer) = cluster.wanted.keys().find(|id| stays(id) && !cluster.known.contains(id)) {
        return Some(Step::Follow(*newcomer));
    }
    match voters(cluster).or_else(|| takeover::plan(cluster)).or_else(|| forget(cluster)).or_else(|| expire(cluster)) {
        // Learners come last: one that keeps reporting a new spec must not block the other steps.
        idle @ (None | Some(Step::Hold(_))) => update(cluster, MemberStanding::Learner).or(idle),
        step => step,
    }
}

/// Plans to record the reported spec of a member with this standing.
fn update(cluster: &ClusterView, standing: MemberStanding) -> Option<Step> {
    let (id, spec) = cluster.respecified.iter().find(|(id, _)| cluster.wanted.get(id) == Some(&standing))?;
    Some(Step::Propose(*id, Command::UpdateMember { id: *id, spec: spec.clone() }))
}

/// Plans changes to the set of voters, and the removal of leaving non-voters.
fn voters(cluster: &ClusterView) -> Option<Step> {
    let leaves = |id: &NodeId| cluster.wanted.get(id).is_none_or(|is| *is == MemberStanding::Leaving);

    let keep: Vec<NodeId> = cluster.voters.iter().copied().filter(|id| cluster.is_eligible(*id)).collect();
    let voters = promote(cluster, choose(cluster, &keep, BTreeSet::new(), cluster.voters_wanted));
    if voters == cluster.voters {
        let is_awaited = |id: &NodeId| cluster.awaited.contains(id) && cluster.reachable.contains(id);
        let goes = |id: &NodeId| leaves(id) && !cluster.voters.contains(id) && !is_awaited(id);
        let let_go: BTreeSet<_> = cluster.known.iter().copied().filter(goes).collect();
        return (!let_go.is_empty()).then_some(Step::LetGo(let_go));
    }
    if voters.is_empty() {
        return Some(Step::Hold("no eligible voter would be left: promote or add a node first"));
    }
    if voters.contains(&cluster.me) {
        return Some(change(cluster, voters));
    }
    if let Some(heir) = voters.iter().copied().find(|id| cluster.voters.contains(id) && cluster.is_ready(*id)) {
        return Some(Step::HandOver(heir));
    }
    // Dropping voters now could make every commit depend on one that lags because it refuses a removed leader.
    if voters.is_subset(&cluster.voters) {
        return Some(Step::Hold("no other voter is up to date and can become leader"));
    }
    // The successor must become a voter before this leader can transfer leadership to it.
    Some(change(cluster, voters.into_iter().chain([cluster.me]).collect()))
}

/// Adds new voters to those that stay.
fn promote(cluster: &ClusterView, staying: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let (fresh, wanted) = (cluster.fresh(), cluster.voters_wanted);
    if cluster.bug == Some(SimulatedBug::PromotesAtOnce) {
        return choose(cluster, &fresh, staying, wanted);
    }
    let steady: Vec<NodeId> = fresh.iter().copied().filter(|id| !cluster.restarted.contains(id)).collect();
    let mut voters = choose(cluster, &steady, staying.clone(), wanted);
    // One voter cannot become two without relying on the second. But no new voter may make up for one that is down.
    if !cluster.is_dependable(&voters) && !staying.iter().all(|id| cluster.is_proven(*id)) {
        voters = choose(cluster, &steady, staying, wanted.min(cluster.voters.len() | 1));
    }
    // One more than an even number does not raise the quorum, so any node may have that vote.
    if voters.intersection(&cluster.reachable).count() * 2 > voters.len() {
        let odd = wanted.min(voters.len() | 1);
        voters = choose(cluster, &fresh, voters, odd);
    }
    spread(cluster, &steady, voters)
}

/// Adds candidates until there are enough voters. Prefers the leader, then reachable nodes with disk space, then nodes whose zone has
/// the fewest voters.
fn choose(
    cluster: &ClusterView,
    candidates: &[NodeId],
    mut chosen: BTreeSet<NodeId>,
    count: usize,
) -> BTreeSet<NodeId> {
    while chosen.len() < count {
        let left = candidates.iter().copied().filter(|id| !chosen.contains(id));
        let is_unfit = |id: &NodeId| !cluster.reachable.contains(id) || cluster.low_disks.contains(id);
        let rank = |id: &NodeId| {
            (*id != cluster.me, is_unfit(id), in_zone_of(cluster, &chosen, *id), cluster.restarted.contains(id), *id)
        };
        let Some(next) = left.min_by_key(rank) else { break };
        chosen.insert(next);
    }
    chosen
}

/// How many of `nodes` are in the same zone as `id`. Nodes without a zone share no zone.
fn in_zone_of(cluster: &ClusterView, nodes: &BTreeSet<NodeId>, id: NodeId) -> usize {
    let Some(zone) = cluster.zones.get(&id) else { return 0 };
    nodes.iter().filter(|other| cluster.zones.get(other) == Some(zone)).count()
}

/// If one zone has a majority of the voters, moves one of its votes to a candidate in a zone with fewer. Where
/// possible, the loss of one zone must not stop the cluster. Each such step reduces the votes in the fullest zone, so
/// the process terminates.
fn spread(cluster: &ClusterView, fresh: &[NodeId], mut voters: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    let fullest = voters.iter().copied().filter(|id| *id != cluster.me);
    let rank = |id: &NodeId| (in_zone_of(cluster, &voters, *id), !cluster.reachable.contains(id), *id);
    let Some(gives) = fullest.max_by_key(rank) else { return voters };
    let most = in_zone_of(cluster, &voters, gives);
    let takes = fresh.iter().copied().find(|id| {
        !voters.contains(id) && cluster.zones.contains_key(id) && in_zone_of(cluster, &voters, *id) + 1 < most
    });
    if let Some(takes) = takes.filter(|_| most * 2 > voters.len()) {
        voters.remove(&gives);
        voters.insert(takes);
    }
    voters
}

/// The step that changes the voters, or a hold if no majority of the new voters is reachable.
fn change(cluster: &ClusterView, voters: BTreeSet<NodeId>) -> Step {
    let heard = voters.intersection(&cluster.reachable).count();
    if heard * 2 <= voters.len() {
        return Step::Hold("a removal waits: too few of the voters that would be left are reachable");
    }
    Step::Vote(voters)
}

/// Plans to forget a leaving member that is out of Raft's membership and can no longer hold a lease.
fn forget(cluster: &ClusterView) -> Option<Step> {
    let harmless = |id: &NodeId| !cluster.known.contains(id) && cluster.over.contains(id);
    let (gone, _) =
        cluster.wanted.iter().find(|(id, standing)| **standing == MemberStanding::Leaving && harmless(id))?;
    Some(Step::Propose(cluster.me, Command::ForgetMember { id: *gone }))
}

/// Plans to remove a non-voter that has been silent for longer than the learner expiry. A former voter may hold the CA
/// key, so it waits for an operator, who is then told to rotate the CA.
fn expire(cluster: &ClusterView) -> Option<Step> {
    if cluster.learner_expiry_ms == 0 {
        return None;
    }
    let vanished = |id: &NodeId| cluster.silent_ms.get(id).is_some_and(|silent| *silent > cluster.learner_expiry_ms);
    let expires = |id: &NodeId| !cluster.voters.contains(id) && !cluster.former_voters.contains(id) && vanished(id);
    let (gone, _) =
        cluster.wanted.iter().find(|(id, standing)| **standing != MemberStanding::Leaving && expires(id))?;
    Some(Step::Propose(cluster.me, Command::SetStanding { id: *gone, standing: MemberStanding::Leaving }))
}

async fn take(node: &Node, leader_state: &LeaderState, cluster: &ClusterView, step: Step) -> Result<(), ChangeError> {
    match step {
        Step::Settle => node.engine.settle().await,
        Step::Follow(id) => {
            let address = cluster.addresses.get(&id).cloned().unwrap_or_default();
            node.engine.add_learner(id, address).await
        }
        Step::Vote(voters) => node.engine.set_voters(voters).await,
        Step::LetGo(learners) => node.engine.let_go(learners).await,
        Step::HandOver(heir) => {
            let handed = node.lead_transfer(Some(heir)).await;
            handed.map(drop).map_err(|why| ChangeError(format!("leadership was not handed over: {why:?}")))
        }
        Step::MoveVote { from, to } => {
            // The record comes first: without it, the learner expiry could remove the former voter.
            propose(node, leader_state, cluster, cluster.me, Command::MoveVote { from, to }).await?;
            tracing::warn!(
                from,
                to,
                name = node.name_of(from),
                spare = node.name_of(to),
                "a spare takes the vote of a silent voter: repair or remove that node"
            );
            node.engine.set_voters(takeover::voters_after(cluster, from, to)).await
        }
        Step::Propose(actor, command) => propose(node, leader_state, cluster, actor, command).await,
        Step::Hold(_) => Ok(()),
    }
}

async fn propose(
    node: &Node,
    leader_state: &LeaderState,
    cluster: &ClusterView,
    actor: NodeId,
    command: Command,
) -> Result<(), ChangeError> {
    let request = leader_state.request(leader_state.time(&cluster.voters).wall);
    let forgotten = match &command {
        Command::ForgetMember { id } => Some(*id),
        _ => None,
    };
    let proposal = machine::Proposal { request, actor: Actor::Node(actor), command };
    let bytes = crate::codec::encode(&proposal).map_err(|error| ChangeError(error.to_string()))?.len();
    let proposed = node.lead_propose(proposal, bytes, node.timing.propose, Duration::ZERO).await;
    if let Outcome::Refused(refusal) = proposed.map_err(|refused| ChangeError(format!("{refused:?}")))?.outcome {
        // Drop a rejected member spec, so that it does not block all other steps.
        leader_state.forget_spec(actor);
        return Err(ChangeError(refusal.to_string()));
    }
    if let Some(id) = forgotten {
        leader_state.forget(id);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
