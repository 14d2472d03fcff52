//! The values of the Helm chart that decide what the controller makes of a Gateway.

use super::{ManifestSet, list_at, namespace_of, text_at};
use crate::{RemarkKind, mistake};
use kubernetes::TranslationSettings;
use resources::{Diagnostic, tree};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The settings that a file of the chart's values gives the controller.
#[derive(Clone, Debug)]
pub struct ChartValues(pub(super) TranslationSettings);

impl ChartValues {
    /// Reads a file of values. What it lacks has the chart's default.
    ///
    /// # Errors
    /// The file is not a YAML map, or a value that the controller gets is invalid.
    pub fn read(file: &str, text: &str) -> Result<Self, Diagnostic> {
        let root = tree::read(file, text)?;
        let values = tree::to_json(&root).map_err(|(at, message)| mistake(file, at.line, message))?;
        if !values.is_object() {
            return Err(mistake(file, root.position.line, "expected the chart's values, such as `controller: {}`"));
        }
        let wrong = |name: &str, expected: &str| {
            let line = tree::position_of(&root, &pointer(name)).line;
            mistake(file, line, format!("controller.{name} must be {expected}"))
        };
        let list = |name: &str| {
            value_of::<Vec<String>>(&values, name)
                .map(Option::unwrap_or_default)
                .map_err(|_| wrong(name, "a list of strings"))
        };
        let word = |name: &str| {
            let found = value_of::<String>(&values, name).map_err(|_| wrong(name, "a string"));
            found.map(|found| found.filter(|text| !text.is_empty()))
        };
        let mut settings = TranslationSettings::default();
        if let Some(domain) = word("clusterDomain")? {
            settings.cluster_domain = domain;
        }
        settings.services.is_load_balancer = match word("service.type")?.as_deref() {
            None | Some("LoadBalancer") => true,
            Some("ClusterIP" | "NodePort") => false,
            Some(_) => return Err(wrong("service.type", "LoadBalancer, NodePort or ClusterIP")),
        };
        settings.services.labels = list("service.allowedLabels")?;
        settings.services.annotations = list("service.allowedAnnotations")?;
        for text in list("service.allowedAddresses")? {
            let expected = "a list of networks, such as 203.0.113.0/28";
            settings.services.addresses.push(text.parse().map_err(|_| wrong("service.allowedAddresses", expected))?);
        }
        Ok(Self(settings))
    }
}

fn pointer(name: &str) -> String {
    format!("/controller/{}", name.replace('.', "/"))
}

fn value_of<T: DeserializeOwned>(values: &Value, name: &str) -> serde_json::Result<Option<T>> {
    serde_json::from_value(values.pointer(&pointer(name)).cloned().unwrap_or_default())
}

impl ManifestSet {
    /// Allows what a Gateway asks of its Service, and says which values of the chart would do the same.
    pub(super) fn assume_values(&mut self, line: u32, gateway: &Value) {
        let keys = |field: &str| {
            let map = gateway.pointer("/spec/infrastructure").and_then(|all| all.get(field)?.as_object());
            Vec::from_iter(map.into_iter().flat_map(|map| map.keys().cloned()))
        };
        let network = |address: &Value| {
            let address: std::net::IpAddr = text_at(address, "/value").parse().ok()?;
            Some(format!("{address}/{}", if address.is_ipv4() { 32 } else { 128 }))
        };
        let labels = keys("labels");
        let annotations = keys("annotations");
        let addresses = gateway.get("spec").map(|spec| list_at(spec, "addresses")).unwrap_or_default();
        let networks = Vec::from_iter(addresses.iter().filter_map(network));
        let name = format!("Gateway {}/{}", namespace_of(gateway), text_at(gateway, "/metadata/name"));
        for (value, items) in [("Labels", &labels), ("Annotations", &annotations), ("Addresses", &networks)] {
            if !items.is_empty() {
                let message = format!(
                    "{name}: the controller serves it only if the chart's controller.service.allowed{value} has {}, which \
                     may keep it internal: check that with --values, or give your own load balancer these settings",
                    items.join(", ")
                );
                self.say(RemarkKind::Changed, line, &message);
            }
        }
        let allowed = &mut self.settings.services;
        allowed.labels.extend(labels);
        allowed.annotations.extend(annotations);
        for network in networks {
            if let Ok(network) = network.parse() {
                allowed.addresses.push(network);
            }
        }
    }
}
