//! The problems at the top of the overview, ranked by their harm to traffic, and the badge that sums them up on every
//! page. Red means that requests fail now.

use super::{Visit, certificates, resource, route, traffic, upstreams};
use crate::{
    api::{ReadAt, read},
    graph::{percent, rate},
    harm::{HarmKind, RouteHarm},
    html::{Html, html},
    outlook::WriteOutlook,
    parts::{ago, count, link, notice, span},
    report::ErrorClass,
};
use proto::admin::{ListSuspensionsRequest, StatusReply, UpstreamHealthReply};

/// Warn this long before the last admin certificate expires.
const ADMINS_END_MS: u64 = 30 * 24 * 60 * 60 * 1_000;
/// Maximum notices of one urgency. A node that loses its network ejects every target.
const NOTICES_MAX: usize = 5;

/// How much a problem harms traffic, worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// No request can be served, which is also the cause of any failing route.
    Cluster,
    /// Requests fail now.
    Requests,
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
pub(crate) fn state(visit: &Visit, outlook: &WriteOutlook) -> (&'static str, String) {
    if matches!(outlook, WriteOutlook::Impossible { .. }) {
        return outlook.state();
    }
    let harmed = harmed(visit);
    let Some(worst) = harmed.iter().map(|harm| harm.kind).min().filter(|kind| *kind != HarmKind::Rejecting) else {
        return match outlook {
            WriteOutlook::Flows if visit.here.disk_low => ("warn", "Disk nearly full".to_owned()),
            WriteOutlook::Flows => unmeasured(visit).map_or_else(|| outlook.state(), |text| ("idle", text)),
            _ => outlook.state(),
        };
    };
    let routes = harmed.iter().filter(|harm| harm.kind == worst && !harm.route.is_empty()).count();
    let (kind, word) = worst.label();
    let what = if routes == 0 { "Requests".to_owned() } else { count(routes as u64, "route") };
    (kind, format!("{what} {}", word.to_lowercase()))
}

/// Says whose traffic is unknown. Requests may fail there, so the cluster cannot be called healthy.
fn unmeasured(visit: &Visit) -> Option<String> {
    let counted = visit.console.history.lock();
    let silent = counted.nodes.values().filter(|node| node.silence.is_some()).count();
    match silent {
        0 => counted.ticks.is_empty().then(|| "Measuring traffic".to_owned()),
        _ => Some(format!("Traffic of {} unknown", count(silent as u64, "node"))),
    }
}

/// The routes that harm their clients, worst first. Deleting a route ends its harm.
fn harmed(visit: &Visit) -> Vec<RouteHarm> {
    let mut harmed = visit.console.history.lock().harmed.clone();
    harmed.retain(|harm| harm.route.is_empty() || visit.console.host.has_route(&harm.route));
    harmed
}

/// All problems, worst first.
pub(super) async fn notices(
    visit: &Visit,
    status: Option<&StatusReply>,
    targets: Option<&UpstreamHealthReply>,
    outlook: &WriteOutlook,
) -> Html {
    let mut suspensions = visit.admin.suspensions(ReadAt::Here);
    let (routes, certificates, suspended) = futures::join!(
        route_concerns(visit),
        certificates::concerns(visit),
        read(suspensions.list(ListSuspensionsRequest {})),
    );
    let mut concerns = cluster_concerns(visit, outlook);
    concerns.extend(routes);
    concerns.extend(targets.into_iter().flat_map(upstreams::concerns));
    concerns.extend(certificates);
    concerns.extend(status.and_then(|status| admins_end(status, visit.here.now_ms)));
    let suspended = suspended.map_or(0, |reply| reply.suspensions.len() as u64);
    if suspended > 0 {
        let (title, more) =
            (format!("{} suspended", count(suspended, "caller")), link("/suspensions", &[], "See who, and why"));
        concerns.push(Concern::new(Urgency::Harmless, "idle", &title, &more));
    }
    concerns.sort_by_key(|concern| concern.urgency);
    let mut shown = Html::default();
    if state(visit, outlook).0 == "good" && concerns.iter().all(|concern| concern.urgency == Urgency::Harmless) {
        shown.push(&notice(
            "good",
            "Nothing needs attention",
            &format!("No route is failing. {}", outlook.explanation()),
        ));
    }
    for group in concerns.chunk_by(|a, b| a.urgency == b.urgency) {
        group.iter().take(NOTICES_MAX).for_each(|concern| shown.push(&concern.notice));
        if group.len() > NOTICES_MAX {
            let pages = ["Traffic", "Upstreams", "Certificates"];
            let [a, b, c] = pages.map(|page| link(&format!("/{}", page.to_lowercase()), &[], page));
            let more = group.len() - NOTICES_MAX;
            shown.push(&html!("<p class=\"quiet more\">{} more like these: see {}, {} and {}.</p>", more, a, b, c));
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
            for upstream in route::RouteSpec::of(&info).upstreams() {
                links.push(&link("/upstreams", &[("name", upstream)], &format!("Upstream {upstream}")));
            }
        }
        if harm.kind == HarmKind::Closed {
            links.push(&link("/history", &[], "What was changed"));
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
        HarmKind::Closed => {
            (ErrorClass::Rejected, format!("{subject} now denies all its callers: {rate} requests a second"))
        }
        HarmKind::Rejecting => (ErrorClass::Rejected, format!("{subject} rejects {share} of {whose}: {rate} a second")),
    };
    let counted = visit.console.history.lock();
    let reason = counted.routes.get(&harm.route).and_then(|series| series.cause(class)).map(|error| {
        let code = format!("{} {}", error.status, error.reason);
        html!("{} (<code>{}</code>).", traffic::in_words(&error), code.trim_end())
    });
    notice(harm.kind.label().0, &title, &html!("{}<p class=\"links\">{}</p>", reason, links))
}

/// Problems of this node and of consensus.
fn cluster_concerns(visit: &Visit, outlook: &WriteOutlook) -> Vec<Concern> {
    let mut concerns = Vec::new();
    if let Some(reason) = &visit.here.failed {
        let title = format!("Consensus has stopped on {}", visit.here.name);
        concerns.push(Concern::new(
            Urgency::Cluster,
            "bad",
            &title,
            &html!("See its log, then restart it. {}", reason),
        ));
    }
    if !matches!(outlook, WriteOutlook::Flows | WriteOutlook::Unknown) {
        let urgency = if matches!(outlook, WriteOutlook::Impossible { .. }) { Urgency::Cluster } else { Urgency::Soon };
        let (kind, title) = outlook.state();
        concerns.push(Concern::new(urgency, kind, &title, &html!("{}{}", outlook.explanation(), cut_off(visit))));
    }
    if visit.here.disk_low {
        let title = format!("The disk of {} is nearly full", visit.here.name);
        let text = html!("Admin writes are rejected until disk space is freed.");
        concerns.push(Concern::new(Urgency::Soon, "warn", &title, &text));
    }
    concerns
}

/// Explains how losing the leader affects this node, and how stale its pages are.
fn cut_off(visit: &Visit) -> Html {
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

fn admins_end(status: &StatusReply, now_ms: u64) -> Option<Concern> {
    let end = status.admins_end_ms;
    (end > 0 && end < now_ms + ADMINS_END_MS).then(|| {
        let text = html!(
            "The last one expires {}. After that no operator can change the cluster. \
             <code>quoratectl operators create NAME --role admin</code> creates another one.",
            ago(end, now_ms)
        );
        Concern::new(Urgency::Soon, "warn", "Admin certificates expire soon", &text)
    })
}
