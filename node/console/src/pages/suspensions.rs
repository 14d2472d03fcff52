//! The suspensions page: suspended callers, the rule or the operator that suspended each, and a button to lift the suspension.

use super::{PageContent, Visit, audit, list, resource};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::html,
    parts::{ago, button, code, empty, link, section},
};
use proto::admin::{ListSuspensionsRequest, Suspension};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    if !visit.fields.get("name").is_empty() {
        let name = visit.fields.get("name");
        return Ok(PageContent::titled(
            format!("Suspension rule {name}"),
            resource::one(visit, "suspension", name).await?,
        ));
    }
    let mut client = visit.admin.suspensions(ReadAt::Here);
    let reply = read(client.list(ListSuspensionsRequest {})).await?;
    let none = empty("No caller is suspended", &"Callers that a rule or an operator suspends appear here.");
    let callers =
        list::whole(visit, "caller", &reply.suspensions, |one| one.caller.clone(), |one| row(visit, one), &none);
    let callers = section("callers", "Callers, newest first", &callers);
    // Rules reach all routes, so no team has any.
    let rules = if visit.team().is_none() { Some(resource::list(visit, "suspension").await?) } else { None };
    Ok(html!("{}{}", callers, rules).into())
}

fn row(visit: &Visit, one: &Suspension) -> list::ListRow {
    let now = visit.here.now_ms;
    let caller = match one.kind.as_str() {
        "key" => link("/keys", &[("id", &one.caller)], &one.caller),
        "consumer" => link("/consumers", &[("name", &one.caller)], &one.caller),
        _ => code(&one.caller),
    };
    let id = one.id.to_string();
    let lift = match visit.operator.may_write {
        _ if one.outside_team => html!("<span class=\"quiet\">added outside the team</span>"),
        true => button("/change", &[("do", "lift"), ("id", &id)], "Lift…"),
        false => html!("<span class=\"quiet\">needs operator</span>"),
    };
    let by = match one.rule.as_str() {
        "" => audit::by(&one.by, &html!("by hand"), &one.reason),
        rule if one.shadow => html!("not rejected: the shadow rule {}", link("/suspensions", &[("name", rule)], rule)),
        rule => html!("the rule {}", link("/suspensions", &[("name", rule)], rule)),
    };
    let cells = [caller, html!("{}", one.kind), by, ago(one.since_ms, now), ago(one.until_ms, now), lift];
    ["Caller", "Kind", "Suspended by", "Since", "Expires", "Lift"].into_iter().zip(cells).collect()
}
