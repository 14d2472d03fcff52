//! The form that changes a consumer's plan, and the plans that it offers: those that the limits list.

use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::{Html, html},
    pages::{PageContent, Visit, change::done, edit, form::PageForm, limits, owned, resource, routes},
    parts::{button, choice, hidden, link, notice, still, table},
};
use proto::admin::{ResourceInfo, ResourcePageRequest, UpdateConsumerRequest};
use serde_json::{Map, Value};
use std::collections::BTreeSet;

pub(in crate::pages) const PATH: &str = "/consumers/plan";
/// The label of the choice that leaves a consumer without a plan.
const NO_PLAN: &str = "No plan";

/// The plans that a consumer can have.
pub(super) struct OfferedPlans {
    /// The attribute that names a consumer's plan.
    pub attribute: String,
    plans: BTreeSet<String>,
    /// The limits that list any of these plans, each with its name.
    limits: Vec<(String, Value)>,
    /// The other limits that count consumers, keys or organisations.
    common: Vec<(String, Value)>,
}

pub(in crate::pages) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    let info = resource::get(visit, ReadAt::Cluster, "consumer", visit.fields.get("name")).await?;
    let plans = OfferedPlans::read(visit).await?;
    let overrides = limits::CallerLimits::read(visit, &info.name, "").await.overrides();
    let page = if visit.is_form {
        let changed =
            if is_direct(visit, &info) { update(visit, &plans).await } else { review(visit, &info, &plans).await };
        changed.or_else(|failure| form(visit, &info, &plans, Some(&failure)))?
    } else {
        form(visit, &info, &plans, None)?
    };
    Ok(PageContent { content: html!("{}{}", overrides, page.content), ..page })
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
    let about = html!(
        "<p>The current plan is <b>{}</b>. What {} has used in this window still counts.</p>",
        if current.is_empty() { "none" } else { current },
        info.name
    );
    let form = PageForm::new(visit).hidden("name", &info.name).hidden("revision", &info.revision.to_string());
    let form = form.field("about", about).field("plan", plans.choice(chosen, current));
    let warning = owned::warning(visit, std::slice::from_ref(info));
    let submit = if is_direct(visit, info) { "Change the plan" } else { "Review the change…" };
    let cancel = link("/consumers", &[("name", &info.name)], "Cancel");
    let content = html!("{}{}{}", warning, form.write(submit, &cancel, failure)?, plans.table());
    Ok(PageContent::titled(format!("Change the plan of {}", info.name), content).failed(failure))
}

async fn update(visit: &Visit, plans: &OfferedPlans) -> Result<PageContent, ApiFailure> {
    let (name, plan) = (visit.fields.get("name"), visit.fields.get("plan"));
    let mut request =
        UpdateConsumerRequest { write: Some(visit.write_options()), name: name.to_owned(), ..Default::default() };
    let title = if plan.is_empty() {
        request.unset.push(plans.attribute.clone());
        format!("{name} has no plan")
    } else {
        request.set.insert(plans.attribute.clone(), plan.to_owned());
        format!("{name} has the plan {plan}")
    };
    let reply = write(visit.admin.consumers(ReadAt::Cluster).update(request)).await?;
    let back = html!("<p class=\"actions next\">{}</p>", button("/consumers", &[("name", name)], "Open the consumer"));
    let result = reply.result.unwrap_or_default();
    Ok(PageContent::written(&visit.here, title, &result, html!("{}{}", back, done(visit, &result).await)))
}

/// Only a resource file can change the consumer of another owner, so the change is previewed and applied as one.
async fn review(visit: &Visit, info: &ResourceInfo, plans: &OfferedPlans) -> Result<PageContent, ApiFailure> {
    let mut spec = spec(info);
    match visit.fields.get("plan") {
        "" => spec.remove(&plans.attribute),
        plan => spec.insert(plans.attribute.clone(), plan.into()),
    };
    let changed = ResourceInfo { json: Value::Object(spec).to_string(), ..info.clone() };
    let text = resource::text(resource::view("consumer")?, &changed);
    let form = |preview| html!("<form method=\"post\" action=\"/apply\">{}{}</form>", hidden("text", &text), preview);
    let preview = edit::preview(visit, &text).await?.map(form);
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
        let mut offered = Self { attribute, plans: BTreeSet::new(), limits: Vec::new(), common: Vec::new() };
        for limit in routes::all(visit, "limit").await? {
            let spec = Value::Object(spec(&limit));
            match spec.get("plans").and_then(Value::as_object) {
                Some(listed) if limits::plan_by(&spec) == offered.attribute => {
                    offered.plans.extend(listed.keys().cloned());
                    offered.limits.push((limit.name, spec));
                }
                _ if limits::per(&limit.json)
                    .iter()
                    .any(|part| part == "consumer" || part == "key" || part.starts_with("attribute:")) =>
                {
                    offered.common.push((limit.name, spec));
                }
                _ => {}
            }
        }
        Ok(offered)
    }

    /// The list to choose from. It includes the `current` plan, even if no limit lists it.
    pub(super) fn choice(&self, chosen: &str, current: &str) -> Html {
        let unlisted = Some(current).filter(|plan| !plan.is_empty() && !self.plans.contains(*plan));
        let plans = unlisted.into_iter().chain(self.plans.iter().map(String::as_str));
        let options: Vec<(&str, &str)> = std::iter::once(("", NO_PLAN)).chain(plans.map(|it| (it, it))).collect();
        let help = match self.plans.is_empty() {
            true => "No limit lists a plan yet.",
            false => "A limit that does not list the plan gives its own amount.",
        };
        html!("{}<small>{}</small>", choice("Plan", "plan", chosen, &options), help)
    }

    /// What each plan gives. Empty if there are no plans.
    pub(super) fn table(&self) -> Html {
        if self.plans.is_empty() {
            return Html::default();
        }
        let row = |plan: &str, limits: &[(String, Value)]| {
            let amounts = limits.iter().map(|(name, limit)| {
                let rule = limit.get("plans").and_then(|plans| plans.get(plan)).unwrap_or(limit);
                let other = limit.get("plans").map(|_| limits::plan_by(limit)).filter(|by| *by != self.attribute);
                let shadow = limit.get("mode").filter(|mode| *mode == "shadow").map(|_| " (not enforced)");
                html!(
                    "<div>{} in {}{}{}</div>",
                    limits::amount_text(limit, rule),
                    link("/limits", &[("name", name)], name),
                    other.map(|by| html!(", unless <code>{}</code> selects another amount", by)),
                    shadow
                )
            });
            vec![html!("{}", plan), amounts.collect()]
        };
        let plans = std::iter::once(NO_PLAN).chain(self.plans.iter().map(String::as_str));
        let mut rows: Vec<Vec<Html>> = plans.map(|plan| row(plan, &self.limits)).collect();
        rows.extend((!self.common.is_empty()).then(|| row("Also, with any plan or none", &self.common)));
        still("plans", "What each plan gives", &table("Plans", &["Plan", "Amounts"], &rows, &Html::default()))
    }
}
