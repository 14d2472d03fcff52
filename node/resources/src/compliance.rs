//! The configuration as compliance rules see it: each resource with the attributes that a reviewer of its file would
//! look for. Every attribute is always present, so rules need `has` only for user-defined attributes.

pub mod enforced;

use crate::{
    document::{CredentialPlace, Destination, PolicyMode, Resource, Route, RouteLog, Target, Upstream},
    resource_set::ResourceSet,
};
use machine::{Name, Registry, Wall, consumer::ConsumerSpec, key::Key};
pub use policy::{AuditedResource, ComplianceRules, PolicyTextError};
use serde_json::{Map, Value, json};
use std::net::IpAddr;

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

/// The default rules, used when a team supplies none.
pub const SHIPPED_RULES: &str = include_str!("compliance/rules.cedar");

/// The types that rules see, each with its attributes.
const AUDITED_KINDS: [(&str, &[&str]); 5] = [
    (
        "Route",
        &[
            "open",
            "anonymous",
            "credential_in_query",
            "policies",
            "hosts",
            "paths",
            "methods",
            "upstreams",
            "limits",
            "anonymous_limits",
            "masks",
            "validated",
            "log_required",
            "logs_successes",
            "attributes",
        ],
    ),
    ("Upstream", &["targets", "plain", "health", "credentials"]),
    ("Issuer", &["plain"]),
    ("Consumer", &["roles", "enabled", "keys", "certificates", "attributes"]),
    ("Key", &["consumer", "label", "scopes", "ends", "days_left", "age_days"]),
];

/// Parses the rules that an operator sends. Stored rules are not held to their names, so that they stay in force.
///
/// # Errors
/// The errors in the text, and the rules that name a type or an attribute that does not exist.
pub fn checked_rules(text: &str) -> Result<ComplianceRules, Vec<PolicyTextError>> {
    let rules = ComplianceRules::read(text)?;
    let errors = rules.unknown_names(&AUDITED_KINDS);
    if errors.is_empty() { Ok(rules) } else { Err(errors) }
}

/// Returns all resources that rules can check, ordered by kind and name, and the documents that this release cannot
/// read.
#[must_use]
pub fn audited(registry: &Registry, now: Wall) -> (Vec<AuditedResource>, Vec<String>) {
    let (mut all, mut unreadable) = (Vec::new(), Vec::new());
    for ((kind, name), resource) in &ResourceSet::as_enforced(registry).documents {
        match resource {
            Ok(resource) => all.extend(document(name, resource)),
            Err(reason) => unreadable.push(format!("{kind} {name}: {reason}")),
        }
    }
    for (name, one) in &registry.consumers {
        all.push(consumer(name, &one.spec(), one.enabled, keys_in_use(registry, name, now)));
    }
    all.extend(registry.keys.iter().filter(|one| is_in_use(one, now)).map(|one| AuditedKey::of(one).at(now)));
    (all, unreadable)
}

fn audited_as(kind: &'static str, name: &str, attributes: Value) -> AuditedResource {
    let attributes = if let Value::Object(attributes) = attributes { attributes } else { Map::new() };
    let are_listed =
        |listed: &[&str]| listed.len() == attributes.len() && listed.iter().all(|it| attributes.contains_key(*it));
    debug_assert!(AUDITED_KINDS.iter().any(|(of, listed)| *of == kind && are_listed(listed)), "{kind} is outdated");
    AuditedResource { kind, name: name.to_owned(), attributes }
}

/// `None` for what rules do not see. That includes a route that only refuses: rejecting it would hand its requests to a
/// wider route.
fn document(name: &Name, resource: &Resource) -> Option<AuditedResource> {
    Some(match resource {
        Resource::Route(one) if only_refuses(one) => return None,
        Resource::Route(one) => audited_as("Route", name.as_str(), route(one)),
        Resource::Upstream(one) => audited_as("Upstream", name.as_str(), upstream(one)),
        Resource::Issuer(one) => audited_as("Issuer", name.as_str(), json!({ "plain": one.has_plain_key_source() })),
        _ => return None,
    })
}

fn only_refuses(route: &Route) -> bool {
    matches!(&route.destination, Destination::Respond(response) if response.status.as_u16() >= 400)
}

fn consumer(name: &Name, spec: &ConsumerSpec, enabled: bool, keys: usize) -> AuditedResource {
    let attributes = json!({
        "roles": texts(&spec.roles),
        "enabled": enabled,
        "keys": keys,
        "certificates": spec.certificates.len(),
        "attributes": labels(&spec.attributes),
    });
    audited_as("Consumer", name.as_str(), attributes)
}

fn keys_in_use(registry: &Registry, consumer: &Name, now: Wall) -> usize {
    registry.keys_of(consumer).filter(|key| is_in_use(key, now)).count()
}

fn is_in_use(key: &Key, now: Wall) -> bool {
    // A paused key counts, so resuming it adds no violation.
    key.state(now).is_live()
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
        "log_required": route.log == RouteLog::Required,
        "logs_successes": route.log != RouteLog::Failures,
        "attributes": labels(&route.attributes),
    })
}

fn upstream(upstream: &Upstream) -> Value {
    json!({
        "targets": texts(upstream.all_targets()),
        "plain": upstream.all_targets().any(|target| is_plain(&target.target)),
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

/// What rules read of a key, which may not exist yet.
#[derive(Clone)]
struct AuditedKey<'k> {
    id: String,
    consumer: &'k Name,
    label: Option<&'k str>,
    scopes: Vec<String>,
    end: Option<Wall>,
    created_at: Wall,
}

impl<'k> AuditedKey<'k> {
    fn of(key: &'k Key) -> Self {
        Self {
            id: key.id.to_string(),
            consumer: key.consumer(),
            label: key.label(),
            scopes: texts(key.scopes().into_iter().flat_map(|scopes| scopes.iter())),
            // The previous secret of a rotation can outlast the current one.
            end: key.secrets().map(|it| it.not_after).max_by_key(|end| end.map_or(u64::MAX, |end| end.0)).flatten(),
            created_at: key.created_at(),
        }
    }

    fn at(&self, now: Wall) -> AuditedResource {
        let days = |ms: u64| ms / DAY_MS;
        let days_left = |end: Wall| i64::try_from(days(end.0.saturating_sub(now.0))).unwrap_or(i64::MAX);
        let attributes = json!({
            "consumer": self.consumer.as_str(),
            "label": self.label.unwrap_or_default(),
            "scopes": self.scopes,
            "ends": self.end.is_some(),
            "days_left": self.end.map_or(-1, days_left),
            "age_days": days(now.0.saturating_sub(self.created_at.0)),
        });
        audited_as("Key", &self.id, attributes)
    }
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
