//! The form that signs up a customer: it creates a consumer that no resource file owns.

use super::{items, plan::OfferedPlans};
use crate::{
    api::{ApiFailure, ReadAt, write},
    html::{Html, html},
    pages::{PageContent, Visit, change::done, form::PageForm, limits::access_warning, routes},
    parts::{button, link},
};
use proto::admin::{ConsumerReply, CreateConsumerRequest};
use std::collections::{BTreeMap, BTreeSet};

pub(in crate::pages) const PATH: &str = "/consumers/new";
/// Maximum roles on offer. With all of them chosen, the form stays below the maximum of fields.
const ROLES_MAX: usize = 40;

pub(in crate::pages) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    visit.check_role()?;
    let plans = OfferedPlans::read(visit).await?;
    if !visit.is_form {
        return form(visit, &plans, None).await;
    }
    let reply = match create(visit, &plans).await {
        Ok(reply) => reply,
        Err(failure) => return form(visit, &plans, Some(&failure)).await,
    };
    let name = visit.fields.get("name");
    let next = html!(
        "<p class=\"actions next\">{}{}</p>",
        button(super::new_key::PATH, &[("consumer", name)], "Create a key…"),
        button("/consumers", &[("name", name)], "Open the consumer")
    );
    let result = reply.result.unwrap_or_default();
    let done = done(visit, &result).await;
    let warning = access_warning(visit, name).await;
    Ok(PageContent::written(&visit.here, format!("{name} is signed up"), &result, html!("{}{}{}", warning, next, done)))
}

async fn form(visit: &Visit, plans: &OfferedPlans, failure: Option<&ApiFailure>) -> Result<PageContent, ApiFailure> {
    let offered = offered_roles(visit).await;
    let roles = if offered.is_some() { "Other roles" } else { "Roles" };
    let form = PageForm::new(visit)
        .text("Name", "name", "such as customer-1042")
        .help("It stays in the audit log and in usage records, so prefer a number to a person's name.")
        .field("plan", plans.choice(visit.fields.get("plan"), ""))
        .field("role", offered.unwrap_or_default())
        .text(roles, "roles", "")
        .help("Separated by commas.")
        .text("Attributes", "attributes", "such as company=Acme, country=NL")
        .help("Optional, separated by commas.")
        .write("Sign up", &link("/consumers", &[], "Cancel"), failure)?;
    Ok(PageContent::from(html!("{}{}", form, plans.table(&[]))).failed(failure))
}

/// A checkbox for each role that helps a caller in the operator's policies. `None` if there is none.
async fn offered_roles(visit: &Visit) -> Option<Html> {
    let policies = routes::all(visit, "policy").await.ok()?;
    let roles: BTreeSet<&str> = policies.iter().flat_map(|policy| &policy.shown().roles).map(String::as_str).collect();
    let boxes = roles.iter().take(ROLES_MAX).map(|role| {
        let checked = visit.fields.all("role").any(|chosen| chosen == *role).then_some(" checked");
        html!("<label><input type=\"checkbox\" name=\"role\" value=\"{}\"{}>{}</label>", role, checked, role)
    });
    let list = html!("<fieldset class=\"roles\"><legend>Roles</legend>{}</fieldset>", boxes.collect::<Html>());
    (!roles.is_empty())
        .then(|| html!("{}<small>Policies name these roles. Without the right one, a key gets 403.</small>", list))
}

async fn create(visit: &Visit, plans: &OfferedPlans) -> Result<ConsumerReply, ApiFailure> {
    let mut attributes = BTreeMap::new();
    let plan = Some(visit.fields.get("plan")).filter(|plan| !plan.is_empty());
    attributes.extend(plan.map(|plan| (plans.attribute.clone(), plan.to_owned())));
    for item in items(visit, "attributes") {
        let (name, value) = item.split_once('=').ok_or_else(|| {
            ApiFailure::invalid(
                "attributes",
                "An attribute has no value",
                "Write each as name=value. A value cannot contain a comma.",
            )
        })?;
        if attributes.insert(name.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(ApiFailure::invalid(
                "attributes",
                "An attribute is given twice",
                "Remove one. The plan is an attribute too.",
            ));
        }
    }
    let roles: BTreeSet<String> = visit.fields.all("role").map(str::to_owned).chain(items(visit, "roles")).collect();
    let request = CreateConsumerRequest {
        write: Some(visit.write_options()),
        name: visit.fields.get("name").to_owned(),
        roles: roles.into_iter().collect(),
        attributes,
    };
    let reply = write(visit.admin.consumers(ReadAt::Cluster).create(request)).await;
    reply.map_err(|it| if it.status == http::StatusCode::CONFLICT { it.at("name") } else { it })
}
