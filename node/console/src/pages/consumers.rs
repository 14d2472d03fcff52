//! The consumers page: whether each is enabled, its keys, its plan, and what is left of its limits.

use super::{PageContent, Visit, limits, requests, resource};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{badge, button, count, facts, link, section},
};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(resource::list(visit, "consumer").await?.into());
    }
    let info = resource::get(visit, ReadAt::Here, "consumer", name).await?;
    let (state, what, text) = match info.enabled {
        true => (badge("good", "Enabled"), "disable", "Disable…"),
        false => (badge("bad", "Disabled: all its keys are rejected"), "enable", "Enable…"),
    };
    let change = if visit.operator.may_write {
        button("/change", &[("do", what), ("name", name)], text)
    } else {
        Html::default()
    };
    let keys = link("/keys", &[("consumer", name)], &count(info.keys, "key"));
    let plan = html!("{}", resource::field(&info, "plan"));
    let about = facts(&[("State", state), ("Plan", plan), ("Keys", keys)]);
    let about = html!("{}<p class=\"actions\">{}</p>", about, change);
    let (text, left) =
        futures::join!(resource::one(visit, "consumer", name), limits::left_for(visit, "consumer", name, Some(&info)));
    Ok(PageContent::titled(
        format!("Consumer {name}"),
        html!("{}{}{}{}", section("about", "Access", &about), left, requests::recent(visit, "", name).await, text?),
    ))
}
