//! One Terraform resource type for each kind in a resource file: `quorate_route` and so on. `spec` holds the same value
//! as the file would. The cluster decides whether two spellings are equivalent.

use super::{Provider, remark};
use crate::exit::Failure;
use crate::resources::resources;
use crate::session::Session;
use proto::admin::{
    ApplyReply, ApplyRequest, DeleteResourceRequest, GetResourceRequest, ResourceFile, ResourceInfo, ResourceName,
    WriteOptions,
};
use serde_json::{Map, Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use terraform::value::{from_json, get, is_known, object, text, to_json, with};
use terraform::{Attribute, AttributeSource, ProviderResponse, Value};

/// A kind of resource that resource files can hold.
pub struct DocumentKind {
    /// The kind's name in the admin API.
    pub kind: &'static str,
    /// The section of a resource file.
    section: &'static str,
    /// The description in the provider's schema.
    pub description: &'static str,
    /// The attributes in the provider's schema.
    pub attributes: &'static [Attribute],
}

const fn kind(kind: &'static str, section: &'static str, description: &'static str) -> DocumentKind {
    DocumentKind { kind, section, description, attributes: &[NAME, SPEC] }
}

/// All kinds.
pub const KINDS: &[DocumentKind] = &[
    kind("consumer", "consumers", "A caller: its roles, attributes and certificates."),
    kind("upstream", "upstreams", "An upstream: the servers that requests are forwarded to."),
    kind("route", "routes", "A route: which requests go to which upstream."),
    kind("policy", "policies", "Who may do what: the text of a Cedar policy."),
    kind("limit", "limits", "A rate limit, a quota, or a limit on requests in flight."),
    kind("issuer", "issuers", "An issuer whose tokens are trusted."),
    kind("schema", "schemas", "A JSON Schema for request bodies."),
    kind("api", "apis", "An OpenAPI document that describes the requests of an API."),
    kind("suspension", "suspensions", "A rule that temporarily suspends callers after too many rejected requests."),
    kind("certificate", "certificates", "A certificate that is presented to TLS clients."),
    kind("listener", "listeners", "A further port on which every node accepts requests."),
    kind("team", "teams", "A team: the hosts, paths and addresses to which its operators are confined."),
    DocumentKind { kind: DEFAULTS, section: DEFAULTS, description: "Defaults for routes.", attributes: &[SPEC] },
];

/// The owner of the resources that the provider writes.
pub const OWNER: &str = "terraform";

/// The singleton kind, whose resource has no name.
const DEFAULTS: &str = "defaults";

const SPEC: Attribute = Attribute {
    name: "spec",
    kind: "\"dynamic\"",
    description: "The definition, as in a resource file: docs/resources.md.",
    value_source: AttributeSource::Configuration,
    is_sensitive: false,
};
const NAME: Attribute = Attribute {
    name: "name",
    kind: "\"string\"",
    description: "The name by which other resources refer to it.",
    value_source: AttributeSource::Configuration,
    is_sensitive: false,
};

impl DocumentKind {
    /// The name of a state's resource in the admin API.
    pub fn resource(&self, state: &Value) -> ResourceName {
        ResourceName { kind: self.kind.to_owned(), name: self.name(state) }
    }

    fn name(&self, state: &Value) -> String {
        if self.kind == DEFAULTS { DEFAULTS.to_owned() } else { text(state, "name").to_owned() }
    }
}

/// The cluster object that a Terraform resource type manages.
pub enum ResourceType {
    /// One resource from a resource file.
    Document(&'static DocumentKind),
    /// Whole resource files.
    Set,
    /// An API key.
    Key,
    /// One subject's own amount of a limit.
    LimitOverride,
    /// An operator.
    Operator,
    /// A secret that resources refer to.
    Secret,
    /// The cluster's settings.
    Settings,
}

impl ResourceType {
    /// Looks up a type by its name in Terraform configurations.
    pub fn of(name: &str) -> Result<Self, Failure> {
        let name = name.strip_prefix("quorate_").unwrap_or_default();
        Ok(match name {
            "resources" => Self::Set,
            "key" => Self::Key,
            "limit_override" => Self::LimitOverride,
            "operator" => Self::Operator,
            "secret" => Self::Secret,
            "settings" => Self::Settings,
            _ => match KINDS.iter().find(|kind| kind.kind == name) {
                Some(kind) => Self::Document(kind),
                None => return Err(Failure::local(format!("there is no resource quorate_{name}"))),
            },
        })
    }
}

/// Builds a resource file that contains these resources.
fn file<'a>(things: impl Iterator<Item = (&'a (&'static str, String), &'a Json)>) -> ResourceFile {
    let mut sections = Map::new();
    for ((section, name), spec) in things {
        if *section == DEFAULTS {
            sections.insert(DEFAULTS.to_owned(), spec.clone());
            continue;
        }
        let section = sections.entry(*section).or_insert_with(|| json!({}));
        if let Json::Object(section) = section {
            section.insert(name.clone(), spec.clone());
        }
    }
    ResourceFile { name: "terraform".to_owned(), text: Json::Object(sections).to_string(), attached: Vec::new() }
}

/// Extracts `spec` from a Terraform state as JSON.
fn spec(state: &Value) -> Result<Json, Failure> {
    to_json(get(state, "spec"))
        .ok_or_else(|| Failure::usage("spec is null, or has a type that JSON cannot represent", ""))
}

/// Replaces references to secrets that are not set yet with a placeholder. The cluster would otherwise reject the
/// resource.
fn substitute_pending_secrets(spec: &mut Json, secrets: &BTreeSet<String>) {
    match spec {
        Json::String(text) if text.strip_prefix("secret:").is_some_and(|name| secrets.contains(name)) => {
            *text = "env:SET_BY_TERRAFORM".to_owned();
        }
        Json::Array(values) => values.iter_mut().for_each(|value| substitute_pending_secrets(value, secrets)),
        Json::Object(entries) => entries.values_mut().for_each(|value| substitute_pending_secrets(value, secrets)),
        _ => {}
    }
}

/// Sends an apply request for [`OWNER`]: as a read for a dry run, otherwise as a write.
pub async fn ask(session: &Session, request: &ApplyRequest) -> Result<ApplyReply, Failure> {
    let request =
        ApplyRequest { owner: OWNER.to_owned(), owner_is_optional: true, check_credit: true, ..request.clone() };
    let call = async |channel, write: Option<WriteOptions>| {
        resources(channel).apply(ApplyRequest { write, ..request.clone() }).await
    };
    if request.dry_run {
        let mut reply = session.client.read(async |channel| call(channel, None).await).await?;
        // A resource without an owner gets one with its next change. Until then its plan stays empty.
        reply.changes.retain(|change| change.action != "adopt");
        return crate::resource_file::refusal(&mut reply).map_or(Ok(reply), Err);
    }
    session.client.write("terraform plan", async |channel, write| call(channel, Some(write)).await).await
}

async fn find(session: &Session, kind: &DocumentKind, name: &str) -> Result<Option<ResourceInfo>, Failure> {
    let request = GetResourceRequest { kind: kind.kind.to_owned(), name: name.to_owned(), effective: false };
    match session.client.read(async |channel| resources(channel).get(request.clone()).await).await {
        Err(failure) if failure.kind == "not_found" => Ok(None),
        found => found.map(Some),
    }
}

fn parsed(info: &ResourceInfo) -> Result<Value, Failure> {
    let json: Json = serde_json::from_str(&info.json).map_err(|_| Failure::malformed("resource in JSON"))?;
    Ok(from_json(&json))
}

/// Refreshes the state, keeping its spelling of `spec` if that is still equivalent. `private` is the cluster's
/// canonical JSON for that spelling.
pub async fn read(
    session: &Session,
    kind: &'static DocumentKind,
    state: &Value,
    private: &[u8],
) -> Result<ProviderResponse, Failure> {
    let name = kind.name(state);
    let Some(info) = find(session, kind, &name).await? else { return Ok(ProviderResponse::state(Value::Nil)) };
    let now = info.json.clone().into_bytes();
    if now == private {
        return Ok(ProviderResponse::state(state.clone()).keep(now));
    }
    // A later release may serialize the same resource differently.
    let things = BTreeMap::from([((kind.section, name), spec(state)?)]);
    let request = ApplyRequest { files: vec![file(things.iter())], dry_run: true, ..ApplyRequest::default() };
    let is_same = ask(session, &request).await.is_ok_and(|reply| reply.changes.is_empty());
    let state = if is_same { state.clone() } else { with(state.clone(), "spec", parsed(&info)?) };
    Ok(ProviderResponse::state(state).keep(now))
}

impl Provider {
    /// Fails for a deletion that the cluster will reject, before Terraform has destroyed what depends on the resource.
    pub(super) async fn plan_deletion(&self, delete: Vec<ResourceName>) -> Result<(), Failure> {
        if delete.is_empty() {
            return Ok(());
        }
        let request =
            ApplyRequest { files: vec![file(std::iter::empty())], delete, dry_run: true, ..ApplyRequest::default() };
        match ask(self.session()?, &request).await {
            Err(failure) if failure.kind == "deletes_credit" || failure.kind == "owned" => Err(failure),
            // The same run may remove the references to the resource.
            _ => Ok(()),
        }
    }

    /// Plans a change with a dry run on the cluster that includes everything planned so far in this run.
    pub(super) async fn plan_document(
        &self,
        kind: &'static DocumentKind,
        prior: &Value,
        proposed: Value,
        private: &[u8],
    ) -> Result<ProviderResponse, Failure> {
        let is_renamed = !prior.is_nil() && get(prior, "name") != get(&proposed, "name");
        let replace = if is_renamed { vec!["name"] } else { Vec::new() };
        if is_renamed {
            self.plan_deletion(vec![kind.resource(prior)]).await?;
        }
        if !is_known(&proposed) || prior == &proposed {
            return Ok(ProviderResponse { replace, ..ProviderResponse::state(proposed).keep(private) });
        }
        let name = kind.name(&proposed);
        let mut things = self.planned.borrow().clone();
        let mut spec = spec(&proposed)?;
        substitute_pending_secrets(&mut spec, &self.planned_secrets.borrow());
        things.insert((kind.section, name.clone()), spec);
        let request = ApplyRequest { files: vec![file(things.iter())], dry_run: true, ..ApplyRequest::default() };
        let reply = ask(self.session()?, &request).await?;
        if let Some((thing, spec)) = things.remove_entry(&(kind.section, name.clone())) {
            self.planned.borrow_mut().insert(thing, spec);
        }
        let field = if kind.kind == DEFAULTS { DEFAULTS.to_owned() } else { format!("{}.{name}", kind.section) };
        // Skip warnings for new resources, because the plan is incomplete: a limit that only the next resource
        // references would be reported as unused.
        let of_this = reply.warnings.iter().filter(|place| !prior.is_nil() && place.field.starts_with(&field));
        let remarks = of_this.map(remark).collect();
        let is_changed = reply.changes.iter().any(|change| change.kind == kind.kind && change.name == name);
        let state = if is_changed || prior.is_nil() || is_renamed { proposed } else { prior.clone() };
        Ok(ProviderResponse { replace, remarks, ..ProviderResponse::state(state).keep(private) })
    }
}

/// Creates or replaces the resource.
pub async fn apply(
    session: &Session,
    kind: &'static DocumentKind,
    planned: Value,
) -> Result<ProviderResponse, Failure> {
    let things = BTreeMap::from([((kind.section, kind.name(&planned)), spec(&planned)?)]);
    let request = ApplyRequest { files: vec![file(things.iter())], describe: true, ..ApplyRequest::default() };
    let reply = ask(session, &request).await?;
    let now = reply.resources.into_iter().next().map(|resource| resource.json).unwrap_or_default();
    Ok(ProviderResponse::state(planned).keep(now))
}

/// Deletes the resource.
pub async fn delete(session: &Session, kind: &'static DocumentKind, prior: &Value) -> Result<(), Failure> {
    let (kind, name) = (kind.kind.to_owned(), kind.name(prior));
    let call = async |channel, write| {
        let owner = OWNER.to_owned();
        let (kind, name) = (kind.clone(), name.clone());
        let request = DeleteResourceRequest { write: Some(write), kind, name, owner, delete_credit: false };
        resources(channel).delete(request).await
    };
    session.client.write("terraform plan", call).await.map(drop)
}

/// Imports an existing resource.
pub async fn import(session: &Session, kind: &'static DocumentKind, id: &str) -> Result<ProviderResponse, Failure> {
    let name = if kind.kind == DEFAULTS { DEFAULTS } else { id };
    let info = find(session, kind, name).await?;
    let info = info.ok_or_else(|| Failure::usage(format!("there is no {} {name:?}", kind.kind), ""))?;
    let spec = parsed(&info)?;
    let state =
        if kind.kind == DEFAULTS { object([("spec", spec)]) } else { object([("name", name.into()), ("spec", spec)]) };
    Ok(ProviderResponse::state(state).keep(info.json))
}
