//! Imports Kong consumers, their groups as roles, and the SHA-256 hashes of their keys.

use super::config::{Config, reference};
use crate::{
    draft::{Draft, Section},
    lookup::Lookup,
    plugin::PluginUse,
    remark::RemarkKind,
};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// Credential types that are not imported, each with advice on what to do instead.
const OTHER_CREDENTIALS: [(&str, &str); 5] = [
    ("basicauth_credentials", "passwords are not taken over: create a key for the consumer"),
    ("jwt_secrets", "tokens are verified by the keys that their issuer publishes: see docs/tokens.md"),
    ("hmacauth_credentials", "signed requests have no counterpart: create a key for the consumer"),
    ("oauth2_credentials", "Quorate issues no tokens: let an identity provider do it, see docs/tokens.md"),
    ("mtls_auth_credentials", "write what its certificate carries into certificates of the consumer"),
];

/// Reads all consumers.
pub fn read(draft: &mut Draft, config: &Config<'_>) {
    let restricted = restricted(draft, config);
    for node in config.root.get("consumers").maps() {
        read_consumer(draft, config, node, &restricted);
    }
}

/// The names and ids by which other entities may refer to a consumer or a group.
fn names(node: Lookup<'_>) -> Vec<String> {
    ["name", "username", "custom_id", "id"].into_iter().filter_map(|key| node.get(key).text()).collect()
}

/// The names or ids of the consumers whose requests a plugin for them or their group may refuse.
fn restricted(draft: &Draft, config: &Config<'_>) -> BTreeSet<String> {
    let root = config.root;
    let refuses = |node: &Lookup<'_>| {
        let plugin = PluginUse::new(&node.get("name").text().unwrap_or_default(), node.get("config"), node.line(), "");
        node.get("enabled").truth() != Some(false) && super::plugin::protects(draft, &plugin)
    };
    let (mut consumers, mut groups) = (BTreeSet::<String>::new(), BTreeSet::<String>::new());
    let services = config.services.iter().map(|service| service.node);
    let owners = services.chain(config.routes.iter().map(|route| route.node)).chain([root]);
    for plugin in owners.flat_map(|owner| owner.get("plugins").maps()).filter(refuses) {
        consumers.extend(reference(plugin.get("consumer")));
        groups.extend(reference(plugin.get("consumer_group")));
    }
    for group in root.get("consumer_groups").maps() {
        if group.get("plugins").maps().iter().any(refuses) || names(group).iter().any(|name| groups.contains(name)) {
            groups.extend(names(group));
            consumers.extend(group.get("consumers").items().into_iter().filter_map(reference));
        }
    }
    let is_restricted = |group: Lookup<'_>| reference(group).is_some_and(|name| groups.contains(&name));
    for member in root.get("consumer_group_consumers").maps() {
        if is_restricted(member.get("consumer_group")) {
            consumers.extend(reference(member.get("consumer")));
        }
    }
    for node in root.get("consumers").maps() {
        if node.get("plugins").maps().iter().any(refuses) || node.get("groups").items().into_iter().any(is_restricted) {
            consumers.extend(names(node));
        }
    }
    consumers
}

fn read_consumer(draft: &mut Draft, config: &Config<'_>, node: Lookup<'_>, restricted: &BTreeSet<String>) {
    let Some(wanted) = node.either(&["username", "custom_id", "id"]).text() else { return };
    let name = draft.new_consumer(&wanted);
    let mut remarks = Vec::new();
    if name != wanted {
        let message =
            format!("consumer {wanted:?} is called {name} here: upstreams get this name in X-Quorate-Consumer");
        remarks.push(draft.remark(RemarkKind::Changed, node.line(), message));
    }
    let groups = config.owned("acls", node).into_iter().filter_map(|acl| acl.get("group").text());
    let more =
        node.get("groups").items().into_iter().filter_map(|group| group.text().or_else(|| group.get("name").text()));
    let mut roles: Vec<String> = groups.chain(more).map(|group| draft.role(&group)).collect();
    roles.sort();
    roles.dedup();
    let mut fields = Map::new();
    if !roles.is_empty() {
        fields.insert("roles".to_owned(), json!(roles));
    }
    if let Some(id) = node.get("custom_id").text().filter(|id| *id != wanted) {
        fields.insert("custom_id".to_owned(), json!(id));
    }
    for plugin in node.get("plugins").maps() {
        let plugin_name = plugin.get("name").text().unwrap_or_default();
        let message =
            format!("plugin {plugin_name} for one consumer alone: what a route does is the same for all its callers");
        remarks.push(draft.remark(RemarkKind::Missing, plugin.line(), message));
    }
    for (section, instead) in OTHER_CREDENTIALS {
        if let Some(first) = config.owned(section, node).first() {
            remarks.push(draft.remark(RemarkKind::Missing, first.line(), format!("{section}: {instead}")));
        }
    }
    for credential in config.owned("keyauth_credentials", node) {
        let Some(key) = credential.get("key").text() else { continue };
        if !draft.put_key(&name, &key) {
            let message = format!(
                "a key of {name} stands somewhere else and is only named here: fill it in, or create a new one"
            );
            remarks.push(draft.remark(RemarkKind::Missing, credential.line(), message));
            continue;
        }
        if credential.get("ttl").number().is_some_and(|seconds| seconds > 0) {
            let message =
                format!("a key of {name} ends some time after it was made: write expires into the file of keys");
            remarks.push(draft.remark(RemarkKind::Changed, credential.get("ttl").line(), message));
        }
    }
    if !config.owned("keyauth_enc_credentials", node).is_empty() {
        let message = format!("keys of {name} are encrypted: create new ones");
        remarks.push(draft.remark(RemarkKind::Missing, node.line(), message));
    }
    if names(node).iter().any(|name| restricted.contains(name)) {
        remarks.push(draft.withhold_keys(&name, node.line()));
    }
    draft.put(Section::Consumers, name, Value::Object(fields), remarks);
}
