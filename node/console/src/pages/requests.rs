//! The pages for rejected and failed requests: the look-up by id, and the latest failures of all nodes.

use super::{PageContent, Visit};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, code, empty, facts, input, link, moment, notice, search, section, span, table, url},
};
use percent_encoding::percent_decode_str;
use proto::admin::{FailedRequest, FailuresReply, ListFailuresRequest, RejectingLimit, ShowFailureRequest};
use reasons::Reason;

/// The number of failures on the list's own page.
const LISTED: u32 = 50;
/// The number of failures on the page of a route or consumer.
const RECENT: u32 = 5;

/// `/requests`. The look-up form leads to `/requests?id=ID`.
pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let (id, route, consumer) = (visit.fields.get("id"), visit.fields.get("route"), visit.fields.get("consumer"));
    if !id.is_empty() {
        return one(visit, id).await;
    }
    let (first, more) = (input("Route", "route", route, "any"), input("Consumer", "consumer", consumer, "any"));
    let filter = search("/requests", &first, &more, visit.fields.count(&["consumer"]));
    let found = match list(visit, route, consumer, LISTED).await {
        Ok(reply) => {
            let more = (reply.omitted > 0)
                .then(|| html!("<p class=\"quiet\">Older failures that are not shown: {}.</p>", reply.omitted));
            html!("{}{}{}", failures(visit, &reply), more, reach(&reply))
        }
        Err(trouble) => trouble.to_html(),
    };
    let found = section("failures", "Recent failures", &found);
    Ok(html!("{}{}{}", look_up(), filter, found).into())
}

/// `/requests/ID`.
pub(super) async fn at(visit: &Visit, path: &str) -> Result<PageContent, ApiFailure> {
    one(visit, &percent_decode_str(path.strip_prefix("/requests/").unwrap_or_default()).decode_utf8_lossy()).await
}

/// The section "Recent failures" for the page of a route or a consumer. An empty name matches all.
pub(super) async fn recent(visit: &Visit, route: &str, consumer: &str) -> Html {
    let content = match list(visit, route, consumer, RECENT).await {
        Ok(reply) => {
            let more = link("/requests", &[("route", route), ("consumer", consumer)], "Show more failures");
            html!("{}{}", failures(visit, &reply), (reply.omitted > 0).then(|| html!("<p>{}</p>", more)))
        }
        Err(trouble) => trouble.to_html(),
    };
    section("failures", "Recent failures", &content)
}

async fn list(visit: &Visit, route: &str, consumer: &str, limit: u32) -> Result<FailuresReply, ApiFailure> {
    let request = ListFailuresRequest {
        route: route.to_owned(),
        consumer: consumer.to_owned(),
        limit,
        ..ListFailuresRequest::default()
    };
    // This service needs no majority.
    read(visit.admin.requests(ReadAt::Cluster).list(request)).await
}

async fn one(visit: &Visit, id: &str) -> Result<PageContent, ApiFailure> {
    let request = ShowFailureRequest { request_id: id.to_owned(), consumer: visit.fields.get("consumer").to_owned() };
    let reply = read(visit.admin.requests(ReadAt::Cluster).show(request)).await?;
    let Some(first) = reply.requests.first() else {
        let why = "It may have succeeded, got a 4xx from the upstream itself, or not have ended yet. It may also be \
                   older than its node's record.";
        let missing = notice("idle", "No failed request with this id was found", &why);
        let content = html!("{}{}{}{}", missing, not_searched(&reply), reach(&reply), look_up());
        return Ok(PageContent::titled("Request not found", content));
    };
    let shared = (reply.requests.len() > 1).then(|| {
        let more = (reply.omitted > 0).then(|| html!(" Requests that are not shown: {}.", reply.omitted));
        let text = html!("A trusted proxy passed it on from its clients. Compare the callers.{}", more);
        notice("warn", "Several requests have this id", &text)
    });
    let each: Html = reply.requests.iter().map(|request| details(visit, request)).collect();
    Ok(PageContent::titled(
        format!("Request {}", first.request_id),
        html!("{}{}{}", not_searched(&reply), shared, each),
    ))
}

fn look_up() -> Html {
    html!(
        "<form class=\"filter find\" method=\"get\" action=\"/requests\">{}<button class=\"primary\">Look up</button></form>",
        input("Request id", "id", "", "the X-Request-Id header")
    )
}

fn details(visit: &Visit, request: &FailedRequest) -> Html {
    let text = |text: &str| if text.is_empty() { Html::default() } else { code(text) };
    let rules: Vec<String> = request.firewall_rules.iter().map(u64::to_string).collect();
    let mut shown = vec![
        ("Request", code(&format!("{} {}", request.method, request.path))),
        ("Time", html!("{}<br>{}", moment(request.time_ms), ago(request.time_ms, visit.here.now_ms))),
        ("Duration", html!("{}", span(request.duration_ms))),
        ("Node", html!("{}", request.node_name)),
        ("Route", named("/routes", "name", &request.route)),
        ("Client", code(&request.client)),
        ("Consumer", named("/consumers", "name", &request.consumer)),
        ("Key", named("/keys", "id", &request.key_id)),
        ("Token subject", text(&request.subject)),
        ("Upstream", named("/upstreams", "name", &request.upstream)),
        ("Target", text(&request.target)),
        ("Status", status(request)),
        ("Stage", html!("{}", request.stage)),
        ("Reason", code(&request.reason)),
        ("Firewall rules", text(&rules.join(", "))),
    ];
    let lacked_place = Reason::find(&request.reason, Some(request.status)) == Some(Reason::NoPlace);
    if let Some(limit) = &request.limit {
        shown.push(("Limit", html!("<a href=\"{}\">{}</a>", limit_url(limit), limit.name)));
        shown.push(("Limit subject", text(&limit.subject.join(","))));
        shown.extend((!lacked_place).then(|| ("Refills", ago(limit.refills_ms, visit.here.now_ms))));
    }
    let command = Some(&request.command).filter(|command| !command.is_empty());
    let command = command.map(|command| html!("<p>{}</p>", code(command)));
    let adjust = request.limit.as_ref().filter(|limit| (limit.refills_ms != 0 || lacked_place) && !limit.overflow);
    let adjust = adjust.filter(|_| visit.operator.may_write).map(|limit| {
        let (form, text) =
            if limit.grantable { ("grant", "Grant more…") } else { ("override", "Override the limit…") };
        html!("<p class=\"actions\"><a class=\"button\" href=\"{}#{}-title\">{}</a></p>", limit_url(limit), form, text)
    });
    let advice = notice(severity(request), &request.cause, &super::attention::with_code(&request.remedy));
    html!("<section>{}{}{}{}</section>", advice, facts(&shown), command, adjust)
}

/// The limit's page for the subject, which has the forms for a grant and an override.
fn limit_url(limit: &RejectingLimit) -> String {
    url("/limits", &[("name", &limit.name), ("subject", &limit.subject.join(","))])
}

fn failures(visit: &Visit, reply: &FailuresReply) -> Html {
    let row = |request: &FailedRequest| {
        let caller = match (request.consumer.as_str(), request.subject.as_str()) {
            ("", "") => code(&request.client),
            ("", subject) => code(subject),
            (consumer, _) => named("/consumers", "name", consumer),
        };
        vec![
            request_link(&request.request_id),
            // A request can fail after the page has read the time.
            ago(request.time_ms.min(visit.here.now_ms), visit.here.now_ms),
            named("/routes", "name", &request.route),
            caller,
            status(request),
            html!("{}", request.cause),
        ]
    };
    let rows: Vec<Vec<Html>> = reply.requests.iter().map(row).collect();
    let none = empty("No recent failures", &"Rejected requests, upstream errors and broken responses appear here.");
    let columns = ["Request", "Time", "Route", "Caller", "Status", "Cause"];
    html!("{}{}", not_searched(reply), table("Failed requests, newest first", &columns, &rows, &none))
}

/// A link that shows the beginning of an id.
fn request_link(id: &str) -> Html {
    const SHOWN_CHARS: usize = 12;
    // A browser would resolve these two as path segments.
    let href = if matches!(id, "." | "..") { url("/requests", &[("id", id)]) } else { format!("/requests/{id}") };
    let rest = id.chars().nth(SHOWN_CHARS).map(|_| "…");
    let start: String = id.chars().take(SHOWN_CHARS).collect();
    html!("<a href=\"{}\" title=\"{}\"><code>{}{}</code></a>", href, id, start, rest)
}

/// A warning for each node whose failures are missing.
fn not_searched(reply: &FailuresReply) -> Html {
    let missing = reply.nodes.iter().filter(|node| !node.problem.is_empty());
    missing
        .map(|node| notice("warn", &format!("{} {}", node.name, node.summary), &"Its failures are missing."))
        .collect()
}

/// How far back the record of each node reaches.
fn reach(reply: &FailuresReply) -> Html {
    let searched = reply.nodes.iter().filter(|node| node.problem.is_empty());
    let lines: Html = searched.map(|node| html!("<li>{} {}.</li>", node.name, node.summary)).collect();
    html!("<ul class=\"quiet\">{}</ul>", lines)
}

fn status(request: &FailedRequest) -> Html {
    match request.grpc_status {
        0 => badge(severity(request), &request.status.to_string()),
        grpc => badge(severity(request), &format!("gRPC {grpc}")),
    }
}

/// A 4xx is the client's matter, and a slow request has succeeded. Any other failure is the operator's.
fn severity(request: &FailedRequest) -> &'static str {
    if matches!(request.status, 300..500) || request.reason == Reason::Slow.code() { "warn" } else { "bad" }
}

/// A link to a resource's page, or nothing for an empty name.
fn named(path: &str, field: &str, name: &str) -> Html {
    if name.is_empty() { Html::default() } else { link(path, &[(field, name)], name) }
}
