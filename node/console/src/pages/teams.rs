//! The teams page: each team's territory, its operators, and links to its resources.

use super::{PageContent, Visit, operators, resource};
use crate::{
    api::{ApiFailure, ReadAt},
    html::{Html, html},
    parts::{code, facts, link, section},
};

/// The fields of a team, each with its label.
const FIELDS: [(&str, &str); 4] =
    [("Hosts", "hosts"), ("Prefixes", "prefixes"), ("May reach", "targets"), ("May refer to", "uses")];
/// The kinds whose lists can be filtered by owner.
const KINDS: [&str; 5] = ["route", "upstream", "consumer", "limit", "policy"];

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    if name.is_empty() {
        return Ok(resource::list(visit, "team").await?.into());
    }
    let info = resource::get(visit, ReadAt::Here, "team", name).await?;
    let territory = FIELDS.map(|(label, field)| {
        let items: Html = info.items(field).iter().map(|item| html!("<div>{}</div>", code(item))).collect();
        (label, if items.is_empty() { html!("none") } else { items })
    });
    let views = KINDS.into_iter().filter_map(|kind| resource::view(kind).ok());
    let owned: Html = views.map(|view| link(view.path, &[("owner", name)], &format!("Its {}", view.plural))).collect();
    let operators = operators::listed(visit, Some(name)).await.unwrap_or_else(|failure| failure.to_html());
    let content = html!(
        "{}{}{}",
        section("about", "Territory", &html!("{}<p class=\"links\">{}</p>", facts(&territory), owned)),
        section("operators", "Operators", &operators),
        resource::file(visit, &info).await?
    );
    Ok(PageContent::titled(format!("Team {name}"), content))
}
