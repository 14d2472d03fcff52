//! Exports the cluster's resources as a resource file. Applying the export changes nothing, which a test checks on
//! generated registries.

use super::{
    Described, ResourceKind,
    document::{
        CertificateDocument, ConsumerDocument, Defaults, Issuer, LimitDocument, Resource, Route, SuspensionDocument,
        Upstream,
    },
    resource_set,
};
use machine::{Name, Registry, resource::Kind};
use serde::Serialize;
use serde_saphyr::LitStr;
use std::collections::BTreeMap;

/// The sections of a file, in the order in which they depend on one another.
#[derive(Default, Serialize)]
struct Sections<'a> {
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    teams: BTreeMap<&'a Name, &'a crate::document::TeamDocument>,
    #[serde(skip_serializing_if = "Option::is_none")]
    defaults: Option<&'a Defaults>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    listeners: BTreeMap<&'a Name, &'a crate::document::ListenerDocument>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    issuers: BTreeMap<&'a Name, &'a Issuer>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    upstreams: BTreeMap<&'a Name, &'a Upstream>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    consumers: BTreeMap<&'a Name, ConsumerDocument<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    limits: BTreeMap<&'a Name, &'a LimitDocument>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    schemas: BTreeMap<&'a Name, &'a serde_json::Value>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    apis: BTreeMap<&'a Name, &'a serde_json::Value>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    routes: BTreeMap<&'a Name, &'a Route>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    policies: BTreeMap<&'a Name, LitStr<'a>>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    suspensions: BTreeMap<&'a Name, &'a SuspensionDocument>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    certificates: BTreeMap<&'a Name, &'a CertificateDocument>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    owners: BTreeMap<&'a Name, Vec<String>>,
}

/// Exports, as YAML, all cluster state that a resource file can express. Applying the export changes nothing.
#[must_use]
pub fn export(registry: &Registry) -> String {
    let consumers: Vec<(&Name, Resource)> =
        registry.consumers.iter().map(|(name, consumer)| (name, Resource::Consumer(consumer.spec()))).collect();
    let resource_set = resource_set::ResourceSet::of(registry);
    let mut sections = Sections { owners: crate::owner::section(registry), ..Sections::default() };
    let mut unreadable = String::new();
    for (name, consumer) in &consumers {
        sections.add(name, consumer);
    }
    for ((kind, name), resource) in &resource_set.documents {
        match resource {
            Ok(resource) => sections.add(name, resource),
            Err(_) => {
                unreadable.push_str(&format!("# {kind} {name:?} was written by a newer release and is left out\n"))
            }
        }
    }
    unreadable + &sections.yaml()
}

/// A resource file with only this resource. `None` if it does not exist, or this release cannot read it.
#[must_use]
pub fn document_file(registry: &Registry, resource_kind: ResourceKind, name: &Name) -> Option<String> {
    let resource = match resource_kind {
        ResourceKind::Consumer => Resource::Consumer(registry.consumers.get(name)?.spec()),
        ResourceKind::Document(kind) => resource_set::stored(kind, name, registry.document(kind, name)?).ok()?,
    };
    let mut sections = Sections::default();
    sections.add(name, &resource);
    Some(sections.yaml())
}

/// One resource as YAML, as it appears in a file.
pub fn one(resource_kind: ResourceKind, name: &Name, resource: &Resource) -> String {
    let mut sections = Sections::default();
    sections.add(name, resource);
    let text = sections.yaml();
    // Drop the section name: the listing already shows the kind.
    match (resource_kind, text.split_once('\n')) {
        (ResourceKind::Document(Kind::Defaults), _) | (_, None) => text,
        (_, Some((_, rest))) => {
            let lines = rest.lines().map(|line| line.strip_prefix("  ").unwrap_or(line));
            let is_route = resource_kind == ResourceKind::Document(Kind::Route);
            lines.map(|line| taught(line).filter(|_| is_route).unwrap_or_else(|| line.to_owned()) + "\n").collect()
        }
    }
}

/// A line of a route that begins a field, with the name that the manual teaches. `None` for other lines.
fn taught(line: &str) -> Option<String> {
    let (stored, rest) = line.strip_prefix("  ")?.split_once(':')?;
    Some(format!("  {}:{rest}", crate::route::ROUTE.find(stored)?.name))
}

/// The unified diff of two texts from [`one`].
pub fn diff(old: &str, new: &str) -> String {
    similar::TextDiff::from_lines(old, new).unified_diff().context_radius(2).to_string()
}

/// One resource as canonical JSON.
#[must_use]
pub fn document_json(registry: &Registry, resource_kind: ResourceKind, name: &str) -> Option<Described> {
    let name = Name::new(name).ok()?;
    match resource_kind {
        ResourceKind::Consumer => registry.consumers.get(&name).map(|consumer| Described {
            json: Resource::Consumer(consumer.spec()).json(),
            revision: consumer.revision,
        }),
        ResourceKind::Document(kind) => registry.documents.get(&(kind, name)).map(|document| Described {
            json: String::from_utf8_lossy(&document.bytes).into_owned(),
            revision: document.revision,
        }),
    }
}

impl<'a> Sections<'a> {
    fn add(&mut self, name: &'a Name, resource: &'a Resource) {
        match resource {
            Resource::Defaults(defaults) => self.defaults = Some(defaults),
            Resource::Issuer(issuer) => drop(self.issuers.insert(name, issuer)),
            Resource::Upstream(upstream) => drop(self.upstreams.insert(name, upstream)),
            Resource::Consumer(spec) => drop(self.consumers.insert(name, ConsumerDocument(spec))),
            Resource::Limit(limit) => drop(self.limits.insert(name, limit)),
            Resource::Schema(schema) => drop(self.schemas.insert(name, schema)),
            Resource::Api(api) => drop(self.apis.insert(name, api)),
            Resource::Route(route) => drop(self.routes.insert(name, route)),
            Resource::Policy(text) => drop(self.policies.insert(name, LitStr(text))),
            Resource::Suspension(suspension) => drop(self.suspensions.insert(name, suspension)),
            Resource::Certificate(certificate) => drop(self.certificates.insert(name, certificate)),
            Resource::Listener(listener) => drop(self.listeners.insert(name, listener)),
            Resource::Team(team) => drop(self.teams.insert(name, team)),
        }
    }

    fn yaml(&self) -> String {
        let options = serde_saphyr::ser_options! { min_fold_chars: 0 };
        serde_saphyr::to_string_with_options(self, options).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests;
