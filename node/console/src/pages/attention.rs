//! The problems at the top of the overview, ranked by their harm to traffic, and the badge that sums them up on every
//! page. The problems of the cluster are those of `quoratectl cluster health`. The console adds only what it sees in its
//! graphs, and what the nodes report with them: failing and slow routes, and upstreams.

use super::{Visit, resource, slow, traffic, upstreams};
use crate::{
    api::{ReadAt, read, sentence},
    graph::{percent, rate},
    harm::{HarmKind, RouteHarm, rejects_all},
    html::{Html, html},
    parts::{count, link, notice, span, with_code},
    report::ErrorClass,
};
use proto::{
    admin::{HealthProblem, HealthReply, ListSuspensionsRequest, UpstreamHealthReply},
    health::HealthCode,
};
use std::collections::BTreeSet;

/// Maximum notices of one urgency. A node that loses its network ejects every target.
const NOTICES_MAX: usize = 5;
const CUT_OFF: &str = "This node is cut off";

/// How much a problem harms traffic, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// A critical problem of the cluster, which may be the cause of any failing route.
    Cluster,
    /// Requests fail now.
    Requests,
    /// Requests take much longer than usual.
    Slow,
    /// The next requests will fail.
    Imminent,
    /// Requests are served, and an operator must act.
    Soon,
    /// No request is harmed.
    Harmless,
}

/// A problem on the overview.
pub(super) struct Concern {
    pub urgency: Urgency,
    pub notice: Html,
}

impl Concern {
    pub(super) fn new(urgency: Urgency, kind: &'static str, title: &str, text: &Html) -> Self {
        Self { urgency, notice: notice(kind, title, text) }
    }
}

/// The colour and the text of the badge in the header.
/// `stranded` are the upstreams that have no healthy target on some node.
pub(super) fn state(
    visit: &Visit,
    health: Option<&HealthReply>,
    stranded: &BTreeSet<String>,
) -> (&'static str, String) {
    let problem = health.and_then(|health| health.problems.first());
    if let Some(problem) = problem.filter(|problem| problem.is_critical()) {
        return ("bad", title(problem).to_owned());
    }
    // A team gets no verdict on the cluster, but must know if this node's pages are stale.
    if visit.team().is_some() && visit.here.authority_ms == 0 {
        return ("bad", CUT_OFF.to_owned());
    }
    let harmed = harmed(visit);
    let Some(worst) = harmed.iter().map(|harm| harm.kind).min().filter(|kind| *kind != HarmKind::Rejecting) else {
        let problems = health.iter().flat_map(|health| &health.problems);
        if let routes @ 1.. = problems.filter(|it| it.kind() == Some(HealthCode::RouteHarmed)).count() {
            return ("warn", format!("{} harmed by a change", count(routes as u64, "route")));
        }
        if !stranded.is_empty() {
            return ("bad", format!("{} down", count(stranded.len() as u64, "upstream")));
        }
        if let Some(slow) = slow::summary(visit) {
            return ("warn", slow);
        }
        return match (health, problem) {
            (None, _) if visit.team().is_none() => ("idle", "Querying the other nodes".to_owned()),
            (_, Some(problem)) => ("warn", title(problem).to_owned()),
            (_, None) => unmeasured(visit).map_or_else(|| ("good", "Healthy".to_owned()), |text| ("idle", text)),
        };
    };
    let routes = harmed.iter().filter(|harm| harm.kind == worst && !harm.route.is_empty()).count();
    let (kind, word) = worst.label();
    let what = if routes == 0 { "Requests".to_owned() } else { count(routes as u64, "route") };
    (kind, format!("{what} {}", word.to_lowercase()))
}

/// Says whose traffic is unknown, or that no request is served. Either way, the cluster cannot be called healthy.
fn unmeasured(visit: &Visit) -> Option<String> {
    let counted = visit.traffic();
    let silent = counted.nodes.values().filter(|node| node.is_silent).count();
    match silent {
        0 => match counted.ticks.back() {
            Some((tick, _)) => rejects_all(&counted.total, *tick).then(|| "All requests rejected".to_owned()),
            None => Some("Measuring traffic".to_owned()),
        },
        _ => Some(format!("Traffic of {} unknown", count(silent as u64, "node"))),
    }
}

/// The routes that harm their clients, worst first. Deleting a route ends its harm.
fn harmed(visit: &Visit) -> Vec<RouteHarm> {
    let mut harmed = visit.traffic().harmed.clone();
    harmed.retain(|harm| harm.route.is_empty() || visit.console.host.has_route(&harm.route));
    harmed
}

/// All problems, worst first.
pub(super) async fn notices(
    visit: &Visit,
    health: Option<&HealthReply>,
    targets: Option<&UpstreamHealthReply>,
) -> Html {
    let mut suspensions = visit.admin.suspensions(ReadAt::Here);
    // Failing routes come first within their urgency, so that routes that a change has harmed cannot displace them.
    let (mut concerns, suspended) =
        futures::join!(route_concerns(visit), read(suspensions.list(ListSuspensionsRequest {})));
    let problems = health.iter().flat_map(|health| &health.problems);
    concerns.extend(problems.map(|problem| cluster_concern(visit, problem)));
    if visit.team().is_some() && visit.here.authority_ms == 0 {
        concerns.push(Concern::new(Urgency::Cluster, "bad", CUT_OFF, &cut_off(visit)));
    }
    let slow = slow::notices(&slow::findings(visit, |_| true), false);
    concerns.extend(slow.into_iter().map(|notice| Concern { urgency: Urgency::Slow, notice }));
    concerns.extend(targets.into_iter().flat_map(upstreams::concerns));
    let suspended = suspended.map_or(0, |reply| reply.suspensions.iter().filter(|one| !one.shadow).count() as u64);
    if suspended > 0 {
        let (title, more) =
            (format!("{} suspended", count(suspended, "caller")), link("/suspensions", &[], "See who, and why"));
        concerns.push(Concern::new(Urgency::Harmless, "idle", &title, &more));
    }
    concerns.sort_by_key(|concern| concern.urgency);
    let mut shown = Html::default();
    // An upstream without a healthy target is among the concerns.
    let is_calm = concerns.iter().all(|concern| concern.urgency == Urgency::Harmless);
    if is_calm && state(visit, health, &BTreeSet::new()).0 == "good" {
        let text = match visit.team() {
            Some(team) => format!("No route of {team} is failing or slower than usual."),
            None => "The cluster is healthy, and no route is failing or slower than usual.".to_owned(),
        };
        shown.push(&notice("good", "Nothing needs attention", &text));
    }
    for group in concerns.chunk_by(|a, b| a.urgency == b.urgency) {
        group.iter().take(NOTICES_MAX).for_each(|concern| shown.push(&concern.notice));
        if group.len() > NOTICES_MAX {
            let [a, b] = ["Traffic", "Upstreams"].map(|page| link(&format!("/{}", page.to_lowercase()), &[], page));
            let more = group.len() - NOTICES_MAX;
            let health = visit.team().is_none().then(|| html!(", or run <code>quoratectl cluster health</code>"));
            shown.push(&html!("<p class=\"quiet more\">{} more like these: see {} and {}{}.</p>", more, a, b, health));
        }
    }
    shown
}

async fn route_concerns(visit: &Visit) -> Vec<Concern> {
    let mut concerns = Vec::new();
    for (place, harm) in harmed(visit).iter().enumerate() {
        let mut links = Html::default();
        if !harm.route.is_empty() {
            links.push(&link("/routes", &[("name", &harm.route)], &format!("Open route {}", harm.route)));
        }
        if place < NOTICES_MAX
            && harm.kind != HarmKind::Rejecting
            && let Ok(info) = resource::get(visit, ReadAt::Here, "route", &harm.route).await
        {
            for upstream in info.shown().route.iter().flat_map(|route| &route.upstreams) {
                links.push(&link("/upstreams", &[("name", upstream)], &format!("Upstream {upstream}")));
            }
        }
        links.push(&link("/requests", &[("route", &harm.route)], "Recent errors"));
        let urgency = if harm.kind == HarmKind::Rejecting { Urgency::Harmless } else { Urgency::Requests };
        concerns.push(Concern { urgency, notice: harm_notice(visit, harm, &links) });
    }
    concerns
}

/// Says how many of a route's requests are harmed, and the most frequent reason.
pub(super) fn harm_notice(visit: &Visit, harm: &RouteHarm, links: &Html) -> Html {
    let (share, rate) = (percent(harm.share), rate(harm.rate));
    let subject = if harm.route.is_empty() { "The gateway".to_owned() } else { format!("Route {}", harm.route) };
    let whose = if harm.route.is_empty() { "the requests without a route" } else { "its requests" };
    let (class, title) = match harm.kind {
        HarmKind::Failing if harm.rate <= 0.0 => (ErrorClass::Failed, format!("{subject} failed its last requests")),
        HarmKind::Failing | HarmKind::Degraded => {
            (ErrorClass::Failed, format!("{subject} fails {share} of {whose}: {rate} a second"))
        }
        HarmKind::Stalling => {
            (ErrorClass::Abandoned, format!("{subject} loses {share} of {whose} to disconnects: {rate} a second"))
        }
        HarmKind::Rejecting => (ErrorClass::Rejected, format!("{subject} rejects {share} of {whose}: {rate} a second")),
    };
    let counted = visit.traffic();
    let reason = counted.routes.get(&harm.route).and_then(|series| series.cause(class)).map(|error| {
        let code = format!("{} {}", error.status, error.reason);
        html!("{} (<code>{}</code>).", traffic::in_words(&error), code.trim_end())
    });
    notice(harm.kind.label().0, &title, &html!("{}<p class=\"links\">{}</p>", reason, links))
}

pub(super) fn cluster_concern(visit: &Visit, problem: &HealthProblem) -> Concern {
    let more = match problem.kind() {
        Some(HealthCode::NoLeader) => cut_off(visit),
        _ if problem.revision > 0 => {
            html!("<p class=\"links\">{}</p>", link(&format!("/history/{}", problem.revision), &[], "What was changed"))
        }
        _ => Html::default(),
    };
    // The message may begin with a node's name, which must keep its case.
    let text = html!("{}. {}{}", with_code(&problem.message), with_code(&sentence(&problem.remedy)), more);
    let (urgency, kind) = match problem.kind() {
        _ if problem.is_critical() => (Urgency::Cluster, "bad"),
        Some(HealthCode::RouteHarmed) => (Urgency::Requests, "warn"),
        _ => (Urgency::Soon, "warn"),
    };
    Concern::new(urgency, kind, title(problem), &text)
}

pub(super) fn title(problem: &HealthProblem) -> &str {
    problem.kind().map_or(problem.code.as_str(), |code| code.description().title)
}

/// Explains how losing the leader affects this node, and how stale its pages are.
pub(super) fn cut_off(visit: &Visit) -> Html {
    if visit.here.authority_ms > 0 {
        return Html::default();
    }
    let heard = match visit.here.leader_heard_ms {
        Some(ms) => {
            format!("last had contact with a leader {} ago, and these pages show its state at that time", span(ms))
        }
        None => "has had no contact with a leader since it started, and these pages show its state when it stopped"
            .to_owned(),
    };
    html!(
        "<p>{} {}. It rejects requests, except on routes that may be served without the cluster.</p>",
        visit.here.name,
        heard
    )
}
