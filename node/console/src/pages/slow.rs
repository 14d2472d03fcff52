//! Routes and targets that are slower than usual, as notices and badges. The nodes decide what is slow.

use super::Visit;
use crate::{
    html::{Html, html},
    parts::{badge, code, count, link, list, notice, span},
};
use proto::{
    admin::{SlowCause, Slowness},
    slowness::{SharedSlowness, latency_text},
};

/// More nodes or targets are counted, not named.
const NAMED_MAX: usize = 3;
/// Maximum notices on an upstream's page.
const NOTICES_MAX: usize = 5;

/// The findings that are `wanted` and that the operator may see. Those of one route are adjacent, its own first.
pub(super) fn findings(visit: &Visit, wanted: impl Fn(&Slowness) -> bool) -> Vec<SharedSlowness> {
    let (all, host) = (visit.console.history.slow(), &visit.console.host);
    let is_shown = |found: &Slowness| {
        wanted(found) && host.has_route(&found.route) && visit.team().is_none_or(|it| host.concerns_team(found, it))
    };
    all.iter().filter(|one| is_shown(&one.found)).cloned().collect()
}

/// `2 routes slow`, or `1 target slow` if no route is slow as a whole.
pub(super) fn summary(visit: &Visit) -> Option<String> {
    let all = findings(visit, |_| true);
    let (mut routes, mut targets): (Vec<_>, Vec<_>) = all.iter().map(|it| &it.found).partition(|it| is_route(it));
    routes.dedup_by_key(|found| found.route.as_str());
    targets.sort_by_key(|found| (&found.upstream, &found.target));
    targets.dedup_by_key(|found| (&found.upstream, &found.target));
    match (routes.len(), targets.len()) {
        (0, 0) => None,
        (0, targets) => Some(format!("{} slow", count(targets as u64, "target"))),
        (routes, _) => Some(format!("{} slow", count(routes as u64, "route"))),
    }
}

/// The label of a route that is slow, or has a slow target. Empty for other routes.
pub(super) fn route_badge(visit: &Visit, route: &str) -> Html {
    let first = findings(visit, |found| found.route == route).into_iter().next();
    first.map(|one| badge("warn", if is_route(&one.found) { "Slow" } else { "Slow target" })).unwrap_or_default()
}

/// One notice for each route and cause. `own_page` leaves out the link to the route.
pub(super) fn notices(findings: &[SharedSlowness], own_page: bool) -> Vec<Html> {
    let of_route = |findings: &[SharedSlowness]| {
        let (whole, targets): (Vec<_>, Vec<_>) = findings.iter().partition(|one| is_route(&one.found));
        let is_explained = whole.iter().any(|one| one.found.cause() == SlowCause::Upstream);
        let first_target = targets.first().copied().filter(|_| !is_explained);
        whole.into_iter().chain(first_target).map(|one| describe(one, &targets, own_page)).collect::<Vec<_>>()
    };
    findings.chunk_by(|a, b| a.found.route == b.found.route).flat_map(of_route).collect()
}

/// The notices for the page of an upstream. The element is there even if it is empty, so that the script can fill it.
pub(super) fn of_upstream(visit: &Visit, upstream: &str) -> Html {
    let notices = notices(&findings(visit, |found| found.upstream == upstream), false);
    html!("<div id=\"harm\" data-live>{}</div>", notices.into_iter().take(NOTICES_MAX).collect::<Html>())
}

/// `8 s instead of 3 ms`
pub(super) fn comparison(found: &Slowness) -> String {
    let [slow, usual] = [found.slow_us, found.usual_us].map(|us| latency_text(us).replace(' ', "\u{a0}"));
    format!("{slow} instead of {usual}")
}

fn describe(one: &SharedSlowness, targets: &[&SharedSlowness], own_page: bool) -> Html {
    let SharedSlowness { found, nodes } = one;
    let (title, whose) = match is_route(found) {
        true => (format!("Route {} is slow", found.route), "its requests".to_owned()),
        false if targets.len() > 1 => {
            (format!("Targets of route {} are slow", found.route), "the requests to the first".to_owned())
        }
        false => (format!("A target of route {} is slow", found.route), "the requests to it".to_owned()),
    };
    let nodes = if nodes.len() > NAMED_MAX { format!("{} nodes", nodes.len()) } else { list(nodes) };
    let waiting = (found.waiting > 0).then(|| format!(" Still without a response: {}.", found.waiting));
    let extent = html!(
        "For {}, {}% of {} have been slow on {}.{}",
        span(found.for_ms),
        u64::from(found.percent),
        whose,
        nodes,
        waiting
    );
    let targets = if found.cause() == SlowCause::Upstream { targets } else { &[] };

    let mut links = Html::default();
    if !own_page {
        links.push(&link("/routes", &[("name", &found.route)], &format!("Open route {}", found.route)));
    }
    let mut upstreams: Vec<&str> = targets.iter().map(|target| target.found.upstream.as_str()).collect();
    upstreams.dedup();
    for upstream in upstreams {
        links.push(&link("/upstreams", &[("name", upstream)], &format!("Upstream {upstream}")));
    }
    links.push(&link("/history", &[], "What was changed"));
    let text = html!("{} {}<p class=\"links\">{}</p>", cause(found.cause(), targets), extent, links);
    notice("warn", &format!("{title}: {}", comparison(found)), &text)
}

fn cause(cause: SlowCause, targets: &[&SharedSlowness]) -> Html {
    let mut named = Html::default();
    for (place, target) in targets.iter().take(NAMED_MAX).enumerate() {
        named.push(&html!("{} {}", if place == 0 { ":" } else { "," }, code(&target.found.target)));
    }
    if targets.len() > NAMED_MAX {
        named.push(&format!(" and {} more", targets.len() - NAMED_MAX));
    }
    match cause {
        SlowCause::Upstream => html!("The time goes to <b>the upstream</b>{}.", named),
        SlowCause::Limit => html!(
            "The time goes to <b>a wait for a limit</b>: for tokens or places from the leader, or under the upstream's \
             <code>requests_max</code>."
        ),
        SlowCause::Gateway => {
            html!(
                "The time goes to <b>the gateway</b>: check the CPU and the disk of its nodes, and the issuers of tokens."
            )
        }
        SlowCause::Unspecified => Html::default(),
    }
}

fn is_route(found: &Slowness) -> bool {
    found.target.is_empty()
}
