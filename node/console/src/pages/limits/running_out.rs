//! The subjects of a limit that have run out or are about to, worst first.

use super::{LimitSubject, subject::level};
use crate::{
    api::{ApiFailure, ReadAt, read, sentence},
    html::{Html, html},
    pages::{Visit, adjust, list, resource},
    parts::{ago, empty, link, notice, section},
};
use proto::admin::{LowSubject, ResourceInfo, RunningOutRequest};

pub(super) async fn subjects(visit: &Visit, limit: &ResourceInfo) -> Html {
    let content = match resource::field(limit, "scope").as_str() {
        "node" => html!("<p class=\"about\">Each node counts this limit by itself, so its use is not shown.</p>"),
        _ if !resource::field(limit, "in_flight").is_empty() => html!(
            "<p class=\"about\">Only the nodes know which places are in use, so look up one subject. {} name the callers \
             that found no free place.</p>",
            link("/requests", &[], "Recent errors")
        ),
        _ => page(visit, limit).await.unwrap_or_else(|trouble| trouble.to_html()),
    };
    section("low", "Who is running out", &content)
}

async fn page(visit: &Visit, limit: &ResourceInfo) -> Result<Html, ApiFailure> {
    let token = visit.fields.get("page");
    let request = RunningOutRequest { name: limit.name.clone(), page_token: token.to_owned(), page_size: 0 };
    let reply = read(visit.admin.limits(ReadAt::Here).running_out(request)).await?;
    let warnings = reply.warnings.iter().map(|text| notice("warn", "This list may be incomplete", &sentence(text)));
    let warnings: Html = warnings.collect();
    let rows = reply.subjects.iter().map(|low| row(visit, limit, low)).collect();
    let none = (warnings.is_empty() && token.is_empty())
        .then(|| empty("No subject is running out", &"All have more than a fifth of their amount left."));
    let caption = "Subjects with a fifth of their amount or less left in the whole cluster, worst first";
    let table = list::table(caption, rows, &none.unwrap_or_default());
    Ok(html!("{}{}", warnings, list::continued(visit, &table, &reply.next_page_token)))
}

/// The cells of a subject's row, each with its column. All rows of a limit have the same columns.
fn row(visit: &Visit, limit: &ResourceInfo, low: &LowSubject) -> Vec<(&'static str, Html)> {
    let per = limit.items("per");
    let subject = LimitSubject::listed(&limit.name, &per.join(","), "cluster", &low.subject);
    let consumer = (!low.consumer.is_empty()).then(|| link("/consumers", &[("name", &low.consumer)], &low.consumer));
    let own = match (subject.written.as_str(), low.subject.as_str()) {
        (_, "") => html!("(no value)"),
        ("", text) => html!("{}", text),
        (_, text) => subject.link(text),
    };
    let mut row = match consumer {
        _ if limit.field("per") == "consumer" => vec![("Consumer", consumer.unwrap_or(own))],
        _ if per.iter().any(|part| part == "consumer" || part == "key") => {
            vec![("Subject", own), ("Consumer", consumer.unwrap_or_else(|| html!("–")))]
        }
        _ => vec![("Subject", own)],
    };
    if !resource::field(limit, "plans").is_empty() {
        row.push(("Plan", html!("{}", if low.plan.is_empty() { "–" } else { &low.plan })));
    }
    let (state, bar) = level(low.left, low.limit_value);
    row.extend([("State", state), ("Left", html!("{} of {}{}", low.left, low.limit_value, bar))]);
    row.extend(low.window_end_ms.map(|end| ("New window", ago(end, visit.here.now_ms))));
    if visit.operator.may_write {
        let (form, text) =
            if low.window_end_ms.is_some() { ("grant", "Grant…") } else { ("override", "Override…") };
        row.push(("Change", adjust::form_link(visit, &limit.name, &subject.written, form, text)));
    }
    row
}
