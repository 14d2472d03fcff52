//! The limits page: the rules, their plans and who is running out. For one subject, it shows the amount that applies,
//! the tokens that are left, and the forms that change them.

mod of_caller;
mod running_out;
mod subject;

pub(super) use of_caller::{CallerLimits, access_warning};
pub(super) use subject::{LimitSubject, shortage};

use super::{PageContent, Visit, adjust, form::PageForm, resource};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{button, code, facts, input, link, section, span, still, table, table_with_caption},
};
use proto::admin::{LimitUsageReply, ResourceInfo};

/// The rule of a subject that is counted but never rejected.
pub(super) const UNLIMITED: &str = "unlimited";
/// The end of the rule of a limit on requests in flight, after its number of places.
pub(super) const IN_FLIGHT: &str = " in flight";

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(resource::list(visit, "limit").await?.into());
    }
    let info = resource::get(visit, ReadAt::Here, "limit", name).await?;
    let written = visit.fields.get("subject");
    if written.is_empty() {
        let low = running_out::subjects(visit, &info).await;
        let content =
            html!("{}{}{}{}", subject_form(visit, &info, None), low, plans(&info), resource::file(visit, &info).await?);
        return Ok(PageContent::titled(format!("Limit {name}"), content));
    }
    let subject = LimitSubject::searched(visit, &info, written).await;
    let (usage, windows) = futures::join!(subject.usage(visit, ReadAt::Here), subject.closed_windows(visit));
    let usage = usage.map_err(|failure| failure.at("subject").on_page(|it| subject_form(visit, &info, Some(it))))?;
    let history = usage.used.map(|_| subject::history(&windows, "Closed windows, newest first")).unwrap_or_default();
    let content = html!(
        "<div id=\"spent\" data-live>{}</div>{}{}{}{}",
        subject::alert(visit, &subject, &usage),
        section("left", "Usage", &details(visit, &info, &subject, &usage).await),
        visit.operator.may_write.then(|| adjust::forms(visit, &info, &subject.written, &usage, None)),
        (!history.is_empty()).then(|| section("history", "Usage history", &history)),
        plans(&info)
    );
    Ok(PageContent::titled(format!("Limit {name} for {}", usage.subject), content))
}

fn subject_form(visit: &Visit, limit: &ResourceInfo, failure: Option<&ApiFailure>) -> Html {
    let per = limit.items("per");
    let hint = per.iter().map(|part| match part.as_str() {
        "key" => "the id of a key",
        "consumer" => "a consumer's name",
        "ip" => "an address",
        "route" => "a route's name",
        part if part.starts_with("attribute:") => "a value, or a consumer that has it",
        _ => "a value",
    });
    // A key's id is not shown again: the text may be a whole key instead.
    let typed = if per.iter().any(|part| part == "key") { "" } else { visit.fields.get("subject") };
    let field =
        input(&format!("Counted by {}", per.join(", ")), "subject", typed, &hint.collect::<Vec<_>>().join(", "));
    let form = PageForm::new(visit).hidden("name", &limit.name).field("subject", field);
    still("whom", "Look up a subject", &form.row("get", "/limits", "Show", failure))
}

/// One subject's amount and use, and the part of it that each node holds.
async fn details(visit: &Visit, limit: &ResourceInfo, subject: &LimitSubject, usage: &LimitUsageReply) -> Html {
    let name = visit.node_names().await;
    let rows = usage.outstanding.iter().map(|node| {
        let last = match (usage.in_use, node.free_in_ms) {
            (None, _) => html!("{}", node.owed),
            (Some(_), None) => html!("Held"),
            (Some(_), Some(ms)) => html!("Lost: free in {}", span(ms)),
        };
        vec![html!("{}", name(node.node)), html!("{}", node.amount), html!("{}", node.reserved), last]
    });
    let (caption, columns) = match usage.in_use {
        Some(_) => ("Places by node", ["Node", "Holds", "In use", "Lease"]),
        None => ("Allowances by node", ["Node", "Holds", "Reserved by calls", "Owed"]),
    };
    let held = table_with_caption(caption, &columns, &rows.collect::<Vec<_>>(), &Html::default());
    // A token's subject has a slash, and no page.
    let named = limit.items("per").iter().zip(&subject.parts).filter(|(_, part)| !part.contains('/'));
    let mut shown: Vec<(&str, Html)> = named
        .filter_map(|(per, part)| match per.as_str() {
            "consumer" => Some(("Consumer", link("/consumers", &[("name", part)], part))),
            "key" => Some(("Key", link("/keys", &[("id", part)], part))),
            "route" => Some(("Route", link("/routes", &[("name", part)], part))),
            _ => None,
        })
        .collect();
    shown.push(("Plan", html!("{}", usage.plan)));
    shown.extend(subject::amounts(visit, usage));
    let all = button("/limits", &[("name", &limit.name)], "All subjects of this limit");
    html!("{}{}{}<p class=\"actions\">{}</p>", subject::gauge(usage), facts(&shown), held, all)
}

/// Renders a limit's plans. Empty if it has none.
fn plans(limit: &ResourceInfo) -> Html {
    let limit = limit.shown();
    if limit.plans.is_empty() {
        return Html::default();
    }
    let mut rows = Vec::from_iter(limit.plans.iter().map(|one| vec![code(&one.plan), html!("{}", one.amount)]));
    rows.push(vec![html!("Any other, or none"), html!("{}", limit.amount)]);
    let by = match limit.plan_by.strip_prefix("claim:") {
        Some(claim) => html!("<p class=\"about\">The token's claim {} names the plan.</p>", code(claim)),
        None => html!("<p class=\"about\">The consumer's attribute {} names the plan.</p>", code(&limit.plan_by)),
    };
    let amounts = table("Amounts by plan", &["Plan", "Amount"], &rows, &Html::default());
    section("plans", "Plans", &html!("{}{}", by, amounts))
}
