//! The pages for rejected and failed requests: the look-up by id, and the latest failures of all nodes.

use super::{PageContent, Visit, form::PageForm, list};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{ago, badge, button, code, empty, facts, link, moment, notice, section, span, table, url, with_code},
};
use percent_encoding::percent_decode_str;
use proto::admin::{FailedRequest, FailuresReply, ListFailuresRequest, RejectingLimit, ShowFailureRequest};
use proto::failures::LISTED_MAX;
use reasons::Reason;
use units::time;

/// The number of failures on a page of the list.
const LISTED: u32 = 50;
/// The number of failures on the page of a route or consumer.
const RECENT: u32 = 5;
/// The commands in remedies that the console has a page for: their first words, and the page's path and title.
const COMMAND_PAGES: [(&str, &str, &str); 6] = [
    ("quoratectl suspensions", "/suspensions", "Suspensions"),
    ("quoratectl upstreams", "/upstreams", "Upstreams"),
    ("quoratectl keys", "/keys", "Keys"),
    ("quoratectl consumers", "/consumers", "Consumers"),
    ("quoratectl history", "/history", "History"),
    ("quoratectl cluster", "/", "Overview"),
];

/// `/requests`. The look-up form leads to `/requests?id=ID`.
pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let id = visit.fields.get("id");
    if !id.is_empty() {
        return one(visit, id).await;
    }
    let form = PageForm::new(visit)
        .text("Consumer", "consumer", "any")
        .text("Route", "route", "any")
        .text("Status", "status", "such as 429 or 5xx")
        .text("From (UTC)", "since", "2h, 14:00, or 2026-01-31 14:00")
        .text("Until (UTC)", "until", "now");
    let found = filtered(visit).await;
    Ok(html!("{}{}", look_up(visit, None), form.search(found)?).into())
}

/// `/requests/ID`.
pub(super) async fn at(visit: &Visit, path: &str) -> Result<PageContent, ApiFailure> {
    one(visit, &percent_decode_str(path.strip_prefix("/requests/").unwrap_or_default()).decode_utf8_lossy()).await
}

/// The section "Recent failures" for the page of a route or a consumer. An empty name matches all.
pub(super) async fn recent(visit: &Visit, route: &str, consumer: &str) -> Html {
    let request = ListFailuresRequest {
        route: route.to_owned(),
        consumer: consumer.to_owned(),
        limit: RECENT,
        ..ListFailuresRequest::default()
    };
    let content = match search(visit, request).await {
        Ok(reply) => {
            let more = link("/requests", &[("route", route), ("consumer", consumer)], "Search by time and status");
            let reach = reply.requests.is_empty().then(|| reach(&reply));
            html!("{}{}<p>{}</p>", failures(visit, &reply), reach, more)
        }
        Err(trouble) => trouble.to_html(),
    };
    section("failures", "Recent failures", &content)
}

/// A page of the failures that the form selects, and the summary of all of them.
async fn filtered(visit: &Visit) -> Result<Html, ApiFailure> {
    let wrong = |field, hint: String| ApiFailure::invalid(field, "The time cannot be read", &hint);
    let since_ms = match visit.fields.get("since") {
        "" => 0,
        text => time::past(text, visit.here.now_ms).map_err(|hint| wrong("since", hint))?,
    };
    let until_ms = match visit.fields.get("until") {
        "" => 0,
        text => time::end(text, since_ms, visit.here.now_ms).map_err(|hint| wrong("until", hint))?,
    };
    let [route, consumer, status] = ["route", "consumer", "status"].map(|field| visit.fields.get(field).to_owned());
    // Callers take turns in the list, so a page is what a longer list has in addition to a shorter one.
    let skipped = visit.fields.get("page").parse::<u32>().unwrap_or(0).min(LISTED_MAX - LISTED);
    let limit = skipped + LISTED;
    let request =
        ListFailuresRequest { route, consumer, status, since_ms, until_ms, limit, summarize: true, slow: false };
    let mut reply = search(visit, request).await?;
    let mut earlier = reply.clone();
    earlier.limit(skipped);
    reply.requests.retain(|request| !earlier.requests.contains(request));
    let next = if reply.omitted > 0 && limit < LISTED_MAX { limit.to_string() } else { String::new() };
    let about = html!(
        "<p class=\"about\">Requests that began from {} until {}.{}</p>",
        if since_ms == 0 { html!("the start of the record") } else { moment(since_ms) },
        if until_ms == 0 { html!("now") } else { moment(until_ms) },
        (reply.omitted > 0).then(|| html!(" Callers take turns in the list, and {} more match.", reply.omitted))
    );
    let end =
        (reply.omitted > 0 && next.is_empty()).then(|| notice("idle", "The list ends here", &"Narrow the search."));
    let listed = list::continued(visit, &html!("{}{}", failures(visit, &reply), end), &next);
    let listed = section("failures", "Recent failures", &html!("{}{}{}", about, listed, reach(&reply)));
    Ok(html!("{}{}", section("summary", "Summary", &summary(visit, &reply)), listed))
}

/// All matches by route, status and cause, as `quoratectl requests list --summary` has them.
fn summary(visit: &Visit, reply: &FailuresReply) -> Html {
    let groups: Vec<(u64, u64, &FailedRequest)> =
        reply.groups.iter().filter_map(|it| Some((it.count, it.first_ms, it.latest.as_ref()?))).collect();
    let row = |&(count, first_ms, latest): &(u64, u64, &FailedRequest)| {
        let limit = latest.limit.as_ref().map(|limit| named("/limits", "name", &limit.name));
        vec![
            (
                "Reason",
                link("/requests", &[("id", &latest.request_id)], &format!("{} {}", latest.status, latest.reason)),
            ),
            ("Route", named("/routes", "name", &latest.route)),
            ("Limit", limit.unwrap_or_default()),
            ("Requests", html!("{}", count)),
            ("First", ago(first_ms.min(visit.here.now_ms), visit.here.now_ms)),
            ("Last", ago(latest.time_ms.min(visit.here.now_ms), visit.here.now_ms)),
        ]
    };
    let none = html!("<p class=\"quiet\">No failure matches.</p>");
    let listed = list::whole(visit, "group", &groups, |(_, _, it)| format!("{} {}", it.route, it.reason), row, &none);
    html!("{}{}", listed, (reply.ungrouped > 0).then(|| html!("<p>{} more are in no group.</p>", reply.ungrouped)))
}

async fn search(visit: &Visit, request: ListFailuresRequest) -> Result<FailuresReply, ApiFailure> {
    // This service needs no majority.
    read(visit.admin.requests(ReadAt::Cluster).list(request)).await
}

async fn one(visit: &Visit, id: &str) -> Result<PageContent, ApiFailure> {
    let request = ShowFailureRequest { request_id: id.to_owned(), consumer: visit.fields.get("consumer").to_owned() };
    let reply = read(visit.admin.requests(ReadAt::Cluster).show(request)).await;
    let reply = reply.map_err(|failure| failure.at("id").on_page(|failure| look_up(visit, Some(failure))))?;
    let Some(first) = reply.requests.first() else {
        let why = "It may have succeeded, got a 4xx from the upstream itself, or not have ended yet. It may also be \
                   older than its node's record.";
        let missing = notice("idle", "No failed request with this id was found", &why);
        let content = html!("{}{}{}{}", missing, not_searched(&reply), reach(&reply), look_up(visit, None));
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

fn look_up(visit: &Visit, failure: Option<&ApiFailure>) -> Html {
    PageForm::new(visit).text("Request id", "id", "the X-Request-Id header").row("get", "/requests", "Look up", failure)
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
    if let Some(limit) = &request.limit {
        shown.push(("Limit", html!("<a href=\"{}\">{}</a>", limit_url(limit), limit.name)));
        shown.push(("Limit subject", text(&limit.subject.join(","))));
        shown.push(("Refills", ago(limit.refills_ms, visit.here.now_ms)));
    }
    let advice = notice(severity(request), &request.cause, &with_code(&request.remedy));
    html!("<section>{}{}<p class=\"actions\">{}</p></section>", advice, facts(&shown), next_steps(visit, request))
}

/// The pages that do what the remedy advises, or else its command.
fn next_steps(visit: &Visit, request: &FailedRequest) -> Html {
    let FailedRequest { command, remedy, limit, key_id, method, client, .. } = request;
    if let Some(limit) = limit.as_ref().filter(|_| command.starts_with("quoratectl limits")) {
        let (form, text) = match (limit.grantable, limit.refills_ms) {
            (true, 0) => ("credit", "Grant credit…"),
            (true, _) => ("grant", "Grant more…"),
            (false, _) => ("override", "Override the limit…"),
        };
        return super::adjust::form_link(visit, &limit.name, &limit.subject.join(","), form, text);
    }
    if command.starts_with("quoratectl explain") {
        // Only the command has the listener, and the URL's scheme and host.
        let listener = command.split(' ').skip_while(|word| *word != "--listener").nth(1).unwrap_or_default();
        let url = command.rsplit(' ').next().unwrap_or_default().trim_matches('\'');
        let query = [
            ("credential", key_id.as_str()),
            ("method", method),
            ("url", url),
            ("client", client),
            ("listener", listener),
        ];
        return button("/explain", &query, "Explain this request");
    }
    let advised = COMMAND_PAGES.iter().filter(|(start, ..)| command.contains(start) || remedy.contains(start));
    let pages: Html = advised.map(|(_, path, title)| button(path, &[], title)).collect();
    // No page creates a password.
    let has_page = command.is_empty() || command.starts_with("quoratectl upstreams");
    html!("{}{}", (!has_page).then(|| code(command)), pages)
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
            super::audit::when(request.time_ms, visit.here.now_ms),
            named("/routes", "name", &request.route),
            caller,
            status(request),
            html!("{}", request.cause),
        ]
    };
    let rows: Vec<Vec<Html>> = reply.requests.iter().map(row).collect();
    let none =
        empty("No such failure is recorded", &"Rejected requests, upstream errors and broken responses appear here.");
    let columns = ["Request", "Time", "Route", "Caller", "Status", "Cause"];
    html!("{}{}", not_searched(reply), table("Failed requests, newest first", &columns, &rows, &none))
}

/// A link that shows the whole id, so that it can be copied and looked up.
fn request_link(id: &str) -> Html {
    // A browser would resolve these two as path segments.
    let href = if matches!(id, "." | "..") { url("/requests", &[("id", id)]) } else { format!("/requests/{id}") };
    html!("<a href=\"{}\"><code>{}</code></a>", href, id)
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
