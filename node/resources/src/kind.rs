//! The kinds of resources, a module for each. Resource files and stored documents share their readers, so a document
//! from a newer release is rejected at the field that this release does not know. References are not resolved here.

pub(crate) mod certificate;
pub(crate) mod consumer;
pub(crate) mod defaults;
pub(crate) mod issuer;
pub(crate) mod limit;
pub(crate) mod listener;
pub(crate) mod schema;
pub(crate) mod suspension;
pub(crate) mod team;
pub(crate) mod upstream;

use crate::{
    ResourceKind,
    document::Resource,
    field::{FieldShape as Is, FieldSpec, FieldTable},
    read::{DocumentReader, POLICY_TEXT, Path},
    tree::YamlNode,
};
use machine::{Name, resource::Kind};
use std::sync::Arc;
use validation::CompileBudget;

pub(crate) const FILE: FieldTable = FieldTable::new(
    "file",
    &[
        FieldSpec::new("$schema", Is::Text, "The path or URL of the JSON Schema, for editors. Quorate ignores it."),
        FieldSpec::new("defaults", Is::Table(&defaults::DEFAULTS), "Settings that routes inherit."),
        FieldSpec::new(
            "listeners",
            Is::Map(&Is::Table(&listener::LISTENER)),
            "Further ports on which every node accepts requests, by name.",
        ),
        FieldSpec::new(
            "upstreams",
            Is::Map(&Is::Table(&upstream::read::UPSTREAM)),
            "The servers behind the gateway, by name.",
        ),
        FieldSpec::new(
            "routes",
            Is::Map(&Is::Table(&crate::route::ROUTE)),
            "Which requests go where, and who may send them, by name.",
        ),
        FieldSpec::new("consumers", Is::Map(&Is::Table(&consumer::CONSUMER)), "Named callers."),
        FieldSpec::new(
            "limits",
            Is::Map(&Is::Table(&limit::LIMIT)),
            "Limits on rates, quotas and requests in flight, by name.",
        ),
        FieldSpec::new("issuers", Is::Map(&Is::Table(&issuer::ISSUER)), "Trusted token issuers, by name."),
        FieldSpec::new("policies", Is::Map(&Is::Text), "Cedar policies, by name."),
        FieldSpec::new(
            "schemas",
            Is::Map(&Is::Embedded),
            "JSON Schemas for request bodies, by name: inline, or `{ file: order.json }`.",
        ),
        FieldSpec::new(
            "apis",
            Is::Map(&Is::Embedded),
            "OpenAPI documents, by name: inline, or `{ file: openapi.yaml }`.",
        ),
        FieldSpec::new(
            "suspensions",
            Is::Map(&Is::Table(&suspension::SUSPENSION)),
            "Rules that suspend callers after too many rejections or failed requests, by name.",
        ),
        FieldSpec::new(
            "certificates",
            Is::Map(&Is::Table(&certificate::CERTIFICATE)),
            "Certificates for listeners with TLS, by name.",
        ),
        FieldSpec::new(
            "teams",
            Is::Map(&Is::Table(&team::TEAM)),
            "Teams and their territories, by name. Only admins write them.",
        ),
        FieldSpec::new(
            crate::owner::SECTION,
            Is::Map(&Is::List(&Is::Text)),
            "The resources of each owner, such as `route/orders`. `quoratectl export` writes it.",
        ),
    ],
);

impl DocumentReader<'_> {
    /// Reads a whole file.
    pub fn file(&mut self, root: &YamlNode) -> Vec<(ResourceKind, Name, Resource)> {
        let mut resources = Vec::new();
        let sections = std::iter::once(ResourceKind::Consumer).chain(Kind::ALL.map(ResourceKind::Document));
        let Some(fields) = self.fields(root, &Path::Root, &FILE) else { return resources };
        self.field(&fields, &Path::Root, "$schema", |reader, node, path| reader.text(node, path).map(drop));
        for resource_kind in sections {
            let Some(node) = fields.get(resource_kind.section()) else { continue };
            let path = Path::Key(&Path::Root, resource_kind.section());
            self.note(node.position, &path);
            match resource_kind {
                ResourceKind::Document(Kind::Defaults) => {
                    if let (Some(defaults), Ok(name)) = (self.defaults(node, &path), Name::new("defaults")) {
                        resources.push((resource_kind, name, Resource::Defaults(defaults)));
                    }
                }
                _ => self.section(resource_kind, node, &path, &mut resources),
            }
        }
        resources
    }

    fn section(
        &mut self,
        resource_kind: ResourceKind,
        node: &YamlNode,
        path: &Path<'_>,
        resources: &mut Vec<(ResourceKind, Name, Resource)>,
    ) {
        let Some(entries) = self.entries(node, path).filter(|_| !self.budget.is_spent()) else { return };
        if let Err(message) = self.budget.spend_on_section(resource_kind, entries.len()) {
            return self.wrong(node.position, path, message);
        }
        for entry in entries {
            if self.budget.is_spent() {
                break;
            }
            let path = Path::Key(path, &entry.key);
            self.note(entry.key_position, &path);
            let Ok(name) = Name::new(&entry.key) else {
                self.wrong(entry.key_position, &path, machine::name::InvalidName.to_string());
                continue;
            };
            if let Some(resource) = self.resource(resource_kind, &entry.value, &path) {
                if let Err(message) = self.budget.spend_on_resource(&resource) {
                    self.wrong(entry.key_position, &path, message);
                }
                resources.push((resource_kind, name, resource));
            }
        }
    }

    /// Reads one resource, from a file or a stored document.
    pub fn resource(&mut self, resource_kind: ResourceKind, node: &YamlNode, path: &Path<'_>) -> Option<Resource> {
        self.reject_bare_value(resource_kind, node, path)?;
        match resource_kind {
            ResourceKind::Consumer => self.consumer(node, path).map(Resource::Consumer),
            ResourceKind::Document(Kind::Defaults) => self.defaults(node, path).map(Resource::Defaults),
            ResourceKind::Document(Kind::Upstream) => self.upstream(node, path).map(Resource::Upstream),
            ResourceKind::Document(Kind::Route) => self.route(node, path).map(|route| Resource::Route(Box::new(route))),
            ResourceKind::Document(Kind::Policy) => {
                let text = self.text(node, path)?;
                // Parsing takes some hundred times the memory of the text.
                let bytes_max = Kind::Policy.bytes_max();
                if text.trim_end().len() > bytes_max {
                    self.wrong(node.position, path, format!("is too large (maximum {bytes_max} bytes): split it"));
                    return None;
                }
                // Errors in a policy are positioned relative to its text.
                self.note(node.position, &Path::Key(path, POLICY_TEXT));
                // Trim the end, so that `|` and `|-` give the same policy.
                Some(Resource::Policy(Arc::from(text.trim_end())))
            }
            ResourceKind::Document(Kind::Limit) => self.limit(node, path).map(Resource::Limit),
            ResourceKind::Document(Kind::Issuer) => self.issuer(node, path).map(Resource::Issuer),
            ResourceKind::Document(Kind::Suspension) => self.suspension(node, path).map(Resource::Suspension),
            ResourceKind::Document(Kind::Certificate) => self.certificate(node, path).map(Resource::Certificate),
            ResourceKind::Document(Kind::Listener) => self.listener(node, path).map(Resource::Listener),
            ResourceKind::Document(Kind::Team) => self.team(node, path).map(Resource::Team),
            ResourceKind::Document(Kind::Schema) => {
                self.description(node, path, (Kind::Schema, CompileBudget::check_schema)).map(Resource::Schema)
            }
            ResourceKind::Document(Kind::Api) => {
                self.description(node, path, (Kind::Api, CompileBudget::check_requests)).map(Resource::Api)
            }
        }
    }
}
