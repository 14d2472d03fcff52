//! The limits page: the rules, their plans and, for one caller, the amount that applies and the tokens that are left,
//! held by nodes, reserved by calls, and owed.

use super::{PageContent, Visit, adjust, resource};
use crate::{
    api::{ApiFailure, ReadAt, read},
    graph::bar,
    html::{Html, html},
    parts::{badge, code, facts, input, link, moment, section, span, still, table, table_with_caption},
};
use futures::future::join_all;
use proto::admin::{LimitUsageReply, LimitUsageRequest, ResourceInfo};
use serde_json::Value;

/// Maximum limits shown for one caller.
const LIMITS_PER_CALLER_MAX: usize = 32;
/// The rule of a subject that is counted but never rejected.
const UNLIMITED: &str = "unlimited";

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(resource::list(visit, "limit").await?.into());
    }
    let info = resource::get(visit, ReadAt::Here, "limit", name).await?;
    let per = per(&info.json);
    let subject = visit.fields.get("subject");
    let mut changes = Html::default();
    let usage = match (subject, per.is_empty()) {
        ("", false) => html!("<p>This limit counts by {}. Name one to see what is left.</p>", per.join(" and ")),
        _ => match usage(visit, ReadAt::Here, &info, subject).await {
            Ok(reply) => {
                if visit.operator.may_write {
                    changes = adjust::forms(&info, subject, &reply);
                }
                left(visit, &reply).await
            }
            Err(trouble) => trouble.to_html(),
        },
    };
    let hint = per.iter().map(|part| match part.as_str() {
        "key" => "the id of a key",
        "consumer" => "a consumer's name",
        "ip" => "an address",
        "route" => "a route's name",
        _ => "a value",
    });
    let hint = hint.collect::<Vec<_>>().join(", ");
    let form = html!(
        "<form class=\"filter\" method=\"get\" action=\"/limits\"><input type=\"hidden\" name=\"name\" value=\"{}\">{}<button>Show</button></form>",
        name,
        input(&format!("Counted by {}", per.join(", ")), "subject", subject, &hint)
    );
    // A limit that all callers share needs no form.
    let form = if per.is_empty() { Html::default() } else { still("whom", "Choose a subject", &form) };
    let rest = resource::one(visit, "limit", name).await?;
    Ok(PageContent::titled(
        format!("Limit {name}"),
        html!("{}{}{}{}{}", form, section("left", "Remaining tokens", &usage), changes, plans(&info), rest),
    ))
}

/// The parts of a limit's `per` field.
fn per(json: &str) -> Vec<String> {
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
    let row = |name: Html, rule: &Value| vec![name, html!("{}", rule_text(rule))];
    let mut rows: Vec<Vec<Html>> = plans.iter().map(|(name, rule)| row(code(name), rule)).collect();
    rows.push(row(html!("Any other, or none"), &spec));
    let by = match plan_by(&spec).strip_prefix("claim:") {
        Some(claim) => html!("<p>The token's claim {} names the plan.</p>", code(claim)),
        None => html!("<p>The consumer's attribute {} names the plan.</p>", code(plan_by(&spec))),
    };
    let amounts = table("Amounts by plan", &["Plan", "Amount"], &rows, &Html::default());
    section("plans", "Plans", &html!("{}{}", by, amounts))
}

fn plan_by(spec: &Value) -> &str {
    spec.get("plan_by").and_then(Value::as_str).unwrap_or("plan")
}

/// The amount of a limit or a plan, as its resource file has it.
fn rule_text(rule: &Value) -> String {
    let amount = rule.get("quota").or_else(|| rule.get("rate")).unwrap_or(rule).as_str().unwrap_or_default();
    rule.get("burst").map_or_else(|| amount.to_owned(), |burst| format!("{amount}, burst {burst}"))
}

/// Splits a subject at its commas. The last part keeps any further ones, because it may be a header's value.
pub(super) fn subject_parts(limit: &ResourceInfo, subject: &str) -> Vec<String> {
    subject.splitn(per(&limit.json).len(), ',').map(|part| part.trim().to_owned()).collect()
}

/// Reads a subject's amount, and its counts if the cluster has them.
pub(super) async fn usage(
    visit: &Visit,
    at: ReadAt,
    limit: &ResourceInfo,
    subject: &str,
) -> Result<LimitUsageReply, ApiFailure> {
    let request = LimitUsageRequest {
        name: limit.name.clone(),
        subject: subject_parts(limit, subject),
        overflow: false,
        rule_only: resource::field(limit, "scope") == "node",
    };
    read(visit.admin.resources(at).limit_usage(request)).await
}

/// Renders one caller's amount and use of each limit that counts by `by` alone. For a `consumer`, it adds the amounts
/// of the limits that count its keys or routes separately. Empty if there is no such limit.
pub(super) async fn left_for(visit: &Visit, by: &str, subject: &str, consumer: Option<&ResourceInfo>) -> Html {
    let Ok(limits) = resource::all(visit, "limit").await else { return Html::default() };
    let (counting, others): (Vec<&ResourceInfo>, Vec<_>) = limits.iter().partition(|limit| per(&limit.json) == [by]);
    let asked = counting.iter().take(LIMITS_PER_CALLER_MAX).map(|limit| left_in(visit, limit, subject));
    let asked: Vec<_> = asked.collect();
    let mut left: Html = join_all(asked).await.into_iter().collect();
    if counting.len() > LIMITS_PER_CALLER_MAX {
        let all = link("/limits", &[], "Show all limits");
        left.push(&html!("<p>These are {} of {} limits. {}</p>", LIMITS_PER_CALLER_MAX, counting.len(), all));
    }
    left.push(&consumer.map(|consumer| amounts_by_plan(&others, consumer)));
    if left.is_empty() { left } else { section("left", "Limits", &left) }
}

async fn left_in(visit: &Visit, limit: &ResourceInfo, subject: &str) -> Html {
    let left = match usage(visit, ReadAt::Here, limit, subject).await {
        Ok(reply) => html!("{}{}", left_of(&reply), facts(&amount_facts(&reply))),
        Err(trouble) => trouble.to_html(),
    };
    html!("<h3>{}</h3>{}", link("/limits", &[("name", &limit.name), ("subject", subject)], &limit.name), left)
}

/// Renders what a consumer's plan gives it of limits under which it has several subjects.
fn amounts_by_plan(limits: &[&ResourceInfo], consumer: &ResourceInfo) -> Html {
    let attributes: Value = serde_json::from_str(&consumer.json).unwrap_or_default();
    let row = |limit: &ResourceInfo| {
        let per = per(&limit.json);
        if !per.iter().any(|part| part == "consumer" || part == "key") {
            return None;
        }
        let spec: Value = serde_json::from_str(&limit.json).ok()?;
        let plan = attributes.get(plan_by(&spec)).and_then(Value::as_str);
        let amount = match plan.and_then(|plan| Some((plan, spec.get("plans")?.get(plan)?))) {
            Some((plan, rule)) => format!("{} (plan {plan})", rule_text(rule)),
            None => format!("{} (default)", rule_text(&spec)),
        };
        let name = link("/limits", &[("name", &limit.name)], &limit.name);
        Some(vec![name, html!("{}", per.join(", ")), html!("{}", amount)])
    };
    let rows: Vec<Vec<Html>> = limits.iter().copied().filter_map(row).collect();
    let caption = "Limits with several subjects for one consumer";
    table_with_caption(caption, &["Limit", "Counted by", "Amount without an override"], &rows, &Html::default())
}

/// The amount that applies, where it comes from, and the use of a quota.
fn amount_facts(reply: &LimitUsageReply) -> Vec<(&'static str, Html)> {
    let source = match reply.source.as_str() {
        "" => "default".to_owned(),
        "plan" => format!("plan {}", reply.plan),
        other => other.to_owned(),
    };
    let mut shown = vec![("Amount", html!("{} ({})", reply.rule, source))];
    shown.extend(reply.override_until_ms.map(|end| ("Override ends", moment(end))));
    shown.extend((reply.granted > 0).then(|| ("Of which granted", html!("{}", reply.granted))));
    shown.extend(reply.used.map(|tokens| ("Used", html!("{}", tokens))));
    shown.extend(reply.reset_ms.map(|ms| ("New window", html!("in {}", span(ms)))));
    shown
}

/// The usage bar and its caption. Tokens that nodes hold count as left, because they can still be spent there.
fn left_of(reply: &LimitUsageReply) -> Html {
    if reply.rule == UNLIMITED {
        return Html::default();
    }
    if reply.limit_value == 0 {
        return html!("<p class=\"quiet\">Each node counts this limit by itself, so its use is not shown.</p>");
    }
    let held: u64 = reply.outstanding.iter().map(|node| node.amount).sum();
    let left = reply.available.saturating_add(held);
    let whole = reply.limit_value.max(left);
    html!(
        "{}<p><b>{}</b> of {} left, of which nodes hold {} as allowances.</p>",
        bar(&[("held", held), ("free", reply.available), ("used", whole - left)], whole),
        left,
        reply.limit_value,
        held
    )
}

async fn left(visit: &Visit, reply: &LimitUsageReply) -> Html {
    let name = visit.node_names().await;
    let rows: Vec<Vec<Html>> = reply
        .outstanding
        .iter()
        .map(|node| {
            vec![
                html!("{}", name(node.node)),
                html!("{}", node.amount),
                html!("{}", node.reserved),
                html!("{}", node.owed),
            ]
        })
        .collect();
    let is_counted = reply.limit_value > 0;
    let none = if is_counted { html!("<p class=\"quiet\">No node holds any of it now.</p>") } else { Html::default() };
    let mode =
        if reply.mode == "shadow" { badge("idle", "Shadow: counts, but rejects nothing") } else { html!("enforced") };
    let mut shown = vec![("Subject", code(&reply.subject)), ("Mode", mode), ("Plan", html!("{}", reply.plan))];
    shown.extend(amount_facts(reply));
    shown.extend(reply.unconfirmed.map(|tokens| ("Unconfirmed", html!("{}", tokens))));
    html!(
        "{}{}{}",
        left_of(reply),
        facts(&shown),
        table_with_caption("Allowances by node", &["Node", "Holds", "Reserved by calls", "Owed"], &rows, &none)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_count_by_one_part_or_several() {
        assert_eq!(per(r#"{"rate":"1/s","per":"consumer"}"#), ["consumer"]);
        assert_eq!(per(r#"{"rate":"1/s","per":["consumer","route"]}"#), ["consumer", "route"]);
        assert!(per(r#"{"rate":"1/s"}"#).is_empty());
    }
}
