//! The consumers page: each consumer's state, plan and owner, the limits that apply to it, and its keys.

use super::{PageContent, Visit, keys, limits::CallerLimits, requests, resource};
use crate::{
    api::{ApiFailure, ReadAt},
    html::html,
    parts::{badge, button, facts, section},
};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(resource::list(visit, "consumer").await?.into());
    }
    let info = resource::get(visit, ReadAt::Here, "consumer", name).await?;
    let (limits, keys, failures) = futures::join!(
        CallerLimits::read(visit, name, ""),
        keys::of_consumer(visit, name),
        requests::recent(visit, "", name)
    );
    let (state, what, text) = match info.enabled {
        true => (badge("good", "Enabled"), "disable", "Disable…"),
        false => (badge("bad", "Disabled: keys rejected"), "enable", "Enable…"),
    };
    let or_none = |text: &str| html!("{}", if text.is_empty() { "none" } else { text });
    let about = html!(
        "{}<p class=\"actions\">{}</p>",
        facts(&[
            ("State", state),
            ("Plan", or_none(&resource::field(&info, limits.plan_attribute()))),
            ("Roles", or_none(&resource::field(&info, "roles"))),
            ("Owner", or_none(&info.owner)),
        ]),
        visit.operator.may_write.then(|| button("/change", &[("do", what), ("name", name)], text)),
    );
    let content = html!(
        "{}{}{}{}{}{}",
        limits.alerts(visit),
        section("about", "Access", &about),
        limits.sections(visit),
        keys,
        failures,
        resource::file(visit, &info).await?
    );
    Ok(PageContent::titled(format!("Consumer {name}"), content))
}
