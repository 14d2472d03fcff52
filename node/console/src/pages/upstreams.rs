//! The upstreams page: the health of each target as every node sees it, and why unhealthy targets get no requests.

use super::{
    PageContent, Visit,
    attention::{Concern, Urgency},
    list, resource, routes, slow,
};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{badge, code, empty, link, list, section, span, tabs, url, with_code},
};
use proto::{
    admin::{ResourceInfo, UpstreamHealthReply},
    slowness::SharedSlowness,
};
use reasons::Reason;
use std::collections::{BTreeMap, BTreeSet};

/// More nodes with the same reason are counted, not named.
const NODES_NAMED_MAX: usize = 3;

/// The nodes' reports on one target.
#[derive(Default)]
struct TargetReports {
    well: Vec<String>,
    /// Whether a node has had a response from it, or a passed check.
    is_tried: bool,
    /// Whether a node still waits for the target's first check.
    is_unchecked: bool,
    /// The nodes that consider the target unhealthy: node name, reason, and duration in ms.
    away: Vec<(String, String, u64)>,
    /// The exact causes that they know, each with its remedy.
    causes: BTreeSet<String>,
}

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        let is_targets = visit.fields.get("view") == "targets";
        let views = [("", "Upstreams", !is_targets), ("targets", "Targets, ejected ones first", is_targets)];
        let views = tabs(&views.map(|(view, text, is_shown)| (url("/upstreams", &[("view", view)]), text, is_shown)));
        let listed = if is_targets {
            section("health", "Targets", &targets(visit, |_, _| true).await)
        } else {
            all(visit).await?
        };
        return Ok(html!("{}{}", views, listed).into());
    }
    let info = resource::get(visit, ReadAt::Here, "upstream", name).await?;
    let (health, routes, text) = futures::join!(
        targets(visit, |upstream, _| upstream == name),
        routes::using(visit, &info),
        resource::file(visit, &info)
    );
    let health = section("health", "Targets", &health);
    let content = html!(
        "{}{}{}{}",
        slow::of_upstream(visit, name),
        health,
        section("routes", "Routes that use it", &routes),
        text?
    );
    Ok(PageContent::titled(format!("Upstream {name}"), content))
}

/// The list of upstreams, each with the number of its targets that a node has ejected.
async fn all(visit: &Visit) -> Result<Html, ApiFailure> {
    let reply = visit.console.recent.targets(&visit.admin).await;
    let targets = reply.as_ref().map(|reply| seen(&reply.answer)).unwrap_or_default();
    let state = |info: &ResourceInfo| {
        let own = Vec::from_iter(targets.iter().filter(|(key, _)| key.0 == info.name).map(|(_, seen)| seen));
        let state = match own.iter().filter(|seen| !seen.away.is_empty()).count() {
            0 => html!("{}", if own.is_empty() { "Not tracked" } else { "None ejected" }),
            ejected => badge("warn", &format!("Ejected: {ejected} of {}", own.len())),
        };
        vec![("State", state)]
    };
    resource::list_with(visit, "upstream", state).await
}

/// The upstreams that have no healthy target on some node.
pub(super) async fn stranded(visit: &Visit) -> BTreeSet<String> {
    let Some(reply) = visit.console.recent.targets(&visit.admin).await else { return BTreeSet::new() };
    let seen: Vec<_> = seen(&reply.answer).into_iter().collect();
    let stranded = seen.chunk_by(|(a, _), (b, _)| a.0 == b.0).filter(|targets| !stranded_nodes(targets).is_empty());
    stranded.filter_map(|targets| Some(targets.first()?.0.0.to_owned())).collect()
}

/// The nodes on which one upstream has an ejected target and no healthy one.
fn stranded_nodes(targets: &[((&str, &str), TargetReports)]) -> Vec<String> {
    let ejecting: BTreeSet<&String> = targets.iter().flat_map(|(_, seen)| &seen.away).map(|(node, ..)| node).collect();
    ejecting.into_iter().filter(|node| targets.iter().all(|(_, seen)| !seen.well.contains(node))).cloned().collect()
}

/// The health of the targets that are wanted, by their upstream and their URL.
pub(super) async fn targets(visit: &Visit, is_wanted: impl Fn(&str, &str) -> bool) -> Html {
    match visit.console.recent.targets(&visit.admin).await {
        Some(targets) => {
            health(visit, &targets.answer, is_wanted, &slow::findings(visit, |found| !found.target.is_empty()))
        }
        None => html!("<p class=\"quiet\">The nodes have not responded yet.</p>"),
    }
}

/// One concern for each upstream that has an ejected target. It is urgent only if a node has no healthy target left.
pub(super) fn concerns(reply: &UpstreamHealthReply) -> Vec<Concern> {
    let seen: Vec<_> = seen(reply).into_iter().collect();
    let concern = |targets: &[((&str, &str), TargetReports)]| {
        let ejected: Vec<_> = targets.iter().filter(|(_, seen)| !seen.away.is_empty()).collect();
        let ((upstream, target), first) = ejected.first()?;
        let stranded = stranded_nodes(targets);
        let see = link("/upstreams", &[("name", upstream)], "See its upstream");
        let text = html!("{} on {}.{} {}", code(target), reasons(first), causes(first), see);
        if stranded.is_empty() {
            let title = match ejected.len() {
                1 => format!("A target of upstream {upstream} is ejected"),
                several => format!("{several} of {} targets of upstream {upstream} are ejected", targets.len()),
            };
            return Some(Concern::new(Urgency::Harmless, "idle", &format!("{title}, and the rest serve"), &text));
        }
        let is_everywhere = targets.iter().all(|(_, seen)| seen.well.is_empty());
        let nodes = if is_everywhere { String::new() } else { format!(" on {}", list(&stranded)) };
        Some(Concern::new(
            Urgency::Imminent,
            "warn",
            &format!("Upstream {upstream} has no healthy target{nodes}"),
            &text,
        ))
    };
    seen.chunk_by(|(a, _), (b, _)| a.0 == b.0).filter_map(concern).collect()
}

fn seen(reply: &UpstreamHealthReply) -> BTreeMap<(&str, &str), TargetReports> {
    let mut targets: BTreeMap<(&str, &str), TargetReports> = BTreeMap::new();
    for node in &reply.nodes {
        for target in &node.targets {
            let seen = targets.entry((&target.upstream, &target.target)).or_default();
            seen.is_tried |= target.reason.is_empty() && !target.untried;
            match target.reason.as_str() {
                "" => seen.well.push(node.name.clone()),
                "unchecked" => seen.is_unchecked = true,
                reason => seen.away.push((node.name.clone(), reason.to_owned(), target.away_ms)),
            }
            seen.causes.extend((!target.cause.is_empty()).then(|| format!("{} {}", target.cause, target.remedy)));
        }
    }
    targets
}

fn health(
    visit: &Visit,
    reply: &UpstreamHealthReply,
    is_wanted: impl Fn(&str, &str) -> bool,
    slow: &[SharedSlowness],
) -> Html {
    // Reversed, so that a target's entry is that of its worst route.
    let slow: BTreeMap<_, _> =
        slow.iter().rev().map(|it| ((&*it.found.upstream, &*it.found.target), &it.found)).collect();
    let mut targets: Vec<_> = seen(reply).into_iter().collect();
    let serving: BTreeSet<&str> =
        targets.iter().filter(|(_, seen)| !seen.well.is_empty()).map(|((upstream, _), _)| *upstream).collect();
    targets.retain(|((upstream, target), _)| is_wanted(upstream, target));
    targets.sort_by_key(|(key, seen)| (serving.contains(key.0), seen.away.is_empty(), !slow.contains_key(key)));
    let row = |((upstream, target), seen): &((&str, &str), TargetReports)| {
        let to = link("/upstreams", &[("name", upstream)], upstream);
        let cells =
            |state, reason| vec![("Target", code(target)), ("Upstream", to), ("State", state), ("Reason", reason)];
        if let Some(found) = slow.get(&(*upstream, *target)).filter(|_| seen.away.is_empty()) {
            let why = html!("{}, on route {}", slow::comparison(found), found.route);
            return cells(badge("warn", "Slow"), why);
        }
        let state = match (seen.well.len(), seen.away.len()) {
            (_, 0) if seen.is_unchecked => badge("idle", "Unchecked"),
            (_, 0) if !seen.is_tried => badge("idle", "Not tried yet"),
            (_, 0) => badge("good", "Healthy"),
            (0, _) => badge(if serving.contains(upstream) { "warn" } else { "bad" }, "Ejected"),
            (well, away) => badge("warn", &format!("Ejected by {away} of {}", well + away)),
        };
        let reason = html!("{}{}{}", reasons(seen), if seen.causes.is_empty() { "" } else { "." }, causes(seen));
        cells(state, reason)
    };
    let none = empty(
        "No targets",
        &"An upstream names the servers that requests go to. Nodes track their health once a route uses the upstream.",
    );
    let silent: Vec<String> =
        reply.nodes.iter().filter(|node| node.unreachable).map(|node| node.name.clone()).collect();
    let silent = match silent.is_empty() {
        true => Html::default(),
        false => html!("<p class=\"quiet\">No response from {}.</p>", list(&silent)),
    };
    let table =
        list::whole(visit, "target", &targets, |((upstream, target), _)| format!("{upstream} {target}"), row, &none);
    html!("{}{}", table, silent)
}

/// `n1 and n2: the connection is refused (connect-refused), for 12 s`
fn reasons(seen: &TargetReports) -> String {
    let mut by_reason: BTreeMap<&str, (Vec<String>, u64)> = BTreeMap::new();
    for (node, reason, away_ms) in &seen.away {
        let (nodes, longest) = by_reason.entry(reason).or_default();
        nodes.push(node.clone());
        *longest = (*longest).max(*away_ms);
    }
    let each = by_reason.iter().map(|(reason, (nodes, longest))| {
        let nodes = if nodes.len() > NODES_NAMED_MAX { format!("{} nodes", nodes.len()) } else { list(nodes) };
        format!("{nodes}: {} ({reason}), for {}", in_words(reason), span(*longest).replace(' ', "\u{a0}"))
    });
    each.collect::<Vec<_>>().join("; ")
}

/// The exact causes and their remedies, each after a space.
fn causes(seen: &TargetReports) -> Html {
    seen.causes.iter().map(|cause| html!(" {}", with_code(cause))).collect()
}

/// Describes a reason in words. Logs and metrics use the reason code itself.
fn in_words(reason: &str) -> &str {
    match Reason::find(reason, None) {
        Some(Reason::ConnectRefused) => "the connection is refused",
        Some(Reason::NameUnresolved) => "its name does not resolve",
        Some(Reason::ConnectTimeout) => "the connection timed out",
        Some(Reason::CheckTimeout | Reason::CheckNotAnswered | Reason::CheckStatus | Reason::CheckRequest) => {
            "its health check fails"
        }
        Some(Reason::ErrorResponses) => "it responds with errors while others succeed",
        Some(Reason::NoAnswerInTime) => "no response in time",
        Some(Reason::TlsNotAccepted | Reason::NoTls) => "the TLS handshake fails",
        _ => "the request failed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::admin::{NodeTargets, TargetHealth};

    #[test]
    fn an_ejected_target_is_urgent_only_where_no_other_is_left() {
        let node = |name: &str, reasons: [&str; 2]| {
            let target = |(target, reason): (&str, &str)| TargetHealth {
                upstream: "u".to_owned(),
                target: target.to_owned(),
                reason: reason.to_owned(),
                ..TargetHealth::default()
            };
            let targets = ["a", "b"].into_iter().zip(reasons).map(target).collect();
            NodeTargets { name: name.to_owned(), targets, ..NodeTargets::default() }
        };
        let urgency = |second| {
            let reply = UpstreamHealthReply { nodes: vec![node("n1", ["", "connect-refused"]), node("n2", second)] };
            concerns(&reply).iter().map(|concern| concern.urgency).collect::<Vec<_>>()
        };
        assert_eq!(urgency(["connect-refused", ""]), [Urgency::Harmless]);
        assert_eq!(urgency(["connect-refused"; 2]), [Urgency::Imminent]);
    }
}
