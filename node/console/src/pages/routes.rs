//! The list of routes, with their state and traffic. `route` shows a single one.

use super::{
    PageContent, Visit, list, resource,
    route::{self, RouteSpec},
    traffic, upstreams,
};
use crate::{
    api::{ApiFailure, ReadAt, read},
    graph::{latency, rate},
    harm::{NOW_TICKS, ticks_since_success},
    history::INTERVAL,
    html::{Html, html},
    parts::{badge, link, span},
};
use proto::admin::{ListResourcesRequest, ResourceInfo};
use std::collections::BTreeSet;

/// The columns that [`cells`] fills.
const COLUMNS: [&str; 2] = ["State", "Traffic"];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    match visit.fields.get("name") {
        "" => {
            let stranded = upstreams::stranded(visit).await;
            let more = |info: &ResourceInfo| COLUMNS.into_iter().zip(cells(visit, info, &stranded)).collect();
            Ok(resource::list_with(visit, "route", more).await?.into())
        }
        name => route::show(visit, name).await,
    }
}

/// A route's state with the marker of an open route, and its traffic in the last minutes.
/// It is green only while requests succeed: a route that a mistyped path has cut off gets none.
fn cells(visit: &Visit, info: &ResourceInfo, stranded: &BTreeSet<String>) -> [Html; 2] {
    let (counted, route) = (visit.traffic(), RouteSpec::of(info));
    let now = counted.ticks.back().map_or(0, |(tick, _)| *tick);
    let idle_ticks = counted.routes.get(&info.name).and_then(|series| ticks_since_success(series, now));
    let counts = counted.routes.get(&info.name).map(|series| series.lately()).unwrap_or_default();
    let state = match traffic::harm_badge(visit, &counted, &info.name) {
        harm if !harm.is_empty() => harm,
        _ if route.upstreams().iter().any(|name| stranded.contains(*name)) => badge("bad", "No healthy target"),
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
    [html!("{} {}", state, route.open_badge()), traffic.unwrap_or_default()]
}

/// A table of the routes that use a resource, harmed ones first.
pub(super) async fn using(visit: &Visit, uses: impl Fn(&RouteSpec) -> bool) -> Html {
    let mut routes = match all(visit, "route").await {
        Ok(routes) => routes,
        Err(trouble) => return trouble.to_html(),
    };
    routes.retain(|info| uses(&RouteSpec::of(info)));
    let stranded = upstreams::stranded(visit).await;
    let harmed = visit.traffic().harmed.clone();
    routes.sort_by_cached_key(|info| harmed.iter().position(|harm| harm.route == info.name).unwrap_or(usize::MAX));
    let row = |info: &ResourceInfo| {
        let name = ("Route", link("/routes", &[("name", &info.name)], &info.name));
        std::iter::once(name).chain(COLUMNS.into_iter().zip(cells(visit, info, &stranded))).collect()
    };
    let none = html!("<p class=\"quiet\">No route uses it.</p>");
    list::whole(visit, "route", &routes, |info| info.name.clone(), row, &none)
}

/// All resources of a kind, for pages that order or filter them by more than their documents. Not for consumers, of
/// which there can be too many.
pub(super) async fn all(visit: &Visit, kind: &str) -> Result<Vec<ResourceInfo>, ApiFailure> {
    let request = ListResourcesRequest { kind: kind.to_owned(), effective: false };
    Ok(read(visit.admin.resources(ReadAt::Here).list(request)).await?.resources)
}
