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
use serde_json::Value;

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
    let per = per(&limit.json);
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
    let named = per(&limit.json).into_iter().zip(&subject.parts).filter(|(_, part)| !part.contains('/'));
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

/// The parts of a limit's `per` field.
pub(super) fn per(json: &str) -> Vec<String> {
    let spec: Value = serde_json::from_str(json).unwrap_or_default();
    match spec.get("per") {
        Some(Value::String(one)) => one.split(',').map(|part| part.trim().to_owned()).collect(),
        Some(Value::Array(parts)) => parts.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        _ => Vec::new(),
    }
}

/// Renders a limit's plans. Empty if it has none.
fn plans(limit: &ResourceInfo) -> Html {
    let spec: Value = serde_json::from_str(&limit.json).unwrap_or_default();
    let Some(plans) = spec.get("plans").and_then(Value::as_object) else { return Html::default() };
    let row = |name: Html, rule: &Value| vec![name, html!("{}", amount_text(&spec, rule))];
    let mut rows: Vec<Vec<Html>> = plans.iter().map(|(name, rule)| row(code(name), rule)).collect();
    rows.push(row(html!("Any other, or none"), &spec));
    let by = match plan_by(&spec).strip_prefix("claim:") {
        Some(claim) => html!("<p class=\"about\">The token's claim {} names the plan.</p>", code(claim)),
        None => html!("<p class=\"about\">The consumer's attribute {} names the plan.</p>", code(plan_by(&spec))),
    };
    let amounts = table("Amounts by plan", &["Plan", "Amount"], &rows, &Html::default());
    section("plans", "Plans", &html!("{}{}", by, amounts))
}

pub(super) fn plan_by(spec: &Value) -> &str {
    spec.get("plan_by").and_then(Value::as_str).unwrap_or("plan")
}

/// What `limit` gives under `rule`, which is one of its plans or the limit itself. A plan inherits the overage.
pub(super) fn amount_text(limit: &Value, rule: &Value) -> String {
    let amount = rule_text(rule);
    match rule.get("overage").or_else(|| limit.get("overage")).filter(|_| amount != UNLIMITED) {
        Some(Value::String(word)) => format!("{amount} and {word} overage"),
        Some(tokens) if *tokens != 0 => format!("{amount} and {tokens} of overage"),
        _ => amount,
    }
}

/// The amount of a limit or a plan, as its resource file has it.
fn rule_text(rule: &Value) -> String {
    if let Some(places) = rule.get("in_flight") {
        return format!("{places}{IN_FLIGHT}");
    }
    let amount = rule.get("quota").or_else(|| rule.get("rate")).unwrap_or(rule).as_str().unwrap_or_default();
    rule.get("burst").map_or_else(|| amount.to_owned(), |burst| format!("{amount}, burst {burst}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_are_written_as_the_services_write_them() {
        assert_eq!(rule_text(&serde_json::json!({ "in_flight": 4, "per": "key" })), "4 in flight");
        assert_eq!(rule_text(&serde_json::json!({ "rate": "5/s", "burst": 9 })), "5/s, burst 9");
    }

    #[test]
    fn limits_count_by_one_part_or_several() {
        assert_eq!(per(r#"{"rate":"1/s","per":"consumer"}"#), ["consumer"]);
        assert_eq!(per(r#"{"rate":"1/s","per":["consumer","route"]}"#), ["consumer", "route"]);
        assert!(per(r#"{"rate":"1/s"}"#).is_empty());
    }
}
