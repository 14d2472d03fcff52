//! Membership changes under load: a node joins and leaves again, a running node is removed, or a node dies permanently
//! and is replaced. Proved by the member list and by the state of the processes.

use super::{Fault, Healing, Took, Whom};
use crate::run::{
    cluster::Cluster,
    operator::{Failure, within},
};
use proto::admin::{ListMembersRequest, MemberRequest, members_client::MembersClient};
use sim::random::Random;
use std::time::{Duration, Instant};

/// Timeout for one step, during which no other fault is installed or healed.
const PATIENCE: Duration = Duration::from_secs(8);
/// Timeout for a removed node to learn of its removal and exit.
const ENDS: Duration = Duration::from_secs(10);

struct Change {
    how: How,
    random: Random,
    at: Option<usize>,
    /// The name of the member to remove, until it has been removed.
    leaves: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum How {
    Add,
    Remove,
    Replace,
}

/// Adds a member until healed.
pub(super) fn add(random: &mut Random) -> Box<dyn Fault> {
    change(How::Add, random)
}

/// Removes a running member; a new one joins when healed.
pub(super) fn remove(random: &mut Random) -> Box<dyn Fault> {
    change(How::Remove, random)
}

/// Kills and removes a member; a new one joins when healed.
pub(super) fn replace(random: &mut Random) -> Box<dyn Fault> {
    change(How::Replace, random)
}

fn change(how: How, random: &Random) -> Box<dyn Fault> {
    Box::new(Change { how, random: random.clone(), at: None, leaves: None })
}

/// Removes a member through any node. Also succeeds if the member is already gone.
fn let_go(cluster: &Cluster, name: &str) -> Result<(), String> {
    let mut last = "no node runs".to_owned();
    for place in cluster.free() {
        let asked = cluster.operator.ask(place, PATIENCE / 2, async |channel| {
            let write = Some(tests::admin::write_options());
            let message = MemberRequest { write, member: name.to_owned(), force: true };
            MembersClient::new(channel).remove(within(message, PATIENCE / 2)).await
        });
        match asked {
            Ok(_) => return Ok(()),
            Err(Failure::Refused(kind, _)) if kind == "not_found" || kind == "member_leaving" => return Ok(()),
            Err(failure) => last = failure.to_string(),
        }
    }
    Err(last)
}

/// The standing of the named member; `None` if it is not listed.
fn standing(cluster: &Cluster, name: &str) -> Result<Option<String>, String> {
    let mut last = "no node runs".to_owned();
    for place in cluster.free() {
        let asked = cluster.operator.ask(place, PATIENCE / 2, async |channel| {
            MembersClient::new(channel).list(within(ListMembersRequest {}, PATIENCE / 2)).await
        });
        match asked {
            Ok(list) => {
                return Ok(list.members.into_iter().find(|member| member.name == name).map(|member| member.standing));
            }
            Err(failure) => last = failure.to_string(),
        }
    }
    Err(last)
}

/// Whether as many nodes report being voters as at the start. A new node is briefly not yet a voter, and with only two
/// voters neither may be lost permanently.
fn all_vote(cluster: &Cluster) -> bool {
    let votes = |place: &usize| cluster.status(*place).is_some_and(|status| status["raft"]["voter"] == true);
    // An odd number of voters.
    let wanted = cluster.size - (cluster.size + 1) % 2;
    cluster.members().iter().filter(|place| votes(place)).count() >= wanted
}

impl Change {
    fn name(&self) -> String {
        format!("member-{:?}", self.how).to_lowercase()
    }

    fn add(&mut self, cluster: &mut Cluster) -> Took {
        let Some(place) =
            cluster.nodes.iter().find(|node| node.id == 0 && node.process.is_none()).map(|node| node.place)
        else {
            return Took::NotNow("no place is free".to_owned());
        };
        match cluster.join(place, PATIENCE) {
            Ok(id) => {
                self.at = Some(place);
                let name = self.hold(cluster, place);
                match standing(cluster, &name) {
                    Ok(Some(standing)) => Took::Installed {
                        nodes: vec![id],
                        proof: format!("{name} is in the list of members: {standing}"),
                    },
                    Ok(None) => Took::Unknown(format!("{name} has joined and is not in the list of members")),
                    // The join itself is proof enough: the node was assigned an id.
                    Err(_) => Took::Installed { nodes: vec![id], proof: format!("{name} was given the number {id}") },
                }
            }
            Err(error) => {
                abandon(cluster, place);
                Took::NotNow(format!("{error:#}"))
            }
        }
    }

    fn hold(&mut self, cluster: &mut Cluster, place: usize) -> String {
        let held = self.name();
        let Ok(node) = cluster.node_mut(place) else { return String::new() };
        if self.how != How::Add {
            node.held_by = Some(held);
        }
        self.leaves = Some(node.name.clone());
        node.name.clone()
    }

    fn take_away(&mut self, cluster: &mut Cluster) -> Took {
        let place = match self.at {
            Some(place) => place,
            None => match Whom::Any.find(cluster, &mut self.random) {
                Ok(place) => place,
                Err(why) => return Took::NotNow(why),
            },
        };
        let id = cluster.ids(&[place]);
        if self.at.is_none() {
            if cluster.members().len() < cluster.size {
                return Took::NotNow("there are fewer members than at the start already".to_owned());
            }
            if !all_vote(cluster) {
                return Took::NotNow("not as many vote as at the start".to_owned());
            }
            if self.how == How::Replace
                && let Err(error) = cluster.kill(place)
            {
                return Took::unknown(&error);
            }
            self.at = Some(place);
            self.hold(cluster, place);
        }
        let name = self.leaves.clone().unwrap_or_default();
        if let Ok(node) = cluster.node_mut(place) {
            // From now on the node may learn of its removal and exit at any time.
            node.removed = true;
        }
        match let_go(cluster, &name) {
            Ok(()) => Took::Installed { nodes: id, proof: format!("the cluster has let go of {name}") },
            Err(why) => Took::NotNow(why),
        }
    }

    /// Waits for a removed node to exit, and kills it on timeout. Returns whether it exited by itself.
    fn ends(cluster: &mut Cluster, place: usize) -> bool {
        let began = Instant::now();
        while began.elapsed() < ENDS {
            let ended = cluster
                .nodes
                .get_mut(place)
                .and_then(|node| node.process.as_mut())
                .is_none_or(|process| process.ended().is_some());
            if ended {
                if let Ok(node) = cluster.node_mut(place) {
                    node.process = None;
                }
                return true;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        let _ = cluster.kill(place);
        false
    }
}

/// Removes a node whose join failed, because the cluster may have admitted it even though the response was lost.
fn abandon(cluster: &mut Cluster, place: usize) {
    if let Some(node) = cluster.nodes.get(place) {
        cluster.abandoned.push(node.name.clone());
    }
    remove_abandoned(cluster);
}

/// Removes the nodes whose joins failed. Those that cannot be removed now are kept for the next call.
pub(in super::super) fn remove_abandoned(cluster: &mut Cluster) {
    let mut names = std::mem::take(&mut cluster.abandoned);
    names.retain(|name| let_go(cluster, name).is_err());
    cluster.abandoned = names;
}

impl Fault for Change {
    fn about(&self) -> String {
        match self.how {
            How::Add => "a node joins, and leaves again",
            How::Remove => "a node that runs is removed, and another one joins",
            How::Replace => "a node dies for good and is removed, and another one joins",
        }
        .to_owned()
    }

    fn install(&mut self, cluster: &mut Cluster) -> Took {
        let held = |by: &Option<String>| by.as_ref().is_some_and(|by| by.starts_with("member"));
        if self.at.is_none() && cluster.nodes.iter().any(|node| held(&node.held_by)) {
            return Took::NotNow("other members come and go".to_owned());
        }
        match self.how {
            How::Add => self.add(cluster),
            How::Remove | How::Replace => self.take_away(cluster),
        }
    }

    fn heal(&mut self, cluster: &mut Cluster) -> Healing {
        let Some(place) = self.at else { return Healing::Healed };
        if let Some(mut name) = self.leaves.clone() {
            if self.how == How::Add
                && let Ok(node) = cluster.node_mut(place)
            {
                if node.held_by.is_some() {
                    return Healing::NotYet("another fault has the node".to_owned());
                }
                node.held_by = Some("member-add".to_owned());
                // Another fault may have replaced the added node. Remove its successor then, which would otherwise be
                // killed below and stay a member for the rest of the run.
                name.clone_from(&node.name);
            }
            if let Ok(node) = cluster.node_mut(place) {
                node.removed = true;
            }
            if let Err(why) = let_go(cluster, &name) {
                if self.how == How::Add
                    && let Ok(node) = cluster.node_mut(place)
                {
                    node.held_by = None;
                }
                return Healing::NotYet(why);
            }
            Self::ends(cluster, place);
            cluster.empty(place);
            self.leaves = None;
        }
        if self.how != How::Add {
            let held = self.name();
            if let Err(error) = cluster.join(place, PATIENCE) {
                abandon(cluster, place);
                if let Ok(node) = cluster.node_mut(place) {
                    node.held_by = Some(held);
                }
                return Healing::NotYet(format!("{error:#}"));
            }
        }
        if let Ok(node) = cluster.node_mut(place) {
            node.held_by = None;
        }
        self.at = None;
        Healing::Healed
    }

    fn spares_others(&self) -> bool {
        true
    }
}
