//! The listeners page: the further ports, and whether each node has opened them.

use super::{PageContent, Visit, resource};
use crate::{
    api::{ApiFailure, ReadAt, read},
    html::{Html, html},
    parts::{badge, section, table},
};
use proto::admin::{ListenerStatusRequest, NodeListener, ResourceInfo};

pub(super) async fn show(visit: &Visit) -> Result<PageContent, ApiFailure> {
    let name = visit.fields.get("name");
    let all = read(visit.admin.listeners(ReadAt::Here).status(ListenerStatusRequest {})).await?.listeners;
    let status = |name: &str| all.iter().find(|listener| listener.name == name);
    if name.is_empty() {
        let state = |info: &ResourceInfo| {
            let is_open = status(&info.name).is_some_and(|listener| listener.open);
            vec![("State", if is_open { badge("good", "Open") } else { badge("bad", "Not open on every node") })]
        };
        return Ok(resource::list_with(visit, "listener", state).await?.into());
    }
    let file = resource::one(visit, "listener", name).await?;
    let row = |node: &NodeListener| {
        let kind = match node.state.as_str() {
            "open" => "good",
            "failed" => "bad",
            _ => "idle",
        };
        vec![html!("{}", node.name), badge(kind, &node.state), html!("{}", node.problem)]
    };
    let rows: Vec<Vec<Html>> = status(name).into_iter().flat_map(|listener| &listener.nodes).map(row).collect();
    let nodes = table("The listener on each node", &["Node", "State", "Problem"], &rows, &Html::default());
    Ok(PageContent::titled(format!("Listener {name}"), html!("{}{}", section("nodes", "Nodes", &nodes), file)))
}
