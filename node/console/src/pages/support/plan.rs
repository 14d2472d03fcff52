//! The form that changes a consumer's plan, and the plans that it offers: those that the limits list.

use super::{WriteForm, check_role, helped, options};
use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::{Html, html},
    pages::{PageContent, Visit, change::done, edit, limits, owned, resource, routes},
    parts::{button, choice, hidden, link, notice, still, table},
};
use proto::admin::{ResourceInfo, ResourcePageRequest, UpdateConsumerRequest};
use serde_json::{Map, Value};
use std::collections::BTreeMap;

pub(in crate::pages) const PATH: &str = "/consumers/plan";
/// The label of the choice that leaves a consumer without a plan.
const NO_PLAN: &str = "No plan";

/// The plans that a consumer can have.
pub(super) struct OfferedPlans {
    /// The attribute that names a consumer's plan.
    pub attribute: String,
    /// Each plan's amounts: the limit, and its rule.
    plans: BTreeMap<String, Vec<(String, String)>>,
    /// The amounts of those limits without a plan.
    defaults: Vec<(String, String)>,
}

pub(in crate::pages) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    check_role(visit)?;
    let info = resource::get(visit, ReadAt::Cluster, "consumer", visit.fields.get("name")).await?;
    let plans = OfferedPlans::read(visit).await?;
    if !visit.is_form {
        return form(visit, &info, &plans, None);
    }
    let changed =
        if is_direct(visit, &info) { update(visit, &plans).await } else { review(visit, &info, &plans).await };
    changed.or_else(|failure| form(visit, &info, &plans, Some(&failure)))
}

/// Whether the consumers service lets this operator change the consumer: it has no owner, or is a sign-up of the
/// operator's team, or of no team if the operator has none.
fn is_direct(visit: &Visit, info: &ResourceInfo) -> bool {
    info.owner.is_empty() || (info.owner == visit.team().unwrap_or("api") && owned::file_owner(visit, info).is_none())
}

fn form(
    visit: &Visit,
    info: &ResourceInfo,
    plans: &OfferedPlans,
    failure: Option<&ApiFailure>,
) -> Result<PageContent, ApiFailure> {
    let spec = spec(info);
    let current = spec.get(&plans.attribute).and_then(Value::as_str).unwrap_or_default();
    let chosen = if visit.is_form { visit.fields.get("plan") } else { current };
    let inputs = html!(
        "{}{}<p>The current plan is <b>{}</b>. What {} has used in this window still counts.</p>{}",
        hidden("name", &info.name),
        hidden("revision", &info.revision.to_string()),
        if current.is_empty() { "none" } else { current },
        info.name,
        plans.choice(chosen, current)
    );
    let warning = owned::warning(visit, std::slice::from_ref(info));
    let submit = if is_direct(visit, info) { "Change the plan" } else { "Review the change…" };
    let form =
        WriteForm { action: PATH, inputs, submit, cancel: link("/consumers", &[("name", &info.name)], "Cancel") };
    let content = html!("{}{}{}", warning, form.render(visit, failure)?, plans.table());
    Ok(PageContent::titled(format!("Change the plan of {}", info.name), content).failed(failure))
}

async fn update(visit: &Visit, plans: &OfferedPlans) -> Result<PageContent, ApiFailure> {
    let (name, plan) = (visit.fields.get("name"), visit.fields.get("plan"));
    let mut request =
        UpdateConsumerRequest { write: Some(options(visit)), name: name.to_owned(), ..Default::default() };
    let title = if plan.is_empty() {
        request.unset.push(plans.attribute.clone());
        format!("{name} has no plan")
    } else {
        request.set.insert(plans.attribute.clone(), plan.to_owned());
        format!("{name} has the plan {plan}")
    };
    let reply = write(visit.admin.consumers(ReadAt::Cluster).update(request)).await?;
    let back = html!("<p class=\"actions next\">{}</p>", button("/consumers", &[("name", name)], "Open the consumer"));
    Ok(PageContent::titled(title, html!("{}{}", back, done(visit, &reply.result.unwrap_or_default()).await)))
}

/// Only a resource file can change the consumer of another owner, so the change is previewed and applied as one.
async fn review(visit: &Visit, info: &ResourceInfo, plans: &OfferedPlans) -> Result<PageContent, ApiFailure> {
    let mut spec = spec(info);
    match visit.fields.get("plan") {
        "" => spec.remove(&plans.attribute),
        plan => spec.insert(plans.attribute.clone(), plan.into()),
    };
    let changed = ResourceInfo { json: Value::Object(spec).to_string(), ..info.clone() };
    let preview = edit::preview(visit, &resource::text(resource::view("consumer")?, &changed)).await?;
    let same = || notice("idle", "This changes nothing", &"The consumer already has this plan.");
    Ok(PageContent::titled(format!("Change the plan of {}?", info.name), preview.unwrap_or_else(same)))
}

fn spec(info: &ResourceInfo) -> Map<String, Value> {
    serde_json::from_str(&info.json).unwrap_or_default()
}

impl OfferedPlans {
    pub(super) async fn read(visit: &Visit) -> Result<Self, ApiFailure> {
        let request = ResourcePageRequest { kind: "consumer".to_owned(), page_size: 1, ..Default::default() };
        let attribute = read(visit.admin.lists(ReadAt::Here).resources(request)).await?.plan_attribute;
        let mut offered = Self { attribute, plans: BTreeMap::new(), defaults: Vec::new() };
        for limit in routes::all(visit, "limit").await? {
            let spec = Value::Object(spec(&limit));
            let listed = spec.get("plans").and_then(Value::as_object);
            let Some(listed) = listed.filter(|_| limits::plan_by(&spec) == offered.attribute) else { continue };
            for (plan, rule) in listed {
                offered.plans.entry(plan.clone()).or_default().push((limit.name.clone(), limits::rule_text(rule)));
            }
            offered.defaults.push((limit.name.clone(), limits::rule_text(&spec)));
        }
        Ok(offered)
    }

    /// The list to choose from. It includes the `current` plan, even if no limit lists it.
    pub(super) fn choice(&self, chosen: &str, current: &str) -> Html {
        let unlisted = Some(current).filter(|plan| !plan.is_empty() && !self.plans.contains_key(*plan));
        let plans = unlisted.into_iter().chain(self.plans.keys().map(String::as_str));
        let options: Vec<(&str, &str)> = std::iter::once(("", NO_PLAN)).chain(plans.map(|it| (it, it))).collect();
        let help = match self.plans.is_empty() {
            true => "No limit lists a plan yet.",
            false => "A limit that does not list the plan gives its own amount.",
        };
        helped(&choice("Plan", "plan", chosen, &options), help)
    }

    /// What each plan gives. Empty if there are no plans.
    pub(super) fn table(&self) -> Html {
        if self.plans.is_empty() {
            return Html::default();
        }
        let amount = |(limit, rule): &(String, String)| {
            html!("<div>{} in {}</div>", rule, link("/limits", &[("name", limit)], limit))
        };
        let plans = self.plans.iter().map(|(plan, amounts)| (plan.as_str(), amounts));
        let rows: Vec<Vec<Html>> = (std::iter::once((NO_PLAN, &self.defaults)).chain(plans))
            .map(|(plan, amounts)| vec![html!("{}", plan), amounts.iter().map(amount).collect()])
            .collect();
        still("plans", "What each plan gives", &table("Plans", &["Plan", "Amounts"], &rows, &Html::default()))
    }
}
