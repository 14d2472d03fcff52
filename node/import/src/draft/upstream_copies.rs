//! Settings that other gateways keep on a route and Quorate on the upstream: a fixed `Host`, and a header with a secret.
//! A route with such a setting gets a copy of its upstream, so that no other route sends it.

use super::{Draft, DraftBody, HeaderDraft, RouteDraft, Section};
use crate::{
    CarriedSecret, ImportSource, credentials::is_reference, header, ordered::is_reserved_header, remark::RemarkKind,
    secret, variables::has_placeholder,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

impl Draft {
    /// Carries a request header's value as a secret. `None` unless it is a literal that looks like one.
    pub fn header_secret(&mut self, name: &str, value: &str) -> Option<HeaderDraft> {
        let is_literal = !value.contains(['$', '\r', '\n']) && !is_reference(value) && !has_placeholder(value);
        if !is_literal || is_reserved_header(name) || !secret::is_in_header(name, value) {
            return None;
        }
        let key = (name.to_ascii_lowercase(), value.to_owned());
        let secret = self.header_secrets.get(&key).cloned().unwrap_or_else(|| {
            let secret = self.secret_name(&super::stable_name(&format!("header-{}", key.0), value));
            self.secrets.push(CarriedSecret { name: secret.clone(), value: Some(value.to_owned()), user: None });
            self.header_secrets.insert(key, secret.clone());
            secret
        });
        Some(HeaderDraft::Secret(secret))
    }

    /// Points a finished route at copies of its upstreams if it needs them.
    pub(super) fn copy_upstreams(&mut self, route: &mut RouteDraft) {
        if route.answer.is_some() {
            return;
        }
        let mut changes = Map::from_iter(route.fixed_host.clone().map(|host| ("host".to_owned(), host)));
        for (name, secret) in route.request_headers.secrets() {
            if changes.contains_key("credentials") {
                let message = format!("header {name}: {}, which holds only one header", header::SECRET);
                self.remark_on(route, RemarkKind::Missing, &message);
                continue;
            }
            let credentials = json!({ "header": { "name": name, "value": format!("secret:{secret}") } });
            changes.insert("credentials".to_owned(), credentials);
            let message = format!(
                "header {name}: its value is now the secret {secret} in the upstream's `credentials`, so it replaces the \
                 client's own header in every request, and health checks carry it too"
            );
            self.remark_on(route, RemarkKind::Changed, &message);
            let message = format!(
                "header {name}: a changed value gets a new secret, and the old one stays in the cluster: after \
                     `apply`, find it with `quoratectl secrets list` and remove it with `quoratectl secrets delete`"
            );
            self.remark_on(route, RemarkKind::Changed, &message);
        }
        if !changes.is_empty() {
            route.upstream = self.copy_of(&route.upstream, &changes);
            let split = std::mem::take(&mut route.split).into_iter();
            route.split = split.map(|(name, weight)| (self.copy_of(&name, &changes), weight)).collect();
        }
    }

    fn copy_of(&mut self, upstream: &str, changes: &Map<String, Value>) -> String {
        let mut entries = self.entries.get_mut(&Section::Upstreams).into_iter().flatten();
        let Some(entry) = entries.rfind(|entry| self.budget.spend(1, 1) && entry.name == upstream) else {
            return upstream.to_owned();
        };
        let DraftBody::Fields(mut fields) = entry.body.clone() else { return upstream.to_owned() };
        let remarks = std::mem::take(&mut entry.remarks);
        // Traefik's `passHostHeader: false` wins over a middleware.
        let own_host = fields.get("host").filter(|_| self.source == ImportSource::Traefik).cloned();
        fields.extend(changes.clone());
        fields.extend(own_host.map(|host| ("host".to_owned(), host)));
        self.copied.insert(upstream.to_owned());
        self.shared(Section::Upstreams, upstream, Value::Object(fields), remarks)
    }

    /// Removes the upstreams of which only copies are in use.
    pub fn remove_replaced_upstreams(&mut self) {
        let mut unused: BTreeSet<String> = std::mem::take(&mut self.copied);
        for route in self.entries.get(&Section::Routes).into_iter().flatten() {
            let DraftBody::Fields(fields) = &route.body else { continue };
            let service = fields.get("forward_auth").and_then(|service| service.get("upstream"));
            let named = fields.get("upstream").into_iter().chain(service).filter_map(Value::as_str);
            let split = fields.get("split").and_then(Value::as_object).into_iter().flat_map(Map::keys);
            for name in named.chain(split.map(String::as_str)) {
                unused.remove(name);
            }
        }
        if let Some(upstreams) = self.entries.get_mut(&Section::Upstreams) {
            upstreams.retain(|upstream| !unused.contains(&upstream.name));
        }
    }
}
