//! One route's page, in the order of an investigation: whether it fails and why, what was changed, where its requests
//! go, what limits and policies apply, and last its resource file. The admin services say what applies to the route.

use super::{
    PageContent, Visit, attention, history, requests, resource, routes, slow,
    traffic::{self, GraphOf},
    upstreams,
};
use crate::{
    api::{ApiFailure, ReadAt},
    graph::latency,
    history::PERCENTILES,
    html::{Html, html},
    parts::{ago, badge, code, count, facts, link, section, span, table, table_with_caption},
};
use futures::future::join_all;
use http::StatusCode;
use proto::admin::{EffectiveRoute, InheritedPart, ResourceChange, ResourceInfo, RevisionInfo, RouteOverview};

/// Maximum policies on the page. Those that forbid come first.
const POLICIES_MAX: usize = 20;
/// Longer policies are cut. Their own page has the whole text.
const POLICY_CHARS_MAX: usize = 400;
/// Maximum revisions in the table of the latest changes.
const CHANGES_MAX: usize = 6;

pub(super) async fn show(visit: &Visit, name: &str) -> Result<PageContent, ApiFailure> {
    let info = resource::get(visit, ReadAt::Here, "route", name).await?;
    let (effective, route) =
        info.effective.as_ref().zip(info.shown().route.as_ref()).ok_or_else(resource::unreadable)?;
    let (harm, limits, targets, policies, failures, revisions) = futures::join!(
        harm(visit, name),
        join_all(route.limits.iter().map(|limit| limit_row(visit, limit))),
        upstreams::targets(visit, |upstream, _| effective.upstreams.iter().any(|name| name == upstream)),
        policies(visit, effective, route),
        requests::recent(visit, name, ""),
        history::newest_of_route(visit, name, traffic::MARKS_MAX),
    );
    let is_used = |change: &ResourceChange| match change.kind.as_str() {
        "route" => change.name == name,
        "upstream" => effective.upstreams.contains(&change.name),
        "limit" => route.limits.contains(&change.name),
        "policy" => effective.policies.iter().any(|policy| policy.name == change.name),
        _ => false,
    };
    let changes = revisions.as_ref().map_or_else(ApiFailure::to_html, |revisions| changes(visit, revisions, is_used));
    let no_limits = html!("<p class=\"quiet\">No limit counts this route's requests.</p>");
    let content = html!(
        "{}{}{}{}{}{}{}{}{}",
        harm,
        section("about", "Route", &html!("{}{}", about(&info, route), inherited(effective))),
        measured(visit, name, revisions.as_deref().unwrap_or_default()),
        section("changes", "Latest changes", &changes),
        (!effective.upstreams.is_empty()).then(|| section("health", "Targets", &targets)),
        failures,
        section("limits", "Limits", &table("Limits", &["Limit", "Amount", "Per", "Mode"], &limits, &no_limits)),
        section("policies", "Policies that can apply", &policies),
        resource::file_alone(visit, &info)?,
    );
    Ok(PageContent::titled(format!("Route {name}"), content))
}

async fn harm(visit: &Visit, name: &str) -> Html {
    let health = visit.console.recent.health(&visit.admin, &*visit.console.host).await;
    let problems = health.iter().flat_map(|health| &health.problems).filter(|problem| problem.route == name);
    let problems: Html = problems.map(|problem| attention::cluster_concern(visit, problem).notice).collect();
    let harm = visit.traffic().harmed.iter().find(|harm| harm.route == name).cloned();
    let links =
        html!("<a href=\"#changes\">What was changed</a>{}", link("/requests", &[("route", name)], "Recent errors"));
    let notice = harm.map(|harm| attention::harm_notice(visit, &harm, &links));
    let slow: Html = slow::notices(&slow::findings(visit, |found| found.route == name), true).into_iter().collect();
    // The element is there even if it is empty, so that the script can fill it.
    html!("<div id=\"harm\" data-live>{}{}{}</div>", problems, notice, slow)
}

fn about(info: &ResourceInfo, route: &RouteOverview) -> Html {
    let access = match info.field("authenticate").as_str() {
        _ if route.is_open => routes::open_badge(route),
        "" => code("api_key"),
        methods => code(methods),
    };
    let upstreams = route.upstreams.iter().map(|name| html!("{} ", link("/upstreams", &[("name", name)], name)));
    let text = |field: &str| html!("{}", info.field(field));
    facts(&[
        ("Paths", info.items("paths").iter().map(|path| html!("{} ", code(path))).collect()),
        ("Listeners", text("listeners")),
        ("Hosts", text("hosts")),
        ("Methods", text("methods")),
        ("Conditions", text("match")),
        ("Authentication", access),
        ("Served by", html!("{}{}", upstreams.collect::<Html>(), route.own_response)),
        ("Weights", text("split")),
        ("Owner", html!("{}", info.owner)),
    ])
}

/// The parts that apply although the route's file lacks them.
fn inherited(route: &EffectiveRoute) -> Html {
    let row = |part: &InheritedPart| {
        let value = if part.json.is_empty() { html!("set by its owner") } else { code(&part.json) };
        vec![code(&part.field), html!("{} {}", part.origin.replace('_', " "), part.name), value]
    };
    let rows = Vec::from_iter(route.inherited.iter().map(row));
    table_with_caption("What else applies to its requests", &["Field", "From", "Value"], &rows, &Html::default())
}

/// The graphs, and the errors by reason.
fn measured(visit: &Visit, name: &str, revisions: &[RevisionInfo]) -> Html {
    let (lately, since) = {
        let counted = visit.traffic();
        (counted.routes.get(name).map(|series| series.lately()).unwrap_or_default(), span(counted.lately_ms()))
    };
    let latencies = PERCENTILES.map(|(name, share)| format!("{name} {}", latency(lately.percentile(share))));
    let summary = match lately.requests() {
        0 => "No requests.".to_owned(),
        requests => format!("{}. Latency: {}.", count(requests, "request"), latencies.join(", ")),
    };
    let errors = html!("{}<p>{}</p>", traffic::errors(&lately), summary);
    html!(
        "{}{}",
        section("traffic", "Traffic", &traffic::graphs(visit, GraphOf::Route(name), revisions)),
        section("errors", &format!("Errors by reason, last {since}"), &errors)
    )
}

/// Each revision is shown with the resources that the route uses, or with all if it changed none of those.
fn changes(visit: &Visit, revisions: &[RevisionInfo], is_used: impl Fn(&ResourceChange) -> bool) -> Html {
    let resource = |ResourceChange { kind, name, .. }: &ResourceChange| {
        html!("<div>{}</div>", link("/history", &[("kind", kind), ("name", name)], &format!("{kind} {name}")))
    };
    let row = |info: &RevisionInfo| {
        let has_used = info.changes.iter().any(&is_used);
        let shown = Vec::from_iter(info.changes.iter().filter(|&change| !has_used || is_used(change)));
        let others = info.changes_count.saturating_sub(u64::try_from(shown.len()).unwrap_or(u64::MAX));
        let more = (others > 0).then(|| html!("<div class=\"quiet\">and {} more</div>", others));
        vec![
            html!("{}{}", shown.into_iter().map(resource).collect::<Html>(), more),
            link(&history::path(info.revision), &[], &format!("Revision {}", info.revision)),
            ago(info.at_ms, visit.here.now_ms),
            html!("{}", history::actor(info)),
        ]
    };
    let rows: Vec<Vec<Html>> = revisions.iter().take(CHANGES_MAX).map(row).collect();
    let caption = "What changed the outcome of its requests, newest first. A revision can be rolled back.";
    let none = html!("<p class=\"quiet\">The history has no change of it.</p>");
    table_with_caption(caption, &["Resources", "Change", "When", "By"], &rows, &none)
}

async fn limit_row(visit: &Visit, name: &str) -> Vec<Html> {
    let limit = match resource::get(visit, ReadAt::Here, "limit", name).await {
        Ok(limit) => limit,
        Err(failure) => {
            // A team cannot read the limits of others that its routes use.
            let amount = if failure.status == StatusCode::FORBIDDEN { "set by its owner" } else { "unknown" };
            return [name, amount, "", ""].map(|text| html!("{}", text)).to_vec();
        }
    };
    vec![
        link("/limits", &[("name", name)], name),
        html!("{}{}", limit.shown().amount, (!limit.shown().plans.is_empty()).then_some(", or by plan")),
        html!("{}", limit.field("per")),
        if limit.field("mode") == "shadow" { badge("idle", "Shadow") } else { html!("Enforced") },
    ]
}

async fn policies(visit: &Visit, effective: &EffectiveRoute, route: &RouteOverview) -> Html {
    let mut policies = Vec::from_iter(&effective.policies);
    policies.sort_by_key(|policy| !policy.forbids);
    let mut rows = Vec::new();
    for policy in policies.iter().take(POLICIES_MAX) {
        let info = resource::get(visit, ReadAt::Here, "policy", &policy.name).await;
        let effect = match (policy.permits, policy.forbids) {
            (true, true) => "Permit and forbid",
            (true, false) => "Permit",
            (false, _) => "Forbid",
        };
        rows.push(vec![
            link("/policies", &[("name", &policy.name)], &policy.name),
            html!("{}", effect),
            info.map_or_else(
                |_| html!("unknown"),
                |info| code(&resource::shortened(&info.field(""), POLICY_CHARS_MAX)),
            ),
        ]);
    }
    let rule = if effective.is_unavailable {
        html!("{} Something that the route needs cannot be read, so it rejects all requests.", badge("bad", "Closed"))
    } else if route.is_open {
        html!("{} Callers need no credential, so only a forbid can deny them.", routes::open_badge(route))
    } else if !effective.needs_permit && route.admits_anonymous {
        html!("Policies are off: every caller is admitted, unless its credential is invalid or a forbid denies it.")
    } else if !effective.needs_permit {
        html!("Policies are off: a valid credential is enough, unless a forbid or the caller's environment denies it.")
    } else if visit.team().is_some() || policies.iter().any(|policy| policy.permits) {
        html!("A request needs a permit, and no forbid.")
    } else {
        html!("{} No policy permits a request to this route, so every caller gets 403.", badge("warn", "Closed"))
    };
    html!(
        "<p>{}{}</p>{}<p>{}{} shows which of them decide for one caller.</p>",
        rule,
        visit.team().map(|_| " Only the team's own policies are listed. Policies without a team can apply too."),
        table("Policies", &["Policy", "Effect", "Text"], &rows, &Html::default()),
        (policies.len() > POLICIES_MAX).then(|| format!("{} more can apply. ", policies.len() - POLICIES_MAX)),
        link("/explain", &[], "Explain a request")
    )
}
