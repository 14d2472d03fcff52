//! Finds members at new addresses, and has this node's own address checked.
//!
//! The registry has each member's address from when it last reported to a leader. A node without a lease therefore greets
//! the members that it knows, which tells them where it is. It looks for the silent ones at the addresses that the others
//! name, at those in its settings, and at all that voters had before. A responding node is identified by its certificate
//! and its registered key, never by its address.

use super::server::dial_back;
use crate::{node::Node, session::leader_state::LeaderState, start::Identify, status::SessionStatus};
use futures::future::join_all;
use machine::member::NodeId;
use proto::peer::GreetReply;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Maximum members greeted per round.
const GREETED_MAX: usize = 16;
/// Maximum addresses probed per round, starting with those in the settings.
const ADDRESSES_MAX: usize = 64;
/// How long a search lasts before the node logs advice and searches less often, and how often it repeats the advice.
const PATIENCE: Duration = Duration::from_secs(10);
const REMINDER: Duration = Duration::from_secs(60);
/// How long a name may still lead to its previous address. The DNS of Kubernetes usually caches it for 30 s.
const DNS_CACHED_MAX: Duration = Duration::from_secs(60);

/// See [`crate::Handle::search`].
pub(crate) async fn search(node: &Node, named: &[String], identify: &Identify) {
    let (mut began, mut advice_at, mut was_greeted) = (Instant::now(), PATIENCE, false);
    let mut position = (0, 0);
    loop {
        sleep(node.timing.election_min).await;
        let (local, advertised) = (node.local(), node.spec().address);
        // The members that a new node finds in the log may be long gone. While the log arrives, it has no need of them.
        let before = std::mem::replace(&mut position, (local.last_index, local.applied));
        let is_catching_up = is_new(node) && before != position;
        let is_registered = node.view().registry.members.get(&node.id).is_none_or(|own| own.address == advertised);
        // The address of a first node is registered before any other can check it.
        let is_first = local.voter && node.raft_status().voters.len() == 1 && node.view().registry.members.len() > 1;
        let is_doubted = (is_first && !was_greeted) || node.peers.unreachable_address(node.id).is_some();
        // A session outlasts the address on which it was opened, so a lease does not show that reads and writes get through.
        let lacks_channel =
            local.session == SessionStatus::Open && local.leader.is_some_and(|leader| node.peers.is_undialable(leader));
        if (local.authority_ms > 0 && is_registered && !is_doubted && !lacks_channel)
            || is_catching_up
            || local.session == SessionStatus::Removed
            || node.is_stopping()
        {
            (began, advice_at) = (Instant::now(), PATIENCE);
            continue;
        }
        // A short timeout finds most nodes sooner, and a slow network needs the long one.
        let is_urgent = began.elapsed() < PATIENCE && !(local.authority_ms > 0 && is_registered);
        let within = if is_urgent { node.timing.election_max } else { node.timing.dial };
        let greeted = acquaintances(node);
        let replies = introduce(node, &greeted, within).await;
        was_greeted |= !replies.is_empty();
        let missing: BTreeSet<NodeId> = greeted.into_iter().filter(|id| !replies.contains_key(id)).collect();
        let hints = replies.values().flat_map(|reply| &reply.voters).filter(|voter| !replies.contains_key(&voter.node));
        let hints = hints.filter(|voter| voter.node != node.id).map(|voter| voter.address.clone());
        let mut addresses: Vec<String> = hints.collect();
        if !missing.is_empty() {
            addresses =
                [named, &addresses, &node.peers.addresses_of(&(&missing | &BTreeSet::from([node.id])))].concat();
        }
        let found = probe(node, addresses.into_iter().take(ADDRESSES_MAX).collect(), identify, within).await;
        if began.elapsed() >= advice_at {
            advice_at = began.elapsed() + REMINDER;
            advise(node, &missing, &found, began.elapsed());
        }
        if !(is_urgent && local.voter) {
            sleep(node.timing.silence / 2).await;
        }
    }
}

/// On the leader: dials each new address that a member reports. The membership loop registers only those that work.
pub(super) async fn check_new_addresses(node: &Node, leader_state: &LeaderState) {
    loop {
        let view = node.view();
        let moved = view.registry.members.values().filter(|member| !member.is_leaving()).filter_map(|member| {
            let address = leader_state.spec(member.id)?.address;
            let reports = leader_state.with_table(|table, now_us| table.reachable(member.id, now_us));
            (reports && address != member.address && !node.peers.is_found(member.id, &address))
                .then_some((member.id, address))
        });
        let checks: Vec<_> = moved.map(|(member, address)| check_address(node, member, address)).collect();
        drop(view);
        let is_idle = join_all(checks).await.is_empty();
        sleep(if is_idle { node.timing.report } else { node.timing.silence }).await;
    }
}

async fn check_address(node: &Node, member: NodeId, address: String) {
    if member != node.id {
        dial_back(node, member, address, node.timing.dial).await;
    } else if introduce(node, &acquaintances(node), node.timing.dial).await.is_empty() {
        // No member can check the address, and new ones need it.
        node.peers.found(member, &address);
    }
}

/// Whether this node's state is from before its own admission.
fn is_new(node: &Node) -> bool {
    node.view().registry.next_member <= node.id
}

/// Whether `id` is a member that this node has replaced at the same address. Dialing it would reach this node.
fn is_predecessor(node: &Node, id: NodeId) -> bool {
    let is_gone = is_new(node) || node.view().registry.members.get(&id).is_none_or(|member| member.is_leaving());
    is_gone && node.peers.address(id) == Some(node.spec().address)
}

/// The members to greet, voters first. Only a voter greets learners, through which two moved voters can meet.
fn acquaintances(node: &Node) -> BTreeSet<NodeId> {
    let (status, view) = (node.raft_status(), node.view());
    let is_learner =
        |id: &NodeId| view.registry.members.contains_key(id) && !node.is_eligible(*id) && !status.voters.contains(id);
    let mut known = node.peers.known();
    known.retain(|id| *id != node.id && (node.is_member(*id) || *id >= view.registry.next_member));
    known.retain(|id| status.voters.contains(&node.id) || !is_learner(id));
    known.retain(|id| !is_predecessor(node, *id));
    known.sort_by_key(|id| (!status.voters.contains(id), is_learner(id)));
    known.into_iter().take(GREETED_MAX).collect()
}

/// Greets these members, and records whether any could dial this node's advertised address.
async fn introduce(node: &Node, members: &BTreeSet<NodeId>, within: Duration) -> BTreeMap<NodeId, GreetReply> {
    let (advertised, greetings) = (node.spec().address, node.greet(members, within).await);
    let replies: BTreeMap<_, _> = greetings.into_iter().map(|greeting| (greeting.node, greeting.reply)).collect();
    if !replies.is_empty() {
        node.peers.judge(node.id, &advertised, replies.values().any(|reply| reply.reached_at == advertised));
    }
    replies
}

/// Finds out which node is at each address, and dials it there from now on unless its known address works too.
async fn probe(
    node: &Node,
    addresses: BTreeSet<String>,
    identify: &Identify,
    within: Duration,
) -> BTreeMap<String, Result<NodeId, String>> {
    let probes = addresses.into_iter().map(|address| async move {
        let found = match timeout(within, identify(address.clone())).await {
            Ok(found) => found.map_err(|error| error.0),
            Err(_) => Err("did not respond in time".to_owned()),
        };
        if let Ok(id) = found
            && id != node.id
        {
            let known = node.peers.address(id).unwrap_or_default();
            if known != address && !matches!(timeout(within, node.peers.dial_once(id, &known)).await, Ok(Ok(_))) {
                tracing::info!(node = id, name = node.name_of(id), %address, "a member has moved to a new address");
                node.peers.found(id, &address);
            }
        }
        (address, found)
    });
    join_all(probes).await.into_iter().collect()
}

fn advise(node: &Node, missing: &BTreeSet<NodeId>, found: &BTreeMap<String, Result<NodeId, String>>, lasted: Duration) {
    if let Some(address) = node.peers.unreachable_address(node.id) {
        if lasted < DNS_CACHED_MAX && address.parse::<SocketAddr>().is_err() {
            tracing::warn!(
                %address,
                "the other nodes cannot connect to this node yet: if its name has moved to a new address, they will \
                 when their DNS caches expire"
            );
            return;
        }
        tracing::error!(
            %address,
            "the other nodes cannot connect to this node at the address that it advertises: correct the setting \
             cluster.advertise and restart it, or open that port in the firewall"
        );
        return;
    }
    let describe = |id: &NodeId| {
        let address = node.peers.address(*id).filter(|_| node.is_eligible(*id))?;
        let reason = match found.get(&address)? {
            Ok(there) if there == id => return None,
            Ok(_) => "a different node responded",
            Err(reason) => reason,
        };
        Some(format!("{} at {address} ({reason})", node.name_of(*id)))
    };
    let missing: Vec<String> = missing.iter().filter_map(describe).collect();
    let local = node.local();
    let has_leader = local.authority_ms > 0
        || (local.session == SessionStatus::Open && !local.caught_up)
        || (is_new(node) && local.leader.is_some());
    if !missing.is_empty() && !has_leader {
        tracing::warn!(
            missing = missing.join(", "),
            "there is no leader, and members do not respond at their registered addresses: start them, or if their \
             addresses have changed, name the new ones in the setting cluster.peers (or with `quorate run \
             --peer HOST:PORT`) on every node and restart it"
        );
    }
}
