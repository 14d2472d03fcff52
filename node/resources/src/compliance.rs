//! The configuration as compliance rules see it: each resource with the attributes that a reviewer of its file would
//! look for. Every attribute is always present, so rules need `has` only for user-defined attributes.

use crate::{
    document::{CredentialPlace, PolicyMode, Resource, Route, Target, Upstream},
    resource_set::ResourceSet,
};
use machine::{
    Name, Registry, Wall,
    key::{Key, KeyState},
};
pub use policy::{AuditedResource, ComplianceRules, PolicyTextError};
use serde_json::{Map, Value, json};
use std::net::IpAddr;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The default rules, used when a team supplies none.
pub const SHIPPED_RULES: &str = include_str!("compliance/rules.cedar");

/// Returns all resources that rules can check, ordered by kind and name, and the documents that this release cannot
/// read.
#[must_use]
pub fn audited(registry: &Registry, now: Wall) -> (Vec<AuditedResource>, Vec<String>) {
    let mut unreadable = Vec::new();
    let mut all = Vec::new();
    let mut add = |kind, name: &str, attributes: Value| {
        let attributes = if let Value::Object(attributes) = attributes { attributes } else { Map::new() };
        all.push(AuditedResource { kind, name: name.to_owned(), attributes });
    };
    let resource_set = ResourceSet::of(registry);
    for ((kind, name), resource) in &resource_set.documents {
        match resource {
            Ok(Resource::Route(one)) => add("Route", name.as_str(), route(one)),
            Ok(Resource::Upstream(one)) => add("Upstream", name.as_str(), upstream(one)),
            Ok(Resource::Issuer(one)) => {
                add("Issuer", name.as_str(), json!({ "plain": one.has_plain_key_source() }));
            }
            Ok(_) => {}
            Err(reason) => unreadable.push(format!("{kind} {name}: {reason}")),
        }
    }
    for (name, consumer) in &registry.consumers {
        let keys = registry.keys_of(name).filter(|key| is_in_use(key, now)).count();
        let attributes = json!({
            "roles": texts(&consumer.roles),
            "enabled": consumer.enabled,
            "keys": keys,
            "certificates": consumer.certificates.len(),
            "attributes": labels(&consumer.attributes),
        });
        add("Consumer", name.as_str(), attributes);
    }
    for key in registry.keys.iter().filter(|key| is_in_use(key, now)) {
        add("Key", &key.id.to_string(), of_key(key, now));
    }
    (all, unreadable)
}

fn is_in_use(key: &Key, now: Wall) -> bool {
    matches!(key.state(now), KeyState::Active | KeyState::Rotating)
}

fn route(route: &Route) -> Value {
    json!({
        "open": route.authenticate.may_lack_caller(),
        "anonymous": route.authenticate.admits_anonymous(),
        "credential_in_query": route.authenticate.places().any(|place| matches!(place, CredentialPlace::Query(_))),
        "policies": route.policies == PolicyMode::On,
        "hosts": texts(&route.hosts),
        "paths": texts(&route.paths),
        "methods": texts(&route.methods),
        "upstreams": texts(route.upstreams().map(|(name, _)| name)),
        "limits": texts(&route.limits),
        "anonymous_limits": texts(route.limits_without_caller()),
        "masks": route.mask.len(),
        "validated": route.validate.is_some(),
        "attributes": labels(&route.attributes),
    })
}

fn upstream(upstream: &Upstream) -> Value {
    json!({
        "targets": texts(upstream.targets.iter()),
        "plain": upstream.targets.iter().any(|target| is_plain(&target.target)),
        "health": upstream.health.is_some(),
        "credentials": upstream.credentials.is_some(),
    })
}

/// Whether requests leave the machine without TLS.
fn is_plain(target: &Target) -> bool {
    let address = target.host.trim_matches(['[', ']']).parse::<IpAddr>();
    let is_here = target.host == "localhost" || address.is_ok_and(|address| address.is_loopback());
    !target.tls && !is_here
}

fn of_key(key: &Key, now: Wall) -> Value {
    let end = key.current().not_after;
    let days = |ms: u64| ms / DAY_MS;
    json!({
        "consumer": key.consumer().as_str(),
        "label": key.label().unwrap_or_default(),
        "scopes": texts(key.scopes().into_iter().flat_map(|scopes| scopes.iter())),
        "ends": end.is_some(),
        "days_left": end.map_or(-1, |end| i64::try_from(days(end.0.saturating_sub(now.0))).unwrap_or(i64::MAX)),
        "age_days": days(now.0.saturating_sub(key.created_at().0)),
    })
}

fn texts<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

fn labels<'a>(attributes: impl IntoIterator<Item = (&'a Name, &'a String)>) -> Value {
    attributes.into_iter().map(|(name, value)| (name.to_string(), Value::from(value.as_str()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_hosts_are_on_this_machine() {
        let plain = |url: &str| is_plain(&Target::read(url).unwrap());
        for url in
            ["http://localhost", "http://LOCALHOST:8080", "http://127.0.0.2:1", "http://[::1]:1", "https://a.example"]
        {
            assert!(!plain(url), "{url}");
        }
        for url in ["http://localhost.example.com", "http://localhost2", "http://127.example.com", "http://10.0.0.1"] {
            assert!(plain(url), "{url}");
        }
    }
}
