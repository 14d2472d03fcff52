//! Warns before the console changes a resource that an owner's files define, because their next apply undoes the change.

use super::{Visit, resource};
use crate::{
    api::ReadAt,
    html::{Html, html},
    parts::{list, notice},
};
use proto::admin::{ApplyReply, ResourceInfo};
use std::collections::BTreeMap;

/// Maximum resources of one change whose owners are looked up.
const LOOKED_UP_MAX: usize = 50;
/// Maximum resources that a warning names.
const NAMED_MAX: usize = 3;

/// The owner whose files define the resource. A consumer that signed up has an owner, but is in no file.
pub(super) fn file_owner<'a>(visit: &Visit, info: &'a ResourceInfo) -> Option<&'a str> {
    let is_sign_up = info.kind == "consumer" && visit.console.host.is_sign_up(&info.name);
    Some(info.owner.as_str()).filter(|owner| !owner.is_empty() && !is_sign_up)
}

/// A warning for each owner whose files define some of these resources.
pub(super) fn warning(visit: &Visit, resources: &[ResourceInfo]) -> Html {
    let mut by_owner: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for info in resources {
        if let Some(owner) = file_owner(visit, info) {
            by_owner.entry(owner).or_default().push(format!("the {} {}", info.kind, info.name));
        }
    }
    let warn = |(owner, mut names): (&str, Vec<String>)| {
        if names.len() > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push("more".to_owned());
        }
        let text = html!("The files of {} define {}. To keep the change, make it there too.", owner, list(&names));
        notice("warn", &format!("The next apply of {owner} will undo this edit"), &text)
    };
    by_owner.into_iter().map(warn).collect()
}

/// Like [`warning`], for the existing resources that a previewed change touches.
pub(super) async fn warning_for(visit: &Visit, preview: &ApplyReply) -> Html {
    let mut resources = Vec::new();
    for change in preview.changes.iter().filter(|change| change.action != "create").take(LOOKED_UP_MAX) {
        resources.extend(resource::get(visit, ReadAt::Here, &change.kind, &change.name).await);
    }
    warning(visit, &resources)
}
