//! `quorate_resources`: whole resource files, applied as one revision. The plan shows the same per-resource changes as
//! `quoratectl diff`. Resources removed from the files are deleted in the same revision.

use super::document::{KINDS, OWNER, ask};
use super::remark;
use crate::exit::{Exit, Failure};
use crate::resources::resources;
use crate::session::Session;
use proto::admin::{
    ApplyReply, ApplyRequest, ExportRequest, ListResourcesRequest, ResourceFile, ResourceInfo, ResourceName,
};
use std::collections::{BTreeMap, BTreeSet};
use terraform::value::{get, is_known, object, texts, unknown, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// The description in the provider's schema.
pub const DESCRIPTION: &str = "Resource files, applied as one revision or not at all.";

/// The attributes in the provider's schema.
pub const ATTRIBUTES: &[Attribute] = &[
    Attribute {
        name: "files",
        kind: "[\"list\",\"string\"]",
        description: "The texts of resource files, in YAML or JSON: `[file(\"gateway.yaml\")]` or `[yamlencode({ … })]`.",
        value_source: AttributeSource::Configuration,
        is_sensitive: false,
    },
    Attribute {
        name: "resources",
        kind: "[\"map\",\"string\"]",
        description: "The resources as stored in the cluster, by kind and name, in canonical JSON.",
        value_source: AttributeSource::Provider,
        is_sensitive: false,
    },
];

/// Resources by kind and name: `route.orders`.
type ResourcesByName = BTreeMap<String, String>;

/// The resources in a state.
pub fn held(state: &Value) -> ResourcesByName {
    let entries = get(state, "resources").as_map().map(Vec::as_slice).unwrap_or_default();
    let text = |value: &Value| value.as_str().map(str::to_owned);
    entries.iter().filter_map(|(key, value)| Some((text(key)?, text(value)?))).collect()
}

/// Their names in the admin API.
pub fn names(held: &ResourcesByName) -> Vec<ResourceName> {
    let parts = held.keys().filter_map(|held| held.split_once('.'));
    parts.map(|(kind, name)| ResourceName { kind: kind.to_owned(), name: name.to_owned() }).collect()
}

fn resources_value(held: ResourcesByName) -> Value {
    Value::Map(held.into_iter().map(|(name, json)| (name.into(), json.into())).collect())
}

fn described(reply: &ApplyReply) -> ResourcesByName {
    reply.resources.iter().map(|one| (format!("{}.{}", one.kind, one.name), one.json.clone())).collect()
}

/// Builds a request that applies the state's files and deletes the resources in `before` that the files no longer
/// contain.
fn request(state: &Value, before: &ResourcesByName, dry_run: bool) -> ApplyRequest {
    let files = texts(state, "files").into_iter().enumerate();
    let files = files.map(|(place, text)| ResourceFile { name: format!("files[{place}]"), text, attached: Vec::new() });
    ApplyRequest { files: files.collect(), delete: names(before), dry_run, describe: true, ..ApplyRequest::default() }
}

/// The resources to which a reply does `action`.
fn changed(reply: &ApplyReply, action: &str) -> BTreeSet<String> {
    let changes = reply.changes.iter().filter(|change| change.action == action);
    changes.map(|change| format!("{}.{}", change.kind, change.name)).collect()
}

/// Previews the files. Fails if they define a resource that exists without Terraform, which `destroy` would then delete.
async fn preview(session: &Session, state: &Value, before: &ResourcesByName) -> Result<ApplyReply, Failure> {
    let reply = ask(session, &ApplyRequest { deletions_agreed: u64::MAX, ..request(state, before, true) }).await?;
    let (created, updated) = (changed(&reply, "create"), changed(&reply, "update"));
    let mut found = described(&reply);
    found.retain(|name, _| !before.contains_key(name) && !created.contains(name));
    let listed = listed(session, &found).await?;
    // Another state's resource has the same owner, so only one that stays as it is counts as adopted.
    let is_foreign =
        |name: &&String| listed.get(*name).is_some_and(|one| one.owner != OWNER || updated.contains(*name));
    let Some(name) = found.keys().find(is_foreign) else {
        return Ok(reply);
    };
    let hint = "adopt it with `terraform import`, or with `quoratectl apply -f FILE --owner terraform --take-over`";
    Err(Failure::new(Exit::Refused, "already_exists", format!("{name} already exists"), hint))
}

/// Applies the files. It agrees to the deletions, which Terraform's plan has shown, and to no other loss. The plan does
/// not show a consumer's keys, so their loss is an error.
async fn write(session: &Session, request: ApplyRequest) -> Result<ApplyReply, Failure> {
    match ask(session, &request).await {
        Err(failure) if matches!(&*failure.kind, "deletes_most" | "restarts_quota") => {
            let plan =
                ask(session, &ApplyRequest { dry_run: true, deletions_agreed: u64::MAX, ..request.clone() }).await?;
            ask(session, &ApplyRequest { deletions_agreed: changed(&plan, "delete").len() as u64, ..request }).await
        }
        done => done,
    }
}

/// The cluster's resources of the kinds in `held`, by kind and name.
async fn listed(session: &Session, held: &ResourcesByName) -> Result<BTreeMap<String, ResourceInfo>, Failure> {
    let mut there = BTreeMap::new();
    for kind in BTreeSet::from_iter(names(held).into_iter().map(|one| one.kind)) {
        let call = async |channel| {
            resources(channel).list(ListResourcesRequest { kind: kind.clone(), effective: false }).await
        };
        let listed = session.client.read(call).await?.resources;
        there.extend(listed.into_iter().map(|one| (format!("{}.{}", one.kind, one.name), one)));
    }
    Ok(there)
}

/// Refreshes the managed resources from the cluster and drops those that no longer exist.
pub async fn read(session: &Session, state: &Value) -> Result<ProviderResponse, Failure> {
    let mut now = held(state);
    let mut there = listed(session, &now).await?;
    now.retain(|name, _| there.contains_key(name));
    now.iter_mut().for_each(|(name, json)| *json = there.remove(name).unwrap_or_default().json);
    Ok(ProviderResponse::state(with(state.clone(), "resources", resources_value(now))))
}

/// Plans the change with a dry run.
pub async fn plan(session: &Session, prior: &Value, proposed: Value) -> Result<ProviderResponse, Failure> {
    if !is_known(get(&proposed, "files")) {
        return Ok(ProviderResponse::state(with(proposed, "resources", unknown())));
    }
    let before = held(prior);
    let reply = preview(session, &proposed, &before).await?;
    let after = described(&reply);
    // Reformatting resources or moving them between files is not a change.
    let state = if !prior.is_nil() && after == before && reply.changes.is_empty() {
        prior.clone()
    } else {
        with(proposed, "resources", resources_value(after))
    };
    Ok(ProviderResponse { remarks: reply.warnings.iter().map(remark).collect(), ..ProviderResponse::state(state) })
}

/// Applies all changes atomically.
pub async fn apply(session: &Session, prior: &Value, planned: Value) -> Result<ProviderResponse, Failure> {
    let before = held(prior);
    preview(session, &planned, &before).await?;
    let reply = write(session, request(&planned, &before, false)).await?;
    Ok(ProviderResponse::state(with(planned, "resources", resources_value(described(&reply)))))
}

/// Deletes all managed resources atomically.
pub async fn delete(session: &Session, prior: &Value) -> Result<(), Failure> {
    let nothing = object([("files", vec![Value::from("{}")].into())]);
    write(session, request(&nothing, &held(prior), false)).await.map(drop)
}

/// Imports all resources in the cluster, except those of other owners.
pub async fn import(session: &Session) -> Result<ProviderResponse, Failure> {
    let export = session.client.read(async |channel| resources(channel).export(ExportRequest {}).await).await?;
    let mut held = ResourcesByName::new();
    for kind in KINDS {
        let request = ListResourcesRequest { kind: kind.kind.to_owned(), effective: false };
        let listed = session.client.read(async |channel| resources(channel).list(request.clone()).await).await?;
        let own = listed.resources.into_iter().filter(|one| one.owner.is_empty() || one.owner == OWNER);
        held.extend(own.map(|one| (format!("{}.{}", one.kind, one.name), one.json)));
    }
    let files = vec![Value::from(export.text)].into();
    Ok(ProviderResponse::state(object([("files", files), ("resources", resources_value(held))])))
}
