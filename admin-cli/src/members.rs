//! `quoratectl members`: cluster membership. Node health is shown by `cluster status`.

use crate::command_line::{LosingVote, MemberArg, MembersVerb, NewJoinToken, Replace};
use crate::exit::{Exit, Failure};
use crate::join_tokens;
use crate::moment;
use crate::render::{Block, CommandOutput, Format};
use crate::session::Session;
use crate::written::Written;
use proto::admin::cluster_client::ClusterClient;
use proto::admin::members_client::MembersClient;
use proto::admin::{ListMembersRequest, MemberRequest, NodeStatus, StatusRequest, WriteResult};
use serde::Serialize;
use std::collections::BTreeMap;

/// Runs a `members` subcommand.
pub async fn run(session: &Session, verb: MembersVerb) -> Result<CommandOutput, Failure> {
    match verb {
        MembersVerb::List => list(session).await,
        MembersVerb::Promote(member) => change(session, &member, MemberChange::Promote).await,
        MembersVerb::Demote(LosingVote { member, force }) => {
            change(session, &member, MemberChange::Demote { force }).await
        }
        MembersVerb::Remove(LosingVote { member, force }) => {
            if session.asks() {
                let (node, warning) = described(session, &member.member).await?;
                session.confirm_after(warning, &format!("Remove {node} from the cluster?"))?;
            }
            change(session, &member, MemberChange::Remove { force }).await
        }
        MembersVerb::Replace(replace) => self::replace(session, &replace).await,
    }
}

/// Removes a dead node and creates a join token for its replacement of the same name. The token is created first, so
/// that the command can be repeated after any failure.
async fn replace(session: &Session, replace: &Replace) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        node: u64,
        name: String,
        token: String,
        expires_at: Option<String>,
        peers: Vec<String>,
        #[serde(flatten)]
        written: Option<Written>,
    }
    let wanted = &replace.member.member;
    let status = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
    let nodes = session.client.read(status).await?.nodes;
    // If two nodes have the same name, one of them has already been removed.
    let named = || nodes.iter().filter(|node| node.id.to_string() == *wanted || node.name == *wanted);
    let Some(node) = named().find(|node| node.role != "leaving").or_else(|| named().next()) else {
        let message = format!("there is no member {wanted:?}: a node can join under that name");
        return Err(Failure::new(Exit::Refused, "not_found", message, "quoratectl cluster join-token"));
    };
    if node.reachable && node.role != "leaving" {
        let message = format!("{} is responding: a running node cannot be replaced", node.name);
        return Err(Failure::new(Exit::Refused, "running", message, "to replace it, stop it first"));
    }
    if session.asks() {
        session.confirm(&format!("Replace {}? It must not be started again.", described(session, wanted).await?.0))?;
    }
    let learner = role(&node.role, &node.standing) == "learner";
    let token = join_tokens::create(session, &NewJoinToken { learner, nodes: None, expires: replace.expires }).await?;
    let written = if node.role == "leaving" {
        None
    } else {
        let removed = write(session, &node.id.to_string(), MemberChange::Remove { force: false }).await?;
        session.client.follow_voters().await;
        Some(Written::from(removed))
    };
    let votes = |node: &&NodeStatus| node.reachable && matches!(node.role.as_str(), "leader" | "voter");
    let peers: Vec<String> = nodes.iter().filter(votes).map(|node| node.address.clone()).collect();
    let text = format!(
        "The node {name} is removed. On the new machine, with name = \"{name}\" in its settings and an empty data \
         directory:\n\n  quorate join --config /etc/quorate/node.toml --peer {peers} --token {token}\n\nThe token is \
         valid for one node, until {until}. It is not shown again.",
        name = node.name,
        peers = peers.join(","),
        token = token.token,
        until = moment::text_or(token.expires_at_ms, "it is used"),
    );
    let notices = written.as_ref().map(Written::notices).unwrap_or_default();
    let expires_at = moment::text(token.expires_at_ms);
    let data = Data { node: node.id, name: node.name.clone(), token: token.token, expires_at, peers, written };
    Ok(CommandOutput::new(data, vec![Block::Text(text)]).with_notices(notices))
}

/// Warns if one zone holds a majority of the votes, so that losing it would stop the cluster. Takes each node's role
/// and zone.
pub fn zone_with_most_votes<'a>(nodes: impl Iterator<Item = (&'a str, &'a str)>) -> Option<String> {
    let voters = nodes.filter(|(role, _)| matches!(*role, "leader" | "voter")).map(|(_, zone)| zone);
    let (mut votes, mut by_zone) = (0, BTreeMap::<&str, usize>::new());
    for zone in voters {
        votes += 1;
        if !zone.is_empty() {
            *by_zone.entry(zone).or_default() += 1;
        }
    }
    let (zone, most) = by_zone.into_iter().max_by_key(|(_, count)| *count)?;
    (votes > 1 && most * 2 > votes).then(|| {
        format!(
            "warning: {most} of {votes} votes are in the zone {zone}: without it nothing can be changed; \
             votes move automatically when eligible nodes join in other zones"
        )
    })
}

/// A node's name. An older release sends only its id.
pub fn name(id: u64, name: &str) -> String {
    if name.is_empty() { format!("node {id}") } else { name.to_owned() }
}

/// The members' names by id, for output to people. Empty if the operator may not list them.
pub async fn names(session: &Session) -> BTreeMap<u64, String> {
    if session.printer.format() != Format::Table {
        return BTreeMap::new();
    }
    let list = async |channel| MembersClient::new(channel).list(ListMembersRequest {}).await;
    let members = session.client.read(list).await.unwrap_or_default().members;
    members.into_iter().map(|member| (member.id, member.name)).collect()
}

/// The one word for a member in output to people. The API's role `learner` covers spares too.
pub fn role<'r>(role: &'r str, standing: &str) -> &'r str {
    if role == "learner" && standing == "eligible" { "spare" } else { role }
}

/// Resolves a node's name or id to its id.
pub async fn number(session: &Session, node: &str) -> Result<u64, Failure> {
    if let Ok(number) = node.parse() {
        return Ok(number);
    }
    let list = async |channel| MembersClient::new(channel).list(ListMembersRequest {}).await;
    let members = session.client.read(list).await?.members;
    members.iter().find(|member| member.name == node).map(|member| member.id).ok_or_else(|| {
        Failure::new(Exit::Refused, "not_found", format!("there is no member \"{node}\""), "quoratectl members list")
    })
}

/// Describes a node for the confirmation prompt, so that the user removes the right one. Also warns if the cluster then
/// survives no failure.
async fn described(session: &Session, member: &str) -> Result<(String, Option<String>), Failure> {
    let status = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
    let nodes = session.client.read(status).await?.nodes;
    let node = nodes.iter().find(|node| node.id.to_string() == member || node.name == member);
    let may_vote = |node: &&NodeStatus| matches!(role(&node.role, &node.standing), "leader" | "voter" | "spare");
    let left = nodes.iter().filter(may_vote).count().saturating_sub(1);
    let warning = node.filter(may_vote).filter(|_| (1..3).contains(&left)).map(|_| match left {
        1 => "only one node that may vote remains: the cluster stops if it fails".to_owned(),
        _ => "only two nodes that may vote remain: the cluster stops if one of them fails".to_owned(),
    });
    let text = node.map_or_else(
        || format!("node {member}"),
        |node| {
            let state = if node.reachable { "running" } else { "not reachable" };
            let has_spare = nodes.iter().any(|other| other.reachable && role(&other.role, &other.standing) == "spare");
            let leaves_gap = node.reachable && matches!(node.role.as_str(), "leader" | "voter") && !has_spare;
            let advice = if leaves_gap { "; no spare can take its vote, so join its replacement first" } else { "" };
            format!("{} ({}, {}, {state}{advice})", node.name, node.address, role(&node.role, &node.standing))
        },
    );
    Ok((text, warning))
}

#[derive(Clone, Copy)]
enum MemberChange {
    Promote,
    Demote { force: bool },
    Remove { force: bool },
}

#[derive(Serialize)]
struct MemberData {
    id: u64,
    name: String,
    role: String,
    standing: String,
    address: String,
    gateway_address: String,
    gateway_tls_address: String,
    ops_address: String,
    zone: String,
    version: String,
    joined_at: Option<String>,
    revision: u64,
}

async fn list(session: &Session) -> Result<CommandOutput, Failure> {
    let reply =
        session.client.read(async |channel| MembersClient::new(channel).list(ListMembersRequest {}).await).await?;
    let rows = reply
        .members
        .iter()
        .map(|member| {
            vec![
                member.id.to_string(),
                member.name.clone(),
                role(&member.role, &member.standing).to_owned(),
                member.address.clone(),
                member.gateway_address.clone(),
                member.zone.clone(),
                member.version.clone(),
                moment::text_or(member.joined_at_ms, "-"),
            ]
        })
        .collect();
    let columns = vec!["ID", "NAME", "ROLE", "ADDRESS", "GATEWAY", "ZONE", "VERSION", "JOINED"];
    let warning = zone_with_most_votes(reply.members.iter().map(|member| (&*member.role, &*member.zone)));
    let data: Vec<MemberData> = reply
        .members
        .into_iter()
        .map(|member| MemberData {
            id: member.id,
            name: member.name,
            role: member.role,
            standing: member.standing,
            address: member.address,
            gateway_address: member.gateway_address,
            gateway_tls_address: member.gateway_tls_address,
            ops_address: member.ops_address,
            zone: member.zone,
            version: member.version,
            joined_at: moment::text(member.joined_at_ms),
            revision: member.revision,
        })
        .collect();
    Ok(CommandOutput::new(data, vec![Block::Table(columns, rows, "no members")]).with_notices(warning))
}

async fn write(session: &Session, member: &str, change: MemberChange) -> Result<WriteResult, Failure> {
    session
        .client
        .write("quoratectl members list", async |channel, write| {
            let request = |force| MemberRequest { write: Some(write), member: member.to_owned(), force };
            let mut client = MembersClient::new(channel);
            match change {
                MemberChange::Promote => client.promote(request(false)).await,
                MemberChange::Demote { force } => client.demote(request(force)).await,
                MemberChange::Remove { force } => client.remove(request(force)).await,
            }
        })
        .await
}

async fn change(session: &Session, member: &MemberArg, change: MemberChange) -> Result<CommandOutput, Failure> {
    let result = write(session, &member.member, change).await?;
    session.client.follow_voters().await;
    let done = match change {
        MemberChange::Promote => "may vote; it becomes a voter once it has caught up and another voter is needed.",
        MemberChange::Demote { .. } => "will be a learner.",
        MemberChange::Remove { .. } => "is leaving; it is dropped from the member list once that is safe.",
    };
    Ok(Written::from(result).answer(format!("Node {} {done}", member.member)))
}
