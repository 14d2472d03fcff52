//! The result of a translation.

use crate::{
    BackendPods, GatewayService, ObjectKey, PortLedger, PrivateKeyPem, TranslationInput, check, object::KubeObject,
    status::StatusDraft,
};
use serde_json::Value;
use std::{collections::BTreeMap, sync::Arc};

/// What the objects of a Kubernetes cluster ask of Quorate.
pub struct GatewayTranslation {
    /// The JSON of each resource, by section and name.
    pub resources: BTreeMap<(&'static str, String), Arc<str>>,
    /// The secrets that must be set before the file is applied. The value of a name never changes.
    pub secrets: BTreeMap<String, PrivateKeyPem>,
    /// The Service of each Gateway.
    pub services: Vec<GatewayService>,
    /// Whose addresses to report for each upstream.
    pub pods: BTreeMap<String, BackendPods>,
    /// The classes of this controller, each with whether a Gateway names it.
    pub classes: BTreeMap<String, bool>,
    /// The input of the next translation. Store it before the file is applied.
    pub ports: PortLedger,
    /// The object behind each resource, and behind the fields of a route that come from a guard.
    sources: BTreeMap<String, ObjectKey>,
    pub(crate) drafts: Vec<(ObjectKey, Arc<KubeObject>, StatusDraft)>,
    pub(crate) controller_name: String,
    pub(crate) now: jiff::Timestamp,
}

impl GatewayTranslation {
    pub(crate) fn new(input: &TranslationInput<'_>) -> Self {
        Self {
            resources: BTreeMap::new(),
            secrets: BTreeMap::new(),
            services: Vec::new(),
            pods: BTreeMap::new(),
            classes: BTreeMap::new(),
            ports: input.ports.clone(),
            sources: BTreeMap::new(),
            drafts: Vec::new(),
            controller_name: input.settings.controller_name.clone(),
            now: input.now,
        }
    }

    /// The resource file: JSON with one resource on each line. Apply it without variables.
    #[must_use]
    pub fn file(&self) -> String {
        let (mut file, mut open) = (String::from("{"), None);
        for ((section, name), json) in &self.resources {
            match open.replace(section) {
                Some(before) if before == section => file.push(','),
                Some(_) => file.extend(["\n},\n\"", section, "\": {"]),
                None => file.extend(["\n\"", section, "\": {"]),
            }
            file.extend(["\n  \"", name, "\": ", json]);
        }
        file + if open.is_some() { "\n}\n}\n" } else { "}" }
    }

    /// The object behind the field of an error, such as `routes.NAME.paths[0]`.
    #[must_use]
    pub fn source_of(&self, field: &str) -> Option<ObjectKey> {
        // The cluster quotes a name that contains a dot. No name contains a quote.
        let field = field.replace('"', "");
        // Names contain dots, so the longest known beginning counts.
        let ends = field.rmatch_indices(['.', '[']).map(|(at, _)| at);
        std::iter::once(field.len()).chain(ends).find_map(|end| self.sources.get(field.get(..end)?)).cloned()
    }

    pub(crate) fn put(&mut self, section: &'static str, name: String, resource: &Value, source: &ObjectKey) {
        self.attribute(format!("{section}.{name}"), source);
        self.resources.insert((section, name), check::text(resource).into());
    }

    pub(crate) fn attribute(&mut self, field: String, source: &ObjectKey) {
        self.sources.insert(field, source.clone());
    }

    pub(crate) fn report(&mut self, key: &ObjectKey, object: &Arc<KubeObject>, status: StatusDraft) {
        self.drafts.push((key.clone(), Arc::clone(object), status));
    }
}
