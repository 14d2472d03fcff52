//! The form that signs up a customer: it creates a consumer that no resource file owns.

use super::{WriteForm, check_role, helped, invalid, items, options, plan::OfferedPlans};
use crate::{
    api::{ApiFailure, ReadAt, write},
    html::html,
    pages::{PageContent, Visit, change::done},
    parts::{button, input, link},
};
use proto::admin::{ConsumerReply, CreateConsumerRequest};
use std::collections::BTreeMap;

pub(in crate::pages) const PATH: &str = "/consumers/new";

pub(in crate::pages) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    check_role(visit)?;
    let plans = OfferedPlans::read(visit).await?;
    if !visit.is_form {
        return form(visit, &plans, None);
    }
    let reply = match create(visit, &plans).await {
        Ok(reply) => reply,
        Err(failure) => return form(visit, &plans, Some(&failure)),
    };
    let name = visit.fields.get("name");
    let next = html!(
        "<p class=\"actions next\">{}{}</p>",
        button(super::new_key::PATH, &[("consumer", name)], "Create a key…"),
        button("/consumers", &[("name", name)], "Open the consumer")
    );
    let done = done(visit, &reply.result.unwrap_or_default()).await;
    Ok(PageContent::titled(format!("{name} is signed up"), html!("{}{}", next, done)))
}

fn form(visit: &Visit, plans: &OfferedPlans, failure: Option<&ApiFailure>) -> Result<PageContent, ApiFailure> {
    let text = |label, field, hint| input(label, field, visit.fields.get(field), hint);
    let inputs = html!(
        "{}{}{}{}",
        helped(
            &text("Name", "name", "such as customer-1042"),
            "It stays in the audit log and in usage records, so prefer a number to a person's name."
        ),
        plans.choice(visit.fields.get("plan"), ""),
        helped(
            &text("Roles", "roles", "such as customer"),
            "Optional, separated by commas. Policies permit requests by role."
        ),
        helped(&text("Attributes", "attributes", "such as company=Acme, country=NL"), "Optional, separated by commas."),
    );
    let form = WriteForm { action: PATH, inputs, submit: "Sign up", cancel: link("/consumers", &[], "Cancel") };
    Ok(PageContent::from(html!("{}{}", form.render(visit, failure)?, plans.table())).failed(failure))
}

async fn create(visit: &Visit, plans: &OfferedPlans) -> Result<ConsumerReply, ApiFailure> {
    let mut attributes = BTreeMap::new();
    let plan = Some(visit.fields.get("plan")).filter(|plan| !plan.is_empty());
    attributes.extend(plan.map(|plan| (plans.attribute.clone(), plan.to_owned())));
    for item in items(visit, "attributes") {
        let (name, value) = item.split_once('=').ok_or_else(|| {
            invalid("An attribute has no value", "Write each as name=value. A value cannot contain a comma.")
        })?;
        if attributes.insert(name.trim().to_owned(), value.trim().to_owned()).is_some() {
            return Err(invalid("An attribute is given twice", "Remove one. The plan is an attribute too."));
        }
    }
    let request = CreateConsumerRequest {
        write: Some(options(visit)),
        name: visit.fields.get("name").to_owned(),
        roles: items(visit, "roles"),
        attributes,
    };
    write(visit.admin.consumers(ReadAt::Cluster).create(request)).await
}
