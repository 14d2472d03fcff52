//! The form that changes a consumer's plan, and the plans that it offers: those that the limits list.

use crate::{
    api::{ApiFailure, ReadAt, read, write},
    html::{Html, html},
    pages::{PageContent, Visit, change::done, edit, form::PageForm, limits, owned, resource, routes},
    parts::{button, choice, hidden, link, notice, still, table},
};
use proto::admin::{GetConsumerRequest, OrganisationPlan, ResourceInfo, ResourcePageRequest, UpdateConsumerRequest};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

pub(in crate::pages) const PATH: &str = "/consumers/plan";
/// The label of the choice that leaves a consumer without a plan.
const NO_PLAN: &str = "No plan";

/// The plans that a consumer can have.
pub(super) struct OfferedPlans {
    /// The attribute that names a consumer's plan.
    pub attribute: String,
    plans: BTreeSet<String>,
    /// The limits that list any of these plans.
    limits: Vec<ResourceInfo>,
    /// The other limits that count consumers, keys or organisations.
    common: Vec<ResourceInfo>,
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
    let current = info.items(&plans.attribute).first().map_or("", String::as_str);
    let chosen = if visit.is_form { visit.fields.get("plan") } else { current };
    let about = html!(
        "<p>The current plan is <b>{}</b>. What {} has used in this window still counts.</p>",
        if current.is_empty() { "none" } else { current },
        info.name
    );
    let form = PageForm::new(visit).hidden("name", &info.name).hidden("revision", &info.revision.to_string());
    let form = form.field("about", about).field("plan", plans.choice(chosen, current));
    let warning = owned::warning(visit, std::slice::from_ref(info));
    let organisations = &info.shown().organisations;
    let shared: Html = organisations.iter().map(|one| shared_plan(&info.name, one)).collect();
    let submit = if is_direct(visit, info) { "Change the plan" } else { "Review the change…" };
    let cancel = link("/consumers", &[("name", &info.name)], "Cancel");
    let content = html!("{}{}{}{}", warning, shared, form.write(submit, &cancel, failure)?, plans.table(organisations));
    Ok(PageContent::titled(format!("Change the plan of {}", info.name), content).failed(failure))
}

fn shared_plan(member: &str, shared: &OrganisationPlan) -> Html {
    let title = match shared.plan.as_str() {
        "" => format!("The organisation {} has no plan", shared.organisation),
        plan => format!("The organisation {} has the plan {plan}", shared.organisation),
    };
    let text = match shared.is_decided_by_another {
        true => format!("Another member decides it, so the plan of {member} changes nothing in {}.", shared.limit),
        false => format!("A plan of {member} applies to all its members in {}.", shared.limit),
    };
    notice("warn", &title, &text)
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
    let request = GetConsumerRequest { name: info.name.clone() };
    let mut consumer = read(visit.admin.consumers(ReadAt::Cluster).get(request)).await?;
    match visit.fields.get("plan") {
        "" => consumer.attributes.remove(&plans.attribute),
        plan => consumer.attributes.insert(plans.attribute.clone(), plan.to_owned()),
    };
    let mut fields = Map::from_iter(consumer.attributes.into_iter().map(|(name, value)| (name, Value::from(value))));
    for (name, list) in [("roles", consumer.roles), ("certificates", consumer.certificates)] {
        fields.extend((!list.is_empty()).then(|| (name.to_owned(), Value::from(list))));
    }
    let text = serde_saphyr::to_string(&json!({ "consumers": { &info.name: fields } })).unwrap_or_default();
    let form = |preview| html!("<form method=\"post\" action=\"/apply\">{}{}</form>", hidden("text", &text), preview);
    let preview = edit::preview(visit, &text).await?.map(form);
    let same = || notice("idle", "This changes nothing", &"The consumer already has this plan.");
    Ok(PageContent::titled(format!("Change the plan of {}?", info.name), preview.unwrap_or_else(same)))
}

impl OfferedPlans {
    pub(super) async fn read(visit: &Visit) -> Result<Self, ApiFailure> {
        let request = ResourcePageRequest { kind: "consumer".to_owned(), page_size: 1, ..Default::default() };
        let attribute = read(visit.admin.lists(ReadAt::Here).resources(request)).await?.plan_attribute;
        let mut offered = Self { attribute, plans: BTreeSet::new(), limits: Vec::new(), common: Vec::new() };
        for limit in routes::all(visit, "limit").await? {
            let is_of_caller = |part: &String| part == "consumer" || part == "key" || part.starts_with("attribute:");
            if limit.shown().plan_by == offered.attribute {
                offered.plans.extend(limit.shown().plans.iter().map(|one| one.plan.clone()));
                offered.limits.push(limit);
            } else if limit.items("per").iter().any(is_of_caller) {
                offered.common.push(limit);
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

    /// What each plan gives to a member of these organisations. Empty if there are no plans.
    pub(super) fn table(&self, organisations: &[OrganisationPlan]) -> Html {
        if self.plans.is_empty() {
            return Html::default();
        }
        let row = |plan: &str, limits: &[ResourceInfo]| {
            let amounts = limits.iter().map(|limit| {
                let shown = limit.shown();
                let fixed = organisations.iter().find(|one| one.limit == limit.name && one.is_decided_by_another);
                let applied = fixed.map_or(plan, |one| one.plan.as_str());
                let listed = shown.plans.iter().find(|one| one.plan == applied);
                let other = Some(shown.plan_by.as_str()).filter(|by| !by.is_empty() && *by != self.attribute);
                let shared = limit.items("per").iter().find_map(|part| part.strip_prefix("attribute:"));
                html!(
                    "<div>{} in {}{}{}{}</div>",
                    listed.map_or(&shown.amount, |one| &one.amount),
                    link("/limits", &[("name", &limit.name)], &limit.name),
                    shared.map(|by| html!(", for all with the same <code>{}</code>, who share one plan", by)),
                    other.map(|by| html!(", unless <code>{}</code> selects another amount", by)),
                    (limit.field("mode") == "shadow").then_some(" (not enforced)")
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
