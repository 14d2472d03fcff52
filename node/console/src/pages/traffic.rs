//! The traffic page: the cluster's requests, failures and latency, as graphs and by route and reason. The overview and
//! a route's page show the same graphs.

use super::{PageContent, Visit, history, list, slow};
use crate::{
    api::ApiFailure,
    graph::{GraphAxis, clock, latency, latency_graph, percent, rate_graph},
    history::{ClusterTraffic, INTERVAL, LONG_RANGES, PERCENTILES},
    html::{Html, html},
    parts::{ago, badge, code, count, empty, link, list, section, span, table, tabs, url},
    report::{CountedError, ErrorClass, RequestCounts},
};
use proto::admin::RevisionInfo;
use reasons::Reason;
use std::{
    cmp::Reverse,
    collections::{BTreeSet, VecDeque},
};

/// Maximum rows in a table. The rest is available in the metrics.
const ROWS_MAX: usize = 50;
/// Maximum revisions that are marked in a graph: the newest.
pub(super) const MARKS_MAX: u32 = 50;
/// Maximum revisions that are described below the graphs.
const DESCRIBED_MAX: usize = 3;

/// What a set of graphs shows.
#[derive(Clone, Copy, Debug)]
pub(super) enum GraphOf<'a> {
    /// All routes that the operator may see, in the last minutes.
    Total,
    /// The same, in the range at this place of `LONG_RANGES`.
    LongTotal(usize),
    Route(&'a str),
}

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let long = LONG_RANGES.iter().position(|range| range.name == visit.fields.get("range"));
    let mut ranges = vec![("/traffic".to_owned(), "15 minutes", long.is_none())];
    for (place, range) in LONG_RANGES.iter().enumerate() {
        ranges.push((url("/traffic", &[("range", range.name)]), range.label, long == Some(place)));
    }
    let graphs = graphs(visit, long.map_or(GraphOf::Total, GraphOf::LongTotal), &revisions(visit).await);
    let title = visit.team().map_or_else(|| "All routes".to_owned(), |team| format!("All routes of {team}"));
    let traffic = visit.traffic();
    let since = span(traffic.lately_ms());
    let more = html!("<p>{}</p>", link("/requests", &[], "Recent errors, with their remedies"));
    Ok(html!(
        "{}{}{}{}",
        tabs(&ranges),
        section("graphs", &title, &graphs),
        section("routes", &format!("By route, last {since}"), &routes(visit, &traffic)),
        section(
            "errors",
            &format!("Errors by reason, last {since}"),
            &html!("{}{}", errors(&traffic.total.lately()), more)
        ),
    )
    .into())
}

/// The newest revisions, for the marks in graphs.
pub(super) async fn revisions(visit: &Visit) -> Vec<RevisionInfo> {
    history::newest_of_documents(visit, MARKS_MAX).await.unwrap_or_default()
}

/// The graphs, the revisions that they mark, and which nodes they cover. `revisions` are newest first.
pub(super) fn graphs(visit: &Visit, of: GraphOf<'_>, revisions: &[RevisionInfo]) -> Html {
    let end_ms = visit.console.history.sampled_ms();
    let (traffic, idle) = (visit.traffic(), VecDeque::new());
    let interval_ms = INTERVAL.as_secs() * 1_000;
    let series = match of {
        GraphOf::Total => Some((&traffic.ticks, &traffic.total.samples, interval_ms)),
        GraphOf::Route(name) => {
            Some((&traffic.ticks, traffic.routes.get(name).map_or(&idle, |series| &series.samples), interval_ms))
        }
        GraphOf::LongTotal(place) => (traffic.long.iter().zip(&LONG_RANGES).nth(place))
            .map(|(series, range)| (&series.ticks, &series.samples, range.step_ms())),
    };
    let drawn = series.and_then(|(ticks, samples, step_ms)| Some((GraphAxis::new(ticks, step_ms, end_ms)?, samples)));
    let Some((mut axis, samples)) = drawn else {
        return html!("<p class=\"quiet\">This node has just started. Its first sample is ready within 10 s.</p>");
    };
    let marked: Vec<&RevisionInfo> =
        revisions.iter().take_while(|info| axis.mark(info.revision, info.at_ms, history::summary(info))).collect();
    html!(
        "<div class=\"graphs\" data-times=\"{}\">{}{}{}{}</div>{}{}",
        axis.times(),
        rate_graph("Requests", "all", &axis, samples, |sample| sample.requests),
        rate_graph("Failed", "failed", &axis, samples, |sample| sample.failed),
        rate_graph("Rejected (4xx)", "refused", &axis, samples, |sample| sample.rejected),
        latency_graph(&axis, samples),
        legend(visit, &marked),
        coverage(&traffic, &axis),
    )
}

/// Describes the marked revisions. Their tooltips cannot be read on a phone.
fn legend(visit: &Visit, marked: &[&RevisionInfo]) -> Html {
    let item = |info: &&RevisionInfo| {
        let to = link(&history::path(info.revision), &[], &format!("Revision {}", info.revision));
        let ago = ago(info.at_ms, visit.here.now_ms);
        html!("<li>{} at {} UTC, {}: {}</li>", to, clock(info.at_ms, "%H:%M:%S"), ago, history::told(info))
    };
    let mut items: Html = marked.iter().take(DESCRIBED_MAX).map(item).collect();
    if marked.len() > DESCRIBED_MAX {
        let bound = (marked.len() >= MARKS_MAX as usize).then(|| format!(" Only the newest {MARKS_MAX} are marked."));
        items.push(&html!("<li>The {} has the earlier ones.{}</li>", link("/history", &[], "history"), bound));
    }
    if items.is_empty() { items } else { html!("<ul class=\"marks\">{}</ul>", items) }
}

fn coverage(traffic: &ClusterTraffic, axis: &GraphAxis) -> Html {
    let counted = traffic.nodes.values().filter(|node| !node.is_silent).count();
    let nodes = count(traffic.nodes.len() as u64, "node");
    let mut text = match counted == traffic.nodes.len() {
        true => html!("Counted on {}.", nodes),
        false => html!("Counted on {} of {}.", counted, nodes),
    };
    let silent = traffic.silent();
    if !silent.is_empty() {
        text.push(&html!(" <b>Not counted: {} (unreachable).</b>", list(&silent)));
    }
    if axis.has_gaps() {
        text.push(&" Shaded times lack the requests of at least one node.");
    }
    html!("<p class=\"quiet note\">{}</p>", text)
}

/// The errors by status and reason, failures first.
pub(super) fn errors(counts: &RequestCounts) -> Html {
    let mut errors: Vec<CountedError<'_>> = counts.each_error().collect();
    errors.sort_by_key(|error| (error.class(), Reverse(error.count)));
    let requests = counts.requests();
    let row = |error: &CountedError<'_>| {
        let kind = if error.class() == ErrorClass::Failed { "bad" } else { "idle" };
        let reason = if error.reason.is_empty() { Html::default() } else { code(error.reason) };
        vec![
            html!("{} {}", badge(kind, error.status), in_words(error)),
            reason,
            html!("{}", error.count),
            html!("{}", percent(error.count as f32 / requests.max(error.count) as f32)),
        ]
    };
    let rows: Vec<Vec<Html>> = errors.iter().take(ROWS_MAX).map(row).collect();
    let none = html!("<p class=\"quiet\">No request failed or was rejected.</p>");
    table("Errors by reason", &["Error", "Reason code", "Requests", "Share"], &rows, &none)
}

/// Describes an error in words. `docs/reasons.md` has all reason codes.
pub(super) fn in_words(error: &CountedError<'_>) -> &'static str {
    match (error.class(), Reason::find(error.reason, error.status.parse().ok())) {
        (ErrorClass::Abandoned, _) => "The client disconnected before the response",
        _ if error.reason.is_empty() => "Returned by the upstream, or by a fixed response",
        (_, Some(Reason::GrpcError)) => "The upstream ended the gRPC call with a server error",
        (_, Some(Reason::ConnectRefused)) => "The connection to the upstream failed",
        (_, Some(Reason::ConnectTimeout)) => "The connection to the upstream timed out",
        (_, Some(Reason::NoTarget)) => "The upstream has no target",
        (_, Some(Reason::TlsNotAccepted)) => "The TLS handshake with the upstream failed",
        (_, Some(Reason::ClosedAtOnce | Reason::ClosedWithoutAnswer)) => {
            "The upstream closed the connection without a response"
        }
        (_, Some(Reason::NoAnswerInTime)) => "The upstream did not respond in time",
        (_, Some(Reason::UpstreamSaturated | Reason::ConnectionsBusy)) => "The upstream is at its concurrency limit",
        (_, Some(Reason::NoLease | Reason::IsolatedMax)) => "The node has lost contact with the cluster",
        (_, Some(Reason::NoAllowance)) => "The cluster did not confirm a limit in time",
        (_, Some(Reason::NoMatch)) => "No route matches",
        (_, Some(Reason::NotPermitted)) => "No policy permits the request, or one forbids it",
        (_, Some(Reason::Firewall)) => "The firewall denied the request",
        (_, Some(Reason::UsedUp)) => "A rate limit or quota is used up",
        (_, Some(Reason::NoPlace)) => "Too many requests are in flight",
        (
            _,
            Some(
                Reason::SuspendedAddress
                | Reason::SuspendedCredential
                | Reason::SuspendedKey
                | Reason::SuspendedConsumer
                | Reason::SuspendedSubject,
            ),
        ) => "The caller is suspended",
        (_, Some(Reason::AnswerBrokeOff | Reason::AnswerStoodStill)) => "The upstream did not finish its response",
        (_, Some(reason)) if reason.is_of_response() => "The upstream's response is invalid",
        (
            ErrorClass::Failed,
            Some(Reason::ForwardAuthStatus | Reason::ForwardAuthTimeout | Reason::ForwardAuthUnreachable),
        ) => "The authorization service failed",
        (ErrorClass::Failed, _) => "The gateway could not serve the request",
        (_, Some(Reason::NoCredential)) => "The request has no credential",
        _ if error.status == "401" => "The credential is not accepted",
        _ => "The gateway rejected the request",
    }
}

fn routes(visit: &Visit, traffic: &ClusterTraffic) -> Html {
    let lately = traffic.routes.iter().map(|(route, series)| (route, series.lately()));
    let mut routes: Vec<_> = lately.filter(|(_, counts)| counts.requests() > 0).collect();
    let slow: BTreeSet<String> = slow::findings(visit, |_| true).into_iter().map(|one| one.found.route).collect();
    routes.sort_by_cached_key(|(route, counts)| Reverse((counts.failed(), slow.contains(*route), counts.requests())));
    let row = |(route, counts): &(&String, RequestCounts)| {
        let name = if route.is_empty() { html!("No route") } else { link("/routes", &[("name", route)], route) };
        let mut row = vec![
            ("Route", html!("{} {}", name, harm_badge(visit, traffic, route))),
            ("Requests", html!("{}", counts.requests())),
            ("Failed", html!("{}", counts.failed())),
            ("Rejected", html!("{}", counts.count(ErrorClass::Rejected))),
        ];
        row.extend(PERCENTILES.map(|(name, share)| (name, html!("{}", latency(counts.percentile(share))))));
        row
    };
    let none = empty("No requests", &"The busiest routes appear here.");
    let listed = list::whole(visit, "route", &routes, |(route, _)| (*route).clone(), row, &none);
    html!("<p class=\"about\">Most failures first, then slow routes, then the busiest.</p>{}", listed)
}

/// The labels of a route that harms its clients now, or is slow. Empty for other routes.
pub(super) fn harm_badge(visit: &Visit, traffic: &ClusterTraffic, route: &str) -> Html {
    let harm = traffic.harmed.iter().find(|harm| harm.route == route);
    let slow = slow::route_badge(visit, route);
    match harm.map(|harm| harm.kind.label()) {
        Some((kind, word)) => html!("{} {}", badge(kind, word), slow),
        None => slow,
    }
}
