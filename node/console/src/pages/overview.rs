//! The overview page: problems that need attention, the cluster's traffic, the latest changes, and the nodes.

use super::{
    PageContent, Visit, attention, audit, consumers, explain,
    traffic::{self, GraphOf},
};
use crate::{
    api::ApiFailure,
    html::{Html, html},
    parts::{badge, link, section, span, still, table_with_caption},
    recent::Dated,
};
use proto::admin::{AuditEntry, NodeStatus, StatusReply};
use std::time::Duration;

/// A cluster status at least this old is shown with its age.
const OLD: Duration = Duration::from_secs(3);
/// The number of log entries that a healthy node may lag behind.
const LAG_USUAL: u64 = 32;
/// The number of recent changes shown.
const CHANGES: usize = 5;
/// The number of objects shown for one change.
const OBJECTS: usize = 3;
const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let recent = &visit.console.recent;
    let wanted = audit::AuditFilter {
        since_ms: visit.here.now_ms.saturating_sub(DAY_MS),
        is_brief: true,
        ..audit::AuditFilter::default()
    };
    let (health, status, targets, changes, revisions) = futures::join!(
        recent.health(&visit.admin, &*visit.console.host),
        recent.status(&visit.admin),
        recent.targets(&visit.admin),
        audit::newest(visit, &wanted, CHANGES),
        traffic::revisions(visit),
    );
    let attention = attention::notices(visit, health.as_deref(), targets.as_ref().map(|all| &*all.answer)).await;
    let changes = match changes {
        Ok(changes) if changes.is_empty() => html!("<p class=\"quiet\">Nothing was changed in the last 24 hours.</p>"),
        Ok(changes) => audit::entries(&changes.into_iter().map(shortened).collect::<Vec<_>>(), visit.here.now_ms),
        Err(trouble) => trouble.to_html(),
    };
    let changes = html!(
        "{}<p class=\"links\">{}{}</p>",
        changes,
        link("/history", &[], "Compare or roll back"),
        link("/audit", &[], "All changes")
    );
    Ok(html!(
        "{}{}{}{}{}{}",
        section("attention", "Attention", &attention),
        consumers::actions(visit),
        section("traffic", "Traffic", &traffic::graphs(visit, GraphOf::Total, &revisions)),
        visit.team().is_none().then(|| section("nodes", "Nodes", &nodes(visit, status.as_ref()))),
        section("changes", "Recent changes", &changes),
        still("why", "Why is a request rejected?", &explain::form(visit, &[], None)),
    )
    .into())
}

fn shortened(mut change: AuditEntry) -> AuditEntry {
    if change.action == "resources.apply"
        && let Some(first) = units::audit::first_items(&change.subject, OBJECTS)
    {
        change.subject = format!("{first} and more");
    }
    change
}

fn nodes(visit: &Visit, status: Option<&Dated<StatusReply>>) -> Html {
    let Some(Dated { answer, age }) = status else {
        return html!("<p class=\"quiet\">{} is querying the other nodes.</p>", visit.here.name);
    };
    let rows: Vec<Vec<Html>> = answer.nodes.iter().map(|node| row(node, answer.leader)).collect();
    // Rows always have a zone cell. It is not rendered if no node has a zone.
    let columns = ["Node", "State", "Role", "Lag", "Lease", "Clock", "Version", "Zone"];
    let has_zones = answer.nodes.iter().any(|node| !node.zone.is_empty());
    let columns = columns.get(..columns.len() - usize::from(!has_zones)).unwrap_or(&columns);
    let caption = if *age < OLD {
        format!("Revision {}, term {}", answer.revision, answer.term)
    } else {
        format!(
            "As of {} ago: the nodes have not responded since",
            span(u64::try_from(age.as_millis()).unwrap_or(u64::MAX))
        )
    };
    let upgrade = if answer.feature_level < answer.feature_level_max && answer.feature_level > 0 {
        html!("<p>Every node supports a higher feature level: <code>quoratectl cluster finalize-upgrade</code>.</p>")
    } else {
        upgrade_waits_for(&answer.nodes)
    };
    html!("{}{}", table_with_caption(&caption, columns, &rows, &Html::default()), upgrade)
}

/// Names the nodes that run an older release than the others. New features are unavailable until these are upgraded.
fn upgrade_waits_for(nodes: &[NodeStatus]) -> Html {
    let members = || nodes.iter().filter(|node| node.role != "leaving");
    let newest = members().map(|node| node.feature_level_max).max().unwrap_or(0);
    let behind = members().filter(|node| node.feature_level_max != 0 && node.feature_level_max < newest);
    let names: Vec<String> = behind.map(|node| format!("{} ({})", node.name, node.version)).collect();
    if names.is_empty() {
        return Html::default();
    }
    html!("<p>The upgrade waits for {}, with an older release than the others.</p>", names.join(", "))
}

fn row(node: &NodeStatus, leader: u64) -> Vec<Html> {
    // A write waits for every node that may still admit requests under the previous state.
    let holds = if node.reachable { node.lag > LAG_USUAL } else { node.authority_ms.is_some_and(|ms| ms > 0) };
    let state = match (node.reachable, holds && leader != 0) {
        (true, false) => badge("good", "Reachable"),
        (true, true) => badge("warn", "Reachable, delays writes"),
        (false, true) => badge("bad", "Unreachable, delays writes"),
        (false, false) => badge("bad", "Unreachable"),
    };
    let role = if node.id == leader {
        badge("leader", "Leader")
    } else if node.role == "learner" && node.standing == "eligible" {
        html!("Spare")
    } else {
        html!("{}", capital(&node.role))
    };
    let behind = match (node.reachable, node.lag) {
        (false, _) => html!("unknown"),
        (true, 0..=LAG_USUAL) => html!("up to date"),
        (true, lag) => html!("{} entries", lag),
    };
    let lease = match node.authority_ms {
        Some(ms) if ms > 0 => html!("{}.{} s", ms / 1_000, ms % 1_000 / 100),
        _ => html!("none"),
    };
    let clock = node.clock_offset_ms.map_or_else(|| "unknown".to_owned(), |ms| format!("{ms:+} ms"));
    vec![
        html!("{}<small class=\"address\">{}</small>", node.name, node.address),
        state,
        role,
        behind,
        lease,
        html!("{}", clock),
        html!("{}", node.version),
        html!("{}", node.zone),
    ]
}

fn capital(word: &str) -> String {
    let mut letters = word.chars();
    letters.next().map_or_else(String::new, |first| format!("{}{}", first.to_uppercase(), letters.as_str()))
}
