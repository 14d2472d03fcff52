//! `quoratectl cluster`: the cluster as a whole.

use crate::command_line::{ClusterVerb, SettingsSet, SettingsVerb};
use crate::duration;
use crate::exit::{Exit, Failure};
use crate::file;
use crate::health;
use crate::join_tokens;
use crate::members;
use crate::moment;
use crate::render::{Block, CommandOutput};
use crate::session::Session;
use crate::whatif;
use crate::written::Written;
use proto::admin::{
    ClockRequest, FinalizeUpgradeRequest, GetSettingsRequest, HealthProblem, LeaderZones, NodeStatus,
    PutSettingsRequest, StatusRequest, TransferLeaderRequest,
};
use proto::{admin::cluster_client::ClusterClient, health::HealthCode};
use serde::Serialize;

/// Larger than the cluster's limit, so that users see the cluster's error message.
const RULES_BYTES_MAX: u64 = 1024 * 1024;

/// Runs a `cluster` subcommand.
pub async fn run(session: &Session, verb: ClusterVerb) -> Result<CommandOutput, Failure> {
    match verb {
        ClusterVerb::Status => status(session).await,
        ClusterVerb::Health => health::run(session).await,
        ClusterVerb::AcceptRejections { revision } => health::accept_rejections(session, revision).await,
        ClusterVerb::Whatif { lose } => whatif::run(session, lose).await,
        ClusterVerb::TransferLeader { to } => {
            let to = match to {
                Some(node) => members::number(session, &node).await?,
                None => 0,
            };
            transfer_leader(session, to).await
        }
        ClusterVerb::JoinToken { verb, new } => join_tokens::run(session, verb, &new).await,
        ClusterVerb::Clock => clock(session).await,
        ClusterVerb::AcceptDate => crate::dates::accept(session).await,
        ClusterVerb::Settings { verb: None | Some(SettingsVerb::Get) } => settings(session).await,
        ClusterVerb::Settings { verb: Some(SettingsVerb::Set(set)) } => put_settings(session, set).await,
        ClusterVerb::Trust => trust(session).await,
        ClusterVerb::FinalizeUpgrade => finalize_upgrade(session).await,
    }
}

#[derive(Serialize)]
struct TrustData {
    voters: usize,
}

async fn trust(session: &Session) -> Result<CommandOutput, Failure> {
    let endpoints = session.client.endpoints().join(", ");
    session
        .confirm(&format!("Trust any node with a certificate from the cluster's CA that responds at {endpoints}?"))?;
    let voters = session.client.trust_endpoints().await?;
    let noun = if voters == 1 { "voter" } else { "voters" };
    Ok(CommandOutput::new(TrustData { voters }, vec![Block::Text(format!("The context knows {voters} {noun} now."))]))
}

#[derive(Serialize)]
struct StatusData {
    leader: Option<u64>,
    term: u64,
    revision: u64,
    cluster: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    feature_level: u32,
    feature_level_max: u32,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending_features: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pending_changes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    admins_end: Option<String>,
    nodes: Vec<NodeStatusData>,
    #[serde(skip_serializing_if = "Option::is_none")]
    problems: Option<Vec<HealthProblem>>,
}

#[derive(Serialize)]
struct NodeStatusData {
    #[serde(flatten)]
    status: NodeStatus,
    /// Absent if no node is encrypted, or this one has not responded.
    #[serde(skip_serializing_if = "Option::is_none")]
    encryption_key_ids: Option<Vec<String>>,
}

async fn status(session: &Session) -> Result<CommandOutput, Failure> {
    let ask = async |channel| ClusterClient::new(channel).status(StatusRequest {}).await;
    let mut notices = Vec::new();
    let reply = match session.client.read(ask).await {
        Err(failure) if failure.is_no_leader() => {
            notices.push(
                "warning: without a majority no node can prove its membership: this status is from the first node \
                 that responded"
                    .into(),
            );
            session.client.read_unproved(ask).await?
        }
        answer => answer?,
    };
    // The only notice so far is that the node has no proof.
    let health = match health::ask(session, !notices.is_empty()).await {
        Ok(health) => Some(health),
        // An operator of a team may read the status, but not the problems.
        Err(failure) if failure.exit == Exit::NotPermitted => None,
        Err(failure) => {
            notices.push(format!("warning: the cluster's problems are unknown: {}", failure.message));
            None
        }
    };
    let mut rows: Vec<Vec<String>> = reply
        .nodes
        .iter()
        .map(|node| {
            // Without a leader, a node knows only its own progress.
            let known = |number: u64| {
                if reply.leader == 0 && node.authority_ms.is_none() { "-".to_owned() } else { number.to_string() }
            };
            vec![
                node.id.to_string(),
                node.name.clone(),
                members::role(&node.role, &node.standing).to_owned(),
                if node.reachable { "yes" } else { "no" }.into(),
                known(node.applied),
                known(node.lag),
                node.authority_ms.map_or("-".into(), |ms| format!("{ms}ms")),
                node.clock_offset_ms.map_or("-".into(), signed_ms),
                node.version.clone(),
                node.address.clone(),
            ]
        })
        .collect();
    let mut columns = vec!["ID", "NAME", "ROLE", "REACHABLE", "APPLIED", "LAG", "LEASE", "CLOCK", "VERSION", "ADDRESS"];
    if reply.nodes.iter().any(|node| !node.zone.is_empty()) {
        columns.push("ZONE");
        rows.iter_mut().zip(&reply.nodes).for_each(|(row, node)| row.push(node.zone.clone()));
    }
    if reply.nodes.iter().any(|node| node.round_trip_us.or(node.sync_us).is_some()) {
        columns.extend(["RTT", "SYNC"]);
        let delays = |node: &NodeStatus| [node.round_trip_us, node.sync_us].map(|us| us.map_or("-".into(), delay_text));
        rows.iter_mut().zip(&reply.nodes).for_each(|(row, node)| row.extend(delays(node)));
    }
    let encryption = health.as_ref().map_or(&[][..], |health| &health.encryption);
    let key_ids =
        |node: &NodeStatus| encryption.iter().find(|one| one.node == node.name).map(|one| one.key_ids.clone());
    if !encryption.is_empty() {
        columns.push("KEYS");
        let text = |ids: Vec<String>| if ids.is_empty() { "none".into() } else { ids.join(",") };
        rows.iter_mut().zip(&reply.nodes).for_each(|(row, node)| row.push(key_ids(node).map_or("-".into(), text)));
    }
    notices.extend(members::zone_with_most_votes(reply.nodes.iter().map(|node| (&*node.role, &*node.zone))));
    let mut problems = health.as_ref().map(|health| health.problems.clone()).unwrap_or_default();
    if problems.iter().any(|problem| problem.kind() == Some(HealthCode::NoLeader)) {
        // The table and that problem name the nodes that are down.
        problems.retain(|problem| problem.kind() != Some(HealthCode::NodeDown));
    } else if reply.leader == 0 {
        notices.push(
            "warning: there is no leader: nothing can be changed until a majority of voters agrees on one; if node \
             addresses have changed, list the new ones in the setting cluster.peers of each node and restart it"
                .into(),
        );
    }
    if reply.feature_level < reply.feature_level_max && reply.feature_level > 0 {
        notices.push("every node supports a higher feature level: run quoratectl cluster finalize-upgrade".into());
    }
    notices.extend(upgrade_waits_for(&reply.nodes));
    let mut pairs = vec![
        ("leader", if reply.leader == 0 { "none".into() } else { whatif::name(&reply.nodes, reply.leader) }),
        ("term", reply.term.to_string()),
        ("revision", reply.revision.to_string()),
        ("feature level", reply.feature_level.to_string()),
    ];
    if !reply.cluster.is_empty() {
        pairs.insert(0, ("cluster", reply.cluster.clone()));
    }
    if !reply.name.is_empty() {
        pairs.insert(0, ("name", reply.name.clone()));
    }
    let spares: Vec<&str> = reply.nodes.iter().filter(|node| node.spare).map(|node| node.name.as_str()).collect();
    pairs.extend((!spares.is_empty()).then(|| ("ready spares", spares.join(", "))));
    let mut blocks = vec![Block::Pairs(pairs), Block::Table(columns, rows, "no nodes")];
    blocks.extend(health::block(&problems));
    let data = StatusData {
        leader: Some(reply.leader).filter(|leader| *leader != 0),
        term: reply.term,
        revision: reply.revision,
        cluster: reply.cluster,
        name: reply.name,
        feature_level: reply.feature_level,
        feature_level_max: reply.feature_level_max,
        pending_features: reply.pending_features,
        pending_changes: reply.pending_changes,
        admins_end: moment::text(reply.admins_end_ms),
        nodes: Vec::from_iter(
            reply.nodes.into_iter().map(|status| NodeStatusData { encryption_key_ids: key_ids(&status), status }),
        ),
        problems: health.map(|health| health.problems),
    };
    Ok(CommandOutput::new(data, blocks).with_notices(notices))
}

fn delay_text(us: u64) -> String {
    if us < 10_000 { format!("{}.{}ms", us / 1_000, us % 1_000 / 100) } else { format!("{}ms", us / 1_000) }
}

/// Names the nodes that run an older release than the others. New features are unavailable until these nodes are
/// upgraded.
fn upgrade_waits_for(nodes: &[NodeStatus]) -> Option<String> {
    let members = || nodes.iter().filter(|node| node.role != "leaving");
    let newest = members().map(|node| node.feature_level_max).max()?;
    // A node of the first release reports no feature levels. In that case no node's level is known.
    let behind = members().filter(|node| node.feature_level_max != 0 && node.feature_level_max < newest);
    let names: Vec<String> = behind.map(|node| format!("{} ({})", node.name, node.version)).collect();
    (!names.is_empty()).then(|| {
        format!(
            "the upgrade waits for {}: a node with an older release must be upgraded, or removed with quoratectl members remove",
            names.join(", ")
        )
    })
}

async fn transfer_leader(session: &Session, to: u64) -> Result<CommandOutput, Failure> {
    // A transfer to the same leader is idempotent, so this needs no request id.
    let call = async |channel| ClusterClient::new(channel).transfer_leader(TransferLeaderRequest { to }).await;
    let reply = session.client.read(call).await?;
    let text = format!("The leader is {}, in term {}.", members::name(reply.leader, &reply.leader_name), reply.term);
    Ok(CommandOutput::new(reply, vec![Block::Text(text)]))
}

async fn clock(session: &Session) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        tick_us: u64,
        wall: Option<String>,
        wall_ms: u64,
        nodes: Vec<proto::admin::NodeClock>,
    }
    let reply = session.client.read(async |channel| ClusterClient::new(channel).clock(ClockRequest {}).await).await?;
    let wall = moment::text(reply.wall_ms);
    let pairs =
        vec![("wall", wall.clone().unwrap_or_else(|| "unknown".into())), ("tick", format!("{} µs", reply.tick_us))];
    let rows = reply
        .nodes
        .iter()
        .map(|node| vec![members::name(node.node, &node.name), node.offset_ms.map_or("unknown".into(), signed_ms)])
        .collect();
    let data = Data { tick_us: reply.tick_us, wall, wall_ms: reply.wall_ms, nodes: reply.nodes };
    Ok(CommandOutput::new(data, vec![Block::Pairs(pairs), Block::Table(vec!["NODE", "OFFSET"], rows, "no nodes")]))
}

async fn settings(session: &Session) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        voters: u32,
        learner_expiry_ms: u64,
        voter_timeout_ms: u64,
        audit_entries_max: u64,
        #[serde(skip_serializing_if = "String::is_empty")]
        name: String,
        #[serde(skip_serializing_if = "String::is_empty")]
        enforced_rules: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        leader_zones: Vec<String>,
        revision: u64,
    }
    let call = async |channel| ClusterClient::new(channel).get_settings(GetSettingsRequest {}).await;
    let reply = session.client.read(call).await?;
    let mut pairs = vec![
        ("voters", reply.voters.to_string()),
        ("learner expiry", duration::text(reply.learner_expiry_ms)),
        (
            "voter timeout",
            if reply.voter_timeout_ms == 0 { "never".into() } else { duration::text(reply.voter_timeout_ms) },
        ),
        ("audit entries", reply.audit_entries_max.to_string()),
        ("revision", reply.revision.to_string()),
    ];
    pairs.extend((!reply.name.is_empty()).then(|| ("name", reply.name.clone())));
    pairs.extend((!reply.leader_zones.is_empty()).then(|| ("leader zones", reply.leader_zones.join(", "))));
    let rules = format!("{} lines: -o json prints them", reply.enforced_rules.lines().count());
    pairs.extend((!reply.enforced_rules.is_empty()).then_some(("enforced rules", rules)));
    let data = Data {
        name: reply.name,
        enforced_rules: reply.enforced_rules,
        leader_zones: reply.leader_zones,
        voters: reply.voters,
        learner_expiry_ms: reply.learner_expiry_ms,
        voter_timeout_ms: reply.voter_timeout_ms,
        audit_entries_max: reply.audit_entries_max,
        revision: reply.revision,
    };
    Ok(CommandOutput::new(data, vec![Block::Pairs(pairs)]))
}

async fn put_settings(session: &Session, set: SettingsSet) -> Result<CommandOutput, Failure> {
    let enforced_rules = match &set.enforce_rules {
        Some(path) => Some(rules(path)?),
        None => set.no_enforce_rules.then(String::new),
    };
    let leader_zones = set.leader_zones.as_deref().map(|text| LeaderZones {
        zones: text.split(',').map(str::trim).filter(|zone| !zone.is_empty()).map(str::to_owned).collect(),
    });
    session.client.restart();
    let result = session
        .client
        .write("quoratectl cluster settings", async |channel, write| {
            let request = PutSettingsRequest {
                write: Some(write),
                delete_audit_entries: session.yes,
                voters: set.voters,
                learner_expiry_ms: set.learner_expiry.map(duration::millis),
                audit_entries_max: set.audit_entries,
                voter_timeout_ms: set.voter_timeout.map(duration::millis),
                name: set.name.clone(),
                enforced_rules: enforced_rules.clone(),
                leader_zones: leader_zones.clone(),
            };
            ClusterClient::new(channel).put_settings(request).await
        })
        .await?;
    Ok(Written::from(result).answer("The settings are changed."))
}

/// Reads the rules to enforce. An empty file may be a failed checkout, and the cluster would take it for "no rules".
fn rules(path: &std::path::Path) -> Result<String, Failure> {
    let (text, name) = file::read_text(path, RULES_BYTES_MAX)?;
    if text.trim().is_empty() {
        return Err(Failure::usage(format!("{name} is empty"), "to stop enforcing rules, use --no-enforce-rules"));
    }
    Ok(text)
}

async fn finalize_upgrade(session: &Session) -> Result<CommandOutput, Failure> {
    #[derive(Serialize)]
    struct Data {
        feature_level: u32,
        enabled_features: Vec<String>,
        #[serde(flatten)]
        written: Written,
    }
    let status =
        session.client.read(async |channel| ClusterClient::new(channel).status(StatusRequest {}).await).await?;
    let pending = match status.pending_features.as_slice() {
        [] => String::new(),
        features => format!("This enables: {}. ", features.join("; ")),
    };
    let question = format!("{pending}After this, no node can be downgraded to a lower feature level. Continue?");
    status.pending_changes.iter().for_each(|change| session.printer.notice(&format!("warning: {change}")));
    if !status.pending_changes.is_empty() && !session.yes && !crate::confirm::asks(false) {
        let message = "nothing was changed: these resources can reject more requests at the new level";
        return Err(Failure::usage(message, "read the changelog's upgrade notes for each, then repeat it with --yes"));
    }
    session.confirm_after(upgrade_waits_for(&status.nodes), &question)?;
    let reply = session
        .client
        .write("quoratectl cluster status", async |channel, write| {
            ClusterClient::new(channel).finalize_upgrade(FinalizeUpgradeRequest { write: Some(write) }).await
        })
        .await?;
    let written = Written::from_answer(reply.result)?;
    let level = format!("The cluster is at feature level {}.", reply.feature_level);
    // After a retry, the node finds the level already raised, and lists nothing.
    let enabled_features =
        if reply.enabled_features.is_empty() { status.pending_features } else { reply.enabled_features };
    let enabled = enabled_features.iter().map(|feature| format!("Enabled: {feature}"));
    let people = [level].into_iter().chain(enabled).chain([written.sentence()]).map(Block::Text).collect();
    let mut notices = written.notices();
    // A node of the older release reports success, because the cluster has its highest level already.
    notices.extend(upgrade_waits_for(&status.nodes));
    let data = Data { feature_level: reply.feature_level, enabled_features, written };
    Ok(CommandOutput::new(data, people).with_notices(notices))
}

fn signed_ms(ms: i64) -> String {
    format!("{ms:+}ms")
}
