//! The list of routes, with their state and traffic. `route` shows a single one.

use super::{PageContent, Visit, attention, list, resource, route, traffic, upstreams};
use crate::{
    api::{ApiFailure, ReadAt, read},
    graph::{latency, rate},
    harm::{NOW_TICKS, ticks_since_success},
    history::INTERVAL,
    html::{Html, html},
    parts::{badge, link, span},
};
use proto::admin::{HealthReply, ListResourcesRequest, ResourceInfo, RouteOverview};
use std::{collections::BTreeSet, sync::Arc};

/// The columns that [`cells`] fills.
const COLUMNS: [&str; 2] = ["State", "Traffic"];

/// What the nodes last reported that bears on the state of routes.
struct RouteReports {
    /// The upstreams without a healthy target.
    stranded: BTreeSet<String>,
    health: Option<Arc<HealthReply>>,
}

impl RouteReports {
    async fn read(visit: &Visit) -> Self {
        let health = visit.console.recent.health(&visit.admin, &*visit.console.host);
        let (stranded, health) = futures::join!(upstreams::stranded(visit), health);
        Self { stranded, health }
    }
}

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("name") {
        "" => {
            let reports = RouteReports::read(visit).await;
            let more = |info: &ResourceInfo| {
                let unreadable = || [badge("bad", "Unreadable"), Html::default()];
                let known = info.shown().route.as_ref().map(|route| cells(visit, route, &reports));
                COLUMNS.into_iter().zip(known.unwrap_or_else(unreadable)).collect()
            };
            Ok(resource::list_with(visit, "route", more).await?.into())
        }
        name => route::show(visit, name).await,
    }
}

/// A route's state with the marker of an open route, and its traffic in the last minutes.
/// It is green only while requests succeed: a route that a mistyped path has cut off gets none.
fn cells(visit: &Visit, route: &RouteOverview, reports: &RouteReports) -> [Html; 2] {
    let problem = reports.health.iter().flat_map(|health| &health.problems).find(|problem| problem.route == route.name);
    let problem = problem.map(|problem| badge("warn", attention::title(problem)));
    let counted = visit.traffic();
    let now = counted.ticks.back().map_or(0, |(tick, _)| *tick);
    let idle_ticks = counted.routes.get(&route.name).and_then(|series| ticks_since_success(series, now));
    let counts = counted.routes.get(&route.name).map(|series| series.lately()).unwrap_or_default();
    let state = match traffic::harm_badge(visit, &counted, &route.name) {
        harm if problem.is_some() || !harm.is_empty() => html!("{} {}", problem, harm),
        _ if route.upstreams.iter().any(|name| reports.stranded.contains(name)) => badge("bad", "No healthy target"),
        _ => match idle_ticks {
            Some(..NOW_TICKS) => badge("good", "Healthy"),
            Some(ticks) => {
                html!("<span class=\"quiet\">Last served {} ago</span>", span(ticks * INTERVAL.as_secs() * 1_000))
            }
            None if counts.requests() > 0 => badge("idle", "None served"),
            None => html!("<span class=\"quiet\">No requests</span>"),
        },
    };
    let rate = rate(counts.requests() as f32 * 1e3 / counted.lately_ms().max(1) as f32);
    let traffic =
        counts.percentile(0.95).map(|p95| html!("{}/s, p95\u{a0}{}", rate, latency(Some(p95)).replace(' ', "\u{a0}")));
    [html!("{} {}", state, open_badge(route)), traffic.unwrap_or_default()]
}

/// The marker of a route that needs no credential. Empty for other routes.
pub(super) fn open_badge(route: &RouteOverview) -> Html {
    match (route.is_open, route.admits_anonymous) {
        (true, _) => badge("warn", "Open to anyone"),
        (_, true) => badge("warn", "Anonymous callers"),
        _ => Html::default(),
    }
}

/// A table of the routes that use a resource, harmed ones first.
pub(super) async fn using(visit: &Visit, used: &ResourceInfo) -> Html {
    let mut routes = used.shown().used_by.clone();
    let reports = RouteReports::read(visit).await;
    let harmed = visit.traffic().harmed.clone();
    routes.sort_by_cached_key(|info| harmed.iter().position(|harm| harm.route == info.name).unwrap_or(usize::MAX));
    let row = |info: &RouteOverview| {
        let name = ("Route", link("/routes", &[("name", &info.name)], &info.name));
        std::iter::once(name).chain(COLUMNS.into_iter().zip(cells(visit, info, &reports))).collect()
    };
    let none = html!("<p class=\"quiet\">No route uses it.</p>");
    list::whole(visit, "route", &routes, |info| info.name.clone(), row, &none)
}

/// All resources of a kind, for pages that order or filter them by more than their fields. Not for consumers, of
/// which there can be too many.
pub(super) async fn all(visit: &Visit, kind: &str) -> Result<Vec<ResourceInfo>, ApiFailure> {
    let request = ListResourcesRequest { kind: kind.to_owned(), effective: true };
    Ok(read(visit.admin.resources(ReadAt::Here).list(request)).await?.resources)
}
