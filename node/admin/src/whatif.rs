//! Predicts the effect of losing nodes, zones, or links between them. The prediction is computed from the current
//! voters and leader, and from the leases and allowances that nodes hold now. No fault is injected.

use super::{Admin, cluster::spares, members};
use machine::{Registry, member::NodeId};
use pki::problem::Problem;
use proto::admin::{LostTokens, WhatIfReply, WhatIfRequest};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

type NodeSet = BTreeSet<NodeId>;

/// The nodes and links that are lost.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Outage {
    nodes: NodeSet,
    /// Cut links: no node on one side can reach a node on the other.
    links: Vec<(NodeSet, NodeSet)>,
}

/// The state of the cluster after an outage.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Survivors {
    /// The leader after the outage, or `None` if no node reaches a majority.
    leader: Option<NodeId>,
    /// The number of voters that this leader reaches, including itself.
    voters_left: usize,
    /// Running nodes that cannot reach this leader.
    isolated: NodeSet,
    /// A voter that would reach more nodes than this leader.
    better_leader: Option<NodeId>,
}

impl Admin {
    pub(super) async fn what_if(&self, request: &WhatIfRequest) -> Result<WhatIfReply, Problem> {
        let view = self.read().await?;
        let loss = Outage::read(&view.registry, &request.lose)?;
        let observation = self.led(self.raft().observe()).await?;
        let voters: NodeSet =
            observation.members.iter().filter(|member| member.voter).map(|member| member.node).collect();
        // Nodes that are already unreachable count as lost.
        let silent = observation.members.iter().filter(|member| !member.reachable).map(|member| member.node);
        let gone: NodeSet = loss.nodes.iter().copied().chain(silent).collect();
        let members = view.registry.members.values().filter(|member| !member.is_leaving()).map(|member| member.id);
        let running: NodeSet = members.filter(|id| !gone.contains(id)).collect();
        let after = aftermath(&loss, &running, &voters, observation.leader);

        let serves = |id: &NodeId| running.contains(id) && !after.isolated.contains(id);
        let votes_lost = voters.iter().filter(|id| !serves(id)).count();
        let is_taken_over = (1..=spares(&view.registry, &observation).filter(serves).count()).contains(&votes_lost);

        let timing = self.raft().timing();
        // Twice the longest election timeout: the guaranteed bound after losing a leader.
        let writes_pause_ms = match after.leader {
            Some(leader) if leader != observation.leader => millis(timing.election_max * 2),
            _ => 0,
        };
        let cut_off: NodeSet = loss.nodes.union(&after.isolated).copied().collect();
        let leases = observation.members.iter().filter(|member| cut_off.contains(&member.node));
        let lease_ms = leases.filter_map(|member| member.authority_ms).max().unwrap_or(0);
        let raft = self.raft().clone();
        let holdings = tokio::task::spawn_blocking(move || raft.held_by(&cut_off)).await.unwrap_or_default();
        let limits = holdings.limits.into_iter().map(|held| LostTokens {
            limit: held.limit.to_string(),
            buckets: held.buckets,
            tokens: held.tokens,
            of_one_bucket: held.of_one_bucket,
            limit_value: held.limit_value,
            quota: held.is_quota,
            in_flight: held.is_in_flight,
            missing_ms: held.missing_ms,
        });
        Ok(WhatIfReply {
            lost: loss.nodes.into_iter().collect(),
            isolated: after.isolated.into_iter().collect(),
            leader: after.leader.unwrap_or(0),
            voters: count(voters.len()),
            voters_left: count(after.voters_left),
            writes_pause_ms,
            tolerance_returns_ms: is_taken_over
                .then(|| view.registry.takeover.voter_timeout_ms.saturating_add(writes_pause_ms)),
            lease_ms,
            better_leader: after.better_leader.unwrap_or(0),
            limits: limits.collect(),
            limits_left_out: holdings.is_partial,
        })
    }
}

impl Outage {
    /// Parses `NODE`, `zone:NAME`, and `link:A/B` between two of these.
    fn read(registry: &Registry, texts: &[String]) -> Result<Self, Problem> {
        let mut loss = Self::default();
        for text in texts {
            match text.strip_prefix("link:") {
                None => loss.nodes.extend(nodes(registry, text)?),
                Some(ends) => {
                    let (one, other) = ends
                        .split_once('/')
                        .ok_or_else(|| Problem::invalid(format!("invalid link {text}: write link:A/B")))?;
                    loss.links.push((nodes(registry, one)?, nodes(registry, other)?));
                }
            }
        }
        if loss == Self::default() {
            return Err(Problem::invalid("name the loss to simulate: a node, zone:NAME or link:A/B"));
        }
        Ok(loss)
    }

    fn connects(&self, one: NodeId, other: NodeId) -> bool {
        let is_cut = |(here, there): &(NodeSet, NodeSet)| {
            (here.contains(&one) && there.contains(&other)) || (here.contains(&other) && there.contains(&one))
        };
        one == other || !self.links.iter().any(is_cut)
    }
}

/// Resolves one node, or all nodes of a zone.
fn nodes(registry: &Registry, text: &str) -> Result<NodeSet, Problem> {
    let Some(zone) = text.strip_prefix("zone:") else { return Ok(NodeSet::from([members::find(registry, text)?])) };
    let of_zone = registry.members.values().filter(|member| member.zone.as_deref() == Some(zone));
    let found: NodeSet = of_zone.map(|member| member.id).collect();
    if found.is_empty() {
        let zones: BTreeMap<&str, ()> =
            registry.members.values().filter_map(|member| Some((member.zone.as_deref()?, ()))).collect();
        let known: Vec<&str> = zones.into_keys().collect();
        let problem = Problem::invalid(format!("no node is in the zone {zone:?}"));
        return Err(match known.is_empty() {
            true => problem.hint("no node has a zone: set `zone` in the settings of each node"),
            false => problem.hint(format!("known zones: {}", known.join(", "))),
        });
    }
    Ok(found)
}

fn aftermath(loss: &Outage, running: &NodeSet, voters: &NodeSet, leader: NodeId) -> Survivors {
    let reached = |by: NodeId, of: &NodeSet| of.iter().filter(|other| loss.connects(by, **other)).count();
    let running_voters: NodeSet = voters.intersection(running).copied().collect();
    let can_lead = |id: &NodeId| running_voters.contains(id) && reached(*id, &running_voters) * 2 > voters.len();
    // A leader that still reaches a majority stays leader, even if it loses other nodes.
    let next = Some(leader).filter(can_lead).or_else(|| running_voters.iter().copied().find(can_lead));
    let Some(next) = next else {
        return Survivors {
            leader: None,
            voters_left: running_voters.len(),
            isolated: running.clone(),
            better_leader: None,
        };
    };
    let best = running_voters.iter().copied().filter(can_lead).max_by_key(|id| reached(*id, running));
    Survivors {
        leader: Some(next),
        voters_left: reached(next, &running_voters),
        isolated: running.iter().copied().filter(|id| !loss.connects(next, *id)).collect(),
        better_leader: best.filter(|best| reached(*best, running) > reached(next, running)),
    }
}

fn count(number: usize) -> u32 {
    u32::try_from(number).unwrap_or(u32::MAX)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes 1 to 3 are voters, node 4 is not, and node 1 is the leader.
    fn after(loss: &Outage) -> Survivors {
        let running = (1..=4).filter(|id| !loss.nodes.contains(id)).collect();
        aftermath(loss, &running, &NodeSet::from([1, 2, 3]), 1)
    }

    fn lost(nodes: &[NodeId]) -> Outage {
        Outage { nodes: nodes.iter().copied().collect(), links: Vec::new() }
    }

    fn cut(one: &[NodeId], other: &[NodeId]) -> Outage {
        Outage { links: vec![(one.iter().copied().collect(), other.iter().copied().collect())], ..Outage::default() }
    }

    #[test]
    fn writes_survive_losing_a_minority_but_not_a_majority() {
        let follower = after(&lost(&[3]));
        assert_eq!((follower.leader, follower.voters_left, follower.isolated.len()), (Some(1), 2, 0));
        assert_eq!(after(&lost(&[1, 4])).leader, Some(2));
        let most = after(&lost(&[1, 2]));
        assert_eq!((most.leader, most.voters_left, most.isolated), (None, 1, NodeSet::from([3, 4])));
    }

    #[test]
    fn a_node_cut_off_from_only_the_leader_is_isolated() {
        let link = after(&cut(&[1], &[3]));
        assert_eq!((link.leader, link.isolated, link.better_leader), (Some(1), NodeSet::from([3]), Some(2)));
        // The leader is on the smaller side.
        let split = after(&cut(&[1, 4], &[2, 3]));
        assert_eq!((split.leader, split.isolated), (Some(2), NodeSet::from([1, 4])));
        assert_eq!(after(&cut(&[2], &[3])).isolated, NodeSet::new(), "followers need not hear each other");
    }
}
