//! Keeps a new member from changing the plan or the billing day of its organisation. Names are often opaque, so their
//! order must not decide what others have paid for. Also says which plan a member has through its organisation.

use super::may_read;
use crate::CallingOperator;
use machine::{
    Name, Registry, View,
    consumer::{ConsumerEdit, ConsumerSpec},
    plan::{LimitPlans, attribute_part},
    resource::{Change, Kind},
};
use pki::problem::Problem;
use proto::admin::OrganisationPlan;

/// Rejects an edit with which a consumer enters an organisation and changes its terms. A member can change them.
pub(super) fn check_entry(
    caller: &CallingOperator,
    view: &View,
    name: &Name,
    edit: &ConsumerEdit,
) -> Result<(), Problem> {
    let before = &view.registry;
    let shared = before.limit_plans.iter().filter_map(|(limit, plans)| Some((limit, plans, plans.shared_attribute()?)));
    // A team's consumer decides nothing in the limits of others.
    let mut shared = shared.filter(|(limit, ..)| may_read(caller, before, Kind::Limit, limit)).peekable();
    let old = before.consumers.get(name);
    let spec = match (edit, old) {
        _ if shared.peek().is_none() => return Ok(()),
        (ConsumerEdit::Create { attributes, .. }, None) => {
            ConsumerSpec { attributes: attributes.clone(), ..ConsumerSpec::default() }
        }
        (ConsumerEdit::Update { patch, .. }, Some(old)) => patch.applied_to(old.spec()),
        _ => return Ok(()),
    };
    // An edit that the cluster rejects gets its error from the write.
    let Ok(after) = before.preview(&[Change::PutConsumer { name: name.clone(), spec }], view.at.tick) else {
        return Ok(());
    };
    let Some(new) = after.consumers.get(name) else { return Ok(()) };
    for (limit, plans, attribute) in shared {
        let part = attribute_part(new, attribute);
        let is_member = old.is_some_and(|old| attribute_part(old, attribute) == part);
        if is_member || before.deciding_sharer(limit, (attribute, &part), None).is_none() {
            continue;
        }
        let [(old_plan, old_day), (new_plan, new_day)] =
            [before, &after].map(|registry| terms(registry, (limit, plans), (attribute, &part)));
        let changed = match (old_plan == new_plan, old_day == new_day) {
            (true, true) => None,
            (false, _) => plans.plan_attribute.as_ref(),
            (true, false) => plans.day_attribute.as_ref(),
        };
        if let Some(term) = changed {
            let message = format!(
                "nothing was changed: {name} would change the `{term}` of its whole organisation ({attribute}: {part:?}) \
                 in the limit {limit}"
            );
            return Err(Problem::refused("changes_organisation", message).hint(format!(
                "give it the organisation's `{term}`, or none; to change the organisation's, update its members"
            )));
        }
    }
    Ok(())
}

/// The limits with plans in which a consumer shares a bucket, each with the plan of its organisation.
pub(crate) fn organisation_plans(caller: &CallingOperator, registry: &Registry, name: &Name) -> Vec<OrganisationPlan> {
    let mut found = Vec::new();
    let Some(consumer) = registry.consumers.get(name) else { return found };
    for (limit, plans) in &registry.limit_plans {
        let (Some(attribute), Some(term)) = (plans.shared_attribute(), &plans.plan_attribute) else { continue };
        let Some(organisation) = consumer.attributes.get(attribute) else { continue };
        if plans.rules.is_empty() || !may_read(caller, registry, Kind::Limit, limit) {
            continue;
        }
        let part = attribute_part(consumer, attribute);
        // The first member by name that has a plan decides.
        let deciding = registry.deciding_sharer(limit, (attribute, &part), Some(term));
        let (plan, _) = terms(registry, (limit, plans), (attribute, &part));
        found.push(OrganisationPlan {
            limit: limit.to_string(),
            organisation: organisation.clone(),
            plan: plan.map(ToString::to_string).unwrap_or_default(),
            is_decided_by_another: deciding.is_some_and(|it| it.name < *name && it.attributes.get(term).is_some()),
        });
    }
    found
}

/// The listed plan and the billing day of an organisation.
fn terms<'p>(
    registry: &Registry,
    (limit, plans): (&Name, &'p LimitPlans),
    organisation: (&Name, &str),
) -> (Option<&'p Name>, u8) {
    let plan = plans.plan_attribute.as_ref().and_then(|term| {
        let named = registry.deciding_sharer(limit, organisation, Some(term))?.attributes.get(term)?;
        plans.rules.get_key_value(named.as_str()).map(|(plan, _)| plan)
    });
    let dated = registry.deciding_sharer(limit, organisation, plans.day_attribute.as_ref());
    (plan, dated.and_then(|consumer| plans.billing_day(consumer)).unwrap_or(1))
}
